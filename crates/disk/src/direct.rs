//! Appending with direct I/O, for a file that is synced after almost every append.
//!
//! Through the page cache, such an append dirties pages that the sync has to find, lock and write
//! back at once. Writing the blocks directly takes half to two thirds of that CPU time, and leaves
//! the page cache to data that is read. A direct write is not durable: the file is synced as ever.
//!
//! Direct writes cover whole blocks. So the last block of the file is kept in memory, and is
//! written again with each append, padded with zeroes.
//!
//! **Invariant**: the file up to `start`, followed by the buffer, is all that was appended.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

/// The alignment of direct I/O in the file and in memory.
pub(super) const BLOCK_BYTES: usize = 4_096;

/// The longest single write.
const BUFFER_BYTES: usize = 1024 * 1024;

/// The end of a file that is written directly.
pub(super) struct DirectTail {
    /// The buffer begins at `skew`, where the memory is aligned.
    memory: Vec<u8>,
    skew: usize,
    /// The offset in the file of the buffer's first byte, a multiple of the block size.
    start: u64,
    /// The bytes in the buffer, and how many of them the file has.
    len: usize,
    written: usize,
}

impl DirectTail {
    /// Switches a file of length `end` to direct I/O. `None` if that is not possible, or not safe.
    pub(super) fn begin(file: &File, end: u64) -> Option<DirectTail> {
        if !overwrites_in_place(file) {
            return None;
        }
        let memory = vec![0; BUFFER_BYTES + BLOCK_BYTES];
        let len = (end % BLOCK_BYTES as u64) as usize;
        let mut tail = DirectTail {
            skew: memory.as_ptr().addr().wrapping_neg() % BLOCK_BYTES,
            memory,
            start: end - len as u64,
            len,
            written: len,
        };
        let start = tail.start;
        file.read_exact_at(&mut tail.buffer()[..len], start).ok()?;
        set_direct(file, true).ok()?;
        Some(tail)
    }

    fn buffer(&mut self) -> &mut [u8] {
        &mut self.memory[self.skew..self.skew + BUFFER_BYTES]
    }

    /// The length of the file with all that was appended.
    pub(super) fn end(&self) -> u64 {
        self.start + self.len as u64
    }

    /// The bytes at the end that the file does not have yet.
    pub(super) fn unwritten(&self) -> &[u8] {
        &self.memory[self.skew + self.written..self.skew + self.len]
    }

    /// Appends to the buffer, and writes that whenever it is full.
    pub(super) fn push(&mut self, file: &File, mut bytes: &[u8]) -> io::Result<()> {
        loop {
            let (at, count) = (self.len, bytes.len().min(BUFFER_BYTES - self.len));
            self.buffer()[at..at + count].copy_from_slice(&bytes[..count]);
            self.len += count;
            bytes = &bytes[count..];
            if bytes.is_empty() {
                return Ok(());
            }
            self.write(file)?;
        }
    }

    /// Hands the buffer to the file, and keeps only its last block.
    pub(super) fn write(&mut self, file: &File) -> io::Result<()> {
        if self.written == self.len {
            return Ok(());
        }
        let (start, len) = (self.start, self.len);
        let (padded, whole) = (len.next_multiple_of(BLOCK_BYTES), len - len % BLOCK_BYTES);
        let buffer = self.buffer();
        buffer[len..padded].fill(0);
        write_blocks(file, &buffer[..padded], start)?;
        buffer.copy_within(whole..len, 0);
        self.start += whole as u64;
        (self.len, self.written) = (len - whole, len - whole);
        Ok(())
    }

    /// Writes zeroes behind the end, at least up to `until`.
    pub(super) fn write_zeroes(&mut self, file: &File, until: u64) -> io::Result<()> {
        self.write(file)?;
        let mut at = self.end().next_multiple_of(BLOCK_BYTES as u64);
        while at < until {
            let count = (until - at).min((BUFFER_BYTES - BLOCK_BYTES) as u64) as usize;
            let zeroes = &mut self.buffer()[BLOCK_BYTES..][..count.next_multiple_of(BLOCK_BYTES)];
            zeroes.fill(0);
            write_blocks(file, zeroes, at)?;
            at += zeroes.len() as u64;
        }
        Ok(())
    }
}

/// Continues through the page cache if the device needs a larger alignment, or if a short write has
/// left an unaligned rest.
fn write_blocks(file: &File, blocks: &[u8], at: u64) -> io::Result<()> {
    match file.write_all_at(blocks, at) {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
            set_direct(file, false)?;
            file.write_all_at(blocks, at)
        }
        written => written,
    }
}

/// Whether a write into reserved space needs no further space. On a copy-on-write file system a
/// deferred append could find the disk full, when it is too late to refuse it.
#[cfg(target_os = "linux")]
fn overwrites_in_place(file: &File) -> bool {
    const EXT4: u32 = 0xef53;
    const XFS: u32 = 0x5846_5342;
    rustix::fs::fstatfs(file).is_ok_and(|it| [EXT4, XFS].contains(&(it.f_type as u32)))
}

#[cfg(not(target_os = "linux"))]
fn overwrites_in_place(_: &File) -> bool {
    false
}

#[cfg(target_os = "linux")]
pub(super) fn set_direct(file: &File, is_direct: bool) -> io::Result<()> {
    use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
    let mut flags = fcntl_getfl(file)?;
    flags.set(OFlags::DIRECT, is_direct);
    Ok(fcntl_setfl(file, flags)?)
}

#[cfg(not(target_os = "linux"))]
pub(super) fn set_direct(_: &File, _: bool) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
