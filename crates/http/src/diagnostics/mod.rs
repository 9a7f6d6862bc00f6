//! An operator's questions about the whole cluster: `/v1/hotkeys`, `/v1/bigkeys`, `/v1/slowlog`,
//! `/v1/clients`, `/v1/disk` and `/v1/history`.
//!
//! The node that is asked puts a [`Question`] to every member, itself included, and merges the
//! answers. An answer is JSON, so that later versions can add fields.
//!
//! **Invariants**
//!
//! 1. Every member is either part of a result, or named in its `missing` with the reason.
//! 2. The size of a node's answer is bounded, whatever its data and clients.
//! 3. Disk and history have no key names, because they need only the right to see status.

mod big_keys;
mod clients;
mod count;
mod disk;
mod history;
mod hot_keys;
mod slow_log;

use std::sync::Arc;
use std::time::Duration;

use axum::http::Uri;
use bytes::Bytes;
use mds_cluster::ClusterView;
use mds_node::activity::{Activity, KeyName, Topic};
use mds_node::api::{Described, Op, Outcome, RequestOptions, StatusPoll};
use mds_types::NodeId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub(crate) use self::big_keys::big_keys;
pub use self::big_keys::{BigKeyBody, BigKeysBody};
pub(crate) use self::clients::clients;
pub use self::clients::{ClientsBody, ConnectionBody, HostBody, NodeClientsBody};
use self::count::CountMode;
pub use self::count::{CountBody, CountingBody, TotalsBody};
pub use self::disk::{CompactionBody, DatabaseUsageBody, DiskBody, FilesBody, NodeDiskBody};
pub(crate) use self::disk::{disk, usage};
pub(crate) use self::history::history;
pub(crate) use self::hot_keys::hot_keys;
pub use self::hot_keys::{HotKeyBody, HotKeysBody};
pub(crate) use self::slow_log::slow_log;
pub use self::slow_log::{CommandBody, SlowCommandBody, SlowLogBody};
use crate::query::Query;
use crate::{App, Keyspace, key, rdb, watch};

/// How long the other nodes have to answer. A node waits for its count for less than this.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(2);

/// The rows of a list, unless the request has a `limit`.
const LIMIT_DEFAULT: usize = 20;

/// What one node asks another.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Question {
    HotKeys,
    SlowLog,
    Clients,
    Disk(CountMode),
    BigKeys(CountMode),
    History,
    /// What the node has sent to Redis replicas.
    ReplicaHistory,
}

/// A member that is not part of a result.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MissingBody {
    /// Its name.
    pub node: String,
    /// Its id.
    pub id: String,
    /// Why it is missing.
    pub reason: String,
}

/// A key as the application named it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct KeyBody {
    /// None: the keyspace of the Cluster port.
    pub database: Option<u8>,
    /// Percent-encoded. Only the start of a long name.
    pub key: String,
    /// The length of the whole name.
    pub key_bytes: usize,
}

impl KeyBody {
    fn of(name: &KeyName) -> KeyBody {
        KeyBody {
            database: name.database,
            key: key::encode(&name.start),
            key_bytes: name.length,
        }
    }
}

/// The answers of the members to one question.
struct Gathered<T> {
    /// By the names of the nodes, in their order.
    answers: Vec<(Member, T)>,
    missing: Vec<MissingBody>,
}

/// A node that has answered.
#[derive(Clone, Debug)]
struct Member {
    id: NodeId,
    name: String,
}

impl Member {
    fn of(view: &ClusterView, id: NodeId) -> Member {
        let name = watch::name(view, id);
        Member { id, name }
    }
}

/// This node's answer to another node's question. None: it has none, or the question is newer.
pub(crate) async fn answer(app: &App, question: &[u8]) -> Option<Bytes> {
    own_answer(app, serde_json::from_slice(question).ok()?).await
}

async fn own_answer(app: &App, question: Question) -> Option<Bytes> {
    let topic = match question {
        Question::HotKeys => Topic::HotKeys,
        Question::SlowLog => Topic::Latencies,
        Question::Clients => Topic::Clients,
        Question::History => return encoded(&app.history.last_day()),
        Question::ReplicaHistory => return encoded(&rdb::own_history(app).await?),
        Question::Disk(mode) => return encoded(&disk::report(app, mode).await),
        Question::BigKeys(mode) => return encoded(&big_keys::report(app, mode).await),
    };
    match app.database.activity(topic).await? {
        Activity::HotKeys(keys) => encoded(&hot_keys::Report::of(&keys)),
        Activity::Latencies(latencies) => encoded(&slow_log::Report::of(&latencies)),
        Activity::Clients(clients) => encoded(&clients::Report::of(clients)),
        Activity::RedisServers(_) => None,
    }
}

