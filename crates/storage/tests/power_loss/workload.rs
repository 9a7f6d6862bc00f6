//! The records that a history writes.

use std::sync::LazyLock;

use bytes::Bytes;
use mds_storage::store::Facts;
use mds_types::random::SplitMix64;
use mds_types::{Body, Epoch, Hlc, NodeId, Record, Version};

/// Enough for the scrub of a partition to save its position.
pub(crate) const KEYS: u64 = 640;

/// One key in so many has values that the engine stores in blob files.
const LARGE_KEY_EVERY: u64 = 40;

const POOL_BYTES: usize = 128 * 1024;

/// Values are slices of these. The first does not compress.
static POOLS: LazyLock<[Bytes; 2]> = LazyLock::new(|| {
    let mut random = SplitMix64::new(0);
    let noise = Vec::from_iter((0..POOL_BYTES).map(|_| random.draw() as u8));
    let repeated = noise.chunks(32).flat_map(|part| part.repeat(2));
    let repeated = Bytes::from_iter(repeated.take(POOL_BYTES));
    [noise.into(), repeated]
});

pub(crate) fn key(number: u64) -> Bytes {
    format!("key-{number:04}").into()
}

/// The keys of one batch, each once. Those with large values come up more often than others.
pub(crate) fn some_keys(random: &mut SplitMix64) -> Vec<u64> {
    let mut keys = Vec::from_iter((0..=random.below(24)).map(|_| random.below(KEYS)));
    let large = (0..random.below(3)).map(|_| random.below(KEYS / LARGE_KEY_EVERY));
    keys.extend(large.map(|number| number * LARGE_KEY_EVERY));
    keys.sort_unstable();
    keys.dedup();
    keys
}

pub(crate) fn record(number: u64, time: u64, epoch: Epoch, random: &mut SplitMix64) -> Record {
    let length = if number.is_multiple_of(LARGE_KEY_EVERY) {
        33_000 + random.below(4_000)
    } else if random.below(8) == 0 {
        random.below(3_000)
    } else {
        random.below(200)
    };
    let pool = &POOLS[usize::from(random.below(4) == 0)];
    let start = random.below(POOL_BYTES as u64 - length);
    let value = pool.slice(start as usize..(start + length) as usize);
    let (body, expires_at_ms) = match random.below(16) {
        0..2 => (Body::Tombstone, None),
        2 => (Body::Value(value), Some(1_000_000 + time)),
        _ => (Body::Value(value), None),
    };
    Record {
        key: key(number),
        version: Version {
            hlc: Hlc(time),
            node: NodeId(1),
        },
        epoch,
        expires_at_ms,
        body,
    }
}

/// With it the store keeps totals, and an index of deadlines in the engine.
pub(crate) fn describe(_key: &[u8], _body: &Body, expires_at_ms: Option<u64>) -> Facts {
    Facts {
        deadline_ms: expires_at_ms,
        has_ttl: expires_at_ms.is_some(),
        ..Facts::default()
    }
}
