//! The two kinds of files in which fjall keeps data.

use std::path::Path;

use lsm_tree::{BlobFile, Table};

pub(super) enum DataFile<'a> {
    Table(&'a Table),
    Blobs(&'a BlobFile),
}

impl DataFile<'_> {
    pub(super) fn path(&self) -> &Path {
        match self {
            DataFile::Table(table) => &table.path,
            DataFile::Blobs(blobs) => blobs.path(),
        }
    }

    /// The checksum in fjall's list of files.
    pub(super) fn recorded_checksum(&self) -> u128 {
        match self {
            DataFile::Table(table) => table.checksum().into_u128(),
            DataFile::Blobs(blobs) => blobs.checksum().into_u128(),
        }
    }

    /// The number of its data blocks, or of its values.
    pub(super) fn part_count(&self) -> u64 {
        match self {
            DataFile::Table(table) => table.metadata.data_block_count,
            DataFile::Blobs(blobs) => blobs.len(),
        }
    }
}
