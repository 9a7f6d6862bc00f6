//! The data thread: sockets of clients and peers around the core, in turns.
//!
//! One thread, one tokio current-thread runtime, a task per *connection* (never per request). Tasks
//! read what is readable and hand it to the core or the front-end; the first one in a turn wakes
//! the flusher, which runs after all tasks that were ready with it, and then does everything at
//! once: local replies, reads, one batch to the store, one write per peer, one write per client.
//! Nothing waits *for* a batch, and nothing in a turn waits for a disk: what is not in memory is
//! read by threads ([`read_thread`]), so that a turn is short and pings are answered whatever
//! clients ask for. Between turns, the thread may [sync the WAL](super::store_turns) itself.
//!
//! Clients' connections are in [`clients`](super::clients), peers' in [`peers`](super::peers). With
//! [I/O threads](super::io_threads), those make the system calls for them.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::Duration;

use bytes::Bytes;
use mds_cluster::ClusterView;
use mds_node::activity::{Activity, Topic};
use mds_node::api::{FRONT_HTTP, MachineTime, Outcome, Request, RequestError, Tag};
use mds_node::front::{Dismissal, Frontend, LocalStore};
use mds_node::handshake::HelloMaker;
use mds_node::memory::Memory;
use mds_node::{
    Condition, CoreStats, DecodedTrees, Driver as _, GATHERED_MAX, Inquiry, LinkId, Node,
    RingReport, SyncReport,
};
use mds_protocol::Placement;
use mds_storage::store::{Ledger, StoreReader};
use mds_tls::Tls;
use mds_types::{Hlc, NodeId};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::task::{JoinHandle, JoinSet};

use super::access::Authenticator;
use super::clients::Client;
use super::event_loop::{self, LoopTask};
use super::gather::Gather;
use super::io_threads::IoThreads;
use super::outputs::Outputs;
use super::peers::{AcceptedPeer, OpenLink};
use super::pipelines::PipelineCall;
use super::protection::Protection;
use super::read_thread::{AnswerQueue, ReadThreads};
use super::script_threads::{ScriptThreads, WorkDone};
use super::socket::Socket;
use super::stop::StopStep;
use super::store_thread::{DoneQueue, OpenedStore};
use super::store_turns::{BatchSender, StoreTurns};
use super::{clock, local_store, peers, pipelines};
use crate::listener::{ClientPort, listener_task};
use crate::throttle::RequestThreads;

/// A stopping node waits this long for what is in flight; what is then unanswered is answered as
/// unknown or not ready. Less than HTTP takes to drain, so that its callers hear it too.
const DRAIN_MAX: Duration = Duration::from_millis(1_800);

/// After that, clients have this long to take their last replies.
pub(super) const FAREWELL_MAX: Duration = Duration::from_millis(250);

/// Other threads allocate too, so a turn measures the memory if that was not done for this long.
const MEASURE_EVERY_NS: u64 = 2_000_000;

/// Turns that follow from each other without any input let the sockets be polled after this long.
const POLL_EVERY_NS: u64 = 1_000_000;

/// What clients of a stopping node hear.
const SHUTTING_DOWN: &str = "this node is shutting down";

/// A request from another thread of this process, and where its answer goes.
pub(super) type Call = (Request, oneshot::Sender<Result<Outcome, RequestError>>);

/// A request for a report of the front-end, and where the report goes.
pub(super) type ActivityCall = (Topic, oneshot::Sender<Option<Activity>>);

/// A step before the node's stop, and who waits for its end.
pub(super) type LeaveCall = (StopStep, oneshot::Sender<()>);

/// A report that the node's options conflict, and who waits until the node is unready.
pub(super) type ConflictCall = oneshot::Sender<()>;

/// What came of opening the store.
pub(super) struct Opening {
    /// The grant of its latest salvage.
    pub(super) salvaged: u64,
    /// The store, or the damage that keeps it closed.
    pub(super) store: Result<AttachedStore, String>,
}

