//! `POST /v1/incr/{key}`: adds to a number.
//!
//! Query: `by=`, a whole number or one with a fraction, 1 if it is not given; `db=`;
//! `timeout_ms=`.

use axum::body::to_bytes;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use bytes::Bytes;
use mds_commands::{LongDouble, Reply, integer};
use mds_types::database::client_key;

use super::guarded::without_code;
use super::kv::{IDEMPOTENCY_KEY, asked};
use super::reply::{Handled, Refusal, bad_request};
use super::{Shared, reply};

pub(super) const PATH: &str = "/v1/incr/";

pub(super) async fn add(State(app): Shared, request: Request) -> Handled {
    let (parts, body) = request.into_parts();
    let (key, options, query) = asked(&parts, PATH, &["by", "db", "timeout_ms"], false)?;
    if parts.headers.contains_key(&IDEMPOTENCY_KEY) {
        return Err(bad_request(
            "this route does not support Idempotency-Key: if the outcome is unknown, read the key",
        ));
    }
    // `curl -d by=5` would else add 1.
    if !matches!(to_bytes(body, 0).await, Ok(body) if body.is_empty()) {
        return Err(bad_request("the body must be empty: put `?by=` in the URL"));
    }
    let by = query.bytes("by").unwrap_or(b"1");
    let is_whole = by.iter().all(|byte| matches!(byte, b'-' | b'0'..=b'9'));
    let (name, is_valid) = match is_whole {
        true => ("INCRBY", integer(by).is_some()),
        false => ("INCRBYFLOAT", LongDouble::parse(by).is_some()),
    };
    let own_key = client_key(&key);
    let words = [Bytes::from(name), own_key, Bytes::copy_from_slice(by)];
    if !is_valid {
        return Err(bad_request(format!(
            "by is `{}`: it must be a number, such as 1, -20 or 0.5",
            String::from_utf8_lossy(by)
        )));
    }
    let digits = match app.update(key, words.into(), options).await?.0 {
        Reply::Integer(number) => number.to_string(),
        Reply::Bulk(number) => String::from_utf8_lossy(&number).into_owned(),
        Reply::Error(why) => {
            let why = format!("nothing was done: {}", without_code(&why));
            return Err(Refusal::new(StatusCode::CONFLICT, why));
        }
        _ => return Err(reply::wrong_outcome()),
    };
    // The digits go out as they are: a JSON number of the library would round them.
    let text = format!("{{\"value\":{digits}}}\n");
    Ok(reply::json_text(StatusCode::OK, text))
}
