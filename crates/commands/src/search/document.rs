//! A hash or a JSON document, as the values of its fields.
//!
//! A field may have millions of values, so they are visited one at a time.

use bytes::Bytes;
use mds_types::Collection;

use super::definition::{Field, Kind, Locator};
use super::vector::Space;
use crate::types::hash::Hash;
use crate::types::json::outline::Outline;
use crate::types::json::text::{SCANNED_PER_WORK, Text, Type};
use crate::types::json::text_in;
use crate::value::Data;
use crate::work::Work;
use crate::{Refusal, Reply, WorkingSet, double_text, parse_double};

pub(super) struct Document {
    content: Content,
    pub(super) expires_at_ms: Option<u64>,
    pub(super) record_bytes: usize,
}

enum Content {
    Hash(Box<Hash>),
    Json(Outline),
}

/// One value of a document.
enum Value<'a> {
    Hash(Bytes),
    Json(Text<'a>),
}

impl WorkingSet {
    /// The document at a key, even if the key has expired. It lacks the hash fields that have
    /// expired by `at_ms`.
    pub(super) fn document(&mut self, key: &Bytes, at_ms: u64) -> Option<Document> {
        let mut value = self.stored_value(key)?;
        let record_bytes = value.data.bytes();
        if value.data.collection() == Some(Collection::Hash) {
            value.data.open(self.page_reader(), at_ms)?;
        }
        let content = match value.data {
            Data::Hash(mut hash) => {
                hash.set_time(at_ms);
                (hash.len() > 0).then_some(Content::Hash(hash))?
            }
            Data::Closed(Collection::Json, record) => Content::Json(Outline::new(text_in(&record))),
            _ => return None,
        };
        Some(Document {
            content,
            expires_at_ms: value.expires_at_ms,
            record_bytes,
        })
    }
}

