//! Sends commands to a cluster in batches, so that each takes effect exactly once.
//!
//! Every command has a position: the number of the source's command in the high half, and its
//! number among the commands made of that in the low half. A snapshot is the source's command zero.
//! A loader's commands for one database, or for one partition of the Cluster port, form a lane. A
//! lane has one marker, and at most one batch in flight.
//!
//! **Invariants**
//!
//! 1. A source gives the same commands at the same positions each time it is read. So a loader
//!    resumes by reading it again: it drops the commands that a marker has passed.
//! 2. A loader learns of a marker only from the answer to a batch. The first batch after a crash
//!    and a batch with an unknown outcome need nothing special.
//! 3. A lane's commands take effect in order. Lanes have no order, except across
//!    [`Loader::flush`]. No client can see the difference.
//! 4. A batch ends within a transaction only if that fills it alone, or is flushed halfway. So a
//!    loader that dies leaves each lane between two transactions of ordinary size.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::ControlFlow;

use bytes::Bytes;
use mds_commands::marker_key;
use mds_exec::{LoadBatch, Program};
use mds_types::database::client_key;
use mds_types::planted;
use mds_types::slot::{partition_of, slots_of};

use crate::builder::Command;
use crate::cluster::scan_prefix;
use crate::error::{refuse, shown};
use crate::key_load::Sorting;
use crate::wire::{ITEMS_MAX, Outcome};
use crate::{Error, Keyspace, Live, Result, index, indexes_of};

/// The most that one batch has, unless it is a single command. A round on long collections takes
/// time for each element, so the bytes include [`WORD_BYTES`].
const BATCH_COMMANDS_MAX: usize = 1_000;
const BATCH_BYTES_MAX: usize = 512 * 1024;

/// The bytes of a [large batch](Loader::allow_large_batches). It has no more words than another.
const LARGE_BATCH_BYTES_MAX: usize = 2 * 1024 * 1024;
const BATCH_WORDS_MAX: usize = BATCH_BYTES_MAX / WORD_BYTES;

/// Failures do not make batches smaller than this: a small one does not fail because of its size.
const RETRIED_COMMANDS_MIN: usize = 128;

/// The most that a request has, unless it is a single batch. Each key of a batch takes one of the
/// 16,384 promises that a replica can hold.
const REQUEST_BYTES: usize = 4 * 1024 * 1024;
const REQUEST_COMMANDS: usize = 2_000;

/// The bytes that all lanes of all loaders hold. With 256 partitions and short values, that makes
/// batches of over a hundred commands.
const BUFFER_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The memory that a word takes beside its bytes.
const WORD_BYTES: usize = 64;

/// A keyspace, the slot of a marker in it, and the number of that marker.
pub(crate) type LaneId = (Keyspace, u16, u16);

struct Step {
    position: u128,
    /// `None` only moves the marker.
    command: Option<Program>,
    bytes: usize,
    /// Other commands share its position, and it may run twice while no later command has run.
    is_repeatable: bool,
    transaction: Option<u64>,
}

impl Step {
    fn word_count(&self) -> usize {
        self.command
            .as_ref()
            .map_or(0, |command| command.words().len())
    }

    fn belongs_to(&self, transaction: Option<u64>) -> bool {
        transaction.is_some() && self.transaction == transaction
    }
}

#[derive(Default)]
struct Lane {
    marker: u128,
    steps: VecDeque<Step>,
    bytes: usize,
}

impl Lane {
    fn is_full(&self, bytes_max: usize) -> bool {
        self.steps.len() >= BATCH_COMMANDS_MAX || self.bytes >= bytes_max
    }

    fn has_passed(&self, step: &Step) -> bool {
        step.position < self.marker || step.position == self.marker && !step.is_repeatable
    }

    /// Removes the first steps, and returns their bytes.
    fn remove(&mut self, count: usize) -> usize {
        let bytes = self.steps.drain(..count).map(|step| step.bytes).sum();
        self.bytes -= bytes;
        if self.steps.is_empty() {
            self.steps = VecDeque::new();
        }
        bytes
    }
}

/// Loads the commands of one source.
pub struct Loader<'a> {
    pub(crate) records: Live<'a>,
    load: u64,
    pub(crate) keyspaces: Vec<Keyspace>,
    /// Its number among the loaders of an import. No two of them have the same keys.
    number: u16,
    buffer_bytes_max: usize,
    lanes: BTreeMap<LaneId, Lane>,
    /// The lanes that have steps.
    waiting: BTreeSet<LaneId>,
    bytes: usize,
    position: u128,
    /// The transaction that new commands belong to, if the source has transactions.
    transaction: Option<u64>,
    /// It shrinks when a batch is too large or fails, and grows back slowly.
    commands_max: usize,
    has_large_batches: bool,
    pub(crate) splits_sorted_sets: bool,
}

