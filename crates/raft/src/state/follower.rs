//! The followers of continuous backups: the latest report for each location, which is also a lease.
//!
//! The lease rests on the clocks of the nodes that receive the reports. It avoids duplicate work,
//! and does not fence a follower that was paused.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::backup::{LOCATION_BYTES_MAX, NAME_BYTES_MAX, check_text};
use super::{ClusterState, Response, levels};

/// The locations that a cluster remembers.
const FOLLOWERS_MAX: usize = 8;

/// How long a report holds the lease.
const LEASE_MS: u64 = 15_000;

/// A report from further in the future was stamped by a wrong clock, and holds no lease. It exceeds
/// the time for which a node retries a request, so a delayed report cannot take the lease.
const AHEAD_MS_MAX: u64 = 60_000;

/// The latest report for one location.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Follower {
    /// Identifies the process.
    pub id: u64,
    /// The node or host that runs it.
    pub runner: String,
    /// Where the backup is stored.
    pub location: String,
    /// The backup has all writes that were acknowledged before this time; 0 if it has none.
    pub stored_ms: u64,
    /// Why the latest attempt failed.
    pub error: Option<String>,
    /// The process has ended.
    pub has_stopped: bool,
    /// When a node received this report.
    pub received_ms: u64,
    /// When a node received the first report for this location.
    pub first_received_ms: u64,
}

impl Follower {
    /// The longest error that is kept.
    pub const ERROR_BYTES_MAX: usize = 2_048;

    /// # Errors
    /// Why it cannot be noted.
    pub fn check(&self) -> Result<(), String> {
        check_text("runner", &self.runner, NAME_BYTES_MAX)?;
        check_text("location", &self.location, LOCATION_BYTES_MAX)?;
        let error = self.error.as_deref().unwrap_or_default();
        check_text("error", error, Follower::ERROR_BYTES_MAX)
    }

    /// Whether it holds the lease.
    pub fn is_running(&self, now_ms: u64) -> bool {
        !self.has_stopped
            && now_ms.saturating_sub(self.received_ms) < LEASE_MS
            && self.received_ms.saturating_sub(now_ms) < AHEAD_MS_MAX
    }

    /// How far the backup is behind. A backup without data is behind since its first report,
    /// unless its first base is being taken without an error. If the backup
    /// [is dated in the future](Self::is_dated_in_future), that distance counts, so alerts fire.
    pub fn lag_ms(&self, now_ms: u64) -> Option<u64> {
        let missing_ms = self.missing_ms(now_ms)?;
        if self.is_dated_in_future(now_ms) {
            return Some(missing_ms.start - missing_ms.end);
        }
        Some(missing_ms.end.saturating_sub(missing_ms.start))
    }

    /// Whether a wrong clock has left no time from which the lag could be counted.
    pub fn is_dated_in_future(&self, now_ms: u64) -> bool {
        self.missing_ms(now_ms).is_some_and(|missing_ms| {
            missing_ms.start.saturating_sub(missing_ms.end) > AHEAD_MS_MAX
        })
    }

    /// The period whose writes the backup may lack.
    fn missing_ms(&self, now_ms: u64) -> Option<Range<u64>> {
        let is_running = self.is_running(now_ms);
        let from_ms = match self.stored_ms {
            0 if is_running && self.error.is_none() => return None,
            0 => self.first_received_ms,
            // It was stored or reported under a wrong clock. So may the first report have been,
            // and a time in the future would hide the lag until then.
            stored_ms if stored_ms > self.received_ms.saturating_add(AHEAD_MS_MAX) => {
                self.first_received_ms.min(stored_ms)
            }
            stored_ms => stored_ms,
        };
        let until_ms = if is_running { self.received_ms } else { now_ms };
        Some(from_ms..until_ms)
    }
}

