//! The data of old releases: nodes below the floor, and databases from before the sequencer.

use mds_cluster::MemberState;
use mds_storage::store::Purpose;
use mds_types::{Body, FeatureLevel, Record, TopologyVersion};

use super::*;
use crate::api::FRONT_HTTP;
use crate::paxos::Sender;

impl Trio {
    /// These replicas store a plain write of this moment.
    pub(super) fn store_as_old_release(
        &mut self,
        nodes: &[u64],
        key: Bytes,
        body: Body,
        expires_at_ms: Option<u64>,
    ) {
        let version = Version {
            hlc: Hlc::from_physical_us(self.now.wall_us),
            node: id(1),
        };
        let record = Record {
            key,
            version,
            epoch: Epoch(1),
            expires_at_ms,
            body,
        };
        for node in nodes {
            let store = self.node(*node).io.store();
            store
                .merge_for(&[(Purpose::Write, record.clone())])
                .unwrap();
        }
    }

    /// Begins a Paxos round for a command. Nobody waits for its reply.
    pub(super) fn propose_as_old_release(&mut self, node: u64, op: Op) {
        let Op::Update { keys, program } = op else {
            panic!("{op:?}");
        };
        let now = self.time();
        let tag = Tag {
            front: FRONT_HTTP,
            id: now.mono_ns,
        };
        let Node { core, layers } = &mut self.node(node).core;
        let deadline_ns = now.mono_ns + core.config.timeout_ns(None);
        let sender = Sender::with_quorum(None);
        let submitted = layers.with_proposer(core, now, |proposer, cx| {
            proposer.submit_for_client(cx, keys, &program, tag, sender, deadline_ns)
        });
        submitted.unwrap();
    }
}

#[test]
fn below_the_floor_a_node_acknowledges_the_ring_and_does_not_enable_paxos() {
    let mut trio = Trio::of(3, |me| {
        let mut view = ClusterView::clone(&view_of(me));
        view.level = FeatureLevel::default();
        view.standing = MemberState::AwaitingUpgrade;
        Arc::new(view)
    });
    trio.pass_ms(5_000);
    assert_eq!(trio.node(1).io.ledger().acked, TopologyVersion(1));
    assert!(!trio.node(1).io.store().is_acceptor());
}
