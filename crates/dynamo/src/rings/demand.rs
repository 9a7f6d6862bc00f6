//! What a request asks of a ring, before the replicas of its key are known.
//!
//! Every rule about `local` and `each` is here.
//!
//! **Invariants**
//!
//! 1. A read with a version token meets every write quorum that its client can have used in this
//!    region. It never leaves the region if the client reads and writes with `local`.
//! 2. In a ring without replicas in the coordinator's region, `local` is a majority of all.
//! 3. `local` and `each` are no defaults for reading what sequencers and Paxos rounds write.

use mds_protocol::Placement;
use mds_protocol::quorum::{Need, ReplicaSet};
use mds_types::limits::REGIONS_MAX;
use mds_types::quorums::majority;
use mds_types::{ClusterConfig, NodeId, PartitionId, Quorum, planted};

use super::RingMap;

/// The regions that need a majority of their own replicas.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Scope {
    None,
    /// The coordinator's.
    Home,
    All,
}

/// What a quorum is for. That decides whether it does without excluded members.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Purpose {
    /// A client is told the result.
    Reply,
    /// It decides what an earlier round or batch has left undecided.
    Recovery,
}

/// A quorum of any key. `count` and `scope` both have to be met.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Demand {
    /// Replicas in any regions.
    pub(super) count: u8,
    pub(super) scope: Scope,
    /// The number that the request has named itself, or zero. It is never lowered.
    pub(super) own: u8,
    pub(super) purpose: Purpose,
}

impl From<Quorum> for Demand {
    #[inline]
    fn from(quorum: Quorum) -> Demand {
        match quorum {
            Quorum::Count(count) => Demand::of(count),
            Quorum::Local => Demand::of(0).within(Scope::Home),
            Quorum::Each => Demand::of(0).within(Scope::All),
        }
    }
}

/// A read or a scan, as far as its quorums depend on it.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct ReadDemand {
    /// The request's own R.
    pub(crate) r: Option<Quorum>,
    /// The request's own W, for what is written back.
    pub(crate) w: Option<Quorum>,
    /// Only sequencers and Paxos rounds write its keys.
    pub(crate) is_internal: bool,
    /// The client has sent a version token.
    pub(crate) has_token: bool,
}

impl ReadDemand {
    /// R, before a version token raises it.
    #[inline]
    pub(crate) fn r(self, config: &ClusterConfig) -> Demand {
        if self.is_internal && !planted!(DatabaseReadsLocal) {
            Demand::chosen(self.r, Quorum::Count(config.read_quorum))
        } else {
            Demand::chosen(self.r, config.r())
        }
    }

    /// The replicas that have to hold a record on which the answers differ.
    #[inline]
    pub(crate) fn write_back(self, config: &ClusterConfig) -> Demand {
        Demand::chosen(self.w, self.default_w(config))
    }

    /// The replicas that have to answer. With a token they meet the client's own writes.
    #[inline]
    pub(super) fn answers(self, config: &ClusterConfig) -> Demand {
        let r = self.r(config);
        if !self.has_token {
            return r;
        }
        let default_w = self.default_w(config);
        let w = self.w.unwrap_or(default_w);
        let meeting = |w: u8| config.replicas - w.min(config.write_quorum).min(config.replicas) + 1;
        let count = match w {
            Quorum::Count(w) => meeting(w),
            Quorum::Each if r.scope == Scope::None => meeting(config.write_quorum),
            Quorum::Each | Quorum::Local => 0,
        };
        let r = r.at_least(count);
        if [w, default_w].contains(&Quorum::Local) {
            r.within(Scope::Home)
        } else {
            r
        }
    }

    #[inline]
    fn default_w(self, config: &ClusterConfig) -> Quorum {
        if self.is_internal {
            Quorum::Count(config.write_quorum)
        } else {
            config.w()
        }
    }
}

impl Demand {
    /// Any replicas, this many.
    #[inline]
    fn of(count: u8) -> Demand {
        Demand {
            count,
            scope: Scope::None,
            own: 0,
            purpose: Purpose::Reply,
        }
    }

    /// The request's own quorum, or else the default.
    #[inline]
    fn chosen(own: Option<Quorum>, default: Quorum) -> Demand {
        Demand {
            own: own.and_then(Quorum::count).unwrap_or(0),
            ..own.unwrap_or(default).into()
        }
    }

    /// A plain write. `own` is the request's own W.
    #[inline]
    pub(crate) fn write(config: &ClusterConfig, own: Option<Quorum>) -> Demand {
        Demand::chosen(own, config.w())
    }

    /// The promises for a client's command.
    pub(super) fn majority(config: &ClusterConfig) -> Demand {
        Demand::of(majority(config.replicas))
    }

    /// Both phases of a round or a batch that carries no client's command.
    pub(super) fn recovery(config: &ClusterConfig) -> Demand {
        Demand {
            purpose: Purpose::Recovery,
            ..Demand::majority(config)
        }
    }

    /// The result of a client's command: a majority, the cluster's W, and `own_w`.
    pub(super) fn result(config: &ClusterConfig, own_w: u8) -> Demand {
        let demand = Demand::majority(config).at_least(config.write_quorum.max(own_w));
        match config.w() {
            Quorum::Each => demand.within(Scope::All),
            Quorum::Count(_) | Quorum::Local => demand,
        }
    }

