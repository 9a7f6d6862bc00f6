//! The core: the running database as one machine that is driven in turns.
//!
//! It has inputs (a client's request, bytes from a peer, what the store has done, the time, a new
//! view of the cluster) and fills outputs (bytes for peers, a batch for the store, questions for
//! its reader, answers for clients). It owns no socket, file, clock or task. Whoever drives it (the
//! tokio shell, the simulator, a test) calls inputs as they come and then [`Core::end_turn`], which
//! hands the outputs over: that is a *turn*. Everything that one turn produced leaves together,
//! which is what makes an operation cheap: one write per peer, one batch and one sync at the store,
//! whatever the number of requests.
//!
//! The parts, each a file:
//!
//! - [`driver`]: the end of a turn, and where the outputs go;
//! - [`requests`]: which clients' requests are let in, and how each ends; [`turns`]: large writes
//!   wait for theirs;
//! - [`write`] and [`read`]: the coordinator. It stamps, sends to all replicas or asks R of them,
//!   counts, hedges, repairs, and answers; [`scan`] does the same for pages of a partition;
//! - [`paxos`]: the proposer, which makes commands that read before they write atomic;
//!   [`consensus`] connects it to the other parts;
//! - [`sequencer`]: one order for all commands of a database;
//! - [`replica`]: the replica's side; [`exchange`]: what is asked of replicas, here through a
//!   queue, elsewhere over the wire;
//! - [`anti_entropy`]: compares closed epochs with the other replicas, repairs, copies partitions;
//! - [`keyspace`]: blocked clients, eviction, garbage collection, keyspace events and pub/sub;
//! - [`cut`]: consistent snapshots, for backups;
//! - [`hinting`]: delivers what other nodes missed;
//! - [`survey`]: what each replica has, and how each node is, for those who only look; [`trace`]:
//!   what becomes of single requests;
//! - [`rings`]: who holds what, in the ring and in the one that it changes to;
//! - [`links`]: connections to peers and their health; [`outbox`]: what goes to the store;
//! - [`ability`]: which nodes complete their work, and so should fill the roles;
//! - [`pulse`]: how often all of that is looked after;
//! - [`condition`], [`readiness`]: whether this node is ready, and why not;
//! - [`self_repair`]: reports damage in the store, and has it salvaged;
//! - [`space`]: what is refused while disks are below their reserve;
//! - [`admission`]: which answers of replicas are refused for lack of memory;
//! - [`slab`]: operations in flight;
//! - [`timekeeping`]: this node's clock among the others'.
//!
//! **Invariants**
//!
//! 1. Only members of a key's replica set, by the agreed topology, count for its quorums.
//! 2. A write is stamped once. Only a Paxos round stamps it again, after a majority has proved that
//!    its first version is lost.
//! 3. An error that says "nothing was done" is only given when no replica can have done anything.
//! 4. All that is queued is bounded; beyond a bound, requests are refused, not delayed.
//! 5. Given the same inputs, the core produces the same outputs: no clock, no randomness, no
//!    iteration in hash order.

mod ability;
mod admission;
mod anti_entropy;
mod batched;
mod condition;
mod config;
mod consensus;
mod cursors;
mod cut;
mod deferred_reads;
mod driver;
mod exchange;
mod hinting;
mod keyspace;
mod links;
mod listing;
mod loading;
mod outbox;
mod paxos;
mod pulse;
mod read;
mod readiness;
mod replica;
mod requests;
mod rings;
mod scan;
mod self_repair;
mod sequencer;
mod slab;
mod space;
mod stats;
mod survey;
#[cfg(test)]
mod tests;
mod timekeeping;
mod trace;
mod turns;
mod upgrade;
mod write;

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use mds_cluster::{ClusterView, MemberState};
use mds_protocol::placement::Placement;
use mds_storage::store::{Acceptors, Ledger};
use mds_types::slot::partition_of;
use mds_types::{Epoch, FeatureLevel, Hlc, HlcClock, NodeId, PartitionId, planted};