/// The store's ends that the data thread uses.
pub(super) struct AttachedStore {
    pub(super) reader: StoreReader,
    pub(super) batches: BatchSender<OpenedStore>,
    pub(super) marks: Sender<Hlc>,
    pub(super) ledger: Arc<Ledger>,
    pub(super) hints_pending: Vec<(NodeId, u64)>,
}

/// The store's ends in use, with the threads that read from it.
pub(super) struct OpenStore {
    pub(super) reader: StoreReader,
    pub(super) local: Arc<dyn LocalStore>,
    pub(super) batches: BatchSender<OpenedStore>,
    pub(super) marks: Sender<Hlc>,
    pub(super) reads: ReadThreads,
}

/// What the data thread is started with.
pub(super) struct DataLoopParts {
    pub(super) core: Node,
    pub(super) memory: Memory,
    pub(super) front: Box<dyn FnOnce() -> Box<dyn Frontend> + Send>,
    /// The store, once it is open: at the start, or when the cluster is born.
    pub(super) store: oneshot::Receiver<Opening>,
    pub(super) store_done: Arc<DoneQueue>,
    pub(super) clients: Vec<ClientPort>,
    pub(super) clients_max: usize,
    pub(super) io_threads: usize,
    pub(super) may_open: watch::Receiver<bool>,
    pub(super) calls: mpsc::Receiver<Call>,
    pub(super) pipelines: mpsc::Receiver<PipelineCall>,
    pub(super) peers: mpsc::Receiver<AcceptedPeer>,
    pub(super) view: watch::Receiver<Arc<ClusterView>>,
    pub(super) hello: HelloMaker,
    pub(super) access: Authenticator,
    pub(super) tls: Tls,
    pub(super) protection: Protection,
    pub(super) health: Arc<Mutex<Health>>,
    /// What this node has to report to those that lead a change of the ring.
    pub(super) reports: watch::Sender<Option<RingReport>>,
    /// This thread is one of them; those that work behind give way to them.
    pub(super) requests: Arc<RequestThreads>,
    pub(super) leaving: mpsc::Receiver<LeaveCall>,
    pub(super) conflicts: mpsc::Receiver<ConflictCall>,
    /// Whoever answers for this node when others ask how it is.
    pub(super) inquiries: mpsc::Sender<(Bytes, oneshot::Sender<Bytes>)>,
    pub(super) rdb_calls: mpsc::Sender<super::rdb::RdbCall>,
    pub(super) activity: mpsc::Receiver<ActivityCall>,
    /// Notified when a client sends `SHUTDOWN`.
    pub(super) shutdown: Arc<Notify>,
    pub(super) stop: watch::Receiver<bool>,
}

/// What the rest of the process may know of the core, at most a tick old.
#[derive(Clone, Debug, Default)]
pub(super) struct Health {
    pub(super) stats: CoreStats,
    pub(super) sync: SyncReport,
    pub(super) clients: usize,
    /// The ports for Redis clients that do not accept connections yet.
    pub(super) closed_ports: usize,
    pub(super) usable_peers: Vec<NodeId>,
    pub(super) unstable_peers: Vec<NodeId>,
    pub(super) round_trips: Vec<(NodeId, Duration)>,
    pub(super) raft_overdue: u64,
    pub(super) hints: Vec<(NodeId, u64)>,
    pub(super) away: Vec<(NodeId, u64)>,
    /// Members at whose address a node of another cluster answers.
    pub(super) foreign: std::collections::BTreeSet<NodeId>,
    pub(super) events: mds_cluster::state::EventSetting,
    /// Where each partition lives, by the present ring as the core knows it.
    pub(super) ring: Option<Arc<Placement>>,
    /// How the node is, by the core's judgement, and when it was made, monotonic nanoseconds.
    pub(super) condition: Condition,
    pub(super) judged_ns: u64,
    /// Why nothing is served any more.
    pub(super) stopped: Option<String>,
    /// Why not everything can be done, though reads go on.
    pub(super) hindrance: Option<String>,
    pub(super) repair_step: Option<mds_node::RepairStep>,
    pub(super) reason_to_exit: Option<String>,
}

