//! Routing: which node proposes a command.
//!
//! All commands of a key go to its *distinguished proposer*, the first of the most
//! [able](mds_dynamo::observe::ability) replicas in ring order. Keys that are used together are in
//! one slot, so they have the same one. It runs one round on a key at a time, and batches the
//! commands that arrive meanwhile ([`queue`]). A counter that is incremented through all nodes thus
//! costs one round per batch, and one clock decides about expiry. This is only for speed: two nodes
//! that both take the role are slow for a moment, but safe. The role can move to another replica
//! ([`affinity`]), and one that is distant is tried second ([`shortcut`]).
//!
//! A node that cannot reach a replica which the failure detector calls alive leaves the key to the
//! nodes that can, if there are any. It could not resolve a write that others are about to
//! overwrite. A node whose disk becomes slow [gives back](super::slow_disks) what it has not begun.
//!
//! Plain writes normally need no proposer. But if two race for a key, the one that reaches too few
//! replicas first needs a round, and if a replica is silent then, its outcome may stay unknown. So
//! plain writes go through the distinguished proposer after a recent race, or while a replica is
//! impaired. It coordinates them as its own, and the writes of one coordinator do not race.
//!
//! **Invariant**: a command goes to another node only if no earlier node has taken it: after a
//! definite refusal, or if none of its provisional replies was acknowledged ([`provisional`]). If
//! that is not known, the client is told so.
//!
//! [`affinity`]: super::affinity
//! [`provisional`]: super::provisional
//! [`queue`]: super::queue
//! [`shortcut`]: super::shortcut

use bytes::Bytes;
use mds_dynamo::coordinator::unavailable;
use mds_dynamo::net::exchange::{status_of, version_of};
use mds_dynamo::net::links::{LinkId, Links};
use mds_dynamo::observe::ability::Ability;
use mds_dynamo::rings::Replicas;
use mds_protocol::quorum::{InDoubt, ReplicaSet};
use mds_types::database::database_of;
use mds_types::limits::FRAME_BYTES_MAX;
use mds_types::{Epoch, Hlc, NodeId, TopologyVersion, Version};

use super::evaluate::{Program, Reply};
use super::provisional::ProvisionalReplies;
use super::table::Entry;
use super::{
    Attempt, Caller, Completion, Context, Operation, Output, Proposer, Sender, Submission,
};
use crate::api::{Now, RequestError, Tag};
use crate::codec::{decode_reply, encode_reply};
use crate::keyspace::Wait;
use crate::wire::{CancelWait, Forward, ForwardReply, Message, Status};

/// The largest command: it has to fit into one frame when it is forwarded.
const COMMAND_BYTES_MAX: usize = FRAME_BYTES_MAX - 1024;

/// The most bytes that a frame needs for an argument, besides its content.
const WORD_OVERHEAD_BYTES: usize = 6;

/// The index of the proposer that a submission is sent to next.
fn next_proposer(cx: &Context<'_>, it: &Forwarded) -> Option<usize> {
    let (ranking, mut best) = (cx.ranking(), (Ability::Unreachable, None));
    for (index, &node) in it.proposers.nodes().iter().enumerate() {
        if it.tried.contains(index) {
            continue;
        }
        match ranking.of(node, &it.proposers) {
            Ability::Able => return Some(index),
            _ if node == cx.view.me && !it.is_forced && ranking.is_outranked(&it.proposers) => {}
            ability if ability < best.0 => best = (ability, Some(index)),
            _ => {}
        }
    }
    best.1
}

/// A submission that another node runs.
pub(super) struct Forwarded {
    pub(super) submission: Submission,
    pub(super) provisional: ProvisionalReplies,
    proposers: Replicas,
    /// The proposers that it was sent to, by index.
    tried: ReplicaSet,
    /// The most able replicas have refused it, so any one that serves takes it.
    is_forced: bool,
    /// A replica that is tried before the distinguished proposer.
    shortcut: Option<NodeId>,
    pub(super) target: NodeId,
}

impl Submission {
    /// For a blocked client of a database, the sequencer that has found nothing for it.
    pub(crate) fn awaited_sequencer(&self) -> Option<NodeId> {
        let Operation::Block(wait) = &self.operation else {
            return None;
        };
        let is_in_database = database_of(self.keys.first()?).is_some();
        is_in_database.then_some(wait.seen.node)
    }
}

