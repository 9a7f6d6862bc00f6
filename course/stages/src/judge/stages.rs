//! The stages. `docs/learn/build-your-own.md` states each trial and each budget in words.

use std::time::Duration;

use super::plans::{self, JOIN_AT, RETURN_AT};
use super::{gossip_plans, raft_plans};
use crate::rules::Rule::{
    self, Available, AvailableAfterElection, BytesBetween, DiskRatio, LargestMessage, Linearizable,
    Membership, MessagesPerRequest, MessagesPerSecond, NoLostWrites, NoObsoleteSiblings,
    OneLeaderPerTerm, OneLog, Replicated, StableLeader,
};
use crate::sim::plan::{Plan, SETTLING};

pub(crate) struct Stage {
    pub(crate) title: &'static str,
    /// From the easiest on.
    pub(crate) trials: &'static [Trial],
}

/// A family of runs, one for each seed, and the rules for them.
pub(crate) struct Trial {
    pub(crate) name: &'static str,
    /// Enough to catch the typical mistakes, and few enough for a verdict in about a second.
    pub(crate) seeds: u64,
    generate: fn(u64) -> Plan,
    pub(crate) rules: &'static [Rule],
}

impl Trial {
    pub(crate) fn plan(&self, seed: u64) -> Plan {
        let mut plan = (self.generate)(seed);
        plan.steps.sort_by_key(|step| step.at);
        plan.shuffle_numbers();
        plan
    }
}

const LEADER_RULES: &[Rule] = &[
    Linearizable,
    Available { reachable: 2 },
    MessagesPerRequest(6),
];

const QUORUM_RULES: &[Rule] = &[
    Linearizable,
    Available { reachable: 4 },
    MessagesPerRequest(12),
];

const CALM_RULES: &[Rule] = &[
    Available { reachable: 2 },
    NoLostWrites,
    MessagesPerRequest(7),
];
const SLOPPY_RULES: &[Rule] = &[
    Available { reachable: 2 },
    NoLostWrites,
    MessagesPerRequest(30),
];

const CART_RULES: &[Rule] = &[
    Available { reachable: 2 },
    NoLostWrites,
    NoObsoleteSiblings,
    MessagesPerRequest(30),
];

const MERKLE_RULES: &[Rule] = &[
    Available { reachable: 1 },
    NoLostWrites,
    BytesBetween {
        from: RETURN_AT,
        until: RETURN_AT.saturating_add(SETTLING),
        bytes: 20_000,
    },
    // A flat list with a hash for each key has 8 kB.
    LargestMessage {
        from: RETURN_AT,
        until: RETURN_AT.saturating_add(SETTLING),
        bytes: 7_000,
    },
    MessagesPerRequest(12),
];

const EQUAL_TREES_RULES: &[Rule] = &[
    Available { reachable: 1 },
    NoLostWrites,
    LargestMessage {
        from: RETURN_AT,
        until: RETURN_AT.saturating_add(SETTLING),
        bytes: 200,
    },
    BytesBetween {
        from: RETURN_AT,
        until: RETURN_AT.saturating_add(SETTLING),
        bytes: 2_000,
    },
];

const PAXOS_RULES: &[Rule] = &[
    Linearizable,
    Available { reachable: 2 },
    MessagesPerRequest(40),
];

const GOSSIP_RULES: &[Rule] = &[Membership, MessagesPerSecond(12)];

const ELECTION_RULES: &[Rule] = &[OneLeaderPerTerm, StableLeader, MessagesPerSecond(100)];

const LOG_SAFETY_RULES: &[Rule] = &[OneLeaderPerTerm, OneLog, Linearizable];
const LOG_RULES: &[Rule] = &[
    OneLeaderPerTerm,
    OneLog,
    Linearizable,
    StableLeader,
    AvailableAfterElection,
    Replicated,
];
const CALM_LOG_RULES: &[Rule] = &[
    OneLeaderPerTerm,
    OneLog,
    Linearizable,
    StableLeader,
    AvailableAfterElection,
    Replicated,
    BytesBetween {
        from: Duration::ZERO,
        until: Duration::from_secs(5),
        bytes: 1_000_000,
    },
];

