//! RDB files.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    if let [b'R' | b'V', ..] = bytes {
        mds_fuzz::check_file(bytes);
    }
});
