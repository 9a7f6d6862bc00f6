//! Commands on keys of any type, and on several strings.

use bytes::Bytes;
use mds_protocol::strings::{Reply, integer, parse_double};
use mds_types::Collection;

use super::call::{Call, NOT_AN_INTEGER, Outcome, SYNTAX_ERROR, count_of, flag};
use super::hash::Hash;
use super::list::List;
use super::set::Set;
use super::sorted_set::SortedSet;
use super::value::{Data, Value};
use super::{Keys, Refusal, Scene, find};

const NO_SUCH_KEY: &str = "ERR no such key";

/// A string up to this length is in one piece with its object in Redis, and `embstr`.
const EMBEDDED_BYTES_MAX: usize = 44;

/// Elements that Redis keeps in a `listpack`, at most, and their bytes.
pub(crate) const PACKED_MAX: usize = 128;
const PACKED_BYTES_MAX: usize = 64;

/// Members that it keeps in an `intset`, at most.
pub(crate) const NUMBERS_MAX: usize = 512;

/// Bytes of a list that it keeps in one `listpack`, at most.
const LIST_BYTES_MAX: usize = 8 * 1024;

/// What a blocking command waits for, if it finds nothing to take.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Wait {
    /// Something that comes to one of these keys.
    pub keys: Vec<Bytes>,
    /// For so long, in milliseconds; none: for ever.
    pub timeout_ms: Option<u64>,
    /// Those of the command's words that mean "from now on", with the key of each.
    pub from_now: Vec<(usize, Bytes)>,
}

impl Wait {
    /// What a command waits for. None: it does not wait, or something is wrong with it, which it
    /// says itself.
    pub fn of(words: &[Bytes]) -> Option<Wait> {
        let spec = find(words.first()?)?;
        if !spec.flags.contains(&"blocking") {
            return None;
        }
        let timeout_at = match spec.keys {
            Keys::Counted(..) => 1,
            Keys::At(..) | Keys::Stored(_) => words.len() - 1,
            Keys::Streams => return Wait::for_streams(words, &spec.keys.of(words)),
        };
        let mut keys = spec.keys.of(words);
        if spec.flags.contains(&"denyoom") {
            // The other one is what it moves to.
            keys.truncate(1);
        }
        Some(Wait {
            keys: keys.into_iter().map(|place| words[place].clone()).collect(),
            timeout_ms: timeout_of(words.get(timeout_at)?).ok()?,
            from_now: Vec::new(),
        })
    }

