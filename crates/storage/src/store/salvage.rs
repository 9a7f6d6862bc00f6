//! Salvage: replacing a damaged store by one that holds what is still readable.
//!
//! An engine cannot drop a block that it cannot read, so each partition that reads cleanly is
//! copied into a new engine, and the others are wiped. If the WAL, the ledger or the engine's list
//! of files is damaged, the new store is empty: a lost tombstone could uncover an old value in any
//! partition. The node then refills the wiped partitions from the other replicas.
//!
//! The cell `salvage` holds the [`Order`] and the stage, so a crash at any point is resumed.
//!
//! ```text
//! format 1 | stage 1 | grant 8 | closed epoch 8 | ring version 8
//! ```
//!
//! **Invariants**
//!
//! 1. The store is opened for service only in the stage `Done`.
//! 2. The ledger marks a partition as lost before an engine without it takes the old one's place.
//! 3. A store that has lost its WAL knows that it has forgotten the acceptors of all databases. It
//!    keeps the closed epochs and the acknowledged ring, which the order repeats.
//! 4. Nothing is deleted. The old files move to [`aside_name`], and the node deletes that directory
//!    after the refill.
//! 5. Values are copied in their stored form. A copy with a compressed one is
//!    [converted](crate::engine::Compaction::convert) before the swap, as the original was.

mod walk;

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use bytes::{Buf, BufMut};
use mds_disk::cell::DurableCell;
use mds_disk::datadir::{DAMAGE_RECORD, EPOCHS, LOG_DIR, RUNS_DIR};
use mds_disk::synced_length::SyncedLength;
use mds_disk::{Disk, remove_durably};
use mds_types::database::DatabaseCount;
use mds_types::database::slot_of_database;
use mds_types::format::NEWER;
use mds_types::{Epoch, PartitionId, TopologyVersion, planted};

use self::walk::{Walk, unfinished};
use super::rollback::WAL_WITNESS;
use super::{Store, StoreError, StoreOptions};
use crate::engine::{Engine, EngineError, Trust};
use crate::ledger::LedgerFile;
use crate::log::{FramedWriter, TEMPORARY_SUFFIX, TOTALS, segment_of};
use crate::space::Reserve;
use crate::stored;

const CELL: &str = "salvage";
const FORMAT_1: u8 = 1;

/// The copy is made durable in about so many runs. Each holds some WAL segments' worth at least.
const RUNS: u64 = 64;
const RUN_SEGMENTS_MIN: u64 = 4;

/// The directories of a store's engine and of its copy.
pub trait Engines {
    /// Opens the store's engine.
    fn open(&self) -> Result<Arc<dyn Engine>, EngineError>;
    /// Opens the copy, which is empty if it does not exist.
    fn open_copy(&self) -> Result<Arc<dyn Engine>, EngineError>;
    /// Deletes the copy, if there is one.
    fn remove_copy(&self) -> io::Result<()>;
    /// Moves the store's engine into the directory `aside` and the copy into its place, durably. It
    /// resumes an interrupted call, and does nothing after a complete one.
    fn swap(&self, aside: &str) -> io::Result<()>;
}

/// The cluster's permission to salvage, with what a lost ledger would have to say.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Order {
    /// Identifies the permission. Zero if there has never been one.
    pub grant: u64,
    /// The store has closed no later epoch.
    pub closed: Epoch,
    /// The store has acknowledged no later ring.
    pub ring: TopologyVersion,
    /// The store has had no further databases.
    pub databases: DatabaseCount,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    Copying = 1,
    /// The copy is complete, and the ledger marks what it lacks.
    Swapping,
    /// The copy is empty, and all files of the store move aside.
    Clearing,
    /// The files of the store, if any, belong to an unfinished new one.
    Creating,
    Done,
}

/// The directory, within the data directory, of the files that a salvage has replaced.
pub fn aside_name(grant: u64) -> String {
    format!("damaged-{grant}")
}

/// Has the next start salvage the store, which must not be open.
///
/// # Errors
/// If the disk fails.
pub fn order(disk: &dyn Disk, order: Order) -> Result<(), StoreError> {
    write(disk, order, Stage::Copying)
}

