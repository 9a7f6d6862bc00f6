//! The store: the one door to user data.
//!
//! All user data enters through [`Store::merge_joint`]: a record that wins over what is there,
//! by the merge law, is appended to the log as one frame (so the record and its epoch row cannot
//! part), becomes visible in the active table, and reaches the engine and the epoch index in the
//! background. A record that does not win leaves no trace. Only the settled records of a copy may
//! bypass that (see the `ingestion` module).
//!
//! There is one writer, [`Store`], so comparing and writing need no lock per key; any number of
//! [`StoreReader`]s; and one [`Flusher`] at a time.
//!
//! **Invariants**
//!
//! 1. A batch is one append and, under [`FsyncPolicy::Always`], one sync. Only then does it become
//!    visible: what a reader sees is as durable as the policy promises, over restarts too.
//! 2. Only winners are appended, so of one key the later frame is the newer record.
//! 3. Readers look in the active table, the frozen ones from new to old, the cache of what the
//!    engine holds, then the engine. A table goes only after the engine shows its records, and the
//!    cache nothing older.
//! 4. Flush order (see [`flush`](Flusher)): segments reach the engine strictly in order, each
//!    committed and deleted before the next is handed over, because the engine keeps what arrives
//!    last and not what is newest.
//! 5. What an epoch's rows say is kept exactly, in the log and in memory: a version that comes
//!    after a greater one still leaves its row, by a frame of its own.
//! 6. What the ledger has promised is kept at the door: nothing a watermark has passed is merged,
//!    nothing a client writes comes into a closed epoch (see [`Merged`] and the `judge` module).
//! 7. No record below a Paxos promise is stored, however it arrives, and the result of a round on
//!    several keys is stored atomically (see the `acceptor` module).
//! 8. After a failed write or sync nobody knows what is on disk: the store is *poisoned*, it
//!    answers nothing more. A full disk, or another shortage, is refused gracefully
//!    ([`StoreError::shortage`]) as long as the part that was appended can be cut off again.
//! 9. A record that cannot be read fails only what depends on it, and is never taken for absent.
//!
//! What it does not do: decide when an epoch is closed, settled or collected, or when a partition
//! is wiped. It carries that out, and remembers it.

mod acceptor;
mod chores;
mod collect;
mod compression;
mod damage;
mod damage_record;
mod flush;
mod headers;
mod index_loss;
mod ingestion;
mod judge;
mod listing;
mod manifest;
mod many;
mod options;
mod order;
mod overlap;
mod pin;
mod reader;
mod recover;
mod replaced;
mod rollback;
mod rows;
pub mod salvage;
mod scan;
mod scrub;
mod sequence;
mod shared;
mod skips;
mod stored_page;
mod summary;
mod tracking;
mod trust;
mod unchecked;
mod watermarks;
mod wipe;

