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
//! Older types lack some of this: see [`form`].

use std::collections::BTreeMap;

use bytes::Bytes;

use super::packed::{Listpack, listpack};
use super::read::Reader;
use super::{
    Consumer, Error, Group, Id, Input, Pending, Piece, Producers, StreamState, Text, damaged, form,
    put_length, put_string,
};

type Result<T, E = Error> = std::result::Result<T, E>;

/// The most entries written into one node, as in Redis.
pub const NODE_ENTRIES: usize = 100;

/// Flags of an entry.
const DELETED: i64 = 1;
const SAME_FIELDS: i64 = 2;

fn id(input: &mut Input<'_>) -> Result<Id> {
    Ok(Id::new(input.length()?, input.length()?))
}

fn raw_id(input: &mut Input<'_>) -> Result<Id> {
    Ok(Id(u128::from_be_bytes(input.array()?)))
}

pub(super) fn read<E: From<Error>>(reader: &mut Reader<'_, '_, E>, form: u8) -> Result<(), E> {
    let mut count = 0;
    reader.each(|reader| {
        let (first, node) = (reader.input.string()?, reader.input.string()?);
        if reader.input.is_oversized {
            return Ok(());
        }
        let first = first[..].try_into().ok().map(u128::from_be_bytes);
        let Some(entries) = first.and_then(|first| read_node(Id(first), &listpack(node)?)) else {
            return damaged("a node of a stream");
        };
        count += entries.len() as u64;
        let mut entries = entries.into_iter();
        entries.try_for_each(|(id, fields)| reader.emit(Piece::Entry(id, fields)))
    })?;
    let input = &mut *reader.input;
    let mut state = StreamState {
        entries_added: input.length()?,
        last_id: id(input)?,
        ..StreamState::default()
    };
    if state.entries_added != count && !input.is_oversized {
        return damaged("the length of a stream");
    }
    if form >= form::STREAM_COUNTED {
        let _first = id(input)?;
        (state.max_deleted_id, state.entries_added) = (id(input)?, input.length()?);
    }
    for _ in 0..input.length()? {
        state.groups.push(read_group(input, form)?);
    }
    if form >= form::STREAM_WITH_PRODUCERS {
        state.producers = Some(read_producers(input)?).filter(|it| *it != Producers::default());
    }
    reader.emit(Piece::State(Box::new(state)))
}

/// The entries of a node that are not deleted.
fn read_node(first: Id, node: &[Bytes]) -> Option<Vec<(Id, Vec<Bytes>)>> {
    let [first_ms, first_sequence] = first.halves();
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
        let id = Id::new(
            first_ms.wrapping_add_signed(number(parts.next()?)?),
            first_sequence.wrapping_add_signed(number(parts.next()?)?),
        );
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
        entries.push((id, pairs));
    }
    Some(entries)
}

fn read_group(input: &mut Input<'_>, form: u8) -> Result<Group> {
    let mut group = Group {
        name: Text(input.string()?),
        last_id: id(input)?,
        ..Group::default()
    };
    if form >= form::STREAM_COUNTED {
        group.entries_read = Some(input.length()?).filter(|read| *read != u64::MAX);
    }
    let mut all = BTreeMap::new();
    for _ in 0..input.length()? {
        all.insert(
            raw_id(input)?,
            (input.time()?.unwrap_or(0), input.length()?),
        );
    }
    // Each pending entry is listed once more: for its consumer, or as released.
    let mut list = |input: &mut Input<'_>, consumer: Option<&Text>| {
        for _ in 0..input.length()? {
            let id = raw_id(input)?;
            let Some((delivered_ms, deliveries)) = all.remove(&id) else {
                return damaged("a pending entry");
            };
            group.pending.push(Pending {
                id,
                consumer: consumer.cloned(),
                delivered_ms,
                deliveries,
            });
        }
        Ok::<(), Error>(())
    };
    for _ in 0..input.length()? {
        let (name, seen_ms) = (Text(input.string()?), input.time()?.unwrap_or(0));
        let active_ms = match form >= form::STREAM_WITH_TIMES {
            true => input.time()?,
            false => Some(seen_ms),
        };
        list(input, Some(&name))?;
        group.consumers.push(Consumer {
            name,
            seen_ms,
            active_ms,
        });
    }
    if form >= form::STREAM_WITH_RELEASED {
        list(input, None)?;
    }
    match all.is_empty() {
        true => Ok(group),
        false => damaged("a pending entry"),
    }
}

fn read_producers(input: &mut Input<'_>) -> Result<Producers> {
    let (duration_s, per_producer) = (input.length()?, input.length()?);
    let mut messages = Vec::new();
    for _ in 0..input.length()? {
        let producer = Text(input.string()?);
        for _ in 0..input.length()? {
            messages.push((producer.clone(), Text(input.string()?), id(input)?));
        }
    }
    Ok(Producers {
        duration_s,
        per_producer,
        added: input.length()?,
        duplicates: input.length()?,
        messages,
    })
}

