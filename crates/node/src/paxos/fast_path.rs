//! The fast path: a round that skips the prepare phase, and takes one round trip.
//!
//! An acceptor that stores a result reserves the next timestamp ([`Hlc::successor`]) for the same
//! proposer, which is the promise that the next round would ask for. So a proposer whose result is
//! on a majority may compute the next one from it and send the accept at once. If another node has
//! written the key meanwhile, too few acceptors take it, and the round retries with a prepare.
//!
//! [`Hlc::successor`]: mds_types::Hlc::successor
//!
//! **Invariants**
//!
//! 1. Each result is the base of at most one fast round.
//! 2. That result was stored by a majority in each ring, under one version of the rings.
//!
//! Dry runs read this cache too. For them it keeps the used records of long collections, and the
//! records that scripts on several keys have only read.

use bytes::Bytes;
use foldhash::HashMap;
use mds_protocol::quorum::ReplicaSet;
use mds_types::{Body, NodeId, Record, TopologyVersion, Version};

use super::evaluate::has_pages;
use super::local_writes::{Answers, LocalWrites};
use super::round::Round;
use super::submission::{Queued, refusal_by_load};
use super::{Context, Proposer};

/// The approximate size of an entry besides its key and value.
const ENTRY_BYTES: usize = 150;

/// A value up to this size is copied, so that it does not keep its whole input buffer alive.
const COPIED_BYTES_MAX: usize = 4 * 1024;

/// A larger record that was only read is not worth a copy.
const LEARNT_BYTES_MAX: usize = 64 * 1024;

/// A record that a round has committed or read.
#[derive(Clone)]
struct Recent {
    record: Record,
    /// The version of the rings of that round.
    ring: TopologyVersion,
    /// The one other node that its commands came from.
    origin: Option<NodeId>,
    /// It cannot be the base of a fast round.
    is_used: bool,
}

/// The last results of this node's rounds. Nothing iterates over the maps, so their order does not
/// matter.
#[derive(Default)]
pub(super) struct RecentResults {
    young: HashMap<Bytes, Recent>,
    /// The previous generation.
    old: HashMap<Bytes, Recent>,
    young_bytes: usize,
    /// The size of each of the two generations.
    generation_bytes_max: usize,
}

impl Proposer {
    #[cfg(test)]
    pub(crate) fn recent_results(&self) -> usize {
        self.recent.young.len() + self.recent.old.len()
    }
}

impl RecentResults {
    pub(super) fn new(generation_bytes_max: usize) -> RecentResults {
        RecentResults {
            generation_bytes_max,
            ..RecentResults::default()
        }
    }

    fn get(&self, key: &[u8]) -> Option<&Recent> {
        self.young.get(key).or_else(|| self.old.get(key))
    }

    fn remove(&mut self, key: &[u8]) -> Option<Recent> {
        let young = self.young.remove(key);
        if let Some(recent) = &young {
            let bytes = ENTRY_BYTES + recent.record.encoded_len();
            self.young_bytes = self.young_bytes.saturating_sub(bytes);
        }
        young.or_else(|| self.old.remove(key))
    }

    fn insert(&mut self, recent: Recent) {
        let bytes = ENTRY_BYTES + recent.record.encoded_len();
        if bytes > self.generation_bytes_max {
            self.remove(&recent.record.key);
            return;
        }
        if self.young_bytes + bytes > self.generation_bytes_max {
            self.old = std::mem::take(&mut self.young);
            self.young_bytes = 0;
        }
        self.young_bytes += bytes;
        self.young.insert(recent.record.key.clone(), recent);
    }

    /// A result is on a majority.
    pub(super) fn keep(
        &mut self,
        mut record: Record,
        ring: TopologyVersion,
        origin: Option<NodeId>,
    ) {
        record.key = Bytes::copy_from_slice(&record.key);
        if let Body::Value(value) = &mut record.body
            && value.len() <= COPIED_BYTES_MAX
        {
            *value = Bytes::copy_from_slice(value);
        }
        self.remove(&record.key);
        self.insert(Recent {
            ring,
            origin,
            is_used: false,
            record,
        });
    }

    /// A round has read this record from a majority.
    pub(super) fn learn(&mut self, found: &Record, ring: TopologyVersion) {
        let known = self.peek(&found.key).map(|known| known.version);
        if known >= Some(found.version) || found.encoded_len() > LEARNT_BYTES_MAX {
            return;
        }
        self.remove(&found.key);
        // The record must not keep its whole input buffer alive.
        let mut record = found.clone();
        record.key = Bytes::copy_from_slice(&record.key);
        if let Body::Value(bytes) | Body::Collection(_, bytes) = &mut record.body {
            *bytes = Bytes::copy_from_slice(bytes);
        }
        self.insert(Recent {
            ring,
            origin: None,
            is_used: true,
            record,
        });
    }

