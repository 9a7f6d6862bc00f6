//! The lines of the protocol.

use mds_stages::{NodeId, VersionVector};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

/// A line from the judge.
#[derive(Serialize)]
pub(crate) struct Call<'a> {
    #[serde(flatten)]
    pub(crate) event: Event<'a>,
    pub(crate) node: NodeId,
    pub(crate) members: &'a [NodeId],
    /// Milliseconds.
    pub(crate) now: f64,
    pub(crate) seed: u64,
}

#[derive(Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub(crate) enum Event<'a> {
    Start { log: Vec<&'a Json> },
    Request { id: u32, request: Request },
    Message { from: NodeId, message: &'a Json },
    Timer { timer: &'a Json },
}

#[derive(Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(crate) enum Request {
    Get {
        key: String,
    },
    Put {
        key: String,
        value: String,
        context: VersionVector,
    },
    GetLocal {
        key: String,
    },
    Cas {
        key: String,
        expected: Option<String>,
        value: String,
    },
}

/// An item of the list that is a line from the program.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum Effect {
    Send { to: NodeId, message: Json },
    Reply { id: u32, response: Response },
    SetTimer { delay: f64, timer: Json },
    Append(Json),
    Sync,
    Note(String),
    ReportAlive(Vec<NodeId>),
    ReportLeader { term: u64, leader: NodeId },
    ReportApplied { index: u64, id: Option<u32> },
    Error(String),
}

/// One struct for all types, so that a language with fixed fields can leave the unused ones null.
#[derive(Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "a response such as {\"type\": \"written\"}"
)]
pub(crate) struct Response {
    pub(crate) r#type: ResponseType,
    pub(crate) value: Option<String>,
    pub(crate) values: Option<Vec<String>>,
    pub(crate) context: Option<VersionVector>,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ResponseType {
    Value,
    Siblings,
    Written,
    Mismatch,
    Failed,
}
