//! Judging: what a record that comes in does, before anything is written.
//!
//! Four questions, in this order, about a record of epoch `e` in partition `p`, and the current
//! record of its key:
//!
//! 1. **Is `e` settled in `p`?** Then the record comes in only if it, or something newer, is there
//!    already; and it changes nothing. Whatever is missing below the watermark was deleted or
//!    overwritten, everywhere. For a partition that is being filled by a stream,
//!    what its source had settled counts as settled for everybody but the stream. One thing passes:
//!    what a majority of replicas with exactly the same past holds and this one has lost
//!    ([`Purpose::Rebuild`]; the `scrub` module proves why).
//! 2. **Is `e` closed, and is this a client's write or a hint?** Then only the very version that is
//!    there is answered as done. Closed is thereby *sealed*: what no replica holds can no
//!    longer come in; repair and sync bring what some replica holds.
//! 3. **Was a vote promised that nothing so old comes in?** Then a record that would win does not.
//!    Nor does one that would come right behind the present record: that place is kept for whoever
//!    has stored this one ([`is_reserved`]).
//!    While its key is tied to others by a vote, no plain write and no other vote comes in at all.
//!    Nor does a single record that is copied to a complete replica. It may be a plain write that
//!    the vote has not seen, and readers would get that write without the vote's earlier result.
//! 4. **Does it win**, by the merge law? A winner is written with its row. A loser leaves its row
//!    alone, unless a memtable has that row or a greater one.
//!
//! A copied record of a database wins only in the [order](super::order) of its batches.
//!
//! What a vote on several keys has stored comes in whole: if one of its records does not win, none
//! is written ([`Joint`]). So it does if it comes from another replica that does not know whether
//! the vote is decided.
//!
//! If the current record cannot be read, a record still wins that is newer than everything which
//! has ever reached the engine. Batches come in their order, so a record of one has only to be
//! newer than what has come in other ways. Any other is refused ([`Merged::Unreadable`]).
//!
//! Judging reads no run file. A winner needs none (see [`crate::epoch_index`], invariant 3), and a
//! row that is written twice counts once. Hashing is left to the flush, except for a record that
//! replaces one of the same epoch in an older table.

use std::cmp::Ordering;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use mds_types::database::database_of;
use mds_types::limits::KEY_BYTES_MAX;
use mds_types::prefetch::prefetch;
use mds_types::slot::{partition_of, slot_of};
use mds_types::{
    Body, Collection, Epoch, Hlc, Kind, PartitionId, Record, StampKind, Version, planted,
};

use super::acceptor::intents::Intent;
use super::order::is_early;
use super::shared::{BRIEF_BYTES_MAX, Counter, Shared};
use super::{Describe, Merged, PartitionState, Promises, Purpose, RowMerged, StoreError, Tables};
use crate::cache::Ticket;
use crate::epoch_index::IndexChange;
use crate::keys::bucket_of;
use crate::ledger::{Ledger, NeededRows, has_passed};
use crate::prefetch::GROUP_KEYS;
use crate::row::{Rank, row_hash};
use crate::stored;
use crate::table::{Entry, KeyHashing, is_collectable};

/// What is written for a record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum What {
    /// The record, which is its row too.
    Record,
    /// Its row alone, which has this rank.
    RowAlone(Rank),
    /// That it is gone.
    Removal,
}

/// A record that leaves a trace.
pub(super) struct Accepted<'a> {
    /// Of a row alone and a removal only key, version and epoch count.
    pub(super) record: &'a Record,
    pub(super) what: What,
    pub(super) partition: PartitionId,
    pub(super) index: IndexChange,
    /// The version that was current before.
    pub(super) replaced: Option<Version>,
    /// The record that was current before, if it is in a frozen table or in the engine.
    pub(super) beneath: Option<Beneath>,
}

/// A replaced record. A batch of short deletes may replace gigabytes, so it keeps only the values
/// that name pages.
pub(super) struct Beneath {
    pub(super) kind: Kind,
    /// The record, if it [`is_collectable`].
    pub(super) collectable: Option<Box<Record>>,
    /// Its encoded length with its value.
    pub(super) bytes: usize,
}

