//! Three cores over real stores on disks in memory, driven by hand: every message, every batch and
//! the time are moved by the test. Only the cores add to the number of allocations.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use mds_cluster::ClusterView;
use mds_commands::DecodedTrees;
use mds_disk::FaultyDisk;
use mds_dynamo::standalone::fixed_view_with;
use mds_storage::engine::memory::MemoryEngine;
use mds_storage::hints::{HintLimits, HintStore};
use mds_storage::store::{SEGMENT_BYTES_MAX, Store, StoreOptions, StoreReader};
use mds_testkit::allocations::{elsewhere, uncounted};
use mds_testkit::costs::{metered_disk, metered_engine};
use mds_types::{ClusterConfig, NodeId, Record, Version};

use crate::api::{
    FRONT_HTTP, MachineTime, Now, Op, Outcome, Request, RequestError, RequestOptions, Tag,
};
use crate::front::ChangeReport;
use crate::paxos::{Context, Proposer};
use crate::store_io::{ReadQuery, StoreBatch, StoreIo, StoreQueue, Ticket, read};
use crate::{CoreConfig, Direction, Driver, Inquiry, LinkId, Node, WorkerJob, wire};

const START_US: u64 = 1_800_000_000_000_000;

pub(crate) struct TestNode {
    pub(crate) core: Node,
    pub(crate) io: StoreIo,
    pub(crate) queue: StoreQueue,
    pub(crate) disk: FaultyDisk,
    pub(crate) engine: MemoryEngine,
    /// While set, what is for the store waits in its queue: a store that takes its time.
    pub(crate) is_store_slow: bool,
    /// While there is this list, long runs wait in it.
    pub(crate) long_runs: Option<Vec<WorkerJob>>,
    /// While there is this list, the runs of sequencers wait in it.
    pub(crate) runs: Option<Vec<WorkerJob>>,
    /// While there is this list, the node subscribes to changed keys.
    pub(crate) changes: Option<Vec<ChangeReport>>,
    /// How long the store takes for each group, and when it ends the current one.
    pub(crate) group_ms: u64,
    group_ends_ns: Option<u64>,
}

/// Three nodes and the wires between them.
pub(crate) struct Trio {
    pub(crate) nodes: BTreeMap<NodeId, TestNode>,
    /// Dialled link of the first to the second, and the second's accepted end.
    pub(crate) wires: BTreeMap<(NodeId, NodeId), (LinkId, LinkId)>,
    /// Wires on which nothing arrives that the first says to the second.
    pub(crate) lost: BTreeSet<(NodeId, NodeId)>,
    /// What the first says to the second on the link that it has dialled waits.
    pub(crate) delayed: BTreeSet<(NodeId, NodeId)>,
    /// What the second answers on the link that the first has dialled waits.
    pub(crate) unanswered: BTreeSet<(NodeId, NodeId)>,
    /// How long bytes take from the first to the second, milliseconds. Pairs without an entry take
    /// no time.
    pub(crate) one_way_ms: BTreeMap<(NodeId, NodeId), u64>,
    /// The bandwidth of some pairs that have such an entry, and when each has sent all its bytes.
    pub(crate) bytes_per_ms: BTreeMap<(NodeId, NodeId), u64>,
    busy_until_ns: BTreeMap<(NodeId, NodeId), u64>,
    /// A longer write from or to one of these nodes blocks its connection for good.
    pub(crate) packet_bytes_max: BTreeMap<NodeId, usize>,
    blocked: BTreeSet<(NodeId, LinkId)>,
    /// The bytes that have taken such time.
    pub(crate) travelled_bytes: usize,
    /// The bytes on their way to each end of a link, and when they arrive.
    under_way: BTreeMap<(NodeId, LinkId), VecDeque<(u64, BytesMut)>>,
    /// Nodes that take nothing in: stopped processes.
    pub(crate) frozen: BTreeSet<NodeId>,
    pub(crate) now: MachineTime,
    /// By how much the physical clocks of nodes are ahead of `now`, microseconds.
    pub(crate) ahead_us: BTreeMap<NodeId, i64>,
    pub(crate) next_tag: u64,
    pub(crate) answers: BTreeMap<u64, Result<Outcome, RequestError>>,
    /// Messages for the clients of each node: channel and text.
    pub(crate) heard: BTreeMap<NodeId, Vec<String>>,
    /// While there is this buffer, it gets a copy of all bytes that arrive.
    pub(crate) carried: Option<BytesMut>,
}

