//! What nodes say to each other to serve requests, and to know how the others are.

use bytes::Bytes;

use super::{Moments, Seen};

/// Why a replica writes this record: for its statistics, and for what it must refuse later.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ::prost::Enumeration)]
#[repr(i32)]
pub enum Purpose {
    /// A client's write, now.
    Write = 0,
    /// A coordinator saw that this replica is behind.
    Repair = 1,
    /// A write that this replica missed, kept for it by a coordinator.
    Hint = 2,
}

/// How a replica answered.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ::prost::Enumeration)]
#[repr(i32)]
pub enum Status {
    /// Done: durable, or answered.
    Ok = 0,
    /// The replica has too much to do; nothing was done.
    Overloaded = 1,
    /// The node does not hold this partition, by its own topology; nothing was done.
    NotReplica = 2,
    /// The node is not serving (joining, refused, shutting down); nothing was done.
    NotServing = 3,
    /// The version lies too far in the future of the replica's clock; nothing was done.
    ClockSkew = 4,
    /// The replica's store failed. Whether the write was applied is not known.
    StorageFailed = 5,
    /// The request makes no sense to this replica, or is a hint that it can never take; nothing was
    /// done.
    Malformed = 6,
    /// The record's epoch is closed here: no client's write of it is taken any more; nothing was
    /// done.
    EpochClosed = 7,
    /// The record's epoch is settled here, and that version is not part of it; nothing was done,
    /// and never will be.
    Settled = 8,
    /// The sender's ring is too old; nothing was done.
    StaleTopology = 9,
    /// A round on the key keeps it out: nothing was done, and never will be.
    Outvoted = 10,
}

impl Status {
    /// Whether this answer proves that the request left no trace.
    pub fn is_definite_refusal(self) -> bool {
        !matches!(self, Status::Ok | Status::StorageFailed)
    }
}

/// Store this record.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Put {
    /// The asker's number.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// Topology version it was routed by.
    #[prost(uint64, tag = "2")]
    pub topology: u64,
    /// Milliseconds left for it.
    #[prost(uint32, tag = "3")]
    pub timeout_ms: u32,
    /// A [`Purpose`].
    #[prost(enumeration = "Purpose", tag = "4")]
    pub purpose: i32,
    /// The record, in its binary form.
    #[prost(bytes = "bytes", tag = "5")]
    pub record: Bytes,
    /// The request is traced, so the reply says when the replica handled it.
    #[prost(bool, tag = "6")]
    pub is_traced: bool,
}

/// A [`Put`] for several replicas of another region, on its way to the first of them or from there
/// to another. Each replica answers the coordinator itself.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Relay {
    /// None if the coordinator only says which of its starts has dialled this link.
    #[prost(message, optional, tag = "1")]
    pub put: Option<Put>,
    /// The coordinator's start number.
    #[prost(uint64, tag = "2")]
    pub boot: u64,
    /// The replicas to pass it on to.
    #[prost(fixed64, repeated, tag = "3")]
    pub targets: Vec<u64>,
    /// The coordinator. Zero if that is the sender.
    #[prost(fixed64, tag = "4")]
    pub origin: u64,
}

/// Answer to [`Put`]: the record, or something newer, is durable here.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct PutReply {
    /// The asker's number.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// A [`Status`].
    #[prost(enumeration = "Status", tag = "2")]
    pub status: i32,
    /// The stamp of what is here, if that is newer than the record, which was not kept then; else
    /// zero.
    #[prost(uint64, tag = "3")]
    pub newer: u64,
    /// If it is preempted: this replica certainly never had the record.
    #[prost(bool, tag = "4")]
    pub never: bool,
    /// If that is traced.
    #[prost(message, optional, tag = "5")]
    pub moments: Option<Moments>,
}

/// What do you have for this key?
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Get {
    /// The asker's number.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// Topology version it was routed by.
    #[prost(uint64, tag = "2")]
    pub topology: u64,
    /// Milliseconds left for it.
    #[prost(uint32, tag = "3")]
    pub timeout_ms: u32,
    /// The key.
    #[prost(bytes = "bytes", tag = "4")]
    pub key: Bytes,
    /// The request is traced, so the reply says when the replica handled it.
    #[prost(bool, tag = "5")]
    pub is_traced: bool,
}

