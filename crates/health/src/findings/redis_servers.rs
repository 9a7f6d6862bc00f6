//! The findings about Redis Sentinels and refused replicas that take a node for their master.

use std::collections::{BTreeMap, BTreeSet};

use super::Draft;
use crate::LinkState;
use crate::cluster::Cluster;
use crate::health::Level;
use crate::words::list;

pub(super) fn sentinels(cluster: &Cluster) -> Option<Draft> {
    let reports = cluster.nodes.iter().filter_map(|node| node.report());
    let hosts = BTreeSet::from_iter(reports.flat_map(|report| report.redis_sentinels.clone()));
    if hosts.is_empty() {
        return None;
    }
    let hosts = list(Vec::from_iter(hosts), "and");
    let clause = format!("a node is monitored by Redis Sentinel on {hosts}");
    let draft = Draft::new("redis_sentinel", Level::Warning, clause)
        .why(
            "While that node is down, Sentinel promotes a Redis replica, and it cannot demote the \
             node later. Both then accept writes.",
        )
        .remedy("stop Sentinel")
        .advise("Stop each Sentinel, or send it SENTINEL REMOVE with the master's name.")
        .advise("Point Sentinel clients at the nodes, which answer as Sentinels themselves.");
    Some(draft)
}

pub(super) fn refused_replicas(cluster: &Cluster) -> Option<Draft> {
    let reports = cluster.nodes.iter().filter_map(|node| node.report());
    let mut refused = BTreeMap::new();
    for report in reports.clone() {
        refused.extend(report.refused_replicas.clone());
    }
    // A refusal is shown for some seconds, in which another node may have admitted the replica.
    for replica in reports.filter_map(|report| report.redis_replica.as_ref()) {
        if matches!(replica.state, LinkState::Online(_)) {
            refused.remove(&replica.address);
        }
    }
    if refused.is_empty() {
        return None;
    }
    let reasons = refused
        .iter()
        .map(|(address, why)| format!("{address}: {why}."));
    let reasons = Vec::from_iter(reasons).join(" ");
    let addresses = list(Vec::from_iter(refused.into_keys()), "and");
    let clause = format!("the Redis at {addresses} is refused as a replica");
    let draft = Draft::new("redis_replica_refused", Level::Warning, clause)
        .why(reasons)
        .advise("Decide whether you need its data. Until then, its clients read no new writes.");
    Some(draft)
}
