//! Administrators' requests to change the ring or other replicated state.
//!
//! Any node accepts a request. It forwards it to the leader until there is a reply or the time is
//! up; the change's ID makes that idempotent. The leader turns it into a command, which the state
//! machine checks.
//!
//! **Invariants**
//!
//! 1. Each request is answered once, and within [`ADMIN_TIMEOUT_NS`].
//! 2. Unless it is forced, a change treats a node as dead only if the leader's gossip does not show
//!    it alive.
//! 3. A leader decides a forwarded request once. A delayed copy could otherwise undo a later
//!    request, for example close a database again whose import has ended.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex};

use mds_raft::exec::lock;
use mds_raft::state::{ClusterState, Command, Response, levels};
use mds_types::{FeatureLevel, NodeId, Regions, RequestId};

use crate::admin::{ADMIN_TIMEOUT_NS, ADMIN_WAITING_MAX, AdminError, AdminReply, RingRequest};
use crate::control::local::LocalNode;
use crate::control::local::consensus::Event;
use crate::view::TransitionView;
use crate::wire::{Body, Proposed, RingOutcome};

/// A request without an answer, or one that has to wait, is tried again this often, nanoseconds.
const ASK_EVERY_NS: u64 = 500_000_000;

/// The leader remembers so many of the forwarded requests that it has applied or refused.
const DECIDED_MAX: usize = 1024;

/// An administrator's request that waits for its answer.
struct WaitingChange {
    /// Drawn at random; the answer carries it.
    key: u64,
    /// The shell's name for the request.
    id: u64,
    change_id: RequestId,
    change: RingRequest,
    deadline_ns: u64,
    next_ns: u64,
    /// Why it could not be carried out yet, when it was tried last.
    not_yet: Option<String>,
}

/// The final outcome of a forwarded request.
struct Decision {
    /// Its sender and its key.
    request: (NodeId, u64),
    outcome: RingOutcome,
}

/// The requests that wait for their answer here.
#[derive(Default)]
pub(crate) struct RingChanges {
    waiting: Vec<WaitingChange>,
    /// The forwarded requests that this node has decided as the leader, the latest first.
    decided: Arc<Mutex<VecDeque<Decision>>>,
}

impl RingChanges {
    pub(crate) fn count(&self) -> usize {
        self.waiting.len()
    }

    /// Accepts or refuses a request.
    pub(crate) fn begin(
        &mut self,
        local: &mut LocalNode,
        id: u64,
        change_id: RequestId,
        change: RingRequest,
    ) {
        let refused = if let Err(error) = local.takes_requests() {
            Some(error)
        } else if !local.consensus.is_started() {
            Some(AdminError::NoCluster)
        } else if self.waiting.len() >= ADMIN_WAITING_MAX {
            Some(AdminError::Busy)
        } else {
            None
        };
        if let Some(error) = refused {
            return local.answer(id, Err(error));
        }
        self.waiting.push(WaitingChange {
            key: local.rng.draw(),
            id,
            change_id,
            change,
            deadline_ns: local.now_ns.saturating_add(ADMIN_TIMEOUT_NS),
            next_ns: local.now_ns,
            not_yet: None,
        });
        self.forward(local);
    }

    /// Forwards the requests that are due to the leader.
    pub(crate) fn forward(&mut self, local: &LocalNode) {
        let is_due = |waiting: &&mut WaitingChange| local.now_ns >= waiting.next_ns;
        let mut due = self.waiting.iter_mut().filter(is_due).peekable();
        if due.peek().is_none() || !local.consensus.is_started() {
            return;
        }
        let leader = local.consensus.leader();
        for waiting in due {
            waiting.next_ns = local.now_ns + ASK_EVERY_NS;
            let (key, change_id) = (waiting.key, waiting.change_id);
            if leader == Some(local.me) {
                let tell = local.consensus.event_sender();
                let on_outcome = move |outcome| tell(Event::RingAnswered(key, outcome));
                carry_out(local, change_id, &waiting.change, on_outcome);
            } else if let Some(leader) = leader {
                let request = Body::RingRequest {
                    id: key,
                    change_id,
                    change: waiting.change.clone(),
                };
                local.outbox.send(leader, request);
            }
        }
    }

