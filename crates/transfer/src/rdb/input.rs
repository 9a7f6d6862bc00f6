//! Lengths, numbers and strings, read from a stream of bytes.

use std::io::{BufRead, ErrorKind};

use bytes::Bytes;
use crc::{Digest, Table};
use mds_commands::rdb::CHECKSUM;

use crate::Result;
use crate::error::bad_input;
use crate::value::PIECE_BYTES_MAX;

/// The longest key, element or packed node that is held in memory.
pub(super) const HELD_BYTES_MAX: usize = 64 * 1024 * 1024;

/// How far back LZF can refer.
const WINDOW_BYTES: usize = 8 * 1024;

/// Receives the pieces of a string.
type Take<'a> = &'a mut dyn FnMut(Bytes) -> Result<()>;

pub(super) struct Input<'a> {
    bytes: &'a mut dyn BufRead,
    /// The bytes read so far.
    pub(super) offset: u64,
    checksum: Digest<'static, u64, Table<16>>,
    /// A string was longer than [`HELD_BYTES_MAX`], and was returned as empty.
    pub(super) is_oversized: bool,
}

impl<'a> Input<'a> {
    pub(super) fn new(bytes: &'a mut dyn BufRead) -> Input<'a> {
        Input {
            bytes,
            offset: 0,
            checksum: CHECKSUM.digest(),
            is_oversized: false,
        }
    }

    /// The checksum of the bytes read so far.
    pub(super) fn checksum(&self) -> u64 {
        self.checksum.clone().finalize()
    }

    /// Hands the next bytes to `take`, in the parts in which they arrive.
    fn pass(&mut self, mut length: usize, mut take: impl FnMut(&[u8])) -> Result<()> {
        while length > 0 {
            let there = match self.bytes.fill_buf() {
                Ok([]) => return bad_input("the data ends too early: it is truncated or damaged"),
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                there => there?,
            };
            let count = there.len().min(length);
            self.checksum.update(&there[..count]);
            take(&there[..count]);
            self.bytes.consume(count);
            self.offset += count as u64;
            length -= count;
        }
        Ok(())
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        let (mut array, mut at) = ([0; N], 0);
        self.pass(N, |part| {
            array[at..at + part.len()].copy_from_slice(part);
            at += part.len();
        })?;
        Ok(array)
    }

    pub(super) fn byte(&mut self) -> Result<u8> {
        Ok(self.array::<1>()?[0])
    }

    /// A time in eight bytes. `None` if it is negative.
    pub(super) fn time(&mut self) -> Result<Option<u64>> {
        Ok(i64::from_le_bytes(self.array()?).try_into().ok())
    }

    /// Up to 255 bytes.
    pub(super) fn short(&mut self, length: u8) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.pass(length.into(), |part| bytes.extend_from_slice(part))?;
        Ok(bytes)
    }

    pub(super) fn length(&mut self) -> Result<u64> {
        let head = self.byte()?;
        self.length_after(head)
    }

    fn length_after(&mut self, head: u8) -> Result<u64> {
        Ok(match head {
            ..0x40 => head.into(),
            0x40..0x80 => u64::from(head & 0x3f) << 8 | u64::from(self.byte()?),
            0x80 => u32::from_be_bytes(self.array()?).into(),
            0x81 => u64::from_be_bytes(self.array()?),
            _ => return bad_input("the data is damaged: a length is not valid"),
        })
    }

    /// Reads a string of any length, in one or more pieces.
    pub(super) fn pieces(&mut self, take: Take<'_>) -> Result<()> {
        let number = match self.byte()? {
            0xc0 => i8::from_le_bytes(self.array()?).into(),
            0xc1 => i16::from_le_bytes(self.array()?).into(),
            0xc2 => i32::from_le_bytes(self.array()?),
            0xc3 => return self.expand(take),
            head => {
                let mut left = self.length_after(head)?;
                loop {
                    let (count, mut piece) = (left.min(PIECE_BYTES_MAX as u64), Vec::new());
                    self.pass(count as usize, |part| piece.extend_from_slice(part))?;
                    piece.shrink_to_fit();
                    take(piece.into())?;
                    left -= count;
                    if left == 0 {
                        return Ok(());
                    }
                }
            }
        };
        take(number.to_string().into())
    }

    /// Undoes LZF: runs of literal bytes, and references to earlier output.
    fn expand(&mut self, take: Take<'_>) -> Result<()> {
        const DAMAGED: &str = "the data is damaged: a compressed string cannot be expanded";
        let (packed, mut left) = (self.length()?, self.length()?);
        let (start, mut out) = (self.offset, Vec::new());
        while self.offset - start < packed {
            let (head, before) = (usize::from(self.byte()?), out.len());
            if head < 0x20 {
                self.pass(head + 1, |part| out.extend_from_slice(part))?;
            } else {
                let more = if head >= 0xe0 { self.byte()? } else { 0 };
                let back = ((head & 0x1f) << 8 | usize::from(self.byte()?)) + 1;
                let Some(first) = before.checked_sub(back) else {
                    return bad_input(DAMAGED);
                };
                // The copy may overlap its source.
                for index in first..first + (head >> 5) + usize::from(more) + 2 {
                    out.push(out[index]);
                }
            }
            match left.checked_sub((out.len() - before) as u64) {
                Some(rest) => left = rest,
                None => return bad_input(DAMAGED),
            }
            if out.len() >= PIECE_BYTES_MAX + WINDOW_BYTES {
                take(Bytes::copy_from_slice(&out[..PIECE_BYTES_MAX]))?;
                out.drain(..PIECE_BYTES_MAX);
            }
        }
        if left > 0 || self.offset - start != packed {
            return bad_input(DAMAGED);
        }
        let mut out = Bytes::from(out);
        if out.len() > PIECE_BYTES_MAX {
            take(out.split_to(PIECE_BYTES_MAX))?;
        }
        take(out)
    }

    /// Reads a string into memory, unless it is [too long](Input::is_oversized).
    pub(super) fn string(&mut self) -> Result<Bytes> {
        let (mut first, mut others, mut length) = (None, Vec::new(), 0_usize);
        self.pieces(&mut |piece| {
            length = length.saturating_add(piece.len());
            match first {
                None => first = Some(piece),
                Some(_) if length <= HELD_BYTES_MAX => others.push(piece),
                Some(_) => {}
            }
            Ok(())
        })?;
        let first = first.unwrap_or_default();
        if length > HELD_BYTES_MAX {
            self.is_oversized = true;
            return Ok(Bytes::new());
        }
        if others.is_empty() {
            return Ok(first);
        }
        others.insert(0, first);
        Ok(others.concat().into())
    }

    pub(super) fn skip_string(&mut self) -> Result<()> {
        self.pieces(&mut |_| Ok(()))
    }

    pub(super) fn skip_lengths(&mut self, count: u64) -> Result<()> {
        (0..count).try_for_each(|_| self.length().map(drop))
    }
}
