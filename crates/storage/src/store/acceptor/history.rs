//! The history of keys: what the acceptor still knows about versions that are no longer current.
//!
//! A proposer has to find out whether one of its earlier attempts ever took effect. So an acceptor
//! says whether it ever had a version that it rejects, and what its record was computed from. It
//! keeps exact history for a bounded number of keys, and for none that sees only plain writes. For
//! the rest it gives the conservative answer: a *horizon*, up to which nothing is certain.
//!
//! **Invariants**
//!
//! 1. For a version above the horizon of its key, it is certain whether it was ever here.
//! 2. Forgetting a key raises the horizon of all keys.
//! 3. After a start, the horizon is the greatest version that was ever here. Once the acceptor is
//!    enabled the WAL records that version. Before that, the caller names a timestamp above it.

use std::collections::VecDeque;

use bytes::{Buf, BufMut, Bytes};
use mds_protocol::quorum::ABSENT_BASE;
use mds_types::{DecodeError, Descent, FifoMap, Hlc, NodeId, Version, planted};

use crate::store::Purpose;
use crate::table::KeyHashing;

/// The most keys whose history is known exactly.
const KEYS_MAX: usize = 4_096;

/// The most ancestors that are kept for a key, besides the last [`Descent`].
const LINEAGE_MAX: usize = 32;

/// How many versions from hints and read repairs are remembered for a key.
const REPAIRED_MAX: usize = 4;

/// Marks the first format of the greatest version in the log.
const FORMAT_1: u8 = 1;

/// Above all versions.
const EVERYTHING: Version = Version {
    hlc: Hlc(u64::MAX),
    node: NodeId(u64::MAX),
};

/// The history of one key.
#[derive(Clone, Debug, Default)]
struct Known {
    /// The latest record that is known to be computed from another, or may be.
    latest: Descent,
    /// Its ancestors, the oldest first.
    before: VecDeque<Descent>,
    /// The latest versions from hints and read repairs. Unused entries are zero.
    repaired: [Version; REPAIRED_MAX],
    horizon: Version,
}

impl Known {
    /// The horizon that is needed once this key is forgotten.
    fn greatest(&self) -> Version {
        let repaired = self.repaired.iter().copied();
        repaired
            .chain([self.latest.last, self.horizon])
            .max()
            .unwrap_or_default()
    }

    /// A record that was computed from `base` has replaced `replaced`.
    fn descend(&mut self, version: Version, base: Option<Version>, replaced: Option<Version>) {
        if self.latest.extend(version, base) {
            return;
        }
        let before = std::mem::replace(&mut self.latest, Descent::new(version, base));
        let has_no_ancestor = base.is_none_or(|base| base == ABSENT_BASE);
        // Nothing is known of what a plain write has overwritten.
        let follows_plain_write = base == replaced && base != Some(before.last);
        if has_no_ancestor || follows_plain_write {
            self.before.clear();
            return;
        }
        if self.before.len() >= LINEAGE_MAX {
            self.before.pop_front();
        }
        self.before.push_back(before);
    }

    fn note_repair(&mut self, version: Version) {
        // The oldest entry makes room, and the horizon rises to it.
        let least = self.repaired.iter_mut().min();
        if let Some(least) = least {
            self.horizon = self.horizon.max(*least);
            *least = version;
        }
    }
}

/// The history of all keys. See the module documentation.
#[derive(Debug)]
pub(in crate::store) struct History {
    known: FifoMap<Bytes, Known, KEYS_MAX, KeyHashing>,
    /// The horizon of all keys.
    horizon: Version,
    /// The greatest version that was ever here, if that is known.
    greatest: Option<Version>,
    is_enabled: bool,
}

impl History {
    /// For a store that has just been opened. `greatest`: the greatest version that was ever here,
    /// if that is known. `is_enabled`: the store was an acceptor before.
    pub(in crate::store) fn new(
        hashing: KeyHashing,
        greatest: Option<Version>,
        is_enabled: bool,
    ) -> History {
        History {
            known: FifoMap::with_hasher(hashing),
            horizon: greatest.filter(|_| is_enabled).unwrap_or(EVERYTHING),
            greatest,
            is_enabled: is_enabled && greatest.is_some(),
        }
    }

    /// Enables the acceptor. No version that was ever here is above this timestamp. False if it was
    /// enabled already.
    pub(in crate::store) fn begin(&mut self, nothing_above: Hlc) -> bool {
        if self.is_enabled {
            return false;
        }
        let above = Version {
            hlc: nothing_above,
            node: NodeId(u64::MAX),
        };
        self.is_enabled = true;
        self.horizon = *self.greatest.get_or_insert(above);
        true
    }

