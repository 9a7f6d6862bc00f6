//! The Raft leader's work: it gathers the inputs for [`tasks::next`], and runs the chosen task.
//!
//! **Invariants**
//!
//! 1. One task runs at a time, and the next one is chosen from its result.
//! 2. Observations of other members are dropped when the leadership ends.

mod tasks;

use mds_raft::Raft;
use mds_raft::rt::Rt;
use mds_raft::state::Command;
use mds_types::{Epoch, RequestId};
use openraft::{ChangeMembers, EmptyNode};
use openraft_rt::AsyncRuntime;

use self::tasks::{LeaderTask, Situation};
use super::TICK_NS;
use super::clocks::Clocks;
use super::local::LocalNode;
use super::local::consensus::{PROPOSAL_TIMEOUT, propose};
use super::member::features::FeatureLevels;
use crate::bootstrap_plan::BootstrapPlan;
use crate::membership::liveness::Liveness;

/// An epoch that is ended early lasts this long, so that all coordinators learn of it.
const WANTED_EPOCH_NS_MIN: u64 = 2_000_000_000;

/// A member asks for the next epoch if that is so late. Each new leader gives the epoch a whole
/// interval, so leaders that keep crashing would otherwise never end it.
const OVERDUE_NS: u64 = 30_000_000_000;

/// When the leader advances the epoch next.
struct EpochClock {
    interval_ns: Option<u64>,
    /// The epoch last seen while leading, and since when.
    running: Option<(Epoch, u64)>,
    /// The epoch last seen in any role, and since when.
    seen: (Epoch, u64),
    wanted: Epoch,
}

impl EpochClock {
    fn new(interval_ms: Option<u64>) -> EpochClock {
        let interval_ns = interval_ms.map(|ms| ms.max(1).saturating_mul(1_000_000));
        EpochClock {
            interval_ns,
            running: None,
            seen: (Epoch(0), 0),
            wanted: Epoch(0),
        }
    }

    fn is_due_in_every_tick(&self) -> bool {
        self.interval_ns.is_some_and(|it| it <= TICK_NS)
    }

    fn is_overdue(&mut self, now_ns: u64, epoch: Epoch) -> bool {
        if self.seen.0 != epoch {
            self.seen = (epoch, now_ns);
        }
        let Some(interval_ns) = self.interval_ns else {
            return false;
        };
        let lasted_ns = now_ns.saturating_sub(self.seen.1);
        epoch > Epoch(0) && lasted_ns >= interval_ns.saturating_add(OVERDUE_NS)
    }

    /// Whether the leader has to advance the epoch. A new leader gives the epoch a whole interval.
    fn is_due(&mut self, now_ns: u64, leads: bool, epoch: Epoch) -> bool {
        let (Some(interval_ns), true) = (self.interval_ns, leads && epoch > Epoch(0)) else {
            self.running = None;
            return false;
        };
        match self.running {
            Some((seen, since_ns)) if seen == epoch => {
                let lasted_ns = now_ns.saturating_sub(since_ns);
                lasted_ns >= interval_ns || self.wanted > epoch && lasted_ns >= WANTED_EPOCH_NS_MIN
            }
            // The leader sees its own new epoch one tick after it has proposed it.
            _ => self.running.replace((epoch, now_ns)).is_some() && self.is_due_in_every_tick(),
        }
    }
}

/// The leader's state between tasks.
pub(super) struct Leader {
    epoch: EpochClock,
    liveness: Liveness,
}

impl Leader {
    pub(super) fn new(epoch_interval_ms: Option<u64>) -> Leader {
        Leader {
            epoch: EpochClock::new(epoch_interval_ms),
            liveness: Liveness::default(),
        }
    }

    /// A member wants this epoch ahead of the schedule.
    pub(super) fn want_epoch(&mut self, epoch: Epoch) {
        self.epoch.wanted = self.epoch.wanted.max(epoch);
    }

    /// The next epoch, if it is overdue. Every member checks that, whatever its role is.
    pub(super) fn overdue_epoch(&mut self, local: &LocalNode) -> Option<Epoch> {
        let epoch = local.consensus.state(|state| state.epoch)?;
        let is_overdue = self.epoch.is_overdue(local.now_ns, epoch);
        is_overdue.then_some(Epoch(epoch.0 + 1))
    }

