//! What clients are told of changes of keys: Redis' keyspace notifications.
//!
//! Whoever carries a change out tells of it once it is stored: a vote says what its commands have
//! done ([`mds_commands::Events`]), and a plain write is told where it has met its quorum. The
//! messages go the way of all that is published, and may be lost on it like those.
//!
//! That a key's time is over is noticed by nobody. So while clients are to hear of it, each replica
//! remembers when its keys end, and has a vote held on those that have: it takes away what is there
//! and tells of that, so that nobody else does. What no replica remembers is found by a read, or by
//! the scrub.
//!
//! **The setting** is the whole cluster's. It begins as it is configured, and each choice of a
//! client is told to all nodes, and to those that come later: the latest one holds, as long as one
//! node remembers it.
//!
//! **Invariant**: a change is told once, or not at all.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mds_commands::database::{client_key, database_of};
use mds_commands::{Change, Events, Published};
use mds_types::{FeatureLevel, NodeId, Record, Version};

use super::Core;
use crate::api::Now;
use crate::wire::{Message, Telling};

/// Keys whose end is remembered, at most. Of more, those that end last are left to the scrub.
const ENDS_MAX: usize = 256 * 1024;

/// Keys found dead that wait for their votes, at most; others are found again.
const FOUND_MAX: usize = 4 * 1024;

/// Votes on dead keys that one tick begins, at most.
const VOTES_PER_TICK: usize = 256;

/// How much longer each further replica of a key leaves that to those before it, milliseconds.
const NEXT_REPLICA_MS: u64 = 1_000;

/// What is told, and which keys are about to end.
#[derive(Debug, Default)]
pub(super) struct Notices {
    events: Events,
    /// When a client has chosen that, microseconds since 1970; 0: nobody has.
    since_us: u64,
    ends: Ends,
    /// Keys whose time was over when somebody looked.
    found: BTreeSet<Bytes>,
    /// Votes can be held: without them nobody would take dead keys away.
    has_votes: bool,
}

/// Keys by when they end, milliseconds since 1970.
#[derive(Debug, Default)]
struct Ends {
    by_time: BTreeSet<(u64, Bytes)>,
    by_key: BTreeMap<Bytes, (Version, u64)>,
}

impl Ends {
    /// A key has this record now, unless something later is known of it.
    fn note(&mut self, record: &Record, at_ms: Option<u64>) {
        if let Some((version, before_ms)) = self.by_key.get(&record.key) {
            if *version > record.version {
                return;
            }
            self.by_time.remove(&(*before_ms, record.key.clone()));
            self.by_key.remove(&record.key);
        }
        let Some(at_ms) = at_ms else { return };
        // It must not hold on to the value.
        let key = Bytes::copy_from_slice(&record.key);
        self.by_key.insert(key.clone(), (record.version, at_ms));
        self.by_time.insert((at_ms, key));
        if self.by_time.len() > ENDS_MAX
            && let Some((_, last)) = self.by_time.pop_last()
        {
            self.by_key.remove(&last);
        }
    }

    /// The first key that has ended by now.
    fn pop_due(&mut self, now_ms: u64) -> Option<Bytes> {
        self.by_time.first().filter(|(at_ms, _)| *at_ms <= now_ms)?;
        let (_, key) = self.by_time.pop_first()?;
        self.by_key.remove(&key);
        Some(key)
    }
}

impl Notices {
    /// Begins with what is configured.
    pub(super) fn new(events: Events) -> Notices {
        Notices {
            events,
            ..Notices::default()
        }
    }

    pub(super) fn events(&self) -> Events {
        self.events
    }

    /// A record was found whose time is over. False: nobody is to hear of it, or too many are known
    /// already.
    pub(super) fn find_dead(&mut self, key: &Bytes) -> bool {
        let is_told = self.has_votes && self.events.tells(Change::Expired);
        if !is_told || self.found.len() >= FOUND_MAX {
            return false;
        }
        self.found.insert(Bytes::copy_from_slice(key));
        true
    }

    fn choose(&mut self, events: Events, since_us: u64) {
        (self.events, self.since_us) = (events, since_us);
        if !events.tells(Change::Expired) {
            (self.ends, self.found) = (Ends::default(), BTreeSet::new());
        }
    }
}

