//! Findings about whole regions.

use std::collections::BTreeMap;

use mds_types::{ClusterConfig, Replication};

use super::Draft;
use super::agreement::continue_without;
use crate::cluster::{Cluster, Node};
use crate::health::{DataLoss, Finding, Level, Operation, RegionHealth};
use crate::words::{capital, list, names, subject};

/// Regions that hold data and whose nodes are all down. It replaces the findings about these nodes,
/// about Raft's leader and about verification, and has the kind that the first of them would have.
pub(super) fn unreachable(cluster: &Cluster, regions: &[RegionHealth]) -> Option<Draft> {
    let is_down = |it: &&RegionHealth| it.replicas > 0 && it.nodes_down as usize == it.nodes.len();
    let lost: Vec<&RegionHealth> = regions.iter().filter(is_down).collect();
    // Every region's loss is counted on top of the nodes that are down, so any of them will do.
    let outlook = &lost.first()?.if_lost;
    let stops = |operation| outlook.stops.contains(&operation);
    let named = list(lost.iter().map(|it| it.name.clone()).collect(), "and");
    let (are, it) = match lost.len() {
        1 => (format!("region {named} is"), "it"),
        _ => (format!("regions {named} are"), "they"),
    };
    let (kind, level, effect) = match cluster.quorums.partitions.unavailable {
        0 if stops(Operation::Raft) => ("nodes_down", Level::Warning, "Raft has no majority"),
        0 => ("nodes_down", Level::Warning, "the others serve requests"),
        _ if stops(Operation::Default) => ("no_quorum", Level::Critical, "reads and writes fail"),
        _ => (
            "no_quorum",
            Level::Critical,
            "databases and transactions fail",
        ),
    };
    let down = cluster.those(|node| node.is_in_service() && node.is_down());
    let is_elsewhere = |node: &&Node| lost.iter().all(|region| region.name != node.region);
    let elsewhere: Vec<&Node> = down.iter().copied().filter(is_elsewhere).collect();
    let mut why = Vec::new();
    for (heading, operations) in [("stopped", &outlook.stops), ("working", &outlook.continues)] {
        let labels = Vec::from_iter(operations.iter().map(|it| it.label()));
        why.extend((!labels.is_empty()).then(|| format!("{heading}: {}.", labels.join("; "))));
    }
    why.push("deleted data stays on disk until all replicas can be verified.".to_owned());
    let mut why = Vec::from_iter(why.iter().map(|it| capital(it)));
    if !elsewhere.is_empty() {
        why.push(format!("{} down too.", subject(&elsewhere, "is", "are")));
    }
    let mut draft = Draft::new(kind, level, format!("{are} unreachable: {effect}"))
        .about(&down)
        .why(why.join(" "))
        .remedy(format!("check the network to {named}"))
        .advise(format!(
            "Check the network to {named}, and ask a node there: {it} may be cut off and still \
             serve clients. The regions converge when they are connected again."
        ));
    if stops(Operation::Raft) {
        draft = draft.advise("Restart no node here: it cannot serve until Raft has a majority.");
    }
    let loss = |kind| lost.iter().any(|it| it.if_lost.loses == kind);
    let cost = match (loss(DataLoss::Keys), loss(DataLoss::RecentWrites)) {
        (true, _) => " Keys without a replica elsewhere will be lost.",
        (_, true) => " Writes that have not arrived here will be lost.",
        _ => "",
    };
    let if_lost = format!("If {named} cannot return, make sure that no node runs there.{cost}");
    if stops(Operation::Raft) {
        let text = format!("{if_lost} This command shows its plan and asks for confirmation:");
        return Some(draft.command(text, "reform"));
    }
    let mut left = cluster.view.rings.current.config.regions.replicas.clone();
    left.retain(|name, _| lost.iter().all(|region| region.name != *name));
    let gone = cluster.those(|node| node.is_in_service() && !is_elsewhere(&node));
    // An open ring change has to end before nodes can be removed.
    let excluded = &cluster.view.transition.excluded;
    let awaited = gone.iter().find(|node| !excluded.contains(&node.id));
    if left.is_empty() || cluster.is_changing() {
        return Some(continue_without(cluster, draft, awaited.or(gone.first())?));
    }
    let nodes = Vec::from_iter(gone.iter().map(|node| node.argument.as_str())).join(" ");
    let command = format!(
        "remove {nodes} --n {} --force --wait",
        Replication::ByRegion(left)
    );
    Some(draft.command(format!("{if_lost} Then remove its nodes:"), &command))
}

/// Members in several regions, although placement ignores regions. That may be intended.
pub(super) fn plain_n(cluster: &Cluster, regions: &[RegionHealth]) -> Option<Draft> {
    let mut holders = holders_by_region(cluster);
    let n = usize::from(cluster.view.rings.current.config.replicas);
    let has_nameless = holders.remove("").is_some();
    // With one node in each of N regions, every region has every key.
    let is_spread = holders.len() <= n && holders.values().all(|count| *count == 1);
    if holders.len() < 2 || is_spread || cluster.is_placed_by_region() || cluster.is_changing() {
        return None;
    }
    let most = regions.iter().map(|it| it.replicas).max()?;
    let clause = format!("nodes are in {} regions, but N ignores them", holders.len());
    let mut draft = Draft::new("regions_unused", Level::Note, clause).why(format!(
        "Up to {most} of a key's {n} replicas are in one region, and `local` needs a majority of \
         all replicas."
    ));
    if has_nameless {
        let nameless = cluster.those(|node| node.holds_data && node.region.is_empty());
        draft = draft.advise(format!("Restart {} with --region.", names(&nameless)));
    }
    let usual = usize::from(ClusterConfig::default().replicas);
    let limit = usize::from(mds_types::limits::REPLICAS_MAX);
    let each = (limit / holders.len()).clamp(1, usual);
    let counts = holders.iter();
    let counts = counts.map(|(name, count)| ((*name).to_owned(), each.min(*count) as u8));
    let command = format!(
        "quorums --n {} --wait",
        Replication::ByRegion(counts.collect())
    );
    Some(draft.command("Give each region its own replicas:", &command))
}

