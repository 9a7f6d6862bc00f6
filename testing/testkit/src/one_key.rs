//! Runs commands on string values, and reports the change to one key.

use bytes::Bytes;
use mds_commands::{Found, Reply, WorkingSet};
use mds_types::{Body, Version};

/// A string with its expiry time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Value {
    /// The string.
    pub bytes: Bytes,
    /// Milliseconds since 1970.
    pub expires_at_ms: Option<u64>,
}

impl Value {
    /// As a working set takes it.
    pub fn found(&self, version: Option<Version>) -> Found {
        Found {
            body: Body::Value(self.bytes.clone()),
            expires_at_ms: self.expires_at_ms,
            version,
        }
    }
}

/// What is to be stored at a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// The key stays as it is.
    Nothing,
    /// This value.
    Put(Value),
    /// A tombstone.
    Delete,
}

/// Calls `run`, and returns its change to `key` with its reply.
pub fn change_of(
    mut db: WorkingSet,
    key: &str,
    run: impl FnOnce(&mut WorkingSet) -> Reply,
) -> (Change, Reply) {
    let reply = run(&mut db);
    let stored = db.into_results().find(|(name, _)| name == key);
    let stored = stored.and_then(|(_, stored)| stored);
    let change = match stored.map(|stored| (stored.body, stored.expires_at_ms)) {
        None => Change::Nothing,
        Some((Body::Value(bytes), expires_at_ms)) => Change::Put(Value {
            bytes,
            expires_at_ms,
        }),
        Some(_) => Change::Delete,
    };
    (change, reply)
}
