//! The lock by which the commands that change a location exclude each other.
//!
//! A command writes a lock file of its own, and then lists the others. Of two commands at least one
//! sees the other, so the store needs no conditional writes.
//!
//! A full disk has room for a name, but not for a file's content. `prune` then takes a lock that is
//! empty, and has its expiry in its name.
//!
//! **Invariants**
//!
//! 1. A lock that is not renewed expires, and a waiting command deletes it.
//! 2. A holder stops when it finds its lock deleted. So a wrong clock can make a command fail, but
//!    does not let two go on.

use std::collections::BTreeMap;

use bytes::Bytes;
use mds_transfer::{Error, Result};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::repository::discard;
use super::{Host, Store};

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
    /// The expiry in the name of its file, if that is empty.
    named_expiry_ms: Option<u64>,
}

/// The name of a lock's file without its expiry, and that expiry if it has one. `None` if it is no
/// lock.
fn parts_of(file: &str) -> Option<(&str, Option<u64>)> {
    let (name, expiry_ms) = match file.split_once('-') {
        Some((name, expiry)) => (name, Some(expiry.parse().ok()?)),
        None => (file, None),
    };
    let number = name.get(LOCKS.len() + 1..)?;
    let is_number = number.len() == 16 && number.bytes().all(|digit| digit.is_ascii_hexdigit());
    is_number.then_some((name, expiry_ms))
}

impl<'a> Lock<'a> {
    pub(super) fn take(store: &'a dyn Store, host: &'a dyn Host, random: u64) -> Result<Lock<'a>> {
        let mut lock = Lock::new(store, host, random);
        lock.write()?;
        lock.wait(random)
    }

    /// As [`Lock::take`], with an empty file if the location refuses another. The inner error says
    /// why it refuses that too.
    pub(super) fn take_without_room(
        store: &'a dyn Store,
        host: &'a dyn Host,
        random: u64,
    ) -> Result<Result<Lock<'a>>> {
        let mut lock = Lock::new(store, host, random);
        if lock.write().is_err() {
            // Only the answer may have been lost.
            let _ = store.delete(&lock.name);
            lock.named_expiry_ms = Some(0);
            if let Err(error) = lock.write() {
                return Ok(Err(error));
            }
        }
        lock.wait(random).map(Ok)
    }

    fn new(store: &'a dyn Store, host: &'a dyn Host, random: u64) -> Lock<'a> {
        Lock {
            store,
            host,
            name: format!("{LOCKS}/{random:016x}"),
            renewed_ms: 0,
            named_expiry_ms: None,
        }
    }

    fn file(&self) -> String {
        match self.named_expiry_ms {
            Some(expiry_ms) => format!("{}-{expiry_ms}", self.name),
            None => self.name.clone(),
        }
    }

    /// Waits until this lock, which has been written, is the only one.
    fn wait(mut self, random: u64) -> Result<Lock<'a>> {
        let store = self.store;
        let host = self.host;
        // The content of each other lock, and how long the wait had lasted when it was first seen.
        let (mut seen, mut waited_ms) = (BTreeMap::<String, (Bytes, u64)>::new(), 0);
        loop {
            let mut holder = None;
            for (name, named_expiry_ms) in self.others()? {
                let Some(bytes) = store.get(&name, 0..LOCK_BYTES_MAX)? else {
                    continue;
                };
                let content = serde_json::from_slice::<Content>(&bytes).ok();
                let expiry_ms = named_expiry_ms.or(content.map(|content| content.expires_at_ms));
                let has_expired = expiry_ms.is_some_and(|ms| ms <= host.now_ms());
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
                return Ok(self);
            };
            discard(store, &self.file())?;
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
            self.write()?;
        }
    }

    /// The files of the other locks, each with the expiry in its name.
    fn others(&self) -> Result<Vec<(String, Option<u64>)>> {
        let other = |(file, bytes): (String, u64)| {
            let (name, expiry_ms) = parts_of(&file)?;
            let is_other = name != self.name && (bytes > 0 || expiry_ms.is_some());
            is_other.then_some((file, expiry_ms))
        };
        Ok(self
            .store
            .list(LOCKS)?
            .into_iter()
            .filter_map(other)
            .collect())
    }

    fn write(&mut self) -> Result<()> {
        self.renewed_ms = self.host.now_ms();
        let expires_at_ms = self.renewed_ms + EXPIRY_MS;
        if self.named_expiry_ms.is_none() {
            let json = serde_json::json!(Content { expires_at_ms }).to_string();
            return self.store.put(&self.name, vec![json.into()]);
        }
        let earlier = self.file();
        self.named_expiry_ms = Some(expires_at_ms);
        self.store.put(&self.file(), Vec::new())?;
        if earlier != self.file() {
            self.store.delete(&earlier)?;
        }
        Ok(())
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
        match self.store.get(&self.file(), 0..LOCK_BYTES_MAX)? {
            Some(content) if !content.is_empty() || self.named_expiry_ms.is_some() => self.write(),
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
        let _ = discard(self.store, &self.file());
    }
}