/// The data thread's state, shared by its tasks.
pub(super) struct DataLoop {
    pub(super) core: RefCell<Node>,
    pub(super) front: RefCell<Box<dyn Frontend>>,
    pub(super) store: RefCell<Option<OpenStore>>,
    pub(super) scripts: RefCell<ScriptThreads>,
    pub(super) decoded_trees: DecodedTrees,
    pub(super) io_threads: Rc<IoThreads>,
    pub(super) clients: RefCell<foldhash::HashMap<u64, Client>>,
    /// Connections without a socket, and how to wake their tasks.
    pub(super) pipelines: RefCell<BTreeMap<u64, Rc<Notify>>>,
    pub(super) links: RefCell<BTreeMap<LinkId, OpenLink>>,
    pub(super) calls: RefCell<BTreeMap<u64, oneshot::Sender<Result<Outcome, RequestError>>>>,
    pub(super) memory: Memory,
    measured_ns: Cell<u64>,
    next_number: Cell<u64>,
    answers: Arc<AnswerQueue>,
    is_flush_due: Cell<bool>,
    /// The writes that this turn has answered, and the reads from clients in the current poll.
    pub(super) writes_answered: Cell<usize>,
    pub(super) client_reads: Cell<usize>,
    /// The reads of clients and peers since the last batch for the store.
    pub(super) reads_served: Cell<usize>,
    flush: Notify,
    /// A turn has ended or a client has taken all of its output; for whoever waits for quiet.
    pub(super) turned: Notify,
    /// The condition has been judged anew.
    pub(super) judged: Notify,
    /// No more clients are taken.
    pub(super) closed: watch::Sender<bool>,
    /// The connections that are to end, once the ports are closed.
    pub(super) dismissal: Cell<Option<Dismissal>>,
    /// The task of a connection panicked: the core may be in any state.
    panicked: Notify,
    armed_ns: Cell<u64>,
    rearm: Notify,
    pub(super) view: watch::Receiver<Arc<ClusterView>>,
    pub(super) hello: HelloMaker,
    pub(super) access: Authenticator,
    pub(super) tls: Tls,
    pub(super) protection: Protection,
    pub(super) shutdown: Arc<Notify>,
    pub(super) health: Arc<Mutex<Health>>,
    reports: watch::Sender<Option<RingReport>>,
    requests: Arc<RequestThreads>,
    inquiries: mpsc::Sender<(Bytes, oneshot::Sender<Bytes>)>,
    pub(super) rdb_calls: mpsc::Sender<super::rdb::RdbCall>,
}

/// Runs the data thread until it is told to stop and has drained.
///
/// # Errors
/// When a task without which nothing is served has ended.
pub(super) fn run_thread(
    turns: &StoreTurns<OpenedStore>,
    parts: DataLoopParts,
) -> std::io::Result<()> {
    parts.requests.join();
    let done = parts.store_done.clone();
    let first_task = turns.event_loop.start(move || run(parts));
    let ended = first_task.and_then(|task| turns.run_loop(task, || done.notify.notify_one()));
    turns.event_loop.end();
    ended.unwrap_or(Ok(Ok(()))).map_err(std::io::Error::other)?
}

