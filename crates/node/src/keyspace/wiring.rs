//! Connects the keyspace to the rest of the core.

use bytes::Bytes;
use mds_commands::{Flags, Reply};
use mds_types::Version;
use mds_types::database::database_of;

use super::blocking::BlockedClients;
use super::{Context, Job, Keyspace};
use crate::api::{Now, Op, Outcome, RequestError, Tag};
use crate::core::paxos::{Caller, Operation, Proposer, Submission};
use crate::core::sequencer::{Action, Command, Origin};
use crate::core::{Core, paxos};

impl Core {
    /// Calls a part of the keyspace, and submits its jobs to the proposer or a sequencer.
    pub(in crate::core) fn with_keyspace(
        &mut self,
        now: Now,
        call: impl FnOnce(&mut Keyspace, &mut Context<'_>),
    ) {
        let mut cx = Context {
            now,
            is_serving: self.is_replica_serving(),
            is_draining: self.is_draining,
            operations: self.operations(),
            view: &self.view,
            rings: &self.rings,
            config: &self.config,
            time: &self.time,
            links: &self.links,
            sequencers: &self.sequencers,
            ledger: self.sync.ledger().map(|it| &**it),
            disks: &self.disks,
            abilities: &self.abilities,
            store: &mut self.store,
            stats: &mut self.stats,
            jobs: Vec::new(),
        };
        call(&mut self.keyspace, &mut cx);
        for job in cx.jobs {
            self.submit_job(now, job);
        }
    }

    fn submit_job(&mut self, now: Now, job: Job) {
        match job {
            Job::Repair(key) => match self.sequenced(&key) {
                Some(database) => self.touch(now, database, key),
                None => self.with_proposer(now, |proposer, cx| proposer.repair(cx, key)),
            },
            Job::Run {
                caller,
                keys,
                command,
                deadline_ns,
            } => {
                let Some(database) = keys.first().and_then(|key| self.sequenced(key)) else {
                    let submit = |it: &mut Proposer, cx: &mut paxos::Context<'_>| {
                        it.submit(cx, caller, keys, *command, deadline_ns);
                    };
                    return self.with_proposer(now, submit);
                };
                let command = Command::new(keys, Action::Run((*command).into()));
                let request = (database, Origin::Caller(caller, None), command);
                if let Err(error) = self.sequence(now, request, (deadline_ns, true)) {
                    self.reply(now, caller, Err(error));
                }
            }
        }
    }

    /// Blocks a client, unless one of its keys has changed since its command found nothing.
    pub(in crate::core) fn block(&mut self, now: Now, client: Submission) {
        let (Operation::Block(wait), caller) = (client.operation, client.caller) else {
            return;
        };
        self.proposer.pin(now, &client.keys);
        let has_changed = |key: &Bytes| {
            self.proposer.has_committed_since(key, wait.seen)
                || self.keyspace.blocked.has_changed(now, key, wait.seen)
                || self.has_batch_changed(key, wait.seen)
        };
        let registered = if self.is_draining && matches!(caller, Caller::Peer { .. }) {
            // The client's node then asks the next replica.
            Err(RequestError::NotReady(String::new()))
        } else if self.is_draining || client.keys.iter().any(has_changed) {
            return self.unblock(now, |_| vec![caller]);
        } else {
            (self.keyspace.blocked).block(caller, client.keys, wait, client.deadline_ns)
        };
        if let Err(error) = registered {
            self.reply(now, caller, Err(error));
        }
    }

    /// Tells the clients that `choose` returns to run their commands again.
    pub(in crate::core) fn unblock(
        &mut self,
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
                caller => self.reply(now, caller, Ok((reply, version))),
            }
        }
    }

    /// Has the reply to a request delayed if it may add work for a collector or an evictor that is
    /// behind.
    pub(in crate::core) fn apply_backpressure(&mut self, now: Now, op: &Op, tag: Tag) {
        let key = match op {
            Op::Put {
                key, expires_at_ms, ..
            } => {
                let is_cached =
                    database_of(key).is_some_and(|it| self.view.bounds.contains_key(&it));
                (is_cached || expires_at_ms.is_some()).then_some(key)
            }
            Op::Update { keys, program } => {
                let spec = program.spec();
                keys.first()
                    .filter(|_| spec.is_none_or(|spec| spec.has(Flags::WRITE)))
            }
            _ => None,
        };
        self.with_keyspace(now, |keyspace, cx| {
            if let Some(collector) = key.and_then(|key| cx.first_replica(cx.partition_of(key))) {
                keyspace.delayed.mark(tag, collector);
            }
        });
    }
}
