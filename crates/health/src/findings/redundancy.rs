//! Findings about the copies of the data: how many there are, and whether they are equal.

use mds_cluster::MemberStage;
use mds_types::quorums::majority;
use mds_types::{ClusterConfig, MemberInfo, NodeId, Quorum};

use super::agreement::continue_without;
use super::databases::inconsistent_at;
use super::hosts::is_displaced;
use super::{Draft, needed, regions};
use crate::cluster::{Cluster, Node};
use crate::databases::database_names;
use crate::health::{Level, NodeState, Restart};
use crate::words::{counted, duration, list, names, subject};

/// Verification lags if an epoch has been closed for this long, milliseconds.
const LAG_MS_MAX: u64 = 3_600_000;

/// With short epochs it lags sooner: by this many epochs, for this many milliseconds.
const LAG_EPOCHS_AND_MS_MAX: (u64, u64) = (4, 10_000);

/// A node that was just started cannot say for how long. This many epochs are a lag by themselves.
const LAG_EPOCHS_MAX: u64 = 100;

/// Replicas that are down or store no writes, and what that does to requests.
pub(super) fn missing_replicas(cluster: &Cluster, restarts: &[Restart]) -> Option<Draft> {
    let down = cluster.those(|node| node.holds_data && node.is_down());
    let quorums = &cluster.quorums;
    let (total, unavailable) = (quorums.partitions.total, quorums.partitions.unavailable);
    if down.is_empty() && unavailable == 0 {
        return None;
    }
    let holders = cluster.those(|node| node.holds_data).len();
    let alive = format!("{} of {holders} nodes alive", holders - down.len());
    let refusing = cluster.those(|it| it.holds_data && it.report().is_some_and(|it| !it.writes()));
    let causes = [
        (!down.is_empty()).then(|| format!("{} down.", subject(&down, "is", "are"))),
        (!refusing.is_empty())
            .then(|| format!("{} no writes.", subject(&refusing, "stores", "store"))),
    ];
    let causes = causes.into_iter().flatten().collect::<Vec<_>>().join(" ");
    let draft = if unavailable > 0 {
        let what = match (quorums.reads_fail, quorums.writes_fail) {
            (true, true) => "reads and writes",
            (true, false) => "reads",
            (false, true) => "writes",
            (false, false) => "transactions and conditional writes",
        };
        let whose = if unavailable < total {
            " of some keys"
        } else {
            ""
        };
        let clause = format!("{alive}: {what}{whose} fail");
        Draft::new("no_quorum", Level::Critical, clause).why(format!(
            "{causes} {unavailable} of {total} partitions have no quorum. Acknowledged writes are \
             safe as long as the disks are intact."
        ))
    } else {
        let ((left, n), degraded) = (quorums.fewest, quorums.partitions.degraded);
        let why = match degraded {
            0 => causes,
            _ => format!("{causes} {degraded} of {total} partitions lack a replica."),
        };
        let emptied = down.iter().find(|node| successor(cluster, node).is_some());
        let (kind, clause) = match emptied {
            Some(node) => (
                "disk_lost",
                format!(
                    "{} came back with an empty data directory: keys have {left} of {n} replicas",
                    node.name
                ),
            ),
            None if are_others_sound(cluster) => (
                "nodes_down",
                format!("{alive}: all requests are served, with reduced redundancy"),
            ),
            None => ("nodes_down", format!("{alive}: some requests may fail")),
        };
        Draft::new(kind, Level::Warning, clause).why(why)
    };
    let draft = recovery(cluster, draft.about(&down), &down, holders);
    let draft = if refusing.is_empty() {
        draft
    } else {
        draft.advise(format!("Follow the advice for {} below.", names(&refusing)))
    };
    let draft = postponed_joins(cluster, draft, &down);
    let needed = needed(cluster, restarts);
    Some(match needed.len() {
        0 => draft,
        count if count + down.len() >= holders => draft.advise("Until then, stop no other node."),
        _ => draft.advise(format!("Until then, do not stop {}.", any_of(&needed))),
    })
}

