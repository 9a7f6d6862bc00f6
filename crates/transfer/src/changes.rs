//! Reads what has changed in the partitions of a snapshot, for a backup or a Redis replica.
//!
//! With a [`Mark`], the replicas list the keys that have changed since. Without one, or if a
//! replica does not know its changes, the partition is read in full.
//!
//! A full read can pause with a mark for the keys so far. A later snapshot first gives the changes
//! of those keys, and then the rest.
//!
//! **Invariant**: a key that is not handed to the visitor as changed is as it was at the mark.

use std::collections::VecDeque;

use bytes::Bytes;
use mds_types::changes::{ChangePage, PARTITIONS_MAX};
use mds_types::{Record, planted};

use crate::cut::{Cut, Cuts, Pending, Query};
use crate::mark::{Mark, OpenKey};
use crate::value::Text;
use crate::{Error, Result};

/// The memory of all open keys. A partition whose keys do not fit is read in full next time.
const OPEN_BYTES_MAX: usize = 16 * 1024 * 1024;

/// A query ends its open keys with the one that reaches this size.
const QUERY_BYTES: usize = 64 * 1024;

/// What takes the records of one partition, in the order of their keys.
pub trait Visitor {
    /// All records after this key follow, and not only the changed ones.
    fn begin_full_read(&mut self, after: &[u8]) -> Result<()>;

    /// Takes a record. Returns whether the visitor keeps that key, so that it may have to stay
    /// open. `is_changed` is false for an open key that reads as before.
    fn record(&mut self, record: &Record, is_changed: bool) -> Result<bool>;

    /// A page of records has ended.
    fn end_page(&mut self) -> Result<()>;

    /// Whether a full read should pause behind the next page.
    fn wants_pause(&self) -> bool {
        false
    }
}

/// How the read of a partition has ended.
pub enum PartitionRead {
    /// With the mark for the next read, unless that has to be a full one.
    Complete(Option<Mark>),
    /// The keys up to a [`Mark::last_key`] have been read. Without the mark, the next read has to
    /// begin at the first key.
    Partial(Option<Mark>),
    /// The snapshot can no longer be read.
    SnapshotLost,
}

/// Reads the partitions of one snapshot, in their order.
pub struct ChangeReader<'a> {
    cuts: &'a dyn Cuts,
    cut: &'a Cut,
    /// For each partition of the cut, the mark since which it is read.
    marks: Vec<Option<Mark>>,
    /// The first pages of the next partitions, with their indexes.
    ahead: VecDeque<(usize, ChangePage)>,
    /// The partitions in the next request.
    width: usize,
    open_bytes: usize,
    /// The key behind which the cut was lost. Only a planted bug uses it.
    pub lost_at: Option<Bytes>,
}

fn size_of_open(key: &OpenKey) -> usize {
    size_of::<OpenKey>() + key.key.0.len()
}

