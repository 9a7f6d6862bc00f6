//! Administrators' requests, and their replies.

use std::collections::{BTreeMap, BTreeSet};

use mds_raft::state::PlannedChange;
use mds_raft::state::{Quorums, RingChange};
use mds_types::{ClusterConfig, ClusterId, NodeId, RequestId};
use serde::{Deserialize, Serialize};

use crate::force_new_cluster::Outlook;
use crate::view::TransitionView;

/// How long a request waits for its effect, nanoseconds. The effect is durable, and does not depend
/// on the wait.
pub(crate) const ADMIN_TIMEOUT_NS: u64 = 30_000_000_000;

/// Administration requests of one kind that may wait at a time; more are refused.
pub(crate) const ADMIN_WAITING_MAX: usize = 64;

/// What an administrator asks of this node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AdminRequest {
    /// Form a cluster of all nodes without a cluster that gossip sees alive, this one included.
    Init {
        /// Fixed for the cluster's lifetime, except for N, R and W.
        config: ClusterConfig,
        /// Refuse unless there are at least this many.
        expected_nodes: usize,
    },
    /// Change the ring or other cluster state. The node forwards the request to the Raft leader.
    Ring {
        /// The idempotency key. For [`RingRequest::Abort`] and [`RingRequest::Exclude`], the key of
        /// the ring change that they apply to.
        request: RequestId,
        /// The change that is asked for.
        ask: RingRequest,
    },
    /// The progress of the ring change, as far as this node knows.
    TransitionStatus,
    /// Let this node begin its [due change](crate::ClusterView::due_change), if it is this one.
    Approve(RingChange),
    /// Force a new cluster from the surviving nodes, or preview the result.
    Reform {
        /// The nodes to give up permanently: exactly those that [`AdminReply::Outlook`] names.
        /// `None`: only preview.
        lost: Option<BTreeSet<NodeId>>,
    },
}

/// What an administrator may ask about the ring. New kinds are added at the end: the position is
/// the encoding.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum RingRequest {
    /// Add waiting members to the ring.
    Join {
        /// The waiting members.
        nodes: BTreeSet<NodeId>,
    },
    /// Let members hand over their data and leave the ring.
    Leave {
        /// The members that leave.
        nodes: BTreeSet<NodeId>,
    },
    /// Remove a dead member from the ring and let a waiting one take its place.
    Replace {
        /// The dead member.
        dead: NodeId,
        /// The waiting member.
        with: NodeId,
        /// Even if `dead` seems to live, or data may be lost with it.
        forced: bool,
    },
    /// Remove a dead member: by a ring change, or from the waiting members.
    Remove {
        /// The dead member.
        node: NodeId,
        /// Even if it seems to live, or data may be lost with it.
        forced: bool,
    },
    /// Change shares of the data.
    Reweigh {
        /// The new weight of each member named.
        weights: BTreeMap<NodeId, u32>,
    },
    /// Change N, R and W.
    ChangeQuorums(Quorums),
    /// Any number of these at once.
    Change(RingChange),
    /// Abort a ring change that has not passed its point of no return.
    Abort,
    /// Stop waiting for a member during a ring change.
    Exclude {
        /// The member.
        node: NodeId,
        /// Even if it seems to live, or data may be lost with it.
        forced: bool,
    },
    /// Create, replace or remove a user.
    SetUser {
        /// Its name.
        name: String,
        /// The line that described it; none: there was no such user.
        was: Option<String>,
        /// The line that describes it from now on; none: it is removed.
        becomes: Option<String>,
    },
    /// Set or remove the size limit of a database.
    SetBound {
        /// Its number.
        database: u8,
        /// Its limit; `None`: no limit.
        bytes_max: Option<u64>,
    },
    /// Begin, change or end the load.
    SetLoad {
        /// Its present state.
        was: Option<crate::state::Load>,
        /// Its state from now on; none: it ends.
        becomes: Option<crate::state::Load>,
    },
    /// Note a successful backup.
    NoteBackup(crate::state::LastBackup),
    /// Note the report of a continuous backup.
    NoteFollower(crate::state::Follower),
    /// Forget the continuous backup with this location.
    ForgetFollower(String),
    /// Begin a load that closes only the keys with these prefixes.
    BeginPrefixLoad(crate::state::Load, Vec<Vec<u8>>),
    /// Change the cluster's settings.
    MergeSettings(crate::state::Settings),
    /// Set the size limit of a database together with its policy.
    SetEviction {
        /// Its number.
        database: u8,
        /// Its limit.
        bytes_max: u64,
        /// The keys that it evicts.
        policy: mds_types::EvictionPolicy,
    },
    /// Choose the default keyspace.
    SetDefaultKeyspace {
        /// The keyspace.
        chosen: crate::state::DefaultKeyspace,
        /// Whether it overrules an earlier choice.
        replaces: bool,
    },
    /// Let a Redis replica get a copy, unless a load has replaced its data.
    AdmitRedisReplica(crate::state::RedisLink),
    /// Note that a load has replaced a database in this epoch.
    NoteReplacement(mds_types::Epoch),
    /// A change with the parts that need feature level 16.
    Planned(PlannedChange),
    /// Note values that a member's configuration has set, and users that agree with it.
    Declare(Vec<crate::state::Declaration>, Vec<crate::state::InForce>),
    /// Raise the number of databases.
    AddDatabases(crate::state::MoreDatabases),
    /// Change the size limits of all databases as a member's options ask.
    ConfigureLimits(crate::state::ConfigureLimits),
    /// Apply the options of a member of a new cluster, unless another member was first.
    ProposeOptions(Vec<crate::state::FirstOption>),
}

