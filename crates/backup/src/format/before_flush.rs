//! Choosing the last instant before the latest flush. Nothing here does I/O.
//!
//! `flush_lookup.rs` finds that flush. This file adds what the backups may not show: flushes in
//! another cluster, in unreadable files, or of the Cluster port.
//!
//! **Invariant**: if the user may mean another flush, the choice has a doubt that names both.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use mds_transfer::{Keyspace, keyspace_name};

use super::choose::Chooser;
use super::events::{EventKind, LOST_KEYS_MIN, LOST_PART, LastFlush, Outline};
use super::flush_lookup::is_latest;
use super::lineage::{Instant, Seen, Span};
use super::time::utc;
use super::wish::{Alternative, Choice, Refusal, Which};

/// Flushes within this time of the latest may belong to the same accident.
pub(super) const SERIES_MS_MAX: u64 = 24 * 60 * 60 * 1_000;

pub(super) const NAMED_APART: &str = "the named databases were flushed at different times. \
                                      --before-flush works for one flush at a time";

/// What one command has flushed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Flush {
    pub(super) era: u32,
    /// The last instant before it.
    pub(super) before_ms: u64,
    pub(super) flushed_ms: u64,
    /// The instant that has shown it.
    pub(super) seen_ms: u64,
    /// The keys of its keyspaces at the last instant before it.
    pub(super) keys: u64,
    /// Whether it has ended with a `FLUSHALL`.
    pub(super) is_flushall: bool,
    pub(super) keyspaces: Vec<Keyspace>,
}

impl Flush {
    /// Whether the user probably means this flush, although the other is later.
    pub(super) fn is_far_larger_than(&self, later: &Flush) -> bool {
        let is_massive = self.keys >= LOST_KEYS_MIN && self.keys / LOST_PART > later.keys;
        is_massive || later.keys == 0 && self.keys > 0
    }

    /// The reason to refuse because of such a flush.
    pub(super) fn far_fewer_keys(&self, earlier: &Flush) -> String {
        format!(
            "the latest flush has deleted far fewer keys than an earlier one: about {} against {}",
            self.keys, earlier.keys
        )
    }
}

/// The latest flush that the backups show.
pub(super) struct Found<'a> {
    pub(super) flush: Flush,
    /// The last instant before it.
    pub(super) before: Instant<'a>,
    /// See [`Choice::previous_flush_ms`].
    pub(super) previous_ms: Option<u64>,
    /// See [`Choice::left_out`].
    pub(super) left_out: Vec<Keyspace>,
    pub(super) doubt: Option<Refusal>,
}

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
        let present = target.present.as_ref()?;
        let mut flushes = present.last_flushes(&self.wish.keyspaces);
        let latest = *flushes.values().max_by_key(|flush| flush.stamp)?;
        let latest_ms = latest.time_ms();
        // A cluster that was reformed from this one has inherited its flushes.
        if is_latest(&self.events(), latest) {
            return None;
        }
        let mut alternatives = Vec::new();
        while let Some((&last, &end)) = flushes.iter().max_by_key(|(_, flush)| flush.stamp) {
            let is_part = |keyspace: &Keyspace, flush: &mut LastFlush| match end.command() {
                Some(command) => flush.command() == Some(command),
                None => *keyspace == last,
            };
            let parts = flushes.extract_if(.., is_part);
            let command = parts
                .map(|(keyspace, flush)| (keyspace, flush.time_ms()))
                .collect();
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
        let found = self.look_up_flush(&events);
        let before_deletion =
            self.before_deletion(&events, found.as_ref().map(|found| &found.flush));
        let Some(Found {
            flush,
            before,
            previous_ms,
            left_out,
            doubt,
        }) = found
        else {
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
        let before_flush = self.offer(&flush, before);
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
        } else if doubt.is_some() {
            doubt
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
            previous_flush_ms: previous_ms,
            left_out,
            flushed: flush.keyspaces,
            doubt,
        })
    }

    /// The offer to undo a flush.
    pub(super) fn offer(&self, flush: &Flush, before: Instant<'_>) -> Alternative {
        let names = Vec::from_iter(flush.keyspaces.iter().copied().map(keyspace_name));
        let what = format!(
            "the last instant before the flush of {} (about {} {})",
            names.join(", "),
            flush.keys,
            if flush.keys == 1 { "key" } else { "keys" }
        );
        Alternative {
            keyspaces: flush.keyspaces.clone(),
            ..self.alternative(&what, before)
        }
    }

    /// The offer to return to a keyspace as it was before it closed.
    pub(super) fn before_gap(&self, gap: &Seen) -> Option<Alternative> {
        let name = keyspace_name(gap.event.database);
        let what = format!("the last instant before a restore closed {name}");
        Some(Alternative {
            keyspaces: vec![gap.event.database],
            ..self.alternative(&what, self.lineage.instant_before(gap)?)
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
        let marker = self
            .newest_outline()
            .and_then(|newest| newest.last_flush(None));
        let Some(last) = last.filter(|_| is_wanted && marker.is_none()) else {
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

    /// The latest state that is known of this lineage's cluster.
    pub(super) fn newest_outline(&self) -> Option<&'a Outline> {
        let of_backups = || Some(&self.lineage.last_until(u64::MAX)?.entry.last);
        self.present().or_else(of_backups)
    }
}

/// The time in which a keyspace was closed, if it includes this one.
pub(super) fn gap_around(events: &[Seen], keyspace: Keyspace, at_ms: u64) -> Option<&Seen> {
    events.iter().rfind(|Seen { event, .. }| {
        (event.kind, event.database) == (EventKind::Gap, keyspace)
            && (event.before_ms..=event.at_ms).contains(&at_ms)
    })
}
