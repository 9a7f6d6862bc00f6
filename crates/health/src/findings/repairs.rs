//! Findings about damaged stores and their automatic repair.

use mds_cluster::state::{Obstacle, Repair, RepairStage};

use super::Draft;
use crate::cluster::{Cluster, Node};
use crate::health::Level;

/// One finding for each node whose store is damaged, or whose repair is not finished.
pub(super) fn of(cluster: &Cluster) -> Vec<Draft> {
    let open = &cluster.view.repairs.open;
    let finding = |node: &Node| {
        let draft = match open.get(&node.id) {
            Some(repair) => describe(cluster, node, repair),
            None if node.report()?.is_store_damaged => unrecorded(node),
            None => return None,
        };
        Some(draft.about(&[node]))
    };
    cluster.nodes.iter().filter_map(finding).collect()
}

/// Damage that only the node itself knows of.
fn unrecorded(node: &Node) -> Draft {
    let clause = format!("{} has a damaged store", node.label);
    Draft::new("repairing", Level::Warning, clause)
        .why("The repair starts after Raft has recorded the damage, which needs a leader.")
        .advise("Keep all other nodes running, and check this node's disk.")
        .remedy("keep the other nodes running")
}

fn describe(cluster: &Cluster, node: &Node, repair: &Repair) -> Draft {
    let (view, label) = (cluster.view, &node.label);
    let running = |why: &str| {
        let clause = format!("{label} is repairing its damaged store");
        Draft::new("repairing", Level::Warning, clause)
            .why(why)
            .advise("Keep all other nodes running until it ends, and check this node's disk.")
            .remedy("keep the other nodes running")
    };
    match (repair.stage, view.repair_obstacle(node.id)) {
        (RepairStage::Granted, _) => running("It restarts and copies what it can still read."),
        (RepairStage::Refilling, _) => {
            running("It copies the lost partitions, and needs all their other replicas for that.")
        }
        (RepairStage::Reported, None) => running("The repair starts when all nodes are up."),
        (RepairStage::Reported, Some(it)) if it.passes() => {
            running(&format!("The repair has not started, because {it}."))
        }
        (RepairStage::Reported, Some(obstacle)) => {
            let clause = format!("{label} has a damaged store that cannot be repaired");
            let draft = Draft::new("repair_refused", Level::Critical, clause).why(format!(
                "There is no automatic repair, because {obstacle}. Nothing has been discarded."
            ));
            match obstacle {
                Obstacle::OneCopy => draft
                    .advise(
                        "Keep its data directory, and restore a backup from before the damage \
                         into a new cluster. Without a backup, `mydatastore export --no-snapshot` \
                         may still save the keys.",
                    )
                    .remedy("restore a backup"),
                _ => draft
                    .advise("Stop it, keep its data directory, and start a node on a new disk.")
                    .solve(
                        "Then replace it:",
                        &format!("replace {} --with NEW --wait", node.argument),
                    ),
            }
        }
    }
}
