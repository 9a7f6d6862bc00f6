//! `backup create`: stores the differences between cuts and a base as a new layer.
//!
//! Any layers will do as a base, because the result is what the cut has. So the files of an
//! interrupted run, or of a cut that was lost halfway, are simply the base of the next attempt.
//! Nothing is stored twice, and a resumed backup is as recent as any other.
//!
//! A cut serves for a limited number of bytes. The full read of a larger partition pauses, and goes
//! on in the next cut or the next run, after the keys so far have caught up with that cut.

mod increments;
mod progress;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mds_transfer::cut::{Cut, Cuts, Source, Wanted};
use mds_transfer::mark::Mark;
use mds_transfer::{Error, Result};
use mds_types::planted;

use self::progress::Estimate;
use super::ancestry::Survey;
use super::data_file::{Summary, Writer};
use super::diff::{Differ, Found, Target};
use super::layers::Layers;
use super::lock::Lock;
use super::manifest::{DataFile, Partition, bytes_of, check_partitions, gap_of, new_id, writer_of};
use super::outbox::Outbox;
use super::repository::{DATA, UNFINISHED, Unfinished, discard, manifest_name};
use super::scrub::scrub;
use super::{Host, Manifest, Repository, Sizes};

/// A paused read begins again if the changes since are unknown. After this many beginnings it no
/// longer pauses, so that it ends.
const BEGINNINGS_MAX: u32 = 3;

/// The cuts in a row that may be lost before the command gives up.
const LOST_CUTS_MAX: u32 = 5;

/// How often a run records which files it has stored.
const SAVE_EVERY_MS: u64 = 5_000;

/// It also waits until one file in this many is new. So all its lists together are about this many
/// times as long as the last, however long it runs.
const SAVED_PART: u64 = 64;

/// The choices of `backup create`.
#[derive(Clone, Copy, Default, Debug)]
pub struct Create {
    /// Shares no file with an earlier backup.
    pub is_full: bool,
    /// Reads all partitions from one cut, however large they are.
    pub is_one_instant: bool,
    /// Accepts partitions without a quorum of replicas.
    pub takes_whatever_is_left: bool,
    /// Set for the base of a chain.
    pub continuous: Option<Continuous>,
    /// Another cluster counts as running while its last delta is younger than this.
    pub quiet_ms: u64,
    /// Set if a follower takes over: the time that the backup has reached, as the cluster has noted
    /// it. Zero if the cluster knows of no backup here.
    pub noted_ms: Option<u64>,
    /// The sizes of blocks, files and cuts.
    pub sizes: Sizes,
    /// A random number.
    pub seed: u64,
}

/// The settings of a follower, which each of its bases records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Continuous {
    /// The time between two snapshots.
    pub interval_ms: u64,
    /// How long deltas are kept. It is not zero.
    pub deltas_kept_ms: u64,
    /// The hours, days, weeks and months of which a base is kept.
    pub periods: [u32; 4],
}

/// A new backup.
#[derive(Clone, Debug)]
pub struct Created {
    /// Its manifest.
    pub manifest: Manifest,
    /// Whether it uses the files of an interrupted run.
    pub is_resumed: bool,
}