/// A region of several nodes that N leaves out. A single one is usually there for its vote.
pub(super) fn without_replicas(cluster: &Cluster, regions: &[RegionHealth]) -> Option<Draft> {
    let is_unused = |region: &&RegionHealth| region.replicas == 0 && region.nodes.len() > 1;
    let name = &regions.iter().find(is_unused)?.name;
    if !cluster.is_placed_by_region() || cluster.is_changing() {
        return None;
    }
    let mut replicas = cluster.view.rings.current.config.regions.replicas.clone();
    replicas.insert(name.clone(), 2);
    let command = format!("quorums --n {} --wait", Replication::ByRegion(replicas));
    let clause = format!("region {name} has no replicas");
    let draft = Draft::new("region_empty", Level::Note, clause)
        .why("N does not name it, so it cannot take over from another region.")
        .command("To give it replicas:", &command);
    Some(draft)
}

/// Members whose setting `region` contradicts the ring. They serve by the ring.
pub(super) fn setting_differs(cluster: &Cluster) -> Option<Draft> {
    let setting = |node: &Node| cluster.view.info(node.id).map(|info| info.region.as_str());
    let differs = |node: &Node| setting(node).is_some_and(|region| region != node.region);
    let nodes = cluster.those(differs);
    let first = nodes.first()?;
    let details = nodes.iter().map(|node| {
        let option = match setting(node).unwrap_or_default() {
            "" => "without --region".to_owned(),
            region => format!("with --region {region}"),
        };
        format!("{} is in {}, but runs {option}.", node.label, node.region)
    });
    let clause = format!(
        "{} another region than the ring",
        subject(&nodes, "names", "name")
    );
    let restart = format!("restart {} with --region {}", first.label, first.region);
    let draft = Draft::new("region_differs", Level::Warning, clause)
        .about(&nodes)
        .why(format!(
            "The ring decides where a node is: {}",
            Vec::from_iter(details).join(" ")
        ))
        .advise(format!("{}.", capital(&restart)))
        .advise("If the machine has moved, let the node leave, and join it again.");
    Some(draft.remedy(restart))
}

/// The primary one of two regions lacks the majority of Raft's voters.
pub(super) fn voters_elsewhere(cluster: &Cluster) -> Option<Draft> {
    let view = cluster.view;
    let has_lost_members = view
        .rings
        .lost
        .as_ref()
        .is_some_and(|lost| !lost.is_empty());
    if has_lost_members {
        return None;
    }
    let members = cluster.those(|node| node.is_in_service() && node.stage.is_some());
    let of_members = Vec::from_iter(members.iter().map(|node| node.region));
    let primary = mds_cluster::majority_region(&view.rings.current.config.regions, &of_members)?;
    let voters = cluster.those(|node| node.is_voter && node.region == primary);
    if cluster.is_majority(voters.len()) {
        return None;
    }
    let clause = format!("the primary region {primary} lacks the majority of Raft's voters");
    let draft = Draft::new(Finding::VOTERS_ELSEWHERE, Level::Warning, clause)
        .why("Without the other region, no node could restart and the ring could not change.")
        .advise(format!(
            "The leader moves the votes within seconds, once all voters and the nodes of \
             {primary} are up."
        ));
    Some(draft.remedy("wait until the votes have moved"))
}

/// A region with fewer nodes than replicas.
pub(super) fn too_few_nodes(cluster: &Cluster) -> Option<Draft> {
    let holders = holders_by_region(cluster);
    let wanted = cluster.view.rings.current.config.regions.replicas.iter();
    let mut counts = wanted.map(|(name, n)| (name, *n, *holders.get(&**name).unwrap_or(&0)));
    let (name, n, holders) = counts.find(|(_, n, holders)| *holders < usize::from(*n))?;
    let clause = format!("keys have {holders} of {n} replicas in region {name}");
    let draft = Draft::new("too_few_nodes", Level::Warning, clause).why(format!(
        "N is {n} in {name}, and fewer nodes hold data there."
    ));
    let text = format!("Start more nodes with --region {name} and add them:");
    Some(draft.solve(text, "join NEW --wait"))
}

/// The current N, raised to `total` in the regions that have nodes to spare.
pub(super) fn raised(cluster: &Cluster, total: usize) -> Replication {
    let holders = holders_by_region(cluster);
    let mut counts = cluster.view.rings.current.config.regions.replicas.clone();
    let mut missing = total.saturating_sub(counts.values().map(|n| usize::from(*n)).sum());
    for (name, n) in &mut counts {
        let there = holders.get(&**name).copied().unwrap_or(0);
        let more = there.saturating_sub(usize::from(*n)).min(missing);
        (*n, missing) = (*n + more as u8, missing - more);
    }
    Replication::ByRegion(counts)
}

fn holders_by_region<'a>(cluster: &Cluster<'a>) -> BTreeMap<&'a str, usize> {
    let mut holders = BTreeMap::new();
    for node in cluster.those(|node| node.holds_data) {
        *holders.entry(node.region).or_default() += 1;
    }
    holders
}
