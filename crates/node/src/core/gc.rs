//! Garbage collection: deleting expired keys and the orphaned pages of long collections.
//!
//! Deleting, overwriting or trimming a long collection writes one small record and orphans its
//! pages. Expiry writes nothing at all. The first reachable replica of a partition, its
//! *collector*, replaces both kinds of garbage with tombstones. The store then frees the values,
//! and drops the tombstones once their epoch is verified.
//!
//! The collector learns of [`Candidate`]s from the merges of its own store, and keeps them in a
//! bounded [`index`]. What it does not have there, after a restart, a failover, an overflow or a
//! failed vote, it finds by [`scans`]. The steady-state cost therefore follows the amount of
//! garbage, not the amount of data.
//!
//! **Invariants**
//!
//! 1. Only votes delete, and each checks under its own ballot that its target is garbage. A
//!    candidate that is stale or wrong costs a vote and nothing else.
//! 2. A key is deleted only if it has expired on the slowest known clock of the cluster, and all
//!    of its replicas hold the expired record (see `paxos/evaluate/expiry.rs`).
//! 3. A page is deleted only if its tree's owner does not name the tree
//!    ([`Sweep`](mds_commands::Sweep)), or if it is listed as [`Litter`].
//! 4. No candidate is lost: it is in the index, in a job, or a scan of its partition is scheduled.
//! 5. The jobs in flight are bounded in number, keys and bytes, and nothing else limits their rate:
//!    when one ends, the next one begins in the same turn. If that is too slow, clients are slowed
//!    down ([`backpressure`]).

mod backpressure;
mod index;
mod scans;

use std::collections::BTreeMap;

use bytes::Bytes;
use mds_commands::database::{client_key, database_of};
use mds_commands::{Expiry, Flags, Litter, Reply};
use mds_exec::Maintenance;
use mds_types::slot::slot_of;
use mds_types::{FeatureLevel, PartitionId, Version};

use super::Core;
use super::paxos::{Caller, is_evictable};
use crate::api::{Now, Op, Tag};
use crate::store_io::{
    Candidate, GarbageAnswer, GarbageQuery, Orphans, ReadAnswer, ReadQuery, ReplyTo, Ticket,
};
use backpressure::Controller;
pub(super) use backpressure::DelayedReplies;
use index::{ExpiryIndex, PageQueue};
use scans::Scans;

const NS_PER_MS: u64 = 1_000_000;

/// No job begins while those of its kind have this many keys or bytes in flight. Replicas have room
/// for 16,384 promises, which they share among clients and several collectors.
const IN_FLIGHT_MAX: Load = Load {
    keys: 1_024,
    bytes: 4 * 1024 * 1024,
};

/// Expired keys that are taken at a time, at most, unless it is one key. The more there are, the
/// more of them share a vote, so deletion gets cheaper when it falls behind.
const EXPIRED_BATCH_MAX: Load = IN_FLIGHT_MAX;

/// Expired keys of one vote, at most.
const VOTE_KEYS_MAX: usize = 256;

/// Expired keys become due together, this many times in [`GcConfig::delay_ms`](super::GcConfig).
const BATCHES_PER_DELAY: u64 = 4;

/// What a job counts for while its pages are being read.
const READING: Load = Load {
    keys: 64,
    bytes: 256 * 1024,
};

/// Batches that one turn begins, at most, so that requests get in between.
const BATCHES_PER_TURN: usize = 16;

/// Garbage is overdue when it has waited this many times [`GcConfig::delay_ms`](super::GcConfig)
/// beyond that delay.
const OVERDUE_DELAYS: u64 = 2;

/// The least time that a vote is given.
const VOTE_TIMEOUT_NS_MIN: u64 = 5_000_000_000;

/// The number under which scans ask the store. Jobs have greater ones.
const SCAN_ID: u64 = 0;

#[derive(Clone, Copy, Debug, Default)]
struct Load {
    keys: usize,
    bytes: usize,
}

/// Each kind has its own limits, so that neither starves the other.
#[derive(Clone, Copy, Debug)]
enum Kind {
    Expired,
    Orphans,
}

/// One vote, and for orphaned pages the read before it.
#[derive(Debug)]
struct Job {
    partition: PartitionId,
    load: Load,
    kind: Kind,
    /// Where its tree continues, if it has more pages.
    next: Option<Bytes>,
}

/// The state of garbage collection on this node.
#[derive(Debug, Default)]
pub(super) struct Collector {
    expiring: ExpiryIndex,
    orphans: PageQueue,
    scans: Scans,
    jobs: BTreeMap<u64, Job>,
    last_id: u64,
    /// The sum over the jobs of each [`Kind`].
    in_flight: [Load; 2],
    can_continue: bool,
    controller: Controller,
}

