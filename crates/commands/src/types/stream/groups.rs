//! Consumer groups: each entry is delivered to one consumer, and is pending until acknowledged.

use bytes::Bytes;

use super::entries::{bound, id, ids, read_reply, reading};
use super::release::{claim_idle, with_history};
use super::{Group, Id, Pending, Stream, entry_reply};
use crate::args::{NOT_AN_INTEGER, SYNTAX_ERROR};
use crate::btree::PageFeed;
use crate::call::{Call, Outcome, count_of, flag};
use crate::spec::{Spec, commands};
use crate::{Args, Refusal, Reply, integer};

/// The default `COUNT` of `XAUTOCLAIM`.
const CLAIMED: usize = 100;

/// The largest `COUNT` that Redis accepts.
const CLAIMED_MAX: usize = i64::MAX as usize / 16;

/// `XAUTOCLAIM` scans this many entries for each one that it may claim.
const LOOKED_AT: usize = 10;

/// A poll that delivers nothing updates the consumer's seen time at most this often.
const SEEN_GRAIN_MS: u64 = 1_000;

/// The only keyspace event of the commands that deliver and claim entries.
const NEW_CONSUMER: &str = "xgroup-createconsumer";

const NEEDS_KEY: &str = "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE \
    you may want to use the MKSTREAM option to create an empty stream automatically.";

pub(super) fn no_group(key: &Bytes, group: &Bytes) -> Refusal {
    let (key, group) = (String::from_utf8_lossy(key), String::from_utf8_lossy(group));
    format!("NOGROUP No such key '{key}' or consumer group '{group}'").into()
}

/// As [`no_group`], in the words of the subcommands, which know that the key exists.
pub(super) fn no_such_group(key: &Bytes, group: &Bytes) -> Refusal {
    let (key, group) = (String::from_utf8_lossy(key), String::from_utf8_lossy(group));
    format!("NOGROUP No such consumer group '{group}' for key name '{key}'").into()
}

/// The group that a command names after its key.
pub(super) fn named_group<'a>(call: &'a mut Call<'_>) -> Result<&'a Group, Refusal> {
    let (key, name) = (call.word(1), call.word(2));
    let stream = call.see::<Stream>(1)?;
    let group = stream.and_then(|stream| stream.groups.get(name));
    group.ok_or_else(|| no_group(key, name))
}

impl Group {
    /// Records a consumer's poll. Returns whether that alone has to be stored.
    fn record_poll(&mut self, name: &Bytes, now_ms: u64) -> bool {
        let known = self.consumers.named(name);
        let must_store = known.is_none_or(|it| now_ms.saturating_sub(it.seen_ms) >= SEEN_GRAIN_MS);
        if must_store {
            self.consumers.see(name, now_ms, false);
        }
        must_store
    }
}

/// An id, or `$` for the last one.
fn position(call: &mut Call<'_>, index: usize) -> Result<Option<Id>, Refusal> {
    match call.word(index) {
        word if word == "$" => Ok(None),
        word => Ok(Some(id(word)?)),
    }
}

fn entries_read(call: &Call<'_>, index: usize) -> Result<Option<u64>, Refusal> {
    match call.integer(index)? {
        -1 => Ok(None),
        number => match u64::try_from(number) {
            Ok(number) => Ok(Some(number)),
            Err(_) => Err("ERR value for ENTRIESREAD must be positive or -1".into()),
        },
    }
}

