//! The conditions of `SET` and `DELEX`.

use std::mem::discriminant;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use crate::call::Call;
use crate::{Args, Refusal};

/// Hexadecimal digits of a digest.
const DIGEST_DIGITS: usize = 16;

/// A condition on the current value of a key.
#[derive(Clone, Copy, Debug)]
pub(super) enum Condition<'a> {
    Absent,
    Present,
    Equal(&'a [u8]),
    Different(&'a [u8]),
    DigestEqual(&'a [u8]),
    DigestDifferent(&'a [u8]),
}

impl<'a> Condition<'a> {
    /// Parses the comparison at `index` and its operand.
    pub(super) fn comparison(words: &'a [Bytes], index: usize) -> Option<Condition<'a>> {
        let operand = words.get(index + 1)?;
        if words.is(index, "IFEQ") {
            Some(Condition::Equal(operand))
        } else if words.is(index, "IFNE") {
            Some(Condition::Different(operand))
        } else if words.is(index, "IFDEQ") {
            Some(Condition::DigestEqual(operand))
        } else if words.is(index, "IFDNE") {
            Some(Condition::DigestDifferent(operand))
        } else {
            None
        }
    }

    /// Whether both are the same option. Redis accepts a repeated option, and uses the last.
    pub(super) fn is_like(self, other: Condition<'_>) -> bool {
        discriminant(&self) == discriminant(&other)
    }

    /// Whether it reads the value, and does not only test that the key exists.
    pub(super) fn compares(self) -> bool {
        !matches!(self, Condition::Absent | Condition::Present)
    }

    /// Evaluates it on the command's first key.
    pub(super) fn holds(self, call: &mut Call<'_>) -> Result<bool, Refusal> {
        Ok(match self {
            Condition::Absent => call.db.metadata(call.word(1)).is_none(),
            Condition::Present => call.db.metadata(call.word(1)).is_some(),
            Condition::Equal(bytes) => call
                .content(1)?
                .is_some_and(|it| it.len() == bytes.len() && it.read(0..it.len()) == bytes),
            Condition::Different(bytes) => !Condition::Equal(bytes).holds(call)?,
            Condition::DigestEqual(digest) => match call.string(1)? {
                None => false,
                Some(_) if digest.len() != DIGEST_DIGITS => {
                    return Err("ERR must be exactly 16 hexadecimal characters".into());
                }
                Some(text) => digest.eq_ignore_ascii_case(digest_of(&text.bytes).as_bytes()),
            },
            Condition::DigestDifferent(digest) => !Condition::DigestEqual(digest).holds(call)?,
        })
    }
}

/// The digest that `DIGEST` returns, and that `IFDEQ` and `IFDNE` compare.
pub(super) fn digest_of(bytes: &[u8]) -> String {
    format!("{:016x}", xxh3_64(bytes))
}
