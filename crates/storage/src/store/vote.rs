//! The replica's side of votes: what it is asked before a value is computed from another.
//!
//! A vote asks a majority of a key's replicas for their newest record and for the promise to take
//! nothing below its ballot; computes the next value; and stores that under the ballot. What makes
//! it right is that nothing passes a promise, whatever way it comes ([`Merged::Promised`]), and
//! that promises survive a crash.
//!
//! Promises share the sync of the records they come with: [`Store::ask`] gives them, and
//! [`Store::confirm`] makes them good.
//!
//! A vote may be on several keys. They are then tied together until it is decided: see the `ties`
//! module.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use mds_types::limits::FRAME_BYTES_MAX;
use mds_types::slot::partition_of;
use mds_types::{Descent, Epoch, Hlc, PartitionId, Record, Version, planted};

use super::promises::{self, Promise};
use super::ties::{self, Tie, Ties};
use super::{FsyncPolicy, Merged, PartitionState, Purpose, Store, StoreError, judge, past};
use crate::frame::{FRAME_HEADER_BYTES, FrameEncoder};
use crate::ledger::has_passed;
use crate::log::{FramedWriter, PAST_FRAME, PROMISE_FRAME, RELEASE_FRAME, TIE_FRAME};

/// What is here of the keys of a vote, at most: with some bytes more for each it has to fit one
/// frame between nodes.
const HELD_BYTES_MAX: usize = FRAME_BYTES_MAX - 64 * 1024;

/// What is told of each key besides its record takes so much.
const HELD_BYTES_MORE: usize = 64;

/// Promises that are told to be in the way, at most.
const IN_THE_WAY_MAX: usize = 256;

/// A question of a vote.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Ask {
    /// What is voted on. Several keys are sorted, each there once.
    pub keys: Vec<Bytes>,
    /// Nothing below this is to come in any more. What the vote stores has this version.
    pub ballot: Version,
    /// The epoch of that.
    pub epoch: Epoch,
    /// The answer is to say what led to what is here.
    pub wants_lineage: bool,
}

/// The answer to a vote.
#[derive(Clone, PartialEq, Debug)]
pub enum Asked {
    /// Promised. This is here.
    Holds {
        /// Of each key, in their order.
        held: Vec<Held>,
        /// A vote on some of them, which was not known to be decided, had tied them together.
        were_tied: bool,
    },
    /// Refused: some of the keys are tied to these, and have to be voted on with them. Nothing was
    /// done.
    Tied(Vec<Bytes>),
    /// Refused: nothing below this version comes in, and the ballot lies below it or is there
    /// already. Nothing was done.
    Refused {
        /// The version.
        top: Version,
    },
    /// Refused: what the vote would store could not come in, because its epoch is closed. Nothing
    /// was done.
    EpochClosed,
    /// Refused: the partition is not here, too many promises are in force, or the record of a key
    /// cannot be read. Nothing was done.
    NotNow,
    /// Refused: what is here of the keys could not be told in one piece. Nothing was done.
    TooLarge,
}

/// What a replica knows of a key.
#[derive(Clone, PartialEq, Debug)]
pub struct Held {
    /// The newest record.
    pub record: Option<Record>,
    /// What that was computed from: itself, if that is not known; nothing, if it only overwrote.
    pub base: Option<Version>,
    /// Up to here it is not certain which other versions were ever here.
    pub blur: Version,
    /// The partition's watermark: of the epochs up to it nothing is missing here.
    pub settled: Epoch,
    /// What led to the newest record, as far as it is known, if the vote wants to hear it.
    pub lineage: Vec<Descent>,
}

/// A vote on several keys that is not known to be decided, and what a replica has of these.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Undecided {
    /// The vote.
    pub vote: Ask,
    /// The newest records of its keys, in their order; there may be none of some.
    pub records: Vec<Record>,
}

impl Store {
    /// There are votes from now on. Everything that this store has ever held lies at or below this
    /// stamp.
    ///
    /// # Errors
    /// As [`Store::merge_for`]. There are votes all the same.
    pub fn begin_votes(&mut self, nothing_above: Hlc) -> Result<(), StoreError> {
        self.shared.check_sound()?;
        if !self.past.begin(nothing_above) {
            return Ok(());
        }
        let mut encoder = self.log.encoder(FRAME_HEADER_BYTES + past::ENCODED_BYTES);
        if let Some(greatest) = self.past.greatest() {
            // It is short enough for a frame.
            let _ = encoder.push_with(PAST_FRAME, |out| past::put(greatest, out));
        }
        self.append_unsynced(&encoder.finish())
    }

