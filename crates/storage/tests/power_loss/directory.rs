//! How a start opens a data directory, with engines that have no compaction thread.

use std::io;
use std::path::Path;
use std::sync::Arc;

use mds_disk::RealDisk;
use mds_disk::datadir::ENGINE_DIR;
use mds_storage::engine::{EngineKind, EngineOptions, EnginesOnDisk, LsmEngine};
use mds_storage::space::Reserve;
use mds_storage::store::salvage::{self, Engines, Order, Salvage};
use mds_storage::{Engine, EngineError, Store, StoreOptions};

use crate::Outcome;

pub(crate) struct Directory {
    disk: Arc<RealDisk>,
    engines: EnginesOnDisk,
    options: StoreOptions,
}

impl Directory {
    pub(crate) fn new(root: &Path, options: StoreOptions) -> Directory {
        let engines = EnginesOnDisk {
            root: root.to_owned(),
            kind: EngineKind::Lsm,
            options: EngineOptions {
                // With it, files have 64 KiB.
                reserve: Reserve::new(0, 8 << 20),
                cache_bytes: 256 << 10,
                open_files: 64,
                ..EngineOptions::default()
            },
        };
        Directory {
            disk: Arc::new(RealDisk::new(root.to_owned())),
            engines,
            options,
        }
    }

    fn open_engine(&self, name: &str) -> Result<Arc<LsmEngine>, EngineError> {
        let path = self.engines.root.join(name);
        LsmEngine::open_idle(&path, &self.engines.options).map(Arc::new)
    }

    pub(crate) fn open_store(self) -> Outcome<(Store, Arc<LsmEngine>)> {
        let engine = self.open_engine(ENGINE_DIR)?;
        let store = Store::open(self.disk, engine.clone(), self.options)?;
        Ok((store, engine))
    }

    pub(crate) fn is_salvage_pending(&self) -> Outcome<bool> {
        Ok(salvage::is_pending(&*self.disk)?)
    }

    /// Finishes the salvage that is pending, or else a new one.
    pub(crate) fn salvage(&self) -> Outcome {
        let salvage = Salvage {
            disk: self.disk.clone(),
            engines: self,
            options: self.options.clone(),
            reserve: Reserve::default(),
            is_cancelled: &|| false,
        };
        if !self.is_salvage_pending()? {
            let last_grant = salvage.finish()?;
            let order = Order {
                grant: last_grant + 1,
                ..Order::default()
            };
            salvage::order(&*self.disk, order)?;
        }
        let aside = salvage::aside_name(salvage.finish()?);
        if !self.engines.root.join(aside).join(ENGINE_DIR).exists() {
            return Err("the salvage was given up, or has lost the old engine".into());
        }
        Ok(())
    }
}

impl Engines for Directory {
    fn open(&self) -> Result<Arc<dyn Engine>, EngineError> {
        Ok(self.open_engine(ENGINE_DIR)?)
    }

    fn open_copy(&self) -> Result<Arc<dyn Engine>, EngineError> {
        Ok(self.open_engine("engine.copy")?)
    }

    fn remove_copy(&self) -> io::Result<()> {
        self.engines.remove_copy()
    }

    fn swap(&self, aside: &str) -> io::Result<()> {
        self.engines.swap(aside)
    }
}
