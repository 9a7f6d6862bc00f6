//! Draws groups of keys, and pipelines of requests on them. No value is written twice.

use super::history::{Command, DUMP_OF, Group, Request, Stored};
use crate::random::Random;
use crate::world::connection::Port;

/// The keys that a group may have: strings (`s`, `t`), lists (`l`, `m`), a hash and a stream.
const SHAPES: [&str; 9] = ["s", "st", "sl", "sl", "stl", "lm", "sh", "sx", "lhx"];

/// Those of a wide workload, which also has a set (`e`) and a sorted set (`z`).
const WIDE_SHAPES: [&str; 9] = ["s", "st", "stl", "lm", "h", "sh", "sx", "ez", "lez"];

/// Requests of one pipeline, at most.
pub(super) const PIPELINE_MAX: usize = 5;

/// Elements are padded to this length, so that a few of them make a collection with pages.
const ELEMENT_BYTES: usize = 48;

/// The fields that hashes can have, and the members of sets.
const FIELDS: u64 = 10;

/// `SETRANGE` and `SETBIT` write below this offset, which is enough for a string with pages.
const OFFSET_BYTES_MAX: u64 = 700;

/// Times to live, milliseconds: one that ends within a run, and one that never does.
const TTLS_MS: [u64; 2] = [600, 600_000];

/// So many groups get a database of their own, which they also flush and count.
pub(crate) const OWN_DATABASES: u8 = 3;

/// That is one group in this many.
const OWN_DATABASE_EVERY: usize = 5;

/// Two nodes that cannot reach each other, so that their clients' commands on one slot go to
/// different proposers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Duel {
    pub(crate) port: Port,
    /// The first replica of the slot, and the other node.
    pub(crate) nodes: [usize; 2],
}

/// The hash tag of all keys in a duel.
pub(crate) const DUEL_TAG: &str = "{duel}";

pub(crate) fn draw_port(random: &mut Random) -> Port {
    [Port::Cluster, Port::Single][random.index(2)]
}

pub(super) fn draw_group(
    random: &mut Random,
    number: usize,
    duel: Option<Duel>,
    is_wide: bool,
) -> Group {
    let (port, prefix) = match duel {
        Some(duel) => (duel.port, format!("{DUEL_TAG}{number}")),
        None => (draw_port(random), format!("{{{number}}}")),
    };
    // The keys sort in the order of the shape, so plain writes race for a proposal's first key.
    let shapes = if is_wide { WIDE_SHAPES } else { SHAPES };
    let shape = shapes[random.index(shapes.len())].chars().enumerate();
    let key = |(place, kind)| format!("{prefix}.{place}{kind}");
    let keys: Vec<String> = shape.map(key).collect();
    Group {
        port,
        database: 0,
        expiring: keys.get(random.index(2 * keys.len())).cloned(),
        keys,
        operations: Vec::new(),
    }
}

/// The database that the group with this number has to itself, if any.
pub(super) fn own_database(number: usize) -> Option<u8> {
    let database = u8::try_from(number / OWN_DATABASE_EVERY + 1).ok();
    database.filter(|it| number % OWN_DATABASE_EVERY == 2 && *it <= OWN_DATABASES)
}

/// Moves a group into a database of its own. No key expires there, so that its size is exact.
pub(super) fn in_database(group: Group, database: u8) -> Group {
    Group {
        port: Port::Single,
        database,
        expiring: None,
        ..group
    }
}

/// A request for the size of a group's database.
pub(crate) fn count_all(_: &Group) -> Request {
    Request::Single(Command("DBSIZE".to_owned()))
}

/// A transaction that reads all that the keys of a group hold.
pub(crate) fn read_all(group: &Group) -> Request {
    let reads = |key: &String| [Command(format!("GET {key}")), Command(read_whole(key))];
    Request::Transaction(group.keys.iter().flat_map(reads).collect(), None)
}

/// A request that deletes all keys of a group.
pub(crate) fn delete_all(group: &Group) -> Request {
    if group.database > 0 {
        return Request::Single(Command("FLUSHDB".to_owned()));
    }
    let delete = |key: &String| Command(format!("DEL {key}"));
    Request::Transaction(group.keys.iter().map(delete).collect(), None)
}

