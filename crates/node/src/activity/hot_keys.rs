//! Finds the most used keys: a random sample of the requests feeds a Space-Saving summary (Metwally
//! et al., 2005).
//!
//! **Invariants**
//!
//! 1. A request that is not sampled costs one random number. About [`SAMPLES_PER_SECOND`] keys are
//!    sampled; below that rate every request is.
//! 2. Memory is two tables of [`KEYS_MAX`] names. A full table allocates nothing.
//! 3. A key with more than 1 / [`KEYS_MAX`] of a period's samples is in the table. Only samples of
//!    the key itself are reported, so evenly spread requests make no key look hot.
//! 4. A report covers the current period and the one before it.

use mds_types::random::SplitMix64;

use super::KeyName;
use crate::api::Now;

const SAMPLES_PER_SECOND: u64 = 1_000;
const KEYS_MAX: usize = 256;
const SECOND_NS: u64 = 1_000_000_000;
const PERIOD_NS: u64 = 30 * SECOND_NS;

/// The most used keys of one node.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct HotKeys {
    /// The time that the counts cover; a second at least.
    pub window_ms: u64,
    /// Estimated reads and writes of all keys.
    pub accesses: u64,
    /// In no particular order.
    pub keys: Vec<HotKey>,
}

/// The estimated use of one key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HotKey {
    /// The key.
    pub name: KeyName,
    /// Requests that only read it.
    pub reads: u64,
    /// Requests that may change it.
    pub writes: u64,
}

/// The summary of one period.
#[derive(Debug, Default)]
struct Table {
    /// Each key with its rank: its own count, plus the rank of the key that it has replaced.
    keys: Vec<(HotKey, u64)>,
    accesses: u64,
}

impl Table {
    fn find(&self, hash: u64) -> Option<usize> {
        self.keys.iter().position(|(key, _)| key.name.hash == hash)
    }

    fn add(&mut self, database: Option<u8>, key: &[u8], is_write: bool, weight: u64) {
        let found = self.find(KeyName::hash_of(database, key));
        let index = found.unwrap_or_else(|| self.admit(database, key));
        let (key, rank) = &mut self.keys[index];
        match is_write {
            true => key.writes += weight,
            false => key.reads += weight,
        }
        *rank += weight;
        self.accesses += weight;
    }

    fn admit(&mut self, database: Option<u8>, key: &[u8]) -> usize {
        let is_full = self.keys.len() == KEYS_MAX;
        let entries = self.keys.iter_mut().enumerate();
        match entries.min_by_key(|(_, (_, rank))| *rank) {
            Some((index, (coldest, rank))) if is_full || *rank == 0 => {
                coldest.name.set(database, key);
                (coldest.reads, coldest.writes) = (0, 0);
                index
            }
            _ => {
                let name = KeyName::new(database, key);
                let (reads, writes) = (0, 0);
                self.keys.push((
                    HotKey {
                        name,
                        reads,
                        writes,
                    },
                    0,
                ));
                self.keys.len() - 1
            }
        }
    }

    /// Forgets the counts, and keeps the memory.
    fn clear(&mut self) {
        for (key, rank) in &mut self.keys {
            (key.reads, key.writes, *rank) = (0, 0, 0);
        }
        self.accesses = 0;
    }
}

/// Samples the keys of one node's requests.
#[derive(Debug)]
pub struct HotKeySampler {
    random: SplitMix64,
    /// One request in this many is sampled. A power of two.
    interval: u64,
    /// Samples since the interval was last changed.
    samples: u64,
    /// When the current second began, and the estimated accesses in it.
    second: (u64, u64),
    current: Table,
    previous: Table,
    /// When the previous and the current period began. None before the time is known.
    began_ns: Option<(u64, u64)>,
}

impl HotKeySampler {
    /// A sampler that has seen no request.
    pub fn new(seed: u64) -> HotKeySampler {
        HotKeySampler {
            random: SplitMix64::new(seed),
            interval: 1,
            samples: 0,
            second: (0, 0),
            current: Table::default(),
            previous: Table::default(),
            began_ns: None,
        }
    }

    /// Decides whether a request is sampled. If so, its keys go to [`HotKeySampler::record`].
    #[inline]
    pub fn takes_next(&mut self) -> bool {
        self.random.draw() & (self.interval - 1) == 0
    }

    /// Counts the keys of a sampled request, each with whether it is written. For `database`, see
    /// [`KeyName::new`].
    pub fn record<'a>(
        &mut self,
        now: Now,
        database: Option<u8>,
        keys: impl Iterator<Item = (&'a [u8], bool)>,
    ) {
        let weight = self.interval;
        self.on_time(now);
        for (key, is_write) in keys {
            self.current.add(database, key, is_write, weight);
            self.second.1 += weight;
            self.samples += 1;
        }
        // A burst does not wait for the end of the second.
        if self.samples >= SAMPLES_PER_SECOND {
            (self.interval, self.samples) = (self.interval.saturating_mul(2), 0);
        }
    }

    /// Adapts the interval to the rate of requests, and starts a new period when one is due.
    pub fn on_time(&mut self, now: Now) {
        let now_ns = now.mono_ns;
        let (second_ns, accesses) = self.second;
        if now_ns >= second_ns + SECOND_NS {
            self.interval = accesses.div_ceil(SAMPLES_PER_SECOND).next_power_of_two();
            (self.second, self.samples) = ((now_ns, 0), 0);
        }
        let (_, current_ns) = *self.began_ns.get_or_insert((now_ns, now_ns));
        if now_ns >= current_ns + PERIOD_NS {
            std::mem::swap(&mut self.current, &mut self.previous);
            self.current.clear();
            self.began_ns = Some((current_ns, now_ns));
        }
    }

