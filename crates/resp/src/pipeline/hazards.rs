//! Which commands of one pipeline may run together.
//!
//! A sequencer keeps the [order](super::order) of the commands for its database. For all others:
//!
//! **Invariants**
//!
//! 1. A connection has at most one request in flight for each key. The core keeps no order among
//!    such requests. A write can be refused and stamped again after its successor, or take a longer
//!    route; a read can be retried and return a newer value than its successor.
//! 2. A Paxos round on a key with a hash tag runs beside no other write of its slot. As in a Redis
//!    Cluster, other clients then see these writes in their order.
//!
//! Such commands are fast nevertheless, because they share requests ([`coalesce`](super::coalesce),
//! [`batch`](super::batch)).

use std::collections::hash_map::Entry;

use bytes::Bytes;
use foldhash::{HashMap, HashSet};
use mds_types::slot::slot_of;
use xxhash_rust::xxh3::xxh3_64;

/// An idle connection keeps memory for this many keys, at most.
const IDLE_KEYS_MAX: usize = 256;

/// How a command uses its keys, for the order within a pipeline.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Access {
    /// It waits for earlier commands on its keys.
    Read,
    /// It waits for earlier commands on its keys, and a later handover waits for it.
    Write,
    /// A write in a Paxos round, to keys with a hash tag. It waits for earlier writes of its slot,
    /// and later ones wait for it.
    Round,
    /// A write that hands something to other clients, who then look for what was written before
    /// it. So it also waits for earlier writes of all other keys.
    Handover,
    /// It may touch any key: nothing runs beside it.
    Everything,
    /// The sequencer of this database runs it after the earlier ones of its kind.
    Ordered(u8),
}

/// The slots of those keys that may have a hash tag.
fn tagged_slots(keys: &[Bytes]) -> impl Iterator<Item = u16> {
    keys.iter()
        .filter(|key| may_have_tag(key))
        .map(|key| slot_of(key))
}

pub(crate) fn may_have_tag(key: &[u8]) -> bool {
    key.contains(&b'{')
}

/// The keys with a hash tag that are being written in one slot.
#[derive(Debug, Default)]
struct SlotWrites {
    keys: usize,
    /// They are those of a round.
    are_of_round: bool,
}

/// The commands of a connection that are in flight.
#[derive(Debug, Default)]
pub(crate) struct Hazards {
    /// The hashes of their keys. Two keys with the same hash merely wait for each other.
    keys: HashSet<u64>,
    slots: HashMap<u16, SlotWrites>,
    /// Commands in flight that have keys.
    running: usize,
    /// Those of them that write.
    writing: usize,
    /// A command that walks over all keys is in flight.
    exclusive: bool,
    /// Commands in flight that a sequencer orders, and its database.
    ordered: (usize, u8),
    /// Commands in flight that only count keys.
    counting: usize,
}

impl Hazards {
    /// Whether a command over these keys may start now.
    pub(crate) fn allows_all(&self, keys: &[Bytes], access: Access) -> bool {
        let is_free = |key: &Bytes| !self.keys.contains(&xxh3_64(key));
        let allows_others = match access {
            Access::Read => true,
            Access::Write | Access::Round => {
                let is_in_the_way =
                    |writes: &SlotWrites| writes.are_of_round || access == Access::Round;
                self.slots.is_empty()
                    || !tagged_slots(keys)
                        .any(|slot| self.slots.get(&slot).is_some_and(is_in_the_way))
            }
            Access::Handover => self.writing == 0,
            Access::Everything => false,
            Access::Ordered(database) => {
                return !self.is_busy() || self.ordered == (self.running - self.counting, database);
            }
        };
        let is_shared = !self.exclusive && self.ordered.0 == 0;
        self.running == 0 || is_shared && allows_others && keys.iter().all(is_free)
    }

    /// Whether a command that reads or writes keys is in flight.
    pub(crate) fn is_busy(&self) -> bool {
        self.running > self.counting
    }

    /// Whether all commands in flight only read, or all write.
    pub(crate) fn are_all(&self, access: Access) -> bool {
        let writing = if access == Access::Read {
            0
        } else {
            self.running
        };
        !self.exclusive && self.writing == writing
    }

    /// Whether a command over all keys may start now.
    pub(crate) fn allows_everything(&self) -> bool {
        self.running == 0
    }

    pub(crate) fn enter(&mut self, keys: &[Bytes], access: Access) {
        self.running += 1;
        if access == Access::Everything {
            self.exclusive = true;
            return;
        }
        self.writing += usize::from(access != Access::Read);
        self.counting += usize::from(keys.is_empty());
        match access {
            Access::Ordered(database) => self.ordered = (self.ordered.0 + 1, database),
            _ => self.keys.extend(keys.iter().map(|key| xxh3_64(key))),
        }
        if matches!(access, Access::Write | Access::Round) {
            for slot in tagged_slots(keys) {
                let writes = self.slots.entry(slot).or_default();
                writes.keys += 1;
                writes.are_of_round = access == Access::Round;
            }
        }
    }

    pub(crate) fn leave(&mut self, keys: &[Bytes], access: Access) {
        self.running -= 1;
        if access == Access::Everything {
            self.exclusive = false;
            return;
        }
        self.writing -= usize::from(access != Access::Read);
        self.counting -= usize::from(keys.is_empty());
        if let Access::Ordered(_) = access {
            return self.ordered.0 -= 1;
        }
        for key in keys {
            self.keys.remove(&xxh3_64(key));
        }
        if matches!(access, Access::Write | Access::Round) {
            for slot in tagged_slots(keys) {
                if let Entry::Occupied(mut writes) = self.slots.entry(slot) {
                    writes.get_mut().keys -= 1;
                    if writes.get().keys == 0 {
                        writes.remove();
                    }
                }
            }
        }
        if self.running == 0 {
            self.slots.shrink_to(IDLE_KEYS_MAX);
            self.keys.shrink_to(IDLE_KEYS_MAX);
        }
    }
}
