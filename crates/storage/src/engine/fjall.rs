//! The default engine: [fjall](https://github.com/fjall-rs/fjall), a log-structured merge tree with
//! key-value separation (the WiscKey design: Lu et al., FAST 2016), fed by bulk ingestion only.
//!
//! **Durability**, as read in the source of fjall 3.1.13 and lsm-tree 3.1.10. Ingestion bypasses
//! journal and memtable: it writes table and blob files, syncs each of them, writes and syncs a new
//! version file that lists them, and renames the `current` pointer over it, syncing the directory.
//! Only then are the tables visible, all at once under one sequence number. So a finished ingestion
//! is durable and atomic without a word from the journal. Three gaps are closed here: the directory
//! of the blob files is not synced by fjall, neither for a run nor for a compaction that moves
//! values, so we sync it *before* the version that refers to them is written (see [`companion`]);
//! nor are the names of a fresh keyspace and of the database's directory, which we sync on opening;
//! and a crash within the creation of a database leaves files that fjall cannot open, which are
//! recognised (no data can be in them yet) and removed.
//!
//! **What we keep away from.** fjall's own workers: one alone can deadlock on its own memtable
//! rotation, and one that fails tells nobody why, while a full disk has to be told from a broken
//! one. There are none ([`WORKER_THREADS`]): nothing is ever written through a memtable, so there
//! is nothing for them to flush, and a thread of ours compacts after each run until the tree is
//! settled, where one step of a worker's need not keep up with what was ingested.
//! [`Engine::is_behind`] watches level 0. [`Engine::close`] drops the database on a thread and
//! waits [`CLOSE_WAIT_MAX`] at most. A panic inside fjall comes out as an error. fjall trusts its
//! files, so [`versions`] and [`archives`] check them first, and a panic in a read counts as
//! damage.
//!
//! After a failed ingestion or compaction reads go on (each block carries a checksum), and every
//! further ingestion fails: with the same [`EngineError::shortage`] as long as that was all, else
//! with [`EngineError::Stopped`]. A compaction that is [abandoned](merge) has not failed.
//!
//! Single keys are read by a [`lookup`] of our own in fjall's tables.
//!
//! What it does not do: compress, and reclaim the space of a dropped range at once: removals are
//! ingested like everything else, and [purged](purge) in bounded time.
//!
//! The version is pinned: the number of workers, compaction, lookups, level 0 and the version
//! number go through fjall's undocumented public items.

mod archives;
mod checksums;
mod compactor;
mod companion;
mod confirmed;
mod data_file;
mod hashes;
mod inputs;
mod lookup;
mod merge;
mod purge;
mod snapshot;
mod stepwise;
mod strays;
mod tables;
mod versions;
mod write_behind;

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use bytes::Bytes;
use fjall::compaction::filter::Factory;
use fjall::config::{BlockSizePolicy, PartitioningPolicy};
use fjall::{
    AbstractTree, Database, Keyspace, KeyspaceCreateOptions, KvSeparationOptions, LsmError,
    Readable, Slice, UserKey, UserValue,
};
use mds_disk::Capacity;
use parking_lot::{Condvar, Mutex, RwLock};

use self::compactor::Compactor;
use self::companion::Companion;
use self::confirmed::Confirmed;
use self::lookup::Lookups;
use self::merge::Merger;
use self::snapshot::FjallSnapshot;
pub use self::tables::TableContent;
pub(super) use self::versions::is_created;
use self::write_behind::WriteBehind;
use super::directory::{entries, sync_directory, sync_parent};
use super::kind::EngineOptions;
use super::mark::MarkFile;
use super::reopen::Failure;
use super::{
    Engine, EngineError, FileId, KeyRange, Mark, RunItem, RunOrder, Snapshot, Trust, Visitor,
};
use crate::open_files;
use crate::pace::Pace;

/// Threads of fjall's own: see above.
const WORKER_THREADS: usize = 0;

/// Values from this many bytes on are stored apart from their keys, so that compaction does not
/// rewrite them.
const SEPARATED_BYTES_MIN: u32 = 1024;

/// The size of a data block. A lookup copies one and verifies its checksum.
const BLOCK_BYTES: u32 = 2 * 1024;

/// Runs in level 0 beyond which the engine says that it is behind. Each costs every read of an
/// absent or settled key a filter lookup.
const L0_RUNS_BEHIND: usize = 16;

