//! A command for a sequencer, its answer, and their forms on the wire.

use bytes::Bytes;
use mds_commands::Reply;
use mds_dynamo::coordinator::write::PlainWrite;
use mds_dynamo::net::exchange::encode;
use mds_dynamo::replica::is_key;
use mds_exec::{Maintenance, Program};
use mds_types::database::database_of;
use mds_types::{Record, Version};

use super::pipelines::Position;
use super::run::TOO_MANY_FETCHES;
use super::sizes::SizeRequest;
use crate::api::{Now, RequestError, Stamp, Tag};
use crate::paxos::{Caller, completion_of, forward_reply};
use crate::wire::{CommandKind, ForwardReply, SequencedCommand};

/// The memory and the bytes on the wire that a word or a key needs besides its content.
const WORD_OVERHEAD_BYTES: usize = 32;

/// What a command does.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Action {
    /// Returns the record of its key.
    Get,
    /// Overwrites its key. Without a value it deletes the key.
    Write {
        content: PlainWrite,
        /// The retry token of an earlier attempt. Any newer record stays.
        retry_of: Option<Version>,
    },
    /// A command, a script, a transaction, or maintenance.
    Run(Program),
    /// Deletes what has expired at its keys, if that has to publish an event.
    Touch,
    /// Has a batch committed, even an empty one.
    Barrier,
    /// Deletes all keys. While a load has closed the database, only that load may do so.
    Flush {
        load: Option<u64>,
        flushall: Option<u64>,
    },
    /// Returns the number of keys, or nil while that is not known.
    Size,
}

/// Something to be done in a database.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Command {
    /// As they are stored. `Get` and `Write` have exactly one.
    pub keys: Vec<Bytes>,
    pub action: Action,
    /// Its own W, or 0 for the cluster's.
    pub write_quorum: u8,
    /// Its client may have other commands in flight.
    pub is_pipelined: bool,
    /// See [`RequestOptions::is_read_command`](crate::api::RequestOptions::is_read_command).
    pub is_read_command: bool,
    /// See [`RequestOptions::has_ttl`](crate::api::RequestOptions::has_ttl).
    pub has_ttl: bool,
    /// See [`RequestOptions::allows_stale`](crate::api::RequestOptions::allows_stale).
    pub allows_stale: bool,
    /// See [`RequestOptions::connection`](crate::api::RequestOptions::connection).
    pub connection: u64,
}

/// Who on this node waits for a command.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Origin {
    /// A plain write has its retry token with it, if its client can use one.
    Caller(Caller, Option<Stamp>),
    Reader {
        tag: Tag,
        started: Now,
    },
    Pipeline(Position),
    Size(SizeRequest),
    Nobody,
}

/// The result of a command that has run.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Done {
    pub reply: Reply,
    /// Later changes of the database have greater versions.
    pub version: Version,
    /// What a `Get` has found.
    pub record: Option<Box<Record>>,
    /// For each key of a read command that was run: whether it exists, and when it expires.
    pub found: Vec<Option<Option<u64>>>,
}

/// How a command has ended.
pub(super) type Answer = Result<Done, RequestError>;

impl Command {
    /// Whether it reads its keys for a client, which makes them recently used.
    pub(super) fn is_client_read(&self) -> bool {
        match &self.action {
            Action::Get => true,
            Action::Run(program) => program.maintenance().is_none(),
            _ => false,
        }
    }

    pub(crate) fn new(keys: Vec<Bytes>, action: Action) -> Command {
        Command {
            keys,
            action,
            write_quorum: 0,
            is_pipelined: false,
            is_read_command: false,
            has_ttl: false,
            allows_stale: false,
            connection: 0,
        }
    }

    /// Its size in memory and on the wire.
    pub(super) fn bytes(&self) -> usize {
        let keys = self.keys.iter().map(|key| key.len() + WORD_OVERHEAD_BYTES);
        keys.sum::<usize>()
            + match &self.action {
                Action::Write { content, .. } => content.bytes(),
                Action::Run(it) => it.bytes() + it.words().len() * WORD_OVERHEAD_BYTES,
                Action::Get
                | Action::Touch
                | Action::Barrier
                | Action::Flush { .. }
                | Action::Size => 0,
            }
    }

    pub(super) fn program(&self) -> Option<&Program> {
        match &self.action {
            Action::Run(program) => Some(program),
            _ => None,
        }
    }

    pub(super) fn is_eviction(&self) -> bool {
        let task = self.program().and_then(Program::maintenance);
        matches!(task, Some(Maintenance::Eviction(_)))
    }

    /// Whether it certainly changes nothing that a client could see.
    pub(super) fn only_reads(&self) -> bool {
        match &self.action {
            Action::Get | Action::Touch | Action::Barrier | Action::Size => true,
            Action::Write { .. } | Action::Flush { .. } => false,
            Action::Run(_) => self.is_read_command,
        }
    }

