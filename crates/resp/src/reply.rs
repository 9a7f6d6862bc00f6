//! Encodes a [`Reply`] in RESP 2 or RESP 3.
//!
//! RESP 2 lacks most types, and gets the nearest one: a flat array for a map, a null bulk string
//! for a null.

use bytes::{BufMut, BytesMut};
pub use mds_commands::Reply;
use mds_commands::{Aggregate, Encoded, Token};

/// The protocol version of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Protocol {
    /// What every connection starts with.
    #[default]
    Resp2,
    /// After `HELLO 3`.
    Resp3,
}

impl Protocol {
    /// Its number in `HELLO`.
    pub(crate) fn number(self) -> i64 {
        match self {
            Protocol::Resp2 => 2,
            Protocol::Resp3 => 3,
        }
    }
}

/// Appends the encoding of a reply.
pub fn encode(reply: &Reply, protocol: Protocol, out: &mut BytesMut) {
    let resp3 = protocol == Protocol::Resp3;
    match reply {
        Reply::Shaped(shape, parts) => encode(&shape.arrange(parts.clone(), resp3), protocol, out),
        Reply::Encoded(encoded) => {
            let (sign, count) = header_of(encoded, protocol);
            put_number(out, sign, count as i64);
            for chunk in &encoded.chunks {
                if is_converted(encoded, protocol) {
                    put_scores(out, chunk);
                } else {
                    out.put_slice(chunk);
                }
            }
        }
        Reply::Ok => out.put_slice(b"+OK\r\n"),
        Reply::Status(word) => put_line(out, b'+', word.as_bytes()),
        Reply::Line(word) => put_line(out, b'+', word),
        Reply::Error(text) => put_error(out, text),
        Reply::Integer(number) => put_number(out, b':', *number),
        Reply::Bulk(bytes) => put_bulk(out, b'$', bytes),
        Reply::Nil | Reply::NilArray if resp3 => out.put_slice(b"_\r\n"),
        Reply::Nil => out.put_slice(b"$-1\r\n"),
        Reply::NilArray => out.put_slice(b"*-1\r\n"),
        Reply::Array(items) => put_items(out, protocol, b'*', items),
        Reply::Push(items) => {
            put_items(out, protocol, if resp3 { b'>' } else { b'*' }, items);
        }
        Reply::Set(items) => {
            put_items(out, protocol, if resp3 { b'~' } else { b'*' }, items);
        }
        Reply::ByKey(pairs) => {
            let sign = if resp3 { b'%' } else { b'*' };
            put_number(out, sign, pairs.len() as i64);
            for (key, value) in pairs {
                if !resp3 {
                    put_number(out, b'*', 2);
                }
                encode(key, protocol, out);
                encode(value, protocol, out);
            }
        }
        Reply::Map(pairs) => {
            let (sign, count) = if resp3 { (b'%', 1) } else { (b'*', 2) };
            put_number(out, sign, (pairs.len() * count) as i64);
            for (key, value) in pairs {
                encode(key, protocol, out);
                encode(value, protocol, out);
            }
        }
        Reply::Pairs(pairs) => {
            let count = if resp3 { 1 } else { 2 };
            put_number(out, b'*', (pairs.len() * count) as i64);
            for (one, other) in pairs {
                if resp3 {
                    put_number(out, b'*', 2);
                }
                encode(one, protocol, out);
                encode(other, protocol, out);
            }
        }
        Reply::Double(text) if resp3 => put_line(out, b',', text),
        Reply::Double(text) => put_bulk(out, b'$', text),
        Reply::Boolean(yes) if resp3 => put_line(out, b'#', if *yes { b"t" } else { b"f" }),
        Reply::Boolean(yes) => put_number(out, b':', i64::from(*yes)),
        Reply::Verbatim(format, text) if resp3 => {
            put_bulk(out, b'=', &[&format[..], b":", text].concat())
        }
        Reply::BigNumber(digits) if resp3 => put_line(out, b'(', digits),
        Reply::Verbatim(_, text) | Reply::BigNumber(text) => put_bulk(out, b'$', text),
    }
}

/// The sign and the number in the header of an encoded reply.
pub(crate) fn header_of(encoded: &Encoded, protocol: Protocol) -> (u8, usize) {
    let length = encoded.length as usize;
    match (protocol, encoded.aggregate) {
        (Protocol::Resp2, _) | (_, Aggregate::Array) => (b'*', length),
        (Protocol::Resp3, Aggregate::Set) => (b'~', length),
        (Protocol::Resp3, Aggregate::Map) => (b'%', length / 2),
        (Protocol::Resp3, Aggregate::Scores) => (b'*', length / 2),
    }
}

/// Whether its chunks need [`put_scores`]. Others are sent as they are.
pub(crate) fn is_converted(encoded: &Encoded, protocol: Protocol) -> bool {
    protocol == Protocol::Resp3 && encoded.aggregate == Aggregate::Scores
}

/// Appends a chunk of members and scores in RESP 3.
pub(crate) fn put_scores(out: &mut BytesMut, chunk: &[u8]) {
    let mut tokens = Token::all_in(chunk);
    while let (Some(Token::String(member)), Some(Token::String(score))) =
        (tokens.next(), tokens.next())
    {
        out.put_slice(b"*2\r\n");
        put_bulk(out, b'$', member);
        put_line(out, b',', score);
    }
}

