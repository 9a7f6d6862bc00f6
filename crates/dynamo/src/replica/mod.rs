//! The replica: it stores records and answers reads, for any coordinator, this node's own included.
//!
//! A replica checks a request before it begins, so a refusal always means *nothing was done*. It
//! acknowledges only what the store has made durable. The replica is also the acceptor of Paxos.
//!
//! - [`outbox`]: its queue to the store; [`deferred_reads`]: backpressure for large values;
//! - [`space`]: the disk reserve; [`self_repair`]: a damaged store.
//!
//! **Whose ring.** Every request carries the version of the rings that it was routed by. One from
//! before the last stage that may still be in force is refused. One from a *later*
//! version than this node knows is served without asking whether this node is a replica: the sender
//! knows more, and keeping a record that one turns out not to own is harmless.

pub(crate) mod deferred_reads;
pub mod outbox;
pub mod self_repair;
pub mod space;

use std::sync::Arc;

use bytes::Bytes;
use mds_protocol::quorum::Promised;
use mds_storage::store::{Held, Ledger, PartitionState, Prepare, PrepareReply};
use mds_types::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use mds_types::{Census, Hlc, PartitionId, Record, RingUse, TopologyVersion, Version, planted};

use crate::api::Now;
use crate::net::exchange::{
    Promises, Reading, Rejection, ReplicaPage, ReplicaReply, ReplicaRequest,
};
use crate::store_io::{KeysQuery, MergeResult, ReadAnswer, ReadQuery, ReplyTo, Ticket};
use crate::sync_io::SyncAnswer;
use crate::wire::{BallotAction, KeySelection, Purpose, Status};
use crate::{Core, Hooks};

/// Records of one page of a scan, at most.
pub(crate) const PAGE_RECORDS_MAX: u32 = 4096;

impl Core {
    /// Serves a request as a replica. `version` is that of the rings that it was routed by.
    pub(crate) fn serve(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        reply_to: ReplyTo,
        id: u64,
        version: TopologyVersion,
        request: ReplicaRequest,
    ) {
        if let Err(status) = self.may_serve(hooks, now, version, &request) {
            self.stats.replica_refusals += 1;
            hooks.on_refusal(reply_to, &request);
            return self.answer(reply_to, id, request.refusal(status));
        }
        hooks.on_request(self, now, reply_to, &request);
        let ticket = Ticket {
            reply_to,
            id,
            bytes: request.record_bytes(),
        };
        match request {
            ReplicaRequest::Put { record, purpose } => {
                self.stats.replica_puts += 1;
                self.store.merge(ticket, purpose_of(purpose), record);
            }
            ReplicaRequest::Get { key, known } => {
                self.stats.replica_gets += 1;
                self.store.ask(ticket, ReadQuery::Get { key, known });
            }
            ReplicaRequest::Page {
                partition,
                after,
                limit,
                selection,
            } => {
                let limit = limit.min(PAGE_RECORDS_MAX);
                let query = match selection.map(|it| *it) {
                    None => ReadQuery::Page {
                        partition,
                        after,
                        limit,
                    },
                    Some(selection) => ReadQuery::Keys(Box::new(KeysQuery {
                        partition,
                        after,
                        limit,
                        selection,
                    })),
                };
                hooks.scan(self, now, ticket, query);
            }
            ReplicaRequest::Count { partition, prefix } => {
                let wall_ms = now.wall_ms();
                hooks.scan(
                    self,
                    now,
                    ticket,
                    ReadQuery::Count {
                        partition,
                        prefix,
                        wall_ms,
                    },
                );
            }
            ReplicaRequest::Ballot {
                keys,
                ballot,
                epoch,
                action,
            } => match action {
                BallotAction::Prepare {
                    wants_lineage,
                    is_cleanup,
                } => {
                    self.stats.replica_gets += 1;
                    self.store.prepare(
                        ticket,
                        Prepare {
                            keys,
                            ballot,
                            epoch,
                            wants_lineage,
                            is_cleanup,
                        },
                    );
                }
                action => self
                    .store
                    .end_round(keys, ballot, action == BallotAction::Commit),
            },
            ReplicaRequest::Accept { keys, records } => {
                self.stats.replica_puts += 1;
                self.accept(ticket, keys, records);
            }
        }
    }

