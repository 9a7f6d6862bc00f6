//! Coordinating writes.
//!
//! A write is stamped, sent to every replica that can be reached, and answered when W of them have
//! made it durable. The operation then stays until the last replica has answered or failed, because
//! those that failed get a hint.
//!
//! **How a write may end, and what the client may conclude**
//!
//! - **Written**: W replicas acknowledged, and it is durable on them. Where there are votes and W
//!   is a majority, each of them took it as its newest: so every later read, write and vote meets
//!   it. A write that reaches too few, because something newer is there, goes to the vote on its
//!   key.
//! - **Unavailable**, **overloaded**: too few replicas could be asked, or all of them refused
//!   before they began. Nothing was done anywhere.
//! - **Unknown**: something was sent, and W acknowledgements can no longer come in time. It may or
//!   may not become visible, at any time from now on.
//!
//! **Law.** After a partial write, nothing here stamps the value anew and sends it again: readers
//! could see it, then another, then it again. A client that retries with the version it was told,
//! or through the same coordinator with its request id, repeats the *same* write, which is
//! harmless.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use mds_commands::Reply;
use mds_protocol::quorum::{
    InDoubt, Outcome as Quorum, ReplicaSet, Shortfall, WriteQuorum, check_quorum,
};
use mds_types::planted;
use mds_types::{
    Body, Epoch, FeatureLevel, Hlc, HlcError, NodeId, Record, TopologyVersion, Version,
};

use super::exchange::Encoded;
use super::hinting::keep_hint;
use super::paxos::{Attempt, Caller, Operation, Submission, reply_to_peer};
use super::requests::{OpKind, check_key};
use super::turns::turn_bytes;
use super::{CLOSED_BEHIND, Core, Pending, Replicas};
use crate::api::{Now, Op, Outcome, Request, RequestError, RequestOptions, Stamp, Tag};
use crate::wire::{Purpose, Status, TracedOp};

/// Request ids remembered, so that a retry through this node is the same write. The oldest go
/// first.
const REQUEST_IDS_MAX: usize = 64 * 1024;

/// Writes that wait for the clock's mark, at most; further ones are refused as overloaded.
const AWAITING_MARK_MAX: usize = 4 * 1024;

/// A replica that can be reached, and is only slow with a large value, has so much longer before a
/// hint is kept for it: to write the value down once more, and send it again, would make it slower
/// still.
const LAG_GRACE_NS: u64 = 10_000_000_000;

/// A write that waits for the clock's mark.
pub(super) enum Unstamped {
    /// As its client has sent it.
    Request(Request, Tag),
    /// As it was handed to this node.
    Handed(Submission),
}

impl Unstamped {
    pub(super) fn key(&self) -> Option<&Bytes> {
        match self {
            Unstamped::Request(request, _) => match &request.op {
                Op::Put { key, .. } | Op::Delete { key } => Some(key),
                _ => None,
            },
            Unstamped::Handed(write) => write.keys.first(),
        }
    }

    /// The request, if it is that of a client of this node.
    pub(super) fn tag(&self) -> Option<Tag> {
        match self {
            Unstamped::Request(_, tag) => Some(*tag),
            Unstamped::Handed(write) => write.caller.tag(),
        }
    }
}

/// A write in flight.
pub(super) struct WriteOp {
    pub(super) caller: Caller,
    record: Record,
    pub(super) replicas: Replicas,
    quorum: WriteQuorum,
    /// A replica may hold the write although it has not acknowledged it.
    may_be_applied: bool,
    pub(super) is_answered: bool,
    /// The vote on its key looks after it.
    is_with_vote: bool,
    /// A replica refused it because its epoch is closed there.
    is_closed: bool,
    /// A replica has something from the future instead.
    is_outrun: bool,
    /// Replicas that refused it because of a vote, or of something newer; those of them that
    /// certainly never had it.
    outvoted: Option<ReplicaSet>,
    /// Replicas that it could not be sent to.
    unsent: ReplicaSet,
    /// Replicas that have something newer.
    outrun_by: ReplicaSet,
    /// It was not sent before under the same stamp.
    is_new: bool,
    /// It counts as done only where it is the newest.
    is_strict: bool,
    /// W, if the request asked for one by itself.
    asked_w: Option<u8>,
    pub(super) deadline_ns: u64,
    /// The version of the rings that it goes by.
    pub(super) ring: TopologyVersion,
    started_ns: u64,
    /// What it counts for among the large writes under way.
    turn_bytes: usize,
}

