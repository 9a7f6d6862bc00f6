//! Blob files, in fjall's format. They hold large values, to which the tables refer.
//!
//! ```text
//! section data   for each value, in key order: "BLOB" | checksum 16 | 0 8 | key length 2
//!                | value length 4 | the same 4 | key | value
//! section meta   "META" | a block of named properties
//! reference      offset | file number | value length | the same     (variable-length integers)
//!                | the first 48 bytes of the value
//! ```
//!
//! The checksum covers the key and the value. Releases up to 0.6.0 end a reference before those
//! [first bytes](super::heads), and ignore them.

use std::fs::File;
use std::io::{BufWriter, Read, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use lsm_tree::coding::Encode;
use lsm_tree::table::block::BlockType;
use lsm_tree::table::{Block, DataBlock};
use lsm_tree::{CompressionType, DescriptorTable, InternalValue, SeqNo, Slice, ValueType};
use mds_types::planted;
use xxhash_rust::xxh3::{Xxh3Default, xxh3_128};

use super::data_file::descriptor_key;
use super::hashes::hash_to_end;
use super::lookup::{Wait, put_varint, read_at, take_varint};
use super::version_file::ValueCount;
use crate::engine::{EngineError, HEAD_BYTES, Head};

pub(super) const BLOB_HEADER_BYTES: usize = 4 + 16 + 8 + 2 + 4 + 4;

/// The integers of a reference.
const NUMBERS: usize = 4;

/// The place of a value in a blob file.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct BlobRef {
    pub(super) file: u64,
    offset: u64,
    pub(super) bytes: u32,
}

impl BlobRef {
    /// The reference that a table's entry has in place of its value, if it has one.
    pub(super) fn of(entry: &InternalValue) -> Result<Option<BlobRef>, EngineError> {
        if entry.key.value_type != ValueType::Indirection {
            return Ok(None);
        }
        let malformed = || EngineError::Corrupt("a reference to a value is malformed".to_owned());
        BlobRef::decode(&entry.value)
            .map(Some)
            .ok_or_else(malformed)
    }

    fn decode(mut bytes: &[u8]) -> Option<BlobRef> {
        Some(BlobRef {
            offset: take_varint(&mut bytes)?,
            file: take_varint(&mut bytes)?,
            bytes: take_varint(&mut bytes)?.try_into().ok()?,
        })
    }

    /// The first bytes of the value, if an encoded reference has them.
    pub(super) fn head_in(mut encoded: &[u8]) -> Option<&[u8]> {
        for _ in 0..NUMBERS {
            take_varint(&mut encoded)?;
        }
        encoded.get(..HEAD_BYTES)
    }

    /// The head of its value, which begins with these bytes.
    pub(super) fn head(self, bytes: &[u8]) -> Head<'_> {
        let value_bytes = self.bytes as usize;
        Head { bytes, value_bytes }
    }

    pub(super) fn encode(self, value: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        let length = self.bytes.into();
        let numbers: [u64; NUMBERS] = [self.offset, self.file, length, length];
        for number in numbers {
            put_varint(&mut out, number);
        }
        out.extend_from_slice(value.get(..HEAD_BYTES).unwrap_or_default());
        out
    }

    /// The offsets of its header, its key and its value.
    pub(super) fn extent(self, key: &[u8]) -> Range<u64> {
        let length = (BLOB_HEADER_BYTES + key.len()) as u64 + u64::from(self.bytes);
        self.offset..self.offset.saturating_add(length)
    }

    pub(super) fn count(self) -> ValueCount {
        ValueCount {
            values: 1,
            bytes: self.bytes.into(),
        }
    }
}

/// A finished blob file.
pub(super) struct BlobFile {
    pub(super) number: u64,
    pub(super) path: PathBuf,
    pub(super) checksum: u128,
    /// The length of the file.
    pub(super) bytes: u64,
    pub(super) content: ValueCount,
    descriptors: Arc<DescriptorTable>,
}

impl BlobFile {
    pub(super) fn open(
        path: PathBuf,
        number: u64,
        checksum: u128,
        descriptors: Arc<DescriptorTable>,
    ) -> Result<BlobFile, EngineError> {
        let archive = sfa::Reader::new(&path)?;
        let section = archive.toc().section(b"meta").ok_or_else(wrong_metadata)?;
        let content = read_metadata(&mut section.buf_reader(&path)?, number)?;
        let bytes = path.metadata()?.len();
        Ok(BlobFile {
            number,
            path,
            checksum,
            bytes,
            content,
            descriptors,
        })
    }

