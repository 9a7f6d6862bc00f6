//! The RDB file that `SAVE` and `BGSAVE` write, as clients see it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Where the file is, and how its writing goes. Clones share the latter.
#[derive(Clone, Debug, Default)]
pub struct RdbFile {
    /// The setting `dir`.
    pub dir: String,
    /// The setting `dbfilename`.
    pub name: String,
    /// Whether Redis has left an append-only file there, which a backup script might copy.
    pub has_old_aof: bool,
    saves: Arc<Mutex<Saves>>,
}

/// The saves since the node's start.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Saves {
    /// Whether one is running.
    pub is_running: bool,
    /// Whether the last one that has ended has failed.
    pub has_failed: bool,
    /// The Unix time in seconds at which the last file was complete or, as in Redis, of the node's
    /// start.
    pub last_s: u64,
    /// The seconds after which the node writes the file again by itself, if it does.
    pub every_s: Option<u64>,
    /// What `SHUTDOWN` has asked for.
    pub at_stop: SaveAtStop,
}

/// Whether a node writes the file when it stops.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum SaveAtStop {
    /// If it keeps the file current anyway.
    #[default]
    IfKept,
    /// `SHUTDOWN SAVE`.
    Always,
    /// `SHUTDOWN NOSAVE`.
    Never,
}

impl RdbFile {
    /// A file that this node has not written yet.
    pub fn new(dir: String, name: String, has_old_aof: bool) -> RdbFile {
        RdbFile {
            dir,
            name,
            has_old_aof,
            saves: Arc::default(),
        }
    }

    /// The state, which the writer of the file keeps up to date.
    pub fn saves(&self) -> MutexGuard<'_, Saves> {
        self.saves.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