pub(crate) fn id(number: u64) -> NodeId {
    NodeId(number)
}

pub(crate) fn view_of(me: NodeId) -> Arc<ClusterView> {
    let config = ClusterConfig {
        partition_count: 8,
        ..ClusterConfig::default()
    };
    fixed_view_with(me, &[1, 2, 3].map(id), config)
}

impl Node {
    pub(crate) fn with_proposer<T>(
        &mut self,
        now: Now,
        call: impl FnOnce(&mut Proposer, &mut Context<'_>) -> T,
    ) -> T {
        self.layers.with_proposer(&mut self.core, now, call)
    }
}

impl TestNode {
    /// Opens the store, with WAL segments of this size.
    pub(crate) fn start(
        view: Arc<ClusterView>,
        disk: FaultyDisk,
        engine: MemoryEngine,
        segment_bytes_max: usize,
    ) -> TestNode {
        let shared = metered_disk(&disk);
        let options = StoreOptions {
            partition_count: 8,
            // What an engine shows is seen at once, also by tests that tamper with it.
            cache_bytes_max: 0,
            describe: Some(crate::store_io::describe),
            segment_bytes_max,
            ..StoreOptions::default()
        };
        let store = Store::open(shared.clone(), metered_engine(&engine), options).unwrap();
        let hints = HintStore::open(shared.clone(), HintLimits::default()).unwrap();
        let io = StoreIo::new(shared, store, hints, &crate::store_io::RedisValues);
        let mark = mds_disk::datadir::read_hlc_mark(&disk).unwrap();
        let mut core = Node::new(
            CoreConfig::default(),
            Default::default(),
            view,
            mark.unwrap_or_default(),
        );
        core.on_store_open(io.ledger(), &io.acceptors(), Vec::new());
        TestNode {
            core,
            io,
            queue: StoreQueue::default(),
            disk,
            engine,
            is_store_slow: false,
            changes: None,
            long_runs: None,
            runs: None,
            group_ms: 0,
            group_ends_ns: None,
        }
    }

    /// Has the store do what waits for it; if nothing does, what is due by itself. False if it is
    /// not done yet.
    fn work(&mut self, now: MachineTime) -> bool {
        if !self.queue.is_empty() {
            let ends_ns = now.mono_ns + self.group_ms * 1_000_000;
            self.group_ends_ns.get_or_insert(ends_ns);
        }
        if self.is_store_slow || self.group_ends_ns > Some(now.mono_ns) {
            return false;
        }
        self.group_ends_ns = None;
        let (early, last) = uncounted(|| {
            let mut begun = self.io.begin(self.queue.next_group(self.core.now(now)));
            (begun.take_answers(), self.io.finish(begun))
        });
        for done in early.into_iter().chain(last) {
            self.core.on_store_done(now, done);
        }
        true
    }
}

/// Where the outputs of a core go.
struct Outputs<'a> {
    reader: StoreReader,
    queue: &'a mut StoreQueue,
    long_runs: &'a mut Option<Vec<WorkerJob>>,
    runs: &'a mut Option<Vec<WorkerJob>>,
    answers: &'a mut BTreeMap<u64, Result<Outcome, RequestError>>,
    changes: &'a mut Option<Vec<ChangeReport>>,
    heard: &'a mut Vec<String>,
    is_any: bool,
}

