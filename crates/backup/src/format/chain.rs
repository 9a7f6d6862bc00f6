//! A continuous backup: one base, and the deltas that its creator adds to it.
//!
//! A chain is never resumed. A follower begins with a new base, which is an increment like any
//! other. So a chain has one writer and needs no lock, and positions are stored only with bases.
//!
//! **Invariants**
//!
//! 1. The base with the deltas of the path equals a full read of the last snapshot.
//! 2. The marks move on only when the delta is stored, or is empty.
//! 3. Instants only grow, also those of failed attempts, so no name gets two contents.
//! 4. Each delta names all times since the base in which the cluster has changed unrecorded. So a
//!    reader can tell an outage from idleness.

use mds_transfer::cut::{Cut, Cuts, Source, Wanted};
use mds_transfer::{Error, Result, bad_input};
use mds_types::planted;

use super::catalog::slack_ms;
use super::create::lost_file;
use super::delta::{DELTAS, Delta, DeltaWriter, Hole, name_of};
use super::diff::{Differ, Found, Target};
use super::events::Watch;
use super::layers::Layers;
use super::manifest::{Partition, gap_of, outline_of};
use super::repository::{DATA, manifest_name};
use super::{Host, Manifest, Repository, Sizes};

/// This many deltas are merged into one, and as many of those again.
const MERGED_DELTAS: usize = 16;

/// A chain with changes gets a successor after this time, and one without after the second.
const BASE_EVERY_MS: u64 = 60 * 60 * 1_000;
const IDLE_BASE_EVERY_MS: u64 = 24 * BASE_EVERY_MS;

/// So often the follower looks for a sample of its files. Requests to a bucket cost money, so an
/// idle follower sends fewer.
const SAMPLE_EVERY_MS: u64 = 10_000;
const IDLE_SAMPLE_EVERY_MS: u64 = 10 * 60 * 1_000;

/// So often it also lists the location, and looks for all other files of its newest instant. It
/// does both when a restore closes keys, because that deletes them on its word.
const FILES_CHECK_EVERY_MS: u64 = 10 * 60 * 1_000;
const IDLE_FILES_CHECK_EVERY_MS: u64 = 60 * 60 * 1_000;

/// In a directory it does so sooner: after this time for each file.
const DIRECTORY_CHECK_MS_PER_FILE: u64 = 10;

/// After a takeover it checks at growing intervals that the previous chain has ended. The last
/// check is after this time, by which an idle follower would have stored a delta.
const TAKEOVER_MS: u64 = 2 * HEARTBEAT_MS;

/// Whether a chain with these first and last instants may not have had the last of those checks.
pub(super) fn is_on_probation(base_ms: u64, last_ms: u64) -> bool {
    last_ms.saturating_sub(base_ms) < 2 * TAKEOVER_MS
}

/// Without changes, the follower stores an empty delta after this time, to show that it is running.
pub(super) const FIRST_HEARTBEAT_MS: u64 = 10_000;

/// The time between further empty deltas.
const HEARTBEAT_MS: u64 = 2 * 60 * 1_000;

/// The time between the empty deltas of format 2.
pub(super) const FORMAT_2_HEARTBEAT_MS: u64 = 10 * 60 * 1_000;

/// A chain ends if the cluster's clock goes back by more than this.
pub(super) const CLOCK_BACK_MS_MAX: u64 = 2_000;

/// Beyond this number, the two holes that are closest together count as one.
const HOLES_MAX: usize = 64;

/// The state of a chain's writer.
#[derive(Debug)]
pub struct Chain {
    base: Manifest,
    sizes: Sizes,
    /// The partitions at the last snapshot, without layers.
    states: Vec<Partition>,
    /// The fewest deltas from the base to the newest.
    path: Vec<Delta>,
    watch: Watch,
    stored_ms: u64,
    attempted_ms: u64,
    /// The instant of the last snapshot that was stored, or had no changes.
    confirmed_ms: u64,
    sampled_ms: u64,
    files_checked_ms: u64,
    /// The files that the last check has listed. `None` in a bucket.
    directory_files: Option<u64>,
    /// The age of the chain at the last check of its takeover.
    takeover_checked_ms: u64,
    /// See [`Delta::noted_ms`].
    noted_ms: u64,
    /// The time after the newest delta at which an empty one is stored.
    heartbeat_ms: u64,
    is_stopping: bool,
}

/// Deltas that are to be merged. The chain can go on meanwhile.
#[derive(Debug)]
pub struct Merge {
    base: String,
    partition_count: u16,
    sizes: Sizes,
    deltas: Vec<Delta>,
}

