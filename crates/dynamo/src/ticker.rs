//! The ticker: how often the core does its periodic work.
//!
//! Links, hints, epochs, copies and the scrub are looked after in *ticks*. While anything goes on
//! there is one every [`TICK_NS`]. A node at rest would do nothing else than wake up for them,
//! which costs it more than all that is done then; so its ticks are [`QUIET_TICK_NS`] apart.
//!
//! **Invariants**
//!
//! 1. What comes from outside, and is no ping, is followed by a tick within [`TICK_NS`]: what the
//!    core does in its ticks is as prompt after a quiet hour as in a busy one.
//! 2. Nothing that has begun waits for a quiet tick: there is none while something is in flight,
//!    waits to be delivered, or changes hands.

use mds_types::RingStage;

use crate::Core;

/// Between ticks while something goes on, nanoseconds.
pub const TICK_NS: u64 = 50_000_000;

/// Between ticks while nothing does. Short enough for pings, which are sent to silent peers in
/// ticks.
pub const QUIET_TICK_NS: u64 = 250_000_000;

/// When the next tick is due.
#[derive(Debug, Default)]
pub struct Ticker {
    next_ns: u64,
    /// Something has happened since the last tick.
    is_woken: bool,
}

impl Ticker {
    /// Something happens that a tick may have to follow.
    pub fn wake(&mut self) {
        self.is_woken = true;
    }

    /// A turn is about to end: if anything happened in it, the next tick is near.
    pub fn hasten(&mut self, now_ns: u64) {
        if self.is_woken {
            self.next_ns = self.next_ns.min(now_ns + TICK_NS);
        }
    }

    /// When the next tick is due.
    pub fn next_ns(&self) -> u64 {
        self.next_ns
    }

    /// Whether a tick is due now. If so, the next one is at the quick pace, until [`Ticker::calm`]
    /// says otherwise.
    pub(crate) fn take_due(&mut self, now_ns: u64) -> bool {
        let is_due = now_ns >= self.next_ns;
        if is_due {
            self.next_ns = now_ns + TICK_NS;
        }
        is_due
    }

    /// A tick has ended, and nothing goes on. The next one is far if nothing happened since the
    /// last one either.
    fn calm(&mut self, now_ns: u64) {
        if !std::mem::take(&mut self.is_woken) {
            self.next_ns = now_ns + QUIET_TICK_NS;
        }
    }
}

impl Core {
    /// Ends a tick, and chooses the pace. `is_idle`: the layers above have nothing in flight.
    pub fn end_tick(&mut self, now_ns: u64, is_idle: bool) {
        if is_idle && self.is_at_rest(now_ns) {
            self.ticker.calm(now_ns);
        }
    }

    /// Whether nothing is under way here that ticks carry on.
    fn is_at_rest(&self, now_ns: u64) -> bool {
        self.operations() == 0
            && self.store.is_at_rest()
            && self.abilities.work.is_at_rest()
            && self.large_writes.waiting_count() == 0
            && self.hinting.pending_total() == 0
            && self.links.is_calm()
            && self.rings.stage() == RingStage::Stable
            && self.sync.is_at_rest(now_ns, &self.rings, self.epoch())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_are_far_apart_only_when_nothing_happened() {
        let mut ticker = Ticker::default();
        ticker.wake();
        assert!(ticker.take_due(1_000));
        ticker.calm(1_000);
        assert_eq!(ticker.next_ns(), 1_000 + TICK_NS, "something had happened");
        assert!(!ticker.take_due(TICK_NS));
        assert!(ticker.take_due(1_000 + TICK_NS));
        ticker.calm(1_000 + TICK_NS);
        assert_eq!(ticker.next_ns(), 1_000 + TICK_NS + QUIET_TICK_NS);
    }

    #[test]
    fn what_happens_in_a_quiet_hour_is_followed_by_a_tick_soon() {
        let mut ticker = Ticker::default();
        assert!(ticker.take_due(0));
        ticker.calm(0);
        ticker.hasten(1_000);
        assert_eq!(ticker.next_ns(), QUIET_TICK_NS, "a ping is nothing");
        ticker.wake();
        ticker.hasten(2_000);
        assert_eq!(ticker.next_ns(), 2_000 + TICK_NS);
        ticker.hasten(3_000);
        assert_eq!(ticker.next_ns(), 2_000 + TICK_NS, "never later");
    }
}
