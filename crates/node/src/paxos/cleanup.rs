//! Cleanup after rounds that never ended, because their proposer failed or a message was lost.
//!
//! Their promises block the records that repair brings from other replicas, and their write intents
//! block plain writes. A new round on the keys replaces both.
//!
//! **Invariant**: a write intent that remains is resolved by a round once all replicas can be
//! reached, or earlier if a request needs one of its keys. The same holds for abandoned promises
//! once they use half of their room. While a replica is away they stay, even if the room fills up,
//! because a round without that replica could replace a weak write that only it has.

use std::collections::BTreeMap;

use bytes::Bytes;
use mds_types::{Hlc, Version};

use super::background::{Cause, can_hear_all};
use super::{Context, Proposer};
use crate::api::Now;

/// A blocked record waits until there has been no round on its key for this long. A round of this
/// node would only preempt the others, and their results replace the record anyway.
const BLOCKED_IDLE_NS: u64 = 1_000_000_000;

/// The longest wait of a blocked record. Some keys are read in every round, and never written.
const BLOCKED_NS_MAX: u64 = 10_000_000_000;

/// The most keys of blocked records that are remembered. Repair reports the others again.
const BLOCKED_MAX: usize = 4_096;

/// After this time the first replica of a key takes a round for abandoned.
const ABANDONED_NS: u64 = 1_500_000_000;

/// How much longer each further replica waits.
const NEXT_REPLICA_NS: u64 = 500_000_000;

/// A round on several keys lasts up to so many round trips. Each of the waits for one is that much
/// longer.
pub(super) const LONG_ROUND_TRIPS: u64 = 3;

/// How often the store is asked for unfinished rounds while there may be any.
const POLL_NS: u64 = 500_000_000;

/// A record that a promise keeps out of this node's store.
struct Blocked {
    since_ns: u64,
    last_round_ns: u64,
}

#[derive(Default)]
pub(crate) struct Cleanup {
    blocked: BTreeMap<Bytes, Blocked>,
    /// Rounds that may be abandoned, by ballot: one of the keys, and since when the round is known.
    unfinished: BTreeMap<Version, (Bytes, u64)>,
    /// How much of the store's room for promises was used at the last poll.
    promise_room_used_percent: u64,
    /// The store may know of others.
    needs_poll: bool,
    next_poll_ns: u64,
    /// The store has been told that Paxos is in use.
    is_acceptor_enabled: bool,
}

impl Cleanup {
    /// This node's acceptor is about to store a promise or a write intent on these keys.
    pub(crate) fn note_round(&mut self, now: Now, keys: &[Bytes]) {
        self.needs_poll = true;
        if self.blocked.is_empty() {
            return;
        }
        for key in keys {
            if let Some(blocked) = self.blocked.get_mut(key) {
                blocked.last_round_ns = now.mono_ns;
            }
        }
    }

    /// A round writes something newer than the blocked record.
    pub(super) fn note_overwritten(&mut self, key: &Bytes) {
        self.blocked.remove(key);
    }

    /// Promises have kept records of other replicas out of the store.
    pub(crate) fn on_blocked(&mut self, now: Now, keys: Vec<Bytes>) {
        for key in keys {
            if self.blocked.len() < BLOCKED_MAX {
                self.blocked.entry(key).or_insert(Blocked {
                    since_ns: now.mono_ns,
                    last_round_ns: now.mono_ns,
                });
            }
        }
    }

    /// The store reports the rounds that may be abandoned.
    pub(crate) fn on_unfinished(
        &mut self,
        now: Now,
        rounds: Vec<(Version, Bytes)>,
        promise_room_used_percent: u64,
    ) {
        self.promise_room_used_percent = promise_room_used_percent;
        let before = std::mem::take(&mut self.unfinished);
        self.needs_poll |= !rounds.is_empty();
        for (ballot, key) in rounds {
            let since_ns = before.get(&ballot).map_or(now.mono_ns, |(_, ns)| *ns);
            self.unfinished.insert(ballot, (key, since_ns));
        }
    }

    pub(crate) fn promise_room_used_percent(&self) -> u64 {
        self.promise_room_used_percent
    }

    fn poll_store(&mut self, cx: &mut Context<'_>) {
        if !self.is_acceptor_enabled {
            self.is_acceptor_enabled = true;
            // No node issues timestamps further ahead, so this is above every stored version.
            let ahead_us = cx.time.stamping_us(cx.now) + cx.config.clock_skew_us_max;
            let above = Hlc::from_physical_us(ahead_us).max(cx.clock.last());
            cx.store.batch.rounds_above = Some(above);
            // Write intents from before the restart are unfinished.
            self.needs_poll = true;
        }
        if self.needs_poll && self.next_poll_ns <= cx.now.mono_ns {
            (self.needs_poll, self.next_poll_ns) = (false, cx.now.mono_ns + POLL_NS);
            cx.store.batch.asks_for_left_over = true;
        }
    }

    /// Takes the keys of blocked records that have waited long enough.
    fn take_blocked(&mut self, now: Now, round_ns: u64) -> Vec<Bytes> {
        let is_due = |_: &Bytes, blocked: &mut Blocked| {
            blocked.last_round_ns + BLOCKED_IDLE_NS + round_ns <= now.mono_ns
                || blocked.since_ns + BLOCKED_NS_MAX <= now.mono_ns
        };
        let due = self.blocked.extract_if(.., is_due);
        due.map(|(key, _)| key).collect()
    }

    /// The keys of abandoned rounds. A round stays listed for as long as the store reports it,
    /// because the round that resolves it may fail too.
    fn abandoned(&mut self, cx: &Context<'_>, round_ns: u64) -> Vec<Bytes> {
        let mut due = Vec::new();
        for (key, since_ns) in self.unfinished.values_mut() {
            let index = cx.acceptors(key).index_of(cx.view.me).unwrap_or_default() as u64;
            let wait_ns = ABANDONED_NS + round_ns + index * (NEXT_REPLICA_NS + round_ns);
            if *since_ns + wait_ns <= cx.now.mono_ns {
                *since_ns = cx.now.mono_ns;
                due.push(key.clone());
            }
        }
        due
    }
}

impl Proposer {
    /// Does the periodic work. The store must be open.
    pub(crate) fn tick(&mut self, cx: &mut Context<'_>) {
        self.cleanup.poll_store(cx);
        self.backdating.begin(cx.clock.last());
        self.contention.forget_old_races(cx.now);
        let farthest_ns = cx.links.round_trips().farthest().as_nanos() as u64;
        self.contention.farthest_ns = farthest_ns;
        if !cx.is_serving {
            return;
        }
        for key in self
            .cleanup
            .take_blocked(cx.now, LONG_ROUND_TRIPS * farthest_ns)
        {
            self.clean_up(cx, key, Cause::BlockedRepair);
        }
        for key in self.cleanup.abandoned(cx, LONG_ROUND_TRIPS * farthest_ns) {
            self.clean_up(cx, key, Cause::AbandonedRound);
        }
    }

    /// Starts the round unless it could not write. The key is then reported again later.
    fn clean_up(&mut self, cx: &mut Context<'_>, key: Bytes, cause: Cause) {
        if can_hear_all(cx, &key) {
            self.repair(cx, key, cause);
        }
    }
}
