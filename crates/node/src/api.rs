//! What a front-end (RESP, HTTP, a test, the simulator) asks of the database, and what it hears.
//!
//! A front-end hands a [`Request`] with a [`Tag`] to a [`Submit`] and gets the tag back with the
//! answer, perhaps at once, perhaps after a few turns. Nothing blocks, nothing is allocated per
//! request beyond its own bytes, and the order of answers is free: a front-end that must answer in
//! order (RESP) keeps ordered slots of its own.

use std::sync::Arc;

use bytes::Bytes;
pub use mds_commands::{Awaited, Change, Events};
use mds_commands::{PageCache, Reply};
use mds_exec::Program;
use mds_protocol::Placement;
use mds_types::limits::VALUE_BYTES_MAX;
use mds_types::{Census, Collection, DecodeError, Epoch, NodeId, PartitionId, Record, Version};

use crate::cut::{CutOp, CutOutcome};
use crate::listing::{CursorName, KeyListing};
use crate::wire::{Publish, TracedRequest};

/// What the machine's clocks show. The wall clock may be wrong by any amount, so only the core
/// takes this type. It compares the clock with the other members', and gives all else a [`Now`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct MachineTime {
    /// Monotonic nanoseconds since some start.
    pub mono_ns: u64,
    /// Microseconds since 1970, by this machine alone.
    pub wall_us: u64,
}

/// The node's time: the machine's, or the members' median while the machine's clock is wrong
/// ([`Core::now`](crate::core::Core::now)). Both clocks are arguments, never read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Now {
    /// Monotonic nanoseconds since some start; for deadlines.
    pub mono_ns: u64,
    /// Microseconds since 1970; for stamps and expiry. May jump.
    pub wall_us: u64,
}

impl Now {
    /// Milliseconds since 1970, as expiry counts.
    pub fn wall_ms(self) -> u64 {
        self.wall_us / 1_000
    }
}

/// Which front-end asked, and its own number for the question.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Tag {
    /// Routes the answer back: see the `FRONT_*` constants.
    pub front: u8,
    /// Opaque to the core.
    pub id: u64,
}

/// Answers go to the RESP front-end.
pub const FRONT_RESP: u8 = 1;
/// Answers go to the HTTP front-end.
pub const FRONT_HTTP: u8 = 2;

/// One question.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Request {
    /// What to do.
    pub op: Op,
    /// With which quorums, until when.
    pub options: RequestOptions,
}

/// What to do.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Op {
    /// Read a key.
    Get {
        /// The key.
        key: Bytes,
    },
    /// Write a value.
    Put {
        /// The key.
        key: Bytes,
        /// The value, possibly empty.
        value: Bytes,
        /// Absolute expiry, milliseconds since 1970.
        expires_at_ms: Option<u64>,
    },
    /// Write a tombstone. Deleting an absent key is a success.
    Delete {
        /// The key.
        key: Bytes,
    },
    /// Run a program in a Paxos round on its keys: it takes effect once, and no other write comes
    /// between its reads and its writes.
    Update {
        /// The keys that it names, all in one slot, as they are stored.
        keys: Vec<Bytes>,
        /// It names keys without the prefix of their [database](mds_types::database).
        program: Program,
    },
    /// Answered, with nothing new, once a command may have left something at one of these keys, or
    /// when its time is over: for whoever waits for that, and asks again then.
    Await {
        /// The keys, all of one slot, as the cluster knows them.
        keys: Vec<Bytes>,
        /// The version that came with the answer that there was nothing.
        seen: Version,
        /// How long to wait, at most.
        timeout_ms: u32,
        /// What the client needs at one of the keys.
        awaited: Awaited,
        /// How long its command has been blocked. The client that has waited longest is first.
        waited_us: u64,
    },
    /// A page of a partition's live records in key order, asked of R replicas and merged.
    Scan {
        /// The partition.
        partition: PartitionId,
        /// Only keys after this one.
        after: Option<Bytes>,
        /// Records at most; the page may hold fewer and still not be the last.
        limit: u32,
    },
    /// As `Scan`, for the keys alone.
    Keys(Box<KeyListing>),
    /// How many live records a partition holds, as its nearest replica counts.
    Count {
        /// The partition.
        partition: PartitionId,
        /// Only keys that begin so. Empty: the keys of the Cluster port, which are in no database.
        prefix: Bytes,
    },
    /// Delete all keys of a database in one step. It needs feature level 11.
    Flush {
        /// The database.
        database: u8,
    },
    /// The number of keys in a database, as its sequencer counts them. The reply is nil while that
    /// number is unknown. It needs feature level 11.
    Size {
        /// The database.
        database: u8,
    },
    /// Only look: there is no quorum, nothing is repaired, and nobody counts it.
    Survey(Survey),
    /// Take, read or release a cut, for a backup. It is not counted as a request.
    Cut(Box<CutOp>),
}