/// How long closing waits for running calls, and then again for background work, before it gives
/// up.
const CLOSE_WAIT_MAX: Duration = Duration::from_secs(10);

/// The one keyspace.
const KEYSPACE: &str = "records";

/// fjall's own names in its directory, for recognising a creation that was cut short.
const VERSION_MARKER: &str = "version";
const VERSION_MAGIC: &[u8] = b"FJL";
/// The number behind it that this fjall writes, the greatest that it reads.
const VERSION_MAX: u8 = 3;
const LOCK: &str = "lock";
const FIRST_JOURNAL: &str = "0.jnl";
const KEYSPACES_DIRECTORY: &str = "keyspaces";
const TABLES_DIRECTORY: &str = "tables";
const BLOBS_DIRECTORY: &str = "blobs";

/// A fjall database with one keyspace.
pub struct FjallEngine {
    /// `None` once closed. Calls hold the read side while they run.
    open: Arc<RwLock<Option<Open>>>,
    health: Arc<Health>,
}

struct Open {
    db: Database,
    records: Keyspace,
    companion: Companion,
    lookups: Arc<Lookups>,
    confirmed: Arc<Confirmed>,
    /// One ingestion at a time, so that runs overwrite each other by arrival.
    ingesting: Arc<Mutex<()>>,
    compactor: JoinHandle<()>,
    write_behind: Arc<WriteBehind>,
}

/// What calls and the compaction thread tell each other.
#[derive(Default)]
struct Health {
    closing: AtomicBool,
    is_compacting: AtomicBool,
    /// Compaction cannot go on for now, so there is no use in waiting for it.
    is_stalled: AtomicBool,
    /// Compaction has met a damaged file.
    has_met_damage: AtomicBool,
    /// Why all calls fail: a table has valid blocks that are not its own. They pass the checks of a
    /// read, which would then report existing keys as absent.
    misplaced_blocks: OnceLock<String>,
    /// See [`Trust::Doubtful`].
    is_doubtful: AtomicBool,
    /// Why no further run is taken.
    failure: Mutex<Option<Failure>>,
    /// Bytes that tombstones have superseded since the last purge.
    superseded_bytes: AtomicU64,
    /// The [`FjallSnapshot`]s that exist, and whether one was dropped since the compactor's last
    /// look.
    snapshots: AtomicU64,
    has_released: AtomicBool,
    work: Mutex<bool>,
    work_or_closing: Condvar,
}

impl Health {
    fn fail(&self, doing: &str, error: &EngineError) {
        tracing::error!(doing, %error,
            "the fjall engine rejects flushes until it is reopened");
        Failure::note(&mut self.failure.lock(), doing, error);
    }

    fn check(&self) -> Result<(), EngineError> {
        self.failure
            .lock()
            .as_ref()
            .map_or(Ok(()), |failure| Err(failure.to_error()))
    }

    /// Makes all further calls fail, and returns their error.
    fn note_misplaced_blocks(&self, what: String) -> EngineError {
        self.has_met_damage.store(true, Ordering::Relaxed);
        EngineError::Corrupt(self.misplaced_blocks.get_or_init(|| what).clone())
    }

    fn note_doubt(&self) {
        self.is_doubtful.store(true, Ordering::Relaxed);
        self.has_met_damage.store(true, Ordering::Relaxed);
    }

    fn trust(&self) -> Trust {
        if self.misplaced_blocks.get().is_some() {
            Trust::Unusable
        } else if self.is_doubtful.load(Ordering::Relaxed) {
            Trust::Doubtful
        } else {
            Trust::Full
        }
    }

    fn check_usable(&self) -> Result<(), EngineError> {
        if self.is_closing() {
            return Err(EngineError::closed());
        }
        match self.misplaced_blocks.get() {
            Some(what) => Err(EngineError::Corrupt(what.clone())),
            None => Ok(()),
        }
    }

    fn wake_compactor(&self) {
        *self.work.lock() = true;
        self.work_or_closing.notify_all();
    }

    /// Waits for work, or until then. False when the engine closes.
    fn wait_for_work(&self, until: Option<Instant>) -> bool {
        let mut work = self.work.lock();
        while !*work && !self.is_closing() {
            match until {
                Some(until)
                    if self
                        .work_or_closing
                        .wait_until(&mut work, until)
                        .timed_out() =>
                {
                    break;
                }
                Some(_) => {}
                None => self.work_or_closing.wait(&mut work),
            }
        }
        *work = false;
        !self.is_closing()
    }

