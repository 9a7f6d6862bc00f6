//! The result of an assessment, which is also the JSON document of `GET /v1/health`.
//!
//! Fields are only ever added: readers ignore those they do not know.

use std::collections::{BTreeMap, BTreeSet};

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
    /// Ordered by name. Empty unless N names regions, or the members are in several.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub regions: Vec<RegionHealth>,
    /// Ordered by name. Empty unless the members are in several.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub zones: Vec<ZoneHealth>,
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

impl Finding {
    /// The kind that lasts until the primary region has the majority of Raft's voters.
    pub const VOTERS_ELSEWHERE: &str = "voters_elsewhere";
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
    /// Its progress, while it has partitions to copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copying: Option<crate::CopyProgress>,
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

/// One zone, and what its loss would do, given the nodes that are down now.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ZoneHealth {
    /// The setting `zone` of its nodes, as `REGION/ZONE` if they have a region.
    pub name: String,
    /// IDs of its members.
    pub nodes: Vec<String>,
    /// Whether some partition has no quorum without it.
    pub is_needed_by_requests: bool,
    /// Whether Raft has no majority without it.
    pub is_needed_by_raft: bool,
    /// Whether all its nodes may be restarted together.
    pub restart: Restart,
}

/// One region, and what depends on it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RegionHealth {
    /// The setting `region` of its nodes.
    pub name: String,
    /// Ids of its members.
    pub nodes: Vec<String>,
    /// How many of them are down.
    pub nodes_down: u32,
    /// Its replicas of each key. With a plain N: the most that any key has there.
    pub replicas: u32,
    /// Its Raft voters.
    pub voters: u32,
    /// Whether they are a majority of all voters.
    pub has_raft_majority: bool,
    /// By the name of another region: the median of the round trips between the nodes of the two,
    /// milliseconds. The last measurement remains while a region is unreachable.
    pub round_trips_ms: BTreeMap<String, u64>,
    /// How far it is behind the other regions.
    pub lag: RegionLag,
    /// What its loss would do to the other regions, given the nodes that are down now.
    pub if_lost: RegionLoss,
}

/// What a region is known to lack. Writes that are on their way to it are not counted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RegionLag {
    /// The age of the oldest write that it may lack, milliseconds. Absent if that is unknown, or if
    /// it has no replicas.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub behind_ms: Option<u64>,
    /// Hints that the reachable nodes of other regions store for its nodes. A write counts once for
    /// each replica that has missed it.
    pub hints: u64,
    /// The most closed epochs that one of its reachable nodes has not verified.
    pub unverified_epochs: u64,
    /// If all its nodes are down: since when, milliseconds since 1970, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unreachable_since_ms: Option<u64>,
}

/// The consequences of losing a region.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RegionLoss {
    /// What would fail in the other regions, for some keys or for all.
    pub stops: BTreeSet<Operation>,
    /// What would still work in all other regions that hold data.
    pub continues: BTreeSet<Operation>,
    /// What would be gone if its disks were destroyed.
    pub loses: DataLoss,
}

/// Work that needs one kind of quorum.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Operation {
    /// Plain reads and writes with the cluster's R and W.
    Default,
    /// Plain reads and writes with `local`.
    Local,
    /// Plain reads and writes with a majority of all replicas.
    Majority,
    /// Plain reads and writes with `each`.
    Each,
    /// Commands that need a Paxos round, and all commands of databases.
    Paxos,
    /// Snapshots, and so backups and exports.
    Backups,
    /// Ring changes, changes of users, new epochs, and the start of a node.
    Raft,
}

impl Operation {
    /// All, in their order.
    pub const ALL: [Operation; 7] = [
        Operation::Default,
        Operation::Local,
        Operation::Majority,
        Operation::Each,
        Operation::Paxos,
        Operation::Backups,
        Operation::Raft,
    ];

    /// Its name for people, in the plural.
    pub fn label(self) -> &'static str {
        match self {
            Operation::Default => "GET and SET on the Cluster port",
            Operation::Local => "GET and SET with the quorum local",
            Operation::Majority => "GET and SET with a majority",
            Operation::Each => "GET and SET with the quorum each",
            Operation::Paxos => "databases, counters and transactions",
            Operation::Backups => "backups",
            Operation::Raft => "adding, removing and restarting nodes",
        }
    }
}

/// The acknowledged writes that may exist in one region only.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DataLoss {
    /// None that used the cluster's W, a Paxos round or a database.
    Nothing,
    /// Those that no other region has received yet.
    RecentWrites,
    /// Some keys, or all, have no replica elsewhere.
    Keys,
}
