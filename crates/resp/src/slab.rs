//! The ids of connections, requests and jobs.
//!
//! A reply can arrive after its connection has closed and the entry was reused. The generation in
//! the key tells the two apart.

/// The node's slab, with keys that cannot be mistaken for client ids or other numbers.
pub(super) type Slab<T> = mds_node::Slab<T, Key>;

/// An entry of a slab, and its generation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Key(u64);

impl From<u64> for Key {
    fn from(number: u64) -> Key {
        Key(number)
    }
}

impl From<Key> for u64 {
    fn from(key: Key) -> u64 {
        key.0
    }
}

impl Key {
    /// The position in its slab, which no other present entry has.
    pub(super) fn index(self) -> usize {
        self.0 as u32 as usize
    }
}
