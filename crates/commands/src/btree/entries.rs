//! The entries of a leaf, decoded lazily.
//!
//! A command decodes only the entries that its search visits. The others are measured, and copied
//! unchanged when the page is written.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::collections::VecDeque;
use std::ops::Range;
use std::rc::Rc;

use bytes::{BufMut, Bytes, BytesMut};

use super::Entry;
use super::buffer::{Change, Kind, NewEntry};

/// The typical size of an entry.
pub(super) const USUAL_BYTES: usize = 16;

/// The entries of a leaf.
#[derive(Clone, Debug)]
pub(super) struct Entries<E> {
    /// The page that they were read from.
    page: Bytes,
    /// The encoded entries that came from buffers. Their offsets go on after those of the page.
    added: Vec<u8>,
    slots: VecDeque<Slot<E>>,
    bytes: usize,
}

#[derive(Clone, Debug)]
struct Slot<E> {
    /// The offsets of its encoded form; equal if it has none.
    start: u32,
    end: u32,
    /// Its [`Entry::bytes`].
    bytes: u32,
    entry: OnceCell<Rc<E>>,
}

impl<E> Default for Entries<E> {
    fn default() -> Entries<E> {
        Entries {
            page: Bytes::new(),
            added: Vec::new(),
            slots: VecDeque::new(),
            bytes: 0,
        }
    }
}

impl<E: Entry> Slot<E> {
    fn of(entry: E) -> Slot<E> {
        Slot {
            start: 0,
            end: 0,
            bytes: entry.bytes() as u32,
            entry: OnceCell::from(Rc::new(entry)),
        }
    }

    fn range(&self) -> Range<usize> {
        self.start as usize..self.end as usize
    }
}

impl<E: Entry> FromIterator<E> for Entries<E> {
    fn from_iter<I: IntoIterator<Item = E>>(entries: I) -> Entries<E> {
        let slots: VecDeque<Slot<E>> = entries.into_iter().map(Slot::of).collect();
        Entries {
            page: Bytes::new(),
            added: Vec::new(),
            bytes: slots.iter().map(|slot| slot.bytes as usize).sum(),
            slots,
        }
    }
}

impl<E: Entry> Entries<E> {
    /// Reads a sequence of entries that [`Entry::put`] wrote.
    pub(super) fn read(page: Bytes) -> Option<Entries<E>> {
        let mut slots = VecDeque::with_capacity(page.len() / USUAL_BYTES);
        let (mut bytes, mut start) = (0, 0);
        while start < page.len() {
            let (length, entry_bytes) = E::measure(&page[start..])?;
            let end = start + length;
            slots.push_back(Slot {
                start: start as u32,
                end: end as u32,
                bytes: entry_bytes as u32,
                entry: OnceCell::new(),
            });
            bytes += entry_bytes;
            start = end;
        }
        // With long entries, the unused slots would take more memory than the page.
        if slots.len() < slots.capacity() / 4 {
            slots.shrink_to_fit();
        }
        Some(Entries {
            page,
            added: Vec::new(),
            slots,
            bytes,
        })
    }

    /// The bytes at offsets that lie either all in the page or all after it.
    fn written(&self, range: Range<usize>) -> &[u8] {
        match range.start.checked_sub(self.page.len()) {
            Some(start) => &self.added[start..start + range.len()],
            None => &self.page[range],
        }
    }

