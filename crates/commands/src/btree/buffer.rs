//! Buffered changes: what has changed below a link since its page was written.
//!
//! Writing a page costs the same for one changed entry as for many. So, as in a B-epsilon tree,
//! changes are buffered with the link, in the parent page or in the collection's own record, and
//! flushed together. A reader that follows the link applies them.
//!
//! ```text
//! change   position * 4 + 0 | entry            insert
//!          position * 4 + 1 | bytes            remove an entry of that size
//!          position * 4 + 2 | bytes | entry    replace an entry of that size
//! ```
//!
//! **Invariants**
//!
//! 1. The child of a link is its page with the buffered changes applied in order.
//! 2. A position counts from the child's first entry at the time of the change.

use std::cell::OnceCell;

use bytes::{BufMut, Bytes, BytesMut};
use mds_types::prefetch::{prefetch, prefetch_up_to};

use super::Entry;
use super::entries::USUAL_BYTES;
use super::index::PREFETCHED_BYTES_MAX;
use crate::part::{put_number, read_number};

/// The typical bytes that one Paxos round adds to a buffer.
const ADDED_BYTES: usize = 256;

/// The kind of a [`Change`], and by how much it shifts the later entries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    Insert = 1,
    Remove = -1,
    Replace = 0,
}

/// A change at a position: of the entry there, or an insertion before it.
pub(super) struct Change<'a, E> {
    pub(super) kind: Kind,
    /// The [`Entry::bytes`] of the old entry and of the new one; zero if there is none.
    pub(super) removed_bytes: usize,
    pub(super) added_bytes: usize,
    pub(super) entry: NewEntry<'a, E>,
}

/// The entry that a change adds. It moves from buffer to buffer without being decoded.
pub(super) enum NewEntry<'a, E> {
    Decoded(&'a E),
    /// Empty for a removal.
    Written(&'a [u8]),
}

/// What a search needs of a change.
#[derive(Clone, Copy, Debug)]
pub(super) struct Step {
    pub(super) place: usize,
    /// The offset of its entry.
    pub(super) start: u32,
    pub(super) kind: Kind,
}

/// The buffered changes of one link.
#[derive(Clone, Debug, Default)]
pub(super) struct Buffer {
    stored: Bytes,
    added: BytesMut,
    added_changes: usize,
    /// Its [`Buffer::removed_bytes`], if they are known without a scan.
    removed_bytes: Option<usize>,
    /// All changes, once the buffer has been searched.
    steps: OnceCell<Vec<Step>>,
}

impl<'a, E: Entry> Change<'a, E> {
    /// Adds an entry, in place of the old one if there is one.
    pub(super) fn put(old: Option<&E>, entry: &'a E) -> Change<'a, E> {
        Change {
            kind: old.map_or(Kind::Insert, |_| Kind::Replace),
            removed_bytes: old.map_or(0, E::bytes),
            added_bytes: entry.bytes(),
            entry: NewEntry::Decoded(entry),
        }
    }

    pub(super) fn remove(old: &E) -> Change<'a, E> {
        Change {
            kind: Kind::Remove,
            removed_bytes: old.bytes(),
            added_bytes: 0,
            entry: NewEntry::Written(&[]),
        }
    }

    /// Reads a change with its position and the length of its entry. None at damaged bytes.
    #[inline(always)]
    fn read(buffer: &mut &'a [u8]) -> Option<(usize, Change<'a, E>, usize)> {
        let head = read_number(buffer)?;
        let kind = *[Kind::Insert, Kind::Remove, Kind::Replace].get(head as usize & 3)?;
        let removed_bytes = match kind {
            Kind::Insert => 0,
            Kind::Remove | Kind::Replace => usize::try_from(read_number(buffer)?).ok()?,
        };
        let (length, added_bytes) = match kind {
            Kind::Insert | Kind::Replace => E::measure(buffer)?,
            Kind::Remove => (0, 0),
        };
        let change = Change {
            kind,
            removed_bytes,
            added_bytes,
            entry: NewEntry::Written(buffer.split_off(..length)?),
        };
        Some((usize::try_from(head >> 2).ok()?, change, length))
    }
}

impl<E: Entry> NewEntry<'_, E> {
    pub(super) fn is_before(&self, sort_key: &[u8]) -> bool {
        match self {
            NewEntry::Decoded(entry) => entry.cmp_sort_key(sort_key).is_lt(),
            NewEntry::Written(entry) => {
                E::cmp_written(entry, sort_key).is_some_and(|it| it.is_lt())
            }
        }
    }
}

impl Buffer {
    pub(super) fn bytes(&self) -> usize {
        self.stored.len() + self.added.len()
    }

    pub(super) fn push<E: Entry>(&mut self, place: usize, change: &Change<'_, E>) {
        let (out, kind) = (&mut self.added, change.kind);
        if out.is_empty() {
            *out = BytesMut::with_capacity(ADDED_BYTES);
        }
        let code = match kind {
            Kind::Insert => 0,
            Kind::Remove => 1,
            Kind::Replace => 2,
        };
        put_number(out, (place as u64) << 2 | code);
        if kind != Kind::Insert {
            put_number(out, change.removed_bytes as u64);
        }
        if let Some(steps) = self.steps.get_mut() {
            let start = (self.stored.len() + out.len()) as u32;
            steps.push(Step { place, start, kind });
        }
        match change.entry {
            NewEntry::Decoded(entry) => entry.put(out),
            NewEntry::Written(entry) => out.extend_from_slice(entry),
        }
        self.added_changes += 1;
        self.removed_bytes = self
            .removed_bytes
            .map(|sum| sum.saturating_add(change.removed_bytes));
    }

