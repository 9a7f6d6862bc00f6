//! The engine in memory: the reference that the others are compared with, and the simulator's.
//!
//! A map behind a lock, deterministic, with the contract's *crash* behaviour and faults on demand:
//! an ingestion can be made to fail after any number of its items, which leaves that part visible,
//! and reads can be made to fail. The content belongs to all clones of a handle, so a simulator
//! keeps a clone over a simulated crash of the process and opens the node's store on it again: what
//! an ingestion made visible is durable, as the contract says. Closing concerns one handle only.
//!
//! On a real node its content dies with the process while the node's log has forgotten the records
//! that it handed over. [`MemoryEngine::open`] therefore refuses a directory that an earlier
//! process has used: a node that forgot everything must come back as a *new* node.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::ops::Bound;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

use super::directory::sync_directory;
use super::{
    Engine, EngineError, KeyRange, Mark, RunItem, RunOrder, Scrubbing, Snapshot, Trust, Visitor,
};

/// Says that a process has used the directory: whatever it held is gone.
const USED_MARKER: &str = "MEMORY-ENGINE-WAS-HERE";

#[derive(Default)]
struct Content {
    /// Shared with snapshots: the first change after one copies it.
    map: RwLock<Arc<BTreeMap<Bytes, Bytes>>>,
    /// Sum of key and value lengths, in bytes.
    bytes: AtomicU64,
    bytes_read: AtomicU64,
    mark: Mutex<Mark>,
    faults: Mutex<Faults>,
    behind: AtomicBool,
    /// What a salvage has copied so far.
    copy: Mutex<Option<MemoryEngine>>,
}

#[derive(Default)]
struct Faults {
    /// Items that the next ingestion takes before it fails.
    ingest_fails_after: Option<usize>,
    /// Reads that are still to fail.
    failing_reads: usize,
    /// Keys whose pairs fail their checksum until they are written again.
    damaged: Vec<Bytes>,
    /// Runs find no room.
    is_full: bool,
    trust: Trust,
}

/// An ordered map in memory. A clone is another open handle on the same content.
#[derive(Default)]
pub struct MemoryEngine {
    content: Arc<Content>,
    closed: Arc<AtomicBool>,
}

impl Clone for MemoryEngine {
    fn clone(&self) -> MemoryEngine {
        MemoryEngine {
            content: Arc::clone(&self.content),
            closed: Arc::default(),
        }
    }
}

impl MemoryEngine {
    /// An empty engine that touches no file.
    pub fn new() -> MemoryEngine {
        MemoryEngine::default()
    }

    /// An engine for a process, empty at first.
    ///
    /// # Errors
    /// If an earlier process has used the directory (its content is lost), and if the directory
    /// cannot be read.
    pub fn open(directory: &Path) -> Result<MemoryEngine, EngineError> {
        fs::create_dir_all(directory)?;
        let marker = directory.join(USED_MARKER);
        if marker.try_exists()? {
            return Err(EngineError::Stopped(format!(
                "the memory engine loses its content when the process ends, and {} was used \
                 before; remove the node's data directory and let it join as a new node",
                directory.display()
            )));
        }
        fs::File::create_new(&marker)?.sync_all()?;
        sync_directory(directory)?;
        Ok(MemoryEngine::new())
    }

    /// The bytes of the pairs that gets and visits have returned so far.
    pub fn bytes_read(&self) -> u64 {
        self.content.bytes_read.load(Ordering::Relaxed)
    }

    fn read(&self, key: &[u8], value: &Bytes) -> Bytes {
        let bytes = (key.len() + value.len()) as u64;
        self.content.bytes_read.fetch_add(bytes, Ordering::Relaxed);
        value.clone()
    }

    /// Fault: the next ingestion fails after `items` of its items, which stay visible.
    pub fn fail_next_ingest_after(&self, items: usize) {
        self.content.faults.lock().ingest_fails_after = Some(items);
    }

    /// Fault: whether runs find no room from now on. Nothing of them becomes visible.
    pub fn set_full(&self, is_full: bool) {
        self.content.faults.lock().is_full = is_full;
    }

    /// Fault: a check has found damage that reads do not notice.
    pub fn set_trust(&self, trust: Trust) {
        self.content.faults.lock().trust = trust;
    }

    /// Fault: the next `reads` gets and scans fail.
    pub fn fail_next_reads(&self, reads: usize) {
        self.content.faults.lock().failing_reads = reads;
    }

    /// Fault: the pairs whose keys end in `suffix` cannot be read until they are written again.
    pub fn damage(&self, suffix: &[u8]) {
        let map = self.content.map.read();
        let keys = map.keys().filter(|key| key.ends_with(suffix));
        self.content.faults.lock().damaged.extend(keys.cloned());
    }

    /// Ends the fault of [`MemoryEngine::damage`]. False if no pair is damaged.
    pub fn undo_damage(&self) -> bool {
        !std::mem::take(&mut self.content.faults.lock().damaged).is_empty()
    }

