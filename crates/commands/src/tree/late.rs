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
use crate::part::{put_number, read_number, take_number};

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

    fn take(bytes: &mut Bytes) -> Option<(usize, Change<E>)> {
        let head = take_number(bytes)?;
        let place = usize::try_from(head >> 2).ok()?;
        let mut length = || usize::try_from(take_number(bytes)?).ok();
        let change = match head & 3 {
            0 => Change::Insert(E::take(bytes)?),
            1 => Change::Remove { bytes: length()? },
            2 => Change::Replace {
                bytes: length()?,
                entry: E::take(bytes)?,
            },
            _ => return None,
        };
        Some((place, change))
    }
}

impl Late {
    pub(super) fn bytes(&self) -> usize {
        self.stored.len() + self.added.len()
    }

    pub(super) fn push<E: Entry>(&mut self, place: usize, change: &Change<E>) {
        change.put(place, &mut self.added);
    }

    /// They have been made where they belong.
    pub(super) fn clear(&mut self) {
        *self = Late::default();
    }

    /// All of them, in their order. Ends early where they are damaged.
    pub(super) fn changes<E: Entry>(&self) -> impl Iterator<Item = (usize, Change<E>)> {
        let mut stored = self.stored.clone();
        let mut added = Bytes::copy_from_slice(&self.added);
        let stored = std::iter::from_fn(move || Change::take(&mut stored));
        stored.chain(std::iter::from_fn(move || Change::take(&mut added)))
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
    pub(super) entry: &'a [u8],
}

/// Goes through changes as they are written. Ends early where they are damaged.
pub(super) fn skim<E: Entry>(mut late: &[u8]) -> impl Iterator<Item = Skimmed<'_>> {
    std::iter::from_fn(move || {
        let head = read_number(&mut late)?;
        let kind = *[Kind::Insert, Kind::Remove, Kind::Replace].get(head as usize & 3)?;
        if let Kind::Remove | Kind::Replace = kind {
            read_number(&mut late)?;
        }
        let length = match kind {
            Kind::Insert | Kind::Replace => E::measure(late)?.0,
            Kind::Remove => 0,
        };
        Some(Skimmed {
            place: usize::try_from(head >> 2).ok()?,
            kind,
            entry: late.split_off(..length)?,
        })
    })
}
