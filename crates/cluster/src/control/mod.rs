//! The control part of a node: gossip, Raft and what ties them together, without any I/O of its
//! own but the disk's.
//!
//! Inputs are datagrams, messages, administration requests and the time; [`Control::turn`] works
//! them off; [`Control::outputs`] is what is to be sent and shown. The shell (a thread with
//! sockets, or the simulator) owns the sockets and calls [`Control::sync_storage`] when asked to.
//!
//! **Invariants**
//!
//! 1. A cluster is born by an explicit [`AdminRequest::Init`], never by a timeout, and its birth
//!    goes on after a crash at any point: the plan is durable before the first step.
//! 2. A directory that has a cluster id keeps it for ever and refuses messages of other clusters.
//!    Only with the whole cluster it goes over into another one, when an administrator forms that
//!    anew from the nodes that are left ([`crate::reform`]).
//! 3. A start of a node serves nothing before the cluster has agreed on its start number; one whose
//!    number was used by another start (a copied or restored directory) stops.
//! 4. Gossip only says whom to invite and where to reach whom; members and votes are Raft's.
//! 5. The ring changes by agreed commands alone. The leader proposes what is due; whether its
//!    conditions are met the agreed state judges by itself.
//!
//! **Parts.** [`Control`] takes what comes from outside to the part that it is for. Each part has a
//! state that no other part sees, and works with this node's ways to the others, which all share
//! (`local`, and in it `consensus`). So a change in one of them cannot touch the state of another:
//!
//! | part | what |
//! |---|---|
//! | `birth` | how this node gets its cluster |
//! | `announce` | having this start agreed on, and doubting it |
//! | `report` | telling the cluster how far this member is with a change of the ring |
//! | `features` | finding out what all members know |
//! | `lead` | what the cluster needs, while this node leads it; decided in `duties` |
//! | `ring` | changes of the ring that administrators ask for |
//! | `reform` | forming the cluster anew from the nodes that are left |
//! | `detour` | ways round broken links |
//! | `meet` | looking for members that gossip has lost |
//! | `show` | the [`ClusterView`] |
//!
//! What it does not do: stream, verify or drop data. The shell says when this node has acknowledged
//! a version ([`Control::on_acked`]) and when it holds what it gains ([`Control::on_ready`]).

mod announce;
mod api;
mod birth;
mod consensus;
mod detour;
mod duties;
mod features;
mod lead;
mod local;
mod meet;
mod messages;
mod reform;
mod report;
mod ring;
mod show;
mod voters;
mod watch;

pub(crate) use birth::{BirthPlan, Word, forget_birth};
pub(crate) use voters::first_voters;

pub use api::{
    AdminError, AdminReply, AdminRequest, ControlConfig, ControlCounters, ControlError,
    ControlOutputs, RingMode, RingRequest,
};

use std::io;
use std::sync::Arc;

use mds_disk::Disk;
use mds_disk::datadir::DataDir;
use mds_raft::state::check_info;
use mds_types::{Epoch, FeatureLevel, NodeId, TopologyVersion};

use crate::gossip;
use crate::view::ClusterView;
use consensus::Event;
use local::LocalNode;

/// How often the control part looks after what no event drives: invitations, announcements,
/// duties. Nanoseconds.
const TICK_NS: u64 = 100_000_000;

/// The control part of one node. See the module's chapter.
pub struct Control {
    local: LocalNode,
    birth: birth::Birth,
    announcing: announce::Announcing,
    reports: report::Reports,
    clocks: report::Clocks,
    knowledge: features::Knowledge,
    leading: lead::Leading,
    ring_changes: ring::RingChanges,
    reforming: reform::Reforming,
    detours: detour::Detours,
    meeting: meet::Meeting,
    shown: show::Shown,
    next_tick_ns: u64,
    is_failure_told: bool,
}

/// Whether a node may be set up like this.
fn check(config: &ControlConfig) -> Result<(), ControlError> {
    check_info(&config.info).map_err(ControlError::Config)?;
    let bytes = gossip::info_bytes(&config.info);
    if bytes > gossip::INFO_BYTES_MAX {
        return Err(ControlError::Config(format!(
            "the name, zone and addresses of this node take {bytes} bytes together: at most {} fit \
             in a gossip datagram",
            gossip::INFO_BYTES_MAX
        )));
    }
    if config.info.peer_addr.is_empty() {
        return Err(ControlError::Config(
            "this node has no peer address".to_owned(),
        ));
    }
    let raft = config.raft.config();
    raft.map_err(|error| ControlError::Config(error.to_string()))?;
    Ok(())
}