pub use anti_entropy::{Copying, RingReport, ScrubStats, SyncReport, SyncStats};
pub use condition::{Condition, Trouble, Unserved};
pub use config::{CoreConfig, GcConfig};
pub use driver::{Driver, Due};
pub use hinting::HINT_BACKLOG_BYTES_MAX;
pub use links::{Direction, LINK_BACKLOG_BYTES_MAX, LinkId};
pub use outbox::STORE_BACKLOG_MAX;
pub use paxos::{LongRun, LongRunDone};
pub use self_repair::{RepairStep, salvage_order};
pub use sequencer::{Run, RunDone};
pub use stats::{CoreStats, LATENCY_BUCKETS, LatencyHistogram, Outcomes};
pub use survey::Inquiry;
pub use turns::{LARGE_VALUE_BYTES, TURN_WAIT_MS_MAX};

use crate::api::{MachineTime, Now, Outcome, Request, RequestError, Submit, Tag};
use crate::store_io::{LedgerOrder, ReadAnswer, ReadQuery, StoreDone, Ticket};
use crate::wire::{self, Message, Status, WireError};
use ability::Abilities;
use anti_entropy::AntiEntropy;
use exchange::{ReplicaReply, ReplicaRequest};
use hinting::Hinting;
use keyspace::Keyspace;
use links::Links;
use outbox::Outbox;
use paxos::Proposer;
use pulse::Pulse;
use readiness::Readiness;
use rings::{Replicas, RingMap};
use sequencer::Sequencers;
pub use slab::Slab;
use slab::{AnsweredWrites, Deadlines};
use space::Disks;
use survey::SurveyAnswer;
use timekeeping::Timekeeping;
use trace::Traces;
use turns::Turns;
use write::{RequestIds, Unstamped};

#[cfg(test)]
use tests::trio;

/// An epoch this far behind the present one is closed: no client's write of it is taken any more.
pub const CLOSED_BEHIND: u64 = 2;

/// An operation in flight at its coordinator. Anti-entropy and the proposer keep their own.
enum Pending {
    Write(write::WriteOp),
    Read(read::ReadOp),
    Scan(scan::ScanOp),
    HintDelivery(hinting::Delivery),
    Survey(Box<survey::SurveyOp>),
}

/// The core. See the module's chapter.
pub struct Core {
    config: CoreConfig,
    view: Arc<ClusterView>,
    rings: RingMap,
    clock: HlcClock,
    time: Timekeeping,
    /// Without a store this node is no replica and stamps nothing.
    is_store_open: bool,
    /// No new work is taken, because the node is shutting down; what is in flight goes on.
    is_draining: bool,
    /// Set when the store has stopped or the node is leaving: why nothing is served.
    stopped: Option<String>,
    links: Links,
    pending: Slab<Pending>,
    pending_bytes: usize,
    deadlines: Deadlines,
    answered_writes: AnsweredWrites,
    hedging: read::Hedging,
    /// Reads that ask another replica at the end of the turn, each with the replica's index.
    conditional_reads: Vec<(u64, usize)>,
    local_requests: VecDeque<(u64, ReplicaRequest)>,
    keyspace: Keyspace,
    local_replies: VecDeque<(u64, ReplicaReply)>,
    turns: Turns,
    deferred_reads: deferred_reads::DeferredReads,
    /// Writes that wait for a durable clock mark, or for the clock to be compared.
    awaiting_mark: Vec<(Unstamped, u64)>,
    request_ids: RequestIds,
    proposer: Proposer,
    sequencers: Sequencers,
    cuts: cut::Cuts,
    cursors: cursors::Cursors,
    hinting: Hinting,
    sync: AntiEntropy,
    store: Outbox,
    done: Vec<(Tag, Result<Outcome, RequestError>)>,
    /// Nodes that have asked since the last turn how this one is.
    inquiries: Vec<Inquiry>,
    traces: Traces,
    pulse: Pulse,
    readiness: Readiness,
    abilities: Abilities,
    fence: loading::Fence,
    disks: Disks,
    repair: self_repair::SelfRepair,
    stats: CoreStats,
}

