//! The continuous backup inside a node: the setting `backup`.

use std::sync::Arc;
use std::time::Duration;

use mds_http::App;
use mds_transfer::backup::Keep;
use tokio::sync::watch;

use super::super::args::LocationArgs;
use super::super::{Location, Reads};
use super::{DELTA_EVERY, Follower, Lease, Surroundings};
use crate::cli::transfer::node::Node;
use crate::client::Client;
use crate::config::NodeConfig;
use crate::output::Failure;

/// A node that stops waits this long for its follower to free the lease and the lock.
const STOP_WAIT: Duration = Duration::from_secs(1);

/// A follower that has not started yet.
pub(crate) struct NodeBackup {
    location: Location,
    config: NodeConfig,
}

/// Its value says that the node stops.
struct Log(watch::Receiver<bool>);

impl Surroundings for Log {
    fn say(&self, text: &str, is_warning: bool) {
        match is_warning {
            true => tracing::warn!(target: "mds_backup", "{text}"),
            false => tracing::info!(target: "mds_backup", "{text}"),
        }
    }

    fn is_stopped(&self) -> bool {
        *self.0.borrow() || self.0.has_changed().is_err()
    }
}

impl NodeBackup {
    /// Checks the settings. It sends no request, so a node starts while its bucket is down.
    pub(crate) fn open(config: &NodeConfig) -> Result<Option<NodeBackup>, Failure> {
        if config.backup.is_empty() {
            return Ok(None);
        }
        let place = LocationArgs {
            location: Some(config.backup.clone()),
            key_file: config.backup_key_file.clone(),
            instance_credentials: config.backup_instance_credentials,
        };
        Ok(Some(NodeBackup {
            location: place.open(Reads::Keys)?,
            config: config.clone(),
        }))
    }

    /// Starts its thread. The future stops it.
    pub(crate) fn start(self, app: Arc<App>) -> std::io::Result<impl Future<Output = ()>> {
        let node = Node::of(Client::inside(mds_http::BackupRoutes::new(app)));
        let (stop, is_stopped) = watch::channel(false);
        let NodeBackup { location, config } = self;
        let follow = move || {
            let follower = Follower {
                node: &node,
                location: &location,
                keep: Keep {
                    periods: config.backup_periods(),
                    ..Keep::default()
                },
                deltas_kept_ms: config.backup_keep_deltas_ms,
                every: DELTA_EVERY,
                lease: Lease::new(config.node_name(), location.name()),
                surroundings: &Log(is_stopped),
            };
            follower.run();
        };
        std::thread::Builder::new()
            .name("mds-follower".to_owned())
            .spawn(follow)?;
        Ok(async move {
            stop.send_replace(true);
            let _ = tokio::time::timeout(STOP_WAIT, stop.closed()).await;
        })
    }
}
