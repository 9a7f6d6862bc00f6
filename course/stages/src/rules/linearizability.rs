//! Decides whether the history of one key is linearizable, in O(n log n).
//!
//! In general that takes a search. Here no value is written twice, so each read identifies its
//! write, and the order is almost given:
//!
//! 1. The write of a value comes first, then its reads, and then the compare-and-set that expects
//!    it, if one has succeeded. That goes on with the next value, and forms a *chain*. It begins
//!    with a put or with the empty key, and no other operation can take effect inside it.
//! 2. Within a chain, no operation may end before one that comes earlier has begun.
//! 3. A chain must precede another if one of its operations ends before one of the other's begins.
//!    The chains have an order unless these constraints form a cycle. If they do, the chain with
//!    the earliest end in the cycle and its predecessor form one too, so checking pairs is enough.
//!
//! A write without a response is left out if nothing has seen its value, and otherwise counts as a
//! write that never ends. The tests compare all this with a search through every order.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Kind, Violation};
use crate::request::{Request, Response};
use crate::sim::history::{Operation, list};
use crate::value::Value;

/// The content of the key. None: it is empty.
type State<'a> = Option<&'a Value>;

/// An operation that has taken effect at some instant between `start` and `end`.
#[derive(Clone, Copy)]
struct Interval {
    place: usize,
    start: Duration,
    end: Duration,
}

/// The operations that determine where a chain can be.
#[derive(Clone, Copy)]
struct Chain {
    /// The put with which it begins, unless it is the chain of the empty key.
    head: Interval,
    first_to_end: Interval,
    last_to_start: Interval,
}

/// The operations that have taken effect, by the state that they need.
struct Effects<'a> {
    history: &'a [Operation],
    puts: Vec<(Interval, &'a Value)>,
    reads: BTreeMap<State<'a>, Vec<Interval>>,
    swaps: BTreeMap<State<'a>, (Interval, &'a Value)>,
}

/// Checks the operations at these places, which are all those of one key.
pub(crate) fn check(history: &[Operation], places: &[usize]) -> Result<(), Violation> {
    let mut effects = Effects::collect(history, places)?;
    let initial = effects.take_chain(None, None)?;
    let mut chains = Vec::new();
    for (put, value) in std::mem::take(&mut effects.puts) {
        chains.extend(effects.take_chain(Some(put), Some(value))?);
    }
    effects.check_nothing_is_left(places)?;
    chains.sort_by_key(|chain| chain.first_to_end.end);
    // The chain of the empty key precedes all others.
    if let (Some(initial), Some(first)) = (initial, chains.first())
        && first.first_to_end.end < initial.last_to_start.start
    {
        return Err(stale(history, initial.last_to_start, first.first_to_end));
    }
    check_pairs(history, &chains)
}

