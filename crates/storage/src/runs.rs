//! Epoch run files: `runs/EPOCH-SEGMENT.run`, the index rows that one flushed segment leaves for
//! one epoch.
//!
//! A row says that a version of a key was written in an epoch (see [`crate::row`]); rows are sorted
//! by (partition, bucket, key), one for each key: the greatest version. An epoch's run files, with
//! the rows that are still in tables, *are* the epoch index that the Merkle trees are built from,
//! and are dropped whole when the epoch is settled, and its dead records collected, in every
//! partition.
//!
//! The last run file of a segment is marked as its **commit point**: once it is durable, everything
//! of the segment is in the engine and in run files, and the segment may go.
//!
//! A run file holds no data, so a damaged or missing one does not stop the store. The read fails,
//! the file is marked, and the flusher drops its epoch's index as it does beyond the limits.
//!
//! # Format
//!
//! Framed (see [`mds_disk::frame`]): a META frame, ROWS frames of about 4 KiB, a FOOTER frame that
//! says where each ROWS frame begins and with which place, and a TRAILER frame of fixed length that
//! says where the footer is, so that one partition or bucket is read without the rest.
//!
//! ```text
//! META     epoch 8 | partition count 2 | bucket count 2 | commits 1
//! ROWS     (partition 2 | bucket 2 | kind 1 | hlc 8 | node 8 | digest 16 | key length 2 | key)*
//! FOOTER   rows 8 | (partition 2 | bucket 2 | offset 8 | frame length 4)*
//! TRAILER  footer offset 8
//! ```

mod cursor;
mod format;
mod merge;

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::sync::Arc;

use mds_disk::{Disk, DiskFile};
use mds_types::{Epoch, Kind, PartitionId};
use parking_lot::Mutex;

use self::format::{Frames, Meta, RunReader};
pub(crate) use self::merge::Merge;
use self::merge::Parked;
use crate::error::StoreError;
use crate::log::write_whole;

pub use crate::row::{IndexRow, RowPosition, RowScope};

/// The directory of the run files.
pub(crate) const RUNS_DIR: &str = "runs";

/// The cell that says which rows are kept for backups.
pub(crate) const TRACKING: &str = "runs/tracking";

/// The cells with the positions of the scrub begin with this.
pub(crate) const SCRUB_BOOKMARKS: &str = "runs/scrub-";

const SUFFIX: &str = ".run";

/// One run file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RunInfo {
    /// The epoch of its rows.
    pub epoch: Epoch,
    /// The segment that it was cut from.
    pub segment: u64,
    /// Length of the file, bytes.
    pub bytes: u64,
    /// Whether it commits its segment.
    pub(crate) commits: bool,
    /// The partitions that may have tombstones in it: all, if it was written before a restart.
    tombstones: PartitionFilter,
}

impl RunInfo {
    pub(crate) fn may_have_tombstones(&self, partition: PartitionId) -> bool {
        self.tombstones.may_contain(partition)
    }

    fn damaged(&self, what: &str) -> StoreError {
        StoreError::corrupt(run_path(self.epoch, self.segment), 0, what)
    }
}

/// A set of partitions. Beyond 256 partitions, it may also contain some that were not added.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct PartitionFilter([u64; 4]);

impl PartitionFilter {
    const ALL: PartitionFilter = PartitionFilter([u64::MAX; 4]);

    fn of(partitions: impl Iterator<Item = PartitionId>) -> PartitionFilter {
        let mut words = [0; 4];
        for PartitionId(it) in partitions {
            words[usize::from(it / 64 % 4)] |= 1 << (it % 64);
        }
        PartitionFilter(words)
    }

    fn may_contain(self, PartitionId(it): PartitionId) -> bool {
        self.0[usize::from(it / 64 % 4)] & (1 << (it % 64)) != 0
    }
}

/// Bounds on run files, beyond which the oldest closed epochs lose their index: partitions that
/// have not settled them then need a full repair.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RunLimits {
    pub(crate) bytes_max: u64,
    pub(crate) files_max: usize,
}

/// All run files of a store.
pub(crate) struct Runs {
    disk: Arc<dyn Disk>,
    seed: u64,
    partition_count: u16,
    bucket_count: u16,
    list: Mutex<BTreeMap<(Epoch, u64), RunInfo>>,
    /// Those in the list that were found damaged or missing.
    damaged: Mutex<BTreeSet<(Epoch, u64)>>,
    parked: Mutex<Parked>,
    /// The size of the blocks of new files.
    block_bytes: usize,
}

fn run_path(epoch: Epoch, segment: u64) -> String {
    format!("{RUNS_DIR}/{:010}-{segment:010}{SUFFIX}", epoch.0)
}

