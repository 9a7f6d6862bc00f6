//! The messages for this node's subscribers: it puts them into causal order, and detects losses.
//!
//! **Invariants**
//!
//! 1. A message is released after the earlier ones of its node, and after those that it names.
//! 2. If a message that is known to exist is skipped, a gap is reported before any later message.
//! 3. No message is held for long: a node that owes messages and sends none for [`STALL_NS_MAX`]
//!    counts as a gap, and so do too many held bytes.
//! 4. A message whose result was proposed before a known takeover is skipped.
//! 5. Between two calls, no held message is due. So a new message releases no older one.

use std::collections::{BTreeMap, VecDeque};

use mds_dynamo::net::links::Position;
use mds_types::NodeId;

use crate::wire::Publish;

/// How long a node may owe messages without sending one.
const STALL_NS_MAX: u64 = 2_000_000_000;

/// The approximate memory of a held message, besides its channel and text.
const HELD_OVERHEAD_BYTES: usize = 256;

struct Held {
    position: Position,
    after: Vec<(NodeId, Position)>,
    message: Publish,
    proposed_at: Option<u64>,
}

impl Held {
    fn bytes(&self) -> usize {
        self.message.channel.len() + self.message.message.len() + HELD_OVERHEAD_BYTES
    }
}

/// The messages of one node.
#[derive(Default)]
struct Source {
    /// All up to this one have arrived, or were skipped.
    received: Position,
    /// The latest that is known to exist.
    known: Position,
    /// The node itself has said where its messages continue.
    has_resumed: bool,
    /// What was `received` when the node resumed with a new start.
    ended: Option<Position>,
    /// What the messages that came too late had to follow. The next one does not name it again.
    inherited: BTreeMap<NodeId, Position>,
    stalled_ns: u64,
    held: VecDeque<Held>,
}

impl Source {
    fn has_released(&self, position: Position) -> bool {
        self.received >= position && self.held.front().is_none_or(|it| it.position > position)
    }

    fn receive(&mut self, position: Position) {
        (self.received, self.stalled_ns) = (position, 0);
        self.known = self.known.max(position);
    }

    /// Notes that a position exists. True if that shows messages of an ended start to be lost.
    fn learn(&mut self, position: Position) -> bool {
        let known = self.known;
        self.known = known.max(position);
        // Until the node has resumed, an earlier start is taken to be older than this process.
        if position.boot == known.boot || position < known && !self.has_resumed {
            return false;
        }
        let last = position.min(known);
        let accounted = match &mut self.ended {
            Some(ended) if last.boot < self.received.boot => ended,
            _ => &mut self.received,
        };
        let is_lost = last > *accounted;
        *accounted = last.max(*accounted);
        is_lost
    }
}

#[derive(Default)]
pub(super) struct Inbox {
    sources: BTreeMap<NodeId, Source>,
    held_bytes: usize,
    held_bytes_max: usize,
    /// The count of takeovers in the publish clock.
    pub(super) takeovers: u64,
    /// What the front-end gets at the end of the turn: first the gap, then the messages.
    pub(super) has_gap: bool,
    pub(super) released: Vec<Publish>,
}

impl Inbox {
    pub(super) fn new(held_bytes_max: usize) -> Inbox {
        Inbox {
            held_bytes_max,
            ..Inbox::default()
        }
    }

    /// A node is connected, and will say where its messages continue. Its messages may be on their
    /// way, so those that have to follow them wait.
    pub(super) fn await_position(&mut self, node: NodeId) {
        self.sources.entry(node).or_default();
    }

    /// A message exists. If it is the first that is heard of an unconnected node, it is not
    /// awaited, because it may be much older than this process. It may also be newer, so it is a
    /// gap.
    pub(super) fn expect(&mut self, node: NodeId, position: Position) {
        self.has_gap |= !self.sources.contains_key(&node);
        let source = self.sources.entry(node).or_insert_with(|| Source {
            received: position,
            ..Source::default()
        });
        self.has_gap |= source.learn(position);
        self.release();
    }

