//! **Raft's voters end up spread over the regions: no region has two voters more than one that has
//! a member without a vote. The primary one of two regions has the majority.**

use std::collections::BTreeSet;

use mds_cluster::{ClusterView, MemberStage};

use crate::runs::World;
use crate::runs::run::{RING_ENDS, RING_NS_MAX, bounded};
use crate::world::faults::SECOND_NS;

const INVARIANT: &str = "Raft's voters are spread over the regions";

/// The leader has exchanged the voters within this time after the last ring change.
const SPREAD_NS_MAX: u64 = 20 * SECOND_NS;

/// `members` has the region of each, and whether it votes.
fn are_spread(members: &[(usize, bool)]) -> bool {
    let voters_in = |region: usize| members.iter().filter(|it| **it == (region, true)).count();
    let most = members.iter().map(|it| voters_in(it.0)).max().unwrap_or(0);
    let mut learners = members.iter().filter(|it| !it.1);
    learners.all(|it| voters_in(it.0) + 2 > most)
}

/// Whether the region with most of the replicas has most of the voters, if there is one other.
fn has_primary_the_majority(view: &ClusterView) -> bool {
    let Some(primary) = view.rings.current.config.regions.primary() else {
        return true;
    };
    let regions = BTreeSet::from_iter(view.members.keys().map(|node| view.region_of(*node)));
    let voters = view.raft.voters.iter();
    let there = voters.filter(|node| view.region_of(**node) == primary);
    regions.len() != 2 || 2 * there.count() > view.raft.voters.len()
}

/// Runs a healthy cluster until its voters are spread.
pub(crate) fn await_spread(world: &mut World) {
    bounded(world, RING_NS_MAX, RING_ENDS, World::is_ring_at_rest);
    bounded(world, SPREAD_NS_MAX, INVARIANT, |world| {
        world.newest_view().is_some_and(|view| {
            let members = world.machines.iter().filter_map(|machine| {
                let id = machine.process.as_ref()?.node_id();
                let region = world.env.network.sites.of_node(machine.node);
                let is_active = view.members.get(&id)?.stage == MemberStage::Active;
                is_active.then(|| (region, view.raft.voters.contains(&id)))
            });
            are_spread(&members.collect::<Vec<_>>()) && has_primary_the_majority(&view)
        })
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_region_that_could_have_a_voter_more_is_seen() {
        let three = [(0, true); 3];
        assert!(are_spread(
            &[&three[..], &[(1, true), (1, true), (1, false)]].concat()
        ));
        assert!(are_spread(
            &[&three[..], &[(0, false), (1, true), (2, true)]].concat()
        ));
        assert!(!are_spread(
            &[&three[..], &[(1, true), (1, true), (2, false)]].concat()
        ));
    }
}
