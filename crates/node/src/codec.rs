//! The form that Redis replies, scripts and published messages have in the messages between nodes.

use std::borrow::Cow;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use mds_commands::{Aggregate, Encoded, Published, Reply, Shape};
use mds_exec::Program;

use crate::wire::{Publish, ScriptPlace};

/// A shorter text stays in its command.
const TEXT_BYTES_MIN: usize = 64;

/// The places of a program's texts. The link fills in their numbers.
pub(crate) fn script_places(program: &Program) -> Vec<ScriptPlace> {
    let mut places = program.text_places();
    places.retain(|word| program.words()[*word].len() >= TEXT_BYTES_MIN);
    let place = |word| ScriptPlace {
        word: word as u32,
        number: 0,
    };
    places.into_iter().map(place).collect()
}

/// The message that carries what a command has published.
pub fn publish_of(published: Published) -> Publish {
    Publish {
        channel: published.channel,
        message: published.message,
        is_sharded: published.is_sharded,
    }
}

/// The deepest nesting of replies. That of `JSON.RESP` is as deep as its document.
const DEPTH_MAX: usize = 144;

/// The types of an encoded reply, which needs feature level 16.
const AGGREGATES: [Aggregate; 4] = [
    Aggregate::Array,
    Aggregate::Set,
    Aggregate::Map,
    Aggregate::Scores,
];

/// The binary form of a reply: a letter for its type, then its content.
pub(crate) fn encode_reply(reply: &Reply) -> Bytes {
    // A buffer that grows would need twice the memory of a long reply.
    let bytes = reply.approximate_bytes(1 + size_of::<i64>());
    // Each chunk of an encoded reply has a header.
    let mut out = BytesMut::with_capacity(bytes + bytes / 1024 + 16);
    put_reply(reply, &mut out);
    out.freeze()
}

fn put_reply(reply: &Reply, out: &mut BytesMut) {
    let put_bytes = |out: &mut BytesMut, letter, bytes: &[u8]| {
        out.put_u8(letter);
        out.put_u32_le(bytes.len() as u32);
        out.put_slice(bytes);
    };
    let put_all = |out: &mut BytesMut, letter, replies: &[Reply]| {
        out.put_u8(letter);
        out.put_u32_le(replies.len() as u32);
        replies.iter().for_each(|reply| put_reply(reply, out));
    };
    let put_pairs = |out: &mut BytesMut, letter, pairs: &[(Reply, Reply)]| {
        out.put_u8(letter);
        out.put_u32_le(pairs.len() as u32);
        for (one, other) in pairs {
            put_reply(one, out);
            put_reply(other, out);
        }
    };
    match reply {
        Reply::Ok => out.put_u8(b'+'),
        Reply::Status(text) => put_bytes(out, b's', text.as_bytes()),
        Reply::Line(text) => put_bytes(out, b's', text),
        Reply::Nil => out.put_u8(b'_'),
        Reply::NilArray => out.put_u8(b'!'),
        Reply::Integer(number) => {
            out.put_u8(b':');
            out.put_i64_le(*number);
        }
        Reply::Bulk(bytes) => put_bytes(out, b'$', bytes),
        Reply::Error(text) => put_bytes(out, b'-', text.as_bytes()),
        Reply::Double(text) => put_bytes(out, b',', text),
        Reply::Boolean(yes) => out.put_u8(if *yes { b't' } else { b'f' }),
        Reply::BigNumber(digits) => put_bytes(out, b'(', digits),
        Reply::Verbatim(format, text) => put_bytes(out, b'=', &[format, &text[..]].concat()),
        Reply::Array(replies) | Reply::Push(replies) => put_all(out, b'*', replies),
        Reply::Shaped(Shape::Either, parts) => put_all(out, b'e', parts),
        Reply::Shaped(Shape::Results, parts) => put_all(out, b'r', parts),
        Reply::Encoded(encoded) => {
            out.put_slice(&[b'E', encoded.aggregate as u8]);
            out.put_u32_le(encoded.length);
            out.put_u32_le(encoded.chunks.len() as u32);
            for chunk in &encoded.chunks {
                out.put_u32_le(chunk.len() as u32);
                out.put_slice(chunk);
            }
        }
        Reply::Set(replies) => put_all(out, b'~', replies),
        Reply::Map(pairs) => put_pairs(out, b'%', pairs),
        Reply::Pairs(pairs) => put_pairs(out, b'2', pairs),
        Reply::ByKey(pairs) => put_pairs(out, b'k', pairs),
    }
}

/// Reads what [`encode_reply`] wrote.
pub(crate) fn decode_reply(mut bytes: Bytes) -> Option<Reply> {
    decode_within(&mut bytes, DEPTH_MAX)
}

