//! Garbage collection: deleting expired and flushed keys, expired hash fields, and orphaned pages.
//!
//! Deleting, overwriting or trimming a long collection writes one small record and orphans its
//! pages. Expiry writes nothing at all. The first able replica of a partition, its
//! *collector*, replaces both kinds of garbage with tombstones. The store then frees the values,
//! and drops the tombstones once their epoch is verified. Expired fields are removed from their
//! hash in batches: the record that one round writes is the candidate for the next.
//!
//! The collector learns of [`Candidate`]s from the merges of its own store, and keeps them in a
//! bounded [`index`]. What it does not have there, after a restart, a failover, an overflow or a
//! failed round, it reads from the store's index of deadlines, with its [`cursors`]. [`scans`] find
//! flushed keys and orphaned trees if the store's totals show any. So the cost follows the amount
//! of garbage, not the amount of data. Only a partition without totals is scanned as a whole.
//!
//! **Invariants**
//!
//! 1. Only Paxos rounds and sequencers delete, and each checks under its own ballot that its target
//!    is garbage. A candidate that is stale or wrong costs a round and nothing else.
//! 2. A key or field is deleted only if it has expired on the slowest known clock of the cluster.
//!    A Paxos round also requires that all replicas hold its record (`paxos/evaluate/expiry.rs`).
//! 3. A page is deleted only if its tree's owner does not name the tree
//!    ([`Sweep`](mds_commands::Sweep)), or if it is on an [`OrphanList`].
//! 4. No candidate is lost: it is in the index, in a deletion, ahead of a cursor, or its partition
//!    will be scanned. The end of a scan rewinds the cursor.
//! 5. The deletions in flight are bounded in number, keys and bytes, and nothing else limits their
//!    rate: when one ends, the next one begins in the same turn. If that is too slow, clients are
//!    slowed down ([`backpressure`]).

mod backpressure;
mod cursors;
mod index;
mod scans;
mod uncollected;

use std::collections::BTreeMap;

use bytes::Bytes;
use mds_commands::{Expiry, OrphanList, Reply};
use mds_exec::Maintenance;
use mds_storage::store::{Dead, Ledger, PartitionState};
use mds_types::PartitionId;
use mds_types::database::{client_key, database_of, prefix};

use super::{Context, Job};
use crate::loading::{holds_load, is_loading};
use crate::paxos::{Caller, Completion, is_evictable};
use crate::store_io::{
    Candidate, Cost, GarbageAnswer, GarbageQuery, ReadAnswer, ReadQuery, ReplyTo, Ticket,
};

use backpressure::Controller;
pub(super) use backpressure::{DelayedReplies, Flow};
use cursors::Cursors;
use index::{ExpiryIndex, PageQueue};
use scans::Scans;

const NS_PER_MS: u64 = 1_000_000;

/// No deletion begins while those of its kind have this many keys or bytes in flight. Replicas have
/// room for 16,384 promises, which they share among clients and several collectors.
const IN_FLIGHT_MAX: Load = Load {
    keys: 1_024,
    bytes: 4 * 1024 * 1024,
};

/// Expired keys that are taken at a time, at most, unless it is one key. The more there are, the
/// more of them share a round, so deletion gets cheaper when it falls behind.
const EXPIRED_BATCH_MAX: Load = IN_FLIGHT_MAX;

/// Expired keys of one round, at most.
const ROUND_KEYS_MAX: usize = 256;

/// Expired keys become due together, this many times in `GcConfig::delay_ms`.
const BATCHES_PER_DELAY: u64 = 4;

/// Garbage is overdue when it has been due for this many times `GcConfig::delay_ms`.
const OVERDUE_DELAYS: u64 = 2;

/// What a deletion counts for while its pages are being read, and one of fields in pages.
const READING: Load = Load {
    keys: 64,
    bytes: 256 * 1024,
};

/// Batches that one turn begins, at most, so that requests get in between.
const BATCHES_PER_TURN: usize = 16;

/// The least time that a round is given.
const ROUND_TIMEOUT_MS_MIN: u32 = 5_000;

