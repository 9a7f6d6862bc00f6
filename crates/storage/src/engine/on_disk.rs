//! The engine of a data directory, and the copy that a salvage makes of it.

use std::path::PathBuf;
use std::sync::Arc;
use std::{fs, io};

use mds_disk::datadir::{ENGINE_DIR, LOG_DIR};

use super::directory::{entries, set_aside, sync_directory};
use super::{Engine, EngineError, EngineKind, EngineOptions, open_with};
use crate::log::segment_of;
use crate::store::salvage::Engines;

const COPY_DIR: &str = "engine.copy";

/// The engine directories in a data directory.
pub struct EnginesOnDisk {
    /// The data directory.
    pub root: PathBuf,
    /// The kind of both engines.
    pub kind: EngineKind,
    /// Their options.
    pub options: EngineOptions,
}

impl Engines for EnginesOnDisk {
    fn open(&self) -> Result<Arc<dyn Engine>, EngineError> {
        let path = self.root.join(ENGINE_DIR);
        let is_created = match self.kind {
            EngineKind::Lsm => super::lsm::is_created(&path)?,
            EngineKind::LevelDb => path.join("CURRENT").try_exists()?,
            // It refuses every directory that it has used before.
            EngineKind::Memory => true,
        };
        // The engine is created before the WAL. A new one would serve an empty store.
        let number = |file: &PathBuf| segment_of(file.file_name()?.to_str()?);
        let wal = entries(&self.root.join(LOG_DIR))?;
        if !is_created && wal.iter().find_map(number).is_some() {
            return Err(EngineError::Corrupt(format!(
                "{} has lost its list of tables, or all its files",
                path.display()
            )));
        }
        open_with(self.kind, &path, &self.options)
    }

    fn open_copy(&self) -> Result<Arc<dyn Engine>, EngineError> {
        open_with(self.kind, &self.root.join(COPY_DIR), &self.options)
    }

    fn remove_copy(&self) -> io::Result<()> {
        match fs::remove_dir_all(self.root.join(COPY_DIR)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    fn swap(&self, aside: &str) -> io::Result<()> {
        let [engine, copy, aside] = [ENGINE_DIR, COPY_DIR, aside].map(|it| self.root.join(it));
        if copy.try_exists()? {
            if !aside.join(ENGINE_DIR).try_exists()? {
                fs::create_dir_all(&aside)?;
                // A loss of power must not take the directory after the engine has moved into it.
                sync_directory(&self.root)?;
                fs::rename(&engine, aside.join(ENGINE_DIR))?;
            }
            sync_directory(&aside)?;
            sync_directory(&self.root)?;
            // A start after a crash here has created an empty directory, which this replaces.
            for stray in entries(&engine)? {
                set_aside(&stray, &aside)?;
            }
            fs::rename(&copy, &engine)?;
        }
        sync_directory(&self.root)
    }
}
