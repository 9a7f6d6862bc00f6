//! The default engine: our own LSM tree with key-value separation (WiscKey: Lu et al., FAST 2016).
//! Settings and data directories call it `fjall`, because it has the file format of
//! [fjall](https://github.com/fjall-rs/fjall).
//!
//! That project's library lsm-tree writes and reads the tables, with their blocks, indexes and
//! filters. All else is here. The library's own tree takes no compaction strategy of ours, frees a
//! blob file only in a merge of all tables that refer to it, and keeps the files of every version
//! since its oldest snapshot. With it, space has no bound under steady writes.
//!
//! | Part | Modules |
//! |---|---|
//! | The files of one instant, and the commit of the next | [`version`], [`tree`], [`output`] |
//! | Reads | [`lookup`], [`probes`], [`snapshot`], [`heads`], [`visibility`] |
//! | Merges, garbage collection and the conversion | [`compaction`], [`sample`] |
//! | Formats | [`version_file`], [`blob`], [`database`], [`limits`] |
//! | Checks of files | [`checksums`], [`scrub`], [`confirmed`], [`versions`], [`archives`] |
//!
//! An ingestion is durable and atomic: it writes and syncs its files, and then commits a version
//! that lists them. There is no journal and no memtable, because the store has its own.
//!
//! After a failed ingestion or compaction reads go on (each block carries a checksum), and every
//! further ingestion fails: with the same [`EngineError::shortage`] as long as that was all, else
//! with [`EngineError::Stopped`]. A compaction that is stalled has not failed. A panic inside the
//! library comes out as an error, and counts as damage in a read.
//!
//! The library's version is pinned, because its tables are undocumented public items.

mod archives;
mod blob;
mod boundaries;
mod checksums;
mod compaction;
mod confirmed;
mod data_file;
mod database;
mod hashes;
mod heads;
mod health;
mod limits;
mod lookup;
mod manual;
mod output;
mod probes;
mod sample;
mod scrub;
mod side_files;
mod snapshot;
mod strays;
mod tables;
mod tree;
mod version;
mod version_file;
mod versions;
mod visibility;
mod write_behind;

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use bytes::Bytes;
use lsm_tree::{Error as LsmError, SeqNo};
use parking_lot::{Mutex, RecursiveRwLock};

pub use self::compaction::CompactionStep;
use self::compaction::{Compactor, Control};
use self::health::Health;
use self::lookup::Wait;
pub use self::manual::ManualCompaction;
use self::output::Output;
use self::probes::Probes;
use self::snapshot::{LsmSnapshot, live_entries};
pub use self::tables::TableContent;
use self::tree::Tree;
pub(super) use self::versions::is_created;
use super::kind::EngineOptions;
use super::mark::MarkFile;
use super::{
    Backlog, Compaction, Engine, EngineError, FileId, HeadVisitor, KeyRange, Mark, ReadLimits,
    Recode, RunItem, RunOrder, Scrubbing, Snapshot, Trust, Visitor,
};
use crate::pace::Pace;

/// How long closing waits for running calls, and then again for background work, before it gives
/// up.
const CLOSE_WAIT_MAX: Duration = Duration::from_secs(10);

const KEYSPACES_DIRECTORY: &str = "keyspaces";
const TABLES_DIRECTORY: &str = "tables";
const BLOBS_DIRECTORY: &str = "blobs";

/// See the module.
pub struct LsmEngine {
    /// `None` once closed. Calls hold the read side while they run.
    open: Arc<RecursiveRwLock<Option<Open>>>,
    health: Arc<Health>,
    control: Arc<Control>,
    probes: Probes,
}

struct Open {
    tree: Arc<Tree>,
    /// One ingestion at a time, so that runs overwrite each other by arrival.
    ingesting: Mutex<()>,
    compactor: Option<JoinHandle<()>>,
    _database: database::Locked,
}

impl LsmEngine {
    /// Opens, or creates, a database in the directory `path`.
    ///
    /// # Errors
    /// If another process has it open, and for damaged or unreadable files.
    pub fn open(path: &Path, options: &EngineOptions) -> Result<LsmEngine, EngineError> {
        let engine = LsmEngine::open_idle(path, options)?;
        let compactor = engine.compactor()?;
        if let Some(open) = engine.open.write().as_mut() {
            let thread = thread::Builder::new().name("mds-lsm-compact".to_owned());
            open.compactor = Some(thread.spawn(move || compactor.run())?);
        }
        Ok(engine)
    }

