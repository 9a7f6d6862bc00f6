//! The store's threads: one merges and syncs in groups, one flushes.
//!
//! What is a group and which orders stand back is for the real [`StoreQueue`] to say. A group is
//! taken when the thread gets to it and carried out when the simulated sync is over: in between, a
//! crash takes all of it. Orders that follow its merges take a sync of their own. That either may
//! also be cut in the middle is the disk's doing.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use mds_disk::{Disk, FaultyDisk};
use mds_node::ScrubStats;
use mds_node::store_io::{
    Begun, Flushed, LedgerOrder, MergeResult, SequenceDone, SequenceStep, StoreBatch, StoreDone,
    StoreIo, StoreQueue, flush, row_seed,
};
use mds_node::sync_io::RootOf;
use mds_protocol::sequence::is_flushed;
use mds_storage::engine::MemoryEngine;
use mds_storage::hints::{HintLimits, HintStore};
use mds_storage::space::Reserve;
use mds_storage::store::{
    Flusher, FsyncPolicy, Ledger, PartitionState, RUN_FILES_MAX, Store, StoreError, StoreOptions,
    StoreReader,
};
use mds_types::database::{DatabaseCount, database_of, prefix, slot_of_database};
use mds_types::slot::partition_of;
use mds_types::{ClusterId, IncarnationId, NodeId, PartitionId, Record, Version};

use super::cuts::{Race, delay_of};
use super::engine::EngineOnDisk;
use super::{Origin, Process, prefixes};
use crate::checks::oracle::settled_is_equal::Held;
use crate::checks::oracle::settled_is_final::SettledIsFinal;
use crate::checks::oracle::{arrivals, closed_takes_nothing, settled_takes_nothing};
use crate::world::deployment::{DISK_BYTES, RESERVE_BYTES, Trial};
use crate::world::env::Env;
use crate::world::event::NodeEvent;
use crate::world::faults::MILLISECOND_NS;
use crate::world::stalls;

/// Small, so that a run goes through many segments and flushes.
const SEGMENT_BYTES_MAX: usize = 24 * 1024;

/// The room for promises is a part of a segment. Where progress is checked, it has to hold one for
/// each key of the probes.
const PROGRESS_SEGMENT_BYTES_MAX: usize = 4 * SEGMENT_BYTES_MAX;

/// Little, so that it is used up and reserved anew in every segment.
const LOG_RESERVE_BYTES: usize = 4 * 1024;

/// Few, so that wiping a partition takes several steps.
const WIPE_KEYS_MAX: usize = 2;

/// Few, so that an epoch is searched for dead records in several steps.
const SEARCH_ROWS_MAX: usize = 4;

/// A few records only: most lookups find out what happens where the cache ends, and where it goes
/// on.
const CACHE_BYTES_MAX: usize = 2_048;

/// Room for the hints for one node in runs with a small epoch index: most of what it misses has to
/// come by repair.
const FEW_HINTS_BYTES_MAX: u64 = 2_048;

/// Records read at a time when all are looked at.
const CHUNK_RECORDS: usize = 1_024;

/// The store's threads' state.
pub(super) struct StoreLane {
    io: StoreIo,
    pub(super) reader: StoreReader,
    flusher: Flusher,
    engine: Arc<EngineOnDisk>,
    partitions: u16,
    queue: StoreQueue,
    /// What the disk is at.
    work: Option<Work>,
    is_begin_due: bool,
    /// The keys of the run that a copy is ingesting.
    ingested_keys: Vec<Bytes>,
    is_flush_due: bool,
    idle_seq: u64,
    /// The ledger as the oracle last saw it.
    seen: Arc<Ledger>,
    refusals: SettledIsFinal,
}

/// What is being carried out.
enum Work {
    /// A group.
    Group(Box<StoreBatch>),
    /// The orders of a group whose merges are answered, and the roots that they settle.
    Orders(Box<Begun>, Vec<RootOf>),
}

