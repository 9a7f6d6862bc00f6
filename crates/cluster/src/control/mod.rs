//! The control plane of a node: gossip, Raft and what connects them. Its only I/O is on the disk.
//!
//! The inputs are datagrams, messages, administrators' requests and the time. [`Control::turn`]
//! processes them, and [`Control::outputs`] returns what is to be sent and published. The shell (a
//! thread with sockets, or the simulator) calls [`Control::sync_storage`] when asked to.
//!
//! **Invariants**
//!
//! 1. A cluster is created by an explicit [`AdminRequest::Init`], never by a timeout. The bootstrap
//!    resumes after a crash at any point, because its plan is durable before the first step.
//! 2. A directory keeps its cluster ID permanently, and refuses messages of other clusters. The
//!    exception is an administrator's [forced new cluster](crate::force_new_cluster).
//! 3. A start of a node serves nothing until its start number is committed. If another start has
//!    used that number (a copied or restored directory), it stops.
//! 4. Gossip only supplies addresses and candidates for invitation. Raft decides on members and
//!    voters.
//! 5. Only committed commands change the ring. The leader proposes them, and the replicated state
//!    machine checks their conditions.
//!
//! **Parts.** Each part owns its state. [`Control`] calls it with the `LocalNode`, which holds what
//! all of them share. A module uses only those above it in this table:
//!
//! | Module | Job |
//! |---|---|
//! | `local/` | This node's identity, gossip, outbox, Raft and round trips |
//! | `clocks` | The members' wall clocks, for the floors of epochs |
//! | `bootstrap/` | Creating a cluster, or joining one by invitation |
//! | `member/` | What every member does: announcing its start, reporting, entering the ring |
//! | `leader/` | The tasks of the Raft leader |
//! | `requests/` | Administrators' requests: ring changes, and forcing a new cluster |
//! | `pieces` | The transfer of messages that hold the cluster's state |
//! | `relay`, `send` | Outgoing messages, and their routes around broken links |
//! | `publisher` | The [`ClusterView`] |
//! | `dispatch` | Incoming messages: checks them, and calls the part that they are for |
//!
//! It does not copy, verify or drop data. The shell reports when this node has acknowledged a ring
//! version ([`Control::on_acked`]), and when it holds its new partitions ([`Control::on_ready`]).

mod bootstrap;
mod clocks;
mod dispatch;
mod leader;
mod local;
mod member;
mod pieces;
mod publisher;
mod relay;
mod requests;
mod send;

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use mds_disk::Disk;
use mds_disk::datadir::DataDir;
use mds_raft::state::ClusterState;
use mds_types::{Epoch, FeatureLevel, NodeId, TopologyVersion};

pub use self::local::ControlCounters;
use self::local::LocalNode;
use self::local::consensus::Event;
use self::member::{announce, features, rejoin, report, ring_entry};
use self::requests::{force_new_cluster, ring};
use crate::admin::{AdminError, AdminReply, AdminRequest};
use crate::config::{self, ControlConfig, ControlError};
use crate::decoded::DecodedLog;
use crate::view::ClusterView;

/// The interval of periodic work, such as invitations, announcements and the leader's tasks.
/// Nanoseconds.
const TICK_NS: u64 = 100_000_000;

/// A node that founds a cluster alone waits for nobody. So it has shorter ticks meanwhile, for a
/// limited time.
const FOUNDING_TICK_NS: u64 = 5_000_000;
const FOUNDING_NS_MAX: u64 = 1_000_000_000;

/// The control plane of one node.
pub struct Control {
    local: LocalNode,
    bootstrap: bootstrap::Bootstrap,
    announcer: announce::Announcer,
    reports: report::Reports,
    clocks: clocks::Clocks,
    levels: features::FeatureLevels,
    leader: leader::Leader,
    ring_changes: ring::RingChanges,
    force_new_cluster: force_new_cluster::ForceNewCluster,
    pieces: pieces::Pieces,
    relays: relay::Relays,
    rejoin: rejoin::Rejoin,
    ring_entry: ring_entry::RingEntry,
    publisher: publisher::ViewPublisher,
    /// When this start began to found a cluster alone.
    founding_since_ns: Option<u64>,
    next_tick_ns: u64,
    is_failure_reported: bool,
}

