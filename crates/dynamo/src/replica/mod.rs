//! The replica's side: taking records and answering reads, for any coordinator, this node's own
//! included.
//!
//! A replica refuses before it begins (not serving, not its partition, a ring that is too old, too
//! much to do, a stamp from the future), so that a refusal always means *nothing was done*; and it
//! acknowledges only what the store has made durable.
//!
//! **Whose ring.** Every request carries the version of the rings that it was routed by. One from
//! before the last stage that may still be in force is refused. One from a *later*
//! version than this node knows is served without asking whether this node is a replica: the sender
//! knows more, and keeping a record that one turns out not to own is harmless.

use std::sync::Arc;

use bytes::Bytes;

use mds_protocol::quorum::Promised;
use mds_storage::store::{Held, Ledger, PartitionState, Prepare, PrepareReply};
use mds_types::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use mds_types::planted;
use mds_types::{Census, FeatureLevel, Hlc, PartitionId, Record, RingUse, TopologyVersion};

use super::Core;
use super::exchange::{Promises, Reading, Rejection, ReplicaPage, ReplicaReply, ReplicaRequest};
use crate::api::Now;
use crate::store_io::{KeysQuery, MergeResult, ReadAnswer, ReadQuery, ReplyTo, Ticket};
use crate::sync_io::SyncAnswer;
use crate::wire::{BallotAction, KeySelection, Purpose, Status};

/// Records of one page of a scan, at most.
pub(crate) const PAGE_RECORDS_MAX: u32 = 4096;

impl Core {
    /// Does a request, as a replica. `version` is that of the rings it was routed by.
    pub(super) fn serve(
        &mut self,
        now: Now,
        reply_to: ReplyTo,
        id: u64,
        version: TopologyVersion,
        request: ReplicaRequest,
    ) {
        if let Err(status) = self.may_serve(now, version, &request) {
            self.stats.replica_refusals += 1;
            let reply = match request {
                // The other replicas may store it, so this node's latest result is not the newest.
                ReplicaRequest::Put { record, .. } => {
                    self.proposer.observe_write(&record.key);
                    ReplicaReply::Put(status)
                }
                ReplicaRequest::Accept { records, .. } => {
                    if reply_to != ReplyTo::Me {
                        records
                            .iter()
                            .for_each(|(_, it)| self.proposer.observe_write(&it.key));
                    }
                    ReplicaReply::Put(status)
                }
                ReplicaRequest::Ballot { .. } => {
                    ReplicaReply::Promise(Err(Rejection::new(status, Hlc(0))))
                }
                ReplicaRequest::Get { .. } => ReplicaReply::Get(status, Reading::default()),
                ReplicaRequest::Page { .. } => ReplicaReply::Page(status, ReplicaPage::default()),
                ReplicaRequest::Count { .. } => ReplicaReply::Count(status, Census::default()),
            };
            return self.answer(reply_to, id, reply);
        }
        let bytes = match &request {
            ReplicaRequest::Put { record, .. } => record.encoded_len(),
            ReplicaRequest::Accept { records, .. } => {
                let bytes = records.iter().map(|(_, record)| record.encoded_len());
                bytes.sum()
            }
            _ => 0,
        };
        let ticket = Ticket {
            reply_to,
            id,
            bytes,
        };
        match request {
            ReplicaRequest::Put { record, purpose } => {
                self.stats.replica_puts += 1;
                self.proposer.observe_write(&record.key);
                self.keyspace
                    .events
                    .note_write(&record, &self.rings, self.view.me);
                self.unblock(now, |it| it.on_write(now, &record));
                self.store.merge(ticket, purpose_of(purpose), record);
            }
            ReplicaRequest::Accept { keys, records } => {
                self.stats.replica_puts += 1;
                for (_, record) in &records {
                    self.keyspace
                        .events
                        .note_write(record, &self.rings, self.view.me);
                }
                if !matches!(reply_to, ReplyTo::Me) {
                    for (_, record) in &records {
                        self.proposer.observe_foreign_accept(record);
                        self.unblock(now, |it| it.on_accept(now, record));
                    }
                }
                let vote = records
                    .first()
                    .map(|(_, first)| (first.version, first.epoch));
                let Some((ballot, epoch)) = vote else { return };
                self.proposer.contention.note_end(
                    now,
                    records.iter().map(|(_, record)| &record.key),
                    ballot,
                );
                let purpose = |base| mds_storage::store::Purpose::Accept { base };
                let records = records.into_iter();
                let mut records = records.map(|(base, record)| (purpose(base), record));
                if !keys.is_empty() {
                    self.proposer.cleanup.note_round(now, &keys);
                    let prepare = Prepare {
                        keys,
                        ballot,
                        epoch,
                        wants_lineage: false,
                    };
                    let records = records.collect();
                    return self.store.merge_joint(ticket, prepare, records);
                }
                if let Some((purpose, record)) = records.next() {
                    self.store.merge(ticket, purpose, record);
                }
            }
            ReplicaRequest::Ballot {
                keys,
                ballot,
                epoch,
                action,
            } => {
                let BallotAction::Prepare { wants_lineage } = action else {
                    self.proposer.contention.note_end(now, &keys, ballot);
                    return self
                        .store
                        .end_vote(keys, ballot, action == BallotAction::Commit);
                };
                self.stats.replica_gets += 1;
                self.proposer
                    .observe_prepare(now, &keys, ballot, self.view.me);
                keys.iter()
                    .for_each(|key| self.keyspace.eviction.note_read(now, key));
                let prepare = Prepare {
                    keys,
                    ballot,
                    epoch,
                    wants_lineage,
                };
                self.store.prepare(ticket, prepare);
            }
            ReplicaRequest::Get { key, known } => {
                self.stats.replica_gets += 1;
                self.keyspace.eviction.note_read(now, &key);
                self.store.ask(ticket, ReadQuery::Get { key, known });
            }
            ReplicaRequest::Page {
                partition,
                after,
                limit,
                selection: Some(selection),
            } => {
                let from = after
                    .clone()
                    .unwrap_or_default()
                    .max(selection.prefix.clone());
                let query = ReadQuery::Keys(Box::new(KeysQuery {
                    partition,
                    after,
                    limit: limit.min(PAGE_RECORDS_MAX),
                    selection: *selection,
                }));
                self.scan_committed(now, (partition, &from), (ticket, query));
            }
            ReplicaRequest::Page {
                partition,
                after,
                limit,
                selection: None,
            } => {
                let from = after.clone().unwrap_or_default();
                let query = ReadQuery::Page {
                    partition,
                    after,
                    limit: limit.min(PAGE_RECORDS_MAX),
                };
                self.scan_committed(now, (partition, &from), (ticket, query));
            }
            ReplicaRequest::Count { partition, prefix } => {
                let query = ReadQuery::Count {
                    partition,
                    prefix: prefix.clone(),
                    wall_ms: now.wall_ms(),
                };
                self.scan_committed(now, (partition, &prefix), (ticket, query));
            }
        }
    }

