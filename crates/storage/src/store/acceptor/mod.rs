//! The Paxos acceptor: the store's side of prepare, commit and abort.
//!
//! A proposer asks a majority of a key's replicas to promise a ballot and to return their newest
//! record. It computes the next value, and they accept it through the store's normal merge
//! ([`Purpose::Accept`]). This is safe because no record below a promise is stored, however it
//! arrives ([`Merged::Promised`]), and because promises survive a crash.
//!
//! Promises share one WAL sync with the records of their batch: [`Store::prepare`] gives them, and
//! [`Store::sync_promises`] makes them durable.
//!
//! A round on several keys also leaves a write intent ([`intents`]). The acceptor's [`history`]
//! lets a proposer find out whether an earlier attempt was chosen.

pub(super) mod history;
pub(super) mod intents;
pub(super) mod promises;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use mds_disk::frame::{FRAME_HEADER_BYTES, FrameEncoder};
use mds_types::limits::FRAME_BYTES_MAX;
use mds_types::slot::partition_of;
use mds_types::{Descent, Epoch, Hlc, PartitionId, Record, Version, planted};

use self::intents::{Intent, Intents};
use self::promises::Promise;
use super::{FsyncPolicy, Merged, PartitionState, Purpose, Store, StoreError, judge};
use crate::ledger::has_passed;
use crate::log::{FramedWriter, PAST_FRAME, PROMISE_FRAME, RELEASE_FRAME, TIE_FRAME};
use crate::prefetch::GROUP_KEYS;
use crate::table::KeyHashing;

/// The most bytes of records in one promise, which has to fit into one frame between nodes.
const HELD_BYTES_MAX: usize = FRAME_BYTES_MAX - 64 * 1024;

/// The bytes that a promise needs for each key besides its record.
const HELD_OVERHEAD_BYTES: usize = 64;

/// The most promises that [`Store::oldest_promises`] reports.
const OLDEST_MAX: usize = 256;

/// The first phase of a Paxos round.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Prepare {
    /// The keys of the round, sorted and without duplicates.
    pub keys: Vec<Bytes>,
    /// No record below this may be stored any more. The result of the round has this version.
    pub ballot: Version,
    /// The epoch of the result.
    pub epoch: Epoch,
    /// The promise should include the ancestors of the records.
    pub wants_lineage: bool,
    /// The round only ends the promises and write intents of earlier ones, so it needs no room.
    pub is_cleanup: bool,
}

/// The answer to a [`Prepare`]. A refusal has changed nothing.
#[derive(Clone, PartialEq, Debug)]
pub enum PrepareReply {
    /// The ballot is promised.
    Promise {
        /// One for each key, in order.
        held: Vec<Held>,
        /// Some of the keys had a write intent of an earlier round.
        had_intent: bool,
    },
    /// Refused: some of the keys share a write intent with these, which the round has to include.
    Intent(Vec<Bytes>),
    /// Refused: a promise or a record is at least as great as the ballot.
    Refused {
        /// The greatest such version.
        top: Version,
    },
    /// Refused: the epoch of the result is closed.
    EpochClosed,
    /// Refused: the partition is not here, too many promises are in force, or a record is
    /// unreadable.
    NotNow,
    /// Refused: the records do not fit into one message.
    TooLarge,
}

/// What an acceptor knows about a key.
#[derive(Clone, PartialEq, Debug)]
pub struct Held {
    /// The newest record.
    pub record: Option<Record>,
    /// The version that it was computed from: its own if that is unknown, none if it only
    /// overwrote.
    pub base: Option<Version>,
    /// Up to this version it is not certain which other versions were ever here.
    pub horizon: Version,
    /// The partition's watermark: of the epochs up to it nothing is missing here.
    pub settled: Epoch,
    /// The known ancestors of the newest record, if the prepare asks for them.
    pub lineage: Vec<Descent>,
}

/// A round whose write intent is still in force, and the records that a replica has at its keys.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Undecided {
    /// The round.
    pub vote: Prepare,
    /// The newest records of its keys, in their order; there may be none of some.
    pub records: Vec<Record>,
}

