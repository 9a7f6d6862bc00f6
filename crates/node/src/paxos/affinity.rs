//! Key affinity: if the clients of only one replica use a key, that replica proposes for it.
//!
//! The commands of a key go to its distinguished proposer, where all clients share rounds. If they
//! all come from one other replica, the extra hop gains nothing. The distinguished proposer then
//! tells that replica to run the rounds itself, on the fast path, until another node writes the
//! key. This is no lease: any node may still propose, and only speed depends on it.
//!
//! A replica also proposes a plain command itself if it has seen no recent round of another node on
//! the key. The distinguished proposer would have no fast path and no batch to offer for that key.
//!
//! **Invariants**
//!
//! 1. Blocked clients wait at the distinguished proposer. A command that may unblock them runs
//!    elsewhere only if that node wakes them for the records that it stores as an acceptor.
//! 2. Once another node has written a key or started a round on it, its commands go to the
//!    distinguished proposer again, even if some are always queued here.
//! 3. A key that is used together with others, or that a client is blocked on, is not handed over.
//!    Two nodes would propose for it and preempt each other.

use bytes::Bytes;
use foldhash::HashSet;
use mds_dynamo::net::links::{LinkId, Links};
use mds_dynamo::observe::ability::Ability;
use mds_dynamo::rings::Replicas;
use mds_types::NodeId;

use super::evaluate::{Program, is_page};
use super::recent_keys::RecentKeys;
use super::round::Round;
use super::submission::Queued;
use super::{Caller, Context, LossyCache, Proposer};
use crate::api::Now;
use crate::wire::{self, Message};

/// The most keys that were handed to this node and not used since. Beyond that all are forgotten,
/// and handed over again later.
const KEYS_MAX: usize = 64 * 1024;

/// Longer keys are not handed over.
const KEY_BYTES_MAX: usize = 256;

/// How long a key stays with its distinguished proposer after it was needed there.
const PINNED_NS: u64 = 10_000_000_000;

#[derive(Default)]
pub(super) struct Affinity {
    /// Keys whose next round runs on this node.
    received: HashSet<Bytes>,
    /// Keys that this node does not hand over.
    pinned: LossyCache<()>,
    /// Keys that this node's acceptor has seen in rounds of other nodes, or with other keys.
    pub(super) shared: RecentKeys,
}

impl Affinity {
    /// Hands the key of a committed round to the acceptor that its commands came from, if those of
    /// the previous round came from there too.
    pub(super) fn offer(&self, cx: &mut Context<'_>, round: &Round, origin: (LinkId, NodeId)) {
        let (key, (link, node)) = (&round.keys[0], origin);
        if round.previous_origin == Some(node)
            && round.acceptors.index_of(node).is_some()
            && key.len() <= KEY_BYTES_MAX
            && self.pinned.get(cx.now, key).is_none()
        {
            let affinity = wire::Affinity { key: key.clone() };
            cx.links.reply(link, &Message::Affinity(affinity));
        }
    }
}

/// The one other node that all of these commands came from.
pub(super) fn sole_origin(commands: &[Queued], links: &Links) -> Option<(LinkId, NodeId)> {
    let mut origins = commands.iter().map(|it| match it.submission.caller {
        Caller::Peer {
            link,
            wants_provisional: true,
            ..
        } => Some(link),
        _ => None,
    });
    let first = origins.next()??;
    let (node, _) = links.peer(first)?;
    origins.all(|it| it == Some(first)).then_some((first, node))
}

impl Proposer {
    /// Keeps the rounds on these keys on this node for a while.
    pub(crate) fn pin<'a>(&mut self, now: Now, keys: impl IntoIterator<Item = &'a Bytes>) {
        let until_ns = now.mono_ns + PINNED_NS;
        for key in keys {
            self.affinity.pinned.insert(key, (), until_ns);
        }
    }

    /// A prepare has arrived on these keys. It matters if it has several that are not pages.
    pub(super) fn note_keys_used_together(&mut self, now: Now, keys: &[Bytes], is_own: bool) {
        let named = keys.iter().filter(|key| !is_page(key));
        if keys.len() == 1 || named.clone().nth(1).is_none() {
            return;
        }
        match is_own {
            true => self.pin(now, named),
            false => named.for_each(|key| self.recent.retire(key)),
        }
    }

    /// The distinguished proposer of a key hands it to this node.
    pub(crate) fn on_affinity(&mut self, key: &[u8]) {
        if self.affinity.received.len() >= KEYS_MAX {
            self.affinity.received.clear();
        }
        self.affinity.received.insert(Bytes::copy_from_slice(key));
    }

    /// Whether this is a plain command on a key that no other node is known to propose for.
    fn is_cold(&self, key: &[u8], program: &Program) -> bool {
        program.spec().is_some() && !program.finds_keys() && !self.affinity.shared.may_contain(key)
    }

    /// Whether a command runs on this node, even if that is not the distinguished proposer.
    pub(super) fn has_affinity(
        &mut self,
        cx: &Context<'_>,
        keys: &[Bytes],
        program: &Program,
    ) -> bool {
        let [key] = keys else {
            return false;
        };
        let is_here = self.affinity.received.remove(key)
            || self.recent.allows_fast_path(key)
            || self.queue.holds(key)
            || self.is_cold(key, program);
        if !is_here || self.contention.is_contended(cx.now, key) || !cx.is_serving {
            return false;
        }
        // A result that waits in a congested link may be overwritten so often that its fate cannot
        // be told. With a single proposer for each key, nothing overwrites it.
        if cx.ranking().grace_ns(Replicas::default) > 0 {
            return false;
        }
        let proposers = cx.proposers(key);
        proposers.index_of(cx.view.me).is_some()
            && cx.ranking().of(cx.view.me, &proposers) == Ability::Able
    }
}
