//! The arguments and results of requests to the store.

use bytes::Bytes;
use mds_types::limits::KEY_BYTES_MAX;
use mds_types::{Census, Collection, DecodeError, Epoch, NodeId, Quorum, Record, Version};

use crate::listing::CursorName;
use crate::wire::TracedRequest;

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
/// ([`Core::now`](crate::Core::now)). Both clocks are arguments, never read.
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

/// A request that only inspects the cluster.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum StatusPoll {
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
    /// What has become of single requests, on any coordinator. Nodes note some of the next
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
    pub read_quorum: Option<Quorum>,
    /// W: replicas that must have made a write durable.
    pub write_quorum: Option<Quorum>,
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
    /// may evaluate it and return only the reply.
    pub is_read_command: bool,
    /// The expiry of its `Put` was given as a duration. The time that the write waits at a
    /// sequencer is added to it.
    pub has_ttl: bool,
    /// It only reads a database, and may be answered from this node's copy, which can be stale.
    pub allows_stale: bool,
    /// The ID of its client's connection, or 0. A sequencer may answer a read with an ID before the
    /// earlier writes of other connections.
    pub connection: u64,
}

/// The retry token of a write. It has more than the version: with another epoch or value, the same
/// version would be a different record, and merging could not tell the two apart.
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

/// The result of a request to the store.
#[derive(Debug)]
pub enum Outcome {
    /// A key was read. A deleted or expired key has no value, but may have a version.
    Read {
        /// The newest version among the replicas asked.
        version: Option<Version>,
        /// The value, if the key is live.
        value: Option<Bytes>,
        /// Its expiry, milliseconds since 1970.
        expires_at_ms: Option<u64>,
        /// Its type, unless it is a string.
        collection: Option<Collection>,
    },
    /// A write is durable on at least W replicas.
    Written {
        /// The version of the write.
        version: Version,
        /// The replicas that have acknowledged it so far.
        acked: u8,
    },
    /// A page of a scan or a listing.
    Page {
        /// Live records in key order.
        records: Vec<Record>,
        /// The next page begins after this key. None at the end of the partition.
        next: Option<Bytes>,
    },
    /// The keys of a partition were counted.
    Count(Census),
    /// The answers to [`StatusPoll::Replicas`], in ring order.
    Replicas(Vec<(NodeId, Holding)>),
    /// The answers to [`StatusPoll::Members`] and [`StatusPoll::Reports`].
    Members(Vec<(NodeId, Described)>),
    /// The answers to [`StatusPoll::Requests`], this node's included.
    Requests(Vec<(NodeId, Vec<TracedRequest>)>),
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
    /// The database is above its size cap; nothing was done.
    #[error("the database is above its size cap: delete data or raise the cap")]
    OverCap,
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
    /// An update may have been carried out, or may yet be. To be certain, read.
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

/// Refuses a key that is empty or too long.
#[inline]
pub fn check_key(key: &Bytes) -> Result<(), RequestError> {
    if key.is_empty() {
        return Err(RequestError::BadRequest("the key is empty".to_owned()));
    }
    if key.len() > KEY_BYTES_MAX {
        let (what, bytes, limit) = ("key", key.len(), KEY_BYTES_MAX);
        return Err(RequestError::TooLarge { what, bytes, limit });
    }
    Ok(())
}
