//! Holding votes: how a command that reads before it writes takes effect once, and with nothing in
//! between.
//!
//! A vote asks the replicas of its keys for their newest records and for the promise to take
//! nothing below its ballot, applies its commands one after the other to what a majority may hold,
//! and stores the result under the ballot (CASPaxos, by Rystsov, 2018). It is done when a majority,
//! and W, in each ring have stored exactly that. Any node may hold a vote at any time; two at once
//! slow each other down and do no harm.
//!
//! Most votes are on one key. Those on several have one ballot for all, and each replica takes
//! their result whole or not at all. Until it hears that the vote is decided the keys are tied
//! together there: a vote that meets such a key has to be on all of them, and so decides for
//! whoever did not come to an end.
//!
//! A plain write that too many replicas have refused comes to the vote on its key too. There its
//! first version is found to have taken effect, or proved dead; only then it is written anew.
//!
//! [`trial`] finds the keys, [`asking`] gets the promises, [`running`] runs the commands, with the
//! help of other threads ([`aside`]), [`judge`] says what follows, [`storing`] stores that,
//! [`answering`] tells the clients, [`drafts`] serves those whose command was with a node that is
//! gone, and [`rivals`] has nodes take turns; each file names its invariants.

mod answering;
mod aside;
mod asking;
mod drafts;
mod judge;
mod rivals;
mod running;
mod storing;
mod trial;
mod unanimity;

use std::collections::BTreeSet;

use bytes::Bytes;
use mds_commands::Published;
use mds_protocol::quorum::{ReplicaSet, Tried, VoteQuorum, WriteQuorum};
use mds_protocol::strings::Reply;
use mds_script::Command;
use mds_types::limits::FRAME_BYTES_MAX;
use mds_types::{Epoch, Hlc, NodeId, Record, TopologyVersion, Version};

use super::requests::OpKind;
use super::update::Errand;
use super::write::unavailable;
use super::{Core, LinkId, Pending, Replicas};
use crate::api::{Now, RequestError, Tag};
pub use aside::{LongRun, LongRunDone};
pub(super) use drafts::Drafts;
pub(super) use judge::is_page;
pub(super) use rivals::Rivals;
use trial::Trial;

/// The first pause before a vote that was outbid tries again, nanoseconds; it doubles.
const PAUSE_NS_MIN: u64 = 500_000;

/// The longest one.
const PAUSE_NS_MAX: u64 = 50_000_000;

/// Keys of one vote, at most.
pub(super) const KEYS_MAX: usize = 8_192;

/// How much longer a vote on several keys may take to be decided than its commands may wait.
const DECIDING_NS: u64 = 500_000_000;

/// What a vote on several keys stores, at most: it has to fit one frame between nodes.
const JOINT_BYTES_MAX: usize = FRAME_BYTES_MAX - 256 * 1024;

/// How long to leave a key to the votes of others, at most, after so many pauses before.
pub(super) fn longest_pause_ns(pauses: u32) -> u64 {
    (PAUSE_NS_MIN << pauses.min(16)).min(PAUSE_NS_MAX)
}

/// Whom an answer is for.
#[derive(Clone, Copy, Debug)]
pub(super) enum Caller {
    /// A client of this node.
    Client { tag: Tag, started_ns: u64 },
    /// A client of this node with a plain write, which it may have named.
    Writer {
        tag: Tag,
        kind: OpKind,
        started_ns: u64,
        request_id: Option<u128>,
    },
    /// Another node, on behalf of a client of its own.
    Peer {
        link: LinkId,
        id: u64,
        /// It wants to know the answer before the result is stored.
        takes_drafts: bool,
        /// The result waits until it says that it knows.
        confirms_drafts: bool,
    },
    /// This node, to keep a database within its bound.
    Bound(u8),
    /// This node's garbage collection, with the number of its job.
    Collector(u64),
}

/// A result that too few replicas have taken, and the version of the rings in which they are
/// counted.
#[derive(Clone, Copy, Debug)]
pub(super) struct Refused {
    pub(super) tried: Tried,
    pub(super) ring: TopologyVersion,
    /// It writes several keys.
    pub(super) is_joint: bool,
}

