//! Flushes, mass deletions and gaps, found by comparing the instants of a backup.

use std::collections::{BTreeMap, VecDeque};

use mds_commands::flush_marker_key;
use mds_transfer::cut::{Cut, Cuts, Query, Text, Tracking};
use mds_transfer::{Keyspace, Result};
use mds_types::Hlc;
use mds_types::changes::is_absent;
use mds_types::database::DatabaseCount;
use mds_types::flush::{FlushCommand, FlushRecord, FlushScope};
use mds_types::slot::partition_of;
use serde::{Deserialize, Serialize};

use super::manifest::{CLUSTER_PORT, all_keyspaces, gap_of, name_of, number_of};

/// A keyspace that loses this part of its keys within this time, and this many at least, has had a
/// mass deletion.
pub(super) const LOST_PART: u64 = 10;
const WINDOW_MS: u64 = 60_000;
pub(super) const LOST_KEYS_MIN: u64 = 100;

/// The latest events of each kind that a chain remembers. The last one of a keyspace stays, and
/// so do the largest losses, because pruning has to know them.
const EVENTS_MAX: usize = 64;
const LARGEST_KEPT: usize = 16;

/// Something that a user may want to undo, or has to know before a restore.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Event {
    /// What has happened.
    pub kind: EventKind,
    /// The database, or `None` for the keys of the Cluster port.
    pub database: Keyspace,
    /// The last instant before it.
    pub before_ms: u64,
    /// The instant at which it was seen, or last seen to go on.
    pub at_ms: u64,
    /// The keys before it and after it.
    pub keys: [u64; 2],
    /// The time of a flush. Format 2 does not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub flushed_ms: Option<u64>,
    /// For a flush without an ID, how far its `FLUSHALL` seemed to have come. Only older releases
    /// have stored it, and it is only listed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub flushall: Option<Flushall>,
    /// The flush, if it has an ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub flush: Option<LastFlush>,
    /// With `flush`, the last one that the database had at `before_ms`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous_flush: Option<LastFlush>,
}

/// How far a `FLUSHALL` has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Flushall {
    /// It has reached at least half of the databases.
    Begun,
    /// It has reached all of them.
    Complete,
}

/// The last flush of a keyspace at some instant.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LastFlush {
    /// Its hybrid timestamp.
    pub(super) stamp: u64,
    /// `None` for the Cluster port, and below feature level 15.
    #[serde(flatten)]
    pub(super) record: Option<FlushRecord>,
}

impl LastFlush {
    pub(super) fn command(self) -> Option<FlushCommand> {
        Some(self.record?.command)
    }

    pub(super) fn scope(self) -> Option<FlushScope> {
        Some(self.command()?.scope)
    }

    pub(super) fn time_ms(self) -> u64 {
        self.record
            .map_or(Hlc(self.stamp).physical_us() / 1_000, |record| record.at_ms)
    }
}

/// The kinds of [`Event`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EventKind {
    /// `FLUSHDB` or `FLUSHALL`.
    Flush,
    /// Many keys were deleted, or have expired.
    MassDeletion,
    /// An import or a restore had closed the keyspace, so it cannot be restored to this time.
    Gap,
}

/// The keyspaces at one instant.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Outline {
    pub(super) at_ms: u64,
    pub(super) keys: BTreeMap<String, u64>,
    pub(super) is_estimated: bool,
    #[serde(default, skip_serializing_if = "DatabaseCount::is_base")]
    pub(super) databases: DatabaseCount,
    /// By the [`number_of`] their keyspace.
    pub(super) flushes: BTreeMap<u16, u64>,
    /// The records of those among them that have an ID.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) flush_records: BTreeMap<u8, FlushRecord>,
    pub(super) gaps: Vec<String>,
    /// See [`Manifest::closed_prefixes`](super::Manifest::closed_prefixes).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) closed_prefixes: Vec<Text>,
}

