//! Forwards to `course/stages`, for the crates that `cargo new-database` of release 0.5.0 created.

pub use framework::*;
