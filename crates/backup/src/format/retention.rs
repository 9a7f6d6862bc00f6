//! Which backups stay. Nothing here does I/O.
//!
//! **Invariants**
//!
//! 1. The rules of a schedule delete only scheduled backups, and those of a follower only its bases
//!    and deltas, unless the user says otherwise.
//! 2. The newest complete backup of each cluster and kind stays, and a base with its deltas. The
//!    exception is the chain of a copy of the cluster whose takeover has failed.
//! 3. Backups are counted in the order in which they were taken. One with a time in the future
//!    stays, and pushes out no other.
//! 4. The last backup before a loss stays, with the backup that shows the loss, until later losses
//!    of that kind and keyspace are about as large: [`ROUTINE_LOSSES`], or one after [`SPARED_MS`].
//! 5. No jump of a clock ages a backup, and no follower's settings shorten those of another.

use std::collections::{BTreeMap, BTreeSet};

use jiff::tz::Offset;
use mds_types::planted;

use super::catalog::{AHEAD_MS_MAX, Catalog, Entry};
use super::chain::is_on_probation;
use super::events::{Event, EventKind};
use super::lineage::{Lineage, Seen};
use super::time::timestamp;

const HOUR_MS: u64 = 60 * 60 * 1_000;

/// For so long after a loss, a single later one does not take its place.
const SPARED_MS: u64 = 30 * 24 * HOUR_MS;

/// So many later ones do. A queue that keeps draining must not fill the location.
const ROUTINE_LOSSES: usize = 8;

/// A later loss counts if it has at least this part of the keys of the earlier one.
const REPLACING_PART: u64 = 2;

/// A backup stays if any of these rules keeps it.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Keep {
    /// The number of complete backups. Incomplete ones among them stay too.
    pub count: u32,
    /// The age up to which backups stay.
    pub within_ms: u64,
    /// For this many hours, days, weeks and months that have a complete backup, the last one of
    /// each. Periods are those of UTC, and weeks begin on Monday.
    pub periods: [u32; 4],
}

/// Who prunes, and by which rules.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Retention {
    /// `backup create`: the rules apply to the scheduled backups of its cluster.
    Schedule {
        /// The rules.
        keep: Keep,
        /// The ID of the cluster.
        cluster: String,
    },
    /// A follower: continuous backups are pruned by the rules that they have recorded.
    Follower {
        /// For how long it has stored nothing, by its monotonic clock. That time ages the backups
        /// too, so that a full location gets room.
        stalled_ms: u64,
    },
    /// `backup prune`: the rules apply to the scheduled backups of each cluster. Continuous backups
    /// are pruned by the rules that they have recorded.
    Scheduled(Keep),
    /// `backup prune --continuous`: the rules apply to the bases of each cluster.
    Continuous(Keep),
    /// All stay but the one whose ID begins like this.
    AllBut(String),
}

/// What is to be deleted.
#[derive(Default, Debug)]
pub(super) struct Verdict {
    /// Backups, with their deltas.
    pub(super) backups: BTreeSet<String>,
    /// Bases that stay without their deltas.
    pub(super) chains: BTreeSet<String>,
    /// Backups that would go, or lose their deltas, if they were not the last before a loss.
    /// Each has the time before which only routine losses replace it.
    pub(super) spared: BTreeMap<String, u64>,
    /// Backups that would go, if a loss were known without them.
    pub(super) witnesses: BTreeSet<String>,
}

/// The rules for the backups of one cluster and kind.
#[derive(Clone, Copy)]
enum Policy {
    Given(Keep),
    Recorded,
}

/// The ages of a location's instants. They count from the newest, and leave out the longest time
/// without an instant, because that may be a jump of the clock.
struct Ages {
    /// Later instants are in the future.
    horizon_ms: u64,
    /// Each instant with its age, the newest first.
    instants: Vec<(u64, u64)>,
}