/// Writes by the names that clients gave them.
#[derive(Debug, Default)]
pub(super) struct RequestIds {
    writes: BTreeMap<u128, Remembered>,
    order: VecDeque<u128>,
}

/// What a retry has to be equal to, and what it is stamped with.
#[derive(Clone, Copy, Debug)]
struct Remembered {
    stamp: Stamp,
    expires_at_ms: Option<u64>,
    /// A vote has written it, under this version.
    written: Option<Version>,
    /// Of what is written: a name that comes back with something else is a mistake, not a retry.
    fingerprint: u64,
}

impl RequestIds {
    /// A Paxos round has written what a client has named.
    pub(super) fn note_written(&mut self, request_id: u128, version: Version) {
        if let Some(write) = self.writes.get_mut(&request_id) {
            write.written = Some(version);
        }
    }

    /// Whether a write with this name was begun before, and its version if it is known to be done.
    pub(super) fn find(&self, request_id: Option<u128>) -> Option<Option<Version>> {
        Some(self.writes.get(&request_id?)?.written)
    }

    fn insert(&mut self, id: u128, write: Remembered) {
        if self.writes.insert(id, write).is_none() {
            self.order.push_back(id);
        }
        if self.order.len() > REQUEST_IDS_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.writes.remove(&oldest);
        }
    }
}

/// A quorum that cannot be met, in numbers.
pub(super) fn unavailable(short: Shortfall) -> RequestError {
    RequestError::Unavailable {
        needed: short.needed,
        got: short.got,
        of: short.of,
    }
}

/// Clocks may differ by so much without a word. A write that finds something stamped later than
/// this from now is not acknowledged by it, microseconds.
const CLOCKS_APART_US_MAX: u64 = 1_000_000;

/// Whether a newer record was stamped at about this time, so that it acknowledges the older one.
pub(super) fn is_concurrent(newer: Hlc, now_us: u64) -> bool {
    let ahead_us = newer.physical_us().saturating_sub(now_us);
    ahead_us <= CLOCKS_APART_US_MAX || planted!(WrongClockBelieved)
}

/// What a client hears whose write met only newer ones, from a clock ahead of this node's.
const OUTRUN: &str = "the key holds a value with a timestamp ahead of this node's clock: nothing \
     was done; send the write again";

/// What a client hears whose write was stamped in an epoch that is closed at the replicas.
const EPOCH_CLOSED: &str = "this node is behind: it assigned the write to an epoch that is already \
     closed. Nothing was done: send the write again";

/// What a write says, in one number.
fn fingerprint(key: &[u8], value: Option<&Bytes>, expires_at_ms: Option<u64>) -> u64 {
    let mut hash = xxhash_rust::xxh3::Xxh3::new();
    hash.update(&[u8::from(value.is_some())]);
    hash.update(&expires_at_ms.unwrap_or(0).to_le_bytes());
    hash.update(&(key.len() as u64).to_le_bytes());
    hash.update(key);
    hash.update(value.map_or(&[], |value| &value[..]));
    hash.digest()
}

