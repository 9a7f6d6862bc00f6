//! Ways round broken links.
//!
//! Two nodes may not hear each other while others hear both. What is agreed on would then not get
//! to one of them, though there is a way: so a question that is not answered is also sent by way of
//! other nodes, and its answer comes back likewise. Raft needs not know; epochs, rings and
//! acknowledgements get past whatever link is down.
//!
//! ```text
//! leader ──✕── node        the question itself, in case that the link is back
//!    └─▶ other ─┘          Relay { question }, to a few others; each passes it on
//! ```
//!
//! If that is not answered either, those others ask further ones in their turn, one step more each
//! time, up to [`HOPS_MAX`]. As soon as the direct question is answered directly, only that is
//! sent.
//!
//! **Invariants**
//!
//! 1. A node passes on a message once, whatever ways it comes by, and to [`RELAYS_MAX`] others at
//!    most.
//! 2. What is passed on is judged as if it had come directly: it says by itself whose it is.
//! 3. A node that answers by no way at all, as a dead one, is soon asked by way of others only now
//!    and then.
//!
//! Only decisions are made here: `messages` sends what they come to.
//!
//! A version that does not know relays drops them unread, as every message of a kind that it does
//! not know.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use mds_types::NodeId;
use mds_types::random::SplitMix64;
use xxhash_rust::xxh3::xxh3_64;

use crate::outbox::Outgoing;
use crate::wire::{Body, CONTROL_MESSAGE_BYTES_MAX, Relay};

/// A node that leaves questions unanswered for this long is asked by way of others too,
/// nanoseconds: two heartbeats.
const SILENT_NS: u64 = 400_000_000;

/// If no answer comes that way either, the way may be one step longer after this, nanoseconds.
const WIDEN_NS: u64 = 600_000_000;

/// A node that has not answered for this long, whatever way it was asked, is likely dead,
/// nanoseconds.
const GIVEN_UP_NS: u64 = 10_000_000_000;

/// One in so many questions to such a node goes by way of others.
const GIVEN_UP_ONE_IN: u32 = 16;

/// Who is asked by way of others answers so for this long after the latest question, nanoseconds.
const RELAY_ANSWERS_NS: u64 = 1_500_000_000;

/// Other nodes that one node passes a message to, at most.
const RELAYS_MAX: usize = 4;

/// Nodes between the two ends, at most: as many as there are between two of five voters in a row.
const HOPS_MAX: u8 = 3;

/// Messages passed on lately that are remembered, so that none is twice.
const FORWARDED_MAX: usize = 1_024;

/// Bytes of a message that is passed on, at most: it travels inside another one.
const RELAYED_BYTES_MAX: usize = CONTROL_MESSAGE_BYTES_MAX - 1_024;

/// In the number of a question of Raft: it went by way of others. Its answer then does not prove
/// that the link works.
const RELAYED: u64 = 1 << 63;

/// What is known of the way to one node.
#[derive(Clone, Copy, Default, Debug)]
struct Route {
    /// Since when it owes an answer to a question that was sent directly.
    silent_since_ns: Option<u64>,
    /// Since when it owes any answer, and questions since then.
    lost_since_ns: Option<u64>,
    unanswered: u32,
    /// Nodes that may lie between, for this node's questions, and since when so many. None: the
    /// link works.
    hops: u8,
    widened_ns: u64,
    /// Nodes that may lie between, for this node's answers to questions that came so, and until
    /// when.
    answer_hops: u8,
    relay_answers_until_ns: u64,
}

/// The ways to other nodes. Bounded by the nodes that gossip or Raft know.
#[derive(Default)]
pub(super) struct Relays {
    routes: BTreeMap<NodeId, Route>,
    forwarded: VecDeque<u64>,
    known: BTreeSet<u64>,
}

impl Relays {
    /// A node is being asked something that it should answer at once. Says how many nodes may lie
    /// between, if the question has to go round as well.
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

    /// It has answered; `is_direct` if neither the question nor the answer took a way round.
    pub(super) fn answered(&mut self, node: NodeId, is_direct: bool) {
        let Some(route) = self.routes.get_mut(&node) else {
            return;
        };
        route.lost_since_ns = None;
        route.unanswered = 0;
        if is_direct {
            route.silent_since_ns = None;
            route.hops = 0;
        }
    }

