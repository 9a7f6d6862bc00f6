//! Sums over the records of a keyspace in one partition.
//!
//! Sums wrap around, so the same type also holds a difference, and the order of changes is free.
//!
//! `FLUSHDB` deletes the keys below a timestamp without writing a record. A [`Tally`] therefore has
//! bounds on the timestamps of its keys. If they lie on both sides of a new flush, it is in doubt.
//! That needs a replica which gets later records before it hears of the flush.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes};
use mds_types::database::{
    BASE_DATABASES, DatabaseCount, LIBRARIES, database_of, databases_in, slot_of_database,
};
use mds_types::limits::SLOT_COUNT;
use mds_types::slot::partition_of_slot;
use mds_types::{Body, Collection, Hlc, Kind, PartitionId, Record};

use super::deadlines::{Deadline, IndexEntry};
use super::{Acceptors, Beneath, flushed};
use crate::table::Entry;

/// What only the format of values can tell about a record.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Facts {
    /// When garbage collection has to look at it, in milliseconds since 1970.
    pub deadline_ms: Option<u64>,
    /// The size of the elements that a long collection has in its pages.
    pub bytes_in_pages: u64,
    /// Whether the key itself has a TTL.
    pub has_ttl: bool,
    /// 1 for the page that stands for a tree, and -1 for each tree that a collection names.
    pub unowned_trees: i64,
}

/// Gives the facts of a record from its key, body and expiry. The value of a string or a page may
/// be left out, and any other may be cut short. Its results are stored, so it is part of the
/// format.
pub type Describe = fn(&[u8], &Body, Option<u64>) -> Facts;

/// The current records of a keyspace. Sizes are uncompressed. An expired key counts until it is
/// deleted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Totals {
    /// The keys of clients.
    pub keys: u64,
    /// The keys that have an expiry.
    pub expiring: u64,
    /// The sum of their expiries, modulo 2^64.
    pub expiry_sum_ms: u64,
    /// The records of keys and of search indexes.
    pub live_records: u64,
    /// The size of the live records.
    pub live_bytes: u64,
    /// The size of the live records with their [`Facts::bytes_in_pages`].
    pub cache_bytes: u64,
    /// The part of `cache_bytes` that belongs to keys with a TTL.
    pub volatile_bytes: u64,
    /// Records that `FLUSHDB` has deleted, and that have no tombstone yet.
    pub flushed_records: u64,
    /// The size of the flushed records.
    pub flushed_bytes: u64,
    /// Tombstones.
    pub tombstones: u64,
    /// The size of the tombstones.
    pub tombstone_bytes: u64,
    /// The size of the pages of long collections.
    pub page_bytes: u64,
    /// The sum of [`Facts::unowned_trees`], modulo 2^64.
    pub unowned_trees: u64,
    /// Records that have a deadline.
    pub deadlines: u64,
}

impl Totals {
    /// The size of all records.
    pub fn bytes(&self) -> u64 {
        let parts = [self.flushed_bytes, self.tombstone_bytes, self.page_bytes];
        parts.into_iter().fold(self.live_bytes, u64::saturating_add)
    }

    /// In the order of the checkpoint's format.
    fn fields(&mut self) -> [&mut u64; 14] {
        [
            &mut self.keys,
            &mut self.expiring,
            &mut self.expiry_sum_ms,
            &mut self.live_records,
            &mut self.live_bytes,
            &mut self.cache_bytes,
            &mut self.volatile_bytes,
            &mut self.flushed_records,
            &mut self.flushed_bytes,
            &mut self.tombstones,
            &mut self.tombstone_bytes,
            &mut self.page_bytes,
            &mut self.unowned_trees,
            &mut self.deadlines,
        ]
    }

    fn apply(&mut self, mut other: Totals, sign: Sign) {
        for (sum, part) in self.fields().into_iter().zip(other.fields()) {
            *sum = match sign {
                Sign::Add => sum.wrapping_add(*part),
                Sign::Subtract => sum.wrapping_sub(*part),
            };
        }
    }

