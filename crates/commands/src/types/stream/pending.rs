//! The pending entries list: entries that a group has delivered and that are not acknowledged.
//!
//! A short list is stored in the stream's record. A long one has two trees of its own, so that a
//! slow consumer does not make every change of the stream more expensive.
//!
//! ```text
//! few          how many | id | place of the consumer | delivered ms | deliveries ...
//! many         2^64 - 1 | root of the tree by id | root of that by consumer        roots are parts
//!              2^64 - 2 | the same | root of the tree by time
//! by id        id | delivered ms | deliveries | consumer
//! by consumer  a part: consumer | id 16
//! by time      a part: rank 8 | id 16
//! ```
//!
//! An entry that `XNACK` has released has no consumer. Among few, its place is the number of
//! consumers; in pages, its name is empty and its time has the highest bit set. A list gets the
//! tree by time when `XNACK` or `XREADGROUP CLAIM` first needs it.
//!
//! **Invariant**: all trees of a list hold the same ids, with the same consumers and times.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use bytes::{Bytes, BytesMut};

use super::index::Indexed;
use super::{Id, NUMBERS_BYTES};
use crate::btree::pages::{Location, Opened, PageWriter};
use crate::btree::{Entry, PageFeed, Removals, Sorter, Tree};
use crate::part::{
    part_bytes, put_number, put_part, read_number, read_part, take_number, take_part,
};

/// Replaces the count if the entries are in pages. No version reads it as a valid count.
const MANY: u64 = u64::MAX;

/// As [`MANY`], for a list that has the tree by time too.
const MANY_BY_TIME: u64 = u64::MAX - 1;

/// A bit that no time has.
const HIGH: u64 = 1 << 63;

/// The prefix of released entries in the tree by consumer. No name is encoded with a padded length.
const NO_CONSUMER: [u8; 2] = [0x80, 0];

/// If most entries are removed, a list is built again of up to so many that stay.
const REBUILT_ENTRIES_MAX: usize = 16 * 1024;

/// The largest delivery count, which `XNACK FATAL` sets.
pub(super) const DELIVERIES_MAX: u64 = i64::MAX as u64;

/// An entry that was delivered and not acknowledged.
#[derive(Clone, Debug)]
pub(super) struct Pending {
    pub(super) id: Id,
    /// `None` if it was released.
    pub(super) consumer: Option<Bytes>,
    /// If it was released, its position in the order of releases instead.
    pub(super) delivered_ms: u64,
    pub(super) deliveries: u64,
}

impl Pending {
    /// The time of its last delivery as replies show it: 0 if it was released.
    pub(super) fn shown_ms(&self) -> u64 {
        self.consumer.as_ref().map_or(0, |_| self.delivered_ms)
    }

    /// The name of its consumer as replies show it: empty if it was released.
    pub(super) fn shown_consumer(&self) -> Bytes {
        self.consumer.clone().unwrap_or_default()
    }

    /// Whether it was released, or has been idle for at least this long.
    pub(super) fn is_idle_for(&self, idle_ms: u64, now_ms: u64) -> bool {
        self.consumer.is_none() || now_ms.saturating_sub(self.delivered_ms) >= idle_ms
    }

    /// Counts another delivery.
    pub(super) fn count_delivery(&mut self) {
        self.deliveries += u64::from(self.deliveries < DELIVERIES_MAX);
    }

    fn by_consumer(&self) -> Indexed<false> {
        Indexed::new(&prefix_of(self.consumer.as_deref()), self.id)
    }

    /// Released entries sort first.
    fn by_time(&self) -> Indexed<false> {
        let rank = self.delivered_ms | self.consumer.as_ref().map_or(0, |_| HIGH);
        Indexed::new(&rank.to_be_bytes(), self.id)
    }
}

impl Entry for Pending {
    const IS_SCATTERED: bool = false;

    fn put(&self, out: &mut BytesMut) {
        self.id.put(out);
        let released = if self.consumer.is_none() { HIGH } else { 0 };
        put_number(out, self.delivered_ms | released);
        put_number(out, self.deliveries);
        put_part(out, self.consumer.as_deref().unwrap_or_default());
    }

