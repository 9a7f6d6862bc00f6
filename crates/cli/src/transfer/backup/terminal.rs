//! Progress and notes on standard error, and Ctrl-C.

use std::cell::RefCell;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mds_backup::format::Host;
use mds_transfer::{Error, Result};

use crate::output;
use crate::transfer::node::now_ms;
use crate::transfer::progress::Progress;

static IS_INTERRUPTED: AtomicBool = AtomicBool::new(false);
static CATCHES_ALL: AtomicBool = AtomicBool::new(false);

extern "C" fn interrupt(signal: libc::c_int) {
    IS_INTERRUPTED.store(true, Ordering::Relaxed);
    if !CATCHES_ALL.load(Ordering::Relaxed) {
        // SAFETY: `signal` may be called in a signal handler.
        unsafe { libc::signal(signal, libc::SIG_DFL) };
    }
}

/// Makes the first SIGINT, SIGTERM or SIGHUP an error of the work, which then releases what it
/// holds. A second one ends the process.
pub(in crate::transfer) fn catch_interrupts() {
    for signal in [libc::SIGINT, libc::SIGTERM, libc::SIGHUP] {
        // SAFETY: the handler only stores to an atomic, and resets itself.
        let old = unsafe { libc::signal(signal, interrupt as *const () as libc::sighandler_t) };
        if (signal, old) == (libc::SIGHUP, libc::SIG_IGN) {
            // SAFETY: this restores what `nohup` has set.
            unsafe { libc::signal(signal, old) };
        }
    }
}

/// After [`catch_interrupts`]: a second signal no longer ends the process. It is for work that must
/// not be left half undone.
pub(in crate::transfer) fn catch_all_interrupts() {
    CATCHES_ALL.store(true, Ordering::Relaxed);
}

pub(in crate::transfer) fn check_interrupt() -> Result<()> {
    match IS_INTERRUPTED.load(Ordering::Relaxed) {
        true => Err(Error::Unavailable("the command was interrupted".to_owned())),
        false => Ok(()),
    }
}

/// It shows the bar of the present kind of work, and erases it when it is dropped.
#[derive(Default)]
pub(super) struct Terminal(RefCell<Option<(String, Progress)>>);

impl Host for Terminal {
    fn now_ms(&self) -> u64 {
        now_ms()
    }

    fn pause(&self, ms: u64) {
        std::thread::sleep(Duration::from_millis(ms));
    }

    fn note(&self, text: &str) {
        self.0.take();
        output::note(text);
    }

    fn progress(&self, work: &str, (done, total): (u64, u64), unit: &str) -> Result<()> {
        let mut shown = self.0.borrow_mut();
        shown.take_if(|(label, _)| label != work);
        let (_, bar) = shown.get_or_insert_with(|| (work.to_owned(), Progress::new()));
        bar.show_bar(work, (done, total), &|total| match unit {
            "bytes" => mds_units::size_text(total),
            _ => format!("{total} {unit}"),
        });
        check_interrupt()
    }
}
