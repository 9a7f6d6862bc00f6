//! The files of locks. All are empty, so they fit on a full disk, and none is ever replaced.
//!
//! ```text
//! locks/NUMBER-EXPIRY   the lock lasts until this time; each renewal adds such a file
//! locks/NUMBER-0        it has ended, and its files could not be deleted
//! locks/NUMBER          a lock of release 0.6.0: its expiry as JSON, or empty if it has ended
//! ```

use std::collections::{BTreeMap, BTreeSet};

use mds_transfer::{Error, Result};
use serde::Deserialize;

use crate::format::Store;
use crate::format::repository::discard;

const LOCKS: &str = "locks";
const CONTENT_BYTES_MAX: u64 = 1024;

/// The expiry in the name of the file that ends a lock.
const ENDED: u64 = 0;

#[derive(Deserialize)]
struct Content {
    expires_at_ms: u64,
}

/// The files of one lock.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(super) struct LockFiles {
    number: u64,
    pub(super) expiries_ms: BTreeSet<u64>,
    /// The length of the file without an expiry in its name.
    content_bytes: Option<u64>,
}

/// The number and the expiry in a file's name. `None` if it is no lock.
fn parts_of(file: &str) -> Option<(u64, Option<u64>)> {
    let file = file.get(LOCKS.len() + 1..)?;
    let (number, expiry_ms) = match file.split_once('-') {
        Some((number, expiry)) => (number, Some(expiry.parse().ok()?)),
        None => (file, None),
    };
    let is_number = number.len() == 16 && number.bytes().all(|digit| digit.is_ascii_hexdigit());
    let number = u64::from_str_radix(number, 16).ok().filter(|_| is_number)?;
    Some((number, expiry_ms))
}

/// The locks of a location by their numbers, also those that have ended.
pub(super) fn list(store: &dyn Store) -> Result<BTreeMap<u64, LockFiles>> {
    let mut locks = BTreeMap::new();
    for (file, bytes) in store.list(LOCKS)? {
        let Some((number, expiry_ms)) = parts_of(&file) else {
            continue;
        };
        let files = locks.entry(number).or_insert(LockFiles::new(number));
        match expiry_ms {
            Some(expiry_ms) => _ = files.expiries_ms.insert(expiry_ms),
            None => files.content_bytes = Some(bytes),
        }
    }
    Ok(locks)
}

/// Deletes the files of the locks that have ended.
pub(in crate::format) fn delete_ended(store: &dyn Store) -> Result<()> {
    let locks = list(store)?.into_values().filter(LockFiles::has_ended);
    let names = locks.flat_map(|files| files.names());
    let is_end = |name: &String| parts_of(name).is_some_and(|(_, ms)| ms == Some(ENDED));
    // The other order would bring a lock back for a while.
    let (ends, others): (Vec<_>, Vec<_>) = names.partition(is_end);
    store.delete_all(&others)?;
    store.delete_all(&ends)
}

impl LockFiles {
    pub(super) fn new(number: u64) -> LockFiles {
        LockFiles {
            number,
            ..LockFiles::default()
        }
    }

    pub(super) fn number(&self) -> u64 {
        self.number
    }

    /// What the names of its files begin with.
    pub(super) fn stem(&self) -> String {
        format!("{LOCKS}/{:016x}", self.number)
    }

    pub(super) fn name(&self, expiry_ms: u64) -> String {
        format!("{}-{expiry_ms}", self.stem())
    }

    fn names(&self) -> Vec<String> {
        let dated = self.expiries_ms.iter().map(|ms| self.name(*ms));
        dated
            .chain(self.content_bytes.map(|_| self.stem()))
            .collect()
    }

    pub(super) fn has_ended(&self) -> bool {
        self.expiries_ms.contains(&ENDED)
            || self.expiries_ms.is_empty() && self.content_bytes == Some(0)
    }

    /// `None` if its file is malformed, or has just been deleted.
    pub(super) fn expiry_ms(&self, store: &dyn Store) -> Result<Option<u64>> {
        if let Some(latest_ms) = self.expiries_ms.last() {
            return Ok(Some(*latest_ms));
        }
        let json = store.get(&self.stem(), 0..CONTENT_BYTES_MAX)?;
        let content = json.and_then(|json| serde_json::from_slice::<Content>(&json).ok());
        Ok(content.map(|content| content.expires_at_ms))
    }

    /// Ends the lock in a way that its holder notices, with or without the right to delete.
    pub(super) fn end(&self, store: &dyn Store) -> Result<()> {
        let ended = if self.expiries_ms.is_empty() && self.content_bytes.is_some() {
            discard(store, &self.stem())
        } else {
            store.delete_all(&self.names())
        };
        match ended {
            Err(Error::Refused(_)) => store.put(&self.name(ENDED), Vec::new()),
            other => other,
        }
    }
}
