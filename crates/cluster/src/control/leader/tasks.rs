//! Chooses the Raft leader's next task, as a pure function.

use std::collections::{BTreeMap, BTreeSet};

use mds_raft::state::{ClusterState, Command, NewMember, RepairStage, Response, RingChange};
use mds_types::{Epoch, FeatureLevel, Hlc, NodeId, RequestId, RingStage};

use self::LeaderTask::Propose;
use crate::bootstrap_plan::BootstrapPlan;
use crate::config::RingMode;
use crate::gossip::Peer;
use crate::membership::growth::{self, Facts};
use crate::view::MemberStage;
use crate::voters::{
    Site, choose_voters, exchange, site_on, voters_among, voters_wanted, voters_with,
};

/// What the leader does next.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum LeaderTask {
    /// Propose this command.
    Propose(Command),
    /// Send Raft's log to these members.
    AddLearners(BTreeSet<NodeId>),
    /// Give these learners a vote.
    Promote(BTreeSet<NodeId>),
    /// Replace the voters by these.
    SetVoters(BTreeSet<NodeId>),
    /// Stop sending Raft's log to these former members.
    DropLearners(BTreeSet<NodeId>),
}

impl LeaderTask {
    /// Whether ring changes were considered before this task was chosen.
    pub(super) fn comes_after_ring(&self) -> bool {
        matches!(
            self,
            Propose(
                Command::BeginTransition { .. }
                    | Command::AbortTransition { .. }
                    | Command::Exclude { .. }
                    | Command::AddMember { .. }
            )
        )
    }
}

/// The inputs of the choice.
pub(super) struct Situation<'a> {
    pub(super) me: NodeId,
    pub(super) state: &'a ClusterState,
    pub(super) plan: Option<&'a BootstrapPlan>,
    pub(super) voters: &'a BTreeSet<NodeId>,
    /// The voters that an unfinished change of Raft's membership leads to.
    pub(super) next_voters: Option<&'a BTreeSet<NodeId>>,
    pub(super) learners: &'a BTreeSet<NodeId>,
    /// Voters and learners that have acknowledged nearly the whole log to this leader.
    pub(super) caught_up: &'a BTreeSet<NodeId>,
    pub(super) peers: &'a BTreeMap<NodeId, Peer>,
    pub(super) auto_add_members: bool,
    pub(super) epoch_due: bool,
    /// For an epoch that begins now.
    pub(super) floor: Hlc,
    pub(super) mode: RingMode,
    /// Members that the mode allows to remove: dead for long enough, or dead and succeeded by
    /// another directory at their address.
    pub(super) long_dead: &'a BTreeSet<NodeId>,
    /// Members that gossip has not shown alive for a while.
    pub(super) unheard: &'a BTreeSet<NodeId>,
    /// No further joiner has come for a while.
    pub(super) joiners_settled: bool,
    /// Whether to consider ring changes this time. Checking one can be slow.
    pub(super) looks_after_ring: bool,
    /// A fresh ID, in case a ring change begins.
    pub(super) request: RequestId,
    /// The highest feature level that all members support.
    pub(super) known_to_all: FeatureLevel,
}

impl Situation<'_> {
    fn is_alive(&self, node: NodeId) -> bool {
        node == self.me || self.peers.get(&node).is_some_and(|peer| peer.alive)
    }

    /// Whether the node takes part in Raft. Gossip alone shows a dead node alive for some seconds.
    fn is_replicating(&self, node: NodeId) -> bool {
        node == self.me || self.is_alive(node) && self.caught_up.contains(&node)
    }

    /// The task that proposes a command, if the state would accept it.
    fn if_possible(&self, command: Command) -> Option<LeaderTask> {
        (self.state.clone().apply(&command) == Response::Done).then_some(Propose(command))
    }
}

