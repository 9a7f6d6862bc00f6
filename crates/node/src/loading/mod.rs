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
use mds_types::database::{DATABASE_COUNT, before_keys, database_of, prefix};
use mds_types::slot::partition_of;
use mds_types::{PartitionId, planted};

use crate::api::{Op, Request, RequestError};

pub(crate) use mds_dynamo::loading::is_loading;

pub(crate) use self::fence::Fence;

/// Whether a partition holds a part of such a keyspace.
pub(crate) fn holds_load(view: &ClusterView, partition: PartitionId, count: u16) -> bool {
    let load = view.load.as_ref().filter(|_| !planted!(SweepWhileLoading));
    load.is_some_and(|load| {
        let mut loading = (0..DATABASE_COUNT).filter(|it| load.includes(Some(*it)));
        load.includes(None) || loading.any(|it| partition_of(&prefix(it), count) == partition)
    })
}

fn unless_current(view: &ClusterView, id: u64) -> Option<RequestError> {
    let is_current = view.load.as_ref().is_some_and(|load| load.id == id);
    let why = "this node does not know the import: it has ended, or has only just begun";
    (!is_current).then(|| RequestError::NotReady(why.to_owned()))
}

/// Why this node assigns no version to a program on this key, or without one to a plain write.
pub(crate) fn refusal_to_write(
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

/// [`refusal`] for a plain write of this key, which belongs to the load with this ID if any.
pub(crate) fn refusal_of_key(
    view: &ClusterView,
    key: &[u8],
    load: Option<u64>,
) -> Option<RequestError> {
    match load {
        Some(id) => unless_current(view, id),
        None => is_loading(view, key).then(|| closed(database_of(key))),
    }
}

/// Why a request is refused because of a load, or because its load is over.
pub(crate) fn refusal(view: &ClusterView, request: &Request) -> Option<RequestError> {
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
        Op::Count { .. } | Op::Size { .. } | Op::StatusPoll(_) | Op::Snapshot(_) => return None,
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
