//! Commands that read before they write: which node puts them to a vote, and with which others.
//!
//! All of a key's commands go to its *preferred replica*, the first in ring order that can be
//! reached; keys that are used together are in one slot, so that they have the same. It holds one
//! vote on a key at a time, and puts all that wait meanwhile into the next one ([`queue`]): a
//! counter that is hit through all nodes costs one round for each batch, and what depends on time
//! is judged by one clock. That is for speed alone. Two nodes that both think they are preferred
//! are slow for a moment, and safe. It gives away what it is not needed for ([`homes`]).
//!
//! Who cannot reach a replica that gossip calls alive leaves the key to those who can, if there are
//! any: it could not find out what became of a write that others are about to overwrite.
//!
//! Plain writes need nobody's help as a rule. But of two that race for a key, the one that reaches
//! too few replicas first has to go to a vote, and if a replica is silent then, nobody may be able
//! to tell what became of it. So where writes have just raced for a key, or a replica of it cannot
//! be reached, they go through the preferred replica too. It sends them on as its own: what one
//! node writes does not race.
//!
//! **Invariants**
//!
//! 1. A command is handed to another node only if no node before has taken it up: after a definite
//!    refusal, or when no draft of it was confirmed ([`Drafts`]). If nobody knows, its client hears
//!    that.
//! 2. A key is in the queue as long as a vote of the queue is held on it.
//! 3. Keys that stay tied are voted on: whoever held that vote has not come to an end. So are those
//!    whose promises are left over, before these leave no room for others.
//!
//! [`homes`]: super::homes
//! [`queue`]: super::queue

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use mds_commands::Stored;
use mds_protocol::quorum::{ReplicaSet, Tried};
use mds_protocol::strings::Reply;
use mds_script::Command;
use mds_types::limits::FRAME_BYTES_MAX;
use mds_types::slot::{partition_of, slot_of};
use mds_types::{Body, Epoch, FeatureLevel, Hlc, NodeId, TopologyVersion, Version};

use super::exchange::status_of;
use super::queue::{Queue, Start};
use super::vote::{Caller, Drafts, KEYS_MAX, Motion, Refused, Sent};
use super::{Core, LinkId, Pending, Replicas};
use crate::api::{Now, RequestError, Tag};
use crate::wire::{
    Message, PlainWrite, Seen, Status, Update, UpdateReply, decode_reply, encode_reply,
};

/// Commands that may wait for votes, at most; further ones are refused as overloaded.
const WAITING_MAX: usize = 64 * 1024;

/// A command with all its words, at most: another node has to take it in one frame.
const COMMAND_BYTES_MAX: usize = FRAME_BYTES_MAX - 1024;

/// What a word takes there besides its bytes, at most.
const WORD_BYTES_MORE: usize = 6;

/// A record that a promise keeps out is let wait until nobody has voted on its key for so long: a
/// vote of this node would only be in the way of theirs, and what they store takes its place.
const KEPT_OUT_NS: u64 = 1_000_000_000;

/// A record that a promise keeps out waits no longer than this: some keys are read in every vote,
/// and never written.
const KEPT_OUT_NS_MAX: u64 = 10_000_000_000;

/// Keys of such records that are remembered, at most; the others come up again.
const KEPT_OUT_MAX: usize = 4_096;

/// How long all writes of a key go through its first replica after some have raced for it.
const CONTENDED_NS: u64 = 1_000_000_000;

/// Such keys, at most; writes of others race again.
const CONTENDED_MAX: usize = 4_096;

/// What votes have left over for so long is voted on, by the first of the keys' replicas; the
/// others leave it time.
const LEFT_OVER_NS: u64 = 1_500_000_000;

/// How much longer each further replica waits.
const LEFT_OVER_MORE_NS: u64 = 500_000_000;

/// How often the store is asked for it, while there may be any.
const ASK_LEFT_OVER_NS: u64 = 500_000_000;

/// What is to be done.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Deed {
    /// A plain write; of nothing, if it deletes.
    Write {
        value: Option<Bytes>,
        expires_at_ms: Option<u64>,
    },
    /// A command in its client's words.
    Command(Arc<[Bytes]>),
    /// Nothing but to say when something has come since this version.
    Await(Version),
    /// Nothing but to find out what became of it in an earlier try.
    Learn,
}