impl Create {
    /// Takes a backup.
    ///
    /// # Errors
    /// The cluster or the location has failed, the location has another key, or another cluster is
    /// backing up to it. No backup was added then, unless the store has lost only its answer to
    /// the manifest, or does not let it be deleted again.
    pub fn run(
        &self,
        cuts: &dyn Cuts,
        repository: &Repository<'_>,
        host: &dyn Host,
    ) -> Result<Created> {
        let source = cuts.source()?;
        let look = || Survey::take(repository, host, &source.cluster, self.quiet_ms);
        // The wait for another cluster must not keep that one from its lock.
        let mut survey = look()?;
        let mut lock = Lock::take(repository.store, host, self.seed)?;
        if repository.ids()? != survey.ids {
            survey = look()?;
        }
        if let Some(noted_ms) = self.noted_ms {
            survey.ancestry.take_over(repository, noted_ms)?;
            host.advance_note();
        }
        survey.ancestry.noted_ms = host.noted_ms();
        let (mut base, is_resumed) =
            self.base(repository, host, &survey.ids, survey.newest, &source)?;
        check_partitions(&base.partitions)?;
        let scrubbed = scrub(repository, &mut base.partitions, host.now_ms(), |done| {
            lock.keep()?;
            host.progress("reading back", done, "files")
        });
        match scrubbed {
            // The files that were not read back are as old, and a restore could not read them.
            Err(Error::Archived(why)) => {
                host.note(&format!(
                    "{why}; this backup shares no file with earlier ones"
                ));
                base.partitions.fill(Partition::default());
            }
            damaged => {
                for (number, why) in damaged? {
                    start_over(host, &mut base.partitions, number, &why);
                }
            }
        }
        let files = base.partitions.iter().flat_map(Partition::files);
        let runs = files.filter_map(|file| Some(writer_of(&file.name)?.0));
        let newest = runs.chain(survey.ids.last().map(String::as_str)).max();
        let id = new_id(host.now_ms(), newest, self.seed);
        if base.cluster != source.cluster {
            base.partitions.iter_mut().for_each(Partition::forget_marks);
        }
        let mut run = Run {
            options: self,
            cuts,
            repository,
            host,
            lock,
            estimate: Estimate::of(&source),
            manifest: Manifest {
                id,
                cluster: source.cluster,
                feature_level: source.level,
                users: source.users,
                database_limits: source.bounds,
                volatile_limits: source.volatile_limits,
                size_caps: source.size_caps,
                defaults_to_database_0: source.defaults_to_database_0,
                gaps: Vec::new(),
                closed_prefixes: Vec::new(),
                ancestry: survey.ancestry,
                partitions: base.partitions,
                deltas_kept_ms: self
                    .continuous
                    .map_or(0, |follower| follower.deltas_kept_ms),
                bases_kept: self.continuous.map(|follower| follower.periods),
                interval_ms: self.continuous.map_or(0, |follower| follower.interval_ms),
                deltas: Vec::new(),
            },
            is_full: base.is_full,
            todo: (0..source.partition_count).collect(),
            layer: Layer::default(),
            outbox: Outbox::new(repository.store, self.sizes),
            file_count: 0,
            saved_files: 0,
            flushed: (0, host.now_ms()),
            read_bytes: 0,
            cut_bytes_left: 0,
            beginnings: BTreeMap::new(),
            lost_at: None,
        };
        if let Err(error) = run.copy_all().and_then(|()| run.commit()) {
            // If this fails too, the next run stores a few files again.
            if run.file_count > run.saved_files {
                let _ = run.save();
            }
            return Err(error);
        }
        // If it stays, the new backup supersedes it.
        let _ = discard(repository.store, UNFINISHED);
        Ok(Created {
            manifest: run.manifest,
            is_resumed,
        })
    }

    /// The layers to compare with, and whether they are those of an interrupted run.
    fn base(
        &self,
        repository: &Repository<'_>,
        host: &dyn Host,
        ids: &[String],
        newest: Option<Result<Manifest, String>>,
        source: &Source,
    ) -> Result<(Unfinished, bool)> {
        let previous = newest.transpose().unwrap_or_else(|why| {
            host.note(&format!("{why}; this backup does not build on it"));
            None
        });
        let previous = previous.map(|it| Unfinished {
            run: None,
            is_full: false,
            cluster: it.cluster,
            partitions: it.partitions,
        });
        let count = usize::from(source.partition_count);
        let fits =
            |base: &Unfinished| base.partitions.len() == count && (base.is_full || !self.is_full);
        let unfinished = repository.unfinished(ids)?.filter(fits);
        let is_resumed = unfinished.is_some();
        let mut base = unfinished.or(previous.filter(fits)).unwrap_or(Unfinished {
            run: None,
            is_full: true,
            cluster: String::new(),
            partitions: vec![Partition::default(); count],
        });
        let stored = repository.store.list(DATA)?;
        for number in 0..count {
            if let Some(why) = lost_file(repository, &stored, &base.partitions[number]) {
                start_over(host, &mut base.partitions, number, &why);
            }
        }
        Ok((base, is_resumed))
    }
}

/// Drops the layers of a partition, because one of their files is damaged.
fn start_over(host: &dyn Host, partitions: &mut [Partition], number: usize, why: &str) {
    host.note(&format!("{why}; partition {number} is written whole"));
    partitions[number] = Partition::default();
}

