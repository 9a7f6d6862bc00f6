//! The inputs of a simulated node's health report.

use mds_cluster::ClusterView;
use mds_health::{CoreReadings, EpochTimes, Report, ShellReadings};
use mds_node::Node;
use mds_node::api::MachineTime;
use mds_storage::store::StoreReader;

use super::Process;
use crate::world::env::Env;

pub(super) fn report(
    core: &Node,
    view: &ClusterView,
    epoch_times: &EpochTimes,
    reader: Option<&StoreReader>,
    now: MachineTime,
    env: &Env,
) -> Report {
    let ledger = reader.map(StoreReader::ledger);
    let readings = CoreReadings {
        view,
        condition: core.condition(now),
        stats: core.stats(),
        copying: core.sync_report().copying,
        usable_peers: core.usable_peers(),
        unstable_peers: core.unstable_peers(),
        round_trips: core.round_trips(),
        hints: core.hints_pending(),
        raft_overdue: core.raft_progress.overdue(),
        ledger: ledger.as_deref(),
        databases: reader.map(|reader| reader.databases(view.databases)),
        epoch_times,
        now_ms: now.wall_us / 1_000,
    };
    let shell = ShellReadings {
        backup: env.backup_setting.map(str::to_owned),
        ..ShellReadings::default()
    };
    Report::new(readings, shell)
}

impl Process {
    /// This node's own report.
    pub(crate) fn report(&self, env: &Env) -> Report {
        let reader = self.store.as_ref().map(|store| &store.reader);
        let epoch_times = &self.control.epoch_times;
        let now = self.clock.at(env.now_ns);
        report(&self.data.core, self.view(), epoch_times, reader, now, env)
    }

    /// Ends the timeline of a failed run with this node's state.
    pub(crate) fn describe_state(&self, env: &mut Env) {
        let number = self.node + 1;
        let view = self.view();
        let report = self.report(env);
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
