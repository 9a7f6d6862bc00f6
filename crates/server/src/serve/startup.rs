//! How a caller acts on a node while it starts, before the node accepts clients.

use std::future::pending;
use std::pin::Pin;
use std::process::ExitCode;

use mds_cluster::Quorums;
use mds_cluster::membership::Introduction;
use mds_http::LocalRoutes;
use mds_runtime::NodeHandle;
use mds_tls::Tls;
use tokio::sync::watch;

use crate::http::server;

/// HTTP connections of a node that admits no clients, at most.
const REFUSED_CONNECTIONS_MAX: u32 = 64;

/// A task that runs beside a node. An error stops the node, and `Ok` restarts it.
pub(crate) type Task = Pin<Box<dyn Future<Output = Result<(), String>>>>;

/// What a caller adds to the first run of a node.
pub(crate) struct Startup {
    /// Whether the node has never had peers. Its directory may then start at another address after
    /// a crash, because no other node could confuse it with a copy.
    pub(crate) is_alone: bool,
    pub(crate) held: Held,
    /// Whether `init` ends the run with [`Exit::ForInit`] if the cluster is unused.
    pub(crate) yields_to_init: bool,
    /// What the node tells other nodes about its options.
    pub(crate) introduction: Introduction,
    /// See [`mds_cluster::ControlConfig::wanted_quorums`].
    pub(crate) wanted_quorums: Option<Quorums>,
    pub(crate) task: Box<dyn FnOnce(NodeHandle, LocalRoutes, ClientGate) -> Task>,
}

/// The ports that stay closed until [`ClientGate::open`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Held {
    Nothing,
    /// `init` needs the HTTP port.
    RedisPorts,
    AllPorts,
}

/// Why a node has stopped running.
pub(crate) enum Exit {
    /// The process is to exit with this code.
    Code(ExitCode),
    /// A client waits to run `init`: the caller is to start the node again, without its cluster.
    ForInit,
    /// The caller is to start the node again, to salvage its store, after `reform`, or because its
    /// task has ended.
    ForRestart,
}

/// Lets the client ports open. Each port drops its receiver when it listens.
pub(crate) struct ClientGate {
    pub(super) is_open: watch::Sender<bool>,
    /// Why it stays closed. While this is empty, HTTP clients wait.
    pub(super) reason: watch::Sender<String>,
    /// Whether the node has applied or refused its options, or has opened its ports without them.
    pub(super) is_set_up: watch::Sender<bool>,
}

impl ClientGate {
    /// Lets `init` return. A command behind it must not be overtaken by the options.
    pub(crate) fn finish_setup(&self) {
        self.is_set_up.send_replace(true);
    }

    /// Tells the log, HTTP clients and the service manager why the node admits no clients. The
    /// service counts as started, since the wait may be for hosts that are started after it.
    pub(crate) fn explain(&self, reason: &str) {
        if self.set_reason(reason) {
            tracing::warn!("{reason}");
        }
    }

    /// As [`ClientGate::explain`], for work that ends by itself.
    pub(crate) fn explain_work(&self, work: &str) {
        if self.set_reason(work) {
            tracing::info!("{work}");
        }
    }

    /// Whether the reason is a new one.
    fn set_reason(&self, reason: &str) -> bool {
        let is_new = self.reason.send_replace(reason.to_owned()) != reason;
        if is_new {
            super::supervisor::ready();
            super::supervisor::status(reason);
        }
        is_new
    }

    /// Returns when all ports accept clients, and tells the service manager then.
    pub(crate) async fn open(&self) {
        self.finish_setup();
        self.is_open.send_replace(true);
        self.is_open.closed().await;
        super::supervisor::ready();
    }
}

/// Answers HTTP clients with the reason why the gate is closed, once there is one. Never returns.
pub(super) async fn refuse_http(
    listener: server::Listeners,
    mut reason: watch::Receiver<String>,
    tls: Tls,
) {
    if reason.changed().await.is_ok() {
        let router = server::unavailable(reason);
        server::serve(listener, router, REFUSED_CONNECTIONS_MAX, tls, pending()).await;
    }
    pending().await
}