/// Something that has ended, and that the WAL still shows as in force.
#[derive(Debug)]
pub(super) enum Released {
    /// The write intent of this ballot, which includes the key.
    Intent(Bytes, Version),
    /// All promises on this key.
    Promises(Bytes),
}

impl Store {
    /// Starts to act as a Paxos acceptor. No version that this store has ever held is above this
    /// timestamp.
    ///
    /// # Errors
    /// As [`Store::merge_for`]. The acceptor is enabled all the same.
    pub fn enable_acceptor(&mut self, nothing_above: Hlc) -> Result<(), StoreError> {
        self.shared.check_sound()?;
        if !self.history.begin(nothing_above) {
            return Ok(());
        }
        let mut encoder = self
            .log
            .encoder(FRAME_HEADER_BYTES + history::ENCODED_BYTES);
        if let Some(greatest) = self.history.greatest() {
            // It is short enough for a frame.
            let _ = encoder.push_with(PAST_FRAME, |out| history::put(greatest, out));
        }
        self.append_unsynced(&encoder.finish())
    }

    /// Answers prepares, in order. The promises are in force when it returns. They must not be sent
    /// before [`Store::sync_promises`] has made them durable.
    ///
    /// # Errors
    /// As [`Store::merge_for`]; after one nothing was promised, unless the store is poisoned.
    pub fn prepare(&mut self, prepares: &[Prepare]) -> Result<Vec<PrepareReply>, StoreError> {
        self.shared.check_sound()?;
        let bytes_of = |prepare: &Prepare| match &prepare.keys[..] {
            [key] => promises::frame_bytes(key),
            keys => intents::frame_bytes(keys),
        };
        let bytes = prepares.iter().map(bytes_of).sum::<usize>() + self.released_bytes();
        self.make_room_for_promises(bytes)?;
        let mut encoder = self.log.encoder(bytes);
        self.put_released(&mut encoder);
        // Of two prepares for one key in a group, the later one sees the earlier.
        let mut given = HashMap::with_capacity_and_hasher(
            prepares.len().saturating_sub(1),
            self.shared.hashing(),
        );
        let (mut intents, mut new_intents) = (Intents::new(self.shared.hashing()), Vec::new());
        let mut has_promised = false;
        let mut answers = Vec::with_capacity(prepares.len());
        let mut promised_bytes = 0;
        let keys = prepares.iter().flat_map(|prepare| &prepare.keys);
        self.reader().warm_if_cold(keys);
        for (index, prepare) in prepares.iter().enumerate() {
            if index.is_multiple_of(GROUP_KEYS) {
                let group = prepares[index..].iter().take(GROUP_KEYS);
                let keys = group.filter_map(|it| it.keys.first()).map(|key| &key[..]);
                self.shared.prefetch(&self.shared.tables.read(), keys);
            }
            let is_last = index + 1 == prepares.len();
            if promised_bytes > self.shared.options.promised_bytes_max {
                answers.push(PrepareReply::NotNow);
                continue;
            }
            let answer = self
                .shared
                .readable(self.answer(prepare, &given, &intents))?;
            let answer = answer.unwrap_or(PrepareReply::NotNow);
            if let PrepareReply::Promise { held, .. } = &answer {
                let records = held.iter().filter_map(|held| held.record.as_ref());
                promised_bytes += records.map(Record::encoded_len).sum::<usize>();
                let promise = Promise {
                    ballot: prepare.ballot,
                    epoch: prepare.epoch,
                };
                let pushed = match &prepare.keys[..] {
                    [key] => {
                        let put = |out: &mut _| promises::put(key, promise, out);
                        encoder.push_with(PROMISE_FRAME, put)
                    }
                    _ => {
                        let intent = Arc::new(Intent::of(prepare));
                        if !is_last {
                            intents.insert(&intent);
                        }
                        new_intents.push(intent.clone());
                        encoder.push_with(TIE_FRAME, |out| intents::put(&intent, 0, out))
                    }
                };
                let what = "the keys are too long";
                pushed.map_err(|_| StoreError::Limit { index, what })?;
                has_promised = true;
                if !is_last {
                    given.extend(prepare.keys.iter().map(|key| (&key[..], promise)));
                }
            }
            answers.push(answer);
        }
        if has_promised && !planted!(PromiseForgotten) {
            self.append_unsynced(&encoder.finish())?;
            self.released.clear();
        }
        // In the order of the prepares, so that each promise replaces the one before it.
        for (prepare, answer) in prepares.iter().zip(&answers) {
            if let PrepareReply::Promise { .. } = answer {
                let promise = Promise {
                    ballot: prepare.ballot,
                    epoch: prepare.epoch,
                };
                for key in &prepare.keys {
                    // The key must not keep its whole input buffer alive.
                    self.promises.give(Bytes::copy_from_slice(key), promise);
                }
            }
        }
        new_intents.sort_by_key(|intent| intent.ballot);
        for intent in &new_intents {
            self.shared.tables.write().intents.insert(intent);
        }
        Ok(answers)
    }