    /// Reads the value of a key, and verifies it.
    pub(super) fn read(
        &self,
        key: &[u8],
        place: BlobRef,
        wait: Wait,
    ) -> Result<Bytes, EngineError> {
        let file = self.descriptor(wait)?;
        let mut header = [0; BLOB_HEADER_BYTES];
        let length = key.len() + place.bytes as usize;
        let pair = read_at(&file, place.offset, &mut header, length, wait)?;
        self.verified(&header, pair, key, place)
    }

    /// As [`BlobFile::read`], from content that begins at the value's place.
    pub(super) fn read_from(
        &self,
        content: &mut impl Read,
        key: &[u8],
        place: BlobRef,
    ) -> Result<Bytes, EngineError> {
        let mut header = [0; BLOB_HEADER_BYTES];
        content.read_exact(&mut header)?;
        let pair = Slice::from_reader(content, key.len() + place.bytes as usize)?;
        self.verified(&header, pair, key, place)
    }

    /// The value in a `pair` of a key and a value.
    fn verified(
        &self,
        header: &[u8; BLOB_HEADER_BYTES],
        pair: Slice,
        key: &[u8],
        place: BlobRef,
    ) -> Result<Bytes, EngineError> {
        let checksum = Header::decode(header).map(|header| header.checksum);
        if checksum != Some(xxh3_128(&pair)) || !pair.starts_with(key) {
            return Err(self.damaged_at(place.offset));
        }
        Ok(Bytes::from_owner(pair).slice(key.len()..))
    }

    fn descriptor(&self, wait: Wait) -> std::io::Result<Arc<File>> {
        let key = descriptor_key(self.number);
        if let Some(file) = self.descriptors.access_for_blob_file(&key) {
            return Ok(file);
        }
        if wait != Wait::Yes {
            return Err(std::io::ErrorKind::WouldBlock.into());
        }
        let file = Arc::new(File::open(&self.path)?);
        self.descriptors
            .insert_for_blob_file(key, Arc::clone(&file));
        Ok(file)
    }

    /// Verifies one value after the other in `content`, and yields its key and its place.
    pub(super) fn walk(
        &self,
        mut content: impl Read,
    ) -> impl Iterator<Item = Result<(Slice, BlobRef), EngineError>> {
        let mut next_offset = 0;
        (0..self.content.values).map(move |_| {
            let offset = next_offset;
            let mut header = [0; BLOB_HEADER_BYTES];
            content.read_exact(&mut header)?;
            let header = Header::decode(&header).ok_or_else(|| self.damaged_at(offset))?;
            let key = Slice::from_reader(&mut content, header.key_bytes.into())?;
            let bytes = header.value_bytes;
            let value = content.by_ref().take(bytes.into());
            if hash_to_end(Read::chain(&key[..], value))? != header.checksum {
                return Err(self.damaged_at(offset));
            }
            next_offset += (BLOB_HEADER_BYTES + key.len()) as u64 + u64::from(bytes);
            Ok((
                key,
                BlobRef {
                    file: self.number,
                    offset,
                    bytes,
                },
            ))
        })
    }

    fn damaged_at(&self, offset: u64) -> EngineError {
        let number = self.number;
        EngineError::Corrupt(format!(
            "the value at byte {offset} of blob file {number} fails its checksum"
        ))
    }
}

struct Header {
    checksum: u128,
    key_bytes: u16,
    value_bytes: u32,
}

impl Header {
    fn decode(bytes: &[u8; BLOB_HEADER_BYTES]) -> Option<Header> {
        let mut fields = bytes.strip_prefix(b"BLOB")?;
        let checksum = fields.get_u128_le();
        let _sequence_number = fields.get_u64_le();
        let key_bytes = fields.get_u16_le();
        let _uncompressed_bytes = fields.get_u32_le();
        let value_bytes = fields.get_u32_le();
        Some(Header {
            checksum,
            key_bytes,
            value_bytes,
        })
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = b"BLOB".to_vec();
        out.put_u128_le(self.checksum);
        out.put_u64_le(0);
        out.put_u16_le(self.key_bytes);
        out.put_u32_le(self.value_bytes);
        out.put_u32_le(self.value_bytes);
        out
    }
}

