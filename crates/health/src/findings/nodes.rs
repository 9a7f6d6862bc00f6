//! Findings about single nodes: their readiness, connections, disks and clocks.

use mds_units::size_text;

use super::Draft;
use crate::cluster::{Cluster, Node};
use crate::health::{Level, NodeState};
use crate::report::{Disk, Report};
use crate::words::{capital, duration, list, names, subject};

/// A clock needs attention if it is off by this much, milliseconds.
const CLOCK_OFFSET_MS_MAX: u64 = 500;

/// A disk needs attention with less free space than this many times its reserve.
const RESERVES_FREE_MIN: u64 = 2;

const FIX_CLOCK: &str = "Fix its time synchronization (NTP). The node recovers automatically.";
const FREE_DISK: &str = "Delete data or enlarge its disk. The node recovers automatically.";
const CHECK_DISK: &str = "Check its disk and what else uses it. The node recovers automatically.";
const CHECK_NETWORK: &str = "Check for packet loss, a wrong MTU, and a process that is short of \
    CPU time. The warning ends after 10 s of answers in time.";

/// What to do about each kind of trouble, the most fundamental first.
const ADVICE: [(&str, &str); 17] = [
    (
        "stopped",
        "Its disk has failed. Repair it and restart the node. If in doubt, keep its data \
         directory and replace the node.",
    ),
    (
        "refused",
        "The node's log gives the reason, and explains how it can join as a new node.",
    ),
    (
        "options_conflict",
        "The node's log names the option. Correct it, and restart the node.",
    ),
    (
        "awaiting_upgrade",
        "Finish the upgrade, or start the earlier release on this node again: its data \
         is still readable for that release.",
    ),
    ("stuck", "Restart it. If this recurs, read its log."),
    ("store_hindered", FREE_DISK),
    ("disk_low", FREE_DISK),
    ("disk_stalled", CHECK_DISK),
    ("disk_unreadable", CHECK_DISK),
    ("disk_slow", CHECK_DISK),
    ("mark_not_durable", "Check whether its disk is full."),
    ("clock_wrong", FIX_CLOCK),
    ("clock_behind", FIX_CLOCK),
    ("clock_set_back", FIX_CLOCK),
    ("links_unstable", CHECK_NETWORK),
    (
        "no_quorum",
        "Check its network connections to the other nodes.",
    ),
    (
        "joining",
        "It serves once a majority of Raft's voters has acknowledged its start. If this lasts, \
         start the nodes that are down.",
    ),
];

/// Kinds of trouble that are part of an ordinary start or stop.
const PASSING: [&str; 7] = [
    "starting",
    "joining",
    "no_ring",
    "behind_its_word",
    "store_closed",
    "stopping",
    "behind_in_epochs",
];

/// Nodes that answer and fail some or all requests, each in its own words.
pub(super) fn not_serving(cluster: &Cluster) -> Vec<Draft> {
    // A node is not to blame for quorums that the whole cluster lacks.
    let is_explained =
        |kind: &str| kind == "no_quorum" && cluster.quorums.partitions.unavailable > 0;
    let finding = |node: &Node| {
        let report = node.report()?;
        let kinds = report.troubles.iter().map(String::as_str);
        let kinds: Vec<&str> = kinds.filter(|kind| !is_explained(kind)).collect();
        let is_unexplained = !report.ready && report.troubles.is_empty();
        (is_unexplained || !kinds.is_empty()).then(|| trouble(node, report, &kinds))
    };
    let nodes = cluster.reporting(|_| true);
    nodes.into_iter().filter_map(finding).collect()
}

fn trouble(node: &Node, report: &Report, kinds: &[&str]) -> Draft {
    let is_passing = !kinds.is_empty() && kinds.iter().all(|kind| PASSING.contains(kind));
    let (kind, level, what) = match report.ready {
        true if kinds.contains(&"disk_low") => ("disk_low", Level::Warning, "accepts no new data"),
        true if kinds == ["disk_slow"] => ("disk_slow", Level::Warning, "has a slow disk"),
        true => ("node_impaired", Level::Warning, "fails some requests"),
        false if is_passing => ("not_serving", Level::Warning, "is not serving requests"),
        false => ("not_serving", Level::Critical, "is not serving requests"),
    };
    // The reason begins with `ready: ` or `not ready: `.
    let reason = report.reason.split_once(": ").map_or("", |(_, text)| text);
    let draft = Draft::new(kind, level, format!("{} {what}", node.label)).about(&[node]);
    let draft = match reason {
        "" => draft.why("The node reports no reason."),
        _ => {
            let why = capital(reason).replace("This node", "this node") + ".";
            let named = |text: &str| text.replace("this node", &node.label);
            draft.why(named(&why)).remedy(named(reason))
        }
    };
    draft.advise(match ADVICE.iter().find(|(kind, _)| kinds.contains(kind)) {
        Some((_, advice)) => advice,
        None if is_passing => "No action is needed: this state is temporary.",
        None => "Read its log.",
    })
}

