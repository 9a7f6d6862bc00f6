//! The messages of Paxos, and of forwarding requests to a proposer. A node sends them only at a
//! feature level at which all members know them.

use bytes::Bytes;
use mds_types::{Hlc, NodeId, Version};

use super::Status;
use crate::coordinator::write::PlainWrite;

/// A prepare, a commit or an abort for a ballot: see [`Ballot::action`].
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Ballot {
    /// The id of the request.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// Topology version it was routed by.
    #[prost(uint64, tag = "2")]
    pub topology: u64,
    /// The first key.
    #[prost(bytes = "bytes", tag = "3")]
    pub key: Bytes,
    /// The ballot's timestamp.
    #[prost(uint64, tag = "4")]
    pub hlc: u64,
    /// The ballot's node.
    #[prost(uint64, tag = "5")]
    pub node: u64,
    /// The epoch of the round's result.
    #[prost(uint64, tag = "6")]
    pub epoch: u64,
    /// It is an abort.
    #[prost(bool, tag = "7")]
    pub is_abort: bool,
    /// It is a commit.
    #[prost(bool, tag = "8")]
    pub is_commit: bool,
    /// The other keys, if the round has several.
    #[prost(bytes = "bytes", repeated, tag = "9")]
    pub others: Vec<Bytes>,
    /// The promise should include the ancestors of the records.
    #[prost(bool, tag = "10")]
    pub wants_lineage: bool,
    /// The round only ends the promises and write intents of earlier ones.
    #[prost(bool, tag = "11")]
    pub is_cleanup: bool,
}

/// The three meanings of a [`Ballot`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BallotAction {
    /// The first phase of a round: promise the ballot, and return the newest records.
    Prepare {
        /// The promise should include the ancestors of the records.
        wants_lineage: bool,
        /// The round only ends the promises and write intents of earlier ones.
        is_cleanup: bool,
    },
    /// The result is chosen, which ends its write intent. It has no answer.
    Commit,
    /// The round writes nothing at these keys, which ends their promises. It has no answer.
    Abort,
}

impl Ballot {
    /// What its flags mean.
    pub fn action(&self) -> BallotAction {
        if self.is_abort {
            BallotAction::Abort
        } else if self.is_commit {
            BallotAction::Commit
        } else {
            BallotAction::Prepare {
                wants_lineage: self.wants_lineage,
                is_cleanup: self.is_cleanup,
            }
        }
    }
}

/// A chain of results, each computed from the one directly before it.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Descent {
    /// The timestamp of the last one.
    #[prost(uint64, tag = "1")]
    pub hlc: u64,
    /// The node of all.
    #[prost(uint64, tag = "2")]
    pub node: u64,
    /// How many came before it.
    #[prost(uint64, tag = "3")]
    pub before: u64,
    /// The timestamp of what the first one was computed from; zero if it only overwrote.
    #[prost(uint64, tag = "4")]
    pub base_hlc: u64,
    /// The node of what the first one was computed from.
    #[prost(uint64, tag = "5")]
    pub base_node: u64,
}

/// What an acceptor has at one of the other keys of a round. The fields are as in [`Promise`].
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct PromisedKey {
    /// The newest record; absent if this replica has none.
    #[prost(bytes = "bytes", optional, tag = "1")]
    pub record: Option<Bytes>,
    /// The timestamp of what that was computed from; zero if it only overwrote.
    #[prost(uint64, tag = "2")]
    pub base_hlc: u64,
    /// The node of what the record was computed from.
    #[prost(uint64, tag = "3")]
    pub base_node: u64,
    /// Up to this version the replica does not know what it ever had: its timestamp.
    #[prost(uint64, tag = "4")]
    pub horizon_hlc: u64,
    /// The node of that version.
    #[prost(uint64, tag = "5")]
    pub horizon_node: u64,
    /// The watermark of the key's partition.
    #[prost(uint64, tag = "6")]
    pub settled: u64,
    /// The ancestors of the record, if the prepare asked for them.
    #[prost(message, repeated, tag = "7")]
    pub lineage: Vec<Descent>,
}

/// The answer to a prepare: a promise, or a rejection.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Promise {
    /// The id of the request.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// A [`Status`]: `Ok` for a promise, `Outvoted` if the acceptor has a greater ballot or record.
    #[prost(int32, tag = "2")]
    pub status: i32,
    /// In a rejection: the acceptor stores nothing below this timestamp.
    #[prost(uint64, tag = "3")]
    pub top: u64,
    /// The newest record; absent if this replica has none.
    #[prost(bytes = "bytes", optional, tag = "4")]
    pub record: Option<Bytes>,
    /// The timestamp of what that was computed from; zero if it only overwrote.
    #[prost(uint64, tag = "5")]
    pub base_hlc: u64,
    /// The node of what the record was computed from.
    #[prost(uint64, tag = "6")]
    pub base_node: u64,
    /// Up to this version the replica does not know what it ever had: its timestamp.
    #[prost(uint64, tag = "7")]
    pub horizon_hlc: u64,
    /// The node of that version.
    #[prost(uint64, tag = "8")]
    pub horizon_node: u64,
    /// The watermark of the key's partition.
    #[prost(uint64, tag = "9")]
    pub settled: u64,
    /// What this replica has at the other keys, in their order.
    #[prost(message, repeated, tag = "10")]
    pub others: Vec<PromisedKey>,
    /// Some of the keys had a write intent of an earlier round.
    #[prost(bool, tag = "11")]
    pub had_intent: bool,
    /// In a rejection: the other keys of a write intent, which the round has to include.
    #[prost(bytes = "bytes", repeated, tag = "12")]
    pub intent_keys: Vec<Bytes>,
    /// The ancestors of the first key's record, if the prepare asked for them.
    #[prost(message, repeated, tag = "13")]
    pub lineage: Vec<Descent>,
}