fn decode_within(bytes: &mut Bytes, depth: usize) -> Option<Reply> {
    let take = |bytes: &mut Bytes| {
        let length = bytes.try_get_u32_le().ok()? as usize;
        (length <= bytes.len()).then(|| bytes.split_to(length))
    };
    // Each takes a byte at least.
    let count = |bytes: &mut Bytes| {
        let count = bytes.try_get_u32_le().ok()?;
        (depth > 0 && count as usize <= bytes.len()).then_some(count)
    };
    let list = |bytes: &mut Bytes| {
        let replies = (0..count(bytes)?).map(|_| decode_within(bytes, depth - 1));
        replies.collect::<Option<Vec<Reply>>>()
    };
    let pairs = |bytes: &mut Bytes| {
        let count = count(bytes)?;
        let pair = |_| {
            let one = decode_within(bytes, depth - 1)?;
            Some((one, decode_within(bytes, depth - 1)?))
        };
        (0..count).map(pair).collect::<Option<Vec<_>>>()
    };
    Some(match bytes.try_get_u8().ok()? {
        b'+' => Reply::Ok,
        b's' => status_of(&take(bytes)?),
        b'_' => Reply::Nil,
        b'!' => Reply::NilArray,
        b':' => Reply::Integer(bytes.try_get_i64_le().ok()?),
        b'$' => Reply::Bulk(take(bytes)?),
        b'-' => Reply::Error(Cow::Owned(String::from_utf8(take(bytes)?.to_vec()).ok()?)),
        b',' => Reply::Double(take(bytes)?),
        b't' => Reply::Boolean(true),
        b'f' => Reply::Boolean(false),
        b'(' => Reply::big_number(&take(bytes)?),
        b'=' => {
            let all = take(bytes)?;
            let (format, text) = all.split_first_chunk()?;
            Reply::Verbatim(*format, all.slice_ref(text))
        }
        b'*' => Reply::Array(list(bytes)?),
        b'e' => Reply::Shaped(Shape::Either, list(bytes)?),
        b'r' => Reply::Shaped(Shape::Results, list(bytes)?),
        b'E' => {
            let aggregate = bytes.try_get_u8().ok()?;
            let encoded = Encoded {
                aggregate: AGGREGATES
                    .into_iter()
                    .find(|known| *known as u8 == aggregate)?,
                length: bytes.try_get_u32_le().ok()?,
                chunks: (0..count(bytes)?)
                    .map(|_| take(bytes))
                    .collect::<Option<_>>()?,
            };
            Reply::Encoded(encoded)
        }
        b'~' => Reply::Set(list(bytes)?),
        b'%' => Reply::Map(pairs(bytes)?),
        b'2' => Reply::Pairs(pairs(bytes)?),
        b'k' => Reply::ByKey(pairs(bytes)?),
        _ => return None,
    })
}

/// Simple strings that commands answer with. Scripts have others.
fn status_of(text: &Bytes) -> Reply {
    const KNOWN: [&str; 9] = [
        "PONG", "QUEUED", "none", "string", "hash", "list", "set", "zset", "stream",
    ];
    let known = KNOWN.iter().find(|known| known.as_bytes() == text);
    known.map_or_else(|| Reply::line(text), |known| Reply::Status(known))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_to_a_client_survives_the_way_and_garbage_is_refused() {
        let text = || Bytes::from_static(b"text");
        let reply = Reply::Array(vec![
            Reply::Ok,
            Reply::Nil,
            Reply::Integer(-7),
            Reply::Bulk(text()),
            Reply::Error("ERR no".into()),
            Reply::Status("none"),
            Reply::NilArray,
            Reply::double(1.5),
            Reply::Boolean(false),
            Reply::big_number(b"12"),
            Reply::Verbatim(*b"txt", text()),
            Reply::Set(vec![Reply::Nil]),
            Reply::Map(vec![(Reply::Nil, Reply::Ok)]),
            Reply::Pairs(vec![(Reply::Ok, Reply::Nil)]),
            Reply::ByKey(vec![(Reply::Ok, Reply::Nil)]),
            Reply::Encoded(mds_commands::Encoder::of(Aggregate::Map, ["name", "value"]).finish()),
        ]);
        let bytes = encode_reply(&reply);
        assert_eq!(decode_reply(bytes.clone()), Some(reply));
        for length in 0..bytes.len() {
            assert_eq!(decode_reply(bytes.slice(..length)), None);
        }
        let endless = Bytes::from([b'*', 1, 0, 0, 0].repeat(100_000));
        assert_eq!(decode_reply(endless.clone()), None);
    }
}
