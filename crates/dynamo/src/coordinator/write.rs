//! The coordinator of a write: admit it, stamp it, send it.
//!
//! [`Core::begin_write`] takes these three steps. The write then waits for its replicas in
//! [`write_acks`](super::write_acks), and its client is answered when W of them have synced it.
//!
//! **Invariant**: a write is stamped once. With a second version, readers could see its value, then
//! another, and then the first again. So a [retry](super::retries) repeats the first version.

use bytes::Bytes;
use mds_protocol::quorum::{ReplicaSet, WriteQuorum, check_quorum};
use mds_types::{Body, Epoch, Hlc, HlcError, Quorum, Record, StampKind, Version, planted};

use super::large_writes::COUNTED_BYTES_MIN;
use super::write_acks::{Refusals, WriteOp, WriteState};
use super::{OpKind, Pending, unavailable};
use crate::api::{Now, Outcome, RequestError, RequestOptions, Tag, check_key};
use crate::net::exchange::Encoded;
use crate::net::links::LinkId;
use crate::rings::{Demand, Replicas};
use crate::wire::{Purpose, TracedOp};
use crate::{Core, Hooks};

/// What a write stores, whatever the key holds.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PlainWrite {
    /// None deletes the key.
    pub value: Option<Bytes>,
    /// The expiry, milliseconds since 1970.
    pub expires_at_ms: Option<u64>,
}

impl PlainWrite {
    /// The length of its value.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.value.as_ref().map_or(0, Bytes::len)
    }
}

/// A write that has no version yet.
#[derive(Debug)]
pub struct Write {
    /// The key.
    pub key: Bytes,
    /// The value or the deletion.
    pub content: PlainWrite,
    /// W, and what identifies a retry.
    pub options: RequestOptions,
    /// Who gets the answer.
    pub writer: Writer,
    /// When it times out, monotonic nanoseconds.
    pub deadline_ns: u64,
    /// [`Hooks::intercept_write`] has chosen this node as its coordinator.
    pub is_routed: bool,
}

impl Write {
    /// Whether it has an idempotency key or a retry token.
    #[inline]
    pub fn may_be_retry(&self) -> bool {
        self.options.request_id.is_some() || self.options.stamp.is_some()
    }

    /// Its share of the window for [large writes](super::large_writes). Zero for a small one, and
    /// for one that has passed the window of the Redis front-end or of another node.
    #[inline]
    pub fn window_bytes(&self) -> usize {
        let is_admitted = || {
            let tag = self.writer.tag();
            self.is_routed || tag.is_some_and(|tag| tag.front == crate::api::FRONT_RESP)
        };
        match self.content.bytes() {
            bytes @ COUNTED_BYTES_MIN.. if !is_admitted() => bytes,
            _ => 0,
        }
    }
}

/// Who waits for the answer to a write.
#[derive(Clone, Copy, Debug)]
pub enum Writer {
    /// A client of this node.
    Client(WriteClient),
    /// Another node, which has forwarded the write of its client.
    Peer {
        /// The link of its request.
        link: LinkId,
        /// The id of its request.
        id: u64,
        /// Opaque to the store. [`Hooks::take_write`] gets it back.
        wants_provisional: bool,
    },
}

/// The request of a client that writes.
#[derive(Clone, Copy, Debug)]
pub struct WriteClient {
    /// Routes the answer to its front-end.
    pub tag: Tag,
    /// What it is counted as.
    pub kind: OpKind,
    /// When it began, monotonic nanoseconds.
    pub started_ns: u64,
    /// Its idempotency key.
    pub request_id: Option<u128>,
}

impl Writer {
    /// The request, if it is that of a client of this node.
    pub fn tag(self) -> Option<Tag> {
        match self {
            Writer::Client(client) => Some(client.tag),
            Writer::Peer { .. } => None,
        }
    }
}

/// Where a write goes, and when it has succeeded.
pub struct Admitted {
    /// The replicas of its key.
    pub replicas: Replicas,
    quorum: WriteQuorum,
    /// A replica counts only if it stores the write as the newest record of its key. That makes the
    /// key linearizable. It needs a W that is a majority, and Paxos for the writes that fail.
    pub is_strict: bool,
}

/// The version of a write, and what else a retry has to repeat.
#[derive(Clone, Copy, Debug)]
pub struct Stamped {
    /// The timestamp and the node that has issued it.
    pub version: Version,
    /// The epoch of that node.
    pub epoch: Epoch,
    /// The expiry of the first attempt.
    pub expires_at_ms: Option<u64>,
    /// False for a retry.
    pub is_new: bool,
}