impl Refused {
    /// What is known of it under a version of the rings: in another one the replicas have other
    /// places.
    fn under(&self, ring: TopologyVersion) -> Tried {
        let mut tried = self.tried;
        if ring != self.ring {
            tried.never = ReplicaSet::EMPTY;
        }
        tried
    }
}

/// What a command, or a plain write, came to in an earlier try.
#[derive(Clone, Debug)]
pub(super) struct Sent {
    pub(super) refused: Refused,
    /// One of the keys that it was to write.
    pub(super) key: Bytes,
    /// What its client hears if it has taken effect.
    pub(super) reply: Reply,
}

impl Sent {
    /// Of a plain write.
    pub(super) fn write(key: &Bytes, tried: Tried, ring: TopologyVersion) -> Sent {
        Sent {
            refused: Refused {
                tried,
                ring,
                is_joint: false,
            },
            key: key.clone(),
            reply: Reply::Ok,
        }
    }
}

/// A command that waits for its vote.
#[derive(Clone, Debug)]
pub(super) struct Motion {
    pub(super) errand: Errand,
    /// None: it is a plain write, or there is nothing to do.
    pub(super) command: Option<Command>,
    /// What it counts for among the bytes in flight.
    pub(super) bytes: usize,
}

impl Motion {
    /// It is a plain write that was not sent before.
    pub(super) fn is_plain_and_new(&self) -> bool {
        self.command.is_none() && self.errand.sent.is_empty()
    }
}

/// The answers to the commands of a vote.
#[derive(Clone, Default)]
pub(super) struct Answers {
    /// One for each; none where nobody can know what became of it.
    replies: Vec<Option<Reply>>,
    /// What those before this one have written is there no more, be it for a later command or for
    /// another vote: their clients must not take this vote's version for that of their values.
    latest: usize,
    /// What their scripts hand out once it is decided.
    messages: Vec<Published>,
    /// Keys of streams that have got entries, or are gone: news for all who wait there.
    streams: Vec<Bytes>,
}

/// A result that was sent, and what its commands were answered with.
struct Attempt {
    refused: Refused,
    /// One of the keys that it was to write.
    key: Bytes,
    answers: Answers,
}

/// Promises that are asked for.
struct Asking {
    ballot: Version,
    epoch: Epoch,
    /// One for each key, all with the same answers.
    quorums: Vec<VoteQuorum>,
    /// An earlier vote on several of the keys was not known to be decided.
    were_tied: bool,
    /// Somebody has promised, or has, something greater.
    is_outbid: bool,
    /// A replica has more at the keys than it could tell.
    is_too_much: bool,
    /// Until then it waits for replicas that could tell more.
    patient_until_ns: u64,
}

impl Asking {
    /// A replica does not promise.
    fn fail(&mut self, replica: usize) {
        for quorum in &mut self.quorums {
            quorum.fail(replica);
        }
    }
}

/// How far a vote is.
enum Phase {
    Asking(Box<Asking>),
    /// It has a result, and waits until the drafts of that are confirmed.
    Drafting(Box<drafts::Drafting>),
    /// It stores a result.
    Storing {
        records: Vec<Record>,
        quorum: WriteQuorum,
        /// Who never had it: it was refused there, or could not be sent.
        never: ReplicaSet,
        answers: Answers,
    },
    /// It is decided, on several keys, and its clients have heard. Whoever does not store the
    /// result gets hints.
    Spreading {
        records: Vec<Record>,
        /// What they count for among the bytes in flight.
        bytes: usize,
        quorum: WriteQuorum,
    },
    /// It waits for a moment before it begins anew.
    Resting,
}

