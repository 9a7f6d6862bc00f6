//! The regions of a run, the distances between them, and what happens to a region as a whole.

use std::ops::Range;

use mds_cluster::{Quorums, RingMode};
use mds_types::{Quorum, Replication};

use super::RegionTrial;
use crate::random::Random;
use crate::world::faults::{Action, SECOND_NS, Schedule, Traffic};
use crate::world::rings::{RingAct, RingConfig};

pub(crate) const NAMES: [&str; 3] = ["us", "eu", "asia"];

/// The nodes and the replicas of each region. A region without replicas only votes in Raft.
type Shape = &'static [(usize, u8)];

const SHAPES: [Shape; 9] = [
    &[(3, 3), (3, 3)],
    &[(3, 3), (3, 3)],
    &[(3, 3), (2, 2)],
    &[(4, 3), (3, 3)],
    &[(1, 1), (1, 1), (1, 1)],
    &[(2, 2), (2, 2), (2, 1)],
    &[(3, 3), (2, 2), (1, 1)],
    &[(3, 3), (3, 3), (1, 1)],
    &[(3, 3), (2, 2), (1, 0)],
];

const SHAPES_WITH_TWO_REPLICAS: [Shape; 4] = [
    &[(1, 1), (1, 1)],
    &[(1, 1), (1, 1), (1, 0)],
    &[(2, 1), (2, 1)],
    &[(2, 1), (2, 1), (1, 0)],
];

/// Round trips between two regions, milliseconds.
const ROUND_TRIPS_MS: [u64; 6] = [20, 70, 70, 150, 220, 400];

/// The cluster's R and W. None is a majority of all replicas.
const DEFAULTS: [(Option<Quorum>, Option<Quorum>); 5] = [
    (Some(Quorum::Local), Some(Quorum::Local)),
    (Some(Quorum::Local), Some(Quorum::Local)),
    (Some(Quorum::Local), Some(Quorum::Each)),
    (None, None),
    (None, None),
];

/// A ring change leaves at least this N. With fewer replicas, every majority is all of them.
const REPLICAS_MIN: u8 = 3;

/// An epoch lasts at least this long, and at least two round trips.
const EPOCH_MS_MIN: u64 = 300;

/// No region is cut off in one of so many runs with random faults.
const UNCUT_ONE_IN: u64 = 3;

/// A change of the regions is aborted in one of so many cases.
const ABORT_ONE_IN: u64 = 5;

/// The nodes of a region get their links back within this time of each other.
pub(crate) const RETURN_NS_MAX: u64 = 3 * SECOND_NS;

/// What happens to the last region.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Change {
    None,
    Added,
    Removed,
}

/// A forwarded Paxos round takes a round trip each for the prepare, the provisional answer and the
/// accept.
const FORWARDED_ROUND_TRIPS: u64 = 3;

/// A cluster in several regions. Its machines are numbered region by region.
#[derive(Clone, Debug)]
pub(crate) struct Layout {
    pub(crate) shape: Shape,
    /// For each pair of regions, milliseconds.
    pub(crate) round_trips_ms: Vec<(usize, usize, u64)>,
    pub(crate) defaults: (Option<Quorum>, Option<Quorum>),
    pub(crate) change: Change,
    pub(crate) epoch_ms: u64,
}

impl Layout {
    pub(crate) fn draw(random: &Random, trial: RegionTrial) -> Layout {
        Layout::draw_among(&SHAPES, random, trial)
    }

    /// Two regions have one replica each.
    pub(crate) fn draw_with_two_replicas(random: &Random) -> Layout {
        Layout::draw_among(&SHAPES_WITH_TWO_REPLICAS, random, RegionTrial::RandomFaults)
    }

    fn draw_among(shapes: &[Shape], random: &Random, trial: RegionTrial) -> Layout {
        let random = &mut random.part("regions", 0);
        let shape = shapes[random.index(shapes.len())];
        let pairs = (0..shape.len()).flat_map(|one| (0..one).map(move |other| (one, other)));
        let round_trips_ms = pairs
            .map(|(one, other)| {
                (
                    one,
                    other,
                    ROUND_TRIPS_MS[random.index(ROUND_TRIPS_MS.len())],
                )
            })
            .collect();
        let last = shape.len() - 1;
        let others: u8 = shape[..last].iter().map(|it| it.1).sum();
        let may_change =
            trial == RegionTrial::RandomFaults && others >= REPLICAS_MIN && shape[last].1 > 0;
        let change = [Change::None, Change::Added, Change::Removed][random.index(3)];
        let mut layout = Layout {
            shape,
            round_trips_ms,
            defaults: DEFAULTS[random.index(DEFAULTS.len())],
            change: if may_change { change } else { Change::None },
            epoch_ms: 0,
        };
        layout.epoch_ms = EPOCH_MS_MIN.max(2 * layout.farthest_ms()) + random.below(EPOCH_MS_MIN);
        layout
    }