impl Proposer {
    /// Takes a client's command. `keys` come from [`check_keys`](super::check_keys).
    ///
    /// # Errors
    /// If it is refused at once. Otherwise it ends with an [`Output::Reply`].
    pub(crate) fn submit_for_client(
        &mut self,
        cx: &mut Context<'_>,
        keys: Vec<Bytes>,
        program: &Program,
        tag: Tag,
        sender: Sender,
        deadline_ns: u64,
    ) -> Result<(), RequestError> {
        let bytes = program.bytes() + program.words().len() * WORD_OVERHEAD_BYTES;
        if bytes > COMMAND_BYTES_MAX {
            return Err(RequestError::TooLarge {
                what: "command",
                bytes,
                limit: COMMAND_BYTES_MAX,
            });
        }
        let operation = Operation::Run(program.clone());
        if !cx.has_room_for(operation.bytes()) {
            return Err(cx.config.too_many_bytes());
        }
        let submission = Submission {
            sender,
            ..Submission::of_client(cx.now, tag, keys, operation, deadline_ns)
        };
        match self.has_affinity(cx, &submission.keys, program) {
            true => self.enqueue(cx, submission),
            false => self.route(cx, submission),
        }
        Ok(())
    }

    /// Takes a plain write if it should not go straight to the replicas. False if it should.
    pub(crate) fn intercept_write(
        &mut self,
        cx: &mut Context<'_>,
        key: &Bytes,
        replicas: &Replicas,
        submission: impl FnOnce() -> Submission,
    ) -> bool {
        if self.queue.holds(key) {
            // The promises of the running round would reject it.
            self.run_in_round(cx, submission());
            return true;
        }
        let (ranking, me) = (cx.ranking(), cx.view.me);
        let is_missing = |node: &NodeId| ranking.is_impaired(*node);
        let first = replicas.nodes().iter().find(|node| !is_missing(node));
        if first.is_none_or(|first| *first == me) && ranking.reaches_live(me, replicas) {
            return false;
        }
        let is_contended = self.contention.is_contended(cx.now, key);
        if is_contended {
            // As long as this node writes the key, others may write it too.
            self.contention.note_race(cx.now, key);
        } else if !replicas.nodes().iter().any(is_missing) && !cx.abilities.lags(me) {
            return false;
        }
        let submission = submission();
        if !is_contended && usize::from(submission.write_quorum) >= replicas.nodes().len() {
            // It needs the impaired replica anyway, and from here its error has the retry token.
            return false;
        }
        self.route(cx, submission);
        true
    }

    /// Gives a submission to the distinguished proposer of its keys, which may be this node.
    pub(crate) fn route(&mut self, cx: &mut Context<'_>, submission: Submission) {
        let proposers = cx.proposers(&submission.keys[0]);
        let sequencer = submission.awaited_sequencer();
        let sequencer = sequencer.filter(|node| cx.is_usable(*node));
        let forwarded = Forwarded {
            shortcut: sequencer.or_else(|| self.shortcut(cx, &submission, &proposers)),
            proposers,
            submission,
            provisional: ProvisionalReplies::default(),
            tried: ReplicaSet::EMPTY,
            is_forced: false,
            target: cx.view.me,
        };
        self.forward(cx, forwarded);
    }

    /// Gives it to the most able proposer that has not been tried.
    pub(super) fn forward(&mut self, cx: &mut Context<'_>, mut it: Forwarded) {
        loop {
            let shortcut = it
                .shortcut
                .take()
                .and_then(|node| it.proposers.index_of(node));
            let Some(index) = shortcut.or_else(|| next_proposer(cx, &it)) else {
                if !it.is_forced {
                    (it.is_forced, it.tried) = (true, ReplicaSet::EMPTY);
                    continue;
                }
                let needs = cx.rings.round_needs(&it.proposers);
                let error = unavailable(needs.shortfall(ReplicaSet::EMPTY));
                return self.complete(cx, &it.submission, Err(error));
            };
            let node = it.proposers.nodes()[index];
            if node == cx.view.me {
                return self.run_here(cx, it.submission);
            }
            if shortcut.is_none() {
                it.tried = it.tried.union(ReplicaSet::from_iter([index]));
            }
            it.target = node;
            it.provisional = ProvisionalReplies::default();
            *cx.pending_bytes += it.submission.operation.bytes();
            let mut message = to_wire(cx.now, &it.submission);
            let left_ns = cx
                .deadline_of(&it.submission)
                .saturating_sub(cx.now.mono_ns);
            message.timeout_ms = (left_ns / 1_000_000) as u32;
            (message.is_forced, message.is_shortcut) = (it.is_forced, shortcut.is_some());
            message.clock = cx.clock.last().0;
            if let Operation::Run(program) = &it.submission.operation {
                message.scripts = crate::codec::script_places(program);
            }
            let due_ns = it.submission.deadline_ns;
            let id = self.table.insert(Entry::Forwarded(Box::new(it)), due_ns);
            message.id = id;
            if cx
                .links
                .send_commands(node, Message::Forward(message))
                .is_ok()
            {
                return;
            }
            match self.take_forwarded(cx, id, None) {
                Some(unsent) => it = *unsent,
                None => return,
            }
        }
    }

