//! Dotted version vectors: a write replaces exactly the values that its client has read.
//!
//! Each value has a *dot*: its coordinator, and that node's count of writes to the key. One version
//! vector says which dots a copy has seen.
//!
//! **Invariant.** If a copy's vector covers a dot, the copy has that value, or a write that has
//! replaced it. A vector entry covers all of a node's earlier dots too. That is why a coordinator
//! stores its own writes, even of keys of which it is no replica, and always sends its whole copy.

use std::collections::BTreeMap;

use mds_stages::{NodeId, Response, Value, VersionVector};

use super::versions::{Versions, Write};

type Dot = (NodeId, u64);

#[derive(Clone, Default, PartialEq, Hash, Debug)]
pub(crate) struct Siblings {
    seen: VersionVector,
    values: BTreeMap<Dot, Value>,
}

impl Versions for Siblings {
    /// Otherwise the coordinator could give out a dot twice.
    const COORDINATOR_STORES_FIRST: bool = true;

    fn write(mut self, write: Write) -> Self {
        self.values.retain(|dot, _| !covers(&write.context, dot));
        advance(&mut self.seen, write.context);
        let counter = self.seen.entry(write.coordinator).or_default();
        *counter += 1;
        self.values
            .insert((write.coordinator, *counter), write.value);
        self
    }

    /// A value that one side has seen and no longer holds has been replaced. All others stay.
    fn merge(mut self, other: Self) -> Self {
        self.values
            .retain(|dot, _| other.values.contains_key(dot) || !covers(&other.seen, dot));
        for (dot, value) in other.values {
            if !covers(&self.seen, &dot) {
                self.values.insert(dot, value);
            }
        }
        advance(&mut self.seen, other.seen);
        self
    }

    fn into_response(self) -> Response {
        Response::Siblings {
            values: self.values.into_values().collect(),
            context: self.seen,
        }
    }
}

fn covers(vector: &VersionVector, (node, counter): &Dot) -> bool {
    vector.get(node).is_some_and(|seen| seen >= counter)
}

/// Raises each entry of `vector` to that of `other`.
fn advance(vector: &mut VersionVector, other: VersionVector) {
    for (node, counter) in other {
        let entry = vector.entry(node).or_default();
        *entry = counter.max(*entry);
    }
}
