//! Hashes a table or blob file, and lists its parts: the data blocks, or the values.
//!
//! A part carries its own checksum, so it is as valid in another file as in its own. Only the list
//! shows that a read would find a foreign part, whatever other damage lies around it.
//!
//! ```text
//! for each part   length without its header 4 | the beginning of its checksum 4
//! ```

use std::io::{self, BufReader, Read};
use std::ops::Range;

use bytes::{Buf, BufMut};
use lsm_tree::file::MAGIC_BYTES;
use xxhash_rust::xxh3::Xxh3Default;

use super::blob::BLOB_HEADER_BYTES;
use super::data_file::DataFile;

const BUFFER_BYTES: usize = 64 * 1024;
const LISTED_PART_BYTES: usize = 8;

pub(super) struct Hashes {
    /// What fjall records as the file's checksum.
    pub(super) whole: u128,
    /// The list of its parts. It may end early if the file is damaged.
    pub(super) parts: Vec<u8>,
    pub(super) length: u64,
}

/// The header of a data block, or of a value in a blob file.
struct Layout {
    magic: &'static [u8],
    bytes: usize,
    listed_checksum: Range<usize>,
    payload_bytes: fn(&[u8]) -> u64,
}

/// `magic 4 | type 1 | checksum 16 | stored length 4 | length 4 | checksum of the header 4`
const BLOCK: Layout = Layout {
    magic: &MAGIC_BYTES,
    bytes: 33,
    listed_checksum: 5..9,
    payload_bytes: |header| (&header[21..]).get_uint_le(4),
};

/// `magic 4 | checksum 16 | sequence number 8 | key length 2 | length 4 | stored length 4`
const VALUE: Layout = Layout {
    magic: b"BLOB",
    bytes: BLOB_HEADER_BYTES,
    listed_checksum: 4..8,
    payload_bytes: |header| (&header[28..]).get_uint_le(2) + (&header[34..]).get_uint_le(4),
};

impl Hashes {
    pub(super) fn longest_part_bytes(&self) -> u32 {
        let parts = self.parts.as_chunks::<LISTED_PART_BYTES>().0.iter();
        parts
            .map(|part| part.as_slice().get_u32_le())
            .max()
            .unwrap_or(0)
    }

    pub(super) fn of(file: &DataFile, content: impl Read) -> io::Result<Hashes> {
        let mut reader = BufReader::with_capacity(BUFFER_BYTES, Hashing::new(content));
        let layout = Layout::of(file);
        let mut header = vec![0; layout.bytes];
        let mut parts = Vec::new();
        for _ in 0..file.part_count() {
            if !layout.read_header(&mut reader, &mut header)? {
                break;
            }
            let payload_bytes = (layout.payload_bytes)(&header);
            parts.put_u32_le(payload_bytes as u32);
            parts.put_slice(&header[layout.listed_checksum.clone()]);
            skip(&mut reader, payload_bytes)?;
        }
        io::copy(&mut reader, &mut io::sink())?;
        let all = reader.into_inner();
        Ok(Hashes {
            whole: all.checksum(),
            parts,
            length: all.length,
        })
    }
}

/// Whether a part with another checksum begins where one of the listed parts was written.
pub(super) fn has_foreign_part(
    file: &DataFile,
    listed: &[u8],
    mut content: impl Read,
) -> io::Result<bool> {
    let layout = Layout::of(file);
    let mut header = vec![0; layout.bytes];
    for part in listed.as_chunks::<LISTED_PART_BYTES>().0 {
        let mut part = part.as_slice();
        let payload_bytes = part.get_u32_le();
        let is_header = layout.read_header(&mut content, &mut header)?;
        if is_header && header[layout.listed_checksum.clone()] != *part {
            return Ok(true);
        }
        skip(&mut content, payload_bytes.into())?;
    }
    Ok(false)
}

impl Layout {
    fn of(file: &DataFile) -> Layout {
        match file {
            DataFile::Table(_) => BLOCK,
            DataFile::Blobs(_) => VALUE,
        }
    }

    /// Returns whether the next bytes begin like a header.
    fn read_header(&self, reader: &mut impl Read, header: &mut [u8]) -> io::Result<bool> {
        match reader.read_exact(header) {
            Ok(()) => Ok(header.starts_with(self.magic)),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
            Err(error) => Err(error),
        }
    }
}

fn skip(reader: impl Read, bytes: u64) -> io::Result<()> {
    io::copy(&mut reader.take(bytes), &mut io::sink()).map(drop)
}

/// The checksum of all that a reader has.
pub(super) fn hash_to_end(reader: impl Read) -> io::Result<u128> {
    let mut all = Hashing::new(reader);
    io::copy(&mut all, &mut io::sink())?;
    Ok(all.checksum())
}

/// As [`hash_to_end`], in fewer system calls.
pub(super) fn hash_file(file: std::fs::File) -> io::Result<u128> {
    hash_to_end(BufReader::with_capacity(BUFFER_BYTES, file))
}

/// Hashes and counts what is read through it.
pub(super) struct Hashing<R> {
    reader: R,
    hasher: Xxh3Default,
    length: u64,
}

impl<R> Hashing<R> {
    pub(super) fn new(reader: R) -> Hashing<R> {
        Hashing {
            reader,
            hasher: Xxh3Default::new(),
            length: 0,
        }
    }

    pub(super) fn checksum(&self) -> u128 {
        self.hasher.digest128()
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
