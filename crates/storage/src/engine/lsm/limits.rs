//! The limits of fjall's file format. lsm-tree 3.1.14 truncates a number that exceeds its field, or
//! panics, so each limit is enforced before a file is written.
//!
//! | Field | Width | What keeps it in range |
//! |---|---|---|
//! | Runs in a level | 8 bits | [`LEVEL_0_RUNS_MAX`]. Every other level is one run. |
//! | Levels | exactly 7 | [`LEVELS`] |
//! | Length of a key | 16 bits, not 0 | [`crate::engine::ENGINE_KEY_BYTES_MAX`] |
//! | Length of a value, with its key | 32 bits | [`VALUE_BYTES_MAX`] |
//! | Length of a data block | 32 bits | [`BLOCK_BYTES`] and [`SEPARATED_BYTES_MIN`] |
//! | Length of an index or a filter | 32 bits | [`FILE_BYTES_MAX`] |
//! | Links of a table; values in a blob file | 32 bits | [`FILE_BYTES_MAX`] |
//! | Tables in a run; blob files | 32 bits | [`super::version_file`] refuses more. |
//!
//! The library also records a wrong checksum after a short write, so [`output`](super::output)
//! computes its own. It trusts the counts and names that it finds on disk, so
//! [`archives`](super::archives) and [`strays`](super::strays) check them first.

/// Level 0, and six levels of one sorted run each.
pub(super) const LEVELS: usize = 7;

/// An ingestion is refused if level 0 has so many runs.
pub(super) const LEVEL_0_RUNS_MAX: usize = u8::MAX as usize;

/// With so many runs, flushes wait even if compaction is stalled. The rest is for a node that
/// flushes its memtables as it stops.
pub(super) const LEVEL_0_RUNS_STOP: usize = 200;

/// With more runs, flushes are throttled to the pace of compaction. Each run costs a lookup one
/// more Bloom filter.
pub(super) const LEVEL_0_RUNS_BEHIND: usize = 16;

/// The longest value.
pub(super) const VALUE_BYTES_MAX: usize = 1 << 30;

/// Values from this length on lie in blob files, so that merges do not rewrite them.
pub(super) const SEPARATED_BYTES_MIN: usize = 32 * 1024;

/// A data block ends with the entry that takes it to this size. A lookup reads one.
pub(super) const BLOCK_BYTES: u32 = 2 * 1024;

/// A table of this size is worth keeping as it is. Smaller ones are merged with their neighbours.
pub(super) const LARGE_TABLE_BYTES: u64 = 2 << 20;

/// A table or a blob file ends with the entry that takes it to this size, at the latest.
pub(super) const FILE_BYTES_MAX: u64 = 256 << 20;
