//! Databases with a bound: caches, from which keys go that were not used for longest.
//!
//! The first replica of such a database that serves keeps its [`stock`]: it walks through what it
//! has, and sees each write and each read of two replicas or more. Beyond the bound it has votes
//! held that delete keys. These are ordinary deletions, so replicas agree and epochs settle.
//!
//! **Invariants**
//!
//! 1. Nothing is evicted from a database without a bound. A node that was away may know of one that
//!    is no more: it begins only when it has been in touch with the cluster for a while.
//! 2. A key that was written since it was chosen stays ([`Eviction`]).
//! 3. No write waits, or is refused, for a bound: the database is above it for a moment.
//! 4. What the stock has missed, the next walk finds.

mod stock;

use std::collections::BTreeMap;

use bytes::Bytes;
use mds_commands::database::{before_keys, client_key, database_of, prefix};
use mds_commands::{Eviction, Reply};
use mds_exec::Maintenance;
use mds_types::{Record, Version};

use super::exchange::{ReplicaPage, ReplicaRequest};
use super::paxos::Caller;
use super::{Core, Pending};
use crate::api::Now;
use stock::Stock;

/// Keys of a database with a bound, at most; more are evicted. Each takes some 200 bytes of memory.
const KEYS_MAX: usize = 16_000_000;

/// How long a node has to be in touch before it evicts.
const IN_TOUCH_NS: u64 = 3_000_000_000;

/// Between two walks, and before the one that finds keys again whose eviction has failed.
const WALK_NS: u64 = 3_600_000_000_000;
const WALK_AGAIN_NS: u64 = 5_000_000_000;

/// Records of one step of a walk.
const STEP_RECORDS: u32 = 512;

/// How long a step or a vote may take.
const PATIENCE_NS: u64 = 5_000_000_000;

/// Votes in flight for one database, and the keys of each with their bytes, at most.
const VOTES_MAX: usize = 8;
const VOTE_KEYS_MAX: usize = 256;
const VOTE_BYTES_MAX: u64 = 1024 * 1024;

/// Keys that are forgotten at a time, at most: others wait meanwhile.
const FORGOTTEN_MAX: usize = 4_096;

/// The databases whose bounds this node keeps.
#[derive(Default)]
pub(super) struct Bounds {
    caches: BTreeMap<u8, Cache>,
    /// Stocks that are needed no more, and go bit by bit.
    dropped: Vec<Stock>,
    ticked_ns: u64,
    /// Nothing is evicted before.
    trusted_from_ns: u64,
}

#[derive(Default)]
struct Cache {
    stock: Stock,
    /// A walk has come to the end: the oldest keys are known.
    is_walked: bool,
    /// The key behind which a walk goes on, and the number of its step in flight.
    after: Option<Bytes>,
    step: Option<u64>,
    next_walk_ns: u64,
    votes: usize,
}

impl Bounds {
    /// What they hold together.
    pub(super) fn bytes(&self) -> u64 {
        self.caches.values().map(|cache| cache.stock.bytes()).sum()
    }

    fn stock_of(&mut self, key: &[u8]) -> Option<&mut Stock> {
        Some(&mut self.caches.get_mut(&database_of(key)?)?.stock)
    }

    /// This node, as a replica, is about to store a record.
    pub(super) fn note_write(&mut self, record: &Record, now: Now) {
        if let Some(stock) = self.stock_of(&record.key) {
            stock.note(record, now.wall_us);
            // However fast keys come, those that have expired go faster.
            stock.expire(now.wall_ms(), 2);
        }
    }

    /// It is asked for a key.
    pub(super) fn note_read(&mut self, key: &[u8], now: Now) {
        if let Some(stock) = self.stock_of(key) {
            stock.touch(key, now.wall_us);
        }
    }

    /// From now on it keeps the bounds of these.
    fn keep(&mut self, databases: &[u8]) {
        let others = self
            .caches
            .extract_if(.., |database, _| !databases.contains(database));
        self.dropped.extend(others.map(|(_, cache)| cache.stock));
        self.dropped
            .retain_mut(|stock| (0..FORGOTTEN_MAX).all(|_| stock.pop(u64::MAX).is_some()));
        for database in databases {
            self.caches.entry(*database).or_default();
        }
    }
}

impl Cache {
    /// Takes the keys for one vote out of the stock; none if enough are gone.
    fn choose(&mut self, bytes_max: u64) -> Vec<(Bytes, Version)> {
        let (stock, mut keys) = (&mut self.stock, Vec::new());
        let bytes_before = stock.bytes();
        while keys.len() < VOTE_KEYS_MAX
            && (stock.len() > KEYS_MAX || self.is_walked && stock.bytes() > bytes_max)
        {
            let room = match keys.is_empty() {
                true => u64::MAX,
                false => VOTE_BYTES_MAX.saturating_sub(bytes_before - stock.bytes()),
            };
            let Some(key) = stock.pop(room) else { break };
            keys.push(key);
        }
        keys
    }
}

