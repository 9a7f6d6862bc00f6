//! One quorum for all reads of a turn. This is an optimisation of [`read`](super::read).
//!
//! Nearly every read is answered by this node's replica and confirmed by one peer. So the
//! coordinator checks once in a turn that these two are a quorum, and the reads share one frame to
//! that peer. They need no tally of their own.
//!
//! **Invariants**
//!
//! 1. A shared read ends only if all of its quorum has the same record, and that is decided.
//! 2. On any other event it [becomes an ordinary read](Core::unshare_read) first. It keeps its id,
//!    its requests and its answers, so that costs no round trip.
//! 3. The ring is stable, and does not change while a read is shared.

use bytes::Bytes;
use mds_protocol::sequence::is_flushed;
use mds_types::{Hlc, NodeId, Record, RingStage, planted};

use super::read::has_expiry;
use super::{OpKind, Pending};
use crate::api::{Now, RequestOptions, Tag};
use crate::memory::SMALL_BYTES;
use crate::net::exchange::{Reading, ReplicaRequest};
use crate::{Core, Hooks};

/// The replicas that were found fit in this turn: this node's own, and this peer's if R is 2.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct SharedQuorum(Option<NodeId>);

/// A read that uses the shared quorum.
pub(crate) struct SharedRead {
    pub key: Bytes,
    pub tag: Tag,
    pub started: Now,
    pub deadline_ns: u64,
    /// The other replica of the quorum, with its index among those of the key.
    pub peer: Option<(usize, NodeId)>,
    /// The answer of this node's replica.
    pub own: Option<Reading>,
}

impl Core {
    /// Begins a read in the shared quorum.
    ///
    /// # Errors
    /// Its key, if it needs a quorum of its own.
    pub(super) fn begin_shared_read(
        &mut self,
        now: Now,
        (key, options): (Bytes, &RequestOptions),
        (tag, deadline_ns): (Tag, u64),
    ) -> Result<(), Bytes> {
        let me = self.view.me;
        let nodes = self.rings.current().replicas(self.partition_of(&key));
        // Of the nearest peers, every node asks the next one by id, so its reads go to few peers
        // and the load is even.
        let others = nodes.iter().copied().enumerate().filter(|it| it.1 != me);
        let peer = others.min_by_key(|(_, node)| (self.distance(*node), node.0.wrapping_sub(me.0)));
        let peer = peer.filter(|_| self.rings.config().read_quorum > 1);
        let quorum = SharedQuorum(peer.map(|(_, node)| node));
        if options.read_quorum.or(options.write_quorum).is_some()
            || !nodes.contains(&me)
            || self.shared_quorum != Some(quorum) && !self.may_share(now, quorum)
        {
            return Err(key);
        }
        self.shared_quorum = Some(quorum);
        let request = ReplicaRequest::get(key.clone());
        let id = self.pending.insert(Pending::SharedRead(SharedRead {
            key,
            tag,
            started: now,
            deadline_ns,
            peer,
            own: None,
        }));
        self.local_requests.push_back((id, request));
        (self.conditional_reads).extend(peer.map(|(index, _)| (id, index)));
        let due_ns = self.hedge_at_ns(now, quorum.0.into_iter()).min(deadline_ns);
        self.hedging.due.insert(due_ns, id);
        Ok(())
    }

    fn may_share(&mut self, now: Now, SharedQuorum(peer): SharedQuorum) -> bool {
        let (config, mut nodes) = (self.rings.config(), peer.into_iter().chain([self.view.me]));
        config.read_quorum == 1 + u8::from(peer.is_some())
            && config.regions.is_empty()
            // Otherwise a client's version token would raise R.
            && config.read_quorum + config.write_quorum > config.replicas
            && self.rings.stage() == RingStage::Stable
            && self.rings.rings().lost.is_none()
            && nodes.all(|node| self.is_usable(node) && self.is_prompt(node))
            && !self.traces.are_wanted(now)
 && !planted!(ReadQuorumShort)
    }

    /// Takes the answer of this node's replica. Returns it unless a shared read can use it.
    pub(crate) fn on_own_reading(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        id: u64,
        reading: Reading,
    ) -> Option<Reading> {
        let Some(Pending::SharedRead(read)) = self.pending.get_mut(id) else {
            return Some(reading);
        };
        let is_usual = |record: &Record| {
            let time_us = self.time.stamping_us(now);
            self.clock.observe(time_us, record.version.hlc).is_ok()
                && record.encoded_len() <= SMALL_BYTES
        };
        if reading.is_tied || reading.is_pending || !reading.record.as_ref().is_none_or(is_usual) {
            return Some(reading);
        }
        (self.config.memory).note(reading.record.as_ref().map_or(0, Record::encoded_len));
        read.own = Some(reading);
        if read.peer.is_none() && !self.end_shared_read(hooks, now, id, None, Hlc(0)) {
            self.settle_read(hooks, now, id);
        }
        None
    }

    /// Ends a shared read whose record `peer` has confirmed. False if it is an ordinary read now.
    pub(super) fn end_shared_read(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        id: u64,
        peer: Option<NodeId>,
        flushed: Hlc,
    ) -> bool {
        let Some(Pending::SharedRead(read)) = self.pending.get(id) else {
            return false;
        };
        let is_final = |own: &Reading| {
            !own.record.as_ref().is_some_and(|record| {
                is_flushed(record, flushed.max(own.flushed))
                    || has_expiry(hooks, record) && hooks.may_be_renewed(self, now, record)
            })
        };
        if read.peer.map(|it| it.1) != peer || !read.own.as_ref().is_some_and(is_final) {
            self.unshare_read(id);
            return false;
        }
        if let Some(Pending::SharedRead(read)) = self.pending.get_mut(id) {
            let (started, tag) = (read.started, read.tag);
            let record = read.own.take().and_then(|own| own.record);
            self.pending.discard(id);
            if let Some(peer) = peer {
                self.hedging.note_latency(started, now, self.distance(peer));
            }
            let result = self.show(hooks, (started, now), now, record.as_ref());
            self.finish(hooks, now, started.mono_ns, OpKind::Get, tag, result);
        }
        true
    }

    /// Gives all shared reads a quorum of their own, because the replicas or the ring change.
    pub(crate) fn unshare_reads(&mut self) {
        self.shared_quorum = None;
        for id in self.pending.ids() {
            self.unshare_read(id);
        }
    }
}
