//! The keys of a pin that were stored since an earlier pin.
//!
//! While the earlier pin's WAL segment is in memory, its table names them exactly. For flushed
//! segments the epoch index names them, along with the earlier keys of the same segment.
//!
//! The index is ordered by buckets, so its keys are [sorted](super::key_list) first, in limited
//! memory.
//!
//! **Invariant**: a list has every key whose record was stored after the position, unless its epoch
//! was settled at the earlier snapshot. Without a position, it has the keys of the epochs that are
//! not settled now: a replica that has copied its partition has no earlier rows. If the store
//! cannot be sure of its list, there is none.

use std::collections::BTreeSet;
use std::io;

use bytes::Bytes;
use mds_types::changes::{Position, absent};
use mds_types::prefetch::prefetch;
use mds_types::{Epoch, PartitionId, planted};

use super::key_list::{KeyList, KeySorter};
use super::{PageLimit, Pin, PinnedPage};
use crate::runs::{RowPosition, RunInfo};
use crate::store::StoreError;
use crate::store::tracking::Life;
use crate::table::Entry;

/// A window of the list from the epoch index may take this much memory, or as much as a WAL
/// segment.
const WINDOW_BYTES_MIN: usize = 1024 * 1024;

/// What an earlier snapshot has seen of a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Since {
    /// The watermark.
    pub settled: Epoch,
    /// This replica's position, if it has been a member.
    pub position: Option<Position>,
    /// The keys before the position are wanted too, if their epochs are above the watermark. The
    /// position then only shows that the store has lost nothing.
    pub lists_earlier_keys: bool,
}

/// The changed keys of the partition that is being read, in order.
pub(super) struct Listed {
    of: (PartitionId, Since),
    /// Those in the tables.
    entries: Vec<Entry>,
    /// Those of flushed segments. The tables may have them too.
    flushed: KeyList,
}

impl Pin {
    /// The position of this pin.
    pub fn position(&self, partition: PartitionId) -> Position {
        let Life {
            id,
            segment,
            greatest,
        } = self.life;
        let wiped_at = self.ledger.partition(partition).wiped_at_segment;
        [id, segment, greatest, self.active.puts.into(), wiped_at]
    }

    /// As [`Pin::get_all`] for the keys after `after` that have changed, are in a pending batch, or
    /// are among `keys`. `None` if the changes are not known.
    ///
    /// # Errors
    /// As there.
    pub fn changes(
        &self,
        (partition, pending): (PartitionId, &[u16]),
        since: Since,
        (after, keys): (Option<&[u8]>, &[Bytes]),
        limit: PageLimit,
    ) -> Result<Option<PinnedPage>, StoreError> {
        let mut slot = self.listed.lock();
        slot.take_if(|listed| listed.of != (partition, since));
        if slot.is_none() {
            *slot = self.list_changes(partition, since);
        }
        let Some(listed) = &mut *slot else {
            return Ok(None);
        };
        let Some(window) = unless_failed(listed.flushed.window_after(after)) else {
            *slot = None;
            return Ok(None);
        };
        let is_before = |key: &[u8]| after.is_some_and(|after| key <= after);
        let entries = &listed.entries[listed.entries.partition_point(|it| is_before(it.key()))..];
        let entries = &entries[..entries.len().min(limit.records)];
        entries.iter().for_each(|it| prefetch(&it.encoded[..]));
        let mut wanted = Vec::from_iter(entries.iter().map(Entry::key_bytes));
        wanted.extend(window.keys_after(after).take(limit.records).cloned());
        let pending_keys = self.pending(pending).flatten().map(|it| &it.key);
        let others = pending_keys
            .filter(|_| !planted!(DeltaLacksPending))
            .chain(keys);
        wanted.extend(others.filter(|it| !is_before(it)).cloned());
        wanted.sort();
        wanted.dedup();
        let last = window.last();
        wanted.retain(|key| last.is_none_or(|last| key <= last));
        let mut page = self.get_knowing(entries, (partition, pending), &wanted, limit)?;
        page.end = page.end.or_else(|| last.cloned());
        Ok(Some(with_absent(page, &wanted)))
    }

    /// As [`Pin::get`], but a key without a record is in the page too, as [`absent`].
    ///
    /// # Errors
    /// As there.
    pub fn get_all(
        &self,
        place: (PartitionId, &[u16]),
        keys: &[Bytes],
        limit: PageLimit,
    ) -> Result<PinnedPage, StoreError> {
        Ok(with_absent(self.get(place, keys, limit)?, keys))
    }

