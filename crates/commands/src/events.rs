//! Keyspace events: Redis' notifications about changes of keys.
//!
//! A command's function reports its events through its [`Call`]. The working set adds `new` before
//! the first event of a key that the command created, and `del` after the event that emptied a
//! collection. If events are enabled ([`WorkingSet::tell`]) they become messages, which the caller
//! publishes once the result is stored. Names and order are those of Redis.

use bytes::Bytes;
use mds_types::Body;
use rustc_hash::FxHashSet;

use super::call::{Call, Outcome, count_of};
use super::{FieldTimes, Found, Group, Published, Spec, Stored, WorkingSet};

/// What kind of change it is. The numbers are what nodes tell each other.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u16)]
pub enum Change {
    /// `g`: what can be done to a key of any type.
    Generic = 1 << 2,
    /// `$`
    String = 1 << 3,
    /// `l`
    List = 1 << 4,
    /// `s`
    Set = 1 << 5,
    /// `h`
    Hash = 1 << 6,
    /// `z`
    SortedSet = 1 << 7,
    /// `x`: its time was over.
    Expired = 1 << 8,
    /// `e`: its database was beyond its bound.
    Evicted = 1 << 9,
    /// `t`
    Stream = 1 << 10,
    /// `m`: it was read, and nothing was there. No part of `A`.
    Missed = 1 << 11,
    /// `d`: a JSON document has changed.
    Module = 1 << 13,
    /// `n`: nothing was there before. No part of `A`.
    New = 1 << 14,
}

/// `K`: on a channel for each key.
const BY_KEY: u16 = 1;
/// `E`: on a channel for each event.
const BY_EVENT: u16 = 1 << 1;

/// The letters of `notify-keyspace-events` in the order in which Redis shows them.
const LETTERS: [(char, u16); 15] = [
    ('g', Change::Generic as u16),
    ('$', Change::String as u16),
    ('l', Change::List as u16),
    ('s', Change::Set as u16),
    ('h', Change::Hash as u16),
    ('z', Change::SortedSet as u16),
    ('x', Change::Expired as u16),
    ('e', Change::Evicted as u16),
    ('t', Change::Stream as u16),
    ('d', Change::Module as u16),
    ('n', Change::New as u16),
    ('K', BY_KEY),
    ('E', BY_EVENT),
    ('m', Change::Missed as u16),
    ('A', ALL),
];

/// `A`: all but `m` and `n`.
const ALL: u16 = 0b0010_0111_1111_1100;

/// Which changes are told, and where: the setting `notify-keyspace-events`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct Events(u16);

impl Events {
    /// Nothing is told.
    pub const NONE: Events = Events(0);

    /// Reads Redis' letters. None: one of them means nothing.
    pub fn parse(text: &str) -> Option<Events> {
        let bits = text.chars().map(|letter| {
            let known = LETTERS.iter().find(|(its, _)| *its == letter);
            known.map(|(_, bits)| bits)
        });
        let bits: Option<Vec<&u16>> = bits.collect();
        Some(Events(bits?.into_iter().fold(0, |all, bits| all | bits)))
    }

    /// As nodes tell each other.
    pub fn bits(self) -> u16 {
        self.0
    }

    /// From what a node has told. What only later versions know is left out.
    pub fn from_bits(bits: u32) -> Events {
        let known = LETTERS.iter().fold(0, |all, (_, bits)| all | bits);
        Events(bits as u16 & known)
    }

    /// Whether anything is told.
    pub fn is_any(self) -> bool {
        self.0 & (BY_KEY | BY_EVENT) != 0 && self.0 & !(BY_KEY | BY_EVENT) != 0
    }

    /// Whether a kind of change is told.
    pub fn tells(self, change: Change) -> bool {
        self.is_any() && self.0 & change as u16 != 0
    }

