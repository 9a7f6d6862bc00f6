//! Builds a node's [`Report`]. The real shell and the simulator only collect the inputs.
//!
//! **Invariant**: the report of a node at rest does not change, so that it is not sent again.
//! Numbers that differ at each reading are rounded.

use std::collections::BTreeMap;
use std::time::Duration;

use mds_cluster::{ClusterView, MemberState};
use mds_dynamo::anti_entropy::Copying;
use mds_dynamo::observe::condition::Condition;
use mds_dynamo::observe::stats::CoreStats;
use mds_storage::store::{DatabaseState, Ledger, PartitionState};
use mds_types::NodeId;

use crate::{
    CompactionReport, CopyProgress, DatabaseReport, Disk, EpochTimes, RedisReplica, Report,
};

/// Good clocks differ by some milliseconds. Offsets are reported in steps of this size.
const CLOCK_STEP_MS: i64 = 100;

/// The state of a node's core and store.
pub struct CoreReadings<'a> {
    /// What it knows of the cluster.
    pub view: &'a ClusterView,
    /// What keeps it from serving.
    pub condition: Condition,
    /// Its counters and gauges.
    pub stats: CoreStats,
    /// Its copies of partitions.
    pub copying: Copying,
    /// The peers to which it has a working connection.
    pub usable_peers: Vec<NodeId>,
    /// The peers whose answers keep stalling.
    pub unstable_peers: Vec<NodeId>,
    /// The measured round trips.
    pub round_trips: Vec<(NodeId, Duration)>,
    /// The number of pending hints for each node.
    pub hints: Vec<(NodeId, u64)>,
    /// See [`Report::raft_overdue`].
    pub raft_overdue: u64,
    /// `None` until the store is open.
    pub ledger: Option<&'a Ledger>,
    /// `None` until the store is open.
    pub databases: Option<Vec<DatabaseState>>,
    /// When it has seen epochs begin.
    pub epoch_times: &'a EpochTimes,
    /// Its clock, in milliseconds since 1970.
    pub now_ms: u64,
}

/// The settings and services of the process around a core. The default has none.
#[derive(Debug, Default)]
pub struct ShellReadings {
    /// See [`Report::single`].
    pub single: Option<String>,
    /// See [`Report::settings`].
    pub settings: BTreeMap<String, String>,
    /// See [`Report::backup`].
    pub backup: Option<String>,
    /// See [`Report::redis_replica`].
    pub redis_replica: Option<RedisReplica>,
    /// See [`Report::replicas_min`].
    pub replicas_min: Option<u8>,
    /// See [`Report::redis_sentinels`].
    pub redis_sentinels: Vec<String>,
    /// See [`Report::refused_replicas`].
    pub refused_replicas: Vec<(String, String)>,
    /// See [`Report::failed_save`].
    pub failed_save: Option<String>,
    /// See [`Report::compaction`].
    pub compaction: CompactionReport,
    /// See [`Report::foreign`].
    pub foreign: Vec<NodeId>,
    /// See [`Report::missing_hosts`].
    pub missing_hosts: Vec<String>,
    /// When its TLS certificate expires, in seconds since 1970.
    pub certificate_expiry_seconds: Option<u64>,
}