    /// Whether it is a read that may [pass a batch](super::early_reads) without its keys.
    pub(super) fn may_be_answered_early(&self) -> bool {
        self.is_read_command
            && self.connection != 0
            && self.program().is_none_or(Program::keeps_to_named_keys)
    }

    /// Whether a client waits for it. The others are the nodes' own work.
    pub(super) fn is_of_client(&self) -> bool {
        match &self.action {
            Action::Touch | Action::Barrier => false,
            Action::Run(program) => program.maintenance().is_none(),
            Action::Get | Action::Write { .. } | Action::Flush { .. } | Action::Size => true,
        }
    }

    pub(super) fn to_wire(&self, number: u64) -> SequencedCommand {
        let mut message = SequencedCommand {
            number,
            keys: self.keys.clone(),
            write_quorum: self.write_quorum.into(),
            is_pipelined: self.is_pipelined,
            is_read_command: self.is_read_command,
            has_ttl: self.has_ttl,
            connection: self.connection,
            ..SequencedCommand::default()
        };
        message.kind = match &self.action {
            Action::Get => CommandKind::Get,
            Action::Touch => CommandKind::Touch,
            Action::Barrier => CommandKind::Barrier,
            Action::Flush { load, flushall } => {
                message.flushall = *flushall;
                message.load = *load;
                CommandKind::Flush
            }
            Action::Size => CommandKind::Size,
            Action::Write { content, retry_of } => {
                message.retry_of = retry_of.map(Into::into);
                message.write = Some(content.into());
                CommandKind::Write
            }
            Action::Run(program) => {
                message.words = program.words().to_vec();
                message.scripts = crate::codec::script_places(program);
                match program.maintenance() {
                    Some(_) => CommandKind::Maintenance,
                    None => CommandKind::Program,
                }
            }
        } as i32;
        message
    }

    /// # Errors
    /// Why it is not a command for this database.
    pub(super) fn from_wire(database: u8, message: SequencedCommand) -> Result<Command, String> {
        let malformed = || "the sequencer does not know this command".to_owned();
        let is_its = |key: &Bytes| is_key(key) && database_of(key) == Some(database);
        let kind = CommandKind::try_from(message.kind).ok();
        let action = match (kind, message.write, message.keys.len()) {
            _ if !message.keys.iter().all(is_its) => return Err(malformed()),
            (Some(CommandKind::Get), _, 1) => Action::Get,
            (Some(CommandKind::Write), Some(write), 1) => Action::Write {
                content: write.into(),
                retry_of: message.retry_of.map(Into::into),
            },
            (Some(CommandKind::Program), ..) => Action::Run(Program::parse(message.words)?),
            (Some(CommandKind::Maintenance), ..) => Action::Run(
                Maintenance::parse(&message.words)
                    .ok_or_else(malformed)?
                    .into(),
            ),
            (Some(CommandKind::Touch), ..) => Action::Touch,
            (Some(CommandKind::Barrier), ..) => Action::Barrier,
            (Some(CommandKind::Flush), ..) => Action::Flush {
                load: message.load,
                flushall: message.flushall,
            },
            (Some(CommandKind::Size), ..) => Action::Size,
            _ => return Err(malformed()),
        };
        Ok(Command {
            keys: message.keys,
            action,
            write_quorum: message.write_quorum.min(u8::MAX.into()) as u8,
            is_pipelined: message.is_pipelined,
            is_read_command: message.is_read_command,
            has_ttl: message.has_ttl,
            allows_stale: false,
            connection: message.connection,
        })
    }
}

pub(super) fn answer_to_wire(number: u64, answer: &Answer) -> ForwardReply {
    let record = answer.as_ref().ok().and_then(|done| done.record.as_deref());
    let found = answer.iter().flat_map(|done| &done.found);
    ForwardReply {
        found: found
            .map(|it| it.map_or(0, |at_ms| at_ms.unwrap_or(u64::MAX)))
            .collect(),
        record: record.map(encode),
        is_catching_up: matches!(answer, Err(RequestError::Overloaded(TOO_MANY_FETCHES))),
        ..forward_reply(number, answer.as_ref().map(|it| (&it.reply, it.version)))
    }
}

pub(super) fn answer_from_wire(mut message: ForwardReply) -> Answer {
    if message.is_catching_up {
        return Err(RequestError::Overloaded(TOO_MANY_FETCHES));
    }
    let record = message.record.take().map(Record::decode).transpose();
    let decode = |at_ms: &u64| (*at_ms > 0).then(|| Some(*at_ms).filter(|it| *it != u64::MAX));
    let found = message.found.iter().map(decode).collect();
    let refusal = || RequestError::NotReady("the sequencer of the database cannot serve".into());
    let (reply, version) = completion_of(message).unwrap_or_else(|| Err(refusal()))?;
    Ok(Done {
        reply,
        version,
        found,
        record: record.map_err(|_| RequestError::Undecided)?.map(Box::new),
    })
}
