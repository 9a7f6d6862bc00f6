//! The flags, groups and ACL categories of commands.

use bitflags::bitflags;

bitflags! {
    /// Properties of a command. The low bits are Redis' flags, in the order of `COMMAND INFO`.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct Flags: u32 {
        /// It may change data.
        const WRITE = 1;
        /// It reads data and never changes any.
        const READONLY = 1 << 1;
        /// It may add data, so it is refused while disk space is below the reserve.
        const DENYOOM = 1 << 2;
        /// It is for administrators.
        const ADMIN = 1 << 3;
        /// It belongs to pub/sub.
        const PUBSUB = 1 << 4;
        /// A script may not call it. It has no function, so [`Spec`](super::Spec) refuses that.
        const NOSCRIPT = 1 << 5;
        /// It may wait for data.
        const BLOCKING = 1 << 6;
        /// Only reported to clients.
        const LOADING = 1 << 7;
        /// Only reported to clients.
        const STALE = 1 << 8;
        /// Only reported to clients.
        const SKIP_MONITOR = 1 << 9;
        /// Only reported to clients.
        const SKIP_SLOWLOG = 1 << 10;
        /// It takes constant or logarithmic time.
        const FAST = 1 << 11;
        /// A client may run it before it has authenticated.
        const NO_AUTH = 1 << 12;
        /// It runs a script or a function. Redis calls this `no_mandatory_keys`.
        const SCRIPT = 1 << 13;
        /// Only a parser of its arguments can find its keys.
        const MOVABLEKEYS = 1 << 14;
        /// Only reported to clients.
        const ALLOW_BUSY = 1 << 15;
        /// Short for the two flags that most commands without keys have.
        const ANYTIME = Self::LOADING.bits() | Self::STALE.bits();

        /// It is quick and changes only its key, so it can share a request with its neighbours
        /// in a pipeline.
        const BATCH = 1 << 16;
        /// Its `BY` and `GET` patterns may read keys that it does not name.
        const KEY_PATTERNS = 1 << 18;
        /// After `MULTI` it runs at once and is not queued.
        const IMMEDIATE = 1 << 19;
        /// In a transaction it runs after the commit, outside the Paxos round.
        const DEFERRED = 1 << 20;
        /// A RESP2 client may run it while it is subscribed.
        const SUBSCRIBER = 1 << 21;
        /// Only nodes issue it. To clients and scripts it is an unknown command.
        const INTERNAL = 1 << 22;
        /// Its client relies on the version that it leaves, so no other command may change the key
        /// under the same version.
        const VERSIONED = 1 << 23;
        /// It reads or changes only the expiry time of its key.
        const EXPIRY = 1 << 24;
    }
}

/// Redis' names of the low bits.
const FLAGS: [&str; 16] = [
    "write",
    "readonly",
    "denyoom",
    "admin",
    "pubsub",
    "noscript",
    "blocking",
    "loading",
    "stale",
    "skip_monitor",
    "skip_slowlog",
    "fast",
    "no_auth",
    "no_mandatory_keys",
    "movablekeys",
    "allow_busy",
];

fn names(bits: u32, names: &'static [&'static str]) -> impl Iterator<Item = &'static str> {
    let set = (0..)
        .zip(names)
        .filter(move |(bit, _)| bits >> bit & 1 == 1);
    set.map(|(_, name)| *name)
}

impl Flags {
    /// The names of those that Redis has.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        names(self.bits(), &FLAGS)
    }

    /// The ACL categories that these flags imply.
    pub(super) fn categories(self) -> Categories {
        let is_read = self.contains(Flags::READONLY) && !self.contains(Flags::SCRIPT);
        let admin = Categories::ADMIN | Categories::DANGEROUS;
        let rules = [
            (self.contains(Flags::WRITE), Categories::WRITE),
            (is_read, Categories::READ),
            (self.contains(Flags::ADMIN), admin),
            (self.contains(Flags::PUBSUB), Categories::PUBSUB),
            (self.contains(Flags::BLOCKING), Categories::BLOCKING),
            (self.contains(Flags::FAST), Categories::FAST),
            (!self.contains(Flags::FAST), Categories::SLOW),
        ];
        let implied = rules.into_iter().filter(|(applies, _)| *applies);
        implied.map(|(_, categories)| categories).collect()
    }
}

/// Declares [`Categories`] and their names together.
macro_rules! categories {
    ($($bit:literal $constant:ident $name:literal,)*) => {
        bitflags! {
            /// A set of ACL categories.
            #[derive(Clone, Copy, PartialEq, Eq, Debug)]
            pub struct Categories: u32 {
                $(#[doc = $name] const $constant = 1 << $bit;)*
            }
        }

        /// The names of all categories, in the order of `ACL CAT`.
        pub const CATEGORIES: &[&str] = &[$($name),*];
    };
}

categories! {
    0 KEYSPACE "keyspace", 1 READ "read", 2 WRITE "write", 3 SET "set", 4 SORTED_SET "sortedset",
    5 LIST "list", 6 HASH "hash", 7 STRING "string", 8 BITMAP "bitmap", 9 HYPERLOGLOG "hyperloglog",
    10 GEO "geo", 11 STREAM "stream", 12 PUBSUB "pubsub", 13 ADMIN "admin", 14 FAST "fast",
    15 SLOW "slow", 16 BLOCKING "blocking", 17 DANGEROUS "dangerous", 18 CONNECTION "connection",
    19 TRANSACTION "transaction", 20 SCRIPTING "scripting", 21 JSON "json",
    22 SEARCH "search",
}

impl Categories {
    /// The category with this name.
    pub fn named(name: &str) -> Option<Categories> {
        let bit = CATEGORIES.iter().position(|known| *known == name)?;
        Categories::from_bits(1 << bit)
    }

    /// Their names.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        names(self.bits(), CATEGORIES)
    }
}

/// Declares [`Group`] with the name and the ACL category of each.
macro_rules! groups {
    ($($group:ident $name:literal $($category:ident)?,)*) => {
        /// Redis' groups of commands.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum Group {
            $(#[doc = $name] $group,)*
        }

        impl Group {
            /// Its name in `COMMAND DOCS`.
            pub fn name(self) -> &'static str {
                match self {
                    $(Group::$group => $name,)*
                }
            }

            pub(super) fn category(self) -> Categories {
                match self {
                    $(Group::$group => Categories::empty() $(| Categories::$category)?,)*
                }
            }
        }
    };
}

groups! {
    String "string" STRING, Bitmap "bitmap" BITMAP, HyperLogLog "hyperloglog" HYPERLOGLOG,
    Hash "hash" HASH, List "list" LIST, Set "set" SET, SortedSet "sorted-set" SORTED_SET,
    Stream "stream" STREAM, Geo "geo" GEO,
    Json "json" JSON,
    Search "search" SEARCH, Generic "generic" KEYSPACE, PubSub "pubsub",
    Transactions "transactions" TRANSACTION, Scripting "scripting" SCRIPTING,
    Connection "connection" CONNECTION, Server "server", Cluster "cluster",
}
