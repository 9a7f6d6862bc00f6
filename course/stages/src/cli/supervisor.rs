//! Judges a stage on a thread of its own, so that a call that never returns still ends in a
//! verdict. That thread is then abandoned.

use std::io::{self, IsTerminal as _, Write as _};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use super::subject::Subject;
use crate::judge::stages::STAGES;
use crate::judge::{Progress, Seeds};
use crate::report::verdict::Verdict;
use crate::sim::watchdog::{self, TICK};

/// The usual stack of a main thread on Linux, so that recursion is equally deep everywhere.
const STACK_BYTES: usize = 8 << 20;

const STATUS_COLUMNS: usize = 70;

pub(super) fn judge<S: Subject>(
    subject: &mut S,
    stage: usize,
    seeds: Seeds,
    call_limit: Duration,
) -> Result<Verdict, String> {
    let setup = subject.enter(stage)?;
    let latest = Arc::new(Mutex::new(Progress::at_start(&STAGES[stage - 1], seeds)));
    let published = Arc::clone(&latest);
    let mut publish = move |progress: &Progress| {
        *published.lock().unwrap_or_else(PoisonError::into_inner) = progress.clone();
    };
    let (sender, receiver) = mpsc::sync_channel(1);
    let work = move || {
        // Nobody waits for the verdict of an abandoned thread.
        let _ = sender.send(Verdict::reach(setup(), stage, seeds, &mut publish));
    };
    let spawned = thread::Builder::new().stack_size(STACK_BYTES).spawn(work);
    let result = loop {
        match (receiver.recv_timeout(TICK), &spawned) {
            (Ok(verdict), _) => break Ok(verdict),
            (Err(RecvTimeoutError::Timeout), _) => {}
            (Err(_), Err(error)) => break Err(format!("cannot start a thread: {error}")),
            (Err(_), Ok(_)) => break Err("a panic outside of a node's method".to_owned()),
        }
        let progress = latest
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone();
        if let Some(hang) = watchdog::tick(call_limit) {
            break Ok(Verdict::of_hang(
                stage,
                seeds,
                progress,
                &hang,
                S::ADVICE_ON_HANG,
            ));
        }
        let passed: u64 = progress.passed.iter().sum();
        show_status(&format!(
            "stage {stage}: {passed} of {} seeds, {}",
            progress.total, progress.trial
        ));
    };
    show_status("");
    subject.leave();
    result
}

/// Overwrites the current line of a terminal.
fn show_status(text: &str) {
    if io::stderr().is_terminal() {
        // The verdict does not depend on this line.
        let _ = write!(io::stderr(), "{text:STATUS_COLUMNS$}\r");
    }
}
