//! The keys of a database, with the size and the time of last use of each.
//!
//! **Invariant**: each key is in the order of use once, in that of expiry if it expires, and
//! counted in the bytes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use mds_types::{Body, Collection, Record, Version};

/// Reads of a key within this time count as one use, so that a hot key is not moved for each.
const GRAIN_US: u64 = 20_000;

type Key = Arc<[u8]>;

#[derive(Clone, Copy)]
struct Item {
    version: Version,
    bytes: u64,
    used_us: u64,
    expires_at_ms: Option<u64>,
}

/// It uses trees, because a hash table would pause the data thread when it grows.
#[derive(Default)]
pub(super) struct LruIndex {
    items: BTreeMap<Key, Item>,
    by_use: BTreeSet<(u64, Key)>,
    by_expiry: BTreeSet<(u64, Key)>,
    bytes: u64,
}

impl LruIndex {
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn len(&self) -> usize {
        self.items.len()
    }

    /// Notes a key's record, unless that or a newer one is known.
    pub(super) fn note(&mut self, record: &Record, used_us: u64) {
        let known = self.items.get(&record.key[..]).map(|item| item.version);
        // The size of a collection includes its pages.
        let is_page = matches!(record.body, Body::Collection(Collection::Page, _));
        if is_page || known >= Some(record.version) {
            return;
        }
        let key = self.remove(&record.key).map(|(key, _)| key);
        if record.body == Body::Tombstone {
            return;
        }
        let key = key.unwrap_or_else(|| record.key[..].into());
        let item = Item {
            version: record.version,
            bytes: (record.encoded_len() + mds_commands::bytes_in_pages(&record.body)) as u64,
            used_us,
            expires_at_ms: record.expires_at_ms,
        };
        self.bytes += item.bytes;
        self.by_use.insert((used_us, key.clone()));
        self.by_expiry
            .extend(item.expires_at_ms.map(|at_ms| (at_ms, key.clone())));
        self.items.insert(key, item);
    }

    /// A key was read.
    pub(super) fn touch(&mut self, key: &[u8], now_us: u64) {
        if let Some(item) = self.items.get_mut(key)
            && item.used_us + GRAIN_US <= now_us
            && let Some((_, key)) = self.by_use.take(&(item.used_us, key.into()))
        {
            item.used_us = now_us;
            self.by_use.insert((now_us, key));
        }
    }

    /// Forgets up to `most` expired keys. False if there may be more.
    pub(super) fn expire(&mut self, now_ms: u64, most: usize) -> bool {
        for _ in 0..most {
            match self.by_expiry.first().cloned() {
                Some((at_ms, key)) if at_ms <= now_ms => self.remove(&key),
                _ => return true,
            };
        }
        false
    }

    /// Takes out the least recently used key, unless it is larger than `bytes_max`.
    pub(super) fn pop(&mut self, bytes_max: u64) -> Option<(Bytes, Version)> {
        let (_, key) = self.by_use.first()?.clone();
        self.items
            .get(&key)
            .filter(|item| item.bytes <= bytes_max)?;
        let (_, item) = self.remove(&key)?;
        Some((Bytes::copy_from_slice(&key), item.version))
    }

    fn remove(&mut self, key: &[u8]) -> Option<(Key, Item)> {
        let (key, item) = self.items.remove_entry(key)?;
        self.bytes -= item.bytes;
        self.by_use.remove(&(item.used_us, key.clone()));
        if let Some(at_ms) = item.expires_at_ms {
            self.by_expiry.remove(&(at_ms, key.clone()));
        }
        Some((key, item))
    }
}
