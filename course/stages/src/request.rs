//! What clients ask, and what they can be told.

use std::collections::BTreeMap;
use std::fmt;

use crate::node::NodeId;
use crate::value::Value;

/// The name under which a value is stored.
pub type Key = String;

/// A counter for each node. Clients never look into it: they only hand it back.
pub type VersionVector = BTreeMap<NodeId, u64>;

/// Identifies a request in the whole cluster. The order of IDs says nothing about time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub(crate) u32);

impl fmt::Debug for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "#{}", self.0)
    }
}

/// What a client asks. It sends each request once, to one node.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Request {
    /// Answer with [`Response::Value`] or [`Response::Siblings`].
    Get {
        /// The key to read.
        key: Key,
    },
    /// Answer with [`Response::Written`].
    Put {
        /// The key to write.
        key: Key,
        /// Its new value.
        value: Value,
        /// From stage 6: the context of the [`Response::Siblings`] that this value replaces.
        context: VersionVector,
    },
    /// Stage 7: answer like a [`Request::Get`], but from this node's own copy.
    GetLocal {
        /// The key to read.
        key: Key,
    },
    /// Stages 8 and 11: answer with [`Response::Written`] or [`Response::Mismatch`].
    CompareAndSet {
        /// The key to write.
        key: Key,
        /// The value that the key must have. `None`: it must have none.
        expected: Option<Value>,
        /// Its new value.
        value: Value,
    },
}

impl Request {
    /// The key that the request is about.
    pub fn key(&self) -> &Key {
        match self {
            Request::Get { key }
            | Request::Put { key, .. }
            | Request::GetLocal { key }
            | Request::CompareAndSet { key, .. } => key,
        }
    }
}

/// What a client is told. A write that gets no response may take effect at any time, or never.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Response {
    /// The key has this value, or none.
    Value(Option<Value>),
    /// From stage 6: the key has these concurrent values.
    Siblings {
        /// The values, in any order.
        values: Vec<Value>,
        /// The client sends it with the write that replaces these values.
        context: VersionVector,
    },
    /// The write has taken effect.
    Written,
    /// The compare-and-set has changed nothing, because the key has this other value.
    Mismatch(Option<Value>),
    /// The request has had no effect, and never will.
    Failed,
}