fn parse_name(name: &str) -> Option<(Epoch, u64)> {
    let (epoch, segment) = name.strip_suffix(SUFFIX)?.split_once('-')?;
    let epoch = Epoch(epoch.parse().ok()?);
    let segment = segment.parse().ok()?;
    (run_path(epoch, segment) == format!("{RUNS_DIR}/{name}")).then_some((epoch, segment))
}

impl Runs {
    /// Finds the run files and reads how each introduces itself.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        seed: u64,
        partition_count: u16,
        bucket_count: u16,
    ) -> Result<Runs, StoreError> {
        let names = disk
            .list(RUNS_DIR)
            .map_err(|error| StoreError::io("list the run files", error))?;
        let runs = Runs {
            disk,
            seed,
            partition_count,
            bucket_count,
            list: Mutex::default(),
            damaged: Mutex::default(),
            parked: Mutex::default(),
            block_bytes: format::BLOCK_BYTES,
        };
        for name in names {
            let path = format!("{RUNS_DIR}/{name}");
            if path == TRACKING || path.starts_with(SCRUB_BOOKMARKS) {
                continue;
            }
            let Some((epoch, segment)) = parse_name(&name) else {
                tracing::warn!(name, "ignoring an unknown file in the epoch index");
                continue;
            };
            let reader = match runs.open_file(epoch, segment) {
                Ok(reader) => Some(runs.check_identity(reader, epoch, segment)?),
                Err(error) if runs.note_if_damaged(epoch, segment, &error) => None,
                Err(error) => return Err(error),
            };
            let info = RunInfo {
                epoch,
                segment,
                bytes: reader.as_ref().map_or(0, RunReader::len),
                // If a damaged file was the commit point of a segment that still exists, the
                // segment is flushed again.
                commits: reader.is_some_and(|reader| reader.meta().commits),
                tombstones: PartitionFilter::ALL,
            };
            runs.list.lock().insert((epoch, segment), info);
        }
        Ok(runs)
    }

    /// Marks those of these files, given by epoch and segment, that were not found as damaged.
    pub(crate) fn expect(&self, files: &[(Epoch, u64)]) {
        let mut list = self.list.lock();
        for &(epoch, segment) in files {
            list.entry((epoch, segment)).or_insert_with(|| {
                let error = StoreError::corrupt(run_path(epoch, segment), 0, "the file is missing");
                self.note_if_damaged(epoch, segment, &error);
                RunInfo {
                    epoch,
                    segment,
                    bytes: 0,
                    commits: false,
                    tombstones: PartitionFilter::ALL,
                }
            });
        }
    }

    fn open_file(&self, epoch: Epoch, segment: u64) -> Result<RunReader, StoreError> {
        let path = run_path(epoch, segment);
        let file = self.open_path(&path)?;
        RunReader::open(path, file)
    }

    fn open_path(&self, path: &str) -> Result<Box<dyn DiskFile>, StoreError> {
        self.disk
            .open(path)
            .map_err(|error| StoreError::read(path, 0, error))
    }

    fn open_checked(&self, file: &RunInfo) -> Result<RunReader, StoreError> {
        let reader = self.open_file(file.epoch, file.segment)?;
        self.check_identity(reader, file.epoch, file.segment)
    }

    /// Opens a file again, without reading its header.
    fn frames_of(&self, file: &RunInfo, salt: u64) -> Result<Frames, StoreError> {
        let path = run_path(file.epoch, file.segment);
        Ok(Frames {
            file: self.open_path(&path)?,
            path,
            len: file.bytes,
            salt,
        })
    }

    /// Refuses an intact file that belongs elsewhere.
    fn check_identity(
        &self,
        reader: RunReader,
        epoch: Epoch,
        segment: u64,
    ) -> Result<RunReader, StoreError> {
        let path = run_path(epoch, segment);
        if reader.segment() != segment {
            let what = format!("the header names segment {}", reader.segment());
            return Err(StoreError::corrupt(path, 8, what));
        }
        let expected = self.meta(epoch, reader.meta().commits);
        if *reader.meta() != expected {
            let what = "the header names another epoch, partition count or bucket count";
            return Err(StoreError::corrupt(path, 0, what));
        }
        Ok(reader)
    }

    /// Marks a file if this error says that it is damaged or missing; whether it does.
    fn note_if_damaged(&self, epoch: Epoch, segment: u64, error: &StoreError) -> bool {
        let is_damaged = match error {
            StoreError::Io { source, .. } => source.kind() == ErrorKind::NotFound,
            error => matches!(error, StoreError::Corrupt { .. }),
        };
        if is_damaged && self.damaged.lock().insert((epoch, segment)) {
            tracing::error!(%error, "a file of the epoch index is damaged or missing");
        }
        is_damaged
    }

    /// The oldest epoch with a file that is damaged or missing.
    pub(crate) fn damaged_epoch(&self) -> Option<Epoch> {
        self.damaged.lock().first().map(|(epoch, _)| *epoch)
    }

    fn meta(&self, epoch: Epoch, commits: bool) -> Meta {
        Meta {
            epoch,
            partition_count: self.partition_count,
            bucket_count: self.bucket_count,
            commits,
        }
    }

    /// All run files, by epoch and segment.
    pub(crate) fn list(&self) -> Vec<RunInfo> {
        self.list.lock().values().copied().collect()
    }

    fn files_of(&self, epoch: Epoch) -> Vec<RunInfo> {
        let list = self.list.lock();
        let files = list.range((epoch, 0)..=(epoch, u64::MAX));
        files.map(|(_, file)| *file).collect()
    }

    /// Writes a flushed segment's rows, durably: when this returns, the segment is committed. Run
    /// files that an earlier attempt left are replaced. The caller has ingested the segment, and
    /// sorted the rows. `step` is called after each small piece of the work.
    pub(crate) fn write_segment(
        &self,
        segment: u64,
        rows: &BTreeMap<Epoch, Vec<IndexRow>>,
        step: &dyn Fn(),
    ) -> Result<(), StoreError> {
        let last = rows.keys().next_back().copied();
        for (&epoch, rows) in rows {
            let commits = Some(epoch) == last;
            if commits && self.list.lock().keys().any(|key| key.1 == segment) {
                // What is committed has to be there: first the other files, then this one.
                self.sync_dir()?;
            }
            self.write_run(segment, self.meta(epoch, commits), rows, step)?;
        }
        self.sync_dir()
    }

    fn write_run(
        &self,
        segment: u64,
        meta: Meta,
        rows: &[IndexRow],
        step: &dyn Fn(),
    ) -> Result<(), StoreError> {
        let path = run_path(meta.epoch, segment);
        let mut bytes = 0;
        let disk = &*self.disk;
        write_whole(disk, &path, |file| {
            bytes = format::write(
                file,
                segment,
                self.seed,
                &meta,
                rows,
                self.block_bytes,
                step,
            )?;
            Ok(())
        })?;
        let tombstones = rows.iter().filter(|row| row.kind == Kind::Tombstone);
        let info = RunInfo {
            epoch: meta.epoch,
            segment,
            bytes,
            commits: meta.commits,
            tombstones: PartitionFilter::of(tombstones.map(|row| row.partition)),
        };
        self.list.lock().insert((meta.epoch, segment), info);
        Ok(())
    }

    /// The result of a read, or nothing if it has failed because the file has left the index.
    fn unless_dropped<T: Default>(
        &self,
        file: &RunInfo,
        read: Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        read.or_else(|error| {
            let list = self.list.lock();
            if !list.contains_key(&(file.epoch, file.segment)) {
                return Ok(T::default());
            }
            self.note_if_damaged(file.epoch, file.segment, &error);
            Err(error)
        })
    }

    /// Removes the run files that `pick` chooses, durably. Their segments must be gone, durably.
    pub(crate) fn remove(&self, pick: impl Fn(&RunInfo) -> bool) -> Result<usize, StoreError> {
        let picked: Vec<RunInfo> = self.list().into_iter().filter(|info| pick(info)).collect();
        for info in &picked {
            let path = run_path(info.epoch, info.segment);
            // Forgotten first: whatever happens, nobody is sent to a file that is gone.
            self.list.lock().remove(&(info.epoch, info.segment));
            self.damaged.lock().remove(&(info.epoch, info.segment));
            self.parked.lock().drop_epoch(info.epoch);
            if let Err(error) = self.disk.remove(&path)
                && error.kind() != ErrorKind::NotFound
            {
                return Err(StoreError::io(format!("remove {path}"), error));
            }
        }
        if !picked.is_empty() {
            self.sync_dir()?;
        }
        Ok(picked.len())
    }

    /// The oldest epoch that has to go because there is more than the limits allow, if it is
    /// closed.
    pub(crate) fn excess(&self, limits: RunLimits, closed: Epoch) -> Option<Epoch> {
        let list = self.list();
        let bytes: u64 = list.iter().map(|info| info.bytes).sum();
        let is_within = bytes <= limits.bytes_max && list.len() <= limits.files_max;
        let oldest = list.first().map(|info| info.epoch)?;
        (!is_within && oldest <= closed).then_some(oldest)
    }

    fn sync_dir(&self) -> Result<(), StoreError> {
        self.disk
            .sync_dir(RUNS_DIR)
            .map_err(|source| StoreError::Io {
                doing: format!("sync {RUNS_DIR}"),
                source,
            })
    }
}

#[cfg(test)]
mod tests;
