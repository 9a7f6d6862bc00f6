//! The router: it admits a client's request, and chooses the protocol that serves it.
//!
//! | Request | Cluster keyspace | A database |
//! |---|---|---|
//! | Plain write | [quorum write](mds_dynamo::coordinator::write) | [sequencer](crate::sequencer) |
//! | Read | quorum read | quorum read; the sequencer if it is pipelined |
//! | Command or script | [Paxos round](crate::paxos) | sequencer |
//!
//! A plain write may have to wait, for its share of the window for large values or for the clock.
//! It has no version until then, so it is routed again afterwards.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use mds_cluster::ClusterView;
use mds_commands::{Events, PageCache, flush_marker_key, is_marker};
use mds_dynamo::Core;
use mds_dynamo::coordinator::OpKind;
use mds_dynamo::coordinator::write::{PlainWrite, Write, WriteClient, Writer};
use mds_dynamo::rings::Replicas;
use mds_protocol::Placement;
use mds_storage::space::DiskLevel;
use mds_types::database::database_of;
use mds_types::{NodeId, Quorum, planted};

use crate::api::{
    FRONT_RESP, Load, Now, Op, Outcome, Request, RequestError, RequestOptions, ScriptSettings,
    Submit, Tag,
};
use crate::keyspace::{Wait, WaitId};
use crate::layers::Layers;
use crate::paxos::{Operation, Sender, Submission, check_keys};
use crate::sequencer::sequencer_of;
use crate::wire::Publish;
use crate::{LARGE_WRITE_WAIT_MS_MAX, Node, loading};

/// A count reads its whole partition, which may be a database of millions of keys. Unless its
/// client says otherwise it has the time of so many requests.
const COUNT_TIMEOUTS: u64 = 30;

/// A front-end's capacity is one part in so many of the limits on requests in progress. The rest is
/// for its reserve, for HTTP, for garbage collection and for writes that wait for a slow replica.
const CAPACITY_PARTS: usize = 4;

/// The members divide that part, since all their requests may meet at one proposer or replica. More
/// than these would leave each too little for its throughput, and rarely all meet.
const SHARERS_MAX: usize = 4;

/// Writes that wait for the clock, at most. Further ones are refused as overloaded.
const UNSTAMPED_MAX: usize = 4 * 1024;

const TOO_MANY: RequestError = RequestError::Overloaded("too many requests in flight");

impl Submit for Node {
    fn submit(&mut self, now: Now, mut request: Request, tag: Tag) {
        let Node { core, layers } = self;
        core.ticker.wake();
        let now =
            planted!(FrontOnMachineClock => core.time.peek(core.time.own_time(now)), else now);
        planted!(SessionIgnored => request.options.seen = None);
        // A Redis connection carries its token by itself, and its client cannot drop one that lies
        // in the future.
        if tag.front == FRONT_RESP
            && let Some(seen) = request.options.seen
            && core.observe_client(now, seen).is_err()
        {
            request.options.seen = None;
        }
        if layers.keyspace.delayed.is_active() {
            layers.apply_backpressure(core, now, &request.op, tag);
        }
        if request.options.timeout_ms.is_some() {
            core.abilities.note_own_timeout(tag);
        }
        let (key, value, expires_at_ms, kind) = match request.op {
            Op::Put {
                key,
                value,
                expires_at_ms,
            } => (key, Some(value), expires_at_ms, OpKind::Put),
            Op::Delete { key } => {
                if is_marker(&key) && key == flush_marker_key() {
                    core.stats.cluster_port_flushes += 1;
                }
                (key, None, None, OpKind::Delete)
            }
            Op::Flush { database, .. } => {
                core.stats.database_flushes.0[usize::from(database)] += 1;
                return layers.submit(core, now, request, tag);
            }
            Op::Pipeline { database, ops } => {
                return layers.sequence_pipeline(core, now, database, ops, &request.options, tag);
            }
            _ => return layers.submit(core, now, request, tag),
        };
        let (started_ns, request_id) = (now.mono_ns, request.options.request_id);
        let write = Write {
            key,
            content: PlainWrite {
                value,
                expires_at_ms,
            },
            writer: Writer::Client(WriteClient {
                tag,
                kind,
                started_ns,
                request_id,
            }),
            deadline_ns: now.mono_ns + core.config.timeout_ns(request.options.timeout_ms),
            options: request.options,
            is_routed: false,
        };
        layers.submit_write(core, now, write);
    }

