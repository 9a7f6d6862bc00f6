//! A follower's reports to the cluster, which also take and renew its lease.

#[cfg(test)]
mod tests;

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use mds_transfer::follower::{PATH, PROGRESS_MS_MAX, REPORT_EVERY_MS, Report, Status};
use ureq::http::{Method, StatusCode};

use crate::format::Chain;

use super::succession::Succession;
use super::{STOP_CHECK_EVERY, Surroundings};
use crate::{Api, Location, Request, Response};

/// A follower that has stored nothing for so long lets another one try, which may reach the bucket.
const FAILING_MAX: Duration = Duration::from_secs(60);

/// The follower sends this many reports at a shorter interval after it starts, and after a restore
/// has closed keys, because the restore waits for them.
const PROMPT_REPORTS: u64 = 10;
const PROMPT_REPORT_EVERY: Duration = Duration::from_secs(1);

/// Each report is a write to the Raft log, so an idle cluster gets fewer.
const IDLE_REPORT_EVERY: Duration = Duration::from_secs(10);

const REPORT_EVERY: Duration = Duration::from_millis(REPORT_EVERY_MS);

/// The lease on a location, as one follower knows it.
pub struct Lease(Mutex<State>);

struct State {
    report: Report,
    is_held: bool,
    /// The [`Status::stored_ms`] in the answer to its last report.
    noted_ms: u64,
    /// When the follower last got the lease, or stored an instant.
    progressed: Instant,
    /// When it last stored files of a base.
    stored_files: Option<Instant>,
    /// A restore that has closed its keys waits for the report of that instant.
    has_closed_keys: bool,
    is_idle: bool,
    prompt_reports: u64,
    /// Another thread waits for the end of the next report.
    is_awaited: bool,
    /// The next report is its last.
    has_finished: bool,
}

impl Lease {
    /// A follower with the `id` of one that has died takes over its lease at once.
    pub fn new(id: u64, runner: String, location: String) -> Lease {
        let report = Report {
            id,
            runner,
            location,
            stored_ms: 0,
            error: None,
            has_stopped: false,
            is_without_progress: true,
        };
        Lease(Mutex::new(State {
            report,
            is_held: false,
            noted_ms: 0,
            progressed: Instant::now(),
            stored_files: None,
            has_closed_keys: false,
            is_idle: false,
            prompt_reports: PROMPT_REPORTS,
            is_awaited: false,
            has_finished: false,
        }))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn is_held(&self) -> bool {
        self.state().is_held
    }

    /// The time that the backup has reached, as the cluster has noted it or is about to.
    pub(super) fn noted_ms(&self) -> u64 {
        let state = self.state();
        match state.report.stored_ms {
            0 => state.noted_ms,
            stored_ms => state.noted_ms.min(stored_ms),
        }
    }

    /// The time since it has got the lease, or stored an instant.
    pub(super) fn stalled_ms(&self) -> u64 {
        self.state().progressed.elapsed().as_millis() as u64
    }

    pub(super) fn note_stored_files(&self) {
        self.state().stored_files = Some(Instant::now());
    }

    /// Updates the next report, and returns the error that it had before.
    pub(super) fn note_state(
        &self,
        chain: Option<&Chain>,
        error: Option<String>,
    ) -> Option<String> {
        let mut state = self.state();
        if let Some(chain) = chain {
            if chain.stored_ms() != state.report.stored_ms {
                state.report.stored_ms = chain.stored_ms();
                state.progressed = Instant::now();
            }
            if chain.has_closed_keys() && !state.has_closed_keys {
                state.prompt_reports = PROMPT_REPORTS;
            }
            state.has_closed_keys = chain.has_closed_keys();
        } else if state.report.stored_ms == state.noted_ms {
            // The cluster keeps that time, until `backup forget` clears it.
            state.report.stored_ms = 0;
        }
        state.is_idle = error.is_none() && chain.is_some_and(Chain::is_idle);
        std::mem::replace(&mut state.report.error, error)
    }

    /// Reports a millisecond more than the cluster has noted, and waits for the outcome. Clocks
    /// differ by more, so that promises no data, but it tells the cluster from its copies.
    pub(super) fn advance_note(&self, now_ms: u64) {
        let noted_ms = self.noted_ms();
        // The cluster refuses a time in its future.
        if !(1..now_ms).contains(&noted_ms) {
            return;
        }
        let mut state = self.state();
        state.report.stored_ms = state.report.stored_ms.max(noted_ms + 1);
        state.is_awaited = true;
        while state.is_awaited && !state.has_finished {
            drop(state);
            std::thread::sleep(STOP_CHECK_EVERY);
            state = self.state();
        }
    }

    /// Makes [`Lease::keep`] free the lease, and return.
    pub(super) fn finish(&self) {
        self.state().has_finished = true;
    }

    /// Sends reports until the follower has finished.
    pub(super) fn keep(&self, api: &dyn Api, location: &Location, surroundings: &dyn Surroundings) {
        let mut reporter = Reporter::new(self, api, location, surroundings);
        loop {
            let began = Instant::now();
            if self.state().has_finished {
                return reporter.release();
            }
            let was_awaited = self.state().is_awaited;
            reporter.report();
            self.state().is_awaited &= !was_awaited;
            while !self.state().is_report_due(began.elapsed()) {
                std::thread::sleep(STOP_CHECK_EVERY);
            }
        }
    }
}

/// The state of the thread that sends the reports.
struct Reporter<'a> {
    lease: &'a Lease,
    api: &'a dyn Api,
    surroundings: &'a dyn Surroundings,
    succession: Succession<'a>,
    /// It has said that it is on standby.
    has_waited: bool,
}

