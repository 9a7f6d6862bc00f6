//! Clients that wait for a key to get elements, as in `BLPOP` and `XREAD BLOCK`.
//!
//! The client's node has run the command once and found nothing. It then registers here, at the
//! database's sequencer or the keys' distinguished proposer, and runs the command again when it is
//! unblocked. A failure can therefore unblock a client too early or too late, but never pops an
//! element for a client that is gone. The clients of all nodes meet here, in one queue for each key
//! and kind of element.
//!
//! **Invariants**
//!
//! 1. A client is unblocked exactly once: when a key changes, at its deadline, when it leaves, or
//!    when this node may miss changes.
//! 2. A change between the empty reply and the registration is not missed: it is newer than the
//!    version in that reply.
//! 3. A queue is ordered by the time at which each command first blocked. A client that finds
//!    nothing and registers again keeps its place.
//! 4. A write that may leave elements unblocks the first client of the queue. Each further write,
//!    and each [`RETRY_NS`] without one, unblocks twice as many as the step before. That ends when
//!    the key is known to have no elements. So no element waits long for a client that does not
//!    come, and one element does not start a race among all clients.
//! 5. Every write unblocks the clients that consume nothing.
//! 6. Before a sequencer proposes a batch, it unblocks one client of its own node for each element,
//!    so that the pops share that batch. They pass no client of another node. If one of them has
//!    several keys and none pops this one, the next step comes at once and does not double.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use mds_commands::{Elements, elements};
use mds_dynamo::net::links::LinkId;
use mds_types::{Body, Collection, Record, Version};

use crate::api::{Awaited, Now, RequestError, Tag};
use crate::paxos::{Caller, LossyCache};
use crate::wire::WaitQueue;

/// Clients that are blocked at one node, at most. Further ones are refused.
const BLOCKED_MAX: usize = 32 * 1024;

/// How long it may take from an empty reply until its client registers here. Distant nodes have
/// two round trips more.
const REGISTRATION_NS: u64 = 200_000_000;

/// How long unblocked clients have to take the elements, before further ones are unblocked.
const RETRY_NS: u64 = 50_000_000;

/// What a blocked client waits for, and since when.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Wait {
    /// The version under which its command has found nothing.
    pub seen: Version,
    awaited: Awaited,
    /// By this node's monotonic clock, which may have started later.
    since_us: i64,
}

impl Wait {
    pub(crate) fn new(now: Now, seen: Version, awaited: Awaited, waited_us: u64) -> Wait {
        Wait {
            seen,
            awaited,
            since_us: mono_us(now).saturating_sub_unsigned(waited_us),
        }
    }

    pub(crate) fn from_wire(now: Now, seen: Version, queue: Option<WaitQueue>) -> Wait {
        let waited_us = queue.as_ref().map_or(0, |it| it.waited_us);
        let awaited = match queue.map(|it| (it.group, it.is_sorted_set)) {
            None => Awaited::AnyChange,
            Some((Some(group), _)) => Awaited::GroupEntry(group),
            Some((None, true)) => Awaited::SortedSetMember,
            Some((None, false)) => Awaited::ListElement,
        };
        Wait::new(now, seen, awaited, waited_us)
    }

    /// A duration crosses the wire, so that the order of a queue depends on no wall clock.
    pub(crate) fn queue_to_wire(&self, now: Now) -> Option<WaitQueue> {
        let group = match &self.awaited {
            Awaited::AnyChange => return None,
            Awaited::ListElement | Awaited::SortedSetMember => None,
            Awaited::GroupEntry(group) => Some(group.clone()),
        };
        Some(WaitQueue {
            is_sorted_set: self.awaited == Awaited::SortedSetMember,
            group,
            waited_us: mono_us(now).abs_diff(self.since_us),
        })
    }
}

fn mono_us(now: Now) -> i64 {
    (now.mono_ns / 1_000).cast_signed()
}

/// Whether a record may have elements for the clients that consume these.
fn may_serve(record: &Record, awaited: &Awaited) -> bool {
    matches!(
        (awaited, record.collection()),
        (Awaited::ListElement, Some(Collection::List))
            | (Awaited::SortedSetMember, Some(Collection::SortedSet))
            | (Awaited::GroupEntry(_), Some(Collection::Stream))
    )
}

/// The clients that a record can serve. The first consumer of a group may take a whole stream.
fn clients_served_by(record: &Record) -> usize {
    let Body::Collection(kind @ (Collection::List | Collection::SortedSet), bytes) = &record.body
    else {
        return 1;
    };
    match elements(*kind, bytes, 0) {
        Some(Elements::Plain(all)) => all.len(),
        Some(Elements::Scored(all)) => all.len(),
        Some(Elements::Many(count)) => count,
        _ => 1,
    }
}

/// Names the request of a blocked client.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum WaitId {
    Client(Tag),
    Peer(LinkId, u64),
}