    /// The copy that a salvage makes. Like the content, it outlives all handles.
    pub fn copy(&self) -> MemoryEngine {
        self.content.copy.lock().get_or_insert_default().clone()
    }

    fn check_undamaged(&self, key: &[u8]) -> Result<(), EngineError> {
        let faults = self.content.faults.lock();
        match faults.damaged.iter().any(|it| it == key) {
            true => Err(EngineError::Corrupt(
                "injected checksum mismatch".to_owned(),
            )),
            false => Ok(()),
        }
    }

    /// Fault: what [`Engine::is_behind`] says from now on.
    pub fn set_behind(&self, behind: bool) {
        self.content.behind.store(behind, Ordering::SeqCst);
    }

    fn visit_map(
        &self,
        map: &BTreeMap<Bytes, Bytes>,
        (from, to): (&[u8], &[u8]),
        visitor: Visitor<'_>,
    ) -> Result<bool, EngineError> {
        self.check_read()?;
        if from >= to {
            return Ok(false);
        }
        let mut pairs = map.range::<[u8], _>((Bound::Included(from), Bound::Excluded(to)));
        for (key, value) in &mut pairs {
            self.check_undamaged(key)?;
            if !visitor(key, self.read(key, value)) {
                return Ok(pairs.next().is_some());
            }
        }
        Ok(false)
    }

    fn check_open(&self) -> Result<(), EngineError> {
        if self.closed.load(Ordering::SeqCst) {
            return Err(EngineError::closed());
        }
        Ok(())
    }

    fn check_read(&self) -> Result<(), EngineError> {
        self.check_open()?;
        let mut faults = self.content.faults.lock();
        if faults.failing_reads > 0 {
            faults.failing_reads -= 1;
            return Err(EngineError::Io(io::Error::other("injected read error")));
        }
        Ok(())
    }
}

impl crate::store::salvage::Engines for MemoryEngine {
    fn open(&self) -> Result<Arc<dyn Engine>, EngineError> {
        Ok(Arc::new(self.clone()))
    }

    fn open_copy(&self) -> Result<Arc<dyn Engine>, EngineError> {
        Ok(Arc::new(self.copy()))
    }

    fn remove_copy(&self) -> io::Result<()> {
        *self.content.copy.lock() = None;
        Ok(())
    }

    fn swap(&self, _aside: &str) -> io::Result<()> {
        if let Some(copy) = self.content.copy.lock().take() {
            *self.content.map.write() = copy.content.map.read().clone();
            self.content
                .bytes
                .store(copy.disk_bytes(), Ordering::Relaxed);
            *self.content.mark.lock() = *copy.content.mark.lock();
            self.undo_damage();
        }
        Ok(())
    }
}

impl Content {
    fn put(&self, map: &mut BTreeMap<Bytes, Bytes>, key: Bytes, value: Option<Bytes>) {
        self.faults.lock().damaged.retain(|damaged| *damaged != key);
        let key_bytes = key.len() as u64;
        let old = match value {
            Some(value) => {
                self.bytes
                    .fetch_add(key_bytes + value.len() as u64, Ordering::Relaxed);
                map.insert(key, value)
            }
            None => map.remove(&key),
        };
        if let Some(old) = old {
            self.bytes
                .fetch_sub(key_bytes + old.len() as u64, Ordering::Relaxed);
        }
    }
}

/// It has the faults of its engine, and is closed with it.
struct MemorySnapshot {
    engine: MemoryEngine,
    map: Arc<BTreeMap<Bytes, Bytes>>,
}

impl Snapshot for MemorySnapshot {
    fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<bool, EngineError> {
        self.engine.visit_map(&self.map, (from, to), visitor)
    }
}