use std::collections::{BTreeSet, HashSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use mds_disk::Disk;
use mds_disk::frame::{FRAME_HEADER_BYTES, FrameEncoder};
use mds_disk::synced_length::SyncedLength;
use mds_types::database::database_of;
use mds_types::limits::KEY_BYTES_MAX;
use mds_types::{Body, Epoch, Record, Version, planted};

use self::acceptor::history::History;
use self::acceptor::intents::{Intent, Intents};
use self::acceptor::promises::{Promise, Promises};
use self::acceptor::{history, intents, promises};
use self::judge::{Accepted, Joint, Judged, What};
use self::replaced::Replaced;
use self::shared::{Counter, Shared};
use crate::engine::Engine;
use crate::epoch_index::EpochIndex;
use crate::log::{
    AppendError, FramedWriter, PAST_FRAME, PROMISE_FRAME, RECORD_FRAME, REMOVAL_FRAME, ROW_FRAME,
    TIE_FRAME,
};
use crate::prefetch::GROUP_KEYS;
use crate::row::{self, IndexRow, Rank};
use crate::table::{Entry, Table};

pub use self::acceptor::promises::PROMISES_MAX;
pub use self::acceptor::{Held, Prepare, PrepareReply, Undecided};
pub use self::collect::{Collected, Dead};
pub use self::compression::Compression;
pub use self::flush::Flusher;
pub use self::ingestion::SettledRecords;
pub use self::listing::{KeyPage, KeySpan};
pub use self::many::{KeyQuery, KeyState};
pub use self::options::{
    BUCKET_COUNT, CACHE_BYTES_MAX, FROZEN_TABLES_MAX, FsyncPolicy, INDEX_BYTES_MAX,
    LOG_RESERVE_BYTES, RUN_BYTES_MAX, RUN_FILES_MAX, SEARCH_ROWS_MAX, SEGMENT_BYTES_MAX,
    StoreOptions, WIPE_KEYS_MAX, backup_epochs_of,
};
pub use self::order::{DatabaseState, MergedState};
pub use self::pin::{PageLimit, Pin, PinnedPage, Since};
pub use self::reader::{Lookup, StoreReader};
pub use self::replaced::Previous;
pub use self::rows::RowPage;
pub use self::scrub::{
    RangeOf, Scrub, ScrubFinding, ScrubOptions, ScrubStep, SettledRange, SettledRows,
};
pub use self::sequence::{Acceptors, Applied, SequenceRefusal};
pub use self::shared::StoreStats;
pub use self::stored_page::{StoredPage, StoredRecord};
pub use self::summary::{
    Deadline, Describe, DuePage, Facts, NoTotals, PartitionTotals, Totals, Usage,
};
pub use self::watermarks::{SettleOutcome, Settlement};
pub use self::wipe::WipeProgress;
pub use crate::epoch_index::Leaves;
pub use crate::error::StoreError;
pub use crate::ledger::{Checkpoint, CheckpointScope, Ledger, PartitionLedger, PartitionState};

/// Why a record comes: it decides until when it may.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Purpose {
    /// A client's write, now.
    Write,
    /// The result of a Paxos round, with its ballot as the version.
    Accept {
        /// What it was computed from; nothing, if it only overwrites.
        base: Option<Version>,
    },
    /// A record of a committed batch of a sequencer.
    Batch,
    /// A write that this replica missed, kept for it by a coordinator.
    Hint,
    /// A coordinator saw that this replica is behind.
    Repair,
    /// From another replica's set: verification, or a stream.
    Sync,
    /// Below the watermark, where nothing else comes in: a majority of the replicas holds it, all
    /// with this past, so that this replica has lost it (see [`Scrub`] for the proof). Refused
    /// unless this replica's watermark and chain are still exactly these.
    Rebuild {
        /// The watermark that all of them have.
        settled: Epoch,
        /// Their chain up to there.
        chain: u128,
    },
}

/// What became of a record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Merged {
    /// It won and is written.
    Applied,
    /// Something newer is there.
    Superseded,
    /// That very version is there.
    Same,
    /// Refused: a client's write or a hint of an epoch that is closed here. Nothing was done.
    EpochClosed,
    /// Refused: the partition's watermark has passed the record's epoch, and neither the record nor
    /// anything newer is there. It was deleted or overwritten long ago, everywhere.
    Settled,
    /// Refused: the partition is not here, or is just being wiped. Nothing was done.
    NotHere,
    /// Refused: it would win, but a vote was promised that nothing so old comes in. Nothing was
    /// done.
    Promised,
    /// Refused: what it has to be compared with cannot be read. Nothing was done.
    Unreadable,
    /// Refused: a copy from a batch that this replica has still to get. Nothing was done.
    Early,
}

impl Merged {
    /// Whether the record, or something newer, is there.
    pub fn is_there(self) -> bool {
        matches!(self, Merged::Applied | Merged::Superseded | Merged::Same)
    }
}

/// What became of a row.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RowMerged {
    /// The row, or a greater one of its key, is in the index now.
    Present,
    /// Refused: neither its version nor a newer one is here. Fetch the record first.
    RecordMissing,
    /// Refused: the partition keeps no new rows of the epoch.
    Settled,
    /// Refused: the partition is not here.
    NotHere,
    /// Refused: what it has to be compared with cannot be read.
    Unreadable,
}

/// At the end of an epoch a segment is cut that has one in so many parts of its greatest size.
const EPOCH_CUT_PART: usize = 2;

/// A segment in which something was written so many epochs ago is cut at the end of the next.
const EPOCHS_IN_LOG_MAX: u64 = 64;

/// The synced length of the WAL is recorded at most this often, so that a busy store does not pay
/// one more write for each sync.
const SYNCED_LENGTH_EVERY_NS: u64 = 10_000_000;

