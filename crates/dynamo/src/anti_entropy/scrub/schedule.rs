//! The schedule of a pass: in which order it visits the partitions, and when each is due.
//!
//! Read in one go, all that a node holds would keep a part of a processor and of the disk busy for
//! minutes or hours, once a day, and nothing in between. So a pass takes its time: the partitions
//! are spread over half of the interval, and only one of them at a time is read at the full rate.
//! Each is read once in every interval all the same.
//!
//! A schedule begins where the hand of a clock stands that goes round all partitions once in an
//! interval. A node that is started again every hour would otherwise never come to its last
//! partitions.

use mds_types::PartitionId;

/// One way round all partitions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Schedule {
    first: u16,
    partitions: u16,
    began_ns: u64,
    spread_ns: u64,
}

impl Schedule {
    /// A schedule that begins now, by both clocks.
    pub(super) fn new(partitions: u16, interval_ms: u64, mono_ns: u64, wall_ms: u64) -> Schedule {
        let passed_ms = u128::from(wall_ms % interval_ms.max(1));
        let first = passed_ms * u128::from(partitions) / u128::from(interval_ms.max(1));
        Schedule {
            // Less than the number of partitions, which fits.
            first: first as u16,
            partitions,
            began_ns: mono_ns,
            spread_ns: interval_ms.saturating_mul(1_000_000) / 2,
        }
    }

    /// The partitions from the first one on, or behind the one that was visited last, and when each
    /// is due on the monotonic clock, nanoseconds.
    pub(super) fn behind(
        self,
        last: Option<PartitionId>,
    ) -> impl Iterator<Item = (PartitionId, u64)> {
        let count = u32::from(self.partitions);
        let first = u32::from(self.first);
        let place_of = |last: PartitionId| (u32::from(last.0) + count - first) % count.max(1);
        let visited = last.map_or(0, |last| place_of(last) + 1);
        (visited..count).map(move |place| {
            // Both are less than the number of partitions.
            let partition = PartitionId(((first + place) % count) as u16);
            let after_ns = u128::from(self.spread_ns) * u128::from(place) / u128::from(count);
            (partition, self.began_ns.saturating_add(after_ns as u64))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    #[test]
    fn every_partition_is_visited_once_and_they_are_spread_over_half_of_the_interval() {
        let schedule = Schedule::new(8, 8 * HOUR_MS, 1_000, 3 * HOUR_MS + 1);
        let all: Vec<(u16, u64)> = schedule.behind(None).map(|(p, at)| (p.0, at)).collect();
        let half_hour_ns = HOUR_MS * 500_000;
        let expected = [3, 4, 5, 6, 7, 0, 1, 2].into_iter().enumerate();
        let expected = expected.map(|(place, p)| (p, 1_000 + place as u64 * half_hour_ns));
        assert_eq!(all, expected.collect::<Vec<_>>());
    }

    #[test]
    fn it_goes_on_behind_the_last_one_and_ends_before_the_first() {
        let schedule = Schedule::new(8, 8 * HOUR_MS, 0, 3 * HOUR_MS);
        let behind = |last| schedule.behind(Some(PartitionId(last))).map(|(p, _)| p.0);
        assert_eq!(behind(7).collect::<Vec<_>>(), [0, 1, 2]);
        assert_eq!(behind(2).count(), 0);
        assert_eq!(behind(3).next(), Some(4));
    }

    #[test]
    fn the_longest_interval_and_the_greatest_ring_overflow_nothing() {
        let schedule = Schedule::new(u16::MAX, u64::MAX, u64::MAX, u64::MAX - 1);
        assert_eq!(schedule.behind(None).count(), usize::from(u16::MAX));
        assert_eq!(Schedule::new(0, 0, 0, 0).behind(None).count(), 0);
    }
}
