//! Findings about the consistency of the replicas of databases.

use std::collections::BTreeSet;

use super::Draft;
use crate::cluster::{Cluster, Node};
use crate::databases::{database_names, databases_after_loss};
use crate::health::Level;
use crate::words::{capital, counted, duration, subject};

/// Replicas that merge missed batches in order.
pub(super) fn lagging(cluster: &Cluster) -> Option<Draft> {
    let nodes = cluster.reporting(|report| report.lagging > 0);
    let reports = || nodes.iter().filter_map(|node| node.report());
    let lag = duration(reports().map(|report| report.database_lag_ms).max()?);
    let databases = counted(reports().map(|report| report.lagging).max()?, "database");
    let clause = format!("{} {lag} behind", subject(&nodes, "is", "are up to"));
    // In the middle of an import, for example, the order is not enough.
    let consequence = if inconsistent_at(&nodes).is_empty() {
        ", so it is stale but consistent"
    } else {
        ""
    };
    let why = format!(
        "This affects up to {databases} per node. Such a replica merges the writes that it has \
         missed in their order{consequence}."
    );
    let draft = Draft::new("lagging", Level::Warning, clause).about(&nodes);
    let draft = draft.why(why).advise("Wait before you stop another node.");
    Some(draft.remedy("wait before you stop another node"))
}

/// The databases of which one of these nodes holds an inconsistent replica.
pub(super) fn inconsistent_at(nodes: &[&Node]) -> Vec<u8> {
    let reports = nodes.iter().filter_map(|node| node.report());
    let replicas = reports.flat_map(|report| &report.databases);
    let inconsistent = replicas.filter(|replica| !replica.consistent);
    let numbers: BTreeSet<u8> = inconsistent.map(|replica| replica.database).collect();
    numbers.into_iter().collect()
}

/// Databases that would be inconsistent if a lost majority did not return.
pub(super) fn inconsistent(cluster: &Cluster) -> Option<Draft> {
    let lacks_majority =
        !cluster.is_majority(cluster.voters_up()) || cluster.quorums.partitions.unavailable > 0;
    let down = cluster.those(|node| node.holds_data && node.is_down());
    if !lacks_majority || down.is_empty() {
        return None;
    }
    let survivors = cluster.those(|node| node.holds_data && !node.is_down());
    let reports: Vec<_> = survivors.iter().map(|node| node.report()).collect();
    let outlooks = databases_after_loss(&reports, cluster.view.databases).into_iter();
    let inconsistent = outlooks.filter(|outlook| !outlook.consistent);
    let numbers: Vec<u8> = inconsistent.map(|outlook| outlook.database).collect();
    if numbers.is_empty() {
        return None;
    }
    let names = database_names(&numbers);
    let clause = format!("{names} may be inconsistent without the nodes that are down");
    let why = format!(
        "{} may hold only a part of a transaction, or a damaged collection: a running replica has \
         skipped writes, or cannot show that it has not.",
        capital(&names)
    );
    let advice = "Recover a node that is down if you can. Otherwise run `reform` or \
         `remove --force` with `--allow-inconsistent`, and restore these databases from a backup.";
    let draft = Draft::new("inconsistent_databases", Level::Warning, clause);
    Some(draft.why(why).advise(advice))
}
