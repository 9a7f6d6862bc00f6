//! An ordered map in memory that stands for the database in tests of the front-end.
//!
//! It answers as a node would and can be told to fail. It records what it was asked, so that tests
//! see how a URL was understood.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex};

use bytes::{Bytes, BytesMut};
use mds_cluster::force_new_cluster::{NamedNode, Outlook, Survivor};
use mds_cluster::state::{Blocker, Quorums};
use mds_cluster::{ClusterView, MemberState, RequestFate, RingRequest, TransitionView};
use mds_health::{CoreReadings, EpochTimes, Report, ShellReadings};
use mds_node::activity::{Activity, Topic};
use mds_node::api::{Described, Holding, Op, Outcome, Request, RequestError, StatusPoll};
use mds_node::epoch_set::EpochSet;
use mds_node::front::{Caller, Errand, ErrandDone, ErrandError};
use mds_node::wire::TracedRequest;
use mds_node::{Condition, Copying, CoreStats, SyncReport};
use mds_protocol::Placement;
use mds_runtime::{
    Count, CountScope, Inquiries, NodeStats, Pipeline, PipelineOutput, Recount, users_of,
};
use mds_storage::store::{Ledger, StoreStats};
use mds_testdb::MemoryDatabase;
use mds_types::{
    Body, ClusterId, Epoch, Hlc, MemberInfo, NodeId, PartitionId, RequestId, RingStage,
    TopologyVersion, Version,
};
use tokio::sync::mpsc;

use crate::database::samples::node_samples;
use crate::database::{
    AdminError, Answer, Database, EpochsReport, Init, PartitionDigest, Reformed, Sample,
};

/// The stand-in.
pub(crate) struct FakeDatabase {
    state: Arc<Mutex<State>>,
}

struct State {
    view: Arc<ClusterView>,
    db: MemoryDatabase,

    asked: Vec<Request>,
    failures: VecDeque<RequestError>,
    hang: bool,
    callers: Vec<Caller>,
    /// Keeps the connections of pipelines open while it hangs.
    hanging: Vec<mpsc::Sender<BytesMut>>,
    condition: Option<Condition>,
    ring_asked: Vec<(RequestId, RingRequest)>,
    epochs: Option<EpochsReport>,
    databases: Vec<mds_health::DatabaseReport>,
    copying: Copying,
    epoch_set: Option<EpochSet>,
    holdings: Vec<(NodeId, Holding)>,
    said: Vec<(NodeId, Described)>,
    activity: Option<Activity>,
    count: Count,
    hints: Vec<(NodeId, u64)>,
    away: Vec<(NodeId, u64)>,
    traced: BTreeMap<NodeId, Vec<TracedRequest>>,
}

fn info(number: u64) -> MemberInfo {
    MemberInfo {
        name: format!("node-{number}"),
        peer_addr: format!("127.0.0.1:{}", 9100 + number),
        resp_addr: format!("127.0.0.1:{}", 7100 + number),
        http_addr: format!("127.0.0.1:{}", 8100 + number),
        region: String::new(),
        zone: "default".to_owned(),
        weight: 100,
    }
}

/// Three members, all alive, seen from the first.
pub(crate) fn three_members() -> ClusterView {
    let mut view = mds_testdb::three_members(ClusterId(7), TopologyVersion(1), info);
    view.peers.remove(&view.me);
    Arc::make_mut(&mut view.rings).current = mds_types::Ring {
        topology: view.topology.clone(),
        config: view.config.clone().unwrap(),
    };

    view
}

impl FakeDatabase {
    pub(crate) fn new() -> Arc<FakeDatabase> {
        Arc::new(FakeDatabase {
            state: Arc::new(Mutex::new(State {
                view: Arc::new(three_members()),
                db: MemoryDatabase::default(),

                asked: Vec::new(),
                failures: VecDeque::new(),
                hang: false,
                databases: Vec::new(),
                callers: Vec::new(),
                hanging: Vec::new(),
                condition: None,
                ring_asked: Vec::new(),
                epochs: None,
                copying: Copying {
                    partitions: 5,
                    left: 3,
                    ..Copying::default()
                },
                epoch_set: None,
                holdings: Vec::new(),
                said: Vec::new(),
                activity: None,
                count: Count::default(),
                hints: Vec::new(),
                away: Vec::new(),
                traced: BTreeMap::new(),
            })),
        })
    }

