//! The backups of one cluster, and the order of their instants. Nothing here does I/O.
//!
//! Backups are in the order in which they were taken. The instants of chains that overlap are
//! compared by their times, but only within an **era**: a period in which the cluster's clock has
//! not been set back.
//!
//! **Invariant**: an instant of a later era is later, whatever its time says.

use mds_types::planted;
use serde::Serialize;

use super::catalog::Entry;
use super::chain::CLOCK_BACK_MS_MAX;
use super::events::{Event, EventKind, Outline, Watch};
use super::manifest::time_of;

/// A time in which any second of a cluster can be restored.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Span {
    /// The ID of the cluster.
    pub cluster: String,
    /// Its first instant.
    pub from_ms: u64,
    /// Its last instant.
    pub to_ms: u64,
    /// The length of the deltas that lead to its instants.
    pub bytes: u64,
}

/// A state that can be restored.
#[derive(Clone, Copy, Debug)]
pub(super) struct Instant<'a> {
    pub(super) entry: &'a Entry,
    pub(super) era: u32,
    pub(super) at_ms: u64,
}

impl Instant<'_> {
    /// The name under which [`Repository::open`](super::Repository::open) finds it.
    pub(super) fn name(&self) -> String {
        if self.at_ms == self.entry.base.at_ms {
            self.entry.id().to_owned()
        } else {
            format!("{}@{}", self.entry.id(), self.at_ms)
        }
    }

    /// Whether an import or a restore had closed any keys.
    pub(super) fn has_closed_keys(&self) -> bool {
        if self.at_ms == self.entry.base.at_ms {
            return !self.entry.base.gaps.is_empty();
        }
        if self.at_ms == self.entry.last.at_ms {
            return !self.entry.last.gaps.is_empty();
        }
        // The instants at both ends of a gap are open.
        self.entry.events.iter().any(|event| {
            event.kind == EventKind::Gap && event.before_ms < self.at_ms && self.at_ms < event.at_ms
        })
    }

    /// Whether this instant of a chain is later than a scheduled backup.
    fn follows(&self, scheduled: &Instant<'_>) -> bool {
        let scheduled_ms = scheduled.at_ms.max(scheduled.entry.ancestry.chain_ms);
        self.entry.id() > scheduled.entry.id()
            || self.era == scheduled.era && self.at_ms > scheduled_ms
    }
}

/// An event, with the era and the backup of the last instant before it.
#[derive(Clone, Debug)]
pub(super) struct Seen {
    pub(super) era: u32,
    pub(super) backup: String,
    pub(super) event: Event,
}

/// It has at least one backup.
pub(super) struct Lineage<'a> {
    /// Each with its era, the oldest first.
    pub(super) entries: Vec<(u32, &'a Entry)>,
}

impl<'a> Lineage<'a> {
    pub(super) fn of(backups: Vec<&'a Entry>) -> Lineage<'a> {
        let mut entries = Vec::new();
        let mut era = 0;
        let mut clock_steps = 0;
        let mut base_ms = 0;
        for entry in backups {
            // Formats 1 and 2 count no steps, but the times of their bases show the large ones.
            let went_back = entry.is_continuous()
                && std::mem::replace(&mut base_ms, entry.base.at_ms)
                    > entry.base.at_ms.saturating_add(CLOCK_BACK_MS_MAX);
            if (went_back || entry.ancestry.clock_steps > clock_steps) && !planted!(TimeOrdersBases)
            {
                era += 1;
            }
            clock_steps = clock_steps.max(entry.ancestry.clock_steps);
            entries.push((era, entry));
        }
        Lineage { entries }
    }

    pub(super) fn cluster(&self) -> &'a str {
        self.oldest().cluster()
    }

