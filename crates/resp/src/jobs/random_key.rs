//! `RANDOMKEY`.
//!
//! An ordered store cannot fetch its nth key. So a front-end remembers how a keyspace divides into
//! ranges of at most one page, and how many keys each has had. A call draws a range by that number,
//! reads it, and draws one of its keys. In a keyspace of many ranges, each read also draws a
//! **sample** for later calls, which then only check that their key still exists.
//!
//! **Invariants**
//!
//! 1. The ranges cover the keyspace. What is remembered decides only how likely a key is: the reply
//!    has just been read, and nil means that this call has found all ranges empty.
//! 2. A call first reads ranges of unknown size, up to a limit. So all keys are equally likely from
//!    the first call on in a small keyspace, and after some calls in a large one.
//! 3. It then reads the next range in turn, so that those which have grown are noticed. With
//!    samples, only one call in [`SAMPLE_KEYS`] does, or one in each [`TURN_EVERY_NS`].
//! 4. Each key of a sample is drawn independently, and is used once.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use mds_commands::Reply;
use mds_node::api::{Now, Op, Outcome, RequestError};
use mds_types::PartitionId;
use mds_types::random::SplitMix64;

use super::failed;
use super::walk::{WHOLE_PAGE, listing};
use crate::connection::space::Space;

/// The ranges of unknown size that one call reads, at most.
const EXPLORED_MAX: usize = 256;

/// The memory of the ranges of a keyspace, at most. It suffices for about 30 million short keys.
const RANGES_BYTES_MAX: usize = 4 * 1024 * 1024;
const RANGE_BYTES: usize = 48;

/// A keyspace has samples from so many ranges on.
const SAMPLED_RANGES_MIN: usize = 16;

/// The keys of a sample, and the memory of all samples of a keyspace, at most.
const SAMPLE_KEYS: usize = 32;
const SAMPLES_BYTES_MAX: usize = 2 * 1024 * 1024;

/// A call reads the range whose turn it is, if none has for this long.
const TURN_EVERY_NS: u64 = 10_000_000;

/// A partition, and the key after which a range begins.
type Start = (u16, Option<Bytes>);

/// The ranges of one keyspace.
#[derive(Debug, Default)]
pub(crate) struct Ranges {
    /// The number of keys in each, when it was last read.
    sizes: BTreeMap<Start, Option<usize>>,
    /// The ranges without that number.
    unknown: BTreeSet<Start>,
    bytes: usize,
    last_in_turn: Start,
    samples: BTreeMap<Start, Vec<Bytes>>,
    samples_bytes: usize,
    /// The calls that may still leave out the range whose turn it is.
    calls_until_turn: usize,
    next_turn_ns: u64,
}

fn sample_bytes(key: &Bytes) -> usize {
    RANGE_BYTES + key.len()
}

impl Ranges {
    /// Replaces the sample of a range that has these keys.
    fn set_sample(&mut self, start: &Start, keys: &[Bytes], random: &mut SplitMix64) {
        let old = self.samples.remove(start).unwrap_or_default();
        self.samples_bytes -= old.iter().map(sample_bytes).sum::<usize>();
        let is_sampled = self.sizes.len() >= SAMPLED_RANGES_MIN && self.sizes.contains_key(start);
        if keys.len() < SAMPLE_KEYS || !is_sampled {
            return;
        }
        let draw = |_| &keys[random.below(keys.len() as u64) as usize];
        let sample = Vec::from_iter((0..SAMPLE_KEYS).map(draw));
        let bytes: usize = sample.iter().copied().map(sample_bytes).sum();
        if self.samples_bytes + bytes <= SAMPLES_BYTES_MAX {
            self.samples_bytes += bytes;
            let sample = sample.into_iter().map(|key| Bytes::copy_from_slice(key));
            self.samples.insert(start.clone(), sample.collect());
        }
    }

    fn take_sampled(&mut self, start: &Start) -> Option<Bytes> {
        let key = self.samples.get_mut(start)?.pop()?;
        self.samples_bytes -= sample_bytes(&key);
        Some(key)
    }

    /// Whether a call has to read the range whose turn it is.
    fn is_turn_due(&mut self, now_ns: u64) -> bool {
        if self.calls_until_turn > 0 && self.samples_bytes > 0 && now_ns < self.next_turn_ns {
            self.calls_until_turn -= 1;
            return false;
        }
        self.calls_until_turn = SAMPLE_KEYS - 1;
        self.next_turn_ns = now_ns + TURN_EVERY_NS;
        self.sizes.len() > 1
    }

