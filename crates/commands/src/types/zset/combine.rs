//! Unions, intersections and differences of sorted sets. A member of a plain set has the score 1.

use super::{Index, Scored, SortedSet, shown};
use crate::Args;
use crate::args::SYNTAX_ERROR;
use crate::btree::{PageFeed, Sorter};
use crate::call::{Call, Outcome, count_of};
use crate::spec::{Spec, commands};
use crate::types::overlap::{
    Members, Operand, Slice, Slices, count_common, difference, intersection,
};
use crate::types::set::limit;
use crate::{Change, Refusal, WorkingSet};

/// How members are combined.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    Union,
    Intersection,
    Difference,
}

/// How scores are combined.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Aggregate {
    Sum,
    Least,
    Greatest,
    /// The sum of the weights of the sets that have the member.
    Count,
}

impl Aggregate {
    const NAMES: &[(&str, Aggregate)] = &[
        ("SUM", Aggregate::Sum),
        ("MIN", Aggregate::Least),
        ("MAX", Aggregate::Greatest),
        ("COUNT", Aggregate::Count),
    ];

    fn weighted(self, score: f64, weight: f64) -> f64 {
        match self {
            Aggregate::Count => weight,
            _ => score * weight,
        }
    }

    /// Of `0` and `-0`, the earlier one stays, as in Redis. `f64::max` may return either.
    fn of(self, total: f64, score: f64) -> f64 {
        match self {
            Aggregate::Sum | Aggregate::Count => or_zero(total + score),
            Aggregate::Least if score < total => score,
            Aggregate::Greatest if score > total => score,
            Aggregate::Least | Aggregate::Greatest => total,
        }
    }
}

/// As in Redis, `inf + -inf` and `inf * 0` are zero.
fn or_zero(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

impl SortedSet {
    /// Whether [`SortedSet::score_of`] finds a member without a scan.
    pub(crate) fn has_index(&self) -> bool {
        !matches!(self.index, Index::None(_))
    }
}

/// Parses `numkeys` at `at`, and opens the keys. Redis does that before it reads the options.
fn operands<'a>(call: &mut Call<'a>, at: usize) -> Result<Vec<Operand<'a>>, Refusal> {
    let count = call.integer(at)?;
    if count < 1 {
        let name = call.name();
        return Err(format!("ERR at least 1 input key is needed for '{name}' command").into());
    }
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    let keys = call.rest(at + 1).get(..count).ok_or(SYNTAX_ERROR)?;
    keys.iter()
        .map(|key| Operand::scored(call.db, key))
        .collect()
}

/// Parses `numkeys` at `at`, the keys and the options. Returns the result in any order, and whether
/// `WITHSCORES` was given.
fn combined(
    call: &mut Call<'_>,
    operation: Operation,
    at: usize,
    feed: &PageFeed,
) -> Result<(impl Iterator<Item = Scored>, bool), Refusal> {
    let sets = operands(call, at)?;
    let count = sets.len();
    let (mut weights, mut aggregate) = (vec![1.0; count], Aggregate::Sum);
    let (mut with_scores, mut index) = (false, at + 1 + count);
    let is_stored = at == 2;
    while index < call.len() {
        let is_weighted = operation != Operation::Difference;
        if call.is(index, "WEIGHTS") && is_weighted && index + count < call.len() {
            for (place, weight) in weights.iter_mut().enumerate() {
                let why = "ERR weight value is not a float";
                *weight = call.float(index + 1 + place).map_err(|_| why)?;
            }
            index += 1 + count;
        } else if call.is(index, "AGGREGATE") && is_weighted && index + 1 < call.len() {
            aggregate = call
                .choice(index + 1, Aggregate::NAMES)
                .ok_or(SYNTAX_ERROR)?;
            index += 2;
        } else if call.is(index, "WITHSCORES") && !is_stored {
            with_scores = true;
            index += 1;
        } else {
            return Err(SYNTAX_ERROR.into());
        }
    }
    let mut by_size: Vec<_> = sets.iter().copied().zip(weights).collect();
    // As Redis does: the last digits of a sum depend on its order.
    by_size.sort_by_key(|(set, _)| set.len);
    let slices = match operation {
        Operation::Union => Slices::new(&sets, count, feed),
        Operation::Intersection => Slices::new(
            &Vec::from_iter(by_size.iter().map(|(set, _)| *set)),
            1,
            feed,
        ),
        Operation::Difference => Slices::new(&sets, 1, feed),
    };
    let result = slices.members(call.db, move |db, slice| match operation {
        Operation::Union => weighted_union(db, slice, &by_size, aggregate),
        Operation::Intersection => weighted_intersection(db, slice, &by_size, aggregate),
        Operation::Difference => difference(db, slice, &sets),
    });
    Ok((result.map(|(member, score)| (score, member)), with_scores))
}

