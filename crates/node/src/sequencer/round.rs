//! A round: one request of the sequencer to the replicas, until a quorum has answered.

use mds_dynamo::rings::Replicas;
use mds_protocol::quorum::{Needs, ReplicaSet};

use super::lagging::Lagging;
use super::mailbox::Scope;
use crate::wire::{SequenceRequest, Status};

/// A large message gets this much more time for each byte, which allows for 10 MB a second.
pub(super) const NS_PER_BYTE: u64 = 100;

/// A round that has asked only a quorum asks the other replicas after this long, and after five
/// quarters of the round trip to that quorum.
const HEDGE_NS: u64 = 5_000_000;

/// A replica that was busy is asked again after this long.
const RETRY_NS: u64 = 20_000_000;

#[derive(Debug)]
pub(super) struct Round {
    pub request: SequenceRequest,
    pub needs: Needs,
    /// By index among the acceptors.
    pub acked: ReplicaSet,
    pub waiting: ReplicaSet,
    pub lagging: Lagging,
    /// Those whose refusal will not change.
    barred: ReplicaSet,
    /// Those that it does not need unless others are slow.
    spare: ReplicaSet,
    pub started_ns: u64,
    pub deadline_ns: u64,
    /// The deadline without any time for slow disks.
    timeout_at_ns: u64,
    retry_ns: Option<u64>,
}

pub(super) fn only(index: usize) -> ReplicaSet {
    ReplicaSet::from_iter([index])
}

impl Round {
    /// Sends a request to the acceptors: at first only to `preferred`, if these are a quorum.
    pub(super) fn start(
        cx: &mut Scope<'_>,
        quorum: (&Replicas, Needs),
        request: SequenceRequest,
        preferred: ReplicaSet,
    ) -> Round {
        let mut round = Round::new(cx, quorum, request, preferred);
        round.send(cx, quorum.0, cx.usable(quorum.0).without(round.spare));
        round
    }

    /// A round whose request is not sent yet.
    pub(super) fn new(
        cx: &mut Scope<'_>,
        (acceptors, needs): (&Replicas, Needs),
        mut request: SequenceRequest,
        preferred: ReplicaSet,
    ) -> Round {
        request.id = cx.new_id();
        let (now_ns, usable) = (cx.now.mono_ns, cx.usable(acceptors));
        let spare = match needs.are_met_by(preferred.intersection(usable)) {
            true => usable.without(preferred),
            false => ReplicaSet::EMPTY,
        };
        let is_distant = !spare.is_empty() && cx.farthest_ns(acceptors) > 0;
        let quorum = || cx.nearest_quorum(cx.view.me, (acceptors, needs), usable.without(spare));
        let quorum_ns = is_distant.then(quorum).flatten().map_or(0, |it| it.1);
        let mut round = Round {
            started_ns: now_ns,
            deadline_ns: 0,
            timeout_at_ns: now_ns + cx.config.timeout_ns(None),
            request,
            needs,
            acked: ReplicaSet::EMPTY,
            waiting: ReplicaSet::EMPTY,
            lagging: Lagging::default(),
            barred: ReplicaSet::EMPTY,
            spare,
            retry_ns: (!spare.is_empty()).then_some(now_ns + HEDGE_NS + quorum_ns * 5 / 4),
        };
        round.timeout_at_ns += round.transfer_ns();
        round.deadline_ns = round.timeout_at_ns;
        round
    }

    /// Moves the deadline, as long as the round needs a slow replica. `needs`: what the cluster's
    /// W requires besides a majority.
    pub(super) fn allow_for_slow_disks(&mut self, cx: &Scope<'_>, needs: impl FnOnce() -> Needs) {
        let grace_ns = cx.grace_ns();
        if grace_ns > 0 && !(self.is_met() && needs().are_met_by(self.acked)) {
            let wanted_ns = cx.now.mono_ns + cx.config.timeout_ns(None);
            self.deadline_ns = wanted_ns.clamp(self.timeout_at_ns, self.timeout_at_ns + grace_ns);
        }
    }

    /// Gives the replicas the whole timeout again.
    pub(super) fn restart_timeout(&mut self, cx: &Scope<'_>) {
        self.timeout_at_ns = cx.now.mono_ns + cx.config.timeout_ns(None) + self.transfer_ns();
        self.deadline_ns = self.deadline_ns.max(self.timeout_at_ns);
    }

    /// The time that its size adds.
    pub(super) fn transfer_ns(&self) -> u64 {
        self.request.payload.len() as u64 * NS_PER_BYTE
    }

    fn send(&mut self, cx: &mut Scope<'_>, acceptors: &Replicas, to: ReplicaSet) {
        let is_sent = |index: &usize| cx.ask_replica(acceptors.nodes()[*index], &self.request);
        let sent = to.iter().filter(is_sent).collect();
        self.on_sent(cx.now.mono_ns, sent);
    }

    /// The request is on its way to these replicas.
    pub(super) fn on_sent(&mut self, now_ns: u64, to: ReplicaSet) {
        self.waiting = self.waiting.union(to);
        self.plan_retry(now_ns);
    }

    fn plan_retry(&mut self, now_ns: u64) {
        if !self.needs.are_met_by(self.acked.union(self.waiting)) {
            self.retry_ns = self.retry_ns.or(Some(now_ns + RETRY_NS));
        }
    }

    /// A replica has answered. False if it was not waited for.
    pub(super) fn on_reply(&mut self, now_ns: u64, index: usize, status: Status) -> bool {
        let was_awaited = self.waiting.contains(index);
        self.waiting = self.waiting.without(only(index));
        self.lagging.replicas = self.lagging.replicas.without(only(index));
        match status {
            _ if !was_awaited => return false,
            Status::Ok => self.acked = self.acked.union(only(index)),
            Status::Overloaded => {}
            _ => self.barred = self.barred.union(only(index)),
        }
        self.plan_retry(now_ns);
        true
    }

    /// Asks the replicas that have not answered, if that is due.
    pub(super) fn retry(&mut self, cx: &mut Scope<'_>, acceptors: &Replicas) {
        if self
            .retry_ns
            .take_if(|at_ns| *at_ns <= cx.now.mono_ns)
            .is_some()
        {
            let asked = self.acked.union(self.waiting);
            let spare = std::mem::take(&mut self.spare);
            let rest = match self.needs.are_met_by(asked) {
                true => spare,
                false => cx.usable(acceptors),
            };
            let rest = rest.without(self.lagging.replicas);
            self.send(cx, acceptors, rest.without(asked).without(self.barred));
        }
    }

    pub(super) fn is_met(&self) -> bool {
        self.needs.are_met_by(self.acked)
    }

    /// Whether no further answer can be expected.
    pub(super) fn is_exhausted(&self, now_ns: u64) -> bool {
        self.waiting.union(self.spare).is_empty() || now_ns >= self.deadline_ns
    }

    /// The replicas that have answered or still may.
    pub(super) fn possible(&self, cx: &Scope<'_>, acceptors: &Replicas) -> ReplicaSet {
        match cx.now.mono_ns < self.deadline_ns {
            true => self.acked.union(cx.usable(acceptors).without(self.barred)),
            false => self.acked,
        }
    }

    pub(super) fn next_deadline_ns(&self) -> u64 {
        let due = self.retry_ns.into_iter().chain(self.lagging.ask_ns);
        due.fold(self.deadline_ns, u64::min)
    }
}
