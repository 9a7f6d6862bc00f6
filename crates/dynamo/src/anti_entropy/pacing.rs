//! How what is brought here gives way to requests.
//!
//! Copies and repairs merge records by the hundred, on the same path as clients' writes. Done
//! as fast as can be, that is a second in which every write waits behind them; so they share a
//! pace, and each of them asks it before its next step:
//!
//! - all together they bring no more than [`crate::CopyConfig::bytes_per_s`];
//! - while this node serves requests, each page is followed by a rest of [`REST_TIMES`] the time
//!   that merging it took: the busier the store, its disk and the processors are, the longer the
//!   rests.
//!
//! What it does not do: spare the node that the page comes from. That one reads on a thread that
//! gives way by itself.

use crate::api::Now;

/// A rest takes so many times as long as the merging before it: a third of the store's time, at
/// most, is for what is brought.
const REST_TIMES: u64 = 2;

/// A rest, at most, nanoseconds.
const REST_NS_MAX: u64 = 100_000_000;

/// The pace of everything that is brought here.
#[derive(Debug, Default)]
pub(super) struct Pacing {
    /// Nothing more is asked for before this.
    until_ns: u64,
    /// An operation would have gone on but for that.
    is_waited_for: bool,
    /// Requests that this node had served as a replica when the last page was merged.
    served: u64,
    /// Zero until it is set.
    bytes_per_s: u64,
}

impl Pacing {
    pub(super) fn set_rate(&mut self, bytes_per_s: u64) {
        self.bytes_per_s = bytes_per_s;
    }

    /// Whether the next page may be asked for now. If not, [`Pacing::due_ns`] says when.
    pub(super) fn may_go_on(&mut self, now: Now) -> bool {
        let may_go_on = now.mono_ns >= self.until_ns;
        self.is_waited_for |= !may_go_on;
        may_go_on
    }

    /// When the present rest ends, if there is one.
    pub(super) fn rests_until_ns(&self, now: Now) -> Option<u64> {
        (now.mono_ns < self.until_ns).then_some(self.until_ns)
    }

    /// So many bytes have come.
    pub(super) fn note_bytes(&mut self, now: Now, bytes: usize) {
        let rest_ns = (bytes as u64 * 1_000_000_000).checked_div(self.bytes_per_s);
        self.rest(now, rest_ns.unwrap_or(0));
    }

    /// Merging a page took so long, and this node has served so many requests ever.
    pub(super) fn note_merged(&mut self, now: Now, took_ns: u64, served: u64) {
        if std::mem::replace(&mut self.served, served) != served {
            self.rest(now, took_ns.saturating_mul(REST_TIMES).min(REST_NS_MAX));
        }
    }

    fn rest(&mut self, now: Now, rest_ns: u64) {
        self.until_ns = self.until_ns.max(now.mono_ns) + rest_ns;
    }

    /// When a waiting operation may go on.
    pub(super) fn due_ns(&self) -> Option<u64> {
        self.is_waited_for.then_some(self.until_ns)
    }

    /// Whether an operation has waited and may go on now. Says so once.
    pub(super) fn take_due(&mut self, now: Now) -> bool {
        let is_due = self.due_ns().is_some_and(|due_ns| due_ns <= now.mono_ns);
        self.is_waited_for &= !is_due;
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(mono_ns: u64) -> Now {
        Now {
            mono_ns,
            ..Now::default()
        }
    }

    #[test]
    fn a_page_is_followed_by_a_rest_only_if_requests_have_come_meanwhile() {
        let mut pacing = Pacing::default();
        pacing.note_merged(at(1_000), 500, 7);
        assert!(!pacing.may_go_on(at(1_999)));
        assert!(pacing.may_go_on(at(2_000)));
        pacing.note_merged(at(3_000), 500, 7);
        assert!(pacing.may_go_on(at(3_000)), "nobody but these pages came");
        pacing.note_merged(at(4_000), u64::MAX, 8);
        assert!(pacing.may_go_on(at(4_000 + REST_NS_MAX)));
    }

    #[test]
    fn rests_add_up_and_so_do_bytes() {
        let mut pacing = Pacing::default();
        pacing.note_merged(at(0), 10, 1);
        pacing.note_merged(at(0), 10, 2);
        assert!(!pacing.may_go_on(at(39)));
        assert!(pacing.may_go_on(at(40)));
        pacing.set_rate(5_000);
        pacing.note_bytes(at(40), 5_000);
        assert!(!pacing.may_go_on(at(1_000_000_039)));
        assert!(pacing.may_go_on(at(1_000_000_040)));
    }

    #[test]
    fn who_waits_is_told_once_when_it_may_go_on() {
        let mut pacing = Pacing::default();
        pacing.note_merged(at(0), 10, 1);
        assert_eq!(pacing.due_ns(), None, "nobody has asked");
        assert!(!pacing.may_go_on(at(5)));
        assert_eq!(pacing.due_ns(), Some(20));
        assert!(!pacing.take_due(at(19)));
        assert!(pacing.take_due(at(20)));
        assert!(!pacing.take_due(at(21)));
        assert_eq!(pacing.due_ns(), None);
    }
}
