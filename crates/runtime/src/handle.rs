//! How the rest of the process talks to a running node: from any thread, and without holding it up.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use mds_cluster::{AdminError, AdminReply, AdminRequest, ClusterView};
use mds_node::activity::{Activity, Topic};
use mds_node::api::{Outcome, Request, RequestError};
use mds_node::digest::{PartitionDigest, digest};
use mds_node::epoch_set::{EpochSet, epoch_set};
use mds_node::front::{Errand, ErrandDone, ErrandError};
use mds_node::memory::{Memory, MemoryReport};
use mds_node::{Condition, CoreStats, SyncReport, Trouble};
use mds_protocol::Placement;
use mds_storage::RunInfo;
use mds_storage::store::{Ledger, StoreReader, StoreStats};
use mds_types::{Epoch, NodeId, PartitionId};
use parking_lot::Mutex;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{Notify, mpsc, oneshot, watch};

use super::access::Authenticator;
use super::data_loop::{ActivityCall, Call, ConflictCall, Health, LeaveCall};
use super::introductions::Introductions;
use super::pipelines::{Pipeline, PipelineCall, PipelineOutput};
use super::rdb::RdbCalls;
use super::stop::StopStep;
use super::usage::{Count, CountScope, Recount, UsageMeter};
use super::{clock, control_loop};

/// The data thread judges its condition several times a second: silent for so long, it is stuck.
/// Nanoseconds.
const STUCK_AFTER_NS: u64 = 3_000_000_000;

const NOT_OPEN: &str = "this node's store is not open yet";

/// Talks to a running node from any thread.
#[derive(Clone)]
pub struct NodeHandle {
    pub(super) calls: mpsc::Sender<Call>,
    pub(super) pipelines: mpsc::Sender<PipelineCall>,
    pub(super) leave: mpsc::Sender<LeaveCall>,
    pub(super) conflicts: mpsc::Sender<ConflictCall>,
    pub(super) shutdown: Arc<Notify>,
    pub(super) admin: mpsc::Sender<control_loop::AdminCall>,
    pub(super) view: watch::Receiver<Arc<ClusterView>>,
    pub(super) fatal: watch::Receiver<Option<String>>,
    pub(super) foreign_calls: watch::Receiver<Option<IpAddr>>,
    pub(super) introductions: Introductions,
    pub(super) health: Arc<Mutex<Health>>,
    pub(super) reader: Arc<OnceLock<StoreReader>>,
    pub(super) memory: Memory,
    pub(super) access: Authenticator,
    pub(super) inquiries: Arc<Mutex<Option<Inquiries>>>,
    pub(super) rdb_calls: Arc<Mutex<Option<RdbCalls>>>,
    pub(super) activity: mpsc::Sender<ActivityCall>,
    pub(super) usage: UsageMeter,
}

/// The questions of other nodes, each with where its answer goes. An empty one asks for the status.
pub type Inquiries = mpsc::Receiver<(Bytes, oneshot::Sender<Bytes>)>;

/// Counters and gauges of a node.
#[derive(Clone, Debug)]
pub struct NodeStats {
    /// The core's.
    pub core: CoreStats,
    /// The store's, once it is open.
    pub store: Option<StoreStats>,
    /// Logins with a wrong password, or by names that nobody has.
    pub logins_failed: u64,
    /// Open connections of Redis clients.
    pub clients: usize,
    /// The memory limit and its use.
    pub memory: MemoryReport,
}

fn gone() -> RequestError {
    RequestError::NotReady("this node is shutting down".to_owned())
}

/// Why the data thread did not take a call.
fn not_taken<T>(error: TrySendError<T>) -> RequestError {
    match error {
        TrySendError::Full(_) => {
            RequestError::Overloaded("too many calls are waiting for the data thread")
        }
        TrySendError::Closed(_) => gone(),
    }
}

impl NodeHandle {
    /// Puts a request to this node as coordinator.
    ///
    /// # Errors
    /// The request's; [`RequestError::Overloaded`] when too many callers wait.
    pub async fn request(&self, request: Request) -> Result<Outcome, RequestError> {
        let (caller, answer) = oneshot::channel();
        self.calls.try_send((request, caller)).map_err(not_taken)?;
        answer.await.map_err(|_| gone())?
    }