    pub(crate) fn set_view(&self, view: ClusterView) {
        self.state.lock().unwrap().view = Arc::new(view);
    }

    /// The next request fails in this way.
    pub(crate) fn fail_next(&self, error: RequestError) {
        self.state.lock().unwrap().failures.push_back(error);
    }

    /// Requests from now on are never answered.
    pub(crate) fn hang(&self) {
        self.state.lock().unwrap().hang = true;
    }

    /// How the node is from now on, whatever its standing.
    pub(crate) fn set_condition(&self, condition: Condition) {
        self.state.lock().unwrap().condition = Some(condition);
    }

    /// What this replica holds of the databases from now on.
    pub(crate) fn set_databases(&self, databases: Vec<mds_health::DatabaseReport>) {
        self.state.lock().unwrap().databases = databases;
    }

    /// What is told of epochs from now on.
    pub(crate) fn set_epochs(&self, report: EpochsReport) {
        self.state.lock().unwrap().epochs = Some(report);
    }

    /// What is told of partitions that are being copied here from now on.
    pub(crate) fn set_copying(&self, copying: Copying) {
        self.state.lock().unwrap().copying = copying;
    }

    /// What is told of any epoch of any partition from now on.
    pub(crate) fn set_epoch_set(&self, set: EpochSet) {
        self.state.lock().unwrap().epoch_set = Some(set);
    }

    /// What replicas have of any key from now on.
    pub(crate) fn set_holdings(&self, holdings: Vec<(NodeId, Holding)>) {
        self.state.lock().unwrap().holdings = holdings;
    }

    /// What the other nodes say of themselves from now on.
    pub(crate) fn set_said(&self, said: Vec<(NodeId, Described)>) {
        self.state.lock().unwrap().said = said;
    }

    /// Sets the report on this node's clients, for any topic.
    pub(crate) fn set_activity(&self, activity: Activity) {
        self.state.lock().unwrap().activity = Some(activity);
    }

    /// Stores a record of any type.
    pub(crate) fn store(&self, key: &Bytes, body: Body) {
        let mut state = self.state.lock().unwrap();
        let version = state.next_version();
        state.db.store(key.clone(), version, body, None);
    }

    /// Sets the count of this node's records.
    pub(crate) fn set_count(&self, count: Count) {
        self.state.lock().unwrap().count = count;
    }

    /// Whom this node cannot reach from now on.
    pub(crate) fn set_away(&self, away: Vec<(NodeId, u64)>) {
        self.state.lock().unwrap().away = away;
    }

    /// What this node keeps for others from now on.
    pub(crate) fn set_hints(&self, hints: Vec<(NodeId, u64)>) {
        self.state.lock().unwrap().hints = hints;
    }

    /// A node has noted a request.
    pub(crate) fn add_traced(&self, node: NodeId, request: TracedRequest) {
        let mut state = self.state.lock().unwrap();
        state.traced.entry(node).or_default().push(request);
    }

    /// The latest request.
    pub(crate) fn last_asked(&self) -> Request {
        self.state.lock().unwrap().asked.last().unwrap().clone()
    }

    /// All requests about the ring.
    pub(crate) fn ring_asked(&self) -> Vec<(RequestId, RingRequest)> {
        self.state.lock().unwrap().ring_asked.clone()
    }

    /// How many requests there were.
    pub(crate) fn asked(&self) -> usize {
        self.state.lock().unwrap().asked.len()
    }

    /// Who has run pipelines.
    pub(crate) fn callers(&self) -> Vec<Caller> {
        self.state.lock().unwrap().callers.clone()
    }
}

impl State {
    fn stats(&self) -> CoreStats {
        let mut core = CoreStats::default();
        core.puts.ok = self.db.written.len() as u64;
        core.disk = Some(mds_storage::space::DiskSpace {
            free_bytes: 60 << 30,
            total_bytes: 100 << 30,
            reserve_bytes: 2 << 30,
            level: mds_storage::space::DiskLevel::Ample,
        });
        core.hints_oldest_ms = self.hints.first().map_or(0, |_| 1_000);
        core
    }

