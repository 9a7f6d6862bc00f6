//! How a caller acts on a node while it starts, before the node accepts clients.

use std::pin::Pin;
use std::process::ExitCode;

use mds_runtime::NodeHandle;
use tokio::sync::watch;

/// A task that runs beside a node. An error stops the node.
pub(crate) type Task = Pin<Box<dyn Future<Output = Result<(), String>>>>;

/// What a caller adds to the first run of a node.
pub(crate) struct Startup {
    /// Whether the node has never had peers. Its directory may then start at another address after
    /// a crash, because no other node could confuse it with a copy.
    pub(crate) is_alone: bool,
    /// Whether the Redis and HTTP ports stay closed until [`ClientGate::open`].
    pub(crate) holds_clients: bool,
    /// Whether `init` ends the run with [`Exit::ForInit`] if the cluster is unused.
    pub(crate) yields_to_init: bool,
    pub(crate) task: Box<dyn FnOnce(NodeHandle, ClientGate) -> Task>,
}

/// Why a node has stopped running.
pub(crate) enum Exit {
    /// The process is to exit with this code.
    Code(ExitCode),
    /// A client waits to run `init`: the caller is to start the node again, without its cluster.
    ForInit,
    /// The caller is to start the node again, which then salvages its damaged store.
    ForSalvage,
}

/// Lets the client ports open. Each port drops its receiver when it listens.
pub(crate) struct ClientGate(pub(super) watch::Sender<bool>);

impl ClientGate {
    /// Returns when all ports accept clients, and tells the service manager then.
    pub(crate) async fn open(self) {
        self.0.send_replace(true);
        self.0.closed().await;
        super::supervisor::ready();
    }
}