    fn is_closing(&self) -> bool {
        self.closing.load(Ordering::SeqCst)
    }
}

impl FjallEngine {
    /// Opens, or creates, a database in the directory `path`.
    ///
    /// # Errors
    /// If another process has it open, and for damaged or unreadable files.
    pub fn open(path: &Path, options: &EngineOptions) -> Result<FjallEngine, EngineError> {
        FjallEngine::open_compacting(path, options, true)
    }

    fn open_compacting(
        path: &Path,
        options: &EngineOptions,
        in_background: bool,
    ) -> Result<FjallEngine, EngineError> {
        // A later version may have other files, which must stay where they are.
        if has_version(path)? {
            check_version(path)?;
        }
        strays::set_all_aside(path)?;
        remove_unfinished_creation(path)?;
        versions::check_all(path)?;
        archives::check_all(&path.join(KEYSPACES_DIRECTORY))?;
        let free_bytes = Arc::new(|path: &Path| Ok(Capacity::of(path)?.free_bytes));
        let companion = Companion::new(Arc::new(sync_directory), free_bytes, options.reserve);
        let was_created = is_created(path)?;
        if was_created {
            restore_empty_files(path)?;
        }
        let (db, records) = match unwound_read(|| open_database(path, options, &companion)) {
            // fjall has sought a place before the start of a file.
            Err(EngineError::Io(error))
                if was_created && error.kind() == io::ErrorKind::InvalidInput =>
            {
                let what = format!("a file in {} is truncated ({error})", path.display());
                return Err(archives::naming_truncated(path, what));
            }
            Err(EngineError::Corrupt(what)) => return Err(archives::naming_truncated(path, what)),
            opened => opened?,
        };
        let health = Arc::new(Health::default());
        inputs::restore_trust(records.path(), &health)?;
        let confirmed = Arc::new(Confirmed::new(&records));
        // The count is not durable. A purge leaves one run, so only further runs can hide values.
        let version = records.tree.current_version();
        let runs: usize = version.iter_levels().map(|level| level.run_count()).sum();
        let may_hide = u64::from(runs > 1);
        health.superseded_bytes.store(may_hide, Ordering::SeqCst);
        let folders = [TABLES_DIRECTORY, BLOBS_DIRECTORY].map(|name| records.path().join(name));
        let write_behind = Arc::new(WriteBehind::start(folders.into())?);
        let ingesting = Arc::default();
        let lookups = Arc::new(Lookups::new(&records, options.pinned_bytes));
        let compactor = Compactor {
            merger: Merger {
                db: db.clone(),
                records: records.clone(),
                companion: companion.clone(),
                lookups: Arc::clone(&lookups),
                ingesting: Arc::clone(&ingesting),
                confirmed: Arc::clone(&confirmed),
                health: Arc::clone(&health),
            },
            write_behind: Arc::clone(&write_behind),
        };
        let compactor = thread::Builder::new()
            .name("mds-fjall-compact".to_owned())
            .spawn(move || {
                if in_background {
                    compactor.run();
                }
            })?;
        // A process that was killed may have left work.
        health.wake_compactor();
        Ok(FjallEngine {
            open: Arc::new(RwLock::new(Some(Open {
                db,
                records,
                companion,
                lookups,
                confirmed,
                ingesting,
                compactor,
                write_behind,
            }))),
            health,
        })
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
        operation: impl FnOnce(&Open) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        let changed = self.call(|open| {
            let _alone = open.ingesting.lock();
            self.health.check()?;
            let _writing = open.write_behind.begin();
            let change = || {
                operation(open)?;
                open.confirmed.read_back_new(&open.records);
                renew_view(&open.records, &open.lookups, &open.companion);
                Ok(())
            };
            unwound(change).inspect_err(|error| {
                if !matches!(error, EngineError::BadRun(_)) {
                    self.health.fail("ingestion", error);
                }
            })
        });
        self.health.wake_compactor();
        changed
    }
}

