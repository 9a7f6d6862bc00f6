//! The regions of a cluster: their nodes, distances and lags, and what the loss of each would stop.
//!
//! A loss is not derived from N. The quorums of every partition are counted again without the
//! region's nodes, so the answer also holds for a plain N, during a ring change, and while other
//! nodes are down.

use std::collections::{BTreeMap, BTreeSet};

use mds_types::Quorum;

use crate::cluster::{Cluster, Node};
use crate::health::{DataLoss, Operation, RegionHealth, RegionLag, RegionLoss};
use crate::layout::{Layout, Service};

/// All regions, ordered by name. None if regions play no part in this cluster.
pub(crate) fn of(cluster: &Cluster, layout: &Layout, now_ms: u64) -> Vec<RegionHealth> {
    let members = cluster.those(Node::is_in_service);
    let mut names: BTreeSet<&str> = members.iter().map(|node| node.region).collect();
    names.remove("");
    if cluster.view.config.is_none() || (names.len() < 2 && !cluster.is_placed_by_region()) {
        return Vec::new();
    }
    let mut round_trips = round_trips_ms(cluster);
    let region = |name: &str| {
        let nodes = cluster.in_region(name);
        let voters = nodes.iter().filter(|node| node.is_voter).count();
        let share = layout.share(|id| nodes.iter().any(|node| node.id == id));
        let (stops, continues) = operations_without(cluster, layout, name);
        RegionHealth {
            name: name.to_owned(),
            nodes: nodes.iter().map(|node| node.id.to_string()).collect(),
            nodes_down: nodes.iter().filter(|node| node.is_down()).count() as u32,
            replicas: share.0 as u32,
            voters: voters as u32,
            has_raft_majority: cluster.is_majority(voters),
            round_trips_ms: round_trips.remove(name).unwrap_or_default(),
            lag: lag(cluster, name, &nodes, share.0, now_ms),
            if_lost: RegionLoss {
                stops,
                continues,
                loses: data_loss(cluster, share),
            },
        }
    };
    names.into_iter().map(region).collect()
}

/// The median round trip from each region to each other one. Both sides' measurements count.
fn round_trips_ms<'a>(cluster: &Cluster<'a>) -> BTreeMap<&'a str, BTreeMap<String, u64>> {
    let mut measured = BTreeMap::<(&str, &str), Vec<u64>>::new();
    for from in cluster.reporting(|_| true) {
        for (to, ms) in from.report().into_iter().flat_map(|it| &it.round_trips_ms) {
            let (here, there) = (from.region, cluster.node(*to).map_or("", |to| to.region));
            if here != there && !here.is_empty() && !there.is_empty() {
                measured.entry((here, there)).or_default().push(*ms);
                measured.entry((there, here)).or_default().push(*ms);
            }
        }
    }
    let mut medians = BTreeMap::<&str, BTreeMap<String, u64>>::new();
    for ((here, there), mut all) in measured {
        all.sort_unstable();
        let from_here = medians.entry(here).or_default();
        from_here.insert(there.to_owned(), all[all.len() / 2]);
    }
    medians
}

fn lag(cluster: &Cluster, name: &str, nodes: &[&Node], replicas: usize, now_ms: u64) -> RegionLag {
    let others = cluster.nodes.iter().filter(|node| node.region != name);
    let hints = others.filter_map(Node::report).flat_map(|it| &it.hints);
    let hints = hints.filter(|(target, _)| nodes.iter().any(|node| node.id == *target));
    let reports = nodes.iter().filter_map(|node| node.report());
    RegionLag {
        behind_ms: behind_ms(cluster, name, nodes, replicas, now_ms),
        hints: hints.map(|(_, count)| *count).fold(0, u64::saturating_add),
        unverified_epochs: reports.map(|it| it.lag_epochs).max().unwrap_or(0),
        unreachable_since_ms: unreachable_since_ms(nodes),
    }
}

