//! Overlaps the disk reads of a run on a worker thread. A key is **cold** if reading it would wait.
//!
//! - A cold key that a command names is read together with the keys of the following commands.
//! - Other cold keys, such as pages and those that a script finds, are **deferred**: the execution
//!   goes on as if they were absent, and is discarded. They are read together in a **wave**, and
//!   the execution is repeated.
//!
//! **Invariants**
//!
//! 1. It holds only what the store would return. The store changes only in keys that the overlay
//!    has, and those are never looked up here. So it affects no result, and no order.
//! 2. An execution is repeated [`WAVES_MAX`] times at most. Its last attempt waits for each key.
//! 3. It holds `bytes_max` of records, and one group of reads more.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use mds_storage::store::StoreReader;
use mds_types::Record;

use super::{Command, Entry, Progress};

/// Enough for the depth of any tree, and for a scan, whose waves triple in size.
const WAVES_MAX: u32 = 16;

/// So many waves of one execution may fail to pay for its repetition.
const WASTED_WAVES_MAX: u32 = 2;

/// Using so many records in memory takes about as long as one read of a disk.
const RECORDS_PER_READ: usize = 64;

/// The memory of a key here, besides its record.
const ENTRY_BYTES: usize = 160;

pub(super) struct ReadAhead {
    store: StoreReader,
    worker: Progress,
    /// `None`: the record is large or unreadable, and has to be read alone. It is never iterated.
    records: HashMap<Bytes, Option<Option<Record>>>,
    bytes: usize,
    bytes_max: usize,
    /// The commands whose keys are still to be read, and the first one's next key.
    upcoming: VecDeque<Option<Arc<Command>>>,
    next_key: usize,
    /// A program is running, so a cold key is not one that it has named.
    pub(super) is_in_program: bool,
    deferred: BTreeSet<Bytes>,
    waves: u32,
    wasted_waves: u32,
}

impl ReadAhead {
    pub(super) fn new(
        store: StoreReader,
        worker: Progress,
        entries: &VecDeque<Entry>,
        bytes_max: usize,
    ) -> ReadAhead {
        let commands = entries
            .iter()
            .map(|entry| entry.work.as_ref().ok().cloned());
        ReadAhead {
            store,
            worker,
            records: HashMap::new(),
            bytes: 0,
            bytes_max,
            upcoming: commands.collect(),
            next_key: 0,
            is_in_program: false,
            deferred: BTreeSet::new(),
            waves: 0,
            wasted_waves: 0,
        }
    }

    /// Only so many of the last commands have not run yet.
    pub(super) fn skip_to(&mut self, waiting: usize) {
        while self.upcoming.len() > waiting {
            self.upcoming.pop_front();
            self.next_key = 0;
        }
    }

    /// The record of a key, or that it is absent. `None` if it is deferred or unreadable.
    pub(super) fn get(&mut self, key: &[u8]) -> Option<Option<Record>> {
        if self.store.reads_in_flight() > 1 && !self.records.contains_key(key) {
            if let Some(record) = self.store.get_from_memory(key) {
                if record.is_none() {
                    self.note_absent(key);
                }
                return Some(record);
            }
            let key = Bytes::copy_from_slice(key);
            if self.is_in_program && self.waves < WAVES_MAX {
                self.deferred.insert(key);
                return None;
            }
            self.read_with_upcoming(key);
        }
        let read_alone = || self.worker.switched(|| self.store.get(key)).ok();
        self.records.get(key).cloned().flatten().or_else(read_alone)
    }

    /// A new key is asked for twice: by its command, and for the number of keys. The store caches
    /// no absence, and each lookup probes the filters of all runs. Half the room stays for waves.
    fn note_absent(&mut self, key: &[u8]) {
        if self.bytes < self.bytes_max / 2 {
            self.bytes += ENTRY_BYTES + key.len();
            self.records.insert(Bytes::copy_from_slice(key), Some(None));
        }
    }

    /// The number of keys that the current execution has deferred.
    pub(super) fn deferred(&self) -> usize {
        self.deferred.len()
    }

    /// Reads the deferred keys of an execution that has used so many records. `is_last`: it takes
    /// too long for more than one repetition.
    pub(super) fn read_wave(&mut self, records_used: usize, is_last: bool) {
        if self.waves == 0 {
            self.trim_to(self.bytes_max / 2);
        }
        let keys = Vec::from_iter(std::mem::take(&mut self.deferred));
        let mut found = 0;
        for group in keys.chunks(self.store.reads_in_flight()) {
            if self.bytes < self.bytes_max {
                found += self.read(group);
            }
        }
        let has_paid = found > records_used / RECORDS_PER_READ;
        self.wasted_waves += u32::from(!has_paid);
        self.waves += 1;
        if is_last || self.wasted_waves >= WASTED_WAVES_MAX || self.bytes >= self.bytes_max {
            self.waves = WAVES_MAX;
        }
    }

    /// An execution has deferred nothing, so the next one is another.
    pub(super) fn end_waves(&mut self) {
        self.waves = 0;
        self.wasted_waves = 0;
    }

    fn read_with_upcoming(&mut self, key: Bytes) {
        self.trim_to(self.bytes_max);
        let mut group = vec![key];
        while group.len() < self.store.reads_in_flight()
            && let Some(command) = self.upcoming.front()
        {
            let keys = command.as_ref().map_or(&[][..], |command| &command.keys);
            let Some(key) = keys.get(self.next_key) else {
                self.skip_to(self.upcoming.len() - 1);
                continue;
            };
            self.next_key += 1;
            if self.records.contains_key(key) || group.contains(key) {
                continue;
            }
            if self.store.get_without_waiting(key).is_none() {
                group.push(key.clone());
            }
        }
        self.read(&group);
    }

    fn trim_to(&mut self, bytes_max: usize) {
        if self.bytes > bytes_max {
            self.records.clear();
            self.bytes = 0;
        }
    }

    /// Returns the number of records that it has found.
    fn read(&mut self, keys: &[Bytes]) -> usize {
        let records = self.worker.switched(|| self.store.get_together(keys));
        let mut found = 0;
        for (key, record) in keys.iter().zip(records) {
            if let Some(Some(record)) = &record {
                found += 1;
                self.bytes += record.encoded_len();
            }
            self.bytes += ENTRY_BYTES + key.len();
            self.records.insert(key.clone(), record);
        }
        found
    }
}
