//! Connects the sequencers to the rest of the core.
//!
//! **Invariant**: the outputs of a call into a role are delivered in order, right after that call.

use bytes::Bytes;
use mds_protocol::sequence::BatchId;
use mds_types::database::{DATABASE_COUNT, database_of, prefix};
use mds_types::{Epoch, NodeId, PartitionId, Version};

use super::command::{Answer, COMMAND_BYTES_MAX, Done};
use super::post::{Letter, Output, Scope};
use super::{Action, Command, Database, EPOCHS_WANTED_EVERY_NS, Origin, RunDone};
use crate::api::{MachineTime, Now, Outcome, RequestError};
use crate::core::requests::{OpKind, check_key};
use crate::core::{CLOSED_BEHIND, Core, Direction, LinkId, Replicas};
use crate::store_io::{ReadAnswer, ReadQuery, ReplyTo, SequenceDone, Ticket};
use crate::wire::Message;

/// A scan waits this long for a pending batch.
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

impl Core {
    /// The database of a key, if its commands go through a sequencer.
    pub(in crate::core) fn sequenced(&self, key: &[u8]) -> Option<u8> {
        super::sequenced(&self.view, key)
    }

    /// Calls a role of a database, and delivers its outputs.
    pub(super) fn with_database<T>(
        &mut self,
        now: Now,
        number: u8,
        call: impl FnOnce(&mut Database, &mut Scope<'_>) -> T,
    ) -> T {
        let (proposer, sequencers, node) = self.consensus(now);
        let mut scope = Scope {
            node,
            database: number,
            post: &mut sequencers.post,
            ledger: sequencers.ledger.as_deref(),
            pages: &proposer.evaluator.pages,
        };
        let result = call(&mut sequencers.databases[usize::from(number)], &mut scope);
        if !self.sequencers.post.outputs.is_empty() {
            for output in std::mem::take(&mut self.sequencers.post.outputs) {
                self.on_output(now, number, output);
            }
        }
        result
    }

    fn with_databases(&mut self, now: Now, mut call: impl FnMut(&mut Database, &mut Scope<'_>)) {
        for number in 0..DATABASE_COUNT {
            self.with_database(now, number, &mut call);
        }
    }

    fn on_output(&mut self, now: Now, database: u8, output: Output) {
        match output {
            Output::Answer(origin, answer) => self.on_answer(now, origin, answer),
            Output::Accepting(batch) => {
                for record in batch.writes() {
                    self.keyspace
                        .events
                        .note_write(record, &self.rings, self.view.me);
                    self.unblock(now, |it| it.on_write(now, record));
                }
            }
            Output::BatchRefused => self.unblock(now, |it| it.unblock_prefix(&prefix(database))),
            Output::Committed(batch, _) if batch.header().is_flush => {
                self.keyspace.changes.note_flush();
            }
            Output::Committed(batch, number) => {
                let forwarder = &mut self.sequencers.databases[usize::from(database)].forwarder;
                let writer = number.and_then(|number| forwarder.tag_of(number));
                for record in batch.writes() {
                    self.keyspace.changes.note(&record.key, writer);
                }
            }
            Output::Flushed => {
                self.unblock(now, |it| it.unblock_prefix(&prefix(database)));
                self.with_keyspace(now, |it, cx| it.gc.note_flush(cx, database));
            }
            Output::ReadFailed => self.abilities.work.note_failed_read(now.mono_ns),
            Output::Used(command) => {
                for key in command.keys.iter().filter(|_| command.is_client_read()) {
                    self.keyspace.eviction.note_read(now, key);
                }
            }
            Output::EpochClosed(node, Epoch(closed)) => {
                let epoch = Epoch(closed.saturating_add(CLOSED_BEHIND));
                self.readiness.heard_epoch(node, epoch);
            }
        }
    }

    fn on_answer(&mut self, now: Now, origin: Origin, answer: Answer) {
        if let Ok(done) = &answer {
            let _ = self
                .clock
                .observe(self.time.stamping_us(now), done.version.hlc);
        }
        match origin {
            Origin::Nobody => {}
            Origin::Size(request) => self.on_size(now, request, answer),
            Origin::Reader { tag, started } => {
                let answer = answer.map_err(|error| match error {
                    RequestError::Undecided => RequestError::Overloaded(
                        "the reply was lost when the sequencer of the database changed",
                    ),
                    error => error,
                });
                let result = answer.and_then(
                    |Done {
                         reply,
                         record,
                         found,
                         ..
                     }| match found.is_empty() {
                        // By a later time, the next run may have renewed the key.
                        true => self.show((started, started), now, record.as_ref()),
                        false => Ok(Outcome::Evaluated { reply, found }),
                    },
                );
                self.finish_kind(now, started.mono_ns, OpKind::Get, tag, result);
            }
            Origin::Caller(caller, stamp) => {
                let result = match (answer, stamp) {
                    (Err(RequestError::Undecided), Some(stamp)) => {
                        let config = self.rings.config();
                        Err(RequestError::Unknown {
                            needed: config.write_quorum.max(config.replicas / 2 + 1),
                            got: 0,
                            of: config.replicas,
                            stamp,
                        })
                    }
                    (answer, _) => answer.map(|done| (done.reply, done.version)),
                };
                self.reply(now, caller, result);
            }
        }
    }

    /// Submits a command to the sequencer of a database. `is_patient`: it may wait beyond its
    /// deadline while the sequencer works on earlier commands.
    ///
    /// # Errors
    /// If it is refused at once.
    pub(in crate::core) fn sequence(
        &mut self,
        now: Now,
        (database, origin, command): (u8, Origin, Command),
        (deadline_ns, is_patient): (u64, bool),
    ) -> Result<(), RequestError> {
        command.keys.iter().try_for_each(check_key)?;
        if command
            .keys
            .iter()
            .any(|key| database_of(key) != Some(database))
        {
            let why = "all keys of a command must be in the same database";
            return Err(RequestError::BadRequest(why.to_owned()));
        }
        let (what, bytes, limit) = ("command", command.bytes(), COMMAND_BYTES_MAX);
        if bytes > limit {
            return Err(RequestError::TooLarge { what, bytes, limit });
        }
        if self.pending_bytes + bytes > self.config.pending_bytes_max {
            return Err(self.config.too_many_bytes());
        }
        self.with_database(now, database, |it, cx| {
            it.forwarder
                .submit(cx, (origin, command), (deadline_ns, is_patient));
        });
        Ok(())
    }

    /// Has a key deleted if it has expired, which publishes its event.
    pub(in crate::core) fn touch(&mut self, now: Now, database: u8, key: Bytes) {
        let deadline_ns = now.mono_ns + self.config.timeout_ns(None);
        let touch = Command::new(vec![key], Action::Touch);
        if self.operations() < self.config.pending_max / 2 {
            let _ = self.sequence(now, (database, Origin::Nobody, touch), (deadline_ns, true));
        }
    }

    /// Has a batch committed, which ends the promises and write intents from before the first one.
    pub(in crate::core) fn end_rounds_in(&mut self, now: Now, database: u8) {
        self.with_database(now, database, |it, cx| {
            if it.forwarder.is_empty() {
                it.forwarder.submit_barrier(cx);
            }
        });
    }

    /// Takes a peer's message about a sequencer.
    pub(in crate::core) fn on_sequencer_message(
        &mut self,
        now: Now,
        link: LinkId,
        message: Message,
    ) {
        let (Some((peer, direction)), Some((database, letter, clock))) =
            (self.links.peer(link), Letter::from_wire(message))
        else {
            return;
        };
        let is_request = matches!(letter, Letter::ToSequencer(_) | Letter::Request(_));
        if let Ok(database @ ..DATABASE_COUNT) = u8::try_from(database)
            && is_request == (direction == Direction::Accepted)
        {
            let _ = self.clock.observe(self.time.stamping_us(now), clock);
            self.on_letter(now, database, (peer, ReplyTo::Link(link)), letter);
        }
    }

    fn on_letter(
        &mut self,
        now: Now,
        database: u8,
        (node, from): (NodeId, ReplyTo),
        letter: Letter,
    ) {
        self.with_database(now, database, |it, cx| match letter {
            Letter::ToSequencer(message) => it.on_message(cx, from, message),
            Letter::ToForwarder(attempt, message) => it.forwarder.on_message(cx, attempt, message),
            Letter::Request(request) => it.on_request(cx, from, request),
            Letter::Reply(reply) if it.recovery.awaits(node, &reply) => {
                it.recovery.on_reply(cx, node, reply);
            }
            Letter::Reply(reply) => it.with_term(cx, |term, cx| term.on_reply(cx, node, reply)),
        });
    }

    /// Does the next thing that needs no input. Sequencers come last, so that one batch takes all
    /// commands of the turn.
    pub(in crate::core) fn step_sequencers(&mut self, now: Now) {
        let post = &mut self.sequencers.post;
        let take_first = |bits: &mut u16| {
            let first = bits.trailing_zeros() as u8;
            *bits &= bits.wrapping_sub(1);
            (first < DATABASE_COUNT).then_some(first)
        };
        if let Some((database, letter)) = post.letters.pop_front() {
            self.on_letter(now, database, (self.view.me, ReplyTo::Me), letter);
        } else if let Some(database) = take_first(&mut post.woken_forwarders) {
            self.with_database(now, database, |it, cx| {
                it.forwarder.flush(cx, it.replica.holder())
            });
        } else if let Some(database) = take_first(&mut post.woken_terms)
            && self.sequencers.databases[usize::from(database)]
                .term
                .is_some()
        {
            self.with_database(now, database, Database::advance);
        }
    }

    /// The driver has done what it could of a run.
    pub fn on_run(&mut self, now: MachineTime, done: RunDone) {
        self.pulse.stir();
        let now = self.time.judge(now);
        self.with_database(now, done.0.database, |it, cx| {
            // A term that has ended has told the forwarders that its run does not count.
            it.with_term(cx, |term, cx| {
                if term.worker.watches(&done.0.progress) {
                    term.on_run(cx, done);
                }
            });
        });
    }

    /// The store has carried out steps of acceptors.
    pub(in crate::core) fn on_sequenced(&mut self, now: Now, steps: Vec<SequenceDone>) {
        for done in steps {
            self.with_database(now, done.op.database, |it, cx| {
                it.replica.on_stored(cx, done)
            });
        }
        self.resume_scans(now);
    }

    /// The store has read the keys of a sequencer's fetch.
    pub(in crate::core) fn on_fetch_read(
        &mut self,
        now: Now,
        (database, ticket): (u8, Ticket),
        answer: Option<ReadAnswer>,
    ) {
        self.with_database(now, database, |it, cx| {
            it.replica.on_fetched(cx, ticket, answer)
        });
    }

    pub(in crate::core) fn on_sequencer_lost(&mut self, now: Now, peer: NodeId) {
        self.with_databases(now, |it, cx| it.on_peer_lost(cx, peer));
    }

    pub(in crate::core) fn tick_sequencers(&mut self, now: Now) {
        let (mut gap, mut gaps) = (None, 0);
        self.with_databases(now, |it, cx| {
            it.tick(cx);
            gap = gap.max(it.replica.closable_gap(cx));
            gaps += usize::from(it.replica.gap(cx).is_some());
        });
        self.sequencers.gaps = gaps;
        self.resume_scans(now);
        self.resume_sizes(now);
        // An early epoch would close the epoch of the hints that are on their way here.
        let gap = gap.filter(|_| !self.awaits_hints());
        let (wanted, asked_ns) = &mut self.sequencers.wanted_epoch;
        let closing = gap.map(|gap| Epoch(gap.0 + CLOSED_BEHIND));
        if let Some(closing) = closing.filter(|it| *it > self.view.epoch.max(*wanted))
            && asked_ns.is_none_or(|at_ns| now.mono_ns >= at_ns + EPOCHS_WANTED_EVERY_NS)
        {
            (*wanted, *asked_ns) = (closing, Some(now.mono_ns));
        }
    }

    /// Whether this node has accepted a batch under both rings for each database that it gains.
    pub(in crate::core) fn has_joint_batches(&mut self) -> bool {
        if self.rings.next().is_none() {
            return true;
        }
        let mut lacks_one = false;
        self.with_databases(Now::default(), |it, cx| {
            lacks_one |= it.replica.lacks_joint_batch(cx)
        });
        !lacks_one
    }

    /// Ends all commands of this node, because it shuts down.
    pub(in crate::core) fn abandon_sequenced(&mut self, now: Now, error: &RequestError) {
        self.with_databases(now, |it, cx| {
            it.forwarder.fail_all(cx, error);
            it.with_term(cx, |term, _| term.fail(error.clone()));
        });
        for (_, request) in std::mem::take(&mut self.sequencers.sizes) {
            self.on_size(now, request, Err(error.clone()));
        }
    }

    /// Whether this replica may store a plain write of a key, or take part in a Paxos round on it.
    pub(in crate::core) fn admits_unsequenced(&mut self, now: Now, key: &[u8]) -> bool {
        database_of(key).is_none_or(|database| {
            let replica = &mut self.sequencers.databases[usize::from(database)].replica;
            replica.note_legacy_write(now.mono_ns);
            !replica.is_fenced() || mds_types::planted!(WeakWritePassesSequencer)
        })
    }

    /// Whether a batch may have given a key elements after a command found none.
    pub(in crate::core) fn has_batch_changed(&self, key: &[u8], seen: Version) -> bool {
        let database = database_of(key).map(|it| &self.sequencers.databases[usize::from(it)]);
        database.is_some_and(|it| it.replica.has_changed_since(key, seen))
    }

    /// Has the store scan or count a partition, once the batches that are pending in it now are
    /// merged or dropped. `after`: no key up to this one is read.
    pub(in crate::core) fn scan_committed(
        &mut self,
        now: Now,
        (partition, after): (PartitionId, &[u8]),
        (ticket, query): (Ticket, ReadQuery),
    ) {
        let databases = (0..).zip(&self.sequencers.databases);
        let pending = databases.filter_map(|(number, it)| Some((number, it.replica.undecided()?)));
        let is_read = |(number, _): &(u8, BatchId)| {
            let prefix = prefix(*number);
            self.partition_of(&prefix) == partition && after[..after.len().min(4)] <= prefix[..]
        };
        let batches: Vec<(u8, BatchId)> = pending.filter(is_read).collect();
        if batches.is_empty() {
            self.store.ask(ticket, query);
        } else if self.sequencers.scans.len() >= SCANS_WAITING_MAX {
            self.on_read_answer(now, ticket, &query, None);
        } else {
            self.sequencers.scans.push(WaitingScan {
                batches,
                until_ns: now.mono_ns + SCAN_WAIT_NS_MAX,
                ticket,
                query,
            });
        }
    }

    fn resume_scans(&mut self, now: Now) {
        if self.sequencers.scans.is_empty() {
            return;
        }
        let grace_ns = self.ranking().grace_ns(Replicas::default);
        for mut scan in std::mem::take(&mut self.sequencers.scans) {
            let databases = &self.sequencers.databases;
            let is_undecided =
                |(it, id): &(u8, _)| databases[usize::from(*it)].replica.is_undecided(*id);
            scan.batches.retain(is_undecided);
            match (
                scan.batches.is_empty(),
                now.mono_ns >= scan.until_ns + grace_ns,
                &scan.query,
            ) {
                (false, false, _) => self.sequencers.scans.push(scan),
                (false, true, ReadQuery::Page { .. } | ReadQuery::Keys(_)) => {
                    self.on_read_answer(now, scan.ticket, &scan.query, None);
                }
                // A count is that of one replica, and promises no more.
                _ => self.store.ask(scan.ticket, scan.query),
            }
        }
    }
}
