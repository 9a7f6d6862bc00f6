//! The state of the store on one node, and the inputs that concern all of its parts.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use mds_cluster::{ClusterView, MemberState};
use mds_protocol::placement::Placement;
use mds_storage::store::Ledger;
use mds_types::slot::partition_of;
use mds_types::{Epoch, FeatureLevel, Hlc, HlcClock, NodeId, PartitionId, planted};

use crate::anti_entropy::reunion::Reunion;
use crate::anti_entropy::{AntiEntropy, RingReport, SyncReport};
use crate::api::{MachineTime, Now};
use crate::clock::Timekeeping;
use crate::coordinator::Pending;
use crate::coordinator::cursors::Cursors;
use crate::coordinator::hints::Hinting;
use crate::coordinator::large_writes::LargeWrites;
use crate::coordinator::read::Hedging;
use crate::coordinator::relay::Relays;
use crate::coordinator::retries::RequestIds;
use crate::coordinator::shared_quorum::SharedQuorum;
use crate::net::digests::LargeDigests;
use crate::net::exchange::{ReplicaReply, ReplicaRequest};
use crate::net::links::{Direction, LinkId, Links};
use crate::observe::ability::Abilities;
use crate::observe::poll::Inquiry;
use crate::observe::raft_progress::RaftProgress;
use crate::observe::readiness::Readiness;
use crate::observe::stats::{CoreStats, Outcomes};
use crate::observe::trace::Traces;
use crate::replica::deferred_reads::DeferredReads;
use crate::replica::outbox::Outbox;
use crate::replica::self_repair::SelfRepair;
use crate::replica::space::Disks;
use crate::rings::RingMap;
use crate::slab::{AnsweredWrites, Deadlines, Slab};
use crate::store_io::{LedgerOrder, ReplyTo, StoreDone};
use crate::ticker::Ticker;
use crate::wire::{self, Message, WireError};
use crate::{CoreConfig, Hooks};

/// An epoch this far behind the present one is closed: no client's write of it is taken any more.
pub const CLOSED_BEHIND: u64 = 2;

/// The coordinator and the replica of one node. The layers above may use its public fields.
pub struct Core {
    /// The settings.
    pub config: CoreConfig,
    /// What this node knows of the cluster.
    pub view: Arc<ClusterView>,
    /// The replicas of each partition.
    pub rings: RingMap,
    /// The source of versions.
    pub clock: HlcClock,
    /// This node's wall clock, compared with the others'.
    pub time: Timekeeping,
    /// The connections to peers.
    pub links: Links,
    /// When periodic work is due.
    pub ticker: Ticker,
    /// Without a store, this node is no replica and stamps nothing.
    pub is_store_open: bool,
    /// The node is shutting down. It finishes its work and takes no more.
    pub is_draining: bool,
    /// Why nothing is served any more.
    pub(crate) stopped: Option<String>,

    // The coordinator.
    pub(crate) pending: Slab<Pending>,
    /// The bytes of the records and commands in flight.
    pub pending_bytes: usize,
    pub(crate) deadlines: Deadlines,
    pub(crate) answered_writes: AnsweredWrites,
    /// Admission control for the large values of front-ends that have no window of their own.
    pub large_writes: LargeWrites,
    /// The idempotency keys of recent writes.
    pub request_ids: RequestIds,
    pub(crate) hedging: Hedging,
    pub(crate) shared_quorum: Option<SharedQuorum>,
    /// Reads that ask another replica at the end of the turn, each with the replica's index.
    pub(crate) conditional_reads: Vec<(u64, usize)>,
    pub(crate) large_digests: LargeDigests,
    /// The keys of the cursors that this node has issued.
    pub cursors: Cursors,
    pub(crate) hinting: Hinting,