/// The start of a long value that is kept of a replaced record. It has a collection's header.
const HEAD_BYTES: usize = 32;

impl Beneath {
    fn of(mut record: Record, describe: Option<Describe>) -> Beneath {
        let kind = record.kind();
        let bytes = record.encoded_len();
        if let Some(head) = head_of(&record, describe) {
            record.body = head;
            // The key shares the memory of the value.
            record.key = Bytes::copy_from_slice(&record.key);
        }
        Beneath {
            kind,
            collectable: is_collectable(&record).then(|| Box::new(record)),
            bytes,
        }
    }
}

/// The part of a long body that says as much as all of it. `None` if all of it is needed.
fn head_of(record: &Record, describe: Option<Describe>) -> Option<Body> {
    match &record.body {
        Body::Value(value) | Body::Collection(_, value) if value.len() <= KEY_BYTES_MAX => None,
        Body::Tombstone => None,
        Body::Value(_) => Some(Body::Value(Bytes::new())),
        Body::Collection(Collection::Page, _) => {
            Some(Body::Collection(Collection::Page, Bytes::new()))
        }
        Body::Collection(collection, value) => {
            let describe = describe?;
            let head = Bytes::copy_from_slice(&value[..HEAD_BYTES]);
            let head = Body::Collection(*collection, head);
            let facts = describe(&record.key, &record.body, record.expires_at_ms);
            let is_enough = facts.unowned_trees == 0
                && facts == describe(&record.key, &head, record.expires_at_ms);
            is_enough.then_some(head)
        }
    }
}

/// A compressed string in the engine, whose value a merge does not need.
struct Unexpanded {
    version: Version,
    epoch: Epoch,
    plain_bytes: usize,
}

impl Unexpanded {
    /// `None` if the stored record has to be decoded. Its digest counts at the same version and in
    /// the same epoch, and a collectable record goes to the caller of the merge.
    fn of(value: &Bytes, arriving: &Record) -> Option<Unexpanded> {
        if !stored::is_compressed(value) {
            return None;
        }
        let header = stored::decode_header(value.clone()).ok()?;
        let is_enough = header.key == arriving.key
            && header.kind() == Kind::Value
            && header.version != arriving.version
            && header.epoch != arriving.epoch
            && !is_collectable(&header);
        is_enough.then(|| Unexpanded {
            version: header.version,
            epoch: header.epoch,
            plain_bytes: stored::plain_len(value),
        })
    }
}

/// The current record of a key, and where it is.
enum Current<'a> {
    /// In the table that is being written. This much of it is enough, nearly always.
    Active { version: Version, epoch: Epoch },
    /// In an older one.
    Older(Entry),
    /// In the engine, or the cache of what it holds.
    Engine(Record),
    /// In the engine, and only its header was read.
    Unexpanded(Unexpanded),
    /// Earlier in the batch.
    Batch(&'a Record),
    /// In the engine, if there is one, and it cannot be read. Its version is this one at most.
    Unreadable(Version),
}

impl Current<'_> {
    fn version(&self) -> Version {
        match self {
            Current::Active { version, .. } => *version,
            Current::Older(entry) => entry.version,
            Current::Engine(record) => record.version,
            Current::Unexpanded(header) => header.version,
            Current::Batch(record) => record.version,
            Current::Unreadable(at_most) => *at_most,
        }
    }

    fn epoch(&self) -> Epoch {
        match self {
            Current::Active { epoch, .. } => *epoch,
            Current::Older(entry) => entry.epoch,
            Current::Engine(record) => record.epoch,
            Current::Unexpanded(header) => header.epoch,
            Current::Batch(record) => record.epoch,
            // It may be any, so the hashes of all later epochs are rebuilt.
            Current::Unreadable(_) => Epoch(u64::MAX),
        }
    }

    /// Digests the value.
    fn rank(&self, shared: &Shared, key: &[u8]) -> Result<Rank, StoreError> {
        match self {
            Current::Active { .. } => {
                let entry = shared.tables.read().active.get(key).cloned();
                let what = "a record is missing from the active memtable";
                let entry = entry.ok_or_else(|| StoreError::corrupt("table", 0, what))?;
                Ok(shared.decode(&entry)?.rank())
            }
            Current::Older(entry) => Ok(shared.decode(entry)?.rank()),
            Current::Engine(record) => Ok(record.rank()),
            Current::Batch(record) => Ok(record.rank()),
            Current::Unexpanded(_) => {
                let record = shared.get_from_engine(key)?;
                let missing = || StoreError::corrupt("engine", 0, "a record has vanished");
                Ok(record.ok_or_else(missing)?.rank())
            }
            Current::Unreadable(_) => Err(StoreError::corrupt("engine", 0, "unreadable record")),
        }
    }

    /// Whether its row is, or will be, in the table that is being written.
    fn is_in_active(&self) -> bool {
        matches!(self, Current::Active { .. } | Current::Batch(_))
    }
}