    /// A snapshot: a majority, and enough to meet every quorum of the cluster's W.
    pub(super) fn snapshot(config: &ClusterConfig) -> Demand {
        let demand = Demand::of(config.snapshot_quorum());
        match config.w() {
            Quorum::Local => demand.within(Scope::All),
            Quorum::Count(_) | Quorum::Each => demand,
        }
    }

    #[inline]
    fn at_least(self, count: u8) -> Demand {
        let count = self.count.max(count);
        Demand { count, ..self }
    }

    #[inline]
    fn within(self, scope: Scope) -> Demand {
        let scope = self.scope.max(scope);
        Demand { scope, ..self }
    }

    /// Whether every quorum that meets it is a majority of all replicas.
    #[inline]
    pub(crate) fn is_majority(self, config: &ClusterConfig) -> bool {
        self.count > config.replicas / 2
            || self.scope == Scope::All
            || self.scope == Scope::Home && config.regions.replicas.len() <= 1
    }

    /// The need among `replicas`, the replicas of one ring. `regions` has those of each region, and
    /// `home` is the number of the coordinator's. `are_left` are those that still count: all of
    /// them are a region's majority, if they are fewer.
    pub(super) fn by_region(
        self,
        config: &ClusterConfig,
        (replicas, are_left): (ReplicaSet, ReplicaSet),
        regions: &[ReplicaSet],
        home: Option<u8>,
    ) -> Need {
        let usable = |region: &ReplicaSet| match region.intersection(are_left) {
            left if left.len() < majority(region.len()) => left,
            _ => *region,
        };
        let of_all = |count: u8| Need::of(count.min(config.replicas), replicas);
        let home = home.and_then(|home| regions.get(usize::from(home)));
        match (self.scope, home.map(usable).filter(|it| !it.is_empty())) {
            (Scope::Home, Some(home)) if self.count == 0 => {
                let among = planted!(LocalCountsAnyRegion => replicas, else home);
                Need::of(majority(home.len()), among)
            }
            (Scope::Home, Some(home)) => of_all(self.count).and_majorities([home]),
            (Scope::All, _) if regions.iter().any(|it| !usable(it).is_empty()) => {
                let each = of_all(self.count).and_majorities(regions.iter().map(usable));
                planted!(EachIsCount => of_all(each.needed), else each)
            }
            _ => of_all(self.count.max(majority(config.replicas))),
        }
    }

    /// The fewest replicas that meet it, whichever they are.
    fn as_count(self, placement: &Placement, home: Option<u8>) -> u8 {
        let regions = placement.regions().iter().enumerate();
        let regions = regions.filter(|(number, _)| match self.scope {
            Scope::None => false,
            Scope::Home => home == Some(*number as u8),
            Scope::All => true,
        });
        let sizes = regions.map(|(_, (_, region))| region.replicas_each());
        let spare = sizes.map(|size| size.saturating_sub(1) / 2).min();
        let count = spare.map_or(0, |spare| placement.replicas_each() - spare);
        self.count.max(count as u8)
    }
}

/// The messages of Paxos and of sequencers carry a request's W as a number.
impl RingMap {
    /// Whether a plain write with this W of its own can be forwarded to another coordinator.
    pub fn can_forward(own_w: Option<Quorum>) -> bool {
        own_w.is_none_or(|w| w.count().is_some())
    }

    /// The W of a round that takes over a plain write, if the usual result is not enough. A
    /// majority of all replicas could miss readers with `local`.
    pub(crate) fn w_of_round(&self, own_w: Option<Quorum>) -> Option<u8> {
        let local = self.is_local_write(own_w).then_some(Quorum::Local);
        own_w.or(local).map(|w| self.count_for(w))
    }

    /// Whether a plain write with this W of its own is a `local` one.
    pub(crate) fn is_local_write(&self, own_w: Option<Quorum>) -> bool {
        own_w.unwrap_or(self.config().w()) == Quorum::Local
    }

    /// The W of a write in a database. Zero if the usual result is enough, as it is for `local`.
    pub fn w_of_batch(&self, own_w: Option<Quorum>) -> u8 {
        let own_w = own_w.filter(|w| *w != Quorum::Local);
        own_w.map_or(0, |w| self.count_for(w))
    }

    /// The fewest replicas that meet this W, whichever they are. Zero if a majority is enough.
    pub(crate) fn count_for(&self, w: Quorum) -> u8 {
        let placements = self.next.iter().chain([&self.current]);
        let count =
            |placement: &Placement| Demand::from(w).as_count(placement, self.home_in(placement));
        let counts = placements.map(|placement| count(placement));
        counts.max().unwrap_or_default()
    }
}

/// The replicas of each region of `placement`, as indexes into `nodes`.
pub(super) fn split_by_region(
    placement: &Placement,
    partition: PartitionId,
    nodes: &[NodeId],
) -> [ReplicaSet; REGIONS_MAX] {
    let mut regions = [ReplicaSet::EMPTY; REGIONS_MAX];
    let placed = placement.replicas(partition).iter();
    for (node, &region) in placed.zip(placement.regions_of(partition)) {
        if let Some(region) = regions.get_mut(usize::from(region)) {
            *region = region.union(nodes.iter().position(|it| it == node).into_iter().collect());
        }
    }
    regions
}