impl Engine for FjallEngine {
    fn name(&self) -> &'static str {
        "fjall"
    }

    fn ingest(&self, run: &mut dyn Iterator<Item = RunItem>) -> Result<(), EngineError> {
        self.change(|open| ingest(&open.records, &open.companion, &mut run.map(Ok)))
    }

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        if key.is_empty() {
            return self.call(|_| Ok(None));
        }
        self.call(|open| match open.lookups.get(key) {
            Some(value) => Ok(value),
            None => Ok(open.records.get(key)?.map(value_bytes)),
        })
    }

    fn get_without_waiting(&self, key: &[u8]) -> Option<Option<Bytes>> {
        self.health.check_usable().ok()?;
        let open = self.open.try_read()?;
        let lookups = &open.as_ref()?.lookups;
        unwound(|| Ok(lookups.get_without_waiting(key))).ok()?
    }

    fn visit(&self, from: &[u8], to: &[u8], visitor: Visitor<'_>) -> Result<bool, EngineError> {
        self.call(|open| {
            snapshot::visit(
                &open.db.snapshot(),
                &open.records,
                (from, to),
                &self.health,
                visitor,
            )
        })
    }

    fn visit_keys(
        &self,
        from: &[u8],
        to: &[u8],
        visitor: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<(), EngineError> {
        self.call(|open| {
            if from < to {
                let instant = open.db.snapshot();
                let mut order = snapshot::KeyOrder::within(from..to);
                for pair in instant.range(&open.records, from..to) {
                    if !visitor(order.check(pair.key()?, &self.health)?) {
                        break;
                    }
                }
            }
            Ok(())
        })
    }

    fn snapshot(&self) -> Result<Box<dyn Snapshot>, EngineError> {
        Ok(Box::new(FjallSnapshot::take(&self.open, &self.health)?))
    }

    fn drop_ranges(&self, ranges: &[KeyRange]) -> Result<(), EngineError> {
        self.change(|open| {
            let snapshot = open.db.snapshot();
            let ranges = ranges.iter().filter(|(from, to)| from < to);
            let pairs =
                ranges.flat_map(|(from, to)| snapshot.range(&open.records, &from[..]..&to[..]));
            // Only keys are read, not the values stored apart.
            let mut tombstones = pairs.map(|pair| {
                let key = pair.key()?;
                Ok((Bytes::copy_from_slice(&key), None))
            });
            ingest(&open.records, &open.companion, &mut tombstones)
        })
    }

    fn note_superseded(&self, bytes: u64) {
        let superseded = &self.health.superseded_bytes;
        superseded.fetch_add(bytes, Ordering::SeqCst);
        self.health.wake_compactor();
    }

    fn set_pace(&self, pace: Arc<dyn Pace>) {
        if let Some(open) = self.open.read_recursive().as_ref() {
            open.companion.set_pace(pace);
        }
    }

    fn is_behind(&self) -> bool {
        // A failed engine is not waited for: the next run gets the error.
        if self.health.check().is_err() || self.health.is_stalled.load(Ordering::Relaxed) {
            return false;
        }
        let behind = self
            .call(|open| Ok(open.records.tree.l0_run_count() > L0_RUNS_BEHIND))
            .unwrap_or(false);
        if behind {
            self.health.wake_compactor();
        }
        behind
    }

    fn is_compacting(&self) -> bool {
        self.health.is_compacting.load(Ordering::Relaxed)
    }

    fn has_met_damage(&self) -> bool {
        self.health.has_met_damage.load(Ordering::Relaxed)
    }

    fn trust(&self) -> Trust {
        self.health.trust()
    }

    fn files(&self) -> Result<Vec<FileId>, EngineError> {
        self.call(|open| Ok(checksums::files(&open.records)))
    }

    fn check_file(&self, file: FileId) -> Result<u64, EngineError> {
        self.call(|open| checksums::check(&open.records, file, &open.confirmed, &self.health))
    }

    fn mark(&self) -> Result<Option<Mark>, EngineError> {
        self.call(|open| Ok(MarkFile::read(open.records.path())?.map(|file| file.mark)))
    }

    fn set_mark(&self, mark: Mark) -> Result<(), EngineError> {
        self.call(|open| {
            let version = open.records.tree.current_version().id();
            MarkFile { mark, version }.write(open.records.path())
        })
    }

    fn disk_bytes(&self) -> u64 {
        // Without fjall's journal: ingestion bypasses it, so it is an empty sparse file.
        self.call(|open| Ok(open.records.disk_space())).unwrap_or(0)
    }

    fn close(&self) -> Result<(), EngineError> {
        self.health.closing.store(true, Ordering::SeqCst);
        if let Some(open) = self.open.read_recursive().as_ref() {
            open.companion.close();
        }
        self.health.wake_compactor();
        let Some(mut open) = self.open.try_write_for(CLOSE_WAIT_MAX) else {
            return Err(EngineError::Stopped(format!(
                "fjall was not closed: calls are still running after {} s",
                CLOSE_WAIT_MAX.as_secs()
            )));
        };
        let Some(open) = open.take() else {
            return Ok(());
        };
        let (closed, is_closed) = mpsc::channel();
        thread::Builder::new()
            .name("mds-fjall-close".to_owned())
            .spawn(move || {
                let compactor = open.compactor.join();
                open.confirmed.write_unwritten();
                drop(open.lookups);
                drop(open.records);
                drop(open.db);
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
                "fjall's threads did not stop within {} s; all flushed data is durable, so the \
                 process can be stopped",
                CLOSE_WAIT_MAX.as_secs()
            ))),
        }
    }
}