/// Members that could not be asked.
pub(super) fn unknown(cluster: &Cluster) -> Option<Draft> {
    let nodes = cluster.those(|it| it.is_in_service() && it.state() == NodeState::Unknown);
    let clause = format!("the health of {} is unknown", names(&nodes));
    let draft = Draft::new("unknown", Level::Warning, clause).about(&nodes);
    (!nodes.is_empty()).then(|| {
        draft
            .why("This node could not query them, or could not parse their answers.")
            .advise("Ask again, or ask another node.")
            .remedy("ask again")
    })
}

/// Members without data that are down.
pub(super) fn down_without_data(cluster: &Cluster) -> Option<Draft> {
    let nodes = cluster.those(|it| it.is_in_service() && !it.holds_data && it.is_down());
    let first = nodes.first()?;
    let clause = format!("{} down", subject(&nodes, "is", "are"));
    let draft = Draft::new("member_down", Level::Warning, clause)
        .about(&nodes)
        .why("No data is affected, but ring changes and upgrades wait for every member.")
        .advise(format!("Start {}.", names(&nodes)))
        .remedy(format!("start or remove {}", names(&nodes)));
    Some(super::agreement::continue_without(cluster, draft, first))
}

/// Open connections outlive a certificate, so nothing else shows this until one of them breaks.
pub(super) fn expired_certificates(cluster: &Cluster) -> Option<Draft> {
    let nodes = cluster.reporting(|report| report.has_expired_certificate);
    let clause = format!("{} an expired certificate", subject(&nodes, "has", "have"));
    (!nodes.is_empty()).then(|| {
        Draft::new("certificate_expired", Level::Warning, clause)
            .about(&nodes)
            .why("New TLS connections fail with such a certificate. Open ones stay open.")
            .advise("Replace the certificate files. A node loads them within five seconds.")
            .advise("Until then, restart no node.")
            .remedy("replace it, and restart no node")
    })
}

/// Nodes that run and cannot reach each other.
pub(super) fn broken_links(cluster: &Cluster) -> Option<Draft> {
    let links = cluster.broken_links();
    let (from, to) = links.first()?;
    let clause = match links.len() {
        1 => format!("{} cannot reach {}", from.label, to.label),
        count => format!("{count} connections between running nodes are down"),
    };
    let pairs = links.iter();
    let pairs = pairs.map(|(from, to)| format!("from {} to {}", from.label, to.label));
    let why = format!(
        "There is no working connection {}. Requests that need it reach fewer replicas.",
        list(pairs.collect(), "and")
    );
    let sources = cluster.those(|node| links.iter().any(|(from, _)| from.id == node.id));
    let draft = Draft::new("links_down", Level::Warning, clause).about(&sources);
    let advice =
        "After a restart, connections return within seconds. If they do not, check the network.";
    Some(draft.why(why).advise(advice))
}

/// Nodes that reach each other, and whose answers keep stalling.
pub(super) fn unstable_links(cluster: &Cluster) -> Option<Draft> {
    let links = cluster.unstable_links();
    if links.is_empty() {
        return None;
    }
    // The node that most others complain about is the first to look at.
    let complaints = |node: &Node| links.iter().filter(|(_, to)| to.id == node.id).count();
    let most = links.iter().map(|(_, to)| complaints(to)).max()?;
    let nodes = cluster.those(|node| complaints(node) == most);
    let clause = format!("{} unstable connections", subject(&nodes, "has", "have"));
    let pairs = links.iter();
    let pairs = pairs.map(|(from, to)| format!("of {} to {}", to.label, from.label));
    let why = format!(
        "The answers {} keep stalling. Requests that need these connections are slow or fail.",
        list(pairs.collect(), "and")
    );
    let draft = Draft::new("links_unstable", Level::Warning, clause).about(&nodes);
    Some(
        draft
            .why(why)
            .advise(CHECK_NETWORK)
            .remedy("check the network"),
    )
}