struct Client {
    caller: Caller,
    keys: Vec<Bytes>,
    wait: Wait,
    deadline_ns: u64,
    /// It orders the clients that have blocked in the same microsecond.
    serial: u64,
}

/// The clients that need the same at one key.
#[derive(Default)]
struct Queue {
    /// By the start of their wait and their serial number.
    clients: BTreeMap<(i64, u64), WaitId>,
    /// Set while the key may have elements for them.
    offer: Option<Offer>,
}

#[derive(Clone, Copy)]
struct Offer {
    /// The latest write that may have left elements.
    version: Version,
    /// The clients that the latest step has unblocked, and when the next step is due.
    count: usize,
    retry_ns: u64,
    /// One of those clients may pop another of its keys. If the record is then stored unchanged,
    /// as many further clients are unblocked at once.
    may_be_declined: bool,
}

impl Queue {
    fn first(&self, count: usize) -> impl Iterator<Item = WaitId> {
        self.clients.values().take(count).copied()
    }

    /// Takes the next step of an offer, and returns its clients.
    fn offer(&mut self, version: Version, retry_ns: u64) -> impl Iterator<Item = WaitId> {
        let count = match self.offer {
            None => 1,
            Some(declined) if declined.may_be_declined && declined.version == version => {
                declined.count
            }
            Some(previous) => BLOCKED_MAX.min(2 * previous.count),
        };
        let version = self.offer.map_or(version, |it| it.version.max(version));
        self.offer = Some(Offer {
            version,
            count,
            retry_ns,
            may_be_declined: false,
        });
        self.first(count)
    }

    /// Offers a record to the clients of this node at the head of the queue, and returns them.
    fn offer_locally(
        &mut self,
        record: &Record,
        retry_ns: u64,
        clients: &BTreeMap<WaitId, Client>,
    ) -> Vec<WaitId> {
        let is_local = |id: &WaitId| matches!(id, WaitId::Client(_));
        if !self.first(1).all(|id| is_local(&id)) {
            return Vec::new();
        }
        let served = self.first(clients_served_by(record));
        let ids: Vec<WaitId> = served.take_while(is_local).collect();
        let has_other_keys = |id| clients.get(id).is_some_and(|client| client.keys.len() > 1);
        self.offer = Some(Offer {
            version: record.version,
            count: ids.len().max(1),
            retry_ns,
            may_be_declined: ids.iter().any(has_other_keys),
        });
        ids
    }

    fn has_offered(&self, version: Version) -> bool {
        self.offer
            .is_some_and(|offer| offer.version == version && !offer.may_be_declined)
    }

    /// The key had no elements under this version.
    fn note_empty(&mut self, version: Version) {
        self.offer.take_if(|offer| offer.version <= version);
    }
}

/// The clients that are blocked at this node. Methods return those that they unblock.
#[derive(Default)]
pub(crate) struct BlockedClients {
    clients: BTreeMap<WaitId, Client>,
    /// No queue is empty.
    queues: BTreeMap<Bytes, BTreeMap<Awaited, Queue>>,
    by_deadline: BTreeSet<(u64, WaitId)>,
    /// The keys of the steps within the last [`RETRY_NS`], each with the time of its next one.
    retries: VecDeque<(u64, Bytes)>,
    last_serial: u64,
    /// The versions that other proposers have stored recently.
    recent: LossyCache<Version>,
}

impl BlockedClients {
    pub(crate) fn is_empty(&self) -> bool {
        self.clients.is_empty()
    }

    /// Whether another proposer has recently stored elements that are newer than `seen`.
    pub(crate) fn has_changed(&self, now: Now, key: &Bytes, seen: Version) -> bool {
        self.recent.get(now, key) > Some(seen)
    }

    pub(crate) fn block(
        &mut self,
        caller: Caller,
        keys: Vec<Bytes>,
        wait: Wait,
        deadline_ns: u64,
    ) -> Result<(), RequestError> {
        if self.clients.len() >= BLOCKED_MAX {
            return Err(RequestError::Overloaded("too many clients are blocked"));
        }
        let id = match caller {
            Caller::Peer { link, id, .. } => Some(WaitId::Peer(link, id)),
            caller => caller.tag().map(WaitId::Client),
        };
        let id = id.filter(|id| !self.clients.contains_key(id));
        let id = id.ok_or_else(|| RequestError::BadRequest("the request cannot block".into()))?;
        self.last_serial += 1;
        let serial = self.last_serial;
        for key in &keys {
            let queues = self.queues.entry(key.clone()).or_default();
            let queue = queues.entry(wait.awaited.clone()).or_default();
            queue.note_empty(wait.seen);
            queue.clients.insert((wait.since_us, serial), id);
        }
        self.by_deadline.insert((deadline_ns, id));
        let client = Client {
            caller,
            keys,
            wait,
            deadline_ns,
            serial,
        };
        self.clients.insert(id, client);
        Ok(())
    }

