//! `GET /v1/simulate`: a small cluster in which happens what the address says, for whoever wants to
//! see how this database works. The answer is a line of JSON for each thing that happened.
//!
//! What performs it is handed in ([`Simulator`]): this crate knows no simulator, and a server need
//! not have one. A run takes some ten milliseconds of a processor. It has a thread of its own, so
//! that nothing that serves waits for it, and there is one at a time. Nothing is kept: the same
//! address is the same answer.

use std::mem::{discriminant, take};
use std::ops::ControlFlow;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{RawQuery, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use mds_node::api::RequestError;
use tokio::sync::mpsc::{Sender, channel};
use tokio::sync::{Semaphore, SemaphorePermit};
use tracing::subscriber::{NoSubscriber, with_default};

use super::reply::{Handled, Refusal};
use super::{Shared, reply};

/// Performs what an address asks for, and tells each line until it is broken off. An error, in
/// words: the address makes no sense, and nothing was told.
pub type Perform = fn(&str, &mut dyn FnMut(&str) -> ControlFlow<()>) -> Result<(), String>;

/// What performs plays.
#[derive(Clone, Copy, Debug, Default)]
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

/// What comes from a run: lines, or why the address makes no sense. That comes first, and alone.
type Piece = Result<Bytes, String>;

pub(super) async fn simulate(State(app): Shared, RawQuery(query): RawQuery) -> Handled {
    let perform = match app.settings.simulator {
        Simulator::On(perform) => perform,
        Simulator::Missing => return Err(Refusal::new(StatusCode::NOT_FOUND, MISSING)),
        Simulator::Off => return Err(Refusal::new(StatusCode::NOT_FOUND, OFF)),
    };
    let Ok(Ok(permit)) = tokio::time::timeout(WAIT, RUNS.acquire()).await else {
        return Err(RequestError::Overloaded("another simulation is running").into());
    };
    let (sender, mut pieces) = channel(PIECES_MAX);
    let run = move || run(perform, &query.unwrap_or_default(), &sender, permit);
    let thread = std::thread::Builder::new().name("simulator".to_owned());
    if let Err(error) = thread.spawn(run) {
        let why = format!("cannot start the simulator: {error}");
        return Err(Refusal::new(StatusCode::SERVICE_UNAVAILABLE, why));
    }
    let first = pieces
        .recv()
        .await
        .transpose()
        .map_err(reply::bad_request)?;
    // The answer is written while the run goes on.
    let rest = stream::poll_fn(move |context| pieces.poll_recv(context));
    let body = Body::from_stream(stream::iter(first.map(Ok)).chain(rest));
    Ok(([(CONTENT_TYPE, "application/x-ndjson")], body).into_response())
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
        match to.blocking_send(Ok(take(&mut piece).into())) {
            Ok(()) => ControlFlow::Continue(()),
            // The client has gone.
            Err(_) => ControlFlow::Break(()),
        }
    };
    let performed = with_default(NoSubscriber::default(), || perform(address, &mut tell));
    drop(permit);
    // Nobody has to be there any more.
    let _ = to.blocking_send(performed.map(|()| piece.into()));
}
