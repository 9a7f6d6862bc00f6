//! What a node chooses for its Redis clients.

use std::time::Duration;

use mds_exec::{DATABASE_TIME_MAX, DATABASE_TIME_MIN};

use crate::Maxmemory;

/// What a node chooses for its Redis clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClientSettings {
    /// Connections at a time; the shell refuses more.
    pub clients_max: usize,
    /// A connection on which nothing moves for longer is closed; none: it stays.
    pub idle_max: Option<Duration>,
    /// Bytes of replies that clients have not taken, of all connections together. Whoever wants
    /// more while it takes nothing is ended.
    pub untaken_bytes_max: usize,
    /// Whether a write is synced to disk before it is acknowledged.
    pub is_durable: bool,
    /// `min-replicas-to-write`: writes need so many live replicas besides the first.
    pub replicas_min: u8,
    /// The port at which a single Redis is served; 0: none is.
    pub single_port: u16,
    /// The ID of the node's process.
    pub process_id: u32,
    /// What each database has until a `CONFIG SET`.
    pub maxmemory: Maxmemory,
    /// `busy-reply-threshold`, milliseconds. 0: as long as a script can take.
    pub busy_reply_threshold_ms: u64,
    /// It is added to the number of a connection to make its client ID. Each node draws its own.
    pub client_id_base: u64,
}

impl ClientSettings {
    /// The time of a script in a database. Redis stops none at the threshold, so a low one takes no
    /// time away.
    pub(crate) fn script_time(&self) -> Duration {
        match self.busy_reply_threshold_ms {
            0 => DATABASE_TIME_MAX,
            ms => Duration::from_millis(ms).clamp(DATABASE_TIME_MIN, DATABASE_TIME_MAX),
        }
    }
}

impl Default for ClientSettings {
    fn default() -> ClientSettings {
        ClientSettings {
            clients_max: 10_000,
            idle_max: None,
            untaken_bytes_max: 1024 * 1024 * 1024,
            is_durable: true,
            replicas_min: 0,
            single_port: 0,
            process_id: 0,
            maxmemory: Maxmemory::default(),
            busy_reply_threshold_ms: DATABASE_TIME_MIN.as_millis() as u64,
            client_id_base: 0,
        }
    }
}
