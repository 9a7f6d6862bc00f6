//! Feature levels: what nodes can count on in each other while releases are mixed.
//!
//! A cluster is upgraded one node at a time, under load. A message or a format that the last
//! release does not know belongs to the next level, and is used only once Raft has raised the
//! cluster's level. From then on, no node that lacks the level may take part.
//!
//! **Invariants**
//!
//! 1. A node serves only at [`FeatureLevel::FLOOR`] or above, so the data path has no branch on a
//!    lower level.
//! 2. Below that, it runs gossip and Raft, and writes no format of a higher level.
//! 3. What any level has stored stays readable.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A level of features. All below it are in force with it.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub struct FeatureLevel(pub u32);

impl FeatureLevel {
    /// The lowest level at which this version serves: that of release 0.6.0.
    pub const FLOOR: FeatureLevel = FeatureLevel(15);

    /// A load fills each tree of a long sorted set with commands of its own.
    pub const SPLIT_SORTED_SETS: FeatureLevel = FeatureLevel(16);

    /// A large tree writes its changes through to the leaves, and buffers link updates.
    pub const WRITE_THROUGH: FeatureLevel = FeatureLevel(16);

    /// Replies with many elements travel between nodes in RESP.
    pub const ENCODED_REPLIES: FeatureLevel = FeatureLevel(16);

    /// The highest level that this version supports.
    pub const KNOWN: FeatureLevel = FeatureLevel(16);
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
