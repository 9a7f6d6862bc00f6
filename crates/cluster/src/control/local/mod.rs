//! The state that all parts of the control plane share: identity, time, gossip, Raft and the
//! outbox.
//!
//! Each part gets it as an argument. State that only one part needs belongs in that part.
//!
//! **Invariants**
//!
//! 1. Time is constant during a call from the shell, and never goes back.
//! 2. Once this start has ended, no task runs any more. The first reason is kept.

pub(crate) mod consensus;
mod distances;
mod due_change;
mod log_check;

use std::sync::Arc;

use mds_disk::Disk;
use mds_disk::datadir::{DataDir, note_start};
use mds_raft::state::{GOES_OVER, NewMember, RingChange};
use mds_raft::{LogStore, Machine, OpenMode};
use mds_types::random::SplitMix64;
use mds_types::{ClusterId, NodeId, planted};

use self::consensus::Consensus;
use self::distances::Distances;
use crate::admin::{AdminError, AdminReply};
use crate::config::{ControlConfig, ControlError};
use crate::gossip::{self, Gossip, GossipCounters};
use crate::outbox::Outbox;
use crate::view::{MemberStage, MemberState};
use crate::wire::Body;

/// What was refused or dropped since this start.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ControlCounters {
    /// Gossip's.
    pub gossip: GossipCounters,
    /// Messages of another cluster.
    pub foreign_messages: u64,
    /// Messages that are none of ours, or not for this node.
    pub malformed_messages: u64,
    /// Messages of starts that are over.
    pub stale_messages: u64,
    /// Messages not sent or not handled because too many waited, or no address was known.
    pub shed_messages: u64,
}

/// Which start of which node this is.
pub(crate) struct Start {
    pub(crate) boot: u64,
    /// Drawn at this start: tells two copies of one directory apart.
    pub(crate) nonce: u64,
    /// The nonces of this directory's earlier starts.
    pub(crate) earlier: Vec<u64>,
}

impl Start {
    /// Whether a committed start of this node is this one, or one that its directory remembers. If
    /// not, the directory is a copy that was taken before that start.
    pub(crate) fn remembers(&self, nonce: u64) -> bool {
        let remembers = nonce == self.nonce || self.earlier.contains(&nonce);
        nonce == 0 || remembers || planted!(CopyAccepted)
    }
}

/// Why this start is over.
enum End {
    /// Something broke.
    Failed(String),
    /// It may not be part of the cluster, or not any more.
    Refused(String),
}

/// This node at this start.
pub(crate) struct LocalNode {
    pub(crate) config: ControlConfig,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) home: DataDir,
    pub(crate) me: NodeId,
    pub(crate) start: Start,
    pub(crate) now_ns: u64,
    pub(crate) rng: SplitMix64,
    pub(crate) gossip: Gossip,
    pub(crate) consensus: Consensus,
    pub(crate) distances: Distances,
    pub(crate) log_check: log_check::LogCheck,
    pub(crate) due_change: due_change::DueChange,
    /// To other nodes.
    pub(crate) outbox: Outbox,
    /// To administrators, by the id that the request came with.
    pub(crate) answers: Vec<(u64, Result<AdminReply, AdminError>)>,
    pub(crate) counters: ControlCounters,
    end: Option<End>,
}

