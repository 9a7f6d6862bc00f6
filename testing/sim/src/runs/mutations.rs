//! Runs the planted bugs: for each, how many seeds it takes until an invariant breaks.
//!
//! A seed counts only if it passes without the bug, so that nothing else is mistaken for it.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Mutex, PoisonError};

use mds_mutations::{Mutation, is_on, switch};

use crate::runs::recipes::Destroyed;
use crate::runs::run::{Settings, run};
use crate::runs::swarm::Swarm;
use crate::world::deployment::Trial;
use crate::world::faults::{Action, FaultConfig, LongFault, SECOND_NS, Schedule, Traffic, around};
use crate::world::feature::Feature;
use crate::world::regions::RegionTrial;
use crate::world::rings::RingConfig;

/// The command that runs a simulator with planted bugs.
pub const CARGO_RUN: &str = "cargo run --release -p mds-sim --features mds-types/mutations";

/// What became of one planted bug.
#[derive(Clone, Debug)]
pub struct Caught {
    /// The bug.
    pub mutation: Mutation,
    /// The seed that caught it, and the invariant that it broke.
    pub by: Option<(u64, &'static str)>,
    /// Seeds that were run with it.
    pub seeds: u64,
}

/// The bug of this name.
///
/// # Errors
/// There is none. The text lists all names.
pub fn named(name: &str) -> Result<Mutation, String> {
    let names: Vec<_> = Mutation::ALL.iter().map(|it| format!("{it:?}")).collect();
    let place = names.iter().position(|it| it == name);
    let unknown = || {
        format!(
            "unknown planted bug {name}; choose from {}",
            names.join(", ")
        )
    };
    place.map(|place| Mutation::ALL[place]).ok_or_else(unknown)
}

/// The bug that is switched on for this thread.
pub(crate) fn switched_on() -> Option<Mutation> {
    Mutation::ALL.iter().copied().find(|it| is_on(*it))
}

/// How the runs of a bug are made. Those of the changes of the ring are drawn with such changes.
pub fn settings_for(mutation: Mutation) -> Settings {
    let is_of_rings = matches!(
        mutation,
        Mutation::UnionQuorum
            | Mutation::StageWithoutAcks
            | Mutation::StaleRingServed
            | Mutation::VerifiedAcrossTopologies
    );
    let with_backups = |settings| Settings {
        backups: Some(true),
        ..settings
    };
    let with_only = |features: &[Feature]| Settings::of_swarm(Swarm::only(features));
    match mutation {
        Mutation::FloorIgnored => Settings {
            schedule: Some(slow_clocks_out_of_sight()),
            faults_ns: SLOW_CLOCK_EVERY_NS * SLOW_CLOCKS as u64,
            ..Settings::default()
        },
        Mutation::PromisePassed
        | Mutation::PromiseForgotten
        | Mutation::NothingReserved
        | Mutation::NewerCounts
        | Mutation::NewerCountsForRead
        | Mutation::RestampBlind
        | Mutation::SideForgotten
        | Mutation::BuiltUponForgotten
        | Mutation::MinorityIgnored
        | Mutation::UnmetNotStored
        | Mutation::PlainPassesTie
        | Mutation::OneKeyPassesTie
        | Mutation::SideSpreadsTied
        | Mutation::TieForgotten
        | Mutation::BatchTorn
        | Mutation::OnlyWrittenStored
        | Mutation::TieEndsAtStore
        | Mutation::ReleaseForgetsPromise
        | Mutation::SecondRunCounts
        | Mutation::EmptiedStays => Settings {
            votes: Some(true),
            ..Settings::default()
        },
        Mutation::FateByFirstKey
        | Mutation::PipelinedWritesRace
        | Mutation::PipelinedReadsRace
        | Mutation::GapIgnored
        | Mutation::EarlyRecordMerged
        | Mutation::GapCountsAsConsistent
        | Mutation::PendingFlagIgnored
        | Mutation::ResentRunsAgain
        | Mutation::WeakWritePassesSequencer => Settings::resp(),
        Mutation::FrontOnMachineClock => Settings {
            schedule: Some(one_clock_far_behind()),
            faults: Some(FaultConfig::none()),
            ..Settings::resp()
        },
        Mutation::DamagedFrameSkipped | Mutation::SwapBeforeMark | Mutation::RefillCountsEarly => {
            Settings::default().damaging()
        }
        Mutation::RollbackUnnoticed => Settings {
            has_rollback: true,
            ..Settings::resp().damaging()
        },
        Mutation::FieldExpiryEvicts | Mutation::VolatileEvictsAll => Settings {
            has_volatile_cache: true,
            ..Settings::resp()
        },
        Mutation::GapEvicts => Settings {
            has_mixed_cache: true,
            ..Settings::resp()
        },
        // The two nodes that are kept apart are then the other replicas of every partition.
        Mutation::RefillFromOneSource => Settings {
            nodes: Some(3),
            rings: Some(RingConfig::none()),
            ..Settings::resp().damaging()
        },
        Mutation::CutOfStreamingReplica => with_backups(Settings::default().damaging()),
        Mutation::HoldUnconfirmed
        | Mutation::StoresWhileHeld
        | Mutation::CutOfOneRing
        | Mutation::IncrementLacksDeletion
        | Mutation::PruneTakesSharedFile
        | Mutation::CutDropsTombstones => with_backups(Settings {
            votes: Some(true),
            ..Settings::default()
        }),
        Mutation::CutOfMinority
        | Mutation::EnginePinnedFirst
        | Mutation::CutReadsStore
        | Mutation::CutSkipsIntents
        | Mutation::CutLacksHead
        | Mutation::CutsMixed
        | Mutation::ManifestFirst
        | Mutation::MarkerWrittenApart
        | Mutation::SweepWhileLoading
        | Mutation::ExpiryWhileLoading
        | Mutation::LoadKeepsOldEpochs => with_backups(Settings::resp()),
        Mutation::DeltaOfOneMember
        | Mutation::DeltaReadsListersOnly
        | Mutation::DeltaKeepsNewer
        | Mutation::DeltaWithoutIndex
        | Mutation::DeltaSinceWatermark
        | Mutation::DroppedRowsUnnoticed
        | Mutation::MinorityKeyClosed
        | Mutation::GreatestForgotten
        | Mutation::DeltaLacksPending
        | Mutation::PendingCountsAsStored
        | Mutation::DeltaIgnoresFlush
        | Mutation::PositionBeforeStore => Settings {
            votes: Some(true),
            has_followers: true,
            ..Settings::default()
        },
        // These need a write that the followers' node sees without being its replica. Other faults
        // leave too few deltas for that.
        Mutation::PendingKeyClosed | Mutation::PositionWithoutMember => Settings {
            nodes: Some(5),
            schedule: Some(Schedule::new()),
            faults: Some(FaultConfig::none()),
            votes: Some(true),
            has_followers: true,
            ..Settings::default()
        },
        Mutation::LocalCountsAnyRegion | Mutation::LocalReadUnrepaired => {
            Settings::default().in_regions(RegionTrial::RandomFaults)
        }
        // Without faults, far more commands succeed, and a run is short.
        Mutation::DatabaseReadsLocal | Mutation::VotersIgnoreRegions => Settings {
            schedule: Some(Schedule::new()),
            faults: Some(FaultConfig::none()),
            ..Settings::resp().in_regions(RegionTrial::RandomFaults)
        },
        Mutation::EachIsCount
        | Mutation::RelayAcksForAll
        | Mutation::SilentRelayAwaited
        | Mutation::RelayedAndSent
        | Mutation::UnchosenRecordSkipped
        | Mutation::ReunionClosesAtOnce => Settings::default().in_regions(RegionTrial::CutOff),
        Mutation::StallsForgotten
        | Mutation::SmallPingsSuffice
        | Mutation::RateIgnored
        | Mutation::PublisherUnthrottled => Settings::drawn(Trial::OneSickNode),
        Mutation::LinkKeepsFlushedKeys => with_only(&[Feature::SinglePort, Feature::RedisReplica]),
        Mutation::StalledBackupIsWell => with_only(&[Feature::SinglePort, Feature::StalledBackup]),
        Mutation::ClosedKeyspaceIsWell => {
            with_only(&[Feature::SinglePort, Feature::ClusterPort, Feature::Import])
        }
        Mutation::LostMessagesUnreported => {
            with_only(&[Feature::SinglePort, Feature::PubSub, Feature::Partitions])
        }
        Mutation::IndexKeepsOldTerms
        | Mutation::IndexIgnoresExpiry
        | Mutation::UnbuiltIndexMissesWrites
        | Mutation::PlainWriteSkipsIndex => with_only(&[
            Feature::OneNode,
            Feature::SinglePort,
            Feature::Search,
            Feature::Expiry,
        ]),
        Mutation::TakeoverForgetsIndexes => {
            with_only(&[Feature::SinglePort, Feature::Search, Feature::Crashes])
        }
        Mutation::RoundsAwaitExcluded => Settings::resp()
            .in_regions(RegionTrial::RandomFaults)
            .only_destroying(Destroyed::Drawn),
        Mutation::SilentNodeIsWell => Settings::checking_health(),
        Mutation::FullRepairUnconfirmed => Settings {
            votes: Some(true),
            long_fault: Some(LongFault::ABSENCE),
            ..Settings::default()
        },
        // Where last write wins, a single node with a wrong clock does harm.
        Mutation::WrongClockBelieved => Settings {
            votes: Some(false),
            ..Settings::default()
        },
        _ if is_of_rings => Settings {
            rings: None,
            ..Settings::default()
        },
        _ => Settings::default(),
    }
}

/// How often a clock goes wrong where nobody hears of it, and how far apart, nanoseconds.
const SLOW_CLOCKS: usize = 3;
const SLOW_CLOCK_EVERY_NS: u64 = 15 * SECOND_NS;

/// A floor follows the slowest clock that the leader has heard of lately. So only who was cut off
/// for long, with a clock that went back meanwhile, may know of an epoch the floor of which lies
/// ahead of its own time, and must not stamp below it. That is too rare to wait for: the schedule
/// is written by hand. The seed draws all the rest.
fn slow_clocks_out_of_sight() -> Schedule {
    let episode = |number: usize| {
        let node = number % 3;
        let at_ns = number as u64 * SLOW_CLOCK_EVERY_NS;
        let cut = Action::Cut {
            name: "node cut off",
            traffic: Traffic::Everything,
            pairs: around(node, 5),
            for_ns: 11 * SECOND_NS,
        };
        let jump = Action::ClockJump {
            node,
            by_us: -2_500_000,
            for_ns: 14 * SECOND_NS,
        };
        [(at_ns, cut), (at_ns, jump)]
    };
    (0..SLOW_CLOCKS).flat_map(episode).collect()
}

/// Drawn faults have such a clock too rarely for a short search.
fn one_clock_far_behind() -> Schedule {
    let jump = Action::ClockJump {
        node: 0,
        by_us: -3_600_000_000,
        for_ns: Settings::resp().faults_ns,
    };
    vec![(0, jump)]
}

/// Searches for seeds that catch bugs. Threads can share it.
#[derive(Default)]
pub struct Hunter {
    /// Seeds that pass without a bug, with their settings as text. Many bugs share such a run.
    passing: Mutex<BTreeSet<(u64, String)>>,
}

impl Hunter {
    /// Tries these seeds in turn, until one catches the bug.
    pub fn hunt(&self, mutation: Mutation, seeds: impl IntoIterator<Item = u64>) -> Caught {
        let settings = settings_for(mutation);
        let mut caught = Caught {
            mutation,
            by: None,
            seeds: 0,
        };
        for seed in seeds {
            switch(Some(mutation));
            let report = run(seed, &settings);
            switch(None);
            caught.seeds += 1;
            if let Some(violation) = report.violations.first()
                && self.passes(seed, &settings)
            {
                caught.by = Some((seed, violation.invariant));
                break;
            }
        }
        caught
    }