impl Chain {
    /// A chain without deltas, on a base that the caller has just created.
    pub fn new(base: Manifest, sizes: Sizes) -> Chain {
        let state = |it: &Partition| Partition {
            layers: Vec::new(),
            ..it.clone()
        };
        Chain {
            states: base.partitions.iter().map(state).collect(),
            path: Vec::new(),
            watch: Watch::new(base.outline()),
            stored_ms: base.taken_at_ms(),
            attempted_ms: base.instant_ms(),
            confirmed_ms: base.instant_ms(),
            sampled_ms: base.instant_ms(),
            files_checked_ms: base.instant_ms(),
            directory_files: None,
            takeover_checked_ms: 0,
            noted_ms: base.ancestry.noted_ms,
            heartbeat_ms: 0,
            is_stopping: false,
            sizes,
            base,
        }
    }

    /// The same chain in a directory, where it can look for its files more often.
    #[must_use]
    pub fn in_directory(self) -> Chain {
        Chain {
            directory_files: Some(0),
            ..self
        }
    }

    /// Takes the time that the backup has reached, as the cluster has noted it.
    pub fn set_noted(&mut self, noted_ms: u64) {
        // A later time is from before the clock was set back, and the next report lowers it.
        if (1..=self.stored_ms).contains(&noted_ms) {
            self.noted_ms = noted_ms;
        }
    }

    /// Its base.
    pub fn base(&self) -> &Manifest {
        &self.base
    }

    /// The location has every write that was acknowledged before this time.
    pub fn stored_ms(&self) -> u64 {
        self.stored_ms
    }

    /// Whether it is time for a new base.
    pub fn wants_successor(&self) -> bool {
        let is_idle = self.path.iter().all(|it| it.files.is_empty());
        let every_ms = if is_idle {
            IDLE_BASE_EVERY_MS
        } else {
            BASE_EVERY_MS
        };
        self.stored_ms.saturating_sub(self.base.instant_ms()) >= every_ms
    }

    /// Takes a snapshot, and stores what has changed.
    ///
    /// # Errors
    /// [`Error::Input`] if the chain cannot go on, and a new base is needed. [`Error::Occupied`]
    /// if the chain has to be deleted, because a copy of the cluster was there first. After any
    /// other error, the next delta has these changes too.
    pub fn step(
        &mut self,
        cuts: &dyn Cuts,
        repository: &Repository<'_>,
        host: &dyn Host,
    ) -> Result<()> {
        let cut = cuts.take(&Wanted {
            tracks_changes: true,
            ..Wanted::default()
        })?;
        let read = self.read(cuts, &cut, repository, host);
        // A slow upload must not keep pins alive.
        cuts.release(&cut.id);
        let (source, states, writer) = read?;
        planted!(PositionBeforeStore => self.states.clone_from(&states));
        let gaps = cut.closed().into_iter().map(gap_of).collect();
        let mut outline = outline_of(&states, self.attempted_ms, gaps);
        outline.closed_prefixes.clone_from(&cut.loading_prefixes);
        let mut watch = self.watch.clone();
        watch.see(&outline);
        self.check_takeover(repository)?;
        let is_closing = !outline.gaps.is_empty() && !self.has_closed_keys();
        self.check_location(repository, is_closing, writer.is_empty())?;
        // If the clock has gone back, the next report lowers the cluster's note. This comes first.
        self.noted_ms = self.noted_ms.min(cut.at_ms);
        let newest = self.path.last();
        let has_same_head = newest.is_some_and(|newest| {
            newest.users == source.users
                && newest.database_limits == source.bounds
                && newest.volatile_limits == source.volatile_limits
                && newest.size_caps == source.size_caps
                && newest.outline.gaps == outline.gaps
                && newest.outline.closed_prefixes == outline.closed_prefixes
                && newest.outline.flushes == outline.flushes
                && newest.noted_ms <= cut.at_ms
                // The first note of this chain tells the cluster from all earlier copies.
                && newest.noted_ms >= self.noted_ms.min(self.base.taken_at_ms())
        });
        let has_changed = !has_same_head || !writer.is_empty();
        // Without changes too: if the clock has jumped, these seconds may be still to come.
        let has_hole = self.attempted_ms - self.confirmed_ms > slack_ms(self.base.interval_ms);
        let is_heartbeat_due = self.attempted_ms - self.last_ms() >= self.heartbeat_ms;
        if has_changed || has_hole || is_heartbeat_due {
            let heartbeat_ms = if has_changed || self.heartbeat_ms == 0 {
                FIRST_HEARTBEAT_MS
            } else {
                HEARTBEAT_MS
            };
            let mut holes = newest.map_or_else(Vec::new, |newest| newest.holes.clone());
            if has_hole {
                add_hole(&mut holes, (self.confirmed_ms, self.attempted_ms));
            }
            let delta = Delta {
                from_ms: self.last_ms(),
                outline,
                feature_level: source.level,
                users: source.users,
                database_limits: source.bounds,
                volatile_limits: source.volatile_limits,
                size_caps: source.size_caps,
                events: watch.events.clone(),
                holes,
                has_changes: !writer.is_empty() || newest.is_some_and(|newest| newest.has_changes),
                next_within_ms: Some(heartbeat_ms + self.base.interval_ms),
                is_last: self.is_stopping,
                noted_ms: self.noted_ms,
                ..Delta::default()
            };
            self.path.push(writer.finish(delta)?);
            self.heartbeat_ms = heartbeat_ms;
        }
        self.states = states;
        self.watch = watch;
        self.stored_ms = cut.at_ms;
        self.confirmed_ms = self.attempted_ms;
        Ok(())
    }

