//! A part of a store goes back to an earlier state, as after a restore of some of its files, or on
//! a disk that has lost writes. No checksum fails. The node has to notice it when it starts.

use mds_disk::datadir::{EPOCHS, LOG_DIR, MANIFEST, RUNS_DIR};
use mds_disk::{Disk, FaultyDisk};
use mds_storage::engine::MemoryEngine;
use mds_types::NodeId;

use super::Machine;
use super::damage::copy_files;
use crate::world::env::Env;

/// The files that go back.
#[derive(Clone, Copy)]
enum Part {
    Engine,
    Wal,
    Ledger,
    AllButEngine,
}

/// The engine goes back as often as all other parts together.
const PARTS: [Part; 6] = [
    Part::Engine,
    Part::Engine,
    Part::Engine,
    Part::Wal,
    Part::Ledger,
    Part::AllButEngine,
];

impl Part {
    fn name(self) -> &'static str {
        match self {
            Part::Engine => "engine rolled back",
            Part::Wal => "WAL rolled back",
            Part::Ledger => "ledger rolled back",
            Part::AllButEngine => "all but the engine rolled back",
        }
    }

    fn includes(self, path: &str) -> bool {
        let directory = path.split_once('/').map(|(directory, _)| directory);
        match self {
            Part::Engine => false,
            Part::Wal => directory == Some(LOG_DIR),
            Part::Ledger => path.starts_with(EPOCHS),
            Part::AllButEngine => {
                directory == Some(RUNS_DIR)
                    || Part::Wal.includes(path)
                    || Part::Ledger.includes(path)
            }
        }
    }
}

/// A copy of a node's store.
pub(crate) struct EarlierStore {
    id: NodeId,
    disk: FaultyDisk,
    engine: MemoryEngine,
    closed_epoch: u64,
}

impl Machine {
    /// The first call copies the store. A later call kills the node and puts a part of the copy
    /// back, if the store has changed enough. Returns the name of the fault, if there was one.
    pub(crate) fn roll_back(&mut self, draw: u64, env: &mut Env) -> Option<&'static str> {
        let process = self.process.as_ref()?;
        let id = process.node_id();
        let closed_epoch = process.ledger()?.closed.0;
        // A store that stays closed during a ring change is always replaced.
        let is_ring_changing = process.view().rings.next.is_some();
        if self.rot.is_some() || env.sick.contains(&self.node) {
            return None;
        }
        let Some(earlier) = env.repairs.earlier.take_if(|earlier| earlier.id == id) else {
            let (disk, engine) = self.copy().ok()?;
            env.repairs.earlier = Some(EarlierStore {
                id,
                disk,
                engine,
                closed_epoch,
            });
            return None;
        };
        let part = PARTS[draw as usize % PARTS.len()];
        let has_changed = match part {
            Part::Ledger => closed_epoch > earlier.closed_epoch,
            _ => segments(&self.disk).first() > segments(&earlier.disk).last(),
        };
        // A store that has had no room for its manifest can prove nothing.
        if !has_changed || is_ring_changing || self.disk.read(MANIFEST).is_err() {
            env.repairs.earlier = Some(earlier);
            return None;
        }
        let disk = FaultyDisk::new(self.random.bits());
        copy_files(&self.disk, &disk, |path| !part.includes(path)).ok()?;
        copy_files(&earlier.disk, &disk, |path| part.includes(path)).ok()?;
        self.kill(env);
        self.disk = disk;
        if let Part::Engine = part {
            self.engine = earlier.engine;
        }
        Some(part.name())
    }
}

/// The paths of the WAL segments, ascending.
fn segments(disk: &FaultyDisk) -> Vec<String> {
    let paths = disk.files().into_iter().map(|(path, _)| path);
    let is_segment = |path: &String| Part::Wal.includes(path) && path.ends_with(".log");
    let mut segments: Vec<String> = paths.filter(is_segment).collect();
    segments.sort();
    segments
}
