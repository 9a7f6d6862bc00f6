//! The whole Bloom filter of one table, in memory.
//!
//! The filters of a large tree exceed the CPU's caches, so a probe mostly waits for memory. A
//! lookup therefore [prefetches](Filter::prefetch) the bits of all runs before it tests any.

use std::fs::File;

use lsm_tree::table::BlockHandle;
use lsm_tree::table::block::BlockType;
use lsm_tree::table::filter::standard_bloom::StandardBloomFilterReader;
use lsm_tree::{Slice, Table};
use mds_types::prefetch::prefetch;

use super::index::BlockIndex;
use super::pinned::{for_each_entry, read_block};

/// `magic 4 | type 1 | type of the hash 1 | number of bits 8 | number of hashes 8`
const HEADER_BYTES: usize = 22;

/// The library derives the distance between the first two bits of a key with this factor.
const SECOND_HASH_FACTOR: u64 = 0x517c_c1b7_2722_0a95;

#[derive(Default)]
pub(super) struct Filter {
    /// One for the table, one for each of the `ranges`, or none.
    partitions: Vec<Slice>,
    ranges: Option<BlockIndex>,
    /// The length of the prefix that all keys of the table share.
    shared_bytes: usize,
    /// The head of each range's last key. It takes less memory to search these.
    heads: Vec<u64>,
    bytes: usize,
}

/// The eight bytes of a key behind the shared ones, padded with zeroes.
fn head_of(key: &[u8], shared_bytes: usize) -> u64 {
    let rest = key.get(shared_bytes..).unwrap_or_default();
    if let Some(head) = rest.first_chunk() {
        return u64::from_be_bytes(*head);
    }
    let mut padded = [0; size_of::<u64>()];
    padded[..rest.len()].copy_from_slice(rest);
    u64::from_be_bytes(padded)
}

impl Filter {
    /// `None` if the file cannot be read, or is damaged.
    pub(super) fn load(table: &Table, file: &File) -> Option<Filter> {
        let keys = &table.metadata.key_range;
        let pairs = keys.min().iter().zip(keys.max().iter());
        let mut filter = Filter {
            shared_bytes: pairs.take_while(|(first, last)| first == last).count(),
            ..Filter::default()
        };
        let read = |at: BlockHandle| Some(read_block(file, at, BlockType::Filter)?.data);
        if let Some(top) = table.regions.filter_tli {
            let ranges = filter.ranges.insert(BlockIndex::default());
            for_each_entry(file, top, &mut |key, at| {
                filter.partitions.push(read(at)?);
                filter.heads.push(head_of(key, filter.shared_bytes));
                ranges.push(key, at.offset().0, at.size())
            })?;
        } else if let Some(at) = table.regions.filter {
            filter.partitions.push(read(at)?);
        }
        let partition_bytes: usize = filter.partitions.iter().map(|bytes| bytes.len()).sum();
        filter.bytes = partition_bytes
            + size_of_val(&filter.heads[..])
            + filter.ranges.as_ref().map_or(0, BlockIndex::bytes);
        Some(filter)
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// For a key within the table's range.
    fn partition_of(&self, key: &[u8]) -> Option<&Slice> {
        let Some(ranges) = &self.ranges else {
            return self.partitions.first();
        };
        let head = head_of(key, self.shared_bytes);
        let mut number = self.heads.partition_point(|last| *last < head);
        if self.heads.get(number) == Some(&head) {
            number = ranges.find(key)?.number;
        }
        self.partitions.get(number)
    }

    /// Starts to load what [`Filter::excludes`] reads first. It changes no result.
    pub(super) fn prefetch(&self, key: &[u8], hash: u64) {
        let partition = self.partition_of(key);
        let Some((header, bits)) = partition.and_then(|bytes| bytes.split_at_checked(HEADER_BYTES))
        else {
            return;
        };
        prefetch(header);
        for byte in first_bytes(bits, hash) {
            prefetch(byte);
        }
    }

    /// Whether the table certainly lacks a key within its range.
    pub(super) fn excludes(&self, key: &[u8], hash: u64) -> bool {
        let partition = self.partition_of(key);
        let reader = partition.and_then(|bytes| StandardBloomFilterReader::new(bytes).ok());
        reader.is_some_and(|reader| !reader.contains_hash(hash))
    }
}

/// The bytes with the first two bits of a hash. They exclude three of four absent keys.
fn first_bytes(bits: &[u8], hash: u64) -> impl Iterator<Item = &u8> {
    let second = hash.wrapping_add((hash >> 32).wrapping_mul(SECOND_HASH_FACTOR));
    [hash, second].into_iter().filter_map(move |hash| {
        let bit = hash.checked_rem(8 * bits.len() as u64)?;
        bits.get((bit / 8) as usize)
    })
}

#[cfg(test)]
mod tests {
    use lsm_tree::table::filter::standard_bloom::Builder;

    use super::*;

    #[test]
    fn the_prefetched_bytes_are_those_that_the_library_sets() {
        for keys in [1_000, 3_277, 100_000] {
            for number in 0..20_u64 {
                let hash = Builder::get_hash(&number.to_be_bytes());
                let mut builder = Builder::with_bpk(keys, 10.0);
                builder.set_with_hash(hash);
                let filter = builder.build();
                let bytes = first_bytes(&filter[HEADER_BYTES..], hash);
                assert_eq!(bytes.filter(|byte| **byte != 0).count(), 2);
            }
        }
    }
}
