//! Connects the [Paxos proposer](super) to the rest of the core.
//!
//! **Invariant**: the outputs of a call into the proposer are delivered in order, right after that
//! call. A handler may call the proposer again.

use mds_dynamo::Core;
use mds_dynamo::coordinator::OpKind;
use mds_dynamo::coordinator::write::WriteClient;

use super::{Caller, Completion, Context, Output, Proposer, reply_to_peer};
use crate::api::{Now, Outcome};
use crate::keyspace::Source;
use crate::layers::Layers;
use crate::sequencer::Sequencers;

impl Layers {
    /// The proposer, the sequencers, and the parts of the core that they may use. Their outputs are
    /// not delivered.
    pub(crate) fn consensus<'a>(
        &'a mut self,
        core: &'a mut Core,
        now: Now,
    ) -> (&'a mut Proposer, &'a mut Sequencers, Context<'a>) {
        let context = Context {
            now,
            other_operations: core.operations(),
            is_serving: core.is_replica_serving(),
            events: self.keyspace.events.enabled(),
            reports_commits: self.keyspace.changes.is_on(),
            blocked: &mut self.keyspace.blocked,
            view: &core.view,
            rings: &core.rings,
            ledger: core.sync.ledger().map(|ledger| &**ledger),
            config: &core.config,
            layers: &self.config,
            disks: &core.disks,
            abilities: &core.abilities,
            time: &mut core.time,
            clock: &mut core.clock,
            links: &mut core.links,
            pubsub: &mut self.keyspace.pubsub,
            store: &mut core.store,
            local_requests: &mut core.local_requests,

            pending_bytes: &mut core.pending_bytes,
            stats: &mut core.stats,
        };
        (&mut self.proposer, &mut self.sequencers, context)
    }

    /// Calls the proposer, and delivers its outputs.
    pub(crate) fn with_proposer<T>(
        &mut self,
        core: &mut Core,
        now: Now,
        call: impl FnOnce(&mut Proposer, &mut Context<'_>) -> T,
    ) -> T {
        let (proposer, _, mut context) = self.consensus(core, now);
        let result = call(proposer, &mut context);
        if !self.proposer.outputs.is_empty() {
            self.deliver(core, now);
        }
        // A round for an admitted request starts in any case, so the room is made afterwards.
        if self.operations(core) > core.config.pending_max {
            self.make_room(core, now);
        }
        result
    }

    fn deliver(&mut self, core: &mut Core, now: Now) {
        let mut outputs = std::mem::take(&mut self.proposer.outputs);
        for output in outputs.drain(..) {
            match output {
                Output::Reply(caller, result) => self.reply(core, now, caller, result),
                Output::Changed(record) => self.on_change(core, now, &record, Source::OwnCommit),
                Output::Committed(key, writer) => self.keyspace.changes.note(&key, writer),
                Output::Block(submission) => self.block(core, now, submission),
                Output::Unblock(caller) => self.unblock(core, now, |_| vec![caller]),
                Output::Write(submission) => self.begin_routed_write(core, now, submission),
                Output::ExpiryDisputed(partition) => {
                    self.with_keyspace(core, now, |it, cx| it.gc.retry(cx, partition))
                }
                Output::Sequenced(database) => self.end_rounds_in(core, now, database),
                Output::EpochClosed(node, closed) => core.readiness.heard_closed(node, closed),
            }
        }
        self.proposer.outputs = outputs;
    }

    /// Tells a caller how its submission has ended.
    pub(crate) fn reply(&mut self, core: &mut Core, now: Now, caller: Caller, result: Completion) {
        match caller {
            Caller::Client { tag, started_ns } => {
                let result = result.map(|(reply, version)| Outcome::Updated { reply, version });
                self.finish(core, now, started_ns, OpKind::Update, tag, result);
            }
            Caller::Writer(WriteClient {
                tag,
                kind,
                started_ns,
                request_id,
            }) => {
                if let (Ok((_, version)), Some(id)) = (&result, request_id) {
                    core.request_ids.note_written(id, *version);
                }
                let acked = core.rings.config().write_quorum;
                let result = result.map(|(_, version)| Outcome::Written { version, acked });
                self.finish(core, now, started_ns, kind, tag, result);
            }
            Caller::Peer { link, id, .. } => reply_to_peer(&mut core.links, link, id, result),
            Caller::Read(id) => core.on_renewals_ended(self, now, id),
            Caller::Eviction(round) => {
                self.with_keyspace(core, now, |it, cx| it.eviction.on_reply(cx, round, result))
            }
            Caller::Gc(job) => {
                self.with_keyspace(core, now, |it, cx| it.gc.on_reply(cx, job, result))
            }
        }
    }
}