/// The options of a node's store.
pub(super) fn options(
    (incarnation, cluster): (IncarnationId, ClusterId),
    partitions: u16,
    env: &Env,
) -> StoreOptions {
    let options = StoreOptions {
        partition_count: partitions,
        bucket_count: 8,
        fsync: FsyncPolicy::Always,
        segment_bytes_max: match env.deployment.as_ref().map(|it| it.trial) {
            Some(Trial::OneSickNode) => PROGRESS_SEGMENT_BYTES_MAX,
            _ => SEGMENT_BYTES_MAX,
        },
        log_reserve_bytes: LOG_RESERVE_BYTES,
        wipe_keys_max: WIPE_KEYS_MAX,
        search_rows_max: SEARCH_ROWS_MAX,
        cache_bytes_max: CACHE_BYTES_MAX,
        run_files_max: env.run_files_max.unwrap_or(RUN_FILES_MAX),
        secret: (incarnation.0 >> 64) as u64,
        row_seed: row_seed(cluster),
        describe: env.describe,
        ..StoreOptions::default()
    };
    match env.tuning {
        Some(tuning) => tuning.store(options),
        None => options,
    }
}

impl StoreLane {
    /// Opens the store and the hints, and has the watch look at all that is there.
    pub(super) fn open(
        (disk, engine): (&FaultyDisk, &MemoryEngine),
        (incarnation, options): (IncarnationId, StoreOptions),
        (node, life): (usize, u64),
        is_true_to_its_past: bool,
        env: &mut Env,
    ) -> Result<StoreLane, StoreError> {
        let machine_disk = disk;
        let disk: Arc<dyn Disk> = Arc::new(disk.clone());
        let partitions = options.partition_count;
        let engine = Arc::new(EngineOnDisk::new(engine.clone(), machine_disk.clone()));
        let store = Store::open(disk.clone(), engine.clone(), options)?;
        let mut hint_limits = HintLimits::default();
        if env.run_files_max.is_some() {
            hint_limits.bytes_per_target_max = FEW_HINTS_BYTES_MAX;
        }
        if env.tuning.is_some_and(|tuning| !tuning.keeps_hints) {
            hint_limits.bytes_per_target_max = 0;
        }
        let hints = HintStore::open(disk.clone(), hint_limits).map_err(|error| StoreError::Io {
            doing: "open the hints".to_owned(),
            source: std::io::Error::other(error),
        })?;
        let mut io = StoreIo::new(disk, store, hints, &mds_node::store_io::RedisValues);
        if env.deployment.is_some() {
            io.set_reserve(Reserve::new(RESERVE_BYTES, DISK_BYTES));
        }
        let (reader, flusher) = (io.store().reader(), io.store().flusher());
        // Merges that find the flusher behind let it go first.
        let in_the_way = flusher.clone();
        io.set_wait_for_flusher(Box::new(move || in_the_way.work().unwrap_or(false)));
        let lane = StoreLane {
            seen: io.ledger(),
            refusals: SettledIsFinal::default(),
            io,
            reader,
            flusher,
            engine,
            partitions,
            queue: StoreQueue::default(),
            work: None,
            is_begin_due: false,
            ingested_keys: Vec::new(),
            is_flush_due: false,
            idle_seq: 0,
        };
        env.watch
            .pending_at_start(node, &pending_records(&lane.reader));
        let records = match lane.all_records() {
            // Its records are checked after the salvage.
            Err(error) if error.is_damage() && env.is_damaged(node) => return Ok(lane),
            records => records?,
        };
        env.line(|| {
            format!(
                "node {} has opened its store: {} records",
                node + 1,
                records.len()
            )
        });
        // An old copy shows what was; it may as long as nobody asks it. Damage is looked at
        // elsewhere.
        if is_true_to_its_past {
            let id = incarnation.node_id();
            if let Some(broken) = env.watch.promised(node, id, &lane.seen) {
                env.violated(broken.0, broken.1);
            }
            let keys = records.iter().map(|record| record.key.clone()).collect();
            prefixes::check_opened(node, &lane.reader, &keys, env);
            let at = (env.now_ns, node, life);
            for broken in env.watch.node_recovered(at, &records, &lane.seen) {
                env.violated(broken.0, broken.1);
            }
        }
        Ok(lane)
    }

