//! The feature levels at which the meaning of a command has changed.
//!
//! A node may replay entries that were committed at any level, and must reach the same state as
//! the release that first applied them. So these stay, also below the floor.

use mds_types::FeatureLevel;

/// Users are stored, and a new cluster is in protected mode.
pub const USERS: FeatureLevel = FeatureLevel(2);

/// A keyspace can be closed to clients while data is imported into it.
pub(super) const LOADING: FeatureLevel = FeatureLevel(9);

/// The cluster records its last backup.
pub(super) const BACKUPS: FeatureLevel = FeatureLevel(11);

/// A node can ask for the repair of its damaged store.
pub const SELF_REPAIR: FeatureLevel = FeatureLevel(11);

/// The enabled keyspace events are stored.
pub(super) const CLUSTER_SETTINGS: FeatureLevel = FeatureLevel(13);

/// The cluster records the progress of continuous backups.
pub(super) const FOLLOWERS: FeatureLevel = FeatureLevel(13);

/// Quorums can name regions.
pub const REGIONS: FeatureLevel = FeatureLevel(13);

/// A database can evict only its keys with a TTL.
pub(super) const VOLATILE_EVICTION: FeatureLevel = FeatureLevel(14);

/// The report of a backup replaces one that was taken with a wrong clock.
pub(super) const LINEAGES: FeatureLevel = FeatureLevel(14);

/// A member keeps the region that it has on the ring, whatever its setting says.
pub(super) const FIXED_REGIONS: FeatureLevel = FeatureLevel(14);

/// A member can withdraw its report of damage.
pub(super) const WITHDRAWN_DAMAGE: FeatureLevel = FeatureLevel(15);

/// Ring changes that may have lost records are counted.
pub(super) const LOSSY_CHANGES: FeatureLevel = FeatureLevel(15);

/// The cluster stores its default keyspace and its Redis replicas, and members compare their logs.
pub const SAFE_DEFAULTS: FeatureLevel = FeatureLevel(16);

/// Front-ends answer each other's requests, and a sequencer runs `PUBLISH` and long scripts.
pub const ONE_SERVER: FeatureLevel = FeatureLevel(16);

/// A database can have a size cap, which refuses writes.
pub const SIZE_CAPS: FeatureLevel = FeatureLevel(16);

/// A cluster can have more than 16 databases.
pub const MORE_DATABASES: FeatureLevel = FeatureLevel(16);

/// A ring change can move members to other zones, and depend on the ring's version. A joiner takes
/// over the partitions of a member that goes in the same change.
pub const PLANS: FeatureLevel = FeatureLevel(16);
