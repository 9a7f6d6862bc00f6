//! RESP: a client's commands, which must not depend on how they are split into reads, and a
//! server's replies. The parser of the I/O threads is private, so the files are compiled here.

#![no_main]
#![allow(dead_code, reason = "only the parsers are called")]

extern crate self as mds_node;

#[path = "../../crates/resp/src/codec.rs"]
mod codec;
#[path = "../../crates/resp/src/layout.rs"]
mod layout;

/// What those files import from `mds_node`.
mod front {
    pub struct Layout(pub Vec<u32>);
}

use std::io::Cursor;

use bytes::BytesMut;
use mds_transfer::redis::Connection;

/// The commands up to the first error, and whether there is one.
fn commands(bytes: &[u8], read_bytes: usize, has_io_thread: bool) -> (Vec<Vec<Vec<u8>>>, bool) {
    let (mut parser, mut input) = (codec::Parser::default(), BytesMut::new());
    let (mut command, mut all) = (codec::Command::default(), Vec::new());
    for read in bytes.chunks(read_bytes) {
        input.extend_from_slice(read);
        if has_io_thread {
            parser.parsed = layout::parse(read).into();
        }
        loop {
            match parser.next(&mut input, &mut command) {
                Ok(true) => all.push(command.args_from(0).map(Vec::from).collect()),
                Ok(false) => break,
                Err(_) => return (all, true),
            }
        }
    }
    (all, false)
}

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let whole = commands(bytes, usize::MAX, false);
    assert_eq!(commands(bytes, 1 + bytes.len() % 61, true), whole);
    let mut server = Connection::new(String::new(), Box::new(Cursor::new(bytes.to_vec())));
    while server.reply().is_ok() {}
});
