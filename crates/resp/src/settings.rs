//! What a node chooses for its Redis clients.

use std::time::Duration;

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
    /// Whether the data directory holds an RDB file of Redis, which a backup script might copy.
    pub has_old_dump: bool,
    /// The port at which a single Redis is served; 0: none is.
    pub single_port: u16,
    /// The ID of the node's process.
    pub process_id: u32,
    /// What each database has until a `CONFIG SET`.
    pub maxmemory: Maxmemory,
}

impl Default for ClientSettings {
    fn default() -> ClientSettings {
        ClientSettings {
            clients_max: 10_000,
            idle_max: None,
            untaken_bytes_max: 1024 * 1024 * 1024,
            is_durable: true,
            has_old_dump: false,
            single_port: 0,
            process_id: 0,
            maxmemory: Maxmemory::default(),
        }
    }
}
