//! Running a vote's commands on what is at its keys.
//!
//! Time is that of the node which holds the vote: all updates of a key are judged by one clock, as
//! long as one node holds them.
//!
//! **Invariants**
//!
//! 1. A run has no effect, and may be repeated or thrown away.
//! 2. It answers the first commands, one at least; the others get a vote of their own.

use bytes::Bytes;
use mds_commands::{
    Events, Found, Growth, PageCache, Scene, Sizes, Stored, entries_added, is_in_pages,
};
use mds_protocol::database::{client_key, database_of, key_in};
use mds_protocol::strings::Reply;
use mds_script::{Allowance, Command};
use mds_types::{Body, FeatureLevel, Record, Version, planted};

use super::{Answers, Motion, VoteOp};
use crate::api::Now;
use crate::core::update::Deed;
use crate::core::{Core, Pending};

/// Pages that one run looks into without its vote being on them, at most.
pub(super) const LENT_PAGES_MAX: usize = 16 * 1024;

/// A run that looks into more, some tens of milliseconds, is for another thread.
const LENT_HERE_MAX: usize = 2 * 1024;

/// What is to be stored at a key.
pub(super) struct Part {
    pub(super) key: usize,
    pub(super) body: Body,
    pub(super) expires_at_ms: Option<u64>,
    /// What it was computed from, unless it only overwrites.
    pub(super) base: Option<Version>,
}

/// What commands have made of records.
pub(super) struct Made {
    pub(super) parts: Vec<Part>,
    pub(super) answers: Answers,
}

/// What is known of a command when it comes to a vote.
pub(super) enum Before {
    /// It was never done, and never will be but by this vote.
    Nothing,
    /// It has taken effect, and its client hears this.
    Done {
        reply: Reply,
        /// Others have written since.
        is_superseded: bool,
    },
    /// Those that have promised cannot tell.
    Unknown,
}

/// What limits commands: the time, the length of a value, and what is drawn by lot; and what is
/// told of them.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub(super) wall_ms: u64,
    pub(super) value_bytes_max: usize,
    pub(super) seed: u64,
    pub(super) sizes: Sizes,
    pub(super) level: FeatureLevel,
    pub(super) events: Events,
    pub(super) growth: Growth,
}

/// Commands with all that they go by.
pub(super) struct Run<'a> {
    /// What trees of pages are named after.
    pub(super) name: Version,
    pub(super) keys: &'a [Bytes],
    /// At each of the keys.
    pub(super) found: &'a [Option<&'a Record>],
    pub(super) motions: &'a [Motion],
    /// Of each command; empty if none was tried before.
    pub(super) before: &'a [Before],
    pub(super) limits: Limits,
    pub(super) pages: &'a PageCache,
    pub(super) lent_pages_max: usize,
}

/// What a run has come to. Keys are called as the cluster knows them.
#[derive(Clone)]
pub(super) struct Ran {
    stored: Vec<(Bytes, Stored)>,
    answers: Answers,
    /// No command has looked at what was there.
    is_blind: bool,
    /// Keys and pages that it has used without having them.
    pub(super) missing: Vec<Bytes>,
    /// Those of the pages that it had to look into.
    pub(super) pages_wanted: Vec<Bytes>,
    pub(super) pages_lent: usize,
    /// A page is not what the link to it says.
    pub(super) is_torn: bool,
    /// What is to be stored has the vote's name.
    pub(super) names_trees: bool,
}

