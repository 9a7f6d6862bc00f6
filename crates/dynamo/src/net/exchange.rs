//! What coordinators ask of replicas, and how it crosses the wire.
//!
//! A coordinator sends a [`ReplicaRequest`] and gets a [`ReplicaReply`]. For its own replica they
//! go through a queue, and for other nodes this file turns them into [`Message`]s and back.

use std::borrow::Cow;

use bytes::Bytes;
use mds_protocol::quorum::Promised;
use mds_types::{Census, Epoch, Hlc, NodeId, PartitionId, Record, TopologyVersion, Version};

use super::links::{Direction, LinkId};
use crate::api::Now;
use crate::observe::poll::{Inquiry, PollAnswer};
use crate::store_io::{Flushes, ReplyTo};
use crate::wire::{
    Accept, AcceptedRecord, BATCHED_RECORD_BYTES_MAX, Ballot, BallotAction, Descent, Entry,
    Fingerprint, Get, GetReply, KeySelection, Message, Promise, PromisedKey, Purpose, Put,
    PutReply, Scan, ScanReply, Status, Trace, TraceReply,
};
use crate::{Core, Hooks};

/// A request to a replica, from a peer or from this node's own coordinator.
#[derive(Clone, PartialEq, Debug)]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum ReplicaRequest {
    /// Store a record, unless a newer one is there.
    Put { record: Record, purpose: Purpose },
    /// Return the record of a key.
    Get {
        key: Bytes,
        /// The record that the coordinator has, if the read is [conditional](super::batched).
        known: Option<Fingerprint>,
    },
    /// A Paxos prepare, commit or abort. The keys are sorted.
    Ballot {
        keys: Vec<Bytes>,
        ballot: Version,
        epoch: Epoch,
        action: BallotAction,
    },
    /// A Paxos accept: each record with the version that it was computed from. `keys` are those of
    /// the round, if it has several.
    Accept {
        keys: Vec<Bytes>,
        records: Vec<(Option<Version>, Record)>,
    },
    /// Return the records of a partition after a key, at most `limit`.
    Page {
        partition: PartitionId,
        after: Option<Bytes>,
        limit: u32,
        /// Only the headers of these keys.
        selection: Option<Box<KeySelection>>,
    },
    /// Count the live keys of a partition.
    Count {
        partition: PartitionId,
        /// Only keys that begin so.
        prefix: Bytes,
    },
}

/// What an acceptor returns with its promise.
#[derive(Clone, PartialEq, Debug)]
pub struct Promises {
    /// In the order of the keys.
    pub held: Vec<Promised>,
    /// Some of the keys had a write intent of an earlier round.
    pub had_intent: bool,
}

/// Why an acceptor has not promised.
#[derive(Clone, PartialEq, Debug)]
pub struct Rejection {
    /// The reason.
    pub status: Status,
    /// Nothing below this stamp comes in.
    pub top: Hlc,
    /// The other keys of a write intent, which the round has to include.
    pub intent_keys: Vec<Bytes>,
}

impl Rejection {
    pub(crate) fn new(status: Status, top: Hlc) -> Rejection {
        Rejection {
            status,
            top,
            intent_keys: Vec::new(),
        }
    }
}

/// What a replica has at a key.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Reading {
    /// The newest record, which may be a tombstone.
    pub record: Option<Record>,
    /// The watermark of the key's partition.
    pub(crate) settled: Epoch,
    /// The record may be half of what a round on several keys has stored.
    pub(crate) is_tied: bool,
    /// Only the sequencer of its database knows whether the record is current.
    pub(crate) is_pending: bool,
    /// The last flush of its database.
    pub(crate) flushed: Hlc,
}

impl ReplicaRequest {
    /// A read that wants the record in any case.
    pub fn get(key: Bytes) -> ReplicaRequest {
        ReplicaRequest::Get { key, known: None }
    }

    /// A page of a partition, or its count if the limit is zero.
    pub(crate) fn scan(
        partition: PartitionId,
        after: Option<Bytes>,
        limit: u32,
        selection: Option<Box<KeySelection>>,
    ) -> ReplicaRequest {
        match limit {
            0 => ReplicaRequest::Count {
                partition,
                prefix: after.unwrap_or_default(),
            },
            limit => ReplicaRequest::Page {
                partition,
                after,
                limit,
                selection,
            },
        }
    }

