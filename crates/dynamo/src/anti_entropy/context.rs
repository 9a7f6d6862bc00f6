//! The parts of the core that anti-entropy may use.
//!
//! It reads the time, the rings and the cluster view, and talks to peers and to this node's store.
//! It cannot reach the requests of clients, the hints or the clock.

use mds_cluster::ClusterView;
use mds_storage::space::DiskSpace;
use mds_storage::store::{Dead, Prepare, Purpose};
use mds_types::{Epoch, HlcClock, NodeId, PartitionId, Record, Ring, RingStage, RingUse, planted};

use super::{AntiEntropy, copy_target, is_moving};
use crate::api::Now;
use crate::config::CoreConfig;
use crate::coordinator::Pending;
use crate::net::links::{LinkId, Links};
use crate::replica::outbox::Outbox;
use crate::replica::space::Disks;
use crate::rings::RingMap;
use crate::store_io::{LedgerOrder, ReadQuery, ReplyTo, Ticket};
use crate::sync_io::SyncQuery;
use crate::wire::Message;
use crate::{Core, Hooks};

/// What anti-entropy borrows for one event.
pub(crate) struct Context<'a> {
    /// The corrected time.
    pub(super) now: Now,
    pub(super) view: &'a ClusterView,
    /// The epoch that earlier ones are closed by.
    pub(super) closing: mds_types::Epoch,
    pub(super) rings: &'a RingMap,
    pub(super) config: &'a CoreConfig,
    /// Whether this node is a member in working order, which takes new work.
    pub(super) is_at_work: bool,
    /// Whether it answers as a replica.
    pub(super) is_replica: bool,
    /// Whether its disk has room for values from other replicas.
    pub(super) takes_values: bool,
    pub(super) disks: &'a Disks,
    /// Requests that it has served so far.
    pub(super) served: u64,
    clock: &'a HlcClock,
    /// What stamps are held against.
    stamping_us: u64,
    clock_skew_refusals: &'a mut u64,
    links: &'a mut Links,

    store: &'a mut Outbox,
    hooks: &'a mut dyn Hooks,
}

