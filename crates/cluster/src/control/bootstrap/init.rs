//! The `init` request: which nodes form the cluster, and what the administrator is told.
//!
//! The request is checked against the nodes that gossip knows. It waits first for their votes
//! (`election`), then until the cluster is initialized. Its result is a [`BootstrapPlan`], which
//! binds a node only once that node has adopted it.

use std::collections::BTreeSet;

use mds_raft::state::NewMember;
use mds_types::limits::MEMBERS_MAX;
use mds_types::{ClusterConfig, ClusterId, MemberInfo, NodeId};

use super::election::{Election, ElectionStep, InitRequest};
use crate::admin::{ADMIN_TIMEOUT_NS, ADMIN_WAITING_MAX, AdminError, AdminReply};
use crate::bootstrap_plan::BootstrapPlan;
use crate::control::local::LocalNode;
use crate::voters::{Site, first_voters, site_of};
use crate::wire::{Body, FounderVote};

/// A node founds no cluster for this many nanoseconds after its start, unless all its seeds have
/// answered.
const LISTEN_NS: u64 = 2_000_000_000;

/// An `init` that waits for the cluster to be initialized.
struct WaitingInit {
    id: u64,
    deadline_ns: u64,
}

/// Requests to form a cluster.
pub(crate) struct Inits {
    election: Election,
    waiting: Vec<WaitingInit>,
    /// When this start began.
    opened_ns: u64,
}

impl Inits {
    pub(super) fn new(opened_ns: u64) -> Inits {
        Inits {
            election: Election::default(),
            waiting: Vec::new(),
            opened_ns,
        }
    }

    /// Accepts or refuses a request. Returns the plan if no other node has to vote.
    pub(super) fn begin(
        &mut self,
        local: &mut LocalNode,
        id: u64,
        request: InitRequest,
    ) -> Option<BootstrapPlan> {
        if let Err(error) = self.check(local, &request) {
            local.answer(id, Err(error));
            return None;
        }
        self.election.begin(request);
        let plan = self.advance(local);
        let deadline_ns = local.now_ns.saturating_add(ADMIN_TIMEOUT_NS);
        self.waiting.push(WaitingInit { id, deadline_ns });
        plan
    }

    fn check(&self, local: &LocalNode, request: &InitRequest) -> Result<(), AdminError> {
        local.takes_requests()?;
        if !local.cluster().is_none() {
            return Err(AdminError::AlreadyFormed(local.cluster()));
        }
        if self.waiting.len() >= ADMIN_WAITING_MAX {
            return Err(AdminError::Busy);
        }
        let valid = request.config.validate();
        valid.map_err(|error| AdminError::Invalid(error.to_string()))?;
        if self.election.request().is_some() {
            let other = "this node is already handling an earlier init request";
            return Err(AdminError::NotYet(other.to_owned()));
        }
        request.founders(local).map(drop)
    }

    /// Continues the election. Returns the plan once all other nodes have voted for this one.
    pub(super) fn advance(&mut self, local: &mut LocalNode) -> Option<BootstrapPlan> {
        let request = self.election.request()?.clone();
        if !local.cluster().is_none() {
            self.end(local);
            return None;
        }
        if self.voted_for(local).is_some() || !self.has_listened(local) {
            return None;
        }
        let members = match request.founders(local) {
            Ok(members) => members,
            Err(error) => {
                self.end(local);
                for waiting in self.waiting.drain(..) {
                    local.answer(waiting.id, Err(error.clone()));
                }
                return None;
            }
        };
        let nodes = members.iter().map(|member| member.incarnation.node_id());
        let others: BTreeSet<NodeId> = nodes.filter(|node| *node != local.me).collect();
        match self.election.next(local.now_ns, &others) {
            ElectionStep::Wait => None,
            ElectionStep::Ask(nodes) => {
                let asked_ns = local.now_ns;
                for node in nodes {
                    local
                        .outbox
                        .send(node, Body::RequestFounderVote { asked_ns });
                }
                None
            }
            ElectionStep::Found => Some(plan_of(local, request.config, members)),
        }
    }

    /// Whether the seeds have had time to answer. They may belong to a cluster already.
    fn has_listened(&self, local: &LocalNode) -> bool {
        let is_known = |seed: &String| {
            let mut peers = local.gossip.peers().values();
            *seed == local.config.info.peer_addr
                || peers.any(|peer| peer.id.info.peer_addr == *seed)
        };
        local.now_ns >= self.opened_ns.saturating_add(LISTEN_NS)
            || local.config.seeds.iter().all(is_known)
    }

    /// Ends the candidacy, and releases the votes.
    fn end(&mut self, local: &LocalNode) {
        let released = self.election.end();
        release_votes(local, released);
    }

    /// The candidate that has this node's vote.
    pub(super) fn voted_for(&self, local: &LocalNode) -> Option<NodeId> {
        self.election.voted_for(local.now_ns)
    }

    /// A candidate asks for this node's vote.
    pub(crate) fn on_vote_request(
        &mut self,
        local: &LocalNode,
        start: (NodeId, u64),
        addr: String,
        asked_ns: u64,
    ) {
        let vote = match local.cluster() {
            ClusterId::NONE => {
                let (now_ns, me) = (local.now_ns, local.me);
                let (vote, released) = self.election.on_asked(now_ns, me, start, asked_ns);
                release_votes(local, released);
                vote
            }
            cluster => FounderVote::MemberOf(cluster),
        };
        let answer = Body::FounderVote { asked_ns, vote };
        local.outbox.send_to_start(start.0, addr, answer);
    }

