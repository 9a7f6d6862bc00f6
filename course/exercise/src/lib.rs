//! Derives teaching material from the project's source, so that none of it is a second copy.
//!
//! [`source`] blanks the functions of an exercise, and shows a planted bug as ordinary code. The
//! binary is `cargo exercise`, and the test `puzzles` records the lab's puzzles. See
//! `docs/learn/exercises.md`.

pub mod source;
