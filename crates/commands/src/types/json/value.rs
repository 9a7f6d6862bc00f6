//! A JSON value whose objects keep the order of their members.
//!
//! `serde_json` parses and writes it. Its own `Value` keeps that order only with a Cargo feature
//! that would change every other map in the binary.

use std::fmt;

use foldhash::fast::RandomState;
use indexmap::IndexMap;
use serde::de::{self, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Number;

use crate::Refusal;

/// The deepest nesting of arrays and objects. It is the limit of `serde_json`, and so of Redis.
pub(crate) const NESTING_MAX: usize = 127;

pub(crate) const TOO_DEEP: &str = "ERR a JSON document may nest at most 127 arrays and objects";

pub(crate) type Members = IndexMap<String, Json, RandomState>;

#[derive(Clone, PartialEq, Default, Debug)]
pub(crate) enum Json {
    #[default]
    Null,
    Boolean(bool),
    Number(Number),
    String(String),
    Array(Vec<Json>),
    Object(Box<Members>),
}

impl Json {
    pub(crate) fn parse(text: &[u8]) -> Result<Json, Refusal> {
        let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text);
        let text = str::from_utf8(text).map_err(|_| "ERR JSON text must be UTF-8")?;
        serde_json::from_str(text).map_err(|error| {
            let why = format!("ERR {error}");
            if why.contains("recursion limit") {
                return TOO_DEEP.into();
            }
            why.into()
        })
    }

    /// Appends its text, without white space.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        serde_json::to_writer(out, self).expect("all keys are strings, and a Vec takes any bytes");
    }

    pub(crate) fn text(&self) -> Vec<u8> {
        let mut text = Vec::new();
        self.write(&mut text);
        text
    }

    /// The reply of `JSON.TYPE`.
    pub(crate) fn type_name(&self) -> &'static str {
        match self {
            Json::Null => "null",
            Json::Boolean(_) => "boolean",
            Json::Number(number) if number.is_i64() => "integer",
            Json::Number(_) => "number",
            Json::String(_) => "string",
            Json::Array(_) => "array",
            Json::Object(_) => "object",
        }
    }

    pub(crate) fn as_f64(&self) -> Option<f64> {
        match self {
            Json::Number(number) => number.as_f64(),
            _ => None,
        }
    }

    /// The element or member at a position.
    pub(crate) fn child(&self, position: usize) -> Option<&Json> {
        match self {
            Json::Array(elements) => elements.get(position),
            Json::Object(members) => Some(members.get_index(position)?.1),
            _ => None,
        }
    }

    pub(crate) fn children(&self) -> impl Iterator<Item = &Json> {
        (0..).map_while(|position| self.child(position))
    }

    /// The value that these positions lead to, one for each level.
    pub(crate) fn descendant_mut(&mut self, positions: &[usize]) -> Option<&mut Json> {
        positions
            .iter()
            .try_fold(self, |parent, position| match parent {
                Json::Array(elements) => elements.get_mut(*position),
                Json::Object(members) => Some(members.get_index_mut(*position)?.1),
                _ => None,
            })
    }

    /// The levels of arrays and objects in it.
    pub(crate) fn nesting(&self) -> usize {
        match self {
            Json::Array(_) | Json::Object(_) => {
                1 + self.children().map(Json::nesting).max().unwrap_or(0)
            }
            _ => 0,
        }
    }

    /// Applies a merge patch (RFC 7396).
    pub(crate) fn merge(&mut self, patch: &Json) {
        let Json::Object(changes) = patch else {
            return self.clone_from(patch);
        };
        let mut members = match std::mem::take(self) {
            Json::Object(members) => members,
            _ => Box::default(),
        };
        members.retain(|name, _| changes.get(name) != Some(&Json::Null));
        for (name, change) in changes.iter().filter(|(_, change)| **change != Json::Null) {
            members.entry(name.clone()).or_default().merge(change);
        }
        *self = Json::Object(members);
    }
}

impl Serialize for Json {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match self {
            Json::Null => to.serialize_unit(),
            Json::Boolean(value) => to.serialize_bool(*value),
            Json::Number(number) => number.serialize(to),
            Json::String(text) => to.serialize_str(text),
            Json::Array(elements) => to.collect_seq(elements),
            Json::Object(members) => to.collect_map(members.iter()),
        }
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
