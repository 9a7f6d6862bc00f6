//! `DBSIZE`, `KEYS`, `FLUSHALL` and the keys of a slot: all partitions, a few at a time.
//!
//! A walk sees each partition at another moment. It is no snapshot. The sequencer of a database
//! counts or flushes it in one step, and only `KEYS` reads its partition.
//!
//! `FLUSHALL` first asks a majority for the first record of each database from 16 on, and leaves
//! out those that have none. So an unused database gets no sequencer and causes no write.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mds_node::api::{Op, Outcome, RequestError};
use mds_node::listing::{Goal, KeyListing};
use mds_types::database::{BASE_DATABASES, before_keys, behind_keys};
use mds_types::limits::KEY_BYTES_MAX;
use mds_types::slot::slot_of;
use mds_types::{Census, PartitionId, Record};

use super::failed;
use mds_commands::{Reply, flush_marker_key, glob};

/// Partitions walked at the same time by one command. Small: a walk gives way to requests.
pub const WALK_IN_FLIGHT_MAX: u32 = 8;
/// Keys that `KEYS` returns; if there are more, it fails and names `SCAN`.
pub const KEYS_MAX: usize = 1_000_000;
/// Records asked for at once.
pub(super) const PAGE_RECORDS: u32 = 512;
/// The keys that are asked for at once, if the client waits for at least as many.
pub(super) const LONG_PAGE_RECORDS: u32 = 4_000;

/// So many keys, of which the last does not become a cursor.
pub(super) const WHOLE_PAGE: Goal = Goal::Page {
    limit: PAGE_RECORDS,
    is_cursor: false,
};

/// A listing of those of a client's keys that begin as a pattern does.
pub(super) fn listing(
    partition: PartitionId,
    pattern: Option<&Bytes>,
    after: Option<Bytes>,
    goal: Goal,
) -> Box<KeyListing> {
    Box::new(KeyListing {
        partition,
        database: None,
        prefix: pattern.map_or_else(Bytes::new, |pattern| glob::literal_prefix(pattern).into()),
        pattern: Bytes::new(),
        after,
        goal,
    })
}

/// Whether a page from the start of a database proves that it has neither keys nor indexes.
pub(super) fn shows_no_record(database: u8, result: &Result<Outcome, RequestError>) -> bool {
    let Ok(Outcome::Page { records, next }) = result else {
        return false;
    };
    let is_behind = |key: &Bytes| *key >= behind_keys(database);
    records.iter().all(|record| is_behind(&record.key)) && next.as_ref().is_none_or(is_behind)
}

/// What is done on the way.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum WalkKind {
    /// Count the records of partitions.
    Size,
    /// Count the records of each database. The databases take the place of partitions.
    DatabaseSizes,
    /// Collect the keys that match a pattern.
    Keys(Bytes),
    /// Delete what is seen. What is written meanwhile may or may not be seen, as each deletion has
    /// its own stamp.
    Delete,
    /// Delete the marker of a flush, and then go on as `Delete`.
    FlushClusterPort,
    /// Ask the sequencers of databases for their sizes. The databases take the place of partitions.
    SequencedSize,
    /// Have the sequencers flush their databases, which take the place of partitions.
    SequencedFlush { flushall: Option<u64> },
    /// Count the keys of a slot.
    CountInSlot(u16),
    /// Collect keys of a slot, at most this many.
    KeysInSlot(u16, usize),
}

/// One of the partitions under way.
#[derive(Clone, Default, Debug)]
struct Lane {
    partition: PartitionId,
    /// Where the next page begins.
    next: Option<Bytes>,
    deletions: u32,
    /// A `FLUSHALL` asks whether this database has any record.
    is_probing: bool,
}

