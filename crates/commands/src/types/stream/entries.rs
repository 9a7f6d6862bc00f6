//! Commands on the entries of a stream.

use bytes::Bytes;

use super::deletion::References;
use super::producers::Identity;
use super::{Id, Stream};
use crate::args::{NOT_AN_INTEGER, SYNTAX_ERROR};
use crate::btree::{Direction, MANY_ENTRIES_MIN, PageFeed};
use crate::call::{Call, Outcome, count_of};
use crate::options::XREAD;
use crate::spec::{Spec, commands};
use crate::types::zset::range::window;
use crate::{Args, Flags, Refusal, Reply, integer};

/// Approximate trimming removes blocks of so many entries, or of fewer that have so many bytes.
const BLOCK: usize = 100;
const BLOCK_BYTES: usize = 4 * 1024;

/// The default `LIMIT` of approximate trimming.
const LIMIT: usize = 100 * BLOCK;

const INVALID_ID: &str = "ERR Invalid stream ID specified as stream command argument";

/// Which entries trimming keeps.
#[derive(Clone, Copy)]
enum Keep {
    Newest(usize),
    From(Id),
}

/// The trimming options.
struct Trim {
    keep: Keep,
    /// For approximate trimming, the most entries to remove.
    limit: Option<usize>,
    references: References,
}

/// The options of `XADD` and `XTRIM`.
struct Options {
    trim: Option<Trim>,
    makes_no_stream: bool,
    /// The producer of `IDMP` or `IDMPAUTO`, and the IID of the former.
    producer: Option<(Bytes, Option<Bytes>)>,
    /// The position of the next argument.
    at: usize,
}

/// Parses a plain ID.
pub(super) fn id(word: &[u8]) -> Result<Id, Refusal> {
    Id::of_word(word, 0).ok_or(INVALID_ID.into())
}

/// Parses plain IDs.
pub(super) fn ids(words: &[Bytes]) -> Result<Vec<Id>, Refusal> {
    words.iter().map(|word| id(word)).collect()
}

/// Parses a range bound: an ID, `-`, `+`, or an exclusive ID after `(`.
pub(super) fn bound(word: &[u8], is_end: bool) -> Result<Id, Refusal> {
    let missing = if is_end { u64::MAX } else { 0 };
    let parse = |word: &[u8]| Id::of_word(word, missing).ok_or(INVALID_ID);
    match word {
        b"-" => Ok(Id::ZERO),
        b"+" => Ok(Id::MAX),
        [b'(', rest @ ..] if !rest.is_empty() => {
            let (inside, which) = match is_end {
                true => (parse(rest)?.previous(), "end"),
                false => (parse(rest)?.next(), "start"),
            };
            inside.ok_or_else(|| format!("ERR invalid {which} ID for the interval").into())
        }
        word => Ok(parse(word)?),
    }
}