    /// Merges a group, and lets the flusher race with its pins.
    fn begin(&mut self, group: StoreBatch, env: &mut Env) -> Begun {
        let race = Race::of(&group);
        if race.freezes {
            // If this poisons the store, the group reports that.
            let _ = self.io.store().freeze();
        }
        if race.flushes && self.io.store().wants_flush() {
            env.counts.count("flush during a pin");
            self.engine.race_with(Some(self.flusher.clone()));
        }
        let begun = self.io.begin(group);
        self.engine.race_with(None);
        begun
    }

    pub(super) fn ledger(&self) -> Arc<Ledger> {
        self.io.ledger()
    }

    pub(super) fn hints_pending(&self) -> Vec<(NodeId, u64)> {
        self.io.hints_pending()
    }

    /// All records of the replica.
    pub(super) fn all_records(&self) -> Result<Vec<Record>, StoreError> {
        let mut all = Vec::new();
        for partition in (0..self.partitions).map(PartitionId) {
            let mut after: Option<Bytes> = None;
            loop {
                let page = self
                    .reader
                    .scan(partition, after.as_deref(), CHUNK_RECORDS)?;
                let is_last = page.len() < CHUNK_RECORDS;
                after = page.last().map(|record| record.key.clone());
                all.extend(page);
                if is_last {
                    break;
                }
            }
        }
        Ok(all)
    }
}

impl Process {
    /// Opens the store at the moment when the cluster is born.
    pub(super) fn open_store(&mut self, partitions: u16, env: &mut Env) {
        if self.store.is_some() || self.is_store_damaged {
            return;
        }
        let written = mds_disk::datadir::write_partition_count(&self.disk, partitions);
        let opened = written.map_err(|error| error.to_string()).and_then(|()| {
            let identity = (self.incarnation, self.control.view().cluster);
            StoreLane::open(
                (&self.disk, &self.engine),
                (self.incarnation, options(identity, partitions, env)),
                self.name(),
                self.origin != Origin::Copy,
                env,
            )
            .map_err(|error| error.to_string())
        });
        match opened {
            _ if self.disk.is_stopped() => {}
            Ok(lane) => {
                let (ledger, pending) = (lane.ledger(), lane.hints_pending());
                let acceptors = lane.reader.acceptors();
                self.data.core.on_store_open(ledger, &acceptors, pending);
                self.store = Some(lane);
                self.schedule_end_of_turn(env);
                self.arm_store(env);
            }
            Err(error) => {
                env.node_failed(self.name(), format!("it cannot open its store: {error}"));
            }
        }
    }

    /// Hands a batch to the store's thread.
    pub(super) fn store_batch(&mut self, batch: StoreBatch, env: &mut Env) {
        env.note(|tape| tape.hands_to_store(self.node, &batch));
        if let Some(lane) = &mut self.store {
            if lane.work.is_some() {
                // It waits behind that work, so a stall of the store now holds up this batch too.
                env.stall_ns(self.node, work_of(&batch));
            }
            lane.queue.push(batch);
            self.wake_store(env);
        }
    }

    fn wake_store(&mut self, env: &mut Env) {
        let name = self.name();
        let Some(lane) = &mut self.store else { return };
        if lane.work.is_none() && !lane.is_begin_due && !lane.queue.is_empty() {
            lane.is_begin_due = true;
            lane.idle_seq += 1;
            let hop_ns = env.hop_ns();
            env.node_after(hop_ns, name, NodeEvent::StoreBegin);
        }
    }

    pub(super) fn store_begins(&mut self, env: &mut Env) {
        let (name, now) = (self.name(), self.clock.at(env.now_ns));
        let Some(lane) = &mut self.store else { return };
        lane.is_begin_due = false;
        let group = Box::new(lane.queue.next_group(self.data.core.now(now)));
        let sync_ns = env.sync_ns(self.node, work_of(&group)) + delay_of(&group, env);
        env.note(|tape| tape.syncs(self.node, &group, sync_ns));
        lane.work = Some(Work::Group(group));
        env.node_after(sync_ns, name, NodeEvent::StoreFinish);
    }