    // The replica.
    /// The requests of this node to its own replica, by their ids.
    pub local_requests: VecDeque<(u64, ReplicaRequest)>,
    pub(crate) local_replies: VecDeque<(u64, ReplicaReply)>,
    /// The work for the store's threads.
    pub store: Outbox,
    pub(crate) deferred_reads: DeferredReads,
    /// The free space of the members' disks.
    pub disks: Disks,
    pub(crate) repair: SelfRepair,
    /// Anti-entropy.
    pub sync: AntiEntropy,

    // Observation.
    /// Whether this node and its peers are ready.
    pub readiness: Readiness,
    /// Which nodes complete their work.
    pub abilities: Abilities,
    /// The peers' questions for this node's status, until the end of the turn.
    pub inquiries: Vec<Inquiry>,
    pub(crate) traces: Traces,
    /// How far this node had applied Raft's log a while ago.
    pub raft_progress: RaftProgress,
    pub(crate) relays: Relays,
    pub(crate) reunion: Reunion,
    /// The counters.
    pub stats: CoreStats,
}

impl Core {
    /// A core that knows the cluster as `view` says and whose clock continues after `mark`, the
    /// last durable one. It serves once its store is open.
    pub fn new(config: CoreConfig, view: Arc<ClusterView>, mark: Hlc) -> Core {
        let clock = HlcClock::new(mark, config.clock_skew_us_max);
        let rings = RingMap::new(view.rings.clone(), view.me, &view.my_info.region);
        let time = Timekeeping::new(config.clock_skew_us_max, &rings, view.me);
        let memory = config.memory.clone();
        let budget = memory.budget();
        Core {
            config,
            rings,
            view,
            clock,
            time,
            stopped: None,
            links: Links::new(budget),
            pending: Slab::default(),
            pending_bytes: 0,
            deadlines: Deadlines::default(),
            answered_writes: AnsweredWrites::default(),
            hedging: Hedging::default(),
            shared_quorum: None,
            conditional_reads: Vec::new(),
            large_digests: LargeDigests::default(),
            local_requests: VecDeque::new(),
            local_replies: VecDeque::new(),
            large_writes: LargeWrites::new(budget),
            deferred_reads: Default::default(),
            request_ids: RequestIds::default(),
            cursors: Cursors::default(),
            hinting: Hinting::default(),
            sync: AntiEntropy::default(),
            is_store_open: false,
            store: Outbox::new(budget),
            is_draining: false,
            inquiries: Vec::new(),
            traces: Traces::default(),
            raft_progress: RaftProgress::default(),
            relays: Relays::default(),
            reunion: Reunion::default(),
            ticker: Ticker::default(),
            readiness: Readiness::default(),
            abilities: Abilities::default(),
            disks: Disks::default(),
            repair: SelfRepair::default(),
            stats: CoreStats::default(),
        }
    }

    // ---- inputs -------------------------------------------------------------------------------

    /// The time for a front-end. The core notes whether the machine's clock is wrong, so a shell
    /// calls this right before each call into a front-end.
    pub fn now(&mut self, machine: MachineTime) -> Now {
        let now = self.time.corrected(machine);
        let wall_us = planted!(FrontOnMachineClock => machine.wall_us, else now.wall_us);
        Now { wall_us, ..now }
    }

    /// Takes a new view of the cluster.
    pub fn on_view(&mut self, view: Arc<ClusterView>) {
        self.ticker.wake();
        self.unshare_reads();

        let epoch_before = self.view.epoch;
        let level_before = self.view.level;
        let floors_before = std::mem::replace(&mut self.view, view).floors.clone();
        self.rings.adopt(self.view.rings.clone());

        self.time.on_ring(&self.rings, self.view.me);
        // The clocks of as many as agree on an epoch had reached its floor.
        self.time.note_stored(self.view.floors.latest());
        if self.view.epoch > epoch_before {
            self.begin_epoch();
        } else if floors_before != self.view.floors {
            self.store.batch.floors = Some(self.view.floors.clone());
        }
        if self.view.level > level_before {
            self.tell_store_of_level();
        }
        self.forget_withdrawn_damage();
        let members = &self.view.members;
        self.links.forget_all_but(|peer| members.contains_key(peer));
        let is_known = |node: &NodeId| members.contains_key(node) || *node == self.view.me;
        self.disks.forget_all_but(is_known);
        self.abilities.retain(is_known);
        self.relays.retain(is_known);
        self.sync.regroup(&self.rings, self.view.me);
    }

