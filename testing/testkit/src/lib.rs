//! What the tests of several crates share. It is only ever a dev-dependency.
//!
//! The unit tests of a crate that this one depends on cannot use it, because they would see that
//! crate's types twice. Their integration tests can.

#![allow(clippy::unwrap_used, reason = "a failure here fails the test")]

pub mod allocations;
pub mod client;
pub mod corpus;
pub mod costs;
pub mod faulty_disk;
pub mod one_key;
pub mod process;
pub mod released;
