//! Writes a database as the releases before 0.3.0 did, which had no sequencer.

use mds_storage::store::Purpose;
use mds_types::{Body, Record};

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