    /// Opens the engine without its compaction thread.
    ///
    /// # Errors
    /// As [`LsmEngine::open`].
    pub fn open_idle(path: &Path, options: &EngineOptions) -> Result<LsmEngine, EngineError> {
        let database = database::open(path)?;
        let health = Arc::new(Health::default());
        let tree = Tree::open(database.keyspace.clone(), options, Arc::clone(&health))?;
        health.recall_merged_damage(&database.keyspace)?;
        let open = Open {
            tree: Arc::new(tree),
            ingesting: Mutex::default(),
            compactor: None,
            _database: database,
        };
        Ok(LsmEngine {
            open: Arc::new(RecursiveRwLock::new(Some(open))),
            health,
            control: Arc::default(),
            probes: Probes::default(),
        })
    }

    fn get_waiting(&self, key: &[u8], bytes_max: usize) -> Result<Option<Bytes>, EngineError> {
        let value = self.call(|open| open.tree.view().get(key, Wait::Yes, bytes_max));
        self.probes.note_read(key);
        value
    }

    /// Only one may work at a time.
    fn compactor(&self) -> Result<Compactor, EngineError> {
        let open = self.open.read();
        let tree = &open.as_ref().ok_or_else(EngineError::closed)?.tree;
        Ok(Compactor::new(Arc::clone(tree), Arc::clone(&self.control)))
    }

    fn call<T>(
        &self,
        operation: impl FnOnce(&Open) -> Result<T, EngineError>,
    ) -> Result<T, EngineError> {
        call(&self.open, &self.health, operation)
    }

    /// Runs one change of the database, alone. Whatever goes wrong on the way, other than a bad
    /// run, is the last: what a failed sync left on disk only a new start can tell.
    fn change(
        &self,
        operation: impl FnOnce(&Tree) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        let changed = self.call(|open| {
            let _alone = open.ingesting.lock();
            self.health.check()?;
            unwound(|| operation(&open.tree)).inspect_err(|error| {
                if !matches!(error, EngineError::BadRun(_)) {
                    self.health.fail("ingestion", error);
                }
            })
        });
        self.health.wake_compactor();
        changed
    }

    /// Adds items, ascending, as the newest run. After an error nothing of them is visible.
    fn add_run(
        &self,
        tree: &Tree,
        items: &mut dyn Iterator<Item = Result<RunItem, EngineError>>,
    ) -> Result<(), EngineError> {
        let mut order = RunOrder::default();
        let mut output = Output::of_flush(tree);
        let mut has_removals = false;
        for item in items {
            let (key, value) = item?;
            order.check(&key)?;
            has_removals |= value.is_none();
            output.put(key[..].into(), value.as_deref())?;
        }
        if output.files().is_empty() {
            return Ok(());
        }
        tree.commit(output, |version, output, seqno| {
            let index = version.runs.len();
            output.insert_run(version, index, seqno)?;
            if has_removals {
                version.notes.unswept = Some(seqno);
            }
            self.control
                .note_flush(version.runs[index].iter().map(|file| file.bytes).sum());
            Ok(())
        })
    }
}

