//! JSON Lines: one key on each line.
//!
//! ```text
//! {"db":0,"key":"k","type":"hash","expires_at_ms":4102444800000,"value":[["field","value"]]}
//! ```
//!
//! A long value takes several lines in a row, and all but the last have `"more":true`. So a file
//! that ends within a value is known to be truncated.

use std::io::{BufRead, Read};

use bytes::Bytes;
use mds_commands::{double_text, parse_double};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::error::{bad_input, shown};
use crate::output::{Output, Storage};
use crate::value::{Id, PIECE_BYTES_MAX, StreamState, Text};
use crate::{Error, Index, Key, Kind, Piece, Result, Sink};

/// The longest line. JSON may take six times the bytes of an element.
const LINE_BYTES_MAX: u64 = 6 * mds_commands::rdb::HELD_BYTES_MAX as u64;

/// A value continues on the next line after this many elements or bytes.
const LINE_ELEMENTS: usize = 1_000;
const LINE_BYTES: usize = PIECE_BYTES_MAX;

/// An error quotes this much of what precedes its column.
const EXCERPT_BYTES: usize = 40;

const LIBRARY: &str = "library";
const INDEX: &str = "index";
const JSON: &str = "json";

pub(crate) const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    #[serde(skip_serializing_if = "Option::is_none")]
    db: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<Text>,
    #[serde(rename = "type")]
    kind: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at_ms: Option<u64>,
    value: Value,
    #[serde(skip_serializing_if = "Option::is_none")]
    stream: Option<Box<StreamState>>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    more: bool,
}

/// Reads a file of UTF-8, with or without a byte order mark, carriage returns and empty lines.
pub(crate) fn read(input: &mut dyn BufRead, sink: &mut dyn Sink) -> Result<()> {
    let (mut text, mut open) = (Vec::new(), None);
    for number in 1_u64.. {
        text.clear();
        let length = input
            .take(LINE_BYTES_MAX + 1)
            .read_until(b'\n', &mut text)?;
        let line = text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(&text);
        let outcome = match line.trim_ascii() {
            _ if length == 0 => break,
            _ if length as u64 > LINE_BYTES_MAX => {
                bad_input(format!("it has more than {LINE_BYTES_MAX} bytes"))
            }
            [] => Ok(()),
            line => read_line(line, &mut open, sink),
        };
        outcome.map_err(|error| error.at(format!("line {number}")))?;
    }
    open.map_or(Ok(()), |key: Key| {
        let name = shown(&key.name);
        bad_input(format!("the file is truncated: it ends within key {name}"))
    })
}

fn read_line(text: &[u8], open: &mut Option<Key>, sink: &mut dyn Sink) -> Result<()> {
    if !text.starts_with(b"{") {
        return bad_input(format!(
            "each line must be one object, such as {{\"key\":\"k\",\"value\":\"v\"}}, and JSON \
             Lines has no comments or headers, but this one is {}",
            shown(text)
        ));
    }
    let mut line: Line = serde_json::from_slice(text).map_err(|error| {
        let why = error
            .to_string()
            .replace(" at line 1 column ", " at column ");
        Error::Input(if error.is_eof() {
            format!("{why}: the file is truncated, or an object takes several lines")
        } else if text.contains(&b'\r') {
            format!("{why}: it has a carriage return, but only a line feed ends a line")
        } else {
            let end = error.column().min(text.len());
            let excerpt = &text[end.saturating_sub(EXCERPT_BYTES)..end];
            format!("{why}, at the end of {}", shown(excerpt))
        })
    })?;
    let kind = match line.kind.as_deref().unwrap_or("string") {
        "string" => Kind::String,
        "list" => Kind::List,
        "set" => Kind::Set,
        "hash" => Kind::ExpiringHash,
        "zset" => Kind::SortedSet,
        "stream" => Kind::Stream,
        JSON if line.more => return bad_input("a JSON document takes one line"),
        JSON if !line.value.is_string() => {
            line.value = text_of_value(text).into();
            Kind::Json
        }
        JSON => {
            let document = line.value.as_str().unwrap_or_default();
            if let Err(error) = serde_json::from_str::<serde::de::IgnoredAny>(document) {
                return bad_input(format!("the JSON document is malformed: {error}"));
            }
            Kind::Json
        }
        INDEX if open.is_none() => return sink.index(&index_in(line)?),
        LIBRARY if open.is_none() => return sink.library(typed::<Text>(line.value)?.0),
        other => {
            return bad_input(format!(
                "the type {} is unknown: use string, list, set, hash, zset, stream, json or index",
                shown(other.as_bytes())
            ));
        }
    };
    let key = Key {
        database: line.db.unwrap_or(0),
        name: line
            .key
            .map_or_else(|| bad_input("missing field `key`"), |it| Ok(it.0))?,
        kind,
        expires_at_ms: milliseconds(line.expires_at_ms)?,
    };
    match open.take() {
        None => sink.begin(&key)?,
        Some(open) if open == key => {}
        Some(open) => return bad_input(format!("it must continue key {}", shown(&open.name))),
    }
    read_value(kind, line.value, sink)?;
    match line.stream {
        Some(state) if kind == Kind::Stream && !line.more => sink.piece(Piece::State(state))?,
        Some(_) => return bad_input("`stream` belongs on the last line of a stream"),
        None => {}
    }
    *open = line.more.then_some(key);
    match line.more {
        true => Ok(()),
        false => sink.end(),
    }
}

