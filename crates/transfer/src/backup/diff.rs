//! The difference between a backup and a snapshot, partition by partition. Increments and deltas
//! are both made of it.
//!
//! With a [`Mark`], the replicas list what has changed, and the backup is not read. Without one, or
//! if a replica does not know its changes, the partition is read in full and compared.
//!
//! **Invariant**: the backup with the difference applied equals a full read of the snapshot.

use std::collections::VecDeque;

use bytes::Bytes;
use mds_commands::{flush_marker_key, is_marker};
use mds_types::changes::{ChangePage, PARTITIONS_MAX, is_absent};
use mds_types::database::client_key;
use mds_types::{Record, planted};

use super::Cuts;
use super::data_file::Summary;
use super::events::CLUSTER_PORT;
use super::layers::Layers;
use super::manifest::Partition;
use super::mark::{Mark, OpenKey};
use super::tally::Tally;
use crate::cut::{Cut, Query};
use crate::value::Text;
use crate::{Error, Result};

/// The memory of all open keys. A partition whose keys do not fit is read in full next time.
const OPEN_BYTES_MAX: usize = 16 * 1024 * 1024;

/// A query ends its open keys with the one that reaches this size.
const QUERY_BYTES: usize = 64 * 1024;

/// What takes a difference.
pub(super) trait Target {
    /// Adds a record, or without a value a deletion. Keys ascend within a partition.
    fn add(&mut self, partition: u16, key: &[u8], value: Option<(Summary, &[u8])>) -> Result<()>;

    /// A page with this many bytes has been read.
    fn tick(&mut self, bytes: u64) -> Result<()>;
}

/// Reads the partitions of one cut, in their order.
pub(super) struct Differ<'a> {
    cuts: &'a dyn Cuts,
    cut: &'a Cut,
    /// For each partition of the cut, the mark since which it is read.
    marks: Vec<Option<Mark>>,
    /// The first pages of the next partitions, with their indexes.
    ahead: VecDeque<(usize, Option<ChangePage>)>,
    /// The partitions in the next request.
    width: usize,
    open_bytes: usize,
    /// The key behind which the cut was lost. Only a planted bug uses it.
    pub(super) lost_at: Option<Bytes>,
}

fn size_of_open(key: &OpenKey) -> usize {
    size_of::<OpenKey>() + key.key.0.len()
}