impl Driver for Outputs<'_> {
    fn read(&mut self, core: &mut Node, now: MachineTime, questions: Vec<(Ticket, ReadQuery)>) {
        self.is_any = true;
        for (ticket, query) in questions {
            let answer = uncounted(|| read(&self.reader, &query, &mds_storage::pace::Unpaced).ok());
            core.on_read_done(now, ticket, &query, answer);
        }
    }

    fn answer(&mut self, _: &mut Node, _: Now, answers: Vec<(Tag, Result<Outcome, RequestError>)>) {
        self.is_any = true;
        for (tag, result) in answers {
            let (first, results) = match result {
                Ok(Outcome::Pipeline { first, results }) => (first as u64, results),
                result => (0, uncounted(|| vec![result])),
            };
            for (id, result) in (tag.id + first..).zip(results) {
                let before = uncounted(|| self.answers.insert(id, result));
                assert!(before.is_none(), "answered twice");
            }
        }
    }

    fn run(&mut self, core: &mut Node, now: MachineTime, job: WorkerJob) {
        let waiting = match job.database() {
            Some(_) => {
                self.is_any = true;
                &mut *self.runs
            }
            None => &mut *self.long_runs,
        };
        if let Some(waiting) = waiting {
            return waiting.push(job);
        }
        let reader = Some(&self.reader);
        let done = job.run_briefly(reader, &DecodedTrees::default());
        core.on_job_done(now, done.unwrap_or_else(|job| job.run(now, reader)));
    }

    fn publish(&mut self, messages: Vec<wire::Publish>) {
        let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
        let messages = messages.iter();
        let said = messages.map(|it| format!("{} {}", text(&it.channel), text(&it.message)));
        self.heard.extend(said);
    }

    fn wants_changes(&self) -> bool {
        self.changes.is_some()
    }

    fn report_changes(&mut self, report: ChangeReport) {
        self.changes.as_mut().unwrap().push(report);
    }

    fn report_lost_messages(&mut self) {
        self.heard.push("(gap)".to_owned());
    }

    fn describe(&mut self, core: &mut Node, inquiries: Vec<Inquiry>) {
        for inquiry in inquiries {
            let text = format!("node {}{}", core.view.me.0, inquiry.question.escape_ascii());
            core.describe(inquiry, text.into());
        }
    }

    fn store(&mut self, _: &mut Node, batch: StoreBatch) {
        uncounted(|| self.queue.push(batch));
    }

    /// The bytes stay where they are until [`Trio::carry`] takes them.
    fn write(&mut self, _: LinkId, _: &mut BytesMut) {}

    fn close(&mut self, _: LinkId) {}
}

impl Trio {
    pub(crate) fn new() -> Trio {
        Trio::of(3, view_of)
    }

    /// Each node coordinates the writes of its own clients, and the last write wins.
    pub(crate) fn without_paxos() -> Trio {
        let mut trio = Trio::new();
        for node in trio.nodes.values_mut() {
            node.core.config.has_paxos = false;
        }
        trio
    }

    /// The other nodes give up on a dead one, as in a ring change.
    pub(crate) fn exclude(&mut self, dead: u64) {
        for node in self.nodes.values_mut() {
            let mut view = ClusterView::clone(&node.core.view);
            let rings = Arc::make_mut(&mut view.rings);
            rings.version.0 += 1;
            rings.excluded.insert(id(dead));
            node.core.on_view(Arc::new(view));
        }
    }

    /// Any number of nodes, with these views. [`Trio::restart`], [`Trio::revive`] and
    /// [`Trio::renew_view`] work only for three.
    pub(crate) fn of(count: u64, view_of: impl Fn(NodeId) -> Arc<ClusterView>) -> Trio {
        let now = MachineTime {
            mono_ns: 1_000_000_000,
            wall_us: START_US,
        };
        let mut trio = Trio {
            nodes: BTreeMap::new(),
            wires: BTreeMap::new(),
            lost: BTreeSet::new(),
            delayed: BTreeSet::new(),
            unanswered: BTreeSet::new(),
            one_way_ms: BTreeMap::new(),
            bytes_per_ms: BTreeMap::new(),
            busy_until_ns: BTreeMap::new(),
            packet_bytes_max: BTreeMap::new(),
            blocked: BTreeSet::new(),
            travelled_bytes: 0,
            under_way: BTreeMap::new(),
            frozen: BTreeSet::new(),
            now,
            ahead_us: BTreeMap::new(),
            next_tag: 0,
            answers: BTreeMap::new(),
            heard: BTreeMap::new(),
            carried: None,
        };
        for node in (1..=count).map(id) {
            let disk = FaultyDisk::new(node.0);
            let engine = MemoryEngine::new();
            let started = TestNode::start(view_of(node), disk, engine, SEGMENT_BYTES_MAX);
            trio.nodes.insert(node, started);
        }
        for from in (1..=count).map(id) {
            for to in (1..=count).map(id).filter(|&to| to != from) {
                trio.connect(from, to);
            }
        }
        trio
    }