/// The text of the member `value` in a valid line. A [`Value`] would sort a document's members.
fn text_of_value(line: &[u8]) -> Option<&str> {
    /// Skips one of `{:,`, and splits the next name or value off.
    fn next<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
        *rest = rest.trim_ascii_start().get(1..)?;
        let mut values = serde_json::Deserializer::from_slice(rest).into_iter::<IgnoredAny>();
        values.next()?.ok()?;
        rest.split_off(..values.byte_offset())
    }
    let mut rest = line;
    loop {
        let name: String = serde_json::from_slice(next(&mut rest)?).ok()?;
        let value = next(&mut rest)?;
        if name == "value" {
            return str::from_utf8(value).ok();
        }
    }
}

fn index_in(line: Line) -> Result<Index> {
    let words: Vec<Text> = typed(line.value)?;
    match &words[..] {
        [Text(command), Text(name), arguments @ ..]
            if command.eq_ignore_ascii_case(b"FT.CREATE") =>
        {
            Ok(Index {
                database: line.db.unwrap_or(0),
                name: name.clone(),
                arguments: arguments.iter().map(|word| word.0.clone()).collect(),
            })
        }
        _ => bad_input("the value of an index must be the words of its FT.CREATE"),
    }
}

/// Refuses an expiry that is plausible only as seconds, as a TTL, or as 0 for none. The key would
/// be left out as expired.
fn milliseconds(expiry: Option<u64>) -> Result<Option<u64>> {
    match expiry {
        Some(time @ 1_000_000_000..10_000_000_000) => bad_input(format!(
            "the expiry {time} is in 1970: give Unix time in milliseconds, not in seconds"
        )),
        Some(time @ ..1_000_000_000) => bad_input(format!(
            "the expiry {time} is in 1970: give Unix time in milliseconds, or leave it out"
        )),
        _ => Ok(expiry),
    }
}

fn typed<T: DeserializeOwned>(value: Value) -> Result<T> {
    serde_json::from_value(value).map_err(|error| Error::Input(format!("`value`: {error}")))
}

fn read_value(kind: Kind, value: Value, sink: &mut dyn Sink) -> Result<()> {
    let elements: Vec<Value> = match (kind, value) {
        (Kind::Json, value) => return sink.piece(Piece::Bytes(typed::<Text>(value)?.0)),
        (Kind::String, value) => {
            let Text(mut rest) = typed(value)?;
            while rest.len() > PIECE_BYTES_MAX {
                sink.piece(Piece::Bytes(rest.split_to(PIECE_BYTES_MAX)))?;
            }
            return sink.piece(Piece::Bytes(rest));
        }
        (Kind::ExpiringHash | Kind::SortedSet, Value::Object(pairs)) => {
            pairs.into_iter().map(|pair| json!(pair)).collect()
        }
        (_, value) => typed(value)?,
    };
    elements.into_iter().try_for_each(|element| {
        sink.piece(match kind {
            Kind::ExpiringHash if element.get(2).is_some() => {
                let (Text(name), Text(value), at_ms) = typed(element)?;
                Piece::Field(name, value, milliseconds(at_ms)?)
            }
            Kind::ExpiringHash => {
                let (Text(name), Text(value)) = typed(element)?;
                Piece::Field(name, value, None)
            }
            Kind::SortedSet => {
                let (Text(member), score): (_, Value) = typed(element)?;
                let parsed = score.as_str().and_then(|it| parse_double(it.as_bytes()));
                match parsed.or(score.as_f64()) {
                    Some(score) => Piece::Member(member, score),
                    None => {
                        return bad_input(format!("the score of {} is no number", shown(&member)));
                    }
                }
            }
            Kind::Stream => {
                let (id, fields): (Id, Vec<Text>) = typed(element)?;
                Piece::Entry(id, fields.into_iter().map(|it| it.0).collect())
            }
            _ => Piece::Element(typed::<Text>(element)?.0),
        })
    })
}