    /// Has the result of a Paxos round stored. With several `keys`, all of it is stored or nothing.
    fn accept(
        &mut self,
        ticket: Ticket,
        keys: Vec<Bytes>,
        records: Vec<(Option<Version>, Record)>,
    ) {
        let Some((ballot, epoch)) = records.first().map(|(_, it)| (it.version, it.epoch)) else {
            return;
        };
        let purpose = |base| mds_storage::store::Purpose::Accept { base };
        let mut records = records.into_iter().map(|(base, it)| (purpose(base), it));
        if !keys.is_empty() {
            let round = Prepare {
                keys,
                ballot,
                epoch,
                wants_lineage: false,
                is_cleanup: false,
            };
            self.store.merge_joint(ticket, round, records.collect());
        } else if let Some((purpose, record)) = records.next() {
            self.store.merge(ticket, purpose, record);
        }
    }

    /// Whether this node may do a request as a replica; the refusal that says why not.
    fn may_serve(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        version: TopologyVersion,
        request: &ReplicaRequest,
    ) -> Result<(), Status> {
        if !self.is_replica_serving() {
            return Err(Status::NotServing);
        }
        if version < self.rings.rings().accepted_from && !planted!(StaleRingServed) {
            return Err(Status::StaleTopology);
        }
        let partition = self.partition_of_request(request)?;
        // A neighbouring stage may write to, or read from, either ring.
        let is_known = self.rings.holds_in(RingUse::BOTH, partition, self.view.me);
        if !is_known && version <= self.rings.version() {
            return Err(Status::NotReplica);
        }
        let written = match request {
            ReplicaRequest::Put {
                record,
                purpose: Purpose::Write,
            } => Some(&record.key),
            ReplicaRequest::Accept { records, .. } => records.first().map(|(_, it)| &it.key),
            ReplicaRequest::Ballot {
                keys,
                action: BallotAction::Prepare { .. },
                ..
            } => keys.first(),
            _ => None,
        };
        if written.is_some_and(|key| !hooks.admits_write(key)) {
            return Err(Status::NotServing);
        }
        if self.is_left_to_others(partition, request) {
            return Err(Status::Overloaded);
        }
        // A partition that is being refilled takes only what needs no knowledge of its records.
        let is_blind = matches!(
            request,
            ReplicaRequest::Put {
                purpose: Purpose::Hint,
                ..
            }
        );
        if self.is_rebuilding(partition) && !is_blind {
            return Err(Status::NotServing);
        }
        if let ReplicaRequest::Ballot { ballot, .. } = request
            && self
                .clock
                .observe(self.time.stamping_us(now), ballot.hlc)
                .is_err()
        {
            self.stats.clock_skew_refusals += 1;
            return Err(Status::ClockSkew);
        }
        match request {
            ReplicaRequest::Put { record, .. } => self.may_take(now, record),
            ReplicaRequest::Accept { records, .. } => records
                .iter()
                .try_for_each(|(_, it)| self.may_take(now, it)),
            _ => Ok(()),
        }
    }

    /// The partition of a request that is well-formed.
    #[inline]
    fn partition_of_request(&self, request: &ReplicaRequest) -> Result<PartitionId, Status> {
        Ok(match request {
            ReplicaRequest::Put { record, .. } => self.partition_of(&record.key),
            ReplicaRequest::Get { key, .. } if !is_key(key) => return Err(Status::Malformed),
            ReplicaRequest::Get { key, .. } => self.partition_of(key),
            ReplicaRequest::Ballot { keys, .. } => {
                let partition = self.partition_of(keys.first().ok_or(Status::Malformed)?);
                let is_right = |key: &Bytes| is_key(key) && self.partition_of(key) == partition;
                if !keys.iter().all(is_right) || !keys.is_sorted() {
                    return Err(Status::Malformed);
                }
                partition
            }
            ReplicaRequest::Accept { keys, records } => {
                let (_, first) = records.first().ok_or(Status::Malformed)?;
                let partition = self.partition_of(&first.key);
                // All of them belong to the round, and there are no others.
                let is_right = |(_, record): &(_, Record)| {
                    record.version == first.version
                        && (keys.is_empty() || keys.binary_search(&record.key).is_ok())
                };
                let is_there = |key: &Bytes| is_key(key) && self.partition_of(key) == partition;
                if keys.is_empty() && records.len() != 1
                    || !keys.is_sorted()
                    || !keys.iter().all(is_there)
                    || !records.iter().all(is_right)
                {
                    return Err(Status::Malformed);
                }
                partition
            }
            ReplicaRequest::Page {
                selection: Some(selection),
                ..
            } if !is_within_limits(selection) => return Err(Status::Malformed),
            ReplicaRequest::Page { partition, .. } | ReplicaRequest::Count { partition, .. } => {
                if partition.0 >= self.rings.partition_count() {
                    return Err(Status::Malformed);
                }
                *partition
            }
        })
    }

