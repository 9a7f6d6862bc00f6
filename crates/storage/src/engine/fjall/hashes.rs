//! Hashes a table or blob file in one pass: all of it, and the checksums in its headers.
//!
//! The second hash tells two kinds of damage apart. A flipped bit in a block leaves it as it was.
//! Valid blocks from another file change it, even beside a torn block that would explain the first.

use std::io::{self, BufReader, Read};
use std::ops::Range;

use bytes::Buf;
use lsm_tree::file::MAGIC_BYTES;
use xxhash_rust::xxh3::Xxh3Default;

use super::checksums::DataFile;
use super::lookup::BLOB_HEADER_BYTES;

const BUFFER_BYTES: usize = 64 * 1024;

pub(super) struct Hashes {
    /// What fjall records as the file's checksum.
    pub(super) whole: u128,
    /// `None` if a header is destroyed, so that the later ones cannot be found.
    pub(super) headers: Option<u64>,
    pub(super) length: u64,
}

/// The header of a data block, or of a value in a blob file.
struct Layout {
    magic: &'static [u8],
    bytes: usize,
    checksum: Range<usize>,
    payload_bytes: fn(&[u8]) -> u64,
}

/// `magic 4 | type 1 | checksum 16 | stored length 4 | length 4 | checksum of the header 4`
const BLOCK: Layout = Layout {
    magic: &MAGIC_BYTES,
    bytes: 33,
    checksum: 5..21,
    payload_bytes: |header| (&header[21..]).get_uint_le(4),
};

/// `magic 4 | checksum 16 | sequence number 8 | key length 2 | length 4 | stored length 4`
const VALUE: Layout = Layout {
    magic: b"BLOB",
    bytes: BLOB_HEADER_BYTES,
    checksum: 4..20,
    payload_bytes: |header| (&header[28..]).get_uint_le(2) + (&header[34..]).get_uint_le(4),
};

impl Hashes {
    pub(super) fn of(file: &DataFile<'_>, content: impl Read) -> io::Result<Hashes> {
        let mut reader = BufReader::with_capacity(BUFFER_BYTES, Hashing::new(content));
        let headers = match file {
            DataFile::Table(table) => BLOCK.hash(table.metadata.data_block_count, &mut reader)?,
            DataFile::Blobs(blobs) => VALUE.hash(blobs.len(), &mut reader)?,
        };
        io::copy(&mut reader, &mut io::sink())?;
        let all = reader.into_inner();
        Ok(Hashes {
            whole: all.hasher.digest128(),
            headers,
            length: all.length,
        })
    }
}

impl Layout {
    fn hash(&self, count: u64, reader: &mut impl Read) -> io::Result<Option<u64>> {
        let mut hasher = Xxh3Default::new();
        let mut header = vec![0; self.bytes];
        for _ in 0..count {
            match reader.read_exact(&mut header) {
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
                read => read?,
            }
            if !header.starts_with(self.magic) {
                return Ok(None);
            }
            hasher.update(&header[self.checksum.clone()]);
            let mut payload = reader.by_ref().take((self.payload_bytes)(&header));
            io::copy(&mut payload, &mut io::sink())?;
        }
        Ok(Some(hasher.digest()))
    }
}

/// The checksum of all that a reader has.
pub(super) fn hash_to_end(reader: impl Read) -> io::Result<u128> {
    let mut all = Hashing::new(reader);
    io::copy(&mut all, &mut io::sink())?;
    Ok(all.hasher.digest128())
}

/// Hashes and counts what is read through it.
struct Hashing<R> {
    reader: R,
    hasher: Xxh3Default,
    length: u64,
}

impl<R> Hashing<R> {
    fn new(reader: R) -> Hashing<R> {
        Hashing {
            reader,
            hasher: Xxh3Default::new(),
            length: 0,
        }
    }
}

impl<R: Read> Read for Hashing<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.reader.read(buffer)?;
        self.hasher.update(&buffer[..count]);
        self.length += count as u64;
        Ok(count)
    }
}