/// Writes a file of JSON Lines.
pub struct Writer<F> {
    out: Output<F>,
    /// The open key, and where it begins.
    open: Option<(Key, u64)>,
    /// What its next line has so far.
    elements: Vec<Value>,
    bytes: usize,
    state: Option<Box<StreamState>>,
}

impl<F: Storage> Writer<F> {
    /// Writes into an empty file.
    pub fn new(file: F) -> Writer<F> {
        Writer {
            out: Output::new(file),
            open: None,
            elements: Vec::new(),
            bytes: 0,
            state: None,
        }
    }

    /// Completes the file.
    ///
    /// # Errors
    /// Those of the file.
    pub fn finish(self) -> Result<F> {
        Ok(self.out.finish()?)
    }

    fn write(&mut self, line: &Line) -> Result<()> {
        serde_json::to_writer(&mut self.out.buffer, line).map_err(std::io::Error::from)?;
        self.out.buffer.push(b'\n');
        Ok(self.out.spill()?)
    }

    fn write_key(&mut self, more: bool) -> Result<()> {
        let Some((key, _)) = &self.open else {
            return Ok(());
        };
        let mut elements = std::mem::take(&mut self.elements);
        self.bytes = 0;
        let kind = match key.kind {
            Kind::Json => JSON,
            other => other.name(),
        };
        let line = Line {
            db: Some(key.database),
            key: Some(Text(key.name.clone())),
            kind: Some(kind.to_owned()),
            expires_at_ms: key.expires_at_ms,
            value: match key.kind {
                Kind::String | Kind::Json => elements.pop().unwrap_or_else(|| "".into()),
                _ => elements.into(),
            },
            stream: self.state.take(),
            more,
        };
        self.write(&line)
    }
}

impl<F: Storage> Sink for Writer<F> {
    fn begin(&mut self, key: &Key) -> Result<()> {
        self.open = Some((key.clone(), self.out.position()));
        Ok(())
    }

    fn piece(&mut self, piece: Piece) -> Result<()> {
        let elements_max = match piece {
            Piece::Bytes(_) => 1,
            _ => LINE_ELEMENTS,
        };
        if self.elements.len() >= elements_max || self.bytes >= LINE_BYTES {
            self.write_key(true)?;
        }
        self.bytes += piece.bytes();
        self.elements.push(match piece {
            Piece::Bytes(bytes) | Piece::Element(bytes) => json!(Text(bytes)),
            Piece::Field(name, value, None) => json!([Text(name), Text(value)]),
            Piece::Field(name, value, at_ms) => json!([Text(name), Text(value), at_ms]),
            // As a string, it keeps all its digits in every JSON parser, and can be infinite.
            Piece::Member(member, score) => json!([Text(member), double_text(score)]),
            Piece::Entry(id, fields) => json!([id, Vec::from_iter(fields.into_iter().map(Text))]),
            Piece::State(state) => {
                self.state = Some(state);
                return Ok(());
            }
        });
        Ok(())
    }

    fn end(&mut self) -> Result<()> {
        self.write_key(false)?;
        self.open = None;
        Ok(())
    }

    fn discard(&mut self) -> Result<()> {
        (self.elements, self.bytes, self.state) = (Vec::new(), 0, None);
        let open = self.open.take();
        Ok(open.map_or(Ok(()), |(_, start)| self.out.rewind(start))?)
    }

    fn takes_indexes(&self) -> bool {
        true
    }

    fn index(&mut self, index: &Index) -> Result<()> {
        self.write(&Line {
            db: Some(index.database),
            kind: Some(INDEX.to_owned()),
            value: json!(Vec::from_iter(index.create().into_iter().map(Text))),
            ..Line::default()
        })
    }

    fn library(&mut self, text: Bytes) -> Result<()> {
        self.write(&Line {
            kind: Some(LIBRARY.to_owned()),
            value: json!(Text(text)),
            ..Line::default()
        })
    }
}
