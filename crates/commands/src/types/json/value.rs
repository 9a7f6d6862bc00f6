//! A JSON value as a tree, for changing it. Objects keep the order of their members.
//!
//! A stored document is opened only along the paths to its changes, and the rest stays text.
//!
//! `serde_json` parses and writes it. Its own `Value` keeps that order only with a Cargo feature
//! that would change every other map in the binary.

use std::fmt;
use std::marker::PhantomData;

use bytes::Bytes;
use foldhash::fast::RandomState;
use indexmap::IndexMap;
use serde::de::{self, DeserializeSeed, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Number;

use super::text::{SCANNED_PER_WORK, Text, Type};
use crate::Refusal;
use crate::work::Work;

/// The deepest nesting of arrays and objects. It is the limit of `serde_json`, and so of Redis.
pub(super) const NESTING_MAX: usize = 127;

pub(super) const TOO_DEEP: &str = "ERR a JSON document may nest at most 127 arrays and objects";

/// What a child of an opened value counts for, in bytes of [`Work`].
const OPENING_BYTES: usize = 8;

pub(super) type Members = IndexMap<String, Json, RandomState>;

#[derive(Clone, PartialEq, Default, Debug)]
pub(super) enum Json {
    #[default]
    Null,
    Boolean(bool),
    Number(Number),
    String(String),
    Array(Vec<Json>),
    Object(Box<Members>),
    /// The normalised text of a part of a stored document. See [`Json::open`].
    Closed(Bytes),
}

/// Runs the parser over a client's text.
pub(super) fn deserialize<'a, S: DeserializeSeed<'a>>(
    text: &'a [u8],
    seed: S,
) -> Result<S::Value, Refusal> {
    let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text);
    let text = str::from_utf8(text).map_err(|_| "ERR JSON text must be UTF-8")?;
    let mut parser = serde_json::Deserializer::from_str(text);
    let parsed = seed.deserialize(&mut parser);
    let complete = parsed.and_then(|value| parser.end().map(|()| value));
    complete.map_err(|error| {
        let why = format!("ERR {error}");
        if why.contains("recursion limit") {
            return TOO_DEEP.into();
        }
        why.into()
    })
}

pub(super) fn write_scalar(value: impl Serialize, out: &mut Vec<u8>) {
    serde_json::to_writer(out, &value).expect("a Vec takes any bytes");
}

/// Ends an array or an object, each of whose children was written with a comma behind it.
pub(super) fn write_closing(bracket: u8, out: &mut Vec<u8>) {
    out.pop_if(|last| *last == b',');
    out.push(bracket);
}

impl Json {
    pub(super) fn parse(text: &[u8]) -> Result<Json, Refusal> {
        deserialize(text, PhantomData)
    }