/// Whether [`Salvage::finish`] has work to do.
///
/// # Errors
/// If the cell cannot be read.
pub fn is_pending(disk: &dyn Disk) -> Result<bool, StoreError> {
    Ok(read(disk)?.1 != Stage::Done)
}

/// A store that may have to be salvaged.
pub struct Salvage<'a> {
    /// The data directory.
    pub disk: Arc<dyn Disk>,
    /// Its engine.
    pub engines: &'a dyn Engines,
    /// The options of the store.
    pub options: StoreOptions,
    /// The copy must fit on the disk without using this.
    pub reserve: Reserve,
    /// Whether the node is stopping. The next start then resumes the copy.
    pub is_cancelled: &'a dyn Fn() -> bool,
}

impl Salvage<'_> {
    /// Finishes the salvage that was ordered, if there is one, and returns the latest grant. A copy
    /// that fails is given up, and the store stays as it is.
    ///
    /// # Errors
    /// If it is cancelled, or if the disk fails. The store must not be opened then.
    pub fn finish(&self) -> Result<u64, StoreError> {
        let (order, mut stage) = read(&*self.disk)?;
        let aside = aside_name(order.grant);
        while stage != Stage::Done {
            stage = match stage {
                Stage::Copying => self.copy(order)?,
                Stage::Swapping => self.swap(&aside).map(|()| Stage::Done)?,
                Stage::Clearing => self.clear(&aside).map(|()| Stage::Creating)?,
                Stage::Creating | Stage::Done => self.create(order).map(|()| Stage::Done)?,
            };
            write(&*self.disk, order, stage)?;
        }
        Ok(order.grant)
    }

    fn copy(&self, order: Order) -> Result<Stage, StoreError> {
        let remove_copy = || self.engines.remove_copy().map_err(failed("delete a copy"));
        let begun = Walk::load(&*self.disk).filter(|_| self.has_unfinished_copy(order));
        if begun.is_none() {
            Walk::forget(&*self.disk)?;
            remove_copy()?;
        }
        let mut store = match self.open() {
            Err(error) if error.is_damage() => {
                tracing::warn!(%error, "salvage: the store does not open, so it starts empty");
                Walk::forget(&*self.disk)?;
                remove_copy()?;
                self.engines.open_copy()?.close()?;
                return Ok(Stage::Clearing);
            }
            store => store?,
        };
        let next = match self.copy_readable(&store, order, begun) {
            Ok(lost) => {
                let numbers: Vec<u16> = lost.iter().map(|it| it.0).collect();
                tracing::warn!(lost = ?numbers, "salvage: copied all partitions except these");
                planted!(SwapBeforeMark => {
                    write(&*self.disk, order, Stage::Swapping)?;
                    self.swap(&aside_name(order.grant))?;
                });
                store.begin_wipe(&Vec::from_iter(lost))?;
                Stage::Swapping
            }
            Err(error) if (self.is_cancelled)() => return Err(error),
            Err(error) => {
                tracing::error!(%error, "salvage failed: the store stays damaged");
                remove_copy()?;
                Stage::Done
            }
        };
        // It reports the damage again, if compaction has met it.
        let _ = store.shared.engine.close();
        Walk::forget(&*self.disk)?;
        Ok(next)
    }

    fn open(&self) -> Result<Store, StoreError> {
        let engine = self.engines.open()?;
        Store::open(self.disk.clone(), engine, self.options.clone())
    }

    fn has_unfinished_copy(&self, order: Order) -> bool {
        self.engines.open_copy().is_ok_and(|copy| {
            let is_marked = copy
                .mark()
                .is_ok_and(|mark| mark == Some(unfinished(order)));
            copy.close().is_ok() && is_marked
        })
    }

    /// Returns the partitions of which the copy has only a part. Their wipe removes that.
    fn copy_readable(
        &self,
        store: &Store,
        order: Order,
        begun: Option<Walk>,
    ) -> Result<BTreeSet<PartitionId>, StoreError> {
        let engine = &*store.shared.engine;
        let ledger = store.shared.ledger.get();
        let here = ledger.partitions().filter(|(_, entry)| entry.is_indexed());
        let here = here.map(|(partition, _)| partition).collect();
        let mut walk = if engine.scrubbing().trust() == Trust::Full {
            let damaged = store.reader().damaged_partitions().unwrap_or_default();
            begun.unwrap_or_else(|| Walk::new(&here, &damaged))
        } else {
            tracing::warn!("salvage: readable records may be wrong, so none is kept");
            Walk::new(&here, &here)
        };
        let copy = self.engines.open_copy()?;
        let mut copy_all = || -> Result<(), StoreError> {
            self.check_room(engine.disk_bytes().saturating_sub(copy.disk_bytes()))?;
            loop {
                tracing::warn!(
                    bytes = engine.disk_bytes(),
                    copied_bytes = copy.disk_bytes(),
                    "salvage: copying the readable partitions into a new engine"
                );
                self.copy_run(engine, &*copy, &mut walk)?;
                if walk.left.is_empty() {
                    return Ok(copy.set_mark(*store.shared.mark.lock())?);
                }
                copy.set_mark(unfinished(order))?;
                walk.save(&*self.disk)?;
            }
        };
        copy_all().and(copy.close().map_err(StoreError::from))?;
        Ok(walk.lost)
    }

    fn check_room(&self, bytes: u64) -> Result<(), StoreError> {
        let needed = bytes.saturating_add(self.reserve.bytes());
        if self
            .disk
            .capacity()
            .is_some_and(|disk| disk.free_bytes < needed)
        {
            let why = format!(
                "it needs {} MiB of free disk space",
                needed.div_ceil(1 << 20)
            );
            return Err(failed("copy the engine")(io::Error::other(why)));
        }
        Ok(())
    }

    /// Copies the next part of the walk, durably.
    fn copy_run(
        &self,
        engine: &dyn Engine,
        copy: &dyn Engine,
        walk: &mut Walk,
    ) -> Result<(), StoreError> {
        let bytes_min = RUN_SEGMENTS_MIN.saturating_mul(self.options.segment_bytes_max as u64);
        let bytes_max = bytes_min.max(engine.disk_bytes() / RUNS);
        let mut bytes = 0;
        let mut has_compressed = false;
        let mut failure = None;
        let pages = std::iter::from_fn(|| {
            let page = if bytes > bytes_max {
                Ok(None)
            } else if (self.is_cancelled)() {
                Err(failed("copy the engine")(io::ErrorKind::Interrupted.into()))
            } else {
                walk.next_page(engine)
            };
            let page = page.map_err(|error| failure = Some(error)).ok()??;
            for value in page.iter().flat_map(|(_, value)| value) {
                bytes += value.len() as u64;
                has_compressed |= stored::is_compressed(value);
            }
            Some(page)
        });
        copy.ingest(&mut pages.fuse().flatten())?;
        if has_compressed {
            copy.compaction()
                .convert(self.options.compression.recode())?;
        }
        failure.map_or(Ok(()), Err)
    }

    fn swap(&self, aside: &str) -> Result<(), StoreError> {
        // The copy has no index of deadlines, so its partitions have to be counted.
        if self.options.describe.is_some() {
            remove_durably(&*self.disk, TOTALS).map_err(failed("delete the totals"))?;
        }
        let swapped = self.engines.swap(aside);
        swapped.map_err(failed("replace the damaged engine"))?;
        remove_durably(&*self.disk, DAMAGE_RECORD).map_err(failed("delete the record of damage"))
    }

    fn clear(&self, aside: &str) -> Result<(), StoreError> {
        self.swap(aside)?;
        let disk = &*self.disk;
        let move_all = || {
            for directory in [LOG_DIR, RUNS_DIR] {
                disk.create_dir(&format!("{aside}/{directory}"))?;
            }
            // A crash must not lose the directories after files have moved into them.
            disk.sync_dir("")?;
            disk.sync_dir(aside)?;
            for path in files_of_store(disk)? {
                disk.rename(&path, &format!("{aside}/{path}"))?;
            }
            for directory in [LOG_DIR, RUNS_DIR] {
                disk.sync_dir(&format!("{aside}/{directory}"))?;
            }
            [aside, "", LOG_DIR, RUNS_DIR]
                .into_iter()
                .try_for_each(|directory| disk.sync_dir(directory))
        };
        move_all().map_err(failed("move the damaged files aside"))
    }

    fn create(&self, order: Order) -> Result<(), StoreError> {
        let (disk, options) = (&*self.disk, self.options.clone().sane());
        let remove_all = |paths: Vec<String>| paths.iter().try_for_each(|path| disk.remove(path));
        let removed = files_of_store(disk).and_then(remove_all);
        removed.map_err(failed("delete an unfinished store"))?;
        // The number of a segment salts its checksums, so no number is used twice.
        let old = disk.list(&format!("{}/{LOG_DIR}", aside_name(order.grant)));
        let old = old.map_err(failed("list the damaged WAL"))?;
        let number = |name: &String| segment_of(name.trim_end_matches(TEMPORARY_SUFFIX));
        // A WAL that has gone back in time lacks its latest numbers.
        let witness = format!("{}/{WAL_WITNESS}", aside_name(order.grant));
        let witnessed = SyncedLength::read(disk, &witness).map(|end| end.number);
        let last = old.iter().filter_map(number).chain(witnessed).max();
        let last = last.unwrap_or(0);
        LedgerFile::open(disk, options.partition_count, options.secret, true)?;
        FramedWriter::create(disk, last.saturating_add(1), options.secret)?;

        let mut store = self.open()?;
        store.close_epochs(order.closed)?;
        store.acknowledge_topology(order.ring)?;
        store.forget_acceptors(&Vec::from_iter(order.databases.all().map(slot_of_database)))?;
        let all: Vec<PartitionId> = (0..options.partition_count).map(PartitionId).collect();
        store.begin_wipe(&all)?;
        Ok(store.shared.engine.close()?)
    }
}

