//! Orders about epochs and partitions: what is to be promised, and how the store is told.
//!
//! Each costs a synced write of the ledger, for which all records wait; so those of a kind
//! that wait are joined.

use bytes::Bytes;
use mds_protocol::verification;
use mds_storage::IndexRow;
use mds_storage::pace::Unpaced;
use mds_storage::store::{
    Checkpoint, Dead, PartitionState, SettleOutcome, SettledRecords, Settlement, StoreError,
};
use mds_types::{Epoch, PartitionId, TopologyVersion};

use super::{StoreDone, StoreIo};
use crate::sync_io::{self, RootOf, SyncAnswer, SyncQuery};

/// Rows that are kept with one synced write, at most: records that come wait for it.
pub const ROWS_JOINED_MAX: usize = 512;

/// Something to promise, or to do, about epochs and partitions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LedgerOrder {
    /// Take no client's write and no hint of this epoch and earlier ones any more.
    Close(Epoch),
    /// Remember that this version of the rings is acknowledged.
    Acknowledge(TopologyVersion),
    /// Raise watermarks: all other replicas were seen to have these roots. By partition, then by
    /// epoch, without gaps.
    Settle(Vec<RootOf>),
    /// Another replica has settled these, up to this epoch with this chain: follow, if this
    /// replica's own chain is the same; else the partition is wrong here.
    Follow(Vec<Settlement>),
    /// These partitions are verified by a full repair up to these epochs.
    BeginFullRepairs(Vec<(PartitionId, Epoch)>),
    /// Raise watermarks: a full repair has verified these.
    FinishFullRepairs(Vec<Settlement>),
    /// These streams end with these lower watermarks and chains.
    LowerStreams(Vec<Settlement>),
    /// Keep rows of versions that something newer has superseded here, in these epochs.
    Rows(Vec<(Epoch, IndexRow)>),
    /// Remove all that is here of these partitions.
    Wipe(Vec<PartitionId>),
    /// These absent partitions are to be filled from replicas with these watermarks and chains.
    BeginStreams(Vec<Settlement>),
    /// These streams have come up to and including these keys.
    AdvanceStreams(Vec<(PartitionId, Bytes)>),
    /// A refill or a full repair resumes from here.
    Checkpoint(PartitionId, Checkpoint),
    /// Ingest the settled records of copies. [`StoreDone::ingested`] has the outcome.
    Ingest(Vec<SettledRecords>),
    /// Everything of these streams has come.
    FinishStreams(Vec<PartitionId>),
    /// Collect these dead records, which a scrub has found, as far as they may go.
    CollectDead {
        /// All of one partition.
        partition: PartitionId,
        /// The records.
        dead: Vec<Dead>,
        /// Values that had expired at this time are dead, milliseconds since 1970.
        dead_by_ms: u64,
    },
    /// Rebuild an epoch's hashes from its rows when they are asked for.
    ForgetHashes(PartitionId, Epoch),
}

impl LedgerOrder {
    /// Takes in the order that follows this one, if that is of its kind; else gives it back.
    pub(super) fn join(&mut self, next: LedgerOrder) -> Option<LedgerOrder> {
        match (self, next) {
            (LedgerOrder::Rows(all), LedgerOrder::Rows(more))
                if all.len() + more.len() <= ROWS_JOINED_MAX =>
            {
                all.extend(more);
            }
            (LedgerOrder::Follow(all), LedgerOrder::Follow(more)) => all.extend(more),
            (LedgerOrder::Wipe(all), LedgerOrder::Wipe(more)) => all.extend(more),
            (LedgerOrder::BeginStreams(all), LedgerOrder::BeginStreams(more)) => all.extend(more),
            (LedgerOrder::AdvanceStreams(all), LedgerOrder::AdvanceStreams(more)) => {
                all.extend(more);
            }
            (LedgerOrder::FinishStreams(all), LedgerOrder::FinishStreams(more)) => all.extend(more),
            (_, next) => return Some(next),
        }
        None
    }
}

