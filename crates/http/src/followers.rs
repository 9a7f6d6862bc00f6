//! `/v1/backup/follower`: the reports of continuous backups. See [`mds_transfer::follower`].

use axum::body::Body;
use axum::extract::{RawQuery, State};
use axum::http::StatusCode;
use axum::response::Response;
use mds_backup::format::all_keyspaces;
use mds_cluster::state::Follower;
use mds_cluster::{ClusterView, RingRequest};
pub(super) use mds_transfer::follower::PATH;
use mds_transfer::follower::{PROGRESS_MS_MAX, Report, Status};
use mds_transfer::keyspace_name;
use mds_types::RequestId;

use super::query::Query;
use super::reply::{Handled, Refusal, bad_request};
use super::{Shared, admin, cuts, load, reply, scan};

/// The continuous backups, ordered by location.
pub(super) fn of(view: &ClusterView) -> Vec<Status> {
    let now_ms = mds_runtime::now().wall_ms();
    let status = |follower: &Follower| Status {
        location: follower.location.clone(),
        runner: follower.runner.clone(),
        is_running: follower.is_running(now_ms),
        stored_ms: follower.stored_ms,
        lag_ms: follower.lag_ms(now_ms),
        error: follower.error.clone(),
        left_out: left_out(view),
    };
    view.followers.values().map(status).collect()
}

/// What backups leave out while a load has closed it.
fn left_out(view: &ClusterView) -> Vec<String> {
    let part = if view.load_prefixes.is_empty() {
        ""
    } else {
        "some keys of "
    };
    let is_closed = |keyspace: &_| {
        view.load
            .as_ref()
            .is_some_and(|load| load.includes(*keyspace) && !load.is_handover())
    };
    let closed = all_keyspaces(view.databases).filter(is_closed);
    closed
        .map(|keyspace| format!("{part}{}", keyspace_name(keyspace)))
        .collect()
}

/// The error of a follower that reports none yet, although its location has never stored a base and
/// is storing no files. Otherwise each follower that takes over would hide the lag.
fn lack_of_progress(report: &Report, known: Option<&Follower>, now_ms: u64) -> Option<String> {
    let known = known.filter(|known| known.stored_ms == 0 && report.is_without_progress)?;
    let is_overdue = now_ms.saturating_sub(known.first_received_ms) > PROGRESS_MS_MAX;
    let why = "its first base is storing no files";
    is_overdue.then(|| known.error.clone().unwrap_or_else(|| why.to_owned()))
}

pub(super) async fn list(State(app): Shared) -> Response {
    reply::ok(&of(&app.database.view()))
}

pub(super) async fn note(State(app): Shared, body: Body) -> Handled {
    let report: Report = serde_json::from_slice(&admin::json_body(body).await?)
        .map_err(|error| format!("the body is not the report of a follower: {error}"))?;
    let now_ms = mds_runtime::now().wall_ms();
    if report.stored_ms > now_ms + cuts::AHEAD_MS_MAX {
        return Err(bad_request(
            "stored_ms is in the future of this node's clock",
        ));
    }
    let view = app.database.view();
    let error = report.error.as_deref().map(one_line);
    let error =
        error.or_else(|| lack_of_progress(&report, view.followers.get(&report.location), now_ms));
    let follower = Follower {
        id: report.id,
        runner: report.runner,
        location: report.location,
        stored_ms: report.stored_ms,
        error,
        has_stopped: report.has_stopped,
        received_ms: now_ms,
        first_received_ms: now_ms,
    };
    follower.check().map_err(bad_request)?;
    scan::partition_count(&app)?;
    let request = RingRequest::NoteFollower(follower.clone());
    app.database.change_ring(RequestId(0), request).await?;
    // The follower stores the noted time of this reply, which tells the cluster from its copies.
    let has_report = |view: &ClusterView| {
        let noted = view.followers.get(&follower.location);
        noted.is_some_and(|noted| noted.received_ms == follower.received_ms)
    };
    if !load::learns(&app, has_report).await {
        let why = "the cluster has accepted the report, but this node has not applied it yet";
        return Err(Refusal::new(StatusCode::SERVICE_UNAVAILABLE, why));
    }
    Ok(list(State(app)).await)
}

/// An error may quote any text of a remote server, which must not cost the follower its lease.
fn one_line(error: &str) -> String {
    let symbols = error
        .chars()
        .take(Follower::ERROR_BYTES_MAX / size_of::<char>());
    symbols
        .map(|it| if it.is_control() { ' ' } else { it })
        .collect()
}

pub(super) async fn forget(State(app): Shared, RawQuery(query): RawQuery) -> Handled {
    let query = Query::strict(query.as_deref(), &["location"])?;
    let location = query.bytes("location").map(String::from_utf8_lossy);
    let location = location.ok_or_else(|| bad_request("the parameter `location` is missing"))?;
    let is_known = |view: &ClusterView| view.followers.contains_key(&*location);
    if !is_known(&app.database.view()) {
        let why = "no continuous backup has this location: `mydatastore status` lists them";
        return Err(Refusal::new(StatusCode::NOT_FOUND, why));
    }
    let request = RingRequest::ForgetFollower(location.to_string());
    app.database.change_ring(RequestId(0), request).await?;
    load::learns(&app, |view| !is_known(view)).await;
    Ok(list(State(app)).await)
}
