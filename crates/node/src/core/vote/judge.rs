//! What follows from promises: which commands take effect on what was found, and what is to be
//! stored.
//!
//! **Invariants**
//!
//! 1. A command whose result was sent and did not get a majority is not computed anew before it is
//!    certain that the result is dead; if it turns out to have taken effect, its client hears the
//!    answer of then ([`VoteQuorum::fate`]).
//! 2. Where keys were tied, all of them are stored again, also those that were only read.
//! 3. So they are for a command that was taken over with a draft: the replica that has that result
//!    must not bring it back. The same holds after a result of this vote was found dead.

use bytes::Bytes;
use mds_commands::PageCache;
use mds_protocol::database::client_key;
use mds_protocol::quorum::{Fate, VoteQuorum};
use mds_types::slot::slot_of;
use mds_types::{Body, Record, Version, planted};

use super::running::{Before, LENT_PAGES_MAX, Limits, Made, Part, Ran};
use super::{Answers, Asking, Attempt, JOINT_BYTES_MAX, KEYS_MAX, Motion, Refused, Trial, VoteOp};
use crate::api::RequestError;
use crate::core::update::Errand;

/// Pages of long collections that one vote is on, at most: replicas tell of them in one frame.
const PAGES_MAX: usize = 3_000;

const TOO_MANY_PAGES: &str =
    "this would look at, or change, too much of a long collection at once: do it in smaller steps";

const DAMAGED: &str = "the value at this key is damaged: a part of it is not what it should be";

/// What commands may make of several keys together, at most. It is less, so that whoever takes up
/// what was left of several votes has room for all.
const MADE_BYTES_MAX: usize = JOINT_BYTES_MAX / 2;

/// What follows from promises.
pub(super) enum Verdict {
    /// Those that have promised cannot tell.
    Wait,
    /// Nothing has to be stored.
    Known(Answers, Option<Version>),
    /// This is to be stored under the ballot.
    Store(Made),
    /// Commands have asked for these keys too; and what they come to if nothing is there.
    Widen(Vec<Bytes>, Option<Box<Trial>>),
    /// They have to look into these pages, which this node's replica may have.
    Fetch(Vec<Bytes>),
    /// They take too long for this thread.
    RunAside,
    /// Nothing can be done.
    Refuse(RequestError),
}

