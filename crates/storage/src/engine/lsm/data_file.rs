//! The two kinds of files that hold data: tables and blob files. Neither changes once written.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use lsm_tree::table::block::BlockType;
use lsm_tree::table::block::decoder::ParsedItem;
use lsm_tree::table::{Block, DataBlock};
use lsm_tree::{Cache, Checksum, DescriptorTable, GlobalTableId, InternalValue, Slice, Table};
use parking_lot::Mutex;

use super::blob::BlobFile;
use super::sample::Sample;
use super::version_file::ListedTable;
use super::{BLOBS_DIRECTORY, TABLES_DIRECTORY};
use crate::engine::directory::sync_directory;
use crate::engine::{EngineError, EngineOptions, FileId};

/// Tables and blob files are numbered separately. This bit tells them apart.
const BLOB_BIT: u64 = 1 << 63;

/// The caches belong to one tree, so any number will do.
const TREE: u64 = 0;

pub(super) fn blob_file_id(number: u64) -> FileId {
    FileId(number | BLOB_BIT)
}

/// The number of a blob file, or `None` for a table.
pub(super) fn blob_file_number(file: FileId) -> Option<u64> {
    (file.0 & BLOB_BIT != 0).then_some(file.0 & !BLOB_BIT)
}

/// The key of a file in the cache of open files.
pub(super) fn descriptor_key(number: u64) -> GlobalTableId {
    (TREE, number).into()
}

/// An open table.
pub(super) struct TableFile {
    pub(super) table: Table,
    /// The length of the file.
    pub(super) bytes: u64,
    /// `None` from the start until compaction has loaded it.
    pub(super) sample: Mutex<Option<Sample>>,
}

impl TableFile {
    pub(super) fn id(&self) -> FileId {
        FileId(self.table.id())
    }

    pub(super) fn first_key(&self) -> &Slice {
        self.table.metadata.key_range.min()
    }

    /// An estimate of the size of its visible entries with `from <= key < to`.
    pub(super) fn range_bytes(&self, from: &[u8], to: &[u8]) -> u64 {
        if self.last_key()[..] < *from || *to <= self.first_key()[..] {
            return 0;
        }
        let is_within = |key: &[u8]| from <= key && key < to;
        match &*self.sample.lock() {
            Some(sample) => {
                let visible = sample
                    .entries
                    .iter()
                    .filter(|entry| entry.hidden_at.is_none());
                visible
                    .filter(|entry| is_within(&entry.key))
                    .map(|entry| entry.bytes)
                    .sum()
            }
            None if is_within(self.last_key()) => self.bytes,
            None => 0,
        }
    }

    pub(super) fn last_key(&self) -> &Slice {
        self.table.metadata.key_range.max()
    }

    /// The entries of the data block with which `content` begins.
    pub(super) fn read_block(
        &self,
        content: &mut impl io::Read,
    ) -> lsm_tree::Result<Vec<InternalValue>> {
        let block = Block::from_reader(content, self.table.metadata.data_block_compression)?;
        let block_type = block.header.block_type;
        if block_type != BlockType::Data {
            return Err(lsm_tree::Error::InvalidTag((
                "BlockType",
                block_type.into(),
            )));
        }
        let block = DataBlock::new(block);
        let mut entries = Vec::with_capacity(block.len());
        for item in block.iter() {
            let mut entry: InternalValue = item.materialize(block.as_slice());
            entry.key.seqno += self.table.global_seqno();
            entries.push(entry);
        }
        Ok(entries)
    }
}

/// It keeps the file on disk.
#[derive(Clone)]
pub(super) enum DataFile {
    Table(Arc<TableFile>),
    Blobs(Arc<BlobFile>),
}

impl DataFile {
    pub(super) fn id(&self) -> FileId {
        match self {
            DataFile::Table(file) => file.id(),
            DataFile::Blobs(file) => blob_file_id(file.number),
        }
    }

    pub(super) fn path(&self) -> &Path {
        match self {
            DataFile::Table(file) => &file.table.path,
            DataFile::Blobs(file) => &file.path,
        }
    }

    pub(super) fn bytes(&self) -> u64 {
        match self {
            DataFile::Table(file) => file.bytes,
            DataFile::Blobs(file) => file.bytes,
        }
    }

    /// The checksum in the version file.
    pub(super) fn recorded_checksum(&self) -> u128 {
        match self {
            DataFile::Table(file) => file.table.checksum().into_u128(),
            DataFile::Blobs(file) => file.checksum,
        }
    }

    /// The number of its data blocks, or of its values.
    pub(super) fn part_count(&self) -> u64 {
        match self {
            DataFile::Table(file) => file.table.metadata.data_block_count,
            DataFile::Blobs(file) => file.content.values,
        }
    }

    /// Whether a version or a reader has this file too.
    pub(super) fn is_shared(&self) -> bool {
        match self {
            DataFile::Table(file) => Arc::strong_count(file) > 1,
            DataFile::Blobs(file) => Arc::strong_count(file) > 1,
        }
    }
}

/// Makes the names in the directory of the blob files durable.
pub(super) type SyncNames = Box<dyn Fn(&Path) -> io::Result<()> + Send + Sync>;

/// The directory of the data files, and the caches through which they are read.
pub(super) struct Folder {
    pub(super) path: PathBuf,
    pub(super) descriptors: Arc<DescriptorTable>,
    blocks: Arc<Cache>,
    pub(super) sync_names: SyncNames,
}

impl Folder {
    pub(super) fn new(path: PathBuf, options: &EngineOptions) -> Folder {
        Folder {
            path,
            descriptors: Arc::new(DescriptorTable::new(options.open_files)),
            blocks: Arc::new(Cache::with_capacity_bytes(options.cache_bytes)),
            sync_names: Box::new(sync_directory),
        }
    }

    pub(super) fn path_of(&self, file: FileId) -> PathBuf {
        match blob_file_number(file) {
            Some(number) => self.path.join(BLOBS_DIRECTORY).join(number.to_string()),
            None => self.path.join(TABLES_DIRECTORY).join(file.0.to_string()),
        }
    }

    pub(super) fn open_table(&self, listed: ListedTable) -> Result<Arc<TableFile>, EngineError> {
        let path = self.path_of(FileId(listed.number));
        let bytes = fs::metadata(&path)?.len();
        // Lookups pin filters and indexes themselves, within a budget.
        let pins_filter = false;
        let pins_index = false;
        let table = Table::recover(
            path,
            Checksum::from_raw(listed.checksum),
            listed.seqno,
            TREE,
            Arc::clone(&self.blocks),
            Some(Arc::clone(&self.descriptors)),
            pins_filter,
            pins_index,
        )?;
        if table.id() != listed.number {
            return Err(EngineError::Corrupt(format!(
                "it has the content of table {}",
                table.id()
            )));
        }
        let sample = Mutex::default();
        Ok(Arc::new(TableFile {
            table,
            bytes,
            sample,
        }))
    }

    pub(super) fn open_blob_file(
        &self,
        number: u64,
        checksum: u128,
    ) -> Result<Arc<BlobFile>, EngineError> {
        let path = self.path_of(blob_file_id(number));
        BlobFile::open(path, number, checksum, Arc::clone(&self.descriptors)).map(Arc::new)
    }

    /// Closes and deletes a file.
    pub(super) fn remove(&self, file: FileId) -> io::Result<()> {
        match blob_file_number(file) {
            Some(number) => self
                .descriptors
                .remove_for_blob_file(&descriptor_key(number)),
            None => self.descriptors.remove_for_table(&descriptor_key(file.0)),
        }
        fs::remove_file(self.path_of(file))
    }
}