    /// The bytes of the records that it stores.
    pub(crate) fn record_bytes(&self) -> usize {
        match self {
            ReplicaRequest::Put { record, .. } => record.encoded_len(),
            ReplicaRequest::Accept { records, .. } => {
                records.iter().map(|(_, it)| it.encoded_len()).sum()
            }
            _ => 0,
        }
    }

    /// The reply that refuses it.
    pub(crate) fn refusal(&self, status: Status) -> ReplicaReply {
        match self {
            ReplicaRequest::Put { .. } | ReplicaRequest::Accept { .. } => ReplicaReply::Put(status),
            ReplicaRequest::Ballot { .. } => {
                ReplicaReply::Promise(Err(Rejection::new(status, Hlc(0))))
            }
            ReplicaRequest::Get { .. } => ReplicaReply::Get(status, Reading::default()),
            ReplicaRequest::Page { .. } => ReplicaReply::Page(status, ReplicaPage::default()),
            ReplicaRequest::Count { .. } => ReplicaReply::Count(status, Census::default()),
        }
    }

    /// The message that carries it. Those of Paxos have no timeout, and are not traced.
    pub fn to_wire(
        &self,
        id: u64,
        TopologyVersion(topology): TopologyVersion,
        timeout_ms: u32,
        is_traced: bool,
    ) -> Message {
        let scan = |partition: &PartitionId, after: Option<&Bytes>, limit, selection| {
            Message::Scan(Scan {
                id,
                topology,
                timeout_ms,
                partition: u32::from(partition.0),
                after: after.cloned(),
                limit,
                selection,
            })
        };
        match self {
            ReplicaRequest::Put { record, purpose } => Message::Put(Put {
                id,
                topology,
                timeout_ms,
                purpose: *purpose as i32,
                record: encode(record),
                is_traced,
            }),
            ReplicaRequest::Get { key, .. } => Message::Get(Get {
                id,
                topology,
                timeout_ms,
                key: key.clone(),
                is_traced,
            }),
            ReplicaRequest::Page {
                partition,
                after,
                limit,
                selection,
            } => scan(partition, after.as_ref(), *limit, selection.clone()),
            ReplicaRequest::Count { partition, prefix } => scan(partition, Some(prefix), 0, None),
            ReplicaRequest::Ballot {
                keys,
                ballot,
                epoch,
                action,
            } => Message::Ballot(Ballot {
                id,
                topology,
                key: keys.first().cloned().unwrap_or_default(),
                others: keys.iter().skip(1).cloned().collect(),
                hlc: ballot.hlc.0,
                node: ballot.node.0,
                epoch: epoch.0,
                is_abort: *action == BallotAction::Abort,
                is_commit: *action == BallotAction::Commit,
                wants_lineage: matches!(
                    action,
                    BallotAction::Prepare {
                        wants_lineage: true,
                        ..
                    }
                ),
                is_cleanup: matches!(
                    action,
                    BallotAction::Prepare {
                        is_cleanup: true,
                        ..
                    }
                ),
            }),
            ReplicaRequest::Accept { keys, records } => {
                let mut records = records.iter().map(|(base, record)| AcceptedRecord {
                    record: encode(record),
                    base_hlc: base.unwrap_or_default().hlc.0,
                    base_node: base.unwrap_or_default().node.0,
                });
                let first = records.next().unwrap_or_default();
                Message::Accept(Accept {
                    id,
                    topology,
                    record: first.record,
                    base_hlc: first.base_hlc,
                    base_node: first.base_node,
                    keys: keys.clone(),
                    others: records.collect(),
                })
            }
        }
    }
}

/// A replica's answer.
#[derive(Clone, PartialEq, Debug)]
pub enum ReplicaReply {
    /// To a put or an accept.
    Put(Status),
    /// To a put: durable is not the record but something newer, with this stamp. Whether the record
    /// was certainly never there.
    Newer(Hlc, bool),
    /// To a put: a round on the key keeps it out, and everything below this stamp. Whether the
    /// record was certainly never there.
    Preempted(Hlc, bool),
    /// To a prepare.
    Promise(Result<Promises, Rejection>),
    /// To a get.
    Get(Status, Reading),
    /// To a request for a page.
    Page(Status, ReplicaPage),
    /// To a request for a count.
    Count(Status, Census),
}

/// A replica's page of a partition.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct ReplicaPage {
    /// In the order of keys, tombstones included unless live keys were selected.
    pub records: Vec<Record>,
    /// The key up to which it is complete, if keys may follow.
    pub end: Option<Bytes>,
    /// The replica's watermark of the partition, from before it read the page.
    pub settled: Epoch,
    /// The flushes of the partition's databases that it knows of.
    pub flushes: Flushes,
}