pub(super) fn lost_file(
    repository: &Repository<'_>,
    stored: &BTreeMap<String, u64>,
    partition: &Partition,
) -> Option<String> {
    let mut files = partition.files();
    let lost = files.find(|file| stored.get(&file.name) != Some(&file.bytes))?;
    let place = repository.store.place(&lost.name);
    Some(format!("{place} is missing, or has a wrong length"))
}

/// Why a cut is no longer read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CutEnd {
    Spent,
    Lost,
}

struct Run<'a> {
    options: &'a Create,
    cuts: &'a dyn Cuts,
    repository: &'a Repository<'a>,
    host: &'a dyn Host,
    lock: Lock<'a>,
    /// Its partitions have the base and all files that were stored since.
    manifest: Manifest,
    is_full: bool,
    todo: BTreeSet<u16>,
    layer: Layer,
    outbox: Outbox<'a>,
    file_count: u64,
    /// The number of files and the time at the last flush of the outbox.
    flushed: (u64, u64),
    /// The number of files at the last save.
    saved_files: u64,
    read_bytes: u64,
    estimate: Estimate,
    /// What may still be read from the present cut.
    cut_bytes_left: u64,
    /// For each partition, the full reads that have begun at its first key and have paused.
    beginnings: BTreeMap<usize, u32>,
    /// The last key that was read from a lost cut. Only a planted bug uses it.
    lost_at: Option<Bytes>,
}

/// The layer that is being written.
#[derive(Default)]
struct Layer {
    partition: usize,
    /// Its index among the partition's layers.
    index: usize,
    purpose: Purpose,
    /// The length of its finished files.
    bytes: u64,
    /// Those of a merge, which join the partition only together.
    merged: Vec<DataFile>,
    writer: Option<Writer>,
}

#[derive(Default)]
enum Purpose {
    #[default]
    Difference,
    /// Only keys behind the partition's partial mark, which therefore stays valid.
    Rest,
    Merge,
}