fn xgroup(call: &mut Call<'_>) -> Outcome {
    let subcommand = String::from_utf8_lossy(call.word(1)).to_ascii_uppercase();
    if subcommand == "HELP" {
        return Ok(call.spec.help());
    }
    let (key, name) = (call.word(2), call.word(3));
    let (mut makes_stream, mut read) = (false, None);
    if let "CREATE" | "SETID" = &subcommand[..] {
        let mut at = 5;
        while at < call.len() {
            if subcommand == "CREATE" && call.is(at, "MKSTREAM") {
                makes_stream = true;
                at += 1;
            } else if call.is(at, "ENTRIESREAD") && at + 1 < call.len() {
                read = entries_read(call, at + 1)?;
                at += 2;
            } else {
                return Err(call.spec.wrong_options(call.word(1)));
            }
        }
    }
    let stream = call.see::<Stream>(2)?;
    match stream {
        None if !makes_stream => return Err(NEEDS_KEY.into()),
        Some(stream)
            if !matches!(&subcommand[..], "CREATE" | "DESTROY")
                && !stream.groups.contains_key(name) =>
        {
            return Err(no_such_group(key, name));
        }
        _ => {}
    }
    let now_ms = call.db.now_ms();
    let consumer = call.word(4).clone();
    let (reply, event) = match &subcommand[..] {
        "CREATE" => {
            let last = position(call, 4)?;
            let stream = call.fill::<Stream>(2)?;
            stream.is_made = true;
            if stream.groups.contains_key(name) {
                return Err("BUSYGROUP Consumer Group name already exists".into());
            }
            let group = Group {
                last: last.unwrap_or(stream.last),
                read,
                ..Group::default()
            };
            stream.groups.insert(name.clone(), group);
            (Reply::Ok, "xgroup-create")
        }
        "SETID" => {
            let last = match &call.word(4)[..] {
                b"-" => Some(Id::ZERO),
                b"+" => Some(Id::MAX),
                _ => position(call, 4)?,
            };
            let stream = call.edit::<Stream>(2)?.ok_or(NEEDS_KEY)?;
            let last = last.unwrap_or(stream.last);
            if let Some(group) = stream.groups.get_mut(name) {
                (group.last, group.read) = (last, read);
            }
            (Reply::Ok, "xgroup-setid")
        }
        "DESTROY" => {
            let stream = call.edit::<Stream>(2)?.ok_or(NEEDS_KEY)?;
            if stream.groups.remove(name).is_none() {
                return flag(false);
            }
            (Reply::Integer(1), "xgroup-destroy")
        }
        "CREATECONSUMER" => {
            let stream = call.edit::<Stream>(2)?.ok_or(NEEDS_KEY)?;
            let group = stream.groups.get_mut(name);
            let group = group.filter(|group| !group.consumers.contains(&consumer));
            let Some(group) = group else {
                return flag(false);
            };
            group.consumers.see(&consumer, now_ms, false);
            (Reply::Integer(1), NEW_CONSUMER)
        }
        _ => {
            let feed = call.db.feed();
            let stream = call.edit::<Stream>(2)?.ok_or(NEEDS_KEY)?;
            let group = stream.groups.get_mut(name);
            let group = group.filter(|group| group.consumers.contains(&consumer));
            let Some(group) = group else {
                return flag(false);
            };
            group.consumers.take_out(&consumer);
            let pending = group.pending.remove_all_of(&consumer, &feed);
            (Reply::length(pending), "xgroup-delconsumer")
        }
    };
    call.changed(2, event);
    Ok(reply)
}

/// Delivers the group's new entries to a consumer.
fn deliver(
    stream: &mut Stream,
    (name, consumer): (&Bytes, &Bytes),
    count: usize,
    needs_no_ack: bool,
    now_ms: u64,
) -> Vec<Reply> {
    let last = stream.groups.get(name).map_or(Id::MAX, |group| group.last);
    let entries = stream.behind(last).take(count);
    let entries: Vec<(Id, Vec<Bytes>)> = entries.cloned().collect();
    if entries.is_empty() {
        return Vec::new();
    }
    let Some(mut group) = stream.groups.remove(name) else {
        return Vec::new();
    };
    group.consumers.see(consumer, now_ms, true);
    let mut replies = Vec::with_capacity(entries.len());
    for (id, fields) in entries {
        group.read = match group.read {
            Some(read) if group.last >= stream.first() && !stream.has_gaps_behind(group.last) => {
                Some(read + 1)
            }
            read if stream.added == 0 => read,
            _ => stream.count_to(id),
        };
        group.last = id;
        if !needs_no_ack {
            group.pending.put(Pending {
                id,
                consumer: Some(consumer.clone()),
                delivered_ms: now_ms,
                deliveries: 1,
            });
        }
        replies.push(entry_reply(id, &fields));
    }
    stream.groups.insert(name.clone(), group);
    replies
}

