//! Where the commands of a run find their keys: in its own writes, the overlay, and the store.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use bytes::Bytes;
use mds_commands::Found;
use mds_commands::database::key_in;
use mds_storage::store::{Lookup, StoreReader};
use mds_types::Record;

use super::Overlay;

/// The records that a run has besides the store.
#[derive(Debug, Default)]
pub(super) struct Known {
    pub overlay: Overlay,
    /// What it has written so far.
    pub writes: BTreeMap<Bytes, Record>,
}

impl Known {
    pub(super) fn new(overlay: Overlay) -> Known {
        Known {
            overlay,
            writes: BTreeMap::new(),
        }
    }
}

pub(super) struct Source {
    database: u8,
    known: RefCell<Known>,
    /// None if the store has a gap.
    store: Option<StoreReader>,
    /// The thread must not wait for the disk.
    pub is_brief: bool,
    bytes_read: Cell<usize>,
}

impl Source {
    pub(super) fn new(
        database: u8,
        known: Known,
        store: Option<StoreReader>,
        is_brief: bool,
    ) -> Source {
        Source {
            database,
            known: RefCell::new(known),
            store,
            is_brief,
            bytes_read: Cell::new(0),
        }
    }

    /// The record of a key, or that it is absent. `None` if that is not at hand, which includes a
    /// record that the store cannot read.
    pub(super) fn get(&self, key: &[u8]) -> Option<Option<Record>> {
        let known = self.known.borrow();
        let record = match known.writes.get(key) {
            Some(written) => Some(written.clone()),
            None => known.overlay.get(key).or_else(|| self.read(key))?,
        };
        let bytes = record.as_ref().map_or(0, Record::encoded_len);
        self.bytes_read.set(self.bytes_read.get() + bytes);
        Some(record)
    }

    fn read(&self, key: &[u8]) -> Option<Option<Record>> {
        let store = self.store.as_ref()?;
        if !self.is_brief {
            return store.get(key).ok();
        }
        match store.get_in_memory(key) {
            Lookup::Found(record) => Some(Some(record)),
            Lookup::Ask => None,
        }
    }

    /// Whether the record of a key is from this run, an earlier batch or a majority.
    pub(super) fn is_certain(&self, key: &[u8]) -> bool {
        let known = self.known.borrow();
        known.writes.contains_key(key) || known.overlay.get(key).is_some()
    }

    /// Whether a worker thread may find keys that are not at hand here.
    pub(super) fn has_more_on_worker(&self) -> bool {
        self.is_brief && self.store.is_some()
    }

    pub(super) fn bytes_read(&self) -> usize {
        self.bytes_read.get()
    }

    pub(super) fn write(&self, record: Record) {
        let writes = &mut self.known.borrow_mut().writes;
        writes.insert(record.key.clone(), record);
    }

    pub(super) fn take_known(&self) -> Known {
        self.known.take()
    }
}

impl mds_commands::Source for Source {
    fn find(&self, key: &Bytes) -> Option<Option<Found>> {
        let record = self.get(&key_in(self.database, key))?;
        Some(record.map(|record| Found {
            body: record.body,
            expires_at_ms: record.expires_at_ms,
            version: Some(record.version),
        }))
    }
}

impl std::fmt::Debug for Source {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the records of database {}", self.database)
    }
}
