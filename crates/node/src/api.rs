//! What a front-end (RESP, HTTP, a test, the simulator) asks of the database, and what it hears.
//!
//! A front-end hands a [`Request`] with a [`Tag`] to a [`Submit`] and gets the tag back with the
//! answer, perhaps at once, perhaps after a few turns. Nothing blocks, nothing is allocated per
//! request beyond its own bytes, and the order of answers is free: a front-end that must answer in
//! order (RESP) keeps ordered slots of its own.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use mds_commands::{Audience, PageCache, Reply};
use mds_exec::Program;
use mds_protocol::Placement;
use mds_types::limits::VALUE_BYTES_MAX;
use mds_types::{Census, Collection, NodeId, PartitionId, Record, Version};

use crate::listing::KeyListing;
use crate::snapshot::{SnapshotOp, SnapshotOutcome};
use crate::wire::{Publish, TracedRequest};

pub use mds_commands::{Awaited, Change, Events};
pub use mds_dynamo::api::{
    Described, FRONT_HTTP, FRONT_RESP, Holding, MachineTime, Now, RequestError, RequestOptions,
    Stamp, StatusPoll, Tag,
};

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
    /// Consecutive commands of a Redis client, for the sequencer of a database. Each has its own
    /// result. Unlike other requests, it may get several answers, all [`Outcome::Pipeline`].
    Pipeline {
        /// The database of all keys.
        database: u8,
        /// At least one. They take effect in this order.
        ops: Vec<PipelinedOp>,
    },
    /// Wait until a command may have left something at one of these keys, or until the timeout. The
    /// blocked client then runs its command again.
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
    /// Delete all keys of a database in one step.
    Flush {
        /// The database.
        database: u8,
        /// The ID of the `FLUSHALL` that it belongs to.
        flushall: Option<u64>,
    },
    /// The number of keys in a database, as its sequencer counts them. The reply is nil while that
    /// number is unknown.
    Size {
        /// The database.
        database: u8,
    },
    /// Inspect the cluster. It needs no quorum, repairs nothing, and is not counted as a request.
    StatusPoll(StatusPoll),
    /// Take, read or release a snapshot, for a backup. It is not counted as a request.
    Snapshot(Box<SnapshotOp>),
}

impl Op {
    /// The flush of only this database.
    pub const fn flush(database: u8) -> Op {
        Op::Flush {
            database,
            flushall: None,
        }
    }
}

/// A command of an [`Op::Pipeline`].
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct PipelinedOp {
    /// A `Get`, a `Put` or an `Update`.
    pub op: Op,
    /// See [`RequestOptions::is_read_command`].
    pub is_read_command: bool,
    /// See [`RequestOptions::has_ttl`].
    pub has_ttl: bool,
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
    /// Answer to some commands of a `Pipeline`. Such parts may arrive in any order.
    Pipeline {
        /// The index of the first of them.
        first: usize,
        /// The results of that command and the following ones.
        results: Vec<Result<Outcome, RequestError>>,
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
    /// Answer to a poll of replicas: each of them, the first one first.
    Replicas(Vec<(NodeId, Holding)>),
    /// Answer to a poll of members: each other one.
    Members(Vec<(NodeId, Described)>),
    /// Answer to a poll of requests: those of each member, this node among them.
    Requests(Vec<(NodeId, Vec<TracedRequest>)>),
    /// Answer to `Snapshot`.
    Snapshot(Box<SnapshotOutcome>),
}

impl From<mds_dynamo::api::Outcome> for Outcome {
    #[inline]
    fn from(outcome: mds_dynamo::api::Outcome) -> Outcome {
        use mds_dynamo::api::Outcome as Store;
        match outcome {
            Store::Read {
                version,
                value,
                expires_at_ms,
                collection,
            } => Outcome::Read {
                version,
                value,
                expires_at_ms,
                collection,
            },
            Store::Written { version, acked } => Outcome::Written { version, acked },
            Store::Page { records, next } => Outcome::Page { records, next },
            Store::Count(count) => Outcome::Count(count),
            Store::Replicas(replicas) => Outcome::Replicas(replicas),
            Store::Members(members) => Outcome::Members(members),
            Store::Requests(requests) => Outcome::Requests(requests),
        }
    }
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

    /// Adds requests.
    pub fn add(&mut self, more: Load) {
        self.requests += more.requests;
        self.bytes += more.bytes;
    }

    /// Removes requests that were added.
    pub fn remove(&mut self, added: Load) {
        self.requests -= added.requests;
        self.bytes -= added.bytes;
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

/// What a front-end provides for the scripts that this node runs as a sequencer.
#[derive(Clone, Debug)]
pub struct ScriptSettings {
    /// It counts the receivers of `PUBLISH`.
    pub audience: Option<Arc<dyn Audience>>,
    /// The time of one script.
    pub time_max: Duration,
}

impl Default for ScriptSettings {
    fn default() -> ScriptSettings {
        ScriptSettings {
            audience: None,
            time_max: mds_exec::DATABASE_TIME_MIN,
        }
    }
}

/// Where requests go: the coordinator of this node, or a test's stand-in.
pub trait Submit {
    /// Takes a request. Its answer comes back through the completions, never from inside this call.
    fn submit(&mut self, now: Now, request: Request, tag: Tag);

    /// A front-end that has at most twice this much in flight is not refused for its own load, nor
    /// for that of the same front-end on other nodes.
    fn capacity(&self) -> Load {
        Load::MAX
    }

    /// The time in which a front-end's [measured windows](crate::Window) should be acknowledged.
    /// None: the rate limits nothing.
    fn latency_target_ns(&self) -> Option<u64> {
        None
    }

    /// Whether the links have room for a published message. If not, the node calls
    /// [`Driver::resume_publishers`](crate::Driver::resume_publishers) once they have.
    fn may_publish(&mut self, _now: Now) -> bool {
        true
    }

    /// Why no key of a database, or without one of the Cluster port, is served yet.
    fn reason_to_wait(&self, _database: Option<u8>) -> Option<RequestError> {
        None
    }

    /// Ends an [`Op::Await`] whose client waits no longer. It is still answered, once.
    fn cancel_wait(&mut self, now: Now, tag: Tag) {
        let _ = (now, tag);
    }

    /// What this node knows of the cluster now.
    fn view(&self) -> &Arc<mds_cluster::ClusterView>;

    /// Where each partition lives in the present ring: within this node's region, if that has
    /// replicas.
    fn ring(&self) -> Arc<Placement>;

    /// Publishes a message on all nodes. True if the caller has to deliver it to the subscribers of
    /// this node now. Otherwise it comes back later, behind the messages that precede it.
    fn publish(&mut self, now: Now, message: Publish) -> bool {
        drop((now, message));
        true
    }

    /// Replaces the settings for scripts.
    fn configure_scripts(&mut self, settings: ScriptSettings) {
        drop(settings);
    }

    /// Pages of long collections that this node has at hand.
    fn pages(&self) -> Option<&PageCache> {
        None
    }

    /// The longest value that a write may have.
    fn value_bytes_max(&self) -> usize {
        VALUE_BYTES_MAX
    }

    /// False if this node refuses the commands of the Cluster port that need Paxos.
    fn has_paxos(&self) -> bool {
        true
    }

    /// Whether this node's disk has room for new data.
    fn can_store(&self) -> bool {
        true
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

    /// The measured round trip to a node. Zero if it is near, or was never reached.
    fn distance(&self, _node: NodeId) -> Duration {
        Duration::ZERO
    }

    /// Whether this node has announced a graceful stop. It answers until then.
    fn is_leaving(&self) -> bool {
        false
    }
}
