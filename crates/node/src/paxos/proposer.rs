//! The state of the proposer, and the events that drive it.
//!
//! Each event finds its round once. The round is then out of the table, and is passed on as `&mut`.

use bytes::Bytes;
use mds_dynamo::net::exchange::ReplicaReply;
use mds_dynamo::net::links::Links;
use mds_dynamo::observe::ability::RECHECK_NS;
use mds_types::{NodeId, Record, TopologyVersion, Version};

use super::affinity::Affinity;
use super::background::Backdating;
use super::cleanup::Cleanup;
use super::contention::Contention;
use super::evaluate::Evaluator;
use super::fast_path::RecentResults;
use super::queue::Queue;
use super::round::{Phase, Round};
use super::shortcut::UsedElsewhere;
use super::submission::Queued;
use super::table::{Entry, Table};
use super::{Context, Operation, Output};
use crate::api::{Now, RequestError};
use crate::memory::Memory;

/// The Paxos proposer of a node.
pub(crate) struct Proposer {
    pub(super) table: Table,
    pub(super) queue: Queue<Queued>,
    pub(super) recent: RecentResults,
    pub(super) affinity: Affinity,
    pub(super) backdating: Backdating,
    pub(super) used_elsewhere: UsedElsewhere,
    pub(crate) contention: Contention,
    pub(crate) cleanup: Cleanup,
    pub(crate) evaluator: Evaluator,
    /// The core takes these after each call.
    pub(crate) outputs: Vec<Output>,
}

impl Proposer {
    pub(crate) fn new(memory: &Memory) -> Proposer {
        Proposer {
            table: Table::default(),
            queue: Queue::default(),
            recent: RecentResults::new(memory.budget().recent_results),
            affinity: Affinity::default(),
            backdating: Backdating::default(),
            used_elsewhere: UsedElsewhere::default(),
            contention: Contention::default(),
            cleanup: Cleanup::default(),
            evaluator: Evaluator::new(memory),
            outputs: Vec::new(),
        }
    }

    /// Rounds and forwarded requests in flight.
    pub(crate) fn len(&self) -> usize {
        self.table.len()
    }

    /// Operations that a graceful shutdown waits for, queued commands included.
    pub(crate) fn unanswered(&self) -> usize {
        let is_unanswered = |entry: &&Entry| match entry {
            Entry::Round(round) => round.as_ref().is_some_and(|round| !round.is_committed()),
            Entry::Forwarded(it) => !matches!(it.submission.operation, Operation::Block(_)),
        };
        self.table.values().filter(is_unanswered).count() + self.queue.waiting()
    }

    /// Whether all rounds that began under older versions of the rings have ended.
    pub(crate) fn has_drained(&self, version: TopologyVersion) -> bool {
        self.table.values().all(|entry| match entry {
            Entry::Round(Some(round)) => round.ring >= version || round.is_like_answered_write(),
            Entry::Round(None) | Entry::Forwarded(_) => true,
        })
    }

    /// When [`Proposer::on_timer`] is due.
    pub(crate) fn next_deadline_ns(&mut self) -> Option<u64> {
        self.table.next_ns()
    }

    /// Passes an event to the round with this id, if it is still in flight.
    pub(super) fn with_round(&mut self, id: u64, event: impl FnOnce(&mut Proposer, &mut Round)) {
        if let Some(Entry::Round(slot)) = self.table.get_mut(id)
            && let Some(mut round) = slot.take()
        {
            event(self, &mut round);
            self.put_back(round);
        }
    }

    /// Returns a round to the table, or removes its entry if it has ended.
    pub(super) fn put_back(&mut self, round: Box<Round>) {
        if let Phase::Ended = round.phase {
            self.table.remove(round.id);
        } else {
            self.table.put_back(round);
        }
    }

    /// An acceptor has answered.
    pub(crate) fn on_reply(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        id: u64,
        reply: ReplicaReply,
    ) {
        self.with_round(id, |this, round| match reply {
            ReplicaReply::Promise(promise) => this.on_promise(cx, round, from, promise),
            ReplicaReply::Put(_) | ReplicaReply::Preempted(..) | ReplicaReply::Newer(..) => {
                this.on_accept_reply(cx, round, from, &reply);
            }
            ReplicaReply::Get(_, reading) if from == cx.view.me => {
                this.on_page_read(cx, round, reading.record);
            }
            ReplicaReply::Get(..) | ReplicaReply::Page(..) | ReplicaReply::Count(..) => {}
        });
    }

    /// Handles the wake-ups and deadlines that are due.
    pub(crate) fn on_timer(&mut self, cx: &mut Context<'_>) {
        while let Some(id) = self.table.wakeups.pop_due(cx.now.mono_ns) {
            self.with_round(id, |this, round| this.on_wakeup(cx, round));
        }
        while let Some(id) = self.table.deadlines.pop_due(cx.now.mono_ns) {
            if self.is_in_grace(cx, id) {
                self.table.deadlines.insert(cx.now.mono_ns + RECHECK_NS, id);
                continue;
            }
            self.give_up_forwarded(cx, id);
            self.with_round(id, |this, round| this.on_deadline(cx, round));
        }
    }

    /// A peer is unreachable: nothing waits for it any longer.
    pub(crate) fn on_peer_lost(&mut self, cx: &mut Context<'_>, peer: NodeId) {
        for id in self.table.ids() {
            match self.take_forwarded(cx, id, Some(peer)) {
                Some(forwarded) => self.take_over(cx, *forwarded),
                None => self.with_round(id, |this, round| this.on_node_lost(cx, round, peer)),
            }
        }
    }

    /// Ends all operations in flight, because the node shuts down.
    pub(crate) fn abandon(&mut self, cx: &mut Context<'_>, error: &RequestError) {
        for id in self.table.ids() {
            self.give_up_forwarded(cx, id);
            self.with_round(id, |this, round| match round.is_committed() {
                true => round.end_with_hints(cx),
                false => this.finish(cx, round, Err(error.clone())),
            });
        }
    }

    /// Makes room by ending the oldest round that only waits for slow acceptors of a committed key.
    /// They get hints instead. False if there is no such round.
    pub(crate) fn end_oldest_committed(&mut self, cx: &mut Context<'_>) -> bool {
        let Some(id) = self.table.committed.pop() else {
            return false;
        };
        if let Some(Entry::Round(Some(round))) = self.table.get_mut(id)
            && round.is_like_answered_write()
        {
            round.end_with_hints(cx);
            self.table.remove(id);
        }
        true
    }

    // ---- what this node's own acceptor sees ---------------------------------------------------

    /// A prepare has arrived, from this proposer or another.
    pub(crate) fn observe_prepare(
        &mut self,
        (now, links): (Now, &Links),
        keys: &[Bytes],
        ballot: Version,
        me: NodeId,
    ) {
        self.cleanup.note_round(now, keys);
        self.contention.note_prepare((now, links), keys, ballot);
        self.observe_proposer((now, links), ballot.node, keys);
        if ballot.node != me || keys.len() > 1 {
            keys.iter().for_each(|key| self.affinity.shared.insert(key));
        }
        self.note_keys_used_together(now, keys, ballot.node == me);
    }

    /// An accept of another proposer has arrived with this record.
    pub(crate) fn observe_foreign_accept(&mut self, record: &Record) {
        self.recent.forget(&record.key);
        self.affinity.shared.insert(&record.key);
        self.cleanup.note_overwritten(&record.key);
    }

    /// A key may have been written without this proposer, so its last result is not the newest.
    pub(crate) fn observe_write(&mut self, key: &[u8]) {
        self.recent.forget(key);
    }
}
