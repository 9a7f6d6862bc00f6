//! What nodes can count on in each other while versions of the program are mixed.
//!
//! A cluster is upgraded one node after the other, under load. A message, a status or a format that
//! older versions do not know may only be used when all members know it, and from then on no older
//! version may take part. So each such thing has a level, each version knows all levels up to its
//! own, and the cluster agrees on the level that is in force: see `mds_cluster::state`.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A level of features. All below it are in force with it.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub struct FeatureLevel(pub u32);

impl FeatureLevel {
    /// What the first release could do.
    pub const FIRST: FeatureLevel = FeatureLevel(0);

    /// Votes on keys: replicas promise, a command that reads before it writes is put to one, and a
    /// write is done only where it is the newest. What rests on them came with them: several keys
    /// in one vote, and collections.
    pub const VOTES: FeatureLevel = FeatureLevel(1);

    /// Users with passwords and rules, on which the cluster agrees.
    pub const USERS: FeatureLevel = FeatureLevel(2);

    /// Nodes ask each other how they are, for those who watch the whole cluster through one.
    pub const SURVEYS: FeatureLevel = FeatureLevel(3);

    /// What changes in a long collection may wait beside the links to its pages.
    pub const LATE_CHANGES: FeatureLevel = FeatureLevel::SURVEYS;

    /// Databases may have a bound, and are caches then.
    pub const BOUNDS: FeatureLevel = FeatureLevel(4);

    /// A key's first replica wakes clients who wait also for what the votes of others store.
    pub const WAKING_REPLICAS: FeatureLevel = FeatureLevel::BOUNDS;

    /// Scripts may list keys.
    pub const LISTINGS: FeatureLevel = FeatureLevel::BOUNDS;

    /// What groups of a stream have not acknowledged may lie in pages.
    pub const PENDING_PAGES: FeatureLevel = FeatureLevel(5);

    /// A transaction may say since when a key that it watches is absent.
    pub const WATCHED_ABSENCE: FeatureLevel = FeatureLevel::PENDING_PAGES;

    /// Scripts may answer with the booleans, big numbers and verbatim strings of RESP 3.
    pub const ALL_REPLY_TYPES: FeatureLevel = FeatureLevel::PENDING_PAGES;

    /// A vote can wait until the node of a command's client knows what that will come to.
    pub const CONFIRMED_DRAFTS: FeatureLevel = FeatureLevel::PENDING_PAGES;

    /// Scripts of one pipeline may share a vote.
    pub const SERIES_OF_SCRIPTS: FeatureLevel = FeatureLevel(6);

    /// Expired keys of different slots of a partition may be deleted in one vote.
    pub const EXPIRY_ACROSS_SLOTS: FeatureLevel = FeatureLevel(7);

    /// Replicas compare their records where the epoch index is lost, and the ledger records it.
    pub const FULL_REPAIR: FeatureLevel = FeatureLevel(7);

    /// Hash fields that expire, and the other commands and options that came after Redis 7.2.
    pub const REDIS_7_4: FeatureLevel = FeatureLevel(8);

    /// Nodes tell each other their hot keys, slow commands and clients.
    pub const ACTIVITY_REPORTS: FeatureLevel = FeatureLevel(8);

    /// A keyspace can be closed to clients while data is imported into it.
    pub const LOADING: FeatureLevel = FeatureLevel(9);

    /// Large strings are stored in pages, and small changes of collections write fewer bytes.
    pub const PAGED_STRINGS: FeatureLevel = FeatureLevel(9);

    /// `HSETEX` takes `NX` and `XX`.
    pub const HSETEX_CONDITIONS: FeatureLevel = FeatureLevel(9);

    /// A script can report its calls, for monitors and client-side caching.
    pub const TRACED_SCRIPTS: FeatureLevel = FeatureLevel(9);

    /// A sequencer orders all commands of a database.
    pub const SEQUENCER: FeatureLevel = FeatureLevel(10);

    /// One batch flushes a database, and batches carry the number of its keys.
    pub const FLUSH_MARKS: FeatureLevel = FeatureLevel(11);

    /// Replicas pin a cut for a backup, and the cluster records its last backup.
    pub const BACKUPS: FeatureLevel = FeatureLevel(11);

    /// A node can ask for the repair of its damaged store.
    pub const SELF_REPAIR: FeatureLevel = FeatureLevel(11);

    /// A load into the Cluster port can span the slots of a partition.
    pub const LOADS_ACROSS_SLOTS: FeatureLevel = FeatureLevel(11);

    /// Plain reads and writes travel in batches, and a script's text crosses a link once.
    pub const BATCHED_REQUESTS: FeatureLevel = FeatureLevel(12);

    /// Raft stores which keyspace events are enabled.
    pub const CLUSTER_SETTINGS: FeatureLevel = FeatureLevel(13);

    /// The replicas of a cache tell each other which keys were read.
    pub const SHARED_READS: FeatureLevel = FeatureLevel(13);

    /// Replicas list the keys that have changed since an earlier snapshot.
    pub const DELTAS: FeatureLevel = FeatureLevel(13);

    /// Replicas list keys without values and tombstones, and nodes tell each other their cursors.
    pub const KEY_LISTINGS: FeatureLevel = FeatureLevel(13);

    /// Databases store large elements in overflow pages, and their messages may have up to 1 GiB.
    pub const LARGE_VALUES: FeatureLevel = FeatureLevel(13);

