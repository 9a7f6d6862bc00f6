//! Bodies that nobody has read.
//!
//! That a request is refused is often certain before its body is there. A connection on which one
//! was left unread has to be closed, and a client that keeps it would find that out with its next
//! request. So a short one is read all the same, behind the back of whoever has answered.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::header::EXPECT;
use axum::response::Response;
use bytes::Bytes;
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use tokio::sync::oneshot;

use super::middleware::Next;

/// A body is read up to this length for the sake of its connection.
const BYTES_MAX: usize = 64 * 1024;

/// Such a body is waited for as long as this. A client of tests may be held up for longer.
const WAIT: Duration = Duration::from_secs(if cfg!(test) { 30 } else { 2 });

/// A body that comes back if it is dropped before anybody has asked for any of it.
struct Lent {
    body: Body,
    back: Option<oneshot::Sender<Body>>,
}

impl HttpBody for Lent {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        self.back = None;
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for Lent {
    fn drop(&mut self) {
        if let Some(back) = self.back.take() {
            // Whoever has lent it may be gone with its client.
            let _ = back.send(std::mem::take(&mut self.body));
        }
    }
}

/// Answers a request, and reads its body if nobody has.
pub(super) async fn read(request: Request, next: impl Next) -> Response {
    let length = request.body().size_hint().upper();
    let is_short = length.is_none_or(|length| length <= BYTES_MAX as u64);
    // Who waits for a word has not sent it yet.
    let is_awaited = request.headers().contains_key(EXPECT);
    if request.body().is_end_stream() || !is_short || is_awaited {
        return next.run(request).await;
    }
    let (back, mut returned) = oneshot::channel();
    let lend = |body| {
        let back = Some(back);
        Body::new(Lent { body, back })
    };
    let response = next.run(request.map(lend)).await;
    if let Ok(unread) = returned.try_recv() {
        // One that does not come in time, or is longer after all, costs its client the connection.
        let _ = tokio::time::timeout(WAIT, to_bytes(unread, BYTES_MAX)).await;
    }
    response
}
