//! When a follower takes a base, merges and prunes. Nothing here does I/O.
//!
//! **Invariant**: a base and a prune never run together, because each needs the location's lock.

use mds_transfer::Error;

/// The pause after a base or a merge has failed doubles from the first to the second.
const RETRY_MS_MIN: u64 = 1_000;
const RETRY_MS_MAX: u64 = 30_000;

/// Old backups are pruned after each base, and at least this often.
const PRUNE_EVERY_MS: u64 = 60 * 60 * 1_000;

/// The first prune waits this long, so that a follower that keeps restarting sends few requests.
const FIRST_PRUNE_MS: u64 = 10 * 60 * 1_000;

/// While nothing can be stored they are pruned this often, because the location may be full.
const PRUNE_WHILE_FAILING_EVERY_MS: u64 = 10 * 60 * 1_000;

/// Once another cluster was found running, its location counts as free only after this long
/// without a delta. Otherwise a restart of that cluster would cost it its location.
const OCCUPIED_MS: u64 = 60 * 60 * 1_000;

/// A location or a lock may be unavailable for this long, as beside a large scheduled backup.
const UNAVAILABLE_MS_MAX: u64 = 60 * 60 * 1_000;

/// Work of which one instance runs at a time.
#[derive(Default, Debug)]
pub(super) struct Job {
    is_running: bool,
    pause_ms: u64,
    /// The monotonic time and the cause of its last failure, unless it has succeeded since.
    failure: Option<(u64, Error)>,
    /// The monotonic time of the first of these failures.
    failing_since_ms: Option<u64>,
}

impl Job {
    /// Whether it may start now.
    pub(super) fn start(&mut self, mono_ms: u64) -> bool {
        let failure = self.failure.as_ref();
        let is_due = failure.is_none_or(|(failed_ms, _)| mono_ms >= failed_ms + self.pause_ms);
        is_due && !std::mem::replace(&mut self.is_running, true)
    }

    pub(super) fn end(&mut self, mono_ms: u64, error: Option<&Error>) {
        *self = error.map_or_else(Job::default, |error| Job {
            is_running: false,
            pause_ms: (2 * self.pause_ms).clamp(RETRY_MS_MIN, RETRY_MS_MAX),
            failure: Some((mono_ms, error.clone())),
            failing_since_ms: self.failing_since_ms.or(Some(mono_ms)),
        });
    }

    pub(super) fn error(&self) -> Option<&Error> {
        self.failure.as_ref().map(|(_, error)| error)
    }

    /// Its error, if that is unlikely to pass by itself.
    fn lasting_error(&self, mono_ms: u64) -> Option<&Error> {
        let is_old = mono_ms >= self.failing_since_ms? + UNAVAILABLE_MS_MAX;
        let error = self.error();
        error.filter(|error| is_old || !matches!(error, Error::Unavailable(_)))
    }

    pub(super) fn forget_error(&mut self) {
        self.failure = None;
        self.failing_since_ms = None;
    }
}

/// Work that needs the location's lock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Upkeep {
    /// With [`Create::quiet_ms`](crate::format::Create::quiet_ms).
    Base {
        quiet_ms: u64,
    },
    Prune,
}

/// What the follower sees when it decides.
#[derive(Clone, Copy, Debug)]
pub(super) struct Moment {
    pub(super) wall_ms: u64,
    pub(super) mono_ms: u64,
    pub(super) wants_base: bool,
    /// Its last delta, base or merge has failed.
    pub(super) is_failing: bool,
}

#[derive(Debug)]
pub(super) struct Schedule {
    base: Job,
    pub(super) merge: Job,
    is_pruning: bool,
    has_new_base: bool,
    /// The wall time of the last prune, or of the start.
    pruned_ms: u64,
    /// Whether that prune has followed a failure.
    has_pruned_for_room: bool,
    /// Another cluster was running, and this follower has stored no base since.
    is_turned_away: bool,
}

impl Schedule {
    pub(super) fn new(wall_ms: u64) -> Schedule {
        Schedule {
            base: Job::default(),
            merge: Job::default(),
            is_pruning: false,
            has_new_base: false,
            pruned_ms: wall_ms,
            has_pruned_for_room: false,
            is_turned_away: false,
        }
    }

