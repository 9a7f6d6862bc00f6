//! Choosing the last instant before the latest flush. Nothing here does I/O.
//!
//! **Invariant**: if the user may mean another flush, the choice has a doubt that names both.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use mds_types::database::DATABASE_COUNT;

use super::choose::Chooser;
use super::events::{EventKind, Flush, LOST_KEYS_MIN, LOST_PART, Outline, last_flush};
use super::flush_times::{FLUSHALL_MS_MAX, FlushTimes, Flushall, SLOW_FLUSHALL_MS_MAX};
use super::lineage::{Instant, Seen, Span};
use super::time::utc;
use super::wish::{Alternative, Choice, Refusal, Which};
use crate::{Keyspace, keyspace_name};

/// Flushes within this time of the latest may belong to the same accident.
const SERIES_MS_MAX: u64 = 24 * 60 * 60 * 1_000;

impl<'a> Chooser<'a> {
    pub(super) fn before_flush(&self) -> Result<Choice, Refusal> {
        let mut outcome = self.before_latest_flush();
        let refusal = match &mut outcome {
            Ok(choice) => choice.doubt.as_mut(),
            Err(refusal) => Some(refusal),
        };
        if let Some(refusal) = refusal.filter(|_| self.fills_new_cluster()) {
            for alternative in &mut refusal.alternatives {
                alternative.keyspaces.clear();
            }
        }
        if let Some(mut refusal) = self.flush_in_other_cluster() {
            refusal.alternatives.extend(self.offers_of(outcome));
            return Err(refusal);
        }
        outcome
    }

    /// The target is another cluster, and its latest flush is not that of this lineage. The user
    /// may mean any of their flushes, so each has its own offer.
    fn flush_in_other_cluster(&self) -> Option<Refusal> {
        let target = self.wish.target.as_ref().filter(|_| !self.is_own())?;
        let all_times = FlushTimes::of(target.present.as_ref());
        let mut times = all_times.among(&self.wish.keyspaces);
        let latest_ms = *times.values().max()?;
        // A cluster that was reformed from this one has inherited its flushes.
        let is_inherited = |flush: Flush| (flush.flushed_ms..=flush.end_ms).contains(&latest_ms);
        if last_flush(&self.events()).is_some_and(is_inherited) {
            return None;
        }
        let mut alternatives = Vec::new();
        while let Some((&last, &end_ms)) = times.iter().max_by_key(|(_, ms)| **ms) {
            let is_flushall = all_times.is_covered_by_flushall(last, end_ms);
            let is_part = |keyspace: &Keyspace, ms: &mut u64| {
                *keyspace == last
                    || is_flushall && keyspace.is_some() && end_ms - *ms <= FLUSHALL_MS_MAX
            };
            let command = BTreeMap::from_iter(times.extract_if(.., is_part));
            alternatives.extend(self.before_command(&command));
        }
        let mut why = format!(
            "this cluster was flushed or replaced at {}, but these backups are of another",
            utc(latest_ms)
        );
        if let Some(unreadable) = self.catalog.unreadable.last() {
            why += &format!(
                ". Backup {} may be closer to it than those offered, but cannot be read: {}",
                unreadable.id, unreadable.error
            );
        }
        Some(Refusal { why, alternatives })
    }

    /// The offer to restore the keyspaces that one command has flushed at these times, if the
    /// backup before it has any of their keys.
    fn before_command(&self, times: &BTreeMap<Keyspace, u64>) -> Option<Alternative> {
        let flushed_ms = *times.values().min()?;
        let before = self.lineage.last_until(flushed_ms.saturating_sub(1))?;
        let entry = before.entry;
        let has_keys = |keyspace: &Keyspace| {
            entry.base.keys_of(*keyspace) > 0 || entry.last.keys_of(*keyspace) > 0
        };
        let what = format!("the last instant before its flush at {}", utc(flushed_ms));
        times.keys().any(has_keys).then(|| Alternative {
            keyspaces: times.keys().copied().collect(),
            ..self.alternative(&what, before)
        })
    }