impl Collector {
    /// Whether more work may be possible at once, without waiting for a tick.
    pub(super) fn can_continue(&self) -> bool {
        self.can_continue
    }

    fn begin(&mut self, job: Job) -> u64 {
        self.in_flight[job.kind as usize].keys += job.load.keys;
        self.in_flight[job.kind as usize].bytes += job.load.bytes;
        self.last_id += 1;
        self.jobs.insert(self.last_id, job);
        self.last_id
    }

    fn end(&mut self, id: u64) -> Option<Job> {
        let job = self.jobs.remove(&id)?;
        self.in_flight[job.kind as usize].keys -= job.load.keys;
        self.in_flight[job.kind as usize].bytes -= job.load.bytes;
        self.can_continue = true;
        Some(job)
    }
}

impl Core {
    /// Whether this node collects a partition: it is the first reachable replica, and reaches a
    /// majority. Votes on the partition's keys are held here anyway.
    fn is_collector_of(&self, partition: PartitionId) -> bool {
        let replicas = self.rings.replicas(partition, self.rings.stage().reads());
        let mut usable = replicas
            .nodes()
            .iter()
            .filter(|node| self.is_usable(**node));
        usable.next() == Some(&self.view.me) && 2 * (1 + usable.count()) > replicas.nodes().len()
    }

    /// Has the reply to a request delayed if it may create garbage for a collector that is behind.
    pub(super) fn apply_backpressure(&mut self, op: &Op, tag: Tag) {
        let key = match op {
            Op::Put {
                key,
                expires_at_ms: Some(_),
                ..
            } => Some(key),
            Op::Update { keys, program } => {
                let spec = program.spec();
                keys.first()
                    .filter(|_| spec.is_none_or(|spec| spec.has(Flags::WRITE)))
            }
            _ => None,
        };
        let Some(key) = key else { return };
        let replicas = self
            .rings
            .replicas(self.partition_of(key), self.rings.stage().reads());
        if let Some(collector) = replicas.nodes().iter().find(|node| self.is_usable(**node)) {
            self.delayed.mark(tag, *collector);
        }
    }

    fn reaches_all_replicas(&self, partition: PartitionId) -> bool {
        let replicas = self.rings.write_replicas(partition);
        replicas.nodes().iter().all(|node| self.is_usable(*node))
    }

    /// Takes what merges or a scan have found.
    pub(super) fn note_candidates(&mut self, now: Now, candidates: Vec<Candidate>) {
        let config = self.config.gc;
        for candidate in candidates {
            match candidate {
                Candidate::Replaced { key, at_ms } => self.gc.expiring.remove(at_ms, &key),
                Candidate::Created { key, is_page } => {
                    let kind = if is_page {
                        Kind::Orphans
                    } else {
                        Kind::Expired
                    };
                    let is_mine = self.is_collector_of(self.partition_of(&key));
                    self.gc.controller.flows[kind as usize].created += i64::from(is_mine);
                }
                Candidate::Expiring { key, at_ms, bytes } => {
                    if !self.is_collector_of(self.partition_of(&key)) {
                        self.leave_to_scan(now, &key, at_ms);
                        continue;
                    }
                    self.gc.expiring.insert(at_ms, &key, bytes);
                    while let Some((at_ms, key)) =
                        self.gc.expiring.pop_excess(config.index_bytes_max)
                    {
                        self.leave_to_scan(now, &key, at_ms);
                    }
                }
                Candidate::Orphans(page) => {
                    let due_ns = now.mono_ns + config.delay_ms * NS_PER_MS;
                    let partition = self.partition_of(&page);
                    if !self.is_collector_of(partition)
                        || !self.gc.orphans.push(due_ns, &page, config.index_bytes_max)
                    {
                        self.gc.scans.missed(partition, due_ns);
                    }
                }
            }
        }
    }

    /// A key that expires at `at_ms` is not in the index.
    fn leave_to_scan(&mut self, now: Now, key: &[u8], at_ms: u64) {
        let left_ns = at_ms
            .saturating_sub(now.wall_ms())
            .saturating_mul(NS_PER_MS);
        let partition = self.partition_of(key);
        let due_ns = now.mono_ns.saturating_add(left_ns);
        self.gc.scans.missed(partition, due_ns);
    }

    /// Garbage of a partition could not be deleted: a later scan finds it again.
    pub(super) fn retry_collection(&mut self, now: Now, partition: PartitionId) {
        self.gc
            .scans
            .failed(partition, now.mono_ns, &self.config.gc);
    }