impl Core {
    /// A core that knows the cluster as `view` says and whose clock continues after `mark`, the
    /// last durable one. It serves once its store is open.
    pub fn new(config: CoreConfig, view: Arc<ClusterView>, mark: Hlc) -> Core {
        let clock = HlcClock::new(mark, config.clock_skew_us_max);
        let rings = RingMap::new(view.rings.clone());
        let time = Timekeeping::new(config.clock_skew_us_max, &rings, view.me);
        let memory = config.memory.clone();
        let budget = memory.budget();
        let keyspace = Keyspace::new(config.events, budget);
        Core {
            config,
            rings,
            fence: loading::Fence::default().after(&view),
            view,
            clock,
            time,
            stopped: None,
            links: Links::new(budget),
            pending: Slab::default(),
            pending_bytes: 0,
            deadlines: Deadlines::default(),
            answered_writes: AnsweredWrites::default(),
            hedging: read::Hedging::default(),
            conditional_reads: Vec::new(),
            local_requests: VecDeque::new(),
            keyspace,
            local_replies: VecDeque::new(),
            turns: Turns::new(budget),
            deferred_reads: Default::default(),
            awaiting_mark: Vec::new(),
            request_ids: RequestIds::default(),
            proposer: Proposer::new(&memory),
            sequencers: Sequencers::default(),
            cuts: cut::Cuts::default(),
            cursors: cursors::Cursors::default(),
            hinting: Hinting::default(),
            sync: AntiEntropy::default(),
            is_store_open: false,
            store: Outbox::new(budget),
            is_draining: false,
            done: Vec::new(),
            inquiries: Vec::new(),
            traces: Traces::default(),
            pulse: Pulse::default(),
            readiness: Readiness::default(),
            abilities: Abilities::default(),
            disks: Disks::default(),
            repair: self_repair::SelfRepair::default(),
            stats: CoreStats::default(),
        }
    }

    // ---- inputs -------------------------------------------------------------------------------

    /// The time for a front-end. The core notes whether the machine's clock is wrong, so a shell
    /// calls this right before each call into a front-end.
    pub fn now(&mut self, machine: MachineTime) -> Now {
        let now = self.time.judge(machine);
        let wall_us = planted!(FrontOnMachineClock => machine.wall_us, else now.wall_us);
        Now { wall_us, ..now }
    }

    /// Takes a request that comes through no front-end on this thread.
    pub fn submit(&mut self, now: MachineTime, request: Request, tag: Tag) {
        let now = self.time.judge(now);
        Submit::submit(self, now, request, tag);
    }

    /// Takes a new view of the cluster.
    pub fn on_view(&mut self, view: Arc<ClusterView>) {
        self.pulse.stir();
        let gone = self
            .view
            .members
            .keys()
            .filter(|node| !view.members.contains_key(node));
        gone.for_each(|node| self.keyspace.pubsub.forget(&mut self.links, *node));
        let epoch_before = self.view.epoch;
        let floors_before = std::mem::replace(&mut self.view, view).floors.clone();
        self.rings.adopt(self.view.rings.clone());
        self.fence = self.fence.after(&self.view);
        self.time.on_ring(&self.rings, self.view.me);
        // The clocks of as many as agree on an epoch had reached its floor.
        self.time.note_stored(self.view.floors.latest());
        if self.view.epoch > epoch_before {
            self.begin_epoch();
        } else if floors_before != self.view.floors {
            self.store.batch.floors = Some(self.view.floors.clone());
        }
        let members = &self.view.members;
        self.links.forget_all_but(|peer| members.contains_key(peer));
        let is_known = |node: &NodeId| members.contains_key(node) || *node == self.view.me;
        self.disks.forget_all_but(is_known);
        self.abilities.retain(is_known);
        self.sync.regroup(&self.rings, self.view.me);
        self.sequencers.wake();
    }

