//! Sorting by keys that lie scattered in memory.

/// Sorts by key. Keys tend to begin alike, so it sorts by a copy of the eight bytes after their
/// common prefix, and compares whole keys only where those are equal. The sort is stable.
pub fn sort_by_key_bytes<T>(items: &mut [T], key_of: impl Fn(&T) -> &[u8]) {
    let [first, _, ..] = &*items else { return };
    let mut common = key_of(first);
    for key in items.iter().map(&key_of) {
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
        alike.sort_by(|a, b| key_of(a).cmp(key_of(b)));
    }
}
