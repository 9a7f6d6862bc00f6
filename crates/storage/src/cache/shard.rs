//! One shard of the record cache: a circular log of records with a lossy hash index.
//!
//! Records are copied one behind the other into chunks, so an insertion neither allocates nor
//! frees, and a lookup reads one bucket and the record. Eviction is CLOCK: when the oldest chunk is
//! dropped, those of its records that were read in the meantime are appended again. While a
//! quarter of the shard is replaced records, the oldest chunk is dropped early, and all its
//! current records are appended again. So overwrites evict nothing from a shard that is half full.
//!
//! ```text
//! item   length of the record 2 | partition 2 | hash of the key 8 | record
//! slot   tag 15 bits | was read 1 | piece 32 | offset 16
//! ```
//!
//! **Invariants**
//!
//! 1. A bucket has at most one slot with a given tag. An insertion or a removal thus takes away
//!    every older record of its key, and sometimes the record of another key.
//! 2. Every slot in use points at an item that is in the log.
//! 3. `live_bytes` counts the items that a slot points at, and `dead_bytes` the others.

use std::collections::VecDeque;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use mds_types::PartitionId;
use mds_types::cache::CacheUse;
use mds_types::prefetch::prefetch;

/// The largest chunk. A record that a reader holds keeps its chunk in memory.
const CHUNK_BYTES_MAX: usize = 32 * 1024;

/// A small shard has smaller chunks, so that it has about this many.
const CHUNKS_MIN: usize = 8;

/// The slots of a bucket fill one CPU cache line.
const BUCKET_SLOTS: usize = 8;

/// The index has one slot for so many bytes of the shard.
const BYTES_A_SLOT: usize = 64;

/// The log is compacted while dead items take one part in so many of it.
const DEAD_PARTS: usize = 4;

const ITEM_HEADER_BYTES: usize = 2 + 2 + 8;

#[derive(Clone, Copy, PartialEq, Eq)]
struct Slot(u64);

impl Slot {
    const EMPTY: Slot = Slot(0);
    const WAS_READ: u64 = 1 << 48;
    const TAG: u64 = !0 << 49;

    fn new(hash: u64, piece: u32, offset: usize) -> Slot {
        Slot(Slot::tag_of(hash) | u64::from(piece) << 16 | offset as u64)
    }

    /// Never that of an empty slot.
    fn tag_of(hash: u64) -> u64 {
        (hash & Slot::TAG).max(1 << 49)
    }

    fn was_read(self) -> bool {
        self.0 & Slot::WAS_READ != 0
    }

    fn piece(self) -> u32 {
        (self.0 >> 16) as u32
    }

    fn offset(self) -> usize {
        usize::from(self.0 as u16)
    }
}

struct Item<'a> {
    partition: PartitionId,
    hash: u64,
    record: &'a [u8],
}

impl Item<'_> {
    /// The item at the start of these bytes.
    fn at(mut bytes: &[u8]) -> Item<'_> {
        let length = usize::from(bytes.get_u16_le());
        Item {
            partition: PartitionId(bytes.get_u16_le()),
            hash: bytes.get_u64_le(),
            record: &bytes[..length],
        }
    }

    fn bytes(&self) -> usize {
        ITEM_HEADER_BYTES + self.record.len()
    }
}

/// Items that readers can share: a chunk, or a part of one that was read before it was full.
struct Piece {
    items: Bytes,
    /// The memory that is freed with it. The last piece of a chunk counts the chunk.
    weight: usize,
}

/// Which of the current records in a dropped piece are appended again.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Keep {
    All,
    /// Those that were read since they were appended.
    Read,
}

/// The number of slots for a shard of this size.
fn slots_for(bytes_max: usize) -> usize {
    (bytes_max / BYTES_A_SLOT / BUCKET_SLOTS).max(1) * BUCKET_SLOTS
}

pub(super) struct Shard {
    slots: Vec<u64>,
    pieces: VecDeque<Piece>,
    /// The number of the oldest piece. Numbers wrap around.
    first: u32,
    /// The items behind the last piece, and the size of their chunk.
    open: BytesMut,
    open_chunk_bytes: usize,
    /// The memory of the log, and its bound.
    bytes: usize,
    bytes_max: usize,
    live_bytes: usize,
    dead_bytes: usize,
    hits: u64,
}

