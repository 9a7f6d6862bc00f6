//! What this node's latest votes have stored, so that the next one on a key may go on from there.
//!
//! A replica that has stored a vote's result keeps the place behind it free ([`Hlc::successor`]):
//! by that it has promised what the next vote would ask for. So whoever has a result on a majority
//! may store the next one right behind it, at once, computed from this one. If somebody else has
//! written the key meanwhile, too few replicas take it, and the vote begins with its questions.
//!
//! [`Hlc::successor`]: mds_types::Hlc::successor
//!
//! **Invariants**
//!
//! 1. Each result is gone on from once.
//! 2. What is gone on from was stored by a majority, in each ring of one version.
//!
//! Records of long collections stay to be seen when they were gone on from, and so do those that
//! scripts on several keys have only read: trial runs go by them.

use std::collections::HashMap;

use bytes::Bytes;
use mds_commands::is_in_pages;
use mds_types::{Body, NodeId, Record, TopologyVersion, Version};

/// Bytes of one of the two generations, at most: two of a hundred thousand counters each.
const GENERATION_BYTES_MAX: usize = 24 * 1024 * 1024;

/// What an entry takes beside its key and value, about.
const ENTRY_BYTES: usize = 150;

/// A value up to this size is copied: it must not hold on to all that came in with it.
const COPIED_BYTES_MAX: usize = 4 * 1024;

/// A longer record that was only read is not worth a copy.
const LEARNT_BYTES_MAX: usize = 64 * 1024;

/// What a vote has stored, or has seen.
#[derive(Clone)]
pub(super) struct Stored {
    pub(super) record: Record,
    /// The version of the rings that it was held under.
    pub(super) ring: TopologyVersion,
    /// The one other node that its commands came from.
    pub(super) asked_by: Option<NodeId>,
    /// A vote has gone on from it.
    is_taken: bool,
}

/// See the module's chapter. Nobody goes through the keys, so that their order does not matter.
#[derive(Default)]
pub(super) struct Results {
    young: HashMap<Bytes, Stored>,
    /// Those from before the young ones had grown to their size.
    old: HashMap<Bytes, Stored>,
    young_bytes: usize,
}

impl Results {
    fn get(&self, key: &[u8]) -> Option<&Stored> {
        self.young.get(key).or_else(|| self.old.get(key))
    }

    fn remove(&mut self, key: &[u8]) -> Option<Stored> {
        let young = self.young.remove(key);
        if let Some(stored) = &young {
            let bytes = ENTRY_BYTES + stored.record.encoded_len();
            self.young_bytes = self.young_bytes.saturating_sub(bytes);
        }
        young.or_else(|| self.old.remove(key))
    }

    fn insert(&mut self, stored: Stored) {
        let bytes = ENTRY_BYTES + stored.record.encoded_len();
        if self.young_bytes + bytes > GENERATION_BYTES_MAX {
            self.old = std::mem::take(&mut self.young);
            self.young_bytes = 0;
        }
        self.young_bytes += bytes;
        self.young.insert(stored.record.key.clone(), stored);
    }

    /// A vote's result is on a majority.
    pub(super) fn keep(
        &mut self,
        mut record: Record,
        ring: TopologyVersion,
        asked_by: Option<NodeId>,
    ) {
        record.key = Bytes::copy_from_slice(&record.key);
        if let Body::Value(value) = &mut record.body
            && value.len() <= COPIED_BYTES_MAX
        {
            *value = Bytes::copy_from_slice(value);
        }
        self.remove(&record.key);
        self.insert(Stored {
            ring,
            asked_by,
            is_taken: false,
            record,
        });
    }

    /// A vote has found this on a majority.
    pub(super) fn learn(&mut self, found: &Record, ring: TopologyVersion) {
        let known = self.peek(&found.key).map(|known| known.version);
        if known >= Some(found.version) || found.encoded_len() > LEARNT_BYTES_MAX {
            return;
        }
        self.remove(&found.key);
        // It must not hold on to all that came in with it.
        let mut record = found.clone();
        record.key = Bytes::copy_from_slice(&record.key);
        if let Body::Value(bytes) | Body::Collection(_, bytes) = &mut record.body {
            *bytes = Bytes::copy_from_slice(bytes);
        }
        self.insert(Stored {
            ring,
            asked_by: None,
            is_taken: true,
            record,
        });
    }

