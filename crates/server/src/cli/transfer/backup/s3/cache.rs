//! Keeps copies of a bucket's files in temporary files.
//!
//! The pages of a long collection are read in the order of its tree, not of their keys. A request
//! for each would take hours for a large one.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io::Write;
use std::ops::Range;

use bytes::Bytes;
use mds_transfer::Result;
use mds_transfer::backup::{FILE_BYTES_MAX, Store};

use super::Bucket;
use crate::cli::transfer::backup::directory::read_range;
use crate::cli::transfer::in_file;

/// The copies that are kept. Each takes a file descriptor.
const FILES_MAX: usize = 512;
const BYTES_MAX: u64 = 1 << 30;

struct Copy {
    name: String,
    /// It has no name, so it goes with the process.
    file: File,
    bytes: u64,
}

/// A bucket, for a command that only reads. Data files and manifests never change.
pub(in crate::cli::transfer::backup) struct Cached {
    bucket: Bucket,
    /// The one that was used last is first.
    copies: RefCell<VecDeque<Copy>>,
}

impl Cached {
    pub(in crate::cli::transfer::backup) fn new(bucket: Bucket) -> Cached {
        let copies = RefCell::default();
        Cached { bucket, copies }
    }
}

impl Store for Cached {
    fn get(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>> {
        let failed = |error| in_file(&std::env::temp_dir())(error);
        let mut copies = self.copies.borrow_mut();
        let known = copies.iter().position(|copy| copy.name == name);
        let copy = match known.and_then(|at| copies.remove(at)) {
            Some(copy) => copy,
            None => {
                let Some(whole) = self.bucket.get(name, 0..FILE_BYTES_MAX)? else {
                    return Ok(None);
                };
                let (name, bytes) = (name.to_owned(), whole.len() as u64);
                let held = |copies: &VecDeque<Copy>| copies.iter().map(|it| it.bytes).sum::<u64>();
                while copies.len() >= FILES_MAX || held(&copies) + bytes > BYTES_MAX {
                    copies.pop_back();
                }
                let mut file = tempfile::tempfile().map_err(failed)?;
                file.write_all(&whole).map_err(failed)?;
                Copy { name, file, bytes }
            }
        };
        let read = read_range(&copy.file, range);
        copies.push_front(copy);
        read.map(Some).map_err(failed)
    }

    fn put(&self, name: &str, parts: Vec<Bytes>) -> Result<()> {
        self.bucket.put(name, parts)
    }

    fn list(&self, folder: &str) -> Result<BTreeMap<String, u64>> {
        self.bucket.list(folder)
    }

    fn delete(&self, name: &str) -> Result<()> {
        self.bucket.delete(name)
    }

    fn place(&self, name: &str) -> String {
        self.bucket.place(name)
    }
}
