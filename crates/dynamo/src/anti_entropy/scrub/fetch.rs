//! Fetching records that this replica lacks, and merging them.
//!
//! What was lost *above* the watermark is missed by its row, so nothing has to be proved: a replica
//! that has that version, or a newer one, is believed, and it comes in like any other record of a
//! closed epoch. What was lost *below* is asked for by [`compare`](super::compare), which says of
//! each record what it is merged as.

use mds_storage::store::Purpose;
use mds_types::{NodeId, PartitionId, Record};

use super::{Phase, ScrubOp};
use crate::anti_entropy::exchange::{FETCH_KEYS_MAX, FetchFailure, Fetched, Merged};
use crate::anti_entropy::{AntiEntropy, Context, Progress};
use crate::wire::Fetch;

impl AntiEntropy {
    /// Asks the next of these for the lost records that no replica had so far.
    pub(super) fn ask_for_lost(&mut self, cx: &mut Context<'_>, id: u64, mut left: Vec<NodeId>) {
        let Some(op) = self.scrub_op(id) else { return };
        if op.lost.is_empty() {
            return self.compare_range(cx, id);
        }
        let (partition, count) = (op.partition, op.lost.len() as u64);
        let Some(asked) = left.pop() else {
            return self.give_up_lost(cx, id, partition, count);
        };
        let keys = op.lost.keys().take(FETCH_KEYS_MAX).cloned().collect();
        op.phase = Phase::Lost { asked, left };
        self.fetch(cx, asked, Fetch::of(id, keys));
    }

    fn give_up_lost(&mut self, cx: &mut Context<'_>, id: u64, partition: PartitionId, count: u64) {
        let progress = self.progress.get(&partition);
        let is_alone = progress.is_none_or(Progress::is_alone);
        if !is_alone && self.others(cx, partition).is_empty() {
            // No replica was asked.
            return self.on_scrub_failed(cx, id);
        }
        if let Some(op) = self.scrub_op(id) {
            op.lost.clear();
        }
        tracing::error!(
            %partition, count,
            "records are missing on this node, and no reachable replica has them"
        );
        self.scrub.stats.unfound += count;
        self.compare_range(cx, id);
    }

    /// A replica has sent records, of either kind.
    pub(in crate::anti_entropy) fn on_scrub_fetched(
        &mut self,
        cx: &mut Context<'_>,
        id: u64,
        fetched: Result<Fetched, FetchFailure>,
    ) {
        let (Some(op), Ok(fetched)) = (self.scrub_op(id), fetched) else {
            return self.on_scrub_failed(cx, id);
        };
        let merges = match std::mem::replace(&mut op.phase, Phase::Merging) {
            Phase::Lost { left, .. } => match op.take_lost(fetched.records) {
                merges if merges.is_empty() => return self.ask_for_lost(cx, id, left),
                merges => merges,
            },
            Phase::Records { asked } => op.take_records(asked, fetched),
            _ => Vec::new(),
        };
        self.merge_fetched(cx, id, merges);
    }

    pub(in crate::anti_entropy) fn on_scrub_merged(
        &mut self,
        cx: &mut Context<'_>,
        id: u64,
        merged: Merged,
    ) {
        let Some(op) = self.scrub_op(id) else { return };
        let partition = op.partition;
        if op.difference.is_none() {
            // The next pass finds a record again for which there is no room. What came back below
            // the watermark is counted by the store, which knows it from what was there meanwhile.
            self.scrub.stats.restored += merged.stored as u64;
            let others = self.others(cx, partition);
            self.ask_for_lost(cx, id, others);
        } else if merged.has_met_watermark {
            // The watermark has risen since the page was read.
            self.on_scrub_failed(cx, id);
        } else {
            self.fetch_on(cx, id);
        }
    }
}

impl ScrubOp {
    /// Of the records that another replica has for lost rows those that make up for them.
    fn take_lost(&mut self, records: Vec<Record>) -> Vec<(Purpose, Record)> {
        let mut merges = Vec::new();
        for record in records {
            let row = self.lost.get(&record.key);
            if row.is_some_and(|(_, row)| record.version >= row.version) {
                self.lost.remove(&record.key);
                merges.push((Purpose::Sync, record));
            }
        }
        merges
    }

    /// Of the records that another replica has those that are to be merged, and as what.
    fn take_records(
        &mut self,
        asked: NodeId,
        Fetched {
            keys,
            rest,
            records,
        }: Fetched,
    ) -> Vec<(Purpose, Record)> {
        let Some(difference) = &mut self.difference else {
            return Vec::new();
        };
        if !rest.is_empty() {
            difference.to_fetch.push_front((asked, rest));
        }
        let merges = records.into_iter();
        let merges = merges.filter_map(|record| difference.take_record(record));
        let merges = merges.collect();
        for key in keys {
            difference.wanted.remove(&key);
        }
        merges
    }
}
