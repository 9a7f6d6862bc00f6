//! The words of MyDataStore: identifiers, clocks, versions, records, topology and limits.
//!
//! Everything here is a plain value. No file, socket, clock or random number is touched: time and
//! identity are arguments. The other crates build on these types in a straight line (see
//! `ARCHITECTURE.md`), so whatever two of them must agree on, byte for byte, lives here:
//!
//! - [`ids`]: who and where: nodes, incarnations, clusters, epochs, partitions;
//! - [`hlc`]: the hybrid logical clock that stamps writes;
//! - [`record`]: the record, its version, the **merge law**, and its one binary form;
//! - [`lineage`]: what votes have computed from what;
//! - [`changes`]: what a backup reads of a snapshot;
//! - [`slot`]: which slot and partition a key belongs to (Redis Cluster's CRC16);
//! - [`database`]: the numbered databases, as key prefixes;
//! - [`flush`]: the ID and the scope of a flush;
//! - [`topology`]: members, the agreed ring, and the configuration a cluster is born with;
//! - [`quorums`]: N, R and W, as numbers or by region;
//! - [`ring`]: two rings in transition, and which one is written and read in which stage;
//! - [`epochs`]: the floors that tie the order of epochs to that of versions;
//! - [`features`]: what nodes of mixed versions can count on in each other;
//! - [`format`](mod@format): what is said of data that a later version has written;
//! - [`fifo`]: a bounded map that forgets its oldest key first;
//! - [`random`]: a seeded generator, the numbers of which never change;
//! - [`limits`]: every bound that more than one crate respects, with its unit;
//! - [`mutation`]: the switch for planted bugs, which a release build does not have;
//! - `sweep`: how many seeds a test runs. It reads the environment, and only tests have it.

pub mod backup;
pub mod cache;
pub mod census;
pub mod changes;
pub mod database;
pub mod epochs;
pub mod eviction;
pub mod features;
pub mod fifo;
pub mod flush;
pub mod format;
pub mod glob;
pub mod hlc;
pub mod ids;
pub mod limits;
pub mod lineage;
pub mod mutation;
pub mod prefetch;
pub mod quorums;
pub mod random;
pub mod record;
pub mod ring;
pub mod slot;
#[cfg(feature = "mutations")]
pub mod sweep;
pub mod topology;

pub use census::Census;
pub use epochs::EpochFloors;
pub use eviction::EvictionPolicy;
pub use features::FeatureLevel;
pub use fifo::FifoMap;
pub use hlc::{Hlc, HlcClock, HlcError, StampKind};
pub use ids::{ClusterId, Epoch, IncarnationId, NodeId, PartitionId, RequestId, TopologyVersion};
pub use lineage::Descent;
pub use quorums::{Quorum, Quorums, Regions, Replication};
pub use record::{Body, Collection, DecodeError, Digest, Kind, Record, Version};
pub use ring::{Ring, RingStage, RingUse, Rings};
pub use topology::{ClusterConfig, MemberInfo, Topology, TopologyMember};
