//! The bytes of a run file; see the format in [`super`].

use std::io;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use mds_disk::DiskFile;
use mds_disk::frame::{
    FILE_HEADER_BYTES, FRAME_HEADER_BYTES, FileHeader, FileKind, Frame, FrameEncoder,
    declared_length, frame_at,
};
use mds_types::limits::KEY_BYTES_MAX;
use mds_types::prefetch::prefetch;
use mds_types::{Digest, Epoch, Hlc, Kind, NodeId, PartitionId, Version};

use crate::error::StoreError;
use crate::prefetch::GROUP_KEYS;
use crate::row::{IndexRow, Place, RowPosition};

/// A ROWS frame is closed when it reaches this many bytes. It then exceeds them by less than a row.
/// A merge holds one block of each file in memory.
pub(super) const BLOCK_BYTES: usize = 4000;

/// Frames are handed to the disk in pieces of about this many bytes.
const WRITE_BYTES: usize = 1024 * 1024;

const META: u8 = 1;
const ROWS: u8 = 2;
const FOOTER: u8 = 3;
const TRAILER: u8 = 4;

const META_BYTES: usize = 8 + 2 + 2 + 1;
const ROW_HEADER_BYTES: usize = 2 + 2 + 1 + 8 + 8 + 16 + 2;
const BLOCK_ENTRY_BYTES: usize = 2 + 2 + 8 + 4;
const TRAILER_FRAME_BYTES: usize = FRAME_HEADER_BYTES + 8;
const HEAD_BYTES: usize = FILE_HEADER_BYTES + FRAME_HEADER_BYTES + META_BYTES;

/// What a run file says of itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Meta {
    pub(super) epoch: Epoch,
    pub(super) partition_count: u16,
    pub(super) bucket_count: u16,
    pub(super) commits: bool,
}

/// Where a frame lies in its file.
#[derive(Clone, Copy, Debug)]
pub(super) struct Extent {
    offset: u64,
    len: usize,
}

/// Where a ROWS frame lies, and with which place it begins.
#[derive(Clone, Copy, Debug)]
struct BlockEntry {
    first: Place,
    extent: Extent,
}

/// The list of a file's blocks.
pub(super) struct Footer {
    /// It follows the last block.
    pub(super) offset: u64,
    blocks: Vec<BlockEntry>,
}

/// A ROWS frame that has been read.
pub(super) struct Block {
    pub(super) extent: Extent,
    pub(super) rows: Bytes,
    pub(super) next: Option<Extent>,
}

impl Block {
    /// The bytes of its rows before a position.
    pub(super) fn bytes_before(&self, position: &RowPosition) -> usize {
        let mut rest = self.rows.clone();
        let mut before = 0;
        while take_row(&mut rest).is_some_and(|row| row.order() < position.order()) {
            before = self.rows.len() - rest.len();
        }
        before
    }
}

/// Writes a run file's content, rows sorted, and returns its length in bytes. Calls `step` after
/// each block.
pub(super) fn write(
    file: &mut dyn DiskFile,
    segment: u64,
    seed: u64,
    meta: &Meta,
    rows: &[IndexRow],
    block_bytes: usize,
    step: &dyn Fn(),
) -> io::Result<u64> {
    // The same segment gives runs for several epochs: the seed keeps their salts apart.
    let seed = seed ^ meta.epoch.0.rotate_left(32);
    let header = FileHeader::new(FileKind::EpochRun, segment, seed);
    file.append(&header.encode())?;
    let mut offset = FILE_HEADER_BYTES as u64;
    let mut encoder = FrameEncoder::new(header.salt);
    let mut blocks = Vec::new();
    push(&mut encoder, META, |out| {
        out.put_u64_le(meta.epoch.0);
        out.put_u16_le(meta.partition_count);
        out.put_u16_le(meta.bucket_count);
        out.put_u8(u8::from(meta.commits));
    })?;
    let mut rest = rows;
    while let Some(first) = rest.first() {
        let start = encoder.bytes().len();
        let mut count = 0;
        push(&mut encoder, ROWS, |out| {
            let begin = out.len();
            for row in rest {
                if out.len() - begin >= block_bytes {
                    break;
                }
                if let Some(later) = rest.get(count + GROUP_KEYS) {
                    prefetch(&later.key[..]);
                }
                put_row(row, out);
                count += 1;
            }
        })?;
        rest = &rest[count..];
        blocks.push(BlockEntry {
            first: first.place(),
            extent: Extent {
                offset: offset + start as u64,
                len: encoder.bytes().len() - start,
            },
        });
        if encoder.bytes().len() >= WRITE_BYTES {
            offset += hand_over(file, &mut encoder)?;
            // Piece by piece, so that the log's syncs never wait behind all of it.
            file.sync()?;
        }
        step();
    }
    let footer = offset + encoder.bytes().len() as u64;
    push(&mut encoder, FOOTER, |out| {
        out.put_u64_le(rows.len() as u64);
        for block in &blocks {
            out.put_u16_le(block.first.0.0);
            out.put_u16_le(block.first.1);
            out.put_u64_le(block.extent.offset);
            out.put_u32_le(block.extent.len as u32);
        }
    })?;
    push(&mut encoder, TRAILER, |out| out.put_u64_le(footer))?;
    Ok(offset + hand_over(file, &mut encoder)?)
}