    /// A node withdraws the forwarded wait of a blocked client that has left.
    pub const CANCELLED_WAITS: FeatureLevel = FeatureLevel(13);

    /// The cluster records the progress of continuous backups.
    pub const FOLLOWERS: FeatureLevel = FeatureLevel(13);

    /// Published messages are numbered, and are delivered in causal order.
    pub const NUMBERED_MESSAGES: FeatureLevel = FeatureLevel(13);

    /// A replica near a client proposes for a key, unless other regions use that too.
    pub const NEAREST_PROPOSER: FeatureLevel = FeatureLevel(13);

    /// Pongs carry the distances of the other members, and a sequencer moves by them.
    pub const SHARED_DISTANCES: FeatureLevel = FeatureLevel(13);

    /// A load can close only the keys with certain prefixes.
    pub const LOAD_PREFIXES: FeatureLevel = FeatureLevel(13);

    /// Replicas are placed by region, and one replica of a distant region relays a write.
    pub const REGIONS: FeatureLevel = FeatureLevel(13);

    /// A replica that has missed batches of a database fetches them, and merges them in order.
    pub const ORDERED_CATCH_UP: FeatureLevel = FeatureLevel(14);

    /// The version of a plain write differs from that of a Paxos result in its counter.
    pub const MARKED_WRITES: FeatureLevel = FeatureLevel(14);

    /// A hash of up to 512 fields can have pages and keep the order of its fields.
    pub const ORDERED_HASHES: FeatureLevel = FeatureLevel(14);

    /// A database can evict only its keys with a TTL.
    pub const VOLATILE_EVICTION: FeatureLevel = FeatureLevel(14);

    /// ACL rules can name commands and categories of Redis 8 that do not exist here.
    pub const ABSENT_ACL_NAMES: FeatureLevel = FeatureLevel(14);

    /// Backups have format 3, which records their order and their outages.
    pub const LINEAGES: FeatureLevel = FeatureLevel(14);

    /// An import or a restore can flush a database that it has closed.
    pub const LOAD_FLUSH: FeatureLevel = FeatureLevel(14);

    /// Snapshots include the databases that a handover to Redis has closed.
    pub const HANDOVER: FeatureLevel = FeatureLevel(14);

    /// A member keeps the region that it has on the ring, whatever its setting says.
    pub const FIXED_REGIONS: FeatureLevel = FeatureLevel(14);

    /// Sequencers stay in the primary region, and every leader gives it the majority of the voters.
    pub const PRIMARY_REGION: FeatureLevel = FeatureLevel(14);

    /// The blocked clients of a database wait at its sequencer.
    pub const WAITS_AT_SEQUENCER: FeatureLevel = FeatureLevel(14);

    /// All acceptors restore the write intent that an aborted one has replaced.
    pub const RESTORED_INTENTS: FeatureLevel = FeatureLevel(14);

    /// JSON documents, search indexes, and replies whose structure depends on the protocol.
    pub const JSON_AND_SEARCH: FeatureLevel = FeatureLevel(14);

    /// The commands of a pipeline's batch without scripts share no limit.
    pub const JOINED_WRITES: FeatureLevel = FeatureLevel(14);

    /// The engine holds compressed values, and converts its older files.
    pub const COMPRESSED_VALUES: FeatureLevel = FeatureLevel(15);

    /// Backups have format 4, whose blocks are compressed with Zstandard.
    pub const ZSTD_BACKUPS: FeatureLevel = FeatureLevel(15);

    /// Copies have a window of pages in their stored form, and the ledger has checkpoints.
    pub const BULK_COPIES: FeatureLevel = FeatureLevel(15);

    /// Control messages that hold the cluster's state travel in pieces.
    pub const STATE_IN_PIECES: FeatureLevel = FeatureLevel(15);

    /// The 8-bit code of a vector lists its largest components separately.
    pub const VECTOR_OUTLIERS: FeatureLevel = FeatureLevel(15);

    /// An indexed field with too many values for the free memory gets one posting for all.
    pub const WIDE_FIELDS: FeatureLevel = FeatureLevel(15);

    /// `FT.INFO` has `cursor_stats`, by which an import of 0.5.0 recognises RediSearch.
    pub const CURSOR_STATS: FeatureLevel = FeatureLevel(15);

    /// A reply of a sequencer may be longer than a command, and its message longer than 1 GiB.
    pub const LONG_REPLIES: FeatureLevel = FeatureLevel(15);

    /// Transactions and scripts can flush their database, and one batch can flush and write.
    pub const RELOADS: FeatureLevel = FeatureLevel(15);

    /// Batches and backups record the ID and the scope of the last flush.
    pub const FLUSH_IDS: FeatureLevel = FeatureLevel(15);

    /// `SCAN` in a script returns pages, and the cursors of collections have ten digits.
    pub const SCRIPT_SCANS: FeatureLevel = FeatureLevel(15);

    /// A heartbeat for client caches carries the sender's last batches.
    pub const WITNESSED_CHANGES: FeatureLevel = FeatureLevel(15);

    /// Every node keeps a history of its Redis replicas, and answers the question for it.
    pub const REPLICA_HISTORIES: FeatureLevel = FeatureLevel(15);

    /// A snapshot names the replicas of each partition, so that a backup's marks outlast a ring
    /// change. The cluster's state counts the lossy changes, which they do not outlast.
    pub const NAMED_REPLICAS: FeatureLevel = FeatureLevel(15);

    /// What this version knows.
    pub const KNOWN: FeatureLevel = FeatureLevel(15);
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
