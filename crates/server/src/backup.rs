//! The continuous backup inside a node, which is the setting `backup`.

use std::sync::Arc;
use std::time::Duration;

use mds_backup::follower::{Follower, Lease, Surroundings};
use mds_backup::format::{Catalog, Continuous};
use mds_backup::{Api, Location, Reads, Request, Response, Unwatched};
use mds_cli::location::open_location;
use mds_cli::output::Failure;
use mds_http::{App, LocalRoutes};
use mds_types::NodeId;
use tokio::sync::{oneshot, watch};

use crate::config::NodeConfig;

/// A node that stops waits this long for its follower to store its last delta.
const STOP_WAIT: Duration = Duration::from_secs(5);

/// The routes of the node in this process. They need no port, certificate or password.
struct Inside(LocalRoutes);

impl Api for Inside {
    fn exchange(&self, request: &Request) -> Result<Response, String> {
        let body = request.body.clone().unwrap_or_default();
        let response = self
            .0
            .call(&request.method, &request.path, body, request.timeout)?;
        Ok(Response {
            status: response.status(),
            body: response.into_body(),
        })
    }
}

/// Its value says that the node stops.
struct Log(watch::Receiver<bool>);

impl Surroundings for Log {
    fn say(&self, text: &str, is_warning: bool) {
        if is_warning {
            tracing::warn!(target: "mds_backup", "{text}");
        } else {
            tracing::info!(target: "mds_backup", "{text}");
        }
    }

    fn is_stopped(&self) -> bool {
        *self.0.borrow() || self.0.has_changed().is_err()
    }
}

/// A follower that has not started yet.
pub(crate) struct NodeBackup {
    location: Arc<Location>,
    settings: Continuous,
    runner: String,
}

impl NodeBackup {
    /// Checks the settings. It sends no request, so a node starts while its bucket is down.
    pub(crate) fn open(config: &NodeConfig) -> Result<Option<NodeBackup>, Failure> {
        if config.backup.is_empty() {
            return Ok(None);
        }
        let key_file = config.backup_key_file.as_deref();
        let asks_metadata = config.backup_instance_credentials;
        let location = open_location(&config.backup, key_file, asks_metadata, Reads::Keys)?;
        Ok(Some(NodeBackup {
            location: Arc::new(location),
            settings: config.continuous_backup(),
            runner: config.node_name(),
        }))
    }

    /// Whether the location has a backup.
    pub(crate) fn has_data(self, patience: Duration) -> Result<bool, String> {
        let (sender, listed) = std::sync::mpsc::channel();
        // A request retries for minutes, so a late thread is left to end by itself.
        let list = move || sender.send(self.location.repository().ids());
        let spawned = std::thread::Builder::new().spawn(list);
        spawned.map_err(|error| error.to_string())?;
        let ids = listed.recv_timeout(patience);
        let ids = ids.map_err(|_| format!("no answer within {} s", patience.as_secs()))?;
        Ok(!ids.map_err(|error| error.to_string())?.is_empty())
    }

    /// Starts its thread. The future stops it, after a last delta.
    pub(crate) fn start(
        self,
        app: Arc<App>,
        node: NodeId,
    ) -> std::io::Result<impl Future<Output = ()>> {
        let location = Arc::clone(&self.location);
        app.set_backup(location.name(), move || {
            let catalog = Catalog::read(&location.repository(), &Unwatched);
            let catalog = catalog.map_err(|error| error.to_string())?;
            Ok(catalog.listing(mds_runtime::now().wall_ms()))
        });
        let api = Inside(LocalRoutes::new(app));
        let (stop, is_stopped) = watch::channel(false);
        let (finished, has_finished) = oneshot::channel::<()>();
        let follow = move || {
            let follower = Follower {
                api: &api,
                location: &self.location,
                settings: self.settings,
                // After a crash, the node does not wait for its own lease to expire.
                lease: Lease::new(node.0, self.runner, self.location.name()),
                surroundings: &Log(is_stopped),
            };
            follower.run();
            drop(finished);
        };
        std::thread::Builder::new()
            .name("mds-follower".to_owned())
            .spawn(follow)?;
        Ok(async move {
            stop.send_replace(true);
            if tokio::time::timeout(STOP_WAIT, has_finished).await.is_err() {
                tracing::warn!(
                    target: "mds_backup",
                    "the backup has not stopped in time, and may lack the latest changes"
                );
            }
        })
    }
}
