//! Relaying messages around broken links.
//!
//! Two nodes may be unable to reach each other while others reach both. So an unanswered request is
//! also sent through other nodes, and its reply returns the same way. Raft does not know of this.
//!
//! ```text
//! leader ──✕── node        the question itself, in case that the link is back
//!    └─▶ other ─┘          Relay { question }, to a few others; each passes it on
//! ```
//!
//! If that gets no reply either, the number of hops grows by one at a time, up to [`HOPS_MAX`].
//! Relaying ends as soon as a direct request gets a direct reply.
//!
//! **Invariants**
//!
//! 1. A node forwards a message at most once, and to at most [`RELAYS_MAX`] other relays.
//! 2. A relayed message passes the same checks as a direct one, because its envelope names its
//!    sender.
//! 3. Requests to a node that replies on no route, such as a dead one, are soon relayed only
//!    occasionally.
//!
//! This module only decides; `send` builds the messages.
//!
//! A version without relays drops them, like every message of an unknown kind.

use std::collections::BTreeMap;

use mds_types::random::SplitMix64;
use mds_types::{FifoMap, NodeId};
use xxhash_rust::xxh3::xxh3_64;

use crate::outbox::Outgoing;
use crate::wire::{Body, CONTROL_MESSAGE_BYTES_MAX, Relay};

/// Requests are relayed after this many nanoseconds without a direct reply: two heartbeats.
const SILENT_NS: u64 = 400_000_000;

/// A route gains a hop after this many nanoseconds without any reply.
const WIDEN_NS: u64 = 600_000_000;

/// A node is probably dead after this many nanoseconds without a reply on any route.
const GIVEN_UP_NS: u64 = 10_000_000_000;

/// One in this many requests to a probably dead node is relayed.
const GIVEN_UP_ONE_IN: u32 = 16;

/// Replies are relayed for this many nanoseconds after the latest relayed request.
const RELAY_ANSWERS_NS: u64 = 1_500_000_000;

/// The most relays to which one node sends a message.
const RELAYS_MAX: usize = 4;

/// The most relays between sender and receiver: enough for five voters in a chain.
const HOPS_MAX: u8 = 3;

/// The number of forwarded messages that are remembered, to drop duplicates.
const FORWARDED_MAX: usize = 1_024;

/// The longest message that is relayed. It has to fit inside another one.
const RELAYED_BYTES_MAX: usize = CONTROL_MESSAGE_BYTES_MAX - 1_024;

/// Set in the ID of a relayed Raft request. Its reply does not prove that the link works.
const RELAYED: u64 = 1 << 63;

/// The state of the route to one node.
#[derive(Clone, Copy, Default, Debug)]
struct Route {
    /// Since when a direct request is unanswered.
    silent_since_ns: Option<u64>,
    /// Since when no reply has come on any route, and the requests since then.
    lost_since_ns: Option<u64>,
    unanswered: u32,
    /// The hops for this node's requests, and when they last grew. 0: the link works.
    hops: u8,
    widened_ns: u64,
    /// The hops for this node's replies to relayed requests, and until when they apply.
    answer_hops: u8,
    relay_answers_until_ns: u64,
    /// Until when the latest direct reply proves that the link works. Meanwhile, relayed messages
    /// do not cause relayed replies. Otherwise two nodes would keep each other relaying for ever.
    works_until_ns: u64,
}

/// The routes to other nodes. Bounded by the nodes that gossip or Raft know.
#[derive(Default)]
pub(super) struct Relays {
    routes: BTreeMap<NodeId, Route>,
    /// The hashes of the latest forwarded messages.
    forwarded: FifoMap<u64, (), FORWARDED_MAX>,
}

impl Relays {
    /// Notes a request that needs a prompt reply. Returns the hops, if it has to be relayed too.
    fn ask(&mut self, node: NodeId, now_ns: u64) -> Option<u8> {
        let route = self.routes.entry(node).or_default();
        let silent_ns = now_ns - *route.silent_since_ns.get_or_insert(now_ns);
        let lost_since_ns = *route.lost_since_ns.get_or_insert(now_ns);
        let has_to_widen = match route.hops {
            0 => silent_ns >= SILENT_NS,
            hops => hops < HOPS_MAX && now_ns - lost_since_ns.max(route.widened_ns) >= WIDEN_NS,
        };
        if has_to_widen {
            route.hops += 1;
            route.widened_ns = now_ns;
        }
        route.unanswered = route.unanswered.saturating_add(1);
        let is_given_up = now_ns - lost_since_ns >= GIVEN_UP_NS;
        let is_tried = !is_given_up || route.unanswered.is_multiple_of(GIVEN_UP_ONE_IN);
        Some(route.hops).filter(|&hops| hops > 0 && is_tried)
    }

    /// Notes a reply. `is_direct`: neither the request nor the reply was relayed.
    pub(super) fn answered(&mut self, node: NodeId, is_direct: bool, now_ns: u64) {
        let Some(route) = self.routes.get_mut(&node) else {
            return;
        };
        route.lost_since_ns = None;
        route.unanswered = 0;
        if is_direct {
            route.silent_since_ns = None;
            route.hops = 0;
            route.works_until_ns = now_ns + SILENT_NS;
        }
    }

    /// Notes a relayed message from a node.
    pub(super) fn on_relayed(&mut self, node: NodeId, hops: u8, now_ns: u64) {
        let route = self.routes.entry(node).or_default();
        route.answer_hops = hops.clamp(1, HOPS_MAX);
        route.relay_answers_until_ns = now_ns + RELAY_ANSWERS_NS;
    }

