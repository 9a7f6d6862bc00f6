//! Names with values, each name once: what hashes and sets are.
//!
//! As long as they lie whole in their record they are in the order in which they came; in pages, in
//! that of their names' hashes. A small hash keeps the first order in pages too: see [`ordered`].

mod difference;
mod ordered;
mod stored;

use std::cmp::Ordering;

use bytes::{BufMut, Bytes, BytesMut};
use foldhash::fast::RandomState;
use indexmap::IndexMap;
use xxhash_rust::xxh3::xxh3_64;

pub(crate) use self::difference::FieldChanges;
use self::ordered::Ordered;
use self::stored::{Stored, read_field};
use super::part::{measure_part, part_bytes, put_part, read_part, take_part};
use crate::btree::pages::{Location, Opened, PageWriter, paged, whole};
use crate::btree::{Direction, Entry, MANY_ENTRIES_MIN, PageFeed, Profile, Tree, cmp_numbered};
use crate::encoded::STRING_OVERHEAD_BYTES;
use crate::types::keys::NUMBERS_MAX;
use crate::{Encoder, Refusal, integer};

/// Bits of a name's hash that are no part of a [decoded cursor](crate::cursor).
const CURSOR_SHIFT: u32 = u64::BITS - crate::cursor::POSITION_BITS;

/// Fields are removed from a map up to this length, which moves all later ones. A longer map, as
/// one request can build before it is stored, becomes a tree first.
const SHIFTED_MAX: usize = 4_096;

type Map = IndexMap<Bytes, Bytes, RandomState>;

/// A name with its value.
#[derive(Clone, Debug)]
pub(crate) struct Field {
    pub(crate) name: Bytes,
    pub(crate) value: Bytes,
}

impl Field {
    /// Where the field with a name belongs.
    pub(crate) fn sort_key_of(name: &[u8]) -> Bytes {
        let mut sort_key = BytesMut::with_capacity(8 + name.len());
        sort_key.put_u64(sort_key_of_name(name));
        sort_key.put_slice(name);
        sort_key.freeze()
    }
}

impl Entry for Field {
    const IS_SCATTERED: bool = true;
    const PROFILE: Profile = Profile::Uneven;

    fn put(&self, out: &mut BytesMut) {
        put_part(out, &self.name);
        put_part(out, &self.value);
    }

    fn take(bytes: &mut Bytes) -> Option<Field> {
        Some(Field {
            name: take_part(bytes)?,
            value: take_part(bytes)?,
        })
    }

    #[inline(always)]
    fn measure(bytes: &[u8]) -> Option<(usize, usize)> {
        let (name_taken, name) = measure_part(bytes)?;
        let (value_taken, value) = measure_part(&bytes[name_taken..])?;
        let taken = name_taken + value_taken;
        Some((taken, part_bytes(name) + part_bytes(value)))
    }

    fn bytes(&self) -> usize {
        part_bytes(self.name.len()) + part_bytes(self.value.len())
    }

    fn sort_key(&self) -> Bytes {
        Field::sort_key_of(&self.name)
    }

    fn cmp_written(mut bytes: &[u8], sort_key: &[u8]) -> Option<Ordering> {
        let name = read_part(&mut bytes)?;
        Some(cmp_numbered(xxh3_64(name), name, sort_key))
    }

    fn head_written(mut bytes: &[u8]) -> Option<u32> {
        Some((xxh3_64(read_part(&mut bytes)?) >> 32) as u32)
    }

    fn cmp_sort_key(&self, sort_key: &[u8]) -> Ordering {
        cmp_numbered(xxh3_64(&self.name), &self.name, sort_key)
    }
}

/// The number by which a tree sorts the field or the member with this name.
pub fn sort_key_of_name(name: &[u8]) -> u64 {
    xxh3_64(name)
}

/// The sort keys of these names, ascending.
pub(crate) fn sort_keys_of(names: &[Bytes]) -> impl Iterator<Item = Bytes> {
    let mut names = Vec::from_iter(names.iter().map(|name| (sort_key_of_name(name), name)));
    names.sort_unstable();
    names.into_iter().map(|(_, name)| Field::sort_key_of(name))
}