    /// Below the floor, the files have to stay readable for the release that wrote them.
    fn tell_store_of_level(&mut self) {
        self.store.batch.allows_compression |= self.view.level >= FeatureLevel::FLOOR;
    }

    /// The cluster is in a later epoch: what is two behind is closed.
    fn begin_epoch(&mut self) {
        let epoch = self.view.epoch;
        self.store.batch.epoch = Some(epoch);
        self.store.batch.floors = Some(self.view.floors.clone());
        let epoch = self.reunion.epoch(epoch);
        if epoch.0 > CLOSED_BEHIND {
            let closed = Epoch(epoch.0 - CLOSED_BEHIND);
            self.store.order(LedgerOrder::Close(closed));
        }
    }

    /// The store is open, with this ledger, and with so many hints for each node.
    pub fn on_store_open(&mut self, ledger: Arc<Ledger>, hints_pending: Vec<(NodeId, u64)>) {
        self.ticker.wake();

        self.is_store_open = true;
        self.tell_store_of_level();
        if self.view.epoch > Epoch(0) {
            self.begin_epoch();
        }
        self.hinting.set_pending(hints_pending);
        self.sync.on_ledger(ledger, &self.rings, self.view.me);
    }

    /// A connection to a peer is open and its handshake done.
    pub fn on_link_open(&mut self, now: MachineTime, peer: NodeId, direction: Direction) -> LinkId {
        self.ticker.wake();
        let now = self.time.corrected(now);
        if direction == Direction::Dialled {
            self.relays.on_dialled(peer);
        }
        self.links.open(now.mono_ns, peer, direction)
    }

    /// Bytes from a peer: takes all whole frames off the front of `input`.
    ///
    /// # Errors
    /// When the bytes make no sense: close the connection.
    pub fn on_link_bytes(
        &mut self,
        hooks: &mut dyn Hooks,
        now: MachineTime,
        link: LinkId,
        input: &mut BytesMut,
    ) -> Result<(), WireError> {
        let Some((_, direction)) = self.links.peer(link) else {
            return Ok(());
        };
        let now = self.time.corrected(now);
        let bytes = input.len();
        while let Some(frame) = wire::next_frame(input)? {
            self.on_frame(hooks, now, link, direction, frame)?;
        }
        match direction {
            // A part of a large frame is a sign of life too.
            Direction::Dialled if !input.is_empty() => self.links.heard(now.mono_ns, link),
            Direction::Dialled => {}
            Direction::Accepted => self.report_progress(now, link, bytes, input.len()),
        }
        Ok(())
    }

    fn on_frame(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        link: LinkId,
        direction: Direction,
        frame: Bytes,
    ) -> Result<(), WireError> {
        let message = wire::decode(frame)?;
        // A peer reports its state whether or not it hears this node.
        let is_report =
            matches!(&message, Some(Message::Pong(pong)) if pong.id == 0 && !pong.is_receiving);
        if direction == Direction::Dialled && !is_report {
            self.links.heard(now.mono_ns, link);
        }
        let message = match message {
            Some(Message::Part(part)) => self
                .links
                .join(link, &part)?
                .map(wire::decode)
                .transpose()?
                .flatten(),
            message => message,
        };
        let Some(mut message) = message else {
            return Ok(());
        };
        match message {
            Message::Ping(_) | Message::Pong(_) | Message::PublishClock(_) => {}
            Message::ScriptText(_) | Message::Forward(_) | Message::Commands(_) => {
                self.ticker.wake();
                self.links.receive_scripts(link, &mut message)?;
            }
            _ => self.ticker.wake(),
        }
        match (direction, message) {
            (_, Message::Batch(batch)) => self.on_batch(hooks, now, link, batch)?,
            (_, Message::ScriptText(_)) => {}
            (Direction::Accepted, it) => self.on_peer_request(hooks, now, link, it),
            (Direction::Dialled, it) => self.on_peer_reply(hooks, now, link, it),
        }
        Ok(())
    }

