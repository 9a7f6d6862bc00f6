//! Keys that are tied together by a vote on all of them.
//!
//! What such a vote stores at a replica is there whole or not at all. But it may have reached a
//! minority only, and then whoever looked at one of its keys alone could take up half of it. So
//! from the promise on its keys are *tied*: no plain write and no vote on some of them comes in,
//! and no record of theirs is passed on to another replica. It ends when the vote is known to be
//! decided. If nobody says so, the next vote on one of the keys has to be on all, and decides for
//! them.
//!
//! **Invariants**
//!
//! 1. A key is tied once at most. A tie gives way only to one that has all of its keys.
//! 2. It is in the log before it is in force, and each segment begins with all that are. One that
//!    is over may come back after a crash: the next vote ends it.
//! 3. What was stored with it is in the same append, behind it, and its frame says how many records
//!    these are: a torn end of the log takes all of them.
//! 4. A replaced tie is in force again when its replacement ends, unless that vote has stored all
//!    of its keys. The proposer may have reached its majority without this replica, and then knows
//!    nothing of the replaced vote, which can still be chosen.
//! 5. A tie that may have replaced forgotten ones ends only by a vote that stores all of its keys.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use mds_types::limits::KEY_BYTES_MAX;
use mds_types::{DecodeError, Epoch, Hlc, NodeId, Version, planted};

use super::Ask;
use crate::frame::FRAME_HEADER_BYTES;

/// Marks the first format of both frames.
const FORMAT_1: u8 = 1;

/// Ties that are remembered for one key, at most. A new segment begins with all of them.
const STACK_MAX: usize = 4;

/// Bytes of a tie before its keys.
const HEADER_BYTES: usize = 1 + 4 + 8 + 8 + 8;

/// Bytes of a release before its key.
const RELEASE_BYTES: usize = 1 + 8 + 8;

/// A vote on several keys.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Tie {
    pub(super) ballot: Version,
    /// The epoch of what the vote stores.
    pub(super) epoch: Epoch,
    /// Sorted, each once.
    pub(super) keys: Vec<Bytes>,
}

impl Tie {
    /// What a vote on several keys asks for.
    pub(super) fn of(ask: &Ask) -> Tie {
        Tie {
            ballot: ask.ballot,
            epoch: ask.epoch,
            // What is kept for long must not hold on to what it came in.
            keys: ask
                .keys
                .iter()
                .map(|key| Bytes::copy_from_slice(key))
                .collect(),
        }
    }

    /// Bytes that it takes in the log.
    pub(super) fn frame_bytes(&self) -> usize {
        let keys = self.keys.iter().map(|key| 4 + key.len());
        FRAME_HEADER_BYTES + HEADER_BYTES + keys.sum::<usize>()
    }
}

/// The ties of one key. The last is in force, and has replaced those before it.
#[derive(Debug, Default)]
struct Stack {
    ties: Vec<Arc<Tie>>,
    /// The first may have replaced ties that are forgotten.
    is_incomplete: bool,
}

/// The ties of all keys. No stack is empty.
#[derive(Debug, Default)]
pub(super) struct Ties {
    by_key: BTreeMap<Bytes, Stack>,
}

impl Ties {
    pub(super) fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    /// What a key is tied by.
    pub(super) fn get(&self, key: &[u8]) -> Option<&Arc<Tie>> {
        self.by_key.get(key)?.ties.last()
    }

    pub(super) fn holds(&self, key: &[u8]) -> bool {
        self.by_key.contains_key(key)
    }

