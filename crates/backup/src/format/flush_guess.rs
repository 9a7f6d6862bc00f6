//! The rules for flushes without an ID, which clusters below feature level 15 make. They infer from
//! timestamps which flushes were one command. Nothing here does I/O.
//!
//! `FLUSHALL` gives a timestamp to every database, even an empty one, and no other command flushes
//! more than one.
//!
//! **Invariant**: flushes never count as one command only because their times are close.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use mds_transfer::{Keyspace, keyspace_name};
use mds_types::database::DATABASE_COUNT;
use serde::{Deserialize, Serialize};

use super::before_flush::{Flush, Found, NAMED_APART, SERIES_MS_MAX, gap_around};
use super::choose::Chooser;
use super::events::{Event, EventKind, Outline};
use super::lineage::{Instant, Seen};
use super::time::utc;
use super::wish::{Alternative, Refusal};

/// A user may think of flushes within this time as one, whether or not they were one command.
const TOGETHER_MS_MAX: u64 = 5_000;

/// The timestamps of one `FLUSHALL` are this close. A slower one counts as several commands.
const FLUSHALL_MS_MAX: u64 = 1_000;

/// One database may be this late in a `FLUSHALL` whose other databases were quick.
const STRAGGLER_MS_MAX: u64 = 100;

/// A `FLUSHALL` that waits for the scripts of a database is taken to end within this time.
const SLOW_FLUSHALL_MS_MAX: u64 = 5 * 60 * 1_000;

/// How far a `FLUSHALL` has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Flushall {
    /// It has reached at least half of the databases.
    Begun,
    /// It has reached all of them.
    Complete,
}

/// The time of the last flush of each keyspace that has had one, whether or not it had keys.
#[derive(Default, Debug)]
pub(super) struct FlushTimes(BTreeMap<Keyspace, u64>);

impl FlushTimes {
    pub(super) fn of(outline: Option<&Outline>) -> FlushTimes {
        let flushes = outline
            .into_iter()
            .flat_map(|outline| outline.last_flushes(&[]));
        FlushTimes(
            flushes
                .map(|(keyspace, last)| (keyspace, last.time_ms()))
                .collect(),
        )
    }

    fn get(&self, keyspace: Keyspace) -> Option<u64> {
        self.0.get(&keyspace).copied()
    }

    /// The times of these keyspaces, or of all if none is named.
    fn among(&self, named: &[Keyspace]) -> BTreeMap<Keyspace, u64> {
        let mut times = self.0.clone();
        times.retain(|keyspace, _| named.is_empty() || named.contains(keyspace));
        times
    }

    /// The number of databases that were flushed at this time or later.
    fn databases_since(&self, from_ms: u64) -> u8 {
        let is_flushed = |database: &u8| self.get(Some(*database)) >= Some(from_ms);
        (0..DATABASE_COUNT).filter(is_flushed).count() as u8
    }

    /// The `FLUSHALL` to which the flush of a keyspace at this time seems to belong.
    pub(super) fn flushall_at(&self, keyspace: Keyspace, at_ms: u64) -> Option<Flushall> {
        if self.is_covered_by_flushall(keyspace, at_ms) {
            return Some(Flushall::Complete);
        }
        let reached = self.databases_since(at_ms.saturating_sub(FLUSHALL_MS_MAX));
        let has_begun = keyspace.is_some() && reached >= DATABASE_COUNT / 2;
        has_begun.then_some(Flushall::Begun)
    }

    /// Whether the last flushes of two keyspaces, the later one second, were one `FLUSHALL`.
    pub(super) fn are_one_flushall(&self, earlier: Keyspace, later: Keyspace) -> bool {
        let times = earlier.and(self.get(earlier)).zip(self.get(later));
        times.is_some_and(|(earlier_ms, later_ms)| {
            self.is_covered_by_flushall(later, later_ms)
                && later_ms.abs_diff(earlier_ms) <= FLUSHALL_MS_MAX
        })
    }

