//! Sends the requests of `object_store` through ureq, so that the binary needs no second HTTP
//! client. Each request takes a thread of the runtime's blocking pool.

use std::io::{self, Read};
use std::time::Duration;

use bytes::{Buf, Bytes};
use ureq::tls::TlsConfig;
use ureq::{Agent, SendBody};

use crate::format::FILE_BYTES_MAX;
use hyper::body::Body as _;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};

use super::{REQUESTS_MAX, errors};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Enough for the longest file at 200 kB/s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

/// How `object_store` reads a boolean setting.
pub(super) fn is_true(value: Option<String>) -> bool {
    value.is_some_and(|it| matches!(&*it.to_lowercase(), "1" | "true" | "on" | "yes" | "y"))
}

#[derive(Debug)]
pub(super) struct Transport {
    /// `None` on a machine without CA certificates.
    pub(super) tls: Option<TlsConfig>,
}

impl HttpConnector for Transport {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let config = Agent::config_builder()
            .http_status_as_error(false)
            .https_only(!is_true(
                options.get_config_value(&ClientConfigKey::AllowHttp),
            ))
            .max_redirects(0)
            .max_idle_connections(REQUESTS_MAX)
            .max_idle_connections_per_host(REQUESTS_MAX)
            .tls_config(self.tls.clone().unwrap_or_default())
            .timeout_connect(Some(CONNECT_TIMEOUT))
            .timeout_global(Some(REQUEST_TIMEOUT));
        Ok(HttpClient::new(Connection {
            agent: config.build().into(),
            has_authorities: self.tls.is_some(),
        }))
    }
}

#[derive(Clone, Debug)]
struct Connection {
    agent: Agent,
    has_authorities: bool,
}

/// The parts of a body, read one after the other.
struct Parts(std::collections::VecDeque<Bytes>);

impl Read for Parts {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.0.pop_front_if(|part| part.is_empty()).is_some() {}
        (self.0.front_mut()).map_or(Ok(0), |part| part.reader().read(buffer))
    }
}

/// All requests may be repeated, so the kind only says whether that can help.
fn failed(error: ureq::Error) -> HttpError {
    let kind = match &error {
        ureq::Error::Io(it) if it.kind() == io::ErrorKind::InvalidData => HttpErrorKind::Unknown,
        ureq::Error::Io(_)
        | ureq::Error::Timeout(_)
        | ureq::Error::Protocol(_)
        | ureq::Error::HostNotFound
        | ureq::Error::ConnectionFailed => HttpErrorKind::Request,
        _ => HttpErrorKind::Unknown,
    };
    HttpError::new(kind, error)
}

#[async_trait::async_trait]
impl HttpService for Connection {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (mut head, body) = request.into_parts();
        let is_tls = head.uri.scheme_str() == Some("https");
        if is_tls && !self.has_authorities {
            let why = "this machine has no CA certificates: name a file with AWS_CA_BUNDLE";
            return Err(HttpError::new(
                HttpErrorKind::Unknown,
                io::Error::other(why),
            ));
        }
        let (length, mut body) = (body.content_length(), std::pin::pin!(body));
        let mut parts = Parts(std::collections::VecDeque::new());
        while let Some(frame) = std::future::poll_fn(|it| body.as_mut().poll_frame(it)).await {
            parts.0.extend(frame?.into_data());
        }
        if matches!(head.method.as_str(), "PUT" | "POST") {
            head.headers.insert("content-length", length.into());
        }
        let connection = self.clone();
        let sent = tokio::task::spawn_blocking(move || connection.send(head, parts, is_tls));
        (sent.await).map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?
    }
}

impl Connection {
    fn send(
        &self,
        head: ureq::http::request::Parts,
        parts: Parts,
        is_tls: bool,
    ) -> Result<HttpResponse, HttpError> {
        let body = match head.headers.contains_key("content-length") {
            true => SendBody::from_owned_reader(parts),
            false => SendBody::none(),
        };
        let request = self
            .agent
            .configure_request(ureq::http::Request::from_parts(head, body));
        // As HTTPS_PROXY says, a proxy gets only TLS. A metadata service is never behind one.
        let proxy = self.agent.config().proxy().filter(|_| is_tls).cloned();
        let response = self.agent.run(request.proxy(proxy).build());
        let (head, mut body) = response.map_err(failed)?.into_parts();
        let body = body.with_config().limit(FILE_BYTES_MAX).read_to_vec();
        let body = body.map_err(failed)?;
        // The library retries by the status alone, and after a failure of the transport.
        if head.status.is_client_error()
            && let Ok(text) = str::from_utf8(&body)
            && errors::is_transient(text)
        {
            return Err(HttpError::new(
                HttpErrorKind::Request,
                io::Error::other(text),
            ));
        }
        Ok(HttpResponse::from_parts(head, body.into()))
    }
}
