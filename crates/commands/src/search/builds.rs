//! Decides which index gets the next step of its build or conversion, and remembers failures.
//!
//! A step that fails stores nothing, so this state is in the memory of the sequencer.
//!
//! **Invariants**
//!
//! 1. The unfinished indexes take turns, so neither a large nor a failing one holds up another.
//! 2. An index pauses after a failed step. The error is kept until a step succeeds.

use std::collections::BTreeMap;

use super::Catalog;

/// The pause grows by this with each failure in a row, up to a limit.
const PAUSE_NS: u64 = 500_000_000;
const PAUSE_NS_MAX: u64 = 4_000_000_000;

/// A build counts as stalled after so many failures in a row.
const STALLED_FAILURES: u64 = 4;

/// The builds of a database's indexes, which are known by their numbers.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Builds {
    /// The index that a step works on.
    pub(super) turn: Option<u16>,
    /// The index of the last step.
    previous: u16,
    failures: BTreeMap<u16, Failure>,
}

#[derive(Clone, PartialEq, Eq, Default, Debug)]
struct Failure {
    why: String,
    count: u64,
    /// The end of its pause, which begins with the next choice of a turn.
    retry_ns: Option<u64>,
}

impl Failure {
    fn is_due(&mut self, now_ns: u64) -> bool {
        let pause_ns = PAUSE_NS.saturating_mul(self.count).min(PAUSE_NS_MAX);
        *self.retry_ns.get_or_insert(now_ns + pause_ns) <= now_ns
    }
}

impl Builds {
    /// Gives the turn to the next index. False if all are finished or pause.
    pub fn choose_turn(&mut self, catalog: &Catalog, now_ns: u64) -> bool {
        let is_due = |number: &u16| {
            self.failures
                .get_mut(number)
                .is_none_or(|failure| failure.is_due(now_ns))
        };
        let due = catalog
            .unfinished()
            .map(|listed| listed.number)
            .filter(is_due);
        self.turn = due.min_by_key(|number| (*number <= self.previous, *number));
        self.turn.is_some()
    }

    /// Notes the outcome of a step that ran with this catalog.
    pub fn note_step(&mut self, catalog: &Catalog, outcome: Result<(), String>) {
        let Some(number) = catalog.builds.turn else {
            return;
        };
        self.previous = number;
        let earlier = self.failures.remove(&number).unwrap_or_default();
        if let Err(why) = outcome {
            let failure = Failure {
                why,
                count: earlier.count + 1,
                retry_ns: None,
            };
            self.failures.insert(number, failure);
        }
    }

    /// Forgets the indexes that are finished or dropped.
    pub fn retain_unfinished(&mut self, catalog: &Catalog) {
        self.failures
            .retain(|number, _| catalog.unfinished().any(|listed| listed.number == *number));
    }

    /// The error of a build whose steps keep failing.
    pub fn stall(&self) -> Option<&str> {
        let stalled = self
            .failures
            .values()
            .find(|failure| failure.count >= STALLED_FAILURES)?;
        Some(&stalled.why)
    }

    /// The error of the last step of an index.
    pub(super) fn error_of(&self, number: u16) -> Option<&str> {
        Some(&self.failures.get(&number)?.why)
    }
}
