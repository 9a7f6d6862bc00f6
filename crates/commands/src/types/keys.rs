//! Commands on keys of any type, and on several strings.

use bytes::Bytes;
use mds_types::Collection;

use crate::args::SYNTAX_ERROR;
use crate::call::{Call, Outcome, count_of, flag};
use crate::spec::{Spec, commands};
use crate::types::hash::Hash;
use crate::types::list::List;
use crate::types::set::Set;
use crate::types::zset::SortedSet;
use crate::value::{Data, Value};
use crate::{
    Args, Change, Flags, Places, Refusal, Reply, WorkingSet, integer, lookup, parse_double,
};

const NO_SUCH_KEY: &str = "ERR no such key";

/// Redis encodes a string of up to this length as `embstr`.
const EMBEDDED_BYTES_MAX: usize = 44;

/// The limits of Redis' `listpack` encoding: the number of elements and the length of each.
pub(crate) const PACKED_MAX: usize = 128;
const PACKED_BYTES_MAX: usize = 64;

/// The most fields of a hash in a `listpack`.
pub(crate) const PACKED_FIELDS_MAX: usize = 512;

/// The most members of an `intset`.
pub(crate) const NUMBERS_MAX: usize = 512;

/// The most bytes of a list in one `listpack`.
const LIST_BYTES_MAX: usize = 8 * 1024;

/// What a blocked client needs at a key. Clients that need the same compete for it, except for
/// [`Awaited::AnyChange`].
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Awaited {
    /// Nothing is consumed, as with `XREAD`.
    AnyChange,
    /// An element of a list.
    ListElement,
    /// A member of a sorted set.
    SortedSetMember,
    /// An entry of a stream, for the consumer group with this name.
    GroupEntry(Bytes),
}

/// What a blocking command waits for if it finds no data.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Wait {
    /// A change of one of these keys.
    pub keys: Vec<Bytes>,
    /// The timeout in milliseconds; None means no timeout.
    pub timeout_ms: Option<u64>,
    /// The positions of the `$` arguments, each with its key.
    pub from_now: Vec<(usize, Bytes)>,
    /// What it needs at one of the keys.
    pub awaited: Awaited,
    /// The idle time of `CLAIM`: a pending entry can become available without any write.
    pub claims_after_ms: Option<u64>,
}

impl Wait {
    /// What a command waits for. None if it does not block or is invalid; its function reports the
    /// error.
    pub fn of(words: &[Bytes]) -> Option<Wait> {
        let spec = lookup(words).filter(|spec| spec.has(Flags::BLOCKING))?;
        let mut keys: Vec<usize> = spec.keys.of(words).collect();
        let timeout_at = match spec.keys.places {
            Places::Streams => return Wait::for_streams(words, &keys),
            Places::Counted(..) => 1,
            _ => words.len() - 1,
        };
        if !spec.keys.rest.reads {
            // The other key is the destination of a move.
            keys.truncate(1);
        }
        Some(Wait {
            keys: keys.into_iter().map(|place| words[place].clone()).collect(),
            timeout_ms: timeout_of(words.get(timeout_at)?).ok()?,
            from_now: Vec::new(),
            awaited: match spec.name.starts_with("BZ") {
                true => Awaited::SortedSetMember,
                false => Awaited::ListElement,
            },
            claims_after_ms: None,
        })
    }

    /// `XREAD` and `XREADGROUP` block only with the option `BLOCK`.
    fn for_streams(words: &[Bytes], keys: &[usize]) -> Option<Wait> {
        keys.first()?;
        let operand = |option| {
            let at = crate::options::XREAD.operands_of(words, &[option]).last()?;
            u64::try_from(integer(&words[at])?).ok()
        };
        let timeout_ms = operand("BLOCK")?;
        let group = crate::options::XREAD.operands_of(words, &["GROUP"]).last();
        let key = |place: &usize| words[*place].clone();
        let ids = keys.iter().map(|place| (place + keys.len(), key(place)));
        Some(Wait {
            keys: keys.iter().map(key).collect(),
            timeout_ms: Some(timeout_ms).filter(|ms| *ms > 0),
            from_now: ids
                .filter(|(id, _)| words.get(*id).is_some_and(|id| id == "$"))
                .collect(),
            awaited: group.map_or(Awaited::AnyChange, |at| {
                Awaited::GroupEntry(words[at].clone())
            }),
            claims_after_ms: operand("CLAIM"),
        })
    }
}

