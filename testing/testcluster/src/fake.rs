//! One copy of all records, with the faults that a cluster can show to a loader.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use mds_commands::search::{CATALOG_KEY, Catalog, KeyPage};
use mds_commands::{Events, Found, Growth, PageCache, Reply, Shortage, Sizes, Source};
use mds_exec::{Allowance, Environment, Execution, LoadBatch, Loaded, Program};
use mds_testdb::MemoryDatabase;
use mds_testkit::allocations::elsewhere;
use mds_types::database::{DatabaseCount, client_key, database_of};
use mds_types::limits::{ELEMENT_BYTES_MAX, VALUE_BYTES_MAX};
use mds_types::random::SplitMix64;
use mds_types::{Body, Hlc, NodeId, PartitionId, Record, Version};

use mds_transfer::temp::{MemorySpace, TempSpace};
use mds_transfer::wire::{self, Change, Load, Outcome, State};
use mds_transfer::{Cluster, Error, Keyspace, Live, Page, Result, stored_key};

pub const NOW_MS: u64 = 1_800_000_000_000;

const PARTITIONS: u16 = 4;
const PAGE_RECORDS: usize = 7;

pub struct Fake(Mutex<Inner>);

impl Default for Fake {
    fn default() -> Fake {
        let mut inner = Inner::default();
        inner.db.partition_count = PARTITIONS;
        Fake(Mutex::new(inner))
    }
}

#[derive(Default)]
pub struct Inner {
    pub db: MemoryDatabase,
    pub load: Option<Load>,
    /// The prefixes that loads have closed.
    pub prefixes: Vec<Vec<u8>>,
    pub libraries: Vec<Bytes>,
    pub rounds: u64,
    /// The bytes of the values that all rounds have read, and of those that they have written.
    pub read_bytes: usize,
    pub written_bytes: usize,
    /// Whether it is at the feature level of 0.6.0.
    pub is_old: bool,
    /// Whether databases can have search indexes. Each round then copies all records.
    pub has_search: bool,
    /// The time since [`NOW_MS`], for commands.
    pub elapsed_ms: u64,
    /// Those of pages, unless they are small and have no buffers.
    pub sizes: Option<Sizes>,
    /// So many of the next batches are not answered.
    pub outages: usize,
    /// With it, calls fail and batches are lost, delayed or refused as too large.
    pub faults: Option<SplitMix64>,
    /// Batches that were not answered, and may still take effect.
    delayed: Vec<(Keyspace, Program)>,
    /// A command on a key of database 0 that runs before each of so many reads.
    pub interference: Option<(&'static str, usize)>,
}

/// The records of one database, as a sequencer offers them.
#[derive(Debug)]
struct Database(BTreeMap<Bytes, Record>);

impl Source for Database {
    fn find(&self, key: &Bytes) -> Option<Option<Found>> {
        Some(self.0.get(key).map(Found::of))
    }

    fn catalog(&self) -> Option<Arc<Catalog>> {
        Catalog::of(&self.0.get(CATALOG_KEY)?.body).map(Arc::new)
    }

    fn documents_from(&self, first: &[u8]) -> Option<KeyPage> {
        let later = self
            .0
            .iter()
            .filter(|(key, record)| **key >= first && record.is_visible_key(0));
        Some(KeyPage {
            keys: later.map(|(key, _)| key.clone()).collect(),
            next: None,
        })
    }
}

impl Fake {
    pub fn with_search(commands: &str) -> Fake {
        let cluster = Fake::default();
        cluster.lock().has_search = true;
        for command in commands.split_terminator(';') {
            let reply = cluster.ask(Some(0), command);
            assert!(!matches!(reply, Reply::Error(_)), "{command}: {reply:?}");
        }
        cluster
    }

    /// The commands that have created the indexes of a database.
    pub fn indexes(&self, database: u8) -> Vec<String> {
        let indexes = mds_transfer::indexes_of(&self.records(), Some(database)).unwrap();
        indexes
            .iter()
            .map(|index| String::from_utf8(index.create().join(&b' ')).unwrap())
            .collect()
    }

    pub fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap()
    }

    pub fn records(&self) -> Live<'_> {
        Live {
            cluster: self,
            load: None,
            partition_count: PARTITIONS,
        }
    }

    /// Runs a client's command.
    pub fn ask(&self, keyspace: Keyspace, command: &str) -> Reply {
        let words = command.split(' ').map(str::to_owned);
        self.lock().execute(keyspace, &Program::builtin(words))
    }

    /// All records, tombstones too.
    pub fn snapshot(&self) -> Vec<Record> {
        self.lock().db.records.values().cloned().collect()
    }

    /// The records that hold anything, pages and markers too.
    pub fn record_count(&self) -> usize {
        self.lock()
            .db
            .records
            .values()
            .filter(|it| it.value().is_some())
            .count()
    }
}

