//! Tells the format of a file by its first bytes, and reads it.

use std::io::{self, BufRead, BufReader, ErrorKind, Read};

use flate2::bufread::MultiGzDecoder;

use crate::error::bad_input;
use crate::json_lines::BYTE_ORDER_MARK;
use crate::{Error, Importer, Result, aof, json_lines, rdb};

/// Unpacks gzip, and reports damage as a fault of the input.
struct Gzip<'a>(MultiGzDecoder<&'a mut dyn BufRead>);

impl Read for Gzip<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).map_err(|error| match error.kind() {
            ErrorKind::InvalidInput | ErrorKind::InvalidData | ErrorKind::UnexpectedEof => {
                let why = format!("the gzip data is truncated or damaged: {error}");
                io::Error::other(Error::Input(why))
            }
            _ => error,
        })
    }
}

/// The first bytes of zstd, zip, bzip2, xz, LZ4, and gzip within gzip.
const COMPRESSED: [&[u8]; 6] = [
    b"\x28\xb5\x2f\xfd",
    b"PK\x03\x04",
    b"BZh",
    b"\xfd7zXZ",
    b"\x04\x22\x4d\x18",
    GZIP,
];
const GZIP: &[u8] = b"\x1f\x8b";

/// Reads an RDB file, an append-only file or JSON Lines, with or without gzip. `is_last` is false
/// for all but the last file of an AOF directory.
///
/// # Errors
/// What is wrong with the file and where, or why the importer stopped.
pub fn read(input: &mut dyn BufRead, is_last: bool, importer: &mut Importer<'_>) -> Result<()> {
    if !input.fill_buf()?.starts_with(GZIP) {
        return read_unpacked(input, is_last, importer);
    }
    let mut input = BufReader::new(Gzip(MultiGzDecoder::new(input)));
    match input.fill_buf()? {
        [] => bad_input("the file is empty when it is unpacked"),
        _ => read_unpacked(&mut input, is_last, importer),
    }
}

fn read_unpacked(
    input: &mut dyn BufRead,
    is_last: bool,
    importer: &mut Importer<'_>,
) -> Result<()> {
    let start = input.fill_buf()?;
    let text = start.strip_prefix(BYTE_ORDER_MARK).unwrap_or(start);
    // The buffer may hold only a few bytes.
    let begins_with = |magic: &[u8]| start.starts_with(magic) || magic.starts_with(start);
    match start {
        [] => Ok(()),
        _ if begins_with(b"REDIS") || begins_with(b"VALKEY") => {
            let length = rdb::read(input, importer)?;
            match input.fill_buf()? {
                [] => Ok(()),
                // The RDB part is the preamble of an append-only file.
                [b'*' | b'#', ..] => aof::read(input, length, is_last, importer),
                _ => bad_input(format!(
                    "the RDB data ends at byte {length}, and other data follows"
                )),
            }
        }
        _ if begins_with(b"*") || begins_with(b"#TS:") => aof::read(input, 0, is_last, importer),
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [b'{', 0, ..] | [0, b'{', ..] => {
            bad_input("the file is in UTF-16: convert it with `iconv -f UTF-16 -t UTF-8`")
        }
        _ if COMPRESSED.iter().any(|it| start.starts_with(it)) => {
            bad_input("the file is compressed, and not by gzip alone: unpack it first")
        }
        _ if matches!(text.trim_ascii_start(), [] | [b'{' | b'[', ..]) => {
            json_lines::read(input, importer)
        }
        _ => json_lines::read(input, importer).map_err(|error| {
            error.followed_by(". This is not an RDB file or an append-only file either")
        }),
    }
}
