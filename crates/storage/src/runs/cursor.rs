//! A position in one run file, with the next rows in a small buffer.
//!
//! **Invariants**
//!
//! 1. A cursor only moves forward, and holds no file open between its calls.
//! 2. Its buffer holds at most its share of bytes, or one row. If a block is larger than that, the
//!    cursor reads it again for the rest. Releases before 0.6.0 wrote blocks of 64 KiB.

use std::cmp::Ordering;

use bytes::Bytes;

use super::format::{Block, Extent, row_len, take_row};
use super::{RunInfo, Runs};
use crate::error::StoreError;
use crate::row::{IndexRow, RowPosition};

/// A cursor that skips rows reads so many further blocks before it consults the footer.
const SKIPPED_BLOCKS_MAX: usize = 2;

/// Where the rows behind the buffer begin.
#[derive(Clone, Copy)]
struct Continuation {
    block: Extent,
    /// The bytes of the block's rows that have been buffered before.
    taken_bytes: usize,
}

/// The rows of a file from some row on.
struct FileRows {
    file: RunInfo,
    salt: u64,
    /// The offset of the footer.
    rows_end: u64,
    buffer: Bytes,
    buffer_bytes_max: usize,
    /// The size of the allocation that the buffer is a part of.
    memory_bytes: usize,
    blocks_read: usize,
    continuation: Option<Continuation>,
}

impl FileRows {
    fn next(&mut self, runs: &Runs) -> Result<Option<IndexRow>, StoreError> {
        if self.buffer.is_empty() {
            let Some(continuation) = self.continuation else {
                return Ok(None);
            };
            let frames = runs.frames_of(&self.file, self.salt)?;
            let block = frames.block(continuation.block, self.rows_end)?;
            self.fill(&block, continuation.taken_bytes);
        }
        match take_row(&mut self.buffer) {
            Some(row) => Ok(Some(row)),
            None => Err(self.file.damaged("a row is malformed")),
        }
    }

    fn fill(&mut self, block: &Block, taken_bytes: usize) {
        let rest = block.rows.get(taken_bytes..).unwrap_or_default();
        let mut length = rest.len();
        if length > self.buffer_bytes_max {
            length = 0;
            while let Some(row_bytes) = row_len(&rest[length..])
                && (length == 0 || length + row_bytes <= self.buffer_bytes_max)
            {
                length += row_bytes;
            }
        }
        self.buffer = if length == block.rows.len() {
            block.rows.clone()
        } else {
            Bytes::copy_from_slice(&rest[..length])
        };
        self.memory_bytes = length;
        self.blocks_read += 1;
        self.continuation = if length < rest.len() {
            Some(Continuation {
                block: block.extent,
                taken_bytes: taken_bytes + length,
            })
        } else {
            block.next.map(|block| Continuation {
                block,
                taken_bytes: 0,
            })
        };
    }
}

/// A run file that has a further row. In a heap, the cursor with the first row is on top, and of
/// equal keys the one with the greatest version.
pub(super) struct FileCursor {
    pub(super) row: IndexRow,
    rest: FileRows,
}

impl FileCursor {
    /// A cursor at the first row from a position on, if the file has one.
    pub(super) fn seek(
        runs: &Runs,
        file: RunInfo,
        position: &RowPosition,
        buffer_bytes_max: usize,
    ) -> Result<Option<FileCursor>, StoreError> {
        let reader = runs.open_checked(&file)?;
        let footer = reader.footer()?;
        let Some(block) = reader.block_before(&footer, position)? else {
            return Ok(None);
        };
        let mut rest = FileRows {
            file,
            salt: reader.salt(),
            rows_end: footer.offset,
            buffer: Bytes::new(),
            buffer_bytes_max,
            memory_bytes: 0,
            blocks_read: 0,
            continuation: None,
        };
        rest.fill(&block, block.bytes_before(position));
        Ok(rest.next(runs)?.map(|row| FileCursor { row, rest }))
    }

    /// Moves to the next row, and returns whether there is one.
    pub(super) fn advance(&mut self, runs: &Runs) -> Result<bool, StoreError> {
        let Some(row) = self.rest.next(runs)? else {
            return Ok(false);
        };
        // The checksum of a block also holds at a wrong offset.
        if row.order() <= self.row.order() {
            return Err(self.rest.file.damaged("the rows are out of order"));
        }
        self.row = row;
        Ok(true)
    }

    /// Moves to the first row from a position on, and returns whether there is one.
    pub(super) fn skip_to(
        &mut self,
        runs: &Runs,
        position: &RowPosition,
    ) -> Result<bool, StoreError> {
        self.rest.blocks_read = 0;
        while self.row.order() < position.order() {
            if self.rest.blocks_read > SKIPPED_BLOCKS_MAX {
                let share = self.rest.buffer_bytes_max;
                let Some(found) = FileCursor::seek(runs, self.rest.file, position, share)? else {
                    return Ok(false);
                };
                *self = found;
                break;
            }
            if !self.advance(runs)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub(super) fn file(&self) -> RunInfo {
        self.rest.file
    }

    /// Applies from the next block on.
    pub(super) fn set_buffer_bytes_max(&mut self, bytes: usize) {
        self.rest.buffer_bytes_max = bytes;
    }

    pub(super) fn memory_bytes(&self) -> usize {
        size_of::<FileCursor>() + self.rest.memory_bytes
    }
}

impl Ord for FileCursor {
    fn cmp(&self, other: &FileCursor) -> Ordering {
        let by_position = other.row.order().cmp(&self.row.order());
        by_position.then_with(|| self.row.rank().cmp(&other.row.rank()))
    }
}

impl PartialOrd for FileCursor {
    fn partial_cmp(&self, other: &FileCursor) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for FileCursor {
    fn eq(&self, other: &FileCursor) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for FileCursor {}