fn timeout_of(word: &[u8]) -> Result<Option<u64>, Refusal> {
    let seconds = parse_double(word).filter(|seconds| *seconds < 1e15);
    let seconds = seconds.ok_or("ERR timeout is not a float or out of range")?;
    if seconds < 0.0 {
        return Err("ERR timeout is negative".into());
    }
    Ok((seconds > 0.0).then_some((seconds * 1_000.0).ceil() as u64))
}

/// Validates the timeout argument of a blocking command.
pub(crate) fn check_timeout(call: &Call<'_>, index: usize) -> Result<(), Refusal> {
    timeout_of(call.word(index)).map(|_| ())
}

fn del(call: &mut Call<'_>) -> Outcome {
    count_of((1..call.len()).filter(|index| call.delete(*index)).count())
}

fn exists(call: &mut Call<'_>) -> Outcome {
    let keys = call.rest(1).iter();
    let there = keys.filter(|key| call.db.metadata(key).is_some());
    count_of(there.count())
}

fn type_of(call: &mut Call<'_>) -> Outcome {
    let value = call.db.metadata(call.word(1));
    Ok(Reply::Status(value.map_or("none", |value| {
        type_name(value.data.collection())
    })))
}

/// The reply of `TYPE`.
pub fn type_name(collection: Option<Collection>) -> &'static str {
    match collection {
        None | Some(Collection::String) => "string",
        Some(Collection::Hash) => "hash",
        Some(Collection::List) => "list",
        Some(Collection::Set) => "set",
        Some(Collection::SortedSet) => "zset",
        Some(Collection::Stream) => "stream",
        Some(Collection::Json) => "ReJSON-RL",
        Some(Collection::Page) => "page",
        Some(Collection::Index) => "index",
    }
}

fn rename_to(call: &mut Call<'_>, only_if_absent: bool) -> Result<bool, Refusal> {
    let (source, target) = (call.word(1), call.word(2));
    if call.db.value(source).is_none() {
        return Err(NO_SUCH_KEY.into());
    }
    if source == target {
        return Ok(!only_if_absent);
    }
    if only_if_absent && call.db.value(target).is_some() {
        return Ok(false);
    }
    let value = call.db.replace(source, None);
    call.db.replace(target, value);
    // As in Redis, the target is new even if it existed.
    call.notify(target, Change::New, "new");
    call.notify(source, Change::Generic, "rename_from");
    call.notify(target, Change::Generic, "rename_to");
    Ok(true)
}

fn rename(call: &mut Call<'_>) -> Outcome {
    rename_to(call, false).map(|_| Reply::Ok)
}

fn renamenx(call: &mut Call<'_>) -> Outcome {
    flag(rename_to(call, true)?)
}

/// Refuses any database but the command's own.
fn check_database(call: &Call<'_>, index: usize) -> Result<(), Refusal> {
    match u8::try_from(call.integer(index)?) {
        Ok(database) if database == call.db.teller.database => Ok(()),
        Ok(database) if call.db.databases.contains(database) => {
            Err("ERR COPY to another database is not supported, because it cannot be atomic".into())
        }
        _ => Err("ERR DB index is out of range".into()),
    }
}

fn copy(call: &mut Call<'_>) -> Outcome {
    let (mut is_replacing, mut index) = (false, 3);
    while index < call.len() {
        if call.is(index, "REPLACE") {
            is_replacing = true;
        } else if call.is(index, "DB") && index + 1 < call.len() {
            index += 1;
            check_database(call, index)?;
        } else {
            return Err(SYNTAX_ERROR.into());
        }
        index += 1;
    }
    let (source, target) = (call.word(1), call.word(2));
    if source == target {
        return Err("ERR source and destination objects are the same".into());
    }
    if call.db.metadata(source).is_none() || !is_replacing && call.db.metadata(target).is_some() {
        return flag(false);
    }
    let Some(value) = call.db.copy(source)? else {
        return flag(false);
    };
    call.db.replace(target, Some(value));
    call.notify(target, Change::New, "new");
    call.notify(target, Change::Generic, "copy_to");
    flag(true)
}

fn mget(call: &mut Call<'_>) -> Outcome {
    let mut values = Vec::with_capacity(call.len() - 1);
    for key in call.rest(1) {
        values.push(call.db.whole_string(key)?.map_or(Reply::Nil, Reply::Bulk));
    }
    Ok(Reply::Array(values))
}

