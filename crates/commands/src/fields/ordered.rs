//! The fields of a small hash in pages, which keep the order of their insertion.
//!
//! ```text
//! root    4 | next number | inner node
//! entry   name | value | number              names and values are parts
//! ```
//!
//! The tree is sorted by the hashes of the names, like any other tree of [fields](super::Field), so
//! a command on one field follows one path. A command on all fields sorts them by their numbers.
//!
//! **Invariants**
//!
//! 1. The numbers are distinct, and below the next number. A new field takes the next number, and a
//!    field keeps its number until it is removed. So they ascend in the order of a Redis listpack.
//! 2. A stored tree is [small](crate::Sizes::is_small_hash). So one command can read all of it, and
//!    one round can rewrite it in another form.
//! 3. A scan returns all fields at once, at any cursor. So it misses none if the form has changed.

use std::cmp::Ordering;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::Field;
use crate::btree::pages::{Location, Opened, PageWriter};
use crate::btree::{Entry, Profile, Tree};
use crate::part::{number_at, number_bytes, put_number, take_number};

/// The first byte of the root. No node of a tree starts with it.
const MARK: u8 = 4;

/// A field with its number in the order of insertion.
#[derive(Clone, Debug)]
struct Numbered {
    field: Field,
    number: u64,
}

impl Entry for Numbered {
    const IS_SCATTERED: bool = Field::IS_SCATTERED;
    const PROFILE: Profile = Field::PROFILE;

    fn put(&self, out: &mut BytesMut) {
        self.field.put(out);
        put_number(out, self.number);
    }

    fn take(bytes: &mut Bytes) -> Option<Numbered> {
        Some(Numbered {
            field: Field::take(bytes)?,
            number: take_number(bytes)?,
        })
    }

    fn measure(bytes: &[u8]) -> Option<(usize, usize)> {
        let (field_taken, field_bytes) = Field::measure(bytes)?;
        let (number, taken) = number_at(&bytes[field_taken..])?;
        Some((field_taken + taken, field_bytes + number_bytes(number)))
    }

    fn bytes(&self) -> usize {
        self.field.bytes() + number_bytes(self.number)
    }

    fn sort_key(&self) -> Bytes {
        self.field.sort_key()
    }

    fn cmp_written(bytes: &[u8], sort_key: &[u8]) -> Option<Ordering> {
        Field::cmp_written(bytes, sort_key)
    }

    fn head_written(bytes: &[u8]) -> Option<u32> {
        Field::head_written(bytes)
    }

    fn cmp_sort_key(&self, sort_key: &[u8]) -> Ordering {
        self.field.cmp_sort_key(sort_key)
    }
}

/// A tree of fields that keeps their order.
#[derive(Clone, Debug)]
pub(crate) struct Ordered {
    tree: Tree<Numbered>,
    next_number: u64,
}

impl Ordered {
    /// A tree of fields in this order. Their names are distinct.
    pub(super) fn of(fields: impl Iterator<Item = Field>) -> Ordered {
        let numbered = fields.zip(0..);
        let tree = Tree::sorted(numbered.map(|(field, number)| Numbered { field, number }));
        Ordered {
            next_number: tree.len() as u64,
            tree,
        }
    }

    /// Whether a root has this form.
    pub(super) fn is_root(bytes: &[u8]) -> bool {
        bytes.first() == Some(&MARK)
    }

    /// Reads what [`Ordered::put_root`] wrote.
    pub(super) fn decode(mut opened: Opened) -> Option<Ordered> {
        let mark = opened.bytes.try_get_u8().ok();
        mark.filter(|mark| *mark == MARK)?;
        Some(Ordered {
            next_number: take_number(&mut opened.bytes)?,
            tree: Tree::take_last(opened)?,
        })
    }

    pub(super) fn put_root(&self, out: &mut BytesMut) {
        out.put_u8(MARK);
        put_number(out, self.next_number);
        self.tree.put_root(out);
    }

    /// Whether the fields may be stored in this form.
    pub(super) fn may_stay(&self, writer: &PageWriter<'_>) -> bool {
        writer.sizes.is_small_hash(self.len(), self.bytes())
    }

    /// As [`Tree::pack`].
    pub(super) fn pack(&mut self, writer: &mut PageWriter<'_>) -> bool {
        self.tree.pack(writer)
    }

    pub(super) fn location(&self) -> Option<&Location> {
        self.tree.location()
    }

    pub(super) fn len(&self) -> usize {
        self.tree.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.tree.bytes()
    }

    pub(super) fn get(&self, name: &[u8]) -> Option<Bytes> {
        let (_, entry) = self.tree.find(&Field::sort_key_of(name))?;
        Some(entry.field.value)
    }

    /// Returns whether the name is new.
    pub(super) fn set(&mut self, field: Field) -> bool {
        let spot = self.tree.seek(&field.sort_key());
        let number = match &spot.entry {
            Some(old) if old.field.value == field.value && !self.tree.awaits_flush() => {
                return false;
            }
            Some(old) => old.number,
            None => self.next_number,
        };
        // Only a damaged root comes near the limit.
        self.next_number = self.next_number.max(number.saturating_add(1));
        self.tree.put_at(spot, Numbered { field, number }).is_none()
    }

    pub(super) fn remove(&mut self, name: &[u8]) -> bool {
        self.tree.take_out(&Field::sort_key_of(name)).is_some()
    }

    /// The field at a position of the tree, which is not its position in the order of insertion.
    pub(super) fn at(&self, place: usize) -> Option<&Field> {
        Some(&self.tree.get(place)?.field)
    }

    /// The fields in the order of their insertion. It reads all pages.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Field> {
        let mut entries: Vec<&Numbered> = self.tree.iter().collect();
        entries.sort_unstable_by_key(|entry| entry.number);
        entries.into_iter().map(|entry| &entry.field)
    }

    /// As [`Tree::detach`].
    pub(super) fn detach(&mut self) {
        self.tree.detach();
    }
}
