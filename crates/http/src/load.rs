//! `/v1/load`: the keyspaces that an import has closed to clients, and its batches.
//!
//! The bodies are those of [`mds_transfer::wire`]. A batch may write any key, so only a user
//! who can do that anyway may begin a load or send one.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::StatusCode;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use mds_cluster::state::{Load, Obstacle};
use mds_cluster::{ClusterView, RingRequest};
use mds_commands::marker_key;
use mds_exec::{Loaded, Program};
use mds_node::api::{Op, Outcome, RequestError, RequestOptions};
use mds_transfer::wire;
use mds_types::RequestId;
use mds_types::database::DatabaseCount;

use super::access::Asker;
use super::query::Query;
use super::reply::{Handled, Refusal, bad_request};
use super::{App, AskError, Keyspace, Shared, kv, reply, scan};

/// The batches of one request that run at the same time.
const BATCHES_IN_FLIGHT: usize = 64;

/// How long a batch may take. It has more to do than a client's command.
const BATCH_TIMEOUT_MS: u32 = 10_000;

/// A batch gets one more millisecond for so many bytes.
const BATCH_BYTES_PER_MS: usize = 5_000;

/// How long, and how often, a node looks for a change that the leader has made.
const VIEW_WAIT: Duration = Duration::from_secs(2);
const VIEW_POLL: Duration = Duration::from_millis(2);

/// How long, and how often, a node checks whether it has begun or ceased to serve a load.
const FENCE_WAIT: Duration = Duration::from_secs(8);
const FENCE_POLL: Duration = Duration::from_millis(100);

/// A load gets a new ID at a restart and at its cut-over.
const SERVED_LOADS_MAX: usize = 8;

/// The IDs of the last loads for which this node has served a request, oldest first.
#[derive(Default)]
pub(super) struct ServedLoads(Mutex<VecDeque<u64>>);

impl ServedLoads {
    fn contains(&self, id: u64) -> bool {
        let ids = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        ids.contains(&id)
    }

    fn add(&self, id: u64) {
        let mut ids = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if !ids.contains(&id) {
            ids.push_back(id);
        }
        if ids.len() > SERVED_LOADS_MAX {
            ids.pop_front();
        }
    }
}

fn body_of(load: &Load) -> wire::Load {
    wire::Load {
        id: load.id,
        databases: load.databases.iter().collect(),
        cluster_keys: load.has_cluster_keys,
        note: load.note.clone(),
    }
}

fn load_of(body: wire::Load, count: DatabaseCount) -> Result<Load, Refusal> {
    if let Some(last) = body.databases.iter().max() {
        count.check((*last).into()).map_err(bad_request)?;
    }
    Ok(Load {
        id: body.id,
        databases: body.databases.into_iter().collect(),
        has_cluster_keys: body.cluster_keys,
        note: body.note,
    })
}

fn admit(asker: &Asker) -> Result<(), Refusal> {
    let why = "an import needs a user with all keys, channels and databases, and the commands \
        SELECT and RESTORE: check its ACL rules, and rename-command in redis.conf";
    match asker.user.may_import() {
        true => Ok(()),
        false => Err(Refusal::new(StatusCode::FORBIDDEN, why)),
    }
}

fn conflict(why: &str) -> Refusal {
    Refusal::new(StatusCode::CONFLICT, why)
}

/// Waits a moment for this node to learn something, and returns whether it has.
pub(super) async fn learns(app: &App, is_known: impl Fn(&ClusterView) -> bool) -> bool {
    let known = async {
        while !is_known(&app.database.view()) {
            tokio::time::sleep(VIEW_POLL).await;
        }
    };
    tokio::time::timeout(VIEW_WAIT, known).await.is_ok()
}

/// The parameter `load`, which must name the present load if it is given.
pub(super) async fn named_in(app: &App, query: &Query) -> Result<Option<u64>, Refusal> {
    let Some(id) = query.number("load", 0, u64::MAX)? else {
        return Ok(None);
    };
    // A node that has just started does not know the load yet.
    if !app.database.condition().is_ready() {
        let why = "not ready: this node does not serve requests now";
        return Err(Refusal::new(StatusCode::SERVICE_UNAVAILABLE, why));
    }
    let is_present = |view: &ClusterView| view.load.as_ref().is_some_and(|load| load.id == id);
    // Only a load that this node has never served may still be on its way from the leader.
    let is_current = if app.served_loads.contains(id) {
        is_present(&app.database.view())
    } else {
        learns(app, is_present).await
    };
    if !is_current {
        return Err(conflict("this load has ended"));
    }
    app.served_loads.add(id);
    Ok(Some(id))
}

pub(super) async fn show(State(app): Shared) -> Handled {
    let view = app.database.view();
    let has_no_other_copy = |member| view.repair_obstacle(member) == Some(Obstacle::OneCopy);
    Ok(reply::ok(&wire::State {
        is_only_copy_damaged: view.repairs.open.keys().copied().any(has_no_other_copy),
        partition_count: scan::partition_count(&app)?,
        load: app.database.view().load.as_ref().map(body_of),
        value_bytes_max: app.settings.value_bytes_max,
        element_bytes_max: Some(app.settings.memory.budget().element),
        has_cuts: true,
        has_prefixes: true,
        has_flush: true,
        has_handover: true,
        has_split_sorted_sets: view.level >= mds_types::FeatureLevel::SPLIT_SORTED_SETS,
        databases: view.databases,
    }))
}