    fn after_flush(self) -> Totals {
        Totals {
            keys: 0,
            expiring: 0,
            expiry_sum_ms: 0,
            live_records: 0,
            live_bytes: 0,
            cache_bytes: 0,
            volatile_bytes: 0,
            flushed_records: self.flushed_records.wrapping_add(self.live_records),
            flushed_bytes: self.flushed_bytes.wrapping_add(self.live_bytes),
            ..self
        }
    }

    /// Whether more was subtracted than added.
    fn is_negative(mut self) -> bool {
        self.expiry_sum_ms = 0;
        self.unowned_trees = 0;
        self.fields().iter().any(|sum| sum.cast_signed() < 0)
    }
}

#[derive(Clone, Copy)]
pub(super) enum Sign {
    Add,
    Subtract,
}

/// A database, or the Cluster keyspace in one partition. Checkpoints store these numbers: the base
/// databases come first, then the partitions, and after all possible partitions the other
/// databases.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Group(usize);

impl Group {
    const DATABASES: usize = BASE_DATABASES as usize;

    /// What is added to the number of any other database.
    const OTHERS: usize = SLOT_COUNT as usize;

    pub(super) fn of(partition: PartitionId, key: &[u8]) -> Group {
        database_of(key).map_or(Group::of_cluster(partition), Group::of_database)
    }

    pub(super) fn of_database(database: u8) -> Group {
        if database < BASE_DATABASES {
            Group(database.into())
        } else {
            Group(Group::OTHERS + usize::from(database))
        }
    }

    fn of_cluster(partition: PartitionId) -> Group {
        Group(Group::DATABASES + usize::from(partition.0))
    }

    pub(super) fn all(partition_count: u16) -> impl Iterator<Item = Group> {
        let partitions = (0..partition_count).map(PartitionId).map(Group::of_cluster);
        DatabaseCount::MAX
            .all()
            .map(Group::of_database)
            .chain(partitions)
    }

    pub(super) fn all_in(partition: PartitionId, count: u16) -> impl Iterator<Item = Group> {
        let here = databases_in(partition, count).map(Group::of_database);
        here.chain([Group::of_cluster(partition)])
    }

    pub(super) fn database(self) -> Option<u8> {
        let base = (self.0 < Group::DATABASES).then_some(self.0 as u8);
        base.or_else(|| self.other_database())
    }

    /// Its database, unless that is a base database.
    fn other_database(self) -> Option<u8> {
        let database = u8::try_from(self.0.checked_sub(Group::OTHERS)?).ok()?;
        (database >= BASE_DATABASES).then_some(database)
    }

    pub(super) fn partition(self, partition_count: u16) -> PartitionId {
        match self.database() {
            Some(database) => partition_of_slot(slot_of_database(database), partition_count),
            None => PartitionId((self.0 - Group::DATABASES) as u16),
        }
    }
}

/// What one record adds to the summary, unless it is flushed.
pub(super) struct Share {
    partition: PartitionId,
    group: Group,
    hlc: Hlc,
    pub(super) totals: Totals,
    deadline_ms: Option<u64>,
}

/// The body and expiry of a record. Only a collectable record has more to say than its kind.
fn content(kind: Kind, collectable: Option<&Record>) -> (&Body, Option<u64>) {
    static STRING: Body = Body::Value(Bytes::new());
    static TOMBSTONE: Body = Body::Tombstone;
    match collectable {
        Some(record) => (&record.body, record.expires_at_ms),
        None if kind == Kind::Tombstone => (&TOMBSTONE, None),
        None => (&STRING, None),
    }
}

impl Share {
    pub(super) fn of(describe: Describe, partition: PartitionId, record: &Record) -> Share {
        let place = (partition, &record.key[..]);
        let content = (&record.body, record.expires_at_ms);
        let bytes = record.encoded_len();
        Share::new(describe, place, record.version.hlc, content, bytes)
    }

    pub(super) fn of_entry(describe: Describe, entry: &Entry) -> Share {
        let record = entry.is_collectable.then(|| entry.record().ok()).flatten();
        let place = (entry.partition, entry.key());
        let content = content(entry.kind, record.as_ref());
        let bytes = entry.encoded.len();
        Share::new(describe, place, entry.version.hlc, content, bytes)
    }