    fn capacity(&self) -> Load {
        let limits = Load {
            requests: self.core.config.pending_max,
            bytes: self.core.config.pending_bytes_max,
        };
        limits.divided_by(CAPACITY_PARTS * self.core.view.members.len().clamp(1, SHARERS_MAX))
    }

    fn latency_target_ns(&self) -> Option<u64> {
        // Slow syncs take as long for few requests as for many, and requests wait for them anyway.
        let is_disk_slow =
            self.core.abilities.is_any_lagging && self.core.ranking().is_slow(self.core.view.me);
        (!is_disk_slow && !planted!(RateIgnored)).then(|| self.core.config.latency_target_ns())
    }

    fn may_publish(&mut self, now: Now) -> bool {
        let has_room = self.core.ranking().has_room_to_publish(now.mono_ns);
        self.layers.keyspace.pubsub.is_room_awaited |= !has_room;
        has_room
    }

    fn reason_to_wait(&self, database: Option<u8>) -> Option<RequestError> {
        let trouble = self.core.reason_to_wait();
        let error = trouble.map(|trouble| RequestError::NotReady(trouble.to_string()));
        error.or_else(|| loading::refusal_of_all_keys(&self.core.view, database))
    }

    fn cancel_wait(&mut self, now: Now, tag: Tag) {
        self.layers.unblock(&mut self.core, now, |it| {
            Vec::from_iter(it.remove(WaitId::Client(tag)))
        });
        self.layers
            .with_proposer(&mut self.core, now, |proposer, cx| {
                proposer.cancel_wait(cx, tag)
            });
    }

    fn view(&self) -> &Arc<ClusterView> {
        &self.core.view
    }

    fn ring(&self) -> Arc<Placement> {
        self.core.rings.nearby().clone()
    }

    fn publish(&mut self, now: Now, message: Publish) -> bool {
        let node = (now.mono_ns, &*self.core.view);
        (self.layers.keyspace.pubsub).publish_for_front(node, &mut self.core.links, message)
    }

    fn configure_scripts(&mut self, settings: ScriptSettings) {
        self.layers.sequencers.scripts = settings;
    }

    fn serves(&self, node: NodeId) -> bool {
        self.core
            .readiness
            .is_ready(node, self.core.view.me, &self.core.links)
    }

    fn distance(&self, node: NodeId) -> Duration {
        self.core.links.round_trips().distance(node)
    }

    fn is_leaving(&self) -> bool {
        self.core.readiness.is_leaving || self.core.is_draining
    }

    fn pages(&self) -> Option<&PageCache> {
        Some(self.page_cache())
    }

    fn value_bytes_max(&self) -> usize {
        self.core.config.value_bytes_max
    }

    fn has_paxos(&self) -> bool {
        self.core.config.has_paxos
    }

    fn can_store(&self) -> bool {
        (self.core.disks.own).is_none_or(|disk| disk.level == DiskLevel::Ample)
    }

    fn evicted_keys(&self) -> u64 {
        self.core.stats.evicted_keys
    }

    fn cache_bytes(&self, database: u8) -> Option<u64> {
        self.layers.keyspace.eviction.bytes_of(database)
    }

    fn expired_keys(&self) -> u64 {
        self.core.stats.gc_expired_keys
    }

    fn expired_fields(&self) -> u64 {
        self.core.stats.gc_expired_fields
    }

    fn events(&self) -> Events {
        self.layers.keyspace.events.enabled()
    }

    fn choose_events(&mut self, now: Now, events: Events) {
        self.layers.keyspace.events.configure(now, events);
        if let Some(setting) = self.layers.keyspace.events.setting() {
            self.core.links.tell_all(&setting);
        }
    }
}

/// What a request is counted as. Status polls and snapshots are not counted, and a pipeline counts
/// its commands.
fn kind_of(op: &Op) -> Option<OpKind> {
    match op {
        Op::Get { .. } => Some(OpKind::Get),
        Op::Put { .. } => Some(OpKind::Put),
        Op::Delete { .. } => Some(OpKind::Delete),
        Op::Update { .. } | Op::Await { .. } | Op::Flush { .. } => Some(OpKind::Update),
        Op::Scan { .. } | Op::Keys(_) | Op::Count { .. } | Op::Size { .. } => Some(OpKind::Scan),
        Op::Pipeline { .. } | Op::StatusPoll(_) | Op::Snapshot(_) => None,
    }
}

