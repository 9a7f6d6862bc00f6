//! The quorums of all requests. [`RingMap::need`] is the only function that turns a [`Demand`] into
//! replicas: for plain reads and writes, scans, Paxos rounds, sequencers and snapshots.
//!
//! # Members that no longer count
//!
//! A quorum is lowered only if too few replicas are left for it. It is then **all that are left**,
//! and no other replica counts towards it.
//!
//! - In a forced new cluster, every quorum does without the replicas that were given up, or that a
//!   ring of fewer than N members never had. A number that the request names itself is kept.
//! - During a ring change, only [`Purpose::Recovery`] does without the excluded members.
//!
//! Verification waits for write intents and pending batches, so without the second rule a change
//! that removes half of the replicas would never end. Clients get no lowered quorum there: the
//! change can still be aborted, and the excluded replicas then count again.
//!
//! # Why Paxos and sequencers stay safe
//!
//! An excluded node may still be running, and propose under the ring from before the change. Both
//! protocols need only that any two quorums share an acceptor, whatever ring versions they use.
//! Let L be the replicas of a key that are left, fewer than a majority.
//!
//! 1. Two lowered quorums are both all of L. Exclusions only grow during a change, so a later L is
//!    a part of an earlier one.
//! 2. A usual majority shares an acceptor with L, unless it consists of excluded replicas alone.
//!    With `us=3,eu=3` and either region excluded, it never does. The shared acceptor orders the
//!    two proposers by their ballots, and from the stage `write-both` on it refuses the old ring.
//! 3. A value that was chosen before the exclusion may be on a single replica of L. All of L
//!    promise, so the proposer sees it and adopts it. Under [`Need::all_remaining`] no value counts
//!    as lost for having too few holders.
//! 4. After an abort, every majority meets what a recovery has written, again by 2.
//!
//! If the excluded replicas are a majority by themselves, 2 fails: they can go on choosing values
//! that L never sees. Raft accepts such a change only if it is forced, which gives that data up.
//! The nodes of a former cluster cannot reach a forced new one at all, because its ID differs.

use mds_protocol::Placement;
use mds_protocol::quorum::{Need, Needs, ReadQuorum, ReplicaSet, WriteQuorum};
use mds_types::{ClusterConfig, Epoch, NodeId, Quorum, RingStage, RingUse, planted};

use super::demand::{Demand, Purpose, ReadDemand, Scope, split_by_region};
use super::{Replicas, RingMap};

impl RingMap {
    /// The quorum in one ring, whose replicas are `of`.
    #[inline]
    fn need(
        &self,
        config: &ClusterConfig,
        placement: &Placement,
        replicas: &Replicas,
        of: ReplicaSet,
        demand: Demand,
    ) -> Need {
        let left = self.remaining(replicas, of, demand.purpose);
        let mut need = match demand.scope {
            Scope::None => Need::of(demand.count, of),
            Scope::Home | Scope::All => {
                let regions = split_by_region(placement, replicas.partition, replicas.nodes());
                let home = self.home_in(placement);
                demand.by_region(config, (of, left.unwrap_or(of)), &regions, home)
            }
        };
        need.needed = need.needed.min(config.replicas);
        let Some(left) = left.map(|left| left.intersection(need.replicas)) else {
            return need;
        };
        // Without any replica, nothing can be said to a client.
        let least = match demand.purpose {
            Purpose::Reply => demand.own.clamp(1, config.replicas.max(1)),
            Purpose::Recovery => 0,
        };
        if left.len() >= need.needed {
            need
        } else if left.len() < least {
            Need::of(least, need.replicas)
        } else if left == need.replicas {
            Need::of(left.len(), left)
        } else {
            Need::all_remaining(left)
        }
    }

    /// The replicas of `of` that still count. `None` if no quorum for this purpose is lowered.
    #[inline]
    pub(super) fn remaining(
        &self,
        replicas: &Replicas,
        of: ReplicaSet,
        purpose: Purpose,
    ) -> Option<ReplicaSet> {
        let lost = self.rings.lost.as_ref();
        let excluded = Some(&self.rings.excluded)
            .filter(|excluded| purpose == Purpose::Recovery && !excluded.is_empty());
        lost.or(excluded)?;
        let is_left = |index: &usize| {
            let mut absent = lost.into_iter().chain(excluded);
            !absent.any(|nodes| nodes.contains(&replicas.nodes[*index]))
        };
        Some(of.iter().filter(is_left).collect())
    }

    /// Whether the other members of both rings are all given up or excluded, so that this node is a
    /// quorum by itself.
    pub fn is_last_survivor(&self, me: NodeId) -> bool {
        let rings = &self.rings;
        let is_absent = |node: &NodeId| {
            let is_lost = rings.lost.as_ref().is_some_and(|lost| lost.contains(node));
            is_lost || rings.excluded.contains(node)
        };
        let mut members = rings
            .used(RingUse::BOTH)
            .flat_map(|ring| &ring.topology.members);
        (rings.lost.is_some() || !rings.excluded.is_empty())
            && members.all(|member| member.node == me || is_absent(&member.node))
    }

