//! Where the keys of a source go, and which of them cannot be held.

use bytes::Bytes;
use mds_commands::{is_marker, is_page, normalised_json};
use mds_types::database::{DatabaseCount, LIBRARIES, database_of, prefix};
use mds_types::limits::{ELEMENT_BYTES_MAX, KEY_BYTES_MAX, STRING_BYTES_MAX, VALUE_BYTES_MAX};
use serde::{Deserialize, Serialize};

use crate::value::Text;
use crate::wire::State;
use crate::{Index, Keyspace, Obstacle, Skip, Slots};

/// The longest element where values cannot be large. A round may have to write it together with its
/// neighbour, in 16 MiB.
const SHORT_ELEMENT_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Which databases of a source go where.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Mapping {
    /// Each database keeps its number.
    #[default]
    All,
    /// The source has only database 0.
    Into(Keyspace),
    /// One database is taken, and the others are left out.
    Only(u64, Keyspace),
}

impl Mapping {
    /// All keyspaces that may receive keys, each with its database in the source.
    pub fn pairs(self, databases: DatabaseCount) -> Vec<(u64, Keyspace)> {
        match self {
            Mapping::All => databases.all().map(|it| (it.into(), Some(it))).collect(),
            Mapping::Into(keyspace) => vec![(0, keyspace)],
            Mapping::Only(database, keyspace) => vec![(database, keyspace)],
        }
    }

    /// The keyspace for a database of the source.
    fn keyspace_of(self, database: u64, databases: DatabaseCount) -> Option<Keyspace> {
        match self {
            Mapping::All => u8::try_from(database)
                .ok()
                .filter(|it| databases.contains(*it))
                .map(Some),
            Mapping::Into(keyspace) => (database == 0).then_some(keyspace),
            Mapping::Only(only, keyspace) => (database == only).then_some(keyspace),
        }
    }
}

/// The prefixes of the keys to import. Without any, all keys are imported.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Prefixes(Vec<Text>);

impl FromIterator<Bytes> for Prefixes {
    fn from_iter<I: IntoIterator<Item = Bytes>>(prefixes: I) -> Prefixes {
        let mut prefixes = Vec::from_iter(prefixes.into_iter().map(Text));
        prefixes.sort_unstable();
        Prefixes(prefixes)
    }
}

/// The choices of the user, and the limits of the target.
#[derive(Clone, Debug)]
pub struct Rules {
    /// Which databases go where.
    pub mapping: Mapping,
    /// Which keys are imported.
    pub prefixes: Prefixes,
    /// Keys that expire before this Unix time are counted as expired. They are loaded even so.
    pub now_ms: u64,
    /// What may be left out.
    pub skip: Vec<Skip>,
    /// The target's number of databases.
    pub databases: DatabaseCount,
    /// The target's limit on the size of a value.
    pub value_bytes_max: usize,
    /// See [`State::element_bytes_max`].
    pub element_bytes_max: Option<usize>,
    /// The slots of the source, if it is one master of several.
    pub slots: Slots,
}

impl Default for Rules {
    fn default() -> Rules {
        Rules {
            mapping: Mapping::All,
            prefixes: Prefixes::default(),
            now_ms: 0,
            skip: Vec::new(),
            value_bytes_max: VALUE_BYTES_MAX,
            element_bytes_max: Some(ELEMENT_BYTES_MAX),
            databases: DatabaseCount::BASE,
            slots: Slots::all(),
        }
    }
}

impl Rules {
    /// Takes the limits of the target.
    pub fn limit_to(&mut self, target: &State) {
        self.value_bytes_max = target.value_bytes_max;
        self.element_bytes_max = target.element_bytes_max;
        self.databases = target.databases;
    }

    /// See [`Mapping::pairs`].
    pub fn pairs(&self) -> Vec<(u64, Keyspace)> {
        self.mapping.pairs(self.databases)
    }

    /// The keyspace for a database of the source.
    pub(crate) fn keyspace_of(&self, database: u64) -> Option<Keyspace> {
        self.mapping.keyspace_of(database, self.databases)
    }

