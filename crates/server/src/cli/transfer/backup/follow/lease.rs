//! A follower's reports to the cluster, which also take and renew its lease.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use mds_transfer::backup::{Chain, Host};
use mds_transfer::follower::{REPORT_EVERY_MS, Report};
use ureq::http::{Method, StatusCode};

use super::{DELTA_EVERY, Follower, random};
use crate::client::Call;

pub(super) const PATH: &str = "/v1/backup/follower";

/// A follower that has stored nothing for so long lets another one try, which may reach the bucket.
const FAILING_MAX: Duration = Duration::from_secs(60);

/// Until the first base is stored, this many reports come each second.
const EARLY_REPORTS: u64 = 10;

pub(super) struct Lease(Mutex<State>);

struct State {
    report: Report,
    is_held: bool,
    /// When the follower last got the lease, or stored something.
    progressed: Instant,
}

impl Lease {
    pub(super) fn new(runner: String, location: String) -> Lease {
        let report = Report {
            id: random(),
            runner,
            location,
            stored_ms: 0,
            error: None,
            has_stopped: false,
        };
        Lease(Mutex::new(State {
            report,
            is_held: false,
            progressed: Instant::now(),
        }))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn is_held(&self) -> bool {
        self.state().is_held
    }
}

impl Follower<'_> {
    /// Updates the next report, and says when failures begin and end.
    pub(super) fn note_state(&self, chain: Option<&Chain>, error: Option<String>) {
        if self.surroundings.is_stopped() {
            return;
        }
        let mut state = self.lease.state();
        match (&state.report.error, &error) {
            (None, Some(why)) => self.note(&format!("{why}; the backup keeps trying")),
            (Some(_), None) => self.surroundings.say("the backup goes on", false),
            _ => {}
        }
        state.report.error = error;
        if let Some(ms) = chain
            .map(Chain::stored_ms)
            .filter(|it| *it != state.report.stored_ms)
        {
            (state.report.stored_ms, state.progressed) = (ms, Instant::now());
        }
    }

    pub(super) fn keep_lease(&self) {
        let (every, mut has_waited) = (Duration::from_millis(REPORT_EVERY_MS), false);
        for number in 0.. {
            let (began, is_last) = (Instant::now(), self.surroundings.is_stopped());
            let report = {
                let state = self.lease.state();
                let is_failing =
                    state.report.error.is_some() && state.progressed.elapsed() > FAILING_MAX;
                Report {
                    has_stopped: is_last || is_failing,
                    ..state.report.clone()
                }
            };
            let answer = self
                .node
                .send(&Call::new(Method::PUT, PATH).json(&report).timeout(every));
            let mut state = self.lease.state();
            match answer {
                _ if is_last => return,
                Ok(reply) if reply.status.is_success() => {
                    (state.is_held, has_waited) = (true, false)
                }
                Ok(reply) => {
                    if !std::mem::replace(&mut has_waited, true) {
                        let text = format!("the backup is on standby: {}", reply.error().error);
                        self.surroundings
                            .say(&text, reply.status != StatusCode::CONFLICT);
                    }
                    (state.is_held, state.progressed) = (false, Instant::now());
                    (state.report.stored_ms, state.report.error) = (0, None);
                }
                // Snapshots need no Raft leader, so the holder goes on.
                Err(_) => {}
            }
            drop(state);
            let is_early = report.stored_ms == 0 && number < EARLY_REPORTS;
            self.wait_until(began + if is_early { DELTA_EVERY } else { every });
        }
    }
}