/// A walk over partitions.
#[derive(Debug)]
pub(crate) struct Walk {
    kind: WalkKind,
    next_partition: u32,
    end: u32,
    /// Partitions that it leaves out.
    pub(crate) skipped: BTreeSet<u16>,
    lanes: Vec<Lane>,
    keys: Vec<Bytes>,
    /// The approximate memory of the keys and their reply.
    pub(super) bytes: usize,
    count: u64,
    /// What the counts of records have found, by database. The Cluster port has number 0.
    counted: BTreeMap<u8, Census>,
    error: Option<Reply>,
}

impl Walk {
    /// A walk over partitions `first..end`.
    pub(crate) fn new(kind: WalkKind, first: u32, end: u32) -> Walk {
        Walk {
            kind,
            next_partition: first,
            end,
            skipped: BTreeSet::new(),
            lanes: Vec::new(),
            keys: Vec::new(),
            bytes: 0,
            count: 0,
            counted: BTreeMap::new(),
            error: None,
        }
    }

    pub(super) fn is_flushall(&self) -> bool {
        matches!(self.kind, WalkKind::SequencedFlush { flushall: Some(_) })
    }

    pub(super) fn start(&mut self, wanted: &mut Vec<(u32, Op)>) {
        if self.kind == WalkKind::FlushClusterPort {
            let key = flush_marker_key();
            return wanted.push((0, Op::Delete { key }));
        }
        let lanes = (self.end - self.next_partition).min(WALK_IN_FLIGHT_MAX);
        self.lanes = vec![Lane::default(); lanes as usize];
        for lane in 0..lanes {
            self.next_partition(lane, wanted);
        }
    }

    fn next_partition(&mut self, lane: u32, wanted: &mut Vec<(u32, Op)>) {
        while self.skipped.contains(&(self.next_partition as u16)) {
            self.next_partition += 1;
        }
        if self.next_partition >= self.end || self.is_over() {
            return;
        }
        // Partitions are counted in 16 bits.
        let partition = PartitionId(self.next_partition as u16);
        self.next_partition += 1;
        self.lanes[lane as usize] = Lane {
            partition,
            is_probing: self.is_flushall() && partition.0 >= BASE_DATABASES.into(),
            ..Lane::default()
        };
        wanted.push((lane, self.question(lane)));
    }

    fn question(&mut self, lane: u32) -> Op {
        let lane = &mut self.lanes[lane as usize];
        let database = lane.partition.0 as u8;
        match &self.kind {
            WalkKind::Size | WalkKind::DatabaseSizes => Op::Count {
                partition: lane.partition,
                prefix: Bytes::new(),
            },
            WalkKind::SequencedSize => Op::Size { database },
            WalkKind::SequencedFlush { .. } if lane.is_probing => Op::Scan {
                partition: lane.partition,
                after: Some(before_keys(database)),
                limit: 1,
            },
            &WalkKind::SequencedFlush { flushall } => Op::Flush { database, flushall },
            WalkKind::Keys(pattern) => {
                let goal = Goal::Page {
                    limit: LONG_PAGE_RECORDS,
                    is_cursor: false,
                };
                let mut listing = listing(lane.partition, Some(pattern), lane.next.take(), goal);
                if pattern.len() <= KEY_BYTES_MAX {
                    listing.pattern = pattern.clone();
                }
                Op::Keys(listing)
            }
            _ => Op::Keys(listing(lane.partition, None, lane.next.take(), WHOLE_PAGE)),
        }
    }

    fn is_over(&self) -> bool {
        let enough = match self.kind {
            WalkKind::KeysInSlot(_, most) => self.keys.len() >= most,
            _ => false,
        };
        self.error.is_some() || enough
    }

