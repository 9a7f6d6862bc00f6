//! RDB files, and the payloads of `DUMP`. [`mds_commands::rdb`] decodes the values in them.
//!
//! ```text
//! file   REDIS 4 digits, or VALKEY 3 digits | item ... | ff | CRC-64, or zero
//! item   an opcode and its operands, or: type | key | value
//! ```
//!
//! **Invariants** of the reader
//!
//! 1. It judges types and opcodes, not the version: a newer file is read up to the first of them
//!    that is unknown.
//! 2. It succeeds only if it has seen the end of the file, and the checksum is right.

mod read;
mod streamed;
mod write;

use mds_commands::rdb::VALKEY_VERSION;
pub(crate) use mds_commands::rdb::{put_length, put_string};
pub(crate) use read::{read, read_dump, version_of_dump};
pub use streamed::{Layout, Streamed};
pub(crate) use write::DumpWriter;
pub use write::{Dialect, Writer, is_export};

/// The opcodes.
pub(crate) mod code {
    pub(crate) const ENTERPRISE_IDLE_TIME: u8 = 107;
    pub(crate) const ENTERPRISE_SLOT: u8 = 121;
    pub(crate) const VALKEY_SLOT_IMPORT: u8 = 243;
    pub(crate) const SLOT_INFO: u8 = 244;
    pub(crate) const LIBRARY: u8 = mds_commands::rdb::LIBRARY;
    pub(crate) const MODULE_DATA: u8 = 247;
    pub(crate) const IDLE_TIME: u8 = 248;
    pub(crate) const FREQUENCY: u8 = 249;
    pub(crate) const AUXILIARY: u8 = 250;
    pub(crate) const SIZES: u8 = 251;
    pub(crate) const EXPIRY_MS: u8 = 252;
    pub(crate) const EXPIRY_S: u8 = 253;
    pub(crate) const DATABASE: u8 = 254;
    pub(crate) const END: u8 = 255;
}

/// The first nine bytes of a file.
pub(crate) fn header(version: u16) -> String {
    match version >= VALKEY_VERSION {
        true => format!("VALKEY{:03}", version.min(999)),
        false => format!("REDIS{version:04}"),
    }
}
