//! Drives a store as a node does, and keeps the model in step with it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use mds_disk::RealDisk;
use mds_storage::engine::{EngineKind, EngineOptions, EnginesOnDisk};
use mds_storage::space::Reserve;
use mds_storage::store::salvage::Engines;
use mds_storage::store::{Dead, Pin, Purpose, Settlement};
use mds_storage::{Engine, Merged, Store, StoreError, StoreOptions, StoreReader};
use mds_types::random::SplitMix64;
use mds_types::{Epoch, Hlc};

use crate::disk::{KIB, MIB, TestDisk};
use crate::model::{Model, PARTITIONS};
use crate::workload::{Write, key_bytes, mixed_write};

/// How long background work may take. It needs well under a second on an idle machine.
const PATIENCE: Duration = Duration::from_secs(60);

/// Polls until `attempt` succeeds, because an engine has no event for the end of its work.
#[track_caller]
pub(crate) fn eventually(mut attempt: impl FnMut() -> Result<(), String>) {
    let began = Instant::now();
    while let Err(problem) = attempt() {
        assert!(began.elapsed() < PATIENCE, "after {PATIENCE:?}, {problem}");
        thread::sleep(Duration::from_millis(1) + began.elapsed() / 10);
    }
}

pub(crate) struct Setup {
    pub(crate) kind: EngineKind,
    pub(crate) seed: u64,
    pub(crate) disk: TestDisk,
}

pub(crate) struct Driver {
    pub(crate) kind: EngineKind,
    pub(crate) seed: u64,
    pub(crate) disk: TestDisk,
    pub(crate) random: SplitMix64,
    /// The sizes of the engine's files follow from it.
    pub(crate) reserve: Reserve,
    pub(crate) segment_bytes: u64,
    pub(crate) model: Model,
    /// Each pin with what it must show, oldest first.
    pub(crate) pins: VecDeque<(Pin, Model)>,
    /// The time of the last write.
    pub(crate) time: u64,
    /// Compression is switched on at this time.
    pub(crate) upgrade_time: u64,
    /// No key has this number or a greater one.
    pub(crate) key_count: u64,
    /// What has happened how often, for the report.
    pub(crate) counts: BTreeMap<String, u64>,
    store: Option<Store>,
    engine: Option<Arc<dyn Engine>>,
}

impl Driver {
    /// A driver whose store is not open yet. Its tables have 64 KiB, the least there is.
    pub(crate) fn new(setup: Setup) -> Driver {
        Driver {
            kind: setup.kind,
            seed: setup.seed,
            disk: setup.disk,
            random: SplitMix64::new(setup.seed),
            reserve: Reserve::new(0, 8 * MIB),
            segment_bytes: 32 * KIB,
            model: Model::default(),
            pins: VecDeque::new(),
            time: 0,
            upgrade_time: u64::MAX,
            key_count: 0,
            counts: BTreeMap::new(),
            store: None,
            engine: None,
        }
    }

    fn store(&mut self) -> &mut Store {
        self.store.as_mut().unwrap()
    }

    pub(crate) fn reader(&self) -> StoreReader {
        self.store.as_ref().unwrap().reader()
    }

    pub(crate) fn engine(&self) -> &dyn Engine {
        self.engine.as_deref().unwrap()
    }

    pub(crate) fn count(&mut self, event: &str, times: u64) {
        *self.counts.entry(event.to_owned()).or_default() += times;
    }

    #[track_caller]
    pub(crate) fn open(&mut self) {
        if let Err(error) = self.try_open() {
            panic!("the store does not open after {:?}: {error}", self.counts);
        }
    }

    pub(crate) fn try_open(&mut self) -> Result<(), StoreError> {
        let engines = EnginesOnDisk {
            root: self.disk.data(),
            kind: self.kind,
            options: EngineOptions {
                open_files: EngineOptions::default().open_files,
                cache_bytes: 256 * KIB,
                // With some seeds, only a part of the indexes fits.
                pinned_bytes: if self.seed % 3 == 2 { 8 * KIB } else { MIB },
                reserve: self.reserve,
            },
        };
        let options = StoreOptions {
            partition_count: PARTITIONS.len() as u16,
            bucket_count: 2,
            segment_bytes_max: self.segment_bytes as usize,
            log_reserve_bytes: 0,
            // Every read of a flushed record reaches the engine.
            cache_bytes_max: 0,
            ..StoreOptions::default()
        };
        let engine = self.engine.insert(engines.open()?).clone();
        let disk = Arc::new(RealDisk::new(self.disk.data()));
        self.store = Some(Store::open(disk, engine, options)?);
        self.store().hold(&PARTITIONS)
    }

    /// Closes the engine without a flush, and without waiting for compaction.
    pub(crate) fn close(&mut self) -> Result<(), StoreError> {
        self.pins.clear();
        if let Some(store) = self.store.take() {
            self.count("flushes", store.reader().stats().flushes);
        }
        Ok(self.engine.take().map_or(Ok(()), |engine| engine.close())?)
    }

    #[track_caller]
    pub(crate) fn reopen(&mut self) {
        self.close().unwrap();
        self.open();
    }