    pub(super) fn on_done(
        &mut self,
        part: u32,
        result: Result<Outcome, RequestError>,
        wanted: &mut Vec<(u32, Op)>,
    ) {
        if self.kind == WalkKind::FlushClusterPort {
            // Without a quorum for the marker, the flush would fail halfway.
            match result {
                Ok(Outcome::Written { .. }) => {
                    self.kind = WalkKind::Delete;
                    self.start(wanted);
                }
                result => self.error = Some(failed(result)),
            }
            return;
        }
        let lane = &mut self.lanes[part as usize];
        if std::mem::take(&mut lane.is_probing) {
            if shows_no_record(lane.partition.0 as u8, &result) {
                return self.next_partition(part, wanted);
            }
            return wanted.push((part, self.question(part)));
        }
        match result {
            Ok(Outcome::Count(census)) => {
                let database = match self.kind {
                    WalkKind::DatabaseSizes => self.lanes[part as usize].partition.0 as u8,
                    _ => 0,
                };
                self.count += census.keys;
                self.counted.entry(database).or_default().add(census);
            }
            Ok(Outcome::Updated { reply, .. }) => {
                if let Reply::Integer(keys) = reply {
                    self.count += keys.unsigned_abs();
                }
            }
            Ok(Outcome::Page { records, next }) => {
                self.lanes[part as usize].next = next;
                self.take_page(part, records, wanted);
            }
            Ok(Outcome::Written { .. }) => {
                let lane = &mut self.lanes[part as usize];
                lane.deletions = lane.deletions.saturating_sub(1);
            }
            result => {
                self.error.get_or_insert(failed(result));
            }
        }
        let lane = &self.lanes[part as usize];
        if self.is_over() || lane.deletions > 0 {
            return;
        }
        if lane.next.is_some() {
            wanted.push((part, self.question(part)));
        } else {
            self.next_partition(part, wanted);
        }
    }

    fn take_page(&mut self, part: u32, records: Vec<Record>, wanted: &mut Vec<(u32, Op)>) {
        for record in records {
            match &self.kind {
                WalkKind::Size
                | WalkKind::DatabaseSizes
                | WalkKind::SequencedSize
                | WalkKind::SequencedFlush { .. }
                | WalkKind::FlushClusterPort => {}
                WalkKind::Keys(pattern) => {
                    if glob::matches(pattern, &record.key) {
                        self.collect(record.key);
                    }
                }
                WalkKind::Delete => {
                    self.lanes[part as usize].deletions += 1;
                    let key = Bytes::copy_from_slice(&record.key);
                    wanted.push((part, Op::Delete { key }));
                }
                WalkKind::CountInSlot(slot) => {
                    self.count += u64::from(slot_of(&record.key) == *slot);
                }
                WalkKind::KeysInSlot(slot, most) => {
                    if slot_of(&record.key) == *slot && self.keys.len() < *most {
                        self.collect(record.key);
                    }
                }
            }
        }
        if self.keys.len() > KEYS_MAX {
            let text = format!("ERR more than {KEYS_MAX} keys match: use SCAN");
            self.error.get_or_insert(Reply::Error(text.into()));
        }
    }

    fn collect(&mut self, key: Bytes) {
        self.bytes += key.len() + size_of::<Bytes>() + size_of::<Reply>();
        self.keys.push(key);
    }

    /// The records of each database, unless a count has failed.
    pub(super) fn counted(&self) -> Option<BTreeMap<u8, Census>> {
        self.error.is_none().then(|| self.counted.clone())
    }

    /// The keys that it has collected, or its error.
    pub(super) fn into_keys(self) -> Result<Vec<Bytes>, Reply> {
        self.error.map_or(Ok(self.keys), Err)
    }

    pub(super) fn finish(self) -> Reply {
        match (self.error, self.kind) {
            (Some(error), _) => error,
            (
                None,
                WalkKind::Size
                | WalkKind::DatabaseSizes
                | WalkKind::SequencedSize
                | WalkKind::CountInSlot(_),
            ) => Reply::Integer(i64::try_from(self.count).unwrap_or(i64::MAX)),
            (None, WalkKind::Keys(_) | WalkKind::KeysInSlot(..)) => {
                Reply::Array(self.keys.into_iter().map(Reply::Bulk).collect())
            }
            (
                None,
                WalkKind::Delete | WalkKind::FlushClusterPort | WalkKind::SequencedFlush { .. },
            ) => Reply::Ok,
        }
    }
}