/// The first task of the event loop.
async fn run(parts: DataLoopParts) -> std::io::Result<()> {
    let (run_done, runs_done) = mpsc::unbounded_channel();
    let budget = *parts.memory.budget();
    if let Some(limit) = budget.limit {
        mds_exec::limit_kept_memory((limit / 16) as usize);
    }
    let io_threads = IoThreads::start(parts.io_threads, &parts.memory, &parts.requests)?;
    let shared = Rc::new(DataLoop {
        io_threads: Rc::new(io_threads),
        core: RefCell::new(parts.core),
        front: RefCell::new((parts.front)()),
        store: RefCell::new(None),
        scripts: RefCell::new(ScriptThreads::new(budget.script_threads, run_done)),
        decoded_trees: DecodedTrees::default(),
        clients: RefCell::default(),
        pipelines: RefCell::default(),
        links: RefCell::default(),
        calls: RefCell::default(),
        memory: parts.memory,
        measured_ns: Cell::new(0),
        next_number: Cell::new(1),
        answers: Arc::new(AnswerQueue::new(budget.disk_reads)),
        is_flush_due: Cell::new(false),
        writes_answered: Cell::new(0),
        client_reads: Cell::new(0),
        reads_served: Cell::new(0),
        flush: Notify::new(),
        turned: Notify::new(),
        judged: Notify::new(),
        closed: watch::Sender::new(false),
        dismissal: Cell::new(None),
        panicked: Notify::new(),
        armed_ns: Cell::new(0),
        rearm: Notify::new(),
        view: parts.view.clone(),
        hello: parts.hello,
        access: parts.access,
        tls: parts.tls,
        protection: parts.protection,
        shutdown: parts.shutdown,
        health: parts.health,
        reports: parts.reports,
        requests: parts.requests,
        inquiries: parts.inquiries,
        rdb_calls: parts.rdb_calls,
    });
    shared.front.borrow_mut().on_workers(clock::mono_ns);
    let mut essential = JoinSet::new();
    essential.spawn(LoopTask::new(flush_task(shared.clone())));
    essential.spawn(LoopTask::new(shared.io_threads.clone().run()));
    essential.spawn(LoopTask::new(timer_task(shared.clone())));
    essential.spawn(LoopTask::new(store_task(shared.clone(), parts.store_done)));
    essential.spawn(LoopTask::new(read_task(shared.clone())));
    essential.spawn(LoopTask::new(script_task(shared.clone(), runs_done)));
    shared.health.lock().closed_ports = parts.clients.len();
    for port in parts.clients {
        let may_open = parts.may_open.clone();
        essential.spawn(LoopTask::new(listener_task(
            shared.clone(),
            port,
            parts.clients_max,
            may_open,
        )));
    }
    drop(parts.may_open);
    shared.spawn(leave_task(shared.clone(), parts.leaving));
    shared.spawn(conflict_task(shared.clone(), parts.conflicts));
    shared.spawn(attach_task(shared.clone(), parts.store));
    shared.spawn(call_task(shared.clone(), parts.calls));
    shared.spawn(pipelines::accept_task(shared.clone(), parts.pipelines));
    shared.spawn(activity_task(shared.clone(), parts.activity));
    shared.spawn(peers::view_task(shared.clone(), parts.view));
    shared.spawn(peers::accepted_task(shared.clone(), parts.peers));

    let mut stop = parts.stop;
    tokio::select! {
        // An error means that whoever could say "stop" is gone: that is a stop, too.
        _ = stop.wait_for(|is_stopping| *is_stopping) => {}
        ended = essential.join_next() => {
            let how = match ended {
                Some(Err(error)) => error.to_string(),
                Some(Ok(())) | None => "it returned unexpectedly".to_owned(),
            };
            let what = format!("an essential task of the data thread has ended: {how}");
            return Err(std::io::Error::other(what));
        }
        () = shared.panicked.notified() => {
            return Err(std::io::Error::other("a task of the data thread panicked"));
        }
    }
    shared.dismiss_clients(Dismissal::Idle);
    shared.drain().await;
    shared.io_threads.stop();
    // The store thread ends when the last sender of batches is gone, and the store closes when
    // nobody reads from it any more.
    let store = shared.store.borrow_mut().take();
    if let Some(store) = store {
        drop((store.batches, store.marks));
        store.reads.stop();
    }
    Ok(())
}

/// A turn that has ended.
struct Turn {
    started_ns: u64,
    /// The clients whose writes it has answered, if a larger commit group would pay.
    writers: usize,
    /// See [`Due::wants_poll`](mds_node::Due::wants_poll).
    wants_poll: bool,
}

/// Says that the task which holds it panicked.
struct Alarm(Rc<DataLoop>);

impl Drop for Alarm {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.panicked.notify_one();
        }
    }
}

impl DataLoop {
    /// Starts a task whose panic ends the data thread.
    pub(super) fn spawn(
        self: &Rc<Self>,
        task: impl Future<Output = ()> + 'static,
    ) -> JoinHandle<()> {
        let alarm = Alarm(self.clone());
        event_loop::spawn(async move {
            let _alarm = alarm;
            task.await;
        })
    }

