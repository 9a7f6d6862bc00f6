//! The window: how many bytes a sender may have in flight, by the rate of acknowledgements.
//!
//! Bytes beyond what the links and disks complete in time only wait in buffers, where their
//! timeouts run and other clients wait behind them. So the window is the measured rate times a
//! [latency target](crate::CoreConfig::latency_target_ns): the bytes that were acknowledged within
//! that time. Every sender that clients can flood has one: each queue of the Redis front-end, the
//! queue of [other large writes](crate::coordinator::large_writes), and each [link](super::links)
//! for published messages.
//!
//! **Invariants**
//!
//! 1. A window is never below [`WINDOW_BYTES_MIN`], and an idle sender begins there.
//! 2. While acknowledgements come well within the target, it nearly doubles with each round trip.
//!    So it limits no sustained load on a fast network.
//! 3. A sender that keeps it full is answered after about the target, whatever the rate is.

/// The window of a sender that has had nothing acknowledged. It takes 0.2 s at 10 Mbit/s.
pub const WINDOW_BYTES_MIN: usize = 256 * 1024;

/// The credit decays in so many steps of the latency target, at most.
const DECAY_STEPS: u64 = 16;

/// The bytes that may be in flight.
#[derive(Clone, Copy, Debug, Default)]
pub struct Window {
    /// Acknowledged bytes. They decay with the latency target as the time constant.
    credit: u64,
    decayed_ns: u64,
}

/// `bytes * part / whole`, and at most `bytes`.
fn fraction(bytes: u64, part: u64, whole: u64) -> u64 {
    if part >= whole {
        return bytes;
    }
    (u128::from(bytes) * u128::from(part) / u128::from(whole)) as u64
}

impl Window {
    /// Its size now.
    #[inline]
    pub fn bytes(mut self, now_ns: u64, target_ns: u64) -> usize {
        self.decay(now_ns, target_ns);
        WINDOW_BYTES_MIN.saturating_add(self.credit as usize)
    }

    /// So many bytes, which were sent at `sent_ns`, are acknowledged. If that is late, only the
    /// part counts that was completed within the target.
    #[inline]
    pub fn acknowledge(&mut self, bytes: usize, sent_ns: u64, now_ns: u64, target_ns: u64) {
        self.decay(now_ns, target_ns);
        self.credit += fraction(bytes as u64, target_ns, now_ns.saturating_sub(sent_ns));
    }

    #[inline]
    fn decay(&mut self, now_ns: u64, target_ns: u64) {
        let elapsed_ns = now_ns.saturating_sub(self.decayed_ns);
        if elapsed_ns >= target_ns / DECAY_STEPS {
            self.credit -= fraction(self.credit, elapsed_ns, target_ns);
            self.decayed_ns = now_ns;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const SECOND_NS: u64 = 1_000_000_000;
    const TARGET_NS: u64 = SECOND_NS / 2;
    const VALUE_BYTES: usize = 30_000;

    /// Keeps a window full for ten seconds. Returns the longest latency, and the bytes a second.
    fn saturate(bytes_per_second: u64, round_trip_ns: u64) -> (u64, u64) {
        let mut window = Window::default();
        let mut in_flight = VecDeque::new();
        let mut now_ns = 0;
        let mut link_free_ns = 0;
        let mut worst_ns = 0;
        let mut completed = 0;
        while now_ns < 10 * SECOND_NS {
            while in_flight.len() * VALUE_BYTES < window.bytes(now_ns, TARGET_NS) {
                link_free_ns = link_free_ns.max(now_ns);
                link_free_ns += VALUE_BYTES as u64 * SECOND_NS / bytes_per_second;
                in_flight.push_back((now_ns, link_free_ns + round_trip_ns));
            }
            let (sent_ns, acknowledged_ns) = in_flight.pop_front().unwrap();
            now_ns = acknowledged_ns;
            window.acknowledge(VALUE_BYTES, sent_ns, now_ns, TARGET_NS);
            worst_ns = worst_ns.max(now_ns - sent_ns);
            completed += VALUE_BYTES as u64;
        }
        (worst_ns, completed / 10)
    }

    #[test]
    fn a_full_window_uses_the_link_and_keeps_the_latency_near_the_target() {
        for (rate, round_trip_ms) in [(1_250_000, 1), (12_500_000, 80), (1_250_000_000, 1)] {
            let (worst_ns, reached) = saturate(rate, round_trip_ms * 1_000_000);
            assert!(worst_ns < TARGET_NS * 8 / 5, "{rate}: {worst_ns} ns");
            assert!(reached > rate * 9 / 10, "{rate}: {reached}");
        }
    }

    #[test]
    fn late_acknowledgements_count_in_part_and_an_idle_sender_begins_again() {
        let mut window = Window::default();
        let now_ns = 4 * TARGET_NS;
        window.acknowledge(4_000, 0, now_ns, TARGET_NS);
        assert_eq!(window.bytes(now_ns, TARGET_NS), WINDOW_BYTES_MIN + 1_000);
        assert_eq!(
            window.bytes(now_ns + TARGET_NS, TARGET_NS),
            WINDOW_BYTES_MIN
        );
    }
}