/// Damage that a scrub could not repair.
pub(super) fn damage(cluster: &Cluster) -> Option<Draft> {
    let nodes = cluster.reporting(|report| report.damaged_records > 0);
    let clause = format!("{} damaged data", subject(&nodes, "has", "have"));
    (!nodes.is_empty()).then(|| {
        Draft::new("damage", Level::Warning, clause)
            .about(&nodes)
            .why("The scrub could not repair it. The node's log names the partition and the keys.")
            .advise("Delete nothing. Read these keys through another node and write them again.")
    })
}

/// Acceptors that refuse prepares of further keys, or soon will.
pub(super) fn promises_full(cluster: &Cluster) -> Option<Draft> {
    let nodes = cluster.reporting(|report| report.are_promises_full());
    let clause = format!(
        "{} out of room for Paxos promises",
        subject(&nodes, "is", "are")
    );
    (!nodes.is_empty()).then(|| {
        let draft = Draft::new("promises_full", Level::Critical, clause)
            .about(&nodes)
            .why(
                "Atomic commands on the Cluster port can fail. Interrupted rounds have left these \
                 promises, and they are released only while all replicas of their keys answer.",
            );
        if cluster.nodes.iter().any(|node| node.is_down()) {
            draft
                .advise("Start the nodes that are down, or replace them if they are gone for good.")
                .remedy("start or replace the nodes that are down")
        } else {
            draft
                .advise(
                    "Send fewer large transactions at a time, and check the links between nodes.",
                )
                .remedy("send fewer large transactions at a time")
        }
    })
}

/// Differences that a scrub could not decide. Sound replicas show them now and then, and the count
/// never falls, so it is a note.
pub(super) fn undecided(cluster: &Cluster) -> Option<Draft> {
    let nodes = cluster.reporting(|report| report.undecided_differences > 0);
    let clause = format!("a scrub on {} found that replicas differ", names(&nodes));
    (!nodes.is_empty()).then(|| {
        Draft::new("scrub_undecided", Level::Note, clause)
            .why("No majority of replicas agrees. The node's log names the partition.")
            .command("Check whether they still differ:", "digest")
    })
}

/// Disks that approach their reserve. Below it, a node reports a trouble.
pub(super) fn disk_space(cluster: &Cluster) -> Option<Draft> {
    let is_short = |it: Disk| it.free_bytes < it.reserve_bytes.saturating_mul(RESERVES_FREE_MIN);
    let nodes = cluster.reporting(|it| it.writes() && it.disk.is_some_and(is_short));
    let spaces = nodes.iter().filter_map(|node| {
        let disk = node.report()?.disk?;
        let (free, total) = (size_text(disk.free_bytes), size_text(disk.total_bytes));
        Some(format!("{free} of {total} on {}", node.label))
    });
    let why = format!(
        "Free space: {}. A node accepts no new data once it reaches its disk reserve.",
        list(spaces.collect(), "and")
    );
    let clause = format!("{} running out of disk space", subject(&nodes, "is", "are"));
    (!nodes.is_empty()).then(|| {
        Draft::new("disk_space", Level::Warning, clause)
            .about(&nodes)
            .why(why)
            .advise("Delete data, enlarge the disk, or add nodes.")
    })
}

/// Clocks that differ, before they differ so much that their nodes refuse writes.
pub(super) fn clocks(cluster: &Cluster) -> Option<Draft> {
    let is_off = |it: &Report| it.clock_ahead_ms.unsigned_abs() >= CLOCK_OFFSET_MS_MAX;
    let nodes = cluster.reporting(|report| !report.has("clock_wrong") && is_off(report));
    let offsets = nodes.iter().filter_map(|node| {
        let ahead_ms = node.report()?.clock_ahead_ms;
        let way = if ahead_ms > 0 { "ahead" } else { "behind" };
        let offset = duration(ahead_ms.unsigned_abs());
        Some(format!("{} is {offset} {way}", node.label))
    });
    let why = format!(
        "{}. Timestamps order writes, so a node whose clock is too far off refuses writes.",
        list(offsets.collect(), "and")
    );
    let clause = format!("{} a wrong clock", subject(&nodes, "has", "have"));
    (!nodes.is_empty()).then(|| {
        Draft::new("clock_offset", Level::Warning, clause)
            .about(&nodes)
            .why(why)
            .advise(format!(
                "Fix the time synchronization (NTP) of {}.",
                names(&nodes)
            ))
            .remedy("check NTP")
    })
}
