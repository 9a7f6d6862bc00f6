//! Reading many keys at once, on a thread that must not wait for the disk.
//!
//! Keys are taken in groups. A group takes each lock once or twice, and its CPU cache misses
//! overlap (see [`crate::prefetch`]).
//!
//! **Invariant**: for each key, the watermark and the state of its sequence are not newer than its
//! record, and its write intent is not older.

use mds_types::{Epoch, Hlc, Record, Version};

use super::shared::BRIEF_BYTES_MAX;
use super::{StoreReader, Tables};
use crate::ledger::Ledger;
use crate::prefetch::GROUP_KEYS;

/// A key to read.
#[derive(Clone, Copy, Debug)]
pub struct KeyQuery<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The slot of the sequence that writes it, if it has one.
    pub sequence: Option<u16>,
}

/// All that a replica reports about a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyState {
    /// As [`StoreReader::get`].
    pub record: Option<Record>,
    /// The watermark of its partition.
    pub settled: Epoch,
    /// As [`StoreReader::is_tied`].
    pub is_tied: bool,
    /// As [`StoreReader::needs_sequencer`].
    pub needs_sequencer: (bool, Hlc),
}

/// What the memtables say about the record of a key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum InTables {
    Decided,
    No,
    Unreadable,
}

impl StoreReader {
    /// One answer for each key, in order. It is `None` if the disk would have to be read, or if the
    /// read fails: [`StoreReader::get`] then waits, or says why.
    pub fn get_many(&self, keys: &[KeyQuery<'_>]) -> Vec<Option<KeyState>> {
        let mut states = Vec::with_capacity(keys.len());
        if !keys.is_empty() && !self.shared.is_poisoned() {
            let ledger = self.shared.ledger.get();
            for group in keys.chunks(GROUP_KEYS) {
                self.get_group(&ledger, group, &mut states);
            }
        }
        states.resize(keys.len(), None);
        states
    }

    /// The record of a key, or that it is absent. `None` as for [`StoreReader::get_many`].
    pub fn get_without_waiting(&self, key: &[u8]) -> Option<Option<Record>> {
        self.get_within(key, BRIEF_BYTES_MAX)
    }

    /// As [`StoreReader::get_without_waiting`], for a thread that has time for large records.
    pub fn get_from_memory(&self, key: &[u8]) -> Option<Option<Record>> {
        self.get_within(key, usize::MAX)
    }

    fn get_within(&self, key: &[u8], bytes_max: usize) -> Option<Option<Record>> {
        let shared = &*self.shared;
        if shared.is_poisoned() {
            return None;
        }
        let ticket = shared.cache.ticket();
        match shared.tables.read().get(key) {
            Some(entry) if entry.gone => return Some(None),
            Some(entry) => return entry.record().ok().map(Some),
            None => {}
        }
        shared.get_without_waiting(ticket, key, bytes_max)
    }

    /// The version of a key, or `Some(None)` if it is deleted or a page. `None` unless a memtable
    /// has it. This decodes nothing, and changes no reference count that other threads share.
    pub fn live_version_in_tables(&self, key: &[u8]) -> Option<Option<Version>> {
        let tables = self.shared.tables.read();
        let entry = tables.get(key).filter(|_| !self.shared.is_poisoned())?;
        Some(entry.is_live_key.then_some(entry.version))
    }

    /// Brings the records of keys that are about to be read into the CPU's cache.
    pub fn prefetch<'a>(&self, keys: impl Iterator<Item = &'a [u8]>) {
        let mut keys = keys.peekable();
        while keys.peek().is_some() {
            let group = keys.by_ref().take(GROUP_KEYS);
            self.shared.prefetch(&self.shared.tables.read(), group);
        }
    }

    fn get_group(
        &self,
        ledger: &Ledger,
        keys: &[KeyQuery<'_>],
        states: &mut Vec<Option<KeyState>>,
    ) {
        let (shared, first) = (&*self.shared, states.len());
        let ticket = shared.cache.ticket();
        let mut is_beneath = [false; GROUP_KEYS];
        {
            let tables = shared.tables.read();
            shared.prefetch(&tables, keys.iter().map(|query| query.key));
            for (query, is_beneath) in keys.iter().zip(&mut is_beneath) {
                let (state, in_tables) = self.state_in(&tables, ledger, query);
                *is_beneath = in_tables == InTables::No;
                states.push((in_tables != InTables::Unreadable).then_some(state));
            }
        }
        if !is_beneath.contains(&true) {
            return;
        }
        let states = &mut states[first..];
        let beneath = || (0..keys.len()).filter(|at| is_beneath[*at]);
        for at in beneath() {
            match (
                shared.get_without_waiting(ticket, keys[at].key, BRIEF_BYTES_MAX),
                &mut states[at],
            ) {
                (Some(record), Some(state)) => state.record = record,
                (_, state) => *state = None,
            }
        }
        let tables = shared.tables.read();
        for at in beneath() {
            if let Some(state) = &mut states[at] {
                state.is_tied = tables.intents.holds(keys[at].key);
            }
        }
    }

    fn state_in(
        &self,
        tables: &Tables,
        ledger: &Ledger,
        query: &KeyQuery<'_>,
    ) -> (KeyState, InTables) {
        let entry = tables.get(query.key);
        let (record, in_tables) = match entry.map(|entry| (!entry.gone).then(|| entry.record())) {
            None => (None, InTables::No),
            Some(None) => (None, InTables::Decided),
            Some(Some(Ok(record))) => (Some(record), InTables::Decided),
            Some(Some(Err(_))) => (None, InTables::Unreadable),
        };
        let partition = entry.map_or_else(|| self.partition_of(query.key), |it| it.partition);
        let needs_sequencer = |slot| self.needs_sequencer_in(tables, ledger, slot, query.key);
        let state = KeyState {
            record,
            settled: ledger.partition(partition).settled,
            is_tied: tables.intents.holds(query.key),
            needs_sequencer: query.sequence.map(needs_sequencer).unwrap_or_default(),
        };
        (state, in_tables)
    }
}
