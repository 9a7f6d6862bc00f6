//! The scrub: a slow walk over all that a replica holds of a partition, to find what nobody asks
//! for.
//!
//! Verification compares what the index says; rot below it goes unnoticed until a key is read, and
//! a lost record of a settled epoch for ever, because its rows are gone. The scrub reads
//! everything, in bounded steps, and
//!
//! 1. meets every checksum of the engine's records and of the run files. The engine may check whole
//!    files with those reads. Each partition's walk begins with a share of its other files;
//! 2. sums up the settled records, page by page ([`SettledRange`]), for replicas of the same past
//!    to compare: see below. What is dead is left out, as replicas collect it at different times;
//! 3. lists dead records for [`Store::collect_dead`](super::Store::collect_dead): expired values,
//!    and what a stream brought along;
//! 4. compares the bucket hashes in memory with those that the rows give;
//! 5. looks for the record of every row of an unsettled epoch: the current record of its key must
//!    be that version or a newer one. One that is not was lost under the hood.
//!
//! It changes no data and repairs nothing: it says what it found. A [`Scrub`] is a place in the
//! walk, a plain value; it may be taken up on any thread, beside writes, and what they change
//! meanwhile is not mistaken for damage. A long walk leaves a [`bookmark`] for a restart.
//!
//! # What a replica may take back below its watermark
//!
//! Nothing at or below the watermark `G` is merged, because what is missing there was deleted or
//! overwritten. A record that the disk lost is missing there too. How can the two be
//! told apart?
//!
//! Write `M(k)` for the greatest version of key `k` in all epochs up to `G`. Replicas with the same
//! `(G, chain)` had the same sets in all these epochs, so they agree on `M(k)`, its kind and its
//! digest.
//!
//! **Invariant.** At a replica that has settled `G` and lost nothing, the current record of `k` is
//! at least `M(k)`; or `M(k)` was dead, and what is current is absent, or of a later epoch and
//! greater. *Proof.* Each version of the sets was merged, or had lost to a greater one that was
//! there: superseded counts as present. Only collection removes, and what it removes last, of an
//! epoch up to `G`, was current then, thus at least all that was merged until then; all that is
//! merged afterwards is of later epochs (the door refuses the others) and greater (the floor). If
//! that left `k` absent, the removed version is `M(k)`. A stream copies a source for which all of
//! this holds. ∎
//!
//! **Lemma.** Let Y, with the past `(G, chain)`, hold `r` as the current record of `k`, of an epoch
//! up to `G`, alive. Let X have exactly the past `(G, chain)` now, and hold nothing of `k`, or
//! something smaller. If Y lost nothing, X has lost `r`, and may merge it. *Proof.* At Y, `r` is at
//! least `M(k)` and of the sets, so it is `M(k)`. It is alive, so X cannot have collected it; by
//! the invariant X lacks it by damage. Nothing newer can be harmed: were there a later version of
//! `k` at X, of an epoch above `G`, it could not have been collected, because X has settled no more
//! than `G`; so it would be current, and win. ∎
//!
//! A *tombstone* `r` may likewise be merged over something smaller, which X can only hold by
//! damage; where X holds nothing, it would say nothing new, and is refused.
//!
//! **If Y is the damaged one.** An engine that loses its newest file may show what was overwritten
//! before: an old value in the place of its tombstone. Then X has rightly collected what Y shows.
//! So one witness is not enough: a version is taken only if a *majority* of the partition's
//! replicas holds exactly it, all with X's own past. One damaged replica then resurrects nothing
//! and deletes nothing. With two replicas there is no majority, and such differences are only
//! reported.
//!
//! **The other way round**, if this replica alone holds something, the same majority says that it
//! is damaged. It is reported and *not* deleted: to be wrong about it would cost the only copy.
//!
//! The equality of pasts is checked where it counts, by the one writer at the moment of the merge
//! ([`Purpose::Rebuild`](super::Purpose::Rebuild)); that Y is alone or not is for the node to find
//! out.

mod bookmark;

use bytes::Bytes;
use mds_types::{Epoch, Kind, PartitionId, Record};

