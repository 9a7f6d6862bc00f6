//! Fence pointers: which table of a run can hold a key.
//!
//! A lookup asks every run, and most runs have no such table. So the first bytes of each table's
//! first and last key are kept together, as integers. Whole keys are compared only if those tie.

use std::cmp::Ordering;
use std::sync::Arc;

use crate::engine::lsm::data_file::TableFile;

/// The first 16 bytes of a key, padded with zeroes. A greater key never has a smaller head.
type Head = u128;

fn head_of(key: &[u8]) -> Head {
    if let Some(first_bytes) = key.first_chunk() {
        return Head::from_be_bytes(*first_bytes);
    }
    let mut padded = [0; size_of::<Head>()];
    padded[..key.len()].copy_from_slice(key);
    Head::from_be_bytes(padded)
}

/// The key of a lookup.
#[derive(Clone, Copy)]
pub(super) struct Sought<'a> {
    key: &'a [u8],
    head: Head,
}

impl Sought<'_> {
    pub(super) fn new(key: &[u8]) -> Sought<'_> {
        let head = head_of(key);
        Sought { key, head }
    }
}

/// The first and the last key of a table.
pub(super) trait KeyBounds {
    fn first(&self) -> &[u8];
    fn last(&self) -> &[u8];
}

impl KeyBounds for Arc<TableFile> {
    fn first(&self) -> &[u8] {
        self.first_key()
    }

    fn last(&self) -> &[u8] {
        self.last_key()
    }
}

struct Fence {
    first: Head,
    last: Head,
}

/// One fence for each table of a run.
pub(super) struct Fences(Vec<Fence>);

impl Fences {
    pub(super) fn of(run: &[impl KeyBounds]) -> Fences {
        let fences = run.iter().map(|table| Fence {
            first: head_of(table.first()),
            last: head_of(table.last()),
        });
        Fences(fences.collect())
    }

    /// The index of the table whose range has the key. `run` is the one that they were made of.
    pub(super) fn table_of(&self, run: &[impl KeyBounds], sought: Sought<'_>) -> Option<usize> {
        let below = self.0.partition_point(|fence| fence.last < sought.head);
        let tied = self.0[below..].partition_point(|fence| fence.last == sought.head);
        let tied_below = run[below..][..tied].partition_point(|table| table.last() < sought.key);
        let index = below + tied_below;
        let is_within = match self.0.get(index)?.first.cmp(&sought.head) {
            Ordering::Less => true,
            Ordering::Equal => run[index].first() <= sought.key,
            Ordering::Greater => false,
        };
        is_within.then_some(index)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    impl KeyBounds for &[Vec<u8>] {
        fn first(&self) -> &[u8] {
            &self[0]
        }

        fn last(&self) -> &[u8] {
            &self[self.len() - 1]
        }
    }

    /// Keys end before, at and after the end of the head, and may differ only in trailing zeroes.
    fn any_key() -> impl Strategy<Value = Vec<u8>> {
        let part = prop::sample::select(vec![vec![0], vec![1], vec![0; 8], vec![1; 8]]);
        prop::collection::vec(part, 1..6).prop_map(|parts| parts.concat())
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn it_finds_what_a_linear_search_finds(
            stored in prop::collection::btree_set(any_key(), 0..60),
            keys_in_table in 1..4_usize,
            others in prop::collection::vec(any_key(), 40),
        ) {
            let stored = Vec::from_iter(stored);
            let run = Vec::from_iter(stored.chunks(keys_in_table));
            let fences = Fences::of(&run);
            for key in stored.iter().chain(&others) {
                let has_key = |table: &&[Vec<u8>]| {
                    KeyBounds::first(table) <= &key[..] && &key[..] <= KeyBounds::last(table)
                };
                let found = fences.table_of(&run, Sought::new(key));
                prop_assert_eq!(found, run.iter().position(has_key));
            }
        }
    }
}
