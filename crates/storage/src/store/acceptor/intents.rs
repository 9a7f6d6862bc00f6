//! Write intents: the keys of a round on several keys stay locked together until it is committed.
//!
//! A replica stores the result of such a round atomically. But the result may have reached only a
//! minority, and a round on one of its keys could then adopt half of it. So from the promise on,
//! the keys have a *write intent*: the replica accepts no plain write and no round on only some of
//! them, and passes none of their records to another replica. The commit ends the intent. If no
//! commit arrives, the next round on one of the keys has to include all, and resolves the intent.
//!
//! **Invariants**
//!
//! 1. At most one intent is in force on a key. Only an intent with all of its keys replaces it.
//! 2. An intent is in the WAL before it is in force, and each segment begins with all intents. One
//!    that has ended may come back after a crash, and the next round ends it again.
//! 3. The records of an intent follow it in the same append, and its frame says how many they are.
//!    So a torn end of the WAL loses all of them.
//! 4. A replaced intent is in force again when its replacement ends, unless that round has written
//!    all of its keys. The proposer may have reached its majority without this replica, and then
//!    knows nothing of the replaced round, which can still be chosen.
//! 5. An intent that may have replaced forgotten ones ends only by a round that writes all of its
//!    keys.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use mds_disk::frame::FRAME_HEADER_BYTES;
use mds_types::limits::KEY_BYTES_MAX;
use mds_types::{DecodeError, Epoch, Hlc, NodeId, Version, planted};

use super::Prepare;
use crate::table::KeyHashing;

/// Marks the first format of both frames.
const FORMAT_1: u8 = 1;

/// The most intents that are remembered for one key. A new segment begins with all of them.
const STACK_MAX: usize = 4;

/// Bytes of an intent before its keys.
const HEADER_BYTES: usize = 1 + 4 + 8 + 8 + 8;

/// Bytes of a release before its key.
const RELEASE_BYTES: usize = 1 + 8 + 8;

/// The write intent of a round on several keys.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(in crate::store) struct Intent {
    pub(in crate::store) ballot: Version,
    /// The epoch of the round's result.
    pub(in crate::store) epoch: Epoch,
    /// Sorted, without duplicates.
    pub(in crate::store) keys: Vec<Bytes>,
}

impl Intent {
    /// The intent that a prepare on several keys creates.
    pub(in crate::store) fn of(prepare: &Prepare) -> Intent {
        // One copy for all keys, so that they do not keep their input buffer alive.
        let mut all = Bytes::from(prepare.keys.concat());
        let keys = prepare.keys.iter().map(|key| all.split_to(key.len()));
        Intent {
            ballot: prepare.ballot,
            epoch: prepare.epoch,
            keys: keys.collect(),
        }
    }

    /// Its size in the WAL.
    pub(in crate::store) fn frame_bytes(&self) -> usize {
        frame_bytes(&self.keys)
    }
}

/// The bytes in the WAL of an intent on these keys.
pub(in crate::store) fn frame_bytes(keys: &[Bytes]) -> usize {
    FRAME_HEADER_BYTES + HEADER_BYTES + keys.iter().map(|key| 4 + key.len()).sum::<usize>()
}

/// The intents of one key. The last is in force, and has replaced those before it.
#[derive(Debug, Default)]
struct Stack {
    intents: Vec<Arc<Intent>>,
    /// The first may have replaced intents that are forgotten.
    is_incomplete: bool,
}

/// The intents of all keys. No stack is empty.
#[derive(Debug)]
pub(in crate::store) struct Intents {
    by_key: HashMap<Bytes, Stack, KeyHashing>,
}

impl Intents {
    pub(in crate::store) fn new(hashing: KeyHashing) -> Intents {
        Intents {
            by_key: HashMap::with_hasher(hashing),
        }
    }

    pub(in crate::store) fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    /// The intent in force on a key.
    pub(in crate::store) fn get(&self, key: &[u8]) -> Option<&Arc<Intent>> {
        self.by_key.get(key)?.intents.last()
    }

    pub(in crate::store) fn holds(&self, key: &[u8]) -> bool {
        self.by_key.contains_key(key)
    }

