//! The open connections, by the ids that the shell has given them.

use std::collections::BTreeMap;

use foldhash::HashMap;

use crate::slab::Key;

/// Every request looks its connection up several times, so that has a hash map. Iteration is in the
/// order of the ids.
#[derive(Debug, Default)]
pub(crate) struct ConnectionIds {
    hashed: HashMap<u64, Key>,
    ordered: BTreeMap<u64, Key>,
}

impl ConnectionIds {
    pub(crate) fn get(&self, id: &u64) -> Option<&Key> {
        self.hashed.get(id)
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &Key> {
        self.ordered.values()
    }

    pub(crate) fn insert(&mut self, id: u64, key: Key) -> Option<Key> {
        self.ordered.insert(id, key);
        self.hashed.insert(id, key)
    }

    pub(crate) fn remove(&mut self, id: &u64) -> Option<Key> {
        self.ordered.remove(id);
        self.hashed.remove(id)
    }
}