impl VoteOp {
    /// What the promises say of one of the keys.
    fn quorum_of<'a>(&self, asking: &'a Asking, key: &Bytes) -> Option<&'a VoteQuorum> {
        asking.quorums.get(self.keys.binary_search(key).ok()?)
    }

    /// What became of a result, or a plain write, that was to write this key.
    fn fate(&self, asking: &Asking, key: &Bytes, refused: &Refused) -> Fate {
        let tried = refused.under(self.ring);
        match self.quorum_of(asking, key) {
            Some(quorum) if refused.is_joint => quorum.joint_fate(&asking.quorums, &tried),
            Some(quorum) => quorum.fate(&tried),
            None => Fate::Unknown,
        }
    }

    /// Whether something else was found at a key than a result that has taken effect there.
    fn is_superseded(&self, asking: &Asking, key: &Bytes, refused: &Refused) -> bool {
        let found = self.quorum_of(asking, key).and_then(VoteQuorum::found);
        found.map(|found| found.version) != Some(refused.tried.version)
    }

    /// What became of a command in earlier tries.
    fn before(&self, asking: &Asking, errand: &Errand) -> Before {
        let mut before = Before::Nothing;
        for sent in &errand.sent {
            match self.fate(asking, &sent.key, &sent.refused) {
                Fate::Done => {
                    return Before::Done {
                        reply: sent.reply.clone(),
                        is_superseded: self.is_superseded(asking, &sent.key, &sent.refused),
                    };
                }
                Fate::Dead => {}
                Fate::Unknown => before = Before::Unknown,
            }
        }
        before
    }

    /// That of each command.
    pub(super) fn befores(&self, asking: &Asking) -> Vec<Before> {
        let motions = self.motions.iter();
        motions
            .map(|motion| self.before(asking, &motion.errand))
            .collect()
    }

    /// What follows from the promises. `is_waiting`: there may be more of them. `ran_aside`: what
    /// the commands have come to on these very promises, on another thread.
    pub(super) fn judge(
        &self,
        asking: &Asking,
        is_waiting: bool,
        limits: Limits,
        pages: &PageCache,
        ran_aside: Option<Ran>,
    ) -> Verdict {
        let found: Vec<Option<&Record>> = asking.quorums.iter().map(VoteQuorum::found).collect();
        let version = found.iter().flatten().map(|found| found.version).max();
        let is_enough = |quorum: &VoteQuorum| match self.motions.is_empty() {
            // It is held because replicas differ.
            true => quorum.is_on_all() && !self.is_anew,
            false => quorum.is_on_majority() && self.asked_w() <= quorum.shortfall().needed,
        };
        let is_taken_over = |one: &Motion| one.command.is_some() && !one.errand.sent.is_empty();
        // What is only copied can be stored twice.
        let attempts = self.attempts.iter().filter(|_| !self.motions.is_empty());
        let fates = attempts.map(|one| (one, self.fate(asking, &one.key, &one.refused)));
        let fates: Vec<(&Attempt, Fate)> = fates.collect();
        let copies_all = asking.were_tied
            || self.motions.iter().any(is_taken_over)
            || fates.iter().any(|(_, fate)| *fate == Fate::Dead);
        // What is only copied: the next reader could find something else without any write in
        // between.
        let copies = |written: &[Part]| {
            let is_short = |index: usize| {
                let is_left_out = planted!(OnlyWrittenStored) && !written.is_empty();
                (copies_all || !is_enough(&asking.quorums[index])) && !is_left_out
            };
            let mut is_copied: Vec<bool> = (0..found.len()).map(is_short).collect();
            written.iter().for_each(|part| is_copied[part.key] = false);
            let copied = (0..found.len()).filter(|index| is_copied[*index]);
            let copy = |index: usize| Part {
                key: index,
                body: found[index].map_or(Body::Tombstone, |found| found.body.clone()),
                expires_at_ms: found[index].and_then(|found| found.expires_at_ms),
                base: found[index].map(|found| found.version),
            };
            copied.map(copy).collect::<Vec<Part>>()
        };
        let unchanged = |answers| {
            let parts = copies(&[]);
            match parts.is_empty() {
                true => Verdict::Known(answers, version),
                false => Verdict::Store(Made { parts, answers }),
            }
        };
        let mut is_uncertain = false;
        for (attempt, fate) in fates {
            match fate {
                Fate::Done if planted!(SecondRunCounts) => {}
                Fate::Done => {
                    let mut answers = attempt.answers.clone();
                    if self.is_superseded(asking, &attempt.key, &attempt.refused) {
                        answers.latest = answers.replies.len();
                    }
                    return unchanged(answers);
                }
                Fate::Dead => {}
                Fate::Unknown => is_uncertain = true,
            }
        }
        let before = self.befores(asking);
        if is_uncertain || is_waiting && before.iter().any(|it| matches!(it, Before::Unknown)) {
            return Verdict::Wait;
        }
        let mut made = match self.foreseen(&found) {
            Some(made) => made,
            None => {
                let ran = ran_aside.or_else(|| self.run_here(&found, &before, limits, pages));
                let Some(ran) = ran else {
                    return Verdict::RunAside;
                };
                match self.lacking(&ran) {
                    None => ran.made(&self.keys, &found),
                    Some(Verdict::Widen(keys, _)) => {
                        return Verdict::Widen(keys, self.trial_of(ran, &found));
                    }
                    Some(verdict) => return verdict,
                }
            }
        };
        let bytes = made.parts.iter().map(|part| match &part.body {
            Body::Value(bytes) | Body::Collection(_, bytes) => bytes.len(),
            Body::Tombstone => 0,
        });
        let bytes: usize = bytes.sum();
        if made.parts.is_empty() {
            return unchanged(made.answers);
        }
        if self.keys.len() > 1 {
            let too_large = |bytes, limit| {
                Verdict::Refuse(RequestError::TooLarge {
                    what: "result of a command on several keys",
                    bytes,
                    limit,
                })
            };
            if bytes > MADE_BYTES_MAX {
                return too_large(bytes, MADE_BYTES_MAX);
            }
            let mut left: Vec<Option<&Record>> = found.clone();
            made.parts.iter().for_each(|part| left[part.key] = None);
            let left = left.into_iter().flatten().map(Record::encoded_len);
            let all = bytes + left.sum::<usize>();
            if all > JOINT_BYTES_MAX {
                // Whoever took up what this has left would have to store more than fits.
                return too_large(all, JOINT_BYTES_MAX);
            }
        }
        let copies = if self.keys.len() > 1 {
            copies(&made.parts)
        } else {
            Vec::new()
        };
        made.parts.extend(copies);
        Verdict::Store(made)
    }

    /// What follows if commands had not all that they need. None: they had.
    pub(super) fn lacking(&self, ran: &Ran) -> Option<Verdict> {
        let refuse = |why: &str| Some(Verdict::Refuse(RequestError::BadRequest(why.to_owned())));
        let missing = &ran.missing;
        if ran.is_torn {
            return refuse(DAMAGED);
        }
        if missing.is_empty() {
            return None;
        }
        if ran.pages_lent >= LENT_PAGES_MAX {
            return refuse(TOO_MANY_PAGES);
        }
        let unread = ran
            .pages_wanted
            .iter()
            .filter(|page| !self.fetched.contains(*page));
        let unread: Vec<Bytes> = unread.cloned().collect();
        if !unread.is_empty() {
            return Some(Verdict::Fetch(unread));
        }
        // Garbage collection may have brought keys of other slots of the partition into the vote.
        let named = self.motions.iter().flat_map(|one| one.errand.keys.first());
        let slots: Vec<u16> = named.map(|key| slot_of(key)).collect();
        if missing.iter().any(|key| !slots.contains(&slot_of(key))) {
            return refuse("Script attempted to access a non local key in a cluster node");
        }
        let pages = self.keys.iter().chain(missing);
        if pages.filter(|key| is_page(key)).count() > PAGES_MAX {
            return refuse(TOO_MANY_PAGES);
        }
        if self.keys.len() + missing.len() > KEYS_MAX {
            return refuse(&format!("a command can use {KEYS_MAX} keys, not more"));
        }
        Some(Verdict::Widen(missing.clone(), None))
    }
}

/// Whether a key, as the cluster knows it, is a page of a long collection.
pub(in crate::core) fn is_page(key: &Bytes) -> bool {
    mds_commands::is_page(&client_key(key))
}
