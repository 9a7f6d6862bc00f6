//! The fields of a hash that have an expiry, in the order of that expiry.
//!
//! ```text
//! expiry 8 | name | value | expiry 8 | name | value ...        names and values are parts
//! ```
//!
//! In pages there are two trees: that one, and an index of fields whose values are the expiries.
//!
//! **Invariant**: the index has exactly the names and expiries of the entries.

use std::cmp::Ordering;
use std::collections::HashMap;
use std::ops::Range;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::btree::pages::{Location, Opened, PageWriter, Sizes};
use crate::btree::{Entry, PageFeed, Profile, Tree, cmp_numbered};
use crate::fields::{self, Field};
use crate::part::{measure_part, part_bytes, put_part, read_part, take_part};

const TIME_BYTES: usize = size_of::<u64>();

/// The most bytes of fields that one purge reads, unless it is a single field.
const PURGED_BYTES_MAX: usize = 1024 * 1024;

/// A field with its expiry, as a Unix time in milliseconds.
#[derive(Clone, Debug)]
pub(super) struct Timed {
    pub(super) at_ms: u64,
    pub(super) name: Bytes,
    pub(super) value: Bytes,
}

fn sort_key_of(at_ms: u64, name: &[u8]) -> Bytes {
    [&at_ms.to_be_bytes(), name].concat().into()
}

impl Entry for Timed {
    const IS_SCATTERED: bool = true;
    const PROFILE: Profile = Profile::Uneven;

    fn put(&self, out: &mut BytesMut) {
        out.put_u64(self.at_ms);
        put_part(out, &self.name);
        put_part(out, &self.value);
    }

    fn take(bytes: &mut Bytes) -> Option<Timed> {
        Some(Timed {
            at_ms: bytes.try_get_u64().ok()?,
            name: take_part(bytes)?,
            value: take_part(bytes)?,
        })
    }

    fn measure(bytes: &[u8]) -> Option<(usize, usize)> {
        let bytes = bytes.get(TIME_BYTES..)?;
        let (name_taken, name) = measure_part(bytes)?;
        let (value_taken, value) = measure_part(&bytes[name_taken..])?;
        let taken = TIME_BYTES + name_taken + value_taken;
        Some((taken, TIME_BYTES + part_bytes(name) + part_bytes(value)))
    }

    fn bytes(&self) -> usize {
        TIME_BYTES + part_bytes(self.name.len()) + part_bytes(self.value.len())
    }

    fn sort_key(&self) -> Bytes {
        sort_key_of(self.at_ms, &self.name)
    }

    fn cmp_written(mut bytes: &[u8], sort_key: &[u8]) -> Option<Ordering> {
        let at_ms = bytes.try_get_u64().ok()?;
        Some(cmp_numbered(at_ms, read_part(&mut bytes)?, sort_key))
    }

    fn cmp_sort_key(&self, sort_key: &[u8]) -> Ordering {
        cmp_numbered(self.at_ms, &self.name, sort_key)
    }
}

/// The expiries by name.
#[derive(Clone, Debug)]
enum Index {
    /// Built in memory, for entries that have no pages.
    Map(HashMap<Bytes, u64>),
    /// Stored beside the entries.
    Tree(Tree<Field>),
}

fn indexed(field: &Timed) -> Field {
    Field {
        name: field.name.clone(),
        value: Bytes::copy_from_slice(&field.at_ms.to_be_bytes()),
    }
}

fn time_in(field: &Field) -> u64 {
    (&field.value[..]).try_get_u64().unwrap_or_default()
}

/// Fields with an expiry, including those that have expired and are not purged yet.
#[derive(Clone, Debug)]
pub(super) struct Expiring {
    entries: Tree<Timed>,
    index: Index,
    /// The earliest and the latest expiry, if they are known without reading pages.
    first_ms: Option<u64>,
    last_ms: Option<u64>,
}

impl Default for Expiring {
    fn default() -> Expiring {
        Expiring::of(Tree::default())
    }
}

impl Expiring {
    /// `entries` has no pages.
    fn of(entries: Tree<Timed>) -> Expiring {
        let index = entries.iter().map(|it| (it.name.clone(), it.at_ms));
        Expiring {
            index: Index::Map(index.collect()),
            first_ms: entries.first().map(|it| it.at_ms),
            last_ms: entries.last().map(|it| it.at_ms),
            entries,
        }
    }