/// Answer to [`Get`].
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct GetReply {
    /// The asker's number.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// A [`Status`].
    #[prost(enumeration = "Status", tag = "2")]
    pub status: i32,
    /// The record; absent if this replica has none. Tombstones are records.
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub record: Option<Bytes>,
    /// The watermark of the key's partition here: of the epochs up to it this replica lacks
    /// nothing, so what it does not show of them was deleted or superseded.
    #[prost(uint64, tag = "4")]
    pub settled: u64,
    /// The record may be half of what a round on several keys has stored: it must not be passed on.
    #[prost(bool, tag = "5")]
    pub is_tied: bool,
    /// If that is traced.
    #[prost(message, optional, tag = "6")]
    pub moments: Option<Moments>,
    /// Only the sequencer of the key's database knows whether the record is current.
    #[prost(bool, tag = "7")]
    pub is_pending: bool,
    /// The timestamp of the last flush of the key's database.
    #[prost(uint64, tag = "8")]
    pub flushed: u64,
}

/// A page of a partition, or its count.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Scan {
    /// The asker's number.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// Topology version it was routed by.
    #[prost(uint64, tag = "2")]
    pub topology: u64,
    /// Milliseconds left for it.
    #[prost(uint32, tag = "3")]
    pub timeout_ms: u32,
    /// The partition.
    #[prost(uint32, tag = "4")]
    pub partition: u32,
    /// Only keys after this one; if they are counted, only those that begin so.
    #[prost(bytes = "bytes", optional, tag = "5")]
    pub after: Option<Bytes>,
    /// Records at most. Zero asks for the count of the whole partition instead.
    #[prost(uint32, tag = "6")]
    pub limit: u32,
    /// Asks for headers instead of records.
    #[prost(message, optional, boxed, tag = "7")]
    pub selection: Option<Box<KeySelection>>,
}

/// The keys of which a [`Scan`] wants the headers: by default the live ones.
#[derive(Clone, PartialEq, Eq, ::prost::Message)]
pub struct KeySelection {
    /// Only keys that begin with these bytes.
    #[prost(bytes = "bytes", tag = "1")]
    pub prefix: Bytes,
    /// Only keys of this database. Absent: only those of the Cluster port.
    #[prost(uint32, optional, tag = "2")]
    pub database: Option<u32>,
    /// If there are any: exactly these keys, tombstones included.
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub named: Vec<Bytes>,
    /// Unless it is zero: no keys, and the page ends at the key with this hash at the latest.
    #[prost(fixed64, tag = "4")]
    pub cursor_hash: u64,
    /// The bits of that hash.
    #[prost(uint32, tag = "5")]
    pub hash_bits: u32,
    /// Unless it is empty, the replica may leave out keys whose names do not match this pattern.
    #[prost(bytes = "bytes", tag = "6")]
    pub pattern: Bytes,
}

/// Answer to [`Scan`].
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct ScanReply {
    /// The asker's number.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// A [`Status`].
    #[prost(enumeration = "Status", tag = "2")]
    pub status: i32,
    /// Records in key order, tombstones included.
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub records: Vec<Bytes>,
    /// Whether keys may follow after the last one.
    #[prost(bool, tag = "4")]
    pub more: bool,
    /// Live records, if the count was asked for.
    #[prost(uint64, tag = "5")]
    pub count: u64,
    /// The epoch up to which the replica had settled the partition before it read the page.
    #[prost(uint64, tag = "6")]
    pub settled: u64,
    /// Those of the counted records that expire.
    #[prost(uint64, tag = "7")]
    pub expiring: u64,
    /// Milliseconds that are left to them, all together.
    #[prost(uint64, tag = "8")]
    pub left_ms: u64,
    /// For each database in the partition, by its number: the timestamp of its last flush.
    #[prost(uint64, repeated, tag = "9")]
    pub flushes: Vec<u64>,
    /// The key after which more may follow, if that is not the key of the last record.
    #[prost(bytes = "bytes", optional, tag = "10")]
    pub end: Option<Bytes>,
}

/// Asks for the key of a `SCAN` cursor that the receiver may have issued.
#[derive(Clone, Copy, PartialEq, ::prost::Message)]
pub struct FindCursor {
    /// The asker's number.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The key's partition.
    #[prost(uint32, tag = "2")]
    pub partition: u32,
    /// The key's database. Absent for a key of the Cluster port.
    #[prost(uint32, optional, tag = "3")]
    pub database: Option<u32>,
    /// The key's hash.
    #[prost(fixed64, tag = "4")]
    pub hash: u64,
}

/// Answer to [`FindCursor`].
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct CursorKey {
    /// The asker's number.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The stored key. Absent if this node does not know the cursor.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub key: Option<Bytes>,
}

/// Are you there? Answered by the core itself, without the store: it tells a slow disk from a dead
/// or stopped process.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Ping {
    /// The asker's number: when it asked, by its monotonic clock.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// It tests whether large packets pass. The pong repeats it; older nodes ignore it.
    #[prost(bytes = "bytes", tag = "2")]
    pub padding: Bytes,
}

