//! A guard that noise cannot fool: how often the cores of three nodes allocate for one request, all
//! three together, in the roles of coordinator and replica. Only calls of the core are counted:
//! what the store allocates has a guard of its own (`mds-storage`), and the shell's buffers are the
//! shell's. Budgets are what it was when they were recorded, and a little air; whoever lowers a
//! count lowers its budget.

#![allow(clippy::unwrap_used, reason = "this is a test")]

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use mds_cluster::{ClusterView, MemberStage, MemberState, MemberView};
use mds_disk::{Disk, FaultyDisk};
use mds_exec::Program;
use mds_node::api::{
    FRONT_RESP, MachineTime, Now, Op, Outcome, Request, RequestError, RequestOptions, Tag,
};
use mds_node::store_io::{ReadQuery, StoreBatch, StoreIo, Ticket, read};
use mds_node::{CoreConfig, Direction, Driver, LinkId, Node};
use mds_storage::engine::MemoryEngine;
use mds_storage::hints::{HintLimits, HintStore};
use mds_storage::pace::Unpaced;
use mds_storage::store::{Store, StoreOptions, StoreReader};
use mds_testkit::allocations::{Counting, measure, uncounted};
use mds_types::{
    ClusterConfig, ClusterId, Epoch, FeatureLevel, Hlc, IncarnationId, MemberInfo, NodeId, Ring,
    Rings, Topology, TopologyMember, TopologyVersion,
};

const NODES: u64 = 3;
const PARTITIONS: u16 = 8;
const KEYS: u64 = 1_024;

#[global_allocator]
static COUNTING: Counting = Counting;

/// A link from one node to another: its number at either end, and the bytes that have arrived.
struct Wire {
    from: usize,
    to: usize,
    out: LinkId,
    into: LinkId,
    arrived: BytesMut,
}

/// Three cores over stores in memory, and the wires between them.
struct Trio {
    cores: Vec<Node>,
    stores: Vec<StoreIo>,
    wires: Vec<Wire>,
    now: MachineTime,
    /// Allocations within calls of a core so far.
    allocations: u64,
    answers: u64,
}

/// Where the outputs of a core go. What is allocated here is not the core's.
struct Outputs {
    reader: StoreReader,
    batch: Option<StoreBatch>,
    answers: u64,
    is_any: bool,
}

impl Driver for Outputs {
    fn read(&mut self, core: &mut Node, now: MachineTime, questions: Vec<(Ticket, ReadQuery)>) {
        self.is_any = true;
        for (ticket, query) in questions {
            let answer = uncounted(|| read(&self.reader, &query, &Unpaced).ok());
            core.on_read_done(now, ticket, &query, answer);
        }
    }

    fn answer(&mut self, _: &mut Node, _: Now, answers: Vec<(Tag, Result<Outcome, RequestError>)>) {
        self.is_any = true;
        for (_, result) in answers {
            match result.unwrap() {
                Outcome::Written { .. }
                | Outcome::Updated { .. }
                | Outcome::Read { value: Some(_), .. } => self.answers += 1,
                other => panic!("{other:?}"),
            }
        }
    }

    fn store(&mut self, _: &mut Node, batch: StoreBatch) {
        self.batch = Some(batch);
    }

    /// The bytes stay where they are until [`Trio::carry`] takes them.
    fn write(&mut self, _: LinkId, _: &mut BytesMut) {}

    fn close(&mut self, _: LinkId) {}
}

