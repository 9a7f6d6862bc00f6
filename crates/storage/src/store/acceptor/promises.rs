//! The promises of the acceptor: no record below a promised ballot is stored for its key.
//!
//! **Invariants**
//!
//! 1. A promise is in the WAL before it is given. Each segment begins with all promises in force,
//!    so an older segment may be deleted as soon as its records are in the engine.
//! 2. A promise ends with the first record at or above its ballot. It also ends when its epoch is
//!    settled, because the round's result is then here or never will be. It may be aborted, if it
//!    is known which promise it has replaced.
//! 3. Besides those of one round, there are at most [`PROMISES_MAX`], and they fill at most a fixed
//!    part of a segment. Only cleanup may exceed that, with keys that another replica has promised.
//! 4. No promise stays forever. A round ends it by writing the key, or aborts it if it only reads.
//!    Promises of abandoned rounds are reported when half of the room is used
//!    ([`Promises::oldest`]), so that a proposer writes their keys again.
//! 5. The WAL records that a key has no promise left after an abort ([`Promise::NONE`]), so aborted
//!    promises do not fill the room after a crash.

use std::collections::HashMap;

use bytes::{Buf, BufMut, Bytes};
use mds_disk::frame::FRAME_HEADER_BYTES;
use mds_types::limits::KEY_BYTES_MAX;
use mds_types::{DecodeError, Epoch, Hlc, NodeId, Version};

use crate::table::KeyHashing;

/// The most promises in force: those of running rounds, and of abandoned ones.
pub const PROMISES_MAX: usize = 16_384;

/// Promises fill at most this fraction of a segment, because each new one begins with them.
const SEGMENT_PARTS: usize = 8;

/// Marks the first format of a promise in the log.
const FORMAT_1: u8 = 1;

/// Bytes of a promise before its key.
const HEADER_BYTES: usize = 1 + 8 + 8 + 8;

/// A promise in force.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::store) struct Promise {
    pub(in crate::store) ballot: Version,
    /// The epoch of the round's result.
    pub(in crate::store) epoch: Epoch,
}

impl Promise {
    /// Stands in the WAL for the end of all promises on a key. A release that does not know this
    /// takes it for a promise that rejects no record, which has the same effect.
    pub(in crate::store) const NONE: Promise = Promise {
        ballot: Version {
            hlc: Hlc(0),
            node: NodeId(0),
        },
        epoch: Epoch(0),
    };
}

/// The most replaced promises that are remembered for a key.
const REPLACED_MAX: usize = 8;

/// A promise, and those that it has replaced, the latest last. Their accepts may still be on their
/// way, so each is in force again when those after it are aborted.
#[derive(Clone, Debug)]
struct Given {
    promise: Promise,
    replaced: Vec<Promise>,
    /// The oldest of these may have replaced promises that are forgotten.
    is_incomplete: bool,
}

/// All promises in force, by key.
#[derive(Debug)]
pub(in crate::store) struct Promises {
    by_key: HashMap<Bytes, Given, KeyHashing>,
    /// Their size in the WAL.
    bytes: usize,
}

pub(in crate::store) fn frame_bytes(key: &[u8]) -> usize {
    FRAME_HEADER_BYTES + HEADER_BYTES + key.len()
}

impl Promises {
    pub(in crate::store) fn new(hashing: KeyHashing) -> Promises {
        Promises {
            by_key: HashMap::with_hasher(hashing),
            bytes: 0,
        }
    }

    pub(in crate::store) fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    pub(in crate::store) fn get(&self, key: &[u8]) -> Option<Promise> {
        self.by_key.get(key).map(|given| given.promise)
    }

    pub(in crate::store) fn iter(&self) -> impl Iterator<Item = (&Bytes, Promise)> {
        self.by_key.iter().map(|(key, given)| (key, given.promise))
    }

    /// Whether there is room for one more round. The promises that it replaces do not count:
    /// otherwise an abandoned round that has filled the room could not be resolved by one with
    /// further keys, which other replicas may demand.
    pub(in crate::store) fn have_room_for(&self, keys: &[Bytes], segment_bytes_max: usize) -> bool {
        let mut other_count = self.by_key.len();
        let mut other_bytes = self.bytes;
        let mut longest_new = None;
        for key in keys {
            if self.by_key.contains_key(key) {
                other_count = other_count.saturating_sub(1);
                other_bytes = other_bytes.saturating_sub(frame_bytes(key));
            } else {
                longest_new = longest_new.max(Some(frame_bytes(key)));
            }
        }
        longest_new.is_none_or(|bytes| {
            other_count < PROMISES_MAX && other_bytes + bytes <= segment_bytes_max / SEGMENT_PARTS
        })
    }

    /// How much of the room is used, by number or by size.
    pub(in crate::store) fn room_used_percent(&self, segment_bytes_max: usize) -> u64 {
        let bytes_max = (segment_bytes_max / SEGMENT_PARTS).max(1);
        let by_number = self.by_key.len() * 100 / PROMISES_MAX;
        let by_size = self.bytes * 100 / bytes_max;
        by_number.max(by_size) as u64
    }

