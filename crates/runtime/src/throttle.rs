//! Throttles background threads while requests wait for a processor.
//!
//! Flushing, verification, copying and searching run in bursts of 100 ms and more. On a machine
//! with few cores, each short step of a request queues behind them.
//!
//! After every [`SLICE`] of work, a background thread reads from the kernel (`schedstat`) how long
//! the request threads have waited for a processor. If that is a notable share of their run time,
//! it pauses for [`GENTLE`] times as long as it has worked. Each task has a budget for such pauses,
//! and then pauses only for [`FIRM`] times its work, so that it always makes progress.
//!
//! A thread does not pause if the node serves no requests, if the WAL is running out of room, if
//! the node is stopping, or if the kernel has no such statistics. Nor does it pause under a light
//! [load](Load). The kernel counts the latency of each wake-up as waiting, and for a few short
//! requests that is a notable share even on an idle machine.
//!
//! Thread priorities would be simpler. But a thread cannot leave the idle class without privileges,
//! so a busy machine would starve its flusher, and niceness changes too little.

use std::cell::Cell;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use mds_storage::pace::Pace;
use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};

/// Work between two looks.
const SLICE: Duration = Duration::from_micros(800);

/// The ratio of pause to work while a task has budget left.
const GENTLE: u32 = 24;

/// The ratio after its budget is used up.
const FIRM: u32 = 4;

/// One pause at most, whatever took so long before it.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// Time in the queue that is notable: one part in so many of the time that a thread has run.
const QUEUED_PART: u32 = 8;

/// The load is light if the request threads together want a processor for less than one part in so
/// many of the time.
const LIGHT_PART: u32 = 4;

/// The load is judged over periods of at least this length.
const LOAD_PERIOD: Duration = Duration::from_millis(100);

/// So long after a request the next one is expected.
const REQUESTS_GO_ON: Duration = Duration::from_millis(200);

/// The threads that requests pass through.
#[derive(Debug, Default)]
pub(super) struct RequestThreads {
    /// Requests that were served, ever.
    served: AtomicU64,
    /// The kernel's statistics of each.
    stats: Mutex<Vec<File>>,
}

impl RequestThreads {
    /// The calling thread is one of them.
    pub(super) fn join(&self) {
        // It stays that thread's, whoever reads it.
        let stats = File::open("/proc/thread-self/schedstat");
        self.stats.lock().extend(stats);
    }

    /// So many requests have been served, ever.
    pub(super) fn have_served(&self, requests: u64) {
        self.served.store(requests, Ordering::Relaxed);
    }

    /// How long they have ever run and queued, together.
    fn times(&self) -> Times {
        let stats = self.stats.lock();
        let each = stats.iter().map(Times::read);
        each.fold(Times::default(), |all, one| Times {
            ran: all.ran + one.ran,
            queued: all.queued + one.queued,
        })
    }
}

/// How long threads have run, and waited for a processor.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
struct Times {
    ran: Duration,
    queued: Duration,
}

impl Times {
    /// Nothing, where the kernel does not tell, or the thread has ended.
    fn read(stats: &File) -> Times {
        let mut text = [0; 64];
        let length = stats.read_at(&mut text, 0).unwrap_or(0);
        let text = std::str::from_utf8(&text[..length]).unwrap_or("");
        let mut numbers = text.split_whitespace().map(|number| number.parse().ok());
        let mut next = || Duration::from_nanos(numbers.next().flatten().unwrap_or(0));
        Times {
            ran: next(),
            queued: next(),
        }
    }

    fn since(self, earlier: Times) -> Times {
        Times {
            ran: self.ran.saturating_sub(earlier.ran),
            queued: self.queued.saturating_sub(earlier.queued),
        }
    }

    fn have_queued_notably(self) -> bool {
        !self.queued.is_zero() && self.queued * QUEUED_PART >= self.ran
    }
}

/// How busy the request threads were in the last period.
#[derive(Debug, Default)]
struct Load {
    /// When the current period began, and their times then.
    began: Option<(Instant, Times)>,
    is_light: bool,
}

impl Load {
    fn update(&mut self, now: Instant, requests: Times) {
        let (began_at, earlier) = *self.began.get_or_insert((now, requests));
        let period = now.duration_since(began_at);
        if period >= LOAD_PERIOD {
            let meanwhile = requests.since(earlier);
            self.is_light = (meanwhile.ran + meanwhile.queued) * LIGHT_PART < period;
            self.began = Some((now, requests));
        }
    }
}

/// The pace of one thread, which alone may use it.
#[derive(Debug)]
pub(super) struct Throttle {
    /// Each thing that is done pauses gently for so long in all.
    gentle_time: Duration,
    requests: Arc<RequestThreads>,
    /// Set when the node is to stop: whoever ends it waits for this thread.
    is_stopping: Arc<AtomicBool>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The thread's processor time when this slice of work began.
    began: Option<Duration>,
    /// How the others stood at the last look.
    requests: Times,
    load: Load,
    /// Requests that had been served by then, and when that number was seen first.
    served: u64,
    served_at: Option<Instant>,
    /// For how long this piece of work has paused.
    paused: Duration,
}

impl State {
    /// Whether this node serves requests just now.
    fn is_asked(&mut self, requests: &RequestThreads) -> bool {
        let served = requests.served.load(Ordering::Relaxed);
        if std::mem::replace(&mut self.served, served) != served {
            self.served_at = Some(Instant::now());
        }
        let served_at = self.served_at;
        served_at.is_some_and(|served_at| served_at.elapsed() < REQUESTS_GO_ON)
    }
}

