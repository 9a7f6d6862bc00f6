//! One merge of tables, and the ways in which it may end early without harm.
//!
//! **Invariant**: a merge that ends early has installed no version, and its files are deleted.

use std::collections::HashSet;
use std::sync::Arc;
use std::{fs, io};

use fjall::{AbstractTree, Database, Keyspace, LsmError, SeqNo};
use lsm_tree::compaction::Leveled;
use mds_disk::is_media_error;
use parking_lot::Mutex;

use super::companion::Companion;
use super::confirmed::Confirmed;
use super::lookup::Lookups;
use super::write_behind::numbers_in;
use super::{BLOBS_DIRECTORY, EngineError, Health, TABLES_DIRECTORY, versions};
use crate::engine::Trust;

/// The tables in level 0 at which it is merged down: as a rule, and while it is small.
const L0_TABLES: u8 = 4;
const SMALL_L0_TABLES: u8 = 8;

/// Level 0 is small while the next level is more than so many times as large. A merge rewrites all
/// of that level, however little it adds.
const SMALL_L0_PART: u64 = 4;

/// Why a merge ended early.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Abandoned {
    /// Runs queued up behind it, or the engine is closing.
    GaveWay,
    /// Its output does not fit on the disk.
    NoRoom,
    /// One of its input files is damaged.
    Damaged,
}

/// A database with all that its one compacting thread needs.
pub(super) struct Merger {
    pub(super) db: Database,
    pub(super) records: Keyspace,
    pub(super) companion: Companion,
    pub(super) lookups: Arc<Lookups>,
    /// Held while a run is ingested.
    pub(super) ingesting: Arc<Mutex<()>>,
    pub(super) confirmed: Arc<Confirmed>,
    pub(super) health: Arc<Health>,
}

impl Merger {
    /// Runs a merge, which is given the sequence number below which no snapshot reads.
    pub(super) fn merge(
        &self,
        merge: impl FnOnce(SeqNo) -> Result<(), LsmError>,
    ) -> Result<Option<Abandoned>, EngineError> {
        if self.health.trust() != Trust::Full {
            // It would replace the files in which the next start has to find the damage again.
            return Ok(Some(Abandoned::Damaged));
        }
        self.confirmed.update(&self.records);
        if let Err(error) = self.check_all_links() {
            return self.abandon_if_damaged(error).map(Some);
        }
        let before = self.records.tree.current_version();
        let next = NextFiles::of(&self.records)?;
        let merged = merge(self.watermark()).map_err(|error| fjall::Error::from(error).into());
        let why = match (self.companion.take_abandoned(), merged) {
            (Some(why), _) => why,
            (None, Ok(())) if self.version() == before.id() => return Ok(None),
            (None, Ok(())) => {
                self.check_replaced(before.iter_tables())?;
                self.confirmed.update(&self.records);
                return Ok(None);
            }
            (None, Err(error)) => self.abandon_if_damaged(error)?,
        };
        let _alone = self.ingesting.lock();
        // After a failure to install a version, the disk may list the new files.
        let (on_disk, _) = versions::current(self.records.path())?;
        if on_disk != self.records.tree.current_version().id() {
            let what = "a compaction failed while it replaced the list of tables";
            return Err(EngineError::Stopped(what.to_owned()));
        }
        next.remove_unlisted(&self.records)?;
        Ok(Some(why))
    }

    /// Tells a damaged input, which stalls compaction, from a failure that stops the engine.
    pub(super) fn abandon_if_damaged(&self, error: EngineError) -> Result<Abandoned, EngineError> {
        let is_damage = match &error {
            // fjall does not say whether a read or a write has failed.
            EngineError::Io(error) if is_media_error(error) => self.has_unreadable_file(),
            error => error.is_damage(),
        };
        if !is_damage {
            return Err(error);
        }
        tracing::error!(
            %error,
            "compaction cannot read a damaged file: the node keeps serving, but its disk usage \
             grows and its reads get slower until it is repaired"
        );
        Ok(Abandoned::Damaged)
    }

    /// Reads the tables and blob files up to the first unreadable sector.
    fn has_unreadable_file(&self) -> bool {
        let version = self.records.tree.current_version();
        let tables = version.iter_tables().map(|table| table.path.as_path());
        let paths = tables.chain(version.blob_files.iter().map(|file| file.path()));
        let read = |path| io::copy(&mut fs::File::open(path)?, &mut io::sink());
        paths
            .take_while(|_| !self.companion.is_closing())
            .any(|path| read(path).is_err_and(|error| is_media_error(&error)))
    }

