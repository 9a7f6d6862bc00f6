//! What is remembered of a partition, so that the next read needs only its changes.
//!
//! A snapshot can show a write that is still in flight. The cluster may drop that write without
//! storing anything, or the next snapshot may have other members. Such a key is **open**: it is
//! read again although no replica lists it as changed.
//!
//! **Invariants**
//!
//! 1. A key that is not open reads the same in every later snapshot, until a member of that
//!    snapshot lists it.
//! 2. Copies that were counted among other replicas close no key. When a partition has moved, each
//!    replica that has stayed lists its unsettled keys once more. All replicas have the others.
//!    If it leaves before that, the partition is read in full.

use bytes::Bytes;
use mds_types::changes::{Change, Frontier};
use mds_types::{Epoch, Record, Version, planted};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::cut::Tracking;
use crate::value::Text;

/// What a reader remembers of a partition, to read only the later changes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Mark {
    /// The replicas and the flushes that it holds for.
    pub(crate) tracking: Tracking,
    pub(crate) frontier: Frontier,
    /// In key order.
    pub(crate) open: Vec<OpenKey>,
    /// If a full read was paused, the mark holds only for the keys up to this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_key: Option<Text>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct OpenKey {
    pub(crate) key: Text,
    /// The greatest version and the latest epoch that were read while it has been open.
    greatest: Version,
    epoch: Epoch,
    /// A hash of what the backup has.
    content: u64,
}

fn content_of(record: &Record) -> u64 {
    let kind = record.collection().map_or(0, |it| it as u64);
    let seed = record.expires_at_ms.unwrap_or(0) ^ kind.rotate_right(8);
    record.value().map_or(0, |it| xxh3_64_with_seed(it, seed))
}

impl OpenKey {
    /// The state of a key after a read. `None` if it is closed.
    pub(crate) fn after(
        before: Option<&OpenKey>,
        read: &Change,
        tracking: &Tracking,
        settled: Epoch,
    ) -> Option<OpenKey> {
        let (record, before) = (
            &read.record,
            before.filter(|_| !planted!(GreatestForgotten)),
        );
        let copies_needed = planted!(MinorityKeyClosed => 1, else tracking.copies);
        // A replica that is no member may have that version, and will not list it again.
        let is_outdated =
            before.is_some_and(|it| it.greatest > record.version && it.epoch > settled);
        (read.copies < copies_needed || is_outdated).then(|| OpenKey {
            key: Text(Bytes::copy_from_slice(&record.key)),
            greatest: before.map_or(record.version, |it| it.greatest.max(record.version)),
            epoch: before.map_or(record.epoch, |it| it.epoch.max(record.epoch)),
            content: content_of(record),
        })
    }

    /// Whether the backup has this record already.
    pub(crate) fn has(&self, record: &Record) -> bool {
        planted!(DeltaKeepsNewer => if self.greatest > record.version {
            return true;
        });
        self.content == content_of(record)
    }
}

impl Mark {
    /// The mark from which a later snapshot is read. `None` if it has to be read in full.
    pub(crate) fn for_reading(&self, now: &Tracking) -> Option<Mark> {
        let mut mark = self.holds_for(now).then(|| self.clone())?;
        if self.has_moved(now) {
            mark.frontier.read_before_move = self.frontier.positions.keys().copied().collect();
        }
        Some(mark)
    }

    /// Whether the changes since this mark describe a partition of a later snapshot. A flush, and
    /// the end of one that was only pending, change keys without storing them.
    fn holds_for(&self, now: &Tracking) -> bool {
        let has_same_flushes = self.tracking.flushes == now.flushes || planted!(DeltaIgnoresFlush);
        has_same_flushes
            && self.keeps_closed_keys(now)
            && self.open.is_sorted_by(|a, b| a.key < b.key)
    }

    /// Whether the partition has other replicas or other quorums in a later snapshot.
    fn has_moved(&self, now: &Tracking) -> bool {
        self.tracking.replicas != now.replicas || self.tracking.copies != now.copies
    }

    /// Whether a replica of a later snapshot still has the record of each closed key.
    fn keeps_closed_keys(&self, now: &Tracking) -> bool {
        let before = &self.tracking;
        if before.lossy_changes != now.lossy_changes {
            return false;
        }
        if !self.has_moved(now) {
            return true;
        }
        let gone = Vec::from_iter(before.nodes.iter().filter(|node| !now.nodes.contains(node)));
        // Keys that were closed before an earlier move may have had their only copy there.
        let was_not_read = |node: &&_| self.frontier.read_before_move.contains(*node);
        !before.nodes.is_empty()
            && gone.len() < before.copies.into()
            && !gone.iter().any(was_not_read)
    }

    pub(crate) fn open_after(&self, after: Option<&Bytes>) -> &[OpenKey] {
        &self.open[self.open.partition_point(|it| Some(&it.key.0) <= after)..]
    }

