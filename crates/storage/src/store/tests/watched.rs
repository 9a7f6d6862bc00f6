//! A memory engine that lets a test act in the middle of the store's calls.

use std::sync::OnceLock;

use super::*;
use crate::engine::{EngineError, KeyRange, Mark, RunItem, Snapshot};

/// When the watcher is called.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Moment {
    /// Before and after a run is taken.
    AroundIngest,
    /// Before each record of a visit.
    Record,
    AfterVisit,
    AfterSnapshot,
}

type Watcher = Box<dyn Fn(Moment) + Send + Sync>;

pub(super) struct Watched {
    engine: MemoryEngine,
    watcher: OnceLock<Watcher>,
}

impl Watched {
    pub(super) fn new(engine: MemoryEngine) -> Arc<Watched> {
        let watcher = OnceLock::new();
        Arc::new(Watched { engine, watcher })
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

    fn disk_bytes(&self) -> u64 {
        self.engine.disk_bytes()
    }

    fn close(&self) -> Result<(), EngineError> {
        self.engine.close()
    }
}
