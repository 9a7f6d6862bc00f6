//! Bootstrap: a node gets its cluster as the founder, as a planned member, or by a later
//! invitation.
//!
//! The order of the durable steps is what makes a crash harmless:
//!
//! 1. the **plan** (cluster id, configuration, members, voters), for founder and planned members;
//! 2. an empty Raft log, so that a missing one later means damage;
//! 3. the **cluster id** in the directory's identity. From here on the directory belongs to it.
//!
//! A start that finds a plan without a cluster ID resumes it. The founder gives Raft its first
//! configuration; if it stays silent, any other voter with the plan gives the same one. The first
//! leader proposes the cluster from its own copy of the plan, and the state machine accepts only
//! the first such command.
//!
//! A plan is written only after all its members have voted for its founder (`election`). If a crash
//! keeps it from them, another plan can overtake it. Once most of its voters are in another
//! cluster, it can never succeed. It is then **abandoned** with its Raft files; the directory holds
//! nothing else. The node remembers that cluster and never joins it again, because it may have
//! voted in its Raft.

mod election;
mod init;

use std::collections::BTreeSet;

use mds_disk::datadir::{KEEP, RAFT_DIR};
use mds_raft::OpenMode;
use mds_raft::state::ClusterState;
use mds_types::{ClusterConfig, ClusterId, NodeId, planted};

use self::election::InitRequest;
use self::init::Inits;
use super::local::LocalNode;
use crate::bootstrap_plan::{Abandoned, BootstrapPlan, invalid};
use crate::config::ControlError;
use crate::wire::{Body, FounderVote};

/// Other voters replace the founder if the cluster is not initialized after this many nanoseconds.
const FOUNDER_SILENT_NS: u64 = 3_000_000_000;

/// The interval between invitations, nanoseconds.
const INVITE_EVERY_NS: u64 = 500_000_000;

/// The state of this node's bootstrap.
pub(super) struct Bootstrap {
    pub(super) inits: Inits,
    plan: Option<BootstrapPlan>,
    /// When the plan was adopted, or read at the start.
    planned_ns: u64,
    abandoned: Abandoned,
    /// Planned members that are part of another cluster now.
    in_other_clusters: BTreeSet<NodeId>,
    next_invite_ns: u64,
}

impl Bootstrap {
    /// Resumes from the files of the previous start.
    pub(super) fn resume(local: &mut LocalNode) -> Result<Bootstrap, ControlError> {
        let mut bootstrap = Bootstrap {
            inits: Inits::new(local.now_ns),
            plan: None,
            planned_ns: local.now_ns,
            abandoned: Abandoned::read(local.disk.as_ref())?,
            in_other_clusters: BTreeSet::new(),
            next_invite_ns: local.now_ns,
        };
        if bootstrap.abandoned.contains(local.cluster()) {
            bootstrap.clear_abandoned(local)?;
            local.gossip.forsake(local.now_ns);
        }
        bootstrap.plan = BootstrapPlan::read(local.disk.as_ref())?;
        let is = local.cluster();
        match bootstrap.plan.as_ref().map(|plan| plan.cluster) {
            Some(planned) if !is.is_none() && planned != is => {
                return Err(invalid(format!(
                    "the data directory belongs to cluster {is}, but its bootstrap plan is for \
                     cluster {planned}: it contains files of two data directories"
                ))
                .into());
            }
            Some(planned) if is.is_none() => bootstrap.join(local, planned)?,
            None if is.is_none() => {}
            _ => {
                local.start_raft()?;
                bootstrap.found(local);
            }
        }
        Ok(bootstrap)
    }

    /// The plan of this node's cluster, if the node is one of its first members.
    pub(super) fn plan(&self) -> Option<&BootstrapPlan> {
        self.plan.as_ref()
    }

    /// Steps 2 and 3, and Raft.
    fn join(&self, local: &mut LocalNode, cluster: ClusterId) -> Result<(), ControlError> {
        if !local.open_log(OpenMode::Create)?.is_pristine() {
            return Err(invalid(format!(
                "{RAFT_DIR}/ contains Raft votes or entries, but the data directory belongs to no \
                 cluster. {KEEP}"
            ))
            .into());
        }
        local.home.adopt_cluster(cluster)?;
        tracing::info!(%cluster, "this node is now a member of a cluster");
        local.gossip.adopt(local.now_ns, cluster);
        local.start_raft()?;
        self.found(local);
        Ok(())
    }

