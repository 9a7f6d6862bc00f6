//! A discrete-event simulator: it turns a [`Plan`](plan::Plan) into a [`Run`].
//!
//! **Invariants**
//!
//! 1. A node's effects happen in the order of its calls. A sync holds back all that follows it,
//!    and the node handles no input meanwhile.
//! 2. A crash loses the node's memory, its timers, its waiting inputs, the effects that a sync
//!    holds back, and the records that no finished sync covers. It loses nothing else.
//! 3. Random delays follow from the seed and from the chain of events that has caused them, not
//!    from one shared generator. So removing a request leaves the delays of the others as they
//!    were, which is why a failure survives shrinking.
//! 4. Every run ends: the number of calls is limited, and [`watchdog`] limits each call's time.

pub(crate) mod adversary;
pub(crate) mod call;
pub(crate) mod claim;
mod clients;
pub(crate) mod delay;
mod disk;
pub(crate) mod history;
pub(crate) mod notes;
mod panics;
pub(crate) mod plan;
mod queue;
pub(crate) mod topology;
pub(crate) mod trace;
pub(crate) mod watchdog;
mod world;

use std::collections::BTreeSet;
use std::time::Duration;

use crate::hash::hash;
use crate::node::NodeId;
use call::Trouble;
use history::Operation;
use trace::Trace;

pub(crate) use world::run;

/// All that has happened in a simulation.
pub(crate) struct Run {
    /// The clients' requests, in the order in which they began.
    pub(crate) history: Vec<Operation>,
    pub(crate) trace: Trace,
    /// When the simulation has stopped.
    pub(crate) end: Duration,
    /// The bytes on each node's disk at the end, from node 1 on.
    pub(crate) disk_bytes: Vec<usize>,
    /// How often a method of a node was called.
    pub(crate) calls: usize,
    /// The plan's parameters that some node has asked for.
    pub(crate) parameters_read: BTreeSet<String>,
    /// Why and when the run has stopped early, if it has.
    pub(crate) halt: Option<(Halt, Duration)>,
}

/// Why a run cannot go on.
#[derive(PartialEq, Debug)]
pub(crate) enum Halt {
    Failed {
        node: NodeId,
        method: &'static str,
        trouble: Trouble,
    },
    /// The nodes have used up their calls.
    Endless,
}

impl Run {
    /// A hash of the history and the traffic. Runs with equal digests have equal metrics.
    pub(crate) fn digest(&self) -> u64 {
        let messages = self.trace.messages();
        let traffic: Vec<_> = messages
            .map(|sent| (sent.at, sent.to, sent.bytes))
            .collect();
        hash(&(&self.history, traffic))
    }
}

#[cfg(test)]
mod tests;
