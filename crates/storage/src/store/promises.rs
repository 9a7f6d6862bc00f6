//! What was promised to votes: below a ballot nothing comes in for its key any more.
//!
//! **Invariants**
//!
//! 1. A promise is in the log before it is given, and each segment begins with all that are in
//!    force: an older one may be deleted whenever its records are in the engine.
//! 2. It ends with the first record at or above its ballot, or when its epoch is settled: whatever
//!    the vote was to store is here then, or never will be. It may also be given back, if it is
//!    known which promise it has replaced.
//! 3. There are never more than [`PROMISES_MAX`], nor more bytes of them than a part of a segment.
//! 4. None is left over for ever. Votes see to it: what they write ends the promise, and for what
//!    they only read they give it back. What is left by those that were cut short is told when it
//!    takes half of the room ([`Promises::in_the_way`]), so that somebody stores those keys anew.
//!    It must not have to wait for an epoch to be settled: with a replica dead none is.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes};
use mds_types::limits::KEY_BYTES_MAX;
use mds_types::{DecodeError, Epoch, Hlc, NodeId, Version};

use crate::frame::FRAME_HEADER_BYTES;

/// Promises in force at a time: as many as there are votes under way, and those that were cut
/// short.
pub const PROMISES_MAX: usize = 16_384;

/// Promises take one part in so many of a segment, at most: each new one begins with them.
const SEGMENT_PARTS: usize = 8;

/// Marks the first format of a promise in the log.
const FORMAT_1: u8 = 1;

/// Bytes of a promise before its key.
const HEADER_BYTES: usize = 1 + 8 + 8 + 8;

/// A promise in force.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Promise {
    pub(super) ballot: Version,
    /// The epoch of what the vote is to store.
    pub(super) epoch: Epoch,
}

/// How many promises are remembered that others have taken the place of.
const BENEATH_MAX: usize = 8;

/// One, and those that it has taken the place of, the latest last. What they were given for may
/// still be on its way, so each is in force again once those after it are given back.
#[derive(Clone, Debug)]
struct Given {
    promise: Promise,
    beneath: Vec<Promise>,
    /// The oldest of these may have replaced promises that are forgotten.
    is_incomplete: bool,
}

/// All promises in force, by key.
#[derive(Debug, Default)]
pub(super) struct Promises {
    by_key: BTreeMap<Bytes, Given>,
    /// What they take in the log.
    bytes: usize,
}

pub(super) fn frame_bytes(key: &[u8]) -> usize {
    FRAME_HEADER_BYTES + HEADER_BYTES + key.len()
}

impl Promises {
    pub(super) fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<Promise> {
        self.by_key.get(key).map(|given| given.promise)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Bytes, Promise)> {
        self.by_key.iter().map(|(key, given)| (key, given.promise))
    }

    /// Whether there is room for one more.
    pub(super) fn have_room_for(&self, key: &[u8], segment_bytes_max: usize) -> bool {
        let bytes = self.bytes + frame_bytes(key);
        self.by_key.contains_key(key)
            || (self.by_key.len() < PROMISES_MAX && bytes <= segment_bytes_max / SEGMENT_PARTS)
    }

    /// Where they take more than half of the room, the oldest: up to so many.
    pub(super) fn in_the_way(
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
        let oldest = all.into_iter();
        oldest.map(|(ballot, key)| (ballot, key.clone())).collect()
    }

    /// Gives a promise, in the place of the one before.
    pub(super) fn give(&mut self, key: Bytes, promise: Promise) {
        if let Some(given) = self.by_key.get_mut(&key) {
            let other = std::mem::replace(&mut given.promise, promise);
            if other != promise {
                given.beneath.push(other);
            }
            if given.beneath.len() > BENEATH_MAX {
                given.beneath.remove(0);
                given.is_incomplete = true;
            }
            return;
        }
        self.bytes += frame_bytes(&key);
        let given = Given {
            promise,
            beneath: Vec::new(),
            is_incomplete: false,
        };
        self.by_key.insert(key, given);
    }

    /// After recovery: a segment begins only with the promises in force, not with replaced ones.
    pub(super) fn assume_incomplete(&mut self) {
        let all = self.by_key.values_mut();
        all.for_each(|given| given.is_incomplete = true);
    }

    /// A record has come in.
    pub(super) fn meet(&mut self, key: &[u8], version: Version) {
        if self.get(key).is_some_and(|one| one.ballot <= version) {
            self.remove(key);
        }
    }

    /// The vote needs its promise no more.
    pub(super) fn give_back(&mut self, key: &[u8], ballot: Version) {
        let Some(given) = self.by_key.get_mut(key) else {
            return;
        };
        if given.promise.ballot != ballot {
            return;
        }
        match given.beneath.pop() {
            Some(beneath) => given.promise = beneath,
            None if given.is_incomplete => {}
            None => self.remove(key),
        }
    }

    pub(super) fn retain(&mut self, is_in_force: impl Fn(&[u8], Promise) -> bool) {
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
pub(super) fn put(key: &[u8], promise: Promise, out: &mut impl BufMut) {
    out.put_u8(FORMAT_1);
    out.put_u64_le(promise.epoch.0);
    out.put_u64_le(promise.ballot.hlc.0);
    out.put_u64_le(promise.ballot.node.0);
    out.put_slice(key);
}

/// Reads what [`put`] wrote, or says what is wrong.
pub(super) fn take(mut bytes: Bytes) -> Result<(Bytes, Promise), DecodeError> {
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
    // What is kept for long must not hold on to a whole segment.
    Ok((Bytes::copy_from_slice(&bytes), Promise { ballot, epoch }))
}
