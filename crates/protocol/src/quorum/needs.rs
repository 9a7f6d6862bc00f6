//! What a request needs of one ring, or of two.

use std::fmt;

use mds_types::RingUse;
use mds_types::limits::{REGIONS_MAX, REPLICAS_MAX};
use mds_types::quorums::majority;

use super::ReplicaSet;

/// One of the two rings of a change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RingSide {
    /// The present ring.
    Current,
    /// The ring that it changes to.
    Next,
}

impl fmt::Display for RingSide {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            RingSide::Current => "the current ring",
            RingSide::Next => "the next ring",
        })
    }
}

/// A quorum in one replica set.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Need {
    /// How many of the replicas.
    pub needed: u8,
    /// The replica set of one ring, among the replicas of the request.
    pub replicas: ReplicaSet,
    /// The regions that need a majority of their own: for each of `replicas` in turn, the number of
    /// its region from 1, or 0. They are packed, because every request in flight has several needs.
    regions: u32,
    /// The ring has further replicas, which no longer count. They may have been part of an earlier
    /// quorum.
    has_absent: bool,
}

const REGION_BITS: usize = 3;
const _: () = assert!(REGIONS_MAX < 1 << REGION_BITS && REPLICAS_MAX as usize * REGION_BITS <= 32);

impl Need {
    /// Nothing: this ring is not asked.
    pub const NONE: Need = Need::of(0, ReplicaSet::EMPTY);

    /// Any `needed` of these replicas.
    #[inline]
    pub const fn of(needed: u8, replicas: ReplicaSet) -> Need {
        Need {
            needed,
            replicas,
            regions: 0,
            has_absent: false,
        }
    }

    /// All of the replicas that are left of a ring, because they are too few for its usual quorum.
    pub fn all_remaining(remaining: ReplicaSet) -> Need {
        Need {
            has_absent: true,
            ..Need::of(remaining.len(), remaining)
        }
    }

    /// This need, and also a majority in each of these regions. They are disjoint parts of its
    /// replicas.
    #[must_use]
    pub fn and_majorities(mut self, regions: impl IntoIterator<Item = ReplicaSet>) -> Need {
        let regions = regions.into_iter().filter(|it| !it.is_empty());
        let mut sum = 0;
        for (number, region) in (1..=REGIONS_MAX as u32).zip(regions) {
            sum += majority(region.len());
            for (place, _) in self.places().filter(|it| region.contains(it.1)) {
                self.regions |= number << (place * REGION_BITS);
            }
        }
        self.needed = self.needed.max(sum);
        self
    }

    /// Its replicas, each after its position among them.
    fn places(self) -> impl Iterator<Item = (usize, usize)> {
        (0..usize::from(REPLICAS_MAX)).zip(self.replicas.iter())
    }

    /// Its regions, each as a need of its own.
    fn regions(self) -> impl Iterator<Item = Need> {
        let number_at =
            move |at: usize| self.regions >> (at * REGION_BITS) & ((1 << REGION_BITS) - 1);
        (1..=REGIONS_MAX as u32).map_while(move |number| {
            let region = self.places().filter(|it| number_at(it.0) == number);
            let region: ReplicaSet = region.map(|it| it.1).collect();
            (!region.is_empty()).then(|| Need::of(majority(region.len()), region))
        })
    }

    /// What these replicas fail to meet: the first region that lacks its majority, or else the
    /// count.
    #[inline]
    fn unmet_part(&self, replicas: ReplicaSet) -> Option<Need> {
        let count = || Some(*self).filter(|it| it.got(replicas) < it.needed);
        self.unmet_region(replicas).or_else(count)
    }

    #[inline]
    fn unmet_region(&self, replicas: ReplicaSet) -> Option<Need> {
        #[cold]
        fn search(need: Need, replicas: ReplicaSet) -> Option<Need> {
            need.regions().find(|it| it.got(replicas) < it.needed)
        }
        (self.regions != 0).then(|| search(*self, replicas))?
    }

    /// Whether `replica` brings `replicas` closer to this need.
    pub fn is_helped_by(&self, replicas: ReplicaSet, replica: usize) -> bool {
        let mut parts = self.regions().chain([*self]);
        parts.any(|it| it.replicas.contains(replica) && it.got(replicas) < it.needed)
    }

    #[inline]
    fn got(&self, replicas: ReplicaSet) -> u8 {
        self.replicas.intersection(replicas).len()
    }