fn view_of(me: NodeId) -> Arc<ClusterView> {
    let config = ClusterConfig {
        partition_count: PARTITIONS,
        ..ClusterConfig::default()
    };
    let member = |node| TopologyMember {
        node,
        region: String::new(),
        zone: format!("zone-{node}"),
        weight: 100,
    };
    let topology = Arc::new(Topology {
        version: TopologyVersion(1),
        members: (1..=NODES).map(|node| member(NodeId(node))).collect(),
    });
    let mut view = ClusterView::unborn(me, MemberInfo::default(), 1);
    view.standing = MemberState::Active;
    view.cluster = ClusterId(1);
    view.config = Some(config.clone());
    view.epoch = Epoch(1);
    view.level = FeatureLevel::KNOWN;
    view.topology = topology.clone();
    view.rings = Arc::new(Rings {
        version: TopologyVersion(1),
        accepted_from: TopologyVersion(1),
        current: Ring { topology, config },
        settled: true,
        ..Rings::default()
    });
    for node in 1..=NODES {
        let member = MemberView {
            incarnation: IncarnationId(u128::from(node)),
            boot: 1,
            boot_nonce: 1,
            info: MemberInfo::default(),
            stage: MemberStage::Active,
        };
        view.members.insert(NodeId(node), member);
    }
    Arc::new(view)
}

fn store_of(node: u64) -> StoreIo {
    let disk: Arc<dyn Disk> = Arc::new(FaultyDisk::new(node));
    let options = StoreOptions {
        partition_count: PARTITIONS,
        ..StoreOptions::default()
    };
    let store = Store::open(disk.clone(), Arc::new(MemoryEngine::new()), options).unwrap();
    let hints = HintStore::open(disk.clone(), HintLimits::default()).unwrap();
    StoreIo::new(disk, store, hints, &mds_node::store_io::RedisValues)
}

impl Trio {
    fn new() -> Trio {
        let now = MachineTime {
            mono_ns: 1_000_000_000,
            wall_us: 1_800_000_000_000_000,
        };
        let stores: Vec<_> = (1..=NODES).map(store_of).collect();
        let mut cores = Vec::new();
        for (node, store) in (1..=NODES).zip(&stores) {
            let mut core = Node::new(
                CoreConfig::default(),
                Default::default(),
                view_of(NodeId(node)),
                Hlc(0),
            );
            core.on_store_open(store.ledger(), &store.acceptors(), Vec::new());
            cores.push(core);
        }
        let mut wires = Vec::new();
        for from in 0..cores.len() {
            for to in (0..cores.len()).filter(|&to| to != from) {
                let id = |index: usize| NodeId(index as u64 + 1);
                let dialled = cores[from].on_link_open(now, id(to), Direction::Dialled);
                let accepted = cores[to].on_link_open(now, id(from), Direction::Accepted);
                let wire = |from, to, out, into| Wire {
                    from,
                    to,
                    out,
                    into,
                    arrived: BytesMut::new(),
                };
                wires.push(wire(from, to, dialled, accepted));
                wires.push(wire(to, from, accepted, dialled));
            }
        }
        let (allocations, answers) = (0, 0);
        Trio {
            cores,
            stores,
            wires,
            now,
            allocations,
            answers,
        }
    }

    /// A call of a core, whose allocations count.
    fn counted<T>(&mut self, node: usize, call: impl FnOnce(&mut Node, MachineTime) -> T) -> T {
        let mut result = None;
        self.allocations += measure(|| result = Some(call(&mut self.cores[node], self.now))).count;
        result.unwrap()
    }

    /// One turn of one node; whether anything happened.
    fn turn(&mut self, node: usize) -> bool {
        let mut outputs = Outputs {
            reader: self.stores[node].store().reader(),
            batch: None,
            answers: 0,
            is_any: false,
        };
        let due = self.counted(node, |core, now| core.end_turn(now, &mut outputs));
        let mut moved = outputs.is_any || due.is_turn_due;
        self.answers += outputs.answers;
        if let Some(batch) = outputs.batch {
            let begun = self.stores[node].begin(batch);
            if let Some(done) = self.stores[node].finish(begun) {
                self.counted(node, |core, now| core.on_store_done(now, done));
            }
            moved = true;
        }
        moved
    }

    /// Carries what the cores have written to where it goes.
    fn carry(&mut self) -> bool {
        let mut moved = false;
        for index in 0..self.wires.len() {
            let Wire { from, to, out, .. } = self.wires[index];
            let output = self.cores[from].link_output(out).unwrap();
            if output.is_empty() {
                continue;
            }
            let wire = &mut self.wires[index];
            wire.arrived.extend_from_slice(output);
            output.clear();
            let (into, mut arrived) = (wire.into, std::mem::take(&mut wire.arrived));
            self.counted(to, |core, now| core.on_link_bytes(now, into, &mut arrived))
                .unwrap();
            self.wires[index].arrived = arrived;
            moved = true;
        }
        moved
    }

