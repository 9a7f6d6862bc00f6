//! Stopping the watermarks of a partition, so that its replicas can compare a page.
//!
//! A comparison takes several round trips, and needs the same watermark on all replicas throughout.
//! If epochs are about as short, that never happens by chance. So after a failed try, the scrubbing
//! replica confirms no epoch beyond its last closed one, to itself or to the others. An epoch is
//! settled only if every replica has confirmed it, so all watermarks rise to that epoch and stay.
//!
//! **Invariants**
//!
//! 1. It only delays settling, as a slow replica would. The others need not know of it.
//! 2. It concerns one partition, and ends with its page or after [`STANDSTILL_NS_MAX`].

use mds_types::{Epoch, PartitionId, planted};

use crate::anti_entropy::AntiEntropy;
use crate::sync_io::{Compared, RootOf};

/// Enough for all tries of one page.
const STANDSTILL_NS_MAX: u64 = 30_000_000_000;

/// A partition whose watermarks do not rise beyond an epoch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Standstill {
    partition: PartitionId,
    epoch: Epoch,
    until_ns: u64,
}

impl AntiEntropy {
    /// A try to compare a page has failed. Further tries keep the epoch of the first.
    pub(super) fn begin_standstill(&mut self, now_ns: u64, partition: PartitionId) {
        planted!(ScrubChasesWatermarks => return);
        if let Some(ledger) = &self.ledger {
            self.scrub.standstill.get_or_insert(Standstill {
                partition,
                epoch: ledger.closed,
                until_ns: now_ns + STANDSTILL_NS_MAX,
            });
        }
    }

    /// The last epoch of a partition that this replica confirms now, if there is such a limit.
    pub(in crate::anti_entropy) fn standstill_at(
        &self,
        now_ns: u64,
        partition: PartitionId,
    ) -> Option<Epoch> {
        let standstill = self.scrub.standstill?;
        let applies = standstill.partition == partition && now_ns < standstill.until_ns;
        applies.then_some(standstill.epoch)
    }

    /// Changes the answers to another replica's roots, so that it cannot settle beyond the limit.
    pub(in crate::anti_entropy) fn withhold_confirmations(
        &self,
        now_ns: u64,
        roots: &[RootOf],
        answers: &mut [Compared],
    ) {
        for (root, answer) in roots.iter().zip(answers) {
            if let Some(last) = self.standstill_at(now_ns, root.partition)
                && root.epoch > last
                && *answer == Compared::Equal
            {
                *answer = Compared::NotClosed(last);
            }
        }
    }
}