/// The most urgent task, if there is any.
pub(super) fn next(situation: &Situation<'_>) -> Option<LeaderTask> {
    let state = situation.state;
    if state.cluster.is_none() {
        let plan = situation.plan?.clone();
        return Some(Propose(Command::Born {
            cluster: plan.cluster,
            config: plan.config,
            members: plan.members,
        }));
    }
    // Below the floor, no request is served until this is done.
    if situation.known_to_all > state.level {
        let to = situation.known_to_all;
        return Some(Propose(Command::RaiseLevel { to }));
    }
    if situation.epoch_due || state.transition_wants_epoch() {
        let (to, floor) = (Epoch(state.epoch.0 + 1), situation.floor);
        return Some(Propose(Command::AdvanceEpochWithFloor { to, floor }));
    }
    // A leader that fails halfway through a change leaves joint consensus behind. Raft then needs a
    // majority of the old voters too, and does not end that by itself.
    if let Some(voters) = situation.next_voters {
        return Some(LeaderTask::SetVoters(voters.clone()));
    }
    let unknown_to_raft: BTreeSet<NodeId> = state
        .members
        .keys()
        .filter(|node| !situation.voters.contains(node) && !situation.learners.contains(node))
        .filter(|node| !state.past.lost.contains(node))
        .copied()
        .collect();
    if !unknown_to_raft.is_empty() {
        return Some(LeaderTask::AddLearners(unknown_to_raft));
    }
    if let Some(open) = &state.transition
        && state.blocked_by().is_empty()
    {
        // A node that has left may be switched off as soon as the change ends. That must not cost
        // Raft its majority.
        let has_vote = |node: &NodeId| situation.voters.contains(node);
        if open.stage == RingStage::Cleanup && open.change.leave.iter().any(has_vote) {
            return voting(situation);
        }
        let (from, floor) = (state.topology.version, situation.floor);
        return Some(Propose(Command::StepTransition { from, floor }));
    }
    voting(situation)
        .or_else(|| departed(situation))
        .or_else(|| lost(situation))
        .or_else(|| repair(situation))
        .or_else(|| change_of_ring(situation))
        .or_else(|| arrived(situation))
}

/// A member whose damaged store can be repaired now. Its refill will need all other replicas.
fn repair(situation: &Situation<'_>) -> Option<LeaderTask> {
    let (state, at_ms) = (situation.state, situation.floor.physical_us() / 1_000);
    let member = state.repairs.in_stage(RepairStage::Reported).find(|node| {
        let obstacle = state.repairs.obstacle(*node, &state.rings(), at_ms);
        situation.is_alive(*node) && obstacle.is_none()
    })?;
    let mut ring = state.topology.members.iter();
    ring.all(|it| situation.is_alive(it.node))
        .then_some(Propose(Command::GrantRepair { member, at_ms }))
}

/// A node of this cluster that is no member yet.
fn arrived(situation: &Situation<'_>) -> Option<LeaderTask> {
    let state = situation.state;
    if !situation.auto_add_members {
        return None;
    }
    let joiner = situation.peers.iter().find(|(node, peer)| {
        peer.alive
            && peer.id.cluster == state.cluster
            && !state.members.contains_key(node)
            && !state.removed.contains(&peer.id.incarnation)
    });
    joiner.map(|(_, peer)| {
        let (incarnation, info) = (peer.id.incarnation, (*peer.id.info).clone());
        let member = NewMember { incarnation, info };
        Propose(Command::AddMember { member })
    })
}

/// Members that have left and are gone, and what Raft still knows of former members.
fn departed(situation: &Situation<'_>) -> Option<LeaderTask> {
    let state = situation.state;
    let former: BTreeSet<NodeId> = situation
        .learners
        .iter()
        .filter(|node| !state.members.contains_key(node))
        .copied()
        .collect();
    if !former.is_empty() {
        return Some(LeaderTask::DropLearners(former));
    }
    // A leader that was started after they had gone never hears that they are dead.
    let gone = |node: &NodeId| {
        situation.unheard.contains(node)
            || situation.peers.get(node).is_some_and(|peer| !peer.alive)
    };
    let mut members = state.members.iter();
    let left = members.find(|(node, member)| member.stage == MemberStage::Left && gone(node));
    left.map(|(node, _)| Propose(Command::RemoveMember { node: *node }))
}

/// Removes from the ring the members that a forced new cluster has given up. Their partitions are
/// copied from the survivors.
fn lost(situation: &Situation<'_>) -> Option<LeaderTask> {
    let state = situation.state;
    let on_ring = |node: &&NodeId| state.topology.member(**node).is_some();
    let change = RingChange {
        remove_dead: state.past.lost.iter().filter(on_ring).copied().collect(),
        forced: true,
        ..RingChange::default()
    };
    if change.is_empty() {
        return None;
    }
    let request = situation.request;
    situation.if_possible(Command::BeginTransition { request, change })
}

/// In auto mode: the ring change that the leader starts or unblocks by itself.
fn change_of_ring(situation: &Situation<'_>) -> Option<LeaderTask> {
    if !matches!(situation.mode, RingMode::Auto { .. }) || !situation.looks_after_ring {
        return None;
    }
    let step = growth::next(&Facts {
        me: situation.me,
        state: situation.state,
        peers: situation.peers,
        gone: situation.long_dead,
        joiners_settled: situation.joiners_settled,
        wanted: None,
        request: situation.request,
    });
    step.command().map(Propose)
}

