//! Append-only files and their manifests.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let _ = mds_transfer::aof::files_of_manifest(bytes);
    if let [b'*' | b'#', ..] = bytes {
        mds_fuzz::check_file(bytes);
    }
});
