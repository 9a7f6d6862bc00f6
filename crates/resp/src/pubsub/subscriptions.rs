//! Who listens to what is published.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mds_node::wire::Publish;

use mds_commands::{Reply, glob};

/// The memory that a subscription takes besides its name.
pub const SUBSCRIPTION_OVERHEAD_BYTES: usize = 320;

/// How a client listens. Nodes tell each other by the place in this list.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Way {
    /// To a channel.
    Channel,
    /// To all channels that match a pattern.
    Pattern,
    /// To a sharded channel: these are names of their own.
    Sharded,
}

/// Channels and patterns, by how they are listened to.
pub(super) type Names = BTreeSet<(Way, Bytes)>;

/// All that clients of this node listen to, with the numbers of their connections.
#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    listeners: BTreeMap<(Way, Bytes), BTreeSet<u64>>,
    patterns: usize,
    /// The memory of all subscriptions.
    bytes: usize,
    /// What other nodes have not been told of yet.
    changed: Names,
}

fn bytes_of(name: &[u8]) -> usize {
    name.len() + SUBSCRIPTION_OVERHEAD_BYTES
}

impl Subscriptions {
    /// The memory that all subscriptions would take with these in addition.
    pub(super) fn bytes_with<'a>(&self, names: impl Iterator<Item = &'a [u8]>) -> usize {
        self.bytes + names.map(bytes_of).sum::<usize>()
    }

    pub(super) fn add(&mut self, conn: u64, way: Way, name: &Bytes) {
        let listeners = self.listeners.entry((way, name.clone())).or_default();
        if listeners.is_empty() && way == Way::Pattern {
            self.patterns += 1;
        }
        if listeners.insert(conn) {
            self.bytes += bytes_of(name);
        }
        self.changed.insert((way, name.clone()));
    }

    pub(super) fn remove(&mut self, conn: u64, way: Way, name: &Bytes) {
        let name = (way, name.clone());
        let Some(listeners) = self.listeners.get_mut(&name) else {
            return;
        };
        if listeners.remove(&conn) {
            self.bytes -= bytes_of(&name.1);
        }
        self.changed.insert(name.clone());
        if listeners.is_empty() {
            self.listeners.remove(&name);
            self.patterns -= usize::from(way == Way::Pattern);
        }
    }

    /// What more or fewer listen to since the last call.
    pub(super) fn take_changed(&mut self) -> Names {
        std::mem::take(&mut self.changed)
    }

    /// How many clients listen to exactly this.
    pub(super) fn count(&self, way: Way, name: &[u8]) -> usize {
        let name = (way, Bytes::copy_from_slice(name));
        self.listeners.get(&name).map_or(0, BTreeSet::len)
    }

    /// What is listened to in this way.
    pub(super) fn names(&self, way: Way) -> impl Iterator<Item = &Bytes> {
        let all = self.listeners.range((way, Bytes::new())..);
        all.take_while(move |((its, _), _)| *its == way)
            .map(|((_, name), _)| name)
    }

    pub(super) fn pattern_count(&self) -> usize {
        self.patterns
    }

    /// Who is to hear a message, and in which words.
    pub(super) fn hearers(&self, message: &Publish) -> Vec<(u64, Reply)> {
        let mut hearers = Vec::new();
        let mut add = |listeners: &BTreeSet<u64>, words: Vec<Reply>| {
            let said = Reply::Push(words);
            hearers.extend(listeners.iter().map(|conn| (*conn, said.clone())));
        };
        let (channel, text) = (&message.channel, &message.message);
        let bulk = |bytes: &Bytes| Reply::Bulk(bytes.clone());
        let (way, kind) = match message.is_sharded {
            true => (Way::Sharded, "smessage"),
            false => (Way::Channel, "message"),
        };
        if let Some(listeners) = self.listeners.get(&(way, channel.clone())) {
            add(
                listeners,
                vec![Reply::text(kind), bulk(channel), bulk(text)],
            );
        }
        if self.patterns > 0 && !message.is_sharded {
            let patterns = self.listeners.range((Way::Pattern, Bytes::new())..);
            let patterns = patterns.take_while(|((way, _), _)| *way == Way::Pattern);
            for ((_, pattern), listeners) in patterns {
                if glob::matches(pattern, channel) {
                    let words = [pattern, channel, text].map(bulk);
                    let kind = std::iter::once(Reply::text("pmessage"));
                    add(listeners, kind.chain(words).collect());
                }
            }
        }
        hearers
    }
}
