//! Incoming messages: which are accepted from which sender, and which part handles them.
//!
//! A reply goes to the address in the request, not to the one that gossip knows. A directory and
//! its copy have the same node ID, and each must get its own reply.

use bytes::Bytes;
use mds_disk::datadir::KEEP;
use mds_raft::Sender;
use mds_raft::state::{Command, REMOVED, start_number_used};
use mds_types::NodeId;

use super::Control;
use super::local::LocalNode;
use super::pieces::Next;
use super::relay::split_request_id;
use super::requests::force_new_cluster;
use super::send::forward;
use crate::wire::{Body, Envelope, Relay};

/// Which start of a node has sent a message.
#[derive(Clone, Copy)]
struct Origin {
    node: NodeId,
    boot: u64,
    nonce: u64,
}

impl Origin {
    /// Whether a later start of its node is committed.
    fn is_superseded(self, local: &LocalNode) -> bool {
        local
            .committed_start(self.node)
            .is_some_and(|(boot, nonce)| {
                self.boot < boot || (self.boot == boot && self.nonce != nonce)
            })
    }

    /// Whether this is the latest committed start of its node.
    fn is_present(self, local: &LocalNode) -> bool {
        local.committed_start(self.node) == Some((self.boot, self.nonce))
    }

    /// Whether it may propose this command: its own start, which the state machine checks, or a
    /// report about itself.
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
            | Command::WithdrawDamage { member, .. }
            | Command::ReportStore { member, .. } => *member == self.node && self.is_present(local),
            _ => false,
        }
    }
}

impl Control {
    /// Takes a control message. Only its envelope is checked, not its connection.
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

    /// Takes a message that came directly or through relays.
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
        // A copy that was taken before its original joined the cluster belongs to none, and is not
        // invited again.
        let is_ours = cluster == local.cluster() || local.cluster().is_none();
        if is_ours && !local.start.remembers(envelope.to_nonce) {
            return local.refuse(start_number_used(local.start.boot));
        }
        // A plan is sent to a former cluster, so its transfer may cross clusters.
        let is_related =
            || cluster == local.cluster() || force_new_cluster::comes_from(local, cluster);
        let now_ns = local.now_ns;
        let next = match envelope.body {
            Body::Offer(offer) if is_related() => self.pieces.on_offer(from, offer, now_ns),
            Body::Piece {
                digest,
                offset,
                bytes,
            } if is_related() => {
                self.force_new_cluster.on_piece(now_ns);
                self.pieces.on_piece(from, digest, offset, &bytes, now_ns)
            }
            body => Some(Next::Deliver(body)),
        };
        let body = match next {
            Some(Next::Deliver(body)) => body,
            Some(Next::Fetch(request)) => return local.outbox.send_to_start(from, addr, request),
            None => return,
        };
        match body {
            Body::Offer(_) | Body::Piece { .. } => local.counters.foreign_messages += 1,
            Body::FetchPiece { digest, offset } => {
                if let Some(piece) = self.pieces.piece(from, addr, digest, offset, now_ns) {
                    local.outbox.push(piece);
                }
            }
            Body::SwitchCluster { plan } => {
                self.force_new_cluster.on_plan(local, from, addr, *plan)
            }
            _ if force_new_cluster::comes_from(local, cluster) => {
                force_new_cluster::answer_former(local, from, addr, cluster, None);
            }
            // These two are how nodes find out that they are of different clusters.
            Body::Invite { plan } => self.bootstrap.on_invite(local, from, addr, cluster, plan),
            Body::Invited { cluster } => {
                self.relays.answered(from, is_direct, now_ns);
                self.bootstrap.on_invited(local, from, cluster);
            }
            // Before there is a cluster.
            Body::RequestFounderVote { asked_ns } => {
                let inits = &mut self.bootstrap.inits;
                inits.on_vote_request(local, (from, origin.nonce), addr, asked_ns);
            }
            Body::FounderVote { asked_ns, vote } => {
                self.bootstrap.on_vote(local, from, asked_ns, vote)
            }
            Body::ReleaseVote { until_ns } => {
                let inits = &mut self.bootstrap.inits;
                inits.on_vote_released(from, origin.nonce, until_ns)
            }
            Body::WhichStart if origin.is_superseded(local) => {
                let outbox = &local.outbox;
                outbox.send_to_start(from, addr, Body::SupersededStart);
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
                local.notify_removed(from, Some(addr));
            }
            // The state machine checks an announcement, and even a superseded sender needs the
            // result.
            Body::Propose { id, command } if origin.may_propose(local, &command) => {
                propose_for(local, from, addr, id, command);
            }
            Body::Propose { .. } => local.counters.malformed_messages += 1,
            Body::Proposed { id, outcome } => {
                local.distances.answered(from, id, local.now_ns);
                self.announcer.on_proposed(local, id, outcome);
            }
            Body::SupersededStart => self.announcer.doubt(),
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
                let outbox = &local.outbox;
                outbox.send_to_start(from, addr, Body::SupersededStart);
            }
            // The start is not superseded, so its invitation or log will arrive.
            Body::WhichStart => {}
            Body::WantEpoch { epoch } => self.leader.want_epoch(epoch),
            Body::RingRequest {
                id,
                change_id,
                change,
            } => self
                .ring_changes
                .on_request(local, (from, addr), id, change_id, &change),
            Body::RingReply { id, outcome } => self.ring_changes.on_reply(local, id, outcome),
            Body::AskSurvivor { key, acts } => {
                self.force_new_cluster
                    .on_survivor_asked(local, from, addr, key, acts);
            }
            Body::SurvivorSays { key, said } => {
                self.force_new_cluster
                    .on_survivor_said(local, from, key, said);
            }
            Body::SupportsLevel { level } if origin.is_present(local) => {
                self.levels.heard(from, origin.nonce, level);
            }
            // The sender repeats it once its start is committed.
            Body::SupportsLevel { .. } => {}
            Body::LeadersLog { applied, chain } => {
                if local.consensus.leader() == Some(from) {
                    local.log_check.heard(applied, chain);
                }
            }
            Body::RaftRequest { id, rpc } => local.consensus.on_request(from, addr, id, rpc),
            Body::Relay(relay) => self.on_relay(from, relay),
            Body::RaftReply { id, reply } => {
                let (was_direct, id) = split_request_id(id);
                self.relays.answered(from, is_direct && was_direct, now_ns);
                let distance = local.distances.answered(from, id, local.now_ns);
                local.consensus.set_distance(from, distance);
                let start = Sender {
                    boot: origin.boot,
                    nonce: origin.nonce,
                    addr,
                };
                local.consensus.on_reply(from, start, id, reply);
            }
        }
    }

    /// Forwards a relayed message, or unwraps it if it is for this node.
    fn on_relay(&mut self, from: NodeId, relay: Relay) {
        let local = &mut self.local;
        if !self.relays.may_forward(&relay.envelope) {
            return;
        }
        if relay.to != local.me {
            return forward(local, from, relay);
        }
        let Some(inner) = Envelope::decode(&relay.envelope) else {
            local.counters.malformed_messages += 1;
            return;
        };
        if inner.from != local.me && !matches!(inner.body, Body::Relay(_)) {
            self.relays.on_relayed(inner.from, relay.hops, local.now_ns);
            self.on_envelope(inner, false);
        }
    }
}

/// Proposes another node's command, and replies with the outcome.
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
