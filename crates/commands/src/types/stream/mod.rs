//! Streams: entries in the order of their ids, and their consumer groups.
//!
//! ```text
//! stream    last id | added | greatest deleted id | groups | entries
//!           the same, with 2^64 - 1 | producers before the groups
//! entry     id | parts                 fields and values in turn; in pages too
//! group     name | last id | read + 1  0: not known
//!           | consumers | pending
//! ```
//!
//! Every list except that of the entries is preceded by its length. Numbers are varints, and an ID
//! is two of them. A stream may be empty. [`consumers`], [`pending`] and [`producers`] describe
//! their own formats. The locations of the trees are stored in the reverse order of their roots.

mod consumers;
pub(crate) mod deletion;
mod difference;
pub(crate) mod dumped;
pub(crate) mod entries;
pub(crate) mod groups;
mod index;
pub(crate) mod info;
pub(crate) mod load;
mod pending;
pub(crate) mod producers;
pub(crate) mod release;
pub(crate) mod replicated;

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::Range;

use bytes::{BufMut, Bytes, BytesMut};

use self::consumers::{Consumer, Consumers};
use self::pending::{Pending, PendingList};
use self::producers::Producers;
use crate::btree::pages::{Location, Opened, PageWriter, TREES_MAX, paged, whole};
use crate::btree::{Direction, Entry, MANY_ENTRIES_MIN, PageFeed, Profile, Tree, cmp_numbered};
use crate::encoded::STRING_OVERHEAD_BYTES;
use crate::part::{
    measure_part, number_at, part_bytes, put_number, put_part, read_number, read_part, take_number,
    take_part,
};
use crate::rdb::Id;
use crate::value::{Data, Form, within_data};
use crate::{Aggregate, Encoder, Refusal, Reply};

/// The bytes counted for the numbers of an entry, a consumer or a pending entry.
const NUMBERS_BYTES: usize = 40;

/// The longest text of an ID.
const ID_TEXT_BYTES_MAX: usize = 41;

/// Stands in the place of the number of groups if the stream has [`Producers`]. No older version
/// reads it as a valid count.
const WITH_PRODUCERS: u64 = u64::MAX;

impl Id {
    const ZERO: Id = Id(0);
    const MAX: Id = Id(u128::MAX);

    /// Parses an ID as commands take it. `seq` is the default of its second part.
    fn of_word(word: &[u8], seq: u64) -> Option<Id> {
        let text = std::str::from_utf8(word).ok()?;
        let (ms, seq) = match text.split_once('-') {
            Some((ms, said)) => (ms, digits(said)?),
            None => (text, seq),
        };
        Some(Id::new(digits(ms)?, seq))
    }

    fn ms(self) -> u64 {
        self.halves()[0]
    }

    fn next(self) -> Option<Id> {
        self.0.checked_add(1).map(Id)
    }

    fn previous(self) -> Option<Id> {
        self.0.checked_sub(1).map(Id)
    }

    fn sort_key(self) -> Bytes {
        Bytes::copy_from_slice(&self.to_bytes())
    }

    fn of_bytes(bytes: [u8; 16]) -> Id {
        Id(u128::from_be_bytes(bytes))
    }

    fn to_bytes(self) -> [u8; 16] {
        self.0.to_be_bytes()
    }

    fn cmp_sort_key(self, sort_key: &[u8]) -> Ordering {
        let [ms, seq] = self.halves();
        cmp_numbered(ms, &seq.to_be_bytes(), sort_key)
    }

    /// Compares the encoded ID at the start of these bytes.
    fn cmp_written(mut bytes: &[u8], sort_key: &[u8]) -> Option<Ordering> {
        let id = Id::new(read_number(&mut bytes)?, read_number(&mut bytes)?);
        Some(id.cmp_sort_key(sort_key))
    }

    fn reply(self) -> Reply {
        Reply::string(self.to_string())
    }

    fn put(self, out: &mut BytesMut) {
        self.halves().into_iter().for_each(|it| put_number(out, it));
    }

    fn take(bytes: &mut Bytes) -> Option<Id> {
        Some(Id::new(take_number(bytes)?, take_number(bytes)?))
    }
}

fn digits(text: &str) -> Option<u64> {
    let is_number = text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|_| is_number)
}