impl Deed {
    /// What a plain write leaves at its key.
    pub(super) fn stored(&self) -> Stored {
        match self {
            Deed::Write {
                value: Some(value),
                expires_at_ms,
            } => Stored {
                body: Body::Value(value.clone()),
                expires_at_ms: *expires_at_ms,
            },
            Deed::Write { value: None, .. } | Deed::Command(_) | Deed::Await(_) | Deed::Learn => {
                Stored {
                    body: Body::Tombstone,
                    expires_at_ms: None,
                }
            }
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Deed::Write { value, .. } => value.as_ref().map_or(0, Bytes::len),
            Deed::Command(words) => words.iter().map(Bytes::len).sum(),
            Deed::Await(_) | Deed::Learn => 0,
        }
    }
}

impl Errand {
    /// What its client hears of an error: some replica may have the result of an earlier try.
    pub(super) fn told(&self, error: RequestError) -> RequestError {
        match self.sent.is_empty() {
            true => error,
            false => RequestError::Undecided,
        }
    }

    /// One that this node does by itself: no words say it.
    pub(super) fn of_node(caller: Caller, keys: Vec<Bytes>, deadline_ns: u64) -> Errand {
        Errand {
            caller,
            keys,
            deed: Deed::Command(Arc::new([])),
            deadline_ns,
            write_quorum: 0,
            sent: Vec::new(),
        }
    }

    /// A client's, that was not sent before.
    pub(super) fn of_client(
        now: Now,
        tag: Tag,
        keys: Vec<Bytes>,
        deed: Deed,
        deadline_ns: u64,
    ) -> Errand {
        let started_ns = now.mono_ns;
        Errand {
            caller: Caller::Client { tag, started_ns },
            keys,
            deed,
            deadline_ns,
            write_quorum: 0,
            sent: Vec::new(),
        }
    }
}

impl UpdateOp {
    /// Nothing is done for it: its client only waits.
    pub(super) fn is_await(&self) -> bool {
        matches!(self.errand.deed, Deed::Await(_))
    }
}

/// A command on its way to the vote on its keys.
#[derive(Clone, Debug)]
pub(super) struct Errand {
    pub(super) caller: Caller,
    /// Sorted, each once.
    pub(super) keys: Vec<Bytes>,
    pub(super) deed: Deed,
    pub(super) deadline_ns: u64,
    /// Replicas that have to store its result, if that is more than the cluster asks for; else 0.
    pub(super) write_quorum: u8,
    /// If its result was sent to replicas before, what that was.
    pub(super) sent: Vec<Sent>,
}

/// One that another node runs.
pub(super) struct UpdateOp {
    pub(super) errand: Errand,
    /// What that node has said that it will come to.
    pub(super) drafts: Drafts,
    replicas: Replicas,
    /// Replicas that have passed it by, by index.
    passed_by: ReplicaSet,
    /// Nobody reaches all replicas: the first one that serves takes it all the same.
    is_pressing: bool,
    pub(super) target: NodeId,
}

/// Since when a promise keeps a record out, and when others have voted on its key last.
struct KeptOut {
    since_ns: u64,
    voted_ns: u64,
}

/// What waits for votes at this node.
#[derive(Default)]
pub(super) struct Updates {
    pub(super) queue: Queue<Motion>,
    /// Keys for which writes have raced, and until when these go through the first replica.
    contended: HashMap<Bytes, u64>,
    /// Keys of records that promises keep out.
    kept_out: BTreeMap<Bytes, KeptOut>,
    /// Votes that may have been cut short: by their ballots one of the keys, and since when that is
    /// known.
    left_over: BTreeMap<Version, (Bytes, u64)>,
    /// There may be others.
    may_be_left_over: bool,
    /// When the store is asked for them next.
    ask_left_over_at_ns: u64,
    /// The store knows that there are votes.
    is_begun: bool,
}

impl Updates {
    /// Commands that wait for a vote to end.
    pub(super) fn waiting(&self) -> usize {
        self.queue.waiting()
    }

