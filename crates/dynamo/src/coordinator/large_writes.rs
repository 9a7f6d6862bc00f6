//! Large writes take turns.
//!
//! A hundred values of a megabyte are more than the disks of a small cluster take in the time that
//! a request has. Begun all at once, most would miss their deadlines, each after it had cost as
//! much as one that succeeds, and small requests would wait behind them. So only as many are under
//! way as are answered in a part of that time; the others wait here, and their time begins with
//! their turn.
//!
//! **How many** follows from how long they take: [`Window`] grows while they are quick, and shrinks
//! when they are not.
//!
//! **Invariants**
//!
//! 1. What waits has no stamp and is nowhere: to refuse it is to say truly that nothing was done.
//! 2. Of two writes of a key the one that came first is stamped first. So a small write waits too
//!    if one of its key does.
//! 3. One large write may always be under way, whatever its length.
//! 4. What waits is bounded in bytes, together with what is under way, and in time.

use std::collections::VecDeque;

use xxhash_rust::xxh3::xxh3_64;

use crate::api::{Op, Request, Tag};
use crate::memory::Budget;

/// Values from so many bytes on are large.
pub const LARGE_VALUE_BYTES: usize = 64 * 1024;

/// How long a write waits for its turn, at most. Then it is refused.
pub const TURN_WAIT_MS_MAX: u32 = 30_000;

/// Large writes under way are to be answered in one part in so many of the time that a request has.
const TIMEOUT_PARTS: u64 = 4;

/// Bytes of large writes under way at first. The [`Budget`] gives the maximum.
const WINDOW_BYTES_START: usize = 8 * 1024 * 1024;

/// A replica that is behind the others may have so many times as much to do as they.
pub(super) const LAG_WINDOWS: usize = 2;

/// Keys that wait are counted by hash, in so many counters; two that share one merely wait for each
/// other.
const KEY_COUNTERS: usize = 64;

/// Bytes of a write's value, if they are so many that it needs a turn; else 0.
pub(super) fn turn_bytes(op: &Op) -> usize {
    match op {
        Op::Put { value, .. } if value.len() >= LARGE_VALUE_BYTES => value.len(),
        _ => 0,
    }
}

/// A write that waits.
pub(super) struct Waiting {
    pub(super) request: Request,
    pub(super) tag: Tag,
    /// When it is refused.
    give_up_ns: u64,
    bytes: usize,
}

/// How many bytes may be under way.
#[derive(Debug)]
struct Window {
    bytes: usize,
    bytes_max: usize,
    /// What was begun before says nothing about how it is since.
    changed_ns: u64,
}

impl Window {
    /// A write of so many bytes has been answered.
    fn learn(&mut self, now_ns: u64, begun_ns: u64, bytes: usize, is_quick: bool) {
        if is_quick {
            // One value more for each window of them, and never more than twice as much.
            let more = (bytes as u64 * bytes as u64 / self.bytes.max(1) as u64) as usize;
            self.bytes = (self.bytes + more.min(self.bytes)).min(self.bytes_max);
        } else if begun_ns >= self.changed_ns {
            self.bytes = (self.bytes / 2).max(LARGE_VALUE_BYTES);
            self.changed_ns = now_ns;
        }
    }
}

/// Who is under way, and who waits.
pub(super) struct Turns {
    window: Window,
    /// Of writes that their clients wait for.
    begun_bytes: usize,
    /// Of those that some replica has not answered yet, though enough others have.
    lagging_bytes: usize,
    waiting: VecDeque<Waiting>,
    waiting_bytes: usize,
    waiting_keys: [u32; KEY_COUNTERS],
}

impl Turns {
    pub(super) fn new(budget: &Budget) -> Turns {
        Turns {
            window: Window {
                bytes: WINDOW_BYTES_START.min(budget.large_writes),
                bytes_max: budget.large_writes,
                changed_ns: 0,
            },
            begun_bytes: 0,
            lagging_bytes: 0,
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            waiting_keys: [0; KEY_COUNTERS],
        }
    }
}

