//! What a node says of itself to those who watch the cluster, through whichever node they do.
//!
//! It is made of the documents that `/v1/status`, `/v1/epochs` and `/v1/transition` answer, less
//! what changes all the time and what nobody looks at every second: a cluster at rest has nothing
//! new to say.

use std::collections::BTreeMap;
use std::time::Duration;

use mds_cluster::ClusterView;
use mds_types::NodeId;
use serde_json::{Value, json};

use super::patch::without_nulls;
use super::times::Times;
use crate::{App, admin, epochs, transition};

/// Epochs that are told of.
const EPOCHS: usize = 8;

/// Metrics that are told, by their names without labels, unless they are zero.
const NUMBERS: [&str; 29] = [
    "requests",
    "request_duration_seconds",
    "replica_reads",
    "replica_writes",
    "hedged_reads",
    "read_disagreements",
    "read_repairs",
    "hints_pending",
    "hints_dropped",
    "clock_skew_refusals",
    "scrub_unresolved",
    "scrub_undecided",
    "store_engine_bytes",
    "store_poisoned",
    "store_damaged",
    "promise_room_used_percent",
    "trouble",
    "sequencer_leads",
    "sequencer_gaps",
    "sequencer_lagging",
    "sequencer_lag_seconds",
    "index_build_stalled",
    "disk_total_bytes",
    "disk_reserve_bytes",
    "redis_connections",
    "memory_limit_bytes",
    MEMORY_USED,
    DISK_FREE,
    CLOCK,
];

/// By how much the node's clock is ahead of the others'.
const CLOCK: &str = "clock_ahead_seconds";

/// Free bytes on the node's disk.
const DISK_FREE: &str = "disk_free_bytes";

/// The memory of the process.
const MEMORY_USED: &str = "memory_used_bytes";

/// Describes this node. `times` remembers the looks before.
pub(super) fn portrait(app: &App, times: &mut Times, now_ms: u64) -> Value {
    let (view, condition) = (app.database.view(), app.database.condition());
    let samples = app.database.samples();
    let mut numbers = admin::numbers(&samples);
    // It is zero without a certificate.
    let expiry_seconds = numbers.get("certificate_expiry_timestamp_seconds");
    let has_expired_certificate =
        expiry_seconds.is_some_and(|seconds| *seconds > 0.0 && *seconds * 1e3 < now_ms as f64);
    numbers.retain(|name, number| {
        let name = name.split(' ').next().unwrap_or_default();
        if name == CLOCK {
            // Good clocks differ by some milliseconds, and by others at each look.
            *number = (*number * 10.0).round() / 10.0;
        }
        if [DISK_FREE, MEMORY_USED].contains(&name) && *number >= 1.0 {
            // Two digits, rounded down: every write changes the others.
            let unit = 10f64.powf((number.log10().floor() - 1.0).max(0.0));
            *number = (*number / unit).floor() * unit;
        }
        NUMBERS.contains(&name) && *number != 0.0
    });
    let numbers: BTreeMap<String, Value> = numbers
        .into_iter()
        .map(|(name, number)| (name, short(number)))
        .collect();
    let epochs = app.database.epochs(EPOCHS).map(|report| {
        let mut epochs = epochs::body(&view, &report, now_ms);
        // Every flush changes them.
        epochs
            .epochs
            .iter_mut()
            .for_each(|epoch| epoch.index_bytes = 0);
        epochs
    });
    let usable = app.database.usable_peers();
    let members = view.members.keys();
    let unreachable = members.filter(|node| **node != view.me && !usable.contains(node));
    without_nulls(json!({
        "status": {
            "standing": admin::standing_word(&view.standing),
            "ready": condition.is_ready(),
            "reason": admin::reason(&view, &condition),
            "epoch": view.epoch.0,
            "ring_version": view.topology.version.0,
            "raft": {
                "role": admin::role_word(view.raft.role),
                "leader": view.raft.leader.map(|node| node.to_string()),
                "term": view.raft.term,
                "applied": view.raft.applied,
                "overdue": app.database.raft_overdue(),
                "voters": view.raft.voters.iter().map(ToString::to_string).collect::<Vec<_>>(),
            },
            "boot": view.my_boot,
            "version": env!("CARGO_PKG_VERSION"),
            "single": app.settings.single_addr,
            "numbers": numbers,
        },
        "epochs": epochs,
        "databases": app.database.databases(),
        "transition": transition::body(app, &view, &view.transition),
        "times": times.look(now_ms, &samples),
        "foreign": Vec::from_iter(app.database.foreign_peers().iter().map(ToString::to_string)),
        "missing_hosts": app.database.missing_hosts(),
        "has_expired_certificate": has_expired_certificate.then_some(true),
        "settings": compared_settings(app),
        "backup": app.expected_backup(),
        "redis_replica": app.replica_link.shown(),
        "compaction": app.compaction.shown(),
        "hints": hints(app, |node| name(&view, node)),
        "hints_by_id": hints(app, |node| node.to_string()),
        "unreachable": unreachable.map(ToString::to_string).collect::<Vec<_>>(),
        "unstable": Vec::from_iter(app.database.unstable_peers().iter().map(ToString::to_string)),
        "round_trips_ms": round_trips_ms(app.database.round_trips()),
    }))
}

/// Whole milliseconds by node id. Finer ones would differ at each look.
fn round_trips_ms(round_trips: Vec<(NodeId, Duration)>) -> BTreeMap<String, u64> {
    let whole = |(node, took): (NodeId, Duration)| (node.to_string(), took.as_millis() as u64);
    round_trips.into_iter().map(whole).collect()
}

fn compared_settings(app: &App) -> BTreeMap<&str, &str> {
    let fields = app.settings.fields.iter();
    let fields = fields.map(|field| (field.name.as_str(), field.value.as_str()));
    fields
        .filter(|(name, _)| mds_health::Report::COMPARED_SETTINGS.contains(name))
        .collect()
}

/// How many hints this node keeps for whom.
fn hints(app: &App, key: impl Fn(NodeId) -> String) -> BTreeMap<String, u64> {
    let hints = app.database.hints().into_iter();
    let hints = hints.filter(|(_, count)| *count > 0);
    hints.map(|(node, count)| (key(node), count)).collect()
}

/// What a node is called; its id, if nobody has heard its name.
pub(crate) fn name(view: &ClusterView, node: NodeId) -> String {
    let name = view.info(node).map(|info| info.name.clone());
    name.filter(|name| !name.is_empty())
        .unwrap_or_else(|| node.to_string())
}

/// A number with as many digits as are worth sending.
fn short(number: f64) -> Value {
    match number.fract() == 0.0 && number.abs() < 1e15 {
        true => Value::from(number as i64),
        false => Value::from((number * 1e4).round() / 1e4),
    }
}