fn put_id(out: &mut Vec<u8>, id: Id) {
    id.halves().into_iter().for_each(|it| put_length(out, it));
}

fn put_ids(out: &mut Vec<u8>, ids: &[Id]) {
    put_length(out, ids.len() as u64);
    out.extend(ids.iter().flat_map(|id| id.0.to_be_bytes()));
}

/// Appends a node with these entries, behind its key: the ID of the first.
pub fn put_node(out: &mut Vec<u8>, entries: &[(Id, impl AsRef<[Bytes]>)]) {
    let Some((first, of_first)) = entries.first() else {
        return;
    };
    let ([first_ms, first_sequence], of_first) = (first.halves(), of_first.as_ref());
    let mut node = Listpack::new();
    node.number(entries.len() as i64);
    node.number(0);
    node.number((of_first.len() / 2) as i64);
    of_first.iter().step_by(2).for_each(|it| node.string(it));
    node.number(0);
    for (id, fields) in entries {
        let ([ms, sequence], fields) = (id.halves(), fields.as_ref());
        let names = fields.iter().step_by(2);
        let is_same = names.eq(of_first.iter().step_by(2));
        node.number(if is_same { SAME_FIELDS } else { 0 });
        node.number(ms.wrapping_sub(first_ms).cast_signed());
        node.number(sequence.wrapping_sub(first_sequence).cast_signed());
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
    put_string(out, &first.0.to_be_bytes());
    put_string(out, &node.finish());
}

/// Appends what follows the nodes of a stream with `length` entries: as
/// [`form::STREAM_WITH_RELEASED`] if `is_new`, else as [`form::STREAM_COUNTED`].
pub fn put_state(out: &mut Vec<u8>, state: &StreamState, length: u64, first: Id, is_new: bool) {
    put_length(out, length);
    for id in [state.last_id, first, state.max_deleted_id] {
        put_id(out, id);
    }
    put_length(out, state.entries_added);
    put_length(out, state.groups.len() as u64);
    for group in &state.groups {
        put_group(out, group, is_new);
    }
    if !is_new {
        return;
    }
    let producers = state.producers.clone().unwrap_or_default();
    let mut by_name: BTreeMap<&Text, Vec<_>> = BTreeMap::new();
    for (producer, iid, id) in &producers.messages {
        by_name.entry(producer).or_default().push((iid, *id));
    }
    put_length(out, producers.duration_s);
    put_length(out, producers.per_producer);
    put_length(out, by_name.len() as u64);
    for (producer, messages) in by_name {
        put_string(out, &producer.0);
        put_length(out, messages.len() as u64);
        for (iid, id) in messages {
            put_string(out, &iid.0);
            put_id(out, id);
        }
    }
    put_length(out, producers.added);
    put_length(out, producers.duplicates);
}

/// As [`put_state`], in the form of Redis 6, which has no counters.
pub fn put_state_without_counters(out: &mut Vec<u8>, state: &StreamState, length: u64) {
    put_length(out, length);
    put_id(out, state.last_id);
    put_length(out, state.groups.len() as u64);
    for group in &state.groups {
        put_string(out, &group.name.0);
        put_id(out, group.last_id);
        put_deliveries(out, group, false);
    }
}

fn put_group(out: &mut Vec<u8>, group: &Group, is_new: bool) {
    put_string(out, &group.name.0);
    put_id(out, group.last_id);
    put_length(out, group.entries_read.unwrap_or(u64::MAX));
    put_deliveries(out, group, is_new);
}

/// The pending entries and the consumers of a group.
fn put_deliveries(out: &mut Vec<u8>, group: &Group, is_new: bool) {
    let mut by_owner: BTreeMap<Option<&Text>, Vec<Id>> = BTreeMap::new();
    for pending in &group.pending {
        let owner = pending.consumer.as_ref();
        by_owner.entry(owner).or_default().push(pending.id);
    }
    let mut by_id = Vec::from_iter(&group.pending);
    by_id.sort_by_key(|pending| pending.id);
    put_length(out, by_id.len() as u64);
    for pending in by_id {
        out.extend(pending.id.0.to_be_bytes());
        out.extend(pending.delivered_ms.to_le_bytes());
        put_length(out, pending.deliveries);
    }
    let of = |owner| by_owner.get(&owner).map_or(&[][..], Vec::as_slice);
    put_length(out, group.consumers.len() as u64);
    for consumer in &group.consumers {
        put_string(out, &consumer.name.0);
        out.extend(consumer.seen_ms.to_le_bytes());
        if is_new {
            out.extend(consumer.active_ms.unwrap_or(u64::MAX).to_le_bytes());
        }
        put_ids(out, of(Some(&consumer.name)));
    }
    if is_new {
        put_ids(out, of(None));
    }
}