    /// Handles the reply of the leader, or of a node that was mistaken for it.
    pub(crate) fn on_reply(&mut self, local: &mut LocalNode, key: u64, outcome: RingOutcome) {
        let Some(index) = self.waiting.iter().position(|waiting| waiting.key == key) else {
            return;
        };
        let answer = match outcome {
            RingOutcome::Done(view) => Ok(AdminReply::Accepted(view)),
            RingOutcome::Refused(reason) => Err(AdminError::Refused(reason)),
            RingOutcome::NotYet(reason) => {
                self.waiting[index].not_yet = Some(reason);
                return;
            }
            // The next attempt goes to the leader known by then.
            RingOutcome::NotLeader | RingOutcome::Unknown => return,
        };
        let waiting = self.waiting.swap_remove(index);
        local.answer(waiting.id, answer);
    }

    /// Fails the requests whose time is up, or all if this node has stopped.
    pub(crate) fn expire(&mut self, local: &mut LocalNode) {
        if self.waiting.is_empty() {
            return;
        }
        let stopped = local.end().cloned();
        self.waiting.retain_mut(|waiting| {
            let error = match (&stopped, waiting.not_yet.take()) {
                (Some(reason), _) => AdminError::Stopped(reason.clone()),
                (None, not_yet) if local.now_ns < waiting.deadline_ns => {
                    waiting.not_yet = not_yet;
                    return true;
                }
                (None, Some(reason)) => AdminError::NotYet(reason),
                (None, None) => AdminError::NoLeader,
            };
            local.answer(waiting.id, Err(error));
            false
        });
    }

    /// Handles a request that another node has forwarded.
    pub(crate) fn on_request(
        &self,
        local: &mut LocalNode,
        (from, addr): (NodeId, String),
        id: u64,
        change_id: RequestId,
        change: &RingRequest,
    ) {
        let Some(answering) = local.consensus.begin_answer() else {
            return;
        };
        let outbox = local.outbox.clone();
        let reply = move |outcome| {
            outbox.send_to_start(from, addr, Body::RingReply { id, outcome });
            drop(answering);
        };
        let request = (from, id);
        let earlier = (lock(&self.decided).iter())
            .find(|decision| decision.request == request)
            .map(|decision| decision.outcome.clone());
        if let Some(outcome) = earlier {
            return reply(outcome);
        }
        let decided = self.decided.clone();
        carry_out(local, change_id, change, move |outcome| {
            if matches!(outcome, RingOutcome::Done(_) | RingOutcome::Refused(_)) {
                let outcome = outcome.clone();
                let mut decided = lock(&decided);
                decided.push_front(Decision { request, outcome });
                decided.truncate(DECIDED_MAX);
            }
            reply(outcome);
        });
    }
}

/// Proposes a request's command, if this node is the leader, and reports the outcome.
fn carry_out(
    local: &LocalNode,
    change_id: RequestId,
    change: &RingRequest,
    on_outcome: impl FnOnce(RingOutcome) + Send + 'static,
) {
    let applied = local.consensus.applied();
    let Some(applied) = applied.filter(|_| local.consensus.is_leader()) else {
        return on_outcome(RingOutcome::NotLeader);
    };
    let mut state = lock(&applied).state.clone();
    let is_alive = |node| local.is_alive(node);
    let command = match command_for(&state, is_alive, change_id, change) {
        Ok(command) => command,
        Err(reason) if replaces_at_same_address(local, change) => {
            return on_outcome(RingOutcome::NotYet(reason));
        }
        Err(reason) => return on_outcome(RingOutcome::Refused(reason)),
    };
    if let Some(reason) = still_starting(&state, is_alive, &command) {
        return on_outcome(RingOutcome::NotYet(reason));
    }
    // Followers report every few seconds, also those that wait for the lease.
    let is_periodic = matches!(command, Command::NoteFollower(_));
    // A command that has to wait is not proposed, so that its retries do not fill the log.
    match state.apply(&command) {
        Response::NotYet(reason) => return on_outcome(RingOutcome::NotYet(reason)),
        Response::Refused(reason) if is_periodic => {
            return on_outcome(RingOutcome::Refused(reason));
        }
        Response::Refused(_) | Response::Done => {}
    }
    let text = command.to_string();
    local.consensus.propose(command, move |proposed| {
        if !is_periodic {
            tracing::info!(command = text, outcome = %proposed, "administration request");
        }
        let outcome = match proposed {
            Proposed::Applied(Response::Done) => {
                RingOutcome::Done(TransitionView::of(&lock(&applied).state))
            }
            Proposed::Applied(Response::Refused(reason)) => RingOutcome::Refused(reason),
            Proposed::Applied(Response::NotYet(reason)) => RingOutcome::NotYet(reason),
            Proposed::NotLeader(_) => RingOutcome::NotLeader,
            Proposed::Unknown => RingOutcome::Unknown,
        };
        on_outcome(outcome);
    });
}