/// The ids under which scans and cursors ask the store. Deletions have those in between.
const SCAN_ID: u64 = 0;
const CURSOR_ID: u64 = u64::MAX;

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

/// One round, and for orphaned pages the read before it.
#[derive(Debug)]
struct Deletion {
    partition: PartitionId,
    load: Load,
    kind: Kind,
    /// Where its tree continues, if it has more pages.
    next: Option<Bytes>,
}

/// The state of garbage collection on this node.
#[derive(Debug, Default)]
pub(crate) struct Collector {
    expiring: ExpiryIndex,
    orphans: PageQueue,
    scans: Scans,
    /// `None` until a scan has shown that the store has an index of deadlines.
    cursors: Option<Cursors>,
    uncollected: Vec<Dead>,
    deletions: BTreeMap<u64, Deletion>,
    last_id: u64,
    /// The sum over the deletions of each [`Kind`].
    in_flight: [Load; 2],
    can_continue: bool,
    pub(crate) backpressure: Controller,
}

/// Whether this node collects a partition: it is the first able replica, and reaches a
/// majority. A partition that is being loaded has no collector.
fn is_collector_of(cx: &Context<'_>, partition: PartitionId) -> bool {
    if holds_load(cx.view, partition, cx.rings.partition_count()) {
        return false;
    }
    let replicas = cx.replicas(partition);
    let usable = replicas.nodes().iter().filter(|node| cx.is_usable(**node));
    cx.first_replica(partition) == Some(cx.view.me) && 2 * usable.count() > replicas.nodes().len()
}

fn reaches_all_replicas(cx: &Context<'_>, partition: PartitionId) -> bool {
    let replicas = cx.rings.write_replicas(partition);
    replicas.nodes().iter().all(|node| cx.is_usable(*node))
}

/// Expired keys with the same value here may share a round.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Group {
    /// Those of a partition.
    Shared {
        partition: PartitionId,
        database: Option<u8>,
    },
    Alone(Bytes),
}

/// A round on several keys leaves a write intent. That would reject `local` writes of all these
/// keys, and if the round is interrupted, a command on one of them would rewrite the others with
/// only a majority. So keys share a round only where no write can be missed.
fn group_of(cx: &Context<'_>, key: &Bytes, cost: Cost) -> Group {
    let partition = cx.partition_of(key);
    let has_one_replica = || cx.rings.write_replicas(partition).nodes().len() == 1;
    // A round can add pages only to the slot of its first key, so a long hash has its own.
    if cost.has_pages || !(is_evictable(key) || has_one_replica()) {
        return Group::Alone(key.clone());
    }
    let database = database_of(key);
    Group::Shared {
        partition,
        database,
    }
}

fn ask_store(cx: &mut Context<'_>, id: u64, query: GarbageQuery) {
    let ticket = Ticket {
        reply_to: ReplyTo::Me,
        id,
        bytes: 0,
    };
    cx.store.ask(ticket, ReadQuery::Garbage(query));
}

impl Collector {
    /// Whether more work may be possible at once, without waiting for a tick.
    pub(crate) fn can_continue(&self) -> bool {
        self.can_continue
    }

    fn begin(&mut self, deletion: Deletion) -> u64 {
        self.in_flight[deletion.kind as usize].keys += deletion.load.keys;
        self.in_flight[deletion.kind as usize].bytes += deletion.load.bytes;
        self.last_id += 1;
        self.deletions.insert(self.last_id, deletion);
        self.last_id
    }

    fn end(&mut self, id: u64) -> Option<Deletion> {
        let deletion = self.deletions.remove(&id)?;
        self.in_flight[deletion.kind as usize].keys -= deletion.load.keys;
        self.in_flight[deletion.kind as usize].bytes -= deletion.load.bytes;
        self.can_continue = true;
        Some(deletion)
    }