fn options(words: &[Bytes], is_add: bool) -> Result<Options, Refusal> {
    let (mut keep, mut limit, mut is_rough, mut makes_no_stream) = (None, None, false, false);
    let mut references = None;
    let mut producer = None;
    let mut at = 2;
    while at < words.len() {
        let more = words.len() - 1 - at;
        let is_length = words.is(at, "MAXLEN");
        if is_add && words.is(at, "*") {
            break;
        } else if more > 0 && (is_length || words.is(at, "MINID")) {
            if keep.is_some() {
                return Err(
                    "ERR syntax error, MAXLEN and MINID options at the same time are not \
                    compatible"
                        .into(),
                );
            }
            is_rough = more >= 2 && words.is(at + 1, "~");
            if is_rough || more >= 2 && words.is(at + 1, "=") {
                at += 1;
            }
            keep = Some(match is_length {
                true => Keep::Newest(
                    usize::try_from(words.integer(at + 1)?)
                        .map_err(|_| "ERR The MAXLEN argument must be >= 0.")?,
                ),
                false => Keep::From(id(words.arg(at + 1))?),
            });
            at += 2;
        } else if more > 0 && words.is(at, "LIMIT") {
            let number = usize::try_from(words.integer(at + 1)?);
            limit = Some(number.map_err(|_| "ERR The LIMIT argument must be >= 0.")?);
            at += 2;
        } else if is_add && words.is(at, "NOMKSTREAM") {
            makes_no_stream = true;
            at += 1;
        } else if let (Some((_, option)), None) = (References::option(words, at), references) {
            references = Some(option);
            at += 1;
        } else if is_add
            && (more > 0 && words.is(at, "IDMPAUTO") || more > 1 && words.is(at, "IDMP"))
        {
            let iid = words.is(at, "IDMP").then(|| words[at + 2].clone());
            let name = if iid.is_some() { "IDMP" } else { "IDMPAUTO" };
            if producer.is_some() {
                return Err("ERR syntax error, IDMP/IDMPAUTO specified multiple times".into());
            }
            if words[at + 1].is_empty() {
                return Err(
                    format!("ERR syntax error, {name} requires a non-empty producer ID").into(),
                );
            }
            if iid.as_ref().is_some_and(Bytes::is_empty) {
                return Err("ERR syntax error, IDMP requires a non-empty idempotent ID".into());
            }
            let length = 2 + usize::from(iid.is_some());
            producer = Some((words[at + 1].clone(), iid));
            at += length;
        } else if is_add {
            id(words[at].strip_suffix(b"-*").unwrap_or(&words[at]))?;
            if producer.is_some() {
                let why =
                    "ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs";
                return Err(why.into());
            }
            break;
        } else {
            return Err(SYNTAX_ERROR.into());
        }
    }
    let trim = match (keep, limit) {
        (None, Some(_)) if is_add || limit != Some(0) => {
            return Err(
                "ERR syntax error, LIMIT cannot be used without specifying a trimming \
                strategy"
                    .into(),
            );
        }
        (None, _) if !is_add => {
            return Err("ERR syntax error, XTRIM must be called with a trimming strategy".into());
        }
        (None, _) => None,
        (Some(_), Some(_)) if !is_rough => {
            return Err(
                "ERR syntax error, LIMIT cannot be used without the special ~ option".into(),
            );
        }
        (Some(keep), limit) => Some(Trim {
            keep,
            references: references.unwrap_or_default(),
            limit: is_rough.then(|| match limit {
                Some(0) => usize::MAX,
                limit => limit.unwrap_or(LIMIT),
            }),
        }),
    };
    Ok(Options {
        trim,
        makes_no_stream,
        producer,
        at,
    })
}

impl Stream {
    /// Removes the oldest entries and returns their number.
    fn trim(&mut self, trim: &Trim, feed: &PageFeed) -> usize {
        let surplus = match trim.keep {
            Keep::Newest(length) => self.entries.len().saturating_sub(length),
            Keep::From(id) => self.entries.count_before(&id.sort_key()),
        };
        if trim.references == References::Respected {
            let end = match trim.keep {
                Keep::Newest(_) => self.entries.len(),
                Keep::From(_) => surplus,
            };
            let end = end.min(trim.limit.unwrap_or(end));
            return self.trim_acknowledged(surplus, end, feed);
        }
        let average_bytes = self.entries.bytes() / self.entries.len().max(1);
        let block = (BLOCK_BYTES / average_bytes.max(1)).clamp(1, BLOCK);
        let removed = match trim.limit {
            // As in Redis, `~` only limits the work here.
            Some(limit) if trim.references == References::Deleted => surplus.min(limit),
            Some(limit) if surplus == self.entries.len() && surplus <= limit => surplus,
            Some(limit) => surplus.min(limit) / block * block,
            None => surplus,
        };
        if trim.references == References::Deleted {
            self.forget_oldest(removed, feed);
        }
        self.entries.cut(0..removed);
        removed
    }

    /// The ID of a new entry, from the argument or from the time.
    fn next_id(&self, word: &[u8], now_ms: u64) -> Result<Id, Refusal> {
        const TOO_SMALL: &str =
            "ERR The ID specified in XADD is equal or smaller than the target stream top item";
        let next = self.last.next();
        let next = next
            .ok_or("ERR The stream has exhausted the last possible ID, unable to add more items")?;
        let wanted = match word.strip_suffix(b"-*") {
            None if word == b"*" => next.max(Id::new(now_ms, 0)),
            None => id(word)?,
            Some(ms) => {
                let wanted = id(ms)?;
                // Within the last millisecond, the sequence number goes on.
                let goes_on = wanted.ms() == self.last.ms();
                if goes_on && next.ms() != wanted.ms() {
                    return Err(TOO_SMALL.into());
                }
                if goes_on { next } else { wanted }
            }
        };
        match wanted > self.last {
            true => Ok(wanted),
            false => Err(TOO_SMALL.into()),
        }
    }
}

