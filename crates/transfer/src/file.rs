//! Tells the format of a file by its first bytes, and reads it.

use std::io::BufRead;

use crate::error::bad_input;
use crate::json_lines::BYTE_ORDER_MARK;
use crate::{Importer, Result, aof, json_lines, rdb};

/// Reads an RDB file, an append-only file or JSON Lines. `is_last` is false for all but the last
/// file of an AOF directory.
///
/// # Errors
/// What is wrong with the file and where, or why the importer stopped.
pub fn read(input: &mut dyn BufRead, is_last: bool, importer: &mut Importer<'_>) -> Result<()> {
    let start = input.fill_buf()?;
    let text = start.strip_prefix(BYTE_ORDER_MARK).unwrap_or(start);
    match start {
        [] => Ok(()),
        [b'R', ..] | [b'V', ..] => {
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
        [b'*' | b'#', ..] => aof::read(input, 0, is_last, importer),
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [b'{', 0, ..] | [0, b'{', ..] => {
            bad_input("the file is in UTF-16: convert it with `iconv -f UTF-16 -t UTF-8`")
        }
        [0x1f, 0x8b, ..] | [0x28, 0xb5, 0x2f, 0xfd, ..] | [b'P', b'K', 3, 4, ..] => {
            bad_input("the file is compressed: unpack it first")
        }
        _ if matches!(text.trim_ascii_start(), [] | [b'{' | b'[', ..]) => {
            json_lines::read(input, importer)
        }
        _ => bad_input("this is not an RDB file, an append-only file or JSON Lines"),
    }
}
