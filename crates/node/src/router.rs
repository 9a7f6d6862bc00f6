//! Clients' requests: who is let in, how long each may take, and how each ends.
//!
//! What is done between the two is the coordinator's business, in [`write`](super::write),
//! [`read`](super::read) and [`scan`](super::scan). Every request that comes in here goes out by
//! [`Core::finish_kind`], once: that is where it is counted and answered.

use std::sync::Arc;

use bytes::Bytes;
use mds_cluster::ClusterView;
use mds_commands::{Events, PageCache};
use mds_protocol::Placement;
use mds_types::limits::KEY_BYTES_MAX;
use mds_types::planted;
use mds_types::{FeatureLevel, NodeId};

use super::keyspace::{Wait, WaitId};
use super::paxos::{Operation, Submission, check_keys};
use super::turns::TURN_WAIT_MS_MAX;
use super::write::Unstamped;
use super::{Core, Pending, Replicas};
use crate::api::{
    FRONT_RESP, Load, MachineTime, Now, Op, Outcome, Request, RequestError, Submit, Tag,
};
use crate::wire::Publish;

/// A count reads its whole partition, which may be a database of millions of keys. Unless its
/// client says otherwise it has the time of so many requests.
const COUNT_TIMEOUTS: u64 = 30;

/// A front-end's window is one part in so many of the limits on requests in progress. The rest is
/// for its reserve, for HTTP, for garbage collection and for writes that wait for a slow replica.
const WINDOW_PARTS: usize = 4;

/// The members divide that part, since all their requests may meet at one proposer or replica. More
/// than these would leave each too little for its throughput, and rarely all meet.
const WINDOW_SHARERS_MAX: usize = 4;

/// Requests as they are counted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum OpKind {
    Get,
    Put,
    Delete,
    Update,
    Scan,
}

impl OpKind {
    /// `None` for a survey, which must not change what it looks at, and for a cut.
    pub(super) fn of(op: &Op) -> Option<OpKind> {
        match op {
            Op::Get { .. } => Some(OpKind::Get),
            Op::Put { .. } => Some(OpKind::Put),
            Op::Delete { .. } => Some(OpKind::Delete),
            Op::Update { .. } | Op::Await { .. } | Op::Flush { .. } => Some(OpKind::Update),
            Op::Scan { .. } | Op::Keys(_) | Op::Count { .. } | Op::Size { .. } => {
                Some(OpKind::Scan)
            }
            Op::Survey(_) | Op::Cut(_) => None,
        }
    }
}

/// Refuses a key that is empty or too long.
pub(super) fn check_key(key: &Bytes) -> Result<(), RequestError> {
    if key.is_empty() {
        return Err(RequestError::BadRequest("the key is empty".to_owned()));
    }
    if key.len() > KEY_BYTES_MAX {
        let (what, bytes, limit) = ("key", key.len(), KEY_BYTES_MAX);
        return Err(RequestError::TooLarge { what, bytes, limit });
    }
    Ok(())
}

impl Submit for Core {
    fn submit(&mut self, now: Now, mut request: Request, tag: Tag) {
        self.pulse.stir();
        let now =
            planted!(FrontOnMachineClock => self.time.peek(self.time.own_time(now)), else now);
        planted!(SessionIgnored => request.options.seen = None);
        // A Redis connection carries its token by itself, and its client cannot drop one that lies
        // in the future.
        if tag.front == FRONT_RESP
            && let Some(seen) = request.options.seen
            && self.observe_client(now, seen).is_err()
        {
            request.options.seen = None;
        }
        if self.keyspace.delayed.is_active() {
            self.apply_backpressure(now, &request.op, tag);
        }
        if request.options.timeout_ms.is_some() {
            self.abilities.note_own_timeout(tag);
        }
        if self.needs_turn(&request) {
            return self.wait_for_turn(now, request, tag);
        }
        let timeout_ns = match (&request.op, request.options.timeout_ms) {
            (Op::Count { .. }, None) => COUNT_TIMEOUTS * self.config.timeout_ns(None),
            (_, timeout_ms) => self.config.timeout_ns(timeout_ms),
        };
        self.resubmit(now, request, tag, now.mono_ns + timeout_ns);
    }

