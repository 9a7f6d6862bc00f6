//! Opening a store: what an earlier life left is checked, finished and replayed.
//!
//! 1. Half-written files (`*.tmp`) are removed. Names found are made durable: what a killed process
//!    renamed may not have been.
//! 2. Segments that a run file commits are in the engine: they are deleted. They must be the
//!    oldest.
//! 3. Run files of segments that are not committed come from a flush that was cut short: they are
//!    deleted; the flush will write them again.
//! 4. The other segments are replayed in order. All but the newest must be whole, and no number
//!    between them may be missing. The newest may have a torn tail, or end in zeroes that were
//!    reserved; that is cut off, with the beginning of what a vote on several keys had stored if
//!    the end of that is lost, and it is written afresh and goes on as the active segment.
//!
//! The [manifest](super::manifest) tells whether the oldest segment or a run file is missing, and
//! the [synced length](mds_disk::synced_length) whether the end of the WAL is. Neither may
//! the engine, the WAL or the ledger be [older than the rest](super::rollback).
//!
//! The ledger is read first; it says which rows are void. A wipe that was cut short goes on when
//! asked to (see the `wipe` module).
//!
//! Anything else is [`StoreError::Corrupt`], and the store does not open: a node that has lost what
//! it acknowledged must not answer as if it had not.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use mds_disk::datadir::MANIFEST;
use mds_disk::frame::{End, Frame};
use mds_disk::synced_length::{LogPosition, SyncedLength};
use mds_disk::{Disk, remove_durably};
use mds_types::format::NEWER;
use mds_types::slot::partition_of;
use mds_types::{DecodeError, Epoch, Record, Version, planted};

use super::acceptor::history::History;
use super::acceptor::intents::Intents;
use super::acceptor::promises::{Promise, Promises};
use super::acceptor::{history, intents, promises};
use super::damage_record::DamageRecord;
use super::manifest::Manifest;
use super::replaced::Replaced;
use super::rollback::{Marks, WAL_WITNESS};
use super::sequence::Replay;
use super::shared::Shared;
use super::summary::Summary;
use super::unchecked::UncheckedCell;
use super::{Store, StoreError, StoreOptions, Tables, replaced};
use crate::engine::Engine;
use crate::epoch_index::EpochIndex;
use crate::ledger::{Ledger, LedgerFile};
use crate::log::{
    BATCH_FRAME, FramedWriter, LOG_DIR, PAST_FRAME, PROMISE_FRAME, RECORD_FRAME, RELEASE_FRAME,
    REMOVAL_FRAME, ROW_FRAME, SEQUENCE_FRAME, SYNCED_LENGTH, SegmentBytes, TIE_FRAME,
    list_segments, remove_temporaries, segment_path,
};
use crate::row::{RowAlone, take_alone};
use crate::runs::{RUNS_DIR, Runs};
use crate::table::{KeyHashing, Table};

/// The first segment of a store.
const FIRST_SEGMENT: u64 = 1;