    pub(super) fn number(&self) -> u64 {
        let number = self.next_number.get();
        self.next_number.set(number + 1);
        number
    }

    pub(super) fn publish_health(&self, now: MachineTime, core: &Node) {
        let condition = core.condition(now);
        let mut health = self.health.lock();
        for (sentence, is_bad) in condition.news_since(&health.condition) {
            match is_bad {
                true => tracing::warn!("{sentence}"),
                false => tracing::info!("{sentence}"),
            }
        }
        health.condition = condition;
        health.judged_ns = now.mono_ns;
        self.judged.notify_one();
        health.stats = core.stats();
        health.clients = self.clients.borrow().len();
        health.sync = core.sync_report();
        health.usable_peers = core.usable_peers();
        health.unstable_peers = core.unstable_peers();
        health.round_trips = core.round_trips();
        health.raft_overdue = core.raft_progress.overdue();
        health.hints = core.hints_pending();
        health.away = core.away(now);
        health.events = core.event_setting();
        health.repair_step = core.repair_step(now);
        health.reason_to_exit = core.reason_to_exit(now).map(str::to_owned);
        health.ring = Some(core.ring().clone());
        if health.stopped.is_none() {
            health.stopped = core.stopped().map(str::to_owned);
        }
    }

    pub(super) fn schedule_flush(&self) {
        if !self.is_flush_due.replace(true) {
            self.flush.notify_one();
        }
    }

    fn end_turn(self: &Rc<Self>) -> Turn {
        self.is_flush_due.set(false);
        self.apply_users();
        let mut core = self.core.borrow_mut();
        let now = clock::machine();
        if now.mono_ns >= self.measured_ns.get() + MEASURE_EVERY_NS {
            self.measured_ns.set(now.mono_ns);
            self.memory.measure();
        }
        clock::follow(core.now(now));
        let due = core.end_turn(now, &mut Outputs(self));
        self.requests.have_served(core.served());
        drop(core);
        if due.is_turn_due && !due.wants_poll {
            self.schedule_flush();
        }
        let (clients, writes) = (self.flush_clients(), self.writes_answered.take());
        if due.timer_ns < self.armed_ns.get() {
            self.rearm.notify_one();
        }
        self.turned.notify_one();
        Turn {
            started_ns: now.mono_ns,
            writers: if writes <= GATHERED_MAX {
                clients.min(writes)
            } else {
                0
            },
            wants_poll: due.wants_poll,
        }
    }

    /// Lets the other tasks read their sockets, and returns how many clients have sent commands.
    async fn poll(&self) -> usize {
        self.client_reads.set(0);
        tokio::task::yield_now().await;
        self.client_reads.get()
    }

    pub(super) fn socket(&self, link: LinkId) -> Option<Socket> {
        self.links
            .borrow()
            .get(&link)
            .map(|open| open.socket.clone())
    }

    /// Writes what is left, once the socket of a link takes more.
    pub(super) fn write_link(self: &Rc<Self>, link: LinkId) {
        if let Some(out) = self.core.borrow_mut().link_output(link) {
            Outputs(self).write(link, out);
        }
        if self.core.borrow().has_more_output() {
            self.schedule_flush();
        }
    }

    /// Passes the questions of other nodes to the front-end. Equal questions share one answer.
    pub(super) fn describe(self: &Rc<Self>, inquiries: Vec<Inquiry>) {
        let mut by_question = BTreeMap::<Bytes, Vec<Inquiry>>::new();
        for inquiry in inquiries {
            let same = by_question.entry(inquiry.question.clone()).or_default();
            same.push(inquiry);
        }
        for (question, inquiries) in by_question {
            self.answer(question, inquiries);
        }
    }

    fn answer(self: &Rc<Self>, question: Bytes, inquiries: Vec<Inquiry>) {
        let (teller, told) = oneshot::channel();
        if self.inquiries.try_send((question, teller)).is_err() {
            // Nobody speaks for this node, or not fast enough: the others go on without it.
            return;
        }
        let shared = self.clone();
        self.spawn(async move {
            let Ok(text) = told.await else { return };
            let mut core = shared.core.borrow_mut();
            for inquiry in inquiries {
                core.describe(inquiry, text.clone());
            }
            drop(core);
            shared.schedule_flush();
        });
    }

