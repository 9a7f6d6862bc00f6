//! The Merkle leaves of closed epochs, summed up once.
//!
//! This replica, each other one, and the store thread before it settles all ask for the leaves of a
//! closed epoch. Summing them up may read all of its rows, and these rarely change any more. So the
//! first answer is kept.
//!
//! **Invariants**
//!
//! 1. A kept sum is exact. A change to the rows of an epoch and partition discards its sum, also
//!    while that is in progress.
//! 2. No other epoch or partition discards it, so a sum that takes minutes is kept too.
//! 3. A flush changes nothing here: it moves rows, and the sum is over all of them.

use std::collections::BTreeMap;

use mds_types::{Epoch, PartitionId};

use crate::epoch_index::Leaves;

/// Sums that are kept, at most; beyond, all are forgotten and found anew. With 64 buckets, 10 MB.
const SUMS_MAX: usize = 8 * 1024;

/// Identifies a sum in progress.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SumId(u64);

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Sum {
    InProgress(SumId),
    Kept(Leaves),
}

/// The leaves of closed epochs that were asked for.
#[derive(Debug, Default)]
pub(crate) struct ClosedLeaves {
    sums: BTreeMap<(PartitionId, Epoch), Sum>,
    next_id: u64,
}

impl ClosedLeaves {
    /// The sum that is kept or in progress.
    pub(crate) fn get(&self, epoch: Epoch, partition: PartitionId) -> Option<Sum> {
        self.sums.get(&(partition, epoch)).cloned()
    }

    /// The kept leaves, or the ID for [`ClosedLeaves::keep`]. Call it before reading any row.
    pub(crate) fn get_or_begin(&mut self, epoch: Epoch, partition: PartitionId) -> Sum {
        if let Some(sum) = self.get(epoch, partition) {
            return sum;
        }
        if self.sums.len() >= SUMS_MAX {
            self.sums.clear();
        }
        let sum = Sum::InProgress(SumId(self.next_id));
        self.next_id += 1;
        self.sums.insert((partition, epoch), sum.clone());
        sum
    }

    /// Keeps a sum, unless it was discarded while it was in progress.
    pub(crate) fn keep(&mut self, epoch: Epoch, partition: PartitionId, id: SumId, leaves: Leaves) {
        if let Some(sum) = self.sums.get_mut(&(partition, epoch))
            && *sum == Sum::InProgress(id)
        {
            *sum = Sum::Kept(leaves);
        }
    }

    /// A row has come into a closed epoch.
    pub(crate) fn row_came(&mut self, epoch: Epoch, partition: PartitionId) {
        self.sums.remove(&(partition, epoch));
    }

    /// A partition's rows up to and including `up_to` count no more.
    pub(crate) fn clear(&mut self, partition: PartitionId, up_to: Epoch) {
        let places = (partition, Epoch(0))..=(partition, up_to);
        while let Some((&place, _)) = self.sums.range(places.clone()).next() {
            self.sums.remove(&place);
        }
    }

    /// The rows of some epochs count no more, those of all partitions.
    pub(crate) fn retain(&mut self, is_kept: impl Fn(Epoch) -> bool) {
        self.sums.retain(|(_, epoch), _| is_kept(*epoch));
    }

    /// Bytes of memory, roughly.
    pub(crate) fn bytes(&self) -> usize {
        let one = self.sums.values().find_map(|sum| match sum {
            Sum::Kept(leaves) => Some(leaves.bytes()),
            Sum::InProgress(_) => None,
        });
        self.sums.len() * one.unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const P: PartitionId = PartitionId(1);

    fn begin(closed: &mut ClosedLeaves, epoch: u64, partition: PartitionId) -> SumId {
        match closed.get_or_begin(Epoch(epoch), partition) {
            Sum::InProgress(id) => id,
            Sum::Kept(_) => panic!("the sum is kept"),
        }
    }

    fn with_sums(epochs: impl IntoIterator<Item = u64>) -> ClosedLeaves {
        let mut closed = ClosedLeaves::default();
        for epoch in epochs {
            for partition in [P, PartitionId(2)] {
                let id = begin(&mut closed, epoch, partition);
                closed.keep(Epoch(epoch), partition, id, Leaves::empty(4));
            }
        }
        closed
    }

    fn epochs_of(closed: &ClosedLeaves, partition: PartitionId) -> Vec<u64> {
        let sum = |epoch| closed.sums.get(&(partition, Epoch(epoch)));
        let is_kept = |epoch: &u64| matches!(sum(*epoch), Some(Sum::Kept(_)));
        (0..9).filter(is_kept).collect()
    }

    #[test]
    fn a_late_row_discards_its_sum_even_while_that_is_in_progress() {
        let mut closed = with_sums([1, 2]);
        closed.row_came(Epoch(2), P);
        let overtaken = begin(&mut closed, 2, P);
        closed.row_came(Epoch(2), P);
        let current = begin(&mut closed, 2, P);
        closed.keep(Epoch(2), P, overtaken, Leaves::empty(4));
        assert_eq!(epochs_of(&closed, P), [1]);
        assert_eq!(epochs_of(&closed, PartitionId(2)), [1, 2]);
        closed.keep(Epoch(2), P, current, Leaves::empty(4));
        assert_eq!(epochs_of(&closed, P), [1, 2]);
    }

    #[test]
    fn changes_to_other_epochs_and_partitions_discard_no_sum_in_progress() {
        let mut closed = ClosedLeaves::default();
        let id = begin(&mut closed, 5, P);
        closed.retain(|epoch| epoch > Epoch(3));
        closed.clear(P, Epoch(4));
        closed.clear(PartitionId(2), Epoch(5));
        closed.row_came(Epoch(6), P);
        closed.row_came(Epoch(5), PartitionId(2));
        closed.keep(Epoch(5), P, id, Leaves::empty(4));
        assert_eq!(epochs_of(&closed, P), [5]);
    }

    #[test]
    fn what_counts_no_more_is_forgotten() {
        let mut closed = with_sums([1, 2, 3, 4]);
        closed.clear(P, Epoch(2));
        assert_eq!(epochs_of(&closed, P), [3, 4]);
        closed.retain(|epoch| epoch != Epoch(3));
        assert_eq!(epochs_of(&closed, P), [4]);
        assert_eq!(epochs_of(&closed, PartitionId(2)), [1, 2, 4]);
    }

    #[test]
    fn memory_is_bounded() {
        let closed = with_sums(0..SUMS_MAX as u64);
        assert!(closed.sums.len() <= SUMS_MAX);
        assert!(closed.bytes() <= SUMS_MAX * Leaves::empty(4).bytes());
    }
}
