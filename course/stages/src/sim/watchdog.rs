//! Notices that a node's method does not return.
//!
//! A thread cannot be interrupted, so such a run can be neither shrunk nor drawn. This is the only
//! part of the simulator that depends on real time.

use std::cell::Cell;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::node::NodeId;

/// The watchdog counts its own ticks, so a suspended process is not mistaken for a stuck one.
pub(crate) const TICK: Duration = Duration::from_millis(100);

/// The time that a call may take, unless the user chooses another.
pub(crate) const DEFAULT_LIMIT: Duration = Duration::from_secs(3);

/// The first call may take at least so long, because it waits for a student's program to start.
const STARTUP_LIMIT: Duration = Duration::from_secs(10);

/// A call that has not returned yet.
struct Running {
    seed: u64,
    node: NodeId,
    method: &'static str,
    is_first: bool,
    ticks: u32,
}

/// A call that has passed its time limit.
pub(crate) struct Hang(Running);

impl Hang {
    pub(crate) fn seed(&self) -> u64 {
        self.0.seed
    }
}

impl fmt::Display for Hang {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "`{}` of node {} has not returned for {:?}. A method cannot wait: it has to return, \
             and go on when a message or a timer arrives.",
            self.0.method,
            self.0.node,
            TICK * self.0.ticks
        )
    }
}

type Slot = Arc<Mutex<Option<Running>>>;

/// A slot for each thread that has called a node.
static SLOTS: Mutex<Vec<Slot>> = Mutex::new(Vec::new());

thread_local! {
    static IS_FIRST_CALL: Cell<bool> = const { Cell::new(true) };
    static SLOT: Slot = {
        let slot = Slot::default();
        lock(&SLOTS).push(Arc::clone(&slot));
        slot
    };
}

/// Call this once for each [`TICK`]. The thread of a call that it returns is not watched again.
pub(crate) fn tick(limit: Duration) -> Option<Hang> {
    let is_overdue = |call: &mut Running| {
        call.ticks += 1;
        let waited = TICK * call.ticks;
        waited >= limit && (!call.is_first || waited >= STARTUP_LIMIT)
    };
    let mut slots = lock(&SLOTS);
    let overdue = |(place, slot): (usize, &Slot)| Some((place, lock(slot).take_if(is_overdue)?));
    let (place, call) = slots.iter().enumerate().find_map(overdue)?;
    slots.swap_remove(place);
    Some(Hang(call))
}

/// Runs one call of a node under watch.
pub(super) fn watch<T>(
    seed: u64,
    node: NodeId,
    method: &'static str,
    call: impl FnOnce() -> T,
) -> T {
    let running = Running {
        seed,
        node,
        method,
        is_first: IS_FIRST_CALL.replace(false),
        ticks: 0,
    };
    SLOT.with(|slot| *lock(slot) = Some(running));
    let result = call();
    SLOT.with(|slot| *lock(slot) = None);
    result
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