    /// `XREAD` and `XREADGROUP` wait if they are told to.
    fn for_streams(words: &[Bytes], keys: &[usize]) -> Option<Wait> {
        keys.first()?;
        let block = super::options::XREAD
            .operands_of(words, &["BLOCK"])
            .last()?;
        let timeout_ms = u64::try_from(integer(words.get(block)?)?).ok()?;
        let key = |place: &usize| words[*place].clone();
        let ids = keys.iter().map(|place| (place + keys.len(), key(place)));
        Some(Wait {
            keys: keys.iter().map(key).collect(),
            timeout_ms: Some(timeout_ms).filter(|ms| *ms > 0),
            from_now: ids
                .filter(|(id, _)| words.get(*id).is_some_and(|id| id == "$"))
                .collect(),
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

/// Checks how long a blocking command may wait.
pub(crate) fn check_timeout(call: &Call<'_>, index: usize) -> Result<(), Refusal> {
    timeout_of(call.word(index)).map(|_| ())
}

pub(crate) fn del(call: &mut Call<'_>) -> Outcome {
    let keys = call.rest(1).iter();
    let removed = keys.filter(|key| call.scene.replace(key, None).is_some());
    count_of(removed.count())
}

pub(crate) fn exists(call: &mut Call<'_>) -> Outcome {
    let keys = call.rest(1).iter();
    let there = keys.filter(|key| call.scene.value(key).is_some());
    count_of(there.count())
}

pub(crate) fn type_of(call: &mut Call<'_>) -> Outcome {
    let value = call.scene.value(call.word(1));
    Ok(Reply::Status(value.map_or("none", |value| {
        type_name(value.data.collection())
    })))
}

/// What `TYPE` says.
pub fn type_name(collection: Option<Collection>) -> &'static str {
    match collection {
        None => "string",
        Some(Collection::Hash) => "hash",
        Some(Collection::List) => "list",
        Some(Collection::Set) => "set",
        Some(Collection::SortedSet) => "zset",
        Some(Collection::Stream) => "stream",
        Some(Collection::Page) => "page",
    }
}

fn rename_to(call: &mut Call<'_>, only_if_absent: bool) -> Result<bool, Refusal> {
    let (source, target) = (call.word(1), call.word(2));
    if call.scene.value(source).is_none() {
        return Err(NO_SUCH_KEY.into());
    }
    if source == target {
        return Ok(!only_if_absent);
    }
    if only_if_absent && call.scene.value(target).is_some() {
        return Ok(false);
    }
    let value = call.scene.replace(source, None);
    call.scene.replace(target, value);
    Ok(true)
}

pub(crate) fn rename(call: &mut Call<'_>) -> Outcome {
    rename_to(call, false).map(|_| Reply::Ok)
}

pub(crate) fn renamenx(call: &mut Call<'_>) -> Outcome {
    flag(rename_to(call, true)?)
}

pub(crate) fn copy(call: &mut Call<'_>) -> Outcome {
    let (mut is_replacing, mut index) = (false, 3);
    while index < call.len() {
        if call.is(index, "REPLACE") {
            is_replacing = true;
        } else if call.is(index, "DB") && index + 1 < call.len() {
            index += 1;
            integer(call.word(index)).ok_or(NOT_AN_INTEGER)?;
            return Err("ERR a key cannot be copied to another database: it is elsewhere".into());
        } else {
            return Err(SYNTAX_ERROR.into());
        }
        index += 1;
    }
    let (source, target) = (call.word(1), call.word(2));
    if source == target {
        return Err("ERR source and destination objects are the same".into());
    }
    let Some(value) = call.scene.copy(source)? else {
        return flag(false);
    };
    if !is_replacing && call.scene.value(target).is_some() {
        return flag(false);
    }
    call.scene.replace(target, Some(value));
    flag(true)
}

pub(crate) fn mget(call: &mut Call<'_>) -> Outcome {
    let value = |key| match call.scene.value(key).map(|value| &value.data) {
        Some(Data::String(bytes)) => Reply::Bulk(bytes.clone()),
        _ => Reply::Nil,
    };
    Ok(Reply::Array(call.words[1..].iter().map(value).collect()))
}

fn set_all(call: &mut Call<'_>) -> Result<(), Refusal> {
    for pair in call.rest(1).chunks_exact(2) {
        call.scene.check_length(pair[1].len())?;
        let value = Value {
            data: Data::String(pair[1].clone()),
            expires_at_ms: None,
        };
        call.scene.replace(&pair[0], Some(value));
    }
    Ok(())
}

pub(crate) fn mset(call: &mut Call<'_>) -> Outcome {
    if call.len().is_multiple_of(2) {
        return Err(call.wrong_number());
    }
    set_all(call).map(|()| Reply::Ok)
}

pub(crate) fn msetnx(call: &mut Call<'_>) -> Outcome {
    if call.len().is_multiple_of(2) {
        return Err(call.wrong_number());
    }
    let mut keys = call.rest(1).iter().step_by(2);
    if keys.any(|key| call.scene.value(key).is_some()) {
        return flag(false);
    }
    set_all(call)?;
    flag(true)
}

pub(crate) fn ping(call: &mut Call<'_>) -> Outcome {
    match call.len() {
        1 => Ok(Reply::Status("PONG")),
        2 => Ok(Reply::Bulk(call.word(1).clone())),
        _ => Err(call.wrong_number()),
    }
}

pub(crate) fn echo(call: &mut Call<'_>) -> Outcome {
    Ok(Reply::Bulk(call.word(1).clone()))
}

pub(crate) fn time(call: &mut Call<'_>) -> Outcome {
    let now_ms = call.scene.now_ms();
    let parts = [now_ms / 1_000, now_ms % 1_000 * 1_000];
    let parts = parts.map(|part| Reply::Bulk(part.to_string().into()));
    Ok(Reply::Array(parts.into()))
}

impl Scene {
    /// How Redis 7.2 would keep what is at a key.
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
                let (count, longest) = self.see::<Hash>(key).ok()??.extent();
                packed(count, longest, "hashtable")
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
            Some(Collection::Page) => return None,
        })
    }
}
