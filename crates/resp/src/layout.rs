//! Parsing on an I/O thread: finding the commands in one read, without the connection's state.
//!
//! A read may begin inside a command, so the search can mistake a part of a value for a command.
//! That is harmless: the connection's [`Parser`] uses an entry only if its own next command starts
//! at exactly that byte, and parses all else itself.
//!
//! A [`Layout`] holds for each command the bytes from its start to the end of the read, the number
//! of its arguments, and the start and the end of each within the command.
//!
//! **Invariant**: a parser gives the same commands and errors with a layout as without.

use mds_node::front::Layout;

use super::codec::Parser;

/// Finds the commands of a read. Its time is linear in the length.
pub(super) fn parse(bytes: &[u8]) -> Layout {
    let (mut layout, mut parser, mut rest) = (Vec::new(), Parser::default(), bytes);
    while !rest.is_empty() {
        let (length, places) = parser.scan(rest);
        if places.is_empty() {
            let skipped = &rest[length.max(1)..];
            let line = memchr::memmem::find(skipped, b"\n*");
            rest = line.map_or(&[], |at| &skipped[at + 1..]);
            continue;
        }
        layout.reserve(2 + 2 * places.len());
        layout.extend([rest.len() as u32, places.len() as u32]);
        layout.extend(places.iter().flat_map(|&(start, end)| [start, end]));
        rest = &rest[length..];
    }
    Layout(layout)
}

/// The unused entries of a layout, which describes the end of a connection's input.
#[derive(Default, Debug)]
pub(super) struct Parsed {
    layout: Vec<u32>,
    at: usize,
}

impl From<Layout> for Parsed {
    fn from(Layout(layout): Layout) -> Parsed {
        Parsed { layout, at: 0 }
    }
}

impl Parsed {
    /// Appends the arguments of the command at the head of an input of this length, if that is
    /// known, and returns its length.
    pub(super) fn take(&mut self, input: usize, places: &mut Vec<(u32, u32)>) -> Option<usize> {
        while let [distance, count, rest @ ..] = &self.layout[self.at..] {
            let (distance, count) = (*distance as usize, *count as usize);
            if distance < input {
                return None;
            }
            self.at += 2 + 2 * count;
            if distance == input {
                let pairs = &rest.as_chunks().0[..count];
                places.extend(pairs.iter().map(|&[start, end]| (start, end)));
                if self.at == self.layout.len() {
                    *self = Parsed::default();
                }
                return places.last().map(|(_, end)| *end as usize + "\r\n".len());
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use proptest::prelude::*;

    use super::*;
    use crate::codec::{Command, ProtocolError};

    fn array(words: &[&[u8]]) -> Vec<u8> {
        let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
        for word in words {
            bytes.extend([format!("${}\r\n", word.len()).as_bytes(), word, b"\r\n"].concat());
        }
        bytes
    }

    /// The commands of a stream that arrives in reads of this length, up to its first error.
    fn commands(
        stream: &[u8],
        (read, is_guarded): (usize, bool),
        parse: fn(&[u8]) -> Layout,
    ) -> Vec<Result<Vec<Vec<u8>>, ProtocolError>> {
        let (mut parser, mut input) = (Parser::default(), BytesMut::new());
        parser.is_guarded = is_guarded;
        let (mut command, mut all) = (Command::default(), Vec::new());
        for bytes in stream.chunks(read) {
            input.extend_from_slice(bytes);
            parser.parsed = parse(bytes).into();
            loop {
                match parser.next(&mut input, &mut command) {
                    Ok(true) => all.push(Ok(command.args_from(0).map(Vec::from).collect())),
                    Ok(false) => break,
                    Err(error) => return [all, vec![Err(error)]].concat(),
                }
            }
        }
        all
    }

    #[test]
    fn the_commands_after_a_partial_one_are_found() {
        let get = array(&[b"GET", b"k"]);
        let read = [&get[7..], &get, &get, &get[..9]].concat();
        let mut parsed = Parsed::from(parse(&read));
        let mut places = Vec::new();
        assert_eq!(parsed.take(read.len(), &mut places), None);
        for before in [2, 1] {
            let input = before * get.len() + 9;
            assert_eq!(parsed.take(input, &mut places), Some(get.len()));
        }
        assert_eq!(places, [(8, 11), (17, 18), (8, 11), (17, 18)]);
    }

    proptest! {
        #[test]
        fn a_layout_changes_no_result(
            parts in prop::collection::vec(0..12usize, 0..30),
            read in 1..200usize,
            is_guarded: bool,
        ) {
            let get = array(&[b"GET", b"k"]);
            let disguised = [b"\r\n", &get[..], &get].concat();
            let part = |kind| match kind {
                0..4 => get.clone(),
                4..7 => array(&[b"SET", b"", &disguised]),
                7 => array(&[&b"x"[..]; 11]),
                8 => b"PING\r\n".to_vec(),
                9 => b"*0\r\n".to_vec(),
                10 => b"ECHO ".to_vec(),
                _ => b"*1\r\n$1\r\nxy\r\n".to_vec(),
            };
            let stream: Vec<u8> = parts.into_iter().flat_map(part).collect();
            let plain = commands(&stream, (read, is_guarded), |_| Layout::default());
            prop_assert_eq!(commands(&stream, (read, is_guarded), parse), plain);
        }
    }
}
