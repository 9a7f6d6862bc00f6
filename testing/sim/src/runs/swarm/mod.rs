//! Swarm testing: the seed switches each [`Feature`] and each kind of fault on or off.
//!
//! A run that has everything hides bugs, because one fault suppresses the effects of another, and
//! fixed modes hide those that need features of two modes. So each run has a random subset.
//!
//! **Invariants**
//!
//! 1. The features of a run are a pure function of its seed and its [`Swarm`].
//! 2. Any two features can be drawn together, unless [`exclusion`] gives a reason.
//! 3. Two features have met only if the counters of one run show both ([`Pairs`]).
//! 4. Runs without a swarm, the *presets*, draw no random number for it.
//!
//! **To add a feature**, add a row in [`feature`](crate::world::feature). Then switch it on: by a
//! field of the settings in [`settings`], by a kind of action in [`faults`], or with `Env::has`
//! where it happens.
//!
//! [`cluster`] draws the nodes, and [`phases`] has the steps that only these runs have.

pub(crate) mod cluster;
mod exclusions;
pub(crate) mod faults;
mod pairs;
pub(crate) mod phases;
#[cfg(test)]
mod tests;

pub use crate::world::feature::{Feature, Features};
pub use exclusions::exclusion;
pub use pairs::{PAIRS_SEEDS_MIN, Pairs, all_pairs};

use crate::random::Random;
use crate::runs::recipes::Destroyed;
use crate::runs::run::{Report, Settings};
use crate::workloads::client::Workload;
use crate::world::deployment::{LOW_VALUE_BYTES_MAX, Trial};
use crate::world::faults::{FaultConfig, LongFault, SECOND_NS};

/// Every run has Redis clients, on one of these at least.
const PORTS: [Feature; 2] = [Feature::SinglePort, Feature::ClusterPort];

/// How long the faults last, and how much longer for each feature whose steps take seconds.
const FAULTS_NS: u64 = 5 * SECOND_NS;
const SLOW_FEATURE_NS: u64 = 3 * SECOND_NS;
const SLOW_FEATURES: [Feature; 3] = [Feature::Regions, Feature::Damage, Feature::Rollback];

/// The clients that choose their quorums. In regions, four of them use only `local`.
const WEAK_CLIENTS: usize = 3;
const REGIONAL_CLIENTS: usize = 6;

/// The features that all runs have, and those that none has. The seed decides on the others.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Swarm {
    with: Features,
    without: Features,
}

impl Swarm {
    /// # Errors
    /// Why no run can be like this.
    pub fn new(with: Features, without: Features) -> Result<Swarm, String> {
        if let Some(feature) = with.iter().find(|feature| without.has(*feature)) {
            return Err(format!("{feature} cannot be both on and off"));
        }
        if PORTS.iter().all(|port| without.has(*port)) {
            return Err("the Redis clients need single-port or cluster-port".to_owned());
        }
        for (one, other) in all_pairs().filter(|pair| with.has(pair.0) && with.has(pair.1)) {
            if let Some(reason) = exclusion(one, other) {
                return Err(format!("{one} cannot be combined with {other}: {reason}"));
            }
        }
        Ok(Swarm { with, without })
    }

    /// Every run has these features and no others, so a new feature does not change it. They must
    /// include a port, and must not exclude each other.
    pub fn only(features: &[Feature]) -> Swarm {
        let others = Feature::ALL
            .iter()
            .filter(|other| !features.contains(other));
        Swarm {
            with: features.iter().copied().collect(),
            without: others.copied().collect(),
        }
    }

    /// The features of a seed.
    pub fn draw(self, seed: u64) -> Features {
        // A generator for each name, so that a new feature changes few of the other draws.
        let of_seed = Random::new(seed).part("swarm", 0);
        let lots = Feature::ALL.iter().map(|&feature| {
            let mut random = of_seed.part(feature.name(), 0);
            (random.bits(), random.below(100), feature)
        });
        // Of two features that exclude each other, the one with the lower rank stays.
        let mut lots: Vec<_> = lots.collect();
        lots.sort_unstable();
        let mut drawn = self.with;
        for &(_, lot, feature) in &lots {
            if lot < feature.percent() && self.may_add(drawn, feature) {
                drawn.insert(feature);
            }
        }
        let ranked = lots.iter().map(|&(_, _, feature)| feature);
        let mut ports = ranked.filter(|port| PORTS.contains(port) && self.may_add(drawn, *port));
        if !PORTS.iter().any(|port| drawn.has(*port))
            && let Some(port) = ports.next()
        {
            drawn.insert(port);
        }
        drawn
    }

    fn may_add(self, drawn: Features, feature: Feature) -> bool {
        let is_excluded = |other| exclusion(feature, other).is_some();
        !self.without.has(feature) && !drawn.iter().any(is_excluded)
    }

    /// Whether some seed can have both features.
    fn can_draw(self, one: Feature, other: Feature) -> bool {
        self.may_add(self.with, one)
            && self.may_add(self.with, other)
            && exclusion(one, other).is_none()
    }
}

/// The settings of a run with these features. `given` says what is recorded, and which faults stay.
pub(crate) fn settings(features: Features, random: &Random, given: &Settings) -> Settings {
    let slow = SLOW_FEATURES.iter().filter(|slow| features.has(**slow));
    let clients = if features.has(Feature::Regions) {
        REGIONAL_CLIENTS
    } else {
        WEAK_CLIENTS
    };
    Settings {
        is_resp: true,
        votes: Some(true),
        trial: Some(Trial::RandomFaults),
        clients,
        workload: Some(Workload::Anybody),
        faults_ns: FAULTS_NS + slow.count() as u64 * SLOW_FEATURE_NS,
        long_fault: Some(LongFault::None),
        faults: Some(small_faults(features, random)),
        is_birth_hard: false,
        has_damage: Some(features.has_repair() && !cluster::has_lone_copies(features)),
        has_rollback: features.has(Feature::Rollback),
        has_mixed_cache: features.has(Feature::MixedCache),
        has_volatile_cache: features.has(Feature::VolatileCache),
        backups: Some(features.has(Feature::Backups)),
        has_followers: features.has(Feature::Deltas),
        recipe: features.has(Feature::Recipes).then_some(Destroyed::Drawn),
        ..given.clone()
    }
}

fn small_faults(features: Features, random: &Random) -> FaultConfig {
    let mut drawn = FaultConfig::draw(&mut random.part("rates", 0));
    if features.has(Feature::UnequalLimits) {
        // The clients of the core take a refused value for a bug. The probes write larger ones.
        drawn.huge_value_bytes_max =
            (drawn.huge_value_bytes_max).min(LOW_VALUE_BYTES_MAX as u64 / 2);
    }
    if features.has(Feature::PacketFaults) {
        return drawn;
    }
    FaultConfig {
        hot_key_ppm: drawn.hot_key_ppm,
        huge_value_ppm: drawn.huge_value_ppm,
        huge_value_bytes_max: drawn.huge_value_bytes_max,
        ..FaultConfig::none()
    }
}

impl Feature {
    /// Whether the counters of a run show that it had this feature.
    pub fn has_occurred(self, report: &Report) -> bool {
        let is_counted = |name: &&str| {
            let counts = [&report.faults, &report.reached];
            counts.iter().any(|counts| counts.0.get(name) > Some(&0))
        };
        self.evidence().iter().any(is_counted)
    }
}

impl Features {
    /// The features that the counters of a run show.
    pub fn of_run(report: &Report) -> Features {
        let all = Feature::ALL.iter().copied();
        all.filter(|feature| feature.has_occurred(report)).collect()
    }
}