    /// What is said of an event at a key, by its client's name, in a numbered database.
    pub fn messages(
        self,
        change: Change,
        event: &str,
        database: u8,
        key: &Bytes,
    ) -> impl Iterator<Item = Published> + use<> {
        let is_told = self.tells(change);
        let published = |channel: Vec<u8>, message: Bytes| Published {
            channel: channel.into(),
            message,
            is_sharded: false,
        };
        let by_key = (is_told && self.0 & BY_KEY != 0).then(|| {
            let channel = [format!("__keyspace@{database}__:").as_bytes(), key].concat();
            published(channel, Bytes::copy_from_slice(event.as_bytes()))
        });
        let by_event = (is_told && self.0 & BY_EVENT != 0).then(|| {
            let channel = format!("__keyevent@{database}__:{event}");
            published(channel.into_bytes(), key.clone())
        });
        by_key.into_iter().chain(by_event)
    }

    /// What is said of a plain write, by somebody who does not know what was there before.
    pub fn of_write(
        self,
        stored: &Body,
        expires: bool,
        database: u8,
        key: &Bytes,
    ) -> Vec<Published> {
        let mut said = Vec::new();
        let mut tell = |change, event| said.extend(self.messages(change, event, database, key));
        match stored {
            Body::Tombstone => tell(Change::Generic, "del"),
            _ => tell(Change::String, "set"),
        }
        if expires {
            tell(Change::Generic, "expire");
        }
        said
    }
}

impl std::fmt::Display for Events {
    /// Writes the letters that [`Events::parse`] reads.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let is_all = self.0 & ALL == ALL;
        if is_all {
            f.write_str("A")?;
        }
        for (letter, bits) in &LETTERS[..LETTERS.len() - 1] {
            if self.0 & bits != 0 && !(is_all && bits & ALL != 0) {
                write!(f, "{letter}")?;
            }
        }
        Ok(())
    }
}

/// What a working set tells.
#[derive(Default, Debug)]
pub(crate) struct Teller {
    events: Events,
    /// The database of the keys; 0 on the Cluster port.
    pub(crate) database: u8,
    /// The events of the running command.
    pending: Vec<(Bytes, Change, &'static str)>,
}

impl Teller {
    pub(crate) fn is_on(&self) -> bool {
        self.events.is_any()
    }

    pub(crate) fn tells(&self, change: Change) -> bool {
        self.events.tells(change)
    }
}

impl WorkingSet {
    /// Tells of changes from here on. The keys are those of a numbered database.
    pub fn tell(&mut self, events: Events, database: u8) {
        (self.teller.events, self.teller.database) = (events, database);
    }

    /// Whether anything is told.
    pub fn tells(&self) -> bool {
        self.teller.is_on()
    }

    /// Adds a key, as [`WorkingSet::place`] does. If it has expired and `expired` events are on, it
    /// is deleted, and only the proposer that commits the deletion publishes the event. Otherwise
    /// it stays until garbage collection deletes it. A hash that has expired with its last field
    /// has the events `hexpired` and `del` instead.
    pub fn place_or_bury(&mut self, key: Bytes, found: Option<Found>) {
        let now_ms = self.now_ms();
        let is_over = |found: &Found| {
            found.body != Body::Tombstone
                && found.expires_at_ms.is_some_and(|at_ms| at_ms <= now_ms)
        };
        let times = found.as_ref().and_then(|found| FieldTimes::of(&found.body));
        let events: &[_] = match times.is_some_and(FieldTimes::ends_with_fields) {
            true => &[(Change::Hash, "hexpired"), (Change::Generic, "del")],
            false => &[(Change::Expired, "expired")],
        };
        // While `expired` events are on, nodes rely on a round to delete any expired record.
        let is_told = self.teller.tells(Change::Expired)
            || events.iter().any(|(change, _)| self.teller.tells(*change));
        let buried = (is_told && found.as_ref().is_some_and(is_over)).then(|| key.clone());
        self.place(key, found);
        if let Some(key) = buried {
            let nothing = Stored {
                body: Body::Tombstone,
                expires_at_ms: None,
            };
            self.write(&key, nothing);
            for (change, event) in events {
                self.say(&key, *change, event);
            }
        }
    }