const NO_PAXOS: &str = "this command needs Paxos, and this node has the setting votes = false";

/// The database whose sequencer has to run a write.
fn sequencer_of_write(write: &Write) -> Option<u8> {
    let passes = write.content.value.is_some() && planted!(WeakWritePassesSequencer);
    database_of(&write.key).filter(|_| !passes)
}

/// Whether a write has to join the queue of large writes.
fn must_queue(core: &Core, write: &Write) -> bool {
    core.large_writes.must_wait(write) && sequencer_of_write(write).is_none()
}

fn replicas_of(core: &Core, key: &Bytes) -> Replicas {
    core.rings.write_replicas(core.partition_of(key))
}

/// When a write that waits for the clock is refused. With slow disks that is after its deadline.
pub(crate) fn unstamped_due_ns(core: &Core, write: &Write) -> u64 {
    let replicas = || replicas_of(core, &write.key);
    write.deadline_ns + (core.ranking()).request_grace_ns(write.writer.tag(), replicas)
}

impl Layers {
    // ---- plain writes -------------------------------------------------------------------------

    fn submit_write(&mut self, core: &mut Core, now: Now, write: Write) {
        match must_queue(core, &write) {
            true => self.queue_large_write(core, now, write),
            false => self.route_write(core, now, write),
        }
    }

    fn route_write(&mut self, core: &mut Core, now: Now, mut write: Write) {
        if let Writer::Client(client) = &mut write.writer {
            client.started_ns = now.mono_ns;
        }
        let (writer, load) = (write.writer, write.options.load);
        let refusal = loading::refusal_of_key(&core.view, &write.key, load);
        let admitted = self.admit(core, now, refusal, load);
        let begun = admitted.and_then(|()| self.begin_write(core, now, write));
        if let Err(error) = begun {
            self.refuse_write(core, now, writer, error);
        }
    }

    /// Gives a write to the sequencer of its key, or else coordinates it.
    fn begin_write(&mut self, core: &mut Core, now: Now, write: Write) -> Result<(), RequestError> {
        match sequencer_of_write(&write) {
            Some(database) => self.sequence_write(core, now, database, write),
            None => core.begin_write(self, now, write),
        }
    }

    /// Coordinates a plain write that was routed to this node as the proposer of its key.
    pub(crate) fn begin_routed_write(&mut self, core: &mut Core, now: Now, submission: Submission) {
        let (Some(key), Operation::Write(content), Some(writer)) = (
            submission.keys.first(),
            &submission.operation,
            submission.caller.writer(),
        ) else {
            return self.with_proposer(core, now, |it, cx| it.run_in_round(cx, submission));
        };
        let write = Write {
            key: key.clone(),
            content: content.clone(),
            options: RequestOptions {
                write_quorum: (submission.write_quorum > 0)
                    .then_some(Quorum::Count(submission.write_quorum)),
                ..RequestOptions::default()
            },
            writer,
            deadline_ns: submission.deadline_ns,
            is_routed: true,
        };
        let begun = match loading::refusal_of_key(&core.view, key, None) {
            Some(error) => Err(error),
            // The node that has routed it may not know yet that the key has a sequencer.
            None => self.begin_write(core, now, write),
        };
        if let Err(error) = begun {
            self.refuse_write(core, now, writer, error);
        }
    }

    pub(crate) fn refuse_write(
        &mut self,
        core: &mut Core,
        now: Now,
        writer: Writer,
        error: RequestError,
    ) {
        self.reply(core, now, writer.into(), Err(error));
    }

    // ---- all other requests -------------------------------------------------------------------

    fn submit(&mut self, core: &mut Core, now: Now, request: Request, tag: Tag) {
        let kind = kind_of(&request.op);
        match (self.route(core, now, request, tag), kind) {
            (Ok(()), _) => {}
            (Err(error), Some(kind)) => self.finish(core, now, now.mono_ns, kind, tag, Err(error)),
            (Err(error), None) => self.done.push((tag, Err(error))),
        }
    }

