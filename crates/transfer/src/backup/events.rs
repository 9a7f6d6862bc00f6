//! Flushes, mass deletions and gaps, found by comparing the instants of a backup.

use std::collections::{BTreeMap, VecDeque};

use mds_types::Hlc;
use serde::{Deserialize, Serialize};

use super::manifest::{all_keyspaces, gap_of, name_of};
use crate::Keyspace;

/// A keyspace that loses this part of its keys within this time, and this many at least, has had a
/// mass deletion.
const LOST_PART: u64 = 10;
const WINDOW_MS: u64 = 60_000;
const LOST_KEYS_MIN: u64 = 100;

/// The latest events of each kind that a chain remembers.
const EVENTS_MAX: usize = 64;

/// The flushes of one `FLUSHALL` are seen within this time.
const FLUSHALL_MS: u64 = 5_000;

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
pub(super) struct Outline {
    pub(super) at_ms: u64,
    pub(super) keys: BTreeMap<String, u64>,
    pub(super) is_estimated: bool,
    pub(super) flushes: BTreeMap<u8, u64>,
    pub(super) gaps: Vec<String>,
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
        for keyspace in all_keyspaces() {
            if let Some(event) = self.event_in(keyspace, now) {
                self.add(event);
            }
        }
        self.last = now.clone();
    }

    fn event_in(&mut self, database: Keyspace, now: &Outline) -> Option<Event> {
        let both = [&self.last, now];
        let keys = both.map(|it| it.keys.get(&name_of(database)).copied().unwrap_or(0));
        let is_closed = both.map(|it| it.gaps.contains(&gap_of(database)));
        let flushes = both.map(|it| it.flushes.get(&database?));
        let event = |kind, (before_ms, before)| Event {
            kind,
            database,
            before_ms,
            at_ms: now.at_ms,
            keys: [before, keys[1]],
        };
        let (peaks, last) = (
            self.peaks.entry(database).or_default(),
            (self.last.at_ms, keys[0]),
        );
        if is_closed.contains(&true) {
            peaks.clear();
            return Some(event(EventKind::Gap, last));
        }
        // A backup of format 1 names no flushes, so their time has to tell.
        let is_recent = |at: &u64| Hlc(*at).physical_us() / 1_000 + WINDOW_MS >= last.0;
        if flushes[0] < flushes[1] && flushes[1].is_some_and(is_recent) {
            peaks.clear();
            return (keys[0] > 0).then(|| event(EventKind::Flush, last));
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
        let goes_on = |it: &&mut Event| {
            it.is_like(&event) && kind != EventKind::Flush && it.at_ms >= event.before_ms
        };
        match self.events.iter_mut().rfind(goes_on) {
            Some(it) => (it.at_ms, it.keys[1]) = (event.at_ms, event.keys[1]),
            None => self.events.push(event),
        }
        let mut of_kind = (0..self.events.len()).filter(|at| self.events[*at].kind == kind);
        if let Some(oldest) = of_kind.nth_back(EVENTS_MAX) {
            self.events.remove(oldest);
        }
    }
}

impl Event {
    fn is_like(&self, other: &Event) -> bool {
        (self.kind, self.database) == (other.kind, other.database)
    }

    /// Whether two chains that overlap have seen the same thing.
    pub(super) fn repeats(&self, other: &Event) -> bool {
        self.is_like(other) && self.before_ms < other.at_ms && other.before_ms < self.at_ms
    }
}

/// The last instant before the latest flush among these events, or before the `FLUSHALL` that it
/// belongs to.
pub fn before_last_flush<'a>(events: impl Iterator<Item = &'a Event>) -> Option<u64> {
    let mut flushes = Vec::from_iter(events.filter(|it| it.kind == EventKind::Flush));
    flushes.sort_by_key(|it| it.at_ms);
    let last = flushes.last()?;
    let latest = BTreeMap::from_iter(flushes.iter().map(|it| (it.database, it))).into_values();
    let together =
        latest.filter(|it| it.at_ms >= last.before_ms && last.at_ms - it.at_ms <= FLUSHALL_MS);
    together.map(|it| it.before_ms).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each second has the number of keys and the last flush of databases 0 and 1.
    fn events(seconds: impl IntoIterator<Item = [(u64, u64); 2]>) -> Vec<Event> {
        let mut watch = Watch::new(Outline::default());
        for (second, [zero, one]) in (1..).zip(seconds) {
            watch.see(&Outline {
                at_ms: second * 1_000,
                keys: [("0".to_owned(), zero.0), ("1".to_owned(), one.0)].into(),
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
    fn a_delta_within_a_flushall_is_not_before_it_and_a_flush_of_nothing_does_not_count() {
        let found = events([
            [(500, 0), (5, 0)],
            [(0, 1), (5, 0)],
            [(0, 1), (0, 2)],
            [(0, 3), (0, 4)],
        ]);
        assert_eq!(
            (found.len(), before_last_flush(found.iter())),
            (2, Some(1_000))
        );
    }
}
