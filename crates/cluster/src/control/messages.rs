//! Messages in and out: what is accepted from whom, and where to send.
//!
//! Answers go to the address that the question names, not to the one that gossip knows: of a
//! directory and its copy each has to hear its own verdict.

use bytes::Bytes;
use mds_disk::datadir::KEEP;
use mds_raft::Sender;
use mds_raft::state::{ClusterState, Command, REMOVED, start_number_used};
use mds_types::{ClusterId, NodeId};

use super::detour::{draw_relays, number_asked, round_about};
use super::local::LocalNode;
use super::{Control, reform, ring};
use crate::outbox::Outgoing;
use crate::wire::{Body, Envelope, Relay};

/// Which start of a node has sent a message.
#[derive(Clone, Copy)]
struct Origin {
    node: NodeId,
    boot: u64,
    nonce: u64,
}

impl Origin {
    /// Whether this start is known to be over.
    fn is_superseded(self, local: &LocalNode) -> bool {
        let is_over = |state: &ClusterState| {
            let member = state.members.get(&self.node);
            member.is_some_and(|member| {
                self.boot < member.boot
                    || (self.boot == member.boot && self.nonce != member.boot_nonce)
            })
        };
        local.consensus.state(is_over) == Some(true)
    }

    /// Whether this is the start of its node that the cluster has agreed on last.
    fn is_present(self, local: &LocalNode) -> bool {
        let is_it = |state: &ClusterState| {
            let member = state.members.get(&self.node);
            member.is_some_and(|member| (member.boot, member.boot_nonce) == (self.boot, self.nonce))
        };
        local.consensus.state(is_it) == Some(true)
    }

    /// Whether it may have this agreed on: its own start, which the state machine judges, and what
    /// it reports of itself.
    fn may_propose(self, local: &LocalNode, command: &Command) -> bool {
        match command {
            Command::Announce {
                member,
                boot,
                nonce,
                ..
            } => {
                (member.incarnation.node_id(), *boot, *nonce) == (self.node, self.boot, self.nonce)
            }
            Command::Ack { member, .. }
            | Command::Ready { member, .. }
            | Command::ReportStore { member, .. } => *member == self.node && self.is_present(local),
            _ => false,
        }
    }
}

impl Control {
    /// Takes a control message. It is judged by its own words; what it came through does not
    /// matter.
    pub fn on_message(&mut self, mono_ns: u64, bytes: Bytes) {
        self.advance(mono_ns);
        if !self.local.is_running() {
            return;
        }
        match Envelope::decode(&bytes) {
            Some(envelope) if envelope.from != self.local.me => self.on_envelope(envelope, true),
            _ => self.local.counters.malformed_messages += 1,
        }
    }

    /// Takes a message that came directly, or by way of others.
    fn on_envelope(&mut self, envelope: Envelope, is_direct: bool) {
        let local = &mut self.local;
        if envelope.to != local.me {
            local.counters.malformed_messages += 1;
            return;
        }
        let (from, cluster, addr) = (envelope.from, envelope.cluster, envelope.reply_addr);
        let origin = Origin {
            node: from,
            boot: envelope.from_boot,
            nonce: envelope.from_nonce,
        };
        if origin.is_present(local) {
            self.clocks.heard(from, local.now_ns, envelope.clock_us);
        }
        // A copy from before its original learnt of the cluster belongs to none, and is not invited
        // again.
        let is_ours = cluster == local.cluster() || local.cluster().is_none();
        if is_ours && !local.start.remembers(envelope.to_nonce) {
            return local.refuse(start_number_used(local.start.boot));
        }
        match envelope.body {
            Body::GoOver { plan } => self.reforming.on_plan(local, from, addr, *plan),
            _ if reform::comes_from(local, cluster) => {
                reform::answer_former(local, from, addr, cluster, None);
            }
            // These two are how nodes find out that they are of different clusters.
            Body::Invite { plan } => self.birth.on_invite(local, from, addr, cluster, plan),
            Body::Invited { cluster } => {
                self.detours.answered(from, is_direct);
                self.birth.on_invited(local, from, cluster);
            }
            // Before there is a cluster.
            Body::MayFound { asked_ns } => {
                let start = (from, origin.nonce);
                self.birth.on_may_found(local, start, addr, asked_ns);
            }
            Body::Word { asked_ns, word } => self.birth.on_word(local, from, asked_ns, word),
            Body::WordBack { until_ns } => self.birth.on_taken_back(from, origin.nonce, until_ns),
            Body::WhichStart if origin.is_superseded(local) => {
                local
                    .outbox
                    .send_to_start(from, addr, Body::SupersededStart);
            }
            _ if cluster != local.cluster() || cluster.is_none() => {
                local.counters.foreign_messages += 1;
                tracing::debug!(%from, %cluster, "dropped a message from another cluster");
            }
            Body::Removed { incarnation } => {
                if incarnation == local.home.identity().incarnation {
                    local.refuse(REMOVED.to_owned());
                }
            }
            _ if local.consensus.state(|state| state.is_removed(from)) == Some(true) => {
                local.counters.stale_messages += 1;
                local.tell_removed(from, Some(addr));
            }
            // The state machine judges an announcement, and its sender has to hear the verdict.
            Body::Propose { id, command } if origin.may_propose(local, &command) => {
                propose_for(local, from, addr, id, command);
            }
            Body::Propose { .. } => local.counters.malformed_messages += 1,
            Body::Proposed { id, outcome } => self.announcing.on_proposed(local, id, outcome),
            Body::SupersededStart => self.announcing.doubt(),
            Body::LogReverted { boot, nonce, index } => {
                if (boot, nonce) == (local.start.boot, local.start.nonce) {
                    local.refuse(format!(
                        "this data directory is a copy or was restored from a backup: its log \
                         lacks entries up to {index} that this node had acknowledged. {KEEP}"
                    ));
                }
            }
            _ if origin.is_superseded(local) => {
                local.counters.stale_messages += 1;
                local
                    .outbox
                    .send_to_start(from, addr, Body::SupersededStart);
            }
            // It is not over: what its sender waits for will come.
            Body::WhichStart => {}
            Body::WantEpoch { epoch } => self.leading.want_epoch(epoch),
            Body::RingRequest {
                id,
                change_id,
                change,
            } => ring::on_request(local, from, addr, id, change_id, &change),
            Body::RingReply { id, outcome } => self.ring_changes.on_reply(local, id, outcome),
            Body::AskSurvivor { key, acts } => {
                self.reforming
                    .on_survivor_asked(local, from, addr, key, acts);
            }
            Body::SurvivorSays { key, said } => {
                self.reforming.on_survivor_said(local, from, key, said);
            }
            Body::Knows { level } if origin.is_present(local) => {
                self.knowledge.heard(from, origin.nonce, level);
            }
            // It says so again.
            Body::Knows { .. } => {}
            Body::RaftRequest { id, rpc } => local.consensus.on_request(from, addr, id, rpc),
            Body::Relay(relay) => self.on_relay(from, relay),
            Body::RaftReply { id, reply } => {
                let (was_direct, id) = number_asked(id);
                self.detours.answered(from, is_direct && was_direct);
                let start = Sender {
                    boot: origin.boot,
                    nonce: origin.nonce,
                    addr,
                };
                local.consensus.on_reply(from, start, id, reply);
            }
        }
    }