fn xadd(call: &mut Call<'_>) -> Outcome {
    let options = options(call.words, true)?;
    let word = call.word(options.at);
    let is_whole = word != "*" && !word.ends_with(b"-*");
    let fields = call.rest(options.at + 1);
    if fields.len() < 2 || fields.len() % 2 == 1 {
        return Err(call.wrong_number());
    }
    if is_whole && id(word)? == Id::ZERO {
        return Err("ERR The ID specified in XADD must be greater than 0-0".into());
    }
    if options.makes_no_stream && call.see::<Stream>(1)?.is_none() {
        return Ok(Reply::Nil);
    }
    let identity = options.producer.map(|(producer, iid)| Identity {
        producer,
        iid: iid.unwrap_or_else(|| Identity::iid_of(fields)),
    });
    let checked = identity.iter().try_for_each(Identity::check);
    checked.map_err(|why| call.db.over_limit(why))?;
    let now_ms = call.db.now_ms();
    let trim = options.trim.map(|trim| (trim, call.db.feed()));
    let stream = call.fill::<Stream>(1)?;
    if let (Some(identity), Some(producers)) = (&identity, &mut stream.producers)
        && let Some(id) = producers.find(identity, now_ms)
    {
        producers.duplicates = producers.duplicates.saturating_add(1);
        call.db.changed(call.word(1));
        return Ok(id.reply());
    }
    let id = stream.next_id(word, now_ms)?;
    if let Some(identity) = &identity {
        stream
            .producers
            .get_or_insert_default()
            .record(identity, id);
    }
    stream.producers.iter_mut().for_each(|it| it.expire(now_ms));
    // No entry is above the last ID, so this needs no search and reads no page.
    stream
        .entries
        .insert(stream.entries.len(), (id, fields.to_vec()));
    (stream.last, stream.is_made) = (id, true);
    stream.added += 1;
    let is_trimmed = trim.is_some_and(|(trim, feed)| stream.trim(&trim, &feed) > 0);
    call.changed(1, "xadd");
    if is_trimmed {
        call.changed(1, "xtrim");
    }
    Ok(id.reply())
}

fn xtrim(call: &mut Call<'_>) -> Outcome {
    let options = options(call.words, false)?;
    let feed = call.db.feed();
    let (Some(stream), Some(trim)) = (call.edit::<Stream>(1)?, &options.trim) else {
        return count_of(0);
    };
    let removed = stream.trim(trim, &feed);
    call.changed_by(removed, "xtrim")
}

fn xlen(call: &mut Call<'_>) -> Outcome {
    let stream = call.see::<Stream>(1)?;
    count_of(stream.map_or(0, |stream| stream.entries.len()))
}

fn range(call: &mut Call<'_>, is_reversed: bool) -> Outcome {
    let (first, last) = if is_reversed { (3, 2) } else { (2, 3) };
    let first = bound(call.word(first), false)?;
    let last = bound(call.word(last), true)?;
    let mut count = usize::MAX;
    for at in (4..call.len()).step_by(2) {
        if !call.is(at, "COUNT") || at + 1 == call.len() {
            return Err(SYNTAX_ERROR.into());
        }
        count = usize::try_from(call.integer(at + 1)?).unwrap_or(0);
    }
    let Some(stream) = call.see::<Stream>(1)? else {
        return Ok(Reply::Array(Vec::new()));
    };
    if count == 0 {
        return Ok(Reply::NilArray);
    }
    if first > last {
        return Ok(Reply::Array(Vec::new()));
    }
    let places = window(stream.places_between(first, last), (0, count), is_reversed);
    let direction = if is_reversed {
        Direction::Backward
    } else {
        Direction::Forward
    };
    let reply = stream.show(places, direction)?;
    Ok(call.db.reply(reply))
}

fn xrange(call: &mut Call<'_>) -> Outcome {
    range(call, false)
}

