//! Streams as Redis serializes them.
//!
//! ```text
//! stream    nodes | length | last id | first id | greatest deleted id | added | groups
//! node      id | listpack: entries | deleted | field ... | 0 | entry ...
//! entry     flags | id less that of the node | fields and values | elements so far
//! group     name | last id | read | pending: id, delivered ms, deliveries | consumers
//! consumer  name | seen ms | active ms | pending: id
//! ```
//!
//! Every list is preceded by its length. An entry with the fields of its node has only values.
//! Older types lack the counters and the consumers' active times.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{Consumer, Group, Id, Pending, PendingList, Stream};
use crate::Refusal;
use crate::dump::packed::{Listpack, listpack};
use crate::dump::raw::{BAD_DATA, Reader, Writer};

/// The most entries written into one node.
const NODE_ENTRIES: usize = 100;

/// Flags of an entry.
const DELETED: i64 = 1;
const SAME_FIELDS: i64 = 2;

impl Id {
    fn of_bytes(bytes: [u8; 16]) -> Id {
        let both = u128::from_be_bytes(bytes);
        Id {
            ms: (both >> 64) as u64,
            seq: both as u64,
        }
    }

    fn to_bytes(self) -> [u8; 16] {
        (u128::from(self.ms) << 64 | u128::from(self.seq)).to_be_bytes()
    }

    fn read(reader: &mut Reader) -> Result<Id, Refusal> {
        Ok(Id {
            ms: reader.length()?,
            seq: reader.length()?,
        })
    }

    fn write(self, out: &mut Writer) {
        out.length(self.ms);
        out.length(self.seq);
    }
}

pub(crate) fn write(stream: &Stream, out: &mut Writer) {
    let entries: Vec<&(Id, Vec<Bytes>)> = stream.entries.iter().collect();
    let nodes = entries.chunks(NODE_ENTRIES);
    out.length(nodes.len() as u64);
    for node in nodes {
        let first = node.first().map_or(Id::ZERO, |(id, _)| *id);
        out.string(&first.to_bytes());
        out.string(&node_of(first, node));
    }
    out.length(entries.len() as u64);
    for id in [stream.last, stream.first(), stream.greatest_deleted] {
        id.write(out);
    }
    out.length(stream.added);
    out.length(stream.groups.len() as u64);
    for (name, group) in &stream.groups {
        out.string(name);
        group.last.write(out);
        // None is -1.
        out.length(group.read.unwrap_or(u64::MAX));
        out.length(group.pending.len() as u64);
        for pending in group.pending.since(Id::ZERO, None) {
            out.bytes(&pending.id.to_bytes());
            out.bytes(&pending.delivered_ms.to_le_bytes());
            out.length(pending.deliveries);
        }
        out.length(group.consumers.len() as u64);
        for (name, consumer) in &group.consumers {
            out.string(name);
            out.bytes(&consumer.seen_ms.to_le_bytes());
            out.length(group.pending.count_of(name) as u64);
            for pending in group.pending.since(Id::ZERO, Some(name)) {
                out.bytes(&pending.id.to_bytes());
            }
        }
    }
}

fn node_of(first: Id, entries: &[&(Id, Vec<Bytes>)]) -> Vec<u8> {
    let mut node = Listpack::new();
    let of_first = entries.first().map_or(&[][..], |(_, fields)| fields);
    node.number(entries.len() as i64);
    node.number(0);
    node.number((of_first.len() / 2) as i64);
    of_first.iter().step_by(2).for_each(|it| node.string(it));
    node.number(0);
    for (id, fields) in entries {
        let names = fields.iter().step_by(2);
        let is_same = names.eq(of_first.iter().step_by(2));
        node.number(if is_same { SAME_FIELDS } else { 0 });
        node.number(id.ms.wrapping_sub(first.ms).cast_signed());
        node.number(id.seq.wrapping_sub(first.seq).cast_signed());
        if is_same {
            let values = fields.iter().skip(1).step_by(2);
            values.for_each(|it| node.string(it));
            node.number(3 + (fields.len() / 2) as i64);
        } else {
            node.number((fields.len() / 2) as i64);
            fields.iter().for_each(|it| node.string(it));
            node.number(4 + fields.len() as i64);
        }
    }
    node.finish()
}

