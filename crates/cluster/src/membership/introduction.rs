//! What a node tells a holder of the join token about itself. Two nodes exchange introductions on
//! the peer port, whichever cluster each is in.
//!
//! ```text
//! frame   "MDSI" 4 | postcard of the introduction | bytes of later versions, which are ignored
//! ```

use std::collections::BTreeMap;

use mds_raft::binary;
use mds_types::{ClusterId, NodeId, planted};
use serde::{Deserialize, Serialize};

use crate::view::ClusterView;

const MAGIC: &[u8; 4] = b"MDSI";

/// The former clusters that a frame names, since it may have only a kilobyte. A node of an even
/// older one counts as another cluster.
const FORMER_CLUSTERS_MAX: usize = 16;

/// One start of a node, in its own words.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Introduction {
    /// The node. All copies of a data directory have the same.
    pub node: NodeId,
    /// Drawn at this start, so it differs between copies.
    pub nonce: u64,
    /// Its cluster, or none.
    pub cluster: ClusterId,
    /// The number of nodes on its ring.
    pub ring_size: usize,
    /// Whether it is the only one of them.
    pub is_whole_ring: bool,
    /// Whether it admits clients, or is about to.
    pub is_serving: bool,
    /// Whether it checks a list of hosts, and so stops for a rival.
    pub checks_hosts: bool,
    /// Why it takes no part in founding a cluster.
    pub objection: Option<Objection>,
    /// A digest of each option that it was given and that belongs to the whole cluster.
    pub options: BTreeMap<String, u64>,
    /// See [`ClusterView::former_clusters`].
    pub former_clusters: Vec<ClusterId>,
}

/// Why a node takes no part in founding a cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Objection {
    /// Its options forbid that.
    Forbidden,
    /// Its backup location has data, so a cluster has existed before.
    HasBackup,
    /// It has found the files of a Redis, whose clients would get an empty database.
    HasRedisFiles,
}

/// What another node is to this one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Relation {
    /// This very process.
    Itself,
    /// A process on a copy of this node's data directory.
    Copy,
    /// A node of a cluster that was founded or reformed separately.
    OtherCluster,
    /// A node of this cluster, of one that it has succeeded, or of none.
    Peer,
}

impl Introduction {
    /// The name of the password among the [options](Introduction::options).
    pub const PASSWORD: &str = "the password";

    /// This introduction, with the facts that a view has.
    #[must_use]
    pub fn with_view(mut self, view: &ClusterView) -> Introduction {
        self.node = view.me;
        self.cluster = view.cluster;
        self.former_clusters.clone_from(&view.former_clusters);
        self.ring_size = view.topology.members.len();
        self.is_whole_ring = self.ring_size == 1 && view.topology.member(view.me).is_some();
        self
    }

    /// What `other` is to this node.
    pub fn relation_to(&self, other: &Introduction) -> Relation {
        let have_clusters = !self.cluster.is_none() && !other.cluster.is_none();
        // A `reform` refuses the nodes that it has given up, and takes the survivors along. A node
        // that is a whole ring needs no other, so neither may reach it.
        let is_given_up = self.former_clusters.contains(&other.cluster)
            && !(self.is_whole_ring && other.is_whole_ring);
        let is_successor = other.former_clusters.contains(&self.cluster) && !self.is_whole_ring;
        let is_separate = other.cluster != self.cluster && !is_given_up && !is_successor;
        let is_same_start = other.nonce == self.nonce || planted!(CopyTakenForItself);
        if other.node == self.node && is_same_start {
            Relation::Itself
        } else if other.node == self.node {
            Relation::Copy
        } else if have_clusters && is_separate {
            Relation::OtherCluster
        } else {
            Relation::Peer
        }
    }

    /// The payload of a frame.
    pub fn encode(&self) -> Vec<u8> {
        let mut sent = self.clone();
        let excess = sent
            .former_clusters
            .len()
            .saturating_sub(FORMER_CLUSTERS_MAX);
        sent.former_clusters.drain(..excess);
        binary::with_prefix(MAGIC, &sent).unwrap_or_default()
    }

    /// None if the frame is something else, such as the refusal of an older version.
    pub fn decode(frame: &[u8]) -> Option<Introduction> {
        let taken = postcard::take_from_bytes(frame.strip_prefix(MAGIC)?);
        taken.ok().map(|(introduction, _)| introduction)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn two_survivors_that_were_each_reformed_are_separate_clusters() {
        let old = ClusterId(7);
        let node = |number, cluster, is_whole_ring| Introduction {
            node: NodeId(number),
            cluster,
            is_whole_ring,
            former_clusters: Vec::from_iter((cluster != old).then_some(old)),
            ..Introduction::default()
        };
        let survivor = node(1, old.successor(2), true);
        assert_eq!(survivor.relation_to(&node(2, old, false)), Relation::Peer);
        for is_whole_ring in [true, false] {
            let other = node(2, old.successor(8), is_whole_ring);
            assert_eq!(survivor.relation_to(&other), Relation::OtherCluster);
            assert_eq!(other.relation_to(&survivor), Relation::OtherCluster);
        }
    }

    #[test]
    fn a_frame_names_only_the_latest_former_clusters() {
        let former_clusters = Vec::from_iter((0..64).map(|age| ClusterId(u128::MAX - age)));
        let introduction = Introduction {
            former_clusters: former_clusters.clone(),
            ..Introduction::default()
        };
        let frame = introduction.encode();
        assert!(frame.len() < 400, "{}", frame.len());
        let received = Introduction::decode(&frame).unwrap();
        assert_eq!(received.former_clusters, former_clusters[48..]);
    }

    proptest! {
        #[test]
        fn later_fields_are_ignored_and_other_bytes_never_panic(
            nonce in any::<u64>(),
            bytes in prop::collection::vec(any::<u8>(), 0..80),
        ) {
            let introduction = Introduction {
                nonce,
                objection: Some(Objection::HasBackup),
                options: [("the password".to_owned(), nonce)].into(),
                ..Introduction::default()
            };
            let longer = [introduction.encode(), bytes.clone()].concat();
            prop_assert_eq!(Introduction::decode(&longer), Some(introduction));
            let _ = Introduction::decode(&[MAGIC.as_slice(), &bytes].concat());
        }
    }
}
