//! Hints, for which no request waits: kept, read for delivery, dropped, and synced now and then.

use mds_storage::hints::HintToken;
use mds_storage::store::Purpose;
use mds_types::{NodeId, Record};

use super::{StoreBatch, StoreDone, StoreIo};

/// Unsynced hints may be this old, milliseconds: what a power loss can take of them. A key that is
/// written all the time gets one hint in this time.
pub const HINT_SYNC_EVERY_MS: u64 = 200;

/// Bytes of hints read for one delivery, at most (but always one hint).
pub const HINT_BATCH_BYTES_MAX: usize = 256 * 1024;

impl StoreIo {
    /// Hints waiting per target.
    pub fn hints_pending(&self) -> Vec<(NodeId, u64)> {
        self.hints
            .targets()
            .into_iter()
            .map(|target| (target.node, target.count))
            .collect()
    }

    /// Hints, for which no request waits.
    pub(super) fn execute_hints(&mut self, batch: StoreBatch, done: &mut StoreDone) {
        let touches_hints = !batch.hints.is_empty()
            || !batch.hint_reads.is_empty()
            || !batch.hints_delivered.is_empty()
            || !batch.hints_forgotten.is_empty();
        if touches_hints {
            done.hint_bytes_taken = batch.hints.iter().map(|(_, r)| r.encoded_len()).sum();
            self.keep_hints(batch.hints, batch.wall_ms, done);
            for (target, token) in batch.hints_delivered {
                self.hints.delivered(target, token);
            }
            for target in batch.hints_forgotten {
                self.hints.forget(target);
            }
            for target in batch.hint_reads {
                done.hint_batches
                    .push(self.read_hints(target, batch.wall_ms));
            }
        }
        // A target that stays away, and misses nothing more, is not come across otherwise.
        let expired = self.hints.counters().expired;
        self.hints.expire(batch.wall_ms);
        if touches_hints || self.hints.counters().expired > expired {
            done.hints_pending = Some(self.hints_pending());
        }
        self.sync_hints(batch.wall_ms);
    }

    pub(super) fn keep_hints(
        &mut self,
        hints: Vec<(NodeId, Record)>,
        wall_ms: u64,
        done: &mut StoreDone,
    ) {
        let mut by_target: std::collections::BTreeMap<NodeId, Vec<Record>> = Default::default();
        for (target, record) in hints {
            match self.has_room_for(Purpose::Hint, &record) {
                true => by_target.entry(target).or_default().push(record),
                false => done.hints_dropped += 1,
            }
        }
        for (target, records) in by_target {
            match self.hints.append(target, &records, wall_ms) {
                Ok(appended) => {
                    done.hints_stored += appended.stored;
                    done.hints_dropped += appended.dropped;
                }
                Err(error) => {
                    tracing::warn!(%target, %error,
                        "cannot write hints; anti-entropy will repair the replica instead");
                    done.hints_dropped += records.len() as u64;
                }
            }
            self.hints_unsynced_since_ms.get_or_insert(wall_ms);
        }
    }

    pub(super) fn read_hints(
        &mut self,
        target: NodeId,
        wall_ms: u64,
    ) -> (NodeId, Vec<Record>, Option<HintToken>) {
        match self.hints.peek(target, HINT_BATCH_BYTES_MAX, wall_ms) {
            Ok(batch) => (target, batch.records, Some(batch.token)),
            Err(error) => {
                tracing::warn!(%target, %error, "cannot read hints");
                (target, Vec::new(), None)
            }
        }
    }

    pub(super) fn sync_hints(&mut self, wall_ms: u64) {
        let Some(since_ms) = self.hints_unsynced_since_ms else {
            return;
        };
        // A wall clock that went back must not postpone the sync for ever.
        if wall_ms < since_ms || wall_ms - since_ms >= HINT_SYNC_EVERY_MS {
            self.hints_unsynced_since_ms = None;
            if let Err(error) = self.hints.sync() {
                tracing::warn!(%error, "cannot sync hints");
            }
        }
    }
}