    /// Has the next delta stored even if it is empty, so that the chain meets its successor.
    pub fn prepare_end(&mut self) {
        self.heartbeat_ms = 0;
    }

    /// As [`Chain::prepare_end`], and has that delta say that the follower has stopped.
    pub fn prepare_stop(&mut self) {
        self.prepare_end();
        self.is_stopping = true;
    }

    /// Whether nothing has changed for some time.
    pub fn is_idle(&self) -> bool {
        self.heartbeat_ms == HEARTBEAT_MS
    }

    /// Whether an import or a restore had closed any keys at its newest instant.
    pub fn has_closed_keys(&self) -> bool {
        let newest = self.path.last();
        newest.is_some_and(|delta| !delta.outline.gaps.is_empty())
    }

    /// The instant of the newest delta, or else of the base.
    pub fn last_ms(&self) -> u64 {
        self.path
            .last()
            .map_or(self.base.instant_ms(), |it| it.outline.at_ms)
    }

    fn check_takeover(&mut self, repository: &Repository<'_>) -> Result<()> {
        let age_ms = self.attempted_ms - self.base.instant_ms();
        let checked_ms = self.takeover_checked_ms;
        if checked_ms < TAKEOVER_MS && (age_ms >= 2 * checked_ms || self.is_stopping) {
            let ancestry = &self.base.ancestry;
            let outcome = ancestry.check_takeover(repository);
            if let Err(Error::Occupied(_)) = outcome {
                self.stored_ms = ancestry.taken_over_ms.unwrap_or(0);
            }
            outcome?;
            self.takeover_checked_ms = age_ms;
        }
        Ok(())
    }

    /// Looks for its files, as far as that is due.
    fn check_location(
        &mut self,
        repository: &Repository<'_>,
        is_closing: bool,
        is_unchanged: bool,
    ) -> Result<()> {
        let (sample_every_ms, files_every_ms) = match self.directory_files {
            Some(count) => {
                let every_ms = count * DIRECTORY_CHECK_MS_PER_FILE;
                (
                    SAMPLE_EVERY_MS,
                    every_ms.clamp(SAMPLE_EVERY_MS, FILES_CHECK_EVERY_MS),
                )
            }
            None if is_unchanged => (IDLE_SAMPLE_EVERY_MS, IDLE_FILES_CHECK_EVERY_MS),
            None => (SAMPLE_EVERY_MS, FILES_CHECK_EVERY_MS),
        };
        if is_closing || self.attempted_ms - self.files_checked_ms >= files_every_ms {
            let count = self.check_files(repository)?;
            self.directory_files = self.directory_files.and(Some(count));
            self.files_checked_ms = self.attempted_ms;
            self.sampled_ms = self.attempted_ms;
        } else if self.attempted_ms - self.sampled_ms >= sample_every_ms {
            self.check_sample(repository)?;
            self.sampled_ms = self.attempted_ms;
        }
        Ok(())
    }

