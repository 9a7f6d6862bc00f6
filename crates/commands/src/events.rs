//! What is told of changes of keys: Redis' keyspace notifications.
//!
//! Whoever lets a scene tell ([`Scene::tell`]) finds a message in it for each change that a command
//! has made, among those of scripts, and hands them out once the result is stored. What happened is
//! named by the command, and by what was at its keys before and after it; no command says anything
//! of this itself. Names and order are those of Redis.

use std::borrow::Cow;

use bytes::Bytes;
use mds_protocol::strings::{Reply, integer};
use mds_types::Body;

use super::{Found, Keys, Published, Refusal, Scene, Stored, find};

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
    /// `n`: nothing was there before. No part of `A`.
    New = 1 << 14,
}

/// `K`: on a channel for each key.
const BY_KEY: u16 = 1;
/// `E`: on a channel for each event.
const BY_EVENT: u16 = 1 << 1;

/// The letters of `notify-keyspace-events` in the order in which Redis shows them. `d` tells
/// of what does not happen here: changes by modules.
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
    ('d', 1 << 13),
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

/// What a scene tells.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Teller {
    events: Events,
    database: u8,
}

impl Teller {
    pub(crate) fn is_on(self) -> bool {
        self.events.is_any()
    }
}

/// An event at one of a command's keys.
struct Deed {
    key: Bytes,
    change: Change,
    event: Cow<'static, str>,
}

impl Scene {
    /// Tells of changes from here on. The keys are those of a numbered database.
    pub fn tell(&mut self, events: Events, database: u8) {
        self.teller = Teller { events, database };
    }

    /// Whether anything is told.
    pub fn tells(&self) -> bool {
        self.teller.is_on()
    }

