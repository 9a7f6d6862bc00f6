//! The reply to a command, in the types of RESP 3. The front-end encodes it.

use std::borrow::Cow;

use bytes::Bytes;

use crate::number::double_text;
use crate::{Encoded, Shape};

/// The reply to a command.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Reply {
    /// The simple string `OK`.
    Ok,
    /// Another simple string.
    Status(&'static str),
    /// A simple string that a script returned: see [`Reply::line`].
    Line(Bytes),
    /// An absent value.
    Nil,
    /// An absent array.
    NilArray,
    /// An integer.
    Integer(i64),
    /// A binary-safe string.
    Bulk(Bytes),
    /// A floating-point number, formatted by [`double_text`].
    Double(Bytes),
    /// A boolean. RESP 2 encodes it as 1 or 0.
    Boolean(bool),
    /// The digits of an integer of any size: see [`Reply::big_number`].
    BigNumber(Bytes),
    /// Three letters that name a format, and text in that format.
    Verbatim([u8; 3], Bytes),
    /// An array.
    Array(Vec<Reply>),
    /// An array that the server sends without a request.
    Push(Vec<Reply>),
    /// An unordered array.
    Set(Vec<Reply>),
    /// A map. RESP 2 encodes it as a flat array of keys and values.
    Map(Vec<(Reply, Reply)>),
    /// An array of two-element arrays. RESP 2 flattens it.
    Pairs(Vec<(Reply, Reply)>),
    /// A map. RESP 2 encodes it as an array of two-element arrays.
    ByKey(Vec<(Reply, Reply)>),
    /// An aggregate whose elements are encoded already.
    Encoded(Encoded),
    /// The parts of a reply whose structure depends on the protocol.
    Shaped(Shape, Vec<Reply>),
    /// An error: a code such as `ERR`, and a text. The encoder replaces line breaks by spaces.
    Error(Cow<'static, str>),
}

fn on_one_line(text: &[u8]) -> Bytes {
    let plain = |byte: &u8| if b"\r\n".contains(byte) { b' ' } else { *byte };
    text.iter().map(plain).collect()
}

impl Reply {
    /// The bytes of its strings, plus `element_bytes` for itself and for each element in it.
    pub fn approximate_bytes(&self, element_bytes: usize) -> usize {
        let of = |reply: &Reply| reply.approximate_bytes(element_bytes);
        element_bytes
            + match self {
                Reply::Bulk(bytes) | Reply::Verbatim(_, bytes) | Reply::Line(bytes) => bytes.len(),
                Reply::Encoded(encoded) => encoded.bytes(),
                Reply::Array(items)
                | Reply::Push(items)
                | Reply::Set(items)
                | Reply::Shaped(_, items) => items.iter().map(of).sum(),
                Reply::Map(pairs) | Reply::Pairs(pairs) | Reply::ByKey(pairs) => {
                    pairs.iter().map(|(key, value)| of(key) + of(value)).sum()
                }
                _ => 0,
            }
    }

    /// The same reply with an object for each of its elements.
    #[must_use]
    pub fn decoded(self) -> Reply {
        match self {
            Reply::Encoded(encoded) => encoded.decode(),
            Reply::Array(parts) => Reply::Array(parts.into_iter().map(Reply::decoded).collect()),
            Reply::ByKey(parts) => {
                let decoded = |(key, part): (Reply, Reply)| (key, part.decoded());
                Reply::ByKey(parts.into_iter().map(decoded).collect())
            }
            other => other,
        }
    }

    /// A floating-point number.
    pub fn double(number: f64) -> Reply {
        Reply::Double(double_text(number).into())
    }

    /// A simple string, with line breaks replaced by spaces.
    pub fn line(text: &[u8]) -> Reply {
        Reply::Line(on_one_line(text))
    }

    /// A big number, with line breaks replaced by spaces.
    pub fn big_number(text: &[u8]) -> Reply {
        Reply::BigNumber(on_one_line(text))
    }

    /// A bulk string, or nil.
    pub fn bulk_or_nil(bytes: Option<Bytes>) -> Reply {
        bytes.map_or(Reply::Nil, Reply::Bulk)
    }

    /// A map whose keys are constant texts.
    pub fn fields(fields: impl IntoIterator<Item = (&'static str, Reply)>) -> Reply {
        let pair = |(name, value)| (Reply::text(name), value);
        Reply::Map(fields.into_iter().map(pair).collect())
    }

    /// A bulk string of constant text.
    pub const fn text(text: &'static str) -> Reply {
        Reply::Bulk(Bytes::from_static(text.as_bytes()))
    }

    /// A bulk string of computed text.
    pub fn string(text: String) -> Reply {
        Reply::Bulk(text.into())
    }

    /// Plain text for people to read, such as the output of `INFO`.
    pub fn verbatim(text: Bytes) -> Reply {
        Reply::Verbatim(*b"txt", text)
    }

    /// A length or a count.
    pub fn length(length: usize) -> Reply {
        Reply::Integer(i64::try_from(length).unwrap_or(i64::MAX))
    }
}