impl RingRequest {
    /// The ring change that it begins, if it begins one.
    pub fn planned(&self) -> Option<PlannedChange> {
        let mut change = RingChange::default();
        match self.clone() {
            RingRequest::Join { nodes } => change.join = nodes,
            RingRequest::Leave { nodes } => change.leave = nodes,
            RingRequest::Replace { dead, with, forced } => {
                change.join.insert(with);
                change.remove_dead.insert(dead);
                change.forced = forced;
            }
            RingRequest::Remove { node, forced } => {
                change.remove_dead.insert(node);
                change.forced = forced;
            }
            RingRequest::Reweigh { weights } => change.reweigh = weights,
            RingRequest::ChangeQuorums(quorums) => change.quorums = Some(quorums),
            RingRequest::Change(several) => change = several,
            RingRequest::Planned(planned) => return Some(planned),
            _ => return None,
        }
        Some(change.into())
    }
}

/// The answer to an administrator.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AdminReply {
    /// The cluster is initialized.
    Born {
        /// Its identity.
        cluster: ClusterId,
        /// Its first members.
        members: Vec<NodeId>,
    },
    /// The request is accepted, now or earlier. With the state of the rings.
    Accepted(TransitionView),
    /// The state of the rings, as far as this node knows.
    Status(TransitionView),
    /// The preview of a forced new cluster. Nothing has been done.
    Outlook(Box<Outlook>),
    /// The new cluster is forced. This node, and then the others, restart in it.
    FormedAnew {
        /// Its identity.
        cluster: ClusterId,
        /// The survivors and the losses.
        outlook: Box<Outlook>,
    },
}

/// Why an administrator's request was not carried out.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AdminError {
    /// A cluster is formed once.
    #[error("this node is already a member of cluster {0}")]
    AlreadyFormed(ClusterId),
    /// A node of a cluster is reachable, so this node will join that cluster.
    #[error(
        "a node of cluster {cluster} is reachable ({node}), and this node will join that cluster. \
         To initialize a separate cluster, remove that node's address from the seed list"
    )]
    ClusterInReach {
        /// That cluster.
        cluster: ClusterId,
        /// One of its nodes.
        node: String,
    },
    /// Fewer nodes than the administrator expects.
    #[error(
        "{expected} nodes are expected, but {} are reachable: {}. Start the others, or check their \
         seed lists",
        seen.len(),
        seen.join(", ")
    )]
    TooFewNodes {
        /// As requested.
        expected: usize,
        /// Name and address of each node that is alive and without a cluster.
        seen: Vec<String>,
    },
    /// The configuration is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The request is accepted, but the bootstrap is not finished.
    #[error("cluster {0} is already being initialized: see the status")]
    StillForming(ClusterId),
    /// This node stops.
    #[error("this node has stopped: {0}")]
    Stopped(String),
    /// The cluster has not been formed, or this node is not part of it.
    #[error("this node is not a member of a cluster: run init first, or give the node a seed")]
    NoCluster,
    /// The change is not possible as it was asked for.
    #[error("{0}")]
    Refused(String),
    /// The change cannot begin yet; nothing has been done.
    #[error("{0}. Nothing has been done; repeat the request later")]
    NotYet(String),
    /// No Raft leader was reachable while the request waited.
    #[error(
        "no Raft leader answered, so the outcome of the request is unknown: repeat it with the \
         same request id, through any node"
    )]
    NoLeader,
    /// Too many requests wait.
    #[error("too many administration requests are waiting: try again")]
    Busy,
}
