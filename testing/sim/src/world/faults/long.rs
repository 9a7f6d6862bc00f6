//! Faults that shape a whole run: a link that stays down, a leader that restarts while a follower
//! is frozen, and an absence that outlasts the epoch index.
//!
//! They are drawn from a generator of their own, so a run without one is not changed by them.

use super::{Action, MILLISECOND_NS, SECOND_NS, Schedule, Traffic};
use crate::random::Random;

/// Each kind is drawn in one of so many runs.
const ONE_IN: u64 = 12;

/// A fault that shapes a whole run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LongFault {
    /// The run has none.
    None,
    /// Two nodes cannot reach each other until the faults end. No other large fault is drawn and
    /// the ring does not change, so every node has its quorums: each has to keep acknowledging
    /// writes.
    LinkDown {
        /// One node.
        one: usize,
        /// The other node.
        other: usize,
    },
    /// [`Action::LeaderRestart`], beside the other faults.
    LeaderRestart {
        /// When the follower freezes, nanoseconds after the clients begin.
        at_ns: u64,
        /// The leader is killed this long afterwards, nanoseconds.
        after_ns: u64,
        /// It is started again after this long, nanoseconds.
        down_ns: u64,
        /// The follower is frozen for this long, nanoseconds.
        frozen_ns: u64,
    },
    /// A node is away, beside the other faults. Epochs are short, and all nodes have little room
    /// for the epoch index and for hints: a full repair has to bring what the node missed.
    Absence {
        /// Which node.
        node: usize,
        /// When it is killed, nanoseconds after the clients begin.
        at_ns: u64,
        /// It is started again after this long, nanoseconds.
        down_ns: u64,
        /// Run files that a node keeps.
        run_files_max: usize,
    },
}

impl LongFault {
    /// An absence that overflows the index within faults of the default length.
    pub const ABSENCE: LongFault = LongFault::Absence {
        node: 2,
        at_ns: SECOND_NS,
        down_ns: 7 * SECOND_NS,
        run_files_max: 6,
    };

    /// Draws one for faults that last `lasts_ns`. `may_repair`: the nodes know full repair.
    pub(crate) fn draw(
        random: &mut Random,
        nodes: usize,
        lasts_ns: u64,
        may_repair: bool,
    ) -> LongFault {
        match random.below(ONE_IN) {
            0 => {
                let one = random.index(nodes);
                let other = (one + 1 + random.index(nodes - 1)) % nodes;
                LongFault::LinkDown { one, other }
            }
            1 => LongFault::draw_leader_restart(random, lasts_ns),
            2 if may_repair => LongFault::draw_absence(random, nodes, lasts_ns),
            _ => LongFault::None,
        }
    }

    /// The follower answers the leader's earlier start when the next one is already running.
    fn draw_leader_restart(random: &mut Random, lasts_ns: u64) -> LongFault {
        let after_ns = random.between(50 * MILLISECOND_NS, 1_500 * MILLISECOND_NS);
        let down_ns = random.between(10 * MILLISECOND_NS, SECOND_NS);
        LongFault::LeaderRestart {
            at_ns: random.below(lasts_ns / 2),
            after_ns,
            down_ns,
            frozen_ns: after_ns + down_ns + random.between(50 * MILLISECOND_NS, 4 * SECOND_NS),
        }
    }

    fn draw_absence(random: &mut Random, nodes: usize, lasts_ns: u64) -> LongFault {
        LongFault::Absence {
            node: random.index(nodes),
            at_ns: random.below(lasts_ns / 4),
            down_ns: random.between(lasts_ns / 3, lasts_ns * 3 / 4),
            run_files_max: random.between(3, 16) as usize,
        }
    }

    /// How often the epoch advances, if this fault needs many epochs, milliseconds.
    pub(crate) fn epoch_interval_ms(self) -> Option<u64> {
        match self {
            LongFault::LinkDown { .. } => Some(1_000),
            LongFault::Absence { .. } => Some(400),
            LongFault::None | LongFault::LeaderRestart { .. } => None,
        }
    }

    /// Its actions.
    pub(crate) fn schedule(self) -> Schedule {
        match self {
            LongFault::None => Schedule::new(),
            LongFault::LinkDown { one, other } => {
                let cut = Action::Cut {
                    name: "link stays down",
                    traffic: Traffic::Everything,
                    pairs: vec![(one, other), (other, one)],
                    // Healing ends it.
                    for_ns: 3_600 * SECOND_NS,
                };
                vec![(0, cut)]
            }
            LongFault::LeaderRestart {
                at_ns,
                after_ns,
                down_ns,
                frozen_ns,
            } => {
                let restart = Action::LeaderRestart {
                    after_ns,
                    down_ns,
                    frozen_ns,
                };
                vec![(at_ns, restart)]
            }
            LongFault::Absence {
                node,
                at_ns,
                down_ns,
                ..
            } => vec![(at_ns, Action::Kill { node, down_ns })],
        }
    }
}
