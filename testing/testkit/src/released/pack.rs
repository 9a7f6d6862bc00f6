//! A lab's directory as one small file.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};

/// The packed lab, in its folder.
pub const PACK: &str = "lab.pack";

/// Deflate, as small as it gets.
const COMPRESSION: u8 = 10;

/// Packs these files and empty directories below `root`. Zeroes at a file's end take no room.
///
/// ```text
/// deflate of ( name length 2 | name | length 8 | content length 8 | content )*
/// where the length of a directory is all ones
/// ```
pub(super) fn pack(root: &Path, names: &[PathBuf]) -> Vec<u8> {
    let mut plain = Vec::new();
    for name in names {
        let text = name.to_str().unwrap();
        plain.extend((text.len() as u16).to_le_bytes());
        plain.extend(text.as_bytes());
        let path = root.join(name);
        if path.is_dir() {
            plain.extend([0xff; 8]);
            plain.extend([0; 8]);
            continue;
        }
        let bytes = fs::read(path).unwrap();
        let used = bytes.iter().rposition(|&byte| byte != 0);
        let used = used.map_or(0, |last| last + 1);
        plain.extend((bytes.len() as u64).to_le_bytes());
        plain.extend((used as u64).to_le_bytes());
        plain.extend(&bytes[..used]);
    }
    miniz_oxide::deflate::compress_to_vec(&plain, COMPRESSION)
}

/// Unpacks into `root`.
pub fn unpack(packed: &[u8], root: &Path) {
    let plain = miniz_oxide::inflate::decompress_to_vec(packed).unwrap();
    let mut rest = &plain[..];
    let mut take = |count: usize| {
        let (taken, left) = rest.split_at(count);
        rest = left;
        (taken, left.is_empty())
    };
    loop {
        let length = u16::from_le_bytes(take(2).0.try_into().unwrap());
        let name = str::from_utf8(take(length.into()).0).unwrap();
        let length = u64::from_le_bytes(take(8).0.try_into().unwrap());
        let used = u64::from_le_bytes(take(8).0.try_into().unwrap());
        let (content, is_last) = take(used as usize);
        let path = root.join(name);
        if length == u64::MAX {
            fs::create_dir_all(path).unwrap();
        } else {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            let mut file = File::create(path).unwrap();
            file.write_all(content).unwrap();
            file.set_len(length).unwrap();
        }
        if is_last {
            return;
        }
    }
}