    /// Takes what merges or a scan have found.
    pub(crate) fn note_candidates(&mut self, cx: &Context<'_>, candidates: Vec<Candidate>) {
        let config = *cx.gc;
        let is_mine = |key: &[u8]| is_collector_of(cx, cx.partition_of(key));
        for candidate in candidates {
            match candidate {
                Candidate::Replaced { key, at_ms } => self.expiring.remove(at_ms, &key),
                Candidate::Created { key, is_page } => {
                    let kind = if is_page {
                        Kind::Orphans
                    } else {
                        Kind::Expired
                    };
                    self.backpressure.flows[kind as usize].created += i64::from(is_mine(&key));
                }
                Candidate::Expiring { key, at_ms, cost } => self.expire_at(cx, &key, at_ms, cost),
                // It is due at once. The sequencer deletes a flushed key when a command names it.
                Candidate::Flushed { key, bytes } => {
                    let at_ms = cx.now.wall_ms().saturating_sub(config.delay_ms);
                    let has_pages = false;
                    self.expire_at(cx, &key, at_ms, Cost { bytes, has_pages });
                }
                Candidate::Orphans(page) => {
                    let due_ns = cx.now.mono_ns + config.delay_ms * NS_PER_MS;
                    if !is_mine(&page) || !self.orphans.push(due_ns, &page, config.index_bytes_max)
                    {
                        self.scans.missed(cx.partition_of(&page), due_ns);
                    }
                }
            }
        }
    }

    fn expire_at(&mut self, cx: &Context<'_>, key: &Bytes, at_ms: u64, cost: Cost) {
        if !is_collector_of(cx, cx.partition_of(key)) {
            return self.leave_to_store(cx, key, at_ms);
        }
        self.expiring.insert(at_ms, key, cost);
        while let Some((at_ms, key)) = self.expiring.pop_excess(cx.gc.index_bytes_max) {
            self.leave_to_store(cx, &key, at_ms);
        }
    }

    /// A database is flushed, so a scan has to find its keys.
    pub(crate) fn note_flush(&mut self, cx: &Context<'_>, database: u8) {
        let partition = cx.partition_of(prefix(database));
        self.scans.missed(partition, cx.now.mono_ns);
    }

    /// A key that expires at `at_ms` is not in the index.
    fn leave_to_store(&mut self, cx: &Context<'_>, key: &[u8], at_ms: u64) {
        if let Some(cursors) = &mut self.cursors {
            cursors.missed(cx.partition_of(key), at_ms, key);
            // A key that is due already may be a flushed one, which only a scan finds.
            if at_ms > cx.now.wall_ms() {
                return;
            }
        }
        let left_ms = at_ms.saturating_sub(cx.now.wall_ms());
        let due_ns = left_ms
            .saturating_mul(NS_PER_MS)
            .saturating_add(cx.now.mono_ns);
        self.scans.missed(cx.partition_of(key), due_ns);
    }

    /// A copy ingests records without naming candidates, so its end is followed by a scan.
    pub(crate) fn on_ledger(&mut self, before: &Ledger, ledger: &Ledger, now_ns: u64) {
        for (partition, entry) in before.partitions() {
            if matches!(entry.state, PartitionState::Streaming { .. })
                && ledger.partition(partition).state == PartitionState::Held
            {
                self.scans.missed(partition, now_ns);
            }
        }
    }

    /// Garbage of a partition could not be deleted, and has to be found again.
    pub(crate) fn retry(&mut self, cx: &Context<'_>, partition: PartitionId) {
        self.scans.failed(partition, cx.now.mono_ns, cx.gc);
        if let Some(cursors) = &mut self.cursors {
            cursors.rewind(partition, cx.now.mono_ns + cx.gc.retry_ms * NS_PER_MS);
        }
    }