impl<'a> Effects<'a> {
    fn collect(history: &'a [Operation], places: &[usize]) -> Result<Effects<'a>, Violation> {
        let mut effects = Effects {
            history,
            puts: Vec::new(),
            reads: BTreeMap::new(),
            swaps: BTreeMap::new(),
        };
        let seen = seen_values(history, places);
        for &place in places {
            let operation = &history[place];
            let interval = Interval {
                place,
                start: operation.start,
                end: match operation.response {
                    Some(_) => operation.end,
                    None => Duration::MAX,
                },
            };
            if let Some(values) = operation.returned() {
                effects.add_read(interval, values)?;
            } else if let Some(value) = operation.written()
                && has_taken_effect(operation, &seen)
            {
                effects.add_write(interval, value)?;
            }
        }
        Ok(effects)
    }

    fn add_read(&mut self, read: Interval, values: &'a [Value]) -> Result<(), Violation> {
        let operation = &self.history[read.place];
        if values.len() > 1 {
            let sentence = format!("{operation} returned siblings, but a single copy has none.");
            return Err(violation(read, sentence));
        }
        if expected_by(operation) == Some(values.first()) {
            let sentence = format!("{operation} reported a mismatch with the value it expected.");
            return Err(violation(read, sentence));
        }
        self.reads.entry(values.first()).or_default().push(read);
        Ok(())
    }

    fn add_write(&mut self, write: Interval, value: &'a Value) -> Result<(), Violation> {
        let operation = &self.history[write.place];
        let Some(expected) = expected_by(operation) else {
            self.puts.push((write, value));
            return Ok(());
        };
        let Some((rival, _)) = self.swaps.insert(expected, (write, value)) else {
            return Ok(());
        };
        let sentence = format!(
            "{operation} and {} both took effect, but only one can have found what it expected.",
            self.history[rival.place]
        );
        Err(violation(write, sentence).against(rival.place))
    }

    /// Removes the chain that begins with a put or with the empty key, and checks its order.
    fn take_chain(
        &mut self,
        put: Option<Interval>,
        mut state: State<'a>,
    ) -> Result<Option<Chain>, Violation> {
        let mut chain = None;
        self.extend(&mut chain, put.as_slice())?;
        loop {
            let reads = self.reads.remove(&state).unwrap_or_default();
            self.extend(&mut chain, &reads)?;
            let Some((swap, value)) = self.swaps.remove(&state) else {
                return Ok(chain);
            };
            self.extend(&mut chain, &[swap])?;
            state = Some(value);
        }
    }

    /// Adds operations that follow all those in the chain, in any order among themselves.
    fn extend(&self, chain: &mut Option<Chain>, group: &[Interval]) -> Result<(), Violation> {
        if let Some(Chain { last_to_start, .. }) = *chain
            && let Some(&early) = group.iter().find(|next| next.end < last_to_start.start)
        {
            return Err(out_of_order(self.history, last_to_start, early));
        }
        for &interval in group {
            let chain = chain.get_or_insert(Chain {
                head: interval,
                first_to_end: interval,
                last_to_start: interval,
            });
            if interval.end < chain.first_to_end.end {
                chain.first_to_end = interval;
            }
            if interval.start > chain.last_to_start.start {
                chain.last_to_start = interval;
            }
        }
        Ok(())
    }

    /// What is in no chain has found a value that the key never had.
    fn check_nothing_is_left(&self, places: &[usize]) -> Result<(), Violation> {
        let reads = self.reads.values().flatten();
        let swaps = self.swaps.values().map(|(swap, _)| swap);
        let Some(&orphan) = reads.chain(swaps).min_by_key(|interval| interval.end) else {
            return Ok(());
        };
        let operation = &self.history[orphan.place];
        let finding = finding(operation);
        if let Some(place) = refused_write(self.history, places, operation) {
            let write = &self.history[place];
            let sentence = format!(
                "{finding}, but the answer to {write} says that this write had no effect: {}.",
                write.outcome()
            );
            return Err(violation(orphan, sentence).against(place));
        }
        let sentence = format!(
            "{finding}, but according to the other responses the key never had that value."
        );
        Err(violation(orphan, sentence))
    }
}

/// Looks for two chains that must each precede the other. They are sorted by their first end.
fn check_pairs(history: &[Operation], chains: &[Chain]) -> Result<(), Violation> {
    // For each prefix of `chains`, the chain with the latest start.
    let mut latest: Vec<Chain> = Vec::new();
    for (index, &chain) in chains.iter().enumerate() {
        let start = chain.last_to_start.start;
        let predecessors = chains[..index].partition_point(|other| other.first_to_end.end < start);
        if let Some(other) = latest[..predecessors].last()
            && chain.first_to_end.end < other.last_to_start.start
        {
            return Err(if start > other.last_to_start.start {
                conflict(history, chain, *other)
            } else {
                conflict(history, *other, chain)
            });
        }
        latest.push(match latest.last() {
            Some(&other) if other.last_to_start.start > start => other,
            _ => chain,
        });
    }
    Ok(())
}

/// The values that responses have shown. Clients expect only values that they have read, so a
/// compare-and-set reveals no further ones.
fn seen_values<'a>(history: &'a [Operation], places: &[usize]) -> BTreeSet<&'a Value> {
    let responses = places.iter().filter_map(|&place| history[place].returned());
    responses.flatten().collect()
}