    /// Why the last base or merge has failed.
    pub(super) fn error(&self) -> Option<&Error> {
        self.base.error().or(self.merge.error())
    }

    /// As [`Schedule::error`], unless that may pass by itself.
    pub(super) fn lasting_error(&self, mono_ms: u64) -> Option<&Error> {
        let of_base = self.base.lasting_error(mono_ms);
        of_base.or(self.merge.lasting_error(mono_ms))
    }

    /// The work that starts now.
    pub(super) fn start(&mut self, moment: Moment) -> Option<Upkeep> {
        if self.base.is_running || self.is_pruning {
            return None;
        }
        let since_ms = moment.wall_ms.abs_diff(self.pruned_ms);
        let may_lack_room = moment.is_failing
            && (!self.has_pruned_for_room || since_ms >= PRUNE_WHILE_FAILING_EVERY_MS);
        let is_regular = self.has_new_base || since_ms >= PRUNE_EVERY_MS && !moment.wants_base;
        let is_prune_due = may_lack_room || is_regular && moment.mono_ms >= FIRST_PRUNE_MS;
        if is_prune_due && !self.is_turned_away {
            // Failures that come and go cause no more prunes than one that lasts.
            self.has_pruned_for_room = may_lack_room;
            self.is_pruning = true;
            self.has_new_base = false;
            self.pruned_ms = moment.wall_ms;
            return Some(Upkeep::Prune);
        }
        let quiet_ms = if self.is_turned_away { OCCUPIED_MS } else { 0 };
        (moment.wants_base && self.base.start(moment.mono_ms)).then_some(Upkeep::Base { quiet_ms })
    }

    pub(super) fn end_base(&mut self, mono_ms: u64, error: Option<&Error>) {
        self.base.end(mono_ms, error);
        self.has_new_base = error.is_none();
        match error {
            None => self.is_turned_away = false,
            Some(Error::Occupied(_)) => self.is_turned_away = true,
            Some(_) => {}
        }
    }

    pub(super) fn end_prune(&mut self) {
        self.is_pruning = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds of three hours at which prunes start, if every base ends with this error.
    fn prunes(wants_base: bool, error: Option<&Error>) -> Vec<u64> {
        let mut schedule = Schedule::new(0);
        let mut seconds = Vec::new();
        for second in 0..3 * 3_600 {
            let moment = Moment {
                wall_ms: second * 1_000,
                mono_ms: second * 1_000,
                wants_base: wants_base || second == 0,
                is_failing: schedule.error().is_some(),
            };
            match schedule.start(moment) {
                Some(Upkeep::Base { .. }) => schedule.end_base(moment.mono_ms, error),
                Some(Upkeep::Prune) => {
                    assert_eq!(schedule.start(moment), None);
                    seconds.push(second);
                    schedule.end_prune();
                }
                None => {}
            }
        }
        seconds
    }

    #[test]
    fn pruning_needs_no_new_base_and_leaves_the_location_of_another_cluster_alone() {
        assert_eq!(prunes(false, None), [600, 4_200, 7_800]);
        let full = Error::Unavailable("no space left".to_owned());
        assert_eq!(prunes(true, Some(&full))[..3], [1, 601, 1_201]);
        let occupied = Error::Occupied("another cluster".to_owned());
        assert_eq!(prunes(true, Some(&occupied)), [0; 0]);
    }

    #[test]
    fn a_refusal_lasts_at_once_and_a_held_lock_only_after_an_hour() {
        let mut schedule = Schedule::new(0);
        let held = Error::Unavailable("the lock is held".to_owned());
        for mono_ms in [0, UNAVAILABLE_MS_MAX - 1] {
            schedule.end_base(mono_ms, Some(&held));
            assert_eq!(schedule.lasting_error(mono_ms), None);
        }
        assert_eq!(schedule.lasting_error(UNAVAILABLE_MS_MAX), Some(&held));
        let mut schedule = Schedule::new(0);
        let denied = Error::Refused("permission denied".to_owned());
        schedule.end_base(0, Some(&denied));
        assert_eq!(schedule.lasting_error(0), Some(&denied));
    }
}
