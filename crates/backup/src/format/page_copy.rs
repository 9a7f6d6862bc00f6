//! Reads the pages of a long hash, set or sorted set once, in the order in which a backup has them.
//!
//! Pages are stored by their numbers, but are needed in the order of their tree. So nearly each
//! lookup in the backup would fetch and expand a whole block, and the keys of another file. Instead
//! the first lookup in a tree copies all its pages to a [`Spill`], each as a block of its own.
//!
//! ```text
//! group   number of a page 8 | offset of its block 8 ...
//! ```
//!
//! **Invariant**: a copy changes only the cost. A page that it lacks is looked up in the backup, so
//! damage and a full disk merely end the copy early.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};

use bytes::{BufMut, Bytes};
use mds_commands::TreeName;
use mds_transfer::temp::{Spill, TempSpace};
use mds_transfer::{Error, Page, Records, Result};
use mds_types::changes::absent;
use mds_types::database::client_key;
use mds_types::{Body, Collection, Record};

use super::Contents;

/// The places of pages are in the spill too, in groups of this many. A lookup reads one group.
const GROUP_PAGES: usize = 32;
const PLACE_BYTES: usize = 2 * size_of::<u64>();

/// Memory has 16 bytes for each group of a tree. So many cover about 100 GB.
const GROUPS_MAX: usize = 1 << 20;

/// A command asks for pages ahead of those that it reads, and the next one asks for them again. So
/// the last blocks stay in this part of the memory.
const RECENT_PART: usize = 4;

/// The records of a backup, for reading one key.
pub(super) struct PageCopy<'a, 'b> {
    contents: &'a Contents<'b>,
    copied: RefCell<Copied<'a>>,
}

struct Copied<'a> {
    blocks: Blocks<'a>,
    trees: Vec<Tree>,
}

/// A spill, and the blocks that were last read from it.
struct Blocks<'a> {
    spill: Spill<'a>,
    recent: BTreeMap<u64, Bytes>,
    /// Their offsets, oldest first.
    offsets: VecDeque<u64>,
    recent_bytes: usize,
    recent_bytes_max: usize,
}

impl Blocks<'_> {
    fn read(&mut self, offset: u64) -> Result<Bytes> {
        if let Some(block) = self.recent.get(&offset) {
            return Ok(block.clone());
        }
        let (block, _) = self.spill.read(offset)?;
        self.recent.insert(offset, block.clone());
        self.offsets.push_back(offset);
        self.recent_bytes += block.len();
        while self.recent_bytes > self.recent_bytes_max
            && let Some(oldest) = self.offsets.pop_front()
        {
            self.recent_bytes -= self.recent.remove(&oldest).map_or(0, |block| block.len());
        }
        Ok(block)
    }
}

struct Tree {
    /// What the keys of its pages begin with.
    prefix: Bytes,
    /// The number of the last page in each group, and the offset of the group.
    groups: Vec<(u64, u64)>,
}

/// The prefix of a page's tree, and its number. `None` for any other key.
fn page_of(key: &Bytes) -> Option<(Bytes, u64)> {
    TreeName::of_page(&client_key(key))?;
    let (prefix, number) = key.split_last_chunk()?;
    Some((key.slice_ref(prefix), u64::from_be_bytes(*number)))
}

impl<'a, 'b> PageCopy<'a, 'b> {
    pub(super) fn new(contents: &'a Contents<'b>, space: &'a dyn TempSpace) -> PageCopy<'a, 'b> {
        let recent_bytes_max = space.memory_bytes() / RECENT_PART;
        let blocks = Blocks {
            spill: Spill::new(space, space.memory_bytes() - recent_bytes_max),
            recent: BTreeMap::new(),
            offsets: VecDeque::new(),
            recent_bytes: 0,
            recent_bytes_max,
        };
        let copied = Copied {
            blocks,
            trees: Vec::new(),
        };
        PageCopy {
            contents,
            copied: RefCell::new(copied),
        }
    }

    fn copied_page(&self, key: &Bytes) -> Result<Option<Bytes>> {
        let Some((prefix, number)) = page_of(key) else {
            return Ok(None);
        };
        let Copied { blocks, trees } = &mut *self.copied.borrow_mut();
        if let Some(tree) = trees.iter().find(|tree| tree.prefix == prefix) {
            return tree.page(number, blocks);
        }
        let tree = trees.push_mut(Tree {
            prefix,
            groups: Vec::new(),
        });
        match tree.copy(self.contents, &mut blocks.spill) {
            Ok(()) | Err(Error::Input(_)) => tree.page(number, blocks),
            Err(error) => Err(error),
        }
    }
}

impl Tree {
    fn copy(&mut self, contents: &Contents<'_>, spill: &mut Spill<'_>) -> Result<()> {
        let mut layers = contents.layers_of(&self.prefix);
        let mut group = Vec::new();
        let mut last = 0;
        layers.seek(&self.prefix)?;
        while self.groups.len() < GROUPS_MAX
            && let Some((key, summary)) = layers
                .peek()
                .filter(|entry| entry.0.starts_with(&self.prefix))
        {
            if let Some((_, number)) = page_of(key)
                && summary.collection == Some(Collection::Page)
                && let Some(page) = layers.record()?.as_ref().and_then(Record::value)
            {
                let Ok(offset) = spill.append(page) else {
                    break;
                };
                group.put_u64(number);
                group.put_u64(offset);
                last = number;
            }
            if group.len() == GROUP_PAGES * PLACE_BYTES {
                self.end_group(&std::mem::take(&mut group), last, spill);
            }
            layers.advance()?;
        }
        self.end_group(&group, last, spill);
        Ok(())
    }

    fn end_group(&mut self, group: &[u8], last: u64, spill: &mut Spill<'_>) {
        if !group.is_empty() {
            self.groups.extend(spill.append(group).map(|at| (last, at)));
        }
    }

    fn page(&self, number: u64, blocks: &mut Blocks<'_>) -> Result<Option<Bytes>> {
        let index = self.groups.partition_point(|(last, _)| *last < number);
        let Some((_, offset)) = self.groups.get(index) else {
            return Ok(None);
        };
        let group = blocks.read(*offset)?;
        let mut places = group.as_chunks().0.as_chunks().0.iter();
        match places.find(|[own, _]| u64::from_be_bytes(*own) == number) {
            Some([_, offset]) => blocks.read(u64::from_be_bytes(*offset)).map(Some),
            None => Ok(None),
        }
    }
}

impl Records for PageCopy<'_, '_> {
    fn partition_count(&self) -> u16 {
        self.contents.partition_count()
    }

    fn scan(&self, partition: u16, after: Option<Bytes>) -> Result<Page> {
        self.contents.scan(partition, after)
    }

    fn get(&self, keys: &[Bytes]) -> Result<Vec<Option<Record>>> {
        let get = |key: &Bytes| match self.copied_page(key)? {
            Some(page) => Ok(Some(Record {
                body: Body::Collection(Collection::Page, page),
                ..absent(key.clone())
            })),
            None => self.contents.find(key),
        };
        keys.iter().map(get).collect()
    }
}
