//! Import and export: the formats and the flows, without I/O.
//!
//! Every reader hands keys to a [`Sink`] in pieces, so no value has to fit into memory. The caller
//! supplies files and connections as `Read` and `Write`, and the cluster as a [`Cluster`].
//!
//! | Module | Content |
//! |---|---|
//! | `value.rs`, `obstacle.rs` | keys, sinks, and what cannot be held |
//! | `index.rs` | the definitions of search indexes |
//! | [`rdb`], [`json_lines`], [`aof`], [`file`](mod@file), `transactions.rs` | the file formats |
//! | [`redis`] | a running Redis: as a source, as a master, as a target |
//! | `import/` | keys and replayed commands become the commands of a load |
//! | [`key_load`], `sorter.rs`, [`temp`] | loading long collections in their order |
//! | `loader.rs`, `session.rs` | those commands take effect exactly once, in closed keyspaces |
//! | [`reread`] | following a master by its stream, and reading changed documents again |
//! | [`rescan`] | following a master by its keyspace notifications |
//! | [`export`], `pinned.rs` | stored records, or those of a cut, become keys in pieces |
//! | [`verify`], [`cutover`], [`fence`] | comparing with the source, and the cut-over |
//! | `changes.rs`, `mark.rs` | what has changed since an earlier snapshot |
//! | [`feed`], [`handover`] | a Redis that follows as a replica, and promoting it |
//! | [`cut`], `skipped.rs` | what `mds-backup` reads, and what a restore notes in its load |
//! | `cluster.rs`, [`wire`] | what is asked of a node, and its encoding |

// The test kit names this crate as other crates do.
#[cfg(test)]
extern crate self as mds_transfer;

pub mod aof;
pub mod builder;
pub mod changes;
mod cluster;
pub mod cut;
pub mod cutover;
pub mod digest;
mod error;
pub mod export;
pub mod feed;
pub mod fence;
pub mod file;
mod floats;
pub mod follower;
pub mod handover;
mod import;
mod index;
mod indexed;
pub mod json_lines;
pub mod key_load;
mod loader;
pub mod mark;
mod obstacle;
mod output;
mod pinned;
pub mod rdb;
pub mod redis;
pub mod reread;
pub mod rescan;
mod session;
mod skipped;
mod sorter;
pub mod temp;
#[cfg(test)]
mod tests;
mod transactions;
mod value;
pub mod verify;
pub mod wire;

pub use cluster::{
    Cluster, Keyspace, Live, Page, Records, count_prefix, has_prefix, keyspace_name, scan_prefix,
    stored_key,
};
pub use error::{Error, Result, bad_input, refuse, shown};
pub use import::{Importer, Mapping, Prefixes, Rules, Survey};
pub use index::{Index, indexes_of};
pub use loader::Loader;
pub use obstacle::{Obstacle, Skip};
pub use output::{Destination, Storage};
pub use pinned::{Pinned, Pins};
pub use session::{Checkpoint, FollowOptions, Link, Note, Plan, Scope, Session, Slots, Stage};
pub use skipped::{Skipped, SkippedKey};
pub use transactions::Transaction;
pub use value::{Key, Kind, Piece, Sink};

/// Changes whenever the same source would give other commands or positions. An import is resumed
/// only by a program with the same number.
pub const COMMANDS_FORMAT: u32 = 4;
