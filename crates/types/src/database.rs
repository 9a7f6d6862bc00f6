//! The numbered databases of the single-Redis port, as keys of the cluster.
//!
//! A client may use any keys of a database together, so a database is stored in one slot: all its
//! keys get a prefix with the same hash tag. The rest of the cluster treats them as ordinary keys.
//!
//! ```text
//! databases 0 to 15     00 | { | tag 1 | } | the client's key
//! databases 16 to 255   00 | { | db: | two hex digits | } | the client's key
//! ```
//!
//! Release 0.6.0 has let the Cluster port store any key without a short prefix. The second form is
//! long so that it takes none of those keys by chance, even of random bytes.
//!
//! **Invariants**
//!
//! 1. Each database has a slot of its own, and its keys are one range of that slot.
//! 2. The database of a stored key follows from the key alone, and from no setting.
//! 3. The [`DatabaseCount`] belongs to the cluster, and only grows. So a node with a lower setting
//!    still serves, flushes, backs up and exports all databases.
//! 4. It exceeds [`BASE_DATABASES`] only from feature level 16 on. While it does not, all that is
//!    stored or sent has the encoding of release 0.6.0.
//! 5. Nothing is written to a database beyond the count. An import or a restore that needs one is
//!    refused.

mod count;
mod set;

use std::sync::LazyLock;

use bytes::Bytes;

pub use self::count::DatabaseCount;
pub use self::set::DatabaseSet;
use crate::ids::PartitionId;
use crate::slot::{partition_of_slot, slot_of};

/// How many databases every cluster has.
pub const BASE_DATABASES: u8 = 16;

/// How many databases a cluster can have. Their numbers have one byte.
pub const DATABASES_MAX: usize = 256;

/// The key that stores the function libraries. It is in no database, and is hidden from clients of
/// the Cluster port.
pub const LIBRARIES: &[u8] = b"\0{functions}";

/// The note of a load begins with this if the load closes the databases for a handover to Redis.
/// Their data stays valid, so snapshots keep including it.
pub const HANDOVER_NOTE_PREFIX: &str = "handover ";

/// The length of the prefix of a base database.
pub const SHORT_PREFIX_BYTES: usize = 4;

/// That of any other database.
const LONG_PREFIX_BYTES: usize = 8;

const HEX_DIGITS: &[u8; 16] = b"0123456789abcdef";

/// The prefix of each database. A short one is padded.
static PREFIXES: [[u8; LONG_PREFIX_BYTES]; DATABASES_MAX] = {
    let mut prefixes = [[0; LONG_PREFIX_BYTES]; DATABASES_MAX];
    let mut number = 0;
    while number < DATABASES_MAX {
        prefixes[number] = if number < BASE_DATABASES as usize {
            [0, b'{', tag_of(number as u8), b'}', 0, 0, 0, 0]
        } else {
            let high = HEX_DIGITS[number / 16];
            let low = HEX_DIGITS[number % 16];
            [0, b'{', b'd', b'b', b':', high, low, b'}']
        };
        number += 1;
    }
    prefixes
};

static SLOTS: LazyLock<[u16; DATABASES_MAX]> =
    LazyLock::new(|| std::array::from_fn(|number| slot_of(prefix(number as u8))));

/// The hash tag of a base database. These bits put the databases into sixteen equal ranges of
/// slots, one in each, which spreads them over the nodes.
const fn tag_of(database: u8) -> u8 {
    (database % 4) | 0b1000 | ((database / 4 % 4) << 5)
}

const fn prefix_bytes(database: u8) -> usize {
    if database < BASE_DATABASES {
        SHORT_PREFIX_BYTES
    } else {
        LONG_PREFIX_BYTES
    }
}

/// The prefix of a database's keys.
#[inline]
pub fn prefix(database: u8) -> &'static [u8] {
    &PREFIXES[usize::from(database)][..prefix_bytes(database)]
}

/// The slot of a database's keys.
pub fn slot_of_database(database: u8) -> u16 {
    SLOTS[usize::from(database)]
}

/// The databases that a partition holds, if the cluster has them.
pub fn databases_in(partition: PartitionId, partition_count: u16) -> impl Iterator<Item = u8> {
    let slots = DatabaseCount::MAX.all().zip(SLOTS.iter());
    slots
        .filter(move |(_, slot)| partition_of_slot(**slot, partition_count) == partition)
        .map(|(database, _)| database)
}

/// The stored key for a client's key.
pub fn key_in(database: u8, key: &[u8]) -> Bytes {
    let mut stored = Vec::with_capacity(prefix_bytes(database) + key.len());
    put_key_in(database, key, &mut stored);
    stored.into()
}

/// Replaces each of a client's keys by its stored key. These share one allocation.
pub fn move_keys_into(database: u8, keys: &mut [Bytes]) {
    let added = prefix_bytes(database);
    let length = keys.iter().map(|key| added + key.len()).sum();
    let mut joined = Vec::with_capacity(length);
    for key in keys.iter() {
        put_key_in(database, key, &mut joined);
    }
    let mut rest = Bytes::from(joined);
    for key in keys {
        *key = rest.split_to(added + key.len());
    }
}