    /// Whether the store has room for a record, and its timestamp is not too far ahead.
    fn may_take(&mut self, now: Now, record: &Record) -> Result<(), Status> {
        if self.store.is_full() || !self.config.memory.admits_from_reserve(record.encoded_len()) {
            return Err(Status::Overloaded);
        }
        // The limit in the settings is for this node's clients. Other nodes may have a higher one.
        if record.value().map_or(0, Bytes::len) > VALUE_BYTES_MAX {
            return Err(Status::Malformed);
        }
        if self
            .clock
            .observe(self.time.stamping_us(now), record.version.hlc)
            .is_err()
        {
            self.stats.clock_skew_refusals += 1;
            return Err(Status::ClockSkew);
        }
        Ok(())
    }

    /// Whether this node is a replica of a partition that it is still refilling. Until then a key
    /// that is absent here proves nothing, so the replica counts in no read. It takes no read
    /// repair either: it would refuse the record as settled, which the reader takes for a deletion.
    pub fn is_rebuilding(&self, partition: PartitionId) -> bool {
        let ledger = self.sync.ledger();
        let is_held =
            |ledger: &Arc<Ledger>| ledger.partition(partition).state == PartitionState::Held;
        !ledger.is_none_or(is_held)
            && (self.rings).holds_in(RingUse::CURRENT, partition, self.view.me)
    }

    /// The store has synced or refused these records. Their coordinators are answered.
    pub(crate) fn on_merged(&mut self, merges: Vec<(Ticket, MergeResult)>) {
        for (ticket, result) in merges {
            let status = match result {
                MergeResult::Newer { top, never } => {
                    self.time.note_stored(top);
                    let reply = ReplicaReply::Newer(top, never);
                    self.answer(ticket.reply_to, ticket.id, reply);
                    continue;
                }
                MergeResult::Preempted { top, never } => {
                    self.time.note_stored(top);
                    let reply = ReplicaReply::Preempted(top, never);
                    self.answer(ticket.reply_to, ticket.id, reply);
                    continue;
                }
                MergeResult::Durable => Status::Ok,
                MergeResult::Refused => Status::Overloaded,
                // The hints behind it must not wait for it.
                MergeResult::Unreadable => Status::Malformed,
                MergeResult::EpochClosed => Status::EpochClosed,
                MergeResult::Settled => Status::Settled,
                MergeResult::Failed => Status::StorageFailed,
            };
            self.answer(ticket.reply_to, ticket.id, ReplicaReply::Put(status));
        }
    }

    /// Takes what the store has answered to prepares.
    pub(crate) fn on_prepared(&mut self, asked: Vec<(Ticket, Option<PrepareReply>)>) {
        for (ticket, answer) in asked {
            let answer = match answer {
                Some(PrepareReply::Promise { held, had_intent }) => {
                    let promised = |held: Held| Promised {
                        record: held.record,
                        base: held.base,
                        horizon: held.horizon,
                        settled: held.settled,
                        lineage: held.lineage,
                    };
                    Ok(Promises {
                        held: held.into_iter().map(promised).collect(),
                        had_intent,
                    })
                }
                Some(PrepareReply::TooLarge) => Err(Rejection::new(Status::Malformed, Hlc(0))),
                Some(PrepareReply::Intent(intent_keys)) => Err(Rejection {
                    intent_keys,
                    ..Rejection::new(Status::Outvoted, Hlc(0))
                }),
                Some(PrepareReply::Refused { top }) => {
                    Err(Rejection::new(Status::Outvoted, top.hlc))
                }
                Some(PrepareReply::EpochClosed) => Err(Rejection::new(Status::EpochClosed, Hlc(0))),
                Some(PrepareReply::NotNow) | None => {
                    Err(Rejection::new(Status::Overloaded, Hlc(0)))
                }
            };
            self.answer(ticket.reply_to, ticket.id, ReplicaReply::Promise(answer));
        }
    }

