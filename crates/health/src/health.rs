//! The result of an assessment, which is also the JSON document of `GET /v1/health`.
//!
//! Fields are only ever added: readers ignore those they do not know.

use serde::{Deserialize, Serialize};

/// The health of a cluster at one moment.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Health {
    /// The verdict: the level of the first finding. Never `note`.
    pub level: Level,
    /// The first finding and its remedy in one line, for a terminal.
    pub summary: String,
    /// The most severe first. Never empty: a healthy cluster has a finding of the level `well`.
    pub findings: Vec<Finding>,
    /// All members and the assessing node, ordered by id.
    pub nodes: Vec<NodeHealth>,
    /// Redundancy.
    pub partitions: Partitions,
}

/// How severe a finding is, in the order in which findings are listed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Level {
    /// Requests fail.
    Critical,
    /// The cluster needs attention, or its health is not known.
    Warning,
    /// Nothing is wrong.
    Well,
    /// Information that does not change the verdict.
    Note,
}

/// One fact about the cluster, with advice.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Finding {
    /// A stable name for programs, such as `nodes_down`.
    pub kind: String,
    /// How severe it is.
    pub level: Level,
    /// One sentence.
    pub title: String,
    /// The cause and the consequences.
    pub why: String,
    /// What to do, in order.
    pub todo: Vec<Advice>,
    /// Ids of the nodes that it is about.
    pub nodes: Vec<String>,
}

/// One step towards health.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Advice {
    /// What to do.
    pub text: String,
    /// A shell command that does it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
}

/// The health of one node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NodeHealth {
    /// 16 hexadecimal digits.
    pub id: String,
    /// Its name, which other nodes may have too.
    pub name: String,
    /// What findings call it: its name, with the start of its id if the name is not unique.
    pub label: String,
    /// Whether it serves.
    pub state: NodeState,
    /// Since when it has been unreachable, milliseconds since 1970, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub down_since_ms: Option<u64>,
    /// `host:port` of its single-Redis port, if it has reported one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub single: Option<String>,
    /// Hints that other nodes store for it.
    pub missed_writes: u64,
    /// Whether it may be restarted now.
    pub restart: Restart,
}

/// Whether a node serves.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeState {
    /// It answered that it is ready.
    Serving,
    /// It answered that it is not ready.
    NotServing,
    /// It could not be reached, or did not answer in time.
    Down,
    /// It could not be asked.
    Unknown,
}

/// Whether a node may be restarted now.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Restart {
    /// The decision.
    pub answer: RestartAnswer,
    /// Why not, as a clause. Empty for `yes` and `down`.
    pub reason: String,
    /// The answer is `no` only because N, R, W or the number of Raft voters tolerate no absence.
    /// There will be no better moment than now.
    pub unavoidable: bool,
}

/// The decision about a restart.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestartAnswer {
    /// The other nodes serve all requests without it.
    Yes,
    /// The other nodes are not known to be ready for it yet.
    Later,
    /// Partitions would be without a quorum, or Raft without a majority.
    No,
    /// The node is down already.
    Down,
}

/// Partitions by the replicas that serve them.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Partitions {
    /// All partitions.
    pub total: u32,
    /// Partitions that have a quorum, but fewer than N replicas that store writes.
    pub degraded: u32,
    /// Partitions that lack a quorum for reads, writes or Paxos.
    pub unavailable: u32,
    /// One character per partition: `.` healthy, `d` degraded, `x` unavailable.
    pub map: String,
}
