//! The keys and values that a seed writes.

use std::sync::LazyLock;

use bytes::Bytes;
use mds_types::random::SplitMix64;
use mds_types::{Body, Epoch, Hlc, NodeId, Record, Version};

use crate::disk::{KIB, MIB};

/// Values are slices of these pools, so that the model takes little memory and time.
const POOL_BYTES: u64 = MIB;

static NOISE: LazyLock<Bytes> = LazyLock::new(|| pool(|number| number.to_le_bytes()));
static TEXT: LazyLock<Bytes> = LazyLock::new(|| {
    let words = [b"{\"name\":", b"\"orders\"", b",\"id\":17", b"[false]}"];
    pool(|number| *words[number as usize % words.len()])
});

fn pool(word: impl Fn(u64) -> [u8; 8]) -> Bytes {
    let mut random = SplitMix64::new(0);
    let words: Vec<_> = (0..POOL_BYTES / 8).map(|_| word(random.draw())).collect();
    words.into_flattened().into()
}

/// The sizes of values. Only `Mixed` has compressible ones, which would hide garbage from a bound.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Sizes {
    Tiny,
    Small,
    Medium,
    Large,
    Mixed,
}

impl Sizes {
    pub(crate) fn of_seed(seed: u64) -> Sizes {
        [Sizes::Medium, Sizes::Large, Sizes::Small, Sizes::Mixed][seed as usize % 4]
    }

    /// The number of keys whose values take about so many bytes.
    pub(crate) fn keys_for(self, bytes: u64) -> u64 {
        let mut random = SplitMix64::new(0);
        let sample: u64 = (0..1_000).map(|_| self.length(&mut random)).sum();
        bytes * 1_000 / sample
    }

    fn length(self, random: &mut SplitMix64) -> u64 {
        let range = match self {
            Sizes::Tiny => 50..150,
            Sizes::Small => 500..950,
            Sizes::Medium => KIB..8 * KIB,
            Sizes::Large => 33 * KIB..100 * KIB,
            Sizes::Mixed => match random.below(200) {
                0 => 64 * KIB..400 * KIB,
                1..4 => 8 * KIB..64 * KIB,
                // Around the lengths from which the engine stores values apart, now and in 0.5.0.
                4..7 => 32 * KIB - 80..32 * KIB + 8,
                7..20 => KIB - 80..KIB + 8,
                20..30 => 0..2,
                30..80 => KIB..8 * KIB,
                _ => 2..KIB,
            },
        };
        range.start + random.below(range.end - range.start)
    }

    pub(crate) fn value(self, random: &mut SplitMix64) -> Bytes {
        let length = self.length(random);
        let start = random.below(POOL_BYTES - length);
        let pool = if self == Sizes::Mixed && random.coin() {
            &TEXT
        } else {
            &NOISE
        };
        pool.slice(start as usize..(start + length) as usize)
    }
}

/// The key with this number. A few are longer than a block of a table.
pub(crate) fn key_bytes(key: u64) -> Bytes {
    let padding = if key % 499 == 7 { 5_000 } else { key % 9 };
    format!("{key:06}{}", "k".repeat(padding as usize)).into()
}

pub(crate) fn key_number(key: &[u8]) -> u64 {
    str::from_utf8(&key[..6]).unwrap().parse().unwrap()
}

/// One write. Time is a counter that each write advances by one.
#[derive(Clone)]
pub(crate) struct Write {
    pub(crate) key: u64,
    pub(crate) time: u64,
    /// `None` deletes the key.
    pub(crate) value: Option<Bytes>,
    pub(crate) expires_at: Option<u64>,
}

impl Write {
    pub(crate) fn version(&self) -> Version {
        Version {
            hlc: Hlc(self.time),
            node: NodeId(1),
        }
    }

    pub(crate) fn record(&self, epoch: Epoch) -> Record {
        Record {
            key: key_bytes(self.key),
            version: self.version(),
            epoch,
            expires_at_ms: self.expires_at,
            body: self.value.clone().map_or(Body::Tombstone, Body::Value),
        }
    }

    /// Whether a collection at this time removes it.
    pub(crate) fn is_dead_at(&self, time: u64) -> bool {
        let has_expired = self.expires_at.is_some_and(|expiry| expiry <= time);
        self.time <= time && (self.value.is_none() || has_expired)
    }
}

/// The number of keys of [`mixed_write`].
pub(crate) const MIXED_KEYS: u64 = 1_000;

/// A write of any kind. It depends only on its arguments, so two processes agree on it.
pub(crate) fn mixed_write(seed: u64, time: u64) -> Write {
    let mut random = SplitMix64::new(seed.rotate_left(32) ^ time).split();
    let key = match random.below(4) {
        0 => random.below(20),
        1 => time % MIXED_KEYS,
        _ => random.below(MIXED_KEYS),
    };
    let value = (random.below(5) > 0).then(|| Sizes::Mixed.value(&mut random));
    let expires = value.is_some() && random.below(5) == 0;
    let expires_at = expires.then(|| time + random.below(1_000));
    Write {
        key,
        time,
        value,
        expires_at,
    }
}