impl Core {
    /// Begins a write; its answer comes through [`super::Driver::answer`], also when it is refused.
    pub(super) fn begin_write(&mut self, now: Now, request: Request, tag: Tag, deadline_ns: u64) {
        let (key, value, expires_at_ms) = match &request.op {
            Op::Put {
                key,
                value,
                expires_at_ms,
            } => (key, Some(value), *expires_at_ms),
            Op::Delete { key } => (key, None, None),
            Op::Get { .. }
            | Op::Update { .. }
            | Op::Await { .. }
            | Op::Scan { .. }
            | Op::Keys(_)
            | Op::Count { .. }
            | Op::Flush { .. }
            | Op::Size { .. }
            | Op::Survey(_)
            | Op::Cut(_) => return,
        };
        let kind = if value.is_some() {
            OpKind::Put
        } else {
            OpKind::Delete
        };
        let options = &request.options;
        let caller = Caller::Writer {
            tag,
            kind,
            started_ns: now.mono_ns,
            request_id: options.request_id,
        };
        let turn_bytes = turn_bytes(&request.op);
        let is_strict = self.is_strict(options.write_quorum);
        // What has a name keeps its stamp, and a large value its turn.
        let is_free = options.request_id.is_none() && options.stamp.is_none() && turn_bytes == 0;
        let admitted = self.admit_write(now, key, value, options);
        if let Ok((replicas, _)) = &admitted
            && is_strict
            && is_free
            // The expiry was computed here, and the replica that stamps the write cannot check it.
            && (self.time.may_stamp(&self.links) == Ok(true) || planted!(FrontOnMachineClock))
        {
            let submission = || Submission {
                caller,
                keys: vec![key.clone()],
                operation: Operation::Write {
                    value: value.cloned(),
                    expires_at_ms,
                },
                deadline_ns,
                write_quorum: options.write_quorum.unwrap_or(0),
                attempts: Vec::new(),
            };
            if self.with_proposer(now, |it, cx| {
                it.intercept_write(cx, key, replicas, submission)
            }) {
                return;
            }
        }
        let written = self.request_ids.find(options.request_id);
        let is_new = written.is_none() && options.stamp.is_none();
        let written = written.flatten();
        let stamped = admitted.and_then(|(replicas, quorum)| {
            // Only a write with an idempotency key or a retry token needs a hash of its content.
            let stamp = match options.request_id.is_none() && options.stamp.is_none() {
                true => (self.draw_stamp(now, Hlc(0))?).map(|drawn| (drawn, expires_at_ms)),
                false => (self.stamp(now, &request, expires_at_ms)?)
                    .map(|(stamp, expiry)| ((stamp.version, stamp.epoch), expiry)),
            };
            Ok((replicas, quorum, stamp))
        });
        if let (Ok(_), Some(version)) = (&stamped, written) {
            let reply = Ok((Reply::Ok, version));
            return self.reply(now, caller, reply);
        }
        match stamped {
            Ok((replicas, quorum, Some(((version, epoch), expires_at_ms)))) => {
                let body = value.map_or(Body::Tombstone, |value| Body::Value(value.clone()));
                let record = Record {
                    key: key.clone(),
                    version,
                    epoch,
                    expires_at_ms,
                    body,
                };
                let op = WriteOp {
                    caller,
                    record,
                    replicas,
                    quorum,
                    may_be_applied: false,
                    is_answered: false,
                    is_with_vote: false,
                    is_closed: false,
                    is_outrun: false,
                    outvoted: None,
                    unsent: ReplicaSet::EMPTY,
                    outrun_by: ReplicaSet::EMPTY,
                    is_new,
                    is_strict: is_strict && is_new,
                    asked_w: request.options.write_quorum,
                    deadline_ns,
                    ring: self.rings.version(),
                    started_ns: now.mono_ns,
                    turn_bytes,
                };
                self.turns.begin(op.turn_bytes);
                self.send_write(now, op, deadline_ns);
            }
            Ok((_, _, None)) => {
                if let Err(error) = self.await_mark(request, tag, deadline_ns) {
                    self.finish_kind(now, now.mono_ns, kind, tag, Err(error));
                }
            }
            Err(error) => self.finish_kind(now, now.mono_ns, kind, tag, Err(error)),
        }
    }

    /// Has a write wait until the clock can issue its version.
    pub(super) fn await_mark(
        &mut self,
        request: Request,
        tag: Tag,
        deadline_ns: u64,
    ) -> Result<(), RequestError> {
        if self.awaiting_mark.len() >= AWAITING_MARK_MAX {
            let why = "waiting for the clock's upper bound to be synced to disk; retry";
            return Err(RequestError::Overloaded(why));
        }
        let write = Unstamped::Request(request, tag);
        self.awaiting_mark.push((write, deadline_ns));
        Ok(())
    }

    /// Whether a write is done only where it is the newest. `asked`: its own W.
    fn is_strict(&self, asked: Option<u8>) -> bool {
        self.view.level >= FeatureLevel::VOTES
            && self
                .rings
                .is_majority(|config| asked.unwrap_or(config.write_quorum))
    }

