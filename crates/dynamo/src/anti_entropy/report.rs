//! What anti-entropy tells people: what it has cost, whom it waits for, and how far copying is.
//!
//! Nothing here decides anything. The figures of copying go through all partitions, so they are
//! taken anew every [`REPORT_NS`] and not on every look.

use std::collections::BTreeMap;

use mds_storage::store::{Ledger, PartitionState};
use mds_types::{Epoch, NodeId, PartitionId, RingStage, RingUse};

use super::{AntiEntropy, Context, ScrubStats, SyncStats, is_moving};
use crate::wire::Message;

/// The figures of copying are this old at most, nanoseconds.
const REPORT_NS: u64 = 200_000_000;

/// How it goes with anti-entropy at one node.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SyncReport {
    /// What it has cost and brought.
    pub stats: SyncStats,
    /// Members without which the oldest closed epoch of some partition cannot be settled here, and
    /// since when each is waited for, milliseconds since 1970. A comparison takes a moment, so
    /// every member is listed for a moment after an epoch was closed.
    pub blocked: BTreeMap<NodeId, u64>,
    /// How far this node is with partitions that it has to get.
    pub copying: Copying,
    /// An estimate of the stored bytes that the running full repairs have still to compare.
    pub full_repair_bytes_left: u64,
}

/// How far a node is with the partitions that it has to get: those that a change of the ring gives
/// it, and those that it found to be wrong.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Copying {
    /// Partitions that it has to get; while the ring changes, also those that it has got by now.
    pub partitions: u64,
    /// Of these, those that are not whole here yet.
    pub left: u64,
    /// While the ring changes: partitions of this node that change hands, in which an epoch from
    /// before both rings were written is not verified yet.
    pub unverified: u64,
    /// Records copied here since the change began, or since this node was started.
    pub records: u64,
    /// Bytes of these.
    pub bytes: u64,
    /// Pages that further sources of a refill have read. They add few bytes, because only their
    /// unsettled records are sent.
    pub checked_pages: u64,
    /// An estimate of the bytes that are still to be read, once the sources have told.
    pub bytes_left: Option<u64>,
    /// The time for those at the rate so far.
    pub seconds_left: Option<u64>,
    /// Whether copying has paused, because the disk is near its reserve.
    pub is_paused: bool,
}

/// The figures of copying, and from where they count.
#[derive(Debug, Default)]
pub(super) struct Figures {
    copying: Copying,
    taken_again_ns: u64,
    /// Whether the ring was changing when they were taken last.
    was_changing: bool,
    /// Records and bytes that had been copied when the change began.
    before: (u64, u64),
}

impl Figures {
    /// Whether no partition has to be copied here.
    pub(super) fn is_all_here(&self) -> bool {
        self.copying.left == 0
    }
}

impl SyncStats {
    /// A message of anti-entropy leaves.
    pub(super) fn note_sent(&mut self, message: &Message) {
        self.messages += 1;
        self.bytes += crate::wire::encoded_len(message) as u64;
        match message {
            Message::RowsReply(reply) => self.rows_sent += reply.rows.len() as u64,
            Message::VersionsReply(reply) => self.rows_sent += reply.rows.len() as u64,
            Message::FetchReply(reply) => self.records_sent += reply.records.len() as u64,
            Message::StreamReply(reply) => self.streamed_sent += reply.records.len() as u64,
            _ => {}
        }
    }

    /// A message of anti-entropy has come.
    pub(super) fn note_received(&mut self, message: &Message) {
        self.messages_received += 1;
        self.bytes_received += crate::wire::encoded_len(message) as u64;
    }

    /// The store's promises have changed: counts partitions whose stream has ended.
    pub(super) fn note_ledger(&mut self, before: &Ledger, now: &Ledger) {
        let streams = before.partitions().filter(|(partition, entry)| {
            matches!(entry.state, PartitionState::Streaming { .. })
                && now.partition(*partition).state == PartitionState::Held
        });
        self.partitions_streamed += streams.count() as u64;
    }
}

impl AntiEntropy {
    /// How it goes with anti-entropy here.
    pub(crate) fn report(&self) -> SyncReport {
        SyncReport {
            stats: self.stats,
            blocked: self.blocked.clone(),
            copying: self.figures.copying,
            full_repair_bytes_left: self.full.bytes_left(),
        }
    }

    /// Whether this replica is reading its roots, to compare them with the others'.
    pub fn is_in_round(&self) -> bool {
        self.round.is_some()
    }

    /// The repairs that are paused, to limit their rate.
    pub fn paused_repairs(&self) -> usize {
        self.resting.len()
    }

    /// Reschedules the next scrub with the current interval.
    pub fn reschedule_scrub(&mut self) {
        self.scrub.due_ns = None;
    }

    /// What the scrub has found and cost.
    pub(crate) fn scrub_stats(&self) -> ScrubStats {
        self.scrub.stats
    }

    /// Takes the figures of copying anew when they are old.
    pub(super) fn tick_report(&mut self, cx: &mut Context<'_>) {
        if cx.now.mono_ns < self.figures.taken_again_ns {
            return;
        }
        let is_changing = cx.rings.stage() != RingStage::Stable;
        let copying = self.partitions_to_get(cx);
        let estimate = self.streams.progress.estimate(cx.now.mono_ns, copying.left);
        let (stats, figures) = (&self.stats, &mut self.figures);
        figures.taken_again_ns = cx.now.mono_ns + REPORT_NS;
        if is_changing && !figures.was_changing {
            figures.before = (stats.streamed, stats.streamed_bytes);
        }
        figures.was_changing = is_changing;
        let (records, bytes) = figures.before;
        figures.copying = Copying {
            records: stats.streamed - records,
            bytes: stats.streamed_bytes - bytes,
            checked_pages: self.streams.checked_pages,
            bytes_left: estimate.bytes,
            seconds_left: estimate.seconds.filter(|_| !copying.is_paused),
            ..copying
        };
    }

    fn partitions_to_get(&self, cx: &Context<'_>) -> Copying {
        let mut copying = Copying::default();
        let Some(ledger) = &self.ledger else {
            return copying;
        };
        let (me, stage) = (cx.view.me, cx.rings.stage());
        let is_changing = stage != RingStage::Stable;
        let needed = cx.rings.rings().first_epoch;
        for partition in (0..cx.rings.partition_count()).map(PartitionId) {
            let is_current = cx.rings.holds_in(RingUse::CURRENT, partition, me);
            let is_next = is_changing && cx.rings.holds_in(RingUse::NEXT, partition, me);
            let is_left = ledger.partition(partition).state != PartitionState::Held;
            // What this node has anyway counts only if it was lost.
            let is_gained = is_next && !is_current;
            copying.is_paused |=
                is_gained && is_left && stage == RingStage::Stream && !cx.has_room_for_gains();
            let is_its_own = is_current && stage != RingStage::Cleanup;
            if is_gained || ((is_its_own || is_next) && is_left) {
                copying.partitions += 1;
                copying.left += u64::from(is_left);
            }
            if is_next && is_moving(cx.rings, partition) {
                let needed = needed.map(|first| Epoch(first.0.saturating_sub(1)));
                let is_verified = needed
                    .is_some_and(|needed| self.is_verified_up_to(cx.rings, partition, needed));
                copying.unverified += u64::from(!is_verified);
            }
        }
        copying
    }
}