    /// A connection has ended. What was asked on it fails now, not at its deadline.
    pub fn on_link_closed(&mut self, hooks: &mut dyn Hooks, now: MachineTime, link: LinkId) {
        self.ticker.wake();
        let now = self.time.corrected(now);
        self.traces.hung_up(link);
        if let Some(peer) = self.links.close(link) {
            self.readiness.hung_up(peer);
            self.abilities.retain(|node| *node != peer);
            self.on_peer_lost(hooks, now, peer);
        }
    }

    /// The first of four steps after the store has carried out a batch: its failure, and the upper
    /// bound of the clock.
    pub fn on_mark_done(&mut self, now: Now, done: &StoreDone) {
        self.ticker.wake();
        if let Some(reason) = &done.failed {
            tracing::error!(%reason, "the store has stopped");
            self.on_store_stopped(now, format!("the store has stopped: {reason}"));
        }
        if let Some(mark) = done.mark {
            self.clock.mark_persisted(mark);
            self.time.on_mark(now, true);
        }
        if done.mark_refused {
            self.time.on_mark(now, false);
        }
    }

    /// The second step: the state of the disk, and the store's backlog.
    pub fn on_store_status(&mut self, now: Now, done: &mut StoreDone) {
        if let Some(space) = done.disk {
            self.on_disk_measured(now, space);
        }
        if let Some(partitions) = done.damaged.take() {
            self.on_damage(partitions);
        }
        if done.is_damage_refuted {
            self.on_damage_refuted();
        }
        self.store.on_done(done);
        self.abilities.work.on_store_done();
    }

    /// The third step: the replica answers the requests whose records and promises are durable.
    pub fn on_merges_done(&mut self, hooks: &mut dyn Hooks, now: Now, done: &mut StoreDone) {
        let closed = self.closed_epoch();
        let (sync, mut cx) = self.anti_entropy(hooks, now);
        sync.on_store_done(&mut cx, done);
        if self.view.load.is_some() && self.closed_epoch() > closed {
            self.send_pongs(now);
        }
        self.on_prepared(std::mem::take(&mut done.asked));
        self.on_merged(std::mem::take(&mut done.merges));
    }

    /// The last step: the hints that the store has kept, counted or read.
    pub fn on_hints_done(&mut self, now: Now, done: &mut StoreDone) {
        self.stats.hints_stored += done.hints_stored;
        self.stats.hints_dropped += done.hints_dropped;
        if let Some(pending) = done.hints_pending.take() {
            self.on_hints_pending(now, pending);
        }
        for (target, records, token) in done.hint_batches.drain(..) {
            self.on_hints_read(now, target, records, token);
        }
    }

    /// Handles the timers of anti-entropy that are due.
    pub fn expire_anti_entropy(&mut self, hooks: &mut dyn Hooks, now: Now) {
        if self.sync.due_ns().is_some_and(|it| it <= now.mono_ns) {
            let (sync, mut cx) = self.anti_entropy(hooks, now);
            sync.on_time(&mut cx);
        }
    }

    /// Begins a tick if one is due: pings the peers, and compares the clocks.
    pub fn begin_tick(&mut self, hooks: &mut dyn Hooks, now: Now) -> bool {
        if !self.ticker.take_due(now.mono_ns) {
            return false;
        }
        for peer in self.links.tick(now.mono_ns) {
            tracing::warn!(%peer, "peer does not answer pings; treating it as unreachable");
            self.on_peer_lost(hooks, now, peer);
        }
        self.config.farthest = self.farthest_distance();
        self.raft_progress.note(now.mono_ns, self.view.raft.applied);
        let mark = &mut self.store.batch.mark;
        self.time.tick(now, &self.rings, &mut self.clock, mark);
        self.stats.clock_ahead_us = self.time.ahead_us(now);
        true
    }

