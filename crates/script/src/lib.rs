//! Scripts in Lua 5.1, as Redis runs them, and transactions.
//!
//! To the database a script is what a single command is: a function of what is at its keys. It
//! runs on a copy, and only what it leaves there in the end is written. So a script that fails has
//! done nothing, and a vote may run it as often as it must ([`Script::run`]).
//!
//! Nobody can see anything of a script that ran before in the same state. None takes more than its
//! [`Allowance`], whatever it tries: its instructions are counted, and so is what library functions
//! do. Time is an argument, and `math.random` begins anew with each run.
//!
//! - `script.rs`: a script as a command;
//! - `library.rs`: libraries of functions, each of which runs as a script does;
//! - `transaction.rs`: what `MULTI` collects, as a command;
//! - `engine.rs` and `prelude.lua`: the state that it runs in, and what it sees there;
//! - `redis.rs`: what it can call; `listings.rs`: `KEYS` and `SCAN` among that;
//! - `meter.rs`: the bound on its steps;
//! - `../build.rs` and `lua.rs`: how this Lua differs from the stock 5.1.5.

mod bits;
mod command;
mod engine;
mod failure;
mod json;
mod library;
mod listings;
mod lua;
mod meter;
mod msgpack;
mod number;
mod pattern;
mod random;
mod reach;
mod redis;
mod script;
mod structs;
#[cfg(test)]
mod tests;
mod text;
mod transaction;
mod values;
mod words;

pub use command::Command;
pub use library::{Function, LIBRARIES_MAX, Libraries, Library, Policy};
pub use listings::Listings;
pub use meter::{Allowance, MEMORY_BYTES_MAX, STEPS_MAX, TIME_MAX, limit_time};
pub use script::{SCRIPT_BYTES_MAX, Script, check, check_length};
pub use transaction::{COMMANDS_MAX, Transaction, Watched};
pub use values::{REPLY_BYTES_MAX, REPLY_DEPTH_MAX, REPLY_ITEMS_MAX};

/// The name of a script: the SHA-1 of its text, in hexadecimal digits.
pub fn sha1_hex(text: &[u8]) -> String {
    sha1_smol::Sha1::from(text).digest().to_string()
}
