//! Values in Redis' RDB format, for `DUMP`, `RESTORE`, import and export.
//!
//! There is one decoder, [`read_value`]. It reads from a stream of bytes and emits [`Piece`]s. A
//! declared length or count never decides an allocation: memory grows only with the bytes that have
//! arrived, and only one element or one packed node is held at a time. The exception is the state
//! of a stream, with its pending entries.
//!
//! ```text
//! dump   type | value | format version 2 | CRC-64 of all that 8        numbers are little-endian
//! ```

mod input;
pub mod json;
mod packed;
mod read;
mod stream;
mod value;

use std::io;

use bytes::Bytes;
use crc::{CRC_64_REDIS, Crc, Table};

pub use self::input::{HELD_BYTES_MAX, Input};
pub use self::read::read_value;
pub use self::stream::{NODE_ENTRIES, put_node, put_state, put_state_without_counters};
pub use self::value::{
    Consumer, Group, Id, Kind, PIECE_BYTES_MAX, Pending, Piece, Producers, StreamState, Text,
};

/// The first format version with function libraries and a stream's `entries-added`: Redis 7.0.
pub const COMMON_VERSION: u16 = 10;
/// The first format version with hash fields that expire.
pub const FIELD_EXPIRY_VERSION: u16 = 12;
/// The first format version with a stream's released entries.
pub const NEW_STREAMS_VERSION: u16 = 14;
/// Valkey 9 counts its format versions from here. Its types above 21 differ from those of Redis.
pub const VALKEY_VERSION: u16 = 80;

/// The opcode before the text of a function library.
pub const LIBRARY: u8 = 245;

/// The version and the checksum at the end of a dump.
pub(crate) const FOOTER_BYTES: usize = 10;

/// Why decoding has failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The input ends inside a value.
    #[error("the data ends too early: it is truncated or damaged")]
    Truncated,
    /// The named part of the input is not valid.
    #[error("the data is damaged: {0} is not valid")]
    Damaged(&'static str),
    /// A compressed string is not valid LZF.
    #[error("the data is damaged: a compressed string cannot be expanded")]
    Compression,
    /// Compressed strings exceed the limit of [`Input::of_dump`].
    #[error("the value would be longer than the limit")]
    TooLong,
    /// The input cannot be read.
    #[error(transparent)]
    Io(#[from] io::Error),
}

fn damaged<T, E: From<Error>>(part: &'static str) -> Result<T, E> {
    Err(Error::Damaged(part).into())
}

/// The checksum of a dump or a file.
pub static CHECKSUM: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

/// The value types.
pub mod form {
    /// A string.
    pub const STRING: u8 = 0;
    /// A count and the elements.
    pub const LIST: u8 = 1;
    /// A count and the members.
    pub const SET: u8 = 2;
    /// A count, and members with scores as text.
    pub const SORTED_SET_OF_TEXT: u8 = 3;
    /// A count, and fields with values.
    pub const HASH: u8 = 4;
    /// A count, and members with binary scores.
    pub const SORTED_SET: u8 = 5;
    /// A module's value, of release candidates of Redis 4.
    pub const MODULE_UNTAGGED: u8 = 6;
    /// A module's value.
    pub const MODULE: u8 = 7;
    /// A hash of Redis before 2.6.
    pub const HASH_ZIPMAP: u8 = 9;
    /// A list in a ziplist.
    pub const LIST_PACKED: u8 = 10;
    /// A set in an intset.
    pub const SET_OF_NUMBERS: u8 = 11;
    /// A sorted set in a ziplist.
    pub const SORTED_SET_PACKED: u8 = 12;
    /// A hash in a ziplist.
    pub const HASH_PACKED: u8 = 13;
    /// A list in several ziplists.
    pub const LIST_OF_PACKED: u8 = 14;
    /// A stream of Redis 5.
    pub const STREAM: u8 = 15;
    /// A hash in a listpack.
    pub const HASH_LISTPACK: u8 = 16;
    /// A sorted set in a listpack.
    pub const SORTED_SET_LISTPACK: u8 = 17;
    /// A list in several listpacks.
    pub const LIST_OF_LISTPACK: u8 = 18;
    /// A stream of Redis 7.0.
    pub const STREAM_COUNTED: u8 = 19;
    /// A set in a listpack.
    pub const SET_LISTPACK: u8 = 20;
    /// A stream of Redis 7.2.
    pub const STREAM_WITH_TIMES: u8 = 21;
    /// A hash with expiring fields, of Valkey 9.
    pub const VALKEY_HASH_WITH_EXPIRY: u8 = 22;
    /// A hash with expiring fields, of release candidates of Redis 7.4.
    pub const HASH_WITH_TIMES: u8 = 22;
    /// [`HASH_WITH_TIMES`] in a listpack.
    pub const HASH_LISTPACK_WITH_TIMES: u8 = 23;
    /// A hash with expiring fields.
    pub const HASH_WITH_EXPIRY: u8 = 24;
    /// [`HASH_WITH_EXPIRY`] in a listpack.
    pub const HASH_LISTPACK_WITH_EXPIRY: u8 = 25;
    /// A stream of Redis 8.6.
    pub const STREAM_WITH_PRODUCERS: u8 = 26;
    /// A stream of Redis 8.8.
    pub const STREAM_WITH_RELEASED: u8 = 27;
    /// An array of Redis 8.8.
    pub const ARRAY: u8 = 28;
    /// Not a type: it precedes one if modules have attached data to the key.
    pub const KEY_METADATA: u8 = 243;
}

/// The name in the ID of a module's type: nine characters of six bits, before a version of ten.
pub fn module_type_name(id: u64) -> String {
    const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let character = |place: u32| char::from(ALPHABET[(id >> (10 + 6 * place) & 0x3f) as usize]);
    (0..9).rev().map(character).collect()
}

/// Appends a length in its shortest form.
pub fn put_length(out: &mut Vec<u8>, length: u64) {
    match (length, u32::try_from(length)) {
        (..0x40, _) => out.push(length as u8),
        (..0x4000, _) => out.extend((0x4000 | length as u16).to_be_bytes()),
        (_, Ok(length)) => out.extend([0x80].into_iter().chain(length.to_be_bytes())),
        (_, Err(_)) => out.extend([0x81].into_iter().chain(length.to_be_bytes())),
    }
}

/// Appends a string, without compression.
pub fn put_string(out: &mut Vec<u8>, string: &[u8]) {
    put_length(out, string.len() as u64);
    out.extend_from_slice(string);
}

/// Completes a dump with its format version and its checksum.
pub fn with_footer(mut dump: Vec<u8>, version: u16) -> Bytes {
    dump.extend(version.to_le_bytes());
    dump.extend(CHECKSUM.checksum(&dump).to_le_bytes());
    dump.into()
}

/// The format version and the content of a dump. `None` if the checksum is wrong.
pub fn without_footer(dump: &[u8]) -> Option<(u16, &[u8])> {
    let (content, [low, high, checksum @ ..]) = dump.split_last_chunk::<FOOTER_BYTES>()?;
    let is_intact = CHECKSUM.checksum(&dump[..content.len() + 2]).to_le_bytes() == *checksum;
    is_intact.then_some((u16::from_le_bytes([*low, *high]), content))
}
