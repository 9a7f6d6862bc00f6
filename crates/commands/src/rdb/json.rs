//! A JSON document as a value of the module type `ReJSON-RL`.
//!
//! ```text
//! value   ID of the type | 5 | the text as a string | 0
//! ```

use bytes::Bytes;

use super::{Error, Input, damaged, put_length, put_string};

/// The type's name, and the encoding 3 of RedisJSON 2 and later.
pub const TYPE_ID: u64 = 0x45e2_5238_df91_2c03;

/// The first format version in which the parts of a module's value have tags.
pub(crate) const VERSION: u16 = 8;

const STRING_TAG: u8 = 5;
const END_TAG: u8 = 0;

/// Appends a value, from its ID on.
pub fn put(out: &mut Vec<u8>, text: &[u8]) {
    put_length(out, TYPE_ID);
    out.push(STRING_TAG);
    put_string(out, text);
    out.push(END_TAG);
}

/// Reads what follows the ID.
pub(super) fn read(input: &mut Input<'_>) -> Result<Bytes, Error> {
    if input.byte()? == STRING_TAG {
        let text = input.string()?;
        if input.byte()? == END_TAG {
            return Ok(text);
        }
    }
    damaged("a JSON document")
}
