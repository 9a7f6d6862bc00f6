//! Which slot, and so which partition, a key belongs to.
//!
//! As in Redis Cluster: CRC16 (XMODEM: polynomial 0x1021, initial value 0) of the key,
//! modulo 16384. If the key contains a `{...}` with something inside, only that part is hashed, so
//! that related keys can be kept together. Every Redis Cluster client computes the same number and
//! can therefore route straight to a replica.
//!
//! A partition is a contiguous range of slots. The partition count is a power of two and fixed when
//! the cluster is born, so a partition is the high bits of the slot.

use std::sync::LazyLock;

use crate::ids::PartitionId;
use crate::limits::SLOT_COUNT;

/// `CRC16[n][byte]` is the CRC of that byte followed by `n` zeros, so four bytes take one step.
const CRC16: [[u16; 256]; 4] = crc16_tables();

const fn crc16_tables() -> [[u16; 256]; 4] {
    let mut tables = [[0u16; 256]; 4];
    let mut byte = 0;
    while byte < 256 {
        let mut crc = (byte as u16) << 8;
        let mut bit = 0;
        while bit < 32 {
            crc = if crc & 0x8000 != 0 {
                (crc << 1) ^ 0x1021
            } else {
                crc << 1
            };
            tables[bit / 8][byte] = crc;
            bit += 1;
        }
        byte += 1;
    }
    tables
}

fn crc16(bytes: &[u8]) -> u16 {
    let of = |zeros: usize, byte: u8| CRC16[zeros][usize::from(byte)];
    let (words, rest) = bytes.as_chunks();
    let crc = words.iter().fold(0u16, |crc, &[a, b, c, d]| {
        let [high, low] = crc.to_be_bytes();
        of(3, a ^ high) ^ of(2, b ^ low) ^ of(1, c) ^ of(0, d)
    });
    let step = |crc: u16, byte: &u8| (crc << 8) ^ of(0, (crc >> 8) as u8 ^ byte);
    rest.iter().fold(crc, step)
}

/// The part of the key that is hashed: the first non-empty `{tag}`, else all of it.
fn hashed_part(key: &[u8]) -> &[u8] {
    // The form of all keys in databases.
    if let [0, b'{', tag, b'}', ..] = key
        && *tag != b'}'
    {
        return std::slice::from_ref(tag);
    }
    let Some(open) = memchr::memchr(b'{', key) else {
        return key;
    };
    let rest = &key[open + 1..];
    match rest.iter().position(|&byte| byte == b'}') {
        Some(length) if length > 0 => &rest[..length],
        _ => key,
    }
}

/// The slot of a key, `0..16384`.
pub fn slot_of(key: &[u8]) -> u16 {
    crc16(hashed_part(key)) % SLOT_COUNT
}

/// For each slot two bytes that are in it, and that can be a key's `{tag}`.
static TAGS: LazyLock<Vec<[u8; 2]>> = LazyLock::new(|| {
    let mut tags = vec![[0; 2]; usize::from(SLOT_COUNT)];
    for tag in (0..=u16::MAX).map(u16::to_be_bytes) {
        if !tag.contains(&b'}') {
            tags[usize::from(crc16(&tag) % SLOT_COUNT)] = tag;
        }
    }
    tags
});

/// A tag that puts a key into this slot.
pub fn tag_of_slot(slot: u16) -> [u8; 2] {
    TAGS[usize::from(slot % SLOT_COUNT)]
}

/// The partition of a slot, for a partition count that is a power of two up to 16384.
pub fn partition_of_slot(slot: u16, partition_count: u16) -> PartitionId {
    PartitionId((u32::from(slot) * u32::from(partition_count) / u32::from(SLOT_COUNT)) as u16)
}

/// The partition of a key.
pub fn partition_of(key: &[u8], partition_count: u16) -> PartitionId {
    partition_of_slot(slot_of(key), partition_count)
}

/// The slots of a partition, first and last.
pub fn slots_of(partition: PartitionId, partition_count: u16) -> (u16, u16) {
    let width = SLOT_COUNT / partition_count;
    (partition.0 * width, partition.0 * width + (width - 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_those_of_redis_cluster() {
        assert_eq!(crc16(b"123456789"), 0x31c3);
        // As `CLUSTER KEYSLOT` of Redis 7 answers.
        for (key, slot) in [
            ("foo", 12182),
            ("bar", 5061),
            ("hello", 866),
            ("{user1000}.following", 3443),
        ] {
            assert_eq!(slot_of(key.as_bytes()), slot, "{key}");
        }
    }

    #[test]
    fn only_the_first_non_empty_tag_counts() {
        assert_eq!(slot_of(b"{user1000}.following"), slot_of(b"user1000"));
        assert_eq!(hashed_part(b"foo{}{bar}"), b"foo{}{bar}");
        assert_eq!(hashed_part(b"foo{{bar}}zap"), b"{bar");
        assert_eq!(hashed_part(b"foo{bar}{zap}"), b"bar");
        assert_eq!(hashed_part(b"foo{bar"), b"foo{bar");
    }

    #[test]
    fn there_is_a_tag_for_every_slot() {
        for slot in 0..SLOT_COUNT {
            let [one, other] = tag_of_slot(slot);
            assert_eq!(slot_of(&[0, b'{', one, other, b'}', b'x']), slot);
        }
    }

    #[test]
    fn partitions_cut_the_slots_into_equal_ranges() {
        for bits in 0..=14 {
            let partition_count = 1u16 << bits;
            let mut next_slot = 0;
            for partition in 0..partition_count {
                let (first, last) = slots_of(PartitionId(partition), partition_count);
                assert_eq!(first, next_slot);
                assert_eq!(
                    partition_of_slot(first, partition_count),
                    PartitionId(partition)
                );
                assert_eq!(
                    partition_of_slot(last, partition_count),
                    PartitionId(partition)
                );
                next_slot = last + 1;
            }
            assert_eq!(next_slot, SLOT_COUNT);
        }
    }
}