impl Throttle {
    /// Of a thread that may pause gently for so long for each thing it does.
    pub(super) fn new(
        gentle_time: Duration,
        requests: Arc<RequestThreads>,
        is_stopping: Arc<AtomicBool>,
    ) -> Throttle {
        Throttle {
            gentle_time,
            requests,
            is_stopping,
            state: Mutex::default(),
        }
    }
}

impl Pace for Throttle {
    fn begin(&self) {
        self.state.lock().paused = Duration::ZERO;
    }

    fn step(&self) {
        if self.is_stopping.load(Ordering::Relaxed) {
            return;
        }
        let mut state = self.state.lock();
        // Neither what it has waited for the disk nor what it has paused is work.
        let now = processor_time();
        let worked = now.saturating_sub(*state.began.get_or_insert(now));
        if worked < SLICE {
            return;
        }
        let requests = self.requests.times();
        // The last pause is in it too: what counts is whether processors are scarce, not whose
        // fault that is.
        let meanwhile = requests.since(state.requests);
        state.requests = requests;
        state.load.update(Instant::now(), requests);
        let is_busy = state.is_asked(&self.requests) && !state.load.is_light;
        if is_busy && meanwhile.have_queued_notably() {
            let is_gentle = state.paused < self.gentle_time;
            let pause = pause_after(worked, if is_gentle { GENTLE } else { FIRM });
            std::thread::sleep(pause);
            state.paused += pause;
        }
        state.began = Some(processor_time());
    }
}

/// How long the calling thread has ever run.
pub(super) fn processor_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    // Never negative.
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// [`processor_time`] as it was up to 100 µs ago. A script asks every few microseconds, and only
/// the monotonic clock can be read without a system call.
pub(super) fn recent_processor_time() -> Duration {
    const AGE_NS_MAX: u64 = 100_000;
    thread_local! {
        /// The last reading, and the monotonic time at which it expires.
        static LAST: Cell<(Duration, u64)> = const { Cell::new((Duration::ZERO, 0)) };
    }
    let now_ns = crate::clock::mono_ns();
    let (mut reading, expires_ns) = LAST.get();
    if now_ns >= expires_ns {
        reading = processor_time();
        LAST.set((reading, now_ns + AGE_NS_MAX));
    }
    reading
}

/// How long to pause after so much work.
fn pause_after(worked: Duration, times: u32) -> Duration {
    (worked * times).min(PAUSE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_is_a_multiple_of_the_work_and_never_long() {
        let ms = Duration::from_millis;
        assert_eq!(pause_after(ms(2), FIRM), ms(8));
        assert_eq!(pause_after(ms(2), GENTLE), ms(48));
        assert_eq!(pause_after(ms(900), FIRM), PAUSE_MAX);
    }

    #[test]
    fn to_queue_is_notable_from_an_eighth_of_the_time_run() {
        let times = |ran, queued| Times {
            ran: Duration::from_micros(ran),
            queued: Duration::from_micros(queued),
        };
        assert!(!times(0, 0).have_queued_notably(), "nobody asks anything");
        assert!(!times(800, 99).have_queued_notably());
        assert!(times(800, 100).have_queued_notably());
        let meanwhile = times(900, 150).since(times(100, 100));
        assert_eq!(meanwhile, times(800, 50));
    }

    #[test]
    fn the_load_is_light_while_requests_run_and_queue_for_less_than_a_quarter_of_the_time() {
        let ms = Duration::from_millis;
        let mut load = Load::default();
        let mut now = Instant::now();
        let mut requests = Times::default();
        let mut is_light_after = |elapsed_ms, ran_ms, queued_ms| {
            now += ms(elapsed_ms);
            requests.ran += ms(ran_ms);
            requests.queued += ms(queued_ms);
            load.update(now, requests);
            load.is_light
        };
        assert!(!is_light_after(0, 0, 0), "nothing is known yet");
        assert!(is_light_after(100, 8, 5));
        assert!(is_light_after(1, 1, 1), "one slice decides nothing");
        assert!(!is_light_after(99, 8, 20), "processors are scarce");
        assert!(!is_light_after(100, 60, 0));
        assert!(is_light_after(10_000, 500, 500));
    }

    #[test]
    fn who_is_asked_nothing_is_in_nobodys_way() {
        let (requests, mut state) = (RequestThreads::default(), State::default());
        assert!(!state.is_asked(&requests));
        requests.have_served(7);
        assert!(state.is_asked(&requests));
        assert!(state.is_asked(&requests), "the next one may come");
        state.served_at = Instant::now().checked_sub(REQUESTS_GO_ON);
        assert!(!state.is_asked(&requests));
    }

    #[test]
    fn nobody_pauses_once_the_node_is_to_stop() {
        let is_stopping = Arc::new(AtomicBool::new(true));
        let pace = Throttle::new(Duration::MAX, Arc::default(), is_stopping);
        pace.begin();
        pace.step();
        assert!(pace.state.lock().began.is_none(), "it has not even looked");
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_request_thread_is_seen_from_another() {
        let requests = Arc::new(RequestThreads::default());
        let (joined, of) = (std::sync::Barrier::new(2), Arc::clone(&requests));
        std::thread::scope(|scope| {
            scope.spawn(|| {
                of.join();
                joined.wait();
                // Looked at while it is there.
                joined.wait();
            });
            joined.wait();
            assert_eq!(requests.stats.lock().len(), 1);
            assert!(!requests.times().ran.is_zero());
            joined.wait();
        });
    }
}
