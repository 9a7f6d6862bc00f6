//! What a node says of itself to those who watch the cluster, through whichever node they do.
//!
//! It is made of the documents that `/v1/status`, `/v1/epochs` and `/v1/transition` answer, less
//! what changes all the time and what nobody looks at every second: a cluster at rest has nothing
//! new to say.
//!
//! Health is assessed from the typed [`Report`] in the field [`REPORT`]. The other fields are for
//! the readers of `/v1/watch`, and for nodes of releases up to 0.5.0.

use std::collections::BTreeMap;

use mds_cluster::ClusterView;
use mds_health::{Report, ShellReadings};
use mds_types::NodeId;
use serde_json::{Value, json};

use super::patch::without_nulls;
use super::times::Times;
use crate::{App, admin, epochs, transition};

/// The field with the node's report. Only nodes see it.
pub(super) const REPORT: &str = "report";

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
    let view = app.database.view();
    let report = own_report(app);
    let samples = app.database.samples();
    let mut numbers = admin::numbers(&samples);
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
    let ids = |nodes: &[NodeId]| Vec::from_iter(nodes.iter().map(ToString::to_string));
    without_nulls(json!({
        "status": {
            "standing": admin::standing_word(&view.standing),
            "ready": report.ready,
            "reason": report.reason,
            "epoch": view.epoch.0,
            "ring_version": view.topology.version.0,
            "raft": {
                "role": admin::role_word(view.raft.role),
                "leader": view.raft.leader.map(|node| node.to_string()),
                "term": view.raft.term,
                "applied": view.raft.applied,
                "overdue": report.raft_overdue,
                "voters": view.raft.voters.iter().map(ToString::to_string).collect::<Vec<_>>(),
            },
            "boot": view.my_boot,
            "version": env!("CARGO_PKG_VERSION"),
            "single": app.settings.single_addr,
            "numbers": numbers,
        },
        "epochs": epochs,
        "databases": (!report.omits_databases).then_some(&report.databases),
        "transition": transition::body(app, &view, &view.transition),
        "times": times.look(now_ms, &samples),
        "foreign": ids(&report.foreign),
        "missing_hosts": report.missing_hosts,
        "has_expired_certificate": report.has_expired_certificate.then_some(true),
        "settings": report.settings,
        "backup": report.backup,
        "redis_replica": report.redis_replica,
        "compaction": app.compaction.shown(),
        "hints": keyed(&report.hints, |node| name(&view, node)),
        "hints_by_id": keyed(&report.hints, |node| node.to_string()),
        "unreachable": ids(&report.unreachable),
        "unstable": ids(&report.unstable),
        "round_trips_ms": keyed(&report.round_trips_ms, |node| node.to_string()),
        REPORT: report,
    }))
}

fn own_report(app: &App) -> Report {
    let settings = (app.settings.fields.iter())
        .filter(|field| Report::COMPARED_SETTINGS.contains(&field.name.as_str()))
        .map(|field| (field.name.clone(), field.value.clone()));
    let servers = app.replica_link.servers();
    app.database.report(ShellReadings {
        single: app.settings.single_addr.clone(),
        settings: settings.collect(),
        backup: app.expected_backup().map(str::to_owned),
        redis_replica: app.replica_link.shown(),
        replicas_min: Some(app.settings.replicas_min).filter(|count| *count > 0),
        redis_sentinels: servers.sentinels,
        refused_replicas: servers.refused_replicas,
        failed_save: app.failed_save.borrow().clone(),
        compaction: app.compaction.shown().unwrap_or_default(),
        ..ShellReadings::default()
    })
}

fn keyed(numbers: &[(NodeId, u64)], key: impl Fn(NodeId) -> String) -> BTreeMap<String, u64> {
    let numbers = numbers.iter();
    numbers
        .map(|(node, number)| (key(*node), *number))
        .collect()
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