/// Since when all of these nodes are down, if that is known.
fn unreachable_since_ms(nodes: &[&Node]) -> Option<u64> {
    let since: Option<Vec<u64>> = nodes.iter().map(|node| node.down_since_ms()).collect();
    since?.into_iter().max()
}

/// The age of the oldest write that a region with this number of replicas may lack.
fn behind_ms(
    cluster: &Cluster,
    name: &str,
    nodes: &[&Node],
    replicas: usize,
    now_ms: u64,
) -> Option<u64> {
    let age_ms = |since_ms: u64| now_ms.saturating_sub(since_ms);
    let cut_off_ms = |nodes: &[&Node]| unreachable_since_ms(nodes).map(age_ms);
    let is_vague = |node: &&Node| match node.report() {
        Some(report) => report.gaps > 0 || node.partitions_missing > 0,
        None => !node.is_down(),
    };
    if !nodes.iter().any(|node| node.holds_data) || nodes.iter().any(is_vague) {
        return None;
    }
    let mut down = nodes.to_vec();
    down.retain(|node| node.is_down());
    // Some keys have all their replicas on the nodes that are down.
    let is_cut_off = down.len() >= replicas.clamp(1, nodes.len());
    let is_needed = |node: &Node| is_cut_off || !node.is_down();
    let is_here = |id| nodes.iter().any(|node| node.id == id && is_needed(node));
    let others = cluster.nodes.iter().filter(|node| node.region != name);
    let senders = others.filter_map(Node::report);
    let senders = senders.filter(|report| report.hints.iter().any(|(to, _)| is_here(*to)));
    let oldest_ms = senders.map(|report| report.hints_oldest_ms);
    // On a saturated link nodes are down again and again, so only their hints show the whole lag.
    let hints_ms = oldest_ms.filter(|ms| *ms > 0).map(age_ms).max();
    let mut lags_ms = vec![hints_ms.unwrap_or(0)];
    if is_cut_off {
        lags_ms.push(cut_off_ms(&down).or(hints_ms)?);
    }
    // A primary region that cannot be reached may still take writes.
    if let Some(primary) = cluster.view.rings.current.config.regions.primary() {
        let primary = cluster.in_region(primary);
        if primary.iter().all(|node| node.is_down()) {
            lags_ms.push(cut_off_ms(&primary)?);
        }
    }
    let reports = nodes.iter().filter_map(|node| node.report());
    lags_ms.extend(reports.map(|report| report.database_lag_ms));
    lags_ms.into_iter().max()
}

/// What stops without a region's nodes, and what continues.
fn operations_without(
    cluster: &Cluster,
    layout: &Layout,
    name: &str,
) -> (BTreeSet<Operation>, BTreeSet<Operation>) {
    let services = cluster.nodes.iter().map(|node| match node.region == name {
        true => (node.id, Service::default()),
        false => (node.id, node.service(cluster.view)),
    });
    let mut failing = layout.failing(&cluster.view.rings, &services.collect::<Vec<_>>());
    let voters = cluster.those(|node| node.is_voter && !node.is_down() && node.region != name);
    if !cluster.is_majority(voters.len()) {
        failing.insert(Operation::Raft);
    }
    // With a plain N, `local` and `each` are other names for a majority.
    let is_offered = |it: &Operation| {
        cluster.is_placed_by_region() || !matches!(it, Operation::Local | Operation::Each)
    };
    let offered = Operation::ALL.into_iter().filter(is_offered);
    offered.partition(|operation| failing.contains(operation))
}

/// `there` of a key's `all` replicas are in the region.
fn data_loss(cluster: &Cluster, (there, all): (usize, usize)) -> DataLoss {
    let config = &cluster.view.rings.current.config;
    let is_quorum = match config.w() {
        Quorum::Count(w) => there >= usize::from(w),
        Quorum::Local => true,
        Quorum::Each => false,
    };
    match there {
        0 => DataLoss::Nothing,
        _ if there == all => DataLoss::Keys,
        _ if is_quorum => DataLoss::RecentWrites,
        _ => DataLoss::Nothing,
    }
}
