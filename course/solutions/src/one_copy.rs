//! Stage 1: one node with a write-ahead log.
//!
//! **Invariant.** A client learns of a value only after its record is durable. A sync blocks the
//! node, so no read can come between the append and the end of the sync.

use std::collections::BTreeMap;
use std::convert::Infallible;

use mds_stages::{Context, Key, Node, NodeId, Request, RequestId, Response, Value};

pub(crate) struct OneCopy {
    values: BTreeMap<Key, Value>,
}

impl Node for OneCopy {
    type Message = Infallible;
    type Timer = Infallible;
    type Record = (Key, Value);

    fn start(_ctx: &mut Context<Self>, log: Vec<(Key, Value)>) -> Self {
        let mut values = BTreeMap::new();
        for (key, value) in log {
            values.insert(key, value);
        }
        OneCopy { values }
    }

    fn on_request(&mut self, ctx: &mut Context<Self>, id: RequestId, request: Request) {
        let response = match request {
            Request::Get { key } => Response::Value(self.values.get(&key).cloned()),
            Request::Put { key, value, .. } => {
                ctx.append((key.clone(), value.clone()));
                ctx.sync();
                self.values.insert(key, value);
                Response::Written
            }
            Request::GetLocal { .. } | Request::CompareAndSet { .. } => Response::Failed,
        };
        ctx.reply(id, response);
    }

    fn on_message(&mut self, _ctx: &mut Context<Self>, _from: NodeId, message: Infallible) {
        match message {}
    }

    fn on_timer(&mut self, _ctx: &mut Context<Self>, timer: Infallible) {
        match timer {}
    }
}
