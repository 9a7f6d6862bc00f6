//! Upgrades: a cluster begins at the feature level of a release, and rises to the newest level
//! during the faults. All nodes run this version, and hold the level as `feature_level_max` does.

use mds_types::FeatureLevel;

use crate::random::Random;

/// One run with Redis clients in this many is an upgrade.
const RESP_ONE_IN: u64 = 4;

/// One run in this many of those that begin without Paxos is an upgrade.
const FIRST_ONE_IN: u64 = 2;

/// The first release. Its keys are not linearizable, which the Redis clients' model demands, so
/// the clients of the core run this upgrade.
const FIRST: Upgrade = Upgrade::of_release(0, "upgraded from level 0");

/// The releases with Paxos.
const LATER: [Upgrade; 2] = [
    Upgrade::of_release(6, "upgraded from level 6"),
    Upgrade::of_release(12, "upgraded from level 12"),
];

/// The latest releases. Only a swarm draws them.
const LATEST: [Upgrade; 2] = [
    Upgrade::of_release(13, "upgraded from level 13"),
    Upgrade::of_release(14, "upgraded from level 14"),
];

/// The upgrade of a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Upgrade {
    /// The level that the nodes hold at first.
    pub(crate) from: FeatureLevel,
    /// When they stop holding it.
    pub(crate) at_ns: u64,
    /// Counts for coverage once the newest level is in force.
    pub(crate) state: &'static str,
}

impl Upgrade {
    const fn of_release(level: u32, state: &'static str) -> Upgrade {
        Upgrade {
            from: FeatureLevel(level),
            at_ns: u64::MAX,
            state,
        }
    }

    /// For a run that begins without Paxos.
    pub(crate) fn draw_first(random: &Random) -> Option<Upgrade> {
        (random.part("upgrade", 0).below(FIRST_ONE_IN) == 0).then_some(FIRST)
    }

    /// From a release that has at least this level.
    pub(crate) fn draw_from(least: FeatureLevel, random: &Random) -> Upgrade {
        let mut releases = Vec::from(LATER);
        releases.retain(|release| release.from >= least);
        releases.extend(LATEST);
        releases[random.part("upgrade", 2).index(releases.len())]
    }

    /// For a run with Redis clients.
    pub(crate) fn draw_later(random: &Random) -> Option<Upgrade> {
        let mut random = random.part("upgrade", 0);
        (random.below(RESP_ONE_IN) == 0).then(|| LATER[random.index(LATER.len())])
    }
}