    /// Begins the work that is due, as far as the limits allow.
    pub(crate) fn collect(&mut self, cx: &mut Context<'_>) {
        self.can_continue = false;
        let may_delete = cx.is_serving && !cx.is_draining;
        let Some(slowest_ms) = cx.time.slowest_ms(cx.now).filter(|_| may_delete) else {
            return;
        };
        let delay_ms = cx.gc.delay_ms;
        let by_ms = slowest_ms.saturating_sub(delay_ms);
        let by_ms = by_ms - by_ms % (delay_ms / BATCHES_PER_DELAY).max(1);
        self.delete_uncollected(cx, by_ms);
        let found_overdue = self.overdue(cx, by_ms);
        let mut begin_batch = || {
            let has_expired = self.delete_expired(cx, by_ms);
            self.delete_orphans(cx) || has_expired
        };
        self.can_continue = (0..BATCHES_PER_TURN).all(|_| begin_batch());
        // Garbage is also overdue after an outage, when nothing could be deleted. Clients are the
        // cause only if some of it has to wait for other deletions, or if the index is filling up.
        let left_overdue = self.overdue(cx, by_ms);
        let memory = [self.expiring.memory(), self.orphans.memory()];
        for kind in [Kind::Expired, Kind::Orphans].map(|kind| kind as usize) {
            let is_crowded = memory[kind] > cx.gc.index_bytes_max / 2;
            self.backpressure.flows[kind].is_overdue |=
                left_overdue[kind] || found_overdue[kind] && is_crowded;
        }
        if !self.can_continue {
            self.scan(cx, by_ms);
        }
    }

    /// For each [`Kind`], whether the index has garbage that is overdue.
    fn overdue(&self, cx: &Context<'_>, by_ms: u64) -> [bool; 2] {
        let overdue_ms = OVERDUE_DELAYS * cx.gc.delay_ms;
        let by_ns = cx.now.mono_ns.saturating_sub(overdue_ms * NS_PER_MS);
        let key = self.expiring.first(by_ms.saturating_sub(overdue_ms));
        [key.is_some(), self.orphans.has_due(by_ns)]
    }

    /// How many more deletions may begin.
    fn room(&self, cx: &Context<'_>, kind: Kind) -> usize {
        let Load { keys, bytes } = self.in_flight[kind as usize];
        if keys >= IN_FLIGHT_MAX.keys || bytes >= IN_FLIGHT_MAX.bytes {
            return 0;
        }
        // The other half is for clients.
        let operations = (cx.config.pending_max / 2).saturating_sub(cx.operations + cx.jobs.len());
        operations.min(cx.gc.rounds_max.saturating_sub(self.deletions.len()))
    }

    /// Takes a batch of expired keys out of the index, and begins their rounds. False if it took
    /// none.
    fn delete_expired(&mut self, cx: &mut Context<'_>, by_ms: u64) -> bool {
        let mut room = self.room(cx, Kind::Expired);
        let mut groups: BTreeMap<_, Vec<(Bytes, usize)>> = BTreeMap::new();
        let mut taken = Load::default();
        while let Some((at_ms, key, cost)) = self.expiring.first(by_ms) {
            let group = group_of(cx, &key, cost);
            let bytes = cost.bytes + usize::from(cost.has_pages) * READING.bytes;
            let in_group = groups.get(&group).map_or(0, Vec::len);
            let is_new_round = in_group.is_multiple_of(ROUND_KEYS_MAX);
            let is_full = taken.keys == EXPIRED_BATCH_MAX.keys
                || taken.keys > 0 && taken.bytes + bytes > EXPIRED_BATCH_MAX.bytes;
            if is_full || is_new_round && room == 0 {
                break;
            }
            self.expiring.remove(at_ms, &key);
            taken.keys += 1;
            taken.bytes += bytes;
            // A round may give a value a new version. Without Paxos, the scrub drops the key.
            if !cx.config.has_paxos && database_of(&key).is_none() {
                continue;
            }
            let partition = cx.partition_of(&key);
            let is_closed = is_loading(cx.view, &key) && !mds_types::planted!(SweepWhileLoading);
            if is_closed || !is_collector_of(cx, partition) {
                self.scans.missed(partition, cx.now.mono_ns);
            } else if !reaches_all_replicas(cx, partition) && !is_evictable(&key) {
                self.scans.await_replicas(partition);
            } else {
                room -= usize::from(is_new_round);
                groups.entry(group).or_default().push((key, bytes));
            }
        }
        for round in groups.values().flat_map(|keys| keys.chunks(ROUND_KEYS_MAX)) {
            let keys = round.iter().map(|(key, _)| key.clone()).collect();
            let bytes = round.iter().map(|(_, bytes)| bytes).sum();
            self.expire(cx, keys, bytes, by_ms);
        }
        taken.keys > 0
    }

