//! Dropping the index of an epoch that is still needed: beyond the limits on run files, or because
//! one of its files is damaged.
//!
//! **Invariants**
//!
//! 1. The ledger records the loss ([`Ledger::unverifiable`](super::Ledger)) before a file is
//!    removed. After any crash, an epoch has all its rows or is known not to.
//! 2. No file is removed between a segment's commit point and the segment's deletion: both happen
//!    under the flusher's lock.

use mds_types::Epoch;

use super::shared::Counter;
use super::{Flusher, StoreError};
use crate::runs::RunLimits;

impl Flusher {
    /// Drops the oldest closed epochs while the run files exceed their limits. The caller holds the
    /// flusher's lock.
    pub(super) fn enforce_run_limits(&self) -> Result<(), StoreError> {
        let limits = RunLimits {
            bytes_max: self.shared.options.run_bytes_max,
            files_max: self.shared.options.run_files_max,
        };
        let closed = self.shared.ledger.get().closed;
        while let Some(epoch) = self.shared.runs.excess(limits, closed) {
            let why =
                "the epoch index has reached its size limit; find out what blocks verification";
            if !self.drop_index(epoch, why)? {
                break;
            }
        }
        Ok(())
    }

    /// Drops the index of one epoch with a damaged file. False if none was dropped.
    ///
    /// # Errors
    /// If the store is or becomes poisoned.
    pub(super) fn drop_damaged_index(&self) -> Result<bool, StoreError> {
        let Some(epoch) = self.shared.runs.damaged_epoch() else {
            return Ok(false);
        };
        let _flushing = self.shared.flushing.lock();
        self.shared.check_sound()?;
        self.drop_index(epoch, "one of its files is damaged or missing")
    }

    /// False if there is no room to record the loss: the files stay until there is.
    fn drop_index(&self, epoch: Epoch, why: &str) -> Result<bool, StoreError> {
        let shared = &*self.shared;
        let before = shared.ledger.get();
        let is_behind = |watermark: Option<Epoch>| watermark.is_some_and(|it| it < epoch);
        if is_behind(before.collected_everywhere()) && before.unverifiable < epoch {
            let recorded = shared.change_ledger(|ledger| {
                ledger.unverifiable = ledger.unverifiable.max(epoch);
            });
            match recorded {
                Err(error) if error.shortage().is_some() => return Ok(false),
                recorded => recorded?,
            }
            if is_behind(before.settled_everywhere()) {
                shared.add(Counter::EpochsDropped, 1);
                tracing::warn!(
                    epoch = epoch.0,
                    why,
                    "dropping the index of an unverified epoch: a full repair will verify the \
                     epoch when all replicas are reachable"
                );
            }
        }
        shared.give_up_rows(epoch)?;
        shared.tables.write().index.forget(epoch);
        shared.remove_runs(|info| info.epoch == epoch)?;
        Ok(true)
    }
}