    fn window(&self) -> Load {
        let limits = Load {
            requests: self.config.pending_max,
            bytes: self.config.pending_bytes_max,
        };
        limits.divided_by(WINDOW_PARTS * self.view.members.len().clamp(1, WINDOW_SHARERS_MAX))
    }

    fn cancel_wait(&mut self, now: Now, tag: Tag) {
        self.unblock(now, |it| Vec::from_iter(it.remove(WaitId::Client(tag))));
        self.with_proposer(now, |proposer, cx| proposer.cancel_wait(cx, tag));
    }

    fn view(&self) -> &Arc<ClusterView> {
        &self.view
    }

    fn ring(&self) -> Arc<Placement> {
        self.rings.current().clone()
    }

    fn publish(&mut self, now: Now, message: Publish) -> bool {
        let node = (now.mono_ns, &*self.view);
        (self.keyspace.pubsub).publish_for_front(node, &mut self.links, message)
    }

    fn serves(&self, node: NodeId) -> bool {
        self.readiness.is_ready(node, self.view.me, &self.links)
    }

    fn is_leaving(&self) -> bool {
        self.readiness.is_leaving || self.is_draining
    }

    fn pages(&self) -> Option<&PageCache> {
        Some(&self.proposer.evaluator.pages)
    }

    fn value_bytes_max(&self) -> usize {
        self.config.value_bytes_max
    }

    fn evicted_keys(&self) -> u64 {
        self.stats.evicted_keys
    }

    fn cache_bytes(&self, database: u8) -> Option<u64> {
        self.keyspace.eviction.bytes_of(database)
    }

    fn expired_keys(&self) -> u64 {
        self.stats.gc_expired_keys
    }

    fn expired_fields(&self) -> u64 {
        self.stats.gc_expired_fields
    }

    fn events(&self) -> Events {
        self.keyspace.events.enabled()
    }

    fn choose_events(&mut self, now: Now, events: Events) {
        self.keyspace.events.configure(now, events);
        if let Some(setting) = self.keyspace.events.setting() {
            self.links.tell_all(&setting);
        }
    }
}

