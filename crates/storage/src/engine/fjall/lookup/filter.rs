//! The whole Bloom filter of one table, in memory.

use std::fs::File;

use lsm_tree::Table;
use lsm_tree::table::BlockHandle;
use lsm_tree::table::block::BlockType;
use lsm_tree::table::filter::block::FilterBlock;

use super::index::BlockIndex;
use super::pinned::{for_each_entry, read_block};

#[derive(Default)]
pub(super) struct Filter {
    /// One for the table, one for each of the `ranges`, or none.
    blocks: Vec<FilterBlock>,
    ranges: Option<BlockIndex>,
    bytes: usize,
}

impl Filter {
    /// `None` if the file cannot be read, or is damaged.
    pub(super) fn load(table: &Table, file: &File) -> Option<Filter> {
        let mut filter = Filter::default();
        if let Some(top) = table.regions.filter_tli {
            let ranges = filter.ranges.insert(BlockIndex::default());
            for_each_entry(file, top, &mut |key, at| {
                filter.blocks.push(read_filter(file, at)?);
                ranges.push(key, at.offset().0, at.size())
            })?;
        } else if let Some(at) = table.regions.filter {
            filter.blocks.push(read_filter(file, at)?);
        }
        filter.bytes = filter.blocks.iter().map(FilterBlock::size).sum::<usize>()
            + filter.ranges.as_ref().map_or(0, BlockIndex::bytes);
        Some(filter)
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether the table certainly lacks the key.
    pub(super) fn excludes(&self, key: &[u8], hash: u64) -> bool {
        let block = match &self.ranges {
            Some(ranges) => ranges
                .find(key)
                .and_then(|place| self.blocks.get(place.number)),
            None => self.blocks.first(),
        };
        block.is_some_and(|block| matches!(block.maybe_contains_hash(hash), Ok(false)))
    }
}

fn read_filter(file: &File, at: BlockHandle) -> Option<FilterBlock> {
    read_block(file, at, BlockType::Filter).map(FilterBlock::new)
}