    /// Gives Raft its first configuration, if that is this node's part and not done yet.
    fn found(&self, local: &LocalNode) {
        let Some(plan) = &self.plan else { return };
        let is_mine = plan.founder == local.me
            || (self.replaces_founder(local) && plan.voters.contains(&local.me));
        if is_mine {
            local.consensus.initialize(&plan.voters);
        }
    }

    /// Whether this node acts for a founder that has been silent for too long.
    fn replaces_founder(&self, local: &LocalNode) -> bool {
        self.plan.is_some()
            && local.consensus.state(is_initialized) == Some(false)
            && local.now_ns >= self.planned_ns.saturating_add(FOUNDER_SILENT_NS)
    }

    /// An administrator tells this node to form a cluster of all nodes in reach.
    pub(super) fn init(
        &mut self,
        local: &mut LocalNode,
        id: u64,
        config: ClusterConfig,
        expected_nodes: usize,
    ) {
        let request = InitRequest {
            config,
            expected_nodes,
        };
        let plan = self.inits.begin(local, id, request);
        self.adopt_own_plan(local, plan);
    }

    /// Continues an `init`, and adopts its plan once all other nodes have voted for this one.
    pub(super) fn advance(&mut self, local: &mut LocalNode) {
        planted!(SelfBootstrap => self.found_alone(local));
        let plan = self.inits.advance(local);
        self.adopt_own_plan(local, plan);
    }

    /// The planted bug: after a second without an invitation, this node forms a cluster by itself.
    fn found_alone(&mut self, local: &mut LocalNode) {
        let waited_ns = local.now_ns.saturating_sub(self.next_invite_ns);
        if local.cluster().is_none()
            && waited_ns > 1_000_000_000
            && let Ok(members) = init::founders(local, 1)
        {
            let plan = init::plan_of(local, ClusterConfig::default(), members);
            self.adopt_own_plan(local, Some(plan));
        }
    }

    /// Answers the `init` requests whose outcome is known.
    pub(super) fn answer_inits(&mut self, local: &mut LocalNode) {
        self.inits.answer(local, self.plan.as_ref());
    }

    /// A node has replied to this node's request for its vote.
    pub(super) fn on_vote(
        &mut self,
        local: &mut LocalNode,
        from: NodeId,
        asked_ns: u64,
        vote: FounderVote,
    ) {
        let plan = self.inits.on_vote(local, from, asked_ns, vote);
        self.adopt_own_plan(local, plan);
    }

    /// Adopts this node's own plan, if it has made one, and schedules the invitations.
    fn adopt_own_plan(&mut self, local: &mut LocalNode, plan: Option<BootstrapPlan>) {
        let Some(plan) = plan else { return };
        match self.adopt_plan(local, plan) {
            Ok(()) => self.next_invite_ns = local.now_ns,
            Err(error) => local.fail(error.to_string()),
        }
    }

    /// Writes the plan (step 1), and joins its cluster.
    fn adopt_plan(
        &mut self,
        local: &mut LocalNode,
        plan: BootstrapPlan,
    ) -> Result<(), ControlError> {
        plan.write(local.disk.as_ref())?;
        let cluster = plan.cluster;
        self.plan = Some(plan);
        self.planned_ns = local.now_ns;
        self.join(local, cluster)
    }

