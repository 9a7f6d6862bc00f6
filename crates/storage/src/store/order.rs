//! The records of a database enter the store in the order of their batches.
//!
//! A replica that has merged the batches up to some number, and holds nothing else, has a state
//! that the database once had. It is **consistent**, and can continue the database alone. Hints,
//! read repair and anti-entropy copy single records, and would put parts of later batches on top.
//!
//! **Invariants**
//!
//! 1. A copied record is refused ([`Merged::Early`](super::Merged::Early)) unless it belongs to a
//!    batch that this replica has merged or skipped, or to its pending batch.
//! 2. A replica that copies its partition, or does not know what it has missed, takes every record.
//!    It is not consistent before it has merged a batch that is as new as all of them, also
//!    after a [restart](super::unchecked).
//! 3. An epoch is not compared with other replicas while a learned batch of it is not synced.
//! 4. A replica in the middle of an import or a restore is not consistent, also if the load has
//!    ended on the others.
//! 5. Nor is one whose engine has met damage. A damaged file can hold records of any database.

use std::collections::BTreeMap;
use std::sync::Arc;

use mds_protocol::sequence::{Acceptor, Batch, BatchId, Header};
use mds_types::database::{DatabaseCount, database_of, slot_of_database};
use mds_types::slot::{partition_of_slot, slot_of};
use mds_types::{Epoch, Hlc, Record, Version, planted};

use super::shared::Shared;
use super::{Applied, Ledger, PartitionState, Purpose, Store, StoreError, StoreReader, Tables};

/// What a replica holds of a database.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DatabaseState {
    /// The number of the database.
    pub database: u8,
    /// With its pending batch, it is a state that the database once had.
    pub is_consistent: bool,
    /// The ballot under which the replica has accepted its last batch.
    pub ballot: Version,
    /// That batch.
    pub last: BatchId,
    /// The greatest timestamp in that batch.
    pub top: Hlc,
}

/// What a database was after one of its batches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MergedState {
    id: BatchId,
    /// The records of later batches have greater timestamps.
    pub top: Hlc,
    /// See [`Header::flushed_after`].
    pub flushed: Hlc,
    /// See [`Header::legacy_stamp`].
    pub legacy_stamp: Hlc,
    /// See [`Header::keys`].
    pub keys: Option<u64>,
    /// See [`Header::has_indexes`].
    pub has_indexes: bool,
    is_loading: bool,
}

impl MergedState {
    fn after(header: &Header) -> MergedState {
        MergedState {
            id: header.id,
            top: header.top,
            flushed: header.flushed_after(),
            legacy_stamp: header.legacy_stamp,
            keys: header.keys,
            has_indexes: header.has_indexes,
            is_loading: header.is_loading,
        }
    }
}

/// What the store knows of the order of its batches, by slot.
#[derive(Default)]
pub(super) struct Order {
    /// Every write of a database is in a batch, also where this replica has seen none.
    expects_batches: bool,
    /// The state after the last merged batch.
    merged: BTreeMap<u16, MergedState>,
    /// The greatest timestamp of the copied records that came in without a check.
    unchecked: BTreeMap<u16, Hlc>,
    /// The first epoch of the learned batches that are merged and not synced.
    unsynced: BTreeMap<u16, Epoch>,
}

impl Order {
    pub(super) fn note_merged(&mut self, slot: u16, batch: &Batch) {
        self.merged.insert(slot, MergedState::after(batch.header()));
    }

    pub(super) fn note_unchecked(&mut self, slot: u16, stamp: Hlc) {
        let top = self.unchecked.entry(slot).or_default();
        *top = stamp.max(*top);
    }

    /// Whether a record belongs to a batch that the acceptor has merged or skipped, or to its
    /// pending one.
    pub(super) fn is_of_known_batch(
        &self,
        slot: u16,
        acceptor: &Acceptor,
        record: &Record,
    ) -> bool {
        let pending = acceptor.last().get(&record.key);
        record.version.hlc <= self.merged_top(slot, acceptor)
            || pending.is_some_and(|pending| pending.version == record.version)
    }

