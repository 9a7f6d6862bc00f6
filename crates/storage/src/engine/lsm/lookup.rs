//! Point lookups, with pinned filters and indexes.
//!
//! lsm-tree's lookup keeps filters, indexes and data in one block cache. Once the data is larger
//! than that cache, random reads push out the filters and indexes. It also cannot be told not to
//! wait for the disk. This lookup keeps the filter and a compact index of each table in memory, and
//! reads one data block from the operating system's page cache. It verifies the same checksums.
//!
//! **Invariants**
//!
//! 1. Whatever is unusual in a table, a failed read included, is left to lsm-tree's lookup.
//! 2. Tables are pinned from the newest on, within a [`budget`]: whole, or in the [`sparse`] form.
//!    Any others are read through the block cache.
//! 3. Lookups in key order read each [block](blocks) once.

mod blocks;
mod budget;
mod fences;
mod filter;
mod index;
mod pinned;
mod read;
mod sparse;

use std::collections::HashMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use lsm_tree::table::DataBlock;
use lsm_tree::table::block::BlockType;
use lsm_tree::table::filter::standard_bloom::Builder as Bloom;
use lsm_tree::{DescriptorTable, InternalValue, SeqNo, Table};

use self::blocks::{Blocks, LastBlocks};
use self::budget::{Budget, Form};
use self::fences::{Fences, Sought};
use self::filter::Filter;
pub(super) use self::pinned::Pinned;
pub(super) use self::read::{Wait, put_varint, read_at, take_varint};
use self::sparse::Sparse;
use super::blob::BlobRef;
use super::data_file::{Folder, descriptor_key};
use super::version::{Run, Version};
use crate::engine::{EngineError, FileId};

/// What is in memory of a table's filter and index.
enum Resident {
    Whole(Pinned),
    Sparse(Sparse, Form),
}

impl Resident {
    fn form(&self) -> Form {
        match self {
            Resident::Whole(_) => Form::FilterAndIndex,
            Resident::Sparse(_, form) => *form,
        }
    }

    fn whole_filter(&self) -> Option<&Filter> {
        match self {
            Resident::Whole(pinned) => Some(pinned.filter()),
            Resident::Sparse(sparse, _) => sparse.whole_filter(),
        }
    }

    fn note_lookup(&self, is_found: bool) {
        if let Resident::Sparse(sparse, Form::TopLevels) = self {
            sparse.note_lookup(is_found);
        }
    }

    fn bytes(&self) -> u64 {
        match self {
            Resident::Whole(pinned) => pinned.bytes() as u64,
            Resident::Sparse(sparse, _) => sparse.bytes() as u64,
        }
    }
}

/// A version, prepared for lookups.
pub(super) struct View {
    pub(super) version: Arc<Version>,
    /// The size of the version's files, and of those that are still to be converted.
    pub(super) disk_bytes: u64,
    pub(super) unconverted_bytes: u64,
    /// For each table of each run.
    pinned: Vec<Vec<Option<Arc<Resident>>>>,
    /// For each run.
    fences: Vec<Fences>,
    /// For each run.
    last_blocks: Vec<LastBlocks>,
    descriptors: Arc<DescriptorTable>,
}

impl View {
    /// It reads no file.
    pub(super) fn unpinned(version: Arc<Version>, folder: &Folder) -> View {
        View::new(version, Arc::clone(&folder.descriptors))
    }

    fn new(version: Arc<Version>, descriptors: Arc<DescriptorTable>) -> View {
        let disk_bytes = version.files().map(|file| file.bytes()).sum();
        let pinned = version
            .runs
            .iter()
            .map(|run: &Run| vec![None; run.len()])
            .collect();
        let unconverted = version
            .files()
            .filter(|file| version.notes.unconverted.contains(&file.id()));
        let unconverted_bytes = unconverted.map(|file| file.bytes()).sum();
        let last_blocks = version.runs.iter().map(|_| LastBlocks::default()).collect();
        let fences = version.runs.iter().map(|run| Fences::of(run)).collect();
        View {
            version,
            fences,
            last_blocks,
            disk_bytes,
            unconverted_bytes,
            pinned,
            descriptors,
        }
    }

    /// The view of a later version. New tables are pinned as long as `may_read` allows it.
    pub(super) fn successor(
        &self,
        version: Arc<Version>,
        pinned_bytes_max: u64,
        may_read: impl Fn() -> bool,
    ) -> View {
        let tables = self.version.tables().zip(self.pinned.iter().flatten());
        let known: HashMap<FileId, &Arc<Resident>> = tables
            .filter_map(|(file, pinned)| Some((file.id(), pinned.as_ref()?)))
            .collect();
        let mut view = View::new(version, Arc::clone(&self.descriptors));
        let newest_first = view.version.runs.iter().rev().flatten();
        let filter_bytes = |table: &Table| u64::from(table.filter_size());
        let tables = view.version.tables();
        let all_filter_bytes = tables.map(|file| filter_bytes(&file.table)).sum();
        let mut budget = Budget::new(pinned_bytes_max, all_filter_bytes);
        for (file, pinned) in newest_first.zip(view.pinned.iter_mut().rev().flatten()) {
            let Some(mut form) = budget.next_form() else {
                break;
            };
            // Earlier releases wrote indexes without partitions.
            if form == Form::Filter && file.table.regions.index.is_none() {
                form = Form::FilterAndIndex;
            }
            *pinned = match known.get(&file.id()) {
                Some(known) if known.form() == form => Some(Arc::clone(known)),
                _ if may_read() => self.pin(&file.table, form),
                _ => None,
            };
            let bytes = pinned.as_deref().map_or(0, Resident::bytes);
            budget.spend(form, bytes, filter_bytes(&file.table));
        }
        view
    }

