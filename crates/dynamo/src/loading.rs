//! Keyspaces that an import is filling. Nothing expires there, and scans of clients skip them.

use mds_cluster::ClusterView;
use mds_types::database::{LIBRARIES, client_name, database_of};

use crate::api::Now;

/// Whether a load has closed a stored key.
#[inline]
pub fn is_loading(view: &ClusterView, key: &[u8]) -> bool {
    view.load.as_ref().is_some_and(|load| {
        load.includes(database_of(key)) && key != LIBRARIES && covers(&view.load_prefixes, key)
    })
}

/// Whether the prefixes of a load cover a stored key of one of its keyspaces.
pub fn covers(prefixes: &[Vec<u8>], key: &[u8]) -> bool {
    let name = client_name(key);
    prefixes.is_empty() || prefixes.iter().any(|prefix| name.starts_with(prefix))
}

/// The time for a read that sees expired records too.
pub fn before_any_expiry(now: Now) -> Now {
    Now { wall_us: 0, ..now }
}
