//! Measures how long this node's work waits for its disk.
//!
//! The store, the readers and the runs of sequencers each count the steps that they complete. Ticks
//! sample these counters, so a request costs no reading of a clock. Work *waits* while it is
//! pending and its counter stands still. A long queue that moves is therefore no wait.

use std::ops::Range;

use crate::store_io::ReadQuery;
use crate::ticker::TICK_NS;

/// Work that has waited this long is delayed.
pub const DELAY_NS: u64 = 200_000_000;

/// A delay counts for twice its length after its end, within these limits. Otherwise a slow node
/// would seem able again while the next one does the work that it has passed on.
const DELAY_HOLD_NS_MIN: u64 = 2_000_000_000;
const DELAY_HOLD_NS_MAX: u64 = 10_000_000_000;

/// A disk is slow once its delays add up to this time. The sum falls at half the rate of the time
/// without delays, and the disk is slow until it has reached zero.
const SLOW_NS: u64 = 3_000_000_000;
const DELAYS_NS_MAX: u64 = 5_000_000_000;

/// Work that has waited this long has stalled.
const STALL_NS: u64 = 15_000_000_000;

/// Reads keep failing if they have done so for this long, without a pause of this length.
const FAILING_NS: u64 = 2_000_000_000;

/// The store gets this much time for each byte that it has to write, which allows for 100 MB a
/// second.
const STORE_NS_PER_BYTE: u64 = 10;

/// How promptly the disk works.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Pace {
    #[default]
    Prompt,
    Delayed,
    Slow,
    Stalled,
}

/// How long one kind of work has been pending without completing a step.
#[derive(Clone, Copy, Debug, Default)]
pub struct Wait {
    steps: Option<u64>,
    sampled_ns: u64,
    waited_ns: u64,
    allowed_ns: u64,
}

impl Wait {
    /// Takes a sample. `steps`: the completed steps, if work is pending. `allowed_ns`: how long a
    /// step that begins now may take without counting as a wait.
    pub fn sample(&mut self, now_ns: u64, steps: Option<u64>, allowed_ns: u64) {
        // If the whole process was stopped or starved, that says nothing about the disk.
        let passed_ns = now_ns.saturating_sub(self.sampled_ns).min(2 * TICK_NS);
        match steps.is_some() && steps == self.steps {
            true => self.waited_ns += passed_ns,
            false => (self.waited_ns, self.allowed_ns) = (0, allowed_ns),
        }
        (self.steps, self.sampled_ns) = (steps, now_ns);
    }

    /// For how long the work has made no progress.
    pub fn ns(&self) -> u64 {
        self.waited_ns.saturating_sub(self.allowed_ns)
    }
}

/// Reads of one kind. One thread does them in their order, unless memory can answer them.
#[derive(Clone, Copy, Debug, Default)]
struct Reads {
    pending: u64,
    /// The reads that went to that thread, and `pending` before the latest were asked.
    from_disk: u64,
    pending_before: u64,
    wait: Wait,
}

/// The measurements of this node.
#[derive(Debug, Default)]
pub struct WorkMeter {
    store_steps: u64,
    store: Wait,
    /// Single keys, and pages of scans.
    reads: [Reads; 2],
    sampled_ns: u64,
    longest_ns: u64,
    delayed_until_ns: u64,
    delays_ns: u64,
    is_slow: bool,
    pace: Pace,
    /// From the first to the latest of the recent failures to read a key.
    failures_ns: Option<Range<u64>>,
}

impl WorkMeter {
    fn reads_of(&mut self, query: &ReadQuery) -> Option<&mut Reads> {
        match query {
            ReadQuery::Get { .. } => Some(&mut self.reads[0]),
            ReadQuery::Page { .. } | ReadQuery::Keys(_) => Some(&mut self.reads[1]),
            _ => None,
        }
    }

