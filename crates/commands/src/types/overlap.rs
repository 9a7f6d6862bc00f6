//! Unions, intersections and differences of sets and sorted sets.
//!
//! For the last two, the members of one operand are the candidates. Another operand is scanned if
//! it is not much longer. Otherwise each candidate is looked up in it, which reads only the pages
//! on its path.
//!
//! Long operands are sorted by the hashes of their members. So they are combined in [`Slices`] of
//! these hashes, and only the members of one slice are decoded at a time.

use std::ops::RangeInclusive;

use bytes::Bytes;
use foldhash::fast::RandomState;
use indexmap::IndexMap;

use super::set::Set;
use super::zset::{SortedSet, score_in};
use crate::btree::{PageFeed, Tree};
use crate::fields::{Field, sort_key_of_name};
use crate::value::{Data, Form};
use crate::{Refusal, WorkingSet};

/// The memory of the members of one slice, and what each of them takes besides its bytes.
const SLICE_BYTES: usize = 1024 * 1024;
const MEMBER_BYTES: usize = 128;

/// The number of all hashes.
const HASHES: u128 = 1 << u64::BITS;

/// A lookup costs about as much as scanning this many members.
const LOOKUP_COST: usize = 4;

/// Up to this many candidates are looked up in all operands while pages are missing. The number of
/// fetches then depends on the deepest tree, and not on the number of operands.
const PREFETCHED_MAX: usize = 256;

/// A count with a limit tries this many times more candidates in each step.
const STEP_GROWTH: u128 = 8;

/// Members with their scores. A member of a plain set has the score 1.
pub(super) type Members = IndexMap<Bytes, f64, RandomState>;

/// The members with these hashes.
pub(super) struct Slice<'a> {
    hashes: RangeInclusive<u64>,
    feed: &'a PageFeed,
}

impl Slice<'_> {
    fn is_all(&self) -> bool {
        self.hashes == (0..=u64::MAX)
    }

    /// About how many of so many members it has.
    fn share_of(&self, members: usize) -> usize {
        let width = u128::from(self.hashes.end() - self.hashes.start()) + 1;
        (members as u128 * width / HASHES) as usize
    }
}

/// Consecutive slices that cover all hashes.
pub(super) struct Slices<'a> {
    start: u128,
    width: u128,
    width_max: u128,
    feed: &'a PageFeed,
}

impl<'a> Slices<'a> {
    /// The slices in which the members of the first `collected` operands fit into memory.
    pub(super) fn new(operands: &[Operand<'_>], collected: usize, feed: &'a PageFeed) -> Self {
        let bytes = operands
            .iter()
            .take(collected)
            .map(|operand| operand.memory_bytes);
        let bytes = bytes.fold(1, usize::saturating_add);
        // These are in memory already, and each slice has to go through all of their members.
        let unsorted = operands.iter().filter(|operand| !operand.is_sorted);
        let unsorted: usize = unsorted.map(|operand| operand.memory_bytes).sum();
        let width = HASHES.div_ceil(bytes.div_ceil(SLICE_BYTES.max(unsorted)) as u128);
        feed.reserve(bytes.min(unsorted));
        Slices {
            start: 0,
            width,
            width_max: width,
            feed,
        }
    }

    /// Whether there is only one.
    pub(super) fn is_single(&self) -> bool {
        self.width == HASHES
    }

    /// What `combine` gives for each slice. If there are several, in the order of a set in pages.
    pub(super) fn members(
        mut self,
        db: &mut WorkingSet,
        mut combine: impl FnMut(&mut WorkingSet, &Slice<'_>) -> Members,
    ) -> impl Iterator<Item = (Bytes, f64)> {
        let is_single = self.is_single();
        let slices = std::iter::from_fn(move || {
            let slice = self
                .next()
                .filter(|slice| slice.is_all() || !db.waits_for_pages())?;
            let mut members = combine(db, &slice);
            // The command runs again then, so it should not build pages for a wrong result.
            if self.feed.is_in_vain() {
                members.clear();
            }
            if !is_single {
                members.sort_by_cached_key(|member, _| (sort_key_of_name(member), member.clone()));
            }
            Some(members)
        });
        // A member would keep its page in memory.
        slices.flatten().map(move |(member, score)| {
            if is_single {
                (member, score)
            } else {
                (Bytes::copy_from_slice(&member), score)
            }
        })
    }
}

impl<'a> Iterator for Slices<'a> {
    type Item = Slice<'a>;

    fn next(&mut self) -> Option<Slice<'a>> {
        let first = u64::try_from(self.start).ok()?;
        self.start += self.width;
        self.width = self.width_max.min(self.width * STEP_GROWTH);
        Some(Slice {
            hashes: first..=u64::try_from(self.start - 1).unwrap_or(u64::MAX),
            feed: self.feed,
        })
    }
}

/// A key that is absent, or whose set or sorted set has been decoded.
#[derive(Clone, Copy)]
pub(super) struct Operand<'a> {
    key: &'a Bytes,
    pub(super) len: usize,
    /// The memory of all its members as candidates.
    memory_bytes: usize,
    /// It has a [tree by hash](by_hash).
    is_sorted: bool,
}

