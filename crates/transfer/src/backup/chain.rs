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

use mds_types::planted;

use super::delta::{Delta, DeltaWriter, name_of};
use super::diff::{Differ, Target};
use super::events::Watch;
use super::layers::Layers;
use super::manifest::{Partition, gap_of, outline_of};
use super::repository::manifest_name;
use super::{Cuts, Host, Manifest, Repository, Sizes};
use crate::cut::{Cut, Source, Wanted};
use crate::error::bad_input;
use crate::{Error, Result};

/// This many deltas are merged into one, and as many of those again.
const MERGED_DELTAS: usize = 16;

/// A chain with changes gets a successor after this time, and one without after the second.
const BASE_EVERY_MS: u64 = 60 * 60 * 1_000;
const IDLE_BASE_EVERY_MS: u64 = 24 * BASE_EVERY_MS;

/// So often the follower checks that its base exists, and stores a delta even if it is empty.
const ALIVE_EVERY_MS: u64 = 10 * 60 * 1_000;

/// A chain ends if the cluster's clock goes back by more than this.
const CLOCK_BACK_MS_MAX: u64 = 60_000;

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
    alive_ms: u64,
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
            alive_ms: base.instant_ms(),
            sizes,
            base,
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
    /// [`Error::Input`] if the chain cannot go on, and a new base is needed. After any other error,
    /// the next delta has these changes too.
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
        let (outline, mut watch) = (
            outline_of(&states, self.attempted_ms, gaps),
            self.watch.clone(),
        );
        watch.see(&outline);
        let delta = Delta {
            from_ms: self.last_ms(),
            outline,
            feature_level: source.level,
            users: source.users,
            database_limits: source.bounds,
            events: watch.events.clone(),
            ..Delta::default()
        };
        let is_due = self.attempted_ms - self.alive_ms >= ALIVE_EVERY_MS;
        if is_due {
            repository.read(&manifest_name(&self.base.id), 0..1)?;
            self.alive_ms = self.attempted_ms;
        }
        let has_same_head = self.path.last().is_some_and(|it| {
            (&it.users, &it.database_limits, &it.outline.gaps)
                == (&delta.users, &delta.database_limits, &delta.outline.gaps)
        });
        if is_due || !has_same_head || !writer.is_empty() {
            self.path.push(writer.finish(delta)?);
        }
        (self.states, self.watch, self.stored_ms) = (states, watch, cut.at_ms);
        Ok(())
    }

    /// Has the next delta stored even if it is empty, so that the chain meets its successor.
    pub fn prepare_end(&mut self) {
        self.alive_ms = 0;
    }

    /// The instant of the newest delta, or else of the base.
    pub fn last_ms(&self) -> u64 {
        self.path
            .last()
            .map_or(self.base.instant_ms(), |it| it.outline.at_ms)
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
            let state = differ.partition(index, &state.tally, &mut layers, &mut writer)?;
            let lost =
                || Error::Unavailable("a replica has lost the snapshot of a delta".to_owned());
            states.push(state.ok_or_else(lost)?);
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