    /// A vote has been promised something here.
    pub(super) fn note_vote(&mut self, now: Now, keys: &[Bytes]) {
        self.may_be_left_over = true;
        if self.kept_out.is_empty() {
            return;
        }
        for key in keys {
            if let Some(kept_out) = self.kept_out.get_mut(key) {
                kept_out.voted_ns = now.mono_ns;
            }
        }
    }

    /// A vote stores something newer at a key than what was kept out.
    pub(super) fn overwrite(&mut self, key: &Bytes) {
        self.kept_out.remove(key);
    }

    /// The store says which votes may have been cut short.
    pub(super) fn on_left_over(&mut self, now: Now, votes: Vec<(Version, Bytes)>) {
        let mut before = std::mem::take(&mut self.left_over);
        self.may_be_left_over |= !votes.is_empty();
        let mut since = |ballot: &Version, key| match before.remove(ballot) {
            Some((_, since_ns)) => (key, since_ns),
            None => (key, now.mono_ns),
        };
        let votes = votes.into_iter();
        self.left_over = votes
            .map(|(ballot, key)| (ballot, since(&ballot, key)))
            .collect();
    }

    pub(super) fn is_contended(&self, now: Now, key: &[u8]) -> bool {
        let until_ns = self.contended.get(key);
        until_ns.is_some_and(|until_ns| *until_ns > now.mono_ns)
    }
}

impl Core {
    /// Begins an update.
    ///
    /// # Errors
    /// When it is refused at once; else the answer comes through [`super::Driver::answer`].
    pub(super) fn begin_update(
        &mut self,
        now: Now,
        keys: &[Bytes],
        words: &Arc<[Bytes]>,
        tag: Tag,
        deadline_ns: u64,
    ) -> Result<(), RequestError> {
        let keys = self.check_keys_of_vote(keys)?;
        self.coordinating()?;
        let bytes = words.iter().map(|word| word.len() + WORD_BYTES_MORE).sum();
        if bytes > COMMAND_BYTES_MAX {
            return Err(RequestError::TooLarge {
                what: "command",
                bytes,
                limit: COMMAND_BYTES_MAX,
            });
        }
        let command = command_of(words).map_err(RequestError::BadRequest)?;
        let deed = Deed::Command(words.clone());
        if self.pending_bytes + deed.bytes() > self.config.pending_bytes_max {
            return Err(RequestError::Overloaded("too many bytes in flight"));
        }
        let is_at_home = self.is_at_home(now, &keys, &command);
        let errand = Errand::of_client(now, tag, keys, deed, deadline_ns);
        match is_at_home {
            true => self.enqueue(now, errand, Some(command)),
            false => self.hand_over(now, errand),
        }
        Ok(())
    }

    /// The keys of a vote, sorted, each once; or what is wrong with them, or with this cluster.
    pub(super) fn check_keys_of_vote(&self, keys: &[Bytes]) -> Result<Vec<Bytes>, RequestError> {
        keys.iter().try_for_each(|key| self.check_key(key))?;
        let mut keys = keys.to_vec();
        keys.sort_unstable();
        keys.dedup();
        let refuse = |why: &str| Err(RequestError::BadRequest(why.to_owned()));
        let Some(first) = keys.first() else {
            return refuse("a command without keys");
        };
        if keys.len() > KEYS_MAX {
            return refuse("a command can use 8192 keys, not more");
        }
        if keys[1..].iter().any(|key| slot_of(key) != slot_of(first)) {
            return refuse("keys that are used together have to be in one slot");
        }
        if self.view.level < FeatureLevel::VOTES {
            let why =
                "not all members are known to hold votes yet: try again, or upgrade the older ones";
            return Err(RequestError::NotReady(why.to_owned()));
        }
        Ok(keys)
    }

    /// Hands a command to the first replica that can be reached.
    pub(super) fn hand_over(&mut self, now: Now, errand: Errand) {
        let reads = self.rings.stage().reads();
        let op = UpdateOp {
            replicas: self
                .rings
                .replicas(self.partition_of(&errand.keys[0]), reads),
            errand,
            drafts: Drafts::default(),
            passed_by: ReplicaSet::EMPTY,
            is_pressing: false,
            target: self.view.me,
        };
        self.hand_on(now, op);
    }

