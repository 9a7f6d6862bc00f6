//! **In every state of a database, each search index equals one that is built afresh from the
//! documents.** An unfinished index may lack the documents behind its cursor. The catalog lists
//! every stored index.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use mds_commands::search::{CATALOG_KEY, Catalog};
use mds_commands::{Found, Source, WorkingSet};
use mds_types::database::{client_key, database_of};
use mds_types::limits::VALUE_BYTES_MAX;
use mds_types::{Collection, Record};

pub(crate) const INVARIANT: &str = "a search index equals one that is built afresh";

/// What a database with correct indexes holds.
pub(crate) struct Verified {
    pub(crate) documents: usize,
    pub(crate) is_building: bool,
}

#[derive(Debug)]
struct Database {
    records: BTreeMap<Bytes, Record>,
    catalog: Arc<Catalog>,
}

impl Source for Database {
    fn find(&self, key: &Bytes) -> Option<Option<Found>> {
        Some(self.records.get(key).map(Found::of))
    }

    fn catalog(&self) -> Option<Arc<Catalog>> {
        Some(self.catalog.clone())
    }
}

/// The records have to include those that have expired, and none that is flushed.
pub(crate) fn verify<'a>(
    database: u8,
    records: impl IntoIterator<Item = &'a Record>,
) -> Result<Verified, String> {
    let records: BTreeMap<Bytes, Record> = records
        .into_iter()
        .filter(|record| {
            record.collection().is_some() && database_of(&record.key) == Some(database)
        })
        .map(|record| (client_key(&record.key), record.clone()))
        .collect();
    let catalog = match records.get(CATALOG_KEY) {
        Some(record) => Arc::new(Catalog::of(&record.body).ok_or("the catalog is damaged")?),
        None => Arc::default(),
    };
    let listed = catalog.definitions().count();
    let stored = records
        .iter()
        .filter(|(key, record)| {
            **key != CATALOG_KEY && record.collection() == Some(Collection::Index)
        })
        .count();
    if stored != listed {
        return Err(format!(
            "{stored} indexes are stored, and {listed} are listed"
        ));
    }
    let visible = records.iter().filter(|(_, record)| !record.is_hidden());
    let keys = visible.map(|(key, _)| key.clone()).collect();
    let is_building = catalog.is_building();
    let mut db = WorkingSet::new(0, VALUE_BYTES_MAX, 0);
    db.set_source(Rc::new(Database { records, catalog }), usize::MAX);
    Ok(Verified {
        documents: db.verify_indexes(&keys)?,
        is_building,
    })
}