impl Ages {
    fn of(catalog: &Catalog, now_ms: u64, stalled_ms: u64) -> Ages {
        let horizon_ms = now_ms.saturating_add(AHEAD_MS_MAX);
        let all = catalog.entries.iter().flat_map(|entry| &entry.instants);
        let past = BTreeSet::from_iter(all.copied().filter(|at_ms| *at_ms <= horizon_ms));
        let since_newest_ms = now_ms.saturating_sub(past.last().copied().unwrap_or(0));
        let newest_age_ms = since_newest_ms.min(stalled_ms);
        let mut instants = Vec::new();
        let mut longest_ms = 0;
        for at_ms in past.into_iter().rev() {
            let (later_ms, age_ms) = instants.last().copied().unwrap_or((at_ms, newest_age_ms));
            let step_ms = later_ms - at_ms;
            instants.push((at_ms, age_ms.saturating_add(step_ms.min(longest_ms))));
            longest_ms = longest_ms.max(step_ms);
        }
        Ages {
            horizon_ms,
            instants,
        }
    }

    /// Zero for an instant in the future.
    fn at(&self, at_ms: u64) -> u64 {
        let count = self.instants.partition_point(|(ms, _)| *ms >= at_ms);
        let found = self.instants[..count].last();
        found.map_or(0, |(_, age_ms)| *age_ms)
    }
}

impl Retention {
    /// `None` if the backups of this kind, whose newest is given, are left alone.
    fn policy_for(&self, newest: &Entry) -> Option<Policy> {
        let is_continuous = newest.is_continuous() && !planted!(ScheduleDeletesBases);
        match self {
            Retention::Schedule { keep, cluster } => {
                (!is_continuous && cluster == newest.cluster()).then_some(Policy::Given(*keep))
            }
            Retention::Scheduled(keep) if !is_continuous => Some(Policy::Given(*keep)),
            Retention::Follower { .. } | Retention::Scheduled(_) => {
                newest.is_continuous().then_some(Policy::Recorded)
            }
            Retention::Continuous(keep) => is_continuous.then_some(Policy::Given(*keep)),
            Retention::AllBut(_) => None,
        }
    }

    /// Decides what goes.
    ///
    /// # Errors
    /// The named backup does not exist, or its name is ambiguous.
    pub(super) fn verdict(&self, catalog: &Catalog, now_ms: u64) -> Result<Verdict, String> {
        let mut verdict = Verdict::default();
        if let Retention::AllBut(wanted) = self {
            verdict.backups.insert(catalog.find(wanted)?.to_owned());
        }
        let stalled_ms = match self {
            Retention::Follower { stalled_ms } => *stalled_ms,
            _ => 0,
        };
        let ages = Ages::of(catalog, now_ms, stalled_ms);
        for lineage in catalog.lineages() {
            let newest_first = lineage.entries.iter().rev().map(|(_, entry)| *entry);
            let kinds: (Vec<_>, Vec<_>) = newest_first.partition(|entry| entry.is_continuous());
            for entries in [kinds.0, kinds.1] {
                if let Some(policy) = entries.first().and_then(|newest| self.policy_for(newest)) {
                    policy.apply(&entries, &ages, &mut verdict);
                }
            }
            if !matches!(self, Retention::AllBut(_)) {
                verdict.spare(&lineage, &ages);
            }
        }
        if let Retention::Follower { .. } = self {
            let copies = catalog.entries.iter();
            let copies = copies.filter(|entry| is_of_refused_copy(entry, catalog));
            for id in copies.map(Entry::id) {
                verdict.spared.remove(id);
                verdict.witnesses.remove(id);
                verdict.backups.insert(id.to_owned());
            }
        }
        Ok(verdict)
    }
}

