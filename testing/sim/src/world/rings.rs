//! How much the ring changes in a run, and the acts that a schedule asks of its administrator.

use mds_cluster::{Quorums, RingMode};

use crate::random::Random;
use crate::world::faults::{Action, MILLISECOND_NS, SECOND_NS, Schedule};

/// Of the acts that are no joins, so many are changes of N, R and W: one of so many.
const QUORUMS_ONE_IN: u64 = 6;

/// N, R and W, as they may become. Never one: a node that is lost could not be taken out without
/// force then, for what W = 1 has acknowledged may have been nowhere else.
pub(crate) const QUORUMS: [Quorums; 5] = [
    Quorums::of(3, 3, 2),
    Quorums::of(3, 2, 3),
    Quorums::of(4, 3, 2),
    Quorums::of(4, 2, 3),
    Quorums::of(5, 3, 3),
];

impl RingAct {
    /// Whether it chooses an R or a W that is not a majority.
    pub(crate) fn ends_majorities(&self) -> bool {
        let RingAct::Quorums { choice } = self else {
            return false;
        };
        let chosen = &QUORUMS[*choice];
        chosen.read.min(chosen.write) <= chosen.replicas / 2
    }
}

/// Runs in which the ring never changes: one of so many.
const STEADY_ONE_IN: u64 = 3;

/// The leader looks after the ring in one of so many of the runs in which it changes.
const AUTO_ONE_IN: u64 = 4;

/// How long a node is dead before it is removed, in auto mode, milliseconds: so short that it
/// happens within a run.
const REMOVE_AFTER_MS_MIN: u64 = 1_000;
const REMOVE_AFTER_MS_MAX: u64 = 4_000;

/// In auto mode a node stays away for long in one of so many runs.
const AWAY_ONE_IN: u64 = 2;

/// For so long, nanoseconds.
const AWAY_NS_MIN: u64 = 8 * SECOND_NS;
const AWAY_NS_MAX: u64 = 20 * SECOND_NS;

/// How much the ring changes in a run.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RingConfig {
    /// Whether anybody looks after the ring at all: replaces what is lost, excludes what is in the
    /// way.
    pub is_looked_after: bool,
    /// Who does: the administrator alone, or the leader by itself and the administrator where it
    /// cannot.
    pub mode: RingMode,
    /// Machines that are not there when the cluster is born, and may join it.
    pub late: usize,
    /// Acts of the administrator.
    pub acts: u64,
    /// Acts after which the change is called off soon, in parts per million.
    pub abort_ppm: u32,
}

impl RingConfig {
    /// The ring never changes.
    pub fn none() -> RingConfig {
        RingConfig {
            is_looked_after: false,
            mode: RingMode::Operator,
            late: 0,
            acts: 0,
            abort_ppm: 0,
        }
    }

    /// Draws one. A share of the runs has a ring that never changes.
    pub fn draw(random: &mut Random) -> RingConfig {
        if random.below(STEADY_ONE_IN) == 0 {
            return RingConfig::none();
        }
        RingConfig {
            is_looked_after: true,
            mode: RingMode::Operator,
            late: random.between(1, 2) as usize,
            acts: random.between(1, 4),
            abort_ppm: random.below(500_001) as u32,
        }
    }

    /// Has the leader look after the ring in a share of the runs, or always, or never. In a steady
    /// ring nobody does.
    #[must_use]
    pub fn in_drawn_mode(self, random: &mut Random, is_auto: Option<bool>) -> RingConfig {
        let drawn = random.below(AUTO_ONE_IN) == 0;
        let after_ms = random.between(REMOVE_AFTER_MS_MIN, REMOVE_AFTER_MS_MAX);
        let mode = match self.is_looked_after && is_auto.unwrap_or(drawn) {
            true => RingMode::Auto {
                remove_after_ms: Some(after_ms),
            },
            false => RingMode::Operator,
        };
        RingConfig { mode, ..self }
    }

    /// Whether the leader looks after the ring.
    pub fn is_auto(&self) -> bool {
        matches!(self.mode, RingMode::Auto { .. })
    }

    /// In auto mode: somebody who stays away for so long that it is removed, maybe.
    pub(crate) fn draw_absence(
        &self,
        random: &mut Random,
        nodes: usize,
        lasts_ns: u64,
    ) -> Schedule {
        if !self.is_auto() || random.below(AWAY_ONE_IN) != 0 {
            return Schedule::new();
        }
        let (node, at_ns) = (random.index(nodes), random.below(lasts_ns / 2));
        let down_ns = random.between(AWAY_NS_MIN, AWAY_NS_MAX);
        let away = match random.below(2) {
            0 => Action::Kill { node, down_ns },
            _ => Action::PowerLoss { node, down_ns },
        };
        vec![(at_ns, away)]
    }

    /// The acts, within the time of the faults.
    pub(crate) fn draw_acts(
        &self,
        random: &mut Random,
        founders: usize,
        lasts_ns: u64,
    ) -> Schedule {
        let mut schedule = Schedule::new();
        let mut late = 0;
        for _ in 0..self.acts {
            let at_ns = random.below(lasts_ns);
            let act = match random.below(5) {
                0..=2 if late < self.late => {
                    late += 1;
                    RingAct::Join {
                        node: founders + late - 1,
                    }
                }
                _ if random.below(QUORUMS_ONE_IN) == 0 => RingAct::Quorums {
                    choice: random.index(QUORUMS.len()),
                },
                3 => RingAct::Reweigh {
                    node: random.index(founders),
                    weight: random.between(30, 300) as u32,
                },
                _ => RingAct::Leave {
                    node: random.index(founders),
                },
            };
            schedule.push((at_ns, Action::Ring(act)));
            if random.chance(self.abort_ppm) {
                let soon_ns = random.between(100 * MILLISECOND_NS, 3_000 * MILLISECOND_NS);
                schedule.push((at_ns + soon_ns, Action::Ring(RingAct::Abort)));
            }
        }
        schedule
    }
}

/// What an administrator may want.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RingAct {
    /// A machine that was not there starts its node, which joins.
    Join {
        /// Which machine.
        node: usize,
    },
    /// A node hands over what it holds and leaves. Forgotten if the ring would get too small.
    Leave {
        /// Which machine.
        node: usize,
    },
    /// A node gets another weight.
    Reweigh {
        /// Which machine.
        node: usize,
        /// 100 is what all have at first.
        weight: u32,
    },
    /// N, R and W become others. N only grows, and only as far as there are members for it.
    Quorums {
        /// Which of [`QUORUMS`].
        choice: usize,
    },
    /// All machines that were not there start and join, and N, R and W become these, in one
    /// change. That is how a node of `start` grows to three.
    Grow {
        /// Those of the larger cluster.
        quorums: Quorums,
    },
    /// N, R and W become these.
    Become {
        /// If there are members for it.
        quorums: Quorums,
    },
    /// The change under way is called off, if it still may be.
    Abort,
    /// All members of a region leave, and N, R and W become these, in one change.
    RemoveRegion {
        /// Its name.
        region: &'static str,
        /// Those of the remaining regions.
        quorums: Quorums,
    },
}
