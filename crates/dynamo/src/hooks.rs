//! The calls from the store to the layers above it.
//!
//! Plain writes share their records with Paxos rounds, sequencers and blocked clients. [`Hooks`]
//! lists every place where the store has to tell or ask those. Its defaults are those of a store
//! with nothing above it: they take no request over, admit every write, and start a scan at once.
//!
//! Two hooks have to keep state, and so have no default: [`Hooks::answer`] and
//! [`Hooks::await_clock`]. [`DefaultHooks`](crate::standalone::DefaultHooks) implements them.
//!
//! A hook that gets the [`Core`] may re-enter it, so the caller must look up its operation again
//! after the call.

use bytes::Bytes;
use mds_cluster::ClusterView;
use mds_protocol::quorum::InDoubt;
use mds_storage::store::Dead;
use mds_types::{NodeId, PartitionId, Record, TopologyVersion};

use crate::Core;
use crate::api::{Now, Outcome, RequestError, Tag};
use crate::coordinator::write::{Admitted, Write, Writer};
use crate::net::exchange::{ReplicaReply, ReplicaRequest};
use crate::net::links::{LinkId, Links};
use crate::store_io::{ReadQuery, ReplyTo, Ticket};
use crate::wire::Message;

/// The layers above the store.
#[allow(unused_variables, reason = "most defaults ignore their arguments")]
pub trait Hooks {
    // ---- answers ------------------------------------------------------------------------------

    /// The request of a client has ended.
    fn answer(&mut self, tag: Tag, result: Result<Outcome, RequestError>);

    /// A write that a peer has forwarded has ended. The store itself forwards none.
    fn answer_peer(
        &mut self,
        links: &mut Links,
        link: LinkId,
        id: u64,
        result: Result<Outcome, RequestError>,
    ) {
    }

    // ---- the coordinator of a write -----------------------------------------------------------

    /// May take an admitted write over before it is stamped. Returns whether it has.
    fn intercept_write(
        &mut self,
        core: &mut Core,
        now: Now,
        write: &Write,
        admitted: &Admitted,
    ) -> bool {
        false
    }

    /// Keeps a write until the clock can issue a version, and then begins it again.
    fn await_clock(&mut self, core: &mut Core, now: Now, write: Write) -> Result<(), RequestError>;

    /// A replica has rejected a write of this key.
    fn on_write_conflict(&mut self, now: Now, key: &Bytes) {}

    /// Takes over a write that too many replicas have rejected. A Paxos round finds that it has
    /// taken effect, or proves that it never will and writes it again. Without Paxos, its client
    /// learns that the outcome is unknown.
    fn take_write(&mut self, core: &mut Core, now: Now, write: RejectedWrite) {
        if let Writer::Client(client) = write.writer {
            let error = RequestError::Undecided;
            let latency_ns = now.mono_ns.saturating_sub(client.started_ns);
            core.stats.count(client.kind, latency_ns, Some(&error));
            self.answer(client.tag, Err(error));
        }
    }

    /// A write is about to be answered.
    fn on_write_end(
        &mut self,
        now: Now,
        write: EndedWrite<'_>,
        view: &ClusterView,
        links: &mut Links,
    ) {
    }

    // ---- the coordinator of a read ------------------------------------------------------------

    /// May take over a read that the replicas cannot decide. `None` if it does not.
    fn take_read(
        &mut self,
        core: &mut Core,
        now: Now,
        read: UndecidedRead,
    ) -> Option<Result<(), RequestError>> {
        None
    }

    /// Completes the unfinished Paxos round that blocks the read repair of a key.
    fn finish_round(&mut self, core: &mut Core, now: Now, key: Bytes) {}

    /// Whether parts of a collection have expiries of their own.
    fn has_expiring_parts(&self, record: &Record) -> bool {
        false
    }

    /// Whether a record has expired so recently that a running command may still renew it.
    fn may_be_renewed(&self, core: &Core, now: Now, record: &Record) -> bool {
        false
    }

