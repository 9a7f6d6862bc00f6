//! The acceptor of a database's sequencer: its promise and its last batch, in the WAL.
//!
//! The rules are those of [`mds_protocol::sequence`]. A sequence is named by the slot of its keys.
//! Every step appends the acceptor's whole new state, so recovery repeats no decision:
//!
//! ```text
//! batch frame       is first 1 | a part of the batch
//! sequence frame    slot 2 | flags 1 | the acceptor
//! ```
//!
//! **Invariants**
//!
//! 1. A pending batch is in the newest WAL segment and in memory, and not in the tables. Its
//!    records are written once: committing it only appends a frame that says so.
//! 2. A batch is accepted only in open epochs, and its epochs are not compared with other replicas
//!    while it is pending ([`StoreReader::closed_in`]).
//! 3. No Paxos promise on a key keeps a committed record out.
//! 4. A wipe keeps the promise and the last batch.
//! 5. A read error drops no record of a committed batch, since this may be its only copy. The batch
//!    stays pending.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use mds_disk::frame::FrameEncoder;
use mds_protocol::sequence::{Acceptor, Batch, Commits};
use mds_types::database::database_of;
use mds_types::slot::{partition_of_slot, slot_of};
use mds_types::{DecodeError, Epoch, Hlc, PartitionId, Record, TopologyVersion, Version, planted};

use super::judge::What;
use super::order::Order;
use super::{Merged, PartitionState, Purpose, Store, StoreError, StoreReader};
use crate::ledger::has_passed;
use crate::log::{BATCH_FRAME, SEQUENCE_FRAME};

/// The bytes of a batch in one frame, at most.
const PART_BYTES_MAX: usize = 16 * 1024 * 1024;

/// More than a sequence frame needs.
const STATE_BYTES: usize = 256;

/// The flags of a sequence frame: the batch frames before it hold the acceptor's new last batch.
const TAKES_BATCH: u8 = 1;
/// The records of the pending batch have entered the table.
const APPLIES: u8 = 2;

/// The acceptors of a store, by slot.
pub type Acceptors = BTreeMap<u16, Acceptor>;

/// Why an acceptor has refused a prepare or a batch. Nothing was done.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SequenceRefusal {
    /// The ballot has to exceed this version.
    Outvoted(Version),
    /// An epoch of the batch is closed.
    EpochClosed,
    /// The partition is absent, or is being wiped.
    NotHere,
    /// The replica has to merge earlier batches first.
    Lagging,
}

/// A batch that was merged, and what became of each of its records.
pub type Applied = (Arc<Batch>, Vec<Merged>);

fn put_frames(encoder: &mut FrameEncoder, slot: u16, acceptor: &Acceptor, flags: u8) {
    // Neither kind of frame can be too long.
    if flags & TAKES_BATCH != 0 {
        for (index, part) in acceptor.last().bytes().chunks(PART_BYTES_MAX).enumerate() {
            let _ = encoder.push_with(BATCH_FRAME, |out| {
                out.put_u8((index == 0).into());
                out.put_slice(part);
            });
        }
    }
    let _ = encoder.push_with(SEQUENCE_FRAME, |out| {
        out.put_u16_le(slot);
        out.put_u8(flags);
        acceptor.put(out);
    });
}

fn check_readable(outcomes: &[Merged]) -> Result<(), StoreError> {
    match outcomes.contains(&Merged::Unreadable) {
        true => Err(StoreError::BatchDeferred),
        false => Ok(()),
    }
}

/// The acceptors as recovery rebuilds them from a segment.
#[derive(Default)]
pub(super) struct Replay {
    pub(super) acceptors: Acceptors,
    pub(super) order: Order,
    parts: Vec<Bytes>,
}

impl Replay {
    /// A record was logged by itself, and not within a batch.
    pub(super) fn on_record(&mut self, record: &Record) {
        if database_of(&record.key).is_none() {
            return;
        }
        let slot = slot_of(&record.key);
        let is_known = |acceptor| self.order.is_of_known_batch(slot, acceptor, record);
        if !self.acceptors.get(&slot).is_some_and(is_known) {
            self.order.note_unchecked(slot, record.version.hlc);
        }
    }

