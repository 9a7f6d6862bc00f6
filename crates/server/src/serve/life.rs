//! Tells a node's life in the log: what changed between one view of the cluster and the next.
//!
//! Whatever the cause, a reader of the log sees in one place when this node became part of the
//! cluster, who came and went, who leads, and when the ring changed.

use mds_cluster::{ClusterView, MemberStage, MemberState};
use mds_runtime::NodeHandle;
use mds_types::NodeId;

use super::supervisor;

/// Logs each change until the node ends. `needs_init` says whether a node without a cluster waits
/// for an administrator.
pub(super) async fn tell(mut handle: NodeHandle, needs_init: bool) {
    let mut last = handle.view();
    if needs_init || last.standing != MemberState::Unborn {
        tell_standing(&last);
    }
    while handle.view_changed().await {
        let next = handle.view();
        for event in changes(&last, &next) {
            tracing::info!("{event}");
        }
        if last.standing != next.standing {
            tell_standing(&next);
        }
        last = next;
    }
}

fn tell_standing(view: &ClusterView) {
    supervisor::status(match &view.standing {
        MemberState::Unborn => "waiting for initialization: run `mydatastore init`",
        MemberState::Joining => "waiting for the cluster",
        MemberState::AwaitingUpgrade => "waiting for the cluster's feature level to rise",
        MemberState::Waiting => "serving, but storing no data until it joins the ring",
        MemberState::Active => "serving",
        standing if standing.goes_over() => {
            "restarting in the cluster created by `mydatastore reform`"
        }
        MemberState::Refused(reason) => reason,
    });
    match &view.standing {
        MemberState::Unborn => tracing::info!(
            "not part of a cluster: waiting for `mydatastore init`, or for a member to admit this \
             node"
        ),
        MemberState::Joining => tracing::info!(
            cluster = %view.cluster,
            "not serving yet: waiting for the cluster to acknowledge this start"
        ),
        MemberState::AwaitingUpgrade => {
            tracing::info!("not serving yet: {}", view.upgrade_obstacle());
        }
        MemberState::Waiting => tracing::info!(
            cluster = %view.cluster,
            "waiting member: coordinating requests, but storing no data until this node joins the \
             ring"
        ),
        MemberState::Active => tracing::info!(cluster = %view.cluster, "on the ring: serving"),
        standing if standing.goes_over() => {}
        MemberState::Refused(reason) => {
            tracing::error!(reason, "the cluster permanently refused this node")
        }
    }
}

/// A stage, to follow "is now".
fn stage_name(stage: MemberStage) -> &'static str {
    match stage {
        MemberStage::Active => "active",
        MemberStage::Waiting => "waiting",
        MemberStage::Joining => "joining",
        MemberStage::Leaving => "leaving",
        MemberStage::Left => "off the ring",
    }
}

/// What changed, one sentence each.
fn changes(last: &ClusterView, next: &ClusterView) -> Vec<String> {
    let mut events = Vec::new();
    let name = |node: NodeId| match next.info(node).or(last.info(node)) {
        Some(info) if !info.name.is_empty() => format!("{} ({node})", info.name),
        _ => node.to_string(),
    };
    for (&node, member) in &next.members {
        match last.members.get(&node) {
            None => events.push(format!("{} became a member", name(node))),
            Some(before) if before.stage != member.stage => {
                events.push(format!(
                    "{} is now {}",
                    name(node),
                    stage_name(member.stage)
                ));
            }
            Some(_) => {}
        }
    }
    for &node in last
        .members
        .keys()
        .filter(|node| !next.members.contains_key(node))
    {
        events.push(format!("{} is no longer a member", name(node)));
    }
    for (&node, peer) in &next.peers {
        let was_alive = last.peers.get(&node).is_some_and(|before| before.alive);
        if peer.alive != was_alive {
            let how = if peer.alive {
                "is alive"
            } else {
                "does not respond and is considered dead"
            };
            events.push(format!("{} {how}", name(node)));
        }
    }
    if last.raft.leader != next.raft.leader {
        events.push(match next.raft.leader {
            Some(leader) => format!(
                "{} is the Raft leader in term {}",
                name(leader),
                next.raft.term
            ),
            None => "Raft has no leader; data requests do not need one".to_owned(),
        });
    }
    if last.topology.version != next.topology.version {
        let (version, count) = (next.topology.version, next.topology.members.len());
        events.push(format!("ring version {version}, {count} members"));
    }
    if last.epoch != next.epoch {
        events.push(format!("epoch {}", next.epoch));
    }
    events
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serve::tests::three_members;

    #[test]
    fn each_change_is_told_once() {
        let before = three_members();
        assert!(changes(&before, &before).is_empty());
        let mut after = before.clone();
        after.peers.get_mut(&NodeId(2)).unwrap().alive = false;
        after.members.remove(&NodeId(3));
        after.raft.leader = Some(NodeId(1));
        after.epoch.0 += 1;
        let told = changes(&before, &after);
        assert_eq!(
            told,
            [
                "node-3 (0000000000000003) is no longer a member",
                "node-2 (0000000000000002) does not respond and is considered dead",
                "node-1 (0000000000000001) is the Raft leader in term 0",
                "epoch 1",
            ]
        );
        let back = changes(&after, &before);
        assert!(
            back.contains(&"node-2 (0000000000000002) is alive".to_owned()),
            "{back:?}"
        );
        assert!(back.contains(&"node-3 (0000000000000003) became a member".to_owned()));
    }
}
