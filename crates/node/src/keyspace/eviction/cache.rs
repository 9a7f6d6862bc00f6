//! One database with a size limit, as one replica sees it: its size, and the keys to evict next.
//!
//! The [`Pool`] holds as many keys as its memory allows, and prefers the least recently used. The
//! [`Ranges`] say where in the store the other keys are. While all keys fit into the pool, eviction
//! is exact LRU and reads nothing. Otherwise the evictor samples the range that has the oldest key.
//! New keys refill the pool too, so eviction goes on if the samples are mostly tombstones.
//!
//! **Invariants**
//!
//! 1. After the first count, each key is in the pool, or its range has a time that is not after the
//!    key's last use.
//! 2. A key is chosen if no other can be older. It is also chosen if it is the oldest in a pool
//!    with enough candidates, and [`SAMPLES`] records have been read for it. A pool has enough if
//!    it is half full, or if sampling is ahead of eviction by half of [`LOOKAHEAD_BYTES`].
//! 3. So while new keys replace old ones, at most that many records are read for each evicted key,
//!    however many tombstones the store has.
//! 4. With `volatile-lru`, a key without a TTL is treated like a tombstone: it is in neither the
//!    size nor the pool.
//! 5. Sampling stops [`LOOKAHEAD_BYTES`] ahead of eviction, so a start reads a bounded amount
//!    however large the values are.

#[cfg(test)]
mod tests;

use bytes::Bytes;
use mds_commands::TreeName;
use mds_types::database::{before_keys, key_in};
use mds_types::{EvictionPolicy, Hlc, planted};

use super::KEYS_PER_EVENT;
use super::page::PageRead;
use super::pool::{Pool, Victim};
use super::ranges::Ranges;
use super::reads::{ReadTimes, hash_of};
use super::size::Size;
use crate::api::Now;
use crate::store_io::{CacheChange, CachePage, CacheQuery, CacheSize, KeyInfo};

/// Records that are read for each evicted key, unless it is known to be the oldest.
const SAMPLES: u64 = 8;

/// Sampling stays this many keys ahead of eviction.
const LOOKAHEAD_KEYS: usize = 4_096;
const CREDIT_WANTED: u64 = SAMPLES * LOOKAHEAD_KEYS as u64;

/// It stops earlier once the keys that it is ahead by have this size.
const LOOKAHEAD_BYTES: u64 = 8 * 1024 * 1024;

/// It leaves room for the longest page, so that only refilling the pool reads without credit.
const CREDIT_MAX: u64 = 3 * CREDIT_WANTED;

/// The keys of one round, their size, and the length of their names, at most. A round always has
/// room for one key.
const ROUND_KEYS_MAX: usize = 256;
const ROUND_BYTES_MAX: u64 = 1024 * 1024;
const ROUND_NAME_BYTES_MAX: usize = 64 * 1024;

/// The time between two counts. They correct what damaged records have made wrong.
const RECOUNT_NS: u64 = 3_600_000_000_000;

/// The same while the database is above its limit and no key is left to evict.
const RECOUNT_SOON_NS: u64 = 10_000_000_000;

/// The time between two pages of such a count. The first count does not pause.
const RECOUNT_PAUSE_NS: u64 = 100_000_000;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Count,
    Sample,
}

pub(super) struct Cache {
    database: u8,
    policy: EvictionPolicy,
    size: Size,
    pool: Pool,
    ranges: Ranges,
    read: Option<(Purpose, PageRead)>,
    /// Records that were sampled, less [`SAMPLES`] for each key that was chosen.
    credit: u64,
    /// The size of the keys that were sampled, less [`SAMPLES`] times that of the chosen ones.
    credit_bytes: u64,
    /// The last flush. Older records count as deleted.
    flushed: Hlc,
    /// The greatest timestamp among the records that it has seen.
    newest: Hlc,
    /// When the last page of a count was asked for.
    counted_ns: u64,
    /// The last choice found no key at all.
    is_exhausted: bool,
    /// That was so when the last page of a count was asked for.
    was_exhausted: bool,
    /// The size is the store's, so `newest` may not cover all keys.
    has_unseen_keys: bool,
}

impl Cache {
    pub(super) fn new(database: u8, policy: EvictionPolicy) -> Cache {
        Cache {
            database,
            policy,
            size: Size::default(),
            pool: Pool::default(),
            ranges: Ranges::new(before_keys(database)),
            read: None,
            credit: 0,
            credit_bytes: 0,
            flushed: Hlc(0),
            newest: Hlc(0),
            counted_ns: 0,
            is_exhausted: false,
            was_exhausted: false,
            has_unseen_keys: false,
        }
    }

    /// The size without the keys that have expired or are being evicted. `None` until the first
    /// count has ended.
    pub(super) fn bytes(&self) -> Option<u64> {
        let bytes = self.size.bytes()?;
        Some(bytes.saturating_sub(self.pool.leaving_bytes()))
    }

