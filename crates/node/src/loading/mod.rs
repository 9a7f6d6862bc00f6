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
//! The steps that build a search index are exempt from 1 and 3, since they write only the index.
//!
//! A load with prefixes closes only the keys that have one, and listings still show their names. A
//! script that comes upon such a key is refused as a whole. What concerns the whole keyspace
//! waits as for any load: a flush, a scan with values, a snapshot and eviction.
//!
//! A node that does not know the load is kept out by the [`Fence`].

mod fence;

use bytes::Bytes;
use mds_cluster::ClusterView;
use mds_exec::Program;
use mds_types::database::{LIBRARIES, before_keys, database_of, prefix};
use mds_types::slot::partition_of;
use mds_types::{PartitionId, planted};

use crate::api::{Op, Request, RequestError};

pub(crate) use mds_dynamo::loading::{covers, is_loading};

pub(crate) use self::fence::Fence;

/// The prefixes that a load has closed in a database. Empty if it has closed all keys.
pub(crate) fn closed_in(view: &ClusterView, database: u8) -> Option<&[Vec<u8>]> {
    let load = view.load.as_ref()?;
    load.includes(Some(database)).then_some(&view.load_prefixes)
}

/// Whether a partition holds a part of a keyspace that is closed as a whole.
pub(crate) fn holds_load(view: &ClusterView, partition: PartitionId, count: u16) -> bool {
    let load = view.load.as_ref().filter(|_| !planted!(SweepWhileLoading));
    load.filter(|_| view.load_prefixes.is_empty())
        .is_some_and(|load| {
            let mut loading = load.databases.iter();
            load.includes(None)
                || loading.any(|number| partition_of(prefix(number), count) == partition)
        })
}

/// The error for a request of a load that is not the present one.
pub(crate) fn unless_current(view: &ClusterView, id: u64) -> Option<RequestError> {
    let is_current = view.load.as_ref().is_some_and(|load| load.id == id);
    let why = "this node does not know the import: it has ended, or has only just begun";
    (!is_current).then(|| RequestError::NotReady(why.to_owned()))
}

/// Why this node assigns no version to a program on these keys, or without one to a plain write.
pub(crate) fn refusal_to_write(
    view: &ClusterView,
    keys: &[Bytes],
    program: Option<&Program>,
) -> Option<RequestError> {
    match program.and_then(Program::load) {
        Some(batch) => unless_current(view, batch.load),
        None if planted!(SweepWhileLoading) && program?.maintenance().is_some() => None,
        None if view.load.is_none() => None,
        None => keys.iter().find_map(|key| refusal_of_key(view, key, None)),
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
        None if key == LIBRARIES => refusal_by_handover(view),
        None => is_loading(view, key).then(|| closed_in_view(view, database_of(key))),
    }
}

/// The error for all keys of a database, or of the Cluster port, if a load has closed them all.
pub(crate) fn refusal_of_all_keys(
    view: &ClusterView,
    database: Option<u8>,
) -> Option<RequestError> {
    let is_closed = view.load.as_ref()?.includes(database) && view.load_prefixes.is_empty();
    is_closed.then(|| closed_in_view(view, database))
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
                Some(after) => Some(
                    load.databases
                        .iter()
                        .find(|number| before_keys(*number) == after)?,
                ),
            };
            load.includes(database).then_some(database)?
        }
        Op::Keys(_) if !view.load_prefixes.is_empty() => return None,
        Op::Keys(listing) => load
            .includes(listing.database)
            .then_some(listing.database)?,
        Op::Flush { database, .. } => closed_in(view, *database).map(|_| Some(*database))?,
        // Its commands are refused one by one.
        Op::Pipeline { .. } => return None,
        Op::Count { .. } | Op::Size { .. } | Op::StatusPoll(_) | Op::Snapshot(_) => return None,
    };
    Some(closed_in_view(view, database))
}

/// A handover also stops changes of the function libraries, which an import leaves open.
fn refusal_by_handover(view: &ClusterView) -> Option<RequestError> {
    let why = "a handover to Redis has closed the databases: see `mydatastore status`";
    let is_handover = view.load.as_ref()?.is_handover();
    is_handover.then(|| RequestError::NotReady(why.to_owned()))
}

fn closed_in_view(view: &ClusterView, database: Option<u8>) -> RequestError {
    refusal_by_handover(view).unwrap_or_else(|| closed(database, &view.load_prefixes))
}

/// The error for a client that needs a closed key.
pub(crate) fn closed(database: Option<u8>, prefixes: &[Vec<u8>]) -> RequestError {
    let what = match database {
        _ if !prefixes.is_empty() => "a key that this command needs is".to_owned(),
        Some(number) => format!("database {number} is"),
        None => "the keys of the Cluster port are".to_owned(),
    };
    let why = format!("{what} being imported: see `mydatastore import status`");
    RequestError::NotReady(why)
}