/// Answer to [`Ping`]; also sent unasked, with number 0, when a node has something new to say of
/// itself.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Pong {
    /// The asker's number.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The epoch that the answering node is in; 0 if it does not say.
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
    /// Clients should rather be sent to others.
    #[prost(bool, tag = "3")]
    pub is_unfit: bool,
    /// Its physical clock, microseconds since 1970; 0 if it does not say.
    #[prost(uint64, tag = "4")]
    pub clock_us: u64,
    /// The greatest stamp that it has given out, taken in or found in its store.
    #[prost(uint64, tag = "5")]
    pub hybrid: u64,
    /// The time that it stamps by, microseconds since 1970, if that is ahead of physical time;
    /// else 0.
    #[prost(uint64, tag = "6")]
    pub stamping_us: u64,
    /// How much of its disk reserve it has used: 0 for none, or if it does not say; up to 3.
    #[prost(uint32, tag = "7")]
    pub disk_level: u32,
    /// Its garbage collection is behind: replies to writes in its partitions should wait this long.
    #[prost(uint32, tag = "8")]
    pub reply_delay_us: u32,
    /// The latest epoch that it has durably closed; 0 if it does not say.
    #[prost(uint64, tag = "9")]
    pub closed_epoch: u64,
    /// It has hints to deliver to the receiver.
    #[prost(bool, tag = "15")]
    pub has_hints: bool,
    /// How it completes its work: 0 promptly, or if it does not say; 1 with a recent delay;
    /// 2 slowly; 3 it is not ready.
    #[prost(uint32, tag = "20")]
    pub state: u32,
    /// The members that it cannot reach.
    #[prost(uint64, repeated, tag = "21")]
    pub unreachable: Vec<u64>,
    /// The largest batch of a sequencer that it has memory for, if it has a limit.
    #[prost(uint64, optional, tag = "22")]
    pub batch_bytes_max: Option<u64>,
    /// The members that are distant from it. On a LAN there are none.
    #[prost(message, repeated, tag = "30")]
    pub distances: Vec<Distance>,
    /// The databases with a size limit of which it has missed batches, one bit for each.
    #[prost(uint32, tag = "40")]
    pub cache_gaps: u32,
    /// The numbers of those from 16 on.
    #[prost(bytes = "vec", tag = "41")]
    pub other_cache_gaps: Vec<u8>,
    /// The padding of the ping.
    #[prost(bytes = "bytes", tag = "50")]
    pub padding: Bytes,
    /// The members whose answers to it have begun to stall often.
    #[prost(uint64, repeated, tag = "51")]
    pub unstable: Vec<u64>,
    /// The members whose answers to it have gone on stalling for seconds.
    #[prost(uint64, repeated, tag = "52")]
    pub chronic: Vec<u64>,
    /// It is sent unasked to show that the receiver's bytes are arriving.
    #[prost(bool, tag = "53")]
    pub is_receiving: bool,
    /// Its messages wait in the queue of a link.
    #[prost(bool, tag = "54")]
    pub is_congested: bool,
}

/// The round trip from the sender of a [`Pong`] to another member.
#[derive(Clone, Copy, PartialEq, Eq, ::prost::Message)]
pub struct Distance {
    /// That member.
    #[prost(uint64, tag = "1")]
    pub node: u64,
    /// In microseconds.
    #[prost(uint32, tag = "2")]
    pub us: u32,
}

/// Hand a message to the clients of yours that listen. It has no answer.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Publish {
    /// Where it is published.
    #[prost(bytes = "bytes", tag = "1")]
    pub channel: Bytes,
    /// What is said.
    #[prost(bytes = "bytes", tag = "2")]
    pub message: Bytes,
    /// Only for those that listen to this as a sharded channel.
    #[prost(bool, tag = "3")]
    pub is_sharded: bool,
}

/// A client has chosen what is told of changes of keys. It has no answer.
#[derive(Clone, Copy, PartialEq, ::prost::Message)]
pub struct Telling {
    /// Which changes, and where: the keyspace events as bits.
    #[prost(uint32, tag = "1")]
    pub events: u32,
    /// When that was chosen, microseconds since 1970: the latest choice holds.
    #[prost(uint64, tag = "2")]
    pub since_us: u64,
}