    /// Whether the flush of a keyspace at this time was part of a `FLUSHALL`, or one has followed.
    fn is_covered_by_flushall(&self, keyspace: Keyspace, at_ms: u64) -> bool {
        let Some(database) = keyspace else {
            return false;
        };
        let mut earliest_ms = u64::MAX;
        let mut latest_ms = 0;
        for other in (0..DATABASE_COUNT).filter(|other| *other != database) {
            let Some(flushed_ms) = self.get(Some(other)) else {
                return false;
            };
            earliest_ms = earliest_ms.min(flushed_ms);
            latest_ms = latest_ms.max(flushed_ms);
        }
        let spread_ms = latest_ms - earliest_ms;
        at_ms.saturating_sub(earliest_ms) <= FLUSHALL_MS_MAX
            && at_ms.saturating_sub(latest_ms) <= spread_ms.max(STRAGGLER_MS_MAX)
    }
}

/// The instant of an event may have fallen into a quick `FLUSHALL`, which the next shows complete.
pub(super) fn complete_flushall(event: &mut Event, next: &Outline) {
    let (Some(flushed_ms), None) = (event.flushed_ms, event.flush) else {
        return;
    };
    let times = FlushTimes::of(Some(next));
    let is_quick = times.databases_since(flushed_ms.saturating_add(FLUSHALL_MS_MAX)) == 0;
    if is_quick
        && times.get(event.database) == Some(flushed_ms)
        && times.is_covered_by_flushall(event.database, flushed_ms)
    {
        event.flushall = Some(Flushall::Complete);
    }
}

/// The latest flush among these events, with those just before it that may be one `FLUSHALL`.
pub(super) fn last_flush(events: &[Seen]) -> Option<Flush> {
    let time_of = Event::time_ms;
    let flushes = events
        .iter()
        .filter(|seen| seen.event.kind == EventKind::Flush);
    let mut flushes = Vec::from_iter(flushes);
    flushes.sort_by_key(|seen| (seen.era, time_of(&seen.event)));
    let Seen {
        era, event: last, ..
    } = flushes.last()?;
    flushes.retain(|seen| seen.era == *era);
    let mut together = BTreeMap::from_iter(
        flushes
            .iter()
            .map(|seen| (seen.event.database, &seen.event)),
    );
    let is_flushall = last.flushall == Some(Flushall::Complete);
    let together_ms = if is_flushall {
        FLUSHALL_MS_MAX
    } else {
        TOGETHER_MS_MAX
    };
    together.retain(|database, event| {
        // If the clock was set back, an event ends before it begins.
        database.is_some() == last.database.is_some()
            && event.at_ms.max(event.before_ms) >= last.before_ms
            && time_of(last) - time_of(event) <= together_ms
    });
    Some(Flush {
        era: *era,
        before_ms: together.values().map(|event| event.before_ms).min()?,
        flushed_ms: together.values().map(|event| time_of(event)).min()?,
        end_ms: match (last.database, last.flushed_ms) {
            (Some(_), Some(flushed_ms)) => flushed_ms,
            _ => last.at_ms,
        },
        seen_ms: last.at_ms,
        keys: together.values().map(|event| event.keys[0]).sum(),
        is_flushall,
        keyspaces: together.into_keys().collect(),
    })
}

