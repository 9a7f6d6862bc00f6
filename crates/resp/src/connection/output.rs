//! The replies of one connection on their way to the socket.
//!
//! A short reply is encoded at once. A long one is kept as a value and encoded piece by piece as
//! the client reads, so it never exists twice, and what has been sent is freed. Values that many
//! replies share, such as a published message, stay shared until then.
//!
//! **Invariants**
//!
//! 1. The pieces together are the bytes that [`encode`] gives for the replies, in order.
//! 2. [`Output::len`] is zero exactly if nothing is left.

use std::collections::VecDeque;
use std::vec::IntoIter;

use bytes::{BufMut, Bytes, BytesMut};
use mds_commands::Reply;
use mds_node::front::UnencodedOutput;

use crate::reply::{Protocol, encode, header_of, is_converted, put_number, put_scores};

/// The approximate size of the pieces of a long reply. A shorter reply is encoded whole.
const PIECE_BYTES: usize = 256 * 1024;

/// From this size on, a reply is worth leaving to an I/O thread. Encoding a shorter one costs less
/// than handing it over.
const HANDED_BYTES_MIN: usize = 1024;

/// A published message is encoded late from this size on, because every subscriber has a copy.
const SHARED_BYTES_MIN: usize = 4 * 1024;

/// An idle connection keeps no larger buffer.
const KEPT_BYTES_MAX: usize = 1024;

/// What an element counts for besides its content.
const ELEMENT_BYTES: usize = 16;

/// What is not encoded yet.
#[derive(Debug)]
enum Deferred {
    /// Bytes that are sent as they are.
    Raw(Bytes),
    /// A chunk of members and scores, which is sent in RESP 3.
    Scores(Bytes),
    Reply(Reply, Protocol),
    Items(IntoIter<Reply>, Protocol),
    /// With the bytes that precede each pair.
    Pairs(IntoIter<(Reply, Reply)>, &'static [u8], Protocol),
}

/// The unsent replies of a connection.
#[derive(Debug, Default)]
pub(crate) struct Output {
    /// It comes first.
    deferred: VecDeque<Deferred>,
    /// The sum of its [`weight`]s and raw bytes.
    deferred_bytes: usize,
    /// The encoded replies after it.
    tail: BytesMut,
    /// The length of the last tail, which the next one is likely to reach.
    expected_bytes: usize,
    /// An I/O thread encodes what is deferred.
    defers_more: bool,
}

/// Output for an I/O thread, and the size of its pieces.
#[derive(Debug)]
pub(crate) struct Unencoded(Output, usize);

impl UnencodedOutput for Unencoded {
    fn bytes(&self) -> usize {
        self.0.len()
    }

    fn next_piece(&mut self) -> Option<BytesMut> {
        self.0.take(true, self.1)
    }
}

/// The approximate length of a reply's encoding. That of an aggregate is the sum of its elements'
/// and [`ELEMENT_BYTES`].
pub(crate) fn weight(reply: &Reply) -> usize {
    reply.approximate_bytes(ELEMENT_BYTES)
}

impl Output {
    /// The approximate number of bytes.
    pub(crate) fn len(&self) -> usize {
        self.deferred_bytes + self.tail.len()
    }

    /// Appends a reply, and returns its [`weight`].
    pub(crate) fn put(&mut self, reply: Reply, protocol: Protocol) -> usize {
        if let Reply::Shaped(shape, parts) = reply {
            return self.put(shape.arrange(parts, protocol == Protocol::Resp3), protocol);
        }
        let bytes = weight(&reply);
        let deferred_from = match self.defers_more {
            true => HANDED_BYTES_MIN,
            false => PIECE_BYTES,
        };
        match bytes < deferred_from {
            true => self.encode(&reply, protocol),
            false => self.defer(reply, protocol, bytes),
        }
        bytes
    }

    /// Appends a message that other connections get too, and returns the bytes that were copied.
    pub(crate) fn put_shared(&mut self, message: &Reply, protocol: Protocol) -> usize {
        let bytes = weight(message);
        if bytes < SHARED_BYTES_MIN {
            self.encode(message, protocol);
        } else {
            self.defer(message.clone(), protocol, bytes);
        }
        bytes.min(SHARED_BYTES_MIN)
    }

    /// Leaves more replies for [`Output::take_unencoded`].
    pub(crate) fn defer_more(&mut self) {
        self.defers_more = true;
    }

    /// All of it, if an I/O thread has something to encode.
    pub(crate) fn take_unencoded(&mut self, piece_bytes: usize) -> Option<Unencoded> {
        if !self.defers_more || self.deferred_bytes == 0 {
            return None;
        }
        // Else the tail would take a write of its own.
        self.defer_tail();
        let all = std::mem::take(self);
        self.defer_more();
        Some(Unencoded(all, piece_bytes))
    }