    /// The greatest version that was ever here, as the log is to have it.
    pub(in crate::store) fn greatest(&self) -> Option<Version> {
        self.greatest.filter(|_| self.is_enabled)
    }

    pub(in crate::store) fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// A record was stored, and has replaced `replaced`.
    pub(in crate::store) fn keep(
        &mut self,
        purpose: Purpose,
        key: &Bytes,
        version: Version,
        replaced: Option<Version>,
    ) {
        if let Some(greatest) = &mut self.greatest {
            *greatest = version.max(*greatest);
        }
        if !self.is_enabled {
            return;
        }
        match purpose {
            Purpose::Write | Purpose::Batch => {}
            // A copied partition would push all else out.
            Purpose::Sync | Purpose::Rebuild { .. } => self.horizon = self.horizon.max(version),
            Purpose::Hint | Purpose::Repair if planted!(SideForgotten) => {}
            Purpose::Hint | Purpose::Repair => {
                let known = self.known(key);
                known.note_repair(version);
                // Its sender did not say what it was computed from.
                known.horizon = known.horizon.max(version);
                known.descend(version, Some(version), replaced);
            }
            Purpose::Accept { base } => {
                let known = self.known(key);
                if base != replaced && !planted!(BuiltUponForgotten) {
                    known.horizon = known.horizon.max(base.unwrap_or_default());
                }
                known.descend(version, base, replaced);
            }
        }
    }

    /// What the present record of a key was computed from: itself, if that is not known.
    pub(in crate::store) fn base_of(&self, key: &[u8], record: Version) -> Option<Version> {
        planted!(BuiltUponForgotten => return None);
        match self.known.get(key) {
            Some(known) if known.latest.last == record => known.latest.base_of(record),
            _ if record <= self.horizon => Some(record),
            _ => None,
        }
    }

    /// The known ancestors of the latest result of a key.
    pub(in crate::store) fn lineage_of(&self, key: &[u8]) -> Vec<Descent> {
        let known = self.known.get(key);
        let descents = |known: &Known| known.before.iter().copied().chain([known.latest]).collect();
        known.map(descents).unwrap_or_default()
    }

    /// Up to this version it is not certain which versions of a key were here.
    pub(in crate::store) fn horizon_of(&self, key: &[u8]) -> Version {
        let known = self.known.get(key);
        known.map_or(self.horizon, |known| known.horizon.max(self.horizon))
    }

    /// Whether an old version came from a hint or a read repair.
    pub(in crate::store) fn was_repaired(&self, key: &[u8], version: Version) -> bool {
        let known = self.known.get(key);
        known.is_some_and(|known| known.repaired.contains(&version))
    }

    fn known(&mut self, key: &Bytes) -> &mut Known {
        if self.known.get(key).is_some() {
            return self.known.get_mut(key).expect("it was just found");
        }
        // The key must not keep its whole input buffer alive.
        let key = Bytes::copy_from_slice(key);
        let (known, forgotten) = self.known.push(key, Known::default());
        if let Some(forgotten) = forgotten {
            self.horizon = self.horizon.max(forgotten.greatest());
        }
        known
    }
}

/// Appends the greatest version that was ever here, as the log holds it.
///
/// ```text
/// format 1 | hlc 8 | node 8
/// ```
pub(in crate::store) fn put(greatest: Version, out: &mut impl BufMut) {
    out.put_u8(FORMAT_1);
    out.put_u64_le(greatest.hlc.0);
    out.put_u64_le(greatest.node.0);
}

/// Bytes of the log for it, without the frame.
pub(in crate::store) const ENCODED_BYTES: usize = 1 + 8 + 8;