    /// Begins the work that is due, as far as the limits allow.
    pub(super) fn collect_garbage(&mut self, now: Now) {
        self.gc.can_continue = false;
        if let Some(delay_us) = self.gc.controller.adjust(now.mono_ns) {
            self.delayed.set_delay(self.view.me, delay_us);
            self.send_pongs(now);
        }
        let may_vote = self.view.level >= FeatureLevel::VOTES && !self.is_draining;
        let slowest_ms = self.time.slowest_ms(now);
        let Some(slowest_ms) = slowest_ms.filter(|_| may_vote && self.is_replica_serving()) else {
            return;
        };
        let delay_ms = self.config.gc.delay_ms;
        let by_ms = slowest_ms.saturating_sub(delay_ms);
        let by_ms = by_ms - by_ms % (delay_ms / BATCHES_PER_DELAY).max(1);
        let overdue_ms = OVERDUE_DELAYS * delay_ms;
        let [keys, pages] = &mut self.gc.controller.flows;
        keys.is_overdue |= self
            .gc
            .expiring
            .first(by_ms.saturating_sub(overdue_ms))
            .is_some();
        pages.is_overdue |= self
            .gc
            .orphans
            .has_due(now.mono_ns.saturating_sub(overdue_ms * NS_PER_MS));
        for _ in 0..BATCHES_PER_TURN {
            let has_expired = self.delete_expired(now, by_ms);
            if !self.delete_orphans(now) && !has_expired {
                return self.scan_for_garbage(now, by_ms);
            }
        }
        self.gc.can_continue = true;
    }

    /// How many more jobs may begin.
    fn room_for_jobs(&self, kind: Kind) -> usize {
        let Load { keys, bytes } = self.gc.in_flight[kind as usize];
        if keys >= IN_FLIGHT_MAX.keys || bytes >= IN_FLIGHT_MAX.bytes {
            return 0;
        }
        // The other half is for clients.
        let pending = (self.config.pending_max / 2).saturating_sub(self.operations());
        pending.min(self.config.gc.votes_max.saturating_sub(self.gc.jobs.len()))
    }

    /// Expired keys with the same value here may share a vote.
    fn group_of(&self, key: &[u8]) -> (u16, Option<u8>) {
        match self.view.level >= FeatureLevel::EXPIRY_ACROSS_SLOTS {
            true => (self.partition_of(key).0, database_of(key)),
            false => (slot_of(key), database_of(key)),
        }
    }

    /// Takes a batch of expired keys out of the index, and begins their votes. False if it took
    /// none.
    fn delete_expired(&mut self, now: Now, by_ms: u64) -> bool {
        let mut room = self.room_for_jobs(Kind::Expired);
        let mut groups: BTreeMap<_, Vec<(Bytes, usize)>> = BTreeMap::new();
        let mut taken = Load::default();
        while let Some((at_ms, key, bytes)) = self.gc.expiring.first(by_ms) {
            let group = self.group_of(&key);
            let is_new_vote = groups
                .get(&group)
                .map_or(0, Vec::len)
                .is_multiple_of(VOTE_KEYS_MAX);
            let is_full = taken.keys == EXPIRED_BATCH_MAX.keys
                || taken.keys > 0 && taken.bytes + bytes > EXPIRED_BATCH_MAX.bytes;
            if is_full || is_new_vote && room == 0 {
                break;
            }
            self.gc.expiring.remove(at_ms, &key);
            taken.keys += 1;
            taken.bytes += bytes;
            let partition = self.partition_of(&key);
            if !self.is_collector_of(partition) {
                self.gc.scans.missed(partition, now.mono_ns);
            } else if !self.reaches_all_replicas(partition) && !is_evictable(&self.view, &key) {
                self.gc.scans.await_replicas(partition);
            } else {
                room -= usize::from(is_new_vote);
                groups.entry(group).or_default().push((key, bytes));
            }
        }
        for vote in groups.values().flat_map(|keys| keys.chunks(VOTE_KEYS_MAX)) {
            let mut keys: Vec<Bytes> = vote.iter().map(|(key, _)| key.clone()).collect();
            keys.sort_unstable();
            keys.dedup();
            let expiry = Expiry {
                keys: keys.iter().map(client_key).collect(),
                by_ms,
            };
            let load = Load {
                keys: keys.len(),
                bytes: vote.iter().map(|(_, bytes)| bytes).sum(),
            };
            self.vote_to_delete(now, keys, load, None, Maintenance::Expiry(expiry));
        }
        taken.keys > 0
    }