impl<'a> Chooser<'a> {
    /// The flush that seems to be the latest.
    pub(super) fn guess_flush(&self, events: &[Seen]) -> Option<Found<'a>> {
        let flush = last_flush(events)?;
        let before = self.last_before(&flush)?;
        let before_flush = self.offer(&flush, before);
        // Format 2 does not record the time of a flush, which may be as late as its next instant.
        let has_time = flush.flushed_ms != flush.before_ms;
        let latest_ms = if has_time {
            flush.flushed_ms
        } else {
            flush.seen_ms.saturating_sub(1)
        };
        let is_recent = latest_ms.saturating_sub(flush.before_ms) <= before.entry.slack_ms()
            || (!has_time || before.at_ms == before.entry.last_ms())
                && self.has_second(before, latest_ms);
        let doubt = if let Some(of_all) = self.slow_flushall(events, &flush) {
            let of_latest = Alternative {
                keyspaces: before_flush.keyspaces,
                ..self.alternative("the last instant before only the latest flush", before)
            };
            Some(Refusal {
                why: "there were other flushes shortly before the latest one, which may have been \
                      the end of a slow FLUSHALL"
                    .to_owned(),
                alternatives: vec![of_all, of_latest],
            })
        } else if let Some((keyspace, flushed_ms)) = self.unseen_flush(events, &flush) {
            let earlier = Alternative {
                keyspaces: before_flush.keyspaces,
                ..self.alternative("the last instant before that other flush", before)
            };
            let before_gap =
                gap_around(events, keyspace, flushed_ms).and_then(|gap| self.before_gap(gap));
            Some(Refusal {
                why: format!(
                    "{} was flushed or replaced at {}, and no backup shows what that has deleted. \
                     Another flush was at {}",
                    keyspace_name(keyspace),
                    utc(flushed_ms),
                    utc(flush.flushed_ms)
                ),
                alternatives: before_gap.into_iter().chain([earlier]).collect(),
            })
        } else if let Some(of_each) = self.separate_flushes(events, &flush) {
            let of_all = Alternative {
                keyspaces: before_flush.keyspaces,
                ..self.alternative("the last instant before all of them", before)
            };
            Some(Refusal {
                why: "several databases were flushed, and perhaps not by one command".to_owned(),
                alternatives: [of_all].into_iter().chain(of_each).collect(),
            })
        } else if let Some(mut refusal) = self.earlier_flush(events, &flush) {
            refusal.alternatives.push(before_flush);
            Some(refusal)
        } else if before.entry.is_continuous() && !is_recent {
            Some(Refusal {
                alternatives: vec![before_flush],
                ..self.lacks(before, latest_ms)
            })
        } else if flush.before_ms > flush.seen_ms {
            Some(Refusal {
                why: "the cluster's clock was set back after the last backup before the flush, so \
                      it is unknown how much older that is"
                    .to_owned(),
                alternatives: vec![before_flush],
            })
        } else {
            None
        };
        Some(Found {
            before,
            doubt,
            left_out: Vec::new(),
            previous_ms: flush_before(events, &flush)
                .map(|previous| previous.flushed_ms)
                .filter(|ms| flush.flushed_ms.saturating_sub(*ms) <= SERIES_MS_MAX),
            flush,
        })
    }

    fn last_before(&self, flush: &Flush) -> Option<Instant<'a>> {
        self.last_of_era(flush.era, flush.before_ms)
    }

    /// The offer to undo a `FLUSHALL` that has reached other databases long before this flush.
    fn slow_flushall(&self, events: &[Seen], flush: &Flush) -> Option<Alternative> {
        let start_ms = flush.end_ms.saturating_sub(SLOW_FLUSHALL_MS_MAX);
        let has_reached_all = self.flush_times().databases_since(start_ms) == DATABASE_COUNT;
        if !has_reached_all || flush.keyspaces.contains(&None) {
            return None;
        }
        let is_recent = |Seen { event, .. }: &&Seen| {
            event.kind == EventKind::Flush
                && event.database.is_some()
                && event.flushed_ms.unwrap_or(event.at_ms) >= start_ms
        };
        let recent = events.iter().filter(is_recent);
        // A database that the user has not named may be the one for which the command has waited.
        let of_all_keyspaces = self.lineage.events(self.present());
        let all_recent = of_all_keyspaces.iter().filter(is_recent);
        let databases = BTreeSet::from_iter(all_recent.map(|seen| seen.event.database));
        let has_several = databases.len() > 1;
        let is_unfinished = |Seen { event, .. }: &&Seen| {
            // A client that gets no answer repeats the command, so a database may recur.
            let is_other = !flush.keyspaces.contains(&event.database);
            let is_left_out = is_other || event.before_ms < flush.before_ms;
            let was_unfinished = match event.flushall {
                Some(Flushall::Begun) => true,
                Some(Flushall::Complete) => event.at_ms > flush.before_ms,
                // Format 2 does not tell. But a slow `FLUSHALL` matters only for several databases.
                None => event.flushed_ms.is_none() && has_several,
            };
            is_left_out && was_unfinished
        };
        let unfinished = recent.clone().filter(is_unfinished);
        let first_ms = unfinished.map(|seen| seen.event.time_ms()).min()?;
        // The quick databases of the same command may count as complete.
        let since =
            recent.filter(|seen| seen.event.time_ms().saturating_add(FLUSHALL_MS_MAX) >= first_ms);
        let mut keyspaces = BTreeSet::from_iter(flush.keyspaces.iter().copied());
        keyspaces.extend(since.clone().map(|seen| seen.event.database));
        let first = since.map(|seen| (seen.era, seen.event.before_ms)).min()?;
        let (era, before_ms) = first.min((flush.era, flush.before_ms));
        let before = self.last_of_era(era, before_ms)?;
        Some(Alternative {
            keyspaces: keyspaces.into_iter().collect(),
            ..self.alternative("the last instant before all of them", before)
        })
    }

    /// An offer for each database, the latest first, unless they may be restored together: after
    /// a `FLUSHALL`, or if the user has named them and one instant is the last before each flush.
    fn separate_flushes(&self, events: &[Seen], flush: &Flush) -> Option<Vec<Alternative>> {
        let flush_of = |keyspace: &Keyspace| {
            let mut own = events.to_vec();
            own.retain(|seen| seen.event.database == *keyspace);
            last_flush(&own)
        };
        let mut parts = Vec::from_iter(flush.keyspaces.iter().filter_map(flush_of));
        parts.sort_by_key(|part| Reverse(part.flushed_ms));
        let times = self.flush_times();
        let is_flushall = parts.iter().all(|part| {
            let keyspace = part.keyspaces[0];
            times.is_covered_by_flushall(keyspace, last_stamp_ms(&times, part))
        });
        let has_one_instant = parts.iter().all(|part| part.before_ms == flush.before_ms);
        // A delta may fall into a `FLUSHALL`. The one before it is then at most a moment older.
        let is_last = |part: &Flush| times.get(part.keyspaces[0]) == Some(part.flushed_ms);
        let is_split_by_delta =
            parts.iter().all(is_last) && self.last_before(flush)?.entry.is_continuous();
        let is_named = !self.wish.keyspaces.is_empty();
        let is_together = if has_one_instant {
            parts.len() == 1 || is_flushall || is_named
        } else {
            is_flushall && is_split_by_delta
        };
        if is_together {
            return None;
        }
        let offer = |part: Flush| {
            let name = keyspace_name(part.keyspaces[0]);
            let what = format!("the last instant before the flush of {name}");
            let before = self.last_before(&part)?;
            Some(Alternative {
                keyspaces: part.keyspaces,
                ..self.alternative(&what, before)
            })
        };
        Some(parts.into_iter().filter_map(offer).collect())
    }

    fn flush_times(&self) -> FlushTimes {
        FlushTimes::of(self.newest_outline())
    }

    /// A later flush that is no event. It is harmless only if it is a part of the same `FLUSHALL`,
    /// or has repeated this flush while a continuous backup saw that there were no keys. A keyspace
    /// that was closed has no events at all, so it may have lost keys even to the same `FLUSHALL`.
    fn unseen_flush(&self, events: &[Seen], flush: &Flush) -> Option<(Keyspace, u64)> {
        let times = self.flush_times();
        let end_ms = last_stamp_ms(&times, flush);
        let is_unseen = |&(keyspace, flushed_ms): &(Keyspace, u64)| {
            let is_own = flush.keyspaces.contains(&keyspace);
            let is_later = flushed_ms > end_ms || flushed_ms == end_ms && !is_own;
            if gap_around(events, keyspace, flushed_ms).is_some() {
                let may_be_part = flushed_ms.saturating_add(FLUSHALL_MS_MAX) >= flush.flushed_ms;
                return is_later || may_be_part && !is_own;
            }
            let is_flushall = times.is_covered_by_flushall(keyspace, flushed_ms)
                && !flush.keyspaces.contains(&None);
            let is_near = flushed_ms.saturating_sub(end_ms) <= FLUSHALL_MS_MAX;
            let is_first = |own: &Keyspace| times.get(*own) <= Some(end_ms);
            let is_part = is_flushall && is_near && flush.keyspaces.iter().all(is_first);
            let mut instants = self.lineage.candidates(flushed_ms);
            let is_followed = instants.any(|instant| self.has_second(instant, flushed_ms));
            let is_same_command = is_flushall && flush.is_flushall || flush.keyspaces == [keyspace];
            let is_repetition = is_followed && is_same_command;
            is_later && !is_part && !is_repetition
        };
        let wanted = times.among(&self.wish.keyspaces);
        let unseen = wanted.into_iter().filter(is_unseen);
        unseen.max_by_key(|(_, flushed_ms)| *flushed_ms)
    }

    /// An earlier flush that the user may mean: one that has deleted far more keys than the latest,
    /// or that of another keyspace which the user has named.
    fn earlier_flush(&self, events: &[Seen], flush: &Flush) -> Option<Refusal> {
        let times = self.flush_times();
        let is_flushall = times.is_covered_by_flushall(*flush.keyspaces.first()?, flush.flushed_ms);
        let (of_same, of_others): (Vec<_>, Vec<_>) = events.iter().cloned().partition(|seen| {
            let keyspace = seen.event.database;
            flush.keyspaces.contains(&keyspace) || is_flushall && keyspace.is_some()
        });
        let further = |later: &Flush| {
            let is_recent = |earlier: &Flush| {
                flush.flushed_ms.saturating_sub(earlier.flushed_ms) <= SERIES_MS_MAX
            };
            flush_before(events, later).filter(is_recent)
        };
        let of_the_day = std::iter::successors(further(flush), further);
        let larger = of_the_day
            .chain(flush_before(&of_same, flush))
            .find(|earlier| earlier.is_far_larger_than(flush));
        let (other, why) = if let Some(larger) = larger {
            let why = flush.far_fewer_keys(&larger);
            (larger, why)
        } else {
            let named = last_flush(&of_others).filter(|_| !self.wish.keyspaces.is_empty())?;
            (named, NAMED_APART.to_owned())
        };
        let before = self.last_before(&other)?;
        Some(Refusal {
            why,
            alternatives: vec![self.offer(&other, before)],
        })
    }
}