/// What the tables say of a key.
enum InTables {
    Active(Version, Epoch),
    Older(Entry),
    /// In the cache or the engine, which have answered without waiting.
    Beneath(Record),
    /// In the engine, which has answered without waiting.
    Unexpanded(Unexpanded),
    /// There is no record of it.
    Gone,
    /// The cache and the engine have to be asked.
    No,
}

/// Records among those of a batch that are all written, or none.
#[derive(Clone, Debug)]
pub(super) struct Joint {
    pub(super) intent: Arc<Intent>,
    /// Their places in the batch; once they are judged, among what is written.
    pub(super) places: Range<usize>,
    /// None of them may come in, whatever they are.
    pub(super) is_barred: bool,
    /// None of them may come in, because a key that their vote has read cannot be read here.
    pub(super) is_unreadable: bool,
    /// Another replica has them so: what is newer here is as good.
    pub(super) is_copied: bool,
}

/// What became of a batch.
#[derive(Default)]
pub(super) struct Judged<'a> {
    /// Of each record.
    pub(super) outcomes: Vec<Merged>,
    /// What is to be written.
    pub(super) accepted: Vec<Accepted<'a>>,
    /// Which of that belongs together.
    pub(super) joints: Vec<Joint>,
}

/// A joint that is being judged.
struct Section<'a> {
    joint: Joint,
    accepted_before: usize,
    /// What its records have taken the place of in the batch.
    replaced: Vec<(&'a [u8], Option<&'a Record>)>,
}

/// What is known of the version of a record that cannot be read.
#[derive(Clone, Copy)]
pub(super) struct Bounds {
    /// No version in the engine is greater.
    pub(super) engine_max: Option<Version>,
    /// A record of a database that is greater has come in a batch.
    pub(super) unbatched_max: Option<Version>,
}