    fn entry<'a>(&self, slot: &'a Slot<E>) -> Option<&'a E> {
        if slot.entry.get().is_none() {
            let mut bytes = match slot.end as usize <= self.page.len() {
                true => self.page.slice(slot.range()),
                false => Bytes::copy_from_slice(self.written(slot.range())),
            };
            let _ = slot.entry.set(Rc::new(E::take(&mut bytes)?));
        }
        slot.entry.get().map(|entry| &**entry)
    }

    /// Copies an encoded entry, and returns its offsets.
    fn add_written(&mut self, entry: &[u8]) -> (u32, u32) {
        let start = self.page.len() + self.added.len();
        self.added.extend_from_slice(entry);
        (start as u32, (start + entry.len()) as u32)
    }

    pub(super) fn put(&self, out: &mut BytesMut) {
        // Entries that are adjacent in the page are copied in one piece.
        let mut run = 0..0;
        for slot in &self.slots {
            let place = slot.range();
            if place.start == run.end && run.end != self.page.len() && !place.is_empty() {
                run.end = place.end;
                continue;
            }
            out.put_slice(self.written(run));
            run = place;
            if run.is_empty()
                && let Some(entry) = slot.entry.get()
            {
                entry.put(out);
            }
        }
        out.put_slice(self.written(run));
    }

    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    /// The sum of [`Entry::bytes`].
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The size of each entry.
    pub(super) fn sizes(&self) -> Vec<usize> {
        self.slots.iter().map(|slot| slot.bytes as usize).collect()
    }

    pub(super) fn get(&self, place: usize) -> Option<&E> {
        self.entry(self.slots.get(place)?)
    }

    /// What [`Entry::put`] writes of the entry at a position, which must exist.
    pub(super) fn encoded(&self, place: usize) -> Cow<'_, [u8]> {
        let slot = &self.slots[place];
        match slot.entry.get() {
            Some(entry) if slot.range().is_empty() => {
                let mut encoded = BytesMut::new();
                entry.put(&mut encoded);
                Cow::Owned(encoded.into())
            }
            _ => Cow::Borrowed(self.written(slot.range())),
        }
    }

    pub(super) fn first(&self) -> Option<&E> {
        self.get(0)
    }

    pub(super) fn last(&self) -> Option<&E> {
        self.get(self.len().checked_sub(1)?)
    }

    /// The number of entries before a sort key.
    pub(super) fn count_before(&self, sort_key: &[u8]) -> usize {
        let is_before = |slot: &Slot<E>| match slot.entry.get() {
            Some(entry) => NewEntry::Decoded(&**entry).is_before(sort_key),
            None => NewEntry::<E>::Written(self.written(slot.range())).is_before(sort_key),
        };
        self.slots.partition_point(is_before)
    }

    pub(super) fn change(&mut self, place: usize, change: &Change<'_, E>) {
        if change.kind == Kind::Remove {
            let removed = self.slots.remove(place);
            self.bytes -= removed.map_or(0, |slot| slot.bytes as usize);
            return;
        }
        let slot = match change.entry {
            NewEntry::Decoded(entry) => Slot::of(entry.clone()),
            NewEntry::Written(entry) => {
                let (start, end) = self.add_written(entry);
                Slot {
                    start,
                    end,
                    bytes: change.added_bytes as u32,
                    entry: OnceCell::new(),
                }
            }
        };
        if change.kind == Kind::Insert {
            self.bytes += slot.bytes as usize;
            self.slots.insert(place.min(self.slots.len()), slot);
        } else if let Some(old) = self.slots.get_mut(place) {
            self.bytes = self.bytes + slot.bytes as usize - old.bytes as usize;
            *old = slot;
        }
    }

    pub(super) fn cut(&mut self, places: Range<usize>) {
        let end = places.end.min(self.slots.len());
        let removed = self.slots.drain(places.start.min(end)..end);
        self.bytes -= removed.map(|slot| slot.bytes as usize).sum::<usize>();
    }

    /// Keeps the first `length` entries and returns the rest.
    pub(super) fn split_off(&mut self, length: usize) -> Entries<E> {
        let mut slots = self.slots.split_off(length);
        if self.slots.capacity() > 2 * length {
            self.slots.shrink_to_fit();
        }
        let bytes = slots.iter().map(|slot| slot.bytes as usize).sum();
        self.bytes -= bytes;
        let mut others = Entries {
            page: self.page.clone(),
            bytes,
            ..Entries::default()
        };
        for slot in slots
            .iter_mut()
            .filter(|it| it.end as usize > self.page.len())
        {
            (slot.start, slot.end) = others.add_written(self.written(slot.range()));
        }
        Entries { slots, ..others }
    }

    /// Appends the entries of another leaf.
    pub(super) fn append(&mut self, others: &Entries<E>) {
        for slot in &others.slots {
            if let Some(entry) = others.entry(slot) {
                self.change(self.len(), &Change::put(None, entry));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn they_are_written_as_they_were_read_and_changed(
            parts in prop::collection::vec(any::<Vec<u8>>(), 0..20),
            changes in prop::collection::vec((0..4, 0..20_usize, any::<Vec<u8>>()), 0..20),
        ) {
            let mut model: Vec<Bytes> = parts.into_iter().map(Bytes::from).collect();
            let written = |entries: &Entries<Bytes>| {
                let mut out = BytesMut::new();
                entries.put(&mut out);
                out.freeze()
            };
            let page = written(&model.iter().cloned().collect());
            let mut entries: Entries<Bytes> = Entries::read(page.clone()).unwrap();
            prop_assert_eq!(written(&entries), page);
            for (what, place, part) in changes {
                let place = place % (model.len() + 1);
                let (part, mut encoded) = (Bytes::from(part), BytesMut::new());
                Entry::put(&part, &mut encoded);
                let mut put = Change::put(model.get(place).filter(|_| what == 2), &part);
                if part.len() % 3 > 0 {
                    put.entry = NewEntry::Written(&encoded);
                }
                match what {
                    0 => {
                        model.insert(place, part.clone());
                        entries.change(place, &put);
                    }
                    1 if place < model.len() => {
                        entries.change(place, &Change::remove(&model.remove(place)));
                    }
                    2 if place < model.len() => {
                        model[place] = part.clone();
                        entries.change(place, &put);
                    }
                    3 => {
                        let others = entries.split_off(place);
                        entries.append(&others);
                    }
                    _ => {}
                }
                let found: Vec<_> = (0..entries.len()).filter_map(|at| entries.get(at)).collect();
                prop_assert_eq!(found, model.iter().collect::<Vec<_>>());
            }
            let whole: Entries<Bytes> = model.into_iter().collect();
            prop_assert_eq!(written(&entries), written(&whole));
            prop_assert_eq!(entries.bytes(), whole.bytes());
        }

        #[test]
        fn any_page_is_entries_or_none(page: Vec<u8>) {
            if let Some(entries) = Entries::<Bytes>::read(page.into()) {
                let there = (0..entries.len()).filter(|place| entries.get(*place).is_some());
                prop_assert_eq!(there.count(), entries.len());
            }
        }
    }
}
