//! `/v1/cuts`, from which a backup is read, and `/v1/backup`, the note of the last one.
//!
//! The bodies are those of [`mds_transfer::cut`]. A backup has all keys and the hashes of all
//! passwords, so it needs the permission `mds.backup` and read access to all databases.

use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Router, routing};
use bytes::Bytes;
use mds_cluster::state::LastBackup;
use mds_cluster::{ClusterView, RingRequest};
use mds_node::api::{Op, Outcome, RequestOptions};
use mds_node::snapshot::{ChangeQuery, Snapshot, SnapshotOp, SnapshotOutcome, Token};
use mds_runtime::users_of;
use mds_transfer::{Page, cut, wire};
use mds_types::limits::KEY_BYTES_MAX;
use mds_types::{PartitionId, Record, RequestId};
use tokio::sync::SemaphorePermit;

use super::access::Asker;
use super::query::Query;
use super::reply::{Handled, Refusal, bad_request};
use super::{App, Shared, kv, load, reply, scan, watch};
use crate::database::Reading;

/// How long taking a cut, with all its attempts, or reading a page may take.
const TIMEOUT_MS: u32 = 15_000;

const WRONG_TOKEN: &str = "token is not one from POST /v1/cuts";

const QUERIES_BYTES_MAX: usize = 1024 * 1024;

/// A note from further in the future is refused: it would hide all later backups.
pub(super) const AHEAD_MS_MAX: u64 = 10 * 60 * 1_000;

pub(super) fn routes() -> Router<Arc<App>> {
    Router::new()
        .route("/v1/cuts", routing::get(source).post(take))
        // It stays out of the audit log, since a follower sends it each second.
        .route("/v1/cuts/delta", routing::post(take))
        .route("/v1/cuts/page", routing::post(page))
        .route("/v1/cuts/changes", routing::post(changes))
        .route("/v1/cuts/get", routing::post(get))
        .route("/v1/cuts/{id}", routing::delete(release))
}

fn admit(asker: &Asker) -> Result<(), Refusal> {
    let why = "a backup needs a user who may read all databases: add the rule `+select`";
    match asker.user.may_read_all_databases() {
        true => Ok(()),
        false => Err(Refusal::new(StatusCode::FORBIDDEN, why)),
    }
}

pub(super) async fn ask(app: &App, op: SnapshotOp) -> Result<SnapshotOutcome, Refusal> {
    let options = RequestOptions {
        timeout_ms: Some(TIMEOUT_MS),
        ..RequestOptions::default()
    };
    match app.ask(Op::Snapshot(Box::new(op)), options).await {
        Ok(Outcome::Snapshot(outcome)) => Ok(*outcome),
        Ok(_) => Err(reply::wrong_outcome()),
        Err(error) => {
            let mut refusal = Refusal::from(error);
            // These requests change no data, so a timeout leaves nothing unknown.
            if refusal.status == StatusCode::GATEWAY_TIMEOUT {
                refusal.status = StatusCode::SERVICE_UNAVAILABLE;
            }
            Err(refusal)
        }
    }
}

async fn source(State(app): Shared, asker: Asker) -> Handled {
    admit(&asker)?;
    let partition_count = scan::partition_count(&app)?;
    Ok(reply::ok(&source_of(&app, partition_count)))
}

pub(super) fn source_of(app: &App, partition_count: u16) -> cut::Source {
    let view = app.database.view();
    let users = users_of(&view);
    let (volatile_limits, bounds) =
        (view.bounds.iter()).partition(|(database, _)| view.volatile_databases.contains(database));
    cut::Source {
        cluster: view.cluster.to_string(),
        level: view.level.0,
        partition_count,
        users: users
            .iter()
            .filter(|user| user.name != mds_cluster::state::LEVEL_HOLD_USER)
            .map(|user| (user.name.clone(), user.describe()))
            .collect(),
        bounds,
        volatile_limits,
        size_caps: view.size_caps.clone(),
        defaults_to_database_0: crate::Keyspace::default_of(&view).database().is_some(),
        bytes_estimate: bytes_estimate(app, &view),
    }
}

/// The size of this node's store, as if all nodes had as much. It is too low if values compress.
fn bytes_estimate(app: &App, view: &ClusterView) -> u64 {
    let samples = app.database.samples();
    let stored = samples.iter().map(|sample| match sample.reading {
        Reading::Gauge(bytes)
            if matches!(sample.name, "store_engine_bytes" | "store_table_bytes") =>
        {
            bytes as u64
        }
        _ => 0,
    });
    let replicas = view.config.as_ref().map_or(1, |config| config.replicas);
    stored.sum::<u64>() * view.topology.members.len() as u64 / u64::from(replicas.max(1))
}

