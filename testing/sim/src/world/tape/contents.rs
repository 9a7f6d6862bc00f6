//! The contents of one replica's store, as an event shows them.

use mds_types::Record;
use serde::Serialize;

use super::event::text;

/// What a store holds after an action.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Contents {
    /// `open` for the first event, and then the name of the action.
    pub(crate) act: &'static str,
    /// The key that the action names.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) key: Option<String>,
    /// What a `get` has returned, if the key has a record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) found: Option<Row>,
    pub(crate) wal: Vec<Segment>,
    pub(crate) memtable: Vec<Row>,
    /// In the order in which a lookup asks them.
    pub(crate) tables: Vec<Table>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub(crate) struct Segment {
    pub(crate) file: String,
    pub(crate) bytes: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub(crate) struct Table {
    pub(crate) id: u64,
    pub(crate) level: usize,
    pub(crate) rows: Vec<Row>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub(crate) struct Row {
    pub(crate) key: String,
    /// The number of the action that wrote it.
    pub(crate) version: u64,
    /// `None` is a tombstone.
    pub(crate) value: Option<String>,
}

impl From<&Record> for Row {
    fn from(record: &Record) -> Row {
        Row {
            key: text(&record.key),
            version: record.version.hlc.0,
            value: record.value().map(text),
        }
    }
}