    /// Takes the last result on a key as the base of a fast round.
    fn take(&mut self, key: &[u8]) -> Option<Recent> {
        if !has_pages(&self.get(key)?.record) {
            return self.remove(key).filter(|recent| !recent.is_used);
        }
        let recent = self.young.get_mut(key);
        let recent = recent.or_else(|| self.old.get_mut(key))?;
        let is_used = std::mem::replace(&mut recent.is_used, true);
        (!is_used).then(|| recent.clone())
    }

    /// Whether the last result on a key can be the base of a fast round.
    pub(super) fn allows_fast_path(&self, key: &[u8]) -> bool {
        self.get(key).is_some_and(|recent| !recent.is_used)
    }

    /// The newest record of a key that this node knows. It may have been overwritten.
    pub(super) fn peek(&self, key: &[u8]) -> Option<&Record> {
        self.get(key).map(|recent| &recent.record)
    }

    /// A round on several keys reads this one, and replies with the greatest version of them all.
    /// So the next result must not directly follow the key's own version: it would look older than
    /// what blocked clients have seen.
    pub(super) fn retire(&mut self, key: &[u8]) {
        let recent = self.young.get_mut(key);
        if let Some(recent) = recent.or_else(|| self.old.get_mut(key)) {
            recent.is_used = true;
        }
    }

    /// Another node has written the key, or its result is not worth keeping.
    pub(super) fn forget(&mut self, key: &[u8]) {
        if !self.young.is_empty() || !self.old.is_empty() {
            self.remove(key);
        }
    }
}

impl Proposer {
    /// Whether this node has committed a value at a key since this version.
    pub(crate) fn has_committed_since(&self, key: &[u8], version: Version) -> bool {
        let record = self.recent.peek(key);
        record.is_some_and(|record| record.version > version && record.body != Body::Tombstone)
    }

    /// Proposes a result without a prepare. False if the round needs one: nothing was sent.
    pub(super) fn try_fast_path(&mut self, cx: &mut Context<'_>, round: &mut Round) -> bool {
        let may_stamp = matches!(cx.time.may_stamp(cx.links), Ok(true));
        // Only a write intent makes several keys consistent with each other.
        let [key] = &round.keys[..] else {
            return false;
        };
        let Some(last) = self.recent.take(key) else {
            return false;
        };
        // A plain write needs a timestamp above all that its client has seen, of any key.
        let is_new_command = |it: &Queued| it.submission.is_new() && it.program().is_some();
        let are_new = !round.commands.is_empty() && round.commands.iter().all(is_new_command);
        // A record belongs to the epoch of its timestamp, which stays open during the next one.
        let (ring, epoch) = (cx.rings.version(), last.record.epoch);
        let is_current = last.ring == ring && epoch.0 + 1 >= cx.view.epoch.0;
        let Some(hlc) = last.record.version.hlc.successor_without_kind() else {
            return false;
        };
        // A round in the background has to hear all replicas before it writes.
        if round.cause.is_background()
            || !may_stamp
            || !is_current
            || !are_new
            || refusal_by_load(cx, &round.commands).is_some()
        {
            return false;
        }
        round.acceptors = cx.acceptors(&last.record.key);
        round.ring = ring;
        // A prepare refuses such a command. After an accept its outcome would be unknown.
        let answers = Answers {
            heard: ReplicaSet::EMPTY,
            outstanding: cx.usable(&round.acceptors),
        };
        if let LocalWrites::Unheard(_) = round.local_writes(cx, answers) {
            return false;
        }
        // A batch that changes nothing needs a prepare, to read what a majority holds now.
        let evaluation = self.evaluator.evaluate_on(cx, round, &last.record);
        let Some(evaluation) = evaluation.filter(|it| !it.changes.is_empty()) else {
            return false;
        };
        round.previous_origin = last.origin;
        let node = cx.view.me;
        self.propose(cx, round, (Version { hlc, node }, epoch), evaluation);
        true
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
        const GENERATION_BYTES_MAX: usize = 4 << 20;
        let mut results = RecentResults::new(GENERATION_BYTES_MAX);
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

        // A record that was only read is no result. Of two, the newer one stays.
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
        assert!(!results.allows_fast_path(b"page") && results.take(b"page").is_none());

        results.keep(record("written", 10), ring, None);
        results.forget(b"written");
        assert!(results.take(b"written").is_none());
    }
}
