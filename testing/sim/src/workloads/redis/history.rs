//! What the Redis clients sent, and what they received.

use std::fmt::{self, Write};

use mds_exec::sha1_hex;

use super::reply::Reply;
use crate::world::connection::Port;

/// Runs the commands in `ARGV`, each preceded by its number of words, and returns their replies.
const SCRIPT: &str = "local replies, at = {}, 1 \
    while at <= #ARGV do \
    local words = tonumber(ARGV[at]) \
    replies[#replies + 1] = redis.pcall(unpack(ARGV, at + 1, at + words)) \
    at = at + words + 1 \
    end \
    return replies";

/// A function library with that script as the function `run`.
pub(crate) fn library() -> String {
    format!("#!lua name=sim\nredis.register_function('run', function(_, ARGV) {SCRIPT} end)")
}

/// A word with this prefix is sent as the `DUMP` of the string that follows it.
pub(super) const DUMP_OF: &str = "dump:";

/// The commands of the workload that only read.
const READS: [&str; 16] = [
    "DBSIZE",
    "EXISTS",
    "GET",
    "GETBIT",
    "HLEN",
    "HMGET",
    "LLEN",
    "LRANGE",
    "MGET",
    "SCARD",
    "SMISMEMBER",
    "STRLEN",
    "XLEN",
    "XRANGE",
    "ZCARD",
    "ZRANGE",
];

/// Appends a command in RESP.
pub(crate) fn encode_words(words: &[&str], out: &mut Vec<u8>) {
    out.extend(format!("*{}\r\n", words.len()).bytes());
    for word in words {
        let dumped = word.strip_prefix(DUMP_OF).map(dump);
        let word = dumped.as_deref().unwrap_or(word.as_bytes());
        out.extend(format!("${}\r\n", word.len()).bytes());
        out.extend(word);
        out.extend(b"\r\n");
    }
}

/// The dump of a string of less than 64 bytes: its type, length and bytes, the version of the
/// format, and Redis' CRC-64 of all these.
fn dump(text: &str) -> Vec<u8> {
    const POLYNOMIAL: u64 = 0x95ac_9329_ac4b_c9b5;
    let mut dump = [&[0, text.len() as u8], text.as_bytes(), &[9, 0]].concat();
    let add = |crc: u64, byte: &u8| {
        let shift = |crc: u64, _| (crc >> 1) ^ ((crc & 1) * POLYNOMIAL);
        (0..8).fold(crc ^ u64::from(*byte), shift)
    };
    let crc = dump.iter().fold(0, add);
    dump.extend(crc.to_le_bytes());
    dump
}

/// One command. Keys, and only keys, begin with a hash tag.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Command(pub(crate) String);

impl Command {
    pub(super) fn words(&self) -> Vec<&str> {
        self.0.split(' ').collect()
    }

    fn keys(&self) -> impl Iterator<Item = &str> {
        self.0.split(' ').filter(|word| word.starts_with('{'))
    }

    fn is_read(&self) -> bool {
        let name = self.0.split(' ').next();
        name.is_some_and(|name| READS.contains(&name))
    }
}

/// What has to take effect atomically.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Request {
    Single(Command),
    /// `WATCH` of this key.
    Watch(String),
    /// `MULTI`, these commands and `EXEC`; the key that the connection watches.
    Transaction(Vec<Command>, Option<String>),
    /// `EVAL` of a script that runs these commands. It declares all keys, or only the first.
    Script(Vec<Command>, bool),
    /// A call of that script by its name.
    Stored(Vec<Command>, Stored),
}

/// How a script is stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Stored {
    /// By `SCRIPT LOAD`, right before its `EVALSHA`.
    Script,
    /// In the [`library`], for `FCALL`.
    Function,
}

impl Request {
    pub(crate) fn commands(&self) -> &[Command] {
        match self {
            Request::Single(command) => std::slice::from_ref(command),
            Request::Watch(_) => &[],
            Request::Transaction(commands, _)
            | Request::Script(commands, _)
            | Request::Stored(commands, _) => commands,
        }
    }

