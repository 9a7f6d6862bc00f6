//! Collects the inputs of tests as seeds for the fuzz targets in `fuzz/`.

use std::fs;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::path::Path;

/// Longer seeds would slow the fuzzer down.
const SEED_BYTES_MAX: usize = 16 * 1024;

/// Saves an input for a fuzz target, if `MDS_FUZZ_CORPUS` names a directory.
pub fn keep(target: &str, input: &[u8]) {
    if let Some(corpus) = std::env::var_os("MDS_FUZZ_CORPUS")
        && input.len() <= SEED_BYTES_MAX
    {
        let directory = Path::new(&corpus).join(target);
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(input);
        fs::create_dir_all(&directory).unwrap();
        fs::write(directory.join(format!("{hash:016x}")), input).unwrap();
    }
}
