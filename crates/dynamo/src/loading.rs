//! Keyspaces that an import is filling. Nothing expires there, and scans of clients skip them.

use mds_cluster::ClusterView;
use mds_types::database::{LIBRARIES, database_of};

use crate::api::Now;

/// Whether a stored key belongs to a keyspace that is being loaded.
#[inline]
pub fn is_loading(view: &ClusterView, key: &[u8]) -> bool {
    let load = view.load.as_ref();
    load.is_some_and(|load| load.includes(database_of(key)) && key != LIBRARIES)
}

/// The time for a read that sees expired records too.
pub fn before_any_expiry(now: Now) -> Now {
    Now { wall_us: 0, ..now }
}
