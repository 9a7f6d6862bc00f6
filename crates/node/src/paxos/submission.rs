//! A request to the proposer: what is to be done on which keys, and who gets the reply.

use bytes::Bytes;
use mds_dynamo::api::check_key;
use mds_dynamo::coordinator::write::{PlainWrite, Write, WriteClient, Writer};
use mds_dynamo::net::links::LinkId;
use mds_types::limits::SLOT_COUNT;
use mds_types::slot::partition_of;
use mds_types::{NodeId, Version};

use super::evaluate::{Program, Reply};
use super::{Attempt, Context, Output, Proposer, reply_to_peer};
use crate::api::{Now, RequestError, Tag};
use crate::keyspace::Wait;
use crate::loading::refusal_to_write;

/// The most keys in one round.
pub(super) const KEYS_MAX: usize = 8_192;

/// How a submission has ended: with its reply and the version of its keys, or with an error.
pub(crate) type Completion = Result<(Reply, Version), RequestError>;

/// Who gets the reply.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Caller {
    /// A client of this node.
    Client { tag: Tag, started_ns: u64 },
    /// A client of this node with a plain write, which may have an idempotency key.
    Writer(WriteClient),
    /// Another node, for a client of its own.
    Peer {
        link: LinkId,
        id: u64,
        /// The node wants a provisional reply before the accept phase.
        wants_provisional: bool,
    },
    /// The read with this id, which waits for the earlier commands on its key.
    Read(u64),
    /// This round of eviction.
    Eviction(u64),
    /// Garbage collection, with the id of its job.
    Gc(u64),
}

impl Caller {
    /// The request, if it is that of a client of this node.
    pub(crate) fn tag(self) -> Option<Tag> {
        match self {
            Caller::Client { tag, .. } | Caller::Writer(WriteClient { tag, .. }) => Some(tag),
            Caller::Peer { .. } | Caller::Read(_) | Caller::Eviction(_) | Caller::Gc(_) => None,
        }
    }

    /// Whether it is garbage collection or eviction.
    pub(super) fn is_maintenance(self) -> bool {
        matches!(self, Caller::Gc(_) | Caller::Eviction(_))
    }

    /// This caller as the store names it. `None` if it makes no plain writes.
    pub(crate) fn writer(self) -> Option<Writer> {
        match self {
            Caller::Writer(client) => Some(Writer::Client(client)),
            Caller::Peer {
                link,
                id,
                wants_provisional,
            } => Some(Writer::Peer {
                link,
                id,
                wants_provisional,
            }),
            _ => None,
        }
    }
}

impl From<Writer> for Caller {
    fn from(writer: Writer) -> Caller {
        match writer {
            Writer::Client(client) => Caller::Writer(client),
            Writer::Peer {
                link,
                id,
                wants_provisional,
            } => Caller::Peer {
                link,
                id,
                wants_provisional,
            },
        }
    }
}

/// Where a submission comes from. Unlike its [`Caller`], this stays the same when it is forwarded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Sender {
    Client {
        /// The node that the client is connected to, if that is another one.
        node: Option<NodeId>,
        /// The client has chosen `local` as its W.
        writes_locally: bool,
    },
    /// A node's own work.
    Background,
}

impl Sender {
    /// A client of this node that has the cluster's W.
    pub(super) const OWN_CLIENT: Sender = Sender::Client {
        node: None,
        writes_locally: false,
    };

    /// A client of this node with this W of its own.
    pub(crate) fn with_quorum(write_quorum: Option<mds_types::Quorum>) -> Sender {
        Sender::Client {
            node: None,
            writes_locally: write_quorum == Some(mds_types::Quorum::Local),
        }
    }
}

/// What is to be done.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Operation {
    /// A plain write. Without a value it deletes the key.
    Write(PlainWrite),
    /// A command, a script, a transaction, or maintenance of this node.
    Run(Program),
    /// Wait until one of the keys changes.
    Block(Wait),
    /// Only find out whether an earlier attempt was chosen.
    Recover,
}

impl Operation {
    /// Its share of the bytes in flight.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Operation::Write(write) => write.bytes(),
            Operation::Run(program) => program.bytes(),
            Operation::Block(_) | Operation::Recover => 0,
        }
    }
}

/// An operation on its way to a round.
#[derive(Clone, Debug)]
pub(crate) struct Submission {
    pub caller: Caller,
    pub sender: Sender,
    /// Sorted, without duplicates.
    pub keys: Vec<Bytes>,
    pub operation: Operation,
    pub deadline_ns: u64,
    /// The request's own W, or 0 for the cluster's.
    pub write_quorum: u8,
    /// Its results that were sent to replicas before, each with the reply that belongs to it.
    pub attempts: Vec<(Attempt, Reply)>,
}

