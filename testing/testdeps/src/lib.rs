//! No code: this crate's manifest gives all tests the same features of their dependencies.
//!
//! Cargo enables only the features that the selected packages ask for. So `cargo test -p A` and
//! `cargo test -p B` would each build their own `libc` or `syn`, and all that depends on them.
//!
//! It also enables the planted bugs, so it must only ever be a dev-dependency.
