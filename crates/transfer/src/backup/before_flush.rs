//! Choosing the last instant before the latest flush. Nothing here does I/O.
//!
//! **Invariant**: if the user may mean another flush, the choice has a doubt that names both.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use mds_units::duration_text;

use super::catalog::AHEAD_MS_MAX;
use super::choose::Chooser;
use super::events::{EventKind, FLUSHALL_MS, Flush, LOST_KEYS_MIN, LOST_PART, Outline, last_flush};
use super::lineage::{Instant, Seen, Span};
use super::time::utc;
use super::wish::{Alternative, Choice, Refusal, Which};
use crate::{Keyspace, keyspace_name};

/// Flushes within this time of the latest may belong to the same accident.
const SERIES_MS_MAX: u64 = 24 * 60 * 60 * 1_000;

/// The timestamps that one `FLUSHALL` gives to its databases are usually this close.
const SAME_COMMAND_MS: u64 = 1_000;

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
        let mut times = self.wanted_flush_times(target.present.as_ref());
        let latest_ms = *times.values().max()?;
        // A cluster that was reformed from this one has inherited its flushes.
        let is_inherited = |flush: Flush| (flush.flushed_ms..=flush.end_ms).contains(&latest_ms);
        if last_flush(&self.events()).is_some_and(is_inherited) {
            return None;
        }
        let mut alternatives = Vec::new();
        while let Some(&end_ms) = times.values().max() {
            let is_part = |_: &Keyspace, ms: &mut u64| end_ms - *ms <= SAME_COMMAND_MS;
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
        } else if let Some(mut refusal) = self.earlier_flush(&events, &flush) {
            refusal.alternatives.push(before_flush);
            Some(refusal)
        } else if before.entry.is_continuous() && !is_recent {
            Some(Refusal {
                alternatives: vec![before_flush],
                ..self.lacks(before, latest_ms)
            })
        } else if let Some(of_last) = self.last_part(&events, &flush) {
            Some(Refusal {
                why: format!(
                    "the latest flushes were {} apart, so they may be separate commands",
                    duration_text(flush.end_ms - flush.flushed_ms)
                ),
                alternatives: vec![before_flush, of_last],
            })
        } else if flush.before_ms > flush.seen_ms {
            Some(Refusal {
                why: "the cluster's clock was set back after the last backup before the flush, so \
                      it is unknown how much older that is"
                    .to_owned(),
                alternatives: vec![before_flush],
            })
        } else if self.may_merge_flushes(&flush) {
            Some(Refusal {
                why: "the cluster's clock was set back, so it is unknown whether one command or \
                      several have flushed these databases. --db chooses one of them"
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

    /// After a clock was ahead, timestamps stay ahead and advance more slowly than time.
    fn may_merge_flushes(&self, flush: &Flush) -> bool {
        let is_ahead = flush.flushed_ms > flush.seen_ms.saturating_add(AHEAD_MS_MAX);
        is_ahead && flush.keyspaces.len() > 1 && self.wish.keyspaces.is_empty()
    }

    fn last_before(&self, flush: &Flush) -> Option<Instant<'a>> {
        self.last_of_era(flush.era, flush.before_ms)
    }

    /// The databases that were flushed last, if the flush took longer than a usual `FLUSHALL`.
    fn last_part(&self, events: &[Seen], flush: &Flush) -> Option<Alternative> {
        let from_ms = flush.end_ms.saturating_sub(SAME_COMMAND_MS);
        if from_ms <= flush.flushed_ms || !self.wish.keyspaces.is_empty() {
            return None;
        }
        let mut last = events.to_vec();
        last.retain(|seen| seen.event.flushed_ms >= Some(from_ms));
        let last = last_flush(&last).filter(|last| last.keyspaces != flush.keyspaces)?;
        let before = self.last_before(&last)?;
        Some(Alternative {
            keyspaces: last.keyspaces,
            ..self.alternative("the last instant before the last of them", before)
        })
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
    fn present(&self) -> Option<&'a Outline> {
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
        let Some(last) = last.filter(|_| is_wanted && !self.flush_times().contains_key(&None))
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

    /// The time of the last flush of each wanted keyspace, whether or not it had keys.
    fn flush_times(&self) -> BTreeMap<Keyspace, u64> {
        let newest = || Some(&self.lineage.last_until(u64::MAX)?.entry.last);
        self.wanted_flush_times(self.present().or_else(newest))
    }

    fn wanted_flush_times(&self, outline: Option<&Outline>) -> BTreeMap<Keyspace, u64> {
        let wanted = &self.wish.keyspaces;
        let times = outline.into_iter().flat_map(Outline::flush_times);
        times
            .filter(|(keyspace, _)| wanted.is_empty() || wanted.contains(keyspace))
            .collect()
    }

    /// A later flush that is no event. It is harmless only if it has repeated this flush, while a
    /// follower saw that there were no keys. A keyspace that was closed has no events at all, so it
    /// may also be a part of this flush.
    fn unseen_flush(&self, events: &[Seen], flush: &Flush) -> Option<(Keyspace, u64)> {
        let times = self.flush_times();
        let is_unseen = |&(keyspace, flushed_ms): &(Keyspace, u64)| {
            let mut instants = self.lineage.candidates(flushed_ms);
            let is_followed = instants.any(|instant| self.has_second(instant, flushed_ms));
            let mut earlier = flush.keyspaces.iter();
            let is_repetition = earlier.all(|other| is_flushed_since(&times, *other, flushed_ms));
            let is_open = gap_around(events, keyspace, flushed_ms).is_none();
            let is_later = flushed_ms > flush.end_ms.saturating_add(FLUSHALL_MS);
            let may_be_part = flushed_ms.saturating_add(SAME_COMMAND_MS) >= flush.flushed_ms
                && !flush.keyspaces.contains(&keyspace);
            if is_open {
                is_later && !(is_followed && is_repetition)
            } else {
                is_later || may_be_part
            }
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
        let further = |later: &Flush| {
            let is_recent = |earlier: &Flush| {
                flush.flushed_ms.saturating_sub(earlier.flushed_ms) <= SERIES_MS_MAX
            };
            flush_before(events, later).filter(is_recent)
        };
        let of_the_day = std::iter::successors(further(flush), further);
        let larger = of_the_day
            .chain(flush_before(&of_same, flush))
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
