//! LRU eviction in databases with a size limit (Redis' `maxmemory`).
//!
//! The first reachable replica of such a database keeps its [`lru`] index. It builds the index by a
//! scan of its own store, and sees every write and every read of two or more replicas. Above the
//! limit it deletes keys in Paxos rounds. These are ordinary deletions, so the replicas agree and
//! epochs can be verified.
//!
//! **Invariants**
//!
//! 1. No key is evicted from a database without a limit. A node that was away may know a limit that
//!    has been removed, so it evicts only after it has been in contact with the leader for a while.
//! 2. A key that was written after it was chosen stays ([`Eviction`]).
//! 3. No write waits or is refused because of a limit: the database exceeds it for a moment.
//! 4. The next scan finds what the index has missed.

mod lru;

use std::collections::BTreeMap;

use bytes::Bytes;
use mds_commands::database::{before_keys, client_key, database_of, prefix};
use mds_commands::{Eviction, Reply};
use mds_exec::Maintenance;
use mds_types::{Record, Version};

use super::{Context, Job};
use crate::api::Now;
use crate::core::paxos::{Caller, Completion};
use crate::store_io::{ReadAnswer, ReadQuery, ReplyTo, Ticket};
use lru::LruIndex;

/// Keys of a database with a limit, at most; more are evicted. Each takes about 200 bytes.
const KEYS_MAX: usize = 16_000_000;

/// How long a node has to be in contact with the leader before it evicts.
const CONTACT_NS: u64 = 3_000_000_000;

/// The time between two scans, and until the scan that follows a failed eviction.
const SCAN_INTERVAL_NS: u64 = 3_600_000_000_000;
const RESCAN_NS: u64 = 5_000_000_000;

/// Records that one step of a scan reads.
const STEP_RECORDS: u32 = 512;

const ROUND_TIMEOUT_NS: u64 = 5_000_000_000;

/// Rounds in flight for one database, and the keys and bytes of each, at most.
const ROUNDS_MAX: usize = 8;
const ROUND_KEYS_MAX: usize = 256;
const ROUND_BYTES_MAX: u64 = 1024 * 1024;

/// Keys that leave an index at a time, at most, so that requests get in between.
const FORGOTTEN_MAX: usize = 4_096;

/// The databases whose limits this node enforces.
#[derive(Default)]
pub(in crate::core) struct Evictor {
    caches: BTreeMap<u8, Cache>,
    /// Indexes that are no longer needed. They are freed in steps.
    dropped: Vec<LruIndex>,
    ticked_ns: u64,
    paused_until_ns: u64,
    last_read_id: u64,
}

#[derive(Default)]
struct Cache {
    index: LruIndex,
    /// A scan has finished, so the oldest keys are known.
    is_complete: bool,
    /// The key after which the current scan continues, and the id of its read in flight.
    after: Option<Bytes>,
    read_id: Option<u64>,
    next_scan_ns: u64,
    rounds: usize,
}

impl Cache {
    /// Takes the keys for one round out of the index; none if the database is within its limit.
    fn choose(&mut self, bytes_max: u64, keys_max: usize) -> Vec<(Bytes, Version)> {
        let (index, mut keys) = (&mut self.index, Vec::new());
        let bytes_before = index.bytes();
        while keys.len() < ROUND_KEYS_MAX
            && (index.len() > keys_max || self.is_complete && index.bytes() > bytes_max)
        {
            let room = match keys.is_empty() {
                true => u64::MAX,
                false => ROUND_BYTES_MAX.saturating_sub(bytes_before - index.bytes()),
            };
            let Some(key) = index.pop(room) else { break };
            keys.push(key);
        }
        keys
    }
}

impl Evictor {
    /// The size of all these databases.
    pub(in crate::core) fn bytes(&self) -> u64 {
        self.caches.values().map(|cache| cache.index.bytes()).sum()
    }

    /// The most keys of one database. All of them share the memory budget equally.
    fn keys_max(&self, cx: &Context<'_>) -> usize {
        KEYS_MAX.min(cx.config.memory.budget().eviction_keys / self.caches.len().max(1))
    }

    fn index_of(&mut self, key: &[u8]) -> Option<&mut LruIndex> {
        Some(&mut self.caches.get_mut(&database_of(key)?)?.index)
    }

    pub(super) fn note_write(&mut self, now: Now, record: &Record) {
        if let Some(index) = self.index_of(&record.key) {
            index.note(record, now.wall_us);
            // Expired keys leave the index faster than new ones enter.
            index.expire(now.wall_ms(), 2);
        }
    }

    /// This node, as a replica, is asked for a key.
    pub(in crate::core) fn note_read(&mut self, now: Now, key: &[u8]) {
        if let Some(index) = self.index_of(key) {
            index.touch(key, now.wall_us);
        }
    }

