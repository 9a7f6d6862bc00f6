//! `/v1/kv/{key}`: one key.
//!
//! Query of all: `r=`, `w=` (quorums), `timeout_ms=`, `db=`. Of `PUT` also `ttl_ms=` or
//! `expires_at_ms=`.
//!
//! Request headers: `Idempotency-Key`, so that a write sent again is the same write: either the
//! `retry_token` of a 504 (through any node), or any text of the client's own (through the same
//! node while it remembers). `X-MDS-Seen`, the greatest version the client has seen: what it writes
//! is later than that.
//!
//! `If-Match` and `If-None-Match`: see [`guarded`](super::guarded).
//!
//! Response headers: `ETag` and `X-MDS-Version` (the version), `X-MDS-Expires-At-Ms`.

use std::str::FromStr;

use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::header::{ACCEPT_RANGES, CONTENT_LENGTH, CONTENT_TYPE, ETAG, RANGE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use mds_commands::type_name;
use mds_node::api::{Op, Outcome, RequestError, RequestOptions};
use mds_types::limits::VALUE_BYTES_MAX;
use mds_types::limits::{KEY_BYTES_MAX, REPLICAS_MAX};
use mds_types::{Collection, Quorum, Version};
use tokio::sync::SemaphorePermit;
use xxhash_rust::xxh3::xxh3_128;

use super::bodies::WrittenBody;
use super::conditions::{self, Wanted};
use super::keyspace::Keyspace;
use super::pages::{Reader, Shown};
use super::query::Query;
use super::reply::{self, Handled, Refusal, bad_request};
use super::{App, AskError, Shared, guarded, key, limits};

pub(super) const KEY_PATH: &str = "/v1/kv/";

/// A version a client has seen.
pub(super) static SEEN: HeaderName = HeaderName::from_static("x-mds-seen");
/// The version of a record.
pub(super) static VERSION: HeaderName = HeaderName::from_static("x-mds-version");
/// When a record expires.
pub(super) static EXPIRES_AT_MS: HeaderName = HeaderName::from_static("x-mds-expires-at-ms");
/// What a value is that is more than a string: as Redis' `TYPE` says.
pub(super) static TYPE: HeaderName = HeaderName::from_static("x-mds-type");
/// Names a write, so that its retry is the same write.
pub(super) static IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

pub(super) async fn get(State(app): Shared, request: Request) -> Handled {
    let (parts, _) = request.into_parts();
    let (key, options, _) = asked(&parts, KEY_PATH, &["db", "r", "w", "timeout_ms"], false)?;
    let mut reader = Reader::new(&app, key, options);
    let read = reader.read(None).await?;
    let wanted = read.version.map(|it| conditions::judge(&parts.headers, it));
    let mut response = match (read.value, wanted) {
        (None, _) => Refusal::new(StatusCode::NOT_FOUND, "no such key").into_response(),
        (Some(_), Some(Wanted::Another)) => {
            let why = "the key's version does not match If-Match";
            Refusal::new(StatusCode::PRECONDITION_FAILED, why).into_response()
        }
        (Some(value), wanted) => {
            let mut response = with_expiry(found(value, reader), read.expires_at_ms);
            // It has the head of the full answer, its length included. No body leaves with this
            // status.
            if matches!(wanted, Some(Wanted::NotModified)) {
                *response.status_mut() = StatusCode::NOT_MODIFIED;
            }
            response
        }
    };
    if parts.headers.contains_key(RANGE) {
        let none = HeaderValue::from_static("none");
        response.headers_mut().insert(ACCEPT_RANGES, none);
    }
    Ok(match read.version {
        Some(version) => with_version(response, version),
        None => response,
    })
}

pub(super) async fn put(State(app): Shared, request: Request) -> Handled {
    let (parts, body) = request.into_parts();
    let known = ["db", "r", "w", "timeout_ms", "ttl_ms", "expires_at_ms"];
    let (key, options, query) = asked(&parts, KEY_PATH, &known, true)?;
    let expires_at_ms = expiry(&query, &options)?;
    let conditions = guarded::conditions(&parts.headers, &options)?;
    let limit = ("value", app.settings.value_bytes_max);
    let (value, _permit) = read_body(&app, &parts.headers, body, limit).await?;
    let response = match conditions {
        Some(conditions) => {
            let value = Some((value, expires_at_ms));
            guarded::write(&app, key, value, conditions, options).await
        }
        None => {
            let op = Op::Put {
                key,
                value,
                expires_at_ms,
            };
            written(app.ask(op, options).await)
        }
    };
    Ok(with_expiry(response, expires_at_ms))
}

pub(super) async fn delete(State(app): Shared, request: Request) -> Handled {
    let (parts, _) = request.into_parts();
    let (key, options, _) = asked(&parts, KEY_PATH, &["db", "r", "w", "timeout_ms"], true)?;
    match guarded::conditions(&parts.headers, &options)? {
        Some(conditions) => guarded::write(&app, key, None, conditions, options).await,
        None => written(app.ask(Op::Delete { key }, options).await),
    }
}

pub(super) async fn no_key() -> Refusal {
    bad_request("the key is empty: it needs at least 1 byte")
}

fn found(value: Shown, reader: Reader) -> Response {
    let mut response = match value {
        Shown::String(bytes) => Response::new(Body::from(bytes)),
        Shown::LongString(record, length) => {
            let mut response = Response::new(reader.into_body(record, length));
            response.headers_mut().insert(CONTENT_LENGTH, length.into());
            response
        }
        Shown::Collection(collection, document) => {
            return with_type(reply::ok(&document), collection);
        }
        Shown::Json(text) => {
            return with_type(reply::json_text(StatusCode::OK, text), Collection::Json);
        }
    };
    let bytes = HeaderValue::from_static("application/octet-stream");
    response.headers_mut().insert(CONTENT_TYPE, bytes);
    response
}

fn with_type(response: Response, collection: Collection) -> Response {
    ([(&TYPE, type_name(Some(collection)))], response).into_response()
}

fn with_expiry(response: impl IntoResponse, expires_at_ms: Option<u64>) -> Response {
    let header = expires_at_ms.map(|ms| [(&EXPIRES_AT_MS, ms)]);
    (header, response).into_response()
}

pub(super) fn written(outcome: Result<Outcome, AskError>) -> Handled {
    match outcome {
        Ok(Outcome::Written { version, acked }) => {
            let body = WrittenBody {
                version: version.to_string(),
                acked,
            };
            Ok(with_version(reply::ok(&body), version))
        }
        Ok(_) => Err(reply::wrong_outcome()),
        Err(error @ AskError::Request(RequestError::Unknown { stamp, .. })) => {
            Ok(with_version(Refusal::from(error), stamp.version))
        }
        Err(error) => Err(error.into()),
    }
}

pub(super) fn with_version(response: impl IntoResponse, version: Version) -> Response {
    // Hexadecimal digits, a dash and quotes are always legal in a header.
    let (tag, plain) = (format!("\"{version}\""), version.to_string());
    ([(&ETAG, tag), (&VERSION, plain)], response).into_response()
}

/// The stored key, options and query of a request for one key, which is all behind `path`.
pub(super) fn asked(
    parts: &Parts,
    path: &str,
    known: &[&str],
    is_write: bool,
) -> Result<(Bytes, RequestOptions, Query), Refusal> {
    let query = Query::strict(parts.uri.query(), known)?;
    // Routing has matched the prefix already.
    let text = parts.uri.path().strip_prefix(path).unwrap_or_default();
    let key = key::decode(text)
        .ok_or_else(|| bad_request("the key is not valid percent-encoding: write `%` as `%25`"))?;
    let keyspace = Keyspace::of(&query)?;
    let key = checked_key(keyspace.unwrap_or_default().stored(&key))?;
    let mut options = quorums(&query)?;
    check_own_headers(&parts.headers)?;
    options.seen = version_header(&parts.headers, &SEEN)?;
    if is_write {
        identify(&parts.headers, &mut options)?;
    }
    Ok((key, options, query))
}

/// A key within its limits.
pub(super) fn checked_key(key: Bytes) -> Result<Bytes, Refusal> {
    if key.is_empty() {
        return Err(bad_request("the key is empty: it needs at least 1 byte"));
    }
    if key.len() > KEY_BYTES_MAX {
        let error = RequestError::TooLarge {
            what: "key",
            bytes: key.len(),
            limit: KEY_BYTES_MAX,
        };
        return Err(Refusal::from(error));
    }
    Ok(key)
}

/// Quorums and timeout that the query chooses.
pub(super) fn quorums(query: &Query) -> Result<RequestOptions, Refusal> {
    let quorum = |name| {
        let text = query.bytes(name).map(String::from_utf8_lossy);
        match text.and_then(|text| text.parse().ok()) {
            Some(named @ (Quorum::Local | Quorum::Each)) => Ok(Some(named)),
            _ => match query.number(name, 1, REPLICAS_MAX) {
                Ok(count) => Ok(count.map(Quorum::Count)),
                Err(why) => Err(format!("{why}, or `local` or `each`")),
            },
        }
    };
    Ok(RequestOptions {
        read_quorum: quorum("r")?,
        write_quorum: quorum("w")?,
        timeout_ms: query.number("timeout_ms", 1, limits::TIMEOUT_MS_MAX)?,
        ..RequestOptions::default()
    })
}

fn version_header(headers: &HeaderMap, name: &HeaderName) -> Result<Option<Version>, Refusal> {
    let Some(value) = headers.get(name) else {
        return Ok(None);
    };
    let version = value.to_str().ok().and_then(exact_token);
    match version {
        Some(version) => Ok(Some(version)),
        None => Err(bad_request(format!(
            "{name} is not a version: expected two groups of 16 hexadecimal digits, joined by `-`"
        ))),
    }
}

/// A version or a retry token, with or without quotes, and only in the form that this server
/// writes.
pub(super) fn exact_token<T: FromStr + ToString>(text: &str) -> Option<T> {
    let text = text.trim_matches('"');
    let token: T = text.parse().ok()?;
    (token.to_string() == text).then_some(token)
}

/// Makes a retry the same write.
fn identify(headers: &HeaderMap, options: &mut RequestOptions) -> Result<(), Refusal> {
    let Some(value) = headers.get(&IDEMPOTENCY_KEY) else {
        return Ok(());
    };
    if value.is_empty() {
        return Err(bad_request("Idempotency-Key is empty"));
    }
    match value.to_str().ok().and_then(exact_token) {
        Some(stamp) => options.stamp = Some(stamp),
        None => options.request_id = Some(xxh3_128(value.as_bytes())),
    }
    Ok(())
}

/// Headers that only this server knows are as strict as parameters: a misspelt one, or one of an
/// answer that is sent back, must not be passed over.
fn check_own_headers(headers: &HeaderMap) -> Result<(), String> {
    let is_strange = |name: &&HeaderName| name.as_str().starts_with("x-mds-") && *name != SEEN;
    if let Some(name) = headers.keys().find(is_strange) {
        return Err(format!(
            "{name} is not a request header: the only one is {SEEN}, and all other options go in \
             the query string"
        ));
    }
    let is_twice = |name: &&&HeaderName| headers.get_all(**name).iter().count() > 1;
    match [&SEEN, &IDEMPOTENCY_KEY].iter().find(is_twice) {
        Some(name) => Err(format!("{name} is given twice")),
        None => Ok(()),
    }
}

/// When the value expires, as an absolute time.
fn expiry(query: &Query, options: &RequestOptions) -> Result<Option<u64>, Refusal> {
    let ttl_ms = query.number("ttl_ms", 1, u64::MAX)?;
    let at_ms = query.number("expires_at_ms", 1, u64::MAX)?;
    match (ttl_ms, at_ms) {
        (Some(_), Some(_)) => Err(bad_request("give either ttl_ms or expires_at_ms, not both")),
        (Some(_), None) if options.stamp.is_some() => Err(bad_request(
            "with a retry token, give expires_at_ms (X-MDS-Expires-At-Ms of the first response): \
             ttl_ms counts from now, so it would make this a different write",
        )),
        (Some(ttl_ms), None) => {
            let at_ms = mds_runtime::now().wall_ms().checked_add(ttl_ms);
            at_ms
                .map(Some)
                .ok_or_else(|| bad_request("ttl_ms is too far in the future"))
        }
        (None, at_ms) => Ok(at_ms),
    }
}

/// Reads a body, refusing it as soon as it is known to be too large, and keeps its share of the
/// memory budget until the permit is dropped.
pub(super) async fn read_body<'a>(
    app: &'a App,
    headers: &HeaderMap,
    body: Body,
    (what, limit): (&'static str, usize),
) -> Result<(Bytes, SemaphorePermit<'a>), Refusal> {
    let too_large = |bytes| Refusal::from(RequestError::TooLarge { what, bytes, limit });
    let length = headers
        .get(CONTENT_LENGTH)
        .and_then(|value| value.to_str().ok());
    let length = length.and_then(|text| text.parse::<usize>().ok());
    let expected = match length {
        Some(bytes) if bytes > limit => return Err(too_large(bytes)),
        Some(bytes) => bytes,
        // Chunked: as large as it may become.
        None => limit,
    };
    // The longest batch of an import takes the whole budget.
    let budget_kib = app.settings.memory.budget().http_bodies / 1024;
    let kib = u32::try_from(expected.div_ceil(1024).min(budget_kib)).unwrap_or(u32::MAX);
    let Ok(permit) = app.body_budget.try_acquire_many(kib) else {
        return Err(RequestError::Overloaded("too many bytes of values are being uploaded").into());
    };
    // The pieces of the body are joined in a second buffer.
    if !app.settings.memory.admits(2 * length.unwrap_or(0)) {
        return Err(RequestError::OutOfMemory.into());
    }
    let time = limits::BODY_READ_TIMEOUT * expected.div_ceil(VALUE_BYTES_MAX).max(1) as u32;
    match tokio::time::timeout(time, to_bytes(body, limit)).await {
        Ok(Ok(value)) => Ok((value, permit)),
        // Only a chunked body can still turn out too large.
        Ok(Err(_)) if length.is_none() => Err(too_large(limit.saturating_add(1))),
        Ok(Err(error)) => Err(bad_request(format!("cannot read the {what}: {error}"))),
        Err(_) => Err(Refusal::new(
            StatusCode::REQUEST_TIMEOUT,
            format!("the {what} did not arrive in time; nothing was done"),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_version_as_given_out_is_a_token() {
        let token = "0000000000001000-00000000000000ff";
        let version = exact_token::<Version>(token).unwrap();
        assert_eq!(version.to_string(), token);
        assert_eq!(
            exact_token::<Version>(&format!("\"{token}\"")),
            Some(version)
        );
        for text in [
            "1000-ff",
            "",
            "-",
            "+000000000001000-00000000000000ff",
            "order-42",
        ] {
            assert_eq!(exact_token::<Version>(text), None, "{text}");
        }
        assert_eq!(exact_token::<Version>(&token.to_uppercase()), None);
    }
}