    /// Removes a forwarded request from the table. With a `target`, only if it was sent there.
    pub(super) fn take_forwarded(
        &mut self,
        cx: &mut Context<'_>,
        id: u64,
        target: Option<NodeId>,
    ) -> Option<Box<Forwarded>> {
        match self.table.get_mut(id)? {
            Entry::Forwarded(it) if target.is_none_or(|target| target == it.target) => {
                cx.release(it.submission.operation.bytes() + it.provisional.bytes);
            }
            _ => return None,
        }
        match self.table.remove(id)? {
            Entry::Forwarded(forwarded) => Some(forwarded),
            Entry::Round(_) => None,
        }
    }

    /// Stops waiting for a forwarded request, if the id belongs to one. Its outcome is unknown.
    pub(super) fn give_up_forwarded(&mut self, cx: &mut Context<'_>, id: u64) {
        if let Some(forwarded) = self.take_forwarded(cx, id, None) {
            self.complete(cx, &forwarded.submission, Err(RequestError::Undecided));
        }
    }

    /// Ends the wait of a blocked client, if that was forwarded.
    pub(crate) fn cancel_wait(&mut self, cx: &mut Context<'_>, tag: Tag) {
        if let Some(id) = self.table.wait_of(tag)
            && let Some(forwarded) = self.take_forwarded(cx, id, None)
        {
            let cancel = Message::CancelWait(CancelWait { id });
            cx.links.tell(forwarded.target, &cancel);
            self.outputs
                .push(Output::Unblock(forwarded.submission.caller));
        }
    }

    /// Another node forwards a request.
    pub(crate) fn on_forward(&mut self, cx: &mut Context<'_>, link: LinkId, message: Forward) {
        if let Err(error) = self.admit(cx, &message) {
            return reply_to_peer(cx.links, link, message.id, Err(error));
        }
        let caller = Caller::Peer {
            link,
            id: message.id,
            wants_provisional: message.wants_provisional,
        };
        let id = message.id;
        let peer = cx.links.peer(link).map(|(node, _)| node);
        match from_wire(cx.now, caller, peer, message) {
            Ok(submission) => self.run_here(cx, submission),
            Err(error) => reply_to_peer(cx.links, link, id, Err(error)),
        }
    }

    fn admit(&self, cx: &mut Context<'_>, message: &Forward) -> Result<(), RequestError> {
        let not_ready = || Err(RequestError::NotReady(String::new()));
        let Some(key) = message.keys.first() else {
            return Err(RequestError::BadRequest(String::new()));
        };
        if !cx.is_serving || message.acks_provisional {
            return not_ready();
        }
        if cx.observe(Hlc(message.clock)).is_err() {
            cx.stats.clock_skew_refusals += 1;
            return not_ready();
        }
        // The blocked clients of all nodes have to meet, even at a sequencer that is not fit.
        let seen = message.blocks.clone().map(Version::from);
        let awaits_this_sequencer =
            seen.is_some_and(|seen| seen.node == cx.view.me) && database_of(key).is_some();
        let is_forced = message.is_forced || awaits_this_sequencer;
        if !is_forced && cx.ranking().is_outranked(&cx.proposers(key)) {
            return not_ready();
        }
        if message.is_shortcut && self.used_elsewhere.contains_any(cx.now, &message.keys) {
            return not_ready();
        }
        // Blocked clients have a limit of their own.
        if message.blocks.is_none() && cx.other_operations + self.len() >= cx.config.pending_max {
            return Err(RequestError::Overloaded("too many requests in flight"));
        }
        Ok(())
    }

    /// Runs a submission that was routed to this node. A new plain write needs no round, and so
    /// does not depend on reading the record that it overwrites.
    pub(crate) fn run_here(&mut self, cx: &mut Context<'_>, submission: Submission) {
        let is_new_write = matches!(submission.operation, Operation::Write(_))
            && submission.is_new()
            && !self.queue.holds(&submission.keys[0]);
        match is_new_write {
            true => self.outputs.push(Output::Write(submission)),
            false => self.run_in_round(cx, submission),
        }
    }

    /// Adds a submission to the next round of this node on its keys.
    pub(crate) fn run_in_round(&mut self, cx: &mut Context<'_>, submission: Submission) {
        match submission.operation {
            Operation::Block(_) => self.outputs.push(Output::Block(submission)),
            _ => self.enqueue(cx, submission),
        }
    }

