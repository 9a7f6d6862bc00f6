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

use std::collections::BTreeMap;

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

    /// Both ends of each link that a node complains about, if the peer there is wanted.
    pub(super) fn suspects(&self, is_wanted: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
        let mut suspects = Vec::new();
        for (node, complaints) in &self.complaints {
            let links = complaints.links.iter().filter(|(peer, _)| is_wanted(*peer));
            suspects.extend(links.flat_map(|(peer, _)| [*node, *peer]));
        }
        suspects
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
        let suspects = self.suspects(|_| true);
        let mut nodes: Vec<NodeId> = view.members.keys().copied().collect();
        nodes.retain(|node| view.is_alive(*node) || suspects.contains(node));
        let is_blamed = |node: &NodeId| {
            let critics = nodes.iter().filter(|from| self.complains(**from, *node));
            planted!(OneComplaintDemotes => critics.count() > 0,
                else 2 * critics.count() > nodes.len() - 1)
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