impl ClusterState {
    pub(super) fn note_follower(&mut self, report: &Follower) -> Response {
        if self.level < levels::FOLLOWERS {
            return Response::Refused("some members do not support continuous backups".to_owned());
        }
        if let Err(why) = report.check() {
            return Response::Refused(why);
        }
        let mut noted = report.clone();
        match self.followers.get(&report.location) {
            Some(known) if known.id != report.id && known.is_running(report.received_ms) => {
                let (runner, location) = (&known.runner, &known.location);
                return Response::Refused(format!("{runner} is already backing up to {location}"));
            }
            Some(known) => {
                noted.first_received_ms = known.first_received_ms;
                // Otherwise a follower that keeps restarting would hide the lag.
                if report.stored_ms == 0 {
                    noted.stored_ms = known.stored_ms;
                }
            }
            None if self.followers.len() >= FOLLOWERS_MAX => {
                return Response::Refused(format!(
                    "the limit is {FOLLOWERS_MAX} continuous backups: remove one with \
                     `mydatastore backup forget LOCATION`"
                ));
            }
            None => {}
        }
        self.followers.insert(report.location.clone(), noted);
        Response::Done
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state() -> ClusterState {
        ClusterState {
            level: levels::FOLLOWERS,
            ..ClusterState::default()
        }
    }

    fn report(id: u64, received_s: u64) -> Follower {
        Follower {
            id,
            received_ms: received_s * 1_000,
            first_received_ms: received_s * 1_000,
            ..Follower::default()
        }
    }

    #[test]
    fn the_lease_lasts_until_it_expires_or_its_holder_stops() {
        let mut state = state();
        for (id, at_s, has_stopped, is_accepted) in [
            (1, 100, false, true),
            (1, 105, false, true),
            (2, 119, false, false),
            (2, 119, true, false),
            (2, 120, false, true),
            // A delayed report.
            (1, 100, false, false),
            (2, 121, true, true),
            (1, 121, false, true),
            // A wrong clock.
            (1, 9_000, false, true),
            (2, 130, false, true),
        ] {
            let mut report = report(id, at_s);
            report.has_stopped = has_stopped;
            let response = state.note_follower(&report);
            assert_eq!(response == Response::Done, is_accepted, "{report:?}");
        }
    }

    #[test]
    fn the_lag_grows_without_reports_and_survives_a_new_follower() {
        let mut state = state();
        let mut lags = |report: Follower| {
            state.note_follower(&report);
            [4_000, 20_000].map(|later| state.followers[""].lag_ms(report.received_ms + later))
        };
        assert_eq!(lags(report(1, 100)), [None, Some(20_000)]);
        let mut failed = report(1, 105);
        failed.error = Some("denied".to_owned());
        assert_eq!(lags(failed), [Some(5_000), Some(25_000)]);
        let mut current = report(1, 110);
        current.stored_ms = 109_000;
        assert_eq!(lags(current), [Some(1_000), Some(21_000)]);
        assert_eq!(lags(report(2, 200)), [Some(91_000), Some(111_000)]);
        let mut ahead = report(2, 9_000);
        ahead.stored_ms = 9_000_000;
        lags(ahead);
        assert_eq!(lags(report(2, 300)), [Some(200_000), Some(220_000)]);
    }

    #[test]
    fn followers_need_their_level_are_bounded_and_survive_a_snapshot() {
        let response = ClusterState::default().note_follower(&report(1, 1));
        assert_ne!(response, Response::Done);
        let mut state = state();
        for number in 0..=FOLLOWERS_MAX {
            let mut report = report(1, 1);
            report.location = number.to_string();
            state.note_follower(&report);
        }
        assert_eq!(state.followers.len(), FOLLOWERS_MAX);
        assert_eq!(ClusterState::decode(&state.encode().unwrap()), Ok(state));
    }

    #[test]
    fn a_first_report_from_the_future_and_a_last_one_from_the_past_hide_no_lag() {
        let follower = Follower {
            stored_ms: 500_000,
            first_received_ms: 900_000,
            ..report(1, 100)
        };
        assert_eq!(follower.lag_ms(600_000), Some(100_000));
    }
}
