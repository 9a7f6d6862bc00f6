//! `/v1/reform`.

use mds_health::DatabaseOutlook;
use serde::{Deserialize, Serialize};

use super::NamedNodeBody;

/// What forming the cluster anew comes to.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ReformBody {
    /// The new cluster's id; null as long as nothing has been done.
    pub cluster: Option<String>,
    /// The nodes that go on.
    pub left: Vec<SurvivorBody>,
    /// The members that are given up for ever.
    pub lost: Vec<NamedNodeBody>,
    /// Partitions there are.
    pub partitions: u16,
    /// Partitions without a replica left.
    pub partitions_gone: u16,
    /// Further partitions of which W replicas or more are gone, or a majority of one region's.
    pub partitions_at_risk: u16,
    /// The databases of which the surviving nodes hold anything, or may.
    #[serde(default)]
    pub databases: Vec<DatabaseOutlook>,
    /// The numbers of those that may not be a state that once existed.
    #[serde(default)]
    pub inconsistent_databases: Vec<u8>,
    /// Nodes that go on and hold data.
    pub holders: u16,
    /// Replicas of each key.
    pub n: u8,
    /// The replicas in each region so far. Absent in a cluster without regions.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub regions: std::collections::BTreeMap<String, u8>,
    /// Read quorum.
    pub r: u8,
    /// Write quorum.
    pub w: u8,
}

/// A node that goes on.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SurvivorBody {
    /// 16 hexadecimal digits.
    pub id: String,
    /// For people.
    pub name: String,
    /// Raft's term of the last entry in the node's log.
    pub term: u64,
    /// Index of the last entry in the node's log.
    pub index: u64,
    /// Whether all go on with its state.
    pub chosen: bool,
}

/// What `POST /v1/reform` takes.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReformAskBody {
    /// Ids of the nodes that are dead for good: exactly those that `GET /v1/reform` names.
    pub lost: Vec<String>,
    /// The databases that may become inconsistent: at least those that `GET /v1/reform` names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub inconsistent_databases: Vec<u8>,
}