/// The second phase of a round: store this result. The answer is a `PutReply`.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Accept {
    /// The id of the request.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// Topology version it was routed by.
    #[prost(uint64, tag = "2")]
    pub topology: u64,
    /// The record, in its binary form.
    #[prost(bytes = "bytes", tag = "3")]
    pub record: Bytes,
    /// The timestamp of what it was computed from; zero if it only overwrites.
    #[prost(uint64, tag = "4")]
    pub base_hlc: u64,
    /// The node of what it was computed from.
    #[prost(uint64, tag = "5")]
    pub base_node: u64,
    /// All keys of the round, if it has several. Its records are stored atomically.
    #[prost(bytes = "bytes", repeated, tag = "6")]
    pub keys: Vec<Bytes>,
    /// The other records.
    #[prost(message, repeated, tag = "7")]
    pub others: Vec<AcceptedRecord>,
}

/// Another record of an [`Accept`].
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct AcceptedRecord {
    /// The record, in its binary form.
    #[prost(bytes = "bytes", tag = "1")]
    pub record: Bytes,
    /// The timestamp of what it was computed from; zero if it only overwrites.
    #[prost(uint64, tag = "2")]
    pub base_hlc: u64,
    /// The node of what it was computed from.
    #[prost(uint64, tag = "3")]
    pub base_node: u64,
}

/// A write that does not depend on what is there.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct ForwardedWrite {
    /// The value; none deletes.
    #[prost(bytes = "bytes", optional, tag = "1")]
    pub value: Option<Bytes>,
    /// Absolute expiry, milliseconds since 1970, or 0.
    #[prost(uint64, tag = "2")]
    pub expires_at_ms: u64,
}

/// A version.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Seen {
    /// Its timestamp.
    #[prost(uint64, tag = "1")]
    pub hlc: u64,
    /// Its node.
    #[prost(uint64, tag = "2")]
    pub node: u64,
}

impl From<Version> for Seen {
    fn from(version: Version) -> Seen {
        Seen {
            hlc: version.hlc.0,
            node: version.node.0,
        }
    }
}

impl From<Seen> for Version {
    fn from(seen: Seen) -> Version {
        Version {
            hlc: Hlc(seen.hlc),
            node: NodeId(seen.node),
        }
    }
}

/// A request for the distinguished proposer of its keys: a command, a plain write, or a wait.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Forward {
    /// The id of the request.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// Milliseconds left for it.
    #[prost(uint32, tag = "2")]
    pub timeout_ms: u32,
    /// The command and its arguments, unless it is a plain write.
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub words: Vec<Bytes>,
    /// The replicas that have to store it, if that is more than the cluster asks for.
    #[prost(uint32, tag = "4")]
    pub write_quorum: u32,
    /// The greatest timestamp that the sender knows. The result gets a greater one.
    #[prost(uint64, tag = "5")]
    pub clock: u64,
    /// For a plain write that too many replicas have rejected: its timestamp.
    #[prost(uint64, tag = "6")]
    pub tried_hlc: u64,
    /// The node of that version.
    #[prost(uint64, tag = "7")]
    pub tried_node: u64,
    /// The epoch of that version.
    #[prost(uint64, tag = "8")]
    pub tried_epoch: u64,
    /// The replicas that certainly did not get it from the sender: one bit for each, by ring index.
    #[prost(uint32, tag = "9")]
    pub tried_never: u32,
    /// The version of those rings.
    #[prost(uint64, tag = "10")]
    pub topology: u64,
    /// The receiver has to take it even if it cannot reach a live replica.
    #[prost(bool, tag = "11")]
    pub is_forced: bool,
    /// The keys with the prefix of their database, sorted and without duplicates.
    #[prost(bytes = "bytes", repeated, tag = "12")]
    pub keys: Vec<Bytes>,
    /// A plain write in the place of a command.
    #[prost(message, optional, tag = "13")]
    pub write: Option<ForwardedWrite>,
    /// In the place of a command: answer when one of the keys has a value newer than this version,
    /// or at the timeout.
    #[prost(message, optional, tag = "14")]
    pub blocks: Option<Seen>,
    /// The sender wants a [`Provisional`] before the accept phase.
    #[prost(bool, tag = "15")]
    pub wants_provisional: bool,
    /// Set only by an older release below feature level 10. Such a request is refused.
    #[prost(bool, tag = "16")]
    pub acks_provisional: bool,
    /// The words that are script texts, and travel by number.
    #[prost(message, repeated, tag = "17")]
    pub scripts: Vec<super::ScriptPlace>,
    /// The queue of a client that `blocks`. Without it, every change of a key is answered.
    #[prost(message, optional, tag = "18")]
    pub queue: Option<WaitQueue>,
    /// The receiver was chosen for being near. It refuses if distant nodes use one of the keys.
    #[prost(bool, tag = "30")]
    pub is_shortcut: bool,
    /// The client has chosen `local` as its W.
    #[prost(bool, tag = "31")]
    pub writes_locally: bool,
    /// No client has sent it: a read only waits for the earlier commands on its key.
    #[prost(bool, tag = "32")]
    pub is_background: bool,
}

