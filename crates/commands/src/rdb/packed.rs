//! Small collections as Redis packs them into one string: `listpack`, before version 7 `ziplist`,
//! before 2.6 `zipmap`, and `intset`.
//!
//! ```text
//! listpack  all bytes 4 | elements 2 | element ... | ff
//!           an element: its kind, what it holds, and how long both are, to be read from behind
//! ziplist   all bytes 4 | place of the last 4 | elements 2 | element ... | ff
//!           an element: how long the one before is, its kind, and what it holds
//! zipmap    pairs 1 | pair ... | ff
//!           a pair: length, field, length, number of unused bytes 1, value, unused bytes
//! intset    bytes of a number 4 | numbers 4 | number ...
//! ```

use bytes::{Buf, Bytes};

const END: u8 = 0xff;

fn take(rest: &mut Bytes, length: usize) -> Option<Bytes> {
    (length <= rest.len()).then(|| rest.split_to(length))
}

/// A signed number of so many bytes, little-endian, written out.
fn number(rest: &mut Bytes, bytes: usize) -> Option<Bytes> {
    let taken = take(rest, bytes)?;
    Some((&taken[..]).get_int_le(bytes).to_string().into())
}

/// Whether so many elements were read as the head says, which counts to 65,534.
fn is_count(said: u16, elements: &[Bytes]) -> bool {
    said == u16::MAX || usize::from(said) == elements.len()
}

/// How many bytes Redis 5 to 7 use for the length at the end of an element. At 2^14 - 1, 2^21 - 1
/// and 2^28 - 1 that is one more than the length needs; Valkey 9.1 and Redis 8.8 leave it out.
fn bytes_behind(length: usize) -> usize {
    match length {
        0..128 => 1,
        128..16_383 => 2,
        16_383..2_097_151 => 3,
        2_097_151..268_435_455 => 4,
        _ => 5,
    }
}

/// The length at the end of an element, in so many bytes. Each has seven bits, the highest first;
/// all but the first have their top bit set.
fn length_behind(length: usize, bytes: usize) -> impl Iterator<Item = u8> {
    (0..bytes).map(move |place| {
        let bits = (length >> (7 * (bytes - 1 - place)) & 0x7f) as u8;
        if place == 0 { bits } else { bits | 0x80 }
    })
}

/// Checks and skips the length at the end of an element, in either form. The longer form begins
/// with a zero, which the shorter one never does.
fn skip_length_behind(rest: &mut Bytes, length: usize) -> Option<()> {
    let bytes = match rest.first()? {
        0 => bytes_behind(length),
        _ => length.ilog2() as usize / 7 + 1,
    };
    let found = take(rest, bytes)?;
    length_behind(length, bytes).eq(found).then_some(())
}

/// The elements of a listpack. Numbers are written out.
pub(super) fn listpack(mut rest: Bytes) -> Option<Vec<Bytes>> {
    let all = rest.len();
    let is_whole = rest.try_get_u32_le().ok()? as usize == all;
    let said = rest.try_get_u16_le().ok()?;
    let mut elements = Vec::new();
    loop {
        let before = rest.len();
        let kind = rest.try_get_u8().ok()?;
        let low = usize::from(kind);
        let element = match kind {
            0..=0x7f => kind.to_string().into(),
            0x80..=0xbf => take(&mut rest, low & 0x3f)?,
            0xc0..=0xdf => {
                let bits = (low & 0x1f) << 8 | usize::from(rest.try_get_u8().ok()?);
                // The highest of the 13 bits is the sign.
                let number = (bits as i64 ^ 0x1000) - 0x1000;
                number.to_string().into()
            }
            0xe0..=0xef => {
                let length = (low & 0x0f) << 8 | usize::from(rest.try_get_u8().ok()?);
                take(&mut rest, length)?
            }
            0xf0 => {
                let length = rest.try_get_u32_le().ok()? as usize;
                take(&mut rest, length)?
            }
            0xf1..=0xf3 => number(&mut rest, low - 0xf1 + 2)?,
            0xf4 => number(&mut rest, 8)?,
            END => {
                let is_right = is_whole && rest.is_empty() && is_count(said, &elements);
                return is_right.then_some(elements);
            }
            _ => return None,
        };
        let length = before - rest.len();
        skip_length_behind(&mut rest, length)?;
        elements.push(element);
    }
}