    /// Puts a key here, as [`Scene::place`]. If the time of what was found is over, it is taken
    /// away and that is told: whoever stores it is the only one who does. Where nobody is to hear
    /// of it, it stays until it is collected.
    pub fn place_or_bury(&mut self, key: Bytes, found: Option<Found>) {
        let now_ms = self.now_ms();
        let is_over = |found: &Found| {
            found.body != Body::Tombstone
                && found.expires_at_ms.is_some_and(|at_ms| at_ms <= now_ms)
        };
        let is_told = self.teller.events.tells(Change::Expired);
        let buried = (is_told && found.as_ref().is_some_and(is_over)).then(|| key.clone());
        self.place(key, found);
        if let Some(key) = buried {
            let nothing = Stored {
                body: Body::Tombstone,
                expires_at_ms: None,
            };
            self.write(&key, nothing);
            self.say(&key, Change::Expired, "expired");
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
        let Teller { events, database } = self.teller;
        for message in events.of_write(&body, expires, database, key) {
            self.hand_out(message);
        }
    }

    pub(crate) fn say(&mut self, key: &Bytes, change: Change, event: &str) {
        let Teller { events, database } = self.teller;
        for message in events.messages(change, event, database, key) {
            self.hand_out(message);
        }
    }

    fn hand_out(&mut self, message: Published) {
        // Where nothing may be written there is nothing to tell of.
        let _ = self.publish(message);
    }

    /// Carries a command out, and tells of what it has done.
    pub(crate) fn run_and_tell(&mut self, words: &[Bytes]) -> Result<Reply, Refusal> {
        let teller = std::mem::take(&mut self.teller);
        let name = words.first().map(|name| name.to_ascii_uppercase());
        let name = String::from_utf8(name.unwrap_or_default()).unwrap_or_default();
        let mut keys: Vec<Bytes> = Vec::new();
        for place in places_of_keys(&name, words) {
            let key = words.get(place).filter(|key| !keys.contains(key));
            keys.extend(key.cloned());
        }
        let were_there: Vec<bool> = keys.iter().map(|key| self.is_there(key)).collect();
        let question = question_of(&name, words);
        let before = self.count(&question);
        let changes = self.changes();
        let outcome = self.run(words);
        let more = self.count(&question) - before;
        self.teller = teller;
        let reply = outcome?;
        if self.changes() == changes {
            return Ok(reply);
        }
        let was_there = |key: &Bytes| {
            let place = keys.iter().position(|other| other == key);
            place.is_some_and(|place| were_there[place])
        };
        let mut gone: Vec<Bytes> = Vec::new();
        for Deed { key, change, event } in deeds_of(&name, words, &reply, more) {
            let (was_there, is_there) = (was_there(&key), self.is_there(&key));
            let is_moved = matches!(&*event, "rename_from" | "rename_to" | "copy_to" | "new");
            if is_there && !was_there && !is_moved {
                self.say(&key, Change::New, "new");
            }
            // Of what has made nothing of a string, or stored nothing, only that is told.
            let is_taken = !matches!(change, Change::Generic | Change::String);
            if is_there || is_taken && !event.ends_with("store") || is_moved {
                self.say(&key, change, &event);
            }
            if was_there && !is_there && !is_moved && !gone.contains(&key) {
                self.say(&key, Change::Generic, "del");
                gone.push(key);
            }
        }
        Ok(reply)
    }

    /// The number that a question comes to, or how many answers it has.
    fn count(&mut self, question: &[Bytes]) -> i64 {
        match question.is_empty() {
            true => 0,
            false => match self.run(question) {
                Ok(Reply::Integer(number)) => number,
                Ok(Reply::Array(answers)) => answers.len() as i64,
                _ => 0,
            },
        }
    }
}

/// The places of a command's keys. Those that are only on one string have it behind their name.
fn places_of_keys(name: &str, words: &[Bytes]) -> Vec<usize> {
    match find(name.as_bytes()) {
        // One of the others may be where the result goes.
        _ if matches!(name, "SORT" | "GEORADIUS" | "GEORADIUSBYMEMBER") => {
            (1..words.len()).collect()
        }
        Some(spec) => spec.keys.of(words),
        None if name == "BITOP" => vec![2],
        None => vec![1],
    }
}

/// The place of the stream that members of a group read, if it is only one.
fn read_stream(words: &[Bytes]) -> Option<usize> {
    match Keys::Streams.of(words)[..] {
        [place] => Some(place),
        _ => None,
    }
}

/// What has to be asked before and after a command to know what it has done.
fn question_of(name: &str, words: &[Bytes]) -> Vec<Bytes> {
    let read = (name == "XREADGROUP").then(|| read_stream(words)).flatten();
    let read = read.map(|place| [place, 2]);
    let (question, places): (&[&'static str], &[usize]) = match name {
        "SMOVE" => (&["SCARD"], &[2]),
        "XADD" => (&["XLEN"], &[1]),
        "XCLAIM" | "XAUTOCLAIM" => (&["XINFO", "CONSUMERS"], &[1, 2]),
        "XREADGROUP" => match &read {
            Some(places) => (&["XINFO", "CONSUMERS"], places),
            None => return Vec::new(),
        },
        _ => return Vec::new(),
    };
    let question = question
        .iter()
        .map(|word| Bytes::from_static(word.as_bytes()));
    let keys = places.iter().filter_map(|place| words.get(*place).cloned());
    question.chain(keys).collect()
}

/// What a command that has changed something did, in order. `more`: by how much the answer to
/// [`question_of`] it has grown.
fn deeds_of(name: &str, words: &[Bytes], reply: &Reply, more: i64) -> Vec<Deed> {
    use Change::{Generic, List, Set, SortedSet, Stream, String as Text};
    let is = |place: usize, option: &str| {
        let word = words.get(place);
        word.is_some_and(|word| word.eq_ignore_ascii_case(option.as_bytes()))
    };
    let has = |from: usize, option: &str| (from..words.len()).any(|place| is(place, option));
    // What stands behind keys whose number is at this place.
    let is_behind_keys = |at: usize, option: &str| {
        let count = words.get(at).and_then(|count| integer(count));
        let count = count.and_then(|count| usize::try_from(count).ok());
        count.is_some_and(|count| is(at.saturating_add(count) + 1, option))
    };
    let deed = |place: usize, change, event: &'static str| Deed {
        key: words.get(place).cloned().unwrap_or_default(),
        change,
        event: event.into(),
    };
    // Which of several keys it was, the reply says.
    let of_reply = |change, event: &'static str| {
        let key = match reply {
            Reply::Array(parts) => parts.first(),
            _ => None,
        };
        match key {
            Some(Reply::Bulk(key)) => vec![Deed {
                key: key.clone(),
                change,
                event: event.into(),
            }],
            _ => Vec::new(),
        }
    };
    let pushed = |at_left| if at_left { "lpush" } else { "rpush" };
    let popped = |at_left| if at_left { "lpop" } else { "rpop" };
    match name {
        "SET" | "SETEX" | "PSETEX" => {
            let is_timed =
                name != "SET" || ["EX", "PX", "EXAT", "PXAT"].iter().any(|it| has(3, it));
            let expire = is_timed.then(|| deed(1, Generic, "expire"));
            [deed(1, Text, "set")].into_iter().chain(expire).collect()
        }
        "SETNX" | "GETSET" => vec![deed(1, Text, "set")],
        "MSET" | "MSETNX" => {
            let keys = (1..words.len()).step_by(2);
            keys.map(|place| deed(place, Text, "set")).collect()
        }
        "INCR" | "DECR" | "INCRBY" | "DECRBY" => vec![deed(1, Text, "incrby")],
        "BITFIELD" => vec![deed(1, Text, "setbit")],
        "BITOP" => vec![deed(2, Text, "set")],
        "PFMERGE" => vec![deed(1, Text, "pfadd")],
        "DEL" | "UNLINK" => (1..words.len())
            .map(|place| deed(place, Generic, "del"))
            .collect(),
        // The other key is taken away first, if there is one.
        "RENAME" | "RENAMENX" => vec![
            deed(2, Change::New, "new"),
            deed(1, Generic, "rename_from"),
            deed(2, Generic, "rename_to"),
        ],
        "COPY" => vec![deed(2, Change::New, "new"), deed(2, Generic, "copy_to")],
        "GETEX" if has(2, "PERSIST") => vec![deed(1, Generic, "persist")],
        "GETEX" | "EXPIRE" | "PEXPIRE" | "EXPIREAT" | "PEXPIREAT" => {
            vec![deed(1, Generic, "expire")]
        }
        "PERSIST" => vec![deed(1, Generic, "persist")],
        "RESTORE" => vec![deed(1, Generic, "restore")],
        "HMSET" | "HSETNX" => vec![deed(1, Change::Hash, "hset")],
        "LPUSHX" => vec![deed(1, List, "lpush")],
        "RPUSHX" => vec![deed(1, List, "rpush")],
        "LMOVE" | "BLMOVE" => vec![
            deed(2, List, pushed(is(4, "LEFT"))),
            deed(1, List, popped(is(3, "LEFT"))),
        ],
        "RPOPLPUSH" | "BRPOPLPUSH" => vec![deed(2, List, "lpush"), deed(1, List, "rpop")],
        "BLPOP" => of_reply(List, "lpop"),
        "BRPOP" => of_reply(List, "rpop"),
        "LMPOP" => of_reply(List, popped(is_behind_keys(1, "LEFT"))),
        "BLMPOP" => of_reply(List, popped(is_behind_keys(2, "LEFT"))),
        "SORT" | "GEORADIUS" | "GEORADIUSBYMEMBER" => {
            let (change, event) = match name {
                "SORT" => (List, "sortstore"),
                _ => (SortedSet, "georadiusstore"),
            };
            let keys = find(name.as_bytes()).map(|spec| spec.keys.of(words));
            let target = keys.into_iter().flatten().skip(1);
            target.map(|place| deed(place, change, event)).collect()
        }
        "SMOVE" => {
            let added = (more > 0).then(|| deed(2, Set, "sadd"));
            [deed(1, Set, "srem")].into_iter().chain(added).collect()
        }
        "ZADD" if has(2, "INCR") => vec![deed(1, SortedSet, "zincr")],
        "ZINCRBY" => vec![deed(1, SortedSet, "zincr")],
        "GEOADD" => vec![deed(1, SortedSet, "zadd")],
        "BZPOPMIN" => of_reply(SortedSet, "zpopmin"),
        "BZPOPMAX" => of_reply(SortedSet, "zpopmax"),
        "ZMPOP" if is_behind_keys(1, "MIN") => of_reply(SortedSet, "zpopmin"),
        "BZMPOP" if is_behind_keys(2, "MIN") => of_reply(SortedSet, "zpopmin"),
        "ZMPOP" | "BZMPOP" => of_reply(SortedSet, "zpopmax"),
        "XADD" => {
            let trimmed = (more < 1).then(|| deed(1, Stream, "xtrim"));
            [deed(1, Stream, "xadd")]
                .into_iter()
                .chain(trimmed)
                .collect()
        }
        "XCLAIM" | "XAUTOCLAIM" if more > 0 => vec![deed(1, Stream, "xgroup-createconsumer")],
        "XREADGROUP" if more > 0 => {
            let made = read_stream(words).map(|place| deed(place, Stream, "xgroup-createconsumer"));
            made.into_iter().collect()
        }
        // What a consumer has read or acknowledged is no change of the stream.
        "XCLAIM" | "XAUTOCLAIM" | "XREADGROUP" | "XACK" => Vec::new(),
        "XGROUP" => {
            let sub = words.get(1).map(|sub| sub.to_ascii_lowercase());
            let sub = String::from_utf8(sub.unwrap_or_default()).unwrap_or_default();
            vec![Deed {
                event: format!("xgroup-{sub}").into(),
                ..deed(2, Stream, "")
            }]
        }
        // All others are called as what they do.
        _ => {
            let change = match find(name.as_bytes()).map_or("string", |spec| spec.group) {
                "list" => List,
                "set" => Set,
                "hash" => Change::Hash,
                "sorted-set" | "geo" => SortedSet,
                "stream" => Stream,
                "generic" => Generic,
                _ => Text,
            };
            vec![Deed {
                event: name.to_lowercase().into(),
                ..deed(1, change, "")
            }]
        }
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
    fn said(scene: &mut Scene) -> String {
        let messages = scene.take_messages().into_iter();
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
            let mut scene = Scene::new(NOW_MS, 1 << 20, 7);
            scene.tell(Events::parse("KAn").unwrap(), 9);
            for line in block.lines().filter(|line| !line.starts_with('#')) {
                let (command, told) = line.split_once(" =>").unwrap();
                scene.run(&words_of(command)).unwrap();
                let (told, said) = (told.trim(), said(&mut scene));
                if said != told {
                    differ.push(format!("{command}: {said:?}, not {told:?}"));
                }
            }
        }
        assert!(differ.is_empty(), "{differ:#?}");
    }

    #[test]
    fn what_is_taken_back_is_not_told() {
        let mut scene = Scene::new(NOW_MS, 1 << 20, 7);
        scene.tell(Events::parse("KA").unwrap(), 9);
        scene.begin_step();
        scene.run(&words_of("set a 1")).unwrap();
        scene.end_step(false);
        assert_eq!(said(&mut scene), "");
        scene.run(&words_of("lpush a 1")).unwrap();
        scene.run(&words_of("incr a")).unwrap_err();
        assert_eq!(said(&mut scene), "a lpush");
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
            let mut scene = Scene::new(NOW_MS, 1 << 20, 7);
            scene.tell(Events::parse(letters).unwrap(), 9);
            scene.place_or_bury(key.clone(), Some(found.clone()));
            assert_eq!(said(&mut scene), told, "{letters}");
            let stored = scene.into_results().next().unwrap().1;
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
