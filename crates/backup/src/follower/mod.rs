//! The threads of a continuous backup, around [`Chain`].
//!
//! One thread stores the deltas. Bases, merges and pruning run beside it, so that they do not add
//! to the lag. Another thread reports to the cluster, which gives one follower the lease.
//!
//! **Invariants**
//!
//! 1. The lease only saves work. Two followers of a cluster write separate chains, both valid.
//! 2. A follower that is told to stop stores a last delta, or warns that it could not.

mod lease;
mod schedule;
mod succession;

use std::sync::mpsc::{Sender, channel};
use std::thread::{self, Scope};
use std::time::{Duration, Instant};

use mds_transfer::{Error, Result};
use mds_types::backup::UPKEEP_FAILS;

use crate::format::{
    Chain, Continuous, Create, Delta, Host, INTERVAL_MS_DEFAULT, Prune, Retention, Sizes,
};

pub use self::lease::Lease;
use self::schedule::{Moment, Schedule, Upkeep};
use crate::snapshots::{BASE, DELTA};
use crate::{Api, Location, Snapshots, Unwatched, lower_priority, pipelined, random, wall_ms};

/// A new chain takes over after a quick delta, or after this many.
const CATCH_UP_DELTAS_MAX: usize = 5;

/// The attempts to store the last delta.
const LAST_DELTA_ATTEMPTS: usize = 2;

/// A waiting thread looks this often whether the follower has to stop.
const STOP_CHECK_EVERY: Duration = Duration::from_millis(100);

/// The terminal or the log.
pub trait Surroundings: Sync {
    /// Tells the user.
    fn say(&self, text: &str, is_warning: bool);

    /// Whether the follower has been told to stop.
    fn is_stopped(&self) -> bool;

    /// Shows the progress of the first base.
    fn show(&self, _work: &str, _done_of: (u64, u64), _unit: &str) {}
}

/// A continuous backup.
pub struct Follower<'a> {
    /// The cluster.
    pub api: &'a dyn Api,
    /// Where it is stored.
    pub location: &'a Location,
    /// Its interval, and what it keeps.
    pub settings: Continuous,
    /// Its lease.
    pub lease: Lease,
    /// Its user.
    pub surroundings: &'a dyn Surroundings,
}

/// The result of work on another thread.
enum Done {
    Base(Box<Result<Chain>>),
    /// With the ID of its chain's base.
    Merge(String, Box<Result<Delta>>),
    Prune,
}

/// The state of the thread that stores the deltas.
struct State {
    chain: Option<Chain>,
    schedule: Schedule,
    started: Instant,
}

impl State {
    fn mono_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }

    /// Why the last base or merge has failed.
    fn upkeep_error(&self) -> Option<Error> {
        match self.schedule.lasting_error(self.mono_ms()) {
            Some(error) if self.chain.is_some() => {
                Some(Error::Refused(format!("{UPKEEP_FAILS}: {error}")))
            }
            _ => self.schedule.error().cloned(),
        }
    }
}