    /// Whether the key has the intent of this ballot, in force or replaced.
    pub(in crate::store) fn includes(&self, key: &[u8], ballot: Version) -> bool {
        let stack = self.by_key.get(key);
        stack.is_some_and(|stack| stack.intents.iter().any(|intent| intent.ballot == ballot))
    }

    /// All intents, each once, the replaced ones included and before those that replaced them.
    pub(in crate::store) fn iter(&self) -> impl Iterator<Item = &Arc<Intent>> {
        let all = self.by_key.values().flat_map(|stack| &stack.intents);
        let by_ballot: BTreeMap<Version, &Arc<Intent>> =
            all.map(|intent| (intent.ballot, intent)).collect();
        by_ballot.into_values()
    }

    /// Puts an intent in force on its keys, above their previous ones.
    pub(in crate::store) fn insert(&mut self, intent: &Arc<Intent>) {
        for key in &intent.keys {
            let stack = self.by_key.entry(key.clone()).or_default();
            let is_same = |other: &&mut Arc<Intent>| other.ballot == intent.ballot;
            match stack.intents.iter_mut().find(is_same) {
                Some(same) => *same = intent.clone(),
                None => stack.intents.push(intent.clone()),
            }
            if stack.intents.len() > STACK_MAX {
                stack.intents.remove(0);
                stack.is_incomplete = true;
            }
        }
    }

    /// Ends the intent of a committed or aborted round. `is_stored` tells whether the round's
    /// result is here for a key. False if nothing has changed.
    pub(in crate::store) fn release(
        &mut self,
        key: &[u8],
        ballot: Version,
        is_stored: impl Fn(&[u8]) -> bool,
    ) -> bool {
        let mut intents = self.by_key.get(key).into_iter().flat_map(|it| &it.intents);
        let Some(intent) = intents.find(|intent| intent.ballot == ballot).cloned() else {
            return false;
        };
        let resolves_older =
            intent.keys.iter().all(|key| is_stored(key)) || planted!(ReplacedTieErased);
        let mut stacks = intent.keys.iter().filter_map(|key| self.by_key.get(key));
        let hides_some = |stack: &Stack| stack.is_incomplete && stack.intents[0].ballot == ballot;
        if !resolves_older && stacks.any(hides_some) {
            return false;
        }
        for key in &intent.keys {
            let Some(stack) = self.by_key.get_mut(key) else {
                continue;
            };
            stack.is_incomplete &= !resolves_older;
            let stays = |other: Version| other > ballot || other < ballot && !resolves_older;
            stack.intents.retain(|other| stays(other.ballot));
            if stack.intents.is_empty() {
                self.by_key.remove(key);
            }
        }
        true
    }

    /// After recovery: the log does not say which stacks were incomplete.
    pub(in crate::store) fn assume_incomplete(&mut self) {
        let stacks = self.by_key.values_mut();
        stacks.for_each(|stack| stack.is_incomplete = true);
    }

    pub(in crate::store) fn retain(&mut self, is_in_force: impl Fn(&[u8], &Intent) -> bool) {
        self.by_key.retain(|key, stack| {
            stack.intents.retain(|intent| is_in_force(key, intent));
            !stack.intents.is_empty()
        });
    }
}

/// Appends an intent, as the log holds it, with the number of records that follow it.
///
/// ```text
/// format 1 | records 4 | epoch 8 | hlc 8 | node 8 | key length 4 | key | key length 4 | key ...
/// ```
pub(in crate::store) fn put(intent: &Intent, records: usize, out: &mut impl BufMut) {
    out.put_u8(FORMAT_1);
    out.put_u32_le(records as u32);
    out.put_u64_le(intent.epoch.0);
    out.put_u64_le(intent.ballot.hlc.0);
    out.put_u64_le(intent.ballot.node.0);
    for key in &intent.keys {
        out.put_u32_le(key.len() as u32);
        out.put_slice(key);
    }
}

