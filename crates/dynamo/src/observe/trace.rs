//! What becomes of single requests, moment by moment.
//!
//! Tracing is off until a client asks for it. A node that is asked ([`Core::take_traces`]) notes a
//! few of the requests that it coordinates in the next seconds, and tells of them when it is asked
//! again. The messages of such a request say so, and its replicas answer with their own moments. Of
//! all other requests one number is read here.
//!
//! What is noted decides nothing.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use mds_types::{NodeId, Record};

use crate::Core;
use crate::api::Now;
use crate::net::exchange::ReplicaReply;
use crate::net::links::LinkId;
use crate::rings::Replicas;
use crate::wire::{Moments, Status, TracedOp, TracedRecord, TracedReplica, TracedRequest};

/// Requests that are noted within a second, at most.
pub(crate) const PER_SECOND_MAX: u32 = 5;

/// A client that wants to see requests asks again within this time, nanoseconds.
const WANTED_NS: u64 = 3_000_000_000;

/// Noted requests that have ended and are kept for those who ask, at most.
const ENDED_MAX: usize = 32;

/// Requests of others that this node answers with its moments, at a time at most.
const SERVED_MAX: usize = 256;

/// Bytes of a key or a value that are noted.
const BYTES_MAX: usize = 1024;

/// Nanoseconds of a second.
const SECOND_NS: u64 = 1_000_000_000;

/// Requests that are noted, here and for others.
#[derive(Debug, Default)]
pub(crate) struct Traces {
    /// Requests are traced until then; 0 if they never were.
    wanted_until_ns: u64,
    /// The second that requests are counted in, and how many of it are noted.
    second: u64,
    noted: u32,
    /// Of the last one that has ended.
    number: u64,
    /// By the number of their operation.
    open: BTreeMap<u64, TracedRequest>,
    ended: VecDeque<TracedRequest>,
    /// When this node took in what others trace.
    served: BTreeMap<(LinkId, u64), u64>,
}

impl Traces {
    /// Whether an operation is noted.
    pub(crate) fn has(&self, id: u64) -> bool {
        !self.open.is_empty() && self.open.contains_key(&id)
    }

    /// Whether a client wants to see requests.
    pub(crate) fn are_wanted(&self, now: Now) -> bool {
        now.mono_ns < self.wanted_until_ns
    }

    /// Whether another request may be noted in this second.
    fn has_room(&mut self, now: Now) -> bool {
        let second = now.mono_ns / SECOND_NS;
        if second != self.second {
            (self.second, self.noted) = (second, 0);
        }
        self.noted += 1;
        self.noted <= PER_SECOND_MAX
    }

    fn replica(&mut self, id: u64, node: NodeId) -> Option<&mut TracedReplica> {
        let request = self.open.get_mut(&id)?;
        let mut replicas = request.replicas.iter_mut();
        replicas.find(|replica| replica.node == node.0)
    }

    /// A replica is asked.
    pub(crate) fn note_asked(&mut self, id: u64, node: NodeId, now_us: u64) {
        if let Some(replica) = self.replica(id, node) {
            replica.asked_us = now_us;
        }
    }

    /// A replica says when it had to do with a request.
    pub(crate) fn note_moments(&mut self, id: u64, node: NodeId, moments: Option<Moments>) {
        if moments.is_some()
            && let Some(replica) = self.replica(id, node)
        {
            replica.moments = moments;
        }
    }

    /// Another node traces what it asks this one for.
    pub(crate) fn note_served(&mut self, link: LinkId, id: u64, now_us: u64) {
        if self.served.len() < SERVED_MAX {
            self.served.insert((link, id), now_us);
        }
    }

    /// This node answers: its moments, if the other one traces that.
    pub(crate) fn served(&mut self, link: LinkId, id: u64, now_us: u64) -> Option<Moments> {
        if self.served.is_empty() {
            return None;
        }
        Some(Moments {
            received_us: self.served.remove(&(link, id))?,
            done_us: now_us,
        })
    }

