//! The commands that read documents.

use bytes::Bytes;

use super::format::Format;
use super::path::Path;
use super::select::clamped;
use super::value::Json;
use super::{JsonCall, NO_KEY};
use crate::call::Outcome;
use crate::work::Work;
use crate::{Args, Refusal, Reply};

impl Path {
    /// The text of an array of all its matches.
    pub(crate) fn all_as_text(&self, document: &Json, work: &Work) -> Result<Bytes, Refusal> {
        let mut text = vec![b'['];
        for found in self.select(document, work)? {
            let before = text.len();
            if before > 1 {
                text.push(b',');
            }
            found.value.write(&mut text);
            work.spend(text.len() - before)?;
        }
        text.push(b']');
        Ok(text.into())
    }

    /// The text of its first match, or of all, depending on the syntax.
    fn as_text(&self, document: &Json, work: &Work) -> Result<Option<Bytes>, Refusal> {
        if !self.is_legacy {
            return self.all_as_text(document, work).map(Some);
        }
        let text = self
            .select(document, work)?
            .first()
            .map(|found| found.value.text());
        work.spend(text.as_ref().map_or(0, Vec::len))?;
        Ok(text.map(Bytes::from))
    }
}

/// As [`Path::as_text`], without parsing the document if the path is the root.
fn text_at(json: &JsonCall<'_, '_>, text: Bytes, path: &Path) -> Result<Option<Bytes>, Refusal> {
    if !path.is_root() {
        path.as_text(&json.parse(&text)?, json.work)
    } else if path.is_legacy {
        Ok(Some(text))
    } else {
        Ok(Some([b"[", &text[..], b"]"].concat().into()))
    }
}

/// The text of an object with a member for each path.
fn text_by_path(json: &JsonCall<'_, '_>, text: &[u8], paths: Vec<Path>) -> Result<Bytes, Refusal> {
    let document = json.parse(text)?;
    let are_all_legacy = paths.iter().all(|path| path.is_legacy);
    let mut out = Vec::new();
    for mut path in paths {
        path.is_legacy = are_all_legacy;
        let value = path
            .as_text(&document, json.work)?
            .ok_or_else(|| path.absent(""))?;
        out.push(if out.is_empty() { b'{' } else { b',' });
        Json::String(path.text).write(&mut out);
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
    let Some(text) = json.call.db.json_text(json.call.word(1))? else {
        return Ok(Reply::Nil);
    };
    let text = match &paths[..] {
        [] => text,
        [path] => text_at(json, text, path)?.ok_or_else(|| path.absent(""))?,
        _ => text_by_path(json, &text, paths)?,
    };
    format.apply(text, json.work).map(Reply::Bulk)
}

pub(super) fn get_many(json: &mut JsonCall<'_, '_>) -> Outcome {
    let last = json.call.len() - 1;
    let path = json.path(last)?;
    let mut replies = Vec::new();
    for at in 1..last {
        let Ok(Some(text)) = json.call.db.json_text(json.call.word(at)) else {
            replies.push(Reply::Nil);
            continue;
        };
        json.work.allow(text.len());
        json.work.spend(text.len())?;
        replies.push(Reply::bulk_or_nil(text_at(json, text, &path)?));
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
/// type.
struct Inspection<'a> {
    expected: &'static str,
    if_absent: IfAbsent,
    describe: &'a dyn Fn(&Json) -> Option<Reply>,
}

impl Inspection<'_> {
    fn of(&self, document: &Json, path: &Path, work: &Work) -> Outcome {
        let mut replies = Vec::new();
        for found in path.select(document, work)? {
            let reply = (self.describe)(found.value);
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
    let describe = &|value: &Json| Some(Reply::text(value.type_name()));
    let reply = Inspection {
        expected: ANY,
        if_absent: IfAbsent::Nil,
        describe,
    }
    .run(json)?;
    Ok(Reply::by_protocol(reply.clone(), Reply::Array(vec![reply])))
}

pub(super) fn string_length(json: &mut JsonCall<'_, '_>) -> Outcome {
    let describe = &|value: &Json| match value {
        Json::String(text) => Some(Reply::length(text.len())),
        _ => None,
    };
    Inspection {
        expected: "string",
        if_absent: IfAbsent::Error,
        describe,
    }
    .run(json)
}

pub(super) fn array_length(json: &mut JsonCall<'_, '_>) -> Outcome {
    let describe = &|value: &Json| match value {
        Json::Array(elements) => Some(Reply::length(elements.len())),
        _ => None,
    };
    Inspection {
        expected: "array",
        if_absent: IfAbsent::Error,
        describe,
    }
    .run(json)
}

pub(super) fn object_length(json: &mut JsonCall<'_, '_>) -> Outcome {
    let describe = &|value: &Json| match value {
        Json::Object(members) => Some(Reply::length(members.len())),
        _ => None,
    };
    Inspection {
        expected: "object",
        if_absent: IfAbsent::Nil,
        describe,
    }
    .run(json)
}

pub(super) fn object_keys(json: &mut JsonCall<'_, '_>) -> Outcome {
    let describe = &|value: &Json| match value {
        Json::Object(members) => Some(Reply::Array(
            members.keys().cloned().map(Reply::string).collect(),
        )),
        _ => None,
    };
    Inspection {
        expected: "object",
        if_absent: IfAbsent::Nil,
        describe,
    }
    .run(json)
}

/// A value as `JSON.RESP` returns it.
pub(super) fn as_reply(value: &Json) -> Reply {
    match value {
        Json::Null => Reply::Nil,
        Json::Boolean(true) => Reply::Status("true"),
        Json::Boolean(false) => Reply::Status("false"),
        Json::Number(number) => match number.as_i64() {
            Some(integer) => Reply::Integer(integer),
            None => number.as_f64().map_or(Reply::Nil, Reply::double),
        },
        Json::String(text) => Reply::string(text.clone()),
        Json::Array(elements) => {
            let mut replies = vec![Reply::Status("[")];
            replies.extend(elements.iter().map(as_reply));
            Reply::Array(replies)
        }
        Json::Object(members) => {
            let mut replies = vec![Reply::Status("{")];
            for (name, member) in members.iter() {
                replies.extend([Reply::string(name.clone()), as_reply(member)]);
            }
            Reply::Array(replies)
        }
    }
}

pub(super) fn resp(json: &mut JsonCall<'_, '_>) -> Outcome {
    let describe = &|value: &Json| Some(as_reply(value));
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
    let wanted = json.value(3)?;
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
    let describe = &|value: &Json| {
        let Json::Array(elements) = value else {
            return None;
        };
        json.work.spend(value.text().len()).ok()?;
        // As in Redis, a start beyond the end means the last element.
        let start = clamped(start, elements.len()).min(elements.len().saturating_sub(1));
        let stop = if stop == 0 {
            elements.len()
        } else {
            clamped(stop, elements.len())
        };
        let found = (start..stop).find(|position| elements[*position] == wanted);
        Some(found.map_or(Reply::Integer(-1), Reply::length))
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
    let describe = &|value: &Json| {
        let bytes = value.text().len();
        json.work.spend(bytes).ok().map(|()| Reply::length(bytes))
    };
    Inspection {
        expected: ANY,
        if_absent: IfAbsent::Error,
        describe,
    }
    .of(&document, &path, json.work)
}
