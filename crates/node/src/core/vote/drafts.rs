//! What a command came to whose node is gone.
//!
//! A command is carried out by its keys' preferred replica, which may die before its client's node
//! hears the answer. The result is with the other replicas by then, as a rule. So before it is sent
//! to them, the client's node is told what the answer will be if it takes effect: a *draft*. If the
//! one who has promised it is gone, a vote on the key finds out what became of the result.
//!
//! Software made for a single Redis loses jobs when it hears that nobody knows. So for keys of a
//! database drafts are *confirmed*: the result waits until the client's node has said that it has
//! the draft. That node then knows every result that its command can be part of, and by confirming
//! no more it takes the command back. If all of them are dead it has the command done anew.
//!
//! **Invariants**
//!
//! 1. A draft leaves before the result that it speaks of.
//! 2. It becomes an answer only if that result has taken effect.
//! 3. Unless drafts are confirmed nobody does a command again: whoever was cut off from the
//!    client's node, and not dead, may still be at it.
//! 4. A draft is confirmed only if it is kept, and none that was confirmed is dropped.
//! 5. A result that lacks a confirmation is never sent, and no other gets its version.

use std::collections::BTreeMap;

use bytes::BytesMut;
use mds_protocol::database::database_of;
use mds_protocol::quorum::{ReplicaSet, Tried};
use mds_types::{Epoch, FeatureLevel, Hlc, NodeId, Version, planted};

use super::storing::Proposal;
use super::{Caller, Phase, Refused, Sent};
use crate::api::{Now, RequestError};
use crate::core::update::{Deed, Errand, UpdateOp};
use crate::core::{Core, LinkId, Pending};
use crate::wire::{Draft, DraftKept, Message, decode_reply, encode_reply};

/// Drafts of one command that are kept, at most: one for each time that its result was outvoted.
const DRAFTS_MAX: usize = 8;

/// How long a vote waits for confirmations: as long as a peer has to answer a ping.
const PATIENCE_NS: u64 = 300_000_000;

/// A result that waits for confirmations.
pub(super) struct Drafting {
    proposal: Proposal,
    /// The places of commands in the vote, by their links and their numbers there.
    unconfirmed: BTreeMap<(LinkId, u64), usize>,
    patient_until_ns: u64,
}

/// The drafts of a command that another node carries out, the latest last.
#[derive(Default)]
pub(in crate::core) struct Drafts {
    sent: Vec<Sent>,
    /// No result is stored for the command that is not among them.
    pub(in crate::core) are_confirmed: bool,
    /// What they count for among the bytes in flight.
    pub(in crate::core) bytes: usize,
}

impl Core {
    /// For a command that is about to be handed to another node.
    pub(in crate::core) fn drafts_for(&self, errand: &Errand) -> Drafts {
        let is_wanted = self.config.confirms_all_drafts || database_of(&errand.keys[0]).is_some();
        Drafts {
            are_confirmed: is_wanted
                && matches!(errand.deed, Deed::Command(_))
                && self.view.level >= FeatureLevel::CONFIRMED_DRAFTS,
            ..Drafts::default()
        }
    }

    /// Tells nodes whose clients have asked for a vote's commands what these will come to, and has
    /// the result stored, now or when they have confirmed that.
    pub(super) fn send_drafts(&mut self, now: Now, vote: u64, proposal: Proposal) {
        let (Some(Pending::Vote(op)), Some(result)) =
            (self.pending.get_mut(vote), proposal.records.first())
        else {
            return;
        };
        let mut unconfirmed = BTreeMap::new();
        for (place, (motion, reply)) in op.motions.iter().zip(&proposal.answers.replies).enumerate()
        {
            let (
                Caller::Peer {
                    link,
                    id,
                    takes_drafts: true,
                    confirms_drafts,
                },
                Some(reply),
            ) = (motion.errand.caller, reply)
            else {
                continue;
            };
            if confirms_drafts && motion.errand.deed != Deed::Learn && !planted!(DraftNotAwaited) {
                unconfirmed.insert((link, id), place);
            }
            let mut bytes = BytesMut::new();
            encode_reply(reply, &mut bytes);
            let draft = Draft {
                id,
                hlc: result.version.hlc.0,
                node: result.version.node.0,
                epoch: result.epoch.0,
                key: result.key.clone(),
                reply: bytes.freeze(),
                vote: if confirms_drafts { vote } else { 0 },
                is_joint: proposal.records.len() > 1,
            };
            self.links.reply(link, &Message::Draft(draft));
        }
        if unconfirmed.is_empty() {
            return self.propose(now, vote, proposal);
        }
        let patient_until_ns = now.mono_ns + PATIENCE_NS;
        op.phase = Phase::Drafting(Box::new(Drafting {
            proposal,
            unconfirmed,
            patient_until_ns,
        }));
        self.hedges.insert(patient_until_ns, vote);
        self.settle_drafts(now, vote, None);
    }