    /// Appends its text, without white space.
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        match self {
            Json::Null => write_scalar((), out),
            Json::Boolean(value) => write_scalar(value, out),
            Json::Number(number) => write_scalar(number, out),
            Json::String(text) => write_scalar(text, out),
            Json::Array(elements) => {
                out.push(b'[');
                for element in elements {
                    element.write(out);
                    out.push(b',');
                }
                write_closing(b']', out);
            }
            Json::Object(members) => {
                out.push(b'{');
                for (name, member) in members.iter() {
                    write_scalar(name, out);
                    out.push(b':');
                    member.write(out);
                    out.push(b',');
                }
                write_closing(b'}', out);
            }
            Json::Closed(text) => out.extend_from_slice(text),
        }
    }

    pub(super) fn text(&self) -> Vec<u8> {
        let mut text = Vec::new();
        self.write(&mut text);
        text
    }

    /// Parses one level of a closed value. Its children stay closed.
    fn open(&mut self, work: &Work) -> Result<&mut Json, Refusal> {
        let Json::Closed(bytes) = &*self else {
            return Ok(self);
        };
        let text = Text(bytes);
        work.spend(bytes.len() / SCANNED_PER_WORK)?;
        let closed = |child: Text<'_>| {
            work.spend(OPENING_BYTES)
                .map(|()| Json::Closed(bytes.slice_ref(child.0)))
        };
        *self = match text.kind() {
            Type::Array => Json::Array(text.elements().map(closed).collect::<Result<_, _>>()?),
            Type::Object => {
                let mut members = Box::<Members>::default();
                for (name, member) in text.members() {
                    members.insert(deserialize(name.0, PhantomData)?, closed(member)?);
                }
                Json::Object(members)
            }
            _ => Json::parse(bytes)?,
        };
        Ok(self)
    }

    /// The element or member at a position.
    pub(super) fn child(&self, position: usize) -> Option<&Json> {
        match self {
            Json::Array(elements) => elements.get(position),
            Json::Object(members) => Some(members.get_index(position)?.1),
            _ => None,
        }
    }

    pub(super) fn children(&self) -> impl Iterator<Item = &Json> {
        (0..).map_while(|position| self.child(position))
    }

    /// The value that these positions lead to, one for each level. It is open.
    pub(super) fn descendant_mut(
        &mut self,
        positions: &[usize],
        work: &Work,
    ) -> Result<Option<&mut Json>, Refusal> {
        let mut current = self.open(work)?;
        for position in positions {
            let child = match current {
                Json::Array(elements) => elements.get_mut(*position),
                Json::Object(members) => members.get_index_mut(*position).map(|(_, child)| child),
                _ => None,
            };
            let Some(child) = child else { return Ok(None) };
            current = child.open(work)?;
        }
        Ok(Some(current))
    }

    /// The levels of open arrays and objects in it. Closed ones keep the depth that they had.
    pub(super) fn nesting(&self) -> usize {
        match self {
            Json::Array(_) | Json::Object(_) => {
                1 + self.children().map(Json::nesting).max().unwrap_or(0)
            }
            _ => 0,
        }
    }

    /// Applies a merge patch (RFC 7396).
    pub(super) fn merge(&mut self, patch: &Json, work: &Work) -> Result<(), Refusal> {
        let Json::Object(changes) = patch else {
            self.clone_from(patch);
            return Ok(());
        };
        let mut members = match std::mem::take(self.open(work)?) {
            Json::Object(members) => members,
            _ => Box::default(),
        };
        members.retain(|name, _| changes.get(name) != Some(&Json::Null));
        for (name, change) in changes.iter().filter(|(_, change)| **change != Json::Null) {
            members
                .entry(name.clone())
                .or_default()
                .merge(change, work)?;
        }
        *self = Json::Object(members);
        Ok(())
    }
}

impl<'de> Deserialize<'de> for Json {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Json, D::Error> {
        from.deserialize_any(JsonVisitor)
    }
}

struct JsonVisitor;

impl<'de> Visitor<'de> for JsonVisitor {
    type Value = Json;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Json, E> {
        Ok(Json::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Json, E> {
        Ok(Json::Boolean(value))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Json, E> {
        Ok(Json::Number(number.into()))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Json, E> {
        Ok(Json::Number(number.into()))
    }

    fn visit_f64<E: de::Error>(self, number: f64) -> Result<Json, E> {
        let number = Number::from_f64(number).ok_or_else(|| E::custom("number out of range"))?;
        Ok(Json::Number(number))
    }

    fn visit_str<E>(self, text: &str) -> Result<Json, E> {
        Ok(Json::String(text.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut from: A) -> Result<Json, A::Error> {
        let mut elements = Vec::new();
        while let Some(element) = from.next_element()? {
            elements.push(element);
        }
        Ok(Json::Array(elements))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut from: A) -> Result<Json, A::Error> {
        let mut members = Box::<Members>::default();
        while let Some((name, value)) = from.next_entry()? {
            members.insert(name, value);
        }
        Ok(Json::Object(members))
    }
}
