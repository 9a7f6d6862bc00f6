//! Damage that stays on a machine's disk, and the shell's part in its repair.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use mds_disk::datadir::{DAMAGE_RECORD, EPOCHS, LOG_DIR, RUNS_DIR};
use mds_disk::frame::{FILE_HEADER_BYTES, FileHeader, FileKind, scan};
use mds_disk::{Disk, FaultyDisk, remove_durably};
use mds_node::{RepairStep, salvage_order};
use mds_storage::engine::MemoryEngine;
use mds_storage::space::Reserve;
use mds_storage::store::salvage::{self, Engines, Salvage};
use mds_storage::{Engine, EngineError, StoreOptions};

use super::engine::EngineOnDisk;
use super::{Machine, Process};
use crate::world::env::Env;

/// Half of the attempts at a salvage lose power within so many writes to the disk.
const SALVAGE_WRITES_MAX: u64 = 40;

/// A machine's engine and its copy, both with the faults of its disk.
struct EnginesOnDisk<'a>(&'a MemoryEngine, &'a FaultyDisk);

impl Engines for EnginesOnDisk<'_> {
    fn open(&self) -> Result<Arc<dyn Engine>, EngineError> {
        Ok(Arc::new(EngineOnDisk::new(self.0.clone(), self.1.clone())))
    }

    fn open_copy(&self) -> Result<Arc<dyn Engine>, EngineError> {
        Ok(Arc::new(EngineOnDisk::new(self.0.copy(), self.1.clone())))
    }

    fn remove_copy(&self) -> io::Result<()> {
        self.1.sync_dir("")?;
        self.0.remove_copy()
    }

    fn swap(&self, aside: &str) -> io::Result<()> {
        self.1.sync_dir("")?;
        self.0.swap(aside)?;
        self.1.sync_dir("")
    }
}

impl Machine {
    /// Damages a record of the engine or a run file under the running node, or the WAL or the
    /// ledger during a power loss. Returns the name of the fault, if there was one.
    pub(crate) fn damage(&mut self, draw: u64, env: &mut Env) -> Option<&'static str> {
        if self.rot.is_some() {
            return None;
        }
        let pick = |count: usize| (draw >> 8) as usize % count.max(1);
        let files_in = |disk: &FaultyDisk, directory: &str| {
            let mut files = disk.files();
            files.retain(|(path, _)| path.starts_with(directory) && !path.ends_with(".tmp"));
            files
        };
        match draw % 8 {
            // A store that stays closed during a ring change is always replaced.
            5.. if self.process.as_ref()?.view().rings.next.is_some() => None,
            0..4 => {
                let page = self
                    .engine
                    .scan(&[], &[0xff], usize::MAX, usize::MAX)
                    .ok()?;
                let keys: Vec<Bytes> = page.pairs.into_iter().map(|(key, _)| key).collect();
                let first = keys.get(pick(keys.len())..).filter(|it| !it.is_empty())?;
                first.iter().take(4).for_each(|key| self.engine.damage(key));
                Some("engine block damaged")
            }
            4 => {
                let runs = files_in(&self.disk, RUNS_DIR);
                let (path, length) = runs.get(pick(runs.len()))?;
                let is_done = self.disk.rot(path, (draw >> 24) % length.max(&1), 1);
                is_done.then_some("run file damaged")
            }
            5 => {
                self.lose_power(env);
                let is_done = self.disk.rot(EPOCHS, FILE_HEADER_BYTES as u64 + 16, 1);
                is_done.then_some("ledger damaged")
            }
            _ => {
                self.lose_power(env);
                let (path, _) = files_in(&self.disk, LOG_DIR).into_iter().max()?;
                let bytes = self.disk.read(&path).ok()?;
                let header = FileHeader::decode(&bytes, FileKind::DataLog).ok()?;
                // No log can tell damage to its last frame from a torn tail.
                let (mut frames, _) = scan(&bytes, FILE_HEADER_BYTES, header.salt);
                frames.pop();
                // A long frame may have a sector of zeroes, as if it had not been synced.
                frames.retain(|frame| frame.payload_range().len() < 256);
                let offset = frames.get(pick(frames.len()))?.payload_range().start;
                self.disk
                    .rot(&path, offset as u64, 1)
                    .then_some("WAL damaged")
            }
        }
    }

    /// Finishes the salvage that was ordered, and returns the latest grant.
    pub(super) fn salvage(&self, options: StoreOptions, env: &mut Env) -> Result<u64, String> {
        // Only runs with damage pay for it.
        if env.repairs.node != Some(self.node) {
            return Ok(0);
        }
        let salvage = Salvage {
            disk: Arc::new(self.disk.clone()),
            engines: &EnginesOnDisk(&self.engine, &self.disk),
            options,
            reserve: Reserve::default(),
            is_cancelled: &|| false,
        };
        let is_pending = salvage::is_pending(&self.disk).unwrap_or(false);
        let loses_power = is_pending && env.some_ns(0, 1) == 0;
        if loses_power {
            self.disk.fail_after_ops(env.some_ns(0, SALVAGE_WRITES_MAX));
        }
        let grant = salvage.finish();
        if loses_power && self.disk.is_stopped() {
            env.counts.count("power lost during a salvage");
        } else if loses_power {
            self.disk.fail_after_ops(u64::MAX);
        }
        let grant = grant.map_err(|error| error.to_string())?;
        if grant > 0 && !env.repairs.is_salvaged {
            // If a full or failing disk has stopped the copy, the next grant is a day away. The
            // run then goes on as if the damage had never happened.
            remove_durably(&self.disk, DAMAGE_RECORD).map_err(|error| error.to_string())?;
            env.repairs.is_salvaged = true;
            let name = if self.engine.undo_damage() {
                "salvage given up"
            } else {
                "store salvaged"
            };
            env.reached.count(name);
            env.line(|| format!("node {}: {name}", self.node + 1));
        }
        Ok(grant)
    }

    /// Stops the node, and orders the salvage that its view allows.
    pub(crate) fn stop_for_salvage(&mut self, env: &mut Env) {
        let order = self
            .process
            .as_ref()
            .and_then(|it| salvage_order(it.view()));
        self.kill(env);
        // If the disk fails, the next start finds the grant again.
        let _ = order.map(|order| salvage::order(&self.disk, order));
    }
}

impl Process {
    /// What the core asks of the shell for the repair of the store.
    pub(crate) fn repair_step(&self, now_ns: u64) -> Option<RepairStep> {
        self.data.core.repair_step(self.clock.at(now_ns))
    }

    /// Whether the store has met damage in its engine.
    pub(crate) fn has_met_damage(&self) -> bool {
        let store = self.store.as_ref();
        store.is_some_and(|it| it.reader.damaged_partitions().is_some())
    }
}