/// Reads what [`put`] wrote, or says what is wrong.
pub(in crate::store) fn take(mut bytes: Bytes) -> Result<Version, DecodeError> {
    match bytes.first() {
        None => return Err(DecodeError::Truncated("greatest version")),
        Some(&FORMAT_1) => {}
        Some(&format) => return Err(DecodeError::UnknownFormat(format)),
    }
    if bytes.len() != ENCODED_BYTES {
        return Err(DecodeError::Malformed("length of the greatest version"));
    }
    bytes.advance(1);
    Ok(Version {
        hlc: Hlc(bytes.get_u64_le()),
        node: NodeId(bytes.get_u64_le()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(hlc: u64) -> Version {
        Version {
            hlc: Hlc(hlc),
            node: NodeId(1),
        }
    }

    fn key(number: usize) -> Bytes {
        Bytes::from(format!("key {number}"))
    }

    #[test]
    fn what_is_forgotten_is_uncertain_from_then_on() {
        let mut history = History::new(KeyHashing(7), None, false);
        history.keep(Purpose::Repair, &key(0), version(5), None);
        assert_eq!(
            history.horizon_of(&key(0)),
            EVERYTHING,
            "the acceptor is not enabled yet"
        );
        assert!(history.begin(Hlc(10)));
        history.keep(Purpose::Repair, &key(0), version(20), None);
        assert!(history.was_repaired(&key(0), version(20)));
        assert_eq!(history.horizon_of(&key(0)), version(20));
        assert!(
            history.horizon_of(&key(1)) < version(11),
            "others are not concerned"
        );
        for number in 1..=KEYS_MAX {
            history.keep(
                Purpose::Accept { base: None },
                &key(number),
                version(15),
                None,
            );
        }
        assert!(!history.was_repaired(&key(0), version(20)));
        assert!(history.horizon_of(&key(0)) >= version(20));
        assert_eq!(history.known.keys().len(), KEYS_MAX);
    }

    #[test]
    fn a_start_that_knows_what_was_here_is_certain_of_all_above() {
        let mut history = History::new(KeyHashing(7), Some(Version::default()), false);
        history.keep(Purpose::Write, &key(0), version(5), None);
        history.begin(Hlc(1_000));
        assert_eq!(history.horizon_of(&key(0)), version(5));
        history.keep(Purpose::Write, &key(1), version(8), None);
        history.keep(Purpose::Write, &key(0), version(7), Some(version(5)));
        assert_eq!(history.greatest(), Some(version(8)));

        let mut bytes = Vec::new();
        put(version(8), &mut bytes);
        assert_eq!(bytes.len(), ENCODED_BYTES);
        let greatest = take(bytes.clone().into()).unwrap();
        let mut history = History::new(KeyHashing(7), Some(greatest), true);
        assert!(!history.begin(Hlc(1_000)));
        assert_eq!(history.horizon_of(&key(0)), version(8));

        assert!(take(bytes[..9].to_vec().into()).is_err());
        bytes[0] = 2;
        assert_eq!(take(bytes.into()), Err(DecodeError::UnknownFormat(2)));
    }

    #[test]
    fn a_record_names_what_it_was_computed_from_or_itself() {
        let mut history = History::new(KeyHashing(7), None, false);
        history.begin(Hlc(10));
        let base = Some(version(20));
        history.keep(Purpose::Accept { base }, &key(0), version(30), base);
        assert_eq!(history.base_of(&key(0), version(30)), base);
        assert!(history.horizon_of(&key(0)) < version(20), "it was here");
        // Computed from something that was never here: that has taken effect all the same.
        let base = Some(version(40));
        history.keep(
            Purpose::Accept { base },
            &key(0),
            version(50),
            Some(version(30)),
        );
        assert_eq!(history.horizon_of(&key(0)), version(40));
        history.keep(Purpose::Write, &key(0), version(60), Some(version(50)));
        assert_eq!(history.base_of(&key(0), version(60)), None);
        assert_eq!(
            history.base_of(&key(0), version(9)),
            Some(version(9)),
            "of an earlier start"
        );
    }

    #[test]
    fn what_led_to_a_result_is_told_back_to_the_last_plain_write() {
        let mut history = History::new(KeyHashing(7), None, false);
        history.begin(Hlc(1));
        let mut replaced = None;
        let mut keep = |purpose, hlc| {
            history.keep(purpose, &key(0), version(hlc), replaced);
            replaced = Some(version(hlc));
            history.lineage_of(&key(0))
        };
        let upon = |base| Purpose::Accept {
            base: Some(version(base)),
        };
        let descent = |result, base| Descent::new(version(result), Some(version(base)));
        keep(Purpose::Write, 10);
        assert_eq!(keep(upon(10), 20), [descent(20, 10)]);
        let mut two = descent(20, 10);
        assert!(two.extend(version(21), Some(version(20))));
        assert_eq!(keep(upon(20), 21), [two]);
        assert_eq!(keep(upon(21), 30), [two, descent(30, 21)]);
        // One that was never here lies between.
        let told = keep(upon(40), 50);
        assert_eq!(told, [two, descent(30, 21), descent(50, 40)]);
        keep(Purpose::Write, 60);
        assert_eq!(keep(upon(60), 70), [descent(70, 60)]);
        for result in 8..8 + 2 * LINEAGE_MAX as u64 {
            keep(upon(10 * result - 10), 10 * result);
        }
        assert_eq!(keep(Purpose::Write, 9_999).len(), LINEAGE_MAX + 1);
    }
}