impl Outline {
    /// The outline of a serving cluster with these numbers of keys, from a cut that tracks changes.
    ///
    /// # Errors
    /// The cluster has failed.
    pub fn of_cut(cuts: &dyn Cuts, cut: &Cut, keys: &BTreeMap<Keyspace, u64>) -> Result<Outline> {
        let tracked = cut.partitions.iter().flat_map(|part| &part.tracking);
        let mut flushes = numbered_flushes(tracked);
        flushes.extend(cluster_port_flush(cuts, cut)?.map(|stamp| (CLUSTER_PORT, stamp)));
        Ok(Outline {
            at_ms: cut.at_ms,
            databases: cut.databases,
            keys: keys
                .iter()
                .map(|(keyspace, count)| (name_of(*keyspace), *count))
                .collect(),
            flushes,
            flush_records: cut.flush_records.clone(),
            gaps: cut.closed().into_iter().map(gap_of).collect(),
            ..Outline::default()
        })
    }

    pub(super) fn last_flush(&self, keyspace: Keyspace) -> Option<LastFlush> {
        Some(LastFlush {
            stamp: *self.flushes.get(&number_of(keyspace))?,
            record: keyspace.and_then(|database| self.flush_records.get(&database).copied()),
        })
    }

    /// The last flushes of these keyspaces, or of all if none is named.
    pub(super) fn last_flushes(&self, named: &[Keyspace]) -> BTreeMap<Keyspace, LastFlush> {
        let wanted = all_keyspaces(self.databases)
            .filter(|keyspace| named.is_empty() || named.contains(keyspace));
        wanted
            .filter_map(|keyspace| Some((keyspace, self.last_flush(keyspace)?)))
            .collect()
    }

    pub(super) fn keys_of(&self, keyspace: Keyspace) -> u64 {
        self.keys.get(&name_of(keyspace)).copied().unwrap_or(0)
    }

    pub(super) fn key_count(&self) -> u64 {
        self.keys.values().copied().fold(0, u64::saturating_add)
    }
}

/// The flushes of the databases in these partitions, by their [`number_of`].
pub(super) fn numbered_flushes<'a>(
    parts: impl Iterator<Item = &'a Tracking>,
) -> BTreeMap<u16, u64> {
    parts
        .flat_map(|part| part.flushes.clone())
        .map(|(database, stamp)| (number_of(Some(database)), stamp))
        .collect()
}

/// The timestamp of the marker of a flush, while the cluster has not collected it.
fn cluster_port_flush(cuts: &dyn Cuts, cut: &Cut) -> Result<Option<u64>> {
    let key = flush_marker_key();
    let partition = partition_of(&key, cut.partitions.len() as u16).0;
    let Some(part) = cut.partitions.get(usize::from(partition)) else {
        return Ok(None);
    };
    let query = Query {
        token: part.token.clone(),
        after: Some(Text(key.slice(..key.len() - 1))),
        since: None,
        keys: Vec::new(),
    };
    let pages = cuts.changes(&[query])?;
    let changes = pages.iter().flatten().flat_map(|page| &page.changes);
    let mut records = changes.map(|change| &change.record);
    let marker = records.find(|record| record.key == key && !is_absent(record));
    Ok(marker.map(|record| record.version.hlc.0))
}

/// Follows the outlines of a chain.
#[derive(Clone, Debug)]
pub(super) struct Watch {
    last: Outline,
    /// For each keyspace its recent counts, each less than the one before, with their instants.
    peaks: BTreeMap<Keyspace, VecDeque<(u64, u64)>>,
    pub(super) events: Vec<Event>,
}

impl Watch {
    pub(super) fn new(last: Outline) -> Watch {
        Watch {
            last,
            peaks: BTreeMap::new(),
            events: Vec::new(),
        }
    }

    pub(super) fn see(&mut self, now: &Outline) {
        for keyspace in all_keyspaces(now.databases) {
            if let Some(event) = self.event_in(keyspace, now) {
                self.add(event);
            }
        }
        self.last = now.clone();
    }

