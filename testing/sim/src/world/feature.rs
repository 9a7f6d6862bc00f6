//! The features and kinds of fault that a run may have, and sets of them.

use std::fmt;
use std::str::FromStr;

/// Each row has a feature's name, its chance in percent, and the counters that prove that a run
/// really had it.
macro_rules! features {
    ($($(#[$doc:meta])* $feature:ident: $name:literal, $percent:literal, $evidence:expr;)*) => {
        /// A feature of the product, or a kind of fault, that a seed switches on or off.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum Feature {
            $($(#[$doc])* $feature,)*
        }

        impl Feature {
            /// All features, in the order of their declaration.
            pub const ALL: &[Feature] = &[$(Feature::$feature),*];

            /// Its name on the command line.
            pub fn name(self) -> &'static str {
                match self {
                    $(Feature::$feature => $name,)*
                }
            }

            /// The chance that a seed switches it on, unless an exclusion forbids that.
            pub(crate) fn percent(self) -> u64 {
                match self {
                    $(Feature::$feature => $percent,)*
                }
            }

            pub(crate) fn evidence(self) -> &'static [&'static str] {
                match self {
                    $(Feature::$feature => &$evidence,)*
                }
            }
        }
    };
}

features! {
    /// The cluster begins with one node. Without this and the next two, it has three, and N is 3.
    OneNode: "one-node", 20, ["cluster of one node"];
    /// Several nodes have an N of 1 or 2.
    FewReplicas: "few-replicas", 20, ["several nodes with N below 3"];
    /// The cluster begins with four or more nodes.
    ManyNodes: "many-nodes", 30, ["cluster of four or more nodes"];
    /// The nodes are in two or three distant regions.
    Regions: "regions", 20, ["two regions", "three regions"];
    /// An administrator adds and removes nodes or regions, changes N, and aborts changes.
    RingChanges: "ring-changes", 35, ["ring changed", "change aborted"];
    /// The Raft leader adds, replaces and removes nodes.
    AutoRing: "auto-ring", 15,
        ["node joined automatically", "node replaced automatically", "absent node removed"];
    /// The nodes differ in `value_bytes_max` and `memory_max`.
    UnequalLimits: "unequal-limits", 20, ["nodes with different limits"];

    /// Redis clients use the databases.
    SinglePort: "single-port", 60, ["single port serializable"];
    /// Redis clients use the Cluster port.
    ClusterPort: "cluster-port", 60, ["Cluster port serializable"];
    /// Further clients choose R and W for each request, down to 1 or `local`.
    WeakQuorums: "weak-quorums", 30, ["weak write acknowledged"];
    /// Keys expire during the run.
    Expiry: "expiry", 60, ["expired key collected"];
    /// A database has a size limit, and clients fill it.
    Cache: "cache", 30, ["cache filled and evicted"];
    /// After the faults, a cache with values of mixed sizes is used while its replicas leave and
    /// return.
    MixedCache: "mixed-cache", 15, ["mixed cache checked"];
    /// After the faults, a database with `volatile-lru` is filled while its replicas restart.
    VolatileCache: "volatile-cache", 15, ["volatile cache checked"];
    /// Clients publish and subscribe.
    PubSub: "pubsub", 35, ["message received"];
    /// Clients change hashes and JSON documents, and query their search indexes.
    Search: "search", 25, ["document found"];
    /// Clients take snapshots, and store backups.
    Backups: "backups", 30, ["backup read"];
    /// Three continuous backups store deltas.
    Deltas: "deltas", 15, ["delta stored"];
    /// A continuous backup has stopped storing anything.
    StalledBackup: "stalled-backup", 15, ["health: stalled backup reported"];
    /// A Redis replica gets the differences between snapshots.
    RedisReplica: "redis-replica", 15, ["Redis replica equals its snapshot"];
    /// An import loads a keyspace, crashes and resumes.
    Import: "import", 20, ["import finished"];

    /// Processes are killed, lose power, or return at another address.
    Crashes: "crashes", 55, ["process killed", "power lost", "power lost during a disk write"];
    /// Processes are frozen.
    Pauses: "pauses", 30, ["process paused"];
    /// Links are cut, slow or reset, and so are whole regions.
    Partitions: "partitions", 55, [
        "node cut off", "one-way cut", "bridge node", "network swizzled", "slow link",
        "gossip cut, data flows", "data cut, gossip flows", "slow consumer", "stream reset",
        "node cut off with its region",
    ];
    /// Single packets are late, lost or duplicated.
    PacketFaults: "packet-faults", 50, ["late packet", "packet duplicated"];
    /// The links of a machine lose many packets, or all large ones, for seconds.
    LossyLinks: "lossy-links", 25, ["lossy links", "large packets dropped"];
    /// The links of a machine carry 10 Mbit/s or far less.
    ThinLinks: "thin-links", 20, ["thin links"];
    /// Wall clocks jump or freeze.
    Clocks: "clocks", 25, ["clock jumped ahead", "clock jumped back", "clock frozen"];
    /// Disks fill up, fail reads, writes and syncs, or flip a bit.
    DiskErrors: "disk-errors", 35,
        ["disk full", "read error", "sync error planned", "write error planned", "bit rot"];
    /// Disks are slow, hung, low or unreadable for seconds, while their nodes answer pings.
    SickDisks: "sick-disks", 35, ["work slow", "work hung", "disk low", "disk unreadable"];
    /// A data directory is wiped, or an old copy of it is started.
    LostDisk: "lost-disk", 20, ["directory wiped", "old copy restored", "clone started"];
    /// A store is damaged for good, and has to repair itself.
    Damage: "damage", 20,
        ["engine block damaged", "run file damaged", "ledger damaged", "WAL damaged"];
    /// A part of a store goes back to an earlier state. The node has to notice that.
    Rollback: "rolled-back-store", 20, [
        "engine rolled back", "WAL rolled back", "ledger rolled back",
        "all but the engine rolled back",
    ];
    /// At the end, nodes or a region are destroyed, and `replace`, `remove` or `reform` runs.
    Recipes: "recipes", 15, ["node destroyed"];
}

impl Feature {
    fn bit(self) -> u64 {
        1 << self as u32
    }
}

impl fmt::Display for Feature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Feature {
    type Err = String;

    fn from_str(name: &str) -> Result<Feature, String> {
        let all = || Feature::ALL.iter().copied();
        let found = all().find(|feature| feature.name() == name);
        found.ok_or_else(|| format!("choose from {}", Features::from_iter(all())))
    }
}

/// A set of features.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Features(u64);

const _: () = assert!(Feature::ALL.len() <= u64::BITS as usize);

impl Features {
    /// Whether the set contains this feature.
    pub fn has(self, feature: Feature) -> bool {
        self.0 & feature.bit() != 0
    }

    /// Whether a store needs a repair, after damage or after a rollback.
    pub(crate) fn has_repair(self) -> bool {
        self.has(Feature::Damage) || self.has(Feature::Rollback)
    }

    /// Its features, in the order of their declaration.
    pub fn iter(self) -> impl Iterator<Item = Feature> {
        let all = Feature::ALL.iter().copied();
        all.filter(move |feature| self.has(*feature))
    }

    pub(crate) fn insert(&mut self, feature: Feature) {
        self.0 |= feature.bit();
    }
}

impl FromIterator<Feature> for Features {
    fn from_iter<I: IntoIterator<Item = Feature>>(features: I) -> Features {
        let bits = features.into_iter().map(Feature::bit);
        Features(bits.fold(0, |all, bit| all | bit))
    }
}

/// The names, as `--with` takes them.
impl fmt::Display for Features {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Vec::from_iter(self.iter().map(Feature::name)).join(","))
    }
}