/// The single writer of a store.
pub struct Store {
    shared: Arc<Shared>,
    log: FramedWriter,
    synced_lengths: [SyncedLength; 2],
    /// When [`Store::tick`] may record the synced length again, nanoseconds.
    synced_length_due_ns: u64,
    /// The epoch changed while no table could be frozen: cut as soon as one can.
    cut_pending: bool,
    promises: Promises,
    /// Write intents and promises that have ended since the last append, in order.
    released: Vec<acceptor::Released>,
    history: History,
    /// No version outside the active table is greater, if that is known.
    older_max: Option<Version>,
    /// No record of a database is greater, if that is known, except those that sequencers' batches
    /// have brought since the start.
    unbatched_max: Option<Version>,
    /// When [`Store::tick`] last found the log synced or synced it, nanoseconds.
    synced_at_ns: Option<u64>,
    replaced: Replaced,
    bookmark: Option<pin::Bookmark>,
    damage_record: damage_record::DamageRecord,
    unchecked_cell: unchecked::UncheckedCell,
}

impl Store {
    /// Opens a store, recovering what an earlier life left: see the `recover` module.
    ///
    /// # Errors
    /// [`StoreError::Corrupt`] if anything but the torn end of the newest segment is damaged;
    /// [`StoreError::Full`] if there is no room for another copy of the newest segment.
    pub fn open(
        disk: Arc<dyn Disk>,
        engine: Arc<dyn Engine>,
        options: StoreOptions,
    ) -> Result<Store, StoreError> {
        recover::open(disk, engine, options.sane())
    }

    /// Merges records, in order: the one door. When it returns `Ok`, the winners are visible, and
    /// durable by the policy; so are the index rows of what was superseded.
    ///
    /// # Errors
    /// After an error nothing of the batch is visible. A [shortage](StoreError::shortage) and
    /// [`StoreError::Behind`]: try again later. [`StoreError::Limit`]: a record is too large. Else
    /// the store is poisoned, and part of the batch may be found after a restart.
    pub fn merge_for(&mut self, merges: &[(Purpose, Record)]) -> Result<Vec<Merged>, StoreError> {
        self.merge_each(
            merges.iter().map(|(purpose, record)| (*purpose, record)),
            &[],
        )
    }

    /// [`Store::merge_for`], the last records of which are what votes on several keys have come to:
    /// those of each `Prepare`, so many, come in all together, or none does. So does what another
    /// replica has of a vote that is not known to be decided ([`Purpose::Sync`]); of that, what is
    /// newer here stays.
    ///
    /// # Errors
    /// As there.
    pub fn merge_joint(
        &mut self,
        merges: &[(Purpose, Record)],
        joints: &[(Prepare, usize)],
    ) -> Result<Vec<Merged>, StoreError> {
        let count: usize = joints.iter().map(|(_, count)| count).sum();
        let mut start = merges.len().saturating_sub(count);
        let mut placed = Vec::with_capacity(joints.len());
        for (ask, count) in joints {
            let places = start..(start + count).min(merges.len());
            start = places.end;
            let records = &merges[places.clone()];
            let is_copied = records.iter().all(|(purpose, _)| *purpose == Purpose::Sync);
            let is_barred = self
                .shared
                .readable(self.is_barred(ask, records, is_copied))?;
            placed.push(Joint {
                is_barred: is_barred == Some(true),
                is_unreadable: is_barred.is_none(),
                is_copied,
                intent: Arc::new(Intent::of(ask)),
                places,
            });
        }
        let merges = merges.iter().map(|(purpose, record)| (*purpose, record));
        self.merge_each(merges, &placed)
    }