/// An entry: its ID, and alternating fields and values.
type StreamEntry = (Id, Vec<Bytes>);

impl Entry for StreamEntry {
    const IS_SCATTERED: bool = false;
    const PROFILE: Profile = Profile::Queue;

    fn put(&self, out: &mut BytesMut) {
        self.0.put(out);
        put_number(out, self.1.len() as u64);
        self.1.iter().for_each(|part| put_part(out, part));
    }

    fn take(bytes: &mut Bytes) -> Option<StreamEntry> {
        let id = Id::take(bytes)?;
        let parts = take_number(bytes)?;
        let fields = (0..parts).map(|_| take_part(bytes));
        Some((id, fields.collect::<Option<Vec<Bytes>>>()?))
    }

    fn measure(bytes: &[u8]) -> Option<(usize, usize)> {
        let mut at = 0;
        let mut number = || {
            let (number, taken) = number_at(&bytes[at..])?;
            at += taken;
            Some(number)
        };
        // The two numbers of the ID, and the number of parts.
        let (_, _, parts) = (number()?, number()?, number()?);
        let mut all = NUMBERS_BYTES;
        for _ in 0..parts {
            let (taken, length) = measure_part(&bytes[at..])?;
            at += taken;
            all += part_bytes(length);
        }
        Some((at, all))
    }

    fn bytes(&self) -> usize {
        let parts = self.1.iter().map(|part| part_bytes(part.len()));
        NUMBERS_BYTES + parts.sum::<usize>()
    }

    fn cmp_written(bytes: &[u8], sort_key: &[u8]) -> Option<Ordering> {
        Id::cmp_written(bytes, sort_key)
    }

    fn cmp_sort_key(&self, sort_key: &[u8]) -> Ordering {
        self.0.cmp_sort_key(sort_key)
    }

    fn sort_key(&self) -> Bytes {
        self.0.sort_key()
    }
}

/// A decoded stream.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stream {
    entries: Tree<StreamEntry>,
    last: Id,
    /// Entries that were ever added.
    added: u64,
    greatest_deleted: Id,
    groups: BTreeMap<Bytes, Group>,
    producers: Option<Box<Producers>>,
    /// The stream exists, even without entries.
    is_made: bool,
}

#[derive(Clone, Debug, Default)]
struct Group {
    /// The last entry that was delivered.
    last: Id,
    /// `entries-read`, if it is known.
    read: Option<u64>,
    consumers: Consumers,
    pending: PendingList,
}

fn entry_reply(id: Id, fields: &[Bytes]) -> Reply {
    let fields = fields.iter().cloned().map(Reply::Bulk);
    Reply::Array(vec![id.reply(), Reply::Array(fields.collect())])
}

/// As [`entry_reply`], for an encoded entry.
fn add_entry(reply: &mut Encoder, mut entry: &[u8]) -> Option<()> {
    let mut id = [0; ID_TEXT_BYTES_MAX];
    let mut unused = &mut id[..];
    unused.put_slice(
        itoa::Buffer::new()
            .format(read_number(&mut entry)?)
            .as_bytes(),
    );
    unused.put_u8(b'-');
    unused.put_slice(
        itoa::Buffer::new()
            .format(read_number(&mut entry)?)
            .as_bytes(),
    );
    let id_bytes = ID_TEXT_BYTES_MAX - unused.len();
    let parts = usize::try_from(read_number(&mut entry)?).ok()?;
    reply.begin(
        1,
        id_bytes + entry.len() + (3 + parts) * STRING_OVERHEAD_BYTES,
    );
    reply.put_array(2);
    reply.put_string(&id[..id_bytes]);
    reply.put_array(parts);
    for _ in 0..parts {
        reply.put_string(read_part(&mut entry).unwrap_or_default());
    }
    Some(())
}

impl Form for Stream {
    within_data!(Stream);

    fn decode(mut opened: Opened) -> Option<Stream> {
        let bytes = &mut opened.bytes;
        let mut stream = Stream {
            last: Id::take(bytes)?,
            added: take_number(bytes)?,
            greatest_deleted: Id::take(bytes)?,
            is_made: true,
            ..Stream::default()
        };
        let mut groups = take_number(bytes)?;
        if groups == WITH_PRODUCERS {
            stream.producers = Some(Box::new(Producers::take(&mut opened)?));
            groups = take_number(&mut opened.bytes)?;
        }
        for _ in 0..groups {
            let name = take_part(&mut opened.bytes)?;
            stream.groups.insert(name, Group::take(&mut opened)?);
        }
        stream.entries = Tree::take_last(opened)?;
        Some(stream)
    }

