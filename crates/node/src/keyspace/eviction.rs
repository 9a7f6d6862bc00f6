//! LRU eviction in databases with a size limit (Redis' `maxmemory`).
//!
//! Every replica of such a database follows its own store with a [`cache`]: the size, and the keys
//! to evict next. Replicas also share their [`reads`]. So any of them can take over as the
//! *evictor*, which deletes keys while the database is above its limit. These are ordinary
//! deletions, so the replicas agree and epochs can be verified.
//!
//! A database with a cap (`noeviction`) has no evictor. Its sequencer refuses writes that add data
//! while its own replica is above the cap.
//!
//! **Invariants**
//!
//! 1. No key is evicted from a database without a limit. A node that was away may know a limit that
//!    has been removed, so it evicts only after it has been in contact with the leader for a while.
//! 2. A key that was written after it was chosen stays ([`Eviction`]).
//! 3. No write is refused because of a limit that evicts: the database exceeds it for a moment. If
//!    clients write faster than the evictor deletes, backpressure delays their replies.
//! 4. Memory is bounded by the node's budget. The budget affects which keys are evicted, but never
//!    how many.
//! 5. A replica evicts, and reports a size, only if it is [complete](completeness). The others know
//!    of its gap from its pongs, and the next of them takes over.
//! 6. With `volatile-lru`, no key without a TTL is evicted. Removing a TTL is a write, so 2 covers
//!    a key that loses it after it was chosen. A new policy begins with a new cache.

mod cache;
mod completeness;
mod page;
mod pool;
mod ranges;
mod reads;
mod size;

use std::collections::BTreeMap;

use bytes::Bytes;
use mds_cluster::ClusterView;
use mds_commands::{Eviction, Reply};
use mds_dynamo::net::links::Links;
use mds_dynamo::rings::RingMap;
use mds_exec::Maintenance;
use mds_storage::store::PartitionState;
use mds_types::database::{DatabaseSet, client_key, database_of, prefix};
use mds_types::{EvictionPolicy, Hlc};

use super::gc::Flow;
use super::{Context, Job};
use crate::api::Now;
use crate::loading::closed_in;
use crate::paxos::{Caller, Completion};
use crate::sequencer::EVICTION_AGE_NS_MAX;
use crate::store_io::{CacheChange, CacheSize, CacheWatch, ReadAnswer, ReadQuery, ReplyTo, Ticket};
use crate::wire::{KeysRead, Message};

use cache::Cache;
use completeness::{Freshness, has_missed_batches};
use pool::{Pool, Victim};
use reads::ReadTimes;

/// How long a node has to be in contact with the leader before it evicts.
const CONTACT_NS: u64 = 3_000_000_000;

/// [`CONTACT_NS`] for the only member, which cannot have missed a change. After a restart,
/// this is the time in which clients show it their hot keys.
const CONTACT_ALONE_NS: u64 = 1_000_000_000;

/// The pause of a replica that takes over. While links come back, several may believe that they are
/// the first, and each would evict the whole excess.
const TAKEOVER_NS: u64 = 2 * EVICTION_AGE_NS_MAX;

/// The pause after a round has failed.
const RETRY_NS: u64 = 500_000_000;

const ROUND_TIMEOUT_NS: u64 = 5_000_000_000;

/// Rounds in flight for one database, at most.
const ROUNDS_MAX: usize = 64;

/// Between two ticks, writes start a round only for an excess of this many bytes, or of this
/// fraction of the limit. A small write then costs no batch of its own.
const URGENT_BYTES: u64 = 1024 * 1024;
const URGENT_PARTS: u64 = 64;

/// The evictor reads candidates from the store when less than this fraction of the limit is free.
const FREE_PARTS: u64 = 8;

/// The evictor asks for backpressure after it has been behind for this long.
const OVERDUE_NS: u64 = 250_000_000;

/// Keys that one event takes out of a pool, at most, so that requests get in between.
const KEYS_PER_EVENT: usize = 8_192;

/// Reads that a replica shares in one tick for one database, at most.
const SHARED_READS_MAX: usize = 16 * 1024;

/// The databases with a size limit of which this node is a replica.
#[derive(Default)]
pub(crate) struct Evictor {
    databases: BTreeMap<u8, Database>,
    reads: ReadTimes,
    /// A pool that is no longer needed. It is freed in steps.
    dropped: Pool,
    /// In bytes, since the last tick.
    flow: Flow,
    ticked_ns: u64,
    paused_until_ns: u64,
    /// Of watches, reads and rounds.
    last_id: u64,
}

