//! Who listens to what is published.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use mds_node::wire::Publish;

use mds_commands::{Reply, glob};

use super::audience::ListenerCounts;

/// The memory that a subscription takes besides its name.
pub const SUBSCRIPTION_OVERHEAD_BYTES: usize = 320;

/// How a client listens. Nodes tell each other by the place in this list.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum SubscriptionKind {
    /// To a channel.
    Channel,
    /// To all channels that match a pattern.
    Pattern,
    /// To a sharded channel: these are names of their own.
    Sharded,
}

/// Channels and patterns, by how they are listened to.
pub(crate) type Names = BTreeSet<(SubscriptionKind, Bytes)>;

/// The subscriptions of one connection.
#[derive(Debug, Default)]
pub(crate) struct Subscribed {
    names: Names,
    /// The sharded channels among them.
    sharded: usize,
}

impl Subscribed {
    pub(crate) fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.names.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &(SubscriptionKind, Bytes)> {
        self.names.iter()
    }

    pub(crate) fn add(&mut self, kind: SubscriptionKind, name: Bytes) {
        let is_new = self.names.insert((kind, name));
        self.sharded += usize::from(is_new && kind == SubscriptionKind::Sharded);
    }

    pub(crate) fn remove(&mut self, kind: SubscriptionKind, name: Bytes) {
        let was_there = self.names.remove(&(kind, name));
        self.sharded -= usize::from(was_there && kind == SubscriptionKind::Sharded);
    }

    /// The count in the reply to a subscription. Redis counts sharded channels separately.
    pub(crate) fn count(&self, kind: SubscriptionKind) -> usize {
        match kind {
            SubscriptionKind::Sharded => self.sharded,
            SubscriptionKind::Channel | SubscriptionKind::Pattern => {
                self.names.len() - self.sharded
            }
        }
    }
}

/// All that clients of this node listen to, with the numbers of their connections.
#[derive(Debug, Default)]
pub(crate) struct Subscriptions {
    listeners: BTreeMap<(SubscriptionKind, Bytes), BTreeSet<u64>>,
    patterns: usize,
    /// The memory of all subscriptions.
    bytes: usize,
    /// What other nodes have not been told of yet.
    changed: Names,
    /// Their counts, together with those of other nodes.
    pub(crate) counts: Arc<ListenerCounts>,
}

fn bytes_of(name: &[u8]) -> usize {
    name.len() + SUBSCRIPTION_OVERHEAD_BYTES
}

impl Subscriptions {
    /// The memory that all subscriptions would take with these in addition.
    pub(crate) fn bytes_with<'a>(&self, names: impl Iterator<Item = &'a [u8]>) -> usize {
        self.bytes + names.map(bytes_of).sum::<usize>()
    }

    pub(crate) fn add(&mut self, conn: u64, kind: SubscriptionKind, name: &Bytes) {
        let listeners = self.listeners.entry((kind, name.clone())).or_default();
        if listeners.is_empty() && kind == SubscriptionKind::Pattern {
            self.patterns += 1;
        }
        if listeners.insert(conn) {
            self.bytes += bytes_of(name);
        }
        self.counts.set_own(kind, name, listeners.len());
        self.changed.insert((kind, name.clone()));
    }

    pub(crate) fn remove(&mut self, conn: u64, kind: SubscriptionKind, name: &Bytes) {
        let name = (kind, name.clone());
        let Some(listeners) = self.listeners.get_mut(&name) else {
            return;
        };
        if listeners.remove(&conn) {
            self.bytes -= bytes_of(&name.1);
        }
        self.counts.set_own(kind, &name.1, listeners.len());
        self.changed.insert(name.clone());
        if listeners.is_empty() {
            self.listeners.remove(&name);
            self.patterns -= usize::from(kind == SubscriptionKind::Pattern);
        }
    }

    /// What more or fewer listen to since the last call.
    pub(crate) fn take_changed(&mut self) -> Names {
        std::mem::take(&mut self.changed)
    }

    /// How many clients listen to exactly this.
    pub(crate) fn count(&self, kind: SubscriptionKind, name: &[u8]) -> usize {
        let name = (kind, Bytes::copy_from_slice(name));
        self.listeners.get(&name).map_or(0, BTreeSet::len)
    }

    /// The connections that have subscribed to a channel.
    pub(crate) fn subscribers(&self, channel: Bytes) -> impl Iterator<Item = &u64> {
        self.listeners
            .get(&(SubscriptionKind::Channel, channel))
            .into_iter()
            .flatten()
    }

    /// What is listened to in this way.
    pub(crate) fn names(&self, kind: SubscriptionKind) -> impl Iterator<Item = &Bytes> {
        let all = self.listeners.range((kind, Bytes::new())..);
        all.take_while(move |((its, _), _)| *its == kind)
            .map(|((_, name), _)| name)
    }

    pub(crate) fn pattern_count(&self) -> usize {
        self.patterns
    }

    /// Who is to hear a message, and in which words.
    pub(crate) fn receivers(&self, message: &Publish) -> Vec<(u64, Reply)> {
        let mut receivers = Vec::new();
        let mut add = |listeners: &BTreeSet<u64>, words: Vec<Reply>| {
            let said = Reply::Push(words);
            receivers.extend(listeners.iter().map(|conn| (*conn, said.clone())));
        };
        let (channel, text) = (&message.channel, &message.message);
        let bulk = |bytes: &Bytes| Reply::Bulk(bytes.clone());
        let (kind, word) = match message.is_sharded {
            true => (SubscriptionKind::Sharded, "smessage"),
            false => (SubscriptionKind::Channel, "message"),
        };
        if let Some(listeners) = self.listeners.get(&(kind, channel.clone())) {
            add(
                listeners,
                vec![Reply::text(word), bulk(channel), bulk(text)],
            );
        }
        if self.patterns > 0 && !message.is_sharded {
            let patterns = self
                .listeners
                .range((SubscriptionKind::Pattern, Bytes::new())..);
            let patterns = patterns.take_while(|((kind, _), _)| *kind == SubscriptionKind::Pattern);
            for ((_, pattern), listeners) in patterns {
                if glob::matches(pattern, channel) {
                    let words = [pattern, channel, text].map(bulk);
                    let word = std::iter::once(Reply::text("pmessage"));
                    add(listeners, word.chain(words).collect());
                }
            }
        }
        receivers
    }
}