    /// The periodic work of anti-entropy.
    pub fn tick_anti_entropy(&mut self, hooks: &mut dyn Hooks, now: Now) {
        let voters = &self.view.raft.voters;
        let is_cut_off = self.rings.config().regions.replicas.len() > 1
            && 2 * voters.iter().filter(|it| self.is_usable(**it)).count() <= voters.len();
        let epoch = self.view.epoch;
        let is_peer_behind = (self.reunion.held_epoch())
            .is_some_and(|cut| self.readiness.is_any_behind(cut, epoch, &self.links));
        self.reunion
            .tick(now.mono_ns, epoch, is_cut_off, is_peer_behind);
        let has_drained = self.sync.owes_acknowledgement(&self.rings) && self.has_drained(hooks);
        let (sync, mut cx) = self.anti_entropy(hooks, now);
        sync.tick(&mut cx, has_drained);
    }

    /// Nothing is served from here on; `reason` is what clients hear.
    pub fn stop(&mut self, reason: String) {
        if self.stopped.is_none() {
            tracing::info!(%reason, "this node has stopped serving requests");
            self.stopped = Some(reason);
        }
    }

    /// Takes no new work from here on; what is in flight goes on.
    pub fn begin_drain(&mut self) {
        self.is_draining = true;
    }

    /// Why nothing is served any more, if so.
    pub fn stopped(&self) -> Option<&str> {
        self.stopped.as_deref()
    }

    // ---- outputs ------------------------------------------------------------------------------

    /// Delivers one request or reply between this node's coordinator and its own replica. False if
    /// none waits.
    pub fn deliver_local(&mut self, hooks: &mut dyn Hooks, now: Now) -> bool {
        if let Some((id, request)) = self.local_requests.pop_front() {
            self.serve(hooks, now, ReplyTo::Me, id, self.rings.version(), request);
        } else if let Some((id, reply)) = self.local_replies.pop_front() {
            self.on_reply(hooks, now, self.view.me, id, reply);
        } else {
            return false;
        }
        true
    }

    /// Completes the batch for the store, once no local message waits.
    pub fn complete_batch(&mut self, hooks: &mut dyn Hooks, now: Now) {
        if self.sync.is_unsettled() {
            let (sync, mut cx) = self.anti_entropy(hooks, now);
            sync.settle(&mut cx);
        }
        self.store.batch.is_only_copy = Some(self.rings.has_one_copy());
        self.store.batch.wall_ms = now.wall_ms();
        self.store.batch.mono_ns = now.mono_ns;
    }

    /// Hands the unwritten bytes of each link to `write`.
    pub fn write_links(&mut self, write: impl FnMut(LinkId, &mut BytesMut)) {
        self.links.write_dirty(write);
        self.deferred_reads.resume(&self.links, &mut self.store);
    }

    /// Whether another turn would make progress without any input.
    pub fn has_work(&self) -> bool {
        !self.local_requests.is_empty()
            || !self.local_replies.is_empty()
            || !self.store.reads.is_empty()
            || !self.conditional_reads.is_empty()
            || self.large_writes.is_next_due()
            || self.links.can_feed()
    }

    /// Whether a turn is due because a socket has taken bytes of [`Core::link_output`].
    pub fn has_more_output(&self) -> bool {
        self.links.can_feed()
    }

    /// The unwritten bytes of a link. The shell removes from the front what its socket takes.
    pub fn link_output(&mut self, link: LinkId) -> Option<&mut BytesMut> {
        self.links.output(link)
    }

    /// When the next timer is due, monotonic nanoseconds.
    pub fn next_deadline_ns(&mut self) -> u64 {
        let pending = &self.pending;
        self.hedging.due.prune(|id| pending.contains(id));
        self.deadlines.prune(|id| pending.contains(id));
        let due = [
            self.hedging.due.next_ns(),
            self.deadlines.next_ns(),
            self.large_writes.next_late_ns(),
            self.sync.due_ns(),
            self.links.deferred_until_ns(),
        ];
        due.into_iter()
            .flatten()
            .fold(self.ticker.next_ns(), u64::min)
    }

