//! The definitions of search indexes.
//!
//! **Invariant**: an index travels only as the arguments of its `FT.CREATE`. The receiver fills it
//! from the documents.

use std::fmt;

use bytes::Bytes;
use mds_commands::search::{CATALOG_KEY, Catalog, Definition};
use mds_types::database::key_in;

use crate::builder::Command;
use crate::error::{bad_input, shown};
use crate::{Keyspace, Records, Result};

pub(crate) const LOAD: &str = "MDS.LOADINDEX";

/// The definition of a search index, which MyDataStore may not support.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Index {
    /// The number of its database.
    pub database: u64,
    /// Its name.
    pub name: Bytes,
    /// The arguments of `FT.CREATE` after the name.
    pub arguments: Vec<Bytes>,
}

impl Index {
    fn after(&self, start: &[Bytes]) -> Command {
        [start, std::slice::from_ref(&self.name), &self.arguments].concat()
    }

    /// The command that creates it.
    pub fn create(&self) -> Command {
        self.after(&["FT.CREATE".into()])
    }

    /// The command of a load that replaces any other definition of this name.
    pub(crate) fn load(&self) -> Command {
        self.after(&[LOAD.into(), "SET".into()])
    }

    /// The command of a load that keeps another definition of this name.
    pub fn load_if_absent(&self) -> Command {
        self.after(&[LOAD.into(), "NX".into()])
    }

    /// Says why MyDataStore does not support it.
    pub(crate) fn fault(&self) -> Option<String> {
        let why = Definition::parse(&self.after(&[])).err()?;
        Some(why.trim_start_matches("ERR ").to_owned())
    }

    /// An unsupported definition counts as one on all keys.
    pub(crate) fn prefixes(&self) -> Vec<Bytes> {
        match Definition::parse(&self.after(&[])) {
            Ok(definition) => definition.prefixes().to_vec(),
            Err(_) => vec![Bytes::new()],
        }
    }

    /// Whether all keys that it covers have this prefix.
    pub fn is_within(&self, prefix: &[u8]) -> bool {
        self.prefixes().iter().all(|own| own.starts_with(prefix))
    }

    /// Whether it covers any key with this prefix.
    pub fn overlaps(&self, prefix: &[u8]) -> bool {
        let overlaps = |own: &Bytes| own.starts_with(prefix) || prefix.starts_with(own);
        self.prefixes().iter().any(overlaps)
    }

    /// See [`Definition::finds_same_as`]. An unsupported definition equals none.
    pub(crate) fn finds_same_as(&self, other: &Index) -> bool {
        match [self, other].map(|index| Definition::parse(&index.after(&[]))) {
            [Ok(own), Ok(other)] => own.finds_same_as(&other),
            _ => false,
        }
    }

    /// Whether one of these has its database and its name.
    pub(crate) fn is_named_in(&self, others: &[Index]) -> bool {
        others
            .iter()
            .any(|other| other.database == self.database && other.name == self.name)
    }
}

impl fmt::Display for Index {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "index {} of database {}",
            shown(&self.name),
            self.database
        )
    }
}

/// The command of a load that drops an index if it exists, and keeps its documents.
pub(crate) fn unload(name: Bytes) -> Command {
    vec![LOAD.into(), "DEL".into(), name]
}

/// The indexes of a keyspace, oldest first.
///
/// # Errors
/// Their catalog cannot be read.
pub fn indexes_of(records: &dyn Records, keyspace: Keyspace) -> Result<Vec<Index>> {
    let Some(database) = keyspace else {
        return Ok(Vec::new());
    };
    let record = records
        .get(&[key_in(database, CATALOG_KEY)])?
        .pop()
        .flatten();
    let Some(record) = record else {
        return Ok(Vec::new());
    };
    let Some(catalog) = Catalog::of(&record.body) else {
        return bad_input(format!(
            "the indexes of database {database} are damaged, or need a newer version"
        ));
    };
    let index = |definition: &Definition| Index {
        database: database.into(),
        name: definition.name().clone(),
        arguments: definition.command().split_off(2),
    };
    Ok(catalog.definitions().map(index).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn definitions_are_compared_by_what_they_find() {
        let index = |arguments: &'static str| Index {
            database: 0,
            name: "i".into(),
            arguments: arguments.split(' ').map(Bytes::from).collect(),
        };
        let own = index("SCHEMA a TAG b TEXT");
        let described = "ON HASH NOHL SCHEMA b AS b TEXT WEIGHT 1 a TAG SEPARATOR , SORTABLE";
        assert!(own.finds_same_as(&index(described)));
        for other in [
            "SCHEMA a TAG",
            "SCHEMA a TAG b TEXT c TAG",
            "SCHEMA a TAG b NUMERIC",
            "SCHEMA a TAG c AS b TEXT",
            "SCHEMA a TAG b TEXT NOSTEM",
            "SCHEMA a TAG SEPARATOR ; b TEXT",
            "PREFIX 1 p SCHEMA a TAG b TEXT",
            "STOPWORDS 0 SCHEMA a TAG b TEXT",
        ] {
            assert!(!own.finds_same_as(&index(other)), "{other}");
        }
    }
}
