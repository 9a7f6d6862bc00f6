//! The next change of the ring that happens without an administrator.
//!
//! **Invariants**
//!
//! 1. A member is replaced or removed only if it is [gone](super::liveness). That is never forced:
//!    the cluster refuses it if the member is alive, or if data could be lost.
//! 2. No change begins while another member is down, because it would block the change, and the
//!    change would block the administrator's `replace`. For the same reason, the join of a node
//!    under the name of a member is aborted if that member turns out to be down.
//! 3. The change that brings a ring to three nodes also [raises N](grown_quorums). With wanted
//!    quorums, a ring of one node grows to three in one change. A second node alone then stores no
//!    data: a quorum of two replicas needs both, so it would only add a way to fail.
//! 4. N is never lowered, and stays when a ring of three nodes or more grows.

use std::collections::{BTreeMap, BTreeSet};

use mds_raft::state::{ClusterState, Command, Quorums, Response, RingChange, Transition};
use mds_types::{ClusterConfig, NodeId, RequestId, Topology, planted};

use super::liveness::successor;
use crate::gossip::Peer;
use crate::view::{MemberStage, MemberView};

/// The inputs of the choice.
pub(crate) struct Facts<'a> {
    pub(crate) me: NodeId,
    pub(crate) state: &'a ClusterState,
    pub(crate) peers: &'a BTreeMap<NodeId, Peer>,
    /// Members that will not return.
    pub(crate) gone: &'a BTreeSet<NodeId>,
    /// No further joiner has come for a while.
    pub(crate) joiners_settled: bool,
    /// N, R and W that a smaller ring waits for. `None`: each node joins when it comes.
    pub(crate) wanted: Option<&'a Quorums>,
    /// A fresh ID, in case a ring change begins.
    pub(crate) request: RequestId,
}

/// What is to be done about the ring.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Step {
    /// Nothing at the moment.
    Idle,
    /// A change is due, and cannot begin for this reason.
    Wait(String),
    Begin(RequestId, RingChange),
    Abort(RequestId),
    /// The change in progress continues without this member.
    Exclude(RequestId, NodeId),
    /// This member is gone, and held no data.
    Remove(NodeId),
}

impl Step {
    /// The command that carries it out, if there is anything to do.
    pub(crate) fn command(self) -> Option<Command> {
        Some(match self {
            Step::Idle | Step::Wait(_) => return None,
            Step::Begin(request, change) => Command::BeginTransition { request, change },
            Step::Abort(request) => Command::AbortTransition { request },
            Step::Exclude(request, node) => exclude(request, node),
            Step::Remove(node) => Command::RemoveMember { node },
        })
    }
}

fn exclude(request: RequestId, node: NodeId) -> Command {
    Command::Exclude {
        request,
        node,
        forced: false,
    }
}

impl Facts<'_> {
    fn is_alive(&self, node: NodeId) -> bool {
        node == self.me || self.peers.get(&node).is_some_and(|peer| peer.alive)
    }

    fn is_waiting(&self, node: NodeId) -> bool {
        let member = self.state.members.get(&node);
        member.is_some_and(|member| member.stage == MemberStage::Waiting)
    }
}

/// The next step.
pub(crate) fn next(facts: &Facts<'_>) -> Step {
    if let Some(node) = facts.gone.iter().find(|node| facts.is_waiting(**node)) {
        return Step::Remove(*node);
    }
    match &facts.state.transition {
        Some(open) => unblock(facts, open),
        None => begin(facts),
    }
}

