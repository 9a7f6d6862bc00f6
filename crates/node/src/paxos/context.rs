//! The boundary of the proposer: what it may use of the node, and what it returns.
//!
//! The proposer reads the rings and the cluster view, draws ballots from the clock, and sends
//! messages to acceptors. It never calls the rest of the core. Replies and committed changes leave
//! as [`Output`] values, so no client of the proposer can re-enter it in the middle of a round.

use std::collections::VecDeque;

use bytes::Bytes;
use mds_cluster::ClusterView;
use mds_dynamo::clock::Timekeeping;
use mds_dynamo::net::exchange::ReplicaRequest;
use mds_dynamo::net::links::Links;
use mds_dynamo::observe::ability::{Abilities, Ranking};
use mds_dynamo::replica::outbox::Outbox;
use mds_dynamo::replica::space::Disks;
use mds_dynamo::rings::{Replicas, RingMap};
use mds_protocol::quorum::{Needs, ReplicaSet};
use mds_storage::store::Ledger;
use mds_types::slot::partition_of;
use mds_types::{Epoch, Hlc, HlcClock, HlcError, NodeId, PartitionId, Record, Version};

use super::evaluate::{Events, Program, Published};
use super::{Caller, Completion, Operation, Submission};
use crate::api::{Now, RequestError, Tag};
use crate::keyspace::{BlockedClients, PubSub};
use crate::{CoreConfig, CoreStats};

/// A result or a request of the proposer. The core handles them in order after each call.
pub(crate) enum Output {
    /// A submission from this node has ended.
    Reply(Caller, Completion),
    /// A round has committed this record, which may concern blocked clients.
    Changed(Record),
    /// A round has committed this key, for the one request of this node that is given.
    Committed(Bytes, Option<Tag>),
    /// This node holds the blocked client until one of its keys changes.
    Block(Submission),
    /// A blocked client should run its command again.
    Unblock(Caller),
    /// This node coordinates the plain write, without a round.
    Write(Submission),
    /// The replicas disagree about expired keys of this partition, so the keys were not deleted.
    ExpiryDisputed(PartitionId),
    /// A key of this database needs a round, and only its sequencer may write it.
    Sequenced(u8),
    /// An acceptor has closed this epoch.
    EpochClosed(NodeId, Epoch),
}

/// The parts of the core that the proposer borrows for one event.
pub(crate) struct Context<'a> {
    pub now: Now,
    pub view: &'a ClusterView,
    pub rings: &'a RingMap,
    /// `None` until the store is open.
    pub ledger: Option<&'a Ledger>,
    pub config: &'a CoreConfig,
    pub layers: &'a crate::LayerConfig,
    pub disks: &'a Disks,
    pub abilities: &'a Abilities,
    /// Whether this node serves as a replica.
    pub is_serving: bool,
    /// The keyspace events that commands emit.
    pub events: Events,
    /// Whether [`Output::Committed`] is wanted.
    pub reports_commits: bool,
    pub blocked: &'a mut BlockedClients,
    pub time: &'a mut Timekeeping,
    pub clock: &'a mut HlcClock,
    pub links: &'a mut Links,
    pub pubsub: &'a mut PubSub,
    pub store: &'a mut Outbox,
    /// Requests for this node's own replica.
    pub local_requests: &'a mut VecDeque<(u64, ReplicaRequest)>,
    /// Operations in flight outside the proposer. Both count against one limit.
    pub other_operations: usize,
    /// Bytes in flight on the whole node.
    pub pending_bytes: &'a mut usize,
    pub stats: &'a mut CoreStats,
}

