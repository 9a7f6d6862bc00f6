//! Replies with many elements, which commands copy from records and pages straight into RESP.
//!
//! Such a reply has no object for each element. Its chunks hold the elements in RESP 2. In RESP 3
//! only its header differs, and the form of scores.
//!
//! **Invariants**
//!
//! 1. A client cannot tell an encoded reply from its [decoded](Encoded::decode) form.
//! 2. A chunk holds whole elements, and in a map or a list of scores whole pairs.

use bytes::Bytes;

use crate::Reply;
use crate::number::with_double_text;

/// A chunk takes no further element beyond this size.
const CHUNK_BYTES: usize = 64 * 1024;

/// What RESP adds to a string of up to 999 bytes.
pub(crate) const STRING_OVERHEAD_BYTES: usize = 8;

/// The longest text of a score.
const SCORE_BYTES_MAX: usize = 24;

/// The type of an encoded reply. Its number is part of the messages between nodes.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Aggregate {
    /// As [`Reply::Array`], of strings or of arrays.
    Array = 0,
    /// As [`Reply::Set`], of strings.
    Set = 1,
    /// As [`Reply::Map`], of strings.
    Map = 2,
    /// As [`Reply::Pairs`], each of a string and a [`Reply::Double`].
    Scores = 3,
}

/// A reply whose elements are encoded.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Encoded {
    /// Its type.
    pub aggregate: Aggregate,
    /// The length of its array in RESP 2, in which a pair counts twice.
    pub length: u32,
    /// The elements in RESP 2.
    pub chunks: Vec<Bytes>,
}

/// A part of an encoded element.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Token<'a> {
    /// A bulk string.
    String(&'a [u8]),
    /// The header of an array with so many elements.
    Array(usize),
}

impl<'a> Token<'a> {
    /// The tokens of a chunk, up to the first that is malformed.
    pub fn all_in(mut chunk: &'a [u8]) -> impl Iterator<Item = Token<'a>> {
        std::iter::from_fn(move || Token::take(&mut chunk))
    }

    #[inline]
    fn take(rest: &mut &'a [u8]) -> Option<Token<'a>> {
        let sign = *rest.split_off_first()?;
        let mut number = 0_usize;
        while let digit @ b'0'..=b'9' = *rest.split_off_first()? {
            number = number.checked_mul(10)?.checked_add((digit - b'0').into())?;
        }
        rest.split_off_first()?;
        if sign == b'*' {
            return Some(Token::Array(number));
        }
        let string = rest.split_off(..number)?;
        rest.split_off(..2)?;
        Some(Token::String(string))
    }
}

impl Encoded {
    /// The size of its elements.
    pub fn bytes(&self) -> usize {
        self.chunks.iter().map(Bytes::len).sum()
    }

    /// The tokens of all its elements.
    pub fn tokens(&self) -> impl Iterator<Item = Token<'_>> {
        self.chunks.iter().flat_map(|chunk| Token::all_in(chunk))
    }

    /// The same reply with an object for each element.
    pub fn decode(&self) -> Reply {
        let mut elements = Vec::new();
        for chunk in &self.chunks {
            let mut rest = &chunk[..];
            elements.extend(std::iter::from_fn(|| {
                take_element(chunk, &mut rest, DEPTH_MAX)
            }));
        }
        let pairs = |elements: Vec<Reply>, second: fn(Reply) -> Reply| {
            let mut elements = elements.into_iter();
            std::iter::from_fn(|| Some((elements.next()?, second(elements.next()?)))).collect()
        };
        let score = |text| match text {
            Reply::Bulk(text) => Reply::Double(text),
            other => other,
        };
        match self.aggregate {
            Aggregate::Array => Reply::Array(elements),
            Aggregate::Set => Reply::Set(elements),
            Aggregate::Map => Reply::Map(pairs(elements, std::convert::identity)),
            Aggregate::Scores => Reply::Pairs(pairs(elements, score)),
        }
    }
}

/// The deepest nesting of arrays in an element, which is that of a stream's entry.
const DEPTH_MAX: usize = 2;

fn take_element(chunk: &Bytes, rest: &mut &[u8], depth: usize) -> Option<Reply> {
    match Token::take(rest)? {
        Token::String(string) => Some(Reply::Bulk(chunk.slice_ref(string))),
        Token::Array(length) => {
            let depth = depth.checked_sub(1)?;
            let elements = (0..length).map(|_| take_element(chunk, rest, depth));
            elements.collect::<Option<_>>().map(Reply::Array)
        }
    }
}

/// Builds an [`Encoded`] reply.
pub struct Encoder {
    done: Encoded,
    /// The chunk that is being filled.
    open: Vec<u8>,
    /// An estimate of the bytes that no chunk has room for yet.
    expected_bytes: usize,
}

impl Encoder {
    /// An empty reply.
    pub fn new(aggregate: Aggregate) -> Encoder {
        Encoder {
            done: Encoded {
                aggregate,
                length: 0,
                chunks: Vec::new(),
            },
            open: Vec::new(),
            expected_bytes: 0,
        }
    }