impl Core {
    pub(super) fn resubmit(&mut self, now: Now, request: Request, tag: Tag, deadline_ns: u64) {
        let refusal = super::loading::refusal(&self.view, &request);
        if let Some(error) = refusal.or_else(|| request.options.load.and_then(|_| self.fenced())) {
            return self.finish(now, now.mono_ns, &request.op, tag, Err(error));
        }
        // A replica that is slow to acknowledge must not fill the table with writes that are long
        // answered.
        while (self.operations() > self.config.pending_max / 2
            || self.pending_bytes > self.config.pending_bytes_max / 2)
            && self.end_oldest_answered_write(now)
        {}
        let level = self.view.level;
        let refusal = match &request.op {
            _ if self.operations() >= self.config.pending_max => {
                Some(RequestError::Overloaded("too many requests in flight"))
            }
            _ if let Some(database) = self.sequencer_of(&request) => {
                return self.begin_sequenced(now, (database, request), tag, deadline_ns);
            }
            Op::Put { .. } | Op::Delete { .. } => {
                return self.begin_write(now, request, tag, deadline_ns);
            }
            Op::Update { keys, program } => {
                let partitions = program.load().map(|_| self.rings.partition_count());
                let submitted = check_keys(keys, level, partitions).and_then(|keys| {
                    self.coordinating()?;
                    self.with_proposer(now, |proposer, cx| {
                        proposer.submit_for_client(cx, keys, program, tag, deadline_ns)
                    })
                });
                submitted.err()
            }
            Op::Await {
                keys,
                seen,
                timeout_ms,
                awaited,
                waited_us,
            } => {
                let deadline_ns = now.mono_ns + self.config.timeout_ns(Some(*timeout_ms));
                let block = |keys| {
                    self.coordinating()?;
                    let wait = Operation::Block(Wait::new(now, *seen, awaited.clone(), *waited_us));
                    let client = Submission::of_client(now, tag, keys, wait, deadline_ns);
                    self.with_proposer(now, |proposer, cx| proposer.route(cx, client));
                    Ok(())
                };
                check_keys(keys, level, None).and_then(block).err()
            }
            Op::Get { key } => self
                .begin_read(now, key, &request.options, tag, deadline_ns)
                .err(),
            Op::Scan {
                partition,
                after,
                limit,
            } => {
                let after = after.clone();
                self.begin_scan(
                    now,
                    *partition,
                    after,
                    *limit,
                    &request.options,
                    tag,
                    deadline_ns,
                )
                .err()
            }
            Op::Keys(listing) => self
                .begin_listing(now, listing, &request.options, tag, deadline_ns)
                .err(),
            Op::Count { partition, prefix } => {
                let prefix = prefix.clone();
                self.begin_count(now, *partition, prefix, tag, deadline_ns)
                    .err()
            }
            Op::Flush { .. } | Op::Size { .. } => {
                let why = format!("this needs feature level {}", FeatureLevel::FLUSH_MARKS);
                Some(RequestError::NotReady(why))
            }
            Op::Survey(survey) => self.begin_survey(now, survey, tag, deadline_ns).err(),
            Op::Cut(op) => self.begin_cut(now, op, tag, deadline_ns).err(),
        };
        if let Some(error) = refusal {
            self.finish(now, now.mono_ns, &request.op, tag, Err(error));
        }
    }

    /// What follows from a request that was let in is begun in any case. So it waits for fewer late
    /// replicas, if need be.
    pub(super) fn make_room(&mut self, now: Now) {
        while self.operations() >= self.config.pending_max && self.end_oldest_answered_write(now) {}
    }

    fn needs_turn(&self, request: &Request) -> bool {
        self.turns.must_wait(&request.op) && self.sequencer_of(request).is_none()
    }

    /// Has a write wait until it can be done in time, unless too many do.
    fn wait_for_turn(&mut self, now: Now, request: Request, tag: Tag) {
        let value_bytes = match &request.op {
            Op::Put { value, .. } => value.len(),
            _ => 0,
        };
        let bytes = self.pending_bytes + self.turns.waiting_bytes() + value_bytes;
        let count = self.operations() + self.turns.waiting_count();
        let refusal = if let Err(error) = self.coordinating() {
            Some(error)
        } else if bytes > self.config.pending_bytes_max {
            Some(self.config.too_many_bytes())
        } else if count >= self.config.pending_max {
            Some(RequestError::Overloaded("too many requests in flight"))
        } else {
            None
        };
        if let Some(error) = refusal {
            return self.finish(now, now.mono_ns, &request.op, tag, Err(error));
        }
        // Who chose a time of its own does not want to wait for longer before it even begins.
        let wait_ms = request.options.timeout_ms.unwrap_or(TURN_WAIT_MS_MAX);
        let wait_ns = u64::from(wait_ms.min(TURN_WAIT_MS_MAX)) * 1_000_000;
        self.turns.wait(request, tag, now.mono_ns + wait_ns);
    }

    /// Begins the writes whose turn it is. Their time begins now.
    pub(super) fn take_turns(&mut self, now: Now) {
        while let Some(next) = self.turns.next() {
            let deadline_ns = now.mono_ns + self.config.timeout_ns(next.request.options.timeout_ms);
            self.resubmit(now, next.request, next.tag, deadline_ns);
        }
    }

