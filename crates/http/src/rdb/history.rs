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
use mds_transfer::Note;
use mds_transfer::feed::{Divergence, Followed, History, Origin};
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

/// Why a replica must get no copy. Without a witness of its link, the other nodes are asked.
pub(super) async fn divergence(
    app: &Arc<App>,
    own: History,
    followed: Followed<'_>,
) -> Option<Divergence> {
    let view = app.database.view();
    let verdict = own.divergence(origin_of(&view), followed);
    if verdict != Some(Divergence::NoWitness) {
        return verdict;
    }
    let answers = diagnostics::replica_histories(app).await;
    let histories = answers.into_iter().filter_map(|(node, bytes)| {
        let origin = Origin::new(view.cluster, node, view.epoch);
        Some((origin, History::decode(&bytes)?))
    });
    History::ask_origin(histories, followed)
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
