//! Hashes: fields with values, and perhaps with an expiry each.
//!
//! ```text
//! no field expires   0 or 1 | ... | field | value | field | value ...    each a part; in pages too
//! otherwise          header | 0 or 1 | ... | expiring fields | the others, as above
//! ```
//!
//! See [`times`] for the header, and [`expiring`] for the fields that expire. Each of the two kinds
//! of fields moves into pages on its own, so a hash has up to three trees.
//!
//! **Invariants**
//!
//! 1. A field is stored either with the persistent fields or with the expiring ones. So the first
//!    expiry in a long hash rewrites no other field, and a hash without any has no header.
//! 2. A field is absent from its expiry on, by the clock of the node that runs the command. No
//!    reply depends on whether it has been purged.
//! 3. Expired fields are a prefix of one tree, and one search counts them. No command reads more
//!    of them than its `COUNT` or a constant for each of its arguments, except that `HSCAN` reads
//!    all of a [small](Sizes::is_small_hash) tree.
//! 4. If all fields expire, the record expires with the last one. Code that knows nothing of hashes
//!    then finds the key absent, and garbage collection deletes it.
//! 5. A command that sets the expiry of n fields purges up to 2n expired ones, so expired fields do
//!    not accumulate even if garbage collection is behind.

mod difference;
mod expiring;
pub(crate) mod plain;
#[cfg(test)]
mod tests;
pub(crate) mod times;
pub(crate) mod ttl;

use bytes::{Bytes, BytesMut};

use self::expiring::{Expiring, Timed};
use self::times::FieldTimes;
use crate::btree::pages::{Opened, PageWriter, Sizes, paged, whole};
use crate::btree::{MANY_ENTRIES_MIN, PageFeed};
use crate::fields::{Fields, cursor_of};
use crate::types::keys::PACKED_FIELDS_MAX;
use crate::value::{Data, Form, within_data};

/// An upper bound of what the header and the locations of three trees add to a record.
const OVERHEAD_BYTES: usize = 160;

/// A decoded hash, as it is at one time.
#[derive(Clone, Debug, Default)]
pub(crate) struct Hash {
    persistent: Fields,
    expiring: Option<Box<Expiring>>,
    /// The time at which it was decoded. Fields are only given later expiries.
    now_ms: u64,
}

impl Form for Hash {
    within_data!(Hash);

    fn decode(mut opened: Opened) -> Option<Hash> {
        let expiring = match opened.field_times {
            Some(times) => Some(Expiring::decode(
                &mut opened,
                times.first_ms,
                times.last_ms,
            )?),
            None => None,
        };
        Some(Hash {
            expiring: expiring.map(Box::new),
            now_ms: opened.now_ms,
            persistent: Fields::decode(opened, true)?,
        })
    }

    fn encode(&mut self, writer: &mut PageWriter<'_>) -> Bytes {
        let Some(expiring) = self.expiring.as_mut().filter(|it| it.len() > 0) else {
            return self.persistent.encode(writer, true);
        };
        // A time is unknown only if a page is missing, and the result is discarded then.
        let times = FieldTimes {
            first_ms: expiring.first_ms().unwrap_or(u64::MAX),
            last_ms: (self.persistent.is_empty().then(|| expiring.last_ms())).flatten(),
            key_ms: None,
        };
        // Both kinds of fields share the limit of one record.
        let (bytes_max, mut encoded) = (writer.bytes_max, BytesMut::new());
        writer.bytes_max = bytes_max.saturating_sub(OVERHEAD_BYTES + self.persistent.bytes());
        let trees = expiring.encode(writer, &mut encoded);
        writer.bytes_max = bytes_max.saturating_sub(OVERHEAD_BYTES + encoded.len());
        let (tree, persistent) = self.persistent.encode_apart(writer);
        writer.bytes_max = bytes_max;
        let locations: Vec<_> = tree.into_iter().chain(&trees).collect();
        let head = match locations.is_empty() {
            true => whole(0),
            false => paged(&locations),
        };
        times.before(&[&head, &encoded, &persistent])
    }

    fn detach(&mut self, feed: &PageFeed) {
        self.persistent.detach(feed);
        if let Some(expiring) = &mut self.expiring {
            **expiring = expiring.copy(self.now_ms, feed);
        }
    }

    fn is_empty(&self) -> bool {
        self.persistent.is_empty() && self.len() == 0
    }

    fn bytes(&self) -> usize {
        self.persistent.bytes() + self.expiring.as_ref().map_or(0, |it| it.bytes())
    }
}

impl Hash {
    /// The number of stored fields that have expired by this time.
    pub(crate) fn expired_by(&self, time_ms: u64) -> usize {
        self.expiring
            .as_ref()
            .map_or(0, |it| it.expired_by(time_ms))
    }

