//! The file with this node's [`History`] of Redis replicas.
//!
//! It is overwritten in place, within one sector. If it cannot be written or read, the replica that
//! has followed this node is refused after a restart, which loses no data.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mds_cluster::ClusterView;
use mds_disk::atomic_file::sync_parent;
use mds_runtime::NodeHandle;
use mds_transfer::feed::{Divergence, Followed, History, Origin};
use mds_transfer::{Error, Note};
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;

use crate::{App, diagnostics};

const FILE_NAME: &str = "redis-replica";

pub(super) struct HistoryFile {
    path: PathBuf,
    history: Arc<Mutex<History>>,
}

pub(super) fn origin_of(view: &ClusterView) -> Origin {
    Origin::new(view.cluster, view.me, view.epoch)
}

/// This node's history, for another node that asks.
pub(crate) async fn own_history(app: &App) -> Option<Vec<u8>> {
    Some(app.replica_link.history.get()?.get().await.encode())
}

fn store(path: &Path, history: History) -> io::Result<()> {
    let mut file = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(false)
        .open(path)?;
    if file.metadata()?.len() == 0 {
        sync_parent(path)?;
    }
    file.write_all(&history.encode())?;
    file.sync_data()
}

impl HistoryFile {
    pub(super) fn open(data_dir: &Path) -> HistoryFile {
        let path = data_dir.join(FILE_NAME);
        let stored = fs::read(&path)
            .ok()
            .and_then(|bytes| History::decode(&bytes));
        let history = Arc::new(Mutex::new(stored.unwrap_or_default()));
        HistoryFile { path, history }
    }

    pub(super) async fn get(&self) -> History {
        *self.history.lock().await
    }

    /// Returns once the change is durable. Writes nothing if the history stays the same.
    pub(super) async fn update(&self, change: impl FnOnce(&mut History)) {
        // The thread keeps the lock even if this future is dropped, so writes stay in order.
        let mut history = self.history.clone().lock_owned().await;
        let before = *history;
        change(&mut history);
        if *history == before {
            return;
        }
        let path = self.path.clone();
        if let Ok(Err(error)) = spawn_blocking(move || store(&path, *history)).await {
            tracing::warn!(%error, "cannot write the file {FILE_NAME} in the data directory");
        }
    }

    /// Why a replica must get no copy, by the histories of all nodes that answer.
    ///
    /// # Errors
    /// No majority has answered.
    pub(super) async fn divergence(
        &self,
        app: &Arc<App>,
        followed: Followed<'_>,
    ) -> Result<Option<Divergence>, Error> {
        let view = app.database.view();
        let here = origin_of(&view);
        if !here.shares_cluster_with(followed.id) {
            return Ok(self.get().await.divergence(here, followed));
        }
        let mut histories = Vec::new();
        for (node, bytes) in diagnostics::replica_histories(app).await {
            let origin = Origin::new(view.cluster, node, view.epoch);
            histories.extend(History::decode(&bytes).map(|history| (origin, history)));
        }
        self.update(|own| {
            for (_, other) in &histories {
                own.learn(here, *other);
            }
        })
        .await;
        let has_majority = 2 * histories.len() > view.members.len();
        match self.get().await.divergence(here, followed) {
            Some(refusal) if refusal != Divergence::NoWitness => Ok(Some(refusal)),
            _ if !has_majority => {
                let why = "too few nodes answer to tell whether the replica has the last copy";
                Err(Error::Unavailable(why.to_owned()))
            }
            Some(_) => Ok(History::ask_origin(histories, followed)),
            None => Ok(None),
        }
    }

    /// Records the loads that replace a database, until the node stops.
    pub(super) async fn record_replacements(self: Arc<Self>, mut node: NodeHandle) {
        loop {
            let view = node.view();
            if let Some(load) = &view.load
                && load.databases != 0
                && Note::is_replacing(&load.note)
            {
                self.update(|history| history.on_replacement(origin_of(&view)))
                    .await;
            }
            if !node.view_changed().await {
                return;
            }
        }
    }
}
