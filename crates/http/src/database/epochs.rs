//! How far a replica is with its epochs: from its ledger, for people and metrics.
//!
//! The ledger knows partitions, of which there may be 16,384; here they are counted, epoch by
//! epoch, and only the latest epochs are told of.

use std::collections::BTreeMap;

use mds_health::EpochTimes;
use mds_storage::RunInfo;
use mds_storage::store::{Ledger, PartitionLedger, PartitionState};
use mds_types::{Epoch, NodeId};

use crate::bodies::PartitionCountsBody;

/// How far one replica is with its epochs.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct EpochsReport {
    /// The epoch that was closed last here.
    pub closed: Epoch,
    /// Partitions by whether and how they are here.
    pub partitions: PartitionCountsBody,
    /// The lowest watermark of all held partitions; none if nothing is held.
    pub settled: Option<Epoch>,
    /// The highest one.
    pub settled_most: Option<Epoch>,
    /// The lowest watermark of collection.
    pub collected: Option<Epoch>,
    /// Rows of epochs up to this one were dropped while they were still needed.
    pub unverifiable: Epoch,
    /// How long the oldest epoch that is closed and not settled everywhere here has been closed,
    /// milliseconds: at least, if that was before this start of the node. Zero: there is none.
    pub lag_ms: u64,
    /// Members without which something cannot be settled, and since when, milliseconds since 1970.
    pub blocked: Vec<(NodeId, u64)>,
    /// The latest epochs, the newest first.
    pub epochs: Vec<EpochCounts>,
}

/// One epoch at one replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct EpochCounts {
    /// The epoch.
    pub epoch: Epoch,
    /// When it began, milliseconds since 1970, as far as this node saw.
    pub began_at_ms: Option<u64>,
    /// When it was closed: when a later one began.
    pub closed_at_ms: Option<u64>,
    /// Held partitions that have settled it.
    pub settled: u64,
    /// Held partitions that have collected it.
    pub collected: u64,
    /// Bytes of its rows in files of the epoch index. Rows that were not flushed yet are not among
    /// them.
    pub index_bytes: u64,
}

impl EpochsReport {
    /// Epochs that are closed and not settled in all held partitions.
    pub fn lag_epochs(&self) -> u64 {
        let settled = self.settled.unwrap_or(self.closed);
        self.closed.0.saturating_sub(settled.0)
    }

    /// This report with the members that are waited for. Where all that is closed is settled that
    /// is nobody: the core hears of it a moment later than the ledger's readers.
    pub(super) fn waiting_for(mut self, blocked: BTreeMap<NodeId, u64>) -> EpochsReport {
        if self.lag_epochs() > 0 {
            self.blocked = blocked.into_iter().collect();
        }
        self
    }

    /// The oldest epoch that is not settled in all held partitions, closed or not.
    pub fn oldest_unverified(&self) -> Epoch {
        Epoch(self.settled.unwrap_or(self.closed).0 + 1)
    }
}

/// Counts a ledger. `epoch` is the present one; of the latest epochs, `limit` are told of.
pub(super) fn report(
    ledger: &Ledger,
    epoch: Epoch,
    runs: &[RunInfo],
    times: &EpochTimes,
    now_ms: u64,
    limit: usize,
) -> EpochsReport {
    let entries = ledger.partitions().map(|(_, entry)| entry);
    let mut report = EpochsReport {
        closed: ledger.closed,
        unverifiable: ledger.unverifiable,
        ..count(entries, epoch, limit)
    };
    for counts in &mut report.epochs {
        counts.began_at_ms = times.began_ms(counts.epoch);
        counts.closed_at_ms = match counts.epoch <= ledger.closed {
            true => times.closed_ms(counts.epoch),
            false => None,
        };
        let of_epoch = runs.iter().filter(|info| info.epoch == counts.epoch);
        counts.index_bytes = of_epoch.map(|info| info.bytes).sum();
    }
    let settled = report.settled.unwrap_or(ledger.closed);
    report.lag_ms = times.lag_ms(settled, ledger.closed, now_ms);
    report
}

/// The part that goes through all partitions.
fn count<'a>(
    entries: impl Iterator<Item = &'a PartitionLedger>,
    epoch: Epoch,
    limit: usize,
) -> EpochsReport {
    let mut partitions = PartitionCountsBody::default();
    let (mut settled, mut collected) = (Vec::new(), Vec::new());
    for entry in entries {
        match entry.state {
            PartitionState::Held => {
                partitions.held += 1;
                settled.push(entry.settled);
                collected.push(entry.collected);
            }
            PartitionState::Streaming { .. } => partitions.streaming += 1,
            PartitionState::Wiping => partitions.wiping += 1,
            PartitionState::Absent => partitions.absent += 1,
        }
    }
    settled.sort_unstable();
    collected.sort_unstable();
    let that_passed = |sorted: &[Epoch], epoch: Epoch| {
        (sorted.len() - sorted.partition_point(|watermark| *watermark < epoch)) as u64
    };
    let epochs = (1..=epoch.0).rev().take(limit).map(|epoch| EpochCounts {
        epoch: Epoch(epoch),
        settled: that_passed(&settled, Epoch(epoch)),
        collected: that_passed(&collected, Epoch(epoch)),
        ..EpochCounts::default()
    });
    EpochsReport {
        partitions,
        epochs: epochs.collect(),
        settled: settled.first().copied(),
        settled_most: settled.last().copied(),
        collected: collected.first().copied(),
        ..EpochsReport::default()
    }
}

