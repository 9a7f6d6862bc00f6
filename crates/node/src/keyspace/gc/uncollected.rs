//! Expired keys of a database that this replica holds, and the collector does not.
//!
//! Until a replica knows of a sequencer, its scrub drops expired values without telling the others.
//! Afterwards only a batch may delete them. So after an upgrade, some replicas can be left with a
//! key that no scan of the collector finds. Their own scrub finds it, and they ask the sequencer.

use mds_storage::store::Dead;
use mds_types::database::database_of;

use super::{Collector, Context, IN_FLIGHT_MAX, Kind, ROUND_KEYS_MAX};

/// The keys that wait here, at most. The next scrub finds the others again.
const KEYS_MAX: usize = 4_096;

/// The collector is given the time of so many routine scans to delete a key itself.
const SCANS_AWAITED: u64 = 2;

impl Collector {
    /// The scrub has found an expired key.
    pub(crate) fn note_uncollected(&mut self, found: &Dead) {
        if database_of(&found.key).is_some() && self.uncollected.len() < KEYS_MAX {
            self.uncollected.push(found.clone());
        }
    }

    /// Begins rounds for those keys that had expired long before `by_ms`, and forgets the others.
    pub(super) fn delete_uncollected(&mut self, cx: &mut Context<'_>, by_ms: u64) {
        let overdue_by_ms = by_ms.saturating_sub(SCANS_AWAITED * cx.gc.scan_interval_ms);
        self.uncollected.retain(|found| {
            found.expired_at_ms <= Some(overdue_by_ms) && database_of(&found.key).is_some()
        });
        while let Some(first) = self.uncollected.first()
            && self.room(cx, Kind::Expired) > 0
        {
            let database = database_of(&first.key);
            let is_in_database = |found: &mut Dead| database_of(&found.key) == database;
            let mut keys = Vec::new();
            let mut bytes = 0;
            for found in self.uncollected.extract_if(.., is_in_database) {
                keys.push(found.key);
                bytes += found.bytes;
                if keys.len() == ROUND_KEYS_MAX || bytes >= IN_FLIGHT_MAX.bytes {
                    break;
                }
            }
            self.expire(cx, keys, bytes, by_ms);
        }
    }
}
