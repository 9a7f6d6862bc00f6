//! Whether a node may be restarted now.
//!
//! `no` is what counting proves: a quorum would be lost. `yes` needs more than the count, because
//! the count trusts every other replica: all of them must serve, be complete, reach each other and
//! have caught up. Anything in between is `later`.

use mds_types::NodeId;

use crate::cluster::{Cluster, Node};
use crate::health::{NodeState, Restart, RestartAnswer};
use crate::words::counted;

/// Comparing a closed epoch takes a moment. Verification is behind after this long, milliseconds.
const VERIFYING_MS_MAX: u64 = 1_000;

/// A reason to wait with a restart.
struct Obstacle {
    /// The node that may be restarted in spite of it, because it concerns only that node.
    except: Option<NodeId>,
    /// Whether nodes without data may be restarted in spite of it.
    is_about_data: bool,
    reason: String,
}

/// The decision for each node of the cluster, in their order.
pub(crate) fn of_all(cluster: &Cluster) -> Vec<Restart> {
    let obstacles = obstacles(cluster);
    let needed_by = cluster.quorums.needed_by.iter();
    let nodes = cluster.nodes.iter().zip(needed_by);
    nodes
        .map(|(node, needed_by)| decide(cluster, node, *needed_by, &obstacles))
        .collect()
}

fn decide(cluster: &Cluster, node: &Node, needed_by: u32, obstacles: &[Obstacle]) -> Restart {
    let obstacle = obstacles.iter().find(|obstacle| {
        obstacle.except != Some(node.id) && (node.holds_data || !obstacle.is_about_data)
    });
    let (answer, reason) = if node.is_down() {
        (RestartAnswer::Down, String::new())
    } else if needed_by > 0 {
        let partitions = counted(needed_by, "partition");
        (
            RestartAnswer::No,
            format!("{partitions} would have no quorum"),
        )
    } else if node.is_voter && !cluster.is_majority(cluster.voters_up() - 1) {
        (RestartAnswer::No, "Raft would have no majority".to_owned())
    } else if let Some(obstacle) = obstacle {
        (RestartAnswer::Later, obstacle.reason.clone())
    } else {
        (RestartAnswer::Yes, String::new())
    };
    let are_voters_up = cluster.voters_up() == cluster.view.raft.voters.len();
    Restart {
        answer,
        reason,
        unavoidable: answer == RestartAnswer::No && obstacle.is_none() && are_voters_up,
    }
}

/// All reasons to wait, the most important first.
fn obstacles(cluster: &Cluster) -> Vec<Obstacle> {
    let mut found = Vec::new();
    let mut add = |except, is_about_data, reason| {
        found.push(Obstacle {
            except,
            is_about_data,
            reason,
        });
    };
    let (leader, version) = (cluster.leader(), cluster.view.topology.version.0);
    let overdue = cluster.raft_overdue();
    for node in cluster.those(|node| node.holds_data || node.is_voter) {
        let (label, state) = (&node.label, node.state());
        let Some(report) = node.report() else {
            match state {
                NodeState::Unknown => add(None, false, format!("{label} could not be queried")),
                _ if node.holds_data => add(None, true, format!("{label} is down")),
                _ => {}
            }
            continue;
        };
        if !report.ready || !report.troubles.is_empty() {
            let reason = match report.troubles == ["disk_slow"] {
                true => format!("{label} has a slow disk"),
                false => format!("{label} is not serving all requests"),
            };
            add(Some(node.id), !node.is_voter, reason);
        } else if node.partitions_missing > 0 {
            add(
                Some(node.id),
                true,
                format!("{label} is copying partitions"),
            );
        } else if node.holds_data && (node.missed_writes > 0 || report.gaps + report.lagging > 0) {
            add(Some(node.id), true, format!("{label} is catching up"));
        }
        if report.is_store_damaged || cluster.view.repairs.open.contains_key(&node.id) {
            // It counts towards the quorums above, but cannot read all of its keys.
            add(Some(node.id), true, format!("{label} has a damaged store"));
        }
        if report.has_expired_certificate {
            // A node that restarts needs new connections to all others.
            add(None, false, format!("{label} has an expired certificate"));
        }
        if report.ring_version != version {
            // If it is ahead, the ring that everything here was counted in is out of date.
            let except = (report.ring_version < version).then_some(node.id);
            add(except, false, format!("{label} has another ring version"));
        }
        let voters = &report.raft_voters;
        if node.is_voter && !voters.is_empty() && voters[..] != cluster.view.raft.voters[..] {
            // The majority here may have been counted among outdated voters.
            add(None, false, format!("{label} knows other Raft voters"));
        }
        if node.is_voter && leader.is_some() && report.leader != leader {
            let reason = format!("{label} does not follow the Raft leader");
            add(Some(node.id), false, reason);
        } else if node.is_voter && node.lacks_entry(overdue) {
            add(
                Some(node.id),
                false,
                format!("{label} is behind in Raft's log"),
            );
        }
    }
    // Everything here is counted by the members and voters that the assessing node knows.
    let me = cluster.node(cluster.view.me);
    let is_joining = |node: &&Node| node.report().is_some_and(|report| report.has("joining"));
    if let Some(me) = me.filter(|me| is_joining(me) || me.lacks_entry(overdue)) {
        let reason = format!("{} may have an outdated view of the cluster", me.label);
        add(None, false, reason);
    }
    if leader.is_none() {
        add(None, false, "Raft has no leader".to_owned());
    }
    if cluster.is_changing() {
        add(None, false, "a ring change is in progress".to_owned());
    }
    for (from, to) in cluster.broken_links() {
        let reason = format!("{} cannot reach {}", from.label, to.label);
        add(Some(to.id), true, reason);
    }
    let unstable = cluster.unstable_links();
    for (from, to) in &unstable {
        // The restart of a node that is an end of every such link takes no sound link away.
        let is_on_all = |id: &NodeId| {
            let mut links = unstable.iter();
            links.all(|(one, other)| one.id == *id || other.id == *id)
        };
        let reason = format!("the link from {} to {} is unstable", from.label, to.label);
        add([to.id, from.id].into_iter().find(is_on_all), true, reason);
    }
    let lagging = cluster.reporting(|it| it.lag_epochs > 0 && it.lag_ms >= VERIFYING_MS_MAX);
    if let Some(node) = lagging.first() {
        let reason = format!("{} has closed epochs to verify", node.label);
        add(None, true, reason);
    }
    found
}
