//! The running node as the database behind the HTTP front-end.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mds_cluster::state::Blocker;
use mds_cluster::{AdminReply, AdminRequest};
use mds_cluster::{ClusterView, MemberState, RingRequest, TransitionView};
use mds_health::{CoreReadings, EpochTimes, Report, ShellReadings};
use mds_node::activity::{Activity, Topic};
use mds_node::api::{Outcome, Request, RequestError};
use mds_node::epoch_set::EpochSet;
use mds_node::front::{Errand, ErrandDone, ErrandError};
use mds_node::{Condition, Copying};
use mds_protocol::Placement;
use mds_runtime::{Count, CountScope, Inquiries, NodeHandle, Pipeline, PipelineOutput, Recount};
use mds_tls::Keyring;
use mds_types::{Epoch, NodeId, PartitionId, RequestId};
use tokio::sync::{Notify, watch};

use super::blockers::BlockedSince;
use super::epochs::EpochsReport;
use super::samples::node_samples;
use super::{AdminError, Answer, Database, Init, PartitionDigest, Reformed, Sample, epochs};

/// How long `init` waits until gossip has found as many nodes as it is to form the ring of.
const GATHER_TIMEOUT: Duration = Duration::from_secs(10);

/// How long `init`, once the cluster is born, waits for this node to serve.
const SERVING_TIMEOUT: Duration = Duration::from_secs(5);

/// The answer to `init` of a node that first has to give up its unused cluster.
pub const RESTARTING_FOR_INIT: &str =
    "this node is restarting without the unused cluster that `start` has created: repeat init";

/// How long `init` waits for the node to apply its options.
const SETUP_TIMEOUT: Duration = Duration::from_secs(30);

/// A running node.
pub struct RunningNode {
    handle: NodeHandle,
    blocked_since: BlockedSince,
    epoch_times: Arc<Mutex<EpochTimes>>,
    restart_for_init: Option<Arc<Notify>>,
    is_set_up: watch::Receiver<bool>,
    keyring: Option<Arc<Keyring>>,
}

impl RunningNode {
    /// The node behind this handle. Needs a runtime, on which the node is followed as long as it
    /// runs.
    pub fn new(handle: NodeHandle, keyring: Option<Arc<Keyring>>) -> RunningNode {
        let blocked_since = BlockedSince::default();
        let epoch_times = Arc::<Mutex<EpochTimes>>::default();
        let following = follow(handle.clone(), blocked_since.clone(), epoch_times.clone());
        drop(tokio::spawn(following));
        RunningNode {
            handle,
            blocked_since,
            epoch_times,
            restart_for_init: None,
            is_set_up: watch::channel(true).1,
            keyring,
        }
    }

    /// Makes `init` on an unused cluster ask for a restart, instead of refusing.
    pub fn with_restart_for_init(mut self, restart: Option<Arc<Notify>>) -> RunningNode {
        self.restart_for_init = restart;
        self
    }

    /// Makes `init` wait until the node has applied its options to the new cluster.
    pub fn with_setup(mut self, is_set_up: watch::Receiver<bool>) -> RunningNode {
        self.is_set_up = is_set_up;
        self
    }

    async fn is_unused(&self) -> bool {
        // A node that has only just started cannot tell yet.
        if self.handle.view().members.len() == 1 {
            let _ = tokio::time::timeout(SERVING_TIMEOUT, until_serving(self.handle.clone())).await;
        }
        let handle = self.handle.clone();
        let checked = tokio::task::spawn_blocking(move || handle.is_unused());
        checked.await.unwrap_or(false)
    }
}

