//! The pending entries list: entries that a group has delivered and that are not acknowledged.
//!
//! A short list is stored in the stream's record. A long one has two trees of its own, so that a
//! slow consumer does not make every change of the stream more expensive.
//!
//! ```text
//! few          how many | id | place of the consumer | delivered ms | deliveries ...
//! many         2^64 - 1 | root of the tree by id | root of that by consumer        roots are parts
//! by id        id | delivered ms | deliveries | consumer
//! by consumer  a part: consumer | id 16
//! ```
//!
//! **Invariant**: where there are two trees, they hold the same ids with the same consumers.

use std::cmp::Ordering;
use std::ops::Range;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::{Id, NUMBERS_BYTES};
use crate::btree::pages::{Location, Opened, PageWriter};
use crate::btree::{Entry, Tree};
use crate::part::{
    part_bytes, put_number, put_part, read_number, read_part, take_number, take_part,
};

/// Replaces the count if the entries are in pages. No version reads it as a valid count.
const MANY: u64 = u64::MAX;

/// An entry that was delivered and not acknowledged.
#[derive(Clone, Debug)]
pub(super) struct Pending {
    pub(super) id: Id,
    pub(super) consumer: Bytes,
    pub(super) delivered_ms: u64,
    pub(super) deliveries: u64,
}

impl Entry for Pending {
    const IS_SCATTERED: bool = false;

    fn put(&self, out: &mut BytesMut) {
        self.id.put(out);
        put_number(out, self.delivered_ms);
        put_number(out, self.deliveries);
        put_part(out, &self.consumer);
    }

    fn take(bytes: &mut Bytes) -> Option<Pending> {
        Some(Pending {
            id: Id::take(bytes)?,
            delivered_ms: take_number(bytes)?,
            deliveries: take_number(bytes)?,
            consumer: take_part(bytes)?,
        })
    }

    fn measure(bytes: &[u8]) -> Option<(usize, usize)> {
        let mut rest = bytes;
        // An id is two numbers.
        for _ in 0..4 {
            read_number(&mut rest)?;
        }
        let consumer = read_part(&mut rest)?;
        Some((
            bytes.len() - rest.len(),
            NUMBERS_BYTES + part_bytes(consumer.len()),
        ))
    }

    fn bytes(&self) -> usize {
        NUMBERS_BYTES + part_bytes(self.consumer.len())
    }

    fn sort_key(&self) -> Bytes {
        self.id.sort_key()
    }

    fn cmp_written(bytes: &[u8], sort_key: &[u8]) -> Option<Ordering> {
        Id::cmp_written(bytes, sort_key)
    }

    fn cmp_sort_key(&self, sort_key: &[u8]) -> Ordering {
        self.id.cmp_sort_key(sort_key)
    }
}

/// An index entry: a consumer and the ID of one of its pending entries.
#[derive(Clone, Debug)]
struct Owned(Bytes);

impl Owned {
    fn new(consumer: &[u8], id: Id) -> Owned {
        let mut sort_key = BytesMut::with_capacity(part_bytes(consumer.len()) + size_of::<Id>());
        put_part(&mut sort_key, consumer);
        sort_key.put_u64(id.ms);
        sort_key.put_u64(id.seq);
        Owned(sort_key.freeze())
    }

    fn id(&self) -> Option<Id> {
        let mut rest = &self.0[..];
        read_part(&mut rest)?;
        let (ms, seq) = (rest.try_get_u64().ok()?, rest.try_get_u64().ok()?);
        Some(Id { ms, seq })
    }
}

impl Entry for Owned {
    const IS_SCATTERED: bool = false;

    fn put(&self, out: &mut BytesMut) {
        put_part(out, &self.0);
    }

    fn take(bytes: &mut Bytes) -> Option<Owned> {
        take_part(bytes).map(Owned)
    }

    fn measure(bytes: &[u8]) -> Option<(usize, usize)> {
        <Bytes as Entry>::measure(bytes)
    }

    fn bytes(&self) -> usize {
        Entry::bytes(&self.0)
    }

    fn sort_key(&self) -> Bytes {
        self.0.clone()
    }

    fn cmp_written(mut bytes: &[u8], sort_key: &[u8]) -> Option<Ordering> {
        Some(read_part(&mut bytes)?.cmp(sort_key))
    }
}

/// The range of a consumer's index entries, starting at an ID.
fn places_of(index: &Tree<Owned>, consumer: &[u8], first: Id) -> Range<usize> {
    let behind_last = [&Owned::new(consumer, Id::MAX).0[..], &[0]].concat();
    index.count_before(&Owned::new(consumer, first).0)..index.count_before(&behind_last)
}

/// The pending entries of one group.
#[derive(Clone, Debug, Default)]
pub(super) struct PendingList {
    by_id: Tree<Pending>,
    /// The index, which exists only if the entries are in pages.
    by_consumer: Option<Tree<Owned>>,
}

