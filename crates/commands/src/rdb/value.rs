//! A value in pieces, as the decoder produces it. The Serde forms are those of JSON Lines.

use std::fmt;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use serde::de::{self, MapAccess, Visitor};
use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The longest piece of a string.
pub const PIECE_BYTES_MAX: usize = 1024 * 1024;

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
    /// One [`Piece::Bytes`] of any length, with the text of the document.
    Json,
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
            Kind::Json => "ReJSON-RL",
        }
    }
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
    pub fn bytes(&self) -> usize {
        match self {
            Piece::Bytes(bytes) | Piece::Element(bytes) | Piece::Member(bytes, _) => bytes.len(),
            Piece::Field(name, value, _) => name.len() + value.len(),
            Piece::Entry(_, fields) => fields.iter().map(Bytes::len).sum(),
            Piece::State(_) => 0,
        }
    }
}

/// The ID of a stream's entry: milliseconds in the high half, the sequence number in the low.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Id(pub u128);

impl Id {
    /// The ID `ms-sequence`.
    pub fn new(ms: u64, sequence: u64) -> Id {
        Id(u128::from(ms) << 64 | u128::from(sequence))
    }

    /// The milliseconds and the sequence number.
    pub fn halves(self) -> [u64; 2] {
        [(self.0 >> 64) as u64, self.0 as u64]
    }

    /// Parses `ms-sequence`.
    pub fn parse(text: &str) -> Option<Id> {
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

    fn try_from(text: String) -> Result<Id, &'static str> {
        Id::parse(&text).ok_or("a stream ID must have the form \"1700000000000-0\"")
    }
}

/// Bytes in JSON: a string if they are UTF-8, else `{"base64": "..."}`. An integer is read as its
/// digits.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct Text(pub Bytes);

impl Serialize for Text {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        if let Ok(text) = str::from_utf8(&self.0) {
            return to.serialize_str(text);
        }
        let mut map = to.serialize_map(Some(1))?;
        map.serialize_entry("base64", &BASE64_STANDARD.encode(&self.0))?;
        map.end()
    }
}

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Text, D::Error> {
        from.deserialize_any(TextVisitor)
    }
}

struct TextVisitor;

impl<'de> Visitor<'de> for TextVisitor {
    type Value = Text;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(r#"a string, an integer or {"base64": "..."}"#)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Text, E> {
        Ok(Text(Bytes::copy_from_slice(text.as_bytes())))
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<Text, E> {
        self.visit_str(&number.to_string())
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<Text, E> {
        self.visit_str(&number.to_string())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Text, A::Error> {
        let text = match map.next_entry::<String, String>() {
            Ok(Some((name, text))) if name == "base64" => text,
            _ => return Err(de::Error::invalid_type(de::Unexpected::Map, &self)),
        };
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
    /// The greatest ID that was ever added.
    pub last_id: Id,
    /// The greatest ID that was ever deleted.
    pub max_deleted_id: Id,
    /// The number of entries that were ever added.
    pub entries_added: u64,
    /// Its consumer groups.
    pub groups: Vec<Group>,
    /// `None` if it has never had an idempotent producer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub producers: Option<Producers>,
}

/// A consumer group.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Group {
    /// Its name.
    pub name: Text,
    /// The last entry delivered.
    pub last_id: Id,
    /// The number of entries delivered, if it is known.
    pub entries_read: Option<u64>,
    /// Its consumers.
    pub consumers: Vec<Consumer>,
    /// Released entries are in the order of their release.
    pub pending: Vec<Pending>,
}

/// A consumer in a [`Group`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Consumer {
    /// Its name.
    pub name: Text,
    /// The time of its last attempt to read or claim.
    pub seen_ms: u64,
    /// The time of its last successful attempt.
    pub active_ms: Option<u64>,
}

/// An entry that was delivered and is not yet acknowledged.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Pending {
    /// The entry.
    pub id: Id,
    /// `None` if `XNACK` has released it.
    pub consumer: Option<Text>,
    /// The time of its last delivery.
    pub delivered_ms: u64,
    /// The number of its deliveries.
    pub deliveries: u64,
}

/// What `XADD IDMP` remembers.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Producers {
    /// How long an idempotent ID is kept.
    pub duration_s: u64,
    /// The most idempotent IDs kept for one producer.
    pub per_producer: u64,
    /// The number of idempotent IDs that were ever recorded.
    pub added: u64,
    /// The number of repetitions that were recognised.
    pub duplicates: u64,
    /// The producer, the idempotent ID and the entry.
    pub messages: Vec<(Text, Text, Id)>,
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
    pub fn is_new(&self) -> bool {
        let mut pending = self.groups.iter().flat_map(|group| &group.pending);
        self.producers.is_some() || pending.any(|it| it.consumer.is_none())
    }
}