/// The fields and values of a zipmap.
pub(super) fn zipmap(mut rest: Bytes) -> Option<Vec<Bytes>> {
    /// As a length, it means that four bytes follow. As the count, it means "unknown".
    const LARGE: u8 = 254;
    let length = |rest: &mut Bytes| match rest.try_get_u8().ok()? {
        END => None,
        LARGE => Some(rest.try_get_u32_le().ok()? as usize),
        length => Some(length.into()),
    };
    let (pairs, mut elements) = (rest.try_get_u8().ok()?, Vec::new());
    while rest[..] != [END] {
        let field = length(&mut rest)?;
        elements.push(take(&mut rest, field)?);
        let (value, unused) = (length(&mut rest)?, rest.try_get_u8().ok()?);
        elements.push(take(&mut rest, value)?);
        take(&mut rest, unused.into())?;
    }
    (pairs == LARGE || usize::from(pairs) * 2 == elements.len()).then_some(elements)
}

/// The elements of a ziplist.
pub(super) fn ziplist(mut rest: Bytes) -> Option<Vec<Bytes>> {
    let all = rest.len();
    let is_whole = rest.try_get_u32_le().ok()? as usize == all;
    rest.try_get_u32_le().ok()?;
    let said = rest.try_get_u16_le().ok()?;
    let mut elements = Vec::new();
    loop {
        match rest.try_get_u8().ok()? {
            END => {
                let is_right = is_whole && rest.is_empty() && is_count(said, &elements);
                return is_right.then_some(elements);
            }
            // The one before is too long for one byte.
            0xfe => drop(take(&mut rest, 4)?),
            _ => {}
        }
        let kind = rest.try_get_u8().ok()?;
        let low = usize::from(kind & 0x3f);
        elements.push(match kind {
            0..=0x3f => take(&mut rest, low)?,
            0x40..=0x7f => {
                let length = low << 8 | usize::from(rest.try_get_u8().ok()?);
                take(&mut rest, length)?
            }
            0x80 => {
                let length = rest.try_get_u32().ok()? as usize;
                take(&mut rest, length)?
            }
            0xc0 => number(&mut rest, 2)?,
            0xd0 => number(&mut rest, 4)?,
            0xe0 => number(&mut rest, 8)?,
            0xf0 => number(&mut rest, 3)?,
            0xfe => number(&mut rest, 1)?,
            0xf1..=0xfd => (kind - 0xf1).to_string().into(),
            _ => return None,
        });
    }
}

/// The numbers of an intset, written out.
pub(super) fn intset(mut rest: Bytes) -> Option<Vec<Bytes>> {
    let bytes = rest.try_get_u32_le().ok()? as usize;
    let count = rest.try_get_u32_le().ok()? as usize;
    let is_right = [2, 4, 8].contains(&bytes) && bytes.checked_mul(count) == Some(rest.len());
    if !is_right {
        return None;
    }
    (0..count).map(|_| number(&mut rest, bytes)).collect()
}

/// Writes a `listpack`.
pub(super) struct Listpack {
    bytes: Vec<u8>,
    elements: usize,
}

impl Listpack {
    pub(super) fn new() -> Listpack {
        Listpack {
            bytes: vec![0; 6],
            elements: 0,
        }
    }

    pub(super) fn number(&mut self, number: i64) {
        match u8::try_from(number) {
            Ok(small @ ..0x80) => self.element(&[small], &[]),
            _ => self.element(&[0xf4], &number.to_le_bytes()),
        }
    }