    /// Starts to load what a search reads and a change writes, while the levels below are searched.
    pub(super) fn prefetch(&self) {
        if let Some(steps) = self.steps.get() {
            prefetch_up_to(&steps[..], PREFETCHED_BYTES_MAX);
        }
        if let Some(end) = self.added.last() {
            prefetch(end);
        }
    }

    pub(super) fn has_same_changes(&self, other: &Buffer) -> bool {
        self.stored == other.stored && self.added == other.added
    }

    /// Whether it had changes when it was read.
    pub(super) fn has_stored_changes(&self) -> bool {
        !self.stored.is_empty()
    }

    /// The number of changes that were pushed since it was read.
    pub(super) fn added_changes(&self) -> usize {
        self.added_changes
    }

    /// Empties the buffer after its changes have been applied to the page.
    pub(super) fn clear(&mut self) {
        *self = Buffer {
            removed_bytes: Some(0),
            ..Buffer::default()
        };
    }

    /// Prepares it for a long life: it lets go of its page, and is not scanned for removals again.
    pub(super) fn detach<E: Entry>(&mut self) {
        self.stored = Bytes::copy_from_slice(&self.stored);
        self.removed_bytes = Some(self.removed_bytes::<E>());
    }

    /// The next execution counts its [own changes](Buffer::added_changes).
    pub(super) fn forget_added_changes(&mut self) {
        self.added_changes = 0;
    }

    /// The encoded changes.
    pub(super) fn to_vec(&self) -> Vec<u8> {
        [&self.stored[..], &self.added].concat()
    }

    /// Whether these are its encoded changes.
    pub(super) fn has_bytes(&self, bytes: &[u8]) -> bool {
        bytes.strip_prefix(&self.stored[..]) == Some(&self.added[..])
    }

    /// The memory that it has allocated, once it is [detached](Buffer::detach).
    pub(super) fn memory_bytes(&self) -> usize {
        let steps = self.steps.get().map_or(0, Vec::capacity);
        self.stored.len() + self.added.capacity() + steps * size_of::<Step>()
    }

    /// Applies the changes in order. Stops at damaged bytes.
    pub(super) fn replay<E: Entry>(&self, mut make: impl FnMut(usize, &Change<'_, E>)) {
        for mut rest in [&self.stored[..], &self.added] {
            while let Some((place, change, _)) = Change::read(&mut rest) {
                make(place, &change);
            }
        }
    }

    /// The bytes of the entries that the changes remove or replace.
    pub(super) fn removed_bytes<E: Entry>(&self) -> usize {
        debug_assert!(
            self.removed_bytes
                .is_none_or(|it| it == self.count_removed::<E>())
        );
        self.removed_bytes
            .unwrap_or_else(|| self.count_removed::<E>())
    }

    /// Takes that sum from the index of its page.
    pub(super) fn set_removed_bytes(&mut self, bytes: usize) {
        self.removed_bytes = Some(bytes);
    }

    fn count_removed<E: Entry>(&self) -> usize {
        let mut sum = 0_usize;
        self.replay::<E>(|_, change| sum = sum.saturating_add(change.removed_bytes));
        sum
    }

    pub(super) fn put(&self, out: &mut BytesMut) {
        put_number(out, self.bytes() as u64);
        out.put_slice(&self.stored);
        out.put_slice(&self.added);
    }

    /// The buffer with these stored changes.
    pub(super) fn of(stored: Bytes) -> Buffer {
        Buffer {
            stored,
            ..Buffer::default()
        }
    }

    /// The changes, oldest first.
    pub(super) fn steps<E: Entry>(&self) -> &[Step] {
        self.steps.get_or_init(|| {
            let mut steps = Vec::with_capacity(self.bytes() / USUAL_BYTES);
            add_steps::<E>(&self.stored, self.stored.len(), &mut steps);
            add_steps::<E>(&self.added, self.bytes(), &mut steps);
            steps
        })
    }

    /// The bytes that begin at the offset of one of its steps.
    pub(super) fn bytes_from(&self, start: usize) -> &[u8] {
        match start.checked_sub(self.stored.len()) {
            Some(start) => &self.added[start..],
            None => &self.stored[start..],
        }
    }
}

/// Appends the steps of encoded changes that end at this offset. Stops at damaged bytes.
/// Returns the bytes that they remove.
pub(super) fn add_steps<E: Entry>(mut buffer: &[u8], end: usize, steps: &mut Vec<Step>) -> usize {
    let mut removed_bytes = 0_usize;
    while let Some((place, change, length)) = Change::<E>::read(&mut buffer) {
        let (start, kind) = ((end - buffer.len() - length) as u32, change.kind);
        steps.push(Step { place, start, kind });
        removed_bytes = removed_bytes.saturating_add(change.removed_bytes);
    }
    removed_bytes
}
