//! Streams, in the layout that `mds_commands` describes for `DUMP`.

use std::collections::BTreeMap;

use mds_commands::rdb::{entries_of_node, form};

use super::input::Input;
use super::read::{Reader, damaged};
use super::{put_length, put_string};
use crate::value::{Consumer, Group, Id, Pending, Producers, StreamState, Text};
use crate::{Piece, Result};

fn id(input: &mut Input<'_>) -> Result<Id> {
    Ok(Id::new(input.length()?, input.length()?))
}

fn raw_id(input: &mut Input<'_>) -> Result<Id> {
    Ok(Id(u128::from_be_bytes(input.array()?)))
}

pub(super) fn read(reader: &mut Reader<'_>, form: u8) -> Result<()> {
    let mut count = 0;
    reader.each(|reader| {
        let (first, node) = (reader.input.string()?, reader.input.string()?);
        if reader.input.is_oversized {
            return Ok(());
        }
        let first = first[..].try_into().ok().map(u128::from_be_bytes);
        let Some(Ok(entries)) = first.map(|first| entries_of_node(first, &node)) else {
            return damaged("a node of a stream");
        };
        count += entries.len() as u64;
        let mut entries = entries.into_iter();
        entries.try_for_each(|(id, fields)| reader.emit(Piece::Entry(Id(id), fields)))
    })?;
    let input = &mut reader.input;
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
        Ok(())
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

/// Writes what follows the nodes: as Redis 8.8 does if the state [needs](StreamState::is_new) that,
/// else as Redis 7.0.
pub(super) fn write_state(out: &mut Vec<u8>, state: &StreamState, length: u64, first: Id) {
    let is_new = state.is_new();
    put_length(out, length);
    for id in [state.last_id, first, state.max_deleted_id] {
        put_id(out, id);
    }
    put_length(out, state.entries_added);
    put_length(out, state.groups.len() as u64);
    for group in &state.groups {
        write_group(out, group, is_new);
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

fn write_group(out: &mut Vec<u8>, group: &Group, is_new: bool) {
    put_string(out, &group.name.0);
    put_id(out, group.last_id);
    put_length(out, group.entries_read.unwrap_or(u64::MAX));
    let mut by_owner: BTreeMap<Option<&Text>, Vec<Id>> = BTreeMap::new();
    put_length(out, group.pending.len() as u64);
    for pending in &group.pending {
        out.extend(pending.id.0.to_be_bytes());
        out.extend(pending.delivered_ms.to_le_bytes());
        put_length(out, pending.deliveries);
        let owner = pending.consumer.as_ref();
        by_owner.entry(owner).or_default().push(pending.id);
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
