//! `GET /v1/simulate`: a small cluster in which happens what the address says, for whoever wants to
//! see how this database works. The answer is a line of JSON for each thing that happened.
//!
//! What performs it is handed in ([`Simulator`]): this crate knows no simulator, and a server need
//! not have one. A run takes some ten milliseconds of a processor. It has a thread of its own, so
//! that nothing that serves waits for it, and there is one at a time. Nothing is kept: the same
//! address is the same answer.

use std::convert::Infallible;
use std::fmt;
use std::mem::{discriminant, take};
use std::ops::ControlFlow;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::Body;
use axum::extract::{RawQuery, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use hyper::body::Frame;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::sync::{Semaphore, SemaphorePermit};
use tracing::subscriber::{NoSubscriber, with_default};

use super::{Shared, reply};

/// Performs what an address asks for, and tells each line until it is broken off. An error, in
/// words: the address makes no sense, and nothing was told.
pub type Perform = fn(&str, &mut dyn FnMut(&str) -> ControlFlow<()>) -> Result<(), String>;

/// What performs plays.
#[derive(Clone, Copy, Default)]
pub enum Simulator {
    /// This program was built without one.
    #[default]
    Missing,
    /// Nobody has allowed it.
    Off,
    /// This.
    On(Perform),
}

impl PartialEq for Simulator {
    fn eq(&self, other: &Simulator) -> bool {
        discriminant(self) == discriminant(other)
    }
}

impl Eq for Simulator {}

impl fmt::Debug for Simulator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Simulator::Missing => "Missing",
            Simulator::Off => "Off",
            Simulator::On(_) => "On",
        })
    }
}

const MISSING: &str = "this program was built without the simulator. Build it with `cargo build \
    --release -p mydatastore`, and start `mydatastore lab`";

const OFF: &str = "the simulator is off: start `mydatastore lab`, or this node with `simulator = \
    true` (--simulator true)";

/// Somebody who finds another run under way waits for it this long.
const WAIT: Duration = Duration::from_secs(2);

/// Lines are handed over together once they are this long, bytes.
const PIECE_BYTES: usize = 16 * 1024;

/// Pieces that wait for the client; the run waits for it then.
const PIECES_MAX: usize = 4;

/// One run at a time in this process.
static RUNS: Semaphore = Semaphore::const_new(1);

/// What comes from a run.
enum Piece {
    /// The address makes no sense. Comes first, if at all, and alone.
    Wrong(String),
    Lines(Bytes),
}

pub(super) async fn simulate(State(app): Shared, RawQuery(query): RawQuery) -> Response {
    let perform = match app.settings.simulator {
        Simulator::On(perform) => perform,
        Simulator::Missing => return reply::error(StatusCode::NOT_FOUND, MISSING),
        Simulator::Off => return reply::error(StatusCode::NOT_FOUND, OFF),
    };
    let Ok(Ok(permit)) = tokio::time::timeout(WAIT, RUNS.acquire()).await else {
        return reply::overloaded("another simulation is running");
    };
    let (sender, mut pieces) = channel(PIECES_MAX);
    let run = move || run(perform, &query.unwrap_or_default(), &sender, permit);
    let thread = std::thread::Builder::new().name("simulator".to_owned());
    if let Err(error) = thread.spawn(run) {
        let why = format!("cannot start the simulator: {error}");
        return reply::error(StatusCode::SERVICE_UNAVAILABLE, why);
    }
    let first = match pieces.recv().await {
        Some(Piece::Wrong(why)) => return *reply::bad_request(why),
        Some(Piece::Lines(lines)) => Some(lines),
        None => None,
    };
    let kind = HeaderValue::from_static("application/x-ndjson");
    let body = Body::new(Lines { first, pieces });
    ([(CONTENT_TYPE, kind)], body).into_response()
}

/// Performs it on this thread. The nodes in it are real, and so are their logs, which are not those
/// of this node.
fn run(perform: Perform, address: &str, to: &Sender<Piece>, permit: SemaphorePermit<'static>) {
    let mut piece = String::new();
    let mut tell = |line: &str| {
        piece.push_str(line);
        piece.push('\n');
        if piece.len() < PIECE_BYTES {
            return ControlFlow::Continue(());
        }
        match to.blocking_send(Piece::Lines(take(&mut piece).into())) {
            Ok(()) => ControlFlow::Continue(()),
            // The client has gone.
            Err(_) => ControlFlow::Break(()),
        }
    };
    let performed = with_default(NoSubscriber::default(), || perform(address, &mut tell));
    drop(permit);
    let last = match performed {
        Ok(()) => Piece::Lines(piece.into()),
        Err(why) => Piece::Wrong(why),
    };
    // Nobody has to be there any more.
    let _ = to.blocking_send(last);
}

/// An answer that is written while the run goes on.
struct Lines {
    first: Option<Bytes>,
    pieces: Receiver<Piece>,
}

impl hyper::body::Body for Lines {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if let Some(first) = self.first.take() {
            return Poll::Ready(Some(Ok(Frame::data(first))));
        }
        self.pieces.poll_recv(context).map(|piece| match piece {
            Some(Piece::Lines(lines)) => Some(Ok(Frame::data(lines))),
            Some(Piece::Wrong(_)) | None => None,
        })
    }
}
