//! What a request's headers ask of a write, and this server does not do.
//!
//! A header that is passed over is harmless on a read. On a write it can lose data: of a fragment a
//! whole value is made, of a condition an overwriting, of a lifetime a value that stays. So such a
//! write is refused before anything is done, and the answer names the header.

use axum::extract::Request;
use axum::http::header::{IF_MATCH, IF_NONE_MATCH};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};

use super::kv::KEY_PATH;
use super::middleware::Next;
use super::reply::{Handled, Refusal};
use super::site::Effect;

/// Refuses writes with headers that would have to change what they mean.
pub(super) async fn refuse(request: Request, next: impl Next) -> Handled {
    if Effect::of(request.method(), request.uri()) != Effect::Reads
        && let Some((status, why)) = objection(request.headers(), takes_conditions(&request))
    {
        return Err(Refusal::new(status, format!("{why}; nothing was done")));
    }
    Ok(next.run(request).await)
}

/// Whether what the request does may depend on the version that a key has.
fn takes_conditions(request: &Request) -> bool {
    let is_of_key = request.uri().path().starts_with(KEY_PATH);
    is_of_key && matches!(*request.method(), Method::PUT | Method::DELETE)
}

/// The first objection to a write with these headers.
fn objection(headers: &HeaderMap, takes_conditions: bool) -> Option<(StatusCode, String)> {
    let is_judged =
        |name: &HeaderName| takes_conditions && [IF_MATCH, IF_NONE_MATCH].contains(name);
    let mut others = headers.iter().filter(|(name, _)| !is_judged(name));
    others.find_map(|(name, value)| {
        let (status, why) = objection_to(name, value)?;
        Some((status, format!("{name}: {why}")))
    })
}

fn objection_to(name: &HeaderName, value: &HeaderValue) -> Option<(StatusCode, &'static str)> {
    let value = value.to_str().unwrap_or("?").trim().to_ascii_lowercase();
    Some(match name.as_str() {
        "content-range" | "range" | "upload-offset" => (
            StatusCode::BAD_REQUEST,
            "partial writes and deletes are not supported: send the whole value, without this \
             header",
        ),
        // `If` is WebDAV's.
        name if name == "if" || name.starts_with("if-") => (
            StatusCode::NOT_IMPLEMENTED,
            "only If-Match and If-None-Match are supported as conditions, on PUT and DELETE of \
             /v1/kv/{key}",
        ),
        "content-encoding" if !matches!(&*value, "" | "identity") => (
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "a value is stored as it is sent, and readers would not be told of its encoding: send \
             it unencoded, or omit this header and decode the value in the readers",
        ),
        "transfer-encoding" if value != "chunked" => (
            StatusCode::NOT_IMPLEMENTED,
            "only the `chunked` transfer encoding is supported, so the value would be stored in \
             its encoded form",
        ),
        "content-type"
            if value.starts_with("multipart/form-data")
                || value.starts_with("multipart/byteranges") =>
        {
            (
                StatusCode::UNSUPPORTED_MEDIA_TYPE,
                "the body must be the value alone, not a form or multipart data: with curl, use \
                 `-T FILE` or `--data-binary @FILE` instead of `-F`",
            )
        }
        "expires" | "ttl" | "x-ttl" | "x-delete-after" | "x-delete-at" => (
            StatusCode::BAD_REQUEST,
            "this header does not set an expiry: give ttl_ms or expires_at_ms in the query string",
        ),
        "cache-control" if has_age(&value) => (
            StatusCode::BAD_REQUEST,
            "max-age does not set an expiry: give ttl_ms or expires_at_ms in the query string",
        ),
        "expect" if value != "100-continue" => (
            StatusCode::EXPECTATION_FAILED,
            "only the expectation `100-continue` is supported",
        ),
        "x-http-method-override" | "x-http-method" | "x-method-override" => (
            StatusCode::BAD_REQUEST,
            "method overrides are not supported: use the HTTP method itself",
        ),
        _ => return None,
    })
}

/// Whether a `Cache-Control` names a lifetime. Browsers that reload send one of 0.
fn has_age(value: &str) -> bool {
    value.split(',').any(|directive| {
        let (name, age) = directive.split_once('=').unwrap_or((directive, "0"));
        matches!(name.trim(), "max-age" | "s-maxage") && age.trim().trim_matches('"') != "0"
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(name: &str, value: &str) -> Option<u16> {
        let mut headers = HeaderMap::new();
        let name: HeaderName = name.parse().unwrap();
        headers.insert("content-length", HeaderValue::from_static("3"));
        headers.insert(&name, HeaderValue::from_str(value).unwrap());
        let (status, why) = objection(&headers, false)?;
        assert!(why.starts_with(&format!("{name}: ")), "{why}");
        Some(status.as_u16())
    }

    #[test]
    fn what_would_change_a_write_is_refused() {
        for (name, value, expected) in [
            ("Content-Range", "bytes 4-9/10", 400),
            ("Range", "bytes=4-9", 400),
            ("Upload-Offset", "4", 400),
            ("If-Match", "\"x\"", 501),
            ("If-None-Match", "*", 501),
            ("If-Modified-Since", "Thu, 17 Dec 2026 20:00:00 GMT", 501),
            ("If-Unmodified-Since", "Thu, 17 Dec 2026 20:00:00 GMT", 501),
            ("If", "(<opaquelocktoken:1>)", 501),
            ("Content-Encoding", "gzip", 415),
            ("Content-Encoding", "identity, br", 415),
            ("Transfer-Encoding", "gzip, chunked", 501),
            ("Content-Type", "multipart/form-data; boundary=x", 415),
            ("Content-Type", "Multipart/ByteRanges; boundary=x", 415),
            ("Expires", "Thu, 17 Dec 2026 20:00:00 GMT", 400),
            ("Cache-Control", "private, max-age=60", 400),
            ("Cache-Control", "s-maxage=\"60\"", 400),
            ("TTL", "60", 400),
            ("Expect", "200-ok", 417),
            ("X-HTTP-Method-Override", "PATCH", 400),
        ] {
            assert_eq!(status(name, value), Some(expected), "{name}: {value}");
        }
    }

    #[test]
    fn what_clients_send_by_habit_is_taken() {
        for (name, value) in [
            ("Content-Type", "application/x-www-form-urlencoded"),
            ("Content-Type", "application/octet-stream"),
            ("Content-Type", "multipart/mixed; boundary=x"),
            ("Content-Encoding", "identity"),
            ("Transfer-Encoding", "Chunked"),
            ("Expect", "100-Continue"),
            ("Cache-Control", "no-cache"),
            ("Cache-Control", "max-age=0"),
            ("Accept-Encoding", "gzip"),
            ("Pragma", "no-cache"),
        ] {
            assert_eq!(status(name, value), None, "{name}: {value}");
        }
    }
}
