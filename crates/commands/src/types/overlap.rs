//! Intersections and differences of sets and sorted sets, at the cost of the smaller operand.
//!
//! The members of one operand are the candidates. Another operand is scanned if it is not much
//! longer. Otherwise each candidate is looked up in it, which reads only the pages on its path.

use std::ops::Range;

use bytes::Bytes;
use indexmap::IndexMap;

use super::set::Set;
use super::zset::SortedSet;
use crate::value::{Data, Form};
use crate::{Refusal, WorkingSet};

/// A lookup costs about as much as scanning this many members.
const LOOKUP_COST: usize = 4;

/// Up to this many candidates are looked up in all operands while pages are missing. The number of
/// fetches then depends on the deepest tree, and not on the number of operands.
const PREFETCHED_MAX: usize = 256;

/// A count with a limit tries this many times more candidates in each step.
const STEP_GROWTH: usize = 8;

/// Members with their scores. A member of a plain set has the score 1.
pub(super) type Members = IndexMap<Bytes, f64>;

/// A key that is absent, or whose set or sorted set has been decoded.
#[derive(Clone, Copy)]
pub(super) struct Operand<'a> {
    key: &'a Bytes,
    pub(super) len: usize,
}

impl<'a> Operand<'a> {
    /// Accepts a set.
    pub(super) fn set(db: &mut WorkingSet, key: &'a Bytes) -> Result<Self, Refusal> {
        let len = db.see::<Set>(key)?.map_or(0, Set::len);
        Ok(Operand { key, len })
    }

    /// Accepts a set or a sorted set.
    pub(super) fn scored(db: &mut WorkingSet, key: &'a Bytes) -> Result<Self, Refusal> {
        if db.value(key).and_then(|value| value.data.collection()) == Some(Set::COLLECTION) {
            return Operand::set(db, key);
        }
        let len = db.see::<SortedSet>(key)?.map_or(0, |set| set.entries.len());
        Ok(Operand { key, len })
    }

    /// Visits the members at these positions.
    pub(super) fn scan(
        self,
        db: &mut WorkingSet,
        places: Range<usize>,
        mut visit: impl FnMut(&Bytes, f64),
    ) {
        match db.value(self.key).map(|value| &value.data) {
            Some(Data::Set(set)) => {
                let members = set.members().take(places.end).skip(places.start);
                members.for_each(|member| visit(member, 1.0));
            }
            Some(Data::SortedSet(set)) => {
                let entries = set.entries.range(places);
                entries.for_each(|(_, (score, member))| visit(member, *score));
            }
            _ => {}
        }
    }

    /// The members at these positions.
    pub(super) fn members(self, db: &mut WorkingSet, places: Range<usize>) -> Members {
        let mut members = Members::new();
        self.scan(db, places, |member, score| {
            members.insert(member.clone(), score);
        });
        members
    }

    /// Visits the index of each candidate that it holds, with its own score.
    fn find(self, db: &mut WorkingSet, candidates: &Members, mut visit: impl FnMut(usize, f64)) {
        let is_long = self.len > LOOKUP_COST * candidates.len();
        let members = candidates.keys().enumerate();
        match db.value(self.key).map(|value| &value.data) {
            _ if candidates.is_empty() => {}
            Some(Data::Set(set)) if is_long => members
                .filter(|(_, member)| set.contains(member))
                .for_each(|(index, _)| visit(index, 1.0)),
            Some(Data::SortedSet(set)) if is_long && set.has_index() => members
                .filter_map(|(index, member)| Some((index, set.score_of(member)?)))
                .for_each(|(index, score)| visit(index, score)),
            _ => self.scan(db, 0..self.len, |member, score| {
                if let Some(index) = candidates.get_index_of(member) {
                    visit(index, score);
                }
            }),
        }
    }
}

/// The candidates that all other operands hold. `combine` gets the index of an operand, the score
/// so far and the score in that operand.
pub(super) fn intersection(
    db: &mut WorkingSet,
    mut candidates: Members,
    others: &[Operand<'_>],
    combine: impl Fn(usize, f64, f64) -> f64,
) -> Members {
    for (place, other) in others.iter().enumerate() {
        let mut scores = vec![None; candidates.len()];
        other.find(db, &candidates, |index, score| scores[index] = Some(score));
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
    unless_short(db, candidates)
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
    let (mut count, mut places) = (0, 0..limit);
    loop {
        let candidates = smallest.members(db, places.clone());
        count += intersection(db, candidates, others, |_, total, _| total).len();
        if count >= limit || places.end >= smallest.len || db.is_short_of_pages() {
            return count.min(limit);
        }
        places = places.end..places.end.saturating_mul(STEP_GROWTH);
    }
}

/// The members of the first operand that no other one holds.
pub(super) fn difference(db: &mut WorkingSet, operands: &[Operand<'_>]) -> Members {
    let Some((first, others)) = operands.split_first() else {
        return Members::new();
    };
    let mut candidates = first.members(db, 0..first.len);
    let (mut is_kept, mut matches) = (vec![true; candidates.len()], 0);
    for (place, other) in others.iter().enumerate() {
        other.find(db, &candidates, |index, _| {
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
    unless_short(db, candidates)
}

/// With missing pages the command runs again, so it should not build pages for a wrong result.
fn unless_short(db: &WorkingSet, result: Members) -> Members {
    match db.is_short_of_pages() {
        true => Members::new(),
        false => result,
    }
}
