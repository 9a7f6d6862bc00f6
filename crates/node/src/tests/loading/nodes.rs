//! Three cores as the cluster of a real loader, with a stand-in for Raft and with crashes.

use std::sync::{Mutex, MutexGuard};

use mds_cluster::state::Load;
use mds_exec::{LoadBatch, Loaded, Program};
use mds_transfer::temp::{MemorySpace, TempSpace};
use mds_transfer::wire::{Change, State};
use mds_transfer::{Cluster, Error, Keyspace, Page, Result, wire};
use mds_types::Record;
use mds_types::database::{DatabaseCount, key_in};
use mds_types::random::SplitMix64;

use crate::api::Submit;
use crate::store_io::StoreQueue;
use crate::tests::*;

pub(super) const PARTITIONS: u16 = 8;

pub(super) struct Nodes(Mutex<World>);

pub(super) struct World {
    pub(super) trio: Trio,
    pub(super) load: Option<wire::Load>,
    /// The prefixes of every load.
    pub(super) prefixes: Vec<Vec<u8>>,
    epoch: Epoch,
    wanted: Epoch,
    /// The node that hears nothing from Raft.
    pub(super) stale: Option<u64>,
    pub(super) dead: Option<u64>,
    /// With it, nodes and the loader crash while batches are in flight.
    pub(super) faults: Option<SplitMix64>,
    pub(super) crashes: usize,
}

pub(super) fn stored(keyspace: Keyspace, key: &[u8]) -> Bytes {
    keyspace.map_or_else(|| Bytes::copy_from_slice(key), |it| key_in(it, key))
}

pub(super) fn op_of(keyspace: Keyspace, batch: &LoadBatch) -> Op {
    Op::Update {
        keys: batch.keys().map(|key| stored(keyspace, key)).collect(),
        program: Program::parse(batch.words()).unwrap(),
    }
}

impl Nodes {
    pub(super) fn new() -> Nodes {
        Nodes(Mutex::new(World {
            trio: collections::knowing_all(),
            load: None,
            prefixes: Vec::new(),
            epoch: Epoch(1),
            wanted: Epoch(0),
            stale: None,
            dead: None,
            faults: None,
            crashes: 0,
        }))
    }

    pub(super) fn closing(prefix: Option<&str>) -> Nodes {
        let nodes = Nodes::new();
        nodes.world().prefixes.extend(prefix.map(Vec::from));
        nodes
    }

    pub(super) fn world(&self) -> MutexGuard<'_, World> {
        self.0.lock().unwrap()
    }
}

impl World {
    pub(super) fn publish(&mut self) {
        for number in (1..=3).filter(|it| Some(*it) != self.stale) {
            let core = &mut self.trio.node(number).core;
            let mut view = ClusterView::clone(core.view());
            view.epoch = self.epoch;
            view.raft.leader = Some(id(1));
            view.load_prefixes = self
                .load
                .iter()
                .flat_map(|_| self.prefixes.clone())
                .collect();
            view.load = self.load.as_ref().map(|load| Load {
                id: load.id,
                databases: load.databases.iter().copied().collect(),
                has_cluster_keys: load.cluster_keys,
                note: load.note.clone(),
            });
            core.on_view(Arc::new(view));
        }
    }

    /// Lets time pass, and begins an epoch if a node has asked for one.
    pub(super) fn wait(&mut self) {
        for node in self.trio.nodes.values_mut() {
            let report = node.core.take_ring_report();
            self.wanted = report.map_or(self.wanted, |it| it.wanted_epoch.max(self.wanted));
        }
        if self.wanted > self.epoch {
            self.epoch.0 += 1;
            self.publish();
        }
        self.trio.pass_ms(50);
    }

    pub(super) fn kill(&mut self, number: u64) {
        self.trio.kill(number);
        self.trio.frozen.insert(id(number));
        self.dead = Some(number);
    }

    pub(super) fn restart(&mut self) {
        if let Some(number) = self.dead.take() {
            self.trio.node(number).queue = StoreQueue::default();
            let mut view = ClusterView::clone(self.trio.node(number).core.view());
            view.my_boot += 1;
            self.trio.restart(number);
            self.trio.node(number).core.on_view(Arc::new(view));
            self.publish();
            self.trio.frozen.clear();
            self.trio.revive(number);
        }
    }

    fn draw(&mut self, count: u64) -> Option<u64> {
        self.faults.as_mut().map(|random| random.below(count))
    }

    fn coordinator(&mut self) -> u64 {
        let first = self.draw(3).unwrap_or(0);
        let mut nodes = (first..).map(|it| it % 3 + 1);
        let is_well = |it: &u64| Some(*it) != self.dead && Some(*it) != self.stale;
        nodes.find(is_well).unwrap()
    }