use super::{Dead, PartitionState, Store, StoreError, StoreReader};
use crate::engine::FileId;
use crate::epoch_index::{IndexChange, Leaves};
use crate::ledger::has_passed;
use crate::row::{IndexRow, RowPosition, RowScope};

/// Bytes of records that are read at a time.
const STEP_BYTES: usize = 4 * 1024 * 1024;

/// For the rate of the scrub, so many bytes of a whole file or of records count as one more row.
const BYTES_PER_ROW: u64 = 16 * 1024;

/// A walk saves its position after so many pages of records.
const PAGES_PER_BOOKMARK: u32 = 256;

/// Another replica's range is read in pages of this size, because the last one passes its end.
const RANGE_PAGE_RECORDS: usize = 256;
const RANGE_PAGE_BYTES: usize = STEP_BYTES / 8;

/// What a scrub goes by.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ScrubOptions {
    /// Values that had expired at this time are dead: milliseconds since 1970, the time of day less
    /// the bound on clocks' differences.
    pub dead_by_ms: u64,
    /// Values that expire at or before this time are left out of [`SettledRange`]. All replicas
    /// have to use the same, and it should lie well after the time at which they compare, or one
    /// has collected what another still counts.
    pub left_out_ms: u64,
}

/// Which of the settled records of a partition, as a replica of a certain past has them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RangeOf {
    /// The watermark: records of epochs up to and including this one.
    pub settled: Epoch,
    /// The partition's chain at that watermark. Who has another past has nothing to say.
    pub chain: u128,
    /// Values that expire at or before this time are left out, milliseconds since 1970; so are
    /// tombstones.
    pub left_out_ms: u64,
    /// Only keys behind this one.
    pub after: Option<Bytes>,
    /// Only keys up to and including this one.
    pub up_to: Option<Bytes>,
}

/// The settled records of a range, summed up like a Merkle tree's leaves.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SettledRange {
    /// Which records.
    pub of: RangeOf,
    /// Of the live records, as if they were rows of one epoch.
    pub leaves: Leaves,
}

/// What this replica holds of another replica's range.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SettledRows {
    /// The live settled records, in key order.
    pub rows: Vec<IndexRow>,
    /// The other settled records: tombstones, and values that expire by [`RangeOf::left_out_ms`].
    pub left_out: Vec<Dead>,
    /// The number of records that were read within the range.
    pub records: u64,
    /// The key after which the range continues, unless it has ended.
    pub next: Option<Bytes>,
}

/// Something that a scrub found.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ScrubFinding {
    /// A dead record of a settled epoch, which may be collected.
    Dead(Dead),
    /// The rows of an epoch do not give the hashes in memory. A row was lost or damaged, or this is
    /// a bug.
    HashesDiffer {
        /// The epoch.
        epoch: Epoch,
        /// The buckets that differ.
        buckets: Vec<u16>,
    },
    /// The index has a row whose record, or anything newer, is not there: it was lost.
    Lost {
        /// The row's epoch.
        epoch: Epoch,
        /// The row.
        row: IndexRow,
    },
    /// Stored bytes are damaged. The walk skips the records that it cannot read.
    Damaged {
        /// Which, and how.
        what: String,
    },
}

/// What a step found.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct ScrubStep {
    /// In the order of the walk.
    pub findings: Vec<ScrubFinding>,
    /// Records and rows that were looked at.
    pub looked_at: u64,
    /// Bytes of whole files that were checked.
    pub file_bytes: u64,
    /// Bytes of the records that were looked at.
    pub record_bytes: u64,
    /// The settled records that were looked at; a step is over with a page of them. None below the
    /// first watermark.
    pub range: Option<SettledRange>,
    /// Whether the walk is over.
    pub is_done: bool,
}

impl ScrubStep {
    /// Its work in rows, for the rate of the scrub.
    pub fn cost(&self) -> u64 {
        self.looked_at + self.file_bytes.div_ceil(BYTES_PER_ROW) + self.record_bytes / BYTES_PER_ROW
    }

