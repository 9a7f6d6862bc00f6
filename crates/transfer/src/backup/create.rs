//! `backup create`: stores the differences between cuts and a base as a new layer.
//!
//! Any layers will do as a base, because the result is what the cut has. So the files of an
//! interrupted run, or of a cut that was lost halfway, are simply the base of the next attempt.
//! Nothing is stored twice, and a resumed backup is as recent as any other.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mds_types::{FeatureLevel, planted};

use super::ancestry::Survey;
use super::data_file::{Summary, Writer};
use super::diff::{Differ, Target};
use super::layers::Layers;
use super::lock::Lock;
use super::manifest::{Partition, check_partitions, gap_of, new_id, writer_of};
use super::outbox::Outbox;
use super::repository::{DATA, UNFINISHED, Unfinished, discard, manifest_name};
use super::scrub::scrub;
use super::{Cuts, Host, Manifest, Repository, Sizes};
use crate::cut::{Cut, Wanted};
use crate::{Error, Result};

/// A partition with this many increments is written whole again.
const INCREMENTS_MAX: usize = 24;

/// The cuts in a row that may be lost before the command gives up.
const LOST_CUTS_MAX: u32 = 5;

/// How often a run records which files it has stored.
const SAVE_EVERY_MS: u64 = 5_000;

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
    /// the manifest.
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
        let count = usize::from(source.partition_count);
        let (mut base, is_resumed) = self.base(repository, host, survey.newest, count)?;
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
            base.partitions.iter_mut().for_each(|it| it.mark = None);
        }
        let mut run = Run {
            options: self,
            cuts,
            repository,
            host,
            lock,
            manifest: Manifest {
                id,
                cluster: source.cluster,
                feature_level: source.level,
                users: source.users,
                database_limits: source.bounds,
                volatile_limits: source.volatile_limits,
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
            saved: (0, host.now_ms()),
            read_bytes: 0,
            bytes_estimate: source.bytes_estimate,
            lost_at: None,
        };
        if let Err(error) = run.copy_all().and_then(|()| run.commit()) {
            // If this fails too, the next run stores a few files again.
            let _ = run.save();
            return Err(error);
        }
        // If it stays, it is still a valid base.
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
        newest: Option<Result<Manifest, String>>,
        count: usize,
    ) -> Result<(Unfinished, bool)> {
        let previous = newest.transpose().unwrap_or_else(|why| {
            host.note(&format!("{why}; this backup does not build on it"));
            None
        });
        let previous = previous.map(|it| Unfinished {
            is_full: false,
            cluster: it.cluster,
            partitions: it.partitions,
        });
        let fits = |it: &Unfinished| it.partitions.len() == count && (it.is_full || !self.is_full);
        let unfinished = repository.unfinished()?.filter(fits);
        let is_resumed = unfinished.is_some();
        let mut base = unfinished.or(previous.filter(fits)).unwrap_or(Unfinished {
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

/// Whether a partition's layers have become too many, or a third of them is superseded.
fn is_worn(partition: &Partition) -> bool {
    let live = partition.record_bytes;
    partition.layers.len() > INCREMENTS_MAX
        || partition.layered_bytes() > live.saturating_add(live / 2)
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
    /// The number of files and the time at the last save.
    saved: (u64, u64),
    read_bytes: u64,
    bytes_estimate: u64,
    /// The last key that was read from a lost cut. Only a planted bug uses it.
    lost_at: Option<Bytes>,
}

/// The layer that is being written.
#[derive(Default)]
struct Layer {
    partition: usize,
    /// Its index among the partition's layers.
    index: usize,
    writer: Option<Writer>,
}

impl Run<'_> {
    fn copy_all(&mut self) -> Result<()> {
        let (all, mut lost_cuts) = (self.todo.clone(), 0);
        while !self.todo.is_empty() {
            let left = self.todo.len();
            let cut = self.cuts.take(&Wanted {
                partitions: Some(self.todo.iter().copied().collect()),
                whatever_is_left: self.options.takes_whatever_is_left,
                tracks_changes: self.manifest.feature_level >= FeatureLevel::DELTAS.0,
            })?;
            let has_lasted = self.copy_cut(&cut);
            self.cuts.release(&cut.id);
            if !has_lasted? && self.options.is_one_instant {
                self.todo.clone_from(&all);
                self.manifest.gaps.clear();
                self.manifest.closed_prefixes.clear();
            }
            lost_cuts = (lost_cuts + 1) * u32::from(self.todo.len() == left);
            if lost_cuts >= LOST_CUTS_MAX {
                return Err(Error::Unavailable(format!(
                    "{LOST_CUTS_MAX} cuts in a row were lost while they were read: replicas are \
                     restarting, damaged or short of disk space, see `mydatastore status`"
                )));
            }
        }
        Ok(())
    }

    /// Copies the partitions of a cut until it has served long enough. False if it was lost.
    fn copy_cut(&mut self, cut: &Cut) -> Result<bool> {
        self.note_closed(cut);
        let read_before = self.read_bytes;
        for number in &self.todo {
            let partition = &mut self.manifest.partitions[usize::from(*number)];
            if is_worn(partition) {
                *partition = Partition::default();
            }
        }
        let mut differ = Differ::new(self.cuts, cut, &self.manifest.partitions);
        differ.reader.lost_at = self.lost_at.take();
        for (index, part) in cut.partitions.iter().enumerate() {
            if !self.todo.contains(&part.partition) {
                continue;
            }
            if !self.copy_partition(&mut differ, index, part.partition.into())? {
                self.lost_at = differ.reader.lost_at;
                return Ok(false);
            }
            self.todo.remove(&part.partition);
            if !part.has_quorum {
                let number = part.partition;
                self.add_gap(format!("partition {number} was read without a quorum"));
            }
            let is_spent = self.read_bytes - read_before >= self.options.sizes.cut_bytes;
            if is_spent && !self.options.is_one_instant {
                break;
            }
        }
        for number in &cut.missing {
            if self.todo.remove(number) {
                self.manifest.partitions[usize::from(*number)] = Partition::default();
                self.add_gap(format!("partition {number} is missing"));
            }
        }
        Ok(true)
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

    /// False if the cut was lost.
    fn copy_partition(
        &mut self,
        differ: &mut Differ<'_>,
        index: usize,
        number: usize,
    ) -> Result<bool> {
        match self.add_layer(differ, index, number) {
            // Only the files of the base are input, and only a full read opens them.
            Err(Error::Input(why) | Error::Archived(why)) => {
                start_over(self.host, &mut self.manifest.partitions, number, &why);
                self.add_layer(differ, index, number)
            }
            other => other,
        }
    }

    fn add_layer(
        &mut self,
        differ: &mut Differ<'_>,
        index: usize,
        partition: usize,
    ) -> Result<bool> {
        let before = self.manifest.partitions[partition].clone();
        self.layer = Layer {
            partition,
            index: before.layers.len(),
            writer: None,
        };
        let mut base = Layers::new(self.repository, &before.layers);
        let state = differ.partition(index, &before, &mut base, self)?;
        self.end_file()?;
        let done = &mut self.manifest.partitions[partition];
        let Some(state) = state else {
            // The next attempt reads these files.
            return self.outbox.flush().map(|()| false);
        };
        *done = Partition {
            layers: std::mem::take(&mut done.layers),
            ..state
        };
        Ok(true)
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
        let partition = &mut self.manifest.partitions[self.layer.partition];
        // Until the partition is complete, the file counts as live, so that the next attempt
        // compares with it.
        partition.record_bytes = partition.record_bytes.saturating_add(file.record_bytes);
        partition.mark = None;
        partition.layers.resize(self.layer.index + 1, Vec::new());
        partition.layers[self.layer.index].push(file);
        Ok(())
    }

    fn save(&mut self) -> Result<()> {
        if self.saved.0 == self.file_count {
            return Ok(());
        }
        self.outbox.flush()?;
        self.lock.renew()?;
        let unfinished = Unfinished {
            is_full: self.is_full,
            cluster: self.manifest.cluster.clone(),
            partitions: self.manifest.partitions.clone(),
        };
        self.repository
            .put_document(UNFINISHED, self.manifest.feature_level, &unfinished)?;
        self.saved = (self.file_count, self.host.now_ms());
        self.host.note_stored_files();
        Ok(())
    }

    fn put_manifest(&self) -> Result<()> {
        let name = manifest_name(&self.manifest.id);
        self.repository
            .put_document(&name, self.manifest.feature_level, &self.manifest)
    }

    fn commit(&mut self) -> Result<()> {
        self.outbox.flush()?;
        // An upgrade may have ended meanwhile, and let clients store newer kinds of values.
        self.manifest.feature_level = self.cuts.source()?.level;
        let stored = self.repository.store.list(DATA)?;
        let mut partitions = self.manifest.partitions.iter();
        if let Some(why) = partitions.find_map(|it| lost_file(self.repository, &stored, it)) {
            return Err(Error::Unavailable(why));
        }
        if self.manifest.is_continuous() {
            let instant_ms = self.manifest.instant_ms();
            self.manifest.ancestry.begin_chain(instant_ms);
        }
        self.lock.renew()?;
        self.put_manifest()
    }
}

impl Target for Run<'_> {
    fn add(&mut self, partition: u16, key: &[u8], value: Option<(Summary, &[u8])>) -> Result<()> {
        let writer = match &mut self.layer.writer {
            Some(writer) => writer,
            none => {
                let name = format!(
                    "{DATA}/{}/{partition}-{}",
                    self.manifest.id, self.file_count
                );
                none.insert(Writer::new(self.repository, name, self.options.sizes)?)
            }
        };
        writer.add(key, value)?;
        match writer.is_full() {
            true => self.end_file().and_then(|()| self.tick(0)),
            false => Ok(()),
        }
    }

    fn tick(&mut self, bytes: u64) -> Result<()> {
        self.read_bytes += bytes;
        self.lock.keep()?;
        if self.host.now_ms().abs_diff(self.saved.1) >= SAVE_EVERY_MS {
            self.save()?;
        }
        let bytes = (self.read_bytes, self.bytes_estimate);
        self.host.progress("backing up", bytes, "bytes")
    }
}