    /// Sends another node's plain write to the replicas, as this node's own.
    pub(super) fn pass_on(&mut self, now: Now, submission: Submission) {
        let (
            Some(key),
            Operation::Write {
                value,
                expires_at_ms,
            },
        ) = (
            submission.keys.first().cloned(),
            submission.operation.clone(),
        )
        else {
            return self.with_proposer(now, |it, cx| it.run_in_round(cx, submission));
        };
        if let Some(error) = super::loading::refusal_to_write(&self.view, &key, None) {
            return self.reply(now, submission.caller, Err(error));
        }
        let asked_w = Some(submission.write_quorum).filter(|asked| *asked > 0);
        let options = RequestOptions {
            write_quorum: asked_w,
            ..RequestOptions::default()
        };
        let admitted = self.admit_write(now, &key, value.as_ref(), &options);
        let stamped = admitted.and_then(|admitted| Ok((admitted, self.draw_stamp(now, Hlc(0))?)));
        let ((replicas, quorum), (version, epoch)) = match stamped {
            Ok((admitted, Some(stamp))) => (admitted, stamp),
            Ok((_, None)) if self.awaiting_mark.len() < AWAITING_MARK_MAX => {
                let deadline_ns = submission.deadline_ns;
                return self
                    .awaiting_mark
                    .push((Unstamped::Handed(submission), deadline_ns));
            }
            // A vote waits for the clock's mark too.
            Ok((_, None)) => {
                return self.with_proposer(now, |it, cx| it.run_in_round(cx, submission));
            }
            Err(error) => return self.reply(now, submission.caller, Err(error)),
        };
        let record = Record {
            key,
            version,
            epoch,
            expires_at_ms,
            body: value.map_or(Body::Tombstone, Body::Value),
        };
        let op = WriteOp {
            caller: submission.caller,
            record,
            replicas,
            quorum,
            may_be_applied: false,
            is_answered: false,
            is_with_vote: false,
            is_closed: false,
            is_outrun: false,
            outvoted: None,
            unsent: ReplicaSet::EMPTY,
            outrun_by: ReplicaSet::EMPTY,
            is_new: true,
            is_strict: self.is_strict(asked_w),
            asked_w,
            deadline_ns: submission.deadline_ns,
            ring: self.rings.version(),
            started_ns: now.mono_ns,
            turn_bytes: 0,
        };
        self.send_write(now, op, submission.deadline_ns);
    }

    /// Everything that can refuse a write before it has a stamp.
    fn admit_write(
        &mut self,
        now: Now,
        key: &Bytes,
        value: Option<&Bytes>,
        options: &RequestOptions,
    ) -> Result<(Replicas, WriteQuorum), RequestError> {
        check_key(key)?;
        let value_bytes = value.map_or(0, Bytes::len);
        self.config.check_value(value_bytes)?;
        self.coordinating()?;
        let config = self.rings.config();
        let needed = options.write_quorum.unwrap_or(config.write_quorum);
        check_quorum("w", needed, config.replicas)
            .map_err(|error| RequestError::BadRequest(error.to_string()))?;
        if self.pending_bytes + value_bytes > self.config.pending_bytes_max {
            return Err(self.config.too_many_bytes());
        }
        if let Some(seen) = options.seen {
            self.observe_client(now, seen)?;
        }
        let replicas = self.rings.write_replicas(self.partition_of(key));
        let asked = planted!(
            DeadLeaveQuorum => {
                let usable = replicas.nodes().iter().filter(|&&node| self.is_usable(node));
                Some(needed.min(usable.count().max(1) as u8))
            },
            else options.write_quorum
        );
        let quorum = self.rings.write_quorum(&replicas, asked);
        let mut reached = quorum.clone();
        for (index, &node) in replicas.nodes().iter().enumerate() {
            if !self.is_usable(node) {
                reached.fail(index);
            }
        }
        if let Some(short) = reached.hopeless() {
            return Err(unavailable(short));
        }
        let needs = || self.rings.write_needs(&replicas, asked);
        self.disks.check(
            &replicas,
            |node| self.is_usable(node),
            needs,
            value.is_some(),
        )?;
        Ok((replicas, quorum))
    }

