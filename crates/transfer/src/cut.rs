//! The JSON bodies of the routes `/v1/cuts` and `/v1/backup`. A page of a cut has the form of
//! [`crate::wire::encode_page`].

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Keyspace;

/// The response to `GET /v1/cuts`: what a backup needs to know besides the records.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Source {
    /// The ID of the cluster.
    pub cluster: String,
    /// The feature level in force.
    pub level: u32,
    /// The number of partitions.
    pub partition_count: u16,
    /// The rules of each user, with the hashes of its passwords.
    pub users: BTreeMap<String, String>,
    /// The size limits of the databases that have one, in bytes.
    pub bounds: BTreeMap<u8, u64>,
    /// A rough size of one copy of all data, for a progress bar.
    pub bytes_estimate: u64,
}

/// The body of `POST /v1/cuts`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Wanted {
    /// The partitions. `None` stands for all.
    pub partitions: Option<Vec<u16>>,
    /// Accepts partitions with too few replicas, and leaves out those without any.
    pub whatever_is_left: bool,
}

/// The response to `POST /v1/cuts`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Cut {
    /// Its name in `DELETE /v1/cuts/{id}`.
    pub id: String,
    /// Its instant, in milliseconds since 1970. Values that had expired by then are left out.
    pub at_ms: u64,
    /// The partitions that can be read, in ascending order.
    pub partitions: Vec<CutPartition>,
    /// The partitions without any replica. Empty unless `whatever_is_left` was set.
    pub missing: Vec<u16>,
    /// The databases that an import is filling. Their records are left out.
    pub loading_databases: Vec<u8>,
    /// Whether the same applies to the keys of the Cluster port.
    pub loading_cluster_keys: bool,
}

impl Cut {
    /// The keyspaces that it lacks, because an import was filling them.
    pub fn closed(&self) -> Vec<Keyspace> {
        let databases = self.loading_databases.iter().copied().map(Some);
        let cluster_keys = self.loading_cluster_keys.then_some(None);
        databases.chain(cluster_keys).collect()
    }
}

/// One partition of a [`Cut`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CutPartition {
    /// Its number.
    pub partition: u16,
    /// The parameter of `POST /v1/cuts/page`. It needs no escaping, and any node accepts it.
    pub token: String,
    /// Whether enough replicas were pinned. If not, acknowledged writes may be missing.
    pub has_quorum: bool,
}

/// The body of `PUT /v1/backup`: a backup that has succeeded.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LastBackup {
    /// Its name, of at most 256 bytes.
    pub name: String,
    /// Where it is stored, without credentials, in at most 1,024 bytes.
    pub location: String,
    /// The instant of its oldest cut, in milliseconds since 1970.
    pub at_ms: u64,
    /// The keys in it.
    pub keys: u64,
    /// The bytes of all files that it needs.
    pub bytes: u64,
}