impl Context<'_> {
    /// Publishes the messages and keyspace events of committed commands. This has to precede their
    /// replies, so that what their clients publish next follows them. `takeovers` is the count in
    /// the publish clock from before their result was proposed.
    pub(crate) fn publish(&mut self, messages: Vec<Published>, takeovers: u64) {
        for message in messages {
            let node = (self.now.mono_ns, self.view);
            let message = crate::codec::publish_of(message);
            (self.pubsub).publish(node, self.links, message, Some(takeovers));
        }
    }

    /// A write may have been committed by a node that failed before it could publish for it.
    pub(crate) fn note_recovered_write(&mut self, program: Option<&Program>) {
        if self.events.is_any() || program.is_some_and(Program::may_publish) {
            let node = (self.now.mono_ns, self.view);
            self.pubsub.note_loss(node, self.links);
        }
    }

    /// Whether a replica can be asked now.
    pub(crate) fn is_usable(&self, node: NodeId) -> bool {
        match node == self.view.me {
            true => self.is_serving,
            false => self.links.is_usable(node),
        }
    }

    /// Those of these replicas that can be asked now.
    pub(super) fn usable(&self, replicas: &Replicas) -> ReplicaSet {
        let nodes = replicas.nodes().iter().enumerate();
        let usable = nodes.filter(|(_, node)| self.is_usable(**node));
        usable.map(|(index, _)| index).collect()
    }

    pub(crate) fn ranking(&self) -> Ranking<'_> {
        Ranking {
            view: self.view,
            links: self.links,
            disks: self.disks,
            abilities: self.abilities,
            is_serving: self.is_serving,
        }
    }

    /// The deadline of a submission. While it may wait for slow disks, that is one timeout ahead.
    pub(super) fn deadline_of(&self, submission: &Submission) -> u64 {
        let deadline_ns = submission.deadline_ns;
        let (Some(key), false) = (
            submission.keys.first(),
            matches!(submission.operation, Operation::Block(_)),
        ) else {
            return deadline_ns;
        };
        let (tag, acceptors) = (submission.caller.tag(), || self.acceptors(key));
        let latest_ns = deadline_ns + self.ranking().request_grace_ns(tag, acceptors);
        (self.now.mono_ns + self.config.timeout_ns(None)).clamp(deadline_ns, latest_ns)
    }

    /// Whether the deadline of a submission is still ahead.
    pub(super) fn is_in_time(&self, submission: &Submission) -> bool {
        self.deadline_of(submission) > self.now.mono_ns
    }

    pub(crate) fn partition_of(&self, key: &[u8]) -> PartitionId {
        partition_of(key, self.rings.partition_count())
    }

    /// The replicas of a key in every ring that is written to.
    pub(crate) fn acceptors(&self, key: &[u8]) -> Replicas {
        self.rings.write_replicas(self.partition_of(key))
    }

    /// The replicas that may be the distinguished proposer of a key, in order of preference.
    pub(crate) fn proposers(&self, key: &[u8]) -> Replicas {
        let reads = self.rings.stage().reads();
        self.rings.replicas(self.partition_of(key), reads)
    }

    /// A new ballot above `above`, and its epoch. `None` while the clock's mark is not durable.
    pub(crate) fn new_ballot(
        &mut self,
        above: Hlc,
    ) -> Result<Option<(Version, Epoch)>, RequestError> {
        // A node that has been alone since its start may have a wrong clock. Its ballot could not
        // succeed, but the other members would later follow its timestamp.
        let of = self.rings.config().replicas;
        let is_alone = !self.time.knows_other_clocks() && self.links.usable().next().is_none();
        if of > 1 && is_alone && !self.rings.is_last_survivor(self.view.me) {
            let (needed, got) = (of / 2 + 1, 1);
            return Err(RequestError::Unavailable { needed, got, of });
        }
        let (now, mark) = (self.now, &mut self.store.batch.mark);
        let drawn = self
            .time
            .draw_stamp(now, above, self.clock, self.view, self.links, mark);
        drawn.inspect_err(|_| self.stats.clock_skew_refusals += 1)
    }

    /// Advances the clock to a timestamp of another node, unless that is too far in the future.
    pub(crate) fn observe(&mut self, stamp: Hlc) -> Result<(), HlcError> {
        self.clock.observe(self.time.stamping_us(self.now), stamp)
    }

    /// Refuses a result whose quorum is met only with replicas that have no space for it.
    pub(crate) fn check_space(
        &self,
        replicas: &Replicas,
        needs: impl FnOnce() -> Needs,
        adds_data: bool,
    ) -> Result<(), RequestError> {
        let is_usable = |node| self.is_usable(node);
        self.disks.check(replicas, is_usable, needs, adds_data)
    }

    /// Whether so many more bytes may be in flight.
    pub(crate) fn has_room_for(&self, bytes: usize) -> bool {
        *self.pending_bytes + bytes <= self.config.pending_bytes_max
    }

    /// These bytes are no longer in flight.
    pub(crate) fn release(&mut self, bytes: usize) {
        *self.pending_bytes = self.pending_bytes.saturating_sub(bytes);
    }

    /// Sends a request to all acceptors. Returns those that it was certainly not sent to.
    pub(super) fn broadcast(
        &mut self,
        id: u64,
        acceptors: &Replicas,
        request: ReplicaRequest,
    ) -> ReplicaSet {
        let topology = self.rings.version();
        let (mut unsent, mut message, mut is_local) = (ReplicaSet::EMPTY, None, false);
        for (index, &node) in acceptors.nodes().iter().enumerate() {
            let is_sent = if !self.is_usable(node) {
                false
            } else if node == self.view.me {
                is_local = true;
                true
            } else {
                let message =
                    message.get_or_insert_with(|| request.to_wire(id, topology, 0, false));
                self.links.send(node, message).is_ok()
            };
            if !is_sent {
                unsent = unsent.union(ReplicaSet::from_iter([index]));
            }
        }
        if is_local {
            self.local_requests.push_back((id, request));
        }
        unsent
    }
}
