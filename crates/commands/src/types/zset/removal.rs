//! Removes members from both trees of a sorted set.
//!
//! Members that are adjacent in one tree are scattered in the other. So many of them are sorted
//! first, and each tree is visited in its own order.

use std::ops::Range;

use bytes::Bytes;

use super::{Index, Scored, SortedSet, score_in, sort_key_of, sort_key_of_score};
use crate::btree::{MANY_ENTRIES_MIN, PageFeed, REBUILT_BYTES_MAX, Removals};
use crate::fields::{Field, sort_key_of_name, sort_keys_of};

/// If most members are removed, the index is built again of those that stay. They may have
/// [`REBUILT_BYTES_MAX`], or so many bytes for each removed member, whose removal takes as much.
const REMOVAL_BYTES: usize = 8;

impl SortedSet {
    /// Removes members, and returns how many there were.
    pub(super) fn remove_all(&mut self, members: &[Bytes], feed: &PageFeed) -> usize {
        if let Index::Tree(index) = &mut self.index
            && members.len() >= MANY_ENTRIES_MIN
        {
            let mut sort_keys = Vec::new();
            index.take_out_all(sort_keys_of(members), feed, |field| {
                sort_keys.push(sort_key_of(score_in(field), &field.name));
                true
            });
            sort_keys.sort_unstable();
            return self
                .entries
                .take_out_all(sort_keys.into_iter(), feed, |_| true);
        }
        members.iter().filter(|member| self.remove(member)).count()
    }

    fn remove(&mut self, member: &[u8]) -> bool {
        let Some(score) = self.score(member) else {
            return false;
        };
        self.remove_entry(member, score);
        self.index.forget(member);
        true
    }

    /// Removes and returns a range of entries.
    pub(super) fn take(&mut self, places: Range<usize>, feed: &PageFeed) -> Vec<Scored> {
        let mut taken = Vec::with_capacity(places.len());
        if places.len() < MANY_ENTRIES_MIN {
            taken.extend(
                self.entries
                    .range(places.clone())
                    .map(|(_, entry)| entry.clone()),
            );
        } else {
            taken.extend(
                self.entries
                    .walk(places.clone(), feed)
                    .map(|(_, entry)| entry),
            );
        }
        self.cut(places, feed);
        taken
    }

    /// Removes a range of entries.
    pub(super) fn cut(&mut self, places: Range<usize>, feed: &PageFeed) {
        let staying = self.entries.len().saturating_sub(places.len());
        let rebuilt_bytes_max = REBUILT_BYTES_MAX.max(places.len().saturating_mul(REMOVAL_BYTES));
        if places.len() > staying && self.entries.bytes_of(staying) <= rebuilt_bytes_max {
            self.entries.cut(places);
            return self.build_index(feed);
        }
        if places.len() >= MANY_ENTRIES_MIN && self.index_tree().is_some() {
            self.forget_range(places.clone(), feed);
        } else {
            let entries = self.entries.range(places.clone());
            entries.for_each(|(_, (_, member))| self.index.forget(member));
        }
        self.entries.cut(places);
    }

    /// Removes a range of entries from a stored index. It holds only their hashes meanwhile.
    fn forget_range(&mut self, places: Range<usize>, feed: &PageFeed) -> Option<()> {
        let Index::Tree(index) = &mut self.index else {
            return None;
        };
        feed.reserve(places.len() * size_of::<u64>())
            .then_some(())?;
        let mut hashes = Vec::with_capacity(places.len());
        let mut first = None;
        let mut last = None;
        for (_, entry) in self.entries.walk(places, feed) {
            hashes.push(sort_key_of_name(&entry.1));
            first.get_or_insert_with(|| entry.clone());
            last = Some(entry);
        }
        hashes.sort_unstable();
        let first = first?;
        let last = last?;
        let rank = |score, member| (sort_key_of_score(score), member);
        let removed = rank(first.0, &first.1)..=rank(last.0, &last.1);
        let mut cursor = index.cursor(feed);
        let mut removals = Removals::default();
        for same in hashes.chunk_by(|one, next| one == next) {
            let mut place = cursor.seek(&same[0].to_be_bytes()).0;
            let mut left = same.len();
            // Members that stay may have this hash too.
            while left > 0
                && let Some(field) = cursor
                    .get(place)
                    .filter(|candidate| sort_key_of_name(&candidate.name) == same[0])
            {
                if removed.contains(&(sort_key_of_score(score_in(field)), &field.name)) {
                    removals.add(place, field);
                    left -= 1;
                }
                place += 1;
            }
        }
        drop((cursor, hashes));
        index.remove_all(removals, feed);
        Some(())
    }
}

impl Index {
    fn forget(&mut self, member: &[u8]) {
        match self {
            Index::None(_) => {}
            Index::Map(index) => drop(index.remove(member)),
            Index::Tree(index) => drop(index.take_out(&Field::sort_key_of(member))),
        }
    }
}
