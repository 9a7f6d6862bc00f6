//! Moves the files of other programs out of LevelDB's way before it opens.
//!
//! LevelDB writes the number in a file's name with at least six digits, but reads any. So it takes
//! `1.log` for `000001.log`, and then fails to open that file, or deletes the stray one.
//!
//! **Invariant**: nothing is deleted, and no file moves that LevelDB could have made.

use std::io;
use std::path::Path;

use crate::engine::directory::{entries, set_aside};

const MANIFEST_PREFIX: &str = "MANIFEST-";
const NUMBERED_SUFFIXES: [&str; 4] = [".log", ".ldb", ".sst", ".dbtmp"];

pub(super) fn set_all_aside(database: &Path) -> io::Result<()> {
    for entry in entries(database)? {
        let name = entry.file_name().and_then(|name| name.to_str());
        if name.is_some_and(is_mistaken_for_own_file) {
            set_aside(&entry, database)?;
        }
    }
    Ok(())
}

fn is_mistaken_for_own_file(name: &str) -> bool {
    let mut stems = NUMBERED_SUFFIXES
        .iter()
        .filter_map(|suffix| name.strip_suffix(suffix));
    let Some(digits) = name.strip_prefix(MANIFEST_PREFIX).or(stems.next()) else {
        return false;
    };
    digits
        .parse()
        .is_ok_and(|number: u64| format!("{number:06}") != digits)
}
