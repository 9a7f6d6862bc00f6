//! Keeps copies of a bucket's files in one temporary file.
//!
//! A restore reads each file several times: to check it, to count its keys and to load them. It
//! reads the values block by block, and a request for each would take hours for a large backup.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use mds_transfer::{Error, Result};

use crate::format::{FILE_BYTES_MAX, Store};

use super::{Bucket, REQUESTS_MAX};

/// The length of the temporary file. The oldest copies are overwritten.
const BYTES_MAX: u64 = 1 << 30;

/// A ring buffer of whole files.
struct Copies {
    bytes_max: u64,
    /// It has no name, so it goes with the process.
    file: Option<File>,
    places: BTreeMap<String, Range<u64>>,
    /// The name of the copy that begins at each offset.
    names: BTreeMap<u64, String>,
    next_offset: u64,
}

/// The part of a range that lies within a file of this length.
fn within(range: &Range<u64>, length: u64) -> Range<usize> {
    let end = range.end.min(length);
    range.start.min(end) as usize..end as usize
}

impl Copies {
    fn new(bytes_max: u64) -> Copies {
        Copies {
            bytes_max,
            file: None,
            places: BTreeMap::new(),
            names: BTreeMap::new(),
            next_offset: 0,
        }
    }

    /// Reads from the copy of a file, if there is one.
    fn read(&self, name: &str, range: &Range<u64>) -> io::Result<Option<Bytes>> {
        let (Some(file), Some(place)) = (&self.file, self.places.get(name)) else {
            return Ok(None);
        };
        let range = within(range, place.end - place.start);
        let mut bytes = vec![0; range.len()];
        file.read_exact_at(&mut bytes, place.start + range.start as u64)?;
        Ok(Some(bytes.into()))
    }

    fn keep(&mut self, name: &str, whole: &[u8]) -> io::Result<()> {
        let length = whole.len() as u64;
        if length == 0 || self.places.contains_key(name) {
            return Ok(());
        }
        if self.next_offset + length > self.bytes_max {
            self.next_offset = 0;
        }
        let place = self.next_offset..self.next_offset + length;
        for (_, overwritten) in self.names.extract_if(place.clone(), |_, _| true) {
            self.places.remove(&overwritten);
        }
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(tempfile::tempfile()?),
        };
        file.write_all_at(whole, place.start)?;
        self.next_offset = place.end;
        self.names.insert(place.start, name.to_owned());
        self.places.insert(name.to_owned(), place);
        Ok(())
    }
}

/// A bucket, for a command that only reads. Data files, deltas and manifests never change.
pub(crate) struct Cached {
    bucket: Bucket,
    copies: Mutex<Copies>,
}

impl Cached {
    pub(crate) fn new(bucket: Bucket) -> Cached {
        let copies = Mutex::new(Copies::new(BYTES_MAX));
        Cached { bucket, copies }
    }

    fn copies(&self) -> MutexGuard<'_, Copies> {
        self.copies.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn in_temporary_file(error: io::Error) -> Error {
    Error::Unavailable(format!("{}: {error}", std::env::temp_dir().display()))
}

impl Store for Cached {
    fn get(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>> {
        Ok(self.get_all(&[(name.to_owned(), range)])?.pop().flatten())
    }

    fn get_all(&self, parts: &[(String, Range<u64>)]) -> Result<Vec<Option<Bytes>>> {
        let mut found = Vec::new();
        let mut missing = BTreeMap::<&String, Vec<usize>>::new();
        for (index, (name, range)) in parts.iter().enumerate() {
            let copied = self.copies().read(name, range).map_err(in_temporary_file)?;
            if copied.is_none() {
                missing.entry(name).or_default().push(index);
            }
            found.push(copied);
        }
        let files = missing
            .keys()
            .map(|&name| (name.clone(), 0..FILE_BYTES_MAX));
        for files in Vec::from_iter(files).chunks(REQUESTS_MAX) {
            for ((name, _), whole) in files.iter().zip(self.bucket.get_all(files)?) {
                let Some(whole) = whole else { continue };
                self.copies()
                    .keep(name, &whole)
                    .map_err(in_temporary_file)?;
                for &index in &missing[name] {
                    let range = within(&parts[index].1, whole.len() as u64);
                    // A slice would keep the whole file in memory.
                    found[index] = Some(Bytes::copy_from_slice(&whole[range]));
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

    fn folders(&self, folder: &str) -> Result<BTreeSet<String>> {
        self.bucket.folders(folder)
    }

    fn delete(&self, name: &str) -> Result<()> {
        self.bucket.delete(name)
    }

    fn place(&self, name: &str) -> String {
        self.bucket.place(name)
    }
}

#[cfg(test)]
mod tests {
    use mds_types::random::SplitMix64;

    use super::*;

    #[test]
    fn many_small_files_are_all_kept_and_an_overwritten_copy_is_never_read() {
        let mut random = SplitMix64::new(1);
        let mut copies = Copies::new(20_000);
        let mut files = Vec::new();
        let mut kept_max = 0;
        for number in 0..4_000_u32 {
            let file = number.to_be_bytes().repeat(1 + random.below(8) as usize);
            copies.keep(&number.to_string(), &file).unwrap();
            files.push(file);
            kept_max = kept_max.max(copies.places.len());
            let earlier = random.below(files.len() as u64) as usize;
            let read = copies.read(&earlier.to_string(), &(1..99)).unwrap();
            assert!(read.is_none_or(|bytes| bytes == files[earlier][1..]));
        }
        assert!((1_000..2_000).contains(&kept_max), "{kept_max}");
    }
}
