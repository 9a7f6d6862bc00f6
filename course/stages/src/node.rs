//! The trait that a student implements, and all that a node can do.

use std::fmt::Debug;
use std::hash::Hash;
use std::marker::PhantomData;
use std::rc::Rc;
use std::str::FromStr;
use std::time::Duration;

use crate::request::{Request, RequestId, Response};
use crate::sim::call::{Call, Effect};
use crate::sim::claim::{Claim, Reign};
use crate::size::size_of;

/// Nodes are numbered from 1.
pub type NodeId = u32;

/// One process of a database. The simulator calls one method at a time.
///
/// A crash drops the node, its timers and the records that it has not synced. The node must be
/// deterministic: use `BTreeMap` instead of `HashMap`, and the clock and the random numbers of the
/// [`Context`].
pub trait Node: Sized + 'static {
    /// What nodes send to each other. Derive `Hash`: the simulator measures sizes with it.
    type Message: Clone + Debug + Hash;
    /// What a node is told when one of its timers fires.
    type Timer: Clone + Debug;
    /// An entry of the log on the node's disk.
    type Record: Clone + Debug + Hash;

    /// The process starts, for the first time or after a crash. `log` has all synced records,
    /// oldest first.
    fn start(ctx: &mut Context<Self>, log: Vec<Self::Record>) -> Self;

    /// A client asks for something, and waits up to a second for [`Context::reply`].
    fn on_request(&mut self, ctx: &mut Context<Self>, id: RequestId, request: Request);

    /// A message arrives.
    fn on_message(&mut self, ctx: &mut Context<Self>, from: NodeId, message: Self::Message);

    /// A timer fires.
    fn on_timer(&mut self, ctx: &mut Context<Self>, timer: Self::Timer);
}

/// A node's network, disk and clock. What the node asks for happens in the order of its calls.
pub struct Context<'a, N> {
    pub(crate) call: &'a mut Call,
    node: PhantomData<N>,
}

impl<'a, N: Node> Context<'a, N> {
    pub(crate) fn new(call: &'a mut Call) -> Self {
        let node = PhantomData;
        Context { call, node }
    }

    /// This node.
    pub fn id(&self) -> NodeId {
        self.call.node
    }

    /// All nodes of the cluster in ascending order, including this one and those that are down.
    /// When an operator changes the list, all nodes see the change at the same instant.
    /// In stage 9 it has only the nodes that this one knew at its first start.
    pub fn members(&self) -> Vec<NodeId> {
        self.call.members.to_vec()
    }

    /// The members without this node.
    pub fn peers(&self) -> Vec<NodeId> {
        let mut peers = self.members();
        peers.retain(|&member| member != self.id());
        peers
    }

    /// Sends a message. Messages may overtake each other, and are lost if the receiver is down or
    /// cut off. A message to this node itself takes no time and counts in no budget.
    #[track_caller]
    pub fn send(&mut self, to: NodeId, message: N::Message) {
        assert!(self.call.exists(to), "there is no node {to} to send to");
        let bytes = size_of(&message);
        let message = Rc::new(message);
        self.call.push(Effect::Send { to, message, bytes });
    }

    /// Answers a client. Any node may answer, and only the first answer counts.
    #[track_caller]
    pub fn reply(&mut self, id: RequestId, response: Response) {
        self.call.push(Effect::Reply { id, response });
    }

    /// Calls [`Node::on_timer`] once, after a delay. A timer cannot be cancelled.
    #[track_caller]
    pub fn set_timer(&mut self, delay: Duration, timer: N::Timer) {
        let timer = Rc::new(timer);
        self.call.push(Effect::SetTimer { delay, timer });
    }

    /// Appends a record to the log. Until [`Context::sync`] has ended, a crash loses it.
    #[track_caller]
    pub fn append(&mut self, record: N::Record) {
        let bytes = size_of(&record);
        let record = Rc::new(record);
        self.call.push(Effect::Append { record, bytes });
    }

    /// Makes the log durable, like `fsync`. The node is blocked for some milliseconds. What it
    /// sends after this call leaves only when the sync has ended, and never if it crashes first.
    #[track_caller]
    pub fn sync(&mut self) {
        self.call.push(Effect::Sync);
    }

    /// This node's wall clock when the method was called. Other nodes' clocks may differ.
    pub fn now(&self) -> Duration {
        self.call.clock
    }

    /// A random number below `bound`, which follows from the run's seed.
    #[track_caller]
    pub fn random(&mut self, bound: u64) -> u64 {
        assert!(bound > 0, "no number is below 0");
        self.call.random.below(bound)
    }

    /// Adds a line to the trace of the run. Unlike `println!`, it shows only in a failing run.
    #[track_caller]
    pub fn note(&mut self, text: impl Into<String>) {
        self.call.push(Effect::Note(text.into()));
    }

    /// Stage 9: tells the judge which nodes this one believes to be alive. The report holds until
    /// the next one, or a crash.
    #[track_caller]
    pub fn report_alive(&mut self, nodes: impl IntoIterator<Item = NodeId>) {
        let claim = Claim::Alive(nodes.into_iter().collect());
        self.call.push(Effect::Report(claim));
    }

    /// Stages 10 and 11: tells the judge that this node has won a term, or has learned who has.
    #[track_caller]
    pub fn report_leader(&mut self, term: u64, leader: NodeId) {
        let claim = Claim::Leader(Reign { term, leader });
        self.call.push(Effect::Report(claim));
    }

    /// Stage 11: tells the judge that this node applies the committed entry at an index, from 1 on.
    /// `request` is the one in the entry, if it has one.
    #[track_caller]
    pub fn report_applied(&mut self, index: u64, request: Option<RequestId>) {
        let claim = Claim::Applied { index, request };
        self.call.push(Effect::Report(claim));
    }

    /// A parameter of your own from a sweep's scenario, such as `w` in `ops=500&w=3`. The stages
    /// set none, so they run with the default.
    #[track_caller]
    pub fn parameter<T: FromStr>(&mut self, name: &str, default: T) -> T {
        let Some(text) = self.call.parameter(name) else {
            return default;
        };
        match text.parse() {
            Ok(value) => value,
            Err(_) => panic!("`{text}` is not a valid value of the parameter `{name}`"),
        }
    }
}