struct Database {
    cache: Cache,
    /// Whether this node is its evictor.
    is_mine: bool,
    /// This replica has missed batches.
    has_gap: bool,
    freshness: Freshness,
    /// When the evictor may ask for a batch again, to prove that it has no gap.
    next_request_ns: u64,
    /// The watch that the store has to return before the cache goes on reading.
    watch_id: Option<u64>,
    read_id: Option<u64>,
    rounds: BTreeMap<u64, Round>,
    /// Since when the evictor has been unable to cover the excess with rounds.
    behind_since_ns: Option<u64>,
    /// Hashes of the keys whose reads the other replicas have not been told.
    unshared_reads: Vec<u64>,
}

/// Keys that are being evicted. They do not count towards the size, so the round lasts until this
/// replica has merged their tombstones.
struct Round {
    victims: Vec<Victim>,
    /// The timestamp of the tombstones, once they are committed.
    committed: Option<Hlc>,
}

impl Evictor {
    /// The size of the databases whose limit this node enforces.
    pub(crate) fn bytes(&self) -> u64 {
        let mine = self.databases.values().filter(|it| it.is_mine);
        mine.filter_map(|it| it.cache.bytes()).sum()
    }

    /// The size of a database with a limit, if this node is a replica without a gap and has counted
    /// it.
    pub(crate) fn bytes_of(&self, database: u8) -> Option<u64> {
        let database = self.databases.get(&database)?;
        database.cache.bytes().filter(|_| !database.has_gap)
    }

    /// Whether a database has a cap, and this replica holds more. One with a gap may be mistaken.
    pub(crate) fn is_over_cap(&self, view: &ClusterView, database: u8) -> bool {
        let bytes = || self.databases.get(&database)?.cache.bytes();
        (view.size_caps.get(&database)).is_some_and(|cap| bytes() > Some(*cap))
    }

    /// The databases with a limit in which this replica has a gap.
    pub(crate) fn gaps(&self) -> DatabaseSet {
        let with_gap = self.databases.iter().filter(|(_, state)| state.has_gap);
        with_gap.map(|(number, _)| *number).collect()
    }

    /// What was written and evicted since the last call.
    pub(super) fn take_flow(&mut self) -> Flow {
        std::mem::take(&mut self.flow)
    }

    /// This node, as a replica or as the sequencer, is asked for a key.
    pub(crate) fn note_read(&mut self, now: Now, key: &[u8]) {
        if self.databases.is_empty() {
            return;
        }
        if let Some(it) = database_of(key).and_then(|number| self.databases.get_mut(&number)) {
            let hash = reads::hash_of(key);
            if self.reads.note(now, hash) && it.unshared_reads.len() < SHARED_READS_MAX {
                it.unshared_reads.push(hash);
            }
        }
    }

    /// Another replica was asked for these keys.
    pub(crate) fn on_keys_read(&mut self, now: Now, message: &KeysRead) {
        for hash in &message.hashes {
            self.reads.note(now, *hash);
        }
    }

    /// Tells the other replicas of the reads since the last call.
    pub(crate) fn share_reads(&mut self, rings: &RingMap, links: &mut Links) {
        for (number, it) in &mut self.databases {
            let hashes = std::mem::take(&mut it.unshared_reads);
            if hashes.is_empty() {
                continue;
            }
            let message = Message::KeysRead(KeysRead { hashes });
            let partition = mds_types::slot::partition_of(prefix(*number), rings.partition_count());
            // A node has no link to itself.
            for node in rings.write_replicas(partition).nodes() {
                links.tell(*node, &message);
            }
        }
    }

    pub(super) fn tick(&mut self, cx: &mut Context<'_>) {
        let (view, now_ns) = (cx.view, cx.now.mono_ns);
        // The view is newer than this node's start.
        let me = view.members.get(&view.me);
        let is_current = me.is_some_and(|me| me.boot == view.my_boot);
        let was_frozen = now_ns > self.ticked_ns + CONTACT_NS;
        let has_leader = view.raft.leader.is_some_and(|leader| cx.is_usable(leader));
        if was_frozen || !is_current || !has_leader {
            let contact_ns = if view.members.len() == 1 {
                CONTACT_ALONE_NS
            } else {
                CONTACT_NS
            };
            self.pause_and_doubt(cx, now_ns + contact_ns);
        } else if self.has_missed_ticks(now_ns) {
            self.pause_and_doubt(cx, self.paused_until_ns.max(now_ns + TAKEOVER_NS));
        }
        self.ticked_ns = now_ns;
        self.dropped.free(2 * KEYS_PER_EVENT);
        self.follow_store(cx);
        for number in self.numbers() {
            self.evict(cx, number, 0);
            self.read(cx, number);
        }
        let mut behind = self.databases.values().filter_map(|it| it.behind_since_ns);
        self.flow.is_overdue |= behind.any(|since_ns| since_ns + OVERDUE_NS <= now_ns);
    }

