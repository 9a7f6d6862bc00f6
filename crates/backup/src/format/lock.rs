//! The lock by which the commands that change a location exclude each other.
//!
//! A command writes a lock file of its own, and then lists the others. Of two commands at least one
//! sees the other, so the store needs no conditional writes.
//!
//! **Invariants**
//!
//! 1. A lock that is not renewed expires. A waiting command ends it, and lists the locks again
//!    before it goes on.
//! 2. A renewal counts only if the file before it still exists afterwards. So no request, however
//!    slow, brings back a lock that was ended.
//! 3. If [`Lock::check`] succeeds, no other command has gone on since the lock was taken. A wrong
//!    clock can make it fail, but not succeed.

mod files;

use std::collections::{BTreeMap, BTreeSet};

use mds_transfer::{Error, Result};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use self::files::LockFiles;
pub(super) use self::files::delete_ended;
use super::{Host, Store};

pub(super) const EXPIRY_MS: u64 = 30_000;
const RENEWAL_MS: u64 = EXPIRY_MS / 3;

/// A command waits long enough for the lock of a killed one.
const WAIT_MS: u64 = EXPIRY_MS + RENEWAL_MS;

/// The file before the newest stays too, so that a listing during a renewal shows at least one.
const KEPT_FILES: usize = 2;

/// It is released when it is dropped.
pub(super) struct Lock<'a> {
    store: &'a dyn Store,
    host: &'a dyn Host,
    /// All that it may have written, and has not tried to delete.
    files: LockFiles,
    /// That of the newest file that counts.
    expiry_ms: u64,
    renewed_ms: u64,
    /// The numbers of the other locks at the last check.
    others: BTreeSet<u64>,
}

/// What a waiting command has seen of another lock.
struct Sighting {
    expiry_ms: Option<u64>,
    /// How long the wait had lasted when it first had that expiry.
    since_ms: u64,
    is_ended: bool,
}

/// The locks that a command waits for.
struct Wait<'a> {
    store: &'a dyn Store,
    host: &'a dyn Host,
    sightings: BTreeMap<u64, Sighting>,
    waited_ms: u64,
}

/// What the other locks allow.
enum Way {
    /// With the numbers of those that have ended.
    Free(BTreeSet<u64>),
    /// With the place of the lock.
    HeldBy(String),
}

impl Wait<'_> {
    /// Ends the other locks that have expired.
    fn look(&mut self, own: Option<u64>) -> Result<Way> {
        loop {
            let mut others = files::list(self.store)?;
            others.retain(|number, _| Some(*number) != own);
            let mut has_ended_any = false;
            for (number, files) in others.iter().filter(|(_, files)| !files.has_ended()) {
                let fresh = Sighting {
                    expiry_ms: files.expiry_ms(self.store)?,
                    since_ms: self.waited_ms,
                    is_ended: false,
                };
                let known = self.sightings.remove(number);
                let known = known.filter(|known| known.expiry_ms == fresh.expiry_ms);
                let sighting = self
                    .sightings
                    .entry(*number)
                    .or_insert(known.unwrap_or(fresh));
                let has_expired = sighting
                    .expiry_ms
                    .is_some_and(|ms| ms <= self.host.now_ms());
                if !has_expired && self.waited_ms - sighting.since_ms <= EXPIRY_MS {
                    return Ok(Way::HeldBy(self.store.place(&files.stem())));
                }
                if !sighting.is_ended {
                    files.end(self.store)?;
                    sighting.is_ended = true;
                    has_ended_any = true;
                }
            }
            if !has_ended_any {
                return Ok(Way::Free(others.into_keys().collect()));
            }
        }
    }

    fn pause(&mut self, holder: &str, random: u64) -> Result<()> {
        if self.waited_ms > WAIT_MS {
            return Err(Error::Unavailable(format!(
                "another `backup create` or `backup prune` is running, and holds {holder}"
            )));
        }
        if self.waited_ms == 0 {
            let seconds = EXPIRY_MS / 1_000;
            self.host.note(&format!(
                "waiting for {holder}; the lock of a killed command expires after {seconds} s"
            ));
        }
        // Two commands that have seen each other try again at different times.
        let pause_ms = 500 + random % 1_000;
        self.host.pause(pause_ms);
        self.waited_ms += pause_ms;
        let seconds = (self.waited_ms / 1_000, WAIT_MS / 1_000);
        self.host.progress("waiting", seconds, "s")
    }
}

