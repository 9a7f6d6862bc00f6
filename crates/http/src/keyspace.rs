//! The parameter `db`: which keys a request names.
//!
//! The keys of a numbered database are stored behind a prefix ([`mds_types::database`]). With
//! `db`, requests and responses name them as the clients of that database do. A request without it
//! gets the cluster's default before anything else looks at it.

use std::fmt;
use std::str::FromStr;

use axum::extract::Request;
use axum::http::{HeaderValue, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use mds_access::{Asked, User};
use mds_cluster::ClusterView;
use mds_cluster::state::DefaultKeyspace;
use mds_types::database::{DatabaseCount, LIBRARIES, database_of, key_in};

use super::App;
use super::middleware::Next;
use super::query::Query;
use super::reply::{Refusal, bad_request};

/// All responses have this header, with the value 0, if the default keyspace is database 0.
pub const DEFAULT_DB_HEADER: &str = "x-mds-default-db";

/// The responses to admitted requests have the number of databases in this header, unless it is 16.
const DATABASES_HEADER: &str = "x-mds-databases";

/// Adds the cluster's default keyspace to a request that names keys, and no keyspace.
pub(super) async fn add_default(app: &App, mut request: Request, next: impl Next) -> Response {
    if Keyspace::default_of(&app.database.view()) == Keyspace::Cluster {
        return next.run(request).await;
    }
    if let Some(uri) = in_database_0(request.uri()) {
        *request.uri_mut() = uri;
    }
    let mut response = next.run(request).await;
    response
        .headers_mut()
        .insert(DEFAULT_DB_HEADER, HeaderValue::from_static("0"));
    response
}

/// Refuses a request for a keyspace that the cluster does not have.
pub(super) async fn refuse_unknown(app: &App, request: Request, next: impl Next) -> Response {
    let query = request
        .uri()
        .query()
        .and_then(|query| Query::lenient(Some(query)).ok());
    let databases = app.database.view().databases;
    let mut response = match query.map(|query| Keyspace::named_in(&query, databases)) {
        Some(Err(why)) => bad_request(why).into_response(),
        _ => next.run(request).await,
    };
    if !databases.is_base() {
        response
            .headers_mut()
            .insert(DATABASES_HEADER, databases.get().into());
    }
    response
}

/// `None` if the request needs no keyspace. A list without a filter has the keys of all of them.
fn in_database_0(uri: &Uri) -> Option<Uri> {
    let query = Query::lenient(uri.query()).ok()?;
    let has = |name| query.bytes(name).is_some();
    let names_keys = match uri.path() {
        "/get" | "/set" | "/v1/commands" | "/v1/tree" => true,
        "/v1/list" => has("prefix") || has("match"),
        path => ["/v1/kv/", "/v1/incr/", "/v1/replicas/"]
            .iter()
            .any(|start| path.starts_with(start)),
    };
    if !names_keys || has("db") {
        return None;
    }
    let mut parts = uri.clone().into_parts();
    let rest = uri
        .query()
        .map(|query| format!("&{query}"))
        .unwrap_or_default();
    parts.path_and_query = Some(format!("{}?db=0{rest}", uri.path()).parse().ok()?);
    Uri::from_parts(parts).ok()
}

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
    /// The keyspace of requests that name none.
    pub(super) fn default_of(view: &ClusterView) -> Keyspace {
        match view.default_keyspace {
            Some(DefaultKeyspace::Database0) => Keyspace::Database(0),
            Some(DefaultKeyspace::ClusterPort) | None => Keyspace::Cluster,
        }
    }

    /// The keyspace with a name, in a cluster with so many databases.
    fn among(databases: DatabaseCount, text: &str) -> Result<Keyspace, String> {
        match text.parse() {
            Ok(number) if databases.contains(number) => Ok(Keyspace::Database(number)),
            _ if text == "cluster" => Ok(Keyspace::Cluster),
            _ => Err(format!(
                "it must be a database from 0 to {}, or `cluster` for the keys of the Cluster port",
                databases.last()
            )),
        }
    }

    /// The keyspace that a query names, if it names one.
    pub(super) fn of(query: &Query) -> Result<Option<Keyspace>, String> {
        Keyspace::named_in(query, DatabaseCount::MAX)
    }

    fn named_in(query: &Query, databases: DatabaseCount) -> Result<Option<Keyspace>, String> {
        let parse = |bytes| {
            let text = String::from_utf8_lossy(bytes);
            Keyspace::among(databases, &text).map_err(|why| format!("db is `{text}`: {why}"))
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
        Keyspace::among(DatabaseCount::MAX, text)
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
