//! The candidates for eviction: keys with their size and last use, in a bounded amount of memory.
//!
//! A key is *leaving* if it has expired or is being evicted. It stays here until the store has
//! deleted it, so that its size is not counted meanwhile.
//!
//! **Invariants**
//!
//! 1. A key is either leaving, or in the order of use, and then in that of expiry if it expires.
//! 2. A key for which there is no room is added to the [`Ranges`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mds_commands::search::is_index_key;
use mds_types::database::client_name;
use mds_types::{Hlc, Version};

use super::ranges::Ranges;
use crate::store_io::KeyInfo;

/// The approximate memory of a key without its name.
const ITEM_BYTES: usize = 200;

type Key = Arc<[u8]>;

struct Item {
    info: KeyInfo,
    used: Hlc,
    is_leaving: bool,
}

/// A key that is about to be evicted.
pub(super) struct Victim {
    pub(super) key: Key,
    pub(super) version: Version,
    pub(super) bytes: u64,
    pub(super) used: Hlc,
}

/// It uses trees, because a hash table would pause the data thread when it grows.
#[derive(Default)]
pub(super) struct Pool {
    pub(super) memory_max: usize,
    items: BTreeMap<Key, Item>,
    by_use: BTreeSet<(Hlc, Key)>,
    by_expiry: BTreeSet<(u64, Key)>,
    memory: usize,
    leaving_memory: usize,
    leaving_bytes: u64,
}

fn memory_of(key: &[u8]) -> usize {
    ITEM_BYTES + key.len()
}

impl Pool {
    pub(super) fn memory(&self) -> usize {
        self.memory
    }

    /// Whether the keys that are not leaving take more than half of the memory.
    pub(super) fn is_half_full(&self) -> bool {
        self.memory - self.leaving_memory > self.memory_max / 2
    }

    /// Whether it is less than half full, and leaving keys do not take the room for more.
    pub(super) fn needs_keys(&self) -> bool {
        !self.is_half_full() && self.leaving_memory < self.memory_max / 3
    }

    /// The size of the keys that are leaving.
    pub(super) fn leaving_bytes(&self) -> u64 {
        self.leaving_bytes
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<KeyInfo> {
        self.items.get(key).map(|it| it.info)
    }

    /// The least recently used key.
    pub(super) fn oldest(&self) -> Option<Victim> {
        let (used, key) = self.by_use.first()?.clone();
        let KeyInfo { version, bytes, .. } = self.items.get(&key)?.info;
        Some(Victim {
            key,
            version,
            bytes,
            used,
        })
    }

    /// The last use of the key that is oldest after `count` evictions, or after half of all keys.
    pub(super) fn used_after(&self, count: usize) -> Option<Hlc> {
        let place = count.min(self.by_use.len() / 2);
        self.by_use.iter().nth(place).map(|(used, _)| *used)
    }

    /// Adds a key unless this version or a newer one is here. It may displace more recent keys.
    pub(super) fn offer(&mut self, key: &[u8], info: KeyInfo, used: Hlc, ranges: &mut Ranges) {
        // A search index counts towards the size, and shrinks with its documents.
        if is_index_key(client_name(key)) {
            return;
        }
        match self.items.get(key) {
            Some(item) if item.info.version >= info.version => return,
            Some(_) => self.remove(key),
            None => {}
        }
        let is_full = self.memory + memory_of(key) > self.memory_max;
        if is_full && self.by_use.last().is_none_or(|(newest, _)| *newest <= used) {
            return ranges.add(key, used);
        }
        self.insert(key.into(), info, used);
        self.trim(memory_of(key).div_ceil(ITEM_BYTES), ranges);
    }

    /// Drops up to `most` of the most recently used keys while the memory is above its limit.
    pub(super) fn trim(&mut self, most: usize, ranges: &mut Ranges) {
        for _ in 0..most {
            match self.by_use.last() {
                Some((used, key)) if self.memory > self.memory_max => {
                    ranges.add(key, *used);
                    self.remove(&key.clone());
                }
                _ => return,
            }
        }
    }

    fn insert(&mut self, key: Key, info: KeyInfo, used: Hlc) {
        self.memory += memory_of(&key);
        self.by_use.insert((used, key.clone()));
        self.by_expiry
            .extend(info.expires_at_ms.map(|at_ms| (at_ms, key.clone())));
        let is_leaving = false;
        let item = Item {
            info,
            used,
            is_leaving,
        };
        self.items.insert(key, item);
    }

    pub(super) fn remove(&mut self, key: &[u8]) {
        self.take(key);
    }

    fn take(&mut self, key: &[u8]) -> Option<(Key, Item)> {
        let (key, item) = self.items.remove_entry(key)?;
        self.memory -= memory_of(&key);
        if item.is_leaving {
            self.leaving_memory -= memory_of(&key);
            self.leaving_bytes -= item.info.bytes;
        } else {
            self.unlist(&key, item.info, item.used);
        }
        Some((key, item))
    }

    fn unlist(&mut self, key: &Key, info: KeyInfo, used: Hlc) {
        self.by_use.remove(&(used, key.clone()));
        if let Some(at_ms) = info.expires_at_ms {
            self.by_expiry.remove(&(at_ms, key.clone()));
        }
    }

    /// The oldest key turns out to have been read at this time.
    pub(super) fn touch(&mut self, oldest: &Victim, read: Hlc) {
        if let Some(item) = self.items.get_mut(&oldest.key) {
            self.by_use.remove(&(item.used, oldest.key.clone()));
            self.by_use.insert((read, oldest.key.clone()));
            item.used = read;
        }
    }

    pub(super) fn mark_leaving(&mut self, key: &Key) {
        if let Some(item) = self.items.get_mut(key).filter(|it| !it.is_leaving) {
            item.is_leaving = true;
            let (info, used) = (item.info, item.used);
            self.leaving_memory += memory_of(key);
            self.leaving_bytes += info.bytes;
            self.unlist(key, info, used);
        }
    }

    /// Marks up to `most` expired keys as leaving. False if there may be more. They get at most
    /// a quarter of the memory, so that candidates remain if garbage collection is behind.
    pub(super) fn expire(&mut self, now_ms: u64, most: usize) -> bool {
        for _ in 0..most {
            match self.by_expiry.first() {
                Some((at_ms, key))
                    if *at_ms <= now_ms && self.leaving_memory < self.memory_max / 4 =>
                {
                    self.mark_leaving(&key.clone());
                }
                _ => return true,
            }
        }
        false
    }

    fn take_unchanged(&mut self, victim: &Victim) -> Option<(Key, Item)> {
        let item = self.items.get(&victim.key)?;
        (item.info.version == victim.version).then(|| self.take(&victim.key))?
    }

    /// Makes a key a candidate again, unless it has changed since it was chosen.
    pub(super) fn put_back(&mut self, victim: &Victim) {
        if let Some((key, item)) = self.take_unchanged(victim) {
            self.insert(key, item.info, item.used);
        }
    }

    /// Removes a key, unless it has changed since it was chosen.
    pub(super) fn forget(&mut self, victim: &Victim) {
        self.take_unchanged(victim);
    }

    /// Frees up to `most` keys of a pool that is no longer used.
    pub(super) fn free(&mut self, most: usize) {
        for _ in 0..most.min(self.items.len()) {
            self.items.pop_first();
            self.by_use.pop_first();
            self.by_expiry.pop_first();
        }
    }
}
