//! The number of keys in a database, for `DBSIZE`.
//!
//! Each batch carries the number, and each write adjusts it. A sequencer without a gap also counts
//! its store, in steps between runs. That provides the number after an upgrade, and corrects it
//! after a majority has lost writes. A number that agrees with the totals of the store needs no
//! count.
//!
//! **Invariant**: while it counts, its partial sum is that of the current keys up to its cursor.

use bytes::Bytes;
use mds_types::database::before_keys;

/// The pause between two steps of a count.
const STEP_PAUSE_NS: u64 = 5_000_000;

/// A number that clients ask for is checked once in a term, and then this often.
const CHECK_EVERY_NS: u64 = 3_600_000_000_000;

/// The keys in a range of a database.
#[derive(Debug, Default)]
pub(super) struct Step {
    pub keys: u64,
    /// Those of them that have expired, and are not deleted yet.
    pub expired: u64,
    /// The last key of the range. None if it reaches the end of the database.
    pub end: Option<Bytes>,
}

#[derive(Debug, Default)]
pub(super) struct KeyCount {
    /// None if it is unknown.
    pub keys: Option<u64>,
    /// A count that is under way: its cursor, and the keys up to that.
    partial: Option<(Bytes, u64)>,
    pub is_asked_for: bool,
    /// The last count has failed to read the store. The next waits until a client asks.
    has_failed: bool,
    /// The earliest time for the next step, and for the next check.
    step_ns: u64,
    check_ns: u64,
    /// Counts that have found the number wrong, and were not reported yet.
    pub corrections: u64,
    /// A step has failed, and that was not reported yet.
    pub is_failure_new: bool,
}

impl KeyCount {
    /// Whether a write has to find out if its key exists.
    pub(super) fn is_kept(&self) -> bool {
        self.keys.is_some() || self.partial.is_some()
    }

    /// A write has created a key (1) or deleted it (-1).
    pub(super) fn add(&mut self, key: &[u8], change: i64) {
        let partial = self.partial.as_mut().filter(|(cursor, _)| key <= cursor);
        for keys in self.keys.iter_mut().chain(partial.map(|(_, keys)| keys)) {
            *keys = keys.saturating_add_signed(change);
        }
    }

    /// The database has exactly so many keys now. Returns whether that is news.
    pub(super) fn set(&mut self, keys: u64) -> bool {
        let before = self.keys.replace(keys);
        self.corrections += u64::from(before.is_some_and(|before| before != keys));
        (self.partial, self.is_asked_for) = (None, false);
        before != Some(keys)
    }

    /// A write may or may not have created a key.
    pub(super) fn forget(&mut self) {
        (self.keys, self.partial) = (None, None);
    }

    /// The database is flushed. `is_final`: no write from before its first batch can surface.
    pub(super) fn clear(&mut self, is_final: bool) {
        self.keys = (is_final || self.keys.is_some()).then_some(0);
        self.partial = None;
    }

    /// When the next step is due, if the store has to be counted.
    pub(super) fn next_step_ns(&self, now_ns: u64) -> Option<u64> {
        let is_due = match self.keys {
            Some(_) => self.is_asked_for && now_ns >= self.check_ns,
            None => self.is_asked_for || !self.has_failed,
        };
        (is_due || self.partial.is_some()).then_some(self.step_ns)
    }

    /// Begins a step if one is due, and returns the key after which it starts.
    pub(super) fn begin_step(&mut self, database: u8, now_ns: u64) -> Option<Bytes> {
        self.next_step_ns(now_ns).filter(|at_ns| *at_ns <= now_ns)?;
        (self.step_ns, self.check_ns) = (now_ns + STEP_PAUSE_NS, now_ns + CHECK_EVERY_NS);
        let partial = self
            .partial
            .get_or_insert_with(|| (before_keys(database), 0));
        Some(partial.0.clone())
    }

    /// Ends a check of a known number without reading. False if the number is unknown.
    pub(super) fn skip_check(&mut self) -> bool {
        let Some(keys) = self.keys else {
            return false;
        };
        self.set(keys);
        true
    }

    /// Takes the result of that step, or `None` if the store could not be read. Returns whether the
    /// number has changed.
    pub(super) fn end_step(&mut self, step: Option<Step>) -> bool {
        (self.has_failed, self.is_failure_new) = (step.is_none(), step.is_none());
        let (Some(step), Some((_, keys))) = (step, self.partial.take()) else {
            self.is_asked_for = false;
            return false;
        };
        match step.end {
            Some(end) => self.partial = Some((end, keys + step.keys)),
            None => return self.set(keys + step.keys),
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use mds_types::database::key_in;

    use super::*;

    fn step(keys: u64, end: Option<&str>) -> Option<Step> {
        let end = end.map(|end| key_in(0, end.as_bytes()));
        Some(Step {
            keys,
            end,
            expired: 0,
        })
    }

    #[test]
    fn a_write_during_a_count_is_counted_once() {
        let mut count = KeyCount::default();
        assert_eq!(count.begin_step(0, 0), Some(before_keys(0)));
        assert!(!count.end_step(step(10, Some("m"))));
        count.add(&key_in(0, b"m"), -1);
        // The next step finds this key.
        count.add(&key_in(0, b"n"), 1);
        assert_eq!(count.begin_step(0, STEP_PAUSE_NS - 1), None);
        assert_eq!(count.begin_step(0, STEP_PAUSE_NS), Some(key_in(0, b"m")));
        assert!(count.end_step(step(5, None)));
        assert_eq!((count.keys, count.corrections), (Some(14), 0));
    }

    #[test]
    fn a_count_that_failed_starts_again_when_a_client_asks() {
        let mut count = KeyCount::default();
        assert!(count.begin_step(0, 0).is_some() && !count.end_step(None));
        assert_eq!(count.begin_step(0, STEP_PAUSE_NS), None);
        count.is_asked_for = true;
        assert_eq!(count.begin_step(0, STEP_PAUSE_NS), Some(before_keys(0)));
    }

    #[test]
    fn a_known_number_is_checked_only_if_clients_ask_for_it() {
        let mut count = KeyCount::default();
        count.set(3);
        assert_eq!(count.begin_step(0, 0), None);
        count.is_asked_for = true;
        assert!(count.begin_step(0, 0).is_some() && count.end_step(step(2, None)));
        assert_eq!((count.keys, count.corrections), (Some(2), 1));
        count.is_asked_for = true;
        assert_eq!(count.begin_step(0, CHECK_EVERY_NS - 1), None);
        assert!(count.begin_step(0, CHECK_EVERY_NS).is_some());
    }
}