fn counter(op: &Op) -> Option<usize> {
    match op {
        Op::Put { key, .. } | Op::Delete { key } => Some(xxh3_64(key) as usize % KEY_COUNTERS),
        Op::Get { .. }
        | Op::Update { .. }
        | Op::Await { .. }
        | Op::Scan { .. }
        | Op::Keys(_)
        | Op::Count { .. }
        | Op::Flush { .. }
        | Op::Size { .. }
        | Op::Survey(_)
        | Op::Cut(_) => None,
    }
}

impl Turns {
    /// Whether a request has to wait for its turn.
    pub(super) fn must_wait(&self, op: &Op) -> bool {
        let bytes = turn_bytes(op);
        if self.waiting.is_empty() {
            return bytes > 0 && !self.has_room(bytes);
        }
        bytes > 0 || counter(op).is_some_and(|counter| self.waiting_keys[counter] > 0)
    }

    fn has_room(&self, bytes: usize) -> bool {
        let begun = self.begun_bytes;
        let unfinished = begun + self.lagging_bytes;
        (begun == 0 || begun + bytes <= self.window.bytes)
            && (unfinished == 0 || unfinished + bytes <= LAG_WINDOWS * self.window.bytes)
    }

    /// Has a request wait until `give_up_ns` at the latest.
    pub(super) fn wait(&mut self, request: Request, tag: Tag, give_up_ns: u64) {
        let bytes = match &request.op {
            Op::Put { value, .. } => value.len(),
            _ => 0,
        };
        if let Some(counter) = counter(&request.op) {
            self.waiting_keys[counter] += 1;
        }
        self.waiting_bytes += bytes;
        self.waiting.push_back(Waiting {
            request,
            tag,
            give_up_ns,
            bytes,
        });
    }

    /// Whether it is the turn of a write that waits.
    pub(super) fn is_next_due(&self) -> bool {
        self.waiting.front().is_some_and(|next| {
            let bytes = turn_bytes(&next.request.op);
            bytes == 0 || self.has_room(bytes)
        })
    }

    /// The next write whose turn it is.
    pub(super) fn next(&mut self) -> Option<Waiting> {
        self.is_next_due().then(|| self.remove(0))?
    }

    fn remove(&mut self, index: usize) -> Option<Waiting> {
        let waiting = self.waiting.remove(index)?;
        self.waiting_bytes -= waiting.bytes;
        if let Some(counter) = counter(&waiting.request.op) {
            self.waiting_keys[counter] -= 1;
        }
        Some(waiting)
    }

    /// The next write that has waited for too long by then.
    pub(super) fn take_late(&mut self, now_ns: u64) -> Option<Waiting> {
        let mut waiting = self.waiting.iter();
        let late = waiting.position(|waiting| waiting.give_up_ns <= now_ns)?;
        self.remove(late)
    }

    /// When the first of them has waited for too long.
    pub(super) fn next_late_ns(&self) -> Option<u64> {
        self.waiting.iter().map(|waiting| waiting.give_up_ns).min()
    }