    /// Whether this node reaches all of these replicas that gossip calls alive.
    pub(super) fn is_in_touch(&self, replicas: &Replicas) -> bool {
        let mut nodes = replicas.nodes().iter();
        nodes.all(|node| self.is_usable(*node) || !self.view.is_alive(*node))
    }

    /// Hands it to the first one that can be reached and has not passed it by.
    pub(super) fn hand_on(&mut self, now: Now, mut op: UpdateOp) {
        let may_hold = self.is_in_touch(&op.replicas);
        loop {
            let mut nodes = op.replicas.nodes().iter().enumerate();
            let may_ask = |(index, node): &(usize, &NodeId)| {
                !op.passed_by.contains(*index)
                    && self.is_usable(**node)
                    // It could keep no hint of what it refuses itself.
                    && (op.is_pressing || !self.disks.is_scarce(**node))
                    && (may_hold || op.is_pressing || **node != self.view.me)
            };
            let Some((index, &node)) = nodes.find(may_ask) else {
                if !op.is_pressing {
                    (op.is_pressing, op.passed_by) = (true, ReplicaSet::EMPTY);
                    continue;
                }
                let short = self.rings.vote_needs(&op.replicas);
                let short = short.shortfall(ReplicaSet::EMPTY);
                let error = super::write::unavailable(short);
                return self.end_errand(now, &op.errand, Err(error));
            };
            if node == self.view.me {
                return self.take_up(now, op.errand);
            }
            op.passed_by = op.passed_by.union(ReplicaSet::from_iter([index]));
            op.target = node;
            let deadline_ns = op.errand.deadline_ns;
            self.pending_bytes += op.errand.deed.bytes();
            let mut update = update_of(now, &op.errand);
            update.is_pressing = op.is_pressing;
            op.drafts = self.drafts_for(&op.errand);
            update.confirms_drafts = op.drafts.are_confirmed;
            update.clock = self.clock.last().0;
            update.id = self.pending.insert(Pending::Update(Box::new(op)));
            let id = update.id;
            if self.links.send(node, &Message::Update(update)).is_ok() {
                return self.deadlines.insert(deadline_ns, id);
            }
            match self.take_back(id) {
                Some(back) => op = *back,
                None => return,
            }
        }
    }

    /// An update is with another node no more.
    pub(super) fn take_back(&mut self, id: u64) -> Option<Box<UpdateOp>> {
        let Some(Pending::Update(op)) = self.pending.remove(id) else {
            return None;
        };
        let bytes = op.errand.deed.bytes() + op.drafts.bytes;
        self.pending_bytes = self.pending_bytes.saturating_sub(bytes);
        Some(op)
    }

    /// Tells whoever has asked what a command came to.
    pub(super) fn end_errand(
        &mut self,
        now: Now,
        errand: &Errand,
        result: Result<(Reply, Version), RequestError>,
    ) {
        if matches!(errand.deed, Deed::Await(_))
            && matches!(result, Ok(_) | Err(RequestError::Undecided))
        {
            return self.tell(now, errand);
        }
        let result = result.map_err(|error| errand.told(error));
        self.answer_motion(now, errand.caller, result);
    }

    /// Whether a plain write should go another way than straight to all replicas, and has: it is
    /// then somebody else's to answer.
    pub(super) fn goes_round(
        &mut self,
        now: Now,
        replicas: &Replicas,
        errand: impl FnOnce() -> Errand,
        key: &Bytes,
    ) -> bool {
        if self.updates.queue.holds(key) {
            // It would only be kept out.
            self.put_to_vote(now, errand());
            return true;
        }
        let is_missing = |node: &NodeId| !self.is_usable(*node) || self.disks.is_scarce(*node);
        let first = replicas.nodes().iter().find(|node| !is_missing(node));
        let is_one_missing = || replicas.nodes().iter().any(is_missing);
        let is_mine = first.is_none_or(|first| *first == self.view.me);
        if is_mine && self.is_in_touch(replicas) {
            return false;
        }
        if self.updates.is_contended(now, key) {
            // As long as it is written, others may write it too.
            self.note_race(now, key);
        } else if !is_one_missing() {
            return false;
        }
        self.hand_over(now, errand());
        true
    }

