//! The exchange of [introductions](mds_cluster::membership::Introduction) on the peer port, and
//! what `start` has concluded from them.

use std::sync::Arc;

use mds_cluster::ClusterView;
use mds_cluster::membership::{HostAnswer, HostReply, Introduction};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// Introductions of other nodes that wait to be taken, at most. The oldest make room.
const VISITORS_MAX: usize = 64;

/// This node's introduction, and those that it has received. The control thread shares it with the
/// task of `start`.
#[derive(Clone, Default)]
pub struct Introductions(Arc<Shared>);

#[derive(Default)]
struct Shared {
    own: Mutex<Introduction>,
    visitors: Mutex<Vec<HostAnswer>>,
    has_visitors: Notify,
    missing_hosts: Mutex<Vec<String>>,
}

impl Introductions {
    pub(super) fn new(own: Introduction) -> Introductions {
        Introductions(Arc::new(Shared {
            own: Mutex::new(own),
            ..Shared::default()
        }))
    }

    /// What this node says about itself.
    pub fn own(&self, view: &ClusterView) -> Introduction {
        self.0.own.lock().clone().with_view(view)
    }

    /// From now on this node says that it admits clients.
    pub fn note_serving(&self) {
        self.0.own.lock().is_serving = true;
    }

    /// An authenticated node at the IP address `host` has introduced itself.
    pub(super) fn note_visitor(&self, host: String, introduction: Introduction) {
        let reply = HostReply::Node {
            advertised: String::new(),
            introduction,
        };
        let mut visitors = self.0.visitors.lock();
        if visitors.len() >= VISITORS_MAX {
            visitors.remove(0);
        }
        visitors.push(HostAnswer { host, reply });
        self.0.has_visitors.notify_one();
    }

    /// Waits for the nodes that have introduced themselves since the last call. It is cancel safe.
    pub async fn visitors(&self) -> Vec<HostAnswer> {
        self.0.has_visitors.notified().await;
        std::mem::take(&mut self.0.visitors.lock())
    }

    /// A sentence for each host of `--join` that is no member.
    pub fn missing_hosts(&self) -> Vec<String> {
        self.0.missing_hosts.lock().clone()
    }

    /// Replaces [`Introductions::missing_hosts`].
    pub fn set_missing_hosts(&self, sentences: Vec<String>) {
        *self.0.missing_hosts.lock() = sentences;
    }
}
