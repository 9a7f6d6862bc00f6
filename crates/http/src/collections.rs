//! Collections as JSON: `{"field": "value"}`, `["element"]`, `[{"member": "a", "score": 1}]`,
//! `[{"id": "1-0", "fields": {}}]`.
//!
//! They are written through Redis' commands; here they can be looked at.

use bytes::Bytes;
use mds_commands::{Elements, bytes_in_pages, elements, json_text, string_length};
use mds_types::{Body, Collection, Record};
use serde_json::{Number, Value, json};

fn text(bytes: &Bytes) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn object(fields: &[(Bytes, Bytes)]) -> Value {
    let pair = |(field, value): &(Bytes, Bytes)| (text(field), text(value));
    fields.iter().map(pair).collect()
}

/// The length of a string or of a JSON text, or the size of a collection with its pages.
pub(super) fn value_bytes(record: &Record) -> u64 {
    if let Body::Collection(Collection::String, root) = &record.body {
        return string_length(root).unwrap_or(0) as u64;
    }
    if let Some(text) = json_text(&record.body) {
        return text.len() as u64;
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
        Some(Elements::Many(count)) => json!({ "length": count }),
        Some(Elements::Fields(fields)) => object(&fields),
        Some(Elements::Plain(elements)) => elements.iter().map(text).collect(),
        Some(Elements::Entries(entries)) => entries
            .iter()
            .map(|(id, fields)| json!({ "id": id, "fields": object(fields) }))
            .collect(),
        Some(Elements::Scored(members)) => {
            let member = |(member, score): &(Bytes, f64)| {
                // JSON has no infinite numbers.
                let score = match Number::from_f64(*score) {
                    Some(number) => Value::Number(number),
                    None => score.to_string().into(),
                };
                json!({ "member": text(member), "score": score })
            };
            members.iter().map(member).collect()
        }
    }
}