    /// Evicts nothing until then, and trusts the size of no database before its next batch.
    fn pause_and_doubt(&mut self, cx: &Context<'_>, until_ns: u64) {
        self.paused_until_ns = until_ns;
        for (number, database) in &mut self.databases {
            database.freshness.doubt(cx.sequencers.acceptor(*number));
        }
    }

    /// Whether the process was paused for so long that another replica may have evicted meanwhile.
    fn has_missed_ticks(&self, now_ns: u64) -> bool {
        now_ns > self.ticked_ns + TAKEOVER_NS
    }

    fn numbers(&self) -> Vec<u8> {
        self.databases.keys().copied().collect()
    }

    /// Whether the node is a replica of any database with a limit.
    pub(crate) fn is_active(&self) -> bool {
        !self.databases.is_empty()
    }

    /// Keeps a cache for each database with a limit that the store holds, tells it of flushes, and
    /// decides whether this node evicts.
    fn follow_store(&mut self, cx: &mut Context<'_>) {
        let entry_of = |number| Some(cx.ledger?.partition(cx.partition_of(prefix(number))));
        let is_wanted = |number: &u8| {
            let replicas = cx.rings.write_replicas(cx.partition_of(prefix(*number)));
            cx.view.limit_or_cap_of(*number).is_some()
                && replicas.nodes().contains(&cx.view.me)
                && entry_of(*number).is_some_and(|it| it.state == PartitionState::Held)
        };
        let mut has_changed = false;
        let policy_of = |number: u8| match cx.view.limit_or_cap_of(number)?.1 {
            EvictionPolicy::NoEviction => Some(EvictionPolicy::AllKeys),
            policy => Some(policy),
        };
        let is_obsolete = |number: &u8, database: &mut Database| {
            !is_wanted(number) || policy_of(*number) != Some(database.cache.policy())
        };
        for (_, database) in self.databases.extract_if(.., is_obsolete) {
            self.dropped = database.cache.into_pool();
            has_changed = true;
        }
        let limited = cx.view.bounds.keys().chain(cx.view.size_caps.keys());
        let wanted = limited.copied().filter(is_wanted);
        for (number, policy) in wanted.filter_map(|number| Some((number, policy_of(number)?))) {
            let acceptor = cx.sequencers.acceptor(number);
            let settled = entry_of(number).map(|entry| entry.settled);
            let has_gap = cx.sequencers.is_catching_up(number)
                || settled.is_some_and(|settled| has_missed_batches(acceptor, settled));
            let is_mine = !has_gap
                && cx.view.bounds.contains_key(&number)
                && cx.evictor(number) == Some(cx.view.me);
            let it = self.databases.entry(number).or_insert_with(|| {
                has_changed = true;
                let mut database = Database::new(number, policy, self.last_id + 1, is_mine);
                database.freshness.doubt(acceptor);
                database
            });
            it.has_gap = has_gap;
            it.freshness.observe(acceptor);
            if !std::mem::replace(&mut it.is_mine, is_mine) && is_mine {
                self.paused_until_ns = self.paused_until_ns.max(cx.now.mono_ns + TAKEOVER_NS);
                it.freshness.doubt(acceptor);
            }
            if let Some(pool) = it.cache.flush(acceptor.flushed()) {
                (self.dropped, it.read_id) = (pool, None);
                it.rounds.clear();
            }
        }
        let budget = cx.config.memory.budget();
        if has_changed {
            self.watch(cx);
        }
        self.reads
            .set_bytes(usize::from(self.is_active()) * budget.eviction_reads);
        self.share_memory(budget.eviction_pool);
    }