    /// The hops for a reply, if it has to be relayed too.
    fn tell(&self, node: NodeId, now_ns: u64) -> Option<u8> {
        let route = self.routes.get(&node)?;
        let relaying_ns = route.works_until_ns..route.relay_answers_until_ns;
        relaying_ns.contains(&now_ns).then_some(route.answer_hops)
    }

    /// The hops for a message, if it has to be relayed too. Call it once for each message.
    pub(super) fn hops_for(&mut self, message: &Outgoing, now_ns: u64) -> Option<u8> {
        if message.cluster.is_some() {
            // Messages to nodes of a former cluster are not relayed.
            return None;
        }
        let asked = match &message.body {
            Body::Relay(_) => return None,
            Body::RaftRequest { .. } | Body::Invite { .. } => self.ask(message.to, now_ns),
            // They take the route that the heartbeats have found.
            Body::Offer(_) | Body::Piece { .. } => {
                let route = self.routes.get(&message.to);
                route.map(|route| route.hops).filter(|hops| *hops > 0)
            }
            _ => None,
        };
        asked.max(self.tell(message.to, now_ns))
    }

    /// Whether an encoded message may be forwarded: it is short enough, and new. Remembers it.
    pub(super) fn may_forward(&mut self, envelope: &[u8]) -> bool {
        envelope.len() <= RELAYED_BYTES_MAX && self.is_new(envelope)
    }

    /// Forgets the routes to nodes that are gone.
    pub(super) fn retain(&mut self, is_known: impl Fn(NodeId) -> bool) {
        self.routes.retain(|node, _| is_known(*node));
    }

    /// Whether a message is seen for the first time. Takes note of it.
    fn is_new(&mut self, envelope: &[u8]) -> bool {
        let hash = xxh3_64(envelope);
        let is_new = self.forwarded.get(&hash).is_none();
        if is_new {
            self.forwarded.push(hash, ());
        }
        is_new
    }
}

/// Whether a request went directly, and its original ID.
pub(super) fn split_request_id(id: u64) -> (bool, u64) {
    (id & RELAYED == 0, id & !RELAYED)
}

/// Marks a message as relayed.
pub(super) fn mark_relayed(mut body: Body) -> Body {
    if let Body::RaftRequest { id, .. } = &mut body {
        *id |= RELAYED;
    }
    body
}

impl Relay {
    /// Whether it may pass one more relay.
    pub(super) fn may_widen(&self) -> bool {
        self.hops_taken < self.hops.min(HOPS_MAX)
    }

    /// This message after one more hop.
    pub(super) fn further(self) -> Relay {
        Relay {
            hops_taken: self.hops_taken.saturating_add(1),
            ..self
        }
    }
}

/// Draws up to [`RELAYS_MAX`] of these nodes at random.
pub(super) fn draw_relays(
    mut nodes: Vec<NodeId>,
    except: &[NodeId],
    rng: &mut SplitMix64,
) -> Vec<NodeId> {
    nodes.retain(|node| !except.contains(node));
    while nodes.len() > RELAYS_MAX {
        let index = rng.draw() as usize % nodes.len();
        nodes.swap_remove(index);
    }
    nodes
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(2);

    #[test]
    fn who_is_silent_is_asked_by_way_of_others_until_the_link_is_back() {
        let mut relays = Relays::default();
        assert_eq!(relays.ask(NODE, 0), None, "it has time to answer");
        assert_eq!(relays.ask(NODE, SILENT_NS), Some(1));
        relays.answered(NODE, false, SILENT_NS);
        let later_ns = SILENT_NS + 10 * WIDEN_NS;
        assert_eq!(relays.ask(NODE, later_ns), Some(1), "this way works");
        assert_eq!(relays.ask(NODE, later_ns + WIDEN_NS), Some(2));
        assert_eq!(relays.ask(NODE, later_ns + 2 * WIDEN_NS), Some(3));
        assert_eq!(relays.ask(NODE, later_ns + 3 * WIDEN_NS), Some(HOPS_MAX));
        relays.answered(NODE, true, later_ns + 3 * WIDEN_NS);
        assert_eq!(relays.ask(NODE, later_ns + 4 * WIDEN_NS), None);
    }

    #[test]
    fn the_dead_are_asked_so_only_now_and_then() {
        let mut relays = Relays::default();
        let heartbeats = (0..1_000).map(|beat| beat * 200_000_000);
        let tried = heartbeats.filter(|&at_ns| relays.ask(NODE, at_ns).is_some());
        assert!((60..150).contains(&tried.count()));
    }

    #[test]
    fn answers_go_the_way_that_questions_come() {
        let mut relays = Relays::default();
        relays.on_relayed(NODE, 2, 0);
        assert_eq!(relays.tell(NODE, 1), Some(2));
        assert_eq!(relays.tell(NODE, RELAY_ANSWERS_NS), None);
    }

    #[test]
    fn the_relayed_copy_of_a_direct_reply_does_not_keep_a_node_relaying() {
        let mut relays = Relays::default();
        relays.ask(NODE, 0);
        relays.answered(NODE, true, 1);
        relays.on_relayed(NODE, 1, 2);
        assert_eq!(relays.tell(NODE, 3), None);
        assert_eq!(relays.tell(NODE, 1 + SILENT_NS), Some(1), "it broke again");
    }

    #[test]
    fn nothing_is_passed_on_twice_and_memory_is_bounded() {
        let mut relays = Relays::default();
        assert!(relays.is_new(b"one"));
        assert!(!relays.is_new(b"one"));
        for number in 0..2 * FORWARDED_MAX {
            relays.is_new(&number.to_le_bytes());
        }
        assert_eq!(relays.forwarded.keys().len(), FORWARDED_MAX);
        assert!(relays.is_new(&0usize.to_le_bytes()));
    }
}
