//! Keyspace events (Redis' `notify-keyspace-events`).
//!
//! The node that makes a change publishes its event once the change is stored: the proposer for a
//! command, and the coordinator for a plain write. Events travel as pub/sub messages, and can be
//! lost like those.
//!
//! Expiry changes nothing by itself. While `expired` events are enabled, each replica therefore
//! remembers when its keys expire, and then starts a Paxos round that deletes the key and publishes
//! the event. A key that no replica remembers is found by a read, by the scrub or by garbage
//! collection. While hash events are enabled, the same is done for the first field of a short
//! hash and for the last field of a long one, whose round publishes `hexpired`.
//!
//! The setting applies to the whole cluster. It starts as configured. A client's change is sent to
//! all nodes, and to each that connects later; the latest change wins. Raft stores it a moment
//! later, and the view brings it back after a restart.
//!
//! **Invariant**: an event is published at most once.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mds_cluster::state::EventSetting;
use mds_commands::{Change, Events, FieldTimes, Published, is_in_pages};
use mds_dynamo::rings::RingMap;
use mds_types::database::{client_key, database_of};
use mds_types::slot::partition_of;
use mds_types::{NodeId, Record, Version};

use super::{Context, Job};
use crate::api::Now;
use crate::wire::{Message, Telling};

/// Keys that were found expired and wait for their rounds, at most. Others are found again.
const FOUND_MAX: usize = 4 * 1024;

/// Rounds that one tick starts, at most.
const ROUNDS_PER_TICK: usize = 256;

/// How much longer each further replica of a key waits before it starts the round.
const NEXT_REPLICA_MS: u64 = 1_000;

/// The enabled events, and the keys that will cause `expired` events.
#[derive(Debug, Default)]
pub(crate) struct KeyspaceEvents {
    enabled: Events,
    /// When a client set them, microseconds since 1970; zero if none has.
    since_us: u64,
    expiries: Expiries,
    /// Keys that a read or the scrub found expired.
    found: BTreeSet<Bytes>,
}

/// Keys by their expiry, milliseconds since 1970.
#[derive(Debug, Default)]
struct Expiries {
    by_time: BTreeSet<(u64, Bytes)>,
    by_key: BTreeMap<Bytes, (Version, u64)>,
    /// Beyond this many keys, those that expire last are left to garbage collection.
    keys_max: usize,
}

impl Expiries {
    fn new(keys_max: usize) -> Expiries {
        Expiries {
            keys_max,
            ..Expiries::default()
        }
    }

    /// Notes a key's record, unless a newer one is known.
    fn note(&mut self, record: &Record, at_ms: Option<u64>) {
        if let Some((version, before_ms)) = self.by_key.get(&record.key) {
            if *version > record.version {
                return;
            }
            self.by_time.remove(&(*before_ms, record.key.clone()));
            self.by_key.remove(&record.key);
        }
        let Some(at_ms) = at_ms else { return };
        // A copy, because the key may share its memory with the value.
        let key = Bytes::copy_from_slice(&record.key);
        self.by_key.insert(key.clone(), (record.version, at_ms));
        self.by_time.insert((at_ms, key));
        if self.by_time.len() > self.keys_max
            && let Some((_, last)) = self.by_time.pop_last()
        {
            self.by_key.remove(&last);
        }
    }

    fn pop_due(&mut self, now_ms: u64) -> Option<Bytes> {
        self.by_time.first().filter(|(at_ms, _)| *at_ms <= now_ms)?;
        let (_, key) = self.by_time.pop_first()?;
        self.by_key.remove(&key);
        Some(key)
    }
}

impl KeyspaceEvents {
    pub(super) fn new(expiry_keys_max: usize) -> KeyspaceEvents {
        KeyspaceEvents {
            expiries: Expiries::new(expiry_keys_max),
            ..KeyspaceEvents::default()
        }
    }

    pub(crate) fn enabled(&self) -> Events {
        self.enabled
    }

    pub(super) fn set(&mut self, events: Events, since_us: u64) {
        (self.enabled, self.since_us) = (events, since_us);
        if !events.tells(Change::Expired) {
            self.found.clear();
        }
        if !self.tells_expiry() {
            self.expiries = Expiries::new(self.expiries.keys_max);
        }
    }

    fn tells_expiry(&self) -> bool {
        self.enabled.tells(Change::Expired) || self.enabled.tells(Change::Hash)
    }

    /// A client of this node changes the setting.
    pub(crate) fn configure(&mut self, now: Now, events: Events) {
        self.set(events, now.wall_us.max(self.since_us + 1));
    }

