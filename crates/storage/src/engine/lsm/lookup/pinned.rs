//! The Bloom filter and the block index of one table, in memory.

use std::fs::File;

use lsm_tree::table::block::BlockType;
use lsm_tree::table::filter::standard_bloom::Builder as Bloom;
use lsm_tree::table::{Block, BlockHandle, IndexBlock};
use lsm_tree::{CompressionType, Table};

use super::filter::Filter;
use super::index::{BlockIndex, Place};

pub(in crate::engine::lsm) struct Pinned {
    filter: Filter,
    blocks: BlockIndex,
}

impl Pinned {
    /// `None` if the file cannot be read, is damaged, or has a layout that is not known here.
    pub(in crate::engine::lsm) fn load(table: &Table, file: &File) -> Option<Pinned> {
        let regions = is_uncompressed(table).then_some(&table.regions)?;
        let mut blocks = BlockIndex::default();
        let mut add_block =
            |key: &[u8], at: BlockHandle| blocks.push(key, at.offset().0, at.size());
        match regions.index {
            None => for_each_entry(file, regions.tli, &mut add_block)?,
            Some(_) => for_each_entry(file, regions.tli, &mut |_, partition| {
                for_each_entry(file, partition, &mut add_block)
            })?,
        }
        blocks.shrink_to_fit();
        let filter = Filter::load(table, file)?;
        Some(Pinned { filter, blocks })
    }

    pub(super) fn bytes(&self) -> usize {
        self.filter.bytes() + self.blocks.bytes()
    }

    pub(super) fn filter(&self) -> &Filter {
        &self.filter
    }

    /// The data block that has the newest entry of a key, if the table has any.
    pub(super) fn block_of(&self, key: &[u8], hash: u64) -> Option<Place> {
        if self.filter.excludes(key, hash) {
            return None;
        }
        self.blocks.find(key)
    }

    /// The offset of the data block that a lookup of this key would read.
    pub(in crate::engine::lsm) fn offset_of(&self, key: &[u8]) -> Option<u64> {
        let place = self.block_of(key, Bloom::get_hash(key))?;
        Some(place.offset)
    }
}

pub(super) fn is_uncompressed(table: &Table) -> bool {
    let metadata = &table.metadata;
    metadata.data_block_compression == CompressionType::None
        && metadata.index_block_compression == CompressionType::None
}

pub(super) fn read_block(file: &File, at: BlockHandle, kind: BlockType) -> Option<Block> {
    let block = Block::from_file(file, at, CompressionType::None).ok()?;
    (block.header.block_type == kind).then_some(block)
}

/// Shows the last key and the place of each block that an index block lists.
pub(super) fn for_each_entry(
    file: &File,
    at: BlockHandle,
    visit: &mut dyn FnMut(&[u8], BlockHandle) -> Option<()>,
) -> Option<()> {
    let index = IndexBlock::new(read_block(file, at, BlockType::Index)?);
    for entry in index.iter() {
        // fjall does not truncate the keys of an index.
        entry.prefix.is_none().then_some(())?;
        let key = index.as_slice().get(entry.end_key.0..entry.end_key.1)?;
        visit(key, BlockHandle::new(entry.offset, entry.size))?;
    }
    Some(())
}