    /// Answers votes, in order. The promises are in force when it returns, and durable, by the
    /// policy, after [`Store::confirm`]: nobody may hear of them before.
    ///
    /// # Errors
    /// As [`Store::merge_for`]; after one nothing was promised, unless the store is poisoned.
    pub fn ask(&mut self, asks: &[Ask]) -> Result<Vec<Asked>, StoreError> {
        self.shared.check_sound()?;
        let bytes_of = |ask: &Ask| match &ask.keys[..] {
            [key] => promises::frame_bytes(key),
            _ => Tie::of(ask).frame_bytes(),
        };
        let bytes = asks.iter().map(bytes_of).sum::<usize>() + self.released_bytes();
        self.make_room_for_promises(bytes)?;
        let mut encoder = self.log.encoder(bytes);
        self.put_released(&mut encoder);
        // Of two questions about one key in a group the later one hears of the earlier.
        let mut given: HashMap<Bytes, Promise> = HashMap::new();
        let mut ties = Ties::default();
        let mut answers = Vec::with_capacity(asks.len());
        for ask in asks {
            let answer = self.shared.readable(self.answer(ask, &given, &ties))?;
            let answer = answer.unwrap_or(Asked::NotNow);
            if let Asked::Holds { .. } = answer {
                let promise = Promise {
                    ballot: ask.ballot,
                    epoch: ask.epoch,
                };
                let pushed = match &ask.keys[..] {
                    [key] => {
                        let put = |out: &mut _| promises::put(key, promise, out);
                        encoder.push_with(PROMISE_FRAME, put)
                    }
                    _ => {
                        let tie = Arc::new(Tie::of(ask));
                        ties.tie(&tie);
                        encoder.push_with(TIE_FRAME, |out| ties::put(&tie, 0, out))
                    }
                };
                let (index, what) = (answers.len(), "the keys are too long");
                pushed.map_err(|_| StoreError::Limit { index, what })?;
                given.extend(ask.keys.iter().map(|key| (key.clone(), promise)));
            }
            answers.push(answer);
        }
        if !given.is_empty() && !planted!(PromiseForgotten) {
            self.append_unsynced(&encoder.finish())?;
            self.released.clear();
        }
        // In the order of the questions, so that each finds beneath it what came before.
        for (ask, answer) in asks.iter().zip(&answers) {
            if let Asked::Holds { .. } = answer {
                let promise = Promise {
                    ballot: ask.ballot,
                    epoch: ask.epoch,
                };
                for key in &ask.keys {
                    // What is kept for long must not hold on to what it came in.
                    self.promises.give(Bytes::copy_from_slice(key), promise);
                }
            }
        }
        for tie in ties.iter() {
            self.shared.tables.write().ties.tie(tie);
        }
        Ok(answers)
    }