fn push(encoder: &mut FrameEncoder, kind: u8, fill: impl FnOnce(&mut BytesMut)) -> io::Result<()> {
    encoder.push_with(kind, fill).map_err(io::Error::other)?;
    Ok(())
}

fn hand_over(file: &mut dyn DiskFile, encoder: &mut FrameEncoder) -> io::Result<u64> {
    file.append(encoder.bytes())?;
    let count = encoder.bytes().len() as u64;
    encoder.clear();
    Ok(count)
}

fn put_row(row: &IndexRow, out: &mut BytesMut) {
    out.put_u16_le(row.partition.0);
    out.put_u16_le(row.bucket);
    out.put_u8(row.kind as u8);
    out.put_u64_le(row.version.hlc.0);
    out.put_u64_le(row.version.node.0);
    out.put_u128_le(row.digest.0);
    // KEY_BYTES_MAX is below 64 Ki, and the store checks it before the first byte.
    out.put_u16_le(row.key.len() as u16);
    out.put_slice(&row.key);
}

/// The length of the row at the front, if it is whole.
pub(super) fn row_len(bytes: &[u8]) -> Option<usize> {
    let mut key_len = bytes.get(ROW_HEADER_BYTES - 2..ROW_HEADER_BYTES)?;
    let len = ROW_HEADER_BYTES + usize::from(key_len.get_u16_le());
    (len <= bytes.len()).then_some(len)
}

/// Takes a row off the front, or `None` for bytes that no [`put_row`] wrote.
pub(super) fn take_row(bytes: &mut Bytes) -> Option<IndexRow> {
    if bytes.len() < ROW_HEADER_BYTES {
        return None;
    }
    let partition = PartitionId(bytes.get_u16_le());
    let bucket = bytes.get_u16_le();
    let kind = Kind::try_from(bytes.get_u8()).ok()?;
    let version = Version {
        hlc: Hlc(bytes.get_u64_le()),
        node: NodeId(bytes.get_u64_le()),
    };
    let digest = Digest(bytes.get_u128_le());
    let key_len = usize::from(bytes.get_u16_le());
    if key_len == 0 || key_len > KEY_BYTES_MAX || key_len > bytes.len() {
        return None;
    }
    Some(IndexRow {
        partition,
        bucket,
        key: bytes.split_to(key_len),
        version,
        digest,
        kind,
    })
}

/// An open run file whose header has been read before.
pub(super) struct Frames {
    pub(super) path: String,
    pub(super) file: Box<dyn DiskFile>,
    pub(super) len: u64,
    pub(super) salt: u64,
}

impl Frames {
    /// Reads a block, and the header of the frame behind it. So a cursor needs no footer.
    pub(super) fn block(&self, extent: Extent, rows_end: u64) -> Result<Block, StoreError> {
        let (rows, next_header) = self.read(extent, ROWS)?;
        let offset = extent.offset + extent.len as u64;
        let mut next = None;
        if offset < rows_end {
            let payload_len = declared_length(&next_header, self.salt)
                .ok_or_else(|| self.damaged(offset, "a frame is damaged"))?;
            let len = FRAME_HEADER_BYTES + payload_len;
            next = Some(Extent { offset, len });
        }
        Ok(Block { extent, rows, next })
    }

    /// The payload of the frame that fills exactly this extent, and the header of the next one.
    fn read(&self, Extent { offset, len }: Extent, kind: u8) -> Result<(Bytes, Bytes), StoreError> {
        if offset
            .checked_add(len as u64)
            .is_none_or(|end| end > self.len)
        {
            return Err(self.damaged(offset, "a frame extends past the end of the file"));
        }
        let bytes = read_at(&*self.file, &self.path, offset, len + FRAME_HEADER_BYTES)?;
        let frame = frame_at(&bytes, 0, self.salt);
        if frame.is_none_or(|frame| frame.kind != kind || frame.end() != len) {
            return Err(self.damaged(offset, "a frame is damaged"));
        }
        let bytes = Bytes::from(bytes);
        Ok((bytes.slice(FRAME_HEADER_BYTES..len), bytes.slice(len..)))
    }

