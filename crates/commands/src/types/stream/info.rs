//! `XINFO`.

use bytes::Bytes;

use super::groups::no_such_group;
use super::{Group, Id, Stream, entry_reply};
use crate::btree::PageFeed;
use crate::call::{Call, Outcome};
use crate::spec::{Spec, commands};
use crate::{Args, Reply};

/// The default `COUNT` of `XINFO STREAM FULL`.
const SHOWN: usize = 10;

fn number(number: u64) -> Reply {
    Reply::Integer(number as i64)
}

fn or_nil(known: Option<u64>) -> Reply {
    known.map_or(Reply::Nil, number)
}

fn entry(entry: Option<&(Id, Vec<Bytes>)>) -> Reply {
    entry.map_or(Reply::Nil, |(id, fields)| entry_reply(*id, fields))
}

/// The fields that both forms of `XINFO STREAM` begin with. Those of Redis 8 appear only for a
/// stream that uses what they describe, because older clients fail on fields they do not know.
fn head(stream: &Stream, now_ms: u64) -> Vec<(&'static str, Reply)> {
    // Redis describes its radix tree here, which does not exist in this database.
    let nodes = u64::from(!stream.entries.is_empty());
    let mut fields = vec![
        ("length", Reply::length(stream.entries.len())),
        ("radix-tree-keys", number(nodes)),
        ("radix-tree-nodes", number(nodes + 1)),
        ("last-generated-id", stream.last.reply()),
        ("max-deleted-entry-id", stream.greatest_deleted.reply()),
        ("entries-added", number(stream.added)),
        ("recorded-first-entry-id", stream.first().reply()),
    ];
    if let Some(producers) = &stream.producers {
        let live = producers.live(now_ms);
        fields.extend([
            ("idmp-duration", number(producers.duration_s)),
            ("idmp-maxsize", number(producers.per_producer)),
            ("pids-tracked", Reply::length(live.len())),
            (
                "iids-tracked",
                Reply::length(live.values().map(Vec::len).sum()),
            ),
            ("iids-added", number(producers.added)),
            ("iids-duplicates", number(producers.duplicates)),
        ]);
    }
    fields
}

fn whole_group(
    stream: &Stream,
    (name, group): (&Bytes, &Group),
    count: usize,
    feed: &PageFeed,
) -> Reply {
    let pending = group
        .pending
        .since(Id::ZERO, None, feed)
        .take(count)
        .map(|pending| {
            Reply::Array(vec![
                pending.id.reply(),
                Reply::Bulk(pending.shown_consumer()),
                number(pending.shown_ms()),
                number(pending.deliveries),
            ])
        });
    let consumers = group.consumers.iter().map(|(name, consumer)| {
        let own = group
            .pending
            .since(Id::ZERO, Some(name), feed)
            .take(count)
            .map(|pending| {
                Reply::Array(vec![
                    pending.id.reply(),
                    number(pending.delivered_ms),
                    number(pending.deliveries),
                ])
            });
        let active_ms = consumer.active_ms.map_or(-1, |ms| ms as i64);
        Reply::fields([
            ("name", Reply::Bulk(name.clone())),
            ("seen-time", number(consumer.seen_ms)),
            ("active-time", Reply::Integer(active_ms)),
            (
                "pel-count",
                Reply::length(group.pending.count_of(Some(name))),
            ),
            ("pending", Reply::Array(own.collect())),
        ])
    });
    let mut fields = vec![
        ("name", Reply::Bulk(name.clone())),
        ("last-delivered-id", group.last.reply()),
        ("entries-read", or_nil(group.read)),
        ("lag", stream.lag(group).map_or(Reply::Nil, Reply::Integer)),
        ("pel-count", Reply::length(group.pending.len())),
    ];
    let released = Some(group.pending.count_of(None)).filter(|count| *count > 0);
    fields.extend(released.map(|count| ("nacked-count", Reply::length(count))));
    fields.extend([
        ("pending", Reply::Array(pending.collect())),
        ("consumers", Reply::Array(consumers.collect())),
    ]);
    Reply::fields(fields)
}

