//! Measures whether it is slow to sync a file that has grown.
//!
//! The first sync of a block also has to record that block in the file's metadata. With a journal
//! that takes two more writes of the device, one after the other. They are cheap on a local SSD,
//! and take most of a sync on network storage.
//!
//! **Invariant**: the verdict follows the majority of the recent syncs of new blocks, so that one
//! stall does not change it.

use std::time::Duration;

use crate::direct::BLOCK_BYTES;

/// Local SSDs stay well below this, and network storage above it.
const SLOW_SYNC: Duration = Duration::from_micros(750);

/// The recent syncs of a file that included new blocks.
#[derive(Debug, Default)]
pub(super) struct Growth {
    /// The blocks that had been written at the last sync.
    synced_blocks: u64,
    /// One bit for each of these syncs, which is set if it was slow.
    slow_syncs: u8,
}

impl Growth {
    /// Notes a sync, before which the file had been written up to `written_bytes`.
    pub(super) fn on_sync(&mut self, written_bytes: u64, took: Duration) {
        let blocks = written_bytes.div_ceil(BLOCK_BYTES as u64);
        if blocks > self.synced_blocks {
            self.slow_syncs = self.slow_syncs << 1 | u8::from(took >= SLOW_SYNC);
        }
        self.synced_blocks = blocks;
    }

    pub(super) fn is_slow(&self) -> bool {
        self.slow_syncs.count_ones() > u8::BITS / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAST: Duration = Duration::from_micros(200);
    const SLOW: Duration = Duration::from_millis(2);

    /// Syncs a new block for each duration. Nine fast syncs within that block follow each.
    fn is_slow_after(first_syncs: &[Duration]) -> bool {
        let mut growth = Growth::default();
        for (block, took) in first_syncs.iter().enumerate() {
            let start = (block * BLOCK_BYTES) as u64;
            growth.on_sync(start + 1, *took);
            for append in 1..10 {
                growth.on_sync(start + 400 * append, FAST);
            }
        }
        growth.is_slow()
    }

    #[test]
    fn fast_overwrites_do_not_hide_slow_growth() {
        assert!(is_slow_after(&[SLOW; 5]));
    }

    #[test]
    fn a_few_outliers_change_no_verdict() {
        assert!(!is_slow_after(&[SLOW]));
        assert!(!is_slow_after(&[FAST, FAST, SLOW].repeat(10)));
        assert!(is_slow_after(&[SLOW, SLOW, FAST].repeat(10)));
    }

    #[test]
    fn a_disk_that_has_become_fast_is_noticed() {
        assert!(!is_slow_after(&[[SLOW; 8], [FAST; 8]].concat()));
    }
}