    /// Whether another vote, or something newer, is at a key that a vote has only read, or ties one
    /// of its keys to others. What is only a copy was not computed from what it leaves out.
    fn is_barred(
        &self,
        ask: &Prepare,
        records: &[(Purpose, Record)],
        is_copied: bool,
    ) -> Result<bool, StoreError> {
        // Keys that are tied together are looked at together: a vote may have thousands.
        let mut seen = BTreeSet::new();
        let mut is_wider = |key: &Bytes| {
            let tables = self.shared.tables.read();
            let intent = tables
                .intents
                .get(key)
                .filter(|intent| seen.insert(intent.ballot));
            intent.is_some_and(|intent| {
                let is_within = |key: &Bytes| ask.keys.binary_search(key).is_ok();
                intent.ballot > ask.ballot || !intent.keys.iter().all(is_within)
            })
        };
        let mut written = HashSet::with_capacity_and_hasher(records.len(), self.shared.hashing());
        written.extend(records.iter().map(|(_, record)| &record.key));
        for key in &ask.keys {
            if is_wider(key) || self.promised(key) > Some(ask.ballot) {
                return Ok(true);
            }
            if !is_copied && !written.contains(key) {
                let present = self.reader().get(key)?;
                if present.is_some_and(|present| present.version >= ask.ballot) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// [`Store::merge_for`] of records that come from another replica's set.
    ///
    /// # Errors
    /// As there.
    pub fn merge(&mut self, records: &[Record]) -> Result<Vec<Merged>, StoreError> {
        self.merge_each(records.iter().map(|record| (Purpose::Sync, record)), &[])
    }

    fn merge_each<'a>(
        &mut self,
        merges: impl ExactSizeIterator<Item = (Purpose, &'a Record)> + Clone,
        joints: &[Joint],
    ) -> Result<Vec<Merged>, StoreError> {
        self.shared.check_sound()?;
        self.replaced.clear();
        self.check_limits(merges.clone())?;
        let mut judged = self.judge(merges.clone(), joints)?;
        if !judged.accepted.is_empty() {
            let intents = judged.joints.iter().map(|joint| joint.intent.frame_bytes());
            if self.make_room(bytes_of(&judged.accepted) + intents.sum::<usize>())? {
                // What was in the active table is in an older one now, and that makes a difference.
                judged = self.judge(merges.clone(), joints)?;
            }
            for ((purpose, record), outcome) in merges.clone().zip(&judged.outcomes) {
                if purpose != Purpose::Batch
                    && database_of(&record.key).is_some()
                    && *outcome != Merged::Early
                {
                    self.unbatched_max = self.unbatched_max.map(|it| it.max(record.version));
                    self.note_unbatched(record);
                }
                if matches!(purpose, Purpose::Rebuild { .. }) && *outcome == Merged::Applied {
                    let partition = self.reader().partition_of(&record.key);
                    let summary = &mut self.shared.tables.write().summary;
                    summary.note_loss(self.log.id(), partition, &record.key);
                }
            }
            self.commit_joint(&judged.accepted, &judged.joints)?;
            let records = judged
                .accepted
                .iter()
                .filter(|one| one.what == What::Record);
            self.note_kept(merges, &judged.outcomes, records.map(|one| one.replaced));
        }
        if self.syncs_before_answering() {
            // What a record was found equal to may come from a batch whose commit is not synced.
            self.sync()?;
        }
        self.shared.count_merges(&judged.outcomes);
        Ok(judged.outcomes)
    }

    fn judge<'a>(
        &self,
        merges: impl ExactSizeIterator<Item = (Purpose, &'a Record)> + Clone,
        joints: &[Joint],
    ) -> Result<Judged<'a>, StoreError> {
        judge::judge(
            &self.shared,
            &self.promises,
            self.is_acceptor(),
            judge::Bounds {
                engine_max: self.older_max.or(self.history.greatest()),
                unbatched_max: self.unbatched_max,
            },
            merges,
            joints,
        )
    }

    /// Takes rows that another replica has in an epoch's set, as far as their versions, or newer
    /// ones, are here: superseded counts as present. So sets become equal although the
    /// records of some rows are gone everywhere. Partition and bucket of the rows are not relied
    /// on.
    ///
    /// # Errors
    /// As [`Store::merge_for`].
    pub fn merge_rows(&mut self, rows: &[(Epoch, IndexRow)]) -> Result<Vec<RowMerged>, StoreError> {
        self.shared.check_sound()?;
        let header = |(epoch, row): &(Epoch, IndexRow)| Record {
            key: row.key.clone(),
            version: row.version,
            epoch: *epoch,
            expires_at_ms: None,
            body: Body::Tombstone,
        };
        let headers: Vec<Record> = rows.iter().map(header).collect();
        let ranks: Vec<Rank> = rows.iter().map(|(_, row)| row.rank()).collect();
        self.check_limits(headers.iter().map(|header| (Purpose::Sync, header)))?;
        let (mut outcomes, mut accepted) = judge::judge_rows(&self.shared, &headers, &ranks)?;
        if !accepted.is_empty() {
            if self.make_room(bytes_of(&accepted))? {
                (outcomes, accepted) = judge::judge_rows(&self.shared, &headers, &ranks)?;
            }
            self.commit(&accepted)?;
        }
        Ok(outcomes)
    }

    /// Refuses what is too large before the first byte is written.
    fn check_limits<'a>(
        &self,
        merges: impl Iterator<Item = (Purpose, &'a Record)>,
    ) -> Result<(), StoreError> {
        for (index, (_, record)) in merges.enumerate() {
            let what = if record.key.is_empty() {
                "the key is empty"
            } else if record.key.len() > KEY_BYTES_MAX {
                "the key is longer than 32 KiB"
            } else if record.value().map_or(0, Bytes::len) > self.shared.value_bytes_max() {
                "the value is longer than the limit"
            } else {
                continue;
            };
            return Err(StoreError::Limit { index, what });
        }
        Ok(())
    }

    /// Writes what was accepted to the log and makes it visible. There is room for it.
    fn commit(&mut self, accepted: &[Accepted<'_>]) -> Result<(), StoreError> {
        self.commit_joint(accepted, &[])
    }

    /// Writes records to the log and the table; those of a joint with their tie.
    fn commit_joint(
        &mut self,
        accepted: &[Accepted<'_>],
        joints: &[Joint],
    ) -> Result<(), StoreError> {
        let intents = joints.iter().map(|joint| joint.intent.frame_bytes());
        let bytes = bytes_of(accepted) + intents.sum::<usize>() + self.released_bytes();
        let mut encoder = self.log.encoder(bytes);
        self.put_released(&mut encoder);
        let mut places = Vec::with_capacity(accepted.len());
        let is_new = |joint: &&Joint| !joint.places.is_empty();
        let mut tied = joints.iter().filter(is_new).peekable();
        for (index, accepted) in accepted.iter().enumerate() {
            let record = accepted.record;
            if let Some(joint) = tied.next_if(|joint| joint.places.start == index)
                && !planted!(TieForgotten)
            {
                let put = |out: &mut _| intents::put(&joint.intent, joint.places.len(), out);
                let pushed = encoder.push_with(TIE_FRAME, put);
                let what = "the keys are too long";
                pushed.map_err(|_| StoreError::Limit { index, what })?;
            }
            let place = match accepted.what {
                What::Record => encoder.push_with(RECORD_FRAME, |out| record.encode(out)),
                What::Removal => encoder.push_with(REMOVAL_FRAME, |out| record.encode(out)),
                What::RowAlone(rank) => encoder.push_with(ROW_FRAME, |out| {
                    row::put_alone(record.epoch, &record.key, rank, out);
                }),
            };
            // Within the limits a record always fits a frame.
            let what = "the record is too long";
            places.push(place.map_err(|_| StoreError::Limit { index, what })?);
        }
        let encoded = encoder.finish();
        self.append(&encoded)?;
        self.released.clear();

        let is_alone = |one: &&Accepted<'_>| matches!(one.what, What::RowAlone(_));
        let rows_alone = accepted.iter().filter(is_alone).count();
        self.shared.add(Counter::RowsAlone, rows_alone as u64);
        let mut tables = self.shared.tables.write();
        let payloads = places.into_iter().map(|place| encoded.slice(place));
        tables.enter(accepted, payloads, &mut self.replaced);
        for joint in joints.iter().filter(is_new) {
            tables.intents.insert(&joint.intent);
            planted!(TieEndsAtStore => {
                tables.intents.release(&joint.intent.keys[0], joint.intent.ballot, |_| true)
            });
        }
        drop(tables);
        for intent in joints.iter().filter(is_new).map(|joint| &joint.intent) {
            let (ballot, epoch) = (intent.ballot, intent.epoch);
            for key in &intent.keys {
                self.promises.give(key.clone(), Promise { ballot, epoch });
            }
        }
        Ok(())
    }

    fn append(&mut self, bytes: &[u8]) -> Result<(), StoreError> {
        let appended = self.log.append(bytes);
        self.note_append(appended, bytes)?;
        if self.syncs_before_answering() {
            self.sync()?;
        }
        Ok(())
    }

    /// Whether the `fsync` setting requires a sync before a write is acknowledged.
    fn syncs_before_answering(&self) -> bool {
        self.shared.options.fsync == FsyncPolicy::Always && !planted!(AckBeforeSync)
    }

    /// Appends frames that may be lost in a crash of the process until the next sync.
    fn append_unsynced(&mut self, bytes: &[u8]) -> Result<(), StoreError> {
        let appended = self.log.append_deferred(bytes);
        self.note_append(appended, bytes)
    }

    fn note_append(
        &mut self,
        appended: Result<(), AppendError>,
        bytes: &[u8],
    ) -> Result<(), StoreError> {
        match appended {
            Ok(()) => {}
            Err(AppendError::Short(shortage)) => return Err(StoreError::short(shortage)),
            Err(AppendError::Broken(error)) => {
                return Err(self
                    .shared
                    .poison(format!("cannot append to the WAL: {error}")));
            }
        }
        self.shared.add(Counter::LogBytes, bytes.len() as u64);
        Ok(())
    }

    /// Syncs the log now, whatever the policy.
    ///
    /// # Errors
    /// A failure poisons the store.
    pub fn sync(&mut self) -> Result<(), StoreError> {
        self.shared.check_sound()?;
        if self.log.is_synced() {
            return Ok(());
        }
        self.shared.add(Counter::Syncs, 1);
        self.log
            .sync()
            .or_else(|error| planted!(FailedSyncRetried => self.log.sync(), else Err(error)))
            .map_err(|error| self.shared.poison(format!("cannot sync the WAL: {error}")))
    }

    /// Starts a new segment if `bytes` more would not fit this one, or if the epoch was cut;
    /// whether it did.
    fn make_room(&mut self, bytes: usize) -> Result<bool, StoreError> {
        let segment = self.log.id();
        let length = self.segment_bytes() + bytes as u64;
        let overhead = {
            let tables = self.shared.tables.read();
            tables.active.overhead_bytes() + tables.summary.bytes_of(segment)
        };
        let is_table_full = length + overhead as u64 > self.shared.options.table_bytes_max as u64;
        if length > self.segment_bytes_max() || is_table_full {
            self.freeze()?;
        } else if self.cut_pending {
            self.try_cut()?;
        }
        Ok(self.log.id() != segment)
    }

    fn segment_bytes_max(&self) -> u64 {
        self.shared.options.segment_bytes_max as u64
    }

    /// Appends what a vote has to know of older segments: all promises in force, and how far the
    /// past goes.
    fn put_promises(&self, encoder: &mut FrameEncoder) {
        if let Some(greatest) = self.history.greatest() {
            let _ = encoder.push_with(PAST_FRAME, |out| history::put(greatest, out));
        }
        for (key, promise) in self.promises.iter() {
            let put = |out: &mut _| promises::put(key, promise, out);
            // Its key was short enough when it was given.
            let _ = encoder.push_with(PROMISE_FRAME, put);
        }
        for intent in self.shared.tables.read().intents.iter() {
            let _ = encoder.push_with(TIE_FRAME, |out| intents::put(intent, 0, out));
        }
        self.put_acceptors(encoder);
    }

    /// Starts a new segment, if that can be done now; nothing depends on when.
    fn try_cut(&mut self) -> Result<(), StoreError> {
        match self.freeze() {
            Ok(_) | Err(StoreError::Behind { .. }) => Ok(()),
            Err(error) if error.shortage().is_some() => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Ends the active segment, leaves its table to the flusher, and starts a new one. False if
    /// there was nothing in it.
    ///
    /// # Errors
    /// [`StoreError::Behind`] if too many tables wait already, or a
    /// [shortage](StoreError::shortage); nothing has changed then. Else the store is poisoned.
    pub fn freeze(&mut self) -> Result<bool, StoreError> {
        self.shared.check_sound()?;
        let frozen = {
            let tables = self.shared.tables.read();
            if tables.active.is_empty() {
                self.cut_pending = false;
                return Ok(false);
            }
            tables.frozen.len()
        };
        if frozen >= self.shared.options.frozen_tables_max {
            return Err(StoreError::Behind { frozen });
        }
        // All segments but the newest are durable to their end, and end with their last frame.
        self.log.cut_reserve().map_err(|error| {
            self.shared
                .poison(format!("cannot truncate the WAL: {error}"))
        })?;
        self.sync()?;
        self.save_unchecked()?;
        let id = self.log.id() + 1;
        self.drop_settled_promises();
        let (disk, secret) = (&*self.shared.disk, self.shared.options.secret);
        let log = FramedWriter::create_with(disk, id, secret, |new| self.put_promises(new));
        self.log = log
            .map_err(|error| self.shared.poison_unless_short(error))?
            .reserving(self.shared.options.reserve_bytes());
        self.note_synced_length();
        self.cut_pending = false;
        self.released.clear();
        self.older_max = self.history.greatest();
        let empty = self.shared.tables.read().active.successor(id);
        let mut tables = self.shared.tables.write();
        let full = std::mem::replace(&mut tables.active, empty).freeze();
        if let Some(bookmark) = &mut self.bookmark {
            bookmark.table.get_or_insert_with(|| full.clone());
        }
        tables.frozen.push_back(full);
        Ok(true)
    }

    /// Has the active table flushed now, unless the flusher or the engine is busy: only in the
    /// engine do deletes free the space of what they delete.
    ///
    /// # Errors
    /// If the store is or becomes poisoned.
    pub fn flush_early(&mut self) -> Result<(), StoreError> {
        match self.shared.wants_flush() || self.shared.engine.compaction().is_compacting() {
            true => Ok(()),
            false => self.try_cut(),
        }
    }

    /// Says that the cluster is in this epoch now. A segment that is worth a flush is cut, at once
    /// or as soon as the flusher allows.
    ///
    /// # Errors
    /// If the store is or becomes poisoned.
    pub fn epoch_changed(&mut self, epoch: Epoch) -> Result<(), StoreError> {
        self.shared.check_sound()?;
        if self.shared.raise_epoch(epoch) && self.is_worth_a_flush(epoch) {
            self.cut_pending = true;
            self.try_cut()?;
        }
        Ok(())
    }

    /// Whether the segment is cut when an epoch begins. One can be verified while its rows are in
    /// the log, and to flush each of them, however small, costs the engine more than it saves. But
    /// what was deleted or overwritten is to leave the disk in a time that can be told.
    fn is_worth_a_flush(&self, epoch: Epoch) -> bool {
        let active = &self.shared.tables.read().active;
        active.bytes() >= self.shared.options.segment_bytes_max / EPOCH_CUT_PART
            || active.has_removals()
            || active
                .first_epoch()
                .is_some_and(|first| first.0 + EPOCHS_IN_LOG_MAX <= epoch.0)
    }

    /// The passing of time, nanoseconds of a monotonic clock: syncs when the interval is over, and
    /// cuts a segment whose tombstones would free much space in the engine.
    ///
    /// # Errors
    /// If the store is or becomes poisoned.
    pub fn tick(&mut self, mono_ns: u64) -> Result<(), StoreError> {
        self.shared.check_sound()?;
        self.bookmark.take_if(|it| it.has_expired(mono_ns));
        self.cut_for_tombstones(mono_ns)?;
        self.tick_summary(mono_ns)?;
        self.log.write_deferred_if_idle().map_err(|error| {
            self.shared
                .poison(format!("cannot append to the WAL: {error}"))
        })?;
        if mono_ns >= self.synced_length_due_ns && self.note_synced_length() {
            self.synced_length_due_ns = mono_ns.saturating_add(SYNCED_LENGTH_EVERY_NS);
        }
        let FsyncPolicy::Interval { ms } = self.shared.options.fsync else {
            return Ok(());
        };
        let since = *self.synced_at_ns.get_or_insert(mono_ns);
        if self.log.is_synced() {
            self.synced_at_ns = Some(mono_ns);
        } else if mono_ns.saturating_sub(since) >= ms.saturating_mul(1_000_000) {
            self.sync()?;
            self.synced_at_ns = Some(mono_ns);
        }
        Ok(())
    }

    /// False if the length has not changed.
    fn note_synced_length(&mut self) -> bool {
        let end = self.log.synced_end();
        let disk = &*self.shared.disk;
        let [own, witness] = &mut self.synced_lengths;
        own.note(disk, end) | witness.note(disk, end)
    }

    /// A handle for reading, for any thread.
    pub fn reader(&self) -> StoreReader {
        StoreReader::new(self.shared.clone())
    }

    /// A handle for flushing. All of them take turns.
    pub fn flusher(&self) -> Flusher {
        Flusher::new(self.shared.clone())
    }

    /// Whether there is work for the flusher: a table waits, or one of its chores.
    pub fn wants_flush(&self) -> bool {
        self.shared.wants_flush()
            || self.shared.ingestion.lock().is_waiting()
            || self.shared.conversion.is_due()
            || self.shared.wants_summary()
            || self.shared.chores.lock().is_any_due()
            || self.shared.runs.damaged_epoch().is_some()
    }

    /// Ends the store: syncs the log and flushes everything, so that the next start has nothing to
    /// replay. The engine stays open.
    ///
    /// # Errors
    /// If the store is or becomes poisoned, or the disk is full; what was acknowledged is then as
    /// durable as the policy promised.
    pub fn close(mut self) -> Result<(), StoreError> {
        // This is the last attempt, so it does not wait for the pause after a failed one.
        self.record_damage(u64::MAX);
        self.sync()?;
        self.note_synced_length();
        let flusher = self.flusher();
        while flusher.flush_oldest()? {}
        self.freeze()?;
        while flusher.flush_oldest()? {}
        Ok(())
    }
}

/// The tables: what the engine does not show yet.
struct Tables {
    active: Table,
    /// Oldest first.
    frozen: VecDeque<Arc<Table>>,
    /// The hashes of the rows that are in tables and run files.
    index: EpochIndex,
    /// Keys that are tied together.
    intents: Intents,
    /// What this replica has promised and accepted of each database's sequence.
    acceptors: Acceptors,
    order: order::Order,
    summary: summary::Summary,
}

impl Tables {
    /// Makes what is in the WAL visible. `payloads` are the binary forms, one for each.
    fn enter(
        &mut self,
        accepted: &[Accepted<'_>],
        payloads: impl Iterator<Item = Bytes>,
        replaced: &mut Replaced,
    ) {
        let segment = self.active.segment();
        let mut groups = accepted.chunks(GROUP_KEYS);
        for (at, (accepted, payload)) in accepted.iter().zip(payloads).enumerate() {
            if at.is_multiple_of(GROUP_KEYS)
                && let Some(group @ [_, _, ..]) = groups.next()
            {
                let keys = group.iter().map(|it| &it.record.key[..]);
                self.active.prefetch_keys(keys);
            }
            let (partition, record) = (accepted.partition, accepted.record);
            match accepted.what {
                What::Record => {
                    let old = self.active.put(partition, record, payload.clone());
                    let new = (accepted, &payload);
                    (self.summary).note(segment, new, old.as_ref(), &self.acceptors);
                    replaced.note(accepted, old, &mut self.active);
                }
                What::Removal => {
                    let old = self.active.get(&record.key);
                    // A search can find a tombstone twice.
                    if old.is_none_or(|entry| !entry.gone) {
                        (self.summary).note(segment, (accepted, &payload), old, &self.acceptors);
                    }
                    self.active.put_gone(partition, record, payload);
                }
                What::RowAlone(rank) => {
                    // The log's bytes, not the record's: those may belong to something larger.
                    let key = payload.slice(payload.len() - record.key.len()..);
                    self.active.put_aside(partition, record.epoch, key, rank);
                }
            }
        }
        // In a short loop of its own, the CPU overlaps the cache misses of several records.
        for one in accepted {
            self.index.apply(one.record.epoch, one.partition, one.index);
        }
    }

    /// The newest record of a key, if it is here, or that it is gone.
    fn get(&self, key: &[u8]) -> Option<&Entry> {
        self.active.get(key).or_else(|| self.get_older(key))
    }

    /// The newest record of a key in the frozen tables, or that it is gone.
    fn get_older(&self, key: &[u8]) -> Option<&Entry> {
        self.frozen.iter().rev().find_map(|table| table.get(key))
    }
}

/// Bytes that these take in the log.
fn bytes_of(accepted: &[Accepted<'_>]) -> usize {
    let frame_bytes = |accepted: &Accepted<'_>| {
        FRAME_HEADER_BYTES
            + match accepted.what {
                What::Record | What::Removal => accepted.record.encoded_len(),
                What::RowAlone(_) => row::alone_len(&accepted.record.key),
            }
    };
    accepted.iter().map(frame_bytes).sum()
}

#[cfg(test)]
mod tests;