    /// Takes the answer to a read.
    pub fn on_read_answer(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        ticket: Ticket,
        query: &ReadQuery,
        answer: Option<ReadAnswer>,
    ) {
        self.deferred_reads.on_answer(ticket);
        if self.confirm(ticket, query, answer.as_ref())
            || (self.deferred_reads).defer(&self.links, (ticket, query), answer.as_ref())
        {
            return;
        }
        if let ReadQuery::Sync(question) = query {
            let answer = answer.and_then(ReadAnswer::into_sync);
            let newest = answer.as_ref().and_then(SyncAnswer::newest_stamp);
            self.time.note_stored(newest.unwrap_or_default());
            let (sync, mut cx) = self.anti_entropy(hooks, now);
            return sync.on_read(&mut cx, ticket, question, answer);
        }
        let reply = match (query, answer) {
            (
                _,
                Some(ReadAnswer::Record {
                    record,
                    settled,
                    is_tied,
                    is_pending,
                    flushed,
                }),
            ) => {
                if let Some(record) = &record {
                    self.time.note_stored(record.version.hlc);
                }
                let reading = Reading {
                    record,
                    settled,
                    is_tied,
                    is_pending,
                    flushed,
                };
                let reading = match ticket.reply_to {
                    ReplyTo::Me => self.on_own_reading(hooks, now, ticket.id, reading),
                    _ => Some(reading),
                };
                let Some(reading) = reading else { return };
                ReplicaReply::Get(Status::Ok, reading)
            }
            (
                _,
                Some(ReadAnswer::Page {
                    records,
                    more,
                    settled,
                    flushes,
                }),
            ) => {
                let page = ReplicaPage {
                    end: ReplicaPage::end_of(&records, more),
                    records,
                    settled,
                    flushes,
                };
                ReplicaReply::Page(Status::Ok, page)
            }
            (_, Some(ReadAnswer::Keys(keys))) => {
                let page = ReplicaPage {
                    records: keys.page.headers,
                    end: keys.page.end,
                    settled: keys.settled,
                    flushes: keys.flushes,
                };
                ReplicaReply::Page(Status::Ok, page)
            }
            (_, Some(ReadAnswer::Count(count))) => ReplicaReply::Count(Status::Ok, count),
            (ReadQuery::Get { .. }, None) => {
                let status = planted!(FailureIsNotFound => Status::Ok, else Status::StorageFailed);
                ReplicaReply::Get(status, Reading::default())
            }
            (ReadQuery::Page { .. } | ReadQuery::Keys(_), None) => {
                ReplicaReply::Page(Status::StorageFailed, ReplicaPage::default())
            }
            (ReadQuery::Count { .. }, None) => {
                ReplicaReply::Count(Status::StorageFailed, Census::default())
            }
            // These are not the questions of a replica.
            (ReadQuery::Pin(_), _) | (_, Some(ReadAnswer::Pin(_))) => return,
            (ReadQuery::Cache(_), _) | (_, Some(ReadAnswer::Cache(_))) => return,
            (ReadQuery::Sync(_) | ReadQuery::Garbage(_) | ReadQuery::Fetch { .. }, _)
            | (
                _,
                Some(ReadAnswer::Sync(_) | ReadAnswer::Garbage(_) | ReadAnswer::Records { .. }),
            ) => return,
        };
        self.answer(ticket.reply_to, ticket.id, reply);
    }
}

/// Whether replicas take it for a key.
pub fn is_key(key: &[u8]) -> bool {
    (1..=KEY_BYTES_MAX).contains(&key.len())
}

fn is_within_limits(selection: &KeySelection) -> bool {
    selection.prefix.len().max(selection.pattern.len()) <= KEY_BYTES_MAX
        && selection.named.len() <= PAGE_RECORDS_MAX as usize
        && selection.named.iter().all(|key| is_key(key))
}

fn purpose_of(purpose: Purpose) -> mds_storage::store::Purpose {
    match purpose {
        Purpose::Write => mds_storage::store::Purpose::Write,
        Purpose::Hint => mds_storage::store::Purpose::Hint,
        Purpose::Repair => mds_storage::store::Purpose::Repair,
    }
}