impl Engine for MemoryEngine {
    fn name(&self) -> &'static str {
        "memory"
    }

    fn ingest(&self, run: &mut dyn Iterator<Item = RunItem>) -> Result<(), EngineError> {
        self.check_open()?;
        let fails_after = {
            let mut faults = self.content.faults.lock();
            if faults.is_full {
                return Err(EngineError::Io(io::Error::new(
                    io::ErrorKind::StorageFull,
                    "injected full disk",
                )));
            }
            faults.ingest_fails_after.take()
        };
        // The run is taken out of the iterator before the lock is, so that a run may be read from
        // anywhere, this engine included.
        let mut items = Vec::new();
        let mut order = RunOrder::default();
        for (key, value) in run {
            order.check(&key)?;
            items.push((key, value));
        }
        if let Some(after) = fails_after {
            items.truncate(after);
        }
        let mut map = self.content.map.write();
        for (key, value) in items {
            self.content.put(Arc::make_mut(&mut map), key, value);
        }
        match fails_after {
            Some(_) => Err(EngineError::Io(io::Error::other(
                "injected ingestion error",
            ))),
            None => Ok(()),
        }
    }

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.check_read()?;
        self.check_undamaged(key)?;
        let map = self.content.map.read();
        Ok(map.get(key).map(|value| self.read(key, value)))
    }

    fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<bool, EngineError> {
        self.visit_map(&self.content.map.read(), (from, to), visitor)
    }

    fn snapshot(&self) -> Result<Box<dyn Snapshot>, EngineError> {
        self.check_open()?;
        let engine = MemoryEngine {
            content: Arc::clone(&self.content),
            closed: Arc::clone(&self.closed),
        };
        let map = Arc::clone(&self.content.map.read());
        Ok(Box::new(MemorySnapshot { engine, map }))
    }

    fn drop_ranges(&self, ranges: &[KeyRange]) -> Result<(), EngineError> {
        self.check_open()?;
        let mut map = self.content.map.write();
        for (from, to) in ranges.iter().filter(|(from, to)| from < to) {
            let keys: Vec<Bytes> = map
                .range::<[u8], _>((Bound::Included(&from[..]), Bound::Excluded(&to[..])))
                .map(|(key, _)| key.clone())
                .collect();
            for key in keys {
                self.content.put(Arc::make_mut(&mut map), key, None);
            }
        }
        Ok(())
    }

    fn is_behind(&self) -> bool {
        self.content.behind.load(Ordering::SeqCst)
    }

    fn mark(&self) -> Result<Option<Mark>, EngineError> {
        self.check_open()?;
        Ok(Some(*self.content.mark.lock()))
    }

    fn set_mark(&self, mark: Mark) -> Result<(), EngineError> {
        self.check_open()?;
        *self.content.mark.lock() = mark;
        Ok(())
    }

    fn range_bytes(&self, from: &[u8], to: &[u8]) -> Option<u64> {
        let map = self.content.map.read();
        let pairs = map
            .range(Bytes::copy_from_slice(from)..)
            .take_while(|(key, _)| key[..] < *to);
        Some(
            pairs
                .map(|(key, value)| (key.len() + value.len()) as u64)
                .sum(),
        )
    }

    fn scrubbing(&self) -> &dyn Scrubbing {
        self
    }

    fn disk_bytes(&self) -> u64 {
        self.content.bytes.load(Ordering::Relaxed)
    }

    fn close(&self) -> Result<(), EngineError> {
        self.closed.store(true, Ordering::SeqCst);
        Ok(())
    }
}

impl Scrubbing for MemoryEngine {
    fn has_met_damage(&self) -> bool {
        self.trust() != Trust::Full
    }

    fn trust(&self) -> Trust {
        self.content.faults.lock().trust
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(keys: &[&'static str]) -> Vec<RunItem> {
        keys.iter()
            .map(|key| (Bytes::from(*key), Some(Bytes::from("v"))))
            .collect()
    }

    #[test]
    fn a_failed_ingestion_leaves_a_part_and_is_repaired_by_the_next() {
        let engine = MemoryEngine::new();
        engine.fail_next_ingest_after(2);
        let error = engine
            .ingest(&mut run(&["a", "b", "c"]).into_iter())
            .unwrap_err();
        assert!(matches!(error, EngineError::Io(_)));
        assert!(engine.get(b"b").unwrap().is_some());
        assert!(engine.get(b"c").unwrap().is_none());
        engine
            .ingest(&mut run(&["a", "b", "c"]).into_iter())
            .unwrap();
        assert!(engine.get(b"c").unwrap().is_some());
    }

    #[test]
    fn failed_reads_are_errors_and_stop_after_their_count() {
        let engine = MemoryEngine::new();
        engine.ingest(&mut run(&["a"]).into_iter()).unwrap();
        engine.fail_next_reads(2);
        assert!(engine.get(b"a").is_err());
        assert!(engine.scan(b"a", b"z", 10, 10).is_err());
        assert!(engine.get(b"a").unwrap().is_some());
    }

    #[test]
    fn a_clone_is_an_open_handle_on_the_same_content() {
        let engine = MemoryEngine::new();
        engine.ingest(&mut run(&["a"]).into_iter()).unwrap();
        engine.close().unwrap();
        assert!(engine.get(b"a").is_err());
        assert!(engine.clone().get(b"a").unwrap().is_some());
    }

    #[test]
    fn bytes_are_those_that_are_there() {
        let engine = MemoryEngine::new();
        engine.ingest(&mut run(&["a", "bb"]).into_iter()).unwrap();
        engine.ingest(&mut run(&["a"]).into_iter()).unwrap();
        assert_eq!(engine.disk_bytes(), 5);
        engine.drop_ranges(&[("a".into(), "b".into())]).unwrap();
        assert_eq!(engine.disk_bytes(), 3);
    }

    #[test]
    fn a_directory_that_lost_its_content_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        MemoryEngine::open(directory.path()).unwrap();
        let Err(error) = MemoryEngine::open(directory.path()) else {
            panic!("opened a directory whose content is lost");
        };
        assert!(error.to_string().contains("new node"), "{error}");
    }
}