impl Run<'_> {
    fn copy_all(&mut self) -> Result<()> {
        let (all, mut lost_cuts) = (self.todo.clone(), 0);
        while !self.todo.is_empty() {
            self.make_room()?;
            let left = self.todo.len();
            let cut = self.cuts.take(&Wanted {
                partitions: Some(self.todo.iter().copied().collect()),
                whatever_is_left: self.options.takes_whatever_is_left,
                tracks_changes: true,
            })?;
            let end = self.copy_cut(&cut);
            self.cuts.release(&cut.id);
            let is_lost = end? == CutEnd::Lost;
            // Merges and comparisons read these files.
            self.outbox.flush()?;
            if is_lost && self.options.is_one_instant {
                self.todo.clone_from(&all);
                self.manifest.gaps.clear();
                self.manifest.closed_prefixes.clear();
            }
            let mut partitions = self.manifest.partitions.iter();
            let has_paused = !is_lost && partitions.any(|state| state.partial_mark.is_some());
            if has_paused {
                self.save()?;
            }
            lost_cuts = (lost_cuts + 1) * u32::from(!has_paused && self.todo.len() == left);
            if lost_cuts >= LOST_CUTS_MAX {
                return Err(Error::Unavailable(format!(
                    "{LOST_CUTS_MAX} cuts in a row were lost while they were read: replicas are \
                     restarting, damaged or short of disk space, see `mydatastore status`"
                )));
            }
        }
        Ok(())
    }

    /// Copies the partitions of a cut until it has served long enough.
    fn copy_cut(&mut self, cut: &Cut) -> Result<CutEnd> {
        self.note_closed(cut);
        self.cut_bytes_left = self.options.sizes.cut_bytes;
        let mut differ = Differ::new(self.cuts, cut, &self.manifest.partitions);
        differ.reader.lost_at = self.lost_at.take();
        for (index, part) in cut.partitions.iter().enumerate() {
            if !self.todo.contains(&part.partition) {
                continue;
            }
            if let Some(end) = self.copy_partition(&mut differ, index, part.partition.into())? {
                self.lost_at = differ.reader.lost_at;
                return Ok(end);
            }
            self.todo.remove(&part.partition);
            if !part.has_quorum {
                let number = part.partition;
                self.add_gap(format!("partition {number} was read without a quorum"));
            }
            if self.is_cut_spent() {
                break;
            }
        }
        for number in &cut.missing {
            if self.todo.remove(number) {
                self.manifest.partitions[usize::from(*number)] = Partition::default();
                self.add_gap(format!("partition {number} is missing"));
            }
        }
        Ok(CutEnd::Spent)
    }

    fn is_cut_spent(&self) -> bool {
        self.cut_bytes_left == 0 && !self.options.is_one_instant
    }

    fn note_closed(&mut self, cut: &Cut) {
        let closed = cut.closed();
        if closed.is_empty() {
            return;
        }
        let manifest = &mut self.manifest;
        if manifest.gaps.is_empty() {
            manifest.closed_prefixes.clone_from(&cut.loading_prefixes);
        } else if manifest.closed_prefixes != cut.loading_prefixes {
            manifest.closed_prefixes.clear();
        }
        for keyspace in closed {
            self.add_gap(gap_of(keyspace));
        }
    }

    fn add_gap(&mut self, gap: String) {
        if !self.manifest.gaps.contains(&gap) {
            self.manifest.gaps.push(gap);
        }
    }

    /// `None` if the partition is complete.
    fn copy_partition(
        &mut self,
        differ: &mut Differ<'_>,
        index: usize,
        number: usize,
    ) -> Result<Option<CutEnd>> {
        match self.add_layer(differ, index, number, None) {
            // Only the files of the base are input, and only a full read opens them.
            Err(Error::Input(why) | Error::Archived(why)) => {
                start_over(self.host, &mut self.manifest.partitions, number, &why);
                self.add_layer(differ, index, number, None)
            }
            other => other,
        }
    }

    /// With `caught_up`, it adds the keys behind that mark.
    fn add_layer(
        &mut self,
        differ: &mut Differ<'_>,
        index: usize,
        number: usize,
        caught_up: Option<Mark>,
    ) -> Result<Option<CutEnd>> {
        let before = self.manifest.partitions[number].clone();
        let is_beginning = caught_up.is_none();
        let (purpose, layer) = match caught_up.as_ref().and_then(|mark| mark.last_key.as_ref()) {
            Some(key) => (Purpose::Rest, before.layer_for_keys_after(key)),
            None => (Purpose::Difference, before.layers.len()),
        };
        self.layer = Layer {
            partition: number,
            index: layer,
            purpose,
            bytes: before.layers.get(layer).map_or(0, |files| bytes_of(files)),
            ..Layer::default()
        };
        let mut base = Layers::new(self.repository, &before.layers);
        let found = differ.partition(index, &before, caught_up, &mut base, self)?;
        self.end_file()?;
        let partition = &mut self.manifest.partitions[number];
        match found {
            Found::All(state) => {
                *partition = Partition {
                    layers: std::mem::take(&mut partition.layers),
                    ..state
                };
                Ok(None)
            }
            Found::UntilPause(state) => {
                partition.pause_at(state);
                *self.beginnings.entry(number).or_default() += u32::from(is_beginning);
                Ok(Some(CutEnd::Spent))
            }
            Found::CaughtUp(state) => {
                let mark = state.partial_mark.clone();
                partition.pause_at(state);
                // Otherwise heavy writes would leave nothing of each cut for the rest.
                self.cut_bytes_left = self.options.sizes.cut_bytes;
                self.add_layer(differ, index, number, mark)
            }
            Found::SnapshotLost => Ok(Some(CutEnd::Lost)),
        }
    }

    fn write(&mut self, key: &[u8], value: Option<(Summary, &[u8])>) -> Result<()> {
        let writer = match &mut self.layer.writer {
            Some(writer) => writer,
            none => {
                let partition = self.layer.partition;
                let name = format!(
                    "{DATA}/{}/{partition}-{}",
                    self.manifest.id, self.file_count
                );
                none.insert(Writer::new(self.repository, name, self.options.sizes)?)
            }
        };
        writer.add(key, value)?;
        if writer.is_full(self.layer.bytes) {
            self.end_file()?;
        }
        Ok(())
    }

    fn end_file(&mut self) -> Result<()> {
        let Some(writer) = self.layer.writer.take() else {
            return Ok(());
        };
        let (mut file, parts) = writer.finish()?;
        file.checked_at_ms = self.host.now_ms();
        planted!(ManifestFirst => self.put_manifest()?);
        self.outbox.push(&file, parts)?;
        self.file_count += 1;
        self.layer.bytes += file.bytes;
        let partition = &mut self.manifest.partitions[self.layer.partition];
        match self.layer.purpose {
            Purpose::Difference => partition.forget_marks(),
            Purpose::Rest => {}
            Purpose::Merge => {
                self.layer.merged.push(file);
                return Ok(());
            }
        }
        // Until the partition is complete, the file counts as live, so that the next attempt
        // compares with it.
        partition.record_bytes = partition.record_bytes.saturating_add(file.record_bytes);
        if self.layer.index == partition.layers.len() {
            partition.layers.push(Vec::new());
        }
        partition.layers[self.layer.index].push(file);
        Ok(())
    }

    /// Keeps the lock, and saves the list of files when that is due.
    fn keep_alive(&mut self) -> Result<()> {
        self.lock.keep()?;
        let (files, at_ms) = self.flushed;
        if files == self.file_count || self.host.now_ms().abs_diff(at_ms) < SAVE_EVERY_MS {
            return Ok(());
        }
        self.outbox.flush()?;
        if SAVED_PART * (self.file_count - self.saved_files) >= self.manifest.files().count() as u64
        {
            self.save()?;
        }
        self.flushed = (self.file_count, self.host.now_ms());
        self.host.note_stored_files();
        Ok(())
    }

    fn save(&mut self) -> Result<()> {
        self.outbox.flush()?;
        self.lock.check()?;
        let unfinished = Unfinished {
            run: Some(self.manifest.id.clone()),
            is_full: self.is_full,
            cluster: self.manifest.cluster.clone(),
            partitions: self.manifest.partitions.clone(),
        };
        match self.repository.put_document(UNFINISHED, &unfinished) {
            // The location replaces no file. That matters only if this run is interrupted.
            Ok(()) | Err(Error::Refused(_)) => {}
            Err(error) => return Err(error),
        }
        self.saved_files = self.file_count;
        Ok(())
    }

    fn put_manifest(&self) -> Result<()> {
        let name = manifest_name(&self.manifest.id);
        self.repository.put_document(&name, &self.manifest)
    }

    fn commit(&mut self) -> Result<()> {
        // An upgrade may have ended meanwhile, and let clients store newer kinds of values.
        let level = self.cuts.source()?.level;
        self.manifest.feature_level = self.manifest.feature_level.max(level);
        let stored = self.repository.store.list(DATA)?;
        let mut partitions = self.manifest.partitions.iter();
        if let Some(why) = partitions.find_map(|it| lost_file(self.repository, &stored, it)) {
            return Err(Error::Unavailable(why));
        }
        if self.manifest.is_continuous() {
            let instant_ms = self.manifest.instant_ms();
            self.manifest.ancestry.begin_chain(instant_ms);
            // A cluster without a note always takes over, and its first note is of this base.
            if self.options.noted_ms == Some(0) {
                self.manifest.ancestry.noted_ms = self.manifest.taken_at_ms();
            }
        }
        self.lock.keep()?;
        self.lock.check()?;
        self.put_manifest()?;
        // The request may have outlasted the lock, and a prune has then seen no use for the files.
        self.lock.check().inspect_err(|_| {
            let manifest = manifest_name(&self.manifest.id);
            let _ = self.repository.store.delete(&manifest);
        })
    }
}

impl Target for Run<'_> {
    fn add(&mut self, _: u16, key: &[u8], value: Option<(Summary, &[u8])>) -> Result<()> {
        if let Some((_, value)) = value {
            self.estimate.add(key, value);
        }
        self.write(key, value)?;
        match self.layer.writer {
            Some(_) => Ok(()),
            // Deletions can fill many files between two pages.
            None => self.tick(0),
        }
    }

    fn tick(&mut self, bytes: u64) -> Result<()> {
        self.read_bytes += bytes;
        self.cut_bytes_left = self.cut_bytes_left.saturating_sub(bytes);
        self.keep_alive()?;
        let bytes = (self.read_bytes, self.estimate.total_bytes());
        self.host.progress("backing up", bytes, "bytes")
    }

    fn wants_pause(&self) -> bool {
        self.is_cut_spent() && self.beginnings.get(&self.layer.partition) < Some(&BEGINNINGS_MAX)
    }
}
