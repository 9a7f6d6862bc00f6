//! Which backups stay.

use chrono::{DateTime, Datelike};

const HOUR_MS: u64 = 60 * 60 * 1_000;

/// A backup stays if any of these rules keeps it. Each cluster is counted apart, and its newest
/// complete backup always stays.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Keep {
    /// The number of complete backups. Incomplete ones among them stay too.
    pub count: u32,
    /// The age up to which backups stay.
    pub within_ms: u64,
    /// For this many hours, days, weeks and months that have a complete backup, the last one of
    /// each. Periods are those of UTC, and weeks begin on Monday.
    pub periods: [u32; 4],
    /// All backups of `backup create` stay, so that a follower deletes only bases.
    pub spares_others: bool,
}

/// What the rules have kept of one cluster, from its newest backup back.
#[derive(Default)]
pub(super) struct Kept {
    complete: u32,
    /// For each kind of period, the last one that was seen and their number.
    periods: [(Option<u64>, u32); 4],
}

fn periods_of(ms: u64) -> [u64; 4] {
    let (date, day) = (
        DateTime::from_timestamp_millis(ms as i64).unwrap_or_default(),
        ms / HOUR_MS / 24,
    );
    // 1970 began on a Thursday.
    [
        ms / HOUR_MS,
        day,
        (day + 3) / 7,
        date.year() as u64 * 12 + u64::from(date.month0()),
    ]
}

impl Kept {
    pub(super) fn is_empty(&self) -> bool {
        self.complete == 0
    }

    /// Whether the next older backup stays.
    pub(super) fn keeps(
        &mut self,
        rules: &Keep,
        at_ms: u64,
        is_complete: bool,
        now_ms: u64,
    ) -> bool {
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