impl<'a> ChangeReader<'a> {
    /// A reader of a snapshot, which begins at these marks.
    pub fn new<'m>(
        cuts: &'a dyn Cuts,
        cut: &'a Cut,
        mark_of: impl Fn(u16) -> Option<&'m Mark>,
    ) -> ChangeReader<'a> {
        let marks = cut.partitions.iter().map(|part| {
            let tracking = part.tracking.as_ref().filter(|_| part.has_quorum)?;
            mark_of(part.partition)?.for_reading(tracking)
        });
        ChangeReader {
            cuts,
            cut,
            marks: marks.collect(),
            ahead: VecDeque::new(),
            width: PARTITIONS_MAX,
            open_bytes: 0,
            lost_at: None,
        }
    }

    /// Reads the partition that has this index in the cut.
    pub fn partition(&mut self, index: usize, visitor: &mut dyn Visitor) -> Result<PartitionRead> {
        let after = planted!(CutsMixed => self.lost_at.take(), else None);
        self.read(index, after, Vec::new(), visitor)
    }

    /// Reads all keys behind a partial mark that this reader has returned.
    ///
    /// The new mark has only the positions of this snapshot's members. The earlier position of
    /// another replica would hide what that had stored behind the partial mark.
    pub fn rest(
        &mut self,
        index: usize,
        mark: Mark,
        visitor: &mut dyn Visitor,
    ) -> Result<PartitionRead> {
        self.marks[index] = None;
        self.read(index, mark.last_key.map(|key| key.0), mark.open, visitor)
    }

    fn read(
        &mut self,
        index: usize,
        mut after: Option<Bytes>,
        mut open: Vec<OpenKey>,
        visitor: &mut dyn Visitor,
    ) -> Result<PartitionRead> {
        let part = &self.cut.partitions[index];
        let mut read = self.page(index, after.as_ref())?;
        if read == Some(None) && self.marks[index].take().is_some() {
            read = self.page(index, None)?;
        }
        let mut last_key = after.clone().unwrap_or_default();
        let is_full_read = self.marks[index].is_none();
        if is_full_read {
            visitor.begin_full_read(&last_key)?;
        }
        let mut tracking = part.tracking.as_ref().filter(|_| part.has_quorum);
        let mut end = self.marks[index]
            .as_ref()
            .and_then(|mark| mark.last_key.clone());
        let frontier = loop {
            let Some(Some(mut page)) = read else {
                self.lost_at = after;
                return Ok(PartitionRead::SnapshotLost);
            };
            if page.next.is_some() && page.next <= after {
                return Err(out_of_order());
            }
            if is_full_read && tracking.is_some() && visitor.wants_pause() {
                end = page
                    .next
                    .as_deref()
                    .map(|key| Text(Bytes::copy_from_slice(key)));
            }
            if let Some(Text(end)) = &end {
                page.changes.retain(|change| change.record.key <= end);
                page.next.take_if(|next| *next >= end);
            }
            // The node reads the next page while the visitor takes this one.
            let request = page
                .next
                .as_ref()
                .map(|next| self.request(index, Some(next)));
            for change in &page.changes {
                let record = &change.record;
                if record.key <= std::mem::replace(&mut last_key, record.key.clone()) {
                    return Err(out_of_order());
                }
                let mark = self.marks[index].as_ref();
                let before = mark.and_then(|mark| mark.open_key(&record.key));
                let is_changed = !before.is_some_and(|before| before.has(record));
                let settled = page.frontier.settled;
                if visitor.record(record, is_changed)?
                    && let Some(tracked) = tracking
                    && let Some(key) = OpenKey::after(before, change, tracked, settled)
                {
                    self.open_bytes += size_of_open(&key);
                    tracking = tracking.filter(|_| self.open_bytes <= OPEN_BYTES_MAX);
                    open.push(key);
                }
            }
            visitor.end_page()?;
            let Some(request) = request else {
                break page.frontier;
            };
            after = page.next;
            read = self.receive(index, request)?;
        };
        let mark = tracking.map(|tracking| Mark {
            tracking: tracking.clone(),
            frontier: match &self.marks[index] {
                Some(mark) => mark.advanced_to(frontier, tracking),
                None => frontier,
            },
            open,
            last_key: end.clone(),
        });
        Ok(match end {
            Some(_) => PartitionRead::Partial(mark),
            None => PartitionRead::Complete(mark),
        })
    }

    /// `None` if the cut is lost, and `Some(None)` if the changes are unknown.
    fn page(&mut self, index: usize, after: Option<&Bytes>) -> Result<Option<Option<ChangePage>>> {
        if let Some((_, page)) = self.ahead.pop_front_if(|(ahead, _)| *ahead == index) {
            return Ok(Some(Some(page)));
        }
        self.receive(index, self.request(index, after))
    }

    /// Asks for a page, and for the first pages of the next partitions if they fit.
    fn request(&self, index: usize, after: Option<&Bytes>) -> Pending<'a, Vec<Option<ChangePage>>> {
        let cuts = self.cuts;
        let part = &self.cut.partitions[index];
        if part.tracking.is_none() {
            let after = after.cloned();
            return Box::new(move || {
                let page = cuts.page(&part.token, after)?;
                Ok(Vec::from_iter(page.map(|page| Some(page.into()))))
            });
        }
        let mut queries = Vec::new();
        let mut room = QUERY_BYTES;
        let mut bound = None;
        let rest = self.cut.partitions.iter().zip(&self.marks).skip(index);
        for (part, mark) in rest.take(self.width) {
            let after = after.filter(|_| queries.is_empty());
            let mut keys = Vec::new();
            for open in mark.iter().flat_map(|mark| mark.open_after(after)) {
                keys.push(open.key.clone());
                room = room.saturating_sub(size_of_open(open));
                if room == 0 {
                    bound = Some(open.key.0.clone());
                    break;
                }
            }
            queries.push(Query {
                token: part.token.clone(),
                after: after.cloned().map(Text),
                since: mark.as_ref().map(|mark| mark.frontier.clone()),
                keys,
            });
            if room == 0 {
                break;
            }
        }
        let count = queries.len();
        let request = match after {
            Some(_) => cuts.start_changes(queries),
            // The caller has nothing to do before its first page.
            None => Box::new(move || cuts.changes(&queries)),
        };
        Box::new(move || {
            let mut pages = request()?;
            pages.truncate(count);
            // Beyond the last open key that was asked for, a page may lack others.
            if let (Some(bound), Some(Some(page))) = (bound, pages.get_mut(count - 1)) {
                page.changes.retain(|change| change.record.key <= bound);
                page.next = page.next.iter().chain([&bound]).min().cloned();
            }
            Ok(pages)
        })
    }

    /// Waits for a request. Its result is that of [`ChangeReader::page`].
    fn receive(
        &mut self,
        index: usize,
        request: Pending<'_, Vec<Option<ChangePage>>>,
    ) -> Result<Option<Option<ChangePage>>> {
        let pages = request()?;
        self.width = (4 * pages.len()).clamp(1, PARTITIONS_MAX);
        let mut pages = (index..).zip(pages);
        let first = pages.next();
        self.ahead.clear();
        for (later, page) in pages {
            match page {
                // Otherwise each such partition would ask for all the later ones again.
                None => self.marks[later] = None,
                Some(page) if later == index + 1 + self.ahead.len() => {
                    self.ahead.push_back((later, page));
                }
                Some(_) => {}
            }
        }
        Ok(first.map(|(_, page)| page))
    }
}