fn xrevrange(call: &mut Call<'_>) -> Outcome {
    range(call, true)
}

fn xdel(call: &mut Call<'_>) -> Outcome {
    let words = call.rest(2);
    let feed = call.db.feed();
    let Some(stream) = call.edit::<Stream>(1)? else {
        return count_of(0);
    };
    let mut ids = ids(words)?;
    let removed = if ids.len() < MANY_ENTRIES_MIN {
        ids.into_iter().filter(|id| stream.delete(*id)).count()
    } else {
        ids.sort_unstable();
        let sort_keys = ids.iter().map(|id| id.sort_key());
        let greatest = &mut stream.greatest_deleted;
        (stream.entries).take_out_all(sort_keys, &feed, |(id, _)| {
            *greatest = (*id).max(*greatest);
            true
        })
    };
    call.changed_by(removed, "xdel")
}

fn xsetid(call: &mut Call<'_>) -> Outcome {
    let last = id(call.word(2))?;
    let (mut added, mut deleted) = (None, None);
    let mut at = 3;
    while at < call.len() {
        let has_more = at + 1 < call.len();
        if has_more && call.is(at, "ENTRIESADDED") {
            let number = u64::try_from(call.integer(at + 1)?);
            added = Some(number.map_err(|_| "ERR entries_added must be positive")?);
        } else if has_more && call.is(at, "MAXDELETEDID") {
            let greatest = id(call.word(at + 1))?;
            if last < greatest {
                return Err(
                    "ERR The ID specified in XSETID is smaller than the provided \
                    max_deleted_entry_id"
                        .into(),
                );
            }
            deleted = Some(greatest);
        } else {
            return Err(SYNTAX_ERROR.into());
        }
        at += 2;
    }
    let stream = call.edit::<Stream>(1)?.ok_or("ERR no such key")?;
    if last < stream.greatest_deleted {
        return Err(
            "ERR The ID specified in XSETID is smaller than current max_deleted_entry_id".into(),
        );
    }
    if let Some((newest, _)) = stream.entries.last() {
        if last < *newest {
            return Err(
                "ERR The ID specified in XSETID is smaller than the target stream top item".into(),
            );
        }
        if added.is_some_and(|added| added < stream.entries.len() as u64) {
            return Err(
                "ERR The entries_added specified in XSETID is smaller than the target \
                stream length"
                    .into(),
            );
        }
    }
    stream.last = last;
    stream.added = added.unwrap_or(stream.added);
    stream.greatest_deleted = deleted
        .filter(|id| *id != Id::ZERO)
        .unwrap_or(stream.greatest_deleted);
    call.changed(1, "xsetid");
    Ok(Reply::Ok)
}

/// The arguments of `XREAD` and `XREADGROUP`.
pub(super) struct Reading<'a> {
    pub(super) count: usize,
    pub(super) group: Option<(&'a Bytes, &'a Bytes)>,
    pub(super) needs_no_ack: bool,
    /// `CLAIM`: pending entries that have been idle for this long are delivered first.
    pub(super) idle_ms: Option<u64>,
    pub(super) keys: &'a [Bytes],
    pub(super) ids: &'a [Bytes],
}