    fn add(&mut self, start: Start) {
        self.bytes += RANGE_BYTES + start.1.as_ref().map_or(0, Bytes::len);
        self.sizes.insert(start.clone(), None);
        self.unknown.insert(start);
    }

    /// Joins a range to the one before it. The first of a partition stays.
    fn remove(&mut self, start: &Start) {
        if let Some(key) = &start.1
            && self.sizes.remove(start).is_some()
        {
            self.bytes -= RANGE_BYTES + key.len();
            while self.take_sampled(start).is_some() {}
            self.samples.remove(start);
            self.unknown.remove(start);
        }
    }

    fn following(&self, start: &Start) -> Option<&Start> {
        let later = (Bound::Excluded(start), Bound::Unbounded);
        self.sizes.range(later).next().map(|(start, _)| start)
    }

    fn next_in_turn(&mut self) -> Start {
        self.last_in_turn = self
            .following(&self.last_in_turn)
            .cloned()
            .unwrap_or_default();
        self.last_in_turn.clone()
    }

    /// Draws a range by its size. Those without known keys come only if no other is left.
    fn draw(&self, random: &mut SplitMix64, except: &BTreeSet<Start>) -> Option<Start> {
        let sizes = || {
            let left = self
                .sizes
                .iter()
                .filter(|(start, _)| !except.contains(start));
            left.map(|(start, size)| (start, size.unwrap_or(0) as u64))
        };
        let total: u64 = sizes().map(|(_, size)| size).sum();
        let drawn = random.below(total.max(1));
        let mut passed = 0;
        let is_drawn = |(_, size): &(_, u64)| {
            passed += size;
            passed > drawn || total == 0
        };
        sizes().find(is_drawn).map(|(start, _)| start.clone())
    }

    /// Takes the page that was read at a start, and cuts it to that range.
    fn learn(&mut self, start: &Start, keys: &mut Vec<Bytes>, next: Option<Bytes>) {
        let following = self
            .following(start)
            .filter(|(partition, _)| *partition == start.0);
        let end = following.and_then(|(_, key)| key.clone());
        keys.retain(|key| end.as_ref().is_none_or(|end| key <= end));
        self.unknown.remove(start);
        if let Some(size) = self.sizes.get_mut(start) {
            *size = Some(keys.len());
        }
        if let Some(next) = next.filter(|next| end.as_ref().is_none_or(|end| next < end)) {
            self.add((start.0, Some(Bytes::copy_from_slice(&next))));
        }
        if keys.is_empty() {
            self.remove(start);
        }
    }

    /// Forgets ranges beyond the limit. One that has absorbed another is split when it is read.
    fn shrink(&mut self, random: &mut SplitMix64) {
        for _ in 0..EXPLORED_MAX {
            if self.bytes <= RANGES_BYTES_MAX {
                return;
            }
            let index = random.below(self.sizes.len() as u64) as usize;
            if let Some(start) = self.sizes.keys().nth(index).cloned() {
                self.remove(&start);
            }
        }
    }
}

/// The ranges of the keyspaces in which clients have drawn keys.
#[derive(Debug, Default)]
pub(crate) struct KeyRanges(BTreeMap<Option<u8>, Arc<Mutex<Ranges>>>);

impl KeyRanges {
    pub(crate) fn of(&mut self, space: Space, partition_count: u16) -> Arc<Mutex<Ranges>> {
        let new = || {
            let mut ranges = Ranges::default();
            (0..partition_count).for_each(|partition| ranges.add((partition, None)));
            Arc::new(Mutex::new(ranges))
        };
        self.0.entry(space.database()).or_insert_with(new).clone()
    }
}

/// Why a range is read.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Purpose {
    Explore,
    Refresh,
    Draw,
    /// Only this key of its sample is read.
    Check(Bytes),
}

/// One call.
#[derive(Debug)]
pub(crate) struct RandomKey {
    ranges: Arc<Mutex<Ranges>>,
    random: SplitMix64,
    reading: Option<(Start, Purpose)>,
    explored: usize,
    is_refreshed: bool,
    started_ns: u64,
    found_empty: BTreeSet<Start>,
    /// Whether the reply has all keys of the range, shuffled.
    is_for_script: bool,
    reply: Reply,
}

