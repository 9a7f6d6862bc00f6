//! Runs the planted bugs: for each, how many seeds it takes until an invariant breaks.
//!
//! A seed counts only if it passes without the bug, so that nothing else is mistaken for it.

mod scenarios;

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use mds_mutations::{Mutation, is_on, switch};

use crate::runs::progress::LinkTrial;
use crate::runs::recipes::Destroyed;
use crate::runs::run::{Settings, run};
use crate::runs::swarm::Swarm;
use crate::world::faults::{FaultConfig, LongFault, Schedule};
use crate::world::feature::Feature;
use crate::world::regions::RegionTrial;
use crate::world::rings::RingConfig;

/// The command that runs a simulator with planted bugs.
pub const CARGO_RUN: &str = "cargo run --release -p mds-sim --features mds-types/mutations";

/// The budget of a search. After a change that gives every seed another run, it misses a bug that
/// one seed in twenty catches with a probability of 5 in 10^23.
pub const SEARCH_SEEDS: u64 = 1_000;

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

/// How the runs of a bug are made.
pub fn settings_for(mutation: Mutation) -> Settings {
    let with_backups = |settings| Settings {
        backups: Some(true),
        ..settings
    };
    let with_only = |features: &[Feature]| Settings::of_swarm(Swarm::only(features));
    match mutation {
        Mutation::FloorIgnored => scenarios::slow_clocks_out_of_sight(),
        Mutation::CopyAccepted => scenarios::old_copy_restored(),
        Mutation::FreshOnRing => scenarios::directory_wiped(),
        Mutation::EpochInOrder => scenarios::epochs_heard_late(),
        Mutation::VoteNotSynced => scenarios::power_lost_in_elections(),
        Mutation::SegmentDroppedFirst => scenarios::power_lost_in_flushes(),
        Mutation::FailureIsNotFound => scenarios::two_disks_unreadable(),
        Mutation::StaleRingServed | Mutation::VerifiedAcrossTopologies => {
            scenarios::ring_changes_beside_a_late_node()
        }
        Mutation::RestampBlind => scenarios::streams_reset(),
        Mutation::PipelinedReadsRace => scenarios::late_reads(),
        Mutation::PromisePassed
        | Mutation::PromiseForgotten
        | Mutation::NothingReserved
        | Mutation::NewerCounts
        | Mutation::NewerCountsForRead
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
        | Mutation::GapIgnored
        | Mutation::EarlyRecordMerged
        | Mutation::GapCountsAsConsistent
        | Mutation::PendingFlagIgnored
        | Mutation::ResentRunsAgain
        | Mutation::WeakWritePassesSequencer => Settings::resp(),
        Mutation::FrontOnMachineClock => scenarios::one_clock_far_behind(),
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
        Mutation::GapEvicts => scenarios::mixed_cache(),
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
        | Mutation::DeltaWithoutIndex
        | Mutation::DeltaSinceWatermark
        | Mutation::DroppedRowsUnnoticed
        | Mutation::GreatestForgotten
        | Mutation::DeltaLacksPending
        | Mutation::PendingCountsAsStored
        | Mutation::DeltaIgnoresFlush => Settings {
            votes: Some(true),
            has_followers: true,
            ..Settings::default()
        },
        Mutation::MinorityKeyClosed
        | Mutation::DeltaKeepsNewer
        | Mutation::PendingKeyClosed
        | Mutation::PositionBeforeStore
        | Mutation::PositionWithoutMember => scenarios::undisturbed_followers(),
        Mutation::LocalCountsAnyRegion | Mutation::LocalReadUnrepaired => {
            Settings::default().in_regions(RegionTrial::RandomFaults)
        }
        // Without faults, far more commands succeed, and a run is short.
        Mutation::DatabaseReadsLocal => Settings {
            schedule: Some(Schedule::new()),
            faults: Some(FaultConfig::none()),
            ..Settings::resp().in_regions(RegionTrial::RandomFaults)
        },
        Mutation::VotersIgnoreRegions => scenarios::quiet_regions(),
        Mutation::EachIsCount
        | Mutation::RelayAcksForAll
        | Mutation::SilentRelayAwaited
        | Mutation::RelayedAndSent
        | Mutation::UnchosenRecordSkipped
        | Mutation::ReunionClosesAtOnce => Settings::default().in_regions(RegionTrial::CutOff),
        Mutation::StallsForgotten | Mutation::SmallPingsSuffice => {
            scenarios::sick_links(LinkTrial::Loss)
        }
        Mutation::RateIgnored | Mutation::PublisherUnthrottled => {
            scenarios::sick_links(LinkTrial::Flood)
        }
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
        _ => Settings::default(),
    }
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
