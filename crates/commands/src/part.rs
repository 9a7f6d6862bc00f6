//! How the elements of a collection lie behind each other in a record: each with its length before
//! it, seven bits of that in a byte, the lowest first; the highest bit says that more follow.

use bytes::{Buf, Bytes, BytesMut};

/// Bytes that an element of this length takes, at most.
pub(crate) fn part_bytes(length: usize) -> usize {
    length + 5
}

/// The bytes that [`put_number`] writes.
pub(crate) fn number_bytes(number: u64) -> usize {
    1 + number.max(1).ilog2() as usize / 7
}

#[inline]
pub(crate) fn put_number(out: &mut BytesMut, mut number: u64) {
    while number >= 0x80 {
        out.extend_from_slice(&[number as u8 | 0x80]);
        number >>= 7;
    }
    out.extend_from_slice(&[number as u8]);
}

pub(crate) fn take_number(bytes: &mut Bytes) -> Option<u64> {
    let (number, taken) = number_at(bytes)?;
    bytes.advance(taken);
    Some(number)
}

/// The number at the beginning of these bytes, and how many it takes.
#[inline(always)]
pub(crate) fn number_at(bytes: &[u8]) -> Option<(u64, usize)> {
    // Nearly all are lengths of elements, or places.
    match *bytes {
        [low @ ..0x80, ..] => return Some((low.into(), 1)),
        [low, high @ ..0x80, ..] => return Some((u64::from(low & 0x7f) | u64::from(high) << 7, 2)),
        [low, middle, high @ ..0x80, ..] => {
            let low = u64::from(low & 0x7f) | u64::from(middle & 0x7f) << 7;
            return Some((low | u64::from(high) << 14, 3));
        }
        _ => {}
    }
    let mut number = 0;
    for (index, byte) in bytes.iter().enumerate().take(10) {
        number |= u64::from(byte & 0x7f) << (7 * index);
        if *byte < 0x80 {
            return Some((number, index + 1));
        }
    }
    None
}

/// How many of these bytes the element at their beginning takes, and its length.
#[inline(always)]
pub(crate) fn measure_part(bytes: &[u8]) -> Option<(usize, usize)> {
    let (length, taken) = number_at(bytes)?;
    let length = usize::try_from(length).ok()?;
    (length <= bytes.len() - taken).then(|| (taken + length, length))
}

/// As [`take_number`], of bytes that are only looked at.
#[inline(always)]
pub(crate) fn read_number(bytes: &mut &[u8]) -> Option<u64> {
    let (number, taken) = number_at(bytes)?;
    *bytes = &bytes[taken..];
    Some(number)
}

/// As [`take_part`], of bytes that are only looked at.
#[inline(always)]
pub(crate) fn read_part<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(read_number(bytes)?).ok()?;
    bytes.split_off(..length)
}

#[inline]
pub(crate) fn put_part(out: &mut BytesMut, part: &[u8]) {
    put_number(out, part.len() as u64);
    out.extend_from_slice(part);
}

/// The next element, which shares the record's memory.
pub(crate) fn take_part(bytes: &mut Bytes) -> Option<Bytes> {
    let length = usize::try_from(take_number(bytes)?).ok()?;
    (length <= bytes.len()).then(|| bytes.split_to(length))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn what_is_put_is_taken(
            parts in prop::collection::vec(any::<Vec<u8>>(), 0..9),
            number: u64,
        ) {
            let mut out = BytesMut::new();
            put_number(&mut out, number);
            prop_assert_eq!(out.len(), number_bytes(number));
            parts.iter().for_each(|part| put_part(&mut out, part));
            let mut bytes = out.freeze();
            prop_assert_eq!(take_number(&mut bytes), Some(number));
            let mut rest = &bytes[..];
            for part in &parts {
                let (taken, length) = measure_part(rest).unwrap();
                prop_assert_eq!(&rest[taken - length..taken], &part[..]);
                rest = &rest[taken..];
            }
            for part in &parts {
                prop_assert_eq!(take_part(&mut bytes).unwrap(), part);
            }
            prop_assert!(take_part(&mut bytes).is_none());
        }

        #[test]
        fn any_bytes_are_parts_or_none(bytes: Vec<u8>) {
            let (mut bytes, measured) = (Bytes::from(bytes.clone()), measure_part(&bytes));
            prop_assert_eq!(measured.map(|(_, length)| length),
                take_part(&mut bytes.clone()).map(|part| part.len()));
            while take_part(&mut bytes).is_some() {}
        }
    }
}