/// Appends the stored key for a client's key.
#[inline]
pub fn put_key_in(database: u8, key: &[u8], out: &mut Vec<u8>) {
    let database = crate::planted!(DatabasesMixed => database & !1, else database);
    out.extend_from_slice(prefix(database));
    out.extend_from_slice(key);
}

/// A key that sorts before all keys of a database, including the empty one.
pub fn before_keys(database: u8) -> Bytes {
    let mut key = prefix(database).to_vec();
    key[prefix_bytes(database) - 1] -= 1;
    key.into()
}

/// The first key that sorts behind all keys of a database.
pub fn behind_keys(database: u8) -> Bytes {
    let mut key = prefix(database).to_vec();
    key[prefix_bytes(database) - 1] += 1;
    key.into()
}

/// The database that a key of the cluster belongs to, if it belongs to any.
#[inline]
pub fn database_of(key: &[u8]) -> Option<u8> {
    match key {
        [0, b'{', tag, b'}', ..] => {
            Some(tag % 4 + (tag >> 5) % 4 * 4).filter(|database| tag_of(*database) == *tag)
        }
        [0, b'{', b'd', b'b', b':', high, low, b'}', ..] => {
            let number = hex_digit(*high)? << 4 | hex_digit(*low)?;
            (number >= BASE_DATABASES).then_some(number)
        }
        _ => None,
    }
}

fn hex_digit(byte: u8) -> Option<u8> {
    match byte {
        b'0'..=b'9' => Some(byte - b'0'),
        b'a'..=b'f' => Some(byte - b'a' + 10),
        _ => None,
    }
}

/// As [`client_key`], for a slice.
#[inline]
pub fn client_name(key: &[u8]) -> &[u8] {
    &key[database_of(key).map_or(0, prefix_bytes)..]
}

/// The client's key for a stored key.
pub fn client_key(key: &Bytes) -> Bytes {
    match database_of(key) {
        Some(database) => key.slice(prefix_bytes(database)..),
        None => key.clone(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::slot::partition_of;

    #[test]
    fn a_database_is_whole_in_one_slot_and_the_databases_are_spread() {
        let slots = DatabaseCount::MAX.all().map(|database| {
            let slot = slot_of(&key_in(database, b""));
            for key in ["a", "{b}c", "}{d}", "\0{e}"] {
                let inner = key_in(database, key.as_bytes());
                assert_eq!(slot_of(&inner), slot);
                assert_eq!(database_of(&inner), Some(database));
                assert_eq!(client_key(&inner), key);
                assert_eq!(client_name(&inner), key.as_bytes());
                assert!(before_keys(database) < inner && inner < behind_keys(database));
            }
            slot
        });
        let slots: Vec<u16> = slots.collect();
        assert_eq!(BTreeSet::from_iter(&slots).len(), DATABASES_MAX);
        let partitions = |count| -> BTreeSet<_> {
            let keys = (0..BASE_DATABASES).map(|database| key_in(database, b"k"));
            keys.map(|key| partition_of(&key, count)).collect()
        };
        assert_eq!(partitions(16).len(), 16, "{slots:?}");
        assert_eq!(partitions(4).len(), 4);
    }

    #[test]
    fn the_prefixes_stay_as_they_are_stored() {
        let prefixes = [0, 15, 16, 255].map(prefix);
        let stored: [&[u8]; 4] = [b"\0{\x08}", b"\0{k}", b"\0{db:10}", b"\0{db:ff}"];
        assert_eq!(prefixes, stored);
    }

    #[test]
    fn each_database_is_in_the_partition_of_its_keys() {
        let mut all = Vec::new();
        for partition in (0..64).map(PartitionId) {
            for database in databases_in(partition, 64) {
                assert_eq!(partition_of(&key_in(database, b"k"), 64), partition);
                all.push(database);
            }
        }
        assert_eq!(all.len(), DATABASES_MAX);
    }

    #[test]
    fn no_further_short_prefix_is_taken_from_the_cluster_port() {
        let taken = (0..=u8::MAX).filter_map(|tag| database_of(&[0, b'{', tag, b'}', b'k']));
        assert_eq!(taken.count(), usize::from(BASE_DATABASES));
    }

    #[test]
    fn other_keys_are_in_no_database() {
        let short = ["", "\0", "\0{", "{a}", "\0{}x", "a\0{a}", "\0{~}x", "\0{a"];
        let long = [
            "\0{db:0f}",
            "\0{db:FF}",
            "\0{db:1g}",
            "\0{db:100}",
            "\0{db:10",
        ];
        for key in short.into_iter().chain(long) {
            let key = Bytes::from(key);
            assert_eq!(database_of(&key), None, "{key:?}");
            assert_eq!(client_key(&key), key);
        }
    }
}