    pub(super) fn tick(&mut self, cx: &mut Context<'_>) {
        let (view, now_ns) = (cx.view, cx.now.mono_ns);
        // The view is newer than this node's start.
        let me = view.members.get(&view.me);
        let is_current = me.is_some_and(|me| me.boot == view.my_boot);
        let was_frozen = now_ns > self.ticked_ns + CONTACT_NS;
        if was_frozen || !is_current || !view.raft.leader.is_some_and(|it| cx.is_usable(it)) {
            self.paused_until_ns = now_ns + CONTACT_NS;
        }
        self.ticked_ns = now_ns;
        let is_mine = |it: &u8| cx.first_replica(cx.partition_of(&prefix(*it))) == Some(view.me);
        let mut mine: Vec<u8> = view.bounds.keys().copied().filter(is_mine).collect();
        mine.retain(|it| !crate::core::loading::is_loading(view, &prefix(*it)));
        let others = self.caches.extract_if(.., |it, _| !mine.contains(it));
        self.dropped.extend(others.map(|(_, cache)| cache.index));
        self.dropped
            .retain_mut(|index| (0..FORGOTTEN_MAX).all(|_| index.pop(u64::MAX).is_some()));
        for database in mine {
            self.scan(cx, database);
            self.evict(cx, database);
        }
    }

    /// Starts the next step of a scan, if one is due.
    fn scan(&mut self, cx: &mut Context<'_>, database: u8) {
        let keys_max = self.keys_max(cx);
        let cache = self.caches.entry(database).or_default();
        if cache.after.is_none() && cache.next_scan_ns <= cx.now.mono_ns {
            cache.after = Some(before_keys(database));
            cache.next_scan_ns = cx.now.mono_ns + SCAN_INTERVAL_NS;
        }
        if cache.after.is_none() || cache.read_id.is_some() || cache.index.len() > keys_max {
            return;
        }
        self.last_read_id += 1;
        cache.read_id = Some(self.last_read_id);
        let ticket = Ticket {
            reply_to: ReplyTo::Eviction,
            id: self.last_read_id,
            bytes: 0,
        };
        let query = ReadQuery::ReadablePage {
            partition: cx.partition_of(&prefix(database)),
            after: cache.after.clone(),
            limit: STEP_RECORDS,
        };
        cx.store.ask(ticket, query);
    }

    /// A step has been read. If it failed, the next tick repeats it.
    pub(in crate::core) fn on_read(
        &mut self,
        cx: &mut Context<'_>,
        id: u64,
        answer: Option<ReadAnswer>,
    ) {
        let mut caches = self.caches.iter_mut();
        let Some((&database, cache)) = caches.find(|(_, cache)| cache.read_id == Some(id)) else {
            return;
        };
        cache.read_id = None;
        let Some(ReadAnswer::Page { records, more, .. }) = answer else {
            return;
        };
        let is_its = |key: &Bytes| database_of(key) == Some(database);
        for record in records.iter().filter(|record| is_its(&record.key)) {
            cache.index.note(record, record.version.hlc.physical_us());
        }
        cache.index.expire(cx.now.wall_ms(), records.len());
        let last = records.last().map(|record| record.key.clone());
        cache.after = last.filter(|key| more && (is_its(key) || key[..] < prefix(database)[..]));
        cache.is_complete |= cache.after.is_none();
        self.scan(cx, database);
    }

    fn evict(&mut self, cx: &mut Context<'_>, database: u8) {
        let keys_max = self.keys_max(cx);
        let cache = self.caches.get_mut(&database);
        let (Some(cache), Some(bytes_max)) = (cache, cx.view.bounds.get(&database)) else {
            return;
        };
        let is_exact = cache.index.expire(cx.now.wall_ms(), FORGOTTEN_MAX);
        let may_evict = is_exact && self.paused_until_ns <= cx.now.mono_ns && !cx.is_draining;
        while may_evict && cache.rounds < ROUNDS_MAX {
            let mut chosen = cache.choose(*bytes_max, keys_max);
            if chosen.is_empty() {
                return;
            }
            cache.rounds += 1;
            chosen.sort_unstable();
            let versions = chosen
                .iter()
                .map(|(key, version)| (client_key(key), *version));
            cx.jobs.push(Job::Run {
                caller: Caller::Eviction(database),
                command: Box::new(Maintenance::Eviction(Eviction(versions.collect()))),
                keys: chosen.into_iter().map(|(key, _)| key).collect(),
                deadline_ns: cx.now.mono_ns + ROUND_TIMEOUT_NS,
            });
        }
    }

    /// A round has evicted keys, or has failed.
    pub(in crate::core) fn on_reply(
        &mut self,
        cx: &mut Context<'_>,
        database: u8,
        result: Completion,
    ) {
        let Some(cache) = self.caches.get_mut(&database) else {
            return;
        };
        cache.rounds = cache.rounds.saturating_sub(1);
        if let Ok((Reply::Integer(count), _)) = result {
            cx.stats.evicted_keys += count.unsigned_abs();
            return self.evict(cx, database);
        }
        // Its keys have left the index, and may still exist.
        cache.next_scan_ns = cache.next_scan_ns.min(cx.now.mono_ns + RESCAN_NS);
        self.paused_until_ns = cx.now.mono_ns + CONTACT_NS;
    }
}
