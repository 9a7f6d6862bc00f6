//! Keys that clients of one node alone count on: their votes are held there.
//!
//! A key's commands go to its first replica, where those of all clients share votes. If they all
//! come from one other replica, that detour is for nothing. So the first replica tells that node,
//! which from then on holds the votes itself, each right behind the one before, for as long as
//! nobody else writes the key.
//!
//! Nothing rests on that but speed: any node may hold any vote.
//!
//! **Invariants**
//!
//! 1. Clients who wait for elements do so at the first replica. Commands that may leave some are
//!    held elsewhere only if that wakes them for what it stores as a replica.
//! 2. Once somebody else has written a key, or votes on it, its commands go to the first replica
//!    again, also if there are always some here that wait.
//! 3. A key that is used together with others, or waited for, is not given over: votes on it would
//!    be held at two nodes, and be in each other's way.

use std::collections::HashSet;

use bytes::Bytes;
use mds_script::Command;
use mds_types::{FeatureLevel, NodeId, Version};

use super::lately::Lately;
use super::links::Links;
use super::vote::{Caller, Motion, is_page};
use super::{Core, LinkId};
use crate::api::Now;
use crate::wire::{Message, Yours};

/// Keys that were given over and not used since, at most. All are forgotten if there are more, and
/// given over again.
const KEYS_MAX: usize = 64 * 1024;

/// Keys longer than this stay where they are.
const KEY_BYTES_MAX: usize = 256;

/// How long a key stays with its first replica after it was needed there.
const KEPT_NS: u64 = 10_000_000_000;

/// Keys whose next votes are to be held here.
#[derive(Default)]
pub(super) struct Homes {
    keys: HashSet<Bytes>,
    /// Keys that are not to be given over.
    kept: Lately<()>,
}

impl Homes {
    /// These keys are not given over for a while.
    pub(super) fn keep_here<'a>(&mut self, now: Now, keys: impl IntoIterator<Item = &'a Bytes>) {
        for key in keys {
            self.kept.note(key, (), now.mono_ns + KEPT_NS);
        }
    }
}

/// The one other node that all commands of a vote came from.
pub(super) fn sole_asker(motions: &[Motion], links: &Links) -> Option<(LinkId, NodeId)> {
    let mut links_of = motions.iter().map(|motion| match motion.errand.caller {
        Caller::Peer {
            link,
            takes_drafts: true,
            ..
        } => Some(link),
        _ => None,
    });
    let first = links_of.next()??;
    let (node, _) = links.peer(first)?;
    links_of
        .all(|link| link == Some(first))
        .then_some((first, node))
}

impl Core {
    /// A vote asks this replica for promises. Pages aside, it may be on several keys.
    pub(super) fn note_joint(&mut self, now: Now, keys: &[Bytes], ballot: Version) {
        let named = keys.iter().filter(|key| !is_page(key));
        if keys.len() == 1 || named.clone().nth(1).is_none() {
            return;
        }
        match ballot.node == self.view.me {
            true => self.homes.keep_here(now, named),
            false => named.for_each(|key| self.results.overtake(key)),
        }
    }

    /// Leaves the votes on a key to a node.
    pub(super) fn give_over(&mut self, now: Now, link: LinkId, key: &Bytes) {
        if key.len() <= KEY_BYTES_MAX && self.homes.kept.of(now, key).is_none() {
            let yours = Yours { key: key.clone() };
            self.links.reply(link, &Message::Yours(yours));
        }
    }

    /// A key's first replica leaves its votes to this node.
    pub(super) fn on_yours(&mut self, yours: &Yours) {
        if self.homes.keys.len() >= KEYS_MAX {
            self.homes.keys.clear();
        }
        self.homes.keys.insert(Bytes::copy_from_slice(&yours.key));
    }

    /// Whether a command's vote is to be held here, although this may not be the first replica.
    pub(super) fn is_at_home(&mut self, now: Now, keys: &[Bytes], command: &Command) -> bool {
        let is_heard = self.view.level >= FeatureLevel::WAKING_REPLICAS;
        let ([key], true) = (keys, is_heard || !command.may_leave_elements()) else {
            return false;
        };
        let is_here = self.homes.keys.remove(key)
            || self.results.is_latest(key)
            || self.updates.queue.holds(key);
        if !is_here || self.updates.is_contended(now, key) || !self.is_replica_serving() {
            return false;
        }
        let reads = self.rings.stage().reads();
        let replicas = self.rings.replicas(self.partition_of(key), reads);
        replicas.index_of(self.view.me).is_some() && self.is_in_touch(&replicas)
    }
}
