//! Numbers in the wire form of scripts and transactions.

use bytes::Bytes;

pub(crate) fn number(number: u64) -> Bytes {
    match number {
        // Most commands have fewer than ten words, and their count needs no allocation.
        0..10 => Bytes::from_static(&b"0123456789"[number as usize..][..1]),
        _ => Bytes::from(number.to_string()),
    }
}

pub(crate) fn number_of(word: &[u8]) -> Option<u64> {
    std::str::from_utf8(word).ok()?.parse().ok()
}