    /// Shows it as it is at another time.
    pub(crate) fn set_time(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
    }

    /// The earliest expiry of a stored field.
    pub(crate) fn first_expiry(&self) -> Option<u64> {
        self.expiring
            .as_ref()
            .filter(|expiring| expiring.len() > 0)?
            .first_ms()
    }

    /// The number of fields that will expire.
    pub(crate) fn expiring_len(&self) -> usize {
        let stored = self.expiring.as_ref().map_or(0, |it| it.len());
        stored.saturating_sub(self.expired_by(self.now_ms))
    }

    pub(crate) fn len(&self) -> usize {
        self.persistent.len() + self.expiring_len()
    }

    /// The expiry of a field that exists and has one.
    pub(crate) fn time_of(&self, name: &[u8]) -> Option<u64> {
        let at_ms = self.expiring.as_ref()?.expiry_of(name);
        at_ms.filter(|at_ms| *at_ms > self.now_ms)
    }

    /// The expiry of a field, if the field exists.
    fn expiry_of(&self, name: &[u8]) -> Option<Option<u64>> {
        match self.time_of(name) {
            None => self.persistent.contains(name).then_some(None),
            at_ms => Some(at_ms),
        }
    }

    fn contains(&self, name: &[u8]) -> bool {
        self.expiry_of(name).is_some()
    }

    pub(crate) fn get(&self, name: &[u8]) -> Option<Bytes> {
        match self.time_of(name) {
            Some(at_ms) => self.expiring.as_ref()?.value_of(name, at_ms),
            None => self.persistent.get(name),
        }
    }

    /// Sets the value of a field, and its expiry, which is in the future. Returns whether the field
    /// is new.
    pub(crate) fn set(&mut self, name: Bytes, value: Bytes, at_ms: Option<u64>) -> bool {
        let (was_persistent, old_ms) = match at_ms {
            None => {
                let old = self.expiring.as_mut().and_then(|it| it.remove(&name));
                (!self.persistent.set(name, value), old.map(|it| it.at_ms))
            }
            Some(at_ms) => {
                let was_persistent = self.persistent.remove(&name);
                let expiring = self.expiring.get_or_insert_default();
                (was_persistent, expiring.set(Timed { at_ms, name, value }))
            }
        };
        !was_persistent && old_ms.is_none_or(|old_ms| old_ms <= self.now_ms)
    }

    /// Sets the value of a field, which keeps its expiry.
    fn update(&mut self, name: Bytes, value: Bytes) {
        let at_ms = self.time_of(&name);
        self.set(name, value, at_ms);
    }

    /// Changes the expiry of a field, if the field exists.
    fn set_expiry(&mut self, name: &Bytes, at_ms: Option<u64>) {
        if let Some(value) = self.get(name) {
            self.set(name.clone(), value, at_ms);
        }
    }

    /// Removes a field, and returns whether it existed.
    fn remove(&mut self, name: &[u8]) -> bool {
        match self.time_of(name).and(self.expiring.as_mut()) {
            Some(expiring) => expiring.remove(name).is_some(),
            None => self.persistent.remove(name),
        }
    }

    /// Removes fields, and returns how many existed.
    fn remove_all(&mut self, names: &[Bytes], feed: &PageFeed) -> usize {
        if names.len() < MANY_ENTRIES_MIN {
            return names.iter().filter(|name| self.remove(name)).count();
        }
        let expiring = self.expiring.as_mut();
        let expiring = expiring.map_or(0, |fields| fields.remove_all(names, self.now_ms, feed));
        expiring + self.persistent.remove_all(names, feed)
    }

    /// Removes fields that have expired by this time, reading up to `most`. Returns their number.
    pub(crate) fn purge(&mut self, by_ms: u64, most: usize, copied_max: usize) -> usize {
        let by_ms = by_ms.min(self.now_ms);
        self.expiring
            .as_mut()
            .map_or(0, |it| it.purge(by_ms, most, copied_max))
    }