    fn encode(&mut self, writer: &mut PageWriter<'_>) -> Bytes {
        self.entries.pack(writer);
        self.pack_others(writer);
        let of_groups = self.groups.values().flat_map(Group::locations);
        let of_producers = self.producers.iter().filter_map(|it| it.index.location());
        let others = of_producers.chain(of_groups);
        let mut locations: Vec<_> = others.chain(self.entries.location()).collect();
        locations.reverse();
        let mut out = match locations.is_empty() {
            true => whole(self.bytes()),
            false => paged(&locations),
        };
        self.last.put(&mut out);
        put_number(&mut out, self.added);
        self.greatest_deleted.put(&mut out);
        if let Some(producers) = &self.producers {
            put_number(&mut out, WITH_PRODUCERS);
            producers.put(&mut out);
        }
        put_number(&mut out, self.groups.len() as u64);
        for (name, group) in &self.groups {
            put_part(&mut out, name);
            group.put(&mut out);
        }
        self.entries.put_last(&mut out);
        out.freeze()
    }

    fn detach(&mut self, feed: &PageFeed) {
        self.entries = self.entries.copy(feed);
        if let Some(producers) = &mut self.producers {
            producers.index = producers.index.copy(feed);
        }
        for group in self.groups.values_mut() {
            group.consumers = group.consumers.copy(feed);
            group.pending = group.pending.copy(feed);
        }
    }

    fn is_empty(&self) -> bool {
        !self.is_made
    }

    fn bytes(&self) -> usize {
        let of_group = |(name, group): (&Bytes, &Group)| {
            let numbers = 1 + group.pending.len();
            part_bytes(name.len()) + group.consumers.bytes() + numbers * NUMBERS_BYTES
        };
        let of_groups: usize = self.groups.iter().map(of_group).sum();
        let of_producers = self.producers.as_ref().map_or(0, |it| it.bytes());
        2 * NUMBERS_BYTES + self.entries.bytes() + of_groups + of_producers
    }
}

impl Group {
    fn put(&self, out: &mut BytesMut) {
        self.last.put(out);
        put_number(out, self.read.map_or(0, |read| read.saturating_add(1)));
        let names = self.consumers.write(|| self.pending.names_in_record(), out);
        self.pending.write(&names, out);
    }

    fn take(opened: &mut Opened) -> Option<Group> {
        let last = Id::take(&mut opened.bytes)?;
        let read = take_number(&mut opened.bytes)?.checked_sub(1);
        let (consumers, names) = Consumers::read(opened)?;
        Some(Group {
            last,
            read,
            consumers,
            pending: PendingList::read(&names, opened)?,
        })
    }

    /// The locations of its trees, in the order of their roots.
    fn locations(&self) -> impl Iterator<Item = &Location> {
        let of_consumers = self.consumers.location().into_iter();
        of_consumers.chain(self.pending.locations())
    }
}

impl Stream {
    /// Producers and groups get pages only while the record has room for the locations of their
    /// trees.
    fn pack_others(&mut self, writer: &mut PageWriter<'_>) {
        let mut locations = 1 + self.groups.values().flat_map(Group::locations).count();
        if let Some(Producers { index, .. }) = self.producers.as_deref_mut()
            && (index.location().is_some() || locations < TREES_MAX)
        {
            index.pack(writer);
            locations += usize::from(index.location().is_some());
        }
        for Group { pending, .. } in self.groups.values_mut() {
            let own = pending.locations().count();
            let room = TREES_MAX.saturating_sub(locations) + own;
            pending.pack(writer, room);
            locations = locations - own + pending.locations().count();
        }
        for Group { consumers, .. } in self.groups.values_mut() {
            let own = usize::from(consumers.location().is_some());
            if own > 0 || locations < TREES_MAX {
                consumers.pack(writer);
                locations = locations - own + usize::from(consumers.location().is_some());
            }
        }
    }

    /// Whether a page was missing, so that the running command's result will be discarded.
    fn is_short_of_pages(&self) -> bool {
        let mut lists = self.groups.values().map(|group| &group.pending);
        self.entries.is_short_of_pages() || lists.any(PendingList::is_short_of_pages)
    }