#[cfg(test)]
mod tests {
    use mds_node::CLOSED_BEHIND;

    use super::*;

    fn entry(settled: u64, collected: u64, state: PartitionState) -> PartitionLedger {
        PartitionLedger {
            settled: Epoch(settled),
            chain: 0,
            collected: Epoch(collected),
            repair_target: Epoch(0),
            wiped_at_segment: 0,
            checkpoint: None,
            state,
        }
    }

    #[test]
    fn partitions_are_counted_epoch_by_epoch() {
        let entries = [
            entry(5, 4, PartitionState::Held),
            entry(3, 3, PartitionState::Held),
            entry(0, 0, PartitionState::Absent),
            entry(0, 0, PartitionState::Wiping),
        ];
        let report = count(entries.iter(), Epoch(7), 4);
        let counts: Vec<(u64, u64, u64)> = report
            .epochs
            .iter()
            .map(|counts| (counts.epoch.0, counts.settled, counts.collected))
            .collect();
        assert_eq!(counts, [(7, 0, 0), (6, 0, 0), (5, 1, 0), (4, 1, 1)]);
        assert_eq!(report.settled, Some(Epoch(3)));
        assert_eq!(report.settled_most, Some(Epoch(5)));
        assert_eq!(report.collected, Some(Epoch(3)));
        let partitions = report.partitions;
        assert_eq!(
            (partitions.held, partitions.absent, partitions.wiping),
            (2, 1, 1)
        );
        let report = EpochsReport {
            closed: Epoch(5),
            ..report
        };
        assert_eq!((report.lag_epochs(), report.oldest_unverified().0), (2, 4));
        let blocked = BTreeMap::from([(NodeId(3), 7)]);
        let nobody = EpochsReport::default().waiting_for(blocked.clone());
        assert_eq!(nobody.blocked, []);
        assert_eq!(report.waiting_for(blocked).blocked, [(NodeId(3), 7)]);
    }

    #[test]
    fn who_holds_nothing_lags_behind_nothing() {
        let report = count([].into_iter(), Epoch(9), 4);
        assert_eq!((report.settled, report.lag_epochs()), (None, 0));
        assert_eq!(count([].into_iter(), Epoch(0), 4).epochs, []);
    }

    #[test]
    fn an_epoch_that_the_ledger_has_closed_before_the_view_has_no_lag() {
        let mut times = EpochTimes::default();
        times.note(Epoch(1), 100);
        times.note(Epoch(CLOSED_BEHIND), 200);
        let mut ledger = Ledger::new(4);
        ledger.closed = Epoch(1);
        let shown = report(&ledger, Epoch(CLOSED_BEHIND), &[], &times, 9_000_000, 1);
        assert_eq!((shown.lag_epochs(), shown.lag_ms), (1, 0));
    }

    #[test]
    fn the_lag_counts_from_when_the_epoch_was_closed_or_from_the_start() {
        let mut times = EpochTimes::default();
        let ledger = |closed| {
            let mut ledger = Ledger::new(4);
            ledger.closed = Epoch(closed);
            ledger
        };
        let lag_ms = |times: &EpochTimes, closed, now_ms| {
            let epoch = Epoch(closed + CLOSED_BEHIND);
            report(&ledger(closed), epoch, &[], times, now_ms, 9).lag_ms
        };
        assert_eq!(lag_ms(&times, 0, 99), 0);
        times.note(Epoch(0), 100);
        times.note(Epoch(3), 200);
        assert_eq!(
            lag_ms(&times, 1, 250),
            50,
            "closed at some time before the start"
        );
        let mut times = EpochTimes::default();
        times.note(Epoch(2), 100);
        times.note(Epoch(3), 200);
        times.note(Epoch(5), 400);
        let shown = report(&ledger(3), Epoch(5), &[], &times, 500, 3);
        assert_eq!(shown.lag_ms, 300, "epoch 1 was closed at 200");
        let at = |index: usize| {
            (
                shown.epochs[index].began_at_ms,
                shown.epochs[index].closed_at_ms,
            )
        };
        assert_eq!(at(0), (Some(400), None));
        assert_eq!(at(2), (Some(200), Some(400)), "epoch 3");
    }
}
