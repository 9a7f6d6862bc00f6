//! The top level of a table's partitioned index, for a table whose whole index does not fit into
//! memory. It takes less than a hundredth of that. The filter is whole, or has this form too.
//!
//! A lookup reads the partitions that it needs from the kernel's page cache, and then the data
//! block. A filter only saves reads for absent keys, so its partitions are not read while lookups
//! find their keys.

use std::fs::File;
use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering::Relaxed;

use lsm_tree::table::block::BlockType;
use lsm_tree::table::filter::block::FilterBlock;
use lsm_tree::table::{BlockHandle, IndexBlock};
use lsm_tree::{SeqNo, Table};

use super::blocks::Blocks;
use super::filter::Filter;
use super::index::{BlockIndex, Place};
use super::pinned::{for_each_entry, is_uncompressed};

/// After so many lookups in a row have found their key in the table, the filter is skipped.
const HITS_TO_SKIP_FILTER: u8 = 16;

enum SparseFilter {
    Whole(Filter),
    Partitions(BlockIndex),
    /// It has no partitions, and is too long to read for a lookup.
    Unused,
}

pub(super) struct Sparse {
    filter: SparseFilter,
    indexes: BlockIndex,
    /// Up to [`HITS_TO_SKIP_FILTER`]. Threads may lose each other's updates, which costs a read.
    hits_in_a_row: AtomicU8,
}

impl Sparse {
    /// `None` as for [`Pinned::load`](super::Pinned::load), and if the index has no partitions.
    pub(super) fn load(table: &Table, file: &File) -> Option<Sparse> {
        let regions = &table.regions;
        regions.index.filter(|_| is_uncompressed(table))?;
        let filter = match regions.filter_tli {
            Some(top) => SparseFilter::Partitions(partitions_in(file, top)?),
            None => SparseFilter::Unused,
        };
        let indexes = partitions_in(file, regions.tli)?;
        Some(Sparse {
            filter,
            indexes,
            hits_in_a_row: AtomicU8::new(0),
        })
    }

    /// As [`Sparse::load`].
    pub(super) fn load_with_filter(table: &Table, file: &File) -> Option<Sparse> {
        let sparse = Sparse::load(table, file)?;
        let filter = SparseFilter::Whole(Filter::load(table, file)?);
        Some(Sparse { filter, ..sparse })
    }

    pub(super) fn whole_filter(&self) -> Option<&Filter> {
        match &self.filter {
            SparseFilter::Whole(filter) => Some(filter),
            SparseFilter::Partitions(_) | SparseFilter::Unused => None,
        }
    }

    /// Takes note of whether a lookup has found its key in the table.
    pub(super) fn note_lookup(&self, is_found: bool) {
        let before = self.hits_in_a_row.load(Relaxed);
        let after = if is_found {
            HITS_TO_SKIP_FILTER.min(before + 1)
        } else {
            0
        };
        // Most lookups change nothing, and leave the cache line shared.
        if after != before {
            self.hits_in_a_row.store(after, Relaxed);
        }
    }

    pub(super) fn bytes(&self) -> usize {
        let filter_bytes = match &self.filter {
            SparseFilter::Whole(filter) => filter.bytes(),
            SparseFilter::Partitions(partitions) => partitions.bytes(),
            SparseFilter::Unused => 0,
        };
        filter_bytes + self.indexes.bytes()
    }

    /// The data block that would have the newest entry of a key in the table's range, or that the
    /// table has none. `None` if a partition cannot be read.
    pub(super) fn block_of(
        &self,
        blocks: &Blocks<'_>,
        key: &[u8],
        hash: u64,
    ) -> Option<Option<Place>> {
        let is_absent = match &self.filter {
            SparseFilter::Whole(filter) => filter.excludes(key, hash),
            SparseFilter::Partitions(partitions)
                if self.hits_in_a_row.load(Relaxed) < HITS_TO_SKIP_FILTER =>
            {
                let partition = blocks.read(partitions.find(key)?, BlockType::Filter)?;
                !FilterBlock::new(partition).maybe_contains_hash(hash).ok()?
            }
            SparseFilter::Partitions(_) | SparseFilter::Unused => false,
        };
        if is_absent {
            return Some(None);
        }
        let index = IndexBlock::new(blocks.read(self.indexes.find(key)?, BlockType::Index)?);
        let mut entries = index.iter();
        let entry = entries.seek(key, SeqNo::MAX).then(|| entries.next())??;
        Some(Some(Place {
            number: 0,
            offset: entry.offset.0,
            bytes: entry.size,
        }))
    }
}

fn partitions_in(file: &File, top: BlockHandle) -> Option<BlockIndex> {
    let mut partitions = BlockIndex::default();
    for_each_entry(file, top, &mut |key, at| {
        partitions.push(key, at.offset().0, at.size())
    })?;
    partitions.shrink_to_fit();
    Some(partitions)
}