    fn event_in(&mut self, database: Keyspace, now: &Outline) -> Option<Event> {
        let both = [&self.last, now];
        let keys = both.map(|outline| outline.keys_of(database));
        let is_closed = both.map(|it| it.gaps.contains(&gap_of(database)));
        let previous = self.last.last_flush(database);
        let event = |kind, (before_ms, before)| Event {
            kind,
            database,
            before_ms,
            at_ms: now.at_ms,
            keys: [before, keys[1]],
            flushed_ms: None,
            flushall: None,
            flush: None,
            previous_flush: None,
        };
        let (peaks, last) = (
            self.peaks.entry(database).or_default(),
            (self.last.at_ms, keys[0]),
        );
        if is_closed.contains(&true) {
            peaks.clear();
            return Some(event(EventKind::Gap, last));
        }
        let is_new = |flush: &LastFlush| match previous {
            // A takeover gives a pending flush a later timestamp.
            Some(previous) if flush.record.is_some() && flush.record == previous.record => false,
            Some(previous) => previous.stamp < flush.stamp,
            // A backup of format 1 names no flushes, so their time has to tell.
            None => flush.record.is_some() || flush.time_ms() + WINDOW_MS >= last.0.min(now.at_ms),
        };
        if let Some(flush) = now.last_flush(database).filter(is_new) {
            peaks.clear();
            let mut event = event(EventKind::Flush, last);
            event.flushed_ms = Some(flush.time_ms());
            if flush.record.is_some() {
                event.flush = Some(flush);
                event.previous_flush = previous;
            }
            let may_have_had_keys = self.last.keys.contains_key(&name_of(database));
            return may_have_had_keys.then_some(event);
        }
        peaks.retain(|(at_ms, count)| {
            now.at_ms.saturating_sub(*at_ms) <= WINDOW_MS && *count > keys[0]
        });
        peaks.push_back(last);
        let is_massive =
            peaks[0].1.saturating_sub(keys[1]) >= LOST_KEYS_MIN.max(peaks[0].1 / LOST_PART);
        (is_massive && keys[1] < keys[0]).then(|| event(EventKind::MassDeletion, peaks[0]))
    }

    fn add(&mut self, event: Event) {
        let kind = event.kind;
        let goes_on = |earlier: &&mut Event| {
            // A flush of the Cluster port takes time, and a Cluster client sends one to each node.
            let is_same_kind = match (earlier.kind, kind) {
                (EventKind::Flush, EventKind::Flush | EventKind::MassDeletion) => {
                    event.database.is_none()
                }
                _ => earlier.kind == kind,
            };
            is_same_kind && earlier.database == event.database && earlier.at_ms >= event.before_ms
        };
        match self.events.iter_mut().rfind(goes_on) {
            Some(earlier) => {
                earlier.at_ms = event.at_ms;
                earlier.keys[1] = earlier.keys[1].min(event.keys[1]);
            }
            None => self.events.push(event),
        }
        let events = &self.events;
        let of_kind = events.iter().filter(|event| event.kind == kind);
        let mut losses = Vec::from_iter(of_kind.map(Event::lost_keys));
        if losses.len() > EVENTS_MAX {
            losses.sort_unstable();
            let largest_dropped = losses[losses.len() - 1 - LARGEST_KEPT];
            let is_superseded = |index: &usize| {
                let event = &events[*index];
                event.kind == kind
                    && event.lost_keys() <= largest_dropped
                    && events[index + 1..].iter().any(|later| later.is_like(event))
            };
            if let Some(oldest) = (0..events.len()).find(is_superseded) {
                self.events.remove(oldest);
            }
        }
    }
}

impl Event {
    /// The time of a flush, or else the last instant before it.
    pub(super) fn time_ms(&self) -> u64 {
        self.flushed_ms.unwrap_or(self.before_ms)
    }

    pub(super) fn command(&self) -> Option<FlushCommand> {
        self.flush?.command()
    }

    /// The keys that a flush has deleted, or a deletion of most keys.
    pub(super) fn lost_keys(&self) -> Option<u64> {
        let [before, after] = self.keys;
        match self.kind {
            EventKind::Flush => Some(before),
            EventKind::MassDeletion => before.checked_sub(after).filter(|lost| *lost > after),
            EventKind::Gap => None,
        }
    }

    /// Whether both are parts of one mass deletion, during which another backup has begun.
    pub(super) fn continues(&self, earlier: &Event) -> bool {
        let left = earlier.keys[1];
        self.kind == EventKind::MassDeletion
            && self.is_like(earlier)
            && self.before_ms <= earlier.at_ms.saturating_add(WINDOW_MS)
            && self.keys[0] <= left + left / LOST_PART
            && self.keys[1] < left
    }