    pub(super) fn on_batch_frame(&mut self, mut payload: Bytes) {
        // The parts before a first one belong to an append that a crash has torn.
        if payload.try_get_u8() == Ok(1) {
            self.parts.clear();
        }
        self.parts.push(payload);
    }

    /// Returns the batch whose records enter the table here.
    pub(super) fn on_sequence_frame(
        &mut self,
        mut payload: Bytes,
    ) -> Result<Option<Arc<Batch>>, DecodeError> {
        let (Ok(slot), Ok(flags)) = (payload.try_get_u16_le(), payload.try_get_u8()) else {
            return Err(DecodeError::Truncated("sequence frame"));
        };
        let acceptor = self.acceptors.entry(slot).or_default();
        let before = acceptor.last().clone();
        let last = match flags & TAKES_BATCH {
            0 => before.clone(),
            _ => Arc::new(Batch::decode(self.parts.concat().into())?),
        };
        *acceptor = Acceptor::decode(payload, last)?;
        if acceptor.pending().is_none() {
            self.order.note_merged(slot, acceptor.last());
        }
        Ok((flags & APPLIES != 0).then_some(before))
    }
}

impl Store {
    /// The state of a sequence.
    pub fn acceptor(&self, slot: u16) -> Acceptor {
        let tables = self.shared.tables.read();
        tables.acceptors.get(&slot).cloned().unwrap_or_default()
    }

    /// Records durably that the promises and batches of these sequences are lost.
    pub(super) fn forget_acceptors(&mut self, slots: &[u16]) -> Result<(), StoreError> {
        for slot in slots {
            self.replace_acceptor(*slot, Acceptor::forgotten())?;
        }
        self.sync()
    }

    /// Replaces a forgotten acceptor, and no other. It must not be used before [`Store::sync`].
    ///
    /// # Errors
    /// As [`Store::merge_for`].
    pub fn adopt_acceptor(&mut self, slot: u16, next: &Acceptor) -> Result<(), StoreError> {
        match self.acceptor(slot).is_forgotten() {
            true => self.replace_acceptor(slot, next.clone()),
            false => Ok(()),
        }
    }

    pub(super) fn replace_acceptor(&mut self, slot: u16, next: Acceptor) -> Result<(), StoreError> {
        self.make_room_for_promises(next.last().bytes().len() + STATE_BYTES)?;
        self.log_acceptor(slot, &next, TAKES_BATCH)?;
        self.shared.tables.write().acceptors.insert(slot, next);
        Ok(())
    }

    /// Promises a ballot. The promise must not be sent before [`Store::sync`].
    ///
    /// # Errors
    /// As [`Store::merge_for`].
    pub fn prepare_sequence(
        &mut self,
        slot: u16,
        ballot: Version,
    ) -> Result<Result<(), SequenceRefusal>, StoreError> {
        let next = match self.acceptor(slot).prepare(ballot) {
            Ok(next) => next,
            Err(top) => return Ok(Err(SequenceRefusal::Outvoted(top))),
        };
        if !planted!(SequencePromiseForgotten) {
            self.make_room_for_promises(STATE_BYTES)?;
            self.log_acceptor(slot, &next, 0)?;
        }
        self.shared.tables.write().acceptors.insert(slot, next);
        Ok(Ok(()))
    }

    /// Merges the pending batch if these commits include it. It is durable already, so nothing has
    /// to be synced.
    ///
    /// # Errors
    /// As [`Store::merge_for`], or [`StoreError::BatchDeferred`]. The batch is still pending then.
    pub fn commit_batch(
        &mut self,
        slot: u16,
        commits: &Commits,
    ) -> Result<Option<Applied>, StoreError> {
        let acceptor = self.acceptor(slot);
        let batch = acceptor.committed_by(commits);
        let apply = |_| self.apply_pending(slot, &acceptor, commits);
        batch.map(apply).transpose()
    }

