//! The parts of the RDB format that dumps of single values share with whole files.

use crc::{CRC_64_REDIS, Crc, Table};

pub use super::packed::{intset, listpack, ziplist};
pub use crate::types::stream::dumped::{entries_of_node, node_of_entries};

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
