//! One call of a node's method: what goes in, and the effects that come out.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use super::claim::Claim;
use crate::node::NodeId;
use crate::random::Random;
use crate::request::{Request, RequestId, Response};
use crate::system::Payload;

/// Effects of one call, at most. An endless loop that sends must not fill the memory.
pub const EFFECTS_MAX: usize = 50_000;

/// Why a call has not ended normally.
#[derive(Clone, PartialEq, Debug)]
pub enum Trouble {
    /// The message and the place of a panic in Rust.
    Panic(String),
    /// The message and the place of an exception in another language.
    Exception(String),
    /// What is wrong with an effect that the node has asked for.
    InvalidEffect(String),
    /// How the student's program has ended or broken the protocol. It takes no further call.
    Broken(String),
}

pub(crate) enum Input {
    Request {
        id: RequestId,
        request: Request,
    },
    Message {
        from: NodeId,
        message: Rc<dyn Payload>,
    },
    Timer(Rc<dyn Payload>),
}

impl Input {
    /// The method that handles it.
    pub(super) fn method(&self) -> &'static str {
        match self {
            Input::Request { .. } => "on_request",
            Input::Message { .. } => "on_message",
            Input::Timer(_) => "on_timer",
        }
    }
}

pub(crate) enum Effect {
    Send {
        to: NodeId,
        message: Rc<dyn Payload>,
        bytes: usize,
    },
    Reply {
        id: RequestId,
        response: Response,
    },
    SetTimer {
        delay: Duration,
        timer: Rc<dyn Payload>,
    },
    Append {
        record: Rc<dyn Payload>,
        bytes: usize,
    },
    Sync,
    Note(String),
    Report(Claim),
}

pub(crate) struct Call {
    pub(crate) node: NodeId,
    pub(crate) members: Rc<[NodeId]>,
    pub(crate) clock: Duration,
    pub(crate) random: Random,
    /// Whether the run begins with this call.
    pub(crate) is_first: bool,
    pub(crate) trouble: Option<Trouble>,
    /// The highest ID that any node has had.
    pub(super) last_node: NodeId,
    pub(super) parameters: Rc<BTreeMap<String, String>>,
    pub(super) parameters_read: Vec<String>,
    pub(super) effects: Vec<Effect>,
}

impl Call {
    #[track_caller]
    pub(crate) fn push(&mut self, effect: Effect) {
        assert!(
            self.effects.len() < EFFECTS_MAX,
            "one call has used its context {EFFECTS_MAX} times, which looks like an endless loop"
        );
        self.effects.push(effect);
    }

    pub(crate) fn exists(&self, node: NodeId) -> bool {
        (1..=self.last_node).contains(&node)
    }

    pub(crate) fn parameter(&mut self, name: &str) -> Option<String> {
        let value = self.parameters.get(name)?.clone();
        self.parameters_read.push(name.to_owned());
        Some(value)
    }
}
