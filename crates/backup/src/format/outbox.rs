//! Gathers finished data files, so that a bucket gets several at a time. One group is stored while
//! the next is written.
//!
//! **Invariant**: a file stays here until the store has confirmed it.

use bytes::Bytes;
use mds_transfer::Result;
use mds_transfer::cut::Pending;

use super::manifest::DataFile;
use super::{Sizes, Store};

/// A group ends at this many files, or at the length of this many full ones.
const FILES_MAX: usize = 64;
const FULL_FILES_MAX: usize = 4;

pub(super) struct Outbox<'a> {
    store: &'a dyn Store,
    files: Vec<(String, Vec<Bytes>)>,
    /// The group that is being stored: the number of the first files that it has, and the request.
    upload: Option<(usize, Pending<'a, ()>)>,
    /// The length of the files that were added since the last upload began.
    bytes: usize,
    bytes_max: usize,
}

impl<'a> Outbox<'a> {
    pub(super) fn new(store: &'a dyn Store, sizes: Sizes) -> Outbox<'a> {
        let bytes_max = FULL_FILES_MAX * sizes.file_bytes;
        Outbox {
            store,
            files: Vec::new(),
            upload: None,
            bytes: 0,
            bytes_max,
        }
    }

    pub(super) fn push(&mut self, file: &DataFile, parts: Vec<Bytes>) -> Result<()> {
        self.files.push((file.name.clone(), parts));
        self.bytes += file.bytes as usize;
        let uploading = self.upload.as_ref().map_or(0, |(count, _)| *count);
        if self.files.len() - uploading >= FILES_MAX || self.bytes >= self.bytes_max {
            self.await_upload()?;
            self.upload = Some((
                self.files.len(),
                self.store.start_put_all(self.files.clone()),
            ));
            self.bytes = 0;
        }
        Ok(())
    }

    fn await_upload(&mut self) -> Result<()> {
        if let Some((count, upload)) = self.upload.take() {
            upload()?;
            self.files.drain(..count);
        }
        Ok(())
    }

    /// Returns once all files are stored.
    pub(super) fn flush(&mut self) -> Result<()> {
        self.await_upload()?;
        self.store.put_all(self.files.clone())?;
        self.files.clear();
        self.bytes = 0;
        Ok(())
    }
}
