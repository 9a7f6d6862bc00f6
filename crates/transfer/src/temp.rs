//! Temporary files, for work on a collection that exceeds memory.
//!
//! ```text
//! block   length of the rest 4 | length of the content 4 | xxh3 of the rest 8 | content in LZ4
//! ```
//!
//! **Invariant**: a block that comes back changed is an error.

use std::io::{self, Cursor, SeekFrom};

use bytes::{Buf, BufMut, Bytes};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::{Error, Result, Storage};

const HEADER_BYTES: usize = 4 + 4 + 8;

/// Where the caller keeps what exceeds memory. No result depends on it.
#[expect(clippy::missing_errors_doc, reason = "errors are the implementer's")]
pub trait TempSpace {
    /// An empty file that is gone when it is dropped, or when the process is killed.
    fn create_file(&self) -> io::Result<Box<dyn Storage>>;

    /// Where the files are, for messages.
    fn place(&self) -> String;

    /// The memory that one piece of work fills before it needs a file.
    fn memory_bytes(&self) -> usize {
        16 * 1024 * 1024
    }
}

/// Stand-ins for the files, for clusters in memory.
pub struct MemorySpace {
    /// See [`TempSpace::memory_bytes`].
    pub memory_bytes: usize,
}

impl TempSpace for MemorySpace {
    fn create_file(&self) -> io::Result<Box<dyn Storage>> {
        Ok(Box::new(Cursor::new(Vec::new())))
    }

    fn place(&self) -> String {
        "memory".to_owned()
    }

    fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }
}

/// A sequence of compressed blocks. The first ones may be in memory, and the others are in a file.
pub struct Spill<'a> {
    space: &'a dyn TempSpace,
    head: Vec<u8>,
    head_bytes_max: usize,
    file: Option<Box<dyn Storage>>,
    end: u64,
}

impl<'a> Spill<'a> {
    /// It keeps up to so many bytes in memory.
    pub fn new(space: &'a dyn TempSpace, head_bytes_max: usize) -> Spill<'a> {
        Spill {
            space,
            head: Vec::new(),
            head_bytes_max,
            file: None,
            end: 0,
        }
    }

    /// The offset of the next block.
    pub fn end(&self) -> u64 {
        self.end
    }

    /// Adds a block, and returns its offset.
    ///
    /// # Errors
    /// The file cannot be written. The earlier blocks can still be read.
    pub fn append(&mut self, content: &[u8]) -> Result<u64> {
        let offset = self.end;
        self.write(content).map_err(|error| self.failed(&error))?;
        Ok(offset)
    }

    /// The content of the block at an offset, and the offset of the next one.
    ///
    /// # Errors
    /// The file cannot be read, or is damaged.
    pub fn read(&mut self, offset: u64) -> Result<(Bytes, u64)> {
        self.read_block(offset).map_err(|error| self.failed(&error))
    }

    /// The error for a block that does not have what was written.
    pub fn damage(&self) -> Error {
        self.failed(&damaged())
    }

    fn failed(&self, error: &io::Error) -> Error {
        let place = self.space.place();
        Error::Unavailable(format!("a temporary file in {place}: {error}"))
    }

    fn write(&mut self, content: &[u8]) -> io::Result<()> {
        let compressed = lz4_flex::block::compress(content);
        let length_of = |bytes: &[u8]| u32::try_from(bytes.len()).map_err(io::Error::other);
        let mut block = Vec::with_capacity(HEADER_BYTES + compressed.len());
        block.put_u32(length_of(&compressed)?);
        block.put_u32(length_of(content)?);
        block.put_u64(checksum(&block, &compressed));
        block.put_slice(&compressed);
        let position = self.end - self.head.len() as u64;
        match &mut self.file {
            None if self.head.len() + block.len() <= self.head_bytes_max => {
                self.head.extend(&block)
            }
            Some(file) => write_at(file, position, &block)?,
            none => write_at(none.insert(self.space.create_file()?), position, &block)?,
        }
        self.end += block.len() as u64;
        Ok(())
    }

    fn read_block(&mut self, offset: u64) -> io::Result<(Bytes, u64)> {
        let header = self.bytes_at(offset, HEADER_BYTES)?;
        let lengths = &header[..8];
        let mut fields = &header[..];
        let stored_bytes = fields.get_u32();
        let content_bytes = fields.get_u32();
        let start = offset + HEADER_BYTES as u64;
        let compressed = self.bytes_at(start, stored_bytes as usize)?;
        if fields.get_u64() != checksum(lengths, &compressed) {
            return Err(damaged());
        }
        let content = lz4_flex::block::decompress(&compressed, content_bytes as usize);
        let next = start + u64::from(stored_bytes);
        Ok((content.map_err(|_| damaged())?.into(), next))
    }

    fn bytes_at(&mut self, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        if offset.saturating_add(length as u64) > self.end {
            return Err(damaged());
        }
        let Some(position) = offset.checked_sub(self.head.len() as u64) else {
            let bytes = self.head[offset as usize..].get(..length);
            return bytes.map(Vec::from).ok_or_else(damaged);
        };
        let file = self.file.as_mut().ok_or_else(damaged)?;
        let mut bytes = vec![0; length];
        file.seek(SeekFrom::Start(position))?;
        file.read_exact(&mut bytes)?;
        Ok(bytes)
    }
}

fn write_at(file: &mut Box<dyn Storage>, position: u64, bytes: &[u8]) -> io::Result<()> {
    file.seek(SeekFrom::Start(position))?;
    file.write_all(bytes)
}

fn checksum(lengths: &[u8], compressed: &[u8]) -> u64 {
    xxh3_64_with_seed(compressed, xxh3_64(lengths))
}

fn damaged() -> io::Error {
    io::Error::other("it does not have what was written")
}

#[cfg(test)]
mod tests {
    use super::*;

    const SPACE: MemorySpace = MemorySpace { memory_bytes: 0 };

    #[test]
    fn blocks_come_back_from_memory_and_from_the_file() {
        let mut spill = Spill::new(&SPACE, 100);
        let contents = Vec::from_iter((0..20).map(|length| Vec::from_iter(0..3 * length)));
        for content in &contents {
            spill.append(content).unwrap();
        }
        assert!(!spill.head.is_empty() && spill.file.is_some());
        let mut offset = 0;
        for content in contents {
            let (read, next) = spill.read(offset).unwrap();
            assert_eq!(read, content);
            offset = next;
        }
        assert_eq!(offset, spill.end());
    }

    #[test]
    fn any_changed_byte_is_an_error() {
        let mut spill = Spill::new(&SPACE, 100);
        spill.append(b"some content").unwrap();
        for at in 0..spill.head.len() {
            spill.head[at] ^= 1;
            assert_eq!(spill.read(0), Err(spill.damage()), "{at}");
            spill.head[at] ^= 1;
        }
    }
}
