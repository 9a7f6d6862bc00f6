//! Writes of one key on a condition: `If-Match` and `If-None-Match` of `PUT` and `DELETE`.
//!
//! A value's `ETag` is its version. Whether it is still that one is decided in a vote on the key,
//! so of two clients that go by the same version only one writes.

use std::sync::Arc;

use axum::http::header::{HeaderName, IF_MATCH, IF_NONE_MATCH};
use axum::http::{HeaderMap, StatusCode};
use bytes::Bytes;
use mds_commands::Reply;
use mds_node::api::{Outcome, RequestOptions};
use mds_types::Version;
use mds_types::database::client_key;

use super::kv::{exact_token, with_version, written};
use super::reply::{Handled, Refusal, bad_request};
use super::{App, reply};

/// What has to be so for a write, as words of a command.
pub(super) type Conditions = Vec<Bytes>;

/// The conditions that a write's headers name.
pub(super) fn conditions(
    headers: &HeaderMap,
    options: &RequestOptions,
) -> Result<Option<Conditions>, Refusal> {
    let mut words = Vec::new();
    for (name, word) in [(&IF_MATCH, "MATCH"), (&IF_NONE_MATCH, "UNMATCH")] {
        for list in headers.get_all(name) {
            // No tag of ours has a comma in it.
            for tag in list.to_str().unwrap_or("?").split(',') {
                let tag = tag_word(name, tag.trim())?;
                words.extend([Bytes::from(word), tag]);
            }
        }
    }
    if words.is_empty() {
        return Ok(None);
    }
    let objection = if options.stamp.is_some() || options.request_id.is_some() {
        "Idempotency-Key cannot be combined with a condition: if the outcome is unknown, read the \
         key, and make the next write conditional on its current version"
    } else if options.write_quorum.is_some() {
        "w cannot be combined with a condition: a conditional write always needs a majority of the \
         replicas, and at least the cluster's W"
    } else {
        return Ok(Some(words));
    };
    Err(bad_request(objection))
}

fn tag_word(name: &HeaderName, tag: &str) -> Result<Bytes, String> {
    let is_quoted = tag.len() > 2 && tag.starts_with('"') && tag.ends_with('"');
    match exact_token::<Version>(tag).filter(|_| is_quoted) {
        Some(version) => Ok(version.to_string().into()),
        None if tag == "*" => Ok("*".into()),
        None => Err(format!(
            "{name} is `{tag}`: it must be `*` or an ETag from this server, including the quotes"
        )),
    }
}

/// Writes a value, or deletes the key if there is none, if the conditions hold.
pub(super) async fn write(
    app: &Arc<App>,
    key: Bytes,
    value: Option<(Bytes, Option<u64>)>,
    conditions: Conditions,
    options: RequestOptions,
) -> Handled {
    let mut words: Vec<Bytes> = Vec::with_capacity(5 + conditions.len());
    // As the clients of its database call it, if it is in one.
    let name = client_key(&key);
    match value {
        Some((value, expires_at_ms)) => {
            words.extend(["MDS.PUT".into(), name, value]);
            if let Some(at_ms) = expires_at_ms {
                words.extend(["PXAT".into(), at_ms.to_string().into()]);
            }
        }
        None => words.extend(["MDS.DELETE".into(), name]),
    }
    words.extend(conditions);
    let failed = |why: &str| Refusal::new(StatusCode::PRECONDITION_FAILED, why);
    match app.update(key, words, options).await? {
        (Reply::Ok, version) => {
            let acked = app.database.view().replicas_of_vote();
            written(Ok(Outcome::Written { version, acked }))
        }
        (Reply::Nil, _) => Err(failed("nothing was done: there is no such key")),
        (Reply::Integer(_), version) => {
            let refusal = failed(&format!("nothing was done: the key has version {version}"));
            Ok(with_version(refusal, version))
        }
        (Reply::Error(why), _) => Err(bad_request(without_code(&why))),
        _ => Err(reply::wrong_outcome()),
    }
}

/// The words of a Redis error, without the code before them.
pub(super) fn without_code(text: &str) -> &str {
    text.strip_prefix("ERR ").unwrap_or(text)
}
