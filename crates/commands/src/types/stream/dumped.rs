//! Streams as Redis serializes them.
//!
//! ```text
//! stream    nodes | length | last id | first id | greatest deleted id | added | groups
//!           | duration s | most per producer | producers | IIDs added | duplicates
//! node      id | listpack: entries | deleted | field ... | 0 | entry ...
//! entry     flags | id less that of the node | fields and values | elements so far
//! group     name | last id | read | pending: id, delivered ms, deliveries | consumers
//!           | released: id
//! consumer  name | seen ms | active ms | pending: id
//! producer  name | IIDs: IID, id
//! ```
//!
//! Every list is preceded by its length. An entry with the fields of its node has only values.
//! Older types lack some of this: see [`Layout`].

use std::collections::BTreeMap;

use bytes::Bytes;

use super::producers::{DURATION_S_MAX, Identity, PER_PRODUCER_MAX, Producers};
use super::{Consumer, Group, Id, Pending, PendingList, Stream};
use crate::Refusal;
use crate::dump::packed::{Listpack, listpack};
use crate::dump::raw::{BAD_DATA, Reader, Writer};

/// The most entries written into one node.
const NODE_ENTRIES: usize = 100;

/// Flags of an entry.
const DELETED: i64 = 1;
const SAME_FIELDS: i64 = 2;

/// The types of serialized streams. Each has all that those before it have.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Layout {
    /// Redis 5.
    First,
    /// Redis 7.0: `entries-added` and `entries-read`.
    Counted,
    /// Redis 7.2: the consumers' active times.
    WithTimes,
    /// Redis 8.6: idempotent producers.
    WithProducers,
    /// Redis 8.8: entries that `XNACK` has released.
    WithReleased,
}

impl Id {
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

/// `layout` is at least [`Layout::Counted`].
pub(crate) fn write(stream: &Stream, layout: Layout, now_ms: u64, out: &mut Writer) {
    let entries: Vec<&(Id, Vec<Bytes>)> = stream.entries.iter().collect();
    let nodes = entries.chunks(NODE_ENTRIES);
    out.length(nodes.len() as u64);
    for node in nodes {
        let first = node.first().map_or(Id::ZERO, |(id, _)| *id);
        out.string(&first.to_bytes());
        out.string(&node_of(first, node));
    }
    out.length(entries.len() as u64);
    write_state(stream, layout, now_ms, out);
}

/// Writes a stream as [`Layout::WithReleased`], as if all its entries were deleted.
pub(crate) fn write_without_entries(stream: &Stream, now_ms: u64, out: &mut Writer) {
    // No nodes, and no entries.
    out.bytes(&[0, 0]);
    write_state(stream, Layout::WithReleased, now_ms, out);
}

/// Writes what follows the entries and their number.
fn write_state(stream: &Stream, layout: Layout, now_ms: u64, out: &mut Writer) {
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
            out.bytes(&pending.shown_ms().to_le_bytes());
            out.length(pending.deliveries);
        }
        out.length(group.consumers.len() as u64);
        for (name, consumer) in group.consumers.iter() {
            out.string(name);
            out.bytes(&consumer.seen_ms.to_le_bytes());
            if layout >= Layout::WithTimes {
                out.bytes(&consumer.active_ms.unwrap_or(u64::MAX).to_le_bytes());
            }
            out.length(group.pending.count_of(Some(name)) as u64);
            for pending in group.pending.since(Id::ZERO, Some(name)) {
                out.bytes(&pending.id.to_bytes());
            }
        }
        if layout >= Layout::WithReleased {
            let mut released = group.pending.released();
            released.sort_by_key(|pending| pending.delivered_ms);
            out.length(released.len() as u64);
            released.iter().for_each(|it| out.bytes(&it.id.to_bytes()));
        }
    }
    if layout >= Layout::WithProducers {
        let none = Producers::default();
        write_producers(stream.producers.as_deref().unwrap_or(&none), now_ms, out);
    }
}

fn write_producers(producers: &Producers, now_ms: u64, out: &mut Writer) {
    let live = producers.live(now_ms);
    out.length(producers.duration_s);
    out.length(producers.per_producer);
    out.length(live.len() as u64);
    for (name, iids) in live {
        out.string(&name);
        out.length(iids.len() as u64);
        for (iid, id) in iids {
            out.string(&iid);
            id.write(out);
        }
    }
    out.length(producers.added);
    out.length(producers.duplicates);
}

