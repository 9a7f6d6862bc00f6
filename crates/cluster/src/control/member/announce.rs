//! Having this start agreed on, and doubting it.
//!
//! A start serves nothing before the cluster has agreed on its number. Later there may be signs
//! that another start of the same directory is about (a copy, or the original of which this is
//! one): then the cluster is asked again, and it says which of the two is the right one.
//!
//! **Invariants**
//!
//! 1. A start is announced only when a leader has found its log to be what it expects, or when it
//!    is in doubt: a copy does not take its original's place unnoticed.
//! 2. Of the answers that other nodes send only that to the latest announcement counts.

use mds_raft::state::{Command, Response, start_number_used};
use mds_types::NodeId;

use crate::control::local::LocalNode;
use crate::control::local::consensus::Event;
use crate::view::MemberState;
use crate::wire::{Body, Proposed};

/// A start that is not acknowledged yet is announced again this often, nanoseconds.
const ANNOUNCE_EVERY_NS: u64 = 500_000_000;

/// How far the cluster and this start have got with each other.
#[derive(Default)]
pub(crate) struct Announcer {
    next_ns: u64,
    /// Announcements so far: another node is asked each time.
    count: u64,
    /// The answer to the latest announcement has to carry this number, drawn at random: another
    /// start of this node's directory would count alike.
    id: u64,
    /// There are signs of a start of this node's directory that is not this one.
    is_in_doubt: bool,
}

impl Announcer {
    /// Looks for signs that another start of this node's directory is about.
    pub(crate) fn watch_for_copies(&mut self, local: &mut LocalNode) {
        if local.gossip.saw_double() {
            self.is_in_doubt = true;
        }
        let (boot, nonce) = (local.start.boot, local.start.nonce);
        let is_newer = local.consensus.state(|state| {
            let member = state.members.get(&local.me);
            member.is_some_and(|member| {
                member.boot > boot || (member.boot == boot && member.boot_nonce != nonce)
            })
        });
        if is_newer == Some(true) {
            local.refuse(start_number_used(boot));
        }
    }

    /// Another node has heard of a later start of this one.
    pub(crate) fn doubt(&mut self) {
        self.is_in_doubt = true;
    }

    /// Has this start agreed on, until it is; or asks again whether it still is, when in doubt.
    pub(crate) fn announce(&mut self, local: &mut LocalNode) {
        if !local.consensus.is_started() {
            return self.ask_which_start(local);
        }
        let is_joining = local.standing() == MemberState::Joining;
        // A copied directory betrays itself by what its log lacks: that comes to light before its
        // start number takes the place of the original's.
        let has_to = if is_joining && local.consensus.is_log_confirmed() {
            let is_member = local
                .consensus
                .state(|state| state.members.contains_key(&local.me));
            is_member == Some(true)
        } else {
            self.is_in_doubt
        };
        if !has_to && is_joining {
            return self.ask_which_start(local);
        }
        if !has_to || local.now_ns < self.next_ns {
            return;
        }
        self.next_ns = local.now_ns + ANNOUNCE_EVERY_NS;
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
        // Whoever is in doubt may be cut off from the leader that it remembers: ask anybody who
        // votes, in turn.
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

    /// A copy that was taken before its node knew anything, of its cluster even: neither
    /// invitations nor Raft's messages come to it, for they go to the start that gossip believes.
    /// Rather than wait for ever it asks; any member can tell it.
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

    /// Another node says what an announcement came to.
    pub(crate) fn on_proposed(&mut self, local: &mut LocalNode, id: u64, outcome: Proposed) {
        if id == self.id {
            self.on_announced(local, outcome);
        }
    }

    /// What the latest announcement came to.
    pub(crate) fn on_announced(&mut self, local: &mut LocalNode, outcome: Proposed) {
        match outcome {
            Proposed::Applied(Response::Refused(reason)) => local.refuse(reason),
            Proposed::Applied(Response::Done) => {
                self.is_in_doubt = false;
                outbid_copies(local);
            }
            Proposed::Applied(Response::NotYet(_)) | Proposed::Unknown => {}
            // The next attempt goes to whoever is known to lead by then.
            Proposed::NotLeader(_) => {}
        }
    }
}

/// The cluster has just said that this start is the right one: gossip may say so louder than a copy
/// has spoken. The number that it claims is counted first, so that the next start has a later one.
fn outbid_copies(local: &mut LocalNode) {
    let Some(boot) = local.gossip.outbidding_boot() else {
        return;
    };
    match local.home.raise_boot(boot) {
        Ok(()) => local.gossip.outbid(local.now_ns, boot),
        // It stays unheard of for the time being, and tries again at the next sign of the copy.
        Err(error) => tracing::warn!(%error,
            "cannot raise the start number to supersede a copy of this node"),
    }
}