impl<'a> Reporter<'a> {
    fn new(
        lease: &'a Lease,
        api: &'a dyn Api,
        location: &'a Location,
        surroundings: &'a dyn Surroundings,
    ) -> Reporter<'a> {
        Reporter {
            lease,
            api,
            surroundings,
            succession: Succession::new(location, lease.state().report.runner.clone()),
            has_waited: false,
        }
    }

    fn exchange(&self, mut request: Request) -> Option<Response> {
        request.timeout = REPORT_EVERY;
        self.api.exchange(&request).ok()
    }

    /// With an objection, the report shows that in `status`, and leaves the lease free.
    fn send(&self) -> Option<Response> {
        let mut report = self.lease.state().next_report();
        if let Some(objection) = &self.succession.objection {
            report.error = Some(objection.clone());
            report.has_stopped = true;
        }
        self.exchange(Request::new(Method::PUT, PATH).json(&report))
    }

    fn release(&self) {
        if self.lease.is_held() {
            self.send();
        }
    }

    /// Takes or renews the lease.
    fn report(&mut self) {
        let backups_in = |response: &Response| response.json::<Vec<Status>>("backups").ok();
        let is_taking_over = self.succession.is_needed() && !self.lease.is_held();
        let had_objection = self.succession.objection.is_some();
        if is_taking_over
            && let Some(listed) = self.exchange(Request::new(Method::GET, PATH))
            && let Some(backups) = backups_in(&listed)
        {
            self.succession.before_report(&backups);
        }
        let has_asked = self.succession.objection.is_none();
        match self.send() {
            Some(response) if response.status.is_success() => {
                if let Some(backups) = backups_in(&response) {
                    let noted_ms = self.succession.noted_ms(&backups);
                    self.lease.state().noted_ms = noted_ms;
                    if is_taking_over {
                        self.succession.after_report(&backups);
                    }
                }
                match (has_asked, &self.succession.objection) {
                    (true, None) => self.lease.state().is_held = true,
                    (true, Some(_)) => drop(self.send()),
                    (false, None) => self.lease.state().repeat_promptly(),
                    (false, Some(_)) => {}
                }
                self.has_waited = false;
            }
            Some(response) if response.is_refusal() => {
                if !std::mem::replace(&mut self.has_waited, true) {
                    let text = format!("the backup is on standby: {}", response.error());
                    let is_warning = response.status != StatusCode::CONFLICT;
                    self.surroundings.say(&text, is_warning);
                }
                self.lease.state().lose();
            }
            // Snapshots need no Raft leader, so the holder goes on.
            Some(_) | None => self.lease.state().repeat_promptly(),
        }
        if let (false, Some(objection)) = (had_objection, &self.succession.objection) {
            let text = format!("the backup does not take over, because {objection}");
            self.surroundings.say(&text, true);
        }
    }
}

impl State {
    fn next_report(&mut self) -> Report {
        let is_failing = self.report.error.is_some() && self.progressed.elapsed() > FAILING_MAX;
        let progress_max = Duration::from_millis(PROGRESS_MS_MAX);
        let stored_files = self.stored_files;
        let is_storing = stored_files.is_some_and(|stored| stored.elapsed() < progress_max);
        self.prompt_reports = self.prompt_reports.saturating_sub(1);
        Report {
            has_stopped: self.has_finished || is_failing,
            is_without_progress: self.report.stored_ms == 0 && !is_storing,
            ..self.report.clone()
        }
    }

    fn repeat_promptly(&mut self) {
        self.prompt_reports = self.prompt_reports.max(1);
    }

    fn is_report_due(&self, elapsed: Duration) -> bool {
        let every = if self.is_idle {
            IDLE_REPORT_EVERY
        } else {
            REPORT_EVERY
        };
        let is_prompt = self.prompt_reports > 0 && elapsed >= PROMPT_REPORT_EVERY;
        self.has_finished || self.is_awaited || is_prompt || elapsed >= every
    }

    fn lose(&mut self) {
        self.is_held = false;
        self.progressed = Instant::now();
        self.report.stored_ms = 0;
        self.report.error = None;
    }
}