impl<'a> Differ<'a> {
    pub(super) fn new(cuts: &'a dyn Cuts, cut: &'a Cut, states: &[Partition]) -> Differ<'a> {
        let marks = cut.partitions.iter().map(|part| {
            let mark = states.get(usize::from(part.partition))?.mark.as_ref()?;
            (part.has_quorum && mark.holds_for(part.tracking.as_ref()?)).then(|| mark.clone())
        });
        Differ {
            cuts,
            cut,
            marks: marks.collect(),
            ahead: VecDeque::new(),
            width: PARTITIONS_MAX,
            open_bytes: 0,
            lost_at: None,
        }
    }

    /// Hands the difference of the cut's partition with this index to a target. `state` and `base`
    /// are those of the backup. Returns the new state without layers, or `None` if the cut is lost.
    pub(super) fn partition(
        &mut self,
        index: usize,
        state: &Partition,
        base: &mut Layers<'_>,
        target: &mut dyn Target,
    ) -> Result<Option<Partition>> {
        let (part, at_ms) = (&self.cut.partitions[index], self.cut.at_ms);
        let mut after = planted!(CutsMixed => self.lost_at.take(), else None);
        let mut read = self.page(index, after.as_ref())?;
        if read == Some(None) && self.marks[index].take().is_some() {
            read = self.page(index, None)?;
        }
        let is_full_read = self.marks[index].is_none();
        let mut last_key = after.clone().unwrap_or_default();
        let mut tally = if is_full_read {
            base.seek(&[&last_key[..], &[0]].concat())?;
            Tally::default()
        } else {
            state.tally.clone()
        };
        let mut cluster_port_flush = state.flushes.get(&CLUSTER_PORT).copied();
        let (mut tracking, mut open) = (
            part.tracking.as_ref().filter(|_| part.has_quorum),
            Vec::new(),
        );
        let frontier = loop {
            let Some(Some(page)) = read else {
                self.lost_at = after;
                return Ok(None);
            };
            let mut bytes = 0;
            for change in &page.changes {
                let record = &change.record;
                if record.key <= std::mem::replace(&mut last_key, record.key.clone()) {
                    return Err(out_of_order());
                }
                if is_marker(&client_key(&record.key)) {
                    if record.key == flush_marker_key() && !is_absent(record) {
                        cluster_port_flush = cluster_port_flush.max(Some(record.version.hlc.0));
                    }
                    continue;
                }
                let before = self.marks[index]
                    .as_ref()
                    .and_then(|it| it.open_key(&record.key));
                if is_full_read {
                    compare(part.partition, Some(record), base, target)?;
                } else if !before.is_some_and(|it| it.has(record)) {
                    add(part.partition, record, target)?;
                }
                let settled = page.frontier.settled;
                if let Some(key) =
                    tracking.and_then(|it| OpenKey::after(before, change, it, settled))
                {
                    self.open_bytes += size_of_open(&key);
                    tracking = tracking.filter(|_| self.open_bytes <= OPEN_BYTES_MAX);
                    open.push(key);
                }
                tally.add(record, at_ms, is_full_read);
                bytes += record.value().map_or(0, |it| record.key.len() + it.len()) as u64;
            }
            target.tick(bytes)?;
            match page.next {
                None => break page.frontier,
                next if next <= after => return Err(out_of_order()),
                next => after = next,
            }
            read = self.page(index, after.as_ref())?;
        };
        let frontier = match &self.marks[index] {
            Some(mark) => mark.advanced_to(frontier),
            None => compare(part.partition, None, base, target).map(|()| frontier)?,
        };
        tally.expire(at_ms);
        Ok(Some(Partition {
            taken_at_ms: at_ms,
            keys: tally.keys(),
            record_bytes: tally.record_bytes(),
            is_estimated: !is_full_read && !tally.is_whole(at_ms),
            flushes: part
                .tracking
                .iter()
                .flat_map(|it| it.flushes.clone())
                .chain(cluster_port_flush.map(|stamp| (CLUSTER_PORT, stamp)))
                .collect(),
            mark: tracking.cloned().map(|tracking| Mark {
                tracking,
                frontier,
                open,
            }),
            tally,
            layers: Vec::new(),
        }))
    }

    /// `None` if the cut is lost, and `Some(None)` if the changes are unknown. The same request
    /// fetches the first pages of the next partitions, if they fit.
    fn page(&mut self, index: usize, after: Option<&Bytes>) -> Result<Option<Option<ChangePage>>> {
        if let Some((_, page)) = self.ahead.pop_front_if(|it| it.0 == index) {
            return Ok(Some(page));
        }
        let part = &self.cut.partitions[index];
        if part.tracking.is_none() {
            return Ok(self
                .cuts
                .page(&part.token, after.cloned())?
                .map(|it| Some(it.into())));
        }
        let (mut queries, mut room, mut bound) = (Vec::new(), QUERY_BYTES, None);
        let rest = self.cut.partitions.iter().zip(&self.marks).skip(index);
        for (part, mark) in rest.take(self.width) {
            let after = after.filter(|_| queries.is_empty());
            let mut keys = Vec::new();
            for open in mark.iter().flat_map(|it| it.open_after(after)) {
                keys.push(open.key.clone());
                room = room.saturating_sub(size_of_open(open));
                if room == 0 {
                    bound = Some(&open.key.0);
                    break;
                }
            }
            queries.push(Query {
                token: part.token.clone(),
                after: after.cloned().map(Text),
                since: mark.as_ref().map(|it| it.frontier.clone()),
                keys,
            });
            if room == 0 {
                break;
            }
        }
        let mut pages = self.cuts.changes(&queries)?;
        pages.truncate(queries.len());
        // Beyond the last open key that was asked for, a page may lack others.
        if let (Some(bound), Some(Some(page))) = (bound, pages.get_mut(queries.len() - 1)) {
            page.changes.retain(|it| it.record.key <= bound);
            page.next = page.next.iter().chain([bound]).min().cloned();
        }
        self.width = (4 * pages.len()).clamp(1, PARTITIONS_MAX);
        self.ahead = (index..).zip(pages).collect();
        Ok(self.ahead.pop_front().map(|(_, page)| page))
    }
}

fn add(partition: u16, record: &Record, target: &mut dyn Target) -> Result<()> {
    planted!(IncrementLacksDeletion => if record.value().is_none() {
        return Ok(());
    });
    let value = Summary::of(record).zip(record.value().map(|it| &it[..]));
    target.add(partition, &record.key, value)
}

/// Moves the base past a record, or to its end, and adds what differs on the way.
fn compare(
    partition: u16,
    record: Option<&Record>,
    base: &mut Layers<'_>,
    target: &mut dyn Target,
) -> Result<()> {
    let mut old = None;
    while let Some((key, summary)) = base.peek()
        && record.is_none_or(|it| *key <= it.key)
    {
        match record.is_some_and(|it| *key == it.key) {
            true => old = Some(summary),
            false => add(partition, &mds_types::changes::absent(key.clone()), target)?,
        }
        base.advance()?;
    }
    let changed = record.filter(|it| Summary::of(it) != old);
    changed.map_or(Ok(()), |it| add(partition, it, target))
}

fn out_of_order() -> Error {
    Error::Unavailable("the node has sent the records of a cut out of order".to_owned())
}