/// What somebody looks at.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Survey {
    /// What each replica has of a key.
    Replicas {
        /// The key.
        key: Bytes,
    },
    /// How all other members are, each in the words of its own front-end.
    Members {
        /// The marks of the descriptions that the asker has: those are not sent again.
        known: Vec<(NodeId, u64)>,
    },
    /// The answers of all other members' front-ends to a question. The outcome is
    /// [`Outcome::Members`].
    Reports {
        /// Not empty. Only the front-ends interpret it.
        question: Bytes,
    },
    /// The key of a cursor, if any node remembers it. The outcome is an empty [`Outcome::Page`]
    /// whose `next` is that key.
    Cursor(CursorName),
    /// What has become of single requests, whoever coordinated them. Nodes note some of the next
    /// seconds' when they are asked.
    Requests {
        /// The number of the last request that each node has told of.
        since: Vec<(NodeId, u64)>,
    },
}

/// What a request may choose for itself. `None` means the cluster's or node's default.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct RequestOptions {
    /// R: replicas that must answer a read.
    pub read_quorum: Option<u8>,
    /// W: replicas that must have made a write durable.
    pub write_quorum: Option<u8>,
    /// How long to wait for the quorum, milliseconds.
    pub timeout_ms: Option<u32>,
    /// The greatest version the client has seen: its writes get a later stamp.
    pub seen: Option<Version>,
    /// The very stamp this write had when it was first sent: a retry that is the same write,
    /// through any coordinator.
    pub stamp: Option<Stamp>,
    /// A client's own name for this write, hashed: a retry through the *same* coordinator is the
    /// same write while the coordinator remembers it.
    pub request_id: Option<u128>,
    /// The ID of the load that the request belongs to. Only such requests are served in the
    /// keyspaces of that load, and nothing has expired for them there.
    pub load: Option<u64>,
    /// Its client may have other requests for the same database in flight. All of these take effect
    /// in the order in which they were submitted, reads too.
    pub is_pipelined: bool,
    /// It is a client's command that only reads: `GET`, or the program of an `Update`. A sequencer
    /// may answer it with [`Outcome::Evaluated`].
    pub is_read_command: bool,
    /// The expiry of its `Put` was given as a duration. The time that the write waits at a
    /// sequencer is added to it.
    pub has_ttl: bool,
}

/// What a write is stamped with, once: the retry token. A retry carries all of it, because the same
/// version with another epoch or another value would be another record, which merging could not
/// tell from the first.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Stamp {
    /// Who wrote, when.
    pub version: Version,
    /// The epoch that the first coordinator saw.
    pub epoch: Epoch,
    /// A hash of what is written: a token that comes back with another write is refused.
    pub content: u64,
}

impl std::fmt::Display for Stamp {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{}-{:x}-{:016x}",
            self.version, self.epoch.0, self.content
        )
    }
}

impl std::str::FromStr for Stamp {
    type Err = DecodeError;

    /// Reads the form that `Display` writes: the token clients carry.
    fn from_str(text: &str) -> Result<Stamp, DecodeError> {
        let malformed = DecodeError::Malformed("retry token");
        let number = |text| u64::from_str_radix(text, 16).map_err(|_| malformed);
        let (rest, content) = text.rsplit_once('-').ok_or(malformed)?;
        let (version, epoch) = rest.rsplit_once('-').ok_or(malformed)?;
        Ok(Stamp {
            version: version.parse()?,
            epoch: Epoch(number(epoch)?),
            content: number(content)?,
        })
    }
}

