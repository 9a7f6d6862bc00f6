//! Pub/sub between nodes, and the state that front-ends share for it.
//!
//! A node sends what its clients publish to all other nodes, and passes what arrives to its own
//! front-end, which knows the subscribers. Front-ends also send each other changes of their state
//! ([`News`]), such as their subscriptions.
//!
//! **Invariants**
//!
//! 1. A message is delivered at most once, and the messages of one client arrive in order. A node
//!    that is unreachable or too slow loses messages.
//! 2. A node that may have missed a change gets no further ones until it has the full state again.

use std::collections::BTreeSet;

use mds_commands::Published;
use mds_types::NodeId;

use super::Context;
use crate::core::Driver;
use crate::core::links::Links;
use crate::wire::{Message, News, Publish};

/// The pause after a link had no room for the full state.
const RESYNC_PAUSE_NS: u64 = 5_000_000_000;

#[derive(Default)]
pub(in crate::core) struct PubSub {
    /// Messages for this node's subscribers, since the last turn.
    pub(in crate::core) messages: Vec<Publish>,
    /// Changes from other front-ends, since the last turn.
    pub(in crate::core) news: Vec<(NodeId, News)>,
    /// Nodes that have missed no change.
    in_sync: BTreeSet<NodeId>,
    /// Nodes that get the full state at the end of the turn.
    to_resync: Vec<NodeId>,
    paused_until_ns: u64,
}

impl PubSub {
    /// Publishes a script's message or a keyspace event on all nodes, this one included.
    pub(in crate::core) fn publish(&mut self, links: &mut Links, published: Published) {
        let message = Publish {
            channel: published.channel,
            message: published.message,
            is_sharded: published.is_sharded,
        };
        self.messages.push(message.clone());
        links.tell_all(&Message::Publish(message));
    }

    /// There is a new connection to a node.
    pub(in crate::core) fn on_link_open(&mut self, peer: NodeId) {
        self.in_sync.remove(&peer);
        self.to_resync.push(peer);
    }

    /// A node has left the cluster, and its subscribers with it.
    pub(in crate::core) fn forget(&mut self, peer: NodeId) {
        self.in_sync.remove(&peer);
        let empty_state = News {
            begins: true,
            ..News::default()
        };
        self.news.push((peer, empty_state));
    }

    pub(super) fn tick(&mut self, cx: &Context<'_>) {
        if self.paused_until_ns <= cx.now.mono_ns {
            let peers = cx.links.usable();
            self.to_resync = peers.filter(|peer| !self.in_sync.contains(peer)).collect();
        }
    }

    /// Exchanges messages and changes with the front-end, before the links are written.
    pub(in crate::core) fn end_turn(
        &mut self,
        now_ns: u64,
        links: &mut Links,
        driver: &mut impl Driver,
    ) {
        if !self.messages.is_empty() {
            driver.publish(std::mem::take(&mut self.messages));
        }
        for (from, news) in self.news.drain(..) {
            driver.hear(from, news);
        }
        for message in driver.take_news().into_iter().map(Message::News) {
            self.in_sync.retain(|peer| links.tell(*peer, &message));
        }
        for peer in self.to_resync.drain(..) {
            let mut state = driver.all_news().into_iter().map(Message::News);
            match state.all(|message| links.tell(peer, &message)) {
                true => drop(self.in_sync.insert(peer)),
                false => self.paused_until_ns = now_ns + RESYNC_PAUSE_NS,
            }
        }
    }
}
