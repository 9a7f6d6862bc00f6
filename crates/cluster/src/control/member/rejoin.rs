//! Looking for members that gossip does not show alive.
//!
//! A node finds the others through its seeds, when it starts and when they have lost sight of each
//! other. Where all seeds are gone, those that are left would each be alone for gossip, though Raft
//! remembers where they live. So they knock there too, one after the other.

use mds_types::NodeId;

use crate::control::local::LocalNode;

/// One member is knocked at this often, nanoseconds.
const PROBE_EVERY_NS: u64 = 500_000_000;

/// Whose turn it is.
#[derive(Default)]
pub(crate) struct Rejoin {
    next_ns: u64,
    last: NodeId,
}

impl Rejoin {
    /// Knocks at the next member that gossip holds for dead, or knows nothing of.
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