/// Compares each record with what is there: earlier in the batch, in the tables, in the engine.
/// Returns what became of each, and what is to be written, into the table that is active now.
/// `joints` are in the order of their places.
pub(super) fn judge<'a>(
    shared: &Shared,
    promises: &Promises,
    is_acceptor: bool,
    bounds: Bounds,
    merges: impl ExactSizeIterator<Item = (Purpose, &'a Record)> + Clone,
    joints: &[Joint],
) -> Result<Judged<'a>, StoreError> {
    let ledger = shared.ledger.get();
    let ticket = shared.cache.ticket();
    let count = merges.len();
    let in_tables = find_all(shared, merges.clone());
    let mut batch: HashMap<&[u8], &'a Record, KeyHashing> =
        HashMap::with_capacity_and_hasher(if count > 1 { count } else { 0 }, shared.hashing());
    let mut judged = Judged {
        outcomes: Vec::with_capacity(count),
        accepted: Vec::with_capacity(count),
        joints: Vec::new(),
    };
    let mut joints = joints.iter().peekable();
    let mut section: Option<Section<'a>> = None;
    for (index, ((purpose, record), (in_tables, is_tied))) in merges.zip(in_tables).enumerate() {
        if let Some(joint) = joints.next_if(|joint| joint.places.start == index) {
            section = Some(Section {
                joint: joint.clone(),
                accepted_before: judged.accepted.len(),
                replaced: Vec::new(),
            });
        }
        let partition = partition_of(&record.key, shared.options.partition_count);
        let current = match batch.get(&record.key[..]) {
            _ if section.as_ref().is_some_and(|it| it.joint.is_unreadable) => None,
            Some(earlier) => Some(Some(Current::Batch(earlier))),
            None => {
                // The engine has lost it; what is in memory hides that.
                if matches!(purpose, Purpose::Rebuild { .. }) {
                    shared.cache.forget(&record.key);
                }
                let current = current_of(shared, ticket, partition, record, in_tables);
                // The place right behind the unreadable version is reserved.
                let is_below = |max: &Version| max.hlc.0.saturating_add(1) < record.version.hlc.0;
                let overwritten = || {
                    let of_batch = bounds.unbatched_max.filter(|_| purpose == Purpose::Batch);
                    let max = bounds
                        .engine_max
                        .into_iter()
                        .chain(of_batch)
                        .find(is_below)?;
                    Some(Some(Current::Unreadable(max)))
                };
                shared.readable(current)?.or_else(overwritten)
            }
        };
        let arriving = Arriving {
            shared,
            ledger: &ledger,
            purpose,
            record,
            partition,
        };
        let promised = promises
            .get(&record.key)
            .filter(|promise| !has_passed(ledger.partition(partition).settled, promise.epoch));
        let is_clients = matches!(purpose, Purpose::Write | Purpose::Accept { .. });
        let is_copied = matches!(purpose, Purpose::Hint | Purpose::Repair | Purpose::Sync)
            && ledger.partition(partition).state == PartitionState::Held
            && !planted!(SideSpreadsTied);
        let is_kept_out = match &section {
            Some(section) => section.joint.is_barred,
            None => is_tied && (is_clients || is_copied) && !planted!(PlainPassesTie),
        };
        let is_barred = is_kept_out
            || promised.is_some_and(|promise| record.version < promise.ballot)
            || is_acceptor
                && current
                    .iter()
                    .flatten()
                    .any(|current| is_reserved(current.version(), record.version))
                && !has_committed_batch(shared, &record.key);
        let is_barred = is_barred && purpose != Purpose::Batch;
        let verdict = match current {
            Some(current) => shared.readable(arriving.judge(current, is_barred))?,
            None => None,
        };
        let (outcome, written) = verdict.unwrap_or((Merged::Unreadable, None));
        judged.outcomes.push(outcome);
        if let Some(written) = written {
            if written.what == What::Record && count > 1 {
                let replaced = batch.insert(&record.key, record);
                if let Some(section) = &mut section {
                    section.replaced.push((&record.key, replaced));
                }
            }
            judged.accepted.push(written);
        }
        if section
            .as_ref()
            .is_some_and(|section| section.joint.places.end == index + 1)
            && let Some(section) = section.take()
        {
            judged.end_joint(section, &mut batch);
        }
    }
    Ok(judged)
}

/// The current record of each key, unless that is large or unreadable, and whether the key has a
/// write intent. The reads of the disk overlap.
///
/// Nothing enters the tables but through this thread, and the flusher moves records down only: what
/// is not in the tables now is in the engine, or nowhere.
fn find_all<'a>(
    shared: &Shared,
    mut merges: impl ExactSizeIterator<Item = (Purpose, &'a Record)> + Clone,
) -> Vec<(InTables, bool)> {
    let mut found = Vec::with_capacity(merges.len());
    let mut cold = Vec::new();
    while merges.len() > 0 {
        let (group, first) = (merges.clone().take(GROUP_KEYS), found.len());
        for (_, record) in merges.by_ref().take(GROUP_KEYS) {
            prefetch(&record.key[..]);
            record.value().inspect(|value| prefetch(&value[..]));
        }
        {
            let tables = shared.tables.read();
            let keys = group.clone().map(|(_, record)| &record.key[..]);
            shared.prefetch(&tables, keys.clone());
            found.extend(keys.map(|key| (tables.find(key), tables.intents.holds(key))));
        }
        for (index, (purpose, record)) in (first..).zip(group) {
            let (in_tables, _) = &mut found[index];
            if matches!(in_tables, InTables::No) && !matches!(purpose, Purpose::Rebuild { .. }) {
                match find_beneath(shared, record) {
                    Some(beneath) => *in_tables = beneath,
                    None if shared.options.has_read_threads => cold.push((index, record)),
                    None => {}
                }
            }
            if cold.len() == shared.options.reads_in_flight {
                find_cold(shared, std::mem::take(&mut cold), &mut found);
            }
        }
    }
    find_cold(shared, cold, &mut found);
    found
}

