//! Lengths, strings and numbers as they lie in an RDB file.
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

use std::borrow::Cow;

use bytes::Bytes;

use crate::{Refusal, parse_double};

pub(crate) const BAD_DATA: &str = "ERR Bad data format";

pub(crate) const TOO_LONG: &str = "ERR the value would be longer than the limit";

/// What is written.
#[derive(Default)]
pub(crate) struct Writer(Vec<u8>);

impl Writer {
    pub(crate) fn byte(&mut self, byte: u8) {
        self.0.push(byte);
    }

    pub(crate) fn bytes(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    pub(crate) fn length(&mut self, length: u64) {
        match (length, u32::try_from(length)) {
            (..0x40, _) => self.byte(length as u8),
            (..0x4000, _) => self.bytes(&[0x40 | (length >> 8) as u8, length as u8]),
            (_, Ok(length)) => {
                self.byte(0x80);
                self.bytes(&length.to_be_bytes());
            }
            (_, Err(_)) => {
                self.byte(0x81);
                self.bytes(&length.to_be_bytes());
            }
        }
    }

    pub(crate) fn string(&mut self, string: &[u8]) {
        self.length(string.len() as u64);
        self.bytes(string);
    }

    pub(crate) fn strings(&mut self, form: u8, strings: &[Bytes]) {
        self.byte(form);
        self.length(strings.len() as u64);
        strings.iter().for_each(|string| self.string(string));
    }

    pub(crate) fn written(&self) -> &[u8] {
        &self.0
    }

    pub(crate) fn into_bytes(self) -> Bytes {
        self.0.into()
    }
}

/// What is still to be read. Strings share its memory where they lie there as they are.
pub(crate) struct Reader {
    rest: Bytes,
    /// Bytes that may come of what is compressed.
    room: usize,
}

impl Reader {
    /// Of a value that may take so many bytes.
    pub(crate) fn new(rest: Bytes, bytes_max: usize) -> Reader {
        // Packed elements can take more than they do here, but not twice as much.
        let room = bytes_max.saturating_mul(2);
        Reader { rest, room }
    }

    pub(crate) fn is_at_end(&self) -> bool {
        self.rest.is_empty()
    }

    fn take(&mut self, length: usize) -> Result<Bytes, Refusal> {
        match length <= self.rest.len() {
            true => Ok(self.rest.split_to(length)),
            false => Err(BAD_DATA.into()),
        }
    }

    pub(crate) fn byte(&mut self) -> Result<u8, Refusal> {
        Ok(self.take(1)?[0])
    }

    /// The bytes of a number.
    pub(crate) fn number<const N: usize>(&mut self) -> Result<[u8; N], Refusal> {
        <[u8; N]>::try_from(&*self.take(N)?).map_err(|_| Cow::Borrowed(BAD_DATA))
    }

    pub(crate) fn length(&mut self) -> Result<u64, Refusal> {
        self.length_or_kind()?.map_err(|_| BAD_DATA.into())
    }

    /// A length, or the kind of a short form.
    fn length_or_kind(&mut self) -> Result<Result<u64, u8>, Refusal> {
        let head = self.byte()?;
        let low = head & 0x3f;
        Ok(Ok(match (head >> 6, low) {
            (0, _) => u64::from(low),
            (1, _) => u64::from(low) << 8 | u64::from(self.byte()?),
            (2, 0) => u64::from(u32::from_be_bytes(self.number()?)),
            (2, 1) => u64::from_be_bytes(self.number()?),
            (3, _) => return Ok(Err(low)),
            _ => return Err(BAD_DATA.into()),
        }))
    }

    pub(crate) fn string(&mut self) -> Result<Bytes, Refusal> {
        let bytes_of = |length| usize::try_from(length).map_err(|_| Refusal::from(BAD_DATA));
        let number = match self.length_or_kind()? {
            Ok(length) => return self.take(bytes_of(length)?),
            Err(0) => i32::from(i8::from_le_bytes(self.number()?)),
            Err(1) => i32::from(i16::from_le_bytes(self.number()?)),
            Err(2) => i32::from_le_bytes(self.number()?),
            Err(3) => {
                let packed_length = bytes_of(self.length()?)?;
                let length = bytes_of(self.length()?)?;
                let packed = self.take(packed_length)?;
                let room = self.room.checked_sub(length);
                self.room = room.ok_or(TOO_LONG)?;
                return Ok(expanded(&packed, length).ok_or(BAD_DATA)?.into());
            }
            Err(_) => return Err(BAD_DATA.into()),
        };
        Ok(number.to_string().into())
    }

    /// So many strings for each of what is counted.
    pub(crate) fn strings(&mut self, each: u64) -> Result<Vec<Bytes>, Refusal> {
        let count = self.length()?.checked_mul(each).ok_or(BAD_DATA)?;
        (0..count).map(|_| self.string()).collect()
    }

    /// A score as text, behind its length.
    pub(crate) fn score(&mut self) -> Result<f64, Refusal> {
        match self.byte()? {
            253 => Err(BAD_DATA.into()),
            254 => Ok(f64::INFINITY),
            255 => Ok(f64::NEG_INFINITY),
            length => {
                let text = self.take(length.into())?;
                parse_double(&text).ok_or(BAD_DATA.into())
            }
        }
    }
}

/// Undoes LZF, Marc Lehmann's compression: runs of bytes as they are, and references to what came
/// before.
///
/// ```text
/// 000lllll ...                      l+1 bytes
/// lllooooo oooooooo                 l+2 bytes from o+1 bytes back on, which may end in themselves
/// 111ooooo llllllll oooooooo        l+9 bytes in the same way
/// ```
fn expanded(packed: &[u8], length: usize) -> Option<Vec<u8>> {
    // No byte comes to more than 264 by two others.
    let mut bytes = Vec::with_capacity(length.min(packed.len().saturating_mul(264)));
    let mut packed = packed.iter().copied();
    while let Some(head) = packed.next() {
        let low = usize::from(head & 0x1f);
        let count = match head >> 5 {
            0 => {
                let count = low + 1;
                let before = bytes.len();
                bytes.extend(packed.by_ref().take(count));
                if bytes.len() - before != count || bytes.len() > length {
                    return None;
                }
                continue;
            }
            7 => usize::from(packed.next()?) + 9,
            short => usize::from(short) + 2,
        };
        let back = (low << 8 | usize::from(packed.next()?)) + 1;
        let first = bytes.len().checked_sub(back)?;
        if bytes.len() + count > length {
            return None;
        }
        for index in first..first + count {
            bytes.push(bytes[index]);
        }
    }
    (bytes.len() == length).then_some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packed_bytes_are_expanded() {
        let expand = |packed: &[u8], length| expanded(packed, length);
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
            let mut writer = Writer::default();
            writer.string(&bytes);
            let mut reader = Reader::new(writer.into_bytes(), 0);
            assert_eq!(reader.string().unwrap(), bytes);
            assert!(reader.is_at_end());
        }
    }
}
