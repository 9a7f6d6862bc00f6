//! What goes into a control part and comes out of it, as plain values.

use std::collections::{BTreeMap, BTreeSet};

use mds_raft::state::{Quorums, RingChange};
use mds_types::{ClusterConfig, ClusterId, NodeId, RequestId};
use serde::{Deserialize, Serialize};

use crate::force_new_cluster::Outlook;
use crate::view::TransitionView;

/// An administration request waits for its effect this long, nanoseconds. The effect itself is
/// durable and goes on without it.
pub(crate) const ADMIN_TIMEOUT_NS: u64 = 30_000_000_000;

/// Administration requests of one kind that may wait at a time; more are refused.
pub(crate) const ADMIN_WAITING_MAX: usize = 64;

/// What an administrator asks of this node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AdminRequest {
    /// Form a cluster of all nodes without a cluster that gossip sees alive, this one included.
    Init {
        /// Agreed for the cluster's life, but for N, R and W.
        config: ClusterConfig,
        /// Refuse unless there are at least this many.
        expected_nodes: usize,
    },
    /// Change the ring, or what is under way. Whatever node is asked has its leader see to it.
    Ring {
        /// Names the request: repeated with the same name, it is the same request. For
        /// [`RingRequest::Abort`] and [`RingRequest::Exclude`] the name of the change that they are
        /// about.
        request: RequestId,
        /// The change that is asked for.
        ask: RingRequest,
    },
    /// How far the change of the ring is, as far as this node knows.
    TransitionStatus,
    /// Form the cluster anew from the nodes that are left, or see what that would come to.
    Reform {
        /// The nodes that are dead for good and given up for ever: exactly those that
        /// [`AdminReply::Outlook`] names. None: only look.
        lost: Option<BTreeSet<NodeId>>,
    },
}

/// What an administrator may ask about the ring. New kinds are added at the end: the position is
/// the encoding.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum RingRequest {
    /// Let waiting members come onto the ring.
    Join {
        /// The waiting members.
        nodes: BTreeSet<NodeId>,
    },
    /// Let members hand over what they hold and leave the ring.
    Leave {
        /// The members that leave.
        nodes: BTreeSet<NodeId>,
    },
    /// Remove a dead member from the ring and let a waiting one take its place.
    Replace {
        /// Dead for good.
        dead: NodeId,
        /// Waiting.
        with: NodeId,
        /// Even if `dead` seems to live, or data may be lost with it.
        forced: bool,
    },
    /// Remove a dead member: from the ring by a change of it, or from the list of those that wait.
    Remove {
        /// Dead for good.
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
    /// Call a change off, while it is not past the point of no return.
    Abort,
    /// Wait for a member no more, during a change.
    Exclude {
        /// The member.
        node: NodeId,
        /// Even if it seems to live, or data may be lost with it.
        forced: bool,
    },
    /// Replace, make or remove a user. It has nothing to do with the ring, but the same way to go.
    SetUser {
        /// Its name.
        name: String,
        /// The line that described it; none: there was no such user.
        was: Option<String>,
        /// The line that describes it from now on; none: it is removed.
        becomes: Option<String>,
    },
    /// Give a database a bound, or take it away. It goes that way too.
    SetBound {
        /// Its number.
        database: u8,
        /// What it may hold; none: all that is written.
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
}

/// The answer to an administrator.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AdminReply {
    /// The cluster is born.
    Born {
        /// Its identity.
        cluster: ClusterId,
        /// Its first members.
        members: Vec<NodeId>,
    },
    /// The request has been taken up, now or before; how the rings stand.
    Accepted(TransitionView),
    /// How the rings stand, as far as this node knows.
    Status(TransitionView),
    /// What forming the cluster anew would come to. Nothing has been done.
    Outlook(Box<Outlook>),
    /// The cluster is formed anew. This node, and then the others, begin again in it.
    FormedAnew {
        /// Its identity.
        cluster: ClusterId,
        /// What it came to.
        outlook: Box<Outlook>,
    },
}

/// Why an administrator's request was not carried out.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AdminError {
    /// A cluster is formed once.
    #[error("this node is already a member of cluster {0}")]
    AlreadyFormed(ClusterId),
    /// A node of a cluster is in reach: this node will become part of that.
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
    /// The request was taken up and goes on, but is not done yet.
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
    /// Nobody led while the request waited, or nobody that could be reached.
    #[error(
        "no Raft leader answered, so the outcome of the request is unknown: repeat it with the \
         same request id, through any node"
    )]
    NoLeader,
    /// Too many requests wait.
    #[error("too many administration requests are waiting: try again")]
    Busy,
}
