//! Connects the sequencers to the rest of the core.
//!
//! **Invariant**: the outputs of a call into a role are delivered in order, right after that call.

use std::collections::BTreeSet;

use bytes::Bytes;
use mds_dynamo::api::check_key;
use mds_dynamo::coordinator::OpKind;
use mds_dynamo::net::links::{Direction, LinkId};
use mds_dynamo::rings::Replicas;
use mds_dynamo::{CLOSED_BEHIND, Core};
use mds_protocol::sequence::BatchId;
use mds_types::database::{database_of, prefix};
use mds_types::limits::COMMAND_BYTES_MAX;
use mds_types::{Epoch, NodeId, Version};

use super::command::{Answer, Done};
use super::index_builds::build_step;
use super::limits::COUNTED_BYTES_MAX;
use super::mailbox::{Output, RoleMessage, Scope};
use super::replica::COMMIT_ROUND_TRIPS;
use super::{Action, Command, Database, EPOCHS_WANTED_EVERY_NS, Origin, RunDone};
use crate::api::{Now, Outcome, RequestError};
use crate::keyspace::Source;
use crate::layers::Layers;
use crate::store_io::{ReadAnswer, ReadQuery, ReplyTo, SequenceDone, Ticket};
use crate::wire::Message;

/// A scan waits this long for a pending batch, besides the time that its commit travels.
const SCAN_WAIT_NS_MAX: u64 = 1_000_000_000;

/// Scans that wait, at most. Further ones are refused.
const SCANS_WAITING_MAX: usize = 4_096;

/// A scan or a count that waits for pending batches.
pub(super) struct WaitingScan {
    batches: Vec<(u8, BatchId)>,
    until_ns: u64,
    ticket: Ticket,
    query: ReadQuery,
}

