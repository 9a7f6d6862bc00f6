//! Who is to blame for links that [stall](crate::net::links).
//!
//! A node sees only that the answers of a peer are late, and not whose cable or process is at
//! fault. So each node tells the others which of its links are unstable, and all draw the same
//! conclusion from these complaints.
//!
//! **Invariants**
//!
//! 1. A node is unstable only if most of its peers complain about it. A node with a bad cable
//!    complains about all others, which demotes none of them.
//! 2. Only a minority of the nodes is ever unstable. Otherwise there is nowhere better to go.
//! 3. A chronic link between two other nodes counts against both alike, as a cut does.
//! 4. A complaint expires unless its node repeats it.
//! 5. One bad node is the only suspect, so the others do not ping each other because of it.

use std::collections::{BTreeMap, BTreeSet};

use mds_cluster::ClusterView;
use mds_types::{NodeId, planted};

use crate::net::links::{Grade, QUIET_NS};

/// The links of one node that are not stable.
#[derive(Debug)]
struct Complaints {
    links: Vec<(NodeId, Grade)>,
    heard_ns: u64,
}

/// The complaints of all members, and what follows from them.
#[derive(Debug, Default)]
pub(super) struct Verdict {
    complaints: BTreeMap<NodeId, Complaints>,
    /// The nodes that are to blame.
    pub(super) unstable: Vec<NodeId>,
    /// The chronic links between the other nodes.
    bad_links: Vec<(NodeId, NodeId)>,
}

impl Verdict {
    /// Replaces the complaints of a node.
    pub(super) fn hear(&mut self, now_ns: u64, node: NodeId, links: Vec<(NodeId, Grade)>) {
        if links.is_empty() {
            self.complaints.remove(&node);
        } else {
            let heard_ns = now_ns;
            self.complaints.insert(node, Complaints { links, heard_ns });
        }
    }

    pub(super) fn complaints_of(&self, node: NodeId) -> &[(NodeId, Grade)] {
        let complaints = self.complaints.get(&node);
        complaints.map_or(&[], |complaints| &complaints.links)
    }

    /// Whether the first node complains about the second.
    pub(super) fn complains(&self, from: NodeId, about: NodeId) -> bool {
        let mut links = self.complaints_of(from).iter();
        links.any(|(peer, _)| *peer == about)
    }

    /// The links that a node complains about, if the peer there is wanted. The lower ID is first.
    fn links(&self, is_wanted: impl Fn(NodeId) -> bool) -> BTreeSet<[NodeId; 2]> {
        let mut links = BTreeSet::new();
        for (&node, complaints) in &self.complaints {
            let peers = complaints.links.iter().map(|(peer, _)| *peer);
            let wanted = peers.filter(|peer| is_wanted(*peer));
            links.extend(wanted.map(|peer| [node.min(peer), node.max(peer)]));
        }
        links
    }

    /// Of each such link, the end that has more of them, or both if they have as many.
    pub(super) fn suspects(&self, is_wanted: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
        let links = self.links(is_wanted);
        let mut counts = BTreeMap::<NodeId, usize>::new();
        for end in links.iter().flatten() {
            *counts.entry(*end).or_default() += 1;
        }
        let mut suspects = BTreeSet::new();
        for ends in &links {
            let most = counts[&ends[0]].max(counts[&ends[1]]);
            suspects.extend(ends.iter().copied().filter(|end| counts[end] == most));
        }
        Vec::from_iter(suspects)
    }

    pub(super) fn is_bad_link(&self, one: NodeId, other: NodeId) -> bool {
        self.bad_links.contains(&(one, other)) || self.bad_links.contains(&(other, one))
    }

    /// Draws the conclusions again. Members that gossip calls dead count only if a complaint
    /// concerns them, because lost packets mislead gossip too.
    pub(super) fn renew(&mut self, now_ns: u64, view: &ClusterView) {
        self.complaints.retain(|node, complaints| {
            view.members.contains_key(node) && now_ns < complaints.heard_ns + QUIET_NS
        });
        self.unstable.clear();
        self.bad_links.clear();
        if self.complaints.is_empty() {
            return;
        }
        let mut critics = BTreeMap::<NodeId, usize>::new();
        for (peer, _) in self
            .complaints
            .values()
            .flat_map(|complaints| &complaints.links)
        {
            *critics.entry(*peer).or_default() += 1;
        }
        let is_concerned =
            |node| critics.contains_key(&node) || self.complaints.contains_key(&node);
        let mut nodes: Vec<NodeId> = view.members.keys().copied().collect();
        nodes.retain(|node| view.is_alive(*node) || is_concerned(*node));
        let is_blamed = |node: &NodeId| {
            let count = critics.get(node).copied().unwrap_or(0);
            planted!(OneComplaintDemotes => count > 0, else 2 * count > nodes.len() - 1)
        };
        let blamed: Vec<NodeId> = nodes.iter().copied().filter(is_blamed).collect();
        if 2 * blamed.len() < nodes.len() || planted!(OneComplaintDemotes) {
            self.unstable = blamed;
        }
        for (node, complaints) in &self.complaints {
            for (peer, grade) in &complaints.links {
                let is_explained = self.unstable.contains(node) || self.unstable.contains(peer);
                if *grade >= Grade::Chronic && !is_explained {
                    self.bad_links.push((*node, *peer));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_node_that_the_complaints_have_in_common_is_the_only_suspect() {
        for (complaints, expected) in [
            (&[(1, 9)][..], &[1, 9][..]),
            (&[(1, 9), (9, 1)], &[1, 9]),
            (&[(1, 9), (2, 9), (9, 3)], &[9]),
            (&[(1, 9), (2, 9), (4, 5)], &[4, 5, 9]),
        ] {
            let mut verdict = Verdict::default();
            for (node, peer) in complaints {
                verdict.hear(0, NodeId(*node), vec![(NodeId(*peer), Grade::Chronic)]);
            }
            let suspects = verdict.suspects(|_| true).into_iter().map(|node| node.0);
            assert_eq!(Vec::from_iter(suspects), expected, "{complaints:?}");
        }
    }
}