/// Whether the request replaces a node by one that listens on the same address. The old node has
/// stopped then, but the failure detector needs some seconds to notice, so the request waits.
fn replaces_at_same_address(local: &LocalNode, change: &RingRequest) -> bool {
    let RingRequest::Replace { dead, with, .. } = change else {
        return false;
    };
    let address = local.address(*dead);
    dead != with && address.is_some() && address == local.address(*with)
}

/// The command for a request.
fn command_for(
    state: &ClusterState,
    is_alive: impl Fn(NodeId) -> bool,
    change_id: RequestId,
    change: &RingRequest,
) -> Result<Command, String> {
    if state.level < level_needed_by(change) {
        return Err(format!(
            "the cluster is at feature level {}: finish the upgrade first",
            state.level
        ));
    }
    let one = |node: &NodeId| BTreeSet::from([*node]);
    let check_dead = |nodes: &BTreeSet<NodeId>, forced: bool| {
        let alive = nodes.iter().find(|node| !forced && is_alive(**node));
        alive.map_or(Ok(()), |node| Err(still_alive(state, *node)))
    };
    match change {
        RingRequest::Remove { node, forced } if state.topology.member(*node).is_none() => {
            check_dead(&one(node), *forced)?;
            return Ok(Command::RemoveMember { node: *node });
        }
        RingRequest::Join { .. }
        | RingRequest::Leave { .. }
        | RingRequest::Replace { .. }
        | RingRequest::Remove { .. }
        | RingRequest::Reweigh { .. }
        | RingRequest::ChangeQuorums(_)
        | RingRequest::Change(_)
        | RingRequest::Planned(_) => {}
        RingRequest::Abort => return Ok(Command::AbortTransition { request: change_id }),
        RingRequest::Exclude { node, forced } => {
            check_dead(&one(node), *forced)?;
            return Ok(Command::Exclude {
                request: change_id,
                node: *node,
                forced: *forced,
            });
        }
        &RingRequest::SetBound {
            database,
            bytes_max,
        } => {
            return Ok(Command::SetBound {
                database,
                bytes_max,
            });
        }
        &RingRequest::SetEviction {
            database,
            bytes_max,
            policy,
        } => {
            return Ok(Command::SetEviction {
                database,
                bytes_max,
                policy,
            });
        }
        // An older member could not decode the entry.
        RingRequest::SetDefaultKeyspace { .. }
        | RingRequest::AdmitRedisReplica(_)
        | RingRequest::NoteReplacement(_)
        | RingRequest::AddDatabases(_)
        | RingRequest::ProposeOptions(_)
        | RingRequest::ConfigureLimits(_)
        | RingRequest::Declare(..)
            if state.level < mds_raft::state::levels::SAFE_DEFAULTS =>
        {
            return Err("this needs feature level 16: upgrade all members".to_owned());
        }
        &RingRequest::SetDefaultKeyspace { chosen, replaces } => {
            return Ok(Command::SetDefaultKeyspace { chosen, replaces });
        }
        RingRequest::AdmitRedisReplica(link) => {
            return Ok(Command::AdmitRedisReplica(link.clone()));
        }
        RingRequest::NoteReplacement(epoch) => return Ok(Command::NoteReplacement(*epoch)),
        RingRequest::Declare(values, in_force) => {
            return Ok(Command::Declare(values.clone(), in_force.clone()));
        }
        RingRequest::ConfigureLimits(configure) => return Ok(Command::ConfigureLimits(*configure)),
        RingRequest::ProposeOptions(first) => return Ok(Command::ProposeOptions(first.clone())),
        RingRequest::AddDatabases(wanted) => return Ok(Command::AddDatabases(*wanted)),
        RingRequest::MergeSettings(change) => {
            return Ok(Command::MergeSettings(change.clone()));
        }
        RingRequest::SetLoad { was, becomes } => {
            let (was, becomes) = (was.clone(), becomes.clone());
            return Ok(Command::SetLoad { was, becomes });
        }
        RingRequest::NoteFollower(report) => return Ok(Command::NoteFollower(report.clone())),
        RingRequest::ForgetFollower(location) => {
            return Ok(Command::ForgetFollower(location.clone()));
        }
        RingRequest::BeginPrefixLoad(load, prefixes) => {
            return Ok(Command::BeginPrefixLoad(load.clone(), prefixes.clone()));
        }
        RingRequest::NoteBackup(backup) => {
            return Ok(Command::NoteBackup(backup.clone()));
        }
        RingRequest::SetUser { name, was, becomes } => {
            return Ok(Command::SetUser {
                name: name.clone(),
                was: was.clone(),
                becomes: becomes.clone(),
            });
        }
    }
    let planned = change.planned().unwrap_or_default();
    // A repeated request may find the nodes removed, or alive again. Its ID decides.
    if !state
        .requests
        .iter()
        .any(|known| known.request == change_id)
    {
        check_dead(&planned.change.remove_dead, planned.change.forced)?;
    }
    if matches!(change, RingRequest::Planned(_)) {
        return Ok(Command::BeginPlanned(change_id, planned));
    }
    Ok(Command::BeginTransition {
        request: change_id,
        change: planned.change,
    })
}

