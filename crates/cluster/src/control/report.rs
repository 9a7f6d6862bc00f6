//! What a member reports to the cluster: versions of the ring that it has acknowledged, that it is
//! ready, an epoch that it wants early, damage in its store, and its clock.
//!
//! Reports are repeated until the agreed state shows them: messages get lost and leaders change.
//! The clock comes with every control message; a leader hears a member's at each heartbeat.

use std::collections::BTreeMap;

use mds_raft::state::{ClusterState, Command, StoreReport};
use mds_types::{Epoch, FeatureLevel, Hlc, NodeId, RingStage, TopologyVersion};

use super::local::LocalNode;
use crate::view::Standing;
use crate::wire::Body;

/// A report that the agreed state does not show yet is sent again this often, nanoseconds.
const REPORT_EVERY_NS: u64 = 300_000_000;

/// A member whose clock was not heard for this long does not hold a floor back, nanoseconds: it may
/// be dead. If it lives, its stamps begin above the floor all the same, when it learns of the
/// epoch.
const CLOCK_HEARD_NS: u64 = 10_000_000_000;

/// What this node has to report.
#[derive(Default)]
pub(super) struct Reports {
    acked: TopologyVersion,
    ready: TopologyVersion,
    wanted_epoch: Epoch,
    store: Option<StoreReport>,
    next_ns: u64,
}

impl Reports {
    pub(super) fn want_epoch(&mut self, epoch: Epoch) {
        self.wanted_epoch = self.wanted_epoch.max(epoch);
    }

    /// The epoch that this node has asked for.
    pub(super) fn wanted_epoch(&self) -> Epoch {
        self.wanted_epoch
    }

    pub(super) fn store(&mut self, report: Option<StoreReport>) {
        self.store = report;
    }

    pub(super) fn acked(&mut self, version: TopologyVersion) {
        if version > self.acked {
            self.acked = version;
            self.next_ns = 0;
        }
    }

    pub(super) fn ready(&mut self, version: TopologyVersion) {
        if version > self.ready {
            self.ready = version;
            self.next_ns = 0;
        }
    }

    /// What the agreed state does not show yet.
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
            && state.level >= FeatureLevel::SELF_REPAIR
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

    /// Reports what the agreed state does not show yet.
    pub(super) fn send(&mut self, local: &mut LocalNode) {
        if local.now_ns < self.next_ns
            || !matches!(local.standing(), Standing::Active | Standing::Waiting)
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
                // What came of it shows in the agreed state.
                local.consensus.propose(command, drop);
            } else if let Some(leader) = leader {
                let id = local.rng.draw();
                local.outbox.send(leader, Body::Propose { id, command });
            }
        }
    }
}

/// The physical clocks of this node and of those that it has heard of lately.
#[derive(Default)]
pub(super) struct Clocks {
    own_us: u64,
    /// When a member's clock was heard, by this node's monotonic one, and what it said. Bounded by
    /// the member list.
    heard: BTreeMap<NodeId, (u64, u64)>,
}

impl Clocks {
    pub(super) fn set_own(&mut self, wall_us: u64) {
        self.own_us = wall_us;
    }

    pub(super) fn own_us(&self) -> u64 {
        self.own_us
    }

    pub(super) fn heard(&mut self, node: NodeId, now_ns: u64, clock_us: u64) {
        self.heard.insert(node, (now_ns, clock_us));
    }

    /// A floor for an epoch that begins now: the smallest clock of this node and of those heard
    /// lately. A single fast clock then does nothing, and a single slow one only delays collection.
    pub(super) fn floor(&mut self, now_ns: u64) -> Hlc {
        self.heard
            .retain(|_, (at_ns, _)| at_ns.saturating_add(CLOCK_HEARD_NS) > now_ns);
        let others = self.heard.values().map(|(_, clock_us)| *clock_us);
        Hlc::from_physical_us(others.chain([self.own_us]).min().unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_smallest_clock_heard_lately_is_the_floor() {
        let mut clocks = Clocks::default();
        clocks.set_own(5_000);
        assert_eq!(clocks.floor(0), Hlc::from_physical_us(5_000));
        clocks.heard(NodeId(1), 0, 9_000);
        clocks.heard(NodeId(2), 1, 3_000);
        assert_eq!(clocks.floor(2), Hlc::from_physical_us(3_000));
        // Who has not been heard of for long holds nothing back.
        assert_eq!(
            clocks.floor(CLOCK_HEARD_NS + 1),
            Hlc::from_physical_us(5_000)
        );
    }
}
