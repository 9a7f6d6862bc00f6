//! Clients that wait for a key to get elements, as in `BLPOP` and `XREAD BLOCK`.
//!
//! The client's node has run the command once and found nothing. It then registers here, at the
//! keys' distinguished proposer, and runs the command again when it is unblocked. A failure can
//! therefore unblock a client too early or too late, but never pops an element for a client that is
//! gone.
//!
//! **Invariants**
//!
//! 1. A client is unblocked exactly once: when a key changes, at its deadline, or when this node
//!    stops serving.
//! 2. A change between the empty reply and the registration is not missed: it is newer than the
//!    version in that reply.
//! 3. One change unblocks a bounded number of clients, the oldest first. Each of them that leaves
//!    elements changes the key again, which unblocks the next ones. A new stream entry is for all
//!    readers and groups, and unblocks them all.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mds_types::{Body, Collection, Record, Version};

use crate::api::{Now, RequestError};
use crate::core::paxos::{Caller, LossyCache, Submission};

/// Clients that one change of a list or sorted set unblocks, at most.
const UNBLOCKED_MAX: usize = 16;

/// Clients that are blocked at one node, at most. Further ones are refused.
const BLOCKED_MAX: usize = 32 * 1024;

/// How long it may take from an empty reply until its client registers here.
const REGISTRATION_NS: u64 = 200_000_000;

/// The clients that are blocked at this node. Methods return those that they unblock.
#[derive(Default)]
pub(in crate::core) struct BlockedClients {
    /// By serial number, which is the order of arrival.
    clients: BTreeMap<u64, Submission>,
    by_key: BTreeSet<(Bytes, u64)>,
    by_deadline: BTreeSet<(u64, u64)>,
    last_serial: u64,
    /// The versions that other proposers have stored recently.
    recent: LossyCache<Version>,
}

impl BlockedClients {
    /// Whether another proposer has recently stored elements that are newer than `seen`.
    pub(in crate::core) fn has_changed(&self, now: Now, key: &Bytes, seen: Version) -> bool {
        self.recent.get(now, key) > Some(seen)
    }

    pub(in crate::core) fn block(&mut self, client: Submission) -> Result<(), RequestError> {
        if self.clients.len() >= BLOCKED_MAX {
            return Err(RequestError::Overloaded("too many clients are blocked"));
        }
        self.last_serial += 1;
        let serial = self.last_serial;
        let keys = client.keys.iter();
        self.by_key.extend(keys.map(|key| (key.clone(), serial)));
        self.by_deadline.insert((client.deadline_ns, serial));
        self.clients.insert(serial, client);
        Ok(())
    }

    pub(in crate::core) fn next_deadline_ns(&self) -> Option<u64> {
        self.by_deadline.first().map(|(at_ns, _)| *at_ns)
    }

    /// A key may have got elements.
    pub(in crate::core) fn unblock_first(&mut self, key: &Bytes) -> Vec<Caller> {
        self.unblock(key, UNBLOCKED_MAX)
    }

    /// A change of a key concerns every client that waits for it.
    pub(in crate::core) fn unblock_all(&mut self, key: &Bytes) -> Vec<Caller> {
        self.unblock(key, BLOCKED_MAX)
    }

    /// All keys with this prefix are deleted.
    pub(in crate::core) fn unblock_prefix(&mut self, prefix: &[u8]) -> Vec<Caller> {
        let waiting = self
            .by_key
            .iter()
            .filter(|(key, _)| key.starts_with(prefix));
        self.remove(waiting.map(|(_, serial)| *serial).collect())
    }

    /// Another proposer stores a record here.
    pub(in crate::core) fn on_accept(&mut self, now: Now, record: &Record) -> Vec<Caller> {
        let most = match record.body {
            Body::Collection(Collection::List | Collection::SortedSet, _) => UNBLOCKED_MAX,
            Body::Collection(Collection::Stream, _) => BLOCKED_MAX,
            _ => return Vec::new(),
        };
        let until_ns = now.mono_ns + REGISTRATION_NS;
        self.recent.insert(&record.key, record.version, until_ns);
        self.unblock(&record.key, most)
    }

    /// Unblocks the clients whose deadline is `by_ns` or earlier.
    pub(in crate::core) fn unblock_due(&mut self, by_ns: u64) -> Vec<Caller> {
        let due = self.by_deadline.range(..=(by_ns, u64::MAX));
        self.remove(due.map(|(_, serial)| *serial).collect())
    }

    fn unblock(&mut self, key: &Bytes, most: usize) -> Vec<Caller> {
        if self.clients.is_empty() {
            return Vec::new();
        }
        let waiting = self
            .by_key
            .range((key.clone(), 0)..=(key.clone(), u64::MAX));
        self.remove(waiting.take(most).map(|(_, serial)| *serial).collect())
    }

    fn remove(&mut self, serials: Vec<u64>) -> Vec<Caller> {
        let remove = |serial| {
            let client = self.clients.remove(&serial)?;
            self.by_deadline.remove(&(client.deadline_ns, serial));
            for key in client.keys {
                self.by_key.remove(&(key, serial));
            }
            Some(client.caller)
        };
        serials.into_iter().filter_map(remove).collect()
    }
}