/// Below the floor, members may run any release. Only what can let the level rise is proposed then:
/// getting rid of a dead member, and releasing the hold, which is a user.
fn level_needed_by(request: &RingRequest) -> FeatureLevel {
    match request {
        RingRequest::Remove { .. }
        | RingRequest::Replace { .. }
        | RingRequest::Exclude { .. }
        | RingRequest::Abort => FeatureLevel::default(),
        RingRequest::Change(change) if !change.remove_dead.is_empty() => match &change.quorums {
            Some(quorums) if quorums.regions != Regions::NONE => levels::REGIONS,
            _ => FeatureLevel::default(),
        },
        RingRequest::SetUser { .. } => levels::USERS,
        RingRequest::Planned(_) => levels::PLANS,
        _ => FeatureLevel::FLOOR,
    }
}

/// Why a change has to wait: a joiner is a live member, but its start is not committed yet.
fn still_starting(
    state: &ClusterState,
    is_alive: impl Fn(NodeId) -> bool,
    command: &Command,
) -> Option<String> {
    let change = match command {
        Command::BeginTransition { change, .. } => change,
        Command::BeginPlanned(_, planned) => &planned.change,
        _ => return None,
    };
    let is_starting = |node: &&NodeId| {
        let member = state.members.get(node);
        member.is_some_and(|member| member.boot == 0) && is_alive(**node)
    };
    let node = change.join.iter().find(is_starting)?;
    Some(format!("{} is still starting", name_of(state, *node)))
}

/// Why a node is not taken for dead.
fn still_alive(state: &ClusterState, node: NodeId) -> String {
    format!(
        "{} is alive: use `leave` instead, or stop the node and wait until it is reported as down",
        name_of(state, node)
    )
}

fn name_of(state: &ClusterState, node: NodeId) -> String {
    let name = state.members.get(&node).map(|member| &member.info.name);
    let name = name.filter(|name| !name.is_empty()).cloned();
    name.unwrap_or_else(|| node.to_string())
}
