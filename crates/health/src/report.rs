//! The input of an assessment: what each node says about itself.

use std::collections::BTreeMap;
use std::sync::Arc;

use mds_types::NodeId;
use serde::{Deserialize, Serialize};

use crate::backlog::CompactionReport;
use crate::databases::DatabaseReport;
use crate::words::counted;

/// The result of asking one node for its report.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Answer {
    /// The node answered.
    Report(Arc<Report>),
    /// The node could not be reached, or did not answer in time.
    Down {
        /// Since when it has been unreachable, milliseconds since 1970, if that is known.
        since_ms: Option<u64>,
    },
    /// The node could not be asked, or its answer was not understood.
    Unknown,
}

/// A Redis or Valkey that follows the cluster through one node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RedisReplica {
    /// The host from which it has connected, and the port at which it serves.
    pub address: String,
    /// The state of its link.
    pub state: LinkState,
}

/// The state of a [`RedisReplica`]. Of several, health shows the least.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LinkState {
    /// It follows, with this lag in milliseconds.
    Online(u64),
    /// The link has ended for this reason.
    Failed(String),
    /// It is getting its full copy.
    Copying,
    /// The link has ended, and the replica has not come back.
    Closed,
}

/// How far a node is with the partitions that it copies or refills.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct CopyProgress {
    /// The bytes that have come since the ring change or the node started.
    pub bytes: u64,
    /// Pages of further replicas that a refill has checked for recent writes. They add few bytes.
    #[serde(default)]
    pub checked_pages: u64,
    /// An estimate of the bytes that are left.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes_left: Option<u64>,
    /// The time for those at the rate so far.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seconds_left: Option<u64>,
}

impl std::fmt::Display for CopyProgress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} done", mds_units::size_text(self.bytes))?;
        if self.checked_pages > 0 {
            let pages = counted(self.checked_pages, "page");
            write!(f, ", {pages} of other replicas checked")?;
        }
        let size = self.bytes_left.map(mds_units::size_text);
        let time = self
            .seconds_left
            .map(|seconds| mds_units::duration_text(seconds.saturating_mul(1_000)));
        match (size, time) {
            (Some(size), Some(time)) => write!(f, ", about {size} and {time} remaining"),
            (Some(one), None) | (None, Some(one)) => write!(f, ", about {one} remaining"),
            (None, None) => Ok(()),
        }
    }
}

