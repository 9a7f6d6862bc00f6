//! The commands that are done here, and which of their words are keys. Those on one string alone
//! are known to the protocol crate.

use std::sync::LazyLock;

use bytes::Bytes;
use mds_protocol::strings::integer;
use rustc_hash::FxHashMap;

use super::call::{Call, Outcome};
use super::options::{self, Syntax};
use super::{dump, geo, hash, keys, list, set, sort, sorted_set, stream};

/// A command.
pub struct Spec {
    /// In capital letters.
    pub name: &'static str,
    /// How many words it has with its name; negative: at least so many.
    pub arity: i64,
    /// What Redis says of it.
    pub flags: &'static [&'static str],
    /// Which of its words are keys.
    pub keys: Keys,
    /// Redis' group of commands.
    pub group: &'static str,
    /// What it does, in a line.
    pub summary: &'static str,
    pub(crate) run: fn(&mut Call<'_>) -> Outcome,
}

/// Which words of a command are keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Keys {
    /// From the first to the last place, in steps; a negative last place counts from the end.
    At(i64, i64, i64),
    /// So many words are keys, from the second on; and those behind a number, which stands at this
    /// place.
    Counted(usize, usize),
    /// The first half of what stands behind `STREAMS`.
    Streams,
    /// The first one, and where the result goes: behind the last `STORE` or `STOREDIST` option.
    Stored(&'static Syntax),
}

impl Keys {
    /// The places of the keys among these words.
    pub fn of(self, words: &[Bytes]) -> Vec<usize> {
        match self {
            Keys::At(0, ..) => Vec::new(),
            Keys::At(first, last, step) => {
                let last = if last < 0 {
                    words.len() as i64 + last
                } else {
                    last
                };
                let last = last.min(words.len() as i64 - 1);
                let places = (first..=last).step_by(step.max(1) as usize);
                places
                    .filter_map(|place| usize::try_from(place).ok())
                    .collect()
            }
            Keys::Streams => {
                let first = options::XREAD.operands_of(words, &["STREAMS"]).next();
                let first = first.unwrap_or(words.len());
                (first..first + (words.len() - first) / 2).collect()
            }
            Keys::Stored(syntax) => {
                let target = syntax.operands_of(words, &["STORE", "STOREDIST"]).last();
                std::iter::once(1).chain(target).collect()
            }
            Keys::Counted(fixed, at) => {
                let count = words.get(at).and_then(|count| integer(count));
                let count = count.and_then(|count| usize::try_from(count).ok());
                let end = (at + 1).saturating_add(count.unwrap_or(0));
                let counted = at + 1..end.min(words.len());
                (1..=fixed)
                    .filter(|place| *place < words.len())
                    .chain(counted)
                    .collect()
            }
        }
    }
}

impl Spec {
    /// Whether it may have so many words.
    pub fn takes(&self, words: usize) -> bool {
        let least = self.arity.unsigned_abs() as usize;
        words == least || self.arity < 0 && words > least
    }

    /// Whether it may change something.
    pub fn writes(&self) -> bool {
        self.flags.contains(&"write")
    }

    /// Whether it may change something with these words.
    pub fn writes_with(&self, words: &[Bytes]) -> bool {
        match self.keys {
            Keys::Stored(_) => self.writes() && self.keys.of(words).len() > 1,
            _ => self.writes(),
        }
    }

    /// Whether it may use keys that its words do not name.
    pub fn finds_keys(&self) -> bool {
        self.name.starts_with("SORT")
    }

    /// Whether it may make a value longer, by no more than its words.
    pub(crate) fn grows(&self) -> bool {
        let stores = self.name.ends_with("STORE") || matches!(self.keys, Keys::Stored(_));
        self.flags.contains(&"denyoom") && !stores
    }

    /// Whether it waits if there is nothing to answer.
    pub fn is_blocking(&self) -> bool {
        self.flags.contains(&"blocking")
    }
}

impl std::fmt::Debug for Spec {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name)
    }
}

/// Longest name of a command.
const NAME_BYTES_MAX: usize = 24;

/// Finds a command by its name, in any case.
pub fn find(name: &[u8]) -> Option<&'static Spec> {
    static BY_NAME: LazyLock<FxHashMap<&[u8], &Spec>> = LazyLock::new(|| {
        COMMANDS
            .iter()
            .map(|spec| (spec.name.as_bytes(), spec))
            .collect()
    });
    let mut upper = [0; NAME_BYTES_MAX];
    let upper = upper.get_mut(..name.len())?;
    upper.copy_from_slice(name);
    upper.make_ascii_uppercase();
    BY_NAME.get(&*upper).copied()
}