pub(super) async fn change(State(app): Shared, asker: Asker, body: Bytes) -> Handled {
    admit(&asker)?;
    let change: wire::Change = serde_json::from_slice(&body)
        .map_err(|error| bad_request(format!("the body is not a change of the load: {error}")))?;
    let count = app.database.view().databases;
    let was = change
        .was
        .clone()
        .map(|load| load_of(load, count))
        .transpose()?;
    let becomes = change
        .becomes
        .clone()
        .map(|load| load_of(load, count))
        .transpose()?;
    let request = match (was, becomes.clone()) {
        (was, becomes) if change.prefixes.is_empty() => RingRequest::SetLoad { was, becomes },
        (None, Some(load)) => RingRequest::BeginPrefixLoad(load, change.prefixes),
        _ => {
            return Err(bad_request("prefixes need a new load"));
        }
    };
    app.database.change_ring(RequestId(0), request).await?;
    learns(&app, |view| view.load == becomes).await;
    match (&change.was, &becomes) {
        // The first requests of a new load then need no retries.
        (None, Some(load)) => wait_until(&app, load.id, Requests::Served).await,
        // The data thread learns of a view after this thread, and would still refuse clients.
        (Some(load), None) => wait_until(&app, load.id, Requests::Refused).await,
        _ => {}
    }
    Ok(reply::ok(&change.becomes))
}

/// What this node does with the requests of a load.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Requests {
    Served,
    Refused,
}

/// Waits for at most [`FENCE_WAIT`].
async fn wait_until(app: &App, id: u64, wanted: Requests) {
    let probe = async || {
        let options = RequestOptions {
            load: Some(id),
            ..RequestOptions::default()
        };
        let key = marker_key(0, 0);
        match app.ask(Op::Get { key }, options).await {
            Err(AskError::Request(RequestError::NotReady(_))) => Requests::Refused,
            _ => Requests::Served,
        }
    };
    let reached = async {
        while probe().await != wanted {
            tokio::time::sleep(FENCE_POLL).await;
        }
    };
    let _ = tokio::time::timeout(FENCE_WAIT, reached).await;
}

pub(super) async fn batches(State(app): Shared, asker: Asker, request: Request) -> Handled {
    admit(&asker)?;
    let (parts, body) = request.into_parts();
    let query = Query::strict(parts.uri.query(), &["load"])?;
    let id = named_in(&app, &query).await?;
    let id = id.ok_or_else(|| bad_request("load is missing"))?;
    let limit = (
        "request body",
        wire::BODY_BYTES_MAX + app.settings.memory.budget().element,
    );
    let (body, _permit) = kv::read_body(&app, &parts.headers, body, limit).await?;
    let timeout_ms = BATCH_TIMEOUT_MS + (body.len() / BATCH_BYTES_PER_MS) as u32;
    let batches = wire::decode_batches(body).map_err(bad_request)?;
    let view = app.database.view();
    let mut ops = Vec::new();
    for (database, program) in batches {
        let is_closed = view.load.as_ref().is_some_and(|it| it.includes(database));
        let op = op_of(id, database, program).filter(|_| is_closed);
        ops.push(op.ok_or_else(|| bad_request("a batch has keys that do not belong to the load"))?);
    }
    let outcomes = stream::iter(ops).map(|op| run(&app, id, op, timeout_ms));
    let outcomes: Vec<wire::Outcome> = outcomes.buffered(BATCHES_IN_FLIGHT).collect().await;
    Ok(reply::ok(&outcomes))
}

/// Empties a database that the load has closed as a whole.
pub(super) async fn flush(State(app): Shared, asker: Asker, request: Request) -> Handled {
    admit(&asker)?;
    let query = Query::strict(request.uri().query(), &["load", "database"])?;
    let id = named_in(&app, &query).await?;
    let last = app.database.view().databases.last();
    let database = query.number("database", 0, last.into())?;
    let (Some(id), Some(database)) = (id, database.map(|number| number as u8)) else {
        return Err(bad_request("load or database is missing"));
    };
    let view = app.database.view();
    let load = view.load.as_ref().filter(|_| view.load_prefixes.is_empty());
    if !load.is_some_and(|load| load.includes(Some(database))) {
        return Err(bad_request("the load has not closed all of this database"));
    }
    let options = RequestOptions {
        load: Some(id),
        timeout_ms: Some(BATCH_TIMEOUT_MS),
        ..RequestOptions::default()
    };
    app.ask(Op::flush(database), options).await?;
    Ok(reply::ok(&serde_json::json!({ "flushed": database })))
}

/// `None` if the batch is for another load, or names a key of another keyspace.
fn op_of(id: u64, database: Option<u8>, program: Program) -> Option<Op> {
    let keyspace = database.map_or(Keyspace::Cluster, Keyspace::Database);
    let batch = program.load().filter(|batch| batch.load == id)?;
    let keys: Vec<Bytes> = batch.keys().map(|key| keyspace.stored(key)).collect();
    let is_within = keys.iter().all(|key| keyspace.holds(key));
    is_within.then_some(Op::Update { keys, program })
}

async fn run(app: &App, id: u64, op: Op, timeout_ms: u32) -> wire::Outcome {
    let options = RequestOptions {
        load: Some(id),
        timeout_ms: Some(timeout_ms),
        ..RequestOptions::default()
    };
    match app.ask(op, options).await {
        Ok(Outcome::Updated { reply, .. }) if let Some(loaded) = Loaded::of(&reply) => {
            loaded.into()
        }
        Ok(outcome) => wire::Outcome::Retry(format!("unexpected answer: {outcome:?}")),
        Err(AskError::Request(
            error @ (RequestError::BadRequest(_) | RequestError::TooLarge { .. }),
        )) => wire::Outcome::TooLarge(error.to_string()),
        Err(error) => wire::Outcome::Retry(error.to_string()),
    }
}
