//! Faults that are aimed at a leader. A plan cannot name it, because the design chooses who leads
//! and when. Some mistakes need three such faults in a row, which chance would hardly ever find.
//!
//! **Invariants**
//!
//! 1. The adversary knows only what nodes have reported.
//! 2. An aimed fault becomes ordinary acts, and only those are in the trace.

use std::time::Duration;

use super::claim::{Claim, Reign};
use super::plan::{Act, Step};
use super::topology::Topology;
use crate::node::NodeId;

/// An act at a fixed time, whose nodes are chosen then.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Aim {
    KillLeader,
    /// Cuts off the leader with so many other nodes, and restores all other links.
    IsolateLeader {
        followers: usize,
    },
    StartAll,
}

/// Waits for a report, and at that instant cuts off its node and restores all other links.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Ambush {
    pub(crate) trigger: Trigger,
    /// It waits from the previous ambush until this time.
    pub(crate) until: Duration,
    /// What clients then ask that node. The times are relative to the report.
    pub(crate) steps: Vec<Step>,
    /// How long after the report the node crashes, if it does. It restarts at once.
    pub(crate) crash_after: Option<Duration>,
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Trigger {
    /// A node reports itself as the leader of a new term.
    Election,
    /// A node is the first to apply a request.
    Commit,
}

pub(super) struct Adversary<'a> {
    ambushes: &'a [Ambush],
    latest: Option<Reign>,
    highest_applied: Option<u64>,
}

impl<'a> Adversary<'a> {
    pub(super) fn new(ambushes: &'a [Ambush]) -> Self {
        Adversary {
            ambushes,
            latest: None,
            highest_applied: None,
        }
    }

    /// Returns the ambush that this report sets off.
    pub(super) fn observe(
        &mut self,
        node: NodeId,
        claim: &Claim,
        now: Duration,
    ) -> Option<&'a Ambush> {
        let trigger = match *claim {
            Claim::Leader(reign) if reign.leader == node && Some(reign) > self.latest => {
                self.latest = Some(reign);
                Trigger::Election
            }
            Claim::Applied {
                index,
                request: Some(_),
            } if Some(index) > self.highest_applied => {
                self.highest_applied = Some(index);
                Trigger::Commit
            }
            _ => return None,
        };
        let (next, rest) = self.ambushes.split_first()?;
        if next.trigger != trigger || now >= next.until {
            return None;
        }
        self.ambushes = rest;
        Some(next)
    }

    pub(super) fn resolve(&self, aim: Aim, topology: &Topology) -> Vec<Act> {
        let members = topology.members.iter().copied();
        let is_running = |node: &NodeId| topology.running.contains(node);
        let leader = self.latest.map(|reign| reign.leader).filter(is_running);
        match (aim, leader) {
            (Aim::StartAll, _) => members
                .filter(|node| !is_running(node))
                .map(Act::Start)
                .collect(),
            (_, None) => Vec::new(),
            (Aim::KillLeader, Some(leader)) => vec![Act::Kill(leader)],
            (Aim::IsolateLeader { followers }, Some(leader)) => {
                let others = members.filter(|&node| node != leader).take(followers);
                let mut side: Vec<NodeId> = others.chain([leader]).collect();
                side.sort_unstable();
                vec![Act::Isolate(side)]
            }
        }
    }
}