fn read_whole(key: &str) -> String {
    match key.chars().last() {
        Some('l' | 'm') => format!("LRANGE {key} 0 -1"),
        Some('h') => (0..FIELDS).fold(format!("HMGET {key}"), |all, it| format!("{all} f{it}")),
        Some('x') => format!("XRANGE {key} - +"),
        Some('e') => format!(
            "SMISMEMBER {key} {}",
            Vec::from_iter((0..FIELDS).map(member)).join(" ")
        ),
        Some('z') => format!("ZRANGE {key} 0 -1"),
        _ => format!("GET {key}"),
    }
}

fn member(number: u64) -> String {
    format!("m{number:_<ELEMENT_BYTES$}")
}

/// Draws the requests on one group.
pub(super) struct Workload<'a> {
    pub(crate) random: &'a mut Random,
    pub(crate) group: &'a Group,
    /// The number of values written in this run.
    pub(super) values: &'a mut u64,
    /// It also draws stored scripts, sets, sorted sets, fields that expire, parts of strings,
    /// copies and more blocking commands.
    pub(super) is_wide: bool,
}

impl Workload<'_> {
    /// Requests that a client sends without waiting for replies.
    pub(super) fn pipeline(&mut self) -> Vec<Request> {
        let key = self.key();
        let length = self.random.between(2, PIPELINE_MAX as u64);
        let single = |command| Request::Single(Command(command));
        match self.random.below(10) {
            0 => {
                let (read, commands) = (single(self.read(&key)), self.commands());
                let exec = Request::Transaction(commands, Some(key.clone()));
                vec![Request::Watch(key), read, exec]
            }
            1 => (0..length).map(|_| single(self.overwrite(&key))).collect(),
            2 => (0..length).map(|_| single(self.read(&key))).collect(),
            3 | 4 => (0..length).map(|_| self.request()).collect(),
            _ => vec![self.request()],
        }
    }

    /// The request of one side of a duel: the first replica's clients overwrite a key that the
    /// other node's clients write in transactions.
    pub(crate) fn duel(&mut self, side: usize) -> Vec<Request> {
        let (first, others) = self.group.keys.split_at(1);
        let set = Command(format!("SET {} {}", first[0], self.value()));
        if side == 0 {
            return vec![Request::Single(set)];
        }
        let append = |key: &String| match key.chars().last() {
            Some('l' | 'm') => Command(format!("RPUSH {key} {}", self.value())),
            Some('h') => Command(format!("HSET {key} {} {}", self.field(), self.value())),
            Some('x') => Command(format!("XADD {key} 1-* f {}", self.value())),
            Some('e') => Command(format!("SADD {key} {}", self.member())),
            Some('z') => Command(format!("ZADD {key} {}", self.scored())),
            _ => Command(format!("APPEND {key} {}", self.value())),
        };
        let commands = [set].into_iter().chain(others.iter().map(append));
        vec![Request::Transaction(commands.collect(), None)]
    }

    fn request(&mut self) -> Request {
        let key = self.key();
        let single = |command| Request::Single(Command(command));
        match self.random.below(12) {
            9 if self.group.database > 0 => single("FLUSHDB".to_owned()),
            10 if self.group.database > 0 => count_all(self.group),
            0 if self.is_wide => Request::Stored(self.commands(), Stored::Script),
            1 if self.is_wide => Request::Stored(self.commands(), Stored::Function),
            5 | 11 if self.is_wide && key.ends_with(['l', 'm', 'z']) => single(self.blocking(&key)),
            0..=3 => Request::Transaction(self.commands(), None),
            4 => Request::Script(self.commands(), self.random.below(2) == 0),
            5 if key.ends_with(['l', 'm']) => single(format!("BLPOP {key} 0.02")),
            6 if self.group.port == Port::Single => single(self.on_two_keys(&key)),
            7 | 8 => {
                let first = self.group.keys[0].clone();
                single(self.overwrite(&first))
            }
            _ => single(self.command(&key)),
        }
    }

    /// The commands of a transaction or a script: most often one on each key.
    fn commands(&mut self) -> Vec<Command> {
        let keys = match self.random.below(3) {
            0 => (0..self.random.between(1, 3)).map(|_| self.key()).collect(),
            _ => self.group.keys.clone(),
        };
        let is_read = self.random.below(5) == 0;
        let command = |key: &String| match self.random.below(12) {
            _ if is_read => self.read(key),
            0 => self.on_two_keys(key),
            _ => self.command(key),
        };
        keys.iter().map(command).map(Command).collect()
    }

    fn key(&mut self) -> String {
        self.group.keys[self.random.index(self.group.keys.len())].clone()
    }

    fn value(&mut self) -> String {
        *self.values += 1;
        format!("v{}", self.values)
    }

    fn element(&mut self) -> String {
        format!("{:_<ELEMENT_BYTES$}", self.value())
    }

    /// One word or pair of words, or enough of them for pages.
    fn some(&mut self, draw: impl Fn(&mut Self) -> String) -> String {
        let count = [1, 1, 2, 9][self.random.index(4)];
        let words: Vec<String> = (0..count).map(|_| draw(self)).collect();
        words.join(" ")
    }

    fn field(&mut self) -> String {
        format!("f{}", self.random.below(FIELDS))
    }

    fn member(&mut self) -> String {
        member(self.random.below(FIELDS))
    }

    /// A score and a new member of a sorted set. A later member has a higher score.
    fn scored(&mut self) -> String {
        let element = self.element();
        format!("{} {element}", self.values)
    }

    /// Another key of the group that has one of these types.
    fn other(&self, key: &str, types: [char; 2]) -> Option<String> {
        let mut keys = self.group.keys.iter();
        keys.find(|it| *it != key && it.ends_with(types)).cloned()
    }

    fn may_expire(&self, key: &str) -> bool {
        self.group.expiring.as_deref() == Some(key)
    }

    fn ttl_ms(&mut self) -> u64 {
        TTLS_MS[self.random.index(TTLS_MS.len())]
    }

    /// A write that does not read. Outside a transaction it takes one round, without Paxos.
    fn overwrite(&mut self, key: &str) -> String {
        let is_collection = !key.ends_with(['s', 't']);
        match self.random.below(8) {
            // A string in a collection's place makes most commands fail until it is deleted.
            2.. if is_collection => self.command(key),
            0 => format!("DEL {key}"),
            2 => format!("MSET {key} {} {key} {}", self.value(), self.value()),
            3..=5 if self.may_expire(key) => {
                format!("SET {key} {} PX {}", self.value(), self.ttl_ms())
            }
            _ => format!("SET {key} {}", self.value()),
        }
    }

    /// A command that the Cluster port makes atomic only inside a transaction.
    fn on_two_keys(&mut self, key: &str) -> String {
        let other = self.key();
        match self.random.below(2) {
            0 => format!("MSET {key} {} {other} {}", self.value(), self.value()),
            _ => format!("MGET {key} {other}"),
        }
    }

    fn read(&mut self, key: &str) -> String {
        match (self.random.below(6), key.chars().last()) {
            (0, _) => format!("EXISTS {key}"),
            (1 | 2, Some('l' | 'm')) => format!("LLEN {key}"),
            (1 | 2, Some('h')) => format!("HLEN {key}"),
            (1 | 2, Some('x')) => format!("XLEN {key}"),
            (1 | 2, Some('e')) => format!("SCARD {key}"),
            (1 | 2, Some('z')) => format!("ZCARD {key}"),
            (1, _) => format!("STRLEN {key}"),
            _ => read_whole(key),
        }
    }

    fn blocking(&mut self, key: &str) -> String {
        let other = self.other(key, ['l', 'm']);
        match (self.random.below(4), other) {
            _ if key.ends_with('z') => format!("BZPOPMIN {key} 0.02"),
            (0, Some(other)) => format!("BLMOVE {key} {other} LEFT RIGHT 0.02"),
            (1, _) => format!("BLMPOP 0.02 1 {key} LEFT"),
            (2, _) => format!("BRPOP {key} 0.02"),
            _ => format!("BLPOP {key} 0.02"),
        }
    }

    /// A command that only a wide workload has. None: one of the others is to be drawn.
    fn wide_command(&mut self, key: &str) -> Option<String> {
        let kind = key.chars().last()?;
        let other = self.other(
            key,
            if "st".contains(kind) {
                ['s', 't']
            } else {
                ['l', 'm']
            },
        );
        let offset = self.random.below(OFFSET_BYTES_MAX);
        // The highest bit of each byte stays 0, so that replies are text.
        let bit = offset * 8 + self.random.between(1, 7);
        Some(match (kind, self.random.below(10), other) {
            ('e', 0..=2, _) => format!("SREM {key} {}", self.member()),
            ('e', ..) => format!("SADD {key} {}", self.some(Self::member)),
            ('z', 0..=3, _) => format!("ZPOPMIN {key}"),
            ('z', ..) => format!("ZADD {key} {}", self.some(Self::scored)),
            ('h', 0..=2, _) if self.may_expire(key) => {
                format!("HPEXPIRE {key} {} FIELDS 1 f0", self.ttl_ms())
            }
            ('h', 3, _) => format!("HPERSIST {key} FIELDS 1 f0"),
            ('s' | 't' | 'l' | 'm', 0, Some(other)) if !self.may_expire(key) => {
                format!("COPY {key} {other} REPLACE")
            }
            ('s' | 't', 1, _) => format!("SETRANGE {key} {offset} {}", self.value()),
            ('s' | 't', 2, _) => format!("SETBIT {key} {bit} {}", self.random.below(2)),
            ('s' | 't', 3, _) => format!("GETBIT {key} {bit}"),
            ('s' | 't', 4, _) => format!("RESTORE {key} 0 {DUMP_OF}{} REPLACE", self.value()),
            _ => return None,
        })
    }

    fn command(&mut self, key: &str) -> String {
        match self.random.below(20) {
            0..=3 => return self.read(key),
            4 => return format!("DEL {key}"),
            // The model has one deadline, which a wide workload gives to a field of a hash.
            _ if self.is_wide && key.ends_with('h') => {}
            5 | 6 if self.may_expire(key) => return format!("PEXPIRE {key} {}", self.ttl_ms()),
            _ => {}
        }
        if self.is_wide
            && let Some(command) = self.wide_command(key)
        {
            return command;
        }
        let other_list = self.other(key, ['l', 'm']);
        match (key.chars().last(), self.random.below(10), other_list) {
            (Some('l' | 'm'), 0, Some(other)) if !self.may_expire(key) => {
                format!("RENAME {key} {other}")
            }
            (Some('l' | 'm'), 1, Some(other)) => format!("LMOVE {key} {other} LEFT RIGHT"),
            (Some('l' | 'm'), 2, _) => format!("LTRIM {key} {} -1", self.random.between(1, 12)),
            (Some('l' | 'm'), 3 | 4, _) => format!("LPOP {key}"),
            (Some('l' | 'm'), ..) => format!("RPUSH {key} {}", self.some(Self::element)),
            (Some('h'), 0..=2, _) => format!("HDEL {key} {}", self.field()),
            (Some('h'), ..) => {
                let pairs = self.some(|this| format!("{} {}", this.field(), this.element()));
                format!("HSET {key} {pairs}")
            }
            (Some('x'), 0 | 1, _) => format!("XGROUP CREATE {key} g 0 MKSTREAM"),
            (Some('x'), 2 | 3, _) => format!("XREADGROUP GROUP g c COUNT 2 STREAMS {key} >"),
            (Some('x'), 4, _) => format!("XACK {key} g 1-{}", self.random.below(4)),
            (Some('x'), ..) => format!("XADD {key} 1-* f {}", self.element()),
            (_, 0, _) => format!("GETDEL {key}"),
            (_, 1..=4, _) => format!("APPEND {key} {}", self.value()),
            _ => format!("SET {key} {}", self.value()),
        }
    }
}