    /// Refuses new requests, waits for what is in flight, and sees that everybody hears how it
    /// ended: all of it within bounds.
    async fn drain(self: &Rc<Self>) {
        self.health
            .lock()
            .stopped
            .get_or_insert(SHUTTING_DOWN.to_owned());
        self.core.borrow_mut().begin_drain();
        self.publish_health(clock::machine(), &self.core.borrow());
        self.until(DRAIN_MAX, || self.core.borrow().in_flight() == 0)
            .await;
        self.core.borrow_mut().abandon(clock::machine());
        // Answers may make front-ends ask again, and hear that it is too late.
        self.schedule_flush();
        while self.is_flush_due.get() {
            self.end_turn();
        }
        let is_all_taken = || {
            let clients = self.clients.borrow();
            clients
                .values()
                .all(|client| client.socket.unsent() == 0 || client.socket.is_ended())
        };
        self.until(FAREWELL_MAX, is_all_taken).await;
        for client in self.clients.borrow().values() {
            client.socket.end();
        }
    }

    /// Waits until something is so, at most for so long.
    pub(super) async fn until(&self, time_max: Duration, is_so: impl Fn() -> bool) {
        let wait = async {
            while !is_so() {
                self.turned.notified().await;
            }
        };
        // Being late is not an error: the caller goes on.
        let _ = tokio::time::timeout(time_max, wait).await;
    }
}

async fn flush_task(shared: Rc<DataLoop>) {
    let (mut busy_since_ns, mut gather) = (None, Gather::default());
    loop {
        shared.flush.notified().await;
        let Turn {
            started_ns,
            writers,
            wants_poll,
        } = shared.end_turn();
        if shared.is_flush_due.get() {
            if clock::mono_ns() >= *busy_since_ns.get_or_insert(started_ns) + POLL_EVERY_NS {
                // The next turn is due already, so waiting for it would not let other tasks run.
                tokio::task::yield_now().await;
                busy_since_ns = None;
            }
            continue;
        }
        busy_since_ns = None;
        // A lone writer has no other to share a sync with.
        if writers + usize::from(wants_poll) > 1 && gather.begin(clock::mono_ns(), writers) {
            let mut clients = shared.poll().await;
            while gather.goes_on(clock::mono_ns(), clients) {
                if clients == 0 {
                    std::thread::yield_now();
                }
                clients = shared.poll().await;
            }
        } else if wants_poll {
            shared.poll().await;
        }
        if wants_poll {
            shared.schedule_flush();
        }
    }
}

async fn timer_task(shared: Rc<DataLoop>) {
    let mut silence = peers::SilenceWatch::default();
    loop {
        let deadline_ns = shared.core.borrow_mut().next_deadline_ns();
        shared.armed_ns.set(deadline_ns);
        let at = tokio::time::Instant::from_std(clock::instant_at(deadline_ns));
        tokio::select! {
            biased;
            () = shared.rearm.notified() => continue,
            () = tokio::time::sleep_until(at) => {}
        }
        let now = clock::machine();
        let mut core = shared.core.borrow_mut();
        if core.next_deadline_ns() > now.mono_ns {
            // What it was set for has ended meanwhile.
            continue;
        }
        core.on_timer(now);
        shared.publish_health(now, &core);
        if let Some(report) = core.take_ring_report() {
            shared.reports.send_replace(Some(report));
        }
        let mut front = shared.front.borrow_mut();
        front.on_time(core.now(now), &*core);
        front.start_due(core.now(now), &mut *core);
        drop((front, core));
        silence.look(now.mono_ns, &shared.links.borrow());
        shared.schedule_flush();
    }
}

