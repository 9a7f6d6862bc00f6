//! When each partition is scanned for garbage that the index does not have.
//!
//! **Invariants**
//!
//! 1. A scan is due after a start, and by the time at which anything that was missed becomes
//!    garbage. A miss during a scan of its partition counts for the next scan.
//! 2. Two scans of a partition are [`GcConfig::retry_ms`] apart at least, and all scans together
//!    read at [`GcConfig::scan_rows_per_s`] at most.

use bytes::Bytes;
use mds_dynamo::ticker::QUIET_TICK_NS;
use mds_types::PartitionId;

use super::NS_PER_MS;
use crate::GcConfig;

/// Routine scans of a partition take at most one part in this many of the time.
const ROUTINE_PARTS: u64 = 100;

/// Scans that follow failed deletions take at most one part in this many of the time.
const RETRY_PARTS: u64 = 10;

/// One scan in so many routine intervals checks all trees: one a day by default.
const INTERVALS_PER_CHECK: u64 = 144;

/// A step counts as this many rows at least.
const STEP_ROWS_MIN: usize = 64;

/// Bytes that count as one more row.
const ROW_BYTES: usize = 1024;

#[derive(Clone, Debug, Default)]
struct Schedule {
    due_ns: u64,
    not_before_ns: u64,
    /// What the last scan took at the configured rate.
    cost_ns: u64,
    /// The last pause before a retry; zero after a success.
    backoff_ns: u64,
    /// Expired keys were passed over because a replica was away.
    awaits_replicas: bool,
    /// When a scan has to check all trees next. `None` before the first scan.
    check_ns: Option<u64>,
    /// The last scan that began is such a one.
    checks_all_trees: bool,
}

#[derive(Debug)]
struct Scan {
    partition: PartitionId,
    after: Option<Bytes>,
    is_reading: bool,
}

/// The schedule of all partitions, and the one scan that is under way.
#[derive(Debug, Default)]
pub(super) struct Scans {
    schedules: Vec<Schedule>,
    current: Option<Scan>,
    /// The search for a due partition starts here, so that each gets its turn.
    next: usize,
    /// No step begins before this time.
    paused_until_ns: u64,
}

impl Scans {
    fn of(&mut self, partition: PartitionId) -> &mut Schedule {
        let index = usize::from(partition.0);
        if self.schedules.len() <= index {
            self.schedules.resize(index + 1, Schedule::default());
        }
        &mut self.schedules[index]
    }

    /// Something that the index does not have becomes garbage at this time.
    pub(super) fn missed(&mut self, partition: PartitionId, at_ns: u64) {
        let schedule = self.of(partition);
        schedule.due_ns = schedule.due_ns.min(at_ns);
    }

    pub(super) fn await_replicas(&mut self, partition: PartitionId) {
        self.of(partition).awaits_replicas = true;
    }

    pub(super) fn failed(&mut self, partition: PartitionId, now_ns: u64, config: &GcConfig) {
        let schedule = self.of(partition);
        let doubled_ns = (2 * schedule.backoff_ns).min(config.scan_interval_ms * NS_PER_MS);
        let backoff_ns = doubled_ns.max(config.retry_ms * NS_PER_MS);
        let due_ns = now_ns + backoff_ns.max(schedule.cost_ns * RETRY_PARTS);
        if due_ns < schedule.due_ns {
            (schedule.due_ns, schedule.backoff_ns) = (due_ns, backoff_ns);
        }
    }

    pub(super) fn succeeded(&mut self, partition: PartitionId) {
        self.of(partition).backoff_ns = 0;
    }

    /// Whether the current scan of a partition checks its trees whatever its totals say.
    pub(super) fn checks_all_trees(&mut self, partition: PartitionId) -> bool {
        self.of(partition).checks_all_trees
    }

    /// The partition of the scan that is under way.
    pub(super) fn partition(&self) -> Option<PartitionId> {
        self.current.as_ref().map(|scan| scan.partition)
    }