/// What a request came to.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Outcome {
    /// Answer to `Get`. A deleted or expired key has no value but may have a version.
    Read {
        /// The newest version among the replicas asked, if any had one.
        version: Option<Version>,
        /// The value, if the key is live.
        value: Option<Bytes>,
        /// Its expiry, milliseconds since 1970.
        expires_at_ms: Option<u64>,
        /// What it is, if it is more than a string. `value` is then in the form that
        /// [`mds_commands`] knows.
        collection: Option<Collection>,
    },
    /// Answer to `Put` and `Delete`: durable on `acked` replicas, at least W.
    Written {
        /// The version of the write.
        version: Version,
        /// Replicas that had it durable when the answer was made.
        acked: u8,
    },
    /// Answer to `Update`.
    Updated {
        /// What Redis would say. An error of the command, such as a value that is no number, is one
        /// of these too.
        reply: Reply,
        /// The version that the key has now.
        version: Version,
    },
    /// Answer to a [read command](RequestOptions::is_read_command) that a sequencer has run.
    Evaluated {
        /// What Redis would say.
        reply: Reply,
        /// For each key that it names, in order: whether that exists, and when it expires.
        found: Vec<Option<Option<u64>>>,
    },
    /// Answer to `Scan` and `Keys`.
    Page {
        /// Live records in key order.
        records: Vec<Record>,
        /// Where the next page begins (after this key); none when the partition is finished.
        next: Option<Bytes>,
    },
    /// Answer to `Count`.
    Count(Census),
    /// Answer to a survey of replicas: each of them, the first one first.
    Replicas(Vec<(NodeId, Holding)>),
    /// Answer to a survey of members: each other one.
    Members(Vec<(NodeId, Described)>),
    /// Answer to a survey of requests: those of each member, this node among them.
    Requests(Vec<(NodeId, Vec<TracedRequest>)>),
    /// Answer to `Cut`.
    Cut(Box<CutOutcome>),
}

/// What a replica has of a key.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Holding {
    /// It could not be asked, or has not answered.
    Unknown,
    /// It has never heard of the key, has forgotten that it was deleted, or has flushed it.
    Nothing,
    /// A value, or a tombstone.
    Record(Record),
}

/// How a node is, as far as it can be asked.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Described {
    /// It says something new.
    Changed {
        /// Names what it says.
        mark: u64,
        /// What it says.
        text: Bytes,
    },
    /// It says what the asker has already.
    AsKnown,
    /// It cannot be reached, since this moment, milliseconds since 1970. None: it never could since
    /// this node was started.
    Away(Option<u64>),
    /// It was asked, and has not answered.
    Silent,
    /// It was not asked: some member is of a version that would not understand.
    Unasked,
}

/// Why a request did not succeed, by what the client can do about it.
#[derive(Clone, PartialEq, Eq, Hash, Debug, thiserror::Error)]
pub enum RequestError {
    /// The request itself is wrong: retrying it is useless.
    #[error("{0}")]
    BadRequest(String),
    /// Key or value beyond its limit.
    #[error("{what} is {bytes} bytes, more than the limit of {limit}")]
    TooLarge {
        /// `key` or `value`.
        what: &'static str,
        /// Its size.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
    /// Too few replicas can answer. For a write: nothing was sent, so nothing was done.
    #[error("needed {needed}, got {got} of {of}")]
    Unavailable {
        /// The quorum.
        needed: u8,
        /// Replicas that answered or could have.
        got: u8,
        /// N.
        of: u8,
    },
    /// This node has too much to do; nothing was done. Retry after a pause.
    #[error("overloaded: {0}")]
    Overloaded(&'static str),
    /// It does not fit below the node's memory limit now; nothing was done.
    #[error("the request needs more memory than is free below memory_max")]
    OutOfMemory,
    /// Too few replicas have the disk space for it; nothing was done.
    #[error("free disk space is below the reserve: delete data or enlarge the disks")]
    DiskFull,
    /// This node cannot serve yet, or any more: why, in words.
    #[error("not ready: {0}")]
    NotReady(String),
    /// A write reached some replicas but not (known) W of them: it may or may not become visible.
    /// Retry it with the same stamp to make it certain.
    #[error("outcome unknown: needed {needed}, got {got} of {of}")]
    Unknown {
        /// The quorum.
        needed: u8,
        /// Replicas that acknowledged.
        got: u8,
        /// N.
        of: u8,
        /// What the write carries: the retry token.
        stamp: Stamp,
    },
    /// An update may have been carried out, or may yet be: nobody can say. To be certain, read.
    #[error("outcome unknown: the command may have been applied, or may still be applied")]
    Undecided,
    /// A read did not get its quorum in time.
    #[error("timed out: needed {needed}, got {got} of {of}")]
    TimedOut {
        /// The quorum.
        needed: u8,
        /// Replicas that answered.
        got: u8,
        /// N.
        of: u8,
    },
}

/// A number of requests and their size, or a limit on both.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Load {
    /// Their number.
    pub requests: usize,
    /// The bytes of their keys, values and arguments.
    pub bytes: usize,
}

impl Load {
    /// No limit.
    pub const MAX: Load = Load {
        requests: usize::MAX,
        bytes: usize::MAX,
    };

