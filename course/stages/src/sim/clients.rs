//! The clients: they turn steps into requests, and record the history.

use std::collections::BTreeMap;
use std::time::Duration;

use super::history::Operation;
use super::plan::{Action, Plan, Step, TIMEOUT};
use crate::node::NodeId;
use crate::request::{Request, RequestId, Response, VersionVector};
use crate::value::Value;

pub(super) struct Clients {
    pub(super) history: Vec<Operation>,
    /// The place in the history of each request that has not ended.
    waiting: BTreeMap<RequestId, usize>,
    value_bytes: usize,
    labels: BTreeMap<u32, u32>,
}

/// A request that a client is about to send.
pub(super) struct Intent {
    pub(super) id: RequestId,
    pub(super) via: NodeId,
    step: u32,
    action: Action,
    request: Request,
}

impl Clients {
    pub(super) fn new(plan: &Plan) -> Clients {
        Clients {
            history: Vec::new(),
            waiting: BTreeMap::new(),
            value_bytes: plan.value_bytes,
            labels: plan.labels.clone(),
        }
    }

    /// The value that a step writes.
    fn value(&self, step: u32) -> Value {
        let label = self.labels.get(&step).copied().unwrap_or(step);
        Value::plain(step, self.value_bytes).labelled(label)
    }

    pub(super) fn are_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(super) fn first_request(&self, step: &Step) -> Intent {
        let key = step.key.clone();
        let request = match step.action {
            Action::Put => Request::Put {
                key,
                value: self.value(step.number),
                context: VersionVector::new(),
            },
            Action::FinalGetLocal => Request::GetLocal { key },
            Action::Get
            | Action::FinalGet
            | Action::AddToCart
            | Action::Swap
            | Action::SwapAt(_) => Request::Get { key },
        };
        Intent {
            id: RequestId(2 * step.number),
            via: step.via,
            step: step.number,
            action: step.action,
            request,
        }
    }

    /// The write that follows the successful read of a read-modify-write.
    pub(super) fn next_request(&self, place: usize) -> Option<Intent> {
        let read = &self.history[place];
        let Request::Get { key } = &read.request else {
            return None;
        };
        let values = read.returned()?;
        let request = match read.action {
            Action::AddToCart => Request::Put {
                key: key.clone(),
                value: self.value(read.step).added_to(values),
                context: match &read.response {
                    Some(Response::Siblings { context, .. }) => context.clone(),
                    _ => VersionVector::new(),
                },
            },
            Action::Swap | Action::SwapAt(_) => Request::CompareAndSet {
                key: key.clone(),
                expected: values.first().cloned(),
                value: self.value(read.step),
            },
            _ => return None,
        };
        Some(Intent {
            id: RequestId(2 * read.step + 1),
            via: match read.action {
                Action::SwapAt(node) => node,
                _ => read.via,
            },
            step: read.step,
            action: read.action,
            request,
        })
    }

    /// Records that a request is sent, and returns its place in the history.
    pub(super) fn begin(&mut self, intent: Intent, now: Duration) -> usize {
        let place = self.history.len();
        self.waiting.insert(intent.id, place);
        self.history.push(Operation {
            id: intent.id,
            step: intent.step,
            action: intent.action,
            via: intent.via,
            request: intent.request,
            start: now,
            end: now + TIMEOUT,
            response: None,
        });
        place
    }

    /// Records a response or a timeout, and returns the request's place unless it had ended.
    pub(super) fn end(
        &mut self,
        id: RequestId,
        response: Option<Response>,
        now: Duration,
    ) -> Option<usize> {
        let place = self.waiting.remove(&id)?;
        self.history[place].end = now;
        self.history[place].response = response;
        Some(place)
    }
}
