//! Lengths, numbers and strings, read from a stream of bytes.
//!
//! A string is its length and its bytes, or one of the short forms:
//!
//! ```text
//! 00llllll ...                      l bytes
//! 01llllll llllllll ...             l bytes
//! 80 (4 bytes) ..., 81 (8 bytes) ...  as many bytes as this big-endian number says
//! c0, c1, c2                        a number of 1, 2 or 4 bytes, little-endian, to be written out
//! c3 (length) (length) ...          so many bytes of LZF, which are so many bytes when expanded
//! ```

use std::io::{BufRead, ErrorKind};

use bytes::Bytes;
use crc::{Digest, Table};
use mds_types::limits::ELEMENT_BYTES_MAX;

use super::{CHECKSUM, Error, PIECE_BYTES_MAX, damaged};

/// The longest key, element or packed node that is held in memory. A node adds some bytes to each
/// of its strings.
pub const HELD_BYTES_MAX: usize = ELEMENT_BYTES_MAX + ELEMENT_BYTES_MAX / 16;

/// How far back LZF can refer.
const WINDOW_BYTES: usize = 8 * 1024;

type Result<T, E = Error> = std::result::Result<T, E>;

/// Receives the pieces of a string.
type Take<'a, E> = &'a mut dyn FnMut(Bytes) -> Result<(), E>;

/// The bytes of a file or a dump. Every method that reads fails if they are truncated or damaged.
pub struct Input<'a> {
    bytes: &'a mut dyn BufRead,
    /// The bytes read so far.
    pub offset: u64,
    checksum: Option<Digest<'static, u64, Table<16>>>,
    /// The bytes to which compressed strings may still expand.
    expansion_left: u64,
    /// A string was longer than [`HELD_BYTES_MAX`], and was returned as empty.
    pub is_oversized: bool,
}

impl<'a> Input<'a> {
    /// Reads a file, and computes its checksum.
    pub fn of_file(bytes: &'a mut dyn BufRead) -> Input<'a> {
        Input {
            checksum: Some(CHECKSUM.digest()),
            ..Input::of_dump(bytes, usize::MAX)
        }
    }

    /// Reads the content of a dump, whose value may take `bytes_max` in memory.
    pub fn of_dump(bytes: &'a mut dyn BufRead, bytes_max: usize) -> Input<'a> {
        Input {
            bytes,
            offset: 0,
            checksum: None,
            // Packed elements can take more than they do in memory, but not twice as much.
            expansion_left: (bytes_max as u64).saturating_mul(2),
            is_oversized: false,
        }
    }

    /// The checksum of the bytes that were read so far from a file.
    pub fn checksum(&self) -> Option<u64> {
        self.checksum.clone().map(|digest| digest.finalize())
    }

    /// Hands the next bytes to `take`, in the parts in which they arrive.
    fn pass(&mut self, mut length: usize, mut take: impl FnMut(&[u8])) -> Result<()> {
        while length > 0 {
            let there = match self.bytes.fill_buf() {
                Ok([]) => return Err(Error::Truncated),
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                there => there?,
            };
            let count = there.len().min(length);
            if let Some(checksum) = &mut self.checksum {
                checksum.update(&there[..count]);
            }
            take(&there[..count]);
            self.bytes.consume(count);
            self.offset += count as u64;
            length -= count;
        }
        Ok(())
    }

    /// The next `N` bytes.
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        let (mut array, mut at) = ([0; N], 0);
        self.pass(N, |part| {
            array[at..at + part.len()].copy_from_slice(part);
            at += part.len();
        })?;
        Ok(array)
    }

    /// The next byte.
    pub fn byte(&mut self) -> Result<u8> {
        Ok(self.array::<1>()?[0])
    }

    /// A time in eight bytes. `None` if it is negative.
    pub fn time(&mut self) -> Result<Option<u64>> {
        Ok(i64::from_le_bytes(self.array()?).try_into().ok())
    }

    /// Up to 255 bytes.
    pub(super) fn short(&mut self, length: u8) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.pass(length.into(), |part| bytes.extend_from_slice(part))?;
        Ok(bytes)
    }

    /// A length or a count.
    pub fn length(&mut self) -> Result<u64> {
        let head = self.byte()?;
        self.length_after(head)
    }

    fn length_after(&mut self, head: u8) -> Result<u64> {
        Ok(match head {
            ..0x40 => head.into(),
            0x40..0x80 => u64::from(head & 0x3f) << 8 | u64::from(self.byte()?),
            0x80 => u32::from_be_bytes(self.array()?).into(),
            0x81 => u64::from_be_bytes(self.array()?),
            _ => return damaged("a length"),
        })
    }

