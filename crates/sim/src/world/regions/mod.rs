//! Runs of clusters in several regions.
//!
//! The seed draws a [`Layout`]. With random faults such a run is an ordinary one, in which a whole
//! region may also be cut off, added or removed. [`cut_off`] is a run on a good network, in which
//! local requests must not fail.

pub(crate) mod crossings;
pub(crate) mod cut_off;
mod layout;
mod restarts;
pub(crate) mod voters;

pub(crate) use layout::Layout;

/// What happens to a cluster in several regions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RegionTrial {
    /// The faults of other runs. A region may be cut off, added or removed meanwhile.
    RandomFaults,
    /// One region is cut off for many epochs, and nothing else fails.
    CutOff,
}
