//! Which commands of one pipeline may run together.

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

/// Keys in flight are counted by hash, in this many counters; two keys that share one merely wait
/// for each other.
const BUCKETS: usize = 128;

/// How a request touches its key, for the order within a pipeline.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Access {
    /// Must not run beside a write of the same key.
    Read,
    /// Must not run beside a read of the same key. Two writes may: their stamps grow in the order
    /// in which they are submitted.
    Write,
    /// Both: a deletion reads before it writes, so its stamp comes later than its turn.
    ReadWrite,
    /// Both, and it hands something to other clients, who then look for what was written before it.
    /// So it must not run beside an earlier write of any key.
    Handover,
    /// It may touch any key: nothing runs beside it.
    Everything,
}

/// The requests of a connection that are in flight, by key.
///
/// Redis runs the commands of a pipeline one after the other. Here they run together, which their
/// own client cannot tell as long as no two touch the same key with one of them writing.
#[derive(Debug)]
pub(super) struct Hazards {
    reads: [u32; BUCKETS],
    writes: [u32; BUCKETS],
    /// Commands in flight that have keys.
    running: usize,
    /// Those of them that write.
    writing: usize,
    /// A command that walks over all keys is in flight.
    exclusive: bool,
}

impl Hazards {
    pub(super) fn new() -> Hazards {
        Hazards {
            reads: [0; BUCKETS],
            writes: [0; BUCKETS],
            running: 0,
            writing: 0,
            exclusive: false,
        }
    }

    fn bucket(key: &[u8]) -> usize {
        xxh3_64(key) as usize % BUCKETS
    }

    fn allows(&self, key: &[u8], access: Access) -> bool {
        let bucket = Hazards::bucket(key);
        let (reads, writes) = (self.reads[bucket], self.writes[bucket]);
        match access {
            Access::Read => writes == 0,
            Access::Write => reads == 0,
            Access::Handover => reads == 0 && self.writing == 0,
            Access::ReadWrite | Access::Everything => reads == 0 && writes == 0,
        }
    }

    /// Whether a command over these keys may start now.
    pub(super) fn allows_all(&self, keys: &[Bytes], access: Access) -> bool {
        self.running == 0
            || !self.exclusive
                && access != Access::Everything
                && keys.iter().all(|key| self.allows(key, access))
    }

    /// Whether a command over all keys may start now.
    pub(super) fn allows_everything(&self) -> bool {
        self.running == 0
    }

    pub(super) fn enter(&mut self, keys: &[Bytes], access: Access) {
        if access == Access::Everything {
            return self.enter_everything();
        }
        self.running += 1;
        self.writing += usize::from(access != Access::Read);
        for key in keys {
            let bucket = Hazards::bucket(key);
            self.reads[bucket] += u32::from(access != Access::Write);
            self.writes[bucket] += u32::from(access != Access::Read);
        }
    }

    pub(super) fn leave(&mut self, keys: &[Bytes], access: Access) {
        if access == Access::Everything {
            return self.leave_everything();
        }
        self.running -= 1;
        self.writing -= usize::from(access != Access::Read);
        for key in keys {
            let bucket = Hazards::bucket(key);
            self.reads[bucket] -= u32::from(access != Access::Write);
            self.writes[bucket] -= u32::from(access != Access::Read);
        }
    }

    pub(super) fn enter_everything(&mut self) {
        self.running += 1;
        self.exclusive = true;
    }

    pub(super) fn leave_everything(&mut self) {
        self.running -= 1;
        self.exclusive = false;
    }
}