/// What the front-end of a node tells those of the others. Any answer is news too.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct News {
    /// What was told of listeners before holds no more.
    #[prost(bool, tag = "1")]
    pub begins: bool,
    /// How many listen to these from now on.
    #[prost(message, repeated, tag = "2")]
    pub listeners: Vec<Listeners>,
    /// All scripts are to be forgotten.
    #[prost(bool, tag = "3")]
    pub forgets_scripts: bool,
    /// The texts of scripts that were loaded.
    #[prost(bytes = "bytes", repeated, tag = "4")]
    pub scripts: Vec<Bytes>,
    /// The latest `CLIENT PAUSE` or `UNPAUSE`.
    #[prost(message, optional, tag = "5")]
    pub pause: Option<Pause>,
    /// `host:port` of the sender's single-Redis port. Empty if it is not told.
    #[prost(string, tag = "6")]
    pub single_addr: String,
    /// Master names that Sentinel clients have asked about.
    #[prost(string, repeated, tag = "7")]
    pub master_names: Vec<String>,
    /// Hosts from which the slot map was requested.
    #[prost(string, repeated, tag = "8")]
    pub cluster_hosts: Vec<String>,
    /// The sender's latest link to a Redis replica.
    #[prost(message, optional, tag = "9")]
    pub replica_link: Option<ReplicaLink>,
    /// A client of the sender waits for the offset of the receiver's link.
    #[prost(message, optional, tag = "10")]
    pub offset_question: Option<OffsetQuestion>,
    /// The offset in `replica_link` includes every write from before these questions.
    #[prost(message, repeated, tag = "11")]
    pub offset_answers: Vec<OffsetQuestion>,
    /// `ip:port` at which the sender's Sentinel port listens. Empty if it is not told.
    #[prost(string, tag = "12")]
    pub sentinel_addr: String,
    /// The replication IDs and the addresses of the links that the sender, or a node before it, has
    /// seen online.
    #[prost(string, repeated, tag = "13")]
    pub witnessed_links: Vec<String>,
    /// `ip:port` at which the sender's replica port listens. Empty if it is not told.
    #[prost(string, tag = "14")]
    pub replica_addr: String,
    /// The only node that gets this message. `None`: all do.
    #[prost(fixed64, optional, tag = "15")]
    pub to: Option<u64>,
    /// It is answered once all earlier news of the sender has taken effect.
    #[prost(message, optional, boxed, tag = "16")]
    pub request: Option<Box<FrontRequest>>,
    /// The answer to the receiver's `request`.
    #[prost(message, optional, tag = "17")]
    pub reply: Option<FrontReply>,
    /// For a client of the receiver, to which a client of the sender redirects.
    #[prost(message, optional, boxed, tag = "18")]
    pub invalidation: Option<Box<Invalidation>>,
    /// The ID of the client that an `invalidation` was for, if that is not connected.
    #[prost(uint64, optional, tag = "19")]
    pub missing_client: Option<u64>,
    /// The sender is stopping, and has acknowledged its last write.
    #[prost(bool, tag = "20")]
    pub has_no_clients: bool,
}

/// What a [`FrontRequest`] asks for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
pub enum FrontRequestKind {
    /// Only a reply.
    Sync = 0,
    /// The words are a `CLIENT LIST`.
    ListClients = 1,
    /// The words are a `CLIENT KILL`.
    KillClients = 2,
    /// The words are a `CLIENT UNBLOCK`.
    UnblockClient = 3,
    /// The sender will have invalidations for the client whose ID is the number.
    Redirect = 4,
    /// The function libraries have changed.
    DropLibraries = 5,
    /// The number is the new `busy-reply-threshold`.
    SetScriptTime = 6,
}

/// What the front-end of a node asks those of all others, from feature level 16 on.
#[derive(Clone, PartialEq, Eq, ::prost::Message)]
pub struct FrontRequest {
    /// It ascends with the requests of the sender, also across restarts.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// What it asks for.
    #[prost(enumeration = "FrontRequestKind", tag = "2")]
    pub kind: i32,
    /// See the kind.
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub words: Vec<Bytes>,
    /// See the kind.
    #[prost(uint64, tag = "4")]
    pub number: u64,
}

/// One node's part of the result of a [`FrontRequest`].
#[derive(Clone, PartialEq, Eq, ::prost::Message)]
pub struct FrontReply {
    /// The ID of the request.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The clients that it has found.
    #[prost(uint64, tag = "2")]
    pub clients: u64,
    /// Their lines of `CLIENT LIST`.
    #[prost(string, tag = "3")]
    pub lines: String,
}

/// Keys that a client must drop from its cache.
#[derive(Clone, PartialEq, Eq, ::prost::Message)]
pub struct Invalidation {
    /// The ID of the client.
    #[prost(uint64, tag = "1")]
    pub client: u64,
    /// As it names them. Empty: all keys.
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub keys: Vec<Bytes>,
}

