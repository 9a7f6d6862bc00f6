//! A directory tree at one instant, with what is synced of it, and what a loss of power leaves.
//!
//! **Rules**, which are no stronger than those of fsync(2):
//!
//! 1. A sync of a file makes its content and its length durable, but not its name.
//! 2. A sync of a directory makes its entries durable, but neither their content nor its own name.
//! 3. Each other creation, renaming and removal is kept or lost by itself, in any order. It is
//!    atomic, and it is lost with an earlier change of the same name.
//! 4. Each other sector of a file is old or new. The length is the old one, the new one, or for a
//!    file that has grown, any in between. What was never written reads as zeroes.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::PathBuf;

use bytes::Bytes;
use mds_types::random::SplitMix64;

const SECTOR_BYTES: usize = 512;

/// A file or a directory, whatever its names.
pub(crate) type Inode = usize;

pub(crate) const ROOT: Inode = 0;

/// A name in a directory.
pub(crate) type Entry = (Inode, OsString);

pub(crate) type Names = BTreeMap<Entry, Inode>;

/// What some entries stand for from now on. A renaming changes two.
pub(crate) type Change = Vec<(Entry, Option<Inode>)>;

#[derive(Clone, Default)]
pub(crate) struct Content {
    pub(crate) synced: Bytes,
    pub(crate) written: Bytes,
    /// Whether the file was emptied after its last sync.
    pub(crate) was_truncated: bool,
}

#[derive(Clone, Default)]
pub(crate) struct Image {
    /// Every other inode is a directory.
    pub(crate) files: BTreeMap<Inode, Content>,
    /// The names that a running process sees.
    pub(crate) names: Names,
    synced_names: Names,
    /// They lead from the synced names to the others.
    unsynced: Vec<Change>,
    last_inode: Inode,
}

impl Content {
    pub(crate) fn durable(bytes: Bytes) -> Content {
        Content {
            synced: bytes.clone(),
            written: bytes,
            was_truncated: false,
        }
    }

    fn after_power_loss(&self, random: &mut SplitMix64) -> Bytes {
        let is_empty = self.was_truncated && random.coin();
        let old = if is_empty {
            Bytes::new()
        } else {
            self.synced.clone()
        };
        match random.below(4) {
            0 => old,
            1 => self.written.clone(),
            _ if old == self.written => old,
            _ => torn(&old, &self.written, random).into(),
        }
    }
}

fn torn(old: &[u8], new: &[u8], random: &mut SplitMix64) -> Vec<u8> {
    let growth = new.len().saturating_sub(old.len()) as u64;
    let length = if random.coin() {
        new.len()
    } else {
        old.len() + random.below(growth + 1) as usize
    };
    let mut bytes = old.to_vec();
    bytes.resize(length, 0);
    let lost_one_in = [2, 16, u64::MAX][random.below(3) as usize];
    for (sector, written) in bytes.chunks_mut(SECTOR_BYTES).zip(new.chunks(SECTOR_BYTES)) {
        if random.below(lost_one_in) != 0 {
            let common = sector.len().min(written.len());
            sector[..common].copy_from_slice(&written[..common]);
        }
    }
    bytes
}

fn apply(change: &Change, names: &mut Names) {
    for (entry, inode) in change {
        match inode {
            Some(inode) => names.insert(entry.clone(), *inode),
            None => names.remove(entry),
        };
    }
}

fn entries_of(change: &Change) -> impl Iterator<Item = &Entry> {
    change.iter().map(|(entry, _)| entry)
}

impl Image {
    pub(crate) fn create_directory(&mut self, entry: Entry) -> Inode {
        self.last_inode += 1;
        self.change(vec![(entry, Some(self.last_inode))]);
        self.last_inode
    }

    pub(crate) fn create_file(&mut self, entry: Entry) -> Inode {
        let inode = self.create_directory(entry);
        self.files.insert(inode, Content::default());
        inode
    }

    pub(crate) fn rename(&mut self, from: Entry, to: Entry) {
        let inode = self.names[&from];
        self.change(vec![(from, None), (to, Some(inode))]);
    }

    pub(crate) fn remove(&mut self, entry: Entry) {
        self.change(vec![(entry, None)]);
    }

    fn change(&mut self, change: Change) {
        apply(&change, &mut self.names);
        self.unsynced.push(change);
    }