    /// These reads are about to be handed to the driver.
    pub fn before_reads<'a>(&mut self, queries: impl Iterator<Item = &'a ReadQuery>) {
        for reads in &mut self.reads {
            reads.pending_before = reads.pending;
        }
        for query in queries {
            if let Some(reads) = self.reads_of(query) {
                reads.pending += 1;
            }
        }
    }

    /// The driver has answered those that memory could.
    pub fn after_reads(&mut self) {
        for reads in &mut self.reads {
            reads.from_disk += reads.pending.saturating_sub(reads.pending_before);
        }
    }

    pub fn on_read_done(&mut self, query: &ReadQuery) {
        if let Some(reads) = self.reads_of(query) {
            reads.pending = reads.pending.saturating_sub(1);
        }
    }

    /// The store has failed to answer this read.
    pub fn on_read_failed(&mut self, now_ns: u64, query: &ReadQuery) {
        if matches!(query, ReadQuery::Get { .. }) {
            self.note_unreadable_key(now_ns);
        }
    }

    fn note_unreadable_key(&mut self, now_ns: u64) {
        self.failures_ns.get_or_insert(now_ns..now_ns).end = now_ns;
    }

    /// Whether reads of keys keep failing.
    pub(super) fn do_reads_fail(&self) -> bool {
        let failures = self.failures_ns.as_ref();
        failures.is_some_and(|failures| failures.end >= failures.start + FAILING_NS)
    }

    /// Work that fails is not completed, so it counts like a short delay.
    pub fn note_failed_read(&mut self, now_ns: u64) {
        self.delayed_until_ns = self.delayed_until_ns.max(now_ns + DELAY_HOLD_NS_MIN);
    }

    pub(crate) fn on_store_done(&mut self) {
        self.store_steps += 1;
    }

    /// Takes the samples of a tick. `store_bytes`: what the store has to write, if anything waits
    /// for it. `runs_ns`: the longest wait of a sequencer's run.
    pub(super) fn sample(&mut self, now_ns: u64, store_bytes: Option<usize>, runs_ns: u64) {
        let allowed_ns = store_bytes.unwrap_or(0) as u64 * STORE_NS_PER_BYTE;
        let steps = store_bytes.map(|_| self.store_steps);
        self.store.sample(now_ns, steps, allowed_ns);
        let mut longest_ns = runs_ns.max(self.store.ns());
        for reads in &mut self.reads {
            let steps = (reads.pending > 0).then(|| reads.from_disk.saturating_sub(reads.pending));
            reads.wait.sample(now_ns, steps, 0);
            longest_ns = longest_ns.max(reads.wait.ns());
        }
        self.judge(now_ns, longest_ns);
        (self.failures_ns).take_if(|failures| now_ns >= failures.end + FAILING_NS);
    }

    fn judge(&mut self, now_ns: u64, longest_ns: u64) {
        let passed_ns = now_ns.saturating_sub(std::mem::replace(&mut self.sampled_ns, now_ns));
        let before_ns = std::mem::replace(&mut self.longest_ns, longest_ns);
        if longest_ns >= DELAY_NS {
            // A wait counts from its beginning.
            let counted_ns = if before_ns >= DELAY_NS { before_ns } else { 0 };
            self.delays_ns += longest_ns.saturating_sub(counted_ns);
            self.delays_ns = self.delays_ns.min(DELAYS_NS_MAX);
            let hold_ns = (2 * longest_ns).clamp(DELAY_HOLD_NS_MIN, DELAY_HOLD_NS_MAX);
            self.delayed_until_ns = self.delayed_until_ns.max(now_ns + hold_ns);
        } else {
            self.delays_ns = self.delays_ns.saturating_sub(passed_ns / 2);
        }
        self.is_slow = self.delays_ns >= SLOW_NS || self.is_slow && self.delays_ns > 0;
        self.pace = match () {
            () if longest_ns >= STALL_NS => Pace::Stalled,
            () if self.is_slow => Pace::Slow,
            () if now_ns < self.delayed_until_ns => Pace::Delayed,
            () => Pace::Prompt,
        };
    }

    pub(super) fn pace(&self) -> Pace {
        self.pace
    }

    /// Whether no read is pending, and no work has waited at the last sample.
    pub(crate) fn is_at_rest(&self) -> bool {
        self.longest_ns == 0 && self.reads.iter().all(|reads| reads.pending == 0)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    const MS: u64 = 1_000_000;

    #[derive(Default)]
    struct Bench {
        meter: WorkMeter,
        now_ns: u64,
    }

    impl Bench {
        /// Ticks for so long, and returns the pace then.
        fn pass(&mut self, ms: u64, store_bytes: Option<usize>) -> Pace {
            for _ in 0..ms * MS / TICK_NS {
                self.now_ns += TICK_NS;
                self.meter.sample(self.now_ns, store_bytes, 0);
            }
            self.meter.pace()
        }

        fn sync(&mut self, count: usize, ms: u64) -> Pace {
            for _ in 0..count {
                self.pass(ms, Some(0));
                self.meter.on_store_done();
            }
            self.meter.pace()
        }
    }

    #[test]
    fn reads_count_as_failing_only_while_their_failures_follow_each_other() {
        let fails_after = |pause_ms: u64| {
            let mut bench = Bench::default();
            for _ in 0..4 {
                bench.pass(pause_ms, None);
                bench.meter.note_unreadable_key(bench.now_ns);
            }
            let was_failing = bench.meter.do_reads_fail();
            bench.pass(2_000, None);
            assert!(!bench.meter.do_reads_fail());
            was_failing
        };
        assert_eq!([100, 1_000, 3_000].map(fails_after), [false, true, false]);
    }

    #[test]
    fn a_store_that_is_always_busy_and_completes_its_work_is_prompt() {
        assert_eq!(Bench::default().sync(1_000, 150), Pace::Prompt);
    }

    #[test]
    fn one_long_sync_is_a_delay_and_many_are_a_slow_disk() {
        let mut bench = Bench::default();
        assert_eq!(bench.sync(1, 300), Pace::Delayed);
        assert_eq!(bench.pass(2_000, None), Pace::Prompt);
        assert_eq!(bench.sync(30, 300), Pace::Slow);
        assert_eq!(bench.sync(20, 50), Pace::Slow, "it does not flap");
        assert_eq!(bench.sync(200, 50), Pace::Prompt);
    }

    #[test]
    fn a_hung_disk_is_slow_and_then_stalled() {
        let mut bench = Bench::default();
        let paces = [250, 3_000, 12_000].map(|ms| bench.pass(ms, Some(0)));
        assert_eq!(paces, [Pace::Delayed, Pace::Slow, Pace::Stalled]);
    }

    #[test]
    fn a_large_write_has_time_but_a_growing_backlog_gives_none() {
        assert_eq!(Bench::default().pass(1_000, Some(100 << 20)), Pace::Prompt);
        let mut bench = Bench::default();
        bench.pass(50, Some(0));
        assert_eq!(bench.pass(200, Some(100 << 20)), Pace::Delayed);
    }

    #[test]
    fn a_pause_of_the_process_is_no_delay_of_its_disk() {
        let mut bench = Bench::default();
        bench.pass(50, Some(0));
        bench.now_ns += 60_000 * MS;
        assert_eq!(bench.pass(50, Some(0)), Pace::Prompt);
    }

    #[test]
    fn reads_from_memory_do_not_hide_a_hung_read() {
        let (key, known) = (Bytes::from_static(b"k"), None);
        let (get, mut bench) = (ReadQuery::Get { key, known }, Bench::default());
        bench.meter.before_reads([&get].into_iter());
        bench.meter.after_reads();
        for _ in 0..5 {
            bench.meter.before_reads([&get].into_iter());
            bench.meter.on_read_done(&get);
            bench.meter.after_reads();
            bench.pass(50, None);
        }
        assert_eq!(bench.meter.pace(), Pace::Delayed);
    }
}
