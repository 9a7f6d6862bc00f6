//! Messages of the sequencer: between a client's node and the sequencer of a database, and between
//! that and the replicas. All need feature level 10.

use bytes::Bytes;

use super::{ForwardReply, ForwardedWrite, Seen};

/// Asks a replica to be the sequencer of a database, or to name it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct FindSequencer {
    /// The database.
    #[prost(uint32, tag = "1")]
    pub database: u32,
    /// Counts the sender's searches. All answers repeat it.
    #[prost(uint64, tag = "2")]
    pub attempt: u64,
    /// The replicas that the sender cannot use.
    #[prost(uint64, repeated, tag = "3")]
    pub avoided: Vec<u64>,
    /// The replica should take over although it does not reach all live replicas.
    #[prost(bool, tag = "4")]
    pub is_forced: bool,
}

/// The answer to [`FindSequencer`], or later news for that attempt. Without any of its optional
/// fields it says that the sequencer is still working on the sender's commands.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SequencerStatus {
    /// The database.
    #[prost(uint32, tag = "1")]
    pub database: u32,
    /// The attempt.
    #[prost(uint64, tag = "2")]
    pub attempt: u64,
    /// This node is the sequencer, under this ballot.
    #[prost(message, optional, tag = "3")]
    pub ballot: Option<Seen>,
    /// It is not, and this node should be asked.
    #[prost(uint64, optional, tag = "4")]
    pub successor: Option<u64>,
    /// It cannot be, for this reason.
    #[prost(message, optional, tag = "5")]
    pub refusal: Option<ForwardReply>,
}

/// What a [`SequencedCommand`] does.
#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
pub enum CommandKind {
    /// Runs a command, a script or a transaction.
    Program = 0,
    /// Returns the record of a key.
    Get = 1,
    /// Overwrites a key.
    Write = 2,
    /// Runs a task of eviction or garbage collection.
    Maintenance = 3,
    /// Deletes what has expired at its keys, if that has to publish an event.
    Touch = 4,
    /// Has a batch committed, even an empty one.
    Barrier = 5,
    /// Deletes all keys.
    Flush = 6,
    /// Returns the number of keys.
    Size = 7,
}

/// One of [`Commands`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct SequencedCommand {
    /// Its number among the commands of its node for this database. A resend keeps it.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// What it does.
    #[prost(enumeration = "CommandKind", tag = "2")]
    pub kind: i32,
    /// The keys that it names, as they are stored.
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub keys: Vec<Bytes>,
    /// The words of its program.
    #[prost(bytes = "bytes", repeated, tag = "4")]
    pub words: Vec<Bytes>,
    /// What it writes.
    #[prost(message, optional, tag = "5")]
    pub write: Option<ForwardedWrite>,
    /// The write repeats one with this retry token, and yields to any newer record.
    #[prost(message, optional, tag = "6")]
    pub retry_of: Option<Seen>,
    /// Its own W, or 0 for the cluster's.
    #[prost(uint32, tag = "7")]
    pub write_quorum: u32,
    /// Its client may have other commands in flight.
    #[prost(bool, tag = "8")]
    pub is_pipelined: bool,
    /// It is a client's command that only reads.
    #[prost(bool, tag = "9")]
    pub is_read_command: bool,
    /// The words that are script texts, and travel by number.
    #[prost(message, repeated, tag = "10")]
    pub scripts: Vec<super::ScriptPlace>,
    /// The time that its write waits at the sequencer is added to the expiry.
    #[prost(bool, tag = "11")]
    pub has_ttl: bool,
    /// The ID of the load that a flush belongs to.
    #[prost(uint64, optional, tag = "12")]
    pub load: Option<u64>,
    /// The ID of the `FLUSHALL` that a flush belongs to.
    #[prost(uint64, optional, tag = "13")]
    pub flushall: Option<u64>,
    /// The ID of its client's connection, or 0.
    #[prost(uint64, tag = "14")]
    pub connection: u64,
}