    pub(super) fn store_finishes(&mut self, env: &mut Env) {
        let Some(lane) = &mut self.store else { return };
        match lane.work.take() {
            Some(Work::Group(group)) => self.begin_group(*group, env),
            Some(Work::Orders(begun, roots)) => self.finish_group(*begun, &roots, env),
            None => {}
        }
    }

    /// Merges what is in a group, and has the oracle look at it.
    fn begin_group(&mut self, group: StoreBatch, env: &mut Env) {
        let name = self.name();
        if let Some(lane) = &self.store {
            self.look_at_pins(&group, &lane.seen, env);
        }
        let Some(lane) = &mut self.store else { return };
        let reader = &lane.reader;
        let held = |key: &Bytes| match reader.get(key) {
            Ok(record) => Ok(record.map(|record| record.version)),
            Err(_) => Err(()),
        };
        let mut arrivals = arrivals::before(&group, &lane.seen, lane.partitions, held);
        let roots = roots_to_settle(&group);
        for order in &group.orders {
            match order {
                LedgerOrder::Ingest(run) => {
                    let records = run.iter().flat_map(|part| &part.records);
                    lane.ingested_keys =
                        records.map(|record| record.header().key.clone()).collect();
                }
                LedgerOrder::Checkpoint(..) => env.reached.count("checkpoint of a pass"),
                _ => {}
            }
        }
        let mut recorded = env.tape.as_ref().map(|tape| tape.group(&group));
        let mut merged = records_of_batches(&group, reader);
        let batched: BTreeSet<Bytes> = merged.iter().map(|it| it.key.clone()).collect();
        let by_ticket = arrivals::by_ticket(&group);
        let copied = prefixes::note_group(&group, env);
        let concerns_databases = !copied.is_empty() || !group.sequences.is_empty();
        let mut begun = lane.begin(group, env);
        let fits = |(purpose, record): &(_, Record)| lane.io.has_room_for(*purpose, record);
        let has_room: Vec<bool> = by_ticket.iter().map(|it| it.iter().all(fits)).collect();
        arrivals::after_disk_check(&mut arrivals, &has_room);
        if !merged.is_empty() && !arrivals.is_empty() {
            let pending = pending_records(&lane.reader);
            // A batch may also have been refused, or dropped because its fate is unknown.
            let is_dropped = |record: &Record| {
                let stored = lane.reader.get(&record.key);
                stored.is_ok_and(|stored| stored.is_none_or(|held| held.version < record.version))
            };
            merged.retain(|record| !pending.contains(record) && !is_dropped(record));
            arrivals::after_batches(&mut arrivals, &merged);
        }
        if self.disk.is_stopped() {
            return;
        }
        let done = begun.done();
        arrivals::after(&mut arrivals, done);
        if concerns_databases && self.origin != Origin::Copy {
            prefixes::check(self.node, &lane.reader, &copied, env);
        }
        let is_learned = |step: &SequenceDone| matches!(step.op.step, SequenceStep::Learn(_));
        if done.sequenced.iter().any(is_learned) {
            env.reached.count("missed batch merged in order");
        }
        let hints_dropped = done.hints_dropped;
        let broken = settled_takes_nothing::check(self.node, &arrivals)
            .or_else(|| closed_takes_nothing::check(self.node, lane.seen.closed, &arrivals))
            .or_else(|| lane.refusals.check(self.node, &arrivals, done));
        if let Some(broken) = broken {
            env.violated(broken.0, broken.1);
        }
        let is_refused = |(_, result): &(_, MergeResult)| *result == MergeResult::Refused;
        if done.lagging.is_empty() && done.merges.iter().any(is_refused) {
            env.reached.count("write refused for lack of disk space");
        }
        for key in arrivals.into_iter().map(|it| it.key).chain(batched) {
            // What is left of a partition that is being wiped is shown to nobody.
            let partition = partition_of(&key, lane.partitions);
            if lane.seen.partition(partition).state == PartitionState::Wiping {
                continue;
            }
            match lane.reader.get(&key) {
                Ok(Some(record)) => {
                    env.repairs.note_stored(self.node, record.epoch);
                    if let Some(broken) = env.watch.visible_by(self.node, &record, &lane.seen) {
                        env.violated(broken.0, broken.1);
                    }
                    if let Some(group) = &mut recorded {
                        group.now_holds(record);
                    }
                }
                // Refused, as when the flusher is behind, and never written before.
                Ok(None) => {}
                // The disk's fault; whoever asks hears of a failure.
                Err(_) if env.sick.contains(&self.node) || env.is_damaged(self.node) => {}
                Err(error) => env.violated("an undamaged store is readable", error.to_string()),
            }
        }
        if let Some(group) = recorded {
            env.note(|tape| tape.merged(self.node, &group, hints_dropped == 0));
        }
        let Some(answers) = begun.take_answers() else {
            return self.finish_group(begun, &roots, env);
        };
        env.reached.count("orders behind merges");
        lane.work = Some(Work::Orders(Box::new(begun), roots));
        let hop_ns = env.hop_ns();
        env.node_after(hop_ns, name, NodeEvent::StoreDone(Box::new(answers)));
        // What follows is never heard of before them.
        let sync_ns = env.sync_ns(self.node, stalls::Work::Background);
        env.node_after(hop_ns + sync_ns, name, NodeEvent::StoreFinish);
    }

