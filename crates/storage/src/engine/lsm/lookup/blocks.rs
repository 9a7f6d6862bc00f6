//! Reads the blocks that a lookup needs of one table.
//!
//! The last data block and the last index partition of each run are kept. So lookups in key order,
//! as those of a repair, read each of them once.

use lsm_tree::DescriptorTable;
use lsm_tree::table::Block;
use lsm_tree::table::block::BlockType;
use parking_lot::Mutex;

use super::index::Place;
use super::read::{self, Wait};
use crate::engine::lsm::data_file::descriptor_key;

/// The blocks that lookups have last read of a run. A thread that finds one locked does without it.
#[derive(Default)]
pub(super) struct LastBlocks {
    data: Mutex<Option<LastBlock>>,
    index: Mutex<Option<LastBlock>>,
}

struct LastBlock {
    table: u64,
    offset: u64,
    block: Block,
}

pub(super) struct Blocks<'a> {
    pub(super) table: u64,
    pub(super) descriptors: &'a DescriptorTable,
    pub(super) last: &'a LastBlocks,
    pub(super) wait: Wait,
}

impl Blocks<'_> {
    /// `None` if the block cannot be read.
    pub(super) fn read(&self, place: Place, kind: BlockType) -> Option<Block> {
        let mut slot = match kind {
            BlockType::Data => self.last.data.try_lock(),
            BlockType::Index => self.last.index.try_lock(),
            _ => None,
        };
        let last = slot.as_mut().and_then(|slot| slot.take());
        let last = last.filter(|last| last.table == self.table && last.offset == place.offset);
        let block = match last {
            Some(last) => last.block,
            None => {
                let key = descriptor_key(self.table);
                let file = self.descriptors.access_for_table(&key)?;
                read::block(&file, place, kind, self.wait)?
            }
        };
        if let Some(mut slot) = slot {
            *slot = Some(LastBlock {
                table: self.table,
                offset: place.offset,
                block: block.clone(),
            });
        }
        Some(block)
    }
}