/// Reads the keys of these records from the disk. Each has its index in `found`.
fn find_cold(shared: &Shared, cold: Vec<(usize, &Record)>, found: &mut [(InTables, bool)]) {
    // A single key has no read to overlap with.
    if cold.len() < 2 {
        return;
    }
    let values = shared.engine_values(cold.iter().map(|(_, record)| &record.key[..]));
    for ((index, record), value) in cold.iter().zip(values) {
        let is_brief = |value: &Bytes| stored::plain_len(value) <= BRIEF_BYTES_MAX;
        if let Some(value) = value.filter(|value| value.iter().all(is_brief)) {
            shared.add(Counter::EngineGets, 1);
            found[*index].0 = in_engine(shared, record, value).unwrap_or(InTables::No);
        }
    }
}

/// Asks the cache and the engine, without waiting. A record that is about to be replaced is not put
/// into the cache.
fn find_beneath(shared: &Shared, arriving: &Record) -> Option<InTables> {
    let key = &arriving.key[..];
    if let Some(record) = shared.get_from_cache(key) {
        return Some(InTables::Beneath(record));
    }
    let partition = partition_of(key, shared.options.partition_count);
    let value = shared.engine_value_without_waiting(partition, key, BRIEF_BYTES_MAX)?;
    in_engine(shared, arriving, value)
}

/// What the engine's answer says of a key. `None` if it cannot be decoded.
fn in_engine(shared: &Shared, arriving: &Record, value: Option<Bytes>) -> Option<InTables> {
    let Some(value) = value else {
        return Some(InTables::Gone);
    };
    Some(match Unexpanded::of(&value, arriving) {
        Some(header) => InTables::Unexpanded(header),
        None => InTables::Beneath(shared.decode_engine(&arriving.key, value).ok()?),
    })
}

impl<'a> Judged<'a> {
    /// All records of a joint are judged: if one does not come in, none does.
    fn end_joint(
        &mut self,
        section: Section<'a>,
        batch: &mut HashMap<&'a [u8], &'a Record, KeyHashing>,
    ) {
        let Section {
            joint,
            accepted_before,
            replaced,
        } = section;
        let outcomes = &mut self.outcomes[joint.places.clone()];
        let is_there = |outcome: &Merged| match outcome {
            Merged::Superseded => joint.is_copied,
            outcome => outcome.is_there(),
        };
        if outcomes.iter().all(is_there) {
            let places = accepted_before..self.accepted.len();
            self.joints.push(Joint { places, ..joint });
            return;
        }
        for outcome in outcomes.iter_mut().filter(|outcome| is_there(outcome)) {
            *outcome = Merged::Promised;
        }
        self.accepted.truncate(accepted_before);
        for (key, before) in replaced.into_iter().rev() {
            match before {
                Some(record) => batch.insert(key, record),
                None => batch.remove(key),
            };
        }
    }
}

/// Whether a version lies between the present one and its successor. That place is kept: a vote
/// whose result is on a majority may store its next one there without asking for promises, because
/// each of that majority has given them with this rule. No round continues from a plain write, so
/// nothing is reserved behind one.
pub(super) fn is_reserved(present: Version, version: Version) -> bool {
    if present.hlc.is(StampKind::PlainWrite) {
        return false;
    }
    let successor = Version {
        hlc: Hlc(present.hlc.0.saturating_add(1)),
        node: present.node,
    };
    present < version && version < successor && !planted!(NothingReserved)
}

/// Whether the key is in a database with a committed batch. No Paxos round can succeed there any
/// more, so none would ever use a reserved place, or free it.
fn has_committed_batch(shared: &Shared, key: &[u8]) -> bool {
    let tables = shared.tables.read();
    let acceptor = database_of(key).and_then(|_| tables.acceptors.get(&slot_of(key)));
    acceptor.is_some_and(|it| it.applied().number > 0)
}