    /// These commands are in flight no more.
    pub(super) fn release(&mut self, motions: &[Motion]) {
        let bytes: usize = motions.iter().map(|motion| motion.bytes).sum();
        self.pending_bytes = self.pending_bytes.saturating_sub(bytes);
    }

    /// Another node hands over an update.
    pub(super) fn on_update(&mut self, now: Now, link: LinkId, update: Update) {
        let id = update.id;
        let Some(key) = update.keys.first().cloned() else {
            let error = RequestError::BadRequest(String::new());
            return self.reply_to_update(link, id, Err(error));
        };
        if !self.is_replica_serving() {
            let error = RequestError::NotReady(String::new());
            return self.reply_to_update(link, id, Err(error));
        }
        if self
            .clock
            .observe(self.time.stamping_us(now), Hlc(update.clock))
            .is_err()
        {
            self.stats.clock_skew_refusals += 1;
            let error = RequestError::NotReady(String::new());
            return self.reply_to_update(link, id, Err(error));
        }
        let reads = self.rings.stage().reads();
        let replicas = self.rings.replicas(self.partition_of(&key), reads);
        if !update.is_pressing && !self.is_in_touch(&replicas) {
            let error = RequestError::NotReady(String::new());
            return self.reply_to_update(link, id, Err(error));
        }
        self.make_room(now);
        if self.pending.len() >= self.config.pending_max {
            let error = RequestError::Overloaded("too many requests in flight");
            return self.reply_to_update(link, id, Err(error));
        }
        let caller = Caller::Peer {
            link,
            id,
            takes_drafts: update.takes_drafts,
            confirms_drafts: update.confirms_drafts,
        };
        self.take_up(now, errand_of(now, caller, update));
    }

    /// Carries out what was handed to this node, by another or by itself. A new plain write needs
    /// no Paxos round, and so does not depend on reading what it overwrites.
    pub(super) fn take_up(&mut self, now: Now, errand: Errand) {
        let is_new = errand.sent.is_empty() && !self.updates.queue.holds(&errand.keys[0]);
        match errand.deed {
            Deed::Write { .. } if is_new => self.pass_on(now, errand),
            _ => self.put_to_vote(now, errand),
        }
    }

    /// Puts a command to the vote on its keys that is to be held next.
    pub(super) fn put_to_vote(&mut self, now: Now, errand: Errand) {
        let command = match &errand.deed {
            Deed::Await(_) => return self.wait_for_result(now, errand),
            Deed::Write { .. } | Deed::Learn => None,
            Deed::Command(words) => match command_of(words) {
                Ok(command) => Some(command),
                Err(why) => {
                    return self.end_errand(now, &errand, Err(RequestError::BadRequest(why)));
                }
            },
        };
        self.enqueue(now, errand, command);
    }

    /// Puts a command to that vote whose words are read already.
    pub(super) fn enqueue(&mut self, now: Now, errand: Errand, command: Option<Command>) {
        let bytes = errand.deed.bytes();
        if self.pending_bytes + bytes > self.config.pending_bytes_max {
            let error = RequestError::Overloaded("too many bytes in flight");
            return self.end_errand(now, &errand, Err(error));
        }
        if self.updates.waiting() >= WAITING_MAX {
            let error = RequestError::Overloaded("too many commands wait for votes");
            return self.end_errand(now, &errand, Err(error));
        }
        self.pending_bytes += bytes;
        let keys = errand.keys.clone();
        let motion = Motion {
            errand,
            command,
            bytes,
        };
        if let Some(start) = self.updates.queue.enter(&keys, motion) {
            self.begin_vote(now, start.keys, start.commands);
        }
    }

    /// A vote of the queue has ended: the next ones are on all that wait.
    pub(super) fn leave_keys(&mut self, now: Now, keys: Vec<Bytes>) {
        for Start { keys, commands } in self.updates.queue.leave(keys) {
            // Whoever has waited for too long was done nothing to.
            let is_in_time = |motion: &Motion| motion.errand.deadline_ns > now.mono_ns;
            let (motions, late): (Vec<Motion>, Vec<Motion>) =
                commands.into_iter().partition(is_in_time);
            self.release(&late);
            for motion in late {
                let why = "too many commands wait for votes on this key";
                let error = RequestError::Overloaded(why);
                self.end_errand(now, &motion.errand, Err(error));
            }
            if !motions.iter().all(Motion::is_plain_and_new) {
                self.begin_vote(now, keys, motions);
                continue;
            }
            // What one node writes does not race: no vote is needed any more.
            self.leave_keys(now, keys);
            self.release(&motions);
            for motion in motions {
                self.pass_on(now, motion.errand);
            }
        }
    }