    /// A node gets a new view of the unchanged cluster.
    pub(crate) fn renew_view(&mut self, number: u64) {
        self.node(number).core.on_view(view_of(id(number)));
    }

    /// The time of a node whose clock is right.
    pub(crate) fn time(&self) -> Now {
        let MachineTime { mono_ns, wall_us } = self.now;
        Now { mono_ns, wall_us }
    }

    /// What a node's clocks show.
    pub(crate) fn now_at(&self, node: NodeId) -> MachineTime {
        let ahead_us = self.ahead_us.get(&node).copied().unwrap_or(0);
        MachineTime {
            wall_us: self.now.wall_us.saturating_add_signed(ahead_us),
            ..self.now
        }
    }

    pub(crate) fn node(&mut self, number: u64) -> &mut TestNode {
        self.nodes.get_mut(&id(number)).unwrap()
    }

    pub(crate) fn connect(&mut self, from: NodeId, to: NodeId) {
        let core = |trio: &mut Trio, node, peer, direction| {
            let now = trio.now_at(node);
            trio.nodes
                .get_mut(&node)
                .unwrap()
                .core
                .on_link_open(now, peer, direction)
        };
        let dialled = core(self, from, to, Direction::Dialled);
        let accepted = core(self, to, from, Direction::Accepted);
        self.wires.insert((from, to), (dialled, accepted));
    }

    /// The process at a node dies: every connection of it breaks.
    pub(crate) fn kill(&mut self, number: u64) {
        let gone = id(number);
        let now = self.now;
        let broken: Vec<_> = self
            .wires
            .keys()
            .copied()
            .filter(|wire| wire.0 == gone || wire.1 == gone)
            .collect();
        for wire in broken {
            let (dialled, accepted) = self.wires.remove(&wire).unwrap();
            self.nodes
                .get_mut(&wire.0)
                .unwrap()
                .core
                .on_link_closed(now, dialled);
            self.nodes
                .get_mut(&wire.1)
                .unwrap()
                .core
                .on_link_closed(now, accepted);
        }
    }

    /// A new process on a node's directory. It has no connections yet.
    pub(crate) fn restart(&mut self, number: u64) {
        let node = self.node(number);
        let mark = mds_disk::datadir::read_hlc_mark(&node.disk)
            .unwrap()
            .unwrap_or_default();
        node.core = Node::new(
            CoreConfig {
                has_paxos: node.core.core.config.has_paxos,
                ..CoreConfig::default()
            },
            Default::default(),
            view_of(id(number)),
            mark,
        );
        node.core
            .on_store_open(node.io.ledger(), &node.io.acceptors(), Vec::new());
    }

    pub(crate) fn revive(&mut self, number: u64) {
        for other in (1..=3).filter(|&other| other != number) {
            self.connect(id(number), id(other));
            self.connect(id(other), id(number));
        }
    }

    /// One turn of one node; whether anything happened.
    fn turn(&mut self, node: NodeId) -> bool {
        if self.frozen.contains(&node) {
            return false;
        }
        let now = self.now_at(node);
        let heard = self.heard.entry(node).or_default();
        let node = self.nodes.get_mut(&node).unwrap();
        let mut outputs = Outputs {
            reader: node.io.store().reader(),
            queue: &mut node.queue,
            long_runs: &mut node.long_runs,
            runs: &mut node.runs,
            answers: &mut self.answers,
            changes: &mut node.changes,
            heard,
            is_any: false,
        };
        let due = node.core.end_turn(now, &mut outputs);
        let mut moved = outputs.is_any || due.is_turn_due;
        if node.io.store().wants_flush() {
            uncounted(|| node.io.store().flusher().work().unwrap());
        }
        while !node.queue.is_empty() && node.work(now) {
            moved = true;
        }
        moved
    }

