//! My database. So far it keeps its data in memory, and talks to no other node.

use std::collections::BTreeMap;
use std::process::ExitCode;

use mds_stages::{Context, Key, Node, NodeId, Request, RequestId, Response, System, Value};

struct Database {
    values: BTreeMap<Key, Value>,
}

/// What nodes send to each other, with `ctx.send`.
#[derive(Clone, Debug, Hash)]
enum Message {}

/// What a node reminds itself of, with `ctx.set_timer`.
#[derive(Clone, Debug)]
enum Timer {}

/// What a node writes to its disk, with `ctx.append` and `ctx.sync`.
#[derive(Clone, Debug, Hash)]
enum Record {}

impl Node for Database {
    type Message = Message;
    type Timer = Timer;
    type Record = Record;

    fn start(_ctx: &mut Context<Self>, _log: Vec<Record>) -> Self {
        Database {
            values: BTreeMap::new(),
        }
    }

    fn on_request(&mut self, ctx: &mut Context<Self>, id: RequestId, request: Request) {
        match request {
            Request::Get { key } => {
                let value = self.values.get(&key).cloned();
                ctx.reply(id, Response::Value(value));
            }
            Request::Put { key, value, .. } => {
                self.values.insert(key, value);
                ctx.reply(id, Response::Written);
            }
            // Stages 7 and 8 send these.
            Request::GetLocal { .. } | Request::CompareAndSet { .. } => {
                ctx.reply(id, Response::Failed);
            }
        }
    }

    fn on_message(&mut self, _ctx: &mut Context<Self>, _from: NodeId, message: Message) {
        match message {}
    }

    fn on_timer(&mut self, _ctx: &mut Context<Self>, timer: Timer) {
        match timer {}
    }
}

fn main() -> ExitCode {
    mds_stages::main(&[System::of::<Database>("mine")])
}
