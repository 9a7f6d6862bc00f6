//! Keys and their values, in pieces.

use std::collections::BTreeSet;

use bytes::Bytes;
pub use mds_commands::rdb::Text;
pub(crate) use mds_commands::rdb::{Id, PIECE_BYTES_MAX, StreamState};
pub use mds_commands::rdb::{Kind, Piece};

use crate::error::{bad_input, refuse};
use crate::{Index, Obstacle, Result};

/// All of a key but its value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Key {
    /// The number of its database.
    pub database: u64,
    /// Its name.
    pub name: Bytes,
    /// The type of its value.
    pub kind: Kind,
    /// The Unix time in milliseconds at which it expires.
    pub expires_at_ms: Option<u64>,
}

/// Where a reader puts what it finds. For each key it calls `begin`, then `piece` any number of
/// times, then `end` or `discard`. An error stops the reader.
#[expect(clippy::missing_errors_doc, reason = "errors are the implementer's")]
pub trait Sink {
    /// A key begins. It replaces an earlier key of this name.
    fn begin(&mut self, _key: &Key) -> Result<()> {
        Ok(())
    }

    /// The next part of its value.
    fn piece(&mut self, piece: Piece) -> Result<()>;

    /// The key is complete.
    fn end(&mut self) -> Result<()> {
        Ok(())
    }

    /// The key cannot be completed, and must not exist.
    fn discard(&mut self) -> Result<()> {
        Ok(())
    }

    /// The source text of a function library.
    fn library(&mut self, _text: Bytes) -> Result<()> {
        refuse("a function library is not expected here")
    }

    /// Whether an export may call [`Sink::index`]. Otherwise it reports the indexes as left out.
    fn takes_indexes(&self) -> bool {
        false
    }

    /// The definition of a search index.
    fn index(&mut self, index: &Index) -> Result<()> {
        refuse(format!("{index} is not expected here"))
    }

    /// The reader has passed over definitions of indexes in the private format of RediSearch.
    fn unreadable_indexes(&mut self, obstacle: Obstacle) -> Result<()> {
        self.obstacle(obstacle)
    }

    /// The database that is selected where the replication stream continues this snapshot. A
    /// replica passes on its master's stream, so it cannot begin with `SELECT`.
    fn stream_database(&mut self, _database: u64) {}

    /// The reader has passed over something that cannot be held.
    fn obstacle(&mut self, obstacle: Obstacle) -> Result<()> {
        refuse(obstacle.to_string())
    }
}

/// Checks that a state fits a stream with this last entry.
pub(crate) fn check_state(state: &StreamState, last_entry: Id) -> Result<()> {
    if state.last_id < last_entry {
        return bad_input("the stream's last ID is below that of its last entry");
    }
    for group in &state.groups {
        let names: BTreeSet<&Text> = group.consumers.iter().map(|it| &it.name).collect();
        let mut owners = group.pending.iter().flat_map(|it| &it.consumer);
        if !owners.all(|owner| names.contains(owner)) {
            return bad_input("a pending entry belongs to a consumer that is not listed");
        }
    }
    Ok(())
}
