//! The engine in memory, on a machine's disk: so that a loss of power may fall into the middle of
//! an ingestion.
//!
//! [`MemoryEngine`] takes a run at once, and what it has taken is durable. A real engine writes and
//! syncs, and the power may fail before that: then a part of the run is there, or nothing, and the
//! log must still have all of it. So each run is written to the simulated disk first, in
//! two operations that count, fail and stop like all others.
//!
//! What it does not do: keep its content there; or count the bytes of a run, so that it finds the
//! disk full only when there is no room at all.

use std::io;
use std::sync::Mutex;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use mds_disk::{Disk, FaultyDisk};
use mds_storage::engine::{
    Compaction, Engine, EngineError, KeyRange, Mark, MemoryEngine, Recode, RunItem, Snapshot,
    Visitor,
};
use mds_storage::store::Flusher;
use mds_storage::stored::is_compressed;

/// Where the engine's files would be.
const DIRECTORY: &str = "engine";

/// A run that is being written.
const RUN: &str = "engine/run.tmp";

/// The engine's content, and the disk that it is on.
pub(super) struct EngineOnDisk {
    engine: MemoryEngine,
    disk: FaultyDisk,
    /// It works right after the next snapshot, as its thread may.
    racing: Mutex<Option<Flusher>>,
    compressed_values: AtomicU64,
}

impl EngineOnDisk {
    pub(super) fn new(engine: MemoryEngine, disk: FaultyDisk) -> EngineOnDisk {
        EngineOnDisk {
            engine,
            disk,
            racing: Mutex::default(),
            compressed_values: AtomicU64::new(0),
        }
    }

    /// Sets the flusher that races with the next snapshot, and returns the one before.
    pub(super) fn race_with(&self, flusher: Option<Flusher>) -> Option<Flusher> {
        std::mem::replace(&mut *self.racing.lock().ok()?, flusher)
    }

    /// The number of compressed values that it has ingested since the last call.
    pub(super) fn take_compressed_count(&self) -> u64 {
        self.compressed_values.swap(0, Relaxed)
    }

    /// What makes a run durable.
    fn write_run(&self) -> io::Result<()> {
        self.disk.create_dir(DIRECTORY)?;
        // One that was cut short.
        let _ = self.disk.remove(RUN);
        let mut file = self.disk.create(RUN)?;
        file.append(&[0])?;
        file.sync()
    }
}

impl Engine for EngineOnDisk {
    fn name(&self) -> &'static str {
        self.engine.name()
    }

    fn ingest(&self, run: &mut dyn Iterator<Item = RunItem>) -> Result<(), EngineError> {
        let mut items: Vec<RunItem> = run.collect();
        if let Err(error) = self.write_run() {
            if self.disk.is_stopped() {
                // Some of it got there before the power failed.
                items.truncate(items.len() / 2);
                self.engine.ingest(&mut items.into_iter())?;
            }
            return Err(error.into());
        }
        let values = items.iter().filter_map(|(_, value)| value.as_ref());
        let compressed = values.filter(|value| is_compressed(value)).count();
        self.compressed_values.fetch_add(compressed as u64, Relaxed);
        self.engine.ingest(&mut items.into_iter())
    }

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.engine.get(key)
    }

    fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<bool, EngineError> {
        self.engine.visit(from, to, visitor)
    }

    fn snapshot(&self) -> Result<Box<dyn Snapshot>, EngineError> {
        let snapshot = self.engine.snapshot();
        if let Some(flusher) = self.race_with(None) {
            // The next regular flush meets an error again, and reports it.
            while flusher.work().unwrap_or(false) {}
        }
        snapshot
    }

    fn drop_ranges(&self, ranges: &[KeyRange]) -> Result<(), EngineError> {
        match self.write_run() {
            Ok(()) => self.engine.drop_ranges(ranges),
            Err(error) => {
                if self.disk.is_stopped() {
                    // Some of it got there before the power failed.
                    self.engine.drop_ranges(&ranges[..ranges.len() / 2])?;
                }
                Err(error.into())
            }
        }
    }

    fn is_behind(&self) -> bool {
        self.engine.is_behind()
    }

    fn mark(&self) -> Result<Option<Mark>, EngineError> {
        self.engine.mark()
    }

    fn set_mark(&self, mark: Mark) -> Result<(), EngineError> {
        self.write_run()?;
        self.engine.set_mark(mark)
    }

    fn compaction(&self) -> &dyn Compaction {
        self
    }

    fn disk_bytes(&self) -> u64 {
        self.engine.disk_bytes()
    }

    fn close(&self) -> Result<(), EngineError> {
        self.engine.close()
    }
}

impl Compaction for EngineOnDisk {
    fn convert(&self, recode: Recode) -> Result<(), EngineError> {
        self.write_run()?;
        self.engine.compaction().convert(recode)
    }
}