    /// Fails if the oldest file of a kind is missing. That one goes when a folder is deleted, and
    /// is the first to go when files are deleted by their age.
    fn check_sample(&self, repository: &Repository<'_>) -> Result<()> {
        let id = &self.base.id;
        let data = self.base.files().map(|file| &file.name).min().cloned();
        let delta = self.path.first().map(|delta| name_of(id, delta.edge()));
        for name in [Some(manifest_name(id)), data, delta].iter().flatten() {
            match repository.read(name, 0..1) {
                Ok(_) | Err(Error::Archived(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Fails if a file of the newest instant is missing. Of them it reads only the manifest.
    /// Returns the number of files that it has listed.
    fn check_files(&self, repository: &Repository<'_>) -> Result<u64> {
        repository.manifest(&self.base.id)?;
        let stored = repository.store.list(DATA)?;
        let data_count = stored.len();
        let mut partitions = self.base.partitions.iter();
        if let Some(why) =
            partitions.find_map(|partition| lost_file(repository, &stored, partition))
        {
            return bad_input(why);
        }
        let id = &self.base.id;
        let stored = repository.store.list(&format!("{DELTAS}/{id}"))?;
        for delta in &self.path {
            let parts = delta.files.iter().map(|file| file.name.clone());
            let mut names = parts.chain([name_of(id, delta.edge())]);
            if let Some(lost) = names.find(|name| !stored.contains_key(name)) {
                return bad_input(format!("{} is missing", repository.store.place(&lost)));
            }
        }
        Ok((data_count + stored.len()) as u64)
    }

    fn read<'a>(
        &mut self,
        cuts: &dyn Cuts,
        cut: &Cut,
        repository: &'a Repository<'a>,
        host: &'a dyn Host,
    ) -> Result<(Source, Vec<Partition>, DeltaWriter<'a>)> {
        let (source, numbers) = (cuts.source()?, cut.partitions.iter().map(|it| it.partition));
        if source.cluster != self.base.cluster || numbers.ne(0..self.base.partition_count()) {
            return bad_input("the node belongs to another cluster now");
        }
        if self.attempted_ms.saturating_sub(cut.at_ms) > CLOCK_BACK_MS_MAX {
            return bad_input("the cluster's clock has gone back");
        }
        self.attempted_ms = cut.at_ms.max(self.attempted_ms + 1);
        let name = name_of(&self.base.id, (self.last_ms(), self.attempted_ms));
        let mut writer = DeltaWriter::new(repository, host, name, self.sizes);
        let mut differ = Differ::new(cuts, cut, &self.states);
        let (mut layers, mut states) = (Layers::of_deltas(repository, &self.path), Vec::new());
        for (index, state) in self.states.iter().enumerate() {
            layers.enter(index as u16, &self.base.partitions[index].layers);
            let found = differ.partition(index, state, None, &mut layers, &mut writer)?;
            let Found::All(state) = found else {
                let why = "a replica has lost the snapshot of a delta";
                return Err(Error::Unavailable(why.to_owned()));
            };
            states.push(state);
        }
        Ok((source, states, writer))
    }

    /// The next merge, if one is due.
    pub fn merge(&self) -> Option<Merge> {
        let mut runs = self.path.chunk_by(|a, b| a.merges == b.merges);
        Some(Merge {
            deltas: runs.find_map(|it| it.get(..MERGED_DELTAS))?.to_vec(),
            base: self.base.id.clone(),
            partition_count: self.base.partition_count(),
            sizes: self.sizes,
        })
    }

    /// Takes the result of a [`Merge`] of this chain.
    pub fn merged(&mut self, delta: Delta) {
        let [from, to] = [delta.from_ms, delta.outline.at_ms]
            .map(|ms| self.path.partition_point(|it| it.from_ms < ms));
        self.path.splice(from..to, [delta]);
    }
}

fn add_hole(holes: &mut Vec<Hole>, hole: Hole) {
    holes.push(hole);
    let closest = (1..holes.len()).min_by_key(|index| holes[*index].0 - holes[index - 1].1);
    if let Some(index) = closest.filter(|_| holes.len() > HOLES_MAX) {
        holes[index - 1].1 = holes.remove(index).1;
    }
}

impl Merge {
    /// Stores one delta that has the effect of all these. They stay, for the instants between.
    ///
    /// # Errors
    /// [`Error::Input`] if one of them is damaged. Or the location has failed.
    pub fn run(&self, repository: &Repository<'_>, host: &dyn Host) -> Result<Delta> {
        let mut delta = self.deltas[MERGED_DELTAS - 1].clone();
        (delta.from_ms, delta.merges) = (self.deltas[0].from_ms, delta.merges + 1);
        // An earlier attempt may have lost only its answer.
        match Delta::read(repository, &self.base, delta.edge()) {
            Err(Error::Input(_)) => {}
            stored => return stored,
        }
        let mut writer = DeltaWriter::new(
            repository,
            host,
            name_of(&self.base, delta.edge()),
            self.sizes,
        );
        let mut layers = Layers::of_deltas(repository, &self.deltas);
        for partition in 0..self.partition_count {
            layers.enter(partition, &[]);
            layers.for_each_entry(|key, value| writer.add(partition, key, value))?;
        }
        writer.finish(delta)
    }
}