impl Shard {
    /// A shard of up to `bytes_max` bytes with its index.
    pub(super) fn new(bytes_max: usize) -> Shard {
        let slots = vec![Slot::EMPTY.0; slots_for(bytes_max)];
        Shard {
            bytes_max: bytes_max.saturating_sub(size_of_val(&slots[..])),
            slots,
            pieces: VecDeque::new(),
            first: 0,
            open: BytesMut::new(),
            open_chunk_bytes: 0,
            bytes: 0,
            live_bytes: 0,
            dead_bytes: 0,
            hits: 0,
        }
    }

    /// The index takes no memory before the first insertion.
    pub(super) fn usage(&self) -> CacheUse {
        CacheUse {
            bytes: match self.bytes {
                0 => 0,
                bytes => bytes + size_of_val(&self.slots[..]),
            },
            live_bytes: self.live_bytes,
            hits: self.hits,
        }
    }

    /// The index is rebuilt only if its size is off by a third, because that reads the whole log.
    pub(super) fn set_capacity(&mut self, bytes_max: usize) {
        let mut slots = slots_for(bytes_max);
        if 2 * slots.abs_diff(self.slots.len()) < slots.min(self.slots.len()) {
            slots = self.slots.len();
        }
        self.bytes_max = bytes_max.saturating_sub(slots * size_of::<u64>());
        self.evict_excess();
        if slots != self.slots.len() {
            self.rebuild_index(slots);
        }
    }

    fn rebuild_index(&mut self, slots: usize) {
        let mut old = std::mem::replace(&mut self.slots, vec![Slot::EMPTY.0; slots]);
        // In the order of the log, so that reads of the items need not wait for memory.
        old.retain(|slot| *slot != Slot::EMPTY.0);
        old.sort_unstable_by_key(|slot| *slot << 16);
        for slot in old {
            let place = self.make_room(self.item(Slot(slot)).hash);
            self.slots[place] = slot;
        }
    }

    /// The record under this hash. It may be that of another key.
    pub(super) fn get(&mut self, hash: u64) -> Option<Bytes> {
        let place = self.find(hash)?;
        self.hits += 1;
        self.slots[place] |= Slot::WAS_READ;
        let slot = Slot(self.slots[place]);
        if self.age_rank(slot) == self.pieces.len() {
            self.seal(0);
        }
        let items = &self.pieces[self.age_rank(slot)].items;
        Some(items.slice_ref(Item::at(&items[slot.offset()..]).record))
    }

    pub(super) fn contains(&self, hash: u64) -> bool {
        self.find(hash).is_some()
    }

    /// Replaces what is under this hash. The record has less than 32 KiB.
    pub(super) fn insert(&mut self, hash: u64, partition: PartitionId, record: &[u8]) {
        let item = Item {
            partition,
            hash,
            record,
        };
        if item.bytes() > self.bytes_max {
            return self.remove(hash);
        }
        // A key that is read stays in demand when it is overwritten.
        let was_read = (self.find(hash)).map_or(0, |place| self.slots[place] & Slot::WAS_READ);
        let place = self.make_room(hash);
        self.slots[place] = self.append(&item).0 | was_read;
        self.live_bytes += item.bytes();
        if self.dead_bytes > self.bytes_max / DEAD_PARTS {
            self.drop_oldest(Keep::All);
        }
        self.evict_excess();
    }

    pub(super) fn remove(&mut self, hash: u64) {
        if let Some(place) = self.find(hash) {
            self.clear(place);
        }
    }

    /// Empties the slot that a record with this hash is to take, and returns its place.
    fn make_room(&mut self, hash: u64) -> usize {
        let place = self.find(hash).unwrap_or_else(|| self.least_useful(hash));
        self.clear(place);
        place
    }

    fn clear(&mut self, place: usize) {
        let slot = Slot(std::mem::replace(&mut self.slots[place], Slot::EMPTY.0));
        if slot != Slot::EMPTY {
            let bytes = self.item(slot).bytes();
            self.live_bytes -= bytes;
            self.dead_bytes += bytes;
        }
    }

