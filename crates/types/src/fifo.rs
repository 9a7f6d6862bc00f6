//! A map of bounded size that forgets its oldest key first.

use std::borrow::Borrow;
use std::collections::{HashMap, VecDeque};
use std::fmt;
use std::hash::{BuildHasher, Hash, RandomState};

/// The values of the last `MAX` keys that were pushed. Nothing shows the hash order, so the hasher
/// `S` changes no result.
pub struct FifoMap<K, V, const MAX: usize, S = RandomState> {
    values: HashMap<K, V, S>,
    order: VecDeque<K>,
}

impl<K: Hash + Eq + Clone, V, const MAX: usize, S: BuildHasher> FifoMap<K, V, MAX, S> {
    /// An empty map.
    pub fn with_hasher(hasher: S) -> Self {
        FifoMap {
            values: HashMap::with_hasher(hasher),
            order: VecDeque::new(),
        }
    }

    /// The value of a key.
    pub fn get<Q: Hash + Eq + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.values.get(key)
    }

    /// The value of a key, to change it. The key gets no younger by that.
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.values.get_mut(key)
    }

    /// Adds a key that has no value. Returns its value, and the value that was dropped for it.
    pub fn push(&mut self, key: K, value: V) -> (&mut V, Option<V>) {
        let is_full = self.order.len() >= MAX;
        let oldest = self.order.pop_front_if(|_| is_full);
        let dropped = oldest.and_then(|oldest| self.values.remove(&oldest));
        self.order.push_back(key.clone());
        (self.values.entry(key).or_insert(value), dropped)
    }

    /// Removes the value of a key. The key keeps its place in the order, so a value that is pushed
    /// for it later is dropped when that place is the oldest.
    pub fn remove(&mut self, key: &K) {
        self.values.remove(key);
    }

    /// The last `MAX` keys that were pushed, the oldest first.
    pub fn keys(&self) -> impl ExactSizeIterator<Item = &K> {
        self.order.iter()
    }
}

impl<K: Hash + Eq + Clone, V, const MAX: usize> Default for FifoMap<K, V, MAX> {
    fn default() -> Self {
        FifoMap::with_hasher(RandomState::new())
    }
}

impl<K: fmt::Debug, V, const MAX: usize, S> fmt::Debug for FifoMap<K, V, MAX, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.order.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_key_makes_room_however_it_was_used() {
        let mut map = FifoMap::<String, u8, 2>::default();
        assert_eq!(map.push("a".to_owned(), 1), (&mut 1, None));
        assert_eq!(map.push("b".to_owned(), 2), (&mut 2, None));
        *map.get_mut(&"a".to_owned()).unwrap() = 7;
        assert_eq!(map.push("c".to_owned(), 3), (&mut 3, Some(7)));
        assert_eq!((map.get("a"), map.get("b")), (None, Some(&2)));
        assert!(map.keys().eq(["b", "c"]));
    }

    #[test]
    fn a_removed_key_keeps_its_place() {
        let mut map = FifoMap::<u8, u8, 2>::default();
        map.push(1, 10);
        map.push(2, 20);
        map.remove(&1);
        assert_eq!(map.get(&1), None);
        assert_eq!(map.push(3, 30).1, None);
        assert_eq!(map.push(4, 40).1, Some(20));
    }
}