/// `is_counted`: the dump has `entries-added`. `has_times`: it has the consumers' active times.
pub(crate) fn read(
    reader: &mut Reader,
    is_counted: bool,
    has_times: bool,
) -> Result<Stream, Refusal> {
    let mut stream = Stream {
        is_made: true,
        ..Stream::default()
    };
    for _ in 0..reader.length()? {
        let first = <[u8; 16]>::try_from(&*reader.string()?).map_err(|_| BAD_DATA)?;
        let node = listpack(&reader.string()?)?;
        read_node(&mut stream, Id::of_bytes(first), &node).ok_or(BAD_DATA)?;
    }
    let length = reader.length()?;
    stream.last = Id::read(reader)?;
    stream.added = length;
    if is_counted {
        Id::read(reader)?;
        stream.greatest_deleted = Id::read(reader)?;
        stream.added = reader.length()?;
    }
    let newest = stream.entries.last();
    let is_whole = length == stream.entries.len() as u64
        && newest.is_none_or(|(newest, _)| *newest <= stream.last);
    if !is_whole {
        return Err(BAD_DATA.into());
    }
    for _ in 0..reader.length()? {
        let name = reader.string()?;
        let group = read_group(&stream, reader, is_counted, has_times)?;
        if stream.groups.insert(name, group).is_some() {
            return Err(BAD_DATA.into());
        }
    }
    Ok(stream)
}

fn read_node(stream: &mut Stream, first: Id, node: &[Bytes]) -> Option<()> {
    let mut parts = node.iter();
    let number = |part: &Bytes| str::from_utf8(part).ok()?.parse::<i64>().ok();
    // The counts of live and deleted entries are not needed.
    parts.nth(1)?;
    let count = usize::try_from(number(parts.next()?)?).ok()?;
    let fields = parts.as_slice().get(..count)?;
    if number(parts.nth(count)?)? != 0 {
        return None;
    }
    while let Some(flags) = parts.next() {
        let flags = number(flags)?;
        let id = Id {
            ms: first.ms.wrapping_add_signed(number(parts.next()?)?),
            seq: first.seq.wrapping_add_signed(number(parts.next()?)?),
        };
        let mut pairs = Vec::new();
        if flags & SAME_FIELDS != 0 {
            for field in fields {
                pairs.extend([field.clone(), parts.next()?.clone()]);
            }
        } else {
            let count = usize::try_from(number(parts.next()?)?).ok()?;
            let own = parts.as_slice().get(..count.checked_mul(2)?)?;
            pairs.extend_from_slice(own);
            parts = parts.as_slice()[own.len()..].iter();
        }
        // The entry's element count, which is for reading backwards.
        parts.next()?;
        if flags & DELETED != 0 {
            continue;
        }
        let newest = stream.entries.last();
        if pairs.is_empty() || newest.is_some_and(|(newest, _)| *newest >= id) {
            return None;
        }
        stream.insert(id, pairs);
    }
    Some(())
}

fn read_group(
    stream: &Stream,
    reader: &mut Reader,
    is_counted: bool,
    has_times: bool,
) -> Result<Group, Refusal> {
    let last = Id::read(reader)?;
    let mut group = Group {
        last,
        read: match is_counted {
            true => Some(reader.length()?).filter(|read| *read != u64::MAX),
            false => stream.count_to(last),
        },
        ..Group::default()
    };
    let mut all = BTreeMap::new();
    for _ in 0..reader.length()? {
        let id = Id::of_bytes(reader.number()?);
        let pending = Pending {
            id,
            consumer: Bytes::new(),
            delivered_ms: u64::from_le_bytes(reader.number()?),
            deliveries: reader.length()?,
        };
        all.insert(id, pending);
    }
    let mut owned = 0;
    for _ in 0..reader.length()? {
        let name = reader.string()?;
        let seen_ms = u64::from_le_bytes(reader.number()?);
        let active_ms = match has_times {
            true => u64::try_from(i64::from_le_bytes(reader.number()?)).ok(),
            false => Some(seen_ms),
        };
        for _ in 0..reader.length()? {
            let id = Id::of_bytes(reader.number()?);
            all.get_mut(&id).ok_or(BAD_DATA)?.consumer = name.clone();
            owned += 1;
        }
        let consumer = Consumer { seen_ms, active_ms };
        if group.consumers.insert(name, consumer).is_some() {
            return Err(BAD_DATA.into());
        }
    }
    // Each pending entry must belong to exactly one consumer.
    let is_owned = |pending: &Pending| group.consumers.contains_key(&pending.consumer);
    if owned != all.len() || !all.values().all(is_owned) {
        return Err(BAD_DATA.into());
    }
    group.pending = PendingList::of(all.into_values());
    Ok(group)
}
