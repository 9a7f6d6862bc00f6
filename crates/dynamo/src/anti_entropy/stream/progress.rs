//! The bytes and the time that the copies of a node have left. No decision depends on them.
//!
//! Sources estimate stored bytes. The pages so far give the rate, and the ratio to plain bytes.

use std::collections::BTreeMap;

use mds_storage::store::{Ledger, PartitionState};
use mds_types::PartitionId;

use crate::wire::StreamReply;

const SECOND_NS: u64 = 1_000_000_000;

#[derive(Debug, Default)]
pub(in crate::anti_entropy) struct Progress {
    /// The stored bytes that each partition's pass has still to read.
    left: BTreeMap<PartitionId, u64>,
    first_page_ns: Option<u64>,
    /// What the sources have read, and the two sizes of what they have sent.
    read_bytes: u64,
    stored_bytes: u64,
    plain_bytes: u64,
}

#[derive(Debug, Default)]
pub(in crate::anti_entropy) struct Estimate {
    pub(in crate::anti_entropy) bytes: Option<u64>,
    pub(in crate::anti_entropy) seconds: Option<u64>,
}

impl Progress {
    pub(super) fn note_size(&mut self, partition: PartitionId, bytes_left: Option<u64>) {
        self.left.extend(bytes_left.map(|bytes| (partition, bytes)));
    }

    pub(super) fn note_page(
        &mut self,
        partition: PartitionId,
        reply: &StreamReply,
        plain_bytes: usize,
        now_ns: u64,
    ) {
        self.first_page_ns.get_or_insert(now_ns);
        self.read_bytes = self.read_bytes.saturating_add(reply.read_bytes);
        self.stored_bytes += reply
            .records
            .iter()
            .map(|bytes| bytes.len() as u64)
            .sum::<u64>();
        self.plain_bytes += plain_bytes as u64;
        if let Some(left) = self.left.get_mut(&partition) {
            *left = left.saturating_sub(reply.read_bytes);
        }
        self.note_size(
            partition,
            if reply.more {
                reply.bytes_left
            } else {
                Some(0)
            },
        );
    }

    pub(super) fn on_ledger(&mut self, ledger: &Ledger) {
        self.left.retain(|partition, _| {
            !matches!(
                ledger.partition(*partition).state,
                PartitionState::Held | PartitionState::Wiping
            )
        });
        if self.left.is_empty() {
            *self = Progress::default();
        }
    }

    /// There is no estimate until the sizes of all `partitions_left` are known.
    pub(in crate::anti_entropy) fn estimate(&self, now_ns: u64, partitions_left: u64) -> Estimate {
        let left = self.left.values().copied().fold(0, u64::saturating_add);
        if left == 0 || !(1..=self.left.len() as u64).contains(&partitions_left) {
            return Estimate::default();
        }
        let scaled = |factor: u64, divisor: u64| {
            let product = u128::from(left) * u128::from(factor);
            u64::try_from(product.checked_div(divisor.into())?).ok()
        };
        let elapsed_ns = now_ns.saturating_sub(self.first_page_ns.unwrap_or(now_ns));
        let left_ns = scaled(elapsed_ns, self.read_bytes).filter(|_| elapsed_ns >= SECOND_NS);
        Estimate {
            bytes: scaled(self.plain_bytes, self.stored_bytes),
            seconds: left_ns.map(|left_ns| left_ns.div_ceil(SECOND_NS)),
        }
    }
}
