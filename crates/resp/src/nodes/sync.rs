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

use super::commands::Shared;
use super::space::Space;
use super::subscriptions::Way;

/// Those who listen to a longer name are counted by their own node alone.
const NAME_BYTES_MAX: usize = 4 * 1024;

/// Names in one message, at most: it has to fit a frame.
const NAMES_MAX: usize = 1_024;

/// Of the scripts that were loaded, a node that comes later gets so many bytes: the latest in use.
const RETOLD_SCRIPTS_BYTES_MAX: usize = 4 * 1024 * 1024;

/// By their numbers between nodes.
const WAYS: [Way; 3] = [Way::Channel, Way::Pattern, Way::Sharded];

/// How many clients of another node listen to what.
#[derive(Debug, Default)]
pub(super) struct Audience([BTreeMap<Bytes, usize>; WAYS.len()]);

impl Audience {
    pub(super) fn names(&self, way: Way) -> impl Iterator<Item = &Bytes> {
        self.0[way as usize].keys()
    }

    pub(super) fn count(&self, way: Way, name: &[u8]) -> usize {
        self.0[way as usize].get(name).copied().unwrap_or(0)
    }

    /// How many of them hear a message.
    pub(super) fn hearers(&self, message: &Publish) -> usize {
        if message.is_sharded {
            return self.count(Way::Sharded, &message.channel);
        }
        let patterns = self.0[Way::Pattern as usize].iter();
        let matching = patterns.filter(|(pattern, _)| glob::matches(pattern, &message.channel));
        self.count(Way::Channel, &message.channel) + matching.map(|(_, count)| count).sum::<usize>()
    }
}

impl Shared {
    /// The listeners of other nodes that count for a client. That of a Redis Cluster asks each node
    /// and adds up.
    pub(super) fn audiences_beside<'a>(
        &'a self,
        space: Space,
        core: &'a dyn Submit,
    ) -> impl Iterator<Item = &'a Audience> {
        let counts = move |node: NodeId| space != Space::Cluster && core.serves(node);
        self.audiences
            .iter()
            .filter_map(move |(node, audience)| counts(*node).then_some(audience))
    }

    pub(super) fn take_news(&mut self) -> Vec<News> {
        let mut news = std::mem::take(&mut self.news);
        let changed = self.subscriptions.take_changed();
        news.extend(self.of_listeners(changed.iter().map(|(way, name)| (*way, name))));
        news
    }

    pub(super) fn all_news(&self) -> Vec<News> {
        let scripts = self.scripts.loaded(RETOLD_SCRIPTS_BYTES_MAX);
        let mut news = vec![News {
            begins: true,
            scripts,
            pause: self.pause.news(self.latest_ns),
            ..self.failover.all_news()
        }];
        let of = |way| self.subscriptions.names(way).map(move |name| (way, name));
        news.extend(self.of_listeners(WAYS.into_iter().flat_map(of)));
        news
    }

    fn of_listeners<'a>(&self, names: impl Iterator<Item = (Way, &'a Bytes)>) -> Vec<News> {
        let names = names.filter(|(_, name)| name.len() <= NAME_BYTES_MAX);
        let all = names.map(|(way, name)| Listeners {
            way: way as u32,
            name: name.clone(),
            count: self.subscriptions.count(way, name) as u32,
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

    pub(super) fn on_news(&mut self, from: NodeId, news: News) {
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
        if news.begins {
            self.audiences.remove(&from);
        }
        for Listeners { way, name, count } in news.listeners {
            let audience = self.audiences.entry(from).or_default();
            match (audience.0.get_mut(way as usize), count) {
                (Some(names), 0) => names.remove(&name),
                (Some(names), _) => names.insert(Bytes::copy_from_slice(&name), count as usize),
                (None, _) => None,
            };
        }
    }
}
