//! Answers: errors as status codes with a JSON body, JSON documents.

use axum::body::Body;
use axum::http::header::{CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use mds_node::api::RequestError;
use serde::Serialize;

use super::AskError;
use super::bodies::ErrorBody;
use crate::database::AdminError;

const CHALLENGE: &str = "Basic realm=\"MyDataStore\", charset=\"UTF-8\"";

/// What a handler returns.
pub(super) type Handled = Result<Response, Refusal>;

/// Why a request has failed, as the client is told.
#[derive(Debug)]
pub(super) struct Refusal {
    pub(super) status: StatusCode,
    pub(super) body: ErrorBody,
    /// Whether the client is asked to retry in a second.
    is_overload: bool,
}

impl Refusal {
    /// A refusal that has only a message.
    pub(super) fn new(status: StatusCode, message: impl Into<String>) -> Refusal {
        let body = ErrorBody {
            error: message.into(),
            ..ErrorBody::default()
        };
        Refusal {
            status,
            body,
            is_overload: false,
        }
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let retry = self.is_overload.then_some([(RETRY_AFTER, "1")]);
        let needs_login = self.status == StatusCode::UNAUTHORIZED;
        let challenge = needs_login.then_some([(WWW_AUTHENTICATE, CHALLENGE)]);
        (retry, challenge, json(self.status, &self.body)).into_response()
    }
}

/// The parsers of requests fail with a message. That is the client's mistake: 400.
impl From<String> for Refusal {
    fn from(message: String) -> Refusal {
        bad_request(message)
    }
}

impl From<RequestError> for Refusal {
    fn from(error: RequestError) -> Refusal {
        let mut refusal = Refusal::new(status_of(&error), error.to_string());
        refusal.is_overload = matches!(
            error,
            RequestError::Overloaded(_) | RequestError::OutOfMemory
        );
        let body = &mut refusal.body;
        if let RequestError::Unavailable { needed, got, of }
        | RequestError::TimedOut { needed, got, of }
        | RequestError::Unknown {
            needed, got, of, ..
        } = error
        {
            (body.needed, body.got, body.of) = (Some(needed), Some(got), Some(of));
        }
        if let RequestError::Unknown { stamp, .. } = error {
            body.retry_token = Some(stamp.to_string());
        }
        refusal
    }
}

impl From<AskError> for Refusal {
    fn from(error: AskError) -> Refusal {
        match error {
            AskError::Request(error) => error.into(),
            AskError::NoAnswer => Refusal::new(StatusCode::GATEWAY_TIMEOUT, error.to_string()),
        }
    }
}

impl From<AdminError> for Refusal {
    fn from(error: AdminError) -> Refusal {
        let status = match error {
            AdminError::BadRequest(_) => StatusCode::BAD_REQUEST,
            AdminError::Conflict(_) => StatusCode::CONFLICT,
            AdminError::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
            AdminError::Uncertain(_) => StatusCode::GATEWAY_TIMEOUT,
        };
        Refusal::new(status, error.to_string())
    }
}

/// A JSON document with the status 200.
pub(super) fn ok(document: &impl Serialize) -> Response {
    json(StatusCode::OK, document)
}

/// A JSON document.
pub(super) fn json(status: StatusCode, document: &impl Serialize) -> Response {
    let (status, mut text) = match serde_json::to_vec(document) {
        Ok(text) => (status, text),
        // Only maps with keys that are not text fail, and none of our documents has such a map.
        Err(error) => {
            tracing::error!(%error, "cannot encode a JSON response");
            (
                StatusCode::INTERNAL_SERVER_ERROR,
                b"{\"error\":\"internal\"}".to_vec(),
            )
        }
    };
    text.push(b'\n');
    json_text(status, text)
}

/// A document that is encoded already.
pub(super) fn json_text(status: StatusCode, text: impl Into<Body>) -> Response {
    let json = HeaderValue::from_static("application/json");
    (status, [(CONTENT_TYPE, json)], text.into()).into_response()
}

/// 400.
pub(super) fn bad_request(message: impl Into<String>) -> Refusal {
    Refusal::new(StatusCode::BAD_REQUEST, message)
}

/// The status code of a failed request.
fn status_of(error: &RequestError) -> StatusCode {
    match error {
        RequestError::BadRequest(_) => StatusCode::BAD_REQUEST,
        RequestError::TooLarge { .. } => StatusCode::PAYLOAD_TOO_LARGE,
        RequestError::Unavailable { .. }
        | RequestError::Overloaded(_)
        | RequestError::OutOfMemory
        | RequestError::NotReady(_) => StatusCode::SERVICE_UNAVAILABLE,
        RequestError::DiskFull | RequestError::OverCap => StatusCode::INSUFFICIENT_STORAGE,
        RequestError::Unknown { .. } | RequestError::Undecided | RequestError::TimedOut { .. } => {
            StatusCode::GATEWAY_TIMEOUT
        }
    }
}

/// What the database answered is not an answer to what it was asked: a defect, named as such.
pub(super) fn wrong_outcome() -> Refusal {
    tracing::error!("the database's answer does not match the request");
    let why = "internal error: unexpected answer";
    Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, why)
}

pub(super) async fn no_such_path(uri: Uri) -> Refusal {
    let path = uri.path();
    // A path is at most 64 KiB, but nobody wants it back whole.
    let shown: String = path.chars().take(80).collect();
    let why = format!("no such path: {shown}; GET / lists the routes");
    Refusal::new(StatusCode::NOT_FOUND, why)
}

pub(super) async fn no_such_method() -> Refusal {
    let why = "this path does not support this method; GET / lists the routes";
    Refusal::new(StatusCode::METHOD_NOT_ALLOWED, why)
}