impl Drop for FjallEngine {
    fn drop(&mut self) {
        if let Err(error) = self.close() {
            tracing::warn!(%error, "cannot close the fjall engine");
        }
    }
}

/// Runs one call on the open database; a panic within fjall becomes an error.
fn call<T>(
    open: &RwLock<Option<Open>>,
    health: &Health,
    operation: impl FnOnce(&Open) -> Result<T, EngineError>,
) -> Result<T, EngineError> {
    health.check_usable()?;
    // Recursive, for a run may be read from this very engine while it is ingested.
    let open = open.read_recursive();
    let open = open.as_ref().ok_or_else(EngineError::closed)?;
    unwound_read(|| operation(open))
}

/// Shows the current version to lookups and to the companion.
fn renew_view(records: &Keyspace, lookups: &Lookups, companion: &Companion) {
    lookups.renew(records, || !companion.is_closing());
    companion.note_l0_runs(records.tree.l0_run_count());
}

fn open_database(
    path: &Path,
    options: &EngineOptions,
    companion: &Companion,
) -> Result<(Database, Keyspace), EngineError> {
    fs::create_dir_all(path)?;
    let filter: Arc<dyn Factory> = Arc::new(companion.clone());
    let db = Database::builder(path)
        .worker_threads_unchecked(WORKER_THREADS)
        .cache_size(options.cache_bytes)
        .max_cached_files(Some(open_files::engine_share(open_files::limit())))
        .with_compaction_filter_factories(Arc::new(move |_| Some(filter.clone())))
        .open()?;
    let records = db.keyspace(KEYSPACE, || {
        // fjall records these when it creates the keyspace, so older directories keep theirs.
        // Scans, and lookups in unpinned tables, load indexes and filters in small parts.
        let separation = KvSeparationOptions::default().separation_threshold(SEPARATED_BYTES_MIN);
        KeyspaceCreateOptions::default()
            .with_kv_separation(Some(separation))
            .data_block_size_policy(BlockSizePolicy::all(BLOCK_BYTES))
            .index_block_partitioning_policy(PartitioningPolicy::all(true))
            .filter_block_partitioning_policy(PartitioningPolicy::new([false, false, true]))
    })?;
    companion.belongs_to(&records);
    sync_directory(&path.join(KEYSPACES_DIRECTORY))?;
    sync_directory(path)?;
    sync_parent(path)?;
    Ok((db, records))
}

/// Creates the lock file and the journal again if they are missing. Neither holds data. Without a
/// journal fjall would not recover its sequence number, and would hide all tables from scans.
fn restore_empty_files(path: &Path) -> io::Result<()> {
    let found = entries(path)?;
    if !found.iter().any(|file| strays::is_journal(file)) {
        fs::File::create(path.join(FIRST_JOURNAL))?;
    }
    if !found.contains(&path.join(LOCK)) {
        fs::File::create(path.join(LOCK))?;
    }
    Ok(())
}

/// Refuses what a later fjall has written: it would say no more than that it cannot read the
/// number.
fn check_version(path: &Path) -> Result<(), EngineError> {
    let marker = fs::read(path.join(VERSION_MARKER))?;
    match marker.strip_prefix(VERSION_MAGIC) {
        Some([VERSION_MAX, ..]) => Ok(()),
        Some([version, ..]) if *version > VERSION_MAX => Err(EngineError::newer()),
        _ => Err(EngineError::Corrupt(format!(
            "{} is damaged",
            path.join(VERSION_MARKER).display()
        ))),
    }
}

