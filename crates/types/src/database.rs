//! The numbered databases of the single-Redis port, as keys of the cluster.
//!
//! A client may use any keys of a database together, so a database is stored in one slot: all its
//! keys get a prefix with the same hash tag. The rest of the cluster treats them as ordinary keys,
//! and nodes of any version can store them.
//!
//! ```text
//! 00 | { | tag 1 | } | the client's key
//! ```

use bytes::Bytes;

/// How many databases there are.
pub const DATABASE_COUNT: u8 = 16;

/// The key that stores the function libraries. It is in no database, and is hidden from clients of
/// the Cluster port.
pub const LIBRARIES: &[u8] = b"\0{functions}";

/// The note of a load begins with this if the load closes the databases for a handover to Redis.
/// Their data stays valid, so snapshots keep including it.
pub const HANDOVER_NOTE_PREFIX: &str = "handover ";

/// The length of a database's prefix.
pub const PREFIX_BYTES: usize = 4;

/// The hash tag of a database. These bits put the databases into sixteen equal ranges of slots, one
/// in each, which spreads them over the nodes.
const fn tag_of(database: u8) -> u8 {
    (database % 4) | 0b1000 | ((database / 4 % 4) << 5)
}

/// The prefix of a database's keys.
pub const fn prefix(database: u8) -> [u8; PREFIX_BYTES] {
    [0, b'{', tag_of(database), b'}']
}

/// The slot of a database's keys.
pub fn slot_of_database(database: u8) -> u16 {
    crate::slot::slot_of(&prefix(database))
}

/// The stored key for a client's key.
pub fn key_in(database: u8, key: &[u8]) -> Bytes {
    let mut stored = Vec::with_capacity(PREFIX_BYTES + key.len());
    put_key_in(database, key, &mut stored);
    stored.into()
}

/// Replaces each of a client's keys by its stored key. These share one allocation.
pub fn move_keys_into(database: u8, keys: &mut [Bytes]) {
    let length = keys.iter().map(|key| PREFIX_BYTES + key.len()).sum();
    let mut joined = Vec::with_capacity(length);
    for key in keys.iter() {
        put_key_in(database, key, &mut joined);
    }
    let mut rest = Bytes::from(joined);
    for key in keys {
        *key = rest.split_to(PREFIX_BYTES + key.len());
    }
}

/// Appends the stored key for a client's key.
#[inline]
pub fn put_key_in(database: u8, key: &[u8], out: &mut Vec<u8>) {
    let database = crate::planted!(DatabasesMixed => database & !1, else database);
    out.extend_from_slice(&prefix(database));
    out.extend_from_slice(key);
}

/// A key that sorts before all keys of a database, including the empty one.
pub fn before_keys(database: u8) -> Bytes {
    let mut key = prefix(database);
    key[PREFIX_BYTES - 1] -= 1;
    Bytes::copy_from_slice(&key)
}

/// The database that a key of the cluster belongs to, if it belongs to any.
#[inline]
pub fn database_of(key: &[u8]) -> Option<u8> {
    let [0, b'{', tag, b'}', ..] = key else {
        return None;
    };
    Some(tag % 4 + (tag >> 5) % 4 * 4).filter(|database| tag_of(*database) == *tag)
}

/// The client's key for a stored key.
pub fn client_key(key: &Bytes) -> Bytes {
    match database_of(key) {
        Some(_) => key.slice(PREFIX_BYTES..),
        None => key.clone(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::slot::{partition_of, slot_of};

    #[test]
    fn a_database_is_whole_in_one_slot_and_the_databases_are_spread() {
        let slots = (0..DATABASE_COUNT).map(|database| {
            let slot = slot_of(&key_in(database, b""));
            for key in ["a", "{b}c", "}{d}", "\0{e}"] {
                let inner = key_in(database, key.as_bytes());
                assert_eq!(slot_of(&inner), slot);
                assert_eq!(database_of(&inner), Some(database));
                assert_eq!(client_key(&inner), key);
            }
            slot
        });
        let slots: Vec<u16> = slots.collect();
        let partitions = |count| -> BTreeSet<_> {
            let keys = (0..DATABASE_COUNT).map(|database| key_in(database, b"k"));
            keys.map(|key| partition_of(&key, count)).collect()
        };
        assert_eq!(partitions(16).len(), 16, "{slots:?}");
        assert_eq!(partitions(4).len(), 4);
    }

    #[test]
    fn other_keys_are_in_no_database() {
        for key in ["", "\0", "\0{", "{a}", "\0{}x", "a\0{a}", "\0{~}x", "\0{a"] {
            let key = Bytes::from(key);
            assert_eq!(database_of(&key), None, "{key:?}");
            assert_eq!(client_key(&key), key);
        }
    }
}
