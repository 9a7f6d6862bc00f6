//! `POST /v1/commands?db=&timeout_ms=&deletes=`: runs Redis commands as the user of the request.
//!
//! The commands of one request are a pipeline on one connection of the node's Redis front-end,
//! which checks the user's permissions for each. With `deletes`, they are `DEL` commands for the
//! keys that match this pattern, and the audit log and the history record the deletion.
//!
//! **Invariants**
//!
//! 1. Any status but 200 means that this request has run no command.
//! 2. A 200 has exactly one reply for each command. A command whose reply did not arrive, in time
//!    or within the limits, gets an `UNKNOWN` error that says why.
//! 3. The connection ends with the request. Commands that need it to last, or that would break the
//!    pairing of commands and replies, are refused.

mod repetitions;
mod replies;
mod words;

use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::StatusCode;
use bytes::BytesMut;
use mds_node::front::Caller;
use mds_runtime::{Pipeline, PipelineOutput};
use tokio::sync::SemaphorePermit;
use tokio::time::{Instant, timeout_at};

pub(crate) use self::repetitions::Repetitions;
use super::access::Asker;
use super::keyspace::Keyspace;
use super::query::Query;
use super::reply::{Handled, Refusal};
use super::server::Peer;
use super::{App, Shared, key, kv, limits, reply};

pub(super) const PATH: &str = "/v1/commands";

/// Bytes of memory that a byte of output takes, as RESP and as JSON together.
const OUTPUT_COST: usize = 3;

const LOGGED_PATTERN_BYTES_MAX: usize = 256;

pub(super) async fn run(State(app): Shared, asker: Asker, request: Request) -> Handled {
    let (parts, body) = request.into_parts();
    let query = Query::strict(parts.uri.query(), &["db", "timeout_ms", "deletes"])?;
    let keyspace = Keyspace::of(&query)?.unwrap_or_default();
    let timeout_ms = query.number("timeout_ms", 1, limits::TIMEOUT_MS_MAX)?;
    let limit = ("request body", limits::COMMANDS_BYTES_MAX);
    let (body, _permit) = kv::read_body(&app, &parts.headers, body, limit).await?;
    let pattern = query.bytes("deletes");
    let (count, input) = words::encode(&body, pattern.is_some())?;
    // The rules may have changed while the body was sent.
    let user = asker.now(&app);
    keyspace.admit(user.as_ref().unwrap_or(&asker.user))?;
    if let Some(key) = parts.headers.get(&kv::IDEMPOTENCY_KEY)
        && (app.repetitions).is_repeated(&asker.user.name, key.as_bytes())
    {
        let why = "the outcome is unknown: a request with this Idempotency-Key may have run the \
                   commands already";
        return Err(Refusal::new(StatusCode::GATEWAY_TIMEOUT, why));
    }
    let peer = parts.extensions.get::<Peer>();
    let caller = Caller {
        peer: peer.map(|peer| peer.addr.to_string()).unwrap_or_default(),
        user: asker.user.name.clone(),
        database: keyspace.database(),
    };
    let output = app.database.run_pipeline(Pipeline { caller, input })?;
    let mut received = Received::default();
    let timeout_ms = timeout_ms.unwrap_or(limits::COMMANDS_TIMEOUT_MS);
    let why_missing = received.read(&app, output, timeout_ms).await;
    if let Some(pattern) = pattern
        && let keys @ 1.. = replies::deleted_keys(&received.output)
    {
        let database = keyspace.database();
        let from = peer.map(|peer| tracing::field::display(peer.addr));
        let pattern = key::encode(&pattern[..pattern.len().min(LOGGED_PATTERN_BYTES_MAX)]);
        tracing::info!(target: "mds_audit", user = asker.user.name, from, database, pattern, keys,
            "keys deleted by pattern");
        app.history.note_deletion(database, keys);
    }
    let document = replies::document(&received.output, count, &why_missing);
    Ok(reply::json_text(StatusCode::OK, document))
}

/// The output of a pipeline, with its share of the memory budget.
#[derive(Default)]
struct Received<'a> {
    output: BytesMut,
    permits: Vec<SemaphorePermit<'a>>,
}

impl<'a> Received<'a> {
    /// Reads until the output ends or reaches a limit, and closes the connection. Returns why any
    /// further reply is missing.
    async fn read(&mut self, app: &'a App, mut from: PipelineOutput, timeout_ms: u32) -> String {
        let deadline = Instant::now() + Duration::from_millis(timeout_ms.into());
        loop {
            let piece = match timeout_at(deadline, from.recv()).await {
                Ok(Some(piece)) => piece,
                Ok(None) => return "the connection was closed before the reply".to_owned(),
                Err(_) => return format!("no reply within {timeout_ms} ms"),
            };
            if self.output.len() + piece.len() > limits::REPLIES_BYTES_MAX {
                let mib = limits::REPLIES_BYTES_MAX >> 20;
                return format!("the replies exceed {mib} MiB: read the data in smaller parts");
            }
            // The total is within the limit above.
            let kib = (piece.len() * OUTPUT_COST).div_ceil(1024) as u32;
            let Ok(permit) = app.body_budget.try_acquire_many(kib) else {
                return "the node has no memory for the reply".to_owned();
            };
            self.permits.push(permit);
            self.output.unsplit(piece);
        }
    }
}
