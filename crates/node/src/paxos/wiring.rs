//! Connects the [Paxos proposer](super::paxos) to the rest of the core.
//!
//! **Invariant**: the outputs of a call into the proposer are delivered in order, right after that
//! call. A handler may call the proposer again.

use mds_types::Epoch;

use super::paxos::{Caller, Completion, Context, LongRunDone, Output, Proposer, reply_to_peer};
use super::requests::OpKind;
use super::sequencer::Sequencers;
use super::{CLOSED_BEHIND, Core};
use crate::api::{MachineTime, Now, Outcome};

impl Core {
    /// The proposer, the sequencers, and the parts of the core that they may use. Their outputs are
    /// not delivered.
    pub(super) fn consensus(&mut self, now: Now) -> (&mut Proposer, &mut Sequencers, Context<'_>) {
        let context = Context {
            now,
            is_serving: self.is_replica_serving(),
            events: self.keyspace.events.enabled(),
            reports_commits: self.keyspace.changes.is_on(),
            has_blocked_clients: !self.keyspace.blocked.is_empty(),
            view: &self.view,
            rings: &self.rings,
            config: &self.config,
            disks: &self.disks,
            abilities: &self.abilities,
            time: &mut self.time,
            clock: &mut self.clock,
            links: &mut self.links,
            pubsub: &mut self.keyspace.pubsub,
            store: &mut self.store,
            local_requests: &mut self.local_requests,
            other_operations: self.pending.len(),
            pending_bytes: &mut self.pending_bytes,
            stats: &mut self.stats,
        };
        (&mut self.proposer, &mut self.sequencers, context)
    }

    /// Calls the proposer, and delivers its outputs.
    pub(super) fn with_proposer<T>(
        &mut self,
        now: Now,
        call: impl FnOnce(&mut Proposer, &mut Context<'_>) -> T,
    ) -> T {
        let (proposer, _, mut context) = self.consensus(now);
        let result = call(proposer, &mut context);
        if !self.proposer.outputs.is_empty() {
            self.deliver(now);
        }
        // A round for an admitted request starts in any case, so the room is made afterwards.
        if self.operations() > self.config.pending_max {
            self.make_room(now);
        }
        result
    }

    fn deliver(&mut self, now: Now) {
        let mut outputs = std::mem::take(&mut self.proposer.outputs);
        for output in outputs.drain(..) {
            match output {
                Output::Reply(caller, result) => self.reply(now, caller, result),
                Output::Changed(record) => self.unblock(now, |it| it.on_write(now, &record)),
                Output::Committed(key, writer) => self.keyspace.changes.note(&key, writer),
                Output::Block(submission) => self.block(now, submission),
                Output::Unblock(caller) => self.unblock(now, |_| vec![caller]),
                Output::Write(submission) => self.pass_on(now, submission),
                Output::ExpiryDisputed(partition) => {
                    self.with_keyspace(now, |it, cx| it.gc.retry(cx, partition))
                }
                Output::Sequenced(database) => self.end_rounds_in(now, database),
                Output::EpochClosed(node, Epoch(closed)) => {
                    let epoch = Epoch(closed.saturating_add(CLOSED_BEHIND));
                    self.readiness.heard_epoch(node, epoch);
                }
            }
        }
        self.proposer.outputs = outputs;
    }

    /// Tells a caller how its submission has ended.
    pub(super) fn reply(&mut self, now: Now, caller: Caller, result: Completion) {
        match caller {
            Caller::Client { tag, started_ns } => {
                let result = result.map(|(reply, version)| Outcome::Updated { reply, version });
                self.finish_kind(now, started_ns, OpKind::Update, tag, result);
            }
            Caller::Writer {
                tag,
                kind,
                started_ns,
                request_id,
            } => {
                if let (Ok((_, version)), Some(id)) = (&result, request_id) {
                    self.request_ids.note_written(id, *version);
                }
                let acked = self.rings.config().write_quorum;
                let result = result.map(|(_, version)| Outcome::Written { version, acked });
                self.finish_kind(now, started_ns, kind, tag, result);
            }
            Caller::Peer { link, id, .. } => reply_to_peer(&mut self.links, link, id, result),
            Caller::Read(id) => self.on_renewals_ended(now, id),
            Caller::Eviction(round) => {
                self.with_keyspace(now, |it, cx| it.eviction.on_reply(cx, round, result))
            }
            Caller::Gc(job) => self.with_keyspace(now, |it, cx| it.gc.on_reply(cx, job, result)),
        }
    }

    /// A worker thread has finished a long run.
    pub fn on_long_run(&mut self, now: MachineTime, done: LongRunDone) {
        self.pulse.stir();
        let now = self.time.judge(now);
        self.with_proposer(now, |proposer, cx| proposer.on_long_run(cx, done));
    }

    /// Operations in flight, those of the proposer and the forwarders included.
    pub(super) fn operations(&self) -> usize {
        self.pending.len() + self.proposer.len() + self.sequencers.unanswered()
    }
}