impl Core {
    pub(super) fn tick_bounds(&mut self, now: Now) {
        let view = &self.view;
        // What it knows of the cluster is newer than its own start.
        let is_known = view
            .members
            .get(&view.me)
            .is_some_and(|me| me.boot == view.my_boot);
        let has_slept = now.mono_ns > self.bounds.ticked_ns + IN_TOUCH_NS;
        let is_heard = |leader| self.is_usable(leader);
        if has_slept || !is_known || !view.raft.leader.is_some_and(is_heard) {
            self.bounds.trusted_from_ns = now.mono_ns + IN_TOUCH_NS;
        }
        self.bounds.ticked_ns = now.mono_ns;
        let is_mine = |database: &u8| {
            let partition = self.partition_of(&prefix(*database));
            let replicas = self.rings.replicas(partition, self.rings.stage().reads());
            replicas.nodes().iter().find(|node| self.is_usable(**node)) == Some(&view.me)
        };
        let mine: Vec<u8> = view.bounds.keys().copied().filter(is_mine).collect();
        self.bounds.keep(&mine);
        for database in mine {
            self.take_stock(now, database);
            self.evict(now, database);
        }
    }

    /// Takes the next step of a walk, if one is due.
    fn take_stock(&mut self, now: Now, database: u8) {
        let partition = self.partition_of(&prefix(database));
        let Some(cache) = self.bounds.caches.get_mut(&database) else {
            return;
        };
        if cache.after.is_none() && cache.next_walk_ns <= now.mono_ns {
            (cache.after, cache.next_walk_ns) =
                (Some(before_keys(database)), now.mono_ns + WALK_NS);
        }
        if cache.after.is_none() || cache.step.is_some() || cache.stock.len() > KEYS_MAX {
            return;
        }
        let id = self.pending.insert(Pending::Stocktaking(database));
        self.deadlines.insert(now.mono_ns + PATIENCE_NS, id);
        cache.step = Some(id);
        let request = ReplicaRequest::Page {
            partition,
            after: cache.after.clone(),
            limit: STEP_RECORDS,
        };
        self.local_requests.push_back((id, request));
    }

    /// A step is over. Without a page it is taken again at the next tick.
    pub(super) fn on_stock(&mut self, now: Now, id: u64, page: Option<ReplicaPage>) {
        let Some(Pending::Stocktaking(database)) = self.pending.remove(id) else {
            return;
        };
        let Some(cache) = self.bounds.caches.get_mut(&database) else {
            return;
        };
        let (Some(_), Some(page)) = (cache.step.take_if(|step| *step == id), page) else {
            return;
        };
        let is_its = |key: &Bytes| database_of(key) == Some(database);
        for record in page.records.iter().filter(|record| is_its(&record.key)) {
            cache.stock.note(record, record.version.hlc.physical_us());
        }
        cache.stock.expire(now.wall_ms(), page.records.len());
        let last = page.records.last().map(|record| record.key.clone());
        cache.after =
            last.filter(|key| page.more && (is_its(key) || key[..] < prefix(database)[..]));
        cache.is_walked |= cache.after.is_none();
        self.take_stock(now, database);
    }

    fn evict(&mut self, now: Now, database: u8) {
        for _ in 0..VOTES_MAX {
            let cache = self.bounds.caches.get_mut(&database);
            let (Some(cache), Some(bytes_max)) = (cache, self.view.bounds.get(&database)) else {
                return;
            };
            let is_exact = cache.stock.expire(now.wall_ms(), FORGOTTEN_MAX);
            let is_trusted = self.bounds.trusted_from_ns <= now.mono_ns;
            if !is_exact || !is_trusted || self.is_draining || cache.votes >= VOTES_MAX {
                return;
            }
            let mut chosen = cache.choose(*bytes_max);
            if chosen.is_empty() {
                return;
            }
            cache.votes += 1;
            chosen.sort_unstable();
            let keys = chosen.iter().map(|(key, _)| key.clone()).collect();
            let versions = chosen.iter().map(|(key, it)| (client_key(key), *it));
            let command = Maintenance::Eviction(Eviction(versions.collect()));
            let (caller, deadline_ns) = (Caller::Eviction(database), now.mono_ns + PATIENCE_NS);
            self.with_proposer(now, |it, cx| {
                it.submit(cx, caller, keys, command, deadline_ns)
            });
        }
    }

    /// A vote has evicted keys, or has failed.
    pub(super) fn on_evicted(&mut self, now: Now, database: u8, said: Option<(Reply, Version)>) {
        let Some(cache) = self.bounds.caches.get_mut(&database) else {
            return;
        };
        cache.votes = cache.votes.saturating_sub(1);
        if let Some((Reply::Integer(count), _)) = said {
            self.stats.evicted_keys += count.unsigned_abs();
            return self.evict(now, database);
        }
        // Its keys are out of the stock, and may still be there.
        cache.next_walk_ns = cache.next_walk_ns.min(now.mono_ns + WALK_AGAIN_NS);
        self.bounds.trusted_from_ns = now.mono_ns + IN_TOUCH_NS;
    }
}
