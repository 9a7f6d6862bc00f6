//! The bodies of `/v1/backup/follower`, where a continuous backup reports its progress.

use serde::{Deserialize, Serialize};

/// The route.
pub const PATH: &str = "/v1/backup/follower";

/// A first base counts as making progress for so long after it has stored a file.
pub const PROGRESS_MS_MAX: u64 = 30_000;

/// The time between two reports of a follower.
pub const REPORT_EVERY_MS: u64 = 5_000;

/// The progress of a follower. It also takes or renews the lease on the location.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Report {
    /// A random number that identifies the process.
    pub id: u64,
    /// The name of the node or host that runs it.
    pub runner: String,
    /// Where the backup is stored.
    pub location: String,
    /// The backup has all writes that were acknowledged before this time, in milliseconds since
    /// 1970. It is 0 while there is none, and the cluster then keeps the time that it knows.
    pub stored_ms: u64,
    /// Why the latest attempt failed.
    pub error: Option<String>,
    /// The process ends, and frees the lease.
    pub has_stopped: bool,
    /// It has no base yet, and has not stored a data file lately either.
    #[serde(default)]
    pub is_without_progress: bool,
}

/// A continuous backup, as all routes show it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Status {
    /// Where the backup is stored.
    pub location: String,
    /// The node or host that reported last.
    pub runner: String,
    /// Whether a follower holds the lease.
    pub is_running: bool,
    /// See [`Report::stored_ms`].
    pub stored_ms: u64,
    /// How far the backup is behind. None while its first base is being taken without an error.
    pub lag_ms: Option<u64>,
    /// Why the latest attempt failed.
    pub error: Option<String>,
    /// What its latest instants lack, because an import or a restore has closed it, such as
    /// `database 3`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left_out: Vec<String>,
}
