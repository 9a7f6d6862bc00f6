//! A message, a timer or a record in JSON: what it counts in a budget, and how it is shown.

use std::cell::RefCell;
use std::fmt::{self, Write as _};
use std::hash::{Hash, Hasher};
use std::rc::Rc;

use mds_stages::host::bytes_of;
use serde_json::{Number, Value as Json};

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

/// The bytes that the same data counts in Rust.
fn size_of(json: &Json) -> Result<usize, String> {
    match json {
        Json::Null | Json::Bool(_) => Ok(1),
        Json::Number(number) => size_of_number(number),
        Json::String(text) => Ok(bytes_of(text)),
        Json::Array(items) => {
            let of_length = bytes_of(&items.len());
            items.iter().map(size_of).chain([Ok(of_length)]).sum()
        }
        Json::Object(fields) => {
            let is_map = fields.is_empty() || !fields.keys().all(|key| is_name(key));
            let of_length = if is_map { bytes_of(&fields.len()) } else { 0 };
            fields
                .iter()
                .map(size_of_field)
                .chain([Ok(of_length)])
                .sum()
        }
    }
}

fn size_of_number(number: &Number) -> Result<usize, String> {
    match number.as_f64() {
        Some(float) if number.is_f64() && float.abs() >= FLOAT_MAX => Err(format!(
            "the number {number} does not fit 64 bits: use a string"
        )),
        Some(float) if float.fract() == 0.0 => Ok(bytes_of(&(float as i64))),
        _ => Ok(bytes_of(&u64::MAX)),
    }
}

fn size_of_field((key, value): (&String, &Json)) -> Result<usize, String> {
    if key == TAG && value.as_str().is_some_and(is_name) {
        return Ok(1);
    }
    let of_key = match key.parse::<u64>() {
        Ok(number) => bytes_of(&number),
        Err(_) if is_name(key) => 0,
        Err(_) => bytes_of(key),
    };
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
        let mut text = String::new();
        show(&self.json, &mut text)?;
        f.write_str(&self.values.borrow().abbreviate(&text))
    }
}

/// Shows JSON as Rust shows an enum, with the type first: `store { key: x }`.
///
/// The check of determinism shows each payload of a run, so all parts go into one buffer.
fn show(json: &Json, out: &mut String) -> fmt::Result {
    match json {
        Json::String(text) if !text.is_empty() => out.extend(text.escape_debug()),
        Json::Array(items) => {
            out.push('[');
            for (place, item) in items.iter().enumerate() {
                out.push_str(if place == 0 { "" } else { ", " });
                show(item, out)?;
            }
            out.push(']');
        }
        Json::Object(fields) if !fields.is_empty() => {
            if let Some(tag) = fields.get(TAG) {
                show(tag, out)?;
                if fields.len() == 1 {
                    return Ok(());
                }
                out.push(' ');
            }
            let others = fields.iter().filter(|(key, _)| *key != TAG);
            for (place, (key, value)) in others.enumerate() {
                out.extend([if place == 0 { "{ " } else { ", " }, key, ": "]);
                show(value, out)?;
            }
            out.push_str(" }");
        }
        _ => write!(out, "{json}")?,
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use mds_stages::VersionVector;
    use serde::Serialize;

    use super::*;

    fn size(text: &str) -> Result<usize, String> {
        size_of(&serde_json::from_str(text).unwrap())
    }

    #[derive(Debug, Hash, Serialize)]
    #[serde(tag = "type")]
    enum Message {
        Ping,
        Vote {
            term: u64,
            node: u32,
            is_granted: bool,
        },
        Append {
            index: usize,
            offset: i64,
            leader: Option<u32>,
        },
        Hashes {
            level: u8,
            positions: Vec<u16>,
            hashes: [u64; 4],
        },
        Fetch {
            keys: Vec<String>,
            context: VersionVector,
        },
    }

    #[test]
    fn a_message_counts_the_same_in_rust_and_in_json() {
        for number in (0..64).flat_map(|bits| [1 << bits, (1 << bits) - 1]) {
            let messages = [
                Message::Ping,
                Message::Vote {
                    term: number,
                    node: number as u32,
                    is_granted: true,
                },
                Message::Append {
                    index: number as usize,
                    offset: (number as i64).wrapping_neg(),
                    leader: None,
                },
                Message::Hashes {
                    level: number as u8,
                    positions: vec![number as u16; 300],
                    hashes: [number; 4],
                },
                Message::Fetch {
                    keys: vec![format!("key-{number}")],
                    context: (0..number % 20).map(|node| (node as u32, number)).collect(),
                },
            ];
            for message in messages {
                let json = serde_json::to_value(&message).unwrap();
                let payload = Payload::new(json, &Rc::default()).unwrap();
                assert_eq!(bytes_of(&payload), bytes_of(&message), "{message:?}");
            }
        }
    }

    #[test]
    fn a_size_does_not_depend_on_spelling() {
        let terse = r#"{"type":"a","n":1,"k":"é"}"#;
        let wordy = r#"{ "theKey": "\u00e9", "a_number": 1.0e0, "type": "append_entries" }"#;
        assert_eq!(size(terse), Ok(1 + 1 + 3));
        assert_eq!(size(wordy), size(terse));
    }

    #[test]
    fn the_keys_of_a_map_count() {
        assert_eq!(size(r#"{"key-1": [null, true]}"#), Ok(1 + 6 + 1 + 2));
        assert_eq!(size(r#"{"type": "~abc"}"#), Ok(5));
    }

    #[test]
    fn a_payload_is_shown_like_an_enum() {
        let json = r#"{"type": "store", "a": [1, "", "x\n", {}], "b": {"c": {"type": "ok"}}}"#;
        let payload = Payload::new(serde_json::from_str(json).unwrap(), &Rc::default()).unwrap();
        let expected = r#"store { a: [1, "", x\n, {}], b: { c: ok } }"#;
        assert_eq!(format!("{payload:?}"), expected);
    }

    #[test]
    fn an_integer_is_never_rounded() {
        assert_eq!(size("18446744073709551615"), Ok(4));
        assert!(size("18446744073709551616").is_err());
        assert!(size("-9223372036854775809").is_err());
    }
}
