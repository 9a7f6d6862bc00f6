//! Numbers in the wire form of scripts and transactions.

use bytes::Bytes;

pub(crate) fn number(number: u64) -> Bytes {
    Bytes::from(number.to_string())
}

pub(crate) fn number_of(word: &[u8]) -> Option<u64> {
    std::str::from_utf8(word).ok()?.parse().ok()
}
