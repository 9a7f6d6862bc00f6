//! A write crosses the link to another region once.
//!
//! The coordinator sends it to one replica there, the *relay*, which passes it on to the others.
//! Each of them acknowledges it straight to the coordinator, so the relay keeps no state.
//!
//! **Invariants**
//!
//! 1. A replica counts only by its own acknowledgement.
//! 2. It acknowledges only on a link of the coordinator's start that has sent the write. Request
//!    ids begin again at every start. So a coordinator first tells each replica its start number.
//! 3. If a replica has answered nothing that went through its relay for a while, the coordinator
//!    sends the write directly. It does not while the link is merely busy, which would triple the
//!    load. The replica may get two copies, so its refusal of one proves nothing about the other.

use std::collections::{BTreeMap, BTreeSet};

use mds_protocol::quorum::ReplicaSet;
use mds_types::limits::REPLICAS_MAX;
use mds_types::{NodeId, planted};

use super::Pending;
use crate::api::Now;
use crate::net::exchange::Encoded;
use crate::net::links::LinkId;
use crate::rings::Replicas;
use crate::wire::{Message, Purpose, Put, Relay};
use crate::{Core, Hooks};

/// Beyond two round trips, the replicas behind a relay have this long to sync and acknowledge.
const RELAY_PATIENCE_NS: u64 = 200_000_000;

/// What coordinators and replicas know of each other's links.
#[derive(Debug, Default)]
pub(crate) struct Relays {
    /// The peers that have been told this node's start number on the present link.
    introduced: BTreeSet<NodeId>,
    /// The start number of each coordinator, and its link to this node.
    origins: BTreeMap<NodeId, (u64, LinkId)>,
    /// When a replica has last answered a write that took this route, monotonic nanoseconds.
    answered_ns: BTreeMap<Route, u64>,
}

/// How a write reaches a replica.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Route {
    pub(super) relay: NodeId,
    pub(super) replica: NodeId,
}

impl Relays {
    /// This node has dialled a new link to a peer.
    pub(crate) fn on_dialled(&mut self, peer: NodeId) {
        self.introduced.remove(&peer);
    }

    pub(crate) fn retain(&mut self, is_member: impl Fn(&NodeId) -> bool) {
        self.introduced.retain(&is_member);
        self.origins.retain(|node, _| is_member(node));
        (self.answered_ns).retain(|it, _| is_member(&it.relay) && is_member(&it.replica));
    }

    /// A replica has answered a write that has these routes.
    #[inline]
    pub(super) fn note_answer(&mut self, now: Now, routes: &[Route], from: NodeId) {
        if let Some(route) = routes.iter().find(|it| it.replica == from) {
            self.answered_ns.insert(*route, now.mono_ns);
        }
    }
}

impl Core {
    /// Whether writes to other regions go through relays.
    #[inline]
    pub(super) fn uses_relays(&self) -> bool {
        !self.rings.config().regions.is_empty()
    }

    /// Sends a new write through a relay in each other region. Returns the replicas that it has
    /// been sent to in this way, the relays included.
    pub(super) fn send_through_relays(
        &mut self,
        now: Now,
        (id, replicas): (u64, &Replicas),
        record: &mut Encoded<'_>,
        timeout_ms: u32,
    ) -> ReplicaSet {
        let (mut sent, mut routes) = (ReplicaSet::EMPTY, Vec::new());
        let nodes = replicas.nodes();
        for region in self.rings.distant_regions(replicas) {
            let region: ReplicaSet = region
                .iter()
                .filter(|it| self.introduce(nodes[*it]))
                .collect();
            let Some(relay) = self
                .preferred(replicas, region)
                .filter(|_| region.len() > 1)
            else {
                continue;
            };
            let targets = region.without(ReplicaSet::from_iter([relay]));
            let put = Put {
                id,
                topology: self.rings.version().0,
                timeout_ms,
                purpose: Purpose::Write as i32,
                record: record.bytes(),
                is_traced: false,
            };
            let message = Message::Relay(Relay {
                put: Some(put),
                boot: self.view.my_boot,
                targets: targets.iter().map(|index| nodes[index].0).collect(),
                origin: 0,
            });
            if self.links.send(nodes[relay], &message).is_ok() {
                sent = sent.union(planted!(RelayedAndSent => region.without(targets), else region));
                let (relay, targets) = (nodes[relay], targets.iter().map(|index| nodes[index]));
                routes.extend(targets.map(|replica| Route { relay, replica }));
            }
        }
        self.await_routes(now, id, routes);
        sent
    }