    /// Does what is left of a group once its records are merged; `roots` are what it settles.
    fn finish_group(&mut self, begun: Begun, roots: &[RootOf], env: &mut Env) {
        let Some(lane) = &mut self.store else { return };
        let done = lane.io.finish(begun);
        if self.disk.is_stopped() {
            return;
        }
        if let Some(done) = done {
            self.look_at_settled(&done, roots, env);
            self.look_at_promises(&done, env);
            if done.ingested == Some(true) {
                self.look_at_ingested(env);
            }
            let hop_ns = env.hop_ns();
            env.node_after(hop_ns, self.name(), NodeEvent::StoreDone(Box::new(done)));
        }
        self.after_store_work(env);
    }

    /// Has the oracle look at the records that have bypassed the WAL.
    fn look_at_ingested(&mut self, env: &mut Env) {
        let Some(lane) = &mut self.store else { return };
        env.reached.count("run of a copy ingested");
        for key in std::mem::take(&mut lane.ingested_keys) {
            let state = &lane
                .seen
                .partition(partition_of(&key, lane.partitions))
                .state;
            if *state != PartitionState::Wiping
                && let Ok(Some(record)) = lane.reader.get(&key)
                && let Some(broken) = env.watch.visible_by(self.node, &record, &lane.seen)
            {
                env.violated(broken.0, broken.1);
            }
        }
    }

    /// Has the oracle look at the comparisons by which a watermark has risen.
    fn look_at_settled(&self, done: &StoreDone, roots: &[RootOf], env: &mut Env) {
        let (Some(lane), Some(ledger)) = (&self.store, &done.ledger) else {
            return;
        };
        let settled = |ledger: &Ledger, root: &RootOf| ledger.partition(root.partition).settled;
        let is_new = |root: &&RootOf| {
            settled(&lane.seen, root) < root.epoch && settled(ledger, root) >= root.epoch
        };
        for root in roots.iter().filter(is_new) {
            let (name, me) = (self.name(), self.incarnation.node_id());
            if let Some(broken) = env.watch.settled(name, me, root) {
                env.violated(broken.0, broken.1);
            }
        }
    }