    pub(super) fn reply_to_update(
        &mut self,
        link: LinkId,
        id: u64,
        result: Result<(Reply, Version), RequestError>,
    ) {
        let of_status = |status: Status| UpdateReply {
            id,
            status: status as i32,
            ..UpdateReply::default()
        };
        let reply = match result {
            Ok((reply, version)) => {
                let mut bytes = BytesMut::new();
                encode_reply(&reply, &mut bytes);
                UpdateReply {
                    reply: bytes.freeze(),
                    hlc: version.hlc.0,
                    node: version.node.0,
                    ..of_status(Status::Ok)
                }
            }
            Err(RequestError::Unavailable { needed, got, of }) => UpdateReply {
                needed: needed.into(),
                got: got.into(),
                of: of.into(),
                ..of_status(Status::NotServing)
            },
            Err(RequestError::Overloaded(_)) => of_status(Status::Overloaded),
            Err(RequestError::DiskFull) => UpdateReply {
                is_disk_full: true,
                ..of_status(Status::Overloaded)
            },
            Err(RequestError::NotReady(_)) => of_status(Status::NotServing),
            Err(error @ (RequestError::BadRequest(_) | RequestError::TooLarge { .. })) => {
                let mut bytes = BytesMut::new();
                encode_reply(&Reply::Error(error.to_string().into()), &mut bytes);
                UpdateReply {
                    reply: bytes.freeze(),
                    ..of_status(Status::Malformed)
                }
            }
            Err(
                RequestError::Undecided
                | RequestError::Unknown { .. }
                | RequestError::TimedOut { .. },
            ) => of_status(Status::StorageFailed),
        };
        self.links.reply(link, &Message::UpdateReply(reply));
    }

    /// The answer to an update that was handed over.
    pub(super) fn on_update_reply(&mut self, now: Now, peer: NodeId, reply: UpdateReply) {
        let is_its = |op: &UpdateOp| op.target == peer;
        match self.pending.get(reply.id) {
            Some(Pending::Update(op)) if is_its(op) => {}
            _ => return,
        }
        let Some(op) = self.take_back(reply.id) else {
            return;
        };
        let result = match status_of(reply.status) {
            Status::Ok => {
                let version = Version {
                    hlc: Hlc(reply.hlc),
                    node: NodeId(reply.node),
                };
                let answer = decode_reply(&mut reply.reply.clone());
                answer.map_or(Err(RequestError::Undecided), |answer| Ok((answer, version)))
            }
            Status::StorageFailed if op.drafts.are_confirmed => return self.take_over(now, *op),
            Status::StorageFailed => Err(RequestError::Undecided),
            Status::Overloaded if reply.is_disk_full => Err(RequestError::DiskFull),
            Status::Overloaded => Err(RequestError::Overloaded(
                "the key's first replica has too much to do",
            )),
            Status::Malformed => Err(RequestError::BadRequest(
                match decode_reply(&mut reply.reply.clone()) {
                    Some(Reply::Error(why)) => why.into_owned(),
                    _ => "the key's first replica does not know this command".to_owned(),
                },
            )),
            Status::NotServing if reply.needed > 0 => Err(RequestError::Unavailable {
                needed: reply.needed as u8,
                got: reply.got as u8,
                of: reply.of as u8,
            }),
            // It has done nothing: the next one may.
            _ => return self.hand_on(now, *op),
        };
        if let Ok((_, version)) = &result {
            let _ = self.clock.observe(self.time.stamping_us(now), version.hlc);
        }
        self.end_errand(now, &op.errand, result);
    }

    /// The time of an update is over that was handed to another node.
    pub(super) fn on_update_lost(&mut self, now: Now, id: u64) {
        if let Some(op) = self.take_back(id) {
            self.end_errand(now, &op.errand, Err(RequestError::Undecided));
        }
    }

