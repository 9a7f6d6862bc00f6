//! Administrators' requests to a cluster that exists.

pub(super) mod force_new_cluster;
pub(super) mod ring;
