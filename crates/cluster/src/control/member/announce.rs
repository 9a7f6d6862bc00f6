//! Announcing this start to the cluster, and detecting copies of its directory.
//!
//! A start serves nothing until its number is committed. If there are later signs of another start
//! of the same directory (a copy, or the original of this copy), it announces itself again, and the
//! replicated state decides which of the two may continue.
//!
//! **Invariants**
//!
//! 1. A start is announced only after a leader has confirmed its log, or when it suspects a copy.
//!    So a copy does not replace its original unnoticed.
//! 2. Only the reply to the latest announcement counts.

use mds_disk::datadir::{STARTS_KEPT, keep_start};
use mds_raft::state::{Command, Response, start_number_used};
use mds_types::NodeId;

use crate::control::local::LocalNode;
use crate::control::local::consensus::Event;
use crate::view::MemberState;
use crate::wire::{Body, Proposed};

/// The interval between announcements, nanoseconds.
const ANNOUNCE_EVERY_NS: u64 = 500_000_000;

/// The interval is at least so many round trips. The reply needs one, and up to two for the commit.
const ANNOUNCE_ROUND_TRIPS: u32 = 3;

/// The state of this start's announcement.
#[derive(Default)]
pub(crate) struct Announcer {
    next_ns: u64,
    /// Announcements so far: another node is asked each time.
    count: u64,
    /// The ID of the latest announcement. It is random, because a copy of this directory would
    /// produce the same counter.
    id: u64,
    /// There are signs of a start of this node's directory that is not this one.
    is_in_doubt: bool,
    /// The nonce of the committed start that the directory is known to keep.
    kept_nonce: u64,
}

impl Announcer {
    /// Looks for signs of another start of this node's directory.
    pub(crate) fn watch_for_copies(&mut self, local: &mut LocalNode) {
        if local.gossip.saw_double() {
            self.is_in_doubt = true;
        }
        let (boot, nonce) = (local.start.boot, local.start.nonce);
        if let Some((known_boot, known_nonce)) = local.committed_start(local.me)
            && (known_boot > boot || (known_boot == boot && known_nonce != nonce))
        {
            local.refuse(start_number_used(boot));
        }
    }

    /// Has the directory keep its last committed start, however many starts fail after it.
    pub(crate) fn keep_committed_start(&mut self, local: &LocalNode) {
        if local.start.earlier.len() < STARTS_KEPT {
            return;
        }
        // After an error, as on a full disk, the next tick tries again.
        if let Some((_, nonce)) = local.committed_start(local.me)
            && nonce != self.kept_nonce
            && keep_start(&*local.disk, nonce).is_ok()
        {
            self.kept_nonce = nonce;
        }
    }

    /// Another node has heard of a later start of this one.
    pub(crate) fn doubt(&mut self) {
        self.is_in_doubt = true;
    }

    /// Announces this start until it is committed, and again while a copy is suspected.
    pub(crate) fn announce(&mut self, local: &mut LocalNode) {
        if !local.consensus.is_started() {
            return self.ask_which_start(local);
        }
        let is_joining = local.standing() == MemberState::Joining;
        // Missing log entries reveal a copied directory, before its start number replaces the
        // original's.
        let has_to = if is_joining && local.consensus.is_log_confirmed() {
            local.committed_start(local.me).is_some()
        } else {
            self.is_in_doubt
        };
        if !has_to && is_joining {
            return self.ask_which_start(local);
        }
        if !has_to || local.now_ns < self.next_ns {
            return;
        }
        let reply_ns = (local.distances.farthest() * ANNOUNCE_ROUND_TRIPS).as_nanos() as u64;
        self.next_ns = local.now_ns + ANNOUNCE_EVERY_NS.max(reply_ns);
        let command = Command::Announce {
            member: local.as_member(),
            boot: local.start.boot,
            nonce: local.start.nonce,
            earlier: local.start.earlier.clone(),
        };
        let leader = local.consensus.leader();
        if leader == Some(local.me) {
            let tell = local.consensus.event_sender();
            let on_outcome = move |outcome| tell(Event::Announced(outcome));
            return local.consensus.propose(command, on_outcome);
        }
        self.count += 1;
        self.id = local.rng.draw();
        // A node that suspects a copy may be cut off from the leader that it remembers, so it also
        // asks the voters in turn.
        let mut others = local.consensus.voters();
        others.retain(|node| *node != local.me);
        let voter = (!others.is_empty()).then(|| others[self.count as usize % others.len()]);
        let asked = if self.count.is_multiple_of(2) {
            voter.or(leader)
        } else {
            leader.or(voter)
        };
        if let Some(asked) = asked {
            let id = self.id;
            local.outbox.send(asked, Body::Propose { id, command });
        }
    }

    /// A copy that was taken before its node joined a cluster gets neither invitations nor Raft
    /// messages: they go to the start that gossip knows. So it asks any member whether it is
    /// superseded.
    fn ask_which_start(&mut self, local: &LocalNode) {
        if !self.is_in_doubt || local.now_ns < self.next_ns {
            return;
        }
        self.next_ns = local.now_ns + ANNOUNCE_EVERY_NS;
        let peers = local.gossip.peers().iter();
        let alive: Vec<NodeId> = peers
            .filter(|(node, peer)| peer.alive && **node != local.me)
            .map(|(node, _)| *node)
            .collect();
        self.count += 1;
        if let Some(asked) = alive.get(self.count as usize % alive.len().max(1)) {
            local.outbox.send(*asked, Body::WhichStart);
        }
    }

    /// Another node reports the outcome of an announcement.
    pub(crate) fn on_proposed(&mut self, local: &mut LocalNode, id: u64, outcome: Proposed) {
        if id == self.id {
            self.on_announced(local, outcome);
        }
    }

    /// Handles the outcome of the latest announcement.
    pub(crate) fn on_announced(&mut self, local: &mut LocalNode, outcome: Proposed) {
        match outcome {
            Proposed::Applied(Response::Refused(reason)) => local.refuse(reason),
            Proposed::Applied(Response::Done) => {
                self.is_in_doubt = false;
                outbid_copies(local);
            }
            Proposed::Applied(Response::NotYet(_)) | Proposed::Unknown => {}
            // The next attempt goes to the leader known by then.
            Proposed::NotLeader(_) => {}
        }
    }
}

/// The cluster has confirmed this start, so it may claim a higher start number in gossip than a
/// copy has. The number is made durable first, so that the next start has a higher one.
fn outbid_copies(local: &mut LocalNode) {
    let Some(boot) = local.gossip.outbidding_boot() else {
        return;
    };
    match local.home.raise_boot(boot) {
        Ok(()) => local.gossip.outbid(local.now_ns, boot),
        // Gossip keeps ignoring this start. It tries again at the next sign of the copy.
        Err(error) => tracing::warn!(%error,
            "cannot raise the start number to supersede a copy of this node"),
    }
}