    pub(crate) fn is_upgraded(&self) -> bool {
        self.time >= self.upgrade_time
    }

    fn epoch(&self) -> Epoch {
        Epoch(self.reader().ledger().closed.0 + 1)
    }

    /// After an error, the write has not happened.
    pub(crate) fn write(&mut self, write: Write) -> Result<(), StoreError> {
        self.time = write.time;
        self.key_count = self.key_count.max(write.key + 1);
        self.run_flusher()?;
        let record = write.record(self.epoch());
        match self.store().merge_for(&[(Purpose::Write, record)])?[0] {
            Merged::Applied => drop(self.model.writes.insert(write.key, write)),
            Merged::Unreadable if self.reader().damaged_partitions().is_some() => {}
            outcome => panic!("a write of key {} ends as {outcome:?}", write.key),
        }
        Ok(())
    }

    /// Sets or deletes a key.
    pub(crate) fn put(&mut self, key: u64, value: Option<Bytes>) -> Result<(), StoreError> {
        self.write(Write {
            key,
            time: self.time + 1,
            value,
            expires_at: None,
        })
    }

    /// Makes writes of all kinds. Even after an error, the time advances by `count`.
    pub(crate) fn write_mixed(&mut self, count: u64) -> Result<(), StoreError> {
        let end = self.time + count;
        let mut times = self.time + 1..=end;
        let written = times.try_for_each(|time| self.write(mixed_write(self.seed, time)));
        self.time = end;
        written
    }

    /// Does all that the flusher has to do, and obeys the engine's backpressure.
    fn run_flusher(&mut self) -> Result<(), StoreError> {
        if self.is_upgraded() {
            self.store().allow_compression();
        }
        while self.store().wants_flush() {
            let flusher = self.store().flusher();
            let mut worked = Ok(false);
            eventually(|| {
                worked = flusher.work();
                if matches!(worked, Ok(false)) && self.store().wants_flush() {
                    return Err(format!(
                        "a flush still waits: {:?}",
                        self.engine().compaction().backlog()
                    ));
                }
                Ok(())
            });
            worked?;
        }
        Ok(())
    }

    pub(crate) fn flush(&mut self) -> Result<(), StoreError> {
        self.run_flusher()?;
        self.store().freeze()?;
        self.run_flusher()
    }

    /// Settles the epoch, and removes all tombstones and expired values.
    pub(crate) fn collect(&mut self) -> Result<(), StoreError> {
        let now = self.time;
        let epoch = self.epoch();
        self.model.collection_time = now;
        self.finish_search()?;
        self.store().close_epochs(epoch)?;
        let settlements = PARTITIONS.map(|partition| Settlement {
            partition,
            epoch,
            chain: 0,
        });
        self.store().settle(&settlements)?;
        let floors = PARTITIONS.map(|partition| (partition, Hlc(now)));
        self.store().search_dead(floors.into());
        self.finish_search()?;

        // In a node, the scrub finds these.
        let writes = self.model.writes.values();
        let expired: Vec<Dead> = writes
            .filter(|write| write.value.is_some() && write.is_dead_at(now))
            .map(|write| Dead {
                key: key_bytes(write.key),
                version: write.version(),
                expired_at_ms: write.expires_at,
                bytes: write.record(epoch).encoded_len(),
            })
            .collect();
        for batch in expired.chunks(200) {
            self.run_flusher()?;
            self.store().collect_dead(batch, Hlc(now), now)?;
        }
        self.model.writes.retain(|_, write| !write.is_dead_at(now));
        self.reader().drop_collected_index().map(drop)
    }

    fn finish_search(&mut self) -> Result<(), StoreError> {
        while self.store().is_searching() {
            self.run_flusher()?;
            self.store().collect_found(200)?;
        }
        Ok(())
    }

    pub(crate) fn pin(&mut self) {
        let pin = self.store().pin(&PARTITIONS).unwrap();
        self.pins.push_back((pin, self.model.clone()));
    }

    /// Checks a pin, and releases it.
    pub(crate) fn unpin(&mut self, index: usize) {
        let (pin, model) = self.pins.remove(index).unwrap();
        model.check_pin(&pin).unwrap();
    }

    /// Takes a new pin before it releases the oldest, as the link to a Redis replica does.
    pub(crate) fn renew_pin(&mut self) {
        self.pin();
        self.unpin(0);
    }

    /// Compares every key, a scan and all pins with the model. Returns the errors of failed reads.
    pub(crate) fn read_all(&self) -> Vec<StoreError> {
        let reader = self.reader();
        let keys = (0..self.key_count).map(|key| self.model.check_key(&reader, key));
        let pins = self.pins.iter().map(|(pin, model)| model.check_pin(pin));
        let results = keys.chain(pins).chain([self.model.check_scan(&reader)]);
        results.filter_map(Result::err).collect()
    }

    /// As [`Driver::read_all`], for a store without faults.
    #[track_caller]
    pub(crate) fn check(&self) {
        if let Some(error) = self.read_all().first() {
            panic!("a read fails after {:?}: {error}", self.counts);
        }
        self.reader().check_files().unwrap();
        assert_eq!(self.reader().damaged_partitions(), None);
    }
}