async fn attach_task(shared: Rc<DataLoop>, store: oneshot::Receiver<Opening>) {
    let Ok(Opening { salvaged, store }) = store.await else {
        return;
    };
    let mut core = shared.core.borrow_mut();
    core.on_salvaged(salvaged);
    let store = match store {
        Ok(store) => store,
        Err(damage) => return core.on_store_damaged(clock::machine(), damage),
    };
    match ReadThreads::spawn(
        &store.reader,
        shared.answers.clone(),
        shared.requests.clone(),
    ) {
        Ok(reads) => {
            core.on_store_open(store.ledger, &store.reader.acceptors(), store.hints_pending);
            *shared.store.borrow_mut() = Some(OpenStore {
                local: local_store::of(store.reader.clone()),
                reader: store.reader,
                batches: store.batches,
                marks: store.marks,
                reads,
            });
        }
        Err(error) => core.stop(format!("cannot start a reader thread: {error}")),
    }
    drop(core);
    shared.schedule_flush();
}

async fn store_task(shared: Rc<DataLoop>, store_done: Arc<DoneQueue>) {
    loop {
        store_done.notify.notified().await;
        let mark = store_done.mark.lock().take();
        if let Some(done) = mark {
            shared
                .core
                .borrow_mut()
                .on_mark_synced(clock::machine(), &done);
        }
        for done in store_done.take() {
            shared
                .core
                .borrow_mut()
                .on_store_done(clock::machine(), done);
        }
        let hindrance = store_done.hindrance();
        shared.core.borrow_mut().set_hindrance(hindrance.clone());
        shared.health.lock().hindrance = hindrance;
        shared.schedule_flush();
    }
}

async fn read_task(shared: Rc<DataLoop>) {
    loop {
        shared.answers.notify.notified().await;
        let mut store = shared.store.borrow_mut();
        let answers = store.as_mut().map(|store| store.reads.take_answers());
        drop(store);
        let (now, mut core) = (clock::machine(), shared.core.borrow_mut());
        for ((ticket, query), answer) in answers.into_iter().flatten() {
            core.on_read_done(now, ticket, &query, answer);
        }
        drop(core);
        shared.schedule_flush();
    }
}

async fn script_task(shared: Rc<DataLoop>, mut runs: mpsc::UnboundedReceiver<WorkDone>) {
    while let Some(done) = runs.recv().await {
        let (mut core, mut front) = (shared.core.borrow_mut(), shared.front.borrow_mut());
        done.tell(&mut core, &mut **front, clock::machine());
        drop((core, front));
        shared.schedule_flush();
    }
}

async fn leave_task(shared: Rc<DataLoop>, mut calls: mpsc::Receiver<LeaveCall>) {
    while let Some((step, caller)) = calls.recv().await {
        match step {
            StopStep::TakeLeave(notice) => shared.take_leave(notice).await,
            StopStep::AwaitReplica => shared.await_replica().await,
        }
        // The caller may have lost its patience.
        let _ = caller.send(());
    }
}

/// The ports will not open in this run, so clients must be sent elsewhere.
async fn conflict_task(shared: Rc<DataLoop>, mut calls: mpsc::Receiver<ConflictCall>) {
    while let Some(caller) = calls.recv().await {
        shared.core.borrow_mut().readiness.has_conflicting_options = true;
        // The caller may have been dropped.
        let _ = caller.send(());
    }
}

async fn activity_task(shared: Rc<DataLoop>, mut calls: mpsc::Receiver<ActivityCall>) {
    while let Some((topic, caller)) = calls.recv().await {
        let now = shared.core.borrow_mut().now(clock::machine());
        // The caller may have timed out.
        let _ = caller.send(shared.front.borrow().activity(now, topic));
    }
}

async fn call_task(shared: Rc<DataLoop>, mut calls: mpsc::Receiver<Call>) {
    while let Some((request, caller)) = calls.recv().await {
        let id = shared.number();
        shared.calls.borrow_mut().insert(id, caller);
        let tag = Tag {
            front: FRONT_HTTP,
            id,
        };
        let (now, mut core) = (clock::machine(), shared.core.borrow_mut());
        let mut front = shared.front.borrow_mut();
        front.on_other_request(core.now(now), &request.op);
        core.submit(now, request, tag);
        shared.schedule_flush();
    }
}
