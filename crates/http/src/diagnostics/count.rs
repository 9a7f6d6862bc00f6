//! Joins the counts of the nodes into one of the cluster. Every node counts the partitions that it
//! holds; each partition is taken from one replica, the one with the newest count.

use std::collections::BTreeMap;

use mds_node::inventory::Totals;
use mds_runtime::{Count, Recount};
use mds_types::EvictionPolicy;
use serde::{Deserialize, Serialize};

use super::Member;

/// The parameter `count`: see [`Recount`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum CountMode {
    Auto,
    Now,
    No,
}

impl CountMode {
    pub(super) fn parse(parameter: Option<&[u8]>) -> Result<CountMode, String> {
        match parameter {
            None | Some(b"auto") => Ok(CountMode::Auto),
            Some(b"now") => Ok(CountMode::Now),
            Some(b"no") => Ok(CountMode::No),
            Some(_) => Err("count must be `auto`, `now` or `no`".to_owned()),
        }
    }

    pub(super) fn recount(self) -> Recount {
        match self {
            CountMode::Auto => Recount::IfDue,
            CountMode::Now => Recount::Now,
            CountMode::No => Recount::No,
        }
    }
}

/// How complete and how old the count behind a result is.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CountBody {
    /// The partitions of the cluster.
    pub partitions: u16,
    /// Those that the result covers.
    pub partitions_counted: usize,
    /// When the oldest count in the result began, in milliseconds since 1970.
    pub counted_at_ms: Option<u64>,
    /// Nodes that are counting again now.
    pub counting: Vec<CountingBody>,
}

/// The progress of one node's count.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CountingBody {
    /// Its name.
    pub node: String,
    /// Records that it has read.
    pub records: u64,
    /// Partitions that it has finished.
    pub partitions_done: usize,
    /// Partitions that it holds.
    pub partitions: usize,
}

/// Records, with their uncompressed size.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct TotalsBody {
    /// Keys that clients see.
    pub keys: u64,
    /// Their records, including the pages of long collections.
    pub bytes: u64,
    /// What they count against a size limit. Zero in the answers of older nodes.
    #[serde(default)]
    pub cache_bytes: u64,
    /// The part of `cache_bytes` that belongs to keys with a TTL.
    #[serde(default)]
    pub volatile_bytes: u64,
    /// Tombstones and expired records, which wait for garbage collection.
    pub tombstones: u64,
    /// The size of these.
    pub tombstone_bytes: u64,
}

impl TotalsBody {
    /// The size that a limit with this policy is compared with. None if an older node has counted.
    pub fn bytes_under(&self, policy: Option<EvictionPolicy>) -> Option<u64> {
        if self.keys > 0 && self.cache_bytes == 0 {
            return None;
        }
        Some(match policy {
            Some(EvictionPolicy::Volatile) => self.volatile_bytes,
            _ => self.cache_bytes,
        })
    }

    pub(super) fn of(totals: &Totals) -> TotalsBody {
        TotalsBody {
            keys: totals.keys,
            bytes: totals.bytes,
            cache_bytes: totals.cache_bytes,
            volatile_bytes: totals.volatile_bytes,
            tombstones: totals.tombstones,
            tombstone_bytes: totals.tombstone_bytes,
        }
    }

    pub(super) fn add(&mut self, other: &TotalsBody) {
        self.keys = self.keys.saturating_add(other.keys);
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.cache_bytes = self.cache_bytes.saturating_add(other.cache_bytes);
        self.volatile_bytes = self.volatile_bytes.saturating_add(other.volatile_bytes);
        self.tombstones = self.tombstones.saturating_add(other.tombstones);
        self.tombstone_bytes = self.tombstone_bytes.saturating_add(other.tombstone_bytes);
    }
}

/// What one node's count covers.
#[derive(Serialize, Deserialize)]
pub(super) struct Coverage {
    /// None: the node has not finished a count yet.
    pub(super) counted_at_ms: Option<u64>,
    pub(super) partitions: Vec<u16>,
    counting: Option<CountingBody>,
}

impl Coverage {
    pub(super) fn of(count: &Count) -> Coverage {
        let latest = count.latest.as_ref();
        let partitions = latest.iter().flat_map(|(_, it)| it.partitions.keys());
        Coverage {
            counted_at_ms: latest.map(|(at_ms, _)| *at_ms),
            partitions: partitions.map(|partition| partition.0).collect(),
            counting: count.running.map(|progress| CountingBody {
                node: String::new(),
                records: progress.records,
                partitions_done: progress.partitions_done,
                partitions: progress.partitions,
            }),
        }
    }
}

/// The node that each partition is taken from, as an index into the answers.
pub(super) struct Sources {
    by_partition: BTreeMap<u16, usize>,
    pub(super) body: CountBody,
}

impl Sources {
    pub(super) fn choose(partitions: u16, answers: &[(&Member, &Coverage)]) -> Sources {
        let counted_at_ms = |index: &usize| answers[*index].1.counted_at_ms;
        let mut oldest_first: Vec<usize> = (0..answers.len()).collect();
        oldest_first.sort_by_key(counted_at_ms);
        let mut by_partition = BTreeMap::new();
        for index in oldest_first {
            let covered = answers[index].1.partitions.iter();
            by_partition.extend(covered.map(|partition| (*partition, index)));
        }
        let counting = answers.iter().filter_map(|(member, coverage)| {
            let (node, progress) = (member.name.clone(), coverage.counting.clone()?);
            Some(CountingBody { node, ..progress })
        });
        let body = CountBody {
            partitions,
            partitions_counted: by_partition.len(),
            counted_at_ms: by_partition.values().filter_map(counted_at_ms).min(),
            counting: counting.collect(),
        };
        Sources { by_partition, body }
    }

    /// The answer that a partition is taken from. None: no node has counted it.
    pub(super) fn of(&self, partition: u16) -> Option<usize> {
        self.by_partition.get(&partition).copied()
    }
}
