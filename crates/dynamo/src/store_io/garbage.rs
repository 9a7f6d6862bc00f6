//! What the store reports to garbage collection. The [`Inspector`](super::Inspector) finds it.

use bytes::Bytes;
use mds_storage::store::Deadline;
use mds_types::PartitionId;

/// Something that is, or will become, garbage. Keys are as the cluster knows them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Candidate {
    /// A record has an expiry, or is a hash with a field that has one.
    Expiring {
        /// Its key.
        key: Bytes,
        /// Its expiry, milliseconds since 1970.
        at_ms: u64,
        /// What deleting it takes.
        cost: Cost,
    },
    /// A record that had an expiry was replaced.
    Replaced {
        /// Its key.
        key: Bytes,
        /// The expiry that it had.
        at_ms: u64,
    },
    /// A write has added a page, or a key with an expiry.
    Created {
        /// Its key.
        key: Bytes,
        /// Which of the two it is.
        is_page: bool,
    },
    /// A flush of its database has deleted a key.
    Flushed {
        /// Its key.
        key: Bytes,
        /// The length of its record.
        bytes: usize,
    },
    /// The owner page of a tree that may be orphaned, or a list of orphaned pages.
    Orphans(Bytes),
}

/// What a round needs to delete something that has expired.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Cost {
    /// The length of its record.
    pub bytes: usize,
    /// Whether it is fields of a long hash, whose pages the round reads and writes.
    pub has_pages: bool,
}

/// A question of garbage collection.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum GarbageQuery {
    /// One step of a scan for candidates. It skips what the totals or `Due` make unnecessary.
    Scan {
        /// The partition.
        partition: PartitionId,
        /// Where the last step ended.
        after: Option<Bytes>,
        /// Whether to check the trees even if the totals show no orphan.
        checks_all_trees: bool,
    },
    /// The candidates of one page of the store's index of deadlines.
    Due {
        /// The partition.
        partition: PartitionId,
        /// Where the page begins.
        from: Deadline,
        /// Its last deadline, at most.
        until_ms: u64,
    },
    /// The next pages of a tree, if it is orphaned.
    Orphans {
        /// A page of the tree: its owner page at first, then [`Orphans::next`].
        after: Bytes,
    },
}

/// The answer to a [`GarbageQuery`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum GarbageAnswer {
    /// To `Scan`.
    Scanned {
        /// What the step found.
        candidates: Vec<Candidate>,
        /// Where the next step begins; none at the end of the partition.
        next: Option<Bytes>,
        /// Records read.
        records: usize,
        /// Their bytes.
        bytes: usize,
        /// Whether the step has left deadlines to `Due`.
        is_indexed: bool,
    },
    /// To `Scan`: the partition has an index, and will soon have totals.
    Replaying,
    /// To `Due`.
    Due {
        /// What the page has.
        candidates: Vec<Candidate>,
        /// Where the next page begins, unless there are no deadlines.
        next: Option<Deadline>,
    },
    /// To `Due`: the partition has no index yet, and needs a scan.
    Unindexed,
    /// To `Orphans`; none if the tree is alive, or has no pages left.
    Orphans(Option<Box<Orphans>>),
}

/// Orphaned pages for one round.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Orphans {
    /// The key that the tree's owner page names, if that page still exists.
    pub owner: Option<Bytes>,
    /// The pages, as their client would name them. The last is the owner page.
    pub pages: Vec<Bytes>,
    /// The keys of its round, sorted.
    pub keys: Vec<Bytes>,
    /// The bytes of the pages.
    pub bytes: usize,
    /// The last key that was read, if the tree may have more pages.
    pub next: Option<Bytes>,
}