    /// Runs Redis commands on a connection of their own. Dropping the output closes it.
    ///
    /// # Errors
    /// When too many callers wait, or the node is shutting down. Nothing was done then.
    pub fn run_pipeline(&self, pipeline: Pipeline) -> Result<PipelineOutput, RequestError> {
        let (caller, output) = mpsc::channel(1);
        let call = (pipeline, caller);
        self.pipelines.try_send(call).map_err(not_taken)?;
        Ok(output)
    }

    /// Takes leave of clients before the node is stopped: it says for `notice` that it is about to
    /// stop, and serves on; then it takes no more clients and lets them go, each when it has its
    /// answers. Ends early if nobody asks anything.
    pub async fn take_leave(&self, notice: Duration) {
        self.prepare_stop(StopStep::TakeLeave(notice)).await;
    }

    /// Waits for a limited time until a Redis replica has all writes. The clients have left.
    pub async fn await_replica(&self) {
        self.prepare_stop(StopStep::AwaitReplica).await;
    }

    async fn prepare_stop(&self, step: StopStep) {
        let (caller, done) = oneshot::channel();
        // If the data thread has ended, or is doing so already, there is nobody to take leave of.
        if self.leave.try_send((step, caller)).is_ok() {
            let _ = done.await;
        }
    }

    /// Makes the node unready until it stops, because its options conflict with the cluster's.
    pub async fn report_conflicting_options(&self) {
        let (caller, done) = oneshot::channel();
        // A node whose data thread has ended is unready anyway.
        if self.conflicts.send(caller).await.is_ok() {
            let _ = done.await;
        }
    }

    /// Waits until a Redis client sends `SHUTDOWN`.
    pub async fn shutdown_requested(&self) {
        self.shutdown.notified().await;
    }

    /// Puts an admin request to the control part.
    ///
    /// # Errors
    /// The control part's; `None` when the node is shutting down or too many wait.
    pub async fn admin(&self, request: AdminRequest) -> Option<Result<AdminReply, AdminError>> {
        let (caller, answer) = oneshot::channel();
        self.admin.try_send((request, caller)).ok()?;
        answer.await.ok()
    }

    /// Logs somebody in, changes users, and the like.
    ///
    /// # Errors
    /// If the password is wrong, or why it cannot be done.
    pub async fn run_errand(&self, errand: Errand) -> Result<ErrandDone, ErrandError> {
        self.access.run(errand).await
    }

    /// What this node knows of its cluster, now.
    pub fn view(&self) -> Arc<ClusterView> {
        self.view.borrow().clone()
    }

    /// Where each partition lives, by the present ring of a view; none before there is one.
    pub fn ring(&self, view: &ClusterView) -> Option<Arc<Placement>> {
        let config = view.config.as_ref()?;
        let known = self.health.lock().ring.clone();
        let is_of_view = |placement: &Arc<Placement>| {
            placement.version() == view.topology.version
                && placement.partition_count() == config.partition_count
        };
        // The core hears of a new ring a moment later than the readers of the view.
        let computed = || Arc::new(Placement::compute(&view.topology, config));
        Some(known.filter(is_of_view).unwrap_or_else(computed))
    }

    /// Waits for the view to change. False when the node has ended.
    pub async fn view_changed(&mut self) -> bool {
        self.view.changed().await.is_ok()
    }

    /// Waits for something new of [`NodeHandle::view`] or [`NodeHandle::fatal`]. False when the
    /// node has ended.
    pub async fn changed(&mut self) -> bool {
        tokio::select! {
            changed = self.view.changed() => changed.is_ok(),
            changed = self.fatal.changed() => changed.is_ok(),
        }
    }

    /// Why this node has to stop, if it has.
    pub fn fatal(&self) -> Option<String> {
        let fatal = self.fatal.borrow().clone();
        fatal.or_else(|| self.health.lock().reason_to_exit.clone())
    }

    /// What the process has to do for the repair of a damaged store.
    pub fn repair_step(&self) -> Option<mds_node::RepairStep> {
        self.health.lock().repair_step.clone()
    }

