//! The JSON bodies of the routes `/v1/cuts` and `/v1/backup`. A page of a cut has the form of
//! [`crate::wire::encode_page`]. [`Cuts`] is what asks a cluster for them.

use std::collections::BTreeMap;

use bytes::Bytes;
use mds_types::NodeId;
use mds_types::changes::{Change, ChangePage, Frontier};
use mds_types::database::DatabaseCount;
use mds_types::flush::FlushRecord;
use serde::{Deserialize, Serialize};

pub use crate::value::Text;
use crate::{Keyspace, Page, Result};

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
    /// The size limits of the databases that evict any key, in bytes.
    pub bounds: BTreeMap<u8, u64>,
    /// Those of the databases that evict only keys with a TTL. They are kept apart, so that a
    /// reader that does not know the policy sets no limit that evicts more.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub volatile_limits: BTreeMap<u8, u64>,
    /// The size limits that refuse writes. Older nodes omit it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub size_caps: BTreeMap<u8, u64>,
    /// Whether requests without a keyspace name the keys of database 0.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub defaults_to_database_0: bool,
    /// A rough size of one copy of all data, for a progress bar.
    pub bytes_estimate: u64,
}

/// The query with which a client of `POST /v1/cuts` says that it knows the databases from 16 on.
/// The command line of 0.6.0 would take their keys for those of the Cluster port.
pub const KNOWS_MORE_DATABASES: &str = "databases=all";

/// The body of `POST /v1/cuts`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Wanted {
    /// The partitions. `None` stands for all.
    pub partitions: Option<Vec<u16>>,
    /// Accepts partitions with too few replicas, and leaves out those without any.
    pub whatever_is_left: bool,
    /// Later cuts will be asked for their changes since this one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub tracks_changes: bool,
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
    /// The number of databases.
    #[serde(default, skip_serializing_if = "DatabaseCount::is_base")]
    pub databases: DatabaseCount,
    /// The databases that an import is filling. Their records are left out.
    pub loading_databases: Vec<u8>,
    /// Whether the same applies to the keys of the Cluster port.
    pub loading_cluster_keys: bool,
    /// If any, the import has closed only the keys of these keyspaces that begin with one of them.
    /// A read of changes has the other keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub loading_prefixes: Vec<Text>,
    /// The last flush of each database in its partitions, if that has an ID.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub flush_records: BTreeMap<u8, FlushRecord>,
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
    /// Present if the cut tracks changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tracking: Option<Tracking>,
}

/// What decides whether the changes of a partition describe it between two cuts.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Tracking {
    /// A hash of its replicas.
    pub replicas: u64,
    /// A record with this many copies is in every later cut, until a newer one replaces it.
    pub copies: u8,
    /// The replicas themselves.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<NodeId>,
    /// The ring changes that may have lost records, which no replica lists.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub lossy_changes: u64,
    /// The timestamp of the last flush of each of its databases that has had one.
    pub flushes: BTreeMap<u8, u64>,
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

/// The body of `POST /v1/cuts/changes` is a list of these. The response has the form of
/// [`crate::wire::encode_changes`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Query {
    /// The partition and the cut.
    pub token: String,
    /// Only keys after this one.
    pub after: Option<Text>,
    /// Only keys that may have changed since. `None` for all.
    pub since: Option<Frontier>,
    /// Keys that are read even if they have not changed, in ascending order.
    #[serde(default)]
    pub keys: Vec<Text>,
}

impl From<Page> for ChangePage {
    fn from(Page { records, next }: Page) -> ChangePage {
        let changes = records
            .into_iter()
            .map(|record| Change { record, copies: 0 });
        ChangePage {
            changes: changes.collect(),
            next,
            frontier: Frontier::default(),
        }
    }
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

/// A request that may run while its caller goes on. Calling it waits for the result.
pub type Pending<'a, T> = Box<dyn FnOnce() -> Result<T> + 'a>;

/// The cuts of a cluster. An implementation repeats a request that was not answered.
#[expect(clippy::missing_errors_doc, reason = "errors are the implementer's")]
pub trait Cuts {
    /// The cluster's identity and settings.
    fn source(&self) -> Result<Source>;

    /// Takes a cut.
    fn take(&self, wanted: &Wanted) -> Result<Cut>;

    /// A partition's records behind a key. `None` if the cut can no longer be read.
    fn page(&self, token: &str, after: Option<Bytes>) -> Result<Option<Page>>;

    /// For a cut that tracks changes, a page for each of the first queries, or `None` if the
    /// changes are unknown. Empty if the cut can no longer be read.
    fn changes(&self, queries: &[Query]) -> Result<Vec<Option<ChangePage>>>;

    /// Starts [`Cuts::changes`]. By default the pages are read only when the result is awaited.
    fn start_changes(&self, queries: Vec<Query>) -> Pending<'_, Vec<Option<ChangePage>>> {
        Box::new(move || self.changes(&queries))
    }

    /// Ends a cut. If that fails, the cut ends by itself.
    fn release(&self, id: &str);
}