/// Commands for a sequencer, to be run in this order.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Commands {
    /// The database.
    #[prost(uint32, tag = "1")]
    pub database: u32,
    /// They may run only under this ballot.
    #[prost(message, optional, tag = "2")]
    pub ballot: Option<Seen>,
    /// The start number of the sender's process.
    #[prost(uint64, tag = "3")]
    pub boot: u64,
    /// The attempt that found the sequencer.
    #[prost(uint64, tag = "4")]
    pub attempt: u64,
    /// The sender will not send commands with lower numbers again.
    #[prost(uint64, tag = "5")]
    pub confirmed: u64,
    /// The sender's latest timestamp.
    #[prost(uint64, tag = "6")]
    pub clock: u64,
    /// May be empty.
    #[prost(message, repeated, tag = "7")]
    pub commands: Vec<SequencedCommand>,
    /// Reads above `confirmed` that the sender will not send again.
    #[prost(uint64, repeated, tag = "8")]
    pub confirmed_reads: Vec<u64>,
}

/// How [`Commands`] have ended. The id of each answer is the number of its command.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Answers {
    /// The database.
    #[prost(uint32, tag = "1")]
    pub database: u32,
    /// The attempt under which they were sent.
    #[prost(uint64, tag = "2")]
    pub attempt: u64,
    /// Those that have run.
    #[prost(message, repeated, tag = "3")]
    pub answers: Vec<ForwardReply>,
    /// The numbers of those that have not run under this attempt, and never will.
    #[prost(uint64, repeated, tag = "4")]
    pub not_run: Vec<u64>,
    /// These were refused because too many commands wait. Otherwise they may be sent again.
    #[prost(bool, tag = "5")]
    pub is_overloaded: bool,
}

/// What a batch carries of one node's commands.
#[derive(Clone, PartialEq, prost::Message)]
pub struct LoggedSession {
    /// The node.
    #[prost(uint64, tag = "1")]
    pub node: u64,
    /// The start number of its process.
    #[prost(uint64, tag = "2")]
    pub boot: u64,
    /// Commands with lower numbers may have run, and their answers are gone.
    #[prost(uint64, tag = "3")]
    pub forgotten_below: u64,
    /// The answers that the node has not confirmed.
    #[prost(message, repeated, tag = "4")]
    pub answers: Vec<ForwardReply>,
}

/// The sessions in a batch's header.
#[derive(Clone, PartialEq, prost::Message)]
pub struct LoggedSessions {
    /// One for each node that has any.
    #[prost(message, repeated, tag = "1")]
    pub sessions: Vec<LoggedSession>,
}

/// What a sequencer asks of a replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
pub enum Step {
    /// Merge the pending batch if the commits include it. There is no reply.
    Commit = 0,
    /// Promise the ballot, and return the last batch.
    Prepare = 1,
    /// Accept the batch.
    Accept = 2,
    /// As `Commit`, and confirm that no higher ballot was promised.
    Confirm = 3,
    /// Return the committed records of the keys.
    Fetch = 4,
    /// Return the merged batches that follow those of the sender, which is a lagging replica. It
    /// needs feature level 14.
    Batches = 5,
}

/// A request of a sequencer to a replica.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SequenceRequest {
    /// Repeated in the reply.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The version of the rings that the sequencer goes by.
    #[prost(uint64, tag = "2")]
    pub topology: u64,
    /// The database.
    #[prost(uint32, tag = "3")]
    pub database: u32,
    /// What is asked.
    #[prost(enumeration = "Step", tag = "4")]
    pub step: i32,
    /// The sequencer's ballot.
    #[prost(message, optional, tag = "5")]
    pub ballot: Option<Seen>,
    /// The binary form of the batch for `Accept`. For `Batches`, the IDs of the sender's last
    /// merged batch and of its last batch. Otherwise the commits.
    #[prost(bytes = "bytes", tag = "6")]
    pub payload: Bytes,
    /// For `Fetch`, the keys to read. For `Accept`, the streams that the batch deletes, which only
    /// nodes below feature level 13 need.
    #[prost(bytes = "bytes", repeated, tag = "7")]
    pub keys: Vec<Bytes>,
    /// A fetch ends with the record that exceeds so many bytes.
    #[prost(uint64, tag = "8")]
    pub bytes_max: u64,
    /// A fetch without keys asks for the list of all keys. An older replica returns none.
    #[prost(bool, tag = "9")]
    pub lists_keys: bool,
    /// The receiver passes it on to these replicas of its region, and returns their answers.
    #[prost(uint64, repeated, tag = "10")]
    pub relay_to: Vec<u64>,
    /// With `Accept`: a replica that has missed batches catches up first, and leaves no gap.
    #[prost(bool, tag = "11")]
    pub is_in_order: bool,
    /// Every replica has the batches up to this number, so none has to keep them for another.
    #[prost(uint64, tag = "12")]
    pub replicated: u64,
    /// With `is_in_order`: the batch waits for this replica. If no backlog has the missed batches,
    /// the replica skips them without waiting for the unreachable ones.
    #[prost(bool, tag = "13")]
    pub is_needed: bool,
}

