//! The zones of a ring: what the loss of each would stop, and whether one is too small.

use std::collections::{BTreeMap, BTreeSet};

use mds_types::{NodeId, Ring, TopologyMember};

use crate::cluster::{Cluster, Node};
use crate::health::{Restart, RestartAnswer, ZoneHealth};
use crate::layout::Layout;

/// A zone is too small if its nodes store so many times their share by weight.
const OVERLOAD_MIN: u64 = 2;

/// What people call a zone: its name, after that of its region if it has one.
pub fn zone_label(region: &str, zone: &str) -> String {
    if region.is_empty() {
        zone.to_owned()
    } else {
        format!("{region}/{zone}")
    }
}

/// All zones, ordered by their labels. None if there is only one. A node counts in the zone of its
/// setting, because that is where it fails, whatever the ring says.
pub(crate) fn of(cluster: &Cluster, layout: &Layout, restarts: &[Restart]) -> Vec<ZoneHealth> {
    let view = cluster.view;
    let site = |node: &Node| {
        let info = view.info(node.id).filter(|_| node.is_in_service())?;
        Some((info.region.as_str(), info.zone.as_str()))
    };
    let mut all = cluster.nodes.iter().filter_map(site);
    let first = all.next();
    if view.config.is_none() || all.all(|other| Some(other) == first) {
        return Vec::new();
    }
    let services = Vec::from_iter(
        cluster
            .nodes
            .iter()
            .map(|node| (node.id, node.service(view))),
    );
    let needed = layout.needed_groups(&view.rings, &services, |node| site(&cluster.nodes[node]));
    let mut zones = BTreeMap::<_, Vec<(&Node, &Restart)>>::new();
    for (node, restart) in cluster.nodes.iter().zip(restarts) {
        if let Some(site) = site(node) {
            zones.entry(site).or_default().push((node, restart));
        }
    }
    let health = |((region, zone), nodes): ((&str, &str), Vec<(&Node, &Restart)>)| {
        let voters = nodes
            .iter()
            .filter(|(node, _)| node.is_voter && !node.is_down());
        let is_needed_by_requests = needed.contains(&Some((region, zone)));
        let is_needed_by_raft = !cluster.is_majority(cluster.voters_up() - voters.count());
        let refusal = if is_needed_by_requests {
            Some("partitions would have no quorum")
        } else {
            is_needed_by_raft.then_some("Raft would have no majority")
        };
        ZoneHealth {
            name: zone_label(region, zone),
            nodes: nodes.iter().map(|(node, _)| node.id.to_string()).collect(),
            is_needed_by_requests,
            is_needed_by_raft,
            restart: restart_of_all(nodes.iter().map(|(_, restart)| *restart), refusal),
        }
    };
    zones.into_iter().map(health).collect()
}

/// Whether several nodes may be restarted together. `refusal` is what counting the quorums proves.
fn restart_of_all<'a>(
    restarts: impl Iterator<Item = &'a Restart> + Clone,
    refusal: Option<&str>,
) -> Restart {
    let mut running = restarts
        .clone()
        .filter(|restart| restart.answer != RestartAnswer::Down);
    if let Some(reason) = refusal.filter(|_| running.clone().next().is_some()) {
        let is_settled = |one: &Restart| one.answer == RestartAnswer::Yes || one.unavoidable;
        return Restart {
            answer: RestartAnswer::No,
            reason: reason.to_owned(),
            unavoidable: restarts.clone().all(is_settled),
        };
    }
    let waiting = running
        .clone()
        .find(|restart| restart.answer != RestartAnswer::Yes);
    waiting.or(running.next()).cloned().unwrap_or(Restart {
        answer: RestartAnswer::Down,
        reason: String::new(),
        unavoidable: false,
    })
}

/// A zone that has a replica of every partition, and far too little weight for that.
pub(crate) struct SmallZone {
    pub(crate) label: String,
    pub(crate) nodes: BTreeSet<NodeId>,
    /// What its nodes store, to their share by weight.
    pub(crate) overload: f64,
    /// The least weight that it lacks.
    pub(crate) missing_weight: u64,
}

impl SmallZone {
    pub(crate) fn of(ring: &Ring) -> Option<SmallZone> {
        let holders = ring
            .topology
            .members
            .iter()
            .filter(|member| member.weight > 0);
        let site = |member: &TopologyMember| zone_label(&member.region, &member.zone);
        let n = u64::from(ring.config.replicas);
        if holders.clone().count() as u64 <= n || !ring.config.regions.is_empty() {
            return None;
        }
        let mut weights = BTreeMap::<(&str, &str), u64>::new();
        for member in holders.clone() {
            *weights.entry((&member.region, &member.zone)).or_default() += u64::from(member.weight);
        }
        let total: u64 = weights.values().sum();
        let (&(region, zone), weight) = weights.iter().min_by_key(|(_, weight)| **weight)?;
        let excess = total.checked_sub(OVERLOAD_MIN * n * weight)?;
        if weights.len() as u64 > n {
            return None;
        }
        let label = zone_label(region, zone);
        let nodes = holders.filter(|member| site(member) == label);
        Some(SmallZone {
            nodes: nodes.map(|member| member.node).collect(),
            overload: total as f64 / (n * weight) as f64,
            missing_weight: excess / (OVERLOAD_MIN * n - 1) + 1,
            label,
        })
    }
}
