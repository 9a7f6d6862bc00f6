//! How the roles reach each other and the rest of the core.
//!
//! A message for another node goes onto its link. One for this node waits in a queue, so no role is
//! entered while another runs.

use std::collections::VecDeque;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use mds_commands::PageCache;
use mds_dynamo::rings::Replicas;
use mds_protocol::quorum::ReplicaSet;
use mds_protocol::sequence::{Acceptor, Batch};
use mds_storage::store::{Ledger, PartitionLedger, PartitionState};
use mds_types::database::{DatabaseSet, prefix};
use mds_types::{Epoch, Hlc, NodeId, PartitionId, Version};

use super::command::{Answer, Command, Origin, answer_from_wire, answer_to_wire};
use super::run::Run;
use crate::api::{RequestError, ScriptSettings};
use crate::memory::Pressure;
use crate::paxos::{Caller, Context};
use crate::store_io::ReplyTo;
use crate::wire::{self, Message, SequenceReply, SequenceRequest};

/// A search for the sequencer.
pub(super) struct Search {
    pub attempt: u64,
    /// The replicas that the forwarder cannot use.
    pub avoided: Vec<NodeId>,
    pub is_forced: bool,
}

/// Commands with their numbers. See [`wire::Commands`].
pub(super) struct Sent {
    pub ballot: Version,
    pub boot: u64,
    pub attempt: u64,
    pub confirmed: u64,
    pub confirmed_reads: Vec<u64>,
    /// One that cannot be parsed has the reason in its place.
    pub commands: Vec<(u64, Result<Arc<Command>, String>)>,
}

pub(super) enum ToSequencer {
    Find(Search),
    Commands(Sent),
}

pub(super) enum ToForwarder {
    /// This node is the sequencer, under this ballot.
    Leading(Version),
    /// It is not, or not any more. This node should be asked, which may be the same.
    Elsewhere(NodeId),
    /// It cannot take over.
    Refused(RequestError),
    /// It is still working on the forwarder's commands.
    Working,
    Answers(Vec<(u64, Answer)>),
    /// These commands have not run under this attempt, and never will.
    NotRun(Vec<u64>),
    /// These commands have not run, because too many wait.
    Overloaded(Vec<u64>),
}

/// A message from one role to another.
pub(super) enum RoleMessage {
    ToSequencer(ToSequencer),
    /// With the attempt that it belongs to.
    ToForwarder(u64, ToForwarder),
    Request(SequenceRequest),
    Reply(SequenceReply),
}

/// What the core does after a call into a role.
pub(super) enum Output {
    /// The sequencer has ended a command that could have been read here, with this timestamp.
    ReadElsewhere(Hlc),
    /// A command of this node has ended.
    Answer(Origin, Answer),
    /// This replica is about to store a batch.
    Accepting(Arc<Batch>),
    /// This replica has refused a batch, which the others may commit.
    BatchRefused,
    /// These clients are to run their blocking commands again.
    Unblocked(Vec<Caller>),
    /// This node is not the sequencer any more.
    TermEnded,
    /// A batch is committed. If one command of this node has made it, its number is given.
    Committed(Arc<Batch>, Option<u64>),
    /// This replica has learned of a committed flush.
    Flushed,
    /// A command has used these keys.
    Used(Arc<Command>),
    /// The sequencer could not read its store to count the keys.
    ReadFailed,
    /// A search index needs the next step of its build.
    BuildStep,
    /// A replica has closed this epoch.
    EpochClosed(NodeId, Epoch),
}

/// What waits to be delivered or done.
#[derive(Default)]
pub(super) struct Mailbox {
    pub role_messages: VecDeque<(u8, RoleMessage)>,
    pub outputs: Vec<Output>,
    pub runs: VecDeque<Box<Run>>,
    /// The databases whose forwarder, or sequencer, may have something to do.
    pub woken_forwarders: DatabaseSet,
    pub woken_terms: DatabaseSet,
    /// The databases whose next batch waits for the commands of the next turn.
    pub polling_terms: DatabaseSet,
    /// Commands in all forwarders.
    pub unanswered: usize,
    /// The bytes of other nodes' commands that wait at the sequencers of this node.
    pub queued_bytes: usize,
    last_id: u64,
}

