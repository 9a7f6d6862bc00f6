//! The keys of the `SCAN` cursors that this node has issued. See [`crate::listing`].
//!
//! **Invariant**: a cursor that a client has yet to come back with is forgotten only after all that
//! were used. So a fast scan does not push out the cursor of a slow one.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::listing::CursorName;

/// The cursors that a node remembers.
const CURSORS_MAX: usize = 4096;

/// The order in which cursors are forgotten: whether one is awaited, then its last change.
type Rank = (bool, u64);

#[derive(Debug)]
struct Cursor {
    key: Bytes,
    /// How often it was issued and not used. Scans with equal arguments get equal cursors.
    awaited: u32,
    rank: Rank,
}

/// The keys of recent cursors.
#[derive(Debug, Default)]
pub struct Cursors {
    by_name: BTreeMap<CursorName, Cursor>,
    by_rank: BTreeMap<Rank, CursorName>,
    changes: u64,
}

impl Cursors {
    /// Remembers a cursor that a client is about to get.
    pub(crate) fn issue(&mut self, name: CursorName, key: &[u8]) {
        let awaited = self.remove(name).map_or(0, |it| it.awaited);
        self.insert(name, Bytes::copy_from_slice(key), awaited.saturating_add(1));
        if self.by_name.len() > CURSORS_MAX
            && let Some((_, first)) = self.by_rank.pop_first()
        {
            self.by_name.remove(&first);
        }
    }

    /// The key of a cursor that a client has come back with. It stays, in case of a retry.
    pub(crate) fn resume(&mut self, name: CursorName) -> Option<Bytes> {
        let Cursor { key, awaited, .. } = self.remove(name)?;
        self.insert(name, key.clone(), awaited.saturating_sub(1));
        Some(key)
    }

    fn remove(&mut self, name: CursorName) -> Option<Cursor> {
        let cursor = self.by_name.remove(&name)?;
        self.by_rank.remove(&cursor.rank);
        Some(cursor)
    }

    fn insert(&mut self, name: CursorName, key: Bytes, awaited: u32) {
        self.changes += 1;
        let rank = (awaited > 0, self.changes);
        self.by_rank.insert(rank, name);
        self.by_name.insert(name, Cursor { key, awaited, rank });
    }
}

#[cfg(test)]
mod tests {
    use mds_types::PartitionId;

    use super::*;

    fn name(hash: u64) -> CursorName {
        CursorName {
            partition: PartitionId(0),
            database: None,
            hash,
        }
    }

    #[test]
    fn a_fast_scan_leaves_the_cursor_of_a_slow_one_and_the_table_is_bounded() {
        let mut cursors = Cursors::default();
        cursors.issue(name(0), b"slow");
        for hash in 0..2 * CURSORS_MAX as u64 {
            cursors.issue(name(hash), b"key");
            assert!(cursors.resume(name(hash)).is_some());
        }
        assert_eq!(cursors.by_name.len(), CURSORS_MAX);
        assert_eq!(cursors.by_rank.len(), CURSORS_MAX);
        assert!(cursors.resume(name(0)).is_some() && cursors.resume(name(1)).is_none());
    }
}
