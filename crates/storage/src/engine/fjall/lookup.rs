//! Point lookups in fjall's tables, with pinned filters and indexes.
//!
//! fjall's own lookup keeps filters, indexes and data in one block cache. Once the data is larger
//! than that cache, random reads push out the filters and indexes. It also cannot be told not to
//! wait for the disk, and it waits while a new version is synced. This lookup keeps the filter and
//! a compact index of each table in memory, and reads one data block from the operating system's
//! page cache. It verifies the same checksums.
//!
//! **Invariants**
//!
//! 1. The view has the content of fjall's current version: it is [renewed](Lookups::renew) before
//!    an ingestion returns. A compaction changes no content, so the view may lag behind it.
//! 2. An answer is what fjall would answer. Whatever is unusual, a failed read included, gives no
//!    answer, and is left to fjall.
//! 3. Tables are pinned from the newest on, until their budget is used. The others are read through
//!    the block cache.

mod index;
mod pinned;
mod read;

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use fjall::{AbstractTree, Keyspace, SeqNo, Slice};
use lsm_tree::table::filter::standard_bloom::Builder as Bloom;
use lsm_tree::{DescriptorTable, GlobalTableId, InternalValue, Table, ValueType};
use parking_lot::{Mutex, RwLock};

pub(super) use self::pinned::Pinned;
use self::read::Wait;
pub(super) use self::read::{BLOB_HEADER_BYTES, Blob};
use super::value_bytes;

/// A larger value that is stored apart is left to fjall, whose block cache may have it.
const BLOB_BYTES_MAX: u32 = 16 * 1024;

/// The tables of a keyspace, prepared for lookups.
pub(super) struct Lookups {
    /// The runs, newest first. The tables of each are in key order.
    view: RwLock<Vec<Vec<ViewedTable>>>,
    renewing: Mutex<()>,
    /// fjall's open files.
    files: Option<Arc<DescriptorTable>>,
    tree: u64,
    pinned_bytes_max: usize,
}

/// It keeps the table's file on disk.
struct ViewedTable {
    table: Table,
    pinned: Option<Arc<Pinned>>,
}

impl Lookups {
    /// It reads no file, so nothing is pinned before the first renewal.
    pub(super) fn new(records: &Keyspace, pinned_bytes_max: u64) -> Lookups {
        let lookups = Lookups {
            view: RwLock::default(),
            renewing: Mutex::default(),
            files: records.tree.tree_config().descriptor_table.clone(),
            tree: records.tree.id(),
            pinned_bytes_max: usize::try_from(pinned_bytes_max).unwrap_or(usize::MAX),
        };
        lookups.renew(records, || false);
        lookups
    }

    /// Takes over the current version. New tables are pinned as long as `may_read` allows it.
    pub(super) fn renew(&self, records: &Keyspace, may_read: impl Fn() -> bool) {
        let _alone = self.renewing.lock();
        let known: HashMap<u64, Arc<Pinned>> = {
            let view = self.view.read();
            let pinned = |it: &ViewedTable| Some((it.table.id(), it.pinned.clone()?));
            view.iter().flatten().filter_map(pinned).collect()
        };
        let mut bytes = 0;
        let mut view_table = |table: &Table| {
            let load = || may_read().then(|| self.pin(table))?;
            let has_room = bytes < self.pinned_bytes_max;
            let pinned = has_room.then(|| known.get(&table.id()).cloned().or_else(load));
            let pinned = pinned.flatten();
            bytes += pinned.as_ref().map_or(0, |pinned| pinned.bytes());
            let table = table.clone();
            ViewedTable { table, pinned }
        };
        let version = records.tree.current_version();
        let runs = version.iter_levels().flat_map(|level| level.iter());
        let new = runs
            .map(|run| run.iter().map(&mut view_table).collect())
            .collect();
        let old = std::mem::replace(&mut *self.view.write(), new);
        // This may delete files, so it comes after the lock is released.
        drop(old);
    }

    /// A table that cannot be read stays unpinned, and fjall's lookup reports why.
    fn pin(&self, table: &Table) -> Option<Arc<Pinned>> {
        let files = self.files.as_ref()?;
        let file = std::fs::File::open(&*table.path).ok()?;
        let pinned = Pinned::load(table, &file)?;
        files.insert_for_table(self.file_id(table.id()), Arc::new(file));
        Some(Arc::new(pinned))
    }

    fn file_id(&self, number: u64) -> GlobalTableId {
        (self.tree, number).into()
    }

    /// The value of a key. `None` if fjall has to be asked.
    pub(super) fn get(&self, key: &[u8]) -> Option<Option<Bytes>> {
        self.find(&self.view.read(), key, Wait::Yes)
    }

    /// As [`Lookups::get`], and also `None` if the disk would have to be read.
    pub(super) fn get_without_waiting(&self, key: &[u8]) -> Option<Option<Bytes>> {
        self.find(&self.view.try_read()?, key, Wait::No)
    }

    fn find(&self, view: &[Vec<ViewedTable>], key: &[u8], wait: Wait) -> Option<Option<Bytes>> {
        let hash = Bloom::get_hash(key);
        for run in view {
            let at = run.partition_point(|it| &it.table.metadata.key_range.max()[..] < key);
            let covers = |it: &&ViewedTable| &it.table.metadata.key_range.min()[..] <= key;
            if let Some(table) = run.get(at).filter(covers)
                && let Some(item) = self.find_in(table, key, hash, wait)?
            {
                return match item.key.value_type {
                    ValueType::Value => Some(Some(value_bytes(item.value))),
                    ValueType::Tombstone | ValueType::WeakTombstone => Some(None),
                    ValueType::Indirection => self.read_blob(key, &item.value, wait).map(Some),
                };
            }
        }
        Some(None)
    }

    fn find_in(
        &self,
        ViewedTable { table, pinned }: &ViewedTable,
        key: &[u8],
        hash: u64,
        wait: Wait,
    ) -> Option<Option<InternalValue>> {
        let Some(pinned) = pinned else {
            return (wait == Wait::Yes).then(|| table.get(key, SeqNo::MAX, hash).ok())?;
        };
        let Some(place) = pinned.block_of(key, hash) else {
            return Some(None);
        };
        let files = self.files.as_ref()?;
        let file = files.access_for_table(&self.file_id(table.id()))?;
        Some(read::data_block(&file, place, wait)?.point_read(key, SeqNo::MAX))
    }

    fn read_blob(&self, key: &[u8], reference: &Slice, wait: Wait) -> Option<Bytes> {
        let blob = Blob::of(reference).filter(|blob| blob.bytes <= BLOB_BYTES_MAX)?;
        let files = self.files.as_ref()?;
        let file = files.access_for_blob_file(&self.file_id(blob.file))?;
        blob.read(&file, key, wait)
    }

    /// The tables that are pinned, and all tables.
    #[cfg(test)]
    pub(super) fn pinned_tables(&self) -> (usize, usize) {
        let view = self.view.read();
        let pinned = view.iter().flatten().filter(|it| it.pinned.is_some());
        (pinned.count(), view.iter().flatten().count())
    }
}