/// The tree that has the members in the order of their hashes, and the score in its entries.
type ByHash<'a> = (&'a Tree<Field>, fn(&Field) -> f64);

fn by_hash(data: &Data) -> Option<ByHash<'_>> {
    match data {
        Data::Set(set) => Some((set.tree()?, |_| 1.0)),
        Data::SortedSet(set) => Some((set.index_tree()?, score_in)),
        _ => None,
    }
}

impl<'a> Operand<'a> {
    fn new(db: &mut WorkingSet, key: &'a Bytes, len: usize) -> Self {
        let data = db.value(key).map(|value| &value.data);
        let bytes = data.map_or(0, Data::bytes);
        Operand {
            key,
            len,
            memory_bytes: len.saturating_mul(MEMBER_BYTES).saturating_add(bytes),
            is_sorted: data.and_then(by_hash).is_some(),
        }
    }

    /// Accepts a set.
    pub(super) fn set(db: &mut WorkingSet, key: &'a Bytes) -> Result<Self, Refusal> {
        let len = db.see::<Set>(key)?.map_or(0, Set::len);
        Ok(Operand::new(db, key, len))
    }

    /// Accepts a set or a sorted set.
    pub(super) fn scored(db: &mut WorkingSet, key: &'a Bytes) -> Result<Self, Refusal> {
        if db.value(key).and_then(|value| value.data.collection()) == Some(Set::COLLECTION) {
            return Operand::set(db, key);
        }
        let len = db.see::<SortedSet>(key)?.map_or(0, |set| set.entries.len());
        Ok(Operand::new(db, key, len))
    }

    /// Visits its members in a slice.
    pub(super) fn scan(
        self,
        db: &mut WorkingSet,
        slice: &Slice<'_>,
        mut visit: impl FnMut(&Bytes, f64),
    ) {
        let Some(data) = db.value(self.key).map(|value| &value.data) else {
            return;
        };
        if let Some((tree, score_in)) = by_hash(data) {
            let mut cursor = tree.cursor(slice.feed);
            let mut before = |hash: u64| cursor.seek(&hash.to_be_bytes()).0;
            let first = *slice.hashes.start();
            let next = slice.hashes.end().checked_add(1);
            let start = if first > 0 { before(first) } else { 0 };
            let fields = tree.walk(start..next.map_or(self.len, before), slice.feed);
            return fields.for_each(|(_, field)| visit(&field.name, score_in(&field)));
        }
        let mut visit = |member: &Bytes, score| {
            if slice.is_all() || slice.hashes.contains(&sort_key_of_name(member)) {
                visit(member, score);
            }
        };
        match data {
            Data::Set(set) => set.members().for_each(|member| visit(member, 1.0)),
            Data::SortedSet(set) => {
                (set.entries()).for_each(|(score, member)| visit(member, *score))
            }
            _ => {}
        }
    }

    /// Its members in a slice.
    pub(super) fn members(self, db: &mut WorkingSet, slice: &Slice<'_>) -> Members {
        let expected = slice.share_of(self.len).min(SLICE_BYTES / MEMBER_BYTES);
        let mut members = Members::with_capacity_and_hasher(expected, RandomState::default());
        self.scan(db, slice, |member, score| {
            members.insert(member.clone(), score);
        });
        members
    }

