//! `backup create`: compares cuts with a base, and stores the differences as a new layer.
//!
//! Any layers will do as a base, because the result is what the cut has. So the files of an
//! interrupted run, or of a cut that was lost halfway, are simply the base of the next attempt.
//! Nothing is stored twice, and a resumed backup is as recent as any other.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mds_commands::is_marker;
use mds_types::database::{LIBRARIES, client_key, database_of};
use mds_types::{Collection, planted};

use super::data_file::{Summary, Writer};
use super::layers::Layers;
use super::lock::Lock;
use super::manifest::{Partition, check_partitions, gap_of, name_of, new_id};
use super::repository::{DATA, UNFINISHED, Unfinished, manifest_name};
use super::{Cuts, Host, Manifest, Repository, Sizes};
use crate::cut::{Cut, CutPartition, Wanted};
use crate::{Error, Keyspace, Result};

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
    /// The sizes of blocks, files and cuts.
    pub sizes: Sizes,
    /// A random number.
    pub seed: u64,
}

/// A new backup.
#[derive(Clone, Debug)]
pub struct Created {
    /// Its manifest.
    pub manifest: Manifest,
    /// Whether it uses the files of an interrupted run.
    pub is_resumed: bool,
}

/// Whether a record is a key that clients see, and in which keyspace.
pub(super) fn keyspace_of(key: &[u8], summary: Summary) -> Option<Keyspace> {
    let is_key = summary.collection != Some(Collection::Page) && key != LIBRARIES;
    is_key.then(|| database_of(key))
}