    /// As [`Store::commit_batch`], by the commits in the next batch. It precedes
    /// [`Store::accept_batch`].
    ///
    /// # Errors
    /// As there.
    pub fn commit_before(
        &mut self,
        slot: u16,
        next: &Batch,
    ) -> Result<Option<Applied>, StoreError> {
        let acceptor = self.acceptor(slot);
        let batch = acceptor.committed_before(next);
        let apply = |_| self.apply_pending(slot, &acceptor, &next.header().commits);
        batch.map(apply).transpose()
    }

    /// Accepts a batch. The answer must not be sent before [`Store::sync_promises`].
    ///
    /// # Errors
    /// As [`Store::merge_for`].
    pub fn accept_batch(
        &mut self,
        slot: u16,
        (ballot, ring): (Version, TopologyVersion),
        batch: &Arc<Batch>,
    ) -> Result<Result<(), SequenceRefusal>, StoreError> {
        let next = match self.acceptor(slot).accept(ballot, ring, batch) {
            Ok(Some(next)) => next,
            Ok(None) => return Ok(Ok(())),
            Err(top) => return Ok(Err(SequenceRefusal::Outvoted(top))),
        };
        let ledger = self.shared.ledger.get();
        let partition = partition_of_slot(slot, self.shared.options.partition_count);
        if !ledger.partition(partition).is_indexed() {
            return Ok(Err(SequenceRefusal::NotHere));
        }
        let is_closed = |epoch| has_passed(ledger.closed, epoch);
        if batch.first_epoch().is_some_and(is_closed) && !planted!(BatchInClosedEpoch) {
            return Ok(Err(SequenceRefusal::EpochClosed));
        }
        self.check_limits(batch.writes().iter().map(|it| (Purpose::Batch, it)))?;
        self.make_room_for_promises(batch.bytes().len() + STATE_BYTES)?;
        self.log_acceptor(slot, &next, TAKES_BATCH)?;
        self.shared.tables.write().acceptors.insert(slot, next);
        planted!(BatchVisibleAtOnce => drop(self.merge(batch.writes())));
        Ok(Ok(()))
    }

    pub(super) fn apply_pending(
        &mut self,
        slot: u16,
        acceptor: &Acceptor,
        commits: &Commits,
    ) -> Result<Applied, StoreError> {
        let (batch, mut next) = (acceptor.last(), acceptor.applied_by(commits));
        self.shared.check_sound()?;
        self.make_room_for_promises(STATE_BYTES)?;
        let merges = batch.writes().iter().map(|record| (Purpose::Batch, record));
        self.replaced.clear();
        let judged = self.judge(merges.clone(), &[])?;
        check_readable(&judged.outcomes)?;
        let outcomes = if judged.outcomes.iter().all(|it| *it == Merged::Applied) {
            self.log_acceptor(slot, &next, APPLIES)?;
            let mut tables = self.shared.tables.write();
            tables.enter(&judged.accepted, batch.encoded_writes(), &mut self.replaced);
            drop(tables);
            let records = judged.accepted.iter().filter(|it| it.what == What::Record);
            self.note_kept(merges, &judged.outcomes, records.map(|it| it.replaced));
            self.shared.count_merges(&judged.outcomes);
            judged.outcomes
        } else {
            // Hints have brought some of its records or newer ones, so only the others are logged.
            let outcomes = self.merge_each(merges, &[])?;
            check_readable(&outcomes)?;
            if !outcomes.iter().all(|it| it.is_there()) {
                next = next.with_gap();
            }
            self.log_acceptor(slot, &next, 0)?;
            outcomes
        };
        // Other replicas may settle the epoch as soon as the batch is not pending any more.
        let closed = self.shared.ledger.get().closed;
        if batch.first_epoch().is_some_and(|it| has_passed(closed, it)) {
            let is_held_back = self
                .shared
                .tables
                .read()
                .order
                .unsynced()
                .contains_key(&slot);
            if !is_held_back {
                self.sync()?;
            }
        }
        let tables = &mut *self.shared.tables.write();
        tables.order.note_merged(slot, batch);
        tables.acceptors.insert(slot, next);
        Ok((batch.clone(), outcomes))
    }

