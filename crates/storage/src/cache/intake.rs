//! Decides which of the new keys of a flushed memtable enter a cache.
//!
//! A bulk load must not push out all that is read. But if there is spare memory, all of it should
//! be cached, and it arrives faster than the periodic resizing follows. So the flush has the cache
//! resized as it goes, and only a cache that has stopped growing turns keys away.

/// The cache is resized after new keys of one part in so many of it.
const PARTS: usize = 32;

/// The parts that new keys may fill. It is more than half, because a cache grows to twice its data.
const NEW_KEYS_PARTS: usize = 18;

pub(super) struct Intake<C, R> {
    capacity_now: C,
    resize: R,
    capacity: usize,
    new_bytes: usize,
    /// The cache is resized again above so many `new_bytes`.
    resize_bytes: usize,
}

impl<C: Fn() -> usize, R: Fn()> Intake<C, R> {
    pub(super) fn new(capacity_now: C, resize: R) -> Intake<C, R> {
        Intake {
            capacity: capacity_now(),
            capacity_now,
            resize,
            new_bytes: 0,
            resize_bytes: 0,
        }
    }

    /// Whether a new record of this length comes in.
    pub(super) fn admits(&mut self, bytes: usize) -> bool {
        let is_admitted = self.new_bytes + bytes <= self.capacity / PARTS * NEW_KEYS_PARTS;
        if is_admitted {
            self.new_bytes += bytes;
        }
        is_admitted
    }

    /// Has the cache resized, if that is due. No lock of the cache may be held.
    pub(super) fn make_room(&mut self) {
        if self.new_bytes <= self.resize_bytes {
            return;
        }
        (self.resize)();
        self.capacity = (self.capacity_now)();
        self.resize_bytes = self.new_bytes + self.capacity / PARTS;
    }
}
