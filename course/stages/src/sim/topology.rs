//! Which nodes exist, which run, and which can reach each other.

use std::collections::BTreeSet;
use std::rc::Rc;

use super::plan::Act;
use crate::node::NodeId;

#[derive(Clone)]
pub(crate) struct Topology {
    /// The highest ID that any node has had.
    pub(crate) last_node: NodeId,
    pub(crate) members: Rc<[NodeId]>,
    pub(crate) running: BTreeSet<NodeId>,
    /// Failed links, each with the lower ID first.
    pub(crate) cuts: BTreeSet<(NodeId, NodeId)>,
}

impl Topology {
    pub(crate) fn new(nodes: u32) -> Topology {
        Topology {
            last_node: nodes,
            members: (1..=nodes).collect(),
            running: (1..=nodes).collect(),
            cuts: BTreeSet::new(),
        }
    }

    pub(crate) fn apply(&mut self, act: &Act) {
        let members = self.members.iter().copied();
        match act {
            Act::Kill(node) => {
                self.running.remove(node);
            }
            Act::Start(node) => {
                self.running.insert(*node);
            }
            Act::Join => {
                self.last_node += 1;
                self.members = members.chain([self.last_node]).collect();
                self.running.insert(self.last_node);
            }
            Act::JoinThrough(_) => {
                self.last_node += 1;
                self.running.insert(self.last_node);
            }
            Act::Remove(node) => self.members = members.filter(|member| member != node).collect(),
            Act::Cut(one, other) => {
                self.cuts.insert(link(*one, *other));
            }
            Act::Mend(one, other) => {
                self.cuts.remove(&link(*one, *other));
            }
            Act::Partition(side) => {
                for outside in members.filter(|member| !side.contains(member)) {
                    let links = side.iter().map(|&inside| link(inside, outside));
                    self.cuts.extend(links);
                }
            }
            Act::Isolate(side) => {
                self.cuts.clear();
                self.apply(&Act::Partition(side.clone()));
            }
            Act::Heal => self.cuts.clear(),
            Act::Clock { .. } | Act::Aimed(_) => {}
            Act::Backup(_) | Act::Restore(_) | Act::Damage(..) | Act::Stall(_) => {}
        }
    }

    pub(crate) fn is_cut(&self, one: NodeId, other: NodeId) -> bool {
        self.cuts.contains(&link(one, other))
    }

    /// The running nodes that have a link to this one, including itself.
    pub(crate) fn reachable_from(&self, node: NodeId) -> Vec<NodeId> {
        let running = self.running.iter().copied();
        running.filter(|&peer| !self.is_cut(node, peer)).collect()
    }

    /// Whether this node runs, and has links to enough running nodes for a majority.
    pub(crate) fn reaches_majority(&self, node: NodeId) -> bool {
        self.running.contains(&node) && self.reachable_from(node).len() > self.members.len() / 2
    }

    /// This node if it runs, or else the next one that does, in a circle.
    pub(super) fn running_from(&self, node: NodeId) -> Option<NodeId> {
        let next = self.running.range(node..).next();
        next.or(self.running.first()).copied()
    }
}

fn link(one: NodeId, other: NodeId) -> (NodeId, NodeId) {
    (one.min(other), one.max(other))
}