    fn is_like(&self, other: &Event) -> bool {
        (self.kind, self.database) == (other.kind, other.database)
    }

    /// Whether two chains that overlap have seen the same thing.
    pub(super) fn repeats(&self, other: &Event) -> bool {
        let is_same = match self.command().zip(other.command()) {
            Some((own, others)) => own == others,
            None => self.before_ms < other.at_ms && other.before_ms < self.at_ms,
        };
        self.is_like(other) && is_same
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each second has the number of keys and the last flush of databases 0 and 1.
    fn events(seconds: impl IntoIterator<Item = [(u64, u64); 2]>) -> Vec<Event> {
        let mut watch = Watch::new(Outline::default());
        for (second, [zero, one]) in (1..).zip(seconds) {
            let mut keys = BTreeMap::from([("0".to_owned(), zero.0), ("1".to_owned(), one.0)]);
            keys.retain(|_, count| *count > 0);
            watch.see(&Outline {
                at_ms: second * 1_000,
                keys,
                flushes: [(0, zero.1), (1, one.1)].into(),
                ..Outline::default()
            });
        }
        watch.events
    }

    #[test]
    fn a_deletion_over_several_seconds_is_one_event_and_a_slow_decline_is_none() {
        let of = |counts: Vec<u64>| events(counts.into_iter().map(|it| [(it, 0), (0, 0)]));
        let found = of(vec![10_000, 10_000, 9_500, 9_000, 4_000, 4_000]);
        let found = Vec::from_iter(found.iter().map(|it| (it.before_ms, it.at_ms, it.keys)));
        assert_eq!(found, [(2_000, 5_000, [10_000, 4_000])]);
        assert_eq!(of((0..500).map(|it| 10_000 - 5 * it).collect()), []);
    }

    #[test]
    fn neither_a_refill_nor_many_small_deletions_hide_a_large_one() {
        let idle = [20; 61];
        let drains = (0..2 * EVENTS_MAX).flat_map(|_| [300].into_iter().chain(idle));
        let counts = [5_000, 5_000, 20, 3_200, 3_000].into_iter();
        let found = events(
            counts
                .chain(idle)
                .chain(drains)
                .map(|keys| [(keys, 0), (0, 0)]),
        );
        assert_eq!(found.len(), EVENTS_MAX);
        assert_eq!(found[0].lost_keys(), Some(4_980));

        let found = events([5_000, 20, 3_200, 3_000].map(|keys| [(keys, 0), (0, 0)]));
        assert_eq!(found[0].keys, [5_000, 20]);
    }

    #[test]
    fn each_flush_has_the_instant_before_it_and_a_flush_of_nothing_does_not_count() {
        let found = events([
            [(500, 0), (5, 0)],
            [(0, 1), (5, 0)],
            [(0, 1), (0, 2)],
            [(0, 3), (0, 4)],
        ]);
        let found = Vec::from_iter(found.iter().map(|event| (event.database, event.before_ms)));
        assert_eq!(found, [(Some(0), 1_000), (Some(1), 2_000)]);
    }

    #[test]
    fn the_flushes_of_a_cache_do_not_push_out_that_of_another_database() {
        let of_cache = (1..200).map(|number| [(1, 1), (5, number)]);
        let mut found = events([[(500, 0), (5, 0)]].into_iter().chain(of_cache));
        assert_eq!(found.len(), EVENTS_MAX);
        found.retain(|event| event.database == Some(0));
        assert_eq!(found[0].before_ms, 1_000);
    }

    #[test]
    fn a_flush_of_the_cluster_port_is_one_event_however_long_it_takes() {
        let mut watch = Watch::new(Outline::default());
        let seconds = [(9_000, 1), (8_990, 2), (5_000, 3), (1_000, 3), (3, 3)];
        for (second, (count, stamp)) in (1..).zip(seconds) {
            watch.see(&Outline {
                at_ms: second * 1_000,
                keys: [(name_of(None), count)].into(),
                flushes: [(CLUSTER_PORT, stamp)].into(),
                ..Outline::default()
            });
        }
        assert_eq!(watch.events.len(), 1);
        assert_eq!(watch.events[0].keys, [9_000, 3]);
        assert_eq!(watch.events[0].before_ms, 1_000);
    }
}
