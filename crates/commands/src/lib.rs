//! Redis' commands, as functions of what is at their keys.
//!
//! Whoever carries commands out (a vote, a script, a transaction, a node that has read a key) puts
//! what is there on a [`Scene`], lets one command after the other change it, and takes off what is
//! to be stored. Nothing here reads, stores or waits, so a command may be run as often as need be.
//!
//! What is not a string is a *collection*. A record holds it whole, in the form that its type has
//! here; only what a command looks into is decoded, once for all commands on a scene.
//!
//! - `scene.rs`: the keys and what is at them;
//! - `table.rs`: the commands, and which of their words are keys;
//! - `call.rs`: one command and its words; `options.rs`: which of these are options;
//! - `keys.rs`: commands on keys of any type, and on several; `strings.rs`: those on strings;
//! - `hash.rs`, `list.rs`, `set.rs`, `sorted_set.rs`, `stream.rs`: a type each, with its form in
//!   records;
//! - `events.rs`: what is told of changes; `eviction.rs`: keys that make room;
//! - `expiry.rs`: deleting expired keys;
//! - `sort.rs`: what is at other keys, in the order of a collection;
//! - `geo.rs`: places on earth, as members of sorted sets;
//! - `dump.rs`: what Redis serializes of each type;
//! - `rebuild.rs`: collections made at once of all their elements;
//! - `part.rs`: how elements lie behind each other there; `show.rs`: what there is, for others;
//! - `pages.rs`, `tree.rs`, `fields.rs`: how long collections are cut into pages.
//!
//! Answers and errors are those of Redis 7.2. What differs is on purpose:
//!
//! - what `HSCAN` and its kin return at once: all of a collection that lies in its own record;
//! - a command that would make a value longer than the limit is refused.

mod call;
mod dump;
mod events;
mod eviction;
mod expiry;
mod fields;
mod geo;
pub mod glob;
mod hash;
mod keys;
mod list;
mod options;
mod pages;
mod part;
mod rebuild;
mod scene;
mod set;
mod show;
mod sort;
mod sorted_set;
mod space;
mod stream;
mod strings;
mod subcommands;
mod table;
#[cfg(test)]
mod tests;
mod tree;
mod value;

use std::borrow::Cow;

pub use dump::{dump_of_libraries, libraries_of_dump};
pub use events::{Change, Events};
pub use eviction::Eviction;
pub use expiry::Expiry;
pub use keys::{Wait, type_name};
pub use options::Syntax;
pub use pages::{Litter, PageCache, Sizes, Sweep, TreeName, is_in_pages, is_page};
pub use scene::{Found, Published, Scene, Stored};
pub use show::{Elements, bytes_in_pages, elements};
pub use sort::{check_sorted_slots, sorts_by_pattern};
pub use space::{Growth, OUT_OF_SPACE, adds_data};
pub use stream::entries_added;
pub use table::{COMMANDS, Keys, Spec, find};

/// Why a command is refused, as its client hears it.
pub type Refusal = Cow<'static, str>;

/// What a client hears that treats a value as another type than it is.
pub const WRONG_TYPE: &str = "WRONGTYPE Operation against a key holding the wrong kind of value";