    pub(super) fn policy(&self) -> EvictionPolicy {
        self.policy
    }

    /// Whether a key counts against the limit, and can be evicted.
    pub(super) fn counts(&self, info: &KeyInfo) -> bool {
        self.policy == EvictionPolicy::AllKeys || info.has_ttl || planted!(VolatileEvictsAll)
    }

    pub(super) fn newest(&self) -> Hlc {
        self.newest
    }

    pub(super) fn memory(&self) -> usize {
        self.pool.memory()
    }

    pub(super) fn into_pool(self) -> Pool {
        self.pool
    }

    pub(super) fn limit_memory(&mut self, memory_max: usize) {
        self.pool.memory_max = memory_max;
        self.pool.trim(KEYS_PER_EVENT, &mut self.ranges);
    }

    /// Takes the timestamp of the last flush. If that is new, the cache starts over, abandons its
    /// read, and returns its old pool.
    pub(super) fn flush(&mut self, flushed: Hlc) -> Option<Pool> {
        if flushed <= self.flushed {
            return None;
        }
        let old = std::mem::replace(self, Cache::new(self.database, self.policy));
        // A replica with a gap can get later records before it hears of the flush.
        if old.bytes().is_some() && old.newest < flushed && !old.has_unseen_keys {
            (self.size, self.counted_ns) = (Size::of(0), old.counted_ns);
        }
        (self.flushed, self.newest) = (flushed, old.newest);
        self.pool.memory_max = old.pool.memory_max;
        Some(old.pool)
    }

    pub(super) fn on_change(&mut self, now: Now, change: &CacheChange) {
        let is_live = |info: &KeyInfo| info.version.hlc >= self.flushed && self.counts(info);
        // If the store could not read the old record, the pool may know it. Otherwise eviction
        // would never lower the size. A sample can put a key there before its change is reported.
        let in_pool = || {
            self.pool
                .get(&change.key)
                .filter(|it| it.version.hlc < change.stamp)
        };
        let old = change.old.or_else(in_pool).filter(is_live);
        let new = change.new.filter(is_live);
        self.newest = self.newest.max(change.stamp);
        self.size.on_change(&change.key, old, new);
        if let Some((_, read)) = &mut self.read {
            read.on_change(&change.key, new);
        }
        self.pool.remove(&change.key);
        if let Some(info) = new {
            self.pool
                .offer(&change.key, info, written(now, info), &mut self.ranges);
        }
    }

    /// Stops counting the keys that have expired. False if more of them are waiting.
    pub(super) fn expire(&mut self, now_ms: u64) -> bool {
        self.pool.expire(now_ms, KEYS_PER_EVENT)
    }

    /// Begins the next read, if one is due and none is in flight.
    pub(super) fn next_query(&mut self, now: Now, wants_samples: bool) -> Option<CacheQuery> {
        if self.read.is_some() {
            return None;
        }
        let pause_ns = match (self.bytes(), self.size.cursor()) {
            (None, _) => 0,
            (_, Some(_)) => RECOUNT_PAUSE_NS,
            _ if self.is_exhausted => RECOUNT_SOON_NS,
            _ => RECOUNT_NS,
        };
        let (purpose, (after, until)) = if now.mono_ns >= self.counted_ns + pause_ns {
            self.counted_ns = now.mono_ns;
            self.was_exhausted = std::mem::take(&mut self.is_exhausted);
            let after = self.size.count_from(before_keys(self.database));
            (Purpose::Count, (after, None))
        } else if wants_samples && self.needs_samples() {
            (Purpose::Sample, self.ranges.begin_read())
        } else {
            return None;
        };
        let query = CacheQuery {
            database: self.database,
            after,
            until,
            is_volatile_only: self.policy != EvictionPolicy::AllKeys,
        };
        self.read = Some((purpose, PageRead::new(query.clone())));
        Some(query)
    }

    fn needs_samples(&self) -> bool {
        let Some(oldest) = self.ranges.oldest() else {
            return false;
        };
        if self.credit >= SAMPLES && self.credit_bytes >= LOOKAHEAD_BYTES {
            return false;
        }
        self.pool.needs_keys()
            || self.credit < CREDIT_WANTED && Some(oldest) < self.pool.used_after(LOOKAHEAD_KEYS)
    }

    pub(super) fn on_failed_read(&mut self) {
        if let Some((Purpose::Sample, _)) = self.read.take() {
            self.ranges.cancel_read();
        }
    }

    /// The page has been read. Returns whether [`Cache::take_page`] has to wait until the store has
    /// reported all changes that the page may show. A count would otherwise add those twice.
    pub(super) fn on_page(&mut self, page: CachePage) -> bool {
        self.read.as_mut().is_some_and(|(purpose, read)| {
            read.page = Some(page);
            *purpose == Purpose::Count
        })
    }