fn encoded(value: &impl Serialize) -> Option<Bytes> {
    serde_json::to_vec(value).ok().map(Bytes::from)
}

/// Asks every member, and returns each one's answer or the reason why there is none.
async fn ask_all(app: &App, question: Question) -> Vec<(Member, Result<Bytes, &'static str>)> {
    const SILENT: &str = "it did not answer in time";
    let survey = StatusPoll::Reports {
        question: encoded(&question).unwrap_or_default(),
    };
    let options = RequestOptions {
        timeout_ms: Some(ANSWER_WAIT_MAX.as_millis() as u32),
        ..RequestOptions::default()
    };
    let own = tokio::time::timeout(ANSWER_WAIT_MAX, own_answer(app, question));
    let (own, others) = tokio::join!(own, app.ask(Op::StatusPoll(survey), options));
    let others = match others {
        Ok(Outcome::Members(others)) => others,
        _ => Vec::new(),
    };
    let view = app.database.view();
    let answer_of = |node: NodeId| match others.iter().find(|(other, _)| *other == node) {
        Some((_, Described::Changed { text, .. })) => Ok(text.clone()),
        Some((_, Described::AsKnown | Described::Silent)) => Err(SILENT),
        Some((_, Described::Away(_))) => Err("it cannot be reached"),
        None => Err("this node cannot ask it now"),
    };
    let peers = view.members.keys().filter(|node| **node != view.me);
    let answers = peers.map(|node| (*node, answer_of(*node)));
    let answers = answers.chain([(view.me, own.ok().flatten().ok_or(SILENT))]);
    let mut answers: Vec<_> = answers
        .map(|(node, answer)| (Member::of(&view, node), answer))
        .collect();
    // `node-2` comes before `node-10`.
    answers.sort_by_cached_key(|(member, _)| (member.name.len(), member.name.clone()));
    answers
}

async fn gather<T: DeserializeOwned>(app: &Arc<App>, question: Question) -> Gathered<T> {
    let (mut answers, mut missing) = (Vec::new(), Vec::new());
    for (member, answer) in ask_all(app, question).await {
        let parse = |text: Bytes| {
            serde_json::from_slice(&text).map_err(|_| "this node cannot parse its answer")
        };
        match answer.and_then(parse) {
            Ok(answer) => answers.push((member, answer)),
            Err(reason) => missing.push(MissingBody {
                node: member.name,
                id: member.id.to_string(),
                reason: reason.to_owned(),
            }),
        }
    }
    Gathered { answers, missing }
}

/// The encoded histories of the links to Redis replicas, from the members that answer.
pub(crate) async fn replica_histories(app: &Arc<App>) -> Vec<(NodeId, Vec<u8>)> {
    let answers = gather(app, Question::ReplicaHistory).await.answers;
    Vec::from_iter(
        answers
            .into_iter()
            .map(|(member, bytes)| (member.id, bytes)),
    )
}

/// The parameters of a request.
struct Parameters {
    limit: usize,
    /// Only keys of this database. `Some(None)` is the Cluster keyspace.
    database: Option<Option<u8>>,
    count: CountMode,
}

impl Parameters {
    fn parse(uri: &Uri, known: &[&str], limit_max: usize) -> Result<Parameters, String> {
        let query = Query::strict(uri.query(), known)?;
        let database = Keyspace::of(&query)?.map(Keyspace::database);
        Ok(Parameters {
            limit: query
                .number("limit", 1, limit_max)?
                .unwrap_or(LIMIT_DEFAULT),
            database,
            count: CountMode::parse(query.bytes("count"))?,
        })
    }

    fn selects(&self, key: &KeyBody) -> bool {
        self.database.is_none_or(|it| it == key.database)
    }
}

/// Zero before the cluster is initialized.
fn partition_count(app: &App) -> u16 {
    let view = app.database.view();
    view.config.as_ref().map_or(0, |it| it.partition_count)
}