    /// The nodes of each region that is neither added nor removed during the run.
    pub(crate) fn lasting_regions(&self) -> Vec<Range<usize>> {
        let count = self.shape.len() - usize::from(self.change != Change::None);
        (0..count).map(|region| self.nodes_of(region)).collect()
    }

    pub(crate) fn regions(&self) -> Range<usize> {
        0..self.shape.len()
    }

    /// The machines of a region.
    pub(crate) fn nodes_of(&self, region: usize) -> Range<usize> {
        let first = self.shape[..region].iter().map(|it| it.0).sum();
        first..first + self.shape[region].0
    }

    pub(crate) fn replicas_of(&self, region: usize) -> u8 {
        self.shape[region].1
    }

    /// Whether the last region is added or removed during the run.
    pub(crate) fn changes_regions(&self) -> bool {
        self.change != Change::None
    }

    pub(crate) fn is_local_by_default(&self) -> bool {
        self.defaults.0.is_some()
    }

    /// Whether some region has a single replica.
    pub(crate) fn has_lone_replica(&self) -> bool {
        self.shape.iter().any(|(_, replicas)| *replicas == 1)
    }

    pub(crate) fn nodes(&self) -> usize {
        self.shape.iter().map(|it| it.0).sum()
    }

    /// Whether an epoch may close before the accept of a forwarded Paxos round arrives. The round
    /// is then repeated, perhaps until its request has timed out.
    pub(crate) fn has_epochs_shorter_than_a_round(&self) -> bool {
        self.epoch_ms < FORWARDED_ROUND_TRIPS * self.farthest_ms()
    }

    /// The longest round trip, milliseconds.
    pub(crate) fn farthest_ms(&self) -> u64 {
        let all = self.round_trips_ms.iter();
        all.map(|it| it.2).max().unwrap_or(0)
    }

    /// The regions that the cluster is formed in: the first so many.
    pub(crate) fn founding_regions(&self) -> usize {
        self.shape.len() - usize::from(self.change == Change::Added)
    }

    pub(crate) fn founders(&self) -> usize {
        self.nodes_of(self.founding_regions() - 1).end
    }

    /// N, R and W with replicas in the first so many regions. A single region without `local` as a
    /// default is a cluster that does not count its replicas by region.
    pub(crate) fn quorums(&self, regions: usize) -> Quorums {
        let counts = NAMES.iter().zip(&self.shape[..regions]);
        let counts = counts.map(|(name, it)| ((*name).to_owned(), it.1));
        let n = match (regions, self.defaults) {
            (1, (None, None)) => Replication::Count(self.replicas_of(0)),
            _ => Replication::ByRegion(counts.filter(|it| it.1 > 0).collect()),
        };
        Quorums::new(n, self.defaults.0, self.defaults.1)
    }

    /// The administrator looks after the ring, and asks only for what [`Layout::adapt`] adds.
    pub(crate) fn rings(&self) -> RingConfig {
        RingConfig {
            is_looked_after: true,
            mode: RingMode::Operator,
            late: self.nodes() - self.founders(),
            acts: 0,
            abort_ppm: 0,
        }
    }

    /// Cuts a region off for so long. Its nodes get their links back one after another.
    pub(crate) fn cut(&self, region: usize, for_ns: u64, random: &mut Random) -> Vec<Action> {
        let inside = self.nodes_of(region);
        let cut = |node: usize| {
            let outside = (0..self.nodes()).filter(|other| !inside.contains(other));
            Action::Cut {
                name: "node cut off with its region",
                traffic: Traffic::Everything,
                pairs: outside.flat_map(|it| [(node, it), (it, node)]).collect(),
                for_ns: for_ns + random.below(RETURN_NS_MAX),
            }
        };
        inside.clone().map(cut).collect()
    }

    /// Adds what happens to whole regions to a schedule of random faults.
    pub(crate) fn adapt(&self, schedule: &mut Schedule, random: &mut Random, lasts_ns: u64) {
        // The only replica of a region may hold the only copy of a `local` write.
        if self.has_lone_replica() {
            schedule.retain(|it| !matches!(it.1, Action::Wipe { .. } | Action::RestoreCopy { .. }));
        }
        if random.below(UNCUT_ONE_IN) > 0 {
            let (region, at_ns) = (random.index(self.shape.len()), random.below(lasts_ns / 2));
            let cuts = self.cut(region, random.between(lasts_ns / 4, lasts_ns / 2), random);
            schedule.extend(cuts.into_iter().map(|cut| (at_ns, cut)));
        }
        let last = self.shape.len() - 1;
        let act = match self.change {
            Change::None => return,
            Change::Added => RingAct::Grow {
                quorums: self.quorums(last + 1),
            },
            Change::Removed => RingAct::RemoveRegion {
                region: NAMES[last],
                quorums: self.quorums(last),
            },
        };
        let at_ns = random.below(lasts_ns / 4);
        schedule.push((at_ns, Action::Ring(act)));
        if random.below(ABORT_ONE_IN) == 0 {
            let later_ns = at_ns + random.between(SECOND_NS, lasts_ns / 2);
            schedule.push((later_ns, Action::Ring(RingAct::Abort)));
        }
    }
}
