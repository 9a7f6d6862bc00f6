//! The queue of large writes from front-ends without a window of their own, such as HTTP.
//!
//! A hundred values of a megabyte are more than the links or disks of a small cluster complete
//! within a request's timeout. If all began at once, most would time out at full cost, and small
//! requests would wait behind them. So only a [`Window`] of them is in flight. The others wait
//! here, and their timeout starts when they leave. Redis clients wait in their front-end instead.
//!
//! **Invariants**
//!
//! 1. A queued write has no version and is on no replica, so its refusal means that nothing was
//!    done.
//! 2. Of two writes of a key the one that came first is stamped first. So a small write waits too
//!    if one of its key does.
//! 3. One large write may always be under way, whatever its length.
//! 4. What waits is bounded in bytes, together with what is under way, and in time.

use std::collections::VecDeque;

use xxhash_rust::xxh3::xxh3_64;

use super::write::Write;
use crate::memory::Budget;
use crate::net::window::{WINDOW_BYTES_MIN, Window};

/// Values from so many bytes on are large.
pub const LARGE_VALUE_BYTES: usize = 64 * 1024;

/// Smaller values need no room in the window. The limit on HTTP connections bounds their sum.
pub(super) const COUNTED_BYTES_MIN: usize = 4 * 1024;

/// How long a write waits in the queue, at most. Then it is refused.
pub const LARGE_WRITE_WAIT_MS_MAX: u32 = 30_000;

/// Keys that wait are counted by hash, in so many counters; two that share one merely wait for each
/// other.
const KEY_COUNTERS: usize = 64;

/// A write in the queue.
struct Waiting {
    write: Write,
    /// When it is refused.
    give_up_ns: u64,
}

/// The large writes in flight, and the queue.
pub struct LargeWrites {
    window: Window,
    /// The size of the window when the last write was answered or begun, and its upper bound.
    window_bytes: usize,
    window_bytes_max: usize,
    /// Of writes that their clients wait for.
    begun_bytes: usize,
    waiting: VecDeque<Waiting>,
    waiting_bytes: usize,
    waiting_keys: [u32; KEY_COUNTERS],
}

impl LargeWrites {
    /// An empty queue, with the window that the budget allows.
    pub fn new(budget: &Budget) -> LargeWrites {
        LargeWrites {
            window: Window::default(),
            window_bytes: WINDOW_BYTES_MIN,
            window_bytes_max: budget.large_writes,
            begun_bytes: 0,
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            waiting_keys: [0; KEY_COUNTERS],
        }
    }
}

fn counter(write: &Write) -> usize {
    xxh3_64(&write.key) as usize % KEY_COUNTERS
}

impl LargeWrites {
    /// Whether a write has to join the queue.
    #[inline]
    pub fn must_wait(&self, write: &Write) -> bool {
        let bytes = write.window_bytes();
        if self.waiting.is_empty() {
            return bytes > 0 && !self.has_room(bytes);
        }
        bytes > 0 || self.waiting_keys[counter(write)] > 0
    }

    fn has_room(&self, bytes: usize) -> bool {
        let begun = self.begun_bytes;
        begun == 0 || begun < self.window_bytes && begun + bytes <= self.window_bytes_max
    }

    /// Adds a write to the queue, until `give_up_ns` at the latest.
    pub fn wait(&mut self, write: Write, give_up_ns: u64) {
        self.waiting_keys[counter(&write)] += 1;
        self.waiting_bytes += write.content.bytes();
        self.waiting.push_back(Waiting { write, give_up_ns });
    }

    /// Whether the window has room for the first write of the queue.
    #[inline]
    pub(crate) fn is_next_due(&self) -> bool {
        self.waiting.front().is_some_and(|next| {
            let bytes = next.write.window_bytes();
            bytes == 0 || self.has_room(bytes)
        })
    }

    /// The first write of the queue, if the window has room for it.
    #[inline]
    pub fn take_next(&mut self) -> Option<Write> {
        self.is_next_due().then(|| self.remove(0))?
    }

    fn remove(&mut self, index: usize) -> Option<Write> {
        let Waiting { write, .. } = self.waiting.remove(index)?;
        self.waiting_bytes -= write.content.bytes();
        self.waiting_keys[counter(&write)] -= 1;
        Some(write)
    }

    /// The next write that has waited for too long by then.
    pub fn take_late(&mut self, now_ns: u64) -> Option<Write> {
        let mut waiting = self.waiting.iter();
        let late = waiting.position(|waiting| waiting.give_up_ns <= now_ns)?;
        self.remove(late)
    }

    /// When the first of them has waited for too long.
    pub(crate) fn next_late_ns(&self) -> Option<u64> {
        self.waiting.iter().map(|waiting| waiting.give_up_ns).min()
    }

    /// The writes in the queue.
    pub fn waiting_count(&self) -> usize {
        self.waiting.len()
    }

    /// The bytes of the values in the queue.
    pub fn waiting_bytes(&self) -> usize {
        self.waiting_bytes
    }

    /// A write that takes so much of the window is under way.
    #[inline]
    pub(crate) fn begin(&mut self, bytes: usize, now_ns: u64, target_ns: u64) {
        self.begun_bytes += bytes;
        self.window_bytes = self.window.bytes(now_ns, target_ns);
    }