impl Core {
    /// A client has chosen what is told, for all nodes.
    pub(super) fn choose_events(&mut self, now: Now, events: Events) {
        let since_us = now.wall_us.max(self.notices.since_us + 1);
        self.notices.choose(events, since_us);
        for peer in self.usable_peers() {
            self.tell_choice(peer);
        }
    }

    /// Tells another node what a client has chosen, if one has.
    pub(super) fn tell_choice(&mut self, peer: NodeId) {
        if self.notices.since_us > 0 {
            let telling = Telling {
                events: self.notices.events.bits().into(),
                since_us: self.notices.since_us,
            };
            self.links.tell(peer, &Message::Telling(telling));
        }
    }

    /// Another node says what was chosen.
    pub(super) fn on_telling(&mut self, telling: Telling) {
        let events = Events::from_bits(telling.events);
        let here = (self.notices.since_us, self.notices.events);
        if (telling.since_us, events) > here {
            self.notices.choose(events, telling.since_us);
        }
    }

    /// A plain write has met its quorum.
    pub(super) fn tell_of_write(&mut self, record: &Record) {
        let database = database_of(&record.key).unwrap_or(0);
        let (key, expires) = (client_key(&record.key), record.expires_at_ms.is_some());
        let events = self.notices.events;
        let said: Vec<Published> = events.of_write(&record.body, expires, database, &key);
        said.into_iter().for_each(|said| self.publish_for_all(said));
    }

    /// This node, as a replica, is about to store a record.
    pub(super) fn note_end(&mut self, record: &Record) {
        if !self.notices.events.tells(Change::Expired) {
            return;
        }
        let replicas = self.rings.write_replicas(self.partition_of(&record.key));
        let place = replicas.index_of(self.view.me).unwrap_or_default() as u64;
        let at_ms = record.expires_at_ms;
        let at_ms = at_ms.map(|at_ms| at_ms.saturating_add(place * NEXT_REPLICA_MS));
        self.notices.ends.note(record, at_ms);
    }

    /// Has votes held on keys whose time is over. They take away what is there, and tell of it.
    pub(super) fn tick_notices(&mut self, now: Now) {
        self.notices.has_votes = self.view.level >= FeatureLevel::VOTES;
        if !self.notices.has_votes || !self.is_replica_serving() || self.is_draining {
            return;
        }
        for _ in 0..VOTES_PER_TICK {
            let due = self.notices.ends.pop_due(now.wall_ms());
            let Some(key) = due.or_else(|| self.notices.found.pop_first()) else {
                return;
            };
            self.with_proposer(now, |proposer, cx| proposer.repair(cx, key));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mds_types::{Body, Epoch, Hlc};

    fn record(key: usize, stamp: u64) -> Record {
        Record {
            key: key.to_string().into(),
            version: Version {
                hlc: Hlc(stamp),
                node: NodeId(1),
            },
            epoch: Epoch(1),
            expires_at_ms: None,
            body: Body::Value(Bytes::new()),
        }
    }

    #[test]
    fn a_key_ends_as_its_latest_record_says() {
        let mut ends = Ends::default();
        ends.note(&record(1, 5), Some(100));
        ends.note(&record(1, 6), Some(200));
        ends.note(&record(1, 4), Some(50));
        ends.note(&record(2, 1), Some(150));
        ends.note(&record(3, 1), Some(160));
        ends.note(&record(3, 2), None);
        assert_eq!(ends.pop_due(149), None);
        assert_eq!(ends.pop_due(200), Some("2".into()));
        assert_eq!(ends.pop_due(200), Some("1".into()));
        assert_eq!(ends.pop_due(u64::MAX), None);
        assert!(ends.by_key.is_empty());
    }

    #[test]
    fn of_too_many_keys_those_that_end_last_are_forgotten() {
        let mut ends = Ends::default();
        for key in 0..=ENDS_MAX {
            ends.note(&record(key, 1), Some((ENDS_MAX - key) as u64));
        }
        assert_eq!(
            (ends.by_time.len(), ends.by_key.len()),
            (ENDS_MAX, ENDS_MAX)
        );
        assert!(!ends.by_key.contains_key(&record(0, 1).key));
        assert_eq!(ends.pop_due(0), Some(ENDS_MAX.to_string().into()));
    }
}