fn has_taken_effect(write: &Operation, seen: &BTreeSet<&Value>) -> bool {
    match &write.response {
        Some(response) => *response == Response::Written,
        None => write.written().is_some_and(|value| seen.contains(value)),
    }
}

/// The place of the write whose value `read` has returned, if it was answered as without effect.
fn refused_write(history: &[Operation], places: &[usize], read: &Operation) -> Option<usize> {
    let value = read.returned()?.first()?;
    places.iter().copied().find(|&place| {
        let write = &history[place];
        let is_refused = matches!(
            write.response,
            Some(Response::Failed | Response::Mismatch(_))
        );
        is_refused && write.written() == Some(value)
    })
}

/// What a compare-and-set expects. None: it is another request.
fn expected_by(operation: &Operation) -> Option<State<'_>> {
    match &operation.request {
        Request::CompareAndSet { expected, .. } => Some(expected.as_ref()),
        _ => None,
    }
}

/// Explains that `late` has ended up before `early` in a chain, although it began afterwards.
fn out_of_order(history: &[Operation], late: Interval, early: Interval) -> Violation {
    let operation = &history[late.place];
    if operation.returned().is_some() {
        return stale(history, late, early);
    }
    let sentence = format!(
        "{}, which depends on {operation}, but that write began only later.",
        finding(&history[early.place])
    );
    violation(early, sentence).against(late.place)
}

/// Explains that each of two chains must precede the other. `blamed` has the later start.
fn conflict(history: &[Operation], blamed: Chain, other: Chain) -> Violation {
    if blamed.head.end < other.first_to_end.start {
        return stale(history, blamed.last_to_start, other.first_to_end);
    }
    // The times of the writes do not show which is the older one, so no read is wrong by itself.
    let value = |chain: Chain| list(history[chain.head.place].written().cloned().as_slice());
    let argument = |older: Chain, newer: Chain| {
        let operation = &history[newer.last_to_start.place];
        let subject = match operation.returned() {
            Some(values) => format!("{operation}, which returned {},", list(values)),
            None => operation.to_string(),
        };
        let evidence = evidence(&history[older.first_to_end.place]);
        format!(
            "{subject} began when {evidence}, so {} is the newer one",
            value(newer)
        )
    };
    let sentence = format!(
        "the writes of {} and {} fit in neither order: {}. But {}.",
        value(blamed),
        value(other),
        argument(blamed, other),
        argument(other, blamed)
    );
    violation(blamed.last_to_start, sentence).against(other.last_to_start.place)
}

/// Explains that `late` has found an older state than the one which `early` had shown.
fn stale(history: &[Operation], late: Interval, early: Interval) -> Violation {
    let sentence = format!(
        "{}, which was out of date: before it began, {}.",
        finding(&history[late.place]),
        evidence(&history[early.place])
    );
    violation(late, sentence).against(early.place)
}

/// Says what an operation had shown by its end.
fn evidence(witness: &Operation) -> String {
    match witness.returned() {
        Some(values) => format!("{witness} had already returned {}", list(values)),
        None => format!("{witness} had been acknowledged"),
    }
}

/// Says which state an operation has found.
fn finding(operation: &Operation) -> String {
    match (operation.returned(), &operation.request) {
        (Some(values), _) => format!("{operation} returned {}", list(values)),
        (None, Request::CompareAndSet { expected, .. }) => {
            format!("{operation} found {}", list(expected.as_slice()))
        }
        (None, _) => operation.to_string(),
    }
}

fn violation(culprit: Interval, sentence: String) -> Violation {
    Violation::new(Kind::NotLinearizable, sentence).by(culprit.place)
}
