//! Which records a listing returns, and where they can be.

use std::ops::Range;

use bytes::Bytes;
use mds_commands::{glob, type_name};
use mds_types::Record;
use mds_types::database::client_key;
use mds_types::slot::partition_of;

use crate::keyspace::Keyspace;
use crate::limits::PATTERN_BYTES_MAX;
use crate::query::Query;

/// What `TYPE` calls a JSON document. The filter also takes `json`.
const JSON: &str = "ReJSON-RL";

const TYPES: [&str; 7] = ["string", "hash", "list", "set", "zset", "stream", JSON];

/// The parameters `db`, `prefix`, `match` and `type`.
pub(super) struct Filter<'a> {
    /// The stored key of every record that passes begins with this.
    pub(super) prefix: Bytes,
    keyspace: Option<Keyspace>,
    /// For the key as its client names it.
    pattern: Option<&'a [u8]>,
    kind: Option<&'a [u8]>,
}

impl<'a> Filter<'a> {
    pub(super) fn new(query: &'a Query, keyspace: Option<Keyspace>) -> Result<Filter<'a>, String> {
        let pattern = query.bytes("match");
        let kind = match query.bytes("type") {
            Some(b"json") => Some(JSON.as_bytes()),
            other => other,
        };
        if let Some(kind) = kind.map(String::from_utf8_lossy)
            && !TYPES.contains(&&*kind)
        {
            let types = TYPES.join(", ");
            return Err(format!("type is `{kind}`: it must be one of {types}"));
        }
        if pattern.is_some_and(|pattern| pattern.len() > PATTERN_BYTES_MAX) {
            return Err(format!("match is longer than {PATTERN_BYTES_MAX} bytes"));
        }
        // Without a keyspace, the matching keys can be behind the prefix of any database.
        let literal = pattern.filter(|_| keyspace.is_some()).and_then(|pattern| {
            let mut parts = pattern.split(|byte| b"*?[\\".contains(byte));
            parts.next()
        });
        let prefix = query.bytes("prefix").or(literal).unwrap_or_default();
        Ok(Filter {
            prefix: keyspace.unwrap_or_default().stored(prefix),
            keyspace,
            pattern,
            kind,
        })
    }

    /// The partitions to search, of `count`. A database is in one.
    pub(super) fn partitions(&self, count: u16) -> Range<u16> {
        match self.keyspace.and_then(Keyspace::database) {
            Some(_) => {
                let only = partition_of(&self.prefix, count).0;
                only..only + 1
            }
            None => 0..count,
        }
    }

    /// Whether it can reject records that have the prefix.
    pub(super) fn is_sparse(&self) -> bool {
        self.pattern.is_some() || self.kind.is_some() || self.keyspace == Some(Keyspace::Cluster)
    }

    pub(super) fn passes(&self, record: &Record) -> bool {
        let matches = |pattern| glob::matches(pattern, &client_key(&record.key));
        let is_of_kind = |kind| type_name(record.collection()).as_bytes() == kind;
        record.key.starts_with(&self.prefix)
            && self.keyspace.is_none_or(|it| it.holds(&record.key))
            && self.kind.is_none_or(is_of_kind)
            && self.pattern.is_none_or(matches)
    }
}
