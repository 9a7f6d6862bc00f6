//! All that a run follows from: the cluster, the clients' steps and the faults.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use super::adversary::{Aim, Ambush};
use super::delay::Delay;
use crate::node::NodeId;
use crate::random::Random;
use crate::request::Key;

/// A client gives up after this time.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(1);

/// The time between a client and a node, each way.
pub(crate) const CLIENT_DELAY: Duration = Duration::from_micros(500);

/// The database gets this time without requests and faults before the final reads.
pub(crate) const SETTLING: Duration = Duration::from_secs(2);

/// The duration of a sync on a disk that stalls.
pub(crate) const STALLED_SYNC: Duration = Duration::from_millis(500);

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    /// Nodes at the start.
    pub(crate) nodes: u32,
    /// The delay of a message.
    pub(crate) link: Delay,
    /// The duration of a sync.
    pub(crate) disk: Delay,
    /// The probability that a message is lost.
    pub(crate) loss: f64,
    /// The probability that a message arrives twice.
    pub(crate) duplication: f64,
    /// The second copy takes so much longer than a message does.
    pub(crate) duplicate_delay: Duration,
    pub(crate) value_bytes: usize,
    /// For [`crate::Context::parameter`].
    pub(crate) parameters: BTreeMap<String, String>,
    pub(crate) steps: Vec<Step>,
    pub(crate) faults: Vec<Fault>,
    /// In the order in which they strike.
    pub(crate) ambushes: Vec<Ambush>,
    /// The run lasts at least so long, even without steps and faults.
    pub(crate) until: Duration,
    /// The number under which the value of a step is shown, if not under that of the step.
    pub(crate) labels: BTreeMap<u32, u32>,
}

/// Something that a client does. Steps begin on schedule, whether or not earlier ones have ended.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Step {
    /// Unique in the plan. It names the step's requests and its value.
    pub(crate) number: u32,
    pub(crate) at: Duration,
    /// The node to ask. If it is down, the client asks the next one that runs.
    pub(crate) via: NodeId,
    pub(crate) key: Key,
    pub(crate) action: Action,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Action {
    Get,
    Put,
    /// A read, and then a write of the merged siblings with one more item.
    AddToCart,
    /// A read, and then a compare-and-set that expects what was read.
    Swap,
    /// A swap whose compare-and-set goes to this node.
    SwapAt(NodeId),
    /// A read after the database has settled. It has to see all acknowledged writes.
    FinalGet,
    /// A final read of one node's own copy.
    FinalGetLocal,
}

impl Action {
    pub(crate) fn is_final(self) -> bool {
        matches!(self, Action::FinalGet | Action::FinalGetLocal)
    }
}

/// Acts that belong together, such as a crash and its restart. Shrinking removes all or none of
/// them, because a rule may be unfair to a cluster that never recovers.
pub(crate) type Fault = Vec<(Duration, Act)>;

/// Something that happens to the cluster.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Act {
    Kill(NodeId),
    Start(NodeId),
    /// A new node with an empty disk starts, and becomes a member.
    Join,
    /// A new node starts that knows only this one. No other node is told.
    JoinThrough(NodeId),
    /// A dead node stops being a member.
    Remove(NodeId),
    Cut(NodeId, NodeId),
    Mend(NodeId, NodeId),
    /// Cuts all links between these nodes and the others.
    Partition(Vec<NodeId>),
    /// A partition that replaces all earlier cuts.
    Isolate(Vec<NodeId>),
    /// Mends all links.
    Heal,
    Clock {
        node: NodeId,
        ahead_ms: i64,
    },
    Backup(NodeId),
    /// The disk of a dead node goes back to its backup.
    Restore(NodeId),
    /// The disk of a dead node loses the records that were appended in this period, and no others.
    Damage(NodeId, Range<Duration>),
    /// Until the node crashes, each sync that it begins takes [`STALLED_SYNC`].
    Stall(NodeId),
    Aimed(Aim),
}

impl Plan {
    /// A healthy cluster without clients.
    pub(crate) fn new(seed: u64, nodes: u32) -> Plan {
        Plan {
            seed,
            nodes,
            link: Delay::Uniform(2.0, 10.0),
            disk: Delay::Uniform(1.0, 4.0),
            loss: 0.0,
            duplication: 0.0,
            duplicate_delay: Duration::ZERO,
            value_bytes: 16,
            parameters: BTreeMap::new(),
            steps: Vec::new(),
            faults: Vec::new(),
            ambushes: Vec::new(),
            until: Duration::ZERO,
            labels: BTreeMap::new(),
        }
    }

    pub(crate) fn add_step(&mut self, at: Duration, via: NodeId, key: Key, action: Action) {
        self.steps.push(Step {
            number: self.steps.len() as u32 + 1,
            at,
            via,
            key,
            action,
        });
    }

    /// Renumbers the steps at random. Otherwise request IDs would be a perfect global clock.
    pub(crate) fn shuffle_numbers(&mut self) {
        let mut numbers: Vec<u32> = self.steps.iter().map(|step| step.number).collect();
        Random::new(self.seed).fork("numbers").shuffle(&mut numbers);
        for (step, number) in self.steps.iter_mut().zip(numbers) {
            step.number = number;
        }
    }

    /// The acts of all faults, in the order in which they happen.
    pub(crate) fn acts(&self) -> Vec<(Duration, Act)> {
        let mut acts = self.faults.concat();
        acts.sort_by_key(|(at, _)| *at);
        acts
    }

    /// When the last step or act begins, and at least [`Plan::until`].
    pub(crate) fn last_start(&self) -> Duration {
        let steps = self.steps.iter().map(|step| step.at);
        let acts = self.faults.iter().flatten().map(|(at, _)| *at);
        steps.chain(acts).fold(self.until, Duration::max)
    }
}

impl fmt::Display for Act {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Act::Kill(node) => write!(f, "node {node} crashes"),
            Act::Start(node) => write!(f, "node {node} restarts"),
            Act::Join => write!(f, "a new node joins"),
            Act::Remove(node) => write!(f, "node {node} is removed from the members"),
            Act::Cut(one, other) => write!(f, "the link between nodes {one} and {other} fails"),
            Act::Mend(one, other) => write!(f, "the link between nodes {one} and {other} recovers"),
            Act::Partition(side) => write!(f, "a partition cuts off the nodes {side:?}"),
            Act::JoinThrough(contact) => write!(f, "a new node starts, and knows node {contact}"),
            Act::Isolate(side) => match side[..] {
                [node] => write!(f, "now only node {node} is cut off"),
                _ => write!(f, "now only the nodes {side:?} are cut off"),
            },
            Act::Aimed(aim) => write!(f, "{aim:?}"),
            Act::Heal => write!(f, "the network heals"),
            Act::Clock { node, ahead_ms } => {
                write!(f, "the clock of node {node} is off by {ahead_ms:+} ms")
            }
            Act::Backup(node) => write!(f, "the disk of node {node} is backed up"),
            Act::Restore(node) => write!(f, "the disk of node {node} is restored from the backup"),
            Act::Damage(node, period) => write!(
                f,
                "the disk of node {node} loses what was appended from {} to {} ms",
                period.start.as_millis(),
                period.end.as_millis()
            ),
            Act::Stall(node) => write!(f, "the disk of node {node} stalls"),
        }
    }
}