    /// `given` and `intents` come from the same group, and are not in force yet.
    fn answer(
        &self,
        prepare: &Prepare,
        given: &HashMap<&[u8], Promise, KeyHashing>,
        intents: &Intents,
    ) -> Result<PrepareReply, StoreError> {
        let ledger = self.shared.ledger.get();
        if has_passed(ledger.closed, prepare.epoch) {
            return Ok(PrepareReply::EpochClosed);
        }
        let segment_bytes_max = self.shared.options.segment_bytes_max;
        // Full replicas with different keys would otherwise refuse each other's cleanup forever.
        let has_room =
            prepare.is_cleanup || (self.promises).have_room_for(&prepare.keys, segment_bytes_max);
        if !has_room {
            return Ok(PrepareReply::NotNow);
        }
        let mut held = Vec::with_capacity(prepare.keys.len());
        let (mut others, mut seen) = (BTreeSet::new(), BTreeSet::new());
        let (mut top, mut is_refused, mut had_intent) = (Version::default(), false, false);
        let mut held_bytes = 0;
        for key in &prepare.keys {
            let partition = partition_of(key, self.shared.options.partition_count);
            let entry = ledger.partition(partition);
            if matches!(entry.state, PartitionState::Wiping | PartitionState::Absent) {
                return Ok(PrepareReply::NotNow);
            }
            let in_force = self.shared.tables.read().intents.get(key).cloned();
            if let Some(intent) = intents.get(key).cloned().or(in_force) {
                had_intent = true;
                let is_other = |other: &&Bytes| prepare.keys.binary_search(other).is_err();
                if seen.insert(intent.ballot) {
                    others.extend(intent.keys.iter().filter(is_other).cloned());
                }
            }
            let record = self.reader().get(key)?;
            let newest = record.as_ref().map(|record| record.version);
            let promised = given.get(&key[..]).copied().or(self.promises.get(key));
            let promised = promised.map(|promise| promise.ballot);
            let is_reserved =
                newest.is_some_and(|newest| judge::is_reserved(newest, prepare.ballot));
            // A prepare with exactly the promised ballot is a duplicate, and succeeds.
            is_refused |=
                newest >= Some(prepare.ballot) || promised > Some(prepare.ballot) || is_reserved;
            top = top.max(newest.max(promised).unwrap_or_default());
            held_bytes += record
                .as_ref()
                .map_or(0, |record| record.encoded_len() + HELD_OVERHEAD_BYTES);
            if held_bytes > HELD_BYTES_MAX {
                // There will be no promise, so the other records need not stay in memory.
                continue;
            }
            held.push(Held {
                base: newest.and_then(|newest| self.history.base_of(key, newest)),
                horizon: self.history.horizon_of(key),
                settled: entry.settled,
                lineage: match prepare.wants_lineage {
                    true => self.history.lineage_of(key),
                    false => Vec::new(),
                },
                record,
            });
        }
        if !others.is_empty() && !planted!(OneKeyPassesTie) {
            return Ok(PrepareReply::Intent(others.into_iter().collect()));
        }
        if is_refused {
            return Ok(PrepareReply::Refused { top });
        }
        match held_bytes > HELD_BYTES_MAX {
            // Otherwise the keys would get an intent that no round can resolve.
            true => Ok(PrepareReply::TooLarge),
            false => Ok(PrepareReply::Promise { held, had_intent }),
        }
    }

