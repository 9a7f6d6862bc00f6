//! A batch crosses the link to another region once.
//!
//! The sequencer sends its batches and commits to one replica there, the *relay*. That one passes
//! them on to the others, and returns their answers.
//!
//! **Invariants**
//!
//! 1. A replica counts only by its own answer to that request.
//! 2. A batch that overtakes another makes the replica lag. So a replica is put behind a relay only
//!    while no batch is on its way to it.
//! 3. If the relay is lost, or cannot reach a replica, the sequencer sends that replica all
//!    unacknowledged batches again, directly and in their order. A second copy has no effect.

use std::collections::BTreeMap;

use mds_protocol::quorum::ReplicaSet;
use mds_types::NodeId;
use mds_types::limits::REPLICAS_MAX;

use super::mailbox::Scope;
use super::round::only;
use super::term::Term;
use crate::store_io::ReplyTo;
use crate::wire::{SequenceReply, SequenceRequest, Status, Step};

/// A replica that a relay has failed gets its batches directly for at least this long.
const DIRECT_NS: u64 = 10_000_000_000;

/// The requests whose answers a relay waits for, at most. Beyond them it forgets the oldest.
const PASSED_ON_MAX: usize = 64 * 1024;

/// The way of a sequencer's batches to each acceptor, by its index.
#[derive(Default)]
pub(super) struct Routes {
    /// The relay of those that have one.
    relays: BTreeMap<usize, usize>,
    /// Until when those that a relay has failed get none.
    direct_until_ns: BTreeMap<usize, u64>,
}

impl Routes {
    /// The relays, and the acceptors behind them.
    pub(super) fn involved(&self) -> ReplicaSet {
        let pairs = self.relays.iter();
        pairs
            .flat_map(|(target, relay)| [*target, *relay])
            .collect()
    }

    fn behind(&self, relay: usize) -> ReplicaSet {
        let targets = self.relays.iter().filter(|(_, it)| **it == relay);
        targets.map(|(target, _)| *target).collect()
    }
}

impl Term {
    /// Puts replicas of other regions behind a relay. Call it when no proposal is in flight.
    pub(super) fn choose_relays(&mut self, cx: &Scope<'_>) {
        if cx.rings.config().regions.is_empty() {
            return;
        }
        let (usable, nodes) = (cx.usable(&self.acceptors), self.acceptors.nodes());
        for region in cx.rings.distant_regions(&self.acceptors) {
            let routes = &mut self.routes;
            let relayed: ReplicaSet = routes.relays.keys().copied().collect();
            let direct = region.intersection(usable).without(relayed);
            let is_free = |index: &usize| {
                routes.behind(*index).is_empty()
                    && !self.late.awaits(*index)
                    && routes.direct_until_ns.get(index) <= Some(&cx.now.mono_ns)
            };
            let free: ReplicaSet = direct.iter().filter(is_free).collect();
            let able = (direct.iter()).filter(|it| !cx.ranking().is_impaired(nodes[*it]));
            let rank = |it: &usize| (routes.behind(*it).is_empty(), free.contains(*it));
            if let Some(relay) = able.min_by_key(rank) {
                let targets = free.without(only(relay));
                routes.relays.extend(targets.iter().map(|it| (it, relay)));
            }
        }
    }

    /// Sends a batch or a commit to these acceptors, and returns those that it is on its way to.
    pub(super) fn send_in_order(
        &mut self,
        cx: &mut Scope<'_>,
        request: &mut SequenceRequest,
        to: ReplicaSet,
    ) -> ReplicaSet {
        let (acceptors, mut sent) = (self.acceptors, ReplicaSet::EMPTY);
        let relayed: ReplicaSet = self.routes.relays.keys().copied().collect();
        let nodes = acceptors.nodes();
        for index in to.without(relayed).iter() {
            let targets = self.routes.behind(index).intersection(to);
            request.relay_to = targets.iter().map(|it| nodes[it].0).collect();
            if cx.ask_replica(nodes[index], request) {
                sent = sent.union(only(index)).union(targets);
            }
        }
        request.relay_to.clear();
        for index in to.intersection(relayed).without(sent).iter() {
            self.send_directly(cx, index);
            if cx.ask_replica(nodes[index], request) {
                sent = sent.union(only(index));
            }
        }
        sent
    }