    fn route(
        &mut self,
        core: &mut Core,
        now: Now,
        request: Request,
        tag: Tag,
    ) -> Result<(), RequestError> {
        let timeout_ns = match (&request.op, request.options.timeout_ms) {
            (Op::Count { .. }, None) => COUNT_TIMEOUTS * core.config.timeout_ns(None),
            // A read may wait while the store merges a large batch.
            (Op::Get { .. }, None) => core.config.timeout_ns(None) + core.links.transfer_ns(),
            (_, timeout_ms) => core.config.timeout_ns(timeout_ms),
        };
        let deadline_ns = now.mono_ns + timeout_ns;
        let refusal = loading::refusal(&core.view, &request);
        self.admit(core, now, refusal, request.options.load)?;
        if let Some(database) = sequencer_of(&request) {
            return self.sequence_request(core, now, database, request, tag, deadline_ns);
        }
        let options = &request.options;
        match request.op {
            Op::Get { key } => core.begin_read(self, now, key, options, tag, deadline_ns),
            Op::Update { .. } if !core.config.has_paxos => {
                Err(RequestError::BadRequest(NO_PAXOS.to_owned()))
            }
            Op::Update { keys, program } => {
                let partitions = program.load().map(|_| core.rings.partition_count());
                let keys = check_keys(&keys, partitions)?;
                core.coordinating()?;
                let sender = Sender::with_quorum(options.write_quorum);
                self.with_proposer(core, now, |proposer, cx| {
                    proposer.submit_for_client(cx, keys, &program, tag, sender, deadline_ns)
                })
            }
            Op::Await {
                keys,
                seen,
                timeout_ms,
                awaited,
                waited_us,
            } => {
                let keys = check_keys(&keys, None)?;
                core.coordinating()?;
                let deadline_ns = now.mono_ns + core.config.timeout_ns(Some(timeout_ms));
                let wait = Operation::Block(Wait::new(now, seen, awaited, waited_us));
                let client = Submission::of_client(now, tag, keys, wait, deadline_ns);
                self.with_proposer(core, now, |it, cx| it.route(cx, client));
                Ok(())
            }
            Op::Scan {
                partition,
                after,
                limit,
            } => core.begin_scan(
                self,
                now,
                (partition, after, limit),
                options,
                tag,
                deadline_ns,
            ),
            Op::Keys(listing) => core.begin_listing(self, now, &listing, options, tag, deadline_ns),
            Op::Count { partition, prefix }
                if self.sequencers.holds_nothing_of(&prefix, partition) =>
            {
                let nothing = Ok(Outcome::Count(mds_types::Census::default()));
                self.finish(core, now, now.mono_ns, OpKind::Scan, tag, nothing);
                Ok(())
            }
            Op::Count { partition, prefix } => {
                core.begin_count(self, now, partition, prefix, tag, deadline_ns)
            }
            Op::StatusPoll(poll) => core.begin_poll(self, now, &poll, tag, deadline_ns),
            Op::Snapshot(op) => self.begin_snapshot(core, now, &op, tag, deadline_ns),
            Op::Flush { .. } | Op::Size { .. } => unreachable!("a sequencer runs them"),
            Op::Put { .. } | Op::Delete { .. } | Op::Pipeline { .. } => {
                unreachable!("plain writes and pipelines have their own routes")
            }
        }
    }

    // ---- admission ----------------------------------------------------------------------------

    /// Refuses a request that an import excludes, or that exceeds the limit on operations.
    #[inline]
    pub(crate) fn admit(
        &mut self,
        core: &mut Core,
        now: Now,
        refusal: Option<RequestError>,
        load: Option<u64>,
    ) -> Result<(), RequestError> {
        if let Some(error) = refusal.or_else(|| load.and_then(|_| self.fence.refusal(core))) {
            return Err(error);
        }
        // A replica that is slow to acknowledge must not fill the table with answered writes.
        while (self.operations(core) > core.config.pending_max / 2
            || core.pending_bytes > core.config.pending_bytes_max / 2)
            && self.end_oldest_answered(core, now)
        {}
        match self.operations(core) < core.config.pending_max {
            true => Ok(()),
            false => Err(TOO_MANY),
        }
    }

    /// Makes room for an operation that an admitted request needs, and that cannot be refused.
    pub(crate) fn make_room(&mut self, core: &mut Core, now: Now) {
        while self.operations(core) >= core.config.pending_max
            && self.end_oldest_answered(core, now)
        {}
    }