/// Delivers a consumer's pending entries again.
fn deliver_again(
    stream: &mut Stream,
    (name, consumer): (&Bytes, &Bytes),
    after: Id,
    count: usize,
    now_ms: u64,
    feed: &PageFeed,
) -> Vec<Reply> {
    let Some(mut group) = stream.groups.remove(name) else {
        return Vec::new();
    };
    group.consumers.see(consumer, now_ms, false);
    let own = after
        .next()
        .into_iter()
        .flat_map(|first| group.pending.since(first, Some(consumer), feed));
    let own: Vec<Pending> = own.take(count).collect();
    let mut replies = Vec::new();
    for mut pending in own {
        let id = pending.id;
        replies.push(match stream.fields_of(id) {
            Some(fields) => {
                pending.delivered_ms = now_ms;
                pending.count_delivery();
                group.pending.put(pending);
                entry_reply(id, &fields)
            }
            None => Reply::Array(vec![id.reply(), Reply::NilArray]),
        });
    }
    stream.groups.insert(name.clone(), group);
    replies
}

fn xreadgroup(call: &mut Call<'_>) -> Outcome {
    let reading = reading(call)?;
    let Some((group, consumer)) = reading.group else {
        return Err(SYNTAX_ERROR.into());
    };
    let mut after = Vec::with_capacity(reading.keys.len());
    for (key, word) in reading.keys.iter().zip(reading.ids) {
        let stream = call.db.see::<Stream>(key)?;
        if !stream.is_some_and(|stream| stream.groups.contains_key(group)) {
            let why = no_group(key, group);
            return Err(format!("{why} in XREADGROUP with GROUP option").into());
        }
        after.push(match &word[..] {
            b">" => None,
            [sign @ (b'$' | b'+')] => {
                let sign = char::from(*sign);
                return Err(format!(
                    "ERR The {sign} ID is meaningless in the context of XREADGROUP: you want to \
                    read the history of this consumer by specifying a proper ID, or use the > ID \
                    to get new messages. The {sign} ID would just return an empty result set."
                )
                .into());
            }
            word => Some(id(word)?),
        });
    }
    let now_ms = call.db.now_ms();
    let feed = call.db.feed();
    let mut read = Vec::new();
    for (key, after) in reading.keys.iter().zip(after) {
        let Some(stream) = call.db.edit::<Stream>(key)? else {
            continue;
        };
        let Some(its) = stream.groups.get_mut(group) else {
            continue;
        };
        let is_new = !its.consumers.contains(consumer);
        let must_store = its.record_poll(consumer, now_ms);
        let (who, count) = ((group, consumer), reading.count);
        let replies = match (after, reading.idle_ms) {
            (None, None) => deliver(stream, who, count, reading.needs_no_ack, now_ms),
            (None, Some(idle_ms)) => {
                let mut replies = claim_idle(stream, who, (count, idle_ms), now_ms, &feed);
                let left = count - replies.len();
                let new = deliver(stream, who, left, reading.needs_no_ack, now_ms);
                replies.extend(new.into_iter().map(|entry| with_history(entry, 0, 0)));
                replies
            }
            (Some(after), _) => deliver_again(stream, who, after, count, now_ms, &feed),
        };
        let is_read = after.is_some() || !replies.is_empty();
        if is_new {
            call.changed_key(key, NEW_CONSUMER);
        } else if is_read || must_store {
            call.db.changed(key);
        }
        if is_read {
            read.push((Reply::Bulk(key.clone()), Reply::Array(replies)));
        }
    }
    Ok(read_reply(read))
}