impl Core {
    /// Coordinates a write. Its answer goes to [`Hooks::answer`].
    ///
    /// # Errors
    /// If it is refused at once. Nothing was sent then.
    pub fn begin_write(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        write: Write,
    ) -> Result<(), RequestError> {
        let admitted = self.admit_write(now, &write)?;
        // A write of a contended key goes through the key's Paxos proposer instead.
        if hooks.intercept_write(self, now, &write, &admitted) {
            return Ok(());
        }
        let Some(stamped) = self.stamp_write(now, &write)? else {
            return hooks.await_clock(self, now, write);
        };
        match self.request_ids.written(write.options.request_id) {
            None => self.send_write(hooks, now, write, admitted, stamped),
            // This is the retry of a write that a Paxos round has completed.
            Some(version) => {
                let acked = self.rings.config().write_quorum;
                let written = Outcome::Written { version, acked };
                self.answer_writer(hooks, now, write.writer, Ok(written));
            }
        }
        Ok(())
    }

    /// Step 1: finds the key's replicas, and refuses a write that cannot succeed on them.
    fn admit_write(&mut self, now: Now, write: &Write) -> Result<Admitted, RequestError> {
        check_key(&write.key)?;
        self.check_write(&write.content, &write.options)?;
        self.check_room(write.content.bytes())?;
        if let Some(seen) = write.options.seen {
            self.observe_client(now, seen)?;
        }
        let replicas = self.rings.write_replicas(self.partition_of(&write.key));
        let asked_w = write.options.write_quorum;
        let w = self.required_w(&replicas, asked_w);
        let quorum = self.rings.write_quorum(&replicas, w);
        self.check_reachable(&replicas, &quorum)?;
        let is_usable = |node| self.is_usable(node);
        let needs = || self.rings.write_needs(&replicas, w);
        let adds_data = write.content.value.is_some();
        self.disks.check(&replicas, is_usable, needs, adds_data)?;
        let is_strict = self.config.has_paxos
            && self
                .rings
                .is_majority(|config| Demand::write(config, asked_w));
        Ok(Admitted {
            replicas,
            quorum,
            is_strict,
        })
    }

    /// Step 2: assigns a version above all that this node has seen. A retry keeps its version.
    /// `None`: the clock has reached its durable upper bound, and a higher one is being synced.
    ///
    /// # Errors
    /// If this node's clock is wrong, or a retry differs from its first attempt.
    pub fn stamp_write(
        &mut self,
        now: Now,
        write: &Write,
    ) -> Result<Option<Stamped>, RequestError> {
        if write.may_be_retry() {
            self.stamp_repeatable(now, write)
        } else {
            self.new_stamp(now, write)
        }
    }

    /// Step 3: sends the record to all replicas, this node's own included.
    fn send_write(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        write: Write,
        admitted: Admitted,
        stamped: Stamped,
    ) {
        let replicas = admitted.replicas;
        let deadline_ns = write.deadline_ns;
        let skipped = if self.links.behind().is_empty() {
            ReplicaSet::EMPTY
        } else {
            let needs = (self.rings).write_needs(&replicas, write.options.write_quorum);
            self.ranking().overloaded(&replicas, needs)
        };
        let (id, record) = self.register_write(now, write, admitted, stamped);
        // A Paxos round on the first attempt may assume that a replica never had this record. So a
        // retry is sent as a hint, whose arrival a replica remembers.
        let purpose = if stamped.is_new {
            Purpose::Write
        } else {
            Purpose::Hint
        };
        let timeout_ms = (deadline_ns.saturating_sub(now.mono_ns) / 1_000_000) as u32;
        let mut encoded = Encoded::new(&record);
        let relayed = if self.uses_relays() && stamped.is_new && !self.traces.has(id) {
            self.send_through_relays(now, (id, &replicas), &mut encoded, timeout_ms)
        } else {
            ReplicaSet::EMPTY
        };
        for (index, &node) in replicas.nodes().iter().enumerate() {
            let is_sent = relayed.contains(index)
                || self.is_usable(node)
                    && !skipped.contains(index)
                    && self.send_put(node, id, &mut encoded, purpose, timeout_ms);
            if !is_sent {
                self.on_write_unsent(id, index);
            }
        }
        self.settle_write(hooks, now, id);
    }