/// The link of a Redis or Valkey that follows the cluster as a replica.
#[derive(Clone, PartialEq, Eq, ::prost::Message)]
pub struct ReplicaLink {
    /// The replication ID of its stream.
    #[prost(string, tag = "1")]
    pub id: String,
    /// The address from which the replica has connected.
    #[prost(string, tag = "2")]
    pub host: String,
    /// The port at which the replica serves its own clients.
    #[prost(uint32, tag = "3")]
    pub port: u32,
    /// Whether the replica has loaded its copy.
    #[prost(bool, tag = "4")]
    pub is_online: bool,
    /// Whether the connection is closed.
    #[prost(bool, tag = "5")]
    pub has_ended: bool,
    /// The end of the stream.
    #[prost(uint64, tag = "6")]
    pub offset: u64,
    /// The offset that the replica has reported last.
    #[prost(uint64, tag = "7")]
    pub acknowledged: u64,
    /// The age of the newest snapshot that it has.
    #[prost(uint64, tag = "8")]
    pub lag_ms: u64,
}

/// Identifies a question for the offset of a [`ReplicaLink`].
#[derive(Clone, Copy, PartialEq, Eq, ::prost::Message)]
pub struct OffsetQuestion {
    /// The node that asks.
    #[prost(fixed64, tag = "1")]
    pub node: u64,
    /// It ascends with the questions of that node.
    #[prost(uint64, tag = "2")]
    pub number: u64,
}

/// A subscription to changed keys, or a report of them. It has no answer.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Changes {
    /// The sender wants reports.
    #[prost(bool, tag = "1")]
    pub subscribes: bool,
    /// The number of this report, one above the previous one. None: it is no report.
    #[prost(fixed64, optional, tag = "2")]
    pub sequence: Option<u64>,
    /// The keys whose writes the sender has completed since its previous report.
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub keys: Vec<Bytes>,
    /// Only in a report without keys.
    #[prost(message, optional, tag = "4")]
    pub last_batches: Option<LastBatches>,
}

/// The last batch that a node has accepted in each database.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct LastBatches {
    /// The node's version of the rings.
    #[prost(uint64, tag = "1")]
    pub topology: u64,
    /// By the number of the database.
    #[prost(message, repeated, tag = "2")]
    pub databases: Vec<LastBatch>,
}

/// One of the [`LastBatches`].
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct LastBatch {
    /// The ballot under which it was accepted. None: the node has accepted no batch.
    #[prost(message, optional, tag = "1")]
    pub ballot: Option<Seen>,
    /// Its number.
    #[prost(uint64, tag = "2")]
    pub number: u64,
    /// It changes keys, and the node does not know whether it is committed.
    #[prost(bool, tag = "3")]
    pub is_pending: bool,
    /// It was made under an earlier ballot.
    #[prost(bool, tag = "4")]
    pub is_proposed_again: bool,
}

/// Keys of a cache that the sender has read for clients.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct KeysRead {
    /// The xxh3-64 of each stored key.
    #[prost(fixed64, repeated, tag = "1")]
    pub hashes: Vec<u64>,
}

/// A pause of Redis clients.
#[derive(Clone, Copy, PartialEq, ::prost::Message)]
pub struct Pause {
    /// When a client asked for it, microseconds since 1970. The latest one holds.
    #[prost(uint64, tag = "1")]
    pub changed_us: u64,
    /// Its remaining time. 0: it is over.
    #[prost(uint64, tag = "2")]
    pub left_ms: u64,
    /// Whether reads wait too.
    #[prost(bool, tag = "3")]
    pub is_all: bool,
}

/// The clients of a node that listen to one name.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Listeners {
    /// 0: it is a channel; 1: a pattern; 2: a sharded channel.
    #[prost(uint32, tag = "1")]
    pub way: u32,
    /// The name.
    #[prost(bytes = "bytes", tag = "2")]
    pub name: Bytes,
    /// How many they are.
    #[prost(uint32, tag = "3")]
    pub count: u32,
}

/// How are you? What the answer says is between the front-ends of the two nodes.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Describe {
    /// The asker's number.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The mark of the description that the asker has; 0: it has none.
    #[prost(fixed64, tag = "2")]
    pub known: u64,
    /// Which report is wanted; empty for the node's status.
    #[prost(bytes = "bytes", tag = "3")]
    pub question: Bytes,
}

/// Answer to [`Describe`].
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Description {
    /// The asker's number.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// Names this description among all of this node's.
    #[prost(fixed64, tag = "2")]
    pub mark: u64,
    /// What it says; absent if the asker has it.
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub text: Option<Bytes>,
}