    /// The version of a write: the one it had before, if this is a retry, else a new stamp. `None`
    /// while the clock's mark is being made durable.
    pub(super) fn stamp(
        &mut self,
        now: Now,
        request: &Request,
        expires_at_ms: Option<u64>,
    ) -> Result<Option<(Stamp, Option<u64>)>, RequestError> {
        let options = &request.options;
        let (key, value) = match &request.op {
            Op::Put { key, value, .. } => (key, Some(value)),
            Op::Delete { key } | Op::Get { key } => (key, None),
            Op::Update { .. }
            | Op::Await { .. }
            | Op::Scan { .. }
            | Op::Keys(_)
            | Op::Count { .. }
            | Op::Flush { .. }
            | Op::Size { .. }
            | Op::Survey(_)
            | Op::Cut(_) => return Ok(None),
        };
        if let Some(mut stamp) = planted!(RetryRestamped => None, else options.stamp) {
            self.observe_client(now, stamp.version)?;
            planted!(RetryOtherEpoch => stamp.epoch = self.epoch());
            if stamp.epoch > self.epoch() {
                let epoch = stamp.epoch;
                return Err(RequestError::NotReady(format!(
                    "this node has not yet reached epoch {epoch} of the retry token"
                )));
            }
            if stamp.version.hlc <= self.view.floors.floor(stamp.epoch) {
                let error =
                    "this retry token was never issued: its version is older than its epoch";
                return Err(RequestError::BadRequest(error.to_owned()));
            }
            if stamp.content != fingerprint(key, value, expires_at_ms) {
                let error = "this retry token belongs to a different write: repeat the original \
                     write unchanged";
                return Err(RequestError::BadRequest(error.to_owned()));
            }
            return Ok(Some((stamp, expires_at_ms)));
        }
        let known = options
            .request_id
            .and_then(|id| self.request_ids.writes.get(&id));
        if let Some(before) = known {
            if before.fingerprint != fingerprint(key, value, None) {
                let error = "this idempotency key was used for a different write: choose a new one";
                return Err(RequestError::BadRequest(error.to_owned()));
            }
            return Ok(Some((before.stamp, before.expires_at_ms)));
        }
        let Some((version, epoch)) = self.draw_stamp(now, Hlc(0))? else {
            return Ok(None);
        };
        let stamp = Stamp {
            version,
            epoch,
            content: fingerprint(key, value, expires_at_ms),
        };
        if let Some(id) = options.request_id {
            let fingerprint = fingerprint(key, value, None);
            self.request_ids.insert(
                id,
                Remembered {
                    stamp,
                    expires_at_ms,
                    written: None,
                    fingerprint,
                },
            );
        }
        Ok(Some((stamp, expires_at_ms)))
    }

    /// A new version, above `above`, and its epoch. `None` while the clock's mark is being made
    /// durable.
    pub(super) fn draw_stamp(
        &mut self,
        now: Now,
        above: Hlc,
    ) -> Result<Option<(Version, Epoch)>, RequestError> {
        let mark = &mut self.store.batch.mark;
        let drawn =
            self.time
                .draw_stamp(now, above, &mut self.clock, &self.view, &self.links, mark);
        drawn.inspect_err(|_| self.stats.clock_skew_refusals += 1)
    }

    /// Takes note of a version that a client sent: what it writes from now on comes later.
    ///
    /// Clients are believed half as far into the future as peers are: a token at the very edge
    /// would leave this node's next stamps no room at replicas whose clocks are a little behind.
    pub(super) fn observe_client(&mut self, now: Now, seen: Version) -> Result<(), RequestError> {
        let ahead_us = seen
            .hlc
            .physical_us()
            .saturating_sub(self.time.stamping_us(now));
        let max_us = self.config.clock_skew_us_max / 2;
        let believed = match ahead_us > max_us && seen.hlc > self.clock.last() {
            true => Err(HlcError::TooFarAhead { ahead_us, max_us }),
            false => self.clock.observe(self.time.stamping_us(now), seen.hlc),
        };
        believed.map_err(|error| {
            self.stats.clock_skew_refusals += 1;
            RequestError::BadRequest(format!("version token refused: {error}"))
        })
    }