    /// Something that is to be passed on, or has arrived so.
    fn on_relay(&mut self, from: NodeId, relay: Relay) {
        let local = &mut self.local;
        if !self.detours.may_pass(&relay.envelope) {
            return;
        }
        if relay.to != local.me {
            return pass_on(local, from, relay);
        }
        let Some(inner) = Envelope::decode(&relay.envelope) else {
            local.counters.malformed_messages += 1;
            return;
        };
        if inner.from != local.me && !matches!(inner.body, Body::Relay(_)) {
            self.detours
                .came_round(inner.from, relay.steps, local.now_ns);
            self.on_envelope(inner, false);
        }
    }

    /// Takes what is to be sent, each message in its encoded form and with its address.
    pub(super) fn outgoing_messages(&mut self) -> Vec<(NodeId, String, Bytes)> {
        let queued = self.local.outbox.take();
        if !self.local.is_running() {
            return Vec::new();
        }
        let mut messages = Vec::with_capacity(queued.len());
        for message in queued {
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

    /// What others are to pass on so that this message gets to its receiver, should the link to it
    /// be broken.
    fn relays_of(&mut self, message: &Outgoing) -> Option<Vec<(NodeId, Body)>> {
        let to = message.to;
        let steps = self.detours.steps_for(message, self.local.now_ns)?;
        let body = round_about(message.body.clone());
        let envelope = self.envelope(self.local.cluster(), to, body)?;
        if !self.detours.may_pass(&envelope) {
            return None;
        }
        let relay = Relay {
            to,
            addr: message.addr.clone(),
            steps,
            taken: 1,
            envelope: envelope.to_vec(),
        };
        let nodes = relays(&mut self.local, &[to]).into_iter();
        Some(
            nodes
                .map(|node| (node, Body::Relay(relay.clone())))
                .collect(),
        )
    }

    /// A message in its encoded form, as if this node were part of that cluster.
    fn envelope(&self, cluster: ClusterId, to: NodeId, body: Body) -> Option<Bytes> {
        let local = &self.local;
        let envelope = Envelope {
            cluster,
            from: local.me,
            from_boot: local.start.boot,
            from_nonce: local.start.nonce,
            reply_addr: local.config.info.peer_addr.clone(),
            clock_us: self.clocks.own_us(),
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

    /// How to reach a node: as gossip or Raft say, else as it was planned.
    fn address(&self, node: NodeId) -> Option<String> {
        self.local.address(node).or_else(|| {
            let planned = self.birth.plan()?.peer_addr(node);
            planned.filter(|addr| !addr.is_empty()).map(str::to_owned)
        })
    }
}

/// A few members in reach that may pass something on.
fn relays(local: &mut LocalNode, except: &[NodeId]) -> Vec<NodeId> {
    let in_reach: Vec<NodeId> = local.in_reach().collect();
    draw_relays(in_reach, except, &mut local.rng)
}

/// Passes a message on to its receiver, and to others if it may take another step between.
fn pass_on(local: &mut LocalNode, from: NodeId, relay: Relay) {
    let to = relay.to;
    let mut next = vec![to];
    if relay.may_widen() {
        next.extend(relays(local, &[from, to]));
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

/// Has a command of another node agreed on, if this one leads, and tells it what came of it.
fn propose_for(local: &mut LocalNode, from: NodeId, addr: String, id: u64, command: Command) {
    let Some(answering) = local.consensus.begin_answer() else {
        return;
    };
    let outbox = local.outbox.clone();
    local.consensus.propose(command, move |outcome| {
        outbox.send_to_start(from, addr, Body::Proposed { id, outcome });
        drop(answering);
    });
}
