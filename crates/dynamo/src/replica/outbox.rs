//! What goes to this node's own store at the end of the turn, and how much it has still to answer.
//!
//! All parts of the node reach the store through this queue. Merges and hints are
//! counted from the moment in which they are written down until the store has answered, because
//! the bounds on them ([`STORE_BACKLOG_MAX`], [`HINT_BACKLOG_BYTES_MAX`]) are bounds on memory,
//! wherever it lies.
//!
//! [`HINT_BACKLOG_BYTES_MAX`]: crate::coordinator::hints::HINT_BACKLOG_BYTES_MAX

use bytes::Bytes;
use mds_storage::store::{Prepare, Purpose};
use mds_types::{Epoch, NodeId, Record, Version};

use crate::memory::Budget;
use crate::store_io::{
    EndedRound, LedgerOrder, ReadQuery, SequenceOp, StoreBatch, StoreDone, Ticket,
};

/// Merges handed to the store and not answered yet, at most; further ones are refused.
pub const STORE_BACKLOG_MAX: usize = 64 * 1024;

/// Work for the store, and its backlog.
#[derive(Debug, Default)]
pub struct Outbox {
    /// Work for the owner of the store.
    pub batch: StoreBatch,
    /// Questions for its readers.
    pub reads: Vec<(Ticket, ReadQuery)>,
    merges_unanswered: usize,
    merge_bytes_unanswered: usize,
    hint_bytes_unanswered: usize,
    merge_bytes_max: usize,
    hint_bytes_max: usize,
    latest_epoch: Epoch,
}

impl Outbox {
    pub(crate) fn new(budget: &Budget) -> Outbox {
        Outbox {
            merge_bytes_max: budget.store_queue,
            hint_bytes_max: budget.hint_queue,
            ..Outbox::default()
        }
    }

    /// Whether a hint of this size may wait for the store. A single one always may.
    pub(crate) fn has_room_for_hint(&self, bytes: usize) -> bool {
        self.hint_bytes_unanswered == 0 || self.hint_bytes_unanswered + bytes <= self.hint_bytes_max
    }

    /// Queues a record for the store. The ticket routes the result.
    pub(crate) fn merge(&mut self, ticket: Ticket, purpose: Purpose, record: Record) {
        self.merges_unanswered += 1;
        self.merge_bytes_unanswered += ticket.bytes;
        self.latest_epoch = self.latest_epoch.max(record.epoch);
        self.batch.push(ticket, purpose, record);
    }

    /// Has a Paxos prepare answered; the ticket says who hears what.
    pub(crate) fn prepare(&mut self, ticket: Ticket, ask: Prepare) {
        self.merges_unanswered += 1;
        self.latest_epoch = self.latest_epoch.max(ask.epoch);
        self.batch.asks.push((ticket, ask));
    }

    /// Has the result of a round on several keys merged atomically.
    pub(crate) fn merge_joint(
        &mut self,
        ticket: Ticket,
        ask: Prepare,
        records: Vec<(Purpose, Record)>,
    ) {
        self.merges_unanswered += 1;
        self.merge_bytes_unanswered += ticket.bytes;
        self.latest_epoch = self.latest_epoch.max(ask.epoch);
        self.batch.joints.push((ticket, ask, records));
    }

    /// Has the acceptor of a database take a step.
    pub fn sequence(&mut self, op: SequenceOp) {
        self.merges_unanswered += 1;
        self.merge_bytes_unanswered += op.ticket.bytes;
        if let Some(batch) = op.step.batch() {
            self.latest_epoch = self.latest_epoch.max(batch.header().epoch);
        }
        self.batch.sequences.push(op);
    }

    /// A round needs its promises no more.
    pub(crate) fn end_round(&mut self, keys: Vec<Bytes>, ballot: Version, is_decided: bool) {
        let ended = EndedRound {
            keys,
            ballot,
            is_decided,
        };
        match self.batch.asks.is_empty() && self.batch.joints.is_empty() {
            true => self.batch.ended.push(ended),
            false => self.batch.ended_since.push(ended),
        }
    }

    /// Has a write kept for a replica that missed it.
    pub(crate) fn keep_hint(&mut self, target: NodeId, record: Record) {
        self.hint_bytes_unanswered += record.encoded_len();
        self.batch.hints.push((target, record));
    }

    /// Puts a question to the store's readers.
    pub fn ask(&mut self, ticket: Ticket, query: ReadQuery) {
        self.reads.push((ticket, query));
    }

    /// Has the store promise something about epochs or partitions.
    pub(crate) fn order(&mut self, order: LedgerOrder) {
        self.batch.orders.push(order);
    }

    /// The store has carried out a batch.
    pub(crate) fn on_done(&mut self, done: &StoreDone) {
        let tickets = done.merges.iter().map(|(ticket, _)| ticket);
        let tickets = tickets.chain(done.sequenced.iter().map(|it| &it.op.ticket));
        let bytes: usize = tickets.map(|ticket| ticket.bytes).sum();
        let answered = done.merges.len() + done.asked.len() + done.sequenced.len();
        self.merges_unanswered = self.merges_unanswered.saturating_sub(answered);
        self.merge_bytes_unanswered = self.merge_bytes_unanswered.saturating_sub(bytes);
        self.hint_bytes_unanswered = self
            .hint_bytes_unanswered
            .saturating_sub(done.hint_bytes_taken);
    }

    /// Whether the store has so much to do that further merges are refused.
    pub fn is_full(&self) -> bool {
        self.merges_unanswered >= STORE_BACKLOG_MAX
            || self.merge_bytes_unanswered >= self.merge_bytes_max
    }

    /// The latest epoch of all that was handed to the store. A coordinator may know a later epoch
    /// than this node.
    pub(crate) fn latest_epoch(&self) -> Epoch {
        self.latest_epoch
    }

    /// Merges that are not answered yet.
    pub fn merges_unanswered(&self) -> usize {
        self.merges_unanswered
    }

    /// Bytes of records among them.
    pub fn merge_bytes_unanswered(&self) -> usize {
        self.merge_bytes_unanswered
    }

    /// Bytes of hints that the store has not taken yet.
    pub(crate) fn hint_bytes_unanswered(&self) -> usize {
        self.hint_bytes_unanswered
    }

    /// Whether nothing is asked of the store, nor under way there that a request waits for.
    pub(crate) fn is_at_rest(&self) -> bool {
        self.batch.is_empty() && self.merges_unanswered == 0
    }
}
