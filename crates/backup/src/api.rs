//! A node's HTTP API, over a network or inside its process.

use std::time::Duration;

use bytes::Bytes;
use mds_transfer::{Error, Result};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use ureq::http::{Method, StatusCode};

/// Longer than a node tries to take or read a cut.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The longest part of a body that is shown in place of an error.
const SHOWN_BYTES_MAX: usize = 200;

/// A connection to a cluster.
pub trait Api: Sync {
    /// Sends a request once.
    ///
    /// # Errors
    /// Why there is no response.
    fn exchange(&self, request: &Request) -> Result<Response, String>;

    /// Waits before another attempt.
    ///
    /// # Errors
    /// The user has interrupted the command.
    fn wait(&self, ms: u64) -> Result<()> {
        std::thread::sleep(Duration::from_millis(ms));
        Ok(())
    }

    /// Tells a user who watches the work.
    fn note(&self, _text: &str) {}
}

/// What is sent.
#[derive(Clone, Debug)]
pub struct Request {
    /// Its method.
    pub method: Method,
    /// Its path and query.
    pub path: String,
    /// Its body.
    pub body: Option<Vec<u8>>,
    /// How long its response may take.
    pub timeout: Duration,
}

impl Request {
    /// A request without a body.
    pub fn new(method: Method, path: impl Into<String>) -> Request {
        Request {
            method,
            path: path.into(),
            body: None,
            timeout: TIMEOUT,
        }
    }

    /// With these bytes as its body.
    #[must_use]
    pub fn body(self, body: impl Into<Vec<u8>>) -> Request {
        Request {
            body: Some(body.into()),
            ..self
        }
    }

    /// With a document as its body.
    #[must_use]
    pub fn json(self, document: &impl Serialize) -> Request {
        // Only maps with keys that are not text fail, and no request has such a map.
        self.body(serde_json::to_vec(document).unwrap_or_default())
    }
}

/// What a node has answered.
#[derive(Clone, Debug)]
pub struct Response {
    /// Its status.
    pub status: StatusCode,
    /// Its body.
    pub body: Bytes,
}

impl Response {
    /// The body as a document, which is described by `what`.
    ///
    /// # Errors
    /// It is not such a document.
    pub fn json<T: DeserializeOwned>(&self, what: &str) -> Result<T> {
        serde_json::from_slice(&self.body).map_err(|_| strange(what))
    }

    /// What went wrong, as the node says.
    pub(crate) fn error(&self) -> String {
        #[derive(Deserialize)]
        struct Body {
            error: String,
        }

        let start = &self.body[..self.body.len().min(SHOWN_BYTES_MAX)];
        match serde_json::from_slice::<Body>(&self.body) {
            Ok(body) => body.error,
            Err(_) => format!(
                "the node responded with {}: {}",
                self.status,
                String::from_utf8_lossy(start).trim()
            ),
        }
    }

    /// Whether the node would refuse the same request again.
    pub(crate) fn is_refusal(&self) -> bool {
        self.status.is_client_error() && self.status != StatusCode::REQUEST_TIMEOUT
    }
}

pub(crate) fn strange(what: &str) -> Error {
    Error::Unavailable(format!("the node's response is not {what}"))
}

/// Repeats a request after each pause. The inner error says why the cluster could not serve it.
///
/// # Errors
/// The node has refused it, or the user has interrupted the command.
pub fn attempt(
    api: &dyn Api,
    request: &Request,
    pauses_ms: &[u64],
) -> Result<Result<Response, String>> {
    let mut pauses_ms = pauses_ms.iter();
    loop {
        let why = match api.exchange(request) {
            Ok(response) if response.status.is_success() => return Ok(Ok(response)),
            Ok(gone) if gone.status == StatusCode::GONE => return Ok(Err(gone.error())),
            Ok(refusal) if refusal.is_refusal() => return Err(Error::Refused(refusal.error())),
            Ok(failure) => failure.error(),
            Err(why) => why,
        };
        let Some(pause_ms) = pauses_ms.next() else {
            return Ok(Err(why));
        };
        api.wait(*pause_ms)?;
    }
}
