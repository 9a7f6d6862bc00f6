//! The dry run: a round's commands run on this node's recent results, before the prepare.
//!
//! It finds the pages that they will write and the keys that scripts do not declare, so that the
//! first prepare includes those. If the promises return the same records, its result is used.
//!
//! **Invariant**: the result of a dry run is proposed only on top of exactly the records that it
//! has read. Pages need no comparison, because the record of their collection determines them.

use bytes::Bytes;
use mds_dynamo::replica::is_key;
use mds_protocol::quorum::PrepareQuorum;
use mds_types::{Body, Record, Version, planted};

use super::{Context, Decision, Evaluation, Program, Queued, Ran, Round, has_pages, is_page};
use crate::paxos::Proposer;
use crate::paxos::prepare::Preparing;

/// A dry run that had all of its inputs, as far as this node knows.
pub(in crate::paxos) struct DryRun {
    /// The versions that it has read. `None` where it took a key for absent.
    read: Vec<(Bytes, Option<Version>)>,
    /// To a command that compares versions, a tombstone differs from an absent key.
    sees_tombstones: bool,
    ran: Ran,
}

fn version_of(record: Option<&Record>, sees_tombstones: bool) -> Option<Version> {
    let record = record.filter(|record| sees_tombstones || record.body != Body::Tombstone);
    record.map(|record| record.version)
}

impl DryRun {
    /// Keeps a run on these records for the try that also has the keys which it missed.
    pub(super) fn new(round: &Round, ran: Ran, read: &[Option<&Record>]) -> Option<Box<DryRun>> {
        // A long script gets a smaller allowance while it misses a key.
        let was_limited = round.is_long && !ran.effects.missing.iter().all(is_page);
        if !round.is_first_attempt() || was_limited || !ran.effects.pages_wanted.is_empty() {
            return None;
        }
        let mut programs = round.commands.iter().filter_map(Queued::program);
        let sees_tombstones = programs.any(Program::is_versioned);
        let versions = read.iter().map(|it| version_of(*it, sees_tombstones));
        let read = round.keys.iter().cloned().zip(versions);
        let absent = ran.effects.missing.iter().filter(|key| !is_page(key));
        let read = read.chain(absent.map(|key| (key.clone(), None))).collect();
        Some(Box::new(DryRun {
            read,
            sees_tombstones,
            ran,
        }))
    }
}

impl Round {
    /// Whether it is on several keys, and its commands may use more than they declare.
    fn may_find_keys(&self) -> bool {
        let mut programs = self.commands.iter().filter_map(Queued::program);
        self.keys.len() > 1 && programs.any(Program::finds_keys)
    }

    /// The result of the dry run, if that has read exactly these records. `None` also if the
    /// commands have already failed, and the round continues without them.
    pub(super) fn reuse_dry_run(&self, found: &[Option<&Record>]) -> Option<Evaluation> {
        let dry_run = self
            .dry_run
            .as_ref()
            .filter(|_| !self.commands.is_empty())?;
        let is_unchanged = |(key, read): &(Bytes, Option<Version>)| {
            let index = self.keys.binary_search(key);
            index.is_ok_and(|index| version_of(found[index], dry_run.sees_tombstones) == *read)
        };
        let is_valid = dry_run.read.iter().all(is_unchanged) || planted!(TrialBelieved);
        is_valid.then(|| dry_run.ran.clone().into_evaluation(&self.keys, found))
    }
}

impl Proposer {
    /// Does a dry run if that may save a try. Returns the pages that it needs first.
    pub(in crate::paxos) fn dry_run(&mut self, cx: &Context<'_>, round: &mut Round) -> Vec<Bytes> {
        round.had_dry_run = true;
        let may_find_keys = round.may_find_keys();
        let known = round.keys.iter().map(|key| self.recent.peek(key));
        if !known
            .clone()
            .flatten()
            .any(|it| may_find_keys || has_pages(it))
        {
            return Vec::new();
        }
        let known: Vec<Option<&Record>> = known.collect();
        let Some(ran) = self.evaluator.run(cx, round, &known, &[]) else {
            round.is_long = true;
            return Vec::new();
        };
        let more = match ran.lacking(cx, round) {
            Some(Decision::ReadPages(pages)) => return pages,
            _ if round.first_ballot.is_none() && ran.effects.names_trees => {
                // The pages will have other names once the round has a ballot.
                round.had_dry_run = false;
                return Vec::new();
            }
            None => Vec::new(),
            Some(Decision::AddKeys(more, _)) if more.iter().all(|key| is_key(key)) => more,
            // The real run will report it.
            Some(_) => return Vec::new(),
        };
        round.dry_run = DryRun::new(round, ran, &known);
        self.add_keys(round, more);
        Vec::new()
    }

    /// Keeps the records of a majority that later dry runs can use.
    pub(in crate::paxos) fn remember_found(&mut self, round: &Round, preparing: &Preparing) {
        let may_find_keys = round.may_find_keys();
        let agreed = preparing.quorums.iter().filter(|it| it.is_on_majority());
        for found in agreed.filter_map(PrepareQuorum::found) {
            if round.pages_read.contains(&found.key) {
                self.evaluator.cache_page(found);
            } else if !is_page(&found.key) && (may_find_keys || has_pages(found)) {
                self.recent.learn(found, round.ring);
            }
        }
    }
}