/// Adds why new nodes stay outside the ring, other than the successors of the nodes that are down.
fn postponed_joins(cluster: &Cluster, draft: Draft, down: &[&Node]) -> Draft {
    let successors = Vec::from_iter(down.iter().filter_map(|node| successor(cluster, node)));
    let waiting = cluster.those(|node| {
        node.stage == Some(MemberStage::Waiting)
            && !node.is_down()
            && !successors.contains(&node.id)
    });
    if waiting.is_empty() || down.is_empty() {
        return draft;
    }
    draft.advise(format!(
        "{} not on the ring yet. While a member is down, a new node can join only to replace it.",
        subject(&waiting, "is", "are")
    ))
}

/// Whether counting replicas tells the whole truth about the nodes that are not down.
fn are_others_sound(cluster: &Cluster) -> bool {
    let is_doubtful = |node: &Node| {
        let fails_requests = node.report().is_some_and(|report| {
            report.has("no_quorum") || report.is_store_damaged || report.are_promises_full()
        });
        fails_requests || node.partitions_missing > 0 || node.state() == NodeState::Unknown
    };
    cluster.those(is_doubtful).is_empty() && cluster.broken_links().is_empty()
}

fn any_of(nodes: &[&Node]) -> String {
    list(nodes.iter().map(|it| it.label.clone()).collect(), "or")
}

/// The new node that runs at the address of one that is down, or under its name on another host. A
/// data directory determines the id, so the directory of the old one is gone.
fn successor(cluster: &Cluster, down: &Node) -> Option<NodeId> {
    let view = cluster.view;
    let old = view.info(down.id)?;
    let mut known = view.peers.keys().chain(view.members.keys()).copied();
    known.find(|&id| {
        let is_new = match cluster.node(id) {
            Some(node) => {
                let stage = node.stage.unwrap_or(MemberStage::Waiting);
                !node.is_down() && matches!(stage, MemberStage::Waiting | MemberStage::Joining)
            }
            None => view.is_alive(id),
        };
        let new = view.info(id).filter(|_| is_new);
        // Nodes on one host have the same name by default, and differ in their ports.
        new.is_some_and(|new| {
            new.peer_addr == old.peer_addr || (new.name == old.name && host(new) != host(old))
        })
    })
}

fn host(info: &MemberInfo) -> Option<&str> {
    info.peer_addr.rsplit_once(':').map(|(host, _)| host)
}

/// Adds how to get back the replicas of nodes that are down.
fn recovery(cluster: &Cluster, mut draft: Draft, down: &[&Node], holders: usize) -> Draft {
    let has_majority = cluster.is_majority(cluster.voters_up());
    let is_excluded = |node: &Node| cluster.view.rings.excluded.contains(&node.id);
    let (excluded, down): (Vec<&Node>, Vec<&Node>) = down.iter().partition(|it| is_excluded(it));
    let (emptied, mut stopped): (Vec<&Node>, Vec<&Node>) = down
        .iter()
        .partition(|node| successor(cluster, node).is_some());
    stopped.retain(|node| !is_displaced(cluster, node));
    if !stopped.is_empty() {
        let (all, one) = (names(&stopped), stopped.len() == 1);
        let check = match one {
            true => "If it is running, it is frozen or cut off: check its process and network.",
            false => "If they are running, they are frozen or cut off: check them and the network.",
        };
        draft = draft.advise(format!("Start {all}. {check}"));
        draft = draft.remedy(match one {
            true => format!("start {all}, or check it if it is running"),
            false => format!("start {all}, or check them if they are running"),
        });
        if stopped.len() * 2 >= holders {
            let text = "This node may be the one that is cut off: ask another node too.";
            draft = draft.advise(text);
        }
    }
    if !has_majority && !down.is_empty() {
        let text = "If the disks are permanently lost, let the other nodes continue without them. \
             This command shows what would be lost and asks for confirmation:";
        return draft.solve(text, "reform");
    }
    let blockers = &cluster.view.transition.blocked_by;
    let is_blocking = |node: &&&Node| blockers.iter().any(|blocker| blocker.node == node.id);
    if let Some(node) = emptied.iter().find(is_blocking)
        && cluster.view.rings.stage.may_abort()
    {
        let text = format!("A ring change waits for the old {}. Abort it:", node.name);
        draft = draft.solve(text, "transition abort");
    }
    if !emptied.is_empty() {
        let old = emptied.iter().map(|node| format!(" {}", node.id));
        let new = emptied.iter().filter_map(|node| successor(cluster, node));
        let arguments = String::from_iter(old.chain(new.map(|id| format!(" --with {id}"))));
        let old_names = list(
            emptied.iter().map(|node| node.name.to_owned()).collect(),
            "and",
        );
        let plural = if emptied.len() > 1 { "s" } else { "" };
        let text = format!("Replace the old {old_names} with the new one{plural}:");
        draft = draft.solve(text, &format!("replace{arguments} --wait"));
    }
    if let Some(node) = stopped.first() {
        draft = continue_without(cluster, draft, node);
    }
    if stopped.len() > 1 && !cluster.is_changing() {
        draft = draft.advise(
            "That change waits for the other nodes that are down. If they cannot return either, \
             name them all in one `replace`, with a `--with` for each, or in one `remove`.",
        );
    }
    if !excluded.is_empty() {
        let text = format!(
            "A ring change is copying the partitions of {} to other nodes. Wait for it:",
            names(&excluded)
        );
        draft = draft.solve(text, "transition status --wait");
    }
    draft
}