/// Judges rows that another replica has, the records of which it may not have any more: `headers`
/// have their keys, versions and epochs, `ranks` what decides.
pub(super) fn judge_rows<'a>(
    shared: &Shared,
    headers: &'a [Record],
    ranks: &[Rank],
) -> Result<(Vec<RowMerged>, Vec<Accepted<'a>>), StoreError> {
    let ledger = shared.ledger.get();
    let ticket = shared.cache.ticket();
    let mut outcomes = Vec::with_capacity(headers.len());
    let mut accepted: Vec<Accepted<'a>> = Vec::new();
    for (header, rank) in headers.iter().zip(ranks) {
        let partition = partition_of(&header.key, shared.options.partition_count);
        let arriving = Arriving {
            shared,
            ledger: &ledger,
            purpose: Purpose::Sync,
            record: header,
            partition,
        };
        let in_tables = shared.tables.read().find(&header.key);
        let verdict = current_of(shared, ticket, partition, header, in_tables)
            .and_then(|current| arriving.judge_row(*rank, current.as_ref()));
        let (outcome, row) = shared
            .readable(verdict)?
            .unwrap_or((RowMerged::Unreadable, None));
        outcomes.push(outcome);
        accepted.extend(row);
    }
    Ok((outcomes, accepted))
}

/// The current record of a key, which is not in the batch.
fn current_of<'a>(
    shared: &Shared,
    ticket: Ticket,
    partition: PartitionId,
    arriving: &Record,
    in_tables: InTables,
) -> Result<Option<Current<'a>>, StoreError> {
    match in_tables {
        InTables::Gone => Ok(None),
        InTables::Active(version, epoch) => Ok(Some(Current::Active { version, epoch })),
        InTables::Older(entry) => Ok(Some(Current::Older(entry))),
        InTables::Beneath(record) => Ok(Some(Current::Engine(record))),
        InTables::Unexpanded(header) => Ok(Some(Current::Unexpanded(header))),
        InTables::No => {
            let key = &arriving.key[..];
            if let Some(record) = shared.get_from_cache(key) {
                return Ok(Some(Current::Engine(record)));
            }
            let Some(value) = shared.engine_value(partition, key)? else {
                return Ok(None);
            };
            Ok(Some(match Unexpanded::of(&value, arriving) {
                Some(header) => Current::Unexpanded(header),
                None => Current::Engine(shared.decode_and_cache(ticket, partition, key, value)?),
            }))
        }
    }
}

impl Tables {
    fn find(&self, key: &[u8]) -> InTables {
        if let Some(entry) = self.active.get(key) {
            return match entry.gone {
                true => InTables::Gone,
                false => InTables::Active(entry.version, entry.epoch),
            };
        }
        match self.get_older(key) {
            Some(entry) if entry.gone => InTables::Gone,
            Some(entry) => InTables::Older(entry.clone()),
            None => InTables::No,
        }
    }
}

/// A record that is being judged.
struct Arriving<'a, 'b> {
    shared: &'b Shared,
    ledger: &'b Ledger,
    purpose: Purpose,
    record: &'a Record,
    partition: PartitionId,
}