    fn take(bytes: &mut Bytes) -> Option<Pending> {
        let (id, time, deliveries) = (Id::take(bytes)?, take_number(bytes)?, take_number(bytes)?);
        let consumer = Some(take_part(bytes)?).filter(|name| !name.is_empty() || time < HIGH);
        Some(Pending {
            id,
            delivered_ms: time & !HIGH,
            consumer,
            deliveries,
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
        NUMBERS_BYTES + part_bytes(self.consumer.as_ref().map_or(0, Bytes::len))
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

/// The prefix of a consumer's entries in the tree by consumer.
fn prefix_of(consumer: Option<&[u8]>) -> BytesMut {
    let mut prefix = BytesMut::new();
    match consumer {
        Some(name) => put_part(&mut prefix, name),
        None => prefix.extend_from_slice(&NO_CONSUMER),
    }
    prefix
}

/// Replaces an entry of an index, if the list has that index.
fn reindex(
    index: &mut Option<Tree<Indexed<false>>>,
    entry_of: fn(&Pending) -> Indexed<false>,
    (before, after): (Option<&Pending>, Option<&Pending>),
) {
    let Some(index) = index else { return };
    let (before, after) = (before.map(entry_of), after.map(entry_of));
    if before.as_ref().map(|it| &it.0) != after.as_ref().map(|it| &it.0) {
        before.map(|before| index.take_out(&before.0));
        after.map(|after| index.put(after));
    }
}

/// Entries to remove from each tree of a list.
struct Removed<'a> {
    by_id: Removals,
    by_consumer: Sorter<'a, Indexed<false>>,
    by_time: Sorter<'a, Indexed<false>>,
}

impl<'a> Removed<'a> {
    fn new(feed: &'a PageFeed) -> Removed<'a> {
        Removed {
            by_id: Removals::default(),
            by_consumer: Sorter::new(feed),
            by_time: Sorter::new(feed),
        }
    }

    /// Adds the next entry by ID, and for those of the two indexes that need it.
    fn add(&mut self, place: usize, pending: &Pending, (by_consumer, by_time): (bool, bool)) {
        self.by_id.add(place, pending);
        if by_consumer {
            self.by_consumer.push(pending.by_consumer());
        }
        if by_time {
            self.by_time.push(pending.by_time());
        }
    }
}

/// The pending entries of one group.
#[derive(Clone, Debug, Default)]
pub(super) struct PendingList {
    by_id: Tree<Pending>,
    /// The index, which exists only if the entries are in pages.
    by_consumer: Option<Tree<Indexed<false>>>,
    /// It is stored only if the entries are in pages.
    by_time: Option<Tree<Indexed<false>>>,
}

impl PendingList {
    /// A list of entries that are sorted by ID.
    pub(super) fn of(entries: impl IntoIterator<Item = Pending>) -> PendingList {
        PendingList {
            by_id: Tree::of(entries),
            ..PendingList::default()
        }
    }

    pub(super) fn by_id(&self) -> &Tree<Pending> {
        &self.by_id
    }

    pub(super) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(super) fn get(&self, id: Id) -> Option<Pending> {
        Some(self.by_id.find(&id.sort_key())?.1)
    }

    /// Adds an entry, or replaces the one with its ID.
    pub(super) fn put(&mut self, pending: Pending) {
        let before = self.by_id.put(pending.clone());
        self.reindex((before.as_ref(), Some(&pending)));
    }

    /// Returns whether the entry existed.
    pub(super) fn remove(&mut self, id: Id) -> bool {
        let removed = self.by_id.take_out(&id.sort_key());
        self.reindex((removed.as_ref(), None));
        removed.is_some()
    }

    fn reindex(&mut self, change: (Option<&Pending>, Option<&Pending>)) {
        reindex(&mut self.by_consumer, Pending::by_consumer, change);
        reindex(&mut self.by_time, Pending::by_time, change);
    }

    /// The tree by time, which is built if the list does not have it.
    fn by_time(&mut self, feed: &PageFeed) -> &Tree<Indexed<false>> {
        self.by_time.get_or_insert_with(|| {
            let entries = self.by_id.walk_all(feed).map(|one| one.by_time());
            Tree::built(Sorter::of(entries, feed).sorted(), feed)
        })
    }

    /// Adds or replaces an entry as the last of the released ones.
    pub(super) fn release(&mut self, id: Id, deliveries: u64, feed: &PageFeed) {
        let index = self.by_time(feed);
        let last = index.count_before(&HIGH.to_be_bytes()).checked_sub(1);
        let last = last.and_then(|place| index.get(place)?.0.first_chunk().copied());
        self.put(Pending {
            id,
            consumer: None,
            delivered_ms: last.map_or(0, |rank| u64::from_be_bytes(rank) + 1) & !HIGH,
            deliveries,
        });
    }

    /// The ids of the released entries in the order of their release, then those of the entries
    /// that were delivered up to this time, oldest first.
    pub(super) fn delivered_by(&mut self, at_ms: u64, feed: &PageFeed) -> impl Iterator<Item = Id> {
        let index = self.by_time(feed);
        let end = index.count_before(&((at_ms | HIGH).saturating_add(1)).to_be_bytes());
        index.range(0..end).filter_map(|(_, entry)| entry.id())
    }

    /// The released entries, by ID.
    pub(super) fn released(&self) -> Vec<Pending> {
        let Some(index) = &self.by_consumer else {
            let released = self.by_id.iter().filter(|one| one.consumer.is_none());
            return released.cloned().collect();
        };
        let entries = index.range(index.places_of(&NO_CONSUMER, Id::ZERO));
        let entries = entries.filter_map(|(_, entry)| self.get(entry.id()?));
        entries.collect()
    }

    /// Whether a page was missing, so that the running command's result will be discarded.
    pub(super) fn is_short_of_pages(&self) -> bool {
        self.by_id.is_short_of_pages()
    }

    /// Removes a consumer's entries and returns their number.
    pub(super) fn remove_all_of(&mut self, consumer: &[u8], feed: &PageFeed) -> usize {
        let before = self.len();
        let Some(index) = &self.by_consumer else {
            let others = self
                .by_id
                .iter()
                .filter(|one| one.consumer.as_deref() != Some(consumer));
            *self = PendingList::of(others.cloned());
            return before - self.len();
        };
        let places = index.places_of(&prefix_of(Some(consumer)), Id::ZERO);
        if before.saturating_sub(places.len()) <= places.len().min(REBUILT_ENTRIES_MAX) {
            // At most half of the entries stay, so rebuild the list from them.
            let others = index
                .range(0..places.start)
                .chain(index.range(places.end..before));
            let mut ids: Vec<Id> = others.filter_map(|(_, owned)| owned.id()).collect();
            ids.sort_unstable();
            *self = PendingList::of(self.find_all(ids.into_iter(), feed).map(|(_, one)| one));
        } else {
            let ids = index.walk(places.clone(), feed);
            let mut removed = Removed::new(feed);
            for (place, one) in self.find_all(ids.filter_map(|(_, owned)| owned.id()), feed) {
                removed.add(place, &one, (false, self.by_time.is_some()));
            }
            self.remove_all(removed, feed);
            (self.by_consumer.iter_mut()).for_each(|index| index.cut(places.clone()));
        }
        places.len()
    }

    /// The entries with these ascending IDs, and their positions.
    fn find_all<'a>(
        &'a self,
        ids: impl Iterator<Item = Id>,
        feed: &'a PageFeed,
    ) -> impl Iterator<Item = (usize, Pending)> {
        let mut cursor = self.by_id.cursor(feed);
        ids.filter_map(move |id| {
            let (place, found) = cursor.seek(&id.sort_key());
            Some((place, found?))
        })
    }

    /// Removes the entries from one ID to another that `is_removed` accepts, in that order.
    pub(super) fn remove_between(
        &mut self,
        (first, last): (Id, Id),
        mut is_removed: impl FnMut(Id) -> bool,
        feed: &PageFeed,
    ) {
        let places = self.by_id.count_before(&first.sort_key())..self.len();
        let found = self.by_id.walk(places, feed);
        let found = found.take_while(|(_, one)| one.id <= last);
        let mut removed = Removed::new(feed);
        let indexes = (self.by_consumer.is_some(), self.by_time.is_some());
        for (place, one) in found.filter(|(_, one)| is_removed(one.id)) {
            removed.add(place, &one, indexes);
        }
        self.remove_all(removed, feed);
    }

    fn remove_all(&mut self, removed: Removed<'_>, feed: &PageFeed) {
        self.by_id.remove_all(removed.by_id, feed);
        for (index, entries) in [
            (&mut self.by_consumer, removed.by_consumer),
            (&mut self.by_time, removed.by_time),
        ] {
            if let Some(index) = index {
                index.take_out_all(entries.sorted().map(|entry| entry.0), feed, |_| true);
            }
        }
    }

    /// The first id and the last.
    pub(super) fn ends(&self) -> Option<(Id, Id)> {
        Some((self.by_id.first()?.id, self.by_id.last()?.id))
    }

    /// The number of a consumer's entries, or of the released ones.
    pub(super) fn count_of(&self, consumer: Option<&[u8]>) -> usize {
        let is_own = |one: &&Pending| one.consumer.as_deref() == consumer;
        match &self.by_consumer {
            Some(index) => index.places_of(&prefix_of(consumer), Id::ZERO).len(),
            None => self.by_id.iter().filter(is_own).count(),
        }
    }

    /// The entries from an ID on, ascending, of one consumer or of all.
    pub(super) fn since<'a>(
        &'a self,
        first: Id,
        consumer: Option<&'a [u8]>,
        feed: &'a PageFeed,
    ) -> Box<dyn Iterator<Item = Pending> + 'a> {
        if let (Some(consumer), Some(index)) = (consumer, &self.by_consumer) {
            let owned = index.walk(index.places_of(&prefix_of(Some(consumer)), first), feed);
            let mut by_id = self.by_id.cursor(feed);
            // A run with a missing page is discarded. Skipping such entries would make a caller
            // that wants ten scan them all.
            return Box::new(owned.filter_map(|(_, owned)| owned.id()).map(move |id| {
                by_id.seek(&id.sort_key()).1.unwrap_or(Pending {
                    id,
                    consumer: Some(Bytes::new()),
                    delivered_ms: 0,
                    deliveries: 0,
                })
            }));
        }
        let places = self.by_id.count_before(&first.sort_key())..self.len();
        let all = self.by_id.walk(places, feed).map(|(_, one)| one);
        Box::new(all.filter(move |one| consumer.is_none() || one.consumer.as_deref() == consumer))
    }

    /// A copy that shares no pages with it.
    pub(super) fn copy(&self, feed: &PageFeed) -> PendingList {
        let by_id = self.by_id.copy(feed);
        let index = self.by_consumer.as_ref().filter(|_| by_id.is_long());
        PendingList {
            by_consumer: index.map(|index| index.copy(feed)),
            by_time: None,
            by_id,
        }
    }

    /// The locations of its trees: none, two or three.
    pub(super) fn locations(&self) -> impl Iterator<Item = &Location> {
        let indexes = self.by_consumer.iter().chain(&self.by_time);
        let of_indexes = indexes.filter_map(Tree::location);
        self.by_id.location().into_iter().chain(of_indexes)
    }

    /// Prepares the list for storage, in pages if it is long. It may have this many trees. With
    /// fewer than two, it gets no pages.
    pub(super) fn pack(&mut self, writer: &mut PageWriter<'_>, trees_max: usize) {
        if trees_max < 2 && self.by_id.location().is_none() || self.by_id.pack(writer) {
            (self.by_consumer, self.by_time) = (None, None);
            return;
        }
        let build = || Tree::sorted(self.by_id.iter().map(Pending::by_consumer));
        self.by_consumer
            .get_or_insert_with(build)
            .pack_in_pages(writer);
        self.by_time.take_if(|_| trees_max < 3);
        if let Some(index) = &mut self.by_time {
            index.pack_in_pages(writer);
        }
    }

    /// The sorted names of the consumers whose entries are not in pages.
    pub(super) fn names_in_record(&self) -> Vec<Bytes> {
        if self.by_consumer.is_some() {
            return Vec::new();
        }
        let names = self.by_id.iter().filter_map(|one| one.consumer.clone());
        BTreeSet::from_iter(names).into_iter().collect()
    }

    /// `consumers`: sorted names, among them those of [`PendingList::names_in_record`].
    pub(super) fn write(&self, consumers: &[Bytes], out: &mut BytesMut) {
        if let Some(index) = &self.by_consumer {
            put_number(out, self.by_time.as_ref().map_or(MANY, |_| MANY_BY_TIME));
            self.by_id.put_root_as_part(out);
            let indexes = std::iter::once(index).chain(&self.by_time);
            return indexes.for_each(|index| index.put_root_as_part(out));
        }
        put_number(out, self.len() as u64);
        for pending in self.by_id.iter() {
            let place = match &pending.consumer {
                Some(name) => consumers.binary_search(name).unwrap_or_default(),
                None => consumers.len(),
            };
            pending.id.put(out);
            put_number(out, place as u64);
            put_number(out, pending.delivered_ms);
            put_number(out, pending.deliveries);
        }
    }

    /// Reads what [`PendingList::write`] wrote. Trees take their locations from the end of the
    /// list.
    pub(super) fn read(consumers: &[Bytes], opened: &mut Opened) -> Option<PendingList> {
        let bytes = &mut opened.bytes;
        let count = take_number(bytes)?;
        if count >= MANY_BY_TIME {
            return Some(PendingList {
                by_id: Tree::take_root_as_part(opened)?,
                by_consumer: Some(Tree::take_root_as_part(opened)?),
                by_time: match count {
                    MANY_BY_TIME => Some(Tree::take_root_as_part(opened)?),
                    _ => None,
                },
            });
        }
        let entries = (0..count).map(|_| {
            Some(Pending {
                id: Id::take(bytes)?,
                consumer: match usize::try_from(take_number(bytes)?).ok()? {
                    place if place == consumers.len() => None,
                    place => Some(consumers.get(place)?.clone()),
                },
                delivered_ms: take_number(bytes)?,
                deliveries: take_number(bytes)?,
            })
        });
        entries
            .collect::<Option<Vec<Pending>>>()
            .map(PendingList::of)
    }
}
