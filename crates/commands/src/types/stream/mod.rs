//! Streams: entries in the order of their ids, and groups of consumers that share them out.
//!
//! ```text
//! stream    last id | added | greatest deleted id | groups | entries
//! entry     id | parts                 fields and values in turn; in pages too
//! group     name | last id | read + 1  0: not known
//!           | consumers | pending
//! consumer  name | seen ms | active ms + 1
//! ```
//!
//! Several of anything but entries stand behind their number. Numbers are written as the lengths of
//! parts are, an id as two of them. A stream without entries is one all the same.
//! [`pending`] has a chapter of its own. The homes of trees are named in the opposite order of
//! their tops.

pub(crate) mod dumped;
pub(crate) mod entries;
pub(crate) mod groups;
pub(crate) mod info;
mod pending;

use std::cmp::Ordering;
use std::collections::BTreeMap;

use bytes::{BufMut, Bytes, BytesMut};
use mds_types::{Body, Collection};

use self::pending::{Pending, PendingList};
use crate::Reply;
use crate::btree::pages::{Desk, HOMES_MAX, Opened, Shelf, paged, whole};
use crate::btree::{Entry, Tree, cmp_numbered};
use crate::part::{
    measure_part, number_at, part_bytes, put_number, put_part, read_number, take_number, take_part,
};
use crate::value::{Data, Form, within_data};

/// Bytes of the numbers that belong to an entry, a consumer or what it has not acknowledged.
const NUMBERS_BYTES: usize = 40;

/// The name of an entry.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct Id {
    ms: u64,
    seq: u64,
}

impl Id {
    const ZERO: Id = Id { ms: 0, seq: 0 };
    const MAX: Id = Id {
        ms: u64::MAX,
        seq: u64::MAX,
    };

    /// Reads an id. `seq` stands for its second part, if that is not said.
    fn parse(word: &[u8], seq: u64) -> Option<Id> {
        let text = std::str::from_utf8(word).ok()?;
        let (ms, seq) = match text.split_once('-') {
            Some((ms, said)) => (ms, digits(said)?),
            None => (text, seq),
        };
        Some(Id {
            ms: digits(ms)?,
            seq,
        })
    }

    fn next(self) -> Option<Id> {
        match self.seq.checked_add(1) {
            Some(seq) => Some(Id { seq, ..self }),
            None => Some(Id {
                ms: self.ms.checked_add(1)?,
                seq: 0,
            }),
        }
    }

    fn previous(self) -> Option<Id> {
        match self.seq.checked_sub(1) {
            Some(seq) => Some(Id { seq, ..self }),
            None => Some(Id {
                ms: self.ms.checked_sub(1)?,
                seq: u64::MAX,
            }),
        }
    }

    fn mark(self) -> Bytes {
        let mut mark = BytesMut::with_capacity(16);
        mark.put_u64(self.ms);
        mark.put_u64(self.seq);
        mark.freeze()
    }

    fn cmp_mark(self, mark: &[u8]) -> Ordering {
        cmp_numbered(self.ms, &self.seq.to_be_bytes(), mark)
    }

    /// Compares the id that is written at the beginning of these bytes.
    fn cmp_written(mut bytes: &[u8], mark: &[u8]) -> Option<Ordering> {
        let (ms, seq) = (read_number(&mut bytes)?, read_number(&mut bytes)?);
        Some(Id { ms, seq }.cmp_mark(mark))
    }

    fn reply(self) -> Reply {
        Reply::Bulk(format!("{}-{}", self.ms, self.seq).into())
    }

    fn put(self, out: &mut BytesMut) {
        put_number(out, self.ms);
        put_number(out, self.seq);
    }

    fn take(bytes: &mut Bytes) -> Option<Id> {
        Some(Id {
            ms: take_number(bytes)?,
            seq: take_number(bytes)?,
        })
    }
}

fn digits(text: &str) -> Option<u64> {
    let is_number = text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|_| is_number)
}

/// An entry: its fields and values in turn.
type StreamEntry = (Id, Vec<Bytes>);

impl Entry for StreamEntry {
    const IS_SCATTERED: bool = false;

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
        // The two of its id, and how many parts follow.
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

