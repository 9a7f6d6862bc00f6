//! The compression of a block: one byte that names the codec, and the content.
//!
//! **Invariant**: content never expands beyond the reader's limit, whatever length it declares.

use std::cell::RefCell;
use std::io;

use bytes::{Buf, Bytes};
use miniz_oxide::inflate::decompress_to_vec_with_limit;
use zstd::bulk::{Compressor, Decompressor};
use zstd::zstd_safe::{CParameter, ParamSwitch};

const STORED: u8 = 0;
/// Only formats 1 to 3 have it.
const DEFLATE: u8 = 1;
const ZSTD: u8 = 2;

/// A fast level, but with the entropy coding that those levels omit. On JSON this is as dense as
/// DEFLATE in two fifths of its time. Level 1 is a sixth denser, and takes two fifths longer.
const ZSTD_PARAMETERS: [CParameter; 3] = [
    CParameter::CompressionLevel(-7),
    CParameter::MinMatch(7),
    CParameter::LiteralCompressionMode(ParamSwitch::Enable),
];

thread_local! {
    static COMPRESSOR: RefCell<Compressor<'static>> = RefCell::default();
    static DECOMPRESSOR: RefCell<Decompressor<'static>> = RefCell::default();
}

/// Returns the byte that names the codec, and the bytes that follow it.
pub(super) fn compress(content: &[u8]) -> io::Result<(u8, Vec<u8>)> {
    let compressed = COMPRESSOR.with_borrow_mut(|compressor| {
        for parameter in ZSTD_PARAMETERS {
            compressor.set_parameter(parameter)?;
        }
        compressor.compress(content)
    })?;
    if compressed.len() >= content.len() {
        return Ok((STORED, content.to_vec()));
    }
    Ok((ZSTD, compressed))
}

/// The content of a body. `None` if it is malformed, or expands beyond the limit.
pub(super) fn expand(mut body: Bytes, bytes_max: usize) -> Option<Bytes> {
    let content = match body.try_get_u8().ok()? {
        STORED => return Some(body),
        DEFLATE => decompress_to_vec_with_limit(&body, bytes_max).ok(),
        ZSTD => DECOMPRESSOR.with_borrow_mut(|zstd| zstd.decompress(&body, bytes_max).ok()),
        _ => None,
    };
    content.map(Bytes::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_truncated_body_and_one_that_expands_beyond_the_limit_are_refused() {
        let content = [7; 100_000];
        let deflated = (DEFLATE, miniz_oxide::deflate::compress_to_vec(&content, 1));
        for (name, compressed) in [deflated, compress(&content).unwrap()] {
            let body = Bytes::from([&[name], &compressed[..]].concat());
            assert!(body.len() < 1_000);
            assert_eq!(expand(body.slice(..body.len() - 2), 100_000), None);
            assert_eq!(expand(body.clone(), 50_000), None);
            assert_eq!(expand(body, 100_000).unwrap(), content[..]);
        }
    }
}