    fn passes(&self, seed: u64, settings: &Settings) -> bool {
        let passing = || self.passing.lock().unwrap_or_else(PoisonError::into_inner);
        let key = (seed, format!("{settings:?}"));
        let is_known = passing().contains(&key);
        let passes = is_known || run(seed, settings).violations.is_empty();
        if passes {
            passing().insert(key);
        }
        passes
    }
}

/// Bugs that the simulator catches, each with a seed that does.
pub struct Recorded(Vec<(Mutation, Option<u64>)>);

impl Recorded {
    /// The file, from the directory of this crate.
    pub const FILE: &str = "planted_bugs.txt";

    /// Parses the file: on each line a name, and a seed once it is recorded.
    ///
    /// # Errors
    /// A line names no bug, or its seed is no number.
    pub fn parse(text: &str) -> Result<Recorded, String> {
        let entry = |line: &str| {
            let mut words = line.split_whitespace();
            let bug = named(words.next().unwrap_or_default())?;
            let seed = words.next().map(str::parse).transpose();
            Ok((bug, seed.map_err(|error| format!("{line}: {error}"))?))
        };
        let lines = text.lines().filter(|line| !line.starts_with('#'));
        lines.map(entry).collect::<Result<_, _>>().map(Recorded)
    }

    /// The bugs, in the order of the file.
    pub fn bugs(&self) -> Vec<Mutation> {
        self.0.iter().map(|(bug, _)| *bug).collect()
    }