/// Whether the takeover of a chain was still being checked at its end, and the check fails.
fn is_of_refused_copy(entry: &Entry, catalog: &Catalog) -> bool {
    let has_gone_on = |(base, known_ms): (&String, u64)| {
        let mut all = catalog.entries.iter();
        all.any(|other| other.id() == base && other.noted_ms > known_ms)
    };
    is_on_probation(entry.base.at_ms, entry.last_ms()) && entry.ancestry.checks().any(has_gone_on)
}

impl Verdict {
    fn spare(&mut self, lineage: &Lineage<'_>, ages: &Ages) {
        let losses = protected_losses(lineage, ages);
        for seen in &losses {
            let earlier = before_start(seen, lineage);
            for id in earlier.into_iter().chain([seen.backup.as_str()]) {
                if self.backups.remove(id) || self.chains.remove(id) {
                    let until_ms = seen.event.at_ms.saturating_add(SPARED_MS);
                    self.spared.insert(id.to_owned(), until_ms);
                }
            }
        }
        // A loss between two backups is not stored. It is found by comparing them.
        let seen_ms = BTreeSet::from_iter(losses.iter().map(|seen| seen.event.at_ms));
        for (_, entry) in &lineage.entries {
            if seen_ms.contains(&entry.base.at_ms) && self.backups.remove(entry.id()) {
                self.witnesses.insert(entry.id().to_owned());
                self.chains.insert(entry.id().to_owned());
            }
        }
    }
}

/// The backup before that of a mass deletion, if the deletion may have begun between the two.
fn before_start<'a>(seen: &Seen, lineage: &Lineage<'a>) -> Option<&'a str> {
    let event = &seen.event;
    let neighbours = lineage.entries.array_windows();
    let mut neighbours = neighbours.map(|[(_, earlier), (_, later)]| (*earlier, *later));
    let (earlier, own) = neighbours.find(|(_, later)| later.id() == seen.backup)?;
    let was_shrinking = event.kind == EventKind::MassDeletion
        && event.before_ms == own.base.at_ms
        && earlier.last.keys_of(event.database) > event.keys[0];
    was_shrinking.then(|| earlier.id())
}

/// The events, the oldest first. Each has its parts, if it has gone on beside several backups.
fn whole_events(lineage: &Lineage<'_>) -> Vec<Vec<Seen>> {
    let mut wholes = Vec::<Vec<Seen>>::new();
    let mut latest = BTreeMap::new();
    for seen in lineage.events(None) {
        let database = seen.event.database;
        let earlier = latest
            .get(&database)
            .map(|index: &usize| &mut wholes[*index]);
        let goes_on = |parts: &&mut Vec<Seen>| {
            let last = parts.last();
            last.is_some_and(|last| seen.event.continues(&last.event))
        };
        if let Some(parts) = earlier.filter(goes_on) {
            parts.push(seen);
        } else {
            latest.insert(database, wholes.len());
            wholes.push(vec![seen]);
        }
    }
    wholes
}

/// The losses whose last copies stay, the newest first. Their number grows only with the logarithm
/// of the largest loss.
fn protected_losses(lineage: &Lineage<'_>, ages: &Ages) -> Vec<Seen> {
    let mut largest_later = BTreeMap::new();
    let is_protected = |parts: &Vec<Seen>| {
        let first = &parts[0].event;
        let last = &parts[parts.len() - 1].event;
        let event = Event {
            keys: [first.keys[0], last.keys[1]],
            ..last.clone()
        };
        let Some(lost) = event.lost_keys() else {
            return false;
        };
        let kind = (event.database, event.kind == EventKind::Flush);
        let later: &mut Vec<u64> = largest_later.entry(kind).or_default();
        let replacing = later.partition_point(|other| *other >= lost.div_ceil(REPLACING_PART));
        later.insert(later.partition_point(|other| *other >= lost), lost);
        later.truncate(ROUTINE_LOSSES);
        replacing == 0 || replacing < ROUTINE_LOSSES && ages.at(event.at_ms) < SPARED_MS
    };
    let newest_first = whole_events(lineage).into_iter().rev();
    newest_first.filter(is_protected).flatten().collect()
}