impl Engine for LsmEngine {
    fn name(&self) -> &'static str {
        "fjall"
    }

    fn ingest(&self, run: &mut dyn Iterator<Item = RunItem>) -> Result<(), EngineError> {
        self.change(|tree| self.add_run(tree, &mut run.map(Ok)))
    }

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.get_waiting(key, usize::MAX)
    }

    fn try_get(&self, key: &[u8], limits: ReadLimits) -> Option<Option<Bytes>> {
        if limits.may_wait {
            return self.get_waiting(key, limits.bytes_max).ok();
        }
        self.health.check_usable().ok()?;
        let open = self.open.try_read()?;
        let wait = if self.probes.are_allowed() {
            Wait::No
        } else {
            Wait::NoRead
        };
        let tree = &open.as_ref()?.tree;
        let value = tree.try_view(|view| unwound(|| view.get(key, wait, limits.bytes_max)).ok());
        if value.is_none() && wait == Wait::No {
            self.probes.note_failed(key);
        }
        value
    }

    fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<bool, EngineError> {
        self.call(|open| snapshot::visit(&open.tree, SeqNo::MAX, from, to, visitor))
    }

    fn visit_keys(
        &self,
        from: &[u8],
        to: &[u8],
        visitor: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<(), EngineError> {
        self.call(|open| {
            for entry in live_entries(&open.tree.version(), SeqNo::MAX, from, to, &self.health) {
                if !visitor(&entry?.key.user_key) {
                    break;
                }
            }
            Ok(())
        })
    }

    fn visit_heads(
        &self,
        range: (&[u8], &[u8]),
        visitor: HeadVisitor<'_>,
    ) -> Result<(), EngineError> {
        self.call(|open| heads::visit(&open.tree, range, visitor))
    }

    fn snapshot(&self) -> Result<Box<dyn Snapshot>, EngineError> {
        Ok(Box::new(LsmSnapshot::take(&self.open, &self.health)?))
    }

    fn drop_ranges(&self, ranges: &[KeyRange]) -> Result<(), EngineError> {
        self.change(|tree| {
            let version = tree.version();
            let mut removals = ranges
                .iter()
                .flat_map(|(from, to)| live_entries(&version, SeqNo::MAX, from, to, &self.health))
                .map(|entry| Ok((Bytes::copy_from_slice(&entry?.key.user_key), None)));
            self.add_run(tree, &mut removals)
        })
    }

    fn note_superseded(&self, _bytes: u64) {
        // The next ingestion reports a failure.
        let _ = self
            .change(|tree| tree.commit_notes(|version, seqno| version.notes.unswept = Some(seqno)));
    }

    fn is_behind(&self) -> bool {
        let runs = self.call(|open| Ok(open.tree.version().level_0_runs()));
        // A failed engine is not waited for: the next run gets the error.
        self.health.check().is_ok() && runs.is_ok_and(|runs| self.control.is_behind(runs))
    }

    fn mark(&self) -> Result<Option<Mark>, EngineError> {
        self.call(|open| Ok(MarkFile::read(&open.tree.folder.path)?.map(|file| file.mark)))
    }

    fn set_mark(&self, mark: Mark) -> Result<(), EngineError> {
        self.call(|open| {
            let version = open.tree.version().number;
            MarkFile { mark, version }.write(&open.tree.folder.path)
        })
    }

    fn range_bytes(&self, from: &[u8], to: &[u8]) -> Option<u64> {
        let version = self.call(|open| Ok(open.tree.version())).ok()?;
        let tables = version.runs.iter().flat_map(|run| run.iter());
        Some(tables.map(|table| table.range_bytes(from, to)).sum())
    }

    fn compaction(&self) -> &dyn Compaction {
        self
    }

    fn scrubbing(&self) -> &dyn Scrubbing {
        self
    }

    fn disk_bytes(&self) -> u64 {
        self.call(|open| Ok(open.tree.view().disk_bytes))
            .unwrap_or(0)
    }

    fn close(&self) -> Result<(), EngineError> {
        self.health.close();
        let Some(taken) = self
            .open
            .try_write_for(CLOSE_WAIT_MAX)
            .map(|mut open| open.take())
        else {
            return Err(EngineError::Stopped(format!(
                "the engine was not closed: calls are still running after {} s",
                CLOSE_WAIT_MAX.as_secs()
            )));
        };
        let Some(mut open) = taken else {
            return Ok(());
        };
        let (closed, is_closed) = mpsc::channel();
        thread::Builder::new()
            .name("mds-lsm-close".to_owned())
            .spawn(move || {
                let compactor = open.compactor.take().map_or(Ok(()), JoinHandle::join);
                drop(open);
                // Nobody listens any more after the wait below has ended: nothing to do about it.
                let _ = closed.send(compactor.is_ok());
            })?;
        match is_closed.recv_timeout(CLOSE_WAIT_MAX) {
            // A failure of which nobody has heard yet must not be lost in a reopening.
            Ok(true) => match self.health.check() {
                Err(error) if error.shortage().is_none() => Err(error),
                _ => Ok(()),
            },
            Ok(false) => Err(EngineError::Stopped(
                "the compaction thread panicked".to_owned(),
            )),
            Err(_) => Err(EngineError::Stopped(format!(
                "the engine's threads did not stop within {} s; all flushed data is durable, so \
                 the process can be stopped",
                CLOSE_WAIT_MAX.as_secs()
            ))),
        }
    }
}

impl Compaction for LsmEngine {
    fn convert(&self, recode: Recode) -> Result<(), EngineError> {
        self.change(|tree| {
            if !tree.version().notes.has_new_format {
                tree.commit_notes(|version, _| {
                    version.notes.has_new_format = true;
                    version.notes.unconverted = version.files().map(|file| file.id()).collect();
                })?;
            }
            self.control.recode.get_or_init(|| recode);
            Ok(())
        })
    }