    /// Such a write has ended without an acknowledgement.
    #[inline]
    pub(crate) fn release(&mut self, bytes: usize) {
        self.begun_bytes -= bytes;
    }

    /// Such a write, which was begun at `begun_ns`, has its quorum.
    #[inline]
    pub(crate) fn acknowledge(&mut self, bytes: usize, begun_ns: u64, now_ns: u64, target_ns: u64) {
        self.release(bytes);
        self.window.acknowledge(bytes, begun_ns, now_ns, target_ns);
        self.window_bytes = self.window.bytes(now_ns, target_ns);
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::api::{FRONT_HTTP, RequestOptions, Tag};
    use crate::coordinator::OpKind;
    use crate::coordinator::write::{PlainWrite, WriteClient, Writer};

    const MIB: usize = 1024 * 1024;
    const SECOND_NS: u64 = 1_000_000_000;
    const TARGET_NS: u64 = SECOND_NS / 2;

    fn client(id: u64) -> Writer {
        Writer::Client(WriteClient {
            tag: Tag {
                front: FRONT_HTTP,
                id,
            },
            kind: OpKind::Put,
            started_ns: 0,
            request_id: None,
        })
    }

    fn put(key: &'static str, bytes: usize) -> Write {
        Write {
            key: Bytes::from_static(key.as_bytes()),
            content: PlainWrite {
                value: Some(Bytes::from(vec![0; bytes])),
                expires_at_ms: None,
            },
            options: RequestOptions::default(),
            writer: client(0),
            deadline_ns: 0,
            is_routed: false,
        }
    }

    fn wait(writes: &mut LargeWrites, id: u64, mut write: Write, give_up_ns: u64) {
        write.writer = client(id);
        writes.wait(write, give_up_ns);
    }

    fn next(writes: &mut LargeWrites) -> Option<u64> {
        let next = writes.take_next()?;
        writes.begin(next.window_bytes(), 1, TARGET_NS);
        Some(next.writer.tag()?.id)
    }

    #[test]
    fn large_writes_wait_and_small_ones_pass_unless_theirs_is_a_key_that_waits() {
        let mut writes = LargeWrites::new(&Budget::default());
        assert!(!writes.must_wait(&put("a", MIB)));
        writes.begin(MIB, 0, TARGET_NS);
        assert!(writes.must_wait(&put("a", MIB)) && writes.must_wait(&put("a", COUNTED_BYTES_MIN)));
        assert!(!writes.must_wait(&put("a", COUNTED_BYTES_MIN - 1)));
        wait(&mut writes, 1, put("a", MIB), 9);
        assert!(writes.must_wait(&put("a", 1)), "it would be stamped first");
        wait(&mut writes, 2, put("a", 1), 9);
        assert!(!writes.must_wait(&put("b", 1)));
        let mut delete = put("a", 0);
        delete.content.value = None;
        assert!(writes.must_wait(&delete));
        assert_eq!(next(&mut writes), None);
        writes.acknowledge(MIB, 0, 1, TARGET_NS);
        assert_eq!((next(&mut writes), next(&mut writes)), (Some(1), Some(2)));
        assert_eq!((writes.waiting_count(), writes.waiting_bytes()), (0, 0));
        assert!(!writes.must_wait(&put("a", 1)));
    }

    #[test]
    fn one_may_always_go_and_none_waits_for_ever() {
        let mut writes = LargeWrites::new(&Budget::default());
        assert!(!writes.must_wait(&put("a", 16 * MIB)));
        writes.begin(16 * MIB, 0, TARGET_NS);
        wait(&mut writes, 1, put("b", 16 * MIB), 20);
        wait(&mut writes, 2, put("c", 16 * MIB), 10);
        assert_eq!(writes.next_late_ns(), Some(10));
        assert!(writes.take_late(9).is_none());
        assert_eq!(writes.take_late(10).unwrap().key, "c");
        assert_eq!(next(&mut writes), None);
        writes.release(16 * MIB);
        assert_eq!(next(&mut writes), Some(1));
    }

    #[test]
    fn the_window_settles_where_writes_are_answered_in_time() {
        // Disks that take so many bytes a second, and a client for each of a hundred values.
        for (speed, expected) in [
            (4 * MIB, 1..=3),
            (40 * MIB, 10..=40),
            (4_000 * MIB, 60..=64),
        ] {
            let mut writes = LargeWrites::new(&Budget::default());
            let (mut now_ns, mut under_way) = (0, VecDeque::new());
            let mut worst_ns = 0;
            for round in 0..3_000 {
                while writes.has_room(MIB) {
                    writes.begin(MIB, now_ns, TARGET_NS);
                    under_way.push_back(now_ns);
                }
                now_ns += SECOND_NS * MIB as u64 / speed as u64;
                let begun_ns = under_way.pop_front().unwrap();
                if round > 500 {
                    worst_ns = worst_ns.max(now_ns - begun_ns);
                }
                writes.acknowledge(MIB, begun_ns, now_ns, TARGET_NS);
            }
            let window = writes.window_bytes.min(writes.window_bytes_max) / MIB;
            assert!(expected.contains(&window), "{speed}: {window} MiB");
            assert!(worst_ns < SECOND_NS, "{speed}: {worst_ns} ns");
        }
    }
}
