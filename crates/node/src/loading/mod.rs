//! Keyspaces that an import or a restore is filling.
//!
//! **Invariants**, from the moment that a node's view has the load
//!
//! 1. Only requests with the load's ID read or write these keyspaces. Others get `LOADING`, or see
//!    none of their keys in a scan.
//! 2. Nothing there expires, is evicted or is collected. The source decides when a key has expired.
//! 3. The node assigns a version there only for a batch with the load's present ID. So it also
//!    refuses a write that it had queued, or that a node without the load forwards to it.
//!
//! A node that does not know the load is kept out by the [`Fence`].

mod fence;

use mds_cluster::ClusterView;
use mds_exec::Program;
use mds_types::database::{DATABASE_COUNT, LIBRARIES, before_keys, database_of, prefix};
use mds_types::slot::partition_of;
use mds_types::{PartitionId, planted};

pub(super) use self::fence::Fence;
use crate::api::{Now, Op, Request, RequestError};

/// Whether a stored key belongs to a keyspace that is being loaded.
pub(super) fn is_loading(view: &ClusterView, key: &[u8]) -> bool {
    let load = view.load.as_ref();
    load.is_some_and(|load| load.includes(database_of(key)) && key != LIBRARIES)
}

/// Whether a partition holds a part of such a keyspace.
pub(super) fn holds_load(view: &ClusterView, partition: PartitionId, count: u16) -> bool {
    let load = view.load.as_ref().filter(|_| !planted!(SweepWhileLoading));
    load.is_some_and(|load| {
        let mut loading = (0..DATABASE_COUNT).filter(|it| load.includes(Some(*it)));
        load.includes(None) || loading.any(|it| partition_of(&prefix(it), count) == partition)
    })
}

/// The time for a read that sees expired records too.
pub(super) fn before_any_expiry(now: Now) -> Now {
    Now { wall_us: 0, ..now }
}

fn unless_current(view: &ClusterView, id: u64) -> Option<RequestError> {
    let is_current = view.load.as_ref().is_some_and(|load| load.id == id);
    let why = "this node does not know the import: it has ended, or has only just begun";
    (!is_current).then(|| RequestError::NotReady(why.to_owned()))
}

/// Why this node assigns no version to a program on this key, or without one to a plain write.
pub(super) fn refusal_to_write(
    view: &ClusterView,
    key: &[u8],
    program: Option<&Program>,
) -> Option<RequestError> {
    match program.and_then(Program::load) {
        Some(batch) => unless_current(view, batch.load),
        None if planted!(SweepWhileLoading) && program?.maintenance().is_some() => None,
        None => is_loading(view, key).then(|| closed(database_of(key))),
    }
}

/// Why a request is refused because of a load, or because its load is over.
pub(super) fn refusal(view: &ClusterView, request: &Request) -> Option<RequestError> {
    if let Some(id) = request.options.load {
        return unless_current(view, id);
    }
    let load = view.load.as_ref()?;
    let of_key = |key: &[u8]| is_loading(view, key).then(|| database_of(key));
    let database = match &request.op {
        Op::Get { key } | Op::Put { key, .. } | Op::Delete { key } => of_key(key)?,
        Op::Update { keys, .. } | Op::Await { keys, .. } => {
            keys.iter().find_map(|it| of_key(it))?
        }
        // Only the start of a scan says which keyspace it is about.
        Op::Scan { after, .. } => {
            let database = match after {
                None => None,
                Some(after) => Some((0..DATABASE_COUNT).find(|it| before_keys(*it) == after)?),
            };
            load.includes(database).then_some(database)?
        }
        Op::Keys(listing) => load
            .includes(listing.database)
            .then_some(listing.database)?,
        Op::Flush { database } => of_key(&prefix(*database))?,
        Op::Count { .. } | Op::Size { .. } | Op::Survey(_) | Op::Cut(_) => return None,
    };
    Some(closed(database))
}

fn closed(database: Option<u8>) -> RequestError {
    let what = match database {
        Some(number) => format!("database {number} is"),
        None => "the keys of the Cluster port are".to_owned(),
    };
    let why = format!("{what} being imported: see `mydatastore import status`");
    RequestError::NotReady(why)
}