impl Database for RunningNode {
    fn request(&self, request: Request) -> Answer<'_, Result<Outcome, RequestError>> {
        Box::pin(self.handle.request(request))
    }

    fn run_pipeline(&self, pipeline: Pipeline) -> Result<PipelineOutput, RequestError> {
        self.handle.run_pipeline(pipeline)
    }

    fn run_errand(&self, errand: Errand) -> Answer<'_, Result<ErrandDone, ErrandError>> {
        Box::pin(self.handle.run_errand(errand))
    }

    fn view(&self) -> Arc<ClusterView> {
        self.handle.view()
    }

    fn ring(&self, view: &ClusterView) -> Option<Arc<Placement>> {
        self.handle.ring(view)
    }

    fn condition(&self) -> Condition {
        self.handle.condition()
    }

    fn init(&self, init: Init) -> Answer<'_, Result<(), AdminError>> {
        Box::pin(async move {
            if let Some(restart) = &self.restart_for_init
                && self.is_unused().await
            {
                restart.notify_one();
                return Err(AdminError::Unavailable(RESTARTING_FOR_INIT.to_owned()));
            }
            let gathered = gather(self.handle.clone(), init.nodes);
            // Too few in time: the control part refuses, and says whom it sees.
            let _ = tokio::time::timeout(GATHER_TIMEOUT, gathered).await;
            let request = AdminRequest::Init {
                config: init.config,
                expected_nodes: init.nodes as usize,
            };
            match self.handle.admin(request).await {
                Some(Ok(_)) => {
                    // Born is born; that this node serves at once is only a courtesy.
                    let serving = until_serving(self.handle.clone());
                    let _ = tokio::time::timeout(SERVING_TIMEOUT, serving).await;
                    let mut is_set_up = self.is_set_up.clone();
                    let set_up = async { is_set_up.wait_for(|is_done| *is_done).await.is_ok() };
                    let _ = tokio::time::timeout(SETUP_TIMEOUT, set_up).await;
                    Ok(())
                }
                Some(Err(error)) => Err(error.into()),
                None => Err(AdminError::Unavailable(
                    "this node is shutting down".to_owned(),
                )),
            }
        })
    }

    fn change_ring(
        &self,
        change_id: RequestId,
        change: RingRequest,
    ) -> Answer<'_, Result<TransitionView, AdminError>> {
        Box::pin(async move {
            let request = AdminRequest::Ring {
                request: change_id,
                ask: change,
            };
            let answer = self.handle.admin(request).await;
            match answer {
                Some(Ok(AdminReply::Accepted(view) | AdminReply::Status(view))) => Ok(view),
                // Not an answer to this request: how the rings stand here is all there is to say.
                Some(Ok(_)) => Ok(self.view().transition.clone()),
                Some(Err(error)) => Err(error.into()),
                None => Err(AdminError::Unavailable(
                    "this node is shutting down, or too many administration requests are waiting"
                        .to_owned(),
                )),
            }
        })
    }

    fn reform(&self, lost: Option<BTreeSet<NodeId>>) -> Answer<'_, Result<Reformed, AdminError>> {
        Box::pin(async move {
            match self.handle.admin(AdminRequest::Reform { lost }).await {
                Some(Ok(AdminReply::Outlook(outlook))) => Ok((*outlook, None)),
                Some(Ok(AdminReply::FormedAnew { cluster, outlook })) => {
                    Ok((*outlook, Some(cluster)))
                }
                Some(Ok(_)) => Err(AdminError::Uncertain(
                    "the node gave an unexpected answer: see /v1/status".to_owned(),
                )),
                Some(Err(error)) => Err(error.into()),
                None => Err(AdminError::Uncertain(
                    "this node is shutting down or restarting: see /v1/status".to_owned(),
                )),
            }
        })
    }

    fn report(&self, front: ShellReadings) -> Report {
        let handle = &self.handle;
        let ledger = handle.ledger();
        let core = CoreReadings {
            view: &handle.view(),
            condition: handle.condition(),
            stats: handle.stats().core,
            copying: handle.sync().copying,
            usable_peers: handle.usable_peers(),
            unstable_peers: handle.unstable_peers(),
            round_trips: handle.round_trips(),
            hints: handle.hints(),
            raft_overdue: handle.raft_overdue(),
            ledger: ledger.as_deref(),
            databases: handle.databases(),
            epoch_times: &locked(&self.epoch_times),
            now_ms: mds_runtime::now().wall_ms(),
        };
        let shell = ShellReadings {
            foreign: handle.foreign_peers(),
            missing_hosts: handle.introductions().missing_hosts(),
            certificate_expiry_seconds: self.keyring.as_deref().and_then(Keyring::expiry_seconds),
            ..front
        };
        Report::new(core, shell)
    }

    fn blocked_since_ms(&self, blocker: &Blocker) -> Option<u64> {
        self.blocked_since.of(blocker)
    }

    fn epochs(&self, limit: usize) -> Option<EpochsReport> {
        let ledger = self.handle.ledger()?;
        let (epoch, runs) = (self.handle.view().epoch, self.handle.runs());
        let now_ms = mds_runtime::now().wall_ms();
        let times = locked(&self.epoch_times);
        let report = epochs::report(&ledger, epoch, &runs, &times, now_ms, limit);
        Some(report.waiting_for(self.handle.sync().blocked))
    }

    fn epoch_set(
        &self,
        partition: PartitionId,
        epoch: Epoch,
    ) -> Answer<'_, Result<EpochSet, AdminError>> {
        let handle = self.handle.clone();
        Box::pin(read_store(move || handle.epoch_set(partition, epoch)))
    }

    fn copying(&self) -> Copying {
        self.handle.sync().copying
    }

    fn digest(&self) -> Answer<'_, Result<Vec<PartitionDigest>, AdminError>> {
        let handle = self.handle.clone();
        Box::pin(async move {
            let digests = read_store(move || handle.digests()).await?;
            let digests = digests.into_iter().map(|digest| PartitionDigest {
                partition: digest.partition,
                records: digest.records,
                tombstones: digest.tombstones,
                digest: format!("{:032x}", digest.hash),
            });
            Ok(digests.collect())
        })
    }

    fn hints(&self) -> Vec<(NodeId, u64)> {
        self.handle.hints()
    }

    fn away(&self) -> Vec<(NodeId, u64)> {
        self.handle.away()
    }

    fn has_open_ports(&self) -> bool {
        self.handle.has_open_ports()
    }

    fn round_trips(&self) -> Vec<(NodeId, Duration)> {
        self.handle.round_trips()
    }

    fn inquiries(&self) -> Option<Inquiries> {
        self.handle.inquiries()
    }

    fn activity(&self, topic: Topic) -> Answer<'_, Option<Activity>> {
        Box::pin(self.handle.activity(topic))
    }

    fn count(&self, scope: CountScope, recount: Recount) -> Answer<'_, Count> {
        Box::pin(self.handle.count(scope, recount))
    }

    fn files(&self) -> Answer<'_, BTreeMap<String, u64>> {
        let handle = self.handle.clone();
        let measured = tokio::task::spawn_blocking(move || handle.files());
        Box::pin(async move { measured.await.unwrap_or_default() })
    }

    fn samples(&self) -> Vec<Sample> {
        node_samples(
            &self.handle.stats(),
            &self.handle.sync(),
            self.epochs(0).as_ref(),
            &self.handle.view(),
            &self.condition(),
            self.keyring.as_deref(),
        )
    }
}

