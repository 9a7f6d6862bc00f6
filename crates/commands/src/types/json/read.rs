//! The commands that read documents.

use bytes::Bytes;

use super::format::Format;
use super::outline::Outline;
use super::path::Path;
use super::select::clamped;
use super::text::{SCANNED_PER_WORK, Text, Type};
use super::value::{write_closing, write_scalar};
use super::{JsonCall, NO_KEY};
use crate::call::Outcome;
use crate::work::Work;
use crate::{Args, Refusal, Reply};

/// What a part of a nested reply counts for, in bytes of [`Work`].
const REPLY_BYTES: usize = 8;

impl Path {
    /// The text of an array of all its matches.
    fn all_as_text(&self, document: &Outline, work: &Work) -> Result<Bytes, Refusal> {
        let mut text = vec![b'['];
        for found in self.select(document, work)? {
            work.spend(found.value.0.len())?;
            text.reserve(found.value.0.len() + 1);
            text.extend_from_slice(found.value.0);
            text.push(b',');
        }
        write_closing(b']', &mut text);
        Ok(text.into())
    }

    /// The text of its first match, or of all, depending on the syntax.
    fn as_text(&self, document: &Outline, work: &Work) -> Result<Option<Bytes>, Refusal> {
        if !self.is_legacy {
            return self.all_as_text(document, work).map(Some);
        }
        let matches = self.select(document, work)?;
        let text = matches.first().map(|found| document.extract(found.value.0));
        work.spend(text.as_ref().map_or(0, Bytes::len))?;
        Ok(text)
    }
}

/// As [`Path::as_text`], but the root counts as no work.
fn text_at(document: Outline, path: &Path, work: &Work) -> Result<Option<Bytes>, Refusal> {
    if !path.is_root() {
        path.as_text(&document, work)
    } else if path.is_legacy {
        Ok(Some(document.text))
    } else {
        Ok(Some([b"[", &document.text[..], b"]"].concat().into()))
    }
}

/// The text of an object with a member for each path.
fn text_by_path(document: &Outline, paths: Vec<Path>, work: &Work) -> Result<Bytes, Refusal> {
    let are_all_legacy = paths.iter().all(|path| path.is_legacy);
    let mut out = Vec::new();
    for mut path in paths {
        path.is_legacy = are_all_legacy;
        let value = path
            .as_text(document, work)?
            .ok_or_else(|| path.absent(""))?;
        out.push(if out.is_empty() { b'{' } else { b',' });
        write_scalar(&path.text, &mut out);
        out.push(b':');
        out.extend_from_slice(&value);
    }
    out.push(b'}');
    Ok(out.into())
}

pub(super) fn get(json: &mut JsonCall<'_, '_>) -> Outcome {
    let mut format = Format::default();
    let mut paths = Vec::new();
    let mut words = json.call.rest(2).iter();
    while let Some(word) = words.next() {
        let option = match &word.to_ascii_uppercase()[..] {
            b"INDENT" => &mut format.indent,
            b"NEWLINE" => &mut format.newline,
            b"SPACE" => &mut format.space,
            b"NOESCAPE" => continue,
            b"FORMAT" if words.len() > 0 => {
                return Err("ERR the option FORMAT of JSON.GET is not supported".into());
            }
            _ => {
                json.work.spend(word.len())?;
                paths.push(Path::parse(word)?);
                continue;
            }
        };
        *option = words
            .next()
            .ok_or_else(|| json.call.wrong_number())?
            .clone();
    }
    let Some(document) = json.document(1)? else {
        return Ok(Reply::Nil);
    };
    let text = match &paths[..] {
        [] => document.text,
        [path] => text_at(document, path, json.work)?.ok_or_else(|| path.absent(""))?,
        _ => text_by_path(&document, paths, json.work)?,
    };
    format.apply(text, json.work).map(Reply::Bulk)
}