    /// Counters and gauges, at most a moment old.
    pub fn stats(&self) -> NodeStats {
        let (core, clients) = {
            let health = self.health.lock();
            (health.stats, health.clients)
        };
        NodeStats {
            core,
            clients,
            store: self.reader.get().map(StoreReader::stats),
            logins_failed: self.access.logins_failed(),
            memory: self.memory.report(),
        }
    }

    /// The memory limit and its gauge.
    pub fn memory(&self) -> &Memory {
        &self.memory
    }

    /// How this node is: whether it serves as it should, and what keeps it from that.
    pub fn condition(&self) -> Condition {
        let (mut condition, judged_ns) = {
            let health = self.health.lock();
            (health.condition.clone(), health.judged_ns)
        };
        let silent_ns = clock::now().mono_ns.saturating_sub(judged_ns);
        if judged_ns > 0 && silent_ns > STUCK_AFTER_NS {
            let for_ms = silent_ns / 1_000_000;
            condition.troubles.insert(0, Trouble::Stuck { for_ms });
        }
        condition
    }

    /// Why this node serves nothing any more, if so: its store has failed, or it is shutting down.
    pub fn stopped(&self) -> Option<String> {
        self.health.lock().stopped.clone()
    }

    /// Why this node cannot do everything, though it reads, until it is started anew: its disk was
    /// full.
    pub fn hindrance(&self) -> Option<String> {
        self.health.lock().hindrance.clone()
    }

    /// Peers that can be asked now, at most a moment old.
    pub fn usable_peers(&self) -> Vec<NodeId> {
        self.health.lock().usable_peers.clone()
    }

    /// An index of Raft's log that this node had applied 5 to 10 s ago.
    pub fn raft_overdue(&self) -> u64 {
        self.health.lock().raft_overdue
    }

    /// The peers whose answers have been stalling for seconds.
    pub fn unstable_peers(&self) -> Vec<NodeId> {
        self.health.lock().unstable_peers.clone()
    }

    /// Whether all ports for Redis clients have been opened.
    pub fn has_open_ports(&self) -> bool {
        self.health.lock().closed_ports == 0
    }

    /// The measured round trips to the peers.
    pub fn round_trips(&self) -> Vec<(NodeId, Duration)> {
        self.health.lock().round_trips.clone()
    }

    /// Members at whose address a node of another cluster answers.
    pub fn foreign_peers(&self) -> Vec<NodeId> {
        self.health.lock().foreign.iter().copied().collect()
    }

    /// Changes to the caller's address whenever a member of another cluster calls the peer port.
    /// The caller is not authenticated.
    pub fn foreign_calls(&self) -> watch::Receiver<Option<IpAddr>> {
        self.foreign_calls.clone()
    }

    /// This node's introduction, and those of the nodes that have asked for it.
    pub fn introductions(&self) -> &Introductions {
        &self.introductions
    }

    /// The keyspace events that are enabled here, at most a moment old.
    pub fn event_setting(&self) -> mds_cluster::state::EventSetting {
        self.health.lock().events
    }

    /// How many hints wait here for whom, at most a moment old.
    pub fn hints(&self) -> Vec<(NodeId, u64)> {
        self.health.lock().hints.clone()
    }

    /// Whom this node cannot ask, and since when, milliseconds since 1970; at most a moment old.
    pub fn away(&self) -> Vec<(NodeId, u64)> {
        self.health.lock().away.clone()
    }

    /// What other nodes ask, for whoever answers for this one. None: somebody does already.
    pub fn inquiries(&self) -> Option<Inquiries> {
        self.inquiries.lock().take()
    }

    /// Takes the receiver of `redis-cli --rdb` requests. `None` if it has been taken already.
    pub fn rdb_calls(&self) -> Option<RdbCalls> {
        self.rdb_calls.lock().take()
    }

    /// What this node's clients are doing. None: the node is stopping, or too many callers wait.
    pub async fn activity(&self, topic: Topic) -> Option<Activity> {
        let (caller, answer) = oneshot::channel();
        self.activity.try_send((topic, caller)).ok()?;
        answer.await.ok()?
    }

