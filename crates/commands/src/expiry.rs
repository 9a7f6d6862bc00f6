//! Deleting keys that have expired.

use bytes::Bytes;

use super::WorkingSet;

/// Keys that garbage collection believes to have expired.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Expiry {
    /// The keys, as commands know them.
    pub keys: Vec<Bytes>,
    /// The latest expiry that counts, milliseconds since 1970.
    pub by_ms: u64,
}

impl Expiry {
    /// Deletes the keys that have expired both by `by_ms` and by the working set's clock, and
    /// returns their number.
    pub fn run(&self, db: &mut WorkingSet) -> usize {
        let keys = self.keys.iter();
        keys.filter(|key| db.delete_expired(key, self.by_ms))
            .count()
    }
}