pub(super) fn get_many(json: &mut JsonCall<'_, '_>) -> Outcome {
    let last = json.call.len() - 1;
    let path = json.path(last)?;
    let mut replies = Vec::new();
    for at in 1..last {
        let Ok(Some(document)) = json.document(at) else {
            replies.push(Reply::Nil);
            continue;
        };
        json.work.spend(document.text.len())?;
        replies.push(Reply::bulk_or_nil(text_at(document, &path, json.work)?));
    }
    Ok(Reply::Array(replies))
}

/// What a command replies if a legacy path has no match.
#[derive(Clone, Copy)]
enum IfAbsent {
    Nil,
    Error,
}

/// The reply for each match. `describe` returns `None` for a value that is not of the `expected`
/// type, or if the work is used up.
struct Inspection<'a> {
    expected: &'static str,
    if_absent: IfAbsent,
    describe: &'a dyn Fn(Text<'_>) -> Option<Reply>,
}

impl Inspection<'_> {
    fn of(&self, document: &Outline, path: &Path, work: &Work) -> Outcome {
        let mut replies = Vec::new();
        for found in path.select(document, work)? {
            work.spend(found.value.0.len() / SCANNED_PER_WORK)?;
            let reply = (self.describe)(found.value);
            work.check()?;
            if path.is_legacy {
                let expected = self.expected;
                let found = found.value.type_name();
                let why = "WRONGTYPE wrong type of path value";
                return reply.ok_or_else(|| {
                    format!("{why} - expected {expected} but found {found}").into()
                });
            }
            let reply = reply.unwrap_or(Reply::Nil);
            work.spend(reply.approximate_bytes(size_of::<Reply>()))?;
            replies.push(reply);
        }
        match self.if_absent {
            _ if !path.is_legacy => Ok(Reply::Array(replies)),
            IfAbsent::Nil => Ok(Reply::Nil),
            IfAbsent::Error => Err(path.absent("")),
        }
    }

    /// Serves `COMMAND key [path]`.
    fn run(&self, json: &mut JsonCall<'_, '_>) -> Outcome {
        json.expect_at_most(3)?;
        let path = json.path(2)?;
        match json.document(1)? {
            Some(document) => self.of(&document, &path, json.work),
            None if path.is_legacy || self.expected == ANY => Ok(Reply::Nil),
            None => Err(NO_KEY.into()),
        }
    }
}

const ANY: &str = "any value";

pub(super) fn type_of(json: &mut JsonCall<'_, '_>) -> Outcome {
    let describe = &|value: Text<'_>| Some(Reply::text(value.type_name()));
    let reply = Inspection {
        expected: ANY,
        if_absent: IfAbsent::Nil,
        describe,
    }
    .run(json)?;
    Ok(Reply::by_protocol(reply.clone(), Reply::Array(vec![reply])))
}

pub(super) fn string_length(json: &mut JsonCall<'_, '_>) -> Outcome {
    let describe = &|value: Text<'_>| Some(Reply::length(value.as_string()?.len()));
    Inspection {
        expected: "string",
        if_absent: IfAbsent::Error,
        describe,
    }
    .run(json)
}

pub(super) fn array_length(json: &mut JsonCall<'_, '_>) -> Outcome {
    let describe = &|value: Text<'_>| {
        (value.kind() == Type::Array).then(|| Reply::length(value.elements().count()))
    };
    Inspection {
        expected: "array",
        if_absent: IfAbsent::Error,
        describe,
    }
    .run(json)
}

pub(super) fn object_length(json: &mut JsonCall<'_, '_>) -> Outcome {
    let describe = &|value: Text<'_>| {
        (value.kind() == Type::Object).then(|| Reply::length(value.members().count()))
    };
    Inspection {
        expected: "object",
        if_absent: IfAbsent::Nil,
        describe,
    }
    .run(json)
}

