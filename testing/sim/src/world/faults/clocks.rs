//! Clocks that jump: one alone, as a machine that wakes up or lost its time server has it, or
//! several by the same distance, as after a power cut or with a bad time server. By seconds as
//! often as by hours, both ways.

use super::{Action, MILLISECOND_NS, SECOND_NS, Schedule};
use crate::random::Random;

/// Clocks jump far in one of so many runs.
const ONE_IN: u64 = 3;

/// Three days, microseconds.
const JUMP_US_MAX: u64 = 3 * 86_400_000_000;

/// Clocks that jump together do so within this time, nanoseconds, and are put right as far apart.
const TOGETHER_WITHIN_NS: u64 = 500 * MILLISECOND_NS;

/// Draws the far jumps of a run, if it has any.
pub(super) fn draw(random: &mut Random, nodes: usize, lasts_ns: u64) -> Schedule {
    if random.below(ONE_IN) > 0 {
        return Schedule::new();
    }
    let mut schedule = Schedule::new();
    for _ in 0..random.between(1, 4) {
        let at_ns = random.below(lasts_ns);
        let for_ns = random.between(300 * MILLISECOND_NS, 6 * SECOND_NS);
        let most_us = JUMP_US_MAX >> random.below(18);
        let distance_us = random.below(most_us) as i64;
        let by_us = match random.below(2) {
            0 => distance_us,
            _ => -distance_us,
        };
        let first = random.index(nodes);
        let count = match random.below(3) {
            0 => random.between(1, nodes as u64) as usize,
            _ => 1,
        };
        for node in (0..count).map(|index| (first + index) % nodes) {
            let later_ns = random.below(TOGETHER_WITHIN_NS);
            let jump = Action::ClockJump {
                node,
                by_us,
                for_ns,
            };
            schedule.push((at_ns + later_ns, jump));
        }
    }
    schedule
}
