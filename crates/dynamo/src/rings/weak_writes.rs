//! The replicas that a Paxos round has to hear so that it misses no write with a weak W.
//!
//! A member that a ring change has excluded, or that a forced new cluster has given up, counts as a
//! lost disk. No round waits for it.

use mds_protocol::Placement;
use mds_protocol::quorum::{Need, Needs, ReplicaSet};
use mds_types::NodeId;
use mds_types::quorums::majority;

use super::demand::{Purpose, split_by_region};
use super::{Replicas, RingMap};

impl RingMap {
    /// The replicas that may hold the only copy of an acknowledged write.
    pub fn possible_holders(&self, replicas: &Replicas) -> ReplicaSet {
        let all = ReplicaSet::all(replicas.len);
        self.remaining(replicas, all, Purpose::Recovery)
            .unwrap_or(all)
    }

    /// What meets the quorum of every `local` write of a coordinator, which has this setting
    /// `region`. In a region without replicas that quorum is a majority of all, so nothing more is
    /// needed.
    pub fn local_read_needs(
        &self,
        replicas: &Replicas,
        coordinator: NodeId,
        setting: &str,
    ) -> Needs {
        let [in_current, in_next] = self.region_numbers(coordinator, setting);
        let holders = self.possible_holders(replicas);
        let need_in = |placement: &Placement, number: u8| {
            let regions = split_by_region(placement, replicas.partition, replicas.nodes());
            let home = regions[usize::from(number)];
            let left = home.intersection(holders);
            // An excluded replica may have been part of the write's quorum.
            let needed = (home.len() + 1 - majority(home.len())).min(left.len());
            Need::of(needed, left)
        };
        let current = in_current.map(|number| need_in(&self.current, number));
        let next = self.next.as_deref().zip(in_next);
        let next = next.map(|(placement, number)| need_in(placement, number));
        Needs::used(
            self.rings.stage.writes(),
            current.unwrap_or(Need::NONE),
            next.unwrap_or(Need::NONE),
        )
    }
}