    pub(super) fn string(&mut self, string: &[u8]) {
        let length = string.len();
        match length {
            0..0x40 => self.element(&[0x80 | length as u8], string),
            0x40..0x1000 => self.element(&[0xe0 | (length >> 8) as u8, length as u8], string),
            _ => {
                let length = (length as u32).to_le_bytes();
                let head = [&[0xf0], &length[..]].concat();
                self.element(&head, string);
            }
        }
    }

    fn element(&mut self, head: &[u8], content: &[u8]) {
        self.bytes.extend_from_slice(head);
        self.bytes.extend_from_slice(content);
        let length = head.len() + content.len();
        // The form of the version that a dump names. No form is read by all servers.
        self.bytes
            .extend(length_behind(length, bytes_behind(length)));
        self.elements += 1;
    }

    pub(super) fn finish(mut self) -> Vec<u8> {
        self.bytes.push(END);
        let all = self.bytes.len() as u32;
        let elements = u16::try_from(self.elements).unwrap_or(u16::MAX);
        self.bytes[..4].copy_from_slice(&all.to_le_bytes());
        self.bytes[4..6].copy_from_slice(&elements.to_le_bytes());
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    /// A listpack of a long string with these bytes behind it, and of `c`.
    fn with_length_behind(string: &[u8], behind: &[u8]) -> Bytes {
        let length = (string.len() as u32).to_le_bytes();
        let rest = [
            b"\x02\x00\xf0",
            &length[..],
            string,
            behind,
            b"\x81c\x02\xff",
        ]
        .concat();
        let all = (rest.len() as u32 + 4).to_le_bytes();
        [&all[..], &rest].concat().into()
    }

    #[test]
    fn the_length_behind_an_element_is_checked_and_read_in_both_forms() {
        for (length, old, new) in [
            (16_382, &b"\x7f\xfe"[..], &b"\x7f\xfe"[..]),
            (16_383, b"\x00\xff\xff", b"\x7f\xff"),
            (16_384, b"\x01\x80\x80", b"\x01\x80\x80"),
            (2_097_150, b"\x7f\xff\xfe", b"\x7f\xff\xfe"),
            (2_097_151, b"\x00\xff\xff\xff", b"\x7f\xff\xff"),
            (2_097_152, b"\x01\x80\x80\x80", b"\x01\x80\x80\x80"),
        ] {
            let string = vec![b'x'; length - 5];
            for behind in [old, new] {
                let read = listpack(with_length_behind(&string, behind)).unwrap();
                assert!(read == [&string[..], b"c"], "{length}");
                for place in 0..behind.len() {
                    let mut wrong = behind.to_vec();
                    wrong[place] ^= 2;
                    assert!(listpack(with_length_behind(&string, &wrong)).is_none());
                }
            }
            let mut written = Listpack::new();
            written.string(&string);
            written.string(b"c");
            assert!(written.finish() == with_length_behind(&string, old));
        }
    }

    proptest! {
        #[test]
        fn what_is_packed_is_read(numbers: Vec<i64>, lengths in vec(0..9_000, 9)) {
            let (mut pack, mut expected) = (Listpack::new(), Vec::new());
            for number in numbers {
                pack.number(number);
                expected.push(Bytes::from(number.to_string()));
            }
            for length in lengths {
                let string = Bytes::from(vec![b'x'; length as usize]);
                pack.string(&string);
                expected.push(string);
            }
            prop_assert_eq!(listpack(pack.finish().into()).unwrap(), expected);
        }

        #[test]
        fn any_bytes_are_elements_or_none(bytes: Vec<u8>) {
            let head = (bytes.len() as u32 + 6).to_le_bytes();
            let packed = [&head[..], &[0xff, 0xff], &bytes].concat();
            let _ = listpack(packed.into());
            let head = (bytes.len() as u32 + 10).to_le_bytes();
            let packed = [&head[..], &[0; 4], &[0xff, 0xff], &bytes].concat();
            let _ = ziplist(packed.into());
            let _ = intset(bytes.into());
        }
    }
}
