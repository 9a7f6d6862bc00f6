//! The file system under the store. It really gets full, and deleted files really free it.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use mds_disk::Capacity;
use mds_disk::datadir::ENGINE_DIR;

pub(crate) const KIB: u64 = 1024;
pub(crate) const MIB: u64 = 1024 * KIB;

#[derive(Clone)]
pub(crate) struct TestDisk {
    pub(crate) root: PathBuf,
    /// Whether `root` is a file system of its own. Only then may it be filled.
    pub(crate) is_private: bool,
}

impl TestDisk {
    pub(crate) fn home(&self) -> PathBuf {
        self.root.join("home")
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.home().join("data")
    }

    pub(crate) fn engine(&self) -> PathBuf {
        self.data().join(ENGINE_DIR)
    }

    pub(crate) fn clear(&self) {
        if self.home().exists() {
            fs::remove_dir_all(self.home()).unwrap();
        }
        fs::create_dir_all(self.data()).unwrap();
    }

    pub(crate) fn free_bytes(&self) -> u64 {
        Capacity::of(&self.root).unwrap().free_bytes
    }

    /// The space of the store. On a private disk that includes deleted files that are still open.
    pub(crate) fn used_bytes(&self) -> u64 {
        if !self.is_private {
            let files = files_below(&self.data());
            let found = files.iter().filter_map(|file| file.metadata().ok());
            return found.map(|metadata| metadata.blocks() * 512).sum();
        }
        let capacity = Capacity::of(&self.root).unwrap();
        capacity.total_bytes - capacity.free_bytes - self.ballast().metadata().unwrap().len()
    }

    /// Resizes the ballast until so much is free.
    pub(crate) fn leave_free(&self, bytes: u64) {
        assert!(self.is_private);
        let mut ballast = self.ballast();
        let free = self.free_bytes();
        if free < bytes {
            let length = ballast.metadata().unwrap().len();
            ballast
                .set_len(length.saturating_sub(bytes - free))
                .unwrap();
        } else if let Err(error) = io::copy(&mut io::repeat(0).take(free - bytes), &mut ballast) {
            // Compaction has taken some of the space meanwhile.
            assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        }
    }

    pub(crate) fn make_room(&self) {
        self.ballast().set_len(0).unwrap();
    }

    /// A file that stands for the data of other programs.
    fn ballast(&self) -> File {
        let path = self.home().join("ballast");
        File::options()
            .create(true)
            .append(true)
            .open(path)
            .unwrap()
    }
}

/// All files below a directory, sorted.
pub(crate) fn files_below(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.extend(files_below(&path));
        } else {
            files.push(path);
        }
    }
    files.sort();
    files
}

pub(crate) fn copy_directory(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let metadata = entry.metadata().unwrap();
        let target = to.join(entry.file_name());
        if metadata.is_dir() {
            copy_directory(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}