    /// The `most` oldest promises, if more than half of the room is used.
    pub(in crate::store) fn oldest(
        &self,
        segment_bytes_max: usize,
        most: usize,
    ) -> Vec<(Version, Bytes)> {
        let bytes_max = segment_bytes_max / SEGMENT_PARTS;
        if self.by_key.len() <= PROMISES_MAX / 2 && self.bytes <= bytes_max / 2 {
            return Vec::new();
        }
        let all = self.iter();
        let mut all: Vec<(Version, &Bytes)> = all.map(|(key, it)| (it.ballot, key)).collect();
        if all.len() > most {
            all.select_nth_unstable(most);
            all.truncate(most);
        }
        all.sort_unstable();
        let oldest = all.into_iter();
        oldest.map(|(ballot, key)| (ballot, key.clone())).collect()
    }

    /// Gives a promise, which replaces the previous one.
    pub(in crate::store) fn give(&mut self, key: Bytes, promise: Promise) {
        if let Some(given) = self.by_key.get_mut(&key) {
            let other = std::mem::replace(&mut given.promise, promise);
            if other != promise {
                given.replaced.push(other);
            }
            if given.replaced.len() > REPLACED_MAX {
                given.replaced.remove(0);
                given.is_incomplete = true;
            }
            return;
        }
        self.bytes += frame_bytes(&key);
        let given = Given {
            promise,
            replaced: Vec::new(),
            is_incomplete: false,
        };
        self.by_key.insert(key, given);
    }

    /// Applies a frame of the WAL.
    pub(in crate::store) fn replay(&mut self, key: Bytes, promise: Promise) {
        if promise == Promise::NONE {
            self.remove(&key);
        } else {
            self.give(key, promise);
        }
    }

    /// After recovery: a segment begins only with the promises in force, not with replaced ones.
    pub(in crate::store) fn assume_incomplete(&mut self) {
        let all = self.by_key.values_mut();
        all.for_each(|given| given.is_incomplete = true);
    }

    /// A record was stored.
    pub(in crate::store) fn meet(&mut self, key: &[u8], version: Version) {
        if self.get(key).is_some_and(|one| one.ballot <= version) {
            self.remove(key);
        }
    }

    /// The round no longer needs its promise.
    pub(in crate::store) fn abort(&mut self, key: &[u8], ballot: Version) {
        let Some(given) = self.by_key.get_mut(key) else {
            return;
        };
        if given.promise.ballot != ballot {
            // It must not come into force again when the later rounds are aborted too.
            given.replaced.retain(|replaced| replaced.ballot != ballot);
            return;
        }
        match given.replaced.pop() {
            Some(replaced) => given.promise = replaced,
            None if given.is_incomplete => {}
            None => self.remove(key),
        }
    }

    pub(in crate::store) fn retain(&mut self, is_in_force: impl Fn(&[u8], Promise) -> bool) {
        let bytes = &mut self.bytes;
        self.by_key.retain(|key, given| {
            let stays = is_in_force(key, given.promise);
            if !stays {
                *bytes -= frame_bytes(key);
            }
            stays
        });
    }

    fn remove(&mut self, key: &[u8]) {
        if self.by_key.remove(key).is_some() {
            self.bytes -= frame_bytes(key);
        }
    }
}

/// Appends a promise, as the log holds it.
///
/// ```text
/// format 1 | epoch 8 | hlc 8 | node 8 | key
/// ```
pub(in crate::store) fn put(key: &[u8], promise: Promise, out: &mut impl BufMut) {
    out.put_u8(FORMAT_1);
    out.put_u64_le(promise.epoch.0);
    out.put_u64_le(promise.ballot.hlc.0);
    out.put_u64_le(promise.ballot.node.0);
    out.put_slice(key);
}

/// Reads what [`put`] wrote, or says what is wrong.
pub(in crate::store) fn take(mut bytes: Bytes) -> Result<(Bytes, Promise), DecodeError> {
    match bytes.first() {
        None => return Err(DecodeError::Truncated("promise")),
        Some(&FORMAT_1) => {}
        Some(&format) => return Err(DecodeError::UnknownFormat(format)),
    }
    if bytes.len() <= HEADER_BYTES || bytes.len() > HEADER_BYTES + KEY_BYTES_MAX {
        return Err(DecodeError::Malformed("promise length"));
    }
    bytes.advance(1);
    let epoch = Epoch(bytes.get_u64_le());
    let ballot = Version {
        hlc: Hlc(bytes.get_u64_le()),
        node: NodeId(bytes.get_u64_le()),
    };
    // The key must not keep a whole segment alive.
    Ok((Bytes::copy_from_slice(&bytes), Promise { ballot, epoch }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_that_has_filled_the_room_can_be_replaced_by_one_with_further_keys() {
        let keys = Vec::from_iter((0..50_u8).map(|number| Bytes::from(vec![number])));
        let segment_bytes_max = 10 * frame_bytes(&keys[0]) * SEGMENT_PARTS;
        let promise = Promise {
            ballot: Version::default(),
            epoch: Epoch(1),
        };
        let mut promises = Promises::new(KeyHashing(0));
        for key in &keys[..44] {
            promises.give(key.clone(), promise);
        }
        assert!(!promises.have_room_for(&keys[44..], segment_bytes_max));
        assert!(!promises.have_room_for(&keys[20..], segment_bytes_max));
        assert!(promises.have_room_for(&keys[20..44], segment_bytes_max));
        assert!(promises.have_room_for(&keys, segment_bytes_max));
    }
}
