//! `/set` and `/get`, as the system that this one descends from had them.
//!
//! Both are `GET`, and both answer `{"Value", "Error", "Members", "Failed_members"}`: the key's
//! replicas, and which of them this node could not reach. Values are text there; bytes that are no
//! text are shown replaced (use `/v1/kv` for bytes). Status codes are those of `/v1/kv`.

use std::sync::Arc;

use axum::extract::{RawQuery, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use bytes::Bytes;
use mds_node::api::{Op, RequestError, RequestOptions};

use super::bodies::OriginalBody;
use super::kv::{IDEMPOTENCY_KEY, SEEN};
use super::pages::Reader;
use super::query::Query;
use super::reply::Refusal;
use super::{App, Keyspace, Shared, reply, watch};

/// The parameters of `/v1/kv` on which a result depends. Unknown ones are ignored.
const UNSUPPORTED: [&str; 4] = ["r", "w", "ttl_ms", "expires_at_ms"];

pub(super) async fn set(
    State(app): Shared,
    headers: HeaderMap,
    RawQuery(query): RawQuery,
) -> Response {
    if let Some(name) = [&SEEN, &IDEMPOTENCY_KEY]
        .iter()
        .find(|&&name| headers.contains_key(name))
    {
        // Passed over, it would be another write than the client counts on.
        let why = format!("/set does not support {name}: use PUT /v1/kv/KEY");
        return refused(&app, None, RequestError::BadRequest(why));
    }
    let (key, query) = match asked(query.as_deref()) {
        Ok(asked) => asked,
        Err(message) => return refused(&app, None, message),
    };
    let Some(value) = query.bytes("value") else {
        let why = "value is missing: /set?key=KEY&value=VALUE";
        return refused(&app, Some(&key), RequestError::BadRequest(why.into()));
    };
    let value = Bytes::copy_from_slice(value);
    let op = Op::Put {
        key: key.clone(),
        value: value.clone(),
        expires_at_ms: None,
    };
    match app.ask(op, RequestOptions::default()).await {
        Ok(_) => answered(&app, &key, &value),
        Err(error) => refused(&app, Some(&key), error),
    }
}

pub(super) async fn get(State(app): Shared, RawQuery(query): RawQuery) -> Response {
    let (key, _) = match asked(query.as_deref()) {
        Ok(asked) => asked,
        Err(message) => return refused(&app, None, message),
    };
    let mut reader = Reader::new(&app, key.clone(), RequestOptions::default());
    match reader.read(None).await.map(|read| read.value) {
        Ok(Some(value)) => answered(&app, &key, &value.into_bytes()),
        Ok(None) => {
            let refusal = Refusal::new(StatusCode::NOT_FOUND, "key not found");
            refused(&app, Some(&key), refusal)
        }
        Err(error) => refused(&app, Some(&key), error),
    }
}

fn asked(query: Option<&str>) -> Result<(Bytes, Query), RequestError> {
    let query = Query::lenient(query).map_err(RequestError::BadRequest)?;
    if let Some(name) = UNSUPPORTED.iter().find(|name| query.bytes(name).is_some()) {
        let why = format!("/set and /get do not support `{name}`: use /v1/kv/KEY");
        return Err(RequestError::BadRequest(why));
    }
    let keyspace = Keyspace::of(&query).map_err(RequestError::BadRequest)?;
    match query.bytes("key") {
        Some(key) if !key.is_empty() => Ok((keyspace.unwrap_or_default().stored(key), query)),
        _ => Err(RequestError::BadRequest(
            "key is missing: /get?key=KEY".to_owned(),
        )),
    }
}

fn answered(app: &Arc<App>, key: &Bytes, value: &[u8]) -> Response {
    let body = OriginalBody {
        value: String::from_utf8_lossy(value).into_owned(),
        ..body(app, Some(key))
    };
    reply::ok(&body)
}

fn refused(app: &Arc<App>, key: Option<&Bytes>, why: impl Into<Refusal>) -> Response {
    let refusal = why.into();
    let body = OriginalBody {
        error: refusal.body.error,
        ..body(app, key)
    };
    reply::json(refusal.status, &body)
}

/// The part that names the key's replicas.
fn body(app: &Arc<App>, key: Option<&Bytes>) -> OriginalBody {
    let mut body = OriginalBody::default();
    let view = app.database.view();
    let (Some(key), Some(placement)) = (key, app.database.ring(&view)) else {
        return body;
    };
    for &node in placement.replicas_of_key(key) {
        let name = watch::name(&view, node);
        if !view.is_alive(node) {
            body.failed_members.push(name.clone());
        }
        body.members.push(name);
    }
    body
}