/// The outputs of a turn.
#[derive(Debug, Default)]
pub struct ControlOutputs {
    /// Gossip, for UDP: (`host:port`, bytes).
    pub datagrams: Vec<(String, Bytes)>,
    /// Control messages, each a whole: (node, its `host:port`, bytes). May be lost or reordered.
    pub messages: Vec<(NodeId, String, Bytes)>,
    /// The view, if it changed.
    pub view: Option<Arc<ClusterView>>,
    /// Answers to administration requests, by the id they came with.
    pub admin: Vec<(u64, Result<AdminReply, AdminError>)>,
    /// Call [`Control::sync_storage`] soon: others wait for it.
    pub wants_sync: bool,
    /// The control plane has failed, and the process has to stop.
    pub fatal: Option<String>,
}

impl Control {
    /// Opens the control plane of a data directory, and resumes a bootstrap or a cluster switch
    /// that a crash has interrupted.
    ///
    /// `home` is the directory on `disk`, and `boot` its start number, counted durably before this
    /// call ([`DataDir::next_boot`]).
    ///
    /// # Errors
    /// If the configuration is wrong, the disk fails, or the directory is damaged.
    pub fn open(
        disk: Arc<dyn Disk>,
        mut home: DataDir,
        boot: u64,
        config: ControlConfig,
        mono_ns: u64,
    ) -> Result<Control, ControlError> {
        config::check(&config)?;
        let successor = crate::force_new_cluster::resume(&disk, &mut home)?;
        let mut local = LocalNode::open(disk, home, boot, config, mono_ns)?;
        let bootstrap = bootstrap::Bootstrap::resume(&mut local)?;
        let mut publisher = publisher::ViewPublisher::new(&local);
        publisher.refresh(&mut local);
        Ok(Control {
            bootstrap,
            announcer: announce::Announcer::default(),
            reports: report::Reports::default(),
            clocks: clocks::Clocks::default(),
            levels: features::FeatureLevels::new(FeatureLevel::KNOWN),
            leader: leader::Leader::new(local.config.epoch_interval_ms),
            ring_changes: ring::RingChanges::default(),
            force_new_cluster: force_new_cluster::ForceNewCluster::new(successor),
            pieces: pieces::Pieces::default(),
            relays: relay::Relays::default(),
            rejoin: rejoin::Rejoin::default(),
            ring_entry: ring_entry::RingEntry::default(),
            publisher,
            founding_since_ns: None,
            next_tick_ns: mono_ns,
            is_failure_reported: false,
            local,
        })
    }

    /// Supports features only up to `level`, as an older version does. Call it before the first
    /// turn.
    pub fn know(&mut self, level: FeatureLevel) {
        self.levels = features::FeatureLevels::new(level);
    }

    /// Keeps the cluster's feature level from rising above `max`. A higher level that is in force
    /// already is used all the same. To be called after [`Self::know`].
    pub fn hold_level(&mut self, max: FeatureLevel) {
        self.levels.hold(max);
    }

    /// Takes a gossip datagram.
    pub fn on_datagram(&mut self, mono_ns: u64, bytes: &[u8]) {
        if self.local.is_running() {
            self.local.gossip.on_datagram(mono_ns, bytes);
        }
    }

    /// Peers that gossip suspects: they count as alive, but are declared dead unless they refute
    /// it.
    pub fn suspects(&self) -> impl Iterator<Item = NodeId> {
        self.local.gossip.suspects()
    }

    /// Takes an administrator's request; the answer comes with [`Control::outputs`] under `id`.
    pub fn on_admin(&mut self, mono_ns: u64, id: u64, request: AdminRequest) {
        self.advance(mono_ns);
        let local = &mut self.local;
        match request {
            AdminRequest::Init {
                config,
                expected_nodes,
            } => self.bootstrap.init(local, id, config, expected_nodes),
            AdminRequest::Reform { lost } => self.force_new_cluster.begin(local, id, lost),
            AdminRequest::Ring { request, ask } => {
                self.ring_changes.begin(local, id, request, ask);
            }
            AdminRequest::TransitionStatus => self.answer_status(id),
            AdminRequest::Approve(change) => {
                local.due_change.approve(&change);
                self.answer_status(id);
            }
        }
    }