    /// Visits the index of each candidate that it holds, with its own score.
    fn find(
        self,
        db: &mut WorkingSet,
        (candidates, slice): (&Members, &Slice<'_>),
        mut visit: impl FnMut(usize, f64),
    ) {
        let scanned = if self.is_sorted {
            slice.share_of(self.len)
        } else {
            self.len
        };
        let is_long = scanned > LOOKUP_COST * candidates.len();
        let members = candidates.keys().enumerate();
        let data = db.value(self.key).map(|value| &value.data);
        match (data, data.and_then(by_hash)) {
            _ if candidates.is_empty() => {}
            (_, Some((tree, score_in))) if is_long => {
                let members = members.map(|(index, member)| (Field::sort_key_of(member), index));
                let mut members = Vec::from_iter(members);
                let mut cursor = tree.cursor(slice.feed);
                members.sort_unstable();
                for (sort_key, index) in members {
                    if let (_, Some(field)) = cursor.seek(&sort_key) {
                        visit(index, score_in(&field));
                    }
                }
            }
            (Some(Data::Set(set)), _) if is_long => members
                .filter(|(_, member)| set.contains(member))
                .for_each(|(index, _)| visit(index, 1.0)),
            (Some(Data::SortedSet(set)), _) if is_long && set.has_index() => members
                .filter_map(|(index, member)| Some((index, set.score_of(member)?)))
                .for_each(|(index, score)| visit(index, score)),
            _ => self.scan(db, slice, |member, score| {
                if let Some(index) = candidates.get_index_of(member) {
                    visit(index, score);
                }
            }),
        }
    }
}

/// The candidates of a slice that all other operands hold. `combine` gets the index of an operand,
/// the score so far and the score in that operand.
pub(super) fn intersection(
    db: &mut WorkingSet,
    (mut candidates, slice): (Members, &Slice<'_>),
    others: &[Operand<'_>],
    combine: impl Fn(usize, f64, f64) -> f64,
) -> Members {
    for (place, other) in others.iter().enumerate() {
        let mut scores = vec![None; candidates.len()];
        other.find(db, (&candidates, slice), |index, score| {
            scores[index] = Some(score);
        });
        if db.is_short_of_pages() && candidates.len() <= PREFETCHED_MAX {
            continue;
        }
        let mut scores = scores.into_iter();
        candidates.retain(|_, total| {
            let score = scores.next().flatten();
            *total = score.map_or(*total, |score| combine(place, *total, score));
            score.is_some()
        });
    }
    candidates
}

/// The size of the intersection, up to a limit. It stops reading soon after it has reached that.
pub(super) fn count_common(
    db: &mut WorkingSet,
    mut operands: Vec<Operand<'_>>,
    limit: usize,
) -> usize {
    operands.sort_by_key(|operand| operand.len);
    let Some((smallest, others)) = operands.split_first() else {
        return 0;
    };
    let feed = db.feed();
    let mut count = 0;
    let mut slices = Slices::new(&operands, 1, &feed);
    // The first slice probably has enough candidates.
    let wanted = limit.saturating_mul(2).min(smallest.len).max(1) as u128;
    slices.width = (slices.width).min(HASHES * wanted / smallest.len.max(1) as u128);
    for slice in slices {
        let candidates = (smallest.members(db, &slice), &slice);
        count += intersection(db, candidates, others, |_, total, _| total).len();
        let is_limited = limit < smallest.len;
        if count >= limit || db.waits_for_pages() || is_limited && db.is_short_of_pages() {
            break;
        }
    }
    count.min(limit)
}

/// The members of the first operand in a slice that no other one holds.
pub(super) fn difference(
    db: &mut WorkingSet,
    slice: &Slice<'_>,
    operands: &[Operand<'_>],
) -> Members {
    let Some((first, others)) = operands.split_first() else {
        return Members::default();
    };
    let mut candidates = first.members(db, slice);
    let (mut is_kept, mut matches) = (vec![true; candidates.len()], 0);
    for (place, other) in others.iter().enumerate() {
        other.find(db, (&candidates, slice), |index, _| {
            is_kept[index] = false;
            matches += 1;
        });
        // Removal visits all candidates, and there may be thousands of small operands.
        if 2 * matches > candidates.len() || place + 1 == others.len() {
            let mut flags = is_kept.into_iter();
            candidates.retain(|_, _| flags.next() == Some(true));
            (is_kept, matches) = (vec![true; candidates.len()], 0);
        }
    }
    candidates
}
