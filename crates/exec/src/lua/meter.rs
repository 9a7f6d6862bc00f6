//! What scripts may use up.
//!
//! Steps are counted rather than time, so that a script ends at the same place in each run. Where
//! single steps are slow, because they work on long strings, a clock ends it too, if the thread has
//! one.
//!
//! A script has no effect but on its working set. So it is tried with a [brief](Allowance::BRIEF)
//! allowance where others wait for the thread, and if that is too little it starts again elsewhere.
//!
//! **Invariant**: a script never sees a limit. The first limit that it meets, or the first
//! allocation that fails, stops the attempt, whatever error Lua makes of that.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use mds_commands::Refusal;

use super::patches::{GARBAGE_BYTES_MAX, take_refused_allocation};
use super::values::{REPLY_BYTES_MAX, REPLY_ITEMS_MAX};

/// Steps of a script: its instructions, and what library functions count for.
pub const STEPS_MAX: usize = 200_000_000;

/// Time of a script, where there is a clock. Replicas leave a round its keys a little longer.
pub const TIME_MAX: Duration = Duration::from_secs(1);

/// Memory that a script may take.
pub const MEMORY_BYTES_MAX: usize = 96 * 1024 * 1024;

/// The time of a script in a database, unless `busy-reply-threshold` is higher. After this time,
/// Redis begins to refuse its other clients.
pub const DATABASE_TIME_MIN: Duration = Duration::from_secs(5);

/// The most time that this setting can give it. All commands of the database wait meanwhile.
pub const DATABASE_TIME_MAX: Duration = Duration::from_secs(120);

/// Where a clock ends a script in a database, it has so many times the steps. No machine does more.
const CLOCKED_STEPS_FACTOR: usize = 10;

const STOPPED: &str = "the script was stopped, and wrote nothing";

/// Instructions between two looks at the meter.
pub(crate) const INSTRUCTIONS_PER_LOOK: u32 = 250;

/// Steps that a script may go on for once it has missed a key. It will run again; until then it
/// may name more keys, or wait for ever for what it cannot see.
const BLIND_STEPS_MAX: usize = 2_000_000;

thread_local! {
    static CLOCK: Cell<Option<fn() -> Duration>> = const { Cell::new(None) };
}

/// Has this thread's scripts ended when their time is over, too: by this clock.
pub fn limit_time(clock: fn() -> Duration) {
    CLOCK.set(Some(clock));
}

/// Whether [`limit_time`] was called on this thread.
pub fn has_time_limit() -> bool {
    CLOCK.get().is_some()
}

/// What a command's scripts may use up together.
#[derive(Clone, Copy, Debug, Default)]
pub struct Allowance {
    steps: usize,
    /// The steps that were taken away unused, because a script has missed a key.
    withheld_steps: usize,
    time: Duration,
    /// When that is over. Most scripts end before anybody has asked the clock.
    ends_at: Option<Duration>,
    pub(crate) memory_bytes: usize,
    /// Additional room for garbage that Lua has not collected yet.
    pub(crate) garbage_bytes: usize,
    /// The size of the reply, and the items in that of a script.
    pub(crate) reply_bytes: usize,
    pub(crate) reply_items: usize,
    /// The steps of the commands of a transaction, without the work of its scripts.
    pub(crate) command_steps: usize,
    /// The memory limit of the node has reduced it.
    is_reduced: bool,
    /// There is no greater one: a script that needs more has failed.
    pub(crate) is_last: bool,
}

impl Allowance {
    /// For a thread that serves others too. Locks, limiters and queues need a tenth of it.
    pub const BRIEF: Allowance = Allowance {
        steps: 30_000,
        withheld_steps: 0,
        time: Duration::from_micros(700),
        ends_at: None,
        memory_bytes: 512 * 1024,
        garbage_bytes: 0,
        reply_bytes: REPLY_BYTES_MAX,
        reply_items: REPLY_ITEMS_MAX,
        command_steps: 1_000_000,
        is_reduced: false,
        is_last: false,
    };

