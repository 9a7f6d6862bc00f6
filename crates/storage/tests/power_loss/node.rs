//! A store on the default engine, with one function for each thing that a node has it do.

use std::path::Path;
use std::sync::Arc;

use mds_storage::engine::LsmEngine;
use mds_storage::store::{
    PartitionState, Purpose, Scrub, ScrubFinding, ScrubOptions, Settlement, WipeProgress,
};
use mds_storage::{Merged, Store, StoreError, StoreOptions};
use mds_types::random::SplitMix64;
use mds_types::{Epoch, Hlc, PartitionId};

use crate::cut::{Cutter, Step};
use crate::directory::Directory;
use crate::model::{Model, PARTITIONS, partition};
use crate::{Outcome, workload};

/// One start in so many begins a salvage.
const SALVAGE_ONE_IN: u64 = 10;

pub(crate) struct Node {
    pub(crate) engine: Arc<LsmEngine>,
    pub(crate) cutter: Cutter,
    pub(crate) random: SplitMix64,
    store: Store,
    model: Model,
}

/// An engine that is behind refuses work, and nothing has changed then.
fn unless_behind<T>(result: Result<T, StoreError>) -> Outcome<Option<T>> {
    match result {
        Err(StoreError::Behind { .. }) => Ok(None),
        result => Ok(Some(result?)),
    }
}

/// A salvage of a store without damage has to keep all of it.
fn is_salvage_due(model: &Model, random: &mut SplitMix64) -> bool {
    !model.acknowledged.is_empty() && random.below(SALVAGE_ONE_IN) == 0
}

impl Node {
    /// Opens the store, and compares it with the model.
    pub(crate) fn start(
        root: &Path,
        mut model: Model,
        mut cutter: Cutter,
        mut random: SplitMix64,
    ) -> Outcome<Node> {
        cutter.begin(cutter.step, &model);
        let store_options = StoreOptions {
            partition_count: PARTITIONS.len() as u16,
            bucket_count: 2,
            describe: Some(workload::describe),
            segment_bytes_max: 48 << 10,
            log_reserve_bytes: if random.coin() { 32 << 10 } else { 0 },
            // Every read of a flushed record reaches the engine.
            cache_bytes_max: 0,
            wipe_keys_max: 200,
            ..StoreOptions::default()
        };
        let directory = Directory::new(root, store_options);
        if directory.is_salvage_pending()? || is_salvage_due(&model, &mut random) {
            let starting = cutter.step;
            cutter.begin(Step::Salvage, &model);
            directory.salvage()?;
            cutter.begin(starting, &model);
        }
        let (store, engine) = directory.open_store()?;
        cutter.begin(cutter.step, &model);
        model.resolve(&store.reader())?;
        let mut node = Node {
            engine,
            cutter,
            random,
            store,
            model,
        };
        node.check()?;
        node.store.hold(&PARTITIONS)?;
        Ok(node)
    }

    /// It has to be called before each change of the model.
    pub(crate) fn begin(&mut self, step: Step) {
        self.cutter.begin(step, &self.model);
    }

    pub(crate) fn check(&self) -> Outcome {
        let reader = self.store.reader();
        self.model.check(&reader)?;
        reader.check_files()?;
        match reader.damaged_partitions() {
            None => Ok(()),
            Some(_) => Err("the store reports damage".into()),
        }
    }

    fn epoch(&self) -> Epoch {
        Epoch(self.store.reader().ledger().closed.0 + 1)
    }

    fn some_partition(&mut self) -> PartitionId {
        PARTITIONS[self.random.below(PARTITIONS.len() as u64) as usize]
    }

    pub(crate) fn write_some(&mut self) -> Outcome {
        let keys = workload::some_keys(&mut self.random);
        self.write(&keys)
    }