    /// Whether it has state that Redis 7 does not know.
    pub(crate) fn has_new_state(&self) -> bool {
        let mut groups = self.groups.values();
        self.producers.is_some() || groups.any(|group| group.pending.count_of(None) > 0)
    }

    fn fields_of(&self, id: Id) -> Option<Vec<Bytes>> {
        let (_, (_, fields)) = self.entries.find(&id.sort_key())?;
        Some(fields)
    }

    pub(crate) fn length(&self) -> usize {
        self.entries.len()
    }

    /// An upper bound of the bytes of its entries.
    pub(crate) fn entry_bytes(&self) -> usize {
        self.entries.bytes()
    }

    fn first(&self) -> Id {
        self.entries.first().map_or(Id::ZERO, |(id, _)| *id)
    }

    /// The positions of the entries from one ID to another.
    fn places_between(&self, first: Id, last: Id) -> Range<usize> {
        let count_before = |id: Id| self.entries.count_before(&id.sort_key());
        let start = if first == Id::ZERO {
            0
        } else {
            count_before(first)
        };
        start
            ..last
                .next()
                .map_or(self.entries.len(), count_before)
                .max(start)
    }

    /// The positions of the entries after an ID.
    fn places_behind(&self, id: Id) -> Range<usize> {
        let first = id.next().filter(|_| id < self.last);
        first.map_or(0..0, |first| self.places_between(first, Id::MAX))
    }

    /// The entries after an ID.
    fn behind(&self, id: Id) -> impl Iterator<Item = &StreamEntry> {
        let entries = self.entries.range(self.places_behind(id));
        entries.map(|(_, entry)| entry)
    }

    /// The reply with the entries at these positions.
    fn show(&self, places: Range<usize>, direction: Direction) -> Result<Encoder, Refusal> {
        let mut reply = Encoder::new(Aggregate::Array);
        // The positions are wrong if the search for them has missed a page.
        let is_known = !self.entries.is_short_of_pages() || places.len() <= MANY_ENTRIES_MIN;
        if is_known {
            self.entries
                .show(places, direction, &mut reply, add_entry)?;
        }
        Ok(reply)
    }

    /// The entries with their IDs as text.
    pub(crate) fn into_entries(self) -> Vec<(String, Vec<(Bytes, Bytes)>)> {
        let pair = |pair: &[Bytes]| Some((pair.first()?.clone(), pair.get(1)?.clone()));
        let entries = self.entries.iter().map(|(id, fields)| {
            let fields = fields.chunks(2).filter_map(pair).collect();
            (id.to_string(), fields)
        });
        entries.collect()
    }

    /// Whether `XDEL` removed an entry after this ID, so that entries cannot be counted.
    fn has_gaps_behind(&self, id: Id) -> bool {
        let deleted = self.greatest_deleted;
        !self.entries.is_empty() && deleted != Id::ZERO && deleted >= self.first().max(id)
    }

    /// The number of entries ever added up to this ID, if it can be computed.
    fn count_to(&self, id: Id) -> Option<u64> {
        if self.added == 0 {
            return Some(0);
        }
        if self.entries.is_empty() && id <= self.last || id == self.last {
            return Some(self.added);
        }
        let first = self.first();
        let is_whole = self.greatest_deleted == Id::ZERO || self.greatest_deleted < first;
        let before = self.added.saturating_sub(self.entries.len() as u64);
        match id.cmp(&first) {
            _ if id > self.last || !is_whole => None,
            Ordering::Less => Some(before),
            Ordering::Equal => Some(before + 1),
            Ordering::Greater => None,
        }
    }

    /// The number of entries not yet delivered to a group, if it can be computed.
    fn lag(&self, group: &Group) -> Option<i64> {
        // All remaining entries are undelivered, however many were trimmed.
        if self.entries.is_empty() || group.last.max(self.greatest_deleted) < self.first() {
            return Some(self.entries.len() as i64);
        }
        let read = group.read.filter(|_| !self.has_gaps_behind(group.last));
        let read = read.or_else(|| self.count_to(group.last));
        // Clients can set both to any value.
        read.map(|read| self.added.wrapping_sub(read) as i64)
    }
}
