//! The cluster as this node sees it, and how the node itself is.

use mds_cluster::state::RepairStage;
use mds_cluster::{ClusterView, MemberStage, RaftRole};
use mds_node::{Condition, Trouble};
use mds_types::RingStage;

use super::gauge;
use crate::database::Sample;

/// Members, epoch, ring and Raft.
pub(super) fn view_samples(view: &ClusterView) -> Vec<Sample> {
    let staged = |stage, word| {
        let of_stage = view.members.values().filter(|one| one.stage == stage);
        let help = "Members of the cluster, by stage.";
        gauge("members", help, of_stage.count() as u64).with("stage", word)
    };
    let alive = view.peers.values().filter(|peer| peer.alive);
    let backup = view.last_backup.as_ref();
    let now_ms = mds_runtime::now().wall_ms();
    let lags_ms = view.followers.values().filter_map(|it| it.lag_ms(now_ms));
    let stored_ms = view.followers.values().map(|it| it.stored_ms);
    let stored_ms = stored_ms.chain(backup.map(|it| it.at_ms)).max();
    let reported = view.repairs.in_stage(RepairStage::Reported);
    let obstacles = reported.filter_map(|node| view.repair_obstacle(node));
    let mut samples = vec![
        staged(MemberStage::Active, "active"),
        staged(MemberStage::Waiting, "waiting"),
    ];
    samples.extend(samples! {
        gauge "peers_alive" = alive.count() as u64,
            "Other nodes that the failure detector considers alive.";
        gauge "epoch" = view.epoch.0, "The current epoch.";
        gauge "feature_level" = view.level.0.into(), "The feature level that the cluster uses.";
        gauge "ring_version" = view.topology.version.0, "Version of the ring.";
        gauge "raft_term" = view.raft.term, "The current Raft term.";
        gauge "raft_applied" = view.raft.applied, "Index of the last applied Raft log entry.";
        gauge "raft_leader" = (view.raft.role == RaftRole::Leader).into(),
            "1 if this node is the Raft leader.";
        gauge "last_backup_timestamp_seconds" = stored_ms.unwrap_or(0) / 1_000,
            "The Unix time of the newest data in any backup; 0 if there is none.";
        gauge "last_backup_bytes" = backup.map_or(0, |it| it.bytes),
            "The size of the files that the last successful backup needs.";
        fraction "backup_lag_seconds" = lags_ms.max().unwrap_or(0) as f64 / 1e3,
            "How far the slowest continuous backup is behind; 0 if there is none.";
        gauge "repairs_open" = view.repairs.open.len() as u64,
            "Members whose store is damaged or is being repaired.";
        gauge "repairs_refused" = obstacles.filter(|it| !it.passes()).count() as u64,
            "Members whose damaged store cannot be repaired automatically.";
    });
    samples
}

/// Where a change of the ring stands: 1 at its stage, 0 at all others.
pub(super) fn transition_samples(view: &ClusterView) -> Vec<Sample> {
    let stage = view.transition.stage;
    let mut samples: Vec<Sample> = RingStage::ALL
        .into_iter()
        .map(|one| {
            let help = "1 for the current stage of the ring, 0 for the other stages.";
            gauge("transition_stage", help, (one == stage).into()).with("stage", one.to_string())
        })
        .collect();
    samples.extend(samples! {
        gauge "transition_blockers" = view.transition.blocked_by.len() as u64,
            "Members that the current stage of a ring change is waiting for.";
    });
    samples
}

/// Whether the node serves as it should, and what keeps it from that.
pub(super) fn condition_samples(condition: &Condition) -> Vec<Sample> {
    let mut samples = Vec::from(samples! {
        gauge "ready" = condition.is_ready().into(),
            "1 if this node is ready, as `/ready` reports.";
    });
    samples.extend(Trouble::KINDS.map(|kind| {
        let mut troubles = condition.troubles.iter();
        let is_so = troubles.any(|trouble| trouble.kind() == kind);
        let help = "1 if this kind of problem makes requests fail on this node.";
        gauge("trouble", help, is_so.into()).with("kind", kind)
    }));
    samples
}

#[cfg(test)]
mod tests {
    use mds_types::{MemberInfo, NodeId};

    use super::*;
    use crate::database::Reading;

    #[test]
    fn the_ring_is_at_one_stage() {
        let view = ClusterView::unborn(NodeId(1), MemberInfo::default(), 1);
        let mut at = transition_samples(&view);
        at.retain(|one| one.name == "transition_stage" && one.reading == Reading::Gauge(1.0));
        assert_eq!(at.len(), 1);
        assert_eq!(at[0].labels, [("stage", "stable".to_owned())]);
    }
}