fn xack(call: &mut Call<'_>) -> Outcome {
    let (name, words) = (call.word(2), call.rest(3));
    let stream = call.edit::<Stream>(1)?;
    let Some(group) = stream.and_then(|stream| stream.groups.get_mut(name)) else {
        return count_of(0);
    };
    let ids = ids(words)?;
    let acked = ids.iter().filter(|id| group.pending.remove(**id));
    let acked = acked.count();
    if acked > 0 {
        call.db.changed(call.word(1));
    }
    count_of(acked)
}

fn xpending(call: &mut Call<'_>) -> Outcome {
    if call.len() != 3 && !(6..=9).contains(&call.len()) {
        return Err(SYNTAX_ERROR.into());
    }
    let (mut idle_ms, mut at) = (0, 3);
    let mut wanted = None;
    if call.len() >= 6 {
        if call.is(3, "IDLE") {
            idle_ms = u64::try_from(call.integer(4)?).unwrap_or(0);
            if call.len() < 8 {
                return Err(SYNTAX_ERROR.into());
            }
            at = 5;
        }
        let count = usize::try_from(call.integer(at + 2)?).unwrap_or(0);
        let first = bound(call.word(at), false)?;
        let last = bound(call.word(at + 1), true)?;
        wanted = Some((first, last, count));
    }
    let consumer = call.rest(at + 3).first();
    let now_ms = call.db.now_ms();
    let feed = call.db.feed();
    let group = named_group(call)?;
    let Some((first, last, count)) = wanted else {
        let Some((first, last)) = group.pending.ends() else {
            return Ok(Reply::Array(vec![
                Reply::Integer(0),
                Reply::Nil,
                Reply::Nil,
                Reply::NilArray,
            ]));
        };
        let counts = group
            .consumers
            .iter()
            .map(|(name, _)| (name, group.pending.count_of(Some(name))));
        let counts = counts
            .filter(|(_, count)| *count > 0)
            .map(|(consumer, count)| {
                let count = Reply::Bulk(count.to_string().into());
                Reply::Array(vec![Reply::Bulk(consumer.clone()), count])
            });
        return Ok(Reply::Array(vec![
            Reply::length(group.pending.len()),
            first.reply(),
            last.reply(),
            Reply::Array(counts.collect()),
        ]));
    };
    let pending = group
        .pending
        .since(first, consumer.map(|name| &name[..]), &feed)
        .take_while(|pending| pending.id <= last)
        .filter(|pending| pending.is_idle_for(idle_ms, now_ms));
    let pending = pending.take(count).map(|pending| {
        Reply::Array(vec![
            pending.id.reply(),
            Reply::Bulk(pending.shown_consumer()),
            Reply::Integer(match pending.consumer {
                Some(_) => now_ms.saturating_sub(pending.delivered_ms) as i64,
                None => -1,
            }),
            Reply::Integer(pending.deliveries as i64),
        ])
    });
    Ok(Reply::Array(pending.collect()))
}

/// Stores the copy of a group that a claim has changed.
fn put_back(call: &mut Call<'_>, group: Group) -> Result<(), Refusal> {
    let (key, name, consumers) = (call.word(1), call.word(2), group.consumers.len());
    let stream = call.edit::<Stream>(1)?;
    match stream.and_then(|stream| stream.groups.insert(name.clone(), group)) {
        Some(old) if old.consumers.len() < consumers => call.changed_key(key, NEW_CONSUMER),
        _ => call.db.changed(key),
    }
    Ok(())
}

/// How a claim changes a pending entry.
struct Claim {
    consumer: Bytes,
    delivered_ms: u64,
    deliveries: Option<u64>,
    /// `JUSTID`: the claim does not count as a delivery.
    is_quiet: bool,
}

impl Claim {
    /// The claim of a command without options.
    fn of(call: &Call<'_>) -> Claim {
        Claim {
            consumer: call.word(3).clone(),
            delivered_ms: call.db.now_ms(),
            deliveries: None,
            is_quiet: false,
        }
    }

