//! What the note of a restore says about the keys that it has skipped.

use serde::{Deserialize, Serialize};

use crate::Keyspace;
use crate::value::Text;

/// Keys of a backup that the target has too.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Skipped {
    /// Their number in each keyspace of the target.
    pub counts: Vec<(Keyspace, u64)>,
    /// How many of them have expired in the backup.
    pub expired: u64,
    /// How many of them have been written since the backup.
    pub changed: u64,
    /// The first of the changed keys.
    pub names: Vec<SkippedKey>,
}

/// A key of the target.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SkippedKey {
    /// Its keyspace.
    pub db: Keyspace,
    /// Its name.
    pub key: Text,
}

impl std::fmt::Display for SkippedKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let key = crate::error::shown(&self.key.0);
        write!(f, "{key} of {}", crate::keyspace_name(self.db))
    }
}

impl Skipped {
    /// The number of skipped keys.
    pub fn count(&self) -> u64 {
        self.counts.iter().map(|(_, count)| count).sum()
    }
}