impl LocalNode {
    /// Draws the nonce of this start, and makes it durable before it is sent anywhere.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        home: DataDir,
        boot: u64,
        config: ControlConfig,
        now_ns: u64,
    ) -> Result<LocalNode, ControlError> {
        let mut rng = SplitMix64::new(config.seed);
        let nonce = rng.draw();
        let earlier = note_start(&*disk, nonce)?;
        let outbox = Outbox::default();
        let consensus = Consensus::new(rng.draw(), now_ns, outbox.clone());
        let gossip = Gossip::new(
            gossip::Me {
                incarnation: home.identity().incarnation,
                boot,
                nonce,
                cluster: home.identity().cluster,
                info: Arc::new(config.info.clone()),
            },
            &config.gossip,
            config.seeds.clone(),
            rng.split(),
            now_ns,
        );
        Ok(LocalNode {
            disk,
            me: home.identity().node_id(),
            home,
            start: Start {
                boot,
                nonce,
                earlier,
            },
            now_ns,
            rng,
            gossip,
            consensus,
            distances: Distances::default(),
            log_check: log_check::LogCheck::default(),
            due_change: due_change::DueChange::default(),
            outbox,
            answers: Vec::new(),
            counters: ControlCounters::default(),
            end: None,
            config,
        })
    }

    /// Whether this node may now begin a ring change that no administrator has asked for. A forced
    /// one only completes an administrator's `reform`.
    pub(crate) fn may_begin(&mut self, change: &RingChange) -> bool {
        !self.config.awaits_approval || change.forced || self.due_change.admits(change, self.now_ns)
    }

    /// The cluster that the directory belongs to.
    pub(crate) fn cluster(&self) -> ClusterId {
        self.home.identity().cluster
    }

    /// Forgets the distances of the nodes that are gone.
    pub(crate) fn forget_distances(&mut self) {
        let mut distances = std::mem::take(&mut self.distances);
        distances.retain(|node| self.knows(*node));
        self.distances = distances;
    }

    /// This node as a new member.
    pub(crate) fn as_member(&self) -> NewMember {
        NewMember {
            incarnation: self.home.identity().incarnation,
            info: self.config.info.clone(),
        }
    }

    /// Starts Raft on what the directory holds.
    pub(crate) fn start_raft(&mut self) -> Result<(), ControlError> {
        let log = self.open_log(OpenMode::MustExist)?;
        let machine = Machine::new(self.disk.clone());
        let timing = &self.config.raft;
        self.consensus
            .start(self.me, timing, log, machine, self.now_ns)
    }

    pub(crate) fn open_log(&self, mode: OpenMode) -> Result<LogStore, ControlError> {
        let salt_seed = self.home.identity().incarnation.0 as u64;
        Ok(LogStore::open(self.disk.clone(), salt_seed, mode)?)
    }

    pub(crate) fn is_running(&self) -> bool {
        self.end.is_none()
    }

    /// Why this start is over, if it is.
    pub(crate) fn end(&self) -> Option<&String> {
        self.end.as_ref().map(|end| match end {
            End::Failed(reason) | End::Refused(reason) => reason,
        })
    }

    /// What broke, if anything did.
    pub(crate) fn failure(&self) -> Option<&String> {
        match &self.end {
            Some(End::Failed(reason)) => Some(reason),
            _ => None,
        }
    }

    /// Whether an administrator may ask this node for anything.
    pub(crate) fn takes_requests(&self) -> Result<(), AdminError> {
        match &self.end {
            None => Ok(()),
            Some(End::Failed(reason)) => Err(AdminError::Stopped(reason.clone())),
            Some(End::Refused(_)) => Err(AdminError::Stopped("it has been refused".to_owned())),
        }
    }

    /// Answers an administrator.
    pub(crate) fn answer(&mut self, id: u64, answer: Result<AdminReply, AdminError>) {
        self.answers.push((id, answer));
    }

    /// Stops for good because something broke.
    pub(crate) fn fail(&mut self, reason: String) {
        if self.is_running() {
            tracing::error!(reason, "the control plane has failed");
            self.end = Some(End::Failed(reason));
            self.consensus.stop();
        }
    }

    /// Stops for good because this start may not be part of the cluster.
    pub(crate) fn refuse(&mut self, reason: String) {
        if self.is_running() {
            if reason == GOES_OVER {
                tracing::info!(reason, "this node is restarting");
            } else {
                tracing::error!(reason, "the cluster has refused this node");
            }
            self.end = Some(End::Refused(reason));
            self.gossip.leave(self.now_ns);
            self.consensus.stop();
        }
    }

    /// This node's state as a member, according to the replicated state.
    pub(crate) fn standing(&self) -> MemberState {
        if let Some(End::Refused(reason)) = &self.end {
            return MemberState::Refused(reason.clone());
        }
        if self.cluster().is_none() {
            return MemberState::Unborn;
        }
        let stage = self.consensus.state(|state| {
            let member = state.members.get(&self.me)?;
            let is_this_start =
                (member.boot, member.boot_nonce) == (self.start.boot, self.start.nonce);
            is_this_start.then_some(member.stage)
        });
        match stage.flatten() {
            // A joiner takes writes before it is on the present ring, and one that leaves still
            // does.
            Some(MemberStage::Active | MemberStage::Joining | MemberStage::Leaving) => {
                MemberState::Active
            }
            Some(MemberStage::Waiting | MemberStage::Left) => MemberState::Waiting,
            None => MemberState::Joining,
        }
    }

    /// Whether a node is alive, as far as gossip knows.
    pub(crate) fn is_alive(&self, node: NodeId) -> bool {
        let peer = self.gossip.peers().get(&node);
        node == self.me || peer.is_some_and(|peer| peer.alive)
    }

    /// The other nodes of this cluster that gossip sees alive.
    pub(crate) fn reachable_nodes(&self) -> impl Iterator<Item = NodeId> {
        let cluster = self.cluster();
        let peers = self.gossip.peers().iter();
        peers
            .filter(move |(_, peer)| peer.alive && peer.id.cluster == cluster)
            .map(|(node, _)| *node)
    }

    /// The number and the nonce of a member's latest committed start. `None` if it is no member.
    pub(crate) fn committed_start(&self, node: NodeId) -> Option<(u64, u64)> {
        self.consensus.state(|state| {
            let member = state.members.get(&node)?;
            Some((member.boot, member.boot_nonce))
        })?
    }

    /// Whether gossip or Raft knows a node.
    pub(crate) fn knows(&self, node: NodeId) -> bool {
        self.gossip.peers().contains_key(&node) || self.committed_start(node).is_some()
    }

    /// A node's address: from gossip if the node is alive, else from Raft, else from gossip. For a
    /// dead node, gossip may know only the address of a refused copy.
    pub(crate) fn address(&self, node: NodeId) -> Option<String> {
        let peer = self.gossip.peers().get(&node);
        let by_gossip = || peer.map(|peer| peer.id.info.peer_addr.clone());
        let by_raft = || {
            self.consensus.state(|state| {
                let member = state.members.get(&node);
                member.map(|member| member.info.peer_addr.clone())
            })
        };
        let known = if peer.is_some_and(|peer| peer.alive) {
            by_gossip()
        } else {
            by_raft().flatten().or_else(by_gossip)
        };
        known.filter(|addr| !addr.is_empty())
    }

    /// Tells a node that its directory was removed, so that it stops.
    pub(crate) fn notify_removed(&self, node: NodeId, addr: Option<String>) {
        let gone = self.consensus.state(|state| {
            let mut removed = state.removed.iter().rev();
            removed.find(|gone| gone.node_id() == node).copied()
        });
        if let Some(Some(incarnation)) = gone {
            let body = Body::Removed { incarnation };
            match addr {
                Some(addr) => self.outbox.send_to_start(node, addr, body),
                None => self.outbox.send(node, body),
            }
        }
    }

    /// Tells removed nodes that gossip sees alive: no log reaches them any more.
    pub(crate) fn notify_removed_nodes(&self) {
        let peers = self.gossip.peers().iter();
        let alive = peers.filter(|(_, peer)| peer.alive).map(|(node, _)| *node);
        for node in alive {
            if self.consensus.state(|state| state.is_removed(node)) == Some(true) {
                self.notify_removed(node, None);
            }
        }
    }
}
