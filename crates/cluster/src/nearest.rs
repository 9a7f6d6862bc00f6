//! The nodes for a client, nearest first, as a pure function.
//!
//! A client is taken to be in the region of the node that it has asked. Slot maps, `CLUSTER NODES`,
//! Sentinel and the configuration of HAProxy all come from this order.

use std::collections::BTreeMap;
use std::time::Duration;

/// A node that a client might be sent to.
#[derive(Clone, Copy, Debug)]
pub struct Candidate<'a, T> {
    /// The node, in the caller's terms.
    pub node: T,
    /// Its region. Empty if it has none.
    pub region: &'a str,
    /// Its round trip from the client's region, if that is known.
    pub round_trip: Option<Duration>,
}

/// The nodes for one client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClientNodes<T> {
    nodes: Vec<T>,
    /// So many of the first are in the client's region.
    local_count: usize,
    /// N gives the client's region replicas of its own.
    has_replicas: bool,
}

/// Orders the nodes for a client in the region `home`: that region first, and then the others by
/// their round trips. Equal nodes keep their order. `replicas` is N by region, if it names any.
pub fn nodes_for_client<'a, T>(
    home: &str,
    replicas: &BTreeMap<String, u8>,
    candidates: impl IntoIterator<Item = Candidate<'a, T>>,
) -> ClientNodes<T> {
    let mut candidates = Vec::from_iter(candidates);
    let is_local = |candidate: &&Candidate<'a, T>| candidate.region == home;
    let local_count = candidates.iter().filter(is_local).count();
    candidates.sort_by_key(|candidate| {
        (candidate.region != home).then(|| candidate.round_trip.unwrap_or(Duration::MAX))
    });
    ClientNodes {
        nodes: candidates
            .into_iter()
            .map(|candidate| candidate.node)
            .collect(),
        local_count,
        has_replicas: replicas.contains_key(home),
    }
}

impl<T> ClientNodes<T> {
    /// All of them, nearest first.
    pub fn all(&self) -> &[T] {
        &self.nodes
    }

    /// Those of the client's region.
    pub fn local(&self) -> &[T] {
        &self.nodes[..self.local_count]
    }

    /// Those that a Cluster client may hear of. It takes its slot map from any node that it knows,
    /// and `local` holds only while it stays in one region. So if its region has replicas, it hears
    /// of no other.
    pub fn for_cluster_client(&self) -> &[T] {
        if self.has_replicas {
            self.local()
        } else {
            self.all()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen_from(home: &str, regions_with_replicas: &[&str]) -> ClientNodes<u8> {
        let replicas = regions_with_replicas.iter();
        let replicas = replicas.map(|region| ((*region).to_owned(), 2)).collect();
        let nodes = [
            (1, "au", None),
            (2, "asia", Some(220)),
            (3, "us", Some(2)),
            (4, "eu", Some(70)),
            (5, "us", Some(1)),
        ];
        let candidates = nodes.map(|(node, region, ms)| Candidate {
            node,
            region,
            round_trip: ms.map(Duration::from_millis),
        });
        nodes_for_client(home, &replicas, candidates)
    }

    #[test]
    fn the_own_region_keeps_its_order_and_the_others_follow_by_distance() {
        let nodes = seen_from("us", &["us", "eu"]);
        assert_eq!(nodes.all(), [3, 5, 4, 2, 1]);
        assert_eq!(nodes.local(), [3, 5]);
    }

    #[test]
    fn a_cluster_client_hears_of_other_regions_only_if_its_own_has_no_replicas() {
        assert_eq!(seen_from("us", &["us", "eu"]).for_cluster_client(), [3, 5]);
        assert_eq!(seen_from("us", &["eu"]).for_cluster_client().len(), 5);
        assert_eq!(seen_from("us", &[]).for_cluster_client().len(), 5);
    }
}
