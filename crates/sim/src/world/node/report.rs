//! What a simulated node reports about itself. A real node's HTTP front-end draws the same numbers
//! from the same sources.

use mds_cluster::ClusterView;
use mds_health::{DatabaseReport, Disk, Report};
use mds_node::Node;
use mds_node::api::MachineTime;
use mds_storage::store::{DatabaseState, PartitionState, StoreReader};
use mds_types::database::DATABASE_COUNT;

use super::Process;
use crate::world::env::Env;

pub(super) fn report(
    core: &Node,
    view: &ClusterView,
    reader: Option<&StoreReader>,
    now: MachineTime,
) -> Report {
    let (condition, stats, sync) = (core.condition(now), core.stats(), core.sync_report());
    let troubles = condition.troubles.iter();
    let (usable, members) = (core.usable_peers(), view.members.keys().copied());
    let ledger = reader.map(StoreReader::ledger);
    let entries = ledger.iter().flat_map(|ledger| ledger.partitions());
    let held = entries.filter(|(_, entry)| entry.state == PartitionState::Held);
    let settled: Vec<u64> = held.map(|(_, entry)| entry.settled.0).collect();
    let closed = ledger.as_ref().map_or(0, |ledger| ledger.closed.0);
    let blocked_since_ms = sync.blocked.values().min();
    let scrub = stats.scrub;
    let databases = reader.into_iter().flat_map(StoreReader::databases);
    let lag_epochs = closed.saturating_sub(settled.iter().copied().min().unwrap_or(closed));
    Report {
        ready: condition.is_ready(),
        reason: condition.to_string(),
        single: None,
        foreign: Vec::new(),
        missing_hosts: Vec::new(),
        has_expired_certificate: false,
        redis_replica: None,
        backup: None,
        settings: Default::default(),
        troubles: troubles.map(|it| it.kind().to_owned()).collect(),
        ring_version: view.topology.version.0,
        leader: view.raft.leader,
        raft_applied: Some(view.raft.applied),
        raft_overdue: core.raft_progress.overdue(),
        raft_voters: view.raft.voters.to_vec(),
        unreachable: members
            .filter(|node| *node != view.me && !usable.contains(node))
            .collect(),
        unstable: core.unstable_peers(),
        round_trips_ms: (core.round_trips().into_iter())
            .map(|(node, took)| (node, took.as_millis() as u64))
            .collect(),
        hints: core.hints_pending(),
        hints_oldest_ms: stats.hints_oldest_ms,
        partitions_held: settled.len() as u64,
        partitions_to_copy: sync.copying.left,
        copying: mds_health::CopyProgress {
            bytes: sync.copying.bytes,
            bytes_left: sync.copying.bytes_left,
            seconds_left: sync.copying.seconds_left,
        },
        gaps: stats.sequencer_gaps,
        lagging: stats.sequencer_lagging,
        database_lag_ms: stats.sequencer_lag_ms,
        databases: databases.map(database_report).collect(),
        stalled_builds: (0..DATABASE_COUNT)
            .filter(|database| stats.stalled_builds_mask >> database & 1 == 1)
            .collect(),
        omits_databases: reader.is_none(),
        lag_epochs,
        lag_ms: blocked_since_ms
            .filter(|_| lag_epochs > 0)
            .map_or(0, |since_ms| {
                (now.wall_us / 1_000).saturating_sub(*since_ms)
            }),
        clock_ahead_ms: stats.clock_ahead_us / 1_000,
        damaged_records: scrub.damaged + scrub.unfound + scrub.unmatched,
        undecided_differences: scrub.undecided,
        is_store_damaged: stats.is_store_damaged,
        promise_room_used_percent: stats.promise_room_used_percent,
        // The simulated engine is a map in memory.
        compaction: Default::default(),
        disk: stats.disk.map(|disk| Disk {
            free_bytes: disk.free_bytes,
            total_bytes: disk.total_bytes,
            reserve_bytes: disk.reserve_bytes,
        }),
    }
}

fn database_report(state: DatabaseState) -> DatabaseReport {
    DatabaseReport {
        database: state.database,
        consistent: state.is_consistent,
        ballot: state.ballot,
        origin: state.last.origin,
        batch: state.last.number,
        written_ms: state.top.physical_us() / 1_000,
    }
}

impl Process {
    /// This node's own report.
    pub(crate) fn report(&self, now_ns: u64) -> Report {
        let reader = self.store.as_ref().map(|store| &store.reader);
        report(&self.data.core, self.view(), reader, self.clock.at(now_ns))
    }

    /// Ends the timeline of a failed run with this node's state.
    pub(crate) fn describe_state(&self, env: &mut Env) {
        let number = self.node + 1;
        let view = self.view();
        let report = self.report(env.now_ns);
        env.line(|| format!("node {number} ends with {view:?}"));
        env.line(|| format!("node {number} ends with {report:?}"));
        env.line(|| format!("node {number} ends with {:?}", self.ledger()));
        env.line(|| format!("node {number} ends with {:?}", self.data.core.stats()));
    }

    /// How often this start of the node has hedged a read.
    pub(crate) fn hedges(&self) -> u64 {
        self.data.core.stats().hedges
    }

    /// The bytes that this start of the node has sent for anti-entropy.
    pub(crate) fn anti_entropy_bytes(&self) -> u64 {
        self.data.core.sync_report().stats.bytes
    }

    /// What this node's wall clock shows, microseconds since 1970.
    pub(crate) fn wall_us(&self, now_ns: u64) -> u64 {
        self.clock.at(now_ns).wall_us
    }
}