impl Inner {
    fn one_in(&mut self, count: u64) -> bool {
        self.faults
            .as_mut()
            .is_some_and(|random| random.below(count) == 0)
    }

    /// The loader dies here now and then.
    fn may_crash(&mut self) -> Result<()> {
        match self.one_in(60) {
            true => Err(Error::Unavailable("crash".to_owned())),
            false => Ok(()),
        }
    }

    fn admit(&self, load: Option<u64>) -> Result<()> {
        match load.is_none_or(|id| self.load.as_ref().is_some_and(|it| it.id == id)) {
            true => Ok(()),
            false => Err(Error::Ended),
        }
    }

    fn execute(&mut self, keyspace: Keyspace, program: &Program) -> Reply {
        self.rounds += 1;
        let version = Version {
            hlc: Hlc(self.rounds),
            node: NodeId(1),
        };
        let environment = Environment {
            encodes_replies: false,
            now_ms: NOW_MS + self.elapsed_ms,
            value_bytes_max: VALUE_BYTES_MAX,
            element_bytes_max: keyspace.map(|_| ELEMENT_BYTES_MAX),
            seed: 0,
            tree_name: version,
            sizes: self.sizes.unwrap_or(Sizes {
                whole_bytes_max: 1_000,
                page_bytes_max: 500,
                late_bytes_max: 0,
                buffered_tree_bytes_max: usize::MAX,
            }),
            events: Events::default(),
            growth: Growth::Allowed,
            shortage: Shortage::Disk,
            databases: DatabaseCount::BASE,
        };
        let named = program
            .load()
            .map_or_else(|| vec![&program.words()[1]], |it| it.keys().collect());
        let mut keys: Vec<Bytes> = named
            .into_iter()
            .map(|it| stored_key(keyspace, it))
            .collect();
        loop {
            keys.sort_unstable();
            keys.dedup();
            let found: Vec<_> = keys.iter().map(|key| self.db.records.get(key)).collect();
            let cache = PageCache::new(0);
            let mut execution = match keyspace.filter(|_| self.has_search) {
                Some(database) => {
                    let own = self
                        .db
                        .records
                        .values()
                        .filter(|record| database_of(&record.key) == keyspace);
                    let source = Database(
                        own.map(|record| (client_key(&record.key), record.clone()))
                            .collect(),
                    );
                    let mut execution = Execution::with_source(
                        environment,
                        database,
                        Rc::new(source),
                        (&cache, usize::MAX),
                    );
                    execution.load(&keys);
                    execution
                }
                None => Execution::new(environment, &keys, &found, (&cache, 0)),
            };
            let reply = execution
                .run(program, Allowance::full(mds_exec::TIME_MAX))
                .unwrap();
            let effects = execution.finish();
            assert!(!effects.is_torn);
            if !effects.missing.is_empty() {
                keys.extend(effects.missing);
                continue;
            }
            let values = found.iter().flatten().filter_map(|record| record.value());
            self.read_bytes += values.map(Bytes::len).sum::<usize>();
            for (key, stored) in effects.writes {
                if let Body::Value(value) | Body::Collection(_, value) = &stored.body {
                    self.written_bytes += value.len();
                }
                self.db
                    .store(key.clone(), version, stored.body, stored.expires_at_ms);
            }
            return reply;
        }
    }

    fn run(&mut self, keyspace: Keyspace, program: Program) -> Outcome {
        if self.outages > 0 {
            self.outages -= 1;
            return Outcome::Retry("no quorum".to_owned());
        }
        if self.one_in(4)
            && let Some((keyspace, program)) = self.delayed.pop()
        {
            self.execute(keyspace, &program);
        }
        let count = program.load().unwrap().commands.len();
        if count > 3 && self.one_in(2) {
            return Outcome::TooLarge("too large".to_owned());
        }
        if self.one_in(8) {
            self.delayed.push((keyspace, program));
            return Outcome::Retry("delayed".to_owned());
        }
        let outcome = Loaded::of(&self.execute(keyspace, &program))
            .unwrap()
            .into();
        match self.one_in(8) {
            true => Outcome::Retry("the answer was lost".to_owned()),
            false => outcome,
        }
    }
}