/// What one node says about itself.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// Whether its `/ready` succeeds.
    pub ready: bool,
    /// The text of its `/ready`.
    pub reason: String,
    /// `host:port` of its single-Redis port, if it has one.
    pub single: Option<String>,
    /// What makes requests fail there, by the kinds of the metric `trouble`.
    pub troubles: Vec<String>,
    /// The version of the ring that it knows.
    pub ring_version: u64,
    /// The Raft leader that it knows.
    pub leader: Option<NodeId>,
    /// The index of the last entry of Raft's log that it has applied. Older versions report none.
    pub raft_applied: Option<u64>,
    /// The hash chain over its entries up to that index. Older versions report none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub raft_chain: Option<String>,
    /// An index that it had applied 5 to 10 s ago, so that every member should have it by now.
    #[serde(default)]
    pub raft_overdue: u64,
    /// The Raft voters that it knows. Empty if it does not tell.
    #[serde(default)]
    pub raft_voters: Vec<NodeId>,
    /// Members to which it has no working connection.
    pub unreachable: Vec<NodeId>,
    /// Members whose answers to it keep stalling. Older versions report none.
    #[serde(default)]
    pub unstable: Vec<NodeId>,
    /// Its round trip to each peer that it has measured, whole milliseconds. Older versions report
    /// none.
    #[serde(default)]
    pub round_trips_ms: Vec<(NodeId, u64)>,
    /// Members at whose address it has found a node of another cluster.
    pub foreign: Vec<NodeId>,
    /// A sentence for each host of its `--join` that is no member. Older versions report none.
    #[serde(default)]
    pub missing_hosts: Vec<String>,
    /// Its values of [`Report::COMPARED_SETTINGS`]. Older versions report none.
    pub settings: BTreeMap<String, String>,
    /// Whether its TLS certificate has expired, by its own clock. Older versions do not tell.
    #[serde(default)]
    pub has_expired_certificate: bool,
    /// The location of its setting `backup`, once it has had time to report that.
    #[serde(default)]
    pub backup: Option<String>,
    /// Its latest link to a Redis replica, if that is recent.
    #[serde(default)]
    pub redis_replica: Option<RedisReplica>,
    /// Its `min-replicas-to-write`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas_min: Option<u8>,
    /// The hosts of the Redis Sentinels that monitor it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub redis_sentinels: Vec<String>,
    /// The address of each Redis replica that it keeps refusing, and the reason.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refused_replicas: Vec<(String, String)>,
    /// Why its last save of the RDB file has failed, if it has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed_save: Option<String>,
    /// The number of hints that it stores for each node.
    pub hints: Vec<(NodeId, u64)>,
    /// The time of the oldest of them, milliseconds since 1970. Zero if that is unknown.
    #[serde(default)]
    pub hints_oldest_ms: u64,
    /// Partitions of which it has a complete replica.
    pub partitions_held: u64,
    /// Partitions that it still has to copy from other replicas.
    pub partitions_to_copy: u64,
    /// How far it is with them.
    #[serde(default)]
    pub copying: CopyProgress,
    /// Databases of which it has missed batches that are not verified yet.
    pub gaps: u64,
    /// Databases in which it is catching up in order.
    #[serde(default)]
    pub lagging: u64,
    /// The longest time by which one of them is behind its sequencer, milliseconds.
    #[serde(default)]
    pub database_lag_ms: u64,
    /// What it holds of each database that it has anything of.
    #[serde(default)]
    pub databases: Vec<DatabaseReport>,
    /// It cannot tell that: it runs an older version, or its store is not open.
    #[serde(default)]
    pub omits_databases: bool,
    /// The databases in which it cannot go on building a search index. Older versions report none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stalled_builds: Vec<u8>,
    /// Epochs that are closed and not verified there.
    pub lag_epochs: u64,
    /// How long the oldest of these epochs has been closed, at least, milliseconds.
    pub lag_ms: u64,
    /// How far its clock is ahead of the members' median, milliseconds.
    pub clock_ahead_ms: i64,
    /// Damaged records that its scrub has found and could not repair.
    pub damaged_records: u64,
    /// Differences between replicas that its scrub has seen and no majority could decide.
    pub undecided_differences: u64,
    /// Its store has met damage. Raft may not have recorded that yet.
    #[serde(default)]
    pub is_store_damaged: bool,
    /// How much of its room for Paxos promises is used.
    #[serde(default)]
    pub promise_room_used_percent: u64,
    /// The file system of its data directory, if it has been measured.
    pub disk: Option<Disk>,
    /// What needs attention in its compaction. Older versions report nothing.
    #[serde(default)]
    pub compaction: CompactionReport,
}

/// The space on the file system of a data directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Disk {
    /// Bytes that are free.
    pub free_bytes: u64,
    /// The size of the file system.
    pub total_bytes: u64,
    /// With fewer free bytes than this, the node stores no new data.
    pub reserve_bytes: u64,
}

impl Disk {
    /// Whether its node takes no values from other replicas, and so cannot catch up.
    pub(crate) fn is_scarce(self) -> bool {
        self.free_bytes < self.reserve_bytes / 2
    }
}

/// Troubles with which a node does not answer as a replica.
const NO_REPLICA: [&str; 9] = [
    "starting",
    "unborn",
    "joining",
    "awaiting_upgrade",
    "refused",
    "stopped",
    "store_closed",
    "no_ring",
    "stuck",
];

/// Troubles with which a replica answers reads and refuses writes.
const READ_ONLY: [&str; 3] = ["store_hindered", "disk_low", "disk_stalled"];

impl Report {
    /// Whether its acceptor refuses Paxos prepares of further keys, or soon will.
    pub(crate) fn are_promises_full(&self) -> bool {
        /// Large keys no longer fit somewhat before the room is full.
        const FULL_PERCENT: u64 = 90;
        self.promise_room_used_percent >= FULL_PERCENT
    }

    /// Settings of a node whose difference shows only after a failover.
    pub const COMPARED_SETTINGS: [&str; 6] = [
        "fsync",
        "resp_connections_max",
        "resp_idle_timeout_ms",
        "ring_mode",
        "sentinel_names",
        "value_bytes_max",
    ];

    pub(crate) fn has(&self, kind: &str) -> bool {
        self.troubles.iter().any(|trouble| trouble == kind)
    }

    /// Whether the node answers reads as a replica.
    pub(crate) fn reads(&self) -> bool {
        !NO_REPLICA.iter().any(|kind| self.has(kind))
    }

    /// Whether the node stores writes as a replica.
    pub(crate) fn writes(&self) -> bool {
        self.reads() && !READ_ONLY.iter().any(|kind| self.has(kind))
    }
}
