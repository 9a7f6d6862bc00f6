//! The probe: a copy begins with the highest watermark among the replicas that can be asked.

use mds_protocol::verification::chain;
use mds_storage::store::{BUCKET_COUNT, Leaves, Settlement};
use mds_types::{Epoch, NodeId, PartitionId};

use super::{StreamOp, is_left_by_all, sources};
use crate::anti_entropy::{AntiEntropy, Context, STEP_TIMEOUT_NS, SyncOp};
use crate::store_io::LedgerOrder;
use crate::sync_io::root_of;
use crate::wire::{Message, Stream};

impl AntiEntropy {
    /// Begins a partition that no replica has any more.
    fn begin_with_nothing(&mut self, cx: &mut Context<'_>, partition: PartitionId) {
        let closed = self.ledger.as_ref().map(|ledger| ledger.closed);
        let Some(closed) = closed else { return };
        let (known, mut so_far) = self.streams.nothing;
        if known < closed {
            let nothing = root_of(&Leaves::empty(BUCKET_COUNT));
            for epoch in known.0 + 1..=closed.0 {
                so_far = chain(so_far, Epoch(epoch), nothing);
            }
            self.streams.nothing = (closed, so_far);
        }
        tracing::warn!(%partition,
            "no replica of this partition is left: the partition starts empty");
        self.rest_stream(cx, partition);
        self.tasks.begun(partition);
        let nothing = Settlement {
            partition,
            epoch: closed,
            chain: so_far,
        };
        cx.order(LedgerOrder::BeginStreams(vec![nothing]));
    }

    pub(super) fn probe(&mut self, cx: &mut Context<'_>, partition: PartitionId) {
        if is_left_by_all(cx, partition) {
            return self.begin_with_nothing(cx, partition);
        }
        let sources = sources(cx, partition);
        let op = StreamOp::Probe {
            partition,
            waiting: sources.iter().copied().collect(),
            best: None,
        };
        let id = self.ops.insert(SyncOp::Stream(op));
        self.deadlines.insert(cx.now.mono_ns + STEP_TIMEOUT_NS, id);
        self.streams.probing.insert(partition);
        let message = Message::Stream(Stream {
            id,
            topology: cx.rings.version().0,
            partition: u32::from(partition.0),
            is_probe: true,
            wants_size: true,
            ..Stream::default()
        });
        for source in sources {
            if !self.send(cx, source, &message) {
                self.on_probed(cx, id, source, None);
            }
        }
        // There is no source.
        if let Some(SyncOp::Stream(StreamOp::Probe { waiting, .. })) = self.ops.get(id)
            && waiting.is_empty()
        {
            self.on_stream_failed(cx, id);
        }
    }

    pub(super) fn on_probed(
        &mut self,
        cx: &mut Context<'_>,
        id: u64,
        from: NodeId,
        said: Option<Settlement>,
    ) {
        let Some(SyncOp::Stream(StreamOp::Probe { waiting, best, .. })) = self.ops.get_mut(id)
        else {
            return;
        };
        if !waiting.remove(&from) {
            return;
        }
        if said.is_some_and(|said| best.is_none_or(|best| said.epoch > best.epoch)) {
            *best = said;
        }
        if !waiting.is_empty() {
            return;
        }
        let Some(best) = *best else {
            return self.on_stream_failed(cx, id);
        };
        self.ops.remove(id);
        self.streams.probing.remove(&best.partition);
        self.rest_stream(cx, best.partition);
        self.tasks.begun(best.partition);
        cx.order(LedgerOrder::BeginStreams(vec![best]));
    }
}