    /// The recorded seed of a bug.
    pub fn seed(&self, bug: Mutation) -> Option<u64> {
        self.0.iter().find(|it| it.0 == bug)?.1
    }

    /// Records the seed of a bug, and adds the bug if it is new.
    pub fn set(&mut self, bug: Mutation, seed: u64) {
        match self.0.iter_mut().find(|it| it.0 == bug) {
            Some(entry) => entry.1 = Some(seed),
            None => self.0.push((bug, Some(seed))),
        }
    }
}

impl fmt::Display for Recorded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "# Planted bugs, each with a seed that catches it. Those without a test must be here."
        )?;
        writeln!(
            f,
            "# To record the seeds again, or to add a bug with --bug NAME:"
        )?;
        writeln!(f, "# {CARGO_RUN} -- mutations --record")?;
        self.0.iter().try_for_each(|(bug, seed)| match seed {
            Some(seed) => writeln!(f, "{bug:?} {seed}"),
            None => writeln!(f, "{bug:?}"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recorded_seeds_are_read_back() {
        let mut recorded = Recorded::parse("# Seeds.\nHintCounts 3\nUnionQuorum\n").unwrap();
        recorded.set(Mutation::HintCounts, 4);
        recorded.set(Mutation::BatchTorn, 5);
        let read = Recorded::parse(&recorded.to_string()).unwrap();
        let seeds: Vec<_> = read.bugs().into_iter().map(|bug| read.seed(bug)).collect();
        assert_eq!(seeds, [Some(4), None, Some(5)]);
        assert!(Recorded::parse("NoSuchBug 1").is_err());
        assert!(Recorded::parse("HintCounts x").is_err());
    }
}
