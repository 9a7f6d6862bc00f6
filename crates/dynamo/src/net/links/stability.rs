//! How reliably a peer answers, over all connections to it.
//!
//! TCP turns lost packets into pauses, and a process that is stopped again and again looks the
//! same. Each such *stall* adds its length to a score, which drains while the peer answers in time
//! (a leaky bucket). A full score makes the link unstable until the score is empty again.
//!
//! **Invariants**
//!
//! 1. One stall, however long, does not make a link unstable. Nor do stalls that take less than
//!    8 % of the time.
//! 2. An unstable link recovers only after [`QUIET_NS`] of answers in time. While it is closed,
//!    nothing drains.

use mds_types::planted;

/// A ping without any answer for this long is a stall. TCP retransmits after 200 ms at the
/// earliest.
pub(super) const STALL_AFTER_NS: u64 = 100_000_000;

/// One stall counts for this long at most.
pub(super) const STALL_NS_MAX: u64 = 500_000_000;

/// A connection that breaks counts as a stall of this length.
pub(super) const BREAK_NS: u64 = 150_000_000;

const SCORE_NS_MAX: u64 = 800_000_000;

/// A full score drains in this time.
pub(crate) const QUIET_NS: u64 = 10_000_000_000;

/// An unstable link is chronic after so much more of stalls.
const CHRONIC_AFTER_NS: u64 = 2_000_000_000;

/// The state of a link, from the best to the worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) enum Grade {
    #[default]
    Stable,
    /// It stalls often. That moves roles, and is not reported to operators.
    Unstable,
    /// It has gone on stalling for seconds.
    Chronic,
    /// Some of those stalls were so long that requests have failed.
    Failing,
}

#[derive(Debug, Default)]
pub(super) struct Stability {
    score_ns: u64,
    /// The stalls since the score was full. None while the link is stable.
    unstable_ns: Option<u64>,
    has_failed_requests: bool,
    /// The last connection had stopped answering when it was closed.
    pub(super) needs_proof: bool,
}

impl Stability {
    pub(super) fn grade(&self) -> Grade {
        match self.unstable_ns {
            None => Grade::Stable,
            Some(..CHRONIC_AFTER_NS) => Grade::Unstable,
            Some(_) if self.has_failed_requests => Grade::Failing,
            Some(_) => Grade::Chronic,
        }
    }

    /// Whether it has stalled recently.
    pub(super) fn is_suspect(&self) -> bool {
        self.score_ns > 0
    }

    /// Whether it is unstable, and less than half of the quiet period has passed.
    pub(super) fn is_still_stalling(&self) -> bool {
        self.unstable_ns.is_some() && self.score_ns > SCORE_NS_MAX / 2
    }

    pub(super) fn add_stall(&mut self, stall_ns: u64) {
        planted!(StallsForgotten => return);
        self.score_ns = (self.score_ns + stall_ns).min(SCORE_NS_MAX);
        match &mut self.unstable_ns {
            Some(unstable_ns) => *unstable_ns += stall_ns,
            None if self.score_ns == SCORE_NS_MAX => self.unstable_ns = Some(0),
            None => {}
        }
    }

    /// The peer has become unresponsive, which fails the requests in flight.
    pub(super) fn note_outage(&mut self) {
        self.has_failed_requests |= self.unstable_ns.is_some();
    }

    /// The peer has answered in time for so long.
    pub(super) fn drain(&mut self, elapsed_ns: u64) {
        let drained_ns = elapsed_ns * SCORE_NS_MAX / QUIET_NS;
        self.score_ns = self.score_ns.saturating_sub(drained_ns);
        if self.score_ns == 0 {
            self.unstable_ns = None;
            self.has_failed_requests = false;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND_NS: u64 = 1_000_000_000;

    #[test]
    fn rare_stalls_leave_a_link_stable() {
        let mut stability = Stability::default();
        stability.add_stall(STALL_NS_MAX);
        for _ in 0..100 {
            stability.drain(3 * SECOND_NS);
            stability.add_stall(2 * STALL_AFTER_NS);
            assert_eq!(stability.grade(), Grade::Stable);
        }
    }

    #[test]
    fn frequent_stalls_count_until_a_quiet_period_has_passed() {
        let mut stability = Stability::default();
        let mut grades = Vec::new();
        for _ in 0..20 {
            stability.drain(SECOND_NS / 4);
            stability.add_stall(2 * STALL_AFTER_NS);
            grades.push(stability.grade());
        }
        grades.dedup();
        assert_eq!(grades, [Grade::Stable, Grade::Unstable, Grade::Chronic]);
        stability.note_outage();
        stability.drain(QUIET_NS - SECOND_NS);
        assert_eq!(stability.grade(), Grade::Failing);
        stability.drain(SECOND_NS);
        assert_eq!(stability.grade(), Grade::Stable);
    }
}
