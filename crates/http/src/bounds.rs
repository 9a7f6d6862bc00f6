//! `/v1/databases`: which databases of the single Redis are caches, and how much these may hold.

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use bytes::Bytes;
use mds_cluster::RingRequest;
use mds_cluster::state::{DefaultKeyspace, levels};
use mds_node::front::Errand;
use mds_types::EvictionPolicy;
use mds_types::RequestId;
use mds_types::database::DATABASE_COUNT;
use serde::{Deserialize, Serialize};

use super::reply::{Handled, Refusal};
use super::{Keyspace, Shared, load, reply};

/// The smallest bound. Whoever says less has forgotten the unit, or means "none" by zero.
pub const BOUND_BYTES_MIN: u64 = 100_000;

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
    /// Without it, an existing limit keeps its policy.
    policy: Option<EvictionPolicy>,
}

pub(super) async fn list(State(app): Shared) -> Response {
    let view = app.database.view();
    let body = |database| DatabaseBody {
        database,
        bytes_max: view.limit_or_cap_of(database).map(|(bytes, _)| bytes),
        policy: view.limit_or_cap_of(database).map(|(_, policy)| policy),
    };
    let databases = (0..DATABASE_COUNT).map(body).collect();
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
    let Some(database) = number.parse().ok().filter(|it| *it < DATABASE_COUNT) else {
        let why = format!(
            "there is no database `{}`: the databases are 0 to 15",
            number.escape_debug()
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
    let errand = Errand::SetBound {
        database,
        bytes_max,
        policy,
    };
    let done = app.database.run_errand(errand).await;
    done.map_err(|error| Refusal::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string()))?;
    let kept = app.database.view().limit_or_cap_of(database);
    let kept = kept.map_or(EvictionPolicy::AllKeys, |(_, policy)| policy);
    Ok(reply::ok(&DatabaseBody {
        database,
        bytes_max,
        policy: bytes_max.map(|_| policy.unwrap_or(kept)),
    }))
}