    /// Calls [`Core::on_renewals_ended`] with `id` when the commands that run on a key have ended.
    /// It is needed only if [`Hooks::may_be_renewed`] can return true.
    fn await_commands(&mut self, core: &mut Core, now: Now, id: u64, key: Bytes, deadline_ns: u64) {
    }

    /// A read or the scrub has found an expired key. Returns whether the hook will delete it.
    fn on_expired(&mut self, key: &Bytes) -> bool {
        false
    }

    /// The scrub has found an expired key that is still stored.
    fn on_uncollected(&mut self, expired: &Dead) {}

    // ---- the replica --------------------------------------------------------------------------

    /// Whether the replica may store a plain write of a key, or take part in a Paxos round on it.
    fn admits_write(&mut self, key: &[u8]) -> bool {
        true
    }

    /// The replica is about to serve a request.
    fn on_request(&mut self, core: &mut Core, now: Now, from: ReplyTo, request: &ReplicaRequest) {}

    /// The replica has refused a request, which the other replicas may serve.
    fn on_refusal(&mut self, from: ReplyTo, request: &ReplicaRequest) {}

    /// Passes a scan or a count on to the store, once that holds all committed writes.
    fn scan(&mut self, core: &mut Core, now: Now, ticket: Ticket, query: ReadQuery) {
        core.store.ask(ticket, query);
    }

    /// Whether the replica has lost promises for a partition, out of `count` partitions.
    fn has_forgotten_acceptor(&self, partition: PartitionId, count: u16) -> bool {
        false
    }

    // ---- the node -----------------------------------------------------------------------------

    /// A replica has answered a request with a [foreign id](crate::coordinator::FOREIGN_ID_BIT).
    fn on_reply(&mut self, core: &mut Core, now: Now, from: NodeId, id: u64, reply: ReplicaReply) {}

    /// A message that is not for the store has arrived on an accepted link.
    fn on_peer_request(&mut self, core: &mut Core, now: Now, link: LinkId, message: Message) {}

    /// A pong, or a message that is not for the store, has arrived on a dialled link.
    fn on_peer_reply(
        &mut self,
        core: &mut Core,
        now: Now,
        link: LinkId,
        peer: NodeId,
        message: Message,
    ) {
    }

    /// A peer is unreachable.
    fn on_peer_lost(&mut self, core: &mut Core, now: Now, peer: NodeId) {}

    /// Whether all operations that began under older versions of the rings have ended.
    fn has_drained(&self, version: TopologyVersion) -> bool {
        true
    }

    /// Ends all operations in flight, because the node shuts down.
    fn abandon(&mut self, core: &mut Core, now: Now, error: &RequestError) {}
}

/// A write for [`Hooks::take_write`].
pub struct RejectedWrite {
    /// Who waits for the answer.
    pub writer: Writer,
    /// What was sent.
    pub record: Record,
    /// Its version, and the replicas that have certainly never stored it.
    pub attempt: InDoubt,
    /// The version of the rings that it was sent by.
    pub ring: TopologyVersion,
    /// The request's own W.
    pub asked_w: Option<u8>,
    /// Whether its W is `local`.
    pub is_local: bool,
    /// When it times out, monotonic nanoseconds.
    pub deadline_ns: u64,
}

/// A write for [`Hooks::on_write_end`].
pub struct EndedWrite<'a> {
    /// What was sent. Some replicas may have it even if the write has failed.
    pub record: &'a Record,
    /// Its request, if that came from a client of this node.
    pub tag: Option<Tag>,
    /// It has met its quorum, and is no retry.
    pub is_first_success: bool,
}

/// A read for [`Hooks::take_read`].
pub struct UndecidedRead {
    /// The key.
    pub key: Bytes,
    /// Routes the answer to its front-end.
    pub tag: Tag,
    /// When it began.
    pub started: Now,
    /// When it times out, monotonic nanoseconds.
    pub deadline_ns: u64,
}
