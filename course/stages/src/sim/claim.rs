//! What a node reports about itself, in the stages whose goal no client can see.

use std::collections::BTreeSet;
use std::fmt;

use crate::node::NodeId;
use crate::request::RequestId;

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Claim {
    Alive(BTreeSet<NodeId>),
    Leader(Reign),
    Applied {
        index: u64,
        request: Option<RequestId>,
    },
}

/// A leader with its term. A later term is greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Reign {
    pub(crate) term: u64,
    pub(crate) leader: NodeId,
}

impl fmt::Display for Reign {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "node {} as the leader of term {}",
            self.leader, self.term
        )
    }
}