    /// Carries bytes over every wire whose receiver is awake.
    fn carry(&mut self) -> bool {
        let mut moved = false;
        for ((from, to), (dialled, accepted)) in uncounted(|| self.wires.clone()) {
            for (source, out, target, into) in
                [(from, dialled, to, accepted), (to, accepted, from, dialled)]
            {
                let is_delayed = match source == from {
                    true => self.delayed.contains(&(from, to)),
                    false => self.unanswered.contains(&(from, to)),
                };
                if is_delayed || self.frozen.contains(&source) || self.frozen.contains(&target) {
                    continue;
                }
                let output = self
                    .nodes
                    .get_mut(&source)
                    .unwrap()
                    .core
                    .link_output(out)
                    .unwrap();
                // As with a socket, the sender keeps its buffer, and the receiver's was split
                // before.
                let bytes = uncounted(|| BytesMut::from(&output[..]).split());
                output.clear();
                let mut bytes = self.travel(source, (target, into), bytes);
                let is_lost = source == from && self.lost.contains(&(from, to));
                if !bytes.is_empty() && !is_lost {
                    if let Some(carried) = &mut self.carried {
                        elsewhere(|| carried.extend_from_slice(&bytes));
                    }
                    let now = self.now_at(target);
                    let core = &mut self.nodes.get_mut(&target).unwrap().core;
                    core.on_link_bytes(now, into, &mut bytes).unwrap();
                    assert!(bytes.is_empty(), "frames leave whole");
                    moved = true;
                }
            }
        }
        moved
    }

    /// Puts bytes on their way to the end of a link, and returns those that arrive there now.
    fn travel(&mut self, source: NodeId, end: (NodeId, LinkId), mut bytes: BytesMut) -> BytesMut {
        let limits = [source, end.0].map(|node| self.packet_bytes_max.get(&node));
        if limits.into_iter().flatten().any(|max| bytes.len() > *max) {
            self.blocked.insert(end);
        }
        if self.blocked.contains(&end) {
            return BytesMut::new();
        }
        let Some(ms) = self.one_way_ms.get(&(source, end.0)) else {
            return bytes;
        };
        self.travelled_bytes += bytes.len();
        let (now_ns, under_way) = (self.now.mono_ns, self.under_way.entry(end).or_default());
        if let Some(rate) = self.bytes_per_ms.get(&(source, end.0)) {
            let sent_ns = self.busy_until_ns.entry((source, end.0)).or_default();
            let mut rest = bytes.clone();
            while wire::next_frame(&mut rest).unwrap().is_some() {
                let frame = bytes.split_to(bytes.len() - rest.len());
                *sent_ns = now_ns.max(*sent_ns) + frame.len() as u64 * 1_000_000 / rate;
                under_way.push_back((*sent_ns + ms * 1_000_000, frame));
            }
        } else {
            under_way.push_back((now_ns + ms * 1_000_000, bytes));
        }
        let mut arrived = BytesMut::new();
        while let Some((_, bytes)) = under_way.pop_front_if(|(at_ns, _)| *at_ns <= now_ns) {
            arrived.unsplit(bytes);
        }
        arrived
    }

    /// Lets everything happen that can without time passing.
    pub(crate) fn run(&mut self) {
        for _ in 0..1_000 {
            if !self.step() {
                return;
            }
        }
        panic!("never came to rest");
    }

    /// A turn of each node, and all messages one hop further; whether anything happened.
    pub(crate) fn step(&mut self) -> bool {
        let mut moved = false;
        for node in (1..=self.nodes.len() as u64).map(id) {
            moved |= self.turn(node);
        }
        moved | self.carry()
    }

    /// Lets time pass, in steps of a tick.
    pub(crate) fn pass_ms(&mut self, ms: u64) {
        for _ in 0..ms.div_ceil(10) {
            self.tick(10_000);
            self.run();
        }
    }

