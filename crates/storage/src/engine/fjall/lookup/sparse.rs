//! The top level of a table's partitioned filter and index, for a table whose whole filter and
//! index do not fit into memory. It takes less than a hundredth of those.
//!
//! A lookup reads one partition of each from the kernel's page cache, and then the data block.

use std::fs::File;

use lsm_tree::table::block::BlockType;
use lsm_tree::table::filter::block::FilterBlock;
use lsm_tree::table::{BlockHandle, IndexBlock};
use lsm_tree::{SeqNo, Table};

use super::index::{BlockIndex, Place};
use super::pinned::{for_each_entry, is_uncompressed};
use super::read::{Wait, block};

pub(super) struct Sparse {
    /// `None` if the filter has no partitions. It is too long to read for a lookup then.
    filters: Option<BlockIndex>,
    indexes: BlockIndex,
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
        Some(Sparse { filters, indexes })
    }

    pub(super) fn bytes(&self) -> usize {
        self.filters.as_ref().map_or(0, BlockIndex::bytes) + self.indexes.bytes()
    }

    /// The data block that has the newest entry of a key in the table's range, or that the table
    /// has none. `None` if a partition cannot be read.
    pub(super) fn block_of(
        &self,
        file: &File,
        key: &[u8],
        hash: u64,
        wait: Wait,
    ) -> Option<Option<Place>> {
        if let Some(filters) = &self.filters {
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
