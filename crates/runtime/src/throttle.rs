//! How background threads give way to requests.
//!
//! Flushing, verification, copying and searching come in bursts of a tenth of a second and more. On
//! a machine with processors to spare they disturb nobody and should be quick. Where processors are
//! scarce, each of a request's many short steps queues behind them: with three to five nodes on two
//! processors a change of the ring made some requests 50 ms late.
//!
//! So a thread in the background looks after every [`SLICE`] of work how the threads fare that
//! requests pass through: if they had to queue for a processor for a notable share of the time that
//! they ran, it pauses for several times as long as it has worked. The kernel tells how long a
//! thread has queued (`schedstat`); where it does not, nobody pauses. (To look at one's own
//! queueing says little: who comes back from a pause is let in first, and it is the others who
//! wait.)
//!
//! **Only if there are requests.** Those threads merge what other replicas send, too. Where nobody
//! asks for anything, two nodes that repair each other would wait for each other's courtesy, with
//! the processors idle.
//!
//! **How long** depends on who waits. Each thing that a thread does has a patience: until it is
//! used up the thread pauses for [`GENTLE`] times its work, afterwards for [`FIRM`] times. Nobody
//! waits for a flush as long as the log has room, so it has the patience of most of an epoch;
//! another node waits for a walk, which has that of a second. So a thread's work never stands
//! still, however busy the machine.
//!
//! Priorities would be simpler, and were tried: a thread that has made itself idle may not come
//! back without privileges, so that a busy machine would starve its flusher; and niceness changes
//! too little.
//!
//! What it does not do: pace what somebody waits for. The flusher does not pause when the log runs
//! out of room, and nobody pauses once the node is to stop.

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

/// Who has patience left pauses for so many times its work.
const GENTLE: u32 = 24;

/// Who has none left, for so many.
const FIRM: u32 = 4;

/// One pause at most, whatever took so long before it.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// Time in the queue that is notable: one part in so many of the time that a thread has run.
const QUEUED_PART: u32 = 8;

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

/// The pace of one thread, which alone may use it.
#[derive(Debug)]
pub(super) struct Courtesy {
    /// Each thing that is done pauses gently for so long in all.
    patience: Duration,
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

impl Courtesy {
    /// Of a thread that may pause gently for so long for each thing it does.
    pub(super) fn new(
        patience: Duration,
        requests: Arc<RequestThreads>,
        is_stopping: Arc<AtomicBool>,
    ) -> Courtesy {
        Courtesy {
            patience,
            requests,
            is_stopping,
            state: Mutex::default(),
        }
    }
}

impl Pace for Courtesy {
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
        if state.is_asked(&self.requests) && meanwhile.have_queued_notably() {
            let is_gentle = state.paused < self.patience;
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
        let pace = Courtesy::new(Duration::MAX, Arc::default(), is_stopping);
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