    /// Appends all of another output.
    pub(crate) fn append(&mut self, later: Output) {
        if later.deferred_bytes > 0 {
            self.defer_tail();
            self.deferred.extend(later.deferred);
            self.deferred_bytes += later.deferred_bytes;
        }
        self.tail.unsplit(later.tail);
    }

    fn encode(&mut self, reply: &Reply, protocol: Protocol) {
        self.tail.reserve(std::mem::take(&mut self.expected_bytes));
        encode(reply, protocol, &mut self.tail);
    }

    fn defer(&mut self, reply: Reply, protocol: Protocol, bytes: usize) {
        self.defer_tail();
        self.deferred_bytes += bytes;
        self.deferred.push_back(Deferred::Reply(reply, protocol));
    }

    fn defer_tail(&mut self) {
        self.deferred_bytes += self.tail.len();
        if !self.tail.is_empty() {
            let before = std::mem::take(&mut self.tail).freeze();
            self.deferred.push_back(Deferred::Raw(before));
        }
    }

    /// The next bytes to send. Long replies are encoded only if the socket `has_room`, in pieces of
    /// about `piece_bytes`.
    pub(crate) fn take(&mut self, has_room: bool, piece_bytes: usize) -> Option<BytesMut> {
        if self.deferred_bytes > 0 {
            return has_room.then(|| self.next_piece(piece_bytes.min(PIECE_BYTES)));
        }
        match self.tail.len() {
            0 => None,
            1..=KEPT_BYTES_MAX if self.tail.capacity() <= KEPT_BYTES_MAX => Some(self.tail.split()),
            bytes => {
                self.expected_bytes = bytes.min(PIECE_BYTES);
                Some(std::mem::take(&mut self.tail))
            }
        }
    }

    fn next_piece(&mut self, piece_bytes: usize) -> BytesMut {
        // The last header may reach beyond the end.
        let capacity = piece_bytes.min(self.deferred_bytes) + 2 * ELEMENT_BYTES;
        let mut piece = BytesMut::with_capacity(capacity);
        while piece.len() < piece_bytes
            && let Some(next) = self.deferred.pop_front()
        {
            let room = piece_bytes - piece.len();
            match next {
                Deferred::Raw(mut bytes) => {
                    let part = bytes.split_to(room.min(bytes.len()));
                    piece.put_slice(&part);
                    self.deferred_bytes -= part.len();
                    if !bytes.is_empty() {
                        self.deferred.push_front(Deferred::Raw(bytes));
                    }
                }
                Deferred::Scores(chunk) => {
                    let mut converted = BytesMut::with_capacity(chunk.len());
                    put_scores(&mut converted, &chunk);
                    self.deferred_bytes = self.deferred_bytes - chunk.len() + converted.len();
                    self.deferred.push_front(Deferred::Raw(converted.freeze()));
                }
                Deferred::Reply(reply, protocol) => self.begin(reply, protocol, room, &mut piece),
                Deferred::Items(mut items, protocol) => {
                    if let Some(item) = items.next() {
                        self.deferred.push_front(Deferred::Items(items, protocol));
                        self.begin(item, protocol, room, &mut piece);
                    }
                }
                Deferred::Pairs(mut pairs, header, protocol) => {
                    if let Some((first, second)) = pairs.next() {
                        let rest = Deferred::Pairs(pairs, header, protocol);
                        self.deferred.push_front(rest);
                        self.deferred.push_front(Deferred::Reply(second, protocol));
                        piece.put_slice(header);
                        self.begin(first, protocol, room, &mut piece);
                    }
                }
            }
        }
        if self.deferred_bytes == 0 {
            self.deferred = VecDeque::new();
        }
        piece
    }

