//! The number of keys in a database, for `DBSIZE`.
//!
//! Each batch carries the number, and each write adjusts it. A sequencer without a gap also derives
//! it from the totals of its store. That provides the number if it is unknown, and corrects it
//! after a majority has lost writes.

/// The pause after the totals have given no number.
const RETRY_MS: u64 = 1_000;

/// A number that clients ask for is checked once in a term, and then this often.
const CHECK_EVERY_MS: u64 = 3_600_000;

#[derive(Debug, Default)]
pub(super) struct KeyCount {
    /// None if it is unknown. Otherwise a write has to find out whether its key exists.
    pub keys: Option<u64>,
    /// When the totals were last asked, in milliseconds since 1970.
    checked_ms: Option<u64>,
    /// Whether they gave a number then.
    is_confirmed: bool,
    /// Checks that have found the number wrong, and were not reported yet.
    pub corrections: u64,
    /// A check has failed to read the store, and that was not reported yet.
    pub is_failure_new: bool,
}

impl KeyCount {
    /// A write has created a key (1) or deleted it (-1).
    pub(super) fn add(&mut self, change: i64) {
        self.keys = self.keys.map(|keys| keys.saturating_add_signed(change));
    }

    /// The database is flushed. `is_final`: no write from before its first batch can surface.
    pub(super) fn clear(&mut self, is_final: bool) {
        self.keys = (is_final || self.keys.is_some()).then_some(0);
    }

    /// Whether any run should ask the totals.
    pub(super) fn is_due(&self, now_ms: u64) -> bool {
        self.keys.is_none() && self.is_older_than(RETRY_MS, now_ms)
    }

    /// Whether they should be asked before a client gets the number.
    pub(super) fn is_due_for_client(&self, now_ms: u64) -> bool {
        let pause_ms = if self.is_confirmed {
            CHECK_EVERY_MS
        } else {
            RETRY_MS
        };
        self.keys.is_none() || self.is_older_than(pause_ms, now_ms)
    }

    fn is_older_than(&self, age_ms: u64, now_ms: u64) -> bool {
        (self.checked_ms).is_none_or(|checked_ms| checked_ms.abs_diff(now_ms) >= age_ms)
    }

    /// Takes the number that the totals give, if they give one. Returns whether it is news.
    pub(super) fn on_checked(&mut self, derived: Option<u64>, now_ms: u64) -> bool {
        self.checked_ms = Some(now_ms);
        self.is_confirmed = derived.is_some();
        let is_news = derived.is_some() && derived != self.keys;
        self.corrections += u64::from(is_news && self.keys.is_some());
        self.keys = derived.or(self.keys);
        is_news
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_number_is_tried_again_after_a_pause_or_for_a_client() {
        let mut count = KeyCount::default();
        assert!(count.is_due(0) && !count.on_checked(None, 0));
        assert!(!count.is_due(RETRY_MS - 1) && count.is_due_for_client(1));
        assert!(count.is_due(RETRY_MS) && count.on_checked(Some(7), RETRY_MS));
        assert_eq!((count.keys, count.corrections), (Some(7), 0));
    }

    #[test]
    fn a_known_number_is_checked_only_for_clients() {
        let mut count = KeyCount {
            keys: Some(3),
            ..KeyCount::default()
        };
        assert!(!count.is_due(0) && count.is_due_for_client(0));
        assert!(count.on_checked(Some(2), 0));
        assert!(!count.is_due_for_client(CHECK_EVERY_MS - 1));
        assert!(count.is_due_for_client(CHECK_EVERY_MS));
        assert!(!count.on_checked(None, CHECK_EVERY_MS));
        assert!(count.is_due_for_client(CHECK_EVERY_MS + RETRY_MS));
        assert_eq!((count.keys, count.corrections), (Some(2), 1));
    }
}