    /// The quorum in each of these rings.
    fn needs(
        &self,
        replicas: &Replicas,
        rings: RingUse,
        demand: impl Fn(&ClusterConfig) -> Demand,
    ) -> Needs {
        let need =
            |config, placement, of| self.need(config, placement, replicas, of, demand(config));
        let mut needs = Needs::default();
        if rings.current {
            needs.current = need(&self.rings.current.config, &self.current, replicas.current);
        }
        if rings.next
            && let (Some(ring), Some(placement)) = (&self.rings.next, &self.next)
        {
            needs.next = need(&ring.config, placement, replicas.next);
        }
        needs
    }

    /// The quorum as a plain number, if the present ring is the only one and all its replicas count
    /// alike.
    #[inline]
    fn stable_count(
        &self,
        replicas: &Replicas,
        demand: impl Fn(&ClusterConfig) -> Demand,
    ) -> Option<u8> {
        let config = &self.rings.current.config;
        let demand = demand(config);
        if self.rings.stage != RingStage::Stable || demand.scope != Scope::None {
            return None;
        }
        let need = self.need(config, &self.current, replicas, replicas.current, demand);
        (need.replicas == replicas.current).then_some(need.needed)
    }

    /// Whether such a quorum is a majority, in each ring that is written to.
    #[inline]
    pub(crate) fn is_majority(&self, demand: impl Fn(&ClusterConfig) -> Demand) -> bool {
        let next = self.rings.next.iter();
        let next = next.filter(|_| self.rings.stage.writes().next);
        let mut rings = next.chain([&self.rings.current]);
        rings.all(|ring| demand(&ring.config).is_majority(&ring.config))
    }

    /// W in each ring that writes go to. `own_w` is the request's own W.
    pub(crate) fn write_needs(&self, replicas: &Replicas, own_w: Option<Quorum>) -> Needs {
        let demand = |config: &ClusterConfig| Demand::write(config, own_w);
        self.needs(replicas, self.rings.stage.writes(), demand)
    }

    /// What a round with commands needs in each ring that writes go to: the promises of a majority.
    pub fn round_needs(&self, replicas: &Replicas) -> Needs {
        self.needs(replicas, self.rings.stage.writes(), Demand::majority)
    }

    /// What a round without commands needs there, in both phases.
    pub fn recovery_needs(&self, replicas: &Replicas) -> Needs {
        planted!(RoundsAwaitExcluded => return self.round_needs(replicas));
        self.sequence_needs(replicas)
    }

    /// What the result of a command needs in each ring that writes go to: a majority, and W.
    /// `own_w` is the greatest W that a request asked for; one below the majority has no effect.
    pub fn result_needs(&self, replicas: &Replicas, own_w: u8) -> Needs {
        let demand = |config: &ClusterConfig| Demand::result(config, own_w);
        self.needs(replicas, self.rings.stage.writes(), demand)
    }

    /// What a sequencer needs in each ring that writes go to. It runs the commands of clients only
    /// while it also has [`RingMap::round_needs`].
    pub fn sequence_needs(&self, replicas: &Replicas) -> Needs {
        self.needs(replicas, self.rings.stage.writes(), Demand::recovery)
    }

    /// What a sequencer's fetch needs in each ring that is read.
    pub fn fetch_needs(&self, replicas: &Replicas) -> Needs {
        self.needs(replicas, self.rings.stage.reads(), Demand::recovery)
    }

    /// What a snapshot needs in each of these rings.
    pub fn snapshot_needs(&self, replicas: &Replicas, rings: RingUse) -> Needs {
        self.needs(replicas, rings, Demand::snapshot)
    }

    /// The bookkeeping of a write to these replicas.
    #[inline]
    pub(crate) fn write_quorum(&self, replicas: &Replicas, own_w: Option<Quorum>) -> WriteQuorum {
        match self.stable_count(replicas, |config| Demand::write(config, own_w)) {
            Some(w) => WriteQuorum::new(w, replicas.len),
            None => WriteQuorum::joint(self.write_needs(replicas, own_w), replicas.len),
        }
    }

    /// The W of a read's write-back, if it is a plain number. Any other is part of
    /// [`RingMap::read_quorum`].
    #[inline]
    pub(crate) fn write_back_count(&self, replicas: &Replicas, reading: ReadDemand) -> Option<u8> {
        self.stable_count(replicas, |config| reading.write_back(config))
    }

    /// The bookkeeping of a read of these replicas.
    pub(crate) fn read_quorum(
        &self,
        replicas: &Replicas,
        reading: ReadDemand,
        shown_after_write_back_from: Option<Epoch>,
    ) -> ReadQuorum {
        let answers = |config: &ClusterConfig| reading.answers(config);
        if let Some(r) = self.stable_count(replicas, answers)
            && self.write_back_count(replicas, reading).is_some()
        {
            return ReadQuorum::new(r, replicas.len);
        }
        let stage = self.rings.stage;
        let reads = self.needs(replicas, stage.reads(), answers);
        let mut write_back = self.needs(replicas, stage.writes(), |config| {
            reading.write_back(config)
        });
        if planted!(LocalReadUnrepaired) && answers(self.config()).scope == Scope::Home {
            write_back = Needs::default();
        }
        ReadQuorum::joint(reads, write_back, replicas.len, shown_after_write_back_from)
    }
}
