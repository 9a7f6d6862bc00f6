//! The summary of a store: the [totals] of each keyspace, and an index of [deadlines].
//!
//! Every merge knows the record that it replaces, so both are kept without reading anything. Each
//! memtable has its [`Changes`]. Its flush adds those of the totals to the [checkpoint], and gives
//! those of the index to the engine. A start [replays](replay) them from the WAL.
//!
//! **Invariants**
//!
//! 1. The checkpoint and the changes of the later memtables add up to the current records. If that
//!    is in doubt, readers get no totals, and the partition is [counted](count).
//! 2. The checkpoint includes a segment before the engine gets any of its records. So the engine
//!    still has what the later segments replace.
//! 3. In an indexed partition, the deadline of each current record is in the changes of its
//!    memtable or in the engine. The index may have further entries.
//! 4. Nothing of this reaches the disk below feature level 15, because an older release would not
//!    keep it current. A flush below that level leaves all partitions unindexed.

mod checkpoint;
mod count;
mod deadlines;
mod expired;
mod ingested;
mod replay;
mod totals;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use mds_protocol::sequence::Acceptor;
use mds_types::database::slot_of_database;
use mds_types::{Body, Epoch, Hlc, Kind, PartitionId, Record};

use super::judge::{Accepted, Beneath, What};
use super::shared::Shared;
use super::{Acceptors, StoreError, StoreReader};
use crate::epoch_index::IndexChange;
use crate::table::Entry;

use self::checkpoint::Checkpoint;
use self::deadlines::IndexChanges;
use self::totals::{Group, Share, Sign, Tallies, Tally};

pub(super) use self::count::{Counted, Schedule};
pub use self::deadlines::{Deadline, DuePage};
pub(super) use self::deadlines::{IndexRun, StaleEntries};
pub(super) use self::expired::Spans;
pub use self::expired::Usage;
pub use self::totals::{Describe, Facts, Totals};

/// The totals of a partition by database. `None` is the Cluster keyspace.
pub type PartitionTotals = BTreeMap<Option<u8>, Totals>;

/// Why a store cannot give totals.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NoTotals {
    /// It is still looking up what the records of its WAL have replaced.
    Replaying,
    /// The partition has to be counted first.
    Uncounted,
}

/// What one memtable changes.
#[derive(Default)]
struct Changes {
    tallies: Tallies,
    /// A flush reads them without holding the lock.
    index: Arc<IndexChanges>,
    /// Replayed keys whose record in the engine is not subtracted yet.
    unresolved: Vec<Bytes>,
}

/// Where a replaced record is.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    SameTable,
    Beneath,
}

impl Changes {
    fn add(&mut self, share: &Share, key: impl FnOnce() -> Bytes, acceptors: &Acceptors) {
        self.tallies.apply(share, Sign::Add, acceptors);
        if let Some(entry) = share.index_entry(key) {
            Arc::make_mut(&mut self.index).added.insert(entry);
        }
    }

    fn subtract(
        &mut self,
        share: &Share,
        key: impl FnOnce() -> Bytes,
        place: Place,
        acceptors: &Acceptors,
    ) {
        self.tallies.apply(share, Sign::Subtract, acceptors);
        if let Some(entry) = share.index_entry(key) {
            let index = Arc::make_mut(&mut self.index);
            match place {
                Place::SameTable => drop(index.added.remove(&entry)),
                Place::Beneath => index.removed.push(entry),
            }
        }
    }
}

/// The summary in memory. It changes under the same lock as the memtables.
pub(super) struct Summary {
    describe: Option<Describe>,
    partition_count: u16,
    checkpoint: Checkpoint,
    /// The start has found a checkpoint, which proves the feature level.
    was_saved: bool,
    /// By segment.
    changes: BTreeMap<u64, Changes>,
    ingested: ingested::IngestedKeys,
}

/// The last flush of a database that this replica knows to be committed.
fn flushed(acceptors: &Acceptors, group: Group) -> Hlc {
    let acceptor = |database| acceptors.get(&slot_of_database(database));
    (group.database().and_then(acceptor)).map_or(Hlc(0), Acceptor::flushed)
}

