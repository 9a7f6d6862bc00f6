//! When a sweep begins.
//!
//! A few deleted values are too little garbage to be worth a rewrite, but they have to leave the
//! disk in a known time. So after a deletion, a sweep rewrites every file that may hold one. The
//! more it has to write, the longer it waits after the last one.

use std::time::{Duration, Instant};

use super::plan::Sweep;
use crate::engine::purging::{pause_for, pause_on_low_disk};

const PAUSE_MIN: Duration = Duration::from_secs(1);

pub(super) struct Sweeps {
    pub(super) running: Option<Sweep>,
    /// When the last sweep began and ended. At first, when the engine was opened.
    began: Instant,
    ended: Instant,
}

impl Sweeps {
    pub(super) fn new(now: Instant) -> Sweeps {
        Sweeps {
            running: None,
            began: now,
            ended: now,
        }
    }

    /// When the next one may begin, if it writes `cost_bytes` more than it frees.
    pub(super) fn next_at(&self, cost_bytes: u64, is_disk_low: bool) -> Instant {
        let mut pause = pause_for(cost_bytes).max(PAUSE_MIN);
        if is_disk_low {
            pause = pause.min(pause_on_low_disk(self.ended - self.began));
        }
        self.ended + pause
    }

    pub(super) fn begin(&mut self, sweep: Sweep, now: Instant) {
        self.running = Some(sweep);
        self.began = now;
    }

    pub(super) fn end(&mut self, now: Instant) {
        self.running = None;
        self.ended = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_follows_the_cost_unless_the_disk_is_low() {
        let began = Instant::now();
        let ended = began + Duration::from_secs(5);
        let mut sweeps = Sweeps::new(began);
        sweeps.end(ended);
        let pause_s =
            |cost_bytes, is_disk_low| (sweeps.next_at(cost_bytes, is_disk_low) - ended).as_secs();
        assert_eq!(pause_s(0, false), 1);
        assert_eq!(pause_s(1 << 30, false), 512);
        assert_eq!(pause_s(1 << 30, true), 10);
    }
}