    /// Reads what [`Expiring::encode`] wrote, and takes its two locations if it has pages.
    pub(super) fn decode(
        opened: &mut Opened,
        first_ms: u64,
        last_ms: Option<u64>,
    ) -> Option<Expiring> {
        if opened.locations.len() < 2 {
            let entries = Tree::take_whole(take_part(&mut opened.bytes)?)?;
            return Some(Expiring::of(entries));
        }
        Some(Expiring {
            index: Index::Tree(Tree::take_root_as_part(opened)?),
            entries: Tree::take_root_as_part(opened)?,
            first_ms: Some(first_ms),
            last_ms,
        })
    }

    /// Writes the entries or the two roots, and returns the locations of the trees.
    pub(super) fn encode(
        &mut self,
        writer: &mut PageWriter<'_>,
        out: &mut BytesMut,
    ) -> Vec<Location> {
        let stays_whole = self.entries.location().is_none() && !writer.keeps_records_short() && {
            let fields = self.entries.iter();
            let lengths = fields.flat_map(|field| [field.name.len(), field.value.len()]);
            writer.keeps_hash_order((self.entries.len(), self.entries.bytes()), lengths)
        };
        if stays_whole || self.entries.pack(writer) {
            let mut whole = BytesMut::with_capacity(self.entries.bytes());
            self.entries.put_whole(&mut whole);
            put_part(out, &whole);
            return Vec::new();
        }
        let mut index = match std::mem::replace(&mut self.index, Index::Map(HashMap::new())) {
            Index::Tree(index) => index,
            Index::Map(_) => Tree::sorted(self.entries.iter().map(indexed)),
        };
        index.pack_in_pages(writer);
        index.put_root_as_part(out);
        self.entries.put_root_as_part(out);
        let locations = self.entries.location().into_iter().chain(index.location());
        let locations = locations.cloned().collect();
        self.index = Index::Tree(index);
        locations
    }

