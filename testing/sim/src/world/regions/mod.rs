//! The regions of a cluster: their [`Layout`], and the [`crossings`] of a value between them.

pub(crate) mod crossings;
pub(crate) mod layout;

pub(crate) use layout::Layout;

/// What happens to a cluster in several regions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RegionTrial {
    /// The faults of other runs. A region may be cut off, added or removed meanwhile.
    RandomFaults,
    /// One region is cut off for many epochs, and nothing else fails.
    CutOff,
}
