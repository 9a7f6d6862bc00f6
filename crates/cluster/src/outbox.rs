//! What the control part has to say to other nodes, until the turn ends.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use mds_raft::exec::lock;
use mds_raft::{Post, RaftRpc, Sender};
use mds_types::{ClusterId, NodeId};

use crate::wire::Body;

/// Messages that may wait to be sent. Beyond it new ones are dropped: whoever sent them says them
/// again.
const MESSAGES_MAX: usize = 4096;

/// A message to be sent.
#[derive(Clone, Debug)]
pub(crate) struct Outgoing {
    pub(crate) to: NodeId,
    /// Where to, if it is for the start of `to` that lives there and no other.
    pub(crate) addr: Option<String>,
    /// The cluster that `to` is part of, if that is another one than this node's.
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) body: Body,
}

/// What is to be sent.
#[derive(Clone, Default)]
pub(crate) struct Outbox(Arc<Mutex<Waiting>>);

#[derive(Default)]
struct Waiting {
    messages: VecDeque<Outgoing>,
    dropped: u64,
}

impl Outbox {
    /// Queues a message.
    pub(crate) fn send(&self, to: NodeId, body: Body) {
        self.push(Outgoing {
            to,
            addr: None,
            cluster: None,
            body,
        });
    }

    /// Queues a message for the start of a node that lives at an address. Gossip may know another
    /// one, of another start.
    pub(crate) fn send_to_start(&self, to: NodeId, addr: String, body: Body) {
        self.push(Outgoing {
            to,
            addr: Some(addr),
            cluster: None,
            body,
        });
    }

    /// Queues a message for a node of a former cluster, which takes it for one of its own.
    pub(crate) fn send_to_former(&self, to: NodeId, addr: String, cluster: ClusterId, body: Body) {
        self.push(Outgoing {
            to,
            addr: Some(addr),
            cluster: Some(cluster),
            body,
        });
    }

    pub(crate) fn push(&self, message: Outgoing) {
        let mut waiting = lock(&self.0);
        if waiting.messages.len() < MESSAGES_MAX {
            waiting.messages.push_back(message);
        } else {
            waiting.dropped += 1;
        }
    }

    /// Takes what is to be sent.
    pub(crate) fn take(&self) -> VecDeque<Outgoing> {
        std::mem::take(&mut lock(&self.0).messages)
    }

    /// Messages dropped because too many waited.
    pub(crate) fn dropped(&self) -> u64 {
        lock(&self.0).dropped
    }
}

impl Post for Outbox {
    fn ask(&self, to: NodeId, id: u64, rpc: RaftRpc) {
        self.send(to, Body::RaftRequest { id, rpc });
    }

    fn log_reverted(&self, to: NodeId, start: Sender, index: u64) {
        let Sender { boot, nonce, addr } = start;
        self.send_to_start(to, addr, Body::LogReverted { boot, nonce, index });
    }
}
