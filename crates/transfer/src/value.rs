//! Keys and their values, in pieces.

use std::collections::BTreeSet;
use std::fmt;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use serde::de::{self, MapAccess, Visitor};
use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::error::{bad_input, refuse};
use crate::{Obstacle, Result};

/// The longest piece of a string.
pub(crate) const PIECE_BYTES_MAX: usize = 1024 * 1024;

/// The type of a value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// [`Piece::Bytes`].
    String,
    /// [`Piece::Element`].
    List,
    /// [`Piece::Element`].
    Set,
    /// [`Piece::Field`], without an expiry.
    Hash,
    /// [`Piece::Field`].
    ExpiringHash,
    /// [`Piece::Member`].
    SortedSet,
    /// [`Piece::Entry`], then one [`Piece::State`].
    Stream,
}

impl Kind {
    /// The reply of `TYPE`.
    pub fn name(self) -> &'static str {
        match self {
            Kind::String => "string",
            Kind::List => "list",
            Kind::Set => "set",
            Kind::Hash | Kind::ExpiringHash => "hash",
            Kind::SortedSet => "zset",
            Kind::Stream => "stream",
        }
    }
}

/// All of a key but its value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Key {
    /// The number of its database.
    pub database: u64,
    /// Its name.
    pub name: Bytes,
    /// The type of its value.
    pub kind: Kind,
    /// The Unix time in milliseconds at which it expires.
    pub expires_at_ms: Option<u64>,
}

/// A part of a value.
#[derive(Clone, PartialEq, Debug)]
pub enum Piece {
    /// The next bytes of a string.
    Bytes(Bytes),
    /// An element of a list or a set.
    Element(Bytes),
    /// A field of a hash, its value and its expiry.
    Field(Bytes, Bytes, Option<u64>),
    /// A member of a sorted set, and its score.
    Member(Bytes, f64),
    /// An entry of a stream, with fields and values in turn.
    Entry(Id, Vec<Bytes>),
    /// The rest of a stream.
    State(Box<StreamState>),
}

impl Piece {
    /// The bytes of the strings in it.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Piece::Bytes(bytes) | Piece::Element(bytes) | Piece::Member(bytes, _) => bytes.len(),
            Piece::Field(name, value, _) => name.len() + value.len(),
            Piece::Entry(_, fields) => fields.iter().map(Bytes::len).sum(),
            Piece::State(_) => 0,
        }
    }
}

/// Where a reader puts what it finds. For each key it calls `begin`, then `piece` any number of
/// times, then `end` or `discard`. An error stops the reader.
#[expect(clippy::missing_errors_doc, reason = "errors are the implementer's")]
pub trait Sink {
    /// A key begins. It replaces an earlier key of this name.
    fn begin(&mut self, _key: &Key) -> Result<()> {
        Ok(())
    }

    /// The next part of its value.
    fn piece(&mut self, piece: Piece) -> Result<()>;

    /// The key is complete.
    fn end(&mut self) -> Result<()> {
        Ok(())
    }

    /// The key cannot be completed, and must not exist.
    fn discard(&mut self) -> Result<()> {
        Ok(())
    }

    /// The source text of a function library.
    fn library(&mut self, _text: Bytes) -> Result<()> {
        refuse("a function library is not expected here")
    }

    /// The reader has passed over something that cannot be held.
    fn obstacle(&mut self, obstacle: Obstacle) -> Result<()> {
        refuse(obstacle.to_string())
    }
}

/// The ID of a stream's entry: milliseconds in the high half, the sequence number in the low.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Id(pub(crate) u128);

impl Id {
    pub(crate) fn new(ms: u64, sequence: u64) -> Id {
        Id(u128::from(ms) << 64 | u128::from(sequence))
    }

    pub(crate) fn halves(self) -> [u64; 2] {
        [(self.0 >> 64) as u64, self.0 as u64]
    }

    pub(crate) fn parse(text: &str) -> Option<Id> {
        let (ms, sequence) = text.split_once('-')?;
        Some(Id::new(ms.parse().ok()?, sequence.parse().ok()?))
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [ms, sequence] = self.halves();
        write!(f, "{ms}-{sequence}")
    }
}

impl From<Id> for String {
    fn from(id: Id) -> String {
        id.to_string()
    }
}

impl TryFrom<String> for Id {
    type Error = &'static str;