    /// An acceptor is lost. Those behind it get their batches directly from now on.
    pub(super) fn bypass_relay(&mut self, cx: &mut Scope<'_>, index: usize) {
        self.routes.relays.remove(&index);
        for target in self.routes.behind(index).iter() {
            self.send_directly(cx, target);
        }
    }

    /// Takes an acceptor from behind its relay, if it has one, and repeats what it may have missed.
    pub(super) fn send_directly(&mut self, cx: &mut Scope<'_>, index: usize) {
        if self.routes.relays.remove(&index).is_none() {
            return;
        }
        (self.routes.direct_until_ns).insert(index, cx.now.mono_ns + DIRECT_NS);
        let proposed = self.proposed.iter().filter(|it| it.1.batch.is_some());
        let rounds = self.late.rounds().chain(proposed.map(|it| &it.0));
        for round in rounds.filter(|it| it.waiting.contains(index)) {
            cx.ask_replica(self.acceptors.nodes()[index], &round.request);
        }
        self.announce_ns.get_or_insert(cx.now.mono_ns);
        cx.wake_term();
    }
}

/// A request that a relay has passed on.
struct PassedOn {
    target: NodeId,
    /// The sequencer, and its ID for the request.
    origin: (ReplyTo, u64),
}

/// This node as the relay of a database.
#[derive(Default)]
pub(super) struct Relay {
    /// By this node's IDs for them.
    passed_on: BTreeMap<u64, PassedOn>,
}

impl Relay {
    /// Passes a request on to the replicas that it names.
    pub(super) fn pass_on(
        &mut self,
        cx: &mut Scope<'_>,
        from: ReplyTo,
        request: &mut SequenceRequest,
    ) {
        let (targets, origin) = (std::mem::take(&mut request.relay_to), (from, request.id));
        for target in targets.into_iter().take(REPLICAS_MAX.into()).map(NodeId) {
            request.id = cx.new_id();
            let it = PassedOn { target, origin };
            if target == cx.view.me || !cx.ask_replica(target, request) {
                it.report_failure(cx);
            } else if request.step != Step::Commit as i32 {
                self.passed_on.insert(request.id, it);
            }
            if self.passed_on.len() > PASSED_ON_MAX {
                self.passed_on.pop_first();
            }
        }
        request.id = origin.1;
    }

    /// Whether a reply answers a request that it has passed on.
    pub(super) fn awaits(&self, from: NodeId, reply: &SequenceReply) -> bool {
        (self.passed_on.get(&reply.id)).is_some_and(|it| it.target == from)
    }

    pub(super) fn on_reply(&mut self, cx: &mut Scope<'_>, reply: SequenceReply) {
        if let Some(it) = self.passed_on.remove(&reply.id) {
            it.answer(cx, reply);
        }
    }

    pub(super) fn on_peer_lost(&mut self, cx: &mut Scope<'_>, peer: NodeId) {
        for (_, it) in self.passed_on.extract_if(.., |_, it| it.target == peer) {
            it.report_failure(cx);
        }
    }
}

impl PassedOn {
    fn answer(&self, cx: &mut Scope<'_>, mut reply: SequenceReply) {
        (reply.id, reply.relayed_for) = (self.origin.1, Some(self.target.0));
        cx.answer_sequencer(self.origin.0, reply);
    }

    fn report_failure(&self, cx: &mut Scope<'_>) {
        let reply = SequenceReply {
            status: Status::Overloaded as i32,
            is_unrelayed: true,
            ..SequenceReply::default()
        };
        self.answer(cx, reply);
    }
}