    /// Ends the oldest write or round that only waits for slow replicas. False if there is none.
    fn end_oldest_answered(&mut self, core: &mut Core, now: Now) -> bool {
        core.end_oldest_answered_write(self, now) || {
            let (proposer, _, mut context) = self.consensus(core, now);
            proposer.end_oldest_committed(&mut context)
        }
    }

    // ---- writes that wait in the queue of large writes ----------------------------------------

    fn queue_large_write(&mut self, core: &mut Core, now: Now, write: Write) {
        let queue = &core.large_writes;
        let admitted = core
            .coordinating()
            .and_then(|()| core.check_room(queue.waiting_bytes() + write.content.bytes()));
        let is_full = self.operations(core) + queue.waiting_count() >= core.config.pending_max;
        if let Some(error) = admitted.err().or(is_full.then_some(TOO_MANY)) {
            return self.refuse_write(core, now, write.writer, error);
        }
        // A client's own timeout also limits this wait.
        let wait_ms = write.options.timeout_ms.unwrap_or(LARGE_WRITE_WAIT_MS_MAX);
        let wait_ns = u64::from(wait_ms.min(LARGE_WRITE_WAIT_MS_MAX)) * 1_000_000;
        core.large_writes.wait(write, now.mono_ns + wait_ns);
    }

    /// Begins the queued writes that the window has room for. Their timeout starts now.
    pub(crate) fn resume_large_writes(&mut self, core: &mut Core, now: Now) {
        while let Some(mut write) = core.large_writes.take_next() {
            write.deadline_ns = now.mono_ns + core.config.timeout_ns(write.options.timeout_ms);
            self.route_write(core, now, write);
        }
    }

    /// Refuses the queued writes whose wait ends by `due_ns`.
    pub(crate) fn refuse_large_writes(
        &mut self,
        core: &mut Core,
        now: Now,
        due_ns: u64,
        error: &RequestError,
    ) {
        while let Some(write) = core.large_writes.take_late(due_ns) {
            self.refuse_write(core, now, write.writer, error.clone());
        }
    }

    // ---- writes that wait for the clock -------------------------------------------------------

    pub(crate) fn keep_unstamped(
        &mut self,
        core: &mut Core,
        now: Now,
        write: Write,
    ) -> Result<(), RequestError> {
        if self.unstamped.len() < UNSTAMPED_MAX {
            self.unstamped.push(write);
        } else if write.is_routed {
            // A round waits for the clock too.
            self.with_proposer(core, now, |it, cx| {
                it.run_in_round(cx, Submission::of_write(&write))
            });
        } else {
            let why = "waiting for the clock's upper bound to be synced to disk; retry";
            return Err(RequestError::Overloaded(why));
        }
        Ok(())
    }

    /// Begins them again, unless the clock's upper bound is still being synced.
    pub(crate) fn retry_unstamped(&mut self, core: &mut Core, now: Now) {
        if core.time.is_syncing_mark() {
            return;
        }
        for write in std::mem::take(&mut self.unstamped) {
            match write.is_routed {
                true => self.with_proposer(core, now, |it, cx| {
                    it.run_here(cx, Submission::of_write(&write))
                }),
                // Other large writes may have filled the window meanwhile.
                false => self.submit_write(core, now, write),
            }
        }
    }

    /// Gives them to more able replicas, if this node's disk is slow.
    pub(crate) fn reroute_unstamped(&mut self, core: &mut Core, now: Now) {
        for write in std::mem::take(&mut self.unstamped) {
            let should_move = (core.ranking()).should_step_aside(|| replicas_of(core, &write.key));
            if should_move && write.is_routed {
                self.with_proposer(core, now, |it, cx| {
                    it.give_back(cx, Submission::of_write(&write))
                });
            } else if should_move && !must_queue(core, &write) {
                self.route_write(core, now, write);
            } else {
                self.unstamped.push(write);
            }
        }
    }

    /// Refuses those that are due by `due_ns`.
    pub(crate) fn refuse_unstamped(&mut self, core: &mut Core, now: Now, due_ns: u64) {
        let due = self
            .unstamped
            .extract_if(.., |it| unstamped_due_ns(core, it) <= due_ns);
        for write in Vec::from_iter(due) {
            let why = "the clock's upper bound cannot be synced to disk; check whether the disk is \
                full";
            self.refuse_write(core, now, write.writer, RequestError::Overloaded(why));
        }
    }
}