pub(super) fn open(
    disk: Arc<dyn Disk>,
    engine: Arc<dyn Engine>,
    options: StoreOptions,
) -> Result<Store, StoreError> {
    prepare_dirs(&*disk)?;
    let is_new = list_segments(&*disk)?.is_empty();
    // Before the first segment, so that a store with a log always has a ledger.
    let ledger = LedgerFile::open(&*disk, options.partition_count, options.secret, is_new)?;
    let runs = Runs::open(
        disk.clone(),
        options.secret,
        options.partition_count,
        options.bucket_count,
    )?;
    let manifest = Manifest::read(&*disk);
    runs.expect(manifest.as_ref().map_or(&[], |it| &it.runs));
    let marks = Marks {
        in_engine: engine.mark()?,
        in_manifest: manifest.as_ref().and_then(|manifest| manifest.mark),
    };
    let allows_compression = manifest
        .as_ref()
        .is_some_and(|manifest| manifest.allows_compression);
    let segments = finish_flushes(&*disk, &runs, manifest, marks)?;
    let mut votes = Votes::new(&options);
    let (log, active, frozen) = match segments.split_last() {
        None => {
            votes.greatest = Some(Version::default());
            check_is_unused(&*engine, &ledger.get())?;
            let log = FramedWriter::create(&*disk, FIRST_SEGMENT, options.secret)?;
            let active = empty_table(FIRST_SEGMENT, &options);
            (log, active, VecDeque::new())
        }
        Some((&newest, sealed)) => {
            let mut frozen = VecDeque::new();
            for &id in sealed {
                let mut table = replay_sealed(&*disk, id, &options)?;
                replaced::estimate_after_replay(&mut table, &options);
                frozen.push_back(Arc::new(table));
            }
            // It began with all promises that were in force.
            let (log, mut active) = replay_newest(&*disk, newest, marks, &options, &mut votes)?;
            replaced::estimate_after_replay(&mut active, &options);
            (log, active, frozen)
        }
    };
    votes.promises.assume_incomplete();
    votes.intents.assume_incomplete();
    let log = log.reserving(options.reserve_bytes());
    let index = index_of(&active, &frozen, &runs, &ledger, &options)?;
    let unchecked_cell = UncheckedCell::read(&*disk, votes.greatest.unwrap_or_default().hlc)?;
    for (slot, top) in unchecked_cell.tops() {
        votes.sequences.order.note_unchecked(*slot, *top);
    }
    let replayed: Vec<&Table> = frozen
        .iter()
        .map(|table| &**table)
        .chain([&active])
        .collect();
    let acceptors = &votes.sequences.acceptors;
    let summary = Summary::recover((&*disk, &*engine), &options, &replayed, acceptors);
    let tables = Tables {
        summary,
        active,
        frozen,
        index,
        intents: votes.intents,
        acceptors: votes.sequences.acceptors,
        order: votes.sequences.order,
    };
    let damage_record = DamageRecord::read(&*disk)?;
    let shared = Shared::new(disk, engine, options, tables, runs, ledger);
    if allows_compression {
        shared.conversion.allow();
    }
    *shared.damaged.lock() = damage_record.partitions();
    let history = History::new(shared.hashing(), votes.greatest, !segments.is_empty());
    shared.adopt_marks(marks, is_new)?;
    shared.write_manifest(|_| true)?;
    let mut store = Store {
        promises: votes.promises,
        released: Vec::new(),
        older_max: history.greatest(),
        unbatched_max: history
            .greatest()
            .or(segments.is_empty().then(Version::default)),
        history,
        shared: Arc::new(shared),
        log,
        synced_lengths: [SYNCED_LENGTH, WAL_WITNESS].map(SyncedLength::new),
        synced_length_due_ns: 0,
        cut_pending: false,
        synced_at_ns: None,
        replaced: Replaced::default(),
        bookmark: None,
        damage_record,
        unchecked_cell,
    };
    store.note_synced_length();
    store.resume_tracking()?;
    store.check_recorded_damage();
    store.shared.follow_trust();
    Ok(store)
}

/// What a segment says of votes.
struct Votes {
    promises: Promises,
    intents: Intents,
    /// The greatest version that was ever here, since there are votes.
    greatest: Option<Version>,
    sequences: Replay,
}

impl Votes {
    fn new(options: &StoreOptions) -> Votes {
        Votes {
            promises: Promises::new(KeyHashing(options.secret)),
            intents: Intents::new(KeyHashing(options.secret)),
            greatest: None,
            sequences: Replay::default(),
        }
    }
}

/// The hashes of what was recovered are not known; they are rebuilt when asked for.
fn index_of(
    active: &Table,
    frozen: &VecDeque<Arc<Table>>,
    runs: &Runs,
    ledger: &LedgerFile,
    options: &StoreOptions,
) -> Result<EpochIndex, StoreError> {
    let mut recovered: BTreeSet<Epoch> = runs.list().iter().map(|info| info.epoch).collect();
    let ledger = ledger.get();
    for table in frozen.iter().map(|table| &**table).chain([active]) {
        for written in table.written(None, None) {
            let is_needed = written.is_needed(ledger.partition(written.partition));
            if is_needed.map_err(|error| StoreError::record("table", 0, error))? {
                recovered.insert(written.epoch);
            }
        }
    }
    Ok(EpochIndex::new(
        options.partition_count,
        options.bucket_count,
        options.index_bytes_max,
        ledger.closed,
        recovered,
    ))
}

/// A store without a WAL is a new one, unless its engine or its ledger has been written to.
fn check_is_unused(engine: &dyn Engine, ledger: &Ledger) -> Result<(), StoreError> {
    if ledger.is_new() && engine.scan(&[], &[0xff], 1, 1)?.pairs.is_empty() {
        return Ok(());
    }
    let what = "the store has been in use, but the WAL is missing";
    Err(StoreError::corrupt(LOG_DIR, 0, what))
}

fn empty_table(segment: u64, options: &StoreOptions) -> Table {
    Table::new(segment, options.partition_count, options.secret)
}

fn prepare_dirs(disk: &dyn Disk) -> Result<(), StoreError> {
    for dir in [LOG_DIR, RUNS_DIR] {
        disk.create_dir(dir)
            .map_err(|error| StoreError::io(format!("create {dir}"), error))?;
        remove_temporaries(disk, dir)?;
    }
    for dir in ["", LOG_DIR, RUNS_DIR] {
        disk.sync_dir(dir)
            .map_err(|error| StoreError::io(format!("sync directory `{dir}`"), error))?;
    }
    Ok(())
}