    /// A table that cannot be read stays unpinned, and lsm-tree's lookup reports why.
    fn pin(&self, table: &Table, form: Form) -> Option<Arc<Resident>> {
        let file = std::fs::File::open(&*table.path).ok()?;
        let pinned = match form {
            Form::FilterAndIndex => Resident::Whole(Pinned::load(table, &file)?),
            Form::Filter => Resident::Sparse(Sparse::load_with_filter(table, &file)?, form),
            Form::TopLevels => Resident::Sparse(Sparse::load(table, &file)?, form),
        };
        self.descriptors
            .insert_for_table(descriptor_key(table.id()), Arc::new(file));
        Some(Arc::new(pinned))
    }

    /// The value of a key. A value in a blob file is an error if it exceeds `bytes_max`.
    pub(super) fn get(
        &self,
        key: &[u8],
        wait: Wait,
        bytes_max: usize,
    ) -> Result<Option<Bytes>, EngineError> {
        let found = self.find(key, 0..self.pinned.len(), SeqNo::MAX, wait)?;
        let Some(entry) = found.filter(|entry| !entry.is_tombstone()) else {
            return Ok(None);
        };
        let is_large = |place: BlobRef| place.bytes as usize > bytes_max;
        if BlobRef::of(&entry)?.is_some_and(is_large) {
            return Err(would_block());
        }
        self.version.value_of(entry, wait).map(Some)
    }

    /// The newest entry of a key below a sequence number, in the runs with these ascending indexes.
    pub(super) fn find(
        &self,
        key: &[u8],
        runs: impl DoubleEndedIterator<Item = usize> + Clone,
        below: SeqNo,
        wait: Wait,
    ) -> Result<Option<InternalValue>, EngineError> {
        let hash = Bloom::get_hash(key);
        let sought = Sought::new(key);
        self.prefetch_filters(key, hash, runs.clone().rev());
        for run in runs.rev() {
            let tables = &self.version.runs[run];
            let Some(index) = self.fences[run].table_of(tables, sought) else {
                continue;
            };
            let file = &tables[index];
            let pinned = self.pinned[run][index].as_deref();
            let newest = pinned.and_then(|pinned| {
                let found = self.find_pinned(run, &file.table, pinned, key, hash, wait)?;
                pinned.note_lookup(found.is_some());
                Some(found)
            });
            // The older entries of a key are in the same table, but perhaps in further blocks.
            let found =
                match newest.filter(|found| found.iter().all(|entry| entry.key.seqno < below)) {
                    Some(found) => found,
                    None if wait == Wait::Yes => file.table.get(key, below, hash)?,
                    None => return Err(would_block()),
                };
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    fn prefetch_filters(&self, key: &[u8], hash: u64, runs: impl Iterator<Item = usize>) {
        let sought = Sought::new(key);
        for run in runs {
            let index = self.fences[run].table_of(&self.version.runs[run], sought);
            let pinned = index.and_then(|index| self.pinned[run][index].as_deref());
            if let Some(filter) = pinned.and_then(Resident::whole_filter) {
                filter.prefetch(key, hash);
            }
        }
    }

    /// `None` if the block cannot be read.
    fn find_pinned(
        &self,
        run: usize,
        table: &Table,
        pinned: &Resident,
        key: &[u8],
        hash: u64,
        wait: Wait,
    ) -> Option<Option<InternalValue>> {
        let blocks = Blocks {
            table: table.id(),
            descriptors: &self.descriptors,
            last: &self.last_blocks[run],
            wait,
        };
        let place = match pinned {
            Resident::Whole(pinned) => pinned.block_of(key, hash),
            Resident::Sparse(sparse, _) => sparse.block_of(&blocks, key, hash)?,
        };
        let Some(place) = place else {
            return Some(None);
        };
        let block = DataBlock::new(blocks.read(place, BlockType::Data)?);
        let mut found = block.point_read(key, SeqNo::MAX);
        if let Some(entry) = &mut found {
            entry.key.seqno += table.global_seqno();
        }
        Some(found)
    }

    /// The tables that are pinned, and all tables.
    #[cfg(test)]
    pub(super) fn pinned_tables(&self) -> (usize, usize) {
        let tables = self.pinned.iter().flatten();
        (tables.clone().flatten().count(), tables.count())
    }
}

fn would_block() -> EngineError {
    EngineError::Io(io::ErrorKind::WouldBlock.into())
}