    /// The cluster is in a later epoch: what is two behind is closed.
    fn begin_epoch(&mut self) {
        let epoch = self.view.epoch;
        self.store.batch.epoch = Some(epoch);
        self.store.batch.floors = Some(self.view.floors.clone());
        if epoch.0 > CLOSED_BEHIND {
            let closed = Epoch(epoch.0 - CLOSED_BEHIND);
            self.store.order(LedgerOrder::Close(closed));
        }
    }

    /// The store is open: what it has promised, and so many hints per target lie on its disk.
    pub fn on_store_open(
        &mut self,
        ledger: Arc<Ledger>,
        acceptors: &Acceptors,
        hints_pending: Vec<(NodeId, u64)>,
    ) {
        self.pulse.stir();
        self.sequencers.on_store_open(ledger.clone(), acceptors);
        self.is_store_open = true;
        if self.view.epoch > Epoch(0) {
            self.begin_epoch();
        }
        self.hinting.set_pending(hints_pending);
        self.sync.on_ledger(ledger, &self.rings, self.view.me);
    }

    /// A connection to a peer is open and its handshake done.
    pub fn on_link_open(&mut self, now: MachineTime, peer: NodeId, direction: Direction) -> LinkId {
        self.pulse.stir();
        let now = self.time.judge(now);
        let link = self.links.open(now.mono_ns, peer, direction);
        if direction == Direction::Dialled {
            if let Some(setting) = self.keyspace.events.setting() {
                self.links.tell(peer, &setting);
            }
            self.keyspace.pubsub.on_link_open(peer);
        }
        link
    }

    /// Bytes from a peer: takes all whole frames off the front of `input`.
    ///
    /// # Errors
    /// When the bytes make no sense: close the connection.
    pub fn on_link_bytes(
        &mut self,
        now: MachineTime,
        link: LinkId,
        input: &mut BytesMut,
    ) -> Result<(), WireError> {
        let Some((_, direction)) = self.links.peer(link) else {
            return Ok(());
        };
        let now = self.time.judge(now);
        if !input.is_empty() {
            // A part of a large frame is a sign of life too.
            self.links.heard(now.mono_ns, link);
        }
        while let Some(frame) = wire::next_frame(input)? {
            self.on_frame(now, link, direction, frame)?;
        }
        Ok(())
    }