    fn send_write(&mut self, now: Now, op: WriteOp, deadline_ns: u64) {
        let (record, replicas) = (op.record.clone(), op.replicas);
        let needed = op.quorum.needed();
        // A vote may still be held on its first sending, which takes a replica that this could not
        // be sent to for one that never had it. So a replica has to remember a repetition.
        let purpose = match op.is_new || self.view.level < FeatureLevel::VOTES {
            true => Purpose::Write,
            false => Purpose::Hint,
        };
        self.pending_bytes += record.encoded_len();
        let id = self.pending.insert(Pending::Write(op));
        self.deadlines.insert(deadline_ns, id);
        if self.traces.are_wanted(now) {
            let kind = match record.value() {
                Some(_) => TracedOp::Put,
                None => TracedOp::Delete,
            };
            self.trace(
                now,
                id,
                (kind, &record.key),
                (needed, &replicas),
                Some(&record),
            );
        }
        let timeout_ms = (deadline_ns.saturating_sub(now.mono_ns) / 1_000_000) as u32;
        let mut encoded = Encoded::new(&record);
        for (index, &node) in replicas.nodes().iter().enumerate() {
            let sent =
                self.is_usable(node) && self.send_put(node, id, &mut encoded, purpose, timeout_ms);
            if !sent && let Some(Pending::Write(op)) = self.pending.get_mut(id) {
                planted!(HintCounts => {
                    self.store.keep_hint(node, record.clone());
                    op.quorum.ack(index);
                });
                op.unsent = op.unsent.union(ReplicaSet::from_iter([index]));
                op.quorum.fail(index);
            }
        }
        self.settle_write(now, id);
    }

    /// A replica's answer.
    pub(super) fn on_write_reply(&mut self, now: Now, id: u64, from: NodeId, status: Status) {
        let Some(Pending::Write(op)) = self.pending.get_mut(id) else {
            return;
        };
        let Some(index) = op.replicas.index_of(from) else {
            return;
        };
        if status == Status::Ok {
            op.quorum.ack(index);
            self.settle_write(now, id);
        } else {
            if status == Status::EpochClosed {
                op.is_closed = true;
                let epoch = op.record.epoch.0.saturating_add(CLOSED_BEHIND);
                self.readiness.heard_epoch(from, Epoch(epoch));
            }
            self.on_write_failed(now, id, index, status.is_definite_refusal());
        }
    }

    /// A replica has something newer than the write. That may have been written, and read, before
    /// this write began: a *strict* write has to be the newest, and goes to a vote where it is not.
    ///
    /// Of the others the later stamp wins. If it was given at about the same time, then the newer
    /// write came right after this one, and that is as good as an acknowledgement. But if it is
    /// later than *now*, the clocks disagree, and nobody would ever read this one.
    pub(super) fn on_write_outrun(
        &mut self,
        now: Now,
        id: u64,
        from: NodeId,
        newer: Hlc,
        never: bool,
    ) {
        if let Some(Pending::Write(op)) = self.pending.get_mut(id)
            && op.is_strict
            && !planted!(NewerCounts)
        {
            if let Some(index) = op.replicas.index_of(from) {
                op.outrun_by = op.outrun_by.union(ReplicaSet::from_iter([index]));
            }
            return self.on_write_outvoted(now, id, from, newer, never);
        }
        // The next write comes after it, if its stamp is one that may be taken in.
        let _ = self.clock.observe(self.time.stamping_us(now), newer);
        if is_concurrent(newer, self.time.stamping_us(now)) {
            return self.on_write_reply(now, id, from, Status::Ok);
        }
        let Some(Pending::Write(op)) = self.pending.get_mut(id) else {
            return;
        };
        op.is_outrun = true;
        if let Some(index) = op.replicas.index_of(from) {
            self.on_write_failed(now, id, index, true);
        }
    }

    /// A replica keeps the write out: because of a vote on the key, which has not seen it; or, if
    /// it is strict, because of something newer.
    pub(super) fn on_write_outvoted(
        &mut self,
        now: Now,
        id: u64,
        from: NodeId,
        top: Hlc,
        never: bool,
    ) {
        let _ = self.clock.observe(self.time.stamping_us(now), top);
        let Some(Pending::Write(op)) = self.pending.get_mut(id) else {
            return;
        };
        let Some(index) = op.replicas.index_of(from) else {
            return;
        };
        let outvoted = op.outvoted.get_or_insert_default();
        if never {
            *outvoted = outvoted.union(ReplicaSet::from_iter([index]));
        }
        self.proposer.contention.note_race(now, &op.record.key);
        self.on_write_failed(now, id, index, true);
    }

