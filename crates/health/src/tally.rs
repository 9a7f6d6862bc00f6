//! Whether the replicas of one partition form a quorum, counted as a coordinator counts them
//! (`dynamo/src/rings/demand.rs`).
//!
//! **Invariants**
//!
//! 1. `local` is judged for the regions in which some node still coordinates requests. Without such
//!    a region it is a majority of all replicas.
//! 2. After `reform`, a quorum is at most all replicas that are left.

use mds_types::limits::REGIONS_MAX;
use mds_types::quorums::majority;
use mds_types::{ClusterConfig, Quorum};

use crate::layout::Service;

/// Whether replicas are needed to answer reads or to store writes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Work {
    Reads,
    Writes,
}

/// Some replicas of a partition.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Count {
    pub(crate) placed: usize,
    /// Those that `reform` has not given up.
    left: usize,
    readers: usize,
    pub(crate) writers: usize,
}

impl Count {
    fn doing(self, work: Work) -> usize {
        match work {
            Work::Reads => self.readers,
            Work::Writes => self.writers,
        }
    }

    fn has_majority(self, work: Work) -> bool {
        let voting = match self.left > self.placed / 2 {
            true => self.placed,
            false => self.left,
        };
        voting == 0 || self.doing(work) > voting / 2
    }
}

/// The replicas of a partition in one ring.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tally<'a> {
    config: &'a ClusterConfig,
    is_reformed: bool,
    pub(crate) all: Count,
    /// In the order of the regions that N names.
    regions: [Count; REGIONS_MAX],
    /// The nodes of each of these regions that serve, whether or not they hold this partition.
    coordinators: [usize; REGIONS_MAX],
}

impl<'a> Tally<'a> {
    pub(crate) fn new(
        config: &'a ClusterConfig,
        is_reformed: bool,
        coordinators: [usize; REGIONS_MAX],
    ) -> Tally<'a> {
        Tally {
            config,
            is_reformed,
            all: Count::default(),
            regions: Default::default(),
            coordinators,
        }
    }

    fn change(&mut self, region: Option<usize>, change: impl Fn(&mut Count)) {
        change(&mut self.all);
        if let Some(region) = region {
            change(&mut self.regions[region]);
        }
    }

    pub(crate) fn add(&mut self, region: Option<usize>, does: Service, is_lost: bool) {
        self.change(region, |count| {
            count.placed += 1;
            count.left += usize::from(!is_lost);
            count.readers += usize::from(does.reads);
            count.writers += usize::from(does.writes);
        });
    }

    /// The same replicas, if one that was added stops.
    pub(crate) fn without(mut self, region: Option<usize>, does: Service) -> Tally<'a> {
        self.change(region, |count| {
            count.readers -= usize::from(does.reads);
            count.writers -= usize::from(does.writes);
        });
        if let Some(region) = region {
            self.coordinators[region] -= usize::from(does.reads);
        }
        self
    }

    pub(crate) fn meets(&self, quorum: Quorum, work: Work) -> bool {
        let regions = self.regions.iter().zip(self.coordinators);
        let regions = regions.filter(|(count, _)| count.left > 0);
        let mut judged = regions
            .filter(|(_, coordinators)| quorum == Quorum::Each || *coordinators > 0)
            .peekable();
        if quorum.count().is_none() && judged.peek().is_some() {
            return judged.all(|(count, _)| count.has_majority(work));
        }
        let wanted = usize::from(quorum.count().unwrap_or(majority(self.config.replicas)));
        let needed = match self.is_reformed {
            true => wanted.min(self.all.left.max(1)),
            false => wanted,
        };
        self.all.doing(work) >= needed
    }

    pub(crate) fn has_majority(&self, work: Work) -> bool {
        self.meets(Quorum::Count(majority(self.config.replicas)), work)
    }

    /// The result of a Paxos round or of a sequencer's batch needs a majority, and W.
    pub(crate) fn can_decide(&self) -> bool {
        let w = self.config.w();
        self.has_majority(Work::Writes) && (w == Quorum::Local || self.meets(w, Work::Writes))
    }

    /// A snapshot needs a majority, and has to meet every write quorum.
    pub(crate) fn can_snapshot(&self) -> bool {
        let (n, w) = (self.config.replicas, self.config.write_quorum);
        let count = (n / 2).max(n.saturating_sub(w)) + 1;
        self.meets(Quorum::Count(count), Work::Reads)
            && (self.config.w() != Quorum::Local || self.meets(Quorum::Each, Work::Reads))
    }
}
