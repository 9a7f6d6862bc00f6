//! What every member does, whether it leads Raft or not.

pub(super) mod announce;
pub(super) mod features;
pub(super) mod rejoin;
pub(super) mod report;
pub(super) mod ring_entry;