    fn backlog(&self) -> Backlog {
        // This is known before compaction has looked at the files.
        let unconverted_bytes = self.call(|open| Ok(open.tree.view().unconverted_bytes));
        Backlog {
            unconverted_bytes: unconverted_bytes.unwrap_or(0),
            ..*self.control.backlog.lock()
        }
    }

    fn set_pace(&self, pace: Arc<dyn Pace>) {
        self.control.pace.get_or_init(|| pace);
    }

    fn is_compacting(&self) -> bool {
        self.health.is_compacting()
    }
}

impl Scrubbing for LsmEngine {
    fn has_met_damage(&self) -> bool {
        self.health.has_met_damage()
    }

    fn trust(&self) -> Trust {
        self.health.trust()
    }

    fn files(&self) -> Result<Vec<FileId>, EngineError> {
        self.call(|open| {
            let files = Vec::from_iter(open.tree.version().files().map(|file| file.id()));
            open.tree.scrubbed.retain(&files);
            Ok(files)
        })
    }

    fn check_file(&self, file: FileId) -> Result<u64, EngineError> {
        self.call(|open| {
            let version = open.tree.version();
            version
                .file(file)
                .map_or(Ok(0), |file| checksums::check(&file, &version, &open.tree))
        })
    }

    fn visit_to_scrub(
        &self,
        from: &[u8],
        to: &[u8],
        visitor: Visitor<'_>,
    ) -> Option<Result<bool, EngineError>> {
        Some(self.call(|open| scrub::visit(&open.tree, from, to, visitor)))
    }

    fn take_scrubbed(&self, file: FileId) -> bool {
        let is_intact = self.call(|open| Ok(open.tree.scrubbed.take_intact(file)));
        is_intact.unwrap_or(false)
    }

    fn take_suspect_file(&self) -> Option<FileId> {
        self.call(|open| Ok(open.tree.scrubbed.take_suspect()))
            .ok()?
    }
}

impl Drop for LsmEngine {
    fn drop(&mut self) {
        if let Err(error) = self.close() {
            tracing::warn!(%error, "cannot close the engine");
        }
    }
}

/// Runs one call on the open database; a panic within lsm-tree becomes an error.
fn call<T>(
    open: &RecursiveRwLock<Option<Open>>,
    health: &Health,
    operation: impl FnOnce(&Open) -> Result<T, EngineError>,
) -> Result<T, EngineError> {
    health.check_usable()?;
    // Recursive, for a run may be read from this very engine while it is ingested.
    let open = open.read();
    let open = open.as_ref().ok_or_else(EngineError::closed)?;
    unwound_read(|| operation(open))
}

/// Runs `operation`; a panic in it becomes an error.
fn unwound<T>(operation: impl FnOnce() -> Result<T, EngineError>) -> Result<T, EngineError> {
    unwound_as(EngineError::Stopped, operation)
}

/// Runs `operation`, in which only the content of a file can cause a panic.
fn unwound_read<T>(operation: impl FnOnce() -> Result<T, EngineError>) -> Result<T, EngineError> {
    unwound_as(EngineError::Corrupt, operation)
}

fn unwound_as<T>(
    panicked: fn(String) -> EngineError,
    operation: impl FnOnce() -> Result<T, EngineError>,
) -> Result<T, EngineError> {
    // A panic leaves nothing half-done, because a version changes only by its commit.
    catch_unwind(AssertUnwindSafe(operation)).unwrap_or_else(|panic| {
        Err(panicked(format!(
            "the engine panicked: {}",
            panic_text(&*panic)
        )))
    })
}

fn panic_text(panic: &(dyn Any + Send)) -> &str {
    panic
        .downcast_ref::<String>()
        .map(String::as_str)
        .or_else(|| panic.downcast_ref::<&str>().copied())
        .unwrap_or("no message")
}

impl From<LsmError> for EngineError {
    fn from(error: LsmError) -> EngineError {
        match error {
            LsmError::Io(error) => EngineError::Io(error),
            LsmError::InvalidVersion(_) => EngineError::newer(),
            other => EngineError::Corrupt(other.to_string()),
        }
    }
}

impl From<sfa::Error> for EngineError {
    fn from(error: sfa::Error) -> EngineError {
        LsmError::from(error).into()
    }
}

#[cfg(test)]
mod tests;
