//! The time against which a follower measures the age of its backups.

use crate::format::AHEAD_MS_MAX;

/// A clock that has jumped ahead is believed once it has stayed there for so long.
const DOUBT_MS: u64 = 60 * 60 * 1_000;

/// A wall clock whose jumps into the future count only after a while. Otherwise a clock that is
/// days ahead for a moment would expire all deltas.
#[derive(Debug)]
pub(super) struct SteadyClock {
    /// The wall time and the monotonic time of the last reading that was believed.
    wall_ms: u64,
    mono_ms: u64,
}

impl SteadyClock {
    pub(super) fn new(wall_ms: u64, mono_ms: u64) -> SteadyClock {
        SteadyClock { wall_ms, mono_ms }
    }

    /// It has to be read far more often than once in [`DOUBT_MS`].
    pub(super) fn read(&mut self, wall_ms: u64, mono_ms: u64) -> u64 {
        let elapsed_ms = mono_ms.saturating_sub(self.mono_ms);
        let expected_ms = self.wall_ms + elapsed_ms;
        if wall_ms > expected_ms + AHEAD_MS_MAX && elapsed_ms < DOUBT_MS {
            return expected_ms;
        }
        *self = SteadyClock::new(wall_ms, mono_ms);
        wall_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_jump_ahead_counts_only_if_it_lasts_and_a_step_back_at_once() {
        let day_ms = 24 * DOUBT_MS;
        let mut clock = SteadyClock::new(day_ms, 0);
        assert_eq!(clock.read(4 * day_ms, 1_000), day_ms + 1_000);
        assert_eq!(clock.read(day_ms + 9_000, 9_000), day_ms + 9_000);
        assert_eq!(clock.read(4 * day_ms, DOUBT_MS), day_ms + DOUBT_MS);
        assert_eq!(clock.read(4 * day_ms, DOUBT_MS + 9_000), 4 * day_ms);
        assert_eq!(clock.read(5, DOUBT_MS + 10_000), 5);
    }
}