    pub(super) fn oldest(&self) -> &'a Entry {
        self.entries[0].1
    }

    /// The ID of its first backup, if that has been pruned.
    pub(super) fn pruned_first(&self) -> Option<&'a str> {
        let oldest = self.oldest();
        oldest
            .ancestry
            .first
            .as_deref()
            .filter(|first| *first != oldest.id())
    }

    /// The time of its first backup, whether or not that has been pruned.
    pub(super) fn began_ms(&self) -> u64 {
        let of_pruned = self.pruned_first().and_then(time_of);
        of_pruned.unwrap_or(self.oldest().base.at_ms)
    }

    pub(super) fn newest(&self) -> &'a Entry {
        self.entries[self.entries.len() - 1].1
    }

    /// The most keys that any of its backups is known to have had.
    pub(super) fn most_keys(&self) -> u64 {
        let entries = self.entries.iter();
        let outlines = entries.flat_map(|(_, entry)| [&entry.base, &entry.last]);
        outlines.map(Outline::key_count).max().unwrap_or(0)
    }

    /// False for a cluster that has been empty for as long as it was backed up. Pruned backups may
    /// have had data.
    pub(super) fn has_had_data(&self) -> bool {
        let has_changed = |entry: &Entry| entry.has_changes || !entry.events.is_empty();
        self.pruned_first().is_some()
            || self.most_keys() > 0
            || self.entries.iter().any(|(_, entry)| has_changed(entry))
    }

    /// The first instant of each backup, in the order in which they were taken.
    pub(super) fn bases(&self) -> Vec<Instant<'a>> {
        let base = |&(era, entry): &(u32, &'a Entry)| Instant {
            entry,
            era,
            at_ms: entry.base.at_ms,
        };
        self.entries.iter().map(base).collect()
    }

    /// For each backup, its last instant that is not after this time.
    pub(super) fn candidates(&self, at_ms: u64) -> impl Iterator<Item = Instant<'a>> {
        self.entries.iter().filter_map(move |&(era, entry)| {
            let at_ms = entry.last_until(at_ms)?;
            Some(Instant { entry, era, at_ms })
        })
    }

    /// The latest instant whose time is not after this one.
    pub(super) fn last_until(&self, at_ms: u64) -> Option<Instant<'a>> {
        latest(self.candidates(at_ms))
    }

    /// The last instant before an event.
    pub(super) fn instant_before(&self, seen: &Seen) -> Option<Instant<'a>> {
        let mut instants = self.candidates(seen.event.before_ms);
        instants.find(|instant| instant.entry.id() == seen.backup)
    }

    /// The times in which any second can be restored.
    pub(super) fn spans(&self) -> Vec<Span> {
        let mut pieces = Vec::new();
        for &(era, entry) in self.entries.iter().filter(|(_, entry)| entry.has_deltas()) {
            let mut from_ms = entry.base.at_ms;
            let mut deltas = entry.delta_bytes.iter().peekable();
            let end = (entry.last_ms(), u64::MAX);
            for (to_ms, next_ms) in entry.holes.iter().copied().chain([end]) {
                let mut bytes = 0;
                while let Some((_, length)) = deltas.next_if(|(at_ms, _)| **at_ms < next_ms) {
                    bytes += length;
                }
                let span = Span {
                    cluster: self.cluster().to_owned(),
                    from_ms,
                    to_ms: to_ms.max(from_ms),
                    bytes,
                };
                pieces.push((era, span, entry.slack_ms()));
                from_ms = next_ms;
            }
        }
        pieces.sort_by_key(|(era, span, _)| (*era, span.from_ms));
        let mut spans = Vec::<(u32, Span)>::new();
        for (era, piece, slack_ms) in pieces {
            match spans.last_mut() {
                Some((last_era, last))
                    if *last_era == era && piece.from_ms.saturating_sub(last.to_ms) <= slack_ms =>
                {
                    last.to_ms = last.to_ms.max(piece.to_ms);
                    last.bytes += piece.bytes;
                }
                _ => spans.push((era, piece)),
            }
        }
        spans.into_iter().map(|(_, span)| span).collect()
    }

    /// The events within its chains and between its backups. With the `present` of the cluster,
    /// also those since its last instant.
    pub(super) fn events(&self, present: Option<&Outline>) -> Vec<Seen> {
        let mut all = Vec::<Seen>::new();
        let mut add = |era: u32, entry: &Entry, events: &[Event]| {
            let is_new = |event: &&Event| {
                let mut known = all.iter().filter(|seen| seen.era == era);
                !known.any(|seen| seen.event.repeats(event))
            };
            let new = Vec::from_iter(events.iter().filter(is_new).cloned());
            all.extend(new.into_iter().map(|event| Seen {
                era,
                backup: entry.id().to_owned(),
                event,
            }));
        };
        let mut last: Option<Instant<'a>> = None;
        for &(era, entry) in &self.entries {
            let begin = Instant {
                entry,
                era,
                at_ms: entry.base.at_ms,
            };
            // A base that was taken beside a chain has nothing that the chain has not seen.
            if let Some(last) = last
                && (last.era < era || !last.entry.has_deltas() || last.at_ms < begin.at_ms)
            {
                add(
                    last.era,
                    last.entry,
                    &between(&last.entry.last, &entry.base),
                );
            }
            add(era, entry, &entry.events);
            let end = Instant {
                at_ms: entry.last.at_ms,
                ..begin
            };
            last = latest(last.into_iter().chain([end]));
        }
        if let (Some(last), Some(present)) = (last, present) {
            add(last.era, last.entry, &between(&last.entry.last, present));
        }
        all
    }
}

fn between(before: &Outline, after: &Outline) -> Vec<Event> {
    let mut watch = Watch::new(before.clone());
    watch.see(after);
    watch.events
}

/// The latest of some instants, which are in the order of their backups.
pub(super) fn latest<'a>(instants: impl Iterator<Item = Instant<'a>>) -> Option<Instant<'a>> {
    let (continuous, scheduled): (Vec<_>, Vec<_>) =
        instants.partition(|instant| instant.entry.is_continuous());
    let of_chains = continuous
        .into_iter()
        .max_by_key(|instant| (instant.era, instant.at_ms));
    match (of_chains, scheduled.last().copied()) {
        (Some(of_chain), Some(scheduled)) if !of_chain.follows(&scheduled) => Some(scheduled),
        (of_chain, scheduled) => of_chain.or(scheduled),
    }
}