    /// A reply with these strings.
    pub fn of(
        aggregate: Aggregate,
        strings: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> Encoder {
        let mut encoder = Encoder::new(aggregate);
        for string in strings {
            encoder.add(string.as_ref());
        }
        encoder
    }

    /// Notes that about so many more bytes will be added.
    pub(crate) fn expect(&mut self, bytes: usize) {
        self.expected_bytes = self.expected_bytes.saturating_add(bytes);
    }

    /// Whether it has no element.
    pub fn is_empty(&self) -> bool {
        self.done.length == 0
    }

    /// Adds a string.
    #[inline]
    pub fn add(&mut self, string: &[u8]) {
        self.begin(1, string.len() + STRING_OVERHEAD_BYTES);
        self.put_string(string);
    }

    /// Adds two strings.
    #[inline]
    pub fn add_pair(&mut self, name: &[u8], value: &[u8]) {
        self.begin(2, name.len() + value.len() + 2 * STRING_OVERHEAD_BYTES);
        self.put_string(name);
        self.put_string(value);
    }

    /// Adds a member, and its score unless this is a plain array.
    #[inline]
    pub(crate) fn add_member(&mut self, member: &[u8], score: f64) {
        if self.done.aggregate != Aggregate::Scores {
            return self.add(member);
        }
        self.begin(
            2,
            member.len() + SCORE_BYTES_MAX + 2 * STRING_OVERHEAD_BYTES,
        );
        self.put_string(member);
        with_double_text(score, |text| self.put_string(text.as_bytes()));
    }

    /// Begins so many elements, of about so many bytes together. The caller puts their tokens.
    #[inline]
    pub(crate) fn begin(&mut self, elements: u32, bytes: usize) {
        self.done.length = self.done.length.saturating_add(elements);
        if self.open.capacity() - self.open.len() < bytes {
            self.make_room(bytes);
        }
    }

    #[cold]
    fn make_room(&mut self, bytes: usize) {
        if self.open.len() + bytes > CHUNK_BYTES {
            self.close_chunk();
        }
        let is_first = self.done.chunks.is_empty();
        let usual = if is_first {
            self.expected_bytes
        } else {
            CHUNK_BYTES - self.open.len()
        };
        // The headers of long strings have more digits.
        let needed = bytes + 2 * STRING_OVERHEAD_BYTES;
        self.open.reserve(usual.min(CHUNK_BYTES).max(needed));
        self.expected_bytes = 0;
    }

    fn close_chunk(&mut self) {
        let chunk = std::mem::take(&mut self.open);
        if chunk.is_empty() {
            return;
        }
        // A reply is counted by its length for as long as its client has not read it.
        if chunk.capacity() > 2 * chunk.len() + 256 {
            self.done.chunks.push(Bytes::copy_from_slice(&chunk));
        } else {
            self.done.chunks.push(chunk.into());
        }
    }

    #[inline]
    pub(crate) fn put_string(&mut self, string: &[u8]) {
        self.put_header(b'$', string.len());
        self.open.extend_from_slice(string);
        self.open.extend_from_slice(b"\r\n");
    }

    #[inline]
    pub(crate) fn put_array(&mut self, length: usize) {
        self.put_header(b'*', length);
    }

    #[inline]
    fn put_header(&mut self, sign: u8, number: usize) {
        let digit = |number: usize| b'0' + (number % 10) as u8;
        let out = &mut self.open;
        match number {
            0..10 => out.extend_from_slice(&[sign, digit(number), b'\r', b'\n']),
            10..100 => {
                out.extend_from_slice(&[sign, digit(number / 10), digit(number), b'\r', b'\n']);
            }
            _ => {
                out.push(sign);
                out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
                out.extend_from_slice(b"\r\n");
            }
        }
    }

    /// The reply.
    pub fn finish(mut self) -> Encoded {
        self.close_chunk();
        self.done
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The lengths are around each change in the number of digits, and around that of a chunk.
    fn strings() -> impl Strategy<Value = Vec<Vec<u8>>> {
        let length = prop_oneof![
            20 => 0..12_usize,
            8 => 95..105_usize,
            4 => 995..1_005_usize,
            1 => CHUNK_BYTES - 40..CHUNK_BYTES + 40,
        ];
        let string = (length, any::<u8>()).prop_map(|(length, byte)| vec![byte; length]);
        prop::collection::vec(string, 0..200)
    }

    proptest! {
        #[test]
        fn a_reply_decodes_to_its_strings(strings in strings()) {
            let bulks = strings.iter().map(|string| Reply::Bulk(string.clone().into()));
            let encoded = Encoder::of(Aggregate::Set, &strings).finish();
            prop_assert_eq!(encoded.length as usize, strings.len());
            prop_assert_eq!(encoded.decode(), Reply::Set(bulks.collect()));
        }

        #[test]
        fn no_chunk_divides_a_pair(members in strings(), score in -1e9..1e9_f64) {
            let mut encoder = Encoder::new(Aggregate::Scores);
            members.iter().for_each(|member| encoder.add_member(member, score));
            let encoded = encoder.finish();
            for chunk in &encoded.chunks {
                prop_assert_eq!(Token::all_in(chunk).count() % 2, 0);
            }
            let pair = |name: &Vec<u8>| (Reply::Bulk(name.clone().into()), Reply::double(score));
            prop_assert_eq!(encoded.decode(), Reply::Pairs(members.iter().map(pair).collect()));
        }

        #[test]
        fn malformed_chunks_cause_no_panic(text in "[$*0-9a\r\n]{0,60}") {
            let chunks = vec![Bytes::from(text)];
            let encoded = Encoded { aggregate: Aggregate::Array, length: 3, chunks };
            prop_assert!(matches!(encoded.decode(), Reply::Array(_)));
        }
    }
}
