//! The ledger of a replica: what it has promised about epochs, durably. The file `epochs`.
//!
//! - **closed**: from this epoch down no client's write and no hint is taken any more (the
//!   *fence*).
//! - **acked**: the topology version that this node has told the others it follows.
//! - for each partition, its **watermark** `settled`: the sets of all epochs up to it were found
//!   equal on all replicas, so absence below it is information, and nothing below it is ever merged
//!   again; the **chain**, a hash over the roots of all those epochs, by which two
//!   replicas with equal watermarks know that their sets were equal all the way; **collected**, the
//!   watermark of collection, never above `settled`; and whether the partition is here at all
//!   ([`PartitionState`]).
//! - **unverifiable**: rows of epochs up to this one were dropped while they were still needed,
//!   because the index was too large or a run file was damaged. A partition that had not settled
//!   them needs a full repair, and their tombstones are found by a scan of the records.
//! - for each partition, the **repair target**: the epochs up to it are verified by a full repair.
//!   Their rows are neither written nor used.
//!
//! **Invariants**
//!
//! 1. `collected <= settled <= closed` and `repair target <= closed`, and none of them ever falls,
//!    except that a partition that is wiped begins at zero again.
//! 2. What is in memory is on disk: a change is written, synced, and only then seen by anybody. A
//!    failed write leaves the old ledger in force, or stops the store if nobody knows which one is
//!    on disk.
//! 3. Epochs of records begin at 1. A watermark of 0 has passed nothing.
//! 4. A store without a ledger is a new one. Where there is data, a ledger that is missing or
//!    damaged is corruption, and the store does not open: it has forgotten what must not come back.
//!
//! One write changes any number of partitions; [`file`] says how.
//!
//! ```text
//! whole       format 1 | closed 8 | acked 8 | unverifiable 8 | partition count 2 | partition*
//! change      format 1 | closed 8 | acked 8 | unverifiable 8 | count 2 | (number 2 | partition)*
//! partition   settled 8 | chain 16 | collected 8 | wiped at segment 8 | state 1
//!     (Streaming) source settled 8 | source chain 16 | after length 2 | after
//!     (format 2)  repair target 8
//!     (format 3)  repair target 8 | checkpoint
//! ```
//!
//! Format 2 is written only while some partition has a repair target, so a ledger stays readable
//! for versions without full repair until the cluster has used it. Likewise, format 3 is written
//! only while some partition has a [`Checkpoint`].

mod checkpoint;
mod file;

use bytes::{Buf, BufMut, Bytes};
use mds_types::limits::SLOT_COUNT;
use mds_types::{Epoch, Kind, PartitionId, TopologyVersion};

pub use checkpoint::{Checkpoint, CheckpointScope};
pub(crate) use file::{ChangeError, LedgerFile};

/// Bytes of the key up to which a stream has come that are kept. Of a longer key its beginning is
/// kept: it is less than the key, so a little is streamed twice and nothing is left out.
const AFTER_BYTES_MAX: usize = 256;

/// Bound on the ledger, bytes: all partitions streaming.
const LEDGER_BYTES_MAX: usize =
    SLOT_COUNT as usize * (PARTITION_BYTES + STREAM_BYTES + AFTER_BYTES_MAX + 8) + 64;

const FORMAT_1: u8 = 1;
const FORMAT_2: u8 = 2;
const FORMAT_3: u8 = 3;
const PARTITION_BYTES: usize = 8 + 16 + 8 + 8 + 1;
const STREAM_BYTES: usize = 8 + 16 + 2;

const HELD: u8 = 1;
const WIPING: u8 = 2;
const STREAMING: u8 = 3;
const ABSENT: u8 = 4;

/// Whether and how a partition is here.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PartitionState {
    /// A replica like any other.
    Held,
    /// Its data is being removed; nothing comes in. A restart goes on with it.
    Wiping,
    /// It is being filled from a replica that had settled `settled` with `chain`. Up to there only
    /// the stream brings anything in, and only tombstones leave index rows.
    Streaming {
        /// Keys up to and including this one have come; empty at first.
        after: Bytes,
        /// The source's watermark, which becomes this partition's when the stream ends.
        settled: Epoch,
        /// The source's chain.
        chain: u128,
    },
    /// Nothing of it is here, and nothing comes in.
    Absent,
}

