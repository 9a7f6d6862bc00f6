//! The reasons for which a failed check is no violation, and how often each may be needed.
//!
//! An exemption can hide a bug whose symptom it shares. Such a bug makes it frequent.
//!
//! **Invariants**
//!
//! 1. A use is a comparison that has failed or was left out, and not the fault that explains it.
//! 2. Counting changes nothing in a run.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;

/// So many runs may exceed an exemption's share, so that chance does not fail a small batch.
const SPARE_RUNS: u64 = 5;

/// Why a failed check is no violation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Exemption {
    /// A read misses a write with W = 1 whose only copy was lost.
    LoneCopyLost,
    /// A write is on fewer than W replicas, because one lost its disk or was excluded.
    ReplicaLost,
    /// A key lacks its `local` or `w=1` write, after a replica was lost or damaged.
    WeakWriteLost,
    /// A node that is no replica of a key has an older record than was collected.
    FormerReplica,
    /// A replica that a ring change has excluded is behind the others.
    ExcludedReplica,
    /// Bit rot at the end of a log is taken for a torn write.
    TornTail,
    /// A node with a wrong clock misjudges an expiry, or stamps an overwrite too early.
    WrongClock,
    /// A value counts as expired, or an overwrite is older, after most clocks were wrong.
    DisputedTime,
    /// A tombstone stays behind an earlier one that is dated in the future.
    TombstoneHeldBack,
    /// A command of the Cluster port has an unknown outcome while a node dies.
    ProposerDied,
    /// A subscriber lacks the last messages of a node that has died.
    PublisherDied,
    /// A `local` request fails while a node of its region is two epochs behind.
    EpochLag,
    /// A blocked pop times out, because epochs are shorter than a Paxos round.
    ShortEpochs,
    /// The search for a serial order has reached its limit.
    UndecidedHistory,
    /// A backup overlaps too many unanswered writes to be checked.
    UndecidedBackup,
    /// Health is not well after the faults, and some defect has outlasted them.
    LastingDefect,
}

impl Exemption {
    /// The share of a batch's runs that may use it.
    fn percent_max(self) -> u64 {
        match self {
            Self::ShortEpochs => 5,
            // A fault has to meet a certain request.
            Self::LoneCopyLost
            | Self::ReplicaLost
            | Self::WeakWriteLost
            | Self::FormerReplica
            | Self::TornTail
            | Self::TombstoneHeldBack
            | Self::ProposerDied
            | Self::EpochLag
            | Self::UndecidedHistory => 10,
            // A fault is often enough.
            Self::ExcludedReplica | Self::WrongClock | Self::PublisherDied => 30,
            // Some presets need these in a sixth to a third of their runs.
            Self::DisputedTime | Self::LastingDefect | Self::UndecidedBackup => 60,
        }
    }
}

/// How often one run has used each exemption.
#[derive(Default)]
pub(crate) struct Exemptions(RefCell<BTreeMap<Exemption, u64>>);

impl Exemptions {
    pub(crate) fn grant(&self, exemption: Exemption) {
        *self.0.borrow_mut().entry(exemption).or_default() += 1;
    }

    /// Grants an exemption if its reason holds. Returns whether it does.
    pub(crate) fn grant_if(&self, exemption: Exemption, reason_holds: bool) -> bool {
        if reason_holds {
            self.grant(exemption);
        }
        reason_holds
    }

    pub(crate) fn uses(&self) -> BTreeMap<Exemption, u64> {
        self.0.borrow().clone()
    }
}

/// The exemptions that a batch of runs has used.
#[derive(Clone, Debug, Default)]
pub struct ExemptionTally {
    runs: u64,
    usage: BTreeMap<Exemption, Usage>,
}

#[derive(Clone, Copy, Debug)]
struct Usage {
    runs: u64,
    uses: u64,
    first_seed: u64,
}

impl ExemptionTally {
    pub(crate) fn add(&mut self, seed: u64, uses: &BTreeMap<Exemption, u64>) {
        self.runs += 1;
        for (exemption, uses) in uses {
            let usage = self.usage.entry(*exemption).or_insert(Usage {
                runs: 0,
                uses: 0,
                first_seed: seed,
            });
            usage.runs += 1;
            usage.uses += uses;
        }
    }

    /// The exemptions that more runs have used than their reasons explain.
    pub fn overused(&self) -> Vec<Exemption> {
        (self.usage.iter())
            .filter(|(exemption, usage)| usage.runs > self.runs_max(**exemption))
            .map(|(exemption, _)| *exemption)
            .collect()
    }

    fn runs_max(&self, exemption: Exemption) -> u64 {
        self.runs * exemption.percent_max() / 100 + SPARE_RUNS
    }
}

impl fmt::Display for ExemptionTally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (exemption, usage) in &self.usage {
            writeln!(
                f,
                "exemption {exemption:?}: runs {} (limit {}), uses {}, first seed {}",
                usage.runs,
                self.runs_max(*exemption),
                usage.uses,
                usage.first_seed
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_fails_if_too_many_of_its_runs_use_an_exemption() {
        let overused = |runs: u64, runs_with_lag: u64| {
            let mut tally = ExemptionTally::default();
            for seed in 0..runs {
                let exemptions = Exemptions::default();
                exemptions.grant_if(Exemption::EpochLag, seed < runs_with_lag);
                tally.add(seed, &exemptions.uses());
            }
            tally.overused()
        };
        assert_eq!(overused(3, 3), []);
        assert_eq!(overused(1_000, 20), []);
        assert_eq!(overused(1_000, 500), [Exemption::EpochLag]);
    }
}