impl<'a> Arriving<'a, '_> {
    fn judge(
        &self,
        current: Option<Current<'_>>,
        is_barred: bool,
    ) -> Result<(Merged, Option<Accepted<'a>>), StoreError> {
        let order = self.order(current.as_ref())?;
        if let Some(refusal) = self.refusal(order, current.as_ref()) {
            return Ok((refusal, None));
        }
        match (order, current) {
            (Ordering::Greater, _) if is_barred && !planted!(PromisePassed) => {
                Ok((Merged::Promised, None))
            }
            (Ordering::Greater, _)
                if is_early(self.shared, self.ledger, self.purpose, self.record) =>
            {
                Ok((Merged::Early, None))
            }
            (Ordering::Greater, current) => {
                let index = self.change_of_winner(current.as_ref())?;
                let beneath = |record| Beneath::of(record, self.shared.options.describe);
                let accepted = Accepted {
                    replaced: current
                        .as_ref()
                        .filter(|it| !matches!(it, Current::Unreadable(_)))
                        .map(Current::version),
                    beneath: match current {
                        Some(Current::Older(entry)) => entry.record().ok().map(beneath),
                        Some(Current::Engine(record)) => Some(beneath(record)),
                        Some(Current::Unexpanded(header)) => Some(Beneath {
                            kind: Kind::Value,
                            collectable: None,
                            bytes: header.plain_bytes,
                        }),
                        Some(
                            Current::Active { .. } | Current::Batch(_) | Current::Unreadable(_),
                        )
                        | None => None,
                    },
                    ..self.accept(What::Record, index)
                };
                Ok((Merged::Applied, Some(accepted)))
            }
            (Ordering::Less, Some(current)) => {
                let rank = || self.record.rank();
                Ok((Merged::Superseded, self.row_alone(rank, &current)?))
            }
            (Ordering::Less | Ordering::Equal, _) => Ok((Merged::Same, None)),
        }
    }

    /// A row may come in if its version, or a newer one, is there.
    fn judge_row(
        &self,
        rank: Rank,
        current: Option<&Current<'_>>,
    ) -> Result<(RowMerged, Option<Accepted<'a>>), StoreError> {
        if !self.ledger.partition(self.partition).is_indexed() {
            return Ok((RowMerged::NotHere, None));
        }
        if !self.leaves_rows() {
            return Ok((RowMerged::Settled, None));
        }
        let Some(current) = current else {
            return Ok((RowMerged::RecordMissing, None));
        };
        let is_there = match self.record.version.cmp(&current.version()) {
            Ordering::Equal => rank <= self.rank_of(current)?,
            order => order == Ordering::Less,
        };
        if !is_there {
            return Ok((RowMerged::RecordMissing, None));
        }
        let row = self.row_alone(|| rank, current)?;
        Ok((RowMerged::Present, row))
    }

    /// The merge law, against what is there.
    fn order(&self, current: Option<&Current<'_>>) -> Result<Ordering, StoreError> {
        let Some(current) = current else {
            return Ok(Ordering::Greater);
        };
        planted!(MergeByArrival => return Ok(Ordering::Greater));
        match self.record.version.cmp(&current.version()) {
            Ordering::Equal => Ok(self.record.rank().cmp(&self.rank_of(current)?)),
            order => Ok(order),
        }
    }

    /// Why the record may not come in, if so.
    fn refusal(&self, order: Ordering, current: Option<&Current<'_>>) -> Option<Merged> {
        let (ledger, epoch) = (self.ledger, self.record.epoch);
        if let Purpose::Rebuild { settled, chain } = self.purpose {
            return self.refusal_of_rebuild(order, current, (settled, chain));
        }
        if epoch >= ledger.free_from && !ledger.is_some_away {
            return None;
        }
        let entry = ledger.partition(self.partition);
        if !entry.is_indexed() {
            return Some(Merged::NotHere);
        }
        let watermark = match self.purpose {
            Purpose::Sync => entry.settled,
            // A rebuild was dealt with above.
            Purpose::Write
            | Purpose::Accept { .. }
            | Purpose::Batch
            | Purpose::Hint
            | Purpose::Repair
            | Purpose::Rebuild { .. } => entry.no_new_rows(),
        };
        if has_passed(watermark, epoch) {
            planted!(MergesBelowWatermark => return None);
            return (order == Ordering::Greater).then_some(Merged::Settled);
        }
        let is_clients = matches!(
            self.purpose,
            Purpose::Write | Purpose::Accept { .. } | Purpose::Hint
        );
        let is_sealed =
            is_clients && has_passed(ledger.closed, epoch) && !planted!(ClosedEpochOpen);
        let is_there = order != Ordering::Greater
            && current.is_some_and(|current| current.version() == self.record.version);
        (is_sealed && !is_there).then_some(Merged::EpochClosed)
    }

    /// Why a record that this replica is said to have lost below its watermark may not come in, if
    /// so. The law is proved in the `scrub` module: both have exactly the same past, and the record
    /// is alive, or takes the place of something smaller, which cannot be there but by damage.
    fn refusal_of_rebuild(
        &self,
        order: Ordering,
        current: Option<&Current<'_>>,
        (settled, chain): (Epoch, u128),
    ) -> Option<Merged> {
        let entry = self.ledger.partition(self.partition);
        if entry.state != PartitionState::Held {
            return Some(Merged::NotHere);
        }
        let is_same_past = (entry.settled, entry.chain) == (settled, chain);
        let is_of_it = has_passed(entry.settled, self.record.epoch)
            && (is_same_past || planted!(RebuildResurrects));
        let says_something = self.record.kind() != Kind::Tombstone || current.is_some();
        let is_lost = is_of_it && says_something;
        (order == Ordering::Greater && !is_lost).then_some(Merged::Settled)
    }

    /// Whether rows of the record's epoch are still taken.
    fn leaves_rows(&self) -> bool {
        let epoch = self.record.epoch;
        let needed = || self.ledger.partition(self.partition).needed_rows(epoch);
        epoch >= self.ledger.free_from || needed() == NeededRows::All
    }

    /// What its row does to the hashes in memory, beyond being in the active table now.
    ///
    /// Where no record of the key is current, its row is new, unless a disk has lost the record: a
    /// collected version lies below the floor of all epochs that may still have rows, so a row of
    /// its key in one of them would be greater, and current. After such a loss the row counts
    /// twice; the scrub finds that too, and has the hashes rebuilt.
    fn change_of_winner(&self, current: Option<&Current<'_>>) -> Result<IndexChange, StoreError> {
        let epoch = self.record.epoch;
        let Some(current) = current.filter(|_| epoch >= self.ledger.free_from) else {
            return Ok(self.change_in_closed(current.map_or(epoch, Current::epoch)));
        };
        match epoch.cmp(&current.epoch()) {
            Ordering::Less => Ok(IndexChange::Forget {
                to: current.epoch(),
            }),
            Ordering::Equal if !current.is_in_active() => Ok(IndexChange::Replaces {
                bucket: self.bucket(),
                hash: self.hash(self.rank_of(current)?),
            }),
            Ordering::Equal | Ordering::Greater => Ok(IndexChange::Nothing),
        }
    }

    /// What a merge does to the index of an epoch that may be closed: what is known of that is not
    /// kept up to date.
    fn change_in_closed(&self, current: Epoch) -> IndexChange {
        let epoch = self.record.epoch;
        let is_known_to_change = self.leaves_rows() && epoch < self.ledger.free_from;
        // Even a record that leaves no row: there may be rows of later epochs than that of what is
        // current now.
        let needed = self.ledger.partition(self.partition).needed_rows(epoch);
        match is_known_to_change || epoch < current {
            true => IndexChange::Forget {
                to: current.max(epoch),
            },
            false if needed.include(self.record.kind()) => IndexChange::Nothing,
            false => IndexChange::NoRow,
        }
    }

    /// The row of a record that has lost to one of another epoch. A run file may have a row of its
    /// key too, so the hashes of the epoch have to be computed from the rows.
    fn row_alone(
        &self,
        rank: impl FnOnce() -> Rank,
        current: &Current<'_>,
    ) -> Result<Option<Accepted<'a>>, StoreError> {
        let record = self.record;
        if current.epoch() == record.epoch || !self.leaves_rows() || planted!(SupersededNotLogged) {
            return Ok(None);
        }
        let rank = rank();
        if self.shared.row_in_tables(record.epoch, &record.key)? >= Some(rank) {
            return Ok(None);
        }
        let index = IndexChange::Forget { to: record.epoch };
        Ok(Some(self.accept(What::RowAlone(rank), index)))
    }

    fn rank_of(&self, current: &Current<'_>) -> Result<Rank, StoreError> {
        current.rank(self.shared, &self.record.key)
    }

    fn accept(&self, what: What, index: IndexChange) -> Accepted<'a> {
        Accepted {
            record: self.record,
            what,
            partition: self.partition,
            index,
            replaced: None,
            beneath: None,
        }
    }

    fn bucket(&self) -> u16 {
        bucket_of(&self.record.key, self.shared.options.bucket_count)
    }

    fn hash(&self, (version, kind, digest): Rank) -> u128 {
        let seed = self.shared.options.row_seed;
        row_hash(seed, &self.record.key, version, digest, kind)
    }
}
