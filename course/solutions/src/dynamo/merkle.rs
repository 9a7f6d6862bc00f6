//! A Merkle tree of fixed shape over the hashes of keys.
//!
//! Positions are numbered level by level from the root, as in a heap.
//!
//! **Invariant.** The hash at a position is the XOR of the hashes of all copies below it. So it
//! does not depend on the order of the writes, and a write updates only one path.

use std::ops::RangeInclusive;

use mds_stages::{Key, hash};

const FANOUT: u32 = 4;
const DEPTH: u32 = 6;
const LEAVES: u32 = FANOUT.pow(DEPTH);
const FIRST_LEAF: u32 = (LEAVES - 1) / (FANOUT - 1);

pub(super) const ROOT: u32 = 0;

pub(super) struct Tree {
    hashes: Vec<u64>,
}

impl Default for Tree {
    fn default() -> Tree {
        let hashes = vec![0; (FIRST_LEAF + LEAVES) as usize];
        Tree { hashes }
    }
}

impl Tree {
    pub(super) fn hash_at(&self, position: u32) -> u64 {
        self.hashes[position as usize]
    }

    /// Adds the hash of a key's copy, or removes it if it has been added before.
    pub(super) fn toggle(&mut self, key: &Key, copy_hash: u64) {
        let mut position = leaf_of(key);
        while position != ROOT {
            self.hashes[position as usize] ^= copy_hash;
            position = (position - 1) / FANOUT;
        }
        self.hashes[ROOT as usize] ^= copy_hash;
    }
}

pub(super) fn leaf_of(key: &Key) -> u32 {
    FIRST_LEAF + (hash(key) % u64::from(LEAVES)) as u32
}

pub(super) fn is_leaf(position: u32) -> bool {
    position >= FIRST_LEAF
}

pub(super) fn children(position: u32) -> RangeInclusive<u32> {
    position * FANOUT + 1..=position * FANOUT + FANOUT
}