/// The paths of the WAL segments, the run files and the ledger.
fn files_of_store(disk: &dyn Disk) -> io::Result<Vec<String>> {
    let mut paths = disk.list("")?;
    paths.retain(|name| name == EPOCHS || name == WAL_WITNESS);
    for directory in [LOG_DIR, RUNS_DIR] {
        let names = disk.list(directory)?.into_iter();
        paths.extend(names.map(|name| format!("{directory}/{name}")));
    }
    // The store makes no directories there.
    paths.retain(|path| disk.list(path).is_err());
    Ok(paths)
}

fn failed(doing: &'static str) -> impl Fn(io::Error) -> StoreError {
    move |error| StoreError::io(doing, error)
}

fn write(disk: &dyn Disk, order: Order, stage: Stage) -> Result<(), StoreError> {
    let mut bytes = vec![FORMAT_1, stage as u8];
    for number in [order.grant, order.closed.0, order.ring.0] {
        bytes.put_u64_le(number);
    }
    if !order.databases.is_base() {
        bytes.put_u8(order.databases.last());
    }
    let written = DurableCell::new(CELL).write(disk, &bytes);
    written.map_err(|error| failed("record the salvage")(io::Error::other(error)))
}

/// A damaged cell is not reported as damage of the store, because no salvage could cure it.
fn read(disk: &dyn Disk) -> Result<(Order, Stage), StoreError> {
    let bytes = DurableCell::new(CELL).read(disk);
    let bytes = bytes.map_err(|error| failed("read the salvage")(io::Error::other(error)))?;
    let Some(bytes) = bytes else {
        return Ok((Order::default(), Stage::Done));
    };
    let decode = |mut bytes: &[u8]| {
        use Stage::{Clearing, Copying, Creating, Done, Swapping};
        bytes.try_get_u8().ok().filter(|it| *it == FORMAT_1)?;
        let number = bytes.try_get_u8().ok()?;
        let stages = [Copying, Swapping, Clearing, Creating, Done];
        let stage = stages.into_iter().find(|it| *it as u8 == number)?;
        let order = Order {
            grant: bytes.try_get_u64_le().ok()?,
            closed: Epoch(bytes.try_get_u64_le().ok()?),
            ring: TopologyVersion(bytes.try_get_u64_le().ok()?),
            databases: DatabaseCount::BASE.including(bytes.try_get_u8().unwrap_or(0)),
        };
        Some((order, stage))
    };
    let newer = || StoreError::newer(CELL, format!("its content is {NEWER}"));
    decode(&bytes).ok_or_else(newer)
}
