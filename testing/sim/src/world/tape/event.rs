//! What is told of a run to programs: one value for each thing that happened.
//!
//! Nodes are counted from 1, and 0 is the client. Times are milliseconds. Keys and values stay
//! text: bytes that are none are shown by a replacement character.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use serde::Serialize;

use super::contents::Contents;

/// Something that happened, and when.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct Event {
    /// Milliseconds since the play began.
    pub at: f64,
    /// What.
    #[serde(flatten)]
    pub what: What,
}

/// A line of JSON.
impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let line = serde_json::to_string(self).map_err(|_| fmt::Error)?;
        f.write_str(&line)
    }
}

/// A version of a key, or a tombstone.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct Seen {
    /// Its stamp as milliseconds since the play began, by the clock of who gave it.
    pub stamp: f64,
    /// The node that gave it.
    pub by: usize,
    /// The epoch that it was written in.
    pub epoch: u64,
    /// None: the key was deleted.
    pub value: Option<String>,
}

/// Where a key lies.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Place {
    /// Its partition.
    pub partition: u16,
    /// Its replicas, the preferred one first.
    pub replicas: Vec<usize>,
}

/// A cluster when a play begins.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Default)]
pub struct Cluster {
    /// The run can be had again from it.
    pub seed: u64,
    /// Their names.
    pub nodes: Vec<String>,
    /// The region of each node, if the cluster has regions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub regions: Vec<String>,
    /// The zone of each node, if the cluster has zones.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub zones: Vec<String>,
    /// Replicas of each key.
    pub n: u8,
    /// Replicas that must answer a read.
    pub r: u8,
    /// Replicas that must have made a write durable.
    pub w: u8,
    /// Partitions of the ring.
    pub partitions: u16,
    /// Who leads Raft; 0: nobody.
    pub leader: usize,
    /// In this term.
    pub term: u64,
    /// The newest that any node knows.
    pub epoch: u64,
    /// The leader begins a new one this often; 0: it is not said.
    pub epoch_interval_ms: u64,
    /// Whether the nodes know votes.
    pub votes: bool,
    /// The database of the single-Redis port that the keys are in, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub db: Option<u8>,
    /// Where the keys lie that the play is about.
    pub keys: BTreeMap<String, Place>,
}

/// Which traffic something belongs to. A play may leave some out.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Default)]
#[serde(rename_all = "lowercase")]
pub enum Layer {
    /// Requests, and what mends data in their wake.
    #[default]
    Data,
    /// Who lives.
    Gossip,
    /// What all agree on.
    Raft,
    /// The proof that replicas are equal.
    Epochs,
    /// The verdict on what clients have seen.
    History,
}

impl Layer {
    /// All of them.
    pub const ALL: [Layer; 5] = [
        Layer::Data,
        Layer::Gossip,
        Layer::Raft,
        Layer::Epochs,
        Layer::History,
    ];

    /// As it is written in an address.
    pub fn name(self) -> &'static str {
        match self {
            Layer::Data => "data",
            Layer::Gossip => "gossip",
            Layer::Raft => "raft",
            Layer::Epochs => "epochs",
            Layer::History => "history",
        }
    }
}

/// A message between two nodes, or between a node and the client.
#[derive(Clone, PartialEq, Debug, Serialize, Default)]
pub struct Sent {
    /// Names it for [`What::Lost`].
    pub id: u64,
    /// Who sends it.
    pub from: usize,
    /// To whom.
    pub to: usize,
    /// What it says, in a word.
    pub what: &'static str,
    /// What it belongs to.
    pub layer: Layer,
    /// How long it is on its way, milliseconds.
    pub takes: f64,
    /// The request that it serves.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request: Option<u64>,
    /// The key that it is about.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// What it carries.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub record: Option<Seen>,
    /// Of a client's question and its answer: what was asked for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub op: Option<&'static str>,
    /// Of a client's question: what it wants written.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// Of an answer to a client: what has become of its request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome: Option<&'static str>,
    /// The term that it is about.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub term: Option<u64>,
    /// The number of the batch that it carries.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub batch: Option<u64>,
    /// It was lost before: the stream sends it again.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub again: bool,
}

/// How far a request is with its quorum in one ring.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct Tally {
    /// The replicas that have been counted.
    pub got: usize,
    /// How many are a quorum.
    pub need: u8,
    /// The replicas of the key.
    pub of: u8,
}