    /// Uses the page that has been read, if there is one.
    pub(super) fn take_page(&mut self, now: Now, reads: &ReadTimes) {
        let Some((purpose, read)) = self.read.take_if(|(_, read)| read.page.is_some()) else {
            return;
        };
        let mut page = read.into_current_page();
        page.keys
            .retain(|(_, info)| info.version.hlc >= self.flushed && self.counts(info));
        match purpose {
            Purpose::Count => {
                let keys = page.keys.iter().map(|(_, info)| *info);
                self.size.on_counted(keys, page.end);
            }
            Purpose::Sample => {
                // An empty page counts too, so that sampling cannot go on without earning credit.
                self.credit = CREDIT_MAX.min(self.credit + page.records.max(1));
                let bytes: u64 = page.keys.iter().map(|(_, info)| info.bytes).sum();
                self.credit_bytes = (2 * LOOKAHEAD_BYTES).min(self.credit_bytes + bytes);
                self.ranges.end_read(page.end);
            }
        }
        for (key, info) in page.keys {
            self.newest = self.newest.max(info.version.hlc);
            let used = written(now, info).max(reads.last(now, hash_of(&key)));
            self.pool.offer(&key, info, used, &mut self.ranges);
        }
    }

    /// Ends a count after its first page with the size that the store keeps. The keys that it has
    /// not reached are left to sampling.
    pub(super) fn end_count(&mut self, kept: &CacheSize) {
        let Some(cursor) = self.size.cursor().filter(|_| kept.flushed == self.flushed) else {
            return;
        };
        if self.was_exhausted {
            self.ranges.add_unknown_after(cursor);
        } else if self.size.bytes().is_none() {
            self.ranges
                .add_unknown_after(&behind_pages(self.database, cursor));
        }
        self.size = Size::of(match self.policy {
            EvictionPolicy::AllKeys => kept.bytes,
            _ => kept.volatile_bytes,
        });
        self.has_unseen_keys = true;
    }

    /// Chooses the keys of one round: none if the database is within its limit, or if more samples
    /// are needed first. It looks at `steps` keys at most, and subtracts those.
    pub(super) fn choose(
        &mut self,
        now: Now,
        reads: &ReadTimes,
        bytes_max: u64,
        steps: &mut usize,
    ) -> Vec<Victim> {
        let (mut victims, mut bytes, mut name_bytes) = (Vec::new(), 0, 0);
        while *steps > 0 && victims.len() < ROUND_KEYS_MAX && self.bytes() > Some(bytes_max) {
            *steps -= 1;
            let Some(oldest) = self.pool.oldest() else {
                self.is_exhausted = self.ranges.oldest().is_none();
                break;
            };
            // Reads do not reorder the pool. A key moves only when it is about to be evicted.
            let read = reads.last(now, hash_of(&oldest.key));
            if read > oldest.used {
                self.pool.touch(&oldest, read);
                continue;
            }
            (bytes, name_bytes) = (bytes + oldest.bytes, name_bytes + oldest.key.len());
            let fits = bytes <= ROUND_BYTES_MAX && name_bytes <= ROUND_NAME_BYTES_MAX;
            let is_exact = self.ranges.oldest().is_none_or(|it| oldest.used <= it);
            let has_candidates =
                self.pool.is_half_full() || self.credit_bytes >= LOOKAHEAD_BYTES / 2;
            let is_sampled = self.credit >= SAMPLES && has_candidates;
            if !(fits || victims.is_empty()) || !(is_exact || is_sampled) {
                break;
            }
            (self.credit, self.is_exhausted) = (self.credit.saturating_sub(SAMPLES), false);
            self.credit_bytes = self.credit_bytes.saturating_sub(SAMPLES * oldest.bytes);
            self.pool.mark_leaving(&oldest.key);
            victims.push(oldest);
        }
        victims
    }

    /// The round of these keys has failed.
    pub(super) fn put_back(&mut self, victims: &[Victim]) {
        victims.iter().for_each(|it| self.pool.put_back(it));
    }

    /// The round of these keys has ended. Any that is left has a newer record on other replicas,
    /// and is offered again when that arrives.
    pub(super) fn forget(&mut self, victims: &[Victim]) {
        victims.iter().for_each(|it| self.pool.forget(it));
    }
}

/// The pages of all long collections share a prefix, and are not sampled. A client's key with that
/// prefix is found once no other key is left.
fn behind_pages(database: u8, cursor: &Bytes) -> Bytes {
    if cursor.starts_with(&key_in(database, TreeName::PREFIX)) {
        let behind = [TreeName::PREFIX, &[u8::MAX; 3]].concat();
        return key_in(database, &behind).max(cursor.clone());
    }
    cursor.clone()
}

/// When a key was written. Timestamps can be ahead of the clock, by which reads are timed.
fn written(now: Now, info: KeyInfo) -> Hlc {
    info.version.hlc.min(Hlc::from_physical_us(now.wall_us))
}