/// The queue in which a blocked client waits, and its place there.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct WaitQueue {
    /// It waits for a member of a sorted set.
    #[prost(bool, tag = "1")]
    pub is_sorted_set: bool,
    /// It waits as a consumer of this group. With neither, it waits for an element of a list.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub group: Option<Bytes>,
    /// How long it has been blocked, microseconds.
    #[prost(uint64, tag = "3")]
    pub waited_us: u64,
}

/// The client of a [`Forward`] that `blocks` has left. It has no answer.
#[derive(Clone, Copy, PartialEq, ::prost::Message)]
pub struct CancelWait {
    /// The id of the request.
    #[prost(uint64, tag = "1")]
    pub id: u64,
}

/// A provisional reply: the reply to a [`Forward`] if the result that is about to be proposed is
/// chosen. With it the receiver can find out the outcome if the proposer fails.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Provisional {
    /// The id of the request.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The result's timestamp.
    #[prost(uint64, tag = "2")]
    pub hlc: u64,
    /// The node of the result's version.
    #[prost(uint64, tag = "3")]
    pub node: u64,
    /// Its epoch.
    #[prost(uint64, tag = "4")]
    pub epoch: u64,
    /// One of the keys that it is stored at.
    #[prost(bytes = "bytes", tag = "5")]
    pub key: Bytes,
    /// The reply, if the result is chosen.
    #[prost(bytes = "bytes", tag = "6")]
    pub reply: Bytes,
    /// The result writes other keys too.
    #[prost(bool, tag = "8")]
    pub is_multi_key: bool,
}

/// All commands on this key come from the receiver, which should run their rounds itself.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Affinity {
    /// The key.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
}

/// Answer to [`Forward`].
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct ForwardReply {
    /// The id of the request.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// A [`Status`]: `Ok` if it was done, or [`ForwardReply::UNKNOWN`]. Otherwise nothing was done.
    #[prost(int32, tag = "2")]
    pub status: i32,
    /// The reply for the client.
    #[prost(bytes = "bytes", tag = "3")]
    pub reply: Bytes,
    /// The version that the key has now: its timestamp.
    #[prost(uint64, tag = "4")]
    pub hlc: u64,
    /// The node of the version that the key has now.
    #[prost(uint64, tag = "5")]
    pub node: u64,
    /// If too few replicas could be asked: how many were needed.
    #[prost(uint32, tag = "6")]
    pub needed: u32,
    /// How many there were.
    #[prost(uint32, tag = "7")]
    pub got: u32,
    /// Of how many.
    #[prost(uint32, tag = "8")]
    pub of: u32,
    /// With `Overloaded`: too few replicas have the disk space for it.
    #[prost(bool, tag = "9")]
    pub is_disk_full: bool,
    /// With `Overloaded`: the database is above its size cap.
    #[prost(bool, tag = "40")]
    pub is_over_cap: bool,
    /// With `Overloaded`: it does not fit below the node's memory limit.
    #[prost(bool, tag = "10")]
    pub is_out_of_memory: bool,
    /// The record that a sequencer has read.
    #[prost(bytes = "bytes", optional, tag = "11")]
    pub record: Option<Bytes>,
    /// For each key of a read command: 0 if it is absent, else its expiry or the greatest number.
    #[prost(uint64, repeated, tag = "12")]
    pub found: Vec<u64>,
    /// With `Overloaded`: a sequencer with a gap would have to fetch too many keys for it.
    #[prost(bool, tag = "20")]
    pub is_catching_up: bool,
}

impl ForwardReply {
    /// The status of a request that may or may not have taken effect.
    pub const UNKNOWN: Status = Status::StorageFailed;
}

impl From<&PlainWrite> for ForwardedWrite {
    fn from(write: &PlainWrite) -> ForwardedWrite {
        ForwardedWrite {
            value: write.value.clone(),
            expires_at_ms: write.expires_at_ms.unwrap_or(0),
        }
    }
}

impl From<ForwardedWrite> for PlainWrite {
    fn from(write: ForwardedWrite) -> PlainWrite {
        PlainWrite {
            value: write.value,
            expires_at_ms: Some(write.expires_at_ms).filter(|it| *it != 0),
        }
    }
}
