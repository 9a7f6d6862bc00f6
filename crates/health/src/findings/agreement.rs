//! Findings about Raft and about changes of the ring.

use mds_cluster::MemberStage;
use mds_dynamo::anti_entropy::copy_target;
use mds_types::RingStage;

use super::{Draft, refusals};
use crate::cluster::{Cluster, Node};
use crate::health::{Level, NodeState, Restart};
use crate::report::{Disk, Report};
use crate::words::{names, subject};

/// No leader that a majority follows.
pub(super) fn no_leader(cluster: &Cluster) -> Option<Draft> {
    let unknown = cluster.those(|node| node.is_voter && node.state() == NodeState::Unknown);
    if cluster.leader().is_some() || !unknown.is_empty() {
        return None;
    }
    let down = cluster.those(|node| node.is_voter && node.is_down());
    let advice = match cluster.is_majority(cluster.voters_up()) {
        true => "An election takes seconds. If it stalls, check the network.".to_owned(),
        false => format!(
            "Raft needs a majority of its voters: start {}.",
            names(&down)
        ),
    };
    let draft = Draft::new("no_leader", Level::Warning, "Raft has no leader").why(
        "Reads and writes need no leader. Ring changes, changes of users and new epochs wait for \
         one.",
    );
    Some(draft.advise(advice))
}

/// Members that lack entries of Raft's log which another member has had for seconds.
pub(super) fn raft_lag(cluster: &Cluster) -> Option<Draft> {
    let overdue = cluster.raft_overdue();
    let behind = cluster.those(|node| node.is_in_service() && node.lacks_entry(overdue));
    let applied = behind.iter().filter_map(|node| node.report()?.raft_applied);
    let least = applied.min()?;
    let clause = format!("{} behind in Raft's log", subject(&behind, "is", "are"));
    let draft = Draft::new("raft_lag", Level::Warning, clause)
        .about(&behind)
        .why(format!(
            "The log has reached entry {overdue}, but only entry {least} there. Such a node misses \
             changes of users, settings and the ring. After two epochs, the others refuse the \
             writes that it coordinates."
        ))
        .advise("Check the network between it and the Raft leader, and its disk.")
        .remedy("check the network");
    Some(draft)
}

/// Members that have applied as many entries of Raft's log as the leader, but not the same ones.
///
/// A hash chain stays different after the first different entry, so one comparison at any later
/// index finds it. The finding is about the smaller side, because that takes fewer replacements.
pub(super) fn raft_diverged(cluster: &Cluster, restarts: &[Restart]) -> Option<Draft> {
    let leader = cluster.node(cluster.leader()?)?.report()?;
    let index = leader.raft_applied?;
    let leaders_chain = leader.raft_chain.as_ref()?;
    let is_comparable =
        |report: &Report| report.raft_applied == Some(index) && report.raft_chain.is_some();
    let is_as_leader = |report: &Report| report.raft_chain.as_ref() == Some(leaders_chain);
    let agreeing = cluster.reporting(|report| is_comparable(report) && is_as_leader(report));
    let differing = cluster.reporting(|report| is_comparable(report) && !is_as_leader(report));
    let (minority, majority) = if differing.len() > agreeing.len() {
        (agreeing, differing)
    } else {
        (differing, agreeing)
    };
    let first = minority.first()?;
    let clause = format!(
        "{} another Raft log than {}",
        subject(&minority, "has", "have"),
        names(&majority)
    );
    let draft = Draft::new("raft_diverged", Level::Warning, clause)
        .about(&minority)
        .why(format!(
            "All of them have applied {index} entries, but not the same ones, so they may disagree \
             on users, settings or the ring. This happens if a copy of a voter's data directory \
             is started. Raft does not repair it."
        ))
        .advise("Make sure that no data directory is in use twice.");
    let label = &first.label;
    // The cluster usually refuses the second copy, so its node is down when this finding appears.
    let refusal = refusals(cluster, restarts).find(|(node, _)| node.id == first.id);
    if let Some((_, restart)) = refusal.filter(|(_, restart)| !restart.unavoidable) {
        let advice = format!(
            "Do not stop {label} yet: {}. Resolve the other findings first, and then replace it.",
            restart.reason
        );
        return Some(draft.advise(advice));
    }
    let draft = draft
        .command(
            format!("Stop {label}, and replace it with a new, empty node:"),
            &format!("replace {} --with NEW --wait", first.argument),
        )
        .advise(format!(
            "Then check users and settings: changes that only {label} has applied are lost."
        ))
        .remedy(format!("replace {label}"));
    Some(draft)
}