    pub(super) fn waiting_count(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn waiting_bytes(&self) -> usize {
        self.waiting_bytes
    }

    /// A large write is under way.
    pub(super) fn begin(&mut self, bytes: usize) {
        self.begun_bytes += bytes;
    }

    /// Its client has its answer: well, if that was because enough replicas have it.
    pub(super) fn answered(
        &mut self,
        (now_ns, begun_ns): (u64, u64),
        bytes: usize,
        timeout_ns: u64,
        is_well: bool,
    ) {
        if bytes == 0 {
            return;
        }
        self.begun_bytes -= bytes;
        self.lagging_bytes += bytes;
        let is_quick = is_well && now_ns.saturating_sub(begun_ns) <= timeout_ns / TIMEOUT_PARTS;
        self.window.learn(now_ns, begun_ns, bytes, is_quick);
    }

    /// All replicas have answered, or are not waited for any more.
    pub(super) fn ended(&mut self, bytes: usize) {
        self.lagging_bytes -= bytes;
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::api::RequestOptions;

    const MIB: usize = 1024 * 1024;
    const SECOND_NS: u64 = 1_000_000_000;

    fn put(key: &'static str, bytes: usize) -> Op {
        Op::Put {
            key: Bytes::from_static(key.as_bytes()),
            value: Bytes::from(vec![0; bytes]),
            expires_at_ms: None,
        }
    }

    fn wait(turns: &mut Turns, id: u64, op: Op, give_up_ns: u64) {
        let options = RequestOptions::default();
        turns.wait(Request { op, options }, Tag { front: 0, id }, give_up_ns);
    }

    fn next(turns: &mut Turns) -> Option<u64> {
        let next = turns.next()?;
        turns.begin(turn_bytes(&next.request.op));
        Some(next.tag.id)
    }

    #[test]
    fn large_writes_wait_and_small_ones_pass_unless_theirs_is_a_key_that_waits() {
        let mut turns = Turns::new(&Budget::default());
        for _ in 0..8 {
            assert!(!turns.must_wait(&put("a", MIB)));
            turns.begin(MIB);
        }
        assert!(turns.must_wait(&put("a", MIB)) && turns.must_wait(&put("a", LARGE_VALUE_BYTES)));
        assert!(!turns.must_wait(&put("a", LARGE_VALUE_BYTES - 1)));
        wait(&mut turns, 1, put("a", MIB), 9);
        assert!(turns.must_wait(&put("a", 1)), "it would be stamped first");
        wait(&mut turns, 2, put("a", 1), 9);
        assert!(!turns.must_wait(&put("b", 1)));
        let key = Bytes::from_static(b"a");
        assert!(!turns.must_wait(&Op::Get { key: key.clone() }));
        assert!(turns.must_wait(&Op::Delete { key }));
        assert_eq!(next(&mut turns), None);
        turns.answered((1, 0), MIB, SECOND_NS, true);
        assert_eq!((next(&mut turns), next(&mut turns)), (Some(1), Some(2)));
        assert_eq!((turns.waiting_count(), turns.waiting_bytes()), (0, 0));
        assert!(!turns.must_wait(&put("a", 1)));
    }

    #[test]
    fn one_may_always_go_and_none_waits_for_ever() {
        let mut turns = Turns::new(&Budget::default());
        turns.window.bytes = LARGE_VALUE_BYTES;
        assert!(!turns.must_wait(&put("a", 16 * MIB)));
        turns.begin(16 * MIB);
        wait(&mut turns, 1, put("b", 16 * MIB), 20);
        wait(&mut turns, 2, put("c", 16 * MIB), 10);
        assert_eq!(turns.next_late_ns(), Some(10));
        assert!(turns.take_late(9).is_none());
        assert_eq!(turns.take_late(10).map(|late| late.tag.id), Some(2));
        // A replica that is far behind keeps the next one back until it is given up.
        turns.answered((1, 0), 16 * MIB, SECOND_NS, true);
        assert_eq!(next(&mut turns), None);
        turns.ended(16 * MIB);
        assert_eq!(next(&mut turns), Some(1));
    }

    #[test]
    fn the_window_settles_where_writes_are_answered_in_time() {
        // Disks that take so many bytes a second, and a client for each of a hundred values.
        for (speed, expected) in [
            (4 * MIB, 1..=3),
            (40 * MIB, 10..=40),
            (4_000 * MIB, 60..=64),
        ] {
            let mut turns = Turns::new(&Budget::default());
            let (mut now_ns, mut under_way) = (0, VecDeque::new());
            let mut worst_ns = 0;
            for round in 0..3_000 {
                while turns.has_room(MIB) {
                    turns.begin(MIB);
                    under_way.push_back(now_ns);
                }
                now_ns += SECOND_NS * MIB as u64 / speed as u64;
                let begun_ns = under_way.pop_front().unwrap();
                if round > 500 {
                    worst_ns = worst_ns.max(now_ns - begun_ns);
                }
                turns.answered((now_ns, begun_ns), MIB, 2 * SECOND_NS, true);
                turns.ended(MIB);
            }
            let window = turns.window.bytes / MIB;
            assert!(expected.contains(&window), "{speed}: {window} MiB");
            assert!(worst_ns < SECOND_NS, "{speed}: {worst_ns} ns");
        }
    }
}