fn lock(ranges: &Mutex<Ranges>) -> MutexGuard<'_, Ranges> {
    ranges.lock().unwrap_or_else(PoisonError::into_inner)
}

impl RandomKey {
    pub(crate) fn new(ranges: Arc<Mutex<Ranges>>, seed: u64, now: Now) -> RandomKey {
        RandomKey {
            ranges,
            random: SplitMix64::new(seed),
            reading: None,
            explored: 0,
            is_refreshed: false,
            started_ns: now.mono_ns,
            found_empty: BTreeSet::new(),
            is_for_script: false,
            reply: Reply::Nil,
        }
    }

    /// A script may draw more than once.
    pub(crate) fn for_script(self) -> RandomKey {
        RandomKey {
            is_for_script: true,
            reply: Reply::Array(Vec::new()),
            ..self
        }
    }

    /// `None` if all ranges are empty.
    pub(super) fn next_page(&mut self) -> Option<Op> {
        let mut ranges = lock(&self.ranges);
        let may_explore = self.explored < EXPLORED_MAX && ranges.bytes < RANGES_BYTES_MAX;
        let (start, purpose) = match ranges.unknown.first().filter(|_| may_explore).cloned() {
            Some(start) => (start, Purpose::Explore),
            None if !std::mem::replace(&mut self.is_refreshed, true)
                && ranges.is_turn_due(self.started_ns) =>
            {
                (ranges.next_in_turn(), Purpose::Refresh)
            }
            None => {
                let start = ranges.draw(&mut self.random, &self.found_empty)?;
                let sampled = (!self.is_for_script).then(|| ranges.take_sampled(&start));
                (
                    start,
                    sampled.flatten().map_or(Purpose::Draw, Purpose::Check),
                )
            }
        };
        drop(ranges);
        self.explored += usize::from(purpose == Purpose::Explore);
        Some(self.read(start, purpose))
    }

    fn read(&mut self, start: Start, purpose: Purpose) -> Op {
        let op = match &purpose {
            Purpose::Check(key) => Op::Get { key: key.clone() },
            _ => Op::Keys(listing(
                PartitionId(start.0),
                None,
                start.1.clone(),
                WHOLE_PAGE,
            )),
        };
        self.reading = Some((start, purpose));
        op
    }

    pub(super) fn on_done(&mut self, result: Result<Outcome, RequestError>) -> Option<Op> {
        let (start, purpose) = self.reading.take()?;
        if let Purpose::Check(key) = purpose {
            let Ok(Outcome::Read { value: Some(_), .. }) = result else {
                return Some(self.read(start, Purpose::Draw));
            };
            self.reply = Reply::Bulk(key);
            return None;
        }
        let Ok(Outcome::Page { records, next }) = result else {
            self.reply = failed(result);
            return None;
        };
        let mut keys = Vec::from_iter(records.into_iter().map(|record| record.key));
        let mut ranges = lock(&self.ranges);
        let known_ranges = ranges.sizes.len();
        ranges.learn(&start, &mut keys, next);
        ranges.set_sample(&start, &keys, &mut self.random);
        // The page of a range that has grown has only its first keys.
        let has_grown = ranges.sizes.len() > known_ranges && self.explored < EXPLORED_MAX;
        let is_final = purpose == Purpose::Draw && !has_grown;
        if is_final {
            ranges.shrink(&mut self.random);
        }
        drop(ranges);
        if keys.is_empty() {
            self.found_empty.insert(start);
        } else if is_final {
            self.reply = self.choose_among(keys);
            return None;
        } else if purpose == Purpose::Draw {
            self.explored += 1;
        }
        self.next_page()
    }

    fn choose_among(&mut self, mut keys: Vec<Bytes>) -> Reply {
        let mut drawn = std::iter::from_fn(|| {
            let index = self.random.below(keys.len().max(1) as u64) as usize;
            (!keys.is_empty()).then(|| Reply::Bulk(keys.swap_remove(index)))
        });
        if self.is_for_script {
            Reply::Array(drawn.collect())
        } else {
            drawn.next().unwrap_or(Reply::Nil)
        }
    }

    pub(super) fn finish(self) -> Reply {
        self.reply
    }
}
