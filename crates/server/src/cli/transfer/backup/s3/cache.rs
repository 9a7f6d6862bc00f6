//! Keeps copies of a bucket's files in temporary files.
//!
//! The pages of a long collection are read in the order of its tree, not of their keys. A request
//! for each would take hours for a large one.

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io::{self, Write};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

use bytes::Bytes;
use mds_transfer::Result;
use mds_transfer::backup::{FILE_BYTES_MAX, Store};

use super::{Bucket, REQUESTS_MAX};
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
    copies: Mutex<VecDeque<Copy>>,
}

impl Cached {
    pub(in crate::cli::transfer::backup) fn new(bucket: Bucket) -> Cached {
        let copies = Mutex::default();
        Cached { bucket, copies }
    }

    /// Reads from the copy of a file, if there is one.
    fn read(&self, name: &str, range: Range<u64>) -> io::Result<Option<Bytes>> {
        let mut copies = self.copies.lock().unwrap_or_else(PoisonError::into_inner);
        let known = copies.iter().position(|copy| copy.name == name);
        let Some(copy) = known.and_then(|at| copies.remove(at)) else {
            return Ok(None);
        };
        let read = read_range(&copy.file, range);
        copies.push_front(copy);
        read.map(Some)
    }

    fn keep(&self, name: &str, whole: &[u8]) -> io::Result<()> {
        let mut copies = self.copies.lock().unwrap_or_else(PoisonError::into_inner);
        let (name, bytes) = (name.to_owned(), whole.len() as u64);
        let held = |copies: &VecDeque<Copy>| copies.iter().map(|it| it.bytes).sum::<u64>();
        while copies.len() >= FILES_MAX || held(&copies) + bytes > BYTES_MAX {
            copies.pop_back();
        }
        let mut file = tempfile::tempfile()?;
        file.write_all(whole)?;
        copies.push_front(Copy { name, file, bytes });
        Ok(())
    }
}

impl Store for Cached {
    fn get(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>> {
        Ok(self.get_all(&[(name.to_owned(), range)])?.pop().flatten())
    }

    fn get_all(&self, parts: &[(String, Range<u64>)]) -> Result<Vec<Option<Bytes>>> {
        let failed = |error| in_file(&std::env::temp_dir())(error);
        let read = |at: usize| self.read(&parts[at].0, parts[at].1.clone()).map_err(failed);
        let mut found = (0..parts.len()).map(read).collect::<Result<Vec<_>>>()?;
        let mut missing = BTreeMap::<&String, Vec<usize>>::new();
        for at in (0..parts.len()).filter(|at| found[*at].is_none()) {
            missing.entry(&parts[at].0).or_default().push(at);
        }
        let files = missing
            .keys()
            .map(|&name| (name.clone(), 0..FILE_BYTES_MAX));
        for files in Vec::from_iter(files).chunks(REQUESTS_MAX) {
            for ((name, _), whole) in files.iter().zip(self.bucket.get_all(files)?) {
                let Some(whole) = whole else { continue };
                self.keep(name, &whole).map_err(failed)?;
                for &at in &missing[name] {
                    found[at] = read(at)?;
                }
            }
        }
        Ok(found)
    }

    fn put_all(&self, files: Vec<(String, Vec<Bytes>)>) -> Result<()> {
        self.bucket.put_all(files)
    }

    fn delete_all(&self, names: &[String]) -> Result<()> {
        self.bucket.delete_all(names)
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