    fn answer_status(&mut self, id: u64) {
        let status = self.publisher.view().transition.clone();
        self.local.answer(id, Ok(AdminReply::Status(status)));
    }

    /// Administrators' requests that wait for their answer here.
    pub fn requests_waiting(&self) -> usize {
        self.ring_changes.count()
    }

    /// This node has finished its requests under earlier ring versions, and has stored this version
    /// durably. That is reported until it is committed.
    pub fn on_acked(&mut self, version: TopologyVersion) {
        self.reports.acked(version);
    }

    /// This node holds its new partitions, and has verified them under the ring `version`. That is
    /// reported until it is committed.
    pub fn on_ready(&mut self, version: TopologyVersion) {
        self.reports.ready(version);
    }

    /// What this node has to report about damage in its store, if anything.
    pub fn on_store_report(&mut self, report: Option<crate::state::StoreReport>) {
        self.reports.store(report);
    }

    /// Asks the leader to reach this epoch ahead of its schedule, to have earlier ones verified.
    pub fn want_epoch(&mut self, epoch: Epoch) {
        self.reports.want_epoch(epoch);
    }

    /// Fires timers and runs tasks until nothing is left to do now. `wall_us` is the physical
    /// clock, microseconds since 1970: it is used only for the floors of epochs.
    pub fn turn(&mut self, mono_ns: u64, wall_us: u64) {
        self.advance(mono_ns);
        self.clocks.set_own(wall_us);
        if self.local.is_running() {
            let now_ns = self.local.now_ns;
            self.local.gossip.turn(now_ns);
            self.run_tasks();
            if now_ns >= self.next_tick_ns {
                self.next_tick_ns = now_ns + TICK_NS;
                self.tick();
                self.run_tasks();
            }
            if self.is_founding_alone() {
                self.next_tick_ns = self.next_tick_ns.min(now_ns + FOUNDING_TICK_NS);
            }
        }
        self.bootstrap.answer_inits(&mut self.local);
        self.ring_changes.expire(&mut self.local);
        let answers = &mut self.local.answers;
        for (_, answer) in answers.extract_if(.., |(id, _)| *id == ring_entry::OWN_REQUEST) {
            self.ring_entry.on_answer(answer);
        }
        self.publisher.refresh(&mut self.local);
    }

    fn is_founding_alone(&mut self) -> bool {
        let now_ns = self.local.now_ns;
        let plan = self.bootstrap.plan();
        if plan.is_some_and(|plan| plan.members.len() == 1) {
            self.founding_since_ns.get_or_insert(now_ns);
        }
        let is_done = |state: &ClusterState| state.level == FeatureLevel::KNOWN;
        (self.founding_since_ns).is_some_and(|since_ns| now_ns < since_ns + FOUNDING_NS_MAX)
            && self.local.consensus.state(is_done) != Some(true)
    }

    fn advance(&mut self, mono_ns: u64) {
        self.local.now_ns = self.local.now_ns.max(mono_ns);
    }

    fn run_tasks(&mut self) {
        let local = &mut self.local;
        for event in local.consensus.turn(local.now_ns) {
            match event {
                Event::Announced(outcome) => self.announcer.on_announced(local, outcome),
                Event::RingAnswered(key, outcome) => {
                    self.ring_changes.on_reply(local, key, outcome);
                }
            }
        }
        if let Some(reason) = local.consensus.failure() {
            local.fail(reason);
        }
    }