    fn log_acceptor(&mut self, slot: u16, next: &Acceptor, flags: u8) -> Result<(), StoreError> {
        self.shared.check_sound()?;
        let batch_bytes = usize::from(flags & TAKES_BATCH) * next.last().bytes().len();
        let mut encoder = self.log.encoder(batch_bytes + STATE_BYTES);
        put_frames(&mut encoder, slot, next, flags);
        self.append_unsynced(&encoder.finish())
    }

    /// Appends all acceptors, for the beginning of a segment.
    pub(super) fn put_acceptors(&self, encoder: &mut FrameEncoder) {
        for (slot, acceptor) in &self.shared.tables.read().acceptors {
            put_frames(encoder, *slot, acceptor, TAKES_BATCH);
        }
    }

    /// The bytes of the WAL segment that the next one would not begin with again.
    pub(super) fn segment_bytes(&self) -> u64 {
        let tables = self.shared.tables.read();
        let batches = tables.acceptors.values().map(|it| it.last().bytes().len());
        self.log.len().saturating_sub(batches.sum::<usize>() as u64)
    }

    /// These partitions are about to lose their records.
    pub(super) fn open_gaps(&mut self, partitions: &[PartitionId]) -> Result<(), StoreError> {
        let count = self.shared.options.partition_count;
        for (slot, acceptor) in self.reader().acceptors() {
            if partitions.contains(&partition_of_slot(slot, count)) && !planted!(WipeLeavesNoGap) {
                let next = acceptor.with_gap();
                self.log_acceptor(slot, &next, 0)?;
                self.shared.tables.write().acceptors.insert(slot, next);
            }
        }
        Ok(())
    }

    /// What Paxos on single keys and plain writes have left at the keys with this prefix: a version
    /// that none of them exceeds, and the keys that have a write intent.
    ///
    /// For records the store knows only a bound, which may lie seconds in the future. It counts
    /// only if there are any, because the sequencer's timestamps continue from the result.
    pub fn rounds_at(&self, prefix: &[u8], has_records: bool) -> (Version, BTreeSet<Bytes>) {
        let promised = self
            .promises
            .iter()
            .filter(|(it, _)| it.starts_with(prefix));
        let top = promised.map(|(_, promise)| promise.ballot).max();
        let tables = self.shared.tables.read();
        let keys = tables.intents.iter().flat_map(|intent| &intent.keys);
        let keys = keys.filter(|key| key.starts_with(prefix)).cloned();
        let top = top
            .max(self.history.greatest().filter(|_| has_records))
            .unwrap_or_default();
        (top, keys.collect())
    }

    /// Drops the promises and write intents on the keys with this prefix. A restart may bring them
    /// back.
    pub fn end_rounds_at(&mut self, prefix: &[u8]) {
        self.promises.retain(|key, _| !key.starts_with(prefix));
        let intents = &mut self.shared.tables.write().intents;
        intents.retain(|key, _| !key.starts_with(prefix));
    }
}

impl StoreReader {
    /// The state of all sequences that this replica has taken part in.
    pub fn acceptors(&self) -> Acceptors {
        self.shared.tables.read().acceptors.clone()
    }

    /// Whether the record of a key may be older than its last committed write: the pending batch
    /// changes the key, or records from before the first batch are not verified yet. Ask this
    /// *before* reading the key. It also returns [`StoreReader::flushed`] of the same moment.
    pub fn needs_sequencer(&self, slot: u16, key: &[u8]) -> (bool, Hlc) {
        let ledger = self.ledger();
        self.needs_sequencer_in(&self.shared.tables.read(), &ledger, slot, key)
    }

    /// The ledger has to be older than the lock on the tables.
    pub(super) fn needs_sequencer_in(
        &self,
        tables: &super::Tables,
        ledger: &super::Ledger,
        slot: u16,
        key: &[u8],
    ) -> (bool, Hlc) {
        let settled = ledger.partition(self.partition_of_slot(slot)).settled;
        let Some(acceptor) = tables.acceptors.get(&slot) else {
            return (false, Hlc(0));
        };
        let is_changed = acceptor.pending().is_some_and(|it| {
            it.get(key).is_some() || it.header().is_flush && !planted!(PendingFlushIgnored)
        });
        let has_legacy = acceptor.last().header().legacy_epoch > settled;
        (is_changed || has_legacy, acceptor.flushed())
    }

