//! Converts between a stream and its pieces in the RDB format.

use bytes::Bytes;

use super::producers::{DURATION_S_MAX, Identity, PER_PRODUCER_MAX, Producers};
use super::{Consumer, Group, Id, Pending, PendingList, Stream};
use crate::Refusal;
use crate::dump::BAD_DATA;
use crate::rdb::{self, NODE_ENTRIES, Piece, StreamState, Text, form};

/// Writes the oldest type that loses nothing, and the stream. Returns the format version.
pub(crate) fn write(stream: &Stream, now_ms: u64, out: &mut Vec<u8>) -> u16 {
    let is_new = stream.has_new_state();
    let (form, version) = match is_new {
        true => (form::STREAM_WITH_RELEASED, rdb::NEW_STREAMS_VERSION),
        false => (form::STREAM_COUNTED, rdb::COMMON_VERSION),
    };
    let entries = Vec::from_iter(stream.entries.iter().map(|(id, fields)| (*id, fields)));
    // A reader holds a whole node in memory, so a large entry gets its own.
    let is_short =
        |fields: &[Bytes]| fields.iter().map(Bytes::len).sum::<usize>() <= rdb::PIECE_BYTES_MAX;
    let runs = entries.chunk_by(|one, next| is_short(one.1) && is_short(next.1));
    let nodes = runs.flat_map(|run| run.chunks(NODE_ENTRIES));
    out.push(form);
    rdb::put_length(out, nodes.clone().count() as u64);
    nodes.for_each(|node| rdb::put_node(out, node));
    let (length, first) = (entries.len() as u64, stream.first());
    rdb::put_state(out, &state_of(stream, now_ms), length, first, is_new);
    version
}

/// Writes the newest type, and the stream as if all its entries were deleted.
pub(crate) fn write_without_entries(stream: &Stream, now_ms: u64, out: &mut Vec<u8>) {
    // No nodes.
    out.extend([form::STREAM_WITH_RELEASED, 0]);
    let first = stream.first();
    rdb::put_state(out, &state_of(stream, now_ms), 0, first, true);
}

fn state_of(stream: &Stream, now_ms: u64) -> StreamState {
    let producers = stream.producers.as_deref().map(|producers| {
        let mut messages = Vec::new();
        for (producer, iids) in producers.live(now_ms) {
            let message = |(iid, id): (_, Id)| (Text(producer.clone()), Text(iid), id);
            messages.extend(iids.into_iter().map(message));
        }
        rdb::Producers {
            duration_s: producers.duration_s,
            per_producer: producers.per_producer,
            added: producers.added,
            duplicates: producers.duplicates,
            messages,
        }
    });
    let groups = stream.groups.iter();
    StreamState {
        last_id: stream.last,
        max_deleted_id: stream.greatest_deleted,
        entries_added: stream.added,
        groups: groups.map(|(name, it)| dumped_group(name, it)).collect(),
        producers,
    }
}

fn dumped_group(name: &Bytes, group: &Group) -> rdb::Group {
    let consumers = group.consumers.iter().map(|(name, it)| rdb::Consumer {
        name: Text(name.clone()),
        seen_ms: it.seen_ms,
        active_ms: it.active_ms,
    });
    let owned = group.pending.by_id().iter().cloned();
    let owned = owned.filter(|pending| pending.consumer.is_some());
    let mut released = group.pending.released();
    released.sort_by_key(|pending| pending.delivered_ms);
    let pending = owned.chain(released).map(|it| rdb::Pending {
        id: it.id,
        delivered_ms: it.shown_ms(),
        consumer: it.consumer.map(Text),
        deliveries: it.deliveries,
    });
    rdb::Group {
        name: Text(name.clone()),
        last_id: group.last,
        entries_read: group.read,
        consumers: consumers.collect(),
        pending: pending.collect(),
    }
}

/// Builds a stream from the pieces of a value of the type `form`.
pub(crate) fn restore(pieces: Vec<Piece>, form: u8) -> Result<Stream, Refusal> {
    let mut stream = Stream {
        is_made: true,
        ..Stream::default()
    };
    for piece in pieces {
        let newest = stream.entries.last().map(|(id, _)| *id);
        match piece {
            Piece::Entry(id, fields) if newest < Some(id) => drop(stream.entries.put((id, fields))),
            Piece::State(state) if newest <= Some(state.last_id) => {
                restore_state(&mut stream, *state, form)?;
            }
            _ => return Err(BAD_DATA.into()),
        }
    }
    Ok(stream)
}

fn restore_state(stream: &mut Stream, state: StreamState, form: u8) -> Result<(), Refusal> {
    stream.last = state.last_id;
    stream.greatest_deleted = state.max_deleted_id;
    stream.added = state.entries_added;
    for dumped in state.groups {
        let name = dumped.name.0.clone();
        let mut group = restore_group(dumped)?;
        if form < form::STREAM_COUNTED {
            group.read = stream.count_to(group.last);
        }
        if stream.groups.insert(name, group).is_some() {
            return Err(BAD_DATA.into());
        }
    }
    let producers = state.producers.map(restore_producers).transpose()?;
    stream.producers = producers.filter(|it| !it.is_default()).map(Box::new);
    Ok(())
}

fn restore_group(dumped: rdb::Group) -> Result<Group, Refusal> {
    let (mut pending, mut released) = (Vec::new(), 0);
    for it in dumped.pending {
        // A released entry has its position in the order of release in the place of a time.
        let delivered_ms = it.consumer.as_ref().map_or(released, |_| it.delivered_ms);
        released += u64::from(it.consumer.is_none());
        pending.push(Pending {
            id: it.id,
            consumer: it.consumer.map(|name| name.0),
            delivered_ms,
            deliveries: it.deliveries,
        });
    }
    pending.sort_by_key(|it| it.id);
    let mut group = Group {
        last: dumped.last_id,
        read: dumped.entries_read,
        pending: PendingList::of(pending),
        ..Group::default()
    };
    for it in dumped.consumers {
        let (seen_ms, active_ms) = (it.seen_ms, it.active_ms);
        let consumer = (it.name.0, Consumer { seen_ms, active_ms });
        if group.consumers.put(consumer).is_some() {
            return Err(BAD_DATA.into());
        }
    }
    Ok(group)
}

fn restore_producers(dumped: rdb::Producers) -> Result<Producers, Refusal> {
    if !(1..=DURATION_S_MAX).contains(&dumped.duration_s)
        || !(1..=PER_PRODUCER_MAX).contains(&dumped.per_producer)
    {
        return Err(BAD_DATA.into());
    }
    let mut producers = Producers::default();
    (producers.duration_s, producers.per_producer) = (dumped.duration_s, dumped.per_producer);
    for (Text(producer), Text(iid), id) in dumped.messages {
        let identity = Identity { producer, iid };
        identity.check()?;
        producers.record(&identity, id);
    }
    (producers.added, producers.duplicates) = (dumped.added, dumped.duplicates);
    Ok(producers)
}
