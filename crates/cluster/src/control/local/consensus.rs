//! Raft in this node: its executor, its log and the replicated state.
//!
//! All proposals and all reads of the replicated state go through this module. No other module
//! keeps an openraft handle, or sees the executor.
//!
//! **Invariants**
//!
//! 1. Every call into Raft happens inside the executor, and its handles end there too.
//! 2. A task's result is queued as an [`Event`] until all tasks have run.
//! 3. When a planned cluster is abandoned, all of this is replaced ([`Consensus::renew`]): the
//!    tasks of its Raft stop, and their events are dropped.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use mds_raft::exec::{Exec, lock};
use mds_raft::rt::Rt;
use mds_raft::state::{ClusterState, Command, follows};
use mds_raft::{
    Applied, LogId, LogStore, Machine, Net, Questions, Raft, RaftReply, RaftRpc, RaftTiming,
    Sender, StoredMembership, TypeConfig,
};
use mds_types::NodeId;
use openraft::{EmptyNode, EntryPayload, LogIdOptionExt, RaftMetrics, ServerState};
use openraft_rt::AsyncRuntime;

use crate::config::ControlError;
use crate::decoded::{DecodedEntry, DecodedLog};
use crate::outbox::Outbox;
use crate::view::{RaftRole, RaftStatus};
use crate::wire::{Body, Proposed, RingOutcome};

/// How long a proposal may take before its proposer stops waiting; it may still be committed.
pub(crate) const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(3);

/// The most requests of other nodes in progress. Further ones are dropped, and their senders retry.
const ANSWERING_MAX: usize = 1024;

/// A learner gets a vote only when it misses at most this many entries: with a vote, its lag would
/// hold up commits.
const PROMOTE_LAG_ENTRIES_MAX: u64 = 64;

/// The result of a task.
pub(crate) enum Event {
    /// This start's announcement was answered.
    Announced(Proposed),
    /// An administrator's request about the ring was answered.
    RingAnswered(u64, RingOutcome),
}

/// One Raft, once the node is part of a cluster.
struct Running {
    raft: Raft,
    log: LogStore,
    applied: Arc<Mutex<Applied>>,
}

/// Counts a request for as long as it is in progress.
pub(crate) struct Answering(Arc<AtomicUsize>);

impl Drop for Answering {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Raft's voters and learners, as the leader sees them.
pub(crate) struct RaftMembers {
    /// During joint consensus, those of both configurations.
    pub(crate) voters: BTreeSet<NodeId>,
    /// During joint consensus, the voters of the new configuration.
    pub(crate) next_voters: Option<BTreeSet<NodeId>>,
    pub(crate) learners: BTreeSet<NodeId>,
    /// Those that have acknowledged nearly the whole log to this leader.
    pub(crate) caught_up: BTreeSet<NodeId>,
}

/// The state after a node's whole log, including uncommitted entries.
pub(crate) struct EndOfLog {
    pub(crate) last: Option<LogId>,
    pub(crate) state: ClusterState,
    /// One set, or two while they change.
    pub(crate) voters: Vec<BTreeSet<NodeId>>,
}

/// Caches the voters of one membership, because listing them is expensive and they rarely change.
#[derive(Default)]
struct Voters {
    of: Option<Arc<StoredMembership>>,
    nodes: Vec<NodeId>,
}

impl Voters {
    fn of(&mut self, membership: &Arc<StoredMembership>) -> Vec<NodeId> {
        let is_same = |known| Arc::ptr_eq(known, membership);
        if !self.of.as_ref().is_some_and(is_same) {
            self.nodes = membership.voter_ids().collect();
            self.of = Some(membership.clone());
        }
        self.nodes.clone()
    }
}

/// The control plane's interface to Raft.
pub(crate) struct Consensus {
    exec: Arc<Exec>,
    outbox: Outbox,
    /// Outstanding Raft requests to other nodes.
    questions: Questions,
    running: Option<Running>,
    events: Arc<Mutex<Vec<Event>>>,
    answering: Arc<AtomicUsize>,
    /// Requests that were dropped because too many were in progress.
    shed: u64,
    /// A leader has found this start's log to be what it expects.
    log_confirmed: Arc<AtomicBool>,
    /// A leader task is running.
    performing: Arc<AtomicBool>,
    voters: Voters,
}

/// Proposes a command, if this node is the leader.
pub(crate) async fn propose(raft: &Raft, command: Command) -> Proposed {
    match Rt::timeout(PROPOSAL_TIMEOUT, raft.propose(command)).await {
        Ok(Ok(written)) => Proposed::Applied(written.data),
        Ok(Err(error)) => match error.forward_to_leader() {
            Some(forward) => Proposed::NotLeader(forward.leader_id),
            None => Proposed::Unknown,
        },
        Err(_) => Proposed::Unknown,
    }
}

impl Consensus {
    /// An executor without a Raft. Raft's messages will go to the outbox.
    pub(crate) fn new(seed: u64, now_ns: u64, outbox: Outbox) -> Consensus {
        Consensus {
            exec: Exec::new(seed, now_ns),
            outbox,
            questions: Questions::seeded(seed),
            running: None,
            events: Arc::default(),
            answering: Arc::default(),
            shed: 0,
            log_confirmed: Arc::default(),
            performing: Arc::default(),
            voters: Voters::default(),
        }
    }