    pub(super) fn unsynced(&self) -> &BTreeMap<u16, Epoch> {
        &self.unsynced
    }

    /// No committed batch after those that the acceptor has merged has a timestamp up to this one.
    fn merged_top(&self, slot: u16, acceptor: &Acceptor) -> Hlc {
        let Some(pending) = acceptor.pending() else {
            return acceptor.last().header().top;
        };
        // The pending batch may lose to another, but only to one of a higher ballot.
        let before_ballot = Hlc(pending.id().origin.hlc.0.saturating_sub(1));
        before_ballot.max(self.merged.get(&slot).map_or(Hlc(0), |state| state.top))
    }
}

impl Tables {
    /// Whether a copied record is newer than all batches that were merged.
    fn has_copies_ahead(&self, slot: u16) -> bool {
        let acceptor = self.acceptors.get(&slot);
        let merged = acceptor.map(|acceptor| self.order.merged_top(slot, acceptor));
        self.order.unchecked.get(&slot).copied() > merged
    }

    /// Whether copied records are checked against this acceptor.
    fn checks_copies(&self, acceptor: Option<&Acceptor>, state: &PartitionState) -> bool {
        let knows_its_place = match acceptor.filter(|acceptor| !acceptor.is_unused()) {
            Some(acceptor) => acceptor.gap().is_some(),
            None => self.order.expects_batches,
        };
        knows_its_place && *state == PartitionState::Held
    }
}

/// Whether a record is a copy from a batch that this replica has still to get.
pub(super) fn is_early(
    shared: &Shared,
    ledger: &Ledger,
    purpose: Purpose,
    record: &Record,
) -> bool {
    let is_copy = matches!(purpose, Purpose::Hint | Purpose::Repair | Purpose::Sync);
    if !is_copy || database_of(&record.key).is_none() || planted!(EarlyRecordMerged) {
        return false;
    }
    let slot = slot_of(&record.key);
    let entry = ledger.partition(partition_of_slot(slot, shared.options.partition_count));
    let tables = shared.tables.read();
    let acceptor = tables.acceptors.get(&slot);
    let is_known = |acceptor| tables.order.is_of_known_batch(slot, acceptor, record);
    tables.checks_copies(acceptor, &entry.state) && !acceptor.is_some_and(is_known)
}

impl Store {
    /// From now on, a database without a batch takes no copied records either. Call it when the
    /// cluster writes its databases only through sequencers.
    pub fn expect_batches(&mut self) {
        self.shared.tables.write().order.expects_batches = true;
    }

    /// A record of a database has come in another way than in a batch.
    pub(super) fn note_unbatched(&self, record: &Record) {
        let slot = slot_of(&record.key);
        let ledger = self.shared.ledger.get();
        let entry = ledger.partition(partition_of_slot(slot, self.shared.options.partition_count));
        let mut tables = self.shared.tables.write();
        if !tables.checks_copies(tables.acceptors.get(&slot), &entry.state) {
            tables.order.note_unchecked(slot, record.version.hlc);
        }
    }

    /// Records durably which databases have copies that are ahead. The WAL has to be synced.
    pub(super) fn save_unchecked(&mut self) -> Result<(), StoreError> {
        let tables = self.shared.tables.read();
        let mut tops = tables.order.unchecked.clone();
        tops.retain(|slot, _| tables.has_copies_ahead(*slot));
        drop(tables);
        let updated = self.unchecked_cell.update(&*self.shared.disk, tops);
        updated.map_err(|error| self.shared.poison_unless_short(error))
    }