    /// A round on several keys is committed, which ends its write intent. The promise stays,
    /// because older records may still be on their way.
    pub fn commit_intent(&mut self, key: &Bytes, ballot: Version) {
        // The round's record has ended the promise on each key that it has written.
        let is_stored = |key: &[u8]| self.promises.get(key).is_none();
        if self
            .shared
            .tables
            .write()
            .intents
            .release(key, ballot, is_stored)
        {
            self.released.push(Released::Intent(key.clone(), ballot));
            planted!(ReleaseForgetsPromise => self.promises.abort(key, ballot));
        }
    }

    /// The write intents: their ballots, and the first key of each.
    pub fn intents(&self) -> Vec<(Version, Bytes)> {
        let tables = self.shared.tables.read();
        let intents = tables.intents.iter();
        let firsts =
            intents.filter_map(|intent| Some((intent.ballot, intent.keys.first()?.clone())));
        firsts.collect()
    }

    /// The ballots and keys of the oldest promises, if so many are in force that new ones may soon
    /// find no room. Some may belong to abandoned rounds.
    pub fn oldest_promises(&self) -> Vec<(Version, Bytes)> {
        let segment_bytes_max = self.shared.options.segment_bytes_max;
        self.promises.oldest(segment_bytes_max, OLDEST_MAX)
    }

    /// How much of the room for promises is used. At 100, prepares of further keys are refused.
    pub fn promise_room_used_percent(&self) -> u64 {
        let segment_bytes_max = self.shared.options.segment_bytes_max;
        self.promises.room_used_percent(segment_bytes_max)
    }

    /// Bytes that [`Store::put_released`] appends.
    pub(super) fn released_bytes(&self) -> usize {
        let frame_bytes = |released: &Released| match released {
            Released::Intent(key, _) => intents::release_frame_bytes(key),
            Released::Promises(key) => promises::frame_bytes(key),
        };
        self.released.iter().map(frame_bytes).sum()
    }

    /// Appends to the WAL which intents and promises have ended. This may happen at any time before
    /// the next promise is appended.
    pub(super) fn put_released(&self, encoder: &mut FrameEncoder) {
        for released in &self.released {
            // The key was short enough for the frame of the intent or the promise.
            let _ =
                match released {
                    Released::Intent(key, ballot) => encoder
                        .push_with(RELEASE_FRAME, |out| intents::put_release(key, *ballot, out)),
                    Released::Promises(key) => encoder
                        .push_with(PROMISE_FRAME, |out| promises::put(key, Promise::NONE, out)),
                };
        }
    }

    /// Makes the promises durable, according to the fsync policy.
    ///
    /// # Errors
    /// A failure poisons the store.
    pub fn sync_promises(&mut self) -> Result<(), StoreError> {
        match self.shared.options.fsync {
            FsyncPolicy::Always => self.sync(),
            _ => self.shared.check_sound(),
        }
    }

    /// A round has ended without writing, and none of its messages is on its way. Its promises end,
    /// and the promises and intents that they replaced are in force again. The WAL learns of it
    /// with the next append, so a crash may bring the last promises back, which is harmless.
    pub fn abort(&mut self, keys: &[Bytes], ballot: Version) {
        if let [first, _, ..] = keys {
            self.commit_intent(first, ballot);
        }
        let tables = self.shared.tables.read();
        let has_intent = |key: &Bytes| tables.intents.includes(key, ballot);
        for key in keys.iter().filter(|key| !has_intent(key)) {
            let was_promised = self.promises.get(key).is_some();
            self.promises.abort(key, ballot);
            if was_promised && self.promises.get(key).is_none() {
                // The key must not keep its whole input buffer alive.
                let key = Bytes::copy_from_slice(key);
                self.released.push(Released::Promises(key));
            }
        }
    }