    /// A pool may take the memory that the others leave. All that have keys can claim equal shares.
    fn share_memory(&mut self, budget: usize) {
        let used = || self.databases.values().map(|it| it.cache.memory());
        let (total, users) = (used().sum::<usize>(), used().filter(|it| *it > 0).count());
        for it in self.databases.values_mut() {
            let own = it.cache.memory();
            let share = budget / (users + usize::from(own == 0));
            it.cache
                .limit_memory(share.max(budget.saturating_sub(total - own)));
        }
    }

    /// Sends the store a watch, and returns its id.
    fn watch(&mut self, cx: &mut Context<'_>) -> u64 {
        self.last_id += 1;
        let id = self.last_id;
        let databases = self.databases.keys().copied().collect();
        cx.store.batch.cache_watch = Some(CacheWatch { id, databases });
        id
    }

    /// The store has done something: these changes, and then perhaps a watch, with its sizes.
    pub(crate) fn on_store_done(
        &mut self,
        cx: &mut Context<'_>,
        changes: &[CacheChange],
        watch_id: Option<u64>,
        sizes: &[CacheSize],
    ) {
        self.follow_store(cx);
        for change in changes {
            if let Some(it) = database_of(&change.key).and_then(|it| self.databases.get_mut(&it)) {
                it.cache.on_change(cx.now, change);
                let counted =
                    [change.old, change.new].map(|info| info.filter(|info| it.cache.counts(info)));
                let [old, new] = counted.map(|info| info.map_or(0, |info| info.bytes));
                self.flow.created += i64::from(it.is_mine) * new.saturating_sub(old) as i64;
            }
        }
        for number in self.numbers() {
            let Some(it) = self.databases.get_mut(&number) else {
                continue;
            };
            it.end_merged_rounds();
            let may_read = it.watch_id.take_if(|id| Some(*id) <= watch_id).is_some();
            if may_read {
                it.cache.take_page(cx.now, &self.reads);
                if let Some(size) = sizes.iter().find(|size| size.database == number) {
                    it.cache.end_count(size);
                }
            }
            let bytes_max = cx.view.bounds.get(&number).copied().unwrap_or(0);
            self.evict(cx, number, URGENT_BYTES.min(bytes_max / URGENT_PARTS));
            if may_read {
                self.read(cx, number);
            }
        }
    }

    /// Asks the store for the page that a cache needs next, if any.
    fn read(&mut self, cx: &mut Context<'_>, number: u8) {
        let it = self.databases.get_mut(&number);
        let (Some(it), Some((bytes_max, _))) = (it, cx.view.limit_or_cap_of(number)) else {
            return;
        };
        let is_nearly_full = it.cache.bytes() >= Some(bytes_max - bytes_max / FREE_PARTS);
        if it.watch_id.is_none()
            && let Some(query) = it.cache.next_query(cx.now, it.is_mine && is_nearly_full)
        {
            self.last_id += 1;
            it.read_id = Some(self.last_id);
            let ticket = Ticket {
                reply_to: ReplyTo::Me,
                id: self.last_id,
                bytes: 0,
            };
            cx.store.ask(ticket, ReadQuery::Cache(query));
        }
    }

    /// A page has been read. If that failed, a later tick asks again.
    pub(crate) fn on_read(&mut self, cx: &mut Context<'_>, id: u64, answer: Option<ReadAnswer>) {
        let mut databases = self.databases.iter_mut();
        let Some((&number, it)) = databases.find(|(_, it)| it.read_id == Some(id)) else {
            return;
        };
        it.read_id = None;
        let Some(ReadAnswer::Cache(page)) = answer else {
            return it.cache.on_failed_read();
        };
        if it.is_mine && it.cache.bytes().is_none() {
            // The first count ends only if it is faster than the writes.
            self.flow.deleted += page.bytes as i64;
        }
        if it.cache.on_page(page) {
            it.watch_id = Some(self.last_id + 1);
            self.watch(cx);
        } else {
            it.cache.take_page(cx.now, &self.reads);
            self.evict(cx, number, 0);
            self.read(cx, number);
        }
    }

