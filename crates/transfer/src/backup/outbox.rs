//! Gathers finished data files, so that a bucket gets several at a time.

use bytes::Bytes;

use super::manifest::DataFile;
use super::{Sizes, Store};
use crate::Result;

/// It is flushed at this many files, or at the length of this many full ones.
const FILES_MAX: usize = 64;
const FULL_FILES_MAX: usize = 4;

pub(super) struct Outbox<'a> {
    store: &'a dyn Store,
    files: Vec<(String, Vec<Bytes>)>,
    bytes: usize,
    bytes_max: usize,
}

impl<'a> Outbox<'a> {
    pub(super) fn new(store: &'a dyn Store, sizes: Sizes) -> Outbox<'a> {
        let bytes_max = FULL_FILES_MAX * sizes.file_bytes;
        Outbox {
            store,
            files: Vec::new(),
            bytes: 0,
            bytes_max,
        }
    }

    pub(super) fn push(&mut self, file: &DataFile, parts: Vec<Bytes>) -> Result<()> {
        self.files.push((file.name.clone(), parts));
        self.bytes += file.bytes as usize;
        match self.files.len() >= FILES_MAX || self.bytes >= self.bytes_max {
            true => self.flush(),
            false => Ok(()),
        }
    }

    /// Stores the files. After a failure it still has them.
    pub(super) fn flush(&mut self) -> Result<()> {
        self.store.put_all(self.files.clone())?;
        (self.files, self.bytes) = (Vec::new(), 0);
        Ok(())
    }
}