impl Summary {
    /// `accepted`, with the binary form `encoded`, has entered the memtable of `segment`, where it
    /// has replaced `old`.
    pub(super) fn note(
        &mut self,
        segment: u64,
        (accepted, encoded): (&Accepted<'_>, &Bytes),
        old: Option<&Entry>,
        acceptors: &Acceptors,
    ) {
        let Some(describe) = self.describe else {
            return;
        };
        let Accepted {
            record, partition, ..
        } = *accepted;
        let changes = self.changes.entry(segment).or_default();
        // The memtable's memory, because that of the record may belong to something larger.
        let key = || {
            let start = Record::key_offset(encoded);
            encoded.slice(start..start + record.key.len())
        };
        let is_removal = accepted.what == What::Removal;
        let of_unreadable = IndexChange::Forget {
            to: Epoch(u64::MAX),
        };
        if let Some(old) = old {
            let share = Share::of_entry(describe, old);
            changes.subtract(&share, key, Place::SameTable, acceptors);
        } else if let Some(old) = &accepted.beneath {
            let hlc = accepted.replaced.unwrap_or(record.version).hlc;
            let share = Share::of_beneath(describe, (partition, &record.key), hlc, old);
            changes.subtract(&share, key, Place::Beneath, acceptors);
        } else if is_removal || accepted.index == of_unreadable {
            changes.tallies.doubt(Group::of(partition, &record.key));
        } else if self.ingested.may_contain(partition, &record.key) {
            changes.unresolved.push(key());
        }
        if !is_removal {
            changes.add(&Share::of(describe, partition, record), key, acceptors);
        }
    }

    /// The engine has lost a record of this key, which the totals may still include.
    pub(super) fn note_loss(&mut self, segment: u64, partition: PartitionId, key: &[u8]) {
        let changes = self.changes.entry(segment).or_default();
        changes.tallies.doubt(Group::of(partition, key));
    }

    /// The memory of the changes of a segment, roughly.
    pub(super) fn bytes_of(&self, segment: u64) -> usize {
        self.changes
            .get(&segment)
            .map_or(0, |changes| changes.index.bytes())
    }

    /// The memtable of a segment is flushed. Dropping the result takes long.
    pub(super) fn take_flushed(&mut self, segment: u64) -> impl Sized + use<> {
        self.changes.remove(&segment)
    }

    /// The changes that the checkpoint does not include.
    fn later_changes(&self) -> impl Iterator<Item = &Changes> {
        let later = self.changes.range(self.checkpoint.segment + 1..);
        later.map(|(_, changes)| changes)
    }

    fn tally(&self, group: Group, acceptors: &Acceptors) -> Tally {
        let mut tally = self.checkpoint.tallies.get(group);
        tally.follow_flush(flushed(acceptors, group));
        for changes in self.later_changes() {
            tally.merge(changes.tallies.get(group));
        }
        tally
    }

    fn totals(&self, group: Group, acceptors: &Acceptors) -> Result<Totals, NoTotals> {
        let partition = group.partition(self.partition_count);
        if self.checkpoint.unindexed.contains(&partition) {
            return Err(NoTotals::Uncounted);
        }
        if self.is_replaying() {
            return Err(NoTotals::Replaying);
        }
        let totals = self
            .tally(group, acceptors)
            .exact(flushed(acceptors, group));
        totals.ok_or(NoTotals::Uncounted)
    }
}

impl Shared {
    /// How records are described, if the summary may be written to disk.
    fn durable_describe(&self, summary: &Summary) -> Option<Describe> {
        (summary.describe).filter(|_| summary.was_saved || self.conversion.is_allowed())
    }
}

impl StoreReader {
    /// The totals of a partition. It reads no file.
    ///
    /// # Errors
    /// If they are not known exactly.
    pub fn totals(&self, partition: PartitionId) -> Result<PartitionTotals, NoTotals> {
        let tables = self.shared.tables.read();
        let groups = Group::all_in(partition, self.shared.options.partition_count);
        let totals = |group| tables.summary.totals(group, &tables.acceptors);
        groups
            .map(|group| Ok((group.database(), totals(group)?)))
            .collect()
    }

    /// The totals of a database, if `last_flush` is the last one that this replica knows.
    ///
    /// # Errors
    /// As [`StoreReader::totals`].
    pub fn totals_since(&self, database: u8, last_flush: Hlc) -> Result<Totals, NoTotals> {
        let tables = self.shared.tables.read();
        let group = Group::of_database(database);
        if flushed(&tables.acceptors, group) != last_flush {
            return Err(NoTotals::Uncounted);
        }
        tables.summary.totals(group, &tables.acceptors)
    }

    /// What the removal of a current record replaces. `header` is that record as a tombstone.
    /// `None` if it cannot be read.
    pub(super) fn removed_by(&self, header: &Record) -> Option<Beneath> {
        if header.expires_at_ms.is_none() || self.shared.options.describe.is_none() {
            return Some(Beneath {
                kind: Kind::Tombstone,
                collectable: None,
                bytes: header.encoded_len(),
            });
        }
        let record = self.get(&header.key).ok()??;
        Some(Beneath {
            kind: record.kind(),
            bytes: record.encoded_len(),
            collectable: Some(Box::new(match record.body {
                Body::Value(_) => record.header(),
                _ => record,
            })),
        })
    }

    /// Reads a whole partition, and describes the first difference between its records and the
    /// summary. It is for tests: nothing may be merged meanwhile.
    ///
    /// # Errors
    /// As [`StoreReader::get`].
    pub fn check_summary(&self, partition: PartitionId) -> Result<Option<String>, StoreError> {
        let (Some(describe), Ok(kept)) = (self.shared.options.describe, self.totals(partition))
        else {
            return Ok(None);
        };
        let acceptors = self.acceptors();
        let indexed = self.deadlines(partition, &Deadline::default(), u64::MAX, usize::MAX)?;
        let mut counted = Tallies::default();
        for record in self.scan(partition, None, usize::MAX)? {
            let share = Share::of(describe, partition, &record);
            counted.apply(&share, Sign::Add, &acceptors);
            if let Some((_, deadline)) = share.index_entry(|| record.key)
                && deadline.at_ms < u64::MAX
                && !indexed.contains(&deadline)
            {
                return Ok(Some(format!("the index lacks {deadline:?}")));
            }
        }
        let groups = Group::all_in(partition, self.shared.options.partition_count);
        let counted: PartitionTotals = groups
            .map(|group| (group.database(), counted.get(group).totals))
            .collect();
        Ok((kept != counted).then(|| format!("it keeps {kept:?}, but holds {counted:?}")))
    }
}