    /// Records of other replicas were kept out by promises.
    pub(super) fn on_kept_out(&mut self, now: Now, keys: Vec<Bytes>) {
        for key in keys {
            if self.updates.kept_out.len() < KEPT_OUT_MAX {
                let (since_ns, voted_ns) = (now.mono_ns, now.mono_ns);
                let kept_out = self.updates.kept_out.entry(key);
                kept_out.or_insert(KeptOut { since_ns, voted_ns });
            }
        }
    }

    /// Writes, or votes, have raced for a key.
    pub(super) fn note_race(&mut self, now: Now, key: &Bytes) {
        let contended = &mut self.updates.contended;
        if contended.len() < CONTENDED_MAX || contended.contains_key(key) {
            contended.insert(Bytes::copy_from_slice(key), now.mono_ns + CONTENDED_NS);
        }
    }

    /// Keys of votes that have left something over for too long. They stay remembered, for as long
    /// as the store has it: the next vote may fail too.
    fn left_over_for_long(&mut self, now: Now) -> Vec<Bytes> {
        let me = self.view.me;
        let rings = &self.rings;
        let count = rings.partition_count();
        let mut due = Vec::new();
        for (key, since_ns) in self.updates.left_over.values_mut() {
            let replicas = rings.write_replicas(partition_of(key, count));
            let place = replicas.index_of(me).unwrap_or_default() as u64;
            if *since_ns + LEFT_OVER_NS + place * LEFT_OVER_MORE_NS <= now.mono_ns {
                *since_ns = now.mono_ns;
                due.push(key.clone());
            }
        }
        due
    }

    /// Has keys voted on whose promises are left over: their votes were cut short. Else what other
    /// replicas have of them would never come in here.
    pub(super) fn tick_votes(&mut self, now: Now) {
        if self.view.level < FeatureLevel::VOTES || !self.is_store_open {
            return;
        }
        if self.is_draining {
            self.end_awaits(now);
        }
        if !self.updates.is_begun {
            self.updates.is_begun = true;
            // Nobody stamps further ahead, and everything here was stamped by somebody.
            let ahead_us = self.time.stamping_us(now) + self.config.clock_skew_us_max;
            let above = Hlc::from_physical_us(ahead_us).max(self.clock.last());
            self.store.batch.votes_above = Some(above);
            // What was tied before the start is.
            self.updates.may_be_left_over = true;
        }
        if self.updates.may_be_left_over && self.updates.ask_left_over_at_ns <= now.mono_ns {
            self.updates.ask_left_over_at_ns = now.mono_ns + ASK_LEFT_OVER_NS;
            self.updates.may_be_left_over = false;
            self.store.batch.asks_for_left_over = true;
        }
        self.updates
            .contended
            .retain(|_, until_ns| *until_ns > now.mono_ns);
        if !self.is_replica_serving() {
            return;
        }
        let is_due = |kept_out: &KeptOut| {
            kept_out.voted_ns + KEPT_OUT_NS <= now.mono_ns
                || kept_out.since_ns + KEPT_OUT_NS_MAX <= now.mono_ns
        };
        let due = self.updates.kept_out.iter();
        let due = due.filter(|(_, kept_out)| is_due(kept_out));
        let due: Vec<Bytes> = due.map(|(key, _)| key.clone()).collect();
        for key in &due {
            self.updates.kept_out.remove(key);
        }
        for key in due {
            self.vote_on_what_is_there(now, key);
        }
        for key in self.left_over_for_long(now) {
            self.store_anew(now, key);
        }
    }

    /// Stores what is at a key once more, under a new ballot, unless it is voted on anyway: that
    /// ends all that was promised before.
    fn store_anew(&mut self, now: Now, key: Bytes) {
        if self.updates.queue.hold(&key) {
            self.begin_vote_anew(now, key);
        }
    }

    /// Makes sure that all replicas of a key have the same, unless it is voted on anyway.
    pub(super) fn vote_on_what_is_there(&mut self, now: Now, key: Bytes) {
        if self.updates.queue.hold(&key) {
            self.begin_vote(now, vec![key], Vec::new());
        }
    }
}

