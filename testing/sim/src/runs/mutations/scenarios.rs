//! Written faults for the planted bugs that drawn faults expose too rarely. The seed draws the
//! rest: the clients' requests, the delays, and what a power loss leaves.

use crate::runs::progress::LinkTrial;
use crate::runs::run::Settings;
use crate::world::deployment::Trial;
use crate::world::faults::{
    Action, FaultConfig, MILLISECOND_NS, SECOND_NS, Schedule, Traffic, around,
};
use crate::world::regions::RegionTrial;
use crate::world::rings::{RingAct, RingConfig};

const NODES: usize = 3;

/// A node that a scenario stops is back after this time.
const DOWN_NS: u64 = 20 * MILLISECOND_NS;

/// Three nodes with Paxos, and no faults but these.
fn only(schedule: Schedule, faults_ns: u64) -> Settings {
    Settings {
        nodes: Some(NODES),
        votes: Some(true),
        schedule: Some(schedule),
        faults_ns,
        ..Settings::in_peace()
    }
}

fn cut_off(node: usize, traffic: Traffic, for_ns: u64) -> Action {
    Action::Cut {
        name: "node cut off",
        traffic,
        pairs: around(node, NODES),
        for_ns,
    }
}

fn slow_links(pairs: Vec<(usize, usize)>, by_ns: u64, for_ns: u64) -> Schedule {
    let slow = |pair| Action::SlowLink {
        pair,
        by_ns,
        for_ns,
    };
    pairs.into_iter().map(|pair| (0, slow(pair))).collect()
}

/// A directory is copied, its node starts twice more, and then the copy takes its place.
pub(super) fn old_copy_restored() -> Settings {
    let node = 0;
    let down_ns = DOWN_NS;
    let schedule = vec![
        (SECOND_NS / 2, Action::CopyDirectory { node }),
        (SECOND_NS, Action::Kill { node, down_ns }),
        (3 * SECOND_NS, Action::Kill { node, down_ns }),
        (5 * SECOND_NS, Action::RestoreCopy { node, down_ns }),
    ];
    only(schedule, 7 * SECOND_NS)
}

/// A node returns as a new member, with an empty disk.
pub(super) fn directory_wiped() -> Settings {
    let wipe = Action::Wipe {
        node: 0,
        down_ns: DOWN_NS,
    };
    only(vec![(2 * SECOND_NS, wipe)], 6 * SECOND_NS)
}

/// One node after the other goes on writing while it does not hear of new epochs.
pub(super) fn epochs_heard_late() -> Settings {
    let for_ns = 4 * SECOND_NS;
    let cut = |node| {
        (
            node as u64 * for_ns,
            cut_off(node, Traffic::Control, for_ns),
        )
    };
    let faults = FaultConfig {
        hot_key_ppm: 300_000,
        ..FaultConfig::none()
    };
    Settings {
        votes: Some(false),
        faults: Some(faults),
        ..only((0..NODES).map(cut).collect(), NODES as u64 * for_ns)
    }
}

/// Messages are slow, so a vote is the last entry of a log for long. All nodes lose their power
/// again and again, each time at another moment of the election.
pub(super) fn power_lost_in_elections() -> Settings {
    let faults_ns = 15 * SECOND_NS;
    let pairs = vec![(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)];
    let mut schedule = slow_links(pairs, 150 * MILLISECOND_NS, faults_ns);
    let mut at_ns = 0;
    for gap_ms in (1_000..2_000).step_by(100) {
        at_ns += gap_ms * MILLISECOND_NS;
        let down_ns = DOWN_NS;
        schedule.extend((0..NODES).map(|node| (at_ns, Action::PowerLoss { node, down_ns })));
    }
    only(schedule, faults_ns)
}

/// Large values keep the flushers busy, and the power fails at ever later operations of a disk.
pub(super) fn power_lost_in_flushes() -> Settings {
    let every_ns = 300 * MILLISECOND_NS;
    let losses = 40;
    let loss = |number: u64| {
        let action = Action::PowerLossInDisk {
            node: number as usize % NODES,
            operations: number,
            down_ns: DOWN_NS,
        };
        (number * every_ns, action)
    };
    let faults = FaultConfig {
        huge_value_ppm: 200_000,
        huge_value_bytes_max: 60_000,
        ..FaultConfig::none()
    };
    Settings {
        faults: Some(faults),
        ..only((0..losses).map(loss).collect(), losses * every_ns)
    }
}

/// Two replicas restart, which empties their caches, and then cannot read.
pub(super) fn two_disks_unreadable() -> Settings {
    let faults = |node| {
        let down_ns = DOWN_NS;
        let for_ns = 3 * SECOND_NS;
        [
            (3 * SECOND_NS, Action::Kill { node, down_ns }),
            (3_100 * MILLISECOND_NS, Action::ReadError { node, for_ns }),
        ]
    };
    only((0..2).flat_map(faults).collect(), 6 * SECOND_NS)
}