/// Finishes or undoes what a flush had begun, and returns the segments to replay.
fn finish_flushes(
    disk: &dyn Disk,
    runs: &Runs,
    manifest: Option<Manifest>,
    marks: Marks,
) -> Result<Vec<u64>, StoreError> {
    let found = list_segments(disk)?;
    let list = runs.list();
    let newest_run = list.iter().map(|info| info.segment).max();
    if let Some(run) = newest_run.filter(|run| found.last().is_none_or(|newest| newest <= run)) {
        // A segment is not flushed before the next one is there for good.
        let what = format!("WAL segment {run} was flushed, but no later segment exists");
        return Err(StoreError::corrupt(LOG_DIR, 0, what));
    }
    let oldest = manifest.as_ref().map(|manifest| manifest.oldest_segment);
    if let Some(oldest) = oldest.filter(|id| !found.contains(id)) {
        let what = "the segment is missing, and was not flushed";
        return Err(StoreError::corrupt(segment_path(oldest), 0, what));
    }
    let committed: BTreeSet<u64> = list
        .iter()
        .filter(|info| info.commits)
        .map(|info| info.segment)
        .collect();
    let (done, rest): (Vec<u64>, Vec<u64>) = found.iter().partition(|id| committed.contains(id));
    let newest_committed = committed.last().copied().unwrap_or(0);
    if let Some(&early) = rest.first().filter(|id| **id < newest_committed) {
        let what = format!("the later segment {newest_committed} was flushed before this one");
        return Err(StoreError::corrupt(segment_path(early), 0, what));
    }
    if let Some(pair) = rest.windows(2).find(|pair| pair[0] + 1 != pair[1]) {
        let what = format!("the segment is missing, but segment {} exists", pair[1]);
        return Err(StoreError::corrupt(segment_path(pair[0] + 1), 0, what));
    }
    marks.check_engine(&rest)?;
    if !done.is_empty() {
        // It may still name them.
        let replaced = match (manifest, rest.first()) {
            (Some(mut manifest), Some(&oldest_segment)) => {
                manifest.oldest_segment = oldest_segment;
                manifest.runs.retain(|(_, segment)| !rest.contains(segment));
                manifest.write(disk)
            }
            _ => remove_durably(disk, MANIFEST),
        };
        replaced.map_err(|error| StoreError::io("replace the manifest", error))?;
    }
    for id in done {
        let path = segment_path(id);
        disk.remove(&path)
            .map_err(|error| StoreError::io(format!("remove {path}"), error))?;
    }
    disk.sync_dir(LOG_DIR)
        .map_err(|error| StoreError::io("sync the WAL directory", error))?;
    runs.remove(|info| rest.contains(&info.segment))?;
    Ok(rest)
}

fn replay_sealed(disk: &dyn Disk, id: u64, options: &StoreOptions) -> Result<Table, StoreError> {
    let segment = SegmentBytes::read(disk, id)?;
    let (frames, end) = segment.frames();
    match end {
        End::Clean if !frames.is_empty() => {
            replay(&segment, &frames, options, &mut Votes::new(options))
        }
        End::Clean => Err(StoreError::corrupt(segment.path, 0, "it holds no record")),
        End::Torn { at } | End::Corrupt { at } => {
            let what = "a record is damaged, and this is not the newest segment";
            Err(StoreError::corrupt(segment.path, at, what))
        }
    }
}

fn replay_newest(
    disk: &dyn Disk,
    id: u64,
    marks: Marks,
    options: &StoreOptions,
    votes: &mut Votes,
) -> Result<(FramedWriter, Table), StoreError> {
    let segment = SegmentBytes::read(disk, id)?;
    let (frames, end) = segment.frames();
    let at = end.intact_bytes(&segment.bytes);
    let intact = LogPosition {
        number: id,
        length: at as u64,
    };
    if let Err(what) = SyncedLength::check(disk, SYNCED_LENGTH, intact)
        && !planted!(DamagedFrameSkipped)
    {
        return Err(StoreError::corrupt(segment.path, at, what));
    }
    let valid = match end {
        End::Clean => segment.bytes.len(),
        End::Torn { at } => {
            let tail = &segment.bytes[at..];
            // Zeroes alone are what was reserved.
            if tail.iter().any(|byte| *byte != 0) {
                let cut = tail.len();
                tracing::info!(file = segment.path, at, cut, "truncating torn WAL tail");
            }
            planted!(TornTailKept => segment.bytes.len(), else at)
        }
        End::Corrupt { at } if planted!(DamagedFrameSkipped) => at,
        End::Corrupt { at } => {
            let what = "a record is damaged in a way that no torn write explains";
            return Err(StoreError::corrupt(segment.path, at, what));
        }
    };
    if !planted!(DamagedFrameSkipped) {
        marks.check_wal(disk, intact)?;
    }
    let (whole, valid) = match first_of_half(&segment, &frames)? {
        Some(first) if !planted!(BatchTorn) => (&frames[..first], frames[first].offset),
        _ => (&frames[..], valid),
    };
    let table = replay(&segment, whole, options, votes)?;
    let log = FramedWriter::write_segment(disk, &segment.header, &segment.bytes[..valid])?;
    Ok((log, table))
}

