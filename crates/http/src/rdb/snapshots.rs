//! The snapshots of this node, for the threads that answer `SYNC` and `PSYNC`.
//!
//! **Invariants**
//!
//! 1. Every request fails once the client has gone, or the node's disk is low.
//! 2. All snapshots that were taken are released when this is dropped.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use mds_node::Trouble;
use mds_node::snapshot::{SnapshotOp, SnapshotOutcome, Token};
use mds_transfer::cut::{Cut, Cuts, Query, Source, Wanted};
use mds_transfer::{Error, Page, Pins, Result};
use mds_types::changes::ChangePage;
use mds_types::database::LIBRARIES;
use mds_types::{PartitionId, Record};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::Pieces;
use crate::reply::Refusal;
use crate::{App, cuts, scan};

pub(super) struct NodeSnapshots {
    app: Arc<App>,
    runtime: Handle,
    /// It does not keep the client's connection open.
    client: tokio::sync::mpsc::WeakSender<bytes::BytesMut>,
    pub(super) partition_count: u16,
    /// The snapshots that are not released yet, oldest first: the ID of each, and one of its
    /// tokens.
    open: Mutex<Vec<(u64, Token)>>,
}

pub(super) fn stopped() -> Error {
    Error::Unavailable("the client has gone, or this node is stopping".to_owned())
}

/// Turns the refusal of an HTTP request into its message.
fn no_snapshot(refusal: Refusal) -> Error {
    Error::Unavailable(format!("no snapshot was made: {}", refusal.body.error))
}

fn token_of(text: &str) -> Result<Token> {
    text.parse().map_err(|_| stopped())
}

impl NodeSnapshots {
    pub(super) fn new(app: Arc<App>, client: &Pieces) -> Result<NodeSnapshots> {
        Ok(NodeSnapshots {
            partition_count: scan::partition_count(&app).map_err(no_snapshot)?,
            app,
            runtime: Handle::current(),
            client: client.downgrade(),
            open: Mutex::default(),
        })
    }

    /// Reads from the oldest snapshot, so that its members keep it.
    pub(super) fn keep_oldest(&self) {
        let Some((_, token)) = self.open().first().cloned() else {
            return;
        };
        let keys = vec![LIBRARIES.into()];
        self.send(SnapshotOp::Get { token, keys });
    }

    fn open(&self) -> MutexGuard<'_, Vec<(u64, Token)>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn check_disk(&self) -> Result<()> {
        let troubles = self.app.database.condition().troubles;
        if (troubles.iter()).any(|trouble| matches!(trouble, Trouble::DiskLow { .. })) {
            let why = "this node has no disk space for a snapshot: use `mydatastore export`";
            return Err(Error::Unavailable(why.to_owned()));
        }
        Ok(())
    }

    /// Does not wait for the answer.
    fn send(&self, op: SnapshotOp) {
        let app = self.app.clone();
        self.runtime
            .spawn(async move { drop(cuts::ask(&app, op).await) });
    }

    /// Runs a request as a task, because a runtime that shuts down drops those without a panic.
    fn wait_for<T: Send + 'static>(
        &self,
        request: impl Future<Output = Result<T, Refusal>> + Send + 'static,
    ) -> Result<T> {
        if self
            .client
            .upgrade()
            .is_none_or(|client| client.is_closed())
        {
            return Err(stopped());
        }
        self.check_disk()?;
        let (sender, answer) = oneshot::channel();
        self.runtime
            .spawn(async move { drop(sender.send(request.await)) });
        let answer = answer.blocking_recv().map_err(|_| stopped())?;
        answer.map_err(no_snapshot)
    }

    fn ask(&self, op: SnapshotOp) -> Result<SnapshotOutcome> {
        let app = self.app.clone();
        self.wait_for(async move { cuts::ask(&app, op).await })
    }
}

impl Drop for NodeSnapshots {
    fn drop(&mut self) {
        let open = std::mem::take(&mut *self.open());
        for (id, _) in open {
            self.send(SnapshotOp::Release(id));
        }
    }
}

impl Cuts for NodeSnapshots {
    fn source(&self) -> Result<Source> {
        Ok(cuts::source_of(&self.app, self.partition_count))
    }

    fn take(&self, wanted: &Wanted) -> Result<Cut> {
        let all = || Vec::from_iter(0..self.partition_count);
        let partitions = wanted.partitions.clone().unwrap_or_else(all);
        let op = SnapshotOp::Take {
            partitions: partitions.into_iter().map(PartitionId).collect(),
            whatever_is_left: wanted.whatever_is_left,
            tracks_changes: wanted.tracks_changes,
        };
        let SnapshotOutcome::Taken(taken) = self.ask(op)? else {
            return Err(stopped());
        };
        let first = taken.partitions.first();
        self.open()
            .extend(first.map(|(token, _)| (taken.id, token.clone())));
        Ok(cuts::body_of(&taken))
    }

    fn page(&self, token: &str, after: Option<Bytes>) -> Result<Option<Page>> {
        Pins::page(self, token, after).map(Some)
    }

    fn changes(&self, queries: &[Query]) -> Result<Vec<Option<ChangePage>>> {
        let op = cuts::changes_op(queries.to_vec()).map_err(no_snapshot)?;
        match self.ask(op)? {
            SnapshotOutcome::Changes(pages) => Ok(pages),
            _ => Ok(Vec::new()),
        }
    }

    fn release(&self, id: &str) {
        if let Ok(id) = u64::from_str_radix(id, 16) {
            self.open().retain(|(open, _)| *open != id);
            self.send(SnapshotOp::Release(id));
        }
    }
}

impl Pins for NodeSnapshots {
    fn page(&self, token: &str, after: Option<Bytes>) -> Result<Page> {
        let app = self.app.clone();
        let token = token_of(token)?;
        self.wait_for(async move { cuts::read(&app, SnapshotOp::Page { token, after }).await })
    }

    fn get(&self, token: &str, keys: &[Bytes]) -> Result<Vec<Option<Record>>> {
        let app = self.app.clone();
        let token = token_of(token)?;
        let keys = keys.to_vec();
        self.wait_for(async move { cuts::read_keys(&app, &token, &keys).await })
    }
}