impl Follower<'_> {
    /// Follows until it is told to stop. It outlasts every failure.
    pub fn run(&self) {
        let (done, results) = channel();
        let mut state = State {
            chain: None,
            schedule: Schedule::new(wall_ms()),
            started: Instant::now(),
        };
        thread::scope(|scope| {
            scope.spawn(|| self.lease.keep(self.api, self.location, self.surroundings));
            while !self.surroundings.is_stopped() {
                let began = Instant::now();
                for result in results.try_iter() {
                    self.take(&mut state, result);
                }
                if self.lease.is_held() {
                    let failure = self.store_delta(&mut state);
                    let failure = failure.or_else(|| state.upkeep_error());
                    self.note_state(state.chain.as_ref(), failure.as_ref());
                    self.start_upkeep(&mut state, failure.is_some(), scope, &done);
                    self.start_merge(&mut state, scope, &done);
                } else {
                    state.chain = None;
                }
                let interval = Duration::from_millis(self.settings.interval_ms);
                let chain = state.chain.as_ref();
                self.wait_until(began + chain.map_or(STOP_CHECK_EVERY, |_| interval));
            }
            for result in results.try_iter() {
                self.take(&mut state, result);
            }
            if self.lease.is_held() {
                self.store_last_delta(state.chain);
            }
            self.lease.finish();
        });
    }

    /// Updates the next report, and says when failures begin and end.
    fn note_state(&self, chain: Option<&Chain>, error: Option<&Error>) {
        if self.surroundings.is_stopped() {
            return;
        }
        let before = self.lease.note_state(chain, error.map(Error::to_string));
        match (before, error) {
            (None, Some(why)) => self.note(&format!("{why}; the backup keeps trying")),
            (Some(_), None) => self.surroundings.say("the backup goes on", false),
            _ => {}
        }
    }

    /// Returns why it has failed.
    fn store_delta(&self, state: &mut State) -> Option<Error> {
        let error = self.step(state.chain.as_mut()?, self).err()?;
        if let Error::Occupied(_) = error {
            self.note_state(state.chain.take().as_ref(), Some(&error));
            state.schedule.end_base(state.mono_ms(), Some(&error));
        }
        state.chain.take_if(|_| ends_chain(&error));
        Some(error)
    }

    fn store_last_delta(&self, chain: Option<Chain>) {
        let mut outcome = Err("its base was not complete".to_owned());
        if let Some(mut chain) = chain {
            chain.prepare_stop();
            for _ in 0..LAST_DELTA_ATTEMPTS {
                outcome = outcome.or_else(|_| {
                    let stored = self.step(&mut chain, &Unwatched);
                    stored.map_err(|error| error.to_string())
                });
            }
            self.lease.note_state(Some(&chain), outcome.clone().err());
        }
        match outcome {
            Ok(()) => {
                let text = "the backup has stored its last delta, and stops";
                self.surroundings.say(text, false);
            }
            Err(why) => {
                let text = format!("the backup stops without the latest changes: {why}");
                self.surroundings.say(&text, true);
            }
        }
    }

    fn step(&self, chain: &mut Chain, host: &dyn Host) -> Result<()> {
        let cuts = Snapshots(self.api, DELTA);
        chain.set_noted(self.lease.noted_ms());
        let stored = pipelined(&cuts, self.location, |cuts, repository| {
            chain.step(cuts, repository, host)
        });
        if let Err(Error::Occupied(_)) = stored {
            // That deletes this chain, and those that this cluster has stored before a restart.
            self.prune(Retention::Follower { stalled_ms: 0 }, host);
        }
        stored
    }

    fn start_upkeep<'s>(
        &'s self,
        state: &mut State,
        is_failing: bool,
        scope: &'s Scope<'s, '_>,
        done: &Sender<Done>,
    ) {
        let moment = Moment {
            wall_ms: wall_ms(),
            mono_ms: state.mono_ms(),
            wants_base: state.chain.as_ref().is_none_or(Chain::wants_successor),
            is_failing,
        };
        let Some(upkeep) = state.schedule.start(moment) else {
            return;
        };
        let done = done.clone();
        let can_wait = state.chain.is_some();
        let noted_ms = state.chain.is_none().then(|| self.lease.noted_ms());
        scope.spawn(move || {
            can_wait.then(lower_priority);
            let result = match upkeep {
                Upkeep::Base { quiet_ms } => {
                    Done::Base(self.begin_chain(quiet_ms, noted_ms).into())
                }
                Upkeep::Prune => {
                    let stalled_ms = self.lease.stalled_ms();
                    self.prune(Retention::Follower { stalled_ms }, self);
                    Done::Prune
                }
            };
            drop(done.send(result));
        });
    }

    fn start_merge<'s>(&'s self, state: &mut State, scope: &'s Scope<'s, '_>, done: &Sender<Done>) {
        let mono_ms = state.mono_ms();
        if let Some(chain) = &state.chain
            && let Some(merge) = chain.merge()
            && state.schedule.merge.start(mono_ms)
        {
            let done = done.clone();
            let base = chain.base().id.clone();
            scope.spawn(move || {
                lower_priority();
                let merged = merge.run(&self.location.repository(), self);
                drop(done.send(Done::Merge(base, merged.into())));
            });
        }
    }

    fn take(&self, state: &mut State, done: Done) {
        let mono_ms = state.mono_ms();
        match done {
            Done::Base(next) => {
                state.schedule.end_base(mono_ms, (*next).as_ref().err());
                match *next {
                    Ok(next) => {
                        state.chain.iter_mut().for_each(Chain::prepare_end);
                        // The new chain has these changes too, so a failure loses nothing.
                        self.store_delta(state);
                        state.chain = Some(next);
                        state.schedule.merge.forget_error();
                    }
                    Err(Error::Occupied(_)) => state.chain = None,
                    Err(_) => {}
                }
            }
            Done::Merge(base, merged) => {
                let chain = state.chain.as_mut().filter(|chain| chain.base().id == base);
                let error = (*merged).as_ref().err().filter(|_| chain.is_some());
                state.schedule.merge.end(mono_ms, error);
                match (chain, *merged) {
                    (Some(chain), Ok(delta)) => chain.merged(delta),
                    // Later deltas would depend on the damaged one.
                    (Some(_), Err(error)) if ends_chain(&error) => state.chain = None,
                    _ => {}
                }
            }
            Done::Prune => state.schedule.end_prune(),
        }
    }

    fn begin_chain(&self, quiet_ms: u64, noted_ms: Option<u64>) -> Result<Chain> {
        let options = Create {
            continuous: Some(self.settings),
            quiet_ms,
            noted_ms,
            seed: random(),
            ..Create::default()
        };
        let cuts = Snapshots(self.api, BASE);
        let created = pipelined(&cuts, self.location, |cuts, repository| {
            options.run(cuts, repository, self)
        });
        let base = created?.manifest;
        let added = mds_units::size_text(base.added_bytes());
        let text = format!(
            "stored backup {}, of which {added} are new; deltas follow",
            base.id
        );
        self.surroundings.say(&text, false);
        let mut chain = Chain::new(base, Sizes::default());
        if self.location.is_directory() {
            chain = chain.in_directory();
        }
        let quick = Duration::from_millis(INTERVAL_MS_DEFAULT);
        let mut before = Duration::MAX;
        for _ in 0..CATCH_UP_DELTAS_MAX {
            let began = Instant::now();
            let stored = self.step(&mut chain, self);
            if let Err(error @ Error::Occupied(_)) = stored {
                return Err(error);
            }
            let took = began.elapsed();
            // Among distant nodes even an empty delta takes longer than the interval.
            if stored.is_err() || took < quick || took >= before {
                break;
            }
            before = took;
        }
        Ok(chain)
    }

    fn prune(&self, retention: Retention, host: &dyn Host) {
        let repository = self.location.repository();
        if repository.ids().is_ok_and(|ids| ids.is_empty()) {
            return;
        }
        let options = Prune {
            retention,
            now_ms: wall_ms(),
            is_dry_run: false,
            seed: random(),
        };
        if let Err(why) = options.run(&repository, host) {
            self.note(&format!("old backups were not deleted: {why}"));
        }
    }

    fn wait_until(&self, end: Instant) {
        while let Some(left) = end.checked_duration_since(Instant::now())
            && !self.surroundings.is_stopped()
        {
            thread::sleep(left.min(STOP_CHECK_EVERY));
        }
    }
}

/// Whether a chain cannot go on after this error, so that a new base is needed.
fn ends_chain(error: &Error) -> bool {
    matches!(error, Error::Input(_) | Error::Archived(_))
}

impl Host for Follower<'_> {
    fn now_ms(&self) -> u64 {
        wall_ms()
    }

    fn pause(&self, ms: u64) {
        self.wait_until(Instant::now() + Duration::from_millis(ms));
    }

    fn note(&self, text: &str) {
        if !self.surroundings.is_stopped() {
            self.surroundings.say(text, true);
        }
    }

    fn progress(&self, work: &str, done_of: (u64, u64), unit: &str) -> Result<()> {
        self.surroundings.show(work, done_of, unit);
        if !self.lease.is_held() || self.surroundings.is_stopped() {
            let why = "this follower was interrupted";
            return Err(Error::Unavailable(why.to_owned()));
        }
        Ok(())
    }

    fn note_stored_files(&self) {
        self.lease.note_stored_files();
    }

    fn noted_ms(&self) -> u64 {
        self.lease.noted_ms()
    }

    fn advance_note(&self) {
        self.lease.advance_note(wall_ms());
    }
}