    pub(super) fn entries(&self) -> &Tree<Timed> {
        &self.entries
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// An upper bound of the bytes that are stored.
    pub(super) fn bytes(&self) -> usize {
        match &self.index {
            Index::Map(_) => self.entries.bytes(),
            Index::Tree(index) => self.entries.bytes() + index.bytes(),
        }
    }

    pub(super) fn first_ms(&self) -> Option<u64> {
        self.first_ms.or_else(|| Some(self.entries.first()?.at_ms))
    }

    pub(super) fn last_ms(&self) -> Option<u64> {
        self.last_ms.or_else(|| Some(self.entries.last()?.at_ms))
    }

    /// The number of fields that have expired at this time. They are the first ones.
    pub(super) fn expired_by(&self, now_ms: u64) -> usize {
        if self.first_ms.is_some_and(|first_ms| first_ms > now_ms) {
            return 0;
        }
        let next_ms = now_ms.saturating_add(1);
        self.entries.count_before(&next_ms.to_be_bytes())
    }

    /// The positions of the fields that have not expired at this time. Empty if the search lacked a
    /// page: its result is too low then, and the caller would ask for the pages of expired fields.
    pub(super) fn live_places(&self, now_ms: u64) -> Range<usize> {
        let expired = self.expired_by(now_ms);
        match self.at(expired).is_some_and(|field| field.at_ms > now_ms) {
            true => expired..self.len(),
            false => 0..0,
        }
    }

    /// The fields that have not expired at this time.
    pub(super) fn live(&self, now_ms: u64) -> impl Iterator<Item = &Timed> {
        let places = self.live_places(now_ms);
        self.entries.range(places).map(|(_, field)| field)
    }

    pub(super) fn at(&self, place: usize) -> Option<&Timed> {
        self.entries.get(place)
    }

    pub(super) fn expiry_of(&self, name: &[u8]) -> Option<u64> {
        match &self.index {
            Index::Map(index) => index.get(name).copied(),
            Index::Tree(index) => Some(time_in(&index.find(&Field::sort_key_of(name))?.1)),
        }
    }

    /// The value of the field with this name and expiry.
    pub(super) fn value_of(&self, name: &[u8], at_ms: u64) -> Option<Bytes> {
        Some(self.entries.find(&sort_key_of(at_ms, name))?.1.value)
    }

    /// Adds or replaces a field, and returns the expiry that it had.
    pub(super) fn set(&mut self, field: Timed) -> Option<u64> {
        let old_ms = match &mut self.index {
            Index::Map(index) => index.insert(field.name.clone(), field.at_ms),
            Index::Tree(index) => index.put(indexed(&field)).as_ref().map(time_in),
        };
        if let Some(old_ms) = old_ms {
            self.remove_entry(&field.name, old_ms);
        }
        self.first_ms = self.first_ms.map(|first_ms| first_ms.min(field.at_ms));
        self.last_ms = self.last_ms.map(|last_ms| last_ms.max(field.at_ms));
        self.entries.put(field);
        old_ms
    }

    pub(super) fn remove(&mut self, name: &[u8]) -> Option<Timed> {
        let at_ms = self.unindex(name)?;
        self.remove_entry(name, at_ms)
    }

    /// Removes many fields, unless they have expired at this time. Returns their number.
    pub(super) fn remove_all(&mut self, names: &[Bytes], now_ms: u64, feed: &PageFeed) -> usize {
        let mut sort_keys = Vec::new();
        let mut is_removed = |name: &[u8], at_ms| {
            if at_ms > now_ms {
                self.first_ms.take_if(|first_ms| *first_ms == at_ms);
                self.last_ms.take_if(|last_ms| *last_ms == at_ms);
                sort_keys.push(sort_key_of(at_ms, name));
            }
            at_ms > now_ms
        };
        match &mut self.index {
            Index::Map(index) => {
                for name in names {
                    if index
                        .get(name)
                        .is_some_and(|at_ms| is_removed(name, *at_ms))
                    {
                        index.remove(name);
                    }
                }
            }
            Index::Tree(index) => {
                let names = fields::sort_keys_of(names);
                index.take_out_all(names, feed, |field| is_removed(&field.name, time_in(field)));
            }
        }
        sort_keys.sort_unstable();
        (self.entries).take_out_all(sort_keys.into_iter(), feed, |_| true)
    }

    fn unindex(&mut self, name: &[u8]) -> Option<u64> {
        match &mut self.index {
            Index::Map(index) => index.remove(name),
            Index::Tree(index) => Some(time_in(&index.take_out(&Field::sort_key_of(name))?)),
        }
    }

    fn remove_entry(&mut self, name: &[u8], at_ms: u64) -> Option<Timed> {
        self.first_ms.take_if(|first_ms| *first_ms == at_ms);
        self.last_ms.take_if(|last_ms| *last_ms == at_ms);
        self.entries.take_out(&sort_key_of(at_ms, name))
    }

    /// Removes fields that have expired by this time, and returns their number. It reads no more
    /// than `most` of them, so some may stay, and copies at most `copied_max` live ones.
    pub(super) fn purge(&mut self, by_ms: u64, most: usize, copied_max: usize) -> usize {
        let (expired, all) = (self.expired_by(by_ms), self.len());
        if expired > most && all - expired <= expired.min(copied_max) {
            // It is less work to copy the others. The old trees become garbage as a whole.
            let others = self.batch(expired..all);
            if others.len() == all - expired {
                *self = Expiring::of(Tree::of(others));
                return expired;
            }
        }
        let purged = self.batch(0..expired.min(most));
        if !purged.is_empty() {
            self.entries.cut(0..purged.len());
            self.first_ms = None;
            if self.entries.is_empty() {
                *self = Expiring::default();
            }
        }
        for field in &purged {
            self.unindex(&field.name);
        }
        purged.len()
    }

    /// The first entries of a range, up to [`PURGED_BYTES_MAX`].
    fn batch(&self, places: Range<usize>) -> Vec<Timed> {
        let mut bytes = 0;
        let entries = self.entries.range(places).map_while(|(_, field)| {
            let has_room = bytes < PURGED_BYTES_MAX;
            bytes += field.bytes();
            has_room.then(|| field.clone())
        });
        entries.collect()
    }

    /// Names with their expiries from a cursor on, and the next cursor, as [`fields::scan`] returns
    /// them. Without pages, or in a small hash, all come at once and in the order of their expiry.
    pub(super) fn scan(
        &self,
        cursor: u64,
        count: usize,
        sizes: Sizes,
    ) -> (Vec<(&Bytes, u64)>, u64) {
        let index = match &self.index {
            Index::Tree(index) if !sizes.is_small_hash(self.len(), self.entries.bytes()) => index,
            _ => {
                let all = self.entries.iter().map(|field| (&field.name, field.at_ms));
                return (all.collect(), 0);
            }
        };
        let (found, next) = fields::scan(index, cursor, count);
        let found = found.into_iter().map(|it| (&it.name, time_in(it)));
        (found.collect(), next)
    }

    /// A copy of the fields that have not expired, which shares no pages.
    pub(super) fn copy(&self, now_ms: u64, feed: &PageFeed) -> Expiring {
        let live = self.entries.walk(self.live_places(now_ms), feed);
        let entries = Tree::built(live.map(|(_, field)| field), feed);
        let (Index::Tree(index), true) = (&self.index, entries.is_long()) else {
            return Expiring::of(entries);
        };
        let live = index.walk_all(feed).filter(|field| time_in(field) > now_ms);
        Expiring {
            entries,
            index: Index::Tree(Tree::built(live, feed)),
            first_ms: None,
            last_ms: None,
        }
    }
}
