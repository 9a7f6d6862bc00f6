//! An engine that is closed and opened again, in place, once a shortage is over: a full disk has
//! room, say.
//!
//! After a failed write an open engine takes no further run, because what it has in memory may no
//! longer be what is on disk. A restart of the process would cure that: it begins with what is
//! really there, and the log still holds everything that the engine had not confirmed.
//! [`ReopeningEngine`] does the same to the engine alone. It stands in front of an engine on disk
//! and passes everything on.
//!
//! **Invariants**
//!
//! 1. Only a [`Shortage`] leads to a reopening. After any other failed write, a failed sync above
//!    all, the engine stays as it is: it reads and takes nothing until the process ends. A sync
//!    that fails for a shortage has not promised anything either, and nothing that an engine shows
//!    after opening rests on it: what was not finished is not there, or is there in part, and the
//!    same run repairs it.
//! 2. The next run after such a failure is what reopens it. So the caller paces the attempts, and
//!    should look for room first: each attempt makes readers wait for as long as opening takes.
//! 3. Readers see the engine before or after, never in between. If it cannot be opened, they get an
//!    error ([`EngineError::shortage`] if something is wanting again, which the next run may cure).
//!
//! What it does not do: keep the run that failed. The caller has it, and hands it over again.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use mds_disk::Shortage;
use parking_lot::{Mutex, RwLock, RwLockReadGuard};

use super::{
    Backlog, Compaction, Engine, EngineError, FileId, HeadVisitor, KeyRange, Mark, Recode, RunItem,
    Scrubbing, Snapshot, Trust, Visitor,
};
use crate::pace::Pace;

/// How long a reopening waits for calls that are running, and lets new ones wait behind it, before
/// it is put off: a walk may take long.
const REOPEN_WAIT_MAX: Duration = Duration::from_millis(250);

/// Opens the engine, the first time and each time again.
pub type Opener = Box<dyn Fn() -> Result<Box<dyn Engine>, EngineError> + Send + Sync>;

/// Why an engine takes no further run.
#[derive(Debug)]
pub(super) struct Failure {
    reason: String,
    shortage: Option<Shortage>,
}

impl Failure {
    /// Takes note of a failure. The first one stays, unless it was only a shortage and this is
    /// worse.
    pub(super) fn note(known: &mut Option<Failure>, doing: &str, error: &EngineError) {
        let shortage = error.shortage();
        let is_worse = |known: &Failure| known.shortage.is_some() && shortage.is_none();
        if known.as_ref().is_none_or(is_worse) {
            let reason = format!("{doing}: {error}");
            *known = Some(Failure { reason, shortage });
        }
    }

    /// What every further run is told.
    pub(super) fn to_error(&self) -> EngineError {
        let reason = format!("after an earlier failure: {}", self.reason);
        match self.shortage {
            Some(shortage) => EngineError::Io(shortage.told(reason)),
            None => EngineError::Stopped(reason),
        }
    }
}

/// The engine now.
enum Current {
    Open(Box<dyn Engine>),
    /// Closed for a reopening that met this; the next run tries again.
    Closed(Shortage),
    /// It could not be closed or opened: final.
    Lost(String),
}

/// See the module.
pub struct ReopeningEngine {
    name: &'static str,
    opener: Opener,
    /// Written by a reopening only; calls hold the read side while they run.
    current: RwLock<Current>,
    /// Held by the one that changes the engine. What the last change was short of.
    was_short: Mutex<Option<Shortage>>,
    is_closing: AtomicBool,
    reopenings: AtomicU64,
    /// The size that was last seen, for those who ask during a reopening.
    disk_bytes: AtomicU64,
    /// The lowest trust that was seen. A reopened engine has the same files, but has not checked
    /// them.
    lowest_trust: Mutex<Trust>,
    pace: OnceLock<Arc<dyn Pace>>,
    /// Set once a conversion has begun. A reopened engine resumes it.
    recode: OnceLock<Recode>,
}

impl fmt::Debug for ReopeningEngine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ReopeningEngine({})", self.name)
    }
}

impl ReopeningEngine {
    /// Opens the engine.
    ///
    /// # Errors
    /// The opener's.
    pub fn open(opener: Opener) -> Result<ReopeningEngine, EngineError> {
        let engine = opener()?;
        Ok(ReopeningEngine {
            name: engine.name(),
            opener,
            current: RwLock::new(Current::Open(engine)),
            was_short: Mutex::new(None),
            is_closing: AtomicBool::new(false),
            reopenings: AtomicU64::new(0),
            disk_bytes: AtomicU64::new(0),
            lowest_trust: Mutex::new(Trust::Full),
            pace: OnceLock::new(),
            recode: OnceLock::new(),
        })
    }

