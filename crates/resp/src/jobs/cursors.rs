//! The cursors of `SCAN`: one number that says where a walk over all keys stands.
//!
//! A cursor has to mean the same on every node and after any time. It holds the partition, and a
//! hash of the last key that was read:
//!
//! ```text
//! cursor = (partition + 1) << bits | hash of the key (so many bits; 0: the partition's beginning)
//! ```
//!
//! [`mds_node::listing`] says how many bits the hash has, and how its key is found again.

use mds_node::listing::hash_bits;
use mds_types::PartitionId;

/// Where a walk stands, as far as the cursor itself says.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Position {
    /// The partition to go on in.
    pub(crate) partition: PartitionId,
    /// Hash of the last key returned from it; none at its beginning.
    pub(crate) key_hash: Option<u64>,
}

impl Position {
    pub(crate) fn encode(self, partition_count: u16) -> u64 {
        let above = (u64::from(self.partition.0) + 1) << hash_bits(partition_count);
        above | self.key_hash.unwrap_or(0)
    }

    /// None for a number that is no cursor of a cluster with this many partitions. Zero is the
    /// beginning.
    pub(crate) fn decode(cursor: u64, partition_count: u16) -> Option<Position> {
        let bits = hash_bits(partition_count);
        let hash = cursor & ((1 << bits) - 1);
        let partition = match cursor >> bits {
            0 if hash == 0 => 0,
            0 => return None,
            above => u16::try_from(above - 1).ok()?,
        };
        (partition < partition_count).then_some(Position {
            partition: PartitionId(partition),
            key_hash: (hash != 0).then_some(hash),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mds_node::listing::key_hash;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn cursors_round_trip(
            bits in 0u32..=14,
            partition: u16,
            key in prop::option::of(".{1,9}"),
        ) {
            let partition_count = 1u16 << bits;
            let position = Position {
                partition: PartitionId(partition % partition_count),
                key_hash: key.map(|key| key_hash(key.as_bytes(), hash_bits(partition_count))),
            };
            let cursor = position.encode(partition_count);
            prop_assert_ne!(cursor, 0);
            // Some clients read cursors into floating-point numbers.
            prop_assert!(cursor < 1 << 53);
            // Scripts scan a database, which has one partition. Lua prints 14 digits.
            prop_assert!(partition_count > 1 || cursor < 10_u64.pow(14));
            prop_assert_eq!(Position::decode(cursor, partition_count), Some(position));
        }

        #[test]
        fn any_number_is_a_cursor_or_is_refused(cursor: u64, bits in 0u32..=14) {
            if let Some(position) = Position::decode(cursor, 1 << bits) {
                prop_assert!(cursor == 0 || position.encode(1 << bits) == cursor);
            }
        }
    }

    /// A cursor is to hold for any time, over upgrades too.
    #[test]
    fn cursors_of_the_usual_number_of_partitions_are_what_they_were() {
        for partition_count in [1, 16, 256] {
            assert_eq!(
                hash_bits(partition_count),
                44,
                "{partition_count} partitions"
            );
        }
        assert_eq!(hash_bits(1 << 14), 38);
    }

    #[test]
    fn a_sequencer_makes_the_same_cursors() {
        let position = Position {
            partition: PartitionId(0),
            key_hash: Some(key_hash(b"k", hash_bits(1))),
        };
        assert_eq!(mds_node::listing::database_cursor(b"k"), position.encode(1));
    }
}
