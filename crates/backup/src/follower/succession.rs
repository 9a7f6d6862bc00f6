//! Whether a follower may continue a backup that the cluster knows under the path of its directory.
//!
//! The same path may be another disk on each machine. A follower that took over there would leave
//! an outdated backup on the first machine, while the cluster calls the backup current.
//!
//! **Invariant**: a follower takes the lease only if its directory has what the last one has
//! stored, or if it was the last one itself. Then the files were deleted, and it begins again.

use mds_transfer::follower::Status;

use crate::format::{Catalog, Repository, time};
use crate::{Location, Unwatched};

/// An idle follower reports instants without storing a delta, for two minutes and its interval.
const UNSTORED_MS_MAX: u64 = 3 * 60 * 1_000;

/// How each objection begins. The cluster keeps it as the backup's error.
const OBJECTION: &str = "the machines may not share this directory";

pub(super) struct Succession<'a> {
    location: &'a Location,
    runner: String,
    /// The last [`Status::stored_ms`] that it may continue from.
    accepted_ms: u64,
    /// Why it must not take the lease.
    pub(super) objection: Option<String>,
}

impl<'a> Succession<'a> {
    pub(super) fn new(location: &'a Location, runner: String) -> Succession<'a> {
        Succession {
            location,
            runner,
            accepted_ms: 0,
            objection: None,
        }
    }

    /// Whether there is anything to check. A bucket is the same for all.
    pub(super) fn is_needed(&self) -> bool {
        self.location.is_directory()
    }

    /// Takes the cluster's backups before a report asks for the lease.
    pub(super) fn before_report(&mut self, backups: &[Status]) {
        let Some(status) = self.own(backups) else {
            self.objection = None;
            return;
        };
        let error = status.error.as_deref().unwrap_or_default();
        let has_objected = self.objection.is_some() || error.starts_with(OBJECTION);
        if status.runner == self.runner && !has_objected {
            self.accepted_ms = status.stored_ms;
        }
        if !status.is_running {
            self.check(status);
        }
    }

    /// Takes them after the cluster has accepted a report. They may be newer than before.
    pub(super) fn after_report(&mut self, backups: &[Status]) {
        if let Some(status) = self.own(backups) {
            self.check(status);
        }
    }

    /// The time that the backup has reached, under any name of its directory. Other locations do
    /// not count: a copy of the cluster that backs up to one would seem to be up to date.
    pub(super) fn noted_ms(&self, backups: &[Status]) -> u64 {
        // `backup forget` has to work with one name.
        if self.own(backups).is_none_or(|own| own.stored_ms == 0) {
            return 0;
        }
        let is_here = |status: &&Status| self.location.is_named(&status.location);
        let notes = backups.iter().filter(is_here);
        notes.map(|status| status.stored_ms).max().unwrap_or(0)
    }

    fn own<'s>(&self, backups: &'s [Status]) -> Option<&'s Status> {
        let name = self.location.name();
        backups.iter().find(|status| status.location == name)
    }

    fn check(&mut self, status: &Status) {
        let is_accepted = [0, self.accepted_ms].contains(&status.stored_ms);
        let lack = if is_accepted {
            None
        } else {
            lack_in(&self.location.repository(), status.stored_ms)
        };
        if lack.is_none() {
            self.accepted_ms = status.stored_ms;
        }
        let Succession { runner, .. } = self;
        let location = &status.location;
        self.objection = lack.map(|lack| {
            format!(
                "{OBJECTION}: on {runner}, {lack}. Mount one directory on all of them, or use a \
                 bucket. To begin again where it is, run `mydatastore backup forget {location}`"
            )
        });
    }
}

/// Why a location does not show a continuous backup up to this time.
fn lack_in(repository: &Repository<'_>, stored_ms: u64) -> Option<String> {
    let catalog = match Catalog::read(repository, &Unwatched) {
        Ok(catalog) => catalog,
        Err(error) => return Some(format!("it cannot be read: {error}")),
    };
    let has_it = catalog.last_followed_ms().saturating_add(UNSTORED_MS_MAX) >= stored_ms;
    let time = time::utc(stored_ms);
    (!has_it).then(|| format!("{} lacks the backup of {time}", catalog.place))
}
