//! What the tests of this folder look at.

use std::sync::Arc;

use mds_cluster::{ClusterView, MemberStage, MemberState, MemberView, PeerView};
use mds_types::{
    ClusterConfig, ClusterId, IncarnationId, MemberInfo, NodeId, Topology, TopologyMember,
    TopologyVersion,
};

/// Three members, all alive and on the ring, seen from the first.
pub(crate) fn three_members() -> ClusterView {
    let info = |number: u64| MemberInfo {
        name: format!("node-{number}"),
        ..MemberInfo::default()
    };
    let mut view = ClusterView::unborn(NodeId(1), info(1), 1);
    view.standing = MemberState::Active;
    view.cluster = ClusterId(7);
    view.config = Some(ClusterConfig::default());
    let ringed = (1..=3).map(|number| TopologyMember {
        node: NodeId(number),
        region: String::new(),
        zone: "default".to_owned(),
        weight: 100,
        placed_as: None,
    });
    view.topology = Arc::new(Topology {
        version: TopologyVersion(1),
        members: ringed.collect(),
    });
    for number in 1..=3u64 {
        let member = MemberView {
            incarnation: IncarnationId(number.into()),
            boot: 1,
            boot_nonce: number,
            info: info(number),
            stage: MemberStage::Active,
        };
        view.members.insert(NodeId(number), member);
        if number > 1 {
            let peer = PeerView {
                alive: true,
                boot: 1,
                cluster: view.cluster,
                info: info(number),
            };
            view.peers.insert(NodeId(number), peer);
        }
    }
    view
}