    /// The message that passes a client's setting on to another node.
    pub(crate) fn setting(&self) -> Option<Message> {
        let (events, since_us) = (self.enabled.bits().into(), self.since_us);
        (since_us > 0).then_some(Message::Telling(Telling { events, since_us }))
    }

    pub(crate) fn on_setting(&mut self, setting: Telling) {
        let events = Events::from_bits(setting.events);
        if (setting.since_us, events) > (self.since_us, self.enabled) {
            self.set(events, setting.since_us);
        }
    }

    /// The setting as Raft stores it.
    pub(crate) fn to_store(&self) -> EventSetting {
        let (since_us, bits) = (self.since_us, self.enabled.bits());
        EventSetting { since_us, bits }
    }

    pub(crate) fn on_stored(&mut self, stored: EventSetting) {
        let (events, since_us) = (stored.bits.into(), stored.since_us);
        self.on_setting(Telling { events, since_us });
    }

    /// The events of a plain write that has met its quorum.
    pub(crate) fn of_write(&self, record: &Record) -> Vec<Published> {
        let database = database_of(&record.key).unwrap_or(0);
        let (key, expires) = (client_key(&record.key), record.expires_at_ms.is_some());
        self.enabled.of_write(&record.body, expires, database, &key)
    }

    /// Schedules the round for a key that was found expired. False if `expired` events are
    /// disabled, or too many keys wait.
    pub(crate) fn note_expired(&mut self, key: &Bytes) -> bool {
        let is_wanted = self.enabled.tells(Change::Expired);
        if !is_wanted || self.found.len() >= FOUND_MAX {
            return false;
        }
        self.found.insert(Bytes::copy_from_slice(key));
        true
    }

    pub(crate) fn note_write(&mut self, record: &Record, rings: &RingMap, me: NodeId) {
        if self.tells_expiry() {
            let partition = partition_of(&record.key, rings.partition_count());
            let rank = rings.write_replicas(partition).index_of(me);
            let wait_ms = rank.unwrap_or_default() as u64 * NEXT_REPLICA_MS;
            let is_told = |change| self.enabled.tells(change);
            let key_ms = record.expires_at_ms.filter(|_| is_told(Change::Expired));
            let times = FieldTimes::of(&record.body).filter(|_| is_told(Change::Hash));
            let field_ms = times.and_then(|times| match is_in_pages(&record.body) {
                true => times.last_ms,
                false => Some(times.first_ms),
            });
            let at_ms = key_ms.into_iter().chain(field_ms).min();
            let at_ms = at_ms.map(|it| it.saturating_add(wait_ms));
            self.expiries.note(record, at_ms);
        }
    }

    pub(super) fn tick(&mut self, cx: &mut Context<'_>) {
        if cx.is_serving && !cx.is_draining {
            let now_ms = cx.now.wall_ms();
            let next = || {
                self.expiries
                    .pop_due(now_ms)
                    .or_else(|| self.found.pop_first())
            };
            let due = std::iter::from_fn(next).take(ROUNDS_PER_TICK);
            cx.jobs.extend(due.map(Job::Repair));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXPIRIES_MAX: usize = 100;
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
    fn a_key_expires_as_its_latest_record_says() {
        let mut expiries = Expiries::new(EXPIRIES_MAX);
        expiries.note(&record(1, 5), Some(100));
        expiries.note(&record(1, 6), Some(200));
        expiries.note(&record(1, 4), Some(50));
        expiries.note(&record(2, 1), Some(150));
        expiries.note(&record(3, 1), Some(160));
        expiries.note(&record(3, 2), None);
        assert_eq!(expiries.pop_due(149), None);
        assert_eq!(expiries.pop_due(200), Some("2".into()));
        assert_eq!(expiries.pop_due(200), Some("1".into()));
        assert_eq!(expiries.pop_due(u64::MAX), None);
        assert!(expiries.by_key.is_empty());
    }

    #[test]
    fn of_too_many_keys_those_that_expire_last_are_forgotten() {
        let mut expiries = Expiries::new(EXPIRIES_MAX);
        for key in 0..=EXPIRIES_MAX {
            expiries.note(&record(key, 1), Some((EXPIRIES_MAX - key) as u64));
        }
        assert_eq!(
            (expiries.by_time.len(), expiries.by_key.len()),
            (EXPIRIES_MAX, EXPIRIES_MAX)
        );
        assert!(!expiries.by_key.contains_key(&record(0, 1).key));
        assert_eq!(expiries.pop_due(0), Some(EXPIRIES_MAX.to_string().into()));
    }
}
