//! Rejoining gossip through the addresses that Raft knows.
//!
//! A node finds the others through its seeds, at its start and after a partition. If all seeds are
//! gone, each remaining node would be alone in gossip. So it also probes the missing members, one
//! after the other.

use mds_types::NodeId;

use crate::control::local::LocalNode;

/// The interval between probes, nanoseconds.
const PROBE_EVERY_NS: u64 = 500_000_000;

/// The position in the rotation over missing members.
#[derive(Default)]
pub(crate) struct Rejoin {
    next_ns: u64,
    last: NodeId,
}

impl Rejoin {
    /// Probes the next member that gossip reports dead, or does not know.
    pub(crate) fn probe(&mut self, local: &mut LocalNode) {
        if local.now_ns < self.next_ns {
            return;
        }
        self.next_ns = local.now_ns + PROBE_EVERY_NS;
        let last = self.last;
        let missed = local.consensus.state(|state| {
            let is_missed =
                |node: &NodeId| !local.is_alive(*node) && !state.past.lost.contains(node);
            let members = state.members.iter().filter(|(node, _)| is_missed(node));
            let next = members.clone().find(|(node, _)| **node > last);
            let next = next.or_else(|| members.clone().next());
            next.map(|(node, member)| (*node, member.info.peer_addr.clone()))
        });
        if let Some(Some((node, addr))) = missed {
            self.last = node;
            local.gossip.knock_at(local.now_ns, &addr);
        }
    }
}