    /// How often it was opened again.
    pub fn reopenings(&self) -> u64 {
        self.reopenings.load(Ordering::Relaxed)
    }

    /// Runs a call on the engine.
    fn call<T>(
        &self,
        operation: impl FnOnce(&dyn Engine) -> Result<T, EngineError>,
    ) -> Result<T, EngineError> {
        // A run may be read from this very engine while it is ingested. That cannot wait for a
        // reopening, which begins with the lock that the ingestion holds.
        match &*self.current.read() {
            Current::Open(engine) => operation(&**engine),
            Current::Closed(shortage) => {
                let text = format!("the engine cannot be reopened yet: {shortage}");
                Err(EngineError::Io(shortage.told(text)))
            }
            Current::Lost(reason) => Err(EngineError::Stopped(reason.clone())),
        }
    }

    /// Runs one change of the engine, alone, after opening it again if that is due.
    fn change(
        &self,
        operation: impl FnOnce(&dyn Engine) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        let mut was_short = self.was_short.lock();
        if let Some(shortage) = *was_short {
            self.reopen(shortage)?;
            if let Some(recode) = self.recode.get() {
                self.call(|engine| engine.compaction().convert(*recode))?;
            }
            *was_short = None;
        }
        self.call(operation).inspect_err(|error| {
            *was_short = error.shortage();
        })
    }

    fn reopen(&self, after: Shortage) -> Result<(), EngineError> {
        let Some(mut current) = self.current.try_write_for(REOPEN_WAIT_MAX) else {
            let text = "the engine cannot be reopened while calls are running";
            return Err(EngineError::Io(after.told(text)));
        };
        if self.is_closing.load(Ordering::SeqCst) {
            return Err(EngineError::closed());
        }
        let lost = |current: &mut Current, doing: &str, error: EngineError| {
            let reason = format!("{doing} after a resource shortage ({after}): {error}");
            *current = Current::Lost(reason.clone());
            EngineError::Stopped(reason)
        };
        match std::mem::replace(&mut *current, Current::Closed(after)) {
            Current::Open(engine) => {
                let closed = engine.close();
                self.note_trust(engine.scrubbing().trust());
                if let Err(error) = closed {
                    return Err(lost(&mut current, "closing failed", error));
                }
            }
            Current::Closed(_) => {}
            Current::Lost(reason) => {
                *current = Current::Lost(reason.clone());
                return Err(EngineError::Stopped(reason));
            }
        }
        match (self.opener)() {
            Ok(engine) => {
                self.reopenings.fetch_add(1, Ordering::Relaxed);
                match after {
                    Shortage::Room => {
                        tracing::info!(engine = self.name, "reopened after the disk was full");
                    }
                    after => {
                        tracing::info!(engine = self.name, %after,
                            "engine reopened after a resource shortage")
                    }
                }
                self.pace
                    .get()
                    .inspect(|pace| engine.compaction().set_pace(Arc::clone(pace)));
                *current = Current::Open(engine);
                Ok(())
            }
            Err(error) => match error.shortage() {
                Some(shortage) => {
                    *current = Current::Closed(shortage);
                    Err(error)
                }
                None => Err(lost(&mut current, "reopening failed", error)),
            },
        }
    }

    /// Returns the lowest trust so far.
    fn note_trust(&self, trust: Trust) -> Trust {
        let mut lowest = self.lowest_trust.lock();
        *lowest = trust.min(*lowest);
        *lowest
    }

    /// The engine, unless it is being reopened or cannot be.
    fn glance<T>(&self, look: impl FnOnce(&dyn Engine) -> T) -> Option<T> {
        let current: Option<RwLockReadGuard<'_, Current>> = self.current.try_read();
        match current.as_deref() {
            Some(Current::Open(engine)) => Some(look(&**engine)),
            _ => None,
        }
    }
}

