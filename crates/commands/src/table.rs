//! The command table: the rows of all modules, and the lookup by name.

use std::sync::LazyLock;

use bytes::Bytes;
use rustc_hash::FxHashMap;

use crate::types::{expire, geo, hash, json, keys, list, set, sort, stream, string, zset};
use crate::{Flags, Spec, dump, record, search, server};

const TABLES: &[&[Spec]] = &[
    string::text::COMMANDS,
    string::set::COMMANDS,
    string::delete::COMMANDS,
    string::counter::COMMANDS,
    string::bounded::COMMANDS,
    string::lcs::COMMANDS,
    string::bits::COMMANDS,
    string::bitfield::COMMANDS,
    string::hyperloglog::COMMANDS,
    string::versions::COMMANDS,
    expire::COMMANDS,
    hash::plain::COMMANDS,
    hash::ttl::COMMANDS,
    list::COMMANDS,
    set::COMMANDS,
    zset::COMMANDS,
    zset::range::COMMANDS,
    zset::combine::COMMANDS,
    zset::load::COMMANDS,
    stream::entries::COMMANDS,
    stream::groups::COMMANDS,
    stream::info::COMMANDS,
    stream::deletion::COMMANDS,
    stream::load::COMMANDS,
    stream::release::COMMANDS,
    stream::producers::COMMANDS,
    geo::COMMANDS,
    geo::search::COMMANDS,
    json::COMMANDS,
    search::COMMANDS,
    keys::COMMANDS,
    keys::STRINGS,
    sort::COMMANDS,
    dump::COMMANDS,
    server::KEYSPACE,
    server::PUBSUB,
    server::TRANSACTIONS,
    server::SCRIPTING,
    server::CONNECTION,
    server::SERVER,
    server::CLUSTER,
    record::COMMANDS,
];

/// The longest name of a command.
const NAME_BYTES_MAX: usize = 24;

/// All rows, sorted by name, with the internal ones last.
static ROWS: LazyLock<Vec<Spec>> = LazyLock::new(|| {
    let mut rows = TABLES.concat();
    rows.sort_unstable_by_key(|row| (row.has(Flags::INTERNAL), row.name));
    (0..).zip(&mut rows).for_each(|(id, row)| row.id = id);
    rows
});

/// The commands that clients can run, sorted by name.
pub fn all() -> &'static [Spec] {
    static PUBLIC: LazyLock<&[Spec]> =
        LazyLock::new(|| &ROWS[..ROWS.partition_point(|row| !row.has(Flags::INTERNAL))]);
    &PUBLIC
}

/// Finds a command by its name, in any case.
pub fn find(name: &[u8]) -> Option<&'static Spec> {
    static BY_NAME: LazyLock<FxHashMap<&[u8], &Spec>> =
        LazyLock::new(|| ROWS.iter().map(|row| (row.name.as_bytes(), row)).collect());
    let mut upper = [0; NAME_BYTES_MAX];
    let upper = upper.get_mut(..name.len())?;
    upper.copy_from_slice(name);
    upper.make_ascii_uppercase();
    BY_NAME.get(&*upper).copied()
}

/// Finds a command that clients can run.
pub fn find_public(name: &[u8]) -> Option<&'static Spec> {
    find(name).filter(|spec| !spec.has(Flags::INTERNAL))
}

/// The row that describes these words: that of the subcommand, if they name one.
pub fn lookup(words: &[Bytes]) -> Option<&'static Spec> {
    let spec = find(words.first()?)?;
    Some(words.get(1).map_or(spec, |argument| spec.resolve(argument)))
}
