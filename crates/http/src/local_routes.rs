//! The HTTP API for clients inside the node: its continuous backup, and the import of Redis' files.
//! They need no port, certificate or password.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::{Method, Request, Response};
use axum::{Extension, Router};
use bytes::Bytes;
use tower::ServiceExt as _;

use super::access::Asker;
use super::{App, routes};

/// A connection to it.
#[derive(Clone, Debug)]
pub struct LocalRoutes {
    router: Router,
    runtime: tokio::runtime::Handle,
}

impl LocalRoutes {
    /// Requests will run on the current runtime.
    pub fn new(app: Arc<App>) -> LocalRoutes {
        LocalRoutes {
            router: routes(&app).layer(Extension(Asker::node())).with_state(app),
            runtime: tokio::runtime::Handle::current(),
        }
    }

    /// Blocks until the response.
    ///
    /// # Errors
    /// The timeout has passed, or the node has stopped.
    pub fn call(
        &self,
        method: &Method,
        path: &str,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Result<Response<Bytes>, String> {
        let request = Request::builder().method(method).uri(path).body(body);
        let request = request.map_err(|error| error.to_string())?;
        let (router, (answer, answered)) = (self.router.clone(), mpsc::channel());
        self.runtime.spawn(async move {
            let Ok(response) = router.oneshot(request.map(Body::from)).await;
            let (head, body) = response.into_parts();
            let body = to_bytes(body, usize::MAX).await.ok()?;
            answer.send(Response::from_parts(head, body)).ok()
        });
        let response = answered.recv_timeout(timeout);
        response.map_err(|_| "this node is overloaded, or has stopped".to_owned())
    }
}