/// Replicas that run and are incomplete.
pub(super) fn rebuilding(cluster: &Cluster) -> Option<Draft> {
    let nodes = cluster.those(|node| node.partitions_missing > 0);
    let missing = nodes.iter().map(|node| node.partitions_missing).max()?;
    let clause = format!("{} copying partitions", subject(&nodes, "is", "are"));
    let draft = Draft::new("rebuilding", Level::Warning, clause).about(&nodes);
    let why = format!(
        "A node cannot serve reads of a partition until its copy is complete. This affects up to \
         {} per node.",
        counted(missing, "partition")
    );
    Some(draft.why(why).advise("Wait for the copy to finish."))
}

/// Replicas that have missed batches of a database.
pub(super) fn gaps(cluster: &Cluster) -> Option<Draft> {
    let nodes = cluster.those(|it| it.holds_data && it.report().is_some_and(|it| it.gaps > 0));
    let gaps = nodes.iter().filter_map(|it| it.report()).map(|it| it.gaps);
    let databases = counted(gaps.max()?, "database");
    let clause = format!("{} missed writes", subject(&nodes, "has", "have"));
    let draft = Draft::new("gaps", Level::Warning, clause).about(&nodes);
    let mut why = format!(
        "This affects up to {databases} per node. Until such a replica is verified, it has to read \
         each key from a majority if it becomes the sequencer."
    );
    let inconsistent = inconsistent_at(&nodes);
    if !inconsistent.is_empty() {
        let names = database_names(&inconsistent);
        why += &format!(" If the other replicas were lost now, {names} would be inconsistent.");
    }
    let advice = "Wait before you stop another node. Verification needs all replicas, and usually \
         takes less than a minute.";
    Some(
        draft
            .why(why)
            .advise(advice)
            .remedy("wait for verification"),
    )
}

/// The configuration that is in force, or that a ring change is about to put in force.
fn config<'a>(cluster: &Cluster<'a>) -> &'a ClusterConfig {
    let rings = &cluster.view.rings;
    &rings.next.as_ref().unwrap_or(&rings.current).config
}