/// Reads what [`put`] wrote, or says what is wrong.
pub(in crate::store) fn take(mut bytes: Bytes) -> Result<(Intent, usize), DecodeError> {
    check_format(&bytes, HEADER_BYTES)?;
    bytes.advance(1);
    let records = bytes.get_u32_le() as usize;
    let epoch = Epoch(bytes.get_u64_le());
    let ballot = version(&mut bytes);
    let mut keys = Vec::new();
    while !bytes.is_empty() {
        let length = bytes.try_get_u32_le();
        let length = length.map_err(|_| DecodeError::Truncated("write intent"))? as usize;
        if length == 0 || length > KEY_BYTES_MAX || length > bytes.len() {
            return Err(DecodeError::Malformed("key length of a write intent"));
        }
        // The key must not keep a whole segment alive.
        keys.push(Bytes::copy_from_slice(&bytes.split_to(length)));
    }
    let intent = Intent {
        ballot,
        epoch,
        keys,
    };
    Ok((intent, records))
}

/// Appends that an intent has ended: its ballot, and one of its keys.
///
/// ```text
/// format 1 | hlc 8 | node 8 | key
/// ```
pub(in crate::store) fn put_release(key: &[u8], ballot: Version, out: &mut impl BufMut) {
    out.put_u8(FORMAT_1);
    out.put_u64_le(ballot.hlc.0);
    out.put_u64_le(ballot.node.0);
    out.put_slice(key);
}

/// Reads what [`put_release`] wrote, or says what is wrong.
pub(in crate::store) fn take_release(mut bytes: Bytes) -> Result<(Bytes, Version), DecodeError> {
    check_format(&bytes, RELEASE_BYTES)?;
    bytes.advance(1);
    let ballot = version(&mut bytes);
    Ok((bytes, ballot))
}

/// Bytes that a release takes in the log.
pub(in crate::store) fn release_frame_bytes(key: &[u8]) -> usize {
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
        Some(&FORMAT_1) | None => Err(DecodeError::Truncated("write intent")),
        Some(&format) => Err(DecodeError::UnknownFormat(format)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn intent(keys: &[&'static str], hlc: u64) -> Arc<Intent> {
        Arc::new(Intent {
            ballot: Version {
                hlc: Hlc(hlc),
                node: NodeId(1),
            },
            epoch: Epoch(1),
            keys: keys.iter().map(|key| Bytes::from(*key)).collect(),
        })
    }

    #[test]
    fn an_intent_ends_for_all_of_its_keys_and_gives_way_to_a_wider_one() {
        let mut intents = Intents::new(KeyHashing(7));
        let (narrow, wide) = (intent(&["a", "b"], 5), intent(&["a", "b", "c"], 7));
        intents.insert(&narrow);
        assert_eq!(intents.get(b"b"), Some(&narrow));
        intents.insert(&wide);
        assert_eq!(intents.get(b"b"), Some(&wide));
        assert!(intents.release(b"a", narrow.ballot, |_| true));
        assert_eq!(intents.iter().collect::<Vec<_>>(), [&wide]);
        assert!(intents.release(b"b", wide.ballot, |_| false));
        assert!(intents.is_empty());
    }

    #[test]
    fn frames_are_read_as_they_were_written_or_refused() {
        let intent = intent(&["a", "key"], 5);
        let mut bytes = Vec::new();
        put(&intent, 3, &mut bytes);
        assert_eq!(bytes.len() + FRAME_HEADER_BYTES, intent.frame_bytes());
        let bytes = Bytes::from(bytes);
        assert_eq!(take(bytes.clone()).unwrap(), ((*intent).clone(), 3));
        for end in 0..bytes.len() {
            // After a whole key the end is one.
            let is_whole = [HEADER_BYTES, HEADER_BYTES + 5].contains(&end);
            assert_eq!(take(bytes.slice(..end)).is_ok(), is_whole, "{end}");
        }
        let mut release = Vec::new();
        put_release(b"a", intent.ballot, &mut release);
        assert_eq!(
            release.len() + FRAME_HEADER_BYTES,
            release_frame_bytes(b"a")
        );
        let release = Bytes::from(release);
        assert_eq!(take_release(release).unwrap(), ("a".into(), intent.ballot));
    }
}