    /// Ordinary compaction, which gives way to requests.
    pub(super) fn compact(&self) -> Result<Option<Abandoned>, EngineError> {
        let _paced = self.companion.pace_along();
        // Under steady writes the steps never end, so each one chooses for itself.
        self.settle_by(|| self.ordinary_strategy())
    }

    fn ordinary_strategy(&self) -> Leveled {
        let is_small = {
            let version = self.records.tree.current_version();
            let mut sizes = version.iter_levels().map(|level| level.size());
            let first = sizes.next().unwrap_or(0);
            sizes.find(|size| *size > 0) > Some(first * SMALL_L0_PART)
        };
        let tables = if is_small { SMALL_L0_TABLES } else { L0_TABLES };
        // The sizes of all levels follow from the product of the two, which stays the same.
        let level_bytes = self.companion.reserve().table_bytes() * u64::from(L0_TABLES);
        Leveled::default()
            .with_l0_threshold(tables)
            .with_table_target_size(level_bytes / u64::from(tables))
    }

    /// The ID of the current version of the tree.
    pub(super) fn version(&self) -> u64 {
        self.records.tree.current_version().id()
    }

    /// Shows the current version to lookups and to the companion.
    pub(super) fn renew_view(&self) {
        super::renew_view(&self.records, &self.lookups, &self.companion);
    }

    /// Takes the steps of leveled compaction that are due.
    pub(super) fn settle(&self, strategy: Leveled) -> Result<Option<Abandoned>, EngineError> {
        self.settle_by(|| strategy.clone())
    }

    fn settle_by(&self, strategy: impl Fn() -> Leveled) -> Result<Option<Abandoned>, EngineError> {
        let tree = &self.records.tree;
        while !self.companion.is_closing() {
            let before = tree.current_version().id();
            let strategy = Arc::new(strategy());
            let abandoned = self.merge(|watermark| tree.compact(strategy, watermark))?;
            if abandoned.is_some() || tree.current_version().id() == before {
                return Ok(abandoned);
            }
            self.forget_earlier_versions()?;
        }
        Ok(Some(Abandoned::GaveWay))
    }

    /// Forgets the versions that no snapshot needs, and with them go their files. fjall learns that
    /// with the next version only, so it gets one with nothing new in it.
    pub(super) fn forget_earlier_versions(&self) -> Result<(), EngineError> {
        self.renew_view();
        self.records.start_ingestion()?.finish()?;
        let mut versions = self.records.tree.get_version_history_lock();
        let forgotten = versions.maintenance(self.records.path(), self.watermark());
        Ok(forgotten.map_err(fjall::Error::from)?)
    }

    fn watermark(&self) -> SeqNo {
        self.db.supervisor.snapshot_tracker.get_seqno_safe_to_gc()
    }
}

/// The numbers from which on new files are named.
struct NextFiles {
    table: u64,
    blob: u64,
}

impl NextFiles {
    fn of(records: &Keyspace) -> Result<NextFiles, EngineError> {
        let newest = numbers_in(&records.path().join(BLOBS_DIRECTORY))?
            .into_iter()
            .max();
        Ok(NextFiles {
            table: records.tree.next_table_id(),
            blob: newest.map_or(0, |newest| newest + 1),
        })
    }

    /// Removes what a merge that was given up has left. While nothing is ingested, all newer files
    /// are in the current version, or its leftovers.
    fn remove_unlisted(&self, records: &Keyspace) -> Result<(), EngineError> {
        let version = records.tree.current_version();
        let tables: HashSet<u64> = version.iter_tables().map(|table| table.id()).collect();
        let blobs: HashSet<u64> = version.blob_files.iter().map(|file| file.id()).collect();
        for (directory, first, listed) in [
            (TABLES_DIRECTORY, self.table, tables),
            (BLOBS_DIRECTORY, self.blob, blobs),
        ] {
            let directory = records.path().join(directory);
            for number in numbers_in(&directory)? {
                if number >= first && !listed.contains(&number) {
                    fs::remove_file(directory.join(number.to_string()))?;
                }
            }
        }
        Ok(())
    }
}
