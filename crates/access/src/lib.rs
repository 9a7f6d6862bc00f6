//! Who may do what: users with the rules of Redis' access control lists, and their passwords.
//!
//! All of it is plain values. The cluster agrees on each user as a line of text (`mds_raft`), a
//! node makes [`Users`] of them, and whoever serves clients asks a [`User`] before it does
//! anything.
//!
//! - [`catalog`]: the commands that rules can name, and their categories;
//! - [`asked`]: what a command in its words is about to do;
//! - `internal`: the rights that internal key names need;
//! - [`user`]: what one user may do;
//! - [`rules`]: the words in which that is said;
//! - [`password`]: what is kept of a password, and how one is checked.
//!
//! **Invariants**
//!
//! 1. The line that describes a user makes the same user when it is read.
//! 2. What is not allowed is refused: a user of whom a word is not understood is off.
//! 3. No password is kept, shown or logged: only what a slow hash makes of it.
//!
//! What it does not do: it knows no connection, and draws no random number.

mod absent;
pub mod asked;
pub mod catalog;
mod internal;
pub mod password;
pub mod rules;
pub mod user;
mod users;

pub use asked::{Asked, Databases};
pub use catalog::CommandId;
pub use internal::Naming;
pub use mds_commands::Need;
pub use password::{Keeper, Secret};
pub use rules::RuleError;
pub use user::{Denied, User};
pub use users::{DEFAULT, UNRESTRICTED, Users};
