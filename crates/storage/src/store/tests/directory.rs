//! A store in a real directory, with each engine that keeps files.

use std::fs;
use std::path::{Path, PathBuf};

use mds_disk::RealDisk;
use tempfile::TempDir;

use super::*;
use crate::engine::{EngineKind, EngineOptions, EnginesOnDisk};
use crate::space::Reserve;
use crate::store::salvage::{self, Engines, Order, Salvage};

pub(super) struct Directory {
    root: TempDir,
    kind: EngineKind,
}

impl Directory {
    pub(super) fn for_each_engine(test: impl Fn(&Directory)) {
        let has_leveldb = cfg!(feature = "engine-leveldb");
        let leveldb = has_leveldb.then_some(EngineKind::LevelDb);
        for kind in [EngineKind::Lsm].into_iter().chain(leveldb) {
            let root = TempDir::new().unwrap();
            let directory = Directory { root, kind };
            for folder in ["log", "runs", "engine"] {
                fs::create_dir_all(directory.data().join(folder)).unwrap();
            }
            test(&directory);
        }
    }

    pub(super) fn data(&self) -> PathBuf {
        self.root.path().join("data")
    }

    pub(super) fn disk(&self) -> Arc<dyn Disk> {
        Arc::new(RealDisk::new(self.data()))
    }

    fn engines(&self) -> EnginesOnDisk {
        EnginesOnDisk {
            root: self.data(),
            kind: self.kind,
            options: EngineOptions::default(),
        }
    }

    pub(super) fn try_open(&self) -> Result<Store, StoreError> {
        Store::open(self.disk(), self.engines().open()?, Bench::new().options)
    }

    /// Opens the store, changes it, and drops it as a killed process would.
    pub(super) fn run(&self, change: impl FnOnce(&mut Store)) {
        let mut store = self.try_open().unwrap();
        change(&mut store);
        store.tick(0).unwrap();
    }

    pub(super) fn salvage(&self) {
        let order = Order {
            grant: 7,
            ..Order::default()
        };
        salvage::order(&*self.disk(), order).unwrap();
        let salvage = Salvage {
            disk: self.disk(),
            engines: &self.engines(),
            options: Bench::new().options,
            reserve: Reserve::default(),
            is_cancelled: &|| false,
        };
        salvage.finish().unwrap();
    }

    /// Copies all files aside, under a name.
    pub(super) fn save(&self, name: &str) {
        copy(&self.data(), &self.root.path().join(name));
    }

    /// Replaces these files and folders with those of a copy.
    pub(super) fn restore(&self, name: &str, parts: &[&str]) {
        for part in parts {
            let path = self.data().join(part);
            if path.is_dir() {
                fs::remove_dir_all(&path).unwrap();
            }
            self.overwrite(name, part);
        }
    }

    /// Copies a file or folder of a copy over the present one. Files that the copy lacks stay.
    pub(super) fn overwrite(&self, name: &str, part: &str) {
        let saved = self.root.path().join(name);
        copy(&saved.join(part), &self.data().join(part));
    }
}

fn copy(from: &Path, to: &Path) {
    if !from.is_dir() {
        fs::copy(from, to).unwrap();
        return;
    }
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let name = entry.unwrap().file_name();
        copy(&from.join(&name), &to.join(&name));
    }
}