async fn take(State(app): Shared, asker: Asker, request: Request) -> Handled {
    admit(&asker)?;
    let (parts, body) = request.into_parts();
    let databases = app.database.view().databases;
    if !databases.is_base() && parts.uri.query() != Some(cut::KNOWS_MORE_DATABASES) {
        let why = format!(
            "the cluster has {databases} databases: use the command line of 0.7.0 or later"
        );
        return Err(Refusal::new(StatusCode::CONFLICT, why));
    }
    // A list of all 16,384 partitions is longer than other JSON bodies.
    let limit = ("request body", 256 * 1024);
    let (body, _permit) = kv::read_body(&app, &parts.headers, body, limit).await?;
    let wanted: cut::Wanted = serde_json::from_slice(&body)
        .map_err(|error| bad_request(format!("the body does not describe a cut: {error}")))?;
    let count = scan::partition_count(&app)?;
    let partitions = wanted.partitions.unwrap_or_else(|| (0..count).collect());
    let op = SnapshotOp::Take {
        partitions: partitions.into_iter().map(PartitionId).collect(),
        whatever_is_left: wanted.whatever_is_left,
        tracks_changes: wanted.tracks_changes,
    };
    match ask(&app, op).await? {
        SnapshotOutcome::Taken(cut) => Ok(reply::ok(&body_of(&cut))),
        _ => Err(reply::wrong_outcome()),
    }
}

pub(super) fn body_of(taken: &Snapshot) -> cut::Cut {
    let partition = |(at, (token, has_quorum)): (usize, &(Token, bool))| cut::CutPartition {
        partition: token.partition().0,
        token: token.to_string(),
        has_quorum: *has_quorum,
        tracking: taken.quorums.get(at).map(|quorum| cut::Tracking {
            replicas: quorum.replicas,
            copies: quorum.copies,
            nodes: quorum.nodes.clone(),
            lossy_changes: taken.lossy_changes,
            flushes: token.flushes().collect(),
        }),
    };
    let prefixes = taken.loading_prefixes.iter();
    cut::Cut {
        id: format!("{:016x}", taken.id),
        at_ms: taken.at_ms,
        flush_records: taken.flush_records.clone(),
        partitions: taken.partitions.iter().enumerate().map(partition).collect(),
        missing: taken.missing.iter().map(|it| it.0).collect(),
        databases: taken.databases,
        loading_databases: taken.loading.databases().iter().collect(),
        loading_cluster_keys: taken.loading.includes(None),
        loading_prefixes: prefixes
            .map(|prefix| cut::Text(prefix.clone().into()))
            .collect(),
    }
}