impl ReplicaPage {
    /// The end of a page that says only whether keys may follow after its last record.
    pub(crate) fn end_of(records: &[Record], has_more: bool) -> Option<Bytes> {
        let last = records.last().filter(|_| has_more);
        last.map(|record| record.key.clone())
    }
}

/// The binary form of a record, made at most once for all the replicas it goes to.
pub(crate) struct Encoded<'a> {
    record: &'a Record,
    bytes: Option<Bytes>,
}

impl<'a> Encoded<'a> {
    pub(crate) fn new(record: &'a Record) -> Encoded<'a> {
        Encoded {
            record,
            bytes: None,
        }
    }

    pub(crate) fn bytes(&mut self) -> Bytes {
        let record = self.record;
        self.bytes.get_or_insert_with(|| encode(record)).clone()
    }
}

impl Core {
    /// Sends a request to a replica, which may be this node's own. False: it was not sent.
    pub(crate) fn ask(
        &mut self,
        now: Now,
        to: NodeId,
        id: u64,
        request: ReplicaRequest,
        deadline_ns: u64,
    ) -> bool {
        if !self.is_usable(to) {
            return false;
        }
        let is_traced = self.traces.has(id);
        if is_traced {
            self.traces.note_asked(id, to, self.time.own_wall_us);
        }
        if to == self.view.me {
            self.local_requests.push_back((id, request));
            return true;
        }
        let timeout_ms = (deadline_ns.saturating_sub(now.mono_ns) / 1_000_000) as u32;
        let message = request.to_wire(id, self.rings.version(), timeout_ms, is_traced);
        self.links.send(to, &message).is_ok()
    }

    /// Hands a record to a replica. False if it could not be handed over: nothing was sent.
    pub(crate) fn send_put(
        &mut self,
        to: NodeId,
        id: u64,
        record: &mut Encoded<'_>,
        purpose: Purpose,
        timeout_ms: u32,
    ) -> bool {
        let is_traced = self.traces.has(id);
        if is_traced {
            self.traces.note_asked(id, to, self.time.own_wall_us);
        }
        if to == self.view.me {
            let record = record.record.clone();
            self.local_requests
                .push_back((id, ReplicaRequest::Put { record, purpose }));
            return true;
        }
        let is_short = record.record.encoded_len() <= BATCHED_RECORD_BYTES_MAX;
        if purpose == Purpose::Write && is_short && self.is_batched(id) {
            let (version, entry) = (
                self.rings.version(),
                Entry::Write(Cow::Borrowed(record.record)),
            );
            return self.links.send_entry(to, version, id, &entry).is_ok();
        }
        let topology = self.rings.version().0;
        let record = record.bytes();
        let put = Put {
            id,
            topology,
            timeout_ms,
            purpose: purpose as i32,
            record,
            is_traced,
        };
        self.links.send(to, &Message::Put(put)).is_ok()
    }