    /// How long a replica behind a relay may be silent.
    fn patience_ns(&self, route: &Route) -> u64 {
        2 * self.distance(route.relay).as_nanos() as u64 + RELAY_PATIENCE_NS
    }

    /// Lets a write wait for the replicas behind relays, and looks at them again later.
    fn await_routes(&mut self, now: Now, id: u64, routes: Vec<Route>) {
        if let Some(wait_ns) = routes.iter().map(|it| self.patience_ns(it)).max()
            && let Some(Pending::Write(op)) = self.pending.get_mut(id)
        {
            op.routes = routes;
            self.hedging.due.insert(now.mono_ns + wait_ns, id);
        }
    }

    /// Tells a replica this node's start number, unless it knows it. False if it cannot be reached.
    fn introduce(&mut self, node: NodeId) -> bool {
        if !self.links.is_usable(node) {
            return false;
        }
        let greeting = || Relay {
            boot: self.view.my_boot,
            ..Relay::default()
        };
        self.relays.introduced.contains(&node)
            || self.links.tell(node, &Message::Relay(greeting()))
                && self.relays.introduced.insert(node)
    }

    /// Sends a write directly to the replicas whose route has failed: all that have been silent, or
    /// those behind the relay that is `lost`.
    pub(super) fn bypass_relays(&mut self, now: Now, id: u64, lost: Option<NodeId>) {
        let (record, replicas, deadline_ns, mut routes) = match self.pending.get_mut(id) {
            Some(Pending::Write(op)) if !op.routes.is_empty() => {
                let (waiting, mut routes) =
                    (op.quorum.outstanding(), std::mem::take(&mut op.routes));
                routes.retain(|it| {
                    op.replicas
                        .index_of(it.replica)
                        .is_some_and(|it| waiting.contains(it))
                });
                (op.record.clone(), op.replicas, op.deadline_ns, routes)
            }
            _ => return,
        };
        let has_failed = |route: &mut Route| match lost {
            Some(lost) => route.relay == lost,
            None if planted!(SilentRelayAwaited) => false,
            None => {
                let answered_ns = self.relays.answered_ns.get(route);
                answered_ns.is_none_or(|at_ns| at_ns + self.patience_ns(route) <= now.mono_ns)
            }
        };
        let failed: Vec<Route> = routes.extract_if(.., has_failed).collect();
        if let Some(Pending::Write(op)) = self.pending.get_mut(id) {
            let indexes = failed.iter().filter_map(|it| replicas.index_of(it.replica));
            op.note_sent_twice(indexes.collect());
        }
        let timeout_ms = (deadline_ns.saturating_sub(now.mono_ns) / 1_000_000) as u32;
        let mut encoded = Encoded::new(&record);
        for route in failed {
            // If this fails, the relayed copy may still arrive before the deadline.
            self.send_put(route.replica, id, &mut encoded, Purpose::Write, timeout_ms);
        }
        self.await_routes(now, id, routes);
    }

    /// Takes a write from its coordinator and passes it on, or takes it from a relay.
    pub(crate) fn on_relay(&mut self, hooks: &mut dyn Hooks, now: Now, link: LinkId, relay: Relay) {
        let Some((peer, _)) = self.links.peer(link) else {
            return;
        };
        let (Relay { put, boot, .. }, origins) = (&relay, &mut self.relays.origins);
        let reply_link = match NodeId(relay.origin) {
            NodeId(0) => {
                let known = origins.entry(peer).or_insert((*boot, link));
                *known = (*boot, link).max(*known);
                Some(link)
            }
            origin => origins
                .get(&origin)
                .filter(|it| it.0 == *boot)
                .map(|it| it.1),
        };
        let (Some(put), Some(reply_link)) = (put, reply_link) else {
            return;
        };
        let passed_on = Message::Relay(Relay {
            put: Some(put.clone()),
            boot: *boot,
            targets: Vec::new(),
            origin: peer.0,
        });
        for &target in relay.targets.iter().take(REPLICAS_MAX.into()) {
            self.links.tell(NodeId(target), &passed_on);
        }
        self.on_peer_request(hooks, now, reply_link, Message::Put(put.clone()));
    }
}
