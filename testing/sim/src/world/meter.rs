//! Counts what the nodes of a measured run send each other on data connections: requests, hints,
//! anti-entropy and pings. Gossip and Raft are not counted.

use std::collections::BTreeMap;

use bytes::BytesMut;
use mds_node::wire::{Batch, Message, decode, next_frame};

use crate::world::network::{ConnId, Side};

/// Traffic between nodes.
#[derive(Clone, Default, Debug)]
pub(crate) struct Load {
    /// For each machine, up to the last that has got any. Each entry of a batch counts as one.
    pub(crate) messages_to: Vec<usize>,
    pub(crate) bytes: usize,
}

impl Load {
    /// What was added after an earlier count.
    pub(crate) fn since(&self, earlier: &Load) -> Load {
        let mut added = self.clone();
        added.bytes -= earlier.bytes;
        for (messages, before) in added.messages_to.iter_mut().zip(&earlier.messages_to) {
            *messages -= before;
        }
        added
    }
}

/// The traffic since the run began.
#[derive(Default)]
pub(crate) struct Meter {
    pub(crate) load: Load,
    /// For each direction of a connection, the beginning of one frame of which more is to come.
    rests: BTreeMap<(ConnId, Side), BytesMut>,
}

impl Meter {
    /// A node writes to a stream that leads to the machine `to`.
    pub(crate) fn wrote(&mut self, stream: (ConnId, Side), to: usize, bytes: &[u8]) {
        let load = &mut self.load;
        load.bytes += bytes.len();
        if load.messages_to.len() <= to {
            load.messages_to.resize(to + 1, 0);
        }
        let mut rest = self.rests.remove(&stream).unwrap_or_default();
        rest.extend_from_slice(bytes);
        while let Ok(Some(frame)) = next_frame(&mut rest) {
            let is_batch = frame.first() == Some(&Batch::KIND);
            load.messages_to[to] += match is_batch.then(|| decode(frame)) {
                Some(Ok(Some(Message::Batch(batch)))) => batch.into_entries().count(),
                _ => 1,
            };
        }
        if !rest.is_empty() {
            self.rests.insert(stream, rest);
        }
    }
}
