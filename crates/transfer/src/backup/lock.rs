//! The lock by which the commands that change a location exclude each other.
//!
//! A command writes a lock file of its own, and then lists the others. Of two commands at least one
//! sees the other, so the store needs no conditional writes.
//!
//! **Invariants**
//!
//! 1. A lock that is not renewed expires, and a waiting command deletes it.
//! 2. A holder stops when it finds its lock deleted. So a wrong clock can make a command fail, but
//!    does not let two go on.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::repository::discard;
use super::{Host, Store};
use crate::{Error, Result};

const LOCKS: &str = "locks";
const LOCK_BYTES_MAX: u64 = 1024;

pub(super) const EXPIRY_MS: u64 = 30_000;
const RENEWAL_MS: u64 = EXPIRY_MS / 3;

/// A command waits long enough for the lock of a killed one.
const WAIT_MS: u64 = EXPIRY_MS + RENEWAL_MS;

#[derive(Serialize, Deserialize)]
struct Content {
    expires_at_ms: u64,
}

/// It is released when it is dropped.
pub(super) struct Lock<'a> {
    store: &'a dyn Store,
    host: &'a dyn Host,
    name: String,
    renewed_ms: u64,
}

impl<'a> Lock<'a> {
    pub(super) fn take(store: &'a dyn Store, host: &'a dyn Host, random: u64) -> Result<Lock<'a>> {
        let mut lock = Lock {
            store,
            host,
            name: format!("{LOCKS}/{random:016x}"),
            renewed_ms: 0,
        };
        // The content of each other lock, and how long the wait had lasted when it was first seen.
        let (mut seen, mut waited_ms) = (BTreeMap::<String, (Bytes, u64)>::new(), 0);
        loop {
            lock.write()?;
            let mut holder = None;
            for name in lock.others()? {
                let Some(bytes) = store.get(&name, 0..LOCK_BYTES_MAX)? else {
                    continue;
                };
                let content = serde_json::from_slice::<Content>(&bytes);
                let has_expired = content.is_ok_and(|it| it.expires_at_ms <= host.now_ms());
                let unchanged = seen.get(&name).filter(|(earlier, _)| *earlier == bytes);
                let since_ms = unchanged.map_or(waited_ms, |(_, since_ms)| *since_ms);
                if has_expired || waited_ms - since_ms > EXPIRY_MS {
                    discard(store, &name)?;
                } else {
                    holder = Some(store.place(&name));
                    seen.insert(name, (bytes, since_ms));
                }
            }
            let Some(holder) = holder else {
                return Ok(lock);
            };
            discard(store, &lock.name)?;
            if waited_ms > WAIT_MS {
                return Err(Error::Unavailable(format!(
                    "another `backup create` or `backup prune` is running, and holds {holder}"
                )));
            }
            if waited_ms == 0 {
                let seconds = EXPIRY_MS / 1_000;
                host.note(&format!(
                    "waiting for {holder}; the lock of a killed command expires after {seconds} s"
                ));
            }
            // Two commands that have seen each other try again at different times.
            let pause_ms = 500 + xxh3_64(&(random ^ waited_ms).to_be_bytes()) % 1_000;
            host.pause(pause_ms);
            waited_ms += pause_ms;
            host.progress("waiting", (waited_ms / 1_000, WAIT_MS / 1_000), "s")?;
        }
    }

    fn others(&self) -> Result<Vec<String>> {
        let is_lock = |name: &String| {
            let number = name.get(LOCKS.len() + 1..).unwrap_or_default();
            number.len() == 16 && number.bytes().all(|it| it.is_ascii_hexdigit())
        };
        let files = self.store.list(LOCKS)?.into_iter();
        let names = files.filter_map(|(name, bytes)| (bytes > 0).then_some(name));
        Ok(names.filter(|it| *it != self.name && is_lock(it)).collect())
    }

    fn write(&mut self) -> Result<()> {
        self.renewed_ms = self.host.now_ms();
        let expires_at_ms = self.renewed_ms + EXPIRY_MS;
        let json = serde_json::json!(Content { expires_at_ms }).to_string();
        self.store.put(&self.name, vec![json.into()])
    }

    /// Renews the lock if that is due.
    pub(super) fn keep(&mut self) -> Result<()> {
        match self.host.now_ms().abs_diff(self.renewed_ms) < RENEWAL_MS {
            true => Ok(()),
            false => self.renew(),
        }
    }

    /// Checks that no other command has taken the lock over, and renews it.
    pub(super) fn renew(&mut self) -> Result<()> {
        match self.store.get(&self.name, 0..LOCK_BYTES_MAX)? {
            Some(content) if !content.is_empty() => self.write(),
            _ => Err(Error::Unavailable(format!(
                "{} has expired, and another command has taken over",
                self.store.place(&self.name)
            ))),
        }
    }
}

impl Drop for Lock<'_> {
    fn drop(&mut self) {
        // If this fails, the lock expires.
        let _ = discard(self.store, &self.name);
    }
}