/// The latest timestamp that this flush has given to a keyspace. Format 2 records only a bound.
fn last_stamp_ms(times: &FlushTimes, flush: &Flush) -> u64 {
    let stamps = flush.keyspaces.iter().filter_map(|own| times.get(*own));
    stamps.max().unwrap_or(flush.flushed_ms).min(flush.end_ms)
}

fn flush_before(events: &[Seen], later: &Flush) -> Option<Flush> {
    let mut earlier = events.to_vec();
    earlier.retain(|seen| (seen.era, seen.event.time_ms()) < (later.era, later.flushed_ms));
    last_flush(&earlier)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Database 0 is flushed first, at 10 s, and each other one a step later.
    fn flushall(step_ms: u64) -> FlushTimes {
        let time_of = |database| (Some(database), 10_000 + step_ms * u64::from(database));
        FlushTimes((0..DATABASE_COUNT).map(time_of).collect())
    }

    #[test]
    fn a_flushall_needs_every_database_and_leaves_out_the_cluster_port() {
        let mut times = flushall(1);
        assert!(times.is_covered_by_flushall(Some(15), 10_015));
        assert!(!times.is_covered_by_flushall(None, 10_015));
        times.0.remove(&Some(7));
        assert!(!times.is_covered_by_flushall(Some(15), 10_015));
    }

    #[test]
    fn a_flush_that_follows_a_flushall_is_no_part_of_it() {
        assert!(flushall(1).is_covered_by_flushall(Some(3), 10_100));
        assert!(!flushall(1).is_covered_by_flushall(Some(3), 10_200));
        // Sequencers in distant regions answer one after the other.
        assert!(flushall(40).is_covered_by_flushall(Some(3), 10_900));
        assert!(!flushall(40).is_covered_by_flushall(Some(3), 11_100));
    }
}
