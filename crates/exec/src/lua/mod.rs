//! Scripts and functions in Lua 5.1, as Redis runs them.
//!
//! **Invariants**
//!
//! 1. A script that fails has written nothing. A limit of this database always makes it fail.
//! 2. A script sees nothing of the scripts that ran before it in the same Lua state.
//! 3. A script cannot exceed its [`Allowance`]: instructions and library calls are metered.
//! 4. Time is an argument, and `math.random` is seeded again for each run.
//!
//! | File | Content |
//! |---|---|
//! | `script.rs`, `library.rs` | a script with its arguments, and libraries of functions |
//! | `engine.rs`, `prelude.lua` | the Lua state and the sandbox |
//! | `compiled.rs`, `kept.rs` | compiled scripts and loaded libraries, and their memory limit |
//! | `redis.rs` | the `redis` library |
//! | `answers.rs`, `listings.rs`, `scan.rs`, `needs.rs` | what only a front-end can answer |
//! | `trace.rs` | the calls of a script, for `MONITOR` and client-side caching |
//! | `meter.rs` | the limits on steps, time and memory |
//! | `patches.rs`, the crate's `build.rs` | the changes to stock Lua 5.1.5 |

mod answers;
mod bits;
mod compiled;
mod engine;
mod failure;
mod json;
mod kept;
mod library;
mod listings;
mod meter;
mod msgpack;
mod needs;
mod number;
mod patches;
mod pattern;
mod random;
mod reach;
mod redis;
mod scan;
mod script;
mod stored_keys;
mod structs;
#[cfg(test)]
mod tests;
mod text;
mod trace;
mod values;

pub use answers::{Answers, DATABASE_QUESTION, Question};
pub use kept::limit_kept_memory;
pub use library::{Function, LIBRARIES_MAX, Libraries, Library, Policy, check_loads_in_redis};
pub use listings::{Listings, NO_LISTINGS};
pub use meter::{
    Allowance, DATABASE_TIME_MAX, DATABASE_TIME_MIN, MEMORY_BYTES_MAX, STEPS_MAX, TIME_MAX,
    has_time_limit, limit_time,
};
pub use needs::Needs;
pub use scan::PageRequest;
pub use script::{
    SCRIPT_BYTES_MAX, SCRIPT_BYTES_MAX_AT_LEVEL_15, Script, check, check_length, forget_engine,
};
pub use trace::Trace;
pub use values::{REPLY_BYTES_MAX, REPLY_DEPTH_MAX, REPLY_ITEMS_MAX};

/// The SHA-1 of a script's text in hexadecimal, by which `EVALSHA` names it.
pub fn sha1_hex(text: &[u8]) -> String {
    sha1_smol::Sha1::from(text).digest().to_string()
}