impl Layers {
    /// Calls a role of a database, and delivers its outputs.
    pub(super) fn with_database<T>(
        &mut self,
        core: &mut Core,
        now: Now,
        number: u8,
        call: impl FnOnce(&mut Database, &mut Scope<'_>) -> T,
    ) -> T {
        let is_over_cap = self.keyspace.eviction.is_over_cap(&core.view, number);
        let (proposer, sequencers, node) = self.consensus(core, now);
        let mut scope = Scope {
            node,
            database: number,
            mailbox: &mut sequencers.mailbox,
            ledger: sequencers.ledger.as_deref(),
            pages: &proposer.evaluator.pages,
            scripts: &sequencers.scripts,
            is_over_cap,
        };
        let result = call(&mut sequencers.databases[number], &mut scope);
        if !self.sequencers.mailbox.outputs.is_empty() {
            for output in std::mem::take(&mut self.sequencers.mailbox.outputs) {
                self.on_output(core, now, number, output);
            }
        }
        result
    }

    fn with_databases(
        &mut self,
        core: &mut Core,
        now: Now,
        mut call: impl FnMut(&mut Database, &mut Scope<'_>),
    ) {
        let databases = &mut self.sequencers.databases;
        // A replica needs a batch of each database that it gains, even of one that it has not seen.
        if core.rings.next().is_some() {
            for number in core.view.databases.all() {
                databases.open(number);
            }
        }
        for number in databases.numbers().iter() {
            self.with_database(core, now, number, &mut call);
        }
    }

    fn on_output(&mut self, core: &mut Core, now: Now, database: u8, output: Output) {
        match output {
            Output::Answer(origin, answer) => self.on_answer(core, now, origin, answer),
            Output::ReadElsewhere(seen) => {
                let own_copy = &mut self.sequencers.databases[database].own_copy;
                own_copy.on_forwarded_answer(seen);
                self.sequencers.mailbox.woken_forwarders.insert(database);
            }
            Output::Accepting(batch) => {
                let own_copy = &mut self.sequencers.databases[database].own_copy;
                own_copy.on_batch(batch.header().top);
                for record in batch.writes() {
                    self.on_change(core, now, record, Source::Write);
                }
            }
            // After a term the clients move to the next sequencer, and keep their order there.
            Output::BatchRefused | Output::TermEnded => {
                self.unblock(core, now, |it| it.unblock_prefix(prefix(database)))
            }
            Output::Unblocked(clients) => self.unblock(core, now, |_| clients),
            Output::Committed(batch, _) if batch.header().is_flush => {
                self.keyspace.changes.note_flush();
            }
            Output::Committed(batch, number) => {
                let forwarder = &mut self.sequencers.databases[database].forwarder;
                let writer = number.and_then(|number| forwarder.tag_of(number));
                for record in batch.writes() {
                    self.keyspace.changes.note(&record.key, writer);
                }
            }
            Output::Flushed => {
                self.unblock(core, now, |it| it.unblock_prefix(prefix(database)));
                self.with_keyspace(core, now, |it, cx| it.gc.note_flush(cx, database));
            }
            Output::ReadFailed => core.abilities.work.note_failed_read(now.mono_ns),
            Output::BuildStep => {
                let deadline_ns = now.mono_ns + core.config.timeout_ns(None);
                let step = (database, Origin::Nobody, build_step(database));
                // The sequencer asks again.
                let _ = self.sequence(core, now, step, (deadline_ns, true));
            }
            Output::Used(command) => {
                for key in command.keys.iter().filter(|_| command.is_client_read()) {
                    self.keyspace.eviction.note_read(now, key);
                }
            }
            Output::EpochClosed(node, closed) => core.readiness.heard_closed(node, closed),
        }
    }

    fn on_answer(&mut self, core: &mut Core, now: Now, origin: Origin, answer: Answer) {
        if let Ok(done) = &answer {
            let _ = core
                .clock
                .observe(core.time.stamping_us(now), done.version.hlc);
        }
        match origin {
            Origin::Nobody => {}
            Origin::Size(request) => self.on_size(core, now, request, answer),
            Origin::Pipeline(position) => self.answer_in_pipeline(core, now, position, answer),
            Origin::Reader { tag, started } => {
                let result = self.outcome_of_read(core, started, now, answer);
                self.finish(core, now, started.mono_ns, OpKind::Get, tag, result);
            }
            Origin::Caller(caller, stamp) => {
                let result = match (answer, stamp) {
                    (Err(RequestError::Undecided), Some(stamp)) => {
                        let config = core.rings.config();
                        Err(RequestError::Unknown {
                            needed: config.write_quorum.max(config.replicas / 2 + 1),
                            got: 0,
                            of: config.replicas,
                            stamp,
                        })
                    }
                    (answer, _) => answer.map(|done| (done.reply, done.version)),
                };
                self.reply(core, now, caller, result);
            }
        }
    }

    /// What the client of a read is told.
    pub(super) fn outcome_of_read(
        &mut self,
        core: &mut Core,
        started: Now,
        now: Now,
        answer: Answer,
    ) -> Result<Outcome, RequestError> {
        match answer {
            Err(RequestError::Undecided) => Err(RequestError::Overloaded(
                "the reply was lost when the sequencer of the database changed",
            )),
            Err(error) => Err(error),
            Ok(Done { reply, found, .. }) if !found.is_empty() => {
                Ok(Outcome::Evaluated { reply, found })
            }
            // By a later time, the next run may have renewed the key.
            Ok(Done { record, .. }) => core
                .show(self, (started, started), now, record.as_deref())
                .map(Outcome::from),
        }
    }

    /// Submits a command to the sequencer of a database. `is_patient`: it may wait beyond its
    /// deadline while the sequencer works on earlier commands.
    ///
    /// # Errors
    /// If it is refused at once.
    pub(crate) fn sequence(
        &mut self,
        core: &mut Core,
        now: Now,
        (database, origin, command): (u8, Origin, Command),
        (deadline_ns, is_patient): (u64, bool),
    ) -> Result<(), RequestError> {
        let count = core.view.databases;
        count
            .check(database.into())
            .map_err(RequestError::BadRequest)?;
        command.keys.iter().try_for_each(check_key)?;
        if command
            .keys
            .iter()
            .any(|key| database_of(key) != Some(database))
        {
            let why = "all keys of a command must be in the same database";
            return Err(RequestError::BadRequest(why.to_owned()));
        }
        let what = "command";
        let bytes = command.bytes();
        let limit = COMMAND_BYTES_MAX;
        if bytes > limit {
            return Err(RequestError::TooLarge { what, bytes, limit });
        }
        if bytes > core.config.pending_bytes_max && bytes > core.config.memory.budget().command {
            core.config.memory.count_refusal();
            return Err(RequestError::OutOfMemory);
        }
        core.check_room(bytes.min(COUNTED_BYTES_MAX))?;
        self.with_database(core, now, database, |it, cx| {
            if command.allows_stale {
                it.own_copy
                    .submit(cx, (origin, command), (deadline_ns, is_patient));
            } else {
                it.forwarder
                    .submit(cx, (origin, command), (deadline_ns, is_patient));
            }
        });
        Ok(())
    }

    /// Has a key deleted if it has expired, which publishes its event.
    pub(crate) fn touch(&mut self, core: &mut Core, now: Now, database: u8, key: Bytes) {
        let deadline_ns = now.mono_ns + core.config.timeout_ns(None);
        let touch = Command::new(vec![key], Action::Touch);
        if self.operations(core) < core.config.pending_max / 2 {
            let _ = self.sequence(
                core,
                now,
                (database, Origin::Nobody, touch),
                (deadline_ns, true),
            );
        }
    }

    /// Has a batch committed, which ends the promises and write intents from before the first one.
    pub(crate) fn end_rounds_in(&mut self, core: &mut Core, now: Now, database: u8) {
        self.with_database(core, now, database, |it, cx| {
            if it.forwarder.is_empty() {
                it.forwarder.submit_barrier(cx);
            }
        });
    }

    /// Has a batch committed, from which this replica learns whether it has a gap.
    pub(crate) fn request_batch(&mut self, core: &mut Core, now: Now, database: u8) {
        self.with_database(core, now, database, |database, cx| {
            database.forwarder.submit_barrier(cx);
        });
    }

    /// Takes a peer's message about a sequencer.
    pub(crate) fn on_sequencer_message(
        &mut self,
        core: &mut Core,
        now: Now,
        link: LinkId,
        message: Message,
    ) {
        let (Some((peer, direction)), Some((database, role_message, clock))) =
            (core.links.peer(link), RoleMessage::from_wire(message))
        else {
            return;
        };
        let is_request = matches!(
            role_message,
            RoleMessage::ToSequencer(_) | RoleMessage::Request(_)
        );
        if let Ok(database) = u8::try_from(database)
            && is_request == (direction == Direction::Accepted)
        {
            let _ = core.clock.observe(core.time.stamping_us(now), clock);
            self.on_role_message(
                core,
                now,
                database,
                (peer, ReplyTo::Link(link)),
                role_message,
            );
        }
    }

    fn on_role_message(
        &mut self,
        core: &mut Core,
        now: Now,
        database: u8,
        (node, from): (NodeId, ReplyTo),
        role_message: RoleMessage,
    ) {
        self.with_database(core, now, database, |it, cx| match role_message {
            RoleMessage::ToSequencer(message) => it.on_message(cx, from, message),
            RoleMessage::ToForwarder(attempt, message) => {
                it.forwarder.on_message(cx, attempt, message)
            }
            RoleMessage::Request(request) => it.on_request(cx, from, request),
            RoleMessage::Reply(reply) if it.recovery.awaits(node, &reply) => {
                it.recovery.on_reply(cx, node, reply);
            }
            RoleMessage::Reply(reply) if it.replica.catch_up.awaits(node, &reply) => {
                it.replica.on_page(cx, reply);
            }
            RoleMessage::Reply(reply) if it.relay.awaits(node, &reply) => {
                it.relay.on_reply(cx, reply);
            }
            RoleMessage::Reply(reply) => {
                let node = reply.relayed_for.map_or(node, NodeId);
                it.with_term(cx, |term, cx| term.on_reply(cx, node, reply))
            }
        });
    }

    /// Does the next thing that needs no input. Sequencers come last, so that one batch takes all
    /// commands of the turn.
    pub(crate) fn step_sequencers(&mut self, core: &mut Core, now: Now) {
        let mailbox = &mut self.sequencers.mailbox;
        if let Some((database, role_message)) = mailbox.role_messages.pop_front() {
            self.on_role_message(
                core,
                now,
                database,
                (core.view.me, ReplyTo::Me),
                role_message,
            );
        } else if let Some(database) = mailbox.woken_forwarders.pop_first() {
            self.with_database(core, now, database, |it, cx| {
                it.own_copy.advance(cx, &it.replica, &mut it.forwarder);
                it.forwarder.flush(cx, it.replica.holder())
            });
        } else if let Some(database) = mailbox.woken_terms.pop_first()
            && self.sequencers.databases[database].term.is_some()
        {
            self.with_database(core, now, database, Database::advance);
        }
    }

    /// A run has ended, or has stopped for something that it needs.
    pub(crate) fn on_run(&mut self, core: &mut Core, now: Now, done: RunDone) {
        self.with_database(core, now, done.0.database, |it, cx| {
            if done.0.reads_own_copy() {
                return it.own_copy.on_run(cx, done, &mut it.forwarder);
            }
            // A term that has ended has told the forwarders that its run does not count.
            it.with_term(cx, |term, cx| {
                if term.worker.watches(&done.0.progress) {
                    term.on_run(cx, done);
                }
            });
        });
    }

    /// The store has carried out steps of acceptors.
    pub(crate) fn on_sequenced(&mut self, core: &mut Core, now: Now, steps: Vec<SequenceDone>) {
        for done in steps {
            self.with_database(core, now, done.op.database, |it, cx| {
                it.own_copy.on_store_step(cx);
                it.replica.on_stored(cx, done)
            });
        }
        self.sequencers
            .limit_backlogs(core.config.memory.budget().batch_backlog);
        self.resume_scans(core, now);
    }

    /// The store has read the keys of a sequencer's fetch.
    pub(crate) fn on_fetch_read(
        &mut self,
        core: &mut Core,
        now: Now,
        (database, ticket): (u8, Ticket),
        answer: Option<ReadAnswer>,
    ) {
        self.with_database(core, now, database, |it, cx| {
            it.replica.on_fetched(cx, ticket, answer)
        });
    }

    pub(crate) fn on_sequencer_lost(&mut self, core: &mut Core, now: Now, peer: NodeId) {
        self.with_databases(core, now, |it, cx| it.on_peer_lost(cx, peer));
    }

    pub(crate) fn tick_sequencers(&mut self, core: &mut Core, now: Now) {
        let (mut gap, mut gaps) = (None, 0);
        let mut catching_up = BTreeSet::new();
        self.with_databases(core, now, |it, cx| {
            it.tick(cx);
            catching_up.extend(it.replica.catch_up.is_active().then(|| cx.partition()));
            gap = gap.max(it.replica.closable_gap(cx));
            gaps += usize::from(it.replica.gap(cx).is_some());
        });
        self.sequencers.gaps = gaps;
        core.sync.catching_up = catching_up;
        self.tick_backlogs(core);
        self.resume_scans(core, now);
        self.resume_sizes(core, now);
        // An early epoch would close the epoch of the hints that are on their way here.
        let gap = gap.filter(|_| !core.awaits_hints());
        let (wanted, asked_ns) = &mut self.sequencers.wanted_epoch;
        let closing = gap.map(|gap| Epoch(gap.0 + CLOSED_BEHIND));
        if let Some(closing) = closing.filter(|it| *it > core.view.epoch.max(*wanted))
            && asked_ns.is_none_or(|at_ns| now.mono_ns >= at_ns + EPOCHS_WANTED_EVERY_NS)
        {
            (*wanted, *asked_ns) = (closing, Some(now.mono_ns));
        }
    }

    fn tick_backlogs(&mut self, core: &mut Core) {
        let sequencers = &mut self.sequencers;
        let memory = &core.config.memory;
        // Backlogs give way before requests are refused for lack of memory.
        let wanted = memory.excess() + (memory.budget().pending / 2).saturating_sub(memory.room());
        let bytes_max = sequencers.backlog_bytes().saturating_sub(wanted);
        sequencers.limit_backlogs(bytes_max.min(memory.budget().batch_backlog));
        if !sequencers.store_expects_batches {
            sequencers.store_expects_batches = true;
            core.store.batch.expects_batches = true;
        }
    }

    /// Whether this node has accepted a batch under both rings for each database that it gains.
    pub(crate) fn has_joint_batches(&mut self, core: &mut Core) -> bool {
        if core.rings.next().is_none() {
            return true;
        }
        let mut lacks_one = false;
        self.with_databases(core, Now::default(), |it, cx| {
            lacks_one |= it.replica.lacks_joint_batch(cx)
        });
        !lacks_one
    }

    /// Ends all commands of this node, because it shuts down.
    pub(crate) fn abandon_sequenced(&mut self, core: &mut Core, now: Now, error: &RequestError) {
        self.with_databases(core, now, |it, cx| {
            it.own_copy.forward_all(cx, &mut it.forwarder);
            it.forwarder.fail_all(cx, error);
            it.with_term(cx, |term, _| term.fail(error.clone()));
        });
        for (_, request) in std::mem::take(&mut self.sequencers.sizes) {
            self.on_size(core, now, request, Err(error.clone()));
        }
    }

    /// Whether this replica may store a plain write of a key, or take part in a Paxos round on it.
    pub(crate) fn admits_unsequenced(&self, key: &[u8]) -> bool {
        database_of(key).is_none_or(|database| {
            let replica = &self.sequencers.databases[database].replica;
            !replica.is_fenced() || mds_types::planted!(WeakWritePassesSequencer)
        })
    }

    /// Whether a batch may have given a key elements after a command found none.
    pub(crate) fn has_batch_changed(&self, key: &[u8], seen: Version) -> bool {
        let database = database_of(key).map(|number| &self.sequencers.databases[number]);
        database.is_some_and(|it| it.replica.has_changed_since(key, seen))
    }

    /// Has the store scan or count a partition, once the batches that are pending in it now are
    /// merged or dropped.
    pub(crate) fn scan_committed(
        &mut self,
        core: &mut Core,
        now: Now,
        ticket: Ticket,
        query: ReadQuery,
    ) {
        // No key up to `after` is read.
        let (partition, after) = match &query {
            ReadQuery::Page {
                partition, after, ..
            } => (*partition, after.as_deref().unwrap_or_default()),
            ReadQuery::Keys(it) => (
                it.partition,
                it.after
                    .as_deref()
                    .unwrap_or_default()
                    .max(&it.selection.prefix[..]),
            ),
            ReadQuery::Count {
                partition, prefix, ..
            } => (*partition, &prefix[..]),
            _ => return core.store.ask(ticket, query),
        };
        let databases = self.sequencers.databases.numbered();
        let pending = databases.filter_map(|(number, it)| Some((number, it.replica.undecided()?)));
        let is_read = |(number, _): &(u8, BatchId)| {
            let prefix = prefix(*number);
            core.partition_of(prefix) == partition
                && after[..after.len().min(prefix.len())] <= *prefix
        };
        let batches: Vec<(u8, BatchId)> = pending.filter(is_read).collect();
        if batches.is_empty() {
            core.store.ask(ticket, query);
        } else if self.sequencers.scans.len() >= SCANS_WAITING_MAX {
            core.on_read_answer(self, now, ticket, &query, None);
        } else {
            let commit_ns = COMMIT_ROUND_TRIPS * core.farthest_distance().as_nanos() as u64;
            self.sequencers.scans.push(WaitingScan {
                batches,
                until_ns: now.mono_ns + SCAN_WAIT_NS_MAX + commit_ns,
                ticket,
                query,
            });
        }
    }

    fn resume_scans(&mut self, core: &mut Core, now: Now) {
        if self.sequencers.scans.is_empty() {
            return;
        }
        let grace_ns = core.ranking().grace_ns(Replicas::default);
        for mut scan in std::mem::take(&mut self.sequencers.scans) {
            let databases = &self.sequencers.databases;
            let is_undecided = |(it, id): &(u8, _)| databases[*it].replica.is_undecided(*id);
            scan.batches.retain(is_undecided);
            match (
                scan.batches.is_empty(),
                now.mono_ns >= scan.until_ns + grace_ns,
                &scan.query,
            ) {
                (false, false, _) => self.sequencers.scans.push(scan),
                (false, true, ReadQuery::Page { .. } | ReadQuery::Keys(_)) => {
                    core.on_read_answer(self, now, scan.ticket, &scan.query, None);
                }
                // A count is that of one replica, and promises no more.
                _ => core.store.ask(scan.ticket, scan.query),
            }
        }
    }
}