    /// Has the oracle look at what the store has promised, collected and wiped.
    fn look_at_promises(&mut self, done: &StoreDone, env: &mut Env) {
        let Some(lane) = &mut self.store else { return };
        if done.collected > 0 {
            env.reached.add("tombstone collected", done.collected);
        }
        // An old copy lacks what its original has shown since.
        if done.collected > 0 && self.origin != Origin::Copy {
            for (key, _) in env.watch.shown(self.node) {
                let lost = env.lost_record.as_ref();
                if lost.is_some_and(|lost| (lost.node, &lost.key) == (self.node, &key)) {
                    continue;
                }
                if matches!(lane.reader.get(&key), Ok(None)) {
                    env.note(|tape| tape.collected(self.node, &key));
                    env.gone.push((self.node, key));
                }
            }
        }
        env.reached
            .add("partition found wrong", done.wrong.len() as u64);
        if done.fully_repaired > 0 {
            env.reached
                .add("partition verified by a full repair", done.fully_repaired);
            let (node, count) = (self.node + 1, done.fully_repaired);
            env.line(|| format!("node {node} finishes the full repair of {count} partitions"));
        }
        for partition in &done.wrong {
            let (node, entry) = (self.node + 1, lane.seen.partition(*partition).clone());
            env.line(|| {
                format!("node {node} finds that its partition {partition} is wrong: {entry:?}")
            });
        }
        let Some(ledger) = &done.ledger else { return };
        let before = std::mem::replace(&mut lane.seen, ledger.clone());
        env.note(|tape| tape.promised(self.node, &before, ledger));
        let (node, id) = (self.node, self.incarnation.node_id());
        // What an old copy has promised was taken back with it.
        if self.origin != Origin::Copy
            && let Some(broken) = env.watch.promised(node, id, ledger)
        {
            env.violated(broken.0, broken.1);
        }
        let is_lacking = |(partition, _)| ledger.lacks_rows(partition);
        if ledger.unverifiable > before.unverifiable && ledger.partitions().any(is_lacking) {
            env.reached.count("index dropped unverified");
        }
        if ledger.closed > before.closed {
            env.reached.count("epoch closed");
        }
        for (partition, entry) in ledger.partitions() {
            let was = before.partition(partition);
            if entry.settled > was.settled {
                env.reached.count("epoch verified");
                env.settled.push((self.node, partition, entry.settled));
            }
            if matches!(was.state, PartitionState::Streaming { .. })
                && entry.state == PartitionState::Held
            {
                env.reached.count("partition streamed");
                env.repairs.note_streamed(self.node, partition);
            }
            let is_gone = |state: &PartitionState| {
                matches!(state, PartitionState::Wiping | PartitionState::Absent)
            };
            // While it is being wiped, what is left can be seen still.
            if was.state != entry.state && is_gone(&entry.state) {
                let partitions = lane.partitions;
                env.watch
                    .partition_wiped(self.node, |key| partition_of(key, partitions) == partition);
            }
        }
    }

    fn after_store_work(&mut self, env: &mut Env) {
        let name = self.name();
        let Some(lane) = &mut self.store else { return };
        if lane.io.store().wants_flush() && !lane.is_flush_due {
            lane.is_flush_due = true;
            let delay_ns = env.some_ns(MILLISECOND_NS, 40 * MILLISECOND_NS)
                + env.stall_ns(self.node, stalls::Work::Background);
            env.node_after(delay_ns, name, NodeEvent::Flush);
        }
        self.wake_store(env);
        self.arm_store(env);
    }

    /// The store's thread looks around when it has had nothing to do for a while.
    pub(super) fn arm_store(&mut self, env: &mut Env) {
        let name = self.name();
        let Some(lane) = &mut self.store else { return };
        if lane.work.is_none() && !lane.is_begin_due {
            lane.idle_seq += 1;
            let seq = lane.idle_seq;
            let idle_ns = lane.io.rest_ms() * MILLISECOND_NS;
            env.node_after(idle_ns, name, NodeEvent::StoreIdle { seq });
        }
    }

    pub(super) fn on_store_idle(&mut self, seq: u64, env: &mut Env) {
        let now = self.clock.at(env.now_ns);
        let Some(lane) = &mut self.store else { return };
        if seq != lane.idle_seq {
            return;
        }
        let due = lane.queue.next_group(self.data.core.now(now));
        self.begin_group(due, env);
    }

