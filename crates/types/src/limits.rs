//! Bounds that more than one crate respects, with their units and what happens beyond them.
//!
//! Limits are checked before the first durable byte: what is refused leaves no trace.

/// Keys of 1 to this many bytes are accepted; others are refused as a bad request.
pub const KEY_BYTES_MAX: usize = 32 * 1024;

/// Bound on the value of one record. A database cuts longer values into pages, and the Cluster port
/// refuses them. Configurable downwards.
pub const VALUE_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Bound on a string in pages. It is that of Redis.
pub const STRING_BYTES_MAX: usize = 512 * 1024 * 1024;

/// Bound on an element of a collection in a database. A field counts together with its value, and
/// an entry of a stream with all of its fields.
pub const ELEMENT_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Bound on each of the arguments and the written records of one command in a database.
/// It has room for the longest string, and for the longest element in both trees of a sorted set.
pub const COMMAND_BYTES_MAX: usize = 640 * 1024 * 1024;

/// Bound on the encoded form of one record: key, value and header.
pub const RECORD_BYTES_MAX: usize = KEY_BYTES_MAX + VALUE_BYTES_MAX + 64;

/// Bound on one frame between two nodes; a longer one ends the connection.
pub const FRAME_BYTES_MAX: usize = RECORD_BYTES_MAX + 1024 * 1024;

/// The memory of a script in a database that has a sequencer. It has room for 128 MiB of elements.
pub const DATABASE_SCRIPT_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Slots of the key space, as in Redis Cluster.
pub const SLOT_COUNT: u16 = 16384;

/// Replicas of a partition: 1 to this many.
pub const REPLICAS_MAX: u8 = 9;

/// Regions that hold replicas.
pub const REGIONS_MAX: usize = 7;

/// Bytes of a region's name, as of a Kubernetes label's value.
pub const REGION_BYTES_MAX: usize = 63;

/// Members of a cluster that vote in Raft, at most; the others learn.
pub const VOTERS_MAX: usize = 5;

/// Members of a cluster. Every node knows all of them.
pub const MEMBERS_MAX: usize = 1024;

/// Bytes of a node's name, zone, or any of its addresses in the member list.
pub const MEMBER_TEXT_BYTES_MAX: usize = 128;

/// A write stamped further ahead of this node's clock than this is refused, in microseconds.
pub const CLOCK_SKEW_US_MAX: u64 = 5_000_000;