impl Cluster for Fake {
    fn temp_space(&self) -> &dyn TempSpace {
        &MemorySpace {
            memory_bytes: 50_000,
        }
    }

    fn state(&self) -> Result<State> {
        let is_old = self.lock().is_old;
        Ok(State {
            load: self.lock().load.clone(),
            partition_count: PARTITIONS,
            value_bytes_max: VALUE_BYTES_MAX,
            element_bytes_max: Some(ELEMENT_BYTES_MAX),
            has_cuts: true,
            is_only_copy_damaged: false,
            has_prefixes: true,
            has_flush: true,
            has_handover: true,
            has_split_sorted_sets: !is_old,
            databases: DatabaseCount::BASE,
        })
    }

    fn change(&self, change: &Change) -> Result<()> {
        let mut inner = self.lock();
        inner.may_crash()?;
        assert_eq!(inner.load, change.was);
        // Nodes refuse the batches of another ID.
        if change.becomes.as_ref().map(|it| it.id) != change.was.as_ref().map(|it| it.id) {
            inner.delayed.clear();
        }
        inner.prefixes.extend_from_slice(&change.prefixes);
        inner.load.clone_from(&change.becomes);
        change
            .becomes
            .as_ref()
            .map_or(Ok(()), |_| inner.may_crash())
    }

    fn run(&self, load: u64, batches: &[(Keyspace, LoadBatch)]) -> Result<Vec<Outcome>> {
        let mut inner = self.lock();
        inner.admit(Some(load))?;
        let request = wire::encode_batches(batches);
        let batches = elsewhere(|| wire::decode_batches(Bytes::copy_from_slice(&request)).unwrap());
        let outcomes = batches
            .into_iter()
            .map(|(keyspace, it)| elsewhere(|| inner.run(keyspace, it)))
            .collect();
        inner.may_crash().map(|()| outcomes)
    }

    fn flush(&self, load: u64, database: u8) -> Result<()> {
        let mut inner = self.lock();
        inner.admit(Some(load))?;
        let is_elsewhere = |key: &Bytes| database_of(key) != Some(database);
        inner.db.records.retain(|key, _| is_elsewhere(key));
        inner.may_crash()
    }

    fn scan(&self, load: Option<u64>, partition: u16, after: Option<Bytes>) -> Result<Page> {
        let inner = self.lock();
        inner.admit(load)?;
        let own = inner.db.partition(PartitionId(partition), after);
        let mut records: Vec<Record> = own.take(PAGE_RECORDS).cloned().collect();
        let next = records.get(PAGE_RECORDS - 1).map(|it| it.key.clone());
        records.retain(|it| it.is_visible_key(if load.is_some() { 0 } else { NOW_MS }));
        Ok(wire::decode_page(wire::encode_page(&Page { records, next }).into()).unwrap())
    }

    fn get(&self, load: Option<u64>, keys: &[Bytes]) -> Result<Vec<Option<Record>>> {
        let mut inner = self.lock();
        inner.admit(load)?;
        if let Some((command, count @ 1..)) = inner.interference {
            inner.interference = Some((command, count - 1));
            inner.execute(Some(0), &Program::builtin(command.split(' ')));
        }
        let found = |key| {
            inner
                .db
                .records
                .get(key)
                .filter(|it| it.value().is_some())
                .cloned()
        };
        let records: Vec<_> = keys.iter().take(PAGE_RECORDS).map(found).collect();
        Ok(wire::decode_records(wire::encode_records(&records).into()).unwrap())
    }

    fn install_library(&self, text: &[u8]) -> Result<()> {
        self.lock().libraries.push(Bytes::copy_from_slice(text));
        Ok(())
    }

    fn add_library(&self, text: &[u8], replaces: bool) -> Result<Option<String>> {
        let first_line = |text: &[u8]| text.split(|byte| *byte == b'\n').next().map(Vec::from);
        let is_same = |own: &Bytes| first_line(own) == first_line(text);
        if replaces {
            self.lock().libraries.retain(|own| !is_same(own));
        }
        if self.lock().libraries.iter().any(is_same) {
            return Ok(Some("Library already exists".to_owned()));
        }
        self.install_library(text).map(|()| None)
    }

    fn back_off(&self, _: u32, _: &str) -> Result<()> {
        Ok(())
    }

    fn pause(&self, _: u64) {}

    fn now_ms(&self) -> u64 {
        NOW_MS
    }
}