    /// All ties, each once, the replaced ones included and before those that replaced them.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<Tie>> {
        let all = self.by_key.values().flat_map(|stack| &stack.ties);
        let by_ballot: BTreeMap<Version, &Arc<Tie>> = all.map(|tie| (tie.ballot, tie)).collect();
        by_ballot.into_values()
    }

    /// Ties keys, in the place of what they were tied by.
    pub(super) fn tie(&mut self, tie: &Arc<Tie>) {
        for key in &tie.keys {
            let stack = self.by_key.entry(key.clone()).or_default();
            let is_same = |other: &&mut Arc<Tie>| other.ballot == tie.ballot;
            match stack.ties.iter_mut().find(is_same) {
                Some(same) => *same = tie.clone(),
                None => stack.ties.push(tie.clone()),
            }
            if stack.ties.len() > STACK_MAX {
                stack.ties.remove(0);
                stack.is_incomplete = true;
            }
        }
    }

    /// Ends the tie of a vote that is decided, or has stored nothing. `is_stored` tells whether the
    /// vote's result is here for a key. False if nothing has changed.
    pub(super) fn release(
        &mut self,
        key: &[u8],
        ballot: Version,
        is_stored: impl Fn(&[u8]) -> bool,
    ) -> bool {
        let mut ties = self.by_key.get(key).into_iter().flat_map(|it| &it.ties);
        let Some(tie) = ties.find(|tie| tie.ballot == ballot).cloned() else {
            return false;
        };
        let decides_older =
            tie.keys.iter().all(|key| is_stored(key)) || planted!(ReplacedTieErased);
        let mut stacks = tie.keys.iter().filter_map(|key| self.by_key.get(key));
        let hides_some = |stack: &Stack| stack.is_incomplete && stack.ties[0].ballot == ballot;
        if !decides_older && stacks.any(hides_some) {
            return false;
        }
        for key in &tie.keys {
            let Some(stack) = self.by_key.get_mut(key) else {
                continue;
            };
            stack.is_incomplete &= !decides_older;
            let stays = |other: Version| other > ballot || other < ballot && !decides_older;
            stack.ties.retain(|other| stays(other.ballot));
            if stack.ties.is_empty() {
                self.by_key.remove(key);
            }
        }
        true
    }

    /// After recovery: the log does not say which stacks were incomplete.
    pub(super) fn assume_incomplete(&mut self) {
        let stacks = self.by_key.values_mut();
        stacks.for_each(|stack| stack.is_incomplete = true);
    }

    pub(super) fn retain(&mut self, is_in_force: impl Fn(&[u8], &Tie) -> bool) {
        self.by_key.retain(|key, stack| {
            stack.ties.retain(|tie| is_in_force(key, tie));
            !stack.ties.is_empty()
        });
    }
}

/// Appends a tie, as the log holds it, with the number of records that follow it.
///
/// ```text
/// format 1 | records 4 | epoch 8 | hlc 8 | node 8 | key length 4 | key | key length 4 | key ...
/// ```
pub(super) fn put(tie: &Tie, records: usize, out: &mut impl BufMut) {
    out.put_u8(FORMAT_1);
    out.put_u32_le(records as u32);
    out.put_u64_le(tie.epoch.0);
    out.put_u64_le(tie.ballot.hlc.0);
    out.put_u64_le(tie.ballot.node.0);
    for key in &tie.keys {
        out.put_u32_le(key.len() as u32);
        out.put_slice(key);
    }
}

/// Reads what [`put`] wrote, or says what is wrong.
pub(super) fn take(mut bytes: Bytes) -> Result<(Tie, usize), DecodeError> {
    check_format(&bytes, HEADER_BYTES)?;
    bytes.advance(1);
    let records = bytes.get_u32_le() as usize;
    let epoch = Epoch(bytes.get_u64_le());
    let ballot = version(&mut bytes);
    let mut keys = Vec::new();
    while !bytes.is_empty() {
        let length = bytes.try_get_u32_le();
        let length = length.map_err(|_| DecodeError::Truncated("tie"))? as usize;
        if length == 0 || length > KEY_BYTES_MAX || length > bytes.len() {
            return Err(DecodeError::Malformed("key length of a tie"));
        }
        // What is kept for long must not hold on to a whole segment.
        keys.push(Bytes::copy_from_slice(&bytes.split_to(length)));
    }
    let tie = Tie {
        ballot,
        epoch,
        keys,
    };
    Ok((tie, records))
}