    /// A write that was outvoted goes to the next vote itself: there its first version is found to
    /// have taken effect, or proved dead and stamped anew.
    fn vote_on_write(&mut self, now: Now, id: u64) {
        let Some(Pending::Write(op)) = self.pending.get_mut(id) else {
            return;
        };
        (op.is_answered, op.is_with_vote) = (true, true);
        let record = &op.record;
        // From here on the submission counts for the value that both hold.
        self.pending_bytes = self.pending_bytes.saturating_sub(record.encoded_len());
        let tried = InDoubt {
            version: record.version,
            epoch: record.epoch,
            never: op.outvoted.unwrap_or_default().union(op.unsent),
        };
        let ring = op.ring;
        let submission = Submission {
            caller: op.caller,
            keys: vec![record.key.clone()],
            operation: Operation::Write {
                value: record.value().cloned(),
                expires_at_ms: record.expires_at_ms,
            },
            deadline_ns: op.deadline_ns,
            write_quorum: op.asked_w.unwrap_or(0),
            attempts: vec![Attempt::of_write(&record.key, tried, ring)],
        };
        let timeout_ns = u64::from(self.config.request_timeout_ms) * 1_000_000;
        self.turns.answered(
            (now.mono_ns, op.started_ns),
            op.turn_bytes,
            timeout_ns,
            true,
        );
        self.make_room(now);
        self.with_proposer(now, |proposer, cx| proposer.route(cx, submission));
    }

    /// A replica did not do it, or (unless `is_definite`) perhaps did without saying so.
    pub(super) fn on_write_failed(&mut self, now: Now, id: u64, index: usize, is_definite: bool) {
        let Some(Pending::Write(op)) = self.pending.get_mut(id) else {
            return;
        };
        if !op.quorum.outstanding().contains(index) {
            return;
        }
        op.may_be_applied |= !is_definite;
        op.quorum.fail(index);
        self.settle_write(now, id);
    }

    /// Stops waiting for impaired replicas if another one has rejected the write. A Paxos round
    /// among the others can decide it sooner.
    pub(super) fn bypass_for_write(&mut self, now: Now, id: u64) {
        if let Some(Pending::Write(op)) = self.pending.get(id)
            && op.outvoted.is_some()
            && op.is_new
            && !op.is_answered
        {
            let needs = (self.rings).result_needs(&op.replicas, op.asked_w.unwrap_or(0));
            for index in self.ranking().dispensable(&op.replicas, needs).iter() {
                self.on_write_failed(now, id, index, false);
            }
        }
    }

    /// The time of a write is over.
    pub(super) fn on_write_deadline(&mut self, now: Now, id: u64) {
        if let Some(Pending::Write(op)) = self.pending.get_mut(id)
            && op.is_answered
            && op.turn_bytes > 0
        {
            // It holds up no other any more.
            self.turns.ended(std::mem::take(&mut op.turn_bytes));
            self.deadlines.insert(now.mono_ns + LAG_GRACE_NS, id);
            return;
        }
        self.end_waiting(now, id);
    }

    /// Waits for no further replica.
    pub(super) fn end_waiting(&mut self, now: Now, id: u64) {
        let Some(Pending::Write(op)) = self.pending.get_mut(id) else {
            return;
        };
        for index in op.quorum.outstanding().iter() {
            op.may_be_applied = true;
            op.quorum.fail(index);
        }
        self.settle_write(now, id);
    }