    /// The version of the next write. Versions count the writes.
    fn next_version(&self) -> Version {
        Version {
            hlc: Hlc::from_physical_us(self.db.written.len() as u64 + 1),
            node: NodeId(1),
        }
    }

    /// Answers a request on records. No record expires.
    fn execute(&mut self, request: &Request) -> Outcome {
        let config = self.view.config.as_ref();
        self.db.partition_count = config.map_or(1, |config| config.partition_count);
        let stamp = request.options.stamp;
        let version = stamp.map_or(self.next_version(), |stamp| stamp.version);
        let mut outcome = self.db.execute(request.op.clone(), version, 0);
        // A command that writes nothing reports the version that it has found.
        if let (Op::Update { keys, .. }, Outcome::Updated { version, .. }) =
            (&request.op, &mut outcome)
        {
            let record = self.db.records.get(&keys[0]);
            *version = record.map(|record| record.version).unwrap_or_default();
        }
        outcome
    }

    fn answer(&mut self, request: &Request) -> Outcome {
        match &request.op {
            // The HTTP API lists records with the lengths of their values.
            Op::Keys(_) | Op::StatusPoll(StatusPoll::Cursor(_)) => Outcome::Page {
                records: Vec::new(),
                next: None,
            },
            Op::Snapshot(_) => {
                Outcome::Snapshot(Box::new(mds_node::snapshot::SnapshotOutcome::Released))
            }
            Op::StatusPoll(StatusPoll::Replicas { .. }) => Outcome::Replicas(self.holdings.clone()),
            Op::StatusPoll(StatusPoll::Members { known }) => {
                let says = |(node, said): &(NodeId, Described)| {
                    let has = |mark| known.contains(&(*node, mark));
                    let said = match said {
                        Described::Changed { mark, .. } if has(*mark) => Described::AsKnown,
                        said => said.clone(),
                    };
                    (*node, said)
                };
                Outcome::Members(self.said.iter().map(says).collect())
            }
            Op::StatusPoll(StatusPoll::Reports { .. }) => Outcome::Members(self.said.clone()),
            Op::StatusPoll(StatusPoll::Requests { since }) => {
                let is_new = |node: &NodeId, number: u64| {
                    let known = since.iter().find(|(known, _)| known == node);
                    known.is_none_or(|(_, last)| number > *last)
                };
                let told = self.traced.iter().map(|(node, requests)| {
                    let new = requests
                        .iter()
                        .filter(|request| is_new(node, request.number));
                    (*node, new.cloned().collect())
                });
                Outcome::Requests(told.collect())
            }
            _ => self.execute(request),
        }
    }
}

