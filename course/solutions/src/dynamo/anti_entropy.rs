//! Anti-entropy: two replicas walk down their Merkle trees in turns, along the hashes that differ,
//! and exchange the copies in the leaves that they reach.
//!
//! **Invariant.** A walk keeps no state on either node. If a message is lost, the next walk finds
//! the same differences.

use std::time::Duration;

use mds_stages::{Context, Key, NodeId, hash};

use super::merkle::{self, ROOT};
use super::versions::Versions;
use super::{Dynamo, Message, Timer};

const WALK_INTERVAL: Duration = Duration::from_millis(500);

impl<V: Versions, const ANTI_ENTROPY: bool> Dynamo<V, ANTI_ENTROPY> {
    /// Call this before `new` replaces the stored copy.
    pub(super) fn update_trees(&mut self, me: NodeId, key: &Key, new: &V) {
        let replicas = self.replicas(key);
        if !replicas.contains(&me) {
            return;
        }
        let old_hash = self.copies.get(key).map_or(0, |old| hash(&(key, old)));
        let change = old_hash ^ hash(&(key, new));
        for peer in replicas.into_iter().filter(|&replica| replica != me) {
            self.trees.entry(peer).or_default().toggle(key, change);
        }
    }

    /// A walk repairs both nodes, so only the one with the lower ID begins it.
    pub(super) fn send_roots(&mut self, ctx: &mut Context<Self>) {
        for peer in ctx.peers() {
            if ctx.id() < peer {
                let root = self.trees.entry(peer).or_default().hash_at(ROOT);
                ctx.send(peer, Message::Hashes(vec![(ROOT, root)]));
            }
        }
        ctx.set_timer(WALK_INTERVAL, Timer::AntiEntropy);
    }

    pub(super) fn on_hashes(
        &mut self,
        ctx: &mut Context<Self>,
        peer: NodeId,
        theirs: Vec<(u32, u64)>,
    ) {
        let tree = self.trees.entry(peer).or_default();
        let mut next_level = Vec::new();
        let mut leaves = Vec::new();
        for (position, their_hash) in theirs {
            if tree.hash_at(position) == their_hash {
                continue;
            }
            if merkle::is_leaf(position) {
                leaves.push(position);
            } else {
                let children = merkle::children(position);
                next_level.extend(children.map(|child| (child, tree.hash_at(child))));
            }
        }
        if !next_level.is_empty() {
            ctx.send(peer, Message::Hashes(next_level));
        }
        if !leaves.is_empty() {
            let copies = self.shared_copies(ctx.id(), peer, &leaves);
            ctx.send(peer, Message::Leaves(leaves, copies));
        }
    }

    /// Merges the peer's copies, and sends back those that it still lacks.
    pub(super) fn on_leaves(
        &mut self,
        ctx: &mut Context<Self>,
        peer: NodeId,
        leaves: &[u32],
        theirs: Vec<(Key, V)>,
    ) {
        self.store(ctx, theirs.clone());
        let mut ours = self.shared_copies(ctx.id(), peer, leaves);
        ours.retain(|copy| !theirs.contains(copy));
        if !ours.is_empty() {
            ctx.send(peer, Message::Repair(ours));
        }
    }

    /// This node's copies in these leaves of its tree for the peer.
    fn shared_copies(&self, me: NodeId, peer: NodeId, leaves: &[u32]) -> Vec<(Key, V)> {
        let is_shared = |key: &Key| {
            let replicas = self.replicas(key);
            replicas.contains(&me) && replicas.contains(&peer)
        };
        let mut copies = Vec::new();
        for (key, copy) in &self.copies {
            if leaves.contains(&merkle::leaf_of(key)) && is_shared(key) {
                copies.push((key.clone(), copy.clone()));
            }
        }
        copies
    }
}