/// The token and the body of a request that reads a cut.
async fn reading<'a>(
    app: &'a App,
    asker: &Asker,
    request: Request,
    limit: (&'static str, usize),
) -> Result<(Token, (Bytes, SemaphorePermit<'a>)), Refusal> {
    admit(asker)?;
    let (parts, body) = request.into_parts();
    let query = Query::strict(parts.uri.query(), &["token"])?;
    let token = query.bytes("token").and_then(|it| str::from_utf8(it).ok());
    let token = token.and_then(|token| token.parse().ok());
    let token = token.ok_or_else(|| bad_request(WRONG_TOKEN))?;
    let body = kv::read_body(app, &parts.headers, body, limit).await?;
    Ok((token, body))
}

/// Answers a [`SnapshotOp::Page`] or a [`SnapshotOp::Get`].
pub(super) async fn read(app: &App, op: SnapshotOp) -> Result<Page, Refusal> {
    match ask(app, op).await? {
        SnapshotOutcome::Page { records, next } => Ok(Page { records, next }),
        other => Err(refusal_of(app, &other)),
    }
}

/// Why a read has no page.
fn refusal_of(app: &App, outcome: &SnapshotOutcome) -> Refusal {
    let SnapshotOutcome::Gone(node) = outcome else {
        return reply::wrong_outcome();
    };
    let view = app.database.view();
    let name = watch::name(&view, *node);
    let why = if view.repairs.open.contains_key(node) {
        format!("{name} cannot read this cut, and its store is damaged: see `mydatastore status`")
    } else {
        format!("{name} no longer has this cut: take a new one")
    };
    Refusal::new(StatusCode::GONE, why)
}

async fn changes(State(app): Shared, asker: Asker, request: Request) -> Handled {
    admit(&asker)?;
    let ((parts, body), limit) = (request.into_parts(), ("request body", QUERIES_BYTES_MAX));
    let (body, _permit) = kv::read_body(&app, &parts.headers, body, limit).await?;
    let queries: Vec<cut::Query> = serde_json::from_slice(&body)
        .map_err(|error| bad_request(format!("the body is not a list of queries: {error}")))?;
    match ask(&app, changes_op(queries)?).await? {
        SnapshotOutcome::Changes(pages) => Ok(wire::encode_changes(&pages).into_response()),
        other => Err(refusal_of(&app, &other)),
    }
}

pub(super) fn changes_op(queries: Vec<cut::Query>) -> Result<SnapshotOp, Refusal> {
    let query = |it: cut::Query| {
        Ok(ChangeQuery {
            token: it.token.parse().map_err(|_| bad_request(WRONG_TOKEN))?,
            after: it.after.map(|key| key.0),
            since: it.since,
            keys: it.keys.into_iter().map(|key| key.0).collect(),
        })
    };
    let queries: Result<_, Refusal> = queries.into_iter().map(query).collect();
    queries.map(SnapshotOp::Changes)
}

/// The body is the key after which the page begins, or empty.
async fn page(State(app): Shared, asker: Asker, request: Request) -> Handled {
    let limit = ("key", KEY_BYTES_MAX);
    let (token, (after, _permit)) = reading(&app, &asker, request, limit).await?;
    let after = Some(after).filter(|key| !key.is_empty());
    let page = read(&app, SnapshotOp::Page { token, after }).await?;
    Ok(wire::encode_page(&page).into_response())
}

/// The bodies are those of `POST /v1/records/get`.
async fn get(State(app): Shared, asker: Asker, request: Request) -> Handled {
    let limit = ("request body", wire::ITEMS_MAX * (KEY_BYTES_MAX + 4));
    let (token, (body, _permit)) = reading(&app, &asker, request, limit).await?;
    let keys = wire::split(body, wire::ITEMS_MAX);
    let keys = keys.ok_or_else(|| bad_request("the body is not a list of keys"))?;
    let records = read_keys(&app, &token, &keys).await?;
    Ok(wire::encode_records(&records).into_response())
}

/// The records of the first keys, and of one at least.
pub(super) async fn read_keys(
    app: &App,
    token: &Token,
    mut keys: &[Bytes],
) -> Result<Vec<Option<Record>>, Refusal> {
    loop {
        let op = SnapshotOp::Get {
            token: token.clone(),
            keys: keys.to_vec(),
        };
        let Page { records, next } = read(app, op).await?;
        let is_answered = |key: &&Bytes| next.as_ref().is_none_or(|next| *key <= next);
        let record = |key: &Bytes| records.iter().find(|it| it.key == key).cloned();
        let answered: Vec<_> = keys.iter().take_while(is_answered).map(record).collect();
        // The replicas read in key order, so a full page may have ended before the first key.
        if !answered.is_empty() || keys.len() == 1 {
            return Ok(answered);
        }
        keys = &keys[..1];
    }
}

async fn release(State(app): Shared, Path(id): Path<String>) -> Handled {
    let id = u64::from_str_radix(&id, 16);
    let id = id.map_err(|_| bad_request("the ID of a cut has 16 hexadecimal digits"))?;
    ask(&app, SnapshotOp::Release(id)).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// The last backup, as all routes show it.
pub(super) fn last_of(view: &ClusterView) -> Option<cut::LastBackup> {
    view.last_backup.clone().map(|last| cut::LastBackup {
        name: last.name,
        location: last.location,
        at_ms: last.at_ms,
        keys: last.keys,
        bytes: last.bytes,
    })
}

pub(super) async fn last(State(app): Shared) -> Response {
    reply::ok(&last_of(&app.database.view()))
}

pub(super) async fn note(State(app): Shared, body: Bytes) -> Handled {
    let body: cut::LastBackup = serde_json::from_slice(&body)
        .map_err(|error| format!("the body does not describe a backup: {error}"))?;
    let backup = LastBackup {
        name: body.name,
        location: body.location,
        at_ms: body.at_ms,
        keys: body.keys,
        bytes: body.bytes,
    };
    backup.check().map_err(bad_request)?;
    let at_ms = backup.at_ms;
    if at_ms > mds_runtime::now().wall_ms() + AHEAD_MS_MAX {
        return Err(bad_request("at_ms is in the future of this node's clock"));
    }
    scan::partition_count(&app)?;
    let request = RingRequest::NoteBackup(backup);
    app.database.change_ring(RequestId(0), request).await?;
    let is_known = |view: &ClusterView| last_of(view).is_some_and(|it| it.at_ms >= at_ms);
    load::learns(&app, is_known).await;
    Ok(reply::ok(&last_of(&app.database.view())))
}