/// Appends that a vote is decided: its ballot, and one of its keys.
///
/// ```text
/// format 1 | hlc 8 | node 8 | key
/// ```
pub(super) fn put_release(key: &[u8], ballot: Version, out: &mut impl BufMut) {
    out.put_u8(FORMAT_1);
    out.put_u64_le(ballot.hlc.0);
    out.put_u64_le(ballot.node.0);
    out.put_slice(key);
}

/// Reads what [`put_release`] wrote, or says what is wrong.
pub(super) fn take_release(mut bytes: Bytes) -> Result<(Bytes, Version), DecodeError> {
    check_format(&bytes, RELEASE_BYTES)?;
    bytes.advance(1);
    let ballot = version(&mut bytes);
    Ok((bytes, ballot))
}

/// Bytes that a release takes in the log.
pub(super) fn release_frame_bytes(key: &[u8]) -> usize {
    FRAME_HEADER_BYTES + RELEASE_BYTES + key.len()
}

fn version(bytes: &mut Bytes) -> Version {
    Version {
        hlc: Hlc(bytes.get_u64_le()),
        node: NodeId(bytes.get_u64_le()),
    }
}

fn check_format(bytes: &Bytes, least: usize) -> Result<(), DecodeError> {
    match bytes.first() {
        Some(&FORMAT_1) if bytes.len() >= least => Ok(()),
        Some(&FORMAT_1) | None => Err(DecodeError::Truncated("tie")),
        Some(&format) => Err(DecodeError::UnknownFormat(format)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tie(keys: &[&'static str], hlc: u64) -> Arc<Tie> {
        Arc::new(Tie {
            ballot: Version {
                hlc: Hlc(hlc),
                node: NodeId(1),
            },
            epoch: Epoch(1),
            keys: keys.iter().map(|key| Bytes::from(*key)).collect(),
        })
    }

    #[test]
    fn a_tie_ends_for_all_of_its_keys_and_gives_way_to_a_wider_one() {
        let mut ties = Ties::default();
        let (narrow, wide) = (tie(&["a", "b"], 5), tie(&["a", "b", "c"], 7));
        ties.tie(&narrow);
        assert_eq!(ties.get(b"b"), Some(&narrow));
        ties.tie(&wide);
        assert_eq!(ties.get(b"b"), Some(&wide));
        assert!(ties.release(b"a", narrow.ballot, |_| true));
        assert_eq!(ties.iter().collect::<Vec<_>>(), [&wide]);
        assert!(ties.release(b"b", wide.ballot, |_| false));
        assert!(ties.is_empty());
    }

    #[test]
    fn frames_are_read_as_they_were_written_or_refused() {
        let tie = tie(&["a", "key"], 5);
        let mut bytes = Vec::new();
        put(&tie, 3, &mut bytes);
        assert_eq!(bytes.len() + FRAME_HEADER_BYTES, tie.frame_bytes());
        let bytes = Bytes::from(bytes);
        assert_eq!(take(bytes.clone()).unwrap(), ((*tie).clone(), 3));
        for end in 0..bytes.len() {
            // After a whole key the end is one.
            let is_whole = [HEADER_BYTES, HEADER_BYTES + 5].contains(&end);
            assert_eq!(take(bytes.slice(..end)).is_ok(), is_whole, "{end}");
        }
        let mut release = Vec::new();
        put_release(b"a", tie.ballot, &mut release);
        assert_eq!(
            release.len() + FRAME_HEADER_BYTES,
            release_frame_bytes(b"a")
        );
        let release = Bytes::from(release);
        assert_eq!(take_release(release).unwrap(), ("a".into(), tie.ballot));
    }
}
