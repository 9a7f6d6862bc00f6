//! Making room in a database that has a bound.

use bytes::Bytes;
use mds_types::Version;

use super::{Change, WorkingSet};

/// Keys that were chosen to go, each with the version that it had then.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Eviction(pub Vec<(Bytes, Version)>);

impl Eviction {
    /// Deletes those that were not written since, and says how many they are.
    pub fn run(&self, db: &mut WorkingSet) -> usize {
        let mut count = 0;
        for (key, chosen) in &self.0 {
            if db.version(key).is_some_and(|version| version <= *chosen) {
                db.replace(key, None);
                db.say(key, Change::Evicted, "evicted");
                count += 1;
            }
        }
        count
    }
}