impl Engine for ReopeningEngine {
    fn name(&self) -> &'static str {
        self.name
    }

    fn ingest(&self, run: &mut dyn Iterator<Item = RunItem>) -> Result<(), EngineError> {
        self.change(|engine| engine.ingest(run))
    }

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.call(|engine| engine.get(key))
    }

    fn try_get(&self, key: &[u8], limits: super::ReadLimits) -> Option<Option<Bytes>> {
        self.glance(|engine| engine.try_get(key, limits))?
    }

    fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<bool, EngineError> {
        self.call(|engine| engine.visit(from, to, visitor))
    }

    fn visit_keys(
        &self,
        from: &[u8],
        to: &[u8],
        visitor: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<(), EngineError> {
        self.call(|engine| engine.visit_keys(from, to, visitor))
    }

    fn visit_heads(
        &self,
        range: (&[u8], &[u8]),
        visitor: HeadVisitor<'_>,
    ) -> Result<(), EngineError> {
        self.call(|engine| engine.visit_heads(range, visitor))
    }

    fn snapshot(&self) -> Result<Box<dyn Snapshot>, EngineError> {
        self.call(|engine| engine.snapshot())
    }

    fn drop_ranges(&self, ranges: &[KeyRange]) -> Result<(), EngineError> {
        self.change(|engine| engine.drop_ranges(ranges))
    }

    fn note_superseded(&self, bytes: u64) {
        self.glance(|engine| engine.note_superseded(bytes));
    }

    fn is_behind(&self) -> bool {
        self.glance(|engine| engine.is_behind()).unwrap_or(false)
    }

    fn mark(&self) -> Result<Option<Mark>, EngineError> {
        self.call(|engine| engine.mark())
    }

    fn set_mark(&self, mark: Mark) -> Result<(), EngineError> {
        self.call(|engine| engine.set_mark(mark))
    }

    fn range_bytes(&self, from: &[u8], to: &[u8]) -> Option<u64> {
        self.glance(|engine| engine.range_bytes(from, to))?
    }

    fn compaction(&self) -> &dyn Compaction {
        self
    }

    fn scrubbing(&self) -> &dyn Scrubbing {
        self
    }

    fn disk_bytes(&self) -> u64 {
        if let Some(bytes) = self.glance(|engine| engine.disk_bytes()) {
            self.disk_bytes.store(bytes, Ordering::Relaxed);
        }
        self.disk_bytes.load(Ordering::Relaxed)
    }

    fn close(&self) -> Result<(), EngineError> {
        // A reopening that has begun is waited for, and what it opened is closed.
        self.is_closing.store(true, Ordering::SeqCst);
        match &*self.current.read() {
            Current::Open(engine) => engine.close(),
            Current::Closed(_) | Current::Lost(_) => Ok(()),
        }
    }
}

impl Compaction for ReopeningEngine {
    fn convert(&self, recode: Recode) -> Result<(), EngineError> {
        self.change(|engine| engine.compaction().convert(recode))?;
        self.recode.get_or_init(|| recode);
        Ok(())
    }

    fn backlog(&self) -> Backlog {
        self.glance(|engine| engine.compaction().backlog())
            .unwrap_or_default()
    }

    fn set_pace(&self, pace: Arc<dyn Pace>) {
        let pace = self.pace.get_or_init(|| pace);
        self.glance(|engine| engine.compaction().set_pace(pace.clone()));
    }

    fn is_compacting(&self) -> bool {
        self.glance(|engine| engine.compaction().is_compacting()) == Some(true)
    }
}

impl Scrubbing for ReopeningEngine {
    fn has_met_damage(&self) -> bool {
        self.trust() != Trust::Full
            || self.glance(|engine| engine.scrubbing().has_met_damage()) == Some(true)
    }

    fn trust(&self) -> Trust {
        self.note_trust(
            self.glance(|engine| engine.scrubbing().trust())
                .unwrap_or_default(),
        )
    }

    fn files(&self) -> Result<Vec<FileId>, EngineError> {
        self.call(|engine| engine.scrubbing().files())
    }

    fn check_file(&self, file: FileId) -> Result<u64, EngineError> {
        self.call(|engine| engine.scrubbing().check_file(file))
    }

    fn visit_to_scrub(
        &self,
        from: &[u8],
        to: &[u8],
        visitor: Visitor<'_>,
    ) -> Option<Result<bool, EngineError>> {
        self.call(|engine| {
            engine
                .scrubbing()
                .visit_to_scrub(from, to, visitor)
                .transpose()
        })
        .transpose()
    }

    fn take_scrubbed(&self, file: FileId) -> bool {
        let is_intact = self.call(|engine| Ok(engine.scrubbing().take_scrubbed(file)));
        is_intact.unwrap_or(false)
    }

    fn take_suspect_file(&self) -> Option<FileId> {
        self.call(|engine| Ok(engine.scrubbing().take_suspect_file()))
            .ok()?
    }
}