    /// Begins a round on expired keys whose records have so many bytes.
    fn expire(&mut self, cx: &mut Context<'_>, mut keys: Vec<Bytes>, bytes: usize, by_ms: u64) {
        keys.sort_unstable();
        keys.dedup();
        let expiry = Expiry {
            keys: keys.iter().map(client_key).collect(),
            by_ms,
        };
        let load = Load {
            keys: keys.len(),
            bytes,
        };
        self.delete(cx, keys, load, None, Maintenance::Expiry(expiry));
    }

    /// Begins with the next tree or list of pages that is due. False if there is none, or no room.
    fn delete_orphans(&mut self, cx: &mut Context<'_>) -> bool {
        if self.room(cx, Kind::Orphans) == 0 {
            return false;
        }
        let Some(page) = self.orphans.pop_due(cx.now.mono_ns) else {
            return false;
        };
        let partition = cx.partition_of(&page);
        if !is_collector_of(cx, partition) {
            self.scans.missed(partition, cx.now.mono_ns);
        } else if let Some(list) = OrphanList::of_page(&client_key(&page)) {
            let load = Load {
                keys: OrphanList::PAGES_MAX,
                bytes: OrphanList::BYTES_MAX,
            };
            let command = Maintenance::OrphanList(list);
            self.delete(cx, vec![page], load, None, command);
        } else {
            let id = self.begin(Deletion {
                partition,
                load: READING,
                kind: Kind::Orphans,
                next: None,
            });
            ask_store(cx, id, GarbageQuery::Orphans { after: page });
        }
        true
    }

    fn scan(&mut self, cx: &mut Context<'_>, by_ms: u64) {
        let config = *cx.gc;
        // What a scan found now would only overflow the index.
        if self.expiring.first(by_ms).is_some()
            || self.orphans.memory() > config.index_bytes_max / 2
        {
            return;
        }
        // The keys in memory get a head start, or a cursor would have them deleted a second time.
        self.read_deadlines(cx, by_ms.saturating_sub(config.delay_ms / 2));
        let step = self.scans.begin_step(
            cx.now.mono_ns,
            &config,
            cx.rings.partition_count(),
            |partition| is_collector_of(cx, partition),
            |partition| reaches_all_replicas(cx, partition),
        );
        if let Some((partition, after)) = step {
            let query = GarbageQuery::Scan {
                partition,
                after,
                checks_all_trees: self.scans.checks_all_trees(partition),
            };
            ask_store(cx, SCAN_ID, query);
        }
    }

    fn read_deadlines(&mut self, cx: &mut Context<'_>, until_ms: u64) {
        let read = self.cursors.as_mut().and_then(|cursors| {
            let is_mine = |partition| is_collector_of(cx, partition);
            cursors.begin_read(
                cx.now.mono_ns,
                until_ms,
                cx.rings.partition_count(),
                is_mine,
            )
        });
        if let Some((partition, from)) = read {
            let query = GarbageQuery::Due {
                partition,
                from,
                until_ms,
            };
            ask_store(cx, CURSOR_ID, query);
        }
    }

    fn on_deadlines(&mut self, cx: &Context<'_>, answer: Option<ReadAnswer>) {
        let cursors = self.cursors.get_or_insert_default();
        let Some(partition) = cursors.end_read() else {
            return;
        };
        self.can_continue = true;
        match answer {
            Some(ReadAnswer::Garbage(GarbageAnswer::Due { candidates, next })) => {
                if let Some(next) = next {
                    cursors.missed(partition, next.at_ms, &next.key);
                }
                self.note_candidates(cx, candidates);
            }
            Some(ReadAnswer::Garbage(GarbageAnswer::Unindexed)) => {
                self.scans.missed(partition, cx.now.mono_ns);
            }
            _ => self.retry(cx, partition),
        }
    }