    #[inline]
    fn is_met_by(&self, replicas: ReplicaSet) -> bool {
        self.got(replicas) >= self.needed && self.unmet_region(replicas).is_none()
    }
}

/// Quorums in both rings. A ring that needs nothing is [`Need::NONE`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Needs {
    /// In the current ring.
    pub current: Need,
    /// In the next ring.
    pub next: Need,
}

/// How far one ring is from its quorum.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Shortfall {
    /// Which ring.
    pub ring: RingSide,
    /// The quorum.
    pub needed: u8,
    /// Replicas that count for it.
    pub got: u8,
    /// Replicas in the set.
    pub of: u8,
}

impl Needs {
    /// One ring: `needed` of the first `of` replicas.
    pub fn single(needed: u8, of: u8) -> Needs {
        let replicas = ReplicaSet::all(of);
        Needs {
            current: Need::of(needed, replicas),
            next: Need::NONE,
        }
    }

    /// Of the needs in each ring, those of the rings that a request uses.
    pub fn used(by: RingUse, current: Need, next: Need) -> Needs {
        Needs {
            current: if by.current { current } else { Need::NONE },
            next: if by.next { next } else { Need::NONE },
        }
    }

    /// Whether these replicas are a quorum in each ring.
    #[inline]
    pub fn are_met_by(&self, replicas: ReplicaSet) -> bool {
        self.current.is_met_by(replicas) && self.next.is_met_by(replicas)
    }

    /// Whether these replicas are a quorum in one of the rings that need any, or may have been one
    /// together with replicas that no longer count.
    pub fn is_any_met_by(&self, replicas: ReplicaSet) -> bool {
        let both = [&self.current, &self.next];
        let mut needs = both.into_iter().filter(|need| need.needed > 0);
        needs.any(|need| need.has_absent || need.is_met_by(replicas))
    }

    /// The first ring in which these replicas are no quorum.
    #[inline]
    pub fn unmet_by(&self, replicas: ReplicaSet) -> Option<Shortfall> {
        if !self.current.is_met_by(replicas) {
            Some(self.short(RingSide::Current, replicas))
        } else if !self.next.is_met_by(replicas) {
            Some(self.short(RingSide::Next, replicas))
        } else {
            None
        }
    }

    /// The ring that is furthest from its quorum with these replicas: for numbers that people read.
    pub fn shortfall(&self, replicas: ReplicaSet) -> Shortfall {
        let missing = |need: &Need| {
            let part = need.unmet_part(replicas);
            part.map_or(0, |part| part.needed - part.got(replicas))
        };
        let ring = match missing(&self.next) > missing(&self.current) || self.current == Need::NONE
        {
            true => RingSide::Next,
            false => RingSide::Current,
        };
        self.short(ring, replicas)
    }

    /// The replicas that could add what `replicas` lack: those of the regions without their
    /// majority, or else all of a ring without its quorum.
    pub fn lacking(&self, replicas: ReplicaSet) -> ReplicaSet {
        let [current, next] = [self.current, self.next].map(|need| {
            let Some(first) = need.unmet_part(replicas) else {
                return ReplicaSet::EMPTY;
            };
            if need.regions == 0 {
                return first.replicas;
            }
            let regions = need.regions().filter(|it| !it.is_met_by(replicas));
            regions.fold(first.replicas, |all, it| all.union(it.replicas))
        });
        current.union(next)
    }

    /// The replicas that count towards any of the quorums.
    pub fn replicas(&self) -> ReplicaSet {
        let [current, next] = [self.current, self.next].map(|need| match need.needed {
            0 => ReplicaSet::EMPTY,
            _ => need.replicas,
        });
        current.union(next)
    }

    fn short(&self, ring: RingSide, replicas: ReplicaSet) -> Shortfall {
        let need = match ring {
            RingSide::Current => self.current,
            RingSide::Next => self.next,
        };
        let need = need.unmet_part(replicas).unwrap_or(need);
        Shortfall {
            ring,
            needed: need.needed,
            got: need.got(replicas),
            of: need.replicas.len(),
        }
    }

    /// The planted bug: one quorum, counted over the union of both replica sets.
    pub(super) fn over_the_union(self) -> Needs {
        Needs {
            current: Need::of(
                self.current.needed.max(self.next.needed),
                self.current.replicas.union(self.next.replicas),
            ),
            next: Need::NONE,
        }
    }
}