    /// Begins rounds if the database exceeds its limit by more than `tolerance` bytes.
    fn evict(&mut self, cx: &mut Context<'_>, number: u8, tolerance: u64) {
        // After a pause of the process, other events can come before the next tick.
        if self.has_missed_ticks(cx.now.mono_ns) {
            return;
        }
        let it = self.databases.get_mut(&number);
        let (Some(it), Some((bytes_max, policy))) = (it, cx.view.limit_of(number)) else {
            return;
        };
        if policy != it.cache.policy() {
            // The next tick replaces the cache.
            return;
        }
        let now_ns = cx.now.mono_ns;
        let is_current = it.cache.expire(cx.now.wall_ms());
        let is_paused = now_ns < self.paused_until_ns || cx.is_draining;
        if !it.is_mine || is_paused || closed_in(cx.view, number).is_some() {
            return it.behind_since_ns = None;
        }
        let exceeds = |cache: &Cache| {
            let bytes = cache.bytes();
            bytes.is_none_or(|bytes| bytes.saturating_sub(bytes_max) > tolerance)
        };
        if !it.freshness.is_proven() {
            let has_excess = it.cache.bytes() > Some(bytes_max);
            if has_excess && now_ns >= it.next_request_ns {
                it.next_request_ns = now_ns + RETRY_NS;
                cx.jobs.push(Job::EmptyBatch(number));
            }
            return it.behind_since_ns = None;
        }
        let mut steps = KEYS_PER_EVENT;
        while is_current && exceeds(&it.cache) && it.rounds.len() < ROUNDS_MAX {
            let mut victims = it.cache.choose(cx.now, &self.reads, bytes_max, &mut steps);
            if victims.is_empty() {
                break;
            }
            victims.sort_unstable_by(|a, b| a.key.cmp(&b.key));
            let keys = victims.iter().map(|it| Bytes::copy_from_slice(&it.key));
            let keys: Vec<Bytes> = keys.collect();
            let versions = victims.iter().map(|it| it.version);
            let chosen = keys.iter().map(client_key).zip(versions).collect();
            self.last_id += 1;
            cx.jobs.push(Job::Run {
                caller: Caller::Eviction(self.last_id),
                command: Box::new(Maintenance::Eviction(Eviction(chosen))),
                keys,
                deadline_ns: now_ns + ROUND_TIMEOUT_NS,
            });
            let committed = None;
            it.rounds.insert(self.last_id, Round { victims, committed });
        }
        it.behind_since_ns = exceeds(&it.cache).then(|| it.behind_since_ns.unwrap_or(now_ns));
    }

    /// A round has evicted keys, or has failed.
    pub(crate) fn on_reply(&mut self, cx: &mut Context<'_>, id: u64, result: Completion) {
        let evicted = match result {
            Ok((Reply::Integer(count), version)) => Some((count.unsigned_abs(), version.hlc)),
            _ => None,
        };
        cx.stats.evicted_keys += evicted.map_or(0, |(count, _)| count);
        let mut databases = self.databases.iter_mut();
        let Some((number, mut round, it)) =
            databases.find_map(|(number, it)| Some((*number, it.rounds.remove(&id)?, it)))
        else {
            return;
        };
        match evicted {
            None => {
                it.cache.put_back(&round.victims);
                // The round may have taken effect, or another evictor's.
                it.freshness.doubt(cx.sequencers.acceptor(number));
                self.paused_until_ns = self.paused_until_ns.max(cx.now.mono_ns + RETRY_NS);
            }
            Some((0, stamp)) => {
                it.cache.forget(&round.victims);
                // A batch has changed these keys. Until it is merged, the size may be too high.
                let acceptor = cx.sequencers.acceptor(number);
                it.freshness.doubt_until(acceptor, stamp);
            }
            Some((_, stamp)) => {
                self.flow.deleted += round.victims.iter().map(|it| it.bytes as i64).sum::<i64>();
                round.committed = Some(stamp);
                it.rounds.insert(id, round);
                it.end_merged_rounds();
            }
        }
        self.evict(cx, number, 0);
        self.read(cx, number);
    }
}

impl Database {
    fn new(number: u8, policy: EvictionPolicy, watch_id: u64, is_mine: bool) -> Database {
        Database {
            cache: Cache::new(number, policy),
            is_mine,
            has_gap: false,
            freshness: Freshness::default(),
            next_request_ns: 0,
            watch_id: Some(watch_id),
            read_id: None,
            rounds: BTreeMap::new(),
            behind_since_ns: None,
            unshared_reads: Vec::new(),
        }
    }

    fn end_merged_rounds(&mut self) {
        let newest = self.cache.newest();
        let is_merged = |_: &u64, it: &mut Round| it.committed.is_some_and(|it| it <= newest);
        for (_, round) in self.rounds.extract_if(.., is_merged) {
            self.cache.forget(&round.victims);
        }
    }
}
