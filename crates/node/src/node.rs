//! The inputs of a node. Each goes to the store and to the layers above it, in a fixed order.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use bytes::BytesMut;
use mds_cluster::ClusterView;
use mds_commands::PageCache;
use mds_dynamo::Core;
use mds_storage::store::{Acceptors, Ledger};
use mds_types::{FeatureLevel, Hlc, NodeId};

use crate::api::{MachineTime, Now, Request, RequestError, Submit, Tag};
use crate::keyspace::Keyspace;
use crate::layers::Layers;
use crate::paxos::Proposer;
use crate::store_io::{ReadAnswer, ReadQuery, StoreDone, Ticket};
use crate::wire::WireError;
use crate::{CoreConfig, CoreStats, Direction, LayerConfig, LinkId, RingReport};

/// The data plane of a node, as a state machine without I/O. A shell calls its inputs as they come,
/// and then [`Node::end_turn`].
///
/// It dereferences to its [`Core`] for what concerns the store alone, such as [`Core::condition`].
pub struct Node {
    pub(crate) core: Core,
    pub(crate) layers: Layers,
}

impl Deref for Node {
    type Target = Core;

    fn deref(&self) -> &Core {
        &self.core
    }
}

impl DerefMut for Node {
    fn deref_mut(&mut self) -> &mut Core {
        &mut self.core
    }
}

impl Node {
    /// A node whose clock continues after `mark`, its last durable upper bound. It serves once its
    /// store is open.
    pub fn new(config: CoreConfig, layers: LayerConfig, view: Arc<ClusterView>, mark: Hlc) -> Node {
        let core = Core::new(config, view, mark);
        let layers = Layers::new(layers, &core);
        Node { core, layers }
    }

    /// Takes a request that comes through no front-end on this thread.
    pub fn submit(&mut self, now: MachineTime, request: Request, tag: Tag) {
        let now = self.core.time.corrected(now);
        Submit::submit(self, now, request, tag);
    }

    /// Takes a new view of the cluster.
    pub fn on_view(&mut self, view: Arc<ClusterView>) {
        let Node { core, layers } = self;
        for node in core.view.members.keys() {
            if !view.members.contains_key(node) {
                layers.keyspace.pubsub.forget(&mut core.links, *node);
            }
        }
        layers.keyspace.events.on_stored(view.settings.events);
        layers.fence = layers.fence.after(&view);
        layers.sequencers.wake();
        core.on_view(view);
    }

    /// The keyspace events that are enabled here. Raft may not have stored them yet.
    pub fn event_setting(&self) -> mds_cluster::state::EventSetting {
        self.layers.keyspace.events.to_store()
    }

    /// The store is open, with these promises, and with so many hints for each node.
    pub fn on_store_open(
        &mut self,
        ledger: Arc<Ledger>,
        acceptors: &Acceptors,
        hints_pending: Vec<(NodeId, u64)>,
    ) {
        (self.layers.sequencers).on_store_open(ledger.clone(), acceptors);
        self.core.on_store_open(ledger, hints_pending);
    }

    /// A connection to a peer is open and its handshake done.
    pub fn on_link_open(&mut self, now: MachineTime, peer: NodeId, direction: Direction) -> LinkId {
        let link = self.core.on_link_open(now, peer, direction);
        if direction == Direction::Dialled {
            if let Some(setting) = self.layers.keyspace.events.setting() {
                self.core.links.tell_connected(peer, &setting);
            }
            self.layers.keyspace.pubsub.on_link_open(peer);
        }
        link
    }

    /// Takes all whole frames off the front of `input`.
    ///
    /// # Errors
    /// If the bytes are not messages. The connection has to be closed.
    pub fn on_link_bytes(
        &mut self,
        now: MachineTime,
        link: LinkId,
        input: &mut BytesMut,
    ) -> Result<(), WireError> {
        self.core.on_link_bytes(&mut self.layers, now, link, input)
    }

    /// A connection has ended.
    pub fn on_link_closed(&mut self, now: MachineTime, link: LinkId) {
        self.core.on_link_closed(&mut self.layers, now, link);
    }

    /// The result of [`sync_mark`](crate::store_io::sync_mark), if the driver has taken the clock's
    /// upper bound out of its batch. That is no sign of the store's progress.
    pub fn on_mark_synced(&mut self, now: MachineTime, done: &StoreDone) {
        let Node { core, layers } = self;
        let now = core.time.corrected(now);
        core.on_mark_done(now, done);
        if done.mark.is_some() {
            layers.sequencers.wake();
            layers.retry_unstamped(core, now);
        }
        if done.mark_refused {
            layers.refuse_unstamped(core, now, u64::MAX);
        }
    }