pub(super) fn object_keys(json: &mut JsonCall<'_, '_>) -> Outcome {
    let work = json.work;
    let describe = &|value: Text<'_>| {
        let names = value
            .members()
            .map(|(name, _)| nested_reply(name, work).ok());
        let names = names.collect::<Option<_>>()?;
        (value.kind() == Type::Object).then_some(Reply::Array(names))
    };
    Inspection {
        expected: "object",
        if_absent: IfAbsent::Nil,
        describe,
    }
    .run(json)
}

/// A scalar as `JSON.RESP` returns it.
pub(super) fn scalar_reply(value: Text<'_>) -> Reply {
    match value.kind() {
        Type::Boolean if value.as_bool() == Some(true) => Reply::Status("true"),
        Type::Boolean => Reply::Status("false"),
        Type::Number => match value.as_i64() {
            Some(integer) => Reply::Integer(integer),
            None => value.as_f64().map_or(Reply::Nil, Reply::double),
        },
        _ => Reply::bulk_or_nil(value.as_string().map(|text| text.into_owned().into())),
    }
}

/// Any value as `JSON.RESP` returns it.
fn nested_reply(value: Text<'_>, work: &Work) -> Outcome {
    work.spend(REPLY_BYTES + value.0.len() / SCANNED_PER_WORK)?;
    let mut replies = match value.kind() {
        Type::Array => vec![Reply::Status("[")],
        Type::Object => vec![Reply::Status("{")],
        _ => return Ok(scalar_reply(value)),
    };
    let members = value.members().flat_map(|(name, member)| [name, member]);
    for child in value.elements().chain(members) {
        replies.push(nested_reply(child, work)?);
    }
    Ok(Reply::Array(replies))
}

pub(super) fn resp(json: &mut JsonCall<'_, '_>) -> Outcome {
    let work = json.work;
    let describe = &|value: Text<'_>| nested_reply(value, work).ok();
    Inspection {
        expected: ANY,
        if_absent: IfAbsent::Error,
        describe,
    }
    .run(json)
}

pub(super) fn index_of(json: &mut JsonCall<'_, '_>) -> Outcome {
    json.expect_at_most(6)?;
    let path = json.path(2)?;
    let wanted = json.value(3)?.text();
    let bound = |at| {
        if at < json.call.len() {
            json.call.integer(at)
        } else {
            Ok(0)
        }
    };
    let start = bound(4)?;
    let stop = bound(5)?;
    let document = json.document(1)?.ok_or_else(|| path.absent(""))?;
    let describe = &|value: Text<'_>| {
        if value.kind() != Type::Array {
            return None;
        }
        json.work.spend(value.0.len()).ok()?;
        let length = value.elements().count();
        // As in Redis, a start beyond the end means the last element.
        let start = clamped(start, length).min(length.saturating_sub(1));
        let stop = if stop == 0 {
            length
        } else {
            clamped(stop, length)
        };
        let mut searched = value.elements().take(stop).skip(start);
        let found = searched.position(|element| element == Text(&wanted));
        Some(found.map_or(Reply::Integer(-1), |at| Reply::length(start + at)))
    };
    Inspection {
        expected: "array",
        if_absent: IfAbsent::Error,
        describe,
    }
    .of(&document, &path, json.work)
}

pub(super) fn debug(json: &mut JsonCall<'_, '_>) -> Outcome {
    if json.call.is(1, "HELP") {
        let usage = "MEMORY <key> [path] - returns the stored bytes of values";
        return Ok(Reply::Array(vec![Reply::text(usage)]));
    }
    if !json.call.is(1, "MEMORY") || !(3..=4).contains(&json.call.len()) {
        return Err(json.call.spec.wrong_options(json.call.word(1)));
    }
    let path = json.path(3)?;
    let Some(document) = json.document(2)? else {
        return Ok(if path.is_legacy {
            Reply::Integer(0)
        } else {
            Reply::Array(Vec::new())
        });
    };
    let describe = &|value: Text<'_>| Some(Reply::length(value.0.len()));
    Inspection {
        expected: ANY,
        if_absent: IfAbsent::Error,
        describe,
    }
    .of(&document, &path, json.work)
}
