//! Judges the stages of `mds-stages` in any language, by the protocol of
//! `docs/learn/stage-protocol.md`. The program `mydatastore-judge` speaks it over pipes, and the
//! WebAssembly build of this library with the site's worker.
//!
//! **Invariants**
//!
//! 1. Each event is one line, and gets one line in answer. One program holds all nodes.
//! 2. No answer makes the judge panic. A wrong one ends the run with an explanation.
//! 3. A size follows from the data, and not from how a language spells it in JSON.
//! 4. A program can return a value only if it has kept all its bytes.

mod bridge;
mod payload;
mod values;
#[cfg(target_arch = "wasm32")]
mod web;
mod wire;

pub use bridge::{LINE_BYTES_MAX, Link, connect};
