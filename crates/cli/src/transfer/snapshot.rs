//! What an export reads: a cut of the cluster, or its live records.

use std::cell::Cell;

use bytes::Bytes;
use mds_backup::{COMMAND, Request, Snapshots, attempt};
use mds_transfer::cut::{Cuts, Wanted};
use mds_transfer::{Cluster, Error, Keyspace, Page, Pinned, Pins, Records, Result, wire};
use mds_types::Record;
use mds_types::database::{DatabaseCount, LIBRARIES, prefix};
use mds_types::slot::partition_of;
use ureq::http::Method;

use super::node::{Node, now_ms, strange};
use crate::output;

/// The pauses before a read of a cut is repeated. After them a new cut avoids a dead replica.
const PAUSES_MS: [u64; 4] = [50, 200, 1_000, 2_000];

/// The records to export.
pub(super) struct Snapshot<'a> {
    pub(super) records: &'a dyn Records,
    pub(super) databases: DatabaseCount,
    /// The keyspaces that an import is filling.
    pub(super) closed: Vec<Keyspace>,
    /// The instant of the cut. `None` if each record is read at its own moment.
    pub(super) at_ms: Option<u64>,
}

impl Snapshot<'_> {
    /// What has expired by this time is left out.
    pub(super) fn now_ms(&self) -> u64 {
        self.at_ms.unwrap_or_else(now_ms)
    }
}

struct NodePins<'a> {
    node: &'a Node,
    is_lost: Cell<bool>,
}

impl NodePins<'_> {
    fn read(&self, route: &str, token: &str, body: &[u8]) -> Result<Bytes> {
        let request = Request::new(Method::POST, format!("/v1/cuts/{route}?token={token}"));
        match attempt(self.node, &request.body(body), &PAUSES_MS)? {
            Ok(response) => Ok(response.body),
            Err(why) => {
                self.is_lost.set(true);
                Err(Error::Unavailable(format!("the snapshot is lost: {why}")))
            }
        }
    }
}

impl Pins for NodePins<'_> {
    fn page(&self, token: &str, after: Option<Bytes>) -> Result<Page> {
        let body = self.read("page", token, &after.unwrap_or_default())?;
        wire::decode_page(body).ok_or_else(|| strange("a page of records"))
    }

    fn get(&self, token: &str, keys: &[Bytes]) -> Result<Vec<Option<Record>>> {
        let body = self.read("get", token, &wire::join(keys))?;
        wire::decode_records(body).ok_or_else(|| strange("a list of records"))
    }
}

/// Reads the live records.
pub(super) fn read_live<T>(node: &Node, read: impl Fn(&Snapshot<'_>) -> Result<T>) -> Result<T> {
    let state = node.state()?;
    read(&Snapshot {
        databases: state.databases,
        records: &node.records()?,
        closed: state.load.map(|load| load.keyspaces()).unwrap_or_default(),
        at_ms: None,
    })
}

/// Reads a cut that has this database, or else all keyspaces. If the cut is lost, `read` starts
/// over with a new one, up to `restarts` times.
pub(super) fn read_cut<T>(
    node: &Node,
    database: Option<u8>,
    mut restarts: u32,
    read: impl Fn(&Snapshot<'_>) -> Result<T>,
) -> Result<T> {
    let partition_count = node.state()?.partition_count;
    let partitions = |database| {
        let keys = [prefix(database), LIBRARIES];
        let all = keys.map(|key| partition_of(key, partition_count).0);
        Vec::from_iter(std::collections::BTreeSet::from(all))
    };
    let wanted = Wanted {
        partitions: database.map(partitions),
        ..Wanted::default()
    };
    loop {
        let (cut, is_lost) = (Snapshots(node, COMMAND).take(&wanted)?, Cell::new(false));
        let pins = NodePins { node, is_lost };
        let records = Pinned {
            pins: &pins,
            cut: &cut,
            partition_count,
        };
        let outcome = read(&Snapshot {
            records: &records,
            closed: cut.closed(),
            at_ms: Some(cut.at_ms),
            databases: cut.databases,
        });
        Snapshots(node, COMMAND).release(&cut.id);
        match outcome {
            Err(error) if pins.is_lost.get() && restarts > 0 => {
                output::note(format!("{error}; starting over"));
                restarts -= 1;
            }
            outcome => return outcome,
        }
    }
}