    fn cmp_written(bytes: &[u8], mark: &[u8]) -> Option<Ordering> {
        Id::cmp_written(bytes, mark)
    }

    fn cmp_mark(&self, mark: &[u8]) -> Ordering {
        self.0.cmp_mark(mark)
    }

    fn mark(&self) -> Bytes {
        self.0.mark()
    }
}

/// What is at a key of this type.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stream {
    entries: Tree<StreamEntry>,
    last: Id,
    /// Entries that were ever added.
    added: u64,
    greatest_deleted: Id,
    groups: BTreeMap<Bytes, Group>,
    /// It is there, whatever it holds.
    is_made: bool,
}

#[derive(Clone, Debug, Default)]
struct Group {
    /// The last entry that was delivered.
    last: Id,
    /// How many entries there were up to that one, if it is known.
    read: Option<u64>,
    consumers: BTreeMap<Bytes, Consumer>,
    pending: PendingList,
}

#[derive(Clone, Copy, Debug, Default)]
struct Consumer {
    seen_ms: u64,
    /// When it got something last.
    active_ms: Option<u64>,
}

fn entry_reply(id: Id, fields: &[Bytes]) -> Reply {
    let fields = fields.iter().cloned().map(Reply::Bulk);
    Reply::Array(vec![id.reply(), Reply::Array(fields.collect())])
}

/// How many entries were ever added, if this is a stream.
pub fn entries_added(body: &Body) -> Option<u64> {
    let Body::Collection(Collection::Stream, bytes) = body else {
        return None;
    };
    let bytes = &mut Opened::new(bytes.clone(), Shelf::default())?.bytes;
    Id::take(bytes)?;
    take_number(bytes)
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
        for _ in 0..take_number(bytes)? {
            let name = take_part(&mut opened.bytes)?;
            stream.groups.insert(name, Group::take(&mut opened)?);
        }
        stream.entries = match opened.homes.pop() {
            Some(home) => Tree::take_top(home, opened.bytes, opened.shelf)?,
            None => Tree::take_whole(opened.bytes)?,
        };
        Some(stream)
    }

    fn encode(&mut self, desk: &mut Desk<'_>) -> Bytes {
        let is_whole = self.entries.pack(desk);
        self.pack_groups(desk);
        let of_groups = self.groups.values().flat_map(|group| group.pending.homes());
        let mut homes: Vec<_> = of_groups.chain(self.entries.home()).collect();
        homes.reverse();
        let mut out = match homes.is_empty() {
            true => whole(self.bytes()),
            false => paged(&homes),
        };
        self.last.put(&mut out);
        put_number(&mut out, self.added);
        self.greatest_deleted.put(&mut out);
        put_number(&mut out, self.groups.len() as u64);
        for (name, group) in &self.groups {
            put_part(&mut out, name);
            group.put(&mut out);
        }
        match is_whole {
            true => self.entries.put_whole(&mut out),
            false => self.entries.put_top(&mut out),
        }
        out.freeze()
    }

    fn detach(&mut self) {
        self.entries.detach();
        for group in self.groups.values_mut() {
            group.pending.detach();
        }
    }

    fn is_empty(&self) -> bool {
        !self.is_made
    }

    fn bytes(&self) -> usize {
        let of_group = |(name, group): (&Bytes, &Group)| {
            let names = group.consumers.keys().map(|name| part_bytes(name.len()));
            let numbers = 1 + group.consumers.len() + group.pending.len();
            part_bytes(name.len()) + names.sum::<usize>() + numbers * NUMBERS_BYTES
        };
        2 * NUMBERS_BYTES + self.entries.bytes() + self.groups.iter().map(of_group).sum::<usize>()
    }
}

impl Group {
    fn put(&self, out: &mut BytesMut) {
        self.last.put(out);
        put_number(out, self.read.map_or(0, |read| read.saturating_add(1)));
        put_number(out, self.consumers.len() as u64);
        for (name, consumer) in &self.consumers {
            put_part(out, name);
            put_number(out, consumer.seen_ms);
            put_number(out, consumer.active_ms.map_or(0, |ms| ms.saturating_add(1)));
        }
        let names: Vec<Bytes> = self.consumers.keys().cloned().collect();
        self.pending.write(&names, out);
    }