    /// The node of a command's client confirms a draft.
    pub(in crate::core) fn on_draft_kept(&mut self, now: Now, link: LinkId, kept: &DraftKept) {
        let Some(Pending::Vote(op)) = self.pending.get_mut(kept.vote) else {
            return;
        };
        let Phase::Drafting(drafting) = &mut op.phase else {
            return;
        };
        drafting.unconfirmed.remove(&(link, kept.id));
        if !drafting.unconfirmed.is_empty() {
            return;
        }
        match std::mem::replace(&mut op.phase, Phase::Resting) {
            Phase::Drafting(drafting) if op.ring == self.rings.version() => {
                self.propose(now, kept.vote, drafting.proposal)
            }
            _ => self.rest(now, kept.vote),
        }
    }

    /// Has a vote begin anew without the commands whose confirmations will not come.
    pub(super) fn settle_drafts(&mut self, now: Now, id: u64, lost: Option<NodeId>) {
        let Some(Pending::Vote(op)) = self.pending.get_mut(id) else {
            return;
        };
        let Phase::Drafting(drafting) = &op.phase else {
            return;
        };
        let mut is_void = false;
        for ((link, _), place) in &drafting.unconfirmed {
            let asker = self.links.peer(*link).map(|(node, _)| node);
            if asker.is_none() || asker == lost || now.mono_ns >= drafting.patient_until_ns {
                // It keeps its place: the answers of earlier tries go by that.
                op.motions[*place].errand.deed = Deed::Learn;
                is_void = true;
            }
        }
        if is_void {
            self.rest(now, id);
        }
    }

    /// The node that carries out a command says what it will come to. Where there is no room for
    /// that, or it is not understood, nobody will know should that node be gone.
    pub(in crate::core) fn on_draft(&mut self, peer: NodeId, draft: Draft) {
        let ring = self.rings.version();
        let drafts = match self.pending.get_mut(draft.id) {
            Some(Pending::Update(op)) if op.target == peer => &mut op.drafts,
            _ => return,
        };
        let bytes = draft.reply.len();
        if self.pending_bytes + bytes > self.config.pending_bytes_max {
            return;
        }
        let Some(reply) = decode_reply(&mut draft.reply.clone()) else {
            return;
        };
        let tried = Tried {
            version: Version {
                hlc: Hlc(draft.hlc),
                node: NodeId(draft.node),
            },
            epoch: Epoch(draft.epoch),
            never: ReplicaSet::EMPTY,
        };
        if drafts.sent.len() >= DRAFTS_MAX {
            if drafts.are_confirmed {
                return;
            }
            drafts.sent.remove(0);
        }
        drafts.bytes += bytes;
        self.pending_bytes += bytes;
        drafts.sent.push(Sent {
            refused: Refused {
                tried,
                ring,
                is_joint: draft.is_joint,
            },
            key: draft.key,
            reply,
        });
        if drafts.are_confirmed {
            let kept = DraftKept {
                id: draft.id,
                vote: draft.vote,
            };
            // Without it the command comes back.
            let _ = self.links.send(peer, &Message::DraftKept(kept));
        }
    }

    /// The node is gone that a command was handed to. What became of it is to be found out, if that
    /// node has said what it would come to.
    pub(in crate::core) fn on_update_orphaned(&mut self, now: Now, id: u64) {
        if let Some(op) = self.take_back(id) {
            self.take_over(now, *op);
        }
    }

    /// Goes on with a command that another node has not brought to an end.
    pub(in crate::core) fn take_over(&mut self, now: Now, op: UpdateOp) {
        let is_undone = op.drafts.are_confirmed && op.drafts.sent.is_empty();
        if is_undone && op.errand.deadline_ns > now.mono_ns {
            return self.hand_on(now, op);
        }
        let (mut errand, drafts) = (op.errand, op.drafts);
        if drafts.sent.is_empty() || errand.deadline_ns <= now.mono_ns {
            return self.end_errand(now, &errand, Err(RequestError::Undecided));
        }
        if planted!(DraftBelieved) {
            let reply = drafts.sent.last().map(|sent| sent.reply.clone());
            let told = reply.map(|reply| (reply, Version::default()));
            return self.end_errand(now, &errand, told.ok_or(RequestError::Undecided));
        }
        if !drafts.are_confirmed {
            (errand.deed, errand.keys) = (Deed::Learn, Vec::new());
        }
        errand
            .keys
            .extend(drafts.sent.iter().map(|sent| sent.key.clone()));
        errand.keys.sort_unstable();
        errand.keys.dedup();
        errand.sent = drafts.sent;
        self.put_to_vote(now, errand);
    }
}