impl Report {
    /// The report of a node in this state.
    pub fn new(core: CoreReadings<'_>, shell: ShellReadings) -> Report {
        let view = core.view;
        let stats = &core.stats;
        let troubles = core.condition.troubles.iter();
        let is_unreachable = |node: &NodeId| *node != view.me && !core.usable_peers.contains(node);
        let partitions = core.ledger.into_iter().flat_map(Ledger::partitions);
        let held = partitions.filter(|(_, entry)| entry.state == PartitionState::Held);
        let watermarks = Vec::from_iter(held.map(|(_, entry)| entry.settled));
        let closed = core.ledger.map(|ledger| ledger.closed).unwrap_or_default();
        let settled = watermarks.iter().copied().min().unwrap_or(closed);
        let clock_steps = (stats.clock_ahead_us as f64 / 1e3 / CLOCK_STEP_MS as f64).round();
        let has_passed = |seconds: u64| seconds.saturating_mul(1_000) < core.now_ms;
        Report {
            ready: core.condition.is_ready(),
            reason: readiness_text(view, &core.condition),
            troubles: troubles.map(|trouble| trouble.kind().to_owned()).collect(),
            ring_version: view.topology.version.0,
            leader: view.raft.leader,
            raft_applied: Some(view.raft.applied),
            raft_chain: view.raft.chain.map(|chain| chain.to_string()),
            raft_overdue: core.raft_overdue,
            raft_voters: view.raft.voters.to_vec(),
            unreachable: view
                .members
                .keys()
                .copied()
                .filter(is_unreachable)
                .collect(),
            unstable: core.unstable_peers,
            round_trips_ms: (core.round_trips.iter())
                .map(|(node, took)| (*node, took.as_millis() as u64))
                .collect(),
            hints: core
                .hints
                .into_iter()
                .filter(|(_, count)| *count > 0)
                .collect(),
            hints_oldest_ms: stats.hints_oldest_ms,
            partitions_held: watermarks.len() as u64,
            partitions_to_copy: core.copying.left,
            copying: CopyProgress {
                bytes: core.copying.bytes,
                checked_pages: core.copying.checked_pages,
                bytes_left: core.copying.bytes_left,
                seconds_left: core.copying.seconds_left,
            },
            gaps: stats.sequencer_gaps,
            lagging: stats.sequencer_lagging,
            database_lag_ms: stats.sequencer_lag_ms,
            databases: core
                .databases
                .iter()
                .flatten()
                .map(database_report)
                .collect(),
            omits_databases: core.databases.is_none(),
            stalled_builds: stats.stalled_builds.iter().collect(),
            lag_epochs: closed.0.saturating_sub(settled.0),
            lag_ms: core.epoch_times.lag_ms(settled, closed, core.now_ms),
            clock_ahead_ms: clock_steps as i64 * CLOCK_STEP_MS,
            damaged_records: stats.scrub.damaged + stats.scrub.unfound + stats.scrub.unmatched,
            undecided_differences: stats.scrub.undecided,
            is_store_damaged: stats.is_store_damaged,
            promise_room_used_percent: stats.promise_room_used_percent,
            disk: stats.disk.map(|disk| Disk {
                free_bytes: two_digits(disk.free_bytes),
                total_bytes: disk.total_bytes,
                reserve_bytes: disk.reserve_bytes,
            }),
            single: shell.single,
            settings: shell.settings,
            backup: shell.backup,
            redis_replica: shell.redis_replica,
            replicas_min: shell.replicas_min,
            redis_sentinels: shell.redis_sentinels,
            refused_replicas: shell.refused_replicas,
            failed_save: shell.failed_save,
            compaction: shell.compaction,
            foreign: shell.foreign,
            missing_hosts: shell.missing_hosts,
            has_expired_certificate: shell.certificate_expiry_seconds.is_some_and(has_passed),
        }
    }
}

/// The text of a node's `/ready`.
pub fn readiness_text(view: &ClusterView, condition: &Condition) -> String {
    if view.standing == MemberState::Waiting && condition.troubles.is_empty() {
        return "ready: coordinates requests, but holds no data until it joins the ring".to_owned();
    }
    condition.to_string()
}

/// Rounds down to two significant digits.
fn two_digits(number: u64) -> u64 {
    let unit = 10_u64.pow(number.max(10).ilog10() - 1);
    number / unit * unit
}

fn database_report(state: &DatabaseState) -> DatabaseReport {
    DatabaseReport {
        database: state.database,
        consistent: state.is_consistent,
        ballot: state.ballot,
        origin: state.last.origin,
        batch: state.last.number,
        written_ms: state.top.physical_us() / 1_000,
    }
}