    /// The messages of a node continue after this position. `is_recent`: the last of them was
    /// published after this process had started.
    pub(super) fn resume(&mut self, node: NodeId, position: Position, is_recent: bool) {
        let source = self.sources.entry(node).or_default();
        if position.boot < source.received.boot {
            // The connection of an ended start has delivered this late.
            self.has_gap |= source.learn(position);
        } else if source.has_resumed && source.received.boot == position.boot {
            self.has_gap |= position > source.received;
            source.receive(position.max(source.received));
        } else {
            let owes_earlier = source.known.boot < position.boot && source.learn(position);
            self.has_gap |= owes_earlier || position.number > 0 && is_recent;
            source.ended = source.has_resumed.then_some(source.received);
            source.has_resumed = true;
            source.receive(position);
        }
        self.release();
    }

    /// Takes the next message of a node, which has to follow the messages in `after`.
    pub(super) fn receive(
        &mut self,
        (node, position): (NodeId, Position),
        mut after: Vec<(NodeId, Position)>,
        message: Publish,
        proposed_at: Option<u64>,
    ) {
        let source = self.sources.entry(node).or_default();
        if position <= source.received {
            // It was given up, and later messages of other nodes may have been released.
            for (other, named) in after {
                let inherited = source.inherited.entry(other).or_default();
                *inherited = named.max(*inherited);
            }
            return;
        }
        after.extend(std::mem::take(&mut source.inherited));
        self.has_gap |= position.number != source.received.number.wrapping_add(1);
        source.receive(position);
        let held = Held {
            position,
            after,
            message,
            proposed_at,
        };
        self.held_bytes += held.bytes();
        source.held.push_back(held);
        self.release();
        if self.held_bytes > self.held_bytes_max {
            for source in self.sources.values_mut() {
                source.receive(source.known);
                source.held = VecDeque::new();
            }
            (self.held_bytes, self.has_gap) = (0, true);
        }
    }

    /// A node has left the cluster.
    pub(super) fn forget(&mut self, node: NodeId) {
        if let Some(source) = self.sources.remove(&node) {
            self.has_gap |= source.known > source.received || !source.held.is_empty();
            self.held_bytes -= source.held.iter().map(Held::bytes).sum::<usize>();
            self.release();
        }
    }

    /// This node has been running for so much longer.
    pub(super) fn tick(&mut self, elapsed_ns: u64) {
        for source in self
            .sources
            .values_mut()
            .filter(|it| it.known > it.received)
        {
            source.stalled_ns += elapsed_ns;
            if source.stalled_ns >= STALL_NS_MAX {
                source.receive(source.known);
                self.has_gap = true;
            }
        }
        self.release();
    }

    fn release(&mut self) {
        while let Some(node) = self.next_to_release()
            && let Some(held) = self
                .sources
                .get_mut(&node)
                .and_then(|it| it.held.pop_front())
        {
            self.held_bytes -= held.bytes();
            if held.proposed_at.is_some_and(|count| count < self.takeovers) {
                self.has_gap = true;
            } else {
                self.released.push(held.message);
            }
        }
    }

