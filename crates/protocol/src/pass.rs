//! A pass: one read of a partition from one other replica, in key order. Copies, refills and full
//! repairs consist of passes.

use std::collections::BTreeMap;

use bytes::Bytes;
use mds_types::NodeId;

/// How far a pass has come. A later position is greater.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Position {
    /// It has read nothing.
    #[default]
    Start,
    /// It has read all keys up to and including this one.
    After(Bytes),
    /// It has read the whole partition.
    End,
}

impl Position {
    /// The last key that a pass has read, while it is under way.
    pub fn key(&self) -> Option<Bytes> {
        match self {
            Position::After(key) => Some(key.clone()),
            Position::Start | Position::End => None,
        }
    }
}

/// The position of the pass over each replica.
pub type Positions = BTreeMap<NodeId, Position>;