impl Context<'_> {
    /// Whether a node is in another region, and far away.
    pub(super) fn is_distant(&self, node: NodeId) -> bool {
        !self.rings.config().regions.is_empty()
            && !self.links.round_trips().distance(node).is_zero()
    }

    /// Whether the ring change does not wait for a replica to catch up in a partition, because its
    /// disk is full. Other quorums might not find what it lacks. So they have to stay the same, or
    /// it has to give the partition away.
    pub(super) fn is_source_only(&self, partition: PartitionId, node: NodeId) -> bool {
        let rings = self.rings.rings();
        let keeps_quorums = |next: &Ring| next.config == rings.current.config;
        self.disks.is_scarce(node)
            && rings.stage == RingStage::Stream
            && self.rings.holds_in(RingUse::CURRENT, partition, node)
            && (rings.next.as_ref().is_some_and(keeps_quorums)
                || !self.rings.holds_in(RingUse::NEXT, partition, node))
    }

    /// Whether comparing a partition with a member waits for the end of the ring change. With a
    /// full replica, the same differences are found in every round, and would leave no room for
    /// those that the change needs.
    pub(super) fn is_deferred(&self, partition: PartitionId, member: NodeId) -> bool {
        self.is_source_only(partition, self.view.me)
            || (self.is_source_only(partition, member) && !is_moving(self.rings, partition))
    }

    /// Whether this node's disk has room for the partitions that it gains.
    pub(super) fn has_room_for_gains(&self) -> bool {
        let target = copy_target(self.rings.rings(), self.view.me);
        let has_room =
            |disk: DiskSpace| disk.free_bytes >= target.free_bytes_min(disk.reserve_bytes);
        self.disks.own.is_none_or(has_room)
    }

    /// The round trip to a node, or zero if it is near.
    pub(super) fn distance_ns(&self, node: NodeId) -> u64 {
        self.links.round_trips().distance(node).as_nanos() as u64
    }

    /// Whether another node can be asked now.
    pub(super) fn is_usable(&self, node: NodeId) -> bool {
        self.links.is_usable(node)
    }

    /// No write that this replica has acknowledged, and no promise, has a later epoch.
    pub(super) fn latest_epoch(&self) -> Epoch {
        self.view.epoch.max(self.store.latest_epoch())
    }

    /// Whether this replica has still to recover its acceptor for a database in this partition.
    pub(super) fn has_forgotten_acceptor(&self, partition: PartitionId) -> bool {
        self.hooks
            .has_forgotten_acceptor(partition, self.rings.partition_count())
    }

    /// Sends a question to a member. False: nothing was sent.
    pub(super) fn send(&mut self, to: NodeId, message: &Message) -> bool {
        self.is_usable(to) && self.links.send(to, message).is_ok()
    }

    /// Who is at the other end of a link.
    pub(super) fn peer(&self, link: LinkId) -> Option<NodeId> {
        self.links.peer(link).map(|(peer, _)| peer)
    }

    /// Answers a member's question.
    pub(super) fn reply(&mut self, link: LinkId, message: &Message) {
        self.links.reply(link, message);
    }

    /// Puts a question to this node's own store on behalf of an operation.
    pub(super) fn ask(&mut self, id: u64, query: SyncQuery) {
        self.ask_for(ReplyTo::AntiEntropy, id, query);
    }

    /// Puts a question to this node's own store whose answer goes there.
    pub(super) fn ask_for(&mut self, reply_to: ReplyTo, id: u64, query: SyncQuery) {
        let ticket = Ticket {
            reply_to,
            id,
            bytes: 0,
        };
        self.store.ask(ticket, ReadQuery::Sync(query));
    }

    /// Leaves a key whose time is over to the Paxos round that takes it away, if clients are to
    /// hear of it. A key that is being loaded is left alone too.
    pub(super) fn leaves_to_round(&mut self, expired: &Dead) -> bool {
        if crate::loading::is_loading(self.view, &expired.key) {
            return true;
        }
        self.hooks.on_uncollected(expired);
        self.hooks.on_expired(&expired.key)
    }

    /// Has the store promise something about epochs or partitions.
    pub(super) fn order(&mut self, order: LedgerOrder) {
        self.store.order(order);
    }

    /// Whether the store is to be told this at the end of the turn.
    pub(super) fn has_ordered(&self, order: &LedgerOrder) -> bool {
        self.store.batch.orders.contains(order)
    }

    /// Has a record merged here; the operation `id` hears what became of it. False: it is from the
    /// future, and is refused as it would be if it came as a write. What a wrong clock has stamped
    /// must not enter on this path either.
    pub(super) fn merge(&mut self, id: u64, purpose: Purpose, record: Record) -> bool {
        let stamp = record.version.hlc;
        if self.clock.check(self.stamping_us, stamp).is_err() && !planted!(WrongClockBelieved) {
            *self.clock_skew_refusals += 1;
            return false;
        }
        let ticket = Ticket {
            reply_to: ReplyTo::AntiEntropy,
            id,
            bytes: record.encoded_len(),
        };
        self.store.merge(ticket, purpose, record);
        true
    }

    /// Has merged, whole or not at all, what another replica has of a Paxos round that is not known
    /// to be decided; the operation `id` hears what became of it. False, as for [`Context::merge`].
    pub(super) fn merge_undecided(
        &mut self,
        id: u64,
        round: Prepare,
        records: Vec<Record>,
    ) -> bool {
        let stamps = records.iter().map(|record| record.version.hlc);
        let newest = stamps.max().unwrap_or_default();
        if self.clock.check(self.stamping_us, newest).is_err() && !planted!(WrongClockBelieved) {
            *self.clock_skew_refusals += 1;
            return false;
        }
        let ticket = Ticket {
            reply_to: ReplyTo::AntiEntropy,
            id,
            bytes: records.iter().map(Record::encoded_len).sum(),
        };
        let records = records.into_iter().map(|record| (Purpose::Sync, record));
        self.store.merge_joint(ticket, round, records.collect());
        true
    }
}

impl Core {
    /// Anti-entropy, and its context.
    pub(crate) fn anti_entropy<'a>(
        &'a mut self,
        hooks: &'a mut dyn Hooks,
        now: Now,
    ) -> (&'a mut AntiEntropy, Context<'a>) {
        let cx = Context {
            now,
            is_at_work: self.is_member_serving() && !self.is_draining,
            is_replica: self.is_replica_serving(),
            takes_values: !self.disks.is_scarce(self.view.me),
            disks: &self.disks,
            served: self.served(),
            stamping_us: self.time.stamping_us(now),
            view: &self.view,
            closing: self.reunion.epoch(self.view.epoch),
            rings: &self.rings,
            config: &self.config,
            clock: &self.clock,
            clock_skew_refusals: &mut self.stats.clock_skew_refusals,
            links: &mut self.links,

            store: &mut self.store,
            hooks,
        };
        (&mut self.sync, cx)
    }

    /// Whether all requests that were begun under older versions of the rings have ended.
    pub(crate) fn has_drained(&self, hooks: &dyn Hooks) -> bool {
        let version = self.rings.version();
        hooks.has_drained(version)
            && self.pending.values().all(|op| match op {
                Pending::Write(op) => op.is_answered() || op.ring >= version,
                Pending::Read(op) => op.ring >= version,
                Pending::Scan(op) => op.ring >= version,
                Pending::SharedRead(_) | Pending::HintDelivery(_) | Pending::StatusPoll(_) => true,
            })
    }
}
