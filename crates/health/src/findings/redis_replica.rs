//! The finding about a Redis or Valkey that follows the cluster as a replica.

use super::Draft;
use crate::cluster::{Cluster, Node};
use crate::health::Level;
use crate::report::{LinkState, RedisReplica};
use crate::words::duration;

/// A longer lag is a warning.
const LAG_MS_MAX: u64 = 10_000;

/// A replica may have come back through another node, so the best link counts.
pub(super) fn link(cluster: &Cluster) -> Option<Draft> {
    let links = cluster.nodes.iter().filter_map(|node: &Node| {
        let replica = node.report()?.redis_replica.as_ref()?;
        Some((node, replica))
    });
    let (node, RedisReplica { address, state }) = links.min_by_key(|(_, link)| &link.state)?;
    let name = &node.label;
    let replica = format!("the Redis replica at {address}");
    let draft = match state {
        LinkState::Online(lag_ms) if *lag_ms <= LAG_MS_MAX => {
            let clause = format!("{replica} is {} behind", duration(*lag_ms));
            Draft::new("redis_replica", Level::Note, clause)
                .why(format!("It follows all databases through {name}."))
        }
        LinkState::Online(lag_ms) => {
            let clause = format!("{replica} is {} behind", duration(*lag_ms));
            Draft::new("redis_replica_lag", Level::Warning, clause)
                .why(format!(
                    "It takes its stream slowly or not at all, or {name} gets no snapshots."
                ))
                .remedy("check the replica")
                .advise("Check the replica, and the network to it.")
        }
        LinkState::Copying => {
            let clause = format!("{replica} is getting its full copy");
            Draft::new("redis_replica", Level::Note, clause)
                .why(format!("It then follows all databases through {name}."))
        }
        LinkState::Failed(why) => {
            let clause = format!("the link to {replica} has failed");
            Draft::new("redis_replica_failed", Level::Warning, clause)
                .why(format!("The cause, as {name} reports it: {why}."))
                .remedy("remove the cause")
                .advise("Remove the cause. The replica then gets a new full copy by itself.")
        }
        LinkState::Closed => {
            let clause = format!("{replica} no longer follows");
            Draft::new("redis_replica_gone", Level::Note, clause).why(format!(
                "Its link to {name} has ended within the last hour."
            ))
        }
    };
    Some(draft)
}
