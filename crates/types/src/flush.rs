//! What a database records of its last flush, so that a restore can find the state before it.
//!
//! **Invariant**: two flushes have the same [`FlushCommand`] only if one command has made both.

use bytes::{Buf, BufMut};
use serde::{Deserialize, Serialize};

use crate::random::SplitMix64;
use crate::{DecodeError, Hlc};

/// What a command flushes.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FlushScope {
    /// One database, as `FLUSHDB` does.
    Database = 0,
    /// All databases, as `FLUSHALL` does.
    All = 1,
    /// The databases that an import or a restore replaces.
    Load = 2,
}

/// The command behind a flush.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct FlushCommand {
    /// A random number, or the ID of the load.
    pub id: u64,
    /// What it flushes.
    pub scope: FlushScope,
}

impl FlushCommand {
    /// The `FLUSHDB` that first had this timestamp.
    pub fn of_database(database: u8, stamp: Hlc) -> FlushCommand {
        FlushCommand {
            id: SplitMix64::new(stamp.0).draw() ^ u64::from(database),
            scope: FlushScope::Database,
        }
    }

    /// The `FLUSHALL` with this ID.
    pub fn of_all(id: u64) -> FlushCommand {
        let scope = FlushScope::All;
        FlushCommand { id, scope }
    }

    /// The import or restore with this ID.
    pub fn of_load(id: u64) -> FlushCommand {
        let scope = FlushScope::Load;
        FlushCommand { id, scope }
    }
}

/// The flush of one database. A takeover may change the flush's timestamp, but not this.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct FlushRecord {
    /// Its command.
    #[serde(flatten)]
    pub command: FlushCommand,
    /// The sequencer's wall clock. Timestamps stay ahead of it after the clock was set back.
    pub at_ms: u64,
}

impl FlushRecord {
    /// Appends the binary form: `ID 8 | scope 1 | time 8`, little-endian.
    pub fn put(self, out: &mut impl BufMut) {
        out.put_u64_le(self.command.id);
        out.put_u8(self.command.scope as u8);
        out.put_u64_le(self.at_ms);
    }

    /// Takes the binary form off the front of `bytes`.
    ///
    /// # Errors
    /// If it is truncated or malformed.
    pub fn take(bytes: &mut impl Buf) -> Result<FlushRecord, DecodeError> {
        let truncated = |_| DecodeError::Truncated("flush");
        let id = bytes.try_get_u64_le().map_err(truncated)?;
        let scope = match bytes.try_get_u8().map_err(truncated)? {
            0 => FlushScope::Database,
            1 => FlushScope::All,
            2 => FlushScope::Load,
            _ => return Err(DecodeError::Malformed("flush")),
        };
        Ok(FlushRecord {
            command: FlushCommand { id, scope },
            at_ms: bytes.try_get_u64_le().map_err(truncated)?,
        })
    }
}