impl<'a> Lock<'a> {
    pub(super) fn take(store: &'a dyn Store, host: &'a dyn Host, random: u64) -> Result<Lock<'a>> {
        Lock::take_if_room(store, host, random)?
    }

    /// As [`Lock::take`]. The inner error says why the location refuses even an empty file.
    pub(super) fn take_if_room(
        store: &'a dyn Store,
        host: &'a dyn Host,
        mut random: u64,
    ) -> Result<Result<Lock<'a>>> {
        let mut wait = Wait {
            store,
            host,
            sightings: BTreeMap::new(),
            waited_ms: 0,
        };
        loop {
            // A lock that has ended stays so, and each attempt needs another number.
            random = xxh3_64_with_seed(&host.now_ms().to_be_bytes(), random);
            // No file is written in vain, because it may stay for ever.
            let mut way = wait.look(None)?;
            if let Way::Free(_) = way {
                let mut lock = Lock {
                    store,
                    host,
                    files: LockFiles::new(random),
                    expiry_ms: 0,
                    renewed_ms: host.now_ms(),
                    others: BTreeSet::new(),
                };
                lock.expiry_ms = match lock.write() {
                    Ok(expiry_ms) => expiry_ms,
                    Err(error) => return Ok(Err(error)),
                };
                way = wait.look(Some(random))?;
                if let Way::Free(others) = way {
                    lock.others = others;
                    return Ok(Ok(lock));
                }
            }
            if let Way::HeldBy(holder) = way {
                wait.pause(&holder, random)?;
            }
        }
    }

    /// Adds a file, and returns its expiry.
    fn write(&mut self) -> Result<u64> {
        let unused_ms = self.files.expiries_ms.last().map_or(0, |ms| ms + 1);
        let expiry_ms = unused_ms.max(self.host.now_ms() + EXPIRY_MS);
        self.files.expiries_ms.insert(expiry_ms);
        self.store.put(&self.files.name(expiry_ms), Vec::new())?;
        Ok(expiry_ms)
    }

    /// Renews the lock if that is due.
    pub(super) fn keep(&mut self) -> Result<()> {
        let now_ms = self.host.now_ms();
        if now_ms.abs_diff(self.renewed_ms) < RENEWAL_MS {
            return Ok(());
        }
        let expiry_ms = self.write()?;
        self.check()?;
        self.expiry_ms = expiry_ms;
        self.renewed_ms = now_ms;
        while self.files.expiries_ms.len() > KEPT_FILES
            && let Some(oldest_ms) = self.files.expiries_ms.pop_first()
        {
            // If it stays, it has expired.
            let _ = self.store.delete(&self.files.name(oldest_ms));
        }
        Ok(())
    }

    /// Fails if another command has taken the lock over. The lock may be lost right afterwards, so
    /// this vouches for what was read and written before it.
    pub(super) fn check(&mut self) -> Result<()> {
        let mut locks = files::list(self.store)?;
        let own = locks.remove(&self.files.number());
        let is_intact =
            own.is_some_and(|own| !own.has_ended() && own.expiries_ms.contains(&self.expiry_ms));
        let others = BTreeSet::from_iter(locks.into_keys());
        // Release 0.6.0 does not list again, and cannot end this lock without the right to delete.
        let is_passed = self.expiry_ms <= self.host.now_ms() && !others.is_subset(&self.others);
        if !is_intact || is_passed {
            return Err(Error::Unavailable(format!(
                "{} has expired, and another command has taken over",
                self.store.place(&self.files.stem())
            )));
        }
        self.others = others;
        Ok(())
    }
}

impl Drop for Lock<'_> {
    fn drop(&mut self) {
        // If this fails, the lock expires.
        let _ = self.files.end(self.store);
    }
}
