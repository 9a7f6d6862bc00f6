//! Strings, and the bitmaps and HyperLogLogs that are stored in them.
//!
//! Replies and errors are those of Redis 7.2, or of Redis 8.4 for commands that 7.2 lacks. These
//! differences are intentional:
//!
//! - A key is absent in the millisecond in which it expires, not one millisecond later.
//! - `PFCOUNT` only reads. Redis caches the estimate in the value.
//! - `BITFIELD` never writes past the size limit. Redis checks only where an integer begins.
//! - A `BITFIELD` underflow saturates at the minimum. Redis wraps near -2^63 to the maximum.
//! - If a command has two mistakes, the error may name a different one than Redis does.

pub(crate) mod bitfield;
pub(crate) mod bits;
pub(crate) mod bounded;
mod conditions;
mod content;
pub(crate) mod counter;
pub(crate) mod delete;
pub(crate) mod hyperloglog;
pub(crate) mod lcs;
pub(crate) mod paged;
pub(crate) mod set;
pub(crate) mod text;
pub(crate) mod versions;

use bytes::Bytes;

use crate::call::Call;
use crate::value::{Data, Value};
use crate::{Change, Refusal, Reply};

const TOO_LONG: &str = "ERR string exceeds maximum allowed size (proto-max-bulk-len)";

/// A string value. The default stands for an absent key: empty, and without an expiry time.
#[derive(Clone, Default, Debug)]
struct Text {
    bytes: Bytes,
    expires_at_ms: Option<u64>,
}

impl Text {
    /// Other bytes with the same expiry time.
    fn with(&self, bytes: impl Into<Bytes>) -> Text {
        Text {
            bytes: bytes.into(),
            expires_at_ms: self.expires_at_ms,
        }
    }
}

/// The string as a bulk reply, or nil.
fn reply_with(text: Option<Text>) -> Reply {
    text.map_or(Reply::Nil, |text| Reply::Bulk(text.bytes))
}

impl Call<'_> {
    /// The whole string at the key in argument `index`.
    fn string(&mut self, index: usize) -> Result<Option<Text>, Refusal> {
        let Some(value) = self.db.value(self.word(index)) else {
            return Ok(None);
        };
        let expires_at_ms = value.expires_at_ms;
        let bytes = match &value.data {
            Data::String(bytes) => bytes.clone(),
            _ => {
                let content = self.content(index)?.unwrap_or_default();
                self.db.assemble(&content, 0..content.len())?
            }
        };
        Ok(Some(Text {
            bytes,
            expires_at_ms,
        }))
    }

    /// Refuses a string of this length if it exceeds the size limit.
    fn check_string_length(&self, length: usize) -> Result<(), Refusal> {
        match length > self.db.whole_string_bytes_max() {
            true => Err(self.db.over_limit(TOO_LONG)),
            false => Ok(()),
        }
    }

    /// Replaces the value at the key in argument `index`, and emits `event`.
    fn store(&mut self, index: usize, text: Text, event: &'static str) {
        let value = Value {
            data: Data::String(text.bytes),
            expires_at_ms: text.expires_at_ms,
        };
        self.db.replace(self.word(index), Some(value));
        self.notify(self.word(index), Change::String, event);
    }
}

/// A copy of `bytes`, extended with zeros to `length` if it is shorter.
fn padded(bytes: &[u8], length: usize) -> Vec<u8> {
    let mut copy = Vec::with_capacity(length.max(bytes.len()));
    copy.extend_from_slice(bytes);
    copy.resize(length.max(bytes.len()), 0);
    copy
}

/// An inclusive range of bytes or bits. Negative indexes count from the end.
#[derive(Clone, Copy, Debug)]
struct Range {
    first: i64,
    last: i64,
}

impl Range {
    /// The first and last index within `length`; `None` if the range is empty. An index before the
    /// start counts as 0, so `0 -9` selects the first of three bytes.
    fn within(self, length: usize) -> Option<(usize, usize)> {
        let is_backward = self.first < 0 && self.last < 0 && self.first > self.last;
        (!is_backward).then(|| self.clamped(length)).flatten()
    }

    /// As [`Range::within`], but two negative indexes in reverse order may both count as 0.
    fn clamped(self, length: usize) -> Option<(usize, usize)> {
        let length = i64::try_from(length).ok()?;
        let from_start = |index: i64| match index {
            ..0 => (length + index).max(0),
            _ => index,
        };
        let (first, last) = (from_start(self.first), from_start(self.last));
        let last = last.min(length - 1);
        if first > last {
            return None;
        }
        Some((usize::try_from(first).ok()?, usize::try_from(last).ok()?))
    }
}