    /// Stops the Raft of an abandoned cluster.
    pub(crate) fn renew(&mut self, seed: u64, now_ns: u64) {
        let (shed, questions) = (self.shed, self.questions.clone());
        *self = Consensus::new(seed, now_ns, self.outbox.clone());
        // Request IDs keep counting, so that no late reply matches a request of the next cluster.
        (self.shed, self.questions) = (shed, questions);
    }

    /// Starts Raft on what the directory holds.
    pub(crate) fn start(
        &mut self,
        me: NodeId,
        timing: &RaftTiming,
        log: LogStore,
        machine: Machine,
        now_ns: u64,
    ) -> Result<(), ControlError> {
        let applied = machine.applied();
        let net = Net::new(me, self.questions.clone(), Arc::new(self.outbox.clone()));
        let config = timing.config();
        let config = config.map_err(|error| ControlError::Config(error.to_string()))?;
        let started = Arc::new(Mutex::new(None));
        let (slot, log_for_raft) = (started.clone(), log.clone());
        self.exec.enter(|| {
            drop(Rt::spawn(async move {
                let raft = Raft::start(me, config, net, log_for_raft, machine).await;
                *lock(&slot) = Some(raft);
            }));
        });
        self.exec.turn(now_ns);
        // All its disk accesses are done in line, so one turn is enough.
        let raft = match lock(&started).take() {
            Some(Ok(raft)) => raft,
            Some(Err(error)) => return Err(ControlError::Raft(error.to_string())),
            None => {
                return Err(ControlError::Raft("its startup blocked".to_owned()));
            }
        };
        self.running = Some(Running { raft, log, applied });
        Ok(())
    }

    /// Whether there is a Raft: whether this node is part of a cluster.
    pub(crate) fn is_started(&self) -> bool {
        self.running.is_some()
    }

    /// Gives a new cluster's Raft its first configuration, unless its log holds anything.
    pub(crate) fn initialize(&self, voters: &[NodeId]) {
        let is_pristine = |running: &Running| running.log.is_pristine();
        if !self.running.as_ref().is_some_and(is_pristine) {
            return;
        }
        let voters = voters.iter().map(|node| (*node, EmptyNode::new()));
        let voters: BTreeMap<NodeId, EmptyNode> = voters.collect();
        self.spawn(|raft| async move {
            if let Err(error) = raft.initialize(voters).await {
                // Raft refuses a second initialization, which is harmless.
                tracing::info!(%error, "Raft initialization skipped");
            }
        });
    }

    /// Runs the tasks until all are idle, and returns their events.
    pub(crate) fn turn(&mut self, now_ns: u64) -> Vec<Event> {
        self.exec.turn(now_ns);
        std::mem::take(&mut *lock(&self.events))
    }

    pub(crate) fn next_deadline(&self) -> Option<u64> {
        self.exec.next_deadline()
    }

    /// No task runs any more.
    pub(crate) fn stop(&self) {
        self.exec.kill();
    }

    /// Why it cannot go on, if it cannot.
    pub(crate) fn failure(&self) -> Option<String> {
        if let Some(message) = self.exec.panicked() {
            return Some(format!("a task of the control plane panicked: {message}"));
        }
        let stopped = self.metrics(|metrics| metrics.running_state.clone().err())?;
        stopped.map(|fatal| format!("Raft has stopped: {fatal}"))
    }

    /// Whether appends to the log wait for a sync.
    pub(crate) fn wants_sync(&self) -> bool {
        let running = self.running.as_ref();
        running.is_some_and(|running| running.log.wants_sync())
    }