    /// The store has carried out a batch.
    pub fn on_store_done(&mut self, now: MachineTime, mut done: StoreDone) {
        self.on_mark_synced(now, &done);
        let Node { core, layers } = self;
        let now = core.time.corrected(now);
        core.on_store_status(now, &mut done);
        if let Some(ledger) = &done.ledger {
            layers.sequencers.on_ledger(ledger.clone());
            if let Some(before) = core.sync.ledger() {
                layers.keyspace.gc.on_ledger(before, ledger, now.mono_ns);
            }
        }
        layers.on_sequenced(core, now, std::mem::take(&mut done.sequenced));
        layers
            .sequencers
            .on_lagging(std::mem::take(&mut done.lagging));
        core.on_merges_done(layers, now, &mut done);
        let cleanup = &mut layers.proposer.cleanup;
        cleanup.on_blocked(now, std::mem::take(&mut done.kept_out));
        if let Some(left_over) = done.left_over.take() {
            cleanup.on_unfinished(now, left_over, done.promise_room_used_percent);
        }
        layers
            .snapshots
            .on_pins_done(core, now, std::mem::take(&mut done.pins));
        if !done.candidates.is_empty() {
            let candidates = std::mem::take(&mut done.candidates);
            layers.with_keyspace(core, now, |it, cx| it.gc.note_candidates(cx, candidates));
        }
        if layers.keyspace.eviction.is_active() {
            let (changes, watch_id) = (&done.cache_changes, done.cache_watch_id);
            layers.with_keyspace(core, now, |it, cx| {
                it.eviction
                    .on_store_done(cx, changes, watch_id, &done.cache_sizes)
            });
        }
        core.on_hints_done(now, &mut done);
    }

    /// The store's reader has answered. `None` means that it has failed.
    pub fn on_read_done(
        &mut self,
        now: MachineTime,
        ticket: Ticket,
        query: &ReadQuery,
        answer: Option<ReadAnswer>,
    ) {
        let Node { core, layers } = self;
        let now = core.time.corrected(now);
        core.abilities.work.on_read_done(query);
        if answer.is_none() {
            core.abilities.work.on_read_failed(now.mono_ns, query);
        }
        match query {
            ReadQuery::Pin(query) => {
                layers
                    .snapshots
                    .on_pin_read(core, now, (ticket, query.request.snapshot), answer)
            }
            ReadQuery::Fetch { database, .. } => {
                layers.on_fetch_read(core, now, (*database, ticket), answer)
            }
            ReadQuery::Garbage(_) => {
                layers.with_keyspace(core, now, |it, cx| it.gc.on_read(cx, ticket.id, answer))
            }
            ReadQuery::Cache(_) => layers.with_keyspace(core, now, |it, cx| {
                it.eviction.on_read(cx, ticket.id, answer)
            }),
            _ => core.on_read_answer(layers, now, ticket, query, answer),
        }
    }

    /// Handles the timers that are due.
    pub fn on_timer(&mut self, now: MachineTime) {
        let Node { core, layers } = self;
        let now = core.time.corrected(now);
        core.expire_operations(layers, now);
        layers.with_proposer(core, now, Proposer::on_timer);
        if (layers.sequencers.next_deadline_ns()).is_some_and(|it| it <= now.mono_ns) {
            layers.sequencers.wake();
        }
        layers.refuse_unstamped(core, now, now.mono_ns);
        let overloaded = RequestError::Overloaded("too many large values are being written");
        layers.refuse_large_writes(core, now, now.mono_ns, &overloaded);
        layers.on_snapshot_timer(core, now);
        match core.is_draining {
            true => layers.unblock(core, now, |it| it.unblock_prefix(&[])),
            false => layers.unblock(core, now, |it| it.unblock_due(now)),
        }
        core.expire_anti_entropy(layers, now);
        if core.begin_tick(layers, now) {
            self.tick(now);
        }
        self.core.links.release_deferred(now.mono_ns);
    }