    fn damaged(&self, offset: u64, what: &str) -> StoreError {
        StoreError::corrupt(&self.path, offset as usize, what)
    }
}

/// An open run file.
pub(super) struct RunReader {
    frames: Frames,
    segment: u64,
    meta: Meta,
}

impl RunReader {
    /// Opens a run file and reads how it introduces itself.
    pub(super) fn open(path: String, file: Box<dyn DiskFile>) -> Result<RunReader, StoreError> {
        let len = file
            .len()
            .map_err(|error| StoreError::io(format!("read {path}"), error))?;
        let head = read_at(&*file, &path, 0, HEAD_BYTES)?;
        let header = FileHeader::decode(&head, FileKind::EpochRun)
            .map_err(|error| StoreError::header(&path, error))?;
        let meta = frame_at(&head, FILE_HEADER_BYTES, header.salt).and_then(decode_meta);
        match meta {
            Some(meta) => Ok(RunReader {
                frames: Frames {
                    path,
                    file,
                    len,
                    salt: header.salt,
                },
                segment: header.id,
                meta,
            }),
            None => {
                let what = "the first frame is damaged";
                Err(StoreError::corrupt(path, FILE_HEADER_BYTES, what))
            }
        }
    }

    pub(super) fn segment(&self) -> u64 {
        self.segment
    }

    pub(super) fn meta(&self) -> &Meta {
        &self.meta
    }

    pub(super) fn len(&self) -> u64 {
        self.frames.len
    }

    pub(super) fn salt(&self) -> u64 {
        self.frames.salt
    }

    /// The last block that begins before a position, or else the first block, if there is one.
    pub(super) fn block_before(
        &self,
        footer: &Footer,
        position: &RowPosition,
    ) -> Result<Option<Block>, StoreError> {
        let (place, key) = position.order();
        let blocks = &footer.blocks;
        let read = |entry: &BlockEntry| self.frames.block(entry.extent, footer.offset);
        // The footer has no keys. Within a bucket, the binary search reads the blocks.
        let mut low = blocks.partition_point(|block| block.first < place);
        let mut high = blocks.partition_point(|block| block.first <= place);
        while low < high && !key.is_empty() {
            let middle = low.midpoint(high);
            match read(&blocks[middle])?.bytes_before(position) {
                0 => high = middle,
                _ => low = middle + 1,
            }
        }
        blocks.get(low.saturating_sub(1)).map(read).transpose()
    }

    pub(super) fn footer(&self) -> Result<Footer, StoreError> {
        let frames = &self.frames;
        let trailer_at = frames
            .len
            .checked_sub(TRAILER_FRAME_BYTES as u64)
            .ok_or_else(|| frames.damaged(frames.len, "the file is truncated"))?;
        let trailer = Extent {
            offset: trailer_at,
            len: TRAILER_FRAME_BYTES,
        };
        let (mut trailer, _) = frames.read(trailer, TRAILER)?;
        let offset = trailer.get_u64_le();
        let len = trailer_at.checked_sub(offset).ok_or_else(|| {
            frames.damaged(trailer_at, "the footer offset is past the end of the file")
        })? as usize;
        let (footer, _) = frames.read(Extent { offset, len }, FOOTER)?;
        // The number of rows comes first.
        let entries = footer
            .get(8..)
            .filter(|entries| entries.len() % BLOCK_ENTRY_BYTES == 0)
            .ok_or_else(|| frames.damaged(offset, "the footer is malformed"))?;
        let decode = |mut entry: &[u8]| BlockEntry {
            first: (PartitionId(entry.get_u16_le()), entry.get_u16_le()),
            extent: Extent {
                offset: entry.get_u64_le(),
                len: entry.get_u32_le() as usize,
            },
        };
        let blocks = entries.chunks(BLOCK_ENTRY_BYTES).map(decode).collect();
        Ok(Footer { offset, blocks })
    }
}

fn decode_meta(frame: Frame<'_>) -> Option<Meta> {
    if frame.kind != META || frame.payload.len() != META_BYTES {
        return None;
    }
    let mut payload = frame.payload;
    Some(Meta {
        epoch: Epoch(payload.get_u64_le()),
        partition_count: payload.get_u16_le(),
        bucket_count: payload.get_u16_le(),
        commits: payload.get_u8() != 0,
    })
}

/// Reads `len` bytes, or fewer at the end of the file.
fn read_at(
    file: &dyn DiskFile,
    path: &str,
    offset: u64,
    len: usize,
) -> Result<Vec<u8>, StoreError> {
    let mut bytes = vec![0; len];
    let count = file
        .read_at(offset, &mut bytes)
        .map_err(|error| StoreError::read(path, offset as usize, error))?;
    bytes.truncate(count);
    Ok(bytes)
}