impl Mailbox {
    pub(super) fn has_work(&self) -> bool {
        !self.role_messages.is_empty()
            || !self.woken_forwarders.is_empty()
            || !self.woken_terms.is_empty()
    }
}

/// What a role may use of the node, for one event of one database.
pub(super) struct Scope<'a> {
    pub node: Context<'a>,
    pub database: u8,
    pub mailbox: &'a mut Mailbox,
    pub ledger: Option<&'a Ledger>,
    pub pages: &'a PageCache,
    pub scripts: &'a ScriptSettings,
    /// The database holds more than its size cap.
    pub is_over_cap: bool,
}

impl<'a> Deref for Scope<'a> {
    type Target = Context<'a>;

    fn deref(&self) -> &Context<'a> {
        &self.node
    }
}

impl<'a> DerefMut for Scope<'a> {
    fn deref_mut(&mut self) -> &mut Context<'a> {
        &mut self.node
    }
}

impl Scope<'_> {
    pub(super) fn partition(&self) -> PartitionId {
        self.partition_of(prefix(self.database))
    }

    /// The ledger's entry of the database's partition, once the store is open.
    pub(super) fn ledger_entry(&self) -> Option<&PartitionLedger> {
        Some(self.ledger?.partition(self.partition()))
    }

    /// Whether this replica holds the database, and accepting this batch would give it a gap.
    pub(super) fn would_skip_batches(&self, acceptor: &Acceptor, batch: &Batch) -> bool {
        self.ledger_entry().is_some_and(|entry| {
            entry.state == PartitionState::Held && acceptor.would_skip_batches(batch, entry.settled)
        })
    }

    /// The replicas that may be the sequencer, in order of preference: those that are read, unless
    /// all of them are lost.
    pub(super) fn candidates(&self) -> Replicas {
        let readable = self.proposers(prefix(self.database));
        let excluded = &self.rings.rings().excluded;
        match readable.nodes().iter().all(|node| excluded.contains(node)) {
            true => self.acceptors(prefix(self.database)),
            false => readable,
        }
    }

    /// Those of these replicas that can be asked now.
    pub(super) fn usable(&self, replicas: &Replicas) -> ReplicaSet {
        let excluded = &self.rings.rings().excluded;
        let nodes = replicas.nodes().iter().enumerate();
        let usable = nodes.filter(|(_, it)| self.is_usable(**it) && !excluded.contains(it));
        usable.map(|(index, _)| index).collect()
    }

    /// How much longer than its timeout a step may take, because a replica's disk is slow.
    pub(super) fn grace_ns(&self) -> u64 {
        let acceptors = || self.acceptors(prefix(self.database));
        self.ranking().grace_ns(acceptors)
    }

    /// The round trip to the database's farthest replica. Timeouts add multiples of it.
    pub(super) fn span_ns(&self) -> u64 {
        match self.config.farthest.is_zero() {
            true => 0,
            false => self.farthest_ns(&self.acceptors(prefix(self.database))),
        }
    }

    /// Whether a sequencer with so many waiting commands takes one more, which adds these bytes.
    /// Each member keeps its own commands within the limits, so there is room for those of all,
    /// unless memory is short. A refused command cannot be sent again without losing its order.
    pub(super) fn may_queue(&self, waiting: usize, bytes: usize) -> bool {
        let members = match self.config.memory.pressure() {
            Pressure::Low => self.view.members.len().max(1),
            Pressure::High | Pressure::Critical => 1,
        };
        let bytes_max = self.config.pending_bytes_max.saturating_mul(members);
        waiting < self.config.pending_max * members
            && (bytes == 0 || self.mailbox.queued_bytes + bytes <= bytes_max)
    }

    /// The node at the other end.
    pub(super) fn sender(&self, from: ReplyTo) -> Option<NodeId> {
        match from {
            ReplyTo::Link(link) => self.links.peer(link).map(|(node, _)| node),
            _ => Some(self.view.me),
        }
    }

    pub(super) fn new_id(&mut self) -> u64 {
        self.mailbox.last_id += 1;
        self.mailbox.last_id
    }

    /// Has the forwarder look at its commands before the turn ends.
    pub(super) fn wake_forwarder(&mut self) {
        self.mailbox.woken_forwarders.insert(self.database);
    }

    /// Has the sequencer take its next step before the turn ends.
    pub(super) fn wake_term(&mut self) {
        self.mailbox.woken_terms.insert(self.database);
    }

    pub(super) fn output(&mut self, output: Output) {
        self.mailbox.outputs.push(output);
    }

    fn deliver_here(&mut self, role_message: RoleMessage) {
        self.mailbox
            .role_messages
            .push_back((self.database, role_message));
    }

    /// False if it was not sent.
    pub(super) fn tell_sequencer(&mut self, to: NodeId, message: ToSequencer) -> bool {
        if to == self.view.me {
            self.deliver_here(RoleMessage::ToSequencer(message));
            return true;
        }
        let database = self.database.into();
        let message = match message {
            ToSequencer::Find(search) => Message::FindSequencer(wire::FindSequencer {
                database,
                attempt: search.attempt,
                avoided: search.avoided.iter().map(|node| node.0).collect(),
                is_forced: search.is_forced,
            }),
            ToSequencer::Commands(sent) => {
                let commands = sent.commands.iter();
                let encode = |(number, it): &(u64, Result<Arc<Command>, _>)| {
                    Some(it.as_ref().ok()?.to_wire(*number))
                };
                Message::Commands(wire::Commands {
                    database,
                    ballot: Some(sent.ballot.into()),
                    boot: sent.boot,
                    attempt: sent.attempt,
                    confirmed: sent.confirmed,
                    confirmed_reads: sent.confirmed_reads,
                    clock: self.clock.last().0,
                    commands: commands.filter_map(encode).collect(),
                })
            }
        };
        self.links.send_commands(to, message).is_ok()
    }

    pub(super) fn tell_forwarder(&mut self, to: ReplyTo, attempt: u64, message: ToForwarder) {
        let ReplyTo::Link(link) = to else {
            return self.deliver_here(RoleMessage::ToForwarder(attempt, message));
        };
        let database = self.database.into();
        let mut status = wire::SequencerStatus {
            database,
            attempt,
            ..wire::SequencerStatus::default()
        };
        let is_overloaded = matches!(message, ToForwarder::Overloaded(_));
        match message {
            ToForwarder::Leading(ballot) => status.ballot = Some(ballot.into()),
            ToForwarder::Elsewhere(node) => status.successor = Some(node.0),
            ToForwarder::Refused(error) => status.refusal = Some(answer_to_wire(0, &Err(error))),
            ToForwarder::Working => {}
            ToForwarder::Answers(answers) => {
                let answers = answers.iter().map(|(id, it)| answer_to_wire(*id, it));
                return self.send_answers(to, attempt, answers.collect());
            }
            ToForwarder::NotRun(not_run) | ToForwarder::Overloaded(not_run) => {
                let answers = wire::Answers {
                    database,
                    attempt,
                    answers: Vec::new(),
                    not_run,
                    is_overloaded,
                };
                return self.links.reply_in_order(link, &Message::Answers(answers));
            }
        }
        let status = Message::SequencerStatus(status);
        self.links.reply_in_order(link, &status);
    }

    /// Sends answers that are encoded already to the forwarder of another node.
    pub(super) fn send_answers(
        &mut self,
        to: ReplyTo,
        attempt: u64,
        answers: Vec<wire::ForwardReply>,
    ) {
        let answers = Message::Answers(wire::Answers {
            database: self.database.into(),
            attempt,
            answers,
            ..wire::Answers::default()
        });
        if let ReplyTo::Link(link) = to {
            self.links.reply_in_order(link, &answers);
        }
    }

    /// False if it was not sent.
    pub(super) fn ask_replica(&mut self, to: NodeId, request: &SequenceRequest) -> bool {
        if to == self.view.me {
            self.deliver_here(RoleMessage::Request(request.clone()));
            return true;
        }
        let message = Message::SequenceRequest(request.clone());
        self.links.send(to, &message).is_ok()
    }

    /// As [`Scope::ask_replica`], but the request may wait on its link until this time.
    pub(super) fn ask_replica_until(
        &mut self,
        to: NodeId,
        request: &SequenceRequest,
        until_ns: u64,
    ) -> bool {
        if to == self.view.me {
            return self.ask_replica(to, request);
        }
        let message = Message::SequenceRequest(request.clone());
        self.links.send_deferred(to, &message, until_ns).is_ok()
    }

    pub(super) fn answer_sequencer(&mut self, to: ReplyTo, mut reply: SequenceReply) {
        reply.database = self.database.into();
        match to {
            ReplyTo::Link(link) => self.links.reply(link, &Message::SequenceReply(reply)),
            _ => self.deliver_here(RoleMessage::Reply(reply)),
        }
    }
}

