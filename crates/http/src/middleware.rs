//! The steps that every request passes before its handler.
//!
//! They are one axum layer, because each layer clones all those inside it for each request.

use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};

use super::{Shared, access, keyspace, metrics, site, unread, unsupported};

/// The remaining steps and the handler.
pub(super) trait Next: Send {
    fn run(self, request: Request) -> impl Future<Output = Response> + Send;
}

impl<Step, Answer> Next for Step
where
    Step: FnOnce(Request) -> Answer + Send,
    Answer: Future<Output: IntoResponse> + Send,
{
    async fn run(self, request: Request) -> Response {
        self(request).await.into_response()
    }
}

/// Runs a request through all steps. The last one named here is the first to see it.
pub(super) async fn run(
    State(app): Shared,
    request: Request,
    handler: axum::middleware::Next,
) -> Response {
    let app = &app;
    let next = |request| handler.run(request);
    let next = |request| unsupported::refuse(request, next);
    let next = |request| keyspace::refuse_unknown(app, request, next);
    let next = |request| access::guard(app, request, next);
    let next = |request| keyspace::add_default(app, request, next);
    let next = |request| site::guard(app, request, next);
    let next = |request| unread::read(request, next);
    metrics::measure(app, request, next).await
}
