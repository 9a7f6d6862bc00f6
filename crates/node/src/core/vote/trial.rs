//! The trial run: a vote's commands on what this node has lately stored, before anybody is asked.
//!
//! It finds the pages that they will write and the keys that scripts do not name, so that the vote
//! is on these from its first question on. And if the promises show what it went by, it was the
//! run.
//!
//! **Invariant**: what it came to is stored only upon exactly what it has read. Pages need not be
//! compared: the record of their collection says what they hold.

use bytes::Bytes;
use mds_commands::is_in_pages;
use mds_script::Command;
use mds_types::{Body, Record, Version, planted};

use super::VoteOp;
use super::judge::{Verdict, is_page};
use super::running::{Made, Ran};
use crate::api::Now;
use crate::core::replica::is_key;
use crate::core::{Core, Pending};

/// A trial run that had all that it needed, as far as this node knows.
pub(super) struct Trial {
    /// The versions that it went by; none where it took a key for absent.
    upon: Vec<(Bytes, Option<Version>)>,
    minds_tombstones: bool,
    ran: Ran,
}

fn version_of(record: Option<&Record>, minds_tombstones: bool) -> Option<Version> {
    let record = record.filter(|record| minds_tombstones || record.body != Body::Tombstone);
    record.map(|record| record.version)
}

impl VoteOp {
    /// Whether it is on several keys, and its commands may ask for more.
    pub(super) fn may_find_keys(&self) -> bool {
        let mut commands = self.motions.iter().flat_map(|motion| &motion.command);
        self.keys.len() > 1 && commands.any(Command::finds_keys)
    }

    /// What to keep of a run on these records, for when the vote is on the keys that it missed.
    pub(super) fn trial_of(&self, ran: Ran, read: &[Option<&Record>]) -> Option<Box<Trial>> {
        let is_first =
            self.attempts.is_empty() && self.motions.iter().all(|one| one.errand.sent.is_empty());
        // A long script that misses a key is given less than it will get with it.
        let was_cut_down = self.is_long && !ran.missing.iter().all(is_page);
        // To those that go by versions a tombstone is more than nothing.
        let mut commands = self.motions.iter().flat_map(|motion| &motion.command);
        let minds_tombstones = commands.any(Command::is_versioned);
        if !is_first || was_cut_down || !ran.pages_wanted.is_empty() {
            return None;
        }
        let read = self.keys.iter().cloned().zip(
            read.iter()
                .copied()
                .map(|it| version_of(it, minds_tombstones)),
        );
        let absent = ran.missing.iter().filter(|key| !is_page(key));
        let upon = read.chain(absent.map(|key| (key.clone(), None))).collect();
        Some(Box::new(Trial {
            upon,
            minds_tombstones,
            ran,
        }))
    }

    /// What its commands have come to already, if that was computed from what was found. None if
    /// their clients have heard that nothing is done: the vote goes on without them then.
    pub(super) fn foreseen(&self, found: &[Option<&Record>]) -> Option<Made> {
        let trial = self.trial.as_ref().filter(|_| !self.motions.is_empty())?;
        let is_as_found = |(key, upon): &(Bytes, Option<Version>)| {
            let place = self.keys.binary_search(key);
            place.is_ok_and(|place| version_of(found[place], trial.minds_tombstones) == *upon)
        };
        let holds = trial.upon.iter().all(is_as_found) || planted!(TrialBelieved);
        holds.then(|| trial.ran.clone().made(&self.keys, found))
    }
}

impl Core {
    /// Has a trial run, where that may save something. Returns pages without which it cannot tell.
    pub(super) fn try_out(&mut self, now: Now, id: u64) -> Vec<Bytes> {
        let limits = self.vote_limits(now, id);
        let Some(Pending::Vote(op)) = self.pending.get_mut(id) else {
            return Vec::new();
        };
        op.is_tried_out = true;
        let may_find_keys = op.may_find_keys();
        let is_worth = |record: &Record| may_find_keys || is_in_pages(&record.body);
        if !op
            .keys
            .iter()
            .any(|key| self.results.peek(key).is_some_and(is_worth))
        {
            return Vec::new();
        }
        let known: Vec<Option<&Record>> =
            op.keys.iter().map(|key| self.results.peek(key)).collect();
        let Some(ran) = op.run_here(&known, &[], limits, &self.pages) else {
            op.is_long = true;
            return Vec::new();
        };
        let more = match op.lacking(&ran) {
            Some(Verdict::Fetch(pages)) => return pages,
            _ if op.name.is_none() && ran.names_trees => {
                // Their pages will have other names.
                op.is_tried_out = false;
                return Vec::new();
            }
            None => Vec::new(),
            Some(Verdict::Widen(more, _)) if more.iter().all(|key| is_key(key)) => more,
            // The vote will find out.
            Some(_) => return Vec::new(),
        };
        op.trial = op.trial_of(ran, &known);
        self.add_keys(id, more);
        Vec::new()
    }
}
