//! `backup prune`: deletes deltas, their manifests, and then the data files that no manifest needs.
//!
//! **Invariants**
//!
//! 1. No data file is deleted that a remaining backup may need, even one that cannot be read.
//! 2. Data files are chosen only under the lock, which is checked after the choice. No later backup
//!    can need them, so a slow deletion is harmless. Manifests and deltas need no lock, so a
//!    location without room for one still gets room.
//! 3. A manifest outlives its deltas, so deltas without one are a sign of damage.

use std::collections::{BTreeMap, BTreeSet};

use mds_transfer::{Error, Result, refuse};
use mds_types::planted;

use super::delta::{DELTAS, owner_of};
use super::lock::{Lock, delete_ended};
use super::manifest::{time_of, writer_of};
use super::repository::{DATA, manifest_name};
use super::retention::Verdict;
use super::{Catalog, Host, Repository, Retention};

/// The files that are deleted between two looks at the lock.
const DELETED_AT_A_TIME: usize = 128;

/// The choices of `backup prune`.
#[derive(Clone, Debug)]
pub struct Prune {
    /// Which backups stay.
    pub retention: Retention,
    /// Backups with a later time stay, and do not count.
    pub now_ms: u64,
    /// Only says what would be deleted.
    pub is_dry_run: bool,
    /// A random number.
    pub seed: u64,
}

/// What pruning has deleted.
#[derive(Clone, PartialEq, Eq, Default, Debug, serde::Serialize)]
pub struct Pruned {
    /// The IDs of the deleted backups.
    pub deleted: Vec<String>,
    /// The IDs of the others.
    pub kept: Vec<String>,
    /// How many of those are bases of a continuous backup.
    pub kept_bases: usize,
    /// The IDs of those that no rule keeps, but that are the last before a flush or mass deletion.
    /// Each has the time before which only many later losses replace it.
    pub spared: BTreeMap<String, u64>,
    /// The IDs of those that no rule keeps, but that are the first to show such a loss.
    pub witnesses: BTreeSet<String>,
    /// The length of the deleted data files and deltas.
    pub freed_bytes: u64,
    /// The IDs of the backups that stay because their manifests are damaged.
    pub damaged: Vec<String>,
}

impl Prune {
    /// Deletes the backups that are not retained.
    ///
    /// # Errors
    /// The location has failed, has no backup, or has one with another key or a newer format.
    pub fn run(&self, repository: &Repository<'_>, host: &dyn Host) -> Result<Pruned> {
        // A location without backups is more likely a wrong one than garbage.
        repository.find(None)?;
        let mut run = Run {
            options: self,
            repository,
            host,
            lock: None,
            pruned: Pruned::default(),
        };
        if !self.is_dry_run {
            run.lock()?;
        }
        let has_begun = !run.pruned.deleted.is_empty();
        // The backup that the user has named may have been deleted to make room for the lock.
        if !has_begun || !matches!(self.retention, Retention::AllBut(_)) {
            run.delete_backups()?;
        }
        run.delete_data()?;
        if !self.is_dry_run {
            // Commands without the right to delete have left them. They do no harm.
            let _ = delete_ended(repository.store);
        }
        Ok(run.pruned)
    }
}

struct Run<'a> {
    options: &'a Prune,
    repository: &'a Repository<'a>,
    host: &'a dyn Host,
    lock: Option<Lock<'a>>,
    pruned: Pruned,
}