    /// Reads a string of any length, in one or more pieces.
    pub(super) fn pieces<E: From<Error>>(&mut self, take: Take<'_, E>) -> Result<(), E> {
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
    ///
    /// ```text
    /// 000lllll ...                      l+1 literal bytes
    /// lllooooo oooooooo                 l+2 bytes from o+1 bytes back
    /// 111ooooo llllllll oooooooo        l+9 bytes from o+1 bytes back
    /// ```
    fn expand<E: From<Error>>(&mut self, take: Take<'_, E>) -> Result<(), E> {
        let (packed, mut left) = (self.length()?, self.length()?);
        self.expansion_left = self
            .expansion_left
            .checked_sub(left)
            .ok_or(Error::TooLong)?;
        let (start, mut out) = (self.offset, Vec::new());
        while self.offset - start < packed {
            let (head, before) = (usize::from(self.byte()?), out.len());
            if head < 0x20 {
                self.pass(head + 1, |part| out.extend_from_slice(part))?;
            } else {
                let more = if head >= 0xe0 { self.byte()? } else { 0 };
                let back = ((head & 0x1f) << 8 | usize::from(self.byte()?)) + 1;
                let Some(first) = before.checked_sub(back) else {
                    return Err(Error::Compression.into());
                };
                // The copy may overlap its source.
                for index in first..first + (head >> 5) + usize::from(more) + 2 {
                    out.push(out[index]);
                }
            }
            match left.checked_sub((out.len() - before) as u64) {
                Some(rest) => left = rest,
                None => return Err(Error::Compression.into()),
            }
            if out.len() >= PIECE_BYTES_MAX + WINDOW_BYTES {
                take(Bytes::copy_from_slice(&out[..PIECE_BYTES_MAX]))?;
                out.drain(..PIECE_BYTES_MAX);
            }
        }
        if left > 0 || self.offset - start != packed {
            return Err(Error::Compression.into());
        }
        let mut out = Bytes::from(out);
        if out.len() > PIECE_BYTES_MAX {
            take(out.split_to(PIECE_BYTES_MAX))?;
        }
        take(out)
    }

    /// Reads a string into memory, unless it is [too long](Input::is_oversized).
    pub fn string(&mut self) -> Result<Bytes> {
        let (mut first, mut others, mut length) = (None, Vec::new(), 0_usize);
        self.pieces::<Error>(&mut |piece| {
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

    /// Passes over a string.
    pub fn skip_string(&mut self) -> Result<()> {
        self.pieces(&mut |_| Ok(()))
    }

    /// Passes over `count` lengths.
    pub fn skip_lengths(&mut self, count: u64) -> Result<()> {
        (0..count).try_for_each(|_| self.length().map(drop))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rdb::put_string;

    #[test]
    fn packed_bytes_are_expanded() {
        let expand = |packed: &[u8], length: u8| {
            let string = [&[0xc3, packed.len() as u8, length], packed].concat();
            Input::of_dump(&mut &string[..], 100)
                .string()
                .ok()
                .map(Vec::from)
        };
        assert_eq!(expand(b"\x02abc", 3), Some(b"abc".to_vec()));
        assert_eq!(expand(b"\x00a\x60\x00", 6), Some(b"aaaaaa".to_vec()));
        assert_eq!(
            expand(b"\x01ab\xe0\x01\x01", 12),
            Some(b"abababababab".to_vec())
        );
        for (packed, length) in [
            (&b"\x02ab"[..], 3),
            (b"\x02abc", 2),
            (b"\x02abc", 4),
            (b"\x00a\x60\x01", 6),
            (b"\x00a\x60\x00", 5),
            (b"\x00a\x60", 6),
            (b"\x20\x00", 3),
        ] {
            assert_eq!(expand(packed, length), None, "{packed:?}");
        }
    }

    #[test]
    fn strings_of_every_length_come_back() {
        for length in [0, 1, 0x3f, 0x40, 0x3fff, 0x4000, 100_000] {
            let bytes = vec![b'x'; length];
            let mut written = Vec::new();
            put_string(&mut written, &bytes);
            let mut rest = &written[..];
            assert_eq!(Input::of_dump(&mut rest, 0).string().unwrap(), bytes);
            assert!(rest.is_empty());
        }
    }
}