    fn next_to_release(&self) -> Option<NodeId> {
        let is_released = |(node, position): &(NodeId, Position)| {
            let source = self.sources.get(node);
            source.is_none_or(|it| it.has_released(*position))
        };
        let is_due = |it: &Held| it.after.iter().all(is_released);
        let mut sources = self.sources.iter();
        let next = sources.find(|(_, source)| source.held.front().is_some_and(is_due));
        next.map(|(node, _)| *node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);

    fn at(number: u64) -> Position {
        Position { boot: 1, number }
    }

    /// It has room for two held messages, and A and B have published nothing yet.
    fn inbox() -> Inbox {
        let mut inbox = Inbox::new(2 * HELD_OVERHEAD_BYTES);
        inbox.resume(A, at(0), true);
        inbox.resume(B, at(0), true);
        inbox
    }

    /// A message of B that follows the first one of A.
    fn receive_dependent(inbox: &mut Inbox, number: u64) {
        inbox.expect(A, at(1));
        receive(inbox, (B, at(number)), vec![(A, at(1))]);
    }

    fn receive(inbox: &mut Inbox, from: (NodeId, Position), after: Vec<(NodeId, Position)>) {
        inbox.receive(from, after, Publish::default(), None);
    }

    fn take(inbox: &mut Inbox) -> (bool, usize) {
        let released = std::mem::take(&mut inbox.released);
        (std::mem::take(&mut inbox.has_gap), released.len())
    }

    #[test]
    fn a_message_waits_for_an_earlier_one_but_not_for_ever() {
        let mut inbox = inbox();
        receive_dependent(&mut inbox, 1);
        inbox.tick(STALL_NS_MAX - 1);
        assert_eq!(take(&mut inbox), (false, 0));
        inbox.tick(1);
        assert_eq!(take(&mut inbox), (true, 1));
        receive(&mut inbox, (A, at(1)), Vec::new());
        assert_eq!(take(&mut inbox), (false, 0), "it is too late");
    }

    #[test]
    fn too_many_held_bytes_are_a_gap() {
        let mut inbox = inbox();
        for (number, taken) in [
            (1, (false, 0)),
            (2, (false, 0)),
            (3, (true, 0)),
            (4, (false, 1)),
        ] {
            receive_dependent(&mut inbox, number);
            assert_eq!(take(&mut inbox), taken);
        }
    }

    #[test]
    fn messages_from_before_the_start_of_this_process_are_no_gap() {
        for is_recent in [false, true] {
            let mut inbox = Inbox::new(0);
            inbox.await_position(A);
            inbox.expect(A, at(7));
            inbox.resume(A, at(7), is_recent);
            inbox.tick(STALL_NS_MAX);
            assert_eq!(take(&mut inbox), (is_recent, 0));
        }
    }

    #[test]
    fn messages_of_a_node_that_was_never_connected_are_one_gap() {
        let mut inbox = Inbox::new(HELD_OVERHEAD_BYTES);
        inbox.resume(B, at(0), true);
        receive_dependent(&mut inbox, 1);
        assert_eq!(take(&mut inbox), (true, 1));
        receive_dependent(&mut inbox, 2);
        assert_eq!(take(&mut inbox), (false, 1));
    }

    #[test]
    fn a_restart_is_a_gap_only_if_the_node_owed_messages() {
        for owed in [0, 1] {
            let mut inbox = inbox();
            inbox.expect(A, at(owed));
            inbox.resume(A, Position { boot: 2, number: 0 }, true);
            receive(&mut inbox, (A, Position { boot: 2, number: 1 }), vec![]);
            assert_eq!(take(&mut inbox), (owed > 0, 1));
        }
    }

    #[test]
    fn a_late_position_of_an_ended_start_does_not_go_back_to_that_start() {
        let restarted = |number| Position { boot: 2, number };
        let mut inbox = inbox();
        inbox.resume(A, restarted(0), true);
        receive(&mut inbox, (A, restarted(1)), vec![]);
        assert_eq!(take(&mut inbox), (false, 1));

        inbox.resume(A, at(4), true);
        receive(&mut inbox, (A, at(5)), vec![]);
        assert_eq!(take(&mut inbox), (true, 0));

        inbox.tick(STALL_NS_MAX);
        receive(&mut inbox, (A, restarted(2)), vec![]);
        assert_eq!(take(&mut inbox), (false, 1));
    }

    #[test]
    fn what_an_ended_start_owes_is_one_gap_in_whichever_order_the_news_arrives() {
        let restarted = |number| Position { boot: 2, number };
        for order in ["onr", "orn", "nor", "nro", "ron", "rno"] {
            for owed in [0, 1] {
                let mut inbox = inbox();
                let mut gaps = 0;
                for step in order.chars().chain(['o']) {
                    match step {
                        'o' => inbox.expect(A, at(owed)),
                        'n' => inbox.expect(A, restarted(1)),
                        _ => inbox.resume(A, restarted(0), true),
                    }
                    gaps += u64::from(take(&mut inbox).0);
                }
                assert_eq!(gaps, owed, "{order}");
            }
        }
    }

    #[test]
    fn the_news_of_a_restart_releases_what_has_waited_for_the_ended_start() {
        let mut inbox = inbox();
        receive_dependent(&mut inbox, 1);
        inbox.expect(A, Position { boot: 2, number: 1 });
        assert_eq!(take(&mut inbox), (true, 1));
    }

    #[test]
    fn a_message_follows_what_a_skipped_one_has_named() {
        let mut inbox = inbox();
        inbox.expect(B, at(1));
        inbox.tick(STALL_NS_MAX);
        receive_dependent(&mut inbox, 1);
        receive(&mut inbox, (B, at(2)), Vec::new());
        assert_eq!(take(&mut inbox), (true, 0));
        receive(&mut inbox, (A, at(1)), Vec::new());
        assert_eq!(take(&mut inbox), (false, 2));
    }
}