    /// Requests served so far, as coordinator or as replica: background work yields while this
    /// number grows.
    pub fn served(&self) -> u64 {
        let CoreStats {
            gets,
            puts,
            deletes,
            scans,
            replica_puts,
            replica_gets,
            ..
        } = &self.stats;
        gets.ok + puts.ok + deletes.ok + scans.ok + replica_puts + replica_gets
    }

    /// Client requests that have ended so far, in whatever way.
    pub fn answered(&self) -> u64 {
        let stats = &self.stats;
        let kinds = [
            &stats.gets,
            &stats.puts,
            &stats.deletes,
            &stats.updates,
            &stats.scans,
        ];
        kinds.into_iter().map(Outcomes::total).sum()
    }

    /// Counters and gauges.
    pub fn stats(&self) -> CoreStats {
        CoreStats {
            pending_bytes: self.pending_bytes as u64,
            store_backlog: self.store.merges_unanswered() as u64,
            hints_pending: self.hinting.pending_total(),
            hints_oldest_ms: self.hinting.oldest_ms().unwrap_or(0),
            replies_dropped: self.links.replies_dropped,
            hint_backlog_bytes: self.store.hint_bytes_unanswered() as u64,
            link_backlog_bytes: self.links.greatest_backlog() as u64,
            scrub: self.sync.scrub_stats(),
            disk: self.disks.own,
            is_store_damaged: self.is_store_damaged(),
            ..self.stats
        }
    }

    /// The progress of anti-entropy.
    pub fn sync_report(&self) -> SyncReport {
        self.sync.report()
    }

    /// The report for the leader of a ring change, if it is new. `has_joint_batches` and
    /// `wanted_epoch` are the part of the layers above.
    pub fn take_ring_report(
        &mut self,
        has_joint_batches: bool,
        wanted_epoch: Epoch,
    ) -> Option<RingReport> {
        let sequences = (has_joint_batches, wanted_epoch);
        let store = self.store_report();
        self.sync
            .take_ring_report(&self.rings, self.view.me, sequences, store)
    }

    /// Peers that can be asked now.
    pub fn usable_peers(&self) -> Vec<NodeId> {
        self.links.usable().collect()
    }

    /// Where each partition lives, by the present ring.
    pub fn ring(&self) -> &Arc<Placement> {
        self.rings.current()
    }

    /// Whether this node is a replica of a partition, in any ring that is written to.
    pub fn holds(&self, partition: PartitionId) -> bool {
        self.rings.is_holder(partition, self.view.me)
    }

    // ---- common to all parts ------------------------------------------------------------------

    /// Whether this node answers as a replica: also while it waits to become a part of the ring,
    /// and takes what is written to the next one.
    #[inline]
    pub fn is_replica_serving(&self) -> bool {
        let holds_data = match self.view.standing {
            MemberState::Active => true,
            _ => self.rings.rings().holds_data(self.view.me),
        };
        holds_data && self.is_member_serving()
    }

    /// Whether this node is a member in working order, on the ring or not.
    #[inline]
    pub(crate) fn is_member_serving(&self) -> bool {
        let is_member = matches!(
            self.view.standing,
            MemberState::Active | MemberState::Waiting
        );
        self.stopped.is_none()
            && self.is_store_open
            && is_member
            && !self.sync.is_behind_its_word(&self.rings)
    }

    /// Whether a replica can be asked now.
    #[inline]
    pub fn is_usable(&self, node: NodeId) -> bool {
        if node == self.view.me {
            self.is_replica_serving()
        } else {
            self.links.is_usable(node)
        }
    }

    /// The partition of a key.
    #[inline]
    pub fn partition_of(&self, key: &[u8]) -> PartitionId {
        partition_of(key, self.rings.partition_count())
    }

    pub(crate) fn epoch(&self) -> Epoch {
        self.view.epoch
    }
}