    /// `given`, `ties`: promises of the same group, which are not in force yet.
    fn answer(
        &self,
        ask: &Ask,
        given: &HashMap<Bytes, Promise>,
        ties: &Ties,
    ) -> Result<Asked, StoreError> {
        let ledger = self.shared.ledger.get();
        if has_passed(ledger.closed, ask.epoch) {
            return Ok(Asked::EpochClosed);
        }
        let mut held = Vec::with_capacity(ask.keys.len());
        let (mut others, mut seen) = (BTreeSet::new(), BTreeSet::new());
        let (mut top, mut is_refused, mut were_tied) = (Version::default(), false, false);
        for key in &ask.keys {
            let partition = partition_of(key, self.shared.options.partition_count);
            let entry = ledger.partition(partition);
            let segment_bytes_max = self.shared.options.segment_bytes_max;
            if matches!(entry.state, PartitionState::Wiping | PartitionState::Absent)
                || !self.promises.have_room_for(key, segment_bytes_max)
            {
                return Ok(Asked::NotNow);
            }
            let in_force = self.shared.tables.read().ties.get(key).cloned();
            if let Some(tie) = ties.get(key).cloned().or(in_force) {
                were_tied = true;
                let is_other = |other: &&Bytes| ask.keys.binary_search(other).is_err();
                if seen.insert(tie.ballot) {
                    others.extend(tie.keys.iter().filter(is_other).cloned());
                }
            }
            let record = self.reader().get(key)?;
            let newest = record.as_ref().map(|record| record.version);
            let promised = given.get(key).copied().or(self.promises.get(key));
            let promised = promised.map(|promise| promise.ballot);
            let is_reserved = newest.is_some_and(|newest| judge::is_reserved(newest, ask.ballot));
            // The very ballot that was promised is the same question again.
            is_refused |= newest >= Some(ask.ballot) || promised > Some(ask.ballot) || is_reserved;
            top = top.max(newest.max(promised).unwrap_or_default());
            held.push(Held {
                base: newest.and_then(|newest| self.past.base_of(key, newest)),
                blur: self.past.blur_of(key),
                settled: entry.settled,
                lineage: match ask.wants_lineage {
                    true => self.past.lineage_of(key),
                    false => Vec::new(),
                },
                record,
            });
        }
        if !others.is_empty() && !planted!(OneKeyPassesTie) {
            return Ok(Asked::Tied(others.into_iter().collect()));
        }
        if is_refused {
            return Ok(Asked::Refused { top });
        }
        let records = held.iter().filter_map(|held| held.record.as_ref());
        let bytes = records.map(|record| record.encoded_len() + HELD_BYTES_MORE);
        match bytes.sum::<usize>() > HELD_BYTES_MAX {
            // Else the keys would be tied by a vote that nobody can hold.
            true => Ok(Asked::TooLarge),
            false => Ok(Asked::Holds { held, were_tied }),
        }
    }

    /// A vote on several keys is decided: it ties them no more. The promise stays, for what is
    /// older may still be on its way.
    pub fn release(&mut self, key: &Bytes, ballot: Version) {
        // The vote's record has ended its promise on each key that it has stored.
        let is_stored = |key: &[u8]| self.promises.get(key).is_none();
        if self
            .shared
            .tables
            .write()
            .ties
            .release(key, ballot, is_stored)
        {
            self.released.push((key.clone(), ballot));
            planted!(ReleaseForgetsPromise => self.promises.give_back(key, ballot));
        }
    }

    /// The votes on several keys that are not known to be decided: their ballots, and the first key
    /// of each.
    pub fn tied(&self) -> Vec<(Version, Bytes)> {
        let tables = self.shared.tables.read();
        let ties = tables.ties.iter();
        let firsts = ties.filter_map(|tie| Some((tie.ballot, tie.keys.first()?.clone())));
        firsts.collect()
    }

    /// Promises of which some may be left over from votes that were cut short, and which take so
    /// much room that others may soon find none: the oldest, by their ballots, with their keys.
    pub fn promises_in_the_way(&self) -> Vec<(Version, Bytes)> {
        let segment_bytes_max = self.shared.options.segment_bytes_max;
        self.promises.in_the_way(segment_bytes_max, IN_THE_WAY_MAX)
    }

    /// Bytes that [`Store::put_released`] appends.
    pub(super) fn released_bytes(&self) -> usize {
        let keys = self.released.iter();
        keys.map(|(key, _)| ties::release_frame_bytes(key)).sum()
    }

    /// Has the log say which ties are over. Nothing depends on when.
    pub(super) fn put_released(&self, encoder: &mut FrameEncoder) {
        for (key, ballot) in &self.released {
            let put = |out: &mut _| ties::put_release(key, *ballot, out);
            // Its key was short enough when it was tied.
            let _ = encoder.push_with(RELEASE_FRAME, put);
        }
    }

    /// Makes what was promised durable, by the policy.
    ///
    /// # Errors
    /// A failure poisons the store.
    pub fn confirm(&mut self) -> Result<(), StoreError> {
        match self.shared.options.fsync {
            FsyncPolicy::Always => self.sync(),
            _ => self.shared.check_sound(),
        }
    }

    /// A vote has ended without storing anything, and no message of it is on its way: what it was
    /// promised is over, and the promises and ties that it replaced are in force again. A crash may
    /// bring the promise back, which harms nobody.
    pub fn give_back(&mut self, keys: &[Bytes], ballot: Version) {
        if let [first, _, ..] = keys {
            self.release(first, ballot);
        }
        let tables = self.shared.tables.read();
        let stays_tied = |key: &Bytes| tables.ties.get(key).is_some_and(|tie| tie.ballot == ballot);
        for key in keys.iter().filter(|key| !stays_tied(key)) {
            self.promises.give_back(key, ballot);
        }
    }