fn command_of(words: &[Bytes]) -> Result<Command, String> {
    Command::parse(words).unwrap_or_else(|| Err("no vote can be held for this command".to_owned()))
}

/// The message that hands a command over, but for the number and the clock.
fn update_of(now: Now, errand: &Errand) -> Update {
    let left_ns = errand.deadline_ns.saturating_sub(now.mono_ns);
    let mut update = Update {
        timeout_ms: (left_ns / 1_000_000) as u32,
        keys: errand.keys.clone(),
        write_quorum: errand.write_quorum.into(),
        takes_drafts: true,
        ..Update::default()
    };
    match &errand.deed {
        Deed::Command(words) => update.words = words.to_vec(),
        Deed::Await(seen) => {
            update.awaits = Some(Seen {
                hlc: seen.hlc.0,
                node: seen.node.0,
            });
        }
        // The node that has it finds that out itself.
        Deed::Learn => {}
        Deed::Write {
            value,
            expires_at_ms,
        } => {
            update.write = Some(PlainWrite {
                value: value.clone(),
                expires_at_ms: expires_at_ms.unwrap_or(0),
            });
        }
    }
    if let Some(Refused { tried, ring, .. }) = errand.sent.first().map(|sent| sent.refused) {
        (update.tried_hlc, update.tried_node) = (tried.version.hlc.0, tried.version.node.0);
        update.tried_epoch = tried.epoch.0;
        update.tried_never = tried.never.bits();
        update.topology = ring.0;
    }
    update
}

/// What such a message asks for.
fn errand_of(now: Now, caller: Caller, update: Update) -> Errand {
    let tried = Tried {
        version: Version {
            hlc: Hlc(update.tried_hlc),
            node: NodeId(update.tried_node),
        },
        epoch: Epoch(update.tried_epoch),
        never: ReplicaSet::from_bits(update.tried_never),
    };
    let ring = TopologyVersion(update.topology);
    let deed = match (update.write, update.awaits) {
        (None, None) => Deed::Command(update.words.into()),
        (None, Some(seen)) => Deed::Await(Version {
            hlc: Hlc(seen.hlc),
            node: NodeId(seen.node),
        }),
        (Some(write), _) => Deed::Write {
            value: write.value,
            expires_at_ms: Some(write.expires_at_ms).filter(|at_ms| *at_ms != 0),
        },
    };
    let sent = update.keys.first().filter(|_| update.tried_hlc > 0);
    let sent = sent.map(|key| Sent::write(key, tried, ring));
    Errand {
        caller,
        deed,
        deadline_ns: now.mono_ns + u64::from(update.timeout_ms.max(1)) * 1_000_000,
        write_quorum: update.write_quorum.min(u8::MAX.into()) as u8,
        sent: sent.into_iter().collect(),
        keys: update.keys,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_errand_arrives_as_it_was_sent() {
        let now = Now {
            mono_ns: 5_000_000,
            ..Now::default()
        };
        let caller = Caller::Peer {
            link: LinkId(1),
            id: 2,
            takes_drafts: true,
            confirms_drafts: false,
        };
        let tried = Tried {
            version: Version {
                hlc: Hlc(9),
                node: NodeId(3),
            },
            epoch: Epoch(4),
            never: ReplicaSet::from_iter([0, 2]),
        };
        let ring = TopologyVersion(8);
        let value = Some(Bytes::new());
        let deeds = [
            Deed::Write {
                value: None,
                expires_at_ms: None,
            },
            Deed::Write {
                value,
                expires_at_ms: Some(7),
            },
            Deed::Command([Bytes::from_static(b"DEL"), Bytes::from_static(b"key")].into()),
            Deed::Await(tried.version),
        ];
        for (deed, tried) in deeds.into_iter().zip([None, Some(tried), None, None]) {
            let key = Bytes::from_static(b"key");
            let sent = tried.map(|tried| Sent::write(&key, tried, ring));
            let errand = Errand {
                caller,
                keys: vec![key],
                deed,
                deadline_ns: 12_000_000,
                write_quorum: 3,
                sent: sent.into_iter().collect(),
            };
            let arrived = errand_of(now, caller, update_of(now, &errand));
            assert_eq!(format!("{arrived:?}"), format!("{errand:?}"));
        }
    }
}