/// A vote in flight.
pub(super) struct VoteOp {
    /// What trees of pages are named after that it makes: its first ballot.
    name: Option<Version>,
    /// Sorted, each once.
    keys: Vec<Bytes>,
    /// Those of them that the queue holds for it.
    held: Vec<Bytes>,
    motions: Vec<Motion>,
    pub(super) replicas: Replicas,
    /// The version of the rings that it goes by.
    pub(super) ring: TopologyVersion,
    deadline_ns: u64,
    attempts: Vec<Attempt>,
    /// The greatest stamp that it was refused for.
    top: Hlc,
    pauses: u32,
    /// The vote of another node that it has let end before this try.
    yielded_to: Option<Version>,
    is_tried_out: bool,
    trial: Option<Box<Trial>>,
    /// Commands that it tries to answer, at most: more were too much together.
    batch_max: usize,
    /// They take too long for this thread.
    is_long: bool,
    /// Pages that it has read from this node's replica.
    fetched: BTreeSet<Bytes>,
    /// How many answers of other threads it waits for.
    awaited: usize,
    /// What is there is stored again, also if all replicas have it.
    is_anew: bool,
    /// The one other node that the commands of the vote before came from.
    asked_before: Option<NodeId>,
    phase: Phase,
}

impl VoteOp {
    fn new(keys: Vec<Bytes>, ring: TopologyVersion, deadline_ns: u64) -> VoteOp {
        VoteOp {
            name: None,
            keys,
            held: Vec::new(),
            motions: Vec::new(),
            replicas: Replicas::default(),
            ring,
            deadline_ns,
            attempts: Vec::new(),
            top: Hlc(0),
            pauses: 0,
            yielded_to: None,
            is_tried_out: false,
            trial: None,
            batch_max: usize::MAX,
            is_long: false,
            fetched: BTreeSet::new(),
            awaited: 0,
            is_anew: false,
            asked_before: None,
            phase: Phase::Resting,
        }
    }

    /// Whether its clients have all been answered.
    pub(super) fn is_answered(&self) -> bool {
        matches!(self.phase, Phase::Spreading { .. })
    }

    /// Whether a result was sent to some replica.
    fn was_sent(&self) -> bool {
        !self.attempts.is_empty() || matches!(self.phase, Phase::Storing { .. })
    }

    /// The greatest W that its commands ask for by themselves.
    fn asked_w(&self) -> u8 {
        let asked = self.motions.iter().map(|motion| motion.errand.write_quorum);
        asked.max().unwrap_or(0)
    }
}

impl Core {
    /// Begins a vote on these keys, which the queue holds for it. With no commands, it makes sure
    /// that all replicas have what is there.
    pub(super) fn begin_vote(&mut self, now: Now, keys: Vec<Bytes>, motions: Vec<Motion>) {
        self.begin(now, keys, motions, false);
    }

    /// Begins a vote that stores what is at a key once more. The queue holds the key for it.
    pub(super) fn begin_vote_anew(&mut self, now: Now, key: Bytes) {
        self.begin(now, vec![key], Vec::new(), true);
    }

    fn begin(&mut self, now: Now, keys: Vec<Bytes>, motions: Vec<Motion>, is_anew: bool) {
        let deadline_ns = motions.iter().map(|motion| motion.errand.deadline_ns).max();
        let deadline_ns = deadline_ns.unwrap_or(now.mono_ns + self.timeout_ns(None));
        let op = VoteOp {
            held: keys.clone(),
            motions,
            is_anew,
            ..VoteOp::new(keys, self.rings.version(), deadline_ns)
        };
        self.stats.votes += 1;
        self.make_room(now);
        let id = self.pending.insert(Pending::Vote(Box::new(op)));
        self.deadlines.insert(deadline_ns, id);
        if !self.yields(now, id) {
            self.open_vote(now, id);
        }
    }

    /// The first try of a vote.
    fn open_vote(&mut self, now: Now, id: u64) {
        let pages = self.try_out(now, id);
        if !pages.is_empty() {
            self.fetch_pages(id, pages);
        } else if !self.go_on(now, id) {
            self.ask_for_promises(now, id);
        }
    }