    /// The fields with their values and expiries. As in a small hash of Redis, those that expire
    /// come first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Bytes, &Bytes, Option<u64>)> {
        let expiring = self.expiring.iter().flat_map(|it| it.live(self.now_ms));
        let expiring = expiring.map(|it| (&it.name, &it.value, Some(it.at_ms)));
        let persistent = self.persistent.iter();
        expiring.chain(persistent.map(|(name, value)| (name, value, None)))
    }

    /// The fields at these positions in the order of [`Hash::iter`]. A single position may give
    /// another field, each equally often, so that drawing one field reads only one path.
    fn at(&self, places: Vec<usize>) -> impl Iterator<Item = (&Bytes, &Bytes)> {
        let live = self.expiring.as_ref().map(|it| it.live_places(self.now_ms));
        let live = live.unwrap_or_default();
        let is_sorted = self.persistent.is_ordered_tree() && places.len() > 1;
        let sorted = is_sorted.then(|| Vec::from_iter(self.persistent.iter()));
        let at = move |place: usize| match place.checked_sub(live.len()) {
            Some(place) if is_sorted => sorted.as_ref()?.get(place).copied(),
            Some(place) => self.persistent.at(place),
            None => {
                let field = self.expiring.as_ref()?.at(live.start + place)?;
                Some((&field.name, &field.value))
            }
        };
        places.into_iter().filter_map(at)
    }

    /// As [`Hash::at`], and without the values unless they are wanted. Many fields are read in the
    /// order of their trees, and copied out of their pages.
    fn pick(&self, places: Vec<usize>, has_values: bool, feed: &PageFeed) -> Vec<(Bytes, Bytes)> {
        let copy = |name: &Bytes, value: &Bytes| {
            let value = if has_values { &value[..] } else { &[] };
            (Bytes::copy_from_slice(name), Bytes::copy_from_slice(value))
        };
        let tree = self.persistent.tree_for(places.len());
        let expiring = self.expiring.as_ref().map(|fields| fields.entries());
        if let (Fields::Many(all), None, None) = (&self.persistent, tree, expiring) {
            let fields = places.into_iter().filter_map(|place| all.read_one(place));
            return fields.map(|field| (field.name, field.value)).collect();
        }
        if places.len() < MANY_ENTRIES_MIN || tree.is_none() && expiring.is_none() {
            let fields = self.at(places);
            return fields
                .map(|field| (field.0.clone(), field.1.clone()))
                .collect();
        }
        let live = self
            .expiring
            .as_ref()
            .map(|fields| fields.live_places(self.now_ms));
        let live = live.unwrap_or_default();
        let (mut timed, mut others): (Vec<_>, Vec<_>) =
            places.iter().partition(|place| **place < live.len());
        timed.iter_mut().for_each(|place| *place += live.start);
        let timed = expiring
            .map(|tree| tree.pick(&timed, feed, |_, field| copy(&field.name, &field.value)));
        let others: Box<dyn Iterator<Item = _>> = match tree {
            Some(tree) => {
                others.iter_mut().for_each(|place| *place -= live.len());
                Box::new(tree.pick(&others, feed, |_, field| copy(&field.name, &field.value)))
            }
            None => Box::new(
                self.at(others)
                    .map(|field| (field.0.clone(), field.1.clone())),
            ),
        };
        let mut timed = timed.into_iter().flatten();
        let mut others = others;
        let next = |place| {
            if place < live.len() {
                timed.next()
            } else {
                others.next()
            }
        };
        places.into_iter().filter_map(next).collect()
    }

    /// Some fields from a cursor on, and the next cursor. A field's cursor depends only on its
    /// name, so a scan also finds a field that gains or loses its expiry meanwhile.
    fn scan(&self, cursor: u64, count: usize, sizes: Sizes) -> (Vec<(&Bytes, Bytes)>, u64) {
        let (persistent, next) = self.persistent.scan(cursor, count);
        let persistent = persistent.into_iter();
        let persistent = persistent.map(|(name, value)| (name, value.clone()));
        let Some(expiring) = &self.expiring else {
            return (persistent.collect(), next);
        };
        let (names, other_next) = expiring.scan(cursor, count, sizes);
        // Both have returned all of their fields before the lower of the two cursors.
        let end = [next, other_next].into_iter().filter(|it| *it > 0).min();
        let covered = cursor..end.unwrap_or(u64::MAX);
        let is_covered = |name: &Bytes| covered.contains(&cursor_of(name));
        let live = names.into_iter();
        let live = live.filter(|(name, at_ms)| *at_ms > self.now_ms && is_covered(name));
        let live = live.filter_map(|(name, at_ms)| Some((name, expiring.value_of(name, at_ms)?)));
        let found = live.chain(persistent.filter(|(name, _)| is_covered(name)));
        (found.collect(), end.unwrap_or(0))
    }

    /// Whether all its fields are in a tree that keeps the order of insertion.
    pub(crate) fn is_ordered_tree(&self) -> bool {
        self.persistent.is_ordered_tree() && self.expiring.is_none()
    }

    pub(crate) fn into_fields(self) -> Vec<(Bytes, Bytes)> {
        let fields = self.iter();
        fields
            .map(|(field, value, _)| (field.clone(), value.clone()))
            .collect()
    }

    /// The number of fields and, in a small hash, the length of the longest field or value.
    pub(crate) fn extent(&self) -> (usize, usize) {
        if self.len() > PACKED_FIELDS_MAX {
            return (self.len(), 0);
        }
        let lengths = self.iter();
        let longest = lengths.map(|(field, value, _)| field.len().max(value.len()));
        (self.len(), longest.max().unwrap_or(0))
    }
}
