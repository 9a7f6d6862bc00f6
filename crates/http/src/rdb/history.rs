//! The file with this node's [`History`] of Redis replicas.
//!
//! It is overwritten in place, within one sector. If it cannot be written or read, the replica that
//! has followed this node is refused after a restart, which loses no data.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use mds_cluster::state::levels;
use mds_cluster::{ClusterView, RingRequest};
use mds_disk::atomic_file::sync_parent;
use mds_runtime::NodeHandle;
use mds_transfer::Note;
use mds_transfer::feed::{History, Origin};
use mds_types::RequestId;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::App;

const FILE_NAME: &str = "redis-replica";

const RETRY_PAUSE: Duration = Duration::from_secs(1);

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

    /// Hands each load that replaces a database to Raft, until the node stops. The file keeps it
    /// meanwhile, which below feature level 16 is until the upgrade has ended.
    pub(super) async fn record_replacements(self: Arc<Self>, app: Arc<App>, mut node: NodeHandle) {
        loop {
            let view = node.view();
            let here = origin_of(&view);
            if let Some(load) = &view.load
                && !load.databases.is_empty()
                && Note::is_replacing(&load.note)
            {
                self.update(|history| history.on_replacement(here)).await;
            }
            let epoch = self.get().await.last_replacement(here);
            if view.level >= levels::SAFE_DEFAULTS && epoch > view.redis_replicas.last_replacement {
                let request = RingRequest::NoteReplacement(epoch);
                if let Err(error) = app.database.change_ring(RequestId(0), request).await {
                    tracing::debug!(%error, "cannot note a replacement in Raft yet");
                    sleep(RETRY_PAUSE).await;
                    continue;
                }
            }
            if !node.view_changed().await {
                return;
            }
        }
    }
}