    /// Makes the log durable and tells Raft.
    pub(crate) fn sync(&self) -> io::Result<()> {
        match &self.running {
            Some(running) => self.exec.enter(|| running.log.sync()),
            None => Ok(()),
        }
    }

    /// Reads the replicated state, as far as this node has applied it.
    pub(crate) fn state<R>(&self, look: impl FnOnce(&ClusterState) -> R) -> Option<R> {
        let running = self.running.as_ref()?;
        Some(look(&lock(&running.applied).state))
    }

    /// What this node has applied, for a task that looks at it later.
    pub(crate) fn applied(&self) -> Option<Arc<Mutex<Applied>>> {
        self.running.as_ref().map(|running| running.applied.clone())
    }

    /// The log behind the entry `after`, for display.
    pub(crate) fn decoded_log(&self, after: u64) -> Option<DecodedLog> {
        let running = self.running.as_ref()?;
        let applied = lock(&running.applied).last.map_or(0, |last| last.index);
        let (entries, _) = running.log.behind(after);
        let entries = entries.iter().map(DecodedEntry::from).collect();
        Some(DecodedLog { applied, entries })
    }

    /// What the whole log leads to.
    pub(crate) fn end_of_log(&self) -> Option<EndOfLog> {
        let running = self.running.as_ref()?;
        let (mut state, applied, membership) = {
            let applied = lock(&running.applied);
            let membership = applied.membership.clone();
            (applied.state.clone(), applied.last, membership)
        };
        let (entries, last) = running.log.behind(applied.map_or(0, |last| last.index));
        let mut voters = membership.membership().get_joint_config().clone();
        for entry in &entries {
            match &entry.payload {
                EntryPayload::Normal(command) => drop(state.apply(command)),
                EntryPayload::Membership(changed) => voters = changed.get_joint_config().clone(),
                EntryPayload::Blank => {}
            }
        }
        Some(EndOfLog {
            last: last.max(applied),
            state,
            voters,
        })
    }

    /// The nonce of a node's latest accepted start in this node's log; 0 if there is none. Entries
    /// count before they are applied: after a restart a leader has applied little, but its log
    /// holds every committed entry.
    pub(crate) fn agreed_start(&self, node: NodeId) -> u64 {
        let Some(running) = &self.running else {
            return 0;
        };
        let (known, applied) = {
            let applied = lock(&running.applied);
            let member = applied.state.members.get(&node);
            (
                member.map(|member| (member.boot, member.boot_nonce)),
                applied.last.as_ref().map_or(0, |last| last.index),
            )
        };
        let (mut boot, mut nonce) = known.unwrap_or_default();
        for (next, drawn, earlier) in running.log.starts_after(applied, node) {
            if follows(boot, nonce, next, &earlier) {
                (boot, nonce) = (next, drawn);
            }
        }
        nonce
    }

    fn metrics<R>(&self, look: impl FnOnce(&RaftMetrics<TypeConfig>) -> R) -> Option<R> {
        let running = self.running.as_ref()?;
        Some(self.exec.enter(|| running.raft.metrics(look)))
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.metrics(|metrics| metrics.state.is_leader()) == Some(true)
    }

    /// The leader, as far as this node knows.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.metrics(|metrics| metrics.current_leader).flatten()
    }

    /// The voters, as far as this node knows.
    pub(crate) fn voters(&self) -> Vec<NodeId> {
        let voters = self.metrics(|metrics| metrics.membership_config.voter_ids().collect());
        voters.unwrap_or_default()
    }

    /// The voters and learners, for the leader.
    pub(crate) fn raft_members(&self) -> Option<RaftMembers> {
        self.metrics(|metrics| {
            let membership = metrics.membership_config.membership();
            let last = metrics.last_log_index.unwrap_or(0);
            let matched = metrics.replication.iter().flatten();
            let caught_up = matched.filter(|(_, matched)| {
                matched.is_some()
                    && matched.next_index().saturating_add(PROMOTE_LAG_ENTRIES_MAX) > last
            });
            RaftMembers {
                voters: membership.voter_ids().collect(),
                next_voters: membership.get_joint_config().get(1).cloned(),
                learners: membership.non_write_voter_ids().collect(),
                caught_up: caught_up.map(|(node, _)| *node).collect(),
            }
        })
    }