    /// Does the periodic work. A different order would change the simulator's run of every seed.
    fn tick(&mut self) {
        let local = &mut self.local;
        self.announcer.watch_for_copies(local);
        self.announcer.keep_committed_start(local);
        self.relays.retain(|node| local.knows(node));
        local.forget_distances();
        local.due_change.expire(local.now_ns);
        self.pieces.drop_idle(local.now_ns);
        self.bootstrap.advance(local);
        self.rejoin.probe(local);
        self.bootstrap.invite(local);
        self.announcer.announce(local);
        if let Some(epoch) = self.leader.overdue_epoch(local) {
            self.reports.want_epoch(epoch);
        }
        self.reports.send(local);
        self.leader.want_epoch(self.reports.wanted_epoch());
        self.ring_changes.forward(local);
        let plan = self.bootstrap.plan();
        self.levels.report(local);
        local.tell_log();
        self.leader
            .lead(local, plan, &mut self.clocks, &self.levels);
        self.force_new_cluster.tick(local);
        if let Some((request, ask)) = self.ring_entry.tick(local) {
            self.ring_changes
                .begin(local, ring_entry::OWN_REQUEST, request, ask);
        }
    }

    /// When [`Control::turn`] next has work, if no input arrives.
    pub fn next_deadline(&self) -> Option<u64> {
        if !self.local.is_running() {
            return None;
        }
        let tasks = self.local.consensus.next_deadline();
        let others = [tasks, self.local.gossip.next_deadline()];
        let others = others.into_iter().flatten();
        others.chain([self.next_tick_ns]).min()
    }

    /// Takes the outputs since the last call.
    pub fn outputs(&mut self) -> ControlOutputs {
        let mut encoder = send::Encoder {
            local: &mut self.local,
            pieces: &mut self.pieces,
            relays: &mut self.relays,
            clock_us: self.clocks.own_us(),
            plan: self.bootstrap.plan(),
        };
        let messages = encoder.take_messages();
        let local = &mut self.local;
        let failure = local
            .failure()
            .filter(|_| !self.is_failure_reported)
            .cloned();
        self.is_failure_reported |= failure.is_some();
        ControlOutputs {
            datagrams: local.gossip.take_datagrams(),
            messages,
            view: self.publisher.take_changed(),
            admin: std::mem::take(&mut local.answers),
            wants_sync: local.is_running() && local.consensus.wants_sync(),
            fatal: failure,
        }
    }

    /// Makes Raft's log durable and tells Raft. Blocks for as long as the disk takes. Call
    /// [`Control::turn`] afterwards.
    ///
    /// # Errors
    /// If the disk fails. The control plane has stopped then, and reports that in its outputs too.
    pub fn sync_storage(&mut self, mono_ns: u64) -> io::Result<()> {
        self.advance(mono_ns);
        if !self.local.is_running() {
            return Ok(());
        }
        let result = self.local.consensus.sync();
        if let Err(error) = &result {
            let reason = format!("cannot sync the Raft log: {error}");
            self.local.fail(reason);
        }
        result
    }

    /// What this node knows of its cluster.
    pub fn view(&self) -> &Arc<ClusterView> {
        self.publisher.view()
    }

    /// Raft's log behind the entry `after`, for display. `None` until the node is in a cluster.
    pub fn decoded_log(&self, after: u64) -> Option<DecodedLog> {
        self.local.consensus.decoded_log(after)
    }

    /// The random nonce of this start: part of this node's [`crate::Hello`].
    pub fn boot_nonce(&self) -> u64 {
        self.local.start.nonce
    }

    /// What was refused or dropped since this start.
    pub fn counters(&self) -> ControlCounters {
        let local = &self.local;
        let shed = local.counters.shed_messages + local.outbox.dropped() + local.consensus.shed();
        ControlCounters {
            gossip: local.gossip.counters(),
            shed_messages: shed,
            ..local.counters
        }
    }

    /// Leaves gossip gracefully, so that the others need not detect a failure. Send the remaining
    /// [`Control::outputs`], and stop.
    pub fn leave(&mut self, mono_ns: u64) {
        self.advance(mono_ns);
        if self.local.is_running() {
            self.local.gossip.leave(mono_ns);
        }
    }

    /// Stops as in a crash: no task runs any more, and nothing is answered, sent or synced.
    pub fn kill(self) {
        drop(self);
    }
}

#[cfg(test)]
mod tests;
