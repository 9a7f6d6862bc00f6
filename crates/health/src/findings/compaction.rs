//! Findings about storage engines that do not give their space back.

use mds_units::size_text;

use super::Draft;
use crate::cluster::{Cluster, Node};
use crate::health::Level;
use crate::words::{list, names};

/// Nodes whose compaction has not been able to run for a minute.
pub(super) fn stalled(cluster: &Cluster) -> Option<Draft> {
    let nodes = cluster.reporting(|report| report.compaction.has_lasting_stall);
    let clause = format!("compaction is stalled on {}", names(&nodes));
    (!nodes.is_empty()).then(|| {
        Draft::new("compaction_stalled", Level::Warning, clause)
            .about(&nodes)
            .why(
                "It lacks disk space, or has met a damaged file. Until it goes on, overwritten and \
                 deleted values keep their space, and reads get slower.",
            )
            .command("Check the free space, and what snapshots hold:", "disk")
            .advise("If the disk is full, enlarge it or remove the files of other programs.")
            .advise("Otherwise look for damage in the node's log, and check its disk.")
            .remedy("check the free space and the log")
    })
}

/// Nodes whose garbage or compaction debt keeps growing, unless a stall explains that.
pub(super) fn behind(cluster: &Cluster) -> Option<Draft> {
    let nodes = cluster
        .reporting(|report| report.compaction.is_behind() && !report.compaction.has_lasting_stall);
    let clause = format!("compaction is falling behind on {}", names(&nodes));
    let sizes = nodes.iter().flat_map(|node| growing_sizes(node));
    let why = format!(
        "The backlog has grown for at least half an hour, to {}. If this goes on, the disk fills \
         up and reads get slower.",
        list(sizes.collect(), "and")
    );
    (!nodes.is_empty()).then(|| {
        Draft::new("compaction_behind", Level::Warning, clause)
            .about(&nodes)
            .why(why)
            .command("Check how much space is left:", "disk")
            .advise("Write less, or give the node a faster disk or more CPU time.")
            .remedy("write less, or use a faster disk")
    })
}

fn growing_sizes(node: &Node) -> Vec<String> {
    let Some(report) = node.report() else {
        return Vec::new();
    };
    let sizes = [
        (report.compaction.growing_garbage_bytes, "garbage"),
        (report.compaction.growing_debt_bytes, "compaction debt"),
    ];
    sizes
        .into_iter()
        .filter_map(|(bytes, what)| {
            Some(format!("{} of {what} on {}", size_text(bytes?), node.label))
        })
        .collect()
}