    fn take(opened: &mut Opened) -> Option<Group> {
        let bytes = &mut opened.bytes;
        let mut group = Group {
            last: Id::take(bytes)?,
            read: take_number(bytes)?.checked_sub(1),
            ..Group::default()
        };
        let mut names = Vec::new();
        for _ in 0..take_number(bytes)? {
            let name = take_part(bytes)?;
            let consumer = Consumer {
                seen_ms: take_number(bytes)?,
                active_ms: take_number(bytes)?.checked_sub(1),
            };
            group.consumers.insert(name.clone(), consumer);
            names.push(name);
        }
        group.pending = PendingList::read(&names, opened)?;
        Some(group)
    }
}

impl Stream {
    /// Groups have pages as long as the record can name their trees beside that of the entries.
    fn pack_groups(&mut self, desk: &mut Desk<'_>) {
        let lists = self.groups.values().map(|group| &group.pending);
        let mut homes = 1 + lists.flat_map(PendingList::homes).count();
        for Group { pending, .. } in self.groups.values_mut() {
            let own = pending.homes().count();
            if own > 0 || desk.pages_pending && homes + 2 <= HOMES_MAX {
                pending.pack(desk);
                homes = homes - own + pending.homes().count();
            }
        }
    }

    fn insert(&mut self, id: Id, fields: Vec<Bytes>) {
        self.entries.put((id, fields));
    }

    fn remove(&mut self, id: Id) -> bool {
        self.entries.take_out(&id.mark()).is_some()
    }

    fn fields_of(&self, id: Id) -> Option<Vec<Bytes>> {
        let (_, (_, fields)) = self.entries.find(&id.mark())?;
        Some(fields)
    }

    pub(crate) fn length(&self) -> usize {
        self.entries.len()
    }

    fn first(&self) -> Id {
        self.entries.first().map_or(Id::ZERO, |(id, _)| *id)
    }

    /// The entries from one id to another.
    fn between(&self, first: Id, last: Id) -> impl DoubleEndedIterator<Item = &StreamEntry> {
        let end = last.next().map(|id| self.entries.count_before(&id.mark()));
        let end = end.unwrap_or(self.entries.len());
        let places = self.entries.count_before(&first.mark())..end;
        self.entries.range(places).map(|(_, entry)| entry)
    }

    /// The entries behind an id.
    fn behind(&self, id: Id) -> impl Iterator<Item = &StreamEntry> {
        let first = id.next().filter(|_| id < self.last);
        first
            .into_iter()
            .flat_map(|first| self.between(first, Id::MAX))
    }

    /// The entries with their fields, for people.
    pub(crate) fn into_entries(self) -> Vec<(String, Vec<(Bytes, Bytes)>)> {
        let pair = |pair: &[Bytes]| Some((pair.first()?.clone(), pair.get(1)?.clone()));
        let entries = self.entries.iter().map(|(id, fields)| {
            let fields = fields.chunks(2).filter_map(pair).collect();
            (format!("{}-{}", id.ms, id.seq), fields)
        });
        entries.collect()
    }

    /// Whether something behind an id was deleted by its name: then entries cannot be counted.
    fn has_gaps_behind(&self, id: Id) -> bool {
        let deleted = self.greatest_deleted;
        !self.entries.is_empty() && deleted != Id::ZERO && deleted >= self.first().max(id)
    }

    /// How many entries were ever added up to this one, if that can be told.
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

    /// How many entries a group has before it, if that can be told.
    fn lag(&self, group: &Group) -> Option<i64> {
        // All that is left lies before it, whatever was trimmed away unread.
        if self.entries.is_empty() || group.last.max(self.greatest_deleted) < self.first() {
            return Some(self.entries.len() as i64);
        }
        let read = group.read.filter(|_| !self.has_gaps_behind(group.last));
        let read = read.or_else(|| self.count_to(group.last));
        // Both can be set by hand, to whatever.
        read.map(|read| self.added.wrapping_sub(read) as i64)
    }
}