    pub(super) fn string_bytes_max(&self) -> usize {
        match self.value_bytes_max < VALUE_BYTES_MAX {
            true => self.value_bytes_max,
            false => STRING_BYTES_MAX,
        }
    }

    /// The longest element of a keyspace, and the end of a sentence that says what limits it.
    pub fn element_limit(&self, keyspace: Keyspace) -> (usize, &'static str) {
        let is_large = keyspace.is_some() && self.value_bytes_max >= VALUE_BYTES_MAX;
        match self.element_bytes_max.filter(|_| is_large) {
            Some(bytes @ ELEMENT_BYTES_MAX..) => (bytes, ""),
            Some(bytes) => (bytes, " (the node's memory_max allows no more)"),
            None => (self.value_bytes_max.min(SHORT_ELEMENT_BYTES_MAX), ""),
        }
    }

    /// Whether the user has chosen this key.
    pub(crate) fn chooses(&self, database: u64, key: &[u8]) -> bool {
        let Prefixes(prefixes) = &self.prefixes;
        !matches!(self.mapping, Mapping::Only(only, _) if only != database)
            && (prefixes.is_empty() || prefixes.iter().any(|it| key.starts_with(&it.0)))
    }

    /// All masters of a source have the same indexes, so only those of the first one count.
    pub(crate) fn is_first_master(&self) -> bool {
        self.slots.0.first().is_some_and(|(first, _)| *first == 0)
    }

    /// The database for an index. `None`: the user has chosen none of its keys.
    pub(crate) fn place_index(&self, index: &Index) -> Result<Option<u8>, Obstacle> {
        let Prefixes(prefixes) = &self.prefixes;
        let is_chosen =
            prefixes.is_empty() || prefixes.iter().any(|prefix| index.overlaps(&prefix.0));
        let refuse = |why: &str| Err(Obstacle::of_indexes(format!("{index}: {why}")));
        match self.keyspace_of(index.database) {
            _ if !is_chosen => Ok(None),
            None if matches!(self.mapping, Mapping::Only(..)) => Ok(None),
            None => refuse("its database is not imported"),
            Some(None) => refuse("the Cluster port has no indexes"),
            Some(database) => index.fault().map_or(Ok(database), |why| refuse(&why)),
        }
    }

    /// Says why a JSON document cannot be held.
    pub(super) fn fault_of_json(&self, text: &[u8]) -> Option<String> {
        // A record has one more byte.
        let limit = self.value_bytes_max.min(VALUE_BYTES_MAX).saturating_sub(1);
        match (text.len() <= limit).then(|| normalised_json(text)) {
            Some(Ok(stored)) if stored.len() <= limit => None,
            Some(Err(why)) => Some(format!("its JSON text is not accepted: {why}")),
            _ => Some(format!("its JSON text has more than {limit} bytes")),
        }
    }

    /// The keyspace for a key. `None`: the user has not chosen it.
    pub fn place(&self, database: u64, key: &Bytes) -> Result<Option<Keyspace>, Obstacle> {
        let refuse = |kind, why: &str| {
            let (key, why) = (Some((database, key.clone())), why.to_owned());
            Err(Obstacle { kind, key, why })
        };
        let keyspace = match (self.keyspace_of(database), self.mapping) {
            _ if !self.chooses(database, key) => return Ok(None),
            (Some(keyspace), _) => keyspace,
            (None, Mapping::All) => {
                let why = self.databases.check(database).err().unwrap_or_default();
                return refuse(Skip::Databases, &why);
            }
            (None, _) => {
                return refuse(
                    Skip::Databases,
                    "--db takes one database: name it with --source-db",
                );
            }
        };
        let is_hidden = keyspace.is_none() && (database_of(key).is_some() || key == LIBRARIES);
        if key.len() + keyspace.map_or(0, |database| prefix(database).len()) > KEY_BYTES_MAX {
            refuse(Skip::Limits, "its name is too long")
        } else if key.is_empty() && keyspace.is_none() {
            refuse(Skip::Limits, "the Cluster port has no empty key")
        } else if is_hidden || is_page(key) || is_marker(key) {
            refuse(Skip::Limits, "its name is reserved for internal records")
        } else {
            Ok(Some(keyspace))
        }
    }
}