pub(super) fn reading<'a>(call: &Call<'a>) -> Result<Reading<'a>, Refusal> {
    let of_group = call.spec.has(Flags::WRITE);
    let mut reading = Reading {
        count: usize::MAX,
        group: None,
        needs_no_ack: false,
        idle_ms: None,
        keys: &[],
        ids: &[],
    };
    let needs_group = |option: &str| match of_group {
        true => Ok(()),
        false => Err(format!(
            "ERR The {option} option is only supported by XREADGROUP. You called XREAD instead."
        )),
    };
    for at in XREAD.options(call.words) {
        let more = call.len() - 1 - at;
        if more > 0 && call.is(at, "BLOCK") {
            let timeout_ms = integer(call.word(at + 1));
            let timeout_ms = timeout_ms.ok_or("ERR timeout is not an integer or out of range")?;
            if timeout_ms < 0 {
                return Err("ERR timeout is negative".into());
            }
        } else if more > 0 && call.is(at, "COUNT") {
            let count = integer(call.word(at + 1)).ok_or(NOT_AN_INTEGER)?;
            let count = usize::try_from(count).ok().filter(|count| *count > 0);
            reading.count = count.unwrap_or(usize::MAX);
        } else if more > 0 && call.is(at, "STREAMS") {
            let rest = call.rest(at + 1);
            if rest.len() % 2 == 1 {
                let (name, sign) = if of_group {
                    ("xreadgroup", "ID or '>'")
                } else {
                    ("xread", "ID, '+', or '$'")
                };
                return Err(format!(
                    "ERR Unbalanced '{name}' list of streams: for each stream key an {sign} \
                    must be specified."
                )
                .into());
            }
            (reading.keys, reading.ids) = rest.split_at(rest.len() / 2);
        } else if more >= 2 && call.is(at, "GROUP") {
            needs_group("GROUP")?;
            reading.group = Some((call.word(at + 1), call.word(at + 2)));
        } else if more > 0 && call.is(at, "CLAIM") {
            needs_group("CLAIM")?;
            let idle_ms = integer(call.word(at + 1));
            let idle_ms = idle_ms.ok_or("ERR min-idle-time is not an integer or out of range")?;
            let why = "ERR min-idle-time must be a positive integer";
            reading.idle_ms = Some(u64::try_from(idle_ms).map_err(|_| why)?);
        } else if call.is(at, "NOACK") {
            needs_group("NOACK")?;
            reading.needs_no_ack = true;
        } else {
            return Err(SYNTAX_ERROR.into());
        }
    }
    if reading.keys.is_empty() {
        return Err(SYNTAX_ERROR.into());
    }
    if of_group && reading.group.is_none() {
        return Err("ERR Missing GROUP option for XREADGROUP".into());
    }
    Ok(reading)
}

/// The entries by key, or nil if there are none.
pub(super) fn read_reply(read: Vec<(Reply, Reply)>) -> Reply {
    match read.is_empty() {
        true => Reply::NilArray,
        false => Reply::ByKey(read),
    }
}

fn xread(call: &mut Call<'_>) -> Outcome {
    let reading = reading(call)?;
    let mut after = Vec::with_capacity(reading.keys.len());
    for (key, word) in reading.keys.iter().zip(reading.ids) {
        let stream = call.db.see::<Stream>(key)?;
        after.push(match &word[..] {
            b"$" => stream.map_or(Id::ZERO, |stream| stream.last),
            b"+" => {
                let last = stream.and_then(|stream| stream.entries.last());
                last.and_then(|(id, _)| id.previous()).unwrap_or(Id::ZERO)
            }
            b">" => {
                return Err(
                    "ERR The > ID can be specified only when calling XREADGROUP using the \
                    GROUP <group> <consumer> option."
                        .into(),
                );
            }
            word => id(word)?,
        });
    }
    let mut read = Vec::new();
    for (key, after) in reading.keys.iter().zip(after) {
        let Some(stream) = call.db.see::<Stream>(key)? else {
            continue;
        };
        let places = window(stream.places_behind(after), (0, reading.count), false);
        let entries = stream.show(places, Direction::Forward)?;
        if !entries.is_empty() {
            read.push((Reply::Bulk(key.clone()), call.db.reply(entries)));
        }
    }
    Ok(read_reply(read))
}

pub(crate) const COMMANDS: &[Spec] = commands! { Stream:
    "XADD" -5 [WRITE DENYOOM FAST BATCH] key(W) => xadd, "Appends an entry";
    "XTRIM" -4 [WRITE] key(W) => xtrim, "Removes the oldest entries";
    "XLEN" 2 [READONLY FAST] key(META) => xlen, "Counts the entries";
    "XRANGE" -4 [READONLY] key(R) => xrange, "Returns the entries between two IDs";
    "XREVRANGE" -4 [READONLY] key(R) => xrevrange, "Returns a range of entries, newest first";
    "XDEL" -3 [WRITE FAST] key(W) => xdel, "Deletes entries";
    "XSETID" -3 [WRITE DENYOOM FAST] key(W) => xsetid, "Sets the last ID";
    "XREAD" -4 [READONLY BLOCKING] STREAMS => xread, "Returns the entries after an ID, or blocks";
};