    /// The store has answered a [`GarbageQuery`]; `None` means that the read failed.
    pub(crate) fn on_read(&mut self, cx: &mut Context<'_>, id: u64, answer: Option<ReadAnswer>) {
        if id == CURSOR_ID {
            return self.on_deadlines(cx, answer);
        }
        let (config, now_ns) = (*cx.gc, cx.now.mono_ns);
        match (self.end(id), answer) {
            (
                None,
                Some(ReadAnswer::Garbage(GarbageAnswer::Scanned {
                    candidates,
                    next,
                    records,
                    bytes,
                    is_indexed,
                })),
            ) => {
                if is_indexed {
                    let cursors = self.cursors.get_or_insert_default();
                    if let Some(partition) = self.scans.partition().filter(|_| next.is_none()) {
                        cursors.rewind(partition, now_ns);
                    }
                }
                cx.stats.gc_scanned_records += records as u64;
                self.note_candidates(cx, candidates);
                self.scans.end_step(now_ns, &config, (records, bytes), next);
                self.can_continue = true;
            }
            (None, Some(ReadAnswer::Garbage(GarbageAnswer::Replaying))) => {
                self.cursors.get_or_insert_default();
                self.scans.fail_step(now_ns, &config);
            }
            (None, _) => self.scans.fail_step(now_ns, &config),
            (Some(_), Some(ReadAnswer::Garbage(GarbageAnswer::Orphans(orphans)))) => {
                let Some(orphans) = orphans else { return };
                let (keys, bytes) = (orphans.keys.len(), orphans.bytes);
                let Some(sweep) = crate::store_io::garbage::sweep_of(orphans.owner, orphans.pages)
                else {
                    return;
                };
                let command = Maintenance::Sweep(sweep);
                self.delete(
                    cx,
                    orphans.keys,
                    Load { keys, bytes },
                    orphans.next,
                    command,
                );
            }
            (Some(deletion), _) => self.retry(cx, deletion.partition),
        }
    }

    fn delete(
        &mut self,
        cx: &mut Context<'_>,
        keys: Vec<Bytes>,
        load: Load,
        next: Option<Bytes>,
        command: Maintenance,
    ) {
        let id = self.begin(Deletion {
            partition: cx.partition_of(&keys[0]),
            load,
            kind: match command {
                Maintenance::Expiry(_) => Kind::Expired,
                _ => Kind::Orphans,
            },
            next,
        });
        let timeout_ms = cx.config.request_timeout_ms.max(ROUND_TIMEOUT_MS_MIN);
        cx.jobs.push(Job::Run {
            caller: Caller::Gc(id),
            keys,
            command: Box::new(command),
            deadline_ns: cx.now.mono_ns + u64::from(timeout_ms) * NS_PER_MS,
        });
    }

    /// The round of a deletion has ended, with the numbers of what it deleted unless it failed.
    pub(crate) fn on_reply(&mut self, cx: &mut Context<'_>, id: u64, result: Completion) {
        let Some(deletion) = self.end(id) else { return };
        let (count, fields) = match result.as_ref().map(|(reply, _)| reply) {
            Ok(Reply::Integer(pages)) => (*pages, 0),
            Ok(Reply::Array(counts)) => match counts[..] {
                [Reply::Integer(keys), Reply::Integer(fields)] => (keys, fields),
                _ => (0, 0),
            },
            _ => return self.retry(cx, deletion.partition),
        };
        cx.stats.gc_expired_fields += fields.unsigned_abs();
        if count + fields > 0 {
            self.scans.succeeded(deletion.partition);
        }
        self.backpressure.flows[deletion.kind as usize].deleted += count + fields;
        match deletion.kind {
            Kind::Expired => cx.stats.gc_expired_keys += count.unsigned_abs(),
            Kind::Orphans => cx.stats.gc_pages += count.unsigned_abs(),
        }
        if let Some(after) = deletion.next {
            self.orphans.resume(after);
        }
    }
}