    /// The allocated bytes of each entry of the data directory, by name. Blocking.
    pub fn files(&self) -> BTreeMap<String, u64> {
        self.usage.files()
    }

    /// The latest count of the partitions that this node holds in the current ring.
    pub async fn count(&self, scope: CountScope, recount: Recount) -> Count {
        let view = self.view();
        let (Some(reader), Some(ring)) = (self.reader.get(), self.ring(&view)) else {
            return Count::default();
        };
        let partitions = (0..ring.partition_count()).map(PartitionId);
        let held = partitions.filter(|partition| ring.replicas(*partition).contains(&view.me));
        self.usage
            .count(scope, recount, reader, held.collect())
            .await
    }

    /// How it goes with anti-entropy, at most a moment old.
    pub fn sync(&self) -> SyncReport {
        self.health.lock().sync.clone()
    }

    /// What this replica has promised about epochs: a snapshot, cheap. `None` until the store is
    /// open.
    pub fn ledger(&self) -> Option<Arc<Ledger>> {
        self.reader.get().map(StoreReader::ledger)
    }

    /// What this replica holds of the databases; none until the store is open.
    pub fn databases(&self) -> Option<Vec<mds_storage::store::DatabaseState>> {
        Some(self.reader.get()?.databases(self.view().databases))
    }

    /// The files of the epoch index, by epoch; none until the store is open.
    pub fn runs(&self) -> Vec<RunInfo> {
        self.reader.get().map(StoreReader::runs).unwrap_or_default()
    }

    /// What this replica has of one epoch of a partition, as it is compared with others. Blocking:
    /// may read the rows of that epoch of that partition.
    ///
    /// # Errors
    /// In words, when the store fails or is not open.
    pub fn epoch_set(&self, partition: PartitionId, epoch: Epoch) -> Result<EpochSet, String> {
        let reader = self.reader.get().ok_or(NOT_OPEN)?;
        epoch_set(reader, partition, epoch).map_err(|error| error.to_string())
    }

    /// Whether nothing would be lost with this node's cluster: it has no other member, no user, no
    /// database limit and no record, not even a tombstone. False if that is not known. Blocking.
    pub fn is_unused(&self) -> bool {
        let view = self.view();
        self.condition().is_ready()
            && view.members.len() == 1
            && view.access.users.is_empty()
            && view.bounds.is_empty()
            && self.has_records() == Some(false)
    }

    /// Whether the store has any record, be it a tombstone or an unreadable one. `None` until the
    /// store is open. Blocking.
    pub fn has_records(&self) -> Option<bool> {
        let partition_count = self.view().config.as_ref()?.partition_count;
        let reader = self.reader.get()?;
        let is_empty = |partition| {
            let page = reader.scan_page(PartitionId(partition), None, 1, 1);
            page.is_ok_and(|(records, has_more)| records.is_empty() && !has_more)
        };
        // A pending batch may be acknowledged. It is checked first, since it may be merged now.
        let has_pending =
            (reader.acceptors().values()).any(|acceptor| !acceptor.last().writes().is_empty());
        Some(has_pending || !(0..partition_count).all(is_empty))
    }

    /// What this replica holds of each partition. Reads everything: for tests and people, not for
    /// monitoring. Blocking.
    ///
    /// # Errors
    /// In words, when the store fails or the cluster is not born.
    pub fn digests(&self) -> Result<Vec<PartitionDigest>, String> {
        let view = self.view();
        let config = view
            .config
            .as_ref()
            .ok_or("this node is not a member of a cluster yet")?;
        let reader = self.reader.get().ok_or(NOT_OPEN)?;
        let partitions = (0..config.partition_count).map(PartitionId);
        let digests: Result<Vec<_>, _> = partitions
            .map(|partition| digest(reader, partition))
            .collect();
        // The records may have come from caches. They are read first, because damage that they
        // show is reported with its partition.
        let checked = reader.check_files();
        let digests = digests.map_err(|error| error.to_string())?;
        checked.map_err(|error| error.to_string())?;
        Ok(digests)
    }
}
