//! The top level of a table's partitioned filter and index, for a table whose whole filter and
//! index do not fit into memory. It takes less than a hundredth of those.
//!
//! A lookup reads one partition of each from the kernel's page cache, and then the data block.
//! The filter only saves reads for absent keys, so it is skipped while lookups find their keys.

use std::fs::File;
use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering::Relaxed;

use lsm_tree::table::block::BlockType;
use lsm_tree::table::filter::block::FilterBlock;
use lsm_tree::table::{BlockHandle, IndexBlock};
use lsm_tree::{SeqNo, Table};

use super::index::{BlockIndex, Place};
use super::pinned::{for_each_entry, is_uncompressed};
use super::read::{Wait, block};

/// After so many lookups in a row have found their key in the table, the filter is skipped.
const HITS_TO_SKIP_FILTER: u8 = 16;

pub(super) struct Sparse {
    /// `None` if the filter has no partitions. It is too long to read for a lookup then.
    filters: Option<BlockIndex>,
    indexes: BlockIndex,
    /// Up to [`HITS_TO_SKIP_FILTER`]. Threads may lose each other's updates, which costs a read.
    hits_in_a_row: AtomicU8,
}

impl Sparse {
    /// `None` as for [`Pinned::load`](super::Pinned::load), and if the index has no partitions.
    pub(super) fn load(table: &Table, file: &File) -> Option<Sparse> {
        let regions = &table.regions;
        regions.index.filter(|_| is_uncompressed(table))?;
        let filters = match regions.filter_tli {
            Some(top) => Some(partitions_in(file, top)?),
            None => None,
        };
        let indexes = partitions_in(file, regions.tli)?;
        Some(Sparse {
            filters,
            indexes,
            hits_in_a_row: AtomicU8::new(0),
        })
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
        self.filters.as_ref().map_or(0, BlockIndex::bytes) + self.indexes.bytes()
    }

    /// The data block that would have the newest entry of a key in the table's range, or that the
    /// table has none. `None` if a partition cannot be read.
    pub(super) fn block_of(
        &self,
        file: &File,
        key: &[u8],
        hash: u64,
        wait: Wait,
    ) -> Option<Option<Place>> {
        if let Some(filters) = &self.filters
            && self.hits_in_a_row.load(Relaxed) < HITS_TO_SKIP_FILTER
        {
            let filter =
                FilterBlock::new(block(file, filters.find(key)?, BlockType::Filter, wait)?);
            if !filter.maybe_contains_hash(hash).ok()? {
                return Some(None);
            }
        }
        let index = IndexBlock::new(block(
            file,
            self.indexes.find(key)?,
            BlockType::Index,
            wait,
        )?);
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