/// Fewer replicas than the nodes would allow, or fewer nodes than N.
pub(super) fn too_few_replicas(cluster: &Cluster) -> Option<Draft> {
    let holders = cluster.those(|node| node.holds_data).len();
    let n = usize::from(cluster.view.rings.current.config.replicas);
    if let Some(draft) = regions::too_few_nodes(cluster) {
        return Some(draft);
    }
    if holders < n {
        let clause = format!("keys have {holders} of {n} replicas");
        let draft = Draft::new("too_few_nodes", Level::Warning, clause)
            .why(format!("N is {n}, and fewer nodes hold data."));
        return Some(draft.solve("Start more nodes and add them:", "join NEW --wait"));
    }
    let wanted = holders.min(ClusterConfig::default().replicas.into());
    if n >= wanted {
        return None;
    }
    let (copies, risk) = match n {
        1 => (
            "one copy",
            "cannot be read or written, and a lost disk loses them",
        ),
        _ => ("two copies", "have no majority"),
    };
    let clause = format!("{holders} nodes hold data, but each key has only {copies}");
    let draft = Draft::new("too_few_replicas", Level::Warning, clause).why(format!(
        "N is {n}, and adding nodes does not change it. While a node is down, its keys {risk}."
    ));
    if usize::from(config(cluster).replicas) >= wanted {
        let text = "A ring change is raising N. Wait for it:";
        // With one copy, no other replica can stand in for a damaged store.
        let is_only_copy_damaged = n == 1 && !cluster.view.repairs.open.is_empty();
        let holders_down = cluster.those(|node| node.holds_data && node.is_down());
        let can_finish = holders_down.is_empty() && !is_only_copy_damaged;
        return can_finish.then(|| draft.solve(text, "transition status --wait"));
    }
    let majority = wanted / 2 + 1;
    let options = match cluster.is_placed_by_region() {
        true => format!("--n {}", regions::raised(cluster, wanted)),
        false => format!("--n {wanted} --r {majority} --w {majority}"),
    };
    Some(draft.solve(
        format!("Keep {wanted} replicas of each key:"),
        &format!("quorums {options} --wait"),
    ))
}

/// R and W that do not overlap. That may be intended, so it is a note. `local` for both is
/// meant to overlap only within a region.
pub(super) fn weak_quorums(cluster: &Cluster) -> Option<Draft> {
    let config = config(cluster);
    let (n, r, w) = (config.quorums().n(), config.r(), config.w());
    let majorities = || config.regions.replicas.values().copied().map(majority);
    let fewest = |quorum| match quorum {
        Quorum::Count(count) => count,
        Quorum::Local => majorities().min().unwrap_or(0),
        Quorum::Each => majorities().sum(),
    };
    let has_number = r.count().or(w.count()).is_some();
    let majority = majority(config.replicas);
    (has_number && fewest(r) + fewest(w) <= config.replicas).then(|| {
        let clause = "reads may miss acknowledged writes";
        Draft::new("weak_quorums", Level::Note, clause)
            .why(format!("R={r} and W={w} do not overlap with N={n}."))
            .command(
                "Unless that is intended, use majorities:",
                &format!("quorums --r {majority} --w {majority} --wait"),
            )
    })
}

/// Closed epochs that stay unverified.
pub(super) fn verification_lag(cluster: &Cluster) -> Option<Draft> {
    let (epochs_max, ms_max) = LAG_EPOCHS_AND_MS_MAX;
    let nodes = cluster.reporting(|it| {
        it.lag_ms >= LAG_MS_MAX
            || it.lag_epochs >= LAG_EPOCHS_MAX
            || (it.lag_epochs >= epochs_max && it.lag_ms >= ms_max)
    });
    let reports = || nodes.iter().filter_map(|node| node.report());
    let epochs = counted(reports().map(|it| it.lag_epochs).max()?, "epoch");
    let time = duration(reports().map(|it| it.lag_ms).max()?);
    let clause = format!("replica verification is {epochs} behind");
    let mut why = format!(
        "The oldest unverified epoch was closed at least {time} ago. Until it is verified, \
         replicas may differ and deleted data stays on disk."
    );
    let full = cluster.reporting(|report| report.disk.is_some_and(crate::report::Disk::is_scarce));
    if !full.is_empty() {
        why += &format!(
            " {} no disk space to catch up.",
            subject(&full, "has", "have")
        );
    }
    let draft = Draft::new("verification_lag", Level::Warning, clause).why(why);
    Some(draft.solve("See which nodes verification is waiting for:", "epochs"))
}

/// Nodes that run and for which others still store hints.
pub(super) fn catching_up(cluster: &Cluster) -> Option<Draft> {
    let nodes = cluster.those(|it| it.holds_data && it.missed_writes > 0 && it.report().is_some());
    let missed = nodes.iter().map(|it| it.missed_writes);
    let missed = counted(missed.reduce(u64::saturating_add)?, "missed write");
    let clause = format!("{} catching up", subject(&nodes, "is", "are"));
    let draft = Draft::new("catching_up", Level::Note, clause).about(&nodes);
    Some(draft.why(format!("Hinted handoff is delivering {missed}.")))
}
