//! The consumers of a group, sorted by name.
//!
//! A few are stored in the stream's record. Many have a tree of their own, so that a delivery to
//! one of them does not rewrite all.
//!
//! ```text
//! few        how many | consumer ...
//! many       2^64 - 1 | root of the tree, as a part | how many | name ...
//! consumer   name | seen ms | active ms + 1
//! ```
//!
//! Pending entries in the record refer to their consumer by its place in a sorted list of names.
//! Of few, that is the list of all. Of many, it is the list behind the root, which has only the
//! names that such entries use.

use std::cmp::Ordering;

use bytes::{Bytes, BytesMut};

use crate::btree::pages::Opened;
use crate::btree::{Entry, Tree};
use crate::part::{
    part_bytes, put_number, put_part, read_number, read_part, take_number, take_part,
};

/// Replaces the count if the consumers are in pages. No version reads it as a valid count.
const MANY: u64 = u64::MAX;

/// The most bytes of a consumer's two times.
const TIMES_BYTES: usize = 20;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Consumer {
    pub(super) seen_ms: u64,
    /// The time of its last delivery.
    pub(super) active_ms: Option<u64>,
}

impl Entry for (Bytes, Consumer) {
    const IS_SCATTERED: bool = true;

    fn put(&self, out: &mut BytesMut) {
        put_part(out, &self.0);
        put_number(out, self.1.seen_ms);
        put_number(out, self.1.active_ms.map_or(0, |ms| ms.saturating_add(1)));
    }

    fn take(bytes: &mut Bytes) -> Option<(Bytes, Consumer)> {
        let name = take_part(bytes)?;
        let consumer = Consumer {
            seen_ms: take_number(bytes)?,
            active_ms: take_number(bytes)?.checked_sub(1),
        };
        Some((name, consumer))
    }

    fn measure(bytes: &[u8]) -> Option<(usize, usize)> {
        let mut rest = bytes;
        let name = read_part(&mut rest)?;
        read_number(&mut rest)?;
        read_number(&mut rest)?;
        let size = part_bytes(name.len()) + TIMES_BYTES;
        Some((bytes.len() - rest.len(), size))
    }

    fn bytes(&self) -> usize {
        part_bytes(self.0.len()) + TIMES_BYTES
    }

    fn sort_key(&self) -> Bytes {
        self.0.clone()
    }

    fn cmp_written(mut bytes: &[u8], sort_key: &[u8]) -> Option<Ordering> {
        Some(read_part(&mut bytes)?.cmp(sort_key))
    }

    fn cmp_sort_key(&self, sort_key: &[u8]) -> Ordering {
        self.0[..].cmp(sort_key)
    }
}

/// The consumers of one group.
pub(super) type Consumers = Tree<(Bytes, Consumer)>;

impl Consumers {
    pub(super) fn named(&self, name: &[u8]) -> Option<Consumer> {
        self.find(name).map(|(_, (_, consumer))| consumer)
    }

    pub(super) fn contains(&self, name: &[u8]) -> bool {
        self.named(name).is_some()
    }

    /// Creates the consumer if necessary, and sets its seen time and perhaps its active time.
    pub(super) fn see(&mut self, name: &Bytes, now_ms: u64, is_active: bool) {
        let spot = self.seek(name);
        let old = spot.entry.as_ref().map(|(_, consumer)| *consumer);
        let active_ms = match is_active {
            true => Some(now_ms),
            false => old.and_then(|old| old.active_ms),
        };
        if old.is_none_or(|old| (old.seen_ms, old.active_ms) != (now_ms, active_ms)) {
            let seen_ms = now_ms;
            self.put_at(spot, (name.clone(), Consumer { seen_ms, active_ms }));
        }
    }

    /// Writes them, and returns the names that pending entries refer to. `in_use`: the sorted names
    /// that those need.
    pub(super) fn write(
        &self,
        in_use: impl FnOnce() -> Vec<Bytes>,
        out: &mut BytesMut,
    ) -> Vec<Bytes> {
        if self.location().is_none() {
            put_number(out, self.len() as u64);
            self.put_whole(out);
            return self.iter().map(|(name, _)| name.clone()).collect();
        }
        let names = in_use();
        put_number(out, MANY);
        self.put_root_as_part(out);
        put_number(out, names.len() as u64);
        names.iter().for_each(|name| put_part(out, name));
        names
    }

    /// Reads what [`Consumers::write`] wrote, with the names that it returned.
    pub(super) fn read(opened: &mut Opened) -> Option<(Consumers, Vec<Bytes>)> {
        let count = take_number(&mut opened.bytes)?;
        if count == MANY {
            let tree = Tree::take_root_as_part(opened)?;
            let names = (0..take_number(&mut opened.bytes)?).map(|_| take_part(&mut opened.bytes));
            return Some((tree, names.collect::<Option<_>>()?));
        }
        let all = (0..count).map(|_| Entry::take(&mut opened.bytes));
        let all: Vec<(Bytes, Consumer)> = all.collect::<Option<_>>()?;
        let names = all.iter().map(|(name, _)| name.clone()).collect();
        Some((Tree::of(all), names))
    }
}