/// Lets the change in progress do without the members that are gone.
fn unblock(facts: &Facts<'_>, open: &Transition) -> Step {
    let state = facts.state;
    // The change needs every member's acknowledgement. A member that has reported ready and then
    // died blocks it too, although it is not listed as a blocker: the others cannot verify without
    // it.
    let is_needed =
        |node: &&NodeId| state.members.contains_key(*node) && !open.excluded.contains(*node);
    let blocking = Vec::from_iter(facts.gone.iter().filter(is_needed).copied());
    let may_abort = open.stage.may_abort();
    // A joiner that died before it holds anything is better left out than waited for later.
    if may_abort && blocking.iter().any(|node| open.change.join.contains(node)) {
        return Step::Abort(open.request);
    }
    let can_be_excluded =
        |node: &&NodeId| state.clone().apply(&exclude(open.request, **node)) == Response::Done;
    if let Some(node) = blocking.iter().find(can_be_excluded) {
        return Step::Exclude(open.request, *node);
    }
    // No further member can be excluded, perhaps only because an excluded one is alive again. Then
    // it is better to start over.
    let is_one_back = open.excluded.iter().any(|node| facts.is_alive(*node));
    if may_abort && is_one_back && !blocking.is_empty() {
        return Step::Abort(open.request);
    }
    if may_abort && waits_for_namesake(facts, open) && !planted!(JoinsWhileMemberIsDown) {
        return Step::Abort(open.request);
    }
    Step::Idle
}

/// Whether a plain join waits for a member that is down, and whose name a joiner has at another
/// address. That host has probably returned empty before gossip had noticed its death.
fn waits_for_namesake(facts: &Facts<'_>, open: &Transition) -> bool {
    let members = &facts.state.members;
    let change = &open.change;
    let has_namesake = |down: &MemberView| {
        let mut joiners = change.join.iter().filter_map(|node| members.get(node));
        joiners.any(|joiner| {
            joiner.info.name == down.info.name && joiner.info.peer_addr != down.info.peer_addr
        })
    };
    let is_awaited = |node: NodeId| {
        !facts.is_alive(node) && !facts.gone.contains(&node) && !open.excluded.contains(&node)
    };
    let is_plain = change.leave.is_empty() && change.remove_dead.is_empty();
    let mut awaited = members.iter().filter(|(node, _)| is_awaited(**node));
    is_plain && awaited.any(|(_, member)| has_namesake(member))
}

/// Lets the waiting members join, and removes as many gone ones as the cluster allows.
fn begin(facts: &Facts<'_>) -> Step {
    // A joiner takes over the partitions of a gone member only if both are in one change.
    if !facts.joiners_settled {
        return Step::Idle;
    }
    let is_on_ring = |node: &&NodeId| facts.state.topology.member(**node).is_some();
    let mut change = RingChange {
        join: joiners(facts),
        remove_dead: facts.gone.iter().filter(is_on_ring).copied().collect(),
        ..RingChange::default()
    };
    let mut first_refusal = None;
    loop {
        match with_quorums(facts, change.clone()) {
            Ok(whole) if whole.is_empty() => break,
            Ok(whole) => match check(facts, &whole) {
                Ok(()) => return Step::Begin(facts.request, whole),
                Err(why) => first_refusal = first_refusal.or(Some(why)),
            },
            Err(why) => first_refusal = first_refusal.or(Some(why)),
        }
        if change.remove_dead.pop_last().is_none() {
            break;
        }
    }
    first_refusal.map_or(Step::Idle, Step::Wait)
}

/// The live waiting members that may join now. One that has the address of a ring member waits
/// until that member is gone, and then replaces it in one change instead of two.
fn joiners(facts: &Facts<'_>) -> BTreeSet<NodeId> {
    let state = facts.state;
    let waiting = state.members.iter().filter(|(node, member)| {
        facts.is_waiting(**node) && member.boot > 0 && facts.is_alive(**node)
    });
    let mut joiners = BTreeSet::from_iter(waiting.map(|(node, _)| *node));
    let on_ring = state.topology.members.iter().map(|member| member.node);
    for node in on_ring.filter(|node| !facts.gone.contains(node)) {
        if let Some(early) = successor(state, node, &joiners) {
            joiners.remove(&early);
        }
    }
    joiners
}

/// Whether the first ring has one replica, and enough nodes for more. Nodes that start together
/// with a single node may be part of its first ring, and no joiner would raise N then.
pub(crate) fn first_ring_lacks_replicas(
    state: &ClusterState,
    me: NodeId,
    wanted: &Quorums,
) -> bool {
    state.topology.version.0 == 1
        && state
            .config
            .as_ref()
            .is_some_and(|config| config.replicas == 1)
        && state.topology.member(me).is_some()
        && state.topology.members.len() >= wanted.replicas.into()
}