    /// Makes the changes in a directory durable, with the earlier ones on which they build.
    pub(crate) fn sync_directory(&mut self, directory: Inode) {
        let mut needed = BTreeSet::new();
        let mut is_synced = Vec::new();
        for change in self.unsynced.iter().rev() {
            let is_needed = |entry: &Entry| entry.0 == directory || needed.contains(entry);
            let is_change_needed = entries_of(change).any(is_needed);
            if is_change_needed {
                needed.extend(entries_of(change).cloned());
            }
            is_synced.push(is_change_needed);
        }
        for change in self.unsynced.extract_if(.., |_| is_synced.pop().unwrap()) {
            apply(&change, &mut self.synced_names);
        }
    }

    /// The paths that a running process sees. A directory comes before its entries.
    pub(crate) fn paths(&self) -> Vec<(PathBuf, Inode)> {
        let mut paths = Vec::new();
        let mut directories = vec![(PathBuf::new(), ROOT)];
        while let Some((parent, directory)) = directories.pop() {
            let entries = (directory, OsString::new())..(directory + 1, OsString::new());
            for ((_, name), inode) in self.names.range(entries) {
                paths.push((parent.join(name), *inode));
                if !self.files.contains_key(inode) {
                    directories.push((parent.join(name), *inode));
                }
            }
        }
        paths
    }

    pub(crate) fn after_power_loss(&self, random: &mut SplitMix64) -> Image {
        let mut names = self.synced_names.clone();
        let mut lost = BTreeSet::new();
        // Mostly lost, even, or mostly kept.
        let lost_of_eight = [7, 4, 4, 1][random.below(4) as usize];
        for change in &self.unsynced {
            let builds_on_lost = entries_of(change).any(|entry| lost.contains(entry));
            if random.below(8) < lost_of_eight || builds_on_lost {
                lost.extend(entries_of(change));
            } else {
                apply(change, &mut names);
            }
        }
        let named: BTreeSet<Inode> = names.values().copied().collect();
        let mut files = self.files.clone();
        files.retain(|inode, _| named.contains(inode));
        for content in files.values_mut() {
            *content = Content::durable(content.after_power_loss(&mut random.split()));
        }
        Image {
            files,
            synced_names: names.clone(),
            names,
            unsynced: Vec::new(),
            last_inode: self.last_inode,
        }
    }
}

/// All that `look` sees after many losses of power.
fn outcomes<T: Ord>(image: &Image, look: impl Fn(&Image) -> T) -> BTreeSet<T> {
    let after_loss = |seed| image.after_power_loss(&mut SplitMix64::new(seed));
    (0..300).map(|seed| look(&after_loss(seed))).collect()
}

fn listing(image: &Image) -> String {
    let paths = image.paths().into_iter();
    let names = Vec::from_iter(paths.map(|(path, _)| path.display().to_string()));
    names.join(" ")
}

#[test]
fn unsynced_names_are_kept_in_any_order_and_a_renaming_is_atomic() {
    let mut image = Image::default();
    image.create_file((ROOT, "a".into()));
    image.sync_directory(ROOT);
    image.rename((ROOT, "a".into()), (ROOT, "b".into()));
    image.create_file((ROOT, "c".into()));
    let expected = ["a", "a c", "b", "b c"].map(String::from);
    assert_eq!(outcomes(&image, listing), expected.into());
    image.sync_directory(ROOT);
    assert_eq!(outcomes(&image, listing), ["b c".to_owned()].into());
}

#[test]
fn a_synced_directory_can_lose_its_own_name() {
    let mut image = Image::default();
    let directory = image.create_directory((ROOT, "a".into()));
    image.create_file((directory, "b".into()));
    image.sync_directory(directory);
    let expected = ["", "a a/b"].map(String::from);
    assert_eq!(outcomes(&image, listing), expected.into());
}

#[test]
fn an_append_is_dropped_torn_or_reordered_and_synced_bytes_stay() {
    let mut image = Image::default();
    let file = image.create_file((ROOT, "a".into()));
    image.sync_directory(ROOT);
    let content = image.files.get_mut(&file).unwrap();
    content.written = vec![1; 3 * SECTOR_BYTES].into();
    content.synced = content.written.slice(..SECTOR_BYTES);
    let sectors = outcomes(&image, |image| {
        let sectors = image.files[&file].written.chunks(SECTOR_BYTES);
        Vec::from_iter(sectors.map(|sector| sector[0]))
    });
    let expected: [&[u8]; 7] = [
        &[1],
        &[1, 0],
        &[1, 0, 0],
        &[1, 0, 1],
        &[1, 1],
        &[1, 1, 0],
        &[1, 1, 1],
    ];
    assert_eq!(Vec::from_iter(sectors), expected);
}