    /// A connection is gone, and with it who would hear of this.
    pub(crate) fn hung_up(&mut self, link: LinkId) {
        self.served.retain(|(known, _), _| *known != link);
    }

    /// An operation goes on under another number.
    pub(crate) fn renumber(&mut self, from: u64, to: u64) {
        if self.has(from)
            && let Some(request) = self.open.remove(&from)
        {
            self.open.insert(to, request);
        }
    }

    /// The client is answered.
    pub(crate) fn note_answer(
        &mut self,
        (id, now_us): (u64, u64),
        is_ok: bool,
        record: Option<&Record>,
    ) {
        if self.has(id)
            && let Some(request) = self.open.get_mut(&id)
            && request.answered_us == 0
        {
            (request.answered_us, request.is_ok) = (now_us, is_ok);
            if let Some(record) = record {
                request.record = Some(brief(record));
            }
        }
    }

    /// Nothing more happens to a request.
    pub(crate) fn end(&mut self, id: u64) {
        if self.has(id)
            && let Some(mut request) = self.open.remove(&id)
        {
            self.number += 1;
            request.number = self.number;
            self.ended.push_back(request);
            if self.ended.len() > ENDED_MAX {
                self.ended.pop_front();
            }
        }
    }
}

fn beginning(bytes: &Bytes) -> Bytes {
    Bytes::copy_from_slice(&bytes[..bytes.len().min(BYTES_MAX)])
}

fn brief(record: &Record) -> TracedRecord {
    TracedRecord {
        hlc: record.version.hlc.0,
        node: record.version.node.0,
        epoch: record.epoch.0,
        value: record.value().map(beginning),
    }
}

impl Core {
    /// A request begins that has this operation's number. `record` is what it writes.
    pub(crate) fn trace(
        &mut self,
        now: Now,
        id: u64,
        (op, key): (TracedOp, &Bytes),
        (needed, replicas): (u8, &Replicas),
        record: Option<&Record>,
    ) {
        if !self.traces.has_room(now) {
            return;
        }
        let replica = |node: &NodeId| TracedReplica {
            node: node.0,
            ..TracedReplica::default()
        };
        let request = TracedRequest {
            op: op as i32,
            key: beginning(key),
            needed: needed.into(),
            began_us: self.time.own_wall_us,
            record: record.map(brief),
            replicas: replicas.nodes().iter().map(replica).collect(),
            ..TracedRequest::default()
        };
        self.traces.open.insert(id, request);
    }

    /// A replica's answer to an operation that is noted.
    pub(crate) fn trace_reply(&mut self, id: u64, from: NodeId, reply: &ReplicaReply) {
        let (status, record) = match reply {
            ReplicaReply::Put(status) => (*status, None),
            // Something newer is durable there.
            ReplicaReply::Newer(..) => (Status::Ok, None),
            ReplicaReply::Preempted(..) => (Status::Outvoted, None),
            ReplicaReply::Get(status, reading) => (*status, reading.record.as_ref().map(brief)),
            _ => return,
        };
        let now_us = self.time.own_wall_us;
        if let Some(replica) = self.traces.replica(id, from)
            && replica.heard_us == 0
        {
            replica.heard_us = now_us;
            replica.status = status as i32;
            replica.record = record;
        }
    }

    /// What has become of noted requests after the one with this number. Some of the next seconds'
    /// are noted from now on.
    pub(crate) fn take_traces(&mut self, now: Now, since: u64) -> Vec<TracedRequest> {
        self.traces.wanted_until_ns = now.mono_ns + WANTED_NS;
        // Numbers begin anew with the process.
        let since = if since > self.traces.number { 0 } else { since };
        let ended = self.traces.ended.iter();
        ended
            .filter(|request| request.number > since)
            .cloned()
            .collect()
    }
}