    fn on_frame(
        &mut self,
        now: Now,
        link: LinkId,
        direction: Direction,
        frame: Bytes,
    ) -> Result<(), WireError> {
        let message = match wire::decode(frame)? {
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
                self.pulse.stir();
                self.links.receive_scripts(link, &mut message)?;
            }
            _ => self.pulse.stir(),
        }
        match (direction, message) {
            (_, Message::Batch(batch)) => self.on_batch(now, link, batch)?,
            (_, Message::ScriptText(_)) => {}
            (_, Message::PublishClock(it)) => {
                (self.keyspace.pubsub).on_clock(&self.view, &mut self.links, &it.positions);
            }
            (_, it) if it.database().is_some() => self.on_sequencer_message(now, link, it),
            (_, it @ (Message::CutRequest(_) | Message::CutReply(_))) => {
                self.on_cut_message(now, Some(link), it);
            }
            (Direction::Accepted, it) => self.on_peer_request(now, link, it),
            (Direction::Dialled, it) => self.on_peer_reply(now, link, it),
        }
        Ok(())
    }

    /// A connection has ended. What was asked on it fails now, not at its deadline.
    pub fn on_link_closed(&mut self, now: MachineTime, link: LinkId) {
        self.pulse.stir();
        let now = self.time.judge(now);
        self.traces.hung_up(link);
        if let Some(peer) = self.links.close(link) {
            self.readiness.hung_up(peer);
            self.abilities.retain(|node| *node != peer);
            self.on_peer_lost(now, peer);
        }
    }

    /// The store has done something.
    pub fn on_store_done(&mut self, now: MachineTime, mut done: StoreDone) {
        self.pulse.stir();
        let now = self.time.judge(now);
        if let Some(reason) = &done.failed {
            tracing::error!(%reason, "the store has stopped");
            self.on_store_stopped(now, format!("the store has stopped: {reason}"));
        }
        if let Some(mark) = done.mark {
            self.clock.mark_persisted(mark);
            self.time.on_mark(now, true);
            self.sequencers.wake();
            self.retry_unstamped(now);
        }
        if done.mark_refused {
            self.time.on_mark(now, false);
            self.refuse_unstamped(now, u64::MAX);
        }
        if let Some(space) = done.disk {
            self.on_disk_measured(now, space);
        }
        if let Some(partitions) = done.damaged.take() {
            self.on_damage(partitions);
        }
        self.store.on_done(&done);
        self.abilities.work.on_store_done();
        if let Some(ledger) = &done.ledger {
            self.sequencers.on_ledger(ledger.clone());
        }
        self.on_sequenced(now, std::mem::take(&mut done.sequenced));
        let closed = self.closed_epoch();
        let (sync, mut desk) = self.anti_entropy(now);
        sync.on_store_done(&mut desk, &mut done);
        if self.view.load.is_some() && self.closed_epoch() > closed {
            self.send_pongs(now);
        }
        let cleanup = &mut self.proposer.cleanup;
        cleanup.on_blocked(now, std::mem::take(&mut done.kept_out));
        if let Some(left_over) = done.left_over.take() {
            cleanup.on_unfinished(now, left_over);
        }
        self.on_prepared(std::mem::take(&mut done.asked));
        self.on_merged(done.merges);
        self.on_pins_done(now, done.pins);
        if !done.candidates.is_empty() {
            self.with_keyspace(now, |it, cx| it.gc.note_candidates(cx, done.candidates));
        }
        if self.keyspace.eviction.is_active() {
            let (changes, watch_id) = (&done.cache_changes, done.cache_watch_id);
            self.with_keyspace(now, |it, cx| {
                it.eviction.on_store_done(cx, changes, watch_id)
            });
        }
        self.stats.hints_stored += done.hints_stored;
        self.stats.hints_dropped += done.hints_dropped;
        if let Some(pending) = done.hints_pending {
            self.on_hints_pending(now, pending);
        }
        for (target, records, token) in done.hint_batches {
            self.on_hints_read(now, target, records, token);
        }
    }

    /// The store's reader has answered; `None` means that it failed.
    pub fn on_read_done(
        &mut self,
        now: MachineTime,
        ticket: Ticket,
        query: &ReadQuery,
        answer: Option<ReadAnswer>,
    ) {
        let now = self.time.judge(now);
        self.abilities.work.on_read_done(query);
        self.on_read_answer(now, ticket, query, answer);
    }

    /// Time has passed: deadlines, hedges, health, hints.
    pub fn on_timer(&mut self, now: MachineTime) {
        let now = self.time.judge(now);
        while let Some(id) = self.hedging.due.pop_due(now.mono_ns) {
            self.on_hedge_due(now, id);
        }
        while let Some(id) = self.deadlines.pop_due(now.mono_ns) {
            match self.is_in_grace(now, id) {
                true => self.deadlines.insert(now.mono_ns + ability::RECHECK_NS, id),
                false => self.on_deadline(now, id),
            }
        }
        self.with_proposer(now, Proposer::on_timer);
        if self
            .sequencers
            .next_deadline_ns()
            .is_some_and(|at_ns| at_ns <= now.mono_ns)
        {
            self.sequencers.wake();
        }
        self.refuse_unstamped(now, now.mono_ns);
        self.refuse_late_turns(now);
        self.on_cut_timer(now);
        match self.is_draining {
            true => self.unblock(now, |it| it.unblock_prefix(&[])),
            false => self.unblock(now, |it| it.unblock_due(now)),
        }
        if self
            .sync
            .due_ns()
            .is_some_and(|due_ns| due_ns <= now.mono_ns)
        {
            let (sync, mut desk) = self.anti_entropy(now);
            sync.on_time(&mut desk);
        }
        if self.pulse.take_due(now.mono_ns) {
            for peer in self.links.tick(now.mono_ns) {
                tracing::warn!(%peer, "peer does not answer pings; treating it as unreachable");
                self.on_peer_lost(now, peer);
            }
            let mark = &mut self.store.batch.mark;
            self.time.tick(now, &self.rings, &mut self.clock, mark);
            self.stats.clock_ahead_us = self.time.ahead_us(now);
            self.measure_work(now);
            self.update_readiness(now);
            self.bypass_slow_replicas(now);
            self.retry_unstamped(now);
            self.tick_hints(now);
            if self.view.level >= FeatureLevel::VOTES && self.is_store_open {
                self.with_proposer(now, Proposer::tick);
            }
            if let Some(delay_us) = self.keyspace.gc.backpressure.adjust(now.mono_ns) {
                self.keyspace.delayed.set_delay(self.view.me, delay_us);
                self.send_pongs(now);
            }
            self.tick_sequencers(now);
            self.with_keyspace(now, Keyspace::tick);
            let eviction = &mut self.keyspace.eviction;
            eviction.share_reads(self.view.level, &self.rings, &mut self.links);
            self.tick_anti_entropy(now);
            self.settle_pulse(now.mono_ns);
        }
    }

    fn tick_anti_entropy(&mut self, now: Now) {
        let has_drained = self.sync.owes_acknowledgement(&self.rings) && self.has_drained();
        let (sync, mut desk) = self.anti_entropy(now);
        sync.tick(&mut desk, has_drained);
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

    /// Brings requests to and answers from this node's own replica round, and makes the batch
    /// ready.
    fn settle(&mut self, now: MachineTime) {
        let now = self.time.judge(now);
        self.take_turns(now);
        if self.keyspace.gc.can_continue() {
            self.with_keyspace(now, |it, cx| it.gc.collect(cx));
        }
        loop {
            if let Some((id, request)) = self.local_requests.pop_front() {
                let version = self.rings.version();
                self.serve(now, crate::store_io::ReplyTo::Me, id, version, request);
            } else if let Some((id, reply)) = self.local_replies.pop_front() {
                let me = self.view.me;
                self.on_reply(now, me, id, reply);
            } else if self.sequencers.has_work() {
                self.step_sequencers(now);
            } else if self.cuts.has_work() {
                self.step_cuts(now);
            } else {
                break;
            }
        }
        if self.sync.is_unsettled() {
            let (sync, mut desk) = self.anti_entropy(now);
            sync.settle(&mut desk);
        }
        self.store.batch.wall_ms = now.wall_ms();
        self.store.batch.mono_ns = now.mono_ns;
    }

    /// The unwritten bytes of a link, once its socket takes more: what it takes is to be taken off
    /// the front.
    pub fn link_output(&mut self, link: LinkId) -> Option<&mut BytesMut> {
        self.links.output(link)
    }

    /// When [`Core::on_timer`] wants to be called next, monotonic nanoseconds.
    pub fn next_deadline_ns(&mut self) -> u64 {
        let pending = &self.pending;
        self.hedging.due.prune(|id| pending.contains(id));
        self.deadlines.prune(|id| pending.contains(id));
        let waiting = self.awaiting_mark.iter();
        // With slow disks, some of these writes may wait beyond their deadlines.
        let mark = waiting.map(|it| self.unstamped_due_ns(it)).min();
        let sync = self.sync.due_ns();
        let late = self.turns.next_late_ns();
        let due = [
            self.hedging.due.next_ns(),
            self.deadlines.next_ns(),
            self.proposer.next_deadline_ns(),
            self.sequencers.next_deadline_ns(),
            self.cuts.next_deadline_ns(),
            mark,
            late,
            sync,
            self.keyspace.delayed.next_ns(),
            self.keyspace.blocked.next_deadline_ns(),
        ];
        due.into_iter()
            .flatten()
            .min()
            .unwrap_or(u64::MAX)
            .min(self.pulse.next_ns())
    }

    /// Requests served so far, as coordinator or as replica: who works in the background gives way
    /// while there are any.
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
        let kinds = [&stats.gets, &stats.puts, &stats.deletes, &stats.scans];
        kinds.into_iter().map(Outcomes::total).sum()
    }

    /// Counters and gauges.
    pub fn stats(&self) -> CoreStats {
        CoreStats {
            pending: (self.operations() + self.sync.in_flight()) as u64,
            pending_bytes: self.pending_bytes as u64,
            store_backlog: self.store.merges_unanswered() as u64,
            hints_pending: self.hinting.pending_total(),
            replies_dropped: self.links.replies_dropped,
            hint_backlog_bytes: self.store.hint_bytes_unanswered() as u64,
            link_backlog_bytes: self.links.greatest_backlog() as u64,
            scrub: self.sync.scrub_stats(),
            bounded_bytes: self.keyspace.eviction.bytes(),
            disk: self.disks.own,
            sequenced_databases: self.sequencers.leading() as u64,
            sequencer_gaps: self.sequencers.gaps() as u64,
            gc_delayed_replies: self.keyspace.delayed.count(),
            ..self.stats
        }
    }

    /// How it goes with anti-entropy here.
    pub fn sync_report(&self) -> SyncReport {
        self.sync.report()
    }

    /// What there is to tell those that lead a change of the ring, if it is something new.
    pub fn take_ring_report(&mut self) -> Option<RingReport> {
        let wanted = self.sequencers.wanted_epoch();
        let sequences = (
            self.has_joint_batches(),
            wanted.max(self.fence.wanted_epoch()),
        );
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

    // ---- common to the coordinator's parts ----------------------------------------------------

    /// Whether this node answers as a replica: also while it waits to become a part of the ring,
    /// and takes what is written to the next one.
    fn is_replica_serving(&self) -> bool {
        let holds_data = match self.view.standing {
            MemberState::Active => true,
            _ => self.rings.rings().holds_data(self.view.me),
        };
        holds_data && self.is_member_serving()
    }

    /// Whether this node is a member in working order, on the ring or not.
    fn is_member_serving(&self) -> bool {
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
    fn is_usable(&self, node: NodeId) -> bool {
        if node == self.view.me {
            self.is_replica_serving()
        } else {
            self.links.is_usable(node)
        }
    }

    fn partition_of(&self, key: &[u8]) -> PartitionId {
        partition_of(key, self.rings.partition_count())
    }

    fn epoch(&self) -> Epoch {
        self.view.epoch
    }

    /// An answer of a replica to one of this node's operations.
    fn on_reply(&mut self, now: Now, from: NodeId, id: u64, reply: ReplicaReply) {
        let Some(reply) = self.admit_reply(now, id, reply) else {
            return;
        };
        if paxos::is_proposer_id(id) {
            return self.with_proposer(now, |proposer, cx| proposer.on_reply(cx, from, id, reply));
        }
        if self.traces.has(id) {
            self.trace_reply(id, from, &reply);
        }
        match (self.pending.get_mut(id), reply) {
            (Some(Pending::Write(_)), ReplicaReply::Newer(top, never)) => {
                self.on_write_outrun(now, id, from, top, never);
            }
            (Some(Pending::Write(_)), ReplicaReply::Outvoted(top, never)) => {
                self.on_write_outvoted(now, id, from, top, never);
            }
            (Some(Pending::Read(_)), ReplicaReply::Newer(..)) => {
                self.on_repair_outrun(now, id, from);
            }
            (Some(_), ReplicaReply::Outvoted(..)) => {
                self.on_reply(now, from, id, ReplicaReply::Put(Status::Outvoted));
            }
            // To all others it is as good as what they sent.
            (Some(_), ReplicaReply::Newer(..)) => {
                self.on_reply(now, from, id, ReplicaReply::Put(Status::Ok));
            }
            (Some(Pending::Write(_)), ReplicaReply::Put(status)) => {
                self.on_write_reply(now, id, from, status);
            }
            (Some(Pending::Read(_)), ReplicaReply::Get(status, reading)) => {
                self.on_get_reply(now, id, from, status, reading);
            }
            (Some(Pending::Read(_)), ReplicaReply::Put(status)) => {
                self.on_repair_reply(now, id, from, status);
            }
            (Some(Pending::Scan(_)), ReplicaReply::Page(status, page)) => {
                self.on_page_reply(now, id, from, status, page);
            }
            (Some(Pending::Scan(_)), ReplicaReply::Count(status, count)) => {
                self.on_count_reply(now, id, from, status, count);
            }
            (Some(Pending::HintDelivery(_)), ReplicaReply::Put(status)) => {
                self.on_hint_reply(now, id, status);
            }
            (Some(Pending::Survey(_)), ReplicaReply::Get(status, reading)) => {
                self.on_survey_answer(id, from, SurveyAnswer::Holding(status, reading));
            }
            // The operation has ended, or the answer is not one to its question.
            _ => {}
        }
    }

    /// A peer cannot be asked any more: everything that waits for it moves on at once.
    fn on_peer_lost(&mut self, now: Now, peer: NodeId) {
        let ids = self.pending.ids();
        self.with_proposer(now, |proposer, cx| proposer.on_peer_lost(cx, peer));
        self.on_sequencer_lost(now, peer);
        self.on_cut_peer_lost(now, peer);
        // This node may miss the peer's writes, so its blocked clients register again.
        self.unblock(now, |it| it.unblock_prefix(&[]));
        for id in ids {
            match self.pending.get_mut(id) {
                Some(Pending::Write(op)) => {
                    if let Some(index) = op.replicas.index_of(peer) {
                        self.on_write_failed(now, id, index, false);
                    }
                }
                Some(Pending::Read(op)) => {
                    if let Some(index) = op.replicas.index_of(peer) {
                        self.on_read_failed(now, id, index);
                    }
                }
                Some(Pending::Scan(op)) => {
                    if let Some(index) = op.replicas.index_of(peer) {
                        self.on_scan_failed(now, id, index);
                    }
                }
                Some(Pending::HintDelivery(op)) if op.target == peer => {
                    self.on_delivery_failed(now, id);
                }
                Some(Pending::Survey(_)) => self.on_survey_answer(id, peer, SurveyAnswer::Lost),
                Some(Pending::HintDelivery(_)) | None => {}
            }
        }
        let (sync, mut desk) = self.anti_entropy(now);
        sync.on_peer_lost(&mut desk, peer);
    }

    fn on_deadline(&mut self, now: Now, id: u64) {
        match self.pending.get_mut(id) {
            Some(Pending::Write(_)) => self.on_write_deadline(now, id),
            Some(Pending::Read(_)) => self.on_read_deadline(now, id),
            Some(Pending::Scan(_)) => self.on_scan_deadline(now, id),
            Some(Pending::HintDelivery(_)) => self.on_delivery_failed(now, id),
            Some(Pending::Survey(_)) => self.end_survey(id),
            None => {}
        }
    }
}
