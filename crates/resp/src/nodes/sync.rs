//! What the front-ends of nodes tell each other, so that they are one Redis: how many listen to
//! what, and which scripts were loaded.
//!
//! Each tells of its changes before its client hears of them, and tells all to a node that may have
//! missed something. The client's reply [waits](super::requests) until the others know, so
//! `PUBLISH` counts listeners without asking anybody.
//!
//! **Invariant**: no message depends on it. Messages go to all nodes in any case.

use std::collections::BTreeSet;

use bytes::Bytes;
use mds_node::api::Submit;
use mds_node::wire::{Listeners, News, Publish};
use mds_types::NodeId;

use crate::connection::space::Space;
use crate::pubsub::subscriptions::SubscriptionKind;
use crate::shared::Shared;

/// Those who listen to a longer name are counted by their own node alone.
const NAME_BYTES_MAX: usize = 4 * 1024;

/// Names in one message, at most: it has to fit a frame.
const NAMES_MAX: usize = 1_024;

/// Of the scripts that were loaded, a node that comes later gets so many bytes: the latest in use.
const RETOLD_SCRIPTS_BYTES_MAX: usize = 8 * 1024 * 1024;

/// By their numbers between nodes.
const KINDS: [SubscriptionKind; 3] = [
    SubscriptionKind::Channel,
    SubscriptionKind::Pattern,
    SubscriptionKind::Sharded,
];

/// What this front-end knows of the others, and what it has yet to send them.
#[derive(Debug, Default)]
pub(crate) struct Peers {
    /// The nodes whose front-ends have sent their state.
    known: BTreeSet<NodeId>,
    pub(crate) outgoing: Vec<News>,
}

impl Peers {
    pub(crate) fn known(&self) -> impl Iterator<Item = NodeId> {
        self.known.iter().copied()
    }
}

/// Whether the listeners of another node count for a client. That of a Redis Cluster asks each node
/// and adds up.
pub(crate) fn counts_for(space: Space, core: &dyn Submit) -> impl Fn(NodeId) -> bool {
    move |node| space != Space::Cluster && core.serves(node)
}

impl Shared {
    /// How many clients hear a message, as a client that sees these keys is told.
    pub(crate) fn receivers(&self, message: &Publish, space: Space, core: &dyn Submit) -> usize {
        let counts = &self.subscriptions.counts;
        counts.receivers_among(
            &message.channel,
            message.is_sharded,
            &counts_for(space, core),
        )
    }

    pub(crate) fn take_news(&mut self) -> Vec<News> {
        let mut news = std::mem::take(&mut self.peers.outgoing);
        let changed = self.subscriptions.take_changed();
        news.extend(self.of_listeners(changed.iter().map(|(kind, name)| (*kind, name))));
        news.extend(self.requests.take_unsent());
        news
    }

    pub(crate) fn all_news(&self) -> Vec<News> {
        let scripts = self.scripts.loaded(RETOLD_SCRIPTS_BYTES_MAX);
        let mut news = vec![News {
            begins: true,
            scripts,
            pause: self.pause.news(self.latest_ns),
            replica_link: self.replica_links.own_news().replica_link,
            witnessed_links: self.replica_links.witnessed.clone().into(),
            ..self.failover.all_news()
        }];
        let of = |kind| self.subscriptions.names(kind).map(move |name| (kind, name));
        news.extend(self.of_listeners(KINDS.into_iter().flat_map(of)));
        news
    }

    fn of_listeners<'a>(
        &self,
        names: impl Iterator<Item = (SubscriptionKind, &'a Bytes)>,
    ) -> Vec<News> {
        let names = names.filter(|(_, name)| name.len() <= NAME_BYTES_MAX);
        let all = names.map(|(kind, name)| Listeners {
            way: kind as u32,
            name: name.clone(),
            count: self.subscriptions.count(kind, name) as u32,
        });
        let news = |some: &[Listeners]| News {
            listeners: some.to_vec(),
            ..News::default()
        };
        all.collect::<Vec<_>>()
            .chunks(NAMES_MAX)
            .map(news)
            .collect()
    }

    pub(crate) fn on_news(&mut self, from: NodeId, news: &News) {
        self.peers.known.insert(from);
        self.failover.on_news(from, news);
        if news.forgets_scripts {
            self.scripts.forget_all();
        }
        for text in &news.scripts {
            self.scripts.load(text);
        }
        if let Some(pause) = news.pause {
            self.pause.hear(self.latest_ns, pause);
        }
        (self.subscriptions.counts).on_listeners(from, news.begins, &news.listeners);
    }
}
