//! Counts the documents of a search index from its records, so it works in a closed database too.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use mds_commands::search::{CATALOG_KEY, Catalog};
use mds_commands::{Found, Source, WorkingSet};
use mds_types::database::key_in;
use mds_types::limits::VALUE_BYTES_MAX;

use crate::error::refuse;
use crate::{Index, Records, Result};

/// The records that were read so far.
#[derive(Default, Debug)]
struct Fetched(RefCell<BTreeMap<Bytes, Option<Found>>>);

impl Source for Fetched {
    fn find(&self, key: &Bytes) -> Option<Option<Found>> {
        self.0.borrow().get(key).cloned()
    }

    fn catalog(&self) -> Option<Arc<Catalog>> {
        Catalog::of(&self.0.borrow().get(CATALOG_KEY)?.as_ref()?.body).map(Arc::new)
    }
}

/// The documents that a query for `*` would find.
pub(crate) fn count_documents(records: &dyn Records, index: &Index, now_ms: u64) -> Result<usize> {
    let fetched = Rc::new(Fetched::default());
    let mut missing = vec![Bytes::from_static(CATALOG_KEY)];
    loop {
        let keys = Vec::from_iter(missing.iter().map(|key| key_in(index.database as u8, key)));
        for (key, record) in missing.into_iter().zip(records.get(&keys)?) {
            fetched
                .0
                .borrow_mut()
                .insert(key, record.as_ref().map(Found::of));
        }
        let mut db = WorkingSet::new(now_ms, VALUE_BYTES_MAX, 0);
        db.set_source(fetched.clone(), usize::MAX);
        let count = db.count_documents(&index.name);
        missing = [db.missing(), &db.pages_wanted()].concat();
        missing.retain(|key| fetched.find(key).is_none());
        if missing.is_empty() {
            return count.or_else(|why| refuse(format!("{index} cannot be read: {why}")));
        }
    }
}