impl Submission {
    /// One that has not been tried before.
    pub(crate) fn new(
        caller: Caller,
        keys: Vec<Bytes>,
        operation: Operation,
        deadline_ns: u64,
    ) -> Submission {
        let sender = match caller {
            Caller::Client { .. } | Caller::Writer(_) | Caller::Peer { .. } => Sender::OWN_CLIENT,
            Caller::Read(_) | Caller::Eviction(_) | Caller::Gc(_) => Sender::Background,
        };
        Submission {
            caller,
            sender,
            keys,
            operation,
            deadline_ns,
            write_quorum: 0,
            attempts: Vec::new(),
        }
    }

    /// A plain write that has no version yet.
    pub(crate) fn of_write(write: &Write) -> Submission {
        let (keys, operation) = (
            vec![write.key.clone()],
            Operation::Write(write.content.clone()),
        );
        Submission {
            write_quorum: (write.options.write_quorum)
                .and_then(mds_types::Quorum::count)
                .unwrap_or(0),
            ..Submission::new(write.writer.into(), keys, operation, write.deadline_ns)
        }
    }

    /// A new one from a client of this node.
    pub(crate) fn of_client(
        now: Now,
        tag: Tag,
        keys: Vec<Bytes>,
        operation: Operation,
        deadline_ns: u64,
    ) -> Submission {
        let started_ns = now.mono_ns;
        let caller = Caller::Client { tag, started_ns };
        Submission::new(caller, keys, operation, deadline_ns)
    }

    /// Whether none of its results has been sent to a replica.
    pub(super) fn is_new(&self) -> bool {
        self.attempts.is_empty()
    }
}

/// A submission in the queue, or in a round.
#[derive(Clone, Debug)]
pub(super) struct Queued {
    pub(super) submission: Submission,
    /// Its share of the bytes in flight.
    pub(super) bytes: usize,
}

impl Queued {
    /// `None` for a plain write, and if there is nothing to run.
    pub(super) fn program(&self) -> Option<&Program> {
        match &self.submission.operation {
            Operation::Run(program) => Some(program),
            _ => None,
        }
    }
}

/// Why a load keeps one of these commands from getting a version.
pub(super) fn refusal_by_load(cx: &Context<'_>, commands: &[Queued]) -> Option<RequestError> {
    let refusal = |it: &Queued| match it.submission.operation {
        Operation::Recover => None,
        _ => refusal_to_write(cx.view, &it.submission.keys, it.program()),
    };
    commands.iter().find_map(refusal)
}

/// The share of these commands of the bytes in flight.
pub(super) fn bytes_of(commands: &[Queued]) -> usize {
    commands.iter().map(|queued| queued.bytes).sum()
}

/// Sorts the keys of a command and removes duplicates. They must be in one slot, or if the number
/// of `partitions` is given, in one partition.
///
/// # Errors
/// If one round cannot have these keys.
pub(crate) fn check_keys(
    keys: &[Bytes],
    partitions: Option<u16>,
) -> Result<Vec<Bytes>, RequestError> {
    keys.iter().try_for_each(check_key)?;
    let mut keys = keys.to_vec();
    keys.sort_unstable();
    keys.dedup();
    let refuse = |why: &str| Err(RequestError::BadRequest(why.to_owned()));
    let Some(first) = keys.first() else {
        return refuse("the command has no keys");
    };
    if keys.len() > KEYS_MAX {
        return Err(too_many_keys());
    }
    let group_of = |key| partition_of(key, partitions.unwrap_or(SLOT_COUNT));
    if keys[1..].iter().any(|key| group_of(key) != group_of(first)) {
        return refuse("all keys of a command must be in the same hash slot");
    }
    Ok(keys)
}

pub(super) fn too_many_keys() -> RequestError {
    RequestError::BadRequest(format!("a command can use at most {KEYS_MAX} keys"))
}

impl Proposer {
    /// Ends a submission that is in no round.
    pub(super) fn complete(
        &mut self,
        cx: &mut Context<'_>,
        submission: &Submission,
        result: Completion,
    ) {
        if matches!(submission.operation, Operation::Block(_))
            && matches!(result, Ok(_) | Err(RequestError::Undecided))
        {
            return self.outputs.push(Output::Unblock(submission.caller));
        }
        let result = match result {
            // A replica may hold the result of an earlier attempt.
            Err(_) if !submission.is_new() => Err(RequestError::Undecided),
            result => result,
        };
        self.reply(cx, submission.caller, result);
    }

    /// Ends these commands with an error.
    pub(super) fn fail(&mut self, cx: &mut Context<'_>, commands: &[Queued], error: &RequestError) {
        cx.release(bytes_of(commands));
        for queued in commands {
            self.complete(cx, &queued.submission, Err(error.clone()));
        }
    }

    pub(super) fn reply(&mut self, cx: &mut Context<'_>, caller: Caller, result: Completion) {
        match caller {
            Caller::Peer { link, id, .. } => reply_to_peer(cx.links, link, id, result),
            caller => self.outputs.push(Output::Reply(caller, result)),
        }
    }
}
