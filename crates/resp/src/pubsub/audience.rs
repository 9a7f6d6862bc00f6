//! How many clients of each node listen to what. The scripts of a sequencer read it too.
//!
//! **Invariant**: the listeners of a node that does not serve are not counted.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mds_commands::{Audience, glob};
use mds_node::wire::Listeners;
use mds_types::NodeId;
use parking_lot::RwLock;

use super::subscriptions::SubscriptionKind;

/// The listeners of one node, by the number of their [`SubscriptionKind`].
#[derive(Debug, Default)]
struct OfNode([BTreeMap<Bytes, usize>; 3]);

impl OfNode {
    fn set(&mut self, kind: usize, name: &Bytes, count: usize) {
        match (self.0.get_mut(kind), count) {
            (Some(names), 0) => names.remove(name),
            (Some(names), _) => names.insert(name.clone(), count),
            (None, _) => None,
        };
    }

    fn count(&self, kind: SubscriptionKind, name: &[u8]) -> usize {
        self.0[kind as usize].get(name).copied().unwrap_or(0)
    }

    fn receivers(&self, channel: &[u8], is_sharded: bool) -> usize {
        if is_sharded {
            return self.count(SubscriptionKind::Sharded, channel);
        }
        let patterns = self.0[SubscriptionKind::Pattern as usize].iter();
        let matching = patterns.filter(|(pattern, _)| glob::matches(pattern, channel));
        self.count(SubscriptionKind::Channel, channel)
            + matching.map(|(_, count)| count).sum::<usize>()
    }
}

#[derive(Debug, Default)]
struct Counts {
    own: OfNode,
    others: BTreeMap<NodeId, OfNode>,
    /// The other nodes that did not serve when that was last checked.
    down: BTreeSet<NodeId>,
}

/// Says whether the listeners of another node count.
pub(crate) type NodeFilter<'a> = &'a dyn Fn(NodeId) -> bool;

impl Counts {
    fn counted<'a>(&'a self, filter: NodeFilter<'a>) -> impl Iterator<Item = &'a OfNode> {
        let others = self.others.iter().filter(|(node, _)| filter(**node));
        others.map(|(_, of_node)| of_node).chain([&self.own])
    }
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct ListenerCounts(RwLock<Counts>);

impl ListenerCounts {
    pub(crate) fn set_own(&self, kind: SubscriptionKind, name: &Bytes, count: usize) {
        self.0.write().own.set(kind as usize, name, count);
    }

    /// Takes a node's counts. `begins`: they replace all its earlier ones.
    pub(crate) fn on_listeners(&self, from: NodeId, begins: bool, listeners: &[Listeners]) {
        let counts = &mut *self.0.write();
        if begins {
            counts.others.remove(&from);
        }
        for Listeners { way, name, count } in listeners {
            counts.down.remove(&from);
            let of_node = counts.others.entry(from).or_default();
            of_node.set(
                *way as usize,
                &Bytes::copy_from_slice(name),
                *count as usize,
            );
        }
    }

    /// Notes which nodes serve, for scripts.
    pub(crate) fn check_nodes(&self, serves: NodeFilter<'_>) {
        let counts = &mut *self.0.write();
        counts.down = counts
            .others
            .keys()
            .copied()
            .filter(|node| !serves(*node))
            .collect();
    }

    pub(crate) fn names(&self, kind: SubscriptionKind, filter: NodeFilter<'_>) -> BTreeSet<Bytes> {
        let counts = self.0.read();
        let names = counts
            .counted(filter)
            .flat_map(|node| node.0[kind as usize].keys());
        names.cloned().collect()
    }

    pub(crate) fn count(
        &self,
        kind: SubscriptionKind,
        name: &[u8],
        filter: NodeFilter<'_>,
    ) -> usize {
        self.0
            .read()
            .counted(filter)
            .map(|node| node.count(kind, name))
            .sum()
    }

    /// How many of them hear a message.
    pub(crate) fn receivers_among(
        &self,
        channel: &[u8],
        is_sharded: bool,
        filter: NodeFilter<'_>,
    ) -> usize {
        self.0
            .read()
            .counted(filter)
            .map(|node| node.receivers(channel, is_sharded))
            .sum()
    }
}

impl Audience for ListenerCounts {
    fn receivers(&self, channel: &[u8], is_sharded: bool) -> usize {
        let counts = self.0.read();
        let serves = |node| !counts.down.contains(&node);
        counts
            .counted(&serves)
            .map(|node| node.receivers(channel, is_sharded))
            .sum()
    }
}
