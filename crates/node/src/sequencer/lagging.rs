//! The sequencer's side of replicas that are [catching up](super::catch_up).
//!
//! Such a replica answers a batch with "lagging", and holds up nothing while the others are enough.
//! The sequencer also tells all replicas which batches they can drop from their
//! [backlogs](super::backlog).
//!
//! **Invariant**: a batch that has no majority without a lagging replica waits for it, up to
//! `WAIT_NS_MAX`. As few replicas as it needs are told so. They skip the missed batches only if no
//! backlog supplies them, or if they cannot store them.

use mds_protocol::quorum::{Needs, ReplicaSet};
use mds_types::limits::REPLICAS_MAX;

use super::mailbox::Scope;
use super::round::{Round, only};
use super::term::Term;

/// A lagging replica is sent an undecided batch again after this long.
const ASK_AGAIN_NS: u64 = 25_000_000;

/// A batch waits this long for lagging replicas. Its commands then fail, and the replicas go on.
const WAIT_NS_MAX: u64 = 30_000_000_000;

/// The replicas that have deferred the batch of a round.
#[derive(Debug, Default)]
pub(super) struct Lagging {
    pub replicas: ReplicaSet,
    /// Those that were told that the batch needs them.
    needed: ReplicaSet,
    pub ask_ns: Option<u64>,
}

/// For each acceptor, by its index, a number up to which it needs no batch from a backlog.
#[derive(Default)]
pub(super) struct Positions([u64; 2 * REPLICAS_MAX as usize]);

impl Positions {
    pub(super) fn note(&mut self, index: usize, number: u64) {
        if let Some(position) = self.0.get_mut(index) {
            *position = number.max(*position);
        }
    }
}

impl Round {
    /// A replica has deferred the batch.
    pub(super) fn on_lagging(&mut self, now_ns: u64, index: usize) {
        if self.waiting.contains(index) {
            self.waiting = self.waiting.without(only(index));
            self.lagging.replicas = self.lagging.replicas.union(only(index));
            let at_ns = now_ns + ASK_AGAIN_NS + self.transfer_ns();
            self.lagging.ask_ns.get_or_insert(at_ns);
        }
    }

    /// Adds replicas to the needed ones, until the batch and its commands have enough.
    fn choose_needed(&mut self, idle: ReplicaSet, wanted: Needs) {
        let mut needed = self.lagging.needed.intersection(self.waiting);
        for index in idle.iter() {
            let expected = self.acked.union(needed);
            if !self.needs.are_met_by(expected) || !wanted.are_met_by(expected) {
                needed = needed.union(only(index));
            }
        }
        self.lagging.needed = needed;
    }
}

impl Term {
    /// The number up to which every replica has the batches, as far as this term knows.
    pub(super) fn replicated(&self, cx: &Scope<'_>) -> u64 {
        let excluded = &cx.rings.rings().excluded;
        let positions = self.acceptors.nodes().iter().zip(self.positions.0);
        let counted = positions.filter(|(node, _)| !excluded.contains(node));
        counted.map(|(_, number)| number).min().unwrap_or(0)
    }

    /// Sends an undecided batch to the lagging replicas again, if that is due.
    pub(super) fn ask_lagging(&mut self, cx: &mut Scope<'_>) {
        let now_ns = cx.now.mono_ns;
        let Some((round, proposal)) = &mut self.proposed else {
            return;
        };
        if round
            .lagging
            .ask_ns
            .take_if(|at_ns| *at_ns <= now_ns)
            .is_none()
        {
            return;
        }
        self.has_progressed = true;
        let idle = round.lagging.replicas.without(round.waiting);
        round.choose_needed(idle, proposal.wanted);
        let awaits_them = !round.is_met() && round.needs.are_met_by(round.acked.union(idle));
        if awaits_them && now_ns < round.started_ns + WAIT_NS_MAX {
            round.restart_timeout(cx);
        }
        let mut request = round.request.clone();
        for index in idle.iter() {
            request.is_needed = round.lagging.needed.contains(index);
            if cx.ask_replica(self.acceptors.nodes()[index], &request) {
                round.on_sent(now_ns, only(index));
            } else {
                round.lagging.ask_ns = Some(now_ns + ASK_AGAIN_NS);
            }
        }
    }
}