    fn take(&self, mut pending: Pending) -> Pending {
        pending.consumer = Some(self.consumer.clone());
        pending.delivered_ms = self.delivered_ms;
        match self.deliveries {
            Some(deliveries) => pending.deliveries = deliveries,
            None if !self.is_quiet => pending.count_delivery(),
            None => {}
        }
        pending
    }

    fn reply(&self, id: Id, fields: &[Bytes]) -> Reply {
        match self.is_quiet {
            true => id.reply(),
            false => entry_reply(id, fields),
        }
    }
}

fn least_idle_ms(call: &Call<'_>, name: &str) -> Result<u64, Refusal> {
    let idle_ms = integer(call.word(4));
    let idle_ms =
        idle_ms.ok_or_else(|| format!("ERR Invalid min-idle-time argument for {name}"))?;
    Ok(u64::try_from(idle_ms).unwrap_or(0))
}

fn xclaim(call: &mut Call<'_>) -> Outcome {
    let mut group = named_group(call)?.clone();
    let idle_ms = least_idle_ms(call, "XCLAIM")?;
    let words = call.rest(5).iter();
    let ids: Vec<Id> = words.map_while(|word| Id::of_word(word, 0)).collect();
    let now_ms = call.db.now_ms();
    let mut claim = Claim::of(call);
    let (mut is_forced, mut last) = (false, Id::ZERO);
    let mut at = 5 + ids.len();
    let number = |at: usize, name: &str| {
        let number = integer(call.word(at));
        number.ok_or_else(|| format!("ERR Invalid {name} option argument for XCLAIM"))
    };
    while at < call.len() {
        let has_more = at + 1 < call.len();
        if call.is(at, "FORCE") {
            is_forced = true;
        } else if call.is(at, "JUSTID") {
            claim.is_quiet = true;
        } else if has_more && call.is(at, "IDLE") {
            let idle_ms = u64::try_from(number(at + 1, "IDLE")?).unwrap_or(0);
            claim.delivered_ms = now_ms.saturating_sub(idle_ms);
            at += 1;
        } else if has_more && call.is(at, "TIME") {
            let time_ms = u64::try_from(number(at + 1, "TIME")?).unwrap_or(now_ms);
            claim.delivered_ms = time_ms.min(now_ms);
            at += 1;
        } else if has_more && call.is(at, "RETRYCOUNT") {
            claim.deliveries = u64::try_from(number(at + 1, "RETRYCOUNT")?).ok();
            at += 1;
        } else if has_more && call.is(at, "LASTID") {
            last = id(call.word(at + 1))?;
            at += 1;
        } else {
            let option = String::from_utf8_lossy(call.word(at));
            return Err(format!("ERR Unrecognized XCLAIM option '{option}'").into());
        }
        at += 1;
    }
    let mut is_changed = group.record_poll(&claim.consumer, now_ms) || last > group.last;
    group.last = group.last.max(last);
    let mut replies = Vec::new();
    let stream = call.edit::<Stream>(1)?.ok_or(NOT_AN_INTEGER)?;
    for id in ids {
        let Some(fields) = stream.fields_of(id) else {
            // A deleted entry needs no acknowledgement.
            is_changed |= group.pending.remove(id);
            continue;
        };
        let known = group.pending.get(id);
        let is_due = |pending: &Pending| pending.is_idle_for(idle_ms, now_ms);
        if !known.as_ref().map_or(is_forced, is_due) {
            continue;
        }
        group.consumers.see(&claim.consumer, now_ms, true);
        let pending = known.unwrap_or_else(|| Pending {
            id,
            consumer: None,
            delivered_ms: now_ms,
            deliveries: 1,
        });
        group.pending.put(claim.take(pending));
        is_changed = true;
        replies.push(claim.reply(id, &fields));
    }
    if is_changed {
        put_back(call, group)?;
    }
    Ok(Reply::Array(replies))
}

