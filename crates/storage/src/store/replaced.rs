//! Records that a merge has replaced: the input of garbage collection and eviction.
//!
//! The caller learns the size of each replaced value. It gets the records that had an expiry or
//! were collections, to keep its expiry index current and to find orphaned pages. The engine learns
//! how many of its bytes tombstones supersede, so that it frees them without waiting for the
//! tombstones to be collected.
//!
//! **Invariant**: once the tombstones of the active segment supersede [`flush_worthy_bytes`], the
//! segment is cut [`CUT_DELAY_NS`] later, or as soon after that as the flusher allows.

use mds_types::{Kind, Record, Version};

use super::judge::Accepted;
use super::{Store, StoreError, StoreOptions};
use crate::table::{Entry, Table};

/// Deletes cause at most one extra flush in this time.
const CUT_DELAY_NS: u64 = 10_000_000_000;

/// Superseded bytes that justify a flush, as a fraction of a segment: 1 MiB by default.
const SEGMENT_PARTS: usize = 48;

fn flush_worthy_bytes(options: &StoreOptions) -> u64 {
    (options.segment_bytes_max / SEGMENT_PARTS).max(1) as u64
}

/// The log does not record what tombstones supersede, so a replayed table that has any is assumed
/// to justify a flush.
pub(super) fn estimate_after_replay(table: &mut Table, options: &StoreOptions) {
    if table.has_tombstones() {
        table.note_superseded(flush_worthy_bytes(options));
    }
}

/// A record with a value that a merge has replaced.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Previous {
    /// Its version.
    pub version: Version,
    /// Its encoded length.
    pub bytes: usize,
    /// The record, if it had an expiry or was a collection. A long value is cut short, unless it
    /// names pages.
    pub collectable: Option<Record>,
}

#[derive(Default)]
pub(super) struct Replaced {
    /// One for each record that the last merge applied.
    records: Vec<Option<Previous>>,
    /// A segment that justifies a flush, and when to cut it.
    cut_at_ns: Option<(u64, u64)>,
}

impl Replaced {
    pub(super) fn clear(&mut self) {
        self.records.clear();
    }

    /// `accepted` was put into the `active` table, where it replaced `entry`.
    pub(super) fn note(
        &mut self,
        accepted: &Accepted<'_>,
        entry: Option<Entry>,
        active: &mut Table,
    ) {
        if let Some(old) = &accepted.beneath
            && (old.kind, accepted.record.kind()) == (Kind::Value, Kind::Tombstone)
        {
            active.note_superseded(old.bytes as u64);
        }
        self.records.push(match (entry, &accepted.beneath) {
            (Some(entry), _) => (entry.kind == Kind::Value).then(|| Previous {
                version: entry.version,
                bytes: entry.encoded.len(),
                collectable: entry.is_collectable.then(|| entry.record().ok()).flatten(),
            }),
            (None, Some(old)) if old.kind == Kind::Value => {
                accepted.replaced.map(|version| Previous {
                    version,
                    bytes: old.bytes,
                    collectable: old.collectable.as_deref().cloned(),
                })
            }
            (None, _) => None,
        });
    }
}

impl Store {
    /// For each record that the last merge applied, in order: the value that it replaced, if any.
    pub fn take_replaced(&mut self) -> impl Iterator<Item = Option<Previous>> {
        self.replaced.records.drain(..)
    }

    pub(super) fn cut_for_tombstones(&mut self, mono_ns: u64) -> Result<(), StoreError> {
        let superseded = self.shared.tables.read().active.superseded_bytes();
        if superseded < flush_worthy_bytes(&self.shared.options) {
            return Ok(());
        }
        match self.replaced.cut_at_ns {
            Some((segment, at_ns)) if segment == self.log.id() && mono_ns < at_ns => Ok(()),
            Some((segment, _)) if segment == self.log.id() => self.try_cut(),
            _ => {
                self.replaced.cut_at_ns = Some((self.log.id(), mono_ns + CUT_DELAY_NS));
                Ok(())
            }
        }
    }
}