    /// The periodic work of all parts.
    fn tick(&mut self, now: Now) {
        let Node { core, layers } = self;
        // A hold of distant members lasts a round trip, which would look like a slow disk.
        if !layers.snapshots.pins.is_holding() || core.farthest_distance().is_zero() {
            core.measure_work(now, layers.sequencers.sample_runs(now.mono_ns));
        }
        core.update_readiness(now);
        if core.abilities.is_any_lagging {
            layers.with_proposer(core, now, Proposer::bypass_slow_acceptors);
            layers.reroute_unstamped(core, now);
            core.bypass_slow_replicas(layers, now);
        }
        layers.retry_unstamped(core, now);
        core.tick_hints(now);
        // This records in the WAL that Paxos is enabled, which release 0.1.0 cannot read.
        if core.is_store_open && core.view.level >= FeatureLevel::FLOOR {
            layers.with_proposer(core, now, Proposer::tick);
        }
        let Keyspace { gc, delayed, .. } = &mut layers.keyspace;
        if let Some(delay_us) = gc.backpressure.adjust(now.mono_ns) {
            delayed.set_delay(core.view.me, delay_us);
            core.readiness.reply_delay_us = delayed.delay_us(core.view.me);
            core.send_pongs(now);
        }
        layers.tick_sequencers(core, now);
        layers.with_keyspace(core, now, Keyspace::tick);
        let eviction = &mut layers.keyspace.eviction;
        core.abilities.own_cache_gaps = eviction.gaps();
        eviction.share_reads(&core.rings, &mut core.links);
        core.tick_anti_entropy(layers, now);
        let is_idle = layers.operations(core) == 0
            && layers.sequencers.is_at_rest()
            && layers.unstamped.is_empty();
        core.end_tick(now.mono_ns, is_idle);
    }

    /// When [`Node::on_timer`] is due, monotonic nanoseconds.
    pub fn next_deadline_ns(&mut self) -> u64 {
        let Node { core, layers } = self;
        let due = [
            layers
                .unstamped
                .iter()
                .map(|it| crate::router::unstamped_due_ns(core, it))
                .min(),
            layers.proposer.next_deadline_ns(),
            layers.sequencers.next_deadline_ns(),
            layers.snapshots.next_deadline_ns(),
            layers.keyspace.delayed.next_ns(),
            layers.keyspace.blocked.next_deadline_ns(),
        ];
        due.into_iter()
            .flatten()
            .fold(core.next_deadline_ns(), u64::min)
    }

    /// Counters and gauges.
    pub fn stats(&self) -> CoreStats {
        let Node { core, layers } = self;
        CoreStats {
            pending: layers.operations(core) as u64,
            pending_repairs: core.sync.in_flight() as u64,
            promise_room_used_percent: layers.proposer.cleanup.promise_room_used_percent(),
            bounded_bytes: layers.keyspace.eviction.bytes(),
            sequenced_databases: layers.sequencers.leading().len() as u64,
            sequenced: layers.sequencers.leading(),
            stalled_builds: layers.sequencers.stalled_builds(),
            sequencer_gaps: layers.sequencers.gaps() as u64,
            sequencer_lagging: layers.sequencers.lags_ms().count() as u64,
            sequencer_lag_ms: layers.sequencers.lags_ms().max().unwrap_or(0),
            sequencer_backlog_bytes: layers.sequencers.backlog_bytes() as u64,
            gc_delayed_replies: layers.keyspace.delayed.count(),
            ..core.stats()
        }
    }

    /// Its cache for the pages of long collections.
    pub fn page_cache(&self) -> &PageCache {
        &self.layers.proposer.evaluator.pages
    }

    /// The report for the leader of a ring change, if it is new.
    pub fn take_ring_report(&mut self) -> Option<RingReport> {
        let Node { core, layers } = self;
        let wanted = (layers.sequencers.wanted_epoch()).max(layers.fence.wanted_epoch());
        let has_joint_batches = layers.has_joint_batches(core);
        core.take_ring_report(has_joint_batches, wanted)
    }

    /// The requests that a graceful shutdown waits for.
    pub fn in_flight(&self) -> usize {
        self.core.unanswered()
            + self.layers.proposer.unanswered()
            + self.layers.sequencers.unanswered()
            + self.layers.unstamped.len()
            + self.layers.keyspace.delayed.held()
    }

    /// Ends all that is in flight. Each client is told what is known of its request.
    pub fn abandon(&mut self, now: MachineTime) {
        let Node { core, layers } = self;
        let (now, why) = (core.time.corrected(now), "this node is shutting down");
        let error = RequestError::NotReady(why.to_owned());
        for write in std::mem::take(&mut layers.unstamped) {
            layers.refuse_write(core, now, write.writer, error.clone());
        }
        layers.refuse_large_writes(core, now, u64::MAX, &error);
        core.abandon_operations(layers, now, &error);
        layers.unblock(core, now, |it| it.unblock_prefix(&[]));
        core.stop(why.to_owned());
    }
}