    /// Whether accepting this batch would give a replica without a gap one.
    pub fn would_skip_batches(&self, slot: u16, batch: &Batch) -> bool {
        let ledger = self.shared.ledger.get();
        let entry = ledger.partition(partition_of_slot(slot, self.shared.options.partition_count));
        entry.state == PartitionState::Held
            && self.acceptor(slot).would_skip_batches(batch, entry.settled)
    }

    /// Merges the pending batch if this committed one follows it. It precedes
    /// [`Store::learn_batch`], and [`Store::sync_learned`] has to follow.
    ///
    /// # Errors
    /// As [`Store::commit_batch`].
    pub fn commit_before_learned(
        &mut self,
        slot: u16,
        next: &Batch,
    ) -> Result<Option<Applied>, StoreError> {
        let acceptor = self.acceptor(slot);
        let header = next.header();
        let pending = acceptor.pending();
        let Some(pending) = pending.filter(|pending| pending.id() == header.previous) else {
            return Ok(None);
        };
        if let Some(epoch) = pending.first_epoch() {
            let mut tables = self.shared.tables.write();
            tables.order.unsynced.entry(slot).or_insert(epoch);
        }
        let applied = self.apply_pending(slot, &acceptor, &header.commits)?;
        Ok(Some(applied))
    }

    /// Makes a batch that another replica has merged the pending one, if it is the next. Its epoch
    /// may be closed, like that of any record from another replica.
    ///
    /// # Errors
    /// As [`Store::merge_for`].
    pub fn learn_batch(&mut self, slot: u16, batch: &Arc<Batch>) -> Result<(), StoreError> {
        let Some(next) = self.acceptor(slot).learn(batch) else {
            return Ok(());
        };
        self.check_limits(batch.writes().iter().map(|record| (Purpose::Batch, record)))?;
        self.replace_acceptor(slot, next)
    }

    /// Makes all learned batches durable with one sync.
    ///
    /// # Errors
    /// As [`Store::sync`].
    pub fn sync_learned(&mut self) -> Result<(), StoreError> {
        self.sync()?;
        self.shared.tables.write().order.unsynced.clear();
        Ok(())
    }
}

impl StoreReader {
    /// The state after the last merged batch of a database, if the store has all records of that
    /// state which later batches have not replaced.
    pub fn merged_state(&self, database: u8) -> Option<MergedState> {
        let slot = slot_of_database(database);
        if !self.is_complete(slot) {
            return None;
        }
        let tables = self.shared.tables.read();
        let acceptor = tables.acceptors.get(&slot)?;
        let state = match acceptor.pending() {
            Some(_) => *tables.order.merged.get(&slot)?,
            None => MergedState::after(acceptor.last().header()),
        };
        (state.id == acceptor.applied() && !state.is_loading).then_some(state)
    }

    /// What this replica holds of each database that it has anything of. It reads only memory.
    pub fn databases(&self, databases: DatabaseCount) -> Vec<DatabaseState> {
        let is_intact = self.damaged_partitions().is_none();
        let ledger = self.ledger();
        let tables = self.shared.tables.read();
        let unused = Acceptor::default();
        let state_of = |database: u8| {
            let slot = slot_of_database(database);
            let count = self.shared.options.partition_count;
            let entry = ledger.partition(partition_of_slot(slot, count));
            let acceptor = tables.acceptors.get(&slot).unwrap_or(&unused);
            let is_consistent = entry.state == PartitionState::Held
                && !acceptor.last().header().is_loading
                && (acceptor.is_in_order(entry.settled) || planted!(GapCountsAsConsistent))
                && !tables.has_copies_ahead(slot);
            let has_nothing =
                entry.state == PartitionState::Absent || is_consistent && acceptor.is_unused();
            (!has_nothing).then(|| DatabaseState {
                database,
                is_consistent: is_consistent && is_intact,
                ballot: acceptor.position().0,
                last: acceptor.last().id(),
                top: acceptor.last().header().top,
            })
        };
        databases.all().filter_map(state_of).collect()
    }
}
