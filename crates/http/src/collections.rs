//! Collections as JSON: `{"field": "value"}`, `["element"]`, `[{"member": "a", "score": 1}]`,
//! `[{"id": "1-0", "fields": {}}]`.
//!
//! They are written through Redis' commands; here they can be looked at.

use bytes::Bytes;
use mds_commands::{Elements, bytes_in_pages, elements, string_length};
use mds_types::{Body, Collection, Record};
use serde_json::{Map, Number, Value};

fn text(bytes: &Bytes) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// The length of a string, or the size of a collection with its pages.
pub(super) fn value_bytes(record: &Record) -> u64 {
    if let Body::Collection(Collection::String, root) = &record.body {
        return string_length(root).unwrap_or(0) as u64;
    }
    (record.value().map_or(0, Bytes::len) + bytes_in_pages(&record.body)) as u64
}

/// The number of elements, if the record holds a collection.
pub(super) fn length(record: &Record) -> Option<u64> {
    let now_ms = mds_runtime::now().wall_ms();
    let length = match elements(record.collection()?, record.value()?, now_ms)? {
        Elements::Many(count) => count,
        Elements::Fields(fields) => fields.len(),
        Elements::Plain(elements) => elements.len(),
        Elements::Scored(members) => members.len(),
        Elements::Entries(entries) => entries.len(),
    };
    Some(length as u64)
}

/// The document. Bytes that are no text are shown as replacement characters.
pub(super) fn document(elements: Option<Elements>) -> Value {
    match elements {
        None => Value::Null,
        // Whoever wants them all takes them by Redis' commands, a part after the other.
        Some(Elements::Many(count)) => {
            let length = ("length".to_owned(), count.into());
            Value::Object([length].into_iter().collect())
        }
        Some(Elements::Fields(fields)) => {
            let fields = fields
                .iter()
                .map(|(field, value)| (text(field), text(value).into()));
            Value::Object(fields.collect::<Map<_, _>>())
        }
        Some(Elements::Plain(elements)) => elements.iter().map(text).collect(),
        Some(Elements::Entries(entries)) => {
            let entry = |(id, fields): &(String, Vec<(Bytes, Bytes)>)| {
                let fields = fields
                    .iter()
                    .map(|(field, value)| (text(field), text(value).into()));
                let parts = [
                    ("id".to_owned(), id.clone().into()),
                    ("fields".to_owned(), Value::Object(fields.collect())),
                ];
                Value::Object(parts.into_iter().collect())
            };
            entries.iter().map(entry).collect()
        }
        Some(Elements::Scored(members)) => {
            let member = |(member, score): &(Bytes, f64)| {
                // JSON has no infinite numbers.
                let score = match Number::from_f64(*score) {
                    Some(number) => Value::Number(number),
                    None => score.to_string().into(),
                };
                let fields = [
                    ("member".to_owned(), text(member).into()),
                    ("score".to_owned(), score),
                ];
                Value::Object(fields.into_iter().collect())
            };
            members.iter().map(member).collect()
        }
    }
}