/// N, R and W for a change that names none. They are the usual ones if its joiners make the ring
/// large enough for them. `None`: they stay.
pub fn grown_quorums(
    topology: &Topology,
    config: &ClusterConfig,
    members: &BTreeMap<NodeId, MemberView>,
    change: &RingChange,
) -> Option<Quorums> {
    let usual = ClusterConfig::default().quorums();
    let needed = usize::from(usual.replicas);
    let has_grown = !change.join.is_empty()
        && holders_after(topology, members, &RingChange::default()) < needed
        && holders_after(topology, members, change) >= needed;
    (has_grown && has_fewer_replicas(config, &usual)).then_some(usual)
}

/// Only the user changes an N that names regions.
fn has_fewer_replicas(config: &ClusterConfig, than: &Quorums) -> bool {
    config.replicas < than.replicas && config.regions.is_empty()
}

/// The number of nodes that store data after a change.
fn holders_after(
    topology: &Topology,
    members: &BTreeMap<NodeId, MemberView>,
    change: &RingChange,
) -> usize {
    let asked = |node: &NodeId| Some((*node, members.get(node)?.info.weight));
    let mut weights = BTreeMap::from_iter(change.join.iter().filter_map(asked));
    weights.extend(topology.members.iter().map(|it| (it.node, it.weight)));
    weights.extend(&change.reweigh);
    weights.retain(|node, _| !change.leave.contains(node) && !change.remove_dead.contains(node));
    weights.values().filter(|weight| **weight > 0).count()
}

/// The change, with more replicas if it makes the ring large enough for them.
fn with_quorums(facts: &Facts<'_>, mut change: RingChange) -> Result<RingChange, String> {
    let state = facts.state;
    let Some(config) = &state.config else {
        return Ok(change);
    };
    change.quorums = grown_quorums(&state.topology, config, &state.members, &change);
    let Some(wanted) = facts.wanted.filter(|it| has_fewer_replicas(config, it)) else {
        return Ok(change);
    };
    let needed = usize::from(wanted.replicas);
    let holders = |change: &RingChange| holders_after(&state.topology, &state.members, change);
    let is_small = holders(&RingChange::default()) < needed
        || first_ring_lacks_replicas(state, facts.me, wanted);
    if !is_small {
        return Ok(change);
    }
    if holders(&change) >= needed {
        change.quorums = Some(wanted.clone());
    } else if change.remove_dead.is_empty() && !change.join.is_empty() {
        return Err("the cluster needs a third node to keep three copies".to_owned());
    }
    Ok(change)
}

/// Whether a change may begin, and can end without the members that are down.
fn check(facts: &Facts<'_>, change: &RingChange) -> Result<(), String> {
    let members = facts.state.members.keys().copied();
    let down = Vec::from_iter(members.filter(|node| !facts.is_alive(*node)));
    if let Some(node) = down.iter().find(|node| !facts.gone.contains(node))
        && !planted!(JoinsWhileMemberIsDown)
    {
        return Err(advice_about(facts, *node));
    }
    let begin = Command::BeginTransition {
        request: facts.request,
        change: change.clone(),
    };
    let exclusions = down.iter().map(|node| exclude(facts.request, *node));
    let mut state = facts.state.clone();
    for command in [begin].into_iter().chain(exclusions) {
        if let Response::Refused(why) | Response::NotYet(why) = state.apply(&command) {
            return Err(why);
        }
    }
    Ok(())
}

/// What an administrator can do about a member that is down.
fn advice_about(facts: &Facts<'_>, down: NodeId) -> String {
    let info = &facts.state.members[&down].info;
    let is_on_ring = facts.state.topology.member(down).is_some();
    let joiner = Some(facts.me).filter(|me| facts.is_waiting(*me));
    let joiner = joiner.or_else(|| joiners(facts).pop_first());
    let command = match joiner.filter(|_| is_on_ring) {
        Some(joiner) => format!("replace {down} --with {joiner}"),
        None => format!("remove {down}"),
    };
    format!(
        "{} at {} is down. Start it, or run `mydatastore {command}` if it is lost",
        info.name, info.peer_addr
    )
}
