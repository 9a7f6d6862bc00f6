//! Which backups stay. Nothing here does I/O.
//!
//! **Invariants**
//!
//! 1. The rules of a schedule delete only scheduled backups, and those of a follower only its bases
//!    and deltas, unless the user says otherwise.
//! 2. The newest complete backup of each cluster and kind stays, and a base with its deltas.
//! 3. Backups are counted in the order in which they were taken. One with a time in the future
//!    stays, and pushes out no other.

use std::collections::BTreeSet;

use jiff::tz::Offset;
use mds_types::planted;

use super::catalog::{AHEAD_MS_MAX, Catalog, Entry};
use super::time::timestamp;

const HOUR_MS: u64 = 60 * 60 * 1_000;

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
    /// A follower: the rules apply to the continuous backup of its cluster. Those of earlier
    /// clusters are pruned by the rules that they have recorded.
    Follower {
        /// See [`Keep::periods`].
        periods: [u32; 4],
        /// How long deltas are kept.
        deltas_kept_ms: u64,
        /// The ID of the cluster.
        cluster: String,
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
}

/// The rules for the backups of one cluster and kind.
struct Policy {
    /// `None` keeps all.
    keep: Option<Keep>,
    /// In place of the time that each base has recorded.
    deltas_kept_ms: Option<u64>,
}

/// The times from which ages count.
#[derive(Clone, Copy)]
struct AgesFrom {
    backups_ms: u64,
    deltas_ms: u64,
}

impl Retention {
    /// `None` if the backups of this kind, whose newest is given, are left alone.
    fn policy_for(&self, newest: &Entry) -> Option<Policy> {
        let by_periods = |periods| Keep {
            periods,
            ..Keep::default()
        };
        let by = |keep: &Keep| Policy {
            keep: Some(*keep),
            deltas_kept_ms: None,
        };
        let is_continuous = newest.is_continuous() && !planted!(ScheduleDeletesBases);
        match self {
            Retention::Schedule { keep, cluster } => {
                (!is_continuous && cluster == newest.cluster()).then(|| by(keep))
            }
            Retention::Follower {
                periods,
                deltas_kept_ms,
                cluster,
            } if newest.is_continuous() && cluster == newest.cluster() => Some(Policy {
                keep: Some(by_periods(*periods)),
                deltas_kept_ms: Some(*deltas_kept_ms),
            }),
            Retention::Scheduled(keep) if !is_continuous => Some(by(keep)),
            Retention::Follower { .. } | Retention::Scheduled(_) => {
                newest.is_continuous().then(|| Policy {
                    keep: newest.bases_kept.map(by_periods),
                    deltas_kept_ms: None,
                })
            }
            Retention::Continuous(keep) => is_continuous.then(|| by(keep)),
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
        // A command's machine may have a wrong clock. So ages count from the newest backup, except
        // for the rule that a user gives to `prune`, which has to work while backups are paused.
        let horizon_ms = now_ms.saturating_add(AHEAD_MS_MAX);
        let times = catalog.entries.iter().map(Entry::last_ms);
        let newest_ms = times.filter(|at_ms| *at_ms <= horizon_ms).max();
        let newest_ms = now_ms.min(newest_ms.unwrap_or(0));
        let (backups_ms, deltas_ms) = match self {
            Retention::Follower { .. } => (now_ms, now_ms),
            Retention::Schedule { .. } => (newest_ms, newest_ms),
            _ => (now_ms, newest_ms),
        };
        let ages_from = AgesFrom {
            backups_ms,
            deltas_ms,
        };
        for lineage in catalog.lineages() {
            let newest_first = lineage.entries.iter().rev().map(|(_, entry)| *entry);
            let kinds: (Vec<_>, Vec<_>) = newest_first.partition(|entry| entry.is_continuous());
            for entries in [kinds.0, kinds.1] {
                if let Some(policy) = entries.first().and_then(|newest| self.policy_for(newest)) {
                    policy.apply(&entries, now_ms, ages_from, &mut verdict);
                }
            }
        }
        Ok(verdict)
    }
}

impl Policy {
    fn apply(
        &self,
        newest_first: &[&Entry],
        now_ms: u64,
        ages_from: AgesFrom,
        verdict: &mut Verdict,
    ) {
        let mut kept = Kept::default();
        for entry in newest_first {
            if entry.base.at_ms > now_ms.saturating_add(AHEAD_MS_MAX) {
                continue;
            }
            let deltas_kept_ms = self.deltas_kept_ms.unwrap_or(entry.deltas_kept_ms);
            let keeps_deltas = kept.is_empty()
                || ages_from.deltas_ms.saturating_sub(entry.last_ms()) < deltas_kept_ms;
            let is_complete = entry.base.gaps.is_empty();
            let rules = self.keep.unwrap_or_default();
            // The cluster's clock may have been behind.
            let age_ms = entry
                .ancestry
                .stored_ms
                .and_then(|ms| now_ms.checked_sub(ms));
            let is_kept = kept.keeps(&rules, entry.base.at_ms, is_complete, ages_from.backups_ms)
                || age_ms.is_some_and(|age_ms| age_ms < rules.within_ms);
            if keeps_deltas {
                continue;
            }
            if !is_kept && self.keep.is_some() {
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
    fn keeps(&mut self, rules: &Keep, at_ms: u64, is_complete: bool, now_ms: u64) -> bool {
        let mut stays =
            self.complete < rules.count.max(1) || now_ms.saturating_sub(at_ms) < rules.within_ms;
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
        let stay = all.filter(|ms| kept.keeps(&rules, *ms, !utc(*ms).contains("26T23:35"), now_ms));
        assert_eq!(
            Vec::from_iter(stay.map(|it| utc(it)[5..16].to_owned())).join(" "),
            "12-28T13:05 12-28T12:35 12-27T23:35 12-26T23:05 12-20T23:35 11-30T23:35"
        );
    }
}
