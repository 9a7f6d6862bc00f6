//! Where a table ends before it is full, so that its key range stays narrow.
//!
//! A restore writes its keys in order, but each flush also has a marker before them, and their
//! deadlines after them. One table of all three would overlap the whole database. Compaction would
//! then rewrite each key several times, and each lookup would probe the filters of all runs.
//!
//! **Invariants**
//!
//! 1. No boundary lies between two entries of one key.
//! 2. A run gets at most [`BOUNDARIES_MAX`] further tables.

use std::ops::RangeInclusive;

use lsm_tree::Slice;

use super::limits::LARGE_TABLE_BYTES;
use super::version::Run;
use crate::keys::ENGINE_KEY_PREFIX_BYTES;

/// Each table costs a sync and an open file.
const BOUNDARIES_MAX: usize = 3;

/// Finds the boundaries in one run that is being written.
pub(super) struct Boundaries {
    /// The key ranges of the last level's large tables that lie ahead, the nearest last.
    ahead: Vec<RangeInclusive<Slice>>,
    /// The partition and the keyspace of the last key, and the bytes that they have in this run.
    keyspace: Option<[u8; ENGINE_KEY_PREFIX_BYTES]>,
    keyspace_bytes: u64,
    keyspace_bytes_min: u64,
    found: usize,
}

impl Boundaries {
    /// A keyspace with `keyspace_bytes_min` in this run shares no table with the next one.
    pub(super) fn new(last_level: &Run, keyspace_bytes_min: u64) -> Boundaries {
        let large = last_level
            .iter()
            .filter(|file| file.bytes >= LARGE_TABLE_BYTES);
        let ranges = large.map(|file| file.first_key().clone()..=file.last_key().clone());
        Boundaries {
            ahead: ranges.rev().collect(),
            keyspace: None,
            keyspace_bytes: 0,
            keyspace_bytes_min,
            found: 0,
        }
    }

    /// Takes the next entry, and says whether it begins a new table.
    pub(super) fn begins_table(&mut self, key: &Slice, bytes: u64) -> bool {
        let is_first = self.keyspace_bytes == 0;
        let mut skips_table = false;
        while let Some(table) = self.ahead.pop_if(|table| table.start() < key) {
            skips_table |= table.end() < key;
        }
        let keyspace = key.first_chunk().copied();
        let mut ends_large_keyspace = false;
        if keyspace != self.keyspace {
            ends_large_keyspace = self.keyspace_bytes >= self.keyspace_bytes_min;
            self.keyspace = keyspace;
            self.keyspace_bytes = 0;
        }
        self.keyspace_bytes += bytes;
        let is_boundary =
            (skips_table || ends_large_keyspace) && !is_first && self.found < BOUNDARIES_MAX;
        self.found += usize::from(is_boundary);
        is_boundary
    }
}