    /// Encodes a reply that fits into `room`. Of another it encodes the header, and defers the
    /// rest.
    fn begin(&mut self, reply: Reply, protocol: Protocol, room: usize, piece: &mut BytesMut) {
        const PAIR: &[u8] = b"*2\r\n";
        let bytes = weight(&reply);
        let resp3 = protocol == Protocol::Resp3;
        let items = |sign, items: Vec<Reply>| {
            (
                sign,
                items.len(),
                Deferred::Items(items.into_iter(), protocol),
            )
        };
        let pairs = |sign, each, header, pairs: Vec<(Reply, Reply)>| {
            let count = pairs.len() * each;
            (
                sign,
                count,
                Deferred::Pairs(pairs.into_iter(), header, protocol),
            )
        };
        let (sign, count, rest) = match (reply, bytes > room) {
            (Reply::Bulk(bytes), true) => {
                self.deferred_bytes += 2;
                self.deferred.push_front(Deferred::Raw("\r\n".into()));
                (b'$', bytes.len(), Deferred::Raw(bytes))
            }
            (Reply::Encoded(mut encoded), true) => {
                let (sign, count) = header_of(&encoded, protocol);
                let defer = if is_converted(&encoded, protocol) {
                    Deferred::Scores
                } else {
                    Deferred::Raw
                };
                for chunk in encoded.chunks.drain(..).rev() {
                    self.deferred.push_front(defer(chunk));
                }
                (sign, count, Deferred::Raw(Bytes::new()))
            }
            (Reply::Push(all), true) if resp3 => items(b'>', all),
            (Reply::Set(all), true) if resp3 => items(b'~', all),
            (Reply::Array(all) | Reply::Push(all) | Reply::Set(all), true) => items(b'*', all),
            (Reply::Map(all) | Reply::ByKey(all), true) if resp3 => pairs(b'%', 1, &[], all),
            (Reply::Map(all) | Reply::Pairs(all), true) if !resp3 => pairs(b'*', 2, &[], all),
            (Reply::Pairs(all) | Reply::ByKey(all), true) => pairs(b'*', 1, PAIR, all),
            (whole, _) => {
                self.deferred_bytes -= bytes;
                return encode(&whole, protocol, piece);
            }
        };
        self.deferred_bytes -= ELEMENT_BYTES;
        put_number(piece, sign, count as i64);
        self.deferred.push_front(rest);
    }
}

#[cfg(test)]
mod tests {
    use mds_commands::Aggregate::{Array, Map, Scores, Set};
    use mds_commands::Encoder;
    use proptest::prelude::*;

    use super::*;

    fn any_reply() -> impl Strategy<Value = Reply> {
        let leaf = prop_oneof![
            Just(Reply::Nil),
            Just(Reply::double(1.5)),
            any::<i64>().prop_map(Reply::Integer),
            (0..40_usize).prop_map(|bytes| Reply::Bulk(vec![b's'; bytes].into())),
            (0..9_000_usize).prop_map(|bytes| Reply::Bulk(vec![b'l'; bytes].into())),
        ];
        leaf.prop_recursive(3, 24, 5, |inner| {
            let items = || prop::collection::vec(inner.clone(), 0..5);
            let pairs = || prop::collection::vec((inner.clone(), inner.clone()), 0..3);
            prop_oneof![
                items().prop_map(Reply::Array),
                items().prop_map(Reply::Push),
                items().prop_map(Reply::Set),
                pairs().prop_map(Reply::Map),
                pairs().prop_map(Reply::Pairs),
                pairs().prop_map(Reply::ByKey),
            ]
        })
    }

    proptest! {
        #[test]
        fn the_pieces_are_the_encoding_of_the_replies(
            replies in prop::collection::vec((any_reply(), any::<bool>(), any::<bool>()), 1..6),
            piece_bytes in 20..5_000_usize,
        ) {
            let (mut output, mut whole, mut sent) = (Output::default(), BytesMut::new(), vec![]);
            for (reply, is_resp3, is_read) in replies {
                let protocol = if is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 };
                encode(&reply, protocol, &mut whole);
                let mut later = Output::default();
                later.put_shared(&reply, protocol);
                output.append(later);
                sent.extend(output.take(is_read, piece_bytes).unwrap_or_default());
            }
            while let Some(piece) = output.take(true, piece_bytes) {
                prop_assert!(!piece.is_empty());
                sent.extend(piece);
            }
            prop_assert!(sent == whole && output.len() == 0);
        }
    }

    proptest! {
        #[test]
        fn an_encoded_reply_is_sent_like_its_decoded_form(
            aggregate in prop::sample::select(&[Array, Set, Map, Scores][..]),
            pairs in prop::collection::vec((0..3_000_usize, any::<i32>()), 0..120),
            is_resp3 in any::<bool>(),
            piece_bytes in 20..100_000_usize,
        ) {
            let protocol = if is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 };
            let mut encoder = Encoder::new(aggregate);
            for (bytes, score) in pairs {
                encoder.add_pair(&vec![b'm'; bytes], score.to_string().as_bytes());
            }
            let reply = Reply::Encoded(encoder.finish());
            let mut expected = BytesMut::new();
            encode(&reply.clone().decoded(), protocol, &mut expected);
            let mut whole = BytesMut::new();
            encode(&reply, protocol, &mut whole);
            let mut output = Output::default();
            output.put_shared(&reply, protocol);
            let sent = Vec::from_iter(std::iter::from_fn(|| output.take(true, piece_bytes)));
            prop_assert!(whole == expected && sent.concat() == expected && output.len() == 0);
        }
    }

    #[test]
    fn a_long_reply_is_encoded_only_as_far_as_it_is_read() {
        let value = Bytes::from(vec![0; 16 << 20]);
        let mut output = Output::default();
        // 16 GiB if it were encoded whole.
        let reply = Reply::Array(vec![Reply::Bulk(value); 1024]);
        output.put(reply, Protocol::Resp2);
        assert_eq!(output.take(false, usize::MAX), None);
        assert_eq!(output.take(true, usize::MAX).unwrap().len(), PIECE_BYTES);
    }
}