    /// Refuses the writes that have waited for too long.
    pub(super) fn refuse_late_turns(&mut self, now: Now) {
        while let Some(late) = self.turns.take_late(now.mono_ns) {
            let error = RequestError::Overloaded("too many large values are being written");
            self.finish(now, now.mono_ns, &late.request.op, late.tag, Err(error));
        }
    }

    /// Whether this node may coordinate requests.
    pub(super) fn coordinating(&self) -> Result<(), RequestError> {
        match self.own_trouble() {
            Some(trouble) => Err(RequestError::NotReady(trouble.to_string())),
            None => Ok(()),
        }
    }

    /// Tries again to begin the writes that wait for the clock.
    pub(super) fn retry_unstamped(&mut self, now: Now) {
        if self.time.is_syncing_mark() || self.awaiting_mark.is_empty() {
            return;
        }
        for (write, deadline_ns) in std::mem::take(&mut self.awaiting_mark) {
            match write {
                // It has not counted as under way, so others have been admitted beside it.
                Unstamped::Request(request, tag) if self.needs_turn(&request) => {
                    self.wait_for_turn(now, request, tag);
                }
                Unstamped::Request(request, tag) => self.resubmit(now, request, tag, deadline_ns),
                Unstamped::Handed(write) => {
                    self.with_proposer(now, |it, cx| it.run_here(cx, write))
                }
            }
        }
    }

    /// Gives the writes that wait for a slow disk to sync the clock's mark to more able replicas.
    pub(super) fn reroute_unstamped(&mut self, now: Now) {
        for (write, deadline_ns) in std::mem::take(&mut self.awaiting_mark) {
            match write {
                _ if !self
                    .ranking()
                    .should_step_aside(|| self.replicas_of(&write)) =>
                {
                    self.awaiting_mark.push((write, deadline_ns));
                }
                Unstamped::Request(request, tag) if !self.needs_turn(&request) => {
                    self.resubmit(now, request, tag, deadline_ns);
                }
                Unstamped::Request(..) => self.awaiting_mark.push((write, deadline_ns)),
                Unstamped::Handed(write) => {
                    self.with_proposer(now, |it, cx| it.give_back(cx, write));
                }
            }
        }
    }

    fn replicas_of(&self, write: &Unstamped) -> Replicas {
        let of_key = |key: &Bytes| self.rings.write_replicas(self.partition_of(key));
        write.key().map(of_key).unwrap_or_default()
    }

    fn end_unstamped(&mut self, now: Now, write: Unstamped, error: RequestError) {
        match write {
            Unstamped::Request(request, tag) => {
                self.finish(now, now.mono_ns, &request.op, tag, Err(error));
            }
            Unstamped::Handed(write) => self.reply(now, write.caller, Err(error)),
        }
    }

    /// When a write that waits for the clock's mark is refused, given its deadline.
    pub(super) fn unstamped_due_ns(&self, (write, at_ns): &(Unstamped, u64)) -> u64 {
        let replicas = || self.replicas_of(write);
        at_ns + self.ranking().request_grace_ns(write.tag(), replicas)
    }

    /// Refuses the writes that wait for the clock's mark and are due by then.
    pub(super) fn refuse_unstamped(&mut self, now: Now, due_ns: u64) {
        let waiting = std::mem::take(&mut self.awaiting_mark);
        let is_due = |it: &(Unstamped, u64)| self.unstamped_due_ns(it) <= due_ns;
        let (due, rest): (Vec<_>, _) = waiting.into_iter().partition(is_due);
        self.awaiting_mark = rest;
        for (write, _) in due {
            let error = RequestError::Overloaded(
                "the clock's upper bound cannot be synced to disk; check whether the disk is full",
            );
            self.end_unstamped(now, write, error);
        }
    }