impl Control {
    /// Opens the control part of a data directory. Reads the disk, and goes on with a birth or an
    /// adoption that a crash interrupted.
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
        check(&config)?;
        let successor = crate::reform::resume(&disk, &mut home)?;
        let mut local = LocalNode::open(disk, home, boot, config, mono_ns)?;
        let birth = birth::Birth::resume(&mut local)?;
        let mut shown = show::Shown::new(&local);
        shown.refresh(&mut local);
        Ok(Control {
            birth,
            announcing: announce::Announcing::default(),
            reports: report::Reports::default(),
            clocks: report::Clocks::default(),
            knowledge: features::Knowledge::new(FeatureLevel::KNOWN),
            leading: lead::Leading::new(local.config.epoch_interval_ms),
            ring_changes: ring::RingChanges::default(),
            reforming: reform::Reforming::new(successor),
            detours: detour::Detours::default(),
            meeting: meet::Meeting::default(),
            shown,
            next_tick_ns: mono_ns,
            is_failure_told: false,
            local,
        })
    }

    /// Takes part as one that knows features up to `level`, as an older version does. To be called
    /// before the first turn.
    pub fn know(&mut self, level: FeatureLevel) {
        self.knowledge = features::Knowledge::new(level);
    }

    /// Keeps the cluster's feature level from rising above `max`. A higher level that is in force
    /// already is used all the same. To be called after [`Self::know`].
    pub fn hold_level(&mut self, max: FeatureLevel) {
        self.knowledge.hold(max);
    }

    /// Takes a gossip datagram.
    pub fn on_datagram(&mut self, mono_ns: u64, bytes: &[u8]) {
        if self.local.is_running() {
            self.local.gossip.on_datagram(mono_ns, bytes);
        }
    }

    /// Peers that gossip holds for alive, although they have not answered: one of them is dead if
    /// it does not contradict.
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
            } => self.birth.init(local, id, config, expected_nodes),
            AdminRequest::Reform { lost } => self.reforming.begin(local, id, lost),
            AdminRequest::Ring { request, ask } => {
                self.ring_changes.begin(local, id, request, ask);
            }
            AdminRequest::TransitionStatus => {
                let status = self.shown.view().transition.clone();
                local.answer(id, Ok(AdminReply::Status(status)));
            }
        }
    }

    /// Administrators' requests that wait for their answer here.
    pub fn requests_waiting(&self) -> usize {
        self.ring_changes.count()
    }

    /// This node's requests that it began under versions of the ring before this one have ended,
    /// and it will remember the version over restarts: says so to the cluster, until it is agreed
    /// on.
    pub fn on_acked(&mut self, version: TopologyVersion) {
        self.reports.acked(version);
    }

    /// This node holds, verified, what it gains in the change of the ring: says so to the cluster.
    /// `version` is that of the rings under which it was verified.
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
    /// clock, microseconds since 1970: floors of epochs are made of it, nothing else.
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
        }
        self.birth.answer_inits(&mut self.local);
        self.ring_changes.give_up(&mut self.local);
        self.shown.refresh(&mut self.local);
    }

    fn advance(&mut self, mono_ns: u64) {
        self.local.now_ns = self.local.now_ns.max(mono_ns);
    }

    fn run_tasks(&mut self) {
        let local = &mut self.local;
        for event in local.consensus.turn(local.now_ns) {
            match event {
                Event::Announced(outcome) => self.announcing.on_announced(local, outcome),
                Event::RingAnswered(key, outcome) => {
                    self.ring_changes.on_reply(local, key, outcome);
                }
            }
        }
        if let Some(reason) = local.consensus.failure() {
            local.fail(reason);
        }
    }

    /// Does what no event drives. The order is part of what a seed stands for.
    fn tick(&mut self) {
        let local = &mut self.local;
        self.announcing.watch_for_copies(local);
        self.detours.retain(|node| local.knows(node));
        self.birth.pursue(local);
        self.meeting.knock(local);
        self.birth.invite(local);
        self.announcing.announce(local);
        self.reports.send(local);
        self.leading.want_epoch(self.reports.wanted_epoch());
        self.ring_changes.pass_on(local);
        let plan = self.birth.plan();
        self.knowledge.tell(local);
        self.leading
            .lead(local, plan, &mut self.clocks, &self.knowledge);
        self.reforming.tick(local);
    }

    /// When [`Control::turn`] has something to do again, if nothing comes from outside.
    pub fn next_deadline(&self) -> Option<u64> {
        if !self.local.is_running() {
            return None;
        }
        let tasks = self.local.consensus.next_deadline();
        let others = [tasks, self.local.gossip.next_deadline()];
        let others = others.into_iter().flatten();
        others.chain([self.next_tick_ns]).min()
    }

    /// Takes what has collected since the last call.
    pub fn outputs(&mut self) -> ControlOutputs {
        let messages = self.outgoing_messages();
        let local = &mut self.local;
        let failure = local.failure().filter(|_| !self.is_failure_told).cloned();
        self.is_failure_told |= failure.is_some();
        ControlOutputs {
            datagrams: local.gossip.take_datagrams(),
            messages,
            view: self.shown.news(),
            admin: std::mem::take(&mut local.answers),
            wants_sync: local.is_running() && local.consensus.wants_sync(),
            fatal: failure,
        }
    }

    /// Makes Raft's log durable and tells Raft. Blocks for as long as the disk takes. Call
    /// [`Control::turn`] afterwards.
    ///
    /// # Errors
    /// If the disk fails; the control part has stopped then, and says so in its outputs too.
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
        self.shown.view()
    }

    /// The number drawn at this start: part of this node's [`crate::Hello`].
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

    /// Goes in peace: tells gossip, so that the others need not find out. Send what
    /// [`Control::outputs`] then holds, and stop.
    pub fn leave(&mut self, mono_ns: u64) {
        self.advance(mono_ns);
        if self.local.is_running() {
            self.local.gossip.leave(mono_ns);
        }
    }

    /// Dies at once: no task runs any more, nothing is answered, sent or synced.
    pub fn kill(self) {
        drop(self);
    }
}

#[cfg(test)]
mod tests;
