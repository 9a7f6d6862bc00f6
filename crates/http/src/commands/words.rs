//! The body of a request: commands as JSON, checked and encoded in RESP.

use std::fmt::{self, Write as _};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::{BufMut, BytesMut};
use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

use crate::limits::COMMANDS_MAX;

const FORM: &str = r#"{"commands": [["SET", "key", "value"], ["GET", {"base64": "/w=="}]]}"#;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Body {
    commands: Vec<Vec<Word>>,
}

/// A string, an integer, or `{"base64": ...}` for any bytes.
struct Word(Box<[u8]>);

impl<'de> Deserialize<'de> for Word {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Word, D::Error> {
        deserializer.deserialize_any(WordVisitor)
    }
}

struct WordVisitor;

impl<'de> Visitor<'de> for WordVisitor {
    type Value = Word;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(r#"a string, an integer or {"base64": "..."}"#)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Word, E> {
        Ok(Word(text.as_bytes().into()))
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<Word, E> {
        self.visit_str(&number.to_string())
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Word, E> {
        self.visit_str(&number.to_string())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Word, A::Error> {
        match map.next_entry::<String, String>()? {
            Some((name, text)) if name == "base64" => match BASE64_STANDARD.decode(text) {
                Ok(bytes) => Ok(Word(bytes.into())),
                Err(error) => Err(Error::custom(format!("invalid base64 ({error})"))),
            },
            _ => Err(Error::custom("an object must have the one field `base64`")),
        }
    }
}

/// The number of commands in a body, and their encoding.
pub(super) fn encode(body: &[u8], is_deletion: bool) -> Result<(usize, BytesMut), String> {
    let Body { commands } = serde_json::from_slice(body)
        .map_err(|error| format!("the body must have the form {FORM}: {error}"))?;
    if commands.len() > COMMANDS_MAX {
        let count = commands.len();
        return Err(format!(
            "the request has {count} commands: the limit is {COMMANDS_MAX}"
        ));
    }
    let mut input = BytesMut::new();
    let mut is_in_transaction = false;
    for (number, words) in (1..).zip(&commands) {
        let upper = |at: usize| words.get(at).map(|word| word.0.to_ascii_uppercase());
        if is_deletion && upper(0).as_deref() != Some(b"DEL") {
            return Err(format!(
                "command {number} is not DEL, which `deletes` requires"
            ));
        }
        let name = upper(0).ok_or_else(|| format!("command {number} is empty"))?;
        if let Some(why) = objection(&name, &upper(1).unwrap_or_default()) {
            let name = String::from_utf8_lossy(&name);
            return Err(format!("{name} is not available over HTTP, because {why}"));
        }
        match name.as_slice() {
            b"MULTI" => is_in_transaction = true,
            b"EXEC" | b"DISCARD" => is_in_transaction = false,
            _ => {}
        }
        // Writing to a `BytesMut` cannot fail.
        let _ = write!(input, "*{}\r\n", words.len());
        for Word(word) in words {
            let _ = write!(input, "${}\r\n", word.len());
            input.put_slice(word);
            input.put_slice(b"\r\n");
        }
    }
    match is_in_transaction {
        true => Err("MULTI needs its EXEC or DISCARD in the same request".to_owned()),
        false => Ok((commands.len(), input)),
    }
}

/// Why a command cannot run on a connection that ends with the request.
fn objection(name: &[u8], subcommand: &[u8]) -> Option<&'static str> {
    Some(match (name, subcommand) {
        (b"SUBSCRIBE" | b"PSUBSCRIBE" | b"SSUBSCRIBE" | b"MONITOR", _)
        | (b"UNSUBSCRIBE" | b"PUNSUBSCRIBE" | b"SUNSUBSCRIBE", _)
        | (b"CLIENT", b"TRACKING") => "it needs a connection that stays open: use a Redis client",
        (b"AUTH" | b"HELLO" | b"RESET", _) => {
            "the Authorization header sets the user, and replies are always those of RESP 2"
        }
        (b"QUIT", _) | (b"CLIENT", b"REPLY") => "every command of a request gets one reply",
        _ => return None,
    })
}
