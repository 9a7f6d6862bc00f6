//! Plain reads and writes that travel in [batches](crate::wire::Batch), and conditional reads.
//!
//! The coordinator of a read asks its own replica first, and the other replicas at the end of the
//! turn. It sends them the fingerprint of the record that it has found by then. A replica that has
//! the same record says so, without the value. Any other replica sends its record, so a
//! disagreement costs no further round trip.
//!
//! **Invariant**: the answer "same" counts exactly as if the replica had sent that record.

use std::borrow::Cow;

use mds_types::{TopologyVersion, planted};

use super::exchange::{Reading, ReplicaReply, ReplicaRequest};
use super::links::{Direction, LinkId};
use crate::api::{MachineTime, Now};
use crate::coordinator::Pending;
use crate::coordinator::shared_quorum::SharedRead;
use crate::store_io::{ReadAnswer, ReadQuery, ReplyTo, Ticket};
use crate::wire::{Batch, Entry, Fingerprint, Purpose, Status, WireError};
use crate::{Core, Hooks};

impl Core {
    /// Whether the messages of an operation go into batches. A traced one needs their long form.
    pub(crate) fn is_batched(&self, id: u64) -> bool {
        !self.traces.has(id)
    }

    /// Sends the reads that have waited for this node's own replica.
    pub fn send_conditional_reads(&mut self, hooks: &mut dyn Hooks, now: MachineTime) {
        self.shared_quorum = None;
        self.large_digests.expire(now.mono_ns);
        if self.conditional_reads.is_empty() {
            return;
        }
        let now = self.time.corrected(now);
        let held_bytes_max = self.config.memory.budget().digested;
        let mut waiting = std::mem::take(&mut self.conditional_reads);
        for (id, index) in waiting.drain(..) {
            if matches!(self.pending.get(id), Some(Pending::SharedRead(it)) if it.own.is_none()) {
                // This node's replica has to read its disk.
                self.unshare_read(id);
            }
            let (node, (key, record)) = match self.pending.get_mut(id) {
                Some(Pending::Read(op)) => (op.replicas.nodes()[index], op.offer()),
                Some(Pending::SharedRead(SharedRead {
                    key,
                    peer: Some((_, node)),
                    own: Some(own),
                    ..
                })) => (*node, (&*key, own.record.as_ref())),
                _ => continue,
            };
            let known = Fingerprint::of(record, |record| {
                self.large_digests.of(record, held_bytes_max)
            });
            let entry = Entry::Read(Cow::Borrowed(key), known);
            let sent = self
                .links
                .send_entry(node, self.rings.version(), id, &entry);
            if sent.is_err() {
                self.unshare_read(id);
                self.on_read_failed(hooks, now, id, index);
            }
        }
        if self.conditional_reads.is_empty() {
            self.conditional_reads = waiting;
        }
    }

    /// Answers a conditional read with "same" if that is right. Returns whether it has.
    pub(crate) fn confirm(
        &mut self,
        ticket: Ticket,
        query: &ReadQuery,
        answer: Option<&ReadAnswer>,
    ) -> bool {
        let (
            ReplyTo::Link(link),
            ReadQuery::Get {
                known: Some(known), ..
            },
            Some(&ReadAnswer::Record {
                ref record,
                settled,
                is_tied: false,
                is_pending: false,
                flushed,
            }),
        ) = (ticket.reply_to, query, answer)
        else {
            return false;
        };
        let held_bytes_max = self.config.memory.budget().digested;
        let is_same = known.matches(record.as_ref(), |record| {
            self.large_digests.of(record, held_bytes_max)
        });
        if !is_same && !planted!(AnyRecordConfirmed) {
            return false;
        }
        if let Some(record) = record {
            self.time.note_stored(record.version.hlc);
        }
        let same = Entry::Same { settled, flushed };
        self.links.reply_entry(link, ticket.id, &same);
        true
    }

    /// Takes a peer's batch. An entry that belongs on a link of the other direction is ignored.
    pub(crate) fn on_batch(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        link: LinkId,
        batch: Batch,
    ) -> Result<(), WireError> {
        let Some((peer, direction)) = self.links.peer(link) else {
            return Ok(());
        };
        let (reply_to, version) = (ReplyTo::Link(link), TopologyVersion(batch.topology));
        for entry in batch.into_entries() {
            let (id, entry) = entry?;
            match (direction, entry) {
                (Direction::Accepted, Entry::Write(record)) => {
                    let (record, purpose) = (record.into_owned(), Purpose::Write);
                    let request = ReplicaRequest::Put { record, purpose };
                    self.serve(hooks, now, reply_to, id, version, request);
                }
                (Direction::Accepted, Entry::Read(key, known)) => {
                    let (key, known) = (key.into_owned(), Some(known));
                    let request = ReplicaRequest::Get { key, known };
                    self.serve(hooks, now, reply_to, id, version, request);
                }
                (Direction::Dialled, Entry::Written) => {
                    self.on_reply(hooks, now, peer, id, ReplicaReply::Put(Status::Ok));
                }
                (Direction::Dialled, Entry::Same { settled, flushed }) => {
                    let reading = Reading {
                        settled,
                        flushed,
                        ..Reading::default()
                    };
                    self.on_same_reply(hooks, now, id, peer, reading);
                }
                _ => {}
            }
        }
        Ok(())
    }
}
