//! Deleting keys and hash fields that have expired.
//!
//! **Invariant**: one working set purges at most one batch of fields from a key. The record that
//! results says when the next batch is due.

use bytes::Bytes;
use mds_types::Collection;

use super::WorkingSet;
use crate::Change;
use crate::types::hash::Hash;
use crate::types::hash::times::FieldTimes;
use crate::value::Data;

/// The fields in a batch. In a long hash each may need a page of its own.
const PURGED_MAX: usize = 512;

/// The live fields that are copied instead, if more than that have expired. They are read in order.
const COPIED_MAX: usize = 8 * 1024;

/// Keys that garbage collection believes to have expired, or to have expired fields.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Expiry {
    /// The keys, as commands know them. Fields in pages are purged only if there is one key.
    pub keys: Vec<Bytes>,
    /// The latest expiry that counts, milliseconds since 1970.
    pub by_ms: u64,
}

impl Expiry {
    /// Deletes what has expired both by `by_ms` and by the working set's clock, and returns the
    /// number of keys and of fields.
    pub fn run(&self, db: &mut WorkingSet) -> [usize; 2] {
        let (mut keys, mut fields) = (0, 0);
        for key in &self.keys {
            keys += usize::from(db.delete_expired(key, self.by_ms));
            fields += db.purge_fields(key, self.by_ms, self.keys.len() == 1);
        }
        [keys, fields]
    }
}

impl WorkingSet {
    /// If `hexpired` events are on, purges expired fields from the newly placed keys, so that
    /// the event precedes those of later commands. Long hashes are left to garbage collection: a
    /// round that deletes or repairs one must not depend on its pages.
    pub fn purge_for_events(&mut self) {
        if !self.teller.tells(Change::Hash) {
            return;
        }
        for key in &self.take_new_keys() {
            self.purge_fields(key, self.now_ms(), false);
        }
    }

    /// Purges a batch of the fields that have expired by `by_ms`, and returns their number.
    fn purge_fields(&mut self, key: &Bytes, by_ms: u64, may_use_pages: bool) -> usize {
        let may_be_due = match self.metadata(key).map(|value| &value.data) {
            Some(Data::Closed(Collection::Hash, record)) => {
                FieldTimes::read(record).is_some_and(|times| times.first_ms <= by_ms)
            }
            data => matches!(data, Some(Data::Hash(_))),
        };
        let is_allowed = may_use_pages || self.paged_as_found(key).is_none();
        if !may_be_due || !is_allowed || !self.begin_purge(key) {
            return 0;
        }
        let hash = self.edit::<Hash>(key).ok().flatten();
        let count = hash.map_or(0, |hash| hash.purge(by_ms, PURGED_MAX, COPIED_MAX));
        if count > 0 {
            self.changed(key);
            self.say(key, Change::Hash, "hexpired");
        }
        count
    }

    /// Whether a field of the hash at a key has expired after this time, and is not purged yet.
    pub fn has_field_expired_since(&mut self, key: &Bytes, since_ms: u64) -> bool {
        let now_ms = self.now_ms();
        let hash = self.see::<Hash>(key).ok().flatten();
        hash.is_some_and(|hash| hash.expired_by(now_ms) > hash.expired_by(since_ms))
    }
}