impl Create {
    /// Takes a backup.
    ///
    /// # Errors
    /// The cluster or the location has failed, or the location has another key. No backup was added
    /// then, unless the store has lost only its answer to the manifest.
    pub fn run(
        &self,
        cuts: &dyn Cuts,
        repository: &Repository<'_>,
        host: &dyn Host,
    ) -> Result<Created> {
        let source = cuts.source()?;
        let lock = Lock::take(repository.store, host, self.seed)?;
        let newest = repository.ids()?.pop();
        let count = usize::from(source.partition_count);
        let (base, is_resumed) = self.base(repository, host, newest.as_deref(), count)?;
        check_partitions(&base.partitions)?;
        let mut run = Run {
            options: self,
            cuts,
            repository,
            host,
            lock,
            manifest: Manifest {
                id: new_id(host.now_ms(), newest.as_deref(), self.seed),
                cluster: source.cluster,
                feature_level: source.level,
                users: source.users,
                database_limits: source.bounds,
                gaps: Vec::new(),
                partitions: base.partitions,
            },
            is_full: base.is_full,
            todo: (0..source.partition_count).collect(),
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
        let _ = repository.store.delete(UNFINISHED);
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
        newest: Option<&str>,
        count: usize,
    ) -> Result<(Unfinished, bool)> {
        // Even a full backup reads it, so that a location never has two keys.
        let previous = match newest.map(|id| repository.manifest(id)).transpose() {
            Err(Error::Input(why)) => {
                host.note(&format!("{why}; this backup does not build on it"));
                None
            }
            other => other?,
        };
        let previous = previous.map(|it| Unfinished {
            is_full: false,
            partitions: it.partitions,
        });
        let fits = |it: &Unfinished| it.partitions.len() == count && (it.is_full || !self.is_full);
        let unfinished = repository.unfinished()?.filter(fits);
        let is_resumed = unfinished.is_some();
        let mut base = unfinished.or(previous.filter(fits)).unwrap_or(Unfinished {
            is_full: true,
            partitions: vec![Partition::default(); count],
        });
        let stored = repository.store.list(DATA)?;
        for (number, partition) in base.partitions.iter_mut().enumerate() {
            if let Some(why) = lost_file(repository, &stored, partition) {
                host.note(&format!("{why}; partition {number} is written whole"));
                *partition = Partition::default();
            }
        }
        Ok((base, is_resumed))
    }
}

fn lost_file(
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
    file_count: u64,
    /// The number of files and the time at the last save.
    saved: (u64, u64),
    read_bytes: u64,
    bytes_estimate: u64,
    /// The last key that was read from a lost cut. Only a planted bug uses it.
    lost_at: Option<Bytes>,
}

/// The layer that is being written.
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
            })?;
            let has_lasted = self.copy_cut(&cut);
            self.cuts.release(&cut.id);
            if !has_lasted? && self.options.is_one_instant {
                (self.todo, self.manifest.gaps) = (all.clone(), Vec::new());
            }
            lost_cuts = (lost_cuts + 1) * u32::from(self.todo.len() == left);
            if lost_cuts >= LOST_CUTS_MAX {
                return Err(Error::Unavailable(format!(
                    "{LOST_CUTS_MAX} cuts in a row were lost while they were read: replicas are \
                     restarting or short of disk space, see `mydatastore status`"
                )));
            }
        }
        Ok(())
    }

    /// Copies the partitions of a cut until it has served long enough. False if it was lost.
    fn copy_cut(&mut self, cut: &Cut) -> Result<bool> {
        for keyspace in cut.closed() {
            self.add_gap(gap_of(keyspace));
        }
        let read_before = self.read_bytes;
        for part in &cut.partitions {
            if !self.todo.contains(&part.partition) {
                continue;
            }
            if !self.copy_partition(cut, part)? {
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

    fn add_gap(&mut self, gap: String) {
        if !self.manifest.gaps.contains(&gap) {
            self.manifest.gaps.push(gap);
        }
    }

    fn copy_partition(&mut self, cut: &Cut, part: &CutPartition) -> Result<bool> {
        let number = usize::from(part.partition);
        if is_worn(&self.manifest.partitions[number]) {
            self.manifest.partitions[number] = Partition::default();
        }
        match self.compare(cut, part) {
            // Only the files of the base are input.
            Err(Error::Input(why)) => {
                let note = format!("{why}; partition {number} is written whole");
                self.host.note(&note);
                self.manifest.partitions[number] = Partition::default();
                self.compare(cut, part)
            }
            other => other,
        }
    }

    /// Walks a partition of the cut and its base side by side. False if the cut was lost.
    fn compare(&mut self, cut: &Cut, part: &CutPartition) -> Result<bool> {
        let partition = usize::from(part.partition);
        let layers = self.manifest.partitions[partition].layers.clone();
        let mut base = Layers::new(self.repository, &layers);
        let mut layer = Layer {
            partition,
            index: layers.len(),
            writer: None,
        };
        let mut after = planted!(CutsMixed => self.lost_at.take(), else None);
        let mut last_key = after.clone().unwrap_or_default();
        base.seek(&[&last_key[..], &[0]].concat())?;
        let (mut keys, mut record_bytes) = (BTreeMap::<Keyspace, u64>::new(), 0);
        loop {
            self.tick()?;
            let Some(page) = self.cuts.page(&part.token, after.clone())? else {
                self.lost_at = after;
                return self.end_file(&mut layer).map(|()| false);
            };
            for record in &page.records {
                if record.key <= last_key {
                    return Err(out_of_order());
                }
                last_key = record.key.clone();
                let (Some(summary), Some(value)) = (Summary::of(record), record.value()) else {
                    continue;
                };
                match keyspace_of(&record.key, summary) {
                    Some(keyspace) => *keys.entry(keyspace).or_default() += 1,
                    None if is_marker(&client_key(&record.key)) => continue,
                    None => {}
                }
                self.delete_below(Some(&record.key), &mut base, &mut layer)?;
                let old = base.peek().filter(|(key, _)| **key == record.key);
                let old = old.map(|(_, summary)| summary);
                if old.is_some() {
                    base.advance()?;
                }
                if old != Some(summary) {
                    self.add(&mut layer, &record.key, Some((summary, value)))?;
                }
                let bytes = (record.key.len() + value.len()) as u64;
                (record_bytes, self.read_bytes) = (record_bytes + bytes, self.read_bytes + bytes);
            }
            match page.next {
                None => break,
                next if next <= after => return Err(out_of_order()),
                next => after = next,
            }
        }
        if record_bytes == 0 {
            self.manifest.partitions[partition].layers.clear();
        } else {
            self.delete_below(None, &mut base, &mut layer)?;
            self.end_file(&mut layer)?;
        }
        let done = &mut self.manifest.partitions[partition];
        done.keys = keys.into_iter().map(|(it, n)| (name_of(it), n)).collect();
        (done.taken_at_ms, done.record_bytes) = (cut.at_ms, record_bytes);
        Ok(true)
    }

    /// Records the deletion of the base's keys up to this one, or of all that are left.
    fn delete_below(
        &mut self,
        end: Option<&Bytes>,
        base: &mut Layers<'_>,
        layer: &mut Layer,
    ) -> Result<()> {
        while let Some((key, _)) = base.peek()
            && end.is_none_or(|end| key < end)
        {
            if !planted!(IncrementLacksDeletion) {
                self.add(layer, key, None)?;
            }
            base.advance()?;
        }
        Ok(())
    }

    fn add(
        &mut self,
        layer: &mut Layer,
        key: &[u8],
        value: Option<(Summary, &[u8])>,
    ) -> Result<()> {
        let writer = match &mut layer.writer {
            Some(writer) => writer,
            none => {
                let (id, number) = (&self.manifest.id, self.file_count);
                let name = format!("{DATA}/{id}/{}-{number}", layer.partition);
                none.insert(Writer::new(self.repository, name, self.options.sizes)?)
            }
        };
        writer.add(key, value)?;
        match writer.is_full() {
            true => self.end_file(layer).and_then(|()| self.tick()),
            false => Ok(()),
        }
    }

    fn end_file(&mut self, layer: &mut Layer) -> Result<()> {
        let Some(writer) = layer.writer.take() else {
            return Ok(());
        };
        let (file, parts) = writer.finish()?;
        planted!(ManifestFirst => self.put_manifest()?);
        self.repository.store.put(&file.name, parts)?;
        self.file_count += 1;
        let partition = &mut self.manifest.partitions[layer.partition];
        // Until the partition is complete, the file counts as live, so that the next attempt
        // builds on it.
        partition.record_bytes = partition.record_bytes.saturating_add(file.record_bytes);
        partition.layers.resize(layer.index + 1, Vec::new());
        partition.layers[layer.index].push(file);
        Ok(())
    }

    fn tick(&mut self) -> Result<()> {
        self.lock.keep()?;
        if self.host.now_ms().abs_diff(self.saved.1) >= SAVE_EVERY_MS {
            self.save()?;
        }
        let bytes = (self.read_bytes, self.bytes_estimate);
        self.host.progress("backing up", bytes, "bytes")
    }

    fn save(&mut self) -> Result<()> {
        if self.saved.0 == self.file_count {
            return Ok(());
        }
        self.lock.renew()?;
        let unfinished = Unfinished {
            is_full: self.is_full,
            partitions: self.manifest.partitions.clone(),
        };
        self.repository.put_document(UNFINISHED, &unfinished)?;
        self.saved = (self.file_count, self.host.now_ms());
        Ok(())
    }

    fn put_manifest(&self) -> Result<()> {
        let name = manifest_name(&self.manifest.id);
        self.repository.put_document(&name, &self.manifest)
    }

    fn commit(&mut self) -> Result<()> {
        // An upgrade may have ended meanwhile, and let clients store newer kinds of values.
        self.manifest.feature_level = self.cuts.source()?.level;
        let stored = self.repository.store.list(DATA)?;
        let mut partitions = self.manifest.partitions.iter();
        if let Some(why) = partitions.find_map(|it| lost_file(self.repository, &stored, it)) {
            return Err(Error::Unavailable(why));
        }
        self.lock.renew()?;
        self.put_manifest()
    }
}

fn out_of_order() -> Error {
    Error::Unavailable("the node has sent the records of a cut out of order".to_owned())
}