    /// Whether this node may do a request as a replica; the refusal that says why not.
    fn may_serve(
        &mut self,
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
        let partition = match request {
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
                // All of them belong to the vote, and there are no others.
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
        };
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
        if written.is_some_and(|key| !self.admits_unsequenced(now, key)) {
            return Err(Status::NotServing);
        }
        if self.is_left_to_others(partition, request) {
            return Err(Status::Overloaded);
        }
        let is_new = match request {
            ReplicaRequest::Put { purpose, .. } => match purpose {
                Purpose::Hint => true,
                // Where writes have to be the newest, it cannot say whether they are.
                Purpose::Write => self.view.level < FeatureLevel::VOTES,
                Purpose::Repair => false,
            },
            _ => false,
        };
        if self.is_rebuilding(partition) && !is_new {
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
        let records: Vec<&Record> = match request {
            ReplicaRequest::Put { record, .. } => return self.may_take(now, record),
            ReplicaRequest::Accept { records, .. } => {
                records.iter().map(|(_, record)| record).collect()
            }
            _ => Vec::new(),
        };
        records
            .into_iter()
            .try_for_each(|record| self.may_take(now, record))
    }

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

    /// Whether this node is a replica of a partition in the present ring and yet does not hold it
    /// whole: it was found wrong, as it is after it was left out of a change of the ring, and is
    /// being filled again. Until it is, it knows nothing of what is absent: a read that counted it
    /// might miss what was acknowledged. Nor may it answer a repair, for what its stream is to
    /// bring it refuses as settled, which would be taken for "it was deleted".
    pub(super) fn is_rebuilding(&self, partition: PartitionId) -> bool {
        let ledger = self.sync.ledger();
        let is_held =
            |ledger: &Arc<Ledger>| ledger.partition(partition).state == PartitionState::Held;
        !ledger.is_none_or(is_held)
            && (self.rings).holds_in(RingUse::CURRENT, partition, self.view.me)
    }

    /// Takes what became of merges.
    pub(super) fn on_merged(&mut self, merges: Vec<(Ticket, MergeResult)>) {
        for (ticket, result) in merges {
            let status = match result {
                MergeResult::Newer { top, never } => {
                    self.time.note_stored(top);
                    let reply = ReplicaReply::Newer(top, never);
                    self.answer(ticket.reply_to, ticket.id, reply);
                    continue;
                }
                MergeResult::Outvoted { top, never } => {
                    self.time.note_stored(top);
                    let reply = ReplicaReply::Outvoted(top, never);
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
    pub(super) fn on_prepared(&mut self, asked: Vec<(Ticket, Option<PrepareReply>)>) {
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
    pub(super) fn on_read_answer(
        &mut self,
        now: Now,
        ticket: Ticket,
        query: &ReadQuery,
        answer: Option<ReadAnswer>,
    ) {
        if let ReadQuery::Pin(query) = query {
            return self.on_pin_read(now, (ticket, query.cut), answer);
        }
        self.deferred_reads.on_answer(ticket);
        if self.confirm(ticket, query, answer.as_ref())
            || (self.deferred_reads).defer(&self.links, (ticket, query), answer.as_ref())
        {
            return;
        }
        if let ReadQuery::Garbage(_) = query {
            return self.with_keyspace(now, |it, cx| it.gc.on_read(cx, ticket.id, answer));
        }
        if let ReadQuery::Fetch { database, .. } = query {
            return self.on_fetch_read(now, (*database, ticket), answer);
        }
        if let ReadQuery::Cache(_) = query {
            return self.with_keyspace(now, |it, cx| it.eviction.on_read(cx, ticket.id, answer));
        }
        if let ReadQuery::Sync(question) = query {
            let answer = answer.and_then(ReadAnswer::into_sync);
            let newest = answer.as_ref().and_then(SyncAnswer::newest_stamp);
            self.time.note_stored(newest.unwrap_or_default());
            let (sync, mut desk) = self.anti_entropy(now);
            return sync.on_read(&mut desk, ticket, question, answer);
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
            // Dealt with above.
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
pub(super) fn is_key(key: &[u8]) -> bool {
    (1..=KEY_BYTES_MAX).contains(&key.len())
}

fn is_within_limits(selection: &KeySelection) -> bool {
    selection.prefix.len() <= KEY_BYTES_MAX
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
