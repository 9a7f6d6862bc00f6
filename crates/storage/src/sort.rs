//! Sorting by keys that lie scattered in memory.

/// Fewer keys are sorted by comparing them whole.
const RADIX_KEYS_MIN: usize = 16;

/// Bounds the passes over keys of which each pass separates only a few.
const PASSES_MAX: u32 = 4;

/// Sorts by key. Keys tend to begin alike, so it sorts by a copy of the eight bytes after their
/// common prefix, and repeats that for the keys in which those are equal. The sort is stable.
pub fn sort_by_key_bytes<T>(items: &mut [T], key_of: impl Fn(&T) -> &[u8]) {
    sort_in_passes(items, &key_of, PASSES_MAX);
}

fn sort_in_passes<T>(items: &mut [T], key_of: &impl Fn(&T) -> &[u8], passes_left: u32) {
    if items.len() < RADIX_KEYS_MIN || passes_left == 0 {
        return items.sort_by(|a, b| key_of(a).cmp(key_of(b)));
    }
    let mut common = key_of(&items[0]);
    for key in items.iter().map(key_of) {
        if !key.starts_with(common) {
            common = &common[..common.iter().zip(key).take_while(|(a, b)| a == b).count()];
        }
    }
    let skipped = common.len();
    let head = |item: &T| {
        let bytes = key_of(item)[skipped..].iter().zip((0..8).rev());
        bytes.fold(0, |head, (byte, at)| head | u64::from(*byte) << (8 * at))
    };
    items.sort_by_cached_key(head);
    for alike in items.chunk_by_mut(|a, b| head(a) == head(b)) {
        sort_in_passes(alike, key_of, passes_left - 1);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use mds_types::random::SplitMix64;

    use super::*;

    #[test]
    fn the_order_is_that_of_a_stable_sort() {
        let mut random = SplitMix64::new(1);
        for count in [0, 1, 15, 16, 200, 3_000] {
            let mut items = Vec::new();
            for number in 0..count {
                // Keys repeat, are prefixes of each other, and may differ only in trailing zeroes.
                let parts = random.below(8);
                let key = (0..parts).flat_map(|_| [random.below(2) as u8; 7]);
                items.push((Vec::from_iter(key), number));
            }
            let mut expected = items.clone();
            expected.sort();
            sort_by_key_bytes(&mut items, |(key, _)| key);
            assert_eq!(items, expected);
        }
    }

    #[test]
    fn keys_with_several_long_prefixes_are_each_read_only_a_few_times() {
        let mut random = SplitMix64::new(2);
        let prefixes = ["session:web:", "queue:mail:"].into_iter().cycle();
        let keys = prefixes.map(|prefix| format!("{prefix}{}", random.below(1_000_000)));
        let mut keys = Vec::from_iter(keys.take(10_000));
        let reads = Cell::new(0);
        sort_by_key_bytes(&mut keys, |key| {
            reads.update(|count| count + 1);
            key.as_bytes()
        });
        assert!(keys.is_sorted());
        assert!(reads.get() < 10 * keys.len(), "{} reads", reads.get());
    }
}
