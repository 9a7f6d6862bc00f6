//! A disk and an engine in memory that cost what real ones do.
//!
//! What they store is allocated [`elsewhere`]. They copy all that is written or read, so a record
//! that the code under test keeps counts in full as its memory.

use std::cell::Cell;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use mds_disk::{Capacity, Disk, DiskFile, FaultyDisk};
use mds_storage::engine::{
    Engine, EngineError, KeyRange, Mark, MemoryEngine, RunItem, Scrubbing, Snapshot, Visitor,
};

use crate::allocations::elsewhere;

thread_local! {
    static BYTES_READ: Cell<u64> = const { Cell::new(0) };
}

/// What this thread has read from all metered disks and engines.
pub(super) fn bytes_read() -> u64 {
    BYTES_READ.get()
}

fn count_read(bytes: usize) {
    BYTES_READ.set(BYTES_READ.get() + bytes as u64);
}

/// A handle on this disk for [`Costs`](super::Costs).
pub fn metered_disk(disk: &FaultyDisk) -> Arc<dyn Disk> {
    Arc::new(Metered(disk.clone()))
}

/// A handle on this engine for [`Costs`](super::Costs).
pub fn metered_engine(engine: &MemoryEngine) -> Arc<dyn Engine> {
    Arc::new(Metered(engine.clone()))
}

struct Metered<T>(T);

impl Disk for Metered<FaultyDisk> {
    fn create(&self, path: &str) -> io::Result<Box<dyn DiskFile>> {
        Ok(Box::new(Metered(elsewhere(|| self.0.create(path))?)))
    }

    fn open(&self, path: &str) -> io::Result<Box<dyn DiskFile>> {
        Ok(Box::new(Metered(self.0.open(path)?)))
    }

    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        self.0.read(path).inspect(|bytes| count_read(bytes.len()))
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        self.0.list(dir)
    }

    fn create_dir(&self, dir: &str) -> io::Result<()> {
        elsewhere(|| self.0.create_dir(dir))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        elsewhere(|| self.0.rename(from, to))
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        elsewhere(|| self.0.remove(path))
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        elsewhere(|| self.0.sync_dir(dir))
    }

    fn capacity(&self) -> Option<Capacity> {
        self.0.capacity()
    }
}

impl DiskFile for Metered<Box<dyn DiskFile>> {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        elsewhere(|| self.0.append(bytes))
    }

    fn reserve(&mut self, bytes: u64) -> io::Result<()> {
        elsewhere(|| self.0.reserve(bytes))
    }

    fn sync(&mut self) -> io::Result<()> {
        elsewhere(|| self.0.sync())
    }

    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn truncate(&mut self, len: u64) -> io::Result<()> {
        elsewhere(|| self.0.truncate(len))
    }

    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<usize> {
        self.0
            .read_at(offset, buf)
            .inspect(|bytes| count_read(*bytes))
    }
}

/// A copy for the engine. The first clone of `Bytes` allocates, which no reader should pay for.
fn copy_in(bytes: &[u8]) -> Bytes {
    let copy = Bytes::copy_from_slice(bytes);
    drop(copy.clone());
    copy
}

fn copy_out(key: &[u8], value: &[u8]) -> Bytes {
    count_read(key.len() + value.len());
    Bytes::copy_from_slice(value)
}

impl Engine for Metered<MemoryEngine> {
    fn name(&self) -> &'static str {
        self.0.name()
    }

    fn ingest(&self, run: &mut dyn Iterator<Item = RunItem>) -> Result<(), EngineError> {
        let mut items = Vec::new();
        // Producing the run is the caller's cost.
        for (key, value) in run {
            elsewhere(|| items.push((copy_in(&key), value.as_deref().map(copy_in))));
        }
        elsewhere(|| self.0.ingest(&mut items.into_iter()))
    }

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        Ok(self.0.get(key)?.map(|value| copy_out(key, &value)))
    }

    fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<bool, EngineError> {
        self.0.visit(from, to, &mut |key, value| {
            visitor(key, copy_out(key, &value))
        })
    }

    fn snapshot(&self) -> Result<Box<dyn Snapshot>, EngineError> {
        Ok(Box::new(Metered(self.0.snapshot()?)))
    }

    fn drop_ranges(&self, ranges: &[KeyRange]) -> Result<(), EngineError> {
        elsewhere(|| self.0.drop_ranges(ranges))
    }

    fn mark(&self) -> Result<Option<Mark>, EngineError> {
        self.0.mark()
    }

    fn set_mark(&self, mark: Mark) -> Result<(), EngineError> {
        self.0.set_mark(mark)
    }

    fn is_behind(&self) -> bool {
        self.0.is_behind()
    }

    fn scrubbing(&self) -> &dyn Scrubbing {
        self.0.scrubbing()
    }

    fn range_bytes(&self, from: &[u8], to: &[u8]) -> Option<u64> {
        self.0.range_bytes(from, to)
    }

    fn disk_bytes(&self) -> u64 {
        self.0.disk_bytes()
    }

    fn close(&self) -> Result<(), EngineError> {
        self.0.close()
    }
}

impl Snapshot for Metered<Box<dyn Snapshot>> {
    fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<bool, EngineError> {
        self.0.visit(from, to, &mut |key, value| {
            visitor(key, copy_out(key, &value))
        })
    }
}
