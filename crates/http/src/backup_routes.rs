//! The routes that a backup needs, for the follower inside the node. It needs no port, certificate
//! or password, and is otherwise a client like `backup follow`.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::{Request, Response};
use axum::routing::get;
use axum::{Extension, Router};
use bytes::Bytes;
use tower::ServiceExt as _;

use super::access::Asker;
use super::{App, cuts, followers};

/// A connection to them.
#[derive(Clone, Debug)]
pub struct BackupRoutes {
    router: Router,
    runtime: tokio::runtime::Handle,
}

impl BackupRoutes {
    /// Requests will run on the current runtime.
    pub fn new(app: Arc<App>) -> BackupRoutes {
        let routes =
            cuts::routes().route(followers::PATH, get(followers::list).put(followers::note));
        BackupRoutes {
            router: routes.layer(Extension(Asker::node())).with_state(app),
            runtime: tokio::runtime::Handle::current(),
        }
    }

    /// Blocks until the response. `None` after the timeout, or if the node has stopped.
    pub fn call(&self, request: Request<Vec<u8>>, timeout: Duration) -> Option<Response<Bytes>> {
        let (router, (answer, answered)) = (self.router.clone(), mpsc::channel());
        self.runtime.spawn(async move {
            let Ok(response) = router.oneshot(request.map(Body::from)).await;
            let (head, body) = response.into_parts();
            let body = to_bytes(body, usize::MAX).await.ok()?;
            answer.send(Response::from_parts(head, body)).ok()
        });
        answered.recv_timeout(timeout).ok()
    }
}
