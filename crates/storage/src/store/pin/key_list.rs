//! A sorted list of keys that may exceed its memory: an external merge sort.
//!
//! Whenever the keys in memory reach their limit, they are appended to a temporary file as a sorted
//! run of blocks. A reader then loads one *window* of keys at a time, from the blocks of all runs
//! that overlap it.
//!
//! **Invariants**
//!
//! 1. A window has every key of the list within its range, and at least one unless the list ends.
//! 2. A window reads at most one block of each run that the previous window has read too.
//! 3. A block that comes back changed is an error. The file has no name, so nothing outlives it.
//!
//! ```text
//! block   (length of the key 4 | key)*
//! ```

use std::collections::BTreeSet;
use std::io;
use std::ops::Bound;

use bytes::{Buf, BufMut, Bytes};
use mds_disk::{Disk, DiskFile};
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

/// The memory of a key in a window besides its bytes.
const KEY_OVERHEAD_BYTES: usize = 64;

/// A list has at most so many runs, and a run about as many blocks. That bounds the list of blocks,
/// and what a window reads again to its own size.
const RUNS_MAX: usize = 256;

/// The file has this name only for a moment. A start removes it.
const PATH: &str = "log/keys.tmp";

/// Held while a file has that name.
static NAMING: Mutex<()> = Mutex::new(());

/// The keys of a list within a range, in order.
#[derive(Default)]
pub(super) struct Window {
    /// The range begins after this key.
    after: Option<Bytes>,
    /// Its last key, unless it reaches the end of the list.
    last: Option<Bytes>,
    keys: BTreeSet<Bytes>,
    bytes: usize,
}

impl Window {
    /// Its keys that follow this one.
    pub(super) fn keys_after(&self, after: Option<&[u8]>) -> impl Iterator<Item = &Bytes> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.keys.range::<[u8], _>((start, Bound::Unbounded))
    }

    /// Its last key, unless it reaches the end of the list.
    pub(super) fn last(&self) -> Option<&Bytes> {
        self.last.as_ref()
    }

    /// Whether it has the keys that follow this one.
    fn continues(&self, after: Option<&[u8]>) -> bool {
        self.after.as_deref() <= after && self.last.as_deref().is_none_or(|last| after < Some(last))
    }

    fn is_beyond(&self, key: &[u8]) -> bool {
        self.last.as_deref().is_some_and(|last| last < key)
    }

    fn insert(&mut self, key: &[u8]) {
        let is_within = self.after.as_deref() < Some(key) && !self.is_beyond(key);
        // A slice would keep the whole block that it is from.
        if is_within && self.keys.insert(Bytes::copy_from_slice(key)) {
            self.bytes += key.len() + KEY_OVERHEAD_BYTES;
        }
    }

    /// Drops the greatest keys, and ends the range before them.
    fn shrink_to(&mut self, bytes_max: usize) {
        while self.bytes > bytes_max
            && self.keys.len() > 1
            && let Some(dropped) = self.keys.pop_last()
        {
            self.bytes -= dropped.len() + KEY_OVERHEAD_BYTES;
            self.last = self.keys.last().cloned();
        }
    }
}

/// The file with the runs.
struct Spill {
    file: Box<dyn DiskFile>,
    runs: usize,
    /// Of all runs, by their first keys.
    blocks: Vec<Block>,
}

struct Block {
    first_key: Bytes,
    last_key: Bytes,
    offset: u64,
    bytes: usize,
    checksum: u64,
}

impl Spill {
    fn create(disk: &dyn Disk) -> io::Result<Spill> {
        let _naming = NAMING.lock();
        // An earlier removal may have failed. Usually there is no such file.
        let _ = disk.remove(PATH);
        let file = disk.create(PATH)?;
        disk.remove(PATH)?;
        Ok(Spill {
            file,
            runs: 0,
            blocks: Vec::new(),
        })
    }

    fn append_run(&mut self, run: Window, block_bytes: usize) -> io::Result<()> {
        if self.runs == RUNS_MAX {
            return Err(io::Error::other("the list is too long for its memory"));
        }
        self.runs += 1;
        let mut keys = run.keys.into_iter();
        while let Some(first_key) = keys.next() {
            let mut content = Vec::new();
            let mut last_key = first_key.clone();
            put_key(&mut content, &first_key);
            while content.len() < block_bytes
                && let Some(key) = keys.next()
            {
                put_key(&mut content, &key);
                last_key = key;
            }
            self.blocks.push(Block {
                first_key,
                last_key,
                offset: self.file.len()?,
                bytes: content.len(),
                checksum: xxh3_64(&content),
            });
            self.file.append(&content)?;
        }
        Ok(())
    }

    fn read_window(&self, after: Option<&[u8]>, bytes_max: usize) -> io::Result<Window> {
        let mut window = Window {
            after: after.map(Bytes::copy_from_slice),
            ..Window::default()
        };
        let is_ahead = |block: &&Block| after < Some(&block.last_key[..]);
        for block in self.blocks.iter().filter(is_ahead) {
            if window.is_beyond(&block.first_key) {
                break;
            }
            let mut content = vec![0; block.bytes];
            self.file.read_at(block.offset, &mut content)?;
            if xxh3_64(&content) != block.checksum {
                return Err(io::Error::other("a block has a wrong checksum"));
            }
            let mut rest = &content[..];
            while let Some(key) = take_key(&mut rest) {
                window.insert(key);
            }
            window.shrink_to(bytes_max);
        }
        Ok(window)
    }
}