impl RoleMessage {
    /// The message in a peer's message, with its database and the sender's latest timestamp.
    pub(super) fn from_wire(message: Message) -> Option<(u32, RoleMessage, Hlc)> {
        let mut clock = Hlc(0);
        let (database, role_message) = match message {
            Message::SequenceRequest(request) => (request.database, RoleMessage::Request(request)),
            Message::SequenceReply(reply) => (reply.database, RoleMessage::Reply(reply)),
            Message::FindSequencer(find) => {
                let search = ToSequencer::Find(Search {
                    attempt: find.attempt,
                    avoided: find.avoided.into_iter().map(NodeId).collect(),
                    is_forced: find.is_forced,
                });
                (find.database, RoleMessage::ToSequencer(search))
            }
            Message::Commands(sent) => {
                let database = u8::try_from(sent.database).ok()?;
                let parse = |it: wire::SequencedCommand| {
                    (it.number, Command::from_wire(database, it).map(Arc::new))
                };
                clock = Hlc(sent.clock);
                let commands = ToSequencer::Commands(Sent {
                    ballot: sent.ballot?.into(),
                    boot: sent.boot,
                    attempt: sent.attempt,
                    confirmed: sent.confirmed,
                    confirmed_reads: sent.confirmed_reads,
                    commands: sent.commands.into_iter().map(parse).collect(),
                });
                (sent.database, RoleMessage::ToSequencer(commands))
            }
            Message::SequencerStatus(status) => {
                let said = match (status.ballot, status.successor, status.refusal) {
                    (Some(ballot), ..) => ToForwarder::Leading(ballot.into()),
                    (_, Some(node), _) => ToForwarder::Elsewhere(NodeId(node)),
                    (.., Some(refusal)) => ToForwarder::Refused(answer_from_wire(refusal).err()?),
                    (None, None, None) => ToForwarder::Working,
                };
                (
                    status.database,
                    RoleMessage::ToForwarder(status.attempt, said),
                )
            }
            Message::Answers(sent) => {
                let decode = |it: wire::ForwardReply| (it.id, answer_from_wire(it));
                let said = match (sent.not_run.is_empty(), sent.is_overloaded) {
                    (true, _) => {
                        ToForwarder::Answers(sent.answers.into_iter().map(decode).collect())
                    }
                    (false, true) => ToForwarder::Overloaded(sent.not_run),
                    (false, false) => ToForwarder::NotRun(sent.not_run),
                };
                (sent.database, RoleMessage::ToForwarder(sent.attempt, said))
            }
            _ => return None,
        };
        Some((database, role_message, clock))
    }
}
