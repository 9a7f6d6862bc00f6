//! The header of a hash that has expiring fields.
//!
//! ```text
//! 2 | first 8 | last 8 | key 8 | the record of a collection, of format 0 or 1
//! ```
//!
//! The three numbers are Unix times in milliseconds, and zero means none. With them a node knows
//! when a hash needs attention, without decoding it or reading its pages.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use mds_types::{Body, Collection};

/// The first byte of such a record.
const FORMAT: u8 = 2;

/// When the parts of a hash expire.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FieldTimes {
    /// The earliest expiry of a stored field.
    pub first_ms: u64,
    /// The latest expiry of a field. None if a field never expires.
    pub last_ms: Option<u64>,
    /// The key's own expiry, which `TTL` reports.
    pub key_ms: Option<u64>,
}

impl FieldTimes {
    /// The length of the header.
    pub(crate) const BYTES: usize = 1 + 3 * size_of::<u64>();

    /// The header of a record. None unless it is a hash with expiring fields.
    pub fn of(body: &Body) -> Option<FieldTimes> {
        match body {
            Body::Collection(Collection::Hash, record) => FieldTimes::read(record),
            _ => None,
        }
    }

    pub(crate) fn read(mut record: &[u8]) -> Option<FieldTimes> {
        record.try_get_u8().ok().filter(|it| *it == FORMAT)?;
        let mut time = || record.try_get_u64().ok().map(|ms| (ms > 0).then_some(ms));
        Some(FieldTimes {
            first_ms: time()??,
            last_ms: time()?,
            key_ms: time()?,
        })
    }

    /// The length of the header that a collection's record starts with; zero if it has none.
    pub(crate) fn bytes_in(record: &[u8]) -> usize {
        FieldTimes::read(record).map_or(0, |_| FieldTimes::BYTES)
    }

    /// A record of this header and these parts.
    pub(crate) fn before(self, parts: &[&[u8]]) -> Bytes {
        let bytes: usize = parts.iter().map(|part| part.len()).sum();
        let mut out = BytesMut::with_capacity(FieldTimes::BYTES + bytes);
        out.put_u8(FORMAT);
        out.put_u64(self.first_ms);
        out.put_u64(self.last_ms.unwrap_or(0));
        out.put_u64(self.key_ms.unwrap_or(0));
        parts.iter().for_each(|part| out.put_slice(part));
        out.freeze()
    }

    /// The expiry of the record: that of the key or of its last field, whichever comes first.
    pub(crate) fn record_ms(self) -> Option<u64> {
        self.key_ms.into_iter().chain(self.last_ms).min()
    }

    /// Whether the record expires with its last field, before the key itself would.
    pub(crate) fn ends_with_fields(self) -> bool {
        self.record_ms() != self.key_ms
    }
}

/// The expiry that `TTL` reports for a record with this expiry. They differ for a hash whose fields
/// all expire, because its record expires with the last of them.
pub fn key_expiry(body: &Body, expires_at_ms: Option<u64>) -> Option<u64> {
    FieldTimes::of(body).map_or(expires_at_ms, |times| times.key_ms)
}
