//! Messages that hold the cluster's state, which may be far longer than a control message.
//!
//! These are Raft's snapshot, and the reports and the plan of a forced new cluster. The sender
//! replaces a long one with an [`Offer`], and the receiver fetches it piece by piece. All three
//! are repeated until they are answered, and a repeated offer continues the transfer.
//!
//! **Invariants**
//!
//! 1. A transfer has one piece in flight, so heartbeats wait behind no more than that.
//! 2. A message is delivered only with the offered hash, and then passes the usual checks.
//! 3. One message is kept for each peer and direction, until it has been idle for [`IDLE_NS`].
//!    Equal outgoing messages share their memory, and incoming ones take [`BYTES_MAX`] together.
//! 4. Below [`FeatureLevel::FLOOR`], only a message that its receiver would drop is offered.

use std::collections::BTreeMap;

use bytes::Bytes;
use mds_raft::RaftRpc;
use mds_types::{ClusterId, FeatureLevel, NodeId};
use xxhash_rust::xxh3::xxh3_128;

use crate::outbox::Outgoing;
use crate::wire::{Body, CONTROL_MESSAGE_BYTES_MAX, Offer};

/// It takes 0.1 s at 10 Mbit/s.
const PIECE_BYTES: usize = 128 * 1024;

/// Twice what the most users with the longest rules need.
const BYTES_MAX: u64 = 128 * 1024 * 1024;

/// More than an envelope adds to its body.
const ENVELOPE_BYTES: usize = 1_024;

/// A repeated offer has a piece fetched again if that is so late.
const REFETCH_NS: u64 = 1_500_000_000;

const IDLE_NS: u64 = 10_000_000_000;

struct Offered {
    digest: u128,
    bytes: Bytes,
    cluster: Option<ClusterId>,
    used_ns: u64,
}

struct Fetching {
    offer: Offer,
    bytes: Vec<u8>,
    fetched_ns: u64,
}

/// What the receiver does next.
pub(super) enum Next {
    /// It sends this to the sender.
    Fetch(Body),
    Deliver(Body),
}

#[derive(Default)]
pub(super) struct Pieces {
    offered: BTreeMap<NodeId, Offered>,
    fetching: BTreeMap<NodeId, Fetching>,
}

/// Replaces the request ID of a message that holds the state. `None` for any other message.
fn swap_id(body: &mut Body, new: u64) -> Option<u64> {
    match body {
        Body::RaftRequest {
            id,
            rpc: RaftRpc::Snapshot { .. },
        }
        | Body::SurvivorSays { key: id, .. } => Some(std::mem::replace(id, new)),
        Body::SwitchCluster { .. } => Some(0),
        _ => None,
    }
}

impl Pieces {
    /// Replaces a long message with its offer.
    pub(super) fn offer(
        &mut self,
        message: &mut Outgoing,
        level: impl FnOnce() -> Option<FeatureLevel>,
        now_ns: u64,
    ) {
        let Some(id) = swap_id(&mut message.body, 0) else {
            return;
        };
        let whole_bytes_max = if level() >= Some(FeatureLevel::FLOOR) {
            PIECE_BYTES
        } else {
            CONTROL_MESSAGE_BYTES_MAX - ENVELOPE_BYTES
        };
        // The envelope's encoder reports a failure.
        let bytes = postcard::to_vec(&message.body).unwrap_or_default();
        if bytes.len() <= whole_bytes_max {
            swap_id(&mut message.body, id);
            return;
        }
        let digest = xxh3_128(&bytes);
        message.body = Body::Offer(Offer {
            id,
            digest,
            length: bytes.len() as u64,
        });
        let equal = self.offered.values().find(|other| other.digest == digest);
        let offered = Offered {
            digest,
            bytes: equal.map_or(bytes.into(), |equal| equal.bytes.clone()),
            cluster: message.cluster,
            used_ns: now_ns,
        };
        self.offered.insert(message.to, offered);
    }

    /// A piece of the message that was offered to this node.
    pub(super) fn piece(
        &mut self,
        to: NodeId,
        addr: String,
        digest: u128,
        offset: u64,
        now_ns: u64,
    ) -> Option<Outgoing> {
        let offered = self
            .offered
            .get_mut(&to)
            .filter(|offered| offered.digest == digest)?;
        offered.used_ns = now_ns;
        let rest = offered.bytes.get(usize::try_from(offset).ok()?..)?;
        let bytes = rest.chunks(PIECE_BYTES).next()?.to_vec();
        Some(Outgoing {
            to,
            addr: Some(addr),
            cluster: offered.cluster,
            body: Body::Piece {
                digest,
                offset,
                bytes,
            },
        })
    }

    pub(super) fn on_offer(&mut self, from: NodeId, offer: Offer, now_ns: u64) -> Option<Next> {
        if let Some(fetching) = self.fetching.get_mut(&from)
            && fetching.offer.digest == offer.digest
        {
            // A whole message is delivered again, because its earlier request may have timed out.
            fetching.offer.id = offer.id;
            let is_due = fetching.is_whole() || now_ns >= fetching.fetched_ns + REFETCH_NS;
            return is_due.then(|| fetching.next(now_ns))?;
        }
        self.fetching
            .retain(|node, other| *node != from && !other.is_whole());
        let taken: u64 = self.fetching.values().map(|other| other.offer.length).sum();
        if offer.length > BYTES_MAX - taken {
            return None;
        }
        let fetching = Fetching {
            offer,
            bytes: Vec::new(),
            fetched_ns: now_ns,
        };
        self.fetching.entry(from).or_insert(fetching).next(now_ns)
    }

    pub(super) fn on_piece(
        &mut self,
        from: NodeId,
        digest: u128,
        offset: u64,
        bytes: &[u8],
        now_ns: u64,
    ) -> Option<Next> {
        let fetching = self.fetching.get_mut(&from)?;
        let is_next = fetching.offer.digest == digest
            && offset == fetching.bytes.len() as u64
            && (1..=fetching.offer.length - offset).contains(&(bytes.len() as u64));
        if !is_next {
            return None;
        }
        fetching.bytes.extend_from_slice(bytes);
        fetching.next(now_ns)
    }

    pub(super) fn drop_idle(&mut self, now_ns: u64) {
        self.offered
            .retain(|_, offered| now_ns < offered.used_ns + IDLE_NS);
        self.fetching
            .retain(|_, fetching| now_ns < fetching.fetched_ns + IDLE_NS);
    }
}

impl Fetching {
    fn is_whole(&self) -> bool {
        self.bytes.len() as u64 == self.offer.length
    }

    /// `None` if the message is malformed. It is then dropped as idle.
    fn next(&mut self, now_ns: u64) -> Option<Next> {
        let digest = self.offer.digest;
        if !self.is_whole() {
            self.fetched_ns = now_ns;
            let offset = self.bytes.len() as u64;
            return Some(Next::Fetch(Body::FetchPiece { digest, offset }));
        }
        if xxh3_128(&self.bytes) != digest {
            return None;
        }
        let mut body = postcard::from_bytes(&self.bytes).ok()?;
        swap_id(&mut body, self.offer.id)?;
        Some(Next::Deliver(body))
    }
}