    /// Takes a node's reply. Returns the plan if that was the last missing vote.
    pub(super) fn on_vote(
        &mut self,
        local: &mut LocalNode,
        from: NodeId,
        asked_ns: u64,
        vote: FounderVote,
    ) -> Option<BootstrapPlan> {
        let (now_ns, me) = (local.now_ns, local.me);
        let released = self.election.on_vote(now_ns, me, from, asked_ns, vote);
        release_votes(local, released);
        self.advance(local)
    }

    /// A candidate releases this node's vote.
    pub(crate) fn on_vote_released(&mut self, from: NodeId, nonce: u64, until_ns: u64) {
        self.election.on_vote_released(from, nonce, until_ns);
    }

    /// Answers the requests whose cluster is initialized, or whose time is up.
    pub(super) fn answer(&mut self, local: &mut LocalNode, plan: Option<&BootstrapPlan>) {
        if self.waiting.is_empty() {
            return;
        }
        let cluster = local.cluster();
        let initialized = local.consensus.state(|state| !state.cluster.is_none()) == Some(true);
        let (now_ns, stopped) = (local.now_ns, local.end().cloned());
        let election = &self.election;
        self.waiting.retain(|waiting| {
            let answer =
                if initialized && let Some(plan) = plan.filter(|plan| plan.founder == local.me) {
                    Ok(AdminReply::Born {
                        cluster,
                        members: plan.nodes(),
                    })
                } else if initialized {
                    // Another node was told to form it, too, and has gone first.
                    Err(AdminError::AlreadyFormed(cluster))
                } else if let Some(reason) = &stopped {
                    Err(AdminError::Stopped(reason.clone()))
                } else if now_ns >= waiting.deadline_ns && cluster.is_none() {
                    Err(AdminError::NotYet(missing_votes(local, election)))
                } else if now_ns >= waiting.deadline_ns {
                    Err(AdminError::StillForming(cluster))
                } else {
                    return true;
                };
            local.answer(waiting.id, answer);
            false
        });
        if self.waiting.is_empty() {
            // No request waits for this node to found a cluster any more.
            self.end(local);
        }
    }
}

/// Tells these nodes that their votes are released.
fn release_votes(local: &LocalNode, released: BTreeSet<NodeId>) {
    let until_ns = local.now_ns;
    for node in released {
        local.outbox.send(node, Body::ReleaseVote { until_ns });
    }
}

/// The error text that names the nodes whose votes are missing.
fn missing_votes(local: &LocalNode, election: &Election) -> String {
    let peers = local.gossip.peers();
    let info = |node: &NodeId| peers.get(node).map(|peer| describe(&peer.id.info));
    let silent: Vec<String> = election.silent().filter_map(info).collect();
    format!(
        "all reachable nodes must agree to initialize the cluster. No answer yet from: {}. Check \
         that they run the same version",
        silent.join(", ")
    )
}

impl InitRequest {
    /// The first members, if they suffice for this request.
    fn founders(&self, local: &LocalNode) -> Result<Vec<NewMember>, AdminError> {
        let members = founders(local, self.expected_nodes)?;
        mds_raft::state::check_first_regions(&self.config, &members)
            .map_err(AdminError::Invalid)?;
        Ok(members)
    }
}

/// A plan for a cluster of `members`, with this node as its founder.
pub(super) fn plan_of(
    local: &mut LocalNode,
    config: ClusterConfig,
    members: Vec<NewMember>,
) -> BootstrapPlan {
    let zones: Vec<(NodeId, Site<'_>)> = members
        .iter()
        .map(|member| (member.incarnation.node_id(), site_of(&member.info)))
        .collect();
    BootstrapPlan {
        cluster: ClusterId(local.rng.next_u128().max(1)),
        voters: first_voters(&config.regions, local.me, &zones),
        config,
        founder: local.me,
        members,
    }
}

/// This node and all others that are alive and without a cluster.
pub(super) fn founders(
    local: &LocalNode,
    expected_nodes: usize,
) -> Result<Vec<NewMember>, AdminError> {
    let mut members = vec![local.as_member()];
    for peer in local.gossip.peers().values().filter(|peer| peer.alive) {
        if !peer.id.cluster.is_none() {
            let (cluster, node) = (peer.id.cluster, describe(&peer.id.info));
            return Err(AdminError::ClusterInReach { cluster, node });
        }
        members.push(NewMember {
            incarnation: peer.id.incarnation,
            info: (*peer.id.info).clone(),
        });
    }
    members.sort_by_key(|member| member.incarnation.node_id());
    if members.len() < expected_nodes.max(1) {
        let seen = members.iter().map(|member| describe(&member.info));
        return Err(AdminError::TooFewNodes {
            expected: expected_nodes,
            seen: seen.collect(),
        });
    }
    if members.len() > MEMBERS_MAX {
        return Err(AdminError::Invalid(format!(
            "{} nodes are reachable, but a cluster has at most {MEMBERS_MAX}",
            members.len()
        )));
    }
    Ok(members)
}

fn describe(info: &MemberInfo) -> String {
    if info.name.is_empty() {
        info.peer_addr.clone()
    } else {
        format!("{} ({})", info.name, info.peer_addr)
    }
}
