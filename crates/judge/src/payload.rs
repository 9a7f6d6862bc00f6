//! A message, a timer or a record in JSON: what it counts in a budget, and how it is shown.

use std::cell::RefCell;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::rc::Rc;

use serde_json::Value as Json;

use crate::values::Values;

/// The field that names the kind of a payload, like the variant of an enum.
const TAG: &str = "type";

/// A longer word is data, and no name.
const NAME_BYTES_MAX: usize = 32;

/// The parser rounds an integer that does not fit 64 bits to a float of at least this size.
const FLOAT_MAX: f64 = i64::MAX as f64;

#[derive(Clone)]
pub(crate) struct Payload {
    pub(crate) json: Rc<Json>,
    bytes: usize,
    /// The values of the payload's own run, which is shown after other runs have happened.
    values: Rc<RefCell<Values>>,
}

impl Payload {
    pub(crate) fn new(json: Json, values: &Rc<RefCell<Values>>) -> Result<Payload, String> {
        Ok(Payload {
            bytes: size_of(&json)?,
            json: Rc::new(json),
            values: Rc::clone(values),
        })
    }
}

/// The bytes of the binary encoding by which Rust's types are measured too.
fn size_of(json: &Json) -> Result<usize, String> {
    match json {
        Json::Null | Json::Bool(_) => Ok(1),
        Json::Number(number) => match number.as_f64() {
            Some(float) if number.is_f64() && float.abs() >= FLOAT_MAX => Err(format!(
                "the number {number} does not fit 64 bits: use a string"
            )),
            _ => Ok(8),
        },
        Json::String(text) => Ok(text.len() + 1),
        Json::Array(items) => items.iter().map(size_of).chain([Ok(4)]).sum(),
        Json::Object(fields) => fields.iter().map(size_of_field).sum(),
    }
}

fn size_of_field((key, value): (&String, &Json)) -> Result<usize, String> {
    if key == TAG && value.as_str().is_some_and(is_name) {
        return Ok(1);
    }
    let of_key = if is_name(key) { 0 } else { key.len() + 1 };
    Ok(of_key + size_of(value)?)
}

/// Whether a word would be the name of a field or a variant in Rust, and so cost nothing.
fn is_name(word: &str) -> bool {
    let is_letter = |byte: u8| byte.is_ascii_alphabetic() || byte == b'_';
    word.len() <= NAME_BYTES_MAX && word.bytes().all(is_letter)
}

/// Feeds the hasher as many bytes as the payload counts, because sizes are measured by hashing.
impl Hash for Payload {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        const ZEROS: [u8; 256] = [0; 256];
        for start in (0..self.bytes).step_by(ZEROS.len()) {
            hasher.write(&ZEROS[..ZEROS.len().min(self.bytes - start)]);
        }
    }
}

impl fmt::Debug for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.values.borrow().abbreviate(&show(&self.json)))
    }
}

/// Shows JSON as Rust shows an enum, with the type first: `store { key: x }`.
fn show(json: &Json) -> String {
    match json {
        Json::String(text) if !text.is_empty() => text.escape_debug().to_string(),
        Json::Array(items) => format!("[{}]", Vec::from_iter(items.iter().map(show)).join(", ")),
        Json::Object(fields) if !fields.is_empty() => {
            let others = fields.iter().filter(|(key, _)| *key != TAG);
            let others = others.map(|(key, value)| format!("{key}: {}", show(value)));
            let others = Vec::from_iter(others).join(", ");
            match fields.get(TAG) {
                Some(tag) if others.is_empty() => show(tag),
                Some(tag) => format!("{} {{ {others} }}", show(tag)),
                None => format!("{{ {others} }}"),
            }
        }
        _ => json.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn size(text: &str) -> Result<usize, String> {
        size_of(&serde_json::from_str(text).unwrap())
    }

    #[test]
    fn a_size_does_not_depend_on_spelling() {
        let terse = r#"{"type":"a","n":1,"k":"é"}"#;
        let wordy = r#"{ "theKey": "\u00e9", "a_number": 1.0e0, "type": "append_entries" }"#;
        assert_eq!(size(terse), Ok(1 + 8 + 3));
        assert_eq!(size(wordy), size(terse));
    }

    #[test]
    fn the_keys_of_a_map_count() {
        assert_eq!(size(r#"{"key-1": [null, true]}"#), Ok(6 + 4 + 2));
        assert_eq!(size(r#"{"type": "~abc"}"#), Ok(5));
    }

    #[test]
    fn an_integer_is_never_rounded() {
        assert_eq!(size("18446744073709551615"), Ok(8));
        assert!(size("18446744073709551616").is_err());
        assert!(size("-9223372036854775809").is_err());
    }
}