/// The ring changes again and again, while one node after the other does not read from a peer.
pub(super) fn ring_changes_beside_a_late_node() -> Settings {
    let faults_ns = 8 * SECOND_NS;
    let mut schedule = Schedule::new();
    for number in 0..8 {
        let at_ns = number * SECOND_NS;
        let reweigh = RingAct::Reweigh {
            node: 1,
            weight: 110 + 10 * number as u32,
        };
        let stall = Action::SlowConsumer {
            pair: (number as usize % NODES, (number as usize + 1) % NODES),
            for_ns: 3 * SECOND_NS,
        };
        schedule.extend([(at_ns, Action::Ring(reweigh)), (at_ns, stall)]);
    }
    let rings = RingConfig {
        is_looked_after: true,
        ..RingConfig::none()
    };
    Settings {
        rings: Some(rings),
        ..only(schedule, faults_ns)
    }
}

/// Streams are often reset within a write, so that a round does not know who has its result.
pub(super) fn streams_reset() -> Settings {
    let faults = FaultConfig {
        stream_reset_ppm: 20_000,
        ..late_packets(50_000, 100)
    };
    Settings {
        nodes: None,
        faults: Some(faults),
        ..only(Schedule::new(), 5 * SECOND_NS)
    }
}

/// Redis clients read through nodes that are no replicas, and one read can overtake another.
pub(super) fn late_reads() -> Settings {
    Settings {
        is_resp: true,
        nodes: Some(5),
        faults: Some(late_packets(10_000, 300)),
        ..only(Schedule::new(), 5 * SECOND_NS)
    }
}

fn late_packets(late_ppm: u32, late_ms_max: u64) -> FaultConfig {
    FaultConfig {
        delay_us_max: 5_000,
        late_ppm,
        late_ms_max,
        hot_key_ppm: 500_000,
        ..FaultConfig::none()
    }
}

/// A floor follows the slowest clock that the leader has heard of lately. So only a node that was
/// cut off for long, with a clock that went back meanwhile, can know an epoch whose floor is ahead
/// of its own time. Its data links return last, so it takes a write with W = 1 before it has seen
/// a later stamp.
pub(super) fn slow_clocks_out_of_sight() -> Settings {
    let every_ns = 17 * SECOND_NS;
    let episode = |node: usize| {
        let jump = Action::ClockJump {
            node,
            by_us: -4_000_000,
            for_ns: 16 * SECOND_NS,
        };
        let actions = [
            cut_off(node, Traffic::Everything, 13 * SECOND_NS),
            cut_off(node, Traffic::Data, 16 * SECOND_NS),
            jump,
        ];
        actions.map(|action| (node as u64 * every_ns, action))
    };
    let schedule = (0..NODES).flat_map(episode).collect();
    Settings {
        votes: Some(false),
        ..only(schedule, NODES as u64 * every_ns)
    }
}

/// One clock is an hour behind, while Redis clients work.
pub(super) fn one_clock_far_behind() -> Settings {
    let jump = Action::ClockJump {
        node: 0,
        by_us: -3_600_000_000,
        for_ns: Settings::resp().faults_ns,
    };
    Settings {
        schedule: Some(vec![(0, jump)]),
        faults: Some(FaultConfig::none()),
        ..Settings::resp()
    }
}

/// Nothing happens before the replicas of a cache leave and return.
pub(super) fn mixed_cache() -> Settings {
    Settings {
        is_resp: true,
        has_mixed_cache: true,
        ..only(Schedule::new(), SECOND_NS / 2)
    }
}

/// A cluster forms in several regions, and little else happens.
pub(super) fn quiet_regions() -> Settings {
    Settings {
        schedule: Some(Schedule::new()),
        faults: Some(FaultConfig::none()),
        faults_ns: SECOND_NS / 2,
        ..Settings::resp().in_regions(RegionTrial::RandomFaults)
    }
}

/// Three equal nodes, of which none is sick. Only their links are.
pub(super) fn sick_links(trial: LinkTrial) -> Settings {
    Settings {
        link_trial: Some(trial),
        ..Settings::drawn(Trial::OneSickNode)
    }
}

/// Three continuous backups run, with only the faults of their own programs. Other faults leave too
/// few deltas. With five nodes, the backups' node sees writes of which it is no replica.
pub(super) fn undisturbed_followers() -> Settings {
    Settings {
        nodes: Some(5),
        clients: 1,
        has_followers: true,
        ..only(Schedule::new(), Settings::default().faults_ns)
    }
}
