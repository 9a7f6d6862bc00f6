//! Reading one data block, or one value that is stored apart, with its checksum.

use std::fs::File;
use std::io::{self, IoSliceMut, Read};

use bytes::Bytes;
use fjall::Slice;
use lsm_tree::coding::Decode;
use lsm_tree::table::block::{BlockType, Header};
use lsm_tree::table::{Block, DataBlock};
use xxhash_rust::xxh3::xxh3_128;

use super::index::Place;

/// A value that is stored apart begins with: `"BLOB" 4 | checksum 16 | sequence number 8 | key
/// length 2 | two value lengths 8`. The checksum covers the key and the value, which follow.
pub(in crate::engine::fjall) const BLOB_HEADER_BYTES: usize = 4 + 16 + 8 + 2 + 8;

/// Whether a read may wait for the disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Wait {
    Yes,
    No,
}

pub(super) fn data_block(file: &File, place: Place, wait: Wait) -> Option<DataBlock> {
    let mut head = [0; Header::serialized_len()];
    let data_bytes = (place.bytes as usize).checked_sub(head.len())?;
    let data = read(file, place.offset, (&mut head, data_bytes), wait)?;
    let header = Header::decode_from(&mut &head[..]).ok()?;
    let is_sound =
        header.block_type == BlockType::Data && header.checksum.into_u128() == xxh3_128(&data);
    is_sound.then(|| DataBlock::new(Block { header, data }))
}

/// The place of a value that is stored apart.
pub(in crate::engine::fjall) struct Blob {
    offset: u64,
    pub(in crate::engine::fjall) file: u64,
    pub(super) bytes: u32,
}

impl Blob {
    /// Reads the reference that a table has in place of the value.
    pub(in crate::engine::fjall) fn of(mut reference: &[u8]) -> Option<Blob> {
        Some(Blob {
            offset: take_varint(&mut reference)?,
            file: take_varint(&mut reference)?,
            bytes: take_varint(&mut reference)?.try_into().ok()?,
        })
    }

    pub(super) fn read(&self, file: &File, key: &[u8], wait: Wait) -> Option<Bytes> {
        let (mut header, bytes) = ([0; BLOB_HEADER_BYTES], key.len() + self.bytes as usize);
        let checked = read(file, self.offset, (&mut header, bytes), wait)?;
        let is_sound = header.starts_with(b"BLOB")
            && header[4..20] == xxh3_128(&checked).to_le_bytes()
            && checked.starts_with(key);
        is_sound.then(|| Bytes::from_owner(checked).slice(key.len()..))
    }
}

/// Takes a variable-length integer off the front.
#[inline]
pub(super) fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = *bytes.split_off_first()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

/// Fills `head`, and returns so many of the bytes that follow it.
fn read(file: &File, offset: u64, (head, bytes): (&mut [u8], usize), wait: Wait) -> Option<Slice> {
    let mut reader = OneRead {
        file,
        offset,
        head,
        wait,
    };
    Slice::from_reader(&mut reader, bytes).ok()
}

/// Fills its head and the caller's buffer with one system call, or fails.
struct OneRead<'a> {
    file: &'a File,
    offset: u64,
    head: &'a mut [u8],
    wait: Wait,
}

impl Read for OneRead<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let wanted = self.head.len() + into.len();
        let parts = &mut [IoSliceMut::new(self.head), IoSliceMut::new(into)];
        let count = match self.wait {
            Wait::Yes => rustix::io::preadv(self.file, parts, self.offset)?,
            Wait::No => read_cached(self.file, parts, self.offset)?,
        };
        match count == wanted {
            true => Ok(into.len()),
            false => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }
}

/// Reads what the page cache has, and fails if it has nothing.
#[cfg(target_os = "linux")]
fn read_cached(file: &File, into: &mut [IoSliceMut<'_>], offset: u64) -> io::Result<usize> {
    use rustix::io::{ReadWriteFlags, preadv2};
    Ok(preadv2(file, into, offset, ReadWriteFlags::NOWAIT)?)
}

#[cfg(not(target_os = "linux"))]
fn read_cached(_: &File, _: &mut [IoSliceMut<'_>], _: u64) -> io::Result<usize> {
    Err(io::ErrorKind::Unsupported.into())
}
