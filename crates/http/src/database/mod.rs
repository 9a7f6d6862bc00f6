//! The database as the HTTP front-end knows it.
//!
//! One trait with two implementers: the running node, and an ordered map in memory that tests put
//! in its place. What a request means is settled in [`mds_node::api`]; here it is only carried.

mod blockers;
mod epochs;
mod node;
mod sample;
pub(crate) mod samples;

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use mds_cluster::force_new_cluster::Outlook;
use mds_cluster::state::Blocker;
use mds_cluster::{ClusterView, RingRequest, TransitionView};
use mds_health::{Report, ShellReadings};
use mds_node::activity::{Activity, Topic};
use mds_node::api::{Outcome, Request, RequestError};
use mds_node::epoch_set::EpochSet;
use mds_node::front::{Errand, ErrandDone, ErrandError};
use mds_node::{Condition, Copying};
use mds_protocol::Placement;
use mds_runtime::{Count, CountScope, Inquiries, Pipeline, PipelineOutput, Recount};
use mds_types::{ClusterConfig, ClusterId, Epoch, NodeId, PartitionId, RequestId};
use serde::{Deserialize, Serialize};

pub use epochs::{EpochCounts, EpochsReport};
pub use node::{RESTARTING_FOR_INIT, RunningNode};
pub use sample::{Reading, Sample};

/// An answer that comes later.
pub type Answer<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// What forming the cluster anew comes to, and the new cluster's id if that has been done.
pub type Reformed = (Outlook, Option<ClusterId>);

/// What the front-end asks of a node. All calls are cheap to make and never block.
pub trait Database: Send + Sync + 'static {
    /// Coordinates one request.
    fn request(&self, request: Request) -> Answer<'_, Result<Outcome, RequestError>>;

    /// Runs Redis commands on a connection of their own.
    ///
    /// # Errors
    /// Why none was run.
    fn run_pipeline(&self, pipeline: Pipeline) -> Result<PipelineOutput, RequestError>;

    /// Logs somebody in, or changes users.
    fn run_errand(&self, errand: Errand) -> Answer<'_, Result<ErrandDone, ErrandError>>;

    /// What this node knows of the cluster now.
    fn view(&self) -> Arc<ClusterView>;

    /// Where each partition lives, by the present ring of a view; none before there is one.
    fn ring(&self, view: &ClusterView) -> Option<Arc<Placement>>;

    /// How this node is: whether it serves as it should, and what keeps it from that.
    fn condition(&self) -> Condition;

    /// Gives birth to a cluster.
    fn init(&self, init: Init) -> Answer<'_, Result<(), AdminError>>;

    /// Asks for a change of the ring, or for one under way to end otherwise. Repeated with the same
    /// name it is the same request. The answer says how the rings stand where it was decided.
    fn change_ring(
        &self,
        change_id: RequestId,
        change: RingRequest,
    ) -> Answer<'_, Result<TransitionView, AdminError>>;

    /// Forms the cluster anew from the nodes that are left, without `lost`; or, if these are not
    /// given, says what that would come to.
    fn reform(&self, lost: Option<BTreeSet<NodeId>>) -> Answer<'_, Result<Reformed, AdminError>>;

    /// This node's input to the cluster's health. `front` has what only the front-end knows.
    fn report(&self, front: ShellReadings) -> Report;

    /// Since when the present stage has waited for this, as far as this node has seen: milliseconds
    /// since 1970. None: it does not wait for it, or has only just begun to.
    fn blocked_since_ms(&self, blocker: &Blocker) -> Option<u64>;

    /// How far this replica is with its epochs; of the latest, `limit` are told of. None until the
    /// store is open.
    fn epochs(&self, limit: usize) -> Option<EpochsReport>;

    /// What this replica has of one epoch of a partition.
    fn epoch_set(
        &self,
        partition: PartitionId,
        epoch: Epoch,
    ) -> Answer<'_, Result<EpochSet, AdminError>>;

    /// How far this node is with partitions that it has to get.
    fn copying(&self) -> Copying;

    /// What this replica holds, partition by partition.
    fn digest(&self) -> Answer<'_, Result<Vec<PartitionDigest>, AdminError>>;

    /// How many hints this node keeps for whom.
    fn hints(&self) -> Vec<(NodeId, u64)>;

    /// Whom this node cannot ask, and since when, milliseconds since 1970.
    fn away(&self) -> Vec<(NodeId, u64)>;

    /// Whether all ports for Redis clients have been opened.
    fn has_open_ports(&self) -> bool {
        true
    }

    /// The measured round trips to the peers.
    fn round_trips(&self) -> Vec<(NodeId, Duration)> {
        Vec::new()
    }

    /// Where other nodes ask how this one is. None: they do not, or somebody listens already.
    fn inquiries(&self) -> Option<Inquiries>;

    /// What this node's clients are doing. None: it cannot say now.
    fn activity(&self, topic: Topic) -> Answer<'_, Option<Activity>>;

    /// The latest count of this node's records.
    fn count(&self, scope: CountScope, recount: Recount) -> Answer<'_, Count>;

    /// The allocated bytes of each entry of the data directory, by name.
    fn files(&self) -> Answer<'_, BTreeMap<String, u64>>;

    /// What this node has counted, now.
    fn samples(&self) -> Vec<Sample>;
}

/// How a cluster is to be born.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Init {
    /// Nodes the first ring is formed of, at least. The call waits, within limits, until as many
    /// are known, and takes in all that are.
    pub nodes: u32,
    /// What is agreed at birth: the number of partitions for the cluster's life, N, R and W until
    /// they are changed.
    pub config: ClusterConfig,
}

/// Why an administrative request failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AdminError {
    /// Wrong, and wrong again when repeated.
    #[error("{0}")]
    BadRequest(String),
    /// Against the present state: such as `init` of a cluster that lives.
    #[error("{0}")]
    Conflict(String),
    /// Not possible now; may be repeated.
    #[error("{0}")]
    Unavailable(String),
    /// Nobody knows what has become of it; may be repeated with the same name.
    #[error("{0}")]
    Uncertain(String),
}

/// What one replica holds of one partition. Equal contents have equal digests.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PartitionDigest {
    /// The partition.
    pub partition: PartitionId,
    /// Records, tombstones included.
    pub records: u64,
    /// Tombstones among them.
    pub tombstones: u64,
    /// 128-bit hash over all records in key order, 32 hexadecimal digits.
    pub digest: String,
}