    /// Ends a try of a vote. The next one has another number, which is returned, so that what is
    /// still on its way counts for nothing.
    fn end_try(&mut self, id: u64) -> Option<u64> {
        let Some(Pending::Vote(mut op)) = self.pending.remove(id) else {
            return None;
        };
        (op.phase, op.yielded_to, op.trial, op.awaited) = (Phase::Resting, None, None, 0);
        let deadline_ns = op.deadline_ns;
        let id = self.pending.insert(Pending::Vote(op));
        self.deadlines.insert(deadline_ns, id);
        Some(id)
    }

    /// Somebody else was faster, or too few can say what is: pauses, and begins anew.
    fn rest(&mut self, now: Now, id: u64) {
        let Some(Pending::Vote(op)) = self.pending.get_mut(id) else {
            return;
        };
        op.pauses += 1;
        // Two votes must not meet again and again: nodes draw different pauses, and each a new one.
        let seed = self.view.me.0 ^ now.mono_ns ^ self.stats.votes;
        let drawn = mds_types::random::SplitMix64::new(seed).below(longest_pause_ns(op.pauses));
        if let Some(id) = self.end_try(id) {
            self.hedges.insert(now.mono_ns + PAUSE_NS_MIN + drawn, id);
        }
    }

    /// The pause of a vote is over, or its patience.
    pub(super) fn on_rested(&mut self, now: Now, id: u64) {
        let Some(Pending::Vote(op)) = self.pending.get(id) else {
            return;
        };
        match op.phase {
            Phase::Resting => {
                if !self.yields(now, id) {
                    self.ask_for_promises(now, id);
                }
            }
            Phase::Asking(_) => self.settle_promises(now, id),
            Phase::Drafting(_) => self.settle_drafts(now, id, None),
            Phase::Storing { .. } | Phase::Spreading { .. } => {}
        }
    }

    /// A replica cannot be reached any more.
    pub(super) fn on_voter_lost(&mut self, now: Now, id: u64, peer: NodeId) {
        let Some(Pending::Vote(op)) = self.pending.get_mut(id) else {
            return;
        };
        if let Phase::Drafting(_) = op.phase {
            return self.settle_drafts(now, id, Some(peer));
        }
        let Some(index) = op.replicas.index_of(peer) else {
            return;
        };
        match &mut op.phase {
            Phase::Asking(_) if op.awaited > 0 => {}
            Phase::Asking(asking) => {
                asking.fail(index);
                self.settle_promises(now, id);
            }
            Phase::Storing { quorum, .. } | Phase::Spreading { quorum, .. } => {
                quorum.fail(index);
                self.settle_result(now, id);
            }
            Phase::Drafting(_) | Phase::Resting => {}
        }
    }

    /// The time of a vote is over.
    pub(super) fn on_vote_deadline(&mut self, now: Now, id: u64) {
        let Some(Pending::Vote(op)) = self.pending.get(id) else {
            return;
        };
        let needs = self.rings.vote_needs(&op.replicas);
        let error = match &op.phase {
            Phase::Spreading { .. } => return self.end_spreading(id),
            _ if op.awaited > 0 => {
                RequestError::Overloaded("the commands on these keys take too long")
            }
            Phase::Asking(asking) => unavailable(asking.quorums[0].shortfall()),
            _ => unavailable(needs.shortfall(ReplicaSet::EMPTY)),
        };
        if op.keys.len() > 1 && !op.motions.is_empty() && op.was_sent() {
            return self.decide_without_clients(now, id);
        }
        self.give_promise_back(now, id);
        self.end_vote(now, id, Err(error));
    }

    /// The time of a vote's commands is over, and it has tied keys together. Perhaps all that was
    /// missing were the last of W replicas. So before the keys go to others it makes sure that it
    /// is decided: if each vote left that to the next, and none came to an end, they would stay
    /// tied.
    fn decide_without_clients(&mut self, now: Now, id: u64) {
        let Some(Pending::Vote(op)) = self.pending.get_mut(id) else {
            return;
        };
        let motions = std::mem::take(&mut op.motions);
        op.deadline_ns = now.mono_ns + DECIDING_NS;
        self.release(&motions);
        self.refuse(now, motions, &RequestError::Undecided);
        self.rest(now, id);
    }
}
