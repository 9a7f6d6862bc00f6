//! Takes a node's report from its portrait.
//!
//! Releases up to 0.5.0 send no typed report, so theirs is put together from the other fields. A
//! new field of [`Report`] needs only `#[serde(default)]`, and nothing here.

use mds_cluster::ClusterView;
use mds_health::{Disk, Report};
use mds_types::NodeId;
use serde_json::Value;

use super::portrait::{REPORT, name};

/// Removes the report from a portrait. `None` if this version does not understand it.
pub(super) fn take_report(view: &ClusterView, portrait: &mut Value) -> Option<Report> {
    match portrait.as_object_mut()?.remove(REPORT) {
        Some(report) => serde_json::from_value(report).ok(),
        None => of_older_release(view, portrait),
    }
}

fn of_older_release(view: &ClusterView, portrait: &Value) -> Option<Report> {
    let (status, epochs) = (&portrait["status"], &portrait["epochs"]);
    let numbers = &status["numbers"];
    // Numbers that are zero are left out.
    let whole = |value: &Value| value.as_u64().unwrap_or(0);
    let id = |value: &Value| value.as_str()?.parse::<NodeId>().ok();
    let troubles = fields(numbers).filter_map(|(name, _)| name.strip_prefix("trouble kind="));
    let stalled_builds =
        fields(numbers).filter_map(|(name, _)| name.strip_prefix("index_build_stalled database="));
    let unreachable = portrait["unreachable"].as_array().into_iter().flatten();
    let unstable = portrait["unstable"].as_array().into_iter().flatten();
    let foreign = portrait["foreign"].as_array().into_iter().flatten();
    let voters = status["raft"]["voters"].as_array().into_iter().flatten();
    let clock_ahead_s = numbers["clock_ahead_seconds"].as_f64().unwrap_or(0.0);
    let undecided = whole(&numbers["scrub_undecided"]);
    let lag_s = numbers["sequencer_lag_seconds"].as_f64().unwrap_or(0.0);
    let databases = serde_json::from_value(portrait["databases"].clone()).ok();
    Some(Report {
        ready: status["ready"].as_bool()?,
        reason: status["reason"].as_str()?.to_owned(),
        single: status["single"].as_str().map(str::to_owned),
        troubles: troubles.map(str::to_owned).collect(),
        ring_version: status["ring_version"].as_u64()?,
        leader: id(&status["raft"]["leader"]),
        raft_applied: status["raft"]["applied"].as_u64(),
        raft_overdue: whole(&status["raft"]["overdue"]),
        raft_voters: voters.filter_map(id).collect(),
        unreachable: unreachable.filter_map(id).collect(),
        unstable: unstable.filter_map(id).collect(),
        round_trips_ms: by_id(&portrait["round_trips_ms"]).collect(),
        foreign: foreign.filter_map(id).collect(),
        missing_hosts: serde_json::from_value(portrait["missing_hosts"].clone())
            .unwrap_or_default(),
        settings: serde_json::from_value(portrait["settings"].clone()).unwrap_or_default(),
        has_expired_certificate: portrait["has_expired_certificate"] == true,
        backup: portrait["backup"].as_str().map(str::to_owned),
        redis_replica: serde_json::from_value(portrait["redis_replica"].clone()).ok(),
        hints: hints(view, portrait),
        partitions_held: whole(&epochs["partitions"]["held"]),
        partitions_to_copy: whole(&portrait["transition"]["copying"]["left"]),
        copying: serde_json::from_value(portrait["transition"]["copying"].clone())
            .unwrap_or_default(),
        gaps: whole(&numbers["sequencer_gaps"]),
        lagging: whole(&numbers["sequencer_lagging"]),
        database_lag_ms: (lag_s * 1e3).round() as u64,
        stalled_builds: stalled_builds
            .filter_map(|database| database.parse().ok())
            .collect(),
        omits_databases: databases.is_none(),
        databases: databases.unwrap_or_default(),
        lag_epochs: whole(&epochs["lag_epochs"]),
        lag_ms: whole(&epochs["lag_ms"]),
        clock_ahead_ms: (clock_ahead_s * 1e3).round() as i64,
        damaged_records: whole(&numbers["scrub_unresolved"]).saturating_sub(undecided),
        undecided_differences: undecided,
        is_store_damaged: whole(&numbers["store_damaged"]) > 0,
        promise_room_used_percent: whole(&numbers["promise_room_used_percent"]),
        compaction: serde_json::from_value(portrait["compaction"].clone()).unwrap_or_default(),
        disk: numbers["disk_total_bytes"]
            .as_u64()
            .map(|total_bytes| Disk {
                free_bytes: whole(&numbers["disk_free_bytes"]),
                total_bytes,
                reserve_bytes: whole(&numbers["disk_reserve_bytes"]),
            }),
        ..Report::default()
    })
}

fn fields(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

/// The whole numbers of an object whose keys are node ids.
fn by_id(value: &Value) -> impl Iterator<Item = (NodeId, u64)> {
    fields(value).filter_map(|(id, number)| Some((id.parse().ok()?, number.as_u64()?)))
}

/// Hints by node id. Where they are told by name only, they count for every member of that name.
fn hints(view: &ClusterView, portrait: &Value) -> Vec<(NodeId, u64)> {
    match portrait.get("hints_by_id") {
        Some(hints) => by_id(hints).collect(),
        None => {
            let count = |node: NodeId| portrait["hints"][name(view, node)].as_u64();
            let members = view.members.keys();
            members
                .filter_map(|node| Some((*node, count(*node)?)))
                .collect()
        }
    }
}