    fn run(&mut self) {
        loop {
            let mut moved = false;
            for node in 0..self.cores.len() {
                moved |= self.turn(node);
            }
            if !(moved | self.carry()) {
                return;
            }
        }
    }

    /// Allocations for each request of one to every key, at the first node, so many in a turn.
    fn allocations_a_request(
        &mut self,
        at_once: u64,
        options: &RequestOptions,
        op: impl Fn(Bytes) -> Op,
    ) -> f64 {
        let (before, answers_before) = (self.allocations, self.answers);
        for first in (0..KEYS).step_by(at_once as usize) {
            for id in first..first + at_once {
                let request = Request {
                    op: op(Bytes::from(format!("key:{id:012}"))),
                    options: options.clone(),
                };
                let front = FRONT_RESP;
                self.counted(0, |core, now| core.submit(now, request, Tag { front, id }));
            }
            self.run();
            self.now.mono_ns += 1_000_000;
            self.now.wall_us += 1_000;
        }
        assert_eq!(self.answers - answers_before, KEYS);
        (self.allocations - before) as f64 / KEYS as f64
    }

    fn set(&mut self, at_once: u64) -> f64 {
        let value = Bytes::from(vec![b'v'; 100]);
        self.allocations_a_request(at_once, &RequestOptions::default(), |key| Op::Put {
            key,
            value: value.clone(),
            expires_at_ms: None,
        })
    }

    fn incr(&mut self, at_once: u64, prefix: &str) -> f64 {
        self.allocations_a_request(at_once, &RequestOptions::default(), |key| {
            let key = Bytes::from([prefix.as_bytes(), &key].concat());
            let program = Program::builtin(["INCR".into(), key.clone()]);
            let keys = vec![key];
            Op::Update { keys, program }
        })
    }

    fn get(&mut self, at_once: u64, read_quorum: u8) -> f64 {
        let options = RequestOptions {
            read_quorum: Some(mds_types::Quorum::Count(read_quorum)),
            ..RequestOptions::default()
        };
        self.allocations_a_request(at_once, &options, |key| Op::Get { key })
    }
}

#[test]
fn requests_allocate_within_their_budgets() {
    let mut trio = Trio::new();
    for node in 0..trio.cores.len() {
        trio.counted(node, Node::on_timer);
    }
    trio.run();
    // A round backs off while its node's clock mark is not durable. A plain write waits for it.
    let (key, options) = (Bytes::from_static(b"key"), RequestOptions::default());
    for node in 0..trio.cores.len() {
        let (op, options) = (Op::Delete { key: key.clone() }, options.clone());
        let tag = Tag { front: 0, id: 0 };
        trio.counted(node, |core, now| {
            core.submit(now, Request { op, options }, tag)
        });
        trio.run();
    }
    // Tables and buffers grow to what they need.
    trio.set(64);
    trio.get(64, 2);
    trio.incr(64, "a");
    let measured = [
        ("INCR with a prepare", trio.incr(1, "b"), 46.5),
        ("INCR on the fast path", trio.incr(1, "b"), 34.5),
        ("SET, one at a time", trio.set(1), 8.25),
        ("SET, 64 at once", trio.set(64), 1.75),
        ("GET of two, one at a time", trio.get(1, 2), 4.25),
        ("GET of two, 64 at once", trio.get(64, 2), 1.25),
        ("GET of one, one at a time", trio.get(1, 1), 3.25),
        ("GET of one, 64 at once", trio.get(64, 1), 1.25),
    ];
    let mut is_over = false;
    for (what, found, budget) in measured {
        println!("{what}: {found:.2} allocations in three cores, budget {budget}");
        is_over |= found > budget;
    }
    assert!(!is_over, "a request allocates more than its budget");
}