    pub(super) fn submit(&mut self, node: u64, op: Op, load: Option<u64>) -> u64 {
        let options = RequestOptions {
            load,
            timeout_ms: Some(1_000),
            ..RequestOptions::default()
        };
        self.trio.submit(node, op, options)
    }

    pub(super) fn ask(&mut self, node: u64, op: Op, load: Option<u64>) -> Answer {
        let tag = self.submit(node, op, load);
        self.trio.wait_for(tag, "a request")
    }

    /// Asks until there is an answer, as the command line does.
    pub(super) fn insist(&mut self, op: &Op, load: Option<u64>) -> Outcome {
        let answered = (0..100).find_map(|_| {
            let node = self.coordinator();
            let answer = self.ask(node, op.clone(), load);
            answer.inspect_err(|_| self.wait()).ok()
        });
        answered.unwrap_or_else(|| panic!("{op:?} is not served"))
    }
}

pub(super) type Answer = std::result::Result<Outcome, RequestError>;

impl Cluster for Nodes {
    fn temp_space(&self) -> &dyn TempSpace {
        &MemorySpace {
            memory_bytes: 50_000,
        }
    }

    fn state(&self) -> Result<State> {
        Ok(State {
            load: self.world().load.clone(),
            partition_count: PARTITIONS,
            value_bytes_max: VALUE_BYTES_MAX,
            element_bytes_max: None,
            has_cuts: false,
            is_only_copy_damaged: false,
            has_prefixes: false,
            has_flush: true,
            has_handover: true,
            has_split_sorted_sets: true,
            databases: DatabaseCount::BASE,
        })
    }

    fn change(&self, change: &Change) -> Result<()> {
        let mut world = self.world();
        assert_eq!(world.load, change.was);
        world.load.clone_from(&change.becomes);
        world.publish();
        Ok(())
    }

    fn run(&self, load: u64, batches: &[(Keyspace, LoadBatch)]) -> Result<Vec<wire::Outcome>> {
        let mut world = self.world();
        let node = world.coordinator();
        let ops = batches.iter().map(|(it, batch)| op_of(*it, batch));
        let tags: Vec<u64> = ops.map(|op| world.submit(node, op, Some(load))).collect();
        for _ in 0..world.draw(8).unwrap_or(0) {
            world.trio.step();
        }
        match (world.draw(8), world.dead) {
            (Some(victim @ 1..=3), None) => {
                world.kill(victim);
                world.crashes += 1;
            }
            (Some(1..=3), Some(_)) => world.restart(),
            (Some(0), _) => return Err(Error::Unavailable("the loader crashed".to_owned())),
            _ => {}
        }
        let outcome = |tag| {
            let is_alive = world.dead != Some(node);
            match is_alive.then(|| world.trio.wait_for(tag, "a batch")) {
                Some(Ok(Outcome::Updated { reply, .. })) => Loaded::of(&reply).unwrap().into(),
                Some(Err(RequestError::BadRequest(why))) => wire::Outcome::TooLarge(why),
                other => wire::Outcome::Retry(format!("{other:?}")),
            }
        };
        Ok(tags.into_iter().map(outcome).collect())
    }

    fn flush(&self, load: u64, database: u8) -> Result<()> {
        self.world().insist(&Op::flush(database), Some(load));
        Ok(())
    }

    fn scan(&self, load: Option<u64>, partition: u16, after: Option<Bytes>) -> Result<Page> {
        let op = Op::Scan {
            partition: PartitionId(partition),
            after,
            limit: 100,
        };
        match self.world().insist(&op, load) {
            Outcome::Page { records, next } => Ok(Page { records, next }),
            other => panic!("{other:?}"),
        }
    }

    fn get(&self, _: Option<u64>, keys: &[Bytes]) -> Result<Vec<Option<Record>>> {
        let is_catalog = |key: &Bytes| key.ends_with(mds_commands::search::CATALOG_KEY);
        assert!(
            keys.iter().all(is_catalog),
            "no command here is copied between databases"
        );
        // These loads create no search index.
        Ok(vec![None; keys.len()])
    }

    fn add_library(&self, _: &[u8], _: bool) -> Result<Option<String>> {
        unreachable!("no source here has a library")
    }

    fn install_library(&self, _: &[u8]) -> Result<()> {
        unreachable!("no source here has a library")
    }

    fn back_off(&self, attempt: u32, why: &str) -> Result<()> {
        assert!(attempt < 100, "{why}");
        self.world().wait();
        Ok(())
    }

    fn pause(&self, _: u64) {}

    fn now_ms(&self) -> u64 {
        self.world().trio.time().wall_ms()
    }
}
