//! A real directory whose [image](crate::image) follows the [calls](crate::calls) of one thread.
//!
//! It cuts just before syncs. That loses no case: between two syncs, what may be lost only grows.
//! The process goes on after a cut, whose image is mounted later.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use mds_types::random::SplitMix64;
use tempfile::TempDir;

use crate::image::{Content, Entry, Image, Inode, ROOT};

thread_local! {
    static MOUNTED: RefCell<Option<Disk>> = const { RefCell::new(None) };
}

/// The disk just before a sync.
pub(crate) struct BeforeSync {
    pub(crate) image: Image,
    /// What was to be synced, below the root.
    pub(crate) path: PathBuf,
    /// The last file that was synced, or was to be. The sync of a directory completes its renaming.
    pub(crate) last_file: PathBuf,
}

pub(crate) struct Disk {
    root: PathBuf,
    image: Image,
    random: SplitMix64,
    /// One sync in so many is cut, or none.
    cut_one_in: Option<u64>,
    cuts: Vec<BeforeSync>,
    last_file: PathBuf,
}

/// The disk of this thread, until this is dropped.
pub(crate) struct Mount {
    pub(crate) root: PathBuf,
    _directory: TempDir,
}

/// Hands a call to the disk of this thread, if the path is on it. False also for its own calls.
pub(crate) fn tell(path: &Path, call: impl FnOnce(&mut Disk, &Path)) -> bool {
    let told = MOUNTED.try_with(|mounted| {
        let mut mounted = mounted.try_borrow_mut().ok()?;
        let disk = mounted.as_mut()?;
        path.starts_with(&disk.root).then(|| call(disk, path))
    });
    told == Ok(Some(()))
}

/// From now on one sync in so many is cut, or none. Returns the cuts since the last call.
pub(crate) fn cut_one_in(syncs: Option<u64>) -> Vec<BeforeSync> {
    MOUNTED.with_borrow_mut(|mounted| {
        let disk = mounted.as_mut().unwrap();
        disk.cut_one_in = syncs;
        std::mem::take(&mut disk.cuts)
    })
}

impl Mount {
    /// Writes the image into a new directory below `parent`. What it has not synced stays so.
    pub(crate) fn new(image: Image, parent: &Path, random: SplitMix64) -> Mount {
        let directory = tempfile::tempdir_in(parent).unwrap();
        let root = directory.path().canonicalize().unwrap();
        for (path, inode) in image.paths() {
            match image.files.get(&inode) {
                Some(content) => fs::write(root.join(path), &content.written).unwrap(),
                None => fs::create_dir(root.join(path)).unwrap(),
            }
        }
        MOUNTED.set(Some(Disk {
            root: root.clone(),
            image,
            random,
            cut_one_in: None,
            cuts: Vec::new(),
            last_file: PathBuf::new(),
        }));
        Mount {
            root,
            _directory: directory,
        }
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        MOUNTED.set(None);
    }
}

impl Disk {
    fn relative(&self, path: &Path) -> PathBuf {
        path.strip_prefix(&self.root).unwrap().to_owned()
    }

    fn inode_of(&self, path: &Path) -> Option<Inode> {
        let below = |directory, name: &std::ffi::OsStr| {
            self.image.names.get(&(directory, name.to_owned())).copied()
        };
        self.relative(path).iter().try_fold(ROOT, below)
    }

    fn entry_of(&self, path: &Path) -> Entry {
        let directory = self.inode_of(path.parent().unwrap()).unwrap();
        (directory, path.file_name().unwrap().to_owned())
    }

    fn content_of(&mut self, path: &Path) -> Option<&mut Content> {
        let inode = self.inode_of(path)?;
        self.image.files.get_mut(&inode)
    }

    /// Brings the image of a file up to date. It has to be before the file loses its name.
    pub(crate) fn read_written(&mut self, path: &Path) {
        if let Some(content) = self.content_of(path) {
            let written = fs::read(path).unwrap();
            if content.written != written {
                content.written = written.into();
            }
        }
    }

    pub(crate) fn on_open(&mut self, path: &Path, truncates: bool) {
        match self.content_of(path) {
            Some(content) => content.was_truncated |= truncates,
            None => _ = self.image.create_file(self.entry_of(path)),
        }
    }

    pub(crate) fn on_mkdir(&mut self, path: &Path) {
        self.image.create_directory(self.entry_of(path));
    }

    pub(crate) fn on_rename(&mut self, from: &Path, to: &Path) {
        self.image.rename(self.entry_of(from), self.entry_of(to));
    }

    pub(crate) fn on_remove(&mut self, path: &Path) {
        self.image.remove(self.entry_of(path));
    }

    pub(crate) fn on_sync(&mut self, path: &Path) {
        if self.content_of(path).is_some() {
            self.last_file = self.relative(path);
        }
        if self
            .cut_one_in
            .is_some_and(|syncs| self.random.below(syncs) == 0)
        {
            self.cut(path);
        }
        self.read_written(path);
        if let Some(content) = self.content_of(path) {
            *content = Content::durable(content.written.clone());
        } else if let Some(directory) = self.inode_of(path) {
            self.image.sync_directory(directory);
        }
    }

    fn cut(&mut self, synced: &Path) {
        let paths = self.image.paths().into_iter();
        let known: BTreeSet<PathBuf> = paths.map(|(path, _)| self.root.join(path)).collect();
        let mut real = BTreeSet::new();
        list_all(&self.root, &mut real);
        assert_eq!(known, real, "a name has changed through an unknown call");
        known.iter().for_each(|path| self.read_written(path));
        self.cuts.push(BeforeSync {
            image: self.image.clone(),
            path: self.relative(synced),
            last_file: self.last_file.clone(),
        });
    }
}

fn list_all(directory: &Path, paths: &mut BTreeSet<PathBuf>) {
    for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        if entry.file_type().unwrap().is_dir() {
            list_all(&entry.path(), paths);
        }
        paths.insert(entry.path());
    }
}
