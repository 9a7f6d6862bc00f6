//! JSON Lines.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    if let [b'{' | 0xef, ..] = bytes {
        mds_fuzz::check_file(bytes);
    }
});
