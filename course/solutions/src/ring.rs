//! Consistent hashing with virtual nodes, for the solutions of stages 3 to 7.
//!
//! **Invariant.** A node's tokens depend only on its ID. So a new node takes keys from the others,
//! and no key moves between two old nodes.

use mds_stages::{Key, NodeId, hash};

/// With one token each, the nodes' shares of the ring would differ widely.
const TOKENS_PER_NODE: u32 = 64;

pub(crate) struct Ring {
    members: Vec<NodeId>,
    /// Positions on the ring with their nodes, in ascending order.
    tokens: Vec<(u64, NodeId)>,
}

impl Ring {
    pub(crate) fn new(members: Vec<NodeId>) -> Ring {
        let mut tokens = Vec::new();
        for &node in &members {
            tokens.extend((0..TOKENS_PER_NODE).map(|token| (hash(&(node, token)), node)));
        }
        tokens.sort_unstable();
        Ring { members, tokens }
    }

    /// Follows a change of the members.
    pub(crate) fn update(&mut self, members: Vec<NodeId>) {
        if members != self.members {
            *self = Ring::new(members);
        }
    }

    /// The first `count` different nodes that follow the key on the ring.
    pub(crate) fn preference_list(&self, key: &Key, count: usize) -> Vec<NodeId> {
        let position = hash(key);
        let first = self.tokens.partition_point(|&(token, _)| token < position);
        let (before, after) = self.tokens.split_at(first);
        let mut nodes = Vec::new();
        for (_, node) in after.iter().chain(before) {
            if nodes.len() == count.min(self.members.len()) {
                break;
            }
            if !nodes.contains(node) {
                nodes.push(*node);
            }
        }
        nodes
    }
}