    fn check_file(&mut self, reader: &StoreReader, file: FileId) -> Result<(), StoreError> {
        match reader.check_file(file) {
            Ok(length) => self.file_bytes += length,
            Err(error) if error.is_damage() => self.note_damage(&error),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn note_damage(&mut self, error: &StoreError) {
        let what = error.to_string();
        self.findings.push(ScrubFinding::Damaged { what });
        self.looked_at += 1;
    }
}

/// A walk over one partition, and where it stands.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Scrub {
    partition: PartitionId,
    options: ScrubOptions,
    scope: Scope,
    stage: Stage,
    pages_since_bookmark: u32,
    has_bookmark: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Scope {
    Everything,
    FilesAndRows,
    /// It ends with the page that reaches this key, and uses no bookmark.
    Records {
        up_to: Option<Bytes>,
    },
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Stage {
    Start,
    Files {
        left: Vec<FileId>,
    },
    Records {
        after: Option<Bytes>,
    },
    /// Before the first row of an epoch.
    Epoch(Epoch),
    Rows(Box<RowWalk>),
    Done,
}

/// A walk over the rows of one epoch.
#[derive(Clone, PartialEq, Eq, Debug)]
struct RowWalk {
    epoch: Epoch,
    next: RowPosition,
    /// The leaves in memory when the walk began, if they were known.
    known: Option<Leaves>,
    /// The leaves of the rows so far.
    computed: Leaves,
}

impl Scrub {
    /// A walk over a partition, from its beginning or from where an unfinished walk has come to.
    pub fn new(partition: PartitionId, options: ScrubOptions) -> Scrub {
        Scrub {
            partition,
            options,
            scope: Scope::Everything,
            stage: Stage::Start,
            pages_since_bookmark: 0,
            has_bookmark: false,
        }
    }

    /// A walk over only the records after one key, at least up to another.
    pub fn of_records(
        partition: PartitionId,
        options: ScrubOptions,
        after: Option<Bytes>,
        up_to: Option<Bytes>,
    ) -> Scrub {
        Scrub {
            scope: Scope::Records { up_to },
            stage: Stage::Records { after },
            ..Scrub::new(partition, options)
        }
    }

    /// Whether the walk still has pages of records to read.
    pub fn has_records_ahead(&self) -> bool {
        let is_past = matches!(self.stage, Stage::Epoch(_) | Stage::Rows(_) | Stage::Done);
        !is_past && self.scope != Scope::FilesAndRows
    }

    /// Leaves out the remaining pages of records. Files and rows are still checked.
    pub fn skip_records(&mut self) {
        self.scope = Scope::FilesAndRows;
    }

    /// The options with which the walk began.
    pub fn options(&self) -> ScrubOptions {
        self.options
    }

    /// The partition.
    pub fn partition(&self) -> PartitionId {
        self.partition
    }

    /// Looks at about `looks_max` records or rows, from where the last step ended.
    ///
    /// # Errors
    /// If the engine or the disk fails, and if the store is poisoned; the step may be tried again.
    /// Damage is a finding.
    pub fn step(
        &mut self,
        reader: &StoreReader,
        looks_max: usize,
    ) -> Result<ScrubStep, StoreError> {
        let mut step = ScrubStep::default();
        // What is not here, or on its way, is not lost.
        if reader.ledger().partition(self.partition).state != PartitionState::Held {
            self.stage = Stage::Done;
        }
        let looks_max = looks_max.max(1);
        while step.cost() < looks_max as u64 && step.range.is_none() && !self.is_done() {
            let left = looks_max - step.cost() as usize;
            match self.advance(reader, left, &mut step) {
                Ok(()) => {}
                Err(error) if error.is_damage() => {
                    step.note_damage(&error);
                    let after = match &self.stage {
                        Stage::Records { after } => {
                            reader.key_past_damage(self.partition, after.as_deref())?
                        }
                        _ => None,
                    };
                    self.stage = after.map_or(Stage::Done, |it| Stage::Records { after: Some(it) });
                }
                Err(error) => return Err(error),
            }
            while let Some(file) = reader.shared.engine.scrubbing().take_suspect_file() {
                step.check_file(reader, file)?;
            }
        }
        if self.has_bookmark && !matches!(self.stage, Stage::Records { .. }) {
            bookmark::remove(&*reader.shared.disk, self.partition);
            self.has_bookmark = false;
        }
        step.is_done = self.is_done();
        Ok(step)
    }

    fn is_done(&self) -> bool {
        self.stage == Stage::Done
    }

    fn advance(
        &mut self,
        reader: &StoreReader,
        looks_max: usize,
        step: &mut ScrubStep,
    ) -> Result<(), StoreError> {
        match &self.stage {
            Stage::Start => {
                let left = self.share_of_files(reader)?;
                self.stage = Stage::Files { left };
                Ok(())
            }
            Stage::Files { left } => self.check_next_file(reader, left.clone(), step),
            Stage::Records { .. } if self.scope == Scope::FilesAndRows => {
                self.stage = rows_behind(reader, self.partition, Epoch(0));
                Ok(())
            }
            Stage::Records { after } => {
                let after = after.clone();
                self.look_at_records(reader, after, looks_max, step)
            }
            Stage::Epoch(epoch) => {
                self.stage = Stage::Rows(Box::new(RowWalk {
                    epoch: *epoch,
                    next: RowPosition::start_of(self.partition, 0),
                    known: reader.known_leaves(*epoch, self.partition)?,
                    computed: Leaves::empty(reader.shared.options.bucket_count),
                }));
                Ok(())
            }
            Stage::Rows(walk) => self.look_at_rows(reader, walk.clone(), looks_max, step),
            Stage::Done => Ok(()),
        }
    }

    /// A file holds records of many partitions. The files are dealt out by their numbers to the
    /// partitions that are held, so a pass checks each file once, spread over its time.
    fn share_of_files(&self, reader: &StoreReader) -> Result<Vec<FileId>, StoreError> {
        let ledger = reader.ledger();
        let held: Vec<PartitionId> = ledger
            .partitions()
            .filter(|(_, entry)| entry.state == PartitionState::Held)
            .map(|(partition, _)| partition)
            .collect();
        let mut files = reader.shared.engine.scrubbing().files()?;
        files.retain(|file| {
            let index = file.0.checked_rem(held.len() as u64);
            index.is_some_and(|index| held[index as usize] == self.partition)
        });
        Ok(files)
    }

    fn check_next_file(
        &mut self,
        reader: &StoreReader,
        mut left: Vec<FileId>,
        step: &mut ScrubStep,
    ) -> Result<(), StoreError> {
        let Some(file) = left.pop() else {
            let after = bookmark::read(&*reader.shared.disk, self.partition);
            self.has_bookmark = after.is_some();
            self.stage = Stage::Records { after };
            return Ok(());
        };
        if !reader.shared.engine.scrubbing().take_scrubbed(file) {
            step.check_file(reader, file)?;
        }
        self.stage = Stage::Files { left };
        Ok(())
    }

    fn look_at_records(
        &mut self,
        reader: &StoreReader,
        after: Option<Bytes>,
        looks_max: usize,
        step: &mut ScrubStep,
    ) -> Result<(), StoreError> {
        // The pages before this one have been compared with the other replicas.
        if let Some(checked) = &after
            && self.scope == Scope::Everything
            && self.pages_since_bookmark >= PAGES_PER_BOOKMARK
        {
            bookmark::write(&*reader.shared.disk, self.partition, checked);
            self.has_bookmark = true;
            self.pages_since_bookmark = 0;
        }
        self.pages_since_bookmark += 1;
        // Before the records: what they lack has not been settled then.
        let entry = reader.ledger().partition(self.partition).clone();
        let (records, more) =
            reader.scrub_page(self.partition, after.as_deref(), looks_max, STEP_BYTES)?;
        step.looked_at += records.len().max(1) as u64;
        let last = records.last().filter(|_| more);
        let last = last.map(|last| Bytes::copy_from_slice(&last.key));
        let of = RangeOf {
            settled: entry.settled,
            chain: entry.chain,
            left_out_ms: self.options.left_out_ms,
            after,
            up_to: last.clone(),
        };
        let mut leaves = Leaves::empty(reader.shared.options.bucket_count);
        for record in &records {
            step.record_bytes += record.encoded_len() as u64;
            if !has_passed(of.settled, record.epoch) {
                continue;
            }
            if is_dead(record, self.options.dead_by_ms) {
                step.findings.push(ScrubFinding::Dead(as_dead(record)));
            }
            if of.counts(record) {
                let row = reader.settled_row(self.partition, record);
                leaves.add(row.bucket, row.hash(reader.shared.options.row_seed));
            }
        }
        self.stage = match (&self.scope, &last) {
            (Scope::Records { .. }, None) => Stage::Done,
            (Scope::Records { up_to: Some(end) }, Some(last)) if last >= end => Stage::Done,
            (_, Some(_)) => Stage::Records { after: last },
            (_, None) => rows_behind(reader, self.partition, Epoch(0)),
        };
        if of.settled > Epoch(0) {
            step.range = Some(SettledRange { of, leaves });
        }
        Ok(())
    }

    fn compare_hashes(
        &self,
        reader: &StoreReader,
        walk: &RowWalk,
        step: &mut ScrubStep,
    ) -> Result<(), StoreError> {
        let epoch = walk.epoch;
        let computed = &walk.computed;
        // What was merged meanwhile explains a difference.
        if let Some(known) = &walk.known
            && known != computed
            && reader.known_leaves(epoch, self.partition)? == walk.known
            && !is_settled(reader, self.partition, epoch)
        {
            let differs = |bucket: &usize| {
                known.hashes[*bucket] != computed.hashes[*bucket]
                    || known.rows[*bucket] != computed.rows[*bucket]
            };
            let buckets = (0..known.hashes.len()).filter(differs);
            step.findings.push(ScrubFinding::HashesDiffer {
                epoch,
                buckets: buckets.map(|bucket| bucket as u16).collect(),
            });
        }
        Ok(())
    }

    /// Hashes a page of rows, and looks for the record of each.
    fn look_at_rows(
        &mut self,
        reader: &StoreReader,
        mut walk: Box<RowWalk>,
        looks_max: usize,
        step: &mut ScrubStep,
    ) -> Result<(), StoreError> {
        let epoch = walk.epoch;
        let scope = RowScope::of(epoch, self.partition);
        let page = reader.row_page(&scope, walk.next.clone(), looks_max, STEP_BYTES)?;
        let next = page.next();
        step.looked_at += page.rows.len().max(1) as u64;
        walk.computed.add_all(&reader.leaves_of(&page.rows));
        if next.is_none() {
            self.compare_hashes(reader, &walk, step)?;
        }
        for row in page.rows {
            let current = match reader.get_uncached(&row.key) {
                // The walk over the records has reported it.
                Err(error) if error.is_damage() => continue,
                current => current?,
            };
            step.record_bytes += current.as_ref().map_or(0, Record::encoded_len) as u64;
            let is_there = current.is_some_and(|current| current.version >= row.version);
            if !is_there && !is_settled(reader, self.partition, epoch) {
                // Else what comes back would be taken for what is there.
                reader.shared.cache.forget(&row.key);
                let tables = &mut *reader.shared.tables.write();
                let segment = tables.active.segment();
                tables.summary.note_loss(segment, self.partition, &row.key);
                step.findings.push(ScrubFinding::Lost { epoch, row });
            }
        }
        self.stage = match next {
            Some(next) if !is_settled(reader, self.partition, epoch) => {
                walk.next = next;
                Stage::Rows(walk)
            }
            _ => rows_behind(reader, self.partition, epoch),
        };
        Ok(())
    }
}

/// Of the epochs behind this one, and behind the watermark, the next that has rows.
fn rows_behind(reader: &StoreReader, partition: PartitionId, epoch: Epoch) -> Stage {
    let ledger = reader.ledger();
    let settled = ledger.partition(partition).settled;
    let behind = settled.max(ledger.rows_lost(partition)).max(epoch);
    let next = reader.shared.tables.read().index.next_behind(behind);
    next.map_or(Stage::Done, Stage::Epoch)
}

/// Whether an epoch has been settled or has lost its index meanwhile: then its rows, and its dead
/// records, may be gone.
fn is_settled(reader: &StoreReader, partition: PartitionId, epoch: Epoch) -> bool {
    let ledger = reader.ledger();
    let entry = ledger.partition(partition);
    let without_rows = entry.settled.max(ledger.rows_lost(partition));
    entry.state != PartitionState::Held || has_passed(without_rows, epoch)
}

impl RangeOf {
    /// Whether a record of the partition belongs to what is summed up, as far as it is within the
    /// keys.
    fn counts(&self, record: &Record) -> bool {
        has_passed(self.settled, record.epoch) && !is_dead(record, self.left_out_ms)
    }

    fn is_within(&self, key: &[u8]) -> bool {
        self.up_to.as_ref().is_none_or(|up_to| key <= &up_to[..])
    }
}

impl StoreReader {
    /// Reads about `looks_max` records of a range. The rows are those of `buckets`, or all if that
    /// is empty. `None` if this replica has another watermark or chain, or lacks the partition.
    ///
    /// # Errors
    /// As [`StoreReader::get`].
    pub fn settled_rows(
        &self,
        partition: PartitionId,
        of: &RangeOf,
        buckets: &[u16],
        looks_max: usize,
    ) -> Result<Option<SettledRows>, StoreError> {
        // Before the records: what they lack has not been settled then.
        let ledger = self.ledger();
        let entry = ledger.partition(partition);
        let is_its_past = (entry.settled, entry.chain) == (of.settled, of.chain);
        if entry.state != PartitionState::Held || !is_its_past {
            return Ok(None);
        }
        let mut found = SettledRows::default();
        let mut after = of.after.clone();
        let mut looks_left = looks_max.max(1);
        loop {
            let limit = looks_left.min(RANGE_PAGE_RECORDS);
            let (records, more) =
                self.scrub_page(partition, after.as_deref(), limit, RANGE_PAGE_BYTES)?;
            looks_left = looks_left.saturating_sub(records.len());
            for record in records.iter().filter(|record| of.is_within(&record.key)) {
                found.records += 1;
                if of.counts(record) {
                    let row = self.settled_row(partition, record);
                    if buckets.is_empty() || buckets.contains(&row.bucket) {
                        found.rows.push(row);
                    }
                } else if has_passed(of.settled, record.epoch) {
                    found.left_out.push(as_dead(record));
                }
            }
            let is_before_end = |key| of.up_to.as_ref().is_none_or(|up_to| key < up_to);
            let last = records
                .last()
                .filter(|last| more && is_before_end(&last.key));
            let Some(last) = last else {
                return Ok(Some(found));
            };
            let last = Bytes::copy_from_slice(&last.key);
            if looks_left == 0 {
                found.next = Some(last);
                return Ok(Some(found));
            }
            after = Some(last);
        }
    }

    fn settled_row(&self, partition: PartitionId, record: &Record) -> IndexRow {
        IndexRow::of(partition, self.shared.options.bucket_count, record)
    }

    /// What such rows, all of one partition, sum up to.
    pub fn leaves_of(&self, rows: &[IndexRow]) -> Leaves {
        let options = &self.shared.options;
        Leaves::of(rows, options.bucket_count, options.row_seed)
    }
}

impl Store {
    /// Relies no more on what is known in memory of an epoch's hashes in a partition: they are
    /// rebuilt from the rows, which are the truth, when somebody asks for them.
    ///
    /// # Errors
    /// If the store is poisoned.
    pub fn forget_hashes(
        &mut self,
        partition: PartitionId,
        epoch: Epoch,
    ) -> Result<(), StoreError> {
        self.shared.check_sound()?;
        let forget = IndexChange::Forget { to: epoch };
        let index = &mut self.shared.tables.write().index;
        index.apply(epoch, partition, forget);
        Ok(())
    }
}

fn is_dead(record: &Record, by_ms: u64) -> bool {
    record.kind() == Kind::Tombstone || record.expires_at_ms.is_some_and(|at_ms| at_ms <= by_ms)
}

fn as_dead(record: &Record) -> Dead {
    let is_value = record.kind() != Kind::Tombstone;
    Dead {
        key: Bytes::copy_from_slice(&record.key),
        version: record.version,
        bytes: record.encoded_len(),
        expired_at_ms: record.expires_at_ms.filter(|_| is_value),
    }
}