/// Which index rows of an epoch are needed still, in one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum NeededRows {
    /// It is to be compared with other replicas.
    All,
    /// It is settled: collection finds the dead by their rows.
    Tombstones,
    /// Nothing dead is left of it, or it is verified and collected without rows.
    None,
}

impl NeededRows {
    /// Whether the row of a version of this kind is among them.
    pub(crate) fn include(self, kind: Kind) -> bool {
        self == NeededRows::All || (self == NeededRows::Tombstones && kind == Kind::Tombstone)
    }
}

/// Whether a watermark has passed an epoch.
pub(crate) fn has_passed(watermark: Epoch, epoch: Epoch) -> bool {
    watermark.0 > 0 && epoch <= watermark
}

/// What a replica has promised about one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionLedger {
    /// The watermark: all epochs up to it were found equal on all replicas.
    pub settled: Epoch,
    /// A hash over the roots of these epochs, as the verification chains them.
    pub chain: u128,
    /// Dead records that these epochs left have been removed.
    pub collected: Epoch,
    /// Epochs up to and including this one are verified by a full repair, not by their rows.
    pub repair_target: Epoch,
    /// Rows of log segments up to and including this one are void.
    pub wiped_at_segment: u64,
    /// Whether and how the partition is here.
    pub state: PartitionState,
    /// Where its refill or full repair resumes.
    pub checkpoint: Option<Checkpoint>,
}

impl PartitionLedger {
    fn new() -> PartitionLedger {
        PartitionLedger {
            settled: Epoch(0),
            chain: 0,
            collected: Epoch(0),
            repair_target: Epoch(0),
            wiped_at_segment: 0,
            checkpoint: None,
            state: PartitionState::Held,
        }
    }

    /// Epochs up to and including this one get no new rows.
    pub(crate) fn no_new_rows(&self) -> Epoch {
        match &self.state {
            PartitionState::Streaming { settled, .. } => self.settled.max(*settled),
            _ => self.settled,
        }
    }

    /// Whose rows of an epoch anybody needs still.
    pub(crate) fn needed_rows(&self, epoch: Epoch) -> NeededRows {
        if has_passed(self.repair_target, epoch) {
            NeededRows::None
        } else if !has_passed(self.no_new_rows(), epoch) {
            NeededRows::All
        } else if !has_passed(self.collected, epoch) {
            NeededRows::Tombstones
        } else {
            NeededRows::None
        }
    }

    /// Whether its rows are needed at all.
    pub(crate) fn is_indexed(&self) -> bool {
        matches!(
            self.state,
            PartitionState::Held | PartitionState::Streaming { .. }
        )
    }
}

/// What a replica has promised about epochs. A snapshot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Ledger {
    /// No client's write and no hint of this epoch or an earlier one is taken.
    pub closed: Epoch,
    /// The topology version that this node has acknowledged.
    pub acked: TopologyVersion,
    /// Rows of epochs up to and including this one may be missing from the index, in all partitions
    /// that have not collected it.
    pub unverifiable: Epoch,
    partitions: Vec<PartitionLedger>,
    /// Derived: from this epoch on nothing is subject to a rule, in any partition that is neither
    /// being wiped nor absent.
    pub(crate) free_from: Epoch,
    /// Derived: whether some partition is being wiped or absent.
    pub(crate) is_some_away: bool,
}

impl Ledger {
    /// The ledger of a new replica, which holds all partitions.
    pub fn new(partition_count: u16) -> Ledger {
        Ledger {
            closed: Epoch(0),
            acked: TopologyVersion(0),
            unverifiable: Epoch(0),
            partitions: vec![PartitionLedger::new(); usize::from(partition_count)],
            free_from: Epoch(0),
            is_some_away: false,
        }
    }

    /// Whether nothing has been promised yet.
    pub(crate) fn is_new(&self) -> bool {
        *self == Ledger::new(self.partitions.len() as u16)
    }