    /// The latest result on a key, if this node has stored it, for the one vote that goes on from
    /// it.
    pub(super) fn take(&mut self, key: &[u8]) -> Option<Stored> {
        if !is_in_pages(&self.get(key)?.record.body) {
            return self.remove(key).filter(|stored| !stored.is_taken);
        }
        let stored = self.young.get_mut(key);
        let stored = stored.or_else(|| self.old.get_mut(key))?;
        let is_taken = std::mem::replace(&mut stored.is_taken, true);
        (!is_taken).then(|| stored.clone())
    }

    /// Whether this node may go on from its latest result on a key.
    pub(super) fn is_latest(&self, key: &[u8]) -> bool {
        self.get(key).is_some_and(|stored| !stored.is_taken)
    }

    /// The latest result on a key that this node knows of. It may have been overwritten.
    pub(super) fn peek(&self, key: &[u8]) -> Option<&Record> {
        self.get(key).map(|stored| &stored.record)
    }

    /// A vote on several keys reads this one. It answers with the greatest version of them all, so
    /// the next result must not be stamped right behind this key's own: that would look older than
    /// what clients who wait for the key have seen.
    pub(super) fn overtake(&mut self, key: &[u8]) {
        let stored = self.young.get_mut(key);
        if let Some(stored) = stored.or_else(|| self.old.get_mut(key)) {
            stored.is_taken = true;
        }
    }

    /// Whether this node has stored something at a key since this version.
    pub(super) fn has_since(&self, key: &[u8], version: Version) -> bool {
        self.get(key).is_some_and(|stored| {
            stored.record.version > version && stored.record.body != Body::Tombstone
        })
    }

    /// Somebody has written the key.
    pub(super) fn forget(&mut self, key: &[u8]) {
        if !self.young.is_empty() || !self.old.is_empty() {
            self.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use mds_types::{Collection, Epoch, Hlc, NodeId};

    use super::*;

    fn record(key: &str, bytes: usize) -> Record {
        Record {
            key: Bytes::copy_from_slice(key.as_bytes()),
            version: Version {
                hlc: Hlc(7),
                node: NodeId(1),
            },
            epoch: Epoch(1),
            expires_at_ms: None,
            body: Body::Value(vec![b'x'; bytes].into()),
        }
    }

    #[test]
    fn the_latest_results_are_kept_within_a_limit_and_each_is_taken_once() {
        let mut results = Results::default();
        let ring = TopologyVersion(1);
        let count = 3 * GENERATION_BYTES_MAX / 1_000_000;
        for number in 0..count {
            results.keep(record(&format!("key {number}"), 1_000_000), ring, None);
            assert!(results.young_bytes <= GENERATION_BYTES_MAX);
        }
        assert!(results.take(b"key 0").is_none(), "it was the oldest");
        let last = format!("key {}", count - 1);
        assert_eq!(results.take(last.as_bytes()).unwrap().ring, ring);
        assert!(results.take(last.as_bytes()).is_none());
        let kept = results.young.len() + results.old.len();
        assert!((count / 3..count).contains(&kept), "{kept}");

        // Records that were only seen are no results; of two the newer one stays.
        let page = |hlc, bytes: &'static [u8]| Record {
            version: Version {
                hlc: Hlc(hlc),
                node: NodeId(1),
            },
            body: Body::Collection(Collection::Page, bytes.into()),
            ..record("page", 0)
        };
        results.learn(&page(8, b"new"), ring);
        results.learn(&page(7, b"old"), ring);
        assert_eq!(results.peek(b"page"), Some(&page(8, b"new")));
        assert!(!results.is_latest(b"page") && results.take(b"page").is_none());

        results.keep(record("written", 10), ring, None);
        results.forget(b"written");
        assert!(results.take(b"written").is_none());
    }
}