    /// The estimated accesses of a key in both periods; zero if it is not among the hot keys.
    pub fn accesses(&self, database: Option<u8>, key: &[u8]) -> u64 {
        let hash = KeyName::hash_of(database, key);
        let tables = [&self.current, &self.previous].into_iter();
        let found = tables.filter_map(|table| Some(&table.keys[table.find(hash)?].0));
        found.map(|key| key.reads + key.writes).sum()
    }

    /// The keys of both periods.
    pub fn report(&self, now: Now) -> HotKeys {
        let entries = self.current.keys.iter().chain(&self.previous.keys);
        let used = entries.filter(|(_, rank)| *rank > 0);
        let mut keys: Vec<HotKey> = used.map(|(key, _)| key.clone()).collect();
        keys.sort_unstable_by_key(|key| key.name.hash);
        keys.dedup_by(|later, first| {
            let is_same = later.name.hash == first.name.hash;
            if is_same {
                first.reads += later.reads;
                first.writes += later.writes;
            }
            is_same
        });
        let began_ns = self.began_ns.map_or(now.mono_ns, |(previous, _)| previous);
        HotKeys {
            window_ms: now.mono_ns.saturating_sub(began_ns).max(SECOND_NS) / 1_000_000,
            accesses: self.current.accesses + self.previous.accesses,
            keys,
        }
    }
}

#[cfg(test)]
mod tests {
    use mds_types::database::key_in;

    use super::*;
    use crate::activity::NAME_BYTES_MAX;

    fn at_us(us: u64) -> Now {
        Now {
            mono_ns: us * 1_000,
            wall_us: us,
        }
    }

    /// Returns whether the request was sampled.
    fn read(sampler: &mut HotKeySampler, us: u64, database: Option<u8>, key: &[u8]) -> bool {
        let is_taken = sampler.takes_next();
        if is_taken {
            sampler.record(at_us(us), database, [(key, false)].into_iter());
        }
        is_taken
    }

    #[test]
    fn few_requests_are_counted_exactly_under_the_name_that_the_application_uses() {
        let mut sampler = HotKeySampler::new(1);
        for us in 0..100 {
            read(&mut sampler, us, Some(3), b"a");
            read(&mut sampler, us, None, &key_in(3, b"a"));
        }
        read(&mut sampler, 100, None, b"a");
        sampler.record(at_us(100), Some(3), [(&b"a"[..], true)].into_iter());
        let mut keys = sampler.report(at_us(100)).keys;
        keys.sort_by_key(|key| key.name.database);
        let seen = keys.iter();
        let seen = seen.map(|it| (it.name.database, &it.name.start[..], it.reads, it.writes));
        let expected = [(None, &b"a"[..], 1, 0), (Some(3), &b"a"[..], 200, 1)];
        assert_eq!(seen.collect::<Vec<_>>(), expected);
        assert_eq!(sampler.accesses(Some(3), b"a"), 201);
        assert_eq!(sampler.accesses(Some(2), b"a"), 0);
    }

    #[test]
    fn a_hot_key_is_found_among_many_by_a_bounded_sample() {
        let mut sampler = HotKeySampler::new(2);
        // 100,000 requests per second for 10 s. A regular pattern must not bias the sample.
        let mut samples = 0;
        for n in 0..1_000_000u64 {
            let key = if n % 16 == 0 { 0 } else { n };
            samples += u64::from(read(&mut sampler, n * 10, None, &key.to_be_bytes()));
        }
        assert!(samples < 20 * SAMPLES_PER_SECOND, "{samples}");
        let mut report = sampler.report(at_us(10_000_000));
        assert_eq!(report.window_ms, 10_000);
        assert!(report.accesses.abs_diff(1_000_000) < 50_000);
        assert_eq!(report.keys.len(), KEYS_MAX);
        report.keys.sort_by_key(|key| std::cmp::Reverse(key.reads));
        let [hot, next, ..] = &report.keys[..] else {
            unreachable!()
        };
        assert_eq!(hot.name.start, [0; 8]);
        assert!(hot.reads.abs_diff(62_500) < 10_000, "{}", hot.reads);
        assert!(next.reads <= 256, "{}", next.reads);
    }

    #[test]
    fn a_key_is_forgotten_after_two_periods_and_sampling_becomes_exact_again() {
        let mut sampler = HotKeySampler::new(3);
        for us in 0..50_000 {
            read(&mut sampler, us, None, b"burst");
        }
        for second in 1..=59 {
            sampler.on_time(at_us(second * 1_000_000));
        }
        assert!(sampler.accesses(None, b"burst") > 40_000);
        assert!(read(&mut sampler, 59_000_000, None, b"late"));
        assert!(read(&mut sampler, 60_000_000, None, b"late"));
        let report = sampler.report(at_us(60_000_000));
        assert_eq!((report.window_ms, report.accesses), (30_000, 2));
        assert_eq!((report.keys.len(), report.keys[0].reads), (1, 2));
    }

    #[test]
    fn long_names_are_cut_and_still_told_apart() {
        let mut sampler = HotKeySampler::new(4);
        for last in *b"ab" {
            read(
                &mut sampler,
                0,
                None,
                &[&[b'x'; 9_999][..], &[last]].concat(),
            );
        }
        let keys = sampler.report(at_us(0)).keys;
        let sizes = keys.iter().map(|it| (it.name.start.len(), it.name.length));
        assert_eq!(sizes.collect::<Vec<_>>(), [(NAME_BYTES_MAX, 10_000); 2]);
    }
}
