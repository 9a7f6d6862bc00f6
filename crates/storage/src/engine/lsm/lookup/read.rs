//! Reading a part of a file with one system call, which need not wait for the disk.

use std::fs::File;
use std::io::{self, IoSliceMut, Read};
use std::os::unix::fs::FileExt;

use lsm_tree::Slice;
use lsm_tree::coding::Decode;
use lsm_tree::table::Block;
use lsm_tree::table::block::{BlockType, Header};
use xxhash_rust::xxh3::xxh3_128;

use super::index::Place;

/// Whether a read may wait for the disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::engine::lsm) enum Wait {
    Yes,
    /// It is a [probe](crate::engine::lsm::probes) of the page cache.
    No,
    /// It fails at once. Filters and indexes in memory can still show that a key is absent.
    NoRead,
}

pub(super) fn block(file: &File, place: Place, kind: BlockType, wait: Wait) -> Option<Block> {
    let mut head = [0; Header::serialized_len()];
    let data_bytes = (place.bytes as usize).checked_sub(head.len())?;
    let data = read_at(file, place.offset, &mut head, data_bytes, wait).ok()?;
    let header = Header::decode_from(&mut &head[..]).ok()?;
    let is_sound = header.block_type == kind && header.checksum.into_u128() == xxh3_128(&data);
    is_sound.then_some(Block { header, data })
}

pub(in crate::engine::lsm) fn put_varint(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Takes a variable-length integer off the front.
#[inline]
pub(in crate::engine::lsm) fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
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
pub(in crate::engine::lsm) fn read_at(
    file: &File,
    offset: u64,
    head: &mut [u8],
    bytes: usize,
    wait: Wait,
) -> io::Result<Slice> {
    let mut reader = OneRead {
        file,
        offset,
        head,
        wait,
    };
    Slice::from_reader(&mut reader, bytes)
}

/// Fills its head and the caller's buffer with one system call, as a rule.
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
            Wait::NoRead => return Err(io::ErrorKind::WouldBlock.into()),
        };
        if count < wanted {
            if self.wait == Wait::No {
                return Err(io::ErrorKind::WouldBlock.into());
            }
            // A short read does not show that the file ends there.
            self.file.read_exact_at(self.head, self.offset)?;
            self.file
                .read_exact_at(into, self.offset + self.head.len() as u64)?;
        }
        Ok(into.len())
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