impl Policy {
    /// `None` keeps the backup, because no rules are recorded.
    fn rules_for(self, entry: &Entry, newest: &Entry) -> Option<Keep> {
        if let Policy::Given(keep) = self {
            return Some(keep);
        }
        let newest = newest.bases_kept?;
        let own = entry.bases_kept.unwrap_or_default();
        Some(Keep {
            periods: std::array::from_fn(|period| own[period].max(newest[period])),
            ..Keep::default()
        })
    }

    fn apply(self, newest_first: &[&Entry], ages: &Ages, verdict: &mut Verdict) {
        let newest = newest_first[0];
        let mut kept = Kept::default();
        for entry in newest_first {
            if entry.base.at_ms > ages.horizon_ms {
                continue;
            }
            let deltas_kept_ms = entry.deltas_kept_ms.max(newest.deltas_kept_ms);
            let keeps_deltas = kept.is_empty() || ages.at(entry.last_ms()) < deltas_kept_ms;
            let is_complete = entry.base.gaps.is_empty();
            let rules = self.rules_for(entry, newest);
            let at_ms = entry.base.at_ms;
            let is_kept = kept.keeps(
                &rules.unwrap_or_default(),
                at_ms,
                is_complete,
                ages.at(at_ms),
            );
            if keeps_deltas {
                continue;
            }
            if !is_kept && rules.is_some() {
                verdict.backups.insert(entry.id().to_owned());
            } else if entry.has_deltas() {
                verdict.chains.insert(entry.id().to_owned());
            }
        }
    }
}

/// What the rules have kept of one cluster, from its newest backup back.
#[derive(Default)]
struct Kept {
    complete: u32,
    /// For each kind of period, the last one that was seen and their number.
    periods: [(Option<u64>, u32); 4],
}

fn periods_of(ms: u64) -> [u64; 4] {
    let date = Offset::UTC.to_datetime(timestamp(ms));
    let day = ms / HOUR_MS / 24;
    // 1970 began on a Thursday.
    [
        ms / HOUR_MS,
        day,
        (day + 3) / 7,
        date.year() as u64 * 12 + date.month() as u64,
    ]
}

impl Kept {
    fn is_empty(&self) -> bool {
        self.complete == 0
    }

    /// Whether the next older backup stays.
    fn keeps(&mut self, rules: &Keep, at_ms: u64, is_complete: bool, age_ms: u64) -> bool {
        let mut stays = self.complete < rules.count.max(1) || age_ms < rules.within_ms;
        self.complete += u32::from(is_complete);
        let wanted = periods_of(at_ms).into_iter().zip(rules.periods);
        for ((last, count), (period, wanted)) in self.periods.iter_mut().zip(wanted) {
            if is_complete && last.replace(period) != Some(period) {
                *count += 1;
                stays |= *count <= wanted;
            }
        }
        stays
    }
}

#[cfg(test)]
mod tests {
    use super::super::time::utc;
    use super::*;

    #[test]
    fn the_last_complete_backup_of_each_period_stays() {
        // Monday, 28 December 2026, 13:05.
        let now_ms = 1_798_463_100_000;
        let (rules, mut kept) = (
            Keep {
                periods: [2, 3, 3, 2],
                ..Keep::default()
            },
            Kept::default(),
        );
        let all = (0..5_000).map(|it| now_ms - it * HOUR_MS / 2);
        let stay = all.filter(|ms| kept.keeps(&rules, *ms, !utc(*ms).contains("26T23:35"), 0));
        assert_eq!(
            Vec::from_iter(stay.map(|it| utc(it)[5..16].to_owned())).join(" "),
            "12-28T13:05 12-28T12:35 12-27T23:35 12-26T23:05 12-20T23:35 11-30T23:35"
        );
    }
}