    pub(super) fn of_beneath(
        describe: Describe,
        place: (PartitionId, &[u8]),
        hlc: Hlc,
        old: &Beneath,
    ) -> Share {
        let content = content(old.kind, old.collectable.as_deref());
        Share::new(describe, place, hlc, content, old.bytes)
    }

    fn new(
        describe: Describe,
        (partition, key): (PartitionId, &[u8]),
        hlc: Hlc,
        (body, expires_at_ms): (&Body, Option<u64>),
        bytes: usize,
    ) -> Share {
        let facts = describe(key, body, expires_at_ms);
        let bytes = bytes as u64;
        let mut totals = Totals {
            unowned_trees: facts.unowned_trees.cast_unsigned(),
            deadlines: facts.deadline_ms.is_some().into(),
            ..Totals::default()
        };
        match body {
            Body::Tombstone => {
                totals.tombstones = 1;
                totals.tombstone_bytes = bytes;
            }
            Body::Collection(Collection::Page, _) => totals.page_bytes = bytes,
            Body::Value(_) | Body::Collection(..) => {
                totals.live_records = 1;
                totals.live_bytes = bytes;
                totals.cache_bytes = bytes.wrapping_add(facts.bytes_in_pages);
                totals.volatile_bytes = u64::from(facts.has_ttl) * totals.cache_bytes;
                if !matches!(body, Body::Collection(it, _) if it.is_hidden()) && key != LIBRARIES {
                    totals.keys = 1;
                    totals.expiring = expires_at_ms.is_some().into();
                    totals.expiry_sum_ms = expires_at_ms.unwrap_or(0);
                }
            }
        }
        Share {
            partition,
            group: Group::of(partition, key),
            hlc,
            totals,
            deadline_ms: facts.deadline_ms,
        }
    }

    pub(super) fn index_entry(&self, key: impl FnOnce() -> Bytes) -> Option<IndexEntry> {
        let at_ms = self.deadline_ms?;
        Some((self.partition, Deadline { at_ms, key: key() }))
    }
}

/// Totals, or a change of them, as of one flush of their database.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Tally {
    pub(super) totals: Totals,
    flushed: Hlc,
    /// Bounds on the timestamps of the live records that were added or subtracted.
    oldest: Hlc,
    newest: Hlc,
    pub(super) is_in_doubt: bool,
}

impl Tally {
    const EMPTY_RANGE: (Hlc, Hlc) = (Hlc(u64::MAX), Hlc(0));

    pub(super) fn follow_flush(&mut self, flushed: Hlc) {
        if flushed <= self.flushed {
            return;
        }
        self.flushed = flushed;
        if self.newest < flushed {
            self.totals = self.totals.after_flush();
            (self.oldest, self.newest) = Tally::EMPTY_RANGE;
        }
        self.is_in_doubt |= self.oldest < flushed;
    }

    pub(super) fn merge(&mut self, mut other: Tally) {
        self.follow_flush(other.flushed);
        other.follow_flush(self.flushed);
        self.totals.apply(other.totals, Sign::Add);
        self.oldest = self.oldest.min(other.oldest);
        self.newest = self.newest.max(other.newest);
        self.is_in_doubt |= other.is_in_doubt;
    }

    /// For a sum, and not a change: whether it has to be counted again.
    pub(super) fn is_suspect(&self) -> bool {
        self.is_in_doubt || self.totals.is_negative()
    }

    pub(super) fn exact(self, flushed: Hlc) -> Option<Totals> {
        (!self.is_suspect() && self.flushed == flushed).then_some(self.totals)
    }

    fn numbers(&mut self) -> impl Iterator<Item = &mut u64> {
        let stamps = [&mut self.flushed.0, &mut self.oldest.0, &mut self.newest.0];
        stamps.into_iter().chain(self.totals.fields())
    }
}

impl Default for Tally {
    fn default() -> Tally {
        let (oldest, newest) = Tally::EMPTY_RANGE;
        Tally {
            totals: Totals::default(),
            flushed: Hlc(0),
            oldest,
            newest,
            is_in_doubt: false,
        }
    }
}