    /// Begins with the next tree or list of litter that is due. False if there is none, or no room.
    fn delete_orphans(&mut self, now: Now) -> bool {
        if self.room_for_jobs(Kind::Orphans) == 0 {
            return false;
        }
        let Some(page) = self.gc.orphans.pop_due(now.mono_ns) else {
            return false;
        };
        let partition = self.partition_of(&page);
        if !self.is_collector_of(partition) {
            self.gc.scans.missed(partition, now.mono_ns);
        } else if let Some(litter) = Litter::of_page(&client_key(&page)) {
            let load = Load {
                keys: Litter::PAGES_MAX,
                bytes: Litter::BYTES_MAX,
            };
            self.vote_to_delete(now, vec![page], load, None, Maintenance::Litter(litter));
        } else {
            self.read_orphans(partition, page);
        }
        true
    }

    fn read_orphans(&mut self, partition: PartitionId, after: Bytes) {
        let id = self.gc.begin(Job {
            partition,
            load: READING,
            kind: Kind::Orphans,
            next: None,
        });
        self.ask_for_garbage(id, GarbageQuery::Orphans { after });
    }

    fn scan_for_garbage(&mut self, now: Now, by_ms: u64) {
        let config = self.config.gc;
        // What a scan found now would only overflow the index.
        if self.gc.expiring.first(by_ms).is_some()
            || self.gc.orphans.memory() > config.index_bytes_max / 2
        {
            return;
        }
        let mut scans = std::mem::take(&mut self.gc.scans);
        let step = scans.begin_step(
            now.mono_ns,
            &config,
            self.rings.partition_count(),
            |partition| self.is_collector_of(partition),
            |partition| self.reaches_all_replicas(partition),
        );
        self.gc.scans = scans;
        if let Some((partition, after)) = step {
            self.ask_for_garbage(SCAN_ID, GarbageQuery::Scan { partition, after });
        }
    }

    fn ask_for_garbage(&mut self, id: u64, query: GarbageQuery) {
        let ticket = Ticket {
            reply_to: ReplyTo::Me,
            id,
            bytes: 0,
        };
        self.store.ask(ticket, ReadQuery::Garbage(query));
    }

    /// The store has answered a [`GarbageQuery`]; `None` means that the read failed.
    pub(super) fn on_garbage_read(&mut self, now: Now, id: u64, answer: Option<ReadAnswer>) {
        let config = self.config.gc;
        match (self.gc.end(id), answer) {
            (
                None,
                Some(ReadAnswer::Garbage(GarbageAnswer::Scanned {
                    candidates,
                    next,
                    records,
                    bytes,
                })),
            ) => {
                self.stats.gc_scanned_records += records as u64;
                self.note_candidates(now, candidates);
                let scans = &mut self.gc.scans;
                scans.end_step(now.mono_ns, &config, (records, bytes), next);
                self.gc.can_continue = true;
            }
            (None, _) => self.gc.scans.fail_step(now.mono_ns, &config),
            (Some(_), Some(ReadAnswer::Garbage(GarbageAnswer::Orphans(orphans)))) => {
                let Some(orphans) = orphans else { return };
                let Orphans {
                    sweep,
                    keys,
                    bytes,
                    next,
                } = *orphans;
                let load = Load {
                    keys: keys.len(),
                    bytes,
                };
                self.vote_to_delete(now, keys, load, next, Maintenance::Sweep(sweep));
            }
            (Some(job), _) => self.retry_collection(now, job.partition),
        }
    }

    fn vote_to_delete(
        &mut self,
        now: Now,
        keys: Vec<Bytes>,
        load: Load,
        next: Option<Bytes>,
        command: Maintenance,
    ) {
        let id = self.gc.begin(Job {
            partition: self.partition_of(&keys[0]),
            load,
            kind: match command {
                Maintenance::Expiry(_) => Kind::Expired,
                _ => Kind::Orphans,
            },
            next,
        });
        let deadline_ns = now.mono_ns + self.config.timeout_ns(None).max(VOTE_TIMEOUT_NS_MIN);
        self.with_proposer(now, |it, cx| {
            it.submit(cx, Caller::Gc(id), keys, command, deadline_ns)
        });
    }

    /// The vote of a job has ended: with the number of records deleted, unless it failed.
    pub(super) fn on_collected(&mut self, now: Now, id: u64, said: Option<(Reply, Version)>) {
        let Some(job) = self.gc.end(id) else { return };
        let Some((Reply::Integer(count), _)) = said else {
            return self.retry_collection(now, job.partition);
        };
        if count > 0 {
            self.gc.scans.succeeded(job.partition);
        }
        self.gc.controller.flows[job.kind as usize].deleted += count;
        match job.kind {
            Kind::Expired => self.stats.gc_expired_keys += count.unsigned_abs(),
            Kind::Orphans => self.stats.gc_pages += count.unsigned_abs(),
        }
        if let Some(after) = job.next {
            self.gc.orphans.resume(after);
        }
    }
}