    /// A record that was rejected because of a round is below this version, or directly follows it.
    pub fn barrier(&self, key: &[u8]) -> Version {
        let present = self.reader().get(key).ok().flatten();
        let present = present.map(|record| record.version);
        present.max(self.promised(key)).unwrap_or_default()
    }

    /// The ballot that is promised for a key.
    pub fn promised(&self, key: &[u8]) -> Option<Version> {
        self.promises.get(key).map(|promise| promise.ballot)
    }

    /// Whether the store acts as a Paxos acceptor.
    pub fn is_acceptor(&self) -> bool {
        self.history.is_enabled()
    }

    /// Whether an old version is known to have been here, from a hint or a read repair.
    pub fn was_repaired(&self, key: &[u8], version: Version) -> bool {
        self.history.was_repaired(key, version)
    }

    /// Whether it is certain that a version which was refused, or lost, was never here. It never
    /// will be: what is here, or was promised, is greater.
    pub fn never_had(&self, key: &[u8], version: Version) -> bool {
        version > self.history.horizon_of(key) && !self.history.was_repaired(key, version)
    }

    /// Updates the promises and the history after a merge.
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
                self.history.keep(purpose, key, version, replaced);
            }
        }
    }

    /// Drops the promises and intents of settled epochs.
    pub(super) fn drop_settled_promises(&mut self) {
        if self.promises.is_empty() && self.shared.tables.read().intents.is_empty() {
            return;
        }
        let ledger = self.shared.ledger.get();
        let partition_count = self.shared.options.partition_count;
        self.promises.retain(|key, promise| {
            let entry = ledger.partition(partition_of(key, partition_count));
            !has_passed(entry.settled, promise.epoch)
        });
        // An epoch is settled when all replicas hold the same records of it. So the result of such
        // a round is on all of them, or on none.
        self.shared.tables.write().intents.retain(|key, intent| {
            let entry = ledger.partition(partition_of(key, partition_count));
            !has_passed(entry.settled, intent.epoch)
        });
    }

    /// Ends the promises and intents on keys of these partitions, durably.
    pub(super) fn forget_promises(
        &mut self,
        is_one: impl Fn(PartitionId) -> bool,
    ) -> Result<(), StoreError> {
        let count = self.shared.options.partition_count;
        let is_its = |key: &[u8]| is_one(partition_of(key, count));
        // An intent outlasts its promises, which end when its records are stored.
        let has_intent = self.intents().iter().any(|(_, key)| is_its(key));
        if !has_intent && !self.promises.iter().any(|(key, _)| is_its(key)) {
            return Ok(());
        }
        self.promises.retain(|key, _| !is_its(key));
        let mut tables = self.shared.tables.write();
        tables.intents.retain(|key, _| !is_its(key));
        drop(tables);
        // Each WAL segment begins with all that are in force.
        let begun = match self.freeze() {
            Ok(false) => self.replace_segment(),
            begun => begun.map(drop),
        };
        match begun {
            // The segment is replaced as soon as that is possible.
            Err(StoreError::Behind { .. }) => self.cut_pending = true,
            Err(error) if error.shortage().is_some() => self.cut_pending = true,
            begun => return begun,
        }
        Ok(())
    }

    /// A full segment that holds only promises is not worth a flush, and is replaced.
    pub(super) fn make_room_for_promises(&mut self, bytes: usize) -> Result<(), StoreError> {
        if self.make_room(bytes)? || self.segment_bytes() + bytes as u64 <= self.segment_bytes_max()
        {
            return Ok(());
        }
        self.drop_settled_promises();
        self.replace_segment()
    }

    /// Replaces the newest segment, which holds no records, with an empty one.
    fn replace_segment(&mut self) -> Result<(), StoreError> {
        let mut side_files = self.synced_lengths.iter_mut();
        let forgotten = side_files.try_for_each(|file| file.forget(&*self.shared.disk));
        forgotten.map_err(|error| {
            let error = StoreError::io("remove the synced length of the WAL", error);
            self.shared.poison_unless_short(error)
        })?;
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