    /// Writes a key, whatever is there, as a plain write does.
    pub fn write_plainly(&mut self, key: &Bytes, stored: Stored) {
        let was_there = self.is_there(key);
        let (body, expires) = (stored.body.clone(), stored.expires_at_ms.is_some());
        self.write(key, stored);
        if body == Body::Tombstone && !was_there {
            return;
        }
        if !was_there {
            self.say(key, Change::New, "new");
        }
        let (events, database) = (self.teller.events, self.teller.database);
        for message in events.of_write(&body, expires, database, key) {
            self.hand_out(message);
        }
    }

    pub(crate) fn say(&mut self, key: &Bytes, change: Change, event: &str) {
        let (events, database) = (self.teller.events, self.teller.database);
        for message in events.messages(change, event, database, key) {
            self.hand_out(message);
        }
    }

    fn hand_out(&mut self, message: Published) {
        // Where nothing may be written there is nothing to tell of.
        let _ = self.publish(message);
    }

    /// Those of a command's keys that exist, if events are enabled.
    pub(crate) fn existing_keys(&self, row: &Spec, words: &[Bytes]) -> Option<FxHashSet<Bytes>> {
        self.tells().then(|| {
            let keys = row.keys.of(words).map(|place| &words[place]);
            keys.filter(|key| self.is_there(key)).cloned().collect()
        })
    }

    /// Turns the events of a command into messages, or drops them if it failed. `existed`: its
    /// [`WorkingSet::existing_keys`] before it ran.
    pub(crate) fn publish_events(&mut self, existed: Option<FxHashSet<Bytes>>, is_ok: bool) {
        let Some(mut existed) = existed else { return };
        let pending = std::mem::take(&mut self.teller.pending);
        let mut pending = pending.into_iter().filter(|_| is_ok).peekable();
        while let Some((key, change, event)) = pending.next() {
            let is_there = self.is_there(&key);
            if change == Change::New {
                existed.insert(key.clone());
            } else if is_there && existed.insert(key.clone()) {
                self.say(&key, Change::New, "new");
            }
            let is_last = pending.peek().is_none_or(|(next, ..)| *next != key);
            let is_deleted = !is_there && is_last && existed.remove(&key);
            if event != "del" || is_deleted {
                self.say(&key, change, event);
            }
            if is_deleted && !matches!(change, Change::Generic | Change::Module) {
                self.say(&key, Change::Generic, "del");
            }
        }
    }
}

impl Call<'_> {
    /// Emits an event. A `del` of a key that did not exist is dropped.
    pub(crate) fn notify(&mut self, key: &Bytes, change: Change, event: &'static str) {
        if self.db.tells() {
            self.db.teller.pending.push((key.clone(), change, event));
        }
    }

    /// Emits the event of a command that replaced a key, or `del` if its result was empty.
    pub(crate) fn notify_stored(&mut self, key: &Bytes, change: Change, event: &'static str) {
        match self.db.is_there(key) {
            true => self.notify(key, change, event),
            false => self.notify(key, Change::Generic, "del"),
        }
    }

    /// Marks a key as changed, and emits the event in the class of the command's group.
    pub(crate) fn changed_key(&mut self, key: &Bytes, event: &'static str) {
        self.db.changed(key);
        let change = match self.spec.group {
            Group::String | Group::Bitmap | Group::HyperLogLog => Change::String,
            Group::Hash => Change::Hash,
            Group::List => Change::List,
            Group::Set => Change::Set,
            Group::SortedSet | Group::Geo => Change::SortedSet,
            Group::Stream => Change::Stream,
            Group::Json => Change::Module,
            _ => Change::Generic,
        };
        self.notify(key, change, event);
    }