    /// The timestamp of the last flush of a sequence that this replica knows to be committed.
    pub fn flushed(&self, slot: u16) -> Hlc {
        let tables = self.shared.tables.read();
        tables
            .acceptors
            .get(&slot)
            .map_or(Hlc(0), Acceptor::flushed)
    }

    /// Whether a sequencer may count this key, so that only a batch may delete it.
    pub(super) fn is_sequenced(&self, key: &[u8]) -> bool {
        self.shared
            .tables
            .read()
            .acceptors
            .contains_key(&slot_of(key))
    }

    /// The records of these keys, with those of the pending batch if these commits include it. It
    /// stops after the record that exceeds `bytes_max`. A record that cannot be read is `None`, and
    /// an absent one `Some(None)`.
    ///
    /// # Errors
    /// If the whole store has failed.
    pub fn get_committed(
        &self,
        (slot, commits): (u16, &Commits),
        keys: &[Bytes],
        mut bytes_max: usize,
    ) -> Result<Vec<Option<Option<Record>>>, StoreError> {
        let acceptor = self.shared.tables.read().acceptors.get(&slot).cloned();
        let batch = acceptor.as_ref().and_then(|it| it.committed_by(commits));
        let batch = batch.filter(|_| !planted!(FetchIgnoresPending));
        let mut records = Vec::with_capacity(keys.len());
        for (index, key) in keys.iter().enumerate() {
            if index.is_multiple_of(self.reads_in_flight()) {
                self.warm_if_cold(keys[index..].iter().take(self.reads_in_flight()));
            }
            let pending = batch.and_then(|batch| batch.get(key)).cloned();
            let stored = match self.get(key) {
                Err(error) if error.is_unreadable() => {
                    records.push(None);
                    continue;
                }
                stored => stored?,
            };
            let both = pending.into_iter().chain(stored);
            let record = both.max_by_key(|record| record.version);
            let bytes = record.as_ref().map_or(0, Record::encoded_len);
            records.push(Some(record));
            match bytes_max.checked_sub(bytes) {
                Some(left) => bytes_max = left,
                None => break,
            }
        }
        Ok(records)
    }

    /// Whether this replica has the records of all batches that it has merged or missed.
    pub fn is_complete(&self, slot: u16) -> bool {
        let ledger = self.ledger();
        let entry = ledger.partition(self.partition_of_slot(slot));
        let tables = self.shared.tables.read();
        let acceptor = tables.acceptors.get(&slot);
        entry.state == PartitionState::Held
            && acceptor.is_some_and(|it| it.is_complete(entry.settled))
    }

    /// The last epoch of a partition that admits no new record: it is closed, and no pending batch
    /// belongs to it.
    pub fn closed_in(&self, partition: PartitionId) -> Epoch {
        // In this order: a batch that is accepted later has an open epoch.
        let closed = self.ledger().closed;
        planted!(PendingBatchSettled => return closed);
        let tables = self.shared.tables.read();
        let acceptors = tables.acceptors.iter();
        let is_here = |slot: &u16| self.partition_of_slot(*slot) == partition;
        let here = acceptors.filter(|(slot, _)| is_here(slot));
        let pending = here.filter_map(|(_, acceptor)| acceptor.last().first_epoch());
        let unsynced = tables.order.unsynced().iter();
        let unsynced = unsynced.filter_map(|(slot, epoch)| is_here(slot).then_some(*epoch));
        pending.chain(unsynced).fold(closed, |closed, it| {
            closed.min(Epoch(it.0.saturating_sub(1)))
        })
    }

    fn partition_of_slot(&self, slot: u16) -> PartitionId {
        partition_of_slot(slot, self.shared.options.partition_count)
    }
}
