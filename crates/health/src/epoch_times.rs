//! When a node has seen epochs begin, by its own clock.
//!
//! Neither the ledger nor Raft knows the time of day. An epoch that began before this start of the
//! node has no time.

use std::collections::BTreeMap;

use mds_dynamo::CLOSED_BEHIND;
use mds_types::Epoch;

/// Epochs whose beginning is remembered.
const TIMES_MAX: usize = 1_024;

/// The beginnings of the latest epochs, in milliseconds since 1970.
#[derive(Debug, Default)]
pub struct EpochTimes {
    /// The first epoch that was seen, and when.
    first: Option<(Epoch, u64)>,
    began_ms: BTreeMap<Epoch, u64>,
}

impl EpochTimes {
    /// Notes the epoch of the node's view.
    pub fn note(&mut self, epoch: Epoch, now_ms: u64) {
        let Some((first, _)) = self.first else {
            // It may have begun long ago.
            self.first = (epoch > Epoch(0)).then_some((epoch, now_ms));
            return;
        };
        let last = self.began_ms.keys().next_back().unwrap_or(&first);
        let next = epoch.0.saturating_sub(TIMES_MAX as u64).max(last.0) + 1;
        self.began_ms
            .extend((next..=epoch.0).map(|began| (Epoch(began), now_ms)));
        while self.began_ms.len() > TIMES_MAX {
            self.began_ms.pop_first();
        }
    }

    /// When an epoch began.
    pub fn began_ms(&self, epoch: Epoch) -> Option<u64> {
        self.began_ms.get(&epoch).copied()
    }

    /// When an epoch was closed.
    pub fn closed_ms(&self, epoch: Epoch) -> Option<u64> {
        self.began_ms(closer_of(epoch))
    }

    /// How long the oldest closed epoch above `settled` has been closed, at least. Zero if there is
    /// none, or if the ledger has closed it before the view shows that.
    pub fn lag_ms(&self, settled: Epoch, closed: Epoch, now_ms: u64) -> u64 {
        if settled >= closed {
            return 0;
        }
        let closer = closer_of(Epoch(settled.0 + 1));
        let since_ms = match self.first {
            Some((first, since_ms)) if closer <= first => Some(since_ms),
            _ => self.began_ms.range(closer..).next().map(|(_, at)| *at),
        };
        since_ms.map_or(0, |since_ms| now_ms.saturating_sub(since_ms))
    }
}

/// The epoch whose beginning closes this one.
fn closer_of(epoch: Epoch) -> Epoch {
    Epoch(epoch.0.saturating_add(CLOSED_BEHIND))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_bounded() {
        let mut times = EpochTimes::default();
        times.note(Epoch(1), 1);
        times.note(Epoch(1_000_000), 2);
        times.note(Epoch(1_000_001), 3);
        assert_eq!(times.began_ms.len(), TIMES_MAX);
        assert_eq!(times.began_ms(Epoch(1_000_001)), Some(3));
        assert_eq!(times.began_ms(Epoch(5)), None);
    }
}
