//! Unions, intersections and differences of sorted sets. A member of a plain set has the score 1.

use bytes::Bytes;
use indexmap::{IndexMap, IndexSet};

use super::{SortedSet, shown};
use crate::Args;
use crate::args::SYNTAX_ERROR;
use crate::call::{Call, Outcome, count_of};
use crate::spec::{Spec, commands};
use crate::types::set::{Set, limit};
use crate::value::Form;
use crate::{Change, Refusal};

/// How members are combined.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    Union,
    Intersection,
    Difference,
    /// The size of the intersection, up to a limit.
    Count,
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

    fn of(self, one: f64, other: f64) -> f64 {
        match self {
            Aggregate::Sum | Aggregate::Count => {
                let sum = one + other;
                // As in Redis, `inf + -inf` is zero.
                if sum.is_nan() { 0.0 } else { sum }
            }
            Aggregate::Least => one.min(other),
            Aggregate::Greatest => one.max(other),
        }
    }
}

/// The members and scores of one key.
fn scores(call: &mut Call<'_>, key: &Bytes) -> Result<Vec<(Bytes, f64)>, Refusal> {
    let collection = call.db.value(key).and_then(|value| value.data.collection());
    if collection == Some(Set::COLLECTION) {
        let set = call.db.see::<Set>(key)?;
        let members = set.iter().flat_map(|set| set.members());
        return Ok(members.map(|member| (member.clone(), 1.0)).collect());
    }
    let set = call.db.see::<SortedSet>(key)?;
    let entries = set.iter().flat_map(|set| set.entries());
    Ok(entries
        .map(|(score, member)| (member.clone(), *score))
        .collect())
}

/// Parses `numkeys` at `at`, the keys and the options. Returns the result, and whether `WITHSCORES`
/// was given.
fn combined(
    call: &mut Call<'_>,
    operation: Operation,
    at: usize,
) -> Result<(SortedSet, bool), Refusal> {
    let count = call.integer(at)?;
    if count < 1 {
        let name = call.name();
        return Err(format!("ERR at least 1 input key is needed for '{name}' command").into());
    }
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    let keys = call.rest(at + 1).get(..count).ok_or(SYNTAX_ERROR)?;
    // Redis looks at the keys before it reads the options.
    let sets = keys.iter().map(|key| scores(call, key));
    let sets: Vec<Vec<(Bytes, f64)>> = sets.collect::<Result<_, _>>()?;
    let (mut weights, mut aggregate) = (vec![1.0; count], Aggregate::Sum);
    let (mut with_scores, mut index) = (false, at + 1 + count);
    if operation == Operation::Count {
        let limit = limit(call, index)?;
        return Ok((intersection(sets, limit), false));
    }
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
    // For each member: its score, and the number of sets that had it so far.
    let mut result: IndexMap<Bytes, (f64, usize)> = IndexMap::new();
    let mut sets: Vec<_> = sets.into_iter().zip(weights).collect();
    if operation != Operation::Difference {
        // As Redis does: the last digits of a sum depend on its order.
        sets.sort_by_key(|(set, _)| set.len());
    }
    for (place, (set, weight)) in sets.into_iter().enumerate() {
        for (member, score) in set {
            let product = match aggregate {
                Aggregate::Count => weight,
                _ => score * weight,
            };
            let is_first_or_union = place == 0 || operation == Operation::Union;
            let score = if product.is_nan() && is_first_or_union {
                0.0
            } else {
                product
            };
            match (operation, result.get_mut(&member)) {
                (Operation::Difference, Some(_)) => drop(result.swap_remove(&member)),
                (_, Some((sum, sets))) => (*sum, *sets) = (aggregate.of(*sum, score), *sets + 1),
                (Operation::Union, None) => drop(result.insert(member, (score, 1))),
                (_, None) if place == 0 => drop(result.insert(member, (score, 1))),
                (_, None) => {}
            }
        }
    }
    let is_in = |sets: usize| operation != Operation::Intersection || sets == count;
    let entries = result.into_iter().filter(|(_, (_, sets))| is_in(*sets));
    let entries = entries.map(|(member, (score, _))| (score, member));
    Ok((SortedSet::of(entries.collect()), with_scores))
}

/// Members that are in all sets, `limit` at most; their scores do not matter.
fn intersection(sets: Vec<Vec<(Bytes, f64)>>, limit: usize) -> SortedSet {
    let mut sets = sets.into_iter();
    let mut common = sets.next().unwrap_or_default();
    for set in sets {
        let members: IndexSet<Bytes> = set.into_iter().map(|(member, _)| member).collect();
        common.retain(|(member, _)| members.contains(member));
    }
    common.truncate(limit);
    SortedSet::of(
        common
            .into_iter()
            .map(|(member, _)| (0.0, member))
            .collect(),
    )
}

fn aggregate_count(words: &[Bytes]) -> Option<&'static str> {
    let last_key = crate::lookup(words)?.keys.of(words).last()?;
    let mut options = last_key + 1..words.len();
    let is_used = options.any(|at| words.is(at, "AGGREGATE") && words.is(at + 1, "COUNT"));
    is_used.then_some("AGGREGATE COUNT")
}

fn show(call: &mut Call<'_>, operation: Operation) -> Outcome {
    let (result, with_scores) = combined(call, operation, 1)?;
    Ok(shown(result.entries().cloned(), with_scores))
}

fn store(call: &mut Call<'_>, operation: Operation, event: &'static str) -> Outcome {
    let (result, _) = combined(call, operation, 2)?;
    let count = result.entries.len();
    call.db.put(call.word(1), result);
    call.notify_stored(call.word(1), Change::SortedSet, event);
    count_of(count)
}

fn zintercard(call: &mut Call<'_>) -> Outcome {
    let (result, _) = combined(call, Operation::Count, 1)?;
    count_of(result.entries.len())
}

pub(crate) const COMMANDS: &[Spec] = commands! { SortedSet:
    "ZUNION" -3 [READONLY] counted(1, R) => |call| show(call, Operation::Union),
        "Returns the union of sorted sets",
        new_option: Some(aggregate_count);
    "ZINTER" -3 [READONLY] counted(1, R) => |call| show(call, Operation::Intersection),
        "Returns the intersection of sorted sets",
        new_option: Some(aggregate_count);
    "ZDIFF" -3 [READONLY] counted(1, R) => |call| show(call, Operation::Difference),
        "Returns the difference of sorted sets";
    "ZUNIONSTORE" -4 [WRITE DENYOOM] INTO_COUNTED
        => |call| store(call, Operation::Union, "zunionstore"), "Stores the union of sorted sets",
        new_option: Some(aggregate_count);
    "ZINTERSTORE" -4 [WRITE DENYOOM] INTO_COUNTED
        => |call| store(call, Operation::Intersection, "zinterstore"),
        "Stores the intersection of sorted sets", new_option: Some(aggregate_count);
    "ZDIFFSTORE" -4 [WRITE DENYOOM] INTO_COUNTED
        => |call| store(call, Operation::Difference, "zdiffstore"),
        "Stores the difference of sorted sets";
    "ZINTERCARD" -3 [READONLY] counted(1, R) => zintercard,
        "Counts the intersection of sorted sets";
};
