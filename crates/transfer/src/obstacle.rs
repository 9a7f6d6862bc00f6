//! What a source has and the target cannot hold.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::error::shown;

/// A kind of obstacle, which the user may allow a transfer to leave out.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Skip {
    /// Values and other data of modules.
    Modules,
    /// Arrays of Redis 8.8.
    Arrays,
    /// Databases that have no place in the target.
    Databases,
    /// Keys with a name or a value beyond the limits.
    Limits,
    /// Function libraries.
    Functions,
    /// Definitions of search indexes.
    Indexes,
    /// Commands that cannot be replayed.
    Commands,
    /// The incomplete last command or transaction of an AOF.
    Truncated,
}

impl Skip {
    /// All kinds.
    pub const ALL: [Skip; 8] = [
        Skip::Modules,
        Skip::Arrays,
        Skip::Databases,
        Skip::Limits,
        Skip::Functions,
        Skip::Indexes,
        Skip::Commands,
        Skip::Truncated,
    ];

    /// Its name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Skip::Modules => "modules",
            Skip::Arrays => "arrays",
            Skip::Databases => "databases",
            Skip::Limits => "limits",
            Skip::Functions => "functions",
            Skip::Indexes => "indexes",
            Skip::Commands => "commands",
            Skip::Truncated => "truncated",
        }
    }
}

/// Something that cannot be held.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Obstacle {
    /// Its kind.
    pub kind: Skip,
    /// Its database in the source and its key, if it has one.
    pub key: Option<(u64, Bytes)>,
    /// What it is.
    pub why: String,
}

impl Obstacle {
    pub(crate) fn of_indexes(why: String) -> Obstacle {
        Obstacle {
            kind: Skip::Indexes,
            key: None,
            why,
        }
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some((database, key)) = &self.key {
            write!(f, "key {} of database {database}: ", shown(key))?;
        }
        f.write_str(&self.why)
    }
}
