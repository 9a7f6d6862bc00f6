//! Committed batches that not all replicas have acknowledged.
//!
//! A slow or distant replica holds up no batch. The sequencer keeps each one until that replica
//! answers, and leaves it hints if it does not. A distant replica is always a round trip's worth of
//! batches behind, and that must cause neither hints nor work that grows with their number.

use std::collections::VecDeque;
use std::sync::Arc;

use mds_dynamo::coordinator::hints::keep_hint;
use mds_dynamo::rings::Replicas;
use mds_protocol::sequence::Batch;

use super::mailbox::Scope;
use super::round::Round;

/// Batches that wait, at most. Beyond them the slow replicas get hints.
const LATE_MAX: usize = 1_024;

/// One more may wait for each such part of the round trip to the farthest replica.
const BATCH_NS_MIN: u64 = 20_000;

pub(super) struct Late(pub Round, Arc<Batch>);

impl Late {
    pub(super) fn leave_hints(self, cx: &mut Scope<'_>, acceptors: &Replicas) {
        let Late(round, batch) = self;
        let nodes = acceptors.nodes().iter().enumerate();
        // A lagging replica has kept the batch.
        let reached = round.acked.union(round.lagging.replicas);
        for (_, node) in nodes.filter(|(index, _)| !reached.contains(*index)) {
            for record in batch.writes() {
                keep_hint(cx.node.store, cx.node.stats, *node, record);
            }
        }
    }
}

#[derive(Default)]
pub(super) struct LateBatches {
    /// In the order of their requests' IDs.
    queue: VecDeque<Late>,
    bytes: usize,
}

impl LateBatches {
    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(super) fn push(&mut self, round: Round, batch: Arc<Batch>) {
        self.bytes += batch.bytes().len();
        self.queue.push_back(Late(round, batch));
    }

    pub(super) fn pop(&mut self) -> Option<Late> {
        let late = self.queue.pop_front()?;
        self.bytes -= late.1.bytes().len();
        Some(late)
    }

    /// Takes the oldest one, unless its replicas may still answer and there is room for it.
    pub(super) fn pop_expired(&mut self, cx: &Scope<'_>, acceptors: &Replicas) -> Option<Late> {
        let (Late(round, batch), count) = (self.queue.front()?, self.queue.len());
        let on_their_way = || (cx.farthest_ns(acceptors) / BATCH_NS_MIN) as usize;
        let is_expired = round.waiting.is_empty()
            || cx.now.mono_ns >= round.deadline_ns
            || count > LATE_MAX && count > LATE_MAX + on_their_way()
            || self.bytes - batch.bytes().len() > cx.config.memory.budget().link;
        is_expired.then(|| self.pop())?
    }

    /// Their rounds, the oldest first.
    pub(super) fn rounds(&self) -> impl Iterator<Item = &Round> {
        self.queue.iter().map(|it| &it.0)
    }

    /// The IDs of their requests.
    pub(super) fn ids(&self) -> Vec<u64> {
        self.rounds().map(|it| it.request.id).collect()
    }

    /// Whether the latest is still on its way to this acceptor.
    pub(super) fn awaits(&self, index: usize) -> bool {
        (self.queue.back()).is_some_and(|it| it.0.waiting.contains(index))
    }

    /// The round of the request with this ID, and its batch.
    pub(super) fn round(&mut self, id: u64) -> Option<(&mut Round, &Batch)> {
        let index = self.queue.binary_search_by_key(&id, |it| it.0.request.id);
        let Late(round, batch) = &mut self.queue[index.ok()?];
        Some((round, batch))
    }
}
