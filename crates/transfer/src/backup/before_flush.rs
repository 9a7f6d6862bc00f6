//! Choosing the last instant before the latest flush. Nothing here does I/O.
//!
//! **Invariant**: if the user may mean another flush, the choice has a doubt that names both.

use std::collections::BTreeMap;

use super::choose::Chooser;
use super::events::{EventKind, FLUSHALL_MS, Flush, LOST_KEYS_MIN, LOST_PART, Outline, last_flush};
use super::lineage::{Instant, Seen};
use super::time::utc;
use super::wish::{Alternative, Choice, Refusal};
use crate::{Keyspace, keyspace_name};

/// Flushes within this time of the latest may belong to the same accident.
const SERIES_MS_MAX: u64 = 24 * 60 * 60 * 1_000;

/// The timestamps that one `FLUSHALL` gives to its databases are usually this close.
const SAME_COMMAND_MS: u64 = 1_000;

impl<'a> Chooser<'a> {
    pub(super) fn before_flush(&self) -> Result<Choice, Refusal> {
        let events = self.events();
        let flush = last_flush(&events);
        let before_deletion = self.before_deletion(&events, flush.as_ref());
        let before = flush.as_ref().and_then(|flush| self.last_before(flush));
        let (Some(flush), Some(before)) = (flush, before) else {
            return Err(Refusal {
                why: format!(
                    "{} has seen no such flush. `mydatastore backup list` shows mass deletions \
                     too, and how recent the backup is",
                    self.catalog.place
                ),
                alternatives: Vec::from_iter(before_deletion),
            });
        };
        let before_flush = Alternative {
            keyspaces: flush.keyspaces.clone(),
            ..self.alternative("the last instant before the flush", before)
        };
        let is_recent = flush.flushed_ms.saturating_sub(flush.before_ms) <= before.entry.slack_ms()
            || before.at_ms == before.entry.last_ms() && self.has_second(before, flush.flushed_ms);
        let doubt = if let Some(before_deletion) = before_deletion {
            let why = "after the latest flush, the Cluster port has lost many keys, perhaps by a \
                       flush of its own";
            Some(Refusal {
                why: why.to_owned(),
                alternatives: vec![before_deletion, before_flush],
            })
        } else if let Some((keyspace, flushed_ms)) = self.unseen_flush(&events, &flush) {
            let earlier = Alternative {
                keyspaces: before_flush.keyspaces,
                ..self.alternative("the last instant before that earlier flush", before)
            };
            let before_gap = gap_around(&events, keyspace, flushed_ms).and_then(|gap| {
                let before = self.last_of_era(gap.era, gap.event.before_ms)?;
                Some(Alternative {
                    keyspaces: vec![keyspace],
                    ..self.alternative("the last instant before a restore closed it", before)
                })
            });
            Some(Refusal {
                why: format!(
                    "{} was flushed or replaced at {}, and no backup shows what that has deleted. \
                     There was an earlier flush at {}",
                    keyspace_name(keyspace),
                    utc(flushed_ms),
                    utc(flush.flushed_ms)
                ),
                alternatives: before_gap.into_iter().chain([earlier]).collect(),
            })
        } else if let Some(mut refusal) = self.earlier_flush(&events, &flush) {
            refusal.alternatives.push(before_flush);
            Some(refusal)
        } else if before.entry.is_continuous() && !is_recent {
            Some(Refusal {
                alternatives: vec![before_flush],
                ..self.lacks(before, flush.flushed_ms)
            })
        } else {
            None
        };
        Ok(Choice {
            asked_ms: Some(flush.flushed_ms),
            flushed: flush.keyspaces,
            ..self.choice(before, flush.flushed_ms, doubt)
        })
    }