    /// The node that a request was forwarded to has answered.
    pub(crate) fn on_forward_reply(
        &mut self,
        cx: &mut Context<'_>,
        peer: NodeId,
        reply: ForwardReply,
    ) {
        let Some(forwarded) = self.take_forwarded(cx, reply.id, Some(peer)) else {
            return;
        };
        let Some(result) = completion_of(reply) else {
            // The node has done nothing, so the next one may try.
            return self.forward(cx, *forwarded);
        };
        if let Ok((_, version)) = &result {
            let _ = cx.observe(version.hlc);
        }
        self.complete(cx, &forwarded.submission, result);
    }
}

/// How a forwarded request has ended. `None` if the node could not take it.
pub(crate) fn completion_of(reply: ForwardReply) -> Option<Completion> {
    Some(match status_of(reply.status) {
        Status::Ok => match decode_reply(reply.reply) {
            Some(answer) => Ok((answer, version_of(reply.hlc, reply.node))),
            None => Err(RequestError::Undecided),
        },
        ForwardReply::UNKNOWN => Err(RequestError::Undecided),
        Status::Overloaded if reply.is_over_cap => Err(RequestError::OverCap),
        Status::Overloaded if reply.is_disk_full => Err(RequestError::DiskFull),
        Status::Overloaded if reply.is_out_of_memory => Err(RequestError::OutOfMemory),
        Status::Overloaded => Err(RequestError::Overloaded(
            "the node that runs the commands on this key is overloaded",
        )),
        Status::Malformed => Err(RequestError::BadRequest(match decode_reply(reply.reply) {
            Some(Reply::Error(why)) => why.into_owned(),
            _ => "the node that runs the commands on this key does not know this one".to_owned(),
        })),
        Status::NotServing if reply.needed > 0 => Err(RequestError::Unavailable {
            needed: reply.needed as u8,
            got: reply.got as u8,
            of: reply.of as u8,
        }),
        _ => return None,
    })
}

/// Answers a request that another node has forwarded.
pub(crate) fn reply_to_peer(links: &mut Links, link: LinkId, id: u64, result: Completion) {
    let result = result.as_ref().map(|(reply, version)| (reply, *version));
    links.reply(link, &Message::ForwardReply(forward_reply(id, result)));
}

/// The message that says how a forwarded request has ended.
pub(crate) fn forward_reply(
    id: u64,
    result: Result<(&Reply, Version), &RequestError>,
) -> ForwardReply {
    let of_status = |status: Status| ForwardReply {
        id,
        status: status as i32,
        ..ForwardReply::default()
    };
    match result {
        Ok((reply, version)) => ForwardReply {
            reply: encode_reply(reply),
            hlc: version.hlc.0,
            node: version.node.0,
            ..of_status(Status::Ok)
        },
        Err(&RequestError::Unavailable { needed, got, of }) => ForwardReply {
            needed: needed.into(),
            got: got.into(),
            of: of.into(),
            ..of_status(Status::NotServing)
        },
        Err(RequestError::Overloaded(_)) => of_status(Status::Overloaded),
        Err(RequestError::OutOfMemory) => ForwardReply {
            is_out_of_memory: true,
            ..of_status(Status::Overloaded)
        },
        Err(RequestError::OverCap) => ForwardReply {
            is_over_cap: true,
            ..of_status(Status::Overloaded)
        },
        Err(RequestError::DiskFull) => ForwardReply {
            is_disk_full: true,
            ..of_status(Status::Overloaded)
        },
        Err(RequestError::NotReady(_)) => of_status(Status::NotServing),
        Err(error @ (RequestError::BadRequest(_) | RequestError::TooLarge { .. })) => {
            ForwardReply {
                reply: encode_reply(&Reply::Error(error.to_string().into())),
                ..of_status(Status::Malformed)
            }
        }
        Err(
            RequestError::Undecided | RequestError::Unknown { .. } | RequestError::TimedOut { .. },
        ) => of_status(ForwardReply::UNKNOWN),
    }
}

