//! Outgoing messages: their envelopes, their addresses, and their copies for relays.

use bytes::Bytes;
use mds_types::{ClusterId, NodeId};

use super::local::LocalNode;
use super::pieces::Pieces;
use super::relay::{Relays, draw_relays, mark_relayed};
use crate::bootstrap_plan::BootstrapPlan;
use crate::outbox::Outgoing;
use crate::wire::{Body, Envelope, Relay};

/// Encodes the messages in the outbox.
pub(super) struct Encoder<'a> {
    pub(super) local: &'a mut LocalNode,
    pub(super) pieces: &'a mut Pieces,
    pub(super) relays: &'a mut Relays,
    /// This node's wall clock.
    pub(super) clock_us: u64,
    /// It has the addresses of members that gossip and Raft do not know yet.
    pub(super) plan: Option<&'a BootstrapPlan>,
}

impl Encoder<'_> {
    /// Empties the outbox. Returns each message encoded, with its receiver and address.
    pub(super) fn take_messages(&mut self) -> Vec<(NodeId, String, Bytes)> {
        let queued = self.local.outbox.take();
        if !self.local.is_running() {
            return Vec::new();
        }
        let mut messages = Vec::with_capacity(queued.len());
        for mut message in queued {
            let level = || self.local.consensus.state(|state| state.level);
            self.pieces.offer(&mut message, level, self.local.now_ns);
            (self.local.distances).sent(message.to, &message.body, self.local.now_ns);
            for (node, relay) in self.relays_of(&message).unwrap_or_default() {
                if let Some(addr) = self.address(node)
                    && let Some(bytes) = self.envelope(self.local.cluster(), node, relay)
                {
                    messages.push((node, addr, bytes));
                }
            }
            let Some(addr) = message.addr.or_else(|| self.address(message.to)) else {
                self.local.counters.shed_messages += 1;
                continue;
            };
            let cluster = message.cluster.unwrap_or_else(|| self.local.cluster());
            if let Some(bytes) = self.envelope(cluster, message.to, message.body) {
                messages.push((message.to, addr, bytes));
            }
        }
        messages
    }

    /// The copies of a message for relays, if the link to its receiver seems to be broken.
    fn relays_of(&mut self, message: &Outgoing) -> Option<Vec<(NodeId, Body)>> {
        let to = message.to;
        let hops = self.relays.hops_for(message, self.local.now_ns)?;
        let body = mark_relayed(message.body.clone());
        let envelope = self.envelope(self.local.cluster(), to, body)?;
        if !self.relays.may_forward(&envelope) {
            return None;
        }
        let relay = Relay {
            to,
            addr: message.addr.clone(),
            hops,
            hops_taken: 1,
            envelope: envelope.to_vec(),
        };
        let nodes = choose_relays(self.local, &[to]).into_iter();
        Some(
            nodes
                .map(|node| (node, Body::Relay(relay.clone())))
                .collect(),
        )
    }

    /// Encodes a message with this cluster ID.
    fn envelope(&self, cluster: ClusterId, to: NodeId, body: Body) -> Option<Bytes> {
        let local = &self.local;
        let envelope = Envelope {
            cluster,
            from: local.me,
            from_boot: local.start.boot,
            from_nonce: local.start.nonce,
            reply_addr: local.config.info.peer_addr.clone(),
            clock_us: self.clock_us,
            to,
            to_nonce: local.consensus.agreed_start(to),
            body,
        };
        match envelope.encode() {
            Ok(bytes) => Some(bytes.into()),
            Err(error) => {
                tracing::error!(%error, "cannot encode a control message");
                None
            }
        }
    }

    /// A node's address: from gossip or Raft, else from the bootstrap plan.
    fn address(&self, node: NodeId) -> Option<String> {
        self.local.address(node).or_else(|| {
            let planned = self.plan?.peer_addr(node);
            planned.filter(|addr| !addr.is_empty()).map(str::to_owned)
        })
    }
}

/// Chooses a few reachable members as relays.
fn choose_relays(local: &mut LocalNode, except: &[NodeId]) -> Vec<NodeId> {
    let reachable_nodes: Vec<NodeId> = local.reachable_nodes().collect();
    draw_relays(reachable_nodes, except, &mut local.rng)
}

/// Forwards a message to its receiver, and to further relays if it has hops left.
pub(super) fn forward(local: &mut LocalNode, from: NodeId, relay: Relay) {
    let to = relay.to;
    let mut next = vec![to];
    if relay.may_widen() {
        next.extend(choose_relays(local, &[from, to]));
    }
    let relay = relay.further();
    for node in next {
        let body = Body::Relay(relay.clone());
        match relay.addr.clone().filter(|_| node == to) {
            Some(addr) => local.outbox.send_to_start(node, addr, body),
            None => local.outbox.send(node, body),
        }
    }
}
