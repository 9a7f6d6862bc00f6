//! Connects the keyspace to the rest of the core.

use bytes::Bytes;
use mds_commands::{Flags, Reply};
use mds_dynamo::Core;
use mds_types::database::database_of;
use mds_types::{Record, Version};

use super::blocking::BlockedClients;
use super::{Context, Job, Keyspace};
use crate::api::{Now, Op, Outcome, RequestError, Tag};
use crate::layers::Layers;
use crate::paxos;
use crate::paxos::{Caller, Operation, Proposer, Submission};
use crate::sequencer::{Action, Command, Origin};

/// Where a changed record comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    /// This replica stores a plain write, a hint, a repair or a sequencer's batch.
    Write,
    /// This replica accepts the result of a round of this node.
    OwnAccept,
    /// This replica accepts the result of another node's round.
    ForeignAccept,
    /// A round of this node has committed it.
    OwnCommit,
}

impl Layers {
    /// Calls a part of the keyspace, and submits its jobs to the proposer or a sequencer.
    pub(crate) fn with_keyspace(
        &mut self,
        core: &mut Core,
        now: Now,
        call: impl FnOnce(&mut Keyspace, &mut Context<'_>),
    ) {
        let mut cx = Context {
            now,
            is_serving: core.is_replica_serving(),
            is_draining: core.is_draining,
            operations: self.operations(core),
            view: &core.view,
            rings: &core.rings,
            config: &core.config,
            gc: &self.config.gc,
            time: &core.time,
            links: &core.links,
            sequencers: &self.sequencers,
            ledger: core.sync.ledger().map(|it| &**it),
            disks: &core.disks,
            abilities: &core.abilities,
            store: &mut core.store,
            stats: &mut core.stats,
            jobs: Vec::new(),
        };
        call(&mut self.keyspace, &mut cx);
        for job in cx.jobs {
            self.submit_job(core, now, job);
        }
    }

    fn submit_job(&mut self, core: &mut Core, now: Now, job: Job) {
        match job {
            Job::Repair(key) => match database_of(&key) {
                Some(database) => self.touch(core, now, database, key),
                None => self.with_proposer(core, now, |proposer, cx| {
                    proposer.repair(cx, key, paxos::Cause::ExpiryEvent)
                }),
            },
            Job::EmptyBatch(database) => self.request_batch(core, now, database),
            Job::Run {
                caller,
                keys,
                command,
                deadline_ns,
            } => {
                let Some(database) = keys.first().and_then(|key| database_of(key)) else {
                    let submit = |it: &mut Proposer, cx: &mut paxos::Context<'_>| {
                        it.submit(cx, caller, keys, *command, deadline_ns);
                    };
                    return self.with_proposer(core, now, submit);
                };
                let command = Command::new(keys, Action::Run((*command).into()));
                let request = (database, Origin::Caller(caller, None), command);
                if let Err(error) = self.sequence(core, now, request, (deadline_ns, true)) {
                    self.reply(core, now, caller, Err(error));
                }
            }
        }
    }

    /// Blocks a client, unless one of its keys has changed since its command found nothing, or the
    /// sequencer has left this node since then.
    pub(crate) fn block(&mut self, core: &mut Core, now: Now, client: Submission) {
        let has_sequencer_left = client.awaited_sequencer() == Some(core.view.me)
            && !self.sequencers.leads(&client.keys[0]);
        let (Operation::Block(wait), caller) = (client.operation, client.caller) else {
            return;
        };
        self.proposer.pin(now, &client.keys);
        let has_changed = |key: &Bytes| {
            self.proposer.has_committed_since(key, wait.seen)
                || self.keyspace.blocked.has_changed(now, key, wait.seen)
                || self.has_batch_changed(key, wait.seen)
        };
        let registered = if core.is_draining && matches!(caller, Caller::Peer { .. }) {
            // The client's node then asks the next replica.
            Err(RequestError::NotReady(String::new()))
        } else if core.is_draining || has_sequencer_left || client.keys.iter().any(has_changed) {
            return self.unblock(core, now, |_| vec![caller]);
        } else {
            (self.keyspace.blocked).block(caller, client.keys, wait, client.deadline_ns)
        };
        if let Err(error) = registered {
            self.reply(core, now, caller, Err(error));
        }
    }

    /// A record is stored, or is about to be. This is the one place that schedules its expiry
    /// event, and wakes the clients that are blocked on its key.
    #[inline]
    pub(crate) fn on_change(&mut self, core: &mut Core, now: Now, record: &Record, source: Source) {
        if source != Source::OwnCommit {
            (self.keyspace.events).note_write(record, &core.rings, core.view.me);
        }
        match source {
            // The round may still fail. Its commit wakes the clients.
            Source::OwnAccept => {}
            Source::ForeignAccept => {
                let farthest_ns = core.farthest_distance().as_nanos() as u64;
                self.unblock(core, now, |it| it.on_accept(now, record, farthest_ns));
            }
            Source::Write | Source::OwnCommit => {
                self.unblock(core, now, |it| it.on_write(now, record))
            }
        }
    }

    /// Tells the clients that `choose` returns to run their commands again.
    pub(crate) fn unblock(
        &mut self,
        core: &mut Core,
        now: Now,
        choose: impl FnOnce(&mut BlockedClients) -> Vec<Caller>,
    ) {
        for caller in choose(&mut self.keyspace.blocked) {
            let (reply, version) = (Reply::Ok, Version::default());
            match caller {
                // The time that it was blocked does not count as latency.
                Caller::Client { tag, .. } => {
                    self.done
                        .push((tag, Ok(Outcome::Updated { reply, version })));
                }
                caller => self.reply(core, now, caller, Ok((reply, version))),
            }
        }
    }

    /// Has the reply to a request delayed if it may add work for a collector or an evictor that is
    /// behind.
    pub(crate) fn apply_backpressure(&mut self, core: &mut Core, now: Now, op: &Op, tag: Tag) {
        let key = match op {
            Op::Put {
                key, expires_at_ms, ..
            } => {
                let is_cached =
                    database_of(key).is_some_and(|it| core.view.bounds.contains_key(&it));
                (is_cached || expires_at_ms.is_some()).then_some(key)
            }
            Op::Update { keys, program } => {
                let spec = program.spec();
                keys.first()
                    .filter(|_| spec.is_none_or(|spec| spec.has(Flags::WRITE)))
            }
            _ => None,
        };
        self.with_keyspace(core, now, |keyspace, cx| {
            let collector = key.and_then(|key| match database_of(key) {
                Some(database) if cx.view.bounds.contains_key(&database) => cx.evictor(database),
                _ => cx.first_replica(cx.partition_of(key)),
            });
            if let Some(collector) = collector {
                keyspace.delayed.mark(tag, collector);
            }
        });
    }
}