    fn try_from(text: String) -> std::result::Result<Id, &'static str> {
        Id::parse(&text).ok_or("a stream ID must have the form \"1700000000000-0\"")
    }
}

/// Bytes in JSON: a string if they are UTF-8, else `{"base64": "..."}`. An integer is read as its
/// digits.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub(crate) struct Text(pub(crate) Bytes);

impl Serialize for Text {
    fn serialize<S: Serializer>(&self, to: S) -> std::result::Result<S::Ok, S::Error> {
        if let Ok(text) = str::from_utf8(&self.0) {
            return to.serialize_str(text);
        }
        let mut map = to.serialize_map(Some(1))?;
        map.serialize_entry("base64", &BASE64_STANDARD.encode(&self.0))?;
        map.end()
    }
}

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(from: D) -> std::result::Result<Text, D::Error> {
        from.deserialize_any(TextVisitor)
    }
}

struct TextVisitor;

impl<'de> Visitor<'de> for TextVisitor {
    type Value = Text;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(r#"a string, an integer or {"base64": "..."}"#)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> std::result::Result<Text, E> {
        Ok(Text(Bytes::copy_from_slice(text.as_bytes())))
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> std::result::Result<Text, E> {
        self.visit_str(&number.to_string())
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> std::result::Result<Text, E> {
        self.visit_str(&number.to_string())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> std::result::Result<Text, A::Error> {
        let wrong = || de::Error::invalid_type(de::Unexpected::Map, &self);
        let (name, text): (String, serde_json::Value) = map.next_entry()?.ok_or_else(wrong)?;
        let text = text
            .as_str()
            .filter(|_| name == "base64")
            .ok_or_else(wrong)?;
        let bytes = BASE64_STANDARD.decode(text);
        let bytes =
            bytes.map_err(|error| de::Error::custom(format!("invalid base64 ({error})")))?;
        Ok(Text(bytes.into()))
    }
}

/// All of a stream but its entries.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StreamState {
    pub(crate) last_id: Id,
    pub(crate) max_deleted_id: Id,
    pub(crate) entries_added: u64,
    pub(crate) groups: Vec<Group>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) producers: Option<Producers>,
}

#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Group {
    pub(crate) name: Text,
    pub(crate) last_id: Id,
    pub(crate) entries_read: Option<u64>,
    pub(crate) consumers: Vec<Consumer>,
    /// Released entries are in the order of their release.
    pub(crate) pending: Vec<Pending>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Consumer {
    pub(crate) name: Text,
    pub(crate) seen_ms: u64,
    pub(crate) active_ms: Option<u64>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Pending {
    pub(crate) id: Id,
    /// `None` if `XNACK` has released it.
    pub(crate) consumer: Option<Text>,
    pub(crate) delivered_ms: u64,
    pub(crate) deliveries: u64,
}

/// What `XADD IDMP` remembers.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Producers {
    pub(crate) duration_s: u64,
    pub(crate) per_producer: u64,
    pub(crate) added: u64,
    pub(crate) duplicates: u64,
    /// The producer, the idempotent ID and the entry.
    pub(crate) messages: Vec<(Text, Text, Id)>,
}

impl Default for Producers {
    /// Redis' defaults.
    fn default() -> Producers {
        Producers {
            duration_s: 100,
            per_producer: 100,
            added: 0,
            duplicates: 0,
            messages: Vec::new(),
        }
    }
}

impl StreamState {
    /// Whether only Redis 8.8 can hold it.
    pub(crate) fn is_new(&self) -> bool {
        let mut pending = self.groups.iter().flat_map(|group| &group.pending);
        self.producers.is_some() || pending.any(|it| it.consumer.is_none())
    }

    /// Checks that it fits a stream with this last entry.
    pub(crate) fn check(&self, last_entry: Id) -> Result<()> {
        if self.last_id < last_entry {
            return bad_input("the stream's last ID is below that of its last entry");
        }
        for group in &self.groups {
            let names: BTreeSet<&Text> = group.consumers.iter().map(|it| &it.name).collect();
            let mut owners = group.pending.iter().flat_map(|it| &it.consumer);
            if !owners.all(|owner| names.contains(owner)) {
                return bad_input("a pending entry belongs to a consumer that is not listed");
            }
        }
        Ok(())
    }
}