fn stream_info(call: &mut Call<'_>) -> Outcome {
    // Before the options, as Redis does.
    call.see::<Stream>(2)?.ok_or("ERR no such key")?;
    let full = match call.len() {
        3 => None,
        4 if call.is(3, "FULL") => Some(SHOWN),
        6 if call.is(3, "FULL") && call.is(4, "COUNT") => {
            let count = usize::try_from(call.integer(5)?).unwrap_or(SHOWN);
            Some(if count == 0 { usize::MAX } else { count })
        }
        _ => return Err(call.spec.wrong_options(call.word(1))),
    };
    let now_ms = call.db.now_ms();
    let feed = call.db.feed();
    let stream = call.see::<Stream>(2)?.ok_or("ERR no such key")?;
    let mut told = head(stream, now_ms);
    match full {
        None => told.extend([
            ("groups", Reply::length(stream.groups.len())),
            ("first-entry", entry(stream.entries.first())),
            ("last-entry", entry(stream.entries.last())),
        ]),
        Some(count) => {
            let entries = stream.entries.iter().take(count);
            let entries = entries.map(|(id, fields)| entry_reply(*id, fields));
            let groups = stream.groups.iter();
            let groups = groups.map(|group| whole_group(stream, group, count, &feed));
            told.extend([
                ("entries", Reply::Array(entries.collect())),
                ("groups", Reply::Array(groups.collect())),
            ]);
        }
    }
    Ok(Reply::fields(told))
}

fn groups_info(call: &mut Call<'_>) -> Outcome {
    let stream = call.see::<Stream>(2)?.ok_or("ERR no such key")?;
    let groups = stream.groups.iter().map(|(name, group)| {
        Reply::fields([
            ("name", Reply::Bulk(name.clone())),
            ("consumers", Reply::length(group.consumers.len())),
            ("pending", Reply::length(group.pending.len())),
            ("last-delivered-id", group.last.reply()),
            ("entries-read", or_nil(group.read)),
            ("lag", stream.lag(group).map_or(Reply::Nil, Reply::Integer)),
        ])
    });
    Ok(Reply::Array(groups.collect()))
}

fn consumers_info(call: &mut Call<'_>) -> Outcome {
    let (key, name) = (call.word(2), call.word(3));
    let now_ms = call.db.now_ms();
    let stream = call.see::<Stream>(2)?.ok_or("ERR no such key")?;
    let group = stream.groups.get(name);
    let group = group.ok_or_else(|| no_such_group(key, name))?;
    let since = |ms: u64| now_ms.saturating_sub(ms) as i64;
    let consumers = group.consumers.iter().map(|(name, consumer)| {
        let inactive_ms = consumer.active_ms.map_or(-1, since);
        Reply::fields([
            ("name", Reply::Bulk(name.clone())),
            ("pending", Reply::length(group.pending.count_of(Some(name)))),
            ("idle", Reply::Integer(since(consumer.seen_ms))),
            ("inactive", Reply::Integer(inactive_ms)),
        ])
    });
    Ok(Reply::Array(consumers.collect()))
}

fn xinfo(call: &mut Call<'_>) -> Outcome {
    match &call.word(1).to_ascii_lowercase()[..] {
        b"stream" => stream_info(call),
        b"groups" => groups_info(call),
        b"consumers" => consumers_info(call),
        _ => Ok(call.spec.help()),
    }
}

pub(crate) const COMMANDS: &[Spec] = commands! { Stream:
    "XINFO" -2 [] NO_KEYS => xinfo, "Describes a stream", subcommands: XINFO;
};

const XINFO: &[Spec] = commands! { Stream:
    "XINFO|CONSUMERS" 4 [READONLY] second(R), "Lists the consumers of a group",
        syntax: "<key> <group>";
    "XINFO|GROUPS" 3 [READONLY] second(R), "Lists the groups", syntax: "<key>";
    "XINFO|STREAM" -3 [READONLY] second(R), "Describes the stream",
        syntax: "<key> [FULL [COUNT <count>]]";
    "XINFO|HELP" 2 [ANYTIME] NO_KEYS, "Lists the subcommands";
};
