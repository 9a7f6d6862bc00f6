//! Measures what a node stores: its files, and an [`Inventory`] of its records.
//!
//! **Invariants**
//!
//! 1. A count runs only on request, on one thread for each scope, which yields to client requests.
//! 2. With [`Recount::IfDue`], counting takes at most 1 / [`REST_TIMES`] of the time.
//! 3. A caller waits for [`WAIT_MAX`] at most. It then gets the previous count, and the progress.
//! 4. Totals come from the store if it has them. Beyond [`SMALL_BYTES`], [`Recount::IfDue`] then
//!    looks for big keys again only when the data has doubled or halved.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use mds_node::inventory::Inventory;
use mds_storage::pace::Pace as _;
use mds_storage::store::{NoTotals, StoreReader, Totals};
use mds_types::PartitionId;
use tokio::sync::watch;

use super::{clock, spawn_thread};
use crate::throttle::{RequestThreads, Throttle};

/// The next count is due after this many times the duration of the last one.
const REST_TIMES: u64 = 20;

const WAIT_MAX: Duration = Duration::from_millis(800);

/// A count pauses generously for this long in total, because a person waits for it.
const PATIENCE: Duration = Duration::from_millis(200);

/// In data of up to this size, the web UI keeps the big keys current.
const SMALL_BYTES: u64 = 4 * 1024 * 1024;

/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;

/// Whether to start a count, unless one is running.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Recount {
    /// Start one.
    Now,
    /// Start one if the last one is old enough.
    IfDue,
    /// Only report.
    No,
}

/// What a caller needs of a count.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CountScope {
    /// Only the totals.
    Totals,
    /// The biggest keys, which only reading all records finds.
    BigKeys,
}

/// The latest count of a node's records.
#[derive(Clone, Debug, Default)]
pub struct Count {
    /// The latest complete one, and when it began, in milliseconds since 1970.
    pub latest: Option<(u64, Arc<Inventory>)>,
    /// The progress of the one that is running.
    pub running: Option<Progress>,
}

/// How far a count is.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Progress {
    /// Records that it has read.
    pub records: u64,
    /// Partitions that it has finished.
    pub partitions_done: usize,
    /// Partitions that it covers.
    pub partitions: usize,
}

/// Measures one node.
#[derive(Clone)]
pub(super) struct UsageMeter {
    data_dir: PathBuf,
    totals: Counter,
    big_keys: Counter,
}

/// Runs the counts of one scope.
#[derive(Clone)]
struct Counter {
    scope: CountScope,
    requests: Arc<RequestThreads>,
    count: watch::Sender<Count>,
    /// When the next count is due, in monotonic nanoseconds.
    due_ns: Arc<AtomicU64>,
}

impl UsageMeter {
    pub(super) fn new(data_dir: PathBuf, requests: Arc<RequestThreads>) -> UsageMeter {
        let counter = |scope, requests| Counter {
            scope,
            requests,
            count: watch::Sender::default(),
            due_ns: Arc::default(),
        };
        UsageMeter {
            data_dir,
            totals: counter(CountScope::Totals, requests.clone()),
            big_keys: counter(CountScope::BigKeys, requests),
        }
    }

    /// The allocated bytes of each entry of the data directory. Blocking.
    pub(super) fn files(&self) -> BTreeMap<String, u64> {
        let entries = std::fs::read_dir(&self.data_dir).into_iter().flatten();
        let sizes = entries.flatten().map(|entry| {
            let name = entry.file_name().to_string_lossy().into_owned();
            (name, allocated_bytes(&entry.path()))
        });
        sizes.collect()
    }

    /// The latest count of these partitions. It reads them only if the store's totals will not do.
    pub(super) async fn count(
        &self,
        scope: CountScope,
        mut recount: Recount,
        reader: &StoreReader,
        partitions: Vec<PartitionId>,
    ) -> Count {
        let counter = match (scope, stored_bytes(reader, &partitions)) {
            (CountScope::Totals, Ok(_) | Err(NoTotals::Replaying)) => {
                // The caller may be waiting for a count that began before the store had totals.
                if self.totals.count.borrow().latest.is_none() {
                    recount = Recount::Now;
                }
                &self.totals
            }
            (CountScope::BigKeys, Ok(bytes)) => {
                if recount == Recount::IfDue
                    && bytes > SMALL_BYTES
                    && self.big_keys.has_counted_about(bytes)
                {
                    recount = Recount::No;
                }
                &self.big_keys
            }
            // One read of all records serves both scopes.
            (_, Err(_)) => &self.big_keys,
        };
        counter.read_if_wanted(recount, reader, partitions).await
    }
}