fn xautoclaim(call: &mut Call<'_>) -> Outcome {
    let idle_ms = least_idle_ms(call, "XAUTOCLAIM")?;
    let first = bound(call.word(5), false)?;
    let now_ms = call.db.now_ms();
    let mut claim = Claim::of(call);
    let mut count = CLAIMED;
    let mut at = 6;
    while at < call.len() {
        if call.is(at, "COUNT") && at + 1 < call.len() {
            let number = call.count(at + 1).ok();
            let number = number.filter(|count| (1..=CLAIMED_MAX).contains(count));
            count = number.ok_or("ERR COUNT must be > 0")?;
            at += 2;
        } else if call.is(at, "JUSTID") {
            claim.is_quiet = true;
            at += 1;
        } else {
            return Err(SYNTAX_ERROR.into());
        }
    }
    let mut group = named_group(call)?.clone();
    let must_store = group.record_poll(&claim.consumer, now_ms);
    let feed = call.db.feed();
    let looked_at = count.saturating_mul(LOOKED_AT);
    let candidates = group
        .pending
        .since(first, None, &feed)
        .take(looked_at.saturating_add(1));
    let mut candidates = candidates.collect::<Vec<Pending>>().into_iter();
    let (mut replies, mut gone) = (Vec::new(), Vec::new());
    let mut left = looked_at;
    let stream = call.edit::<Stream>(1)?.ok_or(NOT_AN_INTEGER)?;
    let next = loop {
        let Some(pending) = candidates.next() else {
            break Id::ZERO;
        };
        let id = pending.id;
        if left == 0 || count == 0 {
            break id;
        }
        left -= 1;
        let Some(fields) = stream.fields_of(id) else {
            // Its page may only be missing. Then go on, to ask for all pages in one round.
            if stream.is_short_of_pages() {
                continue;
            }
            group.pending.remove(id);
            gone.push(id.reply());
            count -= 1;
            continue;
        };
        if !pending.is_idle_for(idle_ms, now_ms) {
            continue;
        }
        group.pending.put(claim.take(pending));
        group.consumers.see(&claim.consumer, now_ms, true);
        replies.push(claim.reply(id, &fields));
        count -= 1;
    };
    if must_store || !replies.is_empty() || !gone.is_empty() {
        put_back(call, group)?;
    }
    Ok(Reply::Array(vec![
        next.reply(),
        Reply::Array(replies),
        Reply::Array(gone),
    ]))
}

pub(crate) const COMMANDS: &[Spec] = commands! { Stream:
    "XGROUP" -2 [] NO_KEYS => xgroup, "Manages consumer groups", subcommands: XGROUP;
    "XREADGROUP" -7 [WRITE BLOCKING] STREAMS => xreadgroup,
        "Delivers entries to a consumer of a group, or blocks";
    "XACK" -4 [WRITE FAST] key(W) => xack, "Acknowledges entries";
    "XPENDING" -3 [READONLY] key(R) => xpending, "Lists the unacknowledged entries";
    "XCLAIM" -6 [WRITE FAST] key(W) => xclaim, "Gives pending entries to another consumer";
    "XAUTOCLAIM" -6 [WRITE FAST] key(W) => xautoclaim,
        "Finds idle pending entries and gives them to another consumer";
};

const XGROUP: &[Spec] = commands! { Stream:
    "XGROUP|CREATE" -5 [WRITE DENYOOM] second(W), "Creates a group",
        syntax: "<key> <group> <id|$> [MKSTREAM] [ENTRIESREAD <n>]";
    "XGROUP|CREATECONSUMER" 5 [WRITE DENYOOM] second(W), "Creates a consumer",
        syntax: "<key> <group> <consumer>";
    "XGROUP|DELCONSUMER" 5 [WRITE] second(W), "Deletes a consumer and its pending entries",
        syntax: "<key> <group> <consumer>";
    "XGROUP|DESTROY" 4 [WRITE] second(W), "Deletes a group", syntax: "<key> <group>";
    "XGROUP|SETID" -5 [WRITE] second(W), "Sets the last delivered ID of a group",
        syntax: "<key> <group> <id|$> [ENTRIESREAD <n>]";
    "XGROUP|HELP" 2 [ANYTIME] NO_KEYS, "Lists the subcommands";
};