    /// For a command that has others with the same keys waiting for it.
    pub const MODEST: Allowance = Allowance {
        steps: 1_000_000,
        time: Duration::from_millis(25),
        memory_bytes: MEMORY_BYTES_MAX,
        garbage_bytes: GARBAGE_BYTES_MAX,
        ..Allowance::BRIEF
    };

    /// For loading a library. Redis allows half a second. A pause of the thread must not make a
    /// stored library unreadable, so only steps count.
    pub(crate) const LIBRARY: Allowance = Allowance {
        steps: STEPS_MAX / 2,
        ..Allowance::UNTIMED
    };

    /// For the start of a Lua state, which a pause of the thread must not fail.
    pub(crate) const UNTIMED: Allowance = Allowance {
        ends_at: Some(Duration::MAX),
        ..Allowance::MODEST
    };

    /// All that a script can get, if it has to end within so much time.
    pub fn full(time: Duration) -> Allowance {
        Allowance::last(time.min(TIME_MAX))
    }

    /// As [`Allowance::full`], for a program that neither has to end within a Paxos round nor has
    /// to fit its reply into one frame.
    pub fn for_database(time: Duration) -> Allowance {
        let last = Allowance::last(time.min(DATABASE_TIME_MAX));
        let factor = CLOCK.get().map_or(1, |_| CLOCKED_STEPS_FACTOR);
        Allowance {
            steps: last.steps * factor,
            memory_bytes: mds_types::limits::DATABASE_SCRIPT_BYTES_MAX,
            reply_bytes: 192 * 1024 * 1024,
            reply_items: 2_000_000,
            command_steps: 32_000_000,
            ..last
        }
    }

    fn last(time: Duration) -> Allowance {
        Allowance {
            steps: (STEPS_MAX as u128 * time.as_micros() / TIME_MAX.as_micros()) as usize,
            time,
            is_last: true,
            ..Allowance::MODEST
        }
    }

    /// Whether more steps than [`Allowance::MODEST`] has were used before this rest of `whole`.
    pub(crate) fn has_used_much_of(self, whole: Allowance) -> bool {
        whole.steps.saturating_sub(self.steps + self.withheld_steps) > Allowance::MODEST.steps
    }

    /// This allowance with at most this much memory, and as much again for garbage.
    pub fn with_memory(self, bytes: usize) -> Allowance {
        Allowance {
            memory_bytes: self.memory_bytes.min(bytes),
            garbage_bytes: self.garbage_bytes.min(bytes),
            is_reduced: bytes < self.memory_bytes,
            ..self
        }
    }
}

/// Why a script was stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reason {
    Steps,
    Time,
    Memory,
    /// See [`Meter::over_limit`].
    Limit,
}

/// A script has used up what it had.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stopped;

/// Counts the steps of one script at a time.
#[derive(Debug, Default)]
pub(crate) struct Meter {
    allowance: Cell<Allowance>,
    left: Cell<usize>,
    /// The clock is asked when no more steps than these are left.
    look_at: Cell<usize>,
    stop: Cell<Option<Reason>>,
    /// The error of [`Reason::Limit`].
    limit: RefCell<Refusal>,
}

impl Meter {
    /// A script begins.
    pub(crate) fn begin(&self, allowance: Allowance) {
        self.allowance.set(allowance);
        self.left.set(allowance.steps);
        self.look_later();
        self.stop.set(None);
        take_refused_allocation();
    }

    /// What it has left over.
    pub(crate) fn rest(&self) -> Allowance {
        let steps = self.left.get();
        Allowance {
            steps,
            ..self.allowance.get()
        }
    }

    /// The steps so far, in seconds at the rate of the limits. Unlike a clock, this is the same in
    /// each run.
    pub(crate) fn seconds_used(&self) -> f64 {
        let steps = self.allowance.get().steps - self.left.get();
        steps as f64 / STEPS_MAX as f64 * TIME_MAX.as_secs_f64()
    }

