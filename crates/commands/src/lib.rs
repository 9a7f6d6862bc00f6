//! Redis' commands: one table that describes them all, and their functions.
//!
//! A command is a row ([`Spec`]) and a function, which stand together in the module of its type. A
//! caller (a Paxos round, a script, a transaction, or a node that has read a key) puts records into
//! a [`WorkingSet`], runs commands on it, and takes out the records to store. Nothing here does I/O
//! or waits, so a command can run as often as necessary.
//!
//! Every value that is not a string is a *collection*. A short one is stored in its own record, a
//! long one in the pages of a B-tree. Only the part that a command reads is decoded.
//!
//! | Module | Content |
//! |---|---|
//! | `spec/`, `table.rs` | the format of a row, and the lookup by name |
//! | `types/` | for each type its encoding, functions and rows |
//! | `server.rs` | the rows of commands that only the RESP front-end can serve |
//! | `omitted.rs` | the families of commands that are left out |
//! | `call.rs`, `args.rs`, `options.rs` | the arguments of one call |
//! | `reply.rs`, `shape.rs`, `number/` | replies, and numbers as Redis parses and formats them |
//! | `working_set.rs`, `value.rs` | the keys that commands work on, and their values |
//! | `object.rs` | `OBJECT` and `MEMORY USAGE` |
//! | `events.rs` | keyspace events |
//! | `eviction.rs`, `expiry.rs` | deletions that nodes start themselves |
//! | `marker.rs` | how far an import has come |
//! | `btree/`, `fields.rs`, `part.rs` | long collections |
//! | [`search`] | secondary indexes and queries |
//! | `scanner.rs`, `work.rs` | parsing paths and queries, and limiting their work |
//! | `record.rs` | short collections from a backup |
//! | `difference.rs` | the commands that turn one value into another, for a Redis replica |
//! | [`rdb`] | values in the RDB format |
//! | `dump/`, `rebuild.rs`, `show.rs` | `DUMP`, `RESTORE`, and values for the HTTP API |
//!
//! Replies and errors are those of Redis 7.2, with two deliberate differences:
//!
//! - `HSCAN`, `SSCAN` and `ZSCAN` return a short collection in one reply;
//! - a command that would make a value longer than the limit is refused.

mod args;
mod btree;
mod call;
mod cursor;
mod difference;
mod dump;
mod encoded;
mod events;
mod eviction;
mod expiry;
mod fields;
mod headroom;
mod marker;
mod number;
mod object;
mod omitted;
mod options;
mod part;
pub mod rdb;
mod rebuild;
mod record;
mod reply;
mod scanner;
pub mod search;
mod server;
mod shape;
mod show;
mod space;
mod spec;
mod table;
#[cfg(test)]
mod tests;
mod types;
mod value;
mod work;
mod working_set;

use std::borrow::Cow;

pub use args::{Args, NOT_AN_INTEGER, SYNTAX_ERROR, wrong_number};
pub use btree::DecodedTrees;
pub use btree::local::{LocalPages, LocalStore};
pub use btree::pages::{
    FEW, MOVED_BYTES_MAX, OrphanList, PageCache, Sizes, Sweep, TreeName, is_in_pages, is_page,
};
pub use difference::{Compared, Difference, difference};
pub use dump::{dump_of_libraries, libraries_of_dump};
pub use encoded::{Aggregate, Encoded, Encoder, Token};
pub use events::{Change, Events};
pub use eviction::Eviction;
pub use expiry::Expiry;
pub use fields::sort_key_of_name;
pub use headroom::{FreeMemory, OUT_OF_MEMORY};
pub use marker::{flush_marker_key, is_marker, marker_key};
pub use mds_types::glob;
pub use number::{LongDouble, double_text, integer, parse_double};
pub use object::Property;
pub use omitted::omitted;
pub use options::Syntax;
pub use reply::Reply;
pub use server::Handler;
pub use shape::Shape;
pub use show::{
    Elements, Pages, bytes_in_pages, elements, elements_in_pages, string_length, string_part,
};
pub use space::{Growth, OUT_OF_SPACE, OVER_CAP, Shortage};
pub use spec::{CATEGORIES, Categories, Channels, Flags, Group, Keys, Need, Places, Spec};
pub use table::{all, find, find_public, lookup};
pub use types::hash::times::{FieldTimes, key_expiry};
pub use types::json::{has_ambiguous_json_path, json_text, normalised_json};
pub use types::keys::{Awaited, Wait, type_name};
pub use types::sort::{check_sorted_slots, sorts_by_pattern};
pub use types::stream::replicated::client_stream_commands;
pub use types::zset::load::{ZLOAD_MEMBERS, ZLOAD_SCORES};
pub use types::zset::sort_key_of_score;
pub use working_set::{
    Audience, Found, NotListed, PageSources, Published, Source, Stored, WorkingSet, check_flush,
};

/// Why a command is refused, as its client hears it.
pub type Refusal = Cow<'static, str>;

/// What a client hears that treats a value as another type than it is.
pub const WRONG_TYPE: &str = "WRONGTYPE Operation against a key holding the wrong kind of value";
