//! Leaving the votes of others time to end.
//!
//! Two nodes that hold votes on a key outbid each other. If one holds them without a pause, or is
//! nearer to the other replicas, it may win each time, and the other's clients wait until their
//! time is over. But each is a replica of the key as a rule, and so sees the other's votes begin
//! and end. Before it begins a vote of its own it lets one of theirs end.
//!
//! **Invariants**
//!
//! 1. Nothing rests on that but fairness: whatever a vote finds, it is safe.
//! 2. Before each try of a vote one vote of somebody else is let end, not the one behind that: they
//!    take turns, and nobody waits for ever.
//! 3. Nobody waits for a node that is gone, and never for longer than [`YIELD_NS_MAX`].

use bytes::Bytes;
use mds_types::{NodeId, Version};

use super::{PAUSE_NS_MIN, Phase};
use crate::api::Now;
use crate::core::lately::Lately;
use crate::core::{Core, Pending};

/// How long a vote is let end, at most, nanoseconds.
const YIELD_NS_MAX: u64 = 50_000_000;

/// The ballots of votes that this node, as a replica, has seen begin and not end.
#[derive(Default)]
pub(in crate::core) struct Rivals(Lately<Version>);

impl Rivals {
    /// Somebody asks for promises.
    pub(in crate::core) fn begin(&mut self, now: Now, keys: &[Bytes], ballot: Version) {
        for key in keys {
            if Some(ballot) > self.0.of(now, key) {
                self.0.note(key, ballot, now.mono_ns + YIELD_NS_MAX);
            }
        }
    }

    /// A vote's result has come, or it needs none.
    pub(in crate::core) fn end<'a>(
        &mut self,
        now: Now,
        keys: impl IntoIterator<Item = &'a Bytes>,
        ballot: Version,
    ) {
        for key in keys {
            if self.0.of(now, key).is_some_and(|begun| ballot >= begun) {
                self.0.note(key, ballot, 0);
            }
        }
    }

    /// The latest vote of another node that is under way on any of these keys.
    fn latest(&self, now: Now, keys: &[Bytes], me: NodeId) -> Option<Version> {
        let begun = keys.iter().filter_map(|key| self.0.of(now, key));
        begun.filter(|ballot| ballot.node != me).max()
    }
}

impl Core {
    /// Has a vote wait while another node's is under way on its keys. False: it may begin.
    pub(super) fn yields(&mut self, now: Now, id: u64) -> bool {
        let me = self.view.me;
        let Some(Pending::Vote(op)) = self.pending.get_mut(id) else {
            return false;
        };
        let Some(rival) = self.rivals.latest(now, &op.keys, me) else {
            return false;
        };
        if *op.yielded_to.get_or_insert(rival) != rival || !self.is_usable(rival.node) {
            return false;
        }
        self.hedges.insert(now.mono_ns + PAUSE_NS_MIN, id);
        true
    }

    /// Too few replicas go along with a vote: another node may be holding one on its key. What
    /// comes next for the key goes to its first replica.
    pub(super) fn note_rival(&mut self, now: Now, id: u64) {
        let Some(Pending::Vote(op)) = self.pending.get(id) else {
            return;
        };
        if let ([key], Phase::Asking(_) | Phase::Storing { .. }) = (&op.keys[..], &op.phase) {
            let key = key.clone();
            self.note_race(now, &key);
        }
    }
}
