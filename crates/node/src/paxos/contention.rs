//! Contention between proposers: backoff, and taking turns.
//!
//! Two proposers on one key preempt each other. If one of them never pauses, or is closer to the
//! acceptors, it may win every time, and the clients of the other one time out. But a proposer is
//! usually an acceptor of the key too, so it sees the other's rounds start and end. It lets one of
//! them end before it starts its own.
//!
//! **Invariants**
//!
//! 1. Only fairness depends on this module. A round is safe whatever it meets.
//! 2. Before each try, a round waits for one round of another node and not for the one after it.
//!    The proposers take turns, and none waits forever.
//! 3. A round never waits for an unreachable node, and never longer than [`YIELD_NS_MAX`] and
//!    the round trips of that node.

use bytes::Bytes;
use foldhash::HashMap;
use mds_dynamo::coordinator::{BACKOFF_NS_MIN, backoff_ns_max};
use mds_dynamo::net::links::Links;
use mds_types::Version;
use mds_types::random::SplitMix64;

use super::round::Round;
use super::{Context, LossyCache, Proposer};
use crate::api::Now;

/// The longest wait for the round of another node.
const YIELD_NS_MAX: u64 = 50_000_000;

/// A round lasts so many round trips. Waits for a distant one, and backoffs, are that much longer.
const ROUND_TRIPS: u64 = 2;

/// A round that waits for a distant one looks again so often in each round trip.
const LOOKS_PER_ROUND_TRIP: u64 = 32;

/// How long all writes of a key go through its distinguished proposer after a race.
const CONTENDED_NS: u64 = 1_000_000_000;

/// The most contended keys that are remembered. Writes of other keys race again.
const CONTENDED_MAX: usize = 4_096;

#[derive(Default)]
pub(crate) struct Contention {
    /// The ballots of rounds that this node's acceptor has seen start, and not end.
    running: LossyCache<Version>,
    /// Keys with a recent race, and until when they count as contended.
    contended: HashMap<Bytes, u64>,
    /// The round trip to the farthest member. A race has to be remembered for longer than a round.
    pub(super) farthest_ns: u64,
}

impl Contention {
    pub(super) fn note_prepare(
        &mut self,
        (now, links): (Now, &Links),
        keys: &[Bytes],
        ballot: Version,
    ) {
        let round_ns = ROUND_TRIPS * links.round_trips().distance(ballot.node).as_nanos() as u64;
        for key in keys {
            if Some(ballot) > self.running.get(now, key) {
                self.running
                    .insert(key, ballot, now.mono_ns + YIELD_NS_MAX + round_ns);
            }
        }
    }

    /// An accept, commit or abort has arrived at this node's acceptor.
    pub(crate) fn note_end<'a>(
        &mut self,
        now: Now,
        keys: impl IntoIterator<Item = &'a Bytes>,
        ballot: Version,
    ) {
        for key in keys {
            if self.running.get(now, key).is_some_and(|it| ballot >= it) {
                self.running.insert(key, ballot, 0);
            }
        }
    }

    /// Writes or rounds have raced for a key.
    pub(crate) fn note_race(&mut self, now: Now, key: &Bytes) {
        if self.contended.len() < CONTENDED_MAX || self.contended.contains_key(key) {
            let until_ns = now.mono_ns + CONTENDED_NS + 2 * ROUND_TRIPS * self.farthest_ns;
            self.contended.insert(Bytes::copy_from_slice(key), until_ns);
        }
    }

    pub(super) fn is_contended(&self, now: Now, key: &[u8]) -> bool {
        let until_ns = self.contended.get(key);
        until_ns.is_some_and(|until_ns| *until_ns > now.mono_ns)
    }

    pub(super) fn forget_old_races(&mut self, now: Now) {
        self.contended.retain(|_, until_ns| *until_ns > now.mono_ns);
    }
}

impl Proposer {
    /// Makes a round wait while one of another node is running on its keys. False: it may start.
    pub(super) fn yield_to_rival(&mut self, cx: &Context<'_>, round: &mut Round) -> bool {
        let running = &self.contention.running;
        let ballots = round.keys.iter().filter_map(|key| running.get(cx.now, key));
        let Some(rival) = ballots.filter(|ballot| ballot.node != cx.view.me).max() else {
            return false;
        };
        if *round.yielded_to.get_or_insert(rival) != rival || !cx.is_usable(rival.node) {
            return false;
        }
        let pause_ns = BACKOFF_NS_MIN + cx.distance_ns(rival.node) / LOOKS_PER_ROUND_TRIP;
        let at_ns = cx.now.mono_ns + pause_ns;
        self.table.wakeups.insert(at_ns, round.id);
        true
    }

    /// Too few acceptors have promised or accepted, perhaps because of another proposer. The next
    /// requests for the key go to its distinguished proposer.
    pub(super) fn on_preempted(&mut self, cx: &mut Context<'_>, round: &mut Round) {
        if let [key] = &round.keys[..] {
            self.contention.note_race(cx.now, key);
        }
        // The first retry only corrects an outdated ballot. Later ones duel with a rival, and a
        // pause settles that only if the rival's round fits into it.
        let is_duel = round.backoffs > 0
            && self.used_elsewhere.contains_any(cx.now, &round.keys)
            && !self.should_leave_shortcut(cx, round);
        let round_ns = u64::from(is_duel) * ROUND_TRIPS * cx.farthest_ns(&round.acceptors);
        self.back_off_by(cx, round, round_ns);
    }

    /// Ends the current try. The next one starts after a pause.
    pub(super) fn back_off(&mut self, cx: &mut Context<'_>, round: &mut Round) {
        self.back_off_by(cx, round, 0);
    }

    /// As [`Proposer::back_off`], with a pause that may be longer by `more_ns`.
    fn back_off_by(&mut self, cx: &mut Context<'_>, round: &mut Round, more_ns: u64) {
        round.abort_failed_prepare(cx);
        round.backoffs += 1;
        // Every node draws its own pause each time, so that two rounds do not keep colliding.
        let seed = cx.view.me.0 ^ cx.now.mono_ns ^ cx.stats.votes;
        let jitter_ns = SplitMix64::new(seed).below(backoff_ns_max(round.backoffs) + more_ns);
        self.end_try(round);
        let at_ns = cx.now.mono_ns + BACKOFF_NS_MIN + jitter_ns;
        self.table.wakeups.insert(at_ns, round.id);
    }
}