fn weighted_union(
    db: &mut WorkingSet,
    slice: &Slice<'_>,
    sets: &[(Operand<'_>, f64)],
    aggregate: Aggregate,
) -> Members {
    let mut union = Members::default();
    for (set, weight) in sets {
        set.scan(db, slice, |member, score| {
            let score = or_zero(aggregate.weighted(score, *weight));
            let total = union.entry(member.clone());
            total
                .and_modify(|total| *total = aggregate.of(*total, score))
                .or_insert(score);
        });
    }
    union
}

/// There is at least one set, and the smallest comes first.
fn weighted_intersection(
    db: &mut WorkingSet,
    slice: &Slice<'_>,
    sets: &[(Operand<'_>, f64)],
    aggregate: Aggregate,
) -> Members {
    let candidates = (weighted_union(db, slice, &sets[..1], aggregate), slice);
    let (others, weights): (Vec<_>, Vec<_>) = sets[1..].iter().copied().unzip();
    intersection(db, candidates, &others, |place, total, score| {
        aggregate.of(total, aggregate.weighted(score, weights[place]))
    })
}

fn show(call: &mut Call<'_>, operation: Operation) -> Outcome {
    let feed = call.db.feed();
    let (entries, with_scores) = combined(call, operation, 1, &feed)?;
    let entries = Sorter::of(entries, &feed);
    feed.reserve_reply(entries.len() * (1 + usize::from(with_scores)), 0)?;
    let reply = shown(entries.sorted(), with_scores);
    Ok(call.db.reply(reply))
}

fn store(call: &mut Call<'_>, operation: Operation, event: &'static str) -> Outcome {
    let feed = call.db.feed();
    let result = SortedSet::of(combined(call, operation, 2, &feed)?.0, &feed);
    let count = result.entries.len();
    call.db.put(call.word(1), result);
    call.notify_stored(call.word(1), Change::SortedSet, event);
    count_of(count)
}

fn zintercard(call: &mut Call<'_>) -> Outcome {
    let sets = operands(call, 1)?;
    let limit = limit(call, 2 + sets.len())?;
    count_of(count_common(call.db, sets, limit))
}

pub(crate) const COMMANDS: &[Spec] = commands! { SortedSet:
    "ZUNION" -3 [READONLY] counted(1, R) => |call| show(call, Operation::Union),
        "Returns the union of sorted sets";
    "ZINTER" -3 [READONLY] counted(1, R) => |call| show(call, Operation::Intersection),
        "Returns the intersection of sorted sets";
    "ZDIFF" -3 [READONLY] counted(1, R) => |call| show(call, Operation::Difference),
        "Returns the difference of sorted sets";
    "ZUNIONSTORE" -4 [WRITE DENYOOM] INTO_COUNTED
        => |call| store(call, Operation::Union, "zunionstore"), "Stores the union of sorted sets";
    "ZINTERSTORE" -4 [WRITE DENYOOM] INTO_COUNTED
        => |call| store(call, Operation::Intersection, "zinterstore"),
        "Stores the intersection of sorted sets";
    "ZDIFFSTORE" -4 [WRITE DENYOOM] INTO_COUNTED
        => |call| store(call, Operation::Difference, "zdiffstore"),
        "Stores the difference of sorted sets";
    "ZINTERCARD" -3 [READONLY] counted(1, R) => zintercard,
        "Counts the intersection of sorted sets";
};
