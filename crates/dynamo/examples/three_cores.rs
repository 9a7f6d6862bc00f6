//! Three nodes in one thread: a quorum write, a replica that misses a write, and a read that
//! repairs it. N is 3, and R and W are 2.
//!
//! Run it with `cargo run -p mds-dynamo --example three_cores`.
//!
//! The cores do no I/O, so this file is their shell: it gives each a store in memory, and carries
//! their bytes to each other. Time stands still, so that no timer delivers a hint before the read.

#![allow(clippy::unwrap_used, reason = "a panic is how this example fails")]

use std::sync::Arc;

use mds_disk::FaultyDisk;
use mds_dynamo::CoreConfig;
use mds_dynamo::api::{MachineTime, Outcome, RequestError, Tag};
use mds_dynamo::net::links::{Direction, LinkId};
use mds_dynamo::standalone::{OpaqueValues, Standalone, fixed_view};
use mds_dynamo::store_io::StoreIo;
use mds_storage::engine::memory::MemoryEngine;
use mds_storage::hints::{HintLimits, HintStore};
use mds_storage::store::{Store, StoreOptions};
use mds_types::{Hlc, NodeId};

const A: usize = 0;
const B: usize = 1;
const C: usize = 2;
const KEY: &str = "cart";
const TAG: Tag = Tag { front: 0, id: 0 };
const NOW: MachineTime = MachineTime {
    mono_ns: 1_000_000_000,
    wall_us: 1_800_000_000_000_000,
};

fn main() {
    let mut cluster = Cluster::new();

    cluster.write(A, "milk").unwrap();
    cluster.expect("A writes milk", ["milk", "milk", "milk"]);

    cluster.disconnect(C);
    cluster.write(A, "bread").unwrap();
    cluster.expect("C is cut off, A writes bread", ["bread", "bread", "milk"]);

    cluster.connect(C, A);
    cluster.connect(C, B);
    cluster.expect("C is back", ["bread", "bread", "milk"]);

    assert_eq!(cluster.read(C).unwrap(), "bread");
    cluster.expect("C reads bread, and repairs itself", ["bread"; 3]);
}

/// A core, and its store on a disk in memory.
struct Machine {
    node: Standalone,
    io: StoreIo,
}

impl Machine {
    fn new(id: u64) -> Machine {
        let view = fixed_view(NodeId(id), &[1, 2, 3].map(NodeId));
        let options = StoreOptions {
            partition_count: view.rings.current.config.partition_count,
            ..StoreOptions::default()
        };
        let disk = Arc::new(FaultyDisk::new(id));
        let store = Store::open(disk.clone(), Arc::new(MemoryEngine::new()), options).unwrap();
        let hints = HintStore::open(disk.clone(), HintLimits::default()).unwrap();
        let io = StoreIo::new(disk, store, hints, &OpaqueValues);
        let mut node = Standalone::new(CoreConfig::default(), view, Hlc(0));
        node.core.on_store_open(io.ledger(), Vec::new());
        Machine { node, io }
    }

    /// Ends a turn, and has the store write and sync its batch. Returns whether there was work.
    fn turn(&mut self) -> bool {
        let batch = self.node.end_turn(NOW, &self.io.store().reader());
        if batch.is_empty() {
            return self.node.core.has_work();
        }
        let begun = self.io.begin(batch);
        self.node.on_store_done(NOW, self.io.finish(begun).unwrap());
        true
    }

    /// The value in this machine's own store.
    fn stored(&mut self) -> String {
        let record = self.io.store().reader().get(KEY.as_bytes()).unwrap();
        String::from_utf8_lossy(record.unwrap().value().unwrap()).into_owned()
    }
}

/// One end of a connection.
#[derive(Clone, Copy)]
struct End {
    machine: usize,
    link: LinkId,
}

struct Cluster {
    machines: [Machine; 3],
    /// Bytes travel from the first end to the second. A connection has an entry for each direction.
    wires: Vec<(End, End)>,
}

impl Cluster {
    fn new() -> Cluster {
        let mut cluster = Cluster {
            machines: [1, 2, 3].map(Machine::new),
            wires: Vec::new(),
        };
        for (one, other) in [(A, B), (A, C), (B, C)] {
            cluster.connect(one, other);
        }
        // The first tick sends pings. A node issues no version before it has its peers' clocks.
        for machine in &mut cluster.machines {
            machine.node.on_timer(NOW);
        }
        cluster
    }

    /// Each of two nodes dials the other, and sends its requests on that connection.
    fn connect(&mut self, one: usize, other: usize) {
        for (from, to) in [(one, other), (other, one)] {
            let dialled = self.open(from, to, Direction::Dialled);
            let accepted = self.open(to, from, Direction::Accepted);
            self.wires
                .extend([(dialled, accepted), (accepted, dialled)]);
        }
    }

    fn open(&mut self, machine: usize, peer: usize, direction: Direction) -> End {
        let peer = self.machines[peer].node.core.view.me;
        let core = &mut self.machines[machine].node.core;
        let link = core.on_link_open(NOW, peer, direction);
        End { machine, link }
    }

    fn disconnect(&mut self, machine: usize) {
        let is_cut = |(from, to): &mut (End, End)| from.machine == machine || to.machine == machine;
        for (end, _) in self.wires.extract_if(.., is_cut) {
            let node = &mut self.machines[end.machine].node;
            node.on_link_closed(NOW, end.link);
        }
    }

    /// Runs turns and carries bytes until nothing is left to do.
    fn run(&mut self) {
        let mut is_busy = true;
        while is_busy {
            is_busy = false;
            for machine in &mut self.machines {
                is_busy |= machine.turn();
            }
            for (from, to) in &self.wires {
                let sender = &mut self.machines[from.machine].node;
                let mut bytes = sender.core.link_output(from.link).unwrap().split();
                is_busy |= !bytes.is_empty();
                let receiver = &mut self.machines[to.machine].node;
                receiver.on_link_bytes(NOW, to.link, &mut bytes).unwrap();
            }
        }
    }

    /// Runs the cluster, and takes the result of the request that this machine coordinates.
    fn result(&mut self, machine: usize) -> Result<Outcome, RequestError> {
        self.run();
        let (_, result) = self.machines[machine].node.take_answers().remove(0);
        result
    }

    fn write(&mut self, machine: usize, value: &'static str) -> Result<Outcome, RequestError> {
        let node = &mut self.machines[machine].node;
        node.write(NOW, KEY.into(), Some(value.into()), TAG);
        self.result(machine)
    }

    fn read(&mut self, machine: usize) -> Result<bytes::Bytes, RequestError> {
        self.machines[machine].node.read(NOW, KEY.into(), TAG);
        match self.result(machine)? {
            Outcome::Read { value, .. } => Ok(value.unwrap_or_default()),
            other => panic!("a read has ended with {other:?}"),
        }
    }

    /// Prints what each store holds, and checks it.
    fn expect(&mut self, event: &str, expected: [&str; 3]) {
        self.run();
        let stored = self.machines.each_mut().map(Machine::stored);
        let [a, b, c] = &stored;
        println!("{event:<34} A: {a:<6} B: {b:<6} C: {c}");
        assert_eq!(stored, expected);
    }
}

#[cfg(test)]
#[path = "three_cores/tests.rs"]
mod tests;
