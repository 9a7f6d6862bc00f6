//! Libraries of functions as Redis serializes them: the text of each behind a byte that says so.

use bytes::Bytes;

use super::{TOO_LONG, refusal, without_footer};
use crate::Refusal;
use crate::rdb::{COMMON_VERSION, Input, LIBRARY, put_string, with_footer};

/// What `FUNCTION DUMP` answers for libraries with these texts.
pub fn dump_of_libraries<'a>(texts: impl Iterator<Item = &'a Bytes>) -> Bytes {
    let mut out = Vec::new();
    for text in texts {
        out.push(LIBRARY);
        put_string(&mut out, text);
    }
    with_footer(out, COMMON_VERSION)
}

/// The texts of the libraries in a dump, which are no longer than so many bytes.
///
/// # Errors
/// It is no such dump, or a damaged one.
pub fn libraries_of_dump(dump: &Bytes, bytes_max: usize) -> Result<Vec<Bytes>, Refusal> {
    let (_, mut rest) = without_footer(dump)?;
    let length = rest.len() as u64;
    let (mut input, mut texts) = (Input::of_dump(&mut rest, bytes_max), Vec::new());
    while input.offset < length {
        if input.byte().map_err(refusal)? != LIBRARY {
            return Err("ERR given type is not a function".into());
        }
        texts.push(input.string().map_err(refusal)?);
    }
    match input.is_oversized {
        true => Err(TOO_LONG.into()),
        false => Ok(texts),
    }
}