    fn last_before(&self, flush: &Flush) -> Option<Instant<'a>> {
        self.last_of_era(flush.era, flush.before_ms)
    }

    /// Between two backups, a flush of the Cluster port may have left no other trace.
    fn before_deletion(&self, events: &[Seen], flush: Option<&Flush>) -> Option<Alternative> {
        let seen = events.iter().rfind(|seen| {
            let is_later = |flush: &Flush| {
                !flush.keyspaces.contains(&None)
                    && (seen.era, seen.event.before_ms) > (flush.era, flush.before_ms)
            };
            seen.event.kind == EventKind::MassDeletion
                && flush.is_none_or(|flush| seen.event.database.is_none() && is_later(flush))
        })?;
        let before = self.last_of_era(seen.era, seen.event.before_ms)?;
        Some(Alternative {
            keyspaces: vec![seen.event.database],
            ..self.alternative("the last instant before the mass deletion", before)
        })
    }

    /// The time of the last flush of each wanted keyspace, whether or not it had keys.
    fn flush_times(&self) -> BTreeMap<Keyspace, u64> {
        let target = self.wish.target.as_ref().filter(|_| self.is_own());
        let present = target.and_then(|target| target.present.as_ref());
        let last = present.or_else(|| Some(&self.lineage.last_until(u64::MAX)?.entry.last));
        let wanted = &self.wish.keyspaces;
        let times = last.into_iter().flat_map(Outline::flush_times);
        times
            .filter(|(keyspace, _)| wanted.is_empty() || wanted.contains(keyspace))
            .collect()
    }

    /// A later flush that is no event. It is harmless only if it has repeated this flush, while a
    /// follower saw that there were no keys.
    fn unseen_flush(&self, events: &[Seen], flush: &Flush) -> Option<(Keyspace, u64)> {
        let times = self.flush_times();
        let is_unseen = |&(keyspace, flushed_ms): &(Keyspace, u64)| {
            let mut instants = self.lineage.candidates(flushed_ms);
            let is_followed = instants.any(|instant| self.has_second(instant, flushed_ms));
            let mut earlier = flush.keyspaces.iter();
            let is_repetition = earlier.all(|other| is_flushed_since(&times, *other, flushed_ms));
            let is_open = gap_around(events, keyspace, flushed_ms).is_none();
            flushed_ms > flush.end_ms.saturating_add(FLUSHALL_MS)
                && !(is_followed && is_repetition && is_open)
        };
        let unseen = times.clone().into_iter().filter(is_unseen);
        unseen.max_by_key(|(_, flushed_ms)| *flushed_ms)
    }

    /// An earlier flush that the user may mean: one that has deleted far more keys than the latest,
    /// or that of another keyspace which the user has named.
    fn earlier_flush(&self, events: &[Seen], flush: &Flush) -> Option<Refusal> {
        let times = self.flush_times();
        let (of_same, of_others): (Vec<_>, Vec<_>) = events.iter().cloned().partition(|seen| {
            let keyspace = seen.event.database;
            flush.keyspaces.contains(&keyspace)
                || is_flushed_since(&times, keyspace, flush.flushed_ms)
        });
        let previous = flush_before(&of_same, flush);
        let further = |later: &Flush| {
            let is_recent = |earlier: &Flush| {
                flush.flushed_ms.saturating_sub(earlier.flushed_ms) <= SERIES_MS_MAX
            };
            flush_before(&of_same, later).filter(is_recent)
        };
        let larger = std::iter::successors(previous, further)
            .find(|earlier| earlier.keys >= LOST_KEYS_MIN && earlier.keys / LOST_PART > flush.keys);
        let (other, why) = if let Some(larger) = larger {
            let why = format!(
                "the latest flush has deleted about {} keys, and an earlier one {}",
                flush.keys, larger.keys
            );
            (larger, why)
        } else {
            let named = last_flush(&of_others).filter(|_| !self.wish.keyspaces.is_empty())?;
            let why = "the named databases were flushed at different times. --before-flush works \
                       for one flush at a time";
            (named, why.to_owned())
        };
        let before = self.last_before(&other)?;
        Some(Refusal {
            why,
            alternatives: vec![Alternative {
                keyspaces: other.keyspaces,
                ..self.alternative("the last instant before the earlier flush", before)
            }],
        })
    }
}

/// Whether a keyspace was flushed by the `FLUSHALL` at this time, or later.
fn is_flushed_since(times: &BTreeMap<Keyspace, u64>, keyspace: Keyspace, at_ms: u64) -> bool {
    let flushed_ms = times.get(&keyspace);
    flushed_ms.is_some_and(|flushed_ms| flushed_ms.saturating_add(SAME_COMMAND_MS) >= at_ms)
}

fn flush_before(events: &[Seen], later: &Flush) -> Option<Flush> {
    let mut earlier = events.to_vec();
    earlier.retain(|seen| (seen.era, seen.event.before_ms) < (later.era, later.before_ms));
    last_flush(&earlier)
}

/// The time in which a keyspace was closed, if it includes this one.
fn gap_around(events: &[Seen], keyspace: Keyspace, at_ms: u64) -> Option<&Seen> {
    events.iter().rfind(|Seen { event, .. }| {
        (event.kind, event.database) == (EventKind::Gap, keyspace)
            && (event.before_ms..=event.at_ms).contains(&at_ms)
    })
}