    fn watched(&self) -> Option<&str> {
        match self {
            Request::Watch(key) | Request::Transaction(_, Some(key)) => Some(key),
            _ => None,
        }
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &str> {
        let named = self.commands().iter().flat_map(Command::keys);
        named.chain(self.watched())
    }

    /// Whether it changes neither keys nor the connection's watch.
    pub(super) fn is_read(&self) -> bool {
        self.watched().is_none() && self.commands().iter().all(Command::is_read)
    }

    /// Its bytes in RESP, and the number of replies to them. The last reply is the result.
    pub(super) fn encode(&self) -> (Vec<u8>, usize) {
        let (mut out, mut replies) = (Vec::new(), 0);
        let mut put = |words: &[&str]| {
            encode_words(words, &mut out);
            replies += 1;
        };
        match self {
            Request::Single(command) => put(&command.words()),
            Request::Watch(key) => put(&["WATCH", key]),
            Request::Transaction(commands, _) => {
                put(&["MULTI"]);
                commands.iter().for_each(|command| put(&command.words()));
                put(&["EXEC"]);
            }
            Request::Script(_, declares_all) => {
                let name = if self.is_read() { "EVAL_RO" } else { "EVAL" };
                self.call([name, SCRIPT], *declares_all, put);
            }
            Request::Stored(_, Stored::Script) => {
                put(&["SCRIPT", "LOAD", SCRIPT]);
                self.call(["EVALSHA", &sha1_hex(SCRIPT.as_bytes())], true, put);
            }
            Request::Stored(_, Stored::Function) => self.call(["FCALL", "run"], true, put),
        }
        (out, replies)
    }

    /// Hands `put` the call of [`SCRIPT`] that begins with these words.
    fn call(&self, start: [&str; 2], declares_all: bool, put: impl FnOnce(&[&str])) {
        let declared = if declares_all { usize::MAX } else { 1 };
        let keys: Vec<&str> = self.keys().take(declared).collect();
        let mut arguments = format!("{} {}", keys.len(), keys.join(" "));
        for command in self.commands() {
            let _ = write!(arguments, " {} {}", command.words().len(), command.0);
        }
        put(&Vec::from_iter(
            start.into_iter().chain(arguments.split(' ')),
        ));
    }
}

/// How a request ended for its client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Ending {
    /// No reply, or `UNKNOWN`: it may take effect at any later time, or never.
    Unknown,
    /// It was not sent, or the reply says that nothing was done.
    Refused,
    /// The reply, and when the client received it.
    Replied(Reply, u64),
}

impl Ending {
    pub(crate) fn of(reply: Reply, now_ns: u64) -> Ending {
        match reply.code() {
            Some("UNKNOWN") => Ending::Unknown,
            Some("QUORUM" | "BUSY" | "LOADING" | "TIMEOUT" | "OOM") => Ending::Refused,
            Some("EXECABORT") if reply.is_out_of_space() => Ending::Refused,
            // A node that has just started knows no feature level until Raft has a leader.
            Some("ERR") if matches!(&reply, Reply::Error(it) if it.contains("is at level 0")) => {
                Ending::Refused
            }
            _ => Ending::Replied(reply, now_ns),
        }
    }
}

/// A request in the history.
#[derive(Clone, Debug)]
pub(crate) struct Operation {
    pub(crate) connection: u64,
    pub(crate) request: Request,
    pub(super) sent_ns: u64,
    pub(crate) ending: Ending,
}

impl Operation {
    pub(super) fn replied_ns(&self) -> Option<u64> {
        match self.ending {
            Ending::Replied(_, at_ns) => Some(at_ns),
            Ending::Unknown | Ending::Refused => None,
        }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let commands = self.request.commands().iter();
        let commands: Vec<&str> = commands.map(|command| command.0.as_str()).collect();
        let commands = commands.join("; ");
        let request = match &self.request {
            Request::Single(_) => commands,
            Request::Watch(key) => format!("WATCH {key}"),
            Request::Transaction(..) => format!("MULTI; {commands}; EXEC"),
            Request::Script(..) => format!("EVAL [{commands}]"),
            Request::Stored(_, stored) => format!("{stored:?} [{commands}]"),
        };
        let (connection, sent_s) = (self.connection, self.sent_ns as f64 / 1e9);
        let ending = match &self.ending {
            Ending::Replied(reply, at_ns) => format!("{reply:?} at {:.6}", *at_ns as f64 / 1e9),
            ending => format!("{ending:?}"),
        };
        let line = format!("connection {connection} at {sent_s:.6}: {request} -> {ending}");
        // Long values are padded with this character.
        f.write_str(&line.replace('_', ""))
    }
}

/// A few keys of one slot, with all requests on them in the order they were sent on each
/// connection.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) port: Port,
    /// The group has this database to itself, unless it is database 0.
    pub(crate) database: u8,
    /// The last letter of each key tells the type that most commands expect there.
    pub(crate) keys: Vec<String>,
    /// The only key that is given a time to live.
    pub(crate) expiring: Option<String>,
    pub(crate) operations: Vec<Operation>,
}