    /// Makes the record, and the operation that waits for its acknowledgements under the returned
    /// id.
    #[inline]
    fn register_write(
        &mut self,
        now: Now,
        write: Write,
        admitted: Admitted,
        stamped: Stamped,
    ) -> (u64, Record) {
        let window_bytes = write.window_bytes();
        let record = Record {
            key: write.key,
            version: stamped.version,
            epoch: stamped.epoch,
            expires_at_ms: stamped.expires_at_ms,
            body: write.content.value.map_or(Body::Tombstone, Body::Value),
        };
        let replicas = admitted.replicas;
        let needed = admitted.quorum.needed();
        let id = self.pending.insert(Pending::Write(WriteOp {
            writer: write.writer,
            record: record.clone(),
            replicas,
            quorum: admitted.quorum,
            state: WriteState::Waiting,
            refusals: Refusals::default(),
            routes: Vec::new(),
            is_new: stamped.is_new,
            is_strict: admitted.is_strict && stamped.is_new,
            asked_w: write.options.write_quorum,
            ring: self.rings.version(),
            started_ns: now.mono_ns,
            deadline_ns: write.deadline_ns,
            window_bytes,
        }));
        self.deadlines.insert(write.deadline_ns, id);
        self.pending_bytes += record.encoded_len();
        if window_bytes > 0 {
            let target_ns = self.config.latency_target_ns();
            self.large_writes
                .begin(window_bytes, now.mono_ns, target_ns);
        }
        if self.traces.are_wanted(now) {
            let kind = record.value().map_or(TracedOp::Delete, |_| TracedOp::Put);
            self.trace(
                now,
                id,
                (kind, &record.key),
                (needed, &replicas),
                Some(&record),
            );
        }
        (id, record)
    }

    /// Refuses a value that is too long and a W that is invalid, and any write while this node is
    /// not ready.
    #[inline]
    pub fn check_write(
        &self,
        content: &PlainWrite,
        options: &RequestOptions,
    ) -> Result<(), RequestError> {
        self.config.check_value(content.bytes())?;
        self.coordinating()?;
        let config = self.rings.config();
        let w = options.write_quorum.unwrap_or(config.w());
        check_quorum("w", w, config.replicas)
            .map_err(|error| RequestError::BadRequest(error.to_string()))
    }

    /// The W of a write, or `None` for the cluster's. It does not shrink when replicas are down.
    #[inline]
    fn required_w(&self, replicas: &Replicas, asked_w: Option<Quorum>) -> Option<Quorum> {
        planted!(DeadLeaveQuorum => {
            let usable = replicas.nodes().iter().filter(|node| self.is_usable(**node)).count();
            let w = asked_w.unwrap_or(self.rings.config().w());
            Some(w.count().map_or(w, |w| Quorum::Count(w.min(usable.max(1) as u8))))
        }, else asked_w)
    }

    /// Refuses a write whose quorum needs a replica that cannot be reached.
    fn check_reachable(
        &self,
        replicas: &Replicas,
        quorum: &WriteQuorum,
    ) -> Result<(), RequestError> {
        let mut best_case = quorum.clone();
        for (index, &node) in replicas.nodes().iter().enumerate() {
            if !self.is_usable(node) {
                best_case.fail(index);
            }
        }
        best_case
            .hopeless()
            .map_or(Ok(()), |short| Err(unavailable(short)))
    }

    /// The next version of this node's clock.
    pub(super) fn new_stamp(
        &mut self,
        now: Now,
        write: &Write,
    ) -> Result<Option<Stamped>, RequestError> {
        let clock = &mut self.clock;
        let mark = &mut self.store.batch.mark;
        let drawn = (self.time).draw_stamp(now, Hlc(0), clock, &self.view, &self.links, mark);
        let drawn = drawn.inspect_err(|_| self.stats.clock_skew_refusals += 1)?;
        let Some((mut version, epoch)) = drawn else {
            return Ok(None);
        };
        version.hlc = version.hlc.with_kind(StampKind::PlainWrite);
        // The clock has just issued this microsecond, so it is not too far ahead.
        let _ = self.clock.observe(self.time.stamping_us(now), version.hlc);
        Ok(Some(Stamped {
            version,
            epoch,
            expires_at_ms: write.content.expires_at_ms,
            is_new: true,
        }))
    }

    /// Advances the clock to a version that a client has seen, so that its next write is newer.
    ///
    /// A client may be only half as far ahead as a peer. At the full limit, replicas whose clocks
    /// are slightly behind would refuse this node's next versions.
    pub fn observe_client(&mut self, now: Now, seen: Version) -> Result<(), RequestError> {
        let ahead_us = seen
            .hlc
            .physical_us()
            .saturating_sub(self.time.stamping_us(now));
        let max_us = self.config.clock_skew_us_max / 2;
        let believed = if ahead_us > max_us && seen.hlc > self.clock.last() {
            Err(HlcError::TooFarAhead { ahead_us, max_us })
        } else {
            self.clock.observe(self.time.stamping_us(now), seen.hlc)
        };
        believed.map_err(|error| {
            self.stats.clock_skew_refusals += 1;
            RequestError::BadRequest(format!("version token refused: {error}"))
        })
    }
}