    /// What was refused for the sake of a vote lies below this, or right behind it.
    pub fn barrier(&self, key: &[u8]) -> Version {
        let present = self.reader().get(key).ok().flatten();
        let present = present.map(|record| record.version);
        present.max(self.promised(key)).unwrap_or_default()
    }

    /// Below which version nothing comes in for a key, if that was promised.
    pub fn promised(&self, key: &[u8]) -> Option<Version> {
        self.promises.get(key).map(|promise| promise.ballot)
    }

    /// Whether there are votes.
    pub fn has_votes(&self) -> bool {
        self.past.is_asked()
    }

    /// Whether a version that is not current is known to have been here, by a side channel.
    pub fn was_brought(&self, key: &[u8], version: Version) -> bool {
        self.past.was_brought(key, version)
    }

    /// Whether it is certain that a version which was refused, or lost, was never here. It never
    /// will be: what is here, or was promised, is greater.
    pub fn never_had(&self, key: &[u8], version: Version) -> bool {
        version > self.past.blur_of(key) && !self.past.was_brought(key, version)
    }

    /// Takes note of what has come in.
    pub(super) fn note_kept<'a>(
        &mut self,
        merges: impl Iterator<Item = (Purpose, &'a Record)>,
        outcomes: &[Merged],
        mut replaced: impl Iterator<Item = Option<Version>>,
    ) {
        for ((purpose, record), outcome) in merges.zip(outcomes) {
            if *outcome == Merged::Applied {
                let (key, version) = (&record.key, record.version);
                let replaced = replaced.next().flatten();
                self.promises.meet(key, version);
                self.past.keep(purpose, key, version, replaced);
            }
        }
    }

    /// Promises that are over make room for others.
    pub(super) fn drop_settled_promises(&mut self) {
        if self.promises.is_empty() && self.shared.tables.read().ties.is_empty() {
            return;
        }
        let ledger = self.shared.ledger.get();
        let partition_count = self.shared.options.partition_count;
        self.promises.retain(|key, promise| {
            let entry = ledger.partition(partition_of(key, partition_count));
            !has_passed(entry.settled, promise.epoch)
        });
        // An epoch is settled when all replicas hold the same of it: whatever such a vote has
        // stored is everywhere, or nowhere.
        self.shared.tables.write().ties.retain(|key, tie| {
            let entry = ledger.partition(partition_of(key, partition_count));
            !has_passed(entry.settled, tie.epoch)
        });
    }

    /// What was promised for keys of these partitions is over, also after a crash.
    pub(super) fn forget_votes(
        &mut self,
        is_one: impl Fn(PartitionId) -> bool,
    ) -> Result<(), StoreError> {
        let count = self.shared.options.partition_count;
        let is_its = |key: &[u8]| is_one(partition_of(key, count));
        if !self.promises.iter().any(|(key, _)| is_its(key)) {
            return Ok(());
        }
        self.promises.retain(|key, _| !is_its(key));
        let mut tables = self.shared.tables.write();
        tables.ties.retain(|key, _| !is_its(key));
        drop(tables);
        // Each segment begins with all that are in force.
        let begun = match self.freeze() {
            Ok(false) => self.begin_anew(),
            begun => begun.map(drop),
        };
        match begun {
            // As soon as that can be done.
            Err(StoreError::Behind { .. }) => self.cut_pending = true,
            Err(error) if error.shortage().is_some() => self.cut_pending = true,
            begun => return begun,
        }
        Ok(())
    }

    /// A segment in which there are only promises is not worth a flush: it begins anew.
    fn make_room_for_promises(&mut self, bytes: usize) -> Result<(), StoreError> {
        if self.make_room(bytes)? || self.log.len() + bytes as u64 <= self.segment_bytes_max() {
            return Ok(());
        }
        self.drop_settled_promises();
        self.begin_anew()
    }

    /// Puts an empty segment in the place of the newest, in which there are no records.
    fn begin_anew(&mut self) -> Result<(), StoreError> {
        let log = FramedWriter::create_with(
            &*self.shared.disk,
            self.log.id(),
            self.shared.options.secret,
            |encoder| self.put_promises(encoder),
        );
        self.log = log
            .map_err(|error| self.shared.poison_unless_short(error))?
            .reserving(self.shared.options.reserve_bytes());
        Ok(())
    }
}