const READ: &[&str] = &["readonly", "fast"];
const READ_SLOW: &[&str] = &["readonly"];
const WRITE: &[&str] = &["write", "denyoom", "fast"];
const WRITE_SLOW: &[&str] = &["write", "denyoom"];
const REMOVE: &[&str] = &["write", "fast"];
const REMOVE_SLOW: &[&str] = &["write"];
const BLOCKING: &[&str] = &["write", "blocking"];
const BLOCKING_MOVE: &[&str] = &["write", "denyoom", "blocking"];
const ANYTIME: &[&str] = &["fast"];

const BLOCKING_READ: &[&str] = &["readonly", "blocking"];

const NONE: Keys = Keys::At(0, 0, 0);
const ONE: Keys = Keys::At(1, 1, 1);
const SECOND: Keys = Keys::At(2, 2, 1);
const TWO: Keys = Keys::At(1, 2, 1);
const ALL: Keys = Keys::At(1, -1, 1);
const PAIRS: Keys = Keys::At(1, -1, 2);
/// All words but the last one.
const MOST: Keys = Keys::At(1, -2, 1);

/// Lines of a table of commands, for whatever is called `Spec` there.
#[macro_export]
macro_rules! commands {
    ($(
        $name:literal $arity:literal $flags:ident $keys:expr, $group:literal, $run:path:
        $summary:literal;
    )*) => {
        &[$(Spec {
            name: $name,
            arity: $arity,
            flags: $flags,
            keys: $keys,
            group: $group,
            summary: $summary,
            run: $run,
        }),*]
    };
}

