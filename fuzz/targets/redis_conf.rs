//! The syntax of redis.conf. The parser is private to the server, so its file is compiled here.

#![no_main]
#![allow(dead_code, reason = "only the parser is called")]

#[path = "../../crates/server/src/start/redis_conf.rs"]
mod redis_conf;

/// What that file imports from the server.
mod config {
    pub use std::fs::read_to_string as read_text;

    #[derive(Clone, Copy, PartialEq, Eq)]
    pub enum Origin {
        Flag,
        File,
    }
}

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    if let Err(why) = redis_conf::parse(&String::from_utf8_lossy(bytes), "file") {
        assert!(why.starts_with("file, line "), "{why}");
    }
});
