//! `CLIENT TRACKING ... REDIRECT` to a client of another node, the listener.
//!
//! The node of the tracking client decides what is invalidated, and sends that as news.
//!
//! **Invariant**: a listener that may have missed an invalidation is closed, which makes its
//! application drop its cache.

use std::collections::{BTreeMap, BTreeSet};

use mds_node::api::Submit;
use mds_node::wire::{Invalidation, News};
use mds_types::NodeId;

use super::tracking::Stale;
use crate::front::RespFront;

/// A client of this node to which clients of other nodes redirect.
#[derive(Debug, Default)]
struct Listener {
    nodes: BTreeSet<NodeId>,
    /// It could not take an invalidation, because it had not subscribed yet.
    is_flush_due: bool,
}

/// The listeners of this node, by their client IDs.
#[derive(Debug, Default)]
pub(crate) struct Listeners(BTreeMap<u64, Listener>);

impl RespFront {
    /// Notes that a node will send invalidations to a client. False if that is not connected here.
    pub(crate) fn accept_redirect(&mut self, from: NodeId, client: u64) -> bool {
        let is_here = self.key_of_client(client).is_some();
        if is_here {
            let listener = self.shared.trackers.listeners.0.entry(client).or_default();
            listener.nodes.insert(from);
        }
        is_here
    }

    pub(super) fn send_to_listener(&mut self, node: NodeId, client: u64, stale: Stale) {
        let keys = stale.unwrap_or_default();
        self.shared.peers.outgoing.push(News {
            to: Some(node.0),
            invalidation: Some(Box::new(Invalidation { client, keys })),
            ..News::default()
        });
    }

    pub(crate) fn hear_of_redirects(&mut self, from: NodeId, news: &mut News) {
        if news.begins {
            self.close_listeners(|node| node == from);
        }
        if let Some(client) = news.missing_client {
            self.end_redirects_to(client);
        }
        let Some(Invalidation { client, keys }) = news.invalidation.take().map(|boxed| *boxed)
        else {
            return;
        };
        let Some(key) = self.key_of_client(client) else {
            return self.shared.peers.outgoing.push(News {
                to: Some(from.0),
                missing_client: Some(client),
                ..News::default()
            });
        };
        let stale = Some(keys).filter(|keys| !keys.is_empty());
        if !self.push_invalidation(key, stale, true)
            && let Some(listener) = self.shared.trackers.listeners.0.get_mut(&client)
        {
            listener.is_flush_due = true;
        }
    }

    /// Closes the listeners of nodes that are out of reach, and sends the flushes that are due.
    pub(crate) fn maintain_listeners(&mut self, core: &dyn Submit) {
        self.close_listeners(|node| !core.serves(node));
        let mut listeners = std::mem::take(&mut self.shared.trackers.listeners);
        listeners.0.retain(|client, listener| {
            let Some(key) = self.key_of_client(*client) else {
                return false;
            };
            listener.is_flush_due =
                listener.is_flush_due && !self.push_invalidation(key, None, true);
            true
        });
        self.shared.trackers.listeners = listeners;
    }

    fn close_listeners(&mut self, has_failed: impl Fn(NodeId) -> bool) {
        let listeners = &mut self.shared.trackers.listeners.0;
        let lost = listeners.extract_if(.., |_, listener| {
            listener.nodes.iter().any(|node| has_failed(*node))
        });
        for (client, _) in Vec::from_iter(lost) {
            if let Some(key) = self.key_of_client(client) {
                self.cut(key);
            }
        }
    }
}