impl Run<'_> {
    fn lock(&mut self) -> Result<()> {
        let store = self.repository.store;
        let seed = self.options.seed;
        self.lock = Lock::take_if_room(store, self.host, seed)?.ok();
        if self.lock.is_none() {
            self.delete_backups()?;
            self.lock = Some(Lock::take_if_room(store, self.host, seed)??);
        }
        Ok(())
    }

    fn tick(&mut self, work: &str, done: usize, total: usize) -> Result<()> {
        self.lock.as_mut().map_or(Ok(()), Lock::keep)?;
        let done_of = (done as u64, total as u64);
        self.host.progress(work, done_of, "files")
    }

    fn delete(&mut self, names: &[String]) -> Result<()> {
        if self.options.is_dry_run {
            return Ok(());
        }
        for (number, some) in names.chunks(DELETED_AT_A_TIME).enumerate() {
            self.tick("deleting", number * DELETED_AT_A_TIME, names.len())?;
            self.repository.store.delete_all(some)?;
        }
        Ok(())
    }

    /// Deletes manifests and deltas.
    fn delete_backups(&mut self) -> Result<()> {
        // A base is stored before its deltas, so a folder that is listed first has its manifest.
        let chains = self.repository.store.folders(DELTAS)?;
        let repository = self.repository;
        let catalog = Catalog::read_with(repository, |done, total| {
            self.tick("reading manifests", done, total)
        })?;
        let verdict = self
            .options
            .retention
            .verdict(&catalog, self.options.now_ms);
        let verdict = verdict.or_else(refuse)?;
        self.note_kept(&catalog, &verdict)?;
        for base in chains.iter().filter(|base| time_of(base).is_some()) {
            if verdict.chains.contains(base) || !self.pruned.kept.contains(base) {
                self.delete_chain(base)?;
            }
        }
        let manifests = Vec::from_iter(verdict.backups.iter().map(|id| manifest_name(id)));
        self.delete(&manifests)?;
        self.pruned.deleted.extend(verdict.backups);
        Ok(())
    }

    fn note_kept(&mut self, catalog: &Catalog, verdict: &Verdict) -> Result<()> {
        let mut kept = BTreeSet::new();
        self.pruned.kept_bases = 0;
        self.pruned.damaged.clear();
        for entry in &catalog.entries {
            if !verdict.backups.contains(entry.id()) {
                kept.insert(entry.id().to_owned());
                self.pruned.kept_bases += usize::from(entry.is_continuous());
            }
        }
        for backup in &catalog.unreadable {
            match &backup.error {
                Error::Input(_) | Error::Archived(_) if verdict.backups.contains(&backup.id) => {
                    continue;
                }
                Error::Input(_) => self.pruned.damaged.push(backup.id.clone()),
                Error::Archived(_) => {}
                other => return Err(other.clone()),
            }
            kept.insert(backup.id.clone());
        }
        self.pruned.kept = Vec::from_iter(kept);
        self.pruned.spared.clone_from(&verdict.spared);
        self.pruned.witnesses.clone_from(&verdict.witnesses);
        Ok(())
    }

    /// From its end, so that an interruption leaves its beginning usable.
    fn delete_chain(&mut self, base: &str) -> Result<()> {
        let mut files = self.repository.store.list(&format!("{DELTAS}/{base}"))?;
        files.retain(|name, _| owner_of(name).is_some());
        self.pruned.freed_bytes += files.values().sum::<u64>();
        let mut names = Vec::from_iter(files.into_keys());
        // The head of a delta is first among its files.
        names.sort_by_key(|name| std::cmp::Reverse(owner_of(name).map(|(_, edge)| edge.1)));
        self.delete(&names)
    }

    /// Deletes the data files that no backup needs.
    fn delete_data(&mut self) -> Result<()> {
        let repository = self.repository;
        let mut ids = repository.ids()?;
        if self.options.is_dry_run {
            ids.retain(|id| !self.pruned.deleted.contains(id));
        }
        let mut needed = BTreeSet::new();
        // A backup uses only files of its own run and of earlier ones.
        let mut newest_unreadable = None;
        for (done, id) in ids.iter().enumerate() {
            self.tick("reading manifests", done, ids.len())?;
            match repository.manifest(id) {
                Err(Error::Input(why) | Error::Archived(why)) => {
                    newest_unreadable = Some((id, why));
                }
                manifest => needed.extend(manifest?.files().map(|file| file.name.clone())),
            }
        }
        for partition in repository
            .unfinished(&ids)?
            .iter()
            .flat_map(|run| &run.partitions)
        {
            needed.extend(partition.files().map(|file| file.name.clone()));
        }
        planted!(PruneTakesSharedFile => needed.retain(|name: &String| {
            writer_of(name).is_none_or(|(run, _)| !self.pruned.deleted.iter().any(|id| id == run))
        }));
        if let Some((id, why)) = &newest_unreadable {
            self.host.note(&format!(
                "{why}; this backup stays with all older data files, until `mydatastore backup \
                 prune --backup {id}` deletes it"
            ));
        }
        let is_known = |run: &str| {
            newest_unreadable
                .as_ref()
                .is_none_or(|(id, _)| run > &id[..])
        };
        let mut garbage = repository.store.list(DATA)?;
        garbage.retain(|name, _| {
            writer_of(name).is_some_and(|(run, _)| is_known(run)) && !needed.contains(name)
        });
        self.lock.as_mut().map_or(Ok(()), Lock::check)?;
        self.pruned.freed_bytes += garbage.values().sum::<u64>();
        self.delete(&Vec::from_iter(garbage.into_keys()))
    }
}