    /// Invites planned members and new nodes that have no cluster yet.
    pub(super) fn invite(&mut self, local: &LocalNode) {
        let cluster = local.cluster();
        if cluster.is_none() || local.now_ns < self.next_invite_ns {
            return;
        }
        self.next_invite_ns = local.now_ns + INVITE_EVERY_NS;
        let leads = local.consensus.is_leader();
        if leads {
            local.notify_removed_nodes();
        }
        let is_substitute = self.replaces_founder(local);
        if is_substitute {
            self.found(local);
        }
        if let Some(plan) = &self.plan
            && (leads || is_substitute || plan.founder == local.me)
        {
            for node in plan.nodes() {
                if node != local.me && self.is_missing(local, node) {
                    let plan = Some(plan.clone());
                    local.outbox.send(node, Body::Invite { plan });
                }
            }
        }
        let initialized = local.consensus.state(is_initialized) == Some(true);
        if !leads || !initialized || !local.config.auto_add_members {
            return;
        }
        for (node, peer) in local.gossip.peers() {
            let planned = self.plan.as_ref().is_some_and(|plan| plan.includes(*node));
            if peer.alive && peer.id.cluster.is_none() && !planned {
                local.outbox.send(*node, Body::Invite { plan: None });
            }
        }
    }

    /// Whether a planned member has not joined yet, and still can.
    fn is_missing(&self, local: &LocalNode, node: NodeId) -> bool {
        let peer = local.gossip.peers().get(&node);
        let start = local.committed_start(node);
        peer.map(|peer| peer.id.cluster) != Some(local.cluster())
            && !self.in_other_clusters.contains(&node)
            && start.is_none_or(|(boot, _)| boot == 0)
    }

    /// Another node invites this one to its cluster.
    pub(super) fn on_invite(
        &mut self,
        local: &mut LocalNode,
        from: NodeId,
        addr: String,
        cluster: ClusterId,
        plan: Option<BootstrapPlan>,
    ) {
        if local.cluster().is_none() && !cluster.is_none() {
            if self.abandoned.contains(cluster) {
                return;
            }
            let voted_for = self.inits.voted_for(local);
            let adopted = match plan {
                Some(plan) if plan.cluster != cluster || !plan.includes(local.me) => return,
                // The candidate that has this node's vote may be writing another plan. If not, this
                // invitation is repeated.
                Some(plan) if voted_for.is_some_and(|node| node != plan.founder) => return,
                Some(plan) => self.adopt_plan(local, plan),
                None => self.join(local, cluster),
            };
            if let Err(error) = adopted {
                return local.fail(error.to_string());
            }
        }
        let cluster = local.cluster();
        let answer = Body::Invited { cluster };
        local.outbox.send_to_start(from, addr, answer);
    }

    /// An invited node says which cluster it is part of.
    pub(super) fn on_invited(&mut self, local: &mut LocalNode, from: NodeId, cluster: ClusterId) {
        let Some(plan) = &self.plan else { return };
        if cluster == local.cluster() || cluster.is_none() || !plan.includes(from) {
            return;
        }
        self.in_other_clusters.insert(from);
        tracing::warn!(node = %from, %cluster,
            "a node in the bootstrap plan is a member of another cluster");
        let is_left = |node: &&NodeId| !self.in_other_clusters.contains(node);
        let left = plan.voters.iter().filter(is_left).count();
        let initialized = local.consensus.state(is_initialized) == Some(true);
        if !initialized
            && left <= plan.voters.len() / 2
            && let Err(error) = self.abandon_plan(local)
        {
            local.fail(error.to_string());
        }
    }

    /// Leaves the planned cluster, which can never be initialized.
    fn abandon_plan(&mut self, local: &mut LocalNode) -> Result<(), ControlError> {
        let cluster = local.cluster();
        tracing::warn!(%cluster,
            "abandoning the bootstrap: most of the planned Raft voters are members of another \
             cluster");
        self.abandoned.add(local.disk.as_ref(), cluster)?;
        local.consensus.renew(local.rng.draw(), local.now_ns);
        self.in_other_clusters.clear();
        self.clear_abandoned(local)?;
        local.gossip.forsake(local.now_ns);
        Ok(())
    }

    /// Removes the files of an abandoned cluster. The directory's identity changes last, so that a
    /// start after a crash repeats this.
    fn clear_abandoned(&mut self, local: &mut LocalNode) -> Result<(), ControlError> {
        Abandoned::clear_the_rest(local.disk.as_ref())?;
        self.plan = None;
        local.home.forsake_unborn()?;
        Ok(())
    }
}

fn is_initialized(state: &ClusterState) -> bool {
    !state.cluster.is_none()
}