    pub(super) fn flush(&mut self, env: &mut Env) {
        let name = self.name();
        let Some(lane) = &mut self.store else { return };
        lane.is_flush_due = false;
        let flushed = flush(&lane.flusher, &lane.reader);
        if self.disk.is_stopped() {
            return;
        }
        let compressed = lane.engine.take_compressed_count();
        env.reached.add("value compressed", compressed);
        let (least_ms, most_ms) = match flushed {
            Ok(Flushed::Some) => (1, 10),
            Ok(Flushed::All(dropped)) => {
                return env.reached.add("collected index dropped", dropped as u64);
            }
            // As the real thread: what waits stays in the log, and it tries again.
            Err(error) if error.shortage().is_some() => (200, 1_000),
            Err(error) => {
                let failed = Some(format!("flushing failed: {error}"));
                let done = StoreDone {
                    failed,
                    ..StoreDone::default()
                };
                return env.node_after(0, name, NodeEvent::StoreDone(Box::new(done)));
            }
        };
        lane.is_flush_due = true;
        let delay_ns = env.some_ns(least_ms * MILLISECOND_NS, most_ms * MILLISECOND_NS);
        env.node_after(delay_ns, name, NodeEvent::Flush);
    }

    pub(super) fn on_store_done(&mut self, done: StoreDone, env: &mut Env) {
        // As on a real node, Raft goes on, so the repair can be granted.
        let awaits_repair = env.is_damaged(self.node) && self.has_met_damage();
        if let Some(reason) = done.failed.as_ref().filter(|_| !awaits_repair) {
            env.node_failed(self.name(), format!("its store stopped: {reason}"));
        }
        env.note(|tape| tape.hears_from_store(self.node, &done));
        let now = self.clock.at(env.now_ns);
        self.data.core.on_store_done(now, done);
        self.schedule_end_of_turn(env);
    }

    /// What this node's store has promised.
    pub(crate) fn ledger(&self) -> Option<Arc<Ledger>> {
        Some(self.store.as_ref()?.ledger())
    }

    /// Whether this node holds the partition of a key, and is not just copying it.
    pub(crate) fn is_whole(&self, key: &[u8]) -> bool {
        self.store.as_ref().is_some_and(|lane| {
            let partition = partition_of(key, lane.partitions);
            lane.io.ledger().partition(partition).state == PartitionState::Held
        })
    }

    /// What this node's scrubs have found.
    pub(crate) fn scrubbed(&self) -> ScrubStats {
        self.data.core.stats().scrub
    }

    /// What this node holds of a key, for the oracle.
    pub(crate) fn record(&self, key: &[u8]) -> Option<Record> {
        self.store.as_ref()?.reader.get(key).ok()?
    }

    /// The version of a key in this node's pending batches. `None` if its store is not open.
    pub(crate) fn pending_version(&self, key: &[u8]) -> Option<Option<Version>> {
        let mut records = pending_records(&self.store.as_ref()?.reader).into_iter();
        Some(records.find(|it| it.key == key).map(|it| it.version))
    }

    /// What this node holds of a partition, if it is a replica of it like any other.
    pub(crate) fn held(&self, partition: PartitionId) -> Option<Held> {
        let lane = self.store.as_ref()?;
        let ledger = lane.io.ledger();
        let entry = ledger.partition(partition);
        let is_replica = self.replicas(partition).contains(&self.node_id());
        if entry.state != PartitionState::Held || !is_replica || self.origin != Origin::Itself {
            return None;
        }
        let (records, more) = lane
            .reader
            .scan_page(partition, None, usize::MAX, usize::MAX)
            .ok()?;
        (!more).then_some(Held {
            node: self.node,
            records,
            settled: entry.settled,
        })
    }