/// The answer to a [`SequenceRequest`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct SequenceReply {
    /// That of the request.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The database.
    #[prost(uint32, tag = "2")]
    pub database: u32,
    /// A [`Status`](super::Status).
    #[prost(int32, tag = "3")]
    pub status: i32,
    /// With `Outvoted`, the version to exceed. With a promise before the first batch, a version
    /// that no record or Paxos round of the database exceeds.
    #[prost(message, optional, tag = "4")]
    pub top: Option<Seen>,
    /// With a promise: the acceptor, and its last batch.
    #[prost(bytes = "bytes", tag = "5")]
    pub acceptor: Bytes,
    /// See `acceptor`.
    #[prost(bytes = "bytes", tag = "6")]
    pub batch: Bytes,
    /// With a promise before the first batch: the replica has nothing of the database.
    #[prost(bool, tag = "7")]
    pub is_empty: bool,
    /// With such a promise: the keys that have a write intent.
    #[prost(bytes = "bytes", repeated, tag = "8")]
    pub intent_keys: Vec<Bytes>,
    /// The replica has no gap.
    #[prost(bool, tag = "9")]
    pub is_complete: bool,
    /// To a fetch: the records of the first keys. An absent one is empty, and one that the replica
    /// cannot read is [`SequenceReply::UNREADABLE`]. To `Batches`: consecutive batches.
    #[prost(bytes = "bytes", repeated, tag = "10")]
    pub records: Vec<Bytes>,
    /// To a fetch: the partition's watermark.
    #[prost(uint64, tag = "11")]
    pub settled: u64,
    /// To a fetch with `lists_keys`: the keys of the database, perhaps more than once.
    #[prost(bytes = "bytes", repeated, tag = "12")]
    pub listed: Vec<Bytes>,
    /// `listed` is complete. A large database is not listed.
    #[prost(bool, tag = "13")]
    pub is_listed: bool,
    /// The sender is a relay, and this is the answer of that replica.
    #[prost(uint64, optional, tag = "14")]
    pub relayed_for: Option<u64>,
    /// It is no answer: the relay cannot reach that replica.
    #[prost(bool, tag = "15")]
    pub is_unrelayed: bool,
    /// With `Overloaded`: the replica keeps the batch, and accepts it when it has caught up.
    #[prost(bool, tag = "16")]
    pub is_lagging: bool,
    /// The number of the last batch that the replica has merged.
    #[prost(uint64, tag = "17")]
    pub merged: u64,
}

impl SequenceReply {
    /// It is no valid record, so an older sequencer takes the whole reply for a failure.
    pub const UNREADABLE: Bytes = Bytes::from_static(&[0]);
}

/// A part of a message that does not fit into one frame. The parts of a message follow each other.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Part {
    /// Together: the message's kind and body.
    #[prost(bytes = "bytes", tag = "1")]
    pub bytes: Bytes,
    /// The message is complete.
    #[prost(bool, tag = "2")]
    pub is_last: bool,
}

/// The nodes are about to copy a long command, batch or reply, and may answer pings late.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct LargeTransfer {
    /// Its length.
    #[prost(uint64, tag = "1")]
    pub bytes: u64,
}

impl super::Message {
    /// Its database, if it is a message between the roles of a sequencer.
    pub fn database(&self) -> Option<u32> {
        Some(match self {
            Self::FindSequencer(it) => it.database,
            Self::SequencerStatus(it) => it.database,
            Self::Commands(it) => it.database,
            Self::Answers(it) => it.database,
            Self::SequenceRequest(it) => it.database,
            Self::SequenceReply(it) => it.database,
            _ => return None,
        })
    }
}
