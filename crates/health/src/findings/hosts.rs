//! Findings about the way in which the nodes were started.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use super::Draft;
use crate::cluster::{Cluster, Node};
use crate::health::Level;
use crate::report::{LinkState, Report};
use crate::words::{list, names, subject};

/// Whether a node of another cluster answers at this member's address.
pub(super) fn is_displaced(cluster: &Cluster, node: &Node) -> bool {
    node.is_down()
        && !cluster
            .reporting(|it| it.foreign.contains(&node.id))
            .is_empty()
}

/// Members that were started without their data directory and without `--join`.
pub(super) fn foreign_node(cluster: &Cluster) -> Option<Draft> {
    let nodes = cluster.those(|node| is_displaced(cluster, node));
    let clause = format!(
        "a node of another cluster runs in place of {}",
        names(&nodes)
    );
    (!nodes.is_empty()).then(|| {
        Draft::new("foreign_node", Level::Warning, clause)
            .about(&nodes)
            .why(
                "It has another cluster ID, join token or CA, and was probably started without its \
                 data directory. What clients write there does not reach this cluster.",
            )
            .advise("Stop it. If its data directory still exists, start it on that directory.")
            .advise("Otherwise start it on an empty one, with --join and this cluster's token.")
            .remedy("restart it on its own data directory, or with --join")
    })
}

/// Hosts of `--join` that are no members, so that the cluster is smaller than intended.
pub(super) fn listed_host_missing(cluster: &Cluster) -> Option<Draft> {
    let mut nodes = cluster.reporting(|report| !report.missing_hosts.is_empty());
    nodes.retain(|node| node.is_in_service());
    let missing = &nodes.first()?.report()?.missing_hosts;
    let clause = match missing.len() {
        1 => "a host of --join is missing".to_owned(),
        count => format!("{count} hosts of --join are missing"),
    };
    let mut draft = Draft::new("listed_host_missing", Level::Warning, clause)
        .about(&nodes)
        .why(format!(
            "The --join of {} lists hosts that are not in this cluster: {}.",
            names(&nodes),
            missing.join("; ")
        ));
    if !cluster.view.former_clusters.is_empty() {
        draft =
            draft.advise("If `reform` has given a host up, first move its data directory aside.");
    }
    let draft = draft
        .advise("Give each of them the same command and token. Its log says why it does not join.")
        .advise("If a host is no longer wanted, restart the nodes without it in --join.")
        .remedy("give all hosts the same command and token, or shorten --join");
    Some(draft)
}

/// Members on different machines that serve only local clients. That may be intended.
pub(super) fn loopback_only(cluster: &Cluster) -> Option<Draft> {
    let is_loopback = |addr: &str| {
        addr.parse()
            .is_ok_and(|it: SocketAddr| it.ip().is_loopback())
    };
    let mut nodes = cluster.reporting(|it| it.single.as_deref().is_some_and(is_loopback));
    let info = |node: &Node| cluster.view.info(node.id);
    nodes.retain(|node| info(node).is_some_and(|it| !is_loopback(&it.peer_addr)));
    let clause = format!(
        "{} only local clients",
        subject(&nodes, "accepts", "accept")
    );
    (!nodes.is_empty() && cluster.those(Node::is_in_service).len() > 1).then(|| {
        Draft::new("loopback_only", Level::Note, clause)
            .about(&nodes)
            .why("Applications on other machines cannot fail over to a loopback address.")
            .advise("Set a password, and restart one node at a time with --bind 0.0.0.0.")
    })
}

/// Nodes whose `min-replicas-to-write` is not met.
pub(super) fn min_replicas_unmet(cluster: &Cluster) -> Option<Draft> {
    let has_link = |report: &Report| {
        let replica = report.redis_replica.as_ref();
        replica.is_some_and(|replica| matches!(replica.state, LinkState::Online(_)))
    };
    let copies = cluster.view.live_copies() + cluster.reporting(has_link).len().min(1);
    let is_unmet = |wanted: u8| copies <= wanted.into();
    let nodes = cluster.reporting(|report| report.replicas_min.is_some_and(is_unmet));
    let clause = format!(
        "{} the writes of Redis clients",
        subject(&nodes, "refuses", "refuse")
    );
    (!nodes.is_empty()).then(|| {
        Draft::new("min_replicas_unmet", Level::Warning, clause)
            .about(&nodes)
            .why("Fewer replicas run than min-replicas-to-write asks for.")
            .advise("Start or add nodes, or restart without that option.")
    })
}

/// Nodes whose RDB file is older than their users expect.
pub(super) fn failed_saves(cluster: &Cluster) -> Option<Draft> {
    let nodes = cluster.reporting(|report| report.failed_save.is_some());
    let reasons = nodes.iter().filter_map(|node| {
        let why = node.report()?.failed_save.as_ref()?;
        Some(format!("{}: {why}.", node.name))
    });
    let clause = format!(
        "{} failed to save the RDB file",
        subject(&nodes, "has", "have")
    );
    (!nodes.is_empty()).then(|| {
        Draft::new("save_failed", Level::Warning, clause)
            .about(&nodes)
            .why(Vec::from_iter(reasons).join(" "))
            .advise("Remove the cause, and send BGSAVE. Until then, a copy of the file lacks data.")
    })
}

/// Settings that differ between nodes. That is normal while a change is rolled out.
pub(super) fn settings_differ(cluster: &Cluster) -> Option<Draft> {
    let nodes = cluster.reporting(|_| true);
    let difference = |name: &str| {
        let mut by_value = BTreeMap::<&String, Vec<&Node>>::new();
        for node in &nodes {
            if let Some(value) = node.report().and_then(|it| it.settings.get(name)) {
                by_value.entry(value).or_default().push(node);
            }
        }
        let values = by_value.iter();
        let values = values.map(|(value, nodes)| format!("{value:?} on {}", names(nodes)));
        (by_value.len() > 1).then(|| format!("{name} is {}.", list(values.collect(), "but")))
    };
    let all = Vec::from_iter(Report::COMPARED_SETTINGS.into_iter().filter_map(difference));
    (!all.is_empty()).then(|| {
        Draft::new(
            "settings_differ",
            Level::Note,
            "settings differ between nodes",
        )
        .why(all.join(" "))
        .advise("Give all nodes the same options, so that a failover changes nothing.")
    })
}