    fn item(&self, slot: Slot) -> Item<'_> {
        let piece = self.pieces.get(self.age_rank(slot));
        let items = piece.map_or(&self.open[..], |piece| &piece.items);
        Item::at(&items[slot.offset()..])
    }

    /// Removes the records of the partitions that `is_gone` names.
    pub(super) fn remove_partitions(&mut self, is_gone: impl Fn(PartitionId) -> bool) {
        let pieces = self.pieces.iter().map(|piece| &piece.items[..]);
        let mut gone = Vec::new();
        for mut items in pieces.chain([&self.open[..]]) {
            while !items.is_empty() {
                let item = Item::at(items);
                gone.extend(is_gone(item.partition).then_some(item.hash));
                items = &items[item.bytes()..];
            }
        }
        gone.into_iter().for_each(|hash| self.remove(hash));
    }

    pub(super) fn prefetch_bucket(&self, hash: u64) {
        prefetch(&self.slots[self.bucket(hash)]);
    }

    pub(super) fn prefetch_record(&self, hash: u64) {
        if let Some(slot) = self.find(hash).map(|place| Slot(self.slots[place]))
            && let Some(piece) = self.pieces.get(self.age_rank(slot))
        {
            prefetch(&piece.items[slot.offset()..]);
        }
    }

    fn bucket(&self, hash: u64) -> std::ops::Range<usize> {
        let buckets = (self.slots.len() / BUCKET_SLOTS) as u64;
        let start = ((u64::from(hash as u32) * buckets) >> 32) as usize * BUCKET_SLOTS;
        start..start + BUCKET_SLOTS
    }

    fn find(&self, hash: u64) -> Option<usize> {
        let (bucket, tag) = (self.bucket(hash), Slot::tag_of(hash));
        let mut slots = self.slots[bucket.clone()].iter();
        Some(bucket.start + slots.position(|slot| slot & Slot::TAG == tag)?)
    }

    /// The place of a slot's piece in the log: 0 for the oldest.
    fn age_rank(&self, slot: Slot) -> usize {
        slot.piece().wrapping_sub(self.first) as usize
    }

    /// An empty slot of the bucket, or else the one that would be evicted first.
    fn least_useful(&self, hash: u64) -> usize {
        let bucket = self.bucket(hash);
        let usefulness = |place: &usize| {
            let slot = Slot(self.slots[*place]);
            (slot != Slot::EMPTY).then(|| (slot.was_read(), self.age_rank(slot)))
        };
        let least = bucket.clone().min_by_key(usefulness);
        least.unwrap_or(bucket.start)
    }

    fn append(&mut self, item: &Item<'_>) -> Slot {
        if self.open.capacity() - self.open.len() < item.bytes() {
            self.seal(self.open_chunk_bytes);
            let usual = (self.bytes_max / CHUNKS_MIN).min(CHUNK_BYTES_MAX);
            // A whole number of such items, so that large ones waste no space.
            self.open_chunk_bytes = (usual / item.bytes()).max(1) * item.bytes();
            self.open = BytesMut::with_capacity(self.open_chunk_bytes);
            self.bytes += self.open_chunk_bytes;
        }
        let piece = self.first.wrapping_add(self.pieces.len() as u32);
        let slot = Slot::new(item.hash, piece, self.open.len());
        self.open.put_u16_le(item.record.len() as u16);
        self.open.put_u16_le(item.partition.0);
        self.open.put_u64_le(item.hash);
        self.open.put_slice(item.record);
        slot
    }

    /// Makes a piece of the open items. `chunk_bytes` is 0 if their chunk goes on.
    fn seal(&mut self, chunk_bytes: usize) {
        self.bytes += size_of::<Piece>();
        self.pieces.push_back(Piece {
            items: self.open.split().freeze(),
            weight: chunk_bytes + size_of::<Piece>(),
        });
    }

    fn evict_excess(&mut self) {
        while self.bytes > self.bytes_max && self.drop_oldest(Keep::Read) {}
    }

    /// Drops the oldest piece. False if there is none.
    fn drop_oldest(&mut self, keep: Keep) -> bool {
        let Some(piece) = self.pieces.pop_front() else {
            return false;
        };
        let number = self.first;
        self.first = number.wrapping_add(1);
        self.bytes -= piece.weight;
        let items = || {
            let mut offset = 0;
            let all = &piece.items[..];
            std::iter::from_fn(move || {
                let (at, item) = (
                    offset,
                    (offset < all.len()).then(|| Item::at(&all[offset..]))?,
                );
                offset += item.bytes();
                Some((at, item))
            })
        };
        items().for_each(|(_, item)| self.prefetch_bucket(item.hash));
        for (offset, item) in items() {
            let found = self.find(item.hash).map(|at| (at, Slot(self.slots[at])));
            match found.filter(|(_, slot)| (slot.piece(), slot.offset()) == (number, offset)) {
                None => self.dead_bytes -= item.bytes(),
                Some((place, slot)) if keep == Keep::All => {
                    self.slots[place] = self.append(&item).0 | slot.0 & Slot::WAS_READ;
                }
                Some((place, slot)) if slot.was_read() => self.slots[place] = self.append(&item).0,
                Some((place, _)) => {
                    self.slots[place] = Slot::EMPTY.0;
                    self.live_bytes -= item.bytes();
                }
            }
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn it_shows_the_last_record_of_a_hash_or_none_and_stays_within_its_bound(
            steps in prop::collection::vec((0..9u8, 0..40u64, 0..700usize), 1..600),
        ) {
            let mut bytes_max = 4_096;
            let mut shard = Shard::new(bytes_max);
            // The numbers of the pieces wrap around.
            shard.first = u32::MAX - 5;
            let mut last = HashMap::new();
            for (step, (action, key, length)) in steps.into_iter().enumerate() {
                let hash = xxhash_rust::xxh3::xxh3_64(&key.to_le_bytes());
                let partition = PartitionId(key as u16 % 4);
                match action {
                    0 => {
                        shard.remove(hash);
                        last.remove(&key);
                    }
                    1 if length < 100 => {
                        shard.remove_partitions(|it| it == partition);
                        last.retain(|other, _| other % 4 != key % 4);
                    }
                    1..5 => {
                        let record = format!("{step:>length$}");
                        shard.insert(hash, partition, record.as_bytes());
                        last.insert(key, record);
                    }
                    5 => {
                        bytes_max = 2_048 + 20 * length;
                        shard.set_capacity(bytes_max);
                    }
                    _ => {
                        if let Some(found) = shard.get(hash) {
                            prop_assert_eq!(Some(&found[..]), last.get(&key).map(String::as_bytes));
                        }
                    }
                }
                if (2..6).contains(&action) {
                    prop_assert!(shard.usage().bytes <= bytes_max);
                }
                let slots = shard.slots.iter().filter(|slot| **slot != Slot::EMPTY.0);
                let live_bytes: usize = slots.map(|slot| shard.item(Slot(*slot)).bytes()).sum();
                let in_pieces: usize = shard.pieces.iter().map(|piece| piece.items.len()).sum();
                prop_assert_eq!(shard.live_bytes, live_bytes);
                prop_assert_eq!(shard.dead_bytes + live_bytes, in_pieces + shard.open.len());
            }
        }
    }

    fn hash_of(key: usize) -> u64 {
        xxhash_rust::xxh3::xxh3_64(&key.to_le_bytes())
    }

    fn count_present(shard: &Shard, keys: std::ops::Range<usize>) -> usize {
        keys.filter(|key| shard.contains(hash_of(*key))).count()
    }

    #[test]
    fn it_keeps_its_records_while_it_grows_and_those_that_were_read_while_it_shrinks() {
        let mut shard = Shard::new(256 * 1024);
        for key in 0..20_000 {
            shard.insert(hash_of(key), PartitionId(0), &[0; 150]);
            if key % 100 == 0 {
                shard.set_capacity((2 * shard.live_bytes).max(256 * 1024));
            }
        }
        assert!(count_present(&shard, 0..20_000) > 19_800);
        let read = (0..500).filter_map(|key| shard.get(hash_of(key))).count();
        shard.set_capacity(256 * 1024);
        assert!(shard.usage().bytes <= 256 * 1024);
        assert!(count_present(&shard, 0..500) > read * 95 / 100);
    }

    #[test]
    fn overwrites_evict_no_unread_record_from_a_shard_that_is_half_full() {
        let mut shard = Shard::new(1 << 20);
        let keys = (1 << 19) / (150 + ITEM_HEADER_BYTES);
        (0..keys).for_each(|key| shard.insert(hash_of(key), PartitionId(0), &[0; 150]));
        let present = count_present(&shard, 0..keys);
        for step in 0..20 * keys {
            shard.insert(hash_of(step % 100), PartitionId(0), &[1; 150]);
        }
        assert_eq!(count_present(&shard, 0..keys), present);
    }
}