/// The message that forwards a submission, without the id, the timeout and the clock.
fn to_wire(now: Now, submission: &Submission) -> Forward {
    let mut message = Forward {
        keys: submission.keys.clone(),
        write_quorum: submission.write_quorum.into(),
        wants_provisional: true,
        ..Forward::default()
    };
    match submission.sender {
        Sender::Client { writes_locally, .. } => message.writes_locally = writes_locally,
        Sender::Background => message.is_background = true,
    }
    match &submission.operation {
        Operation::Run(program) => message.words = program.words().to_vec(),
        Operation::Block(wait) => {
            (message.blocks, message.queue) = (Some(wait.seen.into()), wait.queue_to_wire(now));
        }
        // Never forwarded: the node that has the provisional replies recovers by itself.
        Operation::Recover => {}
        Operation::Write(write) => message.write = Some(write.into()),
    }
    if let Some((Attempt { result, ring, .. }, _)) = submission.attempts.first() {
        (message.tried_hlc, message.tried_node) = (result.version.hlc.0, result.version.node.0);
        message.tried_epoch = result.epoch.0;
        message.tried_never = result.never.bits();
        message.topology = ring.0;
    }
    message
}

fn from_wire(
    now: Now,
    caller: Caller,
    peer: Option<NodeId>,
    message: Forward,
) -> Result<Submission, RequestError> {
    let sender = if message.is_background {
        Sender::Background
    } else {
        Sender::Client {
            node: peer,
            writes_locally: message.writes_locally,
        }
    };
    let result = InDoubt {
        version: version_of(message.tried_hlc, message.tried_node),
        epoch: Epoch(message.tried_epoch),
        never: ReplicaSet::from_bits(message.tried_never),
    };
    let operation = match (message.write, message.blocks) {
        (None, None) => {
            Operation::Run(Program::parse(message.words).map_err(RequestError::BadRequest)?)
        }
        (None, Some(seen)) => Operation::Block(Wait::from_wire(now, seen.into(), message.queue)),
        (Some(write), _) => Operation::Write(write.into()),
    };
    let key = message.keys.first().filter(|_| message.tried_hlc > 0);
    let attempt = key.map(|key| Attempt::of_write(key, result, TopologyVersion(message.topology)));
    Ok(Submission {
        caller,
        sender,
        operation,
        deadline_ns: now.mono_ns + u64::from(message.timeout_ms.max(1)) * 1_000_000,
        write_quorum: message.write_quorum.min(u8::MAX.into()) as u8,
        attempts: attempt.into_iter().collect(),
        keys: message.keys,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Awaited;
    use mds_dynamo::coordinator::write::PlainWrite;

    impl Proposer {
        /// Whether a round of this node holds the key.
        pub(crate) fn holds(&self, key: &[u8]) -> bool {
            self.queue.holds(key)
        }

        /// Removes a forwarded request that has a provisional reply, so that its final reply is
        /// ignored. The returned function takes it over.
        pub(crate) fn orphan_forwarded(
            &mut self,
            cx: &mut Context<'_>,
        ) -> Option<impl FnOnce(&mut Proposer, &mut Context<'_>) + use<>> {
            let id = self.table.ids().find(|id| match self.table.get_mut(*id) {
                Some(Entry::Forwarded(forwarded)) => forwarded.provisional.bytes > 0,
                _ => false,
            })?;
            let forwarded = self.take_forwarded(cx, id, None)?;
            Some(move |this: &mut Proposer, cx: &mut Context<'_>| this.take_over(cx, *forwarded))
        }
    }

    #[test]
    fn a_submission_arrives_as_it_was_sent() {
        let now = Now {
            mono_ns: 5_000_000,
            ..Now::default()
        };
        let caller = Caller::Peer {
            link: LinkId(1),
            id: 2,
            wants_provisional: true,
        };
        let result = InDoubt {
            version: version_of(9, 3),
            epoch: Epoch(4),
            never: ReplicaSet::from_iter([0, 2]),
        };
        let operations = [
            Operation::Write(PlainWrite {
                value: None,
                expires_at_ms: None,
            }),
            Operation::Write(PlainWrite {
                value: Some(Bytes::new()),
                expires_at_ms: Some(7),
            }),
            Operation::Run(Program::builtin(["DEL", "key"])),
            Operation::Block(Wait::new(
                now,
                result.version,
                Awaited::GroupEntry("g".into()),
                9_000,
            )),
        ];
        for (operation, result) in operations.into_iter().zip([None, Some(result), None, None]) {
            let key = Bytes::from_static(b"key");
            let attempt = result.map(|it| Attempt::of_write(&key, it, TopologyVersion(8)));
            let submission = Submission {
                write_quorum: 3,
                sender: Sender::with_quorum(result.map(|_| mds_types::Quorum::Local)),
                attempts: attempt.into_iter().collect(),
                ..Submission::new(caller, vec![key], operation, 12_000_000)
            };
            let message = Forward {
                timeout_ms: 7,
                ..to_wire(now, &submission)
            };
            let arrived = from_wire(now, caller, None, message).unwrap();
            assert_eq!(format!("{arrived:?}"), format!("{submission:?}"));
        }
    }
}
