//! Keeps and sends only the newest hint of a key that is written again and again.
//!
//! The first hint of a key is appended at once. Later ones replace each other in memory until the
//! next sync. Older hints on disk are skipped at delivery, and a segment that has no others is
//! removed.
//!
//! **Invariants**
//!
//! 1. A hint is left out only in favour of a newer hint of its key for the same target.
//! 2. A segment is removed only after the hints that supersede its own have been synced.
//! 3. The index may forget any key, as it does at a restart. Older hints are then sent too.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use mds_types::{NodeId, Record, Version};
use xxhash_rust::xxh3::xxh3_128;

use super::{HintError, HintStore, Target};

/// The most keys in the index of one target. A full index starts again.
const KEYS_MAX: usize = 32 * 1024;

/// The most bytes of deferred hints for one target, unless there is only one.
const DEFERRED_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The newest hints of one target.
#[derive(Default)]
pub(super) struct Newest {
    /// By the hash of a key, the version of its newest hint on disk and the segment of that hint.
    index: HashMap<u128, (Version, u64)>,
    /// The hints that are not on disk yet.
    deferred: BTreeMap<Bytes, Record>,
    deferred_bytes: usize,
    /// When the last of them was made, in milliseconds since 1970.
    pub(super) deferred_at_ms: u64,
}

impl Newest {
    /// Whether a newer hint of this key is on disk.
    pub(super) fn supersedes(&self, record: &Record) -> bool {
        let newest = self.index.get(&xxh3_128(&record.key));
        newest.is_some_and(|(version, _)| *version > record.version)
    }

    pub(super) fn deferred_count(&self) -> u64 {
        self.deferred.len() as u64
    }

    pub(super) fn is_full(&self) -> bool {
        self.deferred_bytes > DEFERRED_BYTES_MAX
    }

    /// Takes a hint if its key has one already. Returns whether it did.
    pub(super) fn defer(&mut self, record: &Record, now_ms: u64) -> bool {
        match self.deferred.get(&record.key) {
            Some(old) if !record.supersedes(old) => return true,
            Some(old) => self.deferred_bytes -= old.encoded_len(),
            None if self.index.contains_key(&xxh3_128(&record.key)) => {}
            None => return false,
        }
        self.deferred_bytes += record.encoded_len();
        self.deferred_at_ms = now_ms;
        // The key of the map would keep the memory of the replaced record.
        self.deferred.remove(&record.key);
        self.deferred.insert(record.key.clone(), record.clone());
        true
    }

    /// The target has no hints on disk any more.
    pub(super) fn forget_index(&mut self) {
        self.index = HashMap::new();
    }
}

impl Target {
    /// A sync has failed, so the newer hints may be lost and the older ones have to stay.
    pub(super) fn distrust_newest(&mut self) {
        self.newest.forget_index();
        for segment in &mut self.segments {
            segment.unsuperseded += 1;
        }
    }

    /// Notes hints that were appended to the last segment.
    pub(super) fn index(&mut self, records: &[Record]) {
        let Some(last) = self.segments.back().map(|segment| segment.id) else {
            return;
        };
        for record in records {
            if self.newest.index.len() >= KEYS_MAX {
                self.newest.index.clear();
            }
            let (key, new) = (xxh3_128(&record.key), (record.version, last));
            let newest = self.newest.index.entry(key).or_insert(new);
            let (version, id) = std::mem::replace(newest, new.max(*newest)).min(new);
            if version < newest.0
                && let Ok(place) = self.segments.binary_search_by_key(&id, |it| it.id)
            {
                self.segments[place].unsuperseded -= 1;
            }
        }
    }
}

impl HintStore {
    /// Appends the deferred hints of a target.
    pub(super) fn append_deferred(&mut self, node: NodeId) -> Result<(), HintError> {
        let Some(Target { newest, .. }) = self.targets.get_mut(&node) else {
            return Ok(());
        };
        let records: Vec<Record> = std::mem::take(&mut newest.deferred).into_values().collect();
        let now_ms = newest.deferred_at_ms;
        newest.deferred_bytes = 0;
        self.counters.dropped += self.append_to_segments(node, &records, now_ms)?;
        Ok(())
    }

    /// Removes the segments whose hints are all superseded. All hints must be synced.
    pub(super) fn remove_superseded(&mut self, node: NodeId) {
        while let Some(target) = self.targets.get_mut(&node)
            && let Some(place) = target.segments.iter().position(|it| it.unsuperseded == 0)
            && place + 1 < target.segments.len()
        {
            if place == 0 {
                self.remove_front(node);
            } else if let Some(segment) = target.segments.remove(place) {
                self.remove_file(node, segment.id);
            }
        }
    }
}