    pub(crate) fn next_deadline_ns(&self) -> Option<u64> {
        let deadline = self.by_deadline.first().map(|(at_ns, _)| *at_ns);
        let retry = self.retries.front().map(|(at_ns, _)| *at_ns);
        deadline.into_iter().chain(retry).min()
    }

    /// A record is stored, or is about to be.
    pub(crate) fn on_write(&mut self, now: Now, record: &Record) -> Vec<Caller> {
        let Some((key, _)) = self.queues.get_key_value(&record.key) else {
            return Vec::new();
        };
        let (retry_ns, mut ids) = (now.mono_ns + RETRY_NS, Vec::new());
        // The record's own key may share its memory with a whole batch.
        self.retries.push_back((retry_ns, key.clone()));
        for (awaited, queue) in self.queues.get_mut(&record.key).into_iter().flatten() {
            match awaited {
                _ if queue.has_offered(record.version) => {}
                _ if may_serve(record, awaited) => {
                    ids.extend(queue.offer(record.version, retry_ns));
                }
                Awaited::ListElement | Awaited::SortedSetMember => queue.note_empty(record.version),
                // Consumers get an error when their stream is gone.
                Awaited::GroupEntry(_) | Awaited::AnyChange => ids.extend(queue.first(BLOCKED_MAX)),
            }
        }
        self.remove_all(ids)
    }

    /// The sequencer on this node is about to propose these records.
    pub(crate) fn before_proposal(&mut self, now: Now, records: &[Record]) -> Vec<Caller> {
        let retry_ns = now.mono_ns + RETRY_NS;
        let mut unblocked = Vec::new();
        for record in records {
            let Some((key, _)) = self.queues.get_key_value(&record.key) else {
                continue;
            };
            self.retries.push_back((retry_ns, key.clone()));
            let mut ids = Vec::new();
            for (awaited, queue) in self.queues.get_mut(&record.key).into_iter().flatten() {
                if may_serve(record, awaited) {
                    ids.extend(queue.offer_locally(record, retry_ns, &self.clients));
                }
            }
            // A client with several keys must not be counted for the next record too.
            unblocked.extend(self.remove_all(ids));
        }
        unblocked
    }

    /// Another proposer stores a record here.
    pub(crate) fn on_accept(&mut self, now: Now, record: &Record, farthest_ns: u64) -> Vec<Caller> {
        use Collection::{List, SortedSet, Stream};
        if let Some(List | SortedSet | Stream) = record.collection() {
            let until_ns = now.mono_ns + REGISTRATION_NS + 2 * farthest_ns;
            self.recent.insert(&record.key, record.version, until_ns);
        }
        self.on_write(now, record)
    }

    /// Any key with this prefix may have changed.
    pub(crate) fn unblock_prefix(&mut self, prefix: &[u8]) -> Vec<Caller> {
        let keys = self
            .queues
            .iter()
            .filter(|(key, _)| key.starts_with(prefix));
        let queues = keys.flat_map(|(_, queues)| queues.values());
        self.remove_all(queues.flat_map(|it| it.first(BLOCKED_MAX)).collect())
    }

    /// Unblocks the clients whose deadline has come, and those of the offers that are overdue.
    pub(crate) fn unblock_due(&mut self, now: Now) -> Vec<Caller> {
        let is_due = |at_ns: u64| at_ns <= now.mono_ns;
        let due = self.by_deadline.iter().take_while(|it| is_due(it.0));
        let mut ids: Vec<WaitId> = due.map(|(_, id)| *id).collect();
        let retry_ns = now.mono_ns + RETRY_NS;
        while let Some((_, key)) = self.retries.pop_front_if(|it| is_due(it.0)) {
            for (_, queue) in self.queues.get_mut(&key).into_iter().flatten() {
                if let Some(offer) = queue.offer.filter(|it| is_due(it.retry_ns)) {
                    ids.extend(queue.offer(offer.version, retry_ns));
                    self.retries.push_back((retry_ns, key.clone()));
                }
            }
        }
        self.remove_all(ids)
    }

    /// Takes a client out of its queues.
    pub(crate) fn remove(&mut self, id: WaitId) -> Option<Caller> {
        let client = self.clients.remove(&id)?;
        self.by_deadline.remove(&(client.deadline_ns, id));
        for key in &client.keys {
            if let Some(queues) = self.queues.get_mut(key)
                && let Some(queue) = queues.get_mut(&client.wait.awaited)
            {
                queue.clients.remove(&(client.wait.since_us, client.serial));
                if queue.clients.is_empty() {
                    queues.remove(&client.wait.awaited);
                }
                if queues.is_empty() {
                    self.queues.remove(key);
                }
            }
        }
        Some(client.caller)
    }

    fn remove_all(&mut self, ids: Vec<WaitId>) -> Vec<Caller> {
        ids.into_iter().filter_map(|id| self.remove(id)).collect()
    }
}