impl PendingList {
    /// A list of entries that are sorted by ID.
    pub(super) fn of(entries: impl IntoIterator<Item = Pending>) -> PendingList {
        PendingList {
            by_id: Tree::of(entries),
            by_consumer: None,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(super) fn get(&self, id: Id) -> Option<Pending> {
        Some(self.by_id.find(&id.sort_key())?.1)
    }

    /// Adds an entry, or replaces the one with its ID.
    pub(super) fn put(&mut self, pending: Pending) {
        let (id, consumer) = (pending.id, pending.consumer.clone());
        let before = self.by_id.put(pending).map(|before| before.consumer);
        if let Some(index) = &mut self.by_consumer
            && before.as_ref() != Some(&consumer)
        {
            if let Some(before) = before {
                index.take_out(&Owned::new(&before, id).0);
            }
            index.put(Owned::new(&consumer, id));
        }
    }

    /// Returns whether the entry existed.
    pub(super) fn remove(&mut self, id: Id) -> bool {
        let removed = self.by_id.take_out(&id.sort_key());
        if let (Some(removed), Some(index)) = (&removed, &mut self.by_consumer) {
            index.take_out(&Owned::new(&removed.consumer, id).0);
        }
        removed.is_some()
    }

    /// Removes a consumer's entries and returns their number.
    pub(super) fn remove_all_of(&mut self, consumer: &[u8]) -> usize {
        let before = self.len();
        let Some(index) = &mut self.by_consumer else {
            let others = self.by_id.iter().filter(|one| one.consumer != consumer);
            *self = PendingList::of(others.cloned());
            return before - self.len();
        };
        let places = places_of(index, consumer, Id::ZERO);
        if 2 * places.len() >= before {
            // At most half of the entries stay, so rebuild the list from them.
            let others = index
                .range(0..places.start)
                .chain(index.range(places.end..before));
            let mut ids: Vec<Id> = others.filter_map(|(_, owned)| owned.id()).collect();
            ids.sort_unstable();
            *self = PendingList::of(ids.into_iter().filter_map(|id| self.get(id)));
        } else {
            for id in index
                .range(places.clone())
                .filter_map(|(_, owned)| owned.id())
            {
                self.by_id.take_out(&id.sort_key());
            }
            index.cut(places.clone());
        }
        places.len()
    }

    /// The first id and the last.
    pub(super) fn ends(&self) -> Option<(Id, Id)> {
        Some((self.by_id.first()?.id, self.by_id.last()?.id))
    }

    /// The number of a consumer's entries.
    pub(super) fn count_of(&self, consumer: &[u8]) -> usize {
        match &self.by_consumer {
            Some(index) => places_of(index, consumer, Id::ZERO).len(),
            None => self.since(Id::ZERO, Some(consumer)).count(),
        }
    }

    /// The entries from an ID on, ascending, of one consumer or of all.
    pub(super) fn since<'a>(
        &'a self,
        first: Id,
        consumer: Option<&'a [u8]>,
    ) -> Box<dyn Iterator<Item = Pending> + 'a> {
        if let (Some(consumer), Some(index)) = (consumer, &self.by_consumer) {
            let owned = index.range(places_of(index, consumer, first));
            // A run with a missing page is discarded. Skipping such entries would make a caller
            // that wants ten scan them all.
            return Box::new(owned.filter_map(|(_, owned)| owned.id()).map(|id| {
                self.get(id).unwrap_or(Pending {
                    id,
                    consumer: Bytes::new(),
                    delivered_ms: 0,
                    deliveries: 0,
                })
            }));
        }
        let places = self.by_id.count_before(&first.sort_key())..self.len();
        let all = self.by_id.range(places).map(|(_, one)| one);
        Box::new(
            all.filter(move |one| consumer.is_none_or(|it| one.consumer == it))
                .cloned(),
        )
    }

    /// Copies all entries, so that a clone shares no pages with its original.
    pub(super) fn detach(&mut self) {
        self.by_id.detach();
        self.by_consumer = None;
    }

    /// The locations of its trees: two, or none.
    pub(super) fn locations(&self) -> impl Iterator<Item = &Location> {
        let of_index = self.by_consumer.iter().filter_map(Tree::location);
        self.by_id.location().into_iter().chain(of_index)
    }

    /// Prepares the list for storage, in pages if it is long.
    pub(super) fn pack(&mut self, writer: &mut PageWriter<'_>) {
        if self.by_id.pack(writer) {
            self.by_consumer = None;
            return;
        }
        let index = self.by_consumer.get_or_insert_with(|| {
            let all = self
                .by_id
                .iter()
                .map(|one| Owned::new(&one.consumer, one.id));
            let mut all: Vec<Owned> = all.collect();
            all.sort_unstable_by(|one, other| one.0.cmp(&other.0));
            Tree::of(all)
        });
        index.pack_in_pages(writer);
    }

    /// `consumers`: those of its group, sorted.
    pub(super) fn write(&self, consumers: &[Bytes], out: &mut BytesMut) {
        if let Some(index) = &self.by_consumer {
            put_number(out, MANY);
            self.by_id.put_root_as_part(out);
            return index.put_root_as_part(out);
        }
        put_number(out, self.len() as u64);
        for pending in self.by_id.iter() {
            let place = consumers.binary_search(&pending.consumer);
            pending.id.put(out);
            put_number(out, place.unwrap_or_default() as u64);
            put_number(out, pending.delivered_ms);
            put_number(out, pending.deliveries);
        }
    }

    /// Reads what [`PendingList::write`] wrote. Trees take their locations from the end of the
    /// list.
    pub(super) fn read(consumers: &[Bytes], opened: &mut Opened) -> Option<PendingList> {
        let bytes = &mut opened.bytes;
        let count = take_number(bytes)?;
        if count == MANY {
            return Some(PendingList {
                by_id: Tree::take_root_as_part(opened)?,
                by_consumer: Some(Tree::take_root_as_part(opened)?),
            });
        }
        let entries = (0..count).map(|_| {
            Some(Pending {
                id: Id::take(bytes)?,
                consumer: consumers
                    .get(usize::try_from(take_number(bytes)?).ok()?)?
                    .clone(),
                delivered_ms: take_number(bytes)?,
                deliveries: take_number(bytes)?,
            })
        });
        entries
            .collect::<Option<Vec<Pending>>>()
            .map(PendingList::of)
    }
}