impl Database for FakeDatabase {
    fn request(&self, request: Request) -> Answer<'_, Result<Outcome, RequestError>> {
        Box::pin(async move {
            let (answer, hang) = {
                let mut state = self.state.lock().unwrap();
                state.asked.push(request.clone());
                let failure = state.failures.pop_front();
                let answer = match failure {
                    Some(error) => Err(error),
                    None => Ok(state.answer(&request)),
                };
                (answer, state.hang)
            };
            if hang {
                std::future::pending::<()>().await;
            }
            answer
        })
    }

    /// Echoes: a command is an array in RESP, and so a valid reply.
    fn run_pipeline(&self, pipeline: Pipeline) -> Result<PipelineOutput, RequestError> {
        let mut state = self.state.lock().unwrap();
        state.callers.push(pipeline.caller);
        let (sender, output) = mpsc::channel(1);
        match state.hang {
            true => state.hanging.push(sender),
            false => sender.try_send(pipeline.input).unwrap(),
        }
        Ok(output)
    }

    /// Knows `alice` with the password `secret`, if there is such a user, and changes users without
    /// passwords.
    fn run_errand(&self, errand: Errand) -> Answer<'_, Result<ErrandDone, ErrandError>> {
        let mut state = self.state.lock().unwrap();
        let text = |word: &Bytes| String::from_utf8(word.to_vec()).unwrap();
        let mut access = (*state.view.access).clone();
        let done = match errand {
            Errand::LogIn { name, password } => {
                let user = users_of(&state.view).find(&name).cloned();
                let user = user.filter(|_| password == "secret");
                let done = user.map(ErrandDone::LoggedIn);
                let done = done.ok_or(ErrandError::WrongPassword);
                return Box::pin(std::future::ready(done));
            }
            Errand::SetUser { name, words } => {
                let words: Vec<String> = words.iter().map(text).collect();
                if words.contains(&"bogus".to_owned()) {
                    let error = ErrandError::Refused("Syntax error".to_owned());
                    return Box::pin(std::future::ready(Err(error)));
                }
                access.users.insert(text(&name), words.join(" "));
                ErrandDone::Changed
            }
            Errand::DeleteUsers { names } => {
                let mut names = names.iter();
                let gone = names.all(|name| access.users.remove(&text(name)).is_some());
                ErrandDone::Deleted(usize::from(gone))
            }
            Errand::SetBound {
                database,
                bytes_max,
                policy,
            } => {
                let view = Arc::make_mut(&mut state.view);
                if bytes_max.is_none() || policy == Some(mds_types::EvictionPolicy::AllKeys) {
                    view.volatile_databases.remove(&database);
                } else if policy.is_some() {
                    view.volatile_databases.insert(database);
                }
                let bounds = &mut view.bounds;
                bounds.remove(&database);
                bounds.extend(bytes_max.map(|bytes| (database, bytes)));
                ErrandDone::Changed
            }
            Errand::DrawPassword { .. } => ErrandDone::Drawn("4".to_owned()),
            Errand::Save { .. } | Errand::RemoveBounds(_) => ErrandDone::Changed,
        };
        let view = Arc::make_mut(&mut state.view);
        view.access = Arc::new(access);
        Box::pin(std::future::ready(Ok(done)))
    }

    fn view(&self) -> Arc<ClusterView> {
        Arc::clone(&self.state.lock().unwrap().view)
    }

    fn ring(&self, view: &ClusterView) -> Option<Arc<Placement>> {
        let config = view.config.as_ref()?;
        Some(Arc::new(Placement::compute(&view.topology, config)))
    }

    fn condition(&self) -> Condition {
        let state = self.state.lock().unwrap();
        match &state.condition {
            Some(condition) => condition.clone(),
            None => Condition::of_standing(&state.view),
        }
    }

    fn init(&self, init: Init) -> Answer<'_, Result<(), AdminError>> {
        Box::pin(async move {
            if self.view().standing != MemberState::Unborn {
                return Err(AdminError::Conflict("the cluster lives already".to_owned()));
            }
            let mut view = three_members();
            view.config = Some(init.config);
            self.set_view(view);
            Ok(())
        })
    }

    fn change_ring(
        &self,
        change_id: RequestId,
        change: RingRequest,
    ) -> Answer<'_, Result<TransitionView, AdminError>> {
        Box::pin(async move {
            let mut state = self.state.lock().unwrap();
            if let RingRequest::NoteFollower(report) = &change {
                // As on a real node, the view gets it after the reply.
                let shared = self.state.clone();
                let report = report.clone();
                tokio::spawn(async move {
                    let mut state = shared.lock().unwrap();
                    let followers = &mut Arc::make_mut(&mut state.view).followers;
                    followers.insert(report.location.clone(), report);
                });
            }
            state.ring_asked.push((change_id, change));
            let mut view = state.view.transition.clone();
            view.stage = RingStage::Prepare;
            view.request = Some(change_id);
            view.requests.push((change_id, RequestFate::Running));
            Ok(view)
        })
    }

    fn reform(&self, lost: Option<BTreeSet<NodeId>>) -> Answer<'_, Result<Reformed, AdminError>> {
        let named = |number: u64| NamedNode {
            node: NodeId(number),
            name: format!("node-{number}"),
        };
        let outlook = Outlook {
            survivors: vec![Survivor {
                node: named(1),
                last: (2, 9),
                is_chosen: true,
            }],
            lost: vec![named(2), named(3)],
            partitions: 16,
            partitions_gone: 0,
            partitions_at_risk: 16,
            holders: 1,
            quorums: Quorums::of(3, 2, 2),
        };
        let answer = match lost {
            Some(lost) if lost != outlook.lost_nodes() => Err(AdminError::Unavailable(
                "others are out of reach".to_owned(),
            )),
            lost => Ok((outlook, lost.map(|_| ClusterId(8)))),
        };
        Box::pin(std::future::ready(answer))
    }

    fn report(&self, front: ShellReadings) -> Report {
        let condition = self.condition();
        let state = self.state.lock().unwrap();
        let is_usable = |node: &NodeId| state.away.iter().all(|(away, _)| away != node);
        let members = state.view.members.keys().copied();
        let ledger = state.epochs.as_ref().map(|_| Ledger::new(16));
        let core = CoreReadings {
            view: &state.view,
            condition,
            stats: state.stats(),
            copying: state.copying,
            usable_peers: members.filter(is_usable).collect(),
            unstable_peers: Vec::new(),
            round_trips: Vec::new(),
            hints: state.hints.clone(),
            raft_overdue: 0,
            ledger: ledger.as_ref(),
            databases: Some(Vec::new()),
            epoch_times: &EpochTimes::default(),
            now_ms: 0,
        };
        Report {
            databases: state.databases.clone(),
            ..Report::new(core, front)
        }
    }

    fn blocked_since_ms(&self, _: &Blocker) -> Option<u64> {
        Some(1_000)
    }

    fn epochs(&self, limit: usize) -> Option<EpochsReport> {
        let mut report = self.state.lock().unwrap().epochs.clone()?;
        report.epochs.truncate(limit);
        Some(report)
    }

    fn epoch_set(&self, _: PartitionId, _: Epoch) -> Answer<'_, Result<EpochSet, AdminError>> {
        let set = self.state.lock().unwrap().epoch_set.clone();
        Box::pin(async move {
            set.ok_or_else(|| AdminError::Unavailable("the store is not open yet".to_owned()))
        })
    }

    fn copying(&self) -> Copying {
        self.state.lock().unwrap().copying
    }

    fn digest(&self) -> Answer<'_, Result<Vec<PartitionDigest>, AdminError>> {
        Box::pin(async move {
            let state = self.state.lock().unwrap();
            let tombstones = state
                .db
                .records
                .values()
                .filter(|record| record.value().is_none());
            Ok(vec![PartitionDigest {
                partition: mds_types::PartitionId(0),
                records: state.db.records.len() as u64,
                tombstones: tombstones.count() as u64,
                digest: format!("{:032x}", 42),
            }])
        })
    }

    fn hints(&self) -> Vec<(NodeId, u64)> {
        self.state.lock().unwrap().hints.clone()
    }

    fn away(&self) -> Vec<(NodeId, u64)> {
        self.state.lock().unwrap().away.clone()
    }

    fn inquiries(&self) -> Option<Inquiries> {
        None
    }

    fn activity(&self, topic: Topic) -> Answer<'_, Option<Activity>> {
        let activity = self.state.lock().unwrap().activity.clone();
        let activity = activity.unwrap_or_else(|| match topic {
            Topic::HotKeys => Activity::HotKeys(Default::default()),
            Topic::Latencies => Activity::Latencies(Default::default()),
            Topic::Clients => Activity::Clients(Default::default()),
            Topic::RedisServers => Activity::RedisServers(Default::default()),
        });
        Box::pin(std::future::ready(Some(activity)))
    }

    fn count(&self, _: CountScope, _: Recount) -> Answer<'_, Count> {
        Box::pin(std::future::ready(self.state.lock().unwrap().count.clone()))
    }

    fn files(&self) -> Answer<'_, BTreeMap<String, u64>> {
        let names = ["engine", "log", "hints", "runs", "raft", "epochs"];
        let files = (0..).zip(names).map(|(n, name)| (name.to_owned(), 1 << n));
        Box::pin(std::future::ready(files.collect()))
    }

    fn samples(&self) -> Vec<Sample> {
        let stats = NodeStats {
            core: self.state.lock().unwrap().stats(),
            store: Some(StoreStats::default()),
            logins_failed: 0,
            clients: 3,
            memory: Default::default(),
        };
        let sync = SyncReport::default();
        let epochs = self.epochs(0);
        node_samples(
            &stats,
            &sync,
            epochs.as_ref(),
            &self.view(),
            &self.condition(),
            None,
        )
    }
}
