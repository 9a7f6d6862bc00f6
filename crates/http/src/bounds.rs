//! `/v1/databases`: which databases of the single Redis are caches, and how much these may hold.

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use bytes::Bytes;
use mds_cluster::RingRequest;
use mds_cluster::state::{DefaultKeyspace, levels};
use mds_commands::Reply;
use mds_node::api::{Op, Outcome, RequestOptions};
use mds_node::front::Errand;
use mds_types::EvictionPolicy;
use mds_types::RequestId;
use mds_types::database::prefix;
use mds_types::slot::partition_of;
use serde::{Deserialize, Serialize};

use super::reply::{Handled, Refusal};
use super::{App, Keyspace, Shared, load, reply, scan};

/// The smallest bound. Whoever says less has forgotten the unit, or means "none" by zero.
pub const BOUND_BYTES_MIN: u64 = 100_000;

/// What each policy does, for a user who has named none.
pub const POLICIES: &str = "noeviction refuses writes, volatile-lru deletes keys with a TTL, and \
                            allkeys-lru deletes any keys";

/// One database.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DatabaseBody {
    /// Its number.
    pub database: u8,
    /// Beyond this, keys are evicted or writes refused; none: it has no limit.
    pub bytes_max: Option<u64>,
    /// The keys that it evicts. Absent without a limit, and in the answers of older nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<EvictionPolicy>,
}

/// The answer to a change of a limit.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ChangedLimitBody {
    /// The database as it is now.
    #[serde(flatten)]
    pub limit: DatabaseBody,
    /// Present if the node has chosen a policy that evicts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// All databases.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DatabasesBody {
    /// In the order of their numbers.
    pub databases: Vec<DatabaseBody>,
    /// The value of `db` for requests without one. Older nodes omit it, and have `cluster`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Wanted {
    /// It has to be said, also if it is null.
    #[serde(deserialize_with = "Option::deserialize")]
    bytes_max: Option<u64>,
    /// Without it, an existing limit keeps its policy, and an empty database becomes a cache.
    policy: Option<EvictionPolicy>,
}

pub(super) async fn list(State(app): Shared) -> Response {
    let view = app.database.view();
    let body = |database| DatabaseBody {
        database,
        bytes_max: view.limit_or_cap_of(database).map(|(bytes, _)| bytes),
        policy: view.limit_or_cap_of(database).map(|(_, policy)| policy),
    };
    let databases = view.databases.all().map(body).collect();
    let default = Some(Keyspace::default_of(&view).to_string());
    reply::ok(&DatabasesBody { databases, default })
}

pub(super) async fn set_default(State(app): Shared, body: Bytes) -> Handled {
    let chosen = match serde_json::from_slice::<&str>(&body) {
        Ok("0") => DefaultKeyspace::Database0,
        Ok("cluster") => DefaultKeyspace::ClusterPort,
        _ => {
            return Err(reply::bad_request(
                r#"the body must be "0" or "cluster", with the quotes"#,
            ));
        }
    };
    // An older leader could not decode the request.
    if app.database.view().level < levels::SAFE_DEFAULTS {
        let why = "this needs feature level 16: upgrade all members";
        return Err(Refusal::new(StatusCode::CONFLICT, why));
    }
    let request = RingRequest::SetDefaultKeyspace {
        chosen,
        replaces: true,
    };
    app.database.change_ring(RequestId(0), request).await?;
    load::learns(&app, |view| view.default_keyspace == Some(chosen)).await;
    Ok(list(State(app)).await)
}

pub(super) async fn set(State(app): Shared, Path(number): Path<String>, body: Bytes) -> Handled {
    let count = app.database.view().databases;
    let Some(database) = number.parse().ok().filter(|number| count.contains(*number)) else {
        let why = format!(
            "there is no database `{}`: the databases are 0 to {}",
            number.escape_debug(),
            count.last()
        );
        return Err(Refusal::new(StatusCode::NOT_FOUND, why));
    };
    let form = r#"{"bytes_max": 1000000000} or {"bytes_max": null}"#;
    let Wanted { bytes_max, policy } = serde_json::from_slice(&body)
        .map_err(|error| format!("the body must have the form {form}: {error}"))?;
    if let Some(bytes @ ..BOUND_BYTES_MIN) = bytes_max {
        return Err(reply::bad_request(format!(
            "a limit of {bytes} bytes would leave room for almost no key: the minimum is \
             {BOUND_BYTES_MIN}"
        )));
    }
    if policy.is_some() && bytes_max.is_none() {
        return Err(reply::bad_request(
            "a policy needs a limit, but bytes_max is null",
        ));
    }
    let has_limit = app.database.view().limit_or_cap_of(database).is_some();
    let becomes_cache = bytes_max.is_some() && policy.is_none() && !has_limit;
    if becomes_cache {
        check_empty(&app, database).await?;
    }
    let errand = Errand::SetBound {
        database,
        bytes_max,
        policy,
    };
    let done = app.database.run_errand(errand).await;
    done.map_err(|error| Refusal::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string()))?;
    let kept = app.database.view().limit_or_cap_of(database);
    let kept = kept.map_or(EvictionPolicy::AllKeys, |(_, policy)| policy);
    let limit = DatabaseBody {
        database,
        bytes_max,
        policy: bytes_max.map(|_| policy.unwrap_or(kept)),
    };
    let warning = (becomes_cache && kept == EvictionPolicy::AllKeys).then(|| {
        format!(
            "no policy was given, so database {database} is now a cache: above the limit, keys \
             will be evicted, also those without a TTL. Of the policies, {POLICIES}"
        )
    });
    Ok(reply::ok(&ChangedLimitBody { limit, warning }))
}

/// Refuses to choose a policy for keys that were stored to stay.
async fn check_empty(app: &App, database: u8) -> Result<(), Refusal> {
    let (status, why) = match key_count(app, database).await {
        Ok(0) => return Ok(()),
        Ok(_) => (StatusCode::CONFLICT, "it has keys".to_owned()),
        Err(refusal) => (
            StatusCode::SERVICE_UNAVAILABLE,
            format!("its keys cannot be counted ({})", refusal.body.error),
        ),
    };
    let message = format!(
        "the limit of database {database} needs a policy, because {why}. Give --policy (over HTTP, \
         `policy`): {POLICIES}"
    );
    Err(Refusal::new(status, message))
}

async fn key_count(app: &App, database: u8) -> Result<u64, Refusal> {
    let options = RequestOptions::default;
    if let Outcome::Updated {
        reply: Reply::Integer(count),
        ..
    } = app.ask(Op::Size { database }, options()).await?
    {
        return Ok(count.unsigned_abs());
    }
    // The sequencer does not know the number yet.
    let prefix = Bytes::copy_from_slice(prefix(database));
    let partition = partition_of(&prefix, scan::partition_count(app)?);
    match app.ask(Op::Count { partition, prefix }, options()).await? {
        Outcome::Count(census) => Ok(census.keys),
        _ => Err(reply::wrong_outcome()),
    }
}