/// Removes what a crash within the creation of a database left: files, but no version marker and
/// no keyspace, hence no data. fjall itself would refuse to open or to create over them.
fn remove_unfinished_creation(path: &Path) -> Result<(), EngineError> {
    if has_version(path)? {
        return Ok(());
    }
    let keyspaces = path.join(KEYSPACES_DIRECTORY);
    let mut used = entries(path)?;
    used.retain(|entry| strays::is_journal(entry) && !entry.ends_with(FIRST_JOURNAL));
    used.extend(entries(&keyspaces)?);
    if let Some(entry) = used.first() {
        return Err(EngineError::Corrupt(format!(
            "{} contains `{}` but no readable `{VERSION_MARKER}` file: restore the directory, or \
             remove the node's data and let it join as a new node",
            path.display(),
            entry.strip_prefix(path).unwrap_or(entry).display()
        )));
    }
    let files = [VERSION_MARKER, LOCK, FIRST_JOURNAL].map(|name| fs::remove_file(path.join(name)));
    for removed in files.into_iter().chain([fs::remove_dir(keyspaces)]) {
        match removed {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            removed => removed?,
        }
    }
    Ok(())
}

fn has_version(path: &Path) -> io::Result<bool> {
    match fs::metadata(path.join(VERSION_MARKER)) {
        Ok(marker) => Ok(marker.len() > 0),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

/// Ingests items, ascending. An error among them ends the ingestion before anything is visible.
fn ingest(
    records: &Keyspace,
    companion: &Companion,
    items: &mut dyn Iterator<Item = Result<RunItem, EngineError>>,
) -> Result<(), EngineError> {
    let mut items = items.peekable();
    if items.peek().is_none() {
        return Ok(());
    }
    let mut order = RunOrder::default();
    let mut ingestion = records.start_ingestion()?;
    for item in items {
        let (key, value) = item?;
        order.check(&key)?;
        match value {
            Some(value) => ingestion.write(UserKey::from(&*key), UserValue::from(&*value))?,
            None => ingestion.write_tombstone(UserKey::from(&*key))?,
        }
    }
    // Every blob file exists by now, though the last one may still be buffered.
    companion.sync_names()?;
    ingestion.finish()?;
    Ok(())
}

/// A value as bytes of our own. A small one is copied, because it shares memory with the whole
/// block that it was read in; a separated one owns its memory.
fn value_bytes(value: Slice) -> Bytes {
    if value.len() < SEPARATED_BYTES_MIN as usize {
        Bytes::copy_from_slice(&value)
    } else {
        Bytes::from_owner(value)
    }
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
    // What a panic may have left half-done lies inside fjall, behind locks that it poisons.
    catch_unwind(AssertUnwindSafe(operation)).unwrap_or_else(|panic| {
        let text = format!("fjall panicked: {}", panic_text(&*panic));
        // See the companion: an error that had no other way out.
        let error = panic.downcast::<io::Error>();
        Err(error.map_or(panicked(text), |error| EngineError::Io(*error)))
    })
}

fn panic_text(panic: &(dyn Any + Send)) -> &str {
    panic
        .downcast_ref::<String>()
        .map(String::as_str)
        .or_else(|| panic.downcast_ref::<&str>().copied())
        .unwrap_or("no message")
}

impl From<fjall::Error> for EngineError {
    fn from(error: fjall::Error) -> EngineError {
        match error {
            fjall::Error::Io(error) | fjall::Error::Storage(LsmError::Io(error)) => {
                EngineError::Io(error)
            }
            fjall::Error::InvalidVersion(_)
            | fjall::Error::Storage(LsmError::InvalidVersion(_)) => EngineError::newer(),
            fjall::Error::Poisoned => EngineError::Stopped(
                "a background worker of fjall failed; see the log, and restart the node".to_owned(),
            ),
            fjall::Error::Locked => {
                EngineError::Stopped("another process has this fjall database open".to_owned())
            }
            fjall::Error::KeyspaceDeleted => EngineError::closed(),
            other => EngineError::Corrupt(other.to_string()),
        }
    }
}

#[cfg(test)]
mod tests;
