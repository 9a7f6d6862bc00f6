//! Late changes: what has changed behind a link since its page was written.
//!
//! To store a page costs the same whether one of its entries has changed or all. So changes wait
//! beside the link to it, in the page above or in the collection's own record, and go down together
//! once there are many. Whoever follows the link makes them.
//!
//! ```text
//! change   place * 4 + 0 | entry            put before the one at that place
//!          place * 4 + 1 | bytes            removed, and how long it was
//!          place * 4 + 2 | bytes | entry    replaced, and how long the one before was
//! ```
//!
//! **Invariants**
//!
//! 1. A page with its late changes, made in their order, is what lies behind its link.
//! 2. Places count from the first entry behind the link, at the time of the change.

use bytes::{BufMut, Bytes, BytesMut};

use super::Entry;
use crate::part::{put_number, read_number};

/// Bytes of the changes that one vote adds beside a link, as a rule.
const ADDED_BYTES: usize = 256;

/// What happens to the entry at a place.
#[derive(Clone, Debug)]
pub(super) enum Change<E> {
    /// This one comes before it.
    Insert(E),
    /// It goes.
    Remove { bytes: usize },
    /// This one takes its place.
    Replace { bytes: usize, entry: E },
}

/// See the module's chapter.
#[derive(Clone, Debug, Default)]
pub(super) struct Late {
    stored: Bytes,
    added: BytesMut,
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

    /// Decodes what was skimmed of these bytes.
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

impl Late {
    pub(super) fn bytes(&self) -> usize {
        self.stored.len() + self.added.len()
    }

    pub(super) fn push<E: Entry>(&mut self, place: usize, change: &Change<E>) {
        if self.added.is_empty() {
            self.added.reserve(ADDED_BYTES);
        }
        change.put(place, &mut self.added);
    }

    /// They have been made where they belong.
    pub(super) fn clear(&mut self) {
        *self = Late::default();
    }

    /// Goes through all of them, in their order. Ends early where they are damaged.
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

    /// Bytes of the entries that they remove or replace.
    pub(super) fn removed_bytes<E: Entry>(&self) -> usize {
        let all = self.parts().into_iter().flat_map(skim::<E>);
        all.fold(0, |sum, one| sum.saturating_add(one.removed_bytes))
    }

    pub(super) fn put(&self, out: &mut BytesMut) {
        put_number(out, self.bytes() as u64);
        out.put_slice(&self.stored);
        out.put_slice(&self.added);
    }

    /// Those that were stored so.
    pub(super) fn of(stored: Bytes) -> Late {
        let added = BytesMut::new();
        Late { stored, added }
    }

    /// All of them as they are written, the earlier ones first.
    pub(super) fn parts(&self) -> [&[u8]; 2] {
        [&self.stored, &self.added]
    }
}

/// Which [`Change`] it is, and by how much it moves the entries behind it.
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

/// Goes through changes as they are written. Ends early where they are damaged.
pub(super) fn skim<E: Entry>(mut late: &[u8]) -> impl Iterator<Item = Skimmed<'_>> {
    std::iter::from_fn(move || {
        let head = read_number(&mut late)?;
        let kind = *[Kind::Insert, Kind::Remove, Kind::Replace].get(head as usize & 3)?;
        let removed_bytes = match kind {
            Kind::Insert => 0,
            Kind::Remove | Kind::Replace => usize::try_from(read_number(&mut late)?).ok()?,
        };
        let length = match kind {
            Kind::Insert | Kind::Replace => E::measure(late)?.0,
            Kind::Remove => 0,
        };
        Some(Skimmed {
            place: usize::try_from(head >> 2).ok()?,
            kind,
            removed_bytes,
            entry: late.split_off(..length)?,
        })
    })
}