    /// Time passes while messages are on their way: a step takes so long. Returns the answers that
    /// have come.
    pub(crate) fn step_for_us(&mut self, us: u64) -> BTreeMap<u64, Result<Outcome, RequestError>> {
        self.tick(us);
        self.step();
        std::mem::take(&mut self.answers)
    }

    pub(crate) fn tick(&mut self, us: u64) {
        self.now.mono_ns += us * 1_000;
        self.now.wall_us += us;
        for node in (1..=self.nodes.len() as u64).map(id) {
            if !self.frozen.contains(&node) {
                let now = self.now_at(node);
                let node = self.nodes.get_mut(&node).unwrap();
                node.core.on_timer(now);
                node.work(now);
            }
        }
    }

    pub(crate) fn submit(&mut self, number: u64, op: Op, options: RequestOptions) -> u64 {
        self.next_tag += 1;
        let (now, tag) = (
            self.now_at(id(number)),
            Tag {
                front: FRONT_HTTP,
                id: self.next_tag,
            },
        );
        self.node(number)
            .core
            .submit(now, Request { op, options }, tag);
        self.next_tag
    }

    /// Submits commands as one request. Returns a tag for the result of each.
    pub(crate) fn submit_pipeline<const N: usize>(
        &mut self,
        number: u64,
        database: u8,
        ops: [Op; N],
    ) -> [u64; N] {
        let pipelined = |op| crate::api::PipelinedOp {
            op,
            is_read_command: false,
            has_ttl: false,
        };
        let ops = ops.map(pipelined).into();
        let first = self.submit(
            number,
            Op::Pipeline { database, ops },
            RequestOptions::default(),
        );
        self.next_tag += N as u64;
        std::array::from_fn(|index| first + index as u64)
    }

    pub(crate) fn answer(&mut self, tag: u64) -> Option<Result<Outcome, RequestError>> {
        self.run();
        self.answers.remove(&tag)
    }

    pub(crate) fn put(
        &mut self,
        number: u64,
        key: &str,
        value: &str,
    ) -> Result<Version, RequestError> {
        let tag = self.submit(number, put(key, value), RequestOptions::default());
        // The first write of a database waits for the takeover.
        let is_sequenced = mds_types::database::database_of(key.as_bytes()).is_some();
        let mut answer = self.answer(tag);
        for _ in (0..100).take_while(|_| is_sequenced) {
            if answer.is_none() {
                self.pass_ms(10);
                answer = self.answer(tag);
            }
        }
        match answer.expect("answered without waiting")? {
            Outcome::Written { version, .. } => Ok(version),
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn get(&mut self, number: u64, key: &str) -> Result<Option<String>, RequestError> {
        let tag = self.submit(number, get(key), RequestOptions::default());
        Ok(value_of(
            self.answer(tag).expect("answered without waiting")?,
        ))
    }

    /// What each replica holds of a key.
    pub(crate) fn stored(&mut self, key: &str) -> Vec<Option<String>> {
        let held = |node: &mut TestNode| node.io.store().reader().get(key.as_bytes()).unwrap();
        let text = |record: Record| {
            record.value().map_or("(deleted)".to_owned(), |value| {
                String::from_utf8(value.to_vec()).unwrap()
            })
        };
        self.nodes
            .values_mut()
            .map(|node| held(node).map(text))
            .collect()
    }
}

pub(crate) fn put(key: &str, value: &str) -> Op {
    let (key, value) = (Bytes::from(key.to_owned()), Bytes::from(value.to_owned()));
    Op::Put {
        key,
        value,
        expires_at_ms: None,
    }
}

pub(crate) fn get(key: &str) -> Op {
    Op::Get {
        key: Bytes::from(key.to_owned()),
    }
}

pub(crate) fn value_of(outcome: Outcome) -> Option<String> {
    match outcome {
        Outcome::Read { value, .. } => {
            value.map(|value| String::from_utf8(value.to_vec()).unwrap())
        }
        other => panic!("{other:?}"),
    }
}