    /// Answers the client as soon as the quorum is decided; ends the operation when all is known.
    pub(super) fn settle_write(&mut self, now: Now, id: u64) {
        let Some(Pending::Write(op)) = self.pending.get_mut(id) else {
            return;
        };
        let is_over = op.quorum.outstanding().is_empty();
        let is_lost = matches!(op.quorum.outcome(), Quorum::Impossible { .. });
        // Of what was sent twice, nobody can say that it never was there.
        if is_lost && op.outvoted.is_some() && op.is_new && !op.is_answered {
            self.vote_on_write(now, id);
            return self.settle_write(now, id);
        }
        let verdict = match op.quorum.outcome() {
            Quorum::Pending => None,
            Quorum::Met => Some(Ok(Outcome::Written {
                version: op.record.version,
                acked: op.quorum.acked_count(),
            })),
            // While somebody may still acknowledge, the write may be applied there.
            Quorum::Impossible { .. } => {
                let short = op.quorum.shortfall();
                let (needed, got, of) = (short.needed, short.got, short.of);
                let is_undone =
                    op.quorum.acked_count() == 0 && (!op.may_be_applied || planted!(ClaimsUndone));
                if is_undone && is_over && (op.is_closed || op.is_outrun) {
                    // A repetition under the same name must not get the same stamp again.
                    if let Caller::Writer {
                        request_id: Some(id),
                        ..
                    } = op.caller
                    {
                        self.request_ids.writes.remove(&id);
                    }
                    let why = if op.is_closed { EPOCH_CLOSED } else { OUTRUN };
                    Some(Err(RequestError::NotReady(why.to_owned())))
                } else if is_undone && is_over {
                    Some(Err(RequestError::Unavailable { needed, got: 0, of }))
                } else if is_undone {
                    // All that is left to wait for are answers that decide "undone" or "unknown".
                    None
                } else {
                    let stamp = Stamp {
                        version: op.record.version,
                        epoch: op.record.epoch,
                        content: fingerprint(
                            &op.record.key,
                            op.record.value(),
                            op.record.expires_at_ms,
                        ),
                    };
                    Some(Err(RequestError::Unknown {
                        needed,
                        got,
                        of,
                        stamp,
                    }))
                }
            }
        };
        let mut written = None;
        let answer = match verdict {
            Some(verdict) if !op.is_answered => {
                op.is_answered = true;
                self.keyspace.changes.note(&op.record.key, op.caller.tag());
                // The first sending of a repeated write has emitted its event.
                if verdict.is_ok() && op.is_new && self.keyspace.events.enabled().is_any() {
                    written = Some(op.record.clone());
                }
                let times = (now.mono_ns, op.started_ns);
                let timeout_ns = u64::from(self.config.request_timeout_ms) * 1_000_000;
                self.turns
                    .answered(times, op.turn_bytes, timeout_ns, verdict.is_ok());
                Some((op.caller, verdict))
            }
            _ => None,
        };
        if let Some((_, verdict)) = &answer {
            let at = (id, self.time.own_wall_us);
            self.traces.note_answer(at, verdict.is_ok(), None);
            if !is_over {
                (self.answered_writes).push(id, |it| self.pending.contains(it));
            }
        }
        if let Some(record) = written {
            for event in self.keyspace.events.of_write(&record) {
                let node = (now.mono_ns, &*self.view);
                (self.keyspace.pubsub).publish(node, &mut self.links, event.into());
            }
        }
        match answer {
            Some((Caller::Peer { link, id, .. }, verdict)) => {
                let version_of = |outcome| match outcome {
                    Outcome::Written { version, .. } => version,
                    _ => Version::default(),
                };
                let result = verdict.map(|outcome| (Reply::Ok, version_of(outcome)));
                reply_to_peer(&mut self.links, link, id, result);
            }
            Some((
                Caller::Writer {
                    tag,
                    kind,
                    started_ns,
                    ..
                },
                verdict,
            )) => self.finish_kind(now, started_ns, kind, tag, verdict),
            Some((
                Caller::Client { .. } | Caller::Read(_) | Caller::Gc(_) | Caller::Eviction(_),
                _,
            ))
            | None => {}
        }
        if is_over {
            self.end_write(id);
        }
    }

    /// The last answer is in: whoever missed the write gets a hint, if anybody has it.
    fn end_write(&mut self, id: u64) {
        self.traces.end(id);
        let Some(Pending::Write(op)) = self.pending.get(id) else {
            return;
        };
        if !op.is_with_vote {
            self.pending_bytes = self.pending_bytes.saturating_sub(op.record.encoded_len());
        }
        self.turns.ended(op.turn_bytes);
        if !op.is_with_vote && (op.quorum.acked_count() > 0 || op.may_be_applied) {
            for index in op.quorum.unacked().without(op.outrun_by).iter() {
                if let Some(node) = op.replicas.node(index) {
                    keep_hint(&mut self.store, &mut self.stats, node, &op.record);
                }
            }
        }
        self.pending.discard(id);
    }

    /// Makes room by ending the oldest write that its client has heard of: a replica that takes its
    /// time gets a hint instead. False if there is no such write.
    pub(super) fn end_oldest_answered_write(&mut self, now: Now) -> bool {
        if let Some(id) = self.answered_writes.pop() {
            self.end_waiting(now, id);
            return true;
        }
        let (proposer, _, mut context) = self.consensus(now);
        proposer.end_oldest_committed(&mut context)
    }
}