impl StoreIo {
    pub(super) fn carry_out(
        &mut self,
        order: LedgerOrder,
        done: &mut StoreDone,
    ) -> Result<(), StoreError> {
        match order {
            LedgerOrder::Close(epoch) => self.store.close_epochs(epoch),
            LedgerOrder::Acknowledge(version) => self.store.acknowledge_topology(version),
            LedgerOrder::Settle(roots) => {
                let refused = done.settled.insert(Vec::new());
                let (settlements, others) = self.still_equal(&roots)?;
                refused.extend(others);
                self.settle(&settlements, done)
            }
            LedgerOrder::Follow(others) => self.follow(&others, done),
            LedgerOrder::BeginFullRepairs(targets) => self.store.begin_full_repairs(&targets),
            LedgerOrder::FinishFullRepairs(settlements) => {
                done.fully_repaired += raised(&self.store.finish_full_repairs(&settlements)?);
                Ok(())
            }
            LedgerOrder::LowerStreams(streams) => self.store.lower_streams(&streams),
            LedgerOrder::Rows(rows) => self.store.merge_rows(&rows).map(drop),
            LedgerOrder::Wipe(partitions) => {
                self.wants_wiping = true;
                self.store.begin_wipe(&partitions)
            }
            LedgerOrder::BeginStreams(streams) => self.store.begin_streams(&streams),
            LedgerOrder::AdvanceStreams(streams) => self.store.advance_streams(&streams),
            LedgerOrder::Checkpoint(partition, checkpoint) => {
                self.store.set_checkpoint(partition, checkpoint)
            }
            LedgerOrder::Ingest(run) => {
                if !(self.has_room_for_copies() && self.store.begin_ingestion(run)) {
                    done.ingested = Some(false);
                }
                Ok(())
            }
            LedgerOrder::FinishStreams(partitions) => self.store.finish_streams(&partitions),
            LedgerOrder::CollectDead {
                partition,
                dead,
                dead_by_ms,
            } => {
                let settled = self.store.reader().ledger().partition(partition).settled;
                let floor = self.floors.floor(Epoch(settled.0 + 1));
                let collected = self.store.collect_dead(&dead, floor, dead_by_ms)?;
                done.collected += collected.removed;
                Ok(())
            }
            LedgerOrder::ForgetHashes(partition, epoch) => {
                self.store.forget_hashes(partition, epoch)
            }
        }
    }

    /// The settlements that these roots are, as far as the store's own roots are the same; and the
    /// pairs of which they are not.
    #[expect(
        clippy::type_complexity,
        reason = "two lists, named in the sentence above"
    )]
    pub(super) fn still_equal(
        &self,
        roots: &[RootOf],
    ) -> Result<(Vec<Settlement>, Vec<(PartitionId, Epoch)>), StoreError> {
        let reader = self.store.reader();
        let ledger = reader.ledger();
        let mut settlements: Vec<Settlement> = Vec::new();
        let mut others = Vec::new();
        for root in roots {
            let RootOf {
                partition, epoch, ..
            } = *root;
            let last = settlements
                .last()
                .filter(|last| last.partition == partition);
            let entry = ledger.partition(partition);
            let (settled, chain) = match last {
                Some(last) => (last.epoch, last.chain),
                None => (entry.settled, entry.chain),
            };
            if epoch.0 != settled.0 + 1 {
                // It was settled meanwhile, or follows on one that was refused.
                continue;
            }
            let query = SyncQuery::Roots(vec![(partition, epoch)]);
            let own = sync_io::answer(&reader, &query, &Unpaced)?;
            if own != SyncAnswer::Roots(vec![*root]) {
                others.push((partition, epoch));
                continue;
            }
            settlements.push(Settlement {
                partition,
                epoch,
                chain: verification::chain(chain, epoch, root.root),
            });
        }
        Ok((settlements, others))
    }

    pub(super) fn settle(
        &mut self,
        settlements: &[Settlement],
        done: &mut StoreDone,
    ) -> Result<(), StoreError> {
        done.settled_count += raised(&self.store.settle(settlements)?);
        Ok(())
    }

    pub(super) fn follow(
        &mut self,
        others: &[Settlement],
        done: &mut StoreDone,
    ) -> Result<(), StoreError> {
        let reader = self.store.reader();
        let ledger = reader.ledger();
        let mut equal: Vec<Settlement> = Vec::new();
        for other in others {
            let entry = ledger.partition(other.partition);
            let is_known = |known: &Settlement| known.partition == other.partition;
            if entry.state != PartitionState::Held
                || entry.settled >= other.epoch
                || equal.iter().any(is_known)
            {
                continue;
            }
            match sync_io::chain_up_to(&reader, other.partition, other.epoch)? {
                Some(own) if own == other.chain => equal.push(*other),
                Some(_) => done.wrong.push(other.partition),
                None => {}
            }
        }
        self.settle(&equal, done)
    }
}

/// How many watermarks were raised.
fn raised(outcomes: &[SettleOutcome]) -> u64 {
    let is_raised = |outcome: &&SettleOutcome| **outcome == SettleOutcome::Raised;
    outcomes.iter().filter(is_raised).count() as u64
}
