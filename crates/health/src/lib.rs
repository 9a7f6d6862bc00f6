//! The health of a whole cluster, as a pure function of what its nodes report: [`assess`].
//!
//! A node asks all members for a [`Report`] and assesses the answers against its own view of the
//! ring. The page, `mydatastore status` and the Kubernetes operator show the resulting [`Health`].
//! The simulator compares it with what is true (`testing/sim/src/runs/run/health.rs`).
//!
//! **Invariants**
//!
//! 1. Nodes are identified by id. Names appear only in text.
//! 2. A member without a report is never counted as well, whatever gossip says about it.
//! 3. The level is `well` only if every member serves and reaches every node that holds data, every
//!    partition has N complete replicas without gaps, Raft has a leader and no member is known to
//!    have another log, verification keeps up, no import has closed a keyspace, and no disk,
//!    compaction, clock, continuous backup or Redis replica needs attention.
//! 4. A node may be restarted only if reads, writes and Paxos keep a quorum in every partition of
//!    every ring in use, and Raft keeps a majority, without it.
//! 5. Equal inputs give equal results: nothing here reads a clock, and an assessment remembers no
//!    earlier one. Each node keeps its own [`BacklogTrend`], and reports the result.

mod backlog;
mod cluster;
mod databases;
mod epoch_times;
mod findings;
mod health;
mod layout;
pub mod plan;
mod readings;
mod regions;
mod report;
mod restart;
mod tally;
#[cfg(test)]
mod tests;
mod words;
mod zones;

use std::collections::BTreeMap;

use mds_cluster::ClusterView;
use mds_types::NodeId;

pub use backlog::{BacklogReading, BacklogTrend, CompactionReport};
pub use databases::{
    DatabaseOutlook, DatabaseReport, database_names, databases_after_loss, inconsistent_without,
};
pub use epoch_times::EpochTimes;
pub use health::{
    Advice, DataLoss, Finding, Health, Level, NodeHealth, NodeState, Operation, Partitions,
    RegionHealth, RegionLag, RegionLoss, Restart, RestartAnswer, ZoneHealth,
};
pub use layout::Layout;
pub use readings::{CoreReadings, ShellReadings, readiness_text};
pub use report::{Answer, CopyProgress, Disk, LinkState, RedisReplica, Report};
pub use words::shell_word;
pub use zones::zone_label;

use cluster::Cluster;

/// Assesses the cluster that `view` describes. `layout` must [fit](Layout::fits) the view's rings.
/// `answers` includes the assessing node's own report; a member that it lacks is unknown.
pub fn assess(
    view: &ClusterView,
    layout: &Layout,
    answers: &BTreeMap<NodeId, Answer>,
    now_ms: u64,
) -> Health {
    let cluster = Cluster::new(view, layout, answers);
    let restarts = restart::of_all(&cluster);
    let regions = regions::of(&cluster, layout, now_ms);
    let zones = zones::of(&cluster, layout, &restarts);
    let drafts = findings::of(&cluster, &restarts, &regions, now_ms);
    let nodes = cluster.nodes.iter().zip(restarts);
    let nodes = nodes.map(|(node, restart)| NodeHealth {
        id: node.id.to_string(),
        name: node.name.to_owned(),
        label: node.label.clone(),
        state: node.state(),
        down_since_ms: node.down_since_ms(),
        single: node.report().and_then(|report| report.single.clone()),
        missed_writes: node.missed_writes,
        copying: node
            .report()
            .filter(|report| report.partitions_to_copy > 0)
            .map(|report| report.copying),
        restart,
    });
    Health {
        level: drafts[0].level,
        summary: drafts[0].summary(),
        findings: drafts.into_iter().map(findings::Draft::finish).collect(),
        nodes: nodes.collect(),
        partitions: cluster.quorums.partitions,
        regions,
        zones,
    }
}