impl Counter {
    /// Whether the latest count has found this size, within a factor of two.
    fn has_counted_about(&self, bytes: u64) -> bool {
        let count = self.count.borrow();
        let counted = count
            .latest
            .as_ref()
            .map_or(0, |(_, latest)| latest.bytes());
        (counted / 2..counted * 2).contains(&bytes)
    }

    /// Counts these partitions if `recount` says so, and returns the latest count.
    async fn read_if_wanted(
        &self,
        recount: Recount,
        reader: &StoreReader,
        partitions: Vec<PartitionId>,
    ) -> Count {
        let is_begun = self.count.send_if_modified(|count| {
            let is_wanted = match recount {
                Recount::Now => true,
                Recount::IfDue => clock::now().mono_ns >= self.due_ns.load(Ordering::Relaxed),
                Recount::No => false,
            };
            let begins = is_wanted && count.running.is_none();
            if begins {
                count.running = Some(Progress {
                    partitions: partitions.len(),
                    ..Progress::default()
                });
            }
            begins
        });
        if is_begun {
            let (meter, reader) = (self.clone(), reader.clone());
            let read = move || meter.read(&reader, &partitions);
            if let Err(error) = spawn_thread("mds-inventory", read) {
                tracing::warn!(%error, "cannot start a thread to count keys");
                self.count.send_modify(|count| count.running = None);
            }
        }
        let mut changes = self.count.subscribe();
        let ended = async { drop(changes.wait_for(|it| it.running.is_none()).await) };
        // After the timeout the caller gets the progress.
        let _ = tokio::time::timeout(WAIT_MAX, ended).await;
        self.count.borrow().clone()
    }

    fn read(&self, reader: &StoreReader, partitions: &[PartitionId]) {
        let pace = Throttle::new(PATIENCE, self.requests.clone(), Arc::default());
        pace.begin();
        let began = clock::now();
        let mut inventory = Inventory::default();
        let mut failure = None;
        for partition in partitions {
            let wall_ms = began.wall_ms();
            let on_page = |records| self.advance(|progress| progress.records += records as u64);
            let added = match self.scope {
                CountScope::Totals => inventory.add_totals(reader, *partition, wall_ms, &pace),
                CountScope::BigKeys => inventory.read(reader, *partition, wall_ms, &pace, on_page),
            };
            failure = failure.or(added.err());
            self.advance(|it| it.partitions_done += 1);
        }
        if let Some(error) = failure {
            tracing::warn!(%error, "some partitions could not be read to count their keys");
        }
        let ended_ns = clock::now().mono_ns;
        let rest_ns = (ended_ns - began.mono_ns) * REST_TIMES;
        self.due_ns.store(ended_ns + rest_ns, Ordering::Relaxed);
        self.count.send_replace(Count {
            latest: Some((began.wall_ms(), Arc::new(inventory))),
            running: None,
        });
    }

    /// Updates the progress. Callers wait only for the end, so they are not woken.
    fn advance(&self, change: impl FnOnce(&mut Progress)) {
        self.count.send_if_modified(|count| {
            count.running.as_mut().map(change);
            false
        });
    }
}

/// The size of all records of these partitions. It reads no file.
fn stored_bytes(reader: &StoreReader, partitions: &[PartitionId]) -> Result<u64, NoTotals> {
    let mut bytes = 0;
    for partition in partitions {
        let totals = reader.totals(*partition)?;
        bytes += totals.values().map(Totals::bytes).sum::<u64>();
    }
    Ok(bytes)
}

/// What `du` says of a file or directory. A file that vanishes meanwhile counts as empty.
fn allocated_bytes(path: &Path) -> u64 {
    let Ok(metadata) = path.symlink_metadata() else {
        return 0;
    };
    let entries = metadata.is_dir().then(|| std::fs::read_dir(path).ok());
    let entries = entries.flatten().into_iter().flatten().flatten();
    let inner: u64 = entries.map(|entry| allocated_bytes(&entry.path())).sum();
    metadata.blocks() * BLOCK_BYTES + inner
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sparse_file_counts_with_its_allocated_blocks() {
        let directory = tempfile::tempdir().unwrap();
        let inner = directory.path().join("engine/tables");
        std::fs::create_dir_all(&inner).unwrap();
        let mut random = mds_types::random::SplitMix64::new(1);
        let noise: Vec<u8> = (0..100_000).map(|_| random.draw() as u8).collect();
        std::fs::write(inner.join("full"), noise).unwrap();
        let sparse = std::fs::File::create(inner.join("sparse")).unwrap();
        sparse.set_len(64 << 20).unwrap();
        let files = UsageMeter::new(directory.path().to_owned(), Arc::default()).files();
        assert_eq!(files.len(), 1);
        assert!((100_000..1 << 20).contains(&files["engine"]), "{files:?}");
    }
}