impl<'a> Loader<'a> {
    /// Loader `number` of `count`.
    pub(crate) fn new(
        records: Live<'a>,
        keyspaces: Vec<Keyspace>,
        (number, count): (u16, usize),
    ) -> Loader<'a> {
        Loader {
            load: records.load.unwrap_or_default(),
            records,
            keyspaces,
            number,
            buffer_bytes_max: BUFFER_BYTES_MAX / count.max(1),
            lanes: BTreeMap::new(),
            waiting: BTreeSet::new(),
            bytes: 0,
            position: 0,
            transaction: None,
            commands_max: BATCH_COMMANDS_MAX,
            has_large_batches: false,
            splits_sorted_sets: false,
        }
    }

    /// Sends fewer and larger batches to databases, until one fails. It is for databases without
    /// clients, which would wait behind those batches.
    pub fn allow_large_batches(&mut self) {
        self.has_large_batches = true;
    }

    /// How the next key is sorted. A source with transactions can be cut off within a large one,
    /// and must then leave no sorted set with only one of its trees.
    pub fn sorting(&self) -> Sorting<'a> {
        Sorting {
            space: self.records.cluster.temp_space(),
            splits_sorted_sets: self.splits_sorted_sets && self.transaction.is_none(),
        }
    }

    fn batch_bytes_max(&self, (keyspace, ..): LaneId) -> usize {
        match keyspace {
            Some(_) if self.has_large_batches => LARGE_BATCH_BYTES_MAX,
            _ => BATCH_BYTES_MAX,
        }
    }

    /// The following commands are made of the source's command with this number.
    pub(crate) fn seek(&mut self, number: u64) {
        self.position = u128::from(number) << 64;
    }

    /// The following commands belong to the transaction with this number.
    pub(crate) fn begin_transaction(&mut self, number: u64) {
        self.transaction = Some(number);
    }

    /// Begins a transaction whose commands another run would not repeat. It follows all that this
    /// run and earlier ones have pushed under this number, so no marker has passed it.
    pub(crate) fn begin_unrepeatable(&mut self, number: u64, run: u16) {
        let first = u128::from(number) << 64 | u128::from(run) << 48;
        self.position = self.position.max(first);
        self.transaction = Some(self.position as u64);
    }

    /// Leaves room for any number of commands, so that the following ones keep their positions
    /// however many were pushed before.
    pub(crate) fn skip_ahead(&mut self) {
        self.position |= u128::from(u64::MAX - u64::from(u16::MAX));
        self.position &= !u128::from(u16::MAX);
    }

    fn lane_of(&self, keyspace: Keyspace, key: &[u8]) -> LaneId {
        let count = self.records.partition_count;
        let slot = match keyspace {
            Some(_) => 0,
            None => slots_of(partition_of(key, count), count).0,
        };
        (keyspace, slot, self.number)
    }

    /// Adds a command whose keys are in the slot of `key`.
    pub fn push(&mut self, keyspace: Keyspace, key: &[u8], command: Command) -> Result<()> {
        self.position += 1;
        self.add(self.lane_of(keyspace, key), Some(command), false)
    }

    fn add(&mut self, id: LaneId, command: Option<Command>, is_repeatable: bool) -> Result<()> {
        let words = command.iter().flatten();
        let step = Step {
            position: self.position,
            bytes: words.map(|word| word.len() + WORD_BYTES).sum::<usize>() + WORD_BYTES,
            command: command
                .map(Program::parse)
                .transpose()
                .map_err(Error::Refused)?,
            is_repeatable,
            transaction: self.transaction,
        };
        let bytes_max = self.batch_bytes_max(id);
        let lane = self.lanes.entry(id).or_default();
        if lane.has_passed(&step) {
            return Ok(());
        }
        if lane.steps.is_empty() {
            self.waiting.insert(id);
        }
        lane.bytes += step.bytes;
        self.bytes += step.bytes;
        lane.steps.push_back(step);
        if lane.is_full(bytes_max) {
            return self.drain(Some(id), self.transaction);
        }
        match self.bytes >= self.buffer_bytes_max {
            true => self.flush_earlier(),
            false => Ok(()),
        }
    }

    /// Returns once all commands have taken effect.
    ///
    /// # Errors
    /// A command has failed, the cluster is unavailable, or the load has ended.
    pub fn flush(&mut self) -> Result<()> {
        self.drain(None, None)
    }

    /// As [`Loader::flush`], without the commands of the present transaction.
    pub(crate) fn flush_earlier(&mut self) -> Result<()> {
        self.drain(None, self.transaction)
    }

    /// Sends the full batches of one lane, or the commands of all. Those of the `open` transaction
    /// wait for its end, unless they fill a batch.
    fn drain(&mut self, only: Option<LaneId>, open: Option<u64>) -> Result<()> {
        let mut attempts = 0;
        loop {
            let (mut sent, mut batches, mut bytes) = (Vec::new(), Vec::new(), 0);
            let mut commands = 0;
            let ids = match only {
                Some(id) => self.waiting.range(id..=id),
                None => self.waiting.range(..),
            };
            let is_due = |id: &&LaneId| {
                let lane = &self.lanes[*id];
                lane.is_full(self.batch_bytes_max(**id))
                    || only.is_none() && !lane.steps[0].belongs_to(open)
            };
            for id in ids.filter(is_due).take(ITEMS_MAX) {
                let (batch, count, its_bytes) = self.batch(*id, open);
                (bytes, commands) = (bytes + its_bytes, commands + count);
                if !sent.is_empty() && (bytes > REQUEST_BYTES || commands > REQUEST_COMMANDS) {
                    break;
                }
                sent.push((*id, count));
                batches.push((id.0, batch));
            }
            if sent.is_empty() {
                return Ok(());
            }
            let (outcomes, mut failure) = (self.run(&batches)?, None);
            for ((id, count), outcome) in sent.into_iter().zip(outcomes) {
                failure = self.take(id, count, outcome)?.or(failure);
            }
            attempts = failure.as_ref().map_or(0, |_| attempts + 1);
            failure.map_or(Ok(()), |why| self.records.cluster.back_off(attempts, &why))?;
        }
    }

    fn run(&self, batches: &[(Keyspace, LoadBatch)]) -> Result<Vec<Outcome>> {
        let outcomes = self.records.cluster.run(self.load, batches)?;
        planted!(MarkerWrittenApart => for (sent, outcome) in batches.iter().zip(&outcomes) {
            let marker = LoadBatch { commands: Vec::new(), ..sent.1.clone() };
            let marker = [(sent.0, marker)];
            while *outcome == Outcome::Applied
                && matches!(self.records.cluster.run(self.load, &marker)?[..], [Outcome::Retry(_)])
            {}
        });
        match outcomes.len() == batches.len() {
            true => Ok(outcomes),
            false => Err(Error::Unavailable(
                "the node answered other batches".to_owned(),
            )),
        }
    }

    fn empty_batch(&self, (_, slot, number): LaneId, step: Option<(u128, u128)>) -> LoadBatch {
        LoadBatch {
            load: self.load,
            marker: marker_key(slot, number),
            step,
            commands: Vec::new(),
        }
    }

    /// The next batch of a lane, the number of its steps, and a bound on their bytes.
    fn batch(&self, id: LaneId, open: Option<u64>) -> (LoadBatch, usize, usize) {
        let (lane, mut count, mut bytes) = (&self.lanes[&id], 0, 0);
        let mut batch = self.empty_batch(id, None);
        let bytes_max = self.batch_bytes_max(id);
        let mut words = 0;
        for step in lane.steps.iter().take(self.commands_max) {
            words += step.word_count();
            if count > 0 && (bytes + step.bytes > bytes_max || words > BATCH_WORDS_MAX) {
                break;
            }
            (count, bytes) = (count + 1, bytes + step.bytes);
        }
        let next = lane.steps.get(count).map_or(open, |it| it.transaction);
        if let Some(last) = lane
            .steps
            .range(..count)
            .rposition(|it| !it.belongs_to(next))
        {
            count = last + 1;
        }
        for step in lane.steps.range(..count) {
            batch.step = Some((lane.marker, step.position));
            batch.commands.extend(step.command.clone());
        }
        (batch, count, bytes)
    }

    /// Takes the outcome of a lane's first `count` steps. Returns why they must be sent again.
    fn take(&mut self, id: LaneId, count: usize, outcome: Outcome) -> Result<Option<String>> {
        let lane = self.lanes.entry(id).or_default();
        let done = match outcome {
            Outcome::Applied => {
                lane.marker = lane.steps[count - 1].position;
                let grown = self.commands_max + self.commands_max.div_ceil(8);
                self.commands_max = grown.min(BATCH_COMMANDS_MAX);
                count
            }
            // Only the end of a load takes a marker back.
            Outcome::Elsewhere(position) if position <= lane.marker => return Err(Error::Ended),
            Outcome::Elsewhere(position) => {
                lane.marker = position;
                lane.steps
                    .iter()
                    .take_while(|it| lane.has_passed(it))
                    .count()
            }
            Outcome::TooLarge(_) if count > 1 => {
                self.commands_max = self.commands_max.min(count / 2);
                0
            }
            Outcome::TooLarge(why) => return failed(id, lane.steps.front(), &why),
            Outcome::Failed(at, why) => return failed(id, lane.steps.get(at), &why),
            Outcome::Retry(why) => {
                // An overloaded node may be unable to complete a long round in time.
                self.commands_max = self.commands_max.min(RETRIED_COMMANDS_MIN.max(count / 2));
                self.has_large_batches = false;
                return Ok(Some(why));
            }
        };
        self.bytes -= lane.remove(done);
        if lane.steps.is_empty() {
            self.waiting.remove(&id);
        }
        Ok(None)
    }

    /// Deletes the chosen keys with a prefix, expired ones too, as a part of the source's present
    /// command. A resumed loader finds other keys, so all the deletions have one position.
    pub(crate) fn clear_prefix(
        &mut self,
        (keyspace, prefix): (Keyspace, &Bytes),
        chooses: impl Fn(&[u8]) -> bool,
    ) -> Result<()> {
        self.flush()?;
        let records = self.records;
        scan_prefix(&records, (keyspace, prefix), |page| {
            // A copy frees the value, with which the key shares its memory.
            let keys = page
                .iter()
                .map(|it| Bytes::copy_from_slice(&client_key(&it.key)));
            for key in keys.filter(|key| chooses(key)) {
                self.clear_key(keyspace, key)?;
            }
            Ok(ControlFlow::Continue(()))
        })?;
        self.flush()
    }

    /// Drops the indexes that cover only keys with a prefix, as [`Loader::clear_prefix`] does.
    pub(crate) fn clear_indexes(&mut self, keyspace: Keyspace, prefix: &[u8]) -> Result<()> {
        self.flush()?;
        for index in indexes_of(&self.records, keyspace)? {
            if index.is_within(prefix) {
                self.add(
                    self.lane_of(keyspace, prefix),
                    Some(index::unload(index.name)),
                    true,
                )?;
            }
        }
        self.flush()
    }

    /// Deletes one key as [`Loader::clear_prefix`] does, without flushing.
    pub fn clear_key(&mut self, keyspace: Keyspace, key: Bytes) -> Result<()> {
        let id = self.lane_of(keyspace, &key);
        self.add(id, Some(vec!["DEL".into(), key]), true)
    }

    /// Flushes, and then moves a marker that belongs to no commands.
    pub(crate) fn mark(&mut self, id: LaneId, position: u128) -> Result<()> {
        self.flush()?;
        let own = std::mem::replace(&mut self.position, position);
        self.add(id, None, false)?;
        self.position = own;
        self.flush()
    }

    /// The position of a marker.
    pub(crate) fn read_marker(&self, id: LaneId) -> Result<u128> {
        let batch = [(id.0, self.empty_batch(id, Some((u128::MAX, u128::MAX))))];
        let mut attempt = 0;
        loop {
            attempt += 1;
            match &self.run(&batch)?[0] {
                Outcome::Elsewhere(position) => return Ok(*position),
                Outcome::Retry(why) => self.records.cluster.back_off(attempt, why)?,
                other => return refuse(format!("a marker cannot be read: {other:?}")),
            }
        }
    }

    /// The lanes that it has had commands for.
    pub(crate) fn lanes(&self) -> impl Iterator<Item = LaneId> {
        self.lanes.keys().copied()
    }

    /// Deletes markers. A first batch that is still on its way could then run again, so the load
    /// needs a new ID before any other key is written.
    pub(crate) fn delete_markers(&self, mut ids: Vec<LaneId>) -> Result<()> {
        let mut attempts = 0;
        while !ids.is_empty() {
            let sent = ids.split_off(ids.len().saturating_sub(ITEMS_MAX));
            let batches = sent.iter().map(|id| (id.0, self.empty_batch(*id, None)));
            let mut failure = None;
            for (id, outcome) in sent.iter().zip(self.run(&batches.collect::<Vec<_>>())?) {
                if outcome != Outcome::Applied {
                    ids.push(*id);
                    failure = Some(format!("a marker was not deleted: {outcome:?}"));
                }
            }
            attempts = failure.as_ref().map_or(0, |_| attempts + 1);
            failure.map_or(Ok(()), |why| self.records.cluster.back_off(attempts, &why))?;
        }
        Ok(())
    }
}

fn failed<T>((keyspace, ..): LaneId, step: Option<&Step>, why: &str) -> Result<T> {
    let command = step.and_then(|step| step.command.as_ref());
    let words = command.map_or(&[][..], |command| command.words());
    let is_on_index = words.first().is_some_and(|name| name == index::LOAD);
    let words = words.iter().take(2 + usize::from(is_on_index));
    let words = words.map(|word| shown(word)).collect::<Vec<_>>().join(" ");
    let keyspace = crate::keyspace_name(keyspace);
    refuse(format!("the command {words} failed in {keyspace}: {why}"))
}