fn out_of_order() -> Error {
    Error::Unavailable("the node has sent the records of a cut out of order".to_owned())
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use mds_types::changes::Frontier;

    use super::*;
    use crate::Page;
    use crate::cut::{CutPartition, Source, Tracking, Wanted};

    /// Empty partitions, of which only every third knows its changes.
    #[derive(Default)]
    struct Forgetful {
        queries: Cell<usize>,
    }

    impl Cuts for Forgetful {
        fn source(&self) -> Result<Source> {
            unreachable!("the test has its cut")
        }

        fn take(&self, _: &Wanted) -> Result<Cut> {
            unreachable!("the test has its cut")
        }

        fn page(&self, _: &str, _: Option<Bytes>) -> Result<Option<Page>> {
            unreachable!("its cuts track changes")
        }

        fn changes(&self, queries: &[Query]) -> Result<Vec<Option<ChangePage>>> {
            self.queries.update(|count| count + queries.len());
            let page = |query: &Query| {
                let is_known = query.token.parse::<u16>().unwrap().is_multiple_of(3);
                (is_known || query.since.is_none()).then(ChangePage::default)
            };
            Ok(queries.iter().map(page).collect())
        }

        fn release(&self, _: &str) {}
    }

    #[derive(Default)]
    struct FullReads(usize);

    impl Visitor for FullReads {
        fn begin_full_read(&mut self, _: &[u8]) -> Result<()> {
            self.0 += 1;
            Ok(())
        }

        fn record(&mut self, _: &Record, _: bool) -> Result<bool> {
            Ok(true)
        }

        fn end_page(&mut self) -> Result<()> {
            Ok(())
        }
    }

    #[test]
    fn partitions_with_unknown_changes_are_asked_for_only_once_more() {
        let partition = |partition: u16| CutPartition {
            partition,
            token: partition.to_string(),
            has_quorum: true,
            tracking: Some(Tracking::default()),
        };
        let cut = Cut {
            id: String::new(),
            at_ms: 0,
            partitions: (0..240).map(partition).collect(),
            missing: Vec::new(),
            loading_databases: Vec::new(),
            loading_cluster_keys: false,
            databases: Default::default(),
            loading_prefixes: Vec::new(),
            flush_records: Default::default(),
        };
        let mark = Mark {
            tracking: Tracking::default(),
            frontier: Frontier::default(),
            open: Vec::new(),
            last_key: None,
        };
        let cuts = Forgetful::default();
        let mut reader = ChangeReader::new(&cuts, &cut, |_| Some(&mark));
        let mut full_reads = FullReads::default();
        for index in 0..240 {
            reader.partition(index, &mut full_reads).unwrap();
        }
        assert_eq!(full_reads.0, 160);
        assert!(cuts.queries.get() <= 2 * 240, "{}", cuts.queries.get());
    }
}
