//! The disk reserve: free space that new data may not use, so that deleting data keeps working.
//!
//! A delete needs space before it frees any: a log frame, a flush, then a compaction. Raft's log
//! and the clock's mark need a little all the time. Every threshold and file size that follows from
//! the reserve is defined here.
//!
//! **Invariants**
//!
//! 1. A flush fits in the reserve: a log segment is an eighth of it at most.
//! 2. Compaction stops before it takes the last eighth, and client writes before they take the last
//!    sixteenth. What is left then is for Raft, the clock's mark and the epoch ledger.
//! 3. A disk counts as low until an eighth more than the reserve is free, so that its level does
//!    not change with every write.

use mds_disk::Capacity;

const MIB: u64 = 1024 * 1024;

/// A configured reserve is at least this large.
const CONFIGURED_BYTES_MIN: u64 = 8 * MIB;

/// Bounds of the automatic reserve, unless the disk is smaller than four times the lower one.
const AUTOMATIC_BYTES_MIN: u64 = 256 * MIB;
const AUTOMATIC_BYTES_MAX: u64 = 2048 * MIB;

/// Bounds of the tables that compaction writes.
const TABLE_BYTES_MIN: u64 = 64 * 1024;
const TABLE_BYTES_MAX: u64 = 64 * MIB;

/// How much of the reserve is left. Each level includes the restrictions of those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub enum DiskLevel {
    /// The reserve is untouched.
    #[default]
    Ample,
    /// Less than the reserve is free: the replica does not count towards the quorum of commands
    /// that add data.
    Low,
    /// Less than half of it is free: the replica stores only the values that a quorum depends on.
    Scarce,
    /// Less than a sixteenth of it is free: the replica stores nothing for clients.
    Exhausted,
}

/// A measurement of a node's disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DiskSpace {
    /// Free bytes on the file system of the data directory.
    pub free_bytes: u64,
    /// Size of that file system.
    pub total_bytes: u64,
    /// Size of the reserve.
    pub reserve_bytes: u64,
    /// How much of the reserve is left.
    pub level: DiskLevel,
}

impl DiskSpace {
    /// Whether the disk is below its reserve.
    pub fn is_low(&self) -> bool {
        self.level >= DiskLevel::Low
    }
}

/// Whose free space a copy of partitions uses.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CopyTarget {
    /// A new node in a change that removes a lost one. Redundancy is worth half of its reserve.
    Replacement,
    /// Any other node. It has to go on taking writes.
    Other,
}

impl CopyTarget {
    /// A node copies no partitions that a ring change gives it with less free space than this.
    pub fn free_bytes_min(self, reserve_bytes: u64) -> u64 {
        match self {
            CopyTarget::Replacement => reserve_bytes / 2,
            CopyTarget::Other => reserve_bytes.saturating_add(reserve_bytes / 4),
        }
    }
}

/// The reserve of one disk. The default is no reserve.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Reserve {
    bytes: u64,
}

impl Reserve {
    /// The reserve of a disk of `total_bytes`: `configured_bytes`, or 5 % within bounds if that
    /// is 0.
    pub fn new(configured_bytes: u64, total_bytes: u64) -> Reserve {
        let bytes = match configured_bytes {
            0 => (total_bytes / 20)
                .clamp(AUTOMATIC_BYTES_MIN, AUTOMATIC_BYTES_MAX)
                .min(total_bytes / 4),
            bytes => bytes.max(CONFIGURED_BYTES_MIN),
        };
        Reserve { bytes }
    }

    /// Its size.
    pub fn bytes(self) -> u64 {
        self.bytes
    }

    /// Judges a measurement. `before` is the level of the previous one.
    pub fn judge(self, capacity: Capacity, before: DiskLevel) -> DiskSpace {
        let level = match capacity.free_bytes {
            free if free < self.bytes / 16 => DiskLevel::Exhausted,
            free if free < self.bytes / 2 => DiskLevel::Scarce,
            free if free < self.bytes => DiskLevel::Low,
            free if self.is_near(free) => before.min(DiskLevel::Low),
            _ => DiskLevel::Ample,
        };
        DiskSpace {
            free_bytes: capacity.free_bytes,
            total_bytes: capacity.total_bytes,
            reserve_bytes: self.bytes,
            level,
        }
    }

    /// Whether a disk with so much free space may be low: its engine should free what it can.
    pub(crate) fn is_near(self, free_bytes: u64) -> bool {
        free_bytes < self.bytes.saturating_add(self.bytes / 8)
    }

    /// The size of log segments, if `wanted` is their size on a large disk.
    pub fn segment_bytes(self, wanted: usize) -> usize {
        match usize::try_from(self.bytes / 8) {
            Ok(bytes @ 1..) => bytes.min(wanted),
            _ => wanted,
        }
    }

    /// The size of the engine's tables. A compaction step rewrites about a dozen.
    pub(crate) fn table_bytes(self) -> u64 {
        match self.bytes {
            0 => TABLE_BYTES_MAX,
            bytes => (bytes / 32).clamp(TABLE_BYTES_MIN, TABLE_BYTES_MAX),
        }
    }

    /// Bytes that can be added before the disk may be low.
    pub(crate) fn spare_bytes(self, free_bytes: u64) -> u64 {
        free_bytes.saturating_sub(self.bytes.saturating_add(self.bytes / 8))
    }

    /// Bytes that a compaction should plan to write. It uses the reserve only if that is in use
    /// already: clients would otherwise be refused because of its temporary copy. The other half is
    /// for the flushes meanwhile.
    pub(crate) fn compaction_budget(self, free_bytes: u64) -> u64 {
        free_bytes.checked_sub(self.bytes).unwrap_or(free_bytes) / 2
    }

    /// The free space at which a compaction that began with `free_bytes` is abandoned.
    pub(crate) fn compaction_floor(self, free_bytes: u64) -> u64 {
        (self.bytes / 8).min(free_bytes / 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_automatic_reserve_follows_the_size_of_the_disk() {
        for (total, reserve) in [(120, 30), (2_000, 256), (20_000, 1_000), (900_000, 2_048)] {
            assert_eq!(Reserve::new(0, total * MIB).bytes(), reserve * MIB);
        }
        assert_eq!(Reserve::new(70 * MIB, 120 * MIB).bytes(), 70 * MIB);
        assert_eq!(Reserve::new(1, 120 * MIB).bytes(), CONFIGURED_BYTES_MIN);
    }

    #[test]
    fn a_disk_stays_low_until_more_than_the_reserve_is_free() {
        use DiskLevel::{Ample, Exhausted, Low, Scarce};
        let reserve = Reserve::new(160 * MIB, 0);
        let mut level = Ample;
        let down = [(161, Ample), (159, Low), (79, Scarce), (9, Exhausted)];
        let up = [(10, Scarce), (179, Low), (180, Ample), (170, Ample)];
        for (free, expected) in down.into_iter().chain(up) {
            let capacity = Capacity {
                free_bytes: free * MIB,
                total_bytes: 1_000 * MIB,
            };
            level = reserve.judge(capacity, level).level;
            assert_eq!(level, expected, "{free} MiB");
        }
    }

    #[test]
    fn files_are_smaller_only_on_small_disks() {
        let sizes = |reserve: Reserve| (reserve.segment_bytes(48 << 20), reserve.table_bytes());
        assert_eq!(sizes(Reserve::default()), (48 << 20, 64 * MIB));
        assert_eq!(sizes(Reserve::new(0, 1 << 40)), (48 << 20, 64 * MIB));
        assert_eq!(sizes(Reserve::new(0, 128 * MIB)), (4 << 20, MIB));
    }
}