impl Run<'_> {
    /// Runs the commands, one after the other, with an allowance for the first and one for each of
    /// the others. None: the first one needs more.
    pub(super) fn within(&self, first: Allowance, others: Allowance) -> Option<Ran> {
        let mut scene = self.scene();
        let mut answers = Answers::default();
        let mut is_blind = true;
        for (index, motion) in self.motions.iter().enumerate() {
            let changes = scene.changes();
            let reply = match (self.before.get(index), &motion.errand.deed, &motion.command) {
                (
                    Some(Before::Done {
                        reply,
                        is_superseded,
                    }),
                    ..,
                ) => {
                    if *is_superseded || changes > 0 {
                        answers.latest = index + 1;
                    }
                    Some(reply.clone())
                }
                (Some(Before::Unknown), ..) | (_, Deed::Learn, _) => None,
                (_, Deed::Command(words), Some(command)) => {
                    let mut allowance = if index == 0 { first } else { others };
                    let reply = command.run_within(words, &mut scene, &mut allowance);
                    match reply {
                        Some(_) => is_blind &= command.is_blind(),
                        None if index == 0 => return None,
                        None => break,
                    }
                    reply
                }
                // Each plain write has a version of its own, later than all that its client has
                // seen.
                (_, deed, _) => {
                    scene.write_plainly(&client_key(&motion.errand.keys[0]), deed.stored());
                    Some(Reply::Ok)
                }
            };
            answers.replies.push(reply);
            if scene.changes() == changes {
                continue;
            }
            answers.latest = index;
            // The others get a vote, and a version, of their own.
            if motion.command.as_ref().is_some_and(Command::is_versioned) {
                break;
            }
        }
        scene.settle();
        answers.messages = scene.take_messages();
        let database = database_of(&self.keys[0]);
        let inner = |key: &Bytes| database.map_or_else(|| key.clone(), |it| key_in(it, key));
        let stored = |(index, (key, stored)): (usize, (Bytes, Option<Stored>))| {
            let stored = stored?;
            let known = self.keys.get(index).cloned();
            Some((known.unwrap_or_else(|| inner(&key)), stored))
        };
        Some(Ran {
            answers,
            is_blind,
            missing: scene.missing().iter().map(inner).collect(),
            pages_wanted: scene.pages_wanted().iter().map(inner).collect(),
            pages_lent: scene.pages_lent(),
            is_torn: scene.is_torn(),
            names_trees: scene.names_trees(),
            stored: scene
                .into_results()
                .enumerate()
                .filter_map(stored)
                .collect(),
        })
    }

    fn scene(&self) -> Scene {
        let limits = self.limits;
        let mut scene = Scene::new(limits.wall_ms, limits.value_bytes_max, limits.seed);
        scene.set_vote(self.name, limits.sizes);
        scene.set_level(limits.level);
        scene.set_growth(limits.growth);
        scene.tell(limits.events, database_of(&self.keys[0]).unwrap_or(0));
        for (key, found) in self.keys.iter().zip(self.found) {
            scene.place_or_bury(client_key(key), found.map(Found::of));
        }
        let mut found = self.found.iter().flatten();
        if found.any(|record| is_in_pages(&record.body)) {
            scene.lend_from(self.lent_pages_max, self.pages);
        }
        scene
    }
}

impl Ran {
    /// What a vote stores that is on all keys of the run, the missing ones too, and has found this.
    pub(super) fn made(self, keys: &[Bytes], found: &[Option<&Record>]) -> Made {
        let mut answers = self.answers;
        let parts = self.stored.into_iter().filter_map(|(name, stored)| {
            let key = keys.binary_search(&name).ok()?;
            let Stored {
                body,
                expires_at_ms,
            } = stored;
            if found[key].and_then(|found| entries_added(&found.body)) != entries_added(&body) {
                answers.streams.push(name);
            }
            let base = found[key]
                .map(|found| found.version)
                .filter(|_| !self.is_blind);
            let is_left_out = planted!(EmptiedStays) && body == Body::Tombstone
                || planted!(PagesLeftOut) && super::is_page(&keys[key]);
            (!is_left_out).then_some(Part {
                key,
                body,
                expires_at_ms,
                base,
            })
        });
        Made {
            parts: parts.collect(),
            answers,
        }
    }
}

impl VoteOp {
    /// The commands that it tries to answer.
    pub(super) fn batch(&self) -> &[Motion] {
        &self.motions[..self.motions.len().min(self.batch_max)]
    }

    /// Runs them on this thread. None: that takes too long.
    pub(super) fn run_here(
        &self,
        found: &[Option<&Record>],
        before: &[Before],
        limits: Limits,
        pages: &PageCache,
    ) -> Option<Ran> {
        if self.is_long && !self.motions.is_empty() {
            return None;
        }
        let run = Run {
            name: self.name.unwrap_or_default(),
            keys: &self.keys,
            found,
            motions: self.batch(),
            before,
            limits,
            pages,
            lent_pages_max: LENT_HERE_MAX,
        };
        let ran = run.within(Allowance::BRIEF, Allowance::BRIEF);
        ran.filter(|ran| ran.pages_lent < LENT_HERE_MAX)
    }
}

impl Core {
    pub(super) fn vote_limits(&self, now: Now, id: u64) -> Limits {
        let mut sizes = self.config.collections;
        if self.view.level < FeatureLevel::LATE_CHANGES {
            sizes.late_bytes_max = 0;
        }
        Limits {
            wall_ms: now.wall_ms(),
            value_bytes_max: self.config.value_bytes_max,
            seed: self.view.me.0 ^ now.mono_ns ^ self.stats.votes.rotate_left(32),
            sizes,
            level: self.view.level,
            events: self.notices.events(),
            growth: self.growth_of(id),
        }
    }

    /// Whether the replicas of a vote have the disk space for commands that add data.
    fn growth_of(&self, id: u64) -> Growth {
        let vote = self.pending.get(id).filter(|_| self.disks.is_any_low());
        let Some(Pending::Vote(op)) = vote else {
            return Growth::Allowed;
        };
        let replicas = self.rings.write_replicas(self.partition_of(&op.keys[0]));
        let needs = || self.rings.result_needs(&replicas, op.asked_w());
        match self.check_space(&replicas, needs, true) {
            Ok(()) => Growth::Allowed,
            Err(_) => Growth::Refused,
        }
    }
}
