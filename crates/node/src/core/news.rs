//! Carrying what the front-ends of nodes tell each other.
//!
//! **Invariant**: a node that may have missed news gets no further ones before it was told all.

use std::collections::BTreeSet;

use mds_types::NodeId;

use super::{Core, Driver};
use crate::api::Now;
use crate::wire::{Message, News};

/// A link that has not taken all gets so much time for what else it has to carry.
const RETELL_NS: u64 = 5_000_000_000;

/// See the module's chapter.
#[derive(Default)]
pub(super) struct Courier {
    /// Nodes that have missed nothing.
    informed: BTreeSet<NodeId>,
    /// Those that are to be told all at the end of the turn.
    due: Vec<NodeId>,
    not_before_ns: u64,
    /// What others have told since the last turn.
    pub(super) heard: Vec<(NodeId, News)>,
}

impl Courier {
    /// There is a new connection to a node.
    pub(super) fn meet(&mut self, peer: NodeId) {
        self.informed.remove(&peer);
        self.due.push(peer);
    }

    /// A node is a member no more: it has no listeners either.
    pub(super) fn forget(&mut self, peer: NodeId) {
        self.informed.remove(&peer);
        self.heard.push((
            peer,
            News {
                begins: true,
                ..News::default()
            },
        ));
    }
}

impl Core {
    pub(super) fn tick_news(&mut self, now: Now) {
        if self.courier.not_before_ns <= now.mono_ns {
            let mut peers = self.usable_peers();
            peers.retain(|peer| !self.courier.informed.contains(peer));
            self.courier.due = peers;
        }
    }

    /// At the end of a turn, before links are written.
    pub(super) fn carry_news(&mut self, now: Now, driver: &mut impl Driver) {
        let Core { courier, links, .. } = self;
        for (from, news) in courier.heard.drain(..) {
            driver.hear(from, news);
        }
        for message in driver.take_news().into_iter().map(Message::News) {
            courier.informed.retain(|peer| links.tell(*peer, &message));
        }
        for peer in courier.due.drain(..) {
            let mut all = driver.all_news().into_iter().map(Message::News);
            match all.all(|message| links.tell(peer, &message)) {
                true => drop(courier.informed.insert(peer)),
                false => courier.not_before_ns = now.mono_ns + RETELL_NS,
            }
        }
    }
}