/// The elements of an array, or any other value itself, without nulls.
fn scalars(value: Text<'_>) -> impl Iterator<Item = Text<'_>> {
    let itself = (value.kind() != Type::Array).then_some(value);
    let all = value.elements().chain(itself);
    all.filter(|value| value.kind() != Type::Null)
}

fn wrong_type(value: Text<'_>) -> Refusal {
    format!("invalid JSON type: {}", value.type_name()).into()
}

impl Document {
    pub(super) fn collection(&self) -> Collection {
        match self.content {
            Content::Hash(_) => Collection::Hash,
            Content::Json(_) => Collection::Json,
        }
    }

    /// The earliest expiry of a hash field that may change these fields, or empty the hash.
    pub(super) fn first_field_expiry(&self, fields: &[Field]) -> Option<u64> {
        match &self.content {
            Content::Hash(hash) if hash.len() == hash.expiring_len() => hash.first_expiry(),
            Content::Hash(hash) => fields
                .iter()
                .filter_map(|field| hash.time_of(&field.source.identifier))
                .min(),
            Content::Json(_) => None,
        }
    }

    fn for_each<'a>(
        &'a self,
        source: &Locator,
        work: &Work,
        mut visit: impl FnMut(Value<'a>) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        match (&self.content, &source.path) {
            (Content::Hash(hash), _) => hash.get(&source.identifier).map_or(Ok(()), |value| {
                work.spend(value.len())?;
                visit(Value::Hash(value))
            }),
            (Content::Json(document), Some(path)) => path.for_each(document, work, |value| {
                work.spend(value.0.len() / SCANNED_PER_WORK)?;
                visit(Value::Json(value))
            }),
            (Content::Json(_), None) => Ok(()),
        }
    }

    fn first(&self, source: &Locator, work: &Work) -> Result<Option<Value<'_>>, Refusal> {
        let mut first = None;
        self.for_each(source, work, |value| {
            first.get_or_insert(value);
            Ok(())
        })?;
        Ok(first)
    }

    pub(super) fn lacks(&self, field: &Field, work: &Work) -> Result<bool, Refusal> {
        Ok(self.first(&field.source, work)?.is_none())
    }

    /// Visits the values of a tag field or a text field, and returns the first.
    pub(super) fn strings(
        &self,
        field: &Field,
        work: &Work,
        mut visit: impl FnMut(&Bytes) -> Result<(), Refusal>,
    ) -> Result<Option<Bytes>, Refusal> {
        let string_of = |value: Text<'_>| -> Result<Bytes, Refusal> {
            let string = match (value.kind(), &field.kind) {
                (Type::Boolean, Kind::Tag { .. }) => value.0.into(),
                _ => value.as_string().ok_or_else(|| wrong_type(value))?,
            };
            work.spend(string.len() + size_of::<Bytes>())?;
            Ok(string.into_owned().into())
        };
        let mut first = None;
        let mut take = |string: Bytes| {
            visit(&string)?;
            first.get_or_insert(string);
            Ok(())
        };
        self.for_each(&field.source, work, |value| match value {
            Value::Hash(string) => take(string),
            Value::Json(value) => scalars(value).try_for_each(|scalar| take(string_of(scalar)?)),
        })?;
        Ok(first)
    }

    /// Visits the values of a numeric field, and returns the first.
    pub(super) fn numbers(
        &self,
        field: &Field,
        work: &Work,
        mut visit: impl FnMut(f64) -> Result<(), Refusal>,
    ) -> Result<Option<f64>, Refusal> {
        let mut first = None;
        let mut take = |number: f64| {
            first.get_or_insert(number);
            visit(number)
        };
        self.for_each(&field.source, work, |value| match value {
            Value::Hash(text) => {
                take(parse_double(text.trim_ascii_start()).ok_or("invalid numeric value")?)
            }
            Value::Json(value) => scalars(value).try_for_each(|scalar| {
                work.spend(size_of::<f64>())?;
                take(scalar.as_f64().ok_or_else(|| wrong_type(scalar))?)
            }),
        })?;
        Ok(first)
    }

    /// Visits the values of a vector field.
    pub(super) fn vectors(
        &self,
        field: &Field,
        space: Space,
        work: &Work,
        mut visit: impl FnMut(&[f32]),
    ) -> Result<(), Refusal> {
        let vector_of = |value: Text<'_>| {
            if value.kind() != Type::Array {
                return Err(wrong_type(value));
            }
            work.spend(value.0.len())?;
            let components = value.numbers().map(|number| number as f32);
            Ok(space.check(components.collect())?)
        };
        self.for_each(&field.source, work, |value| {
            match value {
                Value::Hash(blob) => visit(&space.decode(&blob)?),
                Value::Json(value) if value.kind() == Type::Null => {}
                Value::Json(value) => visit(&vector_of(value)?),
            }
            Ok(())
        })
    }

    /// The first value at a path, if it is a number or a boolean.
    pub(super) fn json_number(
        &self,
        source: &Locator,
        work: &Work,
    ) -> Result<Option<f64>, Refusal> {
        let Some(Value::Json(value)) = self.first(source, work)? else {
            return Ok(None);
        };
        Ok(value.as_f64().or(value.as_bool().map(f64::from)))
    }

    /// The first value at a place, as `RETURN` shows it.
    pub(super) fn returned(&self, source: &Locator, work: &Work) -> Result<Option<Reply>, Refusal> {
        let (value, document) = match (self.first(source, work)?, &self.content) {
            (Some(Value::Json(value)), Content::Json(document)) => (value, document),
            (Some(Value::Hash(value)), _) => return Ok(Some(Reply::Bulk(value))),
            _ => return Ok(None),
        };
        let text: Bytes = match value.kind() {
            Type::Null => return Ok(Some(Reply::Nil)),
            Type::Boolean => u8::from(value.as_bool() == Some(true)).to_string().into(),
            Type::String => value.as_string().unwrap_or_default().into_owned().into(),
            Type::Number if value.is_float() => {
                double_text(value.as_f64().unwrap_or_default()).into()
            }
            Type::Number | Type::Array | Type::Object => document.extract(value.0),
        };
        work.spend(text.len())?;
        Ok(Some(Reply::Bulk(text)))
    }

    /// All fields of a hash, or the text of a JSON document under the name `$`.
    pub(super) fn whole(&self, work: &Work) -> Result<Vec<(Bytes, Bytes)>, Refusal> {
        let copy = |name: &Bytes, value: &Bytes| {
            work.spend(name.len() + value.len() + 2 * size_of::<Reply>())?;
            Ok((name.clone(), value.clone()))
        };
        match &self.content {
            Content::Hash(hash) => hash
                .iter()
                .map(|(name, value, _)| copy(name, value))
                .collect(),
            Content::Json(document) => Ok(vec![copy(&"$".into(), &document.text)?]),
        }
    }
}
