//! RDB files, and the payloads of `DUMP`.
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
//! 2. A declared length or count never decides an allocation. Memory grows only with the bytes that
//!    have arrived, and only one element or one packed node is held at a time. The exception is the
//!    state of a stream, with its pending entries.
//! 3. It succeeds only if it has seen the end of the file, and the checksum is right.

mod input;
mod read;
mod stream;
mod write;

pub(crate) use read::{read, read_dump, version_of_dump};
pub(crate) use write::DumpWriter;
pub use write::{Dialect, Writer};

/// Valkey 9 counts its versions from here.
pub(crate) const VALKEY_VERSION: u16 = 80;

/// The opcodes.
pub(crate) mod code {
    pub(crate) const SLOT_INFO: u8 = 244;
    pub(crate) const LIBRARY: u8 = 245;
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

pub(crate) fn put_length(out: &mut Vec<u8>, length: u64) {
    match (length, u32::try_from(length)) {
        (..0x40, _) => out.push(length as u8),
        (..0x4000, _) => out.extend((0x4000 | length as u16).to_be_bytes()),
        (_, Ok(length)) => out.extend([0x80].into_iter().chain(length.to_be_bytes())),
        (_, Err(_)) => out.extend([0x81].into_iter().chain(length.to_be_bytes())),
    }
}

pub(crate) fn put_string(out: &mut Vec<u8>, string: &[u8]) {
    put_length(out, string.len() as u64);
    out.extend_from_slice(string);
}