/// The change of Raft's voters that is due, if any.
///
/// The voters follow the member list. A member that has left, is about to, or was removed loses its
/// vote to a live learner with a current log. A member that is merely dead keeps its vote, because
/// it may return. An excluded member keeps it until a learner can replace it. Voters are
/// exchanged until the regions have [their shares](crate::voters).
///
/// Raft cannot take a change back, and commits nothing without a majority of the new voters. So a
/// change waits until such a majority replicates the log.
fn voting(situation: &Situation<'_>) -> Option<LeaderTask> {
    let state = situation.state;
    let open = state.transition.as_ref();
    let leaves = |node: &NodeId| {
        let member = state.members.get(node);
        member.is_none_or(|member| member.stage == MemberStage::Left)
            || open.is_some_and(|open| {
                open.stage == RingStage::Cleanup && open.change.leave.contains(node)
            })
    };
    let is_out = |node: &NodeId| {
        state.past.lost.contains(node) || open.is_some_and(|open| open.excluded.contains(node))
    };
    let stays = |node: &NodeId| !leaves(node) && !is_out(node);
    let rings = state.rings();
    let regions = &rings.current.config.regions;
    let zone = |node: &NodeId| {
        let member = state.members.get(node);
        member.map_or(("", ""), |member| site_on(&rings, *node, &member.info))
    };
    let staying = Vec::from_iter(state.members.keys().filter(|node| stays(node)).map(zone));
    let on_ring = state.topology.members.iter().map(|member| &member.node);
    let on_ring = Vec::from_iter(on_ring.filter(|node| stays(node)).map(zone));
    let wanted = voters_among(regions, &staying, &on_ring);
    let is_available = |node: &&NodeId| stays(node) && situation.is_alive(**node);
    let available = situation.learners.iter().filter(is_available);
    let (candidates, catching_up): (Vec<_>, Vec<_>) = available
        .map(|node| (*node, zone(node)))
        .partition(|(node, _)| situation.is_replicating(*node));
    let (fit, unfit): (Vec<NodeId>, Vec<NodeId>) =
        situation.voters.iter().partition(|node| stays(node));
    if unfit.is_empty() {
        // As many as lead to the next odd number.
        let missing = if fit.len().is_multiple_of(2) { 1 } else { 2 };
        if fit.len() >= wanted || candidates.len() < missing {
            // An exchange needs a majority of the old voters and of the new ones.
            let voters: Vec<_> = fit.iter().map(|node| (*node, zone(node))).collect();
            if !fit.iter().all(|node| situation.is_replicating(*node)) {
                return None;
            }
            if wanted < fit.len().min(voters_wanted(staying.len())) {
                let kept = voters_with(regions, situation.me, &voters, wanted);
                return Some(LeaderTask::SetVoters(kept.into_iter().collect()));
            }
            let (old, new) = exchange(regions, situation.me, &voters, &candidates)?;
            let kept = fit.into_iter().filter(|node| *node != old);
            return Some(LeaderTask::SetVoters(kept.chain([new]).collect()));
        }
        let zones: Vec<Site<'_>> = fit.iter().map(zone).collect();
        let chosen = choose_voters(regions, &zones, &candidates, missing);
        return Some(LeaderTask::Promote(chosen.into_iter().collect()));
    }
    let possible = wanted.min(fit.len() + candidates.len());
    let size = voters_wanted(possible).max(1);
    let must_go = unfit.iter().any(leaves);
    if possible == 0 || !must_go && (size < situation.voters.len() || fit.is_empty()) {
        return None;
    }
    // Fewer voters tolerate fewer failures, so a learner that is catching up is worth the wait.
    if size < wanted.min(situation.voters.len()) && !catching_up.is_empty() {
        return None;
    }
    let mut voters: BTreeSet<NodeId> = match fit.len() <= size {
        true => fit.into_iter().collect(),
        false => {
            let kept = fit.contains(&situation.me).then_some(situation.me);
            let zones: Vec<Site<'_>> = kept.iter().map(zone).collect();
            let rest = fit.iter().filter(|node| Some(**node) != kept);
            let (alive, dead): (Vec<_>, Vec<_>) = rest
                .map(|node| (*node, zone(node)))
                .partition(|(node, _)| situation.is_replicating(*node));
            let alive = choose_voters(regions, &zones, &alive, size - zones.len());
            let missing = size - zones.len() - alive.len();
            let dead = choose_voters(regions, &zones, &dead, missing);
            kept.into_iter().chain(alive).chain(dead).collect()
        }
    };
    let zones: Vec<Site<'_>> = voters.iter().map(zone).collect();
    let more = choose_voters(regions, &zones, &candidates, size - voters.len());
    voters.extend(more);
    let replicating = voters
        .iter()
        .filter(|node| situation.is_replicating(**node));
    let has_majority = replicating.count() > voters.len() / 2;
    has_majority.then_some(LeaderTask::SetVoters(voters))
}

#[cfg(test)]
mod tests;