/// The cursor of the field with this name.
pub(crate) fn cursor_of(name: &[u8]) -> u64 {
    xxh3_64(name) >> CURSOR_SHIFT
}

/// Some fields from a cursor on, about `count`, and where the next ones begin: zero behind the
/// last. Whoever goes on to that meets each field that stays.
pub(crate) fn scan(tree: &Tree<Field>, cursor: u64, count: usize) -> (Vec<&Field>, u64) {
    let from = tree.count_before(&(cursor << CURSOR_SHIFT).to_be_bytes());
    let (mut found, mut latest) = (Vec::new(), None);
    for (_, field) in tree.range(from..tree.len()) {
        let place = cursor_of(&field.name);
        if found.len() >= count && latest != Some(place) {
            return (found, place);
        }
        latest = Some(place);
        found.push(field);
    }
    (found, 0)
}

/// Whether Redis would keep these as a set of integers, which is not in the order of a hash table.
fn is_intset(few: &Map) -> bool {
    let is_number = |(name, value): (&Bytes, &Bytes)| value.is_empty() && integer(name).is_some();
    few.len() <= NUMBERS_MAX && few.iter().all(is_number)
}

/// The lengths of all names and values.
fn lengths(few: &Map) -> impl Iterator<Item = usize> {
    few.iter()
        .flat_map(|(name, value)| [name.len(), value.len()])
}

/// See the module's chapter.
#[derive(Clone, Debug)]
pub(crate) enum Fields {
    Stored(Stored),
    Few(Map, usize),
    /// Only a hash has this form.
    Ordered(Ordered),
    Many(Tree<Field>),
}

impl Default for Fields {
    fn default() -> Fields {
        Fields::Few(IndexMap::default(), 0)
    }
}

impl Fields {
    /// Reads what [`Fields::encode`] wrote.
    pub(crate) fn decode(opened: Opened, has_values: bool) -> Option<Fields> {
        if !opened.locations.is_empty() {
            if has_values && Ordered::is_root(&opened.bytes) {
                return Ordered::decode(opened).map(Fields::Ordered);
            }
            return Tree::take_last(opened).map(Fields::Many);
        }
        Stored::new(opened.bytes, has_values).map(Fields::Stored)
    }

    /// Turns stored fields into a map, which can be changed.
    fn unpack(&mut self) {
        if let Fields::Stored(stored) = self {
            *self = Fields::Few(stored.take_map(), stored.bytes);
        }
    }

    /// The form that records have.
    pub(crate) fn encode(&mut self, writer: &mut PageWriter<'_>, has_values: bool) -> Bytes {
        self.pack(writer, has_values);
        let mut out = match self {
            Fields::Stored(_) | Fields::Few(..) => whole(self.bytes()),
            Fields::Ordered(ordered) => paged(ordered.location().as_slice()),
            Fields::Many(tree) => paged(tree.location().as_slice()),
        };
        self.put(&mut out, has_values);
        out.freeze()
    }

    /// As [`Fields::encode`] with values, but returns the location of its tree instead of a header.
    pub(crate) fn encode_apart(
        &mut self,
        writer: &mut PageWriter<'_>,
    ) -> (Option<&Location>, BytesMut) {
        self.pack(writer, true);
        let mut out = BytesMut::new();
        self.put(&mut out, true);
        match self {
            Fields::Stored(_) | Fields::Few(..) => (None, out),
            Fields::Ordered(ordered) => (ordered.location(), out),
            Fields::Many(tree) => (tree.location(), out),
        }
    }

    /// Afterwards it is a tree exactly if it has pages.
    fn pack(&mut self, writer: &mut PageWriter<'_>, has_values: bool) {
        self.unpack();
        if matches!(self, Fields::Ordered(ordered) if !ordered.may_stay(writer)) {
            self.make_map();
        }
        if let Fields::Few(few, bytes) = self
            && !writer.is_whole(Field::PROFILE, (few.len(), *bytes), false)
            && !(is_intset(few) && writer.is_whole(Profile::Usual, (few.len(), *bytes), false))
        {
            if !(has_values && writer.keeps_hash_order((few.len(), *bytes), lengths(few))) {
                self.make_tree();
            } else if writer.keeps_records_short() {
                let fields = few.drain(..).map(|(name, value)| Field { name, value });
                *self = Fields::Ordered(Ordered::of(fields));
            }
        }
        let is_whole = match self {
            Fields::Stored(_) | Fields::Few(..) => return,
            Fields::Ordered(ordered) => ordered.pack(writer),
            Fields::Many(tree) => tree.pack(writer),
        };
        if is_whole {
            self.make_map();
        }
    }