    /// Something of this node came by way of others.
    pub(super) fn on_relayed(&mut self, node: NodeId, hops: u8, now_ns: u64) {
        let route = self.routes.entry(node).or_default();
        route.answer_hops = hops.clamp(1, HOPS_MAX);
        route.relay_answers_until_ns = now_ns + RELAY_ANSWERS_NS;
    }

    /// How many nodes may lie between, if what this node is told has to go round as well.
    fn tell(&self, node: NodeId, now_ns: u64) -> Option<u8> {
        let route = self.routes.get(&node)?;
        (now_ns < route.relay_answers_until_ns).then_some(route.answer_hops)
    }

    /// How many nodes may lie between this one and the receiver of a message, if it has to go round
    /// as well. Asked once for each message that is sent.
    pub(super) fn hops_for(&mut self, message: &Outgoing, now_ns: u64) -> Option<u8> {
        if message.cluster.is_some() {
            // Who is of a former cluster is not looked for by others.
            return None;
        }
        let asked = match &message.body {
            Body::Relay(_) => return None,
            Body::RaftRequest { .. } | Body::Invite { .. } => self.ask(message.to, now_ns),
            _ => None,
        };
        asked.max(self.tell(message.to, now_ns))
    }

    /// Whether a message in its encoded form may be passed on from here: it is not too long, and
    /// this is the first time. Takes note of it.
    pub(super) fn may_forward(&mut self, envelope: &[u8]) -> bool {
        envelope.len() <= RELAYED_BYTES_MAX && self.is_new(envelope)
    }

    /// Forgets the ways to nodes that are gone.
    pub(super) fn retain(&mut self, is_known: impl Fn(NodeId) -> bool) {
        self.routes.retain(|node, _| is_known(*node));
    }

    /// Whether a message is seen for the first time. Takes note of it.
    fn is_new(&mut self, envelope: &[u8]) -> bool {
        let hash = xxh3_64(envelope);
        if !self.known.insert(hash) {
            return false;
        }
        self.forwarded.push_back(hash);
        if self.forwarded.len() > FORWARDED_MAX
            && let Some(oldest) = self.forwarded.pop_front()
        {
            self.known.remove(&oldest);
        }
        true
    }
}

/// Whether the number of a question says that it went directly, and the number that it was asked
/// under.
pub(super) fn split_request_id(id: u64) -> (bool, u64) {
    (id & RELAYED == 0, id & !RELAYED)
}

/// A message as it is when it goes by way of others.
pub(super) fn mark_relayed(mut body: Body) -> Body {
    if let Body::RaftRequest { id, .. } = &mut body {
        *id |= RELAYED;
    }
    body
}

impl Relay {
    /// Whether it may go by way of yet another node before it gets to its receiver.
    pub(super) fn may_widen(&self) -> bool {
        self.hops_taken < self.hops.min(HOPS_MAX)
    }

    /// The same one step further.
    pub(super) fn further(self) -> Relay {
        Relay {
            hops_taken: self.hops_taken.saturating_add(1),
            ..self
        }
    }
}

/// A few of the nodes in reach, drawn anew each time, that may pass something on.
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
        relays.answered(NODE, false);
        let later_ns = SILENT_NS + 10 * WIDEN_NS;
        assert_eq!(relays.ask(NODE, later_ns), Some(1), "this way works");
        assert_eq!(relays.ask(NODE, later_ns + WIDEN_NS), Some(2));
        assert_eq!(relays.ask(NODE, later_ns + 2 * WIDEN_NS), Some(3));
        assert_eq!(relays.ask(NODE, later_ns + 3 * WIDEN_NS), Some(HOPS_MAX));
        relays.answered(NODE, true);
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
    fn nothing_is_passed_on_twice_and_memory_is_bounded() {
        let mut relays = Relays::default();
        assert!(relays.is_new(b"one"));
        assert!(!relays.is_new(b"one"));
        for number in 0..2 * FORWARDED_MAX {
            relays.is_new(&number.to_le_bytes());
        }
        assert_eq!(relays.forwarded.len(), FORWARDED_MAX);
        assert_eq!(relays.known.len(), FORWARDED_MAX);
    }
}
