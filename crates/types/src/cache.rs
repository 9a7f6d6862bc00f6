//! What the caches of a node have in common, so that they can share its spare memory.

/// The state of a cache at one moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CacheUse {
    /// The memory that it takes.
    pub bytes: usize,
    /// The part of that which holds current entries.
    pub live_bytes: usize,
    /// The lookups that it has answered since its start.
    pub hits: u64,
}

/// A cache whose capacity can change while it is used.
pub trait Resizable {
    /// Its current state.
    fn usage(&self) -> CacheUse;

    /// Evicts what exceeds the new capacity, and blocks lookups only briefly.
    fn set_capacity(&self, bytes_max: usize);
}