    fn put(&self, out: &mut BytesMut, has_values: bool) {
        match self {
            Fields::Stored(_) | Fields::Few(..) => {}
            Fields::Ordered(ordered) => return ordered.put_root(out),
            Fields::Many(tree) => return tree.put_root(out),
        }
        for (name, value) in self.iter() {
            put_part(out, name);
            if has_values {
                put_part(out, value);
            }
        }
    }

    fn make_map(&mut self) {
        let all = self.iter();
        *self = Fields::from_iter(all.map(|(name, value)| (name.clone(), value.clone())));
    }

    fn make_tree(&mut self) {
        if let Fields::Few(few, _) = self {
            let fields = few.drain(..).map(|(name, value)| Field { name, value });
            *self = Fields::Many(Tree::sorted(fields));
        }
    }

    /// Whether it is a tree that keeps the order of insertion.
    pub(crate) fn is_ordered_tree(&self) -> bool {
        matches!(self, Fields::Ordered(_))
    }

    pub(crate) fn len(&self) -> usize {
        match self {
            Fields::Stored(stored) => stored.len,
            Fields::Few(few, _) => few.len(),
            Fields::Ordered(ordered) => ordered.len(),
            Fields::Many(tree) => tree.len(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(crate) fn bytes(&self) -> usize {
        match self {
            Fields::Stored(stored) => stored.bytes,
            Fields::Few(_, bytes) => *bytes,
            Fields::Ordered(ordered) => ordered.bytes(),
            Fields::Many(tree) => tree.bytes(),
        }
    }

    pub(crate) fn get(&self, name: &[u8]) -> Option<Bytes> {
        match self {
            Fields::Stored(stored) => stored.get(name),
            Fields::Few(few, _) => few.get(name).cloned(),
            Fields::Ordered(ordered) => ordered.get(name),
            Fields::Many(tree) => {
                let (_, field) = tree.find(&Field::sort_key_of(name))?;
                Some(field.value)
            }
        }
    }

    pub(crate) fn contains(&self, name: &[u8]) -> bool {
        self.get(name).is_some()
    }

    /// Whether the name is new.
    pub(crate) fn set(&mut self, name: Bytes, value: Bytes) -> bool {
        let field = Field { name, value };
        match self {
            Fields::Stored(_) => {
                self.unpack();
                self.set(field.name, field.value)
            }
            Fields::Few(few, bytes) => {
                *bytes += field.bytes();
                let name_bytes = part_bytes(field.name.len());
                let Some(old) = few.insert(field.name, field.value) else {
                    return true;
                };
                *bytes -= name_bytes + part_bytes(old.len());
                false
            }
            Fields::Ordered(ordered) => ordered.set(field),
            Fields::Many(tree) => {
                let spot = tree.seek(&field.sort_key());
                let is_same = (spot.entry.as_ref()).is_some_and(|old| old.value == field.value);
                // `HSET` writes the record all the same, for `WATCH`. `SADD` does not.
                let is_skipped = is_same && (field.value.is_empty() || !tree.awaits_flush());
                !is_skipped && tree.put_at(spot, field).is_none()
            }
        }
    }

    pub(crate) fn remove(&mut self, name: &[u8]) -> bool {
        if matches!(self, Fields::Few(few, _) if few.len() > SHIFTED_MAX) {
            self.make_tree();
        }
        match self {
            Fields::Stored(_) => {
                self.unpack();
                self.remove(name)
            }
            Fields::Few(few, bytes) => {
                let removed = few.shift_remove_entry(name);
                if let Some((name, value)) = &removed {
                    *bytes -= part_bytes(name.len()) + part_bytes(value.len());
                }
                removed.is_some()
            }
            Fields::Ordered(ordered) => ordered.remove(name),
            Fields::Many(tree) => tree.take_out(&Field::sort_key_of(name)).is_some(),
        }
    }

    /// Its tree, if so many fields are best visited in the order of that tree.
    pub(crate) fn tree_for(&self, count: usize) -> Option<&Tree<Field>> {
        match self {
            Fields::Many(tree) if count >= MANY_ENTRIES_MIN => Some(tree),
            _ => None,
        }
    }

    /// Removes fields, and returns how many there were.
    pub(crate) fn remove_all(&mut self, names: &[Bytes], feed: &PageFeed) -> usize {
        match self {
            Fields::Many(tree) if names.len() >= MANY_ENTRIES_MIN => {
                tree.take_out_all(sort_keys_of(names), feed, |_| true)
            }
            _ => names.iter().filter(|name| self.remove(name)).count(),
        }
    }

    /// What is at a place in their order. An ordered tree counts in that of the names' hashes.
    pub(crate) fn at(&self, place: usize) -> Option<(&Bytes, &Bytes)> {
        match self {
            Fields::Stored(stored) => stored.map().get_index(place),
            Fields::Few(few, _) => few.get_index(place),
            Fields::Ordered(ordered) => ordered.at(place).map(|field| (&field.name, &field.value)),
            Fields::Many(tree) => tree.get(place).map(|field| (&field.name, &field.value)),
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Bytes, &Bytes)> {
        let (few, ordered, many) = match self {
            Fields::Stored(stored) => (Some(stored.map().iter()), None, None),
            Fields::Few(few, _) => (Some(few.iter()), None, None),
            Fields::Ordered(ordered) => (None, Some(ordered.iter()), None),
            Fields::Many(tree) => (None, None, Some(tree.iter())),
        };
        let ordered = ordered.into_iter().flatten();
        let many = ordered.chain(many.into_iter().flatten());
        let many = many.map(|field| (&field.name, &field.value));
        few.into_iter().flatten().chain(many)
    }

    /// Copies all fields into a reply, in their order. `add` gets each name and value.
    pub(crate) fn show(
        &self,
        reply: &mut Encoder,
        add: impl Fn(&mut Encoder, &[u8], &[u8]),
    ) -> Result<(), Refusal> {
        if let Fields::Many(tree) = self {
            return tree.show(
                0..tree.len(),
                Direction::Forward,
                reply,
                |reply, mut field| {
                    read_field(&mut field, true).map(|(name, value)| add(reply, name, value))
                },
            );
        }
        reply.expect(self.bytes() + self.len() * STRING_OVERHEAD_BYTES);
        match self {
            Fields::Stored(stored) => stored
                .iter()
                .for_each(|(name, value)| add(reply, name, value)),
            _ => self
                .iter()
                .for_each(|(name, value)| add(reply, name, value)),
        }
        Ok(())
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &Bytes> {
        self.iter().map(|(name, _)| name)
    }

    /// Some fields from a cursor on, and the next cursor, as [`scan`] returns them. Those that
    /// keep their order come at once.
    pub(crate) fn scan(&self, cursor: u64, count: usize) -> (Vec<(&Bytes, &Bytes)>, u64) {
        let Fields::Many(tree) = self else {
            return (self.iter().collect(), 0);
        };
        let (found, next) = scan(tree, cursor, count);
        let found = found.into_iter().map(|field| (&field.name, &field.value));
        (found.collect(), next)
    }

    /// Copies it, so that it can be put elsewhere.
    pub(crate) fn detach(&mut self, feed: &PageFeed) {
        match self {
            Fields::Stored(_) | Fields::Few(..) => {}
            Fields::Ordered(ordered) => ordered.detach(),
            Fields::Many(tree) => *tree = tree.copy(feed),
        }
    }
}

impl FromIterator<(Bytes, Bytes)> for Fields {
    fn from_iter<T: IntoIterator<Item = (Bytes, Bytes)>>(fields: T) -> Fields {
        let mut all = Fields::default();
        for (name, value) in fields {
            all.set(name, value);
        }
        all
    }
}
