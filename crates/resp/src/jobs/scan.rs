//! `SCAN`: a few pages, one after the other.

use std::collections::BTreeSet;

use bytes::Bytes;
use mds_commands::{Reply, glob, type_name};
use mds_node::api::{Op, Outcome, RequestError, StatusPoll};
use mds_node::listing::{CursorName, Goal, hash_bits, key_hash};
use mds_types::{PartitionId, Record};

use super::failed;
use super::walk::{LONG_PAGE_RECORDS, PAGE_RECORDS, listing};
use crate::jobs::cursors::Position;

/// Pages that one `SCAN` reads at most: in an empty cluster it still returns soon, with a cursor.
pub const SCAN_PAGES_MAX: u32 = 64;
/// Records that one `SCAN` reads at most, whatever `COUNT` says.
pub(super) const SCAN_RECORDS_MAX: usize = 10_000;

/// What a `SCAN` does next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// It asks the nodes for the key with this hash.
    Recall(u64),
    /// No node remembers that key, so the replicas search for it. If it is gone and so is its
    /// tombstone, the scan restarts the partition: `SCAN` allows duplicates, but no gaps.
    Search(u64),
    /// It reads keys.
    List,
}

/// One call of `SCAN`.
#[derive(Debug)]
pub(crate) struct Scan {
    partition: u16,
    partition_count: u16,
    stage: Stage,
    /// Where the next page, or the next step of the search, begins.
    after: Option<Bytes>,
    /// The pattern that keys have to match.
    pub(crate) pattern: Option<Bytes>,
    /// The name of the type that keys have to have.
    pub(crate) type_name: Option<Bytes>,
    /// Partitions whose keys it leaves out.
    pub(crate) skipped: BTreeSet<u16>,
    count: usize,
    seen: usize,
    pages: u32,
    /// The smallest page to ask for. It grows while pages are short, as among expired keys, so that
    /// a small `COUNT` does not take many calls to get past them.
    limit_min: u32,
    keys: Vec<Reply>,
    error: Option<Reply>,
}

impl Scan {
    pub(crate) fn new(from: Position, partition_count: u16, count: usize) -> Scan {
        Scan {
            partition: from.partition.0,
            partition_count,
            stage: from.key_hash.map_or(Stage::List, Stage::Recall),
            after: None,
            pattern: None,
            type_name: None,
            skipped: BTreeSet::new(),
            count: count.clamp(1, SCAN_RECORDS_MAX),
            seen: 0,
            pages: 0,
            limit_min: 1,
            keys: Vec::new(),
            error: None,
        }
    }

    /// The keys that the next page should have.
    fn limit(&self) -> u32 {
        // At most `SCAN_RECORDS_MAX`, which fits.
        let missing = self.count.saturating_sub(self.seen) as u32;
        missing.clamp(self.limit_min, LONG_PAGE_RECORDS)
    }

    fn is_over(&self) -> bool {
        self.partition >= self.partition_count
    }

    fn hash_of(&self, key: &[u8]) -> u64 {
        key_hash(key, hash_bits(self.partition_count))
    }

    pub(super) fn next_page(&self) -> Op {
        let partition = PartitionId(self.partition);
        let goal = match self.stage {
            Stage::Recall(hash) => {
                return Op::StatusPoll(StatusPoll::Cursor(CursorName {
                    partition,
                    database: None,
                    hash,
                }));
            }
            Stage::Search(hash) => Goal::Cursor(hash),
            Stage::List => Goal::Page {
                limit: self.limit(),
                is_cursor: true,
            },
        };
        Op::Keys(listing(
            partition,
            self.pattern.as_ref(),
            self.after.clone(),
            goal,
        ))
    }

    pub(super) fn on_done(&mut self, result: Result<Outcome, RequestError>) -> Option<Op> {
        match result {
            Ok(Outcome::Page { records, next }) => {
                match (self.stage, &next) {
                    (Stage::Recall(hash), None) => self.stage = Stage::Search(hash),
                    (Stage::Search(hash), Some(key)) if self.hash_of(key) != hash => {}
                    (Stage::Recall(_) | Stage::Search(_), _) => self.stage = Stage::List,
                    (Stage::List, _) if self.skipped.contains(&self.partition) => {}
                    (Stage::List, _) => self.take_page(records, next.is_none()),
                }
                self.after = next;
                while self.skipped.contains(&self.partition) {
                    self.partition += 1;
                    (self.stage, self.after) = (Stage::List, None);
                }
            }
            result => self.error = Some(failed(result)),
        }
        let enough = self.seen >= self.count || self.pages >= SCAN_PAGES_MAX;
        (self.error.is_none() && !self.is_over() && !enough).then(|| self.next_page())
    }

    fn take_page(&mut self, records: Vec<Record>, is_last: bool) {
        if !is_last && records.len() < self.limit() as usize {
            self.limit_min = (self.limit() * 2).min(PAGE_RECORDS);
        }
        self.partition += u16::from(is_last);
        self.pages += 1;
        self.seen += records.len();
        let pattern = self.pattern.as_deref();
        let is_of_type = |record: &Record| {
            let name = type_name(record.collection()).as_bytes();
            let wanted = self.type_name.as_ref();
            wanted.is_none_or(|wanted| wanted.eq_ignore_ascii_case(name))
        };
        let matches = |record: &Record| pattern.is_none_or(|it| glob::matches(it, &record.key));
        let wanted = records
            .into_iter()
            .filter(|one| matches(one) && is_of_type(one));
        self.keys.extend(wanted.map(|one| Reply::Bulk(one.key)));
    }

    /// The next cursor and the keys, or the error.
    pub(super) fn into_page(self) -> Result<(u64, Vec<Reply>), Reply> {
        let position = Position {
            partition: PartitionId(self.partition),
            key_hash: self.after.as_ref().map(|key| self.hash_of(key)),
        };
        let cursor = match self.is_over() {
            true => 0,
            false => position.encode(self.partition_count),
        };
        self.error.map_or(Ok((cursor, self.keys)), Err)
    }

    pub(super) fn finish(self) -> Reply {
        match self.into_page() {
            Ok((cursor, keys)) => {
                Reply::Array(vec![Reply::string(cursor.to_string()), Reply::Array(keys)])
            }
            Err(error) => error,
        }
    }
}