    /// What is promised about a partition. One that does not exist is absent.
    pub fn partition(&self, partition: PartitionId) -> &PartitionLedger {
        static NONE: PartitionLedger = PartitionLedger {
            settled: Epoch(0),
            chain: 0,
            collected: Epoch(0),
            repair_target: Epoch(0),
            wiped_at_segment: 0,
            checkpoint: None,
            state: PartitionState::Absent,
        };
        self.partitions
            .get(usize::from(partition.0))
            .unwrap_or(&NONE)
    }

    /// All partitions.
    pub fn partitions(&self) -> impl Iterator<Item = (PartitionId, &PartitionLedger)> {
        let ids = (0..=u16::MAX).map(PartitionId);
        ids.zip(&self.partitions)
    }

    /// For changes; `None` for a partition that does not exist.
    pub(crate) fn partition_mut(&mut self, partition: PartitionId) -> Option<&mut PartitionLedger> {
        self.partitions.get_mut(usize::from(partition.0))
    }

    /// Whether a row of a partition in this segment was voided by a wipe.
    pub(crate) fn is_void(&self, partition: PartitionId, segment: u64) -> bool {
        let entry = self.partition(partition);
        segment <= entry.wiped_at_segment || !entry.is_indexed()
    }

    /// Epochs up to and including this one need no rows, in any partition: what is collected
    /// everywhere. `None` if no partition is here.
    pub fn collected_everywhere(&self) -> Option<Epoch> {
        let indexed = self.partitions.iter().filter(|entry| entry.is_indexed());
        indexed.map(|entry| entry.collected).min()
    }

    /// Epochs up to and including this one are settled in all partitions. `None` if no partition is
    /// here.
    pub fn settled_everywhere(&self) -> Option<Epoch> {
        let indexed = self.partitions.iter().filter(|entry| entry.is_indexed());
        indexed.map(|entry| entry.settled).min()
    }

    /// A partition's rows of the epochs up to and including this one may be missing.
    pub fn rows_lost(&self, partition: PartitionId) -> Epoch {
        let target = self.partition(partition).repair_target;
        self.unverifiable.max(target)
    }

    /// Whether rows are missing that a partition would need to settle anything more: it needs a
    /// full repair.
    pub fn lacks_rows(&self, partition: PartitionId) -> bool {
        self.partition(partition).no_new_rows() < self.rows_lost(partition)
    }

    /// Brings what is derived up to date.
    fn derive(&mut self) {
        let entries = self.partitions.iter();
        let ruled = entries.map(PartitionLedger::no_new_rows).max();
        self.free_from = match ruled.unwrap_or_default().max(self.closed) {
            Epoch(0) => Epoch(0),
            Epoch(ruled) => Epoch(ruled.saturating_add(1)),
        };
        self.is_some_away = self.partitions.iter().any(|entry| !entry.is_indexed());
    }

    /// The whole ledger, as a `whole` frame holds it.
    fn encode(&self) -> Vec<u8> {
        let format = self.format();
        let mut out = self.encode_head(format, self.partitions.len());
        for entry in &self.partitions {
            put_partition(format, entry, &mut out);
        }
        out
    }

    /// What makes this one of an earlier one.
    fn encode_change(&self, earlier: &Ledger) -> Vec<u8> {
        let changed = || {
            let entries = self.partitions().zip(&earlier.partitions);
            entries.filter_map(|((partition, entry), old)| {
                (entry != old).then_some((partition, entry))
            })
        };
        let format = self.format();
        let mut out = self.encode_head(format, changed().count());
        for (partition, entry) in changed() {
            out.put_u16_le(partition.0);
            put_partition(format, entry, &mut out);
        }
        out
    }

    /// The oldest format that can hold this ledger.
    fn format(&self) -> u8 {
        let entries = || self.partitions.iter();
        if entries().any(|entry| entry.checkpoint.is_some()) {
            FORMAT_3
        } else if entries().any(|entry| entry.repair_target > Epoch(0)) {
            FORMAT_2
        } else {
            FORMAT_1
        }
    }

    fn encode_head(&self, format: u8, partitions: usize) -> Vec<u8> {
        let mut out = Vec::with_capacity(64 + partitions * (2 + PARTITION_BYTES));
        out.put_u8(format);
        out.put_u64_le(self.closed.0);
        out.put_u64_le(self.acked.0);
        out.put_u64_le(self.unverifiable.0);
        out.put_u16_le(partitions as u16);
        out
    }