    pub(crate) fn write(&mut self, keys: &[u64]) -> Outcome {
        self.begin(Step::Write);
        self.model.time += 1;
        let time = self.model.time;
        let epoch = self.epoch();
        let ledger = self.store.reader().ledger();
        let record = |key: &u64| workload::record(*key, time, epoch, &mut self.random);
        let mut records = Vec::from_iter(keys.iter().map(record));
        records.retain(|record| {
            ledger.partition(partition(&record.key)).state == PartitionState::Held
        });
        let batch = Vec::from_iter(
            records
                .iter()
                .map(|record| (Purpose::Write, record.clone())),
        );

        self.model.writes_in_flight = records;
        let outcomes = unless_behind(self.store.merge_for(&batch))?;
        self.begin(Step::Write);
        let records = std::mem::take(&mut self.model.writes_in_flight);
        for (record, outcome) in records.into_iter().zip(outcomes.into_iter().flatten()) {
            if outcome != Merged::Applied {
                return Err(format!("a write of {:?} ends as {outcome:?}", record.key).into());
            }
            self.model.acknowledge(record);
        }
        Ok(())
    }

    /// Freezes the memtable, and lets the flusher do all that it can.
    pub(crate) fn flush(&mut self) -> Outcome {
        self.begin(Step::Flush);
        unless_behind(self.store.freeze())?;
        self.run_flusher()
    }

    fn run_flusher(&mut self) -> Outcome {
        while self.store.flusher().work()? {}
        Ok(())
    }

    pub(crate) fn begin_conversion(&mut self) -> Outcome {
        self.begin(Step::Flush);
        self.run_flusher()?;
        self.store.allow_compression();
        self.store.flusher().work()?;
        Ok(())
    }

    /// Settles the epoch, and removes its tombstones.
    pub(crate) fn collect(&mut self) -> Outcome {
        self.begin(Step::Collection);
        if !self.store.is_searching() {
            let epoch = self.epoch();
            let floor = Hlc(self.model.time);
            self.model.collected_up_to = floor;
            self.store.close_epochs(epoch)?;
            self.store.settle(&PARTITIONS.map(|partition| Settlement {
                partition,
                epoch,
                chain: 0,
            }))?;
            let floors = PARTITIONS.map(|partition| (partition, floor));
            self.store.search_dead(floors.into());
        }
        while self.store.is_searching() {
            self.begin(Step::Flush);
            self.run_flusher()?;
            self.begin(Step::Collection);
            if unless_behind(self.store.collect_found(200))?.is_none() {
                break;
            }
        }
        self.store.reader().drop_collected_index()?;
        Ok(())
    }

    /// Scrubs a partition in pages of one record.
    pub(crate) fn scrub(&mut self) -> Outcome {
        self.begin(Step::Scrub);
        let options = ScrubOptions {
            dead_by_ms: 0,
            left_out_ms: 0,
        };
        let mut scrub = Scrub::new(self.some_partition(), options);
        let reader = self.store.reader();
        loop {
            let looks_max = if scrub.has_records_ahead() { 1 } else { 500 };
            let step = scrub.step(&reader, looks_max)?;
            let is_harm = |finding: &&ScrubFinding| !matches!(finding, ScrubFinding::Dead(_));
            if let Some(finding) = step.findings.iter().find(is_harm) {
                return Err(format!("the scrub finds {finding:?}").into());
            }
            if step.is_done {
                return Ok(());
            }
        }
    }

    pub(crate) fn begin_wipe(&mut self) -> Outcome {
        self.begin(Step::Wipe);
        let wiped = self.some_partition();
        self.model.wipe_in_flight = Some(wiped);
        self.store.begin_wipe(&[wiped])?;
        self.begin(Step::Wipe);
        self.model.wipe_in_flight = None;
        self.model.wipe(wiped);
        Ok(())
    }

    /// Goes on with a wipe, if there is one. At its end the partition is held again.
    pub(crate) fn continue_wipe(&mut self) -> Outcome {
        self.begin(Step::Wipe);
        match self.store.continue_wipe()? {
            WipeProgress::Done => Ok(self.store.hold(&PARTITIONS)?),
            WipeProgress::WaitsForFlusher => self.run_flusher(),
        }
    }
}