    pub(crate) fn open_key(&self, key: &Bytes) -> Option<&OpenKey> {
        let index = self.open.binary_search_by(|it| it.key.0.cmp(key));
        index.ok().map(|it| &self.open[it])
    }

    /// The frontier after a read from some members. The other replicas keep their positions.
    pub(crate) fn advanced_to(&self, mut read: Frontier, now: &Tracking) -> Frontier {
        read.settled = read.settled.max(self.frontier.settled);
        for (node, position) in &self.frontier.positions {
            let position = planted!(PositionWithoutMember => {
                let [life, segment, greatest, puts, wiped] = *position;
                [life, segment, greatest, puts + 1, wiped]
            }, else *position);
            let has_stayed = now.nodes.is_empty() || now.nodes.contains(node);
            if has_stayed && !read.positions.contains_key(node) {
                read.positions.insert(*node, position);
                read.read_before_move
                    .extend(self.frontier.read_before_move.get(node));
            }
        }
        read
    }
}

#[cfg(test)]
mod tests {
    use mds_types::NodeId;

    use super::*;

    fn among(nodes: &[u64]) -> Tracking {
        Tracking {
            replicas: nodes.iter().fold(0, |hash, node| 10 * hash + node),
            copies: nodes.len().div_ceil(2) as u8,
            nodes: nodes.iter().copied().map(NodeId).collect(),
            ..Tracking::default()
        }
    }

    fn frontier_of(nodes: &[u64]) -> Frontier {
        let positions = nodes.iter().map(|node| (NodeId(*node), [1; 5]));
        Frontier {
            settled: Epoch(1),
            positions: positions.collect(),
            ..Frontier::default()
        }
    }

    fn mark_among(nodes: &[u64]) -> Mark {
        Mark {
            tracking: among(nodes),
            frontier: frontier_of(nodes),
            open: Vec::new(),
            last_key: None,
        }
    }

    #[test]
    fn a_mark_outlasts_a_ring_change_if_each_closed_key_keeps_a_copy() {
        let mark = mark_among(&[1, 2, 3]);
        assert!(mark.holds_for(&among(&[1, 2, 4])));
        assert!(!mark.holds_for(&among(&[1, 4, 5])));
        assert!(!mark.holds_for(&among(&[1])));
        assert!(mark_among(&[1]).holds_for(&among(&[1, 2, 3])));
        assert!(!mark_among(&[1]).holds_for(&among(&[2, 3, 4])));
    }

    #[test]
    fn after_a_move_each_replica_lists_its_unsettled_keys_until_it_has_been_read() {
        let now = among(&[1, 2, 4]);
        let mut mark = mark_among(&[1, 2, 3]);
        for (members, asked) in [
            (&[1, 4][..], &[1, 2, 3][..]),
            (&[1, 4], &[2]),
            (&[2, 4], &[2]),
            (&[1, 2], &[]),
        ] {
            mark = mark.for_reading(&now).unwrap();
            let nodes = mark.frontier.read_before_move.iter();
            assert_eq!(Vec::from_iter(nodes.map(|node| node.0)), asked);
            mark.frontier = mark.advanced_to(frontier_of(members), &now);
            mark.tracking = now.clone();
        }
    }

    #[test]
    fn no_mark_outlasts_a_replica_that_has_not_been_read_since_a_move() {
        let moved = among(&[1, 2, 4]);
        let mut mark = mark_among(&[1, 2, 3]).for_reading(&moved).unwrap();
        mark.frontier = mark.advanced_to(frontier_of(&[2, 4]), &moved);
        mark.tracking = moved;
        assert!(!mark.holds_for(&among(&[2, 4, 5])));
        assert!(mark.holds_for(&among(&[1, 4, 5])));
    }

    #[test]
    fn no_mark_outlasts_a_lossy_change() {
        for nodes in [[1, 2, 3], [1, 2, 4]] {
            let later = Tracking {
                lossy_changes: 1,
                ..among(&nodes)
            };
            assert!(!mark_among(&[1, 2, 3]).holds_for(&later));
        }
    }

    #[test]
    fn a_mark_that_names_no_replicas_holds_only_for_the_same_ones() {
        let mut mark = mark_among(&[1, 2, 3]);
        mark.tracking.nodes.clear();
        assert!(mark.holds_for(&among(&[1, 2, 3])));
        assert!(!mark.holds_for(&among(&[1, 2, 4])));
    }

    #[test]
    fn a_replica_that_has_left_loses_its_position() {
        let advanced = mark_among(&[1, 2, 3]).advanced_to(frontier_of(&[1, 4]), &among(&[1, 2, 4]));
        assert_eq!(advanced, frontier_of(&[1, 2, 4]));
    }
}