    /// As [`Call::changed_key`], for the key at this position.
    pub(crate) fn changed(&mut self, index: usize, event: &'static str) {
        self.changed_key(self.word(index), event);
    }

    /// Replies with a number of changed elements. Unless it is 0, the first key has changed.
    pub(crate) fn changed_by(&mut self, elements: usize, event: &'static str) -> Outcome {
        if elements > 0 {
            self.changed(1, event);
        }
        count_of(elements)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_700_000_000_000;

    fn words_of(line: &str) -> Vec<Bytes> {
        let words = line.split(' ');
        words
            .map(|word| Bytes::copy_from_slice(word.as_bytes()))
            .collect()
    }

    /// The key and the event of each message on a key's channel.
    fn said(db: &mut WorkingSet) -> String {
        let messages = db.take_messages().into_iter();
        let said = messages.map(|message| {
            let channel = String::from_utf8(message.channel.to_vec()).unwrap();
            let key = channel.strip_prefix("__keyspace@9__:").unwrap().to_owned();
            format!("{key} {}", String::from_utf8_lossy(&message.message))
        });
        said.collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn each_command_tells_what_redis_tells() {
        let mut differ = Vec::new();
        for block in include_str!("../testdata/events.txt").split("\n\n") {
            let mut db = WorkingSet::new(NOW_MS, 1 << 20, 7);
            db.tell(Events::parse("KAn").unwrap(), 9);
            for line in block.lines().filter(|line| !line.starts_with('#')) {
                let (command, told) = line.split_once(" =>").unwrap();
                db.run(&words_of(command)).unwrap();
                let (told, said) = (told.trim(), said(&mut db));
                if said != told {
                    differ.push(format!("{command}: {said:?}, not {told:?}"));
                }
            }
        }
        assert!(differ.is_empty(), "{differ:#?}");
    }

    #[test]
    fn what_is_taken_back_is_not_told() {
        let mut db = WorkingSet::new(NOW_MS, 1 << 20, 7);
        db.tell(Events::parse("KA").unwrap(), 9);
        db.begin_step();
        db.run(&words_of("set a 1")).unwrap();
        db.end_step(false);
        assert_eq!(said(&mut db), "");
        db.run(&words_of("lpush a 1")).unwrap();
        db.run(&words_of("incr a")).unwrap_err();
        assert_eq!(said(&mut db), "a lpush");
    }

    #[test]
    fn a_key_whose_time_is_over_is_taken_away_only_if_that_is_told() {
        let key = Bytes::from_static(b"k");
        let found = Found {
            body: Body::Value(Bytes::from_static(b"v")),
            expires_at_ms: Some(NOW_MS),
            version: None,
        };
        for (letters, told) in [("Kx", "k expired"), ("Kg", ""), ("x", "")] {
            let mut db = WorkingSet::new(NOW_MS, 1 << 20, 7);
            db.tell(Events::parse(letters).unwrap(), 9);
            db.place_or_bury(key.clone(), Some(found.clone()));
            assert_eq!(said(&mut db), told, "{letters}");
            let stored = db.into_results().next().unwrap().1;
            assert_eq!(stored.is_some(), !told.is_empty(), "{letters}");
        }
    }

    #[test]
    fn the_letters_are_read_and_shown_as_redis_does() {
        let pairs = [
            ("KEA", "AKE"),
            ("Ex", "xE"),
            ("KEg$lshzxetd", "AKE"),
            ("KEmdn", "dnKEm"),
            ("AKEmn", "AnKEm"),
            ("", ""),
        ];
        for (given, shown) in pairs {
            let events = Events::parse(given).unwrap();
            assert_eq!(events.to_string(), shown);
            assert_eq!(Events::from_bits(events.bits().into()), events);
        }
        assert_eq!(Events::parse("Kq"), None);
        let is_any = |letters| Events::parse(letters).unwrap().is_any();
        assert!(is_any("Kx") && !is_any("x") && !is_any("KE"));
    }
}
