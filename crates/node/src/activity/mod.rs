//! What the clients of one node are doing: hot keys, slow commands and connections.
//!
//! The front-end for client connections collects it, and reports one [`Topic`] on request.

mod hot_keys;

use bytes::Bytes;
use mds_types::database::{client_name, database_of};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::LatencyHistogram;

pub use self::hot_keys::{HotKey, HotKeySampler, HotKeys};

/// A report keeps this many bytes of a key's name.
pub const NAME_BYTES_MAX: usize = 256;

/// A node reports this many of its latest slow commands.
pub const SLOW_COMMANDS_MAX: usize = 128;

/// A node reports this many connections, and this many client hosts.
pub const CONNECTIONS_MAX: usize = 1_000;

/// A part of the activity.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Topic {
    /// See [`HotKeys`].
    HotKeys,
    /// See [`Latencies`].
    Latencies,
    /// See [`Clients`].
    Clients,
    /// See [`RedisServers`].
    RedisServers,
}

/// The report on a [`Topic`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "each variant is documented at its body")]
pub enum Activity {
    HotKeys(HotKeys),
    Latencies(Latencies),
    Clients(Clients),
    RedisServers(RedisServers),
}

/// The Redis servers that take this node for their master, apart from the replica that it feeds.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RedisServers {
    /// The hosts of the Sentinels that monitor it.
    pub sentinels: Vec<String>,
    /// The address of each replica whose `PSYNC` it keeps refusing, and the reason.
    pub refused_replicas: Vec<(String, String)>,
}

/// A key as the application named it. Its size is bounded.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct KeyName {
    /// None: the keyspace of the Cluster port.
    pub database: Option<u8>,
    /// The first [`NAME_BYTES_MAX`] bytes of the name.
    pub start: Vec<u8>,
    /// The length of the whole name.
    pub length: usize,
    /// A hash of the database and the whole name, which is equal on all nodes.
    pub hash: u64,
}

impl KeyName {
    /// `database`: the one that the client has selected. Without one, `key` is a stored key, which
    /// may have the prefix of a database.
    pub fn new(database: Option<u8>, key: &[u8]) -> KeyName {
        let mut name = KeyName {
            database,
            start: Vec::with_capacity(NAME_BYTES_MAX),
            length: 0,
            hash: 0,
        };
        name.set(database, key);
        name
    }

    /// Makes this the name of another key, without an allocation.
    fn set(&mut self, database: Option<u8>, key: &[u8]) {
        self.hash = KeyName::hash_of(database, key);
        let (database, key) = without_prefix(database, key);
        (self.database, self.length) = (database, key.len());
        self.start.clear();
        self.start
            .extend_from_slice(&key[..key.len().min(NAME_BYTES_MAX)]);
    }

    fn hash_of(database: Option<u8>, key: &[u8]) -> u64 {
        let (database, key) = without_prefix(database, key);
        xxh3_64_with_seed(key, database.map_or(u64::MAX, u64::from))
    }
}

fn without_prefix(database: Option<u8>, key: &[u8]) -> (Option<u8>, &[u8]) {
    match (database, database_of(key)) {
        (None, stored_in @ Some(_)) => (stored_in, client_name(key)),
        _ => (database, key),
    }
}

/// How long Redis commands have taken.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Latencies {
    /// Commands that take this long enter the slow log. None: the log is off.
    pub threshold_us: Option<u64>,
    /// The latest entries of the slow log, the newest first.
    pub slow: Vec<SlowCommand>,
    /// Each command that was called since the start, or since `CONFIG RESETSTAT`.
    pub commands: Vec<(&'static str, LatencyHistogram)>,
}

/// An entry of the slow log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SlowCommand {
    /// When it was answered, in seconds since 1970.
    pub at_s: u64,
    /// How long it took.
    pub took_us: u64,
    /// None: it came through the Cluster port.
    pub database: Option<u8>,
    /// As `SLOWLOG GET` shows them.
    pub words: Vec<Bytes>,
    /// The client's address.
    pub address: String,
    /// The name from `CLIENT SETNAME`.
    pub client_name: Bytes,
}

/// The connections of Redis clients.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Clients {
    /// The number of all connections.
    pub total: usize,
    /// The hosts with the most connections, and how many each has.
    pub hosts: Vec<(String, usize)>,
    /// The connections that were active most recently.
    pub connections: Vec<Connection>,
}

/// One connection, as in `CLIENT LIST`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Connection {
    /// Its number on this node.
    pub id: u64,
    /// The client's address.
    pub address: String,
    /// The name from `CLIENT SETNAME`.
    pub name: String,
    /// The library's name and version from `CLIENT SETINFO`.
    pub library: String,
    /// None: it has not logged in.
    pub user: Option<String>,
    /// None: it uses the Cluster port.
    pub database: Option<u8>,
    /// Seconds since its first command.
    pub age_s: u64,
    /// Seconds since its latest command.
    pub idle_s: u64,
    /// Its latest command. None: it has sent none.
    pub command: Option<&'static str>,
    /// The channels and patterns that it subscribes to.
    pub subscriptions: usize,
    /// Bytes of replies that it has not read.
    pub unread_bytes: usize,
}