    /// This node's Raft status, and the revision of its applied state.
    pub(crate) fn status(&mut self) -> (RaftStatus, u64) {
        let Some(running) = &self.running else {
            return (RaftStatus::default(), 0);
        };
        let (applied, chain, revision) = {
            let applied = lock(&running.applied);
            let last = applied.last.map(|last| last.index);
            let chain = applied.chain.filter(|_| last.is_some());
            (last.unwrap_or(0), chain, applied.revision)
        };
        let voters = &mut self.voters;
        let status = self.exec.enter(|| {
            running.raft.metrics(|metrics| RaftStatus {
                role: match metrics.state {
                    ServerState::Learner => RaftRole::Learner,
                    ServerState::Follower => RaftRole::Follower,
                    ServerState::Candidate => RaftRole::Candidate,
                    ServerState::Leader => RaftRole::Leader,
                    ServerState::Shutdown => RaftRole::None,
                },
                leader: metrics.current_leader,
                term: metrics.current_term,
                applied,
                chain,
                has_diverged: false,
                voters: voters.of(&metrics.membership_config),
            })
        });
        (status, revision)
    }

    fn spawn<T: Future<Output = ()> + Send + 'static>(&self, task: impl FnOnce(Raft) -> T) {
        if let Some(running) = &self.running {
            let raft = running.raft.clone();
            self.exec.enter(|| drop(Rt::spawn(task(raft))));
        }
    }

    /// A function with which a task queues its event.
    pub(crate) fn event_sender(&self) -> impl FnOnce(Event) + Send + use<> {
        let events = self.events.clone();
        move |event| lock(&events).push(event)
    }

    /// Proposes a command, if this node is the leader. `on_outcome` runs later, in a task of its
    /// own.
    pub(crate) fn propose(
        &self,
        command: Command,
        on_outcome: impl FnOnce(Proposed) + Send + 'static,
    ) {
        self.spawn(|raft| async move { on_outcome(propose(&raft, command).await) });
    }

    /// Whether a leader task is running. Only one runs at a time.
    pub(crate) fn is_performing(&self) -> bool {
        self.performing.load(Ordering::Relaxed)
    }

    /// Starts a leader task.
    pub(crate) fn perform<T: Future<Output = ()> + Send + 'static>(
        &self,
        task: impl FnOnce(Raft) -> T,
    ) {
        let performing = self.performing.clone();
        performing.store(true, Ordering::Relaxed);
        self.spawn(|raft| {
            let task = task(raft);
            async move {
                task.await;
                performing.store(false, Ordering::Relaxed);
            }
        });
    }

    /// A permit to handle another node's request, unless too many are in progress.
    pub(crate) fn begin_answer(&mut self) -> Option<Answering> {
        self.running.as_ref()?;
        if self.answering.load(Ordering::Relaxed) >= ANSWERING_MAX {
            self.shed += 1;
            return None;
        }
        self.answering.fetch_add(1, Ordering::Relaxed);
        Some(Answering(self.answering.clone()))
    }

    /// Requests that were dropped because too many were in progress.
    pub(crate) fn shed(&self) -> u64 {
        self.shed
    }

    /// Handles a Raft request of another node.
    pub(crate) fn on_request(&mut self, from: NodeId, addr: String, id: u64, rpc: RaftRpc) {
        let Some(answering) = self.begin_answer() else {
            return;
        };
        let (outbox, log_confirmed) = (self.outbox.clone(), self.log_confirmed.clone());
        self.spawn(|raft| async move {
            let reply = raft.answer(rpc).await;
            if reply.confirms_log() {
                log_confirmed.store(true, Ordering::Relaxed);
            }
            outbox.send_to_start(from, addr, Body::RaftReply { id, reply });
            drop(answering);
        });
    }

    /// Lets the timeouts of Raft's requests to a node follow its distance.
    pub(crate) fn set_distance(&self, node: NodeId, distance: Duration) {
        self.questions.set_distance(node, distance);
    }

    /// Handles a Raft reply of another node.
    pub(crate) fn on_reply(&self, from: NodeId, start: Sender, id: u64, reply: RaftReply) {
        let questions = &self.questions;
        self.exec
            .enter(|| questions.answered(from, start, id, reply));
    }

    /// Whether this start's log is known to be what the cluster expects. Missing entries reveal a
    /// copied directory.
    pub(crate) fn is_log_confirmed(&self) -> bool {
        self.log_confirmed.load(Ordering::Relaxed) || self.is_leader()
    }
}

impl Drop for Consensus {
    fn drop(&mut self) {
        let running = self.running.take();
        self.exec.enter(|| drop(running));
        self.exec.kill();
    }
}