    /// The records of a database after this replica's last batch, without the flushed ones. `None`
    /// if it has a gap, or cannot be read.
    pub(crate) fn database_state(&self, database: u8) -> Option<Vec<Record>> {
        let reader = &self.store.as_ref()?.reader;
        let states = reader.databases(DatabaseCount::BASE);
        states
            .iter()
            .find(|state| state.database == database && state.is_consistent)?;
        let acceptors = reader.acceptors();
        let acceptor = acceptors.get(&slot_of_database(database))?;
        let mut records = self.held(reader.partition_of(prefix(database)))?.records;
        if let Some(pending) = acceptor.pending() {
            records.retain(|record| pending.get(&record.key).is_none());
            records.extend(pending.writes().iter().cloned());
        }
        let flushed = acceptor.last().header().flushed_after();
        records.retain(|record| {
            database_of(&record.key) == Some(database) && !is_flushed(record, flushed)
        });
        Some(records)
    }

    /// Whether this node holds records of partitions that it is no replica of.
    pub(crate) fn keeps_too_much(&self) -> bool {
        let Some(lane) = &self.store else {
            return false;
        };
        (0..lane.partitions).map(PartitionId).any(|partition| {
            let page = lane.reader.scan(partition, None, 1);
            !self.data.core.holds(partition) && page.is_ok_and(|page| !page.is_empty())
        })
    }

    /// All records of this node's replica, for the oracle.
    ///
    /// # Errors
    /// If the store is not open or fails.
    pub(crate) fn all_records(&self) -> Result<Vec<Record>, String> {
        self.store
            .as_ref()
            .ok_or("its store is not open")?
            .all_records()
            .map_err(|error| error.to_string())
    }

    /// Compares the totals and the index of deadlines with the records.
    pub(crate) fn check_summary(&self, env: &mut Env) {
        let Some(lane) = &self.store else { return };
        for partition in (0..lane.partitions).map(PartitionId) {
            // A partition serves nothing during its wipe, whose end resets the totals.
            if lane.reader.ledger().partition(partition).state == PartitionState::Wiping {
                continue;
            }
            // Other checks report a store that cannot be read.
            if let Ok(Some(difference)) = lane.reader.check_summary(partition) {
                let detail = format!("node {}, {partition}: {difference}", self.node + 1);
                env.violated("kept totals are true", detail);
            }
            if lane.reader.totals(partition).is_ok() {
                env.reached.count("kept totals checked");
            }
        }
    }

    /// Hints that wait on this node's disk for one of these.
    pub(crate) fn hints_waiting(&self, targets: &BTreeSet<NodeId>) -> u64 {
        let Some(lane) = &self.store else { return 0 };
        lane.hints_pending()
            .iter()
            .filter(|(target, _)| targets.contains(target))
            .map(|&(_, count)| count)
            .sum()
    }
}

/// What a group of work wants to settle by comparison.
fn roots_to_settle(group: &StoreBatch) -> Vec<RootOf> {
    let roots = group.orders.iter().filter_map(|order| match order {
        LedgerOrder::Settle(roots) => Some(roots),
        _ => None,
    });
    roots.flatten().copied().collect()
}

/// The records of the batches that a store has accepted and not merged.
fn pending_records(reader: &StoreReader) -> Vec<Record> {
    let acceptors = reader.acceptors().into_values();
    acceptors
        .flat_map(|it| it.last().writes().to_vec())
        .collect()
}

/// The records that the sequencers' steps in a group may merge.
fn records_of_batches(group: &StoreBatch, reader: &StoreReader) -> Vec<Record> {
    if group.sequences.is_empty() {
        return Vec::new();
    }
    let mut records = pending_records(reader);
    for op in &group.sequences {
        if let Some(batch) = op.step.batch() {
            records.extend_from_slice(batch.writes());
        }
    }
    records
}

/// Whether requests wait for a batch.
fn work_of(batch: &StoreBatch) -> stalls::Work {
    let counts = [
        batch.merges.len(),
        batch.asks.len(),
        batch.joints.len(),
        batch.sequences.len(),
    ];
    if counts == [0; 4] && batch.mark.is_none() {
        stalls::Work::Background
    } else {
        stalls::Work::StoreSync
    }
}
