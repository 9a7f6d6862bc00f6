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

use bytes::{BufMut, Bytes, BytesMut};

use super::Entry;
use crate::part::{put_number, read_number};

/// The typical bytes that one Paxos round adds to a buffer.
const ADDED_BYTES: usize = 256;

/// A change of the entry at a position.
#[derive(Clone, Debug)]
pub(super) enum Change<E> {
    /// Inserts this entry before it.
    Insert(E),
    /// Removes it.
    Remove { bytes: usize },
    /// Replaces it with this entry.
    Replace { bytes: usize, entry: E },
}

/// The buffered changes of one link.
#[derive(Clone, Debug, Default)]
pub(super) struct Buffer {
    stored: Bytes,
    added: BytesMut,
    added_changes: usize,
}

impl<E: Entry> Change<E> {
    fn put(&self, place: usize, out: &mut BytesMut) {
        let mut head = |kind: u64| put_number(out, (place as u64) << 2 | kind);
        match self {
            Change::Insert(entry) => {
                head(0);
                entry.put(out);
            }
            Change::Remove { bytes } => {
                head(1);
                put_number(out, *bytes as u64);
            }
            Change::Replace { bytes, entry } => {
                head(2);
                put_number(out, *bytes as u64);
                entry.put(out);
            }
        }
    }

    /// Decodes a change that was skimmed from these bytes.
    fn decode(skimmed: &Skimmed<'_>, written: &Bytes) -> Option<Change<E>> {
        let entry = || E::take(&mut written.slice_ref(skimmed.entry));
        let bytes = skimmed.removed_bytes;
        Some(match skimmed.kind {
            Kind::Insert => Change::Insert(entry()?),
            Kind::Remove => Change::Remove { bytes },
            Kind::Replace => Change::Replace {
                bytes,
                entry: entry()?,
            },
        })
    }
}

impl Buffer {
    pub(super) fn bytes(&self) -> usize {
        self.stored.len() + self.added.len()
    }

    pub(super) fn push<E: Entry>(&mut self, place: usize, change: &Change<E>) {
        if self.added.is_empty() {
            self.added.reserve(ADDED_BYTES);
        }
        change.put(place, &mut self.added);
        self.added_changes += 1;
    }

    /// The number of changes that were pushed since it was read.
    pub(super) fn added_changes(&self) -> usize {
        self.added_changes
    }

    /// Empties the buffer after its changes have been applied to the page.
    pub(super) fn clear(&mut self) {
        *self = Buffer::default();
    }

    /// Applies the changes in order. Stops at damaged bytes.
    pub(super) fn replay<E: Entry>(&self, mut make: impl FnMut(usize, &Change<E>)) {
        for written in [&self.stored, &Bytes::copy_from_slice(&self.added)] {
            for skimmed in skim::<E>(written) {
                let Some(change) = Change::decode(&skimmed, written) else {
                    return;
                };
                make(skimmed.place, &change);
            }
        }
    }

    /// The bytes of the entries that the changes remove or replace.
    pub(super) fn removed_bytes<E: Entry>(&self) -> usize {
        let all = self.parts().into_iter().flat_map(skim::<E>);
        all.fold(0, |sum, one| sum.saturating_add(one.removed_bytes))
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

    /// The encoded changes, oldest first.
    pub(super) fn parts(&self) -> [&[u8]; 2] {
        [&self.stored, &self.added]
    }
}

/// The kind of a [`Change`], and by how much it shifts the later entries.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    Insert = 1,
    Remove = -1,
    Replace = 0,
}

/// A change whose entry was not decoded.
pub(super) struct Skimmed<'a> {
    pub(super) place: usize,
    pub(super) kind: Kind,
    removed_bytes: usize,
    pub(super) entry: &'a [u8],
}

/// Iterates over encoded changes. Stops at damaged bytes.
pub(super) fn skim<E: Entry>(mut buffer: &[u8]) -> impl Iterator<Item = Skimmed<'_>> {
    std::iter::from_fn(move || {
        let head = read_number(&mut buffer)?;
        let kind = *[Kind::Insert, Kind::Remove, Kind::Replace].get(head as usize & 3)?;
        let removed_bytes = match kind {
            Kind::Insert => 0,
            Kind::Remove | Kind::Replace => usize::try_from(read_number(&mut buffer)?).ok()?,
        };
        let length = match kind {
            Kind::Insert | Kind::Replace => E::measure(buffer)?.0,
            Kind::Remove => 0,
        };
        Some(Skimmed {
            place: usize::try_from(head >> 2).ok()?,
            kind,
            removed_bytes,
            entry: buffer.split_off(..length)?,
        })
    })
}
