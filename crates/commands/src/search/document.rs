//! A hash or a JSON document, as the values of its fields.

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

/// What a document has at one place.
enum Values<'a> {
    Hash(Option<Bytes>),
    Json(Vec<Text<'a>>),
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

/// The matches of a path with arrays replaced by their elements, and without nulls.
fn scalars(matches: Vec<Text<'_>>) -> impl Iterator<Item = Text<'_>> {
    let all = matches.into_iter().flat_map(|value| {
        let itself = (value.kind() != Type::Array).then_some(value);
        value.elements().chain(itself)
    });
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

    fn values(&self, source: &Locator, work: &Work) -> Result<Values<'_>, Refusal> {
        match (&self.content, &source.path) {
            (Content::Hash(hash), _) => {
                let value = hash.get(&source.identifier);
                work.spend(value.as_ref().map_or(0, Bytes::len))?;
                Ok(Values::Hash(value))
            }
            (Content::Json(document), Some(path)) => {
                let matches = path.select(document, work)?;
                let values = Vec::from_iter(matches.iter().map(|found| found.value));
                work.spend(
                    values
                        .iter()
                        .map(|value| value.0.len() / SCANNED_PER_WORK)
                        .sum(),
                )?;
                Ok(Values::Json(values))
            }
            (Content::Json(_), None) => Ok(Values::Json(Vec::new())),
        }
    }

    pub(super) fn lacks(&self, field: &Field, work: &Work) -> Result<bool, Refusal> {
        Ok(match self.values(&field.source, work)? {
            Values::Hash(value) => value.is_none(),
            Values::Json(matches) => matches.is_empty(),
        })
    }

    /// The values of a tag field or a text field.
    pub(super) fn strings(&self, field: &Field, work: &Work) -> Result<Vec<Bytes>, Refusal> {
        let string_of = |value: Text<'_>| {
            let string = match (value.kind(), &field.kind) {
                (Type::Boolean, Kind::Tag { .. }) => value.0.into(),
                _ => value.as_string().ok_or_else(|| wrong_type(value))?,
            };
            work.spend(string.len() + size_of::<Bytes>())?;
            Ok(string.into_owned().into())
        };
        match self.values(&field.source, work)? {
            Values::Hash(value) => Ok(Vec::from_iter(value)),
            Values::Json(matches) => scalars(matches).map(string_of).collect(),
        }
    }

    pub(super) fn numbers(&self, field: &Field, work: &Work) -> Result<Vec<f64>, Refusal> {
        let number_of = |value: Text<'_>| {
            work.spend(size_of::<f64>())?;
            value.as_f64().ok_or_else(|| wrong_type(value))
        };
        match self.values(&field.source, work)? {
            Values::Hash(None) => Ok(Vec::new()),
            Values::Hash(Some(text)) => Ok(vec![
                parse_double(text.trim_ascii_start()).ok_or("invalid numeric value")?,
            ]),
            Values::Json(matches) => scalars(matches).map(number_of).collect(),
        }
    }

    pub(super) fn vectors(
        &self,
        field: &Field,
        space: Space,
        work: &Work,
    ) -> Result<Vec<Vec<f32>>, Refusal> {
        let vector_of = |value: Text<'_>| {
            if value.kind() != Type::Array {
                return Err(wrong_type(value));
            }
            work.spend(value.0.len())?;
            let components = value
                .elements()
                .map(|element| element.as_f64().unwrap_or(f64::NAN) as f32);
            Ok(space.check(components.collect())?)
        };
        match self.values(&field.source, work)? {
            Values::Hash(None) => Ok(Vec::new()),
            Values::Hash(Some(blob)) => Ok(vec![space.decode(&blob)?]),
            Values::Json(matches) => matches
                .into_iter()
                .filter(|value| value.kind() != Type::Null)
                .map(vector_of)
                .collect(),
        }
    }

    /// The first value at a path, if it is a number or a boolean.
    pub(super) fn json_number(
        &self,
        source: &Locator,
        work: &Work,
    ) -> Result<Option<f64>, Refusal> {
        let Values::Json(matches) = self.values(source, work)? else {
            return Ok(None);
        };
        Ok(matches
            .first()
            .and_then(|value| value.as_f64().or(value.as_bool().map(f64::from))))
    }

    /// The first value at a place, as `RETURN` shows it.
    pub(super) fn returned(&self, source: &Locator, work: &Work) -> Result<Option<Reply>, Refusal> {
        let matches = match self.values(source, work)? {
            Values::Hash(value) => return Ok(value.map(Reply::Bulk)),
            Values::Json(matches) => matches,
        };
        let (Some(value), Content::Json(document)) = (matches.first(), &self.content) else {
            return Ok(None);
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