    /// Adds a request of this size.
    pub fn add(&mut self, bytes: usize) {
        self.requests += 1;
        self.bytes += bytes;
    }

    /// Removes a request of this size that was added.
    pub fn remove(&mut self, bytes: usize) {
        self.requests -= 1;
        self.bytes -= bytes;
    }

    /// Whether it has reached a limit. Every limit has room for one request.
    pub fn fills(self, limit: Load) -> bool {
        self.requests > 0 && (self.requests >= limit.requests || self.bytes >= limit.bytes)
    }

    /// One of so many equal parts.
    #[must_use]
    pub fn divided_by(self, parts: usize) -> Load {
        Load {
            requests: self.requests / parts,
            bytes: self.bytes / parts,
        }
    }
}

/// Where requests go: the coordinator of this node, or a test's stand-in.
pub trait Submit {
    /// Takes a request. Its answer comes back through the completions, never from inside this call.
    fn submit(&mut self, now: Now, request: Request, tag: Tag);

    /// A front-end that has at most twice this much in flight is not refused for its own load, nor
    /// for that of the same front-end on other nodes.
    fn window(&self) -> Load {
        Load::MAX
    }

    /// Ends an [`Op::Await`] whose client waits no longer. It is still answered, once.
    fn cancel_wait(&mut self, now: Now, tag: Tag) {
        let _ = (now, tag);
    }

    /// What this node knows of the cluster now.
    fn view(&self) -> &Arc<mds_cluster::ClusterView>;

    /// Where each partition lives, by the view's present ring.
    fn ring(&self) -> Arc<Placement>;

    /// Publishes a message on all nodes. True if the caller has to deliver it to the subscribers of
    /// this node now. Otherwise it comes back later, behind the messages that precede it.
    fn publish(&mut self, now: Now, message: Publish) -> bool {
        drop((now, message));
        true
    }

    /// Pages of long collections that this node has at hand.
    fn pages(&self) -> Option<&PageCache> {
        None
    }

    /// The longest value that a write may have.
    fn value_bytes_max(&self) -> usize {
        VALUE_BYTES_MAX
    }

    /// Keys that this node has evicted from databases with a bound.
    fn evicted_keys(&self) -> u64 {
        0
    }

    /// What counts against the size limit of a database, if it has one and this node knows that.
    fn cache_bytes(&self, _database: u8) -> Option<u64> {
        None
    }

    /// Expired keys that garbage collection on this node has deleted.
    fn expired_keys(&self) -> u64 {
        0
    }

    /// Expired hash fields that garbage collection on this node has deleted.
    fn expired_fields(&self) -> u64 {
        0
    }

    /// What clients are told of changes of keys.
    fn events(&self) -> Events {
        Events::NONE
    }

    /// Chooses that, for all nodes.
    fn choose_events(&mut self, now: Now, events: Events) {
        let _ = (now, events);
    }

    /// Whether clients should be sent to a node, as far as this one knows.
    fn serves(&self, node: NodeId) -> bool {
        self.view().is_alive(node)
    }

    /// Whether this node has announced a graceful stop. It answers until then.
    fn is_leaving(&self) -> bool {
        false
    }
}