fn put_key(content: &mut Vec<u8>, key: &[u8]) {
    content.put_u32_le(key.len() as u32);
    content.put_slice(key);
}

fn take_key<'a>(content: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = content.try_get_u32_le().ok()?;
    content.split_off(..length as usize)
}

/// Collects keys in any order. It must not be used after an error.
pub(super) struct KeySorter<'a> {
    disk: &'a dyn Disk,
    list: KeyList,
}

impl KeySorter<'_> {
    /// Its keys in memory, and each window of its list, take about `bytes_max`.
    pub(super) fn new(disk: &dyn Disk, bytes_max: usize) -> KeySorter<'_> {
        let list = KeyList {
            window: Window::default(),
            spill: None,
            bytes_max,
        };
        KeySorter { disk, list }
    }

    pub(super) fn add(&mut self, key: &[u8]) -> io::Result<()> {
        let list = &mut self.list;
        list.window.insert(key);
        if list.window.bytes <= list.bytes_max {
            return Ok(());
        }
        if list.spill.is_none() {
            list.spill = Some(Spill::create(self.disk)?);
        }
        list.spill_window()
    }

    pub(super) fn finish(self) -> io::Result<KeyList> {
        let mut list = self.list;
        list.spill_window()?;
        if let Some(spill) = &mut list.spill {
            spill.blocks.sort_by(|a, b| a.first_key.cmp(&b.first_key));
            list.window = spill.read_window(None, list.bytes_max)?;
        }
        Ok(list)
    }
}

/// Keys in order, each once.
pub(super) struct KeyList {
    /// All keys, if there is no file.
    window: Window,
    spill: Option<Spill>,
    bytes_max: usize,
}

impl KeyList {
    /// A window with the keys that follow this one. The list must not be used after an error.
    pub(super) fn window_after(&mut self, after: Option<&[u8]>) -> io::Result<&Window> {
        if let Some(spill) = &self.spill
            && !self.window.continues(after)
        {
            // Two windows would take twice the memory.
            self.window = Window::default();
            self.window = spill.read_window(after, self.bytes_max)?;
        }
        Ok(&self.window)
    }

    /// Moves the keys in memory into the file, if there is one.
    fn spill_window(&mut self) -> io::Result<()> {
        match &mut self.spill {
            Some(spill) => {
                let run = std::mem::take(&mut self.window);
                spill.append_run(run, self.bytes_max / RUNS_MAX)
            }
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use mds_disk::FaultyDisk;
    use proptest::prelude::*;

    use super::*;
    use crate::log::LOG_DIR;

    fn new_disk() -> FaultyDisk {
        let disk = FaultyDisk::new(1);
        disk.create_dir(LOG_DIR).unwrap();
        disk
    }

    fn sorted(disk: &FaultyDisk, keys: &[Vec<u8>], bytes_max: usize) -> io::Result<KeyList> {
        let mut sorter = KeySorter::new(disk, bytes_max);
        keys.iter().try_for_each(|key| sorter.add(key))?;
        sorter.finish()
    }

    fn all_after(list: &mut KeyList, mut after: Option<Bytes>) -> io::Result<Vec<Bytes>> {
        let mut keys = Vec::new();
        loop {
            let window = list.window_after(after.as_deref())?;
            keys.extend(window.keys_after(after.as_deref()).cloned());
            after = window.last().cloned();
            if after.is_none() {
                return Ok(keys);
            }
        }
    }

    /// Few letters, so that keys repeat and are prefixes of each other.
    fn any_key() -> impl Strategy<Value = Vec<u8>> {
        prop::collection::vec(prop::sample::select(&[0u8, 1, 255][..]), 0..7)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn its_windows_equal_a_sorted_set_from_any_key_on(
            keys in prop::collection::vec(any_key(), 0..RUNS_MAX),
            starts in prop::collection::vec(prop::option::of(any_key()), 4),
            bytes_max in prop_oneof![1..500usize, 2_000..20_000usize],
        ) {
            let disk = new_disk();
            let mut list = sorted(&disk, &keys, bytes_max).unwrap();
            prop_assert!(disk.files().is_empty());
            let set = BTreeSet::from_iter(keys.into_iter().map(Bytes::from));
            for after in starts.into_iter().map(|start| start.map(Bytes::from)) {
                let expected = set.iter().filter(|key| after.as_ref() < Some(key)).cloned();
                let expected = Vec::from_iter(expected);
                prop_assert_eq!(all_after(&mut list, after).unwrap(), expected);
            }
        }
    }

    #[test]
    fn a_failed_write_a_failed_read_a_changed_block_and_too_many_runs_are_errors() {
        const WINDOW_BYTES: usize = 10 * KEY_OVERHEAD_BYTES;
        let keys = Vec::from_iter((0..1_000u16).map(|number| number.to_le_bytes().to_vec()));
        let disk = new_disk();
        disk.fail_append_in(5);
        assert!(sorted(&disk, &keys, WINDOW_BYTES).is_err());

        let disk = new_disk();
        assert!(sorted(&disk, &keys, 1).is_err());

        let mut list = sorted(&disk, &keys, WINDOW_BYTES).unwrap();
        let file = &mut list.spill.as_mut().unwrap().file;
        file.truncate(file.len().unwrap() / 2).unwrap();
        assert!(all_after(&mut list, None).is_err());

        let mut list = sorted(&disk, &keys, WINDOW_BYTES).unwrap();
        disk.fail_reads(true);
        assert!(all_after(&mut list, None).is_err());
    }
}
