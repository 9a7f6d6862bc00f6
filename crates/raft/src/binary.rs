//! The binary form of the control plane's files and messages, which is that of postcard.

use std::convert::Infallible;

use serde::Serialize;

/// A value has refused to be encoded.
pub type EncodeError = postcard::SerializerError<Infallible, Infallible>;

/// Bytes are not the encoding of a value.
pub type DecodeError = postcard::DeserializerError<postcard::UnexpectedEnd, Infallible>;

/// The encoding of a value behind a prefix, such as the number of its format.
///
/// # Errors
/// If the value refuses to be encoded.
pub fn with_prefix(prefix: &[u8], value: &impl Serialize) -> Result<Vec<u8>, EncodeError> {
    let mut bytes = prefix.to_vec();
    postcard::to_extend(value, &mut bytes)?;
    Ok(bytes)
}
