//! What a member reports to the cluster: the ring version that it has acknowledged, that it holds
//! its new partitions, an epoch that it wants early, and damage in its store.
//!
//! Reports are repeated until the replicated state shows them, because messages get lost and
//! leaders change.

use mds_raft::state::{ClusterState, Command, StoreReport, levels};
use mds_types::{Epoch, NodeId, RingStage, TopologyVersion};

use crate::control::local::LocalNode;
use crate::view::MemberState;
use crate::wire::Body;

/// A report that the replicated state does not show yet is sent again this often, nanoseconds.
const REPORT_EVERY_NS: u64 = 300_000_000;

/// What this node has to report.
#[derive(Default)]
pub(crate) struct Reports {
    acked: TopologyVersion,
    ready: TopologyVersion,
    wanted_epoch: Epoch,
    store: Option<StoreReport>,
    next_ns: u64,
}

impl Reports {
    pub(crate) fn want_epoch(&mut self, epoch: Epoch) {
        self.wanted_epoch = self.wanted_epoch.max(epoch);
    }

    /// The epoch that this node has asked for.
    pub(crate) fn wanted_epoch(&self) -> Epoch {
        self.wanted_epoch
    }

    pub(crate) fn store(&mut self, report: Option<StoreReport>) {
        self.store = report;
    }

    pub(crate) fn acked(&mut self, version: TopologyVersion) {
        if version > self.acked {
            self.acked = version;
            self.next_ns = 0;
        }
    }

    pub(crate) fn ready(&mut self, version: TopologyVersion) {
        if version > self.ready {
            self.ready = version;
            self.next_ns = 0;
        }
    }

    /// What the replicated state does not show yet.
    fn missing(&self, state: &ClusterState, me: NodeId, boot: u64) -> Vec<Command> {
        let mut commands = Vec::new();
        // A version that this node's own state has not reached is not asked about: it would be
        // refused.
        let acked = self.acked.min(state.topology.version);
        if state.acked.get(&me).copied().unwrap_or_default() < acked {
            commands.push(Command::Ack {
                member: me,
                version: acked,
            });
        }
        if let Some(open) = &state.transition
            && open.stage == RingStage::Stream
            && self.ready >= open.entered
            && open.topology.member(me).is_some()
            && !open.ready.contains(&me)
        {
            commands.push(Command::Ready {
                member: me,
                version: self.ready.min(state.topology.version),
            });
        }
        if let Some(report) = &self.store
            && report.is_proven_intact
            && state.can_withdraw_damage(me)
        {
            commands.push(Command::WithdrawDamage { member: me, boot });
        } else if let Some(report) = &self.store
            && state.level >= levels::SELF_REPAIR
            && state.repairs.is_news(me, report)
        {
            commands.push(Command::ReportStore {
                member: me,
                boot,
                report: report.clone(),
            });
        }
        commands
    }

    /// Reports what the replicated state does not show yet.
    pub(crate) fn send(&mut self, local: &mut LocalNode) {
        if local.now_ns < self.next_ns
            || !matches!(local.standing(), MemberState::Active | MemberState::Waiting)
        {
            return;
        }
        let missing = |state: &ClusterState| self.missing(state, local.me, local.start.boot);
        let missing = local.consensus.state(missing).unwrap_or_default();
        let wanted = self.wanted_epoch;
        let wants_epoch = local.consensus.state(|state| state.epoch < wanted) == Some(true);
        if missing.is_empty() && !wants_epoch {
            return;
        }
        self.next_ns = local.now_ns + REPORT_EVERY_NS;
        let leader = local.consensus.leader();
        if let Some(leader) = leader.filter(|leader| wants_epoch && *leader != local.me) {
            local.outbox.send(leader, Body::WantEpoch { epoch: wanted });
        }
        for command in missing {
            if leader == Some(local.me) {
                // The outcome shows in the replicated state.
                local.consensus.propose(command, drop);
            } else if let Some(leader) = leader {
                let id = local.rng.draw();
                local.outbox.send(leader, Body::Propose { id, command });
            }
        }
    }
}