/// A tally for each group. Those that it lacks are empty.
#[derive(Clone, Debug, Default)]
pub(super) struct Tallies {
    /// Those of the base databases and the partitions.
    first: Vec<Tally>,
    other_databases: BTreeMap<u8, Tally>,
}

impl Tallies {
    pub(super) fn get(&self, group: Group) -> Tally {
        let tally = match group.other_database() {
            Some(database) => self.other_databases.get(&database),
            None => self.first.get(group.0),
        };
        tally.copied().unwrap_or_default()
    }

    pub(super) fn get_mut(&mut self, group: Group) -> &mut Tally {
        if let Some(database) = group.other_database() {
            return self.other_databases.entry(database).or_default();
        }
        if self.first.len() <= group.0 {
            self.first.resize(group.0 + 1, Tally::default());
        }
        &mut self.first[group.0]
    }

    fn iter(&self) -> impl Iterator<Item = (Group, Tally)> + Clone {
        let first = (0..).map(Group).zip(self.first.iter().copied());
        let others = self.other_databases.iter();
        first.chain(others.map(|(database, tally)| (Group::of_database(*database), *tally)))
    }

    pub(super) fn doubt(&mut self, group: Group) {
        self.get_mut(group).is_in_doubt = true;
    }

    pub(super) fn apply(&mut self, share: &Share, sign: Sign, acceptors: &Acceptors) {
        let tally = self.get_mut(share.group);
        tally.follow_flush(flushed(acceptors, share.group));
        if share.hlc < tally.flushed {
            return tally.totals.apply(share.totals.after_flush(), sign);
        }
        tally.totals.apply(share.totals, sign);
        if share.totals.live_records > 0 {
            tally.oldest = tally.oldest.min(share.hlc);
            tally.newest = tally.newest.max(share.hlc);
        }
    }

    pub(super) fn merge(&mut self, other: &Tallies) {
        for (group, tally) in other.iter() {
            self.get_mut(group).merge(tally);
        }
    }

    pub(super) fn put(&self, out: &mut Vec<u8>) {
        let used = self.iter().filter(|(_, tally)| *tally != Tally::default());
        out.put_u16_le(used.clone().count() as u16);
        for (group, mut tally) in used {
            out.put_u16_le(group.0 as u16);
            out.put_u8(tally.is_in_doubt.into());
            tally.numbers().for_each(|number| out.put_u64_le(*number));
        }
    }

    pub(super) fn take(bytes: &mut &[u8], partition_count: u16) -> Option<Tallies> {
        let mut tallies = Tallies::default();
        for _ in 0..bytes.try_get_u16_le().ok()? {
            let number = usize::from(bytes.try_get_u16_le().ok()?);
            let is_database = Group(number).database().is_some();
            if !is_database && number >= Group::DATABASES + usize::from(partition_count) {
                return None;
            }
            let tally = tallies.get_mut(Group(number));
            tally.is_in_doubt = bytes.try_get_u8().ok()? != 0;
            for number in tally.numbers() {
                *number = bytes.try_get_u64_le().ok()?;
            }
        }
        Some(tallies)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flush_takes_all_keys_or_none_or_leaves_the_tally_in_doubt() {
        let after_flush_at = |flushed| {
            let mut tallies = Tallies::default();
            for hlc in [Hlc(10), Hlc(20)] {
                let place = (PartitionId(0), &b"key"[..]);
                let content = content(Kind::Value, None);
                let share = Share::new(|_, _, _| Facts::default(), place, hlc, content, 50);
                tallies.apply(&share, Sign::Add, &Acceptors::new());
            }
            let mut tally = tallies.get(Group::of_cluster(PartitionId(0)));
            tally.follow_flush(Hlc(flushed));
            let totals = tally.exact(Hlc(flushed))?;
            Some((totals.keys, totals.flushed_bytes))
        };
        let expected = [Some((2, 0)), None, None, Some((0, 100))];
        assert_eq!([10, 11, 20, 21].map(after_flush_at), expected);
    }
}