/// Notes when blockers and epochs appear in a node's view, for as long as the node runs.
async fn follow(
    mut handle: NodeHandle,
    blocked_since: BlockedSince,
    epoch_times: Arc<Mutex<EpochTimes>>,
) {
    loop {
        let (view, now_ms) = (handle.view(), mds_runtime::now().wall_ms());
        blocked_since.note(&view.transition, now_ms);
        locked(&epoch_times).note(view.epoch, now_ms);
        if !handle.view_changed().await {
            return;
        }
    }
}

fn locked(times: &Mutex<EpochTimes>) -> MutexGuard<'_, EpochTimes> {
    times.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs a read of the store on a thread that may block.
async fn read_store<T: Send + 'static>(
    read: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, AdminError> {
    let read = tokio::task::spawn_blocking(read).await;
    let read = read.unwrap_or_else(|error| Err(error.to_string()));
    read.map_err(AdminError::Unavailable)
}

/// Waits until this node knows of so many nodes, itself included.
async fn gather(mut handle: NodeHandle, nodes: u32) {
    loop {
        let view = handle.view();
        let alive = view.peers.values().filter(|peer| peer.alive).count();
        if view.standing != MemberState::Unborn || alive + 1 >= nodes as usize {
            return;
        }
        if !handle.view_changed().await {
            return;
        }
    }
}

/// Pause between two looks at whether the node is ready.
const READY_POLL: Duration = Duration::from_millis(10);

/// Waits until this node serves.
async fn until_serving(handle: NodeHandle) {
    while !handle.condition().is_ready() {
        tokio::time::sleep(READY_POLL).await;
    }
}

/// What the refusal of the control part means to a client.
impl From<mds_cluster::AdminError> for AdminError {
    fn from(error: mds_cluster::AdminError) -> AdminError {
        use mds_cluster::AdminError as Cause;
        let words = error.to_string();
        match error {
            Cause::AlreadyFormed(_)
            | Cause::ClusterInReach { .. }
            | Cause::NoCluster
            | Cause::Refused(_) => AdminError::Conflict(words),
            Cause::Invalid(_) => AdminError::BadRequest(words),
            Cause::TooFewNodes { .. }
            | Cause::StillForming(_)
            | Cause::Stopped(_)
            | Cause::NotYet(_)
            | Cause::Busy => AdminError::Unavailable(words),
            Cause::NoLeader => AdminError::Uncertain(words),
        }
    }
}