    /// Counts how a request ended and hands the answer out.
    pub(super) fn finish(
        &mut self,
        now: Now,
        started_ns: u64,
        op: &Op,
        tag: Tag,
        result: Result<Outcome, RequestError>,
    ) {
        match OpKind::of(op) {
            Some(kind) => self.finish_kind(now, started_ns, kind, tag, result),
            None => self.done.push((tag, result)),
        }
    }

    pub(super) fn finish_kind(
        &mut self,
        now: Now,
        started_ns: u64,
        kind: OpKind,
        tag: Tag,
        result: Result<Outcome, RequestError>,
    ) {
        let counts = match kind {
            OpKind::Get => &mut self.stats.gets,
            OpKind::Put => &mut self.stats.puts,
            OpKind::Delete => &mut self.stats.deletes,
            OpKind::Update => &mut self.stats.updates,
            OpKind::Scan => &mut self.stats.scans,
        };
        match &result {
            Ok(_) => {
                counts.ok += 1;
                counts
                    .latency
                    .record(now.mono_ns.saturating_sub(started_ns));
            }
            Err(
                RequestError::BadRequest(_)
                | RequestError::TooLarge { .. }
                | RequestError::DiskFull,
            ) => counts.refused += 1,
            Err(RequestError::Unavailable { .. }) => counts.unavailable += 1,
            Err(RequestError::Overloaded(_) | RequestError::OutOfMemory) => counts.overloaded += 1,
            Err(RequestError::NotReady(_)) => counts.not_ready += 1,
            Err(
                RequestError::Unknown { .. }
                | RequestError::Undecided
                | RequestError::TimedOut { .. },
            ) => {
                counts.uncertain += 1;
            }
        }
        self.done.push((tag, result));
    }

    /// Requests that somebody still waits for: a graceful shutdown waits for zero. (A hint on its
    /// way, and a write that its client has heard of, are nobody's wait.)
    pub fn in_flight(&self) -> usize {
        let is_waited_for = |op: &&Pending| match op {
            Pending::Write(op) => !op.is_answered,
            Pending::Read(_) | Pending::Scan(_) => true,
            Pending::HintDelivery(_) | Pending::Survey(_) => false,
        };
        let waiting = self.pending.values().filter(is_waited_for).count();
        let unanswered = self.store.merges_unanswered();
        waiting
            + self.proposer.unanswered()
            + self.sequencers.unanswered()
            + self.turns.waiting_count()
            + self.awaiting_mark.len()
            + self.keyspace.delayed.held()
            + unanswered
    }

    /// Gives up what is still in flight: every client hears what is true of its request now.
    pub fn abandon(&mut self, now: MachineTime) {
        let now = self.time.judge(now);
        let leaving = || RequestError::NotReady("this node is shutting down".to_owned());
        for (write, _) in std::mem::take(&mut self.awaiting_mark) {
            self.end_unstamped(now, write, leaving());
        }
        while let Some(waiting) = self.turns.take_late(u64::MAX) {
            self.finish(
                now,
                now.mono_ns,
                &waiting.request.op,
                waiting.tag,
                Err(leaving()),
            );
        }
        let ids = self.pending.ids();
        self.with_proposer(now, |proposer, cx| proposer.abandon(cx, &leaving()));
        self.abandon_sequenced(now, &leaving());
        self.abandon_cuts(&leaving());
        for id in ids {
            match self.pending.get_mut(id) {
                Some(Pending::Write(_)) => self.end_waiting(now, id),
                Some(Pending::Read(_)) => self.end_read(now, id, Err(leaving())),
                Some(Pending::Scan(_)) => self.end_scan(now, id, Err(leaving())),
                Some(Pending::HintDelivery(_)) => self.on_delivery_failed(now, id),
                Some(Pending::Survey(_)) => self.end_survey(id),
                None => {}
            }
        }
        self.unblock(now, |it| it.unblock_prefix(&[]));
        self.sync.abandon();
        self.stop("this node is shutting down".to_owned());
    }
}