    /// Takes a message that came on an accepted link: a peer's request.
    pub(crate) fn on_peer_request(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        link: LinkId,
        message: Message,
    ) {
        let reply_to = ReplyTo::Link(link);
        match message {
            Message::Put(put) => {
                if put.is_traced {
                    self.traces.note_served(link, put.id, self.time.own_wall_us);
                }
                let version = TopologyVersion(put.topology);
                // A purpose of a newer node is none that a client's write may have.
                let purpose = Purpose::try_from(put.purpose).unwrap_or(Purpose::Repair);
                match Record::decode(put.record) {
                    Ok(record) => {
                        let request = ReplicaRequest::Put { record, purpose };
                        self.serve(hooks, now, reply_to, put.id, version, request);
                    }
                    Err(_) => {
                        self.answer(reply_to, put.id, ReplicaReply::Put(Status::Malformed));
                    }
                }
            }
            Message::Get(get) => {
                if get.is_traced {
                    self.traces.note_served(link, get.id, self.time.own_wall_us);
                }
                let version = TopologyVersion(get.topology);
                let request = ReplicaRequest::get(get.key);
                self.serve(hooks, now, reply_to, get.id, version, request);
            }
            Message::Scan(scan) => {
                let Some(partition) = u16::try_from(scan.partition).ok().map(PartitionId) else {
                    let reply = ReplicaReply::Page(Status::Malformed, ReplicaPage::default());
                    return self.answer(reply_to, scan.id, reply);
                };
                let request =
                    ReplicaRequest::scan(partition, scan.after, scan.limit, scan.selection);
                let version = TopologyVersion(scan.topology);
                self.serve(hooks, now, reply_to, scan.id, version, request);
            }
            Message::Ballot(request) => {
                let action = request.action();
                let mut keys = vec![request.key];
                keys.extend(request.others);
                let ballot = ReplicaRequest::Ballot {
                    keys,
                    ballot: version_of(request.hlc, request.node),
                    epoch: Epoch(request.epoch),
                    action,
                };
                let version = TopologyVersion(request.topology);
                self.serve(hooks, now, reply_to, request.id, version, ballot);
            }
            Message::Accept(accept) => {
                let version = TopologyVersion(accept.topology);
                let first = AcceptedRecord {
                    record: accept.record,
                    base_hlc: accept.base_hlc,
                    base_node: accept.base_node,
                };
                let records = [first].into_iter().chain(accept.others).map(|part| {
                    let base = base_of(part.base_hlc, part.base_node);
                    Record::decode(part.record).map(|record| (base, record))
                });
                match records.collect() {
                    Ok(records) => {
                        let keys = accept.keys;
                        let request = ReplicaRequest::Accept { keys, records };
                        self.serve(hooks, now, reply_to, accept.id, version, request);
                    }
                    Err(_) => {
                        self.answer(reply_to, accept.id, ReplicaReply::Put(Status::Malformed));
                    }
                }
            }
            Message::Relay(relay) => self.on_relay(hooks, now, link, relay),
            Message::LargeTransfer(it) => self.links.expect_transfer(now.mono_ns, it.bytes),
            Message::Trace(Trace { id, since }) => {
                let requests = self.take_traces(now, since);
                let reply = TraceReply { id, requests };
                self.links.reply(link, &Message::TraceReply(reply));
            }
            Message::FindCursor(question) => self.answer_find_cursor(link, &question),
            Message::Describe(question) => self.inquiries.push(Inquiry::new(link, question)),
            Message::Ping(ping) => self.send_pong(now, link, ping),
            message if message.is_for_anti_entropy() => {
                let (sync, mut cx) = self.anti_entropy(hooks, now);
                sync.on_request(&mut cx, link, &message);
            }
            message => hooks.on_peer_request(self, now, link, message),
        }
    }

    /// Sends a replica's answer where it belongs.
    pub(crate) fn answer(&mut self, reply_to: ReplyTo, id: u64, reply: ReplicaReply) {
        match (reply_to, reply) {
            (ReplyTo::Me, reply) => self.local_replies.push_back((id, reply)),
            (ReplyTo::Link(link), reply) => {
                let moments = self.traces.served(link, id, self.time.own_wall_us);
                if matches!((&reply, moments), (ReplicaReply::Put(Status::Ok), None)) {
                    return self.links.reply_entry(link, id, &Entry::Written);
                }
                let mut message = to_wire(id, self.reply_within_reserve(reply));
                if let Some(moments) = moments {
                    match &mut message {
                        Message::PutReply(reply) => reply.moments = Some(moments),
                        Message::GetReply(reply) => reply.moments = Some(moments),
                        _ => {}
                    }
                }
                self.links.reply(link, &message);
            }
            (ReplyTo::AntiEntropy, ReplicaReply::Put(status)) => self.sync.on_merged(id, status),
            (ReplyTo::AntiEntropy, ReplicaReply::Preempted(..)) => {
                self.sync.on_merged(id, Status::Outvoted);
            }
            // Something newer is there: as good as what was to be merged.
            (ReplyTo::AntiEntropy, _) => self.sync.on_merged(id, Status::Ok),
        }
    }

