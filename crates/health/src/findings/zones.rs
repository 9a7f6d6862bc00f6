//! Findings about the zones of the ring.

use super::Draft;
use crate::cluster::{Cluster, Node};
use crate::health::Level;
use crate::words::{names, subject};
use crate::zones::SmallZone;

/// Members whose setting `zone` contradicts the ring, so that one zone has several replicas.
pub(super) fn setting_differs(cluster: &Cluster) -> Option<Draft> {
    if cluster.crowded_partitions == 0 || cluster.is_changing() {
        return None;
    }
    let ring = &cluster.view.rings.current;
    let differs = |node: &Node| {
        let both = ring
            .topology
            .member(node.id)
            .zip(cluster.view.info(node.id));
        both.is_some_and(|(member, info)| member.zone != info.zone)
    };
    let nodes = cluster.those(differs);
    let clause = format!(
        "{} another zone than the ring",
        subject(&nodes, "names", "name")
    );
    let draft = Draft::new("zone_differs", Level::Warning, clause)
        .about(&nodes)
        .why(format!(
            "The replicas follow the ring, so {} of {} partitions have several in one zone.",
            cluster.crowded_partitions, ring.config.partition_count
        ));
    Some(draft.solve(
        "When all nodes run with their zones, move the replicas:",
        "rezone --wait",
    ))
}

/// A zone that has a replica of every partition, and far too little weight for that.
pub(super) fn too_small(cluster: &Cluster) -> Option<Draft> {
    let zone = SmallZone::of(&cluster.view.rings.current).filter(|_| !cluster.is_changing())?;
    let nodes = cluster.those(|node| zone.nodes.contains(&node.id));
    let clause = format!(
        "zone {} stores {:.1} times its share",
        zone.label, zone.overload
    );
    let draft = Draft::new("zone_too_small", Level::Note, clause)
        .about(&nodes)
        .why(format!(
            "Each zone has a replica of every partition, and this one has only {}.",
            names(&nodes)
        ))
        .advise(
            "Add nodes to that zone. If it is misspelt, correct it and run `mydatastore rezone`.",
        );
    Some(draft)
}
