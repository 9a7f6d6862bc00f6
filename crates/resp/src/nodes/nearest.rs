//! The nodes for the clients of this node, nearest first.

use std::collections::BTreeSet;

use mds_cluster::nearest::{Candidate, ClientNodes, nodes_for_client};
use mds_node::api::Submit;
use mds_types::NodeId;

/// This node comes first, and then its successors by ID. So the nodes of a region differ in their
/// second choice, which spreads the clients.
pub(crate) fn client_nodes(core: &dyn Submit) -> ClientNodes<NodeId> {
    let view = core.view();
    let mut known = BTreeSet::from([view.me]);
    known.extend(view.members.keys());
    known.extend(view.topology.members.iter().map(|member| member.node));
    let in_turn = known.range(view.me..).chain(known.range(..view.me));
    let candidates = in_turn.map(|&node| Candidate {
        node,
        region: view.region_of(node),
        round_trip: core.serves(node).then(|| core.distance(node)),
    });
    let replicas = &view.rings.current.config.regions.replicas;
    nodes_for_client(view.region_of(view.me), replicas, candidates)
}