    /// Takes a message that came on a link we dialled: an answer to this node's own request.
    pub(crate) fn on_peer_reply(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        link: LinkId,
        message: Message,
    ) {
        let Some((peer, Direction::Dialled)) = self.links.peer(link) else {
            return;
        };
        match &message {
            Message::PutReply(reply) => self.traces.note_moments(reply.id, peer, reply.moments),
            Message::GetReply(reply) => self.traces.note_moments(reply.id, peer, reply.moments),
            _ => {}
        }
        let record = |bytes: Bytes| Record::decode(bytes).ok();
        let (id, reply) = match message {
            Message::PutReply(reply) => match (status_of(reply.status), reply.newer) {
                (Status::Ok, newer @ 1..) => {
                    (reply.id, ReplicaReply::Newer(Hlc(newer), reply.never))
                }
                (Status::Outvoted, top) => {
                    (reply.id, ReplicaReply::Preempted(Hlc(top), reply.never))
                }
                (status, _) => (reply.id, ReplicaReply::Put(status)),
            },
            Message::Pong(pong) => {
                self.on_pong(now, peer, &pong);
                return hooks.on_peer_reply(self, now, link, peer, Message::Pong(pong));
            }
            Message::TraceReply(reply) => {
                return self.on_poll_answer(
                    hooks,
                    reply.id,
                    peer,
                    PollAnswer::Requests(reply.requests),
                );
            }
            Message::CursorKey(reply) => {
                return self.on_poll_answer(hooks, reply.id, peer, PollAnswer::Cursor(reply.key));
            }
            Message::Description(said) => {
                return self.on_poll_answer(hooks, said.id, peer, PollAnswer::Description(said));
            }
            Message::Promise(reply) => {
                let first = PromisedKey {
                    record: reply.record,
                    base_hlc: reply.base_hlc,
                    base_node: reply.base_node,
                    horizon_hlc: reply.horizon_hlc,
                    horizon_node: reply.horizon_node,
                    settled: reply.settled,
                    lineage: reply.lineage,
                };
                let held = [first].into_iter().chain(reply.others).map(|held| {
                    let record = held.record.map(record);
                    Some(Promised {
                        // One that cannot be read is not absent.
                        record: if let Some(record) = record {
                            Some(record?)
                        } else {
                            None
                        },
                        base: base_of(held.base_hlc, held.base_node),
                        horizon: version_of(held.horizon_hlc, held.horizon_node),
                        settled: Epoch(held.settled),
                        lineage: held.lineage.iter().map(descent_of).collect(),
                    })
                });
                let asked = match (status_of(reply.status), held.collect()) {
                    (Status::Ok, Some(held)) => Ok(Promises {
                        held,
                        had_intent: reply.had_intent,
                    }),
                    (Status::Ok, None) => Err(Rejection::new(Status::StorageFailed, Hlc(0))),
                    (status, _) => Err(Rejection {
                        status,
                        top: Hlc(reply.top),
                        intent_keys: reply.intent_keys,
                    }),
                };
                (reply.id, ReplicaReply::Promise(asked))
            }
            Message::GetReply(reply) => {
                let reading = Reading {
                    record: None,
                    settled: Epoch(reply.settled),
                    is_tied: reply.is_tied,
                    is_pending: reply.is_pending,
                    flushed: Hlc(reply.flushed),
                };
                let reading = match reply.record.map(record) {
                    None => ReplicaReply::Get(status_of(reply.status), reading),
                    Some(None) => ReplicaReply::Get(Status::StorageFailed, reading),
                    Some(record) => ReplicaReply::Get(Status::Ok, Reading { record, ..reading }),
                };
                (reply.id, reading)
            }
            Message::ScanReply(reply) => {
                let status = status_of(reply.status);
                let sent = reply.records.len();
                let records: Vec<Record> = reply.records.into_iter().filter_map(record).collect();
                let status = if records.len() == sent {
                    status
                } else {
                    Status::StorageFailed
                };
                // A count and a page differ by what was asked; the asker knows.
                if sent == 0 && reply.count > 0 {
                    let census = Census {
                        keys: reply.count,
                        expiring: reply.expiring,
                        left_ms: reply.left_ms,
                    };
                    (reply.id, ReplicaReply::Count(status, census))
                } else {
                    let page = ReplicaPage {
                        end: (reply.end).or_else(|| ReplicaPage::end_of(&records, reply.more)),
                        records,
                        flushes: Flushes::from_wire(reply.flushes),
                        settled: Epoch(reply.settled),
                    };
                    (reply.id, ReplicaReply::Page(status, page))
                }
            }
            message if message.is_for_anti_entropy() => {
                let (sync, mut cx) = self.anti_entropy(hooks, now);
                sync.on_reply(&mut cx, peer, &message);
                return;
            }
            message => return hooks.on_peer_reply(self, now, link, peer, message),
        };
        self.on_reply(hooks, now, peer, id, reply);
    }
}

/// What a record was computed from: zero is nothing.
fn base_of(hlc: u64, node: u64) -> Option<Version> {
    Some(version_of(hlc, node)).filter(|base| *base != Version::default())
}

/// A version from its two fields in a message.
pub fn version_of(hlc: u64, node: u64) -> Version {
    Version {
        hlc: Hlc(hlc),
        node: NodeId(node),
    }
}

/// What a peer tells of the results of rounds.
fn descent_of(told: &Descent) -> mds_types::Descent {
    mds_types::Descent {
        first: Hlc(told.hlc.saturating_sub(told.before)),
        last: version_of(told.hlc, told.node),
        base: base_of(told.base_hlc, told.base_node),
    }
}

/// That, as it is told.
fn told(descent: &mds_types::Descent) -> Descent {
    let base = descent.base.unwrap_or_default();
    Descent {
        hlc: descent.last.hlc.0,
        node: descent.last.node.0,
        before: descent.last.hlc.0 - descent.first.0,
        base_hlc: base.hlc.0,
        base_node: base.node.0,
    }
}

/// A status from its number in a message.
pub fn status_of(number: i32) -> Status {
    // A status of a newer node: nothing is known of what it did.
    Status::try_from(number).unwrap_or(Status::StorageFailed)
}

/// The binary form of a record.
pub fn encode(record: &Record) -> Bytes {
    let mut bytes = Vec::with_capacity(record.encoded_len());
    record.encode(&mut bytes);
    Bytes::from(bytes)
}

/// A reply in the words of the wire.
fn to_wire(id: u64, reply: ReplicaReply) -> Message {
    match reply {
        ReplicaReply::Put(status) => Message::PutReply(PutReply {
            id,
            status: status as i32,
            ..PutReply::default()
        }),
        ReplicaReply::Newer(Hlc(newer), never) => Message::PutReply(PutReply {
            id,
            status: Status::Ok as i32,
            newer,
            never,
            moments: None,
        }),
        ReplicaReply::Preempted(Hlc(newer), never) => Message::PutReply(PutReply {
            id,
            status: Status::Outvoted as i32,
            newer,
            never,
            moments: None,
        }),
        ReplicaReply::Promise(Ok(promises)) => {
            let mut held = promises.held.iter().map(|promised| {
                let base = promised.base.unwrap_or_default();
                PromisedKey {
                    record: promised.record.as_ref().map(encode),
                    base_hlc: base.hlc.0,
                    base_node: base.node.0,
                    horizon_hlc: promised.horizon.hlc.0,
                    horizon_node: promised.horizon.node.0,
                    settled: promised.settled.0,
                    lineage: promised.lineage.iter().map(told).collect(),
                }
            });
            let first = held.next().unwrap_or_default();
            Message::Promise(Promise {
                id,
                status: Status::Ok as i32,
                top: 0,
                record: first.record,
                base_hlc: first.base_hlc,
                base_node: first.base_node,
                horizon_hlc: first.horizon_hlc,
                horizon_node: first.horizon_node,
                settled: first.settled,
                lineage: first.lineage,
                others: held.collect(),
                had_intent: promises.had_intent,
                intent_keys: Vec::new(),
            })
        }
        ReplicaReply::Promise(Err(refusal)) => Message::Promise(Promise {
            id,
            status: refusal.status as i32,
            top: refusal.top.0,
            intent_keys: refusal.intent_keys,
            ..Promise::default()
        }),
        ReplicaReply::Get(status, reading) => Message::GetReply(GetReply {
            id,
            status: status as i32,
            record: reading.record.as_ref().map(encode),
            settled: reading.settled.0,
            is_tied: reading.is_tied,
            is_pending: reading.is_pending,
            flushed: reading.flushed.0,
            moments: None,
        }),
        ReplicaReply::Page(status, page) => Message::ScanReply(ScanReply {
            id,
            status: status as i32,
            records: page.records.iter().map(encode).collect(),
            more: page.end.is_some(),
            end: (page.end).filter(|end| page.records.last().is_none_or(|last| last.key != end)),
            flushes: page.flushes.to_wire(),
            settled: page.settled.0,
            ..ScanReply::default()
        }),
        ReplicaReply::Count(status, census) => Message::ScanReply(ScanReply {
            id,
            status: status as i32,
            count: census.keys,
            expiring: census.expiring,
            left_ms: census.left_ms,
            ..ScanReply::default()
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_led_to_a_record_arrives_as_it_was_told() {
        let first = version_of(Hlc::from_physical_us(9).0, 2);
        let next = version_of(first.hlc.0 + 1, 2);
        for base in [None, Some(version_of(7, 1))] {
            let mut descent = mds_types::Descent::new(first, base);
            assert!(descent.extend(next, Some(first)));
            assert_eq!(descent_of(&told(&descent)), descent);
        }
    }
}