    /// Begins the next step, if one is due: its partition, and the key that it starts after.
    pub(super) fn begin_step(
        &mut self,
        now_ns: u64,
        config: &GcConfig,
        partition_count: u16,
        is_mine: impl Fn(PartitionId) -> bool,
        has_all_replicas: impl Fn(PartitionId) -> bool,
    ) -> Option<(PartitionId, Option<Bytes>)> {
        if now_ns < self.paused_until_ns || self.current.as_ref().is_some_and(|it| it.is_reading) {
            return None;
        }
        if let Some(given_up) = self.current.take_if(|scan| !is_mine(scan.partition)) {
            self.missed(given_up.partition, now_ns);
        }
        if self.current.is_none() {
            let count = usize::from(partition_count);
            let all = (self.next..self.next + count).map(|at| PartitionId((at % count) as u16));
            let due = all.into_iter().find(|partition| {
                let schedule = self.of(*partition);
                let is_due = schedule.due_ns <= now_ns
                    || schedule.awaits_replicas && has_all_replicas(*partition);
                is_due && schedule.not_before_ns <= now_ns && is_mine(*partition)
            });
            let Some(partition) = due else {
                self.paused_until_ns = now_ns + config.delay_ms * NS_PER_MS;
                return None;
            };
            let schedule = self.of(partition);
            (schedule.due_ns, schedule.cost_ns, schedule.awaits_replicas) = (u64::MAX, 0, false);
            let pause_ns = INTERVALS_PER_CHECK * config.scan_interval_ms * NS_PER_MS;
            schedule.checks_all_trees = schedule
                .check_ns
                .take_if(|at_ns| *at_ns <= now_ns)
                .is_some();
            schedule.check_ns.get_or_insert(now_ns + pause_ns);
            self.next = usize::from(partition.0) + 1;
            self.current = Some(Scan {
                partition,
                after: None,
                is_reading: false,
            });
        }
        let scan = self.current.as_mut()?;
        scan.is_reading = true;
        Some((scan.partition, scan.after.clone()))
    }

    /// The step has read so many records and bytes. `next` is none at the end of the partition.
    pub(super) fn end_step(
        &mut self,
        now_ns: u64,
        config: &GcConfig,
        (records, bytes): (usize, usize),
        next: Option<Bytes>,
    ) {
        let Some(Scan { partition, .. }) = self.current.take() else {
            return;
        };
        let rows = (records + bytes / ROW_BYTES).max(STEP_ROWS_MIN) as u64;
        let cost_ns = rows * 1_000 * NS_PER_MS / u64::from(config.scan_rows_per_s.max(1));
        // A pause ends only with a tick, so the time since the last one may be made up for.
        let from_ns = now_ns.saturating_sub(QUIET_TICK_NS);
        self.paused_until_ns = self.paused_until_ns.max(from_ns) + cost_ns;
        let schedule = self.of(partition);
        schedule.cost_ns += cost_ns;
        if next.is_some() {
            self.current = Some(Scan {
                partition,
                after: next,
                is_reading: false,
            });
            return;
        }
        let interval_ns =
            (config.scan_interval_ms * NS_PER_MS).max(schedule.cost_ns * ROUTINE_PARTS);
        schedule.due_ns = schedule.due_ns.min(now_ns + interval_ns);
        schedule.not_before_ns = now_ns + config.retry_ms * NS_PER_MS;
    }

    /// The step could not be read.
    pub(super) fn fail_step(&mut self, now_ns: u64, config: &GcConfig) {
        if let Some(Scan { partition, .. }) = self.current.take() {
            self.failed(partition, now_ns, config);
            self.of(partition).not_before_ns = now_ns + config.retry_ms * NS_PER_MS;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const P: PartitionId = PartitionId(0);
    const SECOND_NS: u64 = 1_000 * NS_PER_MS;

    /// The seconds, up to `until_s`, in which a scan of so many records runs. `during` is called
    /// while it does.
    fn scans_at(until_s: u64, records: usize, during: impl Fn(&mut Scans, u64)) -> Vec<u64> {
        let (mut scans, config) = (Scans::default(), GcConfig::default());
        let is_scanned = |second: &u64| {
            let now_ns = second * SECOND_NS;
            let step = scans.begin_step(now_ns, &config, 1, |_| true, |_| true);
            if step.is_some() {
                during(&mut scans, now_ns);
                scans.end_step(now_ns, &config, (records, 0), None);
            }
            step.is_some()
        };
        (0..=until_s).filter(is_scanned).collect()
    }

    #[test]
    fn routine_scans_take_a_hundredth_of_the_time_at_most() {
        assert_eq!(scans_at(1_300, 10, |_, _| ()), [0, 600, 1_200]);
        assert_eq!(scans_at(2_000, 500_000, |_, _| ()), [0, 1_000, 2_000]);
    }

    #[test]
    fn a_miss_during_a_scan_causes_another() {
        let now = |scans: &mut Scans, now_ns| scans.missed(P, now_ns);
        assert_eq!(scans_at(12, 10, now), [0, 5, 10]);
        let later = |scans: &mut Scans, now_ns| scans.missed(P, now_ns + 30 * SECOND_NS);
        assert_eq!(scans_at(70, 10, later), [0, 30, 60]);
    }

    #[test]
    fn retries_back_off_until_one_succeeds() {
        let fail = |scans: &mut Scans, now_ns| {
            if now_ns == 35 * SECOND_NS {
                scans.succeeded(P);
            }
            (0..3).for_each(|_| scans.failed(P, now_ns, &GcConfig::default()));
        };
        assert_eq!(scans_at(50, 10, fail), [0, 5, 15, 35, 40, 50]);
    }
}
