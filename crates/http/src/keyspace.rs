//! The parameter `db`: which keys a request names.
//!
//! The keys of a numbered database are stored behind a prefix ([`mds_types::database`]). With
//! `db`, requests and responses name them as the clients of that database do.

use std::fmt;
use std::str::FromStr;

use axum::http::StatusCode;
use bytes::Bytes;
use mds_access::{Asked, User};
use mds_types::database::{DATABASE_COUNT, LIBRARIES, database_of, key_in};

use super::query::Query;
use super::reply::Refusal;

/// The keys that one Redis connection sees.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Keyspace {
    /// Those of the Cluster port.
    #[default]
    Cluster,
    /// Those of one database of the single-Redis port.
    Database(u8),
}

impl Keyspace {
    /// The keyspace that a query names, if it names one.
    pub(super) fn of(query: &Query) -> Result<Option<Keyspace>, String> {
        let parse = |bytes| {
            let text = String::from_utf8_lossy(bytes);
            text.parse().map_err(|why| format!("db is `{text}`: {why}"))
        };
        query.bytes("db").map(parse).transpose()
    }

    /// The number of the database, if it is one.
    pub fn database(self) -> Option<u8> {
        match self {
            Keyspace::Cluster => None,
            Keyspace::Database(number) => Some(number),
        }
    }

    /// The stored key for a client's key.
    pub fn stored(self, key: &[u8]) -> Bytes {
        match self {
            Keyspace::Cluster => Bytes::copy_from_slice(key),
            Keyspace::Database(number) => key_in(number, key),
        }
    }

    /// Whether a stored key belongs to it.
    pub(super) fn holds(self, stored: &[u8]) -> bool {
        database_of(stored) == self.database() && stored != LIBRARIES
    }

    /// Refuses a user who could not get there on the Redis ports. Only databases other than 0 need
    /// a command for that.
    pub(super) fn admit(self, user: &User) -> Result<(), Refusal> {
        let number = self.database().filter(|number| *number > 0);
        let select = number.and_then(|it| Asked::of(&["SELECT".into(), it.to_string().into()]));
        let Some(select) = select else { return Ok(()) };
        user.check(&select).map_err(|denied| {
            let why = user.refusal(select.command, &denied);
            let why = format!("cannot select database {self}: {why}");
            Refusal::new(StatusCode::FORBIDDEN, why)
        })
    }
}

impl FromStr for Keyspace {
    type Err = String;

    fn from_str(text: &str) -> Result<Keyspace, String> {
        match text.parse() {
            Ok(number) if number < DATABASE_COUNT => Ok(Keyspace::Database(number)),
            _ if text == "cluster" => Ok(Keyspace::Cluster),
            _ => Err(format!(
                "it must be a database from 0 to {}, or `cluster` for the keys of the Cluster port",
                DATABASE_COUNT - 1
            )),
        }
    }
}

impl fmt::Display for Keyspace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Keyspace::Cluster => f.write_str("cluster"),
            Keyspace::Database(number) => number.fmt(f),
        }
    }
}