/// Reads the metadata, which has to be that of the file with this number.
pub(super) fn read_metadata(
    reader: &mut impl Read,
    number: u64,
) -> Result<ValueCount, EngineError> {
    let mut magic = [0; 4];
    reader.read_exact(&mut magic)?;
    let block = Block::from_reader(reader, CompressionType::None)?;
    if &magic != b"META" || block.header.block_type != BlockType::Meta {
        return Err(wrong_metadata());
    }
    let block = DataBlock::new(block);
    let property = |name: &str| {
        let entry = block.point_read(name.as_bytes(), SeqNo::MAX);
        let value = entry.and_then(|entry| (&entry.value[..]).try_get_u64_le().ok());
        value.ok_or_else(wrong_metadata)
    };
    if property("id")? != number {
        return Err(wrong_metadata());
    }
    Ok(ValueCount {
        values: property("item_count")?,
        bytes: property("uncompressed_size")?,
    })
}

fn wrong_metadata() -> EngineError {
    EngineError::Corrupt("its metadata is wrong".to_owned())
}

/// A blob file that is being written.
pub(super) struct BlobWriter {
    archive: sfa::Writer<BufWriter<File>>,
    pub(super) number: u64,
    /// The bytes written so far.
    pub(super) bytes: u64,
    content: ValueCount,
    first_key: Slice,
    last_key: Slice,
}

impl BlobWriter {
    pub(super) fn create(path: &Path, number: u64) -> Result<BlobWriter, EngineError> {
        let mut archive = sfa::Writer::from_writer(BufWriter::new(File::create_new(path)?));
        archive.start("data")?;
        Ok(BlobWriter {
            archive,
            number,
            bytes: 0,
            content: ValueCount::default(),
            first_key: Slice::empty(),
            last_key: Slice::empty(),
        })
    }

    /// The key and the value are within their [limits](super::limits).
    pub(super) fn write(&mut self, key: &Slice, value: &[u8]) -> Result<BlobRef, EngineError> {
        let mut hasher = Xxh3Default::new();
        hasher.update(key);
        hasher.update(value);
        let header = Header {
            checksum: hasher.digest128(),
            key_bytes: key.len() as u16,
            value_bytes: value.len() as u32,
        };
        let place = BlobRef {
            file: self.number,
            offset: self.bytes,
            bytes: header.value_bytes,
        };
        for part in [&header.encode()[..], key, value] {
            self.archive.write_all(part)?;
            self.bytes += part.len() as u64;
        }
        if self.content.values == 0 {
            self.first_key = key.clone();
        }
        self.last_key = key.clone();
        self.content += place.count();
        Ok(place)
    }

    /// Makes the content durable, but not the file's name.
    pub(super) fn finish(mut self) -> Result<(), EngineError> {
        // In the order of their names. fjall requires the time of creation, and does not use it.
        let properties: [(&str, &[u8]); 10] = [
            ("blob_file_version", &[3]),
            ("checksum_type", &[0]),
            ("compression", &CompressionType::None.encode_into_vec()),
            ("created_at", &[0; 16]),
            ("file_size", &self.content.bytes.to_le_bytes()),
            ("id", &self.number.to_le_bytes()),
            ("item_count", &self.content.values.to_le_bytes()),
            ("key#max", &self.last_key),
            ("key#min", &self.first_key),
            ("uncompressed_size", &self.content.bytes.to_le_bytes()),
        ];
        let entries = properties
            .map(|(name, value)| InternalValue::from_components(name, value, 0, ValueType::Value));
        let restart_interval = 1;
        let hash_index_ratio = 0.0;
        let block = DataBlock::encode_into_vec(&entries, restart_interval, hash_index_ratio)?;
        self.archive.start("meta")?;
        self.archive.write_all(b"META")?;
        Block::write_into(
            &mut self.archive,
            &block,
            BlockType::Meta,
            CompressionType::None,
        )?;
        let file = self.archive.into_inner()?;
        planted!(BlobFileNotSynced => return Ok(()));
        Ok(file.get_ref().sync_all()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reference_names_its_file() {
        let encoded = [0x80, 0x80, 0x01, 0x81, 0x02, 0x09, 0x09];
        let place = BlobRef {
            file: 257,
            offset: 1 << 14,
            bytes: 9,
        };
        assert_eq!(BlobRef::decode(&encoded), Some(place));
        assert_eq!(BlobRef::head_in(&encoded), None);
        let head = &[7; HEAD_BYTES][..];
        let with_head = place.encode(&[7; 100]);
        assert_eq!(with_head, [&encoded, head].concat());
        assert_eq!(BlobRef::decode(&with_head), Some(place));
        assert_eq!(BlobRef::head_in(&with_head), Some(head));
        assert_eq!(BlobRef::decode(&[0x80]), None);
        assert_eq!(BlobRef::decode(&[]), None);
    }
}
