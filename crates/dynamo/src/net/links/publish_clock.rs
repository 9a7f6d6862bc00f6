//! The vector clock of published messages, which travels on the links.
//!
//! **Invariant**: if the clock has changed, a link carries it before the next command or reply. So
//! a node knows of all messages that were published before a command that it gets, or by a command
//! whose reply it gets. Pongs carry it too, so that a node learns of messages that it has missed.

use std::collections::BTreeMap;

use mds_types::NodeId;

use crate::wire::{Message, PublishClock, PublishPosition};

/// The place of a message among those of its node. A later start has greater ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Position {
    /// The start of the publishing node.
    pub boot: u64,
    /// The number of the message since that start.
    pub number: u64,
}

impl Position {
    /// Reads a position and its node from a message.
    pub fn from_wire(it: &PublishPosition) -> (NodeId, Position) {
        let (boot, number) = (it.boot, it.number);
        (NodeId(it.node), Position { boot, number })
    }

    /// The form in a message.
    pub fn to_wire(self, NodeId(node): NodeId) -> PublishPosition {
        let Position { boot, number } = self;
        PublishPosition { node, boot, number }
    }
}

/// The latest message of each node that this node knows of, for the node's last two starts.
#[derive(Debug, Default)]
pub struct VectorClock {
    /// Each with the version in which it was set.
    positions: BTreeMap<NodeId, (Position, u64)>,
    /// The positions of the start before, whose last messages may not have reached all nodes.
    earlier: BTreeMap<NodeId, (Position, u64)>,
    takeovers: u64,
    version: u64,
}

impl VectorClock {
    /// A number that grows with every change.
    pub fn version(&self) -> u64 {
        self.version
    }

    pub fn advance(&mut self, node: NodeId, position: Position) {
        let latest = self.positions.get(&node);
        let is_earlier = latest.is_some_and(|(latest, _)| position.boot < latest.boot);
        let positions = if is_earlier {
            &mut self.earlier
        } else {
            &mut self.positions
        };
        if positions.get(&node).is_none_or(|known| known.0 < position) {
            self.version += 1;
            let replaced = positions.insert(node, (position, self.version));
            if let Some(replaced) = replaced
                && !is_earlier
                && replaced.0.boot < position.boot
            {
                self.earlier.insert(node, replaced);
            }
        }
    }

    /// See [`PublishClock::takeovers`].
    pub fn takeovers(&self) -> u64 {
        self.takeovers
    }

    pub fn advance_takeovers(&mut self, takeovers: u64) {
        if self.takeovers < takeovers {
            self.takeovers = takeovers;
            self.version += 1;
        }
    }

    pub fn forget(&mut self, node: NodeId) {
        self.positions.remove(&node);
        self.earlier.remove(&node);
    }

    /// The positions that have changed after this version. Those of earlier starts come last.
    pub fn since(&self, version: u64) -> impl Iterator<Item = (NodeId, Position)> {
        let all = self.positions.iter().chain(&self.earlier);
        let changed = all.filter(move |(_, known)| known.1 > version);
        changed.map(|(node, (position, _))| (*node, *position))
    }

    /// What has to precede a message on a link that has carried the version `sent`.
    pub(super) fn before(&self, message: &Message, sent: u64) -> Option<Message> {
        use Message::{Forward, ForwardReply, Pong, Provisional};
        let is_due = sent < self.version
            && (message.database().is_some()
                || matches!(
                    message,
                    Forward(_) | ForwardReply(_) | Provisional(_) | Pong(_)
                ));
        is_due.then(|| {
            let positions = self.since(sent).map(|(node, it)| it.to_wire(node));
            Message::PublishClock(PublishClock {
                positions: positions.collect(),
                takeovers: self.takeovers,
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_start_does_not_hide_the_last_message_of_the_one_before() {
        let at = |boot, number| (NodeId(1), Position { boot, number });
        for order in [[at(1, 6), at(2, 1)], [at(2, 1), at(1, 6)]] {
            let mut clock = VectorClock::default();
            for (node, position) in order {
                clock.advance(node, position);
            }
            assert_eq!(Vec::from_iter(clock.since(0)), [at(2, 1), at(1, 6)]);
        }
    }
}