    /// Starts the next task, if this node is the leader.
    pub(super) fn lead(
        &mut self,
        local: &mut LocalNode,
        plan: Option<&BootstrapPlan>,
        clocks: &mut Clocks,
        levels: &FeatureLevels,
    ) {
        let Some(epoch) = local.consensus.state(|state| state.epoch) else {
            return;
        };
        let leads = local.consensus.is_leader();
        let epoch_due = self.epoch.is_due(local.now_ns, leads, epoch);
        if !leads {
            self.liveness = Liveness::default();
        }
        if !leads || local.consensus.is_performing() {
            return;
        }
        let state = local.consensus.state(Clone::clone);
        let (Some(state), Some(raft_members)) = (state, local.consensus.raft_members()) else {
            return;
        };
        let (now_ns, mode) = (local.now_ns, local.config.ring_mode);
        let peers = local.gossip.peers();
        let long_dead = self.liveness.look(now_ns, local.me, &state, peers, mode);
        let situation = Situation {
            me: local.me,
            state: &state,
            plan,
            voters: &raft_members.voters,
            learners: &raft_members.learners,
            next_voters: raft_members.next_voters.as_ref(),
            caught_up: &raft_members.caught_up,
            peers,
            auto_add_members: local.config.auto_add_members,
            epoch_due,
            floor: clocks.floor(now_ns),
            mode,
            long_dead: &long_dead,
            unheard: &self.liveness.unheard(now_ns),
            looks_after_ring: self.liveness.is_due(now_ns) || local.due_change.is_approved(),
            joiners_settled: self.liveness.joiners_settled(now_ns),
            request: RequestId(local.rng.next_u128()),
            known_to_all: levels.of_all(local.me, local.start.boot, &state),
        };
        // An epoch that is due in every tick would starve all other tasks.
        let without_epoch = Situation {
            epoch_due: epoch_due && !self.epoch.is_due_in_every_tick(),
            ..situation
        };
        let is_postponed = epoch_due != without_epoch.epoch_due;
        let task = tasks::next(&without_epoch)
            .or_else(|| is_postponed.then(|| tasks::next(&situation))?);
        // A more urgent task, such as an epoch that is always due at the same time, must not starve
        // the check of the ring.
        if task.as_ref().is_none_or(LeaderTask::comes_after_ring) {
            self.liveness.looked(now_ns);
        }
        if let Some(LeaderTask::Propose(Command::BeginTransition { change, .. })) = &task
            && !local.may_begin(change)
        {
            return;
        }
        if let Some(task) = task {
            local.consensus.perform(|raft| perform(raft, task));
        }
    }
}

async fn perform(raft: Raft, task: LeaderTask) {
    let change = match task {
        LeaderTask::Propose(command) => {
            let text = command.to_string();
            let outcome = propose(&raft, command).await;
            return tracing::info!(command = text, %outcome, "Raft proposal");
        }
        LeaderTask::AddLearners(nodes) => {
            let nodes = nodes.into_iter().map(|node| (node, EmptyNode::new()));
            ChangeMembers::AddNodes(nodes.collect())
        }
        LeaderTask::Promote(nodes) => ChangeMembers::AddVoterIds(nodes),
        LeaderTask::SetVoters(nodes) => ChangeMembers::ReplaceAllVoters(nodes),
        LeaderTask::DropLearners(nodes) => ChangeMembers::RemoveNodes(nodes),
    };
    let text = change.to_string();
    match Rt::timeout(PROPOSAL_TIMEOUT, raft.change_members(change)).await {
        Ok(Ok(_)) => tracing::info!(change = text, "Raft membership changed"),
        Ok(Err(error)) => tracing::info!(change = text, %error, "Raft membership change failed"),
        Err(_) => tracing::info!(change = text, "Raft membership change is still pending"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shortest_interval_gives_an_epoch_in_each_tick() {
        let (mut clock, mut epoch) = (EpochClock::new(Some(100)), Epoch(1));
        for tick in 0..=10 {
            epoch.0 += u64::from(clock.is_due(tick * TICK_NS, true, epoch));
        }
        assert_eq!(epoch, Epoch(11));
    }
}