fn read_producers(reader: &mut Reader) -> Result<Producers, Refusal> {
    let mut producers = Producers::default();
    (producers.duration_s, producers.per_producer) = (reader.length()?, reader.length()?);
    if !(1..=DURATION_S_MAX).contains(&producers.duration_s)
        || !(1..=PER_PRODUCER_MAX).contains(&producers.per_producer)
    {
        return Err(BAD_DATA.into());
    }
    for _ in 0..reader.length()? {
        let producer = reader.string()?;
        for _ in 0..reader.length()? {
            let (producer, iid) = (producer.clone(), reader.string()?);
            let identity = Identity { producer, iid };
            identity.check()?;
            producers.record(&identity, Id::read(reader)?);
        }
    }
    (producers.added, producers.duplicates) = (reader.length()?, reader.length()?);
    Ok(producers)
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

pub(crate) fn read(reader: &mut Reader, layout: Layout) -> Result<Stream, Refusal> {
    let mut stream = Stream {
        is_made: true,
        ..Stream::default()
    };
    for _ in 0..reader.length()? {
        let first = <[u8; 16]>::try_from(&*reader.string()?).map_err(|_| BAD_DATA)?;
        for (id, fields) in entries_of_node(u128::from_be_bytes(first), &reader.string()?)? {
            let id = Id::of_bytes(id.to_be_bytes());
            if stream
                .entries
                .last()
                .is_some_and(|(newest, _)| *newest >= id)
            {
                return Err(BAD_DATA.into());
            }
            stream.insert(id, fields);
        }
    }
    let length = reader.length()?;
    stream.last = Id::read(reader)?;
    stream.added = length;
    if layout >= Layout::Counted {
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
        let group = read_group(&stream, reader, layout)?;
        if stream.groups.insert(name, group).is_some() {
            return Err(BAD_DATA.into());
        }
    }
    if layout >= Layout::WithProducers {
        let producers = Some(read_producers(reader)?).filter(|it| !it.is_default());
        stream.producers = producers.map(Box::new);
    }
    Ok(stream)
}

/// The entries of a node that are not deleted: each ID as one number, with fields and values.
///
/// # Errors
/// The node is damaged.
pub fn entries_of_node(first: u128, node: &Bytes) -> Result<Vec<(u128, Vec<Bytes>)>, Refusal> {
    read_node(Id::of_bytes(first.to_be_bytes()), &listpack(node)?).ok_or(BAD_DATA.into())
}

/// The node with these entries. Its key is the ID of the first.
pub fn node_of_entries(entries: Vec<(u128, Vec<Bytes>)>) -> Vec<u8> {
    let with_id = |(id, fields): (u128, _)| (Id::of_bytes(id.to_be_bytes()), fields);
    let entries: Vec<(Id, Vec<Bytes>)> = entries.into_iter().map(with_id).collect();
    let first = entries.first().map_or(Id::ZERO, |(id, _)| *id);
    node_of(first, &entries.iter().collect::<Vec<_>>())
}

fn read_node(first: Id, node: &[Bytes]) -> Option<Vec<(u128, Vec<Bytes>)>> {
    let (mut parts, mut entries) = (node.iter(), Vec::new());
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
        if pairs.is_empty() {
            return None;
        }
        entries.push((u128::from_be_bytes(id.to_bytes()), pairs));
    }
    Some(entries)
}

fn read_group(stream: &Stream, reader: &mut Reader, layout: Layout) -> Result<Group, Refusal> {
    let last = Id::read(reader)?;
    let mut group = Group {
        last,
        read: match layout >= Layout::Counted {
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
            consumer: None,
            delivered_ms: i64::from_le_bytes(reader.number()?).max(0).cast_unsigned(),
            deliveries: reader.length()?,
        };
        all.insert(id, pending);
    }
    // Each pending entry must be listed exactly once: for a consumer, or as released.
    let mut listed = BTreeMap::new();
    let mut list = |reader: &mut Reader, consumer: Option<&Bytes>, position: u64| {
        let id = Id::of_bytes(reader.number()?);
        let mut pending = all.remove(&id).ok_or(BAD_DATA)?;
        pending.consumer = consumer.cloned();
        if consumer.is_none() {
            pending.delivered_ms = position;
        }
        listed.insert(id, pending);
        Ok::<(), Refusal>(())
    };
    for _ in 0..reader.length()? {
        let name = reader.string()?;
        let seen_ms = u64::from_le_bytes(reader.number()?);
        let active_ms = match layout >= Layout::WithTimes {
            true => u64::try_from(i64::from_le_bytes(reader.number()?)).ok(),
            false => Some(seen_ms),
        };
        for position in 0..reader.length()? {
            list(reader, Some(&name), position)?;
        }
        let consumer = Consumer { seen_ms, active_ms };
        if !group.consumers.set(name, consumer) {
            return Err(BAD_DATA.into());
        }
    }
    if layout >= Layout::WithReleased {
        for position in 0..reader.length()? {
            list(reader, None, position)?;
        }
    }
    if !all.is_empty() {
        return Err(BAD_DATA.into());
    }
    group.pending = PendingList::of(listed.into_values());
    Ok(group)
}