    fn decode(mut bytes: Bytes) -> Option<Ledger> {
        let mut ledger = Ledger::new(0);
        let (format, count) = ledger.take_head(&mut bytes)?;
        for _ in 0..count {
            ledger.partitions.push(take_partition(format, &mut bytes)?);
        }
        ledger.derive();
        bytes.is_empty().then_some(ledger)
    }

    /// Applies what [`Ledger::encode_change`] gave. `None`: it makes no sense.
    fn apply(&mut self, mut bytes: Bytes) -> Option<()> {
        let (format, count) = self.take_head(&mut bytes)?;
        for _ in 0..count {
            let partition = PartitionId(bytes.try_get_u16_le().ok()?);
            *self.partition_mut(partition)? = take_partition(format, &mut bytes)?;
        }
        self.derive();
        bytes.is_empty().then_some(())
    }

    /// Takes over what is not about partitions; the format, and how many of those follow.
    fn take_head(&mut self, bytes: &mut Bytes) -> Option<(u8, u16)> {
        let format = bytes.try_get_u8().ok()?;
        if !matches!(format, FORMAT_1..=FORMAT_3) {
            return None;
        }
        self.closed = Epoch(bytes.try_get_u64_le().ok()?);
        self.acked = TopologyVersion(bytes.try_get_u64_le().ok()?);
        self.unverifiable = Epoch(bytes.try_get_u64_le().ok()?);
        Some((format, bytes.try_get_u16_le().ok()?))
    }
}

fn put_partition(format: u8, entry: &PartitionLedger, out: &mut Vec<u8>) {
    out.put_u64_le(entry.settled.0);
    out.put_u128_le(entry.chain);
    out.put_u64_le(entry.collected.0);
    out.put_u64_le(entry.wiped_at_segment);
    match &entry.state {
        PartitionState::Held => out.put_u8(HELD),
        PartitionState::Wiping => out.put_u8(WIPING),
        PartitionState::Absent => out.put_u8(ABSENT),
        PartitionState::Streaming {
            after,
            settled,
            chain,
        } => {
            out.put_u8(STREAMING);
            out.put_u64_le(settled.0);
            out.put_u128_le(*chain);
            out.put_u16_le(after.len() as u16);
            out.put_slice(after);
        }
    }
    if format >= FORMAT_2 {
        out.put_u64_le(entry.repair_target.0);
    }
    if format >= FORMAT_3 {
        checkpoint::put(entry.checkpoint.as_ref(), out);
    }
}

fn take_partition(format: u8, bytes: &mut Bytes) -> Option<PartitionLedger> {
    let settled = Epoch(bytes.try_get_u64_le().ok()?);
    let chain = bytes.try_get_u128_le().ok()?;
    let collected = Epoch(bytes.try_get_u64_le().ok()?);
    let wiped_at_segment = bytes.try_get_u64_le().ok()?;
    let state = match bytes.try_get_u8().ok()? {
        HELD => PartitionState::Held,
        WIPING => PartitionState::Wiping,
        ABSENT => PartitionState::Absent,
        STREAMING => {
            let settled = Epoch(bytes.try_get_u64_le().ok()?);
            let chain = bytes.try_get_u128_le().ok()?;
            let length = usize::from(bytes.try_get_u16_le().ok()?);
            if length > bytes.len() {
                return None;
            }
            PartitionState::Streaming {
                after: bytes.split_to(length),
                settled,
                chain,
            }
        }
        _ => return None,
    };
    let repair_target = match format {
        FORMAT_2.. => Epoch(bytes.try_get_u64_le().ok()?),
        _ => Epoch(0),
    };
    let checkpoint = match format {
        FORMAT_3.. => checkpoint::take(bytes)?,
        _ => None,
    };
    Some(PartitionLedger {
        settled,
        chain,
        collected,
        repair_target,
        wiped_at_segment,
        state,
        checkpoint,
    })
}

/// The beginning of a key that is kept as a stream's progress.
pub(crate) fn kept_of(after: &Bytes) -> Bytes {
    // A copy: a slice would keep all that the key lies in.
    Bytes::copy_from_slice(&after[..after.len().min(AFTER_BYTES_MAX)])
}

#[cfg(test)]
mod tests;