    /// The wishes that lead to the flushes of this lineage without naming a flush.
    fn offers_of(&self, outcome: Result<Choice, Refusal>) -> Vec<Alternative> {
        match outcome {
            Ok(Choice {
                doubt: Some(refusal),
                ..
            })
            | Err(refusal) => refusal.alternatives,
            Ok(choice) => vec![Alternative {
                what: format!(
                    "the last instant before the other cluster's flush at {}",
                    utc(choice.asked_ms.unwrap_or_default())
                ),
                which: Which::Named(choice.name),
                cluster: None,
                keyspaces: choice.flushed,
            }],
        }
    }

    /// Nothing was flushed in a new cluster, so it wants the other keyspaces too.
    fn fills_new_cluster(&self) -> bool {
        let target = self.wish.target.as_ref();
        target.is_some_and(|target| target.is_empty) && !self.is_own()
    }

    fn before_latest_flush(&self) -> Result<Choice, Refusal> {
        let events = self.events();
        let flush = last_flush(&events);
        let before_deletion = self.before_deletion(&events, flush.as_ref());
        let before = flush.as_ref().and_then(|flush| self.last_before(flush));
        let (Some(flush), Some(before)) = (flush, before) else {
            let mut why = format!(
                "{} has seen no such flush. `mydatastore backup list` shows mass deletions too, \
                 and how recent the backup is",
                self.catalog.place
            );
            if self.catalog.entries.len() > self.lineage.entries.len() {
                why += ". It also shows the backups of other clusters, which --backup can name";
            }
            return Err(Refusal {
                why,
                alternatives: Vec::from_iter(before_deletion),
            });
        };
        let before_flush = Alternative {
            keyspaces: flush.keyspaces.clone(),
            ..self.alternative("the last instant before the flush", before)
        };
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
        let unreadable = self.unreadable_between(before, u64::MAX);
        let damage = self.damage_after(unreadable, &flush).map(|why| Refusal {
            why,
            alternatives: vec![before_flush.clone()],
        });
        let doubt = if let Some(before_deletion) = before_deletion {
            let why = "after the latest flush, the Cluster port has lost many keys, perhaps by a \
                       flush of its own";
            Some(Refusal {
                why: why.to_owned(),
                alternatives: vec![before_deletion, before_flush],
            })
        } else if let Some(of_all) = self.slow_flushall(&events, &flush) {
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
        } else if let Some((keyspace, flushed_ms)) = self.unseen_flush(&events, &flush) {
            let earlier = Alternative {
                keyspaces: before_flush.keyspaces,
                ..self.alternative("the last instant before that other flush", before)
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
                     Another flush was at {}",
                    keyspace_name(keyspace),
                    utc(flushed_ms),
                    utc(flush.flushed_ms)
                ),
                alternatives: before_gap.into_iter().chain([earlier]).collect(),
            })
        } else if let Some(of_each) = self.separate_flushes(&events, &flush) {
            let of_all = Alternative {
                keyspaces: before_flush.keyspaces,
                ..self.alternative("the last instant before all of them", before)
            };
            Some(Refusal {
                why: "several databases were flushed, and perhaps not by one command".to_owned(),
                alternatives: [of_all].into_iter().chain(of_each).collect(),
            })
        } else if let Some(mut refusal) = self.earlier_flush(&events, &flush) {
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
        } else if self.may_hide_cluster_flush(&flush) {
            Some(Refusal {
                why: format!(
                    "the last flush that the backups show was at {}. The Cluster port forgets its \
                     flushes after two epochs, so it may have had a later one: `mydatastore backup \
                     list` shows its numbers of keys, and --at chooses an instant",
                    utc(flush.flushed_ms)
                ),
                alternatives: vec![before_flush],
            })
        } else {
            None
        };
        let doubt = match (doubt, damage) {
            (Some(doubt), Some(damage)) => Some(Refusal {
                why: format!("{}. Besides, {}", doubt.why, damage.why),
                ..doubt
            }),
            (doubt, damage) => doubt.or(damage),
        };
        Ok(Choice {
            // Opening it says what is wrong.
            name: unreadable.map_or_else(|| before.name(), str::to_owned),
            asked_ms: Some(flush.flushed_ms),
            previous_flush_ms: flush_before(&events, &flush)
                .map(|previous| previous.flushed_ms)
                .filter(|ms| flush.flushed_ms.saturating_sub(*ms) <= SERIES_MS_MAX),
            flushed: flush.keyspaces,
            doubt,
        })
    }

    /// Why files that cannot be read may hide a later flush, or a closer instant before this one.
    fn damage_after(&self, unreadable: Option<&str>, flush: &Flush) -> Option<String> {
        let what = if let Some(id) = unreadable {
            format!("backup {id}")
        } else {
            // The cluster itself would show a later flush.
            let newest = self.lineage.last_until(u64::MAX)?.entry;
            if self.present().is_some() || newest.last.at_ms >= newest.last_ms() {
                return None;
            }
            format!("the last delta of {}", newest.id())
        };
        Some(format!(
            "the flush at {} may not be the latest, because {what} cannot be read",
            utc(flush.flushed_ms)
        ))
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

    /// The present of the target, if it is this lineage's cluster.
    pub(super) fn present(&self) -> Option<&'a Outline> {
        let target = self.wish.target.as_ref().filter(|_| self.is_own());
        target?.present.as_ref()
    }

    /// Whether the Cluster port may have had a later flush, whose marker has been collected.
    fn may_hide_cluster_flush(&self, flush: &Flush) -> bool {
        let wanted = &self.wish.keyspaces;
        let is_wanted = wanted.is_empty() || wanted.contains(&None);
        let last = self.lineage.last_until(u64::MAX);
        // These backups do not show what another cluster has done with its copy of the keys.
        let is_other_in_use =
            self.wish.target.is_some() && !self.is_own() && !self.fills_new_cluster();
        if is_wanted
            && is_other_in_use
            && last.is_some_and(|last| last.entry.last.keys_of(None) > 0)
        {
            return true;
        }
        // A marker that still exists is that of the latest flush.
        let Some(last) = last.filter(|_| is_wanted && self.flush_times().get(None).is_none())
        else {
            return false;
        };
        let entries = self.lineage.entries.iter();
        let outlines = entries.flat_map(|(_, entry)| [&entry.base, &entry.last]);
        let outlines = Vec::from_iter(outlines.chain(self.present()));
        let keys_in = |times: RangeInclusive<u64>| {
            let within = outlines
                .iter()
                .filter(|outline| times.contains(&outline.at_ms));
            within.map(|outline| outline.keys_of(None)).max()
        };
        // In the interval of the flush itself, only the number of keys can tell.
        let keys_before = keys_in(flush.before_ms..=flush.before_ms);
        let keys_after = keys_in(flush.seen_ms..=flush.seen_ms);
        let has_lost_half = keys_before
            .zip(keys_after)
            .is_some_and(|(before, after)| after < before.div_ceil(2));
        let end_ms = self.present().map_or(last.at_ms, |present| present.at_ms);
        let is_following = end_ms
            <= last
                .entry
                .next_due_ms
                .unwrap_or(0)
                .max(last.at_ms + last.entry.slack_ms());
        let is_followed = |span: &Span| span.from_ms <= flush.seen_ms && span.to_ms >= last.at_ms;
        let is_observed =
            flush.seen_ms >= end_ms || is_following && self.lineage.spans().iter().any(is_followed);
        let has_had_keys = keys_in(flush.seen_ms..=u64::MAX) > Some(0);
        has_lost_half && !flush.keyspaces.contains(&None) || has_had_keys && !is_observed
    }

    fn flush_times(&self) -> FlushTimes {
        let newest = || Some(&self.lineage.last_until(u64::MAX)?.entry.last);
        FlushTimes::of(self.present().or_else(newest))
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
        let is_far_larger = |earlier: &Flush| {
            let is_massive = earlier.keys >= LOST_KEYS_MIN && earlier.keys / LOST_PART > flush.keys;
            is_massive || flush.keys == 0 && earlier.keys > 0
        };
        let larger = of_the_day
            .chain(flush_before(&of_same, flush))
            .find(is_far_larger);
        let (other, why) = if let Some(larger) = larger {
            let why = format!(
                "the latest flush has deleted far fewer keys than an earlier one: about {} \
                 against {}",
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

/// The time in which a keyspace was closed, if it includes this one.
fn gap_around(events: &[Seen], keyspace: Keyspace, at_ms: u64) -> Option<&Seen> {
    events.iter().rfind(|Seen { event, .. }| {
        (event.kind, event.database) == (EventKind::Gap, keyspace)
            && (event.before_ms..=event.at_ms).contains(&at_ms)
    })
}