/// What has become of a request.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct Told {
    /// Which one.
    pub request: u64,
    /// What was asked for.
    pub op: &'static str,
    /// `ok`, `unavailable` (no quorum), `unknown` (it may have been done), `refused` (nothing was
    /// done), `silence` (no answer will come).
    pub outcome: &'static str,
    /// What was read or written.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub record: Option<Seen>,
    /// The answer to what was put to a vote.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reply: Option<String>,
    /// If it was not done, why, in the words of the node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
}

/// What happened.
#[derive(Clone, PartialEq, Debug, Serialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
#[expect(
    missing_docs,
    reason = "fields are named as docs/internals/testing.md explains them"
)]
pub enum What {
    /// The first one: the cluster as it is when the play begins.
    Cluster(Cluster),
    /// A client asks.
    Request {
        request: u64,
        op: &'static str,
        key: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        value: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        condition: Option<String>,
        by: usize,
        need: u8,
        of: u8,
        replicas: Vec<usize>,
    },
    /// A coordinator gives a write its version.
    Stamped {
        request: u64,
        node: usize,
        record: Seen,
    },
    /// Something is on its way.
    Message(Sent),
    /// It does not arrive.
    Lost {
        id: u64,
        from: usize,
        to: usize,
        layer: Layer,
        what: &'static str,
    },
    /// A disk makes something durable.
    Sync {
        node: usize,
        key: String,
        takes: f64,
    },
    /// A replica has something new.
    Holds {
        node: usize,
        key: String,
        record: Seen,
        how: &'static str,
    },
    /// What came is older than what is there.
    Older {
        node: usize,
        key: String,
        record: Seen,
        how: &'static str,
    },
    /// A replica does not take something in.
    Refused {
        node: usize,
        key: String,
        record: Seen,
        how: &'static str,
    },
    /// A coordinator counts one answer more. If it needs a quorum in two rings, `got`, `need` and
    /// `of` are those of the current ring.
    Counted {
        request: u64,
        from: usize,
        got: usize,
        need: u8,
        of: u8,
        #[serde(skip_serializing_if = "Option::is_none")]
        next: Option<Tally>,
        #[serde(skip_serializing_if = "Option::is_none")]
        what: Option<&'static str>,
        #[serde(skip_serializing_if = "Option::is_none")]
        record: Option<Seen>,
    },
    /// Answers differ: who is behind gets the newest.
    Disagree {
        request: u64,
        behind: Vec<usize>,
        record: Seen,
    },
    /// A node begins a vote on a key.
    Vote {
        request: u64,
        node: usize,
        key: String,
        ballot: f64,
    },
    /// A replica begins a takeover of the database, or has completed it.
    Sequencer { node: usize, is: &'static str },
    /// A replica has synced its promise to a candidate, and reports its pending batch.
    Promised {
        node: usize,
        to: usize,
        #[serde(skip_serializing_if = "Option::is_none")]
        pending: Option<u64>,
    },
    /// A sequencer proposes a batch or knows it to be committed, or a replica has accepted it.
    Batch {
        node: usize,
        batch: u64,
        is: &'static str,
        #[serde(skip_serializing_if = "Option::is_none")]
        key: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        record: Option<Seen>,
    },
    /// A node sends a command to the sequencer, or that repeats an earlier sequencer's answer.
    Forward {
        request: u64,
        node: usize,
        sequencer: usize,
        command: u64,
        is: &'static str,
    },
    /// It is decided what the client hears.
    Answer(Told),
    /// The client has heard it.
    Done(Told),
    /// With this request's reply, the history of its key is no longer linearizable.
    Impossible { request: u64 },
    /// A write is kept for somebody who missed it, or has been delivered.
    Hint {
        node: usize,
        #[serde(rename = "for")]
        target: usize,
        key: String,
        is: &'static str,
    },
    /// A node runs, is down, or stands still.
    Node { node: usize, is: &'static str },
    /// A link is cut, or whole again.
    Link {
        from: usize,
        to: usize,
        is: &'static str,
        /// Only what goes this way.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        one_way: bool,
        /// Only this traffic.
        #[serde(skip_serializing_if = "Option::is_none")]
        only: Option<&'static str>,
    },
    /// Each sync of a disk takes so much longer.
    Disk { node: usize, slow: f64 },
    /// A wall clock is wrong by so much.
    Clock { node: usize, offset: f64 },
    /// What a node thinks of another.
    Believes {
        node: usize,
        of: usize,
        is: &'static str,
    },
    /// What a node is in Raft.
    Raft {
        node: usize,
        role: &'static str,
        term: u64,
        leader: usize,
    },
    /// A node has appended an entry to its Raft log, has applied it, or has dropped it.
    Entry {
        node: usize,
        index: u64,
        term: u64,
        command: Option<String>,
        is: &'static str,
    },
    /// A node has learnt of an epoch; up to `closed` no client's write comes in any more.
    Epoch {
        node: usize,
        epoch: u64,
        closed: u64,
    },
    /// A node has compared a partition's part of an epoch with another's.
    Compared {
        node: usize,
        with: usize,
        partition: u16,
        epoch: u64,
        equal: bool,
    },
    /// A node has proof that all replicas of a partition are equal, up to an epoch.
    Settled {
        node: usize,
        partition: u16,
        epoch: u64,
    },
    /// A replica forgets a tombstone.
    Collected { node: usize, key: String },
    /// A node has learnt how far a change of the ring is.
    Stage {
        node: usize,
        ring: u64,
        stage: String,
        change: String,
    },
    /// A change of the ring begins, after which the keys will lie here.
    Planned {
        ring: u64,
        keys: BTreeMap<String, Place>,
    },
    /// Keys lie elsewhere now.
    Placed {
        ring: u64,
        keys: BTreeMap<String, Place>,
    },
    /// A node has got all of a partition from others.
    Copied {
        node: usize,
        partition: u16,
        from: usize,
    },
    /// What a single store holds after an action.
    Storage(Contents),
    /// What is promised was not kept.
    Broken {
        invariant: &'static str,
        detail: String,
    },
    /// The run ended in a way that it should not.
    Error { error: String },
    /// The last one. The hash is the same for the same run.
    End { hash: String },
}

impl What {
    /// What it belongs to. None: it is always told.
    pub fn layer(&self) -> Option<Layer> {
        match self {
            What::Message(Sent { layer, .. }) | What::Lost { layer, .. } => Some(*layer),
            What::Believes { .. } => Some(Layer::Gossip),
            What::Raft { .. } | What::Entry { .. } => Some(Layer::Raft),
            What::Impossible { .. } => Some(Layer::History),
            What::Epoch { .. }
            | What::Compared { .. }
            | What::Settled { .. }
            | What::Collected { .. } => Some(Layer::Epochs),
            _ => None,
        }
    }
}

/// What stays true until something else is told of the same place.
pub(super) type State = (&'static str, usize, usize, String);

/// The place of an entry in a node's Raft log.
pub(super) fn entry_state(node: usize, index: u64) -> State {
    ("entry", node, index as usize, String::new())
}

/// What an event does to what was true before.
pub(super) enum Change {
    /// It is true from now on.
    Sets(State),
    /// It is as it always was.
    Clears(State),
    /// It is over at once.
    Nothing,
}

impl What {
    /// What somebody has to know who begins to listen later.
    pub(super) fn change(&self) -> Change {
        let place = |name, one: &usize, other: &usize| (name, *one, *other, String::new());
        let (state, is_usual) = match self {
            What::Node { node, is } => (place("node", node, &0), *is == "up"),
            What::Link { from, to, is, .. } => (place("link", from, to), *is == "whole"),
            What::Disk { node, slow } => (place("disk", node, &0), *slow == 0.0),
            What::Clock { node, offset } => (place("clock", node, &0), *offset == 0.0),
            What::Believes { node, of, is } => (place("believes", node, of), *is == "alive"),
            What::Raft { node, .. } => (place("raft", node, &0), false),
            What::Entry {
                node, index, is, ..
            } => (entry_state(*node, *index), *is == "dropped"),
            What::Sequencer { is: "serving", .. } => (place("sequencer", &0, &0), false),
            What::Epoch { node, .. } => (place("epoch", node, &0), false),
            What::Stage { node, stage, .. } => (place("stage", node, &0), stage == "stable"),
            What::Settled {
                node, partition, ..
            } => (place("settled", node, &usize::from(*partition)), false),
            What::Holds { node, key, .. } => (("holds", *node, 0, key.clone()), false),
            What::Collected { node, key } => (("holds", *node, 0, key.clone()), true),
            What::Hint {
                node,
                target,
                key,
                is,
            } => (("hint", *node, *target, key.clone()), *is != "kept"),
            _ => return Change::Nothing,
        };
        match is_usual {
            true => Change::Clears(state),
            false => Change::Sets(state),
        }
    }
}

/// Milliseconds, to the microsecond.
pub(crate) fn ms(ns: u64) -> f64 {
    (ns / 1_000) as f64 / 1_000.0
}

/// Bytes as text.
pub(crate) fn text(bytes: &Bytes) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