fn set_all(call: &mut Call<'_>) {
    for pair in call.rest(1).as_chunks::<2>().0 {
        let value = Value::lasting(Data::String(pair[1].clone()));
        call.db.replace(&pair[0], Some(value));
        call.notify(&pair[0], Change::String, "set");
    }
}

/// Checks the arguments of `MSET` and `MSETNX`.
fn check_pairs(call: &Call<'_>) -> Result<(), Refusal> {
    call.db.check_arguments(call.spec, call.words)?;
    match call.len().is_multiple_of(2) {
        true => Err(call.wrong_number()),
        false => Ok(()),
    }
}

fn mset(call: &mut Call<'_>) -> Outcome {
    check_pairs(call)?;
    set_all(call);
    Ok(Reply::Ok)
}

fn msetnx(call: &mut Call<'_>) -> Outcome {
    check_pairs(call)?;
    let mut keys = call.rest(1).iter().step_by(2);
    if keys.any(|key| call.db.metadata(key).is_some()) {
        return flag(false);
    }
    set_all(call);
    flag(true)
}

impl WorkingSet {
    /// The encoding that Redis 7.2 would use for a key.
    pub fn encoding(&mut self, key: &Bytes) -> Option<&'static str> {
        let packed = |count, longest, other| match (count, longest) {
            (..=PACKED_MAX, ..=PACKED_BYTES_MAX) => "listpack",
            _ => other,
        };
        let value = self.value(key)?;
        Some(match value.data.collection() {
            None => match &value.data {
                Data::String(bytes) if integer(bytes).is_some() => "int",
                Data::String(bytes) if bytes.len() <= EMBEDDED_BYTES_MAX => "embstr",
                _ => "raw",
            },
            Some(Collection::Hash) => {
                let hash = self.see::<Hash>(key).ok()??;
                match (hash.extent(), hash.expiring_len()) {
                    ((..=PACKED_FIELDS_MAX, ..=PACKED_BYTES_MAX), 0) => "listpack",
                    ((..=PACKED_FIELDS_MAX, ..=PACKED_BYTES_MAX), _) => "listpackex",
                    _ => "hashtable",
                }
            }
            Some(Collection::List) => match self.see::<List>(key).ok()??.extent() {
                (_, ..=LIST_BYTES_MAX) => "listpack",
                _ => "quicklist",
            },
            Some(Collection::Set) => match self.see::<Set>(key).ok()??.extent() {
                (..=NUMBERS_MAX, _, true) => "intset",
                (count, longest, _) => packed(count, longest, "hashtable"),
            },
            Some(Collection::SortedSet) => {
                let (count, longest) = self.see::<SortedSet>(key).ok()??.extent();
                packed(count, longest, "skiplist")
            }
            Some(Collection::Stream) => "stream",
            Some(Collection::String | Collection::Json) => "raw",
            Some(Collection::Page | Collection::Index) => return None,
        })
    }
}

pub(crate) const COMMANDS: &[Spec] = commands! { Generic:
    "DEL" -2 [WRITE] all(W, W) => del, "Deletes keys", handler: Handler::Del;
    "UNLINK" -2 [WRITE FAST] all(W, W) => del, "Deletes keys, like DEL", handler: Handler::Del;
    "EXISTS" -2 [READONLY FAST] all(META, META) => exists, "Counts the keys that exist",
        handler: Handler::Exists;
    "TOUCH" -2 [READONLY FAST] all(META, META) => exists, "Counts the keys that exist, like EXISTS",
        handler: Handler::Exists;
    "TYPE" 2 [READONLY FAST] key(META) => type_of, "Returns the type of a key",
        handler: Handler::Type;
    "RENAME" 3 [WRITE] two(RW, W) => rename, "Renames a key";
    "RENAMENX" 3 [WRITE FAST] two(RW, W) => renamenx, "Renames a key if the new name is free";
    "COPY" -3 [WRITE DENYOOM] two(R, W) => copy, "Copies a key within its database";
};

pub(crate) const STRINGS: &[Spec] = commands! { String:
    "MGET" -2 [READONLY FAST] all(R, R) => mget, "Returns the values of keys",
        handler: Handler::Mget;
    "MSET" -3 [WRITE DENYOOM] range(1, -1, 2, W, W) => mset,
        "Sets keys; not atomic on the Cluster port", handler: Handler::Mset;
    "MSETNX" -3 [WRITE DENYOOM] range(1, -1, 2, W, W) => msetnx, "Sets keys if none of them exists";
};