/// Where frames begin that count only with others, which a torn tail has taken.
fn first_of_half(
    segment: &SegmentBytes,
    frames: &[Frame<'_>],
) -> Result<Option<usize>, StoreError> {
    // Nothing was appended behind an append that was torn.
    let last = frames.iter().rposition(|frame| frame.kind == TIE_FRAME);
    let Some(last) = last else { return Ok(None) };
    let encoded = segment.bytes.slice(frames[last].payload_range());
    let (_, records) = intents::take(encoded)
        .map_err(|error| StoreError::record(&segment.path, frames[last].offset, error))?;
    Ok((last + records >= frames.len()).then_some(last))
}

fn replay(
    segment: &SegmentBytes,
    frames: &[Frame<'_>],
    options: &StoreOptions,
    votes: &mut Votes,
) -> Result<Table, StoreError> {
    let mut table = empty_table(segment.header.id, options);
    let put = |table: &mut Table, votes: &mut Votes, record: &Record, encoded| {
        let partition = partition_of(&record.key, options.partition_count);
        votes.promises.meet(&record.key, record.version);
        if let Some(greatest) = &mut votes.greatest {
            *greatest = record.version.max(*greatest);
        }
        table.put(partition, record, encoded);
    };
    for frame in frames {
        let encoded = segment.bytes.slice(frame.payload_range());
        // A frame's checksum is right: what has another format was not damaged.
        let unreadable = |error| match error {
            DecodeError::UnknownFormat(_) | DecodeError::UnknownCollection(_) => {
                StoreError::newer(&segment.path, error)
            }
            error => StoreError::record(&segment.path, frame.offset, error),
        };
        let record = |encoded: Bytes| Record::decode(encoded).map_err(unreadable);
        match frame.kind {
            RECORD_FRAME => {
                let record = record(encoded.clone())?;
                votes.sequences.on_record(&record);
                put(&mut table, votes, &record, encoded);
            }
            BATCH_FRAME => votes.sequences.on_batch_frame(encoded),
            SEQUENCE_FRAME => {
                let applied = votes.sequences.on_sequence_frame(encoded);
                if let Some(batch) = applied.map_err(unreadable)? {
                    for (record, encoded) in batch.writes().iter().zip(batch.encoded_writes()) {
                        put(&mut table, votes, record, encoded);
                    }
                }
            }
            REMOVAL_FRAME => {
                let header = record(encoded.clone())?;
                let partition = partition_of(&header.key, options.partition_count);
                table.put_gone(partition, &header, encoded);
            }
            ROW_FRAME => {
                let RowAlone { epoch, key, rank } = take_alone(encoded).map_err(unreadable)?;
                let partition = partition_of(&key, options.partition_count);
                table.put_aside(partition, epoch, key, rank);
            }
            PROMISE_FRAME => {
                let (key, promise) = promises::take(encoded).map_err(unreadable)?;
                votes.promises.replay(key, promise);
            }
            TIE_FRAME => {
                let (intent, _) = intents::take(encoded).map_err(unreadable)?;
                let (ballot, epoch) = (intent.ballot, intent.epoch);
                for key in &intent.keys {
                    votes.promises.give(key.clone(), Promise { ballot, epoch });
                }
                votes.intents.insert(&Arc::new(intent));
            }
            RELEASE_FRAME => {
                let (key, ballot) = intents::take_release(encoded).map_err(unreadable)?;
                let is_stored = |key: &[u8]| votes.promises.get(key).is_none();
                votes.intents.release(&key, ballot, is_stored);
            }
            PAST_FRAME => {
                let greatest = history::take(encoded).map_err(unreadable)?;
                votes.greatest = votes.greatest.max(Some(greatest));
            }
            kind => {
                let why = format!("a frame of kind {kind}, {NEWER}");
                return Err(StoreError::newer(&segment.path, why));
            }
        }
    }
    Ok(table)
}