    /// Takes these steps off.
    pub(crate) fn charge(&self, steps: usize) -> Result<(), Stopped> {
        match self.left.get().checked_sub(steps) {
            Some(left) => self.left.set(left),
            None => self.end_for(Reason::Steps),
        }
        if self.left.get() <= self.look_at.get() {
            self.look_at_clock();
        }
        match self.is_stopped() {
            true => Err(Stopped),
            false => Ok(()),
        }
    }

    /// Charges for converting one value, of this length, between Lua and Rust.
    pub(crate) fn charge_value(&self, bytes: usize) -> Result<(), Stopped> {
        self.charge(2 + bytes / 64)
    }

    /// Stops the script for a limit that Redis does not have, and returns the error. The script
    /// cannot catch it: in Redis it would not have failed there, so it has no plan for that case.
    pub(crate) fn over_limit<T: Clone + Into<Refusal>>(&self, why: T) -> T {
        if !self.is_stopped() {
            self.limit.replace(why.clone().into());
            self.end_for(Reason::Limit);
        }
        why
    }

    fn look_at_clock(&self) {
        self.look_later();
        let Some(now) = CLOCK.get().map(|clock| clock()) else {
            return;
        };
        let mut allowance = self.allowance.get();
        if now >= *allowance.ends_at.get_or_insert(now + allowance.time) {
            self.end_for(Reason::Time);
        }
        self.allowance.set(allowance);
    }

    fn look_later(&self) {
        let steps = INSTRUCTIONS_PER_LOOK as usize;
        self.look_at.set(self.left.get().saturating_sub(steps));
    }

    /// A function is about to take so much memory outside of Lua, until it returns.
    pub(crate) fn fit(&self, bytes: usize) -> Result<(), Stopped> {
        if bytes > self.allowance.get().memory_bytes {
            self.exhaust();
        }
        self.charge(0)
    }

    /// So much stays on the working set.
    pub(crate) fn hold(&self, bytes: usize) -> Result<(), Stopped> {
        self.fit(bytes)?;
        let mut allowance = self.allowance.get();
        allowance.memory_bytes -= bytes;
        self.allowance.set(allowance);
        Ok(())
    }

    /// So much has left the working set.
    pub(crate) fn release(&self, bytes: usize) {
        let mut allowance = self.allowance.get();
        allowance.memory_bytes += bytes;
        self.allowance.set(allowance);
    }

    /// The script has missed a key, or a page.
    pub(crate) fn go_on_blind(&self) {
        let excess = self.left.get().saturating_sub(BLIND_STEPS_MAX);
        self.left.set(self.left.get() - excess);
        let mut allowance = self.allowance.get();
        allowance.withheld_steps += excess;
        self.allowance.set(allowance);
    }

    /// There is no memory left for the script.
    pub(crate) fn exhaust(&self) {
        self.end_for(Reason::Memory);
    }

    fn end_for(&self, reason: Reason) {
        self.stop.set(self.reason().or(Some(reason)));
    }

    fn reason(&self) -> Option<Reason> {
        if self.stop.get().is_none() && take_refused_allocation() {
            self.stop.set(Some(Reason::Memory));
        }
        self.stop.get()
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.reason().is_some()
    }

    /// What the client hears if the script was stopped.
    pub(crate) fn why_stopped(&self) -> Option<Refusal> {
        let limit = self.limit.borrow();
        let (code, why) = match self.reason()? {
            Reason::Steps => ("ERR", "it takes too many steps"),
            Reason::Time if self.allowance.get().time >= DATABASE_TIME_MIN => {
                ("ERR", "it takes too long; see busy-reply-threshold")
            }
            Reason::Time => ("ERR", "it takes too long"),
            Reason::Memory if self.allowance.get().is_reduced => {
                ("OOM", "it takes more memory than 'memory_max' allows")
            }
            Reason::Memory => ("ERR", "it takes too much memory"),
            Reason::Limit => ("ERR", limit.strip_prefix("ERR ").unwrap_or(&limit)),
        };
        Some(format!("{code} {STOPPED}: {why}").into())
    }
}
