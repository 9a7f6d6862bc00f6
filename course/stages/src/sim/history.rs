//! What clients saw: each request, when it began and ended, and its response.

use std::collections::BTreeMap;
use std::time::Duration;
use std::{fmt, slice};

use super::plan::Action;
use crate::node::NodeId;
use crate::request::{Key, Request, RequestId, Response};
use crate::value::Value;

#[derive(Clone, Hash, Debug)]
pub(crate) struct Operation {
    pub(crate) id: RequestId,
    /// The number of the step that it is a part of.
    pub(crate) step: u32,
    pub(crate) action: Action,
    pub(crate) via: NodeId,
    pub(crate) request: Request,
    pub(crate) start: Duration,
    /// When the response came, or the client gave up.
    pub(crate) end: Duration,
    pub(crate) response: Option<Response>,
}

impl Operation {
    /// The value that it tries to write. None: it is a read.
    pub(crate) fn written(&self) -> Option<&Value> {
        match &self.request {
            Request::Put { value, .. } | Request::CompareAndSet { value, .. } => Some(value),
            Request::Get { .. } | Request::GetLocal { .. } => None,
        }
    }

    /// The values that the key had according to the response. None: the response does not say.
    pub(crate) fn returned(&self) -> Option<&[Value]> {
        match self.response.as_ref()? {
            Response::Value(value) | Response::Mismatch(value) => {
                Some(value.as_ref().map_or(&[], slice::from_ref))
            }
            Response::Siblings { values, .. } => Some(values),
            Response::Written | Response::Failed => None,
        }
    }

    pub(crate) fn is_acknowledged_write(&self) -> bool {
        self.response == Some(Response::Written)
    }

    /// Whether the database has done its job, which includes a mismatch.
    pub(crate) fn has_succeeded(&self) -> bool {
        !matches!(self.response, None | Some(Response::Failed))
    }

    /// The request as a function call, such as `put(x, v7)`.
    pub(crate) fn call(&self) -> String {
        match &self.request {
            Request::Get { key } => format!("get({key})"),
            Request::GetLocal { key } => format!("get_local({key})"),
            Request::Put { key, value, .. } => format!("put({key}, {value:?})"),
            Request::CompareAndSet {
                key,
                expected,
                value,
            } => format!("cas({key}, {}, {value:?})", list(expected.as_slice())),
        }
    }

    /// The response in a few words.
    pub(crate) fn outcome(&self) -> String {
        match &self.response {
            None => "no response".to_owned(),
            Some(Response::Written) => "written".to_owned(),
            Some(Response::Failed) => "failed".to_owned(),
            Some(Response::Value(value)) => list(value.as_slice()),
            Some(Response::Siblings { values, .. }) => list(values),
            Some(Response::Mismatch(value)) => format!("mismatch with {}", list(value.as_slice())),
        }
    }
}

/// Names the operation in a sentence.
impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} via node {}", self.call(), self.via)
    }
}

/// Names the content of a log entry in a sentence.
pub(crate) fn entry(history: &[Operation], request: Option<RequestId>) -> String {
    let Some(id) = request else {
        return "an empty entry".to_owned();
    };
    match history.iter().find(|operation| operation.id == id) {
        Some(write) if write.written().is_some() => write.call(),
        Some(read) => format!("{} {id:?}", read.call()),
        None => format!("{id:?}"),
    }
}

/// Values for a sentence.
pub(crate) fn list(values: &[Value]) -> String {
    if values.is_empty() {
        return "nothing".to_owned();
    }
    let values: Vec<String> = values.iter().map(|value| format!("{value:?}")).collect();
    values.join(" and ")
}

/// The places in the history of each key's operations.
pub(crate) fn by_key(history: &[Operation]) -> BTreeMap<&Key, Vec<usize>> {
    let mut keys: BTreeMap<&Key, Vec<usize>> = BTreeMap::new();
    for (place, operation) in history.iter().enumerate() {
        keys.entry(operation.request.key()).or_default().push(place);
    }
    keys
}