fn put_line(out: &mut BytesMut, sign: u8, text: &[u8]) {
    out.reserve(text.len() + 3);
    out.put_u8(sign);
    out.put_slice(text);
    out.put_slice(b"\r\n");
}

fn put_error(out: &mut BytesMut, text: &str) {
    out.put_u8(b'-');
    out.extend(text.bytes().map(|byte| match byte {
        b'\r' | b'\n' => b' ',
        other => other,
    }));
    out.put_slice(b"\r\n");
}

fn put_items(out: &mut BytesMut, protocol: Protocol, sign: u8, items: &[Reply]) {
    put_number(out, sign, items.len() as i64);
    for item in items {
        encode(item, protocol, out);
    }
}

fn put_bulk(out: &mut BytesMut, sign: u8, bytes: &[u8]) {
    out.reserve(bytes.len() + 24);
    put_number(out, sign, bytes.len() as i64);
    out.put_slice(bytes);
    out.put_slice(b"\r\n");
}

/// A sign, a number in decimal, and a line break. On every reply's path, so without formatting.
pub(super) fn put_number(out: &mut BytesMut, sign: u8, number: i64) {
    // A sign, a minus, 19 digits, two for the line break.
    let mut text = [0u8; 23];
    let mut at = text.len() - 2;
    text[at..].copy_from_slice(b"\r\n");
    let mut rest = number.unsigned_abs();
    loop {
        at -= 1;
        text[at] = b'0' + (rest % 10) as u8;
        rest /= 10;
        if rest == 0 {
            break;
        }
    }
    if number < 0 {
        at -= 1;
        text[at] = b'-';
    }
    at -= 1;
    text[at] = sign;
    out.put_slice(&text[at..]);
}

/// About the bytes that [`encode`] writes for a reply: exactly so for a string.
pub(crate) fn size_of(reply: &Reply) -> usize {
    let header = |length: usize| 4 + length.checked_ilog10().unwrap_or(0) as usize;
    match reply {
        Reply::Bulk(bytes) | Reply::Double(bytes) | Reply::Verbatim(_, bytes) => {
            header(bytes.len()) + bytes.len() + 2
        }
        Reply::Encoded(encoded) => header(encoded.length as usize) + encoded.bytes(),
        Reply::Array(all) | Reply::Set(all) | Reply::Push(all) | Reply::Shaped(_, all) => {
            header(all.len()) + all.iter().map(size_of).sum::<usize>()
        }
        Reply::Map(pairs) | Reply::Pairs(pairs) | Reply::ByKey(pairs) => {
            let sizes = pairs
                .iter()
                .map(|(key, value)| size_of(key) + size_of(value));
            header(pairs.len()) + sizes.sum::<usize>()
        }
        _ => 5,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(reply: &Reply, protocol: Protocol) -> String {
        let mut out = BytesMut::new();
        encode(reply, protocol, &mut out);
        String::from_utf8(out.to_vec()).unwrap()
    }

    #[test]
    fn each_kind_in_both_protocols() {
        let pair = (Reply::text("k"), Reply::Nil);
        for (reply, resp2, resp3) in [
            (Reply::Ok, "+OK\r\n", "+OK\r\n"),
            (
                Reply::Integer(i64::MIN),
                ":-9223372036854775808\r\n",
                ":-9223372036854775808\r\n",
            ),
            (Reply::Integer(0), ":0\r\n", ":0\r\n"),
            (Reply::text(""), "$0\r\n\r\n", "$0\r\n\r\n"),
            (Reply::Nil, "$-1\r\n", "_\r\n"),
            (
                Reply::Error("ERR a\r\nb".into()),
                "-ERR a  b\r\n",
                "-ERR a  b\r\n",
            ),
            (
                Reply::Map(vec![pair]),
                "*2\r\n$1\r\nk\r\n$-1\r\n",
                "%1\r\n$1\r\nk\r\n_\r\n",
            ),
            (
                Reply::Set(vec![Reply::Integer(1)]),
                "*1\r\n:1\r\n",
                "~1\r\n:1\r\n",
            ),
            (Reply::Double("1.5".into()), "$3\r\n1.5\r\n", ",1.5\r\n"),
            (
                Reply::Pairs(vec![(Reply::Integer(1), Reply::Integer(2))]),
                "*2\r\n:1\r\n:2\r\n",
                "*1\r\n*2\r\n:1\r\n:2\r\n",
            ),
            (
                Reply::ByKey(vec![(Reply::Integer(1), Reply::Integer(2))]),
                "*1\r\n*2\r\n:1\r\n:2\r\n",
                "%1\r\n:1\r\n:2\r\n",
            ),
            (Reply::Boolean(true), ":1\r\n", "#t\r\n"),
            (
                Reply::verbatim("hi".into()),
                "$2\r\nhi\r\n",
                "=6\r\ntxt:hi\r\n",
            ),
        ] {
            assert_eq!(encoded(&reply, Protocol::Resp2), resp2);
            assert_eq!(encoded(&reply, Protocol::Resp3), resp3);
        }
    }
}