/// Other nodes know a newer ring, so the members that were asked may not be the right ones.
pub(super) fn stale_view(cluster: &Cluster) -> Option<Draft> {
    // The next stage of a change has no members that this one lacks.
    let known = cluster.view.topology.version.0 + u64::from(cluster.is_changing());
    let ahead = cluster.those(|node| node.report().is_some_and(|it| it.ring_version > known));
    (!ahead.is_empty()).then(|| {
        let clause = "this node's view of the ring is out of date";
        Draft::new("stale_view", Level::Warning, clause)
            .why(format!(
                "{} a newer ring.",
                subject(&ahead, "knows", "know")
            ))
            .advise("Ask again, or ask another node.")
            .remedy("ask again")
    })
}

/// A ring change that waits for a node that is down.
pub(super) fn blocked_change(cluster: &Cluster) -> Option<Draft> {
    let blockers = &cluster.view.transition.blocked_by;
    let down = cluster.those(|it| it.is_down() && blockers.iter().any(|by| by.node == it.id));
    let first = down.first().filter(|_| cluster.is_changing())?;
    let clause = format!("the ring change waits for {}", names(&down));
    let draft = Draft::new("change_blocked", Level::Warning, clause)
        .about(&down)
        .why("The change continues when every member has acknowledged the current stage.")
        .advise(format!("Start {}.", names(&down)))
        .remedy(format!("start {}", names(&down)));
    Some(continue_without(cluster, draft, first))
}

/// A ring change whose copies have paused for lack of disk space.
pub(super) fn change_lacks_space(cluster: &Cluster) -> Option<Draft> {
    let rings = &cluster.view.rings;
    let has_paused = |node: &Node| {
        let target = copy_target(rings, node.id);
        let is_short = |disk: Disk| disk.free_bytes < target.free_bytes_min(disk.reserve_bytes);
        let report = node.report().filter(|report| report.partitions_to_copy > 0);
        report.and_then(|report| report.disk).is_some_and(is_short)
    };
    if rings.stage != RingStage::Stream {
        return None;
    }
    let nodes = cluster.those(has_paused);
    let clause = format!("the ring change does not fit on {}", names(&nodes));
    (!nodes.is_empty()).then(|| {
        Draft::new("change_lacks_space", Level::Warning, clause)
            .about(&nodes)
            .why("Copying pauses near the disk reserve, so that clients can go on writing.")
            .advise("Enlarge the disk or free space on it, and the change continues.")
            .solve(
                "Or abort the change, which deletes the copies:",
                "transition abort",
            )
    })
}

/// A change of N, R or W that waits for a node to catch up, which has no room for that.
pub(super) fn quorums_wait_for_space(cluster: &Cluster) -> Option<Draft> {
    let rings = &cluster.view.rings;
    if rings.stage != RingStage::Stream || rings.next.as_ref()?.config == rings.current.config {
        return None;
    }
    let blockers = &cluster.view.transition.blocked_by;
    let nodes = cluster.those(|node| {
        let report = node
            .report()
            .filter(|report| report.partitions_to_copy == 0);
        let disk = report.and_then(|report| report.disk);
        disk.is_some_and(Disk::is_scarce) && blockers.iter().any(|by| by.node == node.id)
    });
    let clause = format!("the ring change waits for disk space on {}", names(&nodes));
    (!nodes.is_empty()).then(|| {
        Draft::new("change_lacks_space", Level::Warning, clause)
            .about(&nodes)
            .why("Before N, R or W change, a replica that stays has to get all that it lacks.")
            .advise("Enlarge the disk or free space on it, and the change continues.")
            .solve(
                "Or abort the change, and first move data away without changing N, R or W:",
                "transition abort",
            )
    })
}

/// Adds the command that gives up a member which is down, and which works in the present state.
pub(super) fn continue_without(cluster: &Cluster, draft: Draft, node: &Node) -> Draft {
    let (label, name) = (&node.label, &node.argument);
    let may_abort = cluster.view.rings.stage.may_abort();
    let neighbours = cluster.in_region(node.region);
    let is_region_down = !node.region.is_empty() && neighbours.iter().all(|node| node.is_down());
    let (action, command) = if !cluster.is_majority(cluster.voters_up()) {
        (
            "let the running nodes form a new cluster",
            "reform".to_owned(),
        )
    } else if may_abort && (is_region_down || node.stage == Some(MemberStage::Joining)) {
        ("abort the ring change", "transition abort".to_owned())
    } else if !node.holds_data {
        ("remove it", format!("remove {name}"))
    } else if cluster.is_changing() && is_region_down {
        ("continue without it", format!("exclude {name} --force"))
    } else if cluster.is_changing() {
        ("continue without it", format!("exclude {name}"))
    } else {
        (
            "replace it with a new, empty node",
            format!("replace {name} --with NEW --wait"),
        )
    };
    draft.command(format!("If {label} cannot return, {action}:"), &command)
}
