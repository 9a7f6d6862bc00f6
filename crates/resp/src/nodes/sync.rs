//! What the front-ends of nodes tell each other, so that they are one Redis: how many listen to
//! what, and which scripts were loaded.
//!
//! Each tells of its changes before its client hears of them, and tells all to a node that may have
//! missed something. So `PUBLISH` counts listeners without asking anybody, and waits for nothing.
//!
//! **Invariants**
//!
//! 1. No message depends on it: these go to all nodes in any case.
//! 2. The listeners of a node that does not serve are not counted.

use std::collections::BTreeMap;

use bytes::Bytes;
use mds_commands::glob;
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
const RETOLD_SCRIPTS_BYTES_MAX: usize = 4 * 1024 * 1024;

/// By their numbers between nodes.
const KINDS: [SubscriptionKind; 3] = [
    SubscriptionKind::Channel,
    SubscriptionKind::Pattern,
    SubscriptionKind::Sharded,
];

/// How many clients of another node listen to what.
#[derive(Debug, Default)]
pub(crate) struct RemoteSubscribers([BTreeMap<Bytes, usize>; KINDS.len()]);

impl RemoteSubscribers {
    pub(crate) fn names(&self, kind: SubscriptionKind) -> impl Iterator<Item = &Bytes> {
        self.0[kind as usize].keys()
    }

    pub(crate) fn count(&self, kind: SubscriptionKind, name: &[u8]) -> usize {
        self.0[kind as usize].get(name).copied().unwrap_or(0)
    }

    /// How many of them hear a message.
    pub(crate) fn receivers(&self, message: &Publish) -> usize {
        if message.is_sharded {
            return self.count(SubscriptionKind::Sharded, &message.channel);
        }
        let patterns = self.0[SubscriptionKind::Pattern as usize].iter();
        let matching = patterns.filter(|(pattern, _)| glob::matches(pattern, &message.channel));
        self.count(SubscriptionKind::Channel, &message.channel)
            + matching.map(|(_, count)| count).sum::<usize>()
    }
}

/// What this front-end knows of the others, and what it has yet to send them.
#[derive(Debug, Default)]
pub(crate) struct Peers {
    subscribers: BTreeMap<NodeId, RemoteSubscribers>,
    pub(crate) outgoing: Vec<News>,
}

impl Peers {
    /// The listeners of other nodes that count for a client. That of a Redis Cluster asks each node
    /// and adds up.
    pub(crate) fn remote_subscribers<'a>(
        &'a self,
        space: Space,
        core: &'a dyn Submit,
    ) -> impl Iterator<Item = &'a RemoteSubscribers> {
        let counts = move |node: NodeId| space != Space::Cluster && core.serves(node);
        self.subscribers
            .iter()
            .filter_map(move |(node, remote)| counts(*node).then_some(remote))
    }

    /// How many of those listeners hear a message.
    pub(crate) fn receivers(&self, message: &Publish, space: Space, core: &dyn Submit) -> usize {
        let others = self.remote_subscribers(space, core);
        others.map(|remote| remote.receivers(message)).sum()
    }

    /// Takes a node's subscriber counts. `begins`: they replace all its earlier ones.
    fn on_listeners(&mut self, from: NodeId, begins: bool, listeners: Vec<Listeners>) {
        if begins {
            self.subscribers.remove(&from);
        }
        for Listeners {
            way: kind,
            name,
            count,
        } in listeners
        {
            let remote = self.subscribers.entry(from).or_default();
            match (remote.0.get_mut(kind as usize), count) {
                (Some(names), 0) => names.remove(&name),
                (Some(names), _) => names.insert(Bytes::copy_from_slice(&name), count as usize),
                (None, _) => None,
            };
        }
    }
}

impl Shared {
    pub(crate) fn take_news(&mut self) -> Vec<News> {
        let mut news = std::mem::take(&mut self.peers.outgoing);
        let changed = self.subscriptions.take_changed();
        news.extend(self.of_listeners(changed.iter().map(|(kind, name)| (*kind, name))));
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

    pub(crate) fn on_news(&mut self, from: NodeId, news: News) {
        self.failover.on_news(from, &news);
        if news.forgets_scripts {
            self.scripts.forget_all();
        }
        for text in &news.scripts {
            self.scripts.load(text);
        }
        if let Some(pause) = news.pause {
            self.pause.hear(self.latest_ns, pause);
        }
        self.peers.on_listeners(from, news.begins, news.listeners);
    }
}