pub(crate) const STAGES: [Stage; 11] = [
    Stage {
        title: "One copy",
        trials: &[Trial {
            name: "crashes",
            seeds: 50,
            generate: plans::one_node_with_crashes,
            rules: &[Linearizable, Available { reachable: 1 }],
        }],
    },
    Stage {
        title: "A leader and followers",
        trials: &[
            Trial {
                name: "lag",
                seeds: 30,
                generate: plans::lag,
                rules: LEADER_RULES,
            },
            Trial {
                name: "failover",
                seeds: 150,
                generate: plans::failover,
                rules: LEADER_RULES,
            },
            Trial {
                name: "a lost follower",
                seeds: 20,
                generate: plans::lost_follower,
                rules: LEADER_RULES,
            },
        ],
    },
    Stage {
        title: "Consistent hashing",
        trials: &[Trial {
            name: "a new node",
            seeds: 10,
            generate: plans::new_node,
            rules: &[
                Linearizable,
                Available { reachable: 1 },
                DiskRatio(3),
                BytesBetween {
                    from: JOIN_AT,
                    until: JOIN_AT.saturating_add(SETTLING),
                    bytes: 150_000,
                },
                MessagesPerRequest(3),
            ],
        }],
    },
    Stage {
        title: "Quorums and read repair",
        trials: &[
            Trial {
                name: "a dead node",
                seeds: 30,
                generate: plans::dead_node,
                rules: QUORUM_RULES,
            },
            Trial {
                name: "slow writes",
                seeds: 100,
                generate: plans::slow_writes,
                rules: QUORUM_RULES,
            },
            Trial {
                name: "wrong clocks",
                seeds: 20,
                generate: plans::wrong_clocks,
                rules: QUORUM_RULES,
            },
            Trial {
                name: "power failures",
                seeds: 100,
                generate: plans::power_failures,
                rules: QUORUM_RULES,
            },
        ],
    },
    Stage {
        title: "Sloppy quorums and hinted handoff",
        trials: &[
            Trial {
                name: "a partition",
                seeds: 20,
                generate: plans::partition,
                rules: SLOPPY_RULES,
            },
            Trial {
                name: "crashes in a partition",
                seeds: 40,
                generate: plans::partition_with_crashes,
                rules: SLOPPY_RULES,
            },
            Trial {
                name: "a lost node",
                seeds: 20,
                generate: plans::lost_node,
                rules: SLOPPY_RULES,
            },
            Trial {
                name: "crashes in a handoff",
                seeds: 30,
                generate: plans::crashes_in_handoff,
                // No budget: among so few requests, it would measure only the background work.
                rules: &[Available { reachable: 2 }, NoLostWrites],
            },
            Trial {
                name: "writes without faults",
                seeds: 3,
                generate: plans::calm_writes,
                rules: CALM_RULES,
            },
            Trial {
                name: "reads without faults",
                seeds: 3,
                generate: plans::calm_reads,
                rules: CALM_RULES,
            },
        ],
    },
    Stage {
        title: "Version vectors and siblings",
        trials: &[
            Trial {
                name: "shared carts",
                seeds: 30,
                generate: plans::carts,
                rules: CART_RULES,
            },
            Trial {
                name: "carts in a partition",
                seeds: 60,
                generate: plans::carts_with_faults,
                rules: CART_RULES,
            },
            Trial {
                name: "overtaking writes",
                seeds: 100,
                generate: plans::overtaking_carts,
                rules: &[NoLostWrites, NoObsoleteSiblings],
            },
            Trial {
                name: "carts on a lost node",
                seeds: 20,
                generate: plans::carts_with_lost_node,
                rules: CART_RULES,
            },
        ],
    },
    Stage {
        title: "Merkle trees",
        trials: &[
            Trial {
                name: "a long absence",
                seeds: 2,
                generate: plans::long_absence,
                rules: MERKLE_RULES,
            },
            Trial {
                name: "an old backup",
                seeds: 2,
                generate: plans::old_backup,
                rules: MERKLE_RULES,
            },
            Trial {
                name: "a damaged disk",
                seeds: 1,
                generate: plans::damaged_disk,
                rules: MERKLE_RULES,
            },
            Trial {
                name: "nothing is missing",
                seeds: 1,
                generate: plans::nothing_missing,
                rules: EQUAL_TREES_RULES,
            },
        ],
    },
    Stage {
        title: "Compare-and-set by Paxos",
        trials: &[
            Trial {
                name: "rival proposers",
                seeds: 30,
                generate: plans::rivals,
                rules: PAXOS_RULES,
            },
            Trial {
                name: "rivals and a dead node",
                seeds: 20,
                generate: plans::rivals_with_dead_node,
                rules: PAXOS_RULES,
            },
            Trial {
                name: "a shared acceptor",
                seeds: 60,
                generate: plans::rivals_with_shared_acceptor,
                rules: &[Linearizable],
            },
            Trial {
                name: "a restarted proposer",
                seeds: 60,
                generate: plans::restarted_proposer,
                rules: &[Linearizable],
            },
            Trial {
                name: "late answers",
                seeds: 600,
                generate: plans::late_answers,
                rules: &[Linearizable],
            },
            Trial {
                name: "a stale acceptor",
                seeds: 30,
                generate: plans::stale_acceptor,
                rules: &[Linearizable],
            },
            Trial {
                name: "a missed prepare",
                seeds: 30,
                generate: plans::missed_prepare,
                rules: &[Linearizable],
            },
            Trial {
                name: "an unfinished write",
                seeds: 5,
                generate: plans::unfinished_write,
                rules: &[Linearizable],
            },
            Trial {
                name: "rivals and duplicates",
                seeds: 30,
                generate: plans::rivals_with_duplicates,
                rules: &[Linearizable],
            },
            Trial {
                name: "rivals in chaos",
                seeds: 200,
                generate: plans::rivals_in_chaos,
                rules: &[Linearizable],
            },
        ],
    },
    Stage {
        title: "Gossip",
        trials: &[
            Trial {
                name: "a join",
                seeds: 3,
                generate: gossip_plans::join,
                rules: GOSSIP_RULES,
            },
            Trial {
                name: "a death",
                seeds: 5,
                generate: gossip_plans::death,
                rules: GOSSIP_RULES,
            },
            Trial {
                name: "a broken link",
                seeds: 6,
                generate: gossip_plans::broken_link,
                rules: GOSSIP_RULES,
            },
            Trial {
                name: "a return",
                seeds: 3,
                generate: gossip_plans::comeback,
                rules: GOSSIP_RULES,
            },
            Trial {
                name: "three deaths",
                seeds: 5,
                generate: gossip_plans::several_deaths,
                rules: &[Membership, MessagesPerSecond(20)],
            },
            Trial {
                name: "lost messages",
                seeds: 6,
                generate: gossip_plans::lost_messages,
                rules: &[Membership, MessagesPerSecond(20)],
            },
        ],
    },
    Stage {
        title: "Raft, the election",
        trials: &[
            Trial {
                name: "no faults",
                seeds: 3,
                generate: raft_plans::calm_election,
                rules: ELECTION_RULES,
            },
            Trial {
                name: "a late candidate",
                seeds: 6,
                generate: raft_plans::late_candidate,
                rules: &[OneLeaderPerTerm],
            },
            Trial {
                name: "a shared voter",
                seeds: 120,
                generate: raft_plans::shared_voter,
                rules: &[OneLeaderPerTerm],
            },
            Trial {
                name: "a lagging voter",
                seeds: 40,
                generate: raft_plans::lagging_voter,
                rules: &[OneLeaderPerTerm],
            },
            Trial {
                name: "power failures",
                seeds: 10,
                generate: raft_plans::forgotten_terms,
                rules: ELECTION_RULES,
            },
            Trial {
                name: "late votes",
                seeds: 150,
                generate: raft_plans::late_votes,
                rules: &[OneLeaderPerTerm],
            },
            Trial {
                name: "dead leaders",
                seeds: 10,
                generate: raft_plans::dead_leaders,
                rules: ELECTION_RULES,
            },
            Trial {
                name: "partitions",
                seeds: 10,
                generate: raft_plans::partitions,
                rules: ELECTION_RULES,
            },
        ],
    },
    Stage {
        title: "Raft, the log",
        trials: &[
            Trial {
                name: "no faults",
                seeds: 2,
                generate: raft_plans::calm_log,
                rules: CALM_LOG_RULES,
            },
            Trial {
                name: "a late candidate",
                seeds: 6,
                generate: raft_plans::late_candidate,
                rules: &[OneLeaderPerTerm],
            },
            Trial {
                name: "a shared voter",
                seeds: 90,
                generate: raft_plans::shared_voter,
                rules: &[OneLeaderPerTerm],
            },
            Trial {
                name: "a lagging voter",
                seeds: 40,
                generate: raft_plans::lagging_voter,
                rules: &[OneLeaderPerTerm],
            },
            Trial {
                name: "an entry of an earlier term",
                seeds: 12,
                generate: raft_plans::old_entry,
                rules: LOG_SAFETY_RULES,
            },
            Trial {
                name: "duplicates",
                seeds: 12,
                generate: raft_plans::duplicates,
                rules: LOG_SAFETY_RULES,
            },
            Trial {
                name: "hunted leaders",
                seeds: 60,
                generate: raft_plans::hunted_leaders,
                rules: LOG_SAFETY_RULES,
            },
            Trial {
                name: "dead leaders",
                seeds: 5,
                generate: raft_plans::log_with_dead_leaders,
                rules: LOG_RULES,
            },
            Trial {
                name: "partitions",
                seeds: 5,
                generate: raft_plans::log_with_partitions,
                rules: LOG_RULES,
            },
            Trial {
                name: "power failures",
                seeds: 40,
                generate: raft_plans::log_with_power_failures,
                rules: LOG_SAFETY_RULES,
            },
            Trial {
                name: "a second term",
                seeds: 4,
                generate: raft_plans::second_reign,
                rules: LOG_SAFETY_RULES,
            },
            Trial {
                name: "late acknowledgements",
                seeds: 4,
                generate: raft_plans::late_acknowledgements,
                rules: LOG_SAFETY_RULES,
            },
            Trial {
                name: "a truncated log",
                seeds: 6,
                generate: raft_plans::truncated_log,
                rules: LOG_SAFETY_RULES,
            },
            Trial {
                name: "a deposed leader",
                seeds: 4,
                generate: raft_plans::deposed_leader,
                rules: LOG_SAFETY_RULES,
            },
            Trial {
                name: "chaos",
                seeds: 60,
                generate: raft_plans::log_in_chaos,
                rules: LOG_SAFETY_RULES,
            },
        ],
    },
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_states_every_trial_and_every_budget() {
        let text = include_str!("../../../../docs/learn/build-your-own.md");
        for (number, stage) in (1..).zip(&STAGES) {
            let heading = format!("\n## Stage {number}: {}\n", stage.title);
            let (_, rest) = text.split_once(&heading).expect(&heading);
            let section = rest.split("\n## ").next().unwrap();
            for trial in stage.trials {
                let start = format!("| {} |", trial.name);
                let row = section.lines().find(|line| line.starts_with(&start));
                let row = row.expect(&start);
                for rule in trial.rules {
                    let budget = match rule {
                        MessagesPerRequest(count) | MessagesPerSecond(count) => {
                            format!(" {count} messages")
                        }
                        BytesBetween { bytes, .. } => format!(" {} kB", bytes / 1_000),
                        LargestMessage { bytes, .. } => format!(" {bytes} bytes"),
                        _ => continue,
                    };
                    assert!(row.contains(&budget), "{row} lacks{budget}");
                }
            }
        }
    }
}