    /// The keys of a page that the pending batch of one of these slots writes.
    pub fn pending_keys(&self, slots: &[u16], page: &PinnedPage) -> Vec<Bytes> {
        let is_in_page = |key: &&Bytes| page.records.binary_search_by(|it| it.key.cmp(key)).is_ok();
        let keys = self.pending(slots).flatten().map(|it| &it.key);
        keys.filter(is_in_page).cloned().collect()
    }

    fn list_changes(&self, partition: PartitionId, since: Since) -> Option<Listed> {
        let watermark = self.ledger.partition(partition).settled;
        let span = watermark.0.saturating_sub(since.settled.0);
        self.shared.note_demand(self.lowest_watermark, span);
        let mut from = self.start_of(partition, since.position)?;
        if since.lists_earlier_keys {
            from = (0, 0);
        }
        let settled = if since.position.is_none() || planted!(DeltaSinceWatermark) {
            watermark.max(since.settled)
        } else {
            since.settled
        };
        Some(Listed {
            of: (partition, since),
            flushed: self.flushed_keys(partition, from.0, settled)?,
            entries: self.entries_from(partition, from),
        })
    }

    /// The segment and the put at which the changes begin.
    fn start_of(&self, partition: PartitionId, position: Option<Position>) -> Option<(u64, u32)> {
        let Some([id, segment, greatest, puts, wiped_at]) = position else {
            return Some((0, 0));
        };
        if id == 0 || wiped_at != self.ledger.partition(partition).wiped_at_segment {
            return None;
        }
        if id == self.life.id {
            let is_earlier = (segment, puts) <= (self.life.segment, self.active.puts.into());
            return is_earlier.then_some((segment, puts as u32));
        }
        // A replay may number the puts otherwise.
        let point = Life {
            id,
            segment,
            greatest,
        };
        let tracking = self.shared.tracking.lock();
        tracking.as_ref()?.continues(point).then_some((segment, 0))
    }

    /// The keys in the run files of the segments from `first` on that are not in memory.
    fn flushed_keys(&self, partition: PartitionId, first: u64, settled: Epoch) -> Option<KeyList> {
        let shared = &*self.shared;
        let window_bytes = shared.options.segment_bytes_max.max(WINDOW_BYTES_MIN);
        let mut keys = KeySorter::new(&*shared.disk, window_bytes);
        let segments = first
            ..self
                .frozen
                .first()
                .map_or(self.life.segment, |it| it.segment());
        if segments.is_empty() || planted!(DeltaWithoutIndex) {
            return unless_failed(keys.finish());
        }
        let has_all_rows = || {
            let ledger = shared.ledger.get();
            let kept_after = shared
                .kept_after()?
                .min(ledger.partition(partition).settled);
            let wiped_at =
                [&ledger, &self.ledger].map(|it| it.partition(partition).wiped_at_segment);
            let is_here = wiped_at[0] == wiped_at[1] && ledger.partition(partition).is_indexed();
            (is_here && kept_after.max(ledger.rows_lost(partition)) <= settled).then_some(())
        };
        has_all_rows()?;
        let is_wanted = |file: &RunInfo| {
            file.epoch > settled
                && segments.contains(&file.segment)
                && !self.ledger.is_void(partition, file.segment)
        };
        let files = shared.runs.list().into_iter().filter(is_wanted);
        let epochs: BTreeSet<Epoch> = files.map(|file| file.epoch).collect();
        let start = RowPosition::start_of(partition, 0);
        for epoch in epochs {
            let mut rows = shared.runs.merge(epoch, &start, is_wanted).ok()?;
            while let Some(row) = rows.peek().filter(|row| row.partition == partition) {
                unless_failed(keys.add(&row.key))?;
                rows.advance().ok()?;
            }
            rows.park();
        }
        // A file may have been dropped meanwhile.
        has_all_rows()?;
        unless_failed(keys.finish())
    }
}

/// Without its list of changes, a backup is still right, but costs more.
fn unless_failed<T>(sorted: io::Result<T>) -> Option<T> {
    let warn = |error: &io::Error| {
        tracing::warn!(%error, "cannot sort the changed keys; the backup reads all keys instead");
    };
    sorted.inspect_err(warn).ok()
}

/// Adds the keys of a page's range that have no record.
fn with_absent(PinnedPage { records, end }: PinnedPage, keys: &[Bytes]) -> PinnedPage {
    let read = keys.partition_point(|key| end.as_ref().is_none_or(|end| key <= end));
    if records.len() == read {
        return PinnedPage { records, end };
    }
    let mut found = records.into_iter().peekable();
    let record = |key: &Bytes| {
        found
            .next_if(|it| it.key == key)
            .unwrap_or_else(|| absent(key.clone()))
    };
    let records = keys[..read].iter().map(record).collect();
    PinnedPage { records, end }
}