/// All of them, sorted by name.
pub const COMMANDS: &[Spec] = commands! {
    "BLMOVE" 6 BLOCKING_MOVE TWO, "list", list::blmove:
        "Moves an element from list to list; waits for one";
    "BLMPOP" -5 BLOCKING Keys::Counted(0, 2), "list", list::blmpop:
        "Takes elements off the first list that has some; waits for one";
    "BLPOP" -3 BLOCKING MOST, "list", list::blpop:
        "Takes the first element of the first list that has one; waits for one";
    "BRPOP" -3 BLOCKING MOST, "list", list::brpop:
        "Takes the last element of the first list that has one; waits for one";
    "BRPOPLPUSH" 4 BLOCKING_MOVE TWO, "list", list::brpoplpush:
        "Moves the last element of a list to the beginning of another; waits for one";
    "BZMPOP" -5 BLOCKING Keys::Counted(0, 2), "sorted-set", sorted_set::bzmpop:
        "Takes members off the first sorted set that has some; waits for one";
    "BZPOPMAX" -3 BLOCKING MOST, "sorted-set", sorted_set::bzpopmax:
        "Takes the member with the greatest score; waits for one";
    "BZPOPMIN" -3 BLOCKING MOST, "sorted-set", sorted_set::bzpopmin:
        "Takes the member with the least score; waits for one";
    "COPY" -3 WRITE_SLOW TWO, "generic", keys::copy: "Copies what is at a key to another";
    "DEL" -2 REMOVE_SLOW ALL, "generic", keys::del: "Deletes keys";
    "DUMP" 2 READ_SLOW ONE, "generic", dump::dump: "A value as RESTORE takes it";
    "ECHO" 2 ANYTIME NONE, "connection", keys::echo: "Returns its argument";
    "EXISTS" -2 READ ALL, "generic", keys::exists: "Counts which of the keys exist";
    "GEOADD" -5 WRITE_SLOW ONE, "geo", geo::geoadd: "Adds members that are places on earth";
    "GEODIST" -4 READ_SLOW ONE, "geo", geo::geodist: "The distance between two members";
    "GEOHASH" -2 READ_SLOW ONE, "geo", geo::geohash: "The geohashes of members";
    "GEOPOS" -2 READ_SLOW ONE, "geo", geo::geopos: "The longitudes and latitudes of members";
    "GEORADIUS" -6 WRITE_SLOW Keys::Stored(&options::GEORADIUS), "geo", geo::georadius:
        "Members that are near a place";
    "GEORADIUSBYMEMBER" -5 WRITE_SLOW Keys::Stored(&options::GEORADIUSBYMEMBER), "geo",
        geo::georadiusbymember: "Members that are near another";
    "GEORADIUSBYMEMBER_RO" -5 READ_SLOW ONE, "geo", geo::georadiusbymember_ro:
        "Members that are near another; never stores them";
    "GEORADIUS_RO" -6 READ_SLOW ONE, "geo", geo::georadius_ro:
        "Members that are near a place; never stores them";
    "GEOSEARCH" -7 READ_SLOW ONE, "geo", geo::geosearch:
        "Members within a circle or a box";
    "GEOSEARCHSTORE" -8 WRITE_SLOW TWO, "geo", geo::geosearchstore:
        "Stores the members within a circle or a box";
    "HDEL" -3 REMOVE ONE, "hash", hash::hdel: "Removes fields";
    "HEXISTS" 3 READ ONE, "hash", hash::hexists: "Whether a field is there";
    "HGET" 3 READ ONE, "hash", hash::hget: "The value of a field";
    "HGETALL" 2 READ_SLOW ONE, "hash", hash::hgetall: "All fields with their values";
    "HINCRBY" 4 WRITE ONE, "hash", hash::hincrby: "Adds to the number in a field";
    "HINCRBYFLOAT" 4 WRITE ONE, "hash", hash::hincrbyfloat:
        "Adds to the floating-point number in a field";
    "HKEYS" 2 READ_SLOW ONE, "hash", hash::hkeys: "All fields";
    "HLEN" 2 READ ONE, "hash", hash::hlen: "How many fields there are";
    "HMGET" -3 READ ONE, "hash", hash::hmget: "The values of fields";
    "HMSET" -4 WRITE ONE, "hash", hash::hmset: "Sets fields";
    "HRANDFIELD" -2 READ_SLOW ONE, "hash", hash::hrandfield: "Fields drawn by lot";
    "HSCAN" -3 READ_SLOW ONE, "hash", hash::hscan: "Fields that match a pattern";
    "HSET" -4 WRITE ONE, "hash", hash::hset: "Sets fields";
    "HSETNX" 4 WRITE ONE, "hash", hash::hsetnx: "Sets a field that is not there";
    "HSTRLEN" 3 READ ONE, "hash", hash::hstrlen: "Length of the value of a field";
    "HVALS" 2 READ_SLOW ONE, "hash", hash::hvals: "The values of all fields";
    "LINDEX" 3 READ_SLOW ONE, "list", list::lindex: "The element at a place";
    "LINSERT" 5 WRITE_SLOW ONE, "list", list::linsert: "Puts an element before or after another";
    "LLEN" 2 READ ONE, "list", list::llen: "How many elements there are";
    "LMOVE" 5 WRITE_SLOW TWO, "list", list::lmove: "Moves an element from list to list";
    "LMPOP" -4 REMOVE_SLOW Keys::Counted(0, 1), "list", list::lmpop:
        "Takes elements off the first list that has some";
    "LPOP" -2 REMOVE ONE, "list", list::lpop: "Takes elements off the beginning";
    "LPOS" -3 READ_SLOW ONE, "list", list::lpos: "Where an element is";
    "LPUSH" -3 WRITE ONE, "list", list::lpush: "Adds elements at the beginning";
    "LPUSHX" -3 WRITE ONE, "list", list::lpushx:
        "Adds elements at the beginning of a list that exists";
    "LRANGE" 4 READ_SLOW ONE, "list", list::lrange: "The elements from one place to another";
    "LREM" 4 REMOVE_SLOW ONE, "list", list::lrem: "Removes elements that are equal to one";
    "LSET" 4 WRITE_SLOW ONE, "list", list::lset: "Replaces the element at a place";
    "LTRIM" 4 REMOVE_SLOW ONE, "list", list::ltrim:
        "Removes all but the elements from one place to another";
    "MGET" -2 READ ALL, "string", keys::mget: "The values of keys";
    "MSET" -3 WRITE_SLOW PAIRS, "string", keys::mset: "Sets keys";
    "MSETNX" -3 WRITE_SLOW PAIRS, "string", keys::msetnx: "Sets keys if none of them exists";
    "PING" -1 ANYTIME NONE, "connection", keys::ping: "Answers";
    "RENAME" 3 REMOVE_SLOW TWO, "generic", keys::rename: "Gives a key another name";
    "RENAMENX" 3 REMOVE TWO, "generic", keys::renamenx:
        "Gives a key another name that is not taken";
    "RESTORE" -4 WRITE_SLOW ONE, "generic", dump::restore:
        "Sets a key to what DUMP has answered";
    "RPOP" -2 REMOVE ONE, "list", list::rpop: "Takes elements off the end";
    "RPOPLPUSH" 3 WRITE_SLOW TWO, "list", list::rpoplpush:
        "Moves the last element of a list to the beginning of another";
    "RPUSH" -3 WRITE ONE, "list", list::rpush: "Adds elements at the end";
    "RPUSHX" -3 WRITE ONE, "list", list::rpushx: "Adds elements at the end of a list that exists";
    "SADD" -3 WRITE ONE, "set", set::sadd: "Adds members";
    "SCARD" 2 READ ONE, "set", set::scard: "How many members there are";
    "SDIFF" -2 READ_SLOW ALL, "set", set::sdiff: "Members of the first set and of no other";
    "SDIFFSTORE" -3 WRITE_SLOW ALL, "set", set::sdiffstore:
        "Stores the members of the first set that are in no other";
    "SINTER" -2 READ_SLOW ALL, "set", set::sinter: "Members that are in all sets";
    "SINTERCARD" -3 READ_SLOW Keys::Counted(0, 1), "set", set::sintercard:
        "How many members are in all sets";
    "SINTERSTORE" -3 WRITE_SLOW ALL, "set", set::sinterstore:
        "Stores the members that are in all sets";
    "SISMEMBER" 3 READ ONE, "set", set::sismember: "Whether something is a member";
    "SMEMBERS" 2 READ_SLOW ONE, "set", set::smembers: "All members";
    "SMISMEMBER" -3 READ ONE, "set", set::smismember: "Which of these are members";
    "SMOVE" 4 REMOVE TWO, "set", set::smove: "Moves a member from set to set";
    "SORT" -2 WRITE_SLOW Keys::Stored(&options::SORT), "generic", sort::sort:
        "The elements of a list, set or sorted set in order, or what belongs to them";
    "SORT_RO" -2 READ_SLOW ONE, "generic", sort::sort_ro:
        "The elements of a list, set or sorted set in order; never stores them";
    "SPOP" -2 REMOVE ONE, "set", set::spop: "Takes members drawn by lot";
    "SRANDMEMBER" -2 READ_SLOW ONE, "set", set::srandmember: "Members drawn by lot";
    "SREM" -3 REMOVE ONE, "set", set::srem: "Removes members";
    "SSCAN" -3 READ_SLOW ONE, "set", set::sscan: "Members that match a pattern";
    "SUNION" -2 READ_SLOW ALL, "set", set::sunion: "Members that are in one of the sets";
    "SUNIONSTORE" -3 WRITE_SLOW ALL, "set", set::sunionstore:
        "Stores the members that are in one of the sets";
    "TIME" 1 ANYTIME NONE, "server", keys::time: "Seconds and microseconds since 1970";
    "TOUCH" -2 READ ALL, "generic", keys::exists: "Counts which of the keys exist";
    "TYPE" 2 READ ONE, "generic", keys::type_of: "What is at a key";
    "UNLINK" -2 REMOVE ALL, "generic", keys::del: "Deletes keys";
    "XACK" -4 REMOVE ONE, "stream", stream::xack: "Acknowledges entries";
    "XADD" -5 WRITE ONE, "stream", stream::xadd: "Adds an entry to a stream";
    "XAUTOCLAIM" -6 REMOVE ONE, "stream", stream::xautoclaim:
        "Takes over entries that others have left unacknowledged";
    "XCLAIM" -6 REMOVE ONE, "stream", stream::xclaim: "Takes over unacknowledged entries";
    "XDEL" -3 REMOVE ONE, "stream", stream::xdel: "Deletes entries";
    "XGROUP" -2 WRITE_SLOW SECOND, "stream", stream::xgroup:
        "Makes and changes groups of consumers";
    "XINFO" -2 READ_SLOW SECOND, "stream", stream::xinfo: "What there is to know of a stream";
    "XLEN" 2 READ ONE, "stream", stream::xlen: "Counts the entries";
    "XPENDING" -3 READ_SLOW ONE, "stream", stream::xpending: "Entries that are not acknowledged";
    "XRANGE" -4 READ_SLOW ONE, "stream", stream::xrange: "Entries between two ids";
    "XREAD" -4 BLOCKING_READ Keys::Streams, "stream", stream::xread:
        "Entries behind an id, of several streams; waits for some";
    "XREADGROUP" -7 BLOCKING Keys::Streams, "stream", stream::xreadgroup:
        "Entries for a consumer of a group; waits for some";
    "XREVRANGE" -4 READ_SLOW ONE, "stream", stream::xrevrange:
        "Entries between two ids, the newest first";
    "XSETID" -3 WRITE ONE, "stream", stream::xsetid: "Sets the last id of a stream";
    "XTRIM" -4 REMOVE_SLOW ONE, "stream", stream::xtrim: "Removes the oldest entries";
    "ZADD" -4 WRITE ONE, "sorted-set", sorted_set::zadd: "Adds members, or sets their scores";
    "ZCARD" 2 READ ONE, "sorted-set", sorted_set::zcard: "How many members there are";
    "ZCOUNT" 4 READ ONE, "sorted-set", sorted_set::zcount: "Counts members by score";
    "ZDIFF" -3 READ_SLOW Keys::Counted(0, 1), "sorted-set", sorted_set::zdiff:
        "Members of the first sorted set and of no other";
    "ZDIFFSTORE" -4 WRITE_SLOW Keys::Counted(1, 2), "sorted-set", sorted_set::zdiffstore:
        "Stores the members of the first sorted set that are in no other";
    "ZINCRBY" 4 WRITE ONE, "sorted-set", sorted_set::zincrby: "Adds to the score of a member";
    "ZINTER" -3 READ_SLOW Keys::Counted(0, 1), "sorted-set", sorted_set::zinter:
        "Members that are in all sorted sets";
    "ZINTERCARD" -3 READ_SLOW Keys::Counted(0, 1), "sorted-set", sorted_set::zintercard:
        "How many members are in all sorted sets";
    "ZINTERSTORE" -4 WRITE_SLOW Keys::Counted(1, 2), "sorted-set", sorted_set::zinterstore:
        "Stores the members that are in all sorted sets";
    "ZLEXCOUNT" 4 READ ONE, "sorted-set", sorted_set::zlexcount: "Counts members by their bytes";
    "ZMPOP" -4 REMOVE_SLOW Keys::Counted(0, 1), "sorted-set", sorted_set::zmpop:
        "Takes members off the first sorted set that has some";
    "ZMSCORE" -3 READ ONE, "sorted-set", sorted_set::zmscore: "The scores of members";
    "ZPOPMAX" -2 REMOVE ONE, "sorted-set", sorted_set::zpopmax:
        "Takes the members with the greatest scores";
    "ZPOPMIN" -2 REMOVE ONE, "sorted-set", sorted_set::zpopmin:
        "Takes the members with the least scores";
    "ZRANDMEMBER" -2 READ_SLOW ONE, "sorted-set", sorted_set::zrandmember:
        "Members drawn by lot";
    "ZRANGE" -4 READ_SLOW ONE, "sorted-set", sorted_set::zrange:
        "Members by rank, score or bytes";
    "ZRANGEBYLEX" -4 READ_SLOW ONE, "sorted-set", sorted_set::zrangebylex: "Members by bytes";
    "ZRANGEBYSCORE" -4 READ_SLOW ONE, "sorted-set", sorted_set::zrangebyscore: "Members by score";
    "ZRANGESTORE" -5 WRITE_SLOW TWO, "sorted-set", sorted_set::zrangestore:
        "Stores members, by rank, score or bytes";
    "ZRANK" -3 READ ONE, "sorted-set", sorted_set::zrank: "The rank of a member";
    "ZREM" -3 REMOVE ONE, "sorted-set", sorted_set::zrem: "Removes members";
    "ZREMRANGEBYLEX" 4 REMOVE_SLOW ONE, "sorted-set", sorted_set::zremrangebylex:
        "Removes members by bytes";
    "ZREMRANGEBYRANK" 4 REMOVE_SLOW ONE, "sorted-set", sorted_set::zremrangebyrank:
        "Removes members by rank";
    "ZREMRANGEBYSCORE" 4 REMOVE_SLOW ONE, "sorted-set", sorted_set::zremrangebyscore:
        "Removes members by score";
    "ZREVRANGE" -4 READ_SLOW ONE, "sorted-set", sorted_set::zrevrange:
        "Members by rank, the greatest first";
    "ZREVRANGEBYLEX" -4 READ_SLOW ONE, "sorted-set", sorted_set::zrevrangebylex:
        "Members by bytes, the greatest first";
    "ZREVRANGEBYSCORE" -4 READ_SLOW ONE, "sorted-set", sorted_set::zrevrangebyscore:
        "Members by score, the greatest first";
    "ZREVRANK" -3 READ ONE, "sorted-set", sorted_set::zrevrank:
        "The rank of a member, counted from the greatest";
    "ZSCAN" -3 READ_SLOW ONE, "sorted-set", sorted_set::zscan: "Members that match a pattern";
    "ZSCORE" 3 READ ONE, "sorted-set", sorted_set::zscore: "The score of a member";
    "ZUNION" -3 READ_SLOW Keys::Counted(0, 1), "sorted-set", sorted_set::zunion:
        "Members that are in one of the sorted sets";
    "ZUNIONSTORE" -4 WRITE_SLOW Keys::Counted(1, 2), "sorted-set", sorted_set::zunionstore:
        "Stores the members that are in one of the sorted sets";
};
