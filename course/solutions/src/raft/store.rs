//! The state machine. Its results depend only on the requests and their order.

use std::collections::{BTreeMap, BTreeSet};

use mds_stages::{Key, Request, RequestId, Response, Value};

#[derive(Clone, Default)]
pub(super) struct Store {
    values: BTreeMap<Key, Value>,
    applied: BTreeSet<RequestId>,
}

impl Store {
    /// None: the request is in the log twice, because the network has duplicated it.
    pub(super) fn apply(&mut self, id: RequestId, request: &Request) -> Option<Response> {
        if !self.applied.insert(id) {
            return None;
        }
        let current = self.values.get(request.key()).cloned();
        Some(match request {
            Request::Get { .. } | Request::GetLocal { .. } => Response::Value(current),
            Request::CompareAndSet { expected, .. } if *expected != current => {
                Response::Mismatch(current)
            }
            Request::Put { key, value, .. } | Request::CompareAndSet { key, value, .. } => {
                self.values.insert(key.clone(), value.clone());
                Response::Written
            }
        })
    }
}
