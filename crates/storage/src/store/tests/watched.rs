//! A memory engine that lets a test act in the middle of the store's calls.

use std::sync::OnceLock;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::Mutex;

use super::*;
use crate::engine::{
    Compaction, EngineError, FileId, KeyRange, Mark, ReadLimits, Recode, RunItem, Scrubbing,
    Snapshot, Trust,
};

/// When the watcher is called.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Moment {
    /// Before and after a run is taken.
    AroundIngest,
    /// Before each record of a visit.
    Record,
    AfterVisit,
    AfterSnapshot,
    OverlappedRead,
}

type Watcher = Box<dyn Fn(Moment) + Send + Sync>;

#[derive(Default)]
pub(super) struct Watched {
    engine: MemoryEngine,
    watcher: OnceLock<Watcher>,
    /// What each successful conversion was given.
    pub(super) recodes: Mutex<Vec<Recode>>,
    pub(super) lacks_room_to_convert: AtomicBool,
    pub(super) never_waits: AtomicBool,
    /// Whether it pretends to have a file with a checksum.
    pub(super) has_file: AtomicBool,
    pub(super) is_file_damaged: AtomicBool,
}

impl Watched {
    pub(super) fn new(engine: MemoryEngine) -> Arc<Watched> {
        Arc::new(Watched {
            engine,
            ..Watched::default()
        })
    }

    pub(super) fn watch(&self, watcher: impl Fn(Moment) + Send + Sync + 'static) {
        assert!(self.watcher.set(Box::new(watcher)).is_ok());
    }

    fn tell(&self, moment: Moment) {
        if let Some(watcher) = self.watcher.get() {
            watcher(moment);
        }
    }
}

impl Engine for Watched {
    fn name(&self) -> &'static str {
        self.engine.name()
    }

    fn ingest(&self, run: &mut dyn Iterator<Item = RunItem>) -> Result<(), EngineError> {
        self.tell(Moment::AroundIngest);
        self.engine.ingest(run)?;
        self.tell(Moment::AroundIngest);
        Ok(())
    }

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.engine.get(key)
    }

    fn visit(
        &self,
        from: &[u8],
        to: &[u8],
        visitor: &mut dyn FnMut(&[u8], Bytes) -> bool,
    ) -> Result<bool, EngineError> {
        let has_more = self.engine.visit(from, to, &mut |key, value| {
            self.tell(Moment::Record);
            visitor(key, value)
        });
        self.tell(Moment::AfterVisit);
        has_more
    }

    fn snapshot(&self) -> Result<Box<dyn Snapshot>, EngineError> {
        let snapshot = self.engine.snapshot();
        self.tell(Moment::AfterSnapshot);
        snapshot
    }

    fn drop_ranges(&self, ranges: &[KeyRange]) -> Result<(), EngineError> {
        self.engine.drop_ranges(ranges)
    }

    fn mark(&self) -> Result<Option<Mark>, EngineError> {
        self.engine.mark()
    }

    fn set_mark(&self, mark: Mark) -> Result<(), EngineError> {
        self.engine.set_mark(mark)
    }

    fn try_get(&self, key: &[u8], limits: ReadLimits) -> Option<Option<Bytes>> {
        if limits.may_wait {
            self.tell(Moment::OverlappedRead);
        }
        (limits.may_wait || self.never_waits.load(Relaxed)).then(|| self.get(key).ok())?
    }

    fn compaction(&self) -> &dyn Compaction {
        self
    }

    fn scrubbing(&self) -> &dyn Scrubbing {
        self
    }

    fn disk_bytes(&self) -> u64 {
        self.engine.disk_bytes()
    }

    fn close(&self) -> Result<(), EngineError> {
        self.engine.close()
    }
}

impl Compaction for Watched {
    fn convert(&self, recode: Recode) -> Result<(), EngineError> {
        if self.lacks_room_to_convert.load(Relaxed) {
            return Err(EngineError::Io(std::io::ErrorKind::StorageFull.into()));
        }
        self.recodes.lock().push(recode);
        Ok(())
    }
}

impl Scrubbing for Watched {
    fn trust(&self) -> Trust {
        self.engine.scrubbing().trust()
    }

    fn files(&self) -> Result<Vec<FileId>, EngineError> {
        let file = self.has_file.load(Relaxed).then_some(FileId(1));
        Ok(Vec::from_iter(file))
    }

    fn check_file(&self, _file: FileId) -> Result<u64, EngineError> {
        if self.is_file_damaged.load(Relaxed) {
            return Err(EngineError::Corrupt("a wrong checksum".to_owned()));
        }
        Ok(1)
    }
}
